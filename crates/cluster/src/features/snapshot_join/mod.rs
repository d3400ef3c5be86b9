//! Joins the cluster from a snapshot of another member, if this member's log ends before the
//! leader's log begins (docs/operating/join.md). A typed service also joins in this way if
//! the member has no log, or if the program lacks the rules of the log (`later.rs`). So does a
//! member whose snapshots are damaged, or whose log has a hole that no piece fills. It needs no
//! leader if the snapshot was taken within its own log.
//!
//! ```text
//! fetch:    ask the leader's archive where the log begins
//!           ask the leader, or else another member, for its newest snapshot
//!           ask the leader where the leadership terms up to that snapshot begin
//!           copy the snapshot, and create a log recording that ends at its position
//! install:  replace recording.log, then delete the recordings that it named before
//! ```
//!
//! A fetch uses only Aeron's messages, and changes nothing that the member uses. It runs before
//! the services start (`launch/snapshot_join.rs`), or while the member runs and takes part in
//! elections (`feature.rs`). The installation always runs before the services start.
//!
//! The journal is a file that passes the result of the fetch to the installation. It also names
//! the recordings to delete after a crash.

mod copy;
mod feature;
mod fetch;
mod install;
mod later;
mod leftovers;
mod log_seed;
mod progress;
mod remote;
mod search;
mod terms;

use std::io;

use archive_client::{ArchiveError, RequestError};
use client::{AddError, Handle, OfferError};
use consensus::{Introduction, LeadershipTermId, MemberId};
use wire::position::{Position, StreamId};

pub(super) use feature::Join;
pub(crate) use fetch::{Fetch, FetchResult, Guide, Need};
pub(crate) use install::{install, services_to_load, usable_log_end};
pub(crate) use leftovers::{Deletions, Listing, leftovers};
pub(crate) use progress::Progress;
pub(crate) use search::LeaderSearch;

use crate::files::join_journal::JournalFile;
use crate::options::config::{Config, Settings};
use crate::options::members::ClusterMember;
use crate::snapshots::remote::BackupError;
use crate::transport::peers::Peers;

/// The parts of the consensus module that a fetch uses.
pub(crate) struct JoinContext<'a> {
    pub(crate) handle: &'a Handle,
    pub(crate) config: &'a Config,
    pub(crate) settings: &'a Settings,
    /// Options of a session with this member's archive.
    pub(crate) archive: &'a archive_client::Config,
    pub(crate) peers: &'a mut Peers,
    /// Sent with each question to the leader: see [`Introduction`].
    pub(crate) introduction: &'a Introduction,
    pub(crate) journal: &'a JournalFile,
    pub(crate) progress: &'a mut Progress,
}

impl JoinContext<'_> {
    fn member(&self, id: MemberId) -> Result<&ClusterMember, JoinError> {
        self.settings
            .members
            .iter()
            .find(|member| member.id == id)
            .ok_or(JoinError::UnknownMember(id))
    }

    /// Stream on which the archives of the other members receive requests.
    fn archive_stream(&self) -> StreamId {
        self.config.other_archives_stream.unwrap_or(StreamId(self.archive.control_stream_id))
    }
}

/// Why an attempt to join has failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum JoinError {
    #[error("member {} is not in the list of members", .0.0)]
    UnknownMember(MemberId),
    #[error("the archive of member {} has no complete recording {recording_id}", member.0)]
    NoRecording { member: MemberId, recording_id: i64 },
    #[error(
        "no member has offered a complete snapshot at or after position {}: {reasons}",
        log_start.0
    )]
    NoSnapshot { log_start: Position, reasons: String },
    #[error("the snapshot of member {} at {} does not load either: {cause}", member.0, position.0)]
    Unfit { member: MemberId, position: Position, cause: String },
    #[error("the leader has not sent its leadership terms in time")]
    NoTerms,
    #[error(
        "the log does not contain position {} in term {}, where the snapshot was taken",
        position.0,
        term.0
    )]
    SnapshotNotInLog { term: LeadershipTermId, position: Position },
    #[error("the copy of the snapshot makes no progress")]
    Stalled,
    #[error("the join makes no progress, and member {} seems to lead no longer", .0.0)]
    LeaderGone(MemberId),
    #[error("the copy of recording {0} does not have the length of the original")]
    Incomplete(i64),
    #[error("the copy in recording {0} is damaged")]
    Damaged(i64),
    #[error(transparent)]
    Copy(#[from] BackupError),
    #[error("cannot add a stream: {0}")]
    Driver(#[from] AddError),
    #[error("cannot begin the new log: {0}")]
    Offer(#[from] OfferError),
    #[error("cannot connect to an archive: {0}")]
    Connect(#[from] archive_client::ConnectError),
    #[error("archive: {0}")]
    Disconnected(#[from] archive_client::Disconnected),
    #[error("archive: {0}")]
    Request(#[from] RequestError),
    #[error("archive: {0}")]
    Archive(#[from] ArchiveError),
    #[error("snapshot-join.dat: {0}")]
    Journal(#[from] io::Error),
}

#[derive(Debug, thiserror::Error)]
#[error("cannot join from a snapshot: {0}")]
pub(crate) struct JoinFailed(pub(crate) JoinError);
