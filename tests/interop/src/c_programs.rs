//! Tests with Aeron's C client and C driver. They come built in the Python package pyaeron, and
//! `python/peer.py` runs them.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::coracle_side::{self, Publisher, Verifier};
use crate::driver_pair::text;
use crate::peer::{Peer, output_of};
use crate::table::{AeronWithCoracle, CoracleWithAeron, Interface};
use crate::transport::{Channel, FRAGMENTED, check_errors, client_options};
use crate::{Test, TestContext, test};

pub(crate) const TESTS: &[Test] = &[
    test("c_client_sends_on_coracle_driver", &[(Interface::C, AeronWithCoracle)], c_client_sends)
        .needs(is_installed),
    test(
        "c_client_receives_on_coracle_driver",
        &[(Interface::C, AeronWithCoracle)],
        c_client_receives,
    )
    .needs(is_installed),
    test(
        "coracle_client_on_c_driver_exchanges_streams_with_coracle_driver",
        &[(Interface::C, CoracleWithAeron)],
        driver_to_driver,
    )
    .needs(is_installed),
];

const PACKAGE: &str = "pyaeron==0.1.0";
const INTERPRETER: &str = "python3.15";
/// Number of messages that each publisher sends. Python generates them slowly.
const COUNT: u64 = 300;

/// The directory in which the package is installed.
struct Python {
    packages: PathBuf,
}

impl Python {
    /// Installs the package beside this program, unless it is there.
    fn prepare() -> Result<Self, String> {
        output_of(INTERPRETER, &["--version"]).map_err(|_| "Aeron's C client needs Python 3.15")?;
        let program = std::env::current_exe().map_err(text)?;
        let packages = program.with_file_name(format!("{PACKAGE}-{INTERPRETER}"));
        if !packages.exists() {
            let target = packages.display().to_string();
            let install = ["-m", "pip", "install", "--only-binary", ":all:", "--target", &target];
            output_of(INTERPRETER, &[&install[..], &[PACKAGE]].concat())?;
        }
        Ok(Self { packages })
    }

    /// Starts a process with a role of `python/peer.py`, and waits until it is ready.
    fn start(&self, role: &str, options: &[(&str, String)]) -> Result<Peer, String> {
        let mut command = Command::new(INTERPRETER);
        os::process::bind_to_parent(&mut command);
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("python/peer.py");
        command.env("PYTHONPATH", &self.packages).arg("-u").arg(script);
        let mut peer = Peer::start(command, role, options)?;
        peer.expect("READY")?;
        Ok(peer)
    }

    fn start_client(
        &self,
        role: &str,
        directory: &Path,
        channel: &Channel,
        is_exclusive: bool,
    ) -> Result<Peer, String> {
        let mut options = client_options(directory, (FRAGMENTED, COUNT));
        options.extend([("channel", channel.uri()), ("exclusive", is_exclusive.to_string())]);
        self.start(role, &options)
    }
}

fn is_installed() -> Result<(), String> {
    Python::prepare().map(drop)
}

/// Each medium with each kind of publication, and whether that is exclusive.
fn streams() -> [(Channel, bool); 4] {
    [(Channel::Ipc, false), (Channel::Ipc, true), (Channel::udp(), false), (Channel::udp(), true)]
}

fn c_client_sends(context: &TestContext) -> Result<String, String> {
    with_coracle_driver(context, |python, directory| {
        for (channel, is_exclusive) in streams() {
            let client = coracle_side::connect(directory)?;
            let mut verifier = Verifier::add(&client, &channel.uri(), FRAGMENTED)?;
            let publisher = python.start_client("publish", directory, &channel, is_exclusive)?;
            verifier.expect(COUNT)?;
            drop(verifier);
            // It ends once the driver has told it that the subscriber is gone.
            publisher.finish()?;
        }
        Ok(4)
    })
}

fn c_client_receives(context: &TestContext) -> Result<String, String> {
    with_coracle_driver(context, |python, directory| {
        for (channel, is_exclusive) in streams() {
            let client = coracle_side::connect(directory)?;
            let subscriber = python.start_client("subscribe", directory, &channel, is_exclusive)?;
            let mut publisher = Publisher::add(&client, &channel.uri(), is_exclusive)?;
            publisher.offer_all(FRAGMENTED, COUNT, || Ok(()))?;
            subscriber.finish()?;
        }
        Ok(4)
    })
}

fn driver_to_driver(context: &TestContext) -> Result<String, String> {
    with_coracle_driver(context, |python, directory| {
        let c_directory = context.work.join("theirs");
        let c_driver = python.start("driver", &[("dir", c_directory.display().to_string())])?;
        let clients = [coracle_side::connect(directory)?, coracle_side::connect(&c_directory)?];
        for (from, to) in [(0, 1), (1, 0)] {
            let channel = Channel::udp().uri();
            let mut verifier = Verifier::add(&clients[to], &channel, FRAGMENTED)?;
            let mut publisher = Publisher::add(&clients[from], &channel, false)?;
            publisher.offer_all(FRAGMENTED, COUNT, || verifier.poll().map(drop))?;
            verifier.expect(COUNT)?;
        }
        drop(clients);
        c_driver.finish()?;
        Ok(2)
    })
}

/// Calls `body` with the directory of a driver of Coracle. It returns the number of its streams.
fn with_coracle_driver(
    context: &TestContext,
    body: impl FnOnce(&Python, &Path) -> Result<usize, String>,
) -> Result<String, String> {
    let driver = coracle_side::start_driver(&context.work.join("ours"), 0.0)?;
    let streams = body(&Python::prepare()?, driver.directory())?;
    let errors = check_errors(driver.directory())?;
    driver.close().map_err(text)?;
    Ok(format!("{streams} times {COUNT} messages, {errors}"))
}
