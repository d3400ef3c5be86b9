//! The two products that are measured, called sides: Coracle and Aeron. A benchmark starts several
//! processes. Each has a role, such as `driver` or `ping`, which [`super::roles`] describes.

use std::io::{self, BufRead as _, BufReader, Lines};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};

use crate::Failure;

macro_rules! java_sources {
    ($($name:literal)*) => {
        [$((concat!($name, ".java"), include_str!(concat!("java/", $name, ".java")))),*]
    };
}

/// Sources of the Java programs that run the roles of the benchmarks on Aeron's side.
const JAVA_SOURCES: [(&str, &str); 18] = java_sources!(
    "Bench" "BenchTransport" "BenchArchive" "BenchCluster" "BenchExchange" "BenchFixedRate"
    "BenchRollingRestart" "ExchangeService" "sbe/AnswerDecoder" "sbe/AnswerEncoder"
    "sbe/EventDecoder" "sbe/EventEncoder" "sbe/Kind" "sbe/MessageHeaderDecoder"
    "sbe/MessageHeaderEncoder" "sbe/MetaAttribute" "sbe/OrderDecoder" "sbe/OrderEncoder"
);

/// The JVM options with which Aeron was fastest.
const JVM_OPTIONS: [&str; 12] = [
    "-XX:+UseParallelGC",
    "-Xms256m",
    "-Xmx512m",
    "-XX:+UnlockExperimentalVMOptions",
    "-XX:+TrustFinalNonStaticFields",
    "-XX:-UsePerfData",
    "-Dagrona.disable.bounds.checks=true",
    "-Djava.net.preferIPv4Stack=true",
    "--add-opens",
    "java.base/jdk.internal.misc=ALL-UNNAMED",
    "--add-opens",
    "java.base/java.util.zip=ALL-UNNAMED",
];

/// Options of a role: names and values.
pub(crate) type Options = [(&'static str, String)];

/// Options of the drivers in all benchmarks except `cluster`. Both sides accept these property
/// names.
pub(crate) fn driver_properties() -> Vec<(&'static str, String)> {
    [
        ("aeron.threading.mode", "SHARED"),
        ("aeron.dir.delete.on.start", "true"),
        ("aeron.perform.storage.checks", "false"),
        ("aeron.term.buffer.sparse.file", "true"),
        ("aeron.mtu.length", "1408"),
        ("aeron.ipc.mtu.length", "1408"),
        ("aeron.term.buffer.length", "16m"),
        ("aeron.ipc.term.buffer.length", "64m"),
        ("aeron.socket.so_sndbuf", "2m"),
        ("aeron.socket.so_rcvbuf", "2m"),
        ("aeron.rcv.initial.window.length", "2m"),
    ]
    .map(|(name, value)| (name, value.to_string()))
    .to_vec()
}

/// The class path for Aeron's processes: Aeron's jar and the compiled roles.
#[derive(Clone, Debug)]
pub(crate) struct AeronRoles {
    class_path: String,
}

impl AeronRoles {
    /// Compiles the Java roles against Aeron's jar, into the directory `work`.
    ///
    /// # Errors
    /// There is no Java compiler, the jar is not Aeron's, or `work` cannot be written to.
    pub(crate) fn prepare(jar: &str, work: &Path) -> Result<Self, Failure> {
        let classes = work.join("classes");
        std::fs::create_dir_all(&classes)?;
        std::fs::create_dir_all(work.join("sbe"))?;
        let mut compiler = Command::new("javac");
        compiler.arg("-d").arg(&classes).args(["-cp", jar]);
        for (name, text) in JAVA_SOURCES {
            let path = work.join(name);
            std::fs::write(&path, text)?;
            compiler.arg(path);
        }
        let output = compiler.output().map_err(|error| format!("javac: {error}"))?;
        if !output.status.success() {
            return Err(format!("javac: {}", String::from_utf8_lossy(&output.stderr)).into());
        }
        Ok(Self { class_path: format!("{jar}:{}", classes.display()) })
    }
}

/// The product whose processes are measured.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Side<'a> {
    Coracle,
    /// Coracle with the keys in this directory.
    Encrypted(&'a Path),
    Aeron(&'a AeronRoles),
}

impl Side<'_> {
    /// Name for directories and error messages.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Coracle | Self::Encrypted(_) => "coracle",
            Self::Aeron(_) => "aeron",
        }
    }

    /// Starts a process in this role. Coracle's processes run this program. Aeron's processes run
    /// Java.
    ///
    /// # Errors
    /// The process cannot be started.
    pub(crate) fn start<'o>(
        self,
        role: &str,
        options: impl Iterator<Item = (&'o str, &'o str)>,
    ) -> Result<Process, Failure> {
        let mut command = match self {
            Self::Coracle | Self::Encrypted(_) => {
                let mut command = Command::new(std::env::current_exe()?);
                command.args(["bench", "role", role]);
                // The role ends when the process with this id ends.
                command.arg(format!("parent={}", std::process::id()));
                command
            }
            Self::Aeron(AeronRoles { class_path }) => {
                let mut command = Command::new("java");
                command.args(JVM_OPTIONS).args(["-cp", class_path, "Bench", role]);
                command
            }
        };
        command.args(options.map(|(name, value)| format!("{name}={value}")));
        Process::spawn(format!("{} {role}", self.name()), command)
    }
}

