//! [`Exchange`]: decides which bytes go to the cluster, and what the cluster's messages mean for
//! the callers. It does no I/O, and outlives sessions.

use cluster_client::OfferError;
use cluster_client::numbered::{Answer, Numbered, TooLongAnswer};
use cluster_client::reports::ReportReceiver;
use runtime::{Nanos, Work};
use wire::numbered::{
    AnswerHeader, AnswerStatus, MARKED_HEADER_LENGTH, Marked, NOT_NUMBERED, OpenEpoch,
};

use super::mailbox::WorkerEvent;
use super::message_queue::MessageQueue;
use super::resends::{RESEND_AFTER, Resends};
use super::{ConnectionError, Received};

/// Time until a message is offered again after back pressure. It grows to a quarter of the time
/// that the back pressure has lasted, so that waiting clients leave the cores to the members.
const BACK_PRESSURE_INTERVAL: Nanos = Nanos::from_millis(1);
const BACK_PRESSURE_INTERVAL_MAX: Nanos = Nanos::from_millis(100);
/// Before it sends numbered messages, the client asks the service to open an epoch (`OpenEpoch`).
/// If this many of these requests get an unrelated reply, the client concludes that the
/// service does not use numbered messages. One such reply is no proof: the service may greet each
/// new session.
const UNRELATED_REPLIES_MAX: u32 = 3;

pub(super) struct Exchange {
    /// Messages that the connection has accepted from callers. They wait here until they are
    /// offered to the cluster or put into the window of `numbering`.
    pub(super) unsent: MessageQueue,
    /// Events for the mailbox, in the order in which they occurred.
    pub(super) events: Vec<WorkerEvent>,
    /// `None` unless the connection receives the reports of a service's `Outbox`.
    pub(super) report_receiver: Option<ReportReceiver>,
    /// `None` if messages are sent without numbers.
    numbering: Option<Numbering>,
    /// Since when all offers are refused.
    refused_since: Option<Nanos>,
}

struct Numbering {
    /// The name by which the service knows this client.
    client: i64,
    window: usize,
    numbered: Numbered,
    resends: Resends,
    /// See [`Numbered::attach_to`].
    session_id: Option<i64>,
    allows_batches: bool,
    /// The replies to attachments in this leadership term: first to the session, then to the
    /// farewell.
    attachment_replies: u32,
    /// How many messages were submitted, under all names of this client.
    submitted: u64,
    /// How many of them were submitted under earlier names. `numbered` counts from 1 for each name.
    number_offset: u64,
    /// `None` once the service has shown that it uses numbered messages.
    handshake: Option<Handshake>,
}

#[derive(Default)]
struct Handshake {
    /// Whether no message has arrived since the last request for an epoch.
    awaits_reply: bool,
    unrelated_replies: u32,
}

impl Exchange {
    pub(super) fn without_numbers() -> Self {
        Self {
            unsent: MessageQueue::default(),
            events: Vec::new(),
            report_receiver: None,
            numbering: None,
            refused_since: None,
        }
    }

    /// `client` must be a random number: it is the name of this client.
    pub(super) fn with_numbers(client: i64, window: usize) -> Self {
        let numbering = Numbering {
            client,
            window,
            numbered: Numbered::new(client, window, RESEND_AFTER),
            resends: Resends::NEW,
            session_id: None,
            allows_batches: false,
            attachment_replies: 0,
            submitted: 0,
            number_offset: 0,
            handshake: Some(Handshake::default()),
        };
        Self { numbering: Some(numbering), ..Self::without_numbers() }
    }

    /// Whether the service is known to understand the messages of this exchange.
    pub(super) fn is_ready(&self) -> bool {
        self.numbering.as_ref().is_none_or(|numbering| numbering.handshake.is_none())
    }

    /// How many bytes the exchange adds to each message.
    pub(super) const fn header_length(&self) -> usize {
        if self.numbering.is_some() { MARKED_HEADER_LENGTH } else { 0 }
    }

