//! The agent [`Archive`], which connects to the driver and then runs the conductor.
//!
//! ```text
//! Connecting -> Starting -> Running -> Ended
//! ```

use std::collections::VecDeque;
use std::path::{Path, PathBuf};

use client::{AddError, Client, ClientError, ConnectError, Connecting, Pending, Subscription};
use runtime::agent::{Agent, Halt, Work};
use runtime::duty_cycle::FullPassTimer;
use runtime::encryption::{Encryption, Exposed, check_loopback};
use runtime::ports::Ports;
use wire::counters::table::archive as rows;
use wire::position::StreamId;
use wire::time::Now;

use crate::conductor::events::EventsStream;
use crate::conductor::{Conductor, RequestSource, Setup};
use crate::config::{Config, ConfigError};
use crate::control::authentication::Authenticator;
use crate::counters::PendingCounters;
use crate::files::directory::{Directory, DirectoryError};

/// Why an archive cannot be launched.
#[derive(Debug, thiserror::Error)]
pub enum LaunchError {
    /// See [`ConfigError`].
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// See [`DirectoryError`].
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    /// See [`Exposed`].
    #[error(transparent)]
    Exposed(#[from] Exposed),
    /// The archive is to require encryption, which only its driver can do.
    #[error(
        "coracle.encryption.mode=require: no driver that requires encryption runs in {}: start it \
         with --key-file",
        .0.display()
    )]
    ClearDriver(PathBuf),
}

