//! Measures this member's progress, and names the cause if there is none.

use alloc::collections::BTreeMap;

use wire::cluster::progress::StallCause;
use wire::position::Position;
use wire::time::{EpochNanos, Nanos};

use super::is_in_service;
use super::lag::{Deficit, Lag, Others, Standstill};
use crate::context::Context;
use crate::context::waits::Wait;
use crate::election::Election;
use crate::id::{LeadershipTermId, MemberId};
use crate::state::control::ModuleState;

/// Redirects that are further apart than this are not attempts of one client. Aeron's clients try
/// again after 5 s.
const REDIRECT_GAP_MAX: Nanos = Nanos::from_secs(15);
/// The record of a snapshot may take this much longer than other writes.
const SNAPSHOT_RECORD_MARGIN: Nanos = Nanos::from_secs(10);

/// A follower keeps its subscription for this long while its disk does not record what has arrived.
const SLOW_SYNCS_MAX: Nanos = Nanos::from_secs(20);

/// A log that is full with at most this many bytes left to execute has short terms.
const SHORT_BACKLOG_MAX: i64 = 1 << 20;

/// One kind of work that may hold up this member.
#[derive(Clone, Copy, Debug)]
pub(super) struct Waiting {
    pub(super) cause: StallCause,
    duration: Nanos,
    /// Whether this member reports the wait as a stall.
    is_stall: bool,
    /// Whether the work has waited too long while other members were able.
    pub(super) is_overdue: bool,
}

/// How long each kind of work of this member has waited.
#[derive(Clone, Debug, Default)]
pub(super) struct Measures {
    /// Up to where the log has reached this member, and so should be recorded.
    recordable: Position,
    recording: Lag,
    /// The wait for a durable record, or for the archive in a step of the election.
    storage: Standstill,
    /// How much of that wait does not count.
    storage_margin: Nanos,
    /// Writes block the thread that also runs this core. Each may be far too short for a stall,
    /// and yet they slow down everything else. This grows by half of the time in which the duty
    /// cycles are slow while the member records or its entries wait for their commit, and shrinks
    /// by half of that in which they are not slow.
    slow_writes: Nanos,
    /// The end of the recording at the last observation.
    last_recorded: Position,
    /// The wall clock at the last observation, and the monotonic time after the last slow duty
    /// cycle.
    last_cycle: (EpochNanos, Option<Nanos>),
    /// Up to where all services have executed the log.
    pub(super) service_position: Position,
    pub(super) service: Lag,
    pub(super) service_standstill: Standstill,
    pub(super) deficit: Deficit,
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
    reception: Standstill,
    /// The term in which the log last failed to arrive, and when.
    last_reception_stall: Option<(LeadershipTermId, Nanos)>,
    /// When it last failed to arrive although it had reached a quorum.
    pub(super) last_left_out: Option<Nanos>,
    pub(super) memory: Standstill,
    pub(super) ingress: Ingress,
}

/// As the leader: finds out whether clients reach the followers, but not this member.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Ingress {
    /// How long no client has been heard.
    silence: Nanos,
    /// What `silence` was at the first, the second and the last redirect by a follower.
    redirects: [Option<Nanos>; 3],
}

impl Ingress {
    /// Called when a follower reports another redirect. Soon after a client was heard, that may be
    /// a late report of the same client, which has found the leader.
    pub(super) fn on_redirect(&mut self, timeout: Nanos) {
        let [first, second, last] = &mut self.redirects;
        if self.silence < Nanos(timeout.0 / 4) {
            return;
        }
        // A client that asks all members at once causes several reports at the same time.
        if self.silence >= *first.get_or_insert(self.silence) + Nanos(timeout.0 / 4) {
            second.get_or_insert(self.silence);
        }
        *last = Some(self.silence);
    }

    fn observe(&mut self, is_silent: bool, span: Nanos) {
        self.silence = if is_silent { self.silence + span } else { Nanos(0) };
        if !is_silent
            || self.redirects[2].is_some_and(|last| last + REDIRECT_GAP_MAX < self.silence)
        {
            self.redirects = [None; 3];
        }
    }

