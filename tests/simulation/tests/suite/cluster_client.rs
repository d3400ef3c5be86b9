//! Tests how a cluster client finds the leader and keeps its session. The members are scripted.
//! They and the client use the production driver, in a simulated world.

#![allow(clippy::unwrap_used)]

use std::net::IpAddr;

use client::{Client, Pending, Publication, Subscription};
use cluster_client::{ClusterClient, Config, Credentials, KeptSession, OfferError, SessionError};
use fixtures::simulated::{client_config, connect_in_new_process, start_driver};
use runtime::{Nanos, Now};
use sim::{HostId, World};
use wire::bytes::SemanticVersion;
use wire::cluster::egress::{Challenge, EventCode, NewLeaderEvent, SessionEvent};
use wire::cluster::ingress::{Ingress, SessionMessageHeader};
use wire::message::Message;
use wire::position::StreamId;

const DIRECTORY: &str = "/dev/shm/driver";
const MEMBERS: &str = "0=10.0.0.1:20000,1=10.0.0.1:20010";

/// How a member answers a request for a session.
#[derive(Clone, Copy)]
enum Script {
    /// Names the member with this id as leader; -1: no leader is known.
    Redirect(i32),
    Accept,
    /// Sends a challenge, and accepts any response.
    Challenge,
    /// Answers with an error.
    Refuse,
    /// Answers that the credentials are wrong.
    Reject,
    Ignore,
    /// Like `Accept`, as a leader of Coracle in this term, which refuses inquiries.
    Lead(i64),
}

/// A scripted member of the cluster.
struct Member {
    script: Script,
    ingress: Subscription,
    /// Requests for sessions, by correlation id, until the driver has created the publication for
    /// the answer.
    requests: Vec<(i64, Pending<Publication>)>,
    /// For each request that was answered or ignored, the publication to the client.
    egress: Vec<Publication>,
    /// Requests for sessions, by correlation id, until the client is connected to the publication.
    unconnected: Vec<(i64, Publication)>,
    /// Payloads of session messages and responses to challenges, as received.
    received: Vec<Vec<u8>>,
    keep_alives: usize,
    /// Correlation ids of the requests that only ask who leads.
    inquiries: Vec<i64>,
}

struct Fixture {
    world: World,
    host: HostId,
    /// The members' client of the driver.
    driver_client: Client,
    /// The members that run. If only member 1 runs, it has the index 0.
    members: Vec<Member>,
    new_leader_timeout: Option<Nanos>,
}

/// Answers a challenge with the bytes of the challenge in reverse order.
struct ReversingCredentials;

impl Credentials for ReversingCredentials {
    fn encoded(&mut self) -> Vec<u8> {
        b"me".to_vec()
    }

    fn on_challenge(&mut self, challenge: &[u8]) -> Vec<u8> {
        challenge.iter().rev().copied().collect()
    }
}

impl Member {
    fn do_work(&mut self, client: &Client) {
        let mut messages = Vec::new();
        self.ingress.poll(10, |fragment| messages.push(fragment.payload().to_vec()));
        for message in messages {
            match Ingress::decode(&message).unwrap().unwrap() {
                Ingress::SessionConnectRequest(request) => {
                    let channel = std::str::from_utf8(request.response_channel).unwrap();
                    // Without `rejoin=false` the client could miss messages. Port 0 must be
                    // replaced by the port that the system chose.
                    assert!(channel.contains("rejoin=false") && !channel.contains(":0|"));
                    if request.version.major() == 0 {
                        assert_eq!(request.encoded_credentials, b"me");
                    } else {
                        self.inquiries.push(request.correlation_id);
                    }
                    let stream = StreamId(request.response_stream_id);
                    let pending = client.add_publication(channel, stream);
                    self.requests.push((request.correlation_id, pending));
                }
                Ingress::ChallengeResponse(response) => {
                    self.received.push(response.encoded_credentials.to_vec());
                    // The last publication is the one on which the challenge was sent.
                    let publication = self.egress.pop().unwrap();
                    send_event(&publication, response.correlation_id, EventCode::Ok, 1, "");
                }
                Ingress::SessionKeepAlive(_) => self.keep_alives += 1,
                Ingress::SessionMessageHeader(_) => {
                    self.received.push(SessionMessageHeader::payload(&message).to_vec());
                }
                _ => {}
            }
        }
        for index in (0..self.requests.len()).rev() {
            if let Some(publication) = self.requests[index].1.poll().unwrap() {
                let (correlation_id, _) = self.requests.remove(index);
                self.unconnected.push((correlation_id, publication));
            }
        }
        for index in (0..self.unconnected.len()).rev() {
            if self.unconnected[index].1.available_window() > 0
                && self.unconnected[index].1.is_connected()
            {
                let (correlation_id, publication) = self.unconnected.remove(index);
                self.answer(correlation_id, publication);
            }
        }
    }

