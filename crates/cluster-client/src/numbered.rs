//! Gives each message of a client a number, and decides when to send it again until it is answered.
//! If the service uses `Deduplication`, it executes each message exactly once.
//!
//! This module does no I/O: the caller sends the messages, and reports answers, new sessions and
//! new leaders.
//!
//! Each process of a client sends its messages in a separate epoch. docs/concepts/exactly-once.md
//! explains why. Opening an epoch takes one round trip, or two if the client's name was used
//! before. No message is sent until then.

mod attachment;
mod resends;
mod sending;
mod too_long;

use std::collections::{BTreeMap, VecDeque};

use wire::numbered::{AnswerHeader, AnswerStatus, EpochOpened, MARKED_HEADER_LENGTH, Marked};
use wire::time::Nanos;

pub use sending::{allow_batches, sends_batches};
pub use too_long::TooLongAnswer;

/// Gives each message of a client a number, and stores it until it is answered.
#[derive(Debug)]
pub struct Numbered {
    client: i64,
    window: usize,
    resend_after: Nanos,
    stage: Stage,
    /// How many messages were submitted.
    submitted_count: i64,
    /// How many of them were discarded.
    discarded_count: i64,
    /// Ordinal of the first message in the window, among all messages of this process, from 1.
    /// Messages that were discarded are not counted, because the service never receives them.
    window_start: i64,
    /// The window: the oldest message without an answer, and all later ones.
    entries: VecDeque<WindowEntry>,
    /// How many messages at the start of the window count as sent. All later ones are due.
    sent_count: usize,
    /// The first number that will never be executed. Set once the service reports that another
    /// process has opened an epoch with the client's name.
    superseded_from: Option<i64>,
    /// Length and limit of the answers that are too long, by the service's count of the message.
    too_long: BTreeMap<i64, (usize, usize)>,
    /// See [`Numbered::attach_to`].
    session_id: Option<i64>,
    /// Whether the session was named to the current leader.
    is_attached: bool,
    /// Buffers of answered messages, reused for new messages.
    free_buffers: Vec<Vec<u8>>,
    /// Ordinal of the last message that was sent again because it was overdue. Behind it, each
    /// message was sent no earlier than the one before.
    last_overdue: i64,
    /// No message is overdue before this time.
    resends_from: Nanos,
    resends: resends::Resends,
    /// Buffer for a batch; `None` unless the services accept batches.
    batch: Option<Vec<u8>>,
}

#[derive(Clone, Copy, Debug)]
enum Stage {
    /// The process has no epoch yet. `current` is the client's last epoch, as far as it is known.
    Opening {
        current: i64,
        /// When the process last requested an epoch; `None` if the next request is due at once.
        requested_at: Option<Nanos>,
    },
    Open(EpochOpened),
}

#[derive(Debug)]
struct WindowEntry {
    /// The number that [`Numbered::submit`] returned. The service may count the message under
    /// another number: see [`Numbered::on_executed`].
    number: i64,
    /// Space for the header, then the payload. `with_header` fills in the header before each send.
    message: Vec<u8>,
    /// When the message was last sent; [`Nanos::MAX`] if it never was.
    sent_at: Nanos,
    answered: bool,
}

/// The window is full, with this many messages: poll for answers, then try again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the window of {0} messages is full: poll for answers, then try again")]
pub struct WindowFull(pub usize);

/// Why a message was not accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SubmitError {
    /// See [`WindowFull`].
    #[error(transparent)]
    WindowFull(#[from] WindowFull),
    /// The message is too long to be sent.
    #[error("message of {length} bytes exceeds the limit of {max}")]
    MessageTooLong {
        /// Length of the payload in bytes.
        length: usize,
        /// The longest payload that can be sent, in bytes.
        max: usize,
    },
}

/// A message of the service, as [`Numbered::on_message`] decodes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answer<'a> {
    /// The first answer to this number.
    Executed {
        /// The number that [`Numbered::submit`] returned.
        number: i64,
        /// The service's answer without its header.
        payload: &'a [u8],
    },
    /// Nothing for the caller: for example, the answer was received before, or the service has
    /// asked for messages to be sent again. But see [`Numbered::take_too_long_answer`].
    Nothing,
    /// A message to another client, or one without a valid header.
    Foreign,
    /// The service accepts no more messages of this process, for one of these reasons:
    ///
    /// - The service has forgotten the client. Messages without answers may or may not have been
    ///   executed.
    /// - A later process uses the client's name: see [`Numbered::is_superseded`].
    Forgotten {
        /// The number that the service would execute next.
        expected: i64,
    },
}

