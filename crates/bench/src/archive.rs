//! `coracle bench archive`: recording and replaying streams of one host.

use super::pairs::{Case, RATE_COLUMNS, Runner};
use super::report::Run;
use super::side::{Options, driver_properties};
use crate::Failure;

pub(crate) const CASES: [Case; 2] = [
    Case {
        title: "archive record, 1 KiB",
        topology: "one process with driver and archive, each on its own thread, and a second \
                   process with the publisher (exclusive, IPC, offer); all threads yield; after a \
                   warm-up whose segments are deleted, the recording of 1 GiB is measured; sync \
                   level 0, terms of 64 MiB",
        columns: RATE_COLUMNS,
        measure: |runner| measure(runner, "record", &[("count", COUNT.to_string())]),
    },
    Case {
        title: "archive replay, 1 KiB",
        topology: "one process with driver and archive, each on its own thread, and a second \
                   process with the client; all threads yield; a recording of 1 GiB is replayed \
                   over IPC again and again, and the first replay after the warm-up is measured, \
                   from the request to the last message; sync level 0, terms of 64 MiB",
        columns: RATE_COLUMNS,
        measure: |runner| {
            let channel = ("replay-channel", "aeron:ipc".to_string());
            measure(runner, "replay", &[("count", COUNT.to_string()), channel])
        },
    },
];

/// Number of messages of 1 KiB in a measurement.
const COUNT: u32 = 1 << 20;

/// Starts a process with driver and archive, and a client process with this role. Measures how many
/// messages the client records or replays in a second.
fn measure(runner: &mut Runner<'_>, role: &str, role_options: &Options) -> Result<Run, Failure> {
    let directory = ("dir", runner.memory_directory().join("aeron").display().to_string());
    let control_port = crate::ports::first();
    let idle = ("idle", "yield".to_string());
    let segments = runner.disk_directory().join("archive").display().to_string();
    let archive = [
        directory.clone(),
        idle.clone(),
        ("aeron.archive.dir", segments.clone()),
        ("aeron.archive.control.channel", format!("aeron:udp?endpoint=127.0.0.1:{control_port}")),
        ("aeron.archive.replication.channel", "aeron:udp?endpoint=127.0.0.1:0".to_string()),
        ("aeron.archive.recording.events.enabled", "false".to_string()),
        ("aeron.archive.file.sync.level", "0".to_string()),
        ("aeron.archive.catalog.file.sync.level", "0".to_string()),
    ];
    runner.start_and_wait("archive", &[&archive[..], &driver_properties()].concat())?;
    let client_options = [
        directory,
        idle,
        ("segments", segments),
        ("length", "1024".to_string()),
        ("channel", "aeron:ipc".to_string()),
        ("stream", "1001".to_string()),
    ];
    let options = [&client_options, role_options, &runner.duration_options()].concat();
    let client = runner.start(role, &options)?;
    Ok(runner.measure(client)?.rate())
}