/// A process with a role. Dropping this kills it.
pub(crate) struct Process {
    name: String,
    child: Child,
    /// Standard input of the process. Aeron's roles end when this pipe is closed, so they also end
    /// if this program is killed.
    _input: Option<ChildStdin>,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Process {
    /// Starts `coracle node`. Its events are not shown.
    ///
    /// # Errors
    /// The process cannot be started.
    pub(crate) fn start_node(arguments: impl Iterator<Item = String>) -> Result<Self, Failure> {
        let mut command = Command::new(std::env::current_exe()?);
        command.arg("node").args(arguments).stderr(Stdio::null());
        os::process::bind_to_parent(&mut command);
        Self::spawn("coracle node".to_string(), command)
    }

    fn spawn(name: String, mut command: Command) -> Result<Self, Failure> {
        let command = command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.spawn().map_err(|error| format!("{name}: {error}"))?;
        let output = child.stdout.take().ok_or("the process has no standard output")?;
        let input = child.stdin.take();
        Ok(Self { name, child, _input: input, lines: BufReader::new(output).lines() })
    }

    /// The process id.
    pub(crate) fn id(&self) -> u32 {
        self.child.id()
    }

    /// Sends SIGKILL.
    ///
    /// # Errors
    /// The signal cannot be sent.
    pub(crate) fn kill(&mut self) -> io::Result<()> {
        self.child.kill()
    }

    /// Sends SIGTERM, and reads the output of the process until the process ends. Does not collect
    /// the exit status, so that `/proc` still has the CPU time of the process.
    ///
    /// # Errors
    /// The signal cannot be sent, or the process reports a failure.
    pub(crate) fn terminate(&mut self) -> Result<(), Failure> {
        os::process::terminate(&mut self.child)?;
        match self.lines.by_ref().map_while(Result::ok).find(|line| line.starts_with("FAIL")) {
            Some(line) => Err(format!("{}: {line}", self.name).into()),
            None => Ok(()),
        }
    }

    /// Waits until the process prints a line that begins with `beginning`. Returns the rest of the
    /// line.
    ///
    /// # Errors
    /// The process ended without such a line, or reported a failure.
    pub(crate) fn wait_for_line(&mut self, beginning: &str) -> Result<String, Failure> {
        self.watch_until(beginning, |_| Ok(()))
    }

    /// Like [`Self::wait_for_line`], but passes each line to `on_line` first.
    ///
    /// # Errors
    /// As for [`Self::wait_for_line`], or `on_line` fails.
    pub(crate) fn watch_until(
        &mut self,
        beginning: &str,
        mut on_line: impl FnMut(&str) -> Result<(), Failure>,
    ) -> Result<String, Failure> {
        for line in self.lines.by_ref() {
            let line = line?;
            on_line(&line)?;
            if let Some(rest) = line.strip_prefix(beginning) {
                return Ok(rest.trim().to_string());
            }
            if line.starts_with("FAIL") {
                return Err(format!("{}: {line}", self.name).into());
            }
        }
        Err(format!("{} ended before it printed {beginning}", self.name).into())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// A directory that only this run of the program uses. Dropping this removes it.
pub(crate) struct WorkDirectory(PathBuf);

impl WorkDirectory {
    /// Creates a directory in `base`.
    ///
    /// # Errors
    /// The directory cannot be created.
    pub(crate) fn create(base: &Path) -> io::Result<Self> {
        let path = base.join(format!("coracle-bench-{}", std::process::id()));
        std::fs::create_dir_all(&path)?;
        Ok(Self(path))
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for WorkDirectory {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}
