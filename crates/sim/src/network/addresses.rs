//! The names and addresses of hosts, which tests may change.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use super::NetworkCore;
use crate::world::HostId;

impl NetworkCore {
    pub(crate) fn set_name(&mut self, name: &str, addresses: &[IpAddr]) {
        self.names.insert(name.to_owned(), addresses.to_vec());
    }

    /// Resolves a host name, or an address in text form. The addresses of a name keep the order in
    /// which they were set. `None` if the name is unknown.
    pub(crate) fn resolve(&self, name: &str) -> Option<Vec<IpAddr>> {
        if let Ok(literal) = name.parse::<IpAddr>() {
            return Some(vec![literal]);
        }
        if name == "localhost" {
            return Some(vec![Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()]);
        }
        self.names.get(name).filter(|addresses| !addresses.is_empty()).cloned()
    }

    pub(crate) fn change_address(&mut self, host: HostId, address: IpAddr) {
        for old in std::mem::replace(&mut self.hosts[host.0].addresses, vec![address]) {
            self.host_by_address.remove(&old);
        }
        let owner = self.host_by_address.insert(address, host);
        assert!(owner.is_none(), "{address} belongs to another host");
        for socket in self.sockets.iter_mut().flatten().filter(|it| it.owner.host == host) {
            socket.is_stranded = socket.peer.is_some_and(|peer| !peer.ip().is_loopback());
        }
    }
}
