//! Tests of the client's requests, and of the responses, signals and errors that it receives.

use client::{CorrelationId, CounterId};
use coracle_archive_client::{
    ArchiveClient, ArchiveErrorCode, Disconnected, RecordingMatch, RecordingSignal, ReplayLength,
    ReplayParameters, ReplicationParameters, Request, RequestError, SourceLocation,
};
use runtime::Nanos;
use wire::archive::response::{
    ControlResponse, ControlResponseCode, Ping, RecordingDescriptor, RecordingSignalEvent,
    RecordingSubscriptionDescriptor,
};
use wire::bytes::SemanticVersion;
use wire::position::{Position, SessionId, StreamId};

use super::fixture::{Fixture, SESSION};

const STREAM: StreamId = StreamId(33);

fn descriptor(correlation_id: i64, recording_id: i64) -> RecordingDescriptor<'static> {
    RecordingDescriptor {
        control_session_id: SESSION,
        correlation_id,
        recording_id,
        start_timestamp: 1000,
        stop_timestamp: -1,
        start_position: 64,
        stop_position: -1,
        initial_term_id: 5,
        segment_file_length: 131_072,
        term_buffer_length: 65_536,
        mtu_length: 1408,
        session_id: 9,
        stream_id: 33,
        stripped_channel: b"aeron:ipc",
        original_channel: b"aeron:ipc?alias=x",
        source_identity: b"aeron:ipc",
    }
}

/// Sends the request and lets the archive answer with `value` as relevant id. Returns the result
/// that the client made of this response.
fn answer_request<T: coracle_archive_client::FromAnswer>(
    fixture: &mut Fixture,
    client: &mut ArchiveClient,
    request: Request<T>,
    value: i64,
) -> Result<T, RequestError> {
    fixture.poll(client);
    let (_, id) = fixture.archive.take_received().remove(0);
    assert_eq!(id, request.id().0);
    fixture.archive.ok(request.id(), value);
    fixture.poll(client);
    client.take(request).expect("the archive has answered")
}

#[test]
fn each_method_sends_its_request_with_the_session_id() {
    let (mut fixture, mut client) = Fixture::connected();
    let criteria = RecordingMatch {
        recording_id_min: 0,
        channel_fragment: "x",
        stream_id: STREAM,
        session_id: SessionId(5),
    };
    let bounded =
        ReplayParameters { bounding_counter: Some(CounterId(8)), ..ReplayParameters::default() };
    let replication = ReplicationParameters::default();
    let (remote, position) = (SourceLocation::Remote, Position(128));
    client.start_recording("c", STREAM, remote, true);
    client.extend_recording(1, "c", STREAM, remote, false);
    client.stop_recording("c", STREAM);
    client.stop_recording_subscription(1);
    client.stop_recording_by_identity(1);
    client.replay(1, "c", STREAM, &ReplayParameters::default());
    client.replay(1, "c", STREAM, &bounded);
    client.stop_replay(coracle_archive_client::ReplaySession(1));
    client.stop_all_replays(None);
    client.replay_token(1);
    client.list_recording(1);
    client.list_recordings(0, 10);
    client.list_recordings_for_uri(0, 10, "c", STREAM);
    client.find_last_matching_recording(&criteria);
    client.list_recording_subscriptions(0, 10, None, "c");
    client.start_position(1);
    client.recording_position(1);
    client.stop_position(1);
    client.max_recorded_position(1);
    client.truncate_recording(1, position);
    client.purge_recording(1);
    client.detach_segments(1, position);
    client.delete_detached_segments(1);
    client.purge_segments(1, position);
    client.attach_segments(1);
    client.migrate_segments(1, 2);
    client.update_channel(1, "c");
    client.replicate(1, "c", STREAM, &replication);
    client.stop_replication(1);
    assert_eq!(client.open_count(), 29);
    fixture.poll(&mut client);
    let requests = fixture.archive.take_received();
    let session = format!("control_session_id: {SESSION}, correlation_id: ");
    assert!(requests.iter().all(|(text, _)| text.contains(&session)), "{requests:?}");
    let names: Vec<_> = requests.iter().map(|(text, _)| text.split('(').next().unwrap()).collect();
    assert_eq!(
        names.join(" "),
        "StartRecordingRequest2 ExtendRecordingRequest2 \
        StopRecordingRequest StopRecordingSubscriptionRequest StopRecordingByIdentityRequest \
        ReplayRequest BoundedReplayRequest StopReplayRequest StopAllReplaysRequest \
        ReplayTokenRequest ListRecordingRequest ListRecordingsRequest \
        ListRecordingsForUriRequest FindLastMatchingRecordingRequest \
        ListRecordingSubscriptionsRequest StartPositionRequest RecordingPositionRequest \
        StopPositionRequest MaxRecordedPositionRequest TruncateRecordingRequest \
        PurgeRecordingRequest DetachSegmentsRequest DeleteDetachedSegmentsRequest \
        PurgeSegmentsRequest AttachSegmentsRequest MigrateSegmentsRequest UpdateChannelRequest \
        ReplicateRequest2 StopReplicationRequest"
    );
}

