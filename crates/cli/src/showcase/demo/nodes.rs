//! Runs the nodes of the demo as child processes. On Linux, the kernel kills them when this process
//! ends.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};

use connection::directory::DriverDirectory;
use consensus::Toggle;
use host::cluster_control::ClusterControl;
use os::clock;
use os::process::{bind_to_parent, terminate};
use runtime::Nanos;

use super::directories::DemoDirectories;
use super::script::MEMBERS;
use super::status::Status;

/// Number of ports that the demo chooses for a member: for ingress, consensus, log and archive.
const PORTS_PER_MEMBER: usize = 4;
/// Number of ports of all members.
pub(crate) const PORTS: usize = MEMBERS * PORTS_PER_MEMBER;
/// Id of the cluster that a node belongs to by default.
const CLUSTER_ID: i32 = 0;
/// How long nodes may take to end after SIGTERM before they are killed.
const SHUTDOWN_TIMEOUT: Nanos = Nanos::from_secs(5);
/// How many of the last output lines are shown when a node has ended unexpectedly.
const LAST_LINES: usize = 20;
/// Host of all members and of the client.
pub(crate) const HOST: &str = "127.0.0.1";

/// A node ended without being asked to.
#[derive(Debug, thiserror::Error)]
#[error("member {member} has ended unexpectedly, {status}; its last output:\n{last_output}")]
pub(crate) struct UnexpectedExit {
    member: usize,
    status: ExitStatus,
    last_output: String,
}

/// The nodes of the cluster. Dropping this value kills them.
pub(crate) struct Nodes {
    program: PathBuf,
    members: String,
    nodes: [Node; MEMBERS],
}

struct Node {
    id: usize,
    /// How many times the node was started.
    runs: usize,
    /// Directory of the node's driver. Each run has a new one, so that counters of an earlier run
    /// are not read.
    driver: PathBuf,
    /// Directory of the node's archive and cluster files.
    directory: PathBuf,
    /// File for the node's output.
    output: PathBuf,
    child: Option<Child>,
    counters: Option<DriverDirectory>,
}

impl Nodes {
    /// Creates the nodes without starting them.
    pub(crate) fn new(program: PathBuf, directories: &DemoDirectories, ports: &[u16]) -> Self {
        let nodes = std::array::from_fn(|id| Node {
            id,
            runs: 0,
            driver: PathBuf::new(),
            directory: directories.member(id),
            output: directories.output(id),
            child: None,
            counters: None,
        });
        Self { program, members: members_option(ports), nodes }
    }

    /// Starts a node, which must not be running. Call this from the main thread: if another thread
    /// starts the node, the kernel kills the node when that thread ends.
    pub(crate) fn start(&mut self, id: usize, directories: &DemoDirectories) -> io::Result<()> {
        let node = &mut self.nodes[id];
        node.runs += 1;
        node.driver = directories.driver(&format!("{id}-{}", node.runs));
        let output = File::options().create(true).append(true).open(&node.output)?;
        let mut command = Command::new(&self.program);
        command.args(["node", "--service", "exchange", "--members", &self.members]);
        command.args(["--time-unit", "ns"]);
        command.arg("--member-id").arg(id.to_string());
        command.arg("--directory").arg(&node.directory).arg("--aeron-directory").arg(&node.driver);
        command.stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output);
        bind_to_parent(&mut command);
        // With its own process group, the node gets no SIGINT when the user presses Ctrl-C. This
        // process gets the signal, and ends the node.
        std::os::unix::process::CommandExt::process_group(&mut command, 0);
        node.child = Some(command.spawn()?);
        Ok(())
    }

    /// Sends SIGKILL to a node.
    pub(crate) fn kill(&mut self, id: usize) -> io::Result<()> {
        self.nodes[id].kill()
    }

    /// Process id of a node; `None` if it does not run.
    pub(crate) fn process_id(&self, id: usize) -> Option<u32> {
        self.nodes[id].child.as_ref().map(Child::id)
    }

    /// State of a node, read from its counters; `None` if the node does not run, or its driver has
    /// not created the counters yet.
    pub(crate) fn status(&mut self, id: usize) -> Option<Status> {
        self.nodes[id].counters().map(Status::read)
    }

    /// Asks member `id`, the leader, for a snapshot. Returns whether the member has accepted the
    /// request. Only a leader that executes no other request accepts it.
    pub(crate) fn request_snapshot(&mut self, id: usize) -> bool {
        let control = ClusterControl::open(&self.nodes[id].driver, CLUSTER_ID);
        control.and_then(|control| control.ask(Toggle::Snapshot, clock::now())).is_ok()
    }

    /// Checks whether a node has ended by itself. Returns an error for the first such node, and
    /// does not report this node again.
    pub(crate) fn check(&mut self) -> Result<(), UnexpectedExit> {
        for node in &mut self.nodes {
            let Some(child) = &mut node.child else { continue };
            if let Ok(Some(status)) = child.try_wait() {
                node.child = None;
                let last_output = last_lines(&node.output);
                return Err(UnexpectedExit { member: node.id, status, last_output });
            }
        }
        Ok(())
    }

    /// Sends SIGTERM to all nodes and waits until they end. Kills the nodes that do not end in
    /// time, and returns their ids.
    pub(crate) fn end(&mut self) -> Vec<usize> {
        for node in &mut self.nodes {
            node.counters = None;
            if let Some(child) = &mut node.child {
                // If SIGTERM cannot be sent, the node is killed below.
                let _ = terminate(child);
            }
        }
        let deadline = clock::now().mono + SHUTDOWN_TIMEOUT;
        let mut killed = Vec::new();
        for node in &mut self.nodes {
            while node.is_running() && clock::now().mono < deadline {
                os::thread::sleep(Nanos::from_millis(5));
            }
            if node.is_running() {
                killed.push(node.id);
            }
            let _ = node.kill();
        }
        killed
    }
}

