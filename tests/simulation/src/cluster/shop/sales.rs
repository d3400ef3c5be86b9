//! What the customer has asked and seen, and the checks that nothing of it is contradicted.
//!
//! The customer reads all events of the feed, and each has the state before and after its step. So
//! if the shop ever continues from another state than one that was seen, the customer gets two
//! states for one step.

use std::collections::{BTreeMap, BTreeSet};

use cluster_client::{FeedError, FeedPlace};
use runtime::random::Rng;
use typed::{Codec, Refusal, decode, encode_request};

use super::program::Program;
use super::rules::{Action, Answer, Command, Ending, Mark, Outcome, Receipt, Refused, SEATS};
use crate::cluster::oracle::{Oracle, Phase};
use crate::cluster::plan::draw_index;

/// For how long the shop has a row that no snapshot can restore.
const FRAGILE_HOLD_MS: u16 = 4_000;

/// What the oracle knows about the shop.
pub(in crate::cluster) struct Sales {
    /// The program that each member starts with, and then that of the standby.
    pub(in crate::cluster) programs: Vec<Program>,
    /// For each of them: the rules in force, and the state.
    states: Vec<(u32, Mark)>,
    /// By step: the state, and where it was first seen.
    marks: BTreeMap<u64, (Mark, &'static str)>,
    /// By the id of a command.
    receipts: BTreeMap<u64, Receipt>,
    /// The commands at which a program panics, and those that were answered as failed or undone.
    pub(in crate::cluster) poisoned: BTreeSet<u64>,
    void: BTreeSet<u64>,
    /// The id of the last command that was made. The first is 1.
    last_id: u64,
    /// The highest id of an answered command.
    last_answered: u64,
    /// The requests with idempotency keys, which the customer repeats now and then.
    keyed: Vec<(u64, Vec<u8>)>,
    /// Commands that the customer sends next, and again from each new process until it sees their
    /// receipts. The flag says whether the present process has sent the command.
    urgent: Vec<(Command, bool)>,
    /// Whether an operator needs answers, so that the customer goes on after the other clients.
    pub(in crate::cluster) is_watched: bool,
    /// Whether the disk of a member has been short, so that growth may be refused.
    pub(in crate::cluster) had_short_disk: bool,
    pub(super) unanswered: usize,
    pub(super) highest_seen: u64,
    /// The highest step that a member has executed.
    highest_executed: u64,
    /// How far the customer has read the feed.
    pub(super) place: FeedPlace,
}

impl Sales {
    pub(in crate::cluster) fn new(nodes: usize) -> Self {
        Self {
            programs: vec![Program::default(); nodes],
            states: vec![Default::default(); nodes],
            marks: BTreeMap::new(),
            receipts: BTreeMap::new(),
            poisoned: BTreeSet::new(),
            void: BTreeSet::new(),
            last_id: 0,
            last_answered: 0,
            keyed: Vec::new(),
            urgent: Vec::new(),
            is_watched: false,
            had_short_disk: false,
            unanswered: 0,
            highest_seen: 0,
            highest_executed: 0,
            place: FeedPlace::after(0),
        }
    }

    /// Uses up the id of a command.
    pub(in crate::cluster) const fn new_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    /// Lets the customer order a row that no snapshot can restore. A timer removes it.
    pub(in crate::cluster) fn order_fragile_row(&mut self) {
        let action = Action::OrderFragile { hold_ms: FRAGILE_HOLD_MS };
        let command = Command { id: self.new_id(), seat: SEATS, action, ending: Ending::Answer };
        self.urgent.push((command, false));
    }

    /// Lets the customer send the command with this id until it sees the receipt.
    pub(in crate::cluster) fn insist_on(&mut self, id: u64) {
        self.urgent
            .push((Command { id, seat: 1, action: Action::Pay, ending: Ending::Answer }, false));
    }

    /// Whether a command was charged or has failed; `None` until the customer has seen its result.
    pub(in crate::cluster) fn is_changed(&self, id: u64) -> Option<bool> {
        self.receipts.get(&id).map(|it| it.has_fee).or_else(|| self.void.get(&id).map(|_| true))
    }

    /// The highest id of an answered command; 0 before the first answer.
    pub(in crate::cluster) const fn last_answered(&self) -> u64 {
        self.last_answered
    }

    /// The id of any command whose receipt the customer has seen; 0 if there is none.
    pub(in crate::cluster) fn draw_executed(&self, rng: &mut Rng) -> u64 {
        let index = draw_index(rng, self.receipts.len().max(1));
        self.receipts.keys().nth(index).copied().unwrap_or(0)
    }

    /// The highest rules that were in force on any node when it last ran.
    pub(in crate::cluster) fn rules(&self) -> u32 {
        self.states.iter().map(|&(rules, _)| rules).max().unwrap_or(0)
    }

    pub(super) fn on_new_customer(&mut self) {
        self.urgent.iter_mut().for_each(|(_, is_sent)| *is_sent = false);
    }

    pub(super) const fn is_consumer_behind(&self) -> bool {
        self.place.number() < self.highest_executed
    }

