//! The lasting faults: how each is injected and healed, and which members it hinders.

use std::fmt;

use clap::ValueEnum;
use runtime::Nanos;
use runtime::random::Rng;

use super::checker::Condition;
use crate::member::{FOREVER, Part};
use crate::network::{CLIENT_ADDRESS, address};
use crate::nodes::{ARCHIVE_PORT, CONSENSUS_PORT, INGRESS_PORT, LOG_PORT};
use crate::world::World;

/// Time of each sync on a slow disk.
const SLOW_SYNC: Nanos = Nanos::from_secs(2);
/// Time of each message in a slow service. The clients send about ten times as many messages as the
/// service then executes.
const SLOW_MESSAGE: Nanos = Nanos::from_millis(250);
/// Matches the packets that are too long for a link with a small MTU.
const TOO_LONG: &str = "meta length > 1200";

/// Words of which the answer of `/ready` must contain one, if a member is hindered by its disk, its
/// service or the network.
const DISK_WORDS: &[&str] = &["its disk"];
const SERVICE_WORDS: &[&str] = &["its service"];
const NETWORK_WORDS: &[&str] = &["leader", "its log"];

/// The kinds of lasting faults. Each has one member as its target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Kind {
    /// No sync returns.
    HungSync,
    /// Each sync takes 2 s.
    SlowDisk,
    /// Datagrams above 1200 bytes are dropped, from and to other members.
    LongDatagrams,
    /// Datagrams above 1200 bytes are dropped, also from and to clients.
    SmallMtu,
    /// The member's link drops datagrams to the port for the log.
    LogPort,
    /// The member's link drops datagrams to the port for consensus.
    ConsensusPort,
    /// The member's link drops datagrams to the port for clients.
    IngressPort,
    /// The member's link drops datagrams to the port of the archive.
    ArchivePort,
    /// The member receives nothing from other members.
    NoIncoming,
    /// Other members receive nothing from the member.
    NoOutgoing,
    /// The leader and one follower do not reach each other.
    OneLink,
    /// The member reaches only one other member. A leader first gets the longest log, and that
    /// other member the second longest.
    Bridge,
    /// The service does not return from a message.
    HungService,
    /// The service takes 250 ms for each message.
    SlowService,
    /// The member's host is lost, and the name server does not answer.
    SilentNameServer,
    /// The member's shared memory is full.
    FullMemory,
}

impl Kind {
    pub(super) fn all() -> &'static [Self] {
        Self::value_variants()
    }

    /// The longest time for which a client should wait. Only a measurement compares waits with it.
    pub(super) const fn wait_target(self) -> Nanos {
        Nanos::from_secs(if self.delays_service() { 10 } else { 3 })
    }

    /// The longest time for which a client may wait. It leaves room for a busy host.
    pub(super) const fn wait_limit(self) -> Nanos {
        Nanos::from_secs(if self.delays_service() { 20 } else { 10 })
    }

    /// How long the fault must last to have its effects.
    pub(super) const fn duration_min(self) -> Nanos {
        match self {
            // A driver looks a name up again when its peer has been silent for 5 s.
            Self::SilentNameServer => Nanos::from_secs(7),
            // A driver reserves 1 MiB ahead of a stream, which the load takes about 3 s to fill.
            Self::FullMemory => Nanos::from_secs(4),
            _ => Nanos::from_secs(2),
        }
    }

    const fn delays_service(self) -> bool {
        matches!(self, Self::HungService | Self::SlowService)
    }

    const fn delay(self) -> Option<(Part, Nanos)> {
        match self {
            Self::HungSync => Some((Part::Disk, FOREVER)),
            Self::SlowDisk => Some((Part::Disk, SLOW_SYNC)),
            Self::HungService => Some((Part::Service, FOREVER)),
            Self::SlowService => Some((Part::Service, SLOW_MESSAGE)),
            _ => None,
        }
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(self.to_possible_value().as_ref().map_or("", |value| value.get_name()))
    }
}