    fn answer(&mut self, correlation_id: i64, publication: Publication) {
        match self.script {
            Script::Redirect(leader) => {
                send_event(&publication, correlation_id, EventCode::Redirect, leader, MEMBERS);
            }
            Script::Accept => send_event(&publication, correlation_id, EventCode::Ok, 1, ""),
            Script::Refuse => send_event(&publication, correlation_id, EventCode::Error, 1, "full"),
            Script::Reject => {
                let code = EventCode::AuthenticationRejected;
                send_event(&publication, correlation_id, code, 1, "who?");
            }
            Script::Challenge => {
                let challenge =
                    Challenge { correlation_id, cluster_session_id: 5, encoded_challenge: b"abc" };
                publication.offer(&encode(&challenge)).unwrap();
            }
            Script::Ignore => {}
            Script::Lead(term) if self.inquiries.contains(&correlation_id) => {
                let event = event(correlation_id, EventCode::Error, 1, "invalid client version");
                publication
                    .offer(&encode(&SessionEvent { leadership_term_id: term, ..event }))
                    .unwrap();
            }
            Script::Lead(_) => {
                send_event(&publication, correlation_id, EventCode::Ok, 1, "longest-message=1000");
            }
        }
        self.egress.push(publication);
    }
}

/// Answers a request. A client that is accepted gets session 5. `leader` is a member id.
fn send_event(
    publication: &Publication,
    correlation_id: i64,
    code: EventCode,
    leader: i32,
    text: &str,
) {
    publication.offer(&encode(&event(correlation_id, code, leader, text))).unwrap();
}

fn event(correlation_id: i64, code: EventCode, leader: i32, text: &str) -> SessionEvent<'_> {
    SessionEvent {
        cluster_session_id: if code == EventCode::Ok { 5 } else { -1 },
        correlation_id,
        leadership_term_id: 3,
        leader_member_id: leader,
        code,
        version: SemanticVersion::new(0, 3, 0),
        leader_heartbeat_timeout_ns: Some(1_000_000_000),
        detail: text.as_bytes(),
    }
}

fn encode<'a>(message: &impl Message<'a>) -> Vec<u8> {
    let mut bytes = vec![0; message.encoded_length()];
    message.encode(&mut bytes).unwrap();
    bytes
}

impl Fixture {
    /// Starts member 0 with the first script and member 1 with the second. A member without a
    /// script does not run.
    fn new(seed: u64, scripts: [Option<Script>; 2]) -> Self {
        let mut world = World::new(seed);
        let host = world.add_host("host", &[IpAddr::from([10, 0, 0, 1])]);
        start_driver(&mut world, host, driver::Config::small(DIRECTORY));
        let (_, driver_client) = connect_in_new_process(&mut world, host, client_config(DIRECTORY));
        let mut fixture =
            Self { world, host, driver_client, members: Vec::new(), new_leader_timeout: None };
        for (script, port) in scripts.into_iter().zip([20_000, 20_010]) {
            let Some(script) = script else { continue };
            let channel = format!("aeron:udp?endpoint=10.0.0.1:{port}");
            let mut pending = fixture.driver_client.add_subscription(&channel, StreamId(101));
            fixture.run(50);
            let ingress = pending.poll().unwrap().unwrap();
            fixture.members.push(Member {
                script,
                ingress,
                requests: Vec::new(),
                egress: Vec::new(),
                unconnected: Vec::new(),
                received: Vec::new(),
                keep_alives: 0,
                inquiries: Vec::new(),
            });
        }
        fixture
    }

    fn now(&self) -> Now {
        self.world.now(self.host)
    }

    /// Runs driver and members for this many milliseconds.
    fn run(&mut self, millis: usize) {
        for _ in 0..millis {
            let _ = self.driver_client.do_work(self.now()).unwrap();
            self.members.iter_mut().for_each(|member| member.do_work(&self.driver_client));
            self.world.wake(self.host);
            self.world.run_for(Nanos::from_millis(1));
        }
    }

