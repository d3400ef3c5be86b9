//! The process of a member whose disk and service can be slow or hang. It runs a node with an echo
//! service and a monitor, and reads changes of its delays from standard input.

mod disk;
mod service;

use std::error::Error;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use coracle::monitor::{Monitor, MonitorOptions, Observer, Place};
use coracle::properties::Sources;
use coracle::{Node, NodeConfiguration, NodeOptions};
use os::background::OsWorkers;
use os::clock;
use runtime::{Nanos, Ports};

use crate::nodes::MONITOR_PORT;
pub(crate) use service::long_step_message;

/// A delay that ends only when the fault is healed.
pub(crate) const FOREVER: Nanos = Nanos(i64::MAX);
/// Interval at which a delayed call checks whether its delay was changed.
const CHECK_INTERVAL: Nanos = Nanos::from_millis(20);

/// A part of a member that can be delayed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    /// Each sync of a file or directory.
    Disk,
    /// Each message that the service executes.
    Service,
}

impl Part {
    /// The line of standard input that sets the delay of this part.
    pub(crate) fn command(self, delay: Nanos) -> String {
        format!("{self:?} {}\n", delay.0)
    }

    fn parse_command(line: &str) -> Option<(Self, Nanos)> {
        let (name, delay) = line.trim_end().split_once(' ')?;
        let part = [Self::Disk, Self::Service].into_iter().find(|it| format!("{it:?}") == name)?;
        Some((part, Nanos(delay.parse().ok()?)))
    }
}

/// How long each call of a [`Part`] takes. Clones share the value.
#[derive(Clone, Default)]
struct Delay(Arc<AtomicI64>);

impl Delay {
    fn set(&self, delay: Nanos) {
        // Relaxed: the value publishes no other data.
        self.0.store(delay.0, Ordering::Relaxed);
    }

    /// Blocks for the delay. A change of the delay also applies to calls that are waiting.
    fn wait(&self) {
        let start = clock::now().mono;
        // Relaxed: see `set`.
        while clock::now().mono - start < Nanos(self.0.load(Ordering::Relaxed)) {
            os::thread::sleep(CHECK_INTERVAL);
        }
    }
}

/// Runs the node of this configuration file, until it fails or a signal ends it.
///
/// # Errors
/// The node cannot start, or has failed.
pub(crate) fn run(file: &Path) -> Result<(), Box<dyn Error>> {
    let (disk_delay, service_delay) = (Delay::default(), Delay::default());
    let service = service::DelayedEcho::new(service_delay.clone());
    let plain = os::ports(None)?;
    let files = Arc::new(disk::DelayedFiles::new(Arc::clone(&plain.files), disk_delay.clone()));
    let workers = Arc::new(OsWorkers::new(files.clone()).waking(Arc::clone(&plain.network)));
    let ports = Ports { files, workers, ..plain };
    std::thread::Builder::new().name("faults".to_string()).spawn(move || {
        let lines = std::io::stdin().lines().map_while(Result::ok);
        for (part, delay) in lines.filter_map(|line| Part::parse_command(&line)) {
            if part == Part::Disk { &disk_delay } else { &service_delay }.set(delay);
        }
    })?;

    let stop = os::signal::termination()?;
    // The environment can switch on the event logs.
    let mut sources = Sources::default();
    sources.variables.extend(std::env::vars().filter(|(name, _)| name.contains("_EVENT_")));
    let config = NodeConfiguration::read(Some(file), NodeOptions::default(), &sources)?.config;
    let _event_log = os::event_log::start(&config.events)?;
    let observer = Observer::new(Place::of_node(&config));
    let authenticator = config.cluster_access.authenticator();
    let node = Node::launch_on(config, vec![Box::new(service)], authenticator, &ports)?;
    let mut options = MonitorOptions::default();
    options.listen = Some(format!("0.0.0.0:{MONITOR_PORT}").parse()?);
    let _monitor = Monitor::start(&observer, &options)?;
    Ok(node.wait_unless(&stop)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_is_read_as_it_was_written() {
        for (part, delay) in [(Part::Disk, FOREVER), (Part::Service, Nanos(0))] {
            assert_eq!(Part::parse_command(&part.command(delay)), Some((part, delay)));
        }
        assert_eq!(Part::parse_command("Network 1"), None);
    }
}
