//! [`Connections`]: decides from the log alone when a connection has ended
//! (docs/internals/connections.md). All times are in milliseconds.

use std::collections::BTreeMap;

use cluster_service::ClusterSessionId;
use serde::{Deserialize, Serialize};
use wire::numbered::connections::{Ended, TIMEOUTS_MS};

use crate::context::connection::ConnectionId;
use crate::state::connections::{Disconnect, DisconnectCause};

/// The time between two checks, while any connection could end by silence.
pub(super) const CHECK_INTERVAL: i64 = 250;
/// A longer time between two checks counts as this much, because the cluster has not listened.
const STEP_MAX: i64 = 300;
/// After a longer time between two checks, clients may have given up their sessions.
const PAUSE_MIN: i64 = 5_000;
/// How long a client has to open a new session.
const RECONNECT_TIME: i64 = 10_000;

#[derive(Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Connections {
    /// For how long the cluster has listened. Only checks advance it.
    clock: i64,
    /// The log's time at the last check; `None` while no check is scheduled.
    pub(super) checked_at: Option<i64>,
    /// No connection counts as silent before this time of the log.
    patient_until: i64,
    /// By epoch.
    clients: BTreeMap<i64, Client>,
    /// The principals of the open sessions that have sent a plain message.
    plain: BTreeMap<i64, String>,
}

#[derive(PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Client {
    name: i64,
    /// The newest open session in which it has sent.
    session: Option<i64>,
    own: Connection,
    /// Those of a gateway. An ended one stays until the gateway closes it.
    sockets: BTreeMap<u64, Connection>,
}

#[derive(PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Connection {
    /// By the clock of [`Connections`].
    heard_at: i64,
    /// Without one, a client lasts while it has a session, and a socket while its gateway lasts.
    timeout: Option<u32>,
    /// `None` before the first command. The service knows nothing of the connection then.
    principal: Option<String>,
    pub(super) has_ended: bool,
}

/// What follows from a check.
#[derive(Default)]
pub(super) struct Ends {
    pub(super) disconnects: Vec<Disconnect>,
    /// Each with the session to which it is sent.
    pub(super) notices: Vec<(i64, Ended)>,
}

impl Connections {
    pub(super) fn is_empty(&self) -> bool {
        self.clients.is_empty()
    }

    /// Notes a message of a client. Returns whether its connection has ended.
    #[inline]
    pub(super) fn hear(&mut self, (name, epoch): (i64, i64), session: i64) -> bool {
        self.clients.get_mut(&epoch).filter(|it| it.name == name).is_some_and(|client| {
            (client.session, client.own.heard_at) = (client.session.max(Some(session)), self.clock);
            client.own.has_ended
        })
    }

    /// Finds or adds a connection, and notes that it has sent. `None` if its client has
    /// `sockets_max` others. The sockets of an ended client are that client.
    #[inline]
    pub(super) fn enter(
        &mut self,
        ConnectionId(epoch, socket): ConnectionId,
        (name, session): (i64, i64),
        sockets_max: impl FnOnce() -> usize,
    ) -> Option<&mut Connection> {
        let heard_at = self.clock;
        let new = || Connection { heard_at, timeout: None, principal: None, has_ended: false };
        let client = self.clients.entry(epoch).or_insert_with(|| Client {
            name,
            session: Some(session),
            own: new(),
            sockets: BTreeMap::new(),
        });
        if socket == 0 || client.own.has_ended {
            return Some(&mut client.own);
        } else if !client.sockets.contains_key(&socket) && client.sockets.len() >= sockets_max() {
            return None;
        }
        let connection = client.sockets.entry(socket).or_insert_with(new);
        connection.heard_at = heard_at;
        Some(connection)
    }

