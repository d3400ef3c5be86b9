//! The destinations of a send endpoint.

use std::net::SocketAddr;

use runtime::Nanos;

use crate::messages::DestinationKey;

/// After this time without a status message, a dynamic destination is removed, and the host name of
/// any other destination is resolved again.
pub(crate) const DESTINATION_TIMEOUT: Nanos = Nanos::from_secs(5);

/// The address of a destination that a command adds or removes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Target {
    /// `None` if the host name is unknown.
    pub(crate) address: Option<SocketAddr>,
    /// `host:port` if the host is a name.
    pub(crate) name: Option<String>,
}

/// One of several destinations.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Destination {
    /// The correlation id of the command that added this destination; -1 for a dynamic destination.
    pub(crate) registration_id: i64,
    /// `None` as long as the host name is unknown. Nothing is sent to the destination then.
    pub(crate) address: Option<SocketAddr>,
    /// `host:port` if the host is a name.
    pub(crate) name: Option<String>,
    /// Taken from the receiver's status messages; `None` before the first one.
    pub(crate) receiver_id: Option<i64>,
    /// When the last status message arrived, or the address was set.
    pub(crate) last_activity: Nanos,
}

impl Destination {
    pub(crate) fn manual(registration_id: i64, target: Target) -> Self {
        let Target { address, name } = target;
        // `Destinations::add` sets the time.
        let last_activity = Nanos(0);
        Self { registration_id, address, name, receiver_id: None, last_activity }
    }

    /// Whether the key identifies this destination. The name is compared too, because the host may
    /// have had another address, or none, when the destination was added.
    pub(crate) fn has_key(&self, key: &DestinationKey) -> bool {
        match key {
            DestinationKey::Registration(id) => self.registration_id == *id,
            DestinationKey::Target(Target { address, name }) => {
                let has_address = address.is_some() && self.address == *address;
                has_address || (name.is_some() && self.name == *name)
            }
        }
    }

    /// Whether this destination has the given receiver id and the same port as `source`. The IP
    /// addresses are not compared.
    fn has_id_and_port(&self, receiver_id: i64, source: SocketAddr) -> bool {
        self.receiver_id == Some(receiver_id)
            && self.address.is_some_and(|address| address.port() == source.port())
    }
}

/// The destinations of an endpoint.
#[derive(Debug)]
pub(crate) enum Destinations {
    /// A single destination, to which the socket is connected. `address` is `None` only in tests.
    Connected { address: Option<SocketAddr> },
    /// A response channel, where each publication sends to its own requester. Before a publication
    /// sends, the endpoint sets `address` to that requester's address, or to `None` if unknown.
    Requester { address: Option<SocketAddr> },
    /// Added and removed by commands.
    Manual(Vec<Destination>),
    /// Added by the status messages of receivers.
    Dynamic(Vec<Destination>),
}

impl Destinations {
    /// The destinations of a multi-destination endpoint; `None` for other endpoints.
    pub(crate) fn list(&self) -> Option<&[Destination]> {
        match self {
            Self::Manual(list) | Self::Dynamic(list) => Some(list),
            Self::Connected { .. } | Self::Requester { .. } => None,
        }
    }

    /// Adds a destination by command. Does nothing if the endpoint is not controlled by commands.
    pub(crate) fn add(&mut self, destination: Destination, now: Nanos) {
        if let Self::Manual(list) = self {
            list.push(Destination { last_activity: now, ..destination });
        }
    }

    /// Removes the first destination for which `is_match` returns true, if it was added by command.
    ///
    /// Further destinations with the same address stay, because other clients may have added them.
    pub(crate) fn remove(&mut self, is_match: impl FnMut(&Destination) -> bool) {
        if let Self::Manual(list) = self
            && let Some(index) = list.iter().position(is_match)
        {
            list.remove(index);
        }
    }

    /// Handles a status message from `source`. Returns whether a destination was added.
    ///
    /// A dynamic destination is recognised by its receiver id and port. Both are compared, because
    /// a subscription with several destinations receives on several ports with one receiver id. If
    /// the destination has a new IP address, data goes there from now on. A destination added by
    /// command takes its receiver id from status messages whose source is the destination's
    /// address.
    pub(crate) fn on_status_message(
        &mut self,
        receiver_id: i64,
        source: SocketAddr,
        now: Nanos,
    ) -> bool {
        match self {
            Self::Connected { .. } | Self::Requester { .. } => false,
            Self::Manual(list) => {
                if let Some(index) = index_of(list, receiver_id, source) {
                    list[index].receiver_id = Some(receiver_id);
                    list[index].last_activity = now;
                }
                false
            }
            Self::Dynamic(list) => {
                let existing = list
                    .iter_mut()
                    .find(|destination| destination.has_id_and_port(receiver_id, source));
                if let Some(destination) = existing {
                    destination.last_activity = now;
                    destination.address = Some(source);
                    return false;
                }
                list.push(Destination {
                    registration_id: -1,
                    address: Some(source),
                    name: None,
                    receiver_id: Some(receiver_id),
                    last_activity: now,
                });
                true
            }
        }
    }

    /// Removes dynamic destinations that have been silent. Returns whether any was removed.
    pub(crate) fn on_timer(&mut self, now: Nanos) -> bool {
        let Self::Dynamic(list) = self else { return false };
        let before = list.len();
        list.retain(|destination| now - destination.last_activity <= DESTINATION_TIMEOUT);
        list.len() != before
    }

