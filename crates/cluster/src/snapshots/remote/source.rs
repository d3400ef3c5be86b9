//! What a member reports of its log and its snapshots.

use client::CounterId;
use consensus::{
    LeadershipTermId, MemberId, RecordingId, SnapshotEntry, SourceIdentity, TermRecord,
};
use wire::cluster::backup::BackupResponse;
use wire::position::Position;

use crate::options::members::{self, ClusterMember};

/// What a member has replied to a query: where its log and its snapshots are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Source {
    /// The member that has replied.
    pub(crate) member: ClusterMember,
    /// All members, with the endpoints that the member uses for them.
    pub(crate) members: Vec<ClusterMember>,
    /// The leader, as far as the member knows.
    pub(crate) leader: MemberId,
    /// Recording of the log in the member's archive.
    pub(crate) log: RecordingId,
    /// Counter with the commit position, in the member's driver.
    pub(crate) commit_position: CounterId,
    pub(crate) last_term: TermRecord,
    pub(crate) snapshots: Vec<Snapshot>,
    pub(crate) identity: SourceIdentity,
}

/// One recording of a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Snapshot {
    pub(crate) entry: SnapshotEntry,
    /// Log position at which the leadership term of the snapshot begins.
    pub(crate) term_base: Position,
}

/// Why a member cannot be the source of a backup.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SourceError {
    #[error("the member that replied is not in the member list of its own reply: {0}")]
    NotInMemberList(String),
    #[error("member {member} is in term {theirs}, but the backup already has term {ours}")]
    Behind { member: i32, theirs: i64, ours: i64 },
    #[error(
        "the backup has a different log: term {term} begins at {ours} in the backup, but at \
         {theirs} in the cluster: use an empty directory"
    )]
    DifferentLog { term: i64, ours: i64, theirs: i64 },
    #[error(
        "the backup has a different log: member {member} is in a term {term} that begins at \
         {base}, where the copy has other entries. The copy is kept: restore the cluster from it, \
         or use an empty directory"
    )]
    DifferentTerm { member: i32, term: i64, base: i64 },
}

impl Source {
    pub(crate) fn new(response: &BackupResponse<'_>) -> Result<Self, SourceError> {
        let text = String::from_utf8_lossy(response.cluster_members);
        let members = members::parse(&text).unwrap_or_default();
        let member = members.iter().find(|member| Some(member.id.0) == response.member_id).cloned();
        let snapshots = response.snapshots.iter().map(|row| Snapshot {
            entry: SnapshotEntry {
                recording_id: RecordingId(row.recording_id),
                term: LeadershipTermId(row.leadership_term_id),
                position: Position(row.log_position),
                timestamp: row.timestamp,
                service_id: row.service_id,
            },
            term_base: Position(row.term_base_log_position),
        });
        Ok(Self {
            member: member.ok_or_else(|| SourceError::NotInMemberList(text.into_owned()))?,
            members,
            leader: MemberId(response.leader_member_id),
            log: RecordingId(response.log_recording_id),
            commit_position: CounterId(response.commit_position_counter_id),
            last_term: TermRecord {
                term: LeadershipTermId(response.last_leadership_term_id),
                base: Position(response.last_term_base_log_position),
            },
            snapshots: snapshots.collect(),
            identity: SourceIdentity::Unreported,
        })
    }
}
