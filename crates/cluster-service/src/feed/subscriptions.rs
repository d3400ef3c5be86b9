//! [`Subscriptions`]: pushes events to consumers as they are emitted
//! (docs/internals/subscriptions.md).

use std::collections::VecDeque;

use runtime::snapshot_files::Keeper;
use runtime::{Nanos, Work};
use wire::cluster::feed::{FeedRead, Mark, PageStatus, Start};
use wire::cluster::query::{AnswerStatus, ServiceAnswer};

use super::look_up::{LACKING, LOADING, Lookup, PAGE_LENGTH, Wanted, look_up};
use super::pager::{Consumer, Pager, write_page};
use super::reads::{Answers, has_room};
use crate::interface::tail::Tail;

/// A subscription ends this long after its last renewal was due to be answered.
const LEASE: Nanos = Nanos::from_secs(1);
/// Each renewal allows this many bytes. Once half of them are sent, it is answered.
const CREDIT_BYTES: usize = 512 << 10;
/// What a page counts against the rate besides its length, because each is a datagram. So many
/// subscribers get fewer and longer pages.
const PAGE_COST_BYTES: usize = 1 << 10;
/// To pass over events counts against the rate with this part of their length.
const SCAN_DIVISOR: usize = 8;
/// So many times what the service emits does not count against the rate. Otherwise a fast service
/// would leave even a single subscriber behind for ever.
const FREE_FACTOR: usize = 4;
const FREE_BYTES_MAX: usize = 4 << 20;
/// When to try again if a file is being read, or an answer finds no room.
const RETRY_INTERVAL: Nanos = Nanos::from_millis(1);

#[derive(Default)]
pub(super) struct Subscriptions {
    /// In the order of their turns.
    all: VecDeque<Subscription>,
    /// Nothing is to do before this time, while this event is the newest.
    idle: Option<(i64, Nanos)>,
    free: FreeBytes,
}

/// What may still be pushed without counting against the rate.
#[derive(Default)]
struct FreeBytes {
    left: usize,
    /// The bytes that the service had emitted at the last round.
    emitted: usize,
}

impl FreeBytes {
    /// Returns the rest of `bytes`.
    fn spend(&mut self, emitted: usize, bytes: usize) -> usize {
        let growth = emitted.wrapping_sub(std::mem::replace(&mut self.emitted, emitted));
        let free = FREE_BYTES_MAX.min(self.left + FREE_FACTOR * growth.min(FREE_BYTES_MAX));
        self.left = free.saturating_sub(bytes);
        bytes.saturating_sub(free)
    }
}

/// A query that keeps a subscription alive, and when it has to be answered.
#[derive(Clone, Copy)]
pub(super) struct Renewal {
    pub(super) query_id: i64,
    pub(super) deadline: Nanos,
}

struct Subscription {
    session_id: i64,
    id: i64,
    /// The events after the last one that was pushed or passed over.
    wanted: Wanted,
    consumer: Consumer,
    pager: Pager,
    credit: usize,
    /// `None` once it is answered.
    renewal: Option<Renewal>,
    ends_at: Nanos,
}

/// What the subscriptions of one round share.
struct Round<'a, 'b> {
    newest: i64,
    now: Nanos,
    page: &'a mut Vec<u8>,
    send: &'a mut Answers<'b>,
    /// What counts against the rate.
    bytes: usize,
}

impl Subscriptions {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Returns false if there is no room for another subscription.
    pub(super) fn renew(
        &mut self,
        (session_id, id): (i64, i64),
        (mut wanted, is_restart): (Wanted, bool),
        consumer: Consumer,
        renewal: Renewal,
    ) -> bool {
        let index = self.all.iter().position(|it| (it.session_id, it.id) == (session_id, id));
        let mut pager = Pager::default();
        if let Some(earlier) = index.and_then(|it| self.all.remove(it)) {
            if !is_restart && wanted.read.number <= earlier.wanted.read.number {
                (wanted, pager) = (earlier.wanted, earlier.pager);
            }
        } else if !has_room(self.all.iter().map(|it| it.session_id), session_id) {
            return false;
        }
        let (credit, ends_at, renewal) = (CREDIT_BYTES, renewal.deadline + LEASE, Some(renewal));
        let next =
            Subscription { session_id, id, wanted, consumer, pager, credit, renewal, ends_at };
        self.all.insert(index.unwrap_or(self.all.len()), next);
        self.idle = None;
        true
    }

