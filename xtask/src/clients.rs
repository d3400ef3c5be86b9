//! `check clients`: builds the library for C and the package for Python, and runs their tests with
//! a real cluster whose leader is killed.

mod build;
mod cluster;

use std::io::{BufRead as _, BufReader, Lines};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};

use crate::check::{Outcome, Verdict};
use crate::tidy::root;
use build::Programs;
use cluster::Cluster;

/// `is_dev` selects the profile `dev` instead of `release`.
pub(crate) fn run(is_dev: bool) -> Outcome {
    let target =
        std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| root().join("target"), Into::into);
    let target = std::path::absolute(&target).unwrap_or(target);
    if let Err(text) = build::install_tools(&target) {
        return Outcome { verdict: Verdict::NotRun, text, repeat: None };
    }
    match build::build(&target, is_dev).and_then(|programs| run_tests(&programs)) {
        Ok(text) => Outcome { verdict: Verdict::Passed, text, repeat: None },
        Err(cause) => Outcome::failed(cause),
    }
}

fn run_tests(programs: &Programs) -> Result<String, String> {
    let mut cluster = Cluster::start(&programs.coracle)?;
    cluster.wait_for_leader()?;
    let python = |script: &str| {
        let mut command = cluster.client(&programs.python);
        command.arg(root().join(script));
        command
    };
    let members = cluster.members();
    expect_output(cluster.client(&programs.hello).arg(&members), "hello\n")?;
    expect_output(python("examples/python/hello.py").arg(&members), "hello\none\ntwo\n")?;
    for tests in ["test_connection", "test_aio"] {
        output_of(python(&format!("crates/python/tests/{tests}.py")).env("MEMBERS", &members))?;
    }

    let clients = [
        ("C (shared library)", cluster.client(&programs.failover_shared)),
        ("C (static library)", cluster.client(&programs.failover_static)),
        ("Python", python("crates/python/tests/failover.py")),
    ];
    let executed_before = cluster.executed_by_leader()?;
    let start = |(name, mut command): (_, Command)| Client::start(name, command.arg(&members));
    let mut clients = clients.into_iter().map(start).collect::<Result<Vec<_>, _>>()?;
    // Each client prints a line once it has messages in flight.
    clients.iter_mut().try_for_each(|client| client.read_line().map(drop))?;
    cluster.kill_leader()?;
    let (mut total, mut counts) = (0, Vec::new());
    for client in &mut clients {
        let answered = client.finish()?;
        total += answered;
        counts.push(format!("{answered} from {}", client.name));
    }
    cluster.wait_until_executed(executed_before + total)?;
    Ok(format!("leader killed, each message executed and answered once: {}", counts.join(", ")))
}

/// A test program that sends until the leader has changed.
struct Client {
    name: &'static str,
    process: Process,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Client {
    fn start(name: &'static str, command: &mut Command) -> Result<Self, String> {
        let mut process = Process::start(command.stdout(Stdio::piped()))?;
        let output = process.0.stdout.take().ok_or("the client has no standard output")?;
        Ok(Self { name, process, lines: BufReader::new(output).lines() })
    }

    fn read_line(&mut self) -> Result<String, String> {
        let line = self.lines.next().and_then(Result::ok);
        line.ok_or_else(|| format!("the client in {} failed: see its output above", self.name))
    }

    /// Waits for the end of the program; returns how many messages it has sent.
    fn finish(&mut self) -> Result<u64, String> {
        let (line, status) = (self.read_line()?, self.process.0.wait());
        let count = line.parse().ok().filter(|_| status.as_ref().is_ok_and(|it| it.success()));
        count.ok_or_else(|| format!("the client in {} printed {line:?}: {status:?}", self.name))
    }
}

/// A child process that is killed when this value is dropped.
struct Process(Child);

impl Process {
    fn start(command: &mut Command) -> Result<Self, String> {
        command.spawn().map(Self).map_err(|error| format!("{}: {error}", program_of(command)))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Runs a program to its end, and returns its standard output. If the program fails, the error
/// contains all its output.
pub(crate) fn output_of(command: &mut Command) -> Result<String, String> {
    let output = command.output().map_err(|error| format!("{}: {error}", program_of(command)))?;
    if !output.status.success() {
        let messages = [output.stdout, output.stderr].concat();
        let messages = String::from_utf8_lossy(&messages);
        return Err(format!("{}: {}\n{}", program_of(command), output.status, messages.trim()));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

fn expect_output(command: &mut Command, expected: &str) -> Result<(), String> {
    match output_of(command)? {
        output if output == expected => Ok(()),
        output => Err(format!("{} printed {output:?}, expected {expected:?}", program_of(command))),
    }
}

fn program_of(command: &Command) -> String {
    Path::new(command.get_program()).display().to_string()
}
