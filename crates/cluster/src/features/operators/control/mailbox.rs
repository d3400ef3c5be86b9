//! The two counters of operators' requests. They carry all requests that Aeron's control toggle
//! lacks.
//!
//! An operator writes a request into [`REQUEST`], and so gets a [`Ticket`]. The member moves the
//! request to its [`Requests`] and frees the counter, so that a request that waits delays no
//! request of another kind. The feature that has executed it gives a reply, which the member shows
//! in [`RESULT`] with the number of the ticket.

use std::collections::VecDeque;
use std::mem::discriminant;

use consensus::{ChangeError, MemberId, TransferError};
use runtime::Nanos;

use super::{Counters, Doubt, Failure, Refusal, Request};

wire::counters! {
    pub const COUNTERS;
    /// An operator's request, until the member takes it: the code of the remote command above 32
    /// bits of its argument. Otherwise the negated number of requests so far.
    REQUEST = 924, "Cluster operator request";
    /// The last result, from the highest bits: the number of its request, 1 bit while further
    /// results are due, 8 bits for the reason of a failure, and 32 bits for a member id.
    RESULT = 925, "Cluster operator result";
}

const REASON_SHIFT: u32 = 32;
const MORE_ARE_DUE: i64 = 1 << 40;
const TICKET_SHIFT: u32 = 41;
const TICKET_MASK: i64 = (1 << 22) - 1;
/// A result stays in its counter for at least this time, so that its operator sees it.
const RESULT_TIME: Nanos = Nanos::from_millis(20);
/// Limits the results that wait, and the operators that wait for the same snapshot.
const WAITING_MAX: usize = 8;

const NO_COUNTER: Failure = Failure::Unsupported(
    "this member runs Aeron, which lacks this request, or an earlier Coracle: use the `coracle` of \
     that build, or --key-file",
);
const UNKNOWN_REQUEST: Failure =
    Failure::Unsupported("this member does not know the request: upgrade it");

/// What a feature has done with a request. After a transfer, the number is the new leader's id.
pub type Reply = Result<i32, Failure>;

/// An operator's claim to the reply to one request.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ticket {
    number: i64,
    request: i64,
}

impl Ticket {
    pub(super) fn submit(request: Request, counters: &mut dyn Counters) -> Result<Self, Failure> {
        let old = counters.get(RESULT.type_id).and_then(|_| counters.get(REQUEST.type_id));
        let (old, request) = (old.ok_or(NO_COUNTER)?, request.word());
        let is_written = old <= 0 && counters.replace(REQUEST.type_id, old, request);
        let number = 1_i64.wrapping_sub(old) & TICKET_MASK;
        is_written.then_some(Self { number, request }).ok_or(Failure::Busy)
    }

    /// `None` while the request is under way.
    pub(super) fn poll(self, counters: &dyn Counters) -> Option<Reply> {
        // The member writes the counters in the opposite order.
        let is_taken = counters.get(REQUEST.type_id)? != self.request;
        let result = counters.get(RESULT.type_id)?;
        if result >> TICKET_SHIFT == self.number {
            return Some(decode(result));
        }
        (is_taken && result & MORE_ARE_DUE == 0).then_some(Err(Failure::Unknown(Doubt::Overtaken)))
    }
}

/// The reply to the last request, from the values of [`REQUEST`] and [`RESULT`]. `None` while any
/// request is under way. For tests, which have only one operator.
#[must_use]
pub fn last_reply(request: i64, result: i64) -> Option<Reply> {
    (request < 0 && result & MORE_ARE_DUE == 0).then(|| decode(result))
}

/// The requests that a member has taken. Each feature looks for its own, and finishes them.
#[derive(Default)]
pub(crate) struct Requests {
    taken_count: i64,
    /// With the number of the ticket, unless the member itself has asked.
    under_way: Vec<(Request, Option<i64>)>,
    /// The results that are yet to be shown.
    finished: VecDeque<i64>,
    shown: i64,
    shown_until: Nanos,
}

impl Requests {
    /// A copy, so that the caller can finish requests while it goes through them.
    pub(crate) fn under_way(&self) -> Vec<Request> {
        self.under_way.iter().map(|it| it.0).collect()
    }

    pub(crate) fn has(&self, request: Request) -> bool {
        self.under_way.iter().any(|it| it.0 == request)
    }

    /// Makes a request on behalf of the member, unless it is under way. Returns whether it has.
    pub(crate) fn begin(&mut self, request: Request) -> bool {
        let is_new = !self.has(request);
        self.under_way.extend(is_new.then_some((request, None)));
        is_new
    }

