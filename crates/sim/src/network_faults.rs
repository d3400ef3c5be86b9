//! The network of a world: the faults of its links, the filter for datagrams, and host names.

use std::net::IpAddr;

use runtime::Nanos;

use crate::links::{LinkFaults, NetworkTotals, SentDatagram, Verdict};
use crate::lock;
use crate::world::{HostId, World};

impl World {
    /// Puts a host behind NAT for good: other hosts see other ports, and can only answer.
    pub fn hide_behind_nat(&mut self, host: HostId) {
        lock(&self.network).hide_behind_nat(host);
    }

    /// Replaces the addresses of a host. As on Linux, sockets that are bound to an old one cannot
    /// send any more, nor can connected sockets until they are connected again.
    ///
    /// # Panics
    /// Another host has this address.
    pub fn change_address(&mut self, host: HostId, address: IpAddr) {
        lock(&self.network).change_address(host, address);
    }

    /// Sets the faults of the link from one host to another. If `from` equals `to`, the faults
    /// apply to the host's loopback interface.
    pub fn set_link(&mut self, from: HostId, to: HostId, faults: LinkFaults) {
        lock(&self.network).link_mut(from, to).faults = faults;
    }

    /// Sets the faults of all links between different hosts, also of links to hosts that are added
    /// later.
    pub fn set_links(&mut self, faults: LinkFaults) {
        self.options.link = faults;
        lock(&self.network).for_each_link(|_, _, link| link.faults = faults);
    }

    /// Drops everything that one host sends to another. The other direction is not affected.
    pub fn cut(&mut self, from: HostId, to: HostId) {
        lock(&self.network).link_mut(from, to).cut = true;
    }

    /// Refuses everything that one host sends to another, as a firewall can do. Sockets that are
    /// connected to the other host notice this, as if no socket was bound there.
    pub fn refuse(&mut self, from: HostId, to: HostId) {
        lock(&self.network).link_mut(from, to).is_refusing = true;
    }

    /// Drops everything between the hosts in `side` and all other hosts, in both directions.
    pub fn partition(&mut self, side: &[HostId]) {
        lock(&self.network).for_each_link(|from, to, link| {
            link.cut |= side.contains(&from) != side.contains(&to);
        });
    }

    /// Clogs the link from one host to another. The clog begins after the time `after` and lasts
    /// for `span`. Datagrams that are sent in this time do not arrive before its end.
    pub fn clog(&mut self, from: HostId, to: HostId, after: Nanos, span: Nanos) {
        let begin = self.now + after;
        lock(&self.network).link_mut(from, to).clog(begin, begin + span);
    }

    /// Makes the link from one host to another flap for `span`: it alternates between down and up,
    /// and stays in each state for `half_period`.
    pub fn flap(&mut self, from: HostId, to: HostId, half_period: Nanos, span: Nanos) {
        let end = self.now + span;
        lock(&self.network).link_mut(from, to).flap(half_period, end);
    }

    /// Ends cuts, refusals, clogs and flaps of the links between hosts. The faults from
    /// [`World::set_link`] and [`World::set_links`] stay.
    pub fn restore_links(&mut self) {
        lock(&self.network).for_each_link(|_, _, link| link.restore());
    }

    /// Ends cuts, refusals, clogs, flaps and all other faults of the links between hosts, and
    /// removes the filter.
    pub fn heal(&mut self) {
        self.restore_links();
        self.set_links(LinkFaults::default());
        self.clear_filter();
    }

    /// Makes a host name resolve to these addresses. Without addresses the name is unknown.
    pub fn set_name(&mut self, name: &str, addresses: &[IpAddr]) {
        lock(&self.network).set_name(name, addresses);
    }

    /// From now on, each name lookup of a host takes longer by `span`, as if the name server were
    /// silent. [`World::repair_disk`] ends this fault, like all delays of background jobs.
    pub fn slow_lookups(&mut self, host: HostId, span: Nanos) {
        lock(&self.background).delays.lookups.insert(host, span);
    }

    /// Calls `filter` for each datagram that is sent. The filter decides what happens to the
    /// datagram, before faults of the link are applied. It must not use the simulated network,
    /// which is locked meanwhile.
    pub fn set_filter(
        &mut self,
        filter: impl FnMut(&SentDatagram<'_>) -> Verdict + Send + 'static,
    ) {
        lock(&self.network).set_filter(Some(Box::new(filter)));
    }

    /// Removes the filter.
    pub(crate) fn clear_filter(&mut self) {
        lock(&self.network).set_filter(None);
    }

    /// Counts of the datagrams so far, by what happened to them.
    #[must_use]
    pub fn network_totals(&self) -> NetworkTotals {
        lock(&self.network).totals()
    }
}
