//! Breadth-first search, so that the first violation found is one with the fewest steps.

use std::time::Duration;

use consensus::{ElectionState, Membership, Seat};

use crate::fault::Conditions;
use crate::hash::HashSet128;
use crate::liveness::{self, Liveness};
use crate::node::Node;
use crate::setup::Setup;
use crate::world::{EventKey, Label, State, Successors, World};

/// Limits at which a search stops before it has seen all states.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Maximum number of states.
    pub states: usize,
    /// Maximum memory of the states, in bytes.
    pub bytes: usize,
    /// Maximum time of the search.
    pub time: Duration,
}

/// How a search ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// All states within the bounds were checked, without a violation.
    Exhausted,
    /// A limit was reached, without a violation.
    Stopped,
    /// There is a violation.
    Violated {
        /// Description of the violation.
        text: String,
        /// The steps that lead to it.
        scenario: Vec<String>,
    },
}

/// Result of a search.
#[derive(Clone, Debug)]
pub struct Report {
    /// How the search ended.
    pub verdict: Verdict,
    /// Number of different cluster states.
    pub states: usize,
    /// Number of steps between these states. Several steps may lead to one state.
    pub transitions: u64,
    /// The search has found all states up to this number of steps from the first state. Of the
    /// states that are one step further away, it may have found only some.
    pub depth: usize,
    /// Number of different states of single members.
    pub member_states: usize,
    /// Elapsed time.
    pub elapsed: Duration,
}

/// A condition on the members of a cluster state.
pub(crate) type Waypoint = fn(&[&Node]) -> bool;

/// A search, with all states that it has seen.
pub struct Search {
    /// All member states, and the results of events in them.
    pub world: World,
    /// The slots of all cluster states, one state after the other, with `stride` slots each.
    slots: Vec<u32>,
    /// For each cluster state, the index of the state from which it was first reached. 0 for the
    /// first state.
    parents: Vec<u32>,
    /// Digests of all cluster states.
    hashes: HashSet128,
    /// Number of used slots of a [`State`]: one for each member, one for the history of the
    /// cluster, and one for each delayed message.
    stride: usize,
    /// The search goes on only from the first state that meets each of these in turn. It then
    /// reaches a deep violation soon, but is no longer complete.
    pub(crate) waypoints: &'static [Waypoint],
}

/// Describes the cluster directory of a member, and the memberships that the member knows
/// (docs/internals/safety.md). The *incarnation* of a directory changes when the disk is
/// replaced. A membership is first *proposed*, and is *settled* once it is committed.
///
/// `.1 <0.1,1.1@2; 0.1,1.2@3> | ` is a member whose directory has the incarnation 1. It knows a
/// settled membership of term 2 (`@2`) and, after the semicolon, a proposed one of term 3. `1.2` is
/// member 1 with a directory of incarnation 2.
fn memberships(node: &Node) -> String {
    let introduction = node.core.status().introduction();
    let seats = |membership: &Membership| {
        let seat = |seat: &Seat| format!("{}.{}", seat.member.0, seat.incarnation.0);
        let seats: Vec<String> = membership.seats.iter().map(seat).collect();
        format!("{}@{}", seats.join(","), membership.since.0)
    };
    let settled = introduction.known.settled.as_ref().map(seats).unwrap_or_default();
    let proposed: Vec<String> = introduction.known.proposed.iter().map(seats).collect();
    format!(".{} <{settled}; {}> | ", introduction.incarnation.0, proposed.join(" "))
}

impl Search {
    /// A search that has seen no states.
    #[must_use]
    pub fn new(setup: Setup) -> Self {
        let stride = setup.members + 1 + setup.late_messages;
        let world = World::new(setup);
        Self {
            world,
            slots: Vec::new(),
            parents: Vec::new(),
            hashes: HashSet128::default(),
            stride,
            waypoints: &[],
        }
    }

    /// Number of states seen.
    #[must_use]
    pub fn len(&self) -> usize {
        self.parents.len()
    }

