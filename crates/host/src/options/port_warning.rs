//! Warns if the system may give a node's ports to other sockets.

use node::Config;
use os::ephemeral::EphemeralPorts;

/// Returns a warning for the operator if some of the node's ports are in the system's ephemeral
/// range. Another socket can take such a port while the node is down. The text names these ports
/// and the range. Returns no warning if the system does not report the range.
#[must_use]
pub fn port_warning(config: &Config) -> Option<String> {
    let addresses = &config.driver.sockets.reserved_ports.0;
    let ports: Vec<u16> = addresses.iter().map(std::net::SocketAddr::port).collect();
    warning(&ports, &EphemeralPorts::of_host()?)
}

fn warning(ports: &[u16], ephemeral: &EphemeralPorts) -> Option<String> {
    let mut at_risk: Vec<u16> =
        ports.iter().copied().filter(|port| ephemeral.contains(*port)).collect();
    at_risk.sort_unstable();
    at_risk.dedup();
    if at_risk.is_empty() {
        return None;
    }
    let (low, high) = (ephemeral.range.start(), ephemeral.range.end());
    let list = at_risk.iter().map(u16::to_string).collect::<Vec<_>>().join(", ");
    Some(format!(
        "warning: these ports are in the system's ephemeral range, {low} to {high}, so another \
         socket can take them while this node is down: {list} (see \
         docs/operating/hosts.md, \"Ports\")"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_warning_names_the_ephemeral_ports_and_their_range() {
        // The administrator has reserved port 34103, so the system gives it to no socket.
        let ephemeral = EphemeralPorts::parse("32768 60999", "34103").unwrap();
        assert_eq!(warning(&[9_001, 32_767, 34_103], &ephemeral), None);
        let text = warning(&[34_102, 9_001, 34_101], &ephemeral).unwrap();
        assert!(text.contains("32768 to 60999") && text.contains(": 34101, 34102 ("), "{text}");
        assert!(!text.contains('\n'));
    }
}
