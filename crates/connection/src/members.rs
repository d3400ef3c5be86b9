//! Reads a list of members, and finds the local address at which they can reach this host.

use std::cell::RefCell;
use std::fmt;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs as _};
use std::sync::mpsc::{Receiver, channel};
use std::thread;
use std::time::Duration;

use super::ConnectionError;
use super::options::invalid;

/// If the nodes are configured with the option `hosts`, member `n` has the ingress port
/// `base_port + 100 * n + 2`.
const PORTS_PER_MEMBER: u32 = 100;
const INGRESS_PORT_OFFSET: u32 = 2;
/// How long the client waits for the next lookup once a member has an address.
const LOOKUP_PATIENCE: Duration = Duration::from_millis(50);
/// Replaces `LOOKUP_PATIENCE` while only loopback addresses are known.
const LOOPBACK_PATIENCE: Duration = Duration::from_secs(1);

/// The ingress endpoint of a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Member {
    id: u16,
    /// A name or an address. An IPv6 address has no brackets here.
    host: String,
    port: u16,
}

impl Member {
    pub(crate) fn endpoint(&self) -> String {
        endpoint(&self.host, self.port)
    }
}

impl fmt::Display for Member {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}={}", self.id, self.endpoint())
    }
}

/// Reads entries of the form `[id=]host[:port]`, separated by commas. The default id of an entry is
/// its index in the list. The default port is the ingress port for the entry's id.
pub(crate) fn parse(list: &str, base_port: u16) -> Result<Vec<Member>, ConnectionError> {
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
pub(crate) fn split_address(address: &str) -> Result<(&str, Option<u16>), &'static str> {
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
pub(crate) enum LocalEndpoint {
    /// `host:port` from the option `local_address`.
    Configured(String),
    /// The address from which this host reaches the first reachable member.
    RouteTo(RefCell<MemberAddresses>),
}

/// The addresses of the members, as far as their lookups have ended. Each name is looked up on a
/// thread of its own, so that a name server that is silent about one member hides no other.
pub(crate) struct MemberAddresses {
    /// Best first, and then in the order of the list. Each has the index of its member.
    found: Vec<(usize, SocketAddr)>,
    failures: Vec<String>,
    lookups: Receiver<(usize, Result<Vec<SocketAddr>, String>)>,
}

impl MemberAddresses {
    fn look_up(members: &[Member], resolve: fn(&str, u16) -> io::Result<Vec<SocketAddr>>) -> Self {
        let (results, lookups) = channel();
        let (mut found, mut failures) = (Vec::new(), Vec::new());
        for (index, member) in members.iter().enumerate() {
            let (host, port, results) = (member.host.clone(), member.port, results.clone());
            if let Ok(ip) = host.parse() {
                found.push((index, SocketAddr::new(ip, port)));
                continue;
            }
            let spawned =
                thread::Builder::new().name("coracle-lookup".to_string()).spawn(move || {
                    let result = resolve(&host, port).map_err(|error| format!("{host}: {error}"));
                    // The connection may have been closed meanwhile.
                    let _ = results.send((index, result));
                });
            failures.extend(spawned.err().map(|error| format!("{}: {error}", member.host)));
        }
        Self { found, failures, lookups }
    }

    /// Takes the results of lookups for as long as they arrive within `patience`. The lookups
    /// themselves are limited by the timeouts of the system's resolver.
    fn receive(&mut self, patience: impl Fn(Option<&SocketAddr>) -> Duration) {
        loop {
            // Loopback addresses come last: the name of a member on this host may resolve to one,
            // but the other members cannot send to it. Drivers prefer IPv4, so the client does too.
            self.found.sort_by_key(|(index, it)| (it.ip().is_loopback(), it.is_ipv6(), *index));
            match self.lookups.recv_timeout(patience(self.found.first().map(|(_, best)| best))) {
                Ok((index, Ok(found))) => self.found.extend(found.iter().map(|it| (index, *it))),
                Ok((_, Err(failure))) => self.failures.push(failure),
                Err(_) => return,
            }
        }
    }

    /// Blocks until a member has an address, or all lookups have failed.
    fn await_first(&mut self) {
        self.receive(|best| match best {
            None => Duration::MAX,
            Some(address) if address.ip().is_loopback() => LOOPBACK_PATIENCE,
            Some(_) => LOOKUP_PATIENCE,
        });
    }
}

impl LocalEndpoint {
    /// Blocks until the system has resolved the name of a member.
    pub(crate) fn new(members: &[Member], option: Option<&str>) -> Result<Self, ConnectionError> {
        if let Some(address) = option {
            let (host, port) =
                split_address(address).map_err(|rule| invalid("local_address", address, rule))?;
            if host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified()) {
                let rule = "expected an address to which the members can send";
                return Err(invalid("local_address", address, rule));
            }
            return Ok(Self::Configured(endpoint(host, port.unwrap_or(0))));
        }
        let resolve = |host: &str, port| Ok((host, port).to_socket_addrs()?.collect());
        let mut addresses = MemberAddresses::look_up(members, resolve);
        addresses.await_first();
        if addresses.found.is_empty() {
            addresses.failures.sort();
            let failures = addresses.failures.join("; ");
            return Err(ConnectionError::Unresolved { failures });
        }
        Ok(Self::RouteTo(RefCell::new(addresses)))
    }

    /// The endpoint for the next session. It follows the host's current routes, so it changes when
    /// the host gets a new address.
    pub(crate) fn current(&self) -> Result<String, String> {
        let mut members = match self {
            Self::Configured(endpoint) => return Ok(endpoint.clone()),
            Self::RouteTo(members) => members.borrow_mut(),
        };
        members.receive(|_| Duration::ZERO);
        let mut failure = String::new();
        for (_, member) in &members.found {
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
        assert_eq!(addresses.borrow().found[0].1.to_string(), "192.0.2.7:9102");
    }

    #[test]
    fn a_lookup_that_never_ends_hides_no_other_member() {
        let resolve = |host: &str, port| {
            if host == "silent" {
                loop {
                    thread::park();
                }
            }
            Ok(vec![SocketAddr::from(([192, 0, 2, 7], port))])
        };
        let mut addresses = MemberAddresses::look_up(&parse("silent,b", 9_000).unwrap(), resolve);
        addresses.await_first();
        assert_eq!(addresses.found, [(1, SocketAddr::from(([192, 0, 2, 7], 9_102)))]);
    }

    #[test]
    fn a_configured_local_address_must_not_be_the_wildcard_address() {
        let current = |address| LocalEndpoint::new(&[], Some(address)).map(|it| it.current());
        assert_eq!(current("::1"), Ok(Ok("[::1]:0".to_string())));
        assert!(current("0.0.0.0:7").is_err());
    }
}
