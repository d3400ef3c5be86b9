//! The main service of the simulated cluster: a chain of hashes over all events of the log.
//!
//! The service's state consists of an event count, a hash, pending timers, counts of the messages
//! that it sends to itself, and the deduplication of client messages. The service reports every
//! event to the [`Oracle`], which compares the members. The id I-14 in error messages names an
//! invariant: see docs/internals/invariants.md, "Invariants".

mod state;

use std::sync::{Arc, Mutex};

use cluster_service::cluster::GaugeId;
use cluster_service::managed::Managed;
use cluster_service::{
    Admission, CloseReason, Cluster, ClusterSessionId, ClusteredService, Deduplication,
    DeduplicationLimits, Outbox, Query, QueryError, Role, SnapshotWriter, Step, TimerId,
};
use wire::cluster::rules::Signal;
use wire::numbered::envelope::Envelope;
use wire::numbered::{MARKED_HEADER_LENGTH, Marked, OpenEpoch, RequestHeader};

use self::state::State;
use super::contents::LONGEST_MESSAGE;
use super::idempotency::{KEY_TIME, KeyedRequest};
use super::oracle::{AppliedEvent, Event, Oracle};
use super::queries::BARRED_ANSWER;
use super::rules::Program;
use super::service_faults::SnapshotFault;
use super::shop::is_customer;
use crate::lock;

/// Limits of the deduplication. Both are above what the clients of a run need. Each client has at
/// most 16 unanswered messages.
const DEDUPLICATION_LIMITS: DeduplicationLimits = DeduplicationLimits { window: 64, clients: 256 };

/// Delay in milliseconds of the many timers that a scenario schedules at once.
const TIMER_BURST_DELAY_MS: i64 = 2_000;

/// The beginning of the snapshot records of the outbox.
pub(super) const OUTBOX_RECORD: &[u8] = b"outbox";

/// The main service of one member.
pub(super) struct HashChainService {
    member: usize,
    oracle: Arc<Mutex<Oracle>>,
    state: State,
    program: Option<Program>,
    deduplication: Deduplication,
    outbox: Outbox,
    gauge: Option<GaugeId>,
    /// At a start: number of timers that are still to be read from the snapshot.
    timers_left: usize,
    /// At a start: number of filler records that are still to be read from the snapshot. These
    /// records only make a snapshot longer.
    filler_records_left: u64,
    /// Records of the present snapshot that are still to be written, in reverse order; `None`
    /// between snapshots.
    ///
    /// Real services also keep such progress between calls, and reset it only after the last
    /// record. So the container must let a service write its last record even if the snapshot has
    /// failed. Otherwise the next snapshot would lack the first records.
    records_to_write: Option<Vec<Vec<u8>>>,
    /// At a start: whether the first record of the snapshot, the state, was read.
    is_restored: bool,
}

/// The id of one of three timers that client messages set, move and cancel again and again.
fn reused_timer_id(argument: u8) -> i64 {
    -1 - i64::from(argument % 3)
}

/// The hash of the chain in the first record of a snapshot.
pub(super) fn chain_hash_in(record: &[u8]) -> Option<u64> {
    State::decode(record).map(|(state, _)| state.hash)
}

impl HashChainService {
    pub(super) fn new(member: usize, oracle: Arc<Mutex<Oracle>>) -> Self {
        let program = lock(&oracle).next_program(member);
        Self {
            program,
            member,
            oracle,
            state: State::default(),
            deduplication: Deduplication::with_unmarked(DEDUPLICATION_LIMITS),
            outbox: Outbox::default(),
            gauge: None,
            timers_left: 0,
            filler_records_left: 0,
            records_to_write: None,
            is_restored: false,
        }
    }