impl Node {
    fn is_running(&mut self) -> bool {
        self.child.as_mut().is_some_and(|child| matches!(child.try_wait(), Ok(None)))
    }

    fn kill(&mut self) -> io::Result<()> {
        self.counters = None;
        let Some(mut child) = self.child.take() else { return Ok(()) };
        child.kill()?;
        child.wait().map(drop)
    }

    /// The counters of the current run; `None` while there are none.
    fn counters(&mut self) -> Option<&DriverDirectory> {
        self.child.as_ref()?;
        if self.counters.is_none() {
            self.counters = DriverDirectory::open(&self.driver).ok();
        }
        self.counters.as_ref()
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        for node in &mut self.nodes {
            // If this fails, the kernel kills the node when this process ends.
            let _ = node.kill();
        }
    }
}

/// The value of `--members` for `coracle node`: the id and five endpoints of each member. The
/// fourth endpoint is for catch-up. It has port 0, so that the kernel chooses the port.
fn members_option(ports: &[u16]) -> String {
    let member = |(id, [ingress, consensus, log, archive]): (usize, &[u16; PORTS_PER_MEMBER])| {
        format!("{id},{HOST}:{ingress},{HOST}:{consensus},{HOST}:{log},{HOST}:0,{HOST}:{archive}")
    };
    let members: Vec<String> = ports.as_chunks().0.iter().enumerate().map(member).collect();
    members.join("|")
}

/// Ingress endpoints of all members, as the cluster client expects them: `0=HOST:PORT,1=...`.
pub(crate) fn ingress_endpoints(ports: &[u16]) -> String {
    let ingress_ports = ports.iter().step_by(PORTS_PER_MEMBER).enumerate();
    let endpoints: Vec<String> =
        ingress_ports.map(|(id, port)| format!("{id}={HOST}:{port}")).collect();
    endpoints.join(",")
}

/// The last lines of a node's output, indented.
fn last_lines(path: &Path) -> String {
    let Ok(bytes) = std::fs::read(path) else { return "  (nothing)".into() };
    let text = String::from_utf8_lossy(&bytes);
    let lines: Vec<&str> = text.lines().collect();
    let from = lines.len().saturating_sub(LAST_LINES);
    let shown: Vec<String> = lines[from..].iter().map(|line| format!("  {line}")).collect();
    if shown.is_empty() { "  (nothing)".into() } else { shown.join("\n") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unexpected_exit_is_reported_with_the_last_output() {
        let directories = DemoDirectories::create("nodes", false).unwrap();
        let ports: Vec<u16> = (20_000..20_012).collect();
        // Instead of a node, `echo` prints the arguments and exits.
        let mut nodes = Nodes::new("echo".into(), &directories, &ports);
        nodes.check().unwrap();
        nodes.start(1, &directories).unwrap();
        let message = loop {
            if let Err(ended) = nodes.check() {
                break ended.to_string();
            }
        };
        let beginning = "member 1 has ended unexpectedly, exit status: 0; ";
        assert!(message.starts_with(beginning), "{message}");
        assert!(message.contains("  node --service exchange --members 0,127.0.0.1:20000,"));
        assert!(message.contains("--member-id 1 --directory "), "{message}");
        assert_eq!((nodes.process_id(1), nodes.end()), (None, vec![]));
    }

    #[test]
    fn members_and_endpoints_have_the_format_that_nodes_and_clients_expect() {
        let ports: Vec<u16> = (1..=12).collect();
        let members = members_option(&ports);
        let first = "0,127.0.0.1:1,127.0.0.1:2,127.0.0.1:3,127.0.0.1:0,127.0.0.1:4|1,127.0.0.1:5,";
        assert!(members.starts_with(first), "{members}");
        assert_eq!(members.split('|').count(), 3);
        assert_eq!(ingress_endpoints(&ports), "0=127.0.0.1:1,1=127.0.0.1:5,2=127.0.0.1:9");
    }
}
