//! The main state of a service container. It joins and reads the logs that the consensus module
//! names, and takes a snapshot when the log requests one.
//!
//! ```text
//! None --JoinLog--> Joining --ack--> Reading --end of the log--> None
//!                                      |  ^ ack
//!                                      v  |
//!                                   snapshot
//! ```
//!
//! On a follower, the module may also command a snapshot that no other member takes. The container
//! then closes its subscription to the log first, so that the log's flow control does not wait for
//! this service during the snapshot. After the snapshot the state is `None`.
//!
//! "ack" is an acknowledgement to the module. After a snapshot it contains the recording id, or -1
//! if the snapshot failed. If a log cannot be joined in time, the container still acknowledges the
//! `JoinLog` command, and returns to the state `None`.
//!
//! Whenever the service has no log and is behind the module, the state is `Recovering`: the
//! container replays the missing part from the archive, whatever has ended the stream.

mod snapshots;
mod waiting;

use client::Handle;
use runtime::{Nanos, Now, Ports, Work};
use wire::cluster::Role;
use wire::cluster::retention::ACCEPTS_SNAPSHOT_COMMANDS;
use wire::cluster::service::LOG_NOT_JOINED;
use wire::position::Position;

use crate::archive::task::SnapshotTask;
use crate::config::Config;
use crate::container::log_reader::{IncompleteMessage, JoinProgress, Joining, LogReader};
use crate::container::log_recovery::LogRecovery;
use crate::container::mark::ServiceMark;
use crate::container::query_link::QueryLink;
use crate::container::snapshot_files::SnapshotFiles;
use crate::feed::Feed;
use crate::feed::files::FeedFiles;
use crate::host::Host;
use crate::host::session::CHANNEL_WAIT_MAX;
use crate::link::counters::{CommitPosition, ContainerCounters};
use crate::link::cycle::Cycle;
use crate::link::{LogToJoin, ModuleCommand, ModuleLink};

/// A module sends a service one join at a time, so only a few commands can be unread.
const EARLIER_COMMANDS_MAX: usize = 64;

/// The parts of a container that [`Active`] uses in one pass of the container's duty cycle.
pub(crate) struct CycleContext<'a> {
    pub(crate) config: &'a Config,
    pub(crate) ports: &'a Ports,
    pub(crate) handle: &'a Handle,
    pub(crate) host: &'a mut Host,
    pub(crate) link: &'a mut ModuleLink,
    pub(crate) files: &'a mut SnapshotFiles,
    pub(crate) counters: &'a mut ContainerCounters,
    pub(crate) mark: &'a ServiceMark,
    /// Errors that are not in the error log yet.
    pub(crate) pending_errors: &'a mut Vec<String>,
}

impl CycleContext<'_> {
    /// The parts for the feed and the tables.
    #[inline]
    pub(super) fn split(&mut self) -> (Cycle<'_>, &mut FeedFiles) {
        let Self { config, handle, host, link, counters, pending_errors, files, .. } = self;
        (Cycle { config, handle, host, link, counters, pending_errors }, &mut files.feed)
    }

    /// When to ask again, if the service may execute nothing now: the driver is still opening the
    /// channel to a client, or the disk is far behind.
    #[inline]
    fn wait(&self, now: Now) -> Option<Nanos> {
        let channel = self.host.sessions.is_waiting().then(|| now.mono + CHANNEL_WAIT_MAX);
        channel.or_else(|| self.disk_wait(now))
    }

    #[inline]
    fn disk_wait(&self, now: Now) -> Option<Nanos> {
        let feed =
            Feed::is_full(&self.host.tail, &self.files.feed).then(|| now.mono + CHANNEL_WAIT_MAX);
        feed.or_else(|| self.files.tables.as_ref()?.pause_end(now.mono))
    }
}

/// Why a container ends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum StopReason {
    /// The consensus module has ended.
    ModuleEnded,
    /// The module has requested that the container ends. Acknowledgements may still have to be
    /// sent.
    Terminating,
    /// The container cannot continue.
    Failed(String),
}

impl From<String> for StopReason {
    fn from(cause: String) -> Self {
        Self::Failed(cause)
    }
}

