//! Handles the messages of clients: appends session messages to the log, and passes all others to
//! the core ([`Consensus`]).

use consensus::{
    Admit, ClusterSessionId, Consensus, Ingress as Request, Input, LeadershipTermId, Outcome,
    PRINCIPAL_BYTES_MAX, SessionHeader, SessionStatus,
};
use runtime::identity::{Identity, Role, is_confined_to};
use runtime::{Halt, Now};
use wire::cluster::ingress::{SessionMessageHeader, payload_length_max};
use wire::cluster::query::FromQueryClient;
use wire::cluster::transfer::TransferAck;
use wire::position::{Position, SessionId};

use super::Event;
use crate::OperatorDesk;
use crate::features::queries::Queries;
use crate::log::publisher::LogPublisher;
use crate::member::{Errors, failed};
use crate::options::channels;
use crate::options::config::Settings;
use crate::transport::authentication::Authenticator;
use crate::transport::ingress::codec::FromClient;
use crate::transport::ingress::{IngressHandler, IngressOutcome};
use crate::transport::peers::Peers;
use crate::transport::room::Room;
use crate::transport::session_counters::Origin;

/// Maximum length in bytes of a `SessionOpenEvent` without its response channel: the longest
/// principal, and 160 bytes for the rest. The rest includes the parameters that
/// [`channels::with_term_length`] and [`channels::with_elasticity`] may add to the channel.
const SESSION_OPEN_LENGTH_MAX: usize = PRINCIPAL_BYTES_MAX + 160;

/// Handles the messages of clients during one pass (duty cycle) of the consensus module.
pub(super) struct ClientMessageHandler<'a> {
    pub(super) core: &'a mut Consensus,
    pub(super) log: Option<&'a mut LogPublisher>,
    pub(super) authenticator: &'a mut dyn Authenticator,
    pub(super) queries: &'a mut Queries,
    pub(super) settings: &'a Settings,
    /// Whether clients on this host may receive their responses by IPC.
    pub(super) is_ipc_allowed: bool,
    /// `None` unless the streams of clients are elastic.
    pub(super) room: Option<&'a Room>,
    pub(super) peers: &'a Peers,
    /// New sessions. The caller adds [`Origin::source`].
    pub(super) opened: Vec<(ClusterSessionId, Origin)>,
    pub(super) errors: Errors,
    /// Why the module must end: the log does not accept messages any more.
    pub(super) failure: Option<Halt>,
    pub(super) now: Now,
    /// Messages that were appended to the log, but not reported to the core yet. The caller must
    /// call [`Self::end_run`] after the last message of a pass.
    pub(super) run: Option<MessageRun>,
    pub(super) has_key: bool,
    /// The key of the image that is being read, and whether it has used the session of another.
    pub(super) sender: Option<Identity>,
    pub(super) is_impostor: bool,
    pub(super) unauthorised: i64,
    pub(super) desk: Option<&'a OperatorDesk>,
}

/// Consecutive messages of one session. The core decides whether the first message may be appended.
/// That decision holds for the whole run, because the core gets no other input meanwhile. When the
/// run ends, its messages are reported to the core.
#[derive(Clone, Copy)]
pub(super) struct MessageRun {
    header: SessionHeader,
    /// The position of the log after the last message.
    end: Position,
}

impl IngressHandler for ClientMessageHandler<'_> {
    fn begin_image(&mut self, sender: Option<&Identity>) {
        // The owner is checked at the beginning of a run.
        self.end_run();
        self.sender = sender.cloned();
    }

    fn end_image(&mut self) -> Option<&'static str> {
        std::mem::take(&mut self.is_impostor).then_some("the session belongs to another key")
    }

    #[inline(always)]
    fn message(&mut self, header: &SessionMessageHeader, payload: &[u8]) -> IngressOutcome {
        let session = ClusterSessionId(header.cluster_session_id);
        self.append(session, LeadershipTermId(header.leadership_term_id), payload)
    }

    fn on_transfer_ack(&mut self, ack: &TransferAck) {
        self.end_run();
        if self.may_use(ClusterSessionId(ack.cluster_session_id)) {
            self.core.handle(self.now, Input::TransferAck(*ack));
        }
    }

    fn on_query_message(&mut self, message: &FromQueryClient<'_>) {
        let key = self.sender.as_ref();
        if self.has_key && self.queries.is_of_another(message, key) {
            return self.refuse_impostor();
        }
        let handled = self.queries.on_client_message(Some(self.core), message, key, self.now);
        self.errors.report_all(handled.err());
    }

    fn take(&mut self, message: FromClient<'_>, transport_id: SessionId) -> IngressOutcome {
        self.end_run();
        match message {
            FromClient::Message { leadership_term_id, session, payload } => {
                self.append(session, leadership_term_id, payload)
            }
            FromClient::Connect { request, client_info } => {
                let outcome = self.handle_request(request, self.now);
                if let IngressOutcome::Of(session) = outcome {
                    let (client_info, source) = (client_info.to_string(), String::new());
                    let origin = Origin { client_info, source, session_id: transport_id };
                    self.opened.push((session, origin));
                }
                outcome
            }
            FromClient::Request(
                Request::Admin { session, .. }
                | Request::Close { session, .. }
                | Request::KeepAlive { session, .. }
                | Request::ChallengeResponse { session, .. },
            ) if !self.may_use(session) => IngressOutcome::Done,
            FromClient::Request(request) => self.handle_request(request, self.now),
        }
    }
}

