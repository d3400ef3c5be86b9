//! Remembers which snapshots are default ones: those that a typed service takes although no
//! operator and no option has asked for them. Only these may be removed without `keep_snapshots`.
//!
//! The leader knows them first. Each member sends its list to the others, and stores it in
//! `default-snapshots.dat`. A member that misses an item or loses the file only keeps too much.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use consensus::{LeadershipTermId, SnapshotEntry};
use runtime::Ports;
use wire::position::Position;

use crate::files::slot_file::{Layout, SlotFile, SlotWriter};

pub(super) const FILE_NAME: &str = "default-snapshots.dat";
/// The list has this many of the newest items, which are also those that are sent, and older ones
/// only while this member has their snapshots.
const NEWEST_COUNT: usize = 16;

/// The term is needed because a request that is never committed frees its position.
pub(super) type Item = (Position, LeadershipTermId);

pub(super) struct DefaultList {
    items: BTreeSet<Item>,
    writer: SlotWriter,
}

impl DefaultList {
    /// Reads the file. After an error the list is empty. Blocks.
    pub(super) fn open(ports: &Ports, directory: &Path) -> (Self, Option<io::Error>) {
        let file = SlotFile::new(&ports.files, directory, FILE_NAME, Layout::SequenceFirst);
        let read = file.settle().and_then(|()| file.read(|bytes| Some(decode(bytes).collect())));
        let (items, error) = match read {
            Ok(items) => (items.unwrap_or_default(), None),
            Err(error) => (BTreeSet::new(), Some(error)),
        };
        (Self { items, writer: SlotWriter::new(file, ports) }, error)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    /// Adds items. `own` returns the snapshots of this member.
    pub(super) fn extend(
        &mut self,
        new: impl Iterator<Item = Item>,
        own: impl FnOnce() -> Vec<SnapshotEntry>,
    ) {
        let mut new = new.take(NEWEST_COUNT).filter(|it| !self.items.contains(it)).peekable();
        if new.peek().is_none() {
            return;
        }
        let (all, own): (BTreeSet<Item>, _) = (new.chain(self.items.clone()).collect(), own());
        let is_own = |item: &Item| own.iter().any(|it| (it.position, it.term) == *item);
        let kept = all.iter().rev().enumerate().filter(|it| it.0 < NEWEST_COUNT || is_own(it.1));
        let kept: BTreeSet<Item> = kept.map(|(_, item)| *item).collect();
        if kept != self.items {
            self.writer.store(encode(kept.iter()));
            self.items = kept;
        }
    }

    /// The newest items, for the other members.
    pub(super) fn encode_newest(&self) -> Vec<u8> {
        encode(self.items.iter().rev().take(NEWEST_COUNT))
    }

    /// The default snapshots that may go once they are old. If the log begins after 0, the first
    /// snapshot in it stays: the log before the next one is of no use without it, and an archive
    /// that does not sync may lose the newer ones in a power cut.
    pub(super) fn removable(&self, own: &[SnapshotEntry], log_start: Position) -> Vec<Item> {
        let in_log = own.iter().map(|it| it.position).filter(|&position| position >= log_start);
        let first = in_log.min().filter(|_| log_start > Position(0));
        self.items.iter().copied().filter(|item| Some(item.0) != first).collect()
    }

    /// Continues the write of the file.
    pub(super) fn poll(&mut self) -> io::Result<()> {
        self.writer.poll().map(drop)
    }
}

fn encode<'a>(items: impl Iterator<Item = &'a Item>) -> Vec<u8> {
    items.flat_map(|(position, term)| [position.0, term.0]).flat_map(i64::to_le_bytes).collect()
}

/// Ignores an incomplete item at the end.
pub(super) fn decode(bytes: &[u8]) -> impl Iterator<Item = Item> {
    let pairs = bytes.as_chunks::<8>().0.as_chunks::<2>().0.iter();
    pairs
        .map(|pair| pair.map(i64::from_le_bytes))
        .map(|[at, id]| (Position(at), LeadershipTermId(id)))
}

#[cfg(test)]
mod tests {
    use consensus::RecordingId;
    use runtime::Nanos;

    use super::*;
    use crate::testing;

    fn item(position: i64) -> Item {
        (Position(position), LeadershipTermId(1))
    }

    fn entry(position: i64) -> SnapshotEntry {
        let (position, term) = item(position);
        SnapshotEntry { recording_id: RecordingId(1), term, position, timestamp: 0, service_id: 0 }
    }

    #[test]
    fn the_list_survives_a_restart_and_forgets_only_what_this_member_lacks() {
        let (mut world, ports) = testing::ports();
        let (mut list, _) = DefaultList::open(&ports, Path::new("/"));
        (1..=40).for_each(|at| list.extend([item(at)].into_iter(), || vec![entry(2)]));
        for _ in 0..3 {
            list.poll().unwrap();
            world.run_for(Nanos::from_secs(1));
        }
        let (read, _) = DefaultList::open(&ports, Path::new("/"));
        assert!(read.items.iter().copied().eq([2].into_iter().chain(25..=40).map(item)));
        assert!(decode(&read.encode_newest()).eq((25..=40).rev().map(item)));
        assert_eq!(decode(&read.encode_newest()[..31]).count(), 1);
    }

    #[test]
    fn the_snapshot_at_which_the_log_begins_stays() {
        let (mut list, _) = DefaultList::open(&testing::ports().1, Path::new("/"));
        list.extend([item(64), item(96)].into_iter(), Vec::new);
        let own = [entry(64), entry(96), entry(128)];
        assert_eq!(list.removable(&own, Position(0)), [item(64), item(96)]);
        assert_eq!(list.removable(&own, Position(32)), [item(96)]);
    }
}
