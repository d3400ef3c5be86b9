//! [`Group`]: the multicast group to which a member sends the events of public topics.

use std::fmt;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use crate::config::Setting;
use crate::network::{Network, Socket, SocketOptions};

/// Lets a listener pause for a few thousand datagrams, as far as the kernel grants it.
const RECEIVE_BUFFER_LENGTH: usize = 4 << 20;

/// Its text is `ADDRESS:PORT`, or `ADDRESS:PORT@INTERFACE` with the name or an address of one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    address: SocketAddr,
    /// Without one, the routes of the host decide.
    interface: Option<String>,
}

impl Group {
    /// Opens a socket that sends to the group, over at most `ttl - 1` routers.
    ///
    /// # Errors
    /// The host has no such interface, or no route to the group.
    pub fn open_sender(&self, network: &dyn Network, ttl: u8) -> io::Result<Box<dyn Socket>> {
        let (interface, connect) = (self.interface(network)?, Some(self.address));
        let local = SocketAddr::new(interface.unwrap_or_else(|| self.wildcard()), 0);
        network.bind(&SocketOptions {
            connect,
            interface,
            ttl: Some(ttl),
            ..SocketOptions::at(local)
        })
    }

    /// Joins the group.
    ///
    /// # Errors
    /// The same.
    pub fn join(&self, network: &dyn Network) -> io::Result<Box<dyn Socket>> {
        network.bind(&SocketOptions {
            group: Some(self.address.ip()),
            interface: self.interface(network)?,
            receive_buffer_length: RECEIVE_BUFFER_LENGTH,
            reuse_address: true,
            ..SocketOptions::at(SocketAddr::new(self.wildcard(), self.address.port()))
        })
    }

    fn wildcard(&self) -> IpAddr {
        match self.address {
            SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
            SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
        }
    }

    fn interface(&self, network: &dyn Network) -> io::Result<Option<IpAddr>> {
        let Some(name) = &self.interface else { return Ok(None) };
        let found = network.interfaces()?.into_iter().find(|it| {
            it.address.is_ipv4() == self.address.is_ipv4()
                && (it.name == *name || name.parse() == Ok(it.address))
        });
        let missing = || io::Error::other(format!("this host has no interface {name}"));
        found.map(|it| Some(it.address)).ok_or_else(missing)
    }
}

impl Setting for Group {
    fn parse(text: &str) -> Result<Self, String> {
        let (address, interface) = text.trim().split_once('@').unzip();
        let address = address.unwrap_or_else(|| text.trim()).parse::<SocketAddr>().ok();
        let address = address.filter(|it| it.ip().is_multicast() && it.port() > 0).ok_or(
            "expected a multicast address and a port, such as 239.1.1.1:40456 or \
             239.1.1.1:40456@eth1",
        )?;
        Ok(Self { address, interface: interface.map(str::to_string) })
    }

    fn show(&self) -> String {
        self.to_string()
    }
}

impl fmt::Display for Group {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.address.fmt(formatter)?;
        self.interface.iter().try_for_each(|it| write!(formatter, "@{it}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_multicast_address_with_a_port_is_a_group() {
        for text in ["239.1.1.1:40456", "239.1.1.1:40456@eth1", "[ff05::2]:9@fd00::1"] {
            assert_eq!(Group::parse(text).unwrap().show(), text);
        }
        for text in ["", "10.0.0.1:40456", "239.1.1.1", "239.1.1.1:0", "host:9"] {
            assert!(Group::parse(text).is_err(), "{text}");
        }
    }
}
