//! [`Mailbox`]: the state that the callers of a connection share with its worker thread.
//!
//! The *window* limits the number of unfinished messages. Each message occupies one *slot* of the
//! window from the moment it is accepted until it is finished. A numbered message is finished when
//! it is answered. A message without a number is finished when the driver has taken it. Callers get
//! free slots in the order in which they asked. A message is accepted within one poll of its
//! future, so dropping a future never leaves half an operation behind.

mod call;

use std::collections::{BTreeSet, VecDeque};
use std::mem;
use std::sync::atomic::AtomicBool;
use std::sync::{Mutex, PoisonError};
use std::task::Waker;

use cluster_client::LogIdentity;
use cluster_client::reports::ReportCursor;
use runtime::{Nanos, Work};
use wire::numbered::envelope::{Envelope, OWN_CODEC};

use super::calls::{CallId, Calls, Payload};
use super::inbox::Inbox;
use super::message_queue::MessageQueue;
use super::query::QueryTable;
use super::reports::ReportProgress;
use super::turn::Turn;
use super::window::Window;
use super::{ConnectOptions, ConnectionError, ConnectionStatus, Received};
pub(crate) use call::Call;

/// So many events are worth a hand-over: the worker wakes one caller, who delivers them. The calls
/// and their tasks then stay in the cache of the callers' core.
const HAND_OVER_MIN: usize = 32;
/// The worker delivers them itself if no caller has looked for this long.
const HAND_OVER_TIME: Nanos = Nanos::from_micros(500);

/// An event that the worker thread passes to the callers.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum WorkerEvent {
    Status(ConnectionStatus),
    LogIdentity(LogIdentity),
    /// The connection can take messages of up to this many bytes.
    Open {
        longest_message: usize,
    },
    /// The answer to the message with this number. It goes to the caller that has made the request,
    /// or else to the inbox.
    Answer(u64, Payload),
    /// Another message or an event. If it takes the place of an answer, it goes the same way.
    Received(Received),
    /// The driver has taken a message without a number.
    Offered,
    /// The service has asked for messages to be sent again.
    Refused,
    /// The service stores so many answers.
    Window(usize),
}

pub(crate) struct Mailbox {
    state: Mutex<State>,
    pub(crate) queries: QueryTable,
    pub(crate) turn: Turn,
    /// Whether the service has said that it knows idempotency keys.
    pub(crate) accepts_keys: AtomicBool,
}

struct State {
    status: ConnectionStatus,
    /// In bytes; `None` until the connection is open.
    longest_message: Option<usize>,
    log_identity: Option<LogIdentity>,
    /// Why the connection has ended.
    ended: Option<ConnectionError>,
    /// Accepted messages that the worker has not taken yet.
    outgoing: MessageQueue,
    /// What precedes the payload of each; empty for the usual codecs.
    codec_mark: &'static [u8],
    /// Whether the next accepted message has to wake the worker.
    is_worker_asleep: bool,
    /// The same for any call, because a caller has left the turn to nobody.
    is_turn_vacant: bool,
    /// Events that wait for a caller, and since when.
    handed_over: (Vec<WorkerEvent>, Nanos),
    /// The number of accepted messages, which is also the number that `accept` returned last.
    last_number: u64,
    unfinished_messages: usize,
    window: Window,
    /// The slots of unfinished messages, and those that were given to waiting calls.
    used_slots: usize,
    /// The calls that wait for answers, with the numbers of their messages, in ascending order.
    requests: VecDeque<(u64, CallId)>,
    inbox: Inbox,
    report_progress: ReportProgress,
    calls: Calls,
    waiting_for_slot: BTreeSet<CallId>,
    waiting_for_inbox: BTreeSet<CallId>,
    waiting_for_flush: BTreeSet<CallId>,
    /// Woken once the lock is released, because a waker may run any code.
    wakers_to_call: Vec<Waker>,
}

