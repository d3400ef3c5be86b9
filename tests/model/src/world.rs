//! The states of the cluster: which events are possible in a state, and which states follow.
//!
//! A cluster state is an array of numbers: one for the state of each member, one for the history of
//! the cluster, and one for each late message. Each number is an index into a table of `World`. The
//! history is called the ghost, because no member knows it. A late message may still arrive after
//! its sender has changed state.
//!
//! The members run the consensus core of the product. Member states with the same digest share
//! one number, and the core handles each event only once for each number. A *renaming* gives the
//! members other ids. Cluster states that are equal after a renaming count as one.
//!
//! The search takes *fine* steps, which are single events, or *coarse* steps, which combine several
//! events, such as a whole ballot: see `fine.rs` and `coarse.rs`.

mod canonical;
mod events;

use rustc_hash::{FxHashMap, FxHashSet};

use crate::digest_check::DigestCheck;
use crate::hash::{Renaming, hash_words};
use crate::lists::Lists;
use crate::member::{Ghost, MemberState};
use crate::message::{Body, Message};
use crate::node::Node;
use crate::setup::Setup;
pub use events::{EventKey, next_log_event};

/// Maximum number of members.
pub const MEMBERS_MAX: usize = 5;
/// Number of slots in a cluster state: 5 members, the history, 4 late messages.
pub const SLOT_COUNT: usize = 10;
/// A cluster state: the index of each member's state, then the index of the history, then the index
/// of each late message. Unused slots have the value [`UNUSED`].
pub type State = [u32; SLOT_COUNT];
/// Value of an unused slot in a cluster state.
pub const UNUSED: u32 = u32::MAX;

/// Approximate memory of a member state with its digests, in bytes, as measured.
const BYTES_PER_MEMBER_STATE: usize = 4_000;

/// An event at one member, as a part of the path to a state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Label {
    /// The member at which the event happens.
    pub member: u8,
    /// The event.
    pub key: EventKey,
    /// Number of the point at which the member crashes during the event; 0 without a crash.
    pub crash_point: u8,
}

/// A result of an event in a member state.
#[derive(Clone, Copy, Debug)]
struct Effect {
    /// Number of the member state after the event.
    to: u32,
    /// Start and end of a range in `World::sent_once`. The range holds the messages that the member
    /// sends only once, at this event.
    sent_once: (u32, u32),
    /// As in [`Label`].
    crash_point: u8,
    is_violation: bool,
}

/// A cluster state that follows from another one in one step.
#[derive(Clone, Debug)]
pub struct Successor {
    /// The cluster state.
    pub state: State,
    /// The digest of the state. If [`Setup::is_symmetric`] is set, renaming the members does
    /// not change it.
    pub hash: u128,
    /// Identifies the event that began the step, among those that are possible in the previous
    /// state.
    pub event_number: usize,
    /// The events of the step to this state, if [`Successors::keeps_paths`] is set.
    pub path: Vec<Label>,
    /// Description of the violation, if there is one.
    pub violation: Option<String>,
}

/// The cluster states that follow from one cluster state in one step.
#[derive(Default)]
pub struct Successors {
    /// The states, in the order in which they were found.
    pub states: Vec<Successor>,
    /// Whether [`Successor::path`] is set. It is needed only to describe the steps to a state.
    pub keeps_paths: bool,
    /// The states without a violation, so that each is added only once.
    pub(crate) seen: FxHashSet<State>,
    /// [`Successor::event_number`] of the states that are added next.
    pub(crate) event_number: usize,
    /// The events that the current step has taken so far.
    pub(crate) path: Vec<Label>,
    /// Numbers of the messages sent on the path. Empty if the search has no late messages.
    pub(crate) sent_messages: Vec<u32>,
}

