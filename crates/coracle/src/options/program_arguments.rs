//! [`ProgramArguments`]: the command line of a program whose `main` function is
//! [`run_service`](crate::run_service) or [`run_service_container`](crate::run_service_container).

use std::io::{self, Write as _};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use cluster_service::RESTART_NEEDED;

use crate::options::properties::{GivenOptions, Sources};

/// The syntax of the command line, for error messages.
pub(crate) const USAGE: &str = "expected arguments: [FILE.toml] [FILE.properties ...] \
                                [NAME=VALUE ...] [--strict] [--print-configuration] \
                                [--replace | --standby ENDPOINTS | --promote [--force]]";

/// The files, properties and flags on a command line.
#[derive(Debug)]
pub(crate) struct ProgramArguments {
    /// The configuration file of the node.
    pub(crate) file: Option<PathBuf>,
    pub(crate) sources: Sources,
    /// Whether the program prints its configuration and exits.
    pub(crate) is_print_only: bool,
}

impl ProgramArguments {
    /// The arguments and the environment of this process.
    pub(crate) fn of_process() -> Result<Self, Box<dyn std::error::Error>> {
        let text = |argument: std::ffi::OsString| {
            argument
                .into_string()
                .map_err(|it| format!("argument {}: expected UTF-8", it.display()))
        };
        let arguments = std::env::args_os().skip(1).map(text).collect::<Result<Vec<_>, _>>()?;
        Ok(Self::parse(arguments, Sources::environment())?)
    }

    /// Adds the arguments to `sources`. A file is the configuration file if its name ends with
    /// `.toml`, or if it is the first file and its name does not end with `.properties`.
    pub(crate) fn parse(
        arguments: impl IntoIterator<Item = String>,
        sources: Sources,
    ) -> Result<Self, String> {
        let mut parsed = Self { file: None, sources, is_print_only: false };
        let mut arguments = arguments.into_iter();
        let (mut promotes, mut is_forced) = (false, false);
        while let Some(argument) = arguments.next() {
            let sources = &mut parsed.sources;
            match argument.as_str() {
                "--strict" => sources.is_strict = true,
                "--replace" => sources.properties.push("coracle.cluster.replace=true".into()),
                "--standby" => {
                    let members = arguments.next().ok_or("--standby needs host:port,...")?;
                    sources.properties.push(format!("coracle.standby.of={members}"));
                }
                "--promote" => promotes = true,
                "--force" => is_forced = true,
                "--print-configuration" => parsed.is_print_only = true,
                "-D" => sources.properties.push(arguments.next().ok_or("-D needs NAME=VALUE")?),
                flag if flag.starts_with("-D") => sources.properties.push(flag[2..].to_string()),
                flag if flag.starts_with('-') => return Err(format!("{flag}: {USAGE}")),
                text if text.contains('=') && !Path::new(text).is_file() => {
                    sources.properties.push(argument);
                }
                _ => parsed.add_file(argument.into())?,
            }
        }
        if promotes {
            let value = if is_forced { "force" } else { "true" };
            parsed.sources.properties.push(format!("coracle.standby.promote={value}"));
        } else if is_forced {
            return Err("--force needs --promote".to_string());
        }
        Ok(parsed)
    }

    fn add_file(&mut self, path: PathBuf) -> Result<(), String> {
        let has_extension =
            |expected: &str| path.extension().is_some_and(|it| it.eq_ignore_ascii_case(expected));
        let is_first = self.file.is_none() && self.sources.files.is_empty();
        if !has_extension("toml") && (has_extension("properties") || !is_first) {
            self.sources.files.push(path);
        } else if let Some(first) = &self.file {
            let (first, second) = (first.display(), path.display());
            return Err(format!("{first} and {second}: expected only one configuration file"));
        } else {
            self.file = Some(path);
        }
        Ok(())
    }