impl Mailbox {
    pub(crate) fn new(options: &ConnectOptions, wake_worker: Box<dyn Fn() + Send + Sync>) -> Self {
        let state = State {
            status: ConnectionStatus::Closed,
            longest_message: None,
            log_identity: None,
            ended: None,
            outgoing: MessageQueue::default(),
            codec_mark: if options.has_own_codec && options.is_numbered { OWN_CODEC } else { &[] },
            is_worker_asleep: false,
            is_turn_vacant: false,
            handed_over: Default::default(),
            last_number: 0,
            unfinished_messages: 0,
            window: Window::new(options.window),
            used_slots: 0,
            requests: VecDeque::new(),
            inbox: Inbox::default(),
            report_progress: ReportProgress::new(options),
            calls: Calls::default(),
            waiting_for_slot: BTreeSet::new(),
            waiting_for_inbox: BTreeSet::new(),
            waiting_for_flush: BTreeSet::new(),
            wakers_to_call: Vec::new(),
        };
        Self {
            state: Mutex::new(state),
            queries: QueryTable::default(),
            turn: Turn::new(wake_worker),
            accepts_keys: AtomicBool::new(false),
        }
    }

    pub(crate) fn status(&self) -> ConnectionStatus {
        self.with_state(|state| state.status.clone())
    }

    pub(crate) fn log_identity(&self) -> Option<LogIdentity> {
        self.with_state(|state| state.log_identity)
    }

    pub(crate) fn longest_message(&self) -> usize {
        self.with_state(|state| state.longest_message.unwrap_or(0))
    }

    /// For the worker: delivers `events`, and appends the newly accepted messages to `unsent`.
    /// These count as the work done.
    pub(crate) fn synchronize(
        &self,
        events: &mut Vec<WorkerEvent>,
        unsent: &mut MessageQueue,
        now: Nanos,
    ) -> Work {
        self.with_state(|state| {
            (state.is_worker_asleep, state.is_turn_vacant) = (false, false);
            let due = state.hand_over(events, now);
            if state.report_progress.on_time(now) {
                state.wake(|state| &mut state.waiting_for_inbox);
            }
            let count = state.outgoing.len();
            if count > 0 {
                unsent.append(&mut state.outgoing);
                state.window.on_sent(state.unfinished_messages, now);
            }
            Work::done(count).due(due)
        })
    }

    /// For a blocking caller: takes the turn if the connection has nothing else to do.
    pub(crate) fn take_turn(&self, until: impl FnOnce() -> Nanos) -> bool {
        self.queries.is_empty()
            && self.with_state(|state| {
                let has_turn = state.is_idle() && self.turn.take(until());
                state.is_worker_asleep &= !has_turn;
                has_turn
            })
    }

    /// For that caller. In this order, so that a new call either is seen here or finds the vacancy.
    pub(crate) fn leave_turn(&self) {
        self.turn.leave();
        let is_idle = self.with_state(|state| {
            state.is_turn_vacant = state.is_idle();
            state.is_worker_asleep |= state.is_turn_vacant;
            state.is_turn_vacant
        });
        if !is_idle || !self.queries.is_empty() {
            self.turn.wake();
        }
    }

    /// For the worker, before it sleeps: false if a message has been accepted meanwhile. While the
    /// worker is awake, messages cost their callers no system call.
    pub(crate) fn may_sleep(&self) -> bool {
        self.with_state(|state| {
            state.is_worker_asleep = state.outgoing.is_empty();
            state.is_worker_asleep
        })
    }

    /// Lets the worker acknowledge the service's reports that `receive` has returned to `caller`,
    /// or to any caller.
    pub(crate) fn confirm_reports(&self, caller: Option<&Waker>) {
        if self.with_state(|it| it.confirm_reports(caller)) {
            self.wake_worker();
        }
    }

    /// Lets the worker acknowledge the service's reports up to `number`.
    pub(crate) fn confirm_reports_up_to(&self, number: u64) -> Result<(), ConnectionError> {
        let confirm = |state: &mut State| {
            state.error_if_ended().unwrap_or_else(|| {
                state.report_progress.confirm_up_to(number, &mut state.wakers_to_call)
            })
        };
        if self.with_state(confirm)? {
            self.wake_worker();
        }
        Ok(())
    }

    pub(crate) fn hold_report(&self, number: u64) {
        self.with_state(|state| state.report_progress.hold(number, 1, None));
    }