    /// Marks all unanswered messages to be sent again. Called for each new session and leadership
    /// term, with the session that the client may name to the service.
    pub(super) fn on_new_leader(&mut self, session_id: Option<i64>, allows_batches: bool) {
        if let Some(report_receiver) = &mut self.report_receiver {
            report_receiver.on_new_leader();
        }
        if let Some(numbering) = &mut self.numbering {
            (numbering.session_id, numbering.attachment_replies) = (session_id, 0);
            numbering.resends = Resends::NEW;
            numbering.numbered.on_new_leader();
            numbering.numbered.attach_to(session_id);
            numbering.allows_batches = allows_batches;
            numbering.numbered.allow_batches(allows_batches);
        }
    }

    /// The last message of the connection: its name is random, so nobody will use it again.
    pub(super) fn farewell(&self) -> Option<impl AsRef<[u8]> + use<>> {
        self.numbering.as_ref()?.numbered.farewell()
    }

    /// Whether the service has executed the [farewell](Exchange::farewell).
    pub(super) fn has_left(&self) -> bool {
        self.numbering.as_ref().is_none_or(|it| it.attachment_replies >= 2)
    }

    /// Offers the messages that are due, until `offer` refuses one.
    ///
    /// # Errors
    /// A message is too long, because the cluster lowered its length limit after the connection had
    /// accepted the message.
    pub(super) fn send(
        &mut self,
        now: Nanos,
        mut offer: impl FnMut(&[u8]) -> Result<(), OfferError>,
    ) -> Result<Work, ConnectionError> {
        let mut refusal = None;
        let mut try_offer = |message: &[u8]| {
            refusal = offer(message).err();
            refusal.is_none()
        };
        let mut work = Work::NONE;
        if self.is_ready()
            && let Some(report_receiver) = &mut self.report_receiver
        {
            work = report_receiver.poll_send(now, &mut try_offer);
        }
        if let Some(numbering) = &mut self.numbering {
            work = work.and(numbering.send(&mut self.unsent, now, try_offer));
        } else {
            while self.unsent.front().is_some_and(&mut try_offer) {
                self.unsent.pop_front();
                self.events.push(WorkerEvent::Offered);
                work.done += 1;
            }
        }
        self.refused_since.take_if(|_| refusal.is_none() || work.done > 0);
        match refusal {
            None => Ok(work),
            Some(error @ OfferError::MessageTooLong { .. }) => {
                Err(ConnectionError::Failed(format!("the cluster has lowered its limit: {error}")))
            }
            Some(_) => {
                let lasted = now - *self.refused_since.get_or_insert(now);
                let interval =
                    Nanos(lasted.0 / 4).clamp(BACK_PRESSURE_INTERVAL, BACK_PRESSURE_INTERVAL_MAX);
                Ok(Work::done(work.done).due(now + interval))
            }
        }
    }

