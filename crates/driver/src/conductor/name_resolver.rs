//! Exchanges names with other drivers, so that a channel can use the name of a driver as a host
//! name (`aeron.driver.resolver.interface`, docs/clients/channels.md).

use std::collections::BTreeSet;
use std::net::SocketAddr;

use memory::counters::Counter;
use runtime::network::{Network, Outgoing, Socket, SocketOptions};
use runtime::{Halt, Nanos};
use wire::control::ErrorCode;
use wire::counters::{CounterTypeId, SystemCounter};
use wire::frame::{self, Frame};

use super::Conductor;
use super::host_names::{HostNames, LookupResult};
use super::proxy::{ClientProxy, CounterOwnership};
use crate::config::ResolverConfig;
use crate::driver_names::DriverNames;
use crate::encryption::keeper::KeyKeeper;
use crate::refusal::log_text;

/// Largest number of datagrams that one pass handles.
const RECEIVE_BATCH: usize = 16;

/// An address from an option, as `host:port`.
struct HostPort {
    text: String,
    /// `None` until the host name is resolved.
    address: Option<SocketAddr>,
    /// Whether the address waits for a lookup of the host name.
    is_resolving: bool,
}

impl HostPort {
    fn new(text: &str) -> Self {
        Self { text: text.to_string(), address: text.parse().ok(), is_resolving: false }
    }

    /// Starts to look up the host, unless it is an IP address or is being looked up already.
    fn resolve(&mut self, host_names: &mut HostNames) {
        let is_name = self.text.parse::<SocketAddr>().is_err();
        if let Some((host, _)) = self.text.rsplit_once(':').filter(|_| is_name) {
            self.is_resolving = host_names.look_up(host).is_some();
        }
    }

    /// Takes the address from the result of a lookup of `host`. After a failure, keeps the old one.
    /// Returns false if this address does not wait for that lookup.
    fn on_lookup(&mut self, host: &str, result: &LookupResult) -> bool {
        let awaited = self.text.rsplit_once(':').filter(|it| self.is_resolving && it.0 == host);
        let Some((_, port)) = awaited else { return false };
        self.is_resolving = false;
        if let (Ok(ip), Ok(port)) = (result, port.parse()) {
            self.address = Some(SocketAddr::new(*ip, port));
        }
        true
    }
}

/// The socket, the names received through it, and their counters.
struct Exchange {
    socket: Box<dyn Socket>,
    names: DriverNames,
    neighbor_count: Counter,
    name_count: Counter,
    /// For each bootstrap neighbour, whether its address is among the neighbours in `names`.
    bootstrap_counters: Vec<Counter>,
}

impl Exchange {
    fn open(
        config: &ResolverConfig,
        address: SocketAddr,
        (network, keys): (&dyn Network, Option<&KeyKeeper>),
        proxy: &mut ClientProxy,
    ) -> Result<Self, Halt> {
        let options = SocketOptions::at(address);
        let mut socket = network.bind(&options).map_err(|error| {
            let option = "aeron.driver.resolver.interface";
            Halt::Failed(format!("{option}={}: cannot bind {address}: {error}", config.interface))
        })?;
        if let Some(keys) = keys {
            socket = keys.seal(socket, &options).map_err(|refusal| Halt::Failed(refusal.text))?;
            socket.restrict(Some(&keys.audience));
        }
        let local = socket.local_address();
        let mut allocate = |type_id, key: &[u8], label: String| {
            let ownership = CounterOwnership { registration_id: 0, owner: 0, reference: 0 };
            let counter = proxy.allocate(type_id, key, &label, ownership, 0);
            counter.map_err(|refusal| Halt::Failed(refusal.text))
        };
        let neighbors = format!("Resolver neighbors: bound {local}");
        let names = format!("Resolver cache entries: name={}", config.name);
        let bootstrap = (0_i32..)
            .zip(config.bootstrap_neighbors())
            .map(|(index, text)| (index.to_le_bytes(), bootstrap_label(text, None)));
        Ok(Self {
            neighbor_count: allocate(CounterTypeId::RESOLVER_NEIGHBORS, &[], neighbors)?,
            name_count: allocate(CounterTypeId::RESOLVER_CACHE_ENTRIES, &[], names)?,
            bootstrap_counters: bootstrap
                .map(|(key, label)| allocate(CounterTypeId::BOOTSTRAP_NEIGHBOR, &key, label))
                .collect::<Result<_, _>>()?,
            names: DriverNames::new(&config.name, local, config.neighbor_timeout),
            socket,
        })
    }