/// A container whose service has started.
pub(crate) struct Active {
    commit: CommitPosition,
    log: LogState,
    /// The message that was incomplete at the end of the previous log. The next log may contain the
    /// rest.
    incomplete: IncompleteMessage,
    /// The log to join once the current one has ended.
    next_join: Option<LogToJoin>,
    /// As in the last command to join a log; `None` before the first one.
    is_standby: Option<bool>,
    snapshot: Option<Box<SnapshotTask>>,
    /// A snapshot for which the log does not wait.
    background: Option<Box<SnapshotTask>>,
    /// Log position at which the container ends, and whether it acknowledges that to the module.
    termination: Option<(Position, bool)>,
    /// Log position that the container acknowledges once it has read the log up to there.
    requested_ack: Option<Position>,
    commanded_snapshot: Option<CommandedSnapshot>,
    /// `None` before the first pass.
    queries: Option<QueryLink>,
    feed: Feed,
    /// Whether the log may have verdicts on the handlers of the service.
    is_typed: bool,
    /// Where the live log was joined, until the service has executed what it has read before.
    live_from: Option<Position>,
    /// 0, unless a simulation test has injected a bug.
    beyond_commit: i64,
}

/// A snapshot that the module has commanded. It begins once the service has reached `position`.
struct CommandedSnapshot {
    position: Position,
    /// Maximum rate at which the snapshot is recorded, in bytes per second; 0 means no limit.
    rate: i64,
    is_cancelled: bool,
}

enum LogState {
    None,
    Joining(Box<Joining>),
    Reading(Box<LogReader>),
    Recovering(Box<LogRecovery>),
}

impl Active {
    pub(crate) fn new(commit: CommitPosition, is_typed: bool) -> Self {
        Self {
            commit,
            log: LogState::None,
            incomplete: IncompleteMessage::default(),
            next_join: None,
            is_standby: None,
            snapshot: None,
            background: None,
            termination: None,
            requested_ack: None,
            commanded_snapshot: None,
            queries: None,
            feed: Feed::default(),
            is_typed,
            live_from: None,
            beyond_commit: 4096 * i64::from(runtime::point::is_bug_injected("feed-uncommitted")),
        }
    }

    /// Call this before the start is acknowledged. Until then a module names no log and commands no
    /// snapshot. So such commands are those of an earlier module, which the service of that time
    /// left unread because it hung.
    pub(crate) fn skip_earlier_commands(&mut self, link: &mut ModuleLink) -> Result<(), String> {
        for _ in 0..EARLIER_COMMANDS_MAX {
            match link.poll()? {
                Some(command) => self.on_command(command),
                None if link.has_unread_earlier_stream() => {}
                None => break,
            }
        }
        (self.next_join, self.commanded_snapshot) = (None, None);
        Ok(())
    }

    pub(crate) const fn is_taking_snapshot(&self) -> bool {
        self.snapshot.is_some()
    }

    pub(crate) fn do_work(
        &mut self,
        cycle: &mut CycleContext<'_>,
        now: Now,
    ) -> Result<Work, StopReason> {
        if let Some(damage) = cycle.host.damage() {
            return Err(StopReason::Failed(damage.cause.clone()));
        }
        let work = self.step(cycle, now)?;
        if cycle.host.failures.has_panicked_in_snapshot {
            // The task first deletes its recording, and reports its failure to the module.
            let cause = || StopReason::Failed("service: panicked in take_snapshot".to_string());
            return self.snapshot.as_ref().map(|_| work).ok_or_else(cause);
        }
        let work = work.and(do_background_work(cycle, now)?);
        let work = work.and(self.step_background(cycle, now)?);
        let queries = self.queries.get_or_insert_with(|| QueryLink::new(cycle.config, cycle.ports));
        queries.connect(cycle.handle, now, cycle.pending_errors);
        Ok(work.and(self.answer_queries(cycle, now)).and(self.serve_feed(cycle, now)))
    }

    #[inline]
    fn serve_feed(&mut self, cycle: &mut CycleContext<'_>, now: Now) -> Work {
        if !self.feed.is_used(&cycle.host.tail) {
            return Work::NONE;
        }
        let network = &*cycle.ports.network;
        let (mut cycle, files) = cycle.split();
        let sent = self.feed.broadcast(&mut cycle, network, now.mono);
        sent.and(self.feed.do_work(&mut cycle, files, now, &mut |answer| {
            self.queries.as_mut().is_some_and(|link| link.send(answer))
        }))
    }

