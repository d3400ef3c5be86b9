//! [`ServiceContainer`]: a service in a process of its own, beside a running node.

use std::io;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};

use cluster_service::{ClusteredService, Config, Container, MarkFileError, ServiceClient};
use node::driver_directory;
use os::thread::{AgentThread, sleep};
use runtime::config::{OptionRow, SettingError};
use runtime::event_log::EventOptions;
use runtime::idle::IdleStrategy;
use runtime::{Halt, Nanos};

use crate::monitor::EventFormat;
use crate::options::node_configuration::merged::MergedOptions;
use crate::options::node_configuration::run_options::RunOptions;
use crate::options::node_options::{MEMBER_ID, MEMBERS, NodeOptions, NodeOptionsError};
use crate::options::program_arguments::{ProgramArguments, print_options};
use crate::options::properties::{
    DerivedValues, GivenOptions, OptionsError, Origin, aeron, options_of_all, set_in_all,
};
use crate::run::node_threads::{END_TIMEOUT, blocked_at_end};
use crate::run::service_program::ServiceProgram;
use crate::run::service_thread::{LastWords, ServiceThread};

/// The only one of the [`RunOptions`] that a service has.
const IDLE_STRATEGY: &str = "aeron.cluster.idle.strategy";

/// Interval at which [`ServiceContainer::wait_unless`] checks whether the container has ended or
/// must stop.
const POLL_INTERVAL: Nanos = Nanos::from_millis(100);
/// Interval at which [`ClientThread`] steps the container's Aeron client.
const CLIENT_INTERVAL: Nanos = Nanos::from_millis(100);

