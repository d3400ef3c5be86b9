//! Measures how long each kind of this member's work has waited.

use alloc::collections::BTreeMap;

use wire::position::Position;
use wire::time::{EpochNanos, Nanos};

use super::lag::{Ingress, Lag, Standstill};
use super::lateness::Work;
use super::{Phase, Step};
use crate::context::Context;
use crate::context::waits::Wait;
use crate::id::{LeadershipTermId, MemberId};
use crate::state::control::ModuleState;

/// The record of a snapshot may take this much longer than other writes.
const SNAPSHOT_RECORD_MARGIN: Nanos = Nanos::from_secs(10);

/// A follower keeps its subscription for this long while its disk does not record what has arrived.
const SLOW_SYNCS_MAX: Nanos = Nanos::from_secs(20);

/// A disk counts as slow for four times as long as a write has waited, but at most for this long.
const SLOW_DISK_MEMORY_MAX: Nanos = Nanos::from_secs(10);

/// How long each kind of work of this member has waited.
#[derive(Clone, Debug, Default)]
pub(super) struct Measures {
    /// Up to where the log has reached this member, and so should be recorded.
    recordable: Position,
    pub(super) recording: Lag,
    /// The wait for a durable record, or for the archive in a step of the election.
    storage: Standstill,
    /// How much of that wait does not count.
    storage_margin: Nanos,
    /// Writes block the thread that also runs this core. Each may be far too short for a stall,
    /// and yet they slow down everything else. This grows by half of the time in which the duty
    /// cycles are slow while work waits, and shrinks by half of that in which they are not slow.
    slow_cycles: Nanos,
    /// The end of the recording, and the wall clock, at the last observation.
    last_observed: (Position, EpochNanos),
    /// Equally slow disks are not busy at the same moments. So a disk that was slow counts as slow
    /// until this time, or until it has recorded something promptly.
    pub(super) slow_disk_until: Nanos,
    /// Up to where all services have executed the log.
    pub(super) service_position: Position,
    pub(super) service: Lag,
    pub(super) service_standstill: Standstill,
    /// How long the services may still take to catch up after a snapshot.
    pub(super) catch_up_time: Nanos,
    /// As the leader: the wait of entries for their commit.
    pub(super) commit: Standstill,
    /// As the leader: the wait for followers to record what this member has recorded.
    pub(super) replication: Standstill,
    /// As a new leader: the wait until a quorum has its log.
    pub(super) first_replication: Standstill,
    /// As the leader: the end of the log that each member has last reported.
    follower_positions: BTreeMap<MemberId, Position>,
    /// The wait for a part of the leader's log.
    pub(super) reception: Standstill,
    /// The term in which the log last failed to arrive, and when.
    pub(super) last_reception_stall: Option<(LeadershipTermId, Nanos)>,
    pub(super) memory: Standstill,
    pub(super) ingress: Ingress,
}

impl Measures {
    /// How long the disk has kept this member waiting.
    fn disk_wait(&self) -> Nanos {
        self.recording
            .duration()
            .max(self.storage.duration - self.storage_margin)
            .max(self.slow_cycles)
    }
}

impl Context {
    /// How long the oldest unfinished work of this kind has waited.
    pub(super) fn age_of(&self, work: Work) -> Nanos {
        let measures = &self.progress.measures;
        match work {
            Work::Disk => measures.disk_wait(),
            Work::Service => measures.service.duration(),
            Work::Memory => measures.memory.duration,
            Work::Commit => measures.replication.duration,
            Work::Clients => {
                let redirected = measures.ingress.failure_duration(self.wait(Wait::IngressStall));
                redirected.max(self.progress.observation.ingress_gap)
            }
        }
    }

    /// The age at which work of this kind is overdue.
    pub(super) fn limit_of(&self, work: Work) -> Nanos {
        self.wait(match work {
            Work::Service => Wait::ServiceStall,
            Work::Clients => Wait::IngressStall,
            Work::Disk | Work::Memory | Work::Commit => Wait::Stall,
        })
    }

    /// Updates all measures.
    pub(super) fn measure(&mut self, phase: &Phase) {
        let span = self.progress.span;
        self.measure_cycle(span);
        self.measure_disk(phase, span);
        self.measure_services(phase, span);
        self.measure_reception(phase, span);
        self.measure_leadership(phase, span);
        let is_out_of_memory = self.progress.observation.is_out_of_memory;
        self.progress.measures.memory.observe(is_out_of_memory.then_some(0), span);
    }

