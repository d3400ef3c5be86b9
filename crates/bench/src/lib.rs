//! Layer 8 of ARCHITECTURE.md: `coracle bench` measures Coracle, and Aeron if its jar is given.
//!
//! Coracle and Aeron are measured in turn, in pairs of runs, so that other load on the machine
//! affects both. That load is printed for each run. Each measurement starts the same kinds of
//! processes for Coracle as for Aeron. docs/reference/benchmarks.md describes the settings of
//! these processes in "Settings of the measurements".

#![forbid(unsafe_code)]
#![allow(clippy::print_stdout, clippy::print_stderr)] // The measured processes print their results.

mod archive;
mod chart;
mod cluster;
mod cpu;
mod disk;
mod figures;
mod growth;
mod ipc;
mod latency;
mod memory;
mod pairs;
mod ports;
mod rates;
mod report;
mod roles;
mod shape;
mod side;
mod trading;
mod transfers;
mod udp;
mod warm_up;

use std::fmt;
use std::path::{Path, PathBuf};

use cluster_service::ClusteredService;
use coracle::typed::Typed;
use order_book::command::Command;
use runtime::config::Setting as _;
use runtime::{Nanos, point};

use pairs::{BenchConfig, Case, Sides};
use shape::ClusterShape;
use side::{AeronRoles, WorkDirectory};
use trading::script::Script;

/// Why a measurement has failed.
pub type Failure = Box<dyn std::error::Error>;
/// Writes to standard output.
pub type Print = fn(fmt::Arguments<'_>) -> Result<(), Failure>;
/// Makes, in a directory, the keys of this many members, `client.key` and `operator.key`.
pub type CreateKeys = fn(&Path, u8) -> Result<(), Failure>;
/// Reads a file of orders.
pub type ReadOrders = fn(&Path) -> Result<Vec<Command>, Failure>;
/// What the measurements need of the program `coracle`.
pub type Program = (Print, CreateKeys);

#[allow(missing_docs)] // Clap would use the text as help.
#[derive(clap::Args)]
pub struct Arguments {
    #[command(subcommand)]
    benchmark: Benchmark,
}

#[derive(clap::Subcommand)]
enum Benchmark {
    /// Streams within one host, through shared memory.
    Ipc(Settings),
    /// Streams from driver to driver, through the loopback interface.
    Udp(Settings),
    /// Recording and replaying streams of one host.
    Archive(Settings),
    /// A cluster whose members echo what a client sends.
    Cluster(Box<ClusterArguments>),
    /// A ledger: a typed service with encryption, syncs, snapshots and its history on disk.
    Transfers(TransferArguments),
    /// An exchange: answers, fills and market data of a typed order book.
    Exchange(ExchangeArguments),
    /// The main cases in one run, as a page in Markdown with a chart.
    Figures(FigureArguments),
    /// The time to add a publication or a recording while there are few, and while there are many.
    Growth(Settings),
    /// One process of a measurement; started by `coracle bench` itself.
    #[command(hide = true)]
    Role {
        /// Name of the role.
        name: String,
        /// Options of the role, each as NAME=VALUE.
        options: Vec<String>,
    },
}

#[derive(clap::Args)]
struct ClusterArguments {
    #[command(flatten)]
    settings: Settings,
    #[command(flatten)]
    shape: ClusterShape,
    /// Length of the messages. With `--rates`, the range is 8 bytes to 64 KiB. Without `--rates`,
    /// the range is 0 to 8 MiB minus 32 bytes, and this option limits the measurements to round
    /// trips and throughput.
    #[arg(long, value_name = "SIZE", value_parser = u32::parse)]
    length: Option<u32>,
    /// Measure only latencies, while the client sends at each of these rates: messages per second,
    /// as in `10k,100k,1M`. A latency begins when the message was due. A system (Coracle or Aeron)
    /// that does not achieve a rate is not measured at higher rates.
    #[arg(long, value_name = "RATES", value_delimiter = ',', value_parser = rates::parse)]
    #[arg(conflicts_with = "only")]
    rates: Vec<u32>,
    /// Plot latency against rate in an SVG file. The file is updated after each measured rate.
    #[arg(long, value_name = "FILE", requires = "rates")]
    svg: Option<PathBuf>,
}

#[derive(clap::Args)]
#[command(mut_arg("seconds", |it| it.default_value("60")))]
#[command(mut_args(|it| { let hides = FOR_AERON.contains(&it.get_id().as_str()); it.hide(hides) }))]
struct TransferArguments {
    #[command(flatten)]
    settings: Settings,
    #[command(flatten)]
    ledger: LedgerArguments,
}

#[derive(clap::Args)]
#[command(mut_arg("seconds", |it| it.default_value("60")))]
struct ExchangeArguments {
    #[command(flatten)]
    settings: Settings,
    /// Also measure a load that loops this file of real orders.
    #[arg(long, value_name = "FILE")]
    orders: Option<PathBuf>,
    /// Measure only at these orders per second, as in `10k,100k`. By default, each load runs at
    /// saturation, and then at half of Aeron's rate.
    #[arg(long, value_name = "RATES", value_delimiter = ',', value_parser = rates::parse)]
    rates: Vec<u32>,
}

#[derive(clap::Args)]
#[command(mut_arg("seconds", |it| it.default_value("60")))]
#[command(mut_arg("encrypted", |it| it.hide(true)))]
struct FigureArguments {
    /// Where figures.md and figures.svg are written.
    directory: PathBuf,
    #[command(flatten)]
    settings: Settings,
    #[command(flatten)]
    ledger: LedgerArguments,
}

#[derive(clap::Args)]
struct LedgerArguments {
    /// Measure PostgreSQL with two standbys too. The directory has initdb, postgres and pgbench.
    #[arg(long, value_name = "DIRECTORY")]
    postgres: Option<PathBuf>,
    /// Measure three replicas of TigerBeetle too, with this program and its own benchmark.
    #[arg(long, value_name = "PROGRAM")]
    tigerbeetle: Option<PathBuf>,
    /// The number of accounts.
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u32).range(2..))]
    accounts: u32,
}

