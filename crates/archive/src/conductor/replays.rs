//! Checks replay requests before the replay begins, and issues replay tokens.

use client::CounterId;
use runtime::identity::confine;
use wire::archive::request::{
    BoundedReplayRequest, ReplayRequest as UnboundedReplayRequest, Request,
};
use wire::archive::response::ArchiveErrorCode;
use wire::position::{Position, TermId};
use wire::time::{Nanos, Now};
use wire::uri::key;

use super::Conductor;
use super::requests::{Answer, Requester};
use crate::conductor::channel;
use crate::control::refusal::Refusal;
use crate::files::catalog::Recording;
use crate::frames::checksum::Checksum;
use crate::replayer::{Bound, RecordedEnd, ReplayRequest};

/// This `length` in a request replays up to the end of the recording, including data that is
/// recorded during the replay.
const REPLAY_ALL_AND_FOLLOW: i64 = -1;
/// This `length` in a request replays the data that is already recorded when the replay begins.
/// With a bounding counter, the replay ends at the value that the counter has at that time.
const REPLAY_ALL_AND_STOP: i64 = -2;

/// A client normally sends all requests on the publication of its control session. With a token,
/// the client can send a replay request on a different publication.
pub(super) struct ReplayToken {
    value: i64,
    pub(super) control_session_id: i64,
    recording_id: i64,
    deadline: Nanos,
}

/// The fields that unbounded and bounded replay requests have in common.
struct RequestedReplay<'a> {
    recording_id: i64,
    position: i64,
    length: i64,
    stream_id: i32,
    file_io_max_length: i32,
    token: i64,
    channel: &'a [u8],
}

impl Conductor {
    pub(super) fn add_token(&mut self, requester: Requester, recording_id: i64, now: Now) -> i64 {
        self.replay_tokens.retain(|token| now.mono < token.deadline);
        // In a replay request, -1 means that there is no token.
        let value = match self.rng.next_i64() {
            -1 => 0,
            value => value,
        };
        self.replay_tokens.push(ReplayToken {
            value,
            control_session_id: requester.session_id,
            recording_id,
            deadline: now.mono + self.config.limits.connect_timeout,
        });
        value
    }

    /// Whether a request carries a valid token.
    pub(super) fn has_valid_token(&self, request: &Request<'_>, now: Now) -> bool {
        let (recording_id, session_id) = match request {
            Request::ReplayRequest(it) => (it.recording_id, it.control_session_id),
            Request::BoundedReplayRequest(it) => (it.recording_id, it.control_session_id),
            _ => return false,
        };
        let Some(token) = token_of(request) else { return false };
        self.replay_tokens.iter().any(|it| {
            it.value == token
                && it.recording_id == recording_id
                && it.control_session_id == session_id
                && now.mono < it.deadline
        })
    }

    pub(super) fn replay(
        &mut self,
        requester: Requester,
        request: &UnboundedReplayRequest<'_>,
        now: Now,
    ) -> Answer {
        let parameters = RequestedReplay {
            recording_id: request.recording_id,
            position: request.position,
            length: request.length,
            stream_id: request.replay_stream_id,
            file_io_max_length: request.file_io_max_length,
            token: request.replay_token,
            channel: request.replay_channel,
        };
        self.begin_replay(requester, &parameters, None, now)
    }

    pub(super) fn bounded_replay(
        &mut self,
        requester: Requester,
        request: &BoundedReplayRequest<'_>,
        now: Now,
    ) -> Answer {
        let id = CounterId(request.limit_counter_id);
        let record = self.client.counters().record(id);
        let record = record.filter(|record| record.state == wire::counters::state::ALLOCATED);
        let unknown = || Refusal::generic(format!("limit counter {} does not exist", id.0));
        let record = record.ok_or_else(unknown)?;
        let bound = Bound {
            id,
            registration_id: record.registration_id,
            value: record.value,
            is_closed: false,
        };
        let parameters = RequestedReplay {
            recording_id: request.recording_id,
            position: request.position,
            length: request.length,
            stream_id: request.replay_stream_id,
            file_io_max_length: request.file_io_max_length,
            token: request.replay_token,
            channel: request.replay_channel,
        };
        self.begin_replay(requester, &parameters, Some(bound), now)
    }

