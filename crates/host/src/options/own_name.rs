//! Handles hosts that resolve their own name to a loopback address.
//!
//! Debian and Ubuntu map a machine's own name to 127.0.1.1 in `/etc/hosts`. A member that is listed
//! by this name would listen on 127.0.1.1, where no other host can reach it. Such a member listens
//! on all addresses instead, unless the whole cluster is on this host.

use std::collections::BTreeSet;
use std::net::{IpAddr, ToSocketAddrs as _};
use std::sync::Arc;

use cluster::members::{self, ClusterMember};
use node::Config;
use runtime::Ports;
use runtime::background::{Background, Job, Outcome, Ticket, Workers};
use runtime::event_log::EventLog;

/// A warning for the operator if a node listens on all addresses because its own name has a
/// loopback address on this host. Blocks while it resolves the names of the members.
#[must_use]
pub fn own_name_warning(config: &Config) -> Option<String> {
    name_warning(config, "")
}

/// Like [`own_name_warning`]. `followed_endpoints` has the endpoints of the members that a standby
/// follows, separated by commas, and is empty for a member.
pub(crate) fn name_warning(config: &Config, followed_endpoints: &str) -> Option<String> {
    let (name, address) =
        loopback_names(config, followed_endpoints, addresses_of).into_iter().next()?;
    Some(format!(
        "warning: {name} resolves to {address} on this host, which other hosts cannot reach: this \
         node listens on all addresses instead (see docs/operating/hosts.md, \"Names\")"
    ))
}

/// Returns `ports` with a changed name resolution. If a name of this member has a loopback address,
/// it resolves to 0.0.0.0 or `::` instead. The member then listens on all addresses. For
/// `followed_endpoints`, see [`name_warning`].
pub(crate) fn with_reachable_names(
    ports: &Ports,
    config: &Config,
    followed_endpoints: &str,
) -> Ports {
    let names = loopback_names(config, followed_endpoints, addresses_of);
    if names.is_empty() {
        return ports.clone();
    }
    let workers =
        Arc::new(SubstitutingWorkers { names: Arc::new(names), inner: Arc::clone(&ports.workers) });
    Ports { workers, ..ports.clone() }
}

/// Host names, each with its loopback address.
type LoopbackNames = BTreeSet<(String, IpAddr)>;

/// Returns the names of this member that have a loopback address. Returns an empty set if all other
/// members have loopback addresses too: then the whole cluster is on this host, and its members can
/// reach each other. A member whose name cannot be resolved counts as being on another host.
fn loopback_names(
    config: &Config,
    followed_endpoints: &str,
    resolve: impl Fn(&str) -> Vec<IpAddr>,
) -> LoopbackNames {
    let member = &config.cluster.member;
    // An invalid list counts as empty here. The consensus module refuses it when the node starts.
    let members = members::parse(&member.members).unwrap_or_default();
    let (own, others): (Vec<_>, Vec<_>) =
        members.iter().partition(|it| it.id.0 == member.member_id);
    let loopback_of = |host: &str| resolve(host).into_iter().next().filter(IpAddr::is_loopback);
    let hosts = own.into_iter().flat_map(hosts_of).filter(|host| host.parse::<IpAddr>().is_err());
    let names: LoopbackNames =
        hosts.filter_map(|host| Some((host.to_string(), loopback_of(host)?))).collect();
    let is_remote = |host| loopback_of(host).is_none();
    let mut other_hosts = others
        .into_iter()
        .flat_map(hosts_of)
        .chain(followed_endpoints.split(',').filter_map(host_of));
    if names.is_empty() || !other_hosts.any(is_remote) {
        return LoopbackNames::new();
    }
    names
}

fn hosts_of(member: &ClusterMember) -> BTreeSet<&str> {
    let endpoints =
        [&member.ingress, &member.consensus, &member.log, &member.catchup, &member.archive];
    endpoints.into_iter().filter_map(|endpoint| host_of(endpoint)).collect()
}

fn host_of(endpoint: &str) -> Option<&str> {
    let (host, _) = endpoint.trim().rsplit_once(':')?;
    Some(host.trim_start_matches('[').trim_end_matches(']'))
}

