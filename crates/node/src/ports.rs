//! Computes the ports that a member's driver reserves. Some of these ports are not in use all the
//! time. Without a reservation, another program could bind such a port while it is unused.

use std::net::{Ipv4Addr, SocketAddr};

use cluster::members::ClusterMember;
use driver::config::AddressList;

/// The addresses that a member's driver reserves: the member's endpoints, except those with port 0,
/// for which the system chooses a port. If an endpoint has a host name instead of an IP address,
/// its port is reserved on all IPv4 addresses.
pub(crate) fn reserved_ports(member: &ClusterMember) -> AddressList {
    let endpoints =
        [&member.ingress, &member.consensus, &member.log, &member.catchup, &member.archive];
    let address = |endpoint: &String| {
        let by_address = endpoint.parse().ok();
        by_address.or_else(|| {
            let port = endpoint.rsplit_once(':')?.1.parse().ok()?;
            Some(SocketAddr::from((Ipv4Addr::UNSPECIFIED, port)))
        })
    };
    let mut addresses: Vec<SocketAddr> = endpoints.into_iter().filter_map(address).collect();
    addresses.retain(|address| address.port() != 0);
    AddressList(addresses)
}

#[cfg(test)]
mod tests {
    use runtime::config::Setting as _;

    use super::*;

    #[test]
    fn all_endpoint_ports_except_port_0_are_reserved() {
        let members = "0,10.0.0.1:9002,node-0:9003,[::1]:9004,10.0.0.1:0,10.0.0.1:9001";
        let member = cluster::members::parse(members).unwrap().remove(0);
        let reserved = "10.0.0.1:9002 0.0.0.0:9003 [::1]:9004 10.0.0.1:9001";
        assert_eq!(reserved_ports(&member).show(), reserved);
    }
}