    pub(super) fn enter_plain<'a>(
        &mut self,
        session: ClusterSessionId,
        principal: impl FnOnce() -> &'a str,
    ) {
        self.plain.entry(session.0).or_insert_with(|| principal().into());
    }

    /// A connection of plain messages ends with its session.
    pub(super) fn close_plain(&mut self, session: ClusterSessionId, has_timed_out: bool) -> Ends {
        let connection = ConnectionId::of_plain(session);
        let cause = if has_timed_out { DisconnectCause::Silent } else { DisconnectCause::Closed };
        let end = self.plain.remove(&session.0);
        let end = end.map(|principal| Disconnect { connection, principal, cause });
        Ends { disconnects: Vec::from_iter(end), notices: Vec::new() }
    }

    /// A client or a gateway has closed a connection, and will not use its id again.
    pub(super) fn close(&mut self, id @ ConnectionId(epoch, socket): ConnectionId) -> Ends {
        let (mut ends, cause) = (Ends::default(), DisconnectCause::Closed);
        if socket == 0 {
            self.clients.remove(&epoch).iter_mut().for_each(|it| it.end(epoch, cause, &mut ends));
        } else if let Some(client) = self.clients.get_mut(&epoch) {
            ends.disconnects
                .extend(client.sockets.remove(&socket).and_then(|mut it| it.end(id, cause)));
        }
        ends
    }

    /// Returns whether a client has used this session.
    pub(super) fn on_session_close(&mut self, session: i64, has_timed_out: bool) -> bool {
        let mut is_used = false;
        for client in self.clients.values_mut().filter(|it| it.session == Some(session)) {
            (client.session, is_used) = (None, true);
            if client.own.timeout.is_none() {
                let silence = if has_timed_out { RECONNECT_TIME + CHECK_INTERVAL } else { 0 };
                client.own.heard_at = self.clock - silence;
            }
        }
        is_used
    }

    /// The cluster has not served for a while, so each client gets its whole timeout again, and at
    /// least the time to find the leader.
    pub(super) fn restart_timeouts(&mut self, time: i64) {
        self.patient_until = time.saturating_add(RECONNECT_TIME);
        for Client { own, sockets, .. } in self.clients.values_mut() {
            sockets.values_mut().chain([own]).for_each(|it| it.heard_at = self.clock);
        }
    }

    /// Ends the silent connections, and those of the clients that the service no longer has.
    pub(super) fn check(&mut self, time: i64, is_current: impl Fn(i64, i64) -> bool) -> Ends {
        let elapsed = self.checked_at.map_or(0, |it| time.saturating_sub(it));
        self.clock += elapsed.clamp(0, STEP_MAX);
        if elapsed > PAUSE_MIN {
            self.restart_timeouts(time);
        }
        // A connection was last heard up to one interval after its `heard_at`.
        let clock = (time >= self.patient_until).then_some(self.clock - CHECK_INTERVAL);
        let is_silent = |it: &Connection, timeout: Option<i64>| {
            clock.zip(timeout).is_some_and(|(clock, timeout)| clock - it.heard_at >= timeout)
        };
        let (mut ends, mut may_end, cause) = (Ends::default(), false, DisconnectCause::Silent);
        self.clients.retain(|&epoch, client| {
            let is_kept = is_current(client.name, epoch);
            if !is_kept || is_silent(&client.own, client.timeout()) {
                client.end(epoch, cause, &mut ends);
            }
            may_end |= !client.own.has_ended && client.timeout().is_some();
            for (&socket, it) in &mut client.sockets {
                if is_silent(it, it.timeout.map(i64::from)) {
                    ends.disconnects.extend(it.end(ConnectionId(epoch, socket), cause));
                }
                may_end |= !it.has_ended && it.timeout.is_some();
            }
            is_kept
        });
        self.checked_at = may_end.then_some(time);
        ends
    }
}

impl Client {
    fn timeout(&self) -> Option<i64> {
        let without_session = self.session.is_none().then_some(RECONNECT_TIME);
        self.own.timeout.map(i64::from).or(without_session)
    }

