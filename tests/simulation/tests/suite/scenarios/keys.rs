//! Scenarios of a cluster with keys: who is refused, and what each role lacks.

use archive_client::{ArchiveClient, FromAnswer, NoCredentials, ReplayParameters, Request};
use client::Client;
use cluster::counters::Gauge;
use cluster_client::operator::OperatorClient;
use cluster_client::{AdminResponseCode, ClusterClient, EgressEvent, FixedCredentials};
use runtime::{Halt, Now};
use security::Authority;
use sim::{HostId, LinkFaults};
use wire::cluster::ingress::{SessionCloseRequest, SessionKeepAlive, SessionMessageHeader};
use wire::cluster::operator::{self, Command, Outcome};
use wire::cluster::peer::RequestVote;
use wire::cluster::query::{QueryConnect, QueryRequest, encode_into};
use wire::counters::table::member::UNAUTHORISED;
use wire::counters::table::{CounterRow, encryption as rows};
use wire::message::Message;
use wire::position::{Position, StreamId};

use super::script::Script;

/// The offset of the port, and the stream.
type Door = (usize, StreamId);
const ARCHIVE: Door = (1, StreamId(10));
const INGRESS: Door = (2, StreamId(101));
const CONSENSUS: Door = (3, StreamId(108));
const OPERATORS: Door = (3, operator::STREAM);
const LOG: Door = (4, StreamId(100));

fn endpoint(member: usize, door: Door) -> String {
    format!("10.0.0.{}:{}", member + 1, 20_000 + 100 * member + door.0)
}

fn encoded<'a>(message: &impl Message<'a>) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode_into(message, &mut bytes);
    bytes
}

fn serving(seed: u64) -> (Script, usize) {
    let mut script = Script::serving(seed, 3, "wire keys");
    script.until("all members", |it| (0..3).all(|member| it.is_in_service(member)));
    let leader = script.leader();
    (script, leader)
}

fn count(script: &Script, member: usize, row: &CounterRow) -> i64 {
    script.counter(member, row.type_id).unwrap_or(0)
}

#[track_caller]
fn assert_logged(script: &mut Script, host: HostId, text: &str) {
    let errors = script.driver_errors(host);
    assert!(errors.contains(text), "{text:?} is not in:\n{errors}");
}

/// A further host with a driver and a client of it.
struct Guest {
    host: HostId,
    client: Client,
    /// An endpoint with any port.
    local: String,
}

impl Guest {
    fn with_file(script: &mut Script, key: Option<&str>) -> Self {
        let host = script.add_guest(key);
        let local = format!("{}:0", script.world().address(host));
        Self { host, client: script.connect_to_driver(host).unwrap().1, local }
    }

    fn new(script: &mut Script, identity: &str) -> Self {
        let key = script.issue_key(identity, 3600);
        Self::with_file(script, Some(&key))
    }

    /// Polls for at most `millis`.
    fn wait<T>(
        &mut self,
        script: &mut Script,
        millis: usize,
        mut poll: impl FnMut(Now) -> Option<T>,
    ) -> Option<T> {
        (0..millis).find_map(|_| {
            script.step();
            let now = script.world().now(self.host);
            let _ = self.client.do_work(now).unwrap();
            poll(now)
        })
    }

    /// Returns whether the stream has connected.
    fn offer(&mut self, script: &mut Script, to: &str, door: Door, message: &[u8]) -> bool {
        let channel = format!("aeron:udp?endpoint={to}|linger=0");
        let mut pending = self.client.add_exclusive_publication(&channel, door.1);
        let mut publication = self.wait(script, 1000, |_| pending.poll().unwrap()).unwrap();
        let is_sent = self.wait(script, 1500, |_| publication.offer(message).ok()).is_some();
        self.wait(script, 400, |_| None::<()>);
        is_sent
    }

    fn send(&mut self, script: &mut Script, member: usize, door: Door, message: &[u8]) -> bool {
        self.offer(script, &endpoint(member, door), door, message)
    }

