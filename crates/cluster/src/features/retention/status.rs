//! Members send each other a `Status` about their snapshots. `Statuses` keeps the last status of
//! each other member.

use std::collections::BTreeMap;

use consensus::{LeadershipTermId, MemberId, RecordingId, SnapshotSet};
use runtime::Nanos;
use wire::bytes::EncodeError;
use wire::cluster::retention::{SnapshotPeer, SnapshotStatus};
use wire::message::Message as _;
use wire::position::Position;

/// A status is ignored once it is this old.
const LIFETIME: Nanos = Nanos::from_secs(2);
/// A member whose log has not grown for this long no longer delays purges.
const PROGRESS_TIMEOUT: Nanos = Nanos::from_secs(10);
/// Replaces `LIFETIME` for a member that joins from a snapshot. Its consensus module, or even its
/// process, starts again between the copy and the installation.
const JOINER_LIFETIME: Nanos = Nanos::from_secs(10);
/// Replaces `PROGRESS_TIMEOUT` for such a member, whose services show no progress while they load
/// the snapshot. Before that, the member itself stops asking if its join stands still.
const JOINER_PROGRESS_TIMEOUT: Nanos = Nanos::from_secs(300);

/// The fields of a [`SnapshotStatus`], in the types of the core.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Status {
    pub(crate) member: MemberId,
    /// `None` during an election.
    pub(super) term: Option<LeadershipTermId>,
    pub(super) applied: Position,
    pub(super) recorded: Position,
    /// The newest valid snapshot that is durable, with the log position at which its leadership
    /// term begins.
    pub(super) newest: Option<(SnapshotSet, Position)>,
    pub(super) wants_status: bool,
    pub(super) can_take_snapshot: bool,
    pub(super) is_taking_snapshot: bool,
    pub(super) is_copying: bool,
}

impl Status {
    /// The status of a member that copies or loads the snapshot at `position`, to join from it.
    /// The others take any change of `copied` for progress.
    pub(crate) const fn of_joiner(member: MemberId, position: Position, copied: i64) -> Self {
        Self {
            member,
            term: None,
            applied: Position(copied),
            recorded: position,
            newest: None,
            wants_status: false,
            can_take_snapshot: false,
            is_taking_snapshot: false,
            is_copying: true,
        }
    }

    const fn is_of_joiner(&self) -> bool {
        self.term.is_none() && self.is_copying
    }

    /// The position of the newest snapshot; 0 without one.
    pub(super) fn snapshot_position(&self) -> Position {
        self.newest.as_ref().map_or(Position(0), |(set, _)| set.position)
    }

    pub(crate) fn encode(&self, cluster_id: i32, buffer: &mut [u8]) -> Result<usize, EncodeError> {
        let set = self.newest.as_ref().map(|(set, _)| set);
        let ids = set.into_iter().flat_map(|set| [&set.module].into_iter().chain(&set.services));
        let recording_ids: Vec<u8> = ids.flat_map(|id| id.0.to_le_bytes()).collect();
        let message = SnapshotStatus {
            leadership_term_id: self.term.map_or(-1, |term| term.0),
            log_position: self.applied.0,
            append_position: self.recorded.0,
            snapshot_term_id: set.map_or(-1, |set| set.term.0),
            snapshot_term_base_position: self.newest.as_ref().map_or(-1, |(_, base)| base.0),
            snapshot_position: set.map_or(-1, |set| set.position.0),
            snapshot_timestamp: set.map_or(-1, |set| set.timestamp),
            cluster_id,
            member_id: self.member.0,
            wants_status: self.wants_status,
            can_take: self.can_take_snapshot,
            is_taking: self.is_taking_snapshot,
            is_copying: self.is_copying,
            recording_ids: &recording_ids,
        };
        message.encode(buffer)
    }

    /// `None` if the message is not a valid status of a member of this cluster.
    pub(crate) fn decode(bytes: &[u8], cluster_id: i32) -> Option<Self> {
        let SnapshotPeer::SnapshotStatus(message) = SnapshotPeer::decode(bytes).ok()??;
        let ids = message.recording_ids.as_chunks().0.iter();
        let mut ids = ids.map(|bytes| RecordingId(i64::from_le_bytes(*bytes)));
        let set = ids.next().map(|module| SnapshotSet {
            term: LeadershipTermId(message.snapshot_term_id),
            position: Position(message.snapshot_position),
            timestamp: message.snapshot_timestamp,
            module,
            services: ids.collect(),
        });
        let term_base = Position(message.snapshot_term_base_position);
        let is_valid =
            |set: &SnapshotSet| set.term.0 >= 0 && (0..=set.position.0).contains(&term_base.0);
        if message.cluster_id != cluster_id || !set.as_ref().is_none_or(is_valid) {
            return None;
        }
        Some(Self {
            member: MemberId(message.member_id),
            term: Some(LeadershipTermId(message.leadership_term_id)).filter(|term| term.0 >= 0),
            applied: Position(message.log_position),
            recorded: Position(message.append_position),
            newest: set.map(|set| (set, term_base)),
            wants_status: message.wants_status,
            can_take_snapshot: message.can_take,
            is_taking_snapshot: message.is_taking,
            is_copying: message.is_copying,
        })
    }
}

