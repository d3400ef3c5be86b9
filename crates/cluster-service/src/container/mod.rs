//! [`Container`]: the agent that runs one service of a node.
//!
//! ```text
//! Connecting   connects to the driver
//! Preparing    adds streams and counters
//! Recovering   waits for two counters of the module: where to start, and the commit position
//! Loading      restores the snapshot, if there is one, and then awaits its files
//! Active       reads the log
//! Ending       sends the last acknowledgements, then halts
//! ```
//!
//! The first two are variants of `Phase`. The other four are variants of `Stage`, and follow each
//! other within `Phase::Running`. If the member has to start from another snapshot, the
//! container begins again at `Connecting`, with a new instance of the service. If the service fails
//! because its program lacks the rules of the log, the stage `LaterSnapshot` asks for such a fetch.

pub(crate) mod active;
pub(crate) mod event_log;
mod files;
mod later_snapshot;
pub(crate) mod log_reader;
mod log_recovery;
pub(crate) mod mark;
mod preparing;
pub(crate) mod query_link;
mod query_load;
mod reload;
mod resource;
pub(crate) mod service_client;
mod snapshot_files;

use client::{Client, Connecting, Handle};
use runtime::duty_cycle::{FullPassTimer, StallTracker};
use runtime::{Agent, Halt, Nanos, Now, Ports, Work};
use wire::cluster::fingerprint::Receipt;
use wire::position::Position;

use crate::archive::SnapshotLoad;
use crate::config::Config;
use crate::container::active::{Active, CycleContext, StopReason};
use crate::container::event_log::{Activity, ServiceEvents};
use crate::container::later_snapshot::LaterSnapshot;
use crate::container::mark::{MarkFileError, ServiceMark};
use crate::container::preparing::Preparing;
use crate::container::reload::Reload;
use crate::container::service_client::ServiceClient;
use crate::container::snapshot_files::SnapshotFiles;
use crate::fingerprints::Gate;
use crate::fingerprints::receipt::{self, Receipts};
use crate::host::Host;
use crate::host::failures::Verdict;
use crate::interface::managed::read_skips;
use crate::interface::service::ClusteredService;
use crate::link::ModuleLink;
use crate::link::counters::{
    CommitPosition, ContainerCounters, GaugeCounters, RecoveryState, is_restart_requested,
    next_search_time,
};
use crate::tables::Tables;

/// Time limit for sending the last acknowledgements.
const ENDING_TIMEOUT: Nanos = Nanos::from_secs(1);

/// An [`Agent`] that runs one service and never blocks. A node with several services has a
/// container for each.
///
/// The container has its own client of the driver, and calls that client's `do_work`. During a slow
/// callback of the service, another thread has to step the client: see [`ServiceClient`]. The
/// container ends with [`Halt::Terminated`] when the consensus module requests the termination or
/// has ended, and with [`Halt::Failed`] when an error prevents the container from continuing.
pub struct Container {
    config: Config,
    /// Options of the client of the driver.
    aeron: client::Config,
    ports: Ports,
    name: String,
    mark: ServiceMark,
    events: ServiceEvents,
    host: Host,
    /// The client of the driver, in the phase `Running`.
    client: ServiceClient,
    phase: Phase,
    /// Errors that are not in the error log yet.
    pending_errors: Vec<String>,
    /// The verdicts for which the service has started again, the newest first.
    missed: Vec<Verdict>,
    /// For the stage `LaterSnapshot` or `Reload`, which takes it.
    commit: Option<CommitPosition>,
    /// The receipt that this build had left, and has removed for the time that it runs.
    earlier_receipt: Option<Receipt>,
    /// Those of a typed service, outside the phase `Running`.
    tables: Option<Box<Tables>>,
    /// How often in a row the service has started again for damaged tables, and when it last has.
    damage_reloads: (u32, Nanos),
}

enum Phase {
    Connecting(Box<Connecting>),
    Preparing(Box<Preparing>),
    Running(Box<Running>),
    Ended,
}

struct Running {
    handle: Handle,
    counters: ContainerCounters,
    gauges: GaugeCounters,
    link: ModuleLink,
    files: SnapshotFiles,
    stalls: StallTracker,
    /// Decides which passes are full. Only a full pass steps the driver's client, checks for
    /// commands of the module, and checks whether the driver has opened the channels to clients.
    full_pass_timer: FullPassTimer,
    stage: Stage,
}

