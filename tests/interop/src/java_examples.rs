//! Compiles the examples of docs/clients/aeron-java.md, and runs them with `coracle node`.

use std::io::{BufRead as _, BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use cluster::counters::Gauge;
use connection::directory::DriverDirectory;
use consensus::Toggle;
use coracle::cluster_control::ClusterControl;

use crate::driver_pair::text;
use crate::java::Java;
use crate::members;
use crate::transport::{coracle_program, port, ports, run_coracle};
use crate::{Test, TestContext, test};

pub(crate) const TESTS: &[Test] = &[
    test("java_example_client_loses_nothing_when_the_leader_is_killed", &[], numbered_client),
    test("java_example_service_continues_from_its_snapshot", &[], service_and_plain_client),
];

const HOST: &str = "127.0.0.1";

fn examples() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../examples/java")
}

/// Users of 0.1.0 have copied this client from the manual.
fn numbered_client(context: &TestContext) -> Result<String, String> {
    const COUNT: i64 = 2_000;
    let (mut members, mut endpoints) = (Vec::new(), Vec::new());
    for id in 0..3 {
        let [ingress, consensus, log, archive] = [(); 4].map(|()| format!("{HOST}:{}", port()));
        members.push(format!("{id},{ingress},{consensus},{log},{HOST}:0,{archive}"));
        endpoints.push(format!("{id}={ingress}"));
    }
    let start = |id| Node::start(context, id, &["--members", &members.join("|")]);
    let mut nodes = (0..3).map(start).collect::<Result<Vec<_>, _>>()?;
    wait_for_leader(&nodes)?;

    let mut command =
        client_command(&context.java, context, "NumberedClient", &endpoints.join(","));
    let mut client = Process::start(command.stdin(Stdio::piped()).stdout(Stdio::piped()))?;
    let mut input = client.0.stdin.take().ok_or("java has no input")?;
    let mut answers = BufReader::new(client.0.stdout.take().ok_or("java has no output")?).lines();
    // The second half of the lines is written only after the leader was killed, so that the client
    // cannot finish before that.
    (1..=COUNT / 2).try_for_each(|number| writeln!(input, "{number}")).map_err(text)?;
    for number in 1..=COUNT {
        let answer = answers.next().transpose().map_err(text)?;
        if answer != Some(number.to_string()) {
            return Err(format!("the answer to {number} is {answer:?}"));
        }
        if number == COUNT / 10 {
            drop(nodes.remove(wait_for_leader(&nodes)?));
            (COUNT / 2 + 1..=COUNT).try_for_each(|it| writeln!(input, "{it}")).map_err(text)?;
        }
    }
    drop(input);
    client.wait()?;
    let counts = || nodes.iter().map(Node::echo_count).collect::<Vec<_>>();
    members::wait_for([], "equal counts", || counts() == [Some(COUNT); 2])
        .map_err(|cause| format!("{cause}: executed {:?}, expected {COUNT}", counts()))?;
    Ok(format!("{COUNT} messages, each executed and answered once"))
}

fn service_and_plain_client(context: &TestContext) -> Result<String, String> {
    let java = context.java.with_sources(&examples(), &context.work.join("classes"))?;
    let base_port = ports(5);
    let options = ["--hosts", HOST, "--base-port", &base_port.to_string(), "--service", "none"];
    for expected in ["1 messages\n2 messages\n", "3 messages\n4 messages\n"] {
        let mut node = Node::start(context, 0, &options)?;
        let mut container = java.command();
        container.arg(format!("-Daeron.dir={}", node.driver_directory.display()));
        container.arg(format!("-Daeron.cluster.dir={}/cluster", node.directory.display()));
        container.arg("-Daeron.cluster.service.class.name=CounterService");
        container.arg("io.aeron.cluster.service.ClusteredServiceContainer");
        let mut service = Process::start(container.stdout(Stdio::null()))?;
        wait_for_leader(std::slice::from_ref(&node))?;

        let endpoint = format!("0={HOST}:{}", base_port + 2);
        let mut client = client_command(&java, context, "PlainClient", &endpoint);
        let output = client.args(["one", "two"]).output().map_err(text)?;
        if output.stdout != expected.as_bytes() {
            return Err(format!("expected {expected:?} from the client: {output:?}"));
        }
        run_coracle(&["shutdown", &node.directory.display().to_string()])?;
        node.process.wait()?;
        service.wait()?;
    }
    Ok("the count continues after a shutdown".to_string())
}

