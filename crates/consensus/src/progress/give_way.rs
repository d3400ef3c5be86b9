//! A leader gives way if work has waited too long while other members were able, and a quorum is
//! able without it. The cause only chooses the limit, and is reported.

use wire::cluster::progress::{ABLE, ProgressReport, Rank, StallCause};
use wire::time::Nanos;

use super::ProgressRule;
use super::lag::Others;
use super::reports::has_flag;
use crate::context::Context;
use crate::context::members::Member;
use crate::context::waits::Wait;
use crate::election::leader::Leader;
use crate::election::{self, Election};
use crate::id::LeadershipTermId;
use crate::log::term::TermRecord;
use crate::machine::Consensus;

/// In the long run, a member gives way for a cause that clients can bring about once in this time.
const CLIENT_CAUSE_INTERVAL: Nanos = Nanos::from_secs(30);
/// It may do so this many times in a row.
const CLIENT_CAUSE_BURST: i64 = 5;

/// Limits how often a member gives way for a lack of shared memory or for failed ingress. Clients
/// can cause these on every leader in turn, and must not keep the cluster in elections.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ClientCauses {
    /// Each giving way moves this time on by [`CLIENT_CAUSE_INTERVAL`].
    charged_until: Nanos,
    /// A stall before this time has come along from the last leader, so another change of the
    /// leader would not help either.
    inherited_until: Nanos,
    /// The term of the last leader that gave way, when it did, and how many did so in a row.
    series: (i64, Nanos, usize),
}

impl ClientCauses {
    const fn covers(cause: StallCause) -> bool {
        matches!(cause, StallCause::SharedMemory | StallCause::Ingress)
    }

    /// Up to `sick_max` leaders in a row may each have a fault of their own. The times allow for an
    /// election, for clients to move, and for the stall to be recognised.
    pub(super) fn on_leader_gave_way(
        &mut self,
        (term, cause): (i64, StallCause),
        sick_max: usize,
        timeout: Nanos,
        now: Nanos,
    ) {
        if !Self::covers(cause) {
            return;
        }
        let (last_term, at, count) = self.series;
        let is_in_row = count > 0 && now < at + Nanos(timeout.0 * 4);
        let count = if is_in_row { count + usize::from(term != last_term) } else { 1 };
        self.series = (term, now, count);
        if count >= sick_max {
            self.inherited_until = self.inherited_until.max(now + Nanos(timeout.0 * 2));
        }
    }

    /// An inherited stall stays one while it recurs, as when its client connects again.
    fn on_own_stall(&mut self, cause: StallCause, now: Nanos) {
        if Self::covers(cause) && now < self.inherited_until {
            self.inherited_until = now + CLIENT_CAUSE_INTERVAL;
        }
    }

    pub(super) fn allow_giving_way(&self, now: Nanos) -> bool {
        let credit = Nanos(CLIENT_CAUSE_INTERVAL.0 * (CLIENT_CAUSE_BURST - 1));
        self.inherited_until <= now && self.charged_until <= now + credit
    }

    fn on_gave_way(&mut self, cause: StallCause, now: Nanos) {
        if Self::covers(cause) {
            self.charged_until = self.charged_until.max(now) + CLIENT_CAUSE_INTERVAL;
        }
    }
}

/// The last time that this member gave way.
#[derive(Clone, Copy, Debug)]
pub(super) struct GaveWay {
    /// The term that it led.
    pub(super) term: LeadershipTermId,
    pub(super) cause: StallCause,
    pub(super) at: Nanos,
    /// Whether it has completed an election since.
    pub(super) is_back: bool,
}

impl Consensus {
    pub(super) fn give_way_if_stalled(&mut self) {
        let ctx = &mut self.ctx;
        let last = ctx.log.terms.records().last();
        if let Some(record) = last.filter(|record| record.base < ctx.log.committed()) {
            ctx.progress.last_served_term = record.term;
        }
        let Election::Leader(leader) = &self.election else { return };
        let (term, at) = (ctx.leadership.term, ctx.mono());
        if ctx.progress.led_terms[1] != Some(term) {
            ctx.progress.led_terms = [ctx.progress.led_terms[1], Some(term)];
        }
        ctx.progress.client_causes.on_own_stall(ctx.progress.stall.0, at);
        let Some(cause) = ctx.reason_to_give_way(leader) else { return };
        ctx.progress.client_causes.on_gave_way(cause, at);
        ctx.progress.gave_way = Some(GaveWay { term, cause, at, is_back: false });
        ctx.progress.give_way_count += 1;
        ctx.progress.led_terms[1] = None;
        let before = self.election.state();
        self.election = election::restart(ctx);
        ctx.waits.on_transition(before, self.election.state());
    }
}