    fn session(&self, script: &mut Script) -> ClusterClient {
        let egress_channel = format!("aeron:udp?endpoint={}", self.local);
        let config = cluster_client::Config { egress_channel, ..script.config.clone() };
        let (transport, now) = (script.connect_to_driver(self.host).unwrap().1, script.now());
        let mut session =
            ClusterClient::connect(config, Box::new(FixedCredentials(Vec::new())), transport, now);
        script.ask(&mut session, b"hello");
        session
    }

    fn ask_archive<T: FromAnswer>(
        &mut self,
        script: &mut Script,
        ask: impl FnOnce(&mut ArchiveClient) -> Request<T>,
    ) -> Result<T, String> {
        let config = archive_client::Config {
            control_channel: format!("aeron:udp?endpoint={}", endpoint(0, ARCHIVE)),
            response_channel: format!("aeron:udp?endpoint={}", self.local),
            ..archive_client::Config::default()
        };
        let (handle, now) = (self.client.handle(), script.world().now(self.host));
        let mut connecting =
            ArchiveClient::connect(config, Box::new(NoCredentials), &handle, now).unwrap();
        let mut archive = self.wait(script, 5000, |now| connecting.poll(now).unwrap()).unwrap();
        let request = ask(&mut archive);
        let answer = self
            .wait(script, 5000, |now| archive.poll(now).ok().and_then(|_| archive.take(request)));
        answer.unwrap().map_err(|error| error.to_string())
    }

    fn operate(&mut self, script: &mut Script, member: usize, command: Command) -> Outcome {
        let members = [endpoint(member, OPERATORS)];
        let mut operator = OperatorClient::new(&self.client.handle(), &members, &self.local);
        self.wait(script, 2000, |_| operator.send(0, command, -1).unwrap()).unwrap();
        let mut outcome = None;
        let answer = self.wait(script, 20_000, |_| {
            operator.poll(|response| outcome = Some(response.outcome));
            outcome
        });
        answer.unwrap_or_else(|| panic!("no answer to {command:?}"))
    }
}

#[test]
fn no_key_and_a_foreign_expired_or_revoked_one_are_refused_and_both_sides_know_why() {
    let (mut script, leader) = serving(1);
    let foreign = Authority::generate().issue("client:eve".parse().unwrap(), i64::MAX).unwrap();
    let keys = [
        (Some(script.issue_key("client:old", 2)), rows::EXPIRED, "key has expired"),
        (Some(script.issue_key("client:lost", 999)), rows::REVOKED, "key is revoked"),
        (Some(foreign.to_text()), rows::FOREIGN_KEY, "key is of another authority"),
        (None, rows::CLEAR_TEXT, "datagrams are clear text"),
    ];
    script.revoke_key("lost");
    for (key, row, cause) in keys {
        let mut guest = Guest::with_file(&mut script, key.as_deref());
        script.run(4000);
        assert!(!guest.send(&mut script, leader, INGRESS, b"x"), "{cause}");
        let host = script.host(leader);
        assert_logged(&mut script, host, &format!("its {cause}"));
        assert_logged(&mut script, guest.host, &format!("this driver's {cause}"));
        assert!(count(&script, leader, row) > 0);
        script.echo(b"others are served");
    }
    script.finish();
}

#[test]
fn a_revocation_ends_a_session_and_a_damaged_file_changes_nothing() {
    let (mut script, leader) = serving(2);
    let mut session = Guest::new(&mut script, "client:lost").session(&mut script);
    script.world().mount(format!("/keys/member-{leader}.key"), "coracle-key 1\n");
    script.run_client(&mut session, 4000);
    assert_eq!(count(&script, leader, rows::FILE_INVALID), 1);
    script.ask(&mut session, b"before");
    script.revoke_key("lost");
    script.run(2000);
    let executed = script.echoes(leader);
    assert_eq!(script.try_ask(&mut session, b"after", 3000), None);
    assert_eq!((script.echoes(leader), count(&script, leader, rows::FILE_INVALID)), (executed, 0));
}

