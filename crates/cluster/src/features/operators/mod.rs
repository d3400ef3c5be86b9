//! Shows operators what has become of their requests. Serves those on other hosts
//! (docs/operating/remote.md), if the member has a key.

pub mod control;
mod desk;
mod execution;

use client::{CorrelationId, ExclusivePublication, OfferError, Resource, Subscription};
use consensus::ModuleState;
use runtime::identity::Role;
use runtime::{Halt, Nanos, Now, Work};
use wire::cluster::operator::{Command, OperatorRequest, OperatorResponse, Outcome, STREAM};
use wire::cluster::query::encode_into;
use wire::cluster::rules::Limit;
use wire::message::Message as _;
use wire::uri::key;

pub use desk::OperatorDesk;

use crate::features::rules::setting_text;
use crate::features::{Feature, Member, Rows};
use crate::member::SHORT_TICK_INTERVAL;
use crate::options::channels;
use control::{Doubt, Failure, REQUEST, RESULT};
use execution::{Answer, RemoteExecution};

/// Maximum number of operators at a time. The requests of further ones wait.
const CONNECTIONS_MAX: usize = 32;
/// Time limit for reaching an operator. No request begins before its answer can be sent.
const CONNECT_TIMEOUT: Nanos = Nanos::from_secs(5);
const EXECUTION_TIMEOUT: Nanos = Nanos::from_secs(3600);
/// Time between two polls for requests.
const POLL_INTERVAL: Nanos = Nanos::from_millis(1);

wire::counters! {
    const COUNTERS;
    /// Requests of operators on other hosts that were logged as events.
    REQUESTS = 871, "Cluster operator requests" => "member_operator_requests_total";
    /// Rises by 1 when a suspension or its end is committed, so it is odd during a suspension.
    SUSPENSIONS = 869, "Cluster committed suspension changes";
    /// On the leader of a shutdown or abort: 1 once a quorum is known to end, 2 once all are.
    ENDING = 889, "Cluster confirmed end";
}

/// Values of [`ENDING`].
const QUORUM_ENDS: i64 = 1;
const ALL_END: i64 = 2;

#[derive(Debug, thiserror::Error)]
enum Event {
    #[error("cannot receive the requests of operators: {0}")]
    NoSubscription(client::AddError),
    #[error("dropped a request for operators: it is invalid, or its sender has no operator's key")]
    Dropped,
}

/// Takes the request in [`REQUEST`], before the features that execute it have their turn.
#[derive(Default)]
pub(crate) struct Intake;

impl Feature for Intake {
    const COUNTERS: Rows = control::MAILBOX_COUNTERS;

    fn on_full_pass(&mut self, member: &mut Member, now: Now) -> Result<Work, Halt> {
        let Member { requests, counters, .. } = member;
        if let Some(freed) = requests.take(counters.get(REQUEST)) {
            counters.set(RESULT, requests.result(now.mono));
            counters.set(REQUEST, freed);
        }
        Ok(Work::NONE)
    }
}

pub(crate) struct Operators {
    requests: Option<Resource<Subscription>>,
    connections: Vec<Connection>,
    next_poll: Nanos,
}

/// One run of a command. Its next request waits in the image until this one is answered.
struct Connection {
    image: CorrelationId,
    /// The name of the key, and the address.
    operator: String,
    responses: Resource<ExclusivePublication>,
    request: Option<Request>,
    /// Only the first request for the status is an event, because `top` repeats it each second.
    has_described: bool,
}

struct Request {
    id: i64,
    command: Command,
    member_id: i32,
    arrived: Nanos,
    execution: Option<RemoteExecution>,
}

impl Feature for Operators {
    const COUNTERS: Rows = COUNTERS;