    /// The id and the bytes of the next command.
    pub(super) fn next_request(&mut self, rng: &mut Rng) -> (u64, Vec<u8>) {
        if let Some((command, is_sent)) = self.urgent.iter_mut().find(|(_, is_sent)| !is_sent) {
            *is_sent = true;
            return (command.id, encode(command, true));
        }
        if !self.keyed.is_empty() && rng.chance(0.1) {
            return self.keyed[draw_index(rng, self.keyed.len())].clone();
        }
        let (hold_ms, details) = (rng.below(2_000) as u16, rng.next_i32().cast_unsigned());
        let order = Action::Order { hold_ms, details };
        let action = [order, order, Action::Pay, Action::Cancel][draw_index(rng, 4)];
        let endings = [Ending::Undo, Ending::Refuse, Ending::Panic, Ending::Panic, Ending::Remind];
        let ending = endings.get(draw_index(rng, 30)).copied().unwrap_or(Ending::Answer);
        let command =
            Command { id: self.new_id(), seat: 1 + rng.below(SEATS.into()) as u8, action, ending };
        self.poisoned.extend((ending == Ending::Panic).then_some(command.id));
        let has_key = rng.chance(0.3);
        let request = (command.id, encode(&command, has_key));
        self.keyed.extend(has_key.then(|| request.clone()));
        request
    }

    fn see(&mut self, mark: Mark, source: &'static str) -> Result<(), String> {
        let (known, first_source) = *self.marks.entry(mark.step).or_insert((mark, source));
        if known == mark {
            return Ok(());
        }
        let id = if [source, first_source].contains(&SNAPSHOT) { "I-52" } else { "I-50" };
        Err(format!("{id}: {source} has the state {mark:x?}, but {first_source} had {known:x?}"))
    }

    fn see_receipt(&mut self, receipt: Receipt, source: &'static str) -> Result<(), String> {
        self.see(receipt.before, source)?;
        self.see(receipt.after, source)?;
        self.highest_seen = self.highest_seen.max(receipt.after.step);
        let Some(id) = receipt.command else { return Ok(()) };
        self.urgent.retain(|(command, _)| command.id != id);
        let known = *self.receipts.entry(id).or_insert(receipt);
        if known == receipt {
            return self.check_void(id);
        }
        Err(format!("I-50: {source} has {receipt:x?}, but the customer has seen {known:x?}"))
    }

    fn see_void(&mut self, id: u64) -> Result<(), String> {
        self.urgent.retain(|(command, _)| command.id != id);
        self.void.insert(id);
        self.check_void(id)
    }

    /// Only a command with a key is ever sent again.
    fn see_no_room(&mut self, id: u64) -> Result<(), String> {
        match self.urgent.iter_mut().find(|it| it.0.id == id) {
            Some((_, is_sent)) => *is_sent = false,
            None if self.keyed.iter().all(|it| it.0 != id) => return self.see_void(id),
            None => {}
        }
        Ok(())
    }

    fn check_void(&self, id: u64) -> Result<(), String> {
        match self.void.contains(&id) && self.receipts.contains_key(&id) {
            true => Err(format!("I-50: command {id} was answered as void, but has a receipt")),
            false => Ok(()),
        }
    }

    /// Returns the number of events.
    fn see_page(&mut self, mut place: FeedPlace, page: &[u8]) -> Result<usize, String> {
        let is_stored = place == self.place;
        let events = match place.advance(page) {
            Ok(events) => events,
            Err(error @ FeedError::OtherHistory { .. }) => return Err(format!("I-50: {error}")),
            Err(error) => return Err(format!("I-47: the customer at {place}: {error}")),
        };
        for event in &events {
            let receipt = decode::<Receipt>(&event.payload).ok();
            let receipt = receipt.filter(|receipt| receipt.after.step == event.number);
            let invalid = || format!("I-47: event {} is {:?}", event.number, event.payload);
            self.see_receipt(receipt.ok_or_else(invalid)?, "an event")?;
        }
        if is_stored {
            self.place = place;
        }
        Ok(events.len())
    }

    /// Describes what is missing until all nodes have all that the customer has seen.
    pub(in crate::cluster) fn describe_lag(&self) -> Option<String> {
        let newest = self.marks.last_key_value().map(|(_, &(mark, _))| mark).unwrap_or_default();
        let lag = if self.unanswered + self.urgent.len() > 0 {
            format!("{} commands of the customer are open", self.unanswered + self.urgent.len())
        } else if self.last_answered == 0 {
            "the shop has answered nothing".to_string()
        } else if self.place.number() != newest.step {
            format!("the customer is at {} of {} events", self.place, newest.step)
        } else if newest.holds > 0 {
            format!("{} timers of the shop are pending", newest.holds)
        } else {
            let node = self.states.iter().position(|&(_, mark)| mark != newest)?;
            format!("the shop of node {node} has {:x?}, not {newest:x?}", self.states[node].1)
        };
        Some(format!("I-54: {lag}"))
    }
}

const SNAPSHOT: &str = "a loaded snapshot";

/// The same command always has the same bytes, as a request with a key must.
fn encode(command: &Command, has_key: bool) -> Vec<u8> {
    let codec = [Codec::Binary, Codec::Compact, Codec::Json][(command.id % 3) as usize];
    let key = command.id.to_le_bytes();
    encode_request(codec, has_key.then_some(&key), command).expect("it has only integers")
}

impl Oracle {
    /// # Panics
    /// In a run without a shop.
    pub(in crate::cluster) const fn sales(&mut self) -> &mut Sales {
        self.sales.as_mut().expect("only a run with a shop has its customer and releases")
    }

