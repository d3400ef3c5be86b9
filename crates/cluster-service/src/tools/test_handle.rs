//! [`TestHandle`]: provides a [`Cluster`] for unit tests of the helpers that services use, such as
//! timers and the outbox.

use wire::cluster::{Role, TimeUnit};
use wire::position::Position;

use crate::interface::cluster::{Cluster, Egress, Event, Gauges, SendError};
use crate::interface::requests::Requests;
use crate::interface::service::ClusterSessionId;

#[derive(Default)]
pub(crate) struct TestHandle {
    pub(crate) clients: Clients,
    pub(crate) requests: Requests,
    pub(crate) gauges: Gauges,
    event: Option<Event>,
    failure: Option<String>,
}

#[derive(Default)]
pub(crate) struct Clients {
    /// Ascending.
    pub(crate) open: Vec<ClusterSessionId>,
    /// Messages to these sessions fail with back pressure.
    pub(crate) slow: Vec<ClusterSessionId>,
    /// Longer messages are refused.
    pub(crate) longest: Option<usize>,
    pub(crate) sent: Vec<(ClusterSessionId, Vec<u8>)>,
}

impl TestHandle {
    pub(crate) fn with_sessions(ids: &[i64]) -> Self {
        let open = ids.iter().copied().map(ClusterSessionId).collect();
        Self { clients: Clients { open, ..Clients::default() }, ..Self::default() }
    }

    /// The handle for an event at this time.
    pub(crate) fn cluster_at(&mut self, time: i64) -> Cluster<'_> {
        let event = self.event.insert(Event {
            time,
            time_unit: TimeUnit::Millis,
            position: Position(0),
            leadership_term_id: 0,
            role: Role::Leader,
            member_id: 0,
            service_id: 0,
        });
        let (clients, gauges) = (&mut self.clients, &mut self.gauges);
        Cluster::new(event, &mut self.requests, clients, gauges, &mut self.failure)
    }
}

impl Egress for Clients {
    fn send(&mut self, session: ClusterSessionId, parts: &[&[u8]]) -> Result<(), SendError> {
        if !self.open.contains(&session) {
            return Err(SendError::UnknownSession(session));
        }
        if self.slow.contains(&session) {
            return Err(SendError::BackPressured);
        }
        let message = parts.concat();
        if let Some(longest) = self.longest.filter(|&longest| message.len() > longest) {
            return Err(SendError::TooLong { length: message.len(), longest });
        }
        self.sent.push((session, message));
        Ok(())
    }

    fn sessions(&self) -> &[ClusterSessionId] {
        &self.open
    }

    fn principal(&self, _: ClusterSessionId) -> Option<&[u8]> {
        None
    }
}