    fn on_full_pass(&mut self, member: &mut Member, now: Now) -> Result<Work, Halt> {
        show_outcomes(member, now.mono);
        if self.requests.is_none() || now.mono < self.next_poll {
            return Ok(Work::NONE);
        }
        self.next_poll = now.mono + POLL_INTERVAL;
        let count = self.receive(member, now.mono);
        self.connections.iter_mut().for_each(|it| it.advance(member, now));
        let is_busy = self.connections.iter().any(|it| it.request.is_some());
        Ok(Work::done(count).due(if is_busy { now.mono + SHORT_TICK_INTERVAL } else { Nanos::MAX }))
    }

    /// Answers in the last pass of a member that ends.
    #[inline]
    fn after_actions(&mut self, member: &mut Member, now: Now) -> Work {
        if member.core.status().halted.is_some() {
            show_outcomes(member, now.mono);
            self.connections.iter_mut().for_each(|it| it.advance(member, now));
        }
        Work::NONE
    }
}

fn show_outcomes(Member { core, counters, settings, requests, .. }: &mut Member, now: Nanos) {
    counters.set(RESULT, requests.result(now));
    let (status, is_suspended) = (core.status(), counters.get(SUSPENSIONS) % 2 == 1);
    let opposite = if is_suspended { ModuleState::Active } else { ModuleState::Suspended };
    if status.control().committed_state == opposite {
        counters.add(SUSPENSIONS, 1);
    }
    match status.control().ending_member_count {
        Some(count) if count >= settings.consensus.members.len() => counters.set(ENDING, ALL_END),
        Some(count) if count >= settings.consensus.quorum() => counters.set(ENDING, QUORUM_ENDS),
        _ => {}
    }
}

impl Operators {
    pub(super) fn new(member: &mut Member) -> Self {
        for row in [SUSPENSIONS, ENDING, RESULT, REQUEST] {
            member.counters.set(row, 0);
        }
        let Member { handle, settings, .. } = member;
        let requests = client::has_key(handle).then(|| {
            let channel = channels::consensus_subscription(&settings.peers, &settings.own);
            let channel = channel.with(key::PEER, Role::Operator.word()).to_string();
            Resource::Requested(handle.add_subscription(&channel, STREAM))
        });
        Self { requests, connections: Vec::new(), next_poll: Nanos(i64::MIN) }
    }

    fn receive(&mut self, member: &mut Member, now: Nanos) -> usize {
        let subscription = match self.requests.as_mut().map(Resource::poll) {
            Some(Ok(Some(subscription))) => subscription,
            Some(Err(error)) => {
                member.errors.report(Event::NoSubscription(error));
                self.requests = None;
                return 0;
            }
            _ => return 0,
        };
        let connections = &mut self.connections;
        let is_open = |id| subscription.images().any(|image| image.correlation_id() == id);
        connections.retain(|it| it.request.is_some() || is_open(it.image));
        client::poll_images(subscription, CONNECTIONS_MAX, |image, _| {
            let id = image.correlation_id();
            let known = connections.iter().position(|it| it.image == id);
            let is_full = connections.len() >= CONNECTIONS_MAX;
            let mut bytes = Vec::new();
            if known.map_or(is_full, |index| connections[index].request.is_some())
                || member.config.operator_desk.as_ref().is_some_and(OperatorDesk::is_full)
                || image.poll(1, |fragment| bytes.extend(fragment.payload())) == 0
            {
                return 0;
            }
            let key = image.sender().filter(|it| it.role() == Role::Operator);
            let checked = key.zip(OperatorRequest::decode(&bytes).ok()).and_then(|(key, it)| {
                Some((
                    key,
                    it,
                    channels::confine(str::from_utf8(it.response_channel).ok()?, Some(key))?,
                ))
            });
            let Some((key, OperatorRequest { request_id, command, member_id, .. }, channel)) =
                checked
            else {
                member.errors.report(Event::Dropped);
                return 1;
            };
            let request =
                Some(Request { id: request_id, command, member_id, arrived: now, execution: None });
            let address = image.source_identity().split(' ').next().unwrap_or_default();
            match known {
                Some(index) => connections[index].request = request,
                None => connections.push(Connection {
                    image: id,
                    operator: format!("{} at {address}", key.name()),
                    responses: Resource::Requested(
                        member.handle.add_exclusive_publication(&channel, STREAM),
                    ),
                    request,
                    has_described: false,
                }),
            }
            1
        })
    }
}

