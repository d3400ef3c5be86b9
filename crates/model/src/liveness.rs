//! Liveness check: from any state, a cluster without further faults must serve again.
//!
//! The clocks of all members run at almost the same rate. Each message arrives in the next step,
//! and members record the log entries that are available to them. One member may be dead, as long
//! as a quorum of members is alive and allowed to vote. The cluster serves again once it has a
//! leader whose election is complete, and all living members have committed a new entry. A state is
//! stuck if the cluster does not serve again from there.

use consensus::ElectionState;

use crate::message::Message;
use crate::node::{Event, Node};
use crate::setup::Setup;
use crate::world::{self, EventKey, World};

/// Number of steps in a timeout. Periodic messages are due once in each step (`node::timeouts`).
const STEPS_PER_TIMEOUT: u64 = 64;
/// Length of a schedule, in timeouts. A schedule is one run of the cluster, with its own random
/// clock rates. If the cluster does not serve within this time, the schedule has failed.
const TIMEOUTS_MAX: u64 = 60;
/// Number of random schedules. A state is stuck if all of them fail.
const SCHEDULES: u64 = 4;

/// Result of the liveness checks.
#[derive(Clone, Debug, Default)]
pub struct Liveness {
    /// Number of checks: each starts from a state, with at most one member dead.
    pub checks: usize,
    /// The first stuck state: its index, and the member that was dead, if any.
    pub stuck: Option<(usize, Option<usize>)>,
    /// Maximum number of steps until a cluster served.
    pub steps_max: u64,
}

/// A cluster that runs from a state with one random schedule.
struct Cluster {
    setup: Setup,
    nodes: Vec<Node>,
    dead: Option<usize>,
    in_flight: Vec<Message>,
    random_state: u64,
}

/// The number of steps until the cluster serves, from `state` and with the member `dead` not
/// running. `None` if the state is stuck.
#[must_use]
pub fn steps_until_serving(
    world: &World,
    state: &world::State,
    dead: Option<usize>,
) -> Option<u64> {
    (0..SCHEDULES).find_map(|seed| Cluster::new(world, state, dead, seed).run())
}

/// Whether the cluster is expected to serve without the member `dead`. The living members that may
/// vote must be a quorum. A member that lost a part of its log may not vote until it has recovered
/// (rule H1 of docs/election.md). In setups with replaced disks or new members, all members must
/// also be alive.
#[must_use]
pub fn has_voting_quorum(world: &World, state: &world::State, dead: Option<usize>) -> bool {
    if world.setup.has_introductions() && dead.is_some() {
        // `has_introductions` is true for setups with replaced disks or new members. There, the
        // dead member may be the only one with a part of the log.
        return false;
    }
    let members = (0..world.setup.members).filter(|&member| Some(member) != dead);
    let has_no_loss = |&member: &usize| world.member(state, member).node.core.loss().is_none();
    members.filter(has_no_loss).count() >= world.setup.quorum()
}

impl Cluster {
    fn new(world: &World, state: &world::State, dead: Option<usize>, seed: u64) -> Self {
        let members = world.setup.members;
        let nodes: Vec<Node> =
            (0..members).map(|member| world.member(state, member).node.clone()).collect();
        let longest = nodes.iter().map(|node| node.readable_log().len()).max().unwrap_or(0);
        // The bounds of the search do not apply: the cluster may need more terms and entries.
        let setup = Setup {
            terms: world.setup.terms + 1_000,
            entries: longest + 1_000,
            has_even_time: true,
            has_crashes: false,
            ..world.setup
        };
        Self { setup, nodes, dead, in_flight: Vec::new(), random_state: seed }
    }

    /// A random number below `bound`, by a linear congruential generator with Knuth's constants.
    fn random_below(&mut self, bound: u64) -> u64 {
        self.random_state = self
            .random_state
            .wrapping_mul(0x5851_F42D_4C95_7F2D)
            .wrapping_add(0x1405_7B7E_F767_814F);
        (self.random_state >> 33) % bound
    }

