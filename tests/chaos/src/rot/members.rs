//! The three processes of a run, on loopback.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Child, Command};

use cluster::retention::counters::SnapshotCounter;
use coracle::ConnectOptions;
use coracle::cluster_control::ClusterControl;
use coracle::monitor::{Observer, Place, Status};
use runtime::Nanos;

use super::pieces::{self, Piece};
use super::{Client, Outcome, ensure};

/// This environment variable makes the program a member.
pub(super) const MEMBER_VARIABLE: &str = "CHAOS_ROT_MEMBER";
const HOSTS: [&str; 3] = ["127.0.0.1"; 3];
/// The limit of each wait, in seconds.
const PATIENCE: i64 = 30;
const POLL_INTERVAL: Nanos = Nanos::from_millis(5);
/// A failure shows so many lines of each member.
const OUTPUT_LINES: usize = 40;

pub(super) struct Members {
    directory: PathBuf,
    base_port: u16,
    is_purged: bool,
    keep: bool,
    processes: Vec<Child>,
}

impl Members {
    pub(super) fn new(seed: u64, base_port: u16, is_purged: bool, keep: bool) -> Outcome<Self> {
        let name = format!("coracle-rot-{}-{seed}", std::process::id());
        let directory = std::env::temp_dir().join(name);
        fs::create_dir(&directory)?;
        let this = Self { directory, base_port, is_purged, keep, processes: Vec::new() };
        for id in 0..HOSTS.len() {
            // Short segments let a short log be purged.
            let options = format!(
                "directory = 'node{id}'\naeron_directory = '/dev/shm/{base_port}-{id}'\n\
                 member_id = {id}\nhosts = {HOSTS:?}\nbase_port = {base_port}\n\
                 term_length = '1m'\n{}\n[properties]\n'aeron.archive.segment.file.length' = '1m'",
                if is_purged { "keep_snapshots = 1" } else { "" }
            );
            fs::write(this.directory.join(format!("{id}.toml")), options)?;
        }
        Ok(this)
    }

    fn nodes(&self) -> [PathBuf; 3] {
        [0, 1, 2].map(|id| self.directory.join(format!("node{id}")))
    }

    pub(super) fn start(&mut self) -> Outcome {
        for id in 0..HOSTS.len() {
            let output = File::create(self.directory.join(format!("{id}.log")))?;
            let mut command = Command::new(std::env::current_exe()?);
            command.current_dir(&self.directory).arg(format!("{id}.toml")).env(MEMBER_VARIABLE, "");
            os::process::bind_to_parent(command.stdout(output.try_clone()?).stderr(output));
            self.processes.push(command.spawn()?);
        }
        Ok(())
    }

    /// Ends all members at once.
    pub(super) fn end(&mut self, is_killed: bool) -> Outcome {
        self.check_running()?;
        let signal = if is_killed { Child::kill } else { os::process::terminate };
        self.processes.iter_mut().try_for_each(signal)?;
        let deadline = os::clock::now_mono() + Nanos::from_secs(PATIENCE);
        for (id, process) in self.processes.iter_mut().enumerate() {
            while process.try_wait()?.is_none() {
                ensure(os::clock::now_mono() < deadline, format_args!("member {id} does not end"))?;
                os::thread::sleep(POLL_INTERVAL);
            }
            ensure(process.wait()?.success() || is_killed, format_args!("member {id} has failed"))?;
        }
        self.processes.clear();
        Ok(())
    }

    /// Nothing starts a member again, so its end is a failure.
    fn check_running(&mut self) -> Outcome {
        for (id, process) in self.processes.iter_mut().enumerate() {
            ensure(process.try_wait()?.is_none(), format_args!("member {id} has ended"))?;
        }
        Ok(())
    }

    pub(super) fn until(&mut self, awaited: &str, mut condition: impl FnMut() -> bool) -> Outcome {
        let deadline = os::clock::now_mono() + Nanos::from_secs(PATIENCE);
        while !condition() {
            self.check_running()?;
            ensure(os::clock::now_mono() < deadline, format_args!("timed out: {awaited}"))?;
            os::thread::sleep(Nanos(POLL_INTERVAL.0 * 10));
        }
        Ok(())
    }

    /// Connects a new client, whose calls wait as long as this type does.
    pub(super) fn connect(&self) -> Outcome<Client> {
        let limit = format!("{PATIENCE}s");
        let options = ConnectOptions::new().base_port(self.base_port).set("timeout", &limit)?;
        Ok(Client::connect_with(&HOSTS.join(","), options.set("connect_timeout", &limit)?)?)
    }

    fn statuses(nodes: &[PathBuf; 3]) -> [Status; 3] {
        nodes.each_ref().map(|node| Observer::at_path(node, None).status(os::clock::now()))
    }

    pub(super) fn await_ready(&mut self) -> Outcome {
        let nodes = self.nodes();
        self.until("all members are ready", || Self::statuses(&nodes).iter().all(|it| it.is_ready))
    }

    fn control(node: &std::path::Path) -> Option<ClusterControl> {
        ClusterControl::open(&Place::find(node).ok()?.aeron_directory, 0).ok()
    }

    /// Returns once each member has it.
    pub(super) fn take_snapshot(&mut self) -> Outcome {
        let (nodes, mut taken) = (self.nodes(), None);
        let ask = |it: ClusterControl| it.snapshot_by_follower(Nanos::from_secs(PATIENCE)).ok();
        self.until("a snapshot", || {
            taken = nodes.iter().filter_map(|it| Self::control(it)).find_map(ask);
            taken.is_some()
        })?;
        let has_it = |node: &PathBuf| {
            let list = pieces::recording_log(node).map(|it| it.snapshots()).unwrap_or_default();
            list.iter().any(|it| Some(it.position) == taken)
        };
        self.until("the copies of a snapshot", || nodes.iter().all(has_it))
    }

    /// In a run with a purge: waits until only the last snapshot and the log around it are left.
    pub(super) fn await_purge(&mut self) -> Outcome {
        let (nodes, is_purged) = (self.nodes(), self.is_purged);
        let has_purged = |node: &PathBuf| {
            let value = |counter| Self::control(node)?.snapshot_counter(counter);
            value(SnapshotCounter::LogStart) > Some(0) && value(SnapshotCounter::Removed) > Some(0)
        };
        self.until("the purge", || !is_purged || nodes.iter().all(has_purged))
    }

    pub(super) fn pieces(&self) -> Outcome<Vec<Vec<Piece>>> {
        self.nodes().iter().map(|node| pieces::read(node)).collect()
    }

    /// The state of each member, and its last output.
    pub(super) fn output(&self) -> String {
        let describe = |(id, status): (usize, Status)| {
            let text = fs::read_to_string(self.directory.join(format!("{id}.log")));
            let lines: Vec<_> = text.as_deref().unwrap_or_default().lines().collect();
            let last = lines[lines.len().saturating_sub(OUTPUT_LINES)..].join("\n    ");
            format!("  member {id}: {}\n    {last}\n", status.problem.as_deref().unwrap_or("ready"))
        };
        Self::statuses(&self.nodes()).into_iter().enumerate().map(describe).collect()
    }
}

impl Drop for Members {
    fn drop(&mut self) {
        for process in &mut self.processes {
            let _ = process.kill().and_then(|()| process.wait());
        }
        if self.keep {
            println!("  kept: {}", self.directory.display());
        } else {
            let _ = fs::remove_dir_all(&self.directory);
        }
    }
}