    /// Adds an event to the hash chain and reports it to the oracle. `content` is the payload of a
    /// client message, otherwise empty.
    fn apply(&mut self, cluster: &mut Cluster<'_>, event: Event, content: &[u8]) {
        let state = &mut self.state;
        state.count += 1;
        let words = match event {
            Event::Message { client, number } => [1, client, number],
            Event::Scripted { is_numbered } => [6, i64::from(is_numbered), 0],
            Event::Keyed(_) => [7, 0, 0],
            Event::Service { number } => [2, number, 0],
            Event::Timer { id, was_set } => [3, id, i64::from(was_set)],
            Event::Opened { session } => [4, session, 0],
            Event::Closed { session } => [5, session, 0],
        };
        words.into_iter().for_each(|word| state.add_to_hash(word.cast_unsigned()));
        state.add_to_hash(cluster.position().0.cast_unsigned());
        state.add_to_hash(cluster.time().cast_unsigned());
        content.chunks(8).for_each(|part| {
            state.add_to_hash(part.iter().fold(0, |word, &byte| (word << 8) | u64::from(byte)));
        });
        cluster.sessions().iter().for_each(|session| state.add_to_hash(session.0.cast_unsigned()));
        state.add_to_hash(self.deduplication.state_hash());
        state.add_to_hash(self.outbox.state_hash());
        // A scenario can make the state of this member differ, to show that the test notices.
        if lock(&self.oracle).service_faults.diverges(self.member, state.count) {
            state.add_to_hash(self.member as u64);
        }
        let applied = AppliedEvent {
            event,
            position: cluster.position().0,
            time: cluster.time(),
            hash: state.hash,
            pending: state.pending(),
        };
        let count = state.count;
        if lock(&self.oracle).feed.is_some() {
            let _fits =
                cluster.emit(&[&state.summary(), &content[..content.len().min(40)]].concat());
        }
        if let Some(gauge) = self.gauge {
            cluster.set_gauge(gauge, count.cast_signed());
        }
        lock(&self.oracle).on_applied(self.member, count, applied, content);
    }

    /// Schedules and cancels timers, and sends messages of the service to itself. What happens
    /// depends on the first two bytes of a client message. A scenario can add a burst of timers.
    fn run_commands(&mut self, cluster: &mut Cluster<'_>, content: &[u8]) {
        let burst = lock(&self.oracle).service_faults.extra_timers(self.member, self.state.count);
        for _ in 0..burst {
            self.schedule_new_timer(cluster, TIMER_BURST_DELAY_MS);
        }
        let (Some(&command), Some(&argument)) = (content.first(), content.get(1)) else { return };
        match command % 16 {
            0 | 1 => {
                self.schedule_new_timer(cluster, i64::from(argument) * 8);
            }
            2 | 3 => {
                self.state.sent += 1;
                let message = lock(&self.oracle).service_message(self.state.sent);
                if let Err(error) = cluster.offer(&message) {
                    self.fail(cluster, &error.to_string());
                }
            }
            4 => {
                if let Some((id, _)) = self.state.timers.pop_last() {
                    cluster.cancel_timer(TimerId(id));
                }
            }
            5 | 6 => self.set_timer(cluster, reused_timer_id(argument), i64::from(argument) * 8),
            7 if self.state.timers.remove(&reused_timer_id(argument)).is_some() => {
                cluster.cancel_timer(TimerId(reused_timer_id(argument)));
            }
            _ => {}
        }
    }

    /// At some events, sends two messages that exceed the maximum length: one to the service
    /// itself, and one as an answer to a client. Both must be refused without any other effect.
    fn send_oversized_messages(&self, cluster: &mut Cluster<'_>, session: ClusterSessionId) {
        let mut oracle = lock(&self.oracle);
        let now = oracle.now;
        if !oracle.contents.is_oversized_message_due(self.state.count, now) {
            return;
        }
        drop(oracle);
        let message = vec![7; 2 * LONGEST_MESSAGE + 100 + (self.state.hash % 20_000) as usize];
        if cluster.offer(&message).is_ok() {
            lock(&self.oracle).fail("a service message above the limit was accepted".to_string());
        }
        if cluster.role() == Role::Leader && cluster.send(session, &message).is_ok() {
            let length = message.len();
            lock(&self.oracle).fail(format!("an answer above the limit was sent: {length} bytes"));
        }
    }

