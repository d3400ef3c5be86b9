//! Tests of transport with a single driver: Coracle's clients on Aeron's driver, and Aeron's
//! clients on Coracle's driver. Also tests the tools that read the directory of a driver.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU16, Ordering};

use connection::directory::DriverDirectory;
use wire::counters::SystemCounter;

use crate::content::Content;
use crate::coracle_side::{self, Publisher, STREAM, Verifier};
use crate::driver_pair::DriverOptions;
use crate::peer::Peer;
use crate::table::{AeronWithCoracle, CoracleWithAeron, Interface};
use crate::{Test, TestContext, test};

pub(crate) const TESTS: &[Test] = &[
    test("coracle_clients_on_aeron_driver_ipc", &[(Interface::Ipc, CoracleWithAeron)], |context| {
        coracle_clients(context, &Channel::Ipc)
    }),
    test("coracle_clients_on_aeron_driver_udp", &[(Interface::Udp, CoracleWithAeron)], |context| {
        coracle_clients(context, &Channel::udp())
    }),
    test(
        "coracle_client_receives_from_aeron_client",
        &[(Interface::Ipc, CoracleWithAeron)],
        coracle_client_receives_from_aeron,
    ),
    test(
        "aeron_client_receives_from_coracle_client",
        &[(Interface::Ipc, CoracleWithAeron)],
        aeron_client_receives_from_coracle,
    ),
    test("aeron_clients_on_coracle_driver_ipc", &[(Interface::Ipc, AeronWithCoracle)], |context| {
        aeron_clients(context, &Channel::Ipc)
    }),
    test("aeron_clients_on_coracle_driver_udp", &[(Interface::Udp, AeronWithCoracle)], |context| {
        aeron_clients(context, &Channel::udp())
    }),
    test(
        "aeron_tool_reads_coracle_counters",
        &[(Interface::DriverTools, AeronWithCoracle)],
        aeron_tool_reads_coracle_counters,
    ),
    test(
        "coracle_tools_read_aeron_driver_directory",
        &[(Interface::DriverTools, CoracleWithAeron)],
        coracle_tools_read_aeron_directory,
    ),
];

/// Messages of one frame.
const UNFRAGMENTED: Content = Content { seed: 11, minimum: 0, maximum: 1300 };
/// Messages of up to fifteen frames.
pub(crate) const FRAGMENTED: Content = Content { seed: 12, minimum: 0, maximum: 20_000 };
/// Number of messages that each publisher sends.
const COUNT: u64 = 2_000;
/// Share of datagrams that Coracle's driver loses in these tests.
const LOSS: f64 = 0.0;

/// A free port that no other test uses. Each process begins at a port that depends on its id, so
/// that two runs at the same time rarely use the same ports.
pub(crate) fn port() -> u16 {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    let process_offset = u16::try_from(std::process::id() % 60).unwrap_or(0) * 200;
    loop {
        let port = 20_000 + process_offset + NEXT.fetch_add(1, Ordering::Relaxed);
        #[allow(clippy::disallowed_types)] // The socket is closed at once.
        if std::net::UdpSocket::bind(("127.0.0.1", port)).is_ok() {
            return port;
        }
    }
}

/// The first of `count` successive ports that are free, and that no other test uses.
pub(crate) fn ports(count: u16) -> u16 {
    loop {
        let first = port();
        if (1..count).all(|offset| port() == first + offset) {
            return first;
        }
    }
}

/// A channel that only one test uses.
pub(crate) enum Channel {
    /// IPC.
    Ipc,
    /// UDP to this port of the loopback interface.
    Udp(u16),
}

impl Channel {
    /// A channel to a port that no other test uses.
    pub(crate) fn udp() -> Self {
        Self::Udp(port())
    }

    /// The channel URI.
    pub(crate) fn uri(&self) -> String {
        match self {
            Self::Ipc => "aeron:ipc".to_string(),
            Self::Udp(port) => format!("aeron:udp?endpoint=127.0.0.1:{port}"),
        }
    }
}

/// Starts Aeron's driver; returns the process and the directory of the driver.
pub(crate) fn start_aeron_driver(context: &TestContext) -> Result<(Peer, PathBuf), String> {
    start_aeron_driver_with(context, Vec::new())
}

/// Like [`start_aeron_driver`], with options by their property names.
pub(crate) fn start_aeron_driver_with(
    context: &TestContext,
    mut options: DriverOptions,
) -> Result<(Peer, PathBuf), String> {
    let directory = context.work.join("theirs");
    options.extend([("dir", directory.display().to_string()), ("deadline", "120".to_string())]);
    let mut peer = context.java.start("driver", &options)?;
    peer.expect("READY")?;
    Ok((peer, directory))
}

