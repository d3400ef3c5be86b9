//! Checks how an Aeron leader reacts to probes. In a canvass position, a member reports the last
//! term and the end of its log. A probe is a canvass position that names another term instead. Only
//! Coracle's members send probes, for the rules F1 and V2 in docs/internals/election.md.
//!
//! This program takes the place of one or two members on the consensus stream.

use std::sync::Arc;

use cluster::config::Config;
use cluster::peers::{self, Peers};
use cluster::recording_log::RecordingLog;
use consensus::{
    CanvassPosition, ElectionState, LeadershipTermId, MemberId, NewLeadershipTerm, PeerMessage,
    RequestVote, TermRecord, Vote,
};
use coracle::prelude::*;
use os::files::OsFiles;
use runtime::Nanos;
use runtime::files::Files;
use wire::bytes::SemanticVersion;

use crate::cluster::CONTENT;
use crate::cluster_session::Session;
use crate::coracle_side::{self, Deadline};
use crate::members::{self, ALL_PARTS, Member, Plan, Side, counter};
use crate::{Test, TestContext, test};

pub(crate) const TESTS: &[Test] = &[
    test("aeron_leader_answers_probes", &[], probes),
    test("aeron_leader_waits_for_log_positions_until_dislodged", &[], waits_for_log_positions),
];

/// A fake member that only sends and receives consensus messages.
struct FakeMember {
    id: i32,
    peers: Peers,
    _client: Client,
    received: Vec<PeerMessage>,
}

impl FakeMember {
    /// Starts a fake member with this id, at the addresses that the cluster's members expect.
    fn start(plan: &Plan, id: usize, driver: &Driver) -> Result<Self, String> {
        let client = coracle_side::connect(driver.directory())?;
        let config: Config = plan.config(id)?;
        let settings = config.check().map_err(|error| error.to_string())?;
        let handle = (*client).clone();
        let mut pending = peers::subscribe(&handle, &settings, &config.channels);
        let deadline = Deadline::new();
        let subscription = loop {
            match pending.poll().map_err(|error| error.to_string())? {
                Some(subscription) => break subscription,
                None => deadline.pause("a subscription to the consensus channel")?,
            }
        };
        // The default of `aeron.cluster.app.version`, which the members of Aeron use too.
        let version = SemanticVersion::new(0, 0, 1);
        let peers = Peers::new(&handle, subscription, &settings, &config.channels, version);
        let id = i32::try_from(id).map_err(|error| error.to_string())?;
        Ok(Self { id, peers, _client: client, received: Vec::new() })
    }

    fn step(&mut self) -> Result<(), String> {
        let mut failed = None;
        self.peers.advance(os::clock::now(), |error| failed = Some(error.to_string()));
        let Self { peers, received, .. } = self;
        peers.receive(|message| received.push(message), |error| failed = Some(error.to_string()));
        failed.map_or(Ok(()), Err)
    }

    fn send(&mut self, to: usize, message: &PeerMessage) -> Result<(), String> {
        let to = MemberId(i32::try_from(to).map_err(|error| error.to_string())?);
        self.peers.send(to, message).map_err(|error| error.to_string())
    }

    /// Sends a canvass position with this log term, log position 0 and the leadership term `term`.
    fn canvass(&mut self, to: usize, log_term: i64, term: i64) -> Result<(), String> {
        let message = PeerMessage::CanvassPosition(CanvassPosition {
            log_leadership_term_id: LeadershipTermId(log_term),
            log_position: Position(0),
            leadership_term_id: LeadershipTermId(term),
            follower_member_id: MemberId(self.id),
        });
        self.send(to, &message)
    }

    /// Requests a vote for a term, with an empty log.
    fn request_vote(&mut self, to: usize, term: i64) -> Result<(), String> {
        let message = PeerMessage::RequestVote(RequestVote {
            log_leadership_term_id: LeadershipTermId(-1),
            log_position: Position(0),
            candidate_term_id: LeadershipTermId(term),
            candidate_member_id: MemberId(self.id),
        });
        self.send(to, &message)
    }

    /// Votes for every candidate that has requested a vote since the last call.
    fn vote(&mut self) -> Result<(), String> {
        let received = std::mem::take(&mut self.received);
        for message in received {
            let PeerMessage::RequestVote(request) = message else { continue };
            let to = usize::try_from(request.candidate_member_id.0).unwrap_or(0);
            let vote = PeerMessage::Vote(Vote {
                candidate_term_id: request.candidate_term_id,
                log_leadership_term_id: LeadershipTermId(0),
                log_position: Position(0),
                candidate_member_id: request.candidate_member_id,
                follower_member_id: MemberId(self.id),
                vote: true,
            });
            self.send(to, &vote)?;
        }
        Ok(())
    }
}