    fn alive(&self) -> impl Iterator<Item = usize> + use<> {
        let dead = self.dead;
        (0..self.nodes.len()).filter(move |&member| Some(member) != dead)
    }

    /// Runs the schedule. Returns the number of steps until the cluster serves; `None` if it does
    /// not.
    fn run(mut self) -> Option<u64> {
        let committed_before = self.nodes.iter().map(Node::commit_position).max().unwrap_or(0);
        let appended_before =
            self.nodes.iter().map(|node| node.readable_log().len()).max().unwrap_or(0);
        for step in 0..STEPS_PER_TIMEOUT * TIMEOUTS_MAX {
            self.step();
            if self.is_serving(committed_before, appended_before) {
                return Some(step);
            }
        }
        None
    }

    /// Whether there is a leader, all living members have completed the election and have no lost
    /// log data to recover, and each has committed more entries than any member had committed or
    /// appended at the start.
    fn is_serving(&self, committed_before: usize, appended_before: usize) -> bool {
        let is_active = |member: usize| {
            let core = &self.nodes[member].core;
            core.election_state() == ElectionState::Closed && core.loss().is_none()
        };
        let commit_position = |member: usize| self.nodes[member].commit_position();
        let has_leader = self.alive().any(|member| self.nodes[member].core.is_leading());
        has_leader
            && self.alive().all(|m| {
                is_active(m)
                    && commit_position(m) > committed_before
                    && commit_position(m) > appended_before
            })
    }

    fn step(&mut self) {
        let step_ns = self.timeout_ns() / STEPS_PER_TIMEOUT as i64;
        let messages = std::mem::take(&mut self.in_flight);
        for message in messages {
            self.deliver(message);
        }
        for member in self.alive() {
            if let Some(key) = world::next_log_event(|member| &self.nodes[member], member)
                && self.is_source_alive(member)
            {
                self.apply_log_event(member, key);
            }
            if self.nodes[member].core.is_leading() {
                self.handle(member, &Event::Append);
            }
            self.handle(member, &Event::RecordOwn);
            // Each clock runs up to a sixteenth too fast, so that the schedules differ.
            let jitter = self.random_below(step_ns as u64) as i64;
            let setup = self.setup;
            let sends = self.nodes[member].advance_time(&setup, step_ns + jitter / 16);
            self.add_in_flight(sends);
        }
    }

    fn timeout_ns(&self) -> i64 {
        crate::node::TIMEOUT.0
    }

    /// Whether the member from which `member` receives log entries is alive. True if there is none.
    fn is_source_alive(&self, member: usize) -> bool {
        let agent = &self.nodes[member].agent;
        let replicated_from = agent.replication.map(|replication| replication.from);
        let source = replicated_from.or_else(|| agent.image.as_ref().map(|image| image.leader));
        source.is_none_or(|source| Some(source) != self.dead)
    }

    fn apply_log_event(&mut self, member: usize, key: EventKey) {
        match key {
            EventKey::RecordRemote(entry) => self.handle(member, &Event::RecordRemote(entry)),
            EventKey::Join => self.handle(member, &Event::Join),
            // `world::next_log_event` returns no other events.
            _ => {}
        }
    }

    fn handle(&mut self, member: usize, event: &Event) {
        let setup = self.setup;
        // `Node::handle` returns all possible outcomes of the event. The first one has no crash.
        if let Some(step) = self.nodes[member].handle(&setup, event).into_iter().next() {
            self.nodes[member] = step.node;
            self.add_in_flight(step.sends);
        }
    }

    fn deliver(&mut self, message: Message) {
        if Some(message.to) != self.dead {
            self.handle(message.to, &Event::Deliver(message));
        }
    }

    /// Adds messages to those in flight. Each is in flight only once, however often it is sent.
    fn add_in_flight(&mut self, sends: Vec<Message>) {
        for message in sends {
            if !self.in_flight.contains(&message) {
                self.in_flight.push(message);
            }
        }
    }
}

/// Describes which member is dead, for a message.
#[must_use]
pub fn describe_dead(dead: Option<usize>) -> String {
    dead.map_or_else(|| "all members alive".into(), |member| format!("member {member} dead"))
}
