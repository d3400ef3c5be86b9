//! UDP channels with resolved addresses.
//!
//! A channel is resolved against the host's interfaces and the host names known so far. An unknown
//! name is returned as an error; the caller looks it up and tries again.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6};

use runtime::network::Interface;

use super::{Channel, ControlMode, UdpParameters, unsigned};
use crate::driver_names::DriverNames;
use crate::refusal::Refusal;

/// Resolves addresses with the interfaces of this host and the host names that are known so far.
pub(crate) struct AddressResolver<'a> {
    pub(crate) interfaces: &'a [Interface],
    /// Returns the index of the interface with this name; 0 if there is none.
    pub(crate) scope_id: &'a dyn Fn(&str) -> u32,
    /// Addresses of the host names that were looked up so far; `None` if the lookup has failed.
    pub(crate) names: &'a BTreeMap<String, Option<IpAddr>>,
    /// Names of other drivers, if this driver exchanges names with them.
    pub(crate) drivers: Option<&'a DriverNames>,
}

/// Why a channel could not be resolved.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ResolveError {
    UnknownName(String),
    /// The channel is invalid; a retry does not help.
    Refused(Refusal),
}

impl From<Refusal> for ResolveError {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}

/// A UDP channel whose addresses are known.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct UdpChannel {
    pub(crate) text: String,
    pub(crate) parameters: UdpParameters,
    pub(crate) tag: Option<i64>,
    /// The endpoint, if one is given.
    pub(crate) endpoint: Option<SocketAddr>,
    /// The explicit control address, if one is given.
    pub(crate) control: Option<SocketAddr>,
    /// The local address that `interface=` selects, or the default one. Senders bind to it if the
    /// channel is multicast or has no control address. Receivers bind to it if there is no
    /// endpoint.
    pub(crate) local: SocketAddr,
    /// Address of the interface through which a multicast channel sends and receives; `None` if the
    /// host selects the interface, and for unicast.
    pub(crate) interface: Option<IpAddr>,
    /// The local and the remote address as text. For a unicast channel, the text contains host
    /// names as they were given, not their addresses. Channels with the same text share their
    /// sockets. `None` if the endpoint or the control address has port 0, or if the channel has
    /// neither of them.
    pub(crate) canonical: Option<String>,
}

impl UdpChannel {
    /// Resolves the addresses of a channel.
    pub(crate) fn resolve(
        channel: &Channel<'_>,
        tag: Option<i64>,
        resolver: &AddressResolver<'_>,
    ) -> Result<Self, ResolveError> {
        let parameters = channel.udp()?;
        let address = |text: &Option<String>| match text {
            None => Ok(None),
            Some(text) => resolver.address(text).map(Some),
        };
        let endpoint = address(&parameters.endpoint)?;
        let control = address(&parameters.control)?;
        let is_v6 = endpoint.or(control).is_some_and(|address| address.is_ipv6());
        let is_multicast = endpoint.is_some_and(|address| address.ip().is_multicast());
        if is_multicast && endpoint.is_some_and(|address| last_byte(address.ip()).is_multiple_of(2))
        {
            return Err(Refusal::channel("multicast data address must be odd").into());
        }
        let local = match &parameters.interface {
            Some(text) => resolver.interface(text, is_v6)?,
            None if is_multicast => resolver.multicast_interface(is_v6),
            None => SocketAddr::new(wildcard(is_v6), 0),
        };
        let mut resolved = Self {
            text: channel.text().to_string(),
            tag,
            endpoint,
            control,
            local,
            interface: is_multicast.then_some(local.ip()).filter(|ip| !ip.is_unspecified()),
            canonical: None,
            parameters,
        };
        resolved.canonical = resolved.canonical_form();
        Ok(resolved)
    }

