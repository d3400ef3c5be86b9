//! The start of a member, its duty cycle and its end.
//!
//! [`launch`] opens the parts of a [`Member`]. [`module`] then runs the duty cycle: `inputs` for
//! the core, the [features](crate::features), a tick, and the core's `actions`.

mod actions;
mod clients;
pub(crate) mod counter_set;
pub mod counters;
mod durations;
mod errors;
mod event_log;
pub(crate) mod halt;
pub(crate) mod injected_bugs;
mod inputs;
pub(crate) mod launch;
mod module;

use client::Handle;
use consensus::{Consensus, ElectionState, IdentityState, MemberId, ModuleState, RecordingId};
use runtime::event_log::EventLog;
use runtime::{Halt, Nanos, Now};
use wire::position::Position;

use crate::features::operators::control::Requests;
use crate::features::progress::service_positions::ServicePositions;
use crate::features::retention::status::Status;
use crate::features::rules::Standbys;
use crate::files::persist::Persister;
use crate::log::archive::LogArchive;
use crate::options::config::{Config, Settings};
use crate::options::members::ClusterMember;
use crate::transport::peers::Peers;
use crate::transport::services::Services;
use crate::transport::services::files::FileRequests;
use clients::Clients;
use counter_set::CounterSet;
use counters::Gauges;
pub(crate) use errors::Errors;

/// Interval of ticks during an election: much shorter than the timeouts of the core. Also the
/// interval at which the authenticator is asked about sessions that it has not decided yet.
pub(crate) const SHORT_TICK_INTERVAL: Nanos = Nanos::from_millis(5);

/// The core of a running member, and its connections: what a feature may use.
pub(crate) struct Member {
    pub(crate) config: Config,
    pub(crate) settings: Settings,
    pub(crate) core: Consensus,
    pub(crate) handle: Handle,
    pub(crate) log: LogArchive,
    pub(crate) persister: Persister,
    pub(crate) peers: Peers,
    pub(crate) services: Services,
    pub(crate) clients: Clients,
    /// The counters that Aeron's tools read, without which the member does not start.
    pub(crate) gauges: Gauges,
    /// The counters of features.
    pub(crate) counters: CounterSet,
    pub(crate) errors: Errors,
    pub(crate) events: EventLog,
    pub(crate) facts: Facts,
    /// What operators have asked for. The features execute it.
    pub(crate) requests: Requests,
}

/// What one feature has found out, and the duty cycle or another feature needs.
#[derive(Default)]
pub(crate) struct Facts {
    /// The durable identity of the log.
    pub(crate) identity: IdentityState,
    pub(crate) is_writing_identity: bool,
    pub(crate) is_writing_members: bool,
    /// The members of a new list, until they have replaced those of the settings.
    pub(crate) new_members: Option<Vec<ClusterMember>>,
    /// Whether the identity is about to be established. Clients and backups wait for it, so that
    /// they learn it with their first answer.
    pub(crate) is_identity_awaited: bool,
    pub(crate) differing_members: Vec<MemberId>,
    /// Whether the state of this member differs from that of a majority.
    pub(crate) is_outvoted: bool,
    /// Whether this member needs a snapshot, and copies or installs it.
    pub(crate) is_joining: bool,
    /// The position that a snapshot of another member must reach to get this one past a hole.
    pub(crate) wanted_snapshot: Option<Position>,
    /// The recordings that the services load; empty once all have started.
    pub(crate) loading: Vec<RecordingId>,
    /// Whether a service waits at a hole in one of these, for which no piece comes.
    pub(crate) is_load_hopeless: bool,
    /// While this member joins from a snapshot: the status to send in place of the usual one.
    pub(crate) joiner_status: Option<Status>,
    /// The message with which the member ends if its archive or storage is lost.
    pub(crate) storage_failure: Option<String>,
    /// Authorised requests for files of this member, until they are passed to its containers.
    pub(crate) file_requests: FileRequests,
    /// The leader begins no snapshot before this time. Otherwise the messages that have waited
    /// through the last one could wait through any number of further ones.
    pub(crate) next_snapshot_at: Nanos,
    pub(crate) standbys: Standbys,
    /// The free bytes on the disk of the archive, at the last check.
    pub(crate) archive_free_bytes: Option<i64>,
    /// For now the leader reads no clients once its log is beyond this, as a disk is nearly full.
    pub(crate) ingress_end: Option<Position>,
    /// Whether snapshots would give a member back room that it needs.
    pub(crate) is_snapshot_wanted: bool,
    /// The result of a transfer of leadership, until the operator is told.
    pub(crate) transfer_result: Option<Result<MemberId, consensus::TransferError>>,
    service_positions: ServicePositions,
}

impl Facts {
    /// Whether the state hashes show that this member and the other one have different states. One
    /// of them is wrong, and copies of its snapshots would spread its state to correct members.
    pub(crate) fn differs_from(&self, other: MemberId) -> bool {
        self.differing_members.contains(&other)
    }
}

impl Member {
    /// Whether the election is complete, and the module is active.
    #[inline]
    pub(crate) fn is_steady(&self) -> bool {
        self.core.status().election_state == ElectionState::Closed
            && self.core.status().module_state == ModuleState::Active
    }

    /// Up to where all services have executed the log; `None` if none of them reads a log.
    pub(crate) fn service_position(&mut self, now: Now) -> Option<Position> {
        let Self { handle, core, config, settings, facts, .. } = self;
        let streams = [config.channels.log_stream_id, config.channels.replay_stream_id];
        let step = (core.status().leadership_term_id, core.status().election_state);
        let count = settings.consensus.service_count;
        facts.service_positions.slowest(handle, (streams, count), step, now.mono)
    }
}

pub(crate) fn failed(error: impl std::fmt::Display) -> Halt {
    Halt::Failed(error.to_string())
}