#[test]
fn absent_parameters_are_sent_as_minus_one() {
    let (mut fixture, mut client) = Fixture::connected();
    // The second request has all parameters. `ReplayLength::UntilNow` is sent as -2.
    client.replay(7, "aeron:ipc", STREAM, &ReplayParameters::default());
    client.replay(
        7,
        "aeron:ipc",
        STREAM,
        &ReplayParameters {
            position: Some(Position(96)),
            length: ReplayLength::UntilNow,
            bounding_counter: Some(CounterId(12)),
            file_io_max_length: Some(4096),
            token: Some(5),
        },
    );
    client.replicate(7, "aeron:udp?endpoint=a:1", STREAM, &ReplicationParameters::default());
    fixture.poll(&mut client);
    let requests = fixture.archive.take_received();
    let has = |index: usize, part: &str| {
        assert!(requests[index].0.contains(part), "{part} in {}", requests[index].0);
    };
    has(
        0,
        "position: -1, length: -1, replay_stream_id: 33, file_io_max_length: -1, \
        replay_token: -1",
    );
    has(
        1,
        "position: 96, length: -2, limit_counter_id: 12, replay_stream_id: 33, \
        file_io_max_length: 4096, replay_token: 5",
    );
    has(
        2,
        "dst_recording_id: -1, stop_position: -1, channel_tag_id: -1, \
        subscription_tag_id: -1, src_control_stream_id: 33, file_io_max_length: -1, \
        replication_session_id: -1",
    );
}

#[test]
fn responses_may_arrive_in_any_order_and_are_taken_once() {
    let (mut fixture, mut client) = Fixture::connected();
    let (start, stop) = (client.start_position(1), client.stop_position(1));
    let position = client.recording_position(1);
    fixture.poll(&mut client);
    fixture.archive.ok(position.id(), -1);
    fixture.archive.ok(stop.id(), 4096);
    fixture.poll(&mut client);
    assert!(client.take(start).is_none() && client.is_open(start));
    assert_eq!(client.take(stop), Some(Ok(Some(Position(4096)))));
    assert_eq!(client.take(position), Some(Ok(None)));
    assert_eq!(client.take(position), None);
    fixture.archive.ok(start.id(), 64);
    fixture.poll(&mut client);
    assert_eq!(client.take(start), Some(Ok(Position(64))));
    assert_eq!(client.open_count(), 0);
}

#[test]
fn a_response_is_converted_to_the_type_of_its_request() {
    let (mut fixture, mut client) = Fixture::connected();
    let (fixture, client) = (&mut fixture, &mut client);
    let request = client.stop_recording_by_identity(1);
    assert_eq!(answer_request(fixture, client, request, 0), Ok(false));
    let request = client.stop_recording_by_identity(1);
    assert_eq!(answer_request(fixture, client, request, 1), Ok(true));
    // The archive answers this request with `Ok` only if the subscription existed. So the client
    // returns true for every relevant id.
    let request = client.stop_recording_subscription(1);
    assert_eq!(answer_request(fixture, client, request, 0), Ok(true));
    // The low 32 bits of a replay's id are the session id.
    let request = client.replay(1, "c", STREAM, &ReplayParameters::default());
    let replay = answer_request(fixture, client, request, 5_929_149_567).unwrap();
    assert_eq!(replay.session_id(), SessionId(1_634_182_271));
    let request = client.truncate_recording(1, Position(0));
    assert_eq!(answer_request(fixture, client, request, 3), Ok(3));
    let request = client.update_channel(1, "c");
    assert_eq!(answer_request(fixture, client, request, 0), Ok(()));
}

