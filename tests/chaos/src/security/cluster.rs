//! Three processes of `coracle node` in their namespaces, run as an operator would.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

use cluster::retention::counters::SnapshotCounter;
use connection::directory::DriverDirectory;
use coracle::monitor::{Observer, Status};
use runtime::Nanos;
use wire::counters::CounterTypeId;

use super::{Outcome, ensure};
use crate::network::namespace;

pub(super) const HOSTS: &str = "10.200.0.1,10.200.0.2,10.200.0.3";

pub(super) fn until(awaited: &str, mut condition: impl FnMut() -> bool) -> Outcome {
    let deadline = os::clock::now_mono() + Nanos::from_secs(60);
    while !condition() {
        ensure(os::clock::now_mono() < deadline, format_args!("timed out: {awaited}"))?;
        os::thread::sleep(Nanos::from_millis(50));
    }
    Ok(())
}

pub(super) struct Cluster {
    program: PathBuf,
    /// The working directory of all commands.
    directory: PathBuf,
    /// `ID` stands for the member id.
    flags: String,
    nodes: [Option<Child>; 3],
}

impl Cluster {
    pub(super) fn new(program: &Path) -> Outcome<Self> {
        let directory =
            std::env::temp_dir().join(format!("coracle-security-{}", std::process::id()));
        fs::create_dir(&directory)?;
        let (flags, nodes) = Default::default();
        Ok(Self { program: program.canonicalize()?, directory, flags, nodes })
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.directory.join(name)
    }

    /// Runs a command of `coracle`, and returns its output.
    pub(super) fn tool(&self, line: &str) -> Outcome<String> {
        let output = Command::new(&self.program)
            .current_dir(&self.directory)
            .args(line.split_whitespace())
            .output()?;
        let text = String::from_utf8([output.stdout, output.stderr].concat())?;
        ensure(output.status.success(), format_args!("coracle {line}: {text}")).map(|()| text)
    }

    pub(super) fn remotely(&self, command: &str, expected: &str) -> Outcome {
        let text = self.tool(&format!("{command} --key-file keys/a-operator.key {HOSTS}"))?;
        ensure(text.contains(expected), format_args!("{command}: expected {expected}: {text}"))
    }

    fn start(&mut self, id: usize) -> Outcome {
        // Short segments and one snapshot let a join begin at a snapshot.
        let line = format!(
            "node --hosts {HOSTS} --member-id ID --directory nodeID --term-length 1m \
             --aeron-directory /dev/shm/ID --keep-snapshots 1 {}",
            self.flags
        );
        let log =
            File::options().create(true).append(true).open(self.path(&format!("{id}.log")))?;
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &namespace(id)]).arg(&self.program);
        command.args(line.replace("ID", &id.to_string()).split_whitespace());
        os::process::bind_to_parent(
            command.current_dir(&self.directory).stdout(log.try_clone()?).stderr(log),
        );
        self.nodes[id] = Some(command.spawn()?);
        Ok(())
    }

    fn stop(&mut self, id: usize) -> Outcome {
        let mut node = self.nodes[id].take().ok_or("the node does not run")?;
        os::process::terminate(&mut node)?;
        ensure(node.wait()?.success(), format_args!("member {id} has failed"))
    }

    pub(super) fn start_all(&mut self, flags: &str) -> Outcome {
        self.flags = flags.to_string();
        (0..3).try_for_each(|id| self.start(id))?;
        self.leader().map(drop)
    }

    pub(super) fn restart_all(&mut self, flags: &str) -> Outcome {
        self.flags = flags.to_string();
        for id in 0..3 {
            self.stop(id).and_then(|()| self.start(id))?;
            self.leader()?;
        }
        Ok(())
    }

    /// Gives a follower an empty disk, once the others have purged their logs.
    pub(super) fn rejoin(&mut self, id: usize) -> Outcome {
        let has_purged = |id| self.counter(id, SnapshotCounter::LogStart.type_id()) > 0;
        until("the purges", || (0..3).all(has_purged))?;
        self.stop(id)?;
        fs::remove_dir_all(self.path(&format!("node{id}")))?;
        self.start(id)?;
        self.leader().map(drop)
    }

    pub(super) fn status(&self, id: usize) -> Status {
        Observer::at_path(&self.path(&format!("node{id}")), None).status(os::clock::now())
    }

    /// Waits until all members are ready.
    pub(super) fn leader(&self) -> Outcome<usize> {
        let mut leader = None;
        until("all members", || {
            let all = [0, 1, 2].map(|id| self.status(id));
            leader = all.iter().position(|it| it.consensus().is_some_and(|it| it.is_leader));
            leader.is_some() && all.iter().all(|it| it.is_ready)
        })?;
        Ok(leader.unwrap_or_default())
    }

    pub(super) fn counter(&self, id: usize, type_id: CounterTypeId) -> i64 {
        let Ok(driver) = DriverDirectory::open(&self.path(&format!("/dev/shm/{id}"))) else {
            return 0;
        };
        let records = driver.counters().records().filter(|it| it.type_id == type_id);
        records.max_by_key(|it| it.registration_id).map_or(0, |it| it.value)
    }

    pub(super) fn check_executed(&self, sent: u64) -> Outcome {
        let executed = |id| self.counter(id, CounterTypeId(node::echo::GAUGE_TYPE));
        until(&format!("{sent} executions"), || {
            (0..3).all(|id| executed(id) == sent.cast_signed())
        })?;
        println!("  all {sent} messages were answered, and executed once by each member");
        Ok(())
    }

    pub(super) fn private_kib(&self, id: usize) -> Outcome<i64> {
        let process = self.nodes[id].as_ref().ok_or("the node does not run")?.id();
        let status = fs::read_to_string(format!("/proc/{process}/status"))?;
        let mut words = status.split_whitespace().skip_while(|it| *it != "RssAnon:");
        Ok(words.nth(1).ok_or("the node has ended")?.parse()?)
    }

    pub(super) fn output(&self) -> String {
        (0..3).flat_map(|id| fs::read_to_string(self.path(&format!("{id}.log")))).collect()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for node in self.nodes.iter_mut().flatten() {
            let _ = node.kill().and_then(|()| node.wait());
        }
        let _ = fs::remove_dir_all(&self.directory);
    }
}