    /// Whether no state was seen yet.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.parents.is_empty()
    }

    /// Approximate memory of all cluster and member states, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let numbers = self.slots.capacity() + self.parents.capacity();
        numbers * 4 + self.hashes.bytes() + self.world.bytes()
    }

    /// The cluster state with this index, in the order in which the states were found.
    #[must_use]
    pub fn state(&self, index: usize) -> State {
        let mut state = [crate::world::UNUSED; crate::world::SLOT_COUNT];
        let begin = index * self.stride;
        state[..self.stride].copy_from_slice(&self.slots[begin..begin + self.stride]);
        state
    }

    fn push(&mut self, state: &State, parent: usize) {
        self.slots.extend_from_slice(&state[..self.stride]);
        self.parents.push(parent as u32);
    }

    /// Searches from the state in which all members start for the first time. Calls `progress`
    /// after each depth. `clock` returns the time since the start of the search.
    pub fn run(
        &mut self,
        limits: Limits,
        clock: impl Fn() -> Duration,
        mut progress: impl FnMut(&Report),
    ) -> Report {
        let first = self.world.initial_state();
        let hash = self.world.canonical(&first);
        self.hashes.insert(hash);
        self.push(&first, 0);
        let mut successors = Successors::default();
        let (mut current, mut depth, mut level_end) = (0, 0, 1);
        let mut report = Report {
            verdict: Verdict::Exhausted,
            states: 1,
            transitions: 0,
            depth: 0,
            member_states: 0,
            elapsed: Duration::ZERO,
        };
        while current < self.len() {
            if current == level_end {
                (level_end, depth) = (self.len(), depth + 1);
                report.depth = depth;
                self.update_report(&mut report, clock());
                progress(&report);
            }
            // Memory and time take longer to determine, so they are checked only once in 1,024
            // states.
            let is_at_limit = self.len() >= limits.states
                || current % 1024 == 0 && (self.bytes() >= limits.bytes || clock() > limits.time);
            if is_at_limit {
                report.verdict = Verdict::Stopped;
                break;
            }
            let (state, mut next) = (self.state(current), current + 1);
            if self.pass_waypoint(&state) {
                (next, level_end) = (self.len(), self.len());
            }
            self.world.expand(&state, &mut successors);
            report.transitions += successors.states.len() as u64;
            if let Some(text) = self.add_states(&successors, current) {
                let trace = self.trace_to(current);
                let scenario = self.scenario(&trace, &text);
                report.verdict = Verdict::Violated { text, scenario };
                break;
            }
            current = next;
        }
        self.update_report(&mut report, clock());
        report
    }

    /// Returns whether `state` meets the next waypoint. States that were left out may then be
    /// found again.
    fn pass_waypoint(&mut self, state: &State) -> bool {
        let [is_met, later @ ..] = self.waypoints else { return false };
        let node = |member| &self.world.member(state, member).node;
        if !is_met(&(0..self.world.setup.members).map(node).collect::<Vec<_>>()) {
            return false;
        }
        (self.waypoints, self.hashes) = (later, HashSet128::default());
        true
    }

    /// Checks liveness from about `count` of the states, with all members alive, and with each one
    /// dead.
    pub fn liveness(&self, count: usize) -> Liveness {
        self.liveness_under(&Conditions::with_dead_members(self.world.setup.members), count)
    }

    /// Checks liveness from about `count` of the states, with each lasting fault of each member.
    pub fn liveness_with_stalls(&self, count: usize) -> Liveness {
        self.liveness_under(&Conditions::with_stalls(self.world.setup.members), count)
    }

    /// Checks liveness from about `count` of the states, but at least one. These states are evenly
    /// spaced in the order in which they were found. A run is left out if too few sound members may
    /// vote, or if the faulty member may be the only one with a part of the log: see
    /// `liveness::has_voting_quorum`. The check ends at the first failure.
    pub fn liveness_under(&self, all_conditions: &[Conditions], count: usize) -> Liveness {
        let mut liveness = Liveness::default();
        let spacing = (self.len() / count.max(1)).max(1);
        for index in (0..self.len()).step_by(spacing) {
            let state = self.state(index);
            for &conditions in all_conditions {
                if !liveness::has_voting_quorum(&self.world, &state, conditions.faulty()) {
                    continue;
                }
                liveness.checks += 1;
                match liveness::steps_until_serving(&self.world, &state, conditions) {
                    Ok(steps) => liveness.steps_max = liveness.steps_max.max(steps),
                    Err(text) => {
                        liveness.stuck = Some((index, text));
                        return liveness;
                    }
                }
            }
        }
        liveness
    }

    fn update_report(&self, report: &mut Report, elapsed: Duration) {
        report.states = self.len();
        (report.member_states, _) = self.world.cache_sizes();
        report.elapsed = elapsed;
    }

    /// Adds those of the found states that are new. Returns the first violation, if there is one.
    fn add_states(&mut self, successors: &Successors, parent: usize) -> Option<String> {
        if let Some(text) = &self.world.digest_mismatch {
            return Some(text.clone());
        }
        for next in &successors.states {
            if let Some(text) = &next.violation {
                return Some(text.clone());
            }
            if self.hashes.insert(next.hash) {
                if let Err(text) = self.world.check(&next.state) {
                    return Some(text);
                }
                self.push(&next.state, parent);
            }
        }
        None
    }

    /// The steps that lead to the state with the index `last`, as text: two lines for each step.
    pub fn steps_to(&mut self, last: usize) -> Vec<String> {
        let trace = self.trace_to(last);
        self.steps(&trace)
    }

    /// All states from the first one to the state `last`.
    fn trace_to(&self, last: usize) -> Vec<State> {
        let mut trace = vec![self.state(last)];
        let mut index = last;
        while index != 0 {
            index = self.parents[index] as usize;
            trace.push(self.state(index));
        }
        trace.reverse();
        trace
    }

    /// Describes the steps between successive states in `trace`, with two lines for each step.
    fn steps(&mut self, trace: &[State]) -> Vec<String> {
        let mut lines = Vec::new();
        let mut successors = Successors { keeps_paths: true, ..Successors::default() };
        for pair in trace.windows(2) {
            self.world.expand(&pair[0], &mut successors);
            let step = successors.states.iter().find(|next| next.state == pair[1]);
            let path = step.map(|next| next.path.clone()).unwrap_or_default();
            self.push_step(&mut lines, &path, &pair[1]);
        }
        lines
    }

    /// Describes the steps between successive states in `trace`, then the step from the last of
    /// them to the violation `text`.
    pub(crate) fn scenario(&mut self, trace: &[State], text: &str) -> Vec<String> {
        let mut lines = self.steps(trace);
        let mut successors = Successors { keeps_paths: true, ..Successors::default() };
        let Some(state) = trace.last() else { return lines };
        self.world.expand(state, &mut successors);
        let world = &self.world;
        let is_violation = |next: &&crate::world::Successor| {
            next.violation.is_some() || world.check(&next.state).is_err()
        };
        let violating = successors.states.iter().find(is_violation).cloned();
        if let Some(violating) = violating {
            self.push_step(&mut lines, &violating.path, &violating.state);
        }
        lines.push(format!("violation: {text}"));
        lines
    }

    /// Adds two lines for a step: its events, and the state after it.
    fn push_step(&self, lines: &mut Vec<String>, path: &[Label], state: &State) {
        let labels: Vec<String> = path.iter().map(|label| self.describe(label)).collect();
        lines.push(format!("{:>3}. {}", lines.len() / 2 + 1, labels.join(", then ")));
        lines.push(format!("     {}", self.describe_state(state)));
    }

    fn describe(&self, label: &Label) -> String {
        let member = label.member;
        let event = match label.key {
            EventKey::Deliver(id) => self.world.message(id).describe(),
            EventKey::RecordRemote(entry) => {
                format!(
                    "member {member} records an entry of leader {}, term {}",
                    entry.leader, entry.term
                )
            }
            other => format!("member {member}: {other:?}"),
        };
        if label.crash_point > 0 {
            format!("{event} [member {member} crashes during this]")
        } else {
            event
        }
    }

    /// Describes a cluster state in one line. docs/internals/model-check.md explains the format in
    /// the section "Read a violation". Positions are numbers of log entries, each of which has 32
    /// bytes.
    #[must_use]
    pub fn describe_state(&self, state: &State) -> String {
        let setup = &self.world.setup;
        let mut text = String::new();
        for member in 0..setup.members {
            let node = &self.world.member(state, member).node;
            let log: Vec<String> = node.readable_log().iter().map(|e| e.term.to_string()).collect();
            let terms: Vec<String> = node
                .disk
                .terms
                .iter()
                .map(|record| format!("{}@{}", record.term.0, record.base.0 / 32))
                .collect();
            let core = &node.core;
            let status = if core.status().election_state == ElectionState::Closed {
                format!("{:?} active", core.status().role)
            } else {
                format!("{:?}", core.status().election_state)
            };
            text += &format!(
                "{member}: {status} t{} v{} [{}] {} rec {} com {} | ",
                core.status().leadership_term_id.0,
                node.disk.candidate_term,
                log.join(","),
                terms.join(" "),
                node.disk.log.len(),
                node.commit_position()
            );
            if let Some((_, position)) = node.disk.snapshot {
                text += &format!("snapshot {} start {} | ", position / 32, node.disk.log_start);
            }
            if !node.disk.damaged.is_empty() {
                text +=
                    &format!("damaged {:?} known {:?} | ", node.disk.damaged, node.repair.noticed);
            }
            if setup.has_introductions() {
                text += &memberships(node);
            }
        }
        let ghost = self.world.ghost(state);
        let committed: Vec<String> = ghost.committed.iter().map(|e| e.term.to_string()).collect();
        text += &format!("committed [{}]", committed.join(","));
        for &late in state[setup.members + 1..].iter().filter(|&&id| id != crate::world::UNUSED) {
            text += &format!(" late {}", self.world.message(late).describe());
        }
        text
    }
}
