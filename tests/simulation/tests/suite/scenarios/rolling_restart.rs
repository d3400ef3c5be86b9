//! Restarts whole nodes and transfers their leadership under 10,000 messages a second, in virtual
//! time. The client is a plain session that never repeats a message, so each lost message shows.

use std::sync::{Arc, Mutex, MutexGuard};

use cluster::control::{Failure, REQUEST, RESULT, Request, last_reply};
use cluster::counters::Gauge;
use cluster_client::{ClusterClient, EgressEvent, NoCredentials};
use consensus::{MemberId, Toggle, TransferError};
use memory::counters::Counter;
use runtime::{Agent, Halt, Nanos, Now, Work};
use sim::{ProcessId, Verdict};
use wire::cluster::transfer::TransferNotice;
use wire::counters::CounterTypeId;
use wire::message::Message as _;

use super::script::Script;

const SEND_INTERVAL: Nanos = Nanos::from_micros(100);
const GAP_MAX: Nanos = Nanos::from_millis(50);

/// What the client has seen, and what the test asks of it.
#[derive(Default)]
struct Traffic {
    sent: u64,
    answered: u64,
    /// Answers that did not have the next number.
    out_of_order: u64,
    last_answer_at: Option<Nanos>,
    longest_gap: Nanos,
    new_leader_events: u64,
    is_stopped: bool,
    /// Whether the client sends without polling.
    skips_polls: bool,
}

/// Sends numbered messages. A message that the session does not accept is offered again.
struct PlainClient {
    cluster: ClusterClient,
    next_send: Option<Nanos>,
    traffic: Arc<Mutex<Traffic>>,
}

impl Agent for PlainClient {
    fn name(&self) -> &'static str {
        "client"
    }

    fn do_work(&mut self, now: Now) -> Result<Work, Halt> {
        let work = self.cluster.do_work(now).map_err(|error| Halt::Failed(error.to_string()))?;
        let traffic = &mut *self.traffic.lock().unwrap();
        let limit = if traffic.skips_polls { 0 } else { 256 };
        let mut done = self.cluster.poll(limit, now, |event| match event {
            EgressEvent::Message { payload, .. } => {
                traffic.out_of_order += u64::from(payload[8..] != traffic.answered.to_le_bytes());
                traffic.answered += 1;
                let last = traffic.last_answer_at.replace(now.mono).unwrap_or(now.mono);
                traffic.longest_gap = traffic.longest_gap.max(now.mono - last);
            }
            _ => traffic.new_leader_events += 1,
        });
        while self.cluster.is_connected() && !traffic.is_stopped {
            let due = *self.next_send.get_or_insert(now.mono);
            if due > now.mono || self.cluster.offer(&traffic.sent.to_le_bytes()).is_err() {
                break;
            }
            (self.next_send, traffic.sent, done) = (Some(due + SEND_INTERVAL), traffic.sent + 1, 1);
        }
        Ok(work.and(Work::done(done)).due(now.mono + SEND_INTERVAL))
    }
}

/// The cluster, and its one client.
struct TestCluster {
    script: Script,
    client: ProcessId,
    traffic: Arc<Mutex<Traffic>>,
}

impl TestCluster {
    /// Returns once the client has 500 answers. Each sync takes 0.1 to 1 ms.
    fn start(seed: u64, count: usize, settings: &str) -> Self {
        Self::start_with([250, 100, 1_000], seed, count, settings)
    }

    /// `micros` has the longest time between two passes, and the shortest and longest of a sync.
    fn start_with(micros: [i64; 3], seed: u64, count: usize, settings: &str) -> Self {
        let settings = format!("term-lengths 1048576 1048576\n{settings}");
        let mut script = Script::new(seed, count, &settings);
        let [tick_max, sync_min, sync_max] = micros.map(Nanos::from_micros);
        script.world().set_tick_max(tick_max);
        script.world().set_background_delay(sync_min, sync_max);
        let (traffic, host) = (Arc::default(), script.client_host());
        let (transport, config) = (script.transport(), script.client_config());
        let cluster =
            ClusterClient::connect(config, Box::new(NoCredentials), transport, script.now());
        let client = PlainClient { cluster, next_send: None, traffic: Arc::clone(&traffic) };
        let client = script.world().spawn(host, |_| vec![Box::new(client)]);
        let mut cluster = Self { script, client, traffic };
        cluster.until(|it| it.traffic().answered >= 500);
        (0..count).for_each(|member| cluster.await_service(member));
        cluster.traffic().longest_gap = Nanos(0);
        cluster
    }

    fn start_member(&mut self, member: usize) {
        assert_eq!(self.script.try_start(member), Ok(None));
    }

    /// Ends a member as SIGTERM does. Returns how long that took.
    fn close(&mut self, member: usize) -> Nanos {
        let (began, handle) = (self.script.elapsed(), self.script.prepare_shutdown(member));
        self.until(|_| handle.is_prepared());
        self.script.stop(member);
        self.script.elapsed() - began
    }

