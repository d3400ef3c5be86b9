//! Reserves the ports of a benchmark on 127.0.0.1.

#![allow(clippy::disallowed_types)] // These sockets carry no data.

use std::net::{Ipv4Addr, UdpSocket};
use std::ops::Range;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixListener};
use std::sync::OnceLock;

/// Below the default ports of members, and those that Linux assigns.
const RANGE: Range<u16> = 10_000..19_800;
/// Seven members need this many.
const COUNT: u16 = 700;

/// The first of the ports that this process has for itself. If no range is free, the program that
/// cannot bind its port names it.
pub(crate) fn first() -> u32 {
    static RESERVED: OnceLock<Option<(u16, UnixListener)>> = OnceLock::new();
    RESERVED.get_or_init(reserve).as_ref().map_or(RANGE.start, |it| it.0).into()
}

/// The ports are unbound between runs, so the name of the listener keeps other benchmarks away.
fn reserve() -> Option<(u16, UnixListener)> {
    RANGE.step_by(COUNT.into()).find_map(|first| {
        let name = SocketAddr::from_abstract_name(format!("coracle-bench-{first}")).ok()?;
        let listener = UnixListener::bind_addr(&name).ok()?;
        let is_free = |port| UdpSocket::bind((Ipv4Addr::LOCALHOST, port)).is_ok();
        (first..first + COUNT).all(is_free).then_some((first, listener))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neither_reserved_nor_bound_ports_are_taken() {
        let (reserved, (bound, listener)) = (reserve().unwrap(), reserve().unwrap());
        let _socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, bound + COUNT - 1)).unwrap();
        drop(listener);
        assert!(![reserved.0, bound].contains(&reserve().unwrap().0));
    }
}