    /// Answers a message without a number: see [`Fixture::scripted`].
    ///
    /// [`Fixture::scripted`]: super::fixture::Fixture::scripted
    fn echo(&mut self, cluster: &mut Cluster<'_>, session: ClusterSessionId, message: &[u8]) {
        let length = message.strip_prefix(b"offer ").and_then(|it| str::from_utf8(it).ok());
        if let Some(length) = length.and_then(|text| text.parse::<usize>().ok()) {
            let (number, fits) = (self.state.sent + 1, length <= cluster.longest_message());
            lock(&self.oracle).contents.set_service_length(number.cast_unsigned(), length);
            let offered = lock(&self.oracle).service_message(number);
            if cluster.try_offer(&offered).is_ok() != fits {
                self.fail(cluster, &format!("the limit is wrong for a message of {length} bytes"));
            }
            self.state.sent += i64::from(fits);
        }
        self.state.echoes += 1;
        self.apply(cluster, Event::Scripted { is_numbered: false }, message);
        self.show_echoes();
        let count = self.state.echoes + self.state.received;
        let _ = cluster.send(session, &[&count.to_le_bytes(), message].concat());
    }

    fn show_echoes(&self) {
        lock(&self.oracle)
            .script
            .echo_counts
            .insert(self.member, self.state.echoes.cast_unsigned());
    }

    /// After one message in four, sends the client a report with the state.
    fn send_report(&mut self, cluster: &mut Cluster<'_>, name: i64) {
        if !self.state.hash.is_multiple_of(4) || !lock(&self.oracle).has_reports {
            return;
        }
        let report = self.state.summary();
        match self.outbox.send(cluster, name, &report) {
            Ok(number) => lock(&self.oracle).on_report_sent(name, number, &report),
            Err(error) => self.fail(cluster, &format!("I-32: {error}")),
        }
    }

    fn schedule_new_timer(&mut self, cluster: &mut Cluster<'_>, delay: i64) {
        let id = self.state.next_timer;
        self.state.next_timer += 1;
        self.set_timer(cluster, id, delay);
    }

    fn set_timer(&mut self, cluster: &mut Cluster<'_>, id: i64, delay: i64) {
        let deadline = cluster.time() + delay;
        self.state.timers.insert(id, deadline);
        cluster.schedule_timer(TimerId(id), deadline);
    }

    /// All records of a snapshot, in reverse order, so that the next ones can be taken from the
    /// end.
    fn records(&self) -> Vec<Vec<u8>> {
        let mut records = self.state.encode();
        let mut oracle = lock(&self.oracle);
        let (count, now) = (self.state.count, oracle.now);
        // The record with the highest index is written first, because `filler_records_left` counts
        // down when the records are read.
        let fillers = (0..oracle.contents.filler_record_count(count, now)).rev();
        records.extend(fillers.map(|index| oracle.contents.filler_record(count, index, now)));
        records.extend(self.deduplication.records());
        records.extend(self.outbox.records_after(&[]).map(|it| [OUTBOX_RECORD, &it].concat()));
        records.reverse();
        records
    }

    fn on_record(&self) {
        let oracle = &mut *lock(&self.oracle);
        oracle.service_times.on_record(self.member, oracle.now);
    }

    /// Reports a violation to the oracle and ends the service.
    fn fail(&self, cluster: &mut Cluster<'_>, violation: &str) {
        lock(&self.oracle).fail(format!("member {}: {violation}", self.member));
        cluster.fail(violation);
    }
}

/// An instance whose start has failed gets no `on_terminate`.
impl Drop for HashChainService {
    fn drop(&mut self) {
        if self.gauge.is_some() {
            lock(&self.oracle).on_terminated(self.member);
        }
    }
}