/// Which messages of an earlier process with the same client name were executed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Earlier {
    /// The epoch of that process: see [`Numbered::epoch`].
    pub epoch: i64,
    /// The messages with numbers up to this one were executed. Those with higher numbers were not,
    /// and never will be.
    pub executed: i64,
}

impl Numbered {
    /// `client` is the permanent name of this client: a restarted process uses the same name. At
    /// most `window` messages wait for answers; the service's window must not be smaller. A message
    /// without an answer is sent again after `resend_after`.
    #[must_use]
    pub fn new(client: i64, window: usize, resend_after: Nanos) -> Self {
        Self {
            client,
            window,
            resend_after,
            stage: Stage::Opening { current: 0, requested_at: None },
            submitted_count: 0,
            discarded_count: 0,
            window_start: 1,
            entries: VecDeque::new(),
            sent_count: 0,
            superseded_from: None,
            too_long: BTreeMap::new(),
            session_id: None,
            is_attached: false,
            free_buffers: Vec::new(),
            last_overdue: 0,
            resends_from: Nanos(i64::MIN),
            resends: resends::Resends::default(),
            batch: None,
        }
    }

    /// Adds a message to the window, to be sent by [`Numbered::poll_send`]. Returns its number: the
    /// numbers of each process start at 1.
    ///
    /// # Errors
    /// The window is full.
    pub fn submit(&mut self, payload: &[u8]) -> Result<i64, WindowFull> {
        if self.entries.len() >= self.window {
            return Err(WindowFull(self.entries.len()));
        }
        let mut message = self.free_buffers.pop().unwrap_or_default();
        message.clear();
        message.resize(MARKED_HEADER_LENGTH, 0);
        message.extend_from_slice(payload);
        self.submitted_count += 1;
        let number = self.submitted_count;
        self.entries.push_back(WindowEntry {
            number,
            message,
            sent_at: Nanos::MAX,
            answered: false,
        });
        Ok(number)
    }

    /// Discards the first message that was never sent and whose payload is longer than `max`.
    /// Returns its number and the length of its payload.
    ///
    /// The service does not count such a message, so the next process cannot compare the numbers of
    /// later ones with [`Earlier::executed`]. That is why [`Numbered::epoch`] returns 0 from then
    /// on. Do not call this method once a program has stored an epoch other than 0: the next
    /// process would compare the wrong numbers.
    pub(crate) fn discard_longer_than(&mut self, max: usize) -> Option<(i64, usize)> {
        let length = |entry: &WindowEntry| entry.message.len() - MARKED_HEADER_LENGTH;
        let is_too_long = |entry: &WindowEntry| entry.sent_at == Nanos::MAX && length(entry) > max;
        let index = self.entries.iter().position(is_too_long)?;
        let entry = self.entries.remove(index)?;
        self.discarded_count += 1;
        Some((entry.number, length(&entry)))
    }

    /// The epoch in which this process sends; `None` until the service has opened one.
    ///
    /// To know after a crash which of its messages were executed, a program stores the epoch and
    /// the number of each message before submitting the message. [`Numbered::submit`] returns the
    /// number too late for this, so the program itself counts its messages, from 1. The next
    /// process compares the stored epoch and numbers with [`Numbered::earlier`].
    ///
    /// Returns `Some(0)` once a message was discarded, because the program and the service then
    /// count later messages differently. The next process cannot find out whether a message that
    /// was stored with epoch 0 was executed.
    #[must_use]
    pub const fn epoch(&self) -> Option<i64> {
        match &self.stage {
            Stage::Open(_) if self.discarded_count > 0 => Some(0),
            Stage::Open(opened) => Some(opened.epoch),
            Stage::Opening { .. } => None,
        }
    }

    /// The last earlier epoch in which a message of this client was executed. No message was
    /// executed in the epochs between that epoch and the current one. Returns `None` if there is no
    /// such epoch, or while [`Numbered::epoch`] is `None`.
    #[must_use]
    pub const fn earlier(&self) -> Option<Earlier> {
        match &self.stage {
            Stage::Open(EpochOpened { earlier: epoch @ 1.., executed, .. }) => {
                Some(Earlier { epoch: *epoch, executed: *executed })
            }
            Stage::Open(_) | Stage::Opening { .. } => None,
        }
    }