impl Context {
    /// Called when a leader cannot create or record its log. In its election that counts as giving
    /// way. Otherwise its voters would wait for it, and it would win again.
    pub(crate) fn on_log_failure(&mut self, leader: &Leader) {
        if leader.is_election_complete() {
            return;
        }
        let is_out_of_memory = self.progress.observation.is_out_of_memory;
        let cause = if is_out_of_memory { StallCause::SharedMemory } else { StallCause::Recording };
        let (term, at) = (self.leadership.term, self.mono());
        self.progress.gave_way = Some(GaveWay { term, cause, at, is_back: false });
    }

    fn reason_to_give_way(&self, leader: &Leader) -> Option<StallCause> {
        let (progress, measures) = (&self.progress, &self.progress.measures);
        if self.control.termination.is_some() {
            return None;
        }
        if progress.state_differs() {
            // This member has won because no other log was long enough. Once a quorum has its log,
            // another member can win.
            return leader.has_replicated_base().then_some(StallCause::StateDiffers);
        }
        let timeout = self.wait(Wait::Stall);
        // A member wins in spite of its stall if no other log is long enough. If it gave way at
        // once, that would stay so.
        if !leader.has_replicated_base() && measures.first_replication.duration < timeout {
            return None;
        }
        let compares = progress.follows(ProgressRule::CompareWithOthers);
        let mut overdue = self.waiting().into_iter().filter(|it| it.is_overdue).map(|it| it.cause);
        overdue.find(|&it| progress.gives_way_for(it) && (self.could_others_lead(it) || !compares))
    }

    pub(super) fn replication_timeout(&self) -> Nanos {
        let served = self.progress.last_served_term;
        let lacking = self.reports().filter(|it| it.stall == StallCause::Reception).count();
        // The followers have waited already. Their catch-ups must not keep this leader in office.
        if served == self.leadership.term && self.members.len() - lacking < self.config.quorum() {
            return Nanos(self.wait(Wait::UsualLag).0 / 2);
        }
        let is_futile = |record: &&TermRecord| served < record.term;
        let futile = self.log.terms.records().iter().rev().skip(1).take_while(is_futile);
        // A term that a candidate has ended does not show that the wait was too short.
        let count = futile.filter(|it| Some(it.term) != self.progress.led_terms[0]).count();
        let futile_terms = u32::try_from(count).unwrap_or(u32::MAX);
        let timeout = self.wait(Wait::Replication { futile_terms });
        if served == self.leadership.term { timeout } else { timeout + self.wait(Wait::JoinSyncs) }
    }

    /// Whether a member keeps up with the work at which this one fails for `cause`. `None` if that
    /// is not known.
    fn does_keep_up(&self, member: &Member, cause: StallCause) -> Option<bool> {
        if let Some(report) = self.report_of(member.id) {
            return Some(has_flag(report, ABLE));
        }
        match cause {
            _ if !self.is_silent(member) => None,
            // It has the whole log, like this member, so nothing shows how fast its disk is.
            StallCause::Recording if self.log.published == self.log.recorded => None,
            StallCause::Recording => Some(member.acknowledged > Some(self.log.recorded)),
            // Nothing shows whether the service of a silent member takes as long as this one.
            StallCause::Service | StallCause::SlowService => None,
            _ => Some(true),
        }
    }