    /// How long clients have failed to arrive. One attempt does not count, because that client may
    /// have ended, and the second one gets time to arrive.
    pub(super) fn failure_duration(&self, timeout: Nanos) -> Nanos {
        match self.redirects {
            [Some(first), Some(second), _] if second + Nanos(timeout.0 / 2) <= self.silence => {
                self.silence - first
            }
            _ => Nanos(0),
        }
    }
}

impl Measures {
    /// How long the disk has kept this member waiting.
    pub(super) fn disk_wait(&self) -> Nanos {
        self.recording
            .duration()
            .max(self.storage.duration - self.storage_margin)
            .max(self.slow_writes)
    }
}

impl Context {
    /// Updates all measures.
    pub(super) fn measure(&mut self, election: &Election, last_observed: Nanos) {
        let span = self.progress.span;
        let measures = &self.progress.measures;
        let has_recorded_promptly = measures.last_recorded < self.log.recorded
            && measures.disk_wait().0 < self.wait(Wait::UsualLag).0 / 4;
        let (length, is_slow_again) = self.measure_cycle(last_observed, span);
        self.measure_slow_writes(election, span, length);
        self.measure_disk(election, span);
        // One pause is no fault of the services. But if slow writes make one cycle after the other
        // a pause, clients wait for the real time, above all during a snapshot.
        let real_span = if is_slow_again { length } else { span };
        self.measure_services(election, real_span);
        self.measure_deficit(has_recorded_promptly, real_span);
        self.measure_reception(election, span);
        self.measure_leadership(election, span);
        let is_out_of_memory = self.progress.observation.is_out_of_memory;
        self.progress.measures.memory.observe(is_out_of_memory.then_some(0), span);
    }

    fn measure_disk(&mut self, election: &Election, span: Nanos) {
        let (log, measures) = (&self.log, &mut self.progress.measures);
        measures.recordable = match election {
            Election::Leader(_) => log.published,
            Election::Follower(_) => {
                self.progress.observation.received_position.unwrap_or_default()
            }
            // The archive still writes what it had received when the election began.
            Election::Init => measures.recordable,
            _ => Position(0),
        };
        measures.recording.observe(log.recorded.0, measures.recordable.0, span);
        let awaits_archive = match election {
            Election::Init | Election::Truncation(_) => true,
            Election::Leader(leader) => leader.awaits_recording(),
            _ => false,
        };
        let record = self.out.pending_record().map(u64::cast_signed);
        measures.storage.observe(record.or_else(|| awaits_archive.then_some(-1)), span);
        // Only later snapshots wait for the record of a snapshot, and the other members may have
        // written theirs just before all disks became slow.
        let is_urgent = awaits_archive || !self.out.is_consensus_persisted();
        measures.storage_margin = if is_urgent { Nanos(0) } else { SNAPSHOT_RECORD_MARGIN };
    }

    /// The real length of the last duty cycle, and whether it was slow soon after another slow one.
    /// A member that gets a core only now and then makes several quick ones in between.
    fn measure_cycle(&mut self, began: Nanos, span: Nanos) -> (Nanos, bool) {
        let (now, mono, slow) = (self.now.epoch, self.mono(), self.wait(Wait::SlowCycle));
        let length_max = span.0.max(self.wait(Wait::Stall).0 / 2);
        let ((last, slow_at), is_slow) = (self.progress.measures.last_cycle, span >= slow);
        self.progress.measures.last_cycle = (now, is_slow.then_some(mono).or(slow_at));
        let was_slow = slow_at.is_some_and(|at| began < at + slow);
        // The monotonic time of a node leaves out most of a long pause, and a write that blocks is
        // one. The limit keeps a single pause, or a step of the wall clock, from being a stall.
        (Nanos(now.0.saturating_sub(last.0).clamp(span.0, length_max)), is_slow && was_slow)
    }