    pub(crate) fn report_cursor(&self) -> ReportCursor {
        self.with_state(|state| state.report_progress.returned)
    }

    /// The number of the service's last report that may be acknowledged.
    pub(crate) fn processed_report(&self) -> i64 {
        self.with_state(|state| state.report_progress.processed.cast_signed())
    }

    /// Makes all present and later calls fail with `error`, unless the connection has ended before.
    pub(crate) fn end(&self, error: ConnectionError) {
        self.queries.end(error.clone());
        self.with_state(|state| {
            state.deliver_handed_over();
            state.ended.get_or_insert(error);
            state.status = ConnectionStatus::Closed;
            state.wake_all();
        });
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.with_state(|state| state.ended.is_some())
    }

    pub(crate) fn wake_worker(&self) {
        self.turn.wake();
    }

    fn with_state<T>(&self, action: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let result = action(&mut state);
        let wakers = mem::take(&mut state.wakers_to_call);
        drop(state);
        wakers.into_iter().for_each(Waker::wake);
        result
    }
}

impl State {
    const fn is_idle(&self) -> bool {
        self.used_slots == 0 && self.calls.is_empty() && self.ended.is_none()
    }

    /// Returns whether to wake the worker. That waits until the inbox is empty, so that a batch of
    /// reports costs one system call.
    fn confirm_reports(&mut self, caller: Option<&Waker>) -> bool {
        self.report_progress.confirm(caller, &mut self.wakers_to_call) && self.inbox.is_empty()
    }

    /// Returns when the worker has to look again.
    fn hand_over(&mut self, events: &mut Vec<WorkerEvent>, now: Nanos) -> Nanos {
        let (waiting, since) = &mut self.handed_over;
        if !waiting.is_empty() && now < *since + HAND_OVER_TIME {
            waiting.append(events);
        } else if waiting.is_empty()
            && events.len() >= HAND_OVER_MIN
            && let Some((_, oldest)) = self.requests.front()
            && let Some(waker) = self.calls.get_mut(*oldest).and_then(|it| it.waker.take())
        {
            mem::swap(waiting, events);
            *since = now;
            self.wakers_to_call.push(waker);
        } else {
            self.deliver_handed_over();
            self.deliver(events, now);
            return Nanos::MAX;
        }
        *since + HAND_OVER_TIME
    }

    #[inline]
    fn deliver_handed_over(&mut self) {
        if !self.handed_over.0.is_empty() {
            let mut events = mem::take(&mut self.handed_over.0);
            self.deliver(&mut events, self.handed_over.1);
            self.handed_over.0 = events;
        }
    }

    fn deliver(&mut self, events: &mut Vec<WorkerEvent>, now: Nanos) {
        self.wakers_to_call.reserve(events.len());
        events.drain(..).for_each(|event| self.on_event(event, now));
    }

    fn on_event(&mut self, event: WorkerEvent, now: Nanos) {
        match event {
            WorkerEvent::Status(status) if self.ended.is_none() => self.status = status,
            WorkerEvent::Status(_) => {}
            WorkerEvent::LogIdentity(identity) => self.log_identity = Some(identity),
            WorkerEvent::Open { longest_message } => {
                self.longest_message = Some(longest_message.saturating_sub(self.codec_mark.len()));
                self.wake_all();
            }
            WorkerEvent::Answer(number, payload) => self.on_answer(number, payload, now),
            WorkerEvent::Received(received) => self.on_received(received, now),
            WorkerEvent::Offered => self.finish_message(now),
            WorkerEvent::Refused => self.window.on_refused(now),
            WorkerEvent::Window(limit) => self.window.set_limit(limit),
        }
    }

    fn on_answer(&mut self, number: u64, payload: Payload, now: Nanos) {
        self.window.on_answer(payload.len());
        self.finish_message(now);
        match self.take_request(number) {
            Some(id) => self.complete(id, Ok(payload)),
            None => self.add_to_inbox(Received::Answer { number, payload }),
        }
    }

