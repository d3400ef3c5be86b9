//! Handles requests: authorisation, checks and responses.

use std::collections::VecDeque;

use client::CorrelationId;
use runtime::event_log::codes::archive as codes;
use runtime::identity::{Identity, Role, confine};
use wire::archive::repair::RepairRequest;
use wire::archive::request::{AuthConnectRequest, Request};
use wire::archive::response::{ArchiveErrorCode, ControlResponseCode};
use wire::counters::table::archive as rows;
use wire::message::{Message, MessageHeader};
use wire::time::Now;
use wire::uri::key;

use super::replays::token_of;
use super::source::RawRequest;
use super::{Conductor, event_log};
use crate::conductor::channel;
use crate::control::authentication::role_permits;
use crate::control::listing::{
    Listing, ListingKind, RecordingFilter, contains, recording_descriptor, subscription_descriptor,
};
use crate::control::outbox::response;
use crate::control::refusal::Refusal;
use crate::control::session::{ConnectRequest, Session};
use crate::files::catalog::Recording;

/// The field `relevant_id` of the response; `None` if the response is sent later, or if the request
/// gets no response. For the meaning of the id, see
/// docs/internals/archive-protocol.md, "Requests and responses".
pub(super) type Answer = Result<Option<i64>, Refusal>;

/// The client that sent a request.
#[derive(Clone, Copy)]
pub(crate) struct Requester {
    pub(super) session_id: i64,
    pub(super) correlation_id: i64,
    /// The image on which the request arrived.
    pub(super) image: CorrelationId,
}

/// Converts a `ConnectRequest`, which clients such as aeron-go send, into the `AuthConnectRequest`
/// that has replaced it. That has the same fields, and two more of variable length.
fn with_empty_credentials(bytes: &[u8]) -> Option<Vec<u8>> {
    const CONNECT_REQUEST: u16 = 2;
    MessageHeader::decode(bytes).ok().filter(|header| header.template_id == CONNECT_REQUEST)?;
    let template_id = <AuthConnectRequest<'_> as Message<'_>>::TEMPLATE_ID.to_le_bytes();
    Some([&bytes[..2], &template_id, &bytes[4..], &[0; 8]].concat())
}

impl Conductor {
    /// Handles new requests in order, and closes the sessions of images that are gone.
    pub(super) fn serve_requests(&mut self, now: Now) -> usize {
        let (mut inbound, mut closed_images) = (Vec::new(), Vec::new());
        for source in &mut self.sources {
            source.poll(&mut inbound, &mut closed_images);
        }
        let count = inbound.len() + closed_images.len();
        for request in inbound {
            self.on_request(&request, now);
        }
        for image in closed_images {
            let sessions = self.sessions.values_mut().filter(|it| it.image() == image);
            sessions.for_each(Session::close);
        }
        count
    }

    fn on_request(&mut self, inbound: &RawRequest, now: Now) {
        let converted = with_empty_credentials(&inbound.bytes);
        let request = match Request::decode(converted.as_deref().unwrap_or(&inbound.bytes)) {
            Ok(Some(request)) => request,
            Ok(None) => return self.on_repair_request(inbound, now),
            Err(error) => return self.log_error(&format!("malformed request: {error}"), now),
        };
        self.event_log.log_all(|| event_log::request(&request, ids(&request)));
        match &request {
            Request::AuthConnectRequest(connect) => {
                return self.on_connect_request(connect, inbound, now);
            }
            Request::CloseSessionRequest(it) => {
                if let Some(session) = self.session_of(it.control_session_id, inbound.image) {
                    session.close();
                }
                return;
            }
            Request::ChallengeResponse(it) => {
                let (id, correlation_id) = (it.control_session_id, it.correlation_id);
                let sessions = &mut self.sessions;
                let session = sessions.get_mut(&id).filter(|it| it.image() == inbound.image);
                if let Some(session) = session {
                    let answer = it.encoded_credentials;
                    let authenticator = &mut *self.authenticator;
                    session.on_challenge_response(correlation_id, answer, authenticator, now);
                }
                return;
            }
            _ => {}
        }
        let Some((session_id, correlation_id)) = ids(&request) else { return };
        let requester = Requester { session_id, correlation_id, image: inbound.image };
        if !self.is_admitted(requester, inbound, Some(&request), now) {
            return;
        }
        let template_id = MessageHeader::decode(&inbound.bytes).map_or(0, |it| it.template_id);
        let answer = self.authorise(requester, template_id, now).and_then(|()| {
            if matches!(request, Request::KeepAliveRequest(_)) {
                return Ok(None);
            }
            self.dispatch(requester, &request, now)
        });
        self.answer(requester, answer);
    }

