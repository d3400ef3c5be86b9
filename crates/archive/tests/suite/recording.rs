//! Tests of requests to an archive: record, replay, extend, truncate, purge, list and connect.

#![allow(clippy::unwrap_used)] // Test helpers may panic.

use crate::common::{Fixture, IPC, STREAM};
use archive_client::{
    ArchiveErrorCode, FixedCredentials, RecordingMatch, RecordingSignal, ReplayLength,
    ReplayParameters, RequestError, SourceLocation,
};
use client::CounterTypeId;
use coracle_archive::Verdict;
use coracle_archive::config::SyncLevel;
use runtime::Nanos;
use wire::position::{Position, StreamId};

/// The error code with which the archive has refused a request.
fn code<T: std::fmt::Debug>(answer: Result<T, RequestError>) -> ArchiveErrorCode {
    match answer {
        Err(RequestError::Refused { cause, .. }) => cause.code,
        other => panic!("{other:?}"),
    }
}

fn durable(config: &mut coracle_archive::Config) {
    config.storage.file_sync_level = SyncLevel::All;
    config.storage.catalog_file_sync_level = SyncLevel::All;
}

#[test]
fn a_recording_of_several_segments_is_replayed_unchanged() {
    for seed in 0..5 {
        let mut fixture = Fixture::new(seed, 1, durable);
        let (mut publication, id) = fixture.record(0, IPC);
        fixture.publish(&mut publication, 0..400);
        fixture.await_recorded(0, id, publication.position());
        // A segment has 131 072 bytes.
        assert!(publication.position().0 > 4 * 131_072, "the recording has fewer than 5 segments");
        assert_eq!(fixture.stop_position(0, id), None);
        assert!(fixture.request(0, |it| it.stop_recording_by_identity(id)).unwrap());
        fixture
            .until("the recording stops", |fixture| fixture.has_signal(0, RecordingSignal::Stop));
        assert_eq!(fixture.stop_position(0, id), Some(publication.position()));
        assert_eq!(fixture.replay(0, id, None), (0..400).collect::<Vec<_>>());
    }
}

#[test]
fn a_network_stream_is_recorded_by_a_spy_and_on_another_host() {
    let mut fixture = Fixture::new(3, 2, |_| {});
    let channel = "aeron:udp?endpoint=10.0.0.2:40123|term-length=64k|ssc=true";
    let (mut publication, local_id) = fixture.record(0, channel);
    let remote_channel = "aeron:udp?endpoint=10.0.0.2:40123";
    fixture
        .request(1, |it| it.start_recording(remote_channel, STREAM, SourceLocation::Remote, false))
        .unwrap();
    fixture.until("the remote recording begins", |fixture| {
        fixture.has_signal(1, RecordingSignal::Start)
    });
    let remote_id = fixture.sites[1].signals[0].recording_id;
    let start_position = fixture.sites[1].signals[0].position;
    fixture.publish(&mut publication, 0..50);
    fixture.await_recorded(0, local_id, publication.position());
    fixture.await_recorded(1, remote_id, publication.position());
    drop(publication);
    fixture.until("both recordings end", |fixture| {
        fixture.has_signal(0, RecordingSignal::Stop) && fixture.has_signal(1, RecordingSignal::Stop)
    });
    assert_eq!(fixture.replay(0, local_id, None), (0..50).collect::<Vec<_>>());
    assert_eq!(start_position, 0);
    assert_eq!(fixture.replay(1, remote_id, None), (0..50).collect::<Vec<_>>());
}

#[test]
fn a_replay_of_a_live_recording_follows_it_to_its_end() {
    let mut fixture = Fixture::new(4, 1, durable);
    let (mut publication, id) = fixture.record(0, IPC);
    fixture.publish(&mut publication, 0..20);
    fixture.await_recorded(0, id, publication.position());
    let stream_id = StreamId(5);
    let request = ReplayParameters::default();
    let replay = fixture.request(0, |it| it.replay(id, "aeron:ipc", stream_id, &request)).unwrap();
    let channel = format!("aeron:ipc?session-id={}", replay.session_id().0);
    let mut pending = fixture.sites[0].client.add_subscription(&channel, stream_id);
    let mut subscription = None;
    fixture.until("the replay subscription is added", |_| {
        subscription = pending.poll().unwrap();
        subscription.is_some()
    });
    let mut subscription = subscription.unwrap();
    fixture.until("the recorded messages are replayed", |_| {
        subscription.poll(10, |_| {});
        subscription.images().any(|image| image.position() == publication.position())
    });
    fixture.publish(&mut publication, 20..40);
    fixture.until("the new messages are replayed", |_| {
        subscription.poll(10, |_| {});
        subscription.images().any(|image| image.position() == publication.position())
    });
    drop(publication);
    fixture.until("the replay ends", |_| {
        subscription.poll(10, |_| {});
        subscription.images().all(|image| image.is_end_of_stream())
    });
}