    /// Writes the warnings to standard error. Writes `configuration` to standard output if
    /// `--print-configuration` or a property requests that.
    pub(crate) fn report(&self, given: &mut GivenOptions, configuration: &str) {
        given.take_warnings().iter().for_each(|warning| print_to_stderr(warning));
        if self.is_print_only || given.is_printed_at_start() {
            let _ = io::stdout().write_all(configuration.as_bytes());
        }
    }
}

/// Runs a program. Writes its error to standard error, if there is one.
///
/// If a service has to start again from a snapshot of another member, replaces the process by a new
/// run of the same program, with the same process id, arguments and environment.
pub(crate) fn exit_code(
    program: impl FnOnce() -> Result<(), Box<dyn std::error::Error>>,
) -> ExitCode {
    match program() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) if is_restart(&*error) => {
            print_to_stderr("restarting from the snapshot of another member");
            print_to_stderr(&format!("{error}: {}", execute_again()));
            ExitCode::FAILURE
        }
        Err(error) => {
            print_to_stderr(&error.to_string());
            os::signal::end_if_interrupted();
            ExitCode::FAILURE
        }
    }
}

/// Whether a program has ended only because its service has to start again from a snapshot.
pub(crate) fn is_restart(error: &dyn std::error::Error) -> bool {
    error.to_string().ends_with(RESTART_NEEDED)
}

/// Executes the program of this process again. Returns only if that fails.
fn execute_again() -> io::Error {
    let mut arguments = std::env::args_os();
    let name = arguments.next().unwrap_or_default();
    // Prefers the real path, so that `ps` keeps showing the program's name. If an upgrade has
    // replaced the file, Linux appends " (deleted)" to that path, and only `/proc/self/exe` still
    // leads to the running program.
    let path = std::env::current_exe().ok().filter(|path| path.exists());
    Command::new(path.unwrap_or_else(|| "/proc/self/exe".into())).arg0(name).args(arguments).exec()
}

/// Writes a line to standard error. If the terminal was closed, the line is dropped.
fn print_to_stderr(text: &str) {
    let _ = writeln!(io::stderr(), "{}", crate::monitor::console::line("warning", text));
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<ProgramArguments, String> {
        ProgramArguments::parse(line.split(' ').map(str::to_string), Sources::default())
    }

    #[test]
    fn the_first_file_is_the_configuration_file_unless_it_is_a_property_file() {
        let files = |line| parse(line).map(|it| (it.file, it.sources.files)).unwrap();
        assert_eq!(files("node.conf extra"), (Some("node.conf".into()), vec!["extra".into()]));
        assert_eq!(files("a.properties"), (None, vec!["a.properties".into()]));
        assert_eq!(
            files("a.properties n.toml"),
            (Some("n.toml".into()), vec!["a.properties".into()])
        );
        assert_eq!(files("A.PROPERTIES").0, None);
        let two = parse("a.toml b.toml").unwrap_err();
        assert_eq!(two, "a.toml and b.toml: expected only one configuration file");
    }

    #[test]
    fn flags_for_replacements_and_standbys_set_properties() {
        let properties = |line| parse(line).map(|it| it.sources.properties.join(" "));
        assert_eq!(properties("--replace").unwrap(), "coracle.cluster.replace=true");
        assert_eq!(properties("--standby a:1,b:1").unwrap(), "coracle.standby.of=a:1,b:1");
        assert_eq!(properties("--force --promote").unwrap(), "coracle.standby.promote=force");
        assert!(properties("--force").is_err() && properties("--standby").is_err());
    }

    #[test]
    fn properties_may_be_written_as_for_java() {
        let parsed = parse("a=1 -Db=2 -D c=x.toml --strict --print-configuration").unwrap();
        assert_eq!(parsed.sources.properties, ["a=1", "b=2", "c=x.toml"]);
        assert!(parsed.sources.is_strict && parsed.is_print_only && parsed.file.is_none());
        assert_eq!(parse("--help").unwrap_err(), format!("--help: {USAGE}"));
    }
}
