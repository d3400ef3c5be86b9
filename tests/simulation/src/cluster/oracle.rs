//! Checks the events that services apply, and the answers that clients receive.
//!
//! When a log event is applied for the first time, the oracle stores the event and a hash of the
//! resulting state. Other members apply the event later, and a member may apply it again after a
//! restart. Each time, the event and the hash must equal the stored ones. So one list of events is
//! enough for all members.
//!
//! Each member has a main service, and in some scenarios a second one, which does not talk to
//! clients. The [shop](super::shop) has its own client and checks.
//!
//! A hostile run is one in which datagrams arrive with undetected bit flips. Ids such as I-6 name
//! the invariants in docs/internals/invariants.md.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use runtime::Nanos;

use super::clients::{Clients, MessageId};
use super::clocks::TimeLimits;
use super::contents::{Contents, Purpose};
use super::feed::Feed;
use super::idempotency::{Executions, KeyedRequest};
use super::node_thread::ServiceTimes;
use super::queries::Queries;
use super::reports::Reports;
use super::service_faults::ServiceFaults;
use super::shop::Sales;
use super::totals::Totals;
use super::transfers::Transfers;

/// Number of lines that the history of a run keeps.
const HISTORY_LENGTH_MAX: usize = 3_000;

/// Phase of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// Faults are injected.
    Faults,
    /// Faults have ended. Messages that are submitted from here on count as fresh.
    Recovery,
    /// Clients submit no more messages, and wait for the answers.
    Draining,
}

/// An event of the log, as the service sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Event {
    /// An executed client message: the name of the client and the number of the message.
    Message { client: i64, number: i64 },
    /// An executed request with an idempotency key.
    Keyed(KeyedRequest),
    /// A message of a client that a scenario drives. `is_numbered`: the client is an `ExactlyOnce`.
    Scripted { is_numbered: bool },
    /// A message of the service to itself. These messages are numbered from 1.
    Service { number: i64 },
    /// A timer fired. `was_set` is false if the service had cancelled or moved the timer, but too
    /// late to keep this event out of the log. Timers with negative ids are set again and again,
    /// all others once.
    Timer { id: i64, was_set: bool },
    /// A session was opened.
    Opened { session: i64 },
    /// A session was closed.
    Closed { session: i64 },
}

/// An event and the state of the main service after it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct AppliedEvent {
    pub(super) event: Event,
    /// Log position after the event.
    pub(super) position: i64,
    /// The cluster's time in milliseconds.
    pub(super) time: i64,
    /// Hash of the state.
    pub(super) hash: u64,
    /// How many timers and how many messages of the service to itself are pending.
    pub(super) pending: (usize, i64),
}

/// Progress of a member's main service. It is reset when the member starts or ends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Progress {
    /// Number of events in the state, including those before the snapshot from which the service
    /// started.
    pub(super) count: u64,
    /// Hash of the state.
    pub(super) hash: u64,
    /// Log position after the last event.
    pub(super) position: i64,
    /// Number of events in the snapshot from which the service started.
    pub(super) count_at_start: u64,
    /// Whether the service has started.
    pub(super) has_started: bool,
}

/// The clients that a scenario drives: see
/// [`Fixture::scripted`](super::fixture::Fixture::scripted).
#[derive(Debug, Default)]
pub(super) struct Script {
    pub(super) is_enabled: bool,
    /// Whether the main services have no `new_instance`.
    pub(super) lacks_new_instance: bool,
    pub(super) abandons_snapshots: bool,
    /// By member: how many messages without a number its service has executed.
    pub(super) echo_counts: BTreeMap<usize, u64>,
    /// The executed numbered messages, in order.
    pub(super) executed: Vec<Vec<u8>>,
}

