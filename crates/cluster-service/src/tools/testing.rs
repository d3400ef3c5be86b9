//! [`TestCluster`]: runs a service without a cluster, for tests.

use std::collections::BTreeMap;

use runtime::{Now, Work};
use wire::cluster::service::ToModule;
use wire::cluster::{CloseReason, Role, TimeUnit};
use wire::position::Position;

use super::trace::LogEvent;
use crate::interface::cluster::{Cluster, Egress, Event, Gauges, SendError};
use crate::interface::message_claim::MessageClaim;
use crate::interface::requests::Requests;
use crate::interface::service::{ClusterSessionId, ClusteredService, LeadershipTerm, TimerId};
use crate::interface::tail::Tail;
use crate::snapshot::{PendingSnapshot, SnapshotWriter, Step};

/// Calls a service as a container on the leader would, and records what the service does.
/// docs/bytes/testing.md ("Testing without a cluster") has an example, and lists the differences
/// from a real cluster.
pub struct TestCluster<S> {
    /// The service under test.
    pub service: S,
    /// Time of the next events. Tests set it.
    pub time: i64,
    /// The unit of that time and of deadlines; milliseconds by default.
    pub time_unit: TimeUnit,
    /// Messages that the service sent to clients, oldest first.
    pub sent: Vec<(ClusterSessionId, Vec<u8>)>,
    /// Deadlines of the timers that are set, by timer id. See
    /// [`TestCluster::fire_timers`].
    pub timers: BTreeMap<i64, i64>,
    /// Messages that the service offered to the cluster, until [`TestCluster::deliver_offered`]
    /// delivers them.
    pub offered: Vec<Vec<u8>>,
    /// The events that the service has emitted.
    pub events: Vec<Vec<u8>>,
    /// Sessions that the service asked to close. They stay open until [`TestCluster::close`].
    pub closing: Vec<ClusterSessionId>,
    /// Why the service failed, if it did. A service that has failed is not called any more, as in a
    /// container.
    pub failure: Option<String>,
    /// The principal of all sessions; empty by default. Tests set it.
    pub principal: String,
    position: i64,
    sessions: Vec<ClusterSessionId>,
    gauges: Gauges,
}

/// Accepts all messages to open sessions, and stores them.
struct Recorder<'a> {
    sessions: &'a [ClusterSessionId],
    principal: &'a str,
    sent: &'a mut Vec<(ClusterSessionId, Vec<u8>)>,
}

impl Egress for Recorder<'_> {
    fn send(&mut self, session: ClusterSessionId, parts: &[&[u8]]) -> Result<(), SendError> {
        if !self.sessions.contains(&session) {
            return Err(SendError::UnknownSession(session));
        }
        self.sent.push((session, parts.concat()));
        Ok(())
    }

    fn try_claim(
        &mut self,
        session: ClusterSessionId,
        length: usize,
    ) -> Result<MessageClaim<'_>, SendError> {
        if !self.sessions.contains(&session) {
            return Err(SendError::UnknownSession(session));
        }
        Ok(MessageClaim::in_list(self.sent, session, length))
    }

    fn sessions(&self) -> &[ClusterSessionId] {
        self.sessions
    }

    fn principal(&self, session: ClusterSessionId) -> Option<&[u8]> {
        self.sessions.contains(&session).then_some(self.principal.as_bytes())
    }
}

impl<S: ClusteredService> TestCluster<S> {
    /// Starts a service with an empty log.
    pub fn new(service: S) -> Self {
        let mut cluster = Self::unstarted(service);
        cluster.call(|service, cluster| service.on_start(cluster));
        cluster
    }

    /// Starts a service from the messages of a snapshot that was taken at `position`. Opens no
    /// sessions and sets no timers, unlike a real cluster.
    pub fn restore(service: S, snapshot: &[Vec<u8>], position: Position) -> Self {
        let mut cluster = Self::unstarted(service);
        cluster.position = position.0;
        for message in snapshot {
            cluster.call(|service, cluster| service.on_snapshot(cluster, message));
        }
        cluster.call(|service, cluster| service.on_start(cluster));
        cluster
    }

    fn unstarted(service: S) -> Self {
        Self {
            service,
            time: 0,
            time_unit: TimeUnit::Millis,
            sent: Vec::new(),
            timers: BTreeMap::new(),
            offered: Vec::new(),
            events: Vec::new(),
            closing: Vec::new(),
            failure: None,
            principal: String::new(),
            position: 0,
            sessions: Vec::new(),
            gauges: Gauges::default(),
        }
    }

