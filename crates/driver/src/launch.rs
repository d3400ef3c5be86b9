//! Starts a driver: locks its directory, and creates the shared files and the agents.
//!
//! The start fails if another driver is found running in the directory. A running Coracle driver is
//! found by its lock. A running Aeron driver is found by its heartbeat, unless
//! `aeron.dir.delete.on.start` turns off that check.

pub(crate) mod directory;

use std::io::{self, ErrorKind};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use memory::broadcast::Transmitter;
use memory::buffer::AtomicBuffer;
use memory::counters::CountersManager;
use memory::error_log::ErrorLog;
use memory::loss_report::LossReport;
use memory::ring::{RingConsumer, RingLengthError};
use runtime::agent::Together;
use runtime::files::Mapping;
use runtime::idle::ControlledIdle;
use runtime::{Agent, Now, Ports};
use wire::cnc::{self, HeaderError, Sections};
use wire::counters::{CounterTypeId, DRIVER_OWNER_ID, Key, SystemCounter};

use crate::conductor::counter_space::CounterSpace;
use crate::conductor::logs::Logs;
use crate::conductor::proxy::ClientProxy;
use crate::conductor::{Conductor, ConductorContext};
use crate::config::{Config, ConfigError, EncryptionConfig};
use crate::encryption::keeper::KeyKeeper;
use crate::queue::queue;
use crate::receiver::Receiver;
use crate::relay::Relay;
use crate::sender::Sender;
use crate::system::SystemCounters;

/// Version of the control protocol that clients read from a system counter: 1.0.0.
const CONTROL_PROTOCOL_VERSION: cnc::PackedVersion = cnc::PackedVersion::new(1, 0, 0);
/// The version in the system counter `Version`, 1.53.0: the layout of shared memory follows the
/// source of that version of Aeron. The interoperability tests run Aeron 1.47.
const SOFTWARE_VERSION: cnc::PackedVersion = cnc::PackedVersion::new(1, 53, 0);

