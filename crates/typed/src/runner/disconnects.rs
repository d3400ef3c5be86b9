//! Passes the entries of the log to [`Connections`], and its ends to the service.

use std::any::Any;

use cluster_service::deduplication::is_current;
use cluster_service::{CloseReason, Cluster, ClusterSessionId, TimerId};
use wire::cluster::rules::Alarm;
use wire::numbered::attachment::Attachment;
use wire::numbered::connections::{Ended, Heartbeat, SocketEvent};
use wire::numbered::envelope::is_gateway;
use wire::numbered::{Marked, OpenEpoch, RequestHeader};

use super::Runner;
use super::connections::{CHECK_INTERVAL, Connections, Ends};
use super::timers::TIMERS_PER_EVENT;
use crate::codec::Refusal;
use crate::context::connection::ConnectionId;
use crate::context::{ticks_per_milli, time_of};
use crate::state::connections::Disconnects;

/// How many WebSockets one thread of a gateway may have, with and without the role `gateway`.
const SOCKETS_MAX: [usize; 2] = [65_536, 1_024];

impl Runner {
    /// Whether the service is told of disconnects.
    #[inline]
    pub(super) const fn watches(&self) -> bool {
        self.disconnects.is_some() && self.head.rules > 0 && self.head.has_defaults()
    }

    /// Precedes the deduplication. Returns true for a heartbeat, which needs nothing else.
    pub(super) fn hear(
        &mut self,
        cluster: &mut Cluster<'_>,
        session: ClusterSessionId,
        message: &[u8],
    ) -> bool {
        let Some((request, payload)) = Marked::<RequestHeader>::decode(message) else {
            // A new epoch may end an earlier one, or take the place of another client.
            if OpenEpoch::decode(message).is_some() && !self.head.connections.is_empty() {
                self.begin_checks(cluster);
            }
            return false;
        };
        let heartbeat = Heartbeat::from_request(&request, payload);
        let attachment = Attachment::from_request(&request, payload);
        let epoch = heartbeat.map(|it| it.epoch).or_else(|| attachment.map(|it| it.epoch));
        let (client, epoch) = (request.header.client, epoch.unwrap_or(request.epoch));
        let (id, is_known) = (ConnectionId(epoch, 0), |it| is_current(it, client, epoch));
        let mut has_ended = self.head.connections.hear((client, epoch), session.0);
        if attachment.is_some_and(|it| it.session.is_none()) && is_known(&self.answers) {
            let ends = Ends { notices: Vec::new(), ..self.head.connections.close(id) };
            self.tell(cluster, ends, 1);
            return false;
        } else if let Some(Heartbeat { timeout_ms, .. }) = heartbeat.filter(|_| !has_ended) {
            has_ended = !is_current(&self.answers, client, epoch);
            if !has_ended {
                let event = SocketEvent::Heartbeat(timeout_ms);
                let _lasts = self.on_connection(cluster, (session, client), id, event);
            }
        }
        if has_ended {
            let _ = cluster.send(session, &Ended { client, epoch }.encode());
        }
        heartbeat.is_some()
    }

    /// Notes a request. After an error, its command must not be executed.
    #[inline]
    pub(super) fn on_connection(
        &mut self,
        cluster: &mut Cluster<'_>,
        (session, client): (ClusterSessionId, i64),
        id: ConnectionId,
        event: SocketEvent,
    ) -> Result<(), Refusal> {
        if event == SocketEvent::Closed {
            let ends = self.head.connections.close(id);
            self.tell(cluster, ends, 1);
            return Ok(());
        }
        let sender = || cluster.principal(session).unwrap_or_default();
        let sockets_max = || SOCKETS_MAX[usize::from(!is_gateway(sender()))];
        let connection = self.head.connections.enter(id, (client, session.0), sockets_max);
        match (connection.ok_or(Refusal::QuotaExceeded)?, event) {
            (connection, _) if connection.has_ended => return Err(Refusal::Disconnected),
            (connection, SocketEvent::Heartbeat(timeout)) => {
                connection.set_timeout(timeout);
                self.begin_checks(cluster);
            }
            (connection, _) => {
                connection.on_command(|| self.answers.caller().unwrap_or_else(sender));
            }
        }
        Ok(())
    }

    pub(super) fn on_session_close(
        &mut self,
        cluster: &mut Cluster<'_>,
        session: ClusterSessionId,
        reason: CloseReason,
    ) {
        let has_timed_out = reason == CloseReason::Timeout;
        if self.head.connections.on_session_close(session.0, has_timed_out) {
            self.begin_checks(cluster);
        }
        self.backlog.forget(session);
        let ends = self.head.connections.close_plain(session, has_timed_out);
        self.tell(cluster, ends, 1);
    }

    /// Follows an election.
    pub(super) fn restart_timeouts(&mut self, cluster: &Cluster<'_>) {
        if !self.head.connections.is_empty() {
            self.head.connections.restart_timeouts(time_of(cluster));
        }
    }

    pub(super) fn check_connections(&mut self, cluster: &mut Cluster<'_>) {
        if !self.watches() {
            self.head.connections = Connections::default();
            return;
        }
        let Self { head, answers, .. } = self;
        let is_current = |client, epoch| is_current(answers, client, epoch);
        let ends = head.connections.check(time_of(cluster), is_current);
        if head.connections.checked_at.is_some() {
            schedule_check(cluster);
        }
        self.tell(cluster, ends, TIMERS_PER_EVENT);
    }

    fn begin_checks(&mut self, cluster: &mut Cluster<'_>) {
        if self.head.connections.checked_at.is_none() {
            self.head.connections.checked_at = Some(time_of(cluster));
            schedule_check(cluster);
        }
    }

    /// Each end is a timer that is due first. As many of them fire at once as the entry has
    /// positions for, so that no command comes between the end and its handler.
    fn tell(&mut self, cluster: &mut Cluster<'_>, ends: Ends, positions: i64) {
        for (session, notice) in ends.notices {
            let _ = cluster.send(ClusterSessionId(session), &notice.encode());
        }
        let field = self.disconnects.and_then(|name| self.service.field_mut(name));
        let field = field.and_then(|it| (it as &mut dyn Any).downcast_mut::<Disconnects>());
        if let Some(field) = field.filter(|_| !ends.disconnects.is_empty()) {
            self.run.end();
            ends.disconnects.into_iter().for_each(|it| field.set(it, 0));
            self.fire_due(cluster, positions);
            self.set_alarm(cluster);
        }
    }
}

fn schedule_check(cluster: &mut Cluster<'_>) {
    let deadline = cluster.time().saturating_add(CHECK_INTERVAL * ticks_per_milli(cluster));
    cluster.schedule_timer(TimerId(Alarm::Connections.id()), deadline);
}
