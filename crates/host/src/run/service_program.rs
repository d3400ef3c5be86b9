//! [`ServiceProgram`]: the `main` function of a program that runs services.

use std::error::Error;
use std::ffi::OsString;
use std::fs::OpenOptions;
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::process::ExitCode;

use cluster_service::ClusteredService;
use runtime::event_log::printable;
use runtime::utc::utc;

use crate::monitor::EventFormat;
use crate::options::program_arguments::{command, exit_code, is_restart};

/// A program that runs services, with the name and version that `--version` and its first log line
/// show. [`run_service`](crate::run_service) is the short form, for a program without a version.
///
/// ```no_run
/// # use coracle_host::ServiceProgram;
/// # use node::EchoService as Ledger;
/// fn main() -> std::process::ExitCode {
///     let program = ServiceProgram::new(env!("CARGO_PKG_NAME"), env!("CARGO_PKG_VERSION"));
///     program.run(|| [Box::<Ledger>::default()])
/// }
/// ```
#[derive(Clone, Debug)]
pub struct ServiceProgram {
    pub(crate) name: String,
    version: String,
    /// `None` if only the services could tell, which `--print-configuration` does not create.
    pub(crate) is_typed: Option<bool>,
}

/// Like [`run_service`](crate::run_service), for a service that is known to be typed.
pub fn run_typed_service(service: fn() -> Box<dyn ClusteredService>) -> ExitCode {
    ServiceProgram { is_typed: Some(true), ..ServiceProgram::of_process() }.run(|| [service()])
}

impl ServiceProgram {
    /// `version` is any text. It is independent of the option `aeron.cluster.app.version`.
    #[must_use]
    pub fn new(name: &str, version: &str) -> Self {
        Self { name: name.to_string(), version: version.to_string(), is_typed: None }
    }

    /// A program without a version, named after its file.
    pub(crate) fn of_process() -> Self {
        let path = std::env::args_os().next().unwrap_or_default();
        Self::new(&Path::new(&path).file_name().unwrap_or_default().to_string_lossy(), "")
    }

    /// Runs a node with these services, as [`run_services`](crate::run_services) does.
    pub fn run<const COUNT: usize>(
        &self,
        services: impl FnOnce() -> [Box<dyn ClusteredService>; COUNT],
    ) -> ExitCode {
        let purpose = "Runs a member of a cluster";
        self.main(purpose, || crate::run::node_threads::run_node(self, services))
    }

    /// Runs a service beside a node in another process, as
    /// [`run_service_container`](crate::run_service_container) does.
    pub fn run_container(&self, service: impl FnOnce() -> Box<dyn ClusteredService>) -> ExitCode {
        let purpose = "Runs a service beside a node in another process";
        self.main(purpose, || crate::run::service_container::run_container(self, service))
    }

    fn main(&self, purpose: &str, run: impl FnOnce() -> Result<(), Box<dyn Error>>) -> ExitCode {
        let arguments: Vec<OsString> = std::env::args_os().skip(1).collect();
        let has_flag =
            |names: [&str; 2]| arguments.iter().any(|it| names.map(OsString::from).contains(it));
        let text = if has_flag(["-h", "--help"]) {
            let about =
                format!("{purpose}, until the cluster is shut down or SIGINT or SIGTERM arrives.");
            command(&self.name).about(about).long_about(None).version("").render_help().to_string()
        } else if has_flag(["-V", "--version"]) {
            self.title() + "\n"
        } else {
            return exit_code(run);
        };
        let _ = io::stdout().write_all(text.as_bytes());
        ExitCode::SUCCESS
    }

    fn title(&self) -> String {
        let program = format!("{} {}", self.name, self.version);
        format!("{} (Coracle {})", program.trim_end(), env!("CARGO_PKG_VERSION"))
    }

    /// Calls `run`, and writes a line before and after it, in the format of the monitor's events.
    /// `role` says what the process runs. The lines go to `file`, or else to standard error.
    pub(crate) fn log_run(
        &self,
        role: &str,
        (format, file): (EventFormat, Option<&Path>),
        run: impl FnOnce() -> Result<(), Box<dyn Error>>,
    ) -> Result<(), Box<dyn Error>> {
        let (title, process) = (self.title(), std::process::id());
        let start = format!("{title}: {role}, process {process}");
        write_event((format, file), "info", "STARTING", &start);
        let result = run();
        match &result {
            Ok(()) => write_event((format, file), "info", "ENDED", &title),
            Err(error) if is_restart(&**error) => {
                let text = format!("{title}: starts again from the snapshot of another member");
                write_event((format, file), "info", "RESTARTING", &text);
            }
            Err(error) => {
                write_event((format, file), "warning", "FAILED", &format!("{title}: {error}"))
            }
        }
        // The error may contain the text of a client, and becomes the program's last line.
        result.map_err(|it| if is_restart(&*it) { it } else { printable(&it.to_string()).into() })
    }
}

/// Appends an event to `file`, or else writes it to standard error. Ignores write errors.
fn write_event((format, file): (EventFormat, Option<&Path>), level: &str, name: &str, text: &str) {
    let time = utc(os::clock::now().epoch_millis());
    let line = match format {
        EventFormat::Text => format!("{time} program {name}: {}\n", printable(text)),
        EventFormat::Json => crate::monitor::console::json_line(level, name, text) + "\n",
        EventFormat::None => return,
    };
    let _ = match file {
        None => io::stderr().write_all(line.as_bytes()),
        Some(path) => {
            let file = OpenOptions::new().create(true).append(true).mode(0o600).open(path);
            file.and_then(|mut file| file.write_all(line.as_bytes()))
        }
    };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restart_after_a_join_is_not_logged_as_a_failure() {
        let path = std::env::temp_dir().join(format!("coracle-restart-{}", std::process::id()));
        let run = || Err(runtime::Halt::RestartNeeded.into());
        let program = ServiceProgram::new("orders", "1");
        let error = program.log_run("member 0", (EventFormat::Text, Some(&path)), run).unwrap_err();
        assert!(is_restart(&*error));
        let events = std::fs::read_to_string(&path).unwrap();
        std::fs::remove_file(&path).unwrap();
        assert!(events.contains("program RESTARTING") && !events.contains("FAILED"), "{events}");
    }

    #[test]
    fn a_failure_that_quotes_the_text_of_a_restart_is_no_restart() {
        assert!(!is_restart(&runtime::Halt::Failed(runtime::Halt::RestartNeeded.to_string())));
    }
}