/// Starts a publisher or subscriber of Aeron: `role` is `publish` or `subscribe`. `exclusive`
/// selects the kind of publication.
pub(crate) fn start_aeron_client(
    context: &TestContext,
    role: &str,
    directory: &Path,
    channel: &Channel,
    (content, count, exclusive): (Content, u64, bool),
) -> Result<Peer, String> {
    let further_options = [("channel", channel.uri()), ("exclusive", exclusive.to_string())];
    start_aeron_client_with(context, role, directory, (content, count), &further_options)
}

/// Starts a publisher or subscriber of Aeron with further options.
pub(crate) fn start_aeron_client_with(
    context: &TestContext,
    role: &str,
    directory: &Path,
    messages: (Content, u64),
    further_options: &[(&'static str, String)],
) -> Result<Peer, String> {
    let mut options = client_options(directory, messages);
    options.extend_from_slice(further_options);
    let mut peer = context.java.start(role, &options)?;
    peer.expect("READY")?;
    Ok(peer)
}

/// The options that each publisher and subscriber of Aeron needs, besides its channel.
pub(crate) fn client_options(
    directory: &Path,
    (content, count): (Content, u64),
) -> Vec<(&'static str, String)> {
    vec![
        ("dir", directory.display().to_string()),
        ("stream", STREAM.0.to_string()),
        ("seed", content.seed.to_string()),
        ("min", content.minimum.to_string()),
        ("max", content.maximum.to_string()),
        ("count", count.to_string()),
    ]
}

/// Messages of one frame and of several, and whether an exclusive publication sends them.
const KINDS: [(Content, bool); 4] =
    [(UNFRAGMENTED, false), (UNFRAGMENTED, true), (FRAGMENTED, false), (FRAGMENTED, true)];

pub(crate) fn coracle_clients(context: &TestContext, channel: &Channel) -> Result<String, String> {
    let (driver, directory) = start_aeron_driver(context)?;
    for (content, exclusive) in KINDS {
        let client = coracle_side::connect(&directory)?;
        let mut verifier = Verifier::add(&client, &channel.uri(), content)?;
        let mut publisher = Publisher::add(&client, &channel.uri(), exclusive)?;
        publisher.offer_all(content, COUNT, || verifier.poll().map(drop))?;
        verifier.expect(COUNT)?;
    }
    driver.finish()?;
    Ok(format!("4 times {COUNT} messages"))
}

fn coracle_client_receives_from_aeron(context: &TestContext) -> Result<String, String> {
    let (driver, directory) = start_aeron_driver(context)?;
    let client = coracle_side::connect(&directory)?;
    for (channel, content, exclusive) in
        [(Channel::Ipc, FRAGMENTED, false), (Channel::udp(), FRAGMENTED, true)]
    {
        let mut verifier = Verifier::add(&client, &channel.uri(), content)?;
        let messages = (content, COUNT, exclusive);
        let mut publisher = start_aeron_client(context, "publish", &directory, &channel, messages)?;
        verifier.expect(COUNT)?;
        drop(verifier);
        publisher.expect("SENT")?;
    }
    driver.finish()?;
    Ok(format!("2 times {COUNT} messages"))
}

fn aeron_client_receives_from_coracle(context: &TestContext) -> Result<String, String> {
    let (driver, directory) = start_aeron_driver(context)?;
    let client = coracle_side::connect(&directory)?;
    for (channel, content, exclusive) in
        [(Channel::Ipc, FRAGMENTED, true), (Channel::udp(), FRAGMENTED, false)]
    {
        let messages = (content, COUNT, exclusive);
        let mut subscriber =
            start_aeron_client(context, "subscribe", &directory, &channel, messages)?;
        let mut publisher = Publisher::add(&client, &channel.uri(), exclusive)?;
        publisher.offer_all(content, COUNT, || Ok(()))?;
        subscriber.expect("VERIFIED")?;
    }
    driver.finish()?;
    Ok(format!("2 times {COUNT} messages"))
}

pub(crate) fn aeron_clients(context: &TestContext, channel: &Channel) -> Result<String, String> {
    let driver = coracle_side::start_driver(&context.work.join("ours"), LOSS)?;
    for (content, exclusive) in [(UNFRAGMENTED, true), (FRAGMENTED, false)] {
        let messages = (content, COUNT, exclusive);
        let directory = driver.directory();
        let mut subscriber =
            start_aeron_client(context, "subscribe", directory, channel, messages)?;
        let mut publisher = start_aeron_client(context, "publish", directory, channel, messages)?;
        subscriber.expect("VERIFIED")?;
        publisher.expect("SENT")?;
        subscriber.expect("OK")?;
        publisher.expect("OK")?;
    }
    let errors = check_errors(driver.directory())?;
    driver.close().map_err(|error| error.to_string())?;
    Ok(format!("2 times {COUNT} messages, {errors}"))
}

fn open(directory: &Path) -> Result<DriverDirectory, String> {
    DriverDirectory::open(directory).map_err(|error| error.to_string())
}

pub(crate) fn system_counter(directory: &Path, counter: SystemCounter) -> Result<i64, String> {
    let found = open(directory)?.counters().records().find(|record| record.id.0 == counter.id());
    found.map(|record| record.value).ok_or_else(|| format!("no counter {counter:?}"))
}

/// Checks that the error log of Coracle's driver is empty, as it must be after a test without
/// failures. Returns "no errors" for the summary of the test.
///
/// # Errors
/// The log is not empty. The error contains its entries.
pub(crate) fn check_errors(directory: &Path) -> Result<String, String> {
    let errors: Vec<String> = open(directory)?.errors().map(|error| error.text).collect();
    if errors.is_empty() { Ok("no errors".into()) } else { Err(errors.join("\n")) }
}

fn aeron_tool_reads_coracle_counters(context: &TestContext) -> Result<String, String> {
    let driver = coracle_side::start_driver(&context.work.join("ours"), LOSS)?;
    let client = coracle_side::connect(driver.directory())?;
    let channel = Channel::udp();
    let mut verifier = Verifier::add(&client, &channel.uri(), UNFRAGMENTED)?;
    let mut publisher = Publisher::add(&client, &channel.uri(), false)?;
    publisher.offer_all(UNFRAGMENTED, COUNT, || verifier.poll().map(drop))?;
    verifier.expect(COUNT)?;
    // Read before Aeron reads them: the client may still append its name to a label.
    let ids: Vec<(i32, String)> = open(driver.directory())?
        .counters()
        .records()
        .map(|record| (record.id.0, record.label))
        .collect();
    let options = [("dir", driver.directory().display().to_string())];
    let lines = context.java.start("stat", &options)?.finish()?;
    let counter_lines: Vec<&String> =
        lines.iter().filter(|line| line.starts_with("COUNTER ")).collect();
    if !lines.iter().any(|line| line == "DRIVER ACTIVE true") {
        return Err(format!("Aeron considers Coracle's driver dead:\n{}", lines.join("\n")));
    }
    for (id, label) in &ids {
        let beginning = format!("COUNTER {id} type ");
        if !counter_lines
            .iter()
            .any(|line| line.starts_with(&beginning) && line.contains(label.as_str()))
        {
            return Err(format!("Aeron does not read counter {id} {label}:\n{}", lines.join("\n")));
        }
    }
    for beginning in ["pub-lmt", "pub-pos", "snd-pos", "rcv-pos", "sub-pos", "snd-channel"] {
        if !ids.iter().any(|(_, label)| label.starts_with(beginning)) {
            return Err(format!("no counter begins with {beginning}: {ids:?}"));
        }
    }
    Ok(format!("{} counters", ids.len()))
}

fn coracle_tools_read_aeron_directory(context: &TestContext) -> Result<String, String> {
    let (driver, directory) = start_aeron_driver(context)?;
    let client = coracle_side::connect(&directory)?;
    let _publisher = Publisher::add(&client, "aeron:ipc", false)?;
    // The host name cannot be resolved, which leaves an entry in the error log.
    let refused = Publisher::add(&client, "aeron:udp?endpoint=no.such.host.invalid:1", false);
    let (stat, errors) = (run_tool("stat", &directory)?, run_tool("errors", &directory)?);
    driver.finish()?;
    for part in ["Bytes sent", "client-heartbeat", "NAKs sent"] {
        if !stat.contains(part) {
            return Err(format!("stat does not show {part:?}:\n{stat}"));
        }
    }
    let count = errors.lines().last().unwrap_or_default();
    if refused.is_ok() || count != "1 distinct errors observed" {
        return Err(format!("errors does not show exactly one error:\n{errors}"));
    }
    Ok(format!("{} lines of counters, {count}", stat.lines().count()))
}

fn run_tool(name: &str, directory: &Path) -> Result<String, String> {
    run_coracle(&[name, "--dir", &directory.display().to_string()])
}

/// The program `coracle` in the directory of this program.
///
/// # Errors
/// The path of this program is unknown.
pub(crate) fn coracle_program() -> Result<PathBuf, String> {
    let this_program = std::env::current_exe().map_err(|error| error.to_string())?;
    Ok(this_program.with_file_name("coracle"))
}

/// Runs the program `coracle` to its end; returns its output.
///
/// # Errors
/// The program failed, or cannot be run.
pub(crate) fn run_coracle(words: &[&str]) -> Result<String, String> {
    let program = coracle_program()?;
    let output = Command::new(&program).args(words).output();
    let output = output.map_err(|error| format!("{}: {error}", program.display()))?;
    if !output.status.success() {
        return Err(format!("{words:?}: {}", String::from_utf8_lossy(&output.stderr)));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