/// The settings that `transfers` has no use for.
const FOR_AERON: [&str; 3] = ["aeron", "aeron_options", "encrypted"];

#[derive(Clone, clap::Args)]
struct Settings {
    /// Measure Aeron too, from the jar of its release (aeron-all). Needs java and javac.
    #[arg(long, value_name = "JAR")]
    aeron: Option<String>,
    /// Measure Coracle with encryption too. Its ratios are to Coracle in clear text.
    #[arg(long)]
    encrypted: bool,
    /// How many times Coracle and its rival are each measured.
    #[arg(long, default_value_t = 5)]
    pairs: usize,
    /// Length in seconds of the measurements that do not end by themselves.
    #[arg(long, default_value_t = 3)]
    seconds: u16,
    /// Warm up for exactly this many seconds. Without this option, each side warms up until its
    /// rate is level: Coracle for 4 to 15 seconds, Aeron for 30 to 90.
    #[arg(long)]
    warm_up: Option<u16>,
    /// Before each pair, wait up to this many seconds until other processes are idle.
    #[arg(long, value_name = "SECONDS", default_value_t = 0)]
    patience: u16,
    /// Run only the measurements whose title contains this text.
    #[arg(long, value_name = "TEXT", default_value = "")]
    only: String,
    /// Directory for recordings; a subdirectory is created in it and removed at the end.
    #[arg(long, value_name = "DIRECTORY", default_value_os_t = std::env::temp_dir())]
    disk: PathBuf,
    /// Before each measurement, fill this many GiB of memory, then free that memory. Some
    /// hypervisors take back free memory, and provide it again slowly, page by page. With this
    /// option, that delay occurs before the measurement, and not while recordings are written.
    #[arg(long, value_name = "GIB", default_value_t = 0)]
    touch: u16,
    /// Override an option of all Coracle processes, except the client of `growth`.
    #[arg(long = "coracle-option", value_name = "NAME=VALUE")]
    #[arg(value_parser = parse_option)]
    coracle_options: Vec<(String, String)>,
    /// Override an option of all Aeron processes.
    #[arg(long = "aeron-option", value_name = "NAME=VALUE")]
    #[arg(value_parser = parse_option)]
    aeron_options: Vec<(String, String)>,
}

