//! `coracle bench growth`: measures whether adding a publication or a recording takes longer once
//! thousands of them exist.

use super::pairs::{Case, Runner};
use super::report::{Better, Column, Run};
use super::side::{Options, driver_properties};
use crate::Failure;

pub(crate) const CASES: [Case; 3] = [
    Case {
        title: "publications, IPC",
        topology: PUBLICATIONS_TOPOLOGY,
        columns: COLUMNS,
        measure: |runner| publications(runner, "aeron:ipc?term-length=64k"),
    },
    Case {
        title: "publications, UDP",
        topology: PUBLICATIONS_TOPOLOGY,
        columns: COLUMNS,
        measure: |runner| {
            let port = crate::ports::first();
            publications(runner, &format!("aeron:udp?endpoint=127.0.0.1:{port}|term-length=64k"))
        },
    },
    Case {
        title: "recordings",
        topology: "one process with driver and archive, each on a thread that yields; a client, \
                   always Coracle's, starts and stops 10,000 recordings of IPC streams, one after \
                   the other; sync level 0, segments and terms of 64 KiB",
        columns: COLUMNS,
        measure: recordings,
    },
];

const PUBLICATIONS_TOPOLOGY: &str = "a driver with one thread, which yields; a client, always \
                                     Coracle's, adds 5,000 exclusive publications without \
                                     subscribers, one after the other; terms of 64 KiB";

/// Median time to add a publication or a recording: among the first hundred, and among the last
/// hundred.
const COLUMNS: &[Column] = &[
    Column { name: "first us", better: Better::Less },
    Column { name: "last us", better: Better::Less },
];

fn publications(runner: &mut Runner<'_>, channel: &str) -> Result<Run, Failure> {
    let driver_options = [
        ("dir", runner.memory_directory().join("aeron").display().to_string()),
        ("idle", "yield".to_string()),
        // Each publication has several counters.
        ("aeron.counters.buffer.length", "16m".to_string()),
    ];
    runner.start_and_wait("driver", &[&driver_options[..], &driver_properties()].concat())?;
    measure_growth(runner, "add-publications", 5_000, channel)
}

fn recordings(runner: &mut Runner<'_>) -> Result<Run, Failure> {
    let archive_options = [
        ("dir", runner.memory_directory().join("aeron").display().to_string()),
        ("idle", "yield".to_string()),
        ("aeron.archive.dir", runner.disk_directory().join("archive").display().to_string()),
        (
            "aeron.archive.control.channel",
            format!("aeron:udp?endpoint=127.0.0.1:{}", crate::ports::first()),
        ),
        ("aeron.archive.replication.channel", "aeron:udp?endpoint=127.0.0.1:0".to_string()),
        ("aeron.archive.recording.events.enabled", "false".to_string()),
        ("aeron.archive.segment.file.length", "64k".to_string()),
        ("aeron.archive.file.sync.level", "0".to_string()),
        ("aeron.archive.catalog.file.sync.level", "0".to_string()),
    ];
    runner.start_and_wait("archive", &[&archive_options[..], &driver_properties()].concat())?;
    measure_growth(runner, "add-recordings", 10_000, "aeron:ipc?term-length=64k")
}

/// Runs a Coracle client that adds `count` publications or recordings. The client prints `GREW` and
/// the medians for [`COLUMNS`], in nanoseconds.
fn measure_growth(
    runner: &mut Runner<'_>,
    role: &str,
    count: u32,
    channel: &str,
) -> Result<Run, Failure> {
    let options: &Options = &[
        ("dir", runner.memory_directory().join("aeron").display().to_string()),
        ("count", count.to_string()),
        ("channel", channel.to_string()),
    ];
    let client = runner.start_coracle(role, options)?;
    let before = runner.sample()?;
    let line = runner.wait_for_line(client, "GREW")?;
    let usage = runner.sample()?.since(&before);
    let to_micros = |nanos: u32| f64::from(nanos) / 1000.0;
    let medians = line.split_ascii_whitespace().map(|word| word.parse::<u32>().map(to_micros));
    Ok(Run { values: medians.collect::<Result<_, _>>()?, usage })
}