    /// How the other members fare with the work at which this one fails for `cause`.
    pub(super) fn others(&self, cause: StallCause) -> Others {
        if !self.progress.follows(ProgressRule::CompareWithOthers) {
            return Others::KeepUp;
        }
        // A member that is able and yet behind does other work: it replays, or writes a snapshot.
        let is_elsewhere = |it: &ProgressReport| has_flag(it, ABLE) && it.rank == Rank::Behind;
        // One whose disk has done no more than this one's may not even have received the rest. That
        // excuses only a slow sync: with slow duty cycles, acknowledgements are merely read late.
        let is_idle = |member: &Member, it: &ProgressReport| {
            let has_no_more = member.acknowledged.is_some_and(|it| it <= self.log.recorded);
            let is_ahead = self.log.published > self.log.recorded;
            let is_excused = cause == StallCause::Recording && is_ahead && self.awaits_sync();
            has_flag(it, ABLE) && is_excused && has_no_more
        };
        let compared = self.peers().filter(|member| {
            !self.report_of(member.id).is_some_and(|it| is_elsewhere(it) || is_idle(member, it))
        });
        match compared.filter_map(|member| self.does_keep_up(member, cause)).max() {
            Some(true) => Others::KeepUp,
            Some(false) => Others::Lag,
            None => Others::Unknown,
        }
    }

    /// The number of other members that run, and of which no lag is known.
    fn able_count(&self, cause: StallCause) -> usize {
        let is_able = |member: &&Member| {
            self.does_keep_up(member, cause).unwrap_or_else(|| self.is_silent(member))
        };
        self.peers().filter(is_able).count()
    }

    /// Whether enough followers for a quorum would record the log if it reached them. This member
    /// may not hear all of them.
    pub(super) fn could_followers_record(&self) -> bool {
        let quorum = self.config.quorum();
        self.able_count(StallCause::Replication) + 1 >= quorum
            || self.reports().any(|it| usize::try_from(it.able_count).is_ok_and(|it| it >= quorum))
    }

    /// Whether the others are a quorum of able members without this one, and one of them could
    /// lead. This member may not hear all of them, so it also believes what each of them hears.
    fn could_others_lead(&self, cause: StallCause) -> bool {
        let quorum = self.config.quorum();
        let hears_quorum = self.able_count(cause) >= quorum;
        let could_lead = |member: &Member| {
            let is_fit = |report: &ProgressReport| {
                report.rank < Rank::Stalled
                    && (hears_quorum || usize::try_from(report.able_count).unwrap_or(0) >= quorum)
            };
            self.does_keep_up(member, cause) == Some(true)
                && self.report_of(member.id).map_or(hears_quorum, is_fit)
        };
        self.config.appointed_leader.is_none() && self.peers().any(could_lead)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Nanos = Nanos::from_secs(1);

    #[test]
    fn a_member_gives_way_for_clients_five_times_in_a_row_and_then_twice_a_minute() {
        let mut causes = ClientCauses::default();
        let times = (100..190).map(Nanos::from_secs).filter(|&now| {
            let is_allowed = causes.allow_giving_way(now);
            if is_allowed {
                causes.on_gave_way(StallCause::Ingress, now);
            }
            is_allowed
        });
        assert!(times.eq([100, 101, 102, 103, 104, 130, 160].map(Nanos::from_secs)));
    }

    #[test]
    fn of_five_members_two_leaders_in_a_row_give_way() {
        let mut causes = ClientCauses::default();
        let allowed = [0, 0, 1].map(|term| {
            let now = Nanos::from_secs(2 * term);
            causes.on_leader_gave_way((term, StallCause::Ingress), 2, TIMEOUT, now);
            causes.allow_giving_way(now + TIMEOUT)
        });
        assert_eq!(allowed, [true, true, false]);
    }

    #[test]
    fn a_member_does_not_give_way_for_a_stall_that_came_along_from_the_last_leader() {
        let allows_at = |stalls: &[i64], now| {
            let mut causes = ClientCauses::default();
            causes.on_leader_gave_way((0, StallCause::SharedMemory), 1, TIMEOUT, Nanos(0));
            for &at in stalls {
                causes.on_own_stall(StallCause::SharedMemory, Nanos::from_secs(at));
            }
            causes.allow_giving_way(Nanos::from_secs(now))
        };
        assert!(!allows_at(&[1, 20, 40], 40));
        assert!(allows_at(&[1, 40], 40) && allows_at(&[3], 3));
    }
}
