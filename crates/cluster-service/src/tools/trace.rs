//! What a service receives and what it does, as values that tools can compare and print. The test
//! kit (docs/services/testing.md) and `coracle replay` (docs/services/replay.md) use them.

use std::fmt::Write as _;

use wire::cluster::CloseReason;
use wire::cluster::rules::{Alarm, Limit, Signal};
use wire::numbered::attachment::Attachment;
use wire::numbered::batch::Batch;
use wire::numbered::connections::{Ended, Heartbeat};
use wire::numbered::window::is_question;
use wire::numbered::{AnswerHeader, AnswerStatus, EpochOpened, Marked, OpenEpoch, RequestHeader};

use crate::interface::cluster::Cluster;
use crate::interface::service::{ClusterSessionId, ClusteredService, LeadershipTerm, TimerId};
pub use crate::interface::trace::{Output, Payload};

/// [`Payload::text`] shows at most this many bytes.
const SHOWN_LENGTH_MAX: usize = 256;

/// Notices of clients have headers in the epochs from this one on, which never exist.
const NOTICE_EPOCH_MIN: i64 = i64::MAX - 2;

/// An event of the log, with the arguments that the service receives for it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[allow(missing_docs)] // The methods of `ClusteredService` explain the variants.
pub enum LogEvent {
    SessionOpen(ClusterSessionId),
    Message(Option<ClusterSessionId>, Vec<u8>),
    SessionClose(ClusterSessionId, CloseReason),
    Timer(TimerId),
    /// An entry about the versions, skips, limits or secret of a typed service.
    Signal(Signal),
    NewTerm(LeadershipTerm),
}

impl Payload<'_> {
    /// Returns the service's description of the bytes. If the service gives no description, text is
    /// shown in quotes, and binary data is shown in hexadecimal digits.
    #[must_use]
    pub fn text(self, service: &dyn ClusteredService) -> String {
        let (Self::Request(bytes)
        | Self::Query(bytes)
        | Self::FeedEvent(bytes)
        | Self::Answer(bytes)
        | Self::ServiceMessage(bytes)
        | Self::SnapshotRecord(bytes)) = self;
        service.describe(self).unwrap_or_else(|| text_or_hex(bytes))
    }
}

impl LogEvent {
    /// What a timer event of the log with this id stands for.
    pub(crate) fn of_timer(timer: TimerId) -> Self {
        Signal::of(timer.0).map_or(Self::Timer(timer), Self::Signal)
    }

    /// Calls the method of the service that handles this event.
    pub fn deliver(&self, service: &mut dyn ClusteredService, cluster: &mut Cluster<'_>) {
        match self {
            Self::SessionOpen(session) => service.on_session_open(cluster, *session),
            Self::Message(session, bytes) => service.on_session_message(cluster, *session, bytes),
            Self::SessionClose(id, reason) => service.on_session_close(cluster, *id, *reason),
            Self::Timer(timer) => service.on_timer(cluster, *timer),
            Self::Signal(signal) => service.on_signal(cluster, *signal),
            Self::NewTerm(term) => service.on_new_leadership_term(cluster, term),
        }
    }

    /// Describes the event in one line of text. `service` describes the payload.
    #[must_use]
    pub fn text(&self, service: &dyn ClusteredService) -> String {
        match self {
            Self::SessionOpen(session) => format!("session {} opens", session.0),
            Self::Message(Some(session), bytes) => {
                format!("session {} sends {}", session.0, request_text(bytes, service))
            }
            Self::Message(None, bytes) => {
                format!("a service sends {}", Payload::ServiceMessage(bytes).text(service))
            }
            Self::SessionClose(id, reason) => format!("session {} closes ({reason:?})", id.0),
            Self::Timer(timer) if timer.0 == Alarm::Connections.id() => {
                "connections are checked".to_string()
            }
            Self::Timer(timer) if Alarm::of(timer.0).is_some() => "timers are due".to_string(),
            Self::Timer(timer) => format!("timer {} expires", timer.0),
            Self::Signal(signal) => signal_text(*signal),
            Self::NewTerm(term) => {
                format!("member {} leads in term {}", term.leader_member_id, term.id)
            }
        }
    }
}

impl Output {
    /// Describes the output in one line that begins with a verb, such as `cancels timer 3`.
    /// `service` describes the payload.
    #[must_use]
    pub fn text(&self, service: &dyn ClusteredService) -> String {
        match self {
            Self::Send(session, bytes) => send_text(session.0, bytes, service),
            Self::ScheduleTimer(timer, deadline) => match Alarm::of(timer.0) {
                Some(Alarm::First) => format!("has its next timer at {deadline}"),
                Some(Alarm::Connections) => format!("checks connections at {deadline}"),
                _ => format!("sets timer {} to {deadline}", timer.0),
            },
            Self::Propose(Signal::Skipped(position)) => format!("skips {position}"),
            Self::Propose(signal) => format!("proposes that {}", signal_text(*signal)),
            Self::CancelTimer(timer) => format!("cancels timer {}", timer.0),
            Self::CloseSession(session) => format!("closes session {}", session.0),
            Self::Offer(bytes) => {
                format!("offers {}", Payload::ServiceMessage(bytes).text(service))
            }
            Self::Fail(cause) => format!("fails: {cause}"),
            Self::Emit(bytes) => format!("emits {}", Payload::FeedEvent(bytes).text(service)),
        }
    }
}

