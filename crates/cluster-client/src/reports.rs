//! [`ReportReceiver`]: receives each report of a service once and in order. A report is a numbered
//! message to a client. The service keeps each report in its `Outbox` until the client acknowledges
//! the report (docs/services/reports.md).
//!
//! The service does not know which of its messages were lost. So the receiver asks the service to
//! resend all reports that follow the last one received. It asks in each new session and leadership
//! term, and after a gap in the numbers. It also asks after one second without a report, in case
//! the newest reports were lost.
//!
//! A restored cluster gives old numbers to new reports. So the receiver first asks each leader
//! whether its history has sent the last report received, and until then neither takes nor
//! acknowledges any.

use std::fmt;
use std::str::FromStr;

use runtime::{Nanos, Work};
use wire::numbered::NOT_NUMBERED;
use wire::numbered::reports::{
    Acknowledgement, DeliveryState, ReportCheck, ReportHeader, ReportStatus, checksum,
};

use crate::client::ClusterClient;

/// The receiver asks for reports again after this time without progress.
const RESEND_TIMEOUT: Nanos = Nanos::from_secs(1);
/// Minimum time between two messages to the service, each of which is appended to the log.
const SEND_INTERVAL: Nanos = Nanos::from_millis(10);
/// Once this many processed reports are unacknowledged, the receiver acknowledges them without
/// waiting for `SEND_INTERVAL`, because the service stops sending when too many reports are
/// unacknowledged.
const ACKNOWLEDGEMENT_BATCH: i64 = 64;

/// Where a recipient is in its reports. Store its text, such as `42-9f03c1aa`, with what the
/// reports up to there have caused.
///
/// A history refuses the cursor unless it has sent a report with this number, and that has this
/// checksum. A bare number is a cursor without a checksum.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReportCursor {
    number: u64,
    checksum: Option<u32>,
}

impl ReportCursor {
    /// The cursor after this report.
    #[must_use]
    pub fn after(number: u64, payload: &[u8]) -> Self {
        Self { number, checksum: Some(checksum(payload)) }
    }

    /// The number of the report before this cursor.
    #[must_use]
    pub const fn number(&self) -> u64 {
        self.number
    }
}

impl From<u64> for ReportCursor {
    fn from(number: u64) -> Self {
        Self { number, checksum: None }
    }
}

impl fmt::Display for ReportCursor {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}", self.number)?;
        self.checksum.map_or(Ok(()), |it| write!(formatter, "-{it:08x}"))
    }
}

impl FromStr for ReportCursor {
    type Err = InvalidCursor;

    fn from_str(text: &str) -> Result<Self, InvalidCursor> {
        let text = text.trim_start_matches('\u{feff}').trim();
        let (number, checksum) = match text.split_once('-') {
            Some((number, it)) if it.len() == 8 => (number, Some(u32::from_str_radix(it, 16))),
            _ => (text, None),
        };
        let parts = number.parse().ok().zip(checksum.transpose().ok());
        parts.map(|(number, checksum)| Self { number, checksum }).ok_or(InvalidCursor)
    }
}

/// A text is no [`ReportCursor`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected the number of a report, or a cursor such as 42-9f03c1aa")]
pub struct InvalidCursor;

/// The client's part of an `Outbox`, for one recipient. A recipient is a number that the
/// application chooses, such as the id of an account. The receiver never blocks.
///
/// Pass each message of the service to [`ReportReceiver::on_message`], call
/// [`ReportReceiver::acknowledge`] for processed reports, and call [`ReportReceiver::do_work`] in a
/// loop.
#[derive(Clone, Debug)]
pub struct ReportReceiver {
    recipient: i64,
    /// Number of the last report that the caller got, either as a `Report` event or as part of a
    /// `Lost` event; 0 before the first report.
    received: i64,
    /// Of that report, if it is known.
    checksum: Option<u32>,
    /// Whether the present leader's history is known to have sent that report.
    is_checked: bool,
    /// The requests for a [`ReportCheck`] that have no answer.
    open_questions: u32,
    processed: i64,
    /// The value of `processed` that was last sent to the service.
    acknowledged: i64,
    resend: Resend,
    /// Whether a report has arrived since the last [`ReportReceiver::poll_send`].
    has_progressed: bool,
    resend_deadline: Nanos,
    next_send: Nanos,
    /// Ids of the session and the leadership term in the last [`ReportReceiver::do_work`].
    session_and_term: Option<(i64, i64)>,
    failure: Option<ReportError>,
}