/// Runs the command. Only the program `coracle` may call this: the measured processes are other
/// commands of the running executable.
///
/// # Errors
/// An argument is invalid, or a process or the output has failed.
pub fn run(
    arguments: &Arguments,
    program: Program,
    read_orders: ReadOrders,
) -> Result<(), Failure> {
    match &arguments.benchmark {
        Benchmark::Ipc(settings) => measure(settings, &ipc::CASES, program),
        Benchmark::Udp(settings) => measure(settings, &udp::CASES, program),
        Benchmark::Archive(settings) => measure(settings, &archive::CASES, program),
        Benchmark::Growth(settings) => measure(settings, &growth::CASES, program),
        Benchmark::Cluster(arguments) => measure_cluster(arguments, program),
        Benchmark::Transfers(arguments) => measure_transfers(arguments, program),
        Benchmark::Exchange(arguments) => measure_exchange(arguments, program, read_orders),
        Benchmark::Figures(FigureArguments { directory, settings, ledger }) => {
            let rivals = rivals(ledger)?;
            let (_directories, config) =
                prepare(&Settings { encrypted: true, ..settings.clone() }, program)?;
            figures::run(config, settings, (ledger.accounts, &rivals), directory)
        }
        Benchmark::Role { name, options } => roles::run(name, options),
    }
}

/// The service with this name that `coracle node` runs for a benchmark.
#[must_use]
pub fn service(name: &str) -> Option<Box<dyn ClusteredService>> {
    (name == transfers::ledger::NAME)
        .then(|| Box::<Typed<transfers::ledger::Ledger>>::default() as _)
}

/// Parses the value of `--coracle-option` or `--aeron-option`: NAME=VALUE.
fn parse_option(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE")?;
    Ok((name.to_string(), value.to_string()))
}

fn measure(settings: &Settings, cases: &[Case], program: Program) -> Result<(), Failure> {
    let (_directories, config) = prepare(settings, program)?;
    run_cases(settings, cases, &config, Sides::BOTH)
}

fn measure_cluster(arguments: &ClusterArguments, program: Program) -> Result<(), Failure> {
    let ClusterArguments { settings, shape, length, rates, svg } = arguments;
    if !rates.is_empty() {
        rates::check(*length, svg.as_deref())?;
    }
    let (_directories, mut config) = prepare(settings, program)?;
    config.length = *length;
    config.shape = *shape;
    let length_text = length.map(|length| format!(", {length} B")).unwrap_or_default();
    config.title_suffix = format!("{length_text}{shape}");
    if !rates.is_empty() {
        return rates::run(&config, rates, svg.as_deref());
    }
    // The defaults allow no other length, and no more services or sessions.
    if length.is_none() && shape.services == 1 && shape.sessions == 1 {
        config.shape.sync_level = 1;
        for (case, sides) in &cluster::defaults::CASES {
            run_cases(settings, std::slice::from_ref(case), &config, *sides)?;
        }
        config.shape = *shape;
    }
    run_cases(settings, cluster::cases(*length, shape), &config, Sides::BOTH)
}

fn measure_transfers(arguments: &TransferArguments, program: Program) -> Result<(), Failure> {
    let TransferArguments { settings, ledger } = arguments;
    if settings.aeron.is_some() {
        return Err("--aeron: Aeron has no tables, so it cannot run the ledger".into());
    }
    let rivals = rivals(ledger)?;
    let (_directories, config) =
        prepare(&Settings { encrypted: true, ..settings.clone() }, program)?;
    let mut loads = transfers::LOADS.iter().filter(|it| it.title.contains(&settings.only));
    loads.try_for_each(|load| transfers::run(&config, load, ledger.accounts, &rivals).map(drop))
}

