//! Failures of the members' main services (`service.rs`) that scenarios inject.
//!
//! A failure at a message is tied to the number of a log event. So every member fails at the same
//! event, also after a restart. `count` is the number of events that a service has applied.

use std::collections::BTreeSet;

/// The event and the members at which a failure occurs.
#[derive(Clone, Debug, Default)]
struct FaultTrigger {
    /// The event count at which the failure occurs. The first of `members` that calls `occurs` with
    /// a count of at least `from` sets this field to its count; `None` before that.
    event: Option<u64>,
    /// The failure occurs only once a service has applied this many events. A failure on several
    /// members needs an event that none of them has applied yet, so that all fail at the same one.
    from: u64,
    /// The members on which it occurs.
    members: Vec<usize>,
}

impl FaultTrigger {
    fn new(members: &[usize], from: u64) -> Self {
        Self { event: None, from, members: members.to_vec() }
    }

    /// Whether the failure occurs on this member at this event. If no event is chosen yet and the
    /// failure is possible here, this event is chosen for all members.
    fn occurs(&mut self, member: usize, count: u64) -> bool {
        let is_possible = self.members.contains(&member) && count >= self.from;
        is_possible && *self.event.get_or_insert(count) == count
    }
}

/// How a snapshot fails on one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SnapshotFault {
    /// The disk is full.
    FullDisk,
    /// A write of the archive fails.
    FailedWrite,
    /// The service reports a failure.
    ServiceFails,
    /// The service panics.
    ServicePanics,
}

impl SnapshotFault {
    pub(super) const ALL: [Self; 4] =
        [Self::FullDisk, Self::FailedWrite, Self::ServiceFails, Self::ServicePanics];
}

/// The failures that are scheduled, and those that have occurred.
#[derive(Clone, Debug, Default)]
pub(super) struct ServiceFaults {
    /// A message that the main service cannot apply.
    poison: FaultTrigger,
    /// An event after which the main service has another state than on other members.
    divergence: FaultTrigger,
    /// Members whose main service returns another state hash than the others.
    pub(super) other_states: BTreeSet<usize>,
    /// Whether `other_states` has ever had a member, or a node has had a careless program.
    pub(super) had_other_state: bool,
    /// The number of an event at which the members in `other_states` must have ended.
    pub(super) last_event_of_other_states: Option<u64>,
    /// When the check of those states has first seen the newest format.
    pub(super) activated_since: Option<runtime::Nanos>,
    /// A message at which the main service schedules `burst_length` timers.
    timer_burst: FaultTrigger,
    burst_length: u64,
    /// Members on which the next snapshot fails, and how.
    snapshot_faults: Vec<(usize, SnapshotFault)>,
    /// Members whose disk must fail now, for a snapshot that they are writing.
    pub(super) failing_disks: Vec<(usize, SnapshotFault)>,
    /// Snapshot failures that have occurred and are not yet counted.
    pub(super) failed_snapshots: Vec<(usize, SnapshotFault)>,
}

impl ServiceFaults {
    /// Makes the main services of these members fail at the first client message after at least
    /// `from` events. An empty list ends the failure.
    pub(super) fn poison(&mut self, members: &[usize], from: u64) {
        self.poison = FaultTrigger::new(members, from);
    }

    /// Makes the state of a member's main service differ from that of the other members, from its
    /// next event on.
    pub(super) fn diverge(&mut self, member: usize) {
        self.divergence = FaultTrigger::new(&[member], 0);
    }

    /// Makes the main services of all members schedule `timers` timers with the same deadline, at
    /// the first client message after at least `from` events.
    pub(super) fn schedule_timer_burst(&mut self, member_count: usize, timers: u64, from: u64) {
        self.timer_burst = FaultTrigger::new(&(0..member_count).collect::<Vec<_>>(), from);
        self.burst_length = timers;
    }

    /// Makes the next snapshot of a member fail after its main service has written the first part.
    pub(super) fn fail_snapshot(&mut self, member: usize, fault: SnapshotFault) {
        self.snapshot_faults.retain(|(it, _)| *it != member);
        self.snapshot_faults.push((member, fault));
    }

    /// Cancels the snapshot failures that have not occurred yet.
    pub(super) fn end_snapshot_faults(&mut self) {
        self.snapshot_faults.clear();
    }

    /// Called when a member's main service has written a part of its snapshot. Removes the failure
    /// that is scheduled for this member. Returns it if the service itself must fail. If the disk
    /// must fail instead, adds it to `failing_disks` and returns `None`.
    pub(super) fn take_snapshot_fault(&mut self, member: usize) -> Option<SnapshotFault> {
        let at = self.snapshot_faults.iter().position(|(it, _)| *it == member)?;
        let (_, fault) = self.snapshot_faults.swap_remove(at);
        self.failed_snapshots.push((member, fault));
        if matches!(fault, SnapshotFault::FullDisk | SnapshotFault::FailedWrite) {
            self.failing_disks.push((member, fault));
            return None;
        }
        Some(fault)
    }

    /// Whether a fault gives the main service of a member another state than that of the others.
    pub(super) fn is_wrong(&self, member: usize) -> bool {
        self.other_states.contains(&member) || self.divergence.members.contains(&member)
    }

    /// Whether the main service must fail at the message after `count` events.
    pub(super) fn is_poisoned(&mut self, member: usize, count: u64) -> bool {
        self.poison.occurs(member, count)
    }

    /// Whether the state of the main service must deviate at event number `count`.
    pub(super) fn diverges(&mut self, member: usize, count: u64) -> bool {
        self.divergence.occurs(member, count)
    }

    /// How many extra timers the message after `count` events schedules.
    pub(super) fn extra_timers(&mut self, member: usize, count: u64) -> u64 {
        if self.timer_burst.occurs(member, count) { self.burst_length } else { 0 }
    }
}
