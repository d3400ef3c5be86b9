//! [`Exchange`]: decides which bytes go to the cluster, and what the cluster's messages mean for
//! the callers. It does no I/O, and outlives sessions.

use cluster_client::ClusterClient;
use cluster_client::numbered::{Answer, Numbered, TooLongAnswer, on_marked, rename, sends_batches};
use cluster_client::reports::ReportReceiver;
use cluster_client::session_loop::Messages;
use runtime::{Nanos, Work};
use wire::numbered::connections::{Ended, HEARTBEATS_PER_TIMEOUT, Heartbeat};
use wire::numbered::{
    AnswerHeader, AnswerStatus, EpochOpened, MARKED_HEADER_LENGTH, Marked, NOT_NUMBERED, OpenEpoch,
    answers, window,
};

use super::calls::Payload;
use super::mailbox::WorkerEvent;
use super::message_queue::MessageQueue;
use super::pace::Pace;
use super::{ConnectionError, Received};

/// Time until a message without an answer is sent again.
const RESEND_AFTER: Nanos = Nanos::from_secs(1);
/// With so many messages in flight, the client asks the service for its window. That may give the
/// log a format, so it asks only where its batches have made the log useless for Aeron already.
const CROWDED: usize = window::NARROW_WINDOW / 8 * 7;
/// Until format 9 is in force, it repeats that question after this time.
const QUESTION_INTERVAL: Nanos = Nanos::from_millis(250);
/// Before it sends numbered messages, the client asks the service to open an epoch (`OpenEpoch`).
/// If this many of these requests get an unrelated reply, the client concludes that the
/// service does not use numbered messages. One such reply is no proof: the service may greet each
/// new session.
const UNRELATED_REPLIES_MAX: u32 = 3;

pub(crate) struct Exchange {
    /// Messages that the connection has accepted from callers. They wait here until they are
    /// offered to the cluster or put into the window of `numbering`.
    pub(crate) unsent: MessageQueue,
    /// Events for the mailbox, in the order in which they occurred.
    pub(crate) events: Vec<WorkerEvent>,
    /// `None` unless the connection receives the reports of a service's `Outbox`.
    pub(crate) report_receiver: Option<ReportReceiver>,
    /// `None` if messages are sent without numbers.
    numbering: Option<Numbering>,
    /// Whether callers have the connection, and so are told of each new session.
    pub(crate) is_open: bool,
    /// See [`ConnectionAgent::mute_reports`](crate::agent::ConnectionAgent::mute_reports).
    pub(crate) are_reports_muted: bool,
}

struct Numbering {
    /// The name by which the service knows this client.
    client: i64,
    numbered: Numbered,
    /// `None` if the user has chosen the window.
    pace: Option<Pace>,
    /// The replies to attachments in this leadership term: first to the session, then to the
    /// farewell.
    attachment_replies: u32,
    /// How many messages were submitted, under all names of this client.
    submitted: u64,
    /// How many of them were submitted under earlier names. `numbered` counts from 1 for each name.
    number_offset: u64,
    /// `None` once the service has shown that it uses numbered messages.
    handshake: Option<Handshake>,
    /// When it may ask for the service's window; [`Nanos::MAX`] once it knows that.
    question_due: Nanos,
    /// The chosen time of silence in milliseconds, and when the next heartbeat is due.
    heartbeats: Option<(u32, Nanos)>,
    /// Once the service has ended the connection, only the messages in the window are sent. Their
    /// answers tell which of them were executed.
    is_disconnected: bool,
}

#[derive(Default)]
struct Handshake {
    /// Whether no message has arrived since the last request for an epoch.
    awaits_reply: bool,
    /// Counted for each leader and session, because each may bring a greeting.
    unrelated_replies: u32,
}

impl Exchange {
    pub(crate) fn without_numbers() -> Self {
        Self {
            unsent: MessageQueue::default(),
            events: Vec::new(),
            report_receiver: None,
            numbering: None,
            is_open: false,
            are_reports_muted: false,
        }
    }

    /// `client` must be a random number: it is the name of this client.
    pub(crate) fn with_numbers(client: i64, window: usize) -> Self {
        let numbering = Numbering {
            client,
            numbered: Numbered::new(client, window, RESEND_AFTER),
            pace: None,
            attachment_replies: 0,
            submitted: 0,
            number_offset: 0,
            handshake: Some(Handshake::default()),
            question_due: Nanos(i64::MIN),
            heartbeats: None,
            is_disconnected: false,
        };
        Self { numbering: Some(numbering), ..Self::without_numbers() }
    }

    /// For a connection with an automatic window.
    pub(crate) fn paced(mut self, is_paced: bool) -> Self {
        self.numbering.iter_mut().for_each(|it| it.pace = is_paced.then(Pace::new));
        self
    }

