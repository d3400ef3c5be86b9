//! Finds publications without a search through all of them: a driver may have thousands.

use std::collections::BTreeSet;

use wire::position::{SessionId, StreamId};

use super::publications::PublicationRecord;
use crate::messages::EndpointId;

/// Registration ids of publications, sorted for the look-ups that the conductor needs.
#[derive(Debug, Default)]
pub(crate) struct PublicationIndex {
    /// Stream id, session id, registration id.
    by_session: BTreeSet<(i32, i32, i64)>,
    /// Endpoint (`None` for IPC), stream id, registration id. Concurrent publications only.
    by_endpoint: BTreeSet<(Option<EndpointId>, i32, i64)>,
}

impl PublicationIndex {
    pub(crate) fn insert(&mut self, id: i64, record: &PublicationRecord) {
        let (stream, session) = (record.shape.stream.0, record.shape.session.0);
        self.by_session.insert((stream, session, id));
        if !record.settings.is_exclusive {
            self.by_endpoint.insert((endpoint_of(record), stream, id));
        }
    }

    pub(crate) fn remove(&mut self, id: i64, record: &PublicationRecord) {
        let (stream, session) = (record.shape.stream.0, record.shape.session.0);
        self.by_session.remove(&(stream, session, id));
        self.by_endpoint.remove(&(endpoint_of(record), stream, id));
    }

    /// Publications with this stream and session id, on any channel.
    pub(crate) fn of_session(
        &self,
        stream: StreamId,
        session: SessionId,
    ) -> impl Iterator<Item = i64> {
        let key = |id| (stream.0, session.0, id);
        self.by_session.range(key(i64::MIN)..=key(i64::MAX)).map(|(.., id)| *id)
    }

    /// Concurrent publications of a stream at an endpoint, or over IPC for `None`.
    pub(crate) fn at_endpoint(
        &self,
        endpoint: Option<EndpointId>,
        stream: StreamId,
    ) -> impl Iterator<Item = i64> {
        let key = |id| (endpoint, stream.0, id);
        self.by_endpoint.range(key(i64::MIN)..=key(i64::MAX)).map(|(.., id)| *id)
    }
}

fn endpoint_of(record: &PublicationRecord) -> Option<EndpointId> {
    record.network().map(|network| network.endpoint)
}
