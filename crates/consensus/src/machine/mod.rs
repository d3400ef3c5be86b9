//! The state machine of one member: its start, and the queues that the agent drains.

mod clocks;
mod digest;
mod fingerprints;
mod inputs;
mod log;
mod members;
mod progress;
mod reads;
mod repair;
pub(crate) mod status;

use wire::cluster::query::MemberRead;
use wire::time::{Nanos, Now};

use crate::context::Context;
use crate::election::{self, Election};
use crate::id::{ClusterSessionId, LeadershipTermId, MemberId};
use crate::interface::action::{
    ArchiveAction, ClientAction, LogAction, Outcome, PeerAction, ServiceAction,
};
use crate::interface::config::Config;
use crate::interface::event::Event;
use crate::interface::input::{Admit, SessionHeader};
use crate::read_index::ReadIndex;
use crate::snapshot::recovery::Recovery;
use crate::state::control::ModuleState;
use crate::state::service::Barrier;
use crate::state::snapshot::SnapshotItem;
use crate::transfer::{self, Transfers};

/// The consensus state machine of one member.
#[derive(Clone, Debug)]
pub struct Consensus {
    pub(crate) ctx: Context,
    pub(crate) election: Election,
    pub(crate) is_log_back_pressured: bool,
    pub(crate) transfers: Transfers,
    pub(crate) reads: ReadIndex,
    /// The reply to a message about reads, until it is drained.
    pub(crate) reply: Option<(MemberId, MemberRead)>,
    /// Whether a service of this member has a state hash, so that the log gets fingerprints.
    pub(crate) has_state_hash: bool,
    /// When the next marker is due, as the last drain of the log has found.
    pub(crate) marker_due: Nanos,
}

impl Consensus {
    /// Longest time from [`crate::Input::CloseRequest`] until this member may close.
    pub const CLOSING_TIMEOUT: Nanos = transfer::CLOSING_TIMEOUT;

    /// Starts a member with the state in its directory. `seed` determines its random delays.
    ///
    /// The first election begins once all services have acknowledged their start.
    #[must_use]
    pub fn new(mut config: Config, recovery: &Recovery, seed: u64, now: Now) -> Self {
        config.rules = config.rules.in_force();
        let mut ctx = Context::start(config, recovery, seed, now);
        let position = ctx.log.position;
        ctx.state.services.expect(Barrier::Start, position);
        ctx.complete_barriers();
        ctx.expect_recorded(position);
        // The time is mixed in, because the seed repeats after a restart within a process.
        let reads = ReadIndex::new(seed.cast_signed() ^ now.epoch.0);
        Self {
            ctx,
            election: Election::Starting,
            is_log_back_pressured: false,
            transfers: Transfers::default(),
            reads,
            reply: None,
            has_state_hash: false,
            marker_due: Nanos::MAX,
        }
    }

    /// Restores one item of the module's snapshot. Pass in all items in order, before any input.
    /// Returns false if the item contradicts those before it, or this member's configuration: then
    /// the snapshot must not be used.
    pub fn restore(&mut self, item: SnapshotItem<'_>) -> bool {
        self.ctx.state.restore(item, self.ctx.now.mono)
    }

