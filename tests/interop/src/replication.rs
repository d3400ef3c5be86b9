//! Replication between archives of Coracle and Aeron, and archives that authenticate their clients.

use std::path::{Path, PathBuf};

use archive::{Authenticator, Verdict};
use archive_client::{Credentials, RecordingSignal, ReplicationParameters, SourceLocation};
use coracle::prelude::*;
use runtime::{Nanos, Now};

use crate::archive::{
    AeronArchiveClient, CONTENT, COUNT, IPC, RecordingSummary, path_text, start_aeron_archive_with,
};
use crate::archive_session::{Node, Session};
use crate::coracle_side::{Deadline, Publisher, STREAM};
use crate::members::Side;
use crate::peer::Peer;
use crate::table::{AeronWithCoracle, CoracleWithAeron, Interface};
use crate::transport::{Channel, port};
use crate::{Test, TestContext, test};

pub(crate) const TESTS: &[Test] = &[
    test(
        "coracle_archive_replicates_from_aeron",
        &[(Interface::Replication, CoracleWithAeron)],
        |context| copies(context, Side::Coracle),
    ),
    test(
        "aeron_archive_replicates_from_coracle",
        &[(Interface::Replication, AeronWithCoracle)],
        |context| copies(context, Side::Aeron),
    ),
    test(
        "coracle_archive_merges_with_live_aeron_stream",
        &[(Interface::Replication, CoracleWithAeron)],
        |context| merges(context, Side::Coracle),
    ),
    test(
        "aeron_archive_merges_with_live_coracle_stream",
        &[(Interface::Replication, AeronWithCoracle)],
        |context| merges(context, Side::Aeron),
    ),
    test(
        "coracle_client_authenticates_to_aeron_archive",
        &[(Interface::Authentication, CoracleWithAeron)],
        coracle_client_authenticates,
    ),
    test(
        "aeron_client_authenticates_to_coracle_archive",
        &[(Interface::Authentication, AeronWithCoracle)],
        aeron_client_authenticates,
    ),
];

/// The control stream of archives.
const CONTROL_STREAM: StreamId = StreamId(10);

/// An archive of Coracle and an archive of Aeron, each with its own driver.
struct Fixture<'a> {
    context: &'a TestContext,
    coracle_node: Node,
    aeron_node: Peer,
    /// Directory of Coracle's driver.
    coracle_directory: PathBuf,
    /// Directory of Aeron's driver.
    aeron_directory: PathBuf,
    /// Control channel of Coracle's archive.
    coracle_control: String,
    /// Control channel of Aeron's archive.
    aeron_control: String,
}

impl<'a> Fixture<'a> {
    fn start(context: &'a TestContext) -> Result<Self, String> {
        let (coracle_control, aeron_control) = (Channel::udp().uri(), Channel::udp().uri());
        let coracle_directory = context.work.join("ours");
        let coracle_node =
            Node::start(&coracle_directory, &context.work.join("our-archive"), &coracle_control)?;
        let archive = context.work.join("their-archive");
        let (aeron_node, aeron_directory) =
            start_aeron_archive_with(context, &archive, &aeron_control, &[])?;
        Ok(Self {
            context,
            coracle_node,
            aeron_node,
            coracle_directory,
            aeron_directory,
            coracle_control,
            aeron_control,
        })
    }

    fn coracle_session(&self) -> Result<Session, String> {
        Session::connect(&self.coracle_directory, IPC)
    }

    fn aeron_client(&self) -> AeronArchiveClient<'_> {
        AeronArchiveClient {
            java: &self.context.java,
            driver_directory: path_text(&self.aeron_directory),
            control: IPC,
        }
    }

    fn close(self) -> Result<(), String> {
        self.coracle_node.close()?;
        self.aeron_node.finish().map(drop)
    }
}

