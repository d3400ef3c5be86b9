//! `coracle bench udp`: measures streams between two drivers over the loopback interface.

use super::latency;
use super::pairs::{Case, RATE_COLUMNS, Runner};
use super::report::Run;
use super::side::driver_properties;
use crate::Failure;

pub(crate) const CASES: [Case; 3] = [
    Case {
        title: "udp throughput, 1 KiB",
        topology: "two drivers, publisher (exclusive, offer) and subscriber, each in its own \
                   process; each driver has one thread; all threads yield; MTU 1408, windows and \
                   socket buffers of 2 MiB",
        columns: RATE_COLUMNS,
        measure: throughput,
    },
    Case {
        title: "udp round trip, 32 B",
        topology: ROUND_TRIP_TOPOLOGY,
        columns: latency::COLUMNS,
        measure: |runner| round_trip(runner, 32),
    },
    Case {
        title: "udp round trip, 100 B",
        topology: ROUND_TRIP_TOPOLOGY,
        columns: latency::COLUMNS,
        measure: |runner| round_trip(runner, 100),
    },
];

const ROUND_TRIP_TOPOLOGY: &str = "\
    two drivers and two clients, each in its own process; each driver has one thread; all threads \
    yield; one message in flight, exclusive publications, offer";

/// Directory of the driver that `publish` and `ping` use.
const SENDER_DIRECTORY: &str = "aeron-sender";
/// Directory of the driver that `subscribe` and `pong` use.
const RECEIVER_DIRECTORY: &str = "aeron-receiver";

fn start_drivers(runner: &mut Runner<'_>) -> Result<(), Failure> {
    for name in [SENDER_DIRECTORY, RECEIVER_DIRECTORY] {
        let directory = runner.memory_directory().join(name).display().to_string();
        let driver_options = [("dir", directory), ("idle", "yield".to_string())];
        runner.start_and_wait("driver", &[&driver_options[..], &driver_properties()].concat())?;
    }
    Ok(())
}

/// The channel to the receiver's driver (`index` 0), or the channel back (`index` 1).
fn channel(index: u32) -> String {
    format!("aeron:udp?endpoint=127.0.0.1:{}", crate::ports::first() + index)
}

/// Options of a client for messages of `length` bytes. `driver` is the directory of its driver.
fn client_options(runner: &Runner<'_>, driver: &str, length: u32) -> Vec<(&'static str, String)> {
    vec![
        ("dir", runner.memory_directory().join(driver).display().to_string()),
        ("idle", "yield".to_string()),
        ("length", length.to_string()),
        ("channel", channel(0)),
        ("stream", "1001".to_string()),
    ]
}

fn throughput(runner: &mut Runner<'_>) -> Result<Run, Failure> {
    start_drivers(runner)?;
    let options =
        [client_options(runner, RECEIVER_DIRECTORY, 1024), runner.duration_options().to_vec()]
            .concat();
    let subscriber = runner.start_and_wait("subscribe", &options)?;
    runner.start("publish", &client_options(runner, SENDER_DIRECTORY, 1024))?;
    Ok(runner.measure(subscriber)?.rate())
}

fn round_trip(runner: &mut Runner<'_>, length: u32) -> Result<Run, Failure> {
    start_drivers(runner)?;
    let reply_channel_options =
        vec![("back-channel", channel(1)), ("back-stream", "1002".to_string())];
    runner.start_and_wait(
        "pong",
        &[client_options(runner, RECEIVER_DIRECTORY, length), reply_channel_options.clone()]
            .concat(),
    )?;
    runner.round_trip(
        [client_options(runner, SENDER_DIRECTORY, length), reply_channel_options].concat(),
    )
}
