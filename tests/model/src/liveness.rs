//! Liveness check: from any state, a cluster with a sound, connected quorum must serve again.
//!
//! The clocks of all members run at almost the same rate. Each message arrives in the next step,
//! and members record the log entries that are available to them. One member may have a
//! [fault](crate::fault) that lasts. The cluster serves again once it has a sound leader whose
//! election is complete, and all sound members have committed a new entry. A state is stuck if the
//! cluster does not serve again from there. The invariants of the search hold on the way.

use consensus::{ElectionState, Input, Observation, ProgressRule};
use wire::cluster::progress::ProgressReport;
use wire::position::Position;

use crate::fault::{Conditions, Fault};
use crate::member::{Ghost, MemberState};
use crate::message::Message;
use crate::node::{Event, Node, position_of};
use crate::repair::{self, RepairEvent};
use crate::setup::Setup;
use crate::world::{self, EventKey, World};

/// Number of steps in a timeout. Periodic messages are due once in each step (`node::timeouts`).
const STEPS_PER_TIMEOUT: u64 = 64;
/// Length of a schedule, in timeouts. A schedule is one run of the cluster, with its own random
/// clock rates. If the cluster does not serve within this time, the schedule has failed.
const TIMEOUTS_MAX: u64 = 60;
/// Number of random schedules. A state is stuck if all of them fail.
const SCHEDULES: u64 = 4;
/// Clients wait for answers, so a leader appends only this many entries beyond its commit position.
const UNCOMMITTED_MAX: usize = 4;
/// Steps between two entries of a leader. A member that catches up records one in each step.
const APPEND_INTERVAL: u64 = 4;
/// Average number of steps until a member finds damage, or gets a piece. Elections run meanwhile.
const REPAIR_INTERVAL: u64 = STEPS_PER_TIMEOUT;

/// Result of the liveness checks.
#[derive(Clone, Debug, Default)]
pub struct Liveness {
    /// Number of checks: each starts from a state, under one of the [`Conditions`].
    pub checks: usize,
    /// The first state from which a check failed: its index, and what went wrong.
    pub stuck: Option<(usize, String)>,
    /// Maximum number of steps until a cluster served.
    pub steps_max: u64,
}

/// A cluster that runs from a state with one random schedule.
struct Cluster {
    setup: Setup,
    nodes: Vec<Node>,
    ghost: Ghost,
    conditions: Conditions,
    in_flight: Vec<Message>,
    /// Reports of progress, each with its receiver.
    reports: Vec<(usize, ProgressReport)>,
    random_state: u64,
}

/// The number of steps until the cluster serves, from `state` and under `conditions`.
///
/// # Errors
/// The state is stuck, or an invariant is violated on the way.
pub fn steps_until_serving(
    world: &World,
    state: &world::State,
    conditions: Conditions,
) -> Result<u64, String> {
    let run = |seed| Cluster::new(world, state, conditions, seed).run().transpose();
    let result = (0..SCHEDULES).find_map(run);
    let result = result.unwrap_or_else(|| Err("the cluster does not serve again".into()));
    result.map_err(|text| format!("{text}, with {conditions}"))
}

/// Whether the cluster is expected to serve without the member `faulty`. The other members that may
/// vote must be a quorum. A member that lost a part of its log may not vote until it has recovered
/// (rule H1 of docs/internals/election.md). In setups with replaced disks or new members, all
/// members must also be sound. Each entry that may be committed must be intact somewhere.
#[must_use]
pub fn has_voting_quorum(world: &World, state: &world::State, faulty: Option<usize>) -> bool {
    if world.setup.has_introductions() && faulty.is_some() {
        // `has_introductions` is true for setups with replaced disks or new members. There, the
        // faulty member may be the only one with a part of the log.
        return false;
    }
    let members = (0..world.setup.members).filter(|&member| Some(member) != faulty);
    let has_no_loss =
        |&member: &usize| world.member(state, member).node.core.status().loss.is_none();
    let nodes: Vec<_> = (0..world.setup.members).map(|it| &world.member(state, it).node).collect();
    members.filter(has_no_loss).count() >= world.setup.quorum()
        && repair::is_repairable(&world.setup, &nodes, world.ghost(state), faulty)
}

