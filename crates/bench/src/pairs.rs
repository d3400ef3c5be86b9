//! Measures Coracle and Aeron in turn. A pair is one run of Coracle and one of Aeron, both with the
//! same [`Case`].

use std::cell::RefCell;
use std::path::PathBuf;

use runtime::Nanos;

use super::cpu::{Sample, Usage};
use super::report::{self, Better, Column, Pair, Run};
use super::shape::ClusterShape;
use super::side::{AeronRoles, Options, Process, Side};
use super::warm_up::{Plan, WarmUp};
use super::{latency, memory};
use crate::Failure;

/// Columns for the throughput of a stream.
pub(crate) const RATE_COLUMNS: &[Column] = &[
    Column { name: "M msgs/s", better: Better::More },
    Column { name: "MB/s", better: Better::More },
];

/// Maximum number of messages whose latencies a run measures. The run ends early at this number,
/// because the latencies are kept in memory, 8 bytes each.
pub(crate) const SAMPLES_MAX: u32 = 4 << 20;

/// Settings of all measurements.
pub(crate) struct BenchConfig {
    pub(super) print: crate::Print,
    /// Aeron, if it is measured too.
    pub(crate) aeron: Option<AeronRoles>,
    /// Directory for the files of drivers, in shared memory if the host has it.
    pub(crate) memory: PathBuf,
    /// Directory of the keys, if Coracle is measured with encryption too.
    pub(crate) keys: Option<PathBuf>,
    /// Directory for recordings.
    pub(crate) disk: PathBuf,
    /// Number of pairs.
    pub(crate) pairs: usize,
    /// How long to wait at most for other processes to become idle, before each pair.
    pub(crate) quiet_timeout: Nanos,
    /// Duration of a measurement.
    pub(crate) duration: Nanos,
    /// Duration of the warm-up before each measurement; `None` if it lasts until the rate is level.
    pub(crate) warm_up: Option<Nanos>,
    /// How many bytes of memory to write to before each measurement: see [`memory::touch`].
    pub(crate) touch_bytes: usize,
    /// Options of Coracle's processes, which override those of the case.
    pub(crate) coracle_options: Vec<(String, String)>,
    /// Options of Aeron's processes, which override those of the case.
    pub(crate) aeron_options: Vec<(String, String)>,
    /// Message length in bytes that the user gave; `None` if each case has its own.
    pub(crate) length: Option<u32>,
    /// The cluster of `coracle bench cluster`.
    pub(crate) shape: ClusterShape,
    /// Text that is appended to the title of each case: the message length and the cluster that the
    /// user has chosen. Begins with a comma or is empty.
    pub(crate) title_suffix: String,
}

/// What to measure, and how.
pub(crate) struct Case {
    pub(crate) title: &'static str,
    /// Description for the report: which processes and threads there are, how they idle, and what
    /// they do.
    pub(crate) topology: &'static str,
    pub(crate) columns: &'static [Column],
    pub(crate) measure: fn(&mut Runner<'_>) -> Result<Run, Failure>,
}

/// Which of the two sides, Coracle and Aeron, are measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Sides {
    pub(crate) coracle: bool,
    /// Has no effect if Aeron's jar was not given.
    pub(crate) aeron: bool,
}

impl Sides {
    pub(crate) const BOTH: Self = Self { coracle: true, aeron: true };
    pub(crate) const CORACLE: Self = Self { coracle: true, aeron: false };
}

/// Measures a case and prints the result.
///
/// # Errors
/// A process of Coracle or Aeron fails.
pub(crate) fn run(case: &Case, config: &BenchConfig, sides: Sides) -> Result<Vec<Pair>, Failure> {
    let Case { title, topology, columns, measure } = case;
    (config.print)(format_args!("{title}{}\n{topology}\n", config.title_suffix))?;
    run_pairs(config, sides, columns, measure, |_| "")
}

