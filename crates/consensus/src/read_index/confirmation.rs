//! The leader's part of ReadIndex: holds requests for read positions until a majority has confirmed
//! the leadership.

use alloc::vec::Vec;

use wire::cluster::query::{
    LeadershipConfirmation, LeadershipProbe, MemberRead, ReadPositionRequest, ReadPositionResponse,
};
use wire::time::Nanos;

use super::{RETRY_INTERVAL, ReadContext, ReadRole};
use crate::id::{LeadershipTermId, MemberId};
use crate::membership::{Incarnation, Seat};

/// Maximum number of waiting requests. Further ones are dropped, and their senders repeat them.
const REQUESTS_MAX: usize = 256;
/// A request that no majority confirms within this time is dropped.
const REQUEST_TIMEOUT: Nanos = Nanos::from_secs(1);

/// The requests and confirmations of one leadership term.
#[derive(Clone, Debug)]
pub(super) struct Confirmations {
    term: LeadershipTermId,
    /// Oldest first.
    requests: Vec<WaitingRequest>,
    /// The last round of probes that was sent, and when. Rounds are numbered from 1.
    last_round: (i64, Nanos),
    /// The highest round that each follower has confirmed.
    confirmed: Vec<(Seat, i64)>,
    /// The members that confirm one request. This is a field only to avoid an allocation for each
    /// request.
    confirming_seats: Vec<Seat>,
}

#[derive(Clone, Copy, Debug)]
struct WaitingRequest {
    request: ReadPositionRequest,
    /// The first round that is sent after the request arrived. Earlier rounds do not count for it.
    first_round: i64,
    deadline: Nanos,
}

impl Confirmations {
    pub(super) const fn new() -> Self {
        Self {
            term: LeadershipTermId::NONE,
            requests: Vec::new(),
            last_round: (0, Nanos(0)),
            confirmed: Vec::new(),
            confirming_seats: Vec::new(),
        }
    }

    #[inline]
    pub(super) const fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    pub(super) fn on_request(
        &mut self,
        context: &ReadContext<'_>,
        request: ReadPositionRequest,
        now: Nanos,
    ) {
        if self.leads_in(context, request.leadership_term_id) && self.requests.len() < REQUESTS_MAX
        {
            let (first_round, deadline) = (self.last_round.0 + 1, now + REQUEST_TIMEOUT);
            self.requests.push(WaitingRequest { request, first_round, deadline });
        }
    }

    pub(super) fn on_confirmation(
        &mut self,
        context: &ReadContext<'_>,
        confirmation: &LeadershipConfirmation,
    ) {
        let &LeadershipConfirmation { leadership_term_id, round, incarnation, member_id } =
            confirmation;
        let ReadRole::Leader { membership, .. } = context.role else { return };
        let seat = Seat { member: MemberId(member_id), incarnation: Incarnation(incarnation) };
        let has_same_directory = membership
            .incarnation_of(seat.member)
            .is_some_and(|known| known.may_be(seat.incarnation));
        if !self.leads_in(context, leadership_term_id)
            || !has_same_directory
            || round > self.last_round.0
        {
            return;
        }
        match self.confirmed.iter_mut().find(|(known, _)| known.member == seat.member) {
            Some((_, highest)) => *highest = round.max(*highest),
            None => self.confirmed.push((seat, round)),
        }
    }

    /// Responds to the requests that a majority has confirmed, and sends probes for the others.
    pub(super) fn advance(
        &mut self,
        context: &ReadContext<'_>,
        now: Nanos,
        mut send: impl FnMut(MemberId, &MemberRead),
    ) {
        self.forget_other_terms(context);
        let ReadRole::Leader { membership, commit_position, needs_confirmation } = context.role
        else {
            return self.requests.clear();
        };
        let Self { requests, confirmed, confirming_seats, .. } = self;
        requests.retain(|&WaitingRequest { request, first_round, deadline }| {
            let member = MemberId(request.member_id);
            let requester = Seat { member, incarnation: Incarnation(request.incarnation) };
            let followers = confirmed.iter().filter(|(_, round)| *round >= first_round);
            confirming_seats.clear();
            confirming_seats
                .extend(followers.map(|(seat, _)| *seat).chain([context.own, requester]));
            if needs_confirmation && !membership.has_majority(confirming_seats) {
                return now < deadline;
            }
            let response = ReadPositionResponse {
                run_id: request.run_id,
                request_id: request.request_id,
                log_position: commit_position.0,
                member_id: context.own.member.0,
            };
            send(member, &response.into());
            false
        });
        // While the oldest request waits for a round that was sent, newer ones wait too, and then
        // share the next round.
        let (round, sent_at) = self.last_round;
        let is_due =
            |oldest: &WaitingRequest| oldest.first_round > round || now >= sent_at + RETRY_INTERVAL;
        if self.requests.first().is_some_and(is_due) {
            self.last_round = (round + 1, now);
            let (leadership_term_id, member_id) = (context.term.0, context.own.member.0);
            let probe = LeadershipProbe { leadership_term_id, round: round + 1, member_id }.into();
            let followers =
                membership.seats.iter().filter(|seat| seat.member != context.own.member);
            followers.for_each(|seat| send(seat.member, &probe));
        }
    }

    /// Whether this member may grant read positions in the term that a message names.
    fn leads_in(&mut self, context: &ReadContext<'_>, term: i64) -> bool {
        self.forget_other_terms(context);
        matches!(context.role, ReadRole::Leader { .. }) && term == context.term.0
    }

    fn forget_other_terms(&mut self, context: &ReadContext<'_>) {
        if self.term != context.term {
            self.term = context.term;
            self.requests.clear();
            self.confirmed.clear();
        }
    }
}