/// Why a driver could not be started.
#[derive(Debug, thiserror::Error)]
pub enum LaunchError {
    /// An option has a value that is not allowed, by itself or together with another option.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// Another driver is running in the directory.
    #[error("an active driver was found in {}", .0.display())]
    Active(PathBuf),
    /// The configured buffer lengths are invalid for `cnc.dat`.
    #[error(transparent)]
    Lengths(#[from] HeaderError),
    /// The length of a single buffer is invalid.
    #[error(transparent)]
    Length(#[from] RingLengthError),
    /// The buffer for counters is too small for the system counters.
    #[error("counters: {0}")]
    Counters(#[from] memory::counters::CounterError),
    /// A file system operation failed.
    #[error("{}: {error}", path.display())]
    Io {
        /// The file or directory concerned.
        path: PathBuf,
        /// The error of the file system.
        error: io::Error,
    },
    /// There is no space for a file in the file system of the directory.
    #[error("{}: no space for {length} bytes: {error}", path.display())]
    Space {
        /// The file that was to be created.
        path: PathBuf,
        /// Its length in bytes.
        length: u64,
        /// The error of the file system.
        error: io::Error,
    },
}

/// The three agents of a driver, to be run on one thread or on several.
pub struct DriverAgents {
    /// Executes client commands and manages life cycles and limits.
    pub conductor: Box<dyn Agent>,
    /// Sends the data of network publications.
    pub sender: Box<dyn Agent>,
    /// Receives data for images.
    pub receiver: Box<dyn Agent>,
}

impl DriverAgents {
    /// All three agents as one.
    #[must_use]
    pub fn together(self) -> Together {
        Together::new("driver", vec![self.sender, self.receiver, self.conductor])
    }

    /// The conductor by itself, and sender and receiver as one agent.
    #[must_use]
    pub fn network_together(self) -> (Box<dyn Agent>, Together) {
        let network = Together::new("sender-receiver", vec![self.sender, self.receiver]);
        (self.conductor, network)
    }
}

/// Creates the shared files and the agents of a driver. Clients may connect once this function has
/// returned.
///
/// `now` becomes the start time in `cnc.dat`. The age of an earlier driver's heartbeat is computed
/// from it too.
///
/// # Errors
/// See [`LaunchError`]. Files that were created before the error may stay in the directory. If
/// there is too little space, `cnc.dat` is removed again.
pub fn launch(config: Config, ports: &Ports, now: Now) -> Result<DriverAgents, LaunchError> {
    config.check()?;
    let keys = KeyKeeper::load(&config.encryption, ports, now)?;
    let lock = directory::prepare(&config, ports, now)?;
    let header = cnc::Header {
        lengths: cnc::BufferLengths {
            to_driver: config.buffers.to_driver_length,
            to_clients: config.buffers.to_clients_length,
            counters_metadata: config.buffers.counters_values_length.saturating_mul(4),
            counters_values: config.buffers.counters_values_length,
            error_log: config.buffers.error_log_length,
        },
        client_liveness_timeout_ns: config.timeouts.client_liveness.0,
        start_timestamp_ms: now.epoch_millis(),
        pid: ports.process_id,
        file_page_size: config.directory.file_page_size,
    };
    let sections = header.lengths.sections()?;
    let page = u64::from(config.directory.file_page_size.unsigned_abs());
    let path = config.directory.path.join(cnc::FILE_NAME);
    let length = (sections.end() as u64).next_multiple_of(page);
    // Reserves disk space for everything except the counters. On a full file system, a write to a
    // mapped page without disk space (a hole) would end this process or a client with SIGBUS.
    // `CounterSpace` reserves space for counters as they are allocated.
    let reserved =
        [0..sections.counters_metadata.offset, sections.error_log.offset..sections.end()];
    let mapping = create_reserved(ports, &path, length, reserved)?;
    let cnc_buffer = AtomicBuffer::new(Arc::clone(mapping.region()));
    cnc_buffer.copy_in(0, &header.to_bytes());
    let loss_path = config.directory.path.join(wire::loss_report::FILE_NAME);
    let loss_length = u64::from(config.buffers.loss_report_length.unsigned_abs());
    let loss_length = loss_length.next_multiple_of(page);
    let whole_report = 0..usize::try_from(loss_length).unwrap_or(usize::MAX);
    let loss = create_reserved(ports, &loss_path, loss_length, [whole_report]);
    let loss = loss.inspect_err(|_| remove_cnc_file(ports, &path))?;
    let loss_report = LossReport::new(AtomicBuffer::new(Arc::clone(loss.region())));
    let agents =
        create_agents(config, ports, (&cnc_buffer, &sections), loss_report, (lock, keys), now)?;
    // Release: a client that reads the version sees everything that was written before.
    cnc_buffer.store_i32_release(cnc::VERSION_OFFSET, cnc::VERSION.0);
    Ok(agents)
}

/// Reads the keys and secrets as [`launch()`] does. Returns the key that the driver would use.
pub fn check_keys(
    config: &EncryptionConfig,
    ports: &Ports,
    now: Now,
) -> Result<Option<security::IssuedKey>, LaunchError> {
    Ok(KeyKeeper::load(config, ports, now)?.and_then(KeyKeeper::into_key))
}

/// Creates and maps a file, and reserves space for the given parts.
fn create_reserved(
    ports: &Ports,
    path: &Path,
    length: u64,
    parts: impl IntoIterator<Item = Range<usize>>,
) -> Result<Mapping, LaunchError> {
    let files = &ports.files;
    // `false`: does not reserve space for the whole file.
    let mapping = files.create_mapped(path, length, false).map_err(file_error(path, length))?;
    for part in parts {
        if let Err(error) = files.reserve_range(path, part.start as u64..part.end as u64) {
            let _removed = files.remove(path);
            return Err(file_error(path, length)(error));
        }
    }
    Ok(mapping)
}

/// Removes the `cnc.dat` of a failed start. A cluster node that finds this file in shared memory
/// puts the driver's directory there again, without checking the free space. Without the file, the
/// node can choose a directory on disk at its next start.
fn remove_cnc_file(ports: &Ports, path: &Path) {
    let _removed = ports.files.remove(path);
}

fn file_error(path: &Path, length: u64) -> impl FnOnce(io::Error) -> LaunchError {
    let path = path.to_path_buf();
    move |error| match error.kind() {
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => {
            LaunchError::Space { path, length, error }
        }
        _ => LaunchError::Io { path, error },
    }
}

fn create_agents(
    config: Config,
    ports: &Ports,
    (cnc_buffer, sections): (&AtomicBuffer, &Sections),
    loss_report: LossReport,
    (lock, mut keys): (directory::Lock, Option<KeyKeeper>),
    now: Now,
) -> Result<DriverAgents, LaunchError> {
    let section = |section: cnc::Section| cnc_buffer.slice(section.offset, section.length);
    let values = section(sections.counters_values);
    let mut counters = CountersManager::new(
        section(sections.counters_metadata),
        values.clone(),
        config.timeouts.counter_reuse.as_millis(),
    );
    let path = config.directory.path.join(cnc::FILE_NAME);
    let mut space = CounterSpace::new(Arc::clone(&ports.files), path.clone(), sections);
    let reserved = space.reserve(SystemCounter::ALL.len());
    let reserved = reserved.map_err(file_error(&path, sections.end() as u64));
    reserved.inspect_err(|_| remove_cnc_file(ports, &path))?;
    allocate_system_counters(&mut counters, &config, now)?;
    let system = SystemCounters::new(values);
    let mut commands = RingConsumer::new(section(sections.to_driver))?;
    // Takes correlation id 0, so that no command gets it: answers to invalid commands carry 0.
    let _zero = commands.producer().next_correlation_id();
    commands.set_heartbeat_ms(now.epoch_millis());
    let mut proxy = ClientProxy::new(
        Transmitter::new(section(sections.to_clients))?,
        (counters, space),
        system.clone(),
        ErrorLog::new(section(sections.error_log)),
        ports.event_log(),
    );
    let added = keys.as_mut().map(|keys| keys.add_counters(&mut proxy)).transpose();
    added.map_err(|it| LaunchError::Io { path, error: io::Error::other(it.text) })?;
    let (to_sender, sender_inbox) = queue(SystemCounter::SenderProxyFails, &system);
    let (to_receiver, receiver_inbox) = queue(SystemCounter::ReceiverProxyFails, &system);
    let (sender_events, inbox) = queue(SystemCounter::ConductorProxyFails, &system);
    let receiver_events = sender_events.another_outbox();
    let mut sender = Sender::new(&config, sender_inbox, sender_events, system.clone());
    let receiver_queues = (receiver_inbox, receiver_events);
    let relay = Arc::new(Relay::new(ports.rng("driver relay")));
    let mut receiver =
        Receiver::new(&config, receiver_queues, loss_report, Arc::clone(&relay), system.clone());
    sender.encryption = keys.as_ref().map(|keys| Arc::clone(&keys.shared));
    receiver.encryption.clone_from(&sender.encryption);
    let files = Arc::clone(&ports.files);
    let logs = Logs::new(Arc::clone(&files), ports.background(), &config.directory, system);
    let conductor = Conductor::new(ConductorContext {
        network: Arc::clone(&ports.network),
        files,
        workers: Arc::clone(&ports.workers),
        commands,
        proxy,
        logs,
        relay,
        to_sender,
        to_receiver,
        inbox,
        rng: ports.rng("driver conductor"),
        lock,
        keys,
        config,
    });
    Ok(DriverAgents {
        conductor: Box::new(conductor),
        sender: Box::new(sender),
        receiver: Box::new(receiver),
    })
}

fn allocate_system_counters(
    counters: &mut CountersManager,
    config: &Config,
    now: Now,
) -> Result<(), LaunchError> {
    for counter in SystemCounter::ALL {
        let id = counter.id();
        let label = system_label(counter, config);
        let key = Key::of_i32(id);
        let mut allocated =
            counters.allocate_keyed(CounterTypeId::SYSTEM, &key, &label, now.epoch_millis())?;
        allocated.identify(i64::from(id), DRIVER_OWNER_ID, 0);
        allocated.set_release(match counter {
            SystemCounter::Version => i64::from(SOFTWARE_VERSION.0),
            SystemCounter::ControlProtocolVersion => i64::from(CONTROL_PROTOCOL_VERSION.0),
            SystemCounter::ControllableIdleStrategy if config.agents.is_controllable() => {
                ControlledIdle::Park as i64
            }
            _ => 0,
        });
    }
    Ok(())
}

/// The label of a system counter, with the driver's version, threading mode or threshold appended.
fn system_label(counter: SystemCounter, config: &Config) -> String {
    let label = counter.label();
    let mode = &config.agents.threading_mode;
    let threshold = |span: runtime::Nanos| runtime::config::Setting::show(&span);
    let version = "version=1.53.0 commit=coracle";
    match counter {
        SystemCounter::Errors | SystemCounter::Version => format!("{label}: {version}"),
        SystemCounter::ConductorMaxCycleTime
        | SystemCounter::SenderMaxCycleTime
        | SystemCounter::ReceiverMaxCycleTime => format!("{label}: {mode}"),
        SystemCounter::ConductorCycleTimeThresholdExceeded => {
            format!(
                "{label}: threshold={} {mode}",
                threshold(config.agents.conductor_cycle_threshold)
            )
        }
        SystemCounter::SenderCycleTimeThresholdExceeded => {
            format!("{label}: threshold={} {mode}", threshold(config.agents.sender_cycle_threshold))
        }
        SystemCounter::ReceiverCycleTimeThresholdExceeded => {
            format!(
                "{label}: threshold={} {mode}",
                threshold(config.agents.receiver_cycle_threshold)
            )
        }
        SystemCounter::NameResolverTimeThresholdExceeded => {
            format!("{label}: threshold={}", threshold(config.name_resolver_threshold()))
        }
        _ => label.to_string(),
    }
}