/// Everything that services and clients did in one run, and the violations that were found.
pub(super) struct Oracle {
    pub(super) contents: Contents,
    /// All log events. Event number 1 is at index 0.
    events: Vec<AppliedEvent>,
    pub(super) clients: Clients,
    pub(super) script: Script,
    pub(super) queries: Queries,
    /// `None` unless the main service emits events.
    pub(super) feed: Option<Feed>,
    /// `None` unless clients send requests with idempotency keys.
    pub(super) keyed: Option<Executions>,
    pub(super) keeps_few_keys: bool,
    pub(super) times: TimeLimits,
    /// `None` unless the nodes run the shop.
    pub(super) sales: Option<Sales>,
    /// The reports for each client name.
    pub(super) reports: BTreeMap<i64, Reports>,
    /// Whether the main service sends reports.
    pub(super) has_reports: bool,
    /// Whether the services accept batches.
    pub(super) has_batches: bool,
    /// The newest rules of the program of each member, in a run with switches.
    pub(super) programs: Vec<u32>,
    /// The highest rules that the programs of all members of a list have had.
    pub(super) common_rules: u32,
    /// The principal of all sessions, if the clients have a key.
    pub(super) principal: Option<&'static str>,
    /// Whether the main service has a state hash.
    pub(super) has_state_hashes: bool,
    /// Whether it has none before its first answer.
    pub(super) has_old_format: bool,
    /// See [`Scenario::only_invariant`](super::Scenario::only_invariant).
    pub(super) only_invariant: Option<String>,
    /// The index of a standby's service in `members`.
    pub(super) standby: Option<usize>,
    /// The executed client messages, by the number of their event.
    executed_messages: BTreeMap<u64, MessageId>,
    /// Ids of the timers that have fired, except negative ids, which are used again.
    fired_timers: BTreeSet<i64>,
    /// The open sessions by id, each with the time at which it was opened, in milliseconds.
    pub(super) open_sessions: BTreeMap<i64, i64>,
    /// Number of the last message of the service to itself.
    last_service_message: i64,
    /// State hash of the main service in each snapshot, by log position.
    snapshots: BTreeMap<i64, u64>,
    /// How many snapshots the main services of all members have written.
    pub(super) snapshots_written: u64,
    /// The progress of each member.
    pub(super) members: Vec<Progress>,
    /// The highest commit position of any member.
    pub(super) committed: i64,
    pub(super) phase: Phase,
    /// Answers to messages that were submitted after faults ended.
    pub(super) fresh_answers: u64,
    pub(super) totals: Totals,
    pub(super) violations: Vec<String>,
    /// The first bound of time that was missed. The run goes on, to show that the cluster recovers.
    pub(super) lateness: Option<String>,
    /// The last events of the run as text, a line each: starts, faults, elections.
    pub(super) history: VecDeque<String>,
    /// The present virtual time.
    pub(super) now: Nanos,
    /// Failures of services that scenarios inject.
    pub(super) service_faults: ServiceFaults,
    pub(super) service_times: ServiceTimes,
    pub(super) transfers: Transfers,
    /// State hash of the second service by log position.
    second_service_hashes: BTreeMap<i64, u64>,
    /// Hash of all applied events and all answers.
    hash: u64,
}

impl Oracle {
    pub(super) fn new(seed: u64, members: usize) -> Self {
        Self {
            contents: Contents::new(seed),
            events: Vec::new(),
            clients: Clients::new(seed),
            script: Script::default(),
            queries: Queries::default(),
            reports: BTreeMap::new(),
            has_reports: false,
            has_batches: false,
            principal: None,
            programs: Vec::new(),
            common_rules: 0,
            feed: None,
            keyed: None,
            keeps_few_keys: false,
            times: TimeLimits::default(),
            sales: None,
            has_state_hashes: false,
            has_old_format: false,
            only_invariant: None,
            standby: None,
            executed_messages: BTreeMap::new(),
            fired_timers: BTreeSet::new(),
            open_sessions: BTreeMap::new(),
            last_service_message: 0,
            snapshots: BTreeMap::new(),
            snapshots_written: 0,
            members: vec![Progress::default(); members],
            committed: 0,
            phase: Phase::Faults,
            fresh_answers: 0,
            totals: Totals::default(),
            violations: Vec::new(),
            lateness: None,
            history: VecDeque::new(),
            now: Nanos(0),
            service_faults: ServiceFaults::default(),
            service_times: ServiceTimes::default(),
            transfers: Transfers::default(),
            second_service_hashes: BTreeMap::new(),
            hash: 0,
        }
    }