/// The archive of side `copier` replicates two recordings of the other side's archive.
fn copies(context: &TestContext, copier: Side) -> Result<String, String> {
    const CHANNEL: &str = "aeron:ipc?term-length=64k";
    let fixture = Fixture::start(context)?;
    let mut session = fixture.coracle_session()?;
    let client = fixture.aeron_client();
    let mut copies = Vec::new();
    for _ in 0..2 {
        let copy = if copier == Side::Coracle {
            let recorded = client.record(CHANNEL)?;
            copy_by_coracle(&mut session, recorded.id, &fixture.aeron_control, &recorded)?
        } else {
            let recorded = RecordingSummary::of(&session.record(CHANNEL, (CONTENT, COUNT))?)?;
            copy_by_aeron(&client, recorded.id, &fixture.coracle_control, &recorded)?
        };
        copies.push(copy);
    }
    drop(session);
    fixture.close()?;
    Ok(format!("recordings {copies:?} of {COUNT} messages"))
}

/// Coracle's archive replicates a recording of Aeron's archive. Then the copy is truncated, and the
/// archive replicates the missing part again. Returns the id of the copy.
fn copy_by_coracle(
    session: &mut Session,
    source: i64,
    control: &str,
    recorded: &RecordingSummary,
) -> Result<i64, String> {
    let mut copy_id = None;
    for _ in 0..2 {
        let parameters = ReplicationParameters { dst_recording_id: copy_id, ..Default::default() };
        let request = session.archive.replicate(source, control, CONTROL_STREAM, &parameters);
        session.wait(request)?;
        let copy = session.wait_for_signal(RecordingSignal::ReplicateEnd, copy_id)?;
        wait_for_stop(session, copy, recorded.stop)?;
        session.replay(copy, IPC, (CONTENT, COUNT))?;
        // 0 is the number of the first message.
        session.verify(copy, (CONTENT, 0))?;
        if copy_id.replace(copy).is_none() {
            // Keeps only the first segment of the copy.
            let request = session.archive.truncate_recording(copy, Position(1 << 20));
            session.wait(request)?;
            session.wait_for_signal(RecordingSignal::Delete, Some(copy))?;
        }
    }
    copy_id.ok_or_else(|| "no copy".to_string())
}

/// Waits until a recording has stopped at exactly this position.
fn wait_for_stop(session: &mut Session, recording: i64, position: i64) -> Result<(), String> {
    let deadline = Deadline::new();
    loop {
        let request = session.archive.stop_position(recording);
        let stop = session.wait(request)?;
        if stop == Some(Position(position)) {
            return Ok(());
        }
        deadline.pause(&format!("the copy to stop at {position}: it stops at {stop:?}"))?;
    }
}

/// Aeron's archive replicates a recording of Coracle's archive. Returns the id of the copy.
fn copy_by_aeron(
    client: &AeronArchiveClient<'_>,
    source: i64,
    control: &str,
    recorded: &RecordingSummary,
) -> Result<i64, String> {
    let options = [("recording", source.to_string()), ("source", control.to_string())];
    let mut peer = client.start("replicate", &options)?;
    let copy = peer.expect("COPY")?;
    // The Java process reads this position, and waits until the copy has reached it.
    peer.send_line(&recorded.stop.to_string())?;
    peer.expect("REACHED")?;
    peer.expect("OK")?;
    let copy: i64 = copy.parse().map_err(|_| format!("expected the id of the copy: {copy}"))?;
    client.replay(copy, IPC)?;
    client.replay(copy, &Channel::udp().uri())?;
    Ok(copy)
}