    #[inline]
    fn answer_queries(&mut self, cycle: &mut CycleContext<'_>, now: Now) -> Work {
        let Some(queries) = self.queries.as_mut().filter(|it| it.is_open()) else {
            return Work::NONE;
        };
        // A query waits until the service has reached a certain log position. That position may lie
        // after the last event, within padding or an incomplete message. So the reader's position
        // is used if it is higher than that of the last event.
        let executed_position = match &self.log {
            LogState::Reading(reader) if cycle.host.ahead.is_empty() => {
                reader.position().max(cycle.host.event.position)
            }
            _ => cycle.host.event.position,
        };
        queries.answer(
            cycle.host,
            executed_position,
            (&mut self.feed.reads, now),
            cycle.pending_errors,
        )
    }

    fn step(&mut self, cycle: &mut CycleContext<'_>, now: Now) -> Result<Work, StopReason> {
        if !self.commit.is_alive(cycle.handle) {
            return Err(StopReason::ModuleEnded);
        }
        let mut done = 0;
        if let Some(command) = cycle.link.poll()? {
            match (command, cycle.host.managed()) {
                (ModuleCommand::Skip(all), Some(it)) => all.into_iter().for_each(|at| it.skip(at)),
                (ModuleCommand::FeedSources(bytes), _) => {
                    self.feed.on_sources(&bytes, &mut cycle.files.feed)
                }
                (command, _) => self.on_command(command),
            }
            done += 1;
        }
        let (opened, channel_error) = cycle.host.sessions.poll(cycle.handle, now.mono);
        done += opened;
        cycle.pending_errors.extend(channel_error);
        if self.snapshot.is_some() {
            return Ok(Work::done(done).and(self.step_snapshot(cycle, now)?));
        }
        let (sent, is_flushed) = cycle.link.flush(&mut cycle.host.requests)?;
        done += sent;
        // The service handles no more events until its earlier requests are sent.
        if !is_flushed {
            return Ok(Work::done(done));
        }
        self.check_termination(cycle)?;
        self.check_requested_ack(cycle)?;
        let position = cycle.host.event.position;
        if let Some(commanded_snapshot) =
            self.commanded_snapshot.take_if(|it| position >= it.position)
        {
            self.begin_commanded_snapshot(&commanded_snapshot, cycle, now)?;
            return Ok(Work::done(done + 1));
        }
        Ok(Work::done(done).and(self.step_log(cycle, now)?))
    }

    /// Reads the log, if one is joined, and does the service's background work. The container calls
    /// this more often than [`Active::do_work`], because the latency for clients depends only on
    /// how soon the log is read.
    ///
    /// Returns `None`, without reading, if something else has to be handled first: a snapshot, a
    /// command of the module, a request of the service, or the channel to a client.
    pub(crate) fn try_read_log(
        &mut self,
        cycle: &mut CycleContext<'_>,
        now: Now,
    ) -> Result<Option<Work>, StopReason> {
        let has_other_work = self.snapshot.is_some()
            || self.background.is_some()
            || self.next_join.is_some()
            || self.termination.is_some()
            || self.requested_ack.is_some()
            || self.commanded_snapshot.is_some();
        if has_other_work || !cycle.host.requests.is_empty() || cycle.host.sessions.is_waiting() {
            return Ok(None);
        }
        let work = match self.log {
            LogState::Reading(_) => self.step_log(cycle, now)?,
            LogState::None | LogState::Joining(_) | LogState::Recovering(_) => Work::NONE,
        };
        Ok(Some(
            work.and(do_background_work(cycle, now)?)
                .and(self.answer_queries(cycle, now))
                .and(self.serve_feed(cycle, now)),
        ))
    }