    fn measure_disk(&mut self, phase: &Phase, span: Nanos) {
        let (now, usual) = (self.now, self.wait(Wait::UsualLag));
        let (log, measures) = (&self.log, &mut self.progress.measures);
        let wait = measures.disk_wait();
        if wait >= usual {
            let until = now.mono + Nanos(4 * wait.0).min(SLOW_DISK_MEMORY_MAX);
            measures.slow_disk_until = measures.slow_disk_until.max(until);
        } else if measures.last_observed.0 < log.recorded && wait.0 < usual.0 / 4 {
            measures.slow_disk_until = Nanos(0);
        }
        measures.last_observed = (log.recorded, now.epoch);
        measures.recordable = match phase.step {
            Step::Leader { .. } => log.published,
            Step::Follower => self.progress.observation.received_position.unwrap_or_default(),
            // The archive still writes what it had received when the election began.
            Step::Init => measures.recordable,
            _ => Position(0),
        };
        measures.recording.observe(log.recorded.0, measures.recordable.0, span);
        let awaits_archive = phase.awaits_archive;
        let record = self.out.pending_record().map(u64::cast_signed);
        measures.storage.observe(record.or_else(|| awaits_archive.then_some(-1)), span);
        // Only later snapshots wait for the record of a snapshot, and the other members may have
        // written theirs just before all disks became slow.
        let is_urgent = awaits_archive || !self.out.is_consensus_persisted();
        measures.storage_margin = if is_urgent { Nanos(0) } else { SNAPSHOT_RECORD_MARGIN };
    }

    fn measure_cycle(&mut self, span: Nanos) {
        let (is_slow, limit) = (span >= self.wait(Wait::SlowCycle), self.wait(Wait::Stall).0);
        let (log, measures) = (&self.log, &mut self.progress.measures);
        let (last_recorded, began) = measures.last_observed;
        let has_work = last_recorded < log.recorded.max(measures.recordable)
            || measures.commit.is_waiting()
            || measures.service_standstill.is_waiting();
        // The monotonic time of a node leaves out most of a long pause, and a write that blocks is
        // one. The limit keeps a single pause, or a step of the wall clock, from being a stall.
        let length = self.now.epoch.0.saturating_sub(began.0).min(limit / 2).max(span.0);
        let change = if is_slow { i64::from(has_work) * length } else { -span.0 };
        // The upper limit lets a member count as sound again soon after its disk has recovered.
        measures.slow_cycles = Nanos((measures.slow_cycles.0 + change / 2).clamp(0, limit / 2 * 3));
    }

    fn measure_services(&mut self, phase: &Phase, span: Nanos) {
        let usual = self.wait(Wait::UsualLag);
        let (log, services) = (&self.log, &self.state.services);
        let measures = &mut self.progress.measures;
        let observed = self.progress.observation.service_position;
        measures.service_position = match observed {
            None if self.config.service_count == 0 => log.position.min(log.committed()),
            // A service closes a log when it has read it to the end. But the driver also closes a
            // log that a service has stopped reading.
            None if services.is_idle() && measures.service_standstill.duration < usual => {
                log.committed()
            }
            // This corrects the guess above, if the agent had only not found the service yet.
            Some(position) => position,
            None => measures.service_position,
        }
        .max(services.acknowledged_position());
        let executable = phase.read_limit.unwrap_or_default().max(self.log.committed());
        let measures = &mut self.progress.measures;
        // Each acknowledgement counts like a byte of the log. Services may take any time to start.
        let (acknowledged, requested) = services.action_counts(executable);
        // So does the module's own part of a snapshot, for which the log waits as well.
        let snapshot = self.control.snapshot.as_ref().filter(|it| it.position <= executable);
        let requested = requested + i64::from(snapshot.is_some_and(|it| !it.is_in_background()));
        let done = measures.service_position.0 + acknowledged;
        let due = match self.control.state {
            ModuleState::Init => done,
            _ => executable.max(measures.service_position).0 + requested,
        };
        measures.service.observe(done, due, span);
        measures.service_standstill.observe((done < due).then_some(done), span);
        measures.catch_up_time = match self.control.state {
            ModuleState::Snapshot => measures.catch_up_time + span + span,
            _ if measures.service.duration() < usual && phase.is_in_service => Nanos(0),
            _ => Nanos(0).max(measures.catch_up_time - span),
        };
    }

    /// The measure outlasts the elections with which a follower tries to catch up.
    fn measure_reception(&mut self, phase: &Phase, span: Nanos) {
        let is_missing =
            self.leader_report().is_some_and(|it| it.log_position > self.log.recorded.0);
        let is_waiting = is_missing && self.is_able(phase) && self.control.is_running();
        let (timeout, now) = (self.wait(Wait::Stall), self.mono());
        let measures = &mut self.progress.measures;
        let value = self.log.recorded.0 + measures.service_position.0;
        measures.reception.observe(is_waiting.then_some(value), span);
        if measures.reception.duration >= timeout {
            measures.last_reception_stall = Some((self.leadership.term, now));
        }
    }