impl ClusteredService for HashChainService {
    /// Reads the records in the order in which they were written: state, timers, filler records,
    /// deduplication, outbox.
    fn on_snapshot(&mut self, cluster: &mut Cluster<'_>, message: &[u8]) {
        self.on_record();
        if self.timers_left > 0 {
            let added = self.state.add_timers(message);
            match added.and_then(|added| self.timers_left.checked_sub(added)) {
                Some(left) => self.timers_left = left,
                None => self.fail(cluster, "timers of the snapshot are damaged"),
            }
            return;
        }
        if self.filler_records_left > 0 {
            self.filler_records_left -= 1;
            let mut oracle = lock(&self.oracle);
            let now = oracle.now;
            let expected =
                oracle.contents.filler_record(self.state.count, self.filler_records_left, now);
            drop(oracle);
            if message != expected {
                self.fail(cluster, "I-14: a record of the snapshot is damaged");
            }
            return;
        }
        if self.is_restored {
            let restored = match message.strip_prefix(OUTBOX_RECORD) {
                Some(record) => self.outbox.restore(record).map_err(|it| it.to_string()),
                None => self.deduplication.restore(message).map_err(|it| it.to_string()),
            };
            if let Err(error) = restored {
                self.fail(cluster, &format!("snapshot: {error}"));
            }
            return;
        }
        self.is_restored = true;
        match State::decode(message) {
            Some((state, timers)) => {
                (self.state, self.timers_left) = (state, timers);
                let mut oracle = lock(&self.oracle);
                let now = oracle.now;
                self.filler_records_left =
                    oracle.contents.filler_record_count(self.state.count, now);
            }
            None => self.fail(cluster, "the snapshot does not begin with the state"),
        }
    }

    fn accepts_batches(&self) -> bool {
        lock(&self.oracle).has_batches
    }

    fn new_instance(&self) -> Option<Box<dyn ClusteredService>> {
        if lock(&self.oracle).script.lacks_new_instance {
            return None;
        }
        lock(&self.oracle).reset(self.member);
        Some(Box::new(Self::new(self.member, Arc::clone(&self.oracle))))
    }

    fn on_start(&mut self, cluster: &mut Cluster<'_>) {
        self.gauge = Some(cluster.add_gauge(1_000, "events applied"));
        self.deduplication.set_key_limits(KEY_TIME, lock(&self.oracle).key_bytes());
        cluster_service::library::set_feed_file_length(cluster, super::feed::FILE_LENGTH);
        lock(&self.oracle).on_started(self.member, self.state.count, self.state.hash);
        self.show_echoes();
    }

    fn on_session_open(&mut self, cluster: &mut Cluster<'_>, session: ClusterSessionId) {
        lock(&self.oracle).check_principal(cluster.principal(session));
        self.apply(cluster, Event::Opened { session: session.0 }, &[]);
    }

    fn on_session_message(
        &mut self,
        cluster: &mut Cluster<'_>,
        session: Option<ClusterSessionId>,
        message: &[u8],
    ) {
        let Some(session) = session else {
            self.state.received += 1;
            let number = self.state.received;
            if message != lock(&self.oracle).service_message(number) {
                let violation =
                    format!("I-14: bad service message {number}, {} bytes", message.len());
                return self.fail(cluster, &violation);
            }
            return self.apply(cluster, Event::Service { number }, &[]);
        };
        if is_customer(cluster, session) || self.outbox.on_message(cluster, session, message) {
            return;
        }
        let is_scripted = lock(&self.oracle).script.is_enabled;
        let is_numbered = || {
            Marked::<RequestHeader>::decode(message).is_some()
                || OpenEpoch::decode(message).is_some()
        };
        if is_scripted && !is_numbered() {
            return self.echo(cluster, session, message);
        }
        let is_keyed = message.get(MARKED_HEADER_LENGTH..).and_then(Envelope::decode).is_some();
        let admission = if lock(&self.oracle).keyed.is_some() {
            self.deduplication.admit_from(cluster, session, message)
        } else {
            self.deduplication.admit_in(cluster, message)
        };
        match admission {
            Admission::Execute { header, payload } if is_keyed => {
                let Some(request) = KeyedRequest::decode(payload, self.deduplication.caller())
                else {
                    return self.fail(cluster, "I-49: a request has another caller");
                };
                self.apply(cluster, Event::Keyed(request), payload);
                let answer = self.deduplication.answer(header, &self.state.summary());
                let _ = cluster.send(session, answer);
            }
            Admission::Execute { header, payload }
                if is_scripted && !lock(&self.oracle).clients.is_registered(header.client) =>
            {
                self.apply(cluster, Event::Scripted { is_numbered: true }, payload);
                let _ = cluster.send(session, b"a report");
                let _ = cluster.send(session, self.deduplication.answer(header, payload));
            }
            Admission::Execute { header, payload } => {
                if lock(&self.oracle).service_faults.is_poisoned(self.member, self.state.count) {
                    return cluster.fail("a message that this service cannot apply");
                }
                let event = Event::Message { client: header.client, number: header.number };
                self.run_commands(cluster, payload);
                self.apply(cluster, event, payload);
                self.send_oversized_messages(cluster, session);
                self.send_report(cluster, header.client);
                let answer = lock(&self.oracle).answer(self.state.count, self.state.hash);
                let answer = self.deduplication.answer(header, &answer);
                let _ = cluster.send(session, answer);
            }
            Admission::Reply(answer) => {
                let _ = cluster.send(session, answer);
            }
            Admission::Ignore => {}
        }
    }

