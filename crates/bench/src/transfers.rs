//! `coracle bench transfers`: a ledger on three synced replicas, in Coracle and in PostgreSQL.

pub(crate) mod ledger;
mod postgres;

use std::path::Path;

use hdrhistogram::Histogram;

use crate::cpu::Usage;
use crate::pairs::{self, BenchConfig, Runner};
use crate::report::{self, Better, Column, Pair, Run};
use crate::side::Side;
use crate::{Failure, latency};

const RIVAL: &str = "PostgreSQL";
const COLUMNS: &[Column] = &[
    Column { name: "transfers/s", better: Better::More },
    Column { name: "p50 ms", better: Better::Less },
    Column { name: "p99 ms", better: Better::Less },
    Column { name: "max ms", better: Better::Less },
    Column { name: "CPU us each", better: Better::Less },
];

/// How the transfers arrive.
pub(crate) struct Load {
    pub(crate) title: &'static str,
    /// The transfers in one call.
    batch: u32,
    /// Whether each has a random id, an idempotency key and an event, as behind a web shop.
    is_keyed: bool,
    /// The calls in flight for Coracle.
    tasks: u32,
    /// The same for PostgreSQL, from the number of cores.
    connections: fn(usize) -> usize,
}

pub(crate) static LOADS: [Load; 4] = [
    Load {
        title: "one call for each transfer",
        batch: 1,
        is_keyed: false,
        tasks: 1_000,
        connections: |cores| 16 * cores,
    },
    Load {
        title: "random ids, each with an idempotency key and an event",
        batch: 1,
        is_keyed: true,
        tasks: 1_000,
        connections: |cores| 16 * cores,
    },
    Load {
        title: "batches of 1,000",
        batch: 1_000,
        is_keyed: false,
        tasks: 8,
        connections: |cores| cores,
    },
    Load { title: "one at a time", batch: 1, is_keyed: false, tasks: 1, connections: |_| 1 },
];

/// Measures a load in pairs, and prints the table. `postgres` has the programs of PostgreSQL.
///
/// # Errors
/// A process fails, or an audit finds other transfers than those that were acknowledged.
pub(crate) fn run(
    config: &BenchConfig,
    load: &Load,
    accounts: u32,
    postgres: Option<&Path>,
) -> Result<(), Failure> {
    let (title, header) = (load.title, report::header(COLUMNS));
    (config.print)(format_args!(
        "{title}, {accounts} accounts\nthree synced replicas keep each transfer on disk, under its \
         id and both accounts; each run is audited\n{header}"
    ))?;
    let mut pairs = Vec::new();
    for number in 1..=config.pairs {
        pairs::wait_for_quiet(config.quiet_timeout)?;
        let rival = || postgres.map(|it| postgres::measure(config, load, accounts, it)).transpose();
        // The first side alternates, so that a machine that gets warm or noisy favours neither.
        let first = if number % 2 == 0 { Some(rival()?) } else { None };
        let coracle = Some(measure(config, load, accounts)?);
        let pair = Pair { coracle, encrypted: None, rival: first.map_or_else(rival, Ok)? };
        (config.print)(format_args!("{}", report::pair_rows(number, &pair, RIVAL, |_| "")))?;
        pairs.push(pair);
    }
    (config.print)(format_args!("{}\n", report::summary(&pairs, RIVAL, COLUMNS)))
}

fn measure(config: &BenchConfig, load: &Load, accounts: u32) -> Result<Run, Failure> {
    let keys = config.keys.as_deref().ok_or("the ledger needs keys")?;
    let mut runner = Runner::open(config, Side::Encrypted(keys))?;
    // By default a run would be too short for any snapshot.
    let flags = [
        ("--service", ledger::NAME.to_string()),
        ("--snapshot-interval", "15s".to_string()),
        ("--keep-snapshots", "2".to_string()),
    ];
    let (_, mut options) = runner.start_nodes(&flags)?;
    let times = runner.memory_directory().join("times");
    options.extend([
        ("accounts", accounts.to_string()),
        ("batch", load.batch.to_string()),
        ("keyed", u8::from(load.is_keyed).to_string()),
        ("tasks", load.tasks.to_string()),
        ("out", times.display().to_string()),
    ]);
    options.extend(runner.duration_options());
    let client = runner.start("transfers", &options)?;
    let measured = runner.measure(client)?;
    runner.wait_for_line(client, "AUDITED")?;
    Ok(row(measured.messages_per_second(), &latency::read_counts(&times)?, measured.usage))
}

/// `times` are those of the calls, in nanoseconds.
fn row(rate: f64, times: &Histogram<u64>, usage: Usage) -> Run {
    let [p50, p99, max] = [0.5, 0.99, 1.0].map(|it| times.value_at_quantile(it) as f64 / 1e6);
    Run { values: vec![rate, p50, p99, max, usage.own * 1e6 / rate], usage }
}
