//! Encodes the replies to backups and standbys.

use consensus::{
    ClusterSessionId, LeadershipTermId, MemberId, SnapshotEntry, SnapshotSet, TermRecord,
    newest_snapshot,
};
use runtime::Nanos;
use wire::bytes::EncodeError;
use wire::cluster::CLIENT_PROTOCOL_VERSION;
use wire::cluster::backup::{BackupReply, BackupResponse, HeartbeatResponse, Snapshot};
use wire::cluster::egress::{Challenge, EventCode, SessionEvent};
use wire::position::Position;

use super::session::Reply;
use crate::files::recording_log::RecordingLog;
use crate::options::members::{self, ClusterMember};

/// Service id of the consensus module in a snapshot.
const MODULE_SERVICE_ID: i32 = -1;

/// The information about this member that is needed to encode a reply.
pub(crate) struct MemberStatus<'a> {
    /// Id of this member.
    pub member_id: MemberId,
    /// The leader, or -1.
    pub leader: MemberId,
    /// The current term.
    pub term: LeadershipTermId,
    /// All members.
    pub members: &'a [ClusterMember],
    /// Number of services of each member.
    pub service_count: usize,
    /// Id of the counter with the commit position.
    pub commit_position_counter: i32,
    /// See [`consensus::Timeouts::announced_to_clients`].
    pub leader_heartbeat_timeout: Nanos,
    /// The leadership terms and the snapshots of this member.
    pub recording_log: &'a RecordingLog,
}

/// Replaces the content of `buffer` by the encoded reply. Returns false, and leaves `buffer` as it
/// is, if the reply is [`Reply::Recordings`] and this member has no log yet. `correlation_id` is
/// the id of the message that the reply answers.
///
/// # Errors
/// A field is too long.
pub(super) fn encode(
    reply: &Reply,
    session: ClusterSessionId,
    correlation_id: i64,
    member: &MemberStatus<'_>,
    buffer: &mut Vec<u8>,
) -> Result<bool, EncodeError> {
    let message: BackupReply<'_> = match reply {
        Reply::Recordings { position_max } => {
            return encode_recordings(*position_max, correlation_id, member, buffer);
        }
        Reply::Heartbeat => HeartbeatResponse { correlation_id }.into(),
        Reply::Challenge(challenge) => BackupReply::Challenge(Challenge {
            correlation_id,
            cluster_session_id: session.0,
            encoded_challenge: challenge,
        }),
        Reply::Refusal { code, detail } => {
            BackupReply::SessionEvent(refusal(*code, detail, correlation_id, member))
        }
    };
    write(&message, buffer)?;
    Ok(true)
}

fn refusal<'a>(
    code: EventCode,
    detail: &'a str,
    correlation_id: i64,
    member: &MemberStatus<'_>,
) -> SessionEvent<'a> {
    SessionEvent {
        cluster_session_id: -1,
        correlation_id,
        leadership_term_id: member.term.0,
        leader_member_id: member.leader.0,
        code,
        version: CLIENT_PROTOCOL_VERSION,
        leader_heartbeat_timeout_ns: Some(member.leader_heartbeat_timeout.0),
        detail: detail.as_bytes(),
    }
}

fn encode_recordings(
    position_max: Position,
    correlation_id: i64,
    member: &MemberStatus<'_>,
    buffer: &mut Vec<u8>,
) -> Result<bool, EncodeError> {
    let terms = member.recording_log.terms();
    let last = terms.iter().max_by_key(|record| record.term);
    let (Some(last), Some(recording)) = (last, member.recording_log.recording_id()) else {
        return Ok(false);
    };
    let entries = member.recording_log.snapshots();
    let set = snapshot_at_or_before(&entries, member.service_count, position_max);
    let snapshots = set.map_or_else(Vec::new, |set| snapshot_rows(&set, &terms));
    let members = members::to_text(member.members);
    let response = BackupResponse {
        correlation_id,
        log_recording_id: recording.0,
        log_leadership_term_id: last.term.0,
        log_term_base_log_position: last.base.0,
        // As in Aeron, these two fields repeat the two above.
        last_leadership_term_id: last.term.0,
        last_term_base_log_position: last.base.0,
        commit_position_counter_id: member.commit_position_counter,
        leader_member_id: member.leader.0,
        member_id: Some(member.member_id.0),
        snapshots: snapshots.as_slice().into(),
        cluster_members: members.as_bytes(),
    };
    write(&response.into(), buffer)?;
    Ok(true)
}