    pub(super) fn is_customer_active(&mut self) -> bool {
        let sales = self.sales();
        sales.is_watched || !sales.urgent.is_empty() || self.phase != Phase::Draining
    }

    pub(super) fn on_shop_state(&mut self, node: usize, state: (u32, Mark)) {
        let sales = self.sales();
        sales.states[node] = state;
        sales.highest_executed = sales.highest_executed.max(state.1.step);
    }

    pub(super) fn on_shop_loaded(&mut self, node: usize, mark: Mark) {
        self.totals.shop_loads += 1;
        let result = self.sales().see(mark, SNAPSHOT);
        self.violations.extend(result.err().map(|it| format!("{it} (node {node})")));
    }

    pub(super) fn on_shop_switched(&mut self, node: usize, before: Mark, after: Mark) {
        if before != after {
            self.fail(format!("I-53: node {node} switches from {before:x?} to {after:x?}"));
        }
    }

    /// `id` is that of the command which waits for this answer.
    pub(super) fn on_shop_command_answered(&mut self, id: Option<u64>, answer: &[u8]) {
        self.totals.shop_answers += 1;
        let is_failed = Refusal::of_answer(answer) == Some(Refusal::Failed);
        self.totals.failed_commands += u64::from(is_failed);
        let lacks_room = Refusal::of_answer(answer) == Some(Refusal::QuotaExceeded);
        let result = match (id, decode::<Outcome>(answer)) {
            (Some(id), Ok(Ok(Answer::Undone) | Err(Refused))) => self.sales().see_void(id),
            (Some(id), _) if is_failed && self.sales().poisoned.contains(&id) => {
                self.sales().see_void(id)
            }
            (Some(id), _) if lacks_room && self.sales().had_short_disk => {
                self.sales().see_no_room(id)
            }
            (Some(id), Ok(Ok(Answer::Executed(receipt)))) if receipt.command == Some(id) => {
                self.add_to_hash(receipt.after.digest);
                let sales = self.sales();
                sales.last_answered = sales.last_answered.max(id);
                sales.see_receipt(receipt, "an answer")
            }
            _ => Err(format!("I-14: command {id:?} gets the answer {}", answer.escape_ascii())),
        };
        self.violations.extend(result.err());
    }

    pub(super) fn on_shop_query_answered(&mut self, lowest: u64, answer: Result<&[u8], String>) {
        self.totals.shop_queries += 1;
        let sales = self.sales();
        let result = match answer.and_then(decode::<Outcome>) {
            Ok(Ok(Answer::State(mark))) if mark.step >= lowest => {
                sales.highest_seen = sales.highest_seen.max(mark.step);

                sales.see(mark, "a query")
            }
            other => Err(format!("I-31: after step {lowest}, the shop answers {other:?}")),
        };
        self.violations.extend(result.err());
    }

    pub(super) fn on_shop_feed_read(&mut self, place: FeedPlace, page: Result<&[u8], String>) {
        let page = page.map_err(|error| format!("I-47: the customer at {place}: {error}"));
        match page.and_then(|page| self.sales().see_page(place, page)) {
            Ok(count) => self.totals.shop_events += count as u64,
            Err(violation) => self.fail(violation),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn receipt(command: u64, step: u64, digests: [u64; 2]) -> Receipt {
        let before = Mark { step: step - 1, digest: digests[0], holds: 0 };
        let after = Mark { step, digest: digests[1], holds: 0 };
        Receipt { command: Some(command), has_fee: false, before, after }
    }

    #[test]
    fn a_step_from_another_state_than_was_answered_is_a_contradiction() {
        let mut sales = Sales::new(3);
        assert_eq!(sales.see_receipt(receipt(1, 1, [10, 11]), "an answer"), Ok(()));
        assert_eq!(sales.see_receipt(receipt(1, 1, [10, 11]), "an event"), Ok(()));
        let violation = sales.see_receipt(receipt(2, 2, [99, 12]), "an event").unwrap_err();
        assert!(violation.starts_with("I-50"), "{violation}");
    }

    #[test]
    fn a_command_that_is_executed_twice_is_a_contradiction() {
        let mut sales = Sales::new(3);
        assert_eq!(sales.see_receipt(receipt(1, 1, [10, 11]), "an answer"), Ok(()));
        assert!(sales.see_receipt(receipt(1, 2, [11, 12]), "an event").is_err());
    }
}
