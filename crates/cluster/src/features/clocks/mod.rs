//! Exchanges the readings of the members' wall clocks, reports a wrong one, and appends the core's
//! announcements of jumps (docs/internals/time.md).

use consensus::{ClockVerdict, Input, Outcome, PeerMessage};
use runtime::point::is_bug_injected;
use runtime::{Halt, Now, Work};
use wire::cluster::clock::ClockReport;
use wire::message::Message as _;

use crate::features::{Feature, Member, Route, Rows};

wire::counters! {
    pub const COUNTERS;
    /// 1 if the wall clock of this member is a second or more from the time of a majority; 2 if it
    /// is that far from another one, and nothing shows which is right. Otherwise 0.
    FAULT = 971, "Cluster clock fault" => "member_clock_fault";
    /// By how much a faulty wall clock is ahead, or behind if negative. Otherwise 0.
    ERROR = 972, "Cluster clock error in ns" => "member_clock_error_seconds";
}

/// A value of the counter [`FAULT`]. The texts have no figures, because the error log stores equal
/// texts only once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
#[allow(missing_docs)] // The messages explain the variants.
pub enum ClockFault {
    #[error(
        "the wall clock of this host is wrong by the clocks of a majority, so this member uses \
         their time and lets others lead: set the clock (docs/operating/hosts.md, \"Clocks\")"
    )]
    Wrong = 1,
    #[error(
        "the wall clocks of the members disagree, and no majority shows which is right, so the \
         earliest time counts: set the clocks (docs/operating/hosts.md, \"Clocks\")"
    )]
    Disputed = 2,
}

impl ClockFault {
    /// Reads the counter [`FAULT`].
    #[must_use]
    pub fn from_code(code: i64) -> Option<Self> {
        [Self::Wrong, Self::Disputed].into_iter().find(|it| *it as i64 == code)
    }
}

#[derive(Default)]
pub(crate) struct Clocks {
    /// Whether another member may be about to lead.
    is_report_wanted: bool,
    /// The fault that is in the error log.
    reported: Option<ClockFault>,
}

impl Feature for Clocks {
    const MESSAGES: &[Route] = &[Route::of::<ClockReport>("member_id")];
    const COUNTERS: Rows = COUNTERS;

    fn on_core_message(&mut self, message: &PeerMessage, _: Now) {
        self.is_report_wanted |=
            matches!(message, PeerMessage::RequestVote(_) | PeerMessage::NewLeadershipTerm(_));
    }

    fn on_message(&mut self, member: &mut Member, bytes: &[u8], now: Now) {
        if let Ok(report) = ClockReport::decode(bytes)
            && !is_bug_injected("leader-clock-unbounded")
        {
            member.core.handle(now, Input::Clock(report));
        }
    }

    fn on_full_pass(&mut self, member: &mut Member, now: Now) -> Result<Work, Halt> {
        self.report(member, now);
        let Member { core, log, errors, .. } = member;
        let Some(publisher) = log.publisher() else { return Ok(Work::NONE) };
        // The publication is unusable after an error, so the next event ends the member.
        let has_appended = core.announce_time(now, |entry| {
            publisher.append_entry(&entry).unwrap_or_else(|error| {
                errors.report(error);
                Outcome::BackPressured
            })
        });
        Ok(Work::done(has_appended.into()))
    }

    /// The report precedes the vote and the first position that the core sends. So a leader knows
    /// the clocks of its quorum before its first entry.
    #[inline]
    fn after_tick(&mut self, member: &mut Member, _: bool, now: Now) -> Result<Work, Halt> {
        if self.is_report_wanted {
            self.report(member, now);
        }
        Ok(Work::NONE)
    }
}

impl Clocks {
    fn report(&mut self, member: &mut Member, now: Now) {
        let Member { core, peers, settings, counters, errors, .. } = member;
        let is_wanted = std::mem::take(&mut self.is_report_wanted);
        let Some(report) = core.poll_clock_report(now, is_wanted) else { return };
        let report = ClockReport { cluster_id: settings.cluster_id, ..report };
        peers.send_to_all(|buffer| report.encode(buffer));
        let (fault, error) = match core.status().clock_verdict() {
            ClockVerdict::Wrong(error) => (Some(ClockFault::Wrong), error.0),
            ClockVerdict::Disputed(error) => (Some(ClockFault::Disputed), error.0),
            _ => (None, 0),
        };
        if std::mem::replace(&mut self.reported, fault) != fault {
            errors.report_all(fault);
        }
        counters.set(ERROR, error);
        counters.set(FAULT, fault.map_or(0, |it| it as i64));
    }
}