    fn on_received(&mut self, mut received: Received, now: Nanos) {
        let received = received.map(|it| Payload::from(mem::take(it)));
        let (number, error) = match received {
            Received::Unanswered { number } => (number, ConnectionError::Forgotten),
            Received::AnswerTooLong { number, length, max } => {
                (number, ConnectionError::AnswerTooLong { length, max })
            }
            _ => return self.add_to_inbox(received),
        };
        self.finish_message(now);
        match self.take_request(number) {
            Some(id) => self.complete(id, Err(error)),
            None => self.add_to_inbox(received),
        }
    }

    #[inline]
    fn complete(&mut self, id: CallId, answer: Result<Payload, ConnectionError>) {
        // If the call was dropped, its answer is discarded.
        let Some(call) = self.calls.get_mut(id) else { return };
        call.answer = Some(answer);
        self.wakers_to_call.extend(call.waker.take());
    }

    fn add_to_inbox(&mut self, received: Received<Payload>) {
        self.inbox.push(received);
        self.wake(|state| &mut state.waiting_for_inbox);
    }

    /// The call that waits for the answer to this message, which is almost always the oldest.
    fn take_request(&mut self, number: u64) -> Option<CallId> {
        let index = match self.requests.front()? {
            (oldest, _) if *oldest == number => 0,
            _ => self.requests.binary_search_by_key(&number, |request| request.0).ok()?,
        };
        self.requests.remove(index).map(|(_, id)| id)
    }

    fn finish_message(&mut self, now: Nanos) {
        self.unfinished_messages -= 1;
        self.window.on_finished(now);
        self.release_slot();
        if self.unfinished_messages == 0 {
            self.wake(|state| &mut state.waiting_for_flush);
        }
    }

    /// Frees a slot, and gives the free ones to the oldest calls that wait for one.
    fn release_slot(&mut self) {
        self.used_slots -= 1;
        while self.used_slots < self.window.size()
            && let Some(id) = self.waiting_for_slot.pop_first()
            && let Some(call) = self.calls.get_mut(id)
        {
            call.has_slot = true;
            self.used_slots += 1;
            self.wakers_to_call.extend(call.waker.take());
        }
    }

    /// Accepts the message and returns its number, or returns `None` if no slot is free. A call
    /// with an id then waits for one.
    fn accept(
        &mut self,
        id: Option<CallId>,
        message: &[u8],
    ) -> Option<Result<u64, ConnectionError>> {
        if let Some(error) = &self.ended {
            return Some(Err(error.clone()));
        }
        let max = self.longest_message.unwrap_or(0);
        if message.len() > max {
            return Some(Err(ConnectionError::MessageTooLong { length: message.len(), max }));
        }
        self.window.on_message(message.len());
        let call = id.and_then(|id| self.calls.get_mut(id));
        if !call.is_some_and(|it| mem::take(&mut it.has_slot)) {
            if self.used_slots >= self.window.size() {
                self.waiting_for_slot.extend(id);
                return None;
            }
            self.used_slots += 1;
        }
        if self.codec_mark.is_empty() {
            self.outgoing.push_back(message);
        } else {
            let payload = Envelope::open(message).payload;
            let key = &message[..message.len() - payload.len()];
            self.outgoing.push_parts([key, self.codec_mark, payload]);
        }
        self.unfinished_messages += 1;
        self.last_number += 1;
        Some(Ok(self.last_number))
    }

    /// Like `accept`. If the message `is_request`, its answer goes to this call.
    fn submit(
        &mut self,
        id: CallId,
        message: &[u8],
        is_request: bool,
    ) -> Option<Result<Accepted, ConnectionError>> {
        Some(self.accept(Some(id), message)?.map(|number| {
            if is_request {
                self.requests.push_back((number, id));
            }
            Accepted { number, must_wake: mem::take(&mut self.is_worker_asleep) }
        }))
    }

    fn receive(&mut self, caller: &Waker) -> Option<Result<Received<Payload>, ConnectionError>> {
        if let Some(error) = self.report_progress.error() {
            return self.error_if_ended().or(Some(Err(error)));
        }
        let had_room = self.inbox.has_room_for_answers();
        let Some(received) = self.inbox.pop() else { return self.error_if_ended() };
        self.report_progress.on_returned(&received, caller);
        if !had_room && self.inbox.has_room_for_answers() {
            self.wake(|state| &mut state.waiting_for_inbox);
        }
        Some(Ok(received))
    }

