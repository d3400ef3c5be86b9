//! Chooses ports for channels that name port 0, if a range of ports is configured. Also parses
//! lists of addresses.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use runtime::config::Setting;

use crate::config::PortRange;
use crate::refusal::Refusal;

/// A list of addresses in an option: `host:port`, separated by spaces. Hosts must be IP addresses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AddressList(pub Vec<SocketAddr>);

impl Setting for AddressList {
    fn parse(text: &str) -> Result<Self, String> {
        let address = |part: &str| match part.parse::<SocketAddr>() {
            Ok(address) if address.port() != 0 => Ok(address),
            _ => Err(format!("expected addresses such as 10.0.0.1:9002 or [::]:9002, not {part}")),
        };
        text.split_ascii_whitespace().map(address).collect::<Result<_, _>>().map(Self)
    }

    fn show(&self) -> String {
        self.0.iter().map(SocketAddr::to_string).collect::<Vec<_>>().join(" ")
    }
}

/// A range of ports, and which of them are taken. The driver has one pool for receivers and one for
/// senders.
#[derive(Clone, Debug)]
pub(crate) struct PortPool {
    range: PortRange,
    next: u16,
    taken: BTreeSet<u16>,
}

impl PortPool {
    pub(crate) fn new(range: PortRange) -> Self {
        Self { range, next: range.low, taken: BTreeSet::new() }
    }

    /// Returns the port to bind for a channel with the given port. Port 0 is replaced by the next
    /// free port of the range. If no range is configured, port 0 is returned unchanged, and the
    /// operating system chooses the port. Returns `None` if all ports of the range are taken. The
    /// port stays free until [`PortPool::take`].
    pub(crate) fn choose(&mut self, channel_port: u16) -> Option<u16> {
        if channel_port != 0 || self.range.is_any() {
            return Some(channel_port);
        }
        let count = u32::from(self.range.high) - u32::from(self.range.low) + 1;
        for _ in 0..count {
            let port = self.next;
            self.next = if port >= self.range.high { self.range.low } else { port + 1 };
            if !self.taken.contains(&port) {
                return Some(port);
            }
        }
        None
    }

    /// The refusal of a channel for which [`PortPool::choose`] has found no port. `option` is the
    /// name of the option that configures the range.
    pub(crate) fn exhausted(&self, option: &str) -> Refusal {
        let range = self.range.show();
        Refusal::generic(format!("no available ports in range {range} of {option}"))
    }

    /// Marks a port as taken.
    pub(crate) fn take(&mut self, port: u16) {
        self.taken.insert(port);
    }

    /// Marks a port as free.
    pub(crate) fn release(&mut self, port: u16) {
        self.taken.remove(&port);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn port_0_gets_each_free_port_of_the_range_in_turn() {
        let mut pool = PortPool::new(PortRange { low: 20_000, high: 20_002 });
        let mut next = |channel_port| {
            let port = pool.choose(channel_port);
            port.into_iter().for_each(|port| pool.take(port));
            port
        };
        assert_eq!(next(20_001), Some(20_001));
        assert_eq!((next(0), next(0), next(0)), (Some(20_000), Some(20_002), None));
        let text = pool.exhausted("the.option").text;
        assert_eq!(text, "no available ports in range 20000 20002 of the.option");
        pool.release(20_000);
        assert_eq!(pool.choose(0), Some(20_000));
    }

    #[test]
    fn an_address_list_is_parsed_back_from_its_text() {
        let text = "10.0.0.1:9002 [::]:9003";
        assert_eq!(AddressList::parse(text).unwrap().show(), text);
        assert_eq!(AddressList::parse(""), Ok(AddressList::default()));
        for invalid in ["9002", "localhost:9002", "10.0.0.1:0", "10.0.0.1:9002,10.0.0.1:9003"] {
            assert!(AddressList::parse(invalid).unwrap_err().contains(invalid));
        }
    }

    #[test]
    fn without_a_range_the_operating_system_chooses_the_port() {
        let mut pool = PortPool::new(PortRange::ANY);
        assert_eq!((pool.choose(0), pool.choose(9)), (Some(0), Some(9)));
    }
}