    /// Handles a request that Aeron's protocol does not have.
    fn on_repair_request(&mut self, inbound: &RawRequest, now: Now) {
        let request = match RepairRequest::decode(&inbound.bytes) {
            Ok(Some(request)) => request,
            // Newer clients may send messages that this version does not know.
            Ok(None) => return,
            Err(error) => return self.log_error(&format!("malformed request: {error}"), now),
        };
        let (session_id, correlation_id) = match &request {
            RepairRequest::HolesRequest(it) => (it.control_session_id, it.correlation_id),
            RepairRequest::ReadPieceRequest(it) => (it.control_session_id, it.correlation_id),
            RepairRequest::WritePieceRequest(it) => (it.control_session_id, it.correlation_id),
            _ => return,
        };
        let requester = Requester { session_id, correlation_id, image: inbound.image };
        if self.is_admitted(requester, inbound, None, now) {
            let template_id = MessageHeader::decode(&inbound.bytes).map_or(0, |it| it.template_id);
            let answer = self.authorise(requester, template_id, now);
            let answer = answer.and_then(|()| self.dispatch_repair(requester, &request));
            self.answer(requester, answer);
        }
    }

    /// The key of a requester whose replays may go only to itself.
    pub(super) fn confined_key(&self, requester: Requester) -> Option<&Identity> {
        self.sessions.get(&requester.session_id)?.key().filter(|key| key.role() != Role::Member)
    }

    fn session_of(&mut self, id: i64, image: CorrelationId) -> Option<&mut Session> {
        self.sessions.get_mut(&id).filter(|session| session.image() == image)
    }

    /// Whether a request may be handled. Its session must be authenticated. The request must also
    /// either arrive on the image of its session, or be a replay request with a valid token.
    ///
    /// If a request arrives on another image with an invalid token, the client gets an error
    /// response. All other requests that are not admitted are dropped without a response.
    fn is_admitted(
        &mut self,
        requester: Requester,
        inbound: &RawRequest,
        request: Option<&Request<'_>>,
        now: Now,
    ) -> bool {
        let has_valid_token = request.is_some_and(|it| self.has_valid_token(it, now));
        let Some(session) = self.sessions.get_mut(&requester.session_id) else { return false };
        if session.key() != inbound.key.as_ref() {
            self.log_error("dropped a request: its session belongs to another key", now);
            return false;
        }
        if session.image() != requester.image && !has_valid_token {
            if request.and_then(token_of).is_some() {
                // Without a response, the client would wait until its timeout.
                let refusal = Refusal::generic("the replay token is unknown or too old");
                self.refuse(requester.session_id, requester.correlation_id, &refusal);
            }
            self.log_error(
                "dropped a request: it did not come from its session's publication",
                now,
            );
            return false;
        }
        session.activate()
    }

    fn authorise(
        &mut self,
        requester: Requester,
        template_id: u16,
        now: Now,
    ) -> Result<(), Refusal> {
        let Some(session) = self.sessions.get(&requester.session_id) else { return Ok(()) };
        let lacking = session.key().filter(|key| !role_permits(key.role(), template_id));
        if lacking.is_none() && self.authenticator.is_authorised(template_id, &session.principal) {
            return Ok(());
        }
        let cause = lacking.map(|key| format!(": {key} may only read")).unwrap_or_default();
        let text = format!("unauthorised action {template_id}{cause}");
        self.log_error(&format!("refused a request: {text}"), now);
        Err(Refusal::new(ArchiveErrorCode::UnauthorisedAction, text))
    }

    /// Queues the response to a request. If syncs are enabled, a success response is sent only once
    /// all changes of the catalog are durable.
    pub(super) fn answer(&mut self, requester: Requester, answer: Answer) {
        let barrier = self.catalog_sync.barrier(&mut self.catalog);
        let Requester { session_id, correlation_id, .. } = requester;
        match answer {
            Ok(Some(relevant_id)) => self.confirm(session_id, correlation_id, relevant_id, barrier),
            Ok(None) => {}
            Err(refusal) => self.refuse(session_id, correlation_id, &refusal),
        }
    }