    /// Does nothing unless the request is under way.
    pub(crate) fn finish(&mut self, request: Request, reply: &Reply) {
        let tickets = self.under_way.extract_if(.., |it| it.0 == request).filter_map(|it| it.1);
        self.finished.extend(tickets.map(|ticket| encode(ticket, reply)));
    }

    /// Takes the value of [`REQUEST`]. Returns its next value, which the caller has to write after
    /// [`Self::result`].
    pub(crate) fn take(&mut self, word: i64) -> Option<i64> {
        if word <= 0 || self.finished.len() >= WAITING_MAX {
            return None;
        }
        self.taken_count += 1;
        let ticket = self.taken_count & TICKET_MASK;
        match self.admit(word) {
            Ok(request) => self.under_way.push((request, Some(ticket))),
            Err(failure) => self.finished.push_back(encode(ticket, &Err(failure))),
        }
        Some(-self.taken_count)
    }

    /// A feature executes one request of a kind at a time. One snapshot serves all who wait for it.
    fn admit(&self, word: i64) -> Result<Request, Failure> {
        let request = Request::of_word(word).ok_or(UNKNOWN_REQUEST)?;
        let kind = discriminant(&request);
        let alike = self.under_way.iter().filter(|it| discriminant(&it.0) == kind);
        let limit = if request == Request::FollowerSnapshot { WAITING_MAX } else { 1 };
        (alike.count() < limit).then_some(request).ok_or(Failure::Busy)
    }

    /// The value for [`RESULT`].
    pub(crate) fn result(&mut self, now: Nanos) -> i64 {
        if now >= self.shown_until
            && let Some(result) = self.finished.pop_front()
        {
            (self.shown, self.shown_until) = (result, now + RESULT_TIME);
        }
        let is_due = !self.finished.is_empty() || self.under_way.iter().any(|it| it.1.is_some());
        self.shown | if is_due { MORE_ARE_DUE } else { 0 }
    }
}

/// The first reasons for the errors of each type. Tools of other builds read them.
const TRANSFER: i64 = 32;
const CHANGE: i64 = 64;
const REFUSAL: i64 = 96;

fn encode(ticket: i64, reply: &Reply) -> i64 {
    let (reason, member) = match *reply {
        Ok(member) => (0, member),
        Err(Failure::Busy) => (1, 0),
        Err(Failure::NotTransferred(error)) => (TRANSFER + error as i64, 0),
        Err(Failure::NotChanged(error)) => {
            let (code, member) = error.to_parts();
            (CHANGE + code, member.map_or(0, |it| it.0))
        }
        Err(Failure::Declined(refusal)) => {
            let (code, member) = refusal.to_parts();
            (REFUSAL + code, member)
        }
        Err(_) => (2, 0),
    };
    ticket << TICKET_SHIFT | reason << REASON_SHIFT | i64::from(member.cast_unsigned())
}

fn decode(result: i64) -> Reply {
    let (reason, member) = (result >> REASON_SHIFT & 0xFF, result as i32);
    let failure = match reason {
        0 => return Ok(member),
        1 => Some(Failure::Busy),
        2 => Some(UNKNOWN_REQUEST),
        ..CHANGE => TransferError::from_code(reason - TRANSFER).map(Failure::NotTransferred),
        CHANGE..REFUSAL => {
            ChangeError::from_parts(reason - CHANGE, MemberId(member)).map(Failure::NotChanged)
        }
        _ => Refusal::from_parts(reason - REFUSAL, member).map(Failure::Declined),
    };
    Err(failure.unwrap_or_else(|| {
        Failure::Failed(format!("the member has a newer Coracle, and gives the reason {reason}"))
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_reply_survives_its_counter() {
        for id in [0, 7, i32::MAX] {
            let of_code = |code| {
                let transfer = TransferError::from_code(code).map(Failure::NotTransferred);
                let change = ChangeError::from_parts(code, MemberId(id)).map(Failure::NotChanged);
                [transfer, change, Refusal::from_parts(code, id).map(Failure::Declined)]
            };
            let failures = (0..64).flat_map(of_code).flatten();
            let failures = failures.chain([Failure::Busy, UNKNOWN_REQUEST]);
            for reply in failures.map(Err).chain([Ok(id)]) {
                assert_eq!(decode(encode(TICKET_MASK, &reply) | MORE_ARE_DUE), reply);
            }
        }
    }

    #[test]
    fn a_value_that_is_no_request_for_a_feature_is_refused() {
        for word in [1, 77 << 32, Request::Suspend.word(), Request::Rules.word(), i64::MAX] {
            let mut requests = Requests::default();
            let request = requests.take(word).unwrap();
            assert_eq!(last_reply(request, requests.result(Nanos(0))), Some(Err(UNKNOWN_REQUEST)));
        }
    }
}
