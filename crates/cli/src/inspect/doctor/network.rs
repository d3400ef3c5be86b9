//! Checks the host names, ports and socket buffers of a node. Sends nothing to other members.

use std::collections::BTreeSet;
use std::io;
use std::net::ToSocketAddrs as _;

use cluster::members::{self, ClusterMember};
use node::Config;

use super::{Verdict, read_kernel_file};

/// The endpoints of this member if `is_own` is true, otherwise those of all other members.
fn endpoints(config: &Config, is_own: bool) -> Vec<String> {
    let member = &config.cluster.member;
    let mut own = members::parse(&member.members).unwrap_or_default();
    own.retain(|it| it.id.0 == member.member_id);
    let selected = if is_own { own } else { super::other_members(config) };
    let endpoints = |it: ClusterMember| [it.archive, it.ingress, it.consensus, it.log, it.catchup];
    selected.into_iter().flat_map(endpoints).collect()
}

/// The hosts of these endpoints that have no address, separated by commas.
fn unresolved_hosts(endpoints: &[String]) -> String {
    let hosts = endpoints.iter().filter_map(|endpoint| Some(endpoint.rsplit_once(':')?.0));
    let mut hosts: BTreeSet<&str> = hosts.collect();
    hosts.retain(|host| format!("{host}:0").to_socket_addrs().is_err());
    Vec::from_iter(hosts).join(", ")
}

pub(super) fn check_names(config: &Config) -> Verdict {
    let own = unresolved_hosts(&endpoints(config, true));
    if !own.is_empty() {
        return Verdict::Failure(format!("this member's host has no address: {own}"));
    }
    let others = unresolved_hosts(&endpoints(config, false));
    if !others.is_empty() {
        return Verdict::Warning(format!("the hosts of other members have no address: {others}"));
    }
    let ok = || Verdict::Ok("the hosts of all members have addresses".to_string());
    host::own_name_warning(config).map_or_else(ok, |text| as_warning(&text))
}

/// Checks that this member's ports are free. Skips that check if `is_running` is true, because the
/// running node has bound the ports itself.
#[allow(clippy::disallowed_types)] // The check needs a real socket.
pub(super) fn check_ports(config: &Config, is_running: bool) -> Verdict {
    for endpoint in endpoints(config, true).iter().filter(|_| !is_running) {
        let Err(error) = std::net::UdpSocket::bind(endpoint) else { continue };
        return Verdict::Failure(match error.kind() {
            io::ErrorKind::AddrInUse => {
                format!("{endpoint} is in use: `ss -ulpn` shows by which process")
            }
            io::ErrorKind::AddrNotAvailable => {
                format!("{endpoint} is not an address of this host: check member_id")
            }
            _ => format!("{endpoint}: {error}"),
        });
    }
    let text = if is_running { "the node runs, and uses its ports" } else { "all ports are free" };
    let ok = || Verdict::Ok(text.to_string());
    host::port_warning(config).map_or_else(ok, |text| as_warning(&text))
}

/// The verdict for a warning that a node prints at its start.
fn as_warning(text: &str) -> Verdict {
    Verdict::Warning(text.trim_start_matches("warning: ").to_string())
}

pub(super) fn check_socket_buffers(config: &Config) -> Verdict {
    let limit = |name| read_kernel_file(&format!("/proc/sys/net/core/{name}"))?.parse().ok();
    let sockets = &config.driver.sockets;
    assess_buffers([
        ("rmem_max", limit("rmem_max"), sockets.receive_buffer_length),
        ("wmem_max", limit("wmem_max"), sockets.send_buffer_length),
    ])
}

/// Each element of `buffers` has the name of a kernel limit, its value, and the configured length.
fn assess_buffers(buffers: [(&str, Option<usize>, usize); 2]) -> Verdict {
    for (name, limit, length) in buffers {
        if let Some(limit) = limit.filter(|&limit| limit < length) {
            return Verdict::Warning(format!(
                "net.core.{name} is {limit}, so datagrams may be lost under load: run `sysctl -w \
                 net.core.{name}={length}`"
            ));
        }
    }
    if buffers.iter().any(|(_, limit, _)| limit.is_none()) {
        return Verdict::Ok("not checked: the kernel does not report its limits".to_string());
    }
    Verdict::Ok("the kernel allows the configured lengths".to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_buffer_above_the_limit_of_the_kernel_is_a_warning() {
        let assess =
            |length| assess_buffers([("rmem_max", Some(100), length), ("wmem_max", Some(1), 0)]);
        assert!(matches!(assess(100), Verdict::Ok(_)));
        assert!(matches!(assess(101), Verdict::Warning(text) if text.contains("rmem_max=101")));
    }
}