/// The state of the request to send reports again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Resend {
    NotNeeded,
    Due,
    /// The request was sent. Until the service's status arrives, further gaps cause no new request,
    /// because they result from the same loss.
    Requested,
}

/// A message of the service, as [`ReportReceiver::on_message`] decodes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[allow(missing_docs)] // The comment of each variant explains its fields.
pub enum ReportEvent<'a> {
    /// The next report. Acknowledge `number` once it is processed.
    Report { number: i64, payload: &'a [u8] },
    /// The service no longer has the next `count` reports, which end with the number `last`.
    /// Acknowledge `last` once the loss is handled.
    Lost { count: i64, last: i64 },
    /// The receiver has consumed the message, for example a report that arrived twice.
    Nothing,
    /// The message does not concern this recipient's reports.
    Foreign,
}

/// Why a [`ReportReceiver`] gets no more reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
#[allow(missing_docs)] // The message of each variant explains it.
pub enum ReportError {
    #[error("a client that connected later receives the reports of recipient {recipient}")]
    Superseded { recipient: i64 },
    #[error(
        "this history has not sent report {number} to recipient {recipient}: the cluster was \
         restored or is another one, or reports_after is wrong; no report was deleted, and a \
         client without reports_after gets them all"
    )]
    UnknownNumber { recipient: i64, number: i64 },
    #[error(
        "the service refuses recipient {recipient}: this client is not allowed to receive its \
         reports, or the outbox has too many recipients"
    )]
    Refused { recipient: i64 },
    #[error("the service sends no reports: it must pass its messages to Outbox::on_message")]
    NoOutbox,
    /// Only a `ClusterConnection` returns this, and only until that report is acknowledged.
    #[error(
        "later reports wait for report {number}, which could not be decoded, or whose thread or \
         task has not called receive again: call acknowledge({number}) once it is handled"
    )]
    Unhandled { number: u64 },
}

impl ReportReceiver {
    /// Receives the reports of `recipient` that follow the number `after`. With 0, begins with the
    /// first report that no client has acknowledged.
    #[must_use]
    pub fn new(recipient: i64, after: i64) -> Self {
        Self::at(recipient, after.max(0).cast_unsigned().into())
    }

    /// Like [`ReportReceiver::new`], from a cursor.
    #[must_use]
    pub fn at(recipient: i64, cursor: ReportCursor) -> Self {
        let after = i64::try_from(cursor.number).unwrap_or(i64::MAX);
        Self {
            recipient,
            received: after,
            checksum: cursor.checksum,
            is_checked: after == 0,
            open_questions: 0,
            processed: after,
            acknowledged: after,
            resend: Resend::Due,
            has_progressed: false,
            resend_deadline: Nanos::MAX,
            next_send: Nanos(i64::MIN),
            session_and_term: None,
            failure: None,
        }
    }

