//! The cases with syncs. Each run ends with a measurement of the disk's own limit.

use super::{
    ROUND_TRIP_TOPOLOGY, THROUGHPUT_COLUMNS, THROUGHPUT_TOPOLOGY, TunedWindow, round_trip,
    throughput,
};
use crate::Failure;
use crate::pairs::{Case, Runner};
use crate::report::{Better, Column, Run};
use crate::{disk, latency};

pub(super) const LATENCY_COLUMNS: &[Column] = &{
    let [p50, p90, p99, p99_9, max] = *latency::COLUMNS else { panic!("expected five columns") };
    [p50, p90, p99, p99_9, max, Column { name: "disk us", better: Better::Less }]
};

pub(super) const RATE_COLUMNS: &[Column] = &{
    let [rate, p50, p99, memory] = *THROUGHPUT_COLUMNS else { panic!("expected four columns") };
    [rate, p50, p99, memory, Column { name: "disk K/s", better: Better::More }]
};

/// A sync takes less time for each message if it covers more of them.
pub(super) const WINDOW_100_B: TunedWindow = TunedWindow { term: "8m", messages: 16_384 };
const WINDOW_1_KIB: TunedWindow = TunedWindow { term: "8m", messages: 2_048 };

pub(super) static CASES: [Case; 4] = [
    Case {
        title: "cluster round trip, 100 B",
        topology: ROUND_TRIP_TOPOLOGY,
        columns: LATENCY_COLUMNS,
        measure: |runner| with_sync_time(round_trip(runner, 100)?, runner, 100),
    },
    Case {
        title: "cluster round trip, 1 KiB",
        topology: ROUND_TRIP_TOPOLOGY,
        columns: LATENCY_COLUMNS,
        measure: |runner| with_sync_time(round_trip(runner, 1024)?, runner, 1024),
    },
    Case {
        title: "cluster throughput, 100 B",
        topology: THROUGHPUT_TOPOLOGY,
        columns: RATE_COLUMNS,
        measure: |runner| with_disk_rate(throughput(runner, 100, &WINDOW_100_B)?, runner, 100),
    },
    Case {
        title: "cluster throughput, 1 KiB",
        topology: THROUGHPUT_TOPOLOGY,
        columns: RATE_COLUMNS,
        measure: |runner| with_disk_rate(throughput(runner, 1024, &WINDOW_1_KIB)?, runner, 1024),
    },
];

/// Adds the last of the [`LATENCY_COLUMNS`].
pub(super) fn with_sync_time(
    mut run: Run,
    runner: &mut Runner<'_>,
    length: u32,
) -> Result<Run, Failure> {
    runner.kill_all();
    let writers = runner.config.shape.members;
    run.values.push(disk::sync_micros(&runner.disk_directory(), writers, length)?);
    Ok(run)
}

/// Adds the last of the [`RATE_COLUMNS`].
pub(super) fn with_disk_rate(
    mut run: Run,
    runner: &mut Runner<'_>,
    length: u32,
) -> Result<Run, Failure> {
    runner.kill_all();
    let writers = runner.config.shape.members;
    run.values.push(disk::thousands_a_second(&runner.disk_directory(), writers, length)?);
    Ok(run)
}