#[test]
fn each_role_reaches_only_its_streams() {
    let (mut script, leader) = serving(3);
    let closed: [(_, &[Door]); 4] = [
        ("client:c", &[ARCHIVE, CONSENSUS, OPERATORS]),
        ("backup:b", &[INGRESS, OPERATORS]),
        ("operator:o", &[CONSENSUS]),
        ("member:member-7", &[OPERATORS]),
    ];
    for (identity, doors) in closed {
        let mut guest = Guest::new(&mut script, identity);
        for door in [ARCHIVE, INGRESS, CONSENSUS, OPERATORS] {
            let is_open = guest.send(&mut script, leader, door, b"x");
            assert_eq!(is_open, !doors.contains(&door), "{identity} at {door:?}");
            let cause = format!("may use stream {};", door.1.0);
            assert_eq!(script.driver_errors(guest.host).contains(&cause), !is_open);
        }
        let host = script.host(leader);
        assert_logged(&mut script, host, &format!("refused {identity} at"));
    }
    script.finish();
}

#[test]
fn only_a_member_writes_to_the_log_even_if_others_know_its_session() {
    let (mut script, leader) = serving(4);
    let follower = (leader + 1) % 3;
    let log = script.ask_archive(follower, |it| it.list_recording(0)).unwrap().unwrap().unwrap();
    let to = format!("{}|session-id={}", endpoint(follower, LOG), log.session_id.0);
    for identity in ["client:c", "backup:b", "operator:o"] {
        let mut guest = Guest::new(&mut script, identity);
        assert!(!guest.offer(&mut script, &to, LOG, b"x"));
        assert_logged(&mut script, guest.host, "may use stream 100;");
    }
    script.finish();
}

#[test]
fn neither_a_backup_nor_another_member_speaks_for_a_member() {
    let (mut script, leader) = serving(5);
    let (before, candidate_member_id) = (script.members(), (leader as i32 + 1) % 3);
    let request = encoded(&RequestVote {
        log_leadership_term_id: 99,
        log_position: 1 << 40,
        candidate_term_id: 100,
        candidate_member_id,
        protocol_version: Default::default(),
    });
    for (index, identity) in (1..).zip(["backup:b", "member:member-7"]) {
        assert!(Guest::new(&mut script, identity).send(&mut script, leader, CONSENSUS, &request));
        assert_eq!(count(&script, leader, UNAUTHORISED), index);
    }
    assert_eq!(script.members()[leader].elections, before[leader].elections);
    script.finish();
}

#[test]
fn a_session_belongs_to_its_key_also_after_a_restart_from_a_snapshot() {
    let (mut script, _) = serving(6);
    let mut session = script.connect();
    script.snapshot();
    script.run_client(&mut session, 500);
    for member in 0..3 {
        script.restart(member);
        script.run_client(&mut session, 2000);
    }
    let executed = script.ask(&mut session, b"mine");
    let (leader, mut thief) = (script.leader(), Guest::new(&mut script, "client:thief"));
    let (leadership_term_id, cluster_session_id) =
        (session.leadership_term_id().unwrap(), session.session_id().unwrap());
    let header = SessionMessageHeader { leadership_term_id, cluster_session_id, timestamp: 0 };
    for message in [
        [&encoded(&header)[..], b"forged"].concat(),
        encoded(&SessionKeepAlive { leadership_term_id, cluster_session_id }),
        encoded(&SessionCloseRequest { leadership_term_id, cluster_session_id }),
    ] {
        assert!(thief.send(&mut script, leader, INGRESS, &message));
    }
    assert_eq!(count(&script, leader, UNAUTHORISED), 3);
    assert_eq!(script.ask(&mut session, b"still mine"), executed + 1);
    assert_logged(&mut script, thief.host, "the session belongs to another key");
}

#[test]
fn a_client_can_neither_use_the_queries_of_another_nor_direct_answers_to_a_member() {
    let (mut script, leader) = serving(7);
    let channel = format!("aeron:udp?endpoint={}|peer=any", endpoint((leader + 1) % 3, CONSENSUS));
    let (session_id, response_channel) = (5, channel.as_bytes());
    let connect = QueryConnect {
        session_id,
        response_stream_id: 108,
        response_channel,
        encoded_credentials: b"",
    };
    Guest::new(&mut script, "client:a").send(&mut script, leader, INGRESS, &encoded(&connect));
    let query = QueryRequest { session_id, query_id: 1, service_id: 0, payload: b"" };
    Guest::new(&mut script, "client:b").send(&mut script, leader, INGRESS, &encoded(&query));
    assert_eq!(count(&script, leader, UNAUTHORISED), 1);
    let host = script.host(leader);
    assert_logged(&mut script, host, "may use stream 108;");
}

