//! Finds free UDP ports for the nodes of the demo.

use std::net::{Ipv4Addr, SocketAddr};
use std::ops::Range;

use runtime::network::{Network, SocketOptions};

/// The range in which free ports are searched. It ends below 32768, because Linux assigns the ports
/// from there on to sockets that request port 0.
pub(crate) const RANGE: Range<u16> = 20_000..32_000;

/// There are too few free ports.
#[derive(Debug, thiserror::Error)]
#[error("fewer than {count} ports are free between {} and {}", RANGE.start, RANGE.end)]
pub(crate) struct TooFewPorts {
    /// How many ports are needed.
    count: usize,
}

/// Finds `count` free ports on 127.0.0.1. The search starts at a port that depends on `seed`, so
/// that two demos on one machine are unlikely to find the same ports.
pub(crate) fn find(
    network: &dyn Network,
    count: usize,
    seed: u64,
) -> Result<Vec<u16>, TooFewPorts> {
    find_free(count, seed, |port| {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        network.bind(&SocketOptions::at(address)).is_ok()
    })
}

fn find_free(
    count: usize,
    seed: u64,
    is_free: impl Fn(u16) -> bool,
) -> Result<Vec<u16>, TooFewPorts> {
    let range_length = RANGE.len() as u64;
    let first = RANGE.start + u16::try_from(seed % range_length).unwrap_or(0);
    let ports = (first..RANGE.end).chain(RANGE.start..first);
    let found: Vec<u16> = ports.filter(|&port| is_free(port)).take(count).collect();
    if found.len() == count { Ok(found) } else { Err(TooFewPorts { count }) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_search_starts_at_a_seeded_port_and_wraps_around() {
        // The search starts at port 20_000 + 11_998, and only odd ports are free.
        let found = find_free(4, 11_998, |port| port % 2 == 1).unwrap();
        assert_eq!(found, [31_999, 20_001, 20_003, 20_005]);
        assert_eq!(find_free(1, 0, |_| false).unwrap_err().count, 1);
        assert_eq!(find_free(12_000, 77, |_| true).unwrap().len(), 12_000);
    }

    #[test]
    fn a_port_that_is_in_use_is_not_found() {
        let network = os::ports(None).unwrap().network;
        let first = find(&*network, 1, 500).unwrap()[0];
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, first));
        let _held = network.bind(&SocketOptions::at(address)).unwrap();
        assert_ne!(find(&*network, 1, 500).unwrap()[0], first);
    }
}