/// The last status of each other member.
#[derive(Debug, Default)]
pub(crate) struct Statuses {
    members: BTreeMap<MemberId, Received>,
}

#[derive(Debug)]
struct Received {
    status: Status,
    at: Nanos,
    /// When the recorded or applied position in the member's status last changed.
    progressed_at: Nanos,
}

impl Statuses {
    pub(crate) fn insert(&mut self, status: Status, now: Nanos) {
        let positions = |status: &Status| (status.recorded, status.applied, status.is_of_joiner());
        let earlier = self.members.get(&status.member);
        let unchanged = earlier.filter(|it| positions(&it.status) == positions(&status));
        let progressed_at = unchanged.map_or(now, |it| it.progressed_at);
        self.members.insert(status.member, Received { status, at: now, progressed_at });
    }

    fn recent(&self, now: Nanos) -> impl Iterator<Item = &Received> {
        self.members.values().filter(move |received| now < received.at + LIFETIME)
    }

    /// Whether another member has recently asked for this member's status.
    pub(super) fn is_wanted(&self, now: Nanos) -> bool {
        self.recent(now).any(|received| received.status.wants_status)
    }

    /// The recent statuses of the members that lead or follow in `term`, and whose election is
    /// complete. Only their snapshots are known to belong to the log of that term.
    pub(super) fn active_in_term(&self, term: LeadershipTermId, now: Nanos) -> Vec<&Status> {
        let statuses = self.recent(now).map(|received| &received.status);
        statuses.filter(|status| status.term == Some(term)).collect()
    }

    /// The positions from which other members are about to copy the log. A member that joins also
    /// needs the snapshot at its position. Ignores members that make no progress, and positions
    /// before `floor`: these members need a newer snapshot.
    pub(crate) fn needed(&self, floor: Position, now: Nanos) -> Vec<Position> {
        let is_progressing = |it: &&Received| {
            let (lifetime, timeout) = match it.status.is_of_joiner() {
                true => (JOINER_LIFETIME, JOINER_PROGRESS_TIMEOUT),
                false => (LIFETIME, PROGRESS_TIMEOUT),
            };
            now < it.at + lifetime && now < it.progressed_at + timeout
        };
        let positions = self.members.values().filter(is_progressing).map(|it| it.status.recorded);
        positions.filter(|&position| position >= floor).collect()
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// The status of a member that has completed the election of term 1, and is at position 1000.
    /// Its newest snapshot is at `snapshot`.
    pub(crate) fn status(member: i32, snapshot: i64) -> Status {
        let set = SnapshotSet {
            term: LeadershipTermId(1),
            position: Position(snapshot),
            timestamp: 0,
            module: RecordingId(8),
            services: vec![RecordingId(7)],
        };
        Status {
            member: MemberId(member),
            term: Some(LeadershipTermId(1)),
            applied: Position(1_000),
            recorded: Position(1_000),
            newest: (snapshot > 0).then_some((set, Position(0))),
            wants_status: false,
            can_take_snapshot: true,
            is_taking_snapshot: false,
            is_copying: false,
        }
    }

    fn encoded(status: &Status) -> Vec<u8> {
        let mut buffer = [0; 256];
        let length = status.encode(5, &mut buffer).unwrap();
        buffer[..length].to_vec()
    }

    #[test]
    fn a_status_is_decoded_only_if_it_is_complete_valid_and_of_this_cluster() {
        for status in [status(2, 0), status(2, 64)] {
            let bytes = encoded(&status);
            assert_eq!(Status::decode(&bytes, 5), Some(status));
            assert_eq!(Status::decode(&bytes, 6), None);
            assert_eq!(Status::decode(&bytes[..bytes.len() - 1], 5), None);
        }
        let mut before_its_term = status(2, 64);
        before_its_term.newest.as_mut().unwrap().1 = Position(96);
        assert_eq!(Status::decode(&encoded(&before_its_term), 5), None);
    }

    #[test]
    fn a_member_delays_purges_only_while_it_makes_progress_and_can_use_the_log() {
        let (mut statuses, at) = (Statuses::default(), Nanos::from_secs);
        statuses.insert(status(1, 0), at(0));
        assert_eq!(statuses.needed(Position(0), at(1)), [Position(1_000)]);
        assert_eq!(statuses.needed(Position(1_024), at(1)), []);
        assert_eq!(statuses.needed(Position(0), at(3)), [], "the status has expired");
        statuses.insert(status(1, 0), at(10));
        assert_eq!(statuses.needed(Position(0), at(10)), [], "no progress");
    }

    #[test]
    fn a_joiner_delays_purges_while_it_starts_again_and_loads_its_snapshot() {
        let (mut statuses, at) = (Statuses::default(), Nanos::from_secs);
        for (sent, checked, is_needed) in
            [(0, 9, true), (0, 10, false), (299, 299, true), (300, 300, false)]
        {
            statuses.insert(Status::of_joiner(MemberId(1), Position(64), 7), at(sent));
            assert_eq!(statuses.needed(Position(0), at(checked)) == [Position(64)], is_needed);
        }
    }
}
