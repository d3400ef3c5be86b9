//! The duty cycle of the consensus module: passes events to the core and performs its actions. The
//! core is [`Consensus`], which makes the decisions and does no I/O.
//!
//! ```text
//! archive, services, members, clients, operator --inputs--> core
//! core --actions--> files, archive, services, members, clients
//! ```
//! Each pass has the order that [`consensus`] requires: inputs, one tick, then the actions.

use std::collections::VecDeque;

use client::{Client, Counter, Resource};
use consensus::{ElectionState, Input, ModuleState};
use runtime::duty_cycle::FullPassTimer;
use runtime::files::FileLock;
use runtime::{Halt, Nanos, Now, Work};

use super::counters::Gauge;
use super::durations::Durations;
use super::event_log::{self, LoggedState};
use super::{Member, SHORT_TICK_INTERVAL, actions, clients, failed, halt, inputs};
use crate::features::Features;
use crate::files::mark_file::MarkFile;

/// Longest interval of ticks while the member is active, that is, outside elections. Ticks are
/// then needed for session timeouts. The core may request an earlier tick.
const ACTIVE_TICK_INTERVAL: Nanos = Nanos::from_millis(50);
/// Longest time for which an ending module waits for its last records to be durable.
const SHUTDOWN_TIMEOUT: Nanos = Nanos::from_secs(1);

/// How long an election waits for services that load a snapshot, or finish a cancelled one.
const SNAPSHOT_PATIENCE: Nanos = Nanos::from_millis(300);

/// The running module: the core, and everything that does I/O for it.
pub(crate) struct Module {
    pub(super) member: Member,
    pub(super) features: Features,
    pub(super) client: Client,
    pub(super) mark_file: MarkFile,
    pub(super) _lock: Box<dyn FileLock>,
    /// Its key names the snapshots that services load. It exists until all services have started.
    pub(super) recovery: Option<Resource<Counter>>,
    pub(super) durations: Durations,
    /// Since when the services are busy with a snapshot while the member is not in service.
    pub(super) snapshot_since: Option<Nanos>,
    /// Events of the archive, held back until recording.log durably names the log's recording.
    pub(super) held_inputs: VecDeque<Input<'static>>,
    /// The latest time at which the module ends, even if its last records are not durable. `None`
    /// until the core has halted.
    pub(super) ends_at: Option<Nanos>,
    /// The state of the core that the event log shows. `None` while the event log is off.
    pub(super) logged: Option<LoggedState>,
    /// Divides the passes into short and full ones: see [`Module::do_work`].
    pub(super) full_pass_timer: FullPassTimer,
}

impl Module {
    /// Runs one pass. Short passes handle the log, its recorded position, and the messages of
    /// members and clients. A short pass that finds nothing ends before the tick. Full passes also
    /// handle everything that is less frequent.
    pub(crate) fn do_work(&mut self, now: Now) -> Result<Work, Halt> {
        let work = self.run_pass(now);
        let Member { errors, gauges, .. } = &mut self.member;
        if !errors.0.is_empty() {
            errors.record(&mut self.mark_file, gauges, now);
        }
        work
    }

