//! Fine steps: each begins with a single event of one member, and all orders are tried.
//! docs/internals/model-check.md compares them with coarse steps. The *ghost* is the history of the
//! cluster. A *late* message may arrive after its sender has changed state.
//!
//! A member repeats most of its messages as long as its state requires them (`deliverable`). Such a
//! message becomes a late message if it is still in flight when its sender stops repeating it.
//!
//! A member sends its other messages only a single time, at an event (`sent_once`). Such a message
//! is lost, or stays in flight as a late message, or arrives immediately. In the last case, its
//! arrival is a part of the same step.

use crate::world::{EventKey, Label, State, Successors, UNUSED, World};

/// Maximum number of messages in one step that arrive immediately after being sent.
const DEPTH_MAX: usize = 8;

impl World {
    /// Finds all cluster states that follow from `state` in one fine step.
    pub(crate) fn expand_finely(&mut self, state: &State, out: &mut Successors) {
        for member in 0..self.setup.members {
            self.expand_member(state, member, out);
            self.expand_messages(state, member, out);
        }
        for slot in self.late_slots() {
            let message = state[slot];
            if message == UNUSED {
                continue;
            }
            let to = self.message(message).to;
            // The message arrives, with and without a duplicate that stays in flight.
            let mut without = *state;
            without[slot] = UNUSED;
            self.expand_fine_event(out, state, to, EventKey::Deliver(message), &[], 0);
            self.expand_fine_event(out, &without, to, EventKey::Deliver(message), &[], 0);
        }
    }

    /// Adds the states that follow from all events of a member except messages.
    fn expand_member(&mut self, state: &State, member: usize, out: &mut Successors) {
        let setup = self.setup;
        let has_image = self.member(state, member).node.agent.image.is_some();
        let may_lose_disk = self.ghost(state).lost_disks < setup.lost_disks;
        let events = [
            (true, EventKey::Expire),
            (true, EventKey::Append),
            (true, EventKey::RecordOwn),
            (true, EventKey::WriteOwn),
            (setup.has_crashes, EventKey::Restart),
            (setup.has_snapshots, EventKey::Snapshot),
            // `Close(true)`: the leader closed its publication in an orderly shutdown.
            (setup.has_image_closures && has_image, EventKey::Close(false)),
            (setup.has_image_closures && has_image, EventKey::Close(true)),
            (may_lose_disk, EventKey::LoseDisk),
            (self.may_replace_disk(state, member), EventKey::ReplaceDisk),
            (self.member(state, member).node.is_alone, EventKey::Grow),
            (setup.has_lists(), EventKey::LearnList),
            (setup.has_lists(), EventKey::ProposeList),
        ];
        let events = events.into_iter().filter(|(is_possible, _)| *is_possible);
        let keys = events.map(|(_, key)| key).chain(self.next_log_event(state, member));
        let keys = keys.chain(self.storage_events(state, member));
        for key in keys.chain(self.corruption_events(state, member)) {
            self.expand_fine_event(out, state, member, key, &[], 0);
        }
    }

    /// Adds the states that follow if a message from this member arrives at its receiver.
    fn expand_messages(&mut self, state: &State, member: usize, out: &mut Successors) {
        for index in 0..self.member(state, member).deliverable.len() {
            let message = self.member(state, member).deliverable[index];
            let to = self.message(message).to;
            self.expand_fine_event(out, state, to, EventKey::Deliver(message), &[], 0);
        }
    }

    /// Adds the states that follow from an event of a member. The messages in `remaining` were sent
    /// before the event, and may arrive after it. `depth` is the number of messages that have
    /// arrived immediately after being sent, within this step. It is 0 for the event that begins
    /// the step.
    fn expand_fine_event(
        &mut self,
        out: &mut Successors,
        state: &State,
        member: usize,
        key: EventKey,
        remaining: &[u32],
        depth: usize,
    ) {
        // Only the event that begins a step gets a number. The messages that arrive immediately
        // after it belong to the same step.
        if depth == 0 {
            out.event_number += 1;
        }
        // The event has several effects if the member may crash during it.
        let (begin, end) = self.effects_in(state, member, key);
        for index in begin..end {
            let (after, crash_point) = self.effect(index);
            let sent_once = self.sent_once(index).to_vec();
            // A lost disk is a step even if the member does not change: the ghost counts it.
            let is_disk_lost = matches!(key, EventKey::LoseDisk | EventKey::ReplaceDisk);
            if after == state[member] && sent_once.is_empty() && !is_disk_lost {
                continue;
            }
            let mut next = *state;
            next[member] = after;
            out.path.push(Label { member: member as u8, key, crash_point });
            if let Some(violation) = self.apply(state, &mut next, member, index, key) {
                self.add_successor(out, &next, Some(violation));
                out.path.pop();
                continue;
            }
            let pending = [remaining, &sent_once].concat();
            if self.setup.late_messages > 0 {
                let discontinued = self.discontinued_messages(state[member], after);
                self.add_late_messages(out, &next, &discontinued, &pending, depth);
            } else {
                self.resolve_pending(out, &next, &pending, depth);
            }
            out.path.pop();
        }
    }

    /// Messages that the member repeated in the state `before`, and does not send any more in the
    /// state `after`.
    fn discontinued_messages(&self, before: u32, after: u32) -> Vec<u32> {
        let (before, after) = (self.member_state(before), self.member_state(after));
        before.deliverable.iter().copied().filter(|id| !after.deliverable.contains(id)).collect()
    }

    /// Adds the states for each subset of `discontinued` that may still be in flight. A subset must
    /// fit into the slots for late messages.
    fn add_late_messages(
        &mut self,
        out: &mut Successors,
        state: &State,
        discontinued: &[u32],
        pending: &[u32],
        depth: usize,
    ) {
        let Some((&first, remaining)) = discontinued.split_first() else {
            self.resolve_pending(out, state, pending, depth);
            return;
        };
        self.add_late_messages(out, state, remaining, pending, depth);
        if let Some(next) = self.with_late(state, first) {
            self.add_late_messages(out, &next, remaining, pending, depth);
        }
    }

    /// Adds the states in which each of the messages `pending` is lost, arrives immediately, or
    /// stays in flight.
    fn resolve_pending(
        &mut self,
        out: &mut Successors,
        state: &State,
        pending: &[u32],
        depth: usize,
    ) {
        let Some((&first, remaining)) = pending.split_first() else {
            self.add_successor(out, state, None);
            return;
        };
        self.resolve_pending(out, state, remaining, depth);
        if depth < DEPTH_MAX {
            let to = self.message(first).to;
            self.expand_fine_event(out, state, to, EventKey::Deliver(first), remaining, depth + 1);
        }
        if let Some(next) = self.with_late(state, first) {
            self.resolve_pending(out, &next, remaining, depth);
        }
    }
}