fn write(message: &BackupReply<'_>, buffer: &mut Vec<u8>) -> Result<(), EncodeError> {
    buffer.clear();
    buffer.resize(message.encoded_length(), 0);
    message.encode(buffer)?;
    Ok(())
}

/// The newest complete snapshot at or before `position_max`, or the oldest one if all are later.
fn snapshot_at_or_before(
    entries: &[SnapshotEntry],
    service_count: usize,
    position_max: Position,
) -> Option<SnapshotSet> {
    let newest_until = |end: Position| {
        let earlier = entries.iter().filter(|entry| entry.position <= end).copied();
        newest_snapshot(&earlier.collect::<Vec<_>>(), service_count)
    };
    newest_until(position_max).or_else(|| {
        let mut positions: Vec<Position> = entries.iter().map(|entry| entry.position).collect();
        positions.sort_unstable();
        positions.into_iter().find_map(newest_until)
    })
}

/// The recordings of a snapshot in Aeron's order: the services from the highest id to 0, then the
/// module.
fn snapshot_rows(set: &SnapshotSet, terms: &[TermRecord]) -> Vec<Snapshot> {
    // An operator can begin a new log from a snapshot (`RecordingLog::seed_from_snapshot`). The
    // snapshot is then at position 0, and its term has no entry. So the base position of a term
    // without an entry is taken as 0.
    let term = terms.iter().find(|record| record.term == set.term);
    let base = term.map_or(Position(0), |record| record.base);
    let row = |service_id, recording_id| Snapshot {
        recording_id,
        leadership_term_id: set.term.0,
        term_base_log_position: base.0,
        log_position: set.position.0,
        timestamp: set.timestamp,
        service_id,
    };
    let services: Vec<Snapshot> =
        (0..).zip(&set.services).map(|(service, recording)| row(service, recording.0)).collect();
    services.into_iter().rev().chain([row(MODULE_SERVICE_ID, set.module.0)]).collect()
}

#[cfg(test)]
mod tests {
    use consensus::RecordingId;

    use super::*;
    use crate::testing;

    /// An entry whose recording id is the sum of `position` and `service_id`.
    fn entry(position: i64, service_id: i32) -> SnapshotEntry {
        SnapshotEntry {
            recording_id: RecordingId(position + i64::from(service_id)),
            term: LeadershipTermId(1),
            position: Position(position),
            timestamp: 5,
            service_id,
        }
    }

    /// The log of a member with two terms, and snapshots of two services at these positions.
    fn recording_log(snapshots: &[i64]) -> RecordingLog {
        let (files, directory) = testing::directory();
        let (mut log, _) = RecordingLog::open(&files, &directory, false).unwrap();
        for (term, base) in [(0, 0), (1, 64)] {
            let term = LeadershipTermId(term);
            log.append_term(RecordingId(3), term, Position(base), term, 5).unwrap();
        }
        for &position in snapshots {
            let entries = [0, 1, -1].map(|service_id| entry(position, service_id));
            log.append_snapshot(Position(64), &entries).unwrap();
        }
        log
    }

