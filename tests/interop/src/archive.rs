//! Tests of archives: Aeron's client with Coracle's archive, Coracle's client with Aeron's archive,
//! and directories that the archives of both use in turn.

use std::path::{Path, PathBuf};

use archive_client::Recording;

use crate::archive_session::{Node, Session};
use crate::content::Content;
use crate::coracle_side::STREAM;
use crate::java::Java;
use crate::peer::Peer;
use crate::table::{AeronWithCoracle, CoracleWithAeron, Interface};
use crate::transport::{Channel, check_errors};
use crate::{Test, TestContext, test};

pub(crate) const TESTS: &[Test] = &[
    test(
        "aeron_client_records_lists_and_replays_on_coracle_archive",
        &[(Interface::ArchiveClient, AeronWithCoracle)],
        aeron_client_on_coracle_archive,
    ),
    test(
        "coracle_client_records_lists_and_replays_on_aeron_archive",
        &[(Interface::ArchiveClient, CoracleWithAeron)],
        coracle_client_on_aeron_archive,
    ),
    test(
        "aeron_archive_opens_and_replays_coracle_directory",
        &[(Interface::ArchiveFiles, AeronWithCoracle), (Interface::ArchiveTools, AeronWithCoracle)],
        aeron_archive_opens_coracle_directory,
    ),
    test(
        "coracle_archive_opens_and_replays_aeron_directory",
        &[(Interface::ArchiveFiles, CoracleWithAeron)],
        coracle_archive_opens_aeron_directory,
    ),
];

/// The messages of a recording, which have up to five frames each. Together the [`COUNT`] messages
/// have 2.4 MB, so a recording consists of three segment files of 1 MiB.
pub(crate) const CONTENT: Content = Content { seed: 21, minimum: 8, maximum: 6_000 };
/// Number of messages in a recording.
pub(crate) const COUNT: u64 = 800;

/// The IPC channel of control sessions and replays.
pub(crate) const IPC: &str = "aeron:ipc";
/// The IPC channel of recorded publications. [`RecordingSummary::line`] expects its term length.
pub(crate) const RECORDED_IPC: &str = "aeron:ipc?term-length=64k";

/// Aeron's tool for the files of an archive.
pub(crate) const TOOL: &str = "io.aeron.archive.ArchiveTool";

/// The properties of a recording that the tests compare. All recordings begin at position 0.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RecordingSummary {
    pub(crate) id: i64,
    /// Stop position.
    pub(crate) stop: i64,
    /// The channel without the parameters that an archive strips.
    pub(crate) channel: String,
}

impl RecordingSummary {
    pub(crate) fn of(recording: &Recording) -> Result<Self, String> {
        let stop = recording.stop_position.ok_or_else(|| format!("not stopped: {recording:?}"))?.0;
        Ok(Self { id: recording.id, stop, channel: recording.stripped_channel.clone() })
    }

    /// The line that the role `list` of `java/Peer.java` prints for this recording.
    pub(crate) fn line(&self) -> String {
        let Self { id, stop, channel } = self;
        let stream = STREAM.0;
        format!(
            "RECORDING {id} stream {stream} start 0 stop {stop} term-length 65536 \
             segment-length 1048576 channel {channel}"
        )
    }
}

/// A UDP channel for a recorded publication. The archive records with a spy subscription. With
/// `ssc`, the publication sends even if it has no other subscriber.
pub(crate) fn recorded_udp() -> String {
    format!("{}|term-length=64k|ssc=true", Channel::udp().uri())
}

pub(crate) fn path_text(path: &Path) -> String {
    path.display().to_string()
}

/// Runs Aeron's archive client: each call starts a process with such a client.
pub(crate) struct AeronArchiveClient<'a> {
    /// Starts the processes.
    pub(crate) java: &'a Java,
    /// Directory of the driver that the client uses.
    pub(crate) driver_directory: String,
    /// Control channel of the archive.
    pub(crate) control: &'a str,
}