    fn on_session_close(
        &mut self,
        cluster: &mut Cluster<'_>,
        session: ClusterSessionId,
        _reason: CloseReason,
    ) {
        self.apply(cluster, Event::Closed { session: session.0 }, &[]);
    }

    fn as_managed(&mut self) -> Option<&mut dyn Managed> {
        Some(self.program.as_mut()?)
    }

    fn on_signal(&mut self, _: &mut Cluster<'_>, signal: Signal) {
        self.program.iter_mut().for_each(|it| lock(&self.oracle).on_signal(it, signal));
    }

    fn on_timer(&mut self, cluster: &mut Cluster<'_>, timer: TimerId) {
        let (id, time) = (timer.0, cluster.time());
        let deadline = self.state.timers.get(&id).copied();
        let was_set = deadline.is_some_and(|deadline| deadline <= time);
        if was_set {
            self.state.timers.remove(&id);
        } else if deadline.is_some() && id >= 0 {
            // Only the timers of `reused_timer_id` are moved, and their ids are negative.
            return self.fail(cluster, &format!("timer {id} fired early"));
        }
        // If `was_set` is false, this event was already in the log when the service cancelled or
        // moved the timer.
        self.apply(cluster, Event::Timer { id, was_set }, &[]);
    }

    /// An empty query reads the state. Scenarios send the other ones.
    fn query(&self, query: &Query<'_>, answer: &mut Vec<u8>) -> Result<(), QueryError> {
        let (mut oracle, member) = (lock(&self.oracle), self.member);
        oracle.on_query(member);
        match query.message() {
            // The member must keep this answer from the client.
            _ if oracle.queries.barred_members.contains(&member) => answer.extend(BARRED_ANSWER),
            _ if oracle.queries.unsupported_by.contains(&member) => {
                return Err(QueryError::Unsupported);
            }
            b"" => answer.extend(self.state.summary()),
            &[super::queries::SLOW, tenths] => {
                oracle.run_slow_query(member, tenths);
                answer.extend(self.state.summary());
            }
            b"principal" => answer.extend(query.principal()),
            b"too much" => answer.resize(1 << 20, 0),
            b"refuse" => return Err(QueryError::Refused("no such account".to_string())),
            b"panic" => std::panic::resume_unwind(Box::new("a panic in query")),
            other => answer.extend(other),
        }
        Ok(())
    }

    fn accepts_callers(&self) -> bool {
        let oracle = lock(&self.oracle);
        oracle.keyed.is_some() && !oracle.has_old_format
    }

    fn state_hash(&self) -> Option<u64> {
        let oracle = lock(&self.oracle);
        let differs = oracle.service_faults.other_states.contains(&self.member);
        let offset = if differs { 1 + self.member as u64 } else { 0 };
        let is_early = oracle.has_old_format && oracle.totals.acknowledged == 0;
        (oracle.has_state_hashes && !is_early)
            .then_some(self.state.hash ^ self.outbox.state_hash() ^ offset)
    }

    fn abandon_snapshot(&mut self) -> bool {
        self.records_to_write.take_if(|_| lock(&self.oracle).script.abandons_snapshots).is_some()
    }