impl Cluster {
    fn new(world: &World, state: &world::State, conditions: Conditions, seed: u64) -> Self {
        let members = world.setup.members;
        let mut nodes: Vec<Node> =
            (0..members).map(|member| world.member(state, member).node.clone()).collect();
        if let Some(member) = conditions.like_aeron {
            nodes[member].core.switch_off(ProgressRule::LimitVeto);
        }
        let longest = nodes.iter().map(|node| node.readable_log().len()).max().unwrap_or(0);
        // The bounds of the search do not apply: the cluster may need more terms and entries.
        let setup = Setup {
            terms: world.setup.terms + 1_000,
            entries: longest + 10_000,
            has_even_time: true,
            has_crashes: false,
            ..world.setup
        };
        let mut ghost = world.ghost(state).clone();
        ghost.leaders.resize(setup.terms as usize, None);
        let (in_flight, reports) = (Vec::new(), Vec::new());
        Self { setup, nodes, ghost, conditions, in_flight, reports, random_state: seed }
    }

    /// A random number below `bound`, by a linear congruential generator with Knuth's constants.
    fn random_below(&mut self, bound: u64) -> u64 {
        self.random_state = self
            .random_state
            .wrapping_mul(0x5851_F42D_4C95_7F2D)
            .wrapping_add(0x1405_7B7E_F767_814F);
        (self.random_state >> 33) % bound
    }

    /// Runs the schedule. Returns the number of steps until the cluster serves; `None` if it does
    /// not. The error describes a violation.
    fn run(mut self) -> Result<Option<u64>, String> {
        let appended_before =
            self.nodes.iter().map(|node| node.readable_log().len()).max().unwrap_or(0);
        let before = self.nodes.iter().map(Node::commit_position).fold(appended_before, usize::max);
        for step in 0..STEPS_PER_TIMEOUT * TIMEOUTS_MAX {
            self.step(step % APPEND_INTERVAL == 0)?;
            if self.is_serving(before) {
                return Ok(Some(step));
            }
        }
        Ok(None)
    }

    /// Whether a sound member leads, and all sound members have completed the election, have no
    /// lost log data to recover, and have committed more than `before` entries. A member that
    /// reaches only one other member may lead too, if the two are a quorum.
    fn is_serving(&self, before: usize) -> bool {
        let has_served = |node: &Node| {
            node.core.status().election_state == ElectionState::Closed
                && node.core.status().loss.is_none()
                && node.commit_position() > before
        };
        if let Some((member, Fault::Bridge(near))) = self.conditions.fault
            && self.nodes[member].core.status().is_leading
        {
            return has_served(&self.nodes[member]) && has_served(&self.nodes[near]);
        }
        let mut sound = self.nodes.iter().filter(|node| Some(node.id) != self.conditions.faulty());
        sound.clone().any(|node| node.core.status().is_leading) && sound.all(has_served)
    }

    fn step(&mut self, appends: bool) -> Result<(), String> {
        for message in std::mem::take(&mut self.in_flight) {
            self.handle(message.to, &Event::Deliver(message))?;
        }
        for (to, report) in std::mem::take(&mut self.reports) {
            let now = self.nodes[to].time();
            self.nodes[to].core.handle(now, Input::Progress(report));
        }
        for member in 0..self.nodes.len() {
            if !self.conditions.has(member, Fault::Dead) {
                self.step_member(member, appends)?;
            }
        }
        Ok(())
    }

    fn step_member(&mut self, member: usize, appends: bool) -> Result<(), String> {
        let records = !self.conditions.has(member, Fault::Disk);
        let event = world::next_log_event(|member| &self.nodes[member], member);
        let source = self.source(member);
        // Otherwise the report of this member would show a disk that keeps up.
        let mut is_unrecorded = false;
        match (event, source) {
            (Some(EventKey::RecordRemote(entry)), Some(source))
                if self.conditions.carries_log(source, member) =>
            {
                is_unrecorded = !records;
                if records {
                    self.handle(member, &Event::RecordRemote(entry))?;
                }
            }
            (Some(EventKey::Join), Some(source)) if self.conditions.connects(source, member) => {
                self.handle(member, &Event::Join)?;
            }
            (None, Some(source)) if records && self.conditions.carries_log(source, member) => {
                if let Some(install) = self.nodes[member].needed_install(&self.nodes[source]) {
                    self.handle(member, &Event::Storage(install))?;
                }
            }
            _ => {}
        }
        self.repair(member)?;
        let node = &self.nodes[member];
        if appends
            && node.core.status().is_leading
            && node.readable_log().len() < node.commit_position() + UNCOMMITTED_MAX
        {
            self.handle(member, &Event::Append)?;
        }
        if records {
            self.handle(member, &Event::RecordOwn)?;
        }
        if self.conditions.like_aeron != Some(member) {
            self.observe_progress(member, is_unrecorded)?;
        }
        // Each clock runs up to a sixteenth too fast, so that the schedules differ.
        let step_ns = crate::node::TIMEOUT.0 / STEPS_PER_TIMEOUT as i64;
        let jitter = self.random_below(step_ns as u64) as i64;
        let mut node = self.nodes[member].clone();
        let sends = node.advance_time(&self.setup, step_ns + jitter / 16);
        self.update(node, sends)
    }

