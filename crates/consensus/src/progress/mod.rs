//! Leadership follows progress (docs/internals/progress.md).
//!
//! Heartbeats prove only that a process runs. So each member also measures how long its work waits
//! ([`measures`], [`lateness`]), and reports to the others whether it keeps up ([`reports`]). A
//! leader whose work is late gives way ([`give_way`]). In elections, members let those with a
//! better [`Rank`] stand first ([`precedence`]). [`health`] names what waits, for operators.
//!
//! None of this affects safety. To step down, to become candidate later, to leave a request for
//! votes unanswered and to win with the votes of a quorum are what members do anyway when timeouts
//! expire or messages are lost.

mod give_way;
mod health;
mod lag;
mod lateness;
mod measures;
mod precedence;
mod reports;

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use wire::cluster::progress::{ProgressReport, Rank, StallCause};
use wire::position::Position;
use wire::time::{Nanos, Now};

pub use health::Health;
pub use reports::PeerProgress;

use crate::election::Election;
use crate::id::MemberId;
use crate::interface::election_state::ElectionState;
use crate::machine::Consensus;
use give_way::GaveWay;
use lag::Standstill;
use lateness::{Brake, Lateness, Work};
use measures::Measures;
use precedence::Leaderless;
use reports::Received;

/// What the agent sees of this member, beyond the inputs of the core.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Observation {
    /// Up to where all services have executed the log. `None` while a service reads no log.
    pub service_position: Option<Position>,
    /// Up to where this member has received the leader's log without a gap. `None` without an image
    /// of that log.
    pub received_position: Option<Position>,
    /// On the leader: for how long at least half of the active clients have had a gap in their
    /// ingress, which retransmissions do not fill.
    pub ingress_gap: Nanos,
    /// On the leader: whether flow control keeps any further entry out of the log.
    pub is_log_blocked: bool,
    /// Whether the driver lacks shared memory for its streams.
    pub is_out_of_memory: bool,
    /// Whether the state of a service differs from that on which a majority agrees.
    pub state_differs: bool,
    /// Whether this member copies a snapshot, to join from it.
    pub is_joining: bool,
    /// Whether a service lacks files that others may have, or cannot write its own. The member then
    /// is not sound, but takes part in all else.
    pub is_incomplete: bool,
}

/// A rule of docs/internals/progress.md. A test switches it off to show what fails without it.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ProgressRule {
    GiveWay,
    GiveWayForState,
    StayAmongEquals,
    StandAside,
    LimitVeto,
    EndBackoff,
}

/// This member's progress, and what the others have reported of theirs.
#[derive(Clone, Debug)]
pub(crate) struct Progress {
    observation: Observation,
    observed_at: Option<Nanos>,
    /// The time since the observation before, without pauses of this member.
    span: Nanos,
    measures: Measures,
    stall: (StallCause, Nanos),
    rank: Rank,
    gave_way: Option<GaveWay>,
    give_way_count: u64,
    /// By [`Work`].
    lateness: [Lateness; Work::ALL.len()],
    brake: Brake,
    /// For how long the present leader has served promptly.
    relief: Standstill,
    leaderless: Option<Leaderless>,
    /// Clients that this member has reached while it did not lead, in order to redirect them.
    pub(crate) redirect_count: i64,
    /// As the leader: whether a client has reached it since the last observation.
    pub(crate) has_heard_client: bool,
    received: BTreeMap<MemberId, Received>,
    /// The last report of this member, and when it was sent.
    sent: Option<(ProgressReport, Nanos)>,
    is_report_due: bool,
    switched_off: Vec<ProgressRule>,
}

impl Progress {
    pub(crate) fn new() -> Self {
        Self {
            observation: Observation::default(),
            observed_at: None,
            span: Nanos(0),
            measures: Measures::default(),
            stall: (StallCause::None, Nanos(0)),
            rank: Rank::Fit,
            gave_way: None,
            give_way_count: 0,
            lateness: Default::default(),
            brake: Brake::default(),
            relief: Standstill::default(),
            leaderless: None,
            redirect_count: 0,
            has_heard_client: false,
            received: BTreeMap::new(),
            sent: None,
            is_report_due: false,
            switched_off: Vec::new(),
        }
    }

    /// Forgets the reports of members that have left.
    pub(crate) fn retain_members(&mut self, is_kept: impl Fn(MemberId) -> bool) {
        self.received.retain(|&id, _| is_kept(id));
    }

    pub(crate) fn follows(&self, rule: ProgressRule) -> bool {
        !self.switched_off.contains(&rule)
    }

    /// Whether this member must not serve, because its state differs from that of a majority.
    pub(crate) fn state_differs(&self) -> bool {
        self.observation.state_differs && self.follows(ProgressRule::GiveWayForState)
    }
}

/// Progress. The agent passes in the reports of the other members. At least once in each heartbeat
/// interval it calls [`Consensus::observe_progress`], and then
/// [`Consensus::drain_progress_reports`].
impl Consensus {
    /// Measures this member's progress. A stalled leader may begin an election in this call.
    #[doc(hidden)]
    pub fn observe_progress(&mut self, observation: &Observation, now: Now) {
        let ctx = &mut self.ctx;
        ctx.now = now;
        if ctx.halt.is_some() {
            return;
        }
        ctx.assert_invariants(&self.election);
        // A longer span was a pause of this member, in which its disk and services may have had no
        // chance to advance either.
        let span_max = Nanos(ctx.config.timeouts.leader_heartbeat_timeout.0 / 2);
        let last = ctx.progress.observed_at.replace(now.mono).unwrap_or(now.mono);
        ctx.progress.observation = *observation;
        ctx.progress.span = (now.mono - last).min(span_max);
        ctx.measure(&self.election);
        ctx.measure_lateness(&self.election);
        ctx.progress.stall = ctx.find_stall();
        ctx.remember_synced_entries(&self.election);
        self.give_way_if_late();
        self.ctx.update_rank(&self.election);
        self.ctx.prepare_report(&self.election);
    }

    /// Switches a rule off, for tests.
    #[doc(hidden)]
    pub fn switch_off(&mut self, rule: ProgressRule) {
        self.ctx.progress.switched_off.extend(crate::Rules::ARE_SWITCHABLE.then_some(rule));
    }
}

/// Whether a member in this phase leads or follows, and has completed its election.
fn is_in_service(election: &Election) -> bool {
    election.state() == ElectionState::Closed
}