    /// Current position of the log.
    #[must_use]
    pub fn position(&self) -> Position {
        Position(self.position)
    }

    /// The value of the gauge with this label; `None` if the service has not added it.
    #[must_use]
    pub fn gauge(&self, label: &str) -> Option<i64> {
        self.gauges.iter().find(|(_, name, _)| *name == label).map(|(_, _, value)| value)
    }

    /// Opens a session, and informs the service.
    pub fn open(&mut self, session: i64) {
        let session = ClusterSessionId(session);
        self.sessions.push(session);
        self.sessions.sort_unstable();
        self.append(|service, cluster| service.on_session_open(cluster, session));
    }

    /// Closes a session, and informs the service.
    pub fn close(&mut self, session: i64, reason: CloseReason) {
        let session = ClusterSessionId(session);
        self.sessions.retain(|&open| open != session);
        self.append(|service, cluster| service.on_session_close(cluster, session, reason));
    }

    /// Delivers a client's message. Unlike a container, delivers it even if the session is closed.
    pub fn message(&mut self, session: i64, message: &[u8]) {
        let session = Some(ClusterSessionId(session));
        self.append(|service, cluster| service.on_session_message(cluster, session, message));
    }

    /// Delivers the messages that the service offered to the cluster.
    pub fn deliver_offered(&mut self) {
        for message in std::mem::take(&mut self.offered) {
            self.append(|service, cluster| service.on_session_message(cluster, None, &message));
        }
    }

    /// Fires the timers whose deadlines are at most [`TestCluster::time`], in order of deadline and
    /// id. Timers that the service sets or moves meanwhile wait for the next call, and timers that
    /// it cancels do not fire.
    pub fn fire_timers(&mut self) {
        let mut due: Vec<(i64, i64)> = self
            .timers
            .iter()
            .filter(|&(_, &deadline)| deadline <= self.time)
            .map(|(&id, &deadline)| (deadline, id))
            .collect();
        due.sort_unstable();
        for (deadline, id) in due {
            if self.timers.get(&id) != Some(&deadline) {
                continue;
            }
            self.timers.remove(&id);
            self.append(|service, cluster| {
                LogEvent::of_timer(TimerId(id)).deliver(service, cluster);
            });
        }
    }

    /// Begins a leadership term, and informs the service.
    pub fn begin_term(&mut self, term: &LeadershipTerm) {
        self.append(|service, cluster| service.on_new_leadership_term(cluster, term));
    }

    /// Lets the service do background work once. Unlike in a container, the service does not fail
    /// if it makes requests to the cluster during that work, such as setting a timer. Returns
    /// [`Work::NONE`] if the service had failed before.
    pub fn do_background_work(&mut self, now: Now) -> Work {
        let mut work = Work::NONE;
        self.call(|service, cluster| work = service.do_background_work(cluster, now));
        work
    }

    /// Takes a whole snapshot; returns the messages that the service wrote.
    pub fn snapshot(&mut self) -> Vec<Vec<u8>> {
        let (mut messages, mut pending) = (Vec::new(), PendingSnapshot::default());
        while self.snapshot_step(&mut pending) == Step::More {
            pending.drain(|message| {
                messages.push(message.to_vec());
                true
            });
        }
        messages.extend(pending.messages().map(<[u8]>::to_vec));
        messages
    }

    /// Lets the service write the next part of a snapshot, as a container does in one duty cycle.
    /// Use [`PendingSnapshot::drain`] to take the messages before the next call. Returns
    /// [`Step::Done`] if the service had failed before.
    ///
    /// # Panics
    /// The service [makes the snapshot fail](SnapshotWriter::fail).
    pub fn snapshot_step(&mut self, pending: &mut PendingSnapshot) -> Step {
        let mut step = Step::Done;
        self.call(|service, cluster| {
            step = service.take_snapshot(cluster, &mut SnapshotWriter::new(pending));
        });
        if let Some(cause) = pending.failure.take() {
            panic!("the snapshot has failed: {cause}");
        }
        step
    }