/// All member states seen so far, and the results of events in them. The number of a member state,
/// message or history is its index in `members`, `messages` or `ghosts`.
pub struct World {
    /// Settings of the search.
    pub setup: Setup,
    /// All renamings of the members. The first one changes nothing.
    renamings: Vec<Renaming>,
    members: Vec<MemberState>,
    member_ids: FxHashMap<u128, u32>,
    /// Each message with its digests under all renamings of members.
    messages: Vec<(Message, Vec<u128>)>,
    message_ids: FxHashMap<u128, u32>,
    /// Each history with its digests under all renamings of members.
    ghosts: Vec<(Ghost, Vec<u128>)>,
    ghost_ids: FxHashMap<u128, u32>,
    /// Cached results: the range of `effects` for a member state and an event.
    cache: FxHashMap<(u32, EventKey), (u32, u32)>,
    effects: Vec<Effect>,
    sent_once: Vec<u32>,
    /// Descriptions of violations, by index of the effect.
    violations: FxHashMap<u32, String>,
    digest_check: DigestCheck,
    /// Describes the first two members that have the same digest but react differently.
    pub(crate) digest_mismatch: Option<String>,
    /// Messages that the members send at their first start.
    startup_messages: Vec<u32>,
    /// Digests by number of the member state and index of the renaming. Used with more than
    /// three members: there are too many renamings to compute all digests of each state.
    renamed_hashes: FxHashMap<(u32, u32), u128>,
}

impl World {
    /// A world that has not computed any state yet.
    #[must_use]
    pub fn new(setup: Setup) -> Self {
        Self {
            setup,
            renamings: Renaming::all(setup.members),
            members: Vec::new(),
            member_ids: FxHashMap::default(),
            messages: Vec::new(),
            message_ids: FxHashMap::default(),
            ghosts: Vec::new(),
            ghost_ids: FxHashMap::default(),
            cache: FxHashMap::default(),
            effects: Vec::new(),
            sent_once: Vec::new(),
            violations: FxHashMap::default(),
            digest_check: DigestCheck::default(),
            digest_mismatch: None,
            startup_messages: Vec::new(),
            renamed_hashes: FxHashMap::default(),
        }
    }

    /// The cluster state in which all members start for the first time.
    pub fn initial_state(&mut self) -> State {
        let mut state = [UNUSED; SLOT_COUNT];
        for (id, slot) in (0..self.setup.members).zip(&mut state) {
            *slot = self.intern(Node::with_empty_disk(&self.setup, id));
        }
        state[self.setup.members] = self.intern_ghost(Ghost::new(&self.setup));
        // With a static list, each member sends to all others.
        let with_all = Setup { lists: Lists::default(), ..self.setup };
        self.startup_messages.clear();
        for id in 0..self.setup.members {
            let node = self.intern(Node::with_empty_disk(&with_all, id));
            self.startup_messages.extend(&self.members[node as usize].deliverable);
        }
        state
    }

    /// Numbers of the messages that the other members sent to `member` at their first start.
    ///
    /// If members send introductions ([`Setup::has_introductions`]), each message gets the
    /// introduction that its sender would send in `state`. An introduction identifies the sender's
    /// disk, and lists the memberships that the sender knows. If `with_introductions` is false, the
    /// messages have no introductions, and `member` keeps what it knew about the senders.
    pub(crate) fn startup_messages(
        &mut self,
        state: &State,
        member: usize,
        with_introductions: bool,
    ) -> Vec<u32> {
        let to_member = |&&id: &&u32| self.message(id).to == member;
        let ids: Vec<u32> = self.startup_messages.iter().filter(to_member).copied().collect();
        if !self.setup.has_introductions() {
            return ids;
        }
        let add_introduction = |id: u32| {
            let startup_message = self.message(id).clone();
            let Body::Peer(message) = &startup_message.body else { return startup_message };
            let from =
                Message::introduced_sender(message).and_then(|id| usize::try_from(id.0).ok());
            let introduction_of = |from| self.member(state, from).node.core.status().introduction();
            Message {
                introduction: from.filter(|_| with_introductions).map(introduction_of),
                ..startup_message
            }
        };
        let messages: Vec<Message> = ids.into_iter().map(add_introduction).collect();
        messages.into_iter().map(|message| self.intern_message(message)).collect()
    }