enum Stage {
    Recovering { search_at: Nanos },
    Loading { commit: CommitPosition, load: Box<SnapshotLoad> },
    AwaitingFiles { commit: CommitPosition, recording_id: i64 },
    Active(Box<Active>),
    LaterSnapshot(Box<LaterSnapshot>),
    Reload(Box<Reload>),
    Ending { deadline: Nanos, halt: Halt },
}

impl Stage {
    fn activity(&self) -> Activity {
        match self {
            Self::Recovering { .. } | Self::LaterSnapshot(_) | Self::Reload(_) => {
                Activity::AwaitingModule
            }
            Self::Loading { .. } | Self::AwaitingFiles { .. } => Activity::LoadingSnapshot,
            Self::Active(active) if active.is_taking_snapshot() => Activity::TakingSnapshot,
            Self::Active(_) => Activity::Active,
            Self::Ending { .. } => Activity::Ending,
        }
    }
}

fn failed(error: impl std::fmt::Display) -> Halt {
    Halt::Failed(error.to_string())
}

impl Container {
    /// Creates the service's mark file, and begins to connect to the driver.
    ///
    /// # Errors
    /// Another container of this service is running, or the files cannot be created.
    pub fn launch(
        config: Config,
        client: client::Config,
        service: Box<dyn ClusteredService>,
        ports: &Ports,
        now: Now,
    ) -> Result<Self, MarkFileError> {
        let mark = ServiceMark::create(&config, &client.directory, ports, now)?;
        let name = config.display_name();
        let aeron = if client.name.is_empty() {
            client::Config { name: name.clone(), ..client }
        } else {
            client
        };
        let events = ServiceEvents::new(ports.event_log(), config.service_id);
        let mut host = Host::new(service, &config);
        let earlier_receipt = host
            .open_gate(&*ports.files, &config)
            .map_err(|source| MarkFileError::Io { path: receipt::path(&config), source })?;
        let phase = Phase::Connecting(Box::new(Client::connect(aeron.clone(), ports, now)));
        Ok(Self {
            tables: host
                .managed()
                .and_then(|it| it.disk_memory())
                .map(|_| Box::new(Tables::new(&config, ports, now))),
            damage_reloads: (0, now.mono),
            config,
            aeron,
            ports: ports.clone(),
            name,
            mark,
            events,
            host,
            client: ServiceClient::default(),
            phase,
            pending_errors: Vec::new(),
            missed: Vec::new(),
            commit: None,
            earlier_receipt,
        })
    }

    /// The container's client of the driver, for the thread that steps it during a slow callback of
    /// the service.
    #[must_use]
    pub fn client(&self) -> ServiceClient {
        self.client.clone()
    }

    fn step(&mut self, now: Now) -> Result<Work, Halt> {
        match std::mem::replace(&mut self.phase, Phase::Ended) {
            Phase::Connecting(mut connecting) => match connecting.poll(now).map_err(failed)? {
                None => {
                    let due = connecting.next_deadline();
                    self.phase = Phase::Connecting(connecting);
                    Ok(Work::NONE.due(due))
                }
                Some(client) => {
                    self.phase = Phase::Preparing(Box::new(self.prepare(client)));
                    Ok(Work::done(1))
                }
            },
            Phase::Preparing(preparing) => self.step_preparing(preparing, now),
            Phase::Running(mut running) => {
                let mut work = self.run(&mut running, now);
                if matches!(work, Err(Halt::Terminated))
                    && is_restart_requested(&running.handle, self.config.cluster_id)
                {
                    match self.host.new_service() {
                        Some(service) => {
                            self.tables = running.files.tables.take();
                            return Ok(self.restart(service, now));
                        }
                        None => work = Err(Halt::RestartNeeded),
                    }
                }
                // The phase is kept even if the container halts: in the phase `Ended`, `on_close`
                // would not close the client.
                self.phase = Phase::Running(running);
                work
            }
            Phase::Ended => Err(Halt::Terminated),
        }
    }