    /// For a connection that has chosen after how much silence it ends.
    pub(crate) fn with_heartbeats(mut self, timeout_ms: Option<u32>) -> Self {
        let heartbeats = timeout_ms.map(|it| (it, Nanos(i64::MIN)));
        self.numbering.iter_mut().for_each(|it| it.heartbeats = heartbeats);
        self
    }

    /// Whether the service has ended the connection, and has answered all that it was sent.
    pub(crate) fn is_disconnected(&self) -> bool {
        self.numbering.as_ref().is_some_and(|it| it.is_disconnected && it.numbered.waiting() == 0)
    }

    /// Whether the service is known to understand the messages of this exchange.
    pub(crate) fn is_ready(&self) -> bool {
        self.numbering.as_ref().is_none_or(|numbering| numbering.handshake.is_none())
    }

    /// How many bytes the exchange adds to each message.
    pub(crate) const fn header_length(&self) -> usize {
        if self.numbering.is_some() { MARKED_HEADER_LENGTH } else { 0 }
    }

    /// The last message of the connection: its name is random, so nobody will use it again.
    pub(crate) fn farewell(&self) -> Option<impl AsRef<[u8]> + use<>> {
        self.numbering.as_ref()?.numbered.farewell()
    }

    /// Whether the service has executed the [farewell](Exchange::farewell).
    pub(crate) fn has_left(&self) -> bool {
        self.numbering.as_ref().is_none_or(|it| it.attachment_replies >= 2)
    }

    /// Handles a message of the service.
    ///
    /// # Errors
    /// The message shows that the service does not fit the options of the connection.
    pub(crate) fn on_message(
        &mut self,
        timestamp: i64,
        message: &[u8],
    ) -> Result<(), ConnectionError> {
        if let Some((numbering, joined)) = self.numbering.as_mut().zip(answers::decode(message)) {
            for (marked, payload) in joined {
                if let Answer::Executed { number, payload } =
                    on_marked(&mut numbering.numbered, marked, payload)
                {
                    self.events.push(numbering.answer_event(number, payload));
                }
            }
            return Ok(());
        }
        if self.numbering.is_none() && message == NOT_NUMBERED {
            return Err(ConnectionError::ServiceNeedsNumbers);
        }
        if let Some(report_receiver) = &mut self.report_receiver
            && super::reports::on_message(report_receiver, message, &mut self.events)?
        {
            return Ok(());
        }
        let foreign =
            || WorkerEvent::Received(Received::Message { timestamp, payload: message.into() });
        let Some(numbering) = &mut self.numbering else {
            self.events.push(foreign());
            return Ok(());
        };
        let is_attachment_reply = message.len() == MARKED_HEADER_LENGTH
            && Marked::<AnswerHeader>::decode(message).is_some_and(|(it, _)| it.epoch == i64::MAX);
        numbering.attachment_replies += u32::from(is_attachment_reply);
        match numbering.numbered.on_message(message) {
            Answer::Executed { number, payload } => {
                self.events.push(numbering.answer_event(number, payload));
            }
            Answer::Foreign if numbering.is_for_earlier_name(message) => {}
            Answer::Foreign => self.events.push(foreign()),
            Answer::Forgotten { .. } => numbering.continue_under_new_name(&mut self.events),
            Answer::Nothing => {
                let answer =
                    AnswerHeader::decode(message).filter(|it| it.0.client == numbering.client);
                if answer.is_some_and(|(header, _)| header.status == AnswerStatus::Expected) {
                    self.events.push(WorkerEvent::Refused);
                } else if let Some(limit) = window::of_answer(message) {
                    numbering.question_due = Nanos::MAX;
                    self.events.push(WorkerEvent::Window(limit));
                } else if let Some(Ended { epoch, .. }) = Ended::decode(message) {
                    numbering.is_disconnected |= numbering.numbered.epoch() == Some(epoch);
                }
                if let Some(TooLongAnswer { number, length, max, .. }) =
                    numbering.numbered.take_too_long_answer()
                {
                    let number = numbering.number_offset + number.cast_unsigned();
                    let received = Received::AnswerTooLong { number, length, max };
                    self.events.push(WorkerEvent::Received(received));
                }
            }
        }
        numbering.check_handshake(message)
    }
}

