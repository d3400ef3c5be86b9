//! The cases that measure what a user gets who changes nothing: `coracle node` and a
//! `ClusterConnection`. Aeron has no such client, so only Coracle is measured.

use super::synced::{LATENCY_COLUMNS, RATE_COLUMNS, with_disk_rate, with_sync_time};
use super::{LoadResult, largest_node_mib, throughput_values};
use crate::Failure;
use crate::latency;
use crate::pairs::{Case, Runner, SAMPLES_MAX};
use crate::report::Run;

const LENGTH: u32 = 100;

pub(crate) static CASES: [Case; 4] = [
    Case {
        title: "defaults, one request at a time, 100 B",
        topology: "coracle node and a ClusterConnection without options, each in its own process; \
                   with syncs and exactly-once; one thread calls request",
        columns: LATENCY_COLUMNS,
        measure: |runner| round_trip(runner, 0),
    },
    Case {
        title: "defaults, 1,000 tasks, 100 B",
        topology: "coracle node and a ClusterConnection without options, each in its own process; \
                   with syncs and exactly-once; 1,000 tasks on one thread call request_async",
        columns: RATE_COLUMNS,
        measure: |runner| {
            with_disk_rate(throughput_values(load(runner, 1_000, 0)?)?, runner, LENGTH)
        },
    },
    Case {
        title: "defaults, 4,000 tasks, 100 B",
        topology: "coracle node and a ClusterConnection without options, each in its own process; \
                   with syncs and exactly-once; the tasks almost fill the largest window",
        columns: RATE_COLUMNS,
        measure: |runner| {
            with_disk_rate(throughput_values(load(runner, 4_000, 0)?)?, runner, LENGTH)
        },
    },
    Case {
        title: "defaults, one of 1,000 sessions sends, 100 B",
        topology: "coracle node and a ClusterConnection without options, each in its own process; \
                   one thread calls request; a further process has 999 idle connections",
        columns: LATENCY_COLUMNS,
        measure: |runner| round_trip(runner, 999),
    },
];

fn round_trip(runner: &mut Runner<'_>, idle_connections: u32) -> Result<Run, Failure> {
    let LoadResult { run, latencies, .. } = load(runner, 1, idle_connections)?;
    with_sync_time(Run { values: latencies, ..run }, runner, LENGTH)
}

fn load(runner: &mut Runner<'_>, tasks: u32, idle_connections: u32) -> Result<LoadResult, Failure> {
    let (members, mut options) = runner.start_nodes(&[])?;
    let times = runner.memory_directory().join("times");
    options.extend([
        ("connections", idle_connections.to_string()),
        ("tasks", tasks.to_string()),
        ("length", LENGTH.to_string()),
        ("out", times.display().to_string()),
        ("samples", SAMPLES_MAX.to_string()),
    ]);
    options.extend(runner.duration_options());
    if idle_connections > 0 {
        runner.start_and_wait("idle-connections", &options)?;
    }
    let client = runner.start("requests", &options)?;
    let run = runner.measure(client)?.rate();
    let node_mib = largest_node_mib(runner, &members)?;
    Ok(LoadResult { run, latencies: latency::values(&latency::read(&times)?), node_mib })
}