#[test]
fn only_an_operator_requests_a_snapshot_in_a_session() {
    let mut script = Script::serving(8, 1, "wire keys\nsecret yes");
    for (identity, is_allowed) in [("client:trusted", false), ("operator:o", true)] {
        let mut session = Guest::new(&mut script, identity).session(&mut script);
        session.request_snapshot().unwrap();
        script.run(500);
        let mut answer = None;
        session.poll(10, script.now(), |event| {
            if let EgressEvent::AdminResponse { code, .. } = event {
                answer = Some(code == AdminResponseCode::Ok);
            }
        });
        assert_eq!((answer, script.snapshots()), (Some(is_allowed), u64::from(is_allowed)));
    }
}

#[test]
fn a_backup_only_reads_an_archive_and_only_for_itself() {
    let (mut script, _) = serving(9);
    let (mut backup, it) = (Guest::new(&mut script, "backup:b"), &mut script);
    assert!(backup.ask_archive(it, |it| it.list_recording(0)).unwrap().is_some());
    let whole = ReplayParameters::default();
    let errors = [
        backup.ask_archive(it, |it| it.truncate_recording(0, Position(0))).err(),
        backup.ask_archive(it, |it| it.purge_recording(0)).err(),
        backup.ask_archive(it, |it| it.stop_recording_by_identity(0)).err(),
        backup.ask_archive(it, |it| it.stop_all_replays(None)).err(),
        backup.ask_archive(it, |it| it.replay(0, "aeron:ipc", StreamId(104), &whole)).err(),
    ];
    assert!(errors.iter().all(|it| it.as_ref().unwrap().contains("backup:b may")), "{errors:?}");
    script.finish();
}

#[test]
fn changed_truncated_repeated_and_reordered_datagrams_are_counted_and_do_no_harm() {
    let (mut script, leader) = serving(10);
    let faults = LinkFaults {
        corrupt: 0.05,
        truncate: 0.05,
        duplicate: 0.2,
        reorder: 0.2,
        ..LinkFaults::default()
    };
    script.world().set_links(faults);
    (0..20).for_each(|_| script.echo(&[7; 5000]));
    script.run(1500);
    assert!(
        count(&script, leader, rows::DAMAGED) > 0 && count(&script, leader, rows::REPEATED) > 0
    );
    script.finish();
}

#[test]
fn a_follower_gets_the_log_at_once_whatever_stage_of_a_rollout_it_restarts_with() {
    for seed in 0..2 {
        let mut script = Script::serving(seed, 3, "wire mixed");
        let (mut session, follower) = (script.connect(), (script.leader() + 1) % 3);
        for _ in 0..6 {
            script.kill(follower);
            script.ask(&mut session, b"missed");
            script.start(follower);
            script.run_client(&mut session, 4000);
            let executed = script.ask(&mut session, b"live");
            script.run_client(&mut session, 300);
            assert_eq!(script.echoes(follower), Some(executed), "{}", script.history());
        }
    }
}

#[test]
fn an_operator_behind_nat_controls_the_cluster() {
    let (mut script, leader) = serving(11);
    let mut guest = Guest::new(&mut script, "operator:o");
    script.world().hide_behind_nat(guest.host);
    for (command, outcome) in [
        (Command::Resume, Outcome::Refused),
        (Command::Suspend, Outcome::Done),
        (Command::Snapshot, Outcome::Refused),
        (Command::Resume, Outcome::Done),
        (Command::Snapshot, Outcome::Done),
        (Command::FollowerSnapshot, Outcome::Done),
        (Command::TransferLeadership, Outcome::Done),
        (Command::Shutdown, Outcome::NotLeader),
    ] {
        assert_eq!(guest.operate(&mut script, leader, command), outcome, "{command:?}");
    }
    assert!(script.gauge(leader, Gauge::SnapshotCount) >= Some(1));
    let leader = script.leader();
    (0..3).for_each(|member| script.expect_exit(member));
    assert_eq!(guest.operate(&mut script, leader, Command::Shutdown), Outcome::Done);
    assert_eq!(script.await_exit(leader), Halt::Terminated);
}
