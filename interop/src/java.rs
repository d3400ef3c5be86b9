//! Runs Aeron: starts `java/Peer.java` with the Aeron jar, in one process for each role.

use std::io::{BufRead, BufReader, Lines, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};

use coracle::os;
use coracle::runtime::Nanos;

/// The Aeron release that all tests use.
pub(crate) const VERSION: &str = "1.51.0";

/// Options of `java` that let Aeron use private classes and methods of two packages. Aeron needs
/// them.
const OPENS: [&str; 4] = [
    "--add-opens",
    "java.base/jdk.internal.misc=ALL-UNNAMED",
    "--add-opens",
    "java.base/java.util.zip=ALL-UNNAMED",
];

/// The reason why no test can run.
pub(crate) enum Unready {
    /// This machine lacks something that the tests need: they are skipped.
    Lacking(String),
    /// The tests themselves are broken.
    Broken(String),
}

/// Runs Aeron on this machine.
#[derive(Clone, Debug)]
pub(crate) struct Java {
    /// The Aeron jar, and the compiled classes of `interop/java`.
    pub(crate) class_path: String,
}

impl Java {
    /// Finds or downloads the jar, and compiles the classes of `interop/java` into `work`.
    ///
    /// # Errors
    /// A program or the jar is missing on this machine, or a class does not compile.
    pub(crate) fn prepare(work: &Path) -> Result<Self, Unready> {
        let jar = find_jar().map_err(Unready::Lacking)?;
        let classes = work.join("classes");
        let sources = Path::new(env!("CARGO_MANIFEST_DIR")).join("java");
        compile(&sources, &classes, &jar).map_err(Unready::Broken)?;
        Ok(Self { class_path: format!("{}:{}", path_text(&jar), path_text(&classes)) })
    }

    /// Compiles the Java files in `sources` into `classes`, and adds those to the class path.
    ///
    /// # Errors
    /// A class does not compile.
    pub(crate) fn with_sources(&self, sources: &Path, classes: &Path) -> Result<Self, String> {
        compile(sources, classes, Path::new(&self.class_path))?;
        Ok(Self { class_path: format!("{}:{}", self.class_path, path_text(classes)) })
    }

    /// The command `java` with the options that Aeron needs. The Java process ends when this
    /// process ends.
    pub(crate) fn command(&self) -> Command {
        let mut command = Command::new("java");
        os::process::bind_to_parent(&mut command);
        command.args(OPENS).args(["-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-Xmx256m"]);
        command.args(["-cp", &self.class_path]);
        command
    }

    /// Runs a program from the Aeron jar to its end; returns its output.
    ///
    /// # Errors
    /// The program cannot be run, or failed. The error contains its output.
    pub(crate) fn run(&self, class: &str, arguments: &[&str]) -> Result<String, String> {
        self.run_with(&[], class, arguments)
    }

    /// Like [`Java::run`], with system properties (`-Dname=value`).
    ///
    /// # Errors
    /// The program cannot be run, or failed. The error contains its output.
    pub(crate) fn run_with(
        &self,
        properties: &[&str],
        class: &str,
        arguments: &[&str],
    ) -> Result<String, String> {
        let own = ["-cp", &self.class_path, class];
        run("java", &[OPENS.as_slice(), properties, &own, arguments].concat())
    }

    /// Starts a process with a role of `java/Peer.java` and the options of this role.
    ///
    /// # Errors
    /// The process could not be started.
    pub(crate) fn start(&self, role: &str, options: &[(&str, String)]) -> Result<Peer, String> {
        let mut child = self
            .command()
            .args(["Peer", role])
            .args(options.iter().map(|(name, value)| format!("{name}={value}")))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::inherit())
            .spawn()
            .map_err(|error| format!("java: {error}"))?;
        let output = child.stdout.take().ok_or("java has no output")?;
        let input = child.stdin.take();
        let lines = BufReader::new(output).lines();
        Ok(Peer { role: role.to_string(), child, input, lines, printed: Vec::new() })
    }
}

/// A process that runs a role of `java/Peer.java`. Dropping this kills the process.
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
            "java {}: expected a line that begins with {beginning:?}:\n  {printed}",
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

/// Finds the Aeron jar in the local Maven repository, into which `mvn` downloads it if it is
/// missing. Fails if Java is not installed.
fn find_jar() -> Result<PathBuf, String> {
    run("java", &["-version"])?;
    run("javac", &["-version"])?;
    let home = std::env::var("HOME").map_err(|_| "HOME is not set".to_string())?;
    let jar = PathBuf::from(home)
        .join(format!(".m2/repository/io/aeron/aeron-all/{VERSION}/aeron-all-{VERSION}.jar"));
    if !jar.exists() {
        let artifact = format!("-Dartifact=io.aeron:aeron-all:{VERSION}");
        run("mvn", &["-q", "dependency:get", &artifact])?;
    }
    Ok(jar)
}

/// Compiles all Java sources of a directory.
fn compile(sources: &Path, classes: &Path, jar: &Path) -> Result<(), String> {
    std::fs::create_dir_all(classes).map_err(|error| error.to_string())?;
    let listed = std::fs::read_dir(sources).map_err(|error| error.to_string())?;
    let mut arguments = vec!["-d".into(), path_text(classes), "-cp".into(), path_text(jar)];
    arguments.extend(listed.flatten().map(|entry| path_text(&entry.path())));
    run("javac", &arguments.iter().map(String::as_str).collect::<Vec<_>>()).map(drop)
}

fn path_text(path: &Path) -> String {
    path.display().to_string()
}

/// Runs a program to its end; returns its standard output. Answers two questions with yes, because
/// Aeron's tools ask before they delete files.
fn run(program: &str, arguments: &[&str]) -> Result<String, String> {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_that_does_not_compile_is_an_error() {
        if run("javac", &["-version"]).is_err() {
            return;
        }
        let work = std::env::temp_dir().join(format!("coracle-java-{}", std::process::id()));
        let (sources, classes) = (work.join("sources"), work.join("classes"));
        std::fs::create_dir_all(&sources).unwrap();
        std::fs::write(sources.join("Right.java"), "final class Right {}").unwrap();
        assert_eq!(compile(&sources, &classes, Path::new("no.jar")), Ok(()));
        std::fs::write(sources.join("Wrong.java"), "final class Wrong { int }").unwrap();
        let cause = compile(&sources, &classes, Path::new("no.jar")).unwrap_err();
        assert!(cause.contains("Wrong.java:1"), "{cause}");
        std::fs::remove_dir_all(&work).unwrap();
    }
}
