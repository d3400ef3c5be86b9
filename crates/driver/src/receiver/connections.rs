//! The sources of one image. Usually there is one. There are several if a subscription has several
//! destinations and receives the same stream through them.

use std::net::SocketAddr;

use runtime::Nanos;

/// After this time without data a source counts as silent. If there are several sources, a silent
/// one gets neither status messages nor NAKs.
const ACTIVITY_TIMEOUT: Nanos = Nanos::from_secs(5);

/// Where a datagram comes from.
#[derive(Clone, Copy)]
pub(crate) struct Origin<'a> {
    /// Registration id of the transport that received the datagram, as in [`Connection`].
    pub(crate) transport: i64,
    pub(crate) source: &'a SocketAddr,
    /// The configured control address of the transport. Status messages and NAKs are sent there
    /// instead of to `source`.
    pub(crate) control: Option<&'a SocketAddr>,
}

/// A source of the stream, identified by the transport (socket) that receives its data.
struct Connection {
    /// The registration id of the transport's destination, or -1 for the endpoint's own socket.
    transport: i64,
    /// Where status messages and NAKs are sent.
    control: SocketAddr,
    /// Whether `control` was configured rather than taken from the source of the data.
    is_explicit: bool,
    last_activity: Nanos,
    /// Position where the stream ends according to this source.
    end: Option<i64>,
}

/// The connections of one image.
pub(crate) struct Connections {
    list: Vec<Connection>,
    /// Number of transports of the endpoint. `list` has only the transports through which the
    /// stream has arrived so far.
    transport_count: usize,
}

impl Connections {
    /// Starts with the source of the setup frame. Status messages and NAKs are sent to `control`,
    /// or to `source` if `control` is `None`.
    pub(crate) fn new(
        transport: i64,
        source: SocketAddr,
        control: Option<SocketAddr>,
        now: Nanos,
    ) -> Self {
        let mut connections = Self { list: Vec::new(), transport_count: 1 };
        connections.add(transport, source, control, now);
        connections
    }

    /// Adds a transport that receives the stream. Does nothing if the transport is known.
    pub(crate) fn add(
        &mut self,
        transport: i64,
        source: SocketAddr,
        control: Option<SocketAddr>,
        now: Nanos,
    ) {
        if self.list.iter().any(|connection| connection.transport == transport) {
            return;
        }
        self.list.push(Connection {
            transport,
            control: control.unwrap_or(source),
            is_explicit: control.is_some(),
            last_activity: now,
            end: None,
        });
    }

    pub(crate) fn set_transport_count(&mut self, count: usize) {
        self.transport_count = count;
    }

    pub(crate) fn remove(&mut self, transport: i64) {
        self.list.retain(|connection| connection.transport != transport);
    }

    /// A datagram arrived. If the source was silent before, its address may have changed. Status
    /// messages and NAKs then go to the new address. A configured control address stays as it is.
    #[inline]
    pub(crate) fn on_activity(&mut self, origin: Origin<'_>, now: Nanos) {
        match self.list.iter_mut().find(|connection| connection.transport == origin.transport) {
            Some(connection) => {
                let was_silent = now - connection.last_activity > ACTIVITY_TIMEOUT;
                if was_silent && !connection.is_explicit {
                    connection.control = *origin.source;
                }
                connection.last_activity = now;
            }
            None => self.add(origin.transport, *origin.source, origin.control.copied(), now),
        }
    }

    /// A source signalled the end of the stream at this position.
    pub(crate) fn on_end(&mut self, transport: i64, position: i64) {
        if let Some(connection) =
            self.list.iter_mut().find(|connection| connection.transport == transport)
        {
            connection.end = Some(position);
        }
    }

    /// The end of the stream, once it was signalled through every transport. As in Aeron, this
    /// includes transports through which nothing has arrived yet: their source may be late.
    pub(crate) fn end_position(&self) -> Option<i64> {
        if self.list.len() < self.transport_count {
            return None;
        }
        let ends = self.list.iter().map(|connection| connection.end);
        ends.collect::<Option<Vec<_>>>()?.into_iter().max()
    }

    /// Calls `send` with the transport and the control address of each source that gets status
    /// messages and NAKs. A single source always gets them. If there are several sources, the
    /// silent ones do not get them.
    pub(crate) fn for_each_live(&self, now: Nanos, mut send: impl FnMut(i64, SocketAddr)) {
        let is_only_source = self.list.len() == 1;
        for connection in &self.list {
            if is_only_source || now - connection.last_activity < ACTIVITY_TIMEOUT {
                send(connection.transport, connection.control);
            }
        }
    }

    /// Where the status messages for the first source are sent.
    pub(crate) fn first_address(&self) -> Option<SocketAddr> {
        self.list.first().map(|connection| connection.control)
    }

    /// Number of sources from which data arrived within `timeout`.
    pub(crate) fn live_count(&self, now: Nanos, timeout: Nanos) -> i32 {
        let live =
            self.list.iter().filter(|connection| now - connection.last_activity < timeout).count();
        i32::try_from(live).unwrap_or(i32::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(port: u16) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], port))
    }

    #[test]
    fn a_stream_ends_at_the_furthest_position_once_every_source_has_signalled_its_end() {
        let mut connections = Connections::new(1, address(1), None, Nanos(0));
        connections.add(2, address(2), None, Nanos(0));
        connections.on_end(1, 64);
        assert_eq!(connections.end_position(), None);
        connections.on_end(2, 128);
        assert_eq!(connections.end_position(), Some(128));
        connections.remove(2);
        assert_eq!(connections.end_position(), Some(64));
        connections.set_transport_count(2);
        assert_eq!(connections.end_position(), None, "the second source may be late");
    }

    #[test]
    fn feedback_goes_to_live_sources_and_always_to_a_single_one() {
        let live = |connections: &Connections, now| {
            let mut ports = Vec::new();
            connections.for_each_live(now, |_, to| ports.push(to.port()));
            ports
        };
        let mut connections = Connections::new(1, address(1), None, Nanos(0));
        assert_eq!(live(&connections, Nanos::from_secs(60)), [1]);
        connections.add(2, address(2), Some(address(9)), Nanos::from_secs(59));
        assert_eq!(live(&connections, Nanos::from_secs(60)), [9]);
        let origin = Origin { transport: 1, source: &address(7), control: None };
        connections.on_activity(origin, Nanos::from_secs(60));
        assert_eq!(live(&connections, Nanos::from_secs(60)), [7, 9]);
        assert_eq!(connections.live_count(Nanos::from_secs(60), Nanos::from_secs(10)), 2);
    }

    /// The data of a second destination can arrive before its setup.
    #[test]
    fn feedback_for_a_source_that_is_known_only_by_its_data_goes_to_the_control_address() {
        let mut connections = Connections::new(1, address(1), None, Nanos(0));
        let origin = Origin { transport: 2, source: &address(2), control: Some(&address(9)) };
        connections.on_activity(origin, Nanos(0));
        let mut receivers = Vec::new();
        connections.for_each_live(Nanos(0), |transport, to| receivers.push((transport, to.port())));
        assert_eq!(receivers, [(1, 1), (2, 9)]);
    }
}