    /// Whether the service has reported that a later process uses the client's name. If so, this
    /// process's messages with numbers below `expected` in [`Answer::Forgotten`] were executed,
    /// except those that were discarded. The others never will be.
    #[must_use]
    pub const fn is_superseded(&self) -> bool {
        self.superseded_from.is_some()
    }

    /// How many messages are in the window: the oldest one without an answer, and all later ones.
    #[must_use]
    pub fn waiting(&self) -> usize {
        self.entries.len()
    }

    /// The messages without an answer, by number.
    pub fn unanswered(&self) -> impl Iterator<Item = (i64, &[u8])> {
        let unanswered = self.entries.iter().filter(|entry| !entry.answered);
        unanswered.map(|entry| (entry.number, &entry.message[MARKED_HEADER_LENGTH..]))
    }

    /// How many messages were sent to the current leader and still wait for an answer.
    #[must_use]
    pub fn in_flight(&self) -> usize {
        self.entries.iter().take(self.sent_count).filter(|entry| !entry.answered).count()
    }

    /// Called when the session was replaced or the leader has changed. [`Numbered::poll_send`] then
    /// sends all messages without answers again, in order.
    pub fn on_new_leader(&mut self) {
        (self.sent_count, self.is_attached) = (0, false);
        if let Stage::Opening { requested_at, .. } = &mut self.stage {
            *requested_at = None;
        }
    }

    /// Handles a message that the service sent.
    pub fn on_message<'a>(&mut self, message: &'a [u8]) -> Answer<'a> {
        match Marked::<AnswerHeader>::decode(message) {
            Some((marked, payload)) => on_marked(self, marked, payload),
            None => EpochOpened::decode(message).map_or(Answer::Foreign, |it| self.on_epoch(it)),
        }
    }

    fn on_epoch(&mut self, opened: EpochOpened) -> Answer<'static> {
        if opened.client != self.client {
            return Answer::Foreign;
        }
        // The answer repeats `current` of its request. Answers to earlier requests are ignored.
        if let Stage::Opening { current, requested_at } = &mut self.stage
            && *current == opened.current
        {
            if opened.first > 0 {
                self.stage = Stage::Open(opened);
            } else {
                // Refused: the name was used before, or another process opened an epoch first. This
                // answer names the client's last epoch, which the next request sends as `current`.
                (*current, *requested_at) = (opened.epoch, None);
            }
        }
        Answer::Nothing
    }

    /// Handles an answer. The service's numbers continue over all processes of the client, so they
    /// are higher than those of this process, by `number_offset`.
    fn on_answer<'a>(
        &mut self,
        mut header: AnswerHeader,
        number_offset: i64,
        payload: &'a [u8],
    ) -> Answer<'a> {
        header.number = header.number.saturating_sub(number_offset);
        match header.status {
            AnswerStatus::Executed => self.on_executed(header.number, payload),
            AnswerStatus::Expected => {
                // A number below the window is outdated: the service has received that message.
                if let Ok(index) = usize::try_from(header.number - self.window_start) {
                    self.sent_count = self.sent_count.min(index);
                }
                Answer::Nothing
            }
            // If the service has answered `Superseded` before, it has now forgotten this old epoch,
            // and the number in that earlier answer stays valid. Otherwise the service has
            // forgotten the client, and answers with the number 1. Subtracting `number_offset`
            // above may have made that number 0 or negative, so `max` raises it to 1 again.
            AnswerStatus::Forgotten => Answer::Forgotten {
                expected: self
                    .superseded_from
                    .unwrap_or_else(|| self.submitted_number_of(header.number.max(1))),
            },
            AnswerStatus::Superseded => {
                let expected = self.submitted_number_of(header.number);
                Answer::Forgotten { expected: *self.superseded_from.get_or_insert(expected) }
            }
            AnswerStatus::TooLong => {
                self.on_too_long(header.number, payload);
                Answer::Nothing
            }
            AnswerStatus::Other(_) => Answer::Nothing,
        }
    }

    /// The number that [`Numbered::submit`] returned for the message that the service counts as
    /// `count`: see [`Numbered::on_executed`]. A count below the window stays as it is, because it
    /// comes from a service that has forgotten the client.
    fn submitted_number_of(&self, count: i64) -> i64 {
        let Ok(index) = usize::try_from(count.saturating_sub(self.window_start)) else {
            return count;
        };
        let after_window = count.saturating_add(self.discarded_count);
        self.entries.get(index).map_or(after_window, |entry| entry.number)
    }

    /// Marks a message as answered. `count` is the number in the answer minus `number_offset`. The
    /// service counts only the messages that were sent. So if earlier messages were discarded,
    /// `count` is lower than the number that [`Numbered::submit`] returned.
    fn on_executed<'a>(&mut self, count: i64, payload: &'a [u8]) -> Answer<'a> {
        let index = usize::try_from(count - self.window_start).ok();
        let Some(entry) = index.and_then(|index| self.entries.get_mut(index)) else {
            return Answer::Nothing;
        };
        if std::mem::replace(&mut entry.answered, true) {
            return Answer::Nothing;
        }
        let number = entry.number;
        while self.entries.front().is_some_and(|entry| entry.answered) {
            self.free_buffers.extend(self.entries.pop_front().map(|entry| entry.message));
            self.window_start += 1;
            self.sent_count = self.sent_count.saturating_sub(1);
        }
        Answer::Executed { number, payload }
    }
}