    /// The number of the member state after an effect, and the number of the crash point or 0.
    pub(crate) fn effect(&self, index: u32) -> (u32, u8) {
        let effect = &self.effects[index as usize];
        (effect.to, effect.crash_point)
    }

    /// Numbers of the messages that the member sends only once, at the event with this effect.
    pub(crate) fn sent_once(&self, index: u32) -> &[u32] {
        let (begin, end) = self.effects[index as usize].sent_once;
        &self.sent_once[begin as usize..end as usize]
    }

    /// The member state with this number.
    pub(crate) fn member_state(&self, id: u32) -> &MemberState {
        &self.members[id as usize]
    }

    /// Finds all states that follow from `state` in one step.
    pub fn expand(&mut self, state: &State, out: &mut Successors) {
        out.states.clear();
        out.seen.clear();
        out.event_number = 0;
        if self.setup.is_coarse {
            self.expand_coarsely(state, out);
        } else {
            self.expand_finely(state, out);
        }
    }

    /// The state of a member.
    #[must_use]
    pub fn member(&self, state: &State, member: usize) -> &MemberState {
        &self.members[state[member] as usize]
    }

    /// The history of the cluster.
    #[must_use]
    pub fn ghost(&self, state: &State) -> &Ghost {
        &self.ghosts[state[self.setup.members] as usize].0
    }

    /// Number of member states, and number of effects, seen so far.
    #[must_use]
    pub fn cache_sizes(&self) -> (usize, usize) {
        (self.members.len(), self.effects.len())
    }

    /// Number of comparisons of members with the same digest: see
    /// [`Setup::kept_per_digest`].
    #[must_use]
    pub fn comparisons(&self) -> u64 {
        self.digest_check.comparisons
    }