impl AeronArchiveClient<'_> {
    /// Starts a process with this role of `java/Peer.java`. `options` are added to the options that
    /// all roles need.
    pub(crate) fn start(&self, role: &str, options: &[(&str, String)]) -> Result<Peer, String> {
        let response = if self.control == IPC { IPC } else { "aeron:udp?endpoint=127.0.0.1:0" };
        let mut all = vec![
            ("dir", self.driver_directory.clone()),
            ("control", self.control.to_string()),
            ("response", response.to_string()),
            ("seed", CONTENT.seed.to_string()),
            ("min", CONTENT.minimum.to_string()),
            ("max", CONTENT.maximum.to_string()),
            ("count", COUNT.to_string()),
            ("stream", STREAM.0.to_string()),
        ];
        all.extend_from_slice(options);
        self.java.start(role, &all)
    }

    /// Publishes messages on a channel and records them; returns the recording.
    pub(crate) fn record(&self, channel: &str) -> Result<RecordingSummary, String> {
        let mut peer = self.start("record", &[("channel", channel.to_string())])?;
        let line = peer.expect("RECORDED")?;
        peer.expect("OK")?;
        let mut words = line.split(" position ").map(str::parse);
        let (Some(Ok(id)), Some(Ok(stop))) = (words.next(), words.next()) else {
            return Err(format!("expected a recording id and a position: {line}"));
        };
        Ok(RecordingSummary { id, stop, channel: stripped(channel) })
    }

    /// Checks that the client lists exactly these recordings.
    pub(crate) fn list(&self, expected: &[RecordingSummary]) -> Result<(), String> {
        let lines = self.start("list", &[])?.finish()?;
        let listed = lines.iter().filter(|line| line.starts_with("RECORDING"));
        let expected: Vec<String> = expected.iter().map(RecordingSummary::line).collect();
        if listed.eq(&expected) {
            return Ok(());
        }
        Err(format!("listed {lines:#?}, expected {expected:#?}"))
    }

    /// Replays a recording over `channel`, and checks each byte.
    pub(crate) fn replay(&self, recording: i64, channel: &str) -> Result<(), String> {
        let channel = ("replay-channel", channel.to_string());
        let mut peer = self.start("replay", &[("recording", recording.to_string()), channel])?;
        peer.expect("VERIFIED")?;
        peer.expect("OK").map(drop)
    }
}

/// The channel as an archive stores it. Of the parameters in these tests, an archive keeps only the
/// endpoint, which comes first in UDP channels.
fn stripped(channel: &str) -> String {
    channel
        .split(['|', '?'])
        .take(1 + usize::from(channel.contains("udp")))
        .collect::<Vec<_>>()
        .join("?")
}

/// Starts Aeron's driver and archive in one process. Returns the process and the directory of the
/// driver.
pub(crate) fn start_aeron_archive(
    context: &TestContext,
    archive: &Path,
    control: &str,
) -> Result<(Peer, PathBuf), String> {
    start_aeron_archive_with(context, archive, control, &[])
}

