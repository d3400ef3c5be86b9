//! [`Reads`]: answers consumers in turn, at a limited rate.

use std::collections::VecDeque;

use runtime::snapshot_files::{Keeper, Place};
use runtime::{Nanos, Work};
use wire::cluster::feed::{FeedPage, FeedRead, Mark, PageStatus, Start};
use wire::cluster::private_events::Reader;
use wire::cluster::query::{AnswerStatus, ServiceAnswer, ServiceQuery, encode_into};

use crate::interface::tail::Tail;

const PAGE_LENGTH: usize = 64 << 10;
/// A read is answered after this time at the latest, before its client asks another member.
const HOLD_TIME: Nanos = Nanos::from_millis(150);
/// The least time between two rounds, so that a busy feed is read in batches.
const ROUND_INTERVAL: Nanos = Nanos::from_millis(2);
const WAITING_MAX: usize = 4096;
const WAITING_OF_ONE_CLIENT_MAX: usize = 64;

/// What the sender of a read may see.
pub(crate) struct Consumer {
    pub(crate) reader: Reader,
    /// Whether the principal may read all private events. A gateway selects by that.
    pub(crate) sees_all: bool,
}

struct Waiting {
    session_id: i64,
    query_id: i64,
    /// Whether the service has executed all that was committed before the read. A standby may not.
    is_current: bool,
    read: FeedRead,
    consumer: Consumer,
    deadline: Nanos,
}

/// What a member can say about a read.
enum Lookup<'a> {
    Page(PageStatus, Mark, &'a [u8]),
    /// There is no event after this mark yet.
    End(Mark),
    Loading,
    /// Another member may have the events.
    Lacking,
}

#[derive(Default)]
pub(crate) struct Reads {
    waiting: VecDeque<Waiting>,
    next_round: Option<Nanos>,
    /// Set while all wait for the event after this one.
    idle_at: Option<i64>,
    page: Vec<u8>,
    selection: Vec<u8>,
}

impl Reads {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Returns false if too many reads wait.
    pub(crate) fn add(
        &mut self,
        query: &ServiceQuery<'_>,
        (read, consumer): (FeedRead, Consumer),
        now: Nanos,
    ) -> bool {
        let &ServiceQuery { session_id, query_id, read_position, .. } = query;
        let own = self.waiting.iter().filter(|it| it.session_id == session_id).count();
        let has_room = self.waiting.len() < WAITING_MAX && own < WAITING_OF_ONE_CLIENT_MAX;
        if has_room {
            let (is_current, deadline) = (read_position >= 0, now + HOLD_TIME);
            self.waiting.push_back(Waiting {
                session_id,
                query_id,
                is_current,
                read,
                consumer,
                deadline,
            });
            self.idle_at = None;
        }
        has_room
    }

    /// Sends about one page in all. `send` returns false if it cannot take an answer now.
    pub(super) fn serve(
        &mut self,
        (tail, mut keeper): (&Tail, Option<&mut Keeper>),
        (bytes_per_second, now): (i64, Nanos),
        send: &mut dyn FnMut(&ServiceAnswer<'_>) -> bool,
    ) -> Work {
        let (newest, count, mut sent) = (tail.newest_released(), self.waiting.len(), 0);
        let Some(first) = self.waiting.front() else { return Work::NONE };
        let due = self.next_round.max((self.idle_at == Some(newest)).then_some(first.deadline));
        if let Some(due) = due.filter(|due| now < *due) {
            return Work::NONE.due(due);
        }
        self.idle_at = Some(newest);
        self.waiting.retain(|it| {
            let is_late = now >= it.deadline;
            let page = match look_up(it, tail, keeper.as_deref_mut()) {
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
                Lookup::Loading => Err("the file with these events is not read yet"),
                Lookup::Lacking => Err("this member has not copied these events from another yet"),
            };
            let (status, payload) = match page {
                Ok((status, Mark { number, checksum, time }, bytes)) => {
                    // Hidden events count too, because they take time.
                    sent += bytes.len();
                    let (status, bytes) = it.select(status, bytes, &mut self.selection);
                    let page = FeedPage { number, time, newest, checksum, status, bytes };
                    encode_into(&page, &mut self.page);
                    sent += self.page.len() - bytes.len();
                    (AnswerStatus::Answered, &self.page[..])
                }
                Err(reason) => {
                    sent += reason.len();
                    (AnswerStatus::Unavailable, reason.as_bytes())
                }
            };
            let Waiting { session_id, query_id, .. } = *it;
            !send(&ServiceAnswer { session_id, query_id, log_position: -1, status, payload })
        });
        let pause = Nanos(sent as i64 * 1_000_000_000 / bytes_per_second.max(1 << 20));
        let due = now
            + if self.waiting.is_empty() || sent == 0 { pause.max(ROUND_INTERVAL) } else { pause };
        self.next_round = Some(due);
        Work::done(count - self.waiting.len()).due(due)
    }
}

impl Waiting {
    /// Leaves out the events that the consumer may not see.
    fn select<'a>(
        &self,
        status: PageStatus,
        stored: &'a [u8],
        selection: &'a mut Vec<u8>,
    ) -> (PageStatus, &'a [u8]) {
        let Consumer { reader, sees_all } = &self.consumer;
        match self.read.start {
            Start::Newest if *sees_all && *reader == Reader::Gateway => (PageStatus::SeesAll, &[]),
            _ if reader.select(stored, selection) => (PageStatus::Selected, selection),
            _ => (status, stored),
        }
    }
}