    /// Also returns how many bytes count against the rate.
    pub(super) fn serve(
        &mut self,
        (tail, mut keeper): (&Tail, Option<&mut Keeper>),
        page: &mut Vec<u8>,
        now: Nanos,
        send: &mut Answers<'_>,
    ) -> (Work, usize) {
        let newest = tail.newest_released();
        if let Some((_, due)) = self.idle.filter(|it| it.0 == newest && now < it.1) {
            return (Work::NONE.due(due), 0);
        }
        let (mut round, mut due) = (Round { newest, now, page, send, bytes: 0 }, Nanos::MAX);
        for _ in 0..self.all.len() {
            let Some(mut next) = self.all.pop_front_if(|_| round.bytes < PAGE_LENGTH) else {
                due = now;
                break;
            };
            let lookup = look_up(&next.wanted, tail, keeper.as_deref_mut());
            if let Some(own) = next.serve(lookup, &mut round).filter(|_| now < next.ends_at) {
                due = due.min(own);
                self.all.push_back(next);
            }
        }
        self.idle = Some((newest, due));
        (Work::done(round.bytes.min(1)).due(due), self.free.spend(tail.pushed_bytes, round.bytes))
    }
}

impl Subscription {
    /// Returns when it is due again; `None` if it has ended.
    fn serve(&mut self, lookup: Lookup<'_>, round: &mut Round<'_, '_>) -> Option<Nanos> {
        let is_late = self.renewal.is_some_and(|it| round.now >= it.deadline);
        let (end, due) = match lookup {
            Lookup::Page(PageStatus::Events, start, stored @ [_, ..]) if self.credit > 0 => {
                let end = self.push((start, stored), round);
                (end, if end.number < round.newest { round.now } else { self.ends_at })
            }
            Lookup::Page(PageStatus::Events, end, _) | Lookup::End(end) => (end, self.ends_at),
            Lookup::Page(status, mark, _) => {
                write_page((status, mark, &[]), round.newest, round.page);
                return self.fail(AnswerStatus::Answered, round);
            }
            Lookup::Loading if !is_late => return Some(round.now + RETRY_INTERVAL),
            Lookup::Loading | Lookup::Lacking => {
                let reason = if matches!(lookup, Lookup::Loading) { LOADING } else { LACKING };
                reason.as_bytes().clone_into(round.page);
                return self.fail(AnswerStatus::Unavailable, round);
            }
        };
        let is_due = is_late || self.credit < CREDIT_BYTES / 2;
        if let Some(Renewal { query_id, .. }) = self.renewal.take_if(|_| is_due) {
            self.pager.flush(end, round.newest, round.page);
            if !self.send(query_id, AnswerStatus::Answered, round) {
                // The client has to get an answer, and then sees that it lacks a page.
                self.renewal = Some(Renewal { query_id, deadline: round.now });
                return Some(round.now + RETRY_INTERVAL);
            }
        }
        Some(self.renewal.map_or(due, |it| due.min(it.deadline)))
    }

    /// Returns the end of these events. If their page finds no room, the next one shows the gap.
    fn push(&mut self, events: (Mark, &[u8]), round: &mut Round<'_, '_>) -> Mark {
        let (end, has_any) = self.pager.next(&self.consumer, events, (round.newest, round.page));
        round.bytes += events.1.len().div_ceil(SCAN_DIVISOR);
        if has_any {
            let is_sent = self.send(-self.id, AnswerStatus::Answered, round);
            self.credit = if is_sent { self.credit.saturating_sub(round.page.len()) } else { 0 };
        }
        let (number, checksum) = (end.number, end.checksum);
        self.wanted.read = FeedRead { start: Start::Place, number, checksum, ..self.wanted.read };
        end
    }

    /// Ends the subscription, with the page of the round as the answer to its renewal.
    fn fail(&self, status: AnswerStatus, round: &mut Round<'_, '_>) -> Option<Nanos> {
        (!self.send(self.renewal?.query_id, status, round)).then_some(round.now + RETRY_INTERVAL)
    }

    fn send(&self, query_id: i64, status: AnswerStatus, round: &mut Round<'_, '_>) -> bool {
        let (session_id, payload) = (self.session_id, &round.page[..]);
        round.bytes += payload.len() + PAGE_COST_BYTES;
        (round.send)(&ServiceAnswer { session_id, query_id, log_position: -1, status, payload })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subscribers_get_four_times_the_growth_for_free_and_save_up_only_so_much() {
        let mut free = FreeBytes::default();
        assert_eq!([free.spend(100, 300), free.spend(100, 300)], [0, 200]);
        assert_eq!(free.spend(1 << 30, FREE_BYTES_MAX + 7), 7);
    }
}