    fn canonical_form(&self) -> Option<String> {
        let parameters = &self.parameters;
        let has_wildcard_port =
            [self.endpoint, self.control].iter().flatten().any(|address| address.port() == 0);
        if has_wildcard_port || (self.endpoint.is_none() && self.control.is_none()) {
            return None;
        }
        let local = match (&parameters.control, self.is_multicast()) {
            (Some(text), false) => text.clone(),
            _ => self.local.to_string(),
        };
        let remote = match (&parameters.endpoint, self.endpoint) {
            (Some(_), Some(address)) if self.is_multicast() => address.to_string(),
            (Some(text), _) => text.clone(),
            (None, _) => SocketAddr::new(wildcard(self.is_v6()), 0).to_string(),
        };
        // Receivers behind different NATs may have the same address.
        let greeting = parameters.reply_to.map(|number| format!("-{number}")).unwrap_or_default();
        Some(format!("UDP-{local}-{remote}{greeting}"))
    }

    pub(crate) fn is_v6(&self) -> bool {
        self.endpoint.or(self.control).unwrap_or(self.local).is_ipv6()
    }

    pub(crate) fn is_multicast(&self) -> bool {
        self.endpoint.is_some_and(|address| address.ip().is_multicast())
    }

    pub(crate) fn control_mode(&self) -> ControlMode {
        self.parameters.control_mode
    }

    pub(crate) fn is_multi_destination(&self) -> bool {
        self.control_mode().is_multi_destination()
    }

    /// Group on which the sender of a multicast channel receives status messages and NAKs: the next
    /// address after the data group.
    pub(crate) fn multicast_control(&self) -> Option<SocketAddr> {
        let data = self.endpoint.filter(|address| address.ip().is_multicast())?;
        Some(SocketAddr::new(next_address(data.ip()), data.port()))
    }

    /// The wildcard address of this channel's family.
    pub(crate) fn wildcard(&self) -> IpAddr {
        wildcard(self.is_v6())
    }

    /// Whether a subscription to the other channel can share the socket of this one. One of them
    /// may name the endpoint by host name and the other by address.
    pub(crate) fn can_share_socket_with(&self, other: &Self) -> bool {
        let is_same_address = self.endpoint.is_some_and(|endpoint| endpoint.port() != 0)
            && self.endpoint == other.endpoint
            && self.local == other.local
            && self.parameters.control == other.parameters.control;
        is_same_address || (self.canonical.is_some() && self.canonical == other.canonical)
    }

    /// Whether both channels have the same tag, control mode, TTL, buffer lengths and time stamps,
    /// or this one has only a tag.
    pub(crate) fn has_options_of(&self, other: &Self) -> bool {
        let options = |channel: &Self| {
            let given = &channel.parameters;
            let lengths = (given.send_buffer_length, given.receive_buffer_length);
            let time_stamps =
                (given.send_time_stamp, given.receive_time_stamp, given.media_time_stamp);
            (channel.tag, given.control_mode, given.ttl, lengths, time_stamps)
        };
        self.is_tag_only() || options(self) == options(other)
    }

    /// Whether this channel can share the sockets of another one with the same tag. That is so in
    /// each of these cases:
    ///
    /// - Endpoint and control address are the same. Each may also be missing in both channels.
    /// - This channel has no endpoint, no control address and no control mode.
    /// - This channel has no endpoint and no control address, and the other one has no endpoint.
    ///
    /// The same host name counts as the same address, even if it had a different address when the
    /// other channel was resolved.
    pub(crate) fn has_addresses_of(&self, other: &Self) -> bool {
        let (given, existing) = (&self.parameters, &other.parameters);
        let is_same_endpoint =
            self.endpoint == other.endpoint || given.endpoint == existing.endpoint;
        let is_same_control = self.control == other.control || given.control == existing.control;
        let has_address = self.endpoint.is_some() || self.control.is_some();
        self.is_tag_only() || (is_same_endpoint && (is_same_control || !has_address))
    }

    /// The error for a channel that has the tag of another one, but not its addresses. Its text
    /// keeps Aeron's words, because programs may search for them: "has mismatched endpoint or
    /// control".
    pub(crate) fn tag_mismatch(&self, other: &Self) -> Refusal {
        let tag = self.tag.unwrap_or_default();
        Refusal::channel(format!(
            "tag {tag} has mismatched endpoint or control: it is in use by {}",
            other.text
        ))
    }