/// The archive of side `copier` replicates a recording of the other side's archive. The recording
/// is still active, and the replication merges with its live stream.
fn merges(context: &TestContext, copier: Side) -> Result<String, String> {
    let fixture = Fixture::start(context)?;
    let mut session = fixture.coracle_session()?;
    let client = fixture.aeron_client();
    let control = format!("control=127.0.0.1:{}|control-mode=dynamic", port());
    let channel = format!("aeron:udp?{control}|fc=max|term-length=64k|ssc=true");
    // The destination at which the replicating archive receives the live stream.
    let live = format!("aeron:udp?endpoint=127.0.0.1:0|{control}");
    let (copy, position) = if copier == Side::Coracle {
        let options = [("channel", channel)];
        let mut source = client.start("source", &options)?;
        let started = source.expect("RECORDING")?;
        let recording = started.split(' ').next().and_then(|word| word.parse().ok());
        let recording = recording.ok_or_else(|| format!("expected a recording id: {started}"))?;
        let parameters = ReplicationParameters { live_destination: &live, ..Default::default() };
        let source_control = &fixture.aeron_control;
        let request =
            session.archive.replicate(recording, source_control, CONTROL_STREAM, &parameters);
        session.wait(request)?;
        let copy = session.wait_for_signal(RecordingSignal::Merge, None)?;
        session.wait_for_signal(RecordingSignal::ReplicateEnd, Some(copy))?;
        let position: i64 =
            source.expect("POSITION")?.parse().map_err(|_| "expected a position".to_string())?;
        wait_for_position(&mut session, copy, position)?;
        source.finish()?;
        (copy, position)
    } else {
        live_copy_by_aeron(&mut session, &channel, &client, &live, &fixture.coracle_control)?
    };
    if copier == Side::Coracle {
        wait_for_stop(&mut session, copy, position)?;
        session.replay(copy, IPC, (CONTENT, COUNT))?;
    } else {
        client.replay(copy, IPC)?;
    }
    drop(session);
    fixture.close()?;
    Ok(format!("recording {copy} to {position}, {COUNT} messages"))
}

/// Waits until a recording, which may still be active, has reached exactly this position.
fn wait_for_position(session: &mut Session, recording: i64, position: i64) -> Result<(), String> {
    let deadline = Deadline::new();
    loop {
        let request = session.archive.max_recorded_position(recording);
        let reached = session.wait(request)?;
        if reached == Position(position) {
            return Ok(());
        }
        deadline.pause(&format!("the copy to reach {position}: it is at {reached:?}"))?;
    }
}

/// Coracle's archive records a stream. Meanwhile Aeron's archive replicates the recording and
/// merges with the live stream. Returns the id of the copy, and the end position of the stream.
fn live_copy_by_aeron(
    session: &mut Session,
    channel: &str,
    client: &AeronArchiveClient<'_>,
    live: &str,
    control: &str,
) -> Result<(i64, i64), String> {
    let exclusive = true;
    let mut publisher = Publisher::add(&session.client, channel, exclusive)?;
    let (local, auto_stop) = (SourceLocation::Local, true);
    let request = session.archive.start_recording(channel, STREAM, local, auto_stop);
    session.wait(request)?;
    publisher.offer_range(CONTENT, 0..COUNT / 2, || session.poll())?;
    let recording = session.list()?.last().ok_or("the archive has no recording")?.id;
    let options = [
        ("recording", recording.to_string()),
        ("source", control.to_string()),
        ("live", live.to_string()),
    ];
    let mut peer = client.start("replicate", &options)?;
    peer.expect("READY")?;
    // The second half is sent slowly, so that the replication can merge with the live stream.
    for index in COUNT / 2..COUNT {
        publisher.offer_range(CONTENT, index..index + 1, || session.poll())?;
        session.poll()?;
        os::thread::sleep(Nanos::from_millis(1));
    }
    let copy = peer.expect("COPY")?;
    let position = publisher.position().0;
    peer.send_line(&position.to_string())?;
    peer.expect("REACHED")?;
    peer.expect("OK")?;
    drop(publisher);
    session.wait_for_signal(RecordingSignal::Stop, Some(recording))?;
    let copy = copy.parse().map_err(|_| format!("expected the id of the copy: {copy}"))?;
    Ok((copy, position))
}

/// Accepts the credentials "known". Answers "ask" with the challenge "who", and accepts only the
/// response "answer". Refuses requests to purge a recording.
/// `java/ArchiveOperations.java` has the same rules.
struct TestAuthenticator;

/// The identity that all accepted clients get.
const PRINCIPAL: &[u8] = b"somebody";
/// Template id of the request to purge a recording.
const PURGE: u16 = 104;

impl Authenticator for TestAuthenticator {
    fn on_connect(&mut self, _: i64, credentials: &[u8], _: Now) -> Verdict {
        match credentials {
            b"known" => Verdict::Accepted { principal: PRINCIPAL.to_vec() },
            b"ask" => Verdict::Challenged { challenge: b"who".to_vec() },
            _ => Verdict::Rejected,
        }
    }

