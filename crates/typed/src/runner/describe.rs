//! Shows messages and state as JSON, for `coracle replay` and the test kit.

use cluster_service::Payload;
use wire::cluster::private_events::PrivateEvent;
use wire::numbered::connections::{Socket, SocketEvent};
use wire::numbered::envelope::{Envelope, OWN_CODEC};
use wire::numbered::reports::{Acknowledgement, ReportCheck, ReportHeader, ReportStatus};

use super::Runner;
use super::snapshot::{ANSWERS, FIELD, HEAD, MAPS, REPORTS, split_name};
use crate::codec::decode;
use crate::data::hash::hash_of;
use crate::service::rules::Rules;
use crate::state::Stored;

impl Runner {
    pub(super) fn describe(&self, payload: Payload<'_>) -> Option<String> {
        match payload {
            Payload::Request(bytes) => Some(self.request_text(bytes)),
            Payload::ServiceMessage(bytes) => self.in_any_version(|it| it.command_text(bytes).ok()),
            Payload::Query(bytes) => {
                let envelope = Envelope::open(bytes);
                let text = self.in_any_version(|it| it.query_text(envelope.payload).ok())?;
                Some(with_sender(text, envelope))
            }
            Payload::Answer(bytes) => {
                report_text(bytes).or_else(|| self.in_any_version(|it| it.answer_text(bytes).ok()))
            }
            Payload::SnapshotRecord([HEAD, rest @ ..]) => lines("(head)", &self.head, rest),
            Payload::SnapshotRecord([FIELD, rest @ ..]) => self.in_any_version(|version| {
                let (name, rest) = split_name(rest)?;
                lines(name, version.fields().iter().find(|it| it.0 == name)?.1, rest)
            }),
            Payload::SnapshotRecord([tag, rest @ ..]) => {
                let names = [(ANSWERS, "answers"), (REPORTS, "reports"), (MAPS, "on disk")];
                let (_, name) = names.iter().find(|it| it.0 == *tag)?;
                Some(format!("({name}) {} bytes with the hash {:016x}", rest.len(), hash_of(&rest)))
            }
            Payload::FeedEvent(bytes) => {
                let payload = PrivateEvent::payload_of(bytes);
                let mut versions = self.versions.iter().rev();
                let own = versions.find_map(|it| (it.declared.text_of_own_event)(payload));
                let usual = || Some(decode::<serde_json::Value>(payload).ok()?.to_string());
                Some(with_audience(own.or_else(usual)?, bytes))
            }
            _ => None,
        }
    }

    fn request_text(&self, bytes: &[u8]) -> String {
        if let Some(it) = Acknowledgement::decode(bytes) {
            let word = if it.is_question() { "whether" } else { "that" };
            return format!("{word} recipient {} has report {}", it.recipient, it.processed);
        }
        let message = bytes;
        let (socket, bytes) = Socket::split(bytes);
        let envelope @ Envelope { payload: command, .. } = Envelope::open(bytes);
        match socket.map(|it| it.event) {
            Some(SocketEvent::Heartbeat(_)) => return with_sender("a heartbeat".into(), envelope),
            Some(SocketEvent::Closed) => {
                return with_sender("the end of a socket".into(), envelope);
            }
            _ => {}
        }
        let text = self.in_any_version(|it| it.command_text(command).ok());
        let own = command.strip_prefix(OWN_CODEC).unwrap_or(message);
        let text = text.or_else(|| self.in_any_version(|it| it.plain_command_text(own)));
        let text = text.unwrap_or_else(|| {
            let cause = self.service.command_text(command).err().unwrap_or_default();
            format!("no command: {cause:?}")
        });
        with_sender(text, envelope)
    }

    /// Tools also ask about events before or after a switch.
    fn in_any_version(&self, text: impl Fn(&dyn Rules) -> Option<String>) -> Option<String> {
        text(&*self.service).or_else(|| self.versions.iter().find_map(|it| text(&*(it.new)())))
    }
}

fn with_sender(text: String, Envelope { caller, key, .. }: Envelope<'_>) -> String {
    let details = [("of", caller), ("with the key", key)].into_iter().filter(|it| !it.1.is_empty());
    details.fold(text, |text, (words, name)| format!("{text} {words} {}", name.escape_ascii()))
}

fn with_audience(text: String, bytes: &[u8]) -> String {
    let text = match PrivateEvent::topic_of(bytes) {
        [] => text,
        topic => format!("{text} on {}", String::from_utf8_lossy(topic)),
    };
    let Some(event) = PrivateEvent::decode(bytes) else { return text };
    let readers: Vec<_> = event.readers().map(|it| it.escape_ascii().to_string()).collect();
    format!("{text} to [{}]", readers.join(", "))
}

fn report_text(bytes: &[u8]) -> Option<String> {
    let Some((header, report)) = ReportHeader::decode(bytes) else {
        let check = ReportCheck::decode(bytes).map(|check| format!("{check:?}"));
        return check.or_else(|| ReportStatus::decode(bytes).map(|status| format!("{status:?}")));
    };
    Some(format!("report {}: {}", header.number, decode::<serde_json::Value>(report).ok()?))
}

fn lines(name: &str, field: &dyn Stored, record: &[u8]) -> Option<String> {
    let lines: Vec<_> = field.describe(record)?.iter().map(|it| format!("{name}{it}")).collect();
    Some(if lines.is_empty() { format!("{name} is empty") } else { lines.join("\n") })
}