    /// Checks that a channel with the tag of `other` has the control mode of `other`. As in Aeron,
    /// the channel may also give no control mode.
    pub(crate) fn check_control_mode(&self, other: &Self) -> Result<(), Refusal> {
        let mode = self.control_mode();
        match self.tag.filter(|_| self.tag == other.tag) {
            Some(tag) if mode != ControlMode::None && mode != other.control_mode() => {
                Err(Refusal::channel(format!(
                    "tag {tag} has mismatched control-mode: it is in use by {}",
                    other.text
                )))
            }
            _ => Ok(()),
        }
    }

    /// Whether the channel has only a tag, which names the endpoint of another channel.
    pub(crate) fn is_tag_only(&self) -> bool {
        self.tag.is_some()
            && self.endpoint.is_none()
            && self.control.is_none()
            && self.control_mode() == ControlMode::None
    }
}

impl AddressResolver<'_> {
    /// Resolves `host:port`.
    pub(crate) fn address(&self, text: &str) -> Result<SocketAddr, ResolveError> {
        let invalid = || Refusal::channel(format!("address must be host:port: {text}"));
        let (host, port) = split_host_port(text).ok_or_else(invalid)?;
        let port = port.ok_or_else(invalid)?;
        let (ip, scope_id) = self.host(host)?;
        if scope_id == 0 && is_link_local(ip) {
            let rule = "a link-local address needs its interface";
            return Err(
                Refusal::channel(format!("{text}: {rule}, as in [{ip}%eth0]:{port}")).into()
            );
        }
        Ok(with_scope(ip, port, scope_id))
    }

    /// Returns the address of a host and an interface index. The index is 0 unless `host` has the
    /// form `address%interface`.
    fn host(&self, host: &str) -> Result<(IpAddr, u32), ResolveError> {
        if let Some((address, interface)) = host.split_once('%')
            && let Ok(address) = address.parse::<Ipv6Addr>()
        {
            return Ok((address.into(), self.parse_scope_id(interface)?));
        }
        Ok((self.host_without_scope(host)?, 0))
    }

    /// Parses the part of an address after `%`: the index of an interface, or its name.
    fn parse_scope_id(&self, interface: &str) -> Result<u32, Refusal> {
        let named = || Some((self.scope_id)(interface)).filter(|&number| number != 0);
        let number = unsigned(interface).or_else(named);
        number.ok_or_else(|| Refusal::channel(format!("unknown interface {interface}")))
    }

    fn host_without_scope(&self, host: &str) -> Result<IpAddr, ResolveError> {
        if let Ok(address) = host.parse() {
            return Ok(address);
        }
        if host == "localhost" {
            return Ok(IpAddr::V4(Ipv4Addr::LOCALHOST));
        }
        let driver_address = || self.drivers.and_then(|drivers| drivers.lookup(host));
        let address = self.names.get(host).copied().flatten().or_else(driver_address);
        address.ok_or_else(|| ResolveError::UnknownName(host.to_string()))
    }

    /// The local address that `interface=` selects. `{name}` or `{name}:port` selects an interface
    /// by its name. `address/bits` selects one whose address begins with the same bits; if there
    /// are several, the one with the longest network prefix. Without `/bits`, the whole address has
    /// to match. A wildcard address such as `0.0.0.0` selects no interface, and is returned as it
    /// is.
    fn interface(&self, text: &str, is_v6: bool) -> Result<SocketAddr, ResolveError> {
        let unmatched = || Refusal::channel(format!("no interface matches {text}"));
        if let Some(rest) = text.strip_prefix('{') {
            let (name, port) = split_name_port(rest).ok_or_else(|| {
                Refusal::channel(format!("interface={text}: expected {{name}} or {{name}}:port"))
            })?;
            if !self.interfaces.iter().any(|interface| interface.name == name) {
                let refusal = format!("interface={text}: unknown interface {name}");
                return Err(Refusal::channel(refusal).into());
            }
            let named = self
                .interfaces
                .iter()
                .find(|interface| interface.name == name && interface.address.is_ipv6() == is_v6);
            return Ok(self.local_address(named.ok_or_else(unmatched)?, port));
        }
        let (address_text, prefix) = match text.split_once('/') {
            None => (text, None),
            Some((address, prefix)) => {
                (address, Some(unsigned::<u8>(prefix).ok_or_else(unmatched)?))
            }
        };
        let (host, port) = split_host_port(address_text).ok_or_else(unmatched)?;
        let (requested, scope_id) = self.host(host)?;
        let port = port.unwrap_or(0);
        if requested.is_unspecified() {
            return Ok(SocketAddr::new(requested, port));
        }
        let bits = prefix.unwrap_or_else(|| if requested.is_ipv6() { 128 } else { 32 });
        let matching = self
            .interfaces
            .iter()
            .filter(|interface| scope_id == 0 || (self.scope_id)(&interface.name) == scope_id)
            .filter(|interface| matches_prefix(requested, interface.address, bits))
            .max_by_key(|interface| interface.prefix_length);
        Ok(self.local_address(matching.ok_or_else(unmatched)?, port))
    }

    /// The local address of a multicast channel without `interface=`. Loopback is used only if no
    /// other interface supports multicast. Link-local IPv6 addresses are avoided, because routers
    /// do not forward them. Among the remaining addresses, the one with the longest network prefix
    /// is chosen, as in Aeron.
    fn multicast_interface(&self, is_v6: bool) -> SocketAddr {
        let usable = self.interfaces.iter().filter(|interface| {
            interface.address.is_ipv6() == is_v6
                && (interface.is_multicast || interface.is_loopback)
        });
        let chosen = usable.max_by_key(|interface| {
            let is_global = !is_link_local(interface.address);
            (!interface.is_loopback, is_global, interface.prefix_length)
        });
        let unspecified = || SocketAddr::new(wildcard(is_v6), 0);
        chosen.map_or_else(unspecified, |interface| self.local_address(interface, 0))
    }

    fn local_address(&self, interface: &Interface, port: u16) -> SocketAddr {
        let has_scope = is_link_local(interface.address);
        let scope_id = if has_scope { (self.scope_id)(&interface.name) } else { 0 };
        with_scope(interface.address, port, scope_id)
    }
}