    /// Replaces the service by one that has not started, and connects to the driver again. The
    /// consensus module waits until the container's old client of the driver is closed.
    fn restart(&mut self, service: Box<dyn ClusteredService>, now: Now) -> Work {
        self.mark.end_snapshot();
        self.terminate_service(now);
        if let Some(tables) = &mut self.tables {
            tables.reset(&self.config);
            self.host.damage().into_iter().for_each(|it| tables.shelf.suspect(&it.suspects));
        }
        let earlier = std::mem::replace(&mut self.host, Host::new(service, &self.config));
        self.host.last_build = earlier.has_joined_live.then(|| earlier.gate.build());
        (self.host.gate, self.host.receipts) =
            (Gate::new(earlier.gate.build(), None), earlier.receipts);
        self.earlier_receipt = None;
        self.client.reset();
        let connecting = Client::connect(self.aeron.clone(), &self.ports, now);
        self.phase = Phase::Connecting(Box::new(connecting));
        Work::done(1)
    }

    /// Call this while the client is still open, so that the service can use its streams.
    fn terminate_service(&mut self, now: Now) {
        self.host.on_terminate();
        if let Some(cause) = self.host.take_failure() {
            self.mark.record_error(now, &format!("service: {cause}"));
        }
    }

    /// Lets a later build prove that it comes to the state from which this one has answered.
    fn leave_receipt(&mut self, has_failed: bool, now: Now) {
        let earlier = self.earlier_receipt.filter(|_| !self.host.has_joined_live);
        let Some(newest) = self.host.receipt.filter(|_| !has_failed).or(earlier) else { return };
        let both = [Some(newest), self.earlier_receipt].into_iter().flatten();
        let receipt = both.max_by_key(|it| it.log_position).unwrap_or(newest);
        let (files, directory) = (&*self.ports.files, &self.config.directory);
        let result = Receipts::open(files, &self.config, true)
            .and_then(|it| it.map_or(Ok(()), |it| it.write_final(receipt)))
            .and_then(|()| files.sync_directory(directory));
        if let Err(error) = result {
            let path = receipt::path(&self.config);
            self.mark.record_error(now, &format!("{}: {error}", path.display()));
        }
    }

    fn run(&mut self, running: &mut Running, now: Now) -> Result<Work, Halt> {
        if !running.full_pass_timer.is_full_pass(now)
            && let Some(work) = self.try_read_log(running, now)?
        {
            return Ok(running.full_pass_timer.after_short_pass(work));
        }
        let client_work = match self.client.do_work(now) {
            Ok(work) => work,
            Err(error) => {
                running.stage = self.end(StopReason::Failed(error.to_string()), now);
                self.record_pending_errors(&mut running.counters, now);
                return Err(failed(error));
            }
        };
        let stall = running.stalls.on_pass(now);
        running.counters.on_cycle(stall.new_longest, stall.exceeded);
        let handle = running.handle.clone();
        // This value is replaced below by the next stage.
        let stage =
            std::mem::replace(&mut running.stage, Stage::Recovering { search_at: Nanos::MAX });
        let result = self.advance(stage, running, &handle, now);
        let gauges = self.host.gauges.iter();
        if let Some(error) = running.gauges.publish(&handle, &self.config, gauges) {
            self.pending_errors.push(format!("cannot add the counter of a gauge: {error}"));
        }
        let (stage, work) = match result {
            Ok(next) => next,
            Err(stop) => (self.end(stop, now), Work::done(1)),
        };
        running.stage = stage;
        let served = running.files.serve((&self.config, &handle), now, &mut self.pending_errors);
        let served = served.and(self.keep_tables(running, now));
        self.events.on_pass(running.stage.activity(), self.host.event.role, now);
        self.record_pending_errors(&mut running.counters, now);
        if client_work.done > 0
            || running.files.is_sending()
            || !matches!(running.stage, Stage::Active(_))
        {
            running.full_pass_timer.on_rare_event(now);
        }
        let work = client_work.and(work).and(served);
        if work.done == 0 {
            // The thread may sleep until the next pass: that time is not a stall.
            running.stalls.resume();
        }
        match &running.stage {
            Stage::Ending { deadline, halt } if *deadline <= now.mono => Err(halt.clone()),
            _ => Ok(running.full_pass_timer.after_full_pass(work)),
        }
    }

