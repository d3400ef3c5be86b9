//! The state that all members derive from the log, and that snapshots contain.

pub(crate) mod control;
pub(crate) mod service;
pub(crate) mod session;
pub(crate) mod snapshot;
pub(crate) mod timer;

use wire::position::Position;
use wire::time::Nanos;

use crate::interface::config::Config;
use crate::state::service::Services;
use crate::state::session::{ClusterInfo, Sessions};
use crate::state::timer::Timers;

/// Sessions, timers, and messages of services.
#[derive(Clone, Debug)]
pub(crate) struct ReplicatedState {
    pub(crate) sessions: Sessions,
    pub(crate) timers: Timers,
    pub(crate) services: Services,
}

impl ReplicatedState {
    pub(crate) fn new(config: &Config) -> Self {
        Self {
            sessions: Sessions::new(config.sessions_max, config.timeouts.session_timeout),
            timers: Timers::default(),
            services: Services::new(config.service_count, config.pending_message_bytes_max),
        }
    }

    /// Called when the log is committed up to `position`. Changes up to there are not rolled back
    /// any more.
    pub(crate) fn on_commit(&mut self, position: Position) {
        self.sessions.on_commit(position);
        self.timers.on_commit(position);
        for pending in &mut self.services.pending {
            pending.on_commit(position);
        }
    }

    /// Called when an election begins and this member closes its log. `position` is the commit
    /// position. Undoes the uncommitted changes that this member appended as the leader, and
    /// disconnects all clients. If the opening of a session is undone, its client gets the event
    /// `Closed`, which contains `info`.
    pub(crate) fn roll_back(&mut self, position: Position, info: ClusterInfo<'_>, now: Nanos) {
        self.sessions.roll_back(position, info, now);
        self.timers.roll_back(position);
        for pending in &mut self.services.pending {
            pending.roll_back();
        }
    }
}