/// Selects one of the addresses of a host name. Like Aeron, this function prefers IPv4: it returns
/// the first suitable IPv4 address or, if there is none, the first address.
///
/// An IPv4 loopback address is suitable only if the list begins with a loopback address. The reason
/// is that Debian maps a machine's own name to an IPv4 loopback address, which other hosts cannot
/// reach.
pub(crate) fn preferred_address(addresses: &[IpAddr]) -> Option<IpAddr> {
    let first = addresses.first().copied()?;
    let is_preferred =
        |address: &IpAddr| address.is_ipv4() && (!address.is_loopback() || first.is_loopback());
    Some(addresses.iter().copied().find(is_preferred).unwrap_or(first))
}

/// Whether an address is an IPv6 address that is valid only together with its interface.
fn is_link_local(address: IpAddr) -> bool {
    matches!(address, IpAddr::V6(ip) if ip.is_unicast_link_local())
}

fn with_scope(ip: IpAddr, port: u16, scope_id: u32) -> SocketAddr {
    match ip {
        IpAddr::V4(ip) => (ip, port).into(),
        IpAddr::V6(ip) => SocketAddrV6::new(ip, port, 0, scope_id).into(),
    }
}

/// Splits `name}` or `name}:port`, the text after `{`. Without a port, returns port 0.
fn split_name_port(text: &str) -> Option<(&str, u16)> {
    let (name, rest) = text.rsplit_once('}')?;
    let port = if rest.is_empty() { 0 } else { unsigned(rest.strip_prefix(':')?)? };
    Some((name, port))
}

/// Splits `host:port`, `[v6]:port`, `host` or `[v6]`.
fn split_host_port(text: &str) -> Option<(&str, Option<u16>)> {
    let (host, rest) = match text.strip_prefix('[') {
        Some(bracketed) => bracketed.split_once(']')?,
        None => text.split_once(':').map_or((text, ""), |(host, _)| (host, &text[host.len()..])),
    };
    if host.is_empty() {
        return None;
    }
    match rest.strip_prefix(':') {
        Some(port) => Some((host, Some(unsigned(port)?))),
        None if rest.is_empty() => Some((host, None)),
        None => None,
    }
}