fn client_command(java: &Java, context: &TestContext, class: &str, endpoints: &str) -> Command {
    let mut command = java.command();
    // The embedded driver appends a random suffix to this name.
    command.arg(format!("-Daeron.dir={}", context.work.join("client").display()));
    command.args([class, endpoints, HOST]);
    command
}

/// Returns the index of the leader, once it is in service.
fn wait_for_leader(nodes: &[Node]) -> Result<usize, String> {
    let mut leader = None;
    members::wait_for([], "a leader", || {
        leader = nodes.iter().position(Node::is_leader_in_service);
        leader.is_some()
    })?;
    leader.ok_or_else(|| "no leader".to_string())
}

struct Node {
    process: Process,
    directory: PathBuf,
    driver_directory: PathBuf,
}

impl Node {
    fn start(context: &TestContext, id: usize, options: &[&str]) -> Result<Self, String> {
        let directory = context.work.join(format!("node{id}"));
        let driver_directory = context.work.join(format!("aeron{id}"));
        let mut command = Command::new(coracle_program()?);
        os::process::bind_to_parent(&mut command);
        command.args(["node", "--term-length", "1m", "--member-id", &id.to_string()]).args(options);
        command.arg("--directory").arg(&directory).arg("--aeron-directory").arg(&driver_directory);
        // Standard output is for the results of the tests.
        let process = Process::start(command.stdout(std::io::stderr()))?;
        Ok(Self { process, directory, driver_directory })
    }

    fn is_leader_in_service(&self) -> bool {
        ClusterControl::open(&self.driver_directory, 0).is_ok_and(|control| {
            control.is_alive(os::clock::now())
                && control.value(Gauge::ControlToggle) == Some(Toggle::Neutral as i64)
        })
    }

    /// How many messages the service `echo` has executed.
    fn echo_count(&self) -> Option<i64> {
        let directory = DriverDirectory::open(&self.driver_directory).ok()?;
        let mut counters = directory.counters().records();
        counters.find(|it| it.type_id.0 == node::echo::GAUGE_TYPE).map(|it| it.value)
    }
}

/// A child process that is killed when this value is dropped.
struct Process(Child);

impl Process {
    fn start(command: &mut Command) -> Result<Self, String> {
        command.spawn().map(Self).map_err(|error| format!("{command:?}: {error}"))
    }

    /// Waits until the process has ended without an error.
    fn wait(&mut self) -> Result<(), String> {
        members::wait_for([], "the end of a process", || !matches!(self.0.try_wait(), Ok(None)))?;
        let status = self.0.wait().map_err(text)?;
        status.success().then_some(()).ok_or_else(|| format!("a process ended with {status}"))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_code_on_the_page_is_that_of_the_examples() {
        let without_layout = |code: &str| code.split_whitespace().collect::<String>();
        let files = std::fs::read_dir(examples()).unwrap();
        let read = |entry: std::fs::DirEntry| std::fs::read_to_string(entry.path()).unwrap();
        let sources = without_layout(&files.flatten().map(read).collect::<String>());
        let blocks: Vec<_> =
            include_str!("../../../docs/clients/aeron-java.md").split("```java").skip(1).collect();
        assert!(!blocks.is_empty());
        for code in blocks.iter().filter_map(|block| block.split("```").next()) {
            assert!(sources.contains(&without_layout(code)), "{code}");
        }
    }
}
