//! [`ProgramArguments`]: the command line of a program whose `main` function is
//! [`run_service`](crate::run_service) or [`run_service_container`](crate::run_service_container).

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::{self, Write as _};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use clap::{Args as _, FromArgMatches as _};
use runtime::Halt;
use runtime::config::OptionRow;

use crate::options::flags::{NodeFlags, PropertyFlags, has_extension};
use crate::options::node_options::NodeOptions;
use crate::options::properties::{GivenOptions, Sources};

/// The error of a program without any arguments.
pub(crate) const USAGE: &str = "expected arguments: [FILE.toml] [FILE.properties ...] \
                                [NAME=VALUE ...], or the flags that --help lists";

/// The files, properties and flags on a command line.
#[derive(Debug)]
pub(crate) struct ProgramArguments {
    /// The configuration file of the node.
    pub(crate) file: Option<PathBuf>,
    /// What the flags set instead of that file.
    pub(crate) keys: NodeOptions,
    pub(crate) sources: Sources,
    /// Whether the program prints its configuration and exits.
    pub(crate) is_print_only: bool,
    /// Whether it lists all options and exits.
    pub(crate) is_list_only: bool,
}

/// The flags of `coracle node`, for a program with this name.
pub(crate) fn command(name: &str) -> clap::Command {
    let usage = format!("{name} [OPTIONS] [FILE.toml] [FILE.properties ...] [NAME=VALUE ...]");
    let help = "The configuration file (docs/reference/configuration.md), files with Aeron's \
                property names (docs/reference/options.md), and single properties as NAME=VALUE";
    NodeFlags::augment_args(clap::Command::new("program"))
        .mut_arg("files", |it| it.help(help).long_help(None))
        .override_usage(usage)
        .no_binary_name(true)
        .args_override_self(true)
}

impl ProgramArguments {
    /// The arguments and the environment of this process, whose program has this name.
    pub(crate) fn of_process(name: &str) -> Result<Self, String> {
        Self::parse(name, std::env::args_os().skip(1), Sources::environment())
    }

    /// Adds the arguments to `environment`. Beyond the rules of `coracle node`, a property needs no
    /// `-D`, and the first file is the configuration file unless its name ends with `.properties`.
    pub(crate) fn parse(
        name: &str,
        arguments: impl IntoIterator<Item = impl Into<OsString> + Clone>,
        environment: Sources,
    ) -> Result<Self, String> {
        // The caller prints one line.
        let line = |error: clap::Error| {
            let text = error.to_string();
            let paragraphs = text.split("\n\n").take_while(|it| !it.starts_with("Usage:"));
            let lines = paragraphs.map(|it| it.split_whitespace().collect::<Vec<_>>().join(" "));
            lines.collect::<Vec<_>>().join("; ").trim_start_matches("error: ").to_string()
        };
        let matches = command(name).try_get_matches_from(arguments).map_err(line)?;
        let mut flags = NodeFlags::from_arg_matches(&matches).map_err(line)?;
        let (given, places) =
            (&mut flags.properties, |id| matches.indices_of(id).into_iter().flatten());
        let mut properties: BTreeMap<_, _> =
            places("properties").zip(given.properties.drain(..)).collect();
        for (place, path) in places("files").zip(std::mem::take(&mut given.files)) {
            let is_first = flags.config.is_none() && given.files.is_empty();
            match path.to_str().filter(|text| text.contains('=') && !Path::new(text).is_file()) {
                Some(text) => drop(properties.insert(place, text.to_string())),
                None if is_first
                    && !["toml", "properties"].iter().any(|it| has_extension(&path, it)) =>
                {
                    flags.config = Some(path);
                }
                None => given.files.push(path),
            }
        }
        given.properties = properties.into_values().collect();
        let (is_print_only, is_list_only) = (given.print_configuration, given.options);
        let (file, keys, sources) = flags.sources(environment)?;
        Ok(Self { file, keys, sources, is_print_only, is_list_only })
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

/// Does what `--options` asks for.
pub(crate) fn print_options(rows: &[OptionRow]) -> Result<(), Box<dyn std::error::Error>> {
    match io::stdout().write_all(PropertyFlags::list(rows).as_bytes()) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(error.into()),
        _ => Ok(()),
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
pub(crate) fn is_restart(error: &(dyn std::error::Error + 'static)) -> bool {
    error.downcast_ref() == Some(&Halt::RestartNeeded)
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
        ProgramArguments::parse("orders", line.split(' '), Sources::default())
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
        assert_eq!(parse("-Da=1 a=2 -Da=3").unwrap().sources.properties, ["a=1", "a=2", "a=3"]);
    }

    #[test]
    fn a_program_takes_the_flags_of_a_node() {
        let parsed = parse("--config=n.toml --member-id=2 --hosts a,b,c --monitor 9100").unwrap();
        assert_eq!((parsed.file, parsed.keys.member_id), (Some("n.toml".into()), Some(2)));
        assert_eq!(parsed.keys.hosts.unwrap(), ["a", "b", "c"]);
        assert_eq!(parsed.sources.properties, ["coracle.monitor.address=9100"]);
        for (line, expected) in [("--member-di=2", "'--member-id'"), ("--member-id=x", "'x'")] {
            let error = parse(line).unwrap_err();
            assert!(error.contains(expected) && !error.contains('\n'), "{error}");
        }
    }
}