/// Measures all pairs, and prints a table: one row for each run, followed by the medians. The row
/// of a run ends with the text that `note` returns for that run.
///
/// # Errors
/// A process of Coracle or Aeron fails.
pub(crate) fn run_pairs(
    config: &BenchConfig,
    sides: Sides,
    columns: &[Column],
    measure: impl Fn(&mut Runner<'_>) -> Result<Run, Failure>,
    note: impl Fn(&Run) -> &'static str,
) -> Result<Vec<Pair>, Failure> {
    (config.print)(format_args!("{}", report::header(columns)))?;
    let warm_ups = RefCell::new(Vec::new());
    let run = |side| {
        let mut runner = Runner::open(config, side)?;
        let run = measure(&mut runner);
        warm_ups.borrow_mut().extend(runner.warm_up_line());
        run
    };
    let measure_coracle = || sides.coracle.then(|| run(Side::Coracle)).transpose();
    let roles = config.aeron.as_ref().filter(|_| sides.aeron);
    let measure_aeron = || roles.map(|roles| run(Side::Aeron(roles))).transpose();
    let keys = config.keys.as_ref().filter(|_| sides.coracle);
    let measure_encrypted = || keys.map(|keys| run(Side::Encrypted(keys))).transpose();
    let mut pairs = Vec::new();
    for number in 1..=config.pairs {
        wait_for_quiet(config.quiet_timeout)?;
        // The first side alternates, so that a machine that gets warm or noisy favours neither.
        let pair = if number % 2 == 1 {
            Pair {
                coracle: measure_coracle()?,
                encrypted: measure_encrypted()?,
                rival: measure_aeron()?,
            }
        } else {
            Pair {
                rival: measure_aeron()?,
                encrypted: measure_encrypted()?,
                coracle: measure_coracle()?,
            }
        };
        let rows = report::pair_rows(number, &pair, "Aeron", &note);
        (config.print)(format_args!("{rows}{}", warm_ups.take().concat()))?;
        pairs.push(pair);
    }
    (config.print)(format_args!("{}\n", report::summary(&pairs, "Aeron", columns)))?;
    Ok(pairs)
}

/// Waits until the machine has been quiet for a second (see [`Usage::is_quiet`]), or until
/// `quiet_timeout` has passed.
pub(crate) fn wait_for_quiet(quiet_timeout: Nanos) -> Result<(), Failure> {
    const SECOND: Nanos = Nanos::from_secs(1);
    let mut left = quiet_timeout;
    while left > Nanos(0) {
        let take_sample = || Sample::take([std::process::id()].into_iter());
        let before = take_sample()?;
        os::thread::sleep(SECOND);
        if take_sample()?.since(&before).is_quiet() {
            break;
        }
        left = left - SECOND;
    }
    Ok(())
}

/// The result of a process that measures, such as one with the role `subscribe`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Measurement {
    messages: u64,
    bytes: u64,
    /// Duration of the measurement.
    nanos: u64,
    /// Load on the machine during the measurement.
    pub(crate) usage: Usage,
}

impl Measurement {
    /// Parses what the process prints after `MEASURED`: messages, bytes and nanoseconds.
    fn parse(line: &str, usage: Usage) -> Result<Self, Failure> {
        let numbers: Vec<u64> =
            line.split_ascii_whitespace().map(str::parse).collect::<Result<_, _>>()?;
        match *numbers.as_slice() {
            [messages, bytes, nanos] if messages > 0 && nanos > 0 => {
                Ok(Self { messages, bytes, nanos, usage })
            }
            _ => Err(format!(
                "the client printed MEASURED {line}: expected at least one message, its bytes, and \
                 the time in ns"
            )
            .into()),
        }
    }

    /// The number of messages per second.
    pub(crate) fn messages_per_second(self) -> f64 {
        self.messages as f64 * 1e9 / self.nanos as f64
    }