#[test]
fn error_responses_fail_the_request_unless_they_mean_false() {
    let (mut fixture, mut client) = Fixture::connected();
    let (start, stop) = (client.start_position(1), client.stop_recording_subscription(1));
    let (update, stop_replication) = (client.update_channel(4, "c"), client.stop_replication(9));
    fixture.poll(&mut client);
    let error = ControlResponseCode::Error;
    // The relevant id of an `Error` is the error code. The client returns `false` for the codes 4
    // (unknown subscription) and 12 (unknown replication).
    fixture.archive.respond(start.id().0, error, 5, "no such recording");
    fixture.archive.respond(stop.id().0, error, 4, "no such subscription");
    fixture.archive.respond(update.id().0, ControlResponseCode::RecordingUnknown, 4, "");
    fixture.archive.respond(stop_replication.id().0, error, 12, "");
    fixture.poll(&mut client);
    let refused = client.take(start).unwrap().unwrap_err();
    assert_eq!(refused.to_string(), "start position: archive error 5: no such recording");
    assert!(matches!(refused, RequestError::Refused { cause, .. }
        if cause.code == ArchiveErrorCode::UnknownRecording));
    assert_eq!(client.take(stop), Some(Ok(false)));
    assert_eq!(client.take(stop_replication), Some(Ok(false)));
    let unknown = RequestError::RecordingUnknown { request: "update channel", id: 4 };
    assert_eq!(client.take(update), Some(Err(unknown)));
}

#[test]
fn a_listing_ends_with_its_count_or_with_the_last_recording() {
    let (mut fixture, mut client) = Fixture::connected();
    let (two, five) =
        (client.list_recordings(0, 2), client.list_recordings_for_uri(0, 5, "", STREAM));
    let none = client.list_recording(99);
    fixture.poll(&mut client);
    for id in [1, 2] {
        fixture.archive.send(&descriptor(two.id().0, id));
        fixture.archive.send(&descriptor(five.id().0, id));
    }
    // This response ends a listing that found fewer recordings than requested.
    let unknown = ControlResponseCode::RecordingUnknown;
    fixture.archive.respond(none.id().0, unknown, 99, "");
    fixture.poll(&mut client);
    let listed = client.take(two).unwrap().unwrap();
    assert_eq!(listed.iter().map(|recording| recording.id).collect::<Vec<_>>(), [1, 2]);
    let first = &listed[0];
    assert_eq!((first.start_position, first.stop_position), (Position(64), None));
    assert_eq!((first.stream_id, first.original_channel.as_str()), (STREAM, "aeron:ipc?alias=x"));
    assert_eq!(client.take(none), Some(Ok(None)));
    assert!(client.is_open(five));
    fixture.archive.respond(five.id().0, unknown, 3, "");
    fixture.poll(&mut client);
    assert_eq!(client.take(five).unwrap().unwrap().len(), 2);
    // A listing of at most zero recordings is answered without a request.
    let nothing = client.list_recordings(0, 0);
    assert_eq!(client.take(nothing), Some(Ok(Vec::new())));
}

#[test]
fn recording_subscriptions_are_listed() {
    let (mut fixture, mut client) = Fixture::connected();
    let request = client.list_recording_subscriptions(0, 3, Some(STREAM), "ipc");
    fixture.poll(&mut client);
    fixture.archive.send(&RecordingSubscriptionDescriptor {
        control_session_id: SESSION,
        correlation_id: request.id().0,
        subscription_id: 12,
        stream_id: 33,
        stripped_channel: b"aeron:ipc",
    });
    let unknown = ControlResponseCode::SubscriptionUnknown;
    fixture.archive.respond(request.id().0, unknown, 0, "");
    fixture.poll(&mut client);
    let listed = client.take(request).unwrap().unwrap();
    assert_eq!((listed.len(), listed[0].id, listed[0].stream_id), (1, 12, STREAM));
}

