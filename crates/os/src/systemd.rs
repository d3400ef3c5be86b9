//! Reports the state of this process to systemd, as `sd_notify(3)` describes.

use std::ffi::OsStr;
use std::io;
use std::os::unix::net::UnixDatagram;

/// Sends `assignments`, such as `READY=1`, with one assignment on each line. Does nothing unless
/// systemd has started this process with `Type=notify` or with a watchdog.
///
/// Never blocks, and ignores errors: a process must not fail because of its service manager.
pub fn notify(assignments: &str) {
    if let Some(address) = std::env::var_os("NOTIFY_SOCKET") {
        let _ = send(&address, assignments);
    }
}

fn send(address: &OsStr, assignments: &str) -> io::Result<usize> {
    let socket = UnixDatagram::unbound()?;
    socket.set_nonblocking(true)?;
    #[cfg(target_os = "linux")]
    if let Some(name) = address.as_encoded_bytes().strip_prefix(b"@") {
        use std::os::linux::net::SocketAddrExt as _;

        let address = std::os::unix::net::SocketAddr::from_abstract_name(name)?;
        return socket.send_to_addr(assignments.as_bytes(), &address);
    }
    socket.send_to(assignments.as_bytes(), address)
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::os::linux::net::SocketAddrExt as _;
    use std::os::unix::net::SocketAddr;

    use super::*;

    #[test]
    fn an_address_that_begins_with_an_at_sign_is_abstract() {
        let name = format!("coracle-notify-{}", std::process::id());
        let address = SocketAddr::from_abstract_name(&name).unwrap();
        let manager = UnixDatagram::bind_addr(&address).unwrap();
        send(OsStr::new(&format!("@{name}")), "READY=1").unwrap();
        let mut buffer = [0; 16];
        let length = manager.recv(&mut buffer).unwrap();
        assert_eq!(&buffer[..length], b"READY=1");
    }
}