    /// The messages and bytes per second, both in millions, for the columns [`RATE_COLUMNS`].
    pub(crate) fn rate(self) -> Run {
        // Messages per microsecond are the same as millions of messages per second.
        let micros = self.nanos as f64 / 1000.0;
        let values = vec![self.messages as f64 / micros, self.bytes as f64 / micros];
        Run { values, usage: self.usage }
    }
}

/// Starts the processes of one run, and measures with them. Dropping this kills the processes and
/// removes their directories.
pub(crate) struct Runner<'a> {
    pub(crate) config: &'a BenchConfig,
    side: Side<'a>,
    processes: Vec<Process>,
    warm_up: WarmUp,
}

/// Index of a process in [`Runner::processes`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct ProcessIndex(usize);

type Nodes = (Vec<ProcessIndex>, Vec<(&'static str, String)>);

impl<'a> Runner<'a> {
    pub(crate) fn open(config: &'a BenchConfig, side: Side<'a>) -> Result<Self, Failure> {
        let warm_up = WarmUp::new(Self::plan(config, side));
        let runner = Self { config, side, processes: Vec::new(), warm_up };
        std::fs::create_dir_all(runner.memory_directory())?;
        std::fs::create_dir_all(runner.disk_directory())?;
        memory::touch(config.touch_bytes);
        Ok(runner)
    }

    fn plan(config: &BenchConfig, side: Side<'_>) -> Plan {
        let plan = if matches!(side, Side::Aeron(_)) { Plan::JVM } else { Plan::CORACLE };
        config.warm_up.map_or(plan, |span| plan.fixed(span))
    }

    /// The file that tells a role to end its warm-up.
    fn warm_file(&self) -> PathBuf {
        self.memory_directory().join("warm")
    }

    /// Follows the warm-up of a process, ends it in time, and waits until the process measures.
    ///
    /// # Errors
    /// The process fails.
    pub(crate) fn warm_up(&mut self, process: ProcessIndex) -> Result<(), Failure> {
        let (files, warm_file) = (os::ports(None)?.files, self.warm_file());
        let (disk, mut warm_up) = (self.disk_directory(), self.warm_up.clone());
        let space = files.usable_space(&disk)?;
        self.process(process)?.watch_until("MEASURING", |line| {
            if let Some(step) = line.strip_prefix("WARMING ")
                && warm_up.on_step(step, files.usable_space(&disk)? < space / 2)?
            {
                std::fs::write(&warm_file, "")?;
            }
            Ok(())
        })?;
        self.warm_up = warm_up;
        Ok(())
    }

    /// The line of the report about the warm-up of this run, if it had one.
    fn warm_up_line(&self) -> Option<String> {
        let name = match self.side {
            Side::Coracle => "Coracle",
            Side::Encrypted(_) => "encrypted",
            Side::Aeron(_) => "Aeron",
        };
        self.warm_up.has_begun().then(|| format!("    warm-up, {name}: {}\n", self.warm_up))
    }

    /// Whether this run measures Coracle.
    pub(crate) const fn is_coracle(&self) -> bool {
        !matches!(self.side, Side::Aeron(_))
    }

    /// The key of the process with these options, if this run is encrypted.
    fn key_file(&self, options: &Options) -> Option<String> {
        let Side::Encrypted(keys) = self.side else { return None };
        let member = options.iter().find(|(name, _)| ["member", "--member-id"].contains(name));
        let name = member.map_or_else(|| "client".to_string(), |(_, id)| format!("member-{id}"));
        Some(format!("{}/{name}.key", keys.display()))
    }

    /// Directory for the files of the drivers in this run: see [`BenchConfig::memory`].
    pub(crate) fn memory_directory(&self) -> PathBuf {
        self.config.memory.join(self.side.name())
    }

    /// Directory for the recordings of this run.
    pub(crate) fn disk_directory(&self) -> PathBuf {
        self.config.disk.join(format!("{}-disk", self.side.name()))
    }

    /// Starts a process of the measured product in this role.
    ///
    /// # Errors
    /// The process cannot be started.
    pub(crate) fn start(&mut self, role: &str, options: &Options) -> Result<ProcessIndex, Failure> {
        let overrides = if self.is_coracle() {
            &self.config.coracle_options
        } else {
            &self.config.aeron_options
        };
        let case_options = options.iter().map(|(name, value)| (*name, value.as_str()));
        let overrides = overrides.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let key = self.key_file(options);
        let overrides = overrides.chain(key.as_deref().map(|key| ("coracle.key.file", key)));
        // If an option is given twice, the later value counts.
        self.processes.push(self.side.start(role, case_options.chain(overrides))?);
        Ok(ProcessIndex(self.processes.len() - 1))
    }

    /// Starts a Coracle process in this role, even if this run measures Aeron. The user's options
    /// for Coracle's processes do not apply to it.
    ///
    /// # Errors
    /// The process cannot be started.
    pub(crate) fn start_coracle(
        &mut self,
        role: &str,
        options: &Options,
    ) -> Result<ProcessIndex, Failure> {
        let case_options = options.iter().map(|(name, value)| (*name, value.as_str()));
        self.processes.push(Side::Coracle.start(role, case_options)?);
        Ok(ProcessIndex(self.processes.len() - 1))
    }

    /// Starts a cluster of `coracle node` with these further flags. Returns the members, and the
    /// options with which a role connects to them.
    ///
    /// # Errors
    /// A process cannot be started.
    pub(crate) fn start_nodes(&mut self, flags: &Options) -> Result<Nodes, Failure> {
        let count = self.config.shape.members;
        let hosts = vec!["127.0.0.1"; count as usize].join(",");
        let base_port = crate::ports::first().to_string();
        let mut members = Vec::new();
        for member in 0..count {
            let path = |it: PathBuf| it.join(format!("node{member}")).display().to_string();
            let places = [
                ("--directory", path(self.disk_directory())),
                // The default is in shared memory too, but would stay there after a kill.
                ("--aeron-directory", path(self.memory_directory())),
                ("--member-id", member.to_string()),
                ("--hosts", hosts.clone()),
                ("--base-port", base_port.clone()),
            ];
            members.push(self.start_node(&[&places, flags].concat())?);
        }
        let directory = self.memory_directory().display().to_string();
        Ok((members, vec![("hosts", hosts), ("base-port", base_port), ("dir", directory)]))
    }

    /// Starts `coracle node` with these flags, and with the user's options for Coracle.
    fn start_node(&mut self, flags: &Options) -> Result<ProcessIndex, Failure> {
        let key = self.key_file(flags).map(|key| format!("--key-file={key}"));
        let flags = flags.iter().map(|(flag, value)| format!("{flag}={value}"));
        let overrides = self.config.coracle_options.iter();
        let overrides = overrides.map(|(name, value)| format!("--property={name}={value}"));
        self.processes.push(Process::start_node(flags.chain(key).chain(overrides))?);
        Ok(ProcessIndex(self.processes.len() - 1))
    }

    /// Kills all processes of this run.
    pub(crate) fn kill_all(&mut self) {
        self.processes.clear();
    }

    /// Starts a process in this role, and waits until it prints `READY`.
    ///
    /// # Errors
    /// The process fails.
    pub(crate) fn start_and_wait(
        &mut self,
        role: &str,
        options: &Options,
    ) -> Result<ProcessIndex, Failure> {
        let process = self.start(role, options)?;
        self.wait_for_line(process, "READY")?;
        Ok(process)
    }

    /// Waits until the process prints a line that begins with `beginning`. Returns the rest of the
    /// line.
    ///
    /// # Errors
    /// The process fails.
    pub(crate) fn wait_for_line(
        &mut self,
        process: ProcessIndex,
        beginning: &str,
    ) -> Result<String, Failure> {
        self.process(process)?.wait_for_line(beginning)
    }

    /// Sends SIGKILL to a process.
    ///
    /// # Errors
    /// The signal cannot be sent.
    pub(crate) fn kill(&mut self, index: ProcessIndex) -> Result<(), Failure> {
        Ok(self.process(index)?.kill()?)
    }

    /// Sends SIGTERM to a process, and waits until the process has ended.
    ///
    /// # Errors
    /// The signal cannot be sent, or the process reports a failure.
    pub(crate) fn terminate(&mut self, index: ProcessIndex) -> Result<(), Failure> {
        self.process(index)?.terminate()
    }

    fn process(&mut self, ProcessIndex(index): ProcessIndex) -> Result<&mut Process, Failure> {
        Ok(self.processes.get_mut(index).ok_or("the process belongs to another run")?)
    }

    /// The process id that the operating system has assigned.
    ///
    /// # Errors
    /// The process belongs to another run.
    pub(crate) fn id(&self, ProcessIndex(index): ProcessIndex) -> Result<u32, Failure> {
        Ok(self.processes.get(index).ok_or("the process belongs to another run")?.id())
    }

    /// Waits for the result of a process that measures. Meanwhile measures the load on the machine.
    ///
    /// # Errors
    /// The process fails.
    pub(crate) fn measure(&mut self, process: ProcessIndex) -> Result<Measurement, Failure> {
        self.warm_up(process)?;
        let before = self.sample()?;
        let line = self.wait_for_line(process, "MEASURED")?;
        Measurement::parse(&line, self.sample()?.since(&before))
    }

    /// Options for roles that measure: the longest warm-up and the duration of the measurement, in
    /// milliseconds, and the file that ends the warm-up.
    pub(crate) fn duration_options(&self) -> [(&'static str, String); 3] {
        let millis = |span: Nanos| span.as_millis().to_string();
        [
            ("warm-up-ms", millis(Self::plan(self.config, self.side).limit)),
            ("warm", self.warm_file().display().to_string()),
            ("measure-ms", millis(self.config.duration)),
        ]
    }

    /// Measures round trips with a process in the role `ping`, for the columns
    /// [`latency::COLUMNS`].
    ///
    /// # Errors
    /// The process fails.
    pub(crate) fn round_trip(
        &mut self,
        mut options: Vec<(&'static str, String)>,
    ) -> Result<Run, Failure> {
        let times = self.memory_directory().join("times");
        options.extend(self.duration_options());
        options.push(("out", times.display().to_string()));
        options.push(("samples", SAMPLES_MAX.to_string()));
        let ping = self.start("ping", &options)?;
        let usage = self.measure(ping)?.usage;
        Ok(Run { values: latency::values(&latency::read(&times)?), usage })
    }

    /// Takes a sample of the CPU time of this run's processes and of the machine.
    ///
    /// # Errors
    /// `/proc` cannot be read.
    pub(crate) fn sample(&self) -> Result<Sample, Failure> {
        let processes = self.processes.iter().map(Process::id);
        Ok(Sample::take(processes.chain([std::process::id()]))?)
    }
}

impl Drop for Runner<'_> {
    fn drop(&mut self) {
        self.processes.clear();
        let _ = std::fs::remove_dir_all(self.memory_directory());
        let _ = std::fs::remove_dir_all(self.disk_directory());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_is_in_millions_per_second() {
        let usage = Usage::default();
        let measured = Measurement::parse("6000000 192000000 3000000000", usage).unwrap();
        assert_eq!(measured.rate(), Run { values: vec![2.0, 64.0], usage });
        assert!((measured.messages_per_second() - 2e6).abs() < 1.0);
        for invalid in ["0 0 10", "5 5 0", "1 2", "1 2 3 4", "a b c", ""] {
            assert!(Measurement::parse(invalid, usage).is_err(), "{invalid}");
        }
    }
}