    /// Runs until the condition is true. Fails after 10 s, or if the client loses its session.
    fn until(&mut self, mut condition: impl FnMut(&Self) -> bool) {
        let end = self.script.elapsed() + Nanos::from_secs(10);
        while !condition(self) {
            assert!(self.script.elapsed() < end, "the condition is still false after 10 s");
            assert_eq!(self.script.world().halts(self.client), []);
            self.script.run(2);
        }
    }

    fn run_for(&mut self, millis: i64) {
        let end = self.script.elapsed() + Nanos::from_millis(millis);
        self.until(|it| it.script.elapsed() >= end);
    }

    fn traffic(&self) -> MutexGuard<'_, Traffic> {
        self.traffic.lock().unwrap()
    }

    fn counter(&mut self, member: usize, type_id: CounterTypeId) -> Option<Counter> {
        let host = self.script.host(member);
        self.script.counter_on(host, type_id)
    }

    fn await_service(&mut self, member: usize) {
        self.until(|it| it.script.is_in_service(member));
    }

    fn leader(&self) -> usize {
        self.script.current_leader().unwrap()
    }

    /// The member `offset` places after the leader.
    fn follower(&self, offset: usize) -> usize {
        (self.leader() + offset) % self.script.members().len()
    }

    fn request_transfer(&mut self, member: usize, to: Option<usize>) {
        let request = Request::Transfer(to.map(id)).word();
        self.counter(member, REQUEST.type_id).unwrap().set_release(request);
    }

    fn await_result(&mut self, member: usize) -> Result<MemberId, TransferError> {
        let [request, result] =
            [REQUEST, RESULT].map(|it| self.counter(member, it.type_id).unwrap());
        self.until(|_| last_reply(request.get(), result.get()).is_some());
        last_reply(request.get(), result.get()).unwrap().map(MemberId).map_err(|it| match it {
            Failure::NotTransferred(error) => error,
            other => panic!("{other}"),
        })
    }

    fn transfer(&mut self, member: usize, to: Option<usize>) -> Result<MemberId, TransferError> {
        self.request_transfer(member, to);
        self.await_result(member)
    }

    /// Asserts that each message was answered once and in order. Returns the longest gap between
    /// two answers.
    fn finish(&mut self) -> Nanos {
        self.run_for(100);
        self.traffic().is_stopped = true;
        self.run_for(300);
        let traffic = self.traffic();
        assert_eq!((traffic.answered, traffic.out_of_order), (traffic.sent, 0));
        traffic.longest_gap
    }

    #[allow(clippy::print_stdout)] // docs/reference/benchmarks.md quotes the gaps.
    fn finish_without_pause(&mut self) {
        let gap = self.finish();
        println!("seed {}: longest gap {} us", self.script.world().seed(), gap.0 / 1_000);
        assert!(
            gap <= GAP_MAX,
            "seed {}: a gap of {} ms",
            self.script.world().seed(),
            gap.as_millis()
        );
    }
}

fn id(member: usize) -> MemberId {
    MemberId(member.try_into().unwrap())
}

#[test]
fn a_rolling_restart_loses_nothing_and_pauses_for_less_than_50_ms() {
    for (seed, count) in [(1, 3), (2, 3), (3, 3), (4, 5)] {
        let mut cluster = TestCluster::start(seed, count, "");
        for member in 0..count {
            assert!(cluster.close(member) < Nanos::from_millis(500));
            cluster.run_for(100);
            cluster.start_member(member);
            cluster.await_service(member);
        }
        cluster.finish_without_pause();
        assert!(cluster.traffic().new_leader_events >= 1);
    }
}

#[test]
fn a_member_that_is_stopped_while_another_catches_up_waits_for_it() {
    for (seed, offset) in [(5, 0), (6, 2)] {
        let mut cluster = TestCluster::start(seed, 3, "");
        let (returning, stopped) = (cluster.follower(1), cluster.follower(offset));
        cluster.close(returning);
        cluster.run_for(1_000);
        cluster.start_member(returning);
        cluster.close(stopped);
        cluster.finish_without_pause();
    }
}

#[test]
fn each_requested_member_becomes_leader() {
    let mut cluster = TestCluster::start(7, 3, "");
    for offset in [2, 2, 1, 1, 0] {
        let (leader, successor) = (cluster.leader(), cluster.follower(offset));
        assert_eq!(cluster.transfer(leader, Some(successor)), Ok(id(successor)));
        cluster.run_for(50);
        assert_eq!(cluster.leader(), successor);
    }
    cluster.finish_without_pause();
    assert_eq!(cluster.traffic().new_leader_events, 4);
}

#[test]
fn a_transfer_does_not_wait_for_the_vote_of_a_member_that_is_down() {
    let mut cluster = TestCluster::start(8, 3, "");
    let (leader, down, successor) = (cluster.leader(), cluster.follower(1), cluster.follower(2));
    cluster.close(down);
    assert_eq!(cluster.transfer(leader, Some(down)), Err(TransferError::NoAnswer));
    assert_eq!(cluster.transfer(leader, None), Ok(id(successor)));
    cluster.finish_without_pause();
    assert!(cluster.close(successor) < Nanos::from_millis(400), "no quorum is left to wait for");
}