    /// A short pass: only reads the log and lets the service do its background work. The other
    /// work of a full pass can wait, because it is not latency-critical. Returns `None` if
    /// a full pass is needed first.
    fn try_read_log(&mut self, running: &mut Running, now: Now) -> Result<Option<Work>, Halt> {
        let Running { handle, counters, link, files, stage, .. } = running;
        let Stage::Active(active) = stage else { return Ok(None) };
        let mut cycle = CycleContext {
            config: &self.config,
            ports: &self.ports,
            handle,
            host: &mut self.host,
            link,
            files,
            counters,
            mark: &self.mark,
            pending_errors: &mut self.pending_errors,
        };
        match active.try_read_log(&mut cycle, now) {
            Ok(work) => Ok(work),
            Err(stop) => {
                *stage = self.end(stop, now);
                Ok(Some(Work::done(1)))
            }
        }
    }

    fn advance(
        &mut self,
        stage: Stage,
        running: &mut Running,
        handle: &Handle,
        now: Now,
    ) -> Result<(Stage, Work), StopReason> {
        match stage {
            Stage::Recovering { search_at: at } if now.mono < at => {
                Ok((Stage::Recovering { search_at: at }, Work::NONE.due(at)))
            }
            Stage::Recovering { .. } => self.recover(running, handle, now),
            Stage::Loading { commit, .. } | Stage::AwaitingFiles { commit, .. }
                if !commit.is_alive(handle) =>
            {
                Err(StopReason::ModuleEnded)
            }
            Stage::Loading { commit, mut load } => {
                match load.poll(
                    (&self.config, handle),
                    &mut self.host,
                    &mut self.pending_errors,
                    now,
                ) {
                    Ok(None) => self.await_files((commit, load.recording_id), running, now),
                    Ok(Some(work)) => Ok((Stage::Loading { commit, load }, work)),
                    Err(error) => self.fail_start(format!("snapshot: {error}"), running, now),
                }
            }
            Stage::AwaitingFiles { commit, recording_id } => {
                self.await_files((commit, recording_id), running, now)
            }
            Stage::Active(mut active) => {
                let work = active.do_work(&mut self.cycle(running), now)?;
                Ok((Stage::Active(active), work))
            }
            Stage::LaterSnapshot(stage) => self.step_later_snapshot(stage, running, now),
            Stage::Reload(stage) => self.step_reload(stage, running, now),
            Stage::Ending { deadline, halt } => {
                let (sent, is_flushed) = running.link.flush(&mut self.host.requests)?;
                // Once everything is sent, the container halts without waiting for the deadline.
                let deadline = if is_flushed { now.mono } else { deadline };
                Ok((Stage::Ending { deadline, halt }, Work::done(sent).due(deadline)))
            }
        }
    }

    /// Searches for two counters of the module. The recovery counter contains the position and the
    /// snapshot from which the service starts. The other counter has the commit position.
    fn recover(
        &mut self,
        running: &mut Running,
        handle: &Handle,
        now: Now,
    ) -> Result<(Stage, Work), StopReason> {
        let (cluster_id, service_id) = (self.config.cluster_id, self.config.service_id);
        let recovery = RecoveryState::find(handle, cluster_id, service_id);
        let commit_and_state = recovery.and_then(|(state, owner_id)| {
            Some((CommitPosition::find(handle, cluster_id, owner_id)?, state))
        });
        let Some((commit, state)) = commit_and_state else {
            let at = next_search_time(now);
            return Ok((Stage::Recovering { search_at: at }, Work::NONE.due(at)));
        };
        self.commit = Some(commit.clone());
        self.host.is_added = state.is_added;
        let event = &mut self.host.event;
        event.time = state.timestamp;
        event.position = Position(state.log_position);
        event.leadership_term_id = state.leadership_term_id;
        match state.snapshot {
            None => self.start(commit, running, handle, now),
            Some(recording_id) => {
                let load = Box::new(SnapshotLoad::new(recording_id));
                Ok((Stage::Loading { commit, load }, Work::done(1)))
            }
        }
    }

