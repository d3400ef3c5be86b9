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
use wire::time::Nanos;

pub use health::Health;
pub use reports::PeerProgress;

use crate::context::Context;
use crate::id::MemberId;
use crate::interface::config::Rules;
use crate::interface::observation::Observation;
use give_way::GaveWay;
use lag::Standstill;
use lateness::{Brake, Lateness, Work};
use measures::Measures;
use precedence::Leaderless;
use reports::Received;

/// What progress needs to know of this member's election.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Phase {
    pub(crate) step: Step,
    /// Whether it leads or follows, and has completed its election.
    pub(crate) is_in_service: bool,
    /// Whether its next step needs its archive.
    pub(crate) awaits_archive: bool,
    /// How far it may read the log now.
    pub(crate) read_limit: Option<Position>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Starting,
    Init,
    Leaderless,
    Follower,
    Leader { awaits_followers: bool, has_replicated_base: bool },
}

/// A rule of docs/internals/progress.md. A test switches it off to show what fails without it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ProgressRule {
    /// A leader whose work is late gives way.
    GiveWay,
    /// So does one whose state differs.
    GiveWayForState,
    /// A leader stays while no other member is ahead.
    StayAmongEquals,
    /// A member lets those with a better rank stand first.
    StandAside,
    /// A veto holds for one term.
    LimitVeto,
    /// A follower's longer timeouts end once its leader has committed.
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

    pub(crate) fn switch_off(&mut self, rule: ProgressRule) {
        self.switched_off.extend(Rules::ARE_SWITCHABLE.then_some(rule));
    }

    pub(crate) fn follows(&self, rule: ProgressRule) -> bool {
        !self.switched_off.contains(&rule)
    }

    /// Whether this member must not serve, because its state differs from that of a majority.
    pub(crate) fn state_differs(&self) -> bool {
        self.observation.state_differs && self.follows(ProgressRule::GiveWayForState)
    }
}

impl Context {
    /// Updates the measures, and the stall that operators see.
    pub(crate) fn observe(&mut self, observation: &Observation, phase: &Phase) {
        // A longer span was a pause of this member, in which its disk and services may have had no
        // chance to advance either.
        let (now, span_max) =
            (self.mono(), Nanos(self.config.timeouts.leader_heartbeat_timeout.0 / 2));
        let last = self.progress.observed_at.replace(now).unwrap_or(now);
        self.progress.observation = *observation;
        self.progress.span = (now - last).min(span_max);
        self.measure(phase);
        self.measure_lateness(phase);
        self.progress.stall = self.find_stall();
    }
}