/// Why a launched archive cannot begin to accept requests, or later loses its client.
#[derive(Debug, thiserror::Error)]
enum StartError {
    #[error("cannot connect to the driver: {0}")]
    Connect(#[from] ConnectError),
    #[error("client ended: {0}")]
    Client(#[from] ClientError),
    #[error("cannot add the archive's control subscriptions and counters: {0}")]
    Add(#[from] AddError),
    #[error("an archive with id {0} is running on this driver")]
    Duplicate(i64),
}

impl From<StartError> for Halt {
    fn from(error: StartError) -> Self {
        Self::Failed(error.to_string())
    }
}

enum Stage {
    Connecting(Box<(Connecting, Directory, Box<dyn Authenticator>)>),
    Starting(Box<Starting>),
    Running(Box<(Client, Conductor)>),
    Ended,
}

/// Connected, and waiting for the driver to create counters and subscriptions.
struct Starting {
    client: Client,
    archive_id: i64,
    directory: Directory,
    authenticator: Box<dyn Authenticator>,
    counters: PendingCounters,
    pending_subscriptions: VecDeque<Pending<Subscription>>,
    added_subscriptions: Vec<Subscription>,
}

/// An archive. It runs the duty cycle of its own client of the driver, and can share its thread
/// with other agents.
pub struct Archive {
    config: Config,
    ports: Ports,
    stage: Stage,
    /// Full passes handle requests, sessions and messages from the driver. The short passes between
    /// them only record and replay.
    pass_timer: FullPassTimer,
    ends_stalled_replays: bool,
}

/// Opens the archive's directory, repairs the files of the previous run, and begins to connect to
/// the driver. The parameter `client_config` contains the directory of that driver.
///
/// Blocks on file I/O, which takes longer if recordings have to be repaired. Later, the agent
/// leaves syncs to background jobs, except when a recording is migrated, when its channel changes,
/// when an extension finds data beyond the stop position, and when the archive closes.
///
/// # Errors
/// See [`LaunchError`].
pub fn launch(
    config: Config,
    client_config: client::Config,
    authenticator: Box<dyn Authenticator>,
    ports: &Ports,
    now: Now,
) -> Result<Archive, LaunchError> {
    config.check()?;
    let driver_directory = client_config.directory.clone();
    let connecting = Client::connect(client_config, ports, now);
    check_encryption(&config, (&connecting, &driver_directory), ports, now)?;
    let directory = Directory::open(ports, &config, &driver_directory, now)?;
    let stage = Stage::Connecting(Box::new((connecting, directory, authenticator)));
    Ok(Archive {
        config,
        ports: ports.clone(),
        stage,
        pass_timer: FullPassTimer::relaxed(),
        ends_stalled_replays: false,
    })
}

/// Waits for the driver if the result depends on it.
fn check_encryption(
    config: &Config,
    (driver, directory): (&Connecting, &Path),
    ports: &Ports,
    now: Now,
) -> Result<(), LaunchError> {
    let refusal = match config.access.encryption {
        None => check_loopback(config.network_channels(), &*ports.network).err().map(Into::into),
        Some(Encryption::Require) => Some(LaunchError::ClearDriver(directory.into())),
        Some(_) => None,
    };
    let mode =
        || client::driver_counter(driver, wire::counters::table::encryption::MODE.type_id, now);
    refusal.filter(|_| mode() != Some(Encryption::Require as i64)).map_or(Ok(()), Err)
}

impl Archive {
    /// Lets a purge end the replays over UDP that stand in its way, once it has been requested
    /// every few seconds for 10 s and they have not advanced, or have fallen behind by another
    /// 4 GiB. Otherwise the archive refuses the purge for as long as they last, as Aeron does. Call
    /// this before the archive's first pass.
    pub const fn end_stalled_replays(&mut self) {
        self.ends_stalled_replays = true;
    }

    /// Whether the archive accepts requests.
    #[must_use]
    pub const fn is_running(&self) -> bool {
        matches!(self.stage, Stage::Running(_))
    }

    fn connect(
        &mut self,
        waiting: Box<(Connecting, Directory, Box<dyn Authenticator>)>,
        now: Now,
    ) -> Result<Work, StartError> {
        let (mut connecting, mut directory, authenticator) = *waiting;
        let next_heartbeat = directory.mark_file.beat(now);
        let Some(client) = connecting.poll(now)? else {
            let due = connecting.next_deadline().min(next_heartbeat);
            self.stage = Stage::Connecting(Box::new((connecting, directory, authenticator)));
            return Ok(Work::NONE.due(due));
        };
        let configured = self.config.control.archive_id;
        // With -1, the default, the archive uses the client id that it has at the driver.
        let archive_id = if configured == -1 { client.client_id().0 } else { configured };
        if is_archive_id_in_use(&client, archive_id) {
            return Err(StartError::Duplicate(archive_id));
        }
        directory.mark_file.set_archive_id(archive_id);
        let starting = Starting {
            counters: PendingCounters::request(
                &client,
                archive_id,
                self.config.limits.cycle_threshold,
            ),
            pending_subscriptions: self.control_subscriptions(&client),
            client,
            archive_id,
            directory,
            authenticator,
            added_subscriptions: Vec::new(),
        };
        self.stage = Stage::Starting(Box::new(starting));
        Ok(Work::done(1))
    }

    fn control_subscriptions(&self, client: &Client) -> VecDeque<Pending<Subscription>> {
        let control = &self.config.control;
        let stream_id = StreamId(control.local_stream_id);
        let local = client.add_subscription(&control.local_channel, stream_id);
        let mut pending = VecDeque::from([local]);
        if control.channel_enabled {
            let stream_id = StreamId(control.stream_id);
            let channel = client::open_to(client, "member,backup,operator", &control.channel);
            pending.push_back(client.add_subscription(&channel, stream_id));
        }
        pending
    }

    fn start(&mut self, mut starting: Box<Starting>, now: Now) -> Result<Work, StartError> {
        let next_heartbeat = starting.directory.mark_file.beat(now);
        let work = starting.client.do_work(now)?.due(next_heartbeat);
        let done = starting.poll()?;
        if !starting.is_complete() {
            self.stage = Stage::Starting(starting);
            return Ok(work.and(Work::done(done)));
        }
        let Starting { client, archive_id, directory, authenticator, counters, .. } = *starting;
        // This cannot fail, because `is_complete` has returned true.
        let counters = counters.into_counters().ok_or(ClientError::Closed)?;
        let events = EventsStream::new(&self.config.events, &client);
        let setup = Setup {
            config: self.config.clone(),
            archive_id,
            client: client.handle(),
            directory,
            authenticator,
            sources: starting.added_subscriptions.into_iter().map(RequestSource::new).collect(),
            events,
            counters,
            ends_stalled_replays: self.ends_stalled_replays,
        };
        let conductor = Conductor::new(setup, &self.ports, now);
        self.stage = Stage::Running(Box::new((client, conductor)));
        Ok(Work::done(1))
    }
}

impl Starting {
    /// Takes the counters and subscriptions that the driver has created, in the order of the
    /// requests.
    fn poll(&mut self) -> Result<usize, AddError> {
        let mut done = self.counters.poll()?;
        while let Some(pending) = self.pending_subscriptions.front_mut()
            && let Some(subscription) = pending.poll()?
        {
            drop(self.pending_subscriptions.pop_front());
            self.added_subscriptions.push(subscription);
            done += 1;
        }
        Ok(done)
    }

    fn is_complete(&self) -> bool {
        self.counters.is_complete() && self.pending_subscriptions.is_empty()
    }
}

/// Whether an archive with this id runs on the same driver. If so, its error counter exists.
fn is_archive_id_in_use(client: &Client, archive_id: i64) -> bool {
    client.counters().records().any(|record| {
        record.type_id == rows::ERRORS.type_id && record.key[..8] == archive_id.to_le_bytes()
    })
}

impl Agent for Archive {
    fn name(&self) -> &str {
        "archive"
    }

    fn do_work(&mut self, now: Now) -> Result<Work, Halt> {
        match std::mem::replace(&mut self.stage, Stage::Ended) {
            Stage::Connecting(waiting) => Ok(self.connect(waiting, now)?),
            Stage::Starting(starting) => Ok(self.start(starting, now)?),
            Stage::Running(mut running) => {
                let work = if self.pass_timer.is_full_pass(now) {
                    let (client, conductor) = &mut *running;
                    let client_work = client.do_work(now).map_err(StartError::from)?;
                    let work = conductor.do_work(now)?;
                    self.pass_timer
                        .on_requests(client_work.done + conductor.request_work_done(), now);
                    self.pass_timer.after_full_pass(client_work.and(work))
                } else {
                    self.pass_timer.after_short_pass(running.1.do_short_pass(now))
                };
                self.stage = Stage::Running(running);
                Ok(work)
            }
            Stage::Ended => Err(Halt::Terminated),
        }
    }

    fn on_close(&mut self, now: Now) {
        match std::mem::replace(&mut self.stage, Stage::Ended) {
            Stage::Running(running) => {
                let (mut client, mut conductor) = *running;
                conductor.close(now);
                client.close();
            }
            Stage::Connecting(waiting) => {
                let (_, mut directory, _) = *waiting;
                directory.mark_file.terminate();
            }
            Stage::Starting(mut starting) => {
                starting.directory.mark_file.terminate();
                starting.client.close();
            }
            Stage::Ended => {}
        }
    }
}