/// Drops all messages, and goes on in the same session as a new client.
pub fn rename(numbered: &mut Numbered, client: i64) {
    let (session_id, batch) = (numbered.session_id, numbered.batch.take());
    *numbered = Numbered {
        session_id,
        batch,
        ..Numbered::new(client, numbered.window, numbered.resend_after)
    };
}

/// Handles one of the answers that the service has joined.
#[inline]
pub fn on_marked<'a>(
    numbered: &mut Numbered,
    marked: Marked<AnswerHeader>,
    payload: &'a [u8],
) -> Answer<'a> {
    match &numbered.stage {
        _ if marked.header.client != numbered.client => Answer::Foreign,
        Stage::Open(opened) if marked.epoch == opened.epoch => {
            numbered.on_answer(marked.header, opened.first - 1, payload)
        }
        // An answer from an earlier epoch: it belongs to a message that an earlier `Numbered`
        // with the same client name sent in this session.
        _ => Answer::Nothing,
    }
}

#[cfg(test)]
mod tests {
    use wire::numbered::{OpenEpoch, RequestHeader};

    use super::*;

    const RESEND: Nanos = Nanos(100);
    const EPOCH: i64 = 5;

    /// The service's answer to a request for an epoch. `first` is 0 if the request is refused.
    fn opened(current: i64, epoch: i64, first: i64) -> Vec<u8> {
        EpochOpened { client: 7, current, epoch, first, earlier: 2, executed: 3 }.encode().to_vec()
    }

    /// A client with this many messages, in an epoch whose first number is `first`.
    fn numbered_from(first: i64, messages: usize) -> Numbered {
        let mut numbered = Numbered::new(7, 4, RESEND);
        assert_eq!(numbered.on_message(&opened(0, EPOCH, first)), Answer::Nothing);
        for _ in 0..messages {
            numbered.submit(b"do").unwrap();
        }
        numbered
    }

    fn numbered(messages: usize) -> Numbered {
        numbered_from(1, messages)
    }

    /// Sends the messages that are due; returns `number` and `acknowledged` of each.
    fn sent(numbered: &mut Numbered, now: i64) -> Vec<(i64, i64)> {
        let mut sent = Vec::new();
        numbered.poll_send(Nanos(now), |message| {
            let (Marked { epoch, header }, payload) =
                Marked::<RequestHeader>::decode(message).unwrap();
            assert_eq!((epoch, header.client, payload), (EPOCH, 7, &b"do"[..]));
            sent.push((header.number, header.acknowledged));
            true
        });
        sent
    }

    fn answer(number: i64, status: AnswerStatus) -> [u8; MARKED_HEADER_LENGTH] {
        Marked { epoch: EPOCH, header: AnswerHeader { client: 7, number, status } }.encode()
    }

    /// Sends the requests for an epoch that are due; returns `current` of each.
    fn epoch_requests(numbered: &mut Numbered, now: i64) -> Vec<i64> {
        let mut requests = Vec::new();
        numbered.poll_send(Nanos(now), |message| {
            requests.push(OpenEpoch::decode(message).unwrap().current);
            true
        });
        requests
    }

