//! Checks the digests of members. A digest is a hash by which the search recognises a
//! state that it has seen before. So two members with the same digest must react alike to each
//! event. If they do not, the digest leaves out something that matters.

use consensus::{ElectionState, PeerMessage};
use rustc_hash::FxHashMap;

use crate::hash::{Renaming, hash_words, mix};
use crate::member::MemberState;
use crate::message::{Body, Message};
use crate::node::{Event, Node, Step, Steps};
use crate::setup::Setup;
use crate::world::{EventKey, World};

/// Members that have the same digest as a known member state, but are not necessarily equal to
/// it. The keys of the maps are the ids of member states in [`World`].
#[derive(Default)]
pub(crate) struct DigestCheck {
    /// Number of members that were kept for each state.
    counts: FxHashMap<u32, usize>,
    /// Members that were kept but not compared yet.
    uncompared: Vec<(u32, Node)>,
    /// Members whose reactions to all events in `keys` were compared.
    nodes: FxHashMap<u32, Vec<Node>>,
    /// The events that were handled in each member state, in the order in which they were first
    /// handled.
    keys: FxHashMap<u32, Vec<EventKey>>,
    /// Number of comparisons.
    pub(crate) comparisons: u64,
}

impl DigestCheck {
    /// Keeps a member for comparisons, unless `kept_max` members were already kept for this state.
    /// `state` is the id of the known state with the same digest.
    pub(crate) fn keep(&mut self, kept_max: usize, state: u32, node: Node) {
        if kept_max > 0 {
            let count = self.counts.entry(state).or_default();
            if *count < kept_max {
                *count += 1;
                self.uncompared.push((state, node));
            }
        }
    }

    /// Compares how all members that were kept for `state` react to `key`, an event that was just
    /// handled in this state for the first time. Also compares how members that were kept since the
    /// last call react to earlier events. Returns a description of the first difference.
    pub(crate) fn compare(&mut self, world: &World, state: u32, key: EventKey) -> Option<String> {
        if world.setup.kept_per_digest == 0 {
            return None;
        }
        self.keys.entry(state).or_default().push(key);
        let mut difference = self.nodes.get(&state).into_iter().flatten().find_map(|node| {
            self.comparisons += 1;
            find_difference(world, state, node, key)
        });
        for (state, node) in std::mem::take(&mut self.uncompared) {
            for &key in self.keys.get(&state).into_iter().flatten() {
                self.comparisons += 1;
                difference = difference.or_else(|| find_difference(world, state, &node, key));
            }
            self.nodes.entry(state).or_default().push(node);
        }
        difference
    }
}

/// Compares how two members with the same digest react to an event. If they end in different
/// states or send different messages, returns a text that shows the event and both states. The text
/// does not show the messages.
fn find_difference(world: &World, state: u32, node: &Node, key: EventKey) -> Option<String> {
    let event = world.event(key);
    let expected = with_expired_canvass(&world.setup, &world.member_state(state).node)
        .handle(&world.setup, &event);
    let actual = with_expired_canvass(&world.setup, node).handle(&world.setup, &event);
    let digests = |steps: &Steps| {
        steps.iter().map(|step| step_digest(&world.setup, step)).collect::<Vec<u128>>()
    };
    let is_same = digests(&expected) == digests(&actual);
    let node_after = |steps: &Steps| steps.first().map(|step| step.node.clone());
    (!is_same).then(|| {
        format!(
            "members with equal digests react differently to {event:?}: {:?} and {:?}",
            node_after(&expected),
            node_after(&actual)
        )
    })
}

/// Returns the member after all timeouts of its canvass have expired. Returns it unchanged if the
/// search uses fine steps, or if the member is not in a canvass.
///
/// With coarse steps ([`Setup::is_coarse`]), a digest leaves out the timeouts that decide when
/// the member becomes a candidate. Two members with the same digest may differ in them, so
/// they are compared after these timeouts have expired on both.
///
/// The member also stays unchanged if the expiry would change its digest: it would then be in
/// another state than the one to check. For example, the expiry also ends the wait between forced
/// elections (rule V2 in docs/internals/election.md), and the digest shows whether this wait
/// is over.
fn with_expired_canvass(setup: &Setup, node: &Node) -> Node {
    if setup.is_coarse && node.core.status().election_state == ElectionState::Canvass {
        let expired = node.handle(setup, &Event::Expire).into_iter().next();
        let same_ids = Renaming((0..setup.members).collect());
        let hash = |node: &Node| MemberState::hash(node, false, &same_ids);
        if let Some(step) = expired.filter(|step| hash(&step.node) == hash(node)) {
            return step.node;
        }
    }
    node.clone()
}

/// Digest of a result: the member afterwards, and the set of messages that it sent.
fn step_digest(setup: &Setup, step: &Step) -> u128 {
    let keep_id = |member| member;
    let same_ids = Renaming((0..setup.members).collect());
    // A `StopCatchup` counts only if it can arrive late: see [`Setup::has_late_stop_catchup`].
    let is_relevant = |message: &&Message| {
        setup.has_late_stop_catchup()
            || !matches!(&message.body, Body::Peer(PeerMessage::StopCatchup(_)))
    };
    let hash = |message: &Message| hash_words(|word| message.digest(&keep_id, word));
    let mut message_hashes: Vec<u128> = step.sends.iter().filter(is_relevant).map(hash).collect();
    message_hashes.sort_unstable();
    message_hashes.dedup();
    let member_hash = MemberState::hash(&step.node, !setup.is_coarse, &same_ids);
    message_hashes.into_iter().fold(member_hash, mix)
}
