//! The sessions of clients: their streams, their authentication, and the core's actions for them.

mod messages;

use std::collections::{BTreeMap, BTreeSet};

use consensus::{
    ClientAction, ClientInput, ClientNotice, ClusterSessionId, ElectionState, Input, Outcome,
};
use runtime::identity::Identity;
use runtime::{Halt, Nanos, Now, Work};
use wire::bytes::EncodeError;
use wire::counters::table::member::UNAUTHORISED;

use super::{Errors, Member, SHORT_TICK_INTERVAL, event_log};
use crate::features::queries::Queries;
use crate::options::channels;
use crate::transport::authentication::{self, Authenticator, Verdict};
use crate::transport::egress::Egress;
use crate::transport::ingress::Ingress;
use crate::transport::room::Room;
use crate::transport::session_counters::SessionCounters;
use messages::ClientMessageHandler;

pub(crate) struct Clients {
    pub(crate) ingress: Ingress,
    pub(crate) egress: Egress,
    pub(crate) authenticator: Box<dyn Authenticator>,
    /// `None` unless the streams of clients are elastic.
    pub(crate) room: Option<Room>,
    pub(super) sessions: SessionCounters,
    /// The sessions that belong to a key.
    pub(super) keys: BTreeMap<ClusterSessionId, Identity>,
    /// Sessions for which the last verdict of the authenticator was [`Verdict::Pending`].
    pub(super) undecided: BTreeSet<ClusterSessionId>,
    /// Verdicts that the authenticator gave while the core was handing out its actions. The core
    /// receives them right afterwards.
    pub(super) verdicts: Vec<(ClusterSessionId, Verdict)>,
}

/// The refusals name no client. The error log stores equal messages only once, so a client that
/// tries again and again cannot fill it.
#[derive(Debug, thiserror::Error)]
enum Event {
    #[error("refused a client: its credentials were rejected")]
    ClientRefused,
    #[error("refused an administrative request of a client")]
    RequestRefused,
    #[error("refused a message of {0}: its session belongs to another key")]
    ForeignSession(String),
    #[error("refused a request of {0} for a snapshot: that needs the role operator")]
    LackingRole(Identity),
    #[error("invalid response channel from a client")]
    InvalidChannel,
    #[error("a client's response channel is too long: {0} bytes")]
    LongChannel(usize),
    #[error("session {0}: {1}")]
    LongMessage(i64, String),
    #[error("cannot encode an event for a client: {0}")]
    NotEncoded(EncodeError),
}

/// Advances the channels and the authentication of clients. Closes ingress during an election,
/// and opens it once the election is complete. Returns the time at which the next call is due.
pub(super) fn advance(member: &mut Member, now: Now) -> Nanos {
    let Member { core, clients, errors, .. } = member;
    let Clients { egress, ingress, sessions, authenticator, undecided, .. } = clients;
    egress.advance(|input| {
        if let ClientInput::Connected(session) = input {
            sessions.on_connected(session);
        }
        core.handle(now, Input::Client(input));
    });
    sessions.advance();
    undecided.retain(|&session| {
        let verdict = authenticator.poll(session, now);
        if verdict == Verdict::Rejected {
            errors.report(Event::ClientRefused);
        }
        if let Some(verdict) = verdict.for_core() {
            core.handle(now, Input::Authenticated(session, verdict));
        }
        verdict == Verdict::Pending
    });
    let next_poll = if undecided.is_empty() { Nanos::MAX } else { now.mono + SHORT_TICK_INTERVAL };
    if core.status().election_state != ElectionState::Closed || core.status().halted.is_some() {
        ingress.close();
        return Nanos::MAX;
    }
    ingress.open(core.status().is_leading);
    let next_request = ingress.advance(
        now,
        |input| core.handle(now, Input::Client(input)),
        |error| errors.report(error),
    );
    next_request.min(next_poll)
}

