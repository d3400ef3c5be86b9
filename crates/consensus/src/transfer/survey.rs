//! Finds out which other members are ready: they have completed the election, and have caught up.
//!
//! Append positions do not show that. A follower may have recorded the whole log while it still
//! replays it, or while its services are far behind. If such a follower became leader, clients
//! would have to wait.

use alloc::collections::BTreeMap;

use wire::cluster::transfer::{Readiness, ReadinessQuery, ReadinessReport};
use wire::position::Position;
use wire::time::Nanos;

use super::{INTERVAL, SHORT_INTERVAL};
use crate::context::Context;
use crate::context::leadership::Role;
use crate::context::waits::is_due;
use crate::id::{LeadershipTermId, MemberId};

/// A member that answers no query for this long is down, or does not support the queries. The
/// timeout is longer than Aeron's default heartbeat interval. So every running follower reports its
/// append position before the timeout ends, even if it does not support the queries.
pub(super) const SILENCE_TIMEOUT: Nanos = Nanos::from_millis(250);
/// How long a member counts as ready after it has reported `Ready`, even if it reports `Behind`
/// meanwhile. Under load, a member that keeps up alternates between the two.
const READY_SPAN: Nanos = Nanos::from_millis(50);

/// The queries that this member has sent since `began`, and the reports that answered them.
#[derive(Clone, Debug, Default)]
pub(super) struct Survey {
    began: Nanos,
    /// The last query, and when it was sent.
    last_query: Option<(ReadinessQuery, Nanos)>,
    /// This member's commit position at the last query.
    last_commit: Option<Position>,
    reports: BTreeMap<MemberId, LastReport>,
}

#[derive(Clone, Copy, Debug)]
struct LastReport {
    received_at: Nanos,
    is_closing: bool,
    /// When the member last reported that it was ready, and at which log position.
    ready: Option<(Nanos, Position)>,
}

/// Builds the report that answers `query`. `own` is the id of this member.
pub(super) const fn answer(
    query: &ReadinessQuery,
    own: MemberId,
    readiness: Readiness,
) -> ReadinessReport {
    let ReadinessQuery { leadership_term_id, log_position, .. } = *query;
    ReadinessReport { leadership_term_id, log_position, member_id: own.0, readiness }
}

impl Survey {
    pub(super) fn new(now: Nanos) -> Self {
        Self { began: now, ..Self::default() }
    }

    /// Returns a query, if one is due. It names the commit position at the time of the previous
    /// query, because under load no member has applied the present commit position yet.
    pub(super) fn query_recent_commit(
        &mut self,
        ctx: &Context,
        term: LeadershipTermId,
    ) -> Option<ReadinessQuery> {
        if !is_due(self.last_query.map(|(_, at)| at), INTERVAL, ctx.mono()) {
            return None;
        }
        let committed = ctx.log.committed();
        let position = self.last_commit.replace(committed).unwrap_or(committed);
        Some(self.query(ctx, term, position))
    }

    /// As the leader: returns a query for the end of the log, if one is due.
    pub(super) fn query_log_end(
        &mut self,
        ctx: &Context,
        term: LeadershipTermId,
    ) -> Option<ReadinessQuery> {
        let end = ctx.log.published;
        let last = self.last_query.filter(|(query, _)| query.log_position == end.0);
        let is_query_due = is_due(last.map(|(_, at)| at), SHORT_INTERVAL, ctx.mono());
        is_query_due.then(|| self.query(ctx, term, end))
    }

    fn query(&mut self, ctx: &Context, term: LeadershipTermId, at: Position) -> ReadinessQuery {
        let query = ReadinessQuery {
            leadership_term_id: term.0,
            log_position: at.0,
            member_id: ctx.id().0,
        };
        self.last_query = Some((query, ctx.mono()));
        query
    }

    /// Stores a report, unless it answers a query about another term.
    pub(super) fn on_report(&mut self, report: &ReadinessReport, now: Nanos) {
        let term = self.last_query.map(|(query, _)| query.leadership_term_id);
        if term != Some(report.leadership_term_id) {
            return;
        }
        let member = MemberId(report.member_id);
        let ready = match report.readiness {
            Readiness::Ready => Some((now, Position(report.log_position))),
            Readiness::Behind => self.reports.get(&member).and_then(|last| last.ready),
            Readiness::Closing | Readiness::Unknown(_) => None,
        };
        let is_closing = report.readiness == Readiness::Closing;
        self.reports.insert(member, LastReport { received_at: now, is_closing, ready });
    }

    /// Whether a member has recently reported that it has completed the election and has caught up.
    pub(super) fn is_ready(&self, ctx: &Context, member: MemberId) -> bool {
        let ready = self.reports.get(&member).and_then(|report| report.ready);
        ready.is_some_and(|(at, _)| at + READY_SPAN > ctx.mono())
    }

    /// Whether a member has reported that it has applied the log up to `position`.
    pub(super) fn has_applied(&self, member: MemberId, position: Position) -> bool {
        let ready = self.reports.get(&member).and_then(|report| report.ready);
        ready.is_some_and(|(_, applied)| applied >= position)
    }

    /// Whether a member answers queries and is not shutting down. Also true while there is still
    /// time for its first answer.
    pub(super) fn may_become_ready(&self, ctx: &Context, member: MemberId) -> bool {
        let report = self.reports.get(&member);
        let last_heard = report.map_or(self.began, |report| report.received_at);
        !report.is_some_and(|report| report.is_closing) && last_heard + SILENCE_TIMEOUT > ctx.mono()
    }

    /// As the leader: whether a member answers no queries, but is a follower that has caught up.
    /// Such a member runs Aeron. It counts for a quorum, but
    /// cannot take over.
    fn follows_without_answering(&self, ctx: &Context, id: MemberId) -> bool {
        let is_silent =
            !self.reports.contains_key(&id) && self.began + SILENCE_TIMEOUT <= ctx.mono();
        let is_following = ctx.members.get(id).is_some_and(|member| {
            member.acknowledged_at.is_some_and(|at| at > self.began) && member.catchup.is_none()
        });
        is_silent && is_following && ctx.leadership.role == Role::Leader
    }

    /// Number of other members that have completed the election and have caught up.
    pub(super) fn caught_up_count(&self, ctx: &Context) -> usize {
        let has_caught_up =
            |&id: &MemberId| self.is_ready(ctx, id) || self.follows_without_answering(ctx, id);
        ctx.members.others().filter(has_caught_up).count()
    }

    /// Whether the other members are a quorum, or may be one once they have caught up.
    pub(super) fn may_others_form_quorum(&self, ctx: &Context) -> bool {
        let may_catch_up = |&id: &MemberId| {
            self.may_become_ready(ctx, id) || self.follows_without_answering(ctx, id)
        };
        ctx.members.others().filter(may_catch_up).count() >= ctx.config.quorum()
    }
}