    fn end(&mut self, epoch: i64, cause: DisconnectCause, ends: &mut Ends) {
        if !self.own.has_ended {
            ends.notices.extend(self.session.map(|it| (it, Ended { client: self.name, epoch })));
        }
        ends.disconnects.extend(self.own.end(ConnectionId(epoch, 0), cause));
        for (socket, mut it) in std::mem::take(&mut self.sockets) {
            ends.disconnects.extend(it.end(ConnectionId(epoch, socket), cause));
        }
    }
}

impl Connection {
    pub(super) fn set_timeout(&mut self, timeout: u32) {
        self.timeout = Some(timeout.clamp(*TIMEOUTS_MS.start(), *TIMEOUTS_MS.end()));
    }

    #[inline]
    pub(super) fn on_command<'a>(&mut self, principal: impl FnOnce() -> &'a [u8]) {
        self.principal
            .get_or_insert_with(|| str::from_utf8(principal()).unwrap_or_default().into());
    }

    fn end(&mut self, connection: ConnectionId, cause: DisconnectCause) -> Option<Disconnect> {
        self.has_ended = true;
        self.principal.take().map(|principal| Disconnect { connection, principal, cause })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLIENT: ConnectionId = ConnectionId(1, 0);
    const SOCKET: ConnectionId = ConnectionId(1, 5);

    fn with_command(id: ConnectionId, timeout: Option<u32>) -> Connections {
        let mut all = Connections { checked_at: Some(0), ..Connections::default() };
        let connection = all.enter(id, (7, 1), || 1).unwrap();
        connection.on_command(|| b"ann");
        timeout.into_iter().for_each(|it| connection.set_timeout(it));
        all
    }

    /// The time of the first check from `start` on that ends a connection.
    fn end_time(all: &mut Connections, start: i64) -> Option<i64> {
        let mut times = (start..start + 60_000).step_by(CHECK_INTERVAL as usize);
        times.find(|time| !all.check(*time, |_, _| true).disconnects.is_empty())
    }

    #[test]
    fn a_silent_connection_ends_once_and_stays_ended() {
        for id in [CLIENT, SOCKET] {
            let mut all = with_command(id, Some(2_000));
            assert_eq!((end_time(&mut all, 250), all.checked_at), (Some(2_250), None));
            assert!(all.enter(id, (7, 1), || 1).unwrap().has_ended);
            assert_eq!((end_time(&mut all, 2_500), all.close(id).disconnects), (None, vec![]));
        }
    }

    #[test]
    fn time_in_which_the_cluster_did_not_listen_is_no_silence() {
        assert_eq!(end_time(&mut with_command(CLIENT, Some(2_000)), 4_000), Some(6_000));
        assert_eq!(end_time(&mut with_command(CLIENT, Some(2_000)), 60_000), Some(70_000));
    }

    #[test]
    fn without_a_timeout_a_socket_lasts_as_long_as_its_gateway_has_sessions() {
        let mut all = with_command(SOCKET, None);
        assert_eq!(end_time(&mut all, 250), None);
        assert!(all.on_session_close(1, false) && !all.hear((7, 1), 2));
        assert_eq!(end_time(&mut all, 70_000), None);
        assert!(!all.on_session_close(1, true) && all.on_session_close(2, true));
        assert_eq!(end_time(&mut all, 140_000), Some(140_000));
        assert!(
            all.hear((7, 1), 3) && all.enter(ConnectionId(1, 6), (7, 3), || 1).unwrap().has_ended
        );
    }

    #[test]
    fn a_gateway_has_a_limit_of_sockets_and_a_forgotten_one_leaves_nothing() {
        let mut all = with_command(SOCKET, None);
        assert!(all.enter(ConnectionId(1, 6), (7, 1), || 1).is_none());
        let ends = all.check(250, |_, _| false);
        assert_eq!((ends.disconnects[0].connection, ends.disconnects.len()), (SOCKET, 1));
        assert!(all.is_empty());
    }
}
