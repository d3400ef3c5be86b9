//! Sends requests about segments, with valid and invalid arguments, from Coracle's client and from
//! Aeron's. Each client must get the same results from Coracle's archive as from Aeron's.
//! `java/ArchiveOperations.java` sends the same requests in the same order.

use archive::AllowAll;
use archive_client::{ArchiveErrorCode, SourceLocation};
use archive_client::{FromAnswer, Recording, RecordingSignal, Request, RequestError};
use coracle::prelude::*;

use crate::archive::{AeronArchiveClient, IPC, RECORDED_IPC, path_text};
use crate::archive::{start_aeron_archive, start_aeron_archive_with};
use crate::archive_session::{Node, Session};
use crate::content::Content;
use crate::coracle_side::{Deadline, Publisher, STREAM};
use crate::table::{AeronWithCoracle, CoracleWithAeron, Interface};
use crate::transport::Channel;
use crate::{Test, TestContext, test};

pub(crate) const TESTS: &[Test] = &[
    test(
        "aeron_client_changes_segments_of_coracle_archive",
        &[(Interface::Segments, AeronWithCoracle)],
        |context| {
            let expected = aeron_client_on_aeron_archive(context)?;
            let control = Channel::udp().uri();
            let (driver_directory, archive) =
                (context.work.join("ours"), context.work.join("our-archive"));
            let node = Node::start(&driver_directory, &archive, &control)?;
            let client = AeronArchiveClient {
                java: &context.java,
                driver_directory: path_text(&driver_directory),
                control: IPC,
            };
            let lines = run_aeron_client(&client)?;
            node.close()?;
            compare(context, expected, lines)
        },
    ),
    test(
        "coracle_client_changes_segments_of_aeron_archive",
        &[(Interface::Segments, CoracleWithAeron)],
        |context| {
            let control = Channel::udp().uri();
            let (driver_directory, archive) =
                (context.work.join("ours"), context.work.join("our-archive"));
            let node = Node::start(&driver_directory, &archive, &control)?;
            let expected =
                Script::run(context, Session::connect(&driver_directory, IPC)?, &control)?;
            node.close()?;
            let (aeron_node, driver_directory) =
                start_aeron_archive(context, &context.work.join("archive"), &control)?;
            let lines = Script::run(context, Session::connect(&driver_directory, IPC)?, &control)?;
            aeron_node.finish()?;
            compare(context, expected, lines)
        },
    ),
    test(
        "archives_with_their_defaults_take_turns_in_one_directory",
        &[(Interface::ArchiveFiles, CoracleWithAeron), (Interface::ArchiveFiles, AeronWithCoracle)],
        take_turns,
    ),
];

/// Messages of one frame each. A frame has 1 KiB with its header, so a segment holds 1024 messages,
/// and message `n` of a recording begins at position 1024 * `n`.
const CONTENT: Content = Content { seed: 22, minimum: 992, maximum: 992 };
/// Length of a segment file in bytes.
const SEGMENT: i64 = 1 << 20;

fn aeron_client_on_aeron_archive(context: &TestContext) -> Result<Vec<String>, String> {
    let control = Channel::udp().uri();
    let (aeron_node, driver_directory) =
        start_aeron_archive(context, &context.work.join("archive"), &control)?;
    let client = AeronArchiveClient {
        java: &context.java,
        driver_directory: path_text(&driver_directory),
        control: IPC,
    };
    let lines = run_aeron_client(&client)?;
    aeron_node.finish()?;
    Ok(lines)
}

