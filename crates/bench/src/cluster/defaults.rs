//! The cases that measure what a user gets who changes nothing: `coracle node` and a
//! `ClusterConnection`. Aeron has no such client, so it runs with the settings that suit it best.

use super::synced::{LATENCY_COLUMNS, RATE_COLUMNS, WINDOW_100_B, with_disk_rate, with_sync_time};
use super::{LoadResult, largest_node_mib, throughput_values};
use crate::pairs::{Case, Runner, SAMPLES_MAX, Sides};
use crate::report::Run;
use crate::{Failure, latency, rates};

const LENGTH: u32 = 100;
const FIXED_RATE: u32 = 100_000;

/// Each with the sides that it can be measured on. Aeron has to get `--sync-level 1`.
pub(crate) static CASES: [(Case, Sides); 5] = [
    (
        Case {
            title: "defaults, one request at a time, 100 B",
            topology: "coracle node and a ClusterConnection without options, each in its own \
                       process; with syncs and exactly-once; one thread calls request; Aeron as \
                       in \"cluster round trip\", with syncs",
            columns: LATENCY_COLUMNS,
            measure: |runner| round_trip(runner, 0),
        },
        Sides::BOTH,
    ),
    (
        Case {
            title: "defaults, 100,000 a second, 100 B",
            topology: "coracle node and a ClusterConnection without options, each in its own \
                       process; with syncs and exactly-once; one thread calls start_request; \
                       latencies begin when a message was due; Aeron as with --rates, with syncs",
            columns: rates::COLUMNS,
            measure: at_fixed_rate,
        },
        Sides::BOTH,
    ),
    (
        Case {
            title: "defaults, 1,000 tasks, 100 B",
            topology: "coracle node and a ClusterConnection without options, each in its own \
                       process; with syncs and exactly-once; 1,000 tasks on one thread call \
                       request_async",
            columns: RATE_COLUMNS,
            measure: |runner| throughput(runner, 1_000),
        },
        Sides::CORACLE,
    ),
    (
        Case {
            title: "defaults, 4,000 tasks, 100 B",
            topology: "coracle node and a ClusterConnection without options, each in its own \
                       process; with syncs and exactly-once; more tasks on one thread gain \
                       nothing; Aeron as in \"cluster throughput\", with syncs",
            columns: RATE_COLUMNS,
            measure: |runner| throughput(runner, 4_000),
        },
        Sides::BOTH,
    ),
    (
        Case {
            title: "defaults, one of 1,000 sessions sends, 100 B",
            topology: "coracle node and a ClusterConnection without options, each in its own \
                       process; one thread calls request; a further process has 999 idle \
                       connections",
            columns: LATENCY_COLUMNS,
            measure: |runner| round_trip(runner, 999),
        },
        Sides::CORACLE,
    ),
];

fn round_trip(runner: &mut Runner<'_>, idle_connections: u32) -> Result<Run, Failure> {
    let run = match runner.is_coracle() {
        true => load(runner, 1, idle_connections).map(|it| Run { values: it.latencies, ..it.run }),
        false => super::round_trip(runner, LENGTH),
    };
    with_sync_time(run?, runner, LENGTH)
}

fn throughput(runner: &mut Runner<'_>, tasks: u32) -> Result<Run, Failure> {
    let run = match runner.is_coracle() {
        true => throughput_values(load(runner, tasks, 0)?),
        false => super::throughput(runner, LENGTH, &WINDOW_100_B),
    };
    with_disk_rate(run?, runner, LENGTH)
}

fn at_fixed_rate(runner: &mut Runner<'_>) -> Result<Run, Failure> {
    if !runner.is_coracle() {
        return super::at_rate(runner, FIXED_RATE);
    }
    let (_, mut options) = runner.start_nodes(&[])?;
    options.extend(runner.duration_options());
    options.push(("length", LENGTH.to_string()));
    super::measure_at_rate(runner, ("requests-at-rate", options), FIXED_RATE)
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