/// A lasting fault and its target.
#[derive(Clone, Copy, Debug)]
pub(super) struct Fault {
    pub(super) kind: Kind,
    target: usize,
    /// The second member of `OneLink` and `Bridge`.
    other: usize,
    /// Whether the target was the leader when the fault began.
    is_on_leader: bool,
    member_count: usize,
    /// Whether new clients connect during the fault. They may show the members a fault that
    /// connected clients do not show.
    pub(super) has_new_clients: bool,
}

impl Fault {
    /// A fault on the leader, or on a random follower.
    pub(super) fn draw(kind: Kind, is_on_leader: bool, world: &World, rng: &mut Rng) -> Self {
        let leader = world.leader().unwrap_or(0);
        let mut followers: Vec<usize> = world.nodes.ids().filter(|id| *id != leader).collect();
        rng.shuffle(&mut followers);
        let target = if is_on_leader { leader } else { followers[0] };
        let other = if kind == Kind::OneLink && !is_on_leader { leader } else { followers[1] };
        let member_count = followers.len() + 1;
        Self { kind, target, other, is_on_leader, member_count, has_new_clients: true }
    }

    /// Begins the fault. When this returns, a majority of sound members reach each other.
    ///
    /// # Errors
    /// A command fails, or an error of [`World::run_for`].
    pub(super) fn inject(&self, world: &mut World) -> Result<(), String> {
        if let Some((part, delay)) = self.kind.delay() {
            world.nodes.set_delay(self.target, part, delay);
            return Ok(());
        }
        match self.kind {
            Kind::Bridge if self.is_on_leader => self.make_logs_differ(world)?,
            Kind::SilentNameServer => world.network.name_server.set_silent(true),
            _ => {}
        }
        world.network.drop_datagrams(&self.dropped_datagrams())?;
        if self.kind == Kind::SilentNameServer {
            world.nodes.kill(self.target)?;
        }
        self.maintain(world)
    }

    /// Keeps the fault in effect. Call this after each step.
    ///
    /// # Errors
    /// The shared memory cannot be filled.
    pub(super) fn maintain(&self, world: &mut World) -> Result<(), String> {
        if matches!(self.kind, Kind::HungSync | Kind::SlowDisk | Kind::FullMemory) {
            // A member without usable storage may end, if it prints the cause.
            world.nodes.allow_exit(self.target);
        }
        if self.kind == Kind::FullMemory {
            world.nodes.machine(self.target).fill_memory()?;
        }
        Ok(())
    }

    /// Ends the fault. Does not start a member that has ended.
    ///
    /// # Errors
    /// A command fails.
    pub(super) fn heal(&self, world: &mut World) -> Result<(), String> {
        if let Some((part, _)) = self.kind.delay() {
            world.nodes.set_delay(self.target, part, Nanos(0));
        }
        world.network.name_server.set_silent(false);
        world.network.drop_datagrams(&[])?;
        world.nodes.machine(self.target).free_space()
    }

    /// What the fault does to a member while `leader` leads.
    pub(super) fn condition(&self, id: usize, leader: Option<usize>) -> Condition {
        if matches!(self.kind, Kind::OneLink | Kind::Bridge) {
            let is_cut_off = leader.is_some_and(|leader| self.separates(id, leader));
            return if is_cut_off { Condition::Hindered(NETWORK_WORDS) } else { Condition::Sound };
        }
        if id != self.target {
            return Condition::Sound;
        }
        match self.kind {
            Kind::HungSync | Kind::SlowDisk => Condition::Hindered(DISK_WORDS),
            Kind::HungService | Kind::SlowService => Condition::Hindered(SERVICE_WORDS),
            Kind::LongDatagrams
            | Kind::SmallMtu
            | Kind::LogPort
            | Kind::ConsensusPort
            | Kind::NoIncoming => Condition::Hindered(NETWORK_WORDS),
            // With the other faults, a follower may go on to record and execute the whole log.
            _ => Condition::Unknown,
        }
    }

    /// Whether `OneLink` or `Bridge` drops the datagrams between two members.
    fn separates(&self, first: usize, second: usize) -> bool {
        let has = |id| first == id || second == id;
        first != second && has(self.target) && has(self.other) == (self.kind == Kind::OneLink)
    }