impl Messages for Exchange {
    fn on_new_leader(&mut self, cluster: &ClusterClient, is_new_session: bool) {
        if let Some(report_receiver) = &mut self.report_receiver {
            report_receiver.on_new_leader();
        }
        if let Some(numbering) = &mut self.numbering {
            numbering.attachment_replies = 0;
            numbering.heartbeats.iter_mut().for_each(|it| it.1 = Nanos(i64::MIN));
            numbering.handshake.iter_mut().for_each(|it| *it = Handshake::default());
            numbering.pace.iter_mut().for_each(Pace::on_new_leader);
            Messages::on_new_leader(&mut numbering.numbered, cluster, is_new_session);
        }
        self.events.extend(cluster.log_identity().map(WorkerEvent::LogIdentity));
        if let Some(session_id) = cluster.session_id().filter(|_| is_new_session && self.is_open) {
            self.events.push(WorkerEvent::Received(Received::NewSession { session_id }));
        }
    }

    fn send_due(&mut self, now: Nanos, mut offer: impl FnMut(&[u8]) -> bool) -> Work {
        let mut work = Work::NONE;
        if self.is_ready()
            && !self.are_reports_muted
            && let Some(report_receiver) = &mut self.report_receiver
        {
            work = report_receiver.poll_send(now, &mut offer);
        }
        if let Some(numbering) = &mut self.numbering {
            return work.and(numbering.send(&mut self.unsent, now, offer));
        }
        while self.unsent.front().is_some_and(&mut offer) {
            self.unsent.pop_front();
            self.events.push(WorkerEvent::Offered);
            work.done += 1;
        }
        work
    }
}

impl Numbering {
    fn send(
        &mut self,
        unsent: &mut MessageQueue,
        now: Nanos,
        mut offer: impl FnMut(&[u8]) -> bool,
    ) -> Work {
        let heartbeat = self.send_heartbeat(now, &mut offer);
        if self.numbered.waiting() >= CROWDED
            && now >= self.question_due
            && sends_batches(&self.numbered)
            && offer(&window::question(self.client))
        {
            self.question_due = now + QUESTION_INTERVAL;
        }
        self.pace.iter_mut().for_each(|it| it.on_unanswered(self.numbered.waiting(), now));
        while let Some(message) = unsent.front().filter(|_| !self.is_disconnected)
            && self.pace.as_mut().is_none_or(Pace::admits)
            && self.numbered.submit(message).is_ok()
        {
            self.pace.iter_mut().for_each(|it| it.on_sent(message.len(), now));
            unsent.pop_front();
            self.submitted += 1;
        }
        let work = self.numbered.send_due(now, offer);
        if let Some(handshake) = &mut self.handshake {
            handshake.awaits_reply |= work.done > 0;
        }
        let holding = self.pace.as_ref().filter(|_| unsent.front().is_some());
        holding.map_or(work, |pace| work.due(pace.slow_at())).and(heartbeat)
    }

    fn send_heartbeat(&mut self, now: Nanos, offer: impl FnOnce(&[u8]) -> bool) -> Work {
        let (Some((timeout_ms, due)), Some(epoch)) = (&mut self.heartbeats, self.numbered.epoch())
        else {
            return Work::NONE;
        };
        if now < *due {
            return Work::NONE.due(*due);
        }
        let (client, timeout_ms) = (self.client, *timeout_ms);
        let is_sent = offer(&Heartbeat { client, epoch, timeout_ms }.encode());
        let pause = if is_sent { timeout_ms / HEARTBEATS_PER_TIMEOUT } else { 1 };
        *due = now + Nanos::from_millis(pause.into());
        Work::done(is_sent.into()).due(*due)
    }

    #[inline]
    fn answer_event(&self, number: i64, payload: &[u8]) -> WorkerEvent {
        WorkerEvent::Answer(self.number_offset + number.cast_unsigned(), Payload::from(payload))
    }

    /// Ends the handshake if `message` shows whether the service uses numbered messages.
    fn check_handshake(&mut self, message: &[u8]) -> Result<(), ConnectionError> {
        let Some(handshake) = &mut self.handshake else { return Ok(()) };
        if self.numbered.epoch().is_some() {
            self.handshake = None;
            return Ok(());
        }
        // The service refuses a request that is repeated after its answer was lost.
        if EpochOpened::decode(message).is_some_and(|it| it.client == self.client) {
            *handshake = Handshake::default();
            return Ok(());
        }
        handshake.unrelated_replies += u32::from(std::mem::take(&mut handshake.awaits_reply));
        let evidence = if OpenEpoch::decode(message).is_some_and(|it| it.client == self.client) {
            "it sent the client's opening message back"
        } else if handshake.unrelated_replies >= UNRELATED_REPLIES_MAX {
            "it replies to the client's opening message with other data"
        } else {
            return Ok(());
        };
        Err(ConnectionError::ServiceNotNumbered { evidence })
    }