    #[inline]
    fn run_pass(&mut self, now: Now) -> Result<Work, Halt> {
        let Self { member, features, client, durations, full_pass_timer: timer, .. } = self;
        member.events.begin_pass(now);
        let is_full_pass = timer.is_full_pass(now);
        let mut work = Work::NONE;
        if is_full_pass {
            let done = client.do_work(now).map_err(failed)?;
            // The module needs none of the driver's events, but they must not pile up.
            client.poll_events(drop);
            work = done.due(self.mark_file.beat(now)).due(now.mono + ACTIVE_TICK_INTERVAL);
            durations.measure(member, now);
            self.recovery.as_mut().map(Resource::poll).transpose().map_err(failed)?;
            if member.core.status().module_state != ModuleState::Init {
                self.recovery = None;
                member.facts.loading.clear();
            }
            watch_snapshot(member, &mut self.snapshot_since, now);
        }
        if work.done > 0 || !member.is_steady() {
            timer.on_rare_event(now);
        }
        if member.core.status().halted.is_none() {
            work =
                work.and(inputs::from_archive(member, &mut self.held_inputs, is_full_pass, now)?);
            work = work.and(inputs::from_members(member, features, now));
            work = work.and(inputs::from_services(member, now));
            if is_full_pass {
                let rare =
                    inputs::less_frequent(member, now).and(features.on_full_pass(member, now)?);
                member.counters.publish();
                if rare.done > 0 {
                    timer.on_rare_event(now);
                }
                work = work.and(rare).due(clients::advance(member, now));
            }
            work = work.and(clients::receive(member, &mut features.queries, now)?);
            work = work.and(inputs::from_log(member, now)?);
            work = work.and(features.before_tick(member, is_full_pass, now));
            if !is_full_pass && work.done == 0 {
                return Ok(timer.after_short_pass(work));
            }
            member.core.handle(now, Input::Tick);
        }
        work = work.and(features.after_tick(member, is_full_pass, now)?);
        work = work.and(Work::done(actions::perform(member, features, durations, now)?));
        work = work.and(features.after_actions(member, now));
        work = work.due(member.core.status().tick_due().unwrap_or(now.mono + SHORT_TICK_INTERVAL));
        member.gauges.show(&member.core);
        event_log::log_changes(member, &mut self.logged);
        if work.done == 0 {
            // The thread may sleep after a pass without work. That is not a stall.
            durations.stalls.resume();
        }
        self.check_end(now)?;
        let (work, timer) = (work.due(self.next_timer(now)), &mut self.full_pass_timer);
        Ok(if is_full_pass { timer.after_full_pass(work) } else { timer.after_short_pass(work) })
    }

    /// When the next timer of a service is due, on the monotonic clock. `Nanos::MAX` if there is
    /// none, or if this member does not lead.
    fn next_timer(&self, now: Now) -> Nanos {
        if !self.member.core.status().is_leading {
            return Nanos::MAX;
        }
        let Some(deadline) = self.member.core.status().next_timer() else { return Nanos::MAX };
        let unit = self.member.settings.consensus.time_unit;
        let remaining = deadline.saturating_sub(self.member.core.status().log_time(now)).max(0);
        // Adds one unit, because the log's clock and the monotonic clock may differ slightly: a
        // pass just before the deadline would not fire the timer.
        let nanos = remaining.saturating_add(1).saturating_mul(unit.in_nanos());
        Nanos(now.mono.0.saturating_add(nanos))
    }

    /// After the core has halted: ends the module once the last records are durable, at the latest
    /// after [`SHUTDOWN_TIMEOUT`].
    fn check_end(&mut self, now: Now) -> Result<(), Halt> {
        let Some(reason) = self.member.core.status().halted else { return Ok(()) };
        let ends_at = *self.ends_at.get_or_insert(now.mono + SHUTDOWN_TIMEOUT);
        if !self.member.core.status().is_persisted && now.mono < ends_at {
            return Ok(());
        }
        if *reason == consensus::Halt::Terminated {
            return Err(Halt::Terminated);
        }
        let mut text = halt::describe(reason);
        if *reason == consensus::Halt::Storage {
            // No pass reads faults after the core has halted. A fault that names the cause may have
            // arrived since then.
            let Member { log, facts, .. } = &mut self.member;
            let causes = std::iter::from_fn(|| log.next_fault())
                .filter_map(|it| inputs::describe_storage_loss(&it));
            text = causes.last().or_else(|| facts.storage_failure.take()).unwrap_or(text);
        }
        self.member.errors.0.push(text.clone());
        Err(Halt::Failed(text))
    }

    /// Ends the module. Its counters and its mark file then show an orderly end.
    pub(crate) fn close(&mut self) {
        self.member.gauges.update(Gauge::ModuleState, |_| ModuleState::Closed as i64);
        self.mark_file.terminate();
        self.client.close();
    }
}

fn watch_snapshot(Member { core, facts, .. }: &mut Member, since: &mut Option<Nanos>, now: Now) {
    let status = core.status();
    let is_busy = !facts.loading.is_empty() || status.module_state == ModuleState::Snapshot;
    let is_waiting = is_busy && status.election_state != ElectionState::Closed;
    *since = is_waiting.then(|| since.unwrap_or(now.mono));
    let is_overdue = since.is_some_and(|at| now.mono >= at + SNAPSHOT_PATIENCE);
    core.handle(now, Input::SnapshotOverdue(is_overdue));
}