/// Like [`start_aeron_archive`], with further options for the process.
pub(crate) fn start_aeron_archive_with(
    context: &TestContext,
    archive: &Path,
    control: &str,
    further_options: &[(&'static str, String)],
) -> Result<(Peer, PathBuf), String> {
    let driver_directory = context.work.join("theirs");
    let mut options = vec![
        ("dir", path_text(&driver_directory)),
        ("archive-dir", path_text(archive)),
        ("control", control.to_string()),
        ("deadline", "120".to_string()),
    ];
    options.extend_from_slice(further_options);
    let mut peer = context.java.start("archive", &options)?;
    peer.expect("READY")?;
    Ok((peer, driver_directory))
}

pub(crate) fn aeron_client_on_coracle_archive(context: &TestContext) -> Result<String, String> {
    let (driver_directory, archive) = (context.work.join("ours"), context.work.join("archive"));
    let control = Channel::udp().uri();
    let node = Node::start(&driver_directory, &archive, &control)?;
    let mut recorded = Vec::new();
    for (control, channel) in [(IPC, RECORDED_IPC.to_string()), (&control, recorded_udp())] {
        let client = AeronArchiveClient {
            java: &context.java,
            driver_directory: path_text(&driver_directory),
            control,
        };
        recorded.push(client.record(&channel)?);
        client.list(&recorded)?;
        for recording in &recorded {
            client.replay(recording.id, IPC)?;
            client.replay(recording.id, &Channel::udp().uri())?;
        }
    }
    let errors = check_errors(node.directory())?;
    node.close()?;
    Ok(format!("2 recordings, 6 replays of {COUNT} messages, {errors}"))
}

fn coracle_client_on_aeron_archive(context: &TestContext) -> Result<String, String> {
    let control = Channel::udp().uri();
    let (aeron_node, driver_directory) =
        start_aeron_archive(context, &context.work.join("archive"), &control)?;
    let mut recorded = Vec::new();
    for (control, channel) in [(IPC, RECORDED_IPC.to_string()), (&control, recorded_udp())] {
        let mut session = Session::connect(&driver_directory, control)?;
        recorded.push(session.record(&channel, (CONTENT, COUNT))?);
        let listed = session.list()?;
        if listed != recorded {
            return Err(format!("listed {listed:#?}, expected {recorded:#?}"));
        }
        for recording in &recorded {
            session.replay(recording.id, IPC, (CONTENT, COUNT))?;
            session.replay(recording.id, &Channel::udp().uri(), (CONTENT, COUNT))?;
        }
    }
    aeron_node.finish()?;
    Ok(format!("2 recordings, 6 replays of {COUNT} messages"))
}

fn aeron_archive_opens_coracle_directory(context: &TestContext) -> Result<String, String> {
    let (driver_directory, archive) = (context.work.join("ours"), context.work.join("archive"));
    let control = Channel::udp().uri();
    let node = Node::start(&driver_directory, &archive, &control)?;
    let mut session = Session::connect(&driver_directory, IPC)?;
    let mut recorded = Vec::new();
    for channel in [RECORDED_IPC.to_string(), recorded_udp()] {
        recorded.push(RecordingSummary::of(&session.record(&channel, (CONTENT, COUNT))?)?);
    }
    drop(session);
    node.close()?;
    verify(&context.java, &archive, &recorded)?;
    let (aeron_node, driver_directory) = start_aeron_archive(context, &archive, &control)?;
    let client = AeronArchiveClient {
        java: &context.java,
        driver_directory: path_text(&driver_directory),
        control: IPC,
    };
    client.list(&recorded)?;
    for recording in &recorded {
        client.replay(recording.id, IPC)?;
    }
    aeron_node.finish()?;
    Ok(format!("{} recordings of {COUNT} messages, verified and replayed", recorded.len()))
}

/// Checks these recordings with Aeron's tool three times: only the last segment file of each, then
/// all segment files (`-a`), then all segment files with their checksums.
pub(crate) fn verify(
    java: &Java,
    archive: &Path,
    recorded: &[RecordingSummary],
) -> Result<(), String> {
    let archive = path_text(archive);
    let checksum = "io.aeron.archive.checksum.Crc32";
    for arguments in
        [vec!["verify"], vec!["verify", "-a"], vec!["verify", "-a", "-checksum", checksum]]
    {
        let output = java.run(TOOL, &[&[archive.as_str()], arguments.as_slice()].concat())?;
        for RecordingSummary { id, .. } in recorded {
            if !output.lines().any(|line| line.trim() == format!("(recordingId={id}) OK")) {
                return Err(format!("{arguments:?}: {output}"));
            }
        }
    }
    Ok(())
}

fn coracle_archive_opens_aeron_directory(context: &TestContext) -> Result<String, String> {
    let (driver_directory, archive) = (context.work.join("ours"), context.work.join("archive"));
    let control = Channel::udp().uri();
    let (aeron_node, aeron_directory) = start_aeron_archive(context, &archive, &control)?;
    let client = AeronArchiveClient {
        java: &context.java,
        driver_directory: path_text(&aeron_directory),
        control: IPC,
    };
    let expected = [client.record(RECORDED_IPC)?, client.record(&recorded_udp())?];
    aeron_node.finish()?;
    let node = Node::start(&driver_directory, &archive, &control)?;
    let mut session = Session::connect(&driver_directory, &control)?;
    let listed = session.list()?;
    let recordings = listed.iter().map(RecordingSummary::of).collect::<Result<Vec<_>, _>>()?;
    if recordings != expected {
        return Err(format!("listed {recordings:#?}, expected {expected:#?}"));
    }
    for recording in &recordings {
        session.replay(recording.id, IPC, (CONTENT, COUNT))?;
    }
    // Coracle's archive adds a recording, which Aeron's tool must be able to read.
    let added = RecordingSummary::of(&session.record(RECORDED_IPC, (CONTENT, COUNT))?)?;
    drop(session);
    node.close()?;
    let all = [expected.as_slice(), &[added]].concat();
    verify(&context.java, &archive, &all)?;
    Ok(format!("{} recordings of {COUNT} messages replayed, one added", expected.len()))
}