    fn measure_slow_writes(&mut self, election: &Election, span: Nanos, Nanos(length): Nanos) {
        let awaits_commit =
            matches!(election, Election::Leader(_)) && self.log.committed() < self.log.published;
        let (slow_cycle, timeout) = (self.wait(Wait::SlowCycle), self.wait(Wait::Stall));
        let (recorded, measures) = (self.log.recorded, &mut self.progress.measures);
        let last_recorded = core::mem::replace(&mut measures.last_recorded, recorded);
        let change = match last_recorded < recorded || recorded < measures.recordable {
            _ if span < slow_cycle => -span.0 / 2,
            is_recording if is_recording || awaits_commit => length / 2,
            _ => 0,
        };
        // The upper limit lets a member count as sound again soon after its disk has recovered.
        measures.slow_writes = Nanos((measures.slow_writes.0 + change).clamp(0, timeout.0 / 2 * 3));
    }

    fn measure_services(&mut self, election: &Election, span: Nanos) {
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
        let executable = match election {
            Election::Leader(leader) => leader.read_limit(),
            Election::Follower(follower) => follower.read_limit(self),
            _ => None,
        };
        let executable = executable.unwrap_or_default().max(self.log.committed());
        let measures = &mut self.progress.measures;
        // Each acknowledgement counts like a byte of the log. Services may take any time to start.
        let (acknowledged, requested) = services.action_counts(executable);
        // So does the module's own part of a snapshot, for which the log waits as well.
        let snapshot = self.control.snapshot.as_ref().filter(|it| it.position <= executable);
        let requested = requested + i64::from(snapshot.is_some_and(|it| !it.is_in_background()));
        let done = measures.service_position.0 + acknowledged;
        let due = match election {
            _ if self.control.state == ModuleState::Init => done,
            _ => executable.max(measures.service_position).0 + requested,
        };
        measures.service.observe(done, due, span);
        measures.service_standstill.observe((done < due).then_some(done), span);
        measures.catch_up_time = match self.control.state {
            ModuleState::Snapshot => measures.catch_up_time + span + span,
            _ if measures.service.duration() < usual && is_in_service(election) => Nanos(0),
            _ => Nanos(0).max(measures.catch_up_time - span),
        };
    }

    fn measure_deficit(&mut self, has_recorded_promptly: bool, span: Nanos) {
        let ((cause, lag), usual) = (self.longest_lag(), self.wait(Wait::UsualLag));
        // Clients wait through all steps of a snapshot, so short ones make up for no earlier lag.
        let was_behind = self.progress.measures.deficit.0 >= usual;
        let adds_up = was_behind && lag.0 > 0 && self.control.state == ModuleState::Snapshot;
        let lag = if adds_up { lag.max(usual) } else { lag };
        let others = if lag < usual { Others::Unknown } else { self.others(cause) };
        let deficit = &mut self.progress.measures.deficit;
        // What made all members slow is over.
        if has_recorded_promptly && lag < usual {
            deficit.0 = deficit.0.max(Nanos(0));
        }
        deficit.observe(lag, usual, others, span);
    }

    /// Called when this member wins a ballot in which it and its voters each took `time` to sync.
    /// While it begins its term they have nothing to write, and would seem faster.
    pub(crate) fn on_common_sync_time(&mut self, time: Nanos) {
        if time >= self.wait(Wait::UsualLag) {
            self.progress.measures.deficit.0 = Nanos(-4 * time.0);
        }
    }

    /// The lag of the disk or that of the services, as far as other members have the same work.
    fn longest_lag(&self) -> (StallCause, Nanos) {
        let measures = &self.progress.measures;
        let (disk, service) = (measures.disk_wait(), measures.service.duration());
        let is_alone = self.control.follower_snapshot.has_begun() && measures.catch_up_time.0 > 0;
        if is_alone || service <= disk {
            (StallCause::Recording, disk)
        } else {
            (StallCause::Service, service)
        }
    }