    fn encoded(reply: &Reply, recording_log: &RecordingLog) -> Option<Vec<u8>> {
        let members = testing::config().check().unwrap().members;
        let member = MemberStatus {
            member_id: MemberId(2),
            leader: MemberId(0),
            term: LeadershipTermId(1),
            members: &members,
            service_count: 2,
            commit_position_counter: 44,
            leader_heartbeat_timeout: Nanos::from_secs(5),
            recording_log,
        };
        let mut buffer = vec![1; 9];
        let session = ClusterSessionId(-4);
        encode(reply, session, 7, &member, &mut buffer).unwrap().then_some(buffer)
    }

    #[test]
    fn a_query_gets_the_recordings_of_the_log_and_of_the_newest_snapshot() {
        let log = recording_log(&[128, 256]);
        let bytes = encoded(&Reply::Recordings { position_max: Position(i64::MAX) }, &log).unwrap();
        let row = |recording_id, service_id| Snapshot {
            recording_id,
            leadership_term_id: 1,
            term_base_log_position: 64,
            log_position: 256,
            timestamp: 5,
            service_id,
        };
        let snapshots = [row(257, 1), row(256, 0), row(255, -1)];
        let members = testing::config().member.members;
        let expected = BackupResponse {
            correlation_id: 7,
            log_recording_id: 3,
            log_leadership_term_id: 1,
            log_term_base_log_position: 64,
            last_leadership_term_id: 1,
            last_term_base_log_position: 64,
            commit_position_counter_id: 44,
            leader_member_id: 0,
            member_id: Some(2),
            snapshots: snapshots.as_slice().into(),
            cluster_members: members.as_bytes(),
        };
        assert_eq!(BackupReply::decode(&bytes), Ok(Some(expected.into())));
    }

    #[test]
    fn a_query_selects_the_newest_snapshot_up_to_a_position_or_else_the_oldest() {
        let entries: Vec<_> =
            [128, 256, 384].iter().flat_map(|&it| [0, 1, -1].map(|id| entry(it, id))).collect();
        let position = |entries: &[SnapshotEntry], end| {
            snapshot_at_or_before(entries, 2, Position(end)).map(|set| set.position.0)
        };
        assert_eq!(position(&entries, i64::MAX), Some(384));
        assert_eq!(position(&entries, 256), Some(256));
        assert_eq!(position(&entries, 255), Some(128));
        assert_eq!(position(&entries, 0), Some(128));
        assert_eq!(position(&entries[1..], 0), Some(256), "the first snapshot is incomplete");
        assert_eq!(position(&[], 0), None);
    }

    #[test]
    fn a_member_without_a_log_does_not_reply_to_a_query_yet() {
        let (files, directory) = testing::directory();
        let (log, _) = RecordingLog::open(&files, &directory, false).unwrap();
        assert_eq!(encoded(&Reply::Recordings { position_max: Position(0) }, &log), None);
        let heartbeat = HeartbeatResponse { correlation_id: 7 };
        let bytes = encoded(&Reply::Heartbeat, &log).unwrap();
        assert_eq!(BackupReply::decode(&bytes), Ok(Some(heartbeat.into())));
    }

    #[test]
    fn a_challenge_names_the_session_and_a_refusal_the_reason() {
        let log = recording_log(&[]);
        let bytes = encoded(&Reply::Challenge(vec![5, 6]), &log).unwrap();
        let challenge =
            Challenge { correlation_id: 7, cluster_session_id: -4, encoded_challenge: &[5, 6] };
        assert_eq!(BackupReply::decode(&bytes), Ok(Some(BackupReply::Challenge(challenge))));
        let (code, detail) = (EventCode::AuthenticationRejected, "no".to_string());
        let bytes = encoded(&Reply::Refusal { code, detail }, &log).unwrap();
        let event = SessionEvent {
            cluster_session_id: -1,
            correlation_id: 7,
            leadership_term_id: 1,
            leader_member_id: 0,
            code,
            version: CLIENT_PROTOCOL_VERSION,
            leader_heartbeat_timeout_ns: Some(5_000_000_000),
            detail: b"no",
        };
        assert_eq!(BackupReply::decode(&bytes), Ok(Some(BackupReply::SessionEvent(event))));
    }
}