    fn on_connect_request(
        &mut self,
        request: &AuthConnectRequest<'_>,
        inbound: &RawRequest,
        now: Now,
    ) {
        let control = &self.config.control;
        let Ok(requested) = channel::parse(request.response_channel) else {
            return self.log_error("dropped a connect request: invalid response channel", now);
        };
        let mut response = channel::strip(&requested);
        if inbound.key.is_some() && !confine(&mut response, inbound.key.as_ref()) {
            return self.log_error("dropped a connect request: expected UDP without tags", now);
        }
        let parameter_or =
            |name, default: String| requested.value(name).map_or(default, str::to_string);
        response.set(
            key::TERM_LENGTH,
            parameter_or(key::TERM_LENGTH, control.term_buffer_length.to_string()),
        );
        response
            .set(key::SPARSE, parameter_or(key::SPARSE, control.term_buffer_sparse.to_string()));
        response.set(key::MTU, parameter_or(key::MTU, control.mtu_length.to_string()));
        if channel::is_response(&requested) {
            response.set(key::RESPONSE_CORRELATION_ID, inbound.image.0);
        }
        let session_id = self.next_session_id;
        self.next_session_id += 1;
        let info = String::from_utf8_lossy(request.client_info);
        let separator = if info.is_empty() { "" } else { " " };
        let label = format!("control-session: {info}{separator}{}", inbound.description);
        let label = self.counter_label(&label);
        let mut counter_key = self.archive_id.to_le_bytes().to_vec();
        counter_key.extend_from_slice(&session_id.to_le_bytes());
        let counter =
            self.client.add_counter(rows::CONTROL_SESSION.type_id, &counter_key, label.as_str());
        let connect = ConnectRequest {
            session_id,
            image: inbound.image,
            correlation_id: request.correlation_id,
            version: request.version,
            credentials: request.encoded_credentials.to_vec(),
            key: inbound.key.clone(),
            channel: channel::to_text(&response),
            stream_id: request.response_stream_id,
        };
        let timeout = self.config.limits.connect_timeout;
        self.event_log.log(codes::CONTROL_SESSION_STATE_CHANGE, || {
            format!("session {session_id} begins with request {}", request.correlation_id)
        });
        let times = (timeout, self.config.limits.session_liveness_check_interval);
        let session = Session::new(connect, counter, &self.client, now, times);
        self.sessions.insert(session_id, session);
    }

    fn dispatch(&mut self, requester: Requester, request: &Request<'_>, now: Now) -> Answer {
        match request {
            Request::StartRecordingRequest(it) => {
                self.start_recording(requester, it.stream_id, it.source_location, false, it.channel)
            }
            Request::StartRecordingRequest2(it) => self.start_recording(
                requester,
                it.stream_id,
                it.source_location,
                it.auto_stop,
                it.channel,
            ),
            Request::ExtendRecordingRequest(it) => {
                let target = (it.recording_id, it.stream_id, it.source_location);
                self.extend_recording(requester, target, false, it.channel)
            }
            Request::ExtendRecordingRequest2(it) => {
                let target = (it.recording_id, it.stream_id, it.source_location);
                self.extend_recording(requester, target, it.auto_stop, it.channel)
            }
            Request::StopRecordingRequest(it) => self.stop_by_channel(it.stream_id, it.channel),
            Request::StopRecordingSubscriptionRequest(it) => {
                self.stop_by_subscription(it.subscription_id)
            }
            Request::StopRecordingByIdentityRequest(it) => self.stop_by_identity(it.recording_id),
            Request::ReplayRequest(it) => self.replay(requester, it, now),
            Request::BoundedReplayRequest(it) => self.bounded_replay(requester, it, now),
            Request::StopReplayRequest(it) => {
                let owner = self.confined_key(requester).cloned();
                self.replayer.stop(it.replay_session_id, owner.as_ref());
                Ok(Some(0))
            }
            Request::StopAllReplaysRequest(it) => {
                self.replayer.stop_all(Some(it.recording_id).filter(|id| *id != -1));
                Ok(Some(0))
            }
            Request::ReplayTokenRequest(it) => {
                Ok(Some(self.add_token(requester, it.recording_id, now)))
            }
            Request::ArchiveIdRequest(_) => Ok(Some(self.archive_id)),
            Request::UpdateChannelRequest(it) => {
                self.update_channel(requester, it.recording_id, it.channel)
            }
            Request::ReplicateRequest(it) => self.replicate_plain(requester, it, now),
            Request::TaggedReplicateRequest(it) => self.replicate_tagged(requester, it, now),
            Request::ReplicateRequest2(it) => self.replicate(requester, it, now),
            Request::StopReplicationRequest(it) => self.stop_replication(it.replication_id),
            _ => self.dispatch_query(requester, request, now),
        }
    }