const fn wildcard(is_v6: bool) -> IpAddr {
    if is_v6 { IpAddr::V6(Ipv6Addr::UNSPECIFIED) } else { IpAddr::V4(Ipv4Addr::UNSPECIFIED) }
}

fn last_byte(address: IpAddr) -> u8 {
    match address {
        IpAddr::V4(address) => address.octets()[3],
        IpAddr::V6(address) => address.octets()[15],
    }
}

fn next_address(address: IpAddr) -> IpAddr {
    match address {
        IpAddr::V4(address) => IpAddr::V4(Ipv4Addr::from_bits(address.to_bits().wrapping_add(1))),
        IpAddr::V6(address) => IpAddr::V6(Ipv6Addr::from_bits(address.to_bits().wrapping_add(1))),
    }
}

/// Whether both addresses begin with the same `bits` bits. For 0 bits, both shifts return `None`,
/// so all addresses of one family match.
fn matches_prefix(requested: IpAddr, address: IpAddr, bits: u8) -> bool {
    match (requested, address) {
        (IpAddr::V4(requested), IpAddr::V4(address)) => {
            let shift = 32 - u32::from(bits.min(32));
            requested.to_bits().checked_shr(shift) == address.to_bits().checked_shr(shift)
        }
        (IpAddr::V6(requested), IpAddr::V6(address)) => {
            let shift = 128 - u32::from(bits.min(128));
            requested.to_bits().checked_shr(shift) == address.to_bits().checked_shr(shift)
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use wire::control::ErrorCode;

    fn interfaces() -> Vec<Interface> {
        let interface = |name: &str, address: &str, prefix_length, is_loopback| Interface {
            name: name.to_string(),
            address: address.parse().unwrap(),
            prefix_length,
            is_loopback,
            is_multicast: true,
        };
        vec![
            interface("lo", "127.0.0.1", 8, true),
            interface("lo", "::1", 128, true),
            interface("eth0", "10.1.2.3", 24, false),
            interface("eth0", "fe80::7", 64, false),
        ]
    }

    fn resolve(text: &str) -> Result<UdpChannel, ResolveError> {
        let names = BTreeMap::from([("there".to_string(), "10.9.9.9".parse().ok())]);
        let interfaces = interfaces();
        let scope_id = |interface: &str| if interface == "eth0" { 2 } else { 0 };
        let resolver = AddressResolver {
            interfaces: &interfaces,
            scope_id: &scope_id,
            names: &names,
            drivers: None,
        };
        UdpChannel::resolve(&Channel::parse(text).unwrap(), None, &resolver)
    }

    #[test]
    fn a_host_is_an_ip_address_or_a_name_that_was_looked_up() {
        let endpoint = |text: &str| resolve(text).unwrap().endpoint.unwrap().to_string();
        assert_eq!(endpoint("aeron:udp?endpoint=127.0.0.1:4000"), "127.0.0.1:4000");
        assert_eq!(endpoint("aeron:udp?endpoint=localhost:1"), "127.0.0.1:1");
        assert_eq!(endpoint("aeron:udp?endpoint=[::1]:4000"), "[::1]:4000");
        assert_eq!(endpoint("aeron:udp?endpoint=there:7"), "10.9.9.9:7");
        let unknown = resolve("aeron:udp?endpoint=elsewhere:7").unwrap_err();
        assert_eq!(unknown, ResolveError::UnknownName("elsewhere".to_string()));
        for invalid in ["127.0.0.1", "127.0.0.1:70000", "127.0.0.1:+1", ":1", "[::1]x:1"] {
            let error = resolve(&format!("aeron:udp?endpoint={invalid}")).unwrap_err();
            let ResolveError::Refused(refusal) = error else { panic!("{invalid}: {error:?}") };
            assert_eq!(refusal.code, ErrorCode::INVALID_CHANNEL);
        }
    }

    #[test]
    fn a_link_local_address_must_name_a_known_interface() {
        let endpoint = |text: &str| resolve(&format!("aeron:udp?endpoint={text}"));
        for text in ["[fe80::1%eth0]:4000", "[fe80::1%2]:4000"] {
            let address = endpoint(text).unwrap().endpoint.unwrap();
            assert_eq!(address.to_string(), "[fe80::1%2]:4000");
        }
        let refusal = |text: &str| match endpoint(text).unwrap_err() {
            ResolveError::Refused(refusal) => refusal.text,
            unknown @ ResolveError::UnknownName(_) => panic!("{unknown:?}"),
        };
        let text = refusal("[fe80::1]:4000");
        assert!(
            text.contains("[fe80::1]:4000: a link-local address needs its interface"),
            "{text}"
        );
        assert!(refusal("[fe80::1%eth9]:4000").contains("unknown interface eth9"));
        let local = |text: &str| {
            let channel = format!("aeron:udp?endpoint=[fe80::1%2]:4000|interface={text}");
            resolve(&channel).unwrap().local.to_string()
        };
        for text in ["{eth0}", "[fe80::7%eth0]", "[fe80::]/10"] {
            assert_eq!(local(text), "[fe80::7%2]:0");
        }
    }

    #[test]
    fn the_canonical_form_keeps_host_names_and_is_none_for_wildcard_ports() {
        let canonical = |text: &str| resolve(text).unwrap().canonical;
        let plain = canonical("aeron:udp?endpoint=127.0.0.1:4000");
        assert_eq!(plain.as_deref(), Some("UDP-0.0.0.0:0-127.0.0.1:4000"));
        assert_eq!(canonical("aeron:udp?endpoint=127.0.0.1:4000|mtu=4096"), plain);
        assert_ne!(canonical("aeron:udp?endpoint=localhost:4000"), plain);
        assert_eq!(canonical("aeron:udp?endpoint=127.0.0.1:0"), None);
        assert_eq!(canonical("aeron:udp?control-mode=manual"), None);
    }

    #[test]
    fn channels_with_the_same_tag_must_have_the_same_addresses_or_omit_them() {
        let tagged = |tail: &str| UdpChannel {
            tag: Some(5),
            ..resolve(&format!("aeron:udp?tags=5{tail}")).unwrap()
        };
        let first = tagged("|endpoint=127.0.0.1:4000|control=127.0.0.1:0");
        for same in ["", "|endpoint=localhost:4000|control=localhost:0"] {
            assert!(tagged(same).has_addresses_of(&first), "{same}");
        }
        for other in [
            "|endpoint=127.0.0.1:4001|control=127.0.0.1:0",
            "|endpoint=127.0.0.1:4000|control=127.0.0.1:4001",
            "|endpoint=127.0.0.1:4000",
            "|control-mode=manual",
        ] {
            assert!(!tagged(other).has_addresses_of(&first), "{other}");
        }
        let manual = tagged("|control=127.0.0.1:4000|control-mode=manual");
        assert!(tagged("|control-mode=manual").has_addresses_of(&manual));
        let moved = UdpChannel {
            endpoint: Some("10.8.8.8:7".parse().unwrap()),
            ..tagged("|endpoint=there:7")
        };
        assert!(tagged("|endpoint=there:7").has_addresses_of(&moved));
        assert_eq!(
            manual.tag_mismatch(&first).text,
            format!("tag 5 has mismatched endpoint or control: it is in use by {}", first.text)
        );
    }

    #[test]
    fn channels_with_the_same_tag_must_have_the_same_control_mode_or_omit_it() {
        let tagged = |tag, tail: &str| UdpChannel {
            tag: Some(tag),
            ..resolve(&format!("aeron:udp?tags={tag}|control=127.0.0.1:4000{tail}")).unwrap()
        };
        let (manual, dynamic) = ("|control-mode=manual", "|control-mode=dynamic");
        let first = tagged(5, dynamic);
        for allowed in [tagged(5, dynamic), tagged(5, ""), tagged(6, manual)] {
            assert_eq!(allowed.check_control_mode(&first), Ok(()), "{}", allowed.text);
        }
        let refusal = tagged(5, manual).check_control_mode(&first).unwrap_err();
        let expected = format!("tag 5 has mismatched control-mode: it is in use by {}", first.text);
        assert_eq!(refusal.text, expected);
    }

    #[test]
    fn interfaces_match_by_prefix_or_name() {
        let local = |text: &str| {
            resolve(&format!("aeron:udp?endpoint=10.9.9.9:1|interface={text}"))
                .map(|channel| channel.local.to_string())
        };
        assert_eq!(local("10.1.2.0/24").unwrap(), "10.1.2.3:0");
        assert_eq!(local("10.1.2.3:777").unwrap(), "10.1.2.3:777");
        assert_eq!(local("{eth0}").unwrap(), "10.1.2.3:0");
        assert_eq!(local("{eth0}:777").unwrap(), "10.1.2.3:777");
        assert_eq!(local("0.0.0.0:5").unwrap(), "0.0.0.0:5");
        let with_sign = ["10.1.2.0/+24", "10.1.2.3:+777", "{eth0}:+777"];
        let others = ["10.1.2.4", "{eth9}", "{eth0}:x", "{eth0}1", "{eth0", "10.1.2.0/x"];
        for invalid in with_sign.into_iter().chain(others) {
            assert!(matches!(local(invalid), Err(ResolveError::Refused(_))), "{invalid}");
        }
        let unknown = Refusal::channel("interface={eth9}:777: unknown interface eth9");
        assert_eq!(local("{eth9}:777"), Err(ResolveError::Refused(unknown)));
    }

    #[test]
    fn multicast_data_needs_an_odd_address_and_control_uses_the_next_one() {
        let channel = resolve("aeron:udp?endpoint=224.0.1.1:4000").unwrap();
        assert!(channel.is_multicast());
        assert_eq!(channel.multicast_control().unwrap().to_string(), "224.0.1.2:4000");
        assert!(resolve("aeron:udp?endpoint=224.0.1.2:4000").is_err());
    }

    #[test]
    fn multicast_uses_loopback_only_if_no_other_interface_supports_it() {
        let chosen = |interfaces: &[Interface], is_v6: bool| {
            let (scope_id, names) = (|_: &str| 2_u32, BTreeMap::new());
            let resolver =
                AddressResolver { interfaces, scope_id: &scope_id, names: &names, drivers: None };
            resolver.multicast_interface(is_v6).to_string()
        };
        let mut list = interfaces();
        assert_eq!(chosen(&list, false), "10.1.2.3:0");
        assert_eq!(chosen(&list, true), "[fe80::7%2]:0");
        let address = "fd00::7".parse().unwrap();
        let eth0 = list[3].clone();
        list.push(Interface { address, prefix_length: 48, ..eth0 });
        assert_eq!(chosen(&list, true), "[fd00::7]:0");
        for interface in list.iter_mut().filter(|interface| !interface.is_loopback) {
            interface.is_multicast = false;
        }
        assert_eq!(chosen(&list, false), "127.0.0.1:0");
        assert_eq!(chosen(&[], false), "0.0.0.0:0");
    }

    #[test]
    fn a_host_name_resolves_to_its_first_ipv4_address_that_other_hosts_can_reach() {
        let preferred = |texts: &[&str]| {
            let addresses: Vec<IpAddr> = texts.iter().map(|text| text.parse().unwrap()).collect();
            preferred_address(&addresses).map(|address| address.to_string())
        };
        assert_eq!(preferred(&["fd00::1", "10.0.0.1", "10.0.0.2"]).unwrap(), "10.0.0.1");
        assert_eq!(preferred(&["::1", "127.0.0.1"]).unwrap(), "127.0.0.1");
        assert_eq!(preferred(&["fd00::1", "127.0.1.1"]).unwrap(), "fd00::1");
        assert_eq!(preferred(&["fd00::1", "fd00::2"]).unwrap(), "fd00::1");
        assert_eq!(preferred(&[]), None);
    }
}