    /// Creates a client, which begins to open a session.
    fn start_client(&mut self) -> ClusterClient {
        let config = Config {
            ingress_endpoints: MEMBERS.to_string(),
            egress_channel: "aeron:udp?endpoint=10.0.0.1:0".to_string(),
            message_timeout: Nanos::from_secs(2),
            new_leader_timeout: self.new_leader_timeout,
            ..Config::default()
        };
        let (_, transport) =
            connect_in_new_process(&mut self.world, self.host, client_config(DIRECTORY));
        ClusterClient::connect(config, Box::new(ReversingCredentials), transport, self.now())
    }

    /// Waits until a new client has a session. Returns the client, or the reason why it gets none.
    fn connect(&mut self) -> Result<ClusterClient, SessionError> {
        let mut client = self.start_client();
        for _ in 0..10_000 {
            let _ = client.do_work(self.now())?;
            if client.is_connected() {
                return Ok(client);
            }
            self.run(1);
        }
        panic!("neither connected nor timed out");
    }
}

/// Sends a message, and gives the members the time to receive it.
fn send(fixture: &mut Fixture, client: &mut ClusterClient, payload: &[u8]) {
    client.offer(payload).unwrap();
    for _ in 0..100 {
        let _ = client.do_work(fixture.now()).unwrap();
        fixture.run(1);
    }
}

#[test]
fn a_client_follows_a_redirect_and_sends_its_messages_to_the_leader() {
    for seed in 0..20 {
        let mut fixture = Fixture::new(seed, [Some(Script::Redirect(1)), Some(Script::Accept)]);
        let mut client = fixture.connect().unwrap();
        assert_eq!((client.session_id(), client.leader_member_id()), (Some(5), Some(1)));
        send(&mut fixture, &mut client, b"hello");
        assert_eq!(fixture.members[0].received, [b""; 0]);
        assert_eq!(fixture.members[1].received, [b"hello"]);
    }
}

#[test]
fn a_batch_arrives_as_single_messages_and_ends_before_one_that_is_too_long() {
    let mut fixture = Fixture::new(9, [None, Some(Script::Accept)]);
    let mut client = fixture.connect().unwrap();
    let too_long = vec![7; client.longest_message().unwrap() + 1];
    let batch: [&[u8]; 4] = [b"one", b"", b"three", &too_long];
    assert_eq!(client.offer_batch(&batch), Ok(3));
    let refused = client.offer_batch(&batch[3..]);
    assert!(matches!(refused, Err(OfferError::MessageTooLong { .. })), "{refused:?}");
    assert_eq!(client.offer_batch(&batch[4..]), Ok(0));
    send(&mut fixture, &mut client, b"last");
    assert_eq!(fixture.members[0].received, [&b"one"[..], b"", b"three", b"last"]);
}

#[test]
fn the_length_limit_of_messages_is_known_once_a_session_is_open() {
    let mut fixture = Fixture::new(9, [None, Some(Script::Accept)]);
    assert_eq!(fixture.start_client().longest_message(), None);
    let mut client = fixture.connect().unwrap();
    let longest = client.longest_message().unwrap();
    let too_long = vec![7; longest + 1];
    let refused = client.offer(&too_long);
    assert!(matches!(refused, Err(OfferError::MessageTooLong { .. })), "{refused:?}");
    assert_eq!(client.offer(&too_long[1..]), Ok(()));
}

#[test]
fn a_client_connects_if_only_the_leader_runs() {
    let mut fixture = Fixture::new(1, [None, Some(Script::Accept)]);
    assert_eq!(fixture.connect().unwrap().leader_member_id(), Some(1));
}

#[test]
fn a_challenge_is_answered_by_the_credentials() {
    let mut fixture = Fixture::new(2, [None, Some(Script::Challenge)]);
    assert!(fixture.connect().unwrap().is_connected());
    assert_eq!(fixture.members[0].received, [b"cba"]);
}

#[test]
fn errors_of_a_refused_session_have_the_reason_of_the_cluster() {
    let mut fixture = Fixture::new(3, [None, Some(Script::Refuse)]);
    let refused = SessionError::Refused { detail: "full".to_string() };
    assert_eq!(fixture.connect().err(), Some(refused));
    let mut fixture = Fixture::new(4, [None, Some(Script::Reject)]);
    let rejected = SessionError::AuthenticationRejected { detail: "who?".to_string() };
    assert_eq!(fixture.connect().err(), Some(rejected));
}