/// Reads the messages that clients have sent, unless this member is in an election.
pub(super) fn receive(member: &mut Member, queries: &mut Queries, now: Now) -> Result<Work, Halt> {
    let Member { core, log, peers, clients, config, settings, errors, facts, counters, .. } =
        member;
    let Clients { ingress, sessions, authenticator, room, .. } = clients;
    // An election may have begun since the last full pass. Only full passes close ingress.
    if !ingress.is_open()
        || facts.is_identity_awaited && core.status().is_leading
        || core.status().election_state != ElectionState::Closed
        || core.status().halted.is_some()
        || facts.ingress_end.is_some_and(|it| core.status().log_position > it)
    {
        return Ok(Work::NONE);
    }
    let limit = usize::try_from(config.limits.ingress_fragment_limit.max(1)).unwrap_or(1);
    let mut handler = ClientMessageHandler {
        core,
        log: log.publisher(),
        authenticator: &mut **authenticator,
        queries,
        settings,
        is_ipc_allowed: config.channels.ingress_ipc_allowed,
        room: room.as_ref(),
        peers,
        opened: Vec::new(),
        errors: Errors::default(),
        failure: None,
        now,
        run: None,
        has_key: ingress.has_key,
        sender: None,
        is_impostor: false,
        unauthorised: 0,
        desk: config.operator_desk.as_ref(),
    };
    let count = ingress.receive(limit, &mut handler, |error| errors.report(error));
    handler.end_run();
    if handler.unauthorised > 0 {
        counters.add(UNAUTHORISED, handler.unauthorised);
    }
    errors.0.extend(handler.errors.0);
    for (session, mut origin) in handler.opened {
        origin.source = ingress.address(origin.session_id).unwrap_or_default().to_string();
        sessions.describe(session, &origin);
    }
    handler.failure.map_or_else(|| Ok(Work::done(count)), Err)
}

pub(super) fn perform_actions(member: &mut Member, now: Now) -> usize {
    let Member { core, clients, errors, events, settings, .. } = member;
    let Clients { egress, ingress, sessions, authenticator, undecided, verdicts, keys, .. } =
        clients;
    let done = core.drain_clients(|session, action| {
        let outcome = match action {
            ClientAction::Connect { response_stream_id, response_channel } => {
                egress.connect(session, response_channel, *response_stream_id);
                sessions.connect(session, response_channel);
                keys.remove(&session);
                let key = ingress.has_key.then(|| channels::owner(response_channel)).flatten();
                keys.extend(key.map(|key| (session, key)));
                Outcome::Done
            }
            ClientAction::Authenticate { credentials, is_challenge_response } => {
                let verdict = if *is_challenge_response {
                    authenticator.on_challenge_response(session, credentials, now)
                } else {
                    authentication::begin(
                        &mut **authenticator,
                        (session, keys.get(&session)),
                        credentials,
                        now,
                    )
                };
                if verdict == Verdict::Rejected {
                    errors.report(Event::ClientRefused);
                }
                if verdict == Verdict::Pending {
                    undecided.insert(session);
                } else {
                    verdicts.push((session, verdict));
                }
                Outcome::Done
            }
            ClientAction::Disconnect => {
                egress.disconnect(session);
                sessions.close(session);
                ingress.forget(session);
                undecided.remove(&session);
                keys.remove(&session);
                Outcome::Done
            }
            ClientAction::Notice(notice) => {
                if matches!(notice, ClientNotice::Divert(_)) {
                    ingress.expect_new_image(session);
                }
                egress.send_notice(session, notice, settings)
            }
            other => egress.send(session, other).unwrap_or_else(|error| {
                errors.report(Event::NotEncoded(error));
                Outcome::Done
            }),
        };
        if outcome == Outcome::Done {
            events.log_all(|| event_log::client_action(session, action));
        }
        outcome
    });
    // The core gets the verdicts only now, because `drain_clients` borrows it.
    for (session, verdict) in verdicts.drain(..) {
        if let Some(verdict) = verdict.for_core() {
            core.handle(now, Input::Authenticated(session, verdict));
        }
    }
    done
}