    /// Whether a part of the leader's log should arrive now. The commit position does not show that
    /// if the quorum needs this member.
    ///
    /// Flow control lets no more arrive while this member's own readers wait: for the end of a
    /// snapshot, or for the commit of what it has recorded. A new subscription would not help then.
    pub(crate) fn expects_log(&self) -> bool {
        let (commit, recorded) = (self.leadership.commit_position, self.log.recorded);
        let is_needed = commit == recorded && self.progress.measures.reception.duration > Nanos(0);
        let has_stopped_reading = self.control.state == ModuleState::Snapshot
            && !self.control.follower_snapshot.has_begun();
        (commit > recorded || is_needed) && !has_stopped_reading
    }

    /// Whether a part of the log has arrived, and waits for a slow disk. A new subscription would
    /// only need further syncs. After a long wait, the cause may be another one.
    pub(crate) fn awaits_sync(&self) -> bool {
        let slow = self.wait(Wait::UsualLag)..SLOW_SYNCS_MAX;
        slow.contains(&self.progress.measures.recording.duration())
    }

    fn measure_leadership(&mut self, phase: &Phase, span: Nanos) {
        let followers = self.sum_of_follower_positions();
        let (log, committed) = (&self.log, self.log.committed());
        let (commit, replication) = match phase.step {
            Step::Leader { .. } if phase.is_in_service => {
                let value = Some(committed.0);
                // Catch-ups can commit the whole log while its stream stands still. The entries
                // that wait are then those that the log does not take.
                let observation = &self.progress.observation;
                let is_blocked = observation.is_log_blocked
                    && !observation.is_out_of_memory
                    && log.published == committed;
                (
                    value.filter(|_| log.published > committed || is_blocked),
                    value.filter(|_| log.recorded > committed || is_blocked),
                )
            }
            Step::Leader { awaits_followers: true, .. } => (None, Some(followers)),
            _ => (None, None),
        };
        // Services that lag hold up the log too, and it moves again only a moment after they do.
        let replication = replication.filter(|_| self.keeps_up() && self.could_followers_record());
        let leads = matches!(phase.step, Step::Leader { .. }) && phase.is_in_service;
        let is_serving = leads && self.control.state == ModuleState::Active && self.is_able(phase);
        let is_in_snapshot = leads && self.control.state == ModuleState::Snapshot;
        let has_heard_client = core::mem::take(&mut self.progress.has_heard_client);
        let usual = self.wait(Wait::UsualLag);
        let is_new = matches!(phase.step, Step::Leader { has_replicated_base: false, .. });
        let measures = &mut self.progress.measures;
        measures.first_replication.observe(is_new.then_some(self.leadership.term.0), span);
        measures.commit.observe(commit, span);
        measures.replication.observe(replication, span);
        // A leader whose log is held up does not read what clients send.
        let is_reading = is_serving && measures.commit.duration < usual;
        // A snapshot only interrupts the measure, or frequent ones would hide the fault.
        if has_heard_client || !is_in_snapshot {
            measures.ingress.observe(is_reading && !has_heard_client, span);
        }
    }

    /// A number that changes whenever a member reports another end of its log. The questions with
    /// which a member compares its terms name the position 0, and are no progress.
    fn sum_of_follower_positions(&mut self) -> i64 {
        let positions = &mut self.progress.measures.follower_positions;
        for member in self.members.iter() {
            let reported =
                member.acknowledged.or_else(|| member.reported_log.map(|(_, position)| position));
            positions.extend(reported.filter(|position| position.0 > 0).map(|it| (member.id, it)));
        }
        positions.values().fold(0, |sum, position| sum.wrapping_add(position.0))
    }

    /// Whether this member votes, and its disk and services keep up with what it has received. A
    /// snapshot that it writes alone does not count, because an election cancels that.
    pub(super) fn is_able(&self, phase: &Phase) -> bool {
        let observation = &self.progress.observation;
        let only_writes = self.control.follower_snapshot.is_writing()
            && self.progress.measures.disk_wait() < self.wait(Wait::UsualLag);
        (self.keeps_up() || only_writes)
            && phase.step != Step::Starting
            && !self.is_non_voting()
            && !self.stands_back()
            && !observation.is_out_of_memory
            && !observation.is_joining
    }

    pub(super) fn keeps_up(&self) -> bool {
        let measures = &self.progress.measures;
        measures.disk_wait().max(measures.service.duration()) < self.wait(Wait::UsualLag)
    }
}