impl ClientMessageHandler<'_> {
    /// Reports the messages of the current run to the core.
    pub(super) fn end_run(&mut self) {
        if let Some(MessageRun { header, end }) = self.run.take() {
            self.core.appended(header.session, end, self.now);
        }
    }

    #[inline(always)]
    fn append(
        &mut self,
        session: ClusterSessionId,
        term: LeadershipTermId,
        payload: &[u8],
    ) -> IngressOutcome {
        let header = match self.run {
            Some(MessageRun { header, .. })
                if header.session == session && header.leadership_term_id == term =>
            {
                header
            }
            _ => {
                self.end_run();
                if !self.may_use(session) {
                    return IngressOutcome::Done;
                }
                match self.core.admit(session, term, self.now) {
                    Admit::Append(header) => header,
                    Admit::Drop => return IngressOutcome::Done,
                    Admit::Wait => return self.leave_waiting(session, term),
                }
            }
        };
        let Some(log) = &mut self.log else { return IngressOutcome::Wait };
        match log.append_message(header, payload) {
            Ok(Outcome::Appended(end)) => {
                self.run = Some(MessageRun { header, end });
                IngressOutcome::Of(session)
            }
            Ok(_) => self.leave_waiting(session, term),
            Err(error) if error.affects_only_this_message() => {
                let length_max = log.longest_message();
                self.refuse_long_message(session, payload.len(), length_max);
                IngressOutcome::Of(session)
            }
            Err(error) => {
                self.failure = Some(failed(error));
                IngressOutcome::Wait
            }
        }
    }

    /// Leaves a message in its stream. It counts as a keep-alive, because those that the client
    /// sends wait behind it.
    #[cold]
    fn leave_waiting(
        &mut self,
        session: ClusterSessionId,
        term: LeadershipTermId,
    ) -> IngressOutcome {
        self.end_run();
        let keep_alive = Request::KeepAlive { leadership_term_id: term, session };
        self.core.handle(self.now, Input::Ingress(keep_alive));
        IngressOutcome::Wait
    }

    /// Whether the sender may speak for a session. The core deals with unknown sessions.
    #[inline]
    fn may_use(&mut self, session: ClusterSessionId) -> bool {
        let known = if self.has_key { self.core.status().session(session) } else { None };
        let is_allowed =
            known.is_none_or(|it| is_confined_to(it.response_channel, self.sender.as_ref()));
        if !is_allowed {
            self.refuse_impostor();
        }
        is_allowed
    }

    #[cold]
    fn refuse_impostor(&mut self) {
        self.unauthorised += 1;
        if !std::mem::replace(&mut self.is_impostor, true) {
            let sender = self.sender.as_ref().map(Identity::to_string);
            self.errors.report(Event::ForeignSession(sender.unwrap_or_else(|| "a client".into())));
        }
    }

    /// Whether a session may make an administrative request.
    fn authorise(&mut self, session: ClusterSessionId, request_type: i32) -> bool {
        let Some(SessionStatus { principal, .. }) = self.core.status().session(session) else {
            return false;
        };
        let refusal = match &self.sender {
            None if self.authenticator.is_authorised(request_type, principal) => return true,
            None => Event::RequestRefused,
            Some(key) if key.role() != Role::Operator => {
                self.unauthorised += 1;
                Event::LackingRole(key.clone())
            }
            Some(_) if self.desk.is_some_and(OperatorDesk::is_full) => Event::RequestRefused,
            Some(key) => {
                let event =
                    format!("{} in session {}: snapshot: authorised", key.name(), session.0);
                self.desk.into_iter().for_each(|desk| desk.log(event.clone()));
                return true;
            }
        };
        self.errors.report(refusal);
        false
    }

    /// Reports to the client that its message is too long for the log. The session stays open. A
    /// client can send such a message if its ingress publication has longer term buffers than the
    /// log.
    #[cold]
    fn refuse_long_message(&mut self, session: ClusterSessionId, length: usize, length_max: usize) {
        let detail =
            format!("a message of {length} bytes exceeds the cluster's limit of {length_max}");
        self.end_run();
        self.core.handle(self.now, Input::MessageRefused(session, &detail));
        self.errors.report(Event::LongMessage(session.0, detail));
    }

    fn handle_request(&mut self, request: Request<'_>, now: Now) -> IngressOutcome {
        let core = &mut *self.core;
        match request {
            Request::Connect { response_channel, .. } => {
                let template = self.settings.egress.as_ref();
                let allowed = self.is_ipc_allowed;
                let refined =
                    channels::refine_response_channel(response_channel, template, allowed);
                let refined =
                    refined.ok().and_then(|it| channels::confine(&it, self.sender.as_ref()));
                let Some(refined) = refined else {
                    self.errors.report(Event::InvalidChannel);
                    return IngressOutcome::Done;
                };
                // A follower has no log publication. It only redirects the client.
                let term_length = match &self.log {
                    Some(log) => log.publication().term_length(),
                    None => self.settings.consensus.log_term_length,
                };
                let length_max = payload_length_max(term_length);
                // The log's `SessionOpenEvent` contains the channel, and must fit into one message.
                if refined.len() > length_max.saturating_sub(SESSION_OPEN_LENGTH_MAX) {
                    self.errors.report(Event::LongChannel(refined.len()));
                    return IngressOutcome::Done;
                }
                // Responses may be as long as requests, so the response channel gets at least the
                // term length of the log. If the channel already has a term length, that length is
                // kept.
                let term_length_min = self.settings.egress_term_length;
                let refined =
                    channels::with_term_length(&refined, term_length.max(term_length_min));
                let refined = channels::with_elasticity(&refined, self.room.is_some());
                let lack_of_room = self.room.and_then(|it| it.refusal(core.status().session_count));
                let terms = Input::SessionTerms {
                    longest_message: length_max,
                    lack_of_room: lack_of_room.as_deref(),
                    allows_attachments: self.peers.all_allow_attachments(),
                    allows_batches: self.peers.all_accept_batches(),
                };
                core.handle(now, terms);
                // Compares the newest session before and after the request, to find out whether the
                // core has created one. It creates none if it refuses or redirects the client.
                let before = core.status().newest_session();
                core.handle(now, Input::Ingress(with_channel(request, &refined)));
                let newest = core.status().newest_session();
                if newest == before {
                    IngressOutcome::Done
                } else {
                    newest.map_or(IngressOutcome::Done, IngressOutcome::Of)
                }
            }
            Request::Admin { leadership_term_id, session, request_type, .. } => {
                let is_authorised = self.authorise(session, request_type);
                self.core.handle(now, Input::Ingress(with_authorisation(request, is_authorised)));
                self.session_outcome(session, leadership_term_id)
            }
            Request::Close { leadership_term_id, session }
            | Request::KeepAlive { leadership_term_id, session } => {
                core.handle(now, Input::Ingress(request));
                self.session_outcome(session, leadership_term_id)
            }
            Request::ChallengeResponse { session, .. } => {
                core.handle(now, Input::Ingress(request));
                // A challenge response contains no term, so the current term is used.
                self.session_outcome(session, self.core.status().leadership_term_id)
            }
        }
    }

    /// Returns the session of a request, if the session is open and the request names the current
    /// term. The caller then links the session to the image on which the request arrived.
    ///
    /// A request of an earlier term must not link the session to its image. When the client learns
    /// of the new term, it replaces its ingress publication. That closes the old image, and the end
    /// of a linked image ends the session.
    fn session_outcome(&self, session: ClusterSessionId, term: LeadershipTermId) -> IngressOutcome {
        let is_current = term == self.core.status().leadership_term_id;
        let is_open = is_current && self.core.status().session(session).is_some();
        if is_open { IngressOutcome::Of(session) } else { IngressOutcome::Done }
    }
}

fn with_channel<'a>(request: Request<'a>, channel: &'a str) -> Request<'a> {
    match request {
        Request::Connect { correlation_id, response_stream_id, version, credentials, .. } => {
            Request::Connect {
                correlation_id,
                response_stream_id,
                version,
                response_channel: channel,
                credentials,
            }
        }
        other => other,
    }
}

fn with_authorisation(request: Request<'_>, is_authorised: bool) -> Request<'_> {
    match request {
        Request::Admin { leadership_term_id, session, correlation_id, request_type, .. } => {
            Request::Admin {
                leadership_term_id,
                session,
                correlation_id,
                request_type,
                is_authorised,
            }
        }
        other => other,
    }
}
