//! Describes requests, answers and signals for the event log, and gives each event its code.

use runtime::event_log::codes::archive as codes;
use runtime::event_log::{EventCode, constant_name};
use wire::archive::request::Request;

use super::replication::ReplicationEnd;
use crate::control::outbox::Signal;
use crate::control::refusal::Refusal;

/// The event code of a request; `None` if Aeron's logging agent has no code for the request.
fn code_of(request: &Request<'_>) -> Option<EventCode> {
    Some(match request {
        Request::CloseSessionRequest(_) => codes::CMD_IN_CLOSE_SESSION,
        Request::StartRecordingRequest(_) => codes::CMD_IN_START_RECORDING,
        Request::StopRecordingRequest(_) => codes::CMD_IN_STOP_RECORDING,
        Request::ReplayRequest(_) => codes::CMD_IN_REPLAY,
        Request::StopReplayRequest(_) => codes::CMD_IN_STOP_REPLAY,
        Request::ListRecordingsRequest(_) => codes::CMD_IN_LIST_RECORDINGS,
        Request::ListRecordingsForUriRequest(_) => codes::CMD_IN_LIST_RECORDINGS_FOR_URI,
        Request::ListRecordingRequest(_) => codes::CMD_IN_LIST_RECORDING,
        Request::ExtendRecordingRequest(_) => codes::CMD_IN_EXTEND_RECORDING,
        Request::RecordingPositionRequest(_) => codes::CMD_IN_RECORDING_POSITION,
        Request::TruncateRecordingRequest(_) => codes::CMD_IN_TRUNCATE_RECORDING,
        Request::StopRecordingSubscriptionRequest(_) => codes::CMD_IN_STOP_RECORDING_SUBSCRIPTION,
        Request::StopPositionRequest(_) => codes::CMD_IN_STOP_POSITION,
        Request::FindLastMatchingRecordingRequest(_) => codes::CMD_IN_FIND_LAST_MATCHING_RECORD,
        Request::ListRecordingSubscriptionsRequest(_) => codes::CMD_IN_LIST_RECORDING_SUBSCRIPTIONS,
        Request::BoundedReplayRequest(_) => codes::CMD_IN_START_BOUNDED_REPLAY,
        Request::StopAllReplaysRequest(_) => codes::CMD_IN_STOP_ALL_REPLAYS,
        Request::ReplicateRequest(_) => codes::CMD_IN_REPLICATE,
        Request::StopReplicationRequest(_) => codes::CMD_IN_STOP_REPLICATION,
        Request::StartPositionRequest(_) => codes::CMD_IN_START_POSITION,
        Request::DetachSegmentsRequest(_) => codes::CMD_IN_DETACH_SEGMENTS,
        Request::DeleteDetachedSegmentsRequest(_) => codes::CMD_IN_DELETE_DETACHED_SEGMENTS,
        Request::PurgeSegmentsRequest(_) => codes::CMD_IN_PURGE_SEGMENTS,
        Request::AttachSegmentsRequest(_) => codes::CMD_IN_ATTACH_SEGMENTS,
        Request::MigrateSegmentsRequest(_) => codes::CMD_IN_MIGRATE_SEGMENTS,
        Request::AuthConnectRequest(_) => codes::CMD_IN_AUTH_CONNECT,
        Request::KeepAliveRequest(_) => codes::CMD_IN_KEEP_ALIVE,
        Request::TaggedReplicateRequest(_) => codes::CMD_IN_TAGGED_REPLICATE,
        Request::StartRecordingRequest2(_) => codes::CMD_IN_START_RECORDING2,
        Request::ExtendRecordingRequest2(_) => codes::CMD_IN_EXTEND_RECORDING2,
        Request::StopRecordingByIdentityRequest(_) => codes::CMD_IN_STOP_RECORDING_BY_IDENTITY,
        Request::ReplicateRequest2(_) => codes::CMD_IN_REPLICATE2,
        Request::MaxRecordedPositionRequest(_) => codes::CMD_IN_MAX_RECORDED_POSITION,
        Request::PurgeRecordingRequest(_) => codes::CMD_IN_PURGE_RECORDING,
        Request::ReplayTokenRequest(_) => codes::CMD_IN_REQUEST_REPLAY_TOKEN,
        Request::ArchiveIdRequest(_)
        | Request::UpdateChannelRequest(_)
        | Request::ChallengeResponse(_) => return None,
    })
}