    /// Approximate memory of member states and effects, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.members.len() * BYTES_PER_MEMBER_STATE
            + self.cache.capacity() * 32
            + self.effects.len() * 20
    }

    /// The message of this number.
    #[must_use]
    pub fn message(&self, id: u32) -> &Message {
        &self.messages[id as usize].0
    }

    /// Whether each member state is stored with its digests under all renamings.
    fn keeps_all_hashes(&self) -> bool {
        self.setup.members <= 3
    }

    /// Returns the number of a member state, and adds the state if it is new.
    fn intern(&mut self, node: Node) -> u32 {
        // In fine steps, the digest also shows which timeouts of a canvass have expired.
        let with_fine_steps = !self.setup.is_coarse;
        let hash = MemberState::hash(&node, with_fine_steps, &self.renamings[0]);
        if let Some(&id) = self.member_ids.get(&hash) {
            self.digest_check.keep(self.setup.kept_per_digest, id, node);
            return id;
        }
        let kept = if self.keeps_all_hashes() { self.renamings.as_slice() } else { &[] };
        let hash_under = |renaming: &Renaming| MemberState::hash(&node, with_fine_steps, renaming);
        let hashes = kept.iter().map(hash_under).collect();
        let messages = node.deliverable_messages(&self.setup);
        let mut deliverable: Vec<u32> =
            messages.into_iter().map(|m| self.intern_message(m)).collect();
        deliverable.sort_unstable();
        deliverable.dedup();
        let id = self.members.len() as u32;
        self.members.push(MemberState::new(node, deliverable, hashes));
        self.member_ids.insert(hash, id);
        id
    }

    pub(crate) fn intern_message(&mut self, message: Message) -> u32 {
        let hash = |renaming: &Renaming| {
            hash_words(|word| message.digest(&|member| renaming.of(member), word))
        };
        let own = hash(&self.renamings[0]);
        if let Some(&id) = self.message_ids.get(&own) {
            return id;
        }
        let hashes = self.renamings.iter().map(hash).collect();
        let id = self.messages.len() as u32;
        self.messages.push((message, hashes));
        self.message_ids.insert(own, id);
        id
    }

    fn intern_ghost(&mut self, ghost: Ghost) -> u32 {
        // `own` covers the whole history, and is the key in `ghost_ids`. The search compares states
        // by `hashes` instead. In coarse steps, `hashes` cover only a part of the history: see
        // `Ghost::hash`.
        let own = ghost.hash(&self.renamings[0], true);
        if let Some(&id) = self.ghost_ids.get(&own) {
            return id;
        }
        let with_history = !self.setup.is_coarse;
        let hashes =
            self.renamings.iter().map(|renaming| ghost.hash(renaming, with_history)).collect();
        let id = self.ghosts.len() as u32;
        self.ghosts.push((ghost, hashes));
        self.ghost_ids.insert(own, id);
        id
    }

    /// Like [`World::effects`] for a member of a cluster, which may drop a message.
    pub(crate) fn effects_in(&mut self, state: &State, member: usize, key: EventKey) -> (u32, u32) {
        if self.is_dropped(state, member, key) { (0, 0) } else { self.effects(state[member], key) }
    }

    /// The results of an event in a member state, as a range of effects. Computes them the first
    /// time.
    pub(crate) fn effects(&mut self, from: u32, key: EventKey) -> (u32, u32) {
        if let Some(&known) = self.cache.get(&(from, key)) {
            return known;
        }
        let event = self.event(key);
        let before = &self.members[from as usize];
        let deliverable_before = before.deliverable.clone();
        let before = before.node.clone();
        let steps = before.handle(&self.setup, &event);
        let begin = self.effects.len() as u32;
        // The first step is the complete event. All others end with a crash.
        for (crash_point, step) in (0..).zip(steps) {
            let is_wait = crash_point == 0 && key == EventKey::Expire && !self.setup.is_coarse;
            // A timeout whose expiry changes nothing is left out.
            if is_wait && !MemberState::has_expiry_effect(&before, &step.node) {
                continue;
            }
            let is_disk_lost = matches!(key, EventKey::LoseDisk | EventKey::ReplaceDisk);
            let is_restarted = crash_point > 0 || key.is_restart();
            let violation = step.violation.or_else(|| {
                MemberState::violation(&self.setup, &before, &step.node, is_restarted, is_disk_lost)
            });
            let is_disk_unchanged = step.node.disk == before.disk;
            let to = self.intern(step.node);
            let deliverable_after = self.members[to as usize].deliverable.clone();
            let mut sent_once: Vec<u32> =
                step.sends.into_iter().map(|message| self.intern_message(message)).collect();
            // Leaves out the messages that can be delivered anyway, in the member state before the
            // event or in the one after it.
            sent_once
                .retain(|id| !deliverable_before.contains(id) && !deliverable_after.contains(id));
            sent_once.sort_unstable();
            sent_once.dedup();
            // This crash has the same result as a crash before the event.
            if crash_point > 0 && is_disk_unchanged && sent_once.is_empty() {
                continue;
            }
            let is_violation = violation.is_some();
            if let Some(text) = violation {
                self.violations.insert(self.effects.len() as u32, text);
            }
            let first = self.sent_once.len() as u32;
            self.sent_once.append(&mut sent_once);
            let sent_once = (first, self.sent_once.len() as u32);
            self.effects.push(Effect { to, sent_once, crash_point, is_violation });
        }
        let known = (begin, self.effects.len() as u32);
        self.cache.insert((from, key), known);
        let mut digest_check = std::mem::take(&mut self.digest_check);
        let mismatch = digest_check.compare(self, from, key);
        self.digest_check = digest_check;
        if self.digest_mismatch.is_none() {
            self.digest_mismatch = mismatch;
        }
        known
    }

    /// Adds an effect at `member` to the history of the cluster in `after`. Returns the description
    /// of the violation, if there is one.
    pub(crate) fn apply(
        &mut self,
        before: &State,
        after: &mut State,
        member: usize,
        effect: u32,
        key: EventKey,
    ) -> Option<String> {
        if self.effects[effect as usize].is_violation {
            let text = self.violations.get(&effect).cloned().unwrap_or_default();
            return Some(format!("member {member}: {text}"));
        }
        let text = self.check_purge(before, key).or_else(|| self.check_source(before, member, key));
        if let Some(text) = text.or_else(|| self.check_deletion((before, after), member, key)) {
            return Some(format!("member {member} {text}"));
        }
        match self.extend_ghost(before, after, member, key) {
            Ok(ghost) => {
                after[self.setup.members] = ghost;
                None
            }
            Err(text) => Some(text),
        }
    }

    /// The slots for late messages in a [`State`].
    pub(crate) fn late_slots(&self) -> std::ops::Range<usize> {
        let first = self.setup.members + 1;
        first..first + self.setup.late_messages
    }

    /// The same state with `message` as a late message. `None` if the state has it already, or has
    /// no room.
    pub(crate) fn with_late(&self, state: &State, message: u32) -> Option<State> {
        let slots = self.late_slots();
        if state[slots.clone()].contains(&message) {
            return None;
        }
        let slot = slots.clone().find(|&slot| state[slot] == UNUSED)?;
        let mut next = *state;
        next[slot] = message;
        next[slots].sort_unstable();
        Some(next)
    }

    /// Adds a state that follows from the present event.
    pub(crate) fn add_successor(
        &mut self,
        out: &mut Successors,
        state: &State,
        violation: Option<String>,
    ) {
        // Many paths lead to one state: only the first is kept.
        if violation.is_none() && !out.seen.insert(*state) {
            return;
        }
        let is_symmetric = self.setup.is_symmetric;
        let hash = if is_symmetric { self.canonical(state) } else { self.renamed_hash(state, 0) };
        let path = if out.keeps_paths { out.path.clone() } else { Vec::new() };
        let event_number = out.event_number;
        out.states.push(Successor { state: *state, hash, event_number, path, violation });
    }

    /// Adds a step of `member` to the history, and checks the step. Returns the number of the new
    /// history, or the description of the violation.
    fn extend_ghost(
        &mut self,
        before: &State,
        after: &State,
        member: usize,
        key: EventKey,
    ) -> Result<u32, String> {
        let known = after[self.setup.members];
        let (old, new) = (self.member(before, member), self.member(after, member));
        let is_unchanged = new.commit_position == old.commit_position && new.leads == old.leads;
        let (is_disk_lost, is_corrupt) = (key == EventKey::LoseDisk, key.is_corruption());
        let is_replaced = key == EventKey::ReplaceDisk;
        let is_forked = key == EventKey::KeepLog || !self.ghost(after).histories.is_empty();
        let is_fault = is_disk_lost || is_replaced || is_corrupt || key.is_damage();
        if is_unchanged && !is_forked && !is_fault {
            return Ok(known);
        }
        let mut ghost = self.ghosts[known as usize].0.clone();
        ghost.lost_disks += u32::from(is_disk_lost);
        ghost.replaced_disks += u32::from(is_replaced);
        ghost.corruptions += u32::from(is_corrupt);
        ghost.damages += u32::from(key.is_damage());
        let cluster: Vec<&MemberState> =
            (0..self.setup.members).map(|member| self.member(after, member)).collect();
        ghost.update_histories(&cluster, member, key);
        let ghost = ghost.extended(&self.setup, &cluster, member, !old.leads)?;
        Ok(self.intern_ghost(ghost))
    }

    /// Checks the invariants of a state. The error describes the violation.
    pub fn check(&self, state: &State) -> Result<(), String> {
        let cluster: Vec<&MemberState> =
            (0..self.setup.members).map(|member| self.member(state, member)).collect();
        self.ghost(state).check(&self.setup, &cluster)
    }
}