#[test]
fn a_time_out_names_the_members_and_the_step_that_did_not_complete() {
    let mut fixture = Fixture::new(5, [None, None]);
    let error = fixture.connect().err().unwrap().to_string();
    assert!(error.contains("waiting for a member to be connected"), "{error}");
    assert!(error.contains("0=10.0.0.1:20000 (not connected)"), "{error}");
    let mut fixture = Fixture::new(6, [Some(Script::Ignore), None]);
    let error = fixture.connect().err().unwrap().to_string();
    assert!(error.contains("waiting for the answer to the request"), "{error}");
}

#[test]
fn a_client_asks_again_if_no_leader_is_known() {
    let mut fixture = Fixture::new(7, [Some(Script::Redirect(-1)), None]);
    let mut client = fixture.start_client();
    for _ in 0..500 {
        let _ = client.do_work(fixture.now()).unwrap();
        fixture.run(1);
    }
    assert!(fixture.members[0].egress.len() >= 2, "the client did not ask again");
    fixture.members[0].script = Script::Accept;
    for _ in 0..1_000 {
        let _ = client.do_work(fixture.now()).unwrap();
        fixture.run(1);
    }
    assert!(client.is_connected());
}

#[test]
fn a_client_asks_all_members_again_if_the_named_leader_is_dead() {
    let mut fixture = Fixture::new(11, [Some(Script::Redirect(1)), None]);
    let mut client = fixture.start_client();
    for _ in 0..2_000 {
        let _ = client.do_work(fixture.now()).unwrap();
        fixture.run(1);
        // The second answer of member 0 still names member 1. After it, member 0 is the leader.
        if fixture.members[0].egress.len() == 2 {
            fixture.members[0].script = Script::Accept;
        }
        if client.is_connected() {
            break;
        }
    }
    assert!(client.is_connected());
}

#[test]
fn a_session_without_a_new_leader_ends_after_a_time_out() {
    let mut fixture = Fixture::new(8, [None, Some(Script::Accept)]);
    let mut client = fixture.connect().unwrap();
    fixture.members.clear();
    let error = (0..20_000).find_map(|_| {
        fixture.run(1);
        client.do_work(fixture.now()).err()
    });
    let Some(SessionError::NewLeaderTimeout { waited }) = error else { panic!("{error:?}") };
    // Twice the leader heartbeat timeout that `send_event` reports.
    assert!((2_000..2_100).contains(&waited.as_millis()), "{waited:?}");
}

#[test]
fn a_session_is_kept_alive_while_its_owner_is_away() {
    let mut fixture = Fixture::new(10, [None, Some(Script::Accept)]);
    let client = fixture.connect().unwrap();
    let mut session = KeptSession::new(client, &Config::default(), fixture.now());
    for _ in 0..30_000 {
        let _ = session.keep_alive(fixture.now());
        fixture.run(1);
    }
    // A keep-alive is due each second, and is sent at most a quarter of a second late.
    assert!(
        (24..=30).contains(&fixture.members[0].keep_alives),
        "{} keep-alives in 30 s",
        fixture.members[0].keep_alives
    );
    assert_eq!(session.offer(b"back", fixture.now()), Ok(Ok(())));
    fixture.run(100);
    assert_eq!(fixture.members[0].received, [b"back"]);
}

/// Nothing calls the session for 8.1 s, as if all threads of the client were paused. After eight
/// keep-alive intervals of 1 s the session counts as lost, because the cluster may have closed it.
#[test]
fn a_session_that_was_not_kept_alive_accepts_no_message_until_it_is_opened_again() {
    let mut fixture = Fixture::new(11, [None, Some(Script::Accept)]);
    let client = fixture.connect().unwrap();
    let mut session = KeptSession::new(client, &Config::default(), fixture.now());
    assert_eq!(session.offer(b"before", fixture.now()), Ok(Ok(())));
    fixture.run(8_100);
    for _ in 0..2 {
        let refused = session.offer(b"lost", fixture.now());
        assert!(matches!(refused, Err(SessionError::ClosedByCluster { .. })), "{refused:?}");
    }
    session.reconnect(fixture.now());
    for _ in 0..1_000 {
        session.do_work(fixture.now()).unwrap();
        fixture.run(1);
    }
    assert_eq!(session.offer(b"after", fixture.now()), Ok(Ok(())));
    fixture.run(100);
    assert_eq!(fixture.members[0].received, [&b"before"[..], b"after"]);
}

/// Runs a client for at most `millis`. Returns the error with which its session has ended.
fn run_client(
    fixture: &mut Fixture,
    client: &mut ClusterClient,
    millis: usize,
) -> Option<SessionError> {
    (0..millis).find_map(|_| {
        fixture.run(1);
        client.poll(10, fixture.now(), |_| {});
        client.do_work(fixture.now()).err()
    })
}

