//! Runs the nodes as child processes, and reads their state from their counters. The kernel kills
//! the nodes when this process ends.

use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use cluster::counters::Gauge;
use connection::directory::DriverDirectory;
use consensus::{ElectionState, ModuleState, Role};
use node::echo;
use order_book::service::{GAUGE_TYPE, GAUGES};
use os::clock;
use os::process::bind_to_parent;
use runtime::Nanos;

use crate::machine::{Machine, remove_clock_files};
use crate::member::Part;
use crate::network::{address, host_name, namespace, run};
use crate::operator::Operator;

/// The UDP ports on which each member receives.
pub(crate) const INGRESS_PORT: u16 = 20_110;
pub(crate) const CONSENSUS_PORT: u16 = 20_220;
pub(crate) const LOG_PORT: u16 = 20_330;
pub(crate) const ARCHIVE_PORT: u16 = 20_440;
/// The TCP port of a member's monitor.
pub(crate) const MONITOR_PORT: u16 = 9_880;

/// The kind of a cluster.
#[derive(Clone, Debug)]
pub(crate) struct Setup {
    /// The `coracle` program.
    pub(crate) program: PathBuf,
    pub(crate) service: Service,
    pub(crate) member_count: usize,
    /// Whether the output and the disks of the nodes are kept at the end.
    pub(crate) keep: bool,
}

impl Setup {
    /// The ingress endpoints of all members, as addresses.
    pub(crate) fn endpoints(&self) -> String {
        let endpoint = |id| format!("{id}={}:{INGRESS_PORT}", address(id));
        (0..self.member_count).map(endpoint).collect::<Vec<_>>().join(",")
    }

    /// The keys of a configuration file that are equal for all members.
    fn common_keys(&self) -> String {
        let is_delayed = self.service == Service::DelayedEcho;
        let member = |id: usize| {
            let host = if is_delayed { host_name(id) } else { address(id).to_string() };
            // Port 0: the port for catch-up is chosen at run time.
            let ports = [INGRESS_PORT, CONSENSUS_PORT, LOG_PORT, 0, ARCHIVE_PORT];
            format!("{id},{}", ports.map(|port| format!("{host}:{port}")).join(","))
        };
        let members = (0..self.member_count).map(member).collect::<Vec<_>>().join("|");
        let mut keys = format!(
            "members = {members:?}\nkeep_snapshots = 2\nsnapshot_by = \"follower\"\n\
             snapshot_log_length = {:?}\n",
            self.service.snapshot_log_length()
        );
        if !is_delayed {
            keys += &format!("service = {:?}\nterm_length = \"1m\"\n", self.service.name());
        }
        keys
    }
}

/// The service that the nodes run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Service {
    /// An order book. Commands are short, and the answers depend on their order.
    OrderBook,
    /// An echo service, which returns messages of every length.
    Echo,
    /// An echo service in a process of [`crate::member`]. The members are listed by name, and have
    /// the default lengths of terms.
    DelayedEcho,
}

impl Service {
    /// The name in reports, and the key `service` for `coracle node`.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::OrderBook => "order-book",
            Self::Echo => "echo",
            Self::DelayedEcho => "delayed-echo",
        }
    }

    /// The key `snapshot_log_length`: the members take a snapshot each time the log has grown by
    /// this length. Under full load that takes a few seconds. So a member that was down for some
    /// seconds may need a part of the log that the other members have already purged.
    const fn snapshot_log_length(self) -> &'static str {
        match self {
            Self::OrderBook => "1m",
            Self::Echo | Self::DelayedEcho => "16m",
        }
    }
}

/// State of a member, read from its counters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Status {
    role: i64,
    module_state: i64,
    election_state: i64,
    /// The leadership term id.
    pub(crate) term: i64,
    /// Hash of the order book, or number of echoed messages; `None` until the service has started.
    pub(crate) hash: Option<i64>,
    /// Number of executed commands or echoed messages.
    pub(crate) executed: i64,
    /// Number of commands that were executed twice, as counted by the order book; 0 for the echo
    /// service.
    pub(crate) executed_twice: i64,
    /// Position up to which the order book has executed the log. The echo service has no such
    /// counter, so for it this field is the number of echoed messages.
    pub(crate) position: i64,
}