    #[test]
    fn no_message_is_sent_before_the_process_has_an_epoch() {
        let mut numbered = Numbered::new(7, 4, RESEND);
        numbered.submit(b"do").unwrap();
        assert_eq!(epoch_requests(&mut numbered, 0), [0]);
        assert_eq!(
            (epoch_requests(&mut numbered, 99), epoch_requests(&mut numbered, 100)),
            (vec![], vec![0])
        );
        numbered.on_new_leader();
        assert_eq!(epoch_requests(&mut numbered, 101), [0]);
        assert_eq!(numbered.on_message(&opened(0, 4, 0)), Answer::Nothing);
        assert_eq!(epoch_requests(&mut numbered, 102), [4], "the name was used before");
        numbered.on_message(&opened(0, 4, 1));
        assert_eq!(numbered.epoch(), None, "an answer to an earlier request");
        numbered.on_message(&opened(4, EPOCH, 9));
        numbered.on_message(&opened(4, 8, 0));
        assert_eq!(numbered.epoch(), Some(EPOCH));
        assert_eq!(numbered.earlier(), Some(Earlier { epoch: 2, executed: 3 }));
        assert_eq!(sent(&mut numbered, 103), [(9, 8)]);
    }

    #[test]
    fn numbers_count_from_one_in_each_process() {
        let mut numbered = numbered_from(9, 1);
        assert_eq!(numbered.submit(b"do"), Ok(2));
        assert_eq!(sent(&mut numbered, 0), [(9, 8), (10, 8)]);
        let message = answer(10, AnswerStatus::Executed);
        assert_eq!(numbered.on_message(&message), Answer::Executed { number: 2, payload: b"" });
        let superseded = answer(10, AnswerStatus::Superseded);
        assert_eq!(numbered.on_message(&superseded), Answer::Forgotten { expected: 2 });
        assert!(numbered.is_superseded());
    }

    #[test]
    fn messages_are_sent_once_in_order_and_acknowledge_answers() {
        let mut numbered = numbered(2);
        assert_eq!(sent(&mut numbered, 0), [(1, 0), (2, 0)]);
        assert_eq!(sent(&mut numbered, 1), []);
        let message = answer(1, AnswerStatus::Executed);
        assert_eq!(numbered.on_message(&message), Answer::Executed { number: 1, payload: b"" });
        assert_eq!(numbered.on_message(&message), Answer::Nothing);
        numbered.submit(b"do").unwrap();
        assert_eq!(sent(&mut numbered, 2), [(3, 1)]);
    }

    #[test]
    fn unanswered_messages_are_sent_again_in_order_after_a_leader_change() {
        let mut numbered = numbered(3);
        assert_eq!(sent(&mut numbered, 0).len(), 3);
        numbered.on_message(&answer(2, AnswerStatus::Executed));
        assert!(numbered.unanswered().eq([(1, &b"do"[..]), (3, b"do")]));
        numbered.on_new_leader();
        assert_eq!(sent(&mut numbered, 1), [(1, 0), (3, 0)]);
    }

    #[test]
    fn a_message_whose_answer_was_lost_is_sent_again() {
        let mut numbered = numbered(2);
        assert_eq!(sent(&mut numbered, 0).len(), 2);
        numbered.on_message(&answer(2, AnswerStatus::Executed));
        assert_eq!(numbered.next_deadline(), RESEND);
        assert_eq!(sent(&mut numbered, 99), []);
        assert_eq!(sent(&mut numbered, 100), [(1, 0)]);
        numbered.on_message(&answer(1, AnswerStatus::Executed));
        assert_eq!((numbered.waiting(), numbered.next_deadline()), (0, Nanos::MAX));
    }

    #[test]
    fn messages_are_sent_again_from_the_number_that_the_service_expects() {
        let mut numbered = numbered(3);
        assert_eq!(sent(&mut numbered, 0).len(), 3);
        assert_eq!(numbered.on_message(&answer(2, AnswerStatus::Expected)), Answer::Nothing);
        assert_eq!(sent(&mut numbered, 1), [(2, 0), (3, 0)]);
    }

