//! Removes the entries of old snapshots from `recording.log`.
//!
//! An entry is removed by overwriting its type field, a write too short to be torn. The entry of a
//! later snapshot takes its place, so the file does not grow. Readers sort the entries, as Aeron
//! does.

use std::io;

use consensus::{RecordingId, SnapshotEntry};
use wire::cluster::recording_log::{ENTRY_TYPE_OFFSET, ENTRY_TYPE_REMOVED};

use super::RecordingLog;

impl RecordingLog {
    /// Whether any snapshot entry, valid or invalid, names this recording.
    pub(crate) fn has_snapshot_entry(&self, recording_id: RecordingId) -> bool {
        self.snapshots.iter().any(|snapshot| snapshot.entry.recording_id == recording_id)
    }

    /// The recording of an invalid snapshot that `is_old` accepts, if there is one.
    pub(crate) fn invalid_snapshot(
        &self,
        is_old: impl Fn(&SnapshotEntry) -> bool,
    ) -> Option<RecordingId> {
        let invalid = self.snapshots.iter().find(|it| !it.is_valid && is_old(&it.entry));
        invalid.map(|snapshot| snapshot.entry.recording_id)
    }

    /// Removes the invalid entries that name this recording.
    pub(crate) fn remove_invalid(&mut self, recording_id: RecordingId) -> io::Result<()> {
        let Self { snapshots, file, free_offsets, .. } = self;
        for removed in
            snapshots.extract_if(.., |it| !it.is_valid && it.entry.recording_id == recording_id)
        {
            let type_offset = removed.offset + ENTRY_TYPE_OFFSET as u64;
            file.write(&ENTRY_TYPE_REMOVED.to_le_bytes(), type_offset)?;
            free_offsets.push(removed.offset);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use consensus::LeadershipTermId;
    use wire::position::Position;

    use super::*;
    use crate::testing::directory;

    fn entry(number: i64) -> SnapshotEntry {
        let (recording_id, position) = (RecordingId(number), Position(32 * number));
        SnapshotEntry {
            recording_id,
            term: LeadershipTermId(0),
            position,
            timestamp: 9,
            service_id: -1,
        }
    }

    #[test]
    fn the_file_does_not_grow_while_new_snapshots_replace_old_ones() {
        for has_wal in [false, true] {
            let (files, path) = directory();
            let open = || RecordingLog::open(&files, &path, has_wal).unwrap().0;
            let mut log = open();
            for number in 1..=20 {
                log.append_snapshot(Position(0), &[entry(number)]).unwrap();
                log.invalidate(RecordingId(number - 1)).unwrap();
                log.remove_invalid(RecordingId(number - 1)).unwrap();
                log.settle().unwrap();
                if number % 3 == 0 {
                    log = open();
                }
            }
            assert_eq!((open().snapshots(), log.file().length().unwrap()), (vec![entry(20)], 128));
        }
    }
}
