//! Reports this member's clock, announces jumps of the time in the log, and lets a leader with a
//! wrong clock hand over.

use wire::cluster::clock::{ClockReport, RunningTime, real_span};
use wire::cluster::progress::Rank;
use wire::time::{Nanos, Now};

use crate::clock::agreement::ClockVerdict;
use crate::clock::wall_offset;
use crate::context::clocks::Anchor;
use crate::fingerprints::Intent;
use crate::id::MemberId;
use crate::interface::action::Outcome;
use crate::machine::Consensus;
use crate::state::control::ModuleState;

const REVIEW_INTERVAL: Nanos = Nanos::from_millis(200);

/// A step of the wall clock by this many nanoseconds is reviewed and reported at once.
const STEP_MIN: u64 = 10_000_000;

/// The running time that services compute may be off by this many milliseconds.
const DEVIATION_MS_MAX: u64 = 250;

/// The time between a leader's attempts to hand over.
const HAND_OVER_INTERVAL: Nanos = Nanos::from_secs(30);

impl Consensus {
    /// Returns the report for the other members, if it is due or `is_wanted`. The agent sets the
    /// cluster id.
    pub fn poll_clock_report(&mut self, now: Now, is_wanted: bool) -> Option<ClockReport> {
        let ((last, due), offset) = (self.ctx.clocks.reported, wall_offset(now));
        if !is_wanted && now.mono < due && last.abs_diff(offset) < STEP_MIN {
            return None;
        }
        self.ctx.now = now;
        self.ctx.clocks.reported = (offset, now.mono + REVIEW_INTERVAL);
        self.review_clocks();
        self.hand_over_if_clock_is_wrong();
        Some(ClockReport {
            wall_ns: now.epoch.0,
            member_id: self.ctx.id().0,
            cluster_id: -1,
            is_right: self.ctx.clocks.agreement.confirms(offset),
        })
    }

    /// As the leader: sets the log's clock, and calls `append` first if services have to learn of
    /// that. Until the entry is in the log, the time of the log follows the monotonic clock.
    pub fn announce_time(&mut self, now: Now, append: impl FnOnce(RunningTime) -> Outcome) -> bool {
        if !self.announces_time() {
            return false;
        }
        let ctx = &mut self.ctx;
        ctx.now = now;
        let (mut clock, unit, last) = (ctx.log.clock, ctx.config.time_unit, ctx.log.time);
        clock.offset = ctx.clocks.target;
        clock.update_pace(now, unit, last);
        let (anchor, time_ms) = (ctx.clocks.anchor, ctx.in_millis(clock.time(now, unit, last)));
        let elapsed_ms = (now.mono - anchor.at).as_millis();
        let computed = real_span(time_ms.saturating_sub(anchor.time_ms), anchor.is_slow);
        if computed.abs_diff(elapsed_ms) <= DEVIATION_MS_MAX {
            ctx.log.clock = clock;
            return false;
        }
        let may_append = ctx.control.state == ModuleState::Active
            && ctx.control.termination.is_none()
            && ctx.intent() == Intent::Serve
            && !ctx.fingerprints.lacks_first_marker()
            && !self.transfers.blocks_events()
            && ctx.out.is_consensus_persisted();
        let is_slow = clock.slowdown_start.is_some();
        let outcome = may_append.then(|| append(RunningTime { time_ms, elapsed_ms, is_slow }));
        let Some(Outcome::Appended(position)) = outcome else { return false };
        ctx.log.on_append(position, last);
        (ctx.log.clock, ctx.clocks.anchor) = (clock, Anchor { time_ms, at: now.mono, is_slow });
        true
    }

    pub(crate) fn on_clock_report(&mut self, report: &ClockReport, now: Now) {
        let (ctx, from) = (&mut self.ctx, MemberId(report.member_id));
        if from == ctx.id() || !ctx.members.contains(from) {
            ctx.counters.refused += u64::from(!ctx.members.is_peer(from));
            return;
        }
        ctx.now = now;
        let offset = report.wall_ns.saturating_sub(now.mono.0);
        ctx.clocks.agreement.on_report(from, offset, report.is_right, now.mono);
        self.review_clocks();
    }

    fn announces_time(&self) -> bool {
        self.leads() && self.ctx.fingerprints.has_running_time()
    }

    fn review_clocks(&mut self) {
        self.ctx.review_clocks();
        // Services do not count the time of a suspension, so its jumps need no entry.
        if !self.announces_time() || self.ctx.control.state == ModuleState::Suspended {
            self.ctx.log.clock.offset = self.ctx.clocks.target;
        }
    }

    fn hand_over_if_clock_is_wrong(&mut self) {
        let (ctx, now) = (&self.ctx, self.ctx.mono());
        let is_wrong = matches!(ctx.clocks.lasting_verdict(now), ClockVerdict::Wrong(_));
        if !is_wrong || !self.leads() || now < ctx.clocks.next_hand_over {
            return;
        }
        let is_better = |id: &MemberId| {
            ctx.clocks.agreement.is_right(*id, now) && ctx.rank_of(*id) == Rank::Fit
        };
        let successor = ctx.members.others().find(is_better);
        let is_free = ctx.config.appointed_leader.is_none()
            && ctx.control.state == ModuleState::Active
            && !self.transfers.is_under_way();
        if successor.is_some() && is_free {
            self.ctx.clocks.next_hand_over = now + HAND_OVER_INTERVAL;
            self.transfer_leadership(successor, self.ctx.now);
        }
    }
}