    /// Handles a message of the service.
    ///
    /// # Errors
    /// The message shows that this receiver gets no more reports. The receiver sends nothing from
    /// then on.
    pub fn on_message<'a>(&mut self, message: &'a [u8]) -> Result<ReportEvent<'a>, ReportError> {
        let recipient = self.recipient;
        if let Some((header, payload)) = ReportHeader::decode(message)
            && header.recipient == recipient
        {
            return Ok(self.on_report(header.number, payload));
        }
        if let Some(check) = ReportCheck::decode(message).filter(|it| it.recipient == recipient) {
            return self.on_check(check);
        }
        let failure = match ReportStatus::decode(message).filter(|it| it.recipient == recipient) {
            Some(status) => match status.state {
                DeliveryState::Delivering => return Ok(self.on_status(status)),
                DeliveryState::Superseded => ReportError::Superseded { recipient },
                // So a leader of an earlier Coracle answers a question. It cannot tell more.
                DeliveryState::UnknownNumber if self.open_questions > 0 => {
                    let number = self.received;
                    let check = ReportCheck { recipient, number, sent: number, checksum: None };
                    return self.on_check(check);
                }
                DeliveryState::UnknownNumber => {
                    ReportError::UnknownNumber { recipient, number: self.received }
                }
                _ => ReportError::Refused { recipient },
            },
            None if self.shows_missing_outbox(message) => ReportError::NoOutbox,
            None => return Ok(ReportEvent::Foreign),
        };
        Err(*self.failure.insert(failure))
    }

    /// Marks the reports up to `number` as processed. Once the acknowledgement reaches the service,
    /// the service can delete these reports and send more.
    pub fn acknowledge(&mut self, number: i64) {
        self.processed = self.processed.max(number.min(self.received));
    }

    /// Sends the acknowledgement or the request that is due, if a leader is connected.
    pub fn do_work(&mut self, cluster: &mut ClusterClient, now: Nanos) -> Work {
        if !cluster.is_connected() {
            self.session_and_term = None;
            return Work::NONE;
        }
        let session_and_term = cluster.session_id().zip(cluster.leadership_term_id());
        if std::mem::replace(&mut self.session_and_term, session_and_term) != session_and_term {
            self.on_new_leader();
        }
        self.poll_send(now, |message| cluster.offer(message).is_ok())
    }

    /// A caller that uses [`ReportReceiver::poll_send`] must call this whenever the session or the
    /// leader has changed.
    pub const fn on_new_leader(&mut self) {
        (self.resend, self.is_checked) = (Resend::Due, self.received == 0);
    }

    /// Like [`ReportReceiver::do_work`], without I/O. `send` returns whether it sent the message.
    pub fn poll_send(&mut self, now: Nanos, send: impl FnOnce(&[u8]) -> bool) -> Work {
        if self.failure.is_some() {
            return Work::NONE;
        }
        if std::mem::take(&mut self.has_progressed) {
            self.resend_deadline = now + RESEND_TIMEOUT;
        }
        let wants_resend = self.resend == Resend::Due || now >= self.resend_deadline;
        let unacknowledged = if self.is_checked { self.processed - self.acknowledged } else { 0 };
        if !wants_resend && unacknowledged == 0 {
            return Work::NONE.due(self.resend_deadline);
        }
        if now < self.next_send && unacknowledged < ACKNOWLEDGEMENT_BATCH {
            return Work::NONE.due(self.next_send);
        }
        self.next_send = now + SEND_INTERVAL;
        if !send(&self.acknowledgement(wants_resend)) {
            return Work::NONE.due(self.next_send);
        }
        self.acknowledged += unacknowledged;
        self.open_questions = self.open_questions.saturating_add((!self.is_checked).into());
        if wants_resend {
            (self.resend, self.resend_deadline) = (Resend::Requested, now + RESEND_TIMEOUT);
        }
        Work::done(1).due(self.resend_deadline)
    }

    /// The message to send before the session is closed; `None` if no acknowledgement is due.
    #[must_use]
    pub fn last_acknowledgement(&self) -> Option<[u8; 40]> {
        let is_due =
            self.processed > self.acknowledged && self.is_checked && self.failure.is_none();
        is_due.then(|| self.acknowledgement(false))
    }

    fn acknowledgement(&self, wants_resend: bool) -> [u8; 40] {
        let Self { recipient, processed, received, .. } = *self;
        match self.is_checked {
            true => Acknowledgement { recipient, processed, received, wants_resend }.encode(),
            false => Acknowledgement::asking_about(recipient, received).encode(),
        }
    }

    fn on_check(&mut self, check: ReportCheck) -> Result<ReportEvent<'static>, ReportError> {
        let ReportCheck { recipient, number, sent, checksum } = check;
        self.open_questions = self.open_questions.saturating_sub(1);
        if self.is_checked || number != self.received {
            return Ok(ReportEvent::Nothing);
        }
        if number > sent || checksum.zip(self.checksum).is_some_and(|(one, other)| one != other) {
            return Err(*self.failure.insert(ReportError::UnknownNumber { recipient, number }));
        }
        (self.is_checked, self.resend, self.next_send) = (true, Resend::Due, Nanos(i64::MIN));
        Ok(ReportEvent::Nothing)
    }

    /// Whether `message` shows that the service has no `Outbox`. Such a service refuses the pending
    /// request as a message without a number, or echoes the request.
    fn shows_missing_outbox(&self, message: &[u8]) -> bool {
        self.resend == Resend::Requested
            && (message == NOT_NUMBERED || Acknowledgement::decode(message).is_some())
    }

    fn on_report<'a>(&mut self, number: i64, payload: &'a [u8]) -> ReportEvent<'a> {
        if number - 1 == self.received && self.is_checked && self.failure.is_none() {
            (self.received, self.has_progressed) = (number, true);
            self.checksum = Some(checksum(payload));
            return ReportEvent::Report { number, payload };
        }
        if number > self.received && self.resend == Resend::NotNeeded {
            self.resend = Resend::Due;
        }
        ReportEvent::Nothing
    }

    fn on_status(&mut self, status: ReportStatus) -> ReportEvent<'static> {
        if !self.is_checked {
            return ReportEvent::Nothing;
        }
        if self.resend == Resend::Requested {
            self.resend = Resend::NotNeeded;
        }
        if self.received == 0 {
            let start = status.acknowledged;
            (self.received, self.processed, self.acknowledged) = (start, start, start);
        }
        let (count, last) = (status.first - 1 - self.received, status.first - 1);
        if count <= 0 {
            return ReportEvent::Nothing;
        }
        (self.received, self.checksum) = (last, None);
        ReportEvent::Lost { count, last }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_is_read_as_it_is_written() {
        for text in ["0", "42", "42-9f03c1aa", "7-00000001"] {
            assert_eq!(format!(" {text}\r\n").parse::<ReportCursor>().unwrap().to_string(), text);
        }
        for text in ["", "-1", "42-9f03", "42-9f03c1ag", "4.2"] {
            assert_eq!(text.parse::<ReportCursor>(), Err(InvalidCursor), "{text}");
        }
    }

    #[test]
    fn a_leader_without_checks_still_delivers_and_still_refuses_a_number_beyond_the_last() {
        let (mut receiver, state) = (ReportReceiver::new(7, 4), DeliveryState::UnknownNumber);
        let refusal = ReportStatus { recipient: 7, acknowledged: 0, first: 1, state }.encode();
        let sends = |receiver: &mut ReportReceiver, second, expected: Acknowledgement| {
            let work = receiver.poll_send(Nanos::from_secs(second), |it| it == expected.encode());
            assert_eq!(work.done, 1, "{expected:?}");
        };
        (0..2).for_each(|second| sends(&mut receiver, second, Acknowledgement::asking_about(7, 4)));
        (0..2).for_each(|_| assert_eq!(receiver.on_message(&refusal), Ok(ReportEvent::Nothing)));
        let request =
            Acknowledgement { recipient: 7, processed: 4, received: 4, wants_resend: true };
        sends(&mut receiver, 1, request);
        let error = ReportError::UnknownNumber { recipient: 7, number: 4 };
        assert_eq!(receiver.on_message(&refusal), Err(error));
    }
}