/// Reads the leadership terms in a member's recording log.
fn leadership_terms(member: &Member) -> Result<Vec<TermRecord>, String> {
    let files: Arc<dyn Files> = Arc::new(OsFiles);
    let log = RecordingLog::read(&files, &member.cluster_directory())
        .map_err(|error| error.to_string())?;
    Ok(log.terms())
}

/// Waits until one of these members leads in this term or a later one. Returns the index of the
/// leader, and the terms in its recording log.
fn wait_for_leader_in(nodes: &[Member], term: i64) -> Result<(usize, Vec<TermRecord>), String> {
    let deadline = Deadline::new();
    loop {
        let leader = members::wait_for_leader(nodes)?;
        let terms = leadership_terms(&nodes[leader])?;
        if terms.last().is_some_and(|last| last.term.0 >= term) {
            return Ok((leader, terms));
        }
        deadline.pause(&format!("a leader of term {term} or later: {terms:?}"))?;
    }
}

/// Runs two members of Aeron and a fake one. Twice the fake member requests votes in a higher term,
/// with an empty log. Each time the leader must begin an election, so that the recording log gets
/// several terms. Then the leader must answer canvass positions with all log terms from -1 to its
/// own. The answers must agree with its recording log.
fn probes(context: &TestContext) -> Result<String, String> {
    let plan = Plan::new(&context.work, 3);
    let mut nodes = vec![
        plan.start(context, Side::Aeron, 0, ALL_PARTS)?,
        plan.start(context, Side::Aeron, 1, ALL_PARTS)?,
    ];
    let driver = coracle_side::start_driver(&context.work.join("fake"), 0.0)?;
    let mut fake = FakeMember::start(&plan, 2, &driver)?;
    let (mut leader, mut terms) = wait_for_leader_in(&nodes, 0)?;
    for _ in 0..2 {
        let last = terms.last().map_or(-1, |last| last.term.0);
        let deadline = Deadline::new();
        // The requests are repeated, because messages are lost until the publications of the fake
        // member are connected.
        while nodes.iter().any(Member::is_in_service) {
            fake.step()?;
            fake.request_vote(0, last + 1)?;
            fake.request_vote(1, last + 1)?;
            deadline.pause("vote requests to end the term")?;
            os::thread::sleep(Nanos::from_millis(20));
        }
        (leader, terms) = wait_for_leader_in(&nodes, last + 1)?;
    }
    let last = terms.last().map_or(-1, |last| last.term.0);
    let mut answers = Vec::new();
    for id in -1..=last {
        answers.push(probe(&mut fake, leader, id, last)?);
    }
    // A leader in service must ignore a canvass position with a higher log term.
    let deadline_at = os::clock::now().mono + Nanos::from_secs(1);
    fake.received.clear();
    while os::clock::now().mono < deadline_at {
        fake.canvass(leader, last + 5, last + 5)?;
        fake.step()?;
        os::thread::sleep(Nanos::from_millis(50));
    }
    // The leader may still answer the earlier canvass positions. Only an answer with a higher log
    // term is an error.
    let is_answer = |message: &PeerMessage| match message {
        PeerMessage::NewLeadershipTerm(it) => it.log_leadership_term_id.0 > last,
        _ => false,
    };
    if !nodes[leader].is_leader() || fake.received.iter().any(is_answer) {
        let answers_received: Vec<&PeerMessage> =
            fake.received.iter().filter(|it| is_answer(it)).collect();
        let state = members::describe(&nodes);
        return Err(format!(
            "the leader has reacted to a canvass of a higher term: {answers_received:?}{state}"
        ));
    }
    check(&terms, &answers, leader)?;
    drop(fake);
    nodes.drain(..).try_for_each(Member::finish)?;
    driver.close().map_err(|error| error.to_string())?;
    Ok(format!(
        "terms {:?}, canvasses of terms -1 to {last} answered from recording.log",
        terms_and_bases(&terms)
    ))
}

fn terms_and_bases(terms: &[TermRecord]) -> Vec<(i64, i64)> {
    terms.iter().map(|record| (record.term.0, record.base.0)).collect()
}

