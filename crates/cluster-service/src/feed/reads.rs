//! [`Reads`]: answers consumers in turn, at a limited rate.

use std::collections::VecDeque;

use runtime::snapshot_files::Keeper;
use runtime::{Nanos, Work};
use wire::cluster::feed::{FeedRead, PageStatus, Start};
use wire::cluster::private_events::Reader;
use wire::cluster::query::{AnswerStatus, ServiceAnswer, ServiceQuery};
use wire::cluster::topics::TopicsRead;

use super::look_up::{LACKING, LOADING, Lookup, PAGE_LENGTH, Wanted, look_up};
use super::pager::{Consumer, Pager, write_page};
use super::subscriptions::{Renewal, Subscriptions};
use crate::interface::tail::Tail;

/// A read is answered after this time at the latest, before its client asks another member.
const HOLD_TIME: Nanos = Nanos::from_millis(150);
/// The least time between two rounds, so that a busy feed is read in batches.
const ROUND_INTERVAL: Nanos = Nanos::from_millis(2);
/// Each of these limits holds for reads, and again for subscriptions.
const WAITING_MAX: usize = 4096;
const WAITING_OF_ONE_CLIENT_MAX: usize = 64;

/// Returns false if it cannot take an answer now.
pub(super) type Answers<'a> = dyn FnMut(&ServiceAnswer<'_>) -> bool + 'a;

struct Waiting {
    session_id: i64,
    query_id: i64,
    wanted: Wanted,
    consumer: Consumer,
    deadline: Nanos,
}

#[derive(Default)]
pub(crate) struct Reads {
    waiting: VecDeque<Waiting>,
    subscriptions: Subscriptions,
    /// Until then the rate is used up.
    paused_until: Option<Nanos>,
    next_round: Option<Nanos>,
    /// Set while all wait for the event after this one.
    idle_at: Option<i64>,
    page: Vec<u8>,
    pager: Pager,
}

impl Reads {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.subscriptions.is_empty()
    }

    /// Returns false if too many reads wait.
    pub(crate) fn add(
        &mut self,
        query: &ServiceQuery<'_>,
        (read, details, consumer): (FeedRead, Option<TopicsRead<'_>>, Consumer),
        now: Nanos,
    ) -> bool {
        let &ServiceQuery { session_id, query_id, read_position, .. } = query;
        let (until, deadline) = (details.map_or(i64::MAX, |it| it.until), now + HOLD_TIME);
        let wanted = Wanted { read, until, is_current: read_position >= 0 };
        if let Some(TopicsRead { subscription_id: id @ 1.., is_restart, .. }) = details {
            let renewal = Renewal { query_id, deadline };
            return self.subscriptions.renew(
                (session_id, id),
                (wanted, is_restart),
                consumer,
                renewal,
            );
        }
        let has_room = has_room(self.waiting.iter().map(|it| it.session_id), session_id);
        if has_room {
            self.waiting.push_back(Waiting { session_id, query_id, wanted, consumer, deadline });
            self.idle_at = None;
        }
        has_room
    }

    /// Sends about one page to subscriptions, and one to reads.
    pub(super) fn serve(
        &mut self,
        (tail, mut keeper): (&Tail, Option<&mut Keeper>),
        (bytes_per_second, now): (i64, Nanos),
        send: &mut Answers<'_>,
    ) -> Work {
        if self.is_empty() {
            return Work::NONE;
        } else if let Some(due) = self.paused_until.filter(|due| now < *due) {
            return Work::NONE.due(due);
        }
        let events = (tail, keeper.as_deref_mut());
        let (pushed, pushed_bytes) = self.subscriptions.serve(events, &mut self.page, now, send);
        let (answered, bytes) = self.answer((tail, keeper), now, send);
        let bytes = (pushed_bytes + bytes) as i64;
        self.paused_until =
            Some(now + Nanos(bytes * 1_000_000_000 / bytes_per_second.max(1 << 20)));
        pushed.and(answered)
    }

    /// Also returns how many bytes count against the rate.
    fn answer(
        &mut self,
        (tail, mut keeper): (&Tail, Option<&mut Keeper>),
        now: Nanos,
        send: &mut Answers<'_>,
    ) -> (Work, usize) {
        let (newest, count, mut sent) = (tail.newest_released(), self.waiting.len(), 0);
        let Some(first) = self.waiting.front() else { return (Work::NONE, 0) };
        let due = self.next_round.max((self.idle_at == Some(newest)).then_some(first.deadline));
        if let Some(due) = due.filter(|due| now < *due) {
            return (Work::NONE.due(due), 0);
        }
        self.idle_at = Some(newest);
        self.waiting.retain(|it| {
            let is_late = now >= it.deadline;
            let page = match look_up(&it.wanted, tail, keeper.as_deref_mut()) {
                Lookup::End(_) if !is_late => return true,
                Lookup::End(mark) => Ok((PageStatus::Events, mark, &[][..])),
                Lookup::Page(status, mark, bytes) if sent < PAGE_LENGTH => {
                    Ok((status, mark, bytes))
                }
                Lookup::Page(..) | Lookup::Loading if !is_late => {
                    self.idle_at = None;
                    return true;
                }
                Lookup::Page(status, mark, _) => Ok((status, mark, &[][..])),
                Lookup::Loading => Err(LOADING),
                Lookup::Lacking => Err(LACKING),
            };
            let (status, payload) = match page {
                Ok((_, mark, bytes @ [_, ..])) => {
                    let target = (newest, &mut self.page);
                    if let (end, false) = self.pager.next(&it.consumer, (mark, bytes), target) {
                        self.pager.flush(end, newest, &mut self.page);
                    }
                    // Hidden events count too, because they take time.
                    sent += bytes.len().saturating_sub(self.page.len());
                    (AnswerStatus::Answered, &self.page[..])
                }
                Ok((status, mark, _)) => {
                    write_page((it.status_of(status), mark, &[]), newest, &mut self.page);
                    (AnswerStatus::Answered, &self.page[..])
                }
                Err(reason) => (AnswerStatus::Unavailable, reason.as_bytes()),
            };
            sent += payload.len();
            let Waiting { session_id, query_id, .. } = *it;
            !send(&ServiceAnswer { session_id, query_id, log_position: -1, status, payload })
        });
        let due = if self.waiting.is_empty() || sent == 0 { now + ROUND_INTERVAL } else { now };
        self.next_round = Some(due);
        (Work::done(count - self.waiting.len()).due(due), sent)
    }
}

impl Waiting {
    fn status_of(&self, status: PageStatus) -> PageStatus {
        let Consumer { reader, sees_all, .. } = &self.consumer;
        match self.wanted.read.start {
            Start::Newest if *sees_all && *reader == Reader::Gateway => PageStatus::SeesAll,
            _ => status,
        }
    }
}

/// Whether this session may add to the reads of `sessions`.
pub(super) fn has_room(sessions: impl ExactSizeIterator<Item = i64>, session_id: i64) -> bool {
    sessions.len() < WAITING_MAX
        && sessions.filter(|it| *it == session_id).count() < WAITING_OF_ONE_CLIENT_MAX
}