    fn begin_replay(
        &mut self,
        requester: Requester,
        parameters: &RequestedReplay<'_>,
        bound: Option<Bound>,
        now: Now,
    ) -> Answer {
        let max = usize::try_from(self.config.limits.max_concurrent_replays).unwrap_or(0);
        if self.replayer.count() >= max {
            let text = format!(
                "{max} replays are active, as many as aeron.archive.max.concurrent.replays allows"
            );
            return Err(Refusal::new(ArchiveErrorCode::MaxReplays, text));
        }
        let recording = self.recording(parameters.recording_id)?.clone();
        let position_counter = self.position_counter(recording.id);
        let recorded_position =
            self.recorded_position(recording.id).unwrap_or(recording.stop_position);
        let position = start_position(&recording, parameters.position)?;
        let current_limit = bound.as_ref().map_or(recorded_position, |bound| bound.value);
        let can_limit_grow = bound.is_some() || recording.is_active();
        if can_limit_grow && position > current_limit {
            let text = format!("replay position {position} is beyond the limit {current_limit}");
            return Err(Refusal::invalid_position(text));
        }
        let max_length =
            if can_limit_grow { i64::MAX - position } else { recording.stop_position - position };
        let length = match parameters.length {
            REPLAY_ALL_AND_FOLLOW => max_length,
            REPLAY_ALL_AND_STOP if current_limit - position == 0 => {
                let text = format!("recording {} has nothing to replay", recording.id);
                return Err(Refusal::new(ArchiveErrorCode::EmptyRecording, text));
            }
            REPLAY_ALL_AND_STOP => current_limit - position,
            length => length.min(max_length),
        };
        if length < 0 {
            return Err(Refusal::generic(format!("replay length {length} is negative")));
        }
        // A replay may begin while segments are being deleted. The start or stop position of the
        // recording was moved before the deletion began, so the replay does not read those
        // segments.
        let request = ReplayRequest {
            control_session_id: requester.session_id,
            correlation_id: requester.correlation_id,
            buffer_length: self.replay_buffer_length(&recording, parameters.file_io_max_length)?,
            channel: self.replay_channel(requester, &recording, position, parameters)?,
            position,
            limit: position.saturating_add(length),
            recorded: match position_counter {
                Some(counter) => RecordedEnd::Live(counter),
                None => RecordedEnd::Ended(recorded_position),
            },
            bound,
            stream_id: parameters.stream_id,
            // Known holes end a replay even if no option asks for checksums.
            checksum: (self.config.storage.replay_checksum)
                .or_else(|| self.holes(recording.id).map(|_| Checksum::Crc32c)),
            recording,
        };
        let deadline = now.mono + self.config.limits.connect_timeout;
        self.replayer.add(request, &self.client, deadline);
        Ok(None)
    }

    fn replay_buffer_length(
        &self,
        recording: &Recording,
        requested: i32,
    ) -> Result<usize, Refusal> {
        let configured = self.config.storage.file_io_max_length;
        let length = if requested > 0 { requested.min(configured) } else { configured };
        if length < recording.mtu_length {
            let mtu = recording.mtu_length;
            let text = format!("file io max length {length} is below the recording's mtu {mtu}");
            return Err(Refusal::generic(text));
        }
        Ok(usize::try_from(length).unwrap_or(0))
    }

    /// The channel of a replay's publication, whose first position is that of the replay.
    fn replay_channel(
        &self,
        requester: Requester,
        recording: &Recording,
        position: i64,
        parameters: &RequestedReplay<'_>,
    ) -> Result<String, Refusal> {
        let requested = channel::parse(parameters.channel)?;
        let mut uri = channel::strip(&requested);
        if let Some(key) = self.confined_key(requester)
            && !confine(&mut uri, Some(key))
        {
            let text = format!("{key} may replay only to itself: expected UDP without tags");
            return Err(Refusal::new(ArchiveErrorCode::UnauthorisedAction, text));
        }
        let term_length = recording.term_buffer_length;
        let initial = TermId(recording.initial_term_id);
        let at = Position(position);
        uri.set(key::TERM_LENGTH, term_length);
        uri.set(key::INITIAL_TERM_ID, initial.0);
        uri.set(key::TERM_ID, at.term_id(term_length.trailing_zeros(), initial).0);
        uri.set(key::TERM_OFFSET, at.term_offset(term_length));
        uri.set(key::MTU, recording.mtu_length);
        for name in [key::EOS, key::SPARSE, key::LINGER] {
            if let Some(value) = requested.value(name) {
                uri.set(name, value);
            }
        }
        channel::set_default(&mut uri, key::LINGER, self.config.limits.replay_linger_timeout.0);
        // A request with a replay token may arrive on an image that is not the session's image. A
        // replay over a response channel then goes to the publisher of the request.
        let is_on_other_image = self
            .sessions
            .get(&requester.session_id)
            .is_some_and(|session| session.image() != requester.image);
        if channel::is_response(&requested) && is_on_other_image && parameters.token != -1 {
            uri.set(key::RESPONSE_CORRELATION_ID, requester.image.0);
        }
        Ok(channel::to_text(&uri))
    }
}

/// The replay token in a request, if it has one.
pub(super) fn token_of(request: &Request<'_>) -> Option<i64> {
    let token = match request {
        Request::ReplayRequest(it) => it.replay_token,
        Request::BoundedReplayRequest(it) => it.replay_token,
        _ => return None,
    };
    Some(token).filter(|token| *token != -1)
}

/// The position at which a replay begins: the requested one, or the start of the recording for -1.
fn start_position(recording: &Recording, requested: i64) -> Result<i64, Refusal> {
    let (start, stop) = (recording.start_position, recording.stop_position);
    if requested == -1 {
        return Ok(start);
    }
    if requested % 32 != 0 {
        return Err(Refusal::generic(format!("position {requested} is not a multiple of 32")));
    }
    let is_inside = start <= requested && (recording.is_active() || requested < stop);
    if !is_inside {
        let text = format!(
            "position {requested} is outside the recording: it starts at {start} and stops at \
             {stop} (-1 while it is active)"
        );
        return Err(Refusal::invalid_position(text));
    }
    Ok(requested)
}