    /// Handles a message of the service.
    ///
    /// # Errors
    /// The message shows that the service does not fit the options of the connection.
    pub(super) fn on_message(
        &mut self,
        timestamp: i64,
        message: &[u8],
    ) -> Result<(), ConnectionError> {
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
                let number = numbering.number_offset + number.cast_unsigned();
                let answer = Received::Answer { number, payload: payload.into() };
                self.events.push(WorkerEvent::Received(answer));
            }
            Answer::Foreign if numbering.is_for_earlier_name(message) => {}
            Answer::Foreign => self.events.push(foreign()),
            Answer::Forgotten { .. } => numbering.continue_under_new_name(&mut self.events),
            Answer::Nothing => {
                let answer =
                    AnswerHeader::decode(message).filter(|it| it.0.client == numbering.client);
                if answer.is_some_and(|(header, _)| header.status == AnswerStatus::Expected) {
                    self.events.push(WorkerEvent::Refused);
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

impl Numbering {
    fn send(
        &mut self,
        unsent: &mut MessageQueue,
        now: Nanos,
        offer: impl FnMut(&[u8]) -> bool,
    ) -> Work {
        while unsent.front().is_some_and(|message| self.numbered.submit(message).is_ok()) {
            unsent.pop_front();
            self.submitted += 1;
        }
        let answered = self.submitted - self.numbered.waiting() as u64;
        self.numbered.postpone_resends(self.resends.earliest(answered, now));
        let is_overdue = self.numbered.next_deadline() <= now;
        let sent = self.numbered.poll_send(now, offer);
        if is_overdue && self.handshake.is_none() && self.numbered.next_deadline() > now {
            self.resends.on_resent(now);
        }
        if let Some(handshake) = &mut self.handshake {
            handshake.awaits_reply |= sent > 0;
        }
        Work::done(sent).due(self.numbered.next_deadline())
    }

    /// Ends the handshake if `message` shows whether the service uses numbered messages.
    fn check_handshake(&mut self, message: &[u8]) -> Result<(), ConnectionError> {
        let Some(handshake) = &mut self.handshake else { return Ok(()) };
        // A service with the first version of the message format refuses to open an epoch.
        let is_first_version = AnswerHeader::decode(message).is_some_and(|(header, _)| {
            header.client == self.client && header.status == AnswerStatus::Forgotten
        });
        if self.numbered.epoch().is_some() || is_first_version {
            self.handshake = None;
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
        // A random name plus 1 is as unlikely to be in use as another random name.
        self.client = self.client.wrapping_add(1);
        self.numbered = Numbered::new(self.client, self.window, RESEND_AFTER);
        self.numbered.attach_to(self.session_id);
        self.numbered.allow_batches(self.allows_batches);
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
        let sent = exchange.send(Nanos(0), |message| {
            match service.admit(message) {
                Admission::Execute { header, payload } => {
                    replies.push(service.answer(header, payload).to_vec());
                }
                Admission::Reply(reply) => replies.push(reply.to_vec()),
                Admission::Ignore => {}
            }
            Ok(())
        });
        assert!(sent.is_ok());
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
            Received::Unanswered { number: 1 },
            Received::Unanswered { number: 2 },
            Received::Answer { number: 3, payload: b"c".to_vec() },
        ];
        assert_eq!(exchange.events, expected.map(WorkerEvent::Received));
    }

    #[test]
    fn only_repeated_unrelated_replies_show_that_a_service_does_not_use_numbered_messages() {
        let mut exchange = Exchange::with_numbers(77, 2);
        let mut greet_twice = |second| {
            assert_eq!(exchange.send(Nanos::from_secs(second), |_| Ok(())).unwrap().done, 1);
            (0..2).try_for_each(|_| exchange.on_message(0, b"hello"))
        };
        assert_eq!((greet_twice(0), greet_twice(1)), (Ok(()), Ok(())));
        assert!(matches!(greet_twice(2), Err(ConnectionError::ServiceNotNumbered { .. })));
    }

    #[test]
    fn a_service_with_the_first_message_format_is_accepted() {
        let mut exchange = Exchange::with_numbers(77, 2);
        let refusal = AnswerHeader { client: 77, number: 1, status: AnswerStatus::Forgotten };
        assert_eq!(exchange.on_message(0, &refusal.encode()), Ok(()));
        assert!(exchange.is_ready());
    }

    #[test]
    fn offers_become_rare_while_back_pressure_lasts_and_frequent_once_one_is_taken() {
        let (mut exchange, mut now, mut passes) = (Exchange::without_numbers(), Nanos(0), 0);
        (0..2).for_each(|_| exchange.unsent.push_back(b"message"));
        while now < Nanos::from_secs(10) {
            now = exchange.send(now, |_| Err(OfferError::BackPressured)).unwrap().next_deadline;
            passes += 1;
        }
        assert!((100..130).contains(&passes), "{passes}");
        let mut results = [Ok(()), Err(OfferError::BackPressured)].into_iter();
        let work = exchange.send(now, |_| results.next().unwrap()).unwrap();
        assert_eq!((work.done, work.next_deadline), (1, now + BACK_PRESSURE_INTERVAL));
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
            let sent = exchange.send(Nanos::from_millis(500 * tick), |message| {
                messages.push(message.to_vec());
                times.push(500 * tick);
                Ok(())
            });
            assert!(sent.is_ok());
        }
        assert_eq!(times, [0, 0, 0, 0, 0, 3_000, 5_000, 9_000, 13_000]);
    }
}
