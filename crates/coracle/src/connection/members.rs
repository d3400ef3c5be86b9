//! Reads a list of members, and finds the local address at which they can reach this host.

use std::fmt;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs as _};

use super::ConnectionError;
use super::options::invalid;

/// If the nodes are configured with the option `hosts`, member `n` has the ingress port
/// `base_port + 100 * n + 2`.
const PORTS_PER_MEMBER: u32 = 100;
const INGRESS_PORT_OFFSET: u32 = 2;

/// The ingress endpoint of a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Member {
    id: u16,
    /// A name or an address. An IPv6 address has no brackets here.
    host: String,
    port: u16,
}

impl fmt::Display for Member {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}={}", self.id, endpoint(&self.host, self.port))
    }
}

/// Reads entries of the form `[id=]host[:port]`, separated by commas. The default id of an entry is
/// its index in the list. The default port is the ingress port for the entry's id.
pub(super) fn parse(list: &str, base_port: u16) -> Result<Vec<Member>, ConnectionError> {
    let mut members: Vec<Member> = Vec::new();
    // Lists from Aeron's tools may end with a comma.
    let entries = list.trim().trim_end_matches(',').split(',').map(str::trim);
    for (index, entry) in (0..=u16::MAX).zip(entries) {
        let error =
            |rule| ConnectionError::InvalidArgument(format!("members {list:?}: {entry:?}: {rule}"));
        let member = parse_member(entry, index, base_port).map_err(error)?;
        if members.iter().any(|earlier| earlier.id == member.id) {
            return Err(error("an earlier entry has the same member id"));
        }
        members.push(member);
    }
    Ok(members)
}

fn parse_member(entry: &str, index: u16, base_port: u16) -> Result<Member, &'static str> {
    let (id, address) = match entry.split_once('=') {
        Some((id, address)) => {
            (id.trim().parse().map_err(|_| "expected a member id before =")?, address.trim())
        }
        None => (index, entry),
    };
    let (host, port) = split_address(address)?;
    let default = u32::from(base_port) + PORTS_PER_MEMBER * u32::from(id) + INGRESS_PORT_OFFSET;
    let port = port.or_else(|| u16::try_from(default).ok()).filter(|port| *port != 0);
    Ok(Member { id, host: host.to_string(), port: port.ok_or(EXPECTED_PORT)? })
}

const EXPECTED_PORT: &str = "expected a port from 1 to 65535";

/// Splits `host`, `host:port`, `IPv6`, `[IPv6]` or `[IPv6]:port`.
fn split_address(address: &str) -> Result<(&str, Option<u16>), &'static str> {
    // An IPv6 address may end with the name of an interface, as in fe80::1%eth0.
    let is_ipv6 = |host: &str| host.split('%').next().unwrap_or(host).parse::<Ipv6Addr>().is_ok();
    let (host, port) = match address.rsplit_once(':') {
        Some(split) if !is_ipv6(address) && !address.ends_with(']') => (split.0, Some(split.1)),
        _ => (address, None),
    };
    let host = host.strip_prefix('[').and_then(|it| it.strip_suffix(']')).unwrap_or(host);
    let is_allowed = |it: char| it.is_ascii_alphanumeric() || "-._:%".contains(it);
    if host.is_empty() || !host.chars().all(is_allowed) || host.contains(':') && !is_ipv6(host) {
        return Err("expected host, host:port or id=host:port");
    }
    Ok((host, port.map(str::parse).transpose().map_err(|_| EXPECTED_PORT)?))
}

