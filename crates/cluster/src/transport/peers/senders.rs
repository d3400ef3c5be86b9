//! Accepts the messages of only one machine for each member id.
//!
//! A second machine sends under the same id if a replaced machine comes back, or if an operator has
//! started a node with a wrong id. Members append an introduction to some of their messages. The
//! introduction names the consensus endpoint of the sender. For a message without an introduction,
//! the session id of its publication identifies the sender.

use std::collections::BTreeMap;

use consensus::MemberId;
use runtime::Nanos;
use wire::position::SessionId;

/// For this time after a message from a member's listed endpoint, messages with the same member id
/// from other endpoints are refused.
const EXCLUSION_TIME: Nanos = Nanos::from_secs(1);

#[derive(Default)]
pub(super) struct Senders(BTreeMap<MemberId, Sender>);

#[derive(Default)]
struct Sender {
    /// The sender's consensus endpoint according to the local list of members.
    endpoint: String,
    /// Whether `endpoint` comes from the announcement of a replacement. If not, it comes from the
    /// local configuration, and the sender's configuration may have another name for the same host.
    is_announced: bool,
    /// The last publication whose introduction was accepted, and the endpoint that it named.
    accepted: Option<(SessionId, Option<String>)>,
    /// Time of the last message from a publication whose introduction named `endpoint`.
    last_message_at: Option<Nanos>,
    /// The last publication that was refused, and whether that was reported.
    refused: Option<(SessionId, bool)>,
}

/// What to do with a message of a type that can have an introduction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Admission {
    Accept,
    /// `is_first` is true for the first refusal of a publication. Only that refusal is reported.
    Refuse {
        is_first: bool,
    },
}

impl Senders {
    /// Sets the listed endpoint of a member. If the endpoint has changed, messages of the member's
    /// old machine are refused from now on.
    pub(super) fn set(&mut self, member: MemberId, endpoint: &str, is_announced: bool) {
        let sender = self.0.entry(member).or_default();
        if sender.endpoint != endpoint {
            let old = sender
                .accepted
                .take_if(|(_, claimed_endpoint)| claimed_endpoint.as_deref() != Some(endpoint));
            sender.refused = old.map(|(session, _)| (session, false));
            (sender.endpoint, sender.last_message_at) = (endpoint.to_string(), None);
        }
        sender.is_announced = is_announced;
    }

    /// Forgets a member that has left.
    pub(super) fn forget(&mut self, member: MemberId) {
        self.0.remove(&member);
    }

    /// Whether to accept a message of a type that can have an introduction. `claimed_endpoint` is
    /// the sender's endpoint according to the introduction. It is `None` if the sender runs Aeron,
    /// because Aeron sends no introductions.
    pub(super) fn on_introduction(
        &mut self,
        (member, session): (MemberId, SessionId),
        claimed_endpoint: Option<&str>,
        now: Nanos,
    ) -> Admission {
        let Some(sender) = self.0.get_mut(&member) else { return Admission::Accept };
        let is_listed_machine_alive =
            sender.last_message_at.is_some_and(|at| now < at + EXCLUSION_TIME);
        let is_refused = match claimed_endpoint {
            Some(claimed_endpoint) => {
                claimed_endpoint != sender.endpoint
                    && (sender.is_announced || is_listed_machine_alive)
            }
            None => sender.is_announced && is_listed_machine_alive,
        };
        if is_refused {
            let is_first = sender.refused.replace((session, true)) != Some((session, true));
            return Admission::Refuse { is_first };
        }
        sender.refused.take_if(|(refused, _)| *refused == session);
        sender.accepted = Some((session, claimed_endpoint.map(str::to_string)));
        sender.on_message(session, now);
        Admission::Accept
    }

    /// Whether to accept a message of a type that has no introduction.
    pub(super) fn accepts(&mut self, session: SessionId, now: Nanos) -> bool {
        self.0.values_mut().all(|sender| {
            sender.on_message(session, now);
            sender.refused.is_none_or(|(refused, _)| refused != session)
        })
    }
}

impl Sender {
    fn on_message(&mut self, session: SessionId, now: Nanos) {
        if let Some((accepted, Some(claimed_endpoint))) = &self.accepted
            && *accepted == session
            && *claimed_endpoint == self.endpoint
        {
            self.last_message_at = Some(now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: (MemberId, SessionId) = (MemberId(2), SessionId(1));
    const NEW: (MemberId, SessionId) = (MemberId(2), SessionId(2));

    fn with_old_machine() -> Senders {
        let mut senders = Senders::default();
        senders.set(OLD.0, "c:2", false);
        assert_eq!(senders.on_introduction(OLD, Some("c:2"), Nanos(0)), Admission::Accept);
        senders
    }

    #[test]
    fn all_messages_of_a_replaced_machine_are_refused() {
        let (mut senders, now) = (with_old_machine(), Nanos::from_secs(9));
        senders.set(NEW.0, "x:2", true);
        assert!(!senders.accepts(OLD.1, now));
        for is_first in [true, false] {
            let admission = senders.on_introduction(OLD, Some("c:2"), now);
            assert_eq!(admission, Admission::Refuse { is_first });
        }
        assert_eq!(senders.on_introduction(NEW, Some("x:2"), now), Admission::Accept);
        assert!(senders.accepts(NEW.1, now) && !senders.accepts(OLD.1, now));
        assert_ne!(
            senders.on_introduction(OLD, None, now),
            Admission::Accept,
            "old machine runs Aeron"
        );
    }

    #[test]
    fn another_endpoint_is_accepted_only_while_the_listed_machine_is_silent() {
        let (mut senders, second) = (with_old_machine(), Nanos::from_secs);
        assert!(senders.accepts(OLD.1, second(5)));
        assert_ne!(senders.on_introduction(NEW, Some("x:2"), second(5)), Admission::Accept);
        assert_eq!(senders.on_introduction(NEW, Some("x:2"), second(7)), Admission::Accept);
        assert!(senders.accepts(NEW.1, second(7)));
    }
}