    /// Starts the service. If there is a snapshot, it was restored before.
    fn start(
        &mut self,
        commit: CommitPosition,
        running: &mut Running,
        handle: &Handle,
        now: Now,
    ) -> Result<(Stage, Work), StopReason> {
        if let Some(service) = self.host.managed() {
            match read_skips(&*self.ports.files, &self.config.directory) {
                Ok(positions) => positions.into_iter().for_each(|it| service.skip(it)),
                Err(cause) => return self.fail_start(cause, running, now),
            }
        }
        self.host.prepare_handlers(&self.missed);
        self.host.on_start();
        if let Some(cause) = self.host.take_failure() {
            return self.fail_start(format!("service did not start: {cause}"), running, now);
        }
        self.host.report_vote();
        let (event, is_typed) = (self.host.event, self.host.managed().is_some());
        let mut active = Box::new(Active::new(commit, is_typed));
        active.skip_earlier_commands(&mut running.link)?;
        running.link.acknowledge(event.position, event.time, handle.client_id().0)?;
        Ok((Stage::Active(active), Work::done(1)))
    }

    /// Ends the container because the service could not start. Informs the module by an
    /// acknowledgement with -1 in place of the id of the container's client.
    fn fail_start(
        &mut self,
        cause: String,
        running: &mut Running,
        now: Now,
    ) -> Result<(Stage, Work), StopReason> {
        let reload = self.ask_for_reload(&cause, now);
        if let Some(stage) = reload.or_else(|| self.seek_later_snapshot(&cause, false, now)) {
            return Ok((stage, Work::done(1)));
        }
        let event = self.host.event;
        running.link.acknowledge(event.position, event.time, -1)?;
        self.pending_errors.push(cause.clone());
        let halt = Halt::Failed(cause);
        let deadline = now.mono + ENDING_TIMEOUT;
        Ok((Stage::Ending { deadline, halt }, Work::done(1)))
    }

    fn end(&mut self, stop: StopReason, now: Now) -> Stage {
        match stop {
            StopReason::ModuleEnded => Stage::Ending { deadline: now.mono, halt: Halt::Terminated },
            StopReason::Terminating => {
                let deadline = now.mono + ENDING_TIMEOUT;
                Stage::Ending { deadline, halt: Halt::Terminated }
            }
            StopReason::Failed(cause) => {
                let reload = self.ask_for_reload(&cause, now);
                if let Some(stage) = reload.or_else(|| self.seek_later_snapshot(&cause, true, now))
                {
                    return stage;
                }
                self.pending_errors.push(cause.clone());
                Stage::Ending { deadline: now.mono, halt: Halt::Failed(cause) }
            }
        }
    }

    fn record_pending_errors(&mut self, counters: &mut ContainerCounters, now: Now) {
        self.pending_errors
            .extend(self.host.requests.take_refused().map(|error| error.to_string()));
        for error in self.host.failures.errors.drain(..).chain(self.pending_errors.drain(..)) {
            counters.errors.add(1);
            self.mark.record_error(now, &error);
        }
    }
}

impl Agent for Container {
    fn name(&self) -> &str {
        &self.name
    }

    fn do_work(&mut self, now: Now) -> Result<Work, Halt> {
        let next_heartbeat = self.mark.heartbeat(now);
        let work = self.step(now);
        // In the phase `Running`, the cause was recorded when the container began to end.
        if let (Err(Halt::Failed(cause)), Phase::Ended) = (&work, &self.phase) {
            self.mark.record_error(now, cause);
        }
        Ok(work?.due(next_heartbeat))
    }

    fn on_close(&mut self, now: Now) {
        let has_failed = matches!(&self.phase, Phase::Running(running)
            if matches!(running.stage,
                Stage::Ending { halt: Halt::Failed(_), .. } | Stage::Reload(_)));
        match &mut self.phase {
            Phase::Preparing(preparing) => preparing.client.close(),
            Phase::Running(_) => {
                // If the container has failed during a snapshot, the snapshot may be the cause. For
                // example, a long call of `take_snapshot` can make the container's client time out.
                // So the snapshot's position stays in the mark file, and the next container skips
                // this snapshot.
                if !has_failed {
                    self.mark.end_snapshot();
                }
                self.terminate_service(now);
                self.client.close();
            }
            Phase::Connecting(_) | Phase::Ended => {}
        }
        self.leave_receipt(has_failed, now);
        self.mark.terminate();
    }
}
