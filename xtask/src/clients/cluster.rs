//! [`Cluster`]: three processes of `coracle node` on this host, with the service `echo`.

// This program waits for real processes, and probes real ports.
#![allow(clippy::disallowed_methods, clippy::disallowed_types)]

use std::collections::BTreeMap;
use std::fs::File;
use std::net::UdpSocket;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use super::{Process, output_of};

const MEMBERS: u16 = 3;
/// How long the cluster may take to reach an expected state, also on a busy machine.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// The label of the counter in which the service counts the messages that it has executed.
const EXECUTED: &str = "echo: messages";

pub(super) struct Cluster {
    program: PathBuf,
    directory: PathBuf,
    base_port: u16,
    /// The members that run, by id.
    nodes: BTreeMap<u16, Process>,
}

impl Cluster {
    pub(super) fn start(program: &Path) -> Result<Self, String> {
        let directory = std::env::temp_dir().join(format!("coracle-check-{}", std::process::id()));
        std::fs::create_dir_all(&directory).map_err(|error| error.to_string())?;
        let (program, base_port) = (program.to_path_buf(), free_base_port()?);
        let mut cluster = Self { program, directory, base_port, nodes: BTreeMap::new() };
        for id in 0..MEMBERS {
            let log = File::create(cluster.log(id)).map_err(|error| error.to_string())?;
            let mut node = Command::new(&cluster.program);
            node.args(["node", "--hosts", "127.0.0.1,127.0.0.1,127.0.0.1", "--term-length", "1m"]);
            node.args(["--member-id", &id.to_string(), "--base-port", &base_port.to_string()]);
            node.arg("--directory").arg(cluster.directory.join(format!("member{id}")));
            node.arg("--aeron-directory").arg(cluster.driver_directory(id));
            cluster.nodes.insert(id, Process::start(node.stdout(Stdio::null()).stderr(log))?);
        }
        Ok(cluster)
    }

    /// The ingress endpoints, as a client takes them.
    pub(super) fn members(&self) -> String {
        let endpoint = |id| format!("127.0.0.1:{}", self.base_port + 100 * id + 2);
        (0..MEMBERS).map(endpoint).collect::<Vec<_>>().join(",")
    }

    /// A command for a client. `AERON_DIR` names a directory without a driver, so the client starts
    /// an embedded driver.
    pub(super) fn client(&self, program: &Path) -> Command {
        let mut command = Command::new(program);
        command.env("AERON_DIR", self.directory.join("no-driver"));
        command
    }

    /// Returns the id of the leader.
    pub(super) fn wait_for_leader(&self) -> Result<u16, String> {
        let is_leader = |id: &u16| {
            let is_role = |line: &str| line.starts_with("role") && line.contains(" leader,");
            self.inspect("describe", *id).lines().any(is_role)
        };
        self.wait_for(|| {
            self.nodes.keys().copied().find(is_leader).ok_or_else(|| "no leader".into())
        })
    }

    pub(super) fn kill_leader(&mut self) -> Result<(), String> {
        let leader = self.wait_for_leader()?;
        self.nodes.remove(&leader);
        Ok(())
    }

    pub(super) fn executed_by_leader(&self) -> Result<u64, String> {
        let leader = self.wait_for_leader()?;
        self.executed(leader).ok_or_else(|| format!("the leader has no counter {EXECUTED:?}"))
    }

    /// Waits until each running member has executed exactly this many messages.
    pub(super) fn wait_until_executed(&self, expected: u64) -> Result<(), String> {
        self.wait_for(|| {
            let counts: Vec<_> = self.nodes.keys().map(|id| self.executed(*id)).collect();
            if counts.iter().all(|count| *count == Some(expected)) {
                return Ok(());
            }
            Err(format!("the members have executed {counts:?} messages, expected {expected}"))
        })
    }

    /// A line of `coracle stat` has the id of a counter, its value, and its label.
    fn executed(&self, id: u16) -> Option<u64> {
        let counters = self.inspect("stat", id);
        let (columns, _) = counters.lines().find_map(|line| line.split_once(EXECUTED))?;
        columns.split_whitespace().rev().find_map(|word| word.replace(',', "").parse().ok())
    }

    /// The output of a command of `coracle` for a member; empty while the member is starting.
    fn inspect(&self, command: &str, id: u16) -> String {
        let directory = self.directory.join(format!("member{id}"));
        output_of(Command::new(&self.program).arg(command).arg(directory)).unwrap_or_default()
    }

    /// Repeats `attempt` until it succeeds. The error includes the messages of the members.
    fn wait_for<T>(&self, attempt: impl Fn() -> Result<T, String>) -> Result<T, String> {
        let started = Instant::now();
        loop {
            match attempt() {
                Ok(value) => return Ok(value),
                Err(cause) if started.elapsed() > WAIT_MAX => {
                    let logs = (0..MEMBERS).flat_map(|id| std::fs::read_to_string(self.log(id)));
                    return Err(format!("{cause}\n{}", logs.collect::<String>()));
                }
                Err(_) => std::thread::sleep(Duration::from_millis(100)),
            }
        }
    }

    fn driver_directory(&self, id: u16) -> PathBuf {
        self.directory.join(format!("aeron{id}"))
    }

    fn log(&self, id: u16) -> PathBuf {
        self.directory.join(format!("member{id}.log"))
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.nodes.clear();
        let _ = std::fs::remove_dir_all(&self.directory);
    }
}

/// Finds a base port for which the ports of all members are free. Member `n` uses the four ports
/// after `base_port + 100 * n`.
fn free_base_port() -> Result<u16, String> {
    let ports_of =
        |base| (0..MEMBERS).flat_map(move |id| (1..=4).map(move |n| base + 100 * id + n));
    let is_free = |port| UdpSocket::bind(("127.0.0.1", port)).is_ok();
    let free = (26_500..26_600).step_by(10).find(|base| ports_of(*base).all(is_free));
    free.ok_or_else(|| "no free UDP ports from 26500 on".to_string())
}