#[test]
fn impossible_transfers_are_refused_and_clients_notice_nothing() {
    let mut cluster = TestCluster::start(9, 3, "");
    let (leader, follower) = (cluster.leader(), cluster.follower(1));
    assert_eq!(cluster.transfer(follower, None), Err(TransferError::NotLeader));
    assert_eq!(cluster.transfer(leader, Some(3)), Err(TransferError::UnknownMember));
    cluster.finish_without_pause();
    let mut toggle = cluster.counter(leader, Gauge::ControlToggle.type_id()).unwrap();
    toggle.set_release(Toggle::Suspend as i64);
    assert_eq!(cluster.transfer(leader, None), Err(TransferError::Suspended));
    assert!(cluster.close(leader) < Nanos::from_millis(100));
}

#[test]
fn a_leader_without_a_possible_successor_ends_at_once() {
    let appointed = "option aeron.cluster.appointed.leader.id 0";
    let cases =
        [(1, "", TransferError::OnlyMember), (3, appointed, TransferError::AppointedLeader)];
    for (count, settings, error) in cases {
        let mut cluster = TestCluster::start(10, count, settings);
        assert_eq!(cluster.transfer(0, None), Err(error));
        assert!(cluster.close(0) < Nanos::from_millis(100));
    }
}

#[test]
fn a_transfer_waits_for_the_end_of_a_snapshot() {
    let mut cluster = TestCluster::start(11, 3, "");
    let leader = cluster.leader();
    let mut toggle = cluster.counter(leader, Gauge::ControlToggle.type_id()).unwrap();
    toggle.set_release(Toggle::Snapshot as i64);
    assert!(cluster.transfer(leader, None).is_ok());
    assert_eq!(cluster.script.gauge(leader, Gauge::SnapshotCount), Some(1));
    cluster.finish();
}

/// Requests a transfer, and pauses the successor's process as soon as the client has stopped
/// sending.
fn block_successor_during_pause(cluster: &mut TestCluster) -> Result<MemberId, TransferError> {
    let (leader, successor) = (cluster.leader(), cluster.follower(1));
    cluster.request_transfer(leader, Some(successor));
    let mut sent = cluster.traffic().sent;
    loop {
        cluster.script.run_for(Nanos::from_micros(400)).unwrap();
        if std::mem::replace(&mut sent, cluster.traffic().sent) == sent {
            break;
        }
    }
    cluster.script.pause(successor, 700);
    cluster.await_result(leader)
}

#[test]
fn clients_continue_with_the_old_leader_if_the_successor_fails_before_the_hand_over() {
    let mut cluster = TestCluster::start(12, 3, "");
    assert_eq!(block_successor_during_pause(&mut cluster), Err(TransferError::NotDrained));
    assert!(cluster.finish() < Nanos::from_millis(600));
    assert_eq!(cluster.traffic().new_leader_events, 0);
}

/// A client that does not poll does not acknowledge the announcement of the transfer. So the leader
/// treats it like a client of Aeron.
#[test]
fn a_diverted_client_keeps_its_session_and_loses_nothing() {
    let diverting = "option coracle.cluster.transfer.divert.clients true";
    let mut cluster = TestCluster::start(13, 3, diverting);
    let leader = cluster.leader();
    cluster.traffic().skips_polls = true;
    let (traffic, mut notices) = (Arc::clone(&cluster.traffic), 0);
    // The first notice is the announcement. The client polls again from the second one on.
    cluster.script.world().set_filter(move |datagram| {
        let is_notice = |bytes: &[u8]| TransferNotice::decode(bytes).is_ok();
        notices += usize::from(datagram.bytes.windows(36).any(is_notice));
        traffic.lock().unwrap().skips_polls = notices < 2;
        Verdict::Pass
    });
    assert!(cluster.transfer(leader, None).is_ok());
    cluster.finish();
    assert_eq!(cluster.traffic().new_leader_events, 2);
}

/// The client sends a message during each sync, so no follower ever has the leader's whole log.
#[test]
fn a_restarted_follower_comes_into_service_under_steady_load() {
    let mut cluster = TestCluster::start_with([100, 1_000, 1_200], 14, 3, "");
    let (leader, follower) = (cluster.leader(), cluster.follower(1));
    cluster.close(follower);
    cluster.start_member(follower);
    let started = cluster.script.elapsed();
    cluster.await_service(follower);
    let millis = (cluster.script.elapsed() - started).as_millis();
    assert!(millis < 500, "in service after {millis} ms");
    assert_eq!(cluster.transfer(leader, Some(follower)), Ok(id(follower)));
    cluster.finish_without_pause();
}

#[test]
fn a_leader_that_shuts_down_tries_no_successor_twice() {
    let mut cluster = TestCluster::start(14, 5, "");
    let leader = cluster.leader();
    let followers: Vec<_> = (0..5).filter(|it| *it != leader).collect();
    for &other in &followers[1..] {
        cluster.script.cut(followers[0], other);
        cluster.script.cut(other, followers[0]);
    }
    assert!(cluster.close(leader) < Nanos::from_secs(3));
    assert!(cluster.script.terms() <= 3);
}
