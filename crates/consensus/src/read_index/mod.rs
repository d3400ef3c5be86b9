//! Read positions for queries, by Raft's ReadIndex (docs/internals/safety.md).
//!
//! A read position is at or after the end of everything that was committed before the query
//! arrived. A service that has executed the log up to there gives a linearizable answer.
//!
//! ```text
//! member --ReadPositionRequest--> leader --LeadershipProbe--------> followers
//! member <-ReadPositionResponse-- leader <-LeadershipConfirmation-- followers
//! ```
//! The leader responds with its commit position if two conditions hold:
//!
//! - It has committed an entry of its own term. So its commit position includes all earlier terms,
//!   and its membership (set of voting members) has replaced all earlier ones
//!   ([`crate::membership`]).
//! - A majority of this membership still followed or led this term after the query arrived. Every
//!   later leader needs the vote of one of them, so no later leader had committed anything when the
//!   query arrived. A member whose disk was replaced does not count towards this majority.
//!
//! A follower's request also confirms that this follower still follows the leader, because it is
//! sent after the query arrived. With three members, such a request therefore needs no probe.
//!
//! Time is used only to repeat lost messages and to drop old requests, never to decide that a
//! position is valid.

mod confirmation;
#[cfg(test)]
mod tests;

use wire::cluster::query::{
    LeadershipConfirmation, MemberRead, ReadPositionRequest, ReadPositionResponse,
};
use wire::position::Position;
use wire::time::Nanos;

use crate::context::Context;
use crate::election::Election;
use crate::id::{LeadershipTermId, MemberId};
use crate::membership::{Membership, Seat};
use confirmation::Confirmations;

/// A request or a probe without a response is repeated after this time.
const RETRY_INTERVAL: Nanos = Nanos::from_millis(20);

/// What [`ReadIndex`] needs to know of a member. It is valid only for one call.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReadContext<'a> {
    own: Seat,
    term: LeadershipTermId,
    role: ReadRole<'a>,
}

#[derive(Clone, Copy, Debug)]
enum ReadRole<'a> {
    /// The member leads, and has committed an entry of its term.
    Leader {
        membership: &'a Membership,
        commit_position: Position,
        /// False only in tests that set `confirm_leadership_for_reads` to false.
        needs_confirmation: bool,
    },
    /// The member follows `leader`, and has not voted in a later term.
    Follower {
        leader: MemberId,
    },
    Neither,
}

impl<'a> ReadContext<'a> {
    pub(crate) fn new(ctx: &'a Context, election: &Election) -> Self {
        let term = ctx.leadership.term;
        let role = match (election, &ctx.electorate.membership, ctx.leadership.leader) {
            _ if ctx.halt.is_some() || ctx.votes.promised() > term => ReadRole::Neither,
            (Election::Leader(leader), Some(membership), _)
                if leader.is_election_complete() && ctx.log.committed() > leader.base =>
            {
                ReadRole::Leader {
                    membership,
                    // Takes the maximum, because followers may already have executed the log up to
                    // the commit position that the leader has sent to them.
                    commit_position: ctx.log.committed().max(ctx.leadership.commit_position),
                    needs_confirmation: ctx.config.rules.confirm_leadership_for_reads,
                }
            }
            (Election::Follower(_), _, Some(leader)) => ReadRole::Follower { leader },
            _ => ReadRole::Neither,
        };
        let own = Seat { member: ctx.id(), incarnation: ctx.electorate.incarnation };
        Self { own, term, role }
    }
}

/// Identifies the queries that share one request for a read position.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReadTicket(i64);

/// Obtains read positions for this member's queries. If this member leads, it also grants read
/// positions to all members.
#[derive(Clone, Debug)]
pub(crate) struct ReadIndex {
    run_id: i64,
    /// Id of the last request that was sent. Requests are numbered from 1.
    last_request: i64,
    /// The highest ticket that was given out. A ticket is the id of the first request that is sent
    /// after the ticket was taken.
    last_ticket: i64,
    /// When the last request was sent, and in which term.
    last_sent: Option<(Nanos, LeadershipTermId)>,
    /// The highest request that has a response, and the position in that response.
    granted: (i64, Position),
    confirmations: Confirmations,
}

impl ReadIndex {
    /// `run_id` must be random, and new for each start of the member. Otherwise a late response to
    /// a request from before the start could be taken for the response to a new one.
    pub(crate) const fn new(run_id: i64) -> Self {
        Self {
            run_id,
            last_request: 0,
            last_ticket: 0,
            last_sent: None,
            granted: (0, Position(0)),
            confirmations: Confirmations::new(),
        }
    }