    /// Wakes the calls in one of the sets of waiting calls, and empties the set.
    fn wake(&mut self, set: impl FnOnce(&mut Self) -> &mut BTreeSet<CallId>) {
        for id in mem::take(set(self)) {
            self.wakers_to_call.extend(self.calls.get_mut(id).and_then(|call| call.waker.take()));
        }
    }

    fn wake_all(&mut self) {
        self.wakers_to_call.extend(self.calls.take_wakers());
    }

    /// The result of a call that cannot complete yet: an error if the connection has ended,
    /// otherwise `None`.
    fn error_if_ended<T>(&self) -> Option<Result<T, ConnectionError>> {
        self.ended.clone().map(Err)
    }
}

struct Accepted {
    number: u64,
    must_wake: bool,
}

#[cfg(test)]
mod tests {
    use std::pin::{Pin, pin};
    use std::sync::Arc;
    use std::task::{Context, Poll};
    use std::time::Duration;

    use super::super::block_on;
    use super::*;

    fn open_mailbox(window: usize) -> Arc<Mailbox> {
        let mailbox =
            Arc::new(Mailbox::new(&ConnectOptions::new().window(window), Box::new(|| ())));
        deliver(&mailbox, WorkerEvent::Open { longest_message: 100 });
        mailbox
    }

    /// Delivers an event; returns the messages that were accepted since the previous event.
    fn deliver(mailbox: &Mailbox, event: WorkerEvent) -> Vec<Vec<u8>> {
        let (mut unsent, mut messages) = (MessageQueue::default(), Vec::new());
        let _ = mailbox.synchronize(&mut vec![event], &mut unsent, Nanos(0));
        while let Some(message) = unsent.front() {
            messages.push(message.to_vec());
            unsent.pop_front();
        }
        messages
    }

    fn answer(number: u64, length: usize) -> WorkerEvent {
        WorkerEvent::Answer(number, vec![0; length].into())
    }

    fn poll_once<F: Future>(future: Pin<&mut F>) -> Option<F::Output> {
        block_on(future, Duration::ZERO)
    }

    fn send(mailbox: &Arc<Mailbox>, message: &'static [u8]) -> Pin<Box<impl Future<Output = u64>>> {
        let call = Call::new(mailbox);
        Box::pin(async move { call.send(message).await.unwrap() })
    }

    #[test]
    fn a_cancelled_send_sends_nothing_and_passes_its_slot_to_the_next_waiting_call() {
        let mailbox = open_mailbox(1);
        let [mut first, mut cancelled, mut third, mut late] =
            [b"1", b"2", b"3", b"4"].map(|message| send(&mailbox, message));
        assert_eq!(poll_once(first.as_mut()), Some(1));
        assert_eq!((poll_once(cancelled.as_mut()), poll_once(third.as_mut())), (None, None));
        assert_eq!(deliver(&mailbox, answer(1, 0)), [b"1"]);
        drop(cancelled);
        assert_eq!((poll_once(late.as_mut()), poll_once(third.as_mut())), (None, Some(2)));
        assert_eq!(deliver(&mailbox, answer(2, 0)), [b"3"]);
    }

    #[test]
    fn a_caller_that_never_waits_takes_no_slot_from_one_that_does() {
        let mailbox = open_mailbox(1);
        assert_eq!([b"1", b"x"].map(|it| mailbox.try_send(it)), [Ok(Some(1)), Ok(None)]);
        let mut waiting = send(&mailbox, b"2");
        assert_eq!((poll_once(waiting.as_mut()), mailbox.try_receive(Waker::noop())), (None, None));
        assert_eq!(deliver(&mailbox, answer(1, 0)), [b"1"]);
        assert_eq!((mailbox.try_send(b"x"), poll_once(waiting.as_mut())), (Ok(None), Some(2)));
        let received = mailbox.try_receive(Waker::noop());
        assert!(matches!(received, Some(Ok(Received::Answer { number: 1, .. }))));
        mailbox.end(ConnectionError::Closed);
        assert_eq!(mailbox.try_send(b"x"), Err(ConnectionError::Closed));
    }