#[test]
fn a_replay_until_now_ends_while_its_recording_is_active() {
    let mut fixture = Fixture::new(5, 1, |_| {});
    let (mut publication, id) = fixture.record(0, IPC);
    fixture.publish(&mut publication, 0..10);
    fixture.await_recorded(0, id, publication.position());
    let length = ReplayLength::UntilNow;
    let parameters = ReplayParameters { length, ..ReplayParameters::default() };
    assert_eq!(fixture.replay_with(0, id, &parameters).len(), 10);
}

#[test]
fn a_bounded_replay_follows_its_limit_counter() {
    let mut fixture = Fixture::new(5, 1, |_| {});
    let (mut publication, id) = fixture.record(0, IPC);
    fixture.publish(&mut publication, 0..10);
    let middle = publication.position();
    fixture.publish(&mut publication, 10..30);
    fixture.await_recorded(0, id, publication.position());
    let mut pending = fixture.sites[0].client.add_counter(CounterTypeId(1_000), &[], "bound");
    let mut bound = None;
    fixture.until("the counter is added", |_| {
        bound = pending.poll().unwrap();
        bound.is_some()
    });
    let mut bound = bound.unwrap();
    bound.set(middle.0);
    let stream_id = StreamId(5);
    let request =
        ReplayParameters { bounding_counter: Some(bound.id()), ..ReplayParameters::default() };
    let replay = fixture.request(0, |it| it.replay(id, "aeron:ipc", stream_id, &request)).unwrap();
    let channel = format!("aeron:ipc?session-id={}", replay.session_id().0);
    let mut pending = fixture.sites[0].client.add_subscription(&channel, stream_id);
    let mut subscription = None;
    fixture.until("the replay subscription is added", |_| {
        subscription = pending.poll().unwrap();
        subscription.is_some()
    });
    let mut subscription = subscription.unwrap();
    let end = fixture.world.elapsed() + Nanos::from_millis(500);
    fixture.until("time passes", |fixture| {
        subscription.poll(10, |_| {});
        fixture.world.elapsed() > end
    });
    assert_eq!(subscription.images().next().map(|it| it.position()), Some(middle));
    // The counter is now above the recorded position, which limits the replay instead.
    bound.set(i64::MAX);
    fixture.until("the rest is replayed", |_| {
        subscription.poll(10, |_| {});
        subscription.images().any(|image| image.position() == publication.position())
    });
    assert_eq!(fixture.sites[0].failures, [""; 0]);
}

#[test]
fn a_stopped_recording_is_extended_by_a_stream_that_continues_it() {
    let mut fixture = Fixture::new(6, 1, durable);
    let (mut publication, id) = fixture.record(0, IPC);
    fixture.publish(&mut publication, 0..100);
    let stop = publication.position();
    fixture.await_recorded(0, id, stop);
    drop(publication);
    fixture.until("the recording stops", |fixture| fixture.has_signal(0, RecordingSignal::Stop));
    fixture.request(0, |it| it.stop_recording(IPC, STREAM)).unwrap();
    let descriptor = fixture.request(0, |it| it.list_recording(id)).unwrap().unwrap();
    let (initial, bits) = (descriptor.initial_term_id, descriptor.term_length.trailing_zeros());
    let channel = format!(
        "{IPC}|mtu={}|init-term-id={}|term-id={}|term-offset={}",
        descriptor.mtu_length,
        initial.0,
        stop.term_id(bits, initial).0,
        stop.term_offset(descriptor.term_length)
    );
    let mut publication = fixture.publication(0, &channel);
    fixture
        .request(0, |it| it.extend_recording(id, IPC, STREAM, SourceLocation::Local, false))
        .unwrap();
    fixture.until("the recording is extended", |fixture| {
        fixture.has_signal(0, RecordingSignal::Extend)
    });
    fixture.publish(&mut publication, 100..200);
    fixture.await_recorded(0, id, publication.position());
    drop(publication);
    fixture.until("the recording stops again", |fixture| fixture.stop_position(0, id).is_some());
    assert_eq!(fixture.replay(0, id, None), (0..200).collect::<Vec<_>>());
}