/// Why the container of a service could not be started.
#[derive(Debug, thiserror::Error)]
pub enum ServiceStartError {
    /// The system provides no thread, or no way to wait on sockets, or the secret file cannot be
    /// read.
    #[error("service cannot start: {0}")]
    System(#[from] io::Error),
    /// Another container of this service is running, or the cluster's directory cannot be used.
    #[error(transparent)]
    MarkFile(#[from] MarkFileError),
}

/// A service on threads of its own, like Aeron's `ClusteredServiceContainer`. It connects to a
/// Coracle or Aeron node that runs in another process on the same host.
///
/// The container ends when it is closed or dropped, when the cluster is shut down, or when the
/// consensus module or the service ends. As in Aeron, the consensus module ends when one of its
/// services ends. A Coracle node restarts the module in that case, provided that all of the node's
/// services run in separate processes.
pub struct ServiceContainer {
    thread: Option<AgentThread>,
    /// Keeps the Aeron client alive while a callback of the service runs for a long time.
    _client: ClientThread,
}

impl ServiceContainer {
    /// Starts a service for the node in `config.directory`, whose driver is in `aeron.directory`.
    ///
    /// Returns before the service has connected to the driver. If there is no driver within
    /// `aeron.driver_timeout`, the container ends, and [`ServiceContainer::close`] returns the
    /// cause.
    ///
    /// # Errors
    /// See [`ServiceStartError`].
    pub fn launch(
        config: Config,
        aeron: client::Config,
        service: Box<dyn ClusteredService>,
    ) -> Result<Self, ServiceStartError> {
        Self::launch_with(config, aeron, service, IdleStrategy::BACKOFF)
    }

    fn launch_with(
        mut config: Config,
        aeron: client::Config,
        service: Box<dyn ClusteredService>,
        idle: IdleStrategy,
    ) -> Result<Self, ServiceStartError> {
        config.archive_secret.read(&os::read_only::read)?;
        crate::backup::move_to_feed_directory(&config)?;
        if config.cores == 0 {
            config.cores = os::thread::cores();
        }
        let ports = os::ports(None)?;
        let last_words = LastWords(Some(config.directory.clone()));
        let container = Container::launch(config, aeron, service, &ports, os::clock::now())?;
        let client = ClientThread::spawn(container.client(), last_words)?;
        let agent = Box::new(ServiceThread(Box::new(container)));
        let thread = AgentThread::spawn(agent, idle, ports.network)?;
        Ok(Self { thread: Some(thread), _client: client })
    }

    /// Whether the service runs. If not, [`ServiceContainer::close`] returns the cause.
    #[must_use]
    pub fn is_running(&self) -> bool {
        self.thread.as_ref().is_some_and(|thread| !thread.is_finished())
    }

    /// Blocks until the service ends or `stop` is set, then closes the container.
    ///
    /// # Errors
    /// The service failed. The error has the cause.
    pub fn wait_unless(self, stop: &AtomicBool) -> Result<(), Halt> {
        // Acquire: pairs with the store of the thread or signal handler that sets `stop`.
        while !stop.load(Ordering::Acquire) && self.is_running() {
            sleep(POLL_INTERVAL);
        }
        self.close()
    }

    /// Stops the service and waits for its thread, at most for 9 s. If the service has not
    /// returned from a call by then, its thread is left running.
    ///
    /// # Errors
    /// The cause, if the service had failed before, or if its thread has not ended.
    pub fn close(mut self) -> Result<(), Halt> {
        self.end()
    }

    fn end(&mut self) -> Result<(), Halt> {
        let Some(thread) = self.thread.take() else { return Ok(()) };
        thread.stop();
        match thread.join_until(os::clock::now_mono() + END_TIMEOUT).unwrap_or_else(blocked_at_end)
        {
            Halt::Terminated => Ok(()),
            failed => Err(failed),
        }
    }
}

impl Drop for ServiceContainer {
    fn drop(&mut self) {
        let _ = self.end();
    }
}

/// A thread that steps a container's Aeron client. Without this thread, the client would time out
/// in the driver during a slow callback of the service, and the container would end.
struct ClientThread {
    stop: Arc<AtomicBool>,
    handle: Option<JoinHandle<()>>,
}

impl ClientThread {
    fn spawn(client: ServiceClient, mut last_words: LastWords) -> io::Result<Self> {
        let stop = Arc::new(AtomicBool::new(false));
        let stop_flag = Arc::clone(&stop);
        let builder = thread::Builder::new().name("service-client".to_string());
        let handle = builder.spawn(move || {
            // Acquire: pairs with the store in `drop`.
            while !stop_flag.load(Ordering::Acquire) {
                if client.relieve(os::clock::now()).is_err() {
                    return; // The container gets the same error, and ends.
                }
                sleep(CLIENT_INTERVAL);
                last_words.poll();
            }
        })?;
        Ok(Self { stop, handle: Some(handle) })
    }
}

impl Drop for ClientThread {
    fn drop(&mut self) {
        // Release: pairs with the load in the thread.
        self.stop.store(true, Ordering::Release);
        if let Some(handle) = self.handle.take() {
            let _ = handle.join();
        }
    }
}

/// The `main` function of a program that runs one service beside a running node:
/// `PROGRAM [FILE.toml] [FILE.properties ...] [NAME=VALUE ...] [--strict] [--print-configuration]`.
///
/// `FILE.toml` is the configuration file of the node. Without it, and for nodes of Aeron, the
/// properties `aeron.dir` and `aeron.cluster.dir` name the directories of driver and cluster. If
/// there are several services, each needs its own `aeron.cluster.service.id`. The program also
/// reads the environment: see docs/reference/options.md.
///
/// The program runs until the cluster is shut down, the consensus module ends, or a signal asks the
/// program to end ([`os::signal::termination`]). It writes errors to standard error.
pub fn run_service_container(service: impl FnOnce() -> Box<dyn ClusteredService>) -> ExitCode {
    ServiceProgram::of_process().run_container(service)
}

/// The work of [`ServiceProgram::run_container`].
pub(crate) fn run_container(
    program: &ServiceProgram,
    service: impl FnOnce() -> Box<dyn ClusteredService>,
) -> Result<(), Box<dyn std::error::Error>> {
    if crate::replay::is_requested() {
        return crate::replay::serve_only(service());
    }
    let arguments = ProgramArguments::of_process(&program.name)?;
    if arguments.is_list_only {
        return print_options(&ContainerOptions::rows());
    }
    let (options, mut given) = configure(&arguments)?;
    let configuration = given.configuration_with(&options.derived_values(&arguments));
    arguments.report(&mut given, &configuration);
    if arguments.is_print_only {
        return Ok(());
    }
    let ContainerOptions { service: config, aeron, events, idle } = options;
    let stop = os::signal::termination()?;
    let _event_log = os::event_log::start(&events)?;
    let idle = idle.unwrap_or(IdleStrategy::BACKOFF);
    let role = format!("service {} in {}", config.service_id, config.directory.display());
    program.log_run(&role, (EventFormat::Text, events.file.as_deref()), || {
        let container = ServiceContainer::launch_with(config, aeron, service(), idle)?;
        os::systemd::notify("READY=1");
        Ok(container.wait_unless(&stop)?)
    })
}

/// The options of a program that runs only a service.
#[derive(Default)]
struct ContainerOptions {
    service: Config,
    /// Options of the container's Aeron client.
    aeron: client::Config,
    events: EventOptions,
    idle: Option<IdleStrategy>,
}

impl ContainerOptions {
    fn set(&mut self, name: &str, text: &str) -> Result<(), SettingError> {
        if name == IDLE_STRATEGY {
            self.idle = runtime::config::parse(IDLE_STRATEGY, text)?;
            return Ok(());
        }
        let results =
            [self.service.set(name, text), self.aeron.set(name, text), self.events.set(name, text)];
        set_in_all(name, results)
    }

    fn rows() -> Vec<OptionRow> {
        let mut idle = RunOptions::options();
        idle.retain(|row| row.property == IDLE_STRATEGY);
        options_of_all([
            Config::options(),
            idle,
            client::Config::options(),
            EventOptions::options(),
        ])
    }

    /// The values that follow from the keys in the configuration file of the node.
    fn derived_values(&self, arguments: &ProgramArguments) -> DerivedValues {
        let Some(file) = &arguments.file else { return DerivedValues::new() };
        let defaults = [Config::default().values(), client::Config::default().values()].concat();
        let values = [self.service.values(), self.aeron.values()].concat().into_iter();
        let changed = values.filter(|value| !defaults.contains(value));
        changed.map(|(name, value)| (name, (value, file.display().to_string()))).collect()
    }
}

fn configure(
    arguments: &ProgramArguments,
) -> Result<(ContainerOptions, GivenOptions), OptionsError> {
    let given = GivenOptions::read(&arguments.sources, &aeron::SERVICE, ContainerOptions::rows())?;
    let file = arguments.file.as_deref();
    let MergedOptions { options: mut keys, mut given, .. } =
        MergedOptions::new(given, file, arguments.keys.clone(), str::to_string)?;
    let mut options = ContainerOptions::default();
    if file.is_some() || arguments.keys != NodeOptions::default() {
        // If `aeron.cluster.services.dir` is set, `aeron.cluster.dir` is the directory of the
        // consensus module. So the service ignores `aeron.cluster.dir`, unless this property is on
        // the command line.
        if given.last("aeron.cluster.services.dir").is_some() {
            given.options.retain(|option| {
                option.name != "aeron.cluster.dir" || matches!(option.origin, Origin::Flag(_))
            });
        }
        // `options_of_node` needs these properties in addition to the keys of the TOML file.
        let names = [MEMBERS, MEMBER_ID, "aeron.cluster.services.dir"];
        let properties = names.iter().filter_map(|name| given.last(name));
        keys.properties = properties.map(|it| (it.name.clone(), it.value.clone())).collect();
        options = options_of_node(&keys)?;
    }
    given.apply(|name, text| options.set(name, text))?;
    Ok((options, given))
}

/// The options of a service in a process of its own, from those of its node.
fn options_of_node(options: &NodeOptions) -> Result<ContainerOptions, NodeOptionsError> {
    let mut settings = options.settings()?;
    if settings.aeron_directory.is_none() {
        let directory = driver_directory::find(&os::files::OsFiles, &settings.directory);
        settings.aeron_directory = Some(directory.map_err(NodeOptionsError::Directory)?);
    }
    // The services in the file are those that the node itself runs. This process runs another
    // service, which gets the default name.
    settings.services = vec![String::new()];
    let mut config = settings.config()?;
    let service = config.services.remove(0);
    Ok(ContainerOptions { service, aeron: config.client, events: config.events, idle: None })
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::options::properties::Sources;

    fn read(line: &[&str], variables: &[(&str, &str)]) -> Result<ContainerOptions, String> {
        let variables = variables.iter().map(|(name, text)| (name.to_string(), text.to_string()));
        let sources = Sources { variables: variables.collect(), ..Sources::default() };
        let arguments = ProgramArguments::parse("orders", line, sources)?;
        configure(&arguments).map(|(options, _)| options).map_err(|error| error.to_string())
    }

    #[test]
    fn properties_and_variables_name_the_node_of_a_service() {
        let line = [
            "aeron.cluster.dir = /var/lib/orders/cluster",
            "aeron.cluster.service.id=1",
            "aeron.cluster.idle.strategy=org.agrona.concurrent.YieldingIdleStrategy",
            "aeron.cluster.authenticator.supplier=org.example.OfTheModule",
            "aeron.event.log.filename=/var/log/orders",
        ];
        let options = read(&line, &[("AERON_DIR", "/dev/shm/orders")]).unwrap();
        assert_eq!(options.aeron.directory, Path::new("/dev/shm/orders"));
        assert_eq!(options.service.directory, Path::new("/var/lib/orders/cluster"));
        assert_eq!((options.service.service_id, options.idle), (1, Some(IdleStrategy::Yield)));
        assert_eq!(options.events.file.as_deref(), Some(Path::new("/var/log/orders")));
        let error = read(&["aeron.no.such=1", "--strict"], &[]).err().unwrap();
        assert_eq!(error, "no option is called aeron.no.such");
    }

    #[test]
    fn a_service_takes_its_options_from_the_file_of_its_node() {
        let text = "directory = '/var/lib/orders'\naeron_directory = '/dev/shm/orders'\n\
                    cluster_id = 2\nmember_id = 0\nhosts = ['a']\nservice = 'none'\n\
                    secret_file = '/etc/secret'\n\
                    [properties]\n'aeron.cluster.service.snapshot.threshold' = '5s'\n\
                    'aeron.cluster.dir' = '/cluster'\n'aeron.cluster.services.dir' = '/services'";
        let path = std::env::temp_dir().join(format!("coracle-service-{}", std::process::id()));
        std::fs::write(&path, text).unwrap();
        let variables = [("AERON_DIR", "/other"), ("AERON_CLUSTER_SERVICE_ID", "1")];
        let ContainerOptions { service: config, aeron, .. } =
            read(&[path.to_str().unwrap()], &variables).unwrap();
        std::fs::remove_file(path).unwrap();
        assert_eq!(aeron.directory, Path::new("/dev/shm/orders"));
        assert_eq!(config.directory, Path::new("/services"));
        assert_eq!((config.cluster_id, config.service_id), (2, 1));
        assert_eq!(config.snapshot_threshold, Nanos::from_secs(5));
        assert!(config.archive_secret.is_set());
    }
}