/// The event of a request from a client. `ids` are the control session id and the correlation id,
/// if the request has both. Credentials are left out.
pub(super) fn request(
    request: &Request<'_>,
    ids: Option<(i64, i64)>,
) -> Option<(EventCode, String)> {
    let code = code_of(request)?;
    let values = match (request, ids) {
        (Request::CloseSessionRequest(it), _) => format!("session {}", it.control_session_id),
        (Request::AuthConnectRequest(it), _) => format!(
            "request {}, client {}, {}",
            it.correlation_id,
            String::from_utf8_lossy(it.client_info),
            stream(it.response_stream_id, it.response_channel)
        ),
        (_, Some((session, id))) => format!("session {session}, request {id}{}", values(request)),
        (_, None) => String::new(),
    };
    Some((code, values))
}

/// The main fields of a request as text. A comma precedes each field.
fn values(request: &Request<'_>) -> String {
    let recording = |id: i64| format!(", recording {id}");
    let position = |id: i64, position: i64| format!(", recording {id}, position {position}");
    let copy = |from: i64, to: i64| format!(", recording {from} to {to}");
    let channel = |id: i32, channel: &[u8]| format!(", {}", stream(id, channel));
    match request {
        Request::StartRecordingRequest(it) => channel(it.stream_id, it.channel),
        Request::StartRecordingRequest2(it) => channel(it.stream_id, it.channel),
        Request::StopRecordingRequest(it) => channel(it.stream_id, it.channel),
        Request::StopRecordingSubscriptionRequest(it) => {
            format!(", subscription {}", it.subscription_id)
        }
        Request::StopRecordingByIdentityRequest(it) => recording(it.recording_id),
        Request::ExtendRecordingRequest(it) => {
            recording(it.recording_id) + &channel(it.stream_id, it.channel)
        }
        Request::ExtendRecordingRequest2(it) => {
            recording(it.recording_id) + &channel(it.stream_id, it.channel)
        }
        Request::ReplayRequest(it) => {
            position(it.recording_id, it.position)
                + &channel(it.replay_stream_id, it.replay_channel)
        }
        Request::BoundedReplayRequest(it) => {
            position(it.recording_id, it.position)
                + &channel(it.replay_stream_id, it.replay_channel)
        }
        Request::StopReplayRequest(it) => format!(", replay {}", it.replay_session_id),
        Request::StopAllReplaysRequest(it) => recording(it.recording_id),
        Request::ReplayTokenRequest(it) => recording(it.recording_id),
        Request::ReplicateRequest(it) => {
            copy(it.src_recording_id, it.dst_recording_id)
                + &channel(it.src_control_stream_id, it.src_control_channel)
        }
        Request::TaggedReplicateRequest(it) => {
            copy(it.src_recording_id, it.dst_recording_id)
                + &channel(it.src_control_stream_id, it.src_control_channel)
        }
        Request::ReplicateRequest2(it) => {
            copy(it.src_recording_id, it.dst_recording_id)
                + &channel(it.src_control_stream_id, it.src_control_channel)
        }
        Request::StopReplicationRequest(it) => format!(", replication {}", it.replication_id),
        Request::ListRecordingsRequest(it) => recording(it.from_recording_id),
        Request::ListRecordingsForUriRequest(it) => channel(it.stream_id, it.channel),
        Request::ListRecordingRequest(it) => recording(it.recording_id),
        Request::FindLastMatchingRecordingRequest(it) => channel(it.stream_id, it.channel),
        Request::RecordingPositionRequest(it) => recording(it.recording_id),
        Request::StartPositionRequest(it) => recording(it.recording_id),
        Request::StopPositionRequest(it) => recording(it.recording_id),
        Request::MaxRecordedPositionRequest(it) => recording(it.recording_id),
        Request::TruncateRecordingRequest(it) => position(it.recording_id, it.position),
        Request::DetachSegmentsRequest(it) => position(it.recording_id, it.new_start_position),
        Request::DeleteDetachedSegmentsRequest(it) => recording(it.recording_id),
        Request::PurgeSegmentsRequest(it) => position(it.recording_id, it.new_start_position),
        Request::AttachSegmentsRequest(it) => recording(it.recording_id),
        Request::MigrateSegmentsRequest(it) => copy(it.src_recording_id, it.dst_recording_id),
        Request::PurgeRecordingRequest(it) => recording(it.recording_id),
        _ => String::new(),
    }
}