    fn dispatch_query(&mut self, requester: Requester, request: &Request<'_>, now: Now) -> Answer {
        match request {
            Request::ListRecordingsRequest(it) => {
                let (next_id, remaining) = (it.from_recording_id, it.record_count);
                self.list(
                    requester,
                    ListingKind::Recordings { next_id, remaining, filter: RecordingFilter::Any },
                )
            }
            Request::ListRecordingsForUriRequest(it) => {
                let fragment = it.channel.to_vec();
                let filter = RecordingFilter::Matching { stream_id: it.stream_id, fragment };
                let (next_id, remaining) = (it.from_recording_id, it.record_count);
                self.list(requester, ListingKind::Recordings { next_id, remaining, filter })
            }
            Request::ListRecordingRequest(it) => self.list_recording(requester, it.recording_id),
            Request::ListRecordingSubscriptionsRequest(it) => {
                let stream_id = it.apply_stream_id.then_some(it.stream_id);
                let range = (it.pseudo_index, it.subscription_count);
                self.list_subscriptions(requester, range, stream_id, it.channel)
            }
            Request::FindLastMatchingRecordingRequest(it) => {
                if it.min_recording_id < 0 {
                    return Err(Refusal::unknown_recording(it.min_recording_id));
                }
                let last_match = self.catalog.find_last(it.min_recording_id, |recording| {
                    recording.session_id == it.session_id
                        && recording.stream_id == it.stream_id
                        && contains(recording.original_channel.as_bytes(), it.channel)
                });
                Ok(Some(last_match.unwrap_or(-1)))
            }
            Request::StartPositionRequest(it) => {
                self.recording(it.recording_id).map(|it| Some(it.start_position))
            }
            Request::StopPositionRequest(it) => {
                self.recording(it.recording_id).map(|it| Some(it.stop_position))
            }
            Request::RecordingPositionRequest(it) => {
                self.recording(it.recording_id)?;
                Ok(Some(self.recorded_position(it.recording_id).unwrap_or(-1)))
            }
            Request::MaxRecordedPositionRequest(it) => {
                let stop = self.recording(it.recording_id)?.stop_position;
                Ok(Some(self.recorded_position(it.recording_id).unwrap_or(stop)))
            }
            _ => self.dispatch_segment_request(requester, request, now),
        }
    }

    fn dispatch_segment_request(
        &mut self,
        requester: Requester,
        request: &Request<'_>,
        now: Now,
    ) -> Answer {
        match request {
            Request::TruncateRecordingRequest(it) => {
                self.truncate(requester, it.recording_id, it.position, now)
            }
            Request::PurgeRecordingRequest(it) => {
                self.replayer.end_stalled(it.recording_id, i64::MAX, now.mono);
                self.purge(requester, it.recording_id, now)
            }
            Request::DetachSegmentsRequest(it) => {
                self.detach(it.recording_id, it.new_start_position, now)?;
                Ok(Some(0))
            }
            Request::DeleteDetachedSegmentsRequest(it) => {
                self.delete_detached(requester, it.recording_id)
            }
            Request::PurgeSegmentsRequest(it) => {
                self.replayer.end_stalled(it.recording_id, it.new_start_position, now.mono);
                self.purge_segments(requester, it.recording_id, it.new_start_position, now)
            }
            Request::AttachSegmentsRequest(it) => self.attach(it.recording_id),
            Request::MigrateSegmentsRequest(it) => {
                self.migrate(requester, it.src_recording_id, it.dst_recording_id, now)
            }
            // `on_request`, `dispatch` and `dispatch_query` have handled all others.
            _ => Ok(None),
        }
    }

    pub(super) fn recording(&self, recording_id: i64) -> Result<&Recording, Refusal> {
        self.catalog.get(recording_id).ok_or_else(|| Refusal::unknown_recording(recording_id))
    }

    fn check_no_listing(&self, requester: Requester) -> Result<(), Refusal> {
        let session = self.sessions.get(&requester.session_id);
        if session.is_some_and(|session| session.listing.is_some()) {
            let text = "a listing is already active in this session";
            return Err(Refusal::new(ArchiveErrorCode::ActiveListing, text));
        }
        Ok(())
    }

    fn list(&mut self, requester: Requester, kind: ListingKind) -> Answer {
        self.check_no_listing(requester)?;
        if let ListingKind::Recordings { remaining, .. } = &kind
            && *remaining < 0
        {
            return Err(Refusal::generic(format!("record count {remaining} is negative")));
        }
        let correlation_id = requester.correlation_id;
        self.begin_listing(requester.session_id, Listing { correlation_id, kind });
        Ok(None)
    }