    /// When the next dynamic destination times out: 1 ns after the timeout, because the timeout has
    /// to be exceeded.
    pub(crate) fn next_deadline(&self) -> Nanos {
        let Self::Dynamic(list) = self else { return Nanos::MAX };
        let oldest = list.iter().map(|destination| destination.last_activity).min();
        oldest.map_or(Nanos::MAX, |time| time + DESTINATION_TIMEOUT + Nanos(1))
    }

    /// The registration id of the destination whose receiver sent a message from `source`; -1 if
    /// there is none or if it is dynamic.
    pub(crate) fn registration_of(&self, receiver_id: i64, source: SocketAddr) -> i64 {
        let list = self.list().unwrap_or_default();
        index_of(list, receiver_id, source).map_or(-1, |index| list[index].registration_id)
    }

    /// A host name was looked up again. Returns whether a destination has a new address.
    pub(crate) fn on_resolved(&mut self, name: &str, address: SocketAddr, now: Nanos) -> bool {
        let Self::Manual(list) = self else { return false };
        let mut has_changed = false;
        for destination in
            list.iter_mut().filter(|destination| destination.name.as_deref() == Some(name))
        {
            has_changed |= destination.address.replace(address) != Some(address);
            destination.last_activity = now;
        }
        has_changed
    }
}

/// The index of the destination whose receiver sent a message from `source`.
///
/// The address is compared first, because a subscription may receive on several interfaces with one
/// receiver id and one port. If no address matches, receiver id and port are compared, because a
/// receiver may send from a different IP address than the one at which it receives.
fn index_of(list: &[Destination], receiver_id: i64, source: SocketAddr) -> Option<usize> {
    let by_address = list.iter().position(|destination| destination.address == Some(source));
    by_address.or_else(|| {
        list.iter().position(|destination| destination.has_id_and_port(receiver_id, source))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(port: u16) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], port))
    }

    #[test]
    fn dynamic_destinations_are_added_by_status_messages_and_removed_when_silent() {
        let mut destinations = Destinations::Dynamic(Vec::new());
        assert!(destinations.on_status_message(7, address(1), Nanos(0)));
        assert!(!destinations.on_status_message(7, address(1), Nanos::from_secs(3)));
        assert!(destinations.on_status_message(8, address(2), Nanos::from_secs(3)));
        assert!(!destinations.on_timer(Nanos::from_secs(8)));
        assert!(destinations.on_timer(destinations.next_deadline()));
        assert_eq!(destinations.list().unwrap().len(), 0);
    }

    /// Destinations that were added by command, with the registration ids 5, 6, ...
    fn manual(addresses: &[SocketAddr]) -> Destinations {
        let mut destinations = Destinations::Manual(Vec::new());
        for (registration_id, &address) in (5..).zip(addresses) {
            let target = Target { address: Some(address), name: None };
            destinations.add(Destination::manual(registration_id, target), Nanos(0));
        }
        destinations
    }

    #[test]
    fn manual_destinations_are_found_by_address_and_then_by_receiver_id_and_port() {
        let mut destinations = manual(&[address(1), address(2)]);
        let other_ip = |port: u16| SocketAddr::from(([10, 0, 0, 1], port));
        assert_eq!(destinations.registration_of(7, other_ip(1)), -1);
        assert!(!destinations.on_status_message(7, address(1), Nanos(1)));
        assert!(!destinations.on_status_message(7, address(2), Nanos(1)));
        let found = [1, 2, 9].map(|port| destinations.registration_of(7, other_ip(port)));
        assert_eq!(found, [5, 6, -1]);
    }

    #[test]
    fn a_receiver_with_one_port_on_two_interfaces_has_two_destinations() {
        let interfaces = [1, 2].map(|host: u8| SocketAddr::from(([10, 0, 0, host], 1)));
        let mut destinations = manual(&interfaces);
        for source in interfaces {
            destinations.on_status_message(7, source, Nanos(1));
        }
        assert_eq!(interfaces.map(|source| destinations.registration_of(7, source)), [5, 6]);
        let list = destinations.list().unwrap();
        assert!(list.iter().all(|destination| destination.last_activity == Nanos(1)));
    }

    #[test]
    fn removal_by_address_keeps_the_destination_of_another_client() {
        let mut destinations = manual(&[address(1), address(1)]);
        let key = DestinationKey::Target(Target { address: Some(address(1)), name: None });
        destinations.remove(|destination| destination.has_key(&key));
        let ids: Vec<i64> = destinations
            .list()
            .unwrap()
            .iter()
            .map(|destination| destination.registration_id)
            .collect();
        assert_eq!(ids, [6]);
        destinations.remove(|destination| destination.has_key(&DestinationKey::Registration(6)));
        assert_eq!(destinations.list().unwrap().len(), 0);
    }

    #[test]
    fn a_destination_gets_its_address_later_and_is_removed_by_its_host_name() {
        let unknown = Target { address: None, name: Some("there:1".to_string()) };
        let mut destinations = manual(&[address(1)]);
        destinations.add(Destination::manual(6, unknown.clone()), Nanos(0));
        let changes =
            [1, 1, 2].map(|port| destinations.on_resolved("there:1", address(port), Nanos(1)));
        assert_eq!(changes, [true, false, true]);
        assert_eq!(destinations.list().unwrap()[1].address, Some(address(2)));
        let key = DestinationKey::Target(unknown);
        destinations.remove(|destination| destination.has_key(&key));
        let ids: Vec<i64> = destinations
            .list()
            .unwrap()
            .iter()
            .map(|destination| destination.registration_id)
            .collect();
        assert_eq!(ids, [5]);
    }
}