fn signal_text(signal: Signal) -> String {
    match signal {
        Signal::Begin(rules) => {
            format!("the leader proposes rules {rules} as the first")
        }
        Signal::Switch(rules) => format!("an operator switches to rules {rules}"),
        Signal::BeginWith(rules, choices) => {
            format!("the leader proposes rules {rules} as the first, with {choices:?}")
        }
        Signal::SwitchWith(rules, choices) => {
            format!("an operator switches to rules {rules}, with {choices:?}")
        }
        Signal::Skipped(position) => format!("the leader has skipped {position}"),
        Signal::Rehearse(rules) => {
            format!("the switch to rules {rules} is rehearsed")
        }
        Signal::Constant(limit, value) => {
            format!("the leader's program has {} = {value}", limit.name())
        }
        Signal::SetLimit(limit, Limit::DEFAULT) => {
            format!("an operator sets {} back to the program's value", limit.name())
        }
        Signal::SetLimit(limit, value) => {
            format!("an operator sets {} = {value}", limit.name())
        }
        Signal::DiskCeiling(bytes) => format!("the ceiling of the disk is {bytes}"),
        Signal::MemoryCeiling(bytes) => format!("the ceiling of the memory is {bytes}"),
        Signal::Compact => "a step of compaction".to_string(),
        Signal::Secret(_) => "the leader adds to the secret".to_string(),
        Signal::Format(format) => format!("format {format} is in force"),
    }
}

fn request_text(bytes: &[u8], service: &dyn ClusteredService) -> String {
    let text = |(Marked { header, .. }, payload): (Marked<RequestHeader>, _)| {
        format!("request {}: {}", header.number, Payload::Request(payload).text(service))
    };
    if let Some((request, payload)) = Marked::<RequestHeader>::decode(bytes) {
        return match Attachment::from_request(&request, payload).map(|it| it.session) {
            Some(Some(_)) => "the notice that its client uses it".to_string(),
            Some(None) => "the farewell of its client".to_string(),
            None if is_question(bytes) => "the question for the window".to_string(),
            None if Heartbeat::from_request(&request, payload).is_some() => "a heartbeat".into(),
            None => text((request, payload)),
        };
    }
    if let Some(batch) = Batch::decode(bytes).filter(|_| service.accepts_batches()) {
        return batch.map(text).collect::<Vec<_>>().join("; ");
    }
    match OpenEpoch::decode(bytes) {
        Some(_) => "the request of ExactlyOnce for a new epoch".to_string(),
        None => Payload::Request(bytes).text(service),
    }
}

fn send_text(session: i64, bytes: &[u8], service: &dyn ClusteredService) -> String {
    if Ended::decode(bytes).is_some() {
        return format!("tells session {session} that its connection has ended");
    } else if let Some((Marked { epoch, header }, payload)) = Marked::<AnswerHeader>::decode(bytes)
    {
        let (number, refusal) = (header.number, format!("refuses a request of session {session}"));
        return match header.status {
            // These replies have the form of refusals, which clients ignore.
            _ if epoch >= NOTICE_EPOCH_MIN => format!("replies to session {session}"),
            AnswerStatus::Executed => {
                let answer = Payload::Answer(payload).text(service);
                format!("answers request {number} of session {session}: {answer}")
            }
            AnswerStatus::Expected => format!("{refusal}: request {number} is expected"),
            AnswerStatus::Forgotten => format!("{refusal}: the client is unknown"),
            _ => format!("{refusal}: the client has a newer process"),
        };
    }
    match EpochOpened::decode(bytes) {
        Some(opened) if opened.first > 0 => {
            format!("opens epoch {} for the client of session {session}", opened.epoch)
        }
        Some(opened) => format!("tells session {session} that its epoch is {}", opened.epoch),
        None => format!("sends to session {session}: {}", Payload::Answer(bytes).text(service)),
    }
}

fn text_or_hex(bytes: &[u8]) -> String {
    let is_printable =
        |character: char| !character.is_control() || character == '\n' || character == '\t';
    let mut text = String::new();
    if let Some(valid_text) = str::from_utf8(bytes).ok().filter(|it| it.chars().all(is_printable)) {
        let shown = valid_text.char_indices().take_while(|(at, _)| *at < SHOWN_LENGTH_MAX);
        text = format!("{:?}", shown.map(|(_, character)| character).collect::<String>());
    } else {
        for (index, byte) in bytes.iter().take(SHOWN_LENGTH_MAX).enumerate() {
            let separator = if index > 0 && index % 8 == 0 { " " } else { "" };
            // Writing to a string cannot fail.
            let _ = write!(text, "{separator}{byte:02x}");
        }
    }
    if bytes.len() > SHOWN_LENGTH_MAX {
        let _ = write!(text, "... ({} bytes)", bytes.len());
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_quoted_binary_data_is_hex_and_both_are_truncated() {
        assert_eq!(text_or_hex(b"buy 5\n"), r#""buy 5\n""#);
        assert_eq!(text_or_hex(&[1, 0, 0, 0, 0, 0, 0, 0, 255]), "0100000000000000 ff");
        assert!(text_or_hex(&[b'a'; 300]).ends_with("a\"... (300 bytes)"));
        assert!(text_or_hex(&[0; 300]).ends_with("00... (300 bytes)"));
    }
}