    /// The measure outlasts the elections with which a follower tries to catch up.
    fn measure_reception(&mut self, election: &Election, span: Nanos) {
        let is_missing =
            self.leader_report().is_some_and(|it| it.log_position > self.log.recorded.0);
        let is_waiting = is_missing && self.is_able(election) && self.control.is_running();
        let (timeout, now) = (self.wait(Wait::Stall), self.mono());
        let measures = &mut self.progress.measures;
        let value = self.log.recorded.0 + measures.service_position.0;
        measures.reception.observe(is_waiting.then_some(value), span);
        if measures.reception.duration >= timeout {
            measures.last_reception_stall = Some((self.leadership.term, now));
            if self.leadership.commit_position > self.log.recorded {
                measures.last_left_out = Some(now);
            }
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

    fn measure_leadership(&mut self, election: &Election, span: Nanos) {
        let followers = self.sum_of_follower_positions();
        let (log, committed) = (&self.log, self.log.committed());
        let (commit, replication) = match election {
            Election::Leader(leader) if leader.is_election_complete() => {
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
            Election::Leader(leader) if leader.awaits_followers() => (None, Some(followers)),
            _ => (None, None),
        };
        // Services that lag hold up the log too, and it moves again only a moment after they do.
        let replication = replication.filter(|_| self.keeps_up() && self.could_followers_record());
        let leads = matches!(election, Election::Leader(_)) && is_in_service(election);
        let is_serving =
            leads && self.control.state == ModuleState::Active && self.is_able(election);
        let is_in_snapshot = leads && self.control.state == ModuleState::Snapshot;
        let has_heard_client = core::mem::take(&mut self.progress.has_heard_client);
        let usual = self.wait(Wait::UsualLag);
        let is_new = matches!(election, Election::Leader(it) if !it.has_replicated_base());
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
    pub(super) fn is_able(&self, election: &Election) -> bool {
        let observation = &self.progress.observation;
        let only_writes = self.control.follower_snapshot.is_writing()
            && self.progress.measures.disk_wait() < self.wait(Wait::UsualLag);
        (self.keeps_up() || only_writes)
            && !matches!(election, Election::Starting)
            && !self.is_non_voting()
            && !self.stands_back()
            && !observation.is_out_of_memory
            && !observation.is_joining
    }

    pub(super) fn keeps_up(&self) -> bool {
        let measures = &self.progress.measures;
        measures.disk_wait().max(measures.service.duration()) < self.wait(Wait::UsualLag)
    }

    pub(super) fn service_behind_others(&self) -> Nanos {
        let measures = &self.progress.measures;
        let deficit = measures.deficit.0.min(measures.service.duration());
        if deficit > self.wait(Wait::UsualLag) { deficit } else { Nanos(0) }
    }

    /// All that this member may wait for. A cause comes before those that follow from it.
    pub(super) fn waiting(&self) -> [Waiting; 6] {
        let (timeout, measures) = (self.wait(Wait::Stall), &self.progress.measures);
        let row = |cause, duration, is_to_blame: bool| {
            let is_stall = duration >= timeout;
            Waiting { cause, duration, is_stall, is_overdue: is_stall && is_to_blame }
        };
        let replication = measures.replication.duration;
        let is_unreplicated = replication.0 > 0 && replication >= self.replication_timeout();
        let is_allowed = self.progress.client_causes.allow_giving_way(self.mono());
        // A follower that receives nothing but catch-ups stays stalled between them.
        let is_unreceived = measures.last_reception_stall.is_some_and(|(term, at)| {
            term == self.leadership.term && self.mono() < at + timeout + timeout
        });
        let reception = row(StallCause::Reception, measures.reception.duration, false);
        // Syncs in a row add up for a client. At half of the limit, members that are just as slow
        // have not reported it yet.
        let disk = row(StallCause::Recording, measures.disk_wait(), true);
        let is_slow = disk.is_stall || measures.recording.duration().0 >= timeout.0 / 4 * 3;
        [
            Waiting { is_overdue: is_slow && measures.deficit.0 >= timeout, ..disk },
            self.waiting_for_services(),
            row(StallCause::SharedMemory, measures.memory.duration, is_allowed),
            Waiting {
                is_overdue: is_unreplicated,
                ..row(StallCause::Replication, replication, true)
            },
            Waiting { is_stall: is_unreceived, ..reception },
            self.waiting_for_clients(is_allowed),
        ]
    }

    fn waiting_for_clients(&self, is_to_blame: bool) -> Waiting {
        let (timeout, gap) = (self.wait(Wait::IngressStall), self.progress.observation.ingress_gap);
        let failure = self.progress.measures.ingress.failure_duration(timeout);
        let is_stall = failure >= timeout || gap >= self.wait(Wait::Stall);
        let (duration, is_overdue) = (failure.max(gap), is_stall && is_to_blame);
        Waiting { cause: StallCause::Ingress, duration, is_stall, is_overdue }
    }

    /// Whether the leader's services hold up a log that is too short to show a long lag. Clients
    /// then wait in front of it. A long log can be full because of a flood, on each leader in turn.
    fn fills_short_log(&self) -> bool {
        let measures = &self.progress.measures;
        self.progress.observation.is_log_blocked
            && self.control.state == ModuleState::Active
            && measures.service.duration() >= self.wait(Wait::UsualLag)
            && self.log.published.0 - measures.service_position.0 <= SHORT_BACKLOG_MAX
    }

    fn waiting_for_services(&self) -> Waiting {
        let (timeout, measures) = (self.wait(Wait::ServiceStall), &self.progress.measures);
        let (standstill, lag) = (measures.service_standstill.duration, measures.service.duration());
        // A client may wait for two lags in a row, such as those before and after a snapshot.
        let is_overdue = match lag + lag >= timeout {
            true => measures.deficit.0 >= timeout,
            false => measures.deficit.0 + measures.deficit.0 >= timeout && self.fills_short_log(),
        };
        // A snapshot takes as long as the state is large, so only other members show what is long.
        let is_hung =
            standstill >= timeout && (is_overdue || self.control.state != ModuleState::Snapshot);
        let is_slow = lag >= timeout
            && (is_overdue || measures.catch_up_time.0 == 0)
            && !self.history.is_node_start;
        let (cause, duration) = match &self.control.snapshot {
            // Once the services have written their parts, only the archive can hold it up.
            Some(it) if it.services.is_some() && !it.is_in_background() => {
                (StallCause::Recording, lag)
            }
            _ if is_hung => (StallCause::Service, standstill),
            _ => (StallCause::SlowService, lag),
        };
        Waiting { cause, duration, is_stall: is_hung || is_slow, is_overdue }
    }

    /// Why this member is stalled, and for how long.
    pub(super) fn find_stall(&self) -> (StallCause, Nanos) {
        let (cause, duration) = match self.waiting().into_iter().find(|it| it.is_stall) {
            _ if self.progress.observation.state_differs => (StallCause::StateDiffers, Nanos(0)),
            Some(waiting) => (waiting.cause, waiting.duration),
            None => return (StallCause::None, Nanos(0)),
        };
        let (last_cause, last_duration) = self.progress.stall;
        let continued = last_duration + self.progress.span;
        (cause, if cause == last_cause { continued } else { duration })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Nanos = Nanos(100);

    /// The duration of the failure after this many steps of 10, with redirects in the given ones.
    fn failure_after(steps: i64, redirects: &[i64], heard: &[i64]) -> i64 {
        let mut ingress = Ingress::default();
        for step in 1..=steps {
            ingress.observe(!heard.contains(&step), Nanos(10));
            if redirects.contains(&step) {
                ingress.on_redirect(TIMEOUT);
            }
        }
        ingress.failure_duration(TIMEOUT).0
    }

    #[test]
    fn ingress_fails_if_redirected_clients_never_arrive() {
        assert_eq!(failure_after(40, &[20, 30], &[]), 200);
        assert_eq!(failure_after(34, &[20, 30], &[]), 0, "the client may still arrive");
    }

    #[test]
    fn one_redirect_and_late_reports_of_served_clients_are_no_failure() {
        assert_eq!(failure_after(90, &[20, 21], &[]), 0);
        assert_eq!(failure_after(90, &[20, 40, 60], &[19, 39, 59]), 0);
        assert_eq!(failure_after(90, &[20, 30], &[31]), 0);
    }
}