    /// Records a violation. The run then fails, unless it is hostile.
    pub(super) fn fail(&mut self, violation: String) {
        self.violations.push(violation);
    }

    /// Records that the bound of the invariant `id` was missed.
    pub(super) fn note_lateness(&mut self, id: &str, text: &str) {
        if self.lateness.is_none() && self.only_invariant.as_ref().is_none_or(|only| only == id) {
            self.lateness = Some(format!("{id}: late: at {} ms: {text}", self.now.as_millis()));
        }
    }

    pub(super) fn first_violation(&mut self) -> Option<&String> {
        if let Some(id) = &self.only_invariant {
            self.violations.retain(|violation| super::names_invariant(violation, id));
        }
        self.violations.first()
    }

    /// Adds a line to the history, with the time in milliseconds.
    pub(super) fn log(&mut self, line: impl std::fmt::Display) {
        if self.history.len() >= HISTORY_LENGTH_MAX {
            self.history.pop_front();
        }
        let micros = self.now.0 / 1_000;
        self.history.push_back(format!("{:>6}.{:03} {line}", micros / 1_000, micros % 1_000));
    }

    /// Number of log events that at least one member has applied.
    pub(super) fn event_count(&self) -> u64 {
        self.events.len() as u64
    }

    /// Number of log events up to a position.
    pub(super) fn event_count_at(&self, position: i64) -> u64 {
        self.events.partition_point(|applied| applied.position <= position) as u64
    }

    /// The last event of the log that any member has applied.
    pub(super) fn last(&self) -> Option<&AppliedEvent> {
        self.events.last()
    }

    /// Whether event number `count` is committed, and results in this state hash.
    pub(super) fn is_committed_state(&self, count: u64, hash: u64) -> bool {
        let applied = self.events.get(as_index(count).wrapping_sub(1));
        applied.is_some_and(|applied| applied.hash == hash && applied.position <= self.committed)
    }

    /// A hash of all applied events and all answers.
    pub(super) const fn hash(&self) -> u64 {
        self.hash
    }

    /// The content of message `id`, which is the next one of a client.
    pub(super) fn next_content(&mut self, id: MessageId) -> Vec<u8> {
        let any_length = self.now < self.contents.any_length_until;
        self.clients.next_content(id, any_length)
    }

    /// The content of message `number` of the service to itself. The content has 8 bytes, or a
    /// random length if it is first requested before `Contents::any_length_until`.
    pub(super) fn service_message(&mut self, number: i64) -> Vec<u8> {
        self.contents.content((Purpose::Service, number.cast_unsigned()), 8, self.now)
    }

    /// The answer to the message that was event number `count`. It consists of `count` and the
    /// state hash, followed by filler bytes if a length above 16 bytes was drawn.
    pub(super) fn answer(&mut self, count: u64, hash: u64) -> Vec<u8> {
        let mut answer = self.contents.content((Purpose::Answer, count), 16, self.now);
        answer.resize(answer.len().max(16), 0);
        answer[..16].copy_from_slice([count, hash].map(u64::to_le_bytes).as_flattened());
        answer
    }

    /// Clears the progress of a member that starts or ends.
    pub(super) fn reset(&mut self, member: usize) {
        self.members[member] = Progress::default();
        self.service_times.release(member);
        self.script.echo_counts.remove(&member);
    }

    /// Called when the main service of a member has started. If `count` is above 0, the service has
    /// loaded a snapshot that was taken after `count` events, and this method checks its state.
    pub(super) fn on_started(&mut self, member: usize, count: u64, hash: u64) {
        // The last event before the snapshot; `None` without a snapshot.
        let last = as_index(count).checked_sub(1).and_then(|index| self.events.get(index)).copied();
        let expected = last.map(|applied| applied.hash);
        if count > 0 && expected != Some(hash) {
            self.fail(format!(
                "I-15: member {member} starts from a snapshot of {count} events with state hash \
                 {hash:x}, expected {expected:x?}"
            ));
        }
        self.totals.snapshot_restarts += u64::from(count > 0);
        let position = last.map_or(0, |applied| applied.position);
        self.members[member] =
            Progress { count, hash, position, count_at_start: count, has_started: true };
        self.log(format_args!("member {member}: service starts at {position}, event {count}"));
    }