fn stream(stream_id: i32, channel: &[u8]) -> String {
    format!("stream {stream_id} of {}", String::from_utf8_lossy(channel))
}

/// Describes a response: its `relevant_id`, or why the request was refused or has failed.
pub(super) fn response(
    session_id: i64,
    correlation_id: i64,
    answer: Result<i64, &Refusal>,
) -> String {
    let answer = match answer {
        Ok(relevant_id) => format!("ok, {relevant_id}"),
        Err(refusal) => format!("error {}: {}", constant_name(refusal.code), refusal.message),
    };
    format!("session {session_id}, request {correlation_id}: {answer}")
}

/// Describes a signal, such as the start or the stop of a recording.
pub(super) fn signal(session_id: i64, signal: &Signal) -> String {
    format!(
        "{}, recording {}, position {}, session {session_id}, request {}",
        constant_name(signal.signal),
        signal.recording_id,
        signal.position,
        signal.correlation_id
    )
}

/// Describes a replay that has ended, or was stopped.
pub(super) fn replay_end(id: Option<i64>, recording_id: i64, position: i64) -> String {
    // A replay gets its id when its publication is ready.
    let replay = id.map_or_else(|| "a replay".to_string(), |id| format!("replay {id}"));
    format!("{replay} of recording {recording_id} has ended at position {position}")
}

/// Describes a replication that has ended.
pub(super) fn replication_end(id: i64, recording_id: i64, end: &ReplicationEnd) -> String {
    let end = match end {
        ReplicationEnd::Done => "done".to_string(),
        ReplicationEnd::Merged => "merged with the live stream".to_string(),
        ReplicationEnd::Refused(refusal) => format!("failed: {}", refusal.message),
    };
    format!("replication {id} to recording {recording_id}: {end}")
}

#[cfg(test)]
mod tests {
    use wire::archive::SourceLocation;
    use wire::archive::request::{AuthConnectRequest, ChallengeResponse, StartRecordingRequest2};
    use wire::archive::response::ArchiveErrorCode;
    use wire::bytes::SemanticVersion;

    use super::*;

    #[test]
    fn a_request_is_logged_with_its_ids_and_main_fields() {
        let start = Request::StartRecordingRequest2(StartRecordingRequest2 {
            control_session_id: 5,
            correlation_id: 9,
            stream_id: 10,
            source_location: SourceLocation::Local,
            auto_stop: false,
            channel: b"aeron:ipc",
        });
        let expected = "session 5, request 9, stream 10 of aeron:ipc".to_string();
        let event = request(&start, Some((5, 9)));
        assert_eq!(event, Some((codes::CMD_IN_START_RECORDING2, expected)));
    }

    #[test]
    fn credentials_are_never_logged() {
        let connect = Request::AuthConnectRequest(AuthConnectRequest {
            correlation_id: 9,
            response_stream_id: 20,
            version: SemanticVersion::NONE,
            response_channel: b"aeron:ipc",
            encoded_credentials: b"secret",
            client_info: b"name=backup",
        });
        let (_, values) = request(&connect, None).unwrap();
        assert_eq!(values, "request 9, client name=backup, stream 20 of aeron:ipc");
        let answer = Request::ChallengeResponse(ChallengeResponse {
            control_session_id: 5,
            correlation_id: 10,
            encoded_credentials: b"secret",
        });
        assert_eq!(request(&answer, Some((5, 10))), None);
    }

    #[test]
    fn a_response_is_logged_as_ok_or_with_its_error() {
        assert_eq!(response(5, 9, Ok(3)), "session 5, request 9: ok, 3");
        let refusal = Refusal::new(ArchiveErrorCode::UnknownRecording, "unknown recording 7");
        let expected = "session 5, request 9: error UNKNOWN_RECORDING: unknown recording 7";
        assert_eq!(response(5, 9, Err(&refusal)), expected);
    }
}