    /// Appends an event of 64 bytes to the log: the position grows, then the service is called.
    fn append(&mut self, call: impl FnOnce(&mut S, &mut Cluster<'_>)) {
        self.position += 64;
        self.call(call);
    }

    /// Calls the service, unless it has failed.
    fn call(&mut self, call: impl FnOnce(&mut S, &mut Cluster<'_>)) {
        let mut call = Some(call);
        self.call_once(&mut |service, cluster| {
            if let Some(call) = call.take() {
                call(service, cluster);
            }
        });
    }

    /// Not generic over the call, so that it is compiled once for each service.
    fn call_once(&mut self, call: &mut dyn FnMut(&mut S, &mut Cluster<'_>)) {
        if self.failure.is_some() {
            return;
        }
        let event = Event {
            time: self.time,
            time_unit: self.time_unit,
            position: Position(self.position),
            leadership_term_id: 0,
            role: Role::Leader,
            member_id: 0,
            service_id: 0,
        };
        let mut requests = Requests::default();
        let mut egress =
            Recorder { sessions: &self.sessions, principal: &self.principal, sent: &mut self.sent };
        let (gauges, mut tail) = (&mut self.gauges, Tail::default());
        let mut cluster =
            Cluster::new(&event, &mut requests, &mut egress, gauges, &mut self.failure)
                .with_tail(Some(&mut tail));
        call(&mut self.service, &mut cluster);
        self.events.extend(tail.events().map(<[u8]>::to_vec));
        requests.drain(|message, _| {
            self.on_request(message);
            true
        });
    }

    fn on_request(&mut self, message: &[u8]) {
        match ToModule::decode(message) {
            Ok(Some(ToModule::ScheduleTimer(request))) => {
                self.timers.insert(request.correlation_id, request.deadline);
            }
            Ok(Some(ToModule::CancelTimer(request))) => {
                self.timers.remove(&request.correlation_id);
            }
            Ok(Some(ToModule::CloseSession(request))) => {
                self.closing.push(ClusterSessionId(request.cluster_session_id));
            }
            Ok(Some(ToModule::SessionMessageHeader(_))) => {
                let payload = wire::cluster::ingress::SessionMessageHeader::payload(message);
                self.offered.push(payload.to_vec());
            }
            other => panic!("unexpected request from the service: {other:?}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use wire::position::SessionId;

    use super::*;

    /// Counts messages, and makes every kind of request that a service can make.
    #[derive(Default)]
    struct Counter {
        count: i64,
        gauge: Option<crate::interface::cluster::GaugeId>,
    }

    impl ClusteredService for Counter {
        fn on_snapshot(&mut self, cluster: &mut Cluster<'_>, message: &[u8]) {
            match message.try_into() {
                Ok(bytes) => self.count = i64::from_le_bytes(bytes),
                Err(_) => cluster.fail("not a count"),
            }
        }

        fn on_start(&mut self, cluster: &mut Cluster<'_>) {
            self.gauge = Some(cluster.add_gauge(1_000, "count"));
        }

        fn on_session_message(
            &mut self,
            cluster: &mut Cluster<'_>,
            session: Option<ClusterSessionId>,
            message: &[u8],
        ) {
            self.count += 1;
            if let Some(gauge) = self.gauge {
                cluster.set_gauge(gauge, self.count);
            }
            let Some(session) = session else { return };
            match message {
                b"timer" => cluster.schedule_timer(TimerId(7), cluster.time() + 10),
                b"cancel" => cluster.cancel_timer(TimerId(7)),
                b"offer" => cluster.offer(b"to all").unwrap(),
                b"close" => cluster.close_session(session),
                b"claim" => {
                    let mut claim = cluster.try_claim(session, 8).unwrap();
                    claim.write(0, &self.count.to_le_bytes());
                    claim.commit();
                }
                _ => drop(cluster.send(session, &self.count.to_le_bytes())),
            }
        }

        fn on_timer(&mut self, _cluster: &mut Cluster<'_>, timer: TimerId) {
            self.count += timer.0 * 100;
        }

        fn on_new_leadership_term(&mut self, _: &mut Cluster<'_>, term: &LeadershipTerm) {
            self.count += term.id * 10_000;
        }

        fn do_background_work(&mut self, cluster: &mut Cluster<'_>, now: Now) -> Work {
            let _ = cluster.send(ClusterSessionId(1), b"heartbeat");
            Work::done(1).due(now.mono)
        }

        fn take_snapshot(
            &mut self,
            _cluster: &mut Cluster<'_>,
            writer: &mut SnapshotWriter<'_>,
        ) -> Step {
            writer.write(&self.count.to_le_bytes());
            Step::Done
        }
    }

    fn started() -> TestCluster<Counter> {
        let mut cluster = TestCluster::new(Counter::default());
        cluster.open(1);
        cluster
    }

    #[test]
    fn replies_go_to_open_sessions_only() {
        let mut cluster = started();
        cluster.message(1, b"count");
        cluster.close(1, CloseReason::ClientAction);
        cluster.message(1, b"count");
        assert_eq!(cluster.sent, [(ClusterSessionId(1), 1_i64.to_le_bytes().to_vec())]);
        assert_eq!(cluster.gauge("count"), Some(2));
    }

    #[test]
    fn claims_and_background_work_send_to_clients() {
        let mut cluster = started();
        cluster.message(1, b"claim");
        let now = Now::default();
        assert_eq!(cluster.do_background_work(now), Work::done(1).due(now.mono));
        let messages: Vec<&[u8]> = cluster.sent.iter().map(|(_, message)| &message[..]).collect();
        assert_eq!(messages, [&1_i64.to_le_bytes()[..], b"heartbeat"]);
    }

    #[test]
    fn a_new_leadership_term_is_an_event_of_the_log() {
        let mut cluster = started();
        let before = cluster.position();
        cluster.begin_term(&LeadershipTerm {
            id: 3,
            base_position: before,
            leader_member_id: 2,
            log_session_id: SessionId(7),
            app_version: 1,
        });
        assert_eq!(cluster.service.count, 30_000);
        assert!(cluster.position() > before);
    }

    #[test]
    fn timers_fire_once_when_due_unless_cancelled() {
        let mut cluster = started();
        cluster.message(1, b"timer");
        cluster.fire_timers();
        assert_eq!(cluster.service.count, 1);
        cluster.time = 10;
        cluster.fire_timers();
        cluster.fire_timers();
        assert_eq!(cluster.service.count, 701);
        cluster.message(1, b"timer");
        cluster.message(1, b"cancel");
        cluster.time = 100;
        cluster.fire_timers();
        assert_eq!(cluster.service.count, 703);
    }

    /// Each message sets the timers 1 to 3. Timer 1 moves timer 2, and cancels timer 3.
    #[derive(Default)]
    struct Timers {
        fired: Vec<i64>,
    }

    impl ClusteredService for Timers {
        fn on_snapshot(&mut self, _cluster: &mut Cluster<'_>, _message: &[u8]) {}

        fn on_session_message(
            &mut self,
            cluster: &mut Cluster<'_>,
            _session: Option<ClusterSessionId>,
            _message: &[u8],
        ) {
            (1..=3).for_each(|id| cluster.schedule_timer(TimerId(id), 10));
        }

        fn on_timer(&mut self, cluster: &mut Cluster<'_>, timer: TimerId) {
            self.fired.push(timer.0);
            if timer == TimerId(1) {
                cluster.schedule_timer(TimerId(2), 50);
                cluster.cancel_timer(TimerId(3));
            }
        }

        fn take_snapshot(
            &mut self,
            _cluster: &mut Cluster<'_>,
            _writer: &mut SnapshotWriter<'_>,
        ) -> Step {
            Step::Done
        }
    }

    #[test]
    fn a_timer_moved_or_cancelled_in_on_timer_does_not_fire_at_its_old_deadline() {
        let mut cluster = TestCluster::new(Timers::default());
        cluster.open(1);
        cluster.message(1, b"");
        cluster.time = 10;
        cluster.fire_timers();
        assert_eq!((&cluster.service.fired[..], cluster.timers.get(&2)), (&[1][..], Some(&50)));
        cluster.time = 50;
        cluster.fire_timers();
        assert_eq!(cluster.service.fired, [1, 2]);
    }

    #[test]
    fn offered_messages_are_delivered_without_a_session() {
        let mut cluster = started();
        cluster.message(1, b"offer");
        assert_eq!(cluster.offered, [b"to all"]);
        cluster.deliver_offered();
        assert_eq!(cluster.service.count, 2);
        cluster.message(1, b"close");
        assert_eq!(cluster.closing, [ClusterSessionId(1)]);
    }

    #[test]
    fn a_snapshot_restores_the_state_and_an_invalid_one_fails_the_service() {
        let mut cluster = started();
        cluster.message(1, b"count");
        let snapshot = cluster.snapshot();
        let restored = TestCluster::restore(Counter::default(), &snapshot, cluster.position());
        assert_eq!((restored.service.count, restored.failure), (1, None));
        let damaged = [b"bad".to_vec()];
        let failed = TestCluster::restore(Counter::default(), &damaged, cluster.position());
        assert_eq!(failed.failure.as_deref(), Some("not a count"));
    }

    #[test]
    fn a_failed_service_is_not_called_any_more() {
        let snapshot = [b"bad".to_vec(), 5_i64.to_le_bytes().to_vec()];
        let mut failed = TestCluster::restore(Counter::default(), &snapshot, Position(0));
        failed.open(1);
        failed.message(1, b"count");
        assert_eq!((failed.service.count, failed.gauge("count")), (0, None));
        assert!(failed.snapshot().is_empty());
    }
}