/// Coracle has checksums and Aeron has none. Aeron changes what Coracle has recorded, at once and
/// without a trace in the `.sum` files. Each side must replay all that the other has left.
fn take_turns(context: &TestContext) -> Result<String, String> {
    let (files, control) = (context.work.join("archive"), Channel::udp().uri());
    let in_coracle = |turn: fn(&mut Script) -> Result<(), String>| {
        let (directory, config) = (context.work.join("ours"), archive::Config::default());
        let node = Node::start_with(&directory, &files, &control, config, Box::new(AllowAll))?;
        turn(&mut Script::new(context, Session::connect(&directory, IPC)?, &control))?;
        node.close()
    };
    in_coracle(|it| {
        it.record(RECORDED_IPC, 0..1_500)?;
        it.record(RECORDED_IPC, 0..1_050).map(drop)
    })?;
    let options = [("checksums", "no".to_string())];
    let (aeron, directory) = start_aeron_archive_with(context, &files, &control, &options)?;
    let mut script = Script::new(context, Session::connect(&directory, IPC)?, &control);
    script.verify_to(0, 1_500)?;
    script.truncate("truncate", 0, SEGMENT + 4_096)?;
    script.extend(0, SEGMENT + 4_096, 1_028..1_200)?;
    script.truncate("truncate", 1, SEGMENT)?;
    script.wait_for_deletion(1)?;
    let channel = script.continuing_channel(1, SEGMENT)?;
    let source = script.record(&channel, 1_024..1_100)?;
    let request = script.session.archive.migrate_segments(source, 1);
    script.session.wait(request)?;
    drop(script);
    aeron.finish()?;
    in_coracle(|it| it.verify_to(0, 1_200).and_then(|()| it.verify_to(1, 1_100)))?;
    Ok("truncated, extended and migrated by Aeron, and replayed whole".to_string())
}

/// Runs the requests with Aeron's client; returns a line for each result.
fn run_aeron_client(client: &AeronArchiveClient<'_>) -> Result<Vec<String>, String> {
    let options = [
        ("seed", CONTENT.seed.to_string()),
        ("min", CONTENT.minimum.to_string()),
        ("max", CONTENT.maximum.to_string()),
    ];
    let lines = client.start("operations", &options)?.finish()?;
    let lines = lines.into_iter().filter_map(|line| Some(line.strip_prefix("OPERATION ")?.into()));
    Ok(lines.collect())
}

/// Checks that both archives gave the same results; returns a summary.
fn compare(
    context: &TestContext,
    mut expected: Vec<String>,
    mut found: Vec<String>,
) -> Result<String, String> {
    if !context.java.is_later {
        // Aeron 1.47 has no code for an invalid position.
        let [own, generic] = [ArchiveErrorCode::InvalidPosition, ArchiveErrorCode::Generic]
            .map(|it| format!(" error {}", it.code()));
        expected.iter_mut().chain(&mut found).for_each(|it| *it = it.replace(&own, &generic));
    }
    let differs = (0..expected.len()).find(|&at| expected.get(at) != found.get(at));
    if let Some(at) = differs {
        let (result, expected_result) = (found.get(at), &expected[at]);
        return Err(format!(
            "result {result:?}, expected {expected_result:?}, after {:#?}",
            &expected[..at]
        ));
    }
    if expected.len() != found.len() {
        return Err(format!("{} results, expected {}: {found:#?}", found.len(), expected.len()));
    }
    let refused = expected.iter().filter(|line| line.contains(" error ")).count();
    Ok(format!("{} equal results, {refused} of them errors", expected.len()))
}

/// Sends the requests, and keeps a line for each result.
struct Script {
    session: Session,
    /// Control channel of the archive, for a request to replicate.
    control: String,
    /// Whether the release of Aeron can update the channel of a recording.
    updates_channel: bool,
    lines: Vec<String>,
}

impl Script {
    fn new(context: &TestContext, session: Session, control: &str) -> Self {
        let (control, updates_channel) = (control.to_string(), context.java.is_later);
        Self { session, control, updates_channel, lines: Vec::new() }
    }

    fn run(context: &TestContext, session: Session, control: &str) -> Result<Vec<String>, String> {
        let mut script = Self::new(context, session, control);
        let first = script.segments()?;
        let second = script.migration(first)?;
        script.refusals(first, second)?;
        Ok(script.lines)
    }