#[test]
fn stopping_one_recording_leaves_the_others_of_its_subscription() {
    let mut fixture = Fixture::new(6, 1, durable);
    let (first, first_id) = fixture.record(0, IPC);
    let mut second = fixture.publication(0, IPC);
    let second_id = first_id + 1;
    fixture.await_recorded(0, second_id, Position(0));
    assert!(fixture.request(0, |it| it.stop_recording_by_identity(first_id)).unwrap());
    fixture.until("the first stops", |fixture| fixture.stop_position(0, first_id).is_some());
    fixture.publish(&mut second, 0..100);
    fixture.await_recorded(0, second_id, second.position());
    let is_known = fixture.request(0, |it| it.stop_recording(IPC, STREAM)).unwrap();
    // The subscription still records the second publication, but clients can no longer stop it by
    // channel and stream. They can start a new one with the same channel and stream.
    assert!(!is_known, "the archive found the subscription by its channel and stream");
    assert!(fixture.request(0, |it| it.stop_recording_by_identity(second_id)).unwrap());
    fixture.until("the second stops", |fixture| fixture.stop_position(0, second_id).is_some());
    fixture.until("the subscription ends", |_| !first.is_connected() && !second.is_connected());
    assert_eq!(fixture.replay(0, second_id, None), (0..100).collect::<Vec<_>>());
}

#[test]
fn a_stopped_recording_is_truncated_at_the_start_of_a_frame() {
    let mut fixture = Fixture::new(7, 1, durable);
    let (mut publication, id) = fixture.record(0, IPC);
    fixture.publish(&mut publication, 0..50);
    let kept = publication.position();
    fixture.publish(&mut publication, 50..300);
    fixture.await_recorded(0, id, publication.position());
    let truncated = fixture.request(0, |it| it.truncate_recording(id, kept));
    assert_eq!(code(truncated), ArchiveErrorCode::ActiveRecording);
    drop(publication);
    fixture.until("the recording stops", |fixture| fixture.has_signal(0, RecordingSignal::Stop));
    // Not at the start of a frame, before the recording, and after it.
    for position in [Position(kept.0 + 1), Position(-32), Position(i64::MAX - 31)] {
        let refused = fixture.request(0, |it| it.truncate_recording(id, position));
        assert_eq!(code(refused), ArchiveErrorCode::InvalidPosition);
    }
    assert!(fixture.request(0, |it| it.truncate_recording(id, kept)).unwrap() > 0);
    fixture
        .until("the files are deleted", |fixture| fixture.has_signal(0, RecordingSignal::Delete));
    assert_eq!(fixture.stop_position(0, id), Some(kept));
    assert_eq!(fixture.replay(0, id, None), (0..50).collect::<Vec<_>>());
}

#[test]
fn a_purged_recording_is_gone_and_its_id_is_not_used_again() {
    let mut fixture = Fixture::new(8, 1, |_| {});
    let (mut publication, id) = fixture.record(0, IPC);
    fixture.publish(&mut publication, 0..10);
    fixture.await_recorded(0, id, publication.position());
    drop(publication);
    fixture.until("the recording stops", |fixture| fixture.has_signal(0, RecordingSignal::Stop));
    fixture.request(0, |it| it.purge_recording(id)).unwrap();
    fixture
        .until("the files are deleted", |fixture| fixture.has_signal(0, RecordingSignal::Delete));
    assert_eq!(fixture.request(0, |it| it.list_recording(id)).unwrap(), None);
    assert_eq!(
        code(fixture.request(0, |it| it.start_position(id))),
        ArchiveErrorCode::UnknownRecording
    );
    // Ends the subscription of the purged recording. Otherwise the archive would refuse to record
    // the same channel and stream again.
    fixture.request(0, |it| it.stop_recording(IPC, STREAM)).unwrap();
    fixture.sites[0].signals.clear();
    assert_eq!(fixture.record(0, IPC).1, id + 1);
}

#[test]
fn detached_segments_can_be_attached_again_until_they_are_purged() {
    let mut fixture = Fixture::new(9, 1, durable);
    let (mut publication, id) = fixture.record(0, IPC);
    fixture.publish(&mut publication, 0..300);
    fixture.await_recorded(0, id, publication.position());
    // The start of the third segment.
    let base = Position(2 * 131_072);
    fixture.request(0, |it| it.detach_segments(id, base)).unwrap();
    assert_eq!(fixture.request(0, |it| it.start_position(id)).unwrap(), base);
    assert_eq!(fixture.request(0, |it| it.attach_segments(id)).unwrap(), 2);
    assert_eq!(fixture.request(0, |it| it.start_position(id)).unwrap(), Position(0));
    assert_eq!(fixture.request(0, |it| it.purge_segments(id, base)).unwrap(), 2);
    fixture
        .until("the files are deleted", |fixture| fixture.has_signal(0, RecordingSignal::Delete));
    assert_eq!(fixture.request(0, |it| it.attach_segments(id)).unwrap(), 0);
    drop(publication);
    fixture.until("the recording stops", |fixture| fixture.has_signal(0, RecordingSignal::Stop));
    let numbers = fixture.replay(0, id, None);
    assert_eq!(numbers.last(), Some(&299));
}