    /// An instance that ends without an event may only have tried the snapshot of another member.
    /// Its position is not that of this member then, and `on_started` has checked its state.
    pub(super) fn on_terminated(&mut self, member: usize) {
        let progress = &mut self.members[member];
        progress.has_started &= progress.count > progress.count_at_start;
    }

    /// Called when a member's main service has applied event number `count`. Checks that all
    /// members apply the same events. `content` is the payload of a client message, otherwise
    /// empty.
    pub(super) fn on_applied(
        &mut self,
        member: usize,
        count: u64,
        applied: AppliedEvent,
        content: &[u8],
    ) {
        self.totals.standby_events += u64::from(self.standby == Some(member));
        self.service_times.on_applied(member, count, self.now);
        let progress = &mut self.members[member];
        if count != progress.count + 1 {
            let previous = progress.count;
            self.fail(format!("member {member} applies event {count} after event {previous}"));
        }
        let progress = &mut self.members[member];
        let AppliedEvent { position, hash, .. } = applied;
        *progress = Progress { count, hash, position, has_started: true, ..*progress };
        match self.events.get(as_index(count) - 1) {
            Some(expected) if *expected == applied => self.totals.applied_again += 1,
            Some(expected) => {
                let violation = format!(
                    "I-19: event {count} of member {member} is {applied:?}, not {expected:?}"
                );
                self.fail(violation);
            }
            None if count == self.event_count() + 1 => self.on_first_applied(applied, content),
            None => self.fail(format!("member {member} skips events before {count}")),
        }
    }

    fn on_first_applied(&mut self, applied: AppliedEvent, content: &[u8]) {
        if let Some(last) = self.events.last() {
            let is_ordered = applied.position > last.position && applied.time >= last.time;
            if !is_ordered {
                let violation =
                    format!("I-6: position or time is out of order: {last:?}, then {applied:?}");
                self.fail(violation);
            }
        }
        self.violations.extend(self.times.check_event(applied.time, self.now));
        let violation = match applied.event {
            Event::Message { client, .. } => match self.clients.on_executed(client, content) {
                Ok(id) => {
                    self.executed_messages.insert(self.event_count() + 1, id);
                    None
                }
                Err(violation) => Some(violation),
            },
            Event::Keyed(request) => self.on_keyed_executed(request, applied),
            Event::Scripted { is_numbered } => {
                self.script.executed.extend(is_numbered.then(|| content.to_vec()));
                None
            }
            Event::Timer { id, was_set } => {
                self.totals.timers += 1;
                self.totals.late_timers += u64::from(!was_set);
                let is_repeated = id >= 0 && !self.fired_timers.insert(id);
                is_repeated.then(|| format!("I-10: timer {id} fired twice"))
            }
            Event::Service { number } => {
                self.totals.service_messages += 1;
                self.last_service_message += 1;
                let expected = self.last_service_message;
                let describe = || format!("I-10: service message {number}, expected {expected}");
                (number != expected).then(describe)
            }
            Event::Opened { session } => {
                let is_new = self.open_sessions.insert(session, self.now.as_millis()).is_none();
                (!is_new).then(|| format!("I-18: session {session} opened twice"))
            }
            Event::Closed { session } => {
                self.log(format_args!("session {session} is closed"));
                let was_open = self.open_sessions.remove(&session).is_some();
                (!was_open).then(|| format!("I-18: session {session} closed without being open"))
            }
        };
        self.violations.extend(violation);
        self.add_to_hash(applied.hash);
        self.totals.applied += 1;
        self.events.push(applied);
    }

    pub(super) fn add_to_hash(&mut self, value: u64) {
        self.hash = (self.hash ^ value).wrapping_mul(0x0100_0000_01b3).rotate_left(23);
    }