    /// Called when a query has arrived. Only a request that is sent after this call can provide the
    /// position for the ticket.
    pub(crate) const fn take_ticket(&mut self) -> ReadTicket {
        self.last_ticket = self.last_request + 1;
        ReadTicket(self.last_ticket)
    }

    /// The read position for a ticket; `None` until the leader has responded.
    pub(crate) fn position(&self, ticket: ReadTicket) -> Option<Position> {
        let (request, position) = self.granted;
        (ticket.0 <= request).then_some(position)
    }

    /// Stops requesting positions for the present tickets, because no query waits any more.
    pub(crate) const fn cancel_tickets(&mut self) {
        self.last_ticket = 0;
    }

    /// Whether [`ReadIndex::advance`] has nothing to do.
    #[inline]
    pub(crate) const fn is_idle(&self) -> bool {
        self.last_ticket <= self.granted.0 && self.confirmations.is_empty()
    }

    /// Handles a message of another member. `send` may lose, repeat, delay and reorder messages.
    pub(crate) fn on_message(
        &mut self,
        context: &ReadContext<'_>,
        message: &MemberRead,
        now: Nanos,
        mut send: impl FnMut(MemberId, &MemberRead),
    ) {
        match *message {
            MemberRead::ReadPositionRequest(request) => {
                self.confirmations.on_request(context, request, now);
            }
            MemberRead::ReadPositionResponse(response) => self.on_response(&response),
            MemberRead::LeadershipProbe(probe) => {
                if let ReadRole::Follower { leader } = context.role
                    && (leader.0, context.term.0) == (probe.member_id, probe.leadership_term_id)
                {
                    let confirmation = LeadershipConfirmation {
                        leadership_term_id: context.term.0,
                        round: probe.round,
                        incarnation: context.own.incarnation.0,
                        member_id: context.own.member.0,
                    };
                    send(leader, &confirmation.into());
                }
            }
            MemberRead::LeadershipConfirmation(confirmation) => {
                self.confirmations.on_confirmation(context, &confirmation);
            }
        }
    }

    /// Sends the requests, probes and responses that are due. Returns the time at which the next
    /// call is due. Also call this method after taking a ticket or handling a message.
    pub(crate) fn advance(
        &mut self,
        context: &ReadContext<'_>,
        now: Nanos,
        mut send: impl FnMut(MemberId, &MemberRead),
    ) -> Nanos {
        // As the leader, this member may respond to its own request. The second iteration then
        // sends the request for the tickets that were taken meanwhile.
        for _ in 0..2 {
            self.request(context, now, &mut send);
            let mut own_response = None;
            self.confirmations.advance(context, now, |to, message| match *message {
                MemberRead::ReadPositionResponse(response) if to == context.own.member => {
                    own_response = Some(response);
                }
                _ => send(to, message),
            });
            let Some(response) = own_response else { break };
            self.on_response(&response);
        }
        if self.is_idle() { Nanos::MAX } else { now + RETRY_INTERVAL }
    }

    /// Sends a request if a ticket needs one. While a request waits for its response, new tickets
    /// wait too, and then share the next request.
    fn request(
        &mut self,
        context: &ReadContext<'_>,
        now: Nanos,
        send: &mut impl FnMut(MemberId, &MemberRead),
    ) {
        let is_recent = |(at, term)| term == context.term && now < at + RETRY_INTERVAL;
        let is_waiting =
            self.granted.0 < self.last_request && self.last_sent.is_some_and(is_recent);
        if self.last_ticket <= self.granted.0 || is_waiting {
            return;
        }
        let request = ReadPositionRequest {
            run_id: self.run_id,
            request_id: self.last_request + 1,
            leadership_term_id: context.term.0,
            incarnation: context.own.incarnation.0,
            member_id: context.own.member.0,
        };
        match context.role {
            ReadRole::Leader { .. } => self.confirmations.on_request(context, request, now),
            ReadRole::Follower { leader } => send(leader, &request.into()),
            ReadRole::Neither => return,
        }
        self.last_request = request.request_id;
        self.last_sent = Some((now, context.term));
    }

    /// A response stays valid when the leader changes, because its position is committed.
    fn on_response(&mut self, response: &ReadPositionResponse) {
        let is_expected = (self.granted.0 + 1..=self.last_request).contains(&response.request_id);
        if response.run_id == self.run_id && is_expected {
            self.granted = (response.request_id, Position(response.log_position));
        }
    }
}