    fn on_command(&mut self, command: ModuleCommand) {
        match command {
            ModuleCommand::Join(join) => {
                if let LogState::Reading(reader) = &mut self.log {
                    reader.end_at(join.position);
                }
                self.next_join = Some(join);
            }
            ModuleCommand::Terminate { position, ack_required } => {
                self.termination = Some((position, ack_required));
            }
            ModuleCommand::Skip(_)
            | ModuleCommand::LaterSnapshot(_)
            | ModuleCommand::FeedSources(_) => {}
            ModuleCommand::Acknowledge { position } => self.requested_ack = Some(position),
            ModuleCommand::TakeSnapshot { position, rate } => {
                self.commanded_snapshot =
                    Some(CommandedSnapshot { position, rate, is_cancelled: false });
            }
            ModuleCommand::CancelSnapshot => {
                if let Some(commanded_snapshot) = &mut self.commanded_snapshot {
                    commanded_snapshot.is_cancelled = true;
                } else if let Some(task) = &mut self.snapshot {
                    task.cancel();
                }
            }
        }
    }

    fn check_termination(&self, cycle: &mut CycleContext<'_>) -> Result<(), StopReason> {
        let position = cycle.host.event.position;
        let Some((at, ack_required)) = self.termination else { return Ok(()) };
        if position < at {
            return Ok(());
        }
        cycle.host.on_terminate();
        if ack_required {
            cycle.link.acknowledge(position, cycle.host.event.time, -1)?;
        }
        Err(StopReason::Terminating)
    }

    fn check_requested_ack(&mut self, cycle: &mut CycleContext<'_>) -> Result<(), String> {
        let position = cycle.host.event.position;
        if self.requested_ack.is_some_and(|at| position >= at) {
            self.requested_ack = None;
            cycle.link.acknowledge(position, cycle.host.event.time, -1)?;
        }
        Ok(())
    }

    fn step_log(&mut self, cycle: &mut CycleContext<'_>, now: Now) -> Result<Work, StopReason> {
        if self.is_typed {
            let waits = self.waits_for_verdicts(cycle.host);
            cycle.host.ahead.switch(waits);
            if !cycle.host.ahead.is_empty() {
                return self.step_ahead(cycle, now);
            }
        }
        self.step_stream(cycle, now)
    }

    fn step_stream(&mut self, cycle: &mut CycleContext<'_>, now: Now) -> Result<Work, StopReason> {
        match std::mem::replace(&mut self.log, LogState::None) {
            LogState::None => self.recover_or_join(None, cycle, now),
            LogState::Recovering(recovery) => self.recover_or_join(Some(recovery), cycle, now),
            // The module has requested another log before this one was joined.
            LogState::Joining(_) if self.next_join.is_some() => Ok(Work::done(1)),
            LogState::Joining(joining) => self.step_join(*joining, cycle, now),
            LogState::Reading(reader) => self.read_log(reader, cycle, now),
        }
    }

    /// The commit position tells what the service has missed even before the next command to join,
    /// which the module may send only after a snapshot in that part.
    fn recover_or_join(
        &mut self,
        recovery: Option<Box<LogRecovery>>,
        cycle: &mut CycleContext<'_>,
        now: Now,
    ) -> Result<Work, StopReason> {
        let commit = Position(self.commit.get());
        let end = self.next_join.as_ref().map_or(commit, |join| join.position.min(commit));
        let is_behind = self.is_standby.is_some() && cycle.host.read_position() < end;
        if !is_behind || runtime::point::is_bug_injected("revoked-log-unread") {
            // The recovery stays until the next join, so that its replays keep their distance.
            self.log = recovery.map_or(LogState::None, LogState::Recovering);
            return self.begin_join(cycle, now);
        }
        let mut recovery = recovery.unwrap_or_else(|| Box::new(LogRecovery::new(now)));
        let (work, is_snapshot_due) = match cycle.disk_wait(now) {
            Some(due) => (Work::NONE.due(due), false),
            // A snapshot needs the stream of the archive's responses.
            None if self.background.is_some() => (Work::NONE, false),
            None => recovery.poll(end, &mut self.incomplete, cycle, now)?,
        };
        // A snapshot needs the stream of the archive's responses, so the recovery begins anew.
        if is_snapshot_due && self.is_standby == Some(false) {
            self.begin_snapshot(0, cycle, now)?;
        } else {
            self.log = LogState::Recovering(recovery);
        }
        Ok(work)
    }