    /// Waits for the response to a request. Adds a line with `name` and the result: the response
    /// converted to a number, or the error code.
    fn attempt<T: FromAnswer>(
        &mut self,
        name: &str,
        request: Request<T>,
        to_number: impl FnOnce(T) -> i64,
    ) -> Result<(), String> {
        let result = match self.session.wait_for_response(request)? {
            Ok(answer) => to_number(answer).to_string(),
            Err(RequestError::Refused { cause, .. }) => format!("error {}", cause.code.code()),
            Err(RequestError::RecordingUnknown { .. }) => {
                format!("error {}", ArchiveErrorCode::UnknownRecording.code())
            }
            Err(error) => return Err(error.to_string()),
        };
        self.lines.push(format!("{name} {result}"));
        Ok(())
    }

    fn wait_for_deletion(&mut self, recording: i64) -> Result<(), String> {
        self.session.wait_for_signal(RecordingSignal::Delete, Some(recording)).map(drop)
    }

    fn query_start(&mut self, recording: i64) -> Result<(), String> {
        let request = self.session.archive.start_position(recording);
        self.attempt("start", request, |position| position.0)
    }

    fn query_stop(&mut self, recording: i64) -> Result<(), String> {
        let request = self.session.archive.stop_position(recording);
        self.attempt("stop", request, |position| position.map_or(-1, |position| position.0))
    }

    /// Replays a recording and checks its messages, the first of which must have the number
    /// `first`.
    fn verify(&mut self, recording: i64, first: u64) -> Result<(), String> {
        let end = self.session.verify(recording, (CONTENT, first))?;
        self.lines.push(format!("verified {first} to {end}"));
        Ok(())
    }

    /// Checks that a recording has exactly the messages below `end`.
    fn verify_to(&mut self, recording: i64, end: u64) -> Result<(), String> {
        let found = self.session.verify(recording, (CONTENT, 0))?;
        (found == end).then_some(()).ok_or_else(|| format!("recording {recording} ends at {found}"))
    }

    fn detach(&mut self, name: &str, recording: i64, position: i64) -> Result<(), String> {
        let request = self.session.archive.detach_segments(recording, Position(position));
        self.attempt(name, request, |()| 0)
    }

    fn attach(&mut self, recording: i64) -> Result<(), String> {
        let request = self.session.archive.attach_segments(recording);
        self.attempt("attach", request, |count| count)
    }

    fn truncate(&mut self, name: &str, recording: i64, position: i64) -> Result<(), String> {
        let request = self.session.archive.truncate_recording(recording, Position(position));
        self.attempt(name, request, |count| count)
    }

    /// Makes a recording. Detaches, attaches, deletes and purges segments of this recording, and
    /// truncates it. Returns its id.
    fn segments(&mut self) -> Result<i64, String> {
        let first = self.record("aeron:ipc?term-length=64k", 0..4_000)?;
        let stop = self.describe(first)?.stop_position.map_or(-1, |position| position.0);
        self.lines.push(format!("recorded {stop}"));
        self.detach("detach inside of a segment", first, SEGMENT + 32)?;
        self.detach("detach beyond the end", first, 64 * SEGMENT)?;
        self.detach("detach", first, SEGMENT)?;
        self.query_start(first)?;
        self.verify(first, 1024)?;
        let parameters =
            archive_client::ReplayParameters { position: Some(Position(0)), ..Default::default() };
        let request = self.session.archive.replay(first, IPC, StreamId(77), &parameters);
        self.attempt("replay detached segments", request, |session| session.0)?;
        self.attach(first)?;
        self.query_start(first)?;
        self.verify(first, 0)?;
        self.detach("detach", first, SEGMENT)?;
        let request = self.session.archive.delete_detached_segments(first);
        self.attempt("delete detached", request, |count| count)?;
        self.wait_for_deletion(first)?;
        self.attach(first)?;
        let request = self.session.archive.purge_segments(first, Position(2 * SEGMENT));
        self.attempt("purge segments", request, |count| count)?;
        self.wait_for_deletion(first)?;
        self.query_start(first)?;
        self.truncate("truncate before the start", first, SEGMENT)?;
        self.truncate("truncate", first, 3 * SEGMENT + 4096)?;
        self.wait_for_deletion(first)?;
        self.verify(first, 2048)?;
        Ok(first)
    }