impl Status {
    fn read(directory: &DriverDirectory) -> Self {
        let mut status = Self::default();
        for record in directory.counters().records() {
            let (type_id, value) = (record.type_id, record.value);
            if type_id.0 == echo::GAUGE_TYPE {
                (status.hash, status.executed, status.position) = (Some(value), value, value);
                continue;
            }
            // The numbers are indexes into `GAUGES`.
            match usize::try_from(type_id.0 - GAUGE_TYPE).ok().filter(|at| *at < GAUGES.len()) {
                Some(0) => status.hash = Some(value),
                Some(1) => status.executed = value,
                Some(2) => status.executed_twice = value,
                Some(7) => status.position = value,
                Some(_) => {}
                None => match Gauge::ALL.into_iter().find(|gauge| gauge.type_id() == type_id) {
                    Some(Gauge::ModuleState) => status.module_state = value,
                    Some(Gauge::NodeRole) => status.role = value,
                    Some(Gauge::ElectionState) => status.election_state = value,
                    Some(Gauge::LeadershipTermId) => status.term = value,
                    Some(_) | None => {}
                },
            }
        }
        status
    }

    /// Whether the member takes part in the cluster: its consensus module is active, no election is
    /// in progress, and its service runs.
    pub(crate) fn is_active(&self) -> bool {
        self.module_state == ModuleState::Active as i64
            && self.election_state == ElectionState::Closed as i64
            && self.hash.is_some()
    }

    /// Whether the member is leader, with no election in progress.
    pub(crate) fn is_leading(&self) -> bool {
        self.is_active() && self.role == Role::Leader as i64
    }
}

struct Node {
    machine: Machine,
    /// How many times the node was started. Each process has its own driver directory.
    start_count: usize,
    /// Until this time the process may exit by itself without failing the test, because a fault was
    /// injected.
    exit_allowed_until: Nanos,
    /// Whether the process has received SIGTERM, and has not ended yet.
    is_terminating: bool,
    /// `None` while the node does not run.
    child: Option<Child>,
    /// Driver directory of the last process.
    driver_directory: PathBuf,
    /// The opened driver directory, from which the state is read.
    counters: Option<DriverDirectory>,
}

impl Node {
    /// Removes the driver directory of the last process, which has ended. This frees space in the
    /// member's limited shared memory: the next process uses a new directory.
    fn remove_driver_directory(&mut self) {
        (self.counters, self.is_terminating) = (None, false);
        // The process may have ended before it created the directory.
        let _ = std::fs::remove_dir_all(&self.driver_directory);
    }
}

/// How long after a fault a node may end by itself.
const EXIT_ALLOWED_FOR: Nanos = Nanos::from_secs(10);

/// The nodes of the cluster. Dropping this kills their processes.
pub(crate) struct Nodes {
    setup: Setup,
    disk: PathBuf,
    nodes: Vec<Node>,
    operator: Operator,
    /// How many times a node ended by itself because of a fault.
    pub(crate) fault_exits: u64,
}

impl Nodes {
    /// Creates the resources of all nodes, without starting the nodes. Each node gets a directory
    /// below `disk` and one below `memory`.
    ///
    /// # Errors
    /// The resources of a node cannot be created.
    pub(crate) fn new(setup: &Setup, disk: &Path, memory: &Path) -> Result<Self, String> {
        let node = |id| {
            let name = format!("member-{id}");
            let machine = Machine::create(disk.join(&name), memory.join(name), setup.keep)?;
            let (driver_directory, exit_allowed_until) = (PathBuf::new(), Nanos(0));
            Ok(Node {
                machine,
                start_count: 0,
                exit_allowed_until,
                is_terminating: false,
                child: None,
                driver_directory,
                counters: None,
            })
        };
        Ok(Self {
            setup: setup.clone(),
            disk: disk.to_path_buf(),
            nodes: (0..setup.member_count).map(node).collect::<Result<_, String>>()?,
            operator: Operator::default(),
            fault_exits: 0,
        })
    }

    /// The ids of all members.
    pub(crate) const fn ids(&self) -> std::ops::Range<usize> {
        0..self.setup.member_count
    }

    /// Disk, shared memory and clock of a member.
    pub(crate) fn machine(&self, id: usize) -> &Machine {
        &self.nodes[id].machine
    }

    /// Called for a fault that may make a member exit by itself. An exit in the next 10 seconds
    /// then does not fail the test.
    pub(crate) fn allow_exit(&mut self, id: usize) {
        self.nodes[id].exit_allowed_until = clock::now().mono + EXIT_ALLOWED_FOR;
    }