    fn on_challenge_response(&mut self, _: i64, answer: &[u8], _: Now) -> Verdict {
        match answer {
            b"answer" => Verdict::Accepted { principal: PRINCIPAL.to_vec() },
            _ => Verdict::Rejected,
        }
    }

    fn is_authorised(&mut self, template_id: u16, principal: &[u8]) -> bool {
        template_id != PURGE && principal == PRINCIPAL
    }
}

/// The credentials that Coracle's client sends to connect, and its response to the challenge "who".
struct TestCredentials {
    initial: &'static str,
    response: &'static str,
}

impl Credentials for TestCredentials {
    fn credentials(&mut self) -> Vec<u8> {
        self.initial.into()
    }

    fn answer(&mut self, challenge: &[u8]) -> Vec<u8> {
        if challenge == b"who" { self.response.into() } else { Vec::new() }
    }
}

/// The credentials of each client, its response to a challenge, and whether the archive accepts it.
const CREDENTIALS: [(&str, &str, bool); 4] =
    [("known", "", true), ("ask", "answer", true), ("ask", "nobody", false), ("", "", false)];

fn coracle_client_authenticates(context: &TestContext) -> Result<String, String> {
    let control = Channel::udp().uri();
    let secured = [("secured", "yes".to_string())];
    let archive = context.work.join("archive");
    let (aeron_node, driver_directory) =
        start_aeron_archive_with(context, &archive, &control, &secured)?;
    for (initial, response, is_accepted) in CREDENTIALS {
        let connected =
            connect_with(&driver_directory, &control, TestCredentials { initial, response });
        match connected {
            Ok(mut session) if is_accepted => {
                session.list()?;
                let request = session.archive.purge_recording(0);
                let refused = session.wait(request).err().unwrap_or_default();
                // Error 13: the client may not make this request.
                if !refused.contains("error 13") {
                    return Err(format!("a purge was not refused: {refused}"));
                }
            }
            // Error 10: the credentials were rejected.
            Err(cause) if !is_accepted && cause.contains("error 10") => {}
            Ok(_) => {
                return Err(format!(
                    "credentials {initial} {response} were accepted, expected a rejection"
                ));
            }
            Err(cause) => return Err(format!("credentials {initial} {response}: {cause}")),
        }
    }
    aeron_node.finish()?;
    Ok("2 clients accepted, one after a challenge; 2 rejected; purges refused".to_string())
}

fn connect_with(
    driver_directory: &Path,
    control: &str,
    credentials: TestCredentials,
) -> Result<Session, String> {
    Session::connect_as(driver_directory, control, Box::new(credentials))
}

fn aeron_client_authenticates(context: &TestContext) -> Result<String, String> {
    let (driver_directory, archive) = (context.work.join("ours"), context.work.join("archive"));
    let control = Channel::udp().uri();
    let node = Node::start_with_authenticator(
        &driver_directory,
        &archive,
        &control,
        Box::new(TestAuthenticator),
    )?;
    let client = AeronArchiveClient {
        java: &context.java,
        driver_directory: path_text(&driver_directory),
        control: &control,
    };
    for (initial, response, is_accepted) in CREDENTIALS {
        let options = [("credentials", initial.to_string()), ("answer", response.to_string())];
        let lines = client.start("secured", &options)?.finish()?;
        // ADMITTED is followed by the number of recordings in the archive. Error 13: the client may
        // not purge recordings. Error 10: the credentials were rejected.
        let expected: &[&str] = match (initial, is_accepted) {
            ("ask", true) => &["CHALLENGE who", "ADMITTED 0", "REFUSED 13"],
            (_, true) => &["ADMITTED 0", "REFUSED 13"],
            ("ask", false) => &["CHALLENGE who", "REJECTED 10"],
            (_, false) => &["REJECTED 10"],
        };
        let printed = lines.iter().filter(|line| *line != "OK");
        if !printed.eq(expected) {
            return Err(format!(
                "credentials {initial} {response}: {lines:?}, expected {expected:?}"
            ));
        }
    }
    node.close()?;
    Ok("2 clients accepted, one after a challenge; 2 rejected; purges refused".to_string())
}