    /// Now and then, the member finds a damaged entry, or gets a piece for one.
    fn repair(&mut self, member: usize) -> Result<(), String> {
        if self.nodes[member].disk.damaged.is_empty() || self.random_below(REPAIR_INTERVAL) > 0 {
            return Ok(());
        }
        let own = &self.nodes[member];
        let unnoticed = own.disk.damaged.difference(&own.repair.noticed);
        let sources = self.nodes.iter().filter(|it| self.conditions.connects(it.id, member));
        let pieces = sources.flat_map(|source| own.pieces_from(source)).map(RepairEvent::Take);
        let event = unnoticed.map(|&index| RepairEvent::Notice(index as u8)).chain(pieces).next();
        event.map_or(Ok(()), |event| self.handle(member, &Event::Repair(event)))
    }

    /// The member from which `member` receives log entries.
    fn source(&self, member: usize) -> Option<usize> {
        let agent = &self.nodes[member].agent;
        let replicated_from = agent.replication.map(|replication| replication.from);
        replicated_from.or_else(|| agent.image.as_ref().map(|image| image.leader))
    }

    /// `is_unrecorded`: the member has received an entry that it has not recorded.
    fn observe_progress(&mut self, member: usize, is_unrecorded: bool) -> Result<(), String> {
        let Self { nodes, conditions, reports, .. } = self;
        let node = &mut nodes[member];
        let mut observation = Observation::default();
        observation.received_position = is_unrecorded.then(|| position_of(node.disk.log.len() + 1));
        observation.service_position =
            conditions.has(member, Fault::Service).then_some(Position(0));
        observation.state_differs = conditions.has(member, Fault::State);
        let now = node.time();
        node.core.handle(now, Input::Observation(&observation));
        node.core.drain_progress_reports(|to, report| {
            let to = to.0 as usize;
            if conditions.connects(member, to) && conditions.like_aeron != Some(to) {
                reports.push((to, report));
            }
        });
        if observation.state_differs && node.core.status().is_leading {
            return Err(format!("member {member} leads although its state differs"));
        }
        Ok(())
    }

    fn handle(&mut self, member: usize, event: &Event) -> Result<(), String> {
        // `Node::handle` returns all possible outcomes of the event. The first one has no crash.
        match self.nodes[member].handle(&self.setup, event).into_iter().next() {
            Some(step) => step.violation.map_or_else(|| self.update(step.node, step.sends), Err),
            None => Ok(()),
        }
    }

    /// Checks the step of a member, and sends its messages. Each message is in flight only once,
    /// however often it is sent.
    fn update(&mut self, node: Node, sends: Vec<Message>) -> Result<(), String> {
        let member = node.id;
        for message in sends {
            if self.conditions.connects(member, message.to) && !self.in_flight.contains(&message) {
                self.in_flight.push(message);
            }
        }
        let before = std::mem::replace(&mut self.nodes[member], node);
        let after = &self.nodes[member];
        let summary = |node: &Node| (node.leads(), node.commit_position(), node.disk.log.len());
        if summary(&before) == summary(after) && before.disk.terms == after.disk.terms {
            return Ok(());
        }
        MemberState::violation(&self.setup, &before, after, false, false).map_or(Ok(()), Err)?;
        let state = |node: &Node| MemberState::new(node.clone(), Vec::new(), Vec::new());
        let states: Vec<_> = self.nodes.iter().map(state).collect();
        let cluster: Vec<_> = states.iter().collect();
        // Ballots overlap here, as in fine steps.
        let setup = Setup { is_coarse: false, ..self.setup };
        self.ghost = self.ghost.clone().extended(&setup, &cluster, member, !before.leads())?;
        self.ghost.check(&setup, &cluster)
    }
}