    fn begin_join(&mut self, cycle: &CycleContext<'_>, now: Now) -> Result<Work, StopReason> {
        let Some(join) = self.next_join.take() else { return Ok(Work::NONE) };
        let position = cycle.host.read_position();
        if join.position != position {
            let (join_position, service_position) = (join.position.0, position.0);
            return Err(StopReason::Failed(format!(
                "cannot join the log at {join_position}: the service is at {service_position}"
            )));
        }
        self.is_standby = Some(join.is_standby);
        let joining = Joining::new(join, cycle.config.service_id, cycle.handle, now)?;
        self.log = LogState::Joining(Box::new(joining));
        Ok(Work::done(1))
    }

    fn step_join(
        &mut self,
        joining: Joining,
        cycle: &mut CycleContext<'_>,
        now: Now,
    ) -> Result<Work, StopReason> {
        let position = joining.join.position;
        let (still_joining, progress) =
            joining.poll(cycle.handle, cycle.config.join_timeout, now)?;
        if let Some(joining) = still_joining {
            self.log = LogState::Joining(Box::new(joining));
        }
        match progress {
            JoinProgress::Waiting { done, due } => return Ok(Work::done(done).due(due)),
            JoinProgress::Reading(mut reader) => {
                reader.continue_message(std::mem::take(&mut self.incomplete));
                on_joined(&reader.join, cycle)?;
                self.live_from = reader.join.is_live().then_some(position);
                self.note_live(cycle.host);
                self.log = LogState::Reading(reader);
            }
            // The log has probably ended before it was joined. A module of Coracle then joins it
            // anew. One of Aeron may read on, and the container recovers that part.
            JoinProgress::TimedOut(cause) => {
                cycle.pending_errors.push(cause);
                cycle.link.acknowledge(position, cycle.host.event.time, LOG_NOT_JOINED)?;
            }
        }
        Ok(Work::done(1))
    }

    fn read_log(
        &mut self,
        mut reader: Box<LogReader>,
        cycle: &mut CycleContext<'_>,
        now: Now,
    ) -> Result<Work, StopReason> {
        if let Some(due) = cycle.wait(now) {
            self.log = LogState::Reading(reader);
            return Ok(Work::NONE.due(due));
        }
        cycle.host.sessions.send_released();
        let limit = Position(self.commit.get() + self.beyond_commit);
        let began =
            (self.is_typed && limit > reader.position()).then(|| cycle.ports.files.io_time());
        let progress =
            reader.poll(limit, cycle.host, cycle.link, (cycle.handle, &*cycle.ports.files))?;
        if let Some(began) = began {
            cycle.host.busy_time = cycle.host.busy_time + (cycle.ports.files.io_time() - began);
        }
        if progress.is_snapshot_due && !reader.join.is_standby {
            self.begin_snapshot(0, cycle, now)?;
        }
        match progress.end {
            None => self.log = LogState::Reading(reader),
            Some(position) => {
                self.incomplete = reader.into_incomplete(position);
                cycle.host.on_read_to(position);
                cycle.host.sessions.disconnect_all();
                cycle.host.set_role(Role::Follower);
            }
        }
        let ended = usize::from(progress.end.is_some());
        Ok(Work::done(progress.fragments + ended))
    }
}

/// Lets the service do its background work. Returns an error if the service has failed, in this
/// work or earlier in the pass. After an earlier failure, the service is not called.
fn do_background_work(cycle: &mut CycleContext<'_>, now: Now) -> Result<Work, StopReason> {
    let work = cycle.host.do_background_work(now);
    match cycle.host.take_failure() {
        Some(cause) => Err(StopReason::Failed(format!("service: {cause}"))),
        None => Ok(work),
    }
}

/// Called when a log was joined: acknowledges it to the module, and opens or closes the channels to
/// clients. Informs the service if the member's role has changed.
fn on_joined(join: &LogToJoin, cycle: &mut CycleContext<'_>) -> Result<(), String> {
    cycle.host.event.member_id = join.member_id;
    cycle.mark.set_member_id(join.member_id);
    cycle.host.gate.set_standby(join.is_standby);
    cycle.host.follow_gate();
    // A new leader decides by this vote what its first marker says.
    cycle.host.report_vote();
    cycle.link.acknowledge(join.position, cycle.host.event.time, ACCEPTS_SNAPSHOT_COMMANDS)?;
    if join.role == Role::Leader {
        cycle.host.connect_clients(join.is_startup, cycle.handle);
    } else {
        cycle.host.sessions.disconnect_all();
    }
    cycle.host.set_role(join.role);
    Ok(())
}
