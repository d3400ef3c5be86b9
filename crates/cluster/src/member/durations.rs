//! Measures duty cycles and snapshots.

use consensus::ModuleState;
use runtime::duty_cycle::StallTracker;
use runtime::{Nanos, Now};

use super::Member;
use super::counters::Gauge;

/// Longest time for which a leader serves its clients before it accepts a further snapshot.
const SNAPSHOT_PAUSE_MAX: Nanos = Nanos::from_secs(20);

pub(super) struct Durations {
    pub(super) stalls: StallTracker,
    /// Start time of the snapshot that is being taken.
    pub(super) snapshot_began: Option<Nanos>,
}

impl Durations {
    /// Updates the counters for slow duty cycles and snapshots: how many took longer than their
    /// thresholds, and the longest times.
    pub(super) fn measure(&mut self, member: &mut Member, now: Now) {
        let Member { core, gauges, config, facts, .. } = member;
        let stall = self.stalls.on_pass(now);
        if let Some(longest) = stall.new_longest {
            gauges.update(Gauge::MaxCycleTime, |_| longest.0);
        }
        if stall.exceeded {
            gauges.update(Gauge::CyclesExceeded, |count| count + 1);
        }
        if let Some(began) = self.snapshot_began.filter(|_| core.status().is_leading) {
            facts.next_snapshot_at = now.mono + (now.mono - began).min(SNAPSHOT_PAUSE_MAX);
        }
        if core.status().module_state == ModuleState::Snapshot {
            self.snapshot_began.get_or_insert(now.mono);
        } else if let Some(began) = self.snapshot_began.take() {
            let duration = now.mono - began;
            gauges.update(Gauge::MaxSnapshotDuration, |longest| longest.max(duration.0));
            let is_slow = duration > config.limits.total_snapshot_threshold;
            gauges.update(Gauge::SnapshotsExceeded, |count| count + i64::from(is_slow));
        }
    }
}