    fn take_snapshot(
        &mut self,
        cluster: &mut Cluster<'_>,
        writer: &mut SnapshotWriter<'_>,
    ) -> Step {
        let mut records = self.records_to_write.take().unwrap_or_else(|| self.records());
        // A few records per call, so that a snapshot takes several calls.
        for message in records.split_off(records.len().saturating_sub(6)).into_iter().rev() {
            writer.write(&message);
            self.on_record();
        }
        if !records.is_empty() {
            self.records_to_write = Some(records);
            let fault = lock(&self.oracle).service_faults.take_snapshot_fault(self.member);
            match fault {
                Some(SnapshotFault::ServiceFails) => {
                    cluster.fail("this service cannot write its state")
                }
                // Uses `resume_unwind`, because the messages of `panic!` would fill the output of a
                // run over many seeds.
                Some(SnapshotFault::ServicePanics) => {
                    std::panic::resume_unwind(Box::new("a panic in take_snapshot"));
                }
                _ => {}
            }
            return Step::More;
        }
        let position = cluster.position().0;
        lock(&self.oracle).on_snapshot_written(self.member, position, self.state.hash);
        Step::Done
    }
}

#[cfg(test)]
mod tests {
    use cluster_service::testing::TestCluster;

    use super::*;
    use crate::cluster::oracle::Progress;

    const CLIENT: i64 = 77;

    fn oracle() -> Arc<Mutex<Oracle>> {
        let (seed, members) = (5, 2);
        let mut oracle = Oracle::new(seed, members);
        oracle.clients.register(CLIENT, CLIENT);
        Arc::new(Mutex::new(oracle))
    }

    fn request(oracle: &Mutex<Oracle>, number: i64) -> Vec<u8> {
        let header = RequestHeader { client: CLIENT, number, acknowledged: 0 };
        let mut oracle = lock(oracle);
        oracle.on_submitted(CLIENT, number);
        [&header.encode()[..], &oracle.next_content((CLIENT, number))].concat()
    }

    #[test]
    fn two_members_that_apply_one_log_agree() {
        let oracle = oracle();
        let mut members =
            [0, 1].map(|member| TestCluster::new(HashChainService::new(member, oracle.clone())));
        for member in &mut members {
            member.open(1);
            for number in 1..=40 {
                let message = request(&oracle, number);
                member.message(1, &message);
                // Sends the message again. The service must not execute this duplicate.
                member.message(1, &message);
            }
            member.time += 10_000;
            member.fire_timers();
            member.deliver_offered();
        }
        let oracle = lock(&oracle);
        assert_eq!(oracle.violations, [""; 0]);
        assert!(oracle.totals.timers > 0 && oracle.totals.service_messages > 0);
        assert_eq!(oracle.totals.applied, oracle.totals.applied_again);
        assert_eq!(oracle.members[0], oracle.members[1]);
    }

    #[test]
    fn a_member_restored_from_a_snapshot_has_the_same_state_as_the_writer() {
        let oracle = oracle();
        let mut first = TestCluster::new(HashChainService::new(0, oracle.clone()));
        first.open(1);
        (1..=40).for_each(|number| first.message(1, &request(&oracle, number)));
        let snapshot = first.snapshot();
        let chain = HashChainService::new(1, oracle.clone());
        let mut second = TestCluster::restore(chain, &snapshot, first.position());
        let members = lock(&oracle).members.clone();
        assert_eq!(Progress { count_at_start: members[0].count, ..members[0] }, members[1]);
        assert_eq!(lock(&oracle).totals.snapshot_restarts, 1);
        // The oracle compares the state in this snapshot with that in the first one.
        drop(second.snapshot());
        assert_eq!(lock(&oracle).violations, [""; 0]);
    }

    #[test]
    fn a_member_that_misses_a_message_is_detected() {
        let oracle = oracle();
        let mut members =
            [0, 1].map(|member| TestCluster::new(HashChainService::new(member, oracle.clone())));
        members.iter_mut().for_each(|member| member.open(1));
        (1..=3).for_each(|number| members[0].message(1, &request(&oracle, number)));
        members[1].message(1, &request(&oracle, 1));
        // The service refuses message 3, because it has not executed message 2 yet. It then
        // executes message 2 at a later log position than the first member did, which the oracle
        // notices.
        members[1].message(1, &request(&oracle, 3));
        members[1].message(1, &request(&oracle, 2));
        assert!(!lock(&oracle).violations.is_empty());
    }
}