    /// Handles received frames. Returns the number of datagrams.
    fn receive(&mut self, proxy: &mut ClientProxy, now: Nanos) -> usize {
        let (names, system) = (&mut self.names, &proxy.system);
        let received = self.socket.receive(RECEIVE_BATCH, &mut |datagram| {
            let is_valid = match frame::decode(datagram.bytes) {
                Ok(Frame::Resolution(body)) => names.on_frame(body, datagram.source, now).is_ok(),
                Ok(_) => true,
                Err(_) => false,
            };
            if !is_valid {
                system.increment(SystemCounter::InvalidPackets);
            }
        });
        received.unwrap_or_else(|error| {
            proxy.error(&format!("cannot receive the names of other drivers: {error}"));
            0
        })
    }

    /// Sends a frame to each address that the socket can reach.
    fn send(
        &mut self,
        frame: &[u8],
        targets: impl Iterator<Item = SocketAddr>,
        proxy: &mut ClientProxy,
    ) {
        let is_v4 = self.socket.local_address().is_ipv4();
        for to in targets.filter(|to| to.is_ipv4() == is_v4) {
            match self.socket.send(&[Outgoing { to: Some(to), datagrams: &[frame] }]) {
                Ok(1..) => {}
                Ok(0) => proxy.system.increment(SystemCounter::ShortSends),
                // The text leaves out the address `to`, because other drivers can announce any
                // number of addresses, and each different text takes space in the error log.
                Err(error) => proxy.error(&format!("cannot send names to a driver: {error}")),
            }
        }
    }

    fn update_counters(&mut self, bootstrap_neighbors: &[HostPort], proxy: &mut ClientProxy) {
        let count = |length: usize| i64::try_from(length).unwrap_or(i64::MAX);
        self.neighbor_count.set_release(count(self.names.neighbors().len()));
        self.name_count.set_release(count(self.names.count()));
        for (counter, neighbor) in self.bootstrap_counters.iter_mut().zip(bootstrap_neighbors) {
            let is_known = neighbor.address.is_some_and(|address| self.names.is_neighbor(address));
            counter.set_release(i64::from(is_known));
            proxy
                .counters
                .set_label(counter.id(), &bootstrap_label(&neighbor.text, neighbor.address));
        }
    }
}

/// The label of a bootstrap neighbour's counter. `address` is `None` until its name is resolved.
fn bootstrap_label(name: &str, address: Option<SocketAddr>) -> String {
    let address = address.map(|address| address.to_string()).unwrap_or_default();
    format!("Bootstrap neighbor: name={name} resolved={address}")
}

/// Sends and receives names at regular intervals.
pub(crate) struct NameResolver {
    interface: HostPort,
    bootstrap_neighbors: Vec<HostPort>,
    /// `None` until the address of `interface` is known.
    exchange: Option<Exchange>,
    /// When this driver's name is sent next.
    own_name_due: Nanos,
    /// When the names of other drivers are sent next.
    names_due: Nanos,
    /// When host names are looked up next.
    lookup_due: Nanos,
}

impl NameResolver {
    /// `None` if the options give no interface.
    pub(super) fn new(config: &ResolverConfig) -> Option<Box<Self>> {
        let is_enabled = !config.interface.is_empty();
        is_enabled.then(|| {
            Box::new(Self {
                interface: HostPort::new(&config.interface),
                bootstrap_neighbors: config.bootstrap_neighbors().map(HostPort::new).collect(),
                exchange: None,
                own_name_due: Nanos(0),
                names_due: Nanos(0),
                lookup_due: Nanos(0),
            })
        })
    }