#[test]
fn signals_and_failures_of_one_request_are_taken_without_those_of_others() {
    let (mut fixture, mut client) = Fixture::connected();
    let signal = |correlation_id| RecordingSignalEvent {
        control_session_id: SESSION,
        correlation_id,
        recording_id: 3,
        subscription_id: 24,
        position: 0,
        signal: RecordingSignal::Start,
    };
    for id in [5, 6] {
        fixture.archive.send(&signal(id));
        fixture.archive.respond(id, ControlResponseCode::Error, 11, "disk full");
    }
    fixture.poll(&mut client);
    assert_eq!(client.next_signal_of(CorrelationId(6)), Some(signal(6)));
    assert_eq!(client.next_signal_of(CorrelationId(6)), None);
    assert!(client.next_failure_of(CorrelationId(6)).is_some());
    assert!(client.next_failure_of(CorrelationId(6)).is_none());
    assert_eq!(client.next_signal(), Some(signal(5)));
    assert_eq!(client.next_failure().map(|(id, _)| id), Some(CorrelationId(5)));
}

#[test]
fn signals_and_later_failures_are_returned_separately() {
    let (mut fixture, mut client) = Fixture::connected();
    let request = client.start_recording("c", STREAM, SourceLocation::Local, true);
    fixture.poll(&mut client);
    fixture.archive.ok(request.id(), 24);
    let signal = RecordingSignalEvent {
        control_session_id: SESSION,
        correlation_id: request.id().0,
        recording_id: 3,
        subscription_id: 24,
        position: 0,
        signal: RecordingSignal::Start,
    };
    fixture.archive.send(&signal);
    // The client ignores signals for other sessions.
    fixture.archive.send(&RecordingSignalEvent { control_session_id: SESSION + 1, ..signal });
    // The recording fails after its start: 11 is the error code `StorageSpace`.
    fixture.archive.respond(request.id().0, ControlResponseCode::Error, 11, "disk full");
    fixture.archive.send(&Ping { control_session_id: SESSION });
    fixture.poll(&mut client);
    assert_eq!(client.take(request), Some(Ok(24)));
    assert_eq!((client.next_signal(), client.next_signal()), (Some(signal), None));
    let (id, error) = client.next_failure().unwrap();
    assert_eq!((id, error.code), (request.id(), ArchiveErrorCode::StorageSpace));
    assert_eq!(client.next_failure(), None);
}

#[test]
fn responses_to_other_sessions_and_invalid_messages_are_ignored() {
    let (mut fixture, mut client) = Fixture::connected();
    let request = client.start_position(1);
    fixture.poll(&mut client);
    fixture.archive.send(&ControlResponse {
        control_session_id: SESSION + 1,
        correlation_id: request.id().0,
        relevant_id: 1,
        code: ControlResponseCode::Ok,
        version: SemanticVersion::new(1, 12, 0),
        error_message: b"",
    });
    fixture.archive.responses.as_mut().unwrap().offer(&[1, 2, 3]).unwrap();
    fixture.archive.responses.as_mut().unwrap().offer(&[0xFF; 40]).unwrap();
    fixture.poll(&mut client);
    assert!(client.is_open(request));
}

#[test]
fn a_timeout_error_reports_whether_the_request_was_sent() {
    let (mut fixture, mut client) = Fixture::connected();
    let request = client.start_position(1);
    let work = client.poll(fixture.driver_fixture.host.now).unwrap();
    assert_eq!(work.next_deadline, fixture.driver_fixture.host.now.mono + Nanos::from_secs(2));
    fixture.run_for(Nanos::from_secs(2));
    fixture.poll(&mut client);
    let error = client.take(request).unwrap().unwrap_err();
    let expected = "start position: no answer within 2000 ms (the request was sent)";
    assert_eq!(error.to_string(), expected);
    // A late response is ignored.
    fixture.archive.ok(request.id(), 1);
    fixture.poll(&mut client);
    assert_eq!(client.take(request), None);
}