    #[test]
    fn the_answer_to_a_cancelled_request_is_discarded() {
        let mailbox = open_mailbox(1);
        assert!(matches!(poll_once(pin!(Call::request(&mailbox, b"1"))), Some(Ok(_))));
        deliver(&mailbox, answer(1, 0));
        assert_eq!(poll_once(pin!(Call::new(&mailbox).receive())), None);
        mailbox.with_state(|state| assert!(state.used_slots == 0 && state.requests.is_empty()));
    }

    #[test]
    fn a_request_waits_for_a_slot_and_gets_its_answer_once() {
        let mailbox = open_mailbox(1);
        assert_eq!(poll_once(send(&mailbox, b"1").as_mut()), Some(1));
        let mut request = pin!(Call::request(&mailbox, b"2"));
        assert!(poll_once(request.as_mut()).is_none());
        deliver(&mailbox, answer(1, 0));
        let mut call = poll_once(request).unwrap().unwrap();
        let mut poll = || call.poll_answer(&Context::from_waker(Waker::noop()));
        assert_eq!((poll(), deliver(&mailbox, answer(2, 3))), (Poll::Pending, vec![b"2".to_vec()]));
        assert_eq!(
            [poll(), poll()],
            [Ok(vec![0; 3]), Err(ConnectionError::Closed)].map(Poll::Ready)
        );
        mailbox.with_state(|state| assert_eq!(state.used_slots, 0));
    }

    #[test]
    fn many_answers_wait_for_any_caller_but_only_for_a_moment() {
        for is_polled in [true, false] {
            let mailbox = open_mailbox(64);
            let start = |_| poll_once(pin!(Call::request(&mailbox, b"1"))).unwrap().unwrap();
            let (mut calls, context) =
                (Vec::from_iter((0..40).map(start)), Context::from_waker(Waker::noop()));
            assert!(calls[0].poll_answer(&context).is_pending());
            let (mut events, mut unsent) =
                ((1..=40).map(|it| answer(it, 0)).collect(), MessageQueue::default());
            let due = mailbox.synchronize(&mut events, &mut unsent, Nanos(0)).next_deadline;
            assert_eq!((due, mailbox.with_state(|it| it.used_slots)), (HAND_OVER_TIME, 40));
            match is_polled {
                true => assert!(calls[39].poll_answer(&context).is_ready()),
                false => _ = mailbox.synchronize(&mut events, &mut unsent, due),
            }
            assert_eq!(mailbox.with_state(|it| it.used_slots), 0);
        }
    }

    #[test]
    fn the_worker_does_not_sleep_on_a_message_that_has_not_woken_it() {
        let mailbox = open_mailbox(4);
        assert_eq!(poll_once(send(&mailbox, b"1").as_mut()), Some(1));
        assert!(!mailbox.may_sleep());
        deliver(&mailbox, WorkerEvent::Refused);
        assert!(mailbox.may_sleep());
    }

    #[test]
    fn send_waits_while_too_many_answers_are_not_received() {
        let mailbox = open_mailbox(4);
        assert_eq!(poll_once(send(&mailbox, b"1").as_mut()), Some(1));
        deliver(&mailbox, answer(1, 16 << 20));
        let mut second = send(&mailbox, b"2");
        assert_eq!(poll_once(second.as_mut()), None);
        assert!(poll_once(pin!(Call::new(&mailbox).receive())).is_some());
        assert_eq!(poll_once(second.as_mut()), Some(2));
    }

    #[test]
    fn receive_on_an_ended_connection_returns_the_queued_events_and_then_the_error() {
        let mailbox = open_mailbox(1);
        deliver(&mailbox, WorkerEvent::Received(Received::NewSession { session_id: 2 }));
        let event = Received::NewSession { session_id: 2 };
        mailbox.end(ConnectionError::Closed);
        let receive = || poll_once(pin!(Call::new(&mailbox).receive()));
        assert_eq!((receive(), receive()), (Some(Ok(event)), Some(Err(ConnectionError::Closed))));
    }
}