impl Connection {
    fn advance(&mut self, member: &mut Member, now: Now) {
        let is_connected =
            self.responses.poll().is_ok_and(|it| it.is_some_and(|it| it.is_connected()));
        let Some(mut request) = self.request.take() else { return };
        let after = |timeout, failure: Failure| {
            (now.mono - request.arrived >= timeout)
                .then(|| (failure.outcome(), failure.to_string()))
        };
        let answer = match &mut request.execution {
            Some(execution) => execution.poll(member, now).or_else(|| {
                after(EXECUTION_TIMEOUT, Failure::Unknown(Doubt::Timeout(EXECUTION_TIMEOUT)))
            }),
            None if !is_connected => {
                after(CONNECT_TIMEOUT, Failure::Refused("the operator cannot be reached"))
            }
            None => {
                let begun = RemoteExecution::begin(member, request.command, request.member_id, now);
                if begun.is_ok() && request.command != Command::Describe {
                    self.log(member, &request, "begun");
                }
                begun.map(|it| request.execution = Some(it)).err()
            }
        };
        match answer {
            Some(answer) => self.answer(member, &request, &answer),
            None => self.request = Some(request),
        }
    }

    fn answer(&mut self, member: &mut Member, request: &Request, (outcome, text): &Answer) {
        let result = match (request.command, outcome) {
            (Command::FindLeader, _) => None,
            // `coracle member` repeats this request while it waits.
            (Command::Members, _) => None,
            (Command::Describe, Outcome::Done) => {
                (!std::mem::replace(&mut self.has_described, true)).then(|| "done".to_string())
            }
            (_, Outcome::Done) => Some(format!("done: {}", text.lines().next().unwrap_or(""))),
            (_, Outcome::Failed) => Some(format!("failed: {text}")),
            (_, Outcome::InDoubt) => Some(format!("unknown: {text}")),
            _ => Some(format!("refused: {text}")),
        };
        if let Some(result) = result {
            member.counters.add(REQUESTS, 1);
            self.log(member, request, &result);
        }
        let leader_member_id = member.core.status().leader.map_or(-1, |it| it.0);
        let (request_id, outcome, text) = (request.id, *outcome, text.as_bytes());
        let mut bytes = Vec::new();
        encode_into(&OperatorResponse { request_id, outcome, leader_member_id, text }, &mut bytes);
        // Only an operator who has gone, or reads no answers, causes other errors.
        if let Resource::Created(responses) = &mut self.responses
            && responses.offer(&bytes) == Err(OfferError::AdminAction)
        {
            let _ = responses.offer(&bytes);
        }
    }

    fn log(&self, member: &Member, request: &Request, result: &str) {
        let command = match (request.command, request.member_id) {
            (Command::AddMember, id) => format!("member add {id}"),
            (Command::RemoveMember, id) => format!("member remove {id}"),
            (Command::FollowerSnapshot, _) => "snapshot --follower".to_string(),
            (Command::TransferLeadership, id @ 0..) => format!("transfer-leadership --to {id}"),
            (Command::TransferLeadership, _) => "transfer-leadership".to_string(),
            (Command::Rules, rules @ 1..) => format!("rules --switch {rules}"),
            (Command::Rules, ..-1) => "rules --cancel".to_string(),
            (command, rest) => match command.packed_limit(rest).map(Limit::unpack) {
                Some(Some((limit, value))) => {
                    format!("limits --set {}", setting_text(limit, value))
                }
                Some(None) => "limits".to_string(),
                None => format!("{command:?}").to_lowercase(),
            },
        };
        if let Some(desk) = &member.config.operator_desk {
            desk.log(format!("{}: {command}: {result}", self.operator));
        }
    }
}
