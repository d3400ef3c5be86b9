//! Sets the log's clock by the [`Agreement`] of the members' clocks.

use wire::time::Nanos;

use crate::clock::agreement::{Agreement, ClockVerdict, REPORT_LIFETIME, Situation};
use crate::clock::wall_offset;
use crate::context::Context;
use crate::context::members::Member;

/// A verdict counts once it has lasted this long. After a pause, reports are outdated at first.
const VERDICT_DELAY: Nanos = Nanos::from_secs(2);
/// From where services compute the running time: a time of the log, and when it was current.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Anchor {
    pub(crate) time_ms: i64,
    pub(crate) at: Nanos,
    pub(crate) is_slow: bool,
}

/// What this member knows of its own clock and those of the others.
#[derive(Clone, Debug, Default)]
pub(crate) struct ClockWatch {
    pub(crate) agreement: Agreement,
    /// The offset that the log's clock should have. A leader may have to announce it first.
    pub(crate) target: Option<i64>,
    pub(crate) verdict: ClockVerdict,
    /// Since when the verdict has been of this kind.
    pub(crate) verdict_since: Nanos,
    /// The offset of the wall clock in the last report, and when the next is due.
    pub(crate) reported: (i64, Nanos),
    pub(crate) anchor: Anchor,
    pub(crate) next_hand_over: Nanos,
}

impl ClockWatch {
    /// Whether this member lets others stand first in an election.
    pub(crate) const fn is_wrong(&self) -> bool {
        matches!(self.verdict, ClockVerdict::Wrong(_))
    }

    /// The verdict, in which a fault counts only once it has lasted.
    pub(crate) fn lasting_verdict(&self, now: Nanos) -> ClockVerdict {
        let has_lasted = self.verdict_since + VERDICT_DELAY <= now;
        match self.verdict {
            ClockVerdict::Wrong(_) | ClockVerdict::Disputed(_) if !has_lasted => {
                ClockVerdict::Unknown
            }
            verdict => verdict,
        }
    }
}

impl Context {
    /// As the leader: has appended an entry at which services begin to count running time anew,
    /// from the time of the last event.
    pub(crate) fn anchor_running_time(&mut self) {
        let time_ms = self.in_millis(self.log.time);
        let age = self.in_millis(self.log_time()).saturating_sub(time_ms);
        let at = Nanos(self.mono().0.saturating_sub(age.saturating_mul(1_000_000)));
        self.clocks.anchor = Anchor { time_ms, at, is_slow: false };
    }

    pub(crate) const fn in_millis(&self, time: i64) -> i64 {
        time / (1_000_000 / self.config.time_unit.in_nanos())
    }

    pub(crate) fn review_clocks(&mut self) {
        let (now, clocks) = (self.mono(), &self.clocks);
        let is_silent = |member: &&Member| {
            let reported = clocks.agreement.reported_at(member.id);
            let is_without_report = |at| reported.is_none_or(|it| it + REPORT_LIFETIME < at);
            let heard = member.last_report_at.filter(|at| now < *at + REPORT_LIFETIME);
            member.id != self.id() && heard.is_some_and(is_without_report)
        };
        let log_time = self.log.time.saturating_mul(self.config.time_unit.in_nanos());
        let situation = Situation {
            now,
            own_offset: wall_offset(self.now),
            log_offset: log_time.saturating_sub(now.0),
            quorum: self.config.quorum(),
            silent_count: self.members.iter().filter(is_silent).count(),
        };
        let clocks = &mut self.clocks;
        let (target, verdict) = clocks.agreement.review(situation);
        if core::mem::discriminant(&verdict) != core::mem::discriminant(&clocks.verdict) {
            clocks.verdict_since = now;
        }
        (clocks.target, clocks.verdict) = (Some(target), verdict);
    }
}
