//! The state that a member starts from, and the choice of its newest complete snapshot.

use alloc::vec::Vec;

use wire::position::Position;

use crate::id::{LeadershipTermId, RecordingId};
use crate::log::Loss;
use crate::log::term::TermRecord;
use crate::membership::{Incarnation, KnownMemberships};

/// A valid SNAPSHOT entry of recording.log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotEntry {
    /// The recording of this part of the snapshot.
    pub recording_id: RecordingId,
    /// Leadership term of the snapshot.
    pub term: LeadershipTermId,
    /// Log position of the snapshot.
    pub position: Position,
    /// Cluster time of the snapshot, in units of `Config::time_unit`.
    pub timestamp: i64,
    /// The service whose part this is, or -1 for that of the consensus module.
    pub service_id: i32,
}

/// A complete snapshot: the parts of the module and of every service, at one position.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotSet {
    /// Term of the snapshot.
    pub term: LeadershipTermId,
    /// Log position of the snapshot.
    pub position: Position,
    /// Cluster time of the snapshot, in units of `Config::time_unit`.
    pub timestamp: i64,
    /// Recording of the module.
    pub module: RecordingId,
    /// Recordings of the services, service 0 first.
    pub services: Vec<RecordingId>,
}

/// The newest complete snapshot among valid entries; `None` if there is none.
///
/// A snapshot that lacks the part of the module or of a service is ignored.
///
/// The returned snapshot may lie beyond the end of the log's recording. The consensus core handles
/// that case:
///
/// - If the recording is empty, the log begins at the snapshot.
/// - After a known loss of log data, the missing part of the log is copied again.
/// - Otherwise the core halts with an error, because committed entries are missing.
#[must_use]
pub fn newest_snapshot(entries: &[SnapshotEntry], service_count: usize) -> Option<SnapshotSet> {
    let mut modules: Vec<&SnapshotEntry> =
        entries.iter().filter(|entry| entry.service_id == -1).collect();
    modules.sort_by_key(|entry| (entry.term, entry.position));
    modules.into_iter().rev().find_map(|module| {
        // If a service has several entries for this snapshot, the last one in the file counts.
        let recording_of = |service: usize| {
            entries
                .iter()
                .rev()
                .find(|entry| {
                    usize::try_from(entry.service_id) == Ok(service)
                        && (entry.term, entry.position) == (module.term, module.position)
                })
                .map(|entry| entry.recording_id)
        };
        let services = (0..service_count).map(recording_of).collect::<Option<Vec<_>>>()?;
        Some(SnapshotSet {
            term: module.term,
            position: module.position,
            timestamp: module.timestamp,
            module: module.recording_id,
            services,
        })
    })
}

/// The state in the directory of a member, from which it starts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recovery {
    /// Valid TERM entries of recording.log, in any order.
    pub terms: Vec<TermRecord>,
    /// From node-state.dat: the highest term in which the member voted, was candidate or followed a
    /// leader; -1 without the file.
    pub candidate_term: LeadershipTermId,
    /// The end of the recording of the log; 0 without one.
    pub recorded: Position,
    /// The recording of the log; -1 without one.
    pub recording_id: RecordingId,
    /// Term, position and cluster time of the snapshot that the member loads; `None` without one.
    pub snapshot: Option<(LeadershipTermId, Position, i64)>,
    /// The part of the log that was lost and is not recovered yet.
    pub loss: Option<Loss>,
    /// A random number that identifies the directory.
    pub incarnation: Incarnation,
    /// The memberships (sets of voting members) in membership.dat. `None` if the directory comes
    /// from a version without that file. The members are then those of the configuration, and their
    /// directories count as [`Incarnation::FIRST`].
    pub known: Option<KnownMemberships>,
}

impl Recovery {
    /// A member without terms, votes and log. As `known` is `None`, its directory counts as one
    /// from a version without membership.dat. To describe a member that starts with an empty
    /// directory instead, set `incarnation` and `known`.
    #[must_use]
    pub const fn empty() -> Self {
        Self {
            terms: Vec::new(),
            candidate_term: LeadershipTermId::NONE,
            recorded: Position(0),
            recording_id: RecordingId(-1),
            snapshot: None,
            loss: None,
            incarnation: Incarnation::FIRST,
            known: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(recording: i64, term: i64, position: i64, service_id: i32) -> SnapshotEntry {
        SnapshotEntry {
            recording_id: RecordingId(recording),
            term: LeadershipTermId(term),
            position: Position(position),
            timestamp: 9,
            service_id,
        }
    }

    #[test]
    fn the_newest_complete_snapshot_is_chosen_and_incomplete_ones_are_ignored() {
        // Only the set at 64 has the parts of the module (-1) and of both services.
        let entries = [
            entry(1, 0, 64, 1),
            entry(2, 0, 64, 0),
            entry(3, 0, 64, -1),
            entry(4, 1, 128, 1),
            entry(5, 1, 128, -1),
            entry(6, 2, 192, 0),
        ];
        let set = newest_snapshot(&entries, 2).unwrap();
        assert_eq!((set.position, set.module), (Position(64), RecordingId(3)));
        assert_eq!(set.services, [RecordingId(2), RecordingId(1)]);
        // Without services, the part of the module is enough.
        assert_eq!(newest_snapshot(&entries, 0).unwrap().position, Position(128));
        assert_eq!(newest_snapshot(&entries[3..], 2), None);
    }
}