    /// Looks up the host names of the bootstrap neighbours that are not among the current
    /// neighbours. Until the socket is open, also looks up the host name of the interface.
    fn resolve_hosts(&mut self, host_names: &mut HostNames) {
        let Some(exchange) = &self.exchange else {
            self.interface.resolve(host_names);
            self.bootstrap_neighbors.iter_mut().for_each(|host| host.resolve(host_names));
            return;
        };
        for host in &mut self.bootstrap_neighbors {
            let is_neighbor = |address| exchange.names.is_neighbor(address);
            if host.address.is_none_or(|address| !is_neighbor(address)) {
                host.resolve(host_names);
            }
        }
    }

    /// Sends the names that are due.
    fn send_names(
        &mut self,
        config: &ResolverConfig,
        length_max: usize,
        proxy: &mut ClientProxy,
        now: Nanos,
    ) {
        let Some(exchange) = &mut self.exchange else { return };
        if self.own_name_due <= now {
            self.own_name_due = now + config.self_interval;
            exchange.names.remove_silent(now);
            let bootstrap = self.bootstrap_neighbors.iter().filter_map(|host| host.address);
            let targets: BTreeSet<_> = bootstrap.chain(exchange.names.neighbors()).collect();
            exchange.send(&exchange.names.own_frame(), targets.into_iter(), proxy);
            exchange.update_counters(&self.bootstrap_neighbors, proxy);
        }
        if self.names_due <= now {
            self.names_due = now + config.neighbor_interval;
            // Only neighbours that have announced their own name get the names of other drivers.
            let targets: Vec<_> = exchange.names.confirmed_neighbors().collect();
            for frame in exchange.names.frames(length_max, now) {
                exchange.send(&frame, targets.iter().copied(), proxy);
            }
        }
    }

    /// When the next pass is due even if nothing arrives.
    pub(super) fn next_deadline(&self) -> Nanos {
        let next_names = self.own_name_due.min(self.names_due);
        let is_open = self.exchange.is_some();
        if is_open { self.lookup_due.min(next_names) } else { self.lookup_due }
    }
}

impl Conductor {
    /// The names of other drivers, if this driver exchanges names.
    pub(super) fn driver_names(&self) -> Option<&DriverNames> {
        let exchange = self.name_resolver.as_ref()?.exchange.as_ref();
        exchange.map(|exchange| &exchange.names)
    }

    /// Sends and receives names. Returns the number of datagrams received.
    ///
    /// # Errors
    /// The socket cannot be opened, or a counter cannot be allocated.
    pub(super) fn poll_name_resolver(&mut self, now: Nanos) -> Result<usize, Halt> {
        let Some(resolver) = &mut self.name_resolver else { return Ok(0) };
        let (config, proxy) = (&self.config.resolver, &mut self.proxy);
        if resolver.lookup_due <= now {
            resolver.lookup_due = now + config.bootstrap_interval;
            resolver.resolve_hosts(&mut self.host_names);
        }
        if resolver.exchange.is_none()
            && let Some(address) = resolver.interface.address
        {
            resolver.exchange =
                Some(Exchange::open(config, address, (&*self.network, self.keys.as_ref()), proxy)?);
        }
        let received =
            resolver.exchange.as_mut().map_or(0, |exchange| exchange.receive(proxy, now));
        let length_max = usize::try_from(self.config.terms.mtu).unwrap_or(0);
        resolver.send_names(config, length_max, proxy, now);
        Ok(received)
    }

    /// Passes the result of a lookup of `host` to the addresses that wait for it.
    pub(super) fn on_name_resolver_lookup(&mut self, host: &str, result: &LookupResult) {
        let Some(resolver) = &mut self.name_resolver else { return };
        for it in std::iter::once(&mut resolver.interface).chain(&mut resolver.bootstrap_neighbors)
        {
            if !it.on_lookup(host, result) {
                continue;
            }
            if let Err(error) = result {
                let text = format!("cannot resolve {} for aeron.driver.resolver: {error}", it.text);
                self.proxy.error(&log_text(ErrorCode::UNKNOWN_HOST, &text));
            }
            // A neighbour whose address has just been found gets this driver's name at once.
            resolver.own_name_due = Nanos(0);
        }
    }
}