fn measure_exchange(
    ExchangeArguments { settings, orders, rates }: &ExchangeArguments,
    program: Program,
    read_orders: ReadOrders,
) -> Result<(), Failure> {
    let real = orders.as_deref().map(read_orders).transpose()?;
    if real.as_ref().is_some_and(|it| !it.iter().any(|it| matches!(it, Command::Place { .. }))) {
        return Err("--orders: the file has only cancels".into());
    }
    let real = real.map(|it| ("real orders", Script::of(&it)));
    let (_directories, mut config) = prepare(settings, program)?;
    config.shape.sync_level = 1;
    let loads =
        real.into_iter().chain([("a third of the orders trade", Script::with_many_trades())]);
    let mut loads = loads.filter(|it| it.0.contains(&settings.only));
    loads.try_for_each(|(title, script)| trading::run(&config, (title, &script), rates))
}

fn rivals(arguments: &LedgerArguments) -> Result<Vec<transfers::Rival>, Failure> {
    let LedgerArguments { postgres, tigerbeetle, .. } = arguments;
    // The rivals' programs run in another directory.
    let postgres = postgres.as_deref().map(std::path::absolute).transpose()?;
    if let Some(path) = postgres.as_ref().filter(|it| !it.join("initdb").is_file()) {
        return Err(
            format!("--postgres {}: expected a directory with initdb", path.display()).into()
        );
    }
    let tigerbeetle = tigerbeetle.as_deref().map(std::path::absolute).transpose()?;
    if let Some(path) = tigerbeetle.as_ref().filter(|it| !it.is_file()) {
        return Err(format!("--tigerbeetle {}: expected its program", path.display()).into());
    }
    let rivals =
        [postgres.map(transfers::Rival::Postgres), tigerbeetle.map(transfers::Rival::TigerBeetle)];
    Ok(rivals.into_iter().flatten().collect())
}

/// Runs the cases that the user has selected.
fn run_cases(
    settings: &Settings,
    cases: &[Case],
    config: &BenchConfig,
    sides: Sides,
) -> Result<(), Failure> {
    for case in cases.iter().filter(|case| case.title.contains(&settings.only)) {
        pairs::run(case, config, sides)?;
    }
    Ok(())
}

/// Creates the directories of the measurements, and compiles the Java programs that measure Aeron
/// (its "roles") if Aeron's jar is given. The directories are removed when they are dropped.
fn prepare(
    settings: &Settings,
    (print, create_keys): Program,
) -> Result<([WorkDirectory; 2], BenchConfig), Failure> {
    if point::ARE_BUILT_IN || cfg!(debug_assertions) {
        print(format_args!(
            "warning: this program was built for tests or first steps, and is slower: build it \
             with `cargo build --release`, without `--workspace`\n\n"
        ))?;
    }
    // Drivers keep their directories in shared memory, if the host has it.
    let memory = PathBuf::from("/dev/shm");
    let memory = if memory.is_dir() { memory } else { std::env::temp_dir() };
    let memory = WorkDirectory::create(&memory)?;
    let disk = WorkDirectory::create(&settings.disk)?;
    let class_path = settings.aeron.as_deref();
    let keys = settings.encrypted.then(|| memory.path().join("keys"));
    keys.iter().try_for_each(|path| create_keys(path, 7))?;
    let config = BenchConfig {
        print,
        keys,
        aeron: class_path.map(|jar| AeronRoles::prepare(jar, memory.path())).transpose()?,
        memory: memory.path().to_path_buf(),
        disk: disk.path().to_path_buf(),
        pairs: settings.pairs.max(1),
        quiet_timeout: Nanos::from_secs(i64::from(settings.patience)),
        duration: Nanos::from_secs(i64::from(settings.seconds.max(1))),
        warm_up: settings.warm_up.map(|seconds| Nanos::from_secs(i64::from(seconds.max(1)))),
        touch_bytes: usize::from(settings.touch) << 30,
        coracle_options: settings.coracle_options.clone(),
        aeron_options: settings.aeron_options.clone(),
        length: None,
        shape: ClusterShape::default(),
        title_suffix: String::new(),
    };
    Ok(([memory, disk], config))
}
