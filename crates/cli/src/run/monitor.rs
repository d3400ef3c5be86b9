//! `coracle monitor`: serves the metrics and the status of another process, and logs its events.

use std::path::PathBuf;
use std::sync::atomic::Ordering;

use host::monitor::{EventFormat, ListenAddress, Monitor, MonitorOptions, Observer};
use runtime::Nanos;

use crate::Failure;
use crate::terminal::output;

/// How often to check whether the program has received a signal.
const POLL_INTERVAL: Nanos = Nanos::from_millis(100);

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// The directory of a node, a member, an archive or a driver, or a node's configuration file
    /// (.toml). It need not exist yet.
    #[arg(value_name = "PLACE")]
    path: PathBuf,
    /// Address of the HTTP server: HOST:PORT, or a port on the loopback interface.
    #[arg(long, value_name = "ADDRESS", default_value = "9880")]
    listen: ListenAddress,
    /// Id of the cluster; only needed if PLACE is a driver with members of several clusters.
    #[arg(long, value_name = "ID")]
    cluster_id: Option<i32>,
    /// How events are written to standard error: text, json or none.
    #[arg(long, value_name = "FORMAT", default_value = "text")]
    event_format: EventFormat,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let mut options = MonitorOptions::default();
    options.listen = Some(arguments.listen.clone());
    options.event_format = arguments.event_format;
    let mut observer = Observer::at_path(&arguments.path, arguments.cluster_id);
    let stop = os::signal::termination()?;
    let monitor = Monitor::start(&observer, &options)?;
    if let Some(address) = monitor.address() {
        output::report(format_args!("monitor of {} at http://{address}", arguments.path.display()));
    }
    let status = observer.status(os::clock::now());
    if let Some(problem) = status.problem.filter(|_| !status.is_healthy && !status.needs_restart) {
        output::report(format_args!(
            "waiting for the monitored process: {}",
            output::printable(&problem)
        ));
    }
    // Acquire: pairs with the store of the signal handler.
    while !stop.load(Ordering::Acquire) {
        os::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}