    /// Starts all nodes that are not running.
    ///
    /// # Errors
    /// A process or its output file cannot be created.
    pub(crate) fn start_stopped_nodes(&mut self) -> Result<(), String> {
        let stopped = self.ids().filter(|id| !self.is_running(*id)).collect::<Vec<_>>();
        stopped.into_iter().try_for_each(|id| self.start(id))
    }

    /// Starts a node. Call this from the main thread: see [`bind_to_parent`].
    ///
    /// # Errors
    /// The process or its output file cannot be created.
    pub(crate) fn start(&mut self, id: usize) -> Result<(), String> {
        let node = &mut self.nodes[id];
        node.start_count += 1;
        node.driver_directory = node.machine.memory.join(format!("driver-{}", node.start_count));
        let output = self.disk.join(format!("member-{id}.txt"));
        let output = File::options().create(true).append(true).open(output);
        let output = output.map_err(|error| error.to_string())?;
        let errors = output.try_clone().map_err(|error| error.to_string())?;
        let file = self.disk.join(format!("member-{id}.toml"));
        let keys = format!(
            "{}member_id = {id}\ndirectory = {:?}\naeron_directory = {:?}\nencryption = 'off'\n",
            self.setup.common_keys(),
            node.machine.disk.join("node"),
            node.driver_directory
        );
        std::fs::write(&file, keys).map_err(|error| error.to_string())?;
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &namespace(id)]);
        if self.setup.service == Service::DelayedEcho {
            // This path leads to the running program, even if a build has replaced its file.
            command.arg(format!("/proc/{}/exe", std::process::id())).arg("member");
        } else {
            command.arg(&self.setup.program).args(["node", "--config"]);
        }
        command.arg(file).stdin(Stdio::piped()).stdout(output).stderr(errors);
        node.machine.use_clock(&mut command);
        bind_to_parent(&mut command);
        node.child = Some(command.spawn().map_err(|error| error.to_string())?);
        Ok(())
    }

    /// Sets how long each call of a part takes, in a node with [`Service::DelayedEcho`]. The delay
    /// ends with the process.
    pub(crate) fn set_delay(&mut self, id: usize, part: Part, delay: Nanos) {
        if let Some(input) = self.nodes[id].child.as_mut().and_then(|it| it.stdin.as_mut()) {
            // The write fails only if the process has ended, which `check` reports.
            let _ = input.write_all(part.command(delay).as_bytes());
        }
    }

    /// Sends SIGKILL to a node.
    ///
    /// # Errors
    /// The process cannot be killed.
    pub(crate) fn kill(&mut self, id: usize) -> Result<(), String> {
        let node = &mut self.nodes[id];
        let Some(mut child) = node.child.take() else { return Ok(()) };
        child.kill().and_then(|()| child.wait()).map_err(|error| error.to_string())?;
        remove_clock_files(child.id());
        node.remove_driver_directory();
        Ok(())
    }

    /// Sends SIGTERM to a node. Does nothing if the node has no counters yet, or has already
    /// received SIGTERM.
    ///
    /// # Errors
    /// The signal cannot be sent.
    pub(crate) fn terminate(&mut self, id: usize) -> Result<(), String> {
        let node = &mut self.nodes[id];
        // A node that has no counters yet may not have installed its signal handler either.
        let child = node.child.as_ref().filter(|_| node.counters.is_some() && !node.is_terminating);
        let Some(child) = child else { return Ok(()) };
        node.is_terminating = true;
        run(&["kill", "-TERM", &child.id().to_string()])
    }

    /// Whether a node has received SIGTERM, and has not ended yet.
    pub(crate) fn is_terminating(&self, id: usize) -> bool {
        self.nodes[id].is_terminating
    }

    /// Kills a node, and removes all of its durable files.
    ///
    /// # Errors
    /// The process cannot be killed, or a file cannot be removed.
    pub(crate) fn replace_disk(&mut self, id: usize) -> Result<(), String> {
        self.kill(id)?;
        let directory = self.nodes[id].machine.disk.join("node");
        std::fs::remove_dir_all(directory).map_err(|error| error.to_string())
    }

    /// Sends SIGSTOP to a node if `is_frozen` is set, otherwise SIGCONT. Does nothing if the node
    /// does not run.
    ///
    /// # Errors
    /// The signal cannot be sent.
    pub(crate) fn freeze(&mut self, id: usize, is_frozen: bool) -> Result<(), String> {
        let Some(child) = &self.nodes[id].child else { return Ok(()) };
        let signal = if is_frozen { "-STOP" } else { "-CONT" };
        run(&["kill", signal, &child.id().to_string()])
    }

    /// Whether a node runs. A node that has ended by itself counts as running until the next
    /// [`Nodes::check`].
    pub(crate) fn is_running(&self, id: usize) -> bool {
        self.nodes[id].child.is_some()
    }

    /// Whether a node runs although the directory of its driver does not exist. This also holds for
    /// a node that has just started, until it creates the directory.
    pub(crate) fn runs_without_driver_directory(&self, id: usize) -> bool {
        self.is_running(id) && !self.nodes[id].driver_directory.exists()
    }

    /// The state of a node; `None` if it does not run, or has no driver directory yet.
    pub(crate) fn status(&mut self, id: usize) -> Option<Status> {
        let node = &mut self.nodes[id];
        node.child.as_ref()?;
        if node.counters.is_none() {
            node.counters = DriverDirectory::open(&node.driver_directory).ok();
        }
        node.counters.as_ref().map(Status::read)
    }

    /// Starts a subcommand of the `coracle` program for a member, and does not wait for the command
    /// to end.
    ///
    /// # Errors
    /// The process cannot be created.
    pub(crate) fn run_command(&mut self, id: usize, arguments: &[&str]) -> Result<(), String> {
        self.operator.run(&self.setup.program, arguments, &self.nodes[id].driver_directory)
    }

    /// Everything that a node has printed.
    pub(crate) fn output(&self, id: usize) -> String {
        let output = std::fs::read(self.disk.join(format!("member-{id}.txt")));
        String::from_utf8_lossy(&output.unwrap_or_default()).into()
    }

    /// Checks that no node has ended by itself, except because of a fault or after SIGTERM.
    ///
    /// # Errors
    /// A node was ended by a signal, ended without an error message, or ended although no recent
    /// fault can be the cause. The error contains the last output of the node.
    pub(crate) fn check(&mut self) -> Result<(), String> {
        for (id, node) in self.nodes.iter_mut().enumerate() {
            let Some(child) = &mut node.child else { continue };
            if let Ok(Some(status)) = child.try_wait() {
                remove_clock_files(child.id());
                node.child = None;
                if node.is_terminating && status.success() {
                    node.remove_driver_directory();
                    continue;
                }
                let path = self.disk.join(format!("member-{id}.txt"));
                let output = std::fs::read(path).unwrap_or_default();
                let output = String::from_utf8_lossy(&output);
                let lines: Vec<&str> = output.lines().collect();
                let last_lines = lines[lines.len().saturating_sub(20)..].join("\n  ");
                let has_error_message =
                    lines.last().is_some_and(|line| line.starts_with("coracle: "));
                if clock::now().mono < node.exit_allowed_until
                    && status.code().is_some()
                    && has_error_message
                {
                    node.remove_driver_directory();
                    self.fault_exits += 1;
                    println!("  member {id}: {}", lines.last().unwrap_or(&""));
                    continue;
                }
                return Err(format!(
                    "member {id} has ended unexpectedly, {status}:\n  {last_lines}"
                ));
            }
        }
        self.operator.check()
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        for id in 0..self.nodes.len() {
            let _ = self.kill(id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_ends_because_of_a_fault_leaves_no_driver_directory() {
        let base = std::env::temp_dir().join(format!("coracle-nodes-{}", std::process::id()));
        let machine = Machine::without_mounts(&base, false);
        let driver_directory = machine.memory.join("driver-1");
        std::fs::create_dir_all(&driver_directory).unwrap();
        std::fs::write(base.join("member-0.txt"), "coracle: the disk is full\n").unwrap();
        let mut child = Command::new("false").spawn().unwrap();
        child.wait().unwrap();
        let node = Node {
            machine,
            start_count: 1,
            exit_allowed_until: Nanos(i64::MAX),
            is_terminating: false,
            child: Some(child),
            driver_directory: driver_directory.clone(),
            counters: None,
        };
        let mut nodes = Nodes {
            setup: Setup {
                program: PathBuf::new(),
                service: Service::Echo,
                member_count: 1,
                keep: false,
            },
            disk: base.clone(),
            nodes: vec![node],
            operator: Operator::default(),
            fault_exits: 0,
        };
        nodes.check().unwrap();
        assert_eq!((nodes.fault_exits, driver_directory.exists()), (1, false));
        drop(nodes);
        std::fs::remove_dir_all(base).unwrap();
    }
}