fn endpoint(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// Where the client receives the messages of the cluster.
pub(super) enum LocalEndpoint {
    /// `host:port` from the option `local_address`.
    Configured(String),
    /// The address from which this host reaches the first reachable one of these members.
    RouteTo(Vec<SocketAddr>),
}

impl LocalEndpoint {
    /// Blocks while the system resolves the names of the members.
    pub(super) fn new(members: &[Member], option: Option<&str>) -> Result<Self, ConnectionError> {
        if let Some(address) = option {
            let (host, port) =
                split_address(address).map_err(|rule| invalid("local_address", address, rule))?;
            if host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified()) {
                let rule = "expected an address to which the members can send";
                return Err(invalid("local_address", address, rule));
            }
            return Ok(Self::Configured(endpoint(host, port.unwrap_or(0))));
        }
        let (mut addresses, mut failures) = (Vec::new(), Vec::new());
        for Member { host, port, .. } in members {
            match (host.as_str(), *port).to_socket_addrs() {
                Ok(resolved) => addresses.extend(resolved),
                Err(error) => failures.push(format!("{host}: {error}")),
            }
        }
        if addresses.is_empty() {
            let failures = failures.join("; ");
            return Err(ConnectionError::Failed(format!("no member has an address: {failures}")));
        }
        // Loopback addresses come last: the name of a member on this host may resolve to one, but
        // the other members cannot send to it. Drivers prefer IPv4, so the client does too.
        addresses.sort_by_key(|address| (address.ip().is_loopback(), address.is_ipv6()));
        Ok(Self::RouteTo(addresses))
    }

    /// The endpoint for the next session. It follows the host's current routes, so it changes when
    /// the host gets a new address.
    pub(super) fn current(&self) -> Result<String, String> {
        let members = match self {
            Self::Configured(endpoint) => return Ok(endpoint.clone()),
            Self::RouteTo(members) => members,
        };
        let mut failure = String::new();
        for member in members {
            match source_address(*member) {
                Ok(local) => return Ok(SocketAddr::new(local, 0).to_string()),
                Err(error) => failure = format!("no route to {member}: {error}"),
            }
        }
        Err(failure)
    }
}

/// Asks the kernel from which address it would send to `peer`. Sends nothing.
#[allow(clippy::disallowed_types)] // The socket only looks up a route.
fn source_address(peer: SocketAddr) -> io::Result<IpAddr> {
    let any: IpAddr =
        if peer.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = std::net::UdpSocket::bind((any, 0))?;
    socket.connect(peer)?;
    Ok(socket.local_addr()?.ip())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn endpoints(list: &str) -> String {
        parse(list, 9_000).unwrap().iter().map(Member::to_string).collect::<Vec<_>>().join(",")
    }

    #[test]
    fn missing_ids_and_ports_are_derived_from_the_index_in_the_list() {
        assert_eq!(endpoints("a, b ,c"), "0=a:9002,1=b:9102,2=c:9202");
        assert_eq!(endpoints("a:1,b:2,"), "0=a:1,1=b:2");
        assert_eq!(endpoints("2=c,0=a:7"), "2=c:9202,0=a:7");
        assert_eq!(endpoints("::1,[::1],[::1]:5"), "0=[::1]:9002,1=[::1]:9102,2=[::1]:5");
    }

    #[test]
    fn the_error_names_the_invalid_entry() {
        for entry in ["b:0", "b:70000", "b:", "x=b", "0=b", "b|mtu", "udp://b:1", "999=b", "b c"] {
            let error = parse(&format!("a,{entry}"), 9_000).unwrap_err().to_string();
            assert!(error.contains(&format!(": {entry:?}: ")), "{error}");
        }
        assert!(parse("", 9_000).is_err() && parse("a,,b", 9_000).is_err());
    }

    #[test]
    fn a_member_on_another_host_decides_the_local_address() {
        let members = parse("127.0.1.1,192.0.2.7", 9_000).unwrap();
        let Ok(LocalEndpoint::RouteTo(addresses)) = LocalEndpoint::new(&members, None) else {
            panic!("expected the addresses of the members");
        };
        assert_eq!(addresses[0].to_string(), "192.0.2.7:9102");
    }

    #[test]
    fn a_configured_local_address_must_not_be_the_wildcard_address() {
        let current = |address| LocalEndpoint::new(&[], Some(address)).map(|it| it.current());
        assert_eq!(current("::1"), Ok(Ok("[::1]:0".to_string())));
        assert!(current("0.0.0.0:7").is_err());
    }
}