#[test]
fn recordings_are_found_and_listed() {
    let mut fixture = Fixture::new(10, 1, |_| {});
    let (publication, id) = fixture.record(0, IPC);
    let session_id = publication.session_id();
    let criteria = RecordingMatch {
        recording_id_min: 0,
        channel_fragment: "ipc",
        stream_id: STREAM,
        session_id,
    };
    let last_match = fixture.request(0, |it| it.find_last_matching_recording(&criteria)).unwrap();
    assert_eq!(last_match, Some(id));
    let listed = fixture.request(0, |it| it.list_recordings(0, 10)).unwrap();
    assert_eq!(listed.iter().map(|it| it.id).collect::<Vec<_>>(), [id]);
    assert_eq!(listed[0].source_identity, "aeron:ipc");
    assert_eq!(listed[0].original_channel, IPC);
    let refused =
        fixture.request(0, |it| it.start_recording(IPC, STREAM, SourceLocation::Local, false));
    assert_eq!(code(refused), ArchiveErrorCode::ActiveSubscription);
}

#[test]
fn a_replay_outside_of_its_recording_is_refused() {
    let mut fixture = Fixture::new(11, 1, |_| {});
    let (mut publication, id) = fixture.record(0, IPC);
    fixture.publish(&mut publication, 0..10);
    let stop = publication.position();
    fixture.await_recorded(0, id, stop);
    drop(publication);
    fixture.until("the recording stops", |fixture| fixture.has_signal(0, RecordingSignal::Stop));
    let mut replay = |position, length| {
        let request =
            ReplayParameters { position: Some(position), length, ..ReplayParameters::default() };
        code(fixture.request(0, |it| it.replay(id, "aeron:ipc", StreamId(5), &request)))
    };
    let all = ReplayLength::Follow;
    assert_eq!(replay(stop, all), ArchiveErrorCode::InvalidPosition);
    assert_eq!(replay(Position(stop.0 + 32), all), ArchiveErrorCode::InvalidPosition);
    // This position lies within the frame of message 0.
    assert_eq!(replay(Position(32), all), ArchiveErrorCode::InvalidPosition);
    // There is no recording with id 99.
    let unknown = fixture
        .request(0, |it| it.replay(99, "aeron:ipc", StreamId(5), &ReplayParameters::default()));
    assert_eq!(code(unknown), ArchiveErrorCode::UnknownRecording);
}

#[test]
fn an_idle_archive_makes_few_passes() {
    let mut fixture = Fixture::new(12, 1, |_| {});
    let (publication, _) = fixture.record(0, IPC);
    fixture.run(Nanos::from_secs(1));
    let before = fixture.world.passes();
    fixture.world.run_for(Nanos::from_secs(5));
    let passes = fixture.world.passes() - before;
    // The archive and the three agents of the driver would make about 40 000 passes if they never
    // slept.
    assert!(passes < 20_000, "{passes} passes in 5 s while the archive is idle");
    drop(publication);
}

/// Accepts clients that respond correctly to its challenge, and permits all requests except purges.
struct ChallengeAuthenticator;

impl coracle_archive::Authenticator for ChallengeAuthenticator {
    fn on_connect(&mut self, _: i64, credentials: &[u8], _: runtime::Now) -> Verdict {
        match credentials {
            b"known" => Verdict::Challenged { challenge: b"who?".to_vec() },
            _ => Verdict::Rejected,
        }
    }

    fn on_challenge_response(&mut self, _: i64, answer: &[u8], _: runtime::Now) -> Verdict {
        match answer {
            b"known" => Verdict::Accepted { principal: b"someone".to_vec() },
            _ => Verdict::Rejected,
        }
    }

    fn is_authorised(&mut self, template_id: u16, principal: &[u8]) -> bool {
        // 104 is the template id of a purge request.
        principal == b"someone" && template_id != 104
    }
}

#[test]
fn clients_must_authenticate_and_may_make_only_authorised_requests() {
    let mut fixture = Fixture::new(13, 1, |_| {});
    fixture.replace_archive(0, Box::new(ChallengeAuthenticator));
    let connect = |fixture: &mut Fixture, credentials: &[u8]| {
        let credentials = Box::new(FixedCredentials(credentials.to_vec()));
        fixture.try_connect(0, credentials)
    };
    let refused = connect(&mut fixture, b"nobody");
    let refused = refused.err().unwrap().to_string();
    // `AuthenticationRejected`.
    assert!(refused.contains("archive error 10"), "{refused}");
    let requester = connect(&mut fixture, b"known").unwrap();
    fixture.sites[0].requester = Some(requester);
    assert_eq!(fixture.request(0, |it| it.list_recordings(0, 1)).unwrap(), []);
    let refused = fixture.request(0, |it| it.purge_recording(0));
    assert_eq!(code(refused), ArchiveErrorCode::UnauthorisedAction);
}