/// A client with a session at member 1, which leads term 3.
fn session_at_coracle(seed: u64) -> (Fixture, ClusterClient) {
    let mut fixture = Fixture::new(seed, [Some(Script::Redirect(1)), Some(Script::Lead(3))]);
    fixture.new_leader_timeout = Some(Nanos::from_secs(60));
    let client = fixture.connect().unwrap();
    (fixture, client)
}

#[test]
fn a_client_does_not_wait_for_a_member_that_is_connected_but_silent() {
    for seed in 0..10 {
        let mut fixture = Fixture::new(seed, [Some(Script::Ignore), Some(Script::Accept)]);
        let mut client = fixture.start_client();
        assert_eq!(run_client(&mut fixture, &mut client, 600), None);
        assert!(client.is_connected(), "seed {seed}");
    }
}

#[test]
fn a_client_sends_a_silent_leader_one_request_and_finds_its_successor() {
    let mut fixture = Fixture::new(12, [Some(Script::Redirect(1)), Some(Script::Ignore)]);
    let mut client = fixture.start_client();
    assert_eq!(run_client(&mut fixture, &mut client, 1_200), None);
    fixture.members[0].script = Script::Accept;
    assert_eq!(run_client(&mut fixture, &mut client, 500), None);
    assert!(client.is_connected());
    assert_eq!(fixture.members[1].egress.len(), 1);
}

#[test]
fn a_client_without_answers_asks_only_its_leader_if_that_is_reachable() {
    let (mut fixture, mut client) = session_at_coracle(13);
    assert_eq!(run_client(&mut fixture, &mut client, 2_000), None);
    assert_eq!(fixture.members[1].inquiries, [0_i64; 0], "an idle client does not ask");
    for _ in 0..20 {
        client.offer(b"unanswered").unwrap();
        assert_eq!(run_client(&mut fixture, &mut client, 500), None);
    }
    assert_eq!([0, 1].map(|member| fixture.members[member].inquiries.len()), [0, 3]);
}

#[test]
fn a_client_asks_the_followers_if_its_leader_is_silent_and_leaves_it_for_a_later_one() {
    let (mut fixture, mut client) = session_at_coracle(14);
    fixture.members[1].script = Script::Ignore;
    client.offer(b"unanswered").unwrap();
    assert_eq!(run_client(&mut fixture, &mut client, 2_000), None);
    assert!(fixture.members[0].inquiries.len() >= 3 && client.is_connected());
    fixture.members[0].script = Script::Lead(4);
    let error = run_client(&mut fixture, &mut client, 2_000);
    assert!(matches!(error, Some(SessionError::NewLeaderTimeout { .. })), "{error:?}");
}

#[test]
fn a_session_whose_connection_is_lost_ends_soon_if_the_leader_has_stayed() {
    let (mut fixture, mut client) = session_at_coracle(15);
    // The members have one driver, so they share the stream if both were asked for the session.
    fixture.members.iter_mut().flat_map(|it| it.egress.drain(..)).for_each(Publication::close);
    let error = run_client(&mut fixture, &mut client, 10_000);
    let Some(SessionError::NewLeaderTimeout { waited }) = error else { panic!("{error:?}") };
    assert!(waited < Nanos::from_millis(2_500), "{waited:?}");
}

#[test]
fn a_client_reaches_a_new_leader_whose_announced_name_it_cannot_resolve() {
    let (mut fixture, mut client) = session_at_coracle(16);
    fixture.world.slow_name("zero", Nanos::from_secs(10));
    let announcement = NewLeaderEvent {
        leadership_term_id: 4,
        cluster_session_id: 5,
        leader_member_id: 0,
        ingress_endpoints: b"0=zero:20000",
    };
    fixture.members[1].egress[0].offer(&encode(&announcement)).unwrap();
    fixture.members[0].script = Script::Lead(4);
    assert_eq!(run_client(&mut fixture, &mut client, 1_000), None);
    send(&mut fixture, &mut client, b"hello");
    assert_eq!(fixture.members[0].received, [b"hello"]);
}

#[test]
fn a_client_may_sleep_while_its_keep_alive_meets_back_pressure() {
    let (fixture, mut client) = session_at_coracle(17);
    while client.offer(&[0; 1_000]).is_ok() {}
    let now = Now { mono: fixture.now().mono + Nanos::from_secs(2), ..fixture.now() };
    assert!(client.do_work(now).unwrap().next_deadline > now.mono);
    assert_eq!(client.offer(b""), Err(OfferError::BackPressured));
}