    /// The expressions for [`Network::drop_datagrams`](crate::network::Network::drop_datagrams).
    fn dropped_datagrams(&self) -> Vec<String> {
        let (target, other) = (address(self.target), address(self.other));
        // Both directions of the target's link. `peer` is compared with the address of the other
        // end.
        let on_link = |peer: &str, filter: &str| {
            vec![
                format!("ip daddr {target} ip saddr {peer} {filter}"),
                format!("ip saddr {target} ip daddr {peer} {filter}"),
            ]
        };
        let (any_host, members) = (format!("!= {target}"), format!("!= {CLIENT_ADDRESS}"));
        let to_port = |port: u16| on_link(&any_host, &format!("udp dport {port}"));
        match self.kind {
            Kind::LongDatagrams => on_link(&members, TOO_LONG),
            Kind::SmallMtu => on_link(&any_host, TOO_LONG),
            Kind::LogPort => to_port(LOG_PORT),
            Kind::ConsensusPort => to_port(CONSENSUS_PORT),
            Kind::IngressPort => to_port(INGRESS_PORT),
            Kind::ArchivePort => to_port(ARCHIVE_PORT),
            Kind::NoIncoming => on_link(&members, "")[..1].to_vec(),
            Kind::NoOutgoing => on_link(&members, "")[1..].to_vec(),
            Kind::OneLink => on_link(&other.to_string(), ""),
            Kind::Bridge => on_link(&format!("!= {{ {CLIENT_ADDRESS}, {other} }}"), ""),
            // A lost host sends no ICMP errors, as the host of a killed process would.
            Kind::SilentNameServer => on_link(&any_host, ""),
            _ => Vec::new(),
        }
    }

    /// Lets the log reach only the member `other`, then no follower, and then cuts all members off
    /// until they have begun an election.
    fn make_logs_differ(&self, world: &mut World) -> Result<(), String> {
        let log = format!("udp dport {LOG_PORT}");
        let stages = [
            (format!("ip daddr != {} {log}", address(self.other)), 200),
            (log, 200),
            (format!("ip saddr != {CLIENT_ADDRESS} ip daddr != {CLIENT_ADDRESS}"), 600),
        ];
        for (expression, duration_ms) in stages {
            world.network.drop_datagrams(&[expression])?;
            world.run_for(Nanos::from_millis(duration_ms))?;
        }
        Ok(())
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { kind, target, other, member_count, .. } = self;
        let role = if self.is_on_leader { "leader" } else { "follower" };
        write!(formatter, "{kind} on {role} {target} of {member_count} members")?;
        if !self.has_new_clients {
            formatter.write_str(" without new clients")?;
        }
        match kind {
            Kind::OneLink => write!(formatter, ", cut off from {other}"),
            Kind::Bridge => write!(formatter, ", which reaches only {other}"),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fault(kind: Kind) -> Fault {
        let (target, other) = (0, 1);
        Fault { kind, target, other, is_on_leader: true, member_count: 5, has_new_clients: true }
    }

    fn hindered(kind: Kind, leader: usize) -> Vec<usize> {
        let fault = fault(kind);
        let is_hindered =
            |id: &usize| matches!(fault.condition(*id, Some(leader)), Condition::Hindered(_));
        (0..5).filter(is_hindered).collect()
    }

    #[test]
    fn a_partial_partition_hinders_the_members_that_do_not_reach_the_leader() {
        assert_eq!(hindered(Kind::OneLink, 0), [1]);
        assert_eq!(hindered(Kind::OneLink, 1), [0]);
        assert!(hindered(Kind::OneLink, 2).is_empty());
        assert_eq!(hindered(Kind::Bridge, 0), [2, 3, 4]);
        assert!(hindered(Kind::Bridge, 1).is_empty());
        assert_eq!(hindered(Kind::Bridge, 2), [0]);
    }

    #[test]
    fn every_kind_injects_something() {
        for &kind in Kind::all() {
            let fault = fault(kind);
            let drops = !fault.dropped_datagrams().is_empty();
            assert!(drops || kind.delay().is_some() || kind == Kind::FullMemory, "{kind}");
        }
    }
}