fn look_up<'a>(waiting: &Waiting, tail: &'a Tail, keeper: Option<&'a mut Keeper>) -> Lookup<'a> {
    let FeedRead { start, number, checksum, .. } = waiting.read;
    let (mut chunk, newest) = (tail.current(), tail.newest_released());
    let mut after = match start {
        Start::Newest => {
            return Lookup::Page(PageStatus::Events, chunk.page((newest, newest), 0).0, &[]);
        }
        Start::Oldest => 0,
        Start::Number | Start::Place => number.max(0),
        // The reader then waits for another answer, and logs no error.
        _ => return Lookup::Lacking,
    };
    // Another member may have released more.
    if newest < after && (newest < tail.newest() || tail.is_in_doubt && waiting.is_current) {
        return Lookup::Lacking;
    }
    if after < chunk.before.number {
        let Some(keeper) = keeper else { return Lookup::Loading };
        let (edge, place) = first_kept(keeper, after, start == Start::Oldest);
        if edge > after && start != Start::Oldest {
            let mark = Mark { number: edge, ..Mark::default() };
            return Lookup::Page(PageStatus::Missing, mark, &[]);
        }
        after = edge;
        match place {
            Some(Place::File(span)) => {
                let Some(content) = keeper.load(span) else { return Lookup::Loading };
                let mut intact = content.intact.iter();
                match intact.find(|it| (it.before.number..it.last.number).contains(&after)) {
                    Some(found) => chunk = found,
                    None => return Lookup::Lacking,
                }
            }
            Some(_) => return Lookup::Lacking,
            None if after < chunk.before.number => return Lookup::Loading,
            None => {}
        }
    }
    let (mark, bytes) = chunk.page((after, newest), PAGE_LENGTH);
    let differs = match mark.number == after {
        true => start == Start::Place && mark.checksum != checksum,
        false => waiting.is_current,
    };
    match bytes {
        _ if differs => Lookup::Page(PageStatus::OtherHistory, mark, &[]),
        [] => Lookup::End(mark),
        _ => Lookup::Page(PageStatus::Events, mark, bytes),
    }
}

/// Skips the events after this number that are gone, and with `skips_tried` also those that the
/// members which answer lack. Returns the last number that is skipped, and what follows it.
fn first_kept(keeper: &Keeper, mut after: i64, skips_tried: bool) -> (i64, Option<Place>) {
    loop {
        after = match keeper.place(after) {
            Some(Place::Gone(until)) => until,
            Some(Place::Lacking { until, is_tried: true }) if skips_tried => until,
            place => return (after, place),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_whose_state_is_in_doubt_does_not_deny_an_event() {
        let read = FeedRead { magic: 0, number: 1, checksum: 7, start: Start::Place, offset: 0 };
        let (consumer, deadline) = (Consumer { reader: Reader::All, sees_all: true }, Nanos(0));
        let read =
            Waiting { session_id: 1, query_id: 1, is_current: true, read, consumer, deadline };
        let mut tail = Tail::default();
        assert!(matches!(look_up(&read, &tail, None), Lookup::Page(PageStatus::OtherHistory, ..)));
        tail.is_in_doubt = true;
        assert!(matches!(look_up(&read, &tail, None), Lookup::Lacking));
    }

    /// A member of an earlier build sends the start 4 if its request for a file is late.
    #[test]
    fn a_read_with_an_unknown_start_gets_no_events() {
        let start = Start::Unknown(4);
        let read = FeedRead { magic: 0, number: 0, checksum: 0, start, offset: 0 };
        let (consumer, deadline) = (Consumer { reader: Reader::All, sees_all: true }, Nanos(0));
        let read =
            Waiting { session_id: 1, query_id: 1, is_current: true, read, consumer, deadline };
        let mut tail = Tail::default();
        tail.push(0, b"paid");
        assert!(matches!(look_up(&read, &tail, None), Lookup::Lacking));
    }
}