    /// Extends the first recording, then truncates it to the end of a segment. Makes a second
    /// recording that begins at this position, and migrates its segments to the first recording.
    /// Returns the id of the second recording.
    fn migration(&mut self, first: i64) -> Result<i64, String> {
        self.extend(first, 3 * SEGMENT + 4096, 3076..3176)?;
        self.verify(first, 2048)?;
        self.truncate("truncate", first, 3 * SEGMENT)?;
        self.wait_for_deletion(first)?;
        self.query_stop(first)?;
        let channel = self.continuing_channel(first, 3 * SEGMENT)?;
        let second = self.record(&channel, 3072..4572)?;
        let Recording { start_position, stop_position, .. } = self.describe(second)?;
        let stop = stop_position.map_or(-1, |position| position.0);
        self.lines.push(format!("second {} to {stop}", start_position.0));
        let request = self.session.archive.migrate_segments(second, first);
        self.attempt("migrate", request, |count| count)?;
        self.wait_for_deletion(second)?;
        self.query_stop(first)?;
        self.verify(first, 2048)?;
        let request = self.session.archive.start_position(second);
        self.attempt("source's start", request, |position| position.0)?;
        let request = self.session.archive.stop_position(second);
        self.attempt("source's stop", request, |it| it.map_or(-1, |position| position.0))?;
        let request = self.session.archive.migrate_segments(first, first);
        self.attempt("migrate to itself", request, |count| count)?;
        let request = self.session.archive.purge_recording(second);
        self.attempt("purge", request, |count| count)?;
        self.wait_for_deletion(second)?;
        Ok(second)
    }

    /// Sends requests that the archive refuses. The recording `second` has been purged, and there
    /// never were recordings with the ids 98 and 99. Also updates the channel of the recording
    /// `first`, and finds this recording by its channel.
    fn refusals(&mut self, first: i64, second: i64) -> Result<(), String> {
        let local = SourceLocation::Local;
        let channel = "aeron:ipc?term-length=64k";
        let request = self.session.archive.start_position(second);
        self.attempt("start of a purged recording", request, |position| position.0)?;
        let request = self.session.archive.purge_recording(second);
        self.attempt("purge a purged recording", request, |count| count)?;
        let request = self.session.archive.list_recording(second);
        self.attempt("list a purged recording", request, |found| i64::from(found.is_some()))?;
        let request = self.session.archive.stop_recording(channel, StreamId(4242));
        self.attempt("stop an unknown recording", request, i64::from)?;
        let request = self.session.archive.stop_replication(77);
        self.attempt("stop an unknown replication", request, i64::from)?;
        let parameters = archive_client::ReplicationParameters {
            dst_recording_id: Some(98),
            ..Default::default()
        };
        let control = self.control.clone();
        let request = self.session.archive.replicate(99, &control, StreamId(10), &parameters);
        self.attempt("replicate an unknown recording", request, |id| id)?;
        let request =
            self.session.archive.extend_recording(first, channel, StreamId(4242), local, true);
        self.attempt("extend with another stream", request, |_| 0)?;
        let request = self.session.archive.extend_recording(99, channel, STREAM, local, true);
        self.attempt("extend an unknown recording", request, |_| 0)?;
        if self.updates_channel {
            let request =
                self.session.archive.update_channel(first, &format!("{channel}|alias=other"));
            self.attempt("update channel", request, |()| 0)?;
        }
        let request = self.session.archive.list_recordings_for_uri(0, 9, "term-length=64k", STREAM);
        let listed = self.session.wait(request)?;
        for Recording { id, original_channel, .. } in &listed {
            self.lines.push(format!("found {id} {}", original_channel.ends_with("|alias=other")));
        }
        self.lines.push(format!("find by channel {}", listed.len()));
        // This comes last, because Aeron truncates the recording although it returns an error.
        self.truncate("truncate inside of a frame", first, 3 * SEGMENT - 32 * 5)
    }