    /// Called when a client has submitted its next message.
    pub(super) fn on_submitted(&mut self, client: i64, number: i64) {
        self.totals.submitted += 1;
        self.clients.on_submitted((client, number), self.now);
    }

    /// Records and checks an answer. It must contain the event number of the message and the state
    /// hash after that event.
    pub(super) fn on_answered(&mut self, id: i64, number: i64, is_fresh: bool, answer: &[u8]) {
        self.totals.acknowledged += 1;
        self.fresh_answers += u64::from(is_fresh);
        self.add_to_hash(id.cast_unsigned() ^ number.cast_unsigned());
        let (&[count, hash, ..], _) = answer.as_chunks::<8>() else {
            return self.fail(format!("client {id}: answer to {number} is too short: {answer:?}"));
        };
        let (count, hash) = (u64::from_le_bytes(count), u64::from_le_bytes(hash));
        self.queries.highest_seen = self.queries.highest_seen.max(count);
        if answer != self.answer(count, hash) {
            let length = answer.len();
            self.fail(format!("I-14: client {id}: answer to {number} is damaged, {length} bytes"));
        }
        // A damaged answer may name event 0, which does not exist.
        let applied = self.events.get(as_index(count).wrapping_sub(1)).copied();
        let is_for_message = self.executed_messages.get(&count) == Some(&(id, number));
        match applied {
            Some(applied) if is_for_message && applied.hash == hash => {
                if applied.position > self.committed {
                    let committed = self.committed;
                    self.fail(format!(
                        "I-9: {applied:?} was answered, but the commit position is {committed}"
                    ));
                }
            }
            _ => self.fail(format!(
                "client {id}: answer to {number} names event {count} and state hash {hash}, but \
                 that event is {applied:?}"
            )),
        }
        if !self.clients.on_answered((id, number)) {
            self.fail(format!("client {id}: message {number} was answered twice"));
        }
    }

    /// Called when a client process was killed. Its unanswered messages may have been executed or
    /// not.
    pub(super) fn on_client_killed(&mut self, client: i64) {
        self.clients.on_killed(client);
        self.queries.oldest_open = None;
    }

    /// Records a snapshot that a member's main service has written. Other members must save the
    /// same state at this log position.
    pub(super) fn on_snapshot_written(&mut self, member: usize, position: i64, hash: u64) {
        self.snapshots_written += 1;
        let expected = *self.snapshots.entry(position).or_insert(hash);
        if expected != hash {
            self.fail(format!(
                "I-15: member {member} saves state {hash:x} at {position}, another member saved \
                 {expected:x}"
            ));
        }
    }

    /// Records the state hash of a member's second service at a log position. Other members must
    /// have the same state there.
    pub(super) fn on_second_service_applied(&mut self, member: usize, position: i64, hash: u64) {
        let expected = *self.second_service_hashes.entry(position).or_insert(hash);
        if expected != hash {
            self.fail(format!(
                "I-19: the second service of member {member} has state {hash:x} at {position}, \
                 another member has {expected:x}"
            ));
        }
    }

    /// Number of unanswered messages of living clients.
    pub(super) fn unanswered(&self) -> u64 {
        self.clients.unanswered()
    }

    /// Number of reports that living clients have not received.
    pub(super) fn missing_reports(&self) -> usize {
        let living = self.reports.iter().filter(|(name, _)| self.clients.is_living(**name));
        living.map(|(_, reports)| reports.missing()).sum()
    }

    /// Checks at the end of a run that every acknowledged message was executed (I-9), and that
    /// there are no more sessions than clients (I-18).
    pub(super) fn check_end(&mut self, clients: usize) {
        if self.open_sessions.len() > clients {
            let sessions = &self.open_sessions;
            self.fail(format!("I-18: open sessions {sessions:?}, but only {clients} clients"));
        }
        self.violations.extend(self.clients.find_lost_messages());
    }
}

fn as_index(count: u64) -> usize {
    usize::try_from(count).unwrap_or(usize::MAX)
}
