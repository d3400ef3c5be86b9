//! Decides which clients are forgotten.
//!
//! A client that closes for good says so, and leaves nothing. A client that only falls silent may
//! come back and repeat its messages, so it stays until others need its place. Clients that have
//! named an open session need no place: the cluster limits their number.
//!
//! Without the messages of [`Attachment`], this is the rule of earlier versions. So an old log
//! leads to the same state.

use std::collections::BTreeMap;

use wire::numbered::attachment::Attachment;

use super::Deduplication;
use super::window::Window;
use crate::interface::service::ClusterSessionId;

/// At most this many clients are kept because of their sessions, or twice as many as there are
/// sessions. That bounds the state if the open sessions are unknown, or if clients share them.
const ATTACHED_MAX: usize = 4_096;

/// The open sessions in ascending order; `None` if the service does not pass them.
pub(super) type OpenSessions<'a> = Option<&'a [ClusterSessionId]>;

impl Deduplication {
    pub(super) fn on_attachment(&mut self, attachment: Attachment) {
        let Attachment { client, epoch, session } = attachment;
        if self.marked.get(&client).is_none_or(|window| window.epoch != epoch) {
            return;
        }
        if session.is_some() {
            return self.attach(client, session);
        }
        self.marked.remove(&client);
        self.forgotten = Some(client);
        // A snapshot has no record of the count: it is restored as the highest one of a client.
        let admissions =
            self.plain.values().chain(self.marked.values()).map(|it| it.last_admission);
        self.shared.admissions = admissions.max().unwrap_or(0);
    }

    pub(super) fn attach(&mut self, client: i64, session: Option<i64>) {
        if let Some(window) = self.marked.get_mut(&client) {
            window.session = session;
            window.hash.clear();
        }
    }
}

/// Forgets the client that was silent for the longest time, if there is no room for another one.
/// Returns the forgotten client.
pub(super) fn evict_if_full(
    clients: &mut BTreeMap<i64, Window>,
    limit: usize,
    sessions: OpenSessions<'_>,
) -> Option<i64> {
    if clients.len() < limit {
        return None;
    }
    let is_open =
        |id| sessions.is_none_or(|open| open.binary_search(&ClusterSessionId(id)).is_ok());
    let is_attached = |window: &Window| window.session.is_some_and(is_open);
    let attached = clients.values().filter(|window| is_attached(window)).count();
    let evicts_attached = attached >= ATTACHED_MAX.max(2 * sessions.map_or(0, <[_]>::len));
    if !evicts_attached && clients.len() - attached < limit {
        return None;
    }
    let candidates = clients.iter().filter(|(_, window)| is_attached(window) == evicts_attached);
    let (&client, _) = candidates.min_by_key(|(_, window)| window.last_admission)?;
    clients.remove(&client);
    Some(client)
}

#[cfg(test)]
mod tests {
    use wire::numbered::{EpochOpened, OpenEpoch};

    use super::*;
    use crate::state::deduplication::{Admission, DeduplicationLimits};

    fn state() -> Deduplication {
        Deduplication::with_unmarked(DeduplicationLimits { window: 4, clients: 3 })
    }

    /// Opens an epoch, and attaches it to the session with the client's number.
    fn connect(state: &mut Deduplication, client: i64, sessions: OpenSessions<'_>) -> Attachment {
        let open = OpenEpoch { client, current: 0 }.encode();
        let Admission::Reply(reply) = state.admit_unmarked(&open, sessions) else {
            panic!("no epoch")
        };
        let epoch = EpochOpened::decode(reply).unwrap().epoch;
        let attachment = Attachment { client, epoch, session: Some(client) };
        assert!(matches!(state.admit(&attachment.encode()), Admission::Reply(_)));
        attachment
    }

    fn restored(state: &Deduplication) -> Deduplication {
        let mut restored = Deduplication::with_unmarked(state.limits());
        let mut last = Vec::new();
        while let Some(record) = state.records_after(&last).next() {
            restored.restore(&record).unwrap();
            last = record;
        }
        restored
    }

    #[test]
    fn a_client_with_an_open_session_outlives_any_number_of_others() {
        let (mut state, open) = (state(), [1, 2, 3, 4].map(ClusterSessionId));
        for client in 1..100 {
            connect(&mut state, client, Some(&open));
            state = restored(&state);
        }
        assert!((1..=4).chain(97..100).all(|client| state.is_known(client)));
        assert_eq!(state.clients(), 7);
    }

    #[test]
    fn without_the_open_sessions_the_number_of_attached_clients_is_limited() {
        let mut state = state();
        for client in 0..4_100 {
            connect(&mut state, client, None);
        }
        assert_eq!((state.clients(), state.is_known(3), state.is_known(4)), (4_096, false, true));
    }

    #[test]
    fn a_client_that_leaves_is_gone_also_for_a_member_that_loads_a_snapshot() {
        let mut state = state();
        connect(&mut state, 1, None);
        let (records, _) = (state.records().count(), state.state_hash());
        let attachment = connect(&mut state, 2, None);
        let leave = Attachment { session: None, ..attachment };
        let _ = state.admit(&Attachment { epoch: 1, ..leave }.encode());
        assert!(state.is_known(2), "another epoch must not remove the client");
        let _ = state.admit(&leave.encode());
        assert_eq!((state.forgotten(), state.records().count()), (Some(2), records));
        let mut other = restored(&state);
        connect(&mut state, 3, None);
        connect(&mut other, 3, None);
        assert_eq!(state.state_hash(), other.state_hash());
    }
}