/// Sends a canvass position with the log term `id` to the leader, and returns the answer.
fn probe(
    fake: &mut FakeMember,
    leader: usize,
    id: i64,
    term: i64,
) -> Result<NewLeadershipTerm, String> {
    let deadline = Deadline::new();
    fake.received.clear();
    loop {
        fake.canvass(leader, id, term)?;
        fake.step()?;
        let answer = fake.received.drain(..).find_map(|message| match message {
            PeerMessage::NewLeadershipTerm(it)
                if (it.log_leadership_term_id.0, it.leadership_term_id.0) == (id, term) =>
            {
                Some(it)
            }
            _ => None,
        });
        if let Some(answer) = answer {
            return Ok(answer);
        }
        deadline.pause(&format!("an answer to the canvass of term {id}"))?;
        os::thread::sleep(Nanos::from_millis(20));
    }
}

/// Checks the answers to canvass positions. Each must contain the term that follows the log term of
/// the canvass position. The base and end of this term must be those in the leader's recording log.
fn check(terms: &[TermRecord], answers: &[NewLeadershipTerm], leader: usize) -> Result<(), String> {
    let current = *terms.last().ok_or("recording.log has no term")?;
    for answer in answers {
        let id = answer.log_leadership_term_id.0;
        let next = terms.iter().find(|record| record.term.0 > id);
        let after = next.and_then(|next| terms.iter().find(|it| it.term > next.term));
        let expected = (
            next.map(|next| next.term),
            next.map(|next| next.base),
            after.map(|after| after.base),
            current.term,
            current.base,
            Some(leader),
        );
        let found = (
            answer.next_leadership_term_id,
            answer.next_term_base_log_position,
            answer.next_log_position,
            answer.leadership_term_id,
            answer.term_base_log_position,
            usize::try_from(answer.leader_member_id.0).ok(),
        );
        if found != expected {
            return Err(format!(
                "canvass of term {id}: {found:?}, expected {expected:?}; terms {terms:?}"
            ));
        }
    }
    Ok(())
}

/// Two fake members elect an Aeron member that has a log. They never report that they have this
/// log. The member must wait for their log positions until it receives a canvass position with a
/// higher log term. No timeout may end the wait.
fn waits_for_log_positions(context: &TestContext) -> Result<String, String> {
    const WAITING: i64 = ElectionState::LeaderLogReplication as i64;
    let plan = Plan::new(&context.work, 3);
    let nodes = plan.start_all(context, &[Side::Aeron; 3])?;
    let leader = members::wait_for_leader(&nodes)?;
    let node = nodes.get(leader).ok_or("no such member")?;
    let mut session = Session::open(node, plan.endpoints(0..3), CONTENT)?;
    session.echo(200, || Ok(()))?;
    members::wait_for_equal_states(&nodes, 200)?;
    drop(session);
    nodes.into_iter().try_for_each(Member::finish)?;
    let node = plan.start(context, Side::Aeron, 0, ALL_PARTS)?;
    let driver = coracle_side::start_driver(&context.work.join("fakes"), 0.0)?;
    let mut fakes = [FakeMember::start(&plan, 1, &driver)?, FakeMember::start(&plan, 2, &driver)?];
    let deadline = Deadline::new();
    while node.counter(counter::ELECTION) != Some(WAITING) {
        for fake in &mut fakes {
            fake.canvass(0, 0, 0)?;
            fake.step()?;
            fake.vote()?;
        }
        os::thread::sleep(Nanos::from_millis(20));
        deadline.pause(&format!(
            "the member to wait for log positions{}",
            members::describe([&node])
        ))?;
    }
    // Five times the leader's heartbeat timeout, and twice the startup canvass timeout.
    const WATCH: Nanos = Nanos::from_secs(10);
    let began = os::clock::now().mono;
    while os::clock::now().mono - began < WATCH {
        for fake in &mut fakes {
            fake.step()?;
            fake.received.clear();
        }
        if node.counter(counter::ELECTION) != Some(WAITING) {
            let state = members::describe([&node]);
            return Err(format!("the member has stopped waiting for log positions{state}"));
        }
        os::thread::sleep(Nanos::from_millis(20));
    }
    let deadline = Deadline::new();
    while node.counter(counter::ELECTION) == Some(WAITING) {
        for fake in &mut fakes {
            fake.canvass(0, 1_000, 1_000)?;
            fake.step()?;
        }
        os::thread::sleep(Nanos::from_millis(20));
        deadline.pause("a canvass of a higher term to end the wait")?;
    }
    let took = os::clock::now().mono - began - WATCH;
    drop(fakes);
    node.finish()?;
    driver.close().map_err(|error| error.to_string())?;
    Ok(format!(
        "waited {} s; then a canvass of a higher term ended the wait in {} ms",
        WATCH.as_millis() / 1000,
        took.as_millis()
    ))
}