fn addresses_of(host: &str) -> Vec<IpAddr> {
    let addresses = (host, 0).to_socket_addrs().into_iter().flatten();
    addresses.map(|address| address.ip()).collect()
}

/// Background workers that replace `names` by the wildcard address before they resolve a host name.
struct SubstitutingWorkers {
    names: Arc<LoopbackNames>,
    inner: Arc<dyn Workers>,
}

impl Workers for SubstitutingWorkers {
    fn open(&self) -> Box<dyn Background> {
        Box::new(SubstitutingBackground {
            names: Arc::clone(&self.names),
            inner: self.inner.open(),
        })
    }

    fn event_log(&self) -> EventLog {
        self.inner.event_log()
    }

    fn stopwatch(&self) -> runtime::Nanos {
        self.inner.stopwatch()
    }

    fn entropy(&self) -> Option<u64> {
        self.inner.entropy()
    }
}

struct SubstitutingBackground {
    names: Arc<LoopbackNames>,
    inner: Box<dyn Background>,
}

impl Background for SubstitutingBackground {
    fn run(&mut self, task: Box<dyn FnOnce() + Send>) {
        self.inner.run(task);
    }

    fn submit(&mut self, job: Job) -> Ticket {
        self.inner.submit(match job {
            Job::Resolve(name) => Job::Resolve(substitute(&self.names, name)),
            job => job,
        })
    }

    fn poll(&mut self, on: &mut dyn FnMut(Ticket, Outcome)) -> usize {
        self.inner.poll(on)
    }
}

/// The wildcard address if the name is one of `names`, else the unchanged name.
fn substitute(names: &LoopbackNames, name: String) -> String {
    match names.iter().find(|(own, _)| *own == name) {
        Some((_, IpAddr::V4(_))) => "0.0.0.0".to_string(),
        Some((_, IpAddr::V6(_))) => "::".to_string(),
        None => name,
    }
}

#[cfg(test)]
mod tests {
    use node::{Members, Settings};

    use super::*;

    /// The loopback names of member 0 in a cluster with one member on each of these hosts.
    fn names(hosts: &[&str]) -> LoopbackNames {
        names_following(hosts, "")
    }

    fn names_following(hosts: &[&str], followed_endpoints: &str) -> LoopbackNames {
        let hosts = hosts.iter().map(ToString::to_string).collect();
        let members = Members::Hosts { hosts, base_port: 9_000 };
        let config = Settings::new("/node", 0, members).config().unwrap();
        loopback_names(&config, followed_endpoints, |host| match host {
            "own" => vec![IpAddr::from([127, 0, 1, 1])],
            "other" => vec![IpAddr::from([10, 0, 0, 2])],
            "unknown" => vec![],
            host => vec![host.parse().unwrap()],
        })
    }

    #[test]
    fn a_member_whose_name_has_a_loopback_address_listens_on_all_addresses() {
        for other in ["other", "10.0.0.3", "unknown"] {
            let names = names(&["own", "own", other]);
            assert_eq!(substitute(&names, "own".to_string()), "0.0.0.0");
            assert_eq!(substitute(&names, "other".to_string()), "other");
        }
    }

    #[test]
    fn a_standby_listens_on_all_addresses_only_if_it_follows_members_on_other_hosts() {
        let names = names_following(&["own"], "127.0.0.1:9003, other:9103");
        assert_eq!(substitute(&names, "own".to_string()), "0.0.0.0");
        assert_eq!(names_following(&["own"], "127.0.0.1:9003,own:9103"), LoopbackNames::new());
    }

    #[test]
    fn no_name_is_replaced_if_all_members_are_on_one_host_or_member_0_has_no_loopback_name() {
        for hosts in [&["own"][..], &["own", "own"], &["own", "127.0.0.1"]] {
            assert_eq!(names(hosts), LoopbackNames::new());
        }
        // Member 0 is listed by an address, which is used as it is.
        assert_eq!(names(&["127.0.0.1", "other"]), LoopbackNames::new());
        // The name of member 0 has no loopback address.
        assert_eq!(names(&["other", "own"]), LoopbackNames::new());
    }
}
