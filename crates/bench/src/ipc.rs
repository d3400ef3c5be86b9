//! `coracle bench ipc`: measures streams within one host, which use shared memory.

use super::latency;
use super::pairs::{Case, RATE_COLUMNS, Runner};
use super::report::Run;
use super::side::{Options, driver_properties};
use crate::Failure;

pub(crate) const CASES: [Case; 3] = [
    Case {
        title: "ipc throughput, 32 B",
        topology: "driver, publisher (exclusive, offer) and subscriber, each in its own process; \
                   the clients spin; the driver has one thread, which backs off; terms of 64 MiB",
        columns: RATE_COLUMNS,
        measure: |runner| throughput(runner, "publish"),
    },
    Case {
        title: "ipc throughput, 32 B, batches of Coracle against single offers of Aeron",
        topology: "driver, publisher (exclusive) and subscriber, each in its own process; \
                   Coracle's publisher offers 64 messages at a time (offer_batch); Aeron has no \
                   such method, so its publisher offers each message alone (offer); the clients \
                   spin; the driver has one thread, which backs off; terms of 64 MiB",
        columns: RATE_COLUMNS,
        measure: |runner| {
            let publisher = if runner.is_coracle() { "publish-batches" } else { "publish" };
            throughput(runner, publisher)
        },
    },
    Case {
        title: "ipc round trip, 32 B",
        topology: "driver and two clients, each in its own process; the clients spin; the driver \
                   has one thread, which backs off; one message in flight, exclusive publications, \
                   offer",
        columns: latency::COLUMNS,
        measure: round_trip,
    },
];

const CHANNEL: &str = "aeron:ipc";

/// Starts the driver and waits until it is ready.
fn start_driver(runner: &mut Runner<'_>) -> Result<(), Failure> {
    let directory = runner.memory_directory().join("aeron").display().to_string();
    let driver_options = [("dir", directory), ("idle", "backoff".to_string())];
    runner.start_and_wait("driver", &[&driver_options[..], &driver_properties()].concat()).map(drop)
}

/// The options that all clients have, followed by `options`.
fn options_for_client(runner: &Runner<'_>, options: &Options) -> Vec<(&'static str, String)> {
    let directory = runner.memory_directory().join("aeron").display().to_string();
    let client_options = [
        ("dir", directory),
        ("idle", "spin".to_string()),
        ("length", "32".to_string()),
        ("channel", CHANNEL.to_string()),
        ("stream", "1001".to_string()),
    ];
    [&client_options, options].concat()
}

/// Measures the throughput of a publisher with this role.
fn throughput(runner: &mut Runner<'_>, publisher: &str) -> Result<Run, Failure> {
    start_driver(runner)?;
    let durations = runner.duration_options();
    let subscriber = runner.start_and_wait("subscribe", &options_for_client(runner, &durations))?;
    // Only the role `publish-batches` uses the option `batch`. The role `publish` ignores it.
    let batch = [("batch", "64".to_string())];
    runner.start(publisher, &options_for_client(runner, &batch))?;
    Ok(runner.measure(subscriber)?.rate())
}

fn round_trip(runner: &mut Runner<'_>) -> Result<Run, Failure> {
    start_driver(runner)?;
    let reply_options =
        [("back-channel", CHANNEL.to_string()), ("back-stream", "1002".to_string())];
    runner.start_and_wait("pong", &options_for_client(runner, &reply_options))?;
    runner.round_trip(options_for_client(runner, &reply_options))
}
