//! Keeps the files of the tables on disk that the snapshots of a backup name.

use std::collections::BTreeSet;

use consensus::RecordingId;
use runtime::snapshot_files::Shelf;
use runtime::{Nanos, Work};
use wire::cluster::files::TableFile;

use super::file_lists::FileLists;

/// Exists for a service from the first snapshot on that names such a file.
pub(super) struct TableFiles {
    pub(super) shelf: Shelf,
    /// The snapshots whose files the shelf was last told, and whether those were all.
    told: (Vec<RecordingId>, bool),
    /// How many files of the newest snapshot are not there.
    pub(super) missing_count: usize,
}

impl TableFiles {
    pub(super) const fn new(shelf: Shelf) -> Self {
        Self { shelf, told: (Vec::new(), false), missing_count: 0 }
    }

    /// `kept` has the service's snapshots; it is `None` while recording.log is not durable.
    pub(super) fn poll(
        &mut self,
        (newest, kept): (RecordingId, Option<&[RecordingId]>),
        lists: &FileLists,
        (now, errors): (Nanos, &mut Vec<String>),
    ) -> Work {
        let files_of = |id| lists.get(id).into_iter().flat_map(|it| it.tables.iter().copied());
        let ids = [newest].into_iter().chain(kept.unwrap_or_default().iter().copied());
        let known: Vec<_> = ids.filter(|id| lists.get(*id).is_some()).collect();
        let is_all = kept.is_some_and(|it| known.len() > it.len());
        let is_changed = (&known, is_all) != (&self.told.0, self.told.1);
        if is_changed {
            let (named, mut seen) =
                (known.iter().copied().flat_map(files_of), BTreeSet::<TableFile>::new());
            let needed = named.filter(|it| seen.insert(*it)).collect();
            self.shelf.want(Vec::new(), needed, is_all.then_some(&[]));
            self.told = (known, is_all);
        }
        let work = self.shelf.poll(now, errors);
        if is_changed || work.done > 0 {
            self.missing_count = files_of(newest).filter(|it| !self.shelf.has(it)).count();
        }
        work
    }
}