#[test]
fn a_request_about_holes_times_out_without_harm_if_the_archive_ignores_it() {
    let (mut fixture, mut client) = Fixture::connected();
    let holes = coracle_archive_client::list_holes(&mut client, 1);
    let piece = coracle_archive_client::read_piece(&mut client, 1, Position(0), 0, 7_000);
    fixture.run_for(Nanos::from_secs(2));
    fixture.poll(&mut client);
    assert!(matches!(client.take(holes), Some(Err(RequestError::Timeout { .. }))));
    assert!(matches!(client.take(piece), Some(Err(RequestError::Timeout { .. }))));
    let request = client.start_position(1);
    fixture.poll(&mut client);
    fixture.archive.ok(request.id(), 64);
    fixture.poll(&mut client);
    assert_eq!(client.take(request), Some(Ok(Position(64))));
}

#[test]
fn each_listed_recording_extends_the_timeout() {
    let (mut fixture, mut client) = Fixture::connected();
    let request = client.list_recordings(0, 3);
    fixture.poll(&mut client);
    for id in 0..3 {
        // Less than the timeout of 2 s, but the three intervals together are longer.
        fixture.run_for(Nanos::from_millis(1500));
        fixture.archive.send(&descriptor(request.id().0, id));
        fixture.poll(&mut client);
    }
    assert_eq!(client.take(request).unwrap().unwrap().len(), 3);
}

#[test]
fn back_pressure_delays_requests_and_loses_none() {
    let (mut fixture, mut client) = Fixture::connected();
    let publications = &mut fixture.driver_fixture.driver.publications;
    let control = publications
        .values_mut()
        .find(|publication| publication.stream_id == StreamId(10))
        .unwrap();
    // With a publisher limit of 0, the publication refuses every message as back-pressured.
    control.limit.set_release(0);
    let first = client.start_position(1);
    let second = client.start_position(2);
    fixture.poll(&mut client);
    assert_eq!(fixture.archive.take_received(), []);
    let publications = &mut fixture.driver_fixture.driver.publications;
    let control = publications
        .values_mut()
        .find(|publication| publication.stream_id == StreamId(10))
        .unwrap();
    control.limit.set_release(32_768);
    fixture.poll(&mut client);
    let ids: Vec<_> = fixture.archive.take_received().into_iter().map(|(_, id)| id).collect();
    assert_eq!(ids, [first.id().0, second.id().0]);
}

#[test]
fn a_request_too_long_for_the_stream_fails_at_once() {
    let (_fixture, mut client) = Fixture::connected();
    // A message may have at most 8 KiB: an eighth of the term length of 64 KiB.
    let request = client.update_channel(1, &"x".repeat(9000));
    let error = client.take(request).unwrap().unwrap_err();
    assert!(matches!(error, RequestError::TooLong { max: 8192, .. }), "{error}");
}

#[test]
fn open_requests_fail_when_the_archive_disconnects() {
    let (mut fixture, mut client) = Fixture::connected();
    let request = client.start_position(1);
    fixture.poll(&mut client);
    fixture.archive.close_response_stream(&mut fixture.driver_fixture);
    fixture.step();
    assert_eq!(client.poll(fixture.driver_fixture.host.now), Err(Disconnected::Responses));
    assert_eq!(client.poll(fixture.driver_fixture.host.now), Err(Disconnected::Responses));
    let error = client.take(request).unwrap().unwrap_err();
    assert_eq!(error, RequestError::Disconnected { request: "start position" });
    let late = client.start_position(2);
    assert!(matches!(client.take(late), Some(Err(RequestError::Disconnected { .. }))));
    let parameters = ReplayParameters { token: Some(5), ..ReplayParameters::default() };
    let (late, _) = client.encode_replay(1, "c", STREAM, &parameters);
    assert!(matches!(client.take(late), Some(Err(RequestError::Disconnected { .. }))));
}