    #[test]
    fn a_forgotten_client_is_distinguished_from_a_gap() {
        let mut numbered = numbered(1);
        assert_eq!(sent(&mut numbered, 0).len(), 1);
        numbered.on_message(&answer(1, AnswerStatus::Executed));
        assert_eq!(numbered.on_message(&answer(1, AnswerStatus::Expected)), Answer::Nothing);
        let forgotten = answer(1, AnswerStatus::Forgotten);
        assert_eq!(numbered.on_message(&forgotten), Answer::Forgotten { expected: 1 });
        assert!(!numbered.is_superseded());
    }

    #[test]
    fn a_full_window_refuses_messages_and_back_pressure_delays_them() {
        let mut numbered = numbered(4);
        assert_eq!(numbered.submit(b"do"), Err(WindowFull(4)));
        let mut room = 2;
        let sent_count = numbered.poll_send(Nanos(0), |_| {
            room -= 1;
            room >= 0
        });
        assert_eq!((sent_count, numbered.in_flight()), (2, 2));
        assert_eq!(sent(&mut numbered, 1), [(3, 0), (4, 0)]);
        assert_eq!(sent(&mut numbered, 1), []);
    }

    #[test]
    fn a_discarded_message_leaves_no_gap_in_the_numbers() {
        let mut numbered = numbered(1);
        assert_eq!(sent(&mut numbered, 0), [(1, 0)]);
        assert_eq!(numbered.submit(b"too long"), Ok(2));
        assert_eq!(numbered.submit(b"do"), Ok(3));
        assert_eq!(numbered.discard_longer_than(2), Some((2, 8)));
        assert_eq!(numbered.discard_longer_than(2), None);
        assert_eq!(numbered.discard_longer_than(1), Some((3, 2)), "message 1 was sent already");
        assert_eq!(numbered.submit(b"do"), Ok(4));
        assert_eq!(sent(&mut numbered, 1), [(2, 0)]);
        let message = answer(2, AnswerStatus::Executed);
        assert_eq!(numbered.on_message(&message), Answer::Executed { number: 4, payload: b"" });
    }

    #[test]
    fn a_superseded_process_learns_the_number_that_submit_returned() {
        // Message 2 is discarded, so the service receives the messages 1, 3 and 4. It has executed
        // the first `executed` of them, and would execute `expected` next.
        for (executed, expected) in [(0, 1), (1, 3), (2, 4), (3, 5)] {
            let mut numbered = numbered_from(9, 1);
            numbered.submit(b"too long").unwrap();
            assert_eq!(numbered.discard_longer_than(2), Some((2, 8)));
            assert_eq!((numbered.submit(b"do"), numbered.submit(b"do")), (Ok(3), Ok(4)));
            assert_eq!(sent(&mut numbered, 0), [(9, 8), (10, 8), (11, 8)]);
            let superseded = answer(9 + executed, AnswerStatus::Superseded);
            assert_eq!(numbered.on_message(&superseded), Answer::Forgotten { expected });
            // The expected number stays the same if the service later forgets old epochs.
            let forgotten = answer(1, AnswerStatus::Forgotten);
            assert_eq!(numbered.on_message(&forgotten), Answer::Forgotten { expected });
        }
    }

    /// The next process compares the stored epoch with that of [`Earlier`], which is at least 1. So
    /// a stored epoch of 0 never matches.
    #[test]
    fn the_epoch_is_zero_after_a_message_was_discarded() {
        let mut numbered = Numbered::new(7, 4, RESEND);
        numbered.submit(b"too long").unwrap();
        numbered.discard_longer_than(2);
        assert_eq!(numbered.epoch(), None);
        numbered.on_message(&opened(0, EPOCH, 1));
        assert_eq!(numbered.epoch(), Some(0));
    }

    #[test]
    fn messages_to_other_clients_are_foreign() {
        let mut numbered = numbered(1);
        let other = AnswerHeader { client: 8, number: 1, status: AnswerStatus::Executed };
        assert_eq!(numbered.on_message(&other.encode()), Answer::Foreign);
        let other = Marked { epoch: EPOCH, header: other };
        assert_eq!(numbered.on_message(&other.encode()), Answer::Foreign);
        assert_eq!(numbered.on_message(b"short"), Answer::Foreign);
        let report = [&7_i64.to_le_bytes()[..], b"begins with the name of the client"].concat();
        assert_eq!(numbered.on_message(&report), Answer::Foreign);
    }
}
