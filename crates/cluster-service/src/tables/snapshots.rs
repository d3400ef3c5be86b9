//! [`Snapshots`]: knows which files the snapshots of a service need, and tells the shelf.

use std::collections::{BTreeSet, VecDeque};

use runtime::Nanos;
use runtime::snapshot_files::Shelf;
use wire::cluster::files::{KeptSnapshots, TableFile, recording_ids};
use wire::position::Position;

use super::lists::Lists;
use crate::config::Config;
use crate::disk::pin::Pin;
use crate::host::Host;

/// The module has listed or given up a snapshot before the service has taken this many more.
const UNLISTED_MAX: usize = 2;

/// The last [`KeptSnapshots`].
#[derive(Default)]
pub(super) struct Kept {
    ids: Vec<i64>,
    newest: Option<Position>,
    candidate: Option<(i64, Position)>,
    is_complete: bool,
    pub(super) allows_background: bool,
}

pub(super) struct Snapshots {
    pub(super) lists: Lists,
    pub(super) kept: Kept,
    /// The recording that the service loads.
    pub(super) loading: Option<i64>,
    /// The snapshot that it takes.
    pub(super) own: Option<Pin>,
    /// Those that it has taken, until the module lists them.
    unlisted: VecDeque<i64>,
    basis: Basis,
}

/// What the last orders to the shelf followed from. They take time for each file.
#[derive(Default, PartialEq, Eq)]
struct Basis {
    known: Vec<i64>,
    awaited: Option<i64>,
    versions: Vec<(Position, usize)>,
    is_all_known: bool,
}

impl Kept {
    pub(super) const fn is_known(&self) -> bool {
        self.newest.is_some()
    }

    pub(super) const fn count(&self) -> usize {
        self.ids.len()
    }
}

impl Snapshots {
    pub(super) fn new(config: &Config) -> Self {
        let (kept, loading, own, unlisted, basis) = Default::default();
        Self { lists: Lists::new(config), kept, loading, own, unlisted, basis }
    }

    pub(super) fn on_kept(&mut self, message: &KeptSnapshots<'_>) {
        let candidate = (message.candidate_recording_id, Position(message.candidate_position));
        self.kept = Kept {
            ids: recording_ids(message.recording_ids).collect(),
            newest: Some(Position(message.newest_position)),
            candidate: Some(candidate).filter(|(id, _)| *id >= 0),
            is_complete: message.is_complete,
            allows_background: message.allows_background,
        };
        self.unlisted.retain(|id| !self.kept.ids.contains(id));
    }

    pub(super) fn on_recorded(&mut self, id: i64, files: Vec<TableFile>) {
        self.lists.known.insert(id, files);
        self.unlisted.truncate(UNLISTED_MAX - 1);
        self.unlisted.push_front(id);
    }

    /// The most urgent first.
    fn ids(&self) -> impl Iterator<Item = i64> {
        let first = [self.loading, self.kept.candidate.map(|(id, _)| id)].into_iter().flatten();
        first.chain(self.unlisted.iter().chain(&self.kept.ids).copied())
    }

    fn files_of(&self, id: i64) -> &[TableFile] {
        self.lists.known.get(&id).map_or(&[], Vec::as_slice)
    }

    /// Returns whether the shelf has got new orders with files.
    pub(super) fn instruct(&mut self, shelf: &mut Shelf, host: &mut Host, now: Nanos) -> bool {
        let ids: Vec<_> = self.ids().collect();
        self.lists.want(&ids, now);
        host.pins.retain(|it| Some(it.position) > self.kept.newest || !it.is_on(shelf));
        let pins = || self.own.iter().chain(&host.pins);
        // The service writes the files of another member's snapshot itself, when it gets there.
        // One that cannot start never does, and needs them before the members delete them too.
        let is_on_way = |at| host.event.position < at && !self.is_start_hopeless(shelf);
        let is_to_come =
            |at| is_on_way(at) || pins().any(|it| it.position == at && !it.is_written());
        let awaited = self.kept.candidate.filter(|(_, at)| is_to_come(*at)).map(|(id, _)| id);
        let known: Vec<_> =
            ids.iter().copied().filter(|it| self.lists.known.contains_key(it)).collect();
        let is_all_known = self.kept.is_complete && known.len() == ids.len();
        let versions = pins().map(|it| (it.position, it.versions().count())).collect();
        let basis = Basis { known, awaited, versions, is_all_known };
        if std::mem::replace(&mut self.basis, basis) == self.basis {
            return false;
        }
        let mut seen = BTreeSet::new();
        let named = ids.iter().filter(|id| Some(**id) != awaited).flat_map(|id| self.files_of(*id));
        let needed: Vec<_> = named.copied().filter(|it| seen.insert(*it)).collect();
        let also_kept = awaited.map_or(&[][..], |id| self.files_of(id));
        let offered: Vec<_> = pins().flat_map(Pin::versions).cloned().collect();
        let has_files = !needed.is_empty() || !offered.is_empty();
        shelf.want(offered, needed, is_all_known.then_some(also_kept));
        has_files
    }

    pub(super) fn is_whole(&self, id: i64, shelf: &Shelf) -> bool {
        self.lists.known.get(&id).is_some_and(|files| files.iter().all(|it| shelf.has(it)))
    }

    pub(super) fn whole_candidate(&self, shelf: &Shelf) -> Option<i64> {
        self.kept.candidate.map(|(id, _)| id).filter(|id| self.is_whole(*id, shelf))
    }

    pub(super) fn is_start_hopeless(&self, shelf: &Shelf) -> bool {
        self.loading.is_some_and(|loading| self.lost(shelf).any(|(id, _)| id == loading))
    }

    /// The snapshots with a file that no member gives, and a candidate that cannot be read.
    pub(super) fn lost(&self, shelf: &Shelf) -> impl Iterator<Item = (i64, Option<TableFile>)> {
        let ids = self.ids().filter(|_| shelf.lacking_count() > 0);
        let lost =
            ids.map(|id| (id, self.files_of(id).iter().copied().find(|it| shelf.is_lost(it))));
        let unreadable =
            self.kept.candidate.filter(|(id, _)| self.lists.unreadable.contains_key(id));
        lost.filter(|(_, file)| file.is_some()).chain(unreadable.map(|(id, _)| (id, None)))
    }
}
