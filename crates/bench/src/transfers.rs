//! `coracle bench transfers`: a ledger on three synced replicas, in Coracle and in its rivals.

pub(crate) mod ledger;
mod postgres;
mod tigerbeetle;

use std::path::PathBuf;
use std::process::Command;

use hdrhistogram::Histogram;
use runtime::Nanos;

use crate::cpu::Usage;
use crate::pairs::{self, BenchConfig, Runner};
use crate::report::{self, Better, Column, Pair, Run};
use crate::side::Side;
use crate::{Failure, latency};

const RIVAL_WARM_UP: Nanos = Nanos::from_secs(5);
pub(crate) const COLUMNS: &[Column] = &[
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
    pub(crate) tasks: u32,
    /// The same for PostgreSQL, from the number of cores.
    connections: fn(usize) -> usize,
    /// The same for TigerBeetle, and the transfers in each. Its clients join the calls that wait.
    requests: (u32, u32),
}

pub(crate) static LOADS: [Load; 4] = [
    Load {
        title: "one call for each transfer",
        batch: 1,
        is_keyed: false,
        tasks: 1_000,
        requests: (1, 1_000),
        connections: |cores| 16 * cores,
    },
    Load {
        title: "random ids, each with an idempotency key and an event",
        batch: 1,
        is_keyed: true,
        tasks: 1_000,
        requests: (1, 1_000),
        connections: |cores| 16 * cores,
    },
    Load {
        title: "batches of 1,000",
        batch: 1_000,
        is_keyed: false,
        tasks: 8,
        requests: (2, 8_000),
        connections: |cores| cores,
    },
    Load {
        title: "one at a time",
        batch: 1,
        is_keyed: false,
        tasks: 1,
        requests: (1, 1),
        connections: |_| 1,
    },
];

/// Another system, with the place of its programs.
pub(crate) enum Rival {
    Postgres(PathBuf),
    TigerBeetle(PathBuf),
}

impl Rival {
    const fn name(&self) -> &'static str {
        match self {
            Self::Postgres(_) => "PostgreSQL",
            Self::TigerBeetle(_) => "TigerBeetle",
        }
    }

    /// The option that names this rival, without its path.
    pub(crate) const fn flag(&self) -> &'static str {
        match self {
            Self::Postgres(_) => "--postgres DIRECTORY",
            Self::TigerBeetle(_) => "--tigerbeetle PROGRAM",
        }
    }

    pub(crate) fn version(&self) -> Result<String, Failure> {
        match self {
            Self::Postgres(it) => output(Command::new(it.join("postgres")).arg("--version")),
            Self::TigerBeetle(program) => output(Command::new(program).arg("version")),
        }
    }

    fn measure(&self, config: &BenchConfig, load: &Load, accounts: u32) -> Result<Run, Failure> {
        match self {
            Self::Postgres(programs) => postgres::measure(config, load, accounts, programs),
            Self::TigerBeetle(program) => tigerbeetle::measure(config, load, accounts, program),
        }
    }
}

/// Measures a load in rounds, and prints the table. Each rival's run is paired with that of Coracle
/// in the same round. Returns the pairs of each rival, or else Coracle's runs under an empty name.
///
/// # Errors
/// A process fails, or an audit finds other transfers than those that were acknowledged.
pub(crate) fn run(
    config: &BenchConfig,
    load: &Load,
    accounts: u32,
    rivals: &[Rival],
) -> Result<Vec<(&'static str, Vec<Pair>)>, Failure> {
    let (title, header) = (load.title, report::header(COLUMNS));
    (config.print)(format_args!(
        "{title}, {accounts} accounts\nthree synced replicas keep each transfer on disk, under its \
         id and both accounts\n{header}"
    ))?;
    let sides: Vec<_> = [None].into_iter().chain(rivals.iter().map(Some)).collect();
    let mut runs = vec![Vec::new(); sides.len()];
    for number in 1..=config.pairs {
        pairs::wait_for_quiet(config.quiet_timeout)?;
        // The first side changes, so that a machine that gets warm or noisy favours none.
        for index in (0..sides.len()).map(|it| (it + number - 1) % sides.len()) {
            let (name, run) = match sides[index] {
                None => ("Coracle", measure(config, load, accounts)?),
                Some(rival) => (rival.name(), rival.measure(config, load, accounts)?),
            };
            let alone = Pair { coracle: None, encrypted: None, rival: Some(run.clone()) };
            (config.print)(format_args!("{}", report::pair_rows(number, &alone, name, |_| "")))?;
            runs[index].push(run);
        }
    }
    let mut all = Vec::new();
    for (side, own) in sides.iter().zip(&runs).skip(usize::from(!rivals.is_empty())) {
        let pair = |(coracle, own): (&Run, &Run)| Pair {
            coracle: Some(coracle.clone()),
            encrypted: None,
            rival: side.map(|_| own.clone()),
        };
        let pairs: Vec<_> = runs[0].iter().zip(own).map(pair).collect();
        let name = side.map_or("", Rival::name);
        (config.print)(format_args!("{}\n", report::summary(&pairs, name, COLUMNS)))?;
        all.push((name, pairs));
    }
    Ok(all)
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

/// Runs a program to its end, and returns what it has printed.
fn output(command: &mut Command) -> Result<String, Failure> {
    let name = command.get_program().display().to_string();
    let output = command.output().map_err(|error| format!("{name}: {error}"))?;
    if !output.status.success() {
        return Err(format!("{name}: {}", String::from_utf8_lossy(&output.stderr).trim()).into());
    }
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_string())
}
