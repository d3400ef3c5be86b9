//! Starts the members of a rival, and the benchmark of Coracle.

use std::io::{BufRead as _, BufReader};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use crate::load::Connection;
use crate::{Case, Failure, Settings, report};

/// Number of members, as in `coracle bench cluster`.
pub(crate) const MEMBERS: usize = 3;
/// How long a cluster may take to elect a leader.
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// The processes of a cluster. Dropping this ends them and removes their logs.
pub(crate) struct Members {
    processes: Vec<Child>,
    directory: PathBuf,
}

impl Members {
    /// Creates the directory of a cluster that has no members yet.
    ///
    /// # Errors
    /// The directory cannot be created.
    pub(crate) fn new(settings: &Settings) -> Result<Self, Failure> {
        let directory = settings.disk.join(format!("rival-bench-{}", std::process::id()));
        std::fs::create_dir_all(&directory)?;
        Ok(Self { processes: Vec::new(), directory })
    }

    /// Where a member stores its log.
    pub(crate) fn path(&self, id: usize) -> PathBuf {
        self.directory.join(format!("member{id}"))
    }

    /// Starts a member.
    ///
    /// # Errors
    /// Its program cannot be started.
    pub(crate) fn start(&mut self, mut command: Command) -> Result<(), Failure> {
        let process = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let program = command.get_program().display();
        self.processes.push(process.map_err(|error| format!("{program}: {error}"))?);
        Ok(())
    }

    /// Starts a member, and waits until it prints `READY`.
    ///
    /// # Errors
    /// The member cannot start.
    pub(crate) fn start_and_wait(&mut self, command: Command) -> Result<(), Failure> {
        self.start(command)?;
        let output = self.processes.last_mut().and_then(|process| process.stdout.as_mut());
        let mut line = String::new();
        BufReader::new(output.ok_or("a member has no output")?).read_line(&mut line)?;
        if line.trim_end() == "READY" { Ok(()) } else { Err("a member has not started".into()) }
    }

    /// The process ids.
    pub(crate) fn ids(&self) -> impl Iterator<Item = u32> {
        self.processes.iter().map(Child::id)
    }

    /// Private memory, in MiB, of the member that uses most.
    ///
    /// # Errors
    /// `/proc` cannot be read.
    pub(crate) fn largest_mib(&self) -> Result<f64, Failure> {
        let mut largest = 0.0;
        for id in self.ids() {
            let text = std::fs::read_to_string(format!("/proc/{id}/smaps_rollup"))?;
            largest = f64::max(largest, private_kib(&text) as f64 / 1024.0);
        }
        Ok(largest)
    }
}

impl Drop for Members {
    fn drop(&mut self) {
        for process in &mut self.processes {
            let _ = process.kill();
            let _ = process.wait();
        }
        let _ = std::fs::remove_dir_all(&self.directory);
    }
}

/// Makes a member end with its standard input. The benchmark writes nothing to this input, which
/// ends when the benchmark ends, even if the benchmark is killed.
pub(crate) fn end_with_benchmark() {
    std::thread::spawn(|| {
        let _ = std::io::copy(&mut std::io::stdin(), &mut std::io::sink());
        std::process::exit(0);
    });
}

/// Repeats `attempt` until it succeeds, for at most [`START_TIMEOUT`].
pub(crate) fn retry<T>(mut attempt: impl FnMut() -> Result<T, Failure>) -> Result<T, Failure> {
    let deadline = Instant::now() + START_TIMEOUT;
    loop {
        match attempt() {
            Err(_) if Instant::now() < deadline => std::thread::sleep(Duration::from_millis(20)),
            result => return result,
        }
    }
}

/// Tries the members in turn. `connect` gets the id of one, and fails unless that one leads.
pub(crate) fn find_leader(
    connect: impl Fn(usize) -> Result<Box<dyn Connection>, Failure>,
) -> Result<Box<dyn Connection>, Failure> {
    let mut id = 0;
    retry(|| {
        id = (id + 1) % MEMBERS;
        connect(id).map_err(|cause| format!("no leader: member {id}: {cause}").into())
    })
}

/// Addresses with ports that no other program uses at this moment.
pub(crate) fn free_addresses(count: usize) -> Result<Vec<String>, Failure> {
    let listeners: Vec<TcpListener> =
        (0..count).map(|_| TcpListener::bind("127.0.0.1:0")).collect::<Result<_, _>>()?;
    let addresses = listeners.iter().map(TcpListener::local_addr);
    let addresses = addresses.map(|address| address.map(|it| it.to_string()));
    Ok(addresses.collect::<Result<_, _>>()?)
}

/// Sums up the private memory in the text of `/proc/ID/smaps_rollup`.
fn private_kib(text: &str) -> u64 {
    let kib = |line: &str| {
        let rest = line.strip_prefix("Private_Clean:").or(line.strip_prefix("Private_Dirty:"))?;
        rest.trim().strip_suffix(" kB")?.parse::<u64>().ok()
    };
    text.lines().filter_map(kib).sum()
}

/// Runs `coracle bench cluster` once for this case. Prints the row with the results, numbered
/// `pair`, and returns the values in it.
///
/// # Errors
/// The program cannot be started, or prints no row with results.
pub(crate) fn measure_coracle(
    program: &Path,
    case: &Case,
    settings: &Settings,
    pair: usize,
) -> Result<Vec<f64>, Failure> {
    let mut command = Command::new(program);
    command.args(["bench", "cluster", "--pairs", "1", "--only", case.title]);
    command.args(["--seconds", &settings.seconds.to_string()]);
    command.args(["--warm-up", &settings.warm_up.to_string()]);
    command.arg("--disk").arg(&settings.disk);
    command.args(["--sync-level", if settings.sync { "1" } else { "0" }]);
    let output = command.stderr(Stdio::inherit()).output();
    let output = output.map_err(|error| format!("{}: {error}", program.display()))?;
    let text = String::from_utf8_lossy(&output.stdout);
    let mut rows =
        text.lines().filter_map(|line| Some((line, report::coracle_values(line, case.columns())?)));
    let (row, values) = rows.next().ok_or_else(|| format!("{}: no result", program.display()))?;
    // With `--pairs 1` the row always has the pair number 1.
    println!("{}", row.replacen("  1 ", &format!("{pair:>3} "), 1));
    Ok(values)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn private_memory_is_clean_and_dirty_pages() {
        let text = "Rss:     9000 kB\nShared_Clean:    100 kB\nPrivate_Clean:     24 kB\n\
                    Private_Dirty:   1000 kB\nSwap:   5 kB\n";
        assert_eq!(private_kib(text), 1024);
        assert_eq!(private_kib(""), 0);
    }
}
