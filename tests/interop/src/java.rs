//! Runs Aeron: starts `java/Peer.java` with the Aeron jar, in one process for each role.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::peer::{Peer, output_of};

/// The Aeron release that the tests download and use, unless they or the user name another one.
pub(crate) const VERSION: &str = "1.47.4";

/// Options of `java` that let Aeron use private classes and methods of three packages. Aeron needs
/// them; the last one only in older releases.
const OPENS: [&str; 6] = [
    "--add-opens",
    "java.base/jdk.internal.misc=ALL-UNNAMED",
    "--add-opens",
    "java.base/java.util.zip=ALL-UNNAMED",
    "--add-opens",
    "java.base/sun.nio.ch=ALL-UNNAMED",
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
    /// The Aeron jar, and the compiled classes of `tests/interop/java`.
    pub(crate) class_path: String,
    /// Whether the jar is a later release that the user has named. The class path then has the
    /// classes of `tests/interop/java/later` too.
    pub(crate) is_later: bool,
}

impl Java {
    /// Finds or downloads the jar, unless the user has named a `later` one, and compiles the
    /// classes of `tests/interop/java` into `work`.
    ///
    /// # Errors
    /// A program or the jar is missing on this machine, or a class does not compile.
    pub(crate) fn prepare(work: &Path, later: Option<&Path>) -> Result<Self, Unready> {
        let jar = match later {
            Some(jar) if jar.is_file() => jar.to_path_buf(),
            Some(jar) => return Err(Unready::Broken(format!("{}: no such jar", jar.display()))),
            None => find_jar(VERSION).map_err(Unready::Lacking)?,
        };
        let classes = work.join("classes");
        let sources = Path::new(env!("CARGO_MANIFEST_DIR")).join("java");
        compile(&sources, &classes, &jar).map_err(Unready::Broken)?;
        let class_path = format!("{}:{}", path_text(&jar), path_text(&classes));
        let java = Self { class_path, is_later: later.is_some() };
        if !java.is_later {
            return Ok(java);
        }
        java.with_sources(&sources.join("later"), &work.join("later-classes")).map_err(|cause| {
            Unready::Broken(format!("{} is not Aeron 1.51 or later: {cause}", jar.display()))
        })
    }

    /// Compiles the Java files in `sources` into `classes`, and adds those to the class path.
    ///
    /// # Errors
    /// A class does not compile.
    pub(crate) fn with_sources(&self, sources: &Path, classes: &Path) -> Result<Self, String> {
        compile(sources, classes, Path::new(&self.class_path))?;
        Ok(Self { class_path: format!("{}:{}", self.class_path, path_text(classes)), ..*self })
    }

    /// The classes of `tests/interop/java` with an older jar of Aeron. A role fails if it calls a
    /// method that this jar lacks.
    pub(crate) fn with_jar(&self, jar: &Path) -> Self {
        let classes = self.class_path.split(':').nth(1).unwrap_or_default();
        Self { class_path: format!("{}:{classes}", path_text(jar)), is_later: false }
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
        output_of("java", &[OPENS.as_slice(), properties, &own, arguments].concat())
    }

    /// Starts a process with a role of `java/Peer.java` and the options of this role.
    ///
    /// # Errors
    /// The process could not be started.
    pub(crate) fn start(&self, role: &str, options: &[(&str, String)]) -> Result<Peer, String> {
        let mut command = self.command();
        command.arg("Peer");
        Peer::start(command, role, options)
    }
}

/// Finds the Aeron jar in the local Maven repository, into which `mvn` downloads it if it is
/// missing. Fails without a Java that runs it.
pub(crate) fn find_jar(version: &str) -> Result<PathBuf, String> {
    output_of("java", &["-version"])?;
    let compiler = output_of("javac", &["--version"])?;
    let major = compiler.split([' ', '.', '\n']).nth(1).and_then(|it| it.parse::<u32>().ok());
    if major.is_some_and(|it| it >= 25) {
        return Err(format!(
            "Aeron {VERSION} does not start on Java 25: put Java 17 first in PATH"
        ));
    }
    let home = std::env::var("HOME").map_err(|_| "HOME is not set".to_string())?;
    let jar = PathBuf::from(home)
        .join(format!(".m2/repository/io/aeron/aeron-all/{version}/aeron-all-{version}.jar"));
    if !jar.exists() {
        let artifact = format!("-Dartifact=io.aeron:aeron-all:{version}");
        output_of("mvn", &["-q", "dependency:get", &artifact])?;
    }
    Ok(jar)
}

/// Compiles all Java sources of a directory.
fn compile(sources: &Path, classes: &Path, jar: &Path) -> Result<(), String> {
    std::fs::create_dir_all(classes).map_err(|error| error.to_string())?;
    let listed = std::fs::read_dir(sources).map_err(|error| error.to_string())?;
    let mut arguments = vec!["-d".into(), path_text(classes), "-cp".into(), path_text(jar)];
    let files = listed.flatten().map(|entry| entry.path()).filter(|path| path.is_file());
    arguments.extend(files.map(|path| path_text(&path)));
    output_of("javac", &arguments.iter().map(String::as_str).collect::<Vec<_>>()).map(drop)
}

fn path_text(path: &Path) -> String {
    path.display().to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_that_does_not_compile_is_an_error() {
        assert!(output_of("javac", &["-version"]).is_ok(), "not run: `javac` is missing");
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