    /// Reports the messages in the window as unanswered, because the service no longer knows which
    /// of them it has executed. Then gives this client a new name, so that late refusals of those
    /// messages cannot affect later ones.
    fn continue_under_new_name(&mut self, events: &mut Vec<WorkerEvent>) {
        events.extend(self.numbered.unanswered().map(|(number, _)| {
            let number = self.number_offset + number.cast_unsigned();
            WorkerEvent::Received(Received::Unanswered { number })
        }));
        self.number_offset = self.submitted;
        // The next name would be another connection, which its caller does not expect.
        self.is_disconnected |= self.heartbeats.is_some();
        // A random name plus 1 is as unlikely to be in use as another random name.
        self.client = self.client.wrapping_add(1);
        rename(&mut self.numbered, self.client);
    }

    /// Whether `message` is a late refusal of a message that was sent under the previous name.
    fn is_for_earlier_name(&self, message: &[u8]) -> bool {
        self.number_offset > 0
            && AnswerHeader::decode(message)
                .is_some_and(|(header, _)| header.client == self.client.wrapping_sub(1))
    }
}

#[cfg(test)]
mod tests {
    use cluster_service::{Admission, Deduplication};

    use super::*;

    /// Lets `exchange` send its messages to an echo service, and passes the replies to `exchange`.
    /// `service` is the state of that service.
    fn round_trip(exchange: &mut Exchange, service: &mut Deduplication) {
        let mut replies = Vec::new();
        let _ = exchange.send_due(Nanos(0), |message| {
            match service.admit(message) {
                Admission::Execute { header, payload } => {
                    replies.push(service.answer(header, payload).to_vec());
                }
                Admission::Reply(reply) => replies.push(reply.to_vec()),
                Admission::Ignore => {}
            }
            true
        });
        replies.iter().for_each(|reply| exchange.on_message(0, reply).unwrap());
    }

    #[test]
    fn a_forgotten_client_reports_its_window_as_unanswered_and_continues_with_the_next_number() {
        let mut exchange = Exchange::with_numbers(77, 2);
        round_trip(&mut exchange, &mut Deduplication::default());
        assert!(exchange.is_ready());
        [b"a", b"b", b"c"].into_iter().for_each(|message| exchange.unsent.push_back(message));
        let mut empty_service = Deduplication::default();
        (0..3).for_each(|_| round_trip(&mut exchange, &mut empty_service));
        let expected = [
            WorkerEvent::Received(Received::Unanswered { number: 1 }),
            WorkerEvent::Received(Received::Unanswered { number: 2 }),
            WorkerEvent::Answer(3, Payload::from(b"c")),
        ];
        assert_eq!(exchange.events, expected);
    }

    #[test]
    fn only_repeated_unrelated_replies_show_that_a_service_does_not_use_numbered_messages() {
        let mut exchange = Exchange::with_numbers(77, 2);
        let mut greet_twice = |second| {
            assert_eq!(exchange.send_due(Nanos::from_secs(second), |_| true).done, 1);
            (0..2).try_for_each(|_| exchange.on_message(0, b"hello"))
        };
        assert_eq!((greet_twice(0), greet_twice(1)), (Ok(()), Ok(())));
        assert!(matches!(greet_twice(2), Err(ConnectionError::ServiceNotNumbered { .. })));
    }

    #[test]
    fn refusals_of_an_epoch_are_no_unrelated_replies() {
        let mut exchange = Exchange::with_numbers(77, 2);
        for current in 0..5 {
            assert_eq!(exchange.send_due(Nanos(0), |_| true).done, 1);
            let epoch = current + 1;
            let refusal =
                EpochOpened { client: 77, current, epoch, first: 0, earlier: 0, executed: 0 };
            assert_eq!(exchange.on_message(0, &refusal.encode()), Ok(()));
        }
    }

    #[test]
    fn messages_are_repeated_only_once_answers_have_stopped_and_then_more_and_more_rarely() {
        let (mut exchange, mut service) = (Exchange::with_numbers(77, 8), Deduplication::default());
        round_trip(&mut exchange, &mut service);
        (0..5).for_each(|_| exchange.unsent.push_back(b"message"));
        let (mut messages, mut times) = (Vec::new(), Vec::new());
        for tick in 0..28 {
            // The first four messages are answered half a second apart.
            if (1..=4).contains(&tick) {
                let message: Vec<u8> = messages.remove(0);
                let Admission::Execute { header, .. } = service.admit(&message) else { panic!() };
                exchange.on_message(0, service.answer(header, b"")).unwrap();
            }
            let _ = exchange.send_due(Nanos::from_millis(500 * tick), |message| {
                messages.push(message.to_vec());
                times.push(500 * tick);
                true
            });
        }
        assert_eq!(times, [0, 0, 0, 0, 0, 3_000, 5_000, 9_000, 13_000]);
    }
}