    fn list_recording(&mut self, requester: Requester, recording_id: i64) -> Answer {
        self.check_no_listing(requester)?;
        let Requester { session_id, correlation_id, .. } = requester;
        let message = recording_descriptor(&self.catalog, recording_id, session_id, correlation_id);
        let message = message.unwrap_or_else(|| {
            let code = ControlResponseCode::RecordingUnknown;
            response(session_id, correlation_id, recording_id, code, "")
        });
        let messages = VecDeque::from([message]);
        self.list(requester, ListingKind::Encoded { messages, needs_end_response: false })
    }

    fn list_subscriptions(
        &mut self,
        requester: Requester,
        (index, count): (i32, i32),
        stream_id: Option<i32>,
        fragment: &[u8],
    ) -> Answer {
        self.check_no_listing(requester)?;
        let Requester { session_id, correlation_id, .. } = requester;
        let max_count = usize::try_from(count).unwrap_or(0);
        let first = usize::try_from(index).unwrap_or(usize::MAX);
        // When a client stops a recording by its id, the subscription of that recording loses its
        // key. Such a subscription is ending, so it is not listed.
        let listed = self.subscriptions.values().filter(|it| it.key.is_some());
        let matching = listed.skip(first).filter(|it| {
            stream_id.is_none_or(|expected| it.stream_id == expected)
                && contains(it.channel.as_bytes(), fragment)
        });
        let messages: VecDeque<Vec<u8>> = matching
            .take(max_count)
            .map(|it| {
                subscription_descriptor(
                    session_id,
                    correlation_id,
                    it.id,
                    it.stream_id,
                    &it.channel,
                )
            })
            .collect();
        // If there are fewer entries than requested, a final response follows them. A client that
        // requests no entries gets only this response.
        let needs_end_response = max_count == 0 || messages.len() < max_count;
        self.list(requester, ListingKind::Encoded { messages, needs_end_response })
    }

    fn update_channel(&mut self, requester: Requester, recording_id: i64, text: &[u8]) -> Answer {
        self.check_no_listing(requester)?;
        if self.catalog.get(recording_id).is_none() {
            // Sends a response with the code RECORDING_UNKNOWN.
            return self.list_recording(requester, recording_id);
        }
        let stripped = channel::stripped_text(&channel::parse(text)?);
        let original = String::from_utf8_lossy(text).into_owned();
        self.catalog.update(recording_id, |it| {
            it.stripped_channel = stripped;
            it.original_channel = original;
        })?;
        Ok(Some(0))
    }
}

/// Session id and correlation id of a request. `None` for the requests that open or close a
/// session: each of them lacks one of these ids.
fn ids(request: &Request<'_>) -> Option<(i64, i64)> {
    macro_rules! ids {
        ($($Variant:ident)*) => {
            match request {
                $(Request::$Variant(it) => Some((it.control_session_id, it.correlation_id)),)*
                Request::CloseSessionRequest(_) | Request::AuthConnectRequest(_) => None,
            }
        };
    }
    ids!(StartRecordingRequest StopRecordingRequest ReplayRequest StopReplayRequest
        ListRecordingsRequest ListRecordingsForUriRequest ListRecordingRequest
        ExtendRecordingRequest RecordingPositionRequest TruncateRecordingRequest
        StopRecordingSubscriptionRequest StopPositionRequest FindLastMatchingRecordingRequest
        ListRecordingSubscriptionsRequest BoundedReplayRequest StopAllReplaysRequest
        ReplicateRequest StopReplicationRequest StartPositionRequest DetachSegmentsRequest
        DeleteDetachedSegmentsRequest PurgeSegmentsRequest AttachSegmentsRequest
        MigrateSegmentsRequest ChallengeResponse KeepAliveRequest TaggedReplicateRequest
        StartRecordingRequest2 ExtendRecordingRequest2 StopRecordingByIdentityRequest
        ReplicateRequest2 MaxRecordedPositionRequest ArchiveIdRequest PurgeRecordingRequest
        ReplayTokenRequest UpdateChannelRequest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connect_request_without_credentials_is_one_with_empty_credentials() {
        let header = [16, 0, 2, 0, 101, 0, 6, 0];
        let block = [7, 0, 0, 0, 0, 0, 0, 0, 20, 0, 0, 0, 0, 5, 1, 0];
        let bytes = [&header[..], &block, &[9, 0, 0, 0], b"aeron:ipc"].concat();
        let converted = with_empty_credentials(&bytes).unwrap();
        let Ok(Some(Request::AuthConnectRequest(request))) = Request::decode(&converted) else {
            panic!("{converted:?}");
        };
        assert_eq!((request.correlation_id, request.response_stream_id), (7, 20));
        assert_eq!(request.response_channel, b"aeron:ipc");
        assert!(request.encoded_credentials.is_empty());
        assert_eq!(with_empty_credentials(&converted), None);
    }
}
