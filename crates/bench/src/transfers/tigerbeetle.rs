//! The ledger in TigerBeetle: three replicas on loopback, and its own benchmark as the client.
//!
//! That benchmark has no time limit. So it gets more transfers than it can make, and this module
//! counts the lines that it prints for its batches.

use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

use runtime::Nanos;

use super::{Load, RIVAL_WARM_UP, output};
use crate::cpu::{self, Sample};
use crate::pairs::BenchConfig;
use crate::report::Run;
use crate::{Failure, latency};

/// For the start of the replicas, and the opening of all accounts.
const START_TIMEOUT: Nanos = Nanos::from_secs(600);
const CLIENT_LOG: &str = "client.log";

/// Dropping this ends the processes, and removes their files.
struct Processes<'a> {
    program: &'a Path,
    directory: PathBuf,
    /// Each with the name of its log.
    children: Vec<(Child, String)>,
}

/// Measures one run on new replicas.
pub(super) fn measure(
    config: &BenchConfig,
    load: &Load,
    accounts: u32,
    program: &Path,
) -> Result<Run, Failure> {
    let directory = config.disk.join("tigerbeetle");
    fs::create_dir(&directory)?;
    let mut processes = Processes { program, directory, children: Vec::new() };
    processes.start(load, accounts)?;
    let end = os::clock::now_mono() + START_TIMEOUT;
    while processes.batch_millis()?.is_empty() {
        if os::clock::now_mono() > end {
            return Err("TigerBeetle has made no transfer in ten minutes".into());
        }
        os::thread::sleep(Nanos::from_millis(100));
    }
    let mut sample_after = |span| {
        os::thread::sleep(span);
        Ok::<_, Failure>((
            os::clock::now_mono(),
            processes.batch_millis()?,
            Sample::take(cpu::family()?)?,
        ))
    };
    let (start, earlier, before) = sample_after(config.warm_up.unwrap_or(RIVAL_WARM_UP))?;
    let (end, all, after) = sample_after(config.duration)?;
    let mut times = latency::histogram()?;
    // It prints whole milliseconds, rounded down.
    all[earlier.len()..].iter().try_for_each(|it| times.record(it * 1_000_000 + 500_000))?;
    let transfers = times.len() * u64::from(load.requests.1);
    Ok(super::row(transfers as f64 * 1e9 / (end - start).0 as f64, &times, after.since(&before)))
}

impl Processes<'_> {
    fn start(&mut self, load: &Load, accounts: u32) -> Result<(), Failure> {
        let free = [(); 3].map(|()| TcpListener::bind("127.0.0.1:0"));
        let addresses = free.into_iter().map(|it| Ok(it?.local_addr()?.to_string()));
        let addresses = addresses.collect::<Result<Vec<_>, Failure>>()?.join(",");
        let addresses = format!("--addresses={addresses}");
        for id in ["0", "1", "2"] {
            let flags = ["--cluster=0", "--replica-count=3", &format!("--replica={id}"), id];
            output(self.command("format").args(flags))?;
            self.spawn("start", &[&addresses, "--cache-grid=1GiB", id], &format!("{id}.log"))?;
        }
        let (clients, transfers) = load.requests;
        let flags = [
            addresses.as_str(),
            &format!("--account-count={accounts}"),
            &format!("--clients={clients}"),
            &format!("--transfer-batch-count={transfers}"),
            if load.is_keyed { "--id-order=random" } else { "--id-order=sequential" },
            "--transfer-count=1000000000000",
            // The other ledgers keep no earlier balances either.
            "--no-history",
            "--print-batch-timings",
        ];
        self.spawn("benchmark", &flags, CLIENT_LOG)
    }

    fn command(&self, name: &str) -> Command {
        let mut command = Command::new(self.program);
        command.current_dir(&self.directory).arg(name);
        command
    }

    fn spawn(&mut self, name: &str, flags: &[&str], log: &str) -> Result<(), Failure> {
        let (mut command, file) = (self.command(name), fs::File::create(self.directory.join(log))?);
        command.args(flags).stdout(file.try_clone()?).stderr(file);
        os::process::bind_to_parent(&mut command);
        self.children.push((command.spawn()?, log.to_string()));
        Ok(())
    }

    /// The time of each batch so far. Fails if a process has ended, as the client does when a
    /// transfer is refused.
    fn batch_millis(&mut self) -> Result<Vec<u64>, Failure> {
        for (child, log) in &mut self.children {
            if let Some(status) = child.try_wait()? {
                let text = fs::read_to_string(self.directory.join(log))?;
                let lines: Vec<_> = text.lines().collect();
                let last = lines[lines.len().saturating_sub(10)..].join("\n");
                return Err(format!("TigerBeetle has ended, with {status}: {last}").into());
            }
        }
        Ok(fs::read_to_string(self.directory.join(CLIENT_LOG))?
            .lines()
            .filter_map(millis)
            .collect())
    }
}

fn millis(line: &str) -> Option<u64> {
    line.split_once(" tx in ")?.1.strip_suffix(" ms")?.parse().ok()
}

impl Drop for Processes<'_> {
    fn drop(&mut self) {
        for (child, _) in self.children.iter_mut().rev() {
            let _ = child.kill().and_then(|()| child.wait());
        }
        let _ = fs::remove_dir_all(&self.directory);
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_a_whole_line_of_a_batch_counts() {
        let lines =
            ["info(benchmark): batch 7: 1000 tx in 12 ms", "batch 8: 1000 tx in 1", "seed = 42"];
        assert_eq!(lines.map(super::millis), [Some(12), None, None]);
    }
}
