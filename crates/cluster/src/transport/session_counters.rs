//! The counters of client sessions (type 241) on the leader. Their labels describe the clients.

use std::collections::BTreeMap;
use std::fmt;

use client::{Handle, OptionalCounter};
use consensus::ClusterSessionId;
use wire::counters::Label;
use wire::position::SessionId;

use crate::member::counters::SESSION_TYPE;

/// Name and address of a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Origin {
    /// `name=... version=... commit=...`, as the client sent it.
    pub client_info: String,
    /// Address from which the client sends: the source identity of its ingress image.
    pub source: String,
    /// Transport session id of its ingress image.
    pub session_id: SessionId,
}

impl fmt::Display for Origin {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { client_info, source, session_id } = self;
        write!(formatter, "{client_info} sourceIdentity={source} sessionId={}", session_id.0)
    }
}

enum Entry {
    /// The client is not connected yet. Holds the label of the counter.
    Labelled(String),
    Requested(OptionalCounter),
}

/// The counters of all sessions.
pub(crate) struct SessionCounters {
    handle: Handle,
    cluster_id: i32,
    entries: BTreeMap<ClusterSessionId, Entry>,
    /// False if no counter is pending, so that passes need not search for one.
    has_requested: bool,
}

impl SessionCounters {
    /// Creates the set without counters.
    #[must_use]
    pub(crate) const fn new(handle: Handle, cluster_id: i32) -> Self {
        Self { handle, cluster_id, entries: BTreeMap::new(), has_requested: false }
    }

    /// Called when a client has requested this session: stores the label of its counter.
    pub(crate) fn describe(&mut self, session: ClusterSessionId, origin: &Origin) {
        let label = label(self.cluster_id, &origin.to_string());
        self.entries.insert(session, Entry::Labelled(label));
    }

    /// Called when the publication to a client is added. If the session was opened before this
    /// member became leader, the name and address of the client are not known. Then the label has
    /// the response channel instead.
    pub(crate) fn connect(&mut self, session: ClusterSessionId, channel: &str) {
        let cluster_id = self.cluster_id;
        let default_entry = || Entry::Labelled(label(cluster_id, channel));
        // A negative id belongs to a client without a session, such as one that is redirected.
        if session.0 > 0 {
            self.entries.entry(session).or_insert_with(default_entry);
        }
    }

    /// Called when the client is connected: requests the counter.
    pub(crate) fn on_connected(&mut self, session: ClusterSessionId) {
        let Some(entry) = self.entries.get_mut(&session) else { return };
        if let Entry::Labelled(label) = entry {
            let key = [&self.cluster_id.to_le_bytes()[..], &session.0.to_le_bytes()].concat();
            let pending = self.handle.add_counter(SESSION_TYPE, &key, label);
            *entry = Entry::Requested(OptionalCounter::new(pending, session.0));
            self.has_requested = true;
        }
    }

    /// Called when the session has ended, or an election begins: removes the counter.
    pub(crate) fn close(&mut self, session: ClusterSessionId) {
        self.entries.remove(&session);
    }

    /// Receives the counters that the driver has created.
    pub(crate) fn advance(&mut self) {
        if !std::mem::take(&mut self.has_requested) {
            return;
        }
        for entry in self.entries.values_mut() {
            let Entry::Requested(counter) = entry else { continue };
            self.has_requested |= counter.is_pending() && counter.poll().is_none();
        }
    }
}

/// `client` is cut if the label would be too long.
fn label(cluster_id: i32, client: &str) -> String {
    let ending = format!(" - clusterId={cluster_id}");
    Label::ending_with(&format!("cluster-session: {client}"), &ending).as_str().to_string()
}

#[cfg(test)]
mod tests {
    use wire::counters::LABEL_LENGTH_MAX;

    use super::*;

    #[test]
    fn a_label_has_the_name_and_the_address_of_the_client() {
        let origin = Origin {
            client_info: "name=orders version=1 commit=abc".into(),
            source: "10.0.0.9:4711".into(),
            session_id: SessionId(-7),
        };
        let expected = "cluster-session: name=orders version=1 commit=abc \
                        sourceIdentity=10.0.0.9:4711 sessionId=-7 - clusterId=3";
        assert_eq!(label(3, &origin.to_string()), expected);
    }

    #[test]
    fn a_long_response_channel_is_cut_to_the_length_of_a_label() {
        let label = label(3, &format!("aeron:udp?endpoint=a:1|alias={}", "x".repeat(400)));
        assert_eq!(label.len(), LABEL_LENGTH_MAX);
        assert!(label.ends_with("x - clusterId=3"));
    }
}