    /// Passes the items of the module's snapshot to `write`, in order. The agent writes them
    /// between the markers BEGIN and END when it performs [`ArchiveAction::TakeSnapshot`].
    pub fn snapshot(&self, write: impl FnMut(SnapshotItem<'_>)) {
        self.ctx.state.snapshot(write);
    }

    /// Whether this member is the leader, and its election is complete.
    #[inline]
    pub(crate) fn leads(&self) -> bool {
        self.election.leads()
    }

    pub(crate) fn transfer_leadership(&mut self, to: Option<MemberId>, now: Now) {
        self.ctx.now = now;
        self.transfers.request(&self.ctx, &self.election, to);
    }

    /// Decides whether to append a session message whose header names this `session` and `term`.
    #[must_use]
    pub fn admit(&self, session: ClusterSessionId, term: LeadershipTermId, now: Now) -> Admit {
        let ctx = &self.ctx;
        if !self.leads() || term != ctx.leadership.term {
            return Admit::Drop;
        }
        let is_control_pending = ctx.control.termination.is_some() || ctx.control.request.is_some();
        if self.is_log_back_pressured
            || is_control_pending
            || self.transfers.blocks_ingress()
            || ctx.holds_ingress_for_marker()
            || ctx.control.state != ModuleState::Active
        {
            return Admit::Wait;
        }
        if !ctx.state.sessions.is_open(session) {
            return Admit::Drop;
        }
        let timestamp = ctx.log_time_at(now);
        Admit::Append(SessionHeader { leadership_term_id: ctx.leadership.term, session, timestamp })
    }

    /// Calls `perform` with each queued peer action, in order. Such an action either makes a record
    /// durable or sends a message to a member. Returns the number of completed actions, as the
    /// other `drain_*` methods do.
    pub fn drain_peers(&mut self, mut perform: impl FnMut(&PeerAction) -> Outcome) -> usize {
        self.ctx.out.drain_peers(&mut perform) + self.transfers.drain_messages(perform)
    }

    /// Calls `perform` with each queued archive action. These actions also control the log's
    /// publication, image and replays.
    pub fn drain_archive(&mut self, perform: impl FnMut(&ArchiveAction) -> Outcome) -> usize {
        self.ctx.out.drain_archive(perform)
    }

    /// Calls `perform` with each queued service action. Each action applies to all services.
    pub fn drain_services(&mut self, mut perform: impl FnMut(&ServiceAction) -> Outcome) -> usize {
        self.ctx.out.drain_services(&mut perform)
            + self.ctx.control.follower_snapshot.drain_commands(perform)
    }

    /// Calls `perform` with each queued client action. A slow client delays only its own actions.
    ///
    /// A client has a negative id if it is redirected, or if it is refused before its
    /// authentication. That id is used only inside this member: the message to the client has -1
    /// instead.
    pub fn drain_clients(
        &mut self,
        mut perform: impl FnMut(ClusterSessionId, &ClientAction) -> Outcome,
    ) -> usize {
        let is_persisted = self.ctx.out.is_consensus_persisted();
        let count = if is_persisted { self.ctx.state.sessions.drain(&mut perform) } else { 0 };
        count + self.transfers.drain_notices(&self.ctx, &self.election, perform)
    }

    /// As the leader: calls `perform` for the log entries that are due, a limited number per call.
    /// `perform` appends the entry to the log, and returns [`Outcome::Appended`] or
    /// [`Outcome::BackPressured`].
    pub fn drain_log(
        &mut self,
        now: Now,
        mut perform: impl FnMut(&LogAction<'_>) -> Outcome,
    ) -> usize {
        self.ctx.now = now;
        let mut count = self.drain_events(&mut perform);
        if self.has_state_hash {
            let (appended, due) = self.drain_fingerprints(now, perform);
            (count, self.marker_due) = (count + appended, due);
        }
        count
    }

    /// Returns the next event that the agent has to report or to act on. Each is returned once.
    pub fn poll_event(&mut self) -> Option<Event> {
        let reports = &mut self.ctx.control.reports;
        (reports.discarded.pop().map(Event::RecordingDiscarded))
            .or_else(|| reports.take_new_result().map(Event::SnapshotEnded))
            .or_else(|| self.ctx.log.clock.take_notice().map(Event::Clock))
            .or_else(|| self.transfers.result.take().map(Event::Transferred))
    }

    fn drain_events(&mut self, perform: &mut impl FnMut(&LogAction<'_>) -> Outcome) -> usize {
        let Election::Leader(leader) = &mut self.election else { return 0 };
        if !self.ctx.out.is_consensus_persisted() {
            return 0;
        }
        if self.transfers.blocks_events() {
            // No entry waits for the log now, so back pressure must not hold back the ingress.
            self.is_log_back_pressured = false;
            return 0;
        }
        let (count, result) = election::publish::drain(leader, &mut self.ctx, perform);
        self.is_log_back_pressured = result.is_err();
        count
    }
}
