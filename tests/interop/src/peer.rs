//! Runs the processes of Aeron's side, and reads what they print.

use std::io::{BufRead, BufReader, Lines, Write as _};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};

use runtime::Nanos;

/// A process that runs a role of `java/Peer.java` or `python/peer.py`. Dropping this kills the
/// process.
///
/// The process also ends by itself after the number of seconds in its option `deadline`. So a test
/// that waits for its output cannot hang.
pub(crate) struct Peer {
    role: String,
    child: Child,
    input: Option<ChildStdin>,
    lines: Lines<BufReader<ChildStdout>>,
    /// The lines that have been read from the process.
    printed: Vec<String>,
}

impl Peer {
    /// Starts `command` with this role and its options as further arguments.
    ///
    /// # Errors
    /// The process could not be started.
    pub(crate) fn start(
        mut command: Command,
        role: &str,
        options: &[(&str, String)],
    ) -> Result<Self, String> {
        command.arg(role).args(options.iter().map(|(name, value)| format!("{name}={value}")));
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::inherit());
        let mut child = command.spawn().map_err(|error| format!("role {role}: {error}"))?;
        let output = child.stdout.take().ok_or("the process has no output")?;
        let input = child.stdin.take();
        let lines = BufReader::new(output).lines();
        Ok(Self { role: role.to_string(), child, input, lines, printed: Vec::new() })
    }

    /// Waits for a line with this beginning, and returns the rest of it.
    ///
    /// # Errors
    /// The role failed or ended without such a line. The error contains its output.
    pub(crate) fn expect(&mut self, beginning: &str) -> Result<String, String> {
        for line in self.lines.by_ref() {
            let line = line.map_err(|error| error.to_string())?;
            self.printed.push(line.clone());
            if let Some(rest) = line.strip_prefix(beginning) {
                return Ok(rest.trim().to_string());
            }
            if line.starts_with("FAIL") {
                break;
            }
        }
        let printed = self.printed.join("\n  ");
        Err(format!(
            "role {}: expected a line that begins with {beginning:?}:\n  {printed}",
            self.role
        ))
    }

    /// Writes a line to the standard input of the process.
    ///
    /// # Errors
    /// The process has closed its input.
    pub(crate) fn send_line(&mut self, line: &str) -> Result<(), String> {
        let input = self.input.as_mut().ok_or("the standard input of this role is closed")?;
        writeln!(input, "{line}").and_then(|()| input.flush()).map_err(|error| error.to_string())
    }

    /// The process id.
    pub(crate) fn id(&self) -> u32 {
        self.child.id()
    }

    /// Closes the standard input of the process, and waits until the role prints OK. Drivers,
    /// archives and nodes run until their input is closed. Returns all lines that the process has
    /// printed.
    ///
    /// # Errors
    /// The role failed.
    pub(crate) fn finish(mut self) -> Result<Vec<String>, String> {
        self.finish_in_place()
    }

    /// Like [`Peer::finish`], for a process that cannot be moved out of its owner.
    ///
    /// # Errors
    /// The role failed.
    pub(crate) fn finish_in_place(&mut self) -> Result<Vec<String>, String> {
        drop(self.input.take());
        self.expect("OK")?;
        self.child.wait().map_err(|error| error.to_string())?;
        Ok(std::mem::take(&mut self.printed))
    }
}

/// How long a publisher or subscriber may take to close its client before it is killed.
const CLOSING: Nanos = Nanos::from_secs(2);

impl Drop for Peer {
    /// Gives clients time to close before they are killed. If a client is killed while it writes a
    /// command to the driver's ring buffer, the driver cannot read the commands of the other
    /// clients. The driver unblocks the ring buffer only after 10 s, when the requests of these
    /// clients time out too.
    fn drop(&mut self) {
        if matches!(&*self.role, "publish" | "subscribe") {
            let until = os::clock::now_mono() + CLOSING;
            while matches!(self.child.try_wait(), Ok(None)) && os::clock::now_mono() < until {
                os::thread::sleep(Nanos::from_millis(5));
            }
        }
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Runs a program to its end; returns its standard output. Answers two questions with yes, because
/// Aeron's tools ask before they delete files.
pub(crate) fn output_of(program: &str, arguments: &[&str]) -> Result<String, String> {
    let failed = |error: std::io::Error| format!("{program}: {error}");
    let mut command = Command::new(program);
    command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().map_err(failed)?;
    if let Some(mut input) = child.stdin.take() {
        // This fails if the program has ended without reading its input.
        let _ = input.write_all(b"y\ny\n");
    }
    let output = child.wait_with_output().map_err(failed)?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    if output.status.success() {
        return Ok(text);
    }
    let errors = String::from_utf8_lossy(&output.stderr);
    Err(format!("{program} {}: {}\n{text}{errors}", arguments.join(" "), output.status))
}