    fn describe(&mut self, recording: i64) -> Result<Recording, String> {
        let request = self.session.archive.list_recording(recording);
        self.session.wait(request)?.ok_or_else(|| format!("there is no recording {recording}"))
    }

    /// A channel for a publication that begins at this position of a recording. Such a publication
    /// can extend the recording.
    fn continuing_channel(&mut self, recording: i64, position: i64) -> Result<String, String> {
        let Recording { initial_term_id, term_length, mtu_length, .. } =
            self.describe(recording)?;
        let (terms, offset) =
            (position / i64::from(term_length), position % i64::from(term_length));
        let initial = initial_term_id.0;
        let term = initial.wrapping_add(i32::try_from(terms).map_err(|error| error.to_string())?);
        Ok(format!(
            "aeron:ipc?mtu={mtu_length}|term-length={term_length}|init-term-id={initial}\
             |term-id={term}|term-offset={offset}"
        ))
    }

    /// Publishes the messages with these numbers and records them. Returns the id of the recording,
    /// which has stopped.
    fn record(&mut self, channel: &str, range: std::ops::Range<u64>) -> Result<i64, String> {
        let mut publisher = Publisher::add(&self.session.client, channel, true)?;
        let session_channel = format!("{channel}|session-id={}", publisher.session_id().0);
        let local = SourceLocation::Local;
        let request = self.session.archive.start_recording(&session_channel, STREAM, local, true);
        self.session.wait(request)?;
        publisher.offer_range(CONTENT, range, || self.session.poll())?;
        let criteria = archive_client::RecordingMatch {
            recording_id_min: 0,
            channel_fragment: "",
            stream_id: STREAM,
            session_id: publisher.session_id(),
        };
        let request = self.session.archive.find_last_matching_recording(&criteria);
        let recording = self.session.wait(request)?.ok_or("the archive has no recording")?;
        self.finish_recording(publisher, recording)?;
        Ok(recording)
    }

    /// Appends the messages with these numbers to a recording that has stopped at `position`.
    fn extend(
        &mut self,
        recording: i64,
        position: i64,
        range: std::ops::Range<u64>,
    ) -> Result<(), String> {
        let channel = self.continuing_channel(recording, position)?;
        let mut publisher = Publisher::add(&self.session.client, &channel, true)?;
        let session_channel = format!("{channel}|session-id={}", publisher.session_id().0);
        let local = SourceLocation::Local;
        let request =
            self.session.archive.extend_recording(recording, &session_channel, STREAM, local, true);
        self.session.wait(request)?;
        publisher.offer_range(CONTENT, range, || self.session.poll())?;
        self.finish_recording(publisher, recording)?;
        let stop = self.describe(recording)?.stop_position.map_or(-1, |position| position.0);
        self.lines.push(format!("extended to {stop}"));
        Ok(())
    }

    /// Waits until all messages are recorded. Then closes the publication, which stops the
    /// recording.
    fn finish_recording(&mut self, publisher: Publisher, recording: i64) -> Result<(), String> {
        let deadline = Deadline::new();
        loop {
            let request = self.session.archive.recording_position(recording);
            if self.session.wait(request)? == Some(publisher.position()) {
                break;
            }
            deadline.pause("the recording of all messages")?;
        }
        drop(publisher);
        self.session.wait_for_signal(RecordingSignal::Stop, Some(recording)).map(drop)
    }
}
