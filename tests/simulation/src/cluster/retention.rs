//! Automatic snapshots, snapshots by a follower, and purges in a run: their settings, their counts,
//! and the check that no member purges too much.

use std::path::Path;

use cluster::retention::config::{SnapshotBy, SnapshotConfig};
use cluster::retention::counters::SnapshotCounter;
use runtime::random::Rng;
use runtime::{Nanos, Ports};

use super::fixture::Fixture;
use super::node::{ARCHIVE_DIRECTORY, CLUSTER_DIRECTORY, DRIVER_DIRECTORY};
use super::records;
use super::simulation::SimulationRun;
use super::totals::Totals;
use crate::{counters, lock};

/// Draws the members' snapshot options for a seed. Half of the seeds keep the defaults: no
/// automatic snapshots and no purges.
pub(super) fn draw(seed: u64) -> SnapshotConfig {
    let (mut rng, mut config) = (Rng::new(seed, "retention"), SnapshotConfig::default());
    if rng.chance(0.5) {
        return config;
    }
    if rng.chance(0.5) {
        config.interval.0 = Nanos::from_millis(1_000 + rng.below(5_000).cast_signed());
    } else {
        config.log_length = (16 << 10) + rng.below(128 << 10);
    }
    if rng.chance(0.7) {
        config.by = SnapshotBy::Follower;
    }
    config.keep = [0, 1, 2, 2, 3][rng.below(5) as usize];
    config
}

/// Options with which members take, copy and purge as often as a short run allows.
pub(super) fn with_frequent_purges() -> SnapshotConfig {
    let mut config = SnapshotConfig::default();
    (config.log_length, config.by, config.keep) = (16 << 10, SnapshotBy::Follower, 1);
    config
}

/// What the test has seen of a member's snapshots and of the start of its log.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct PurgeHistory {
    /// The position of the newest snapshot that the member has ever had.
    snapshot_max: i64,
    /// The member's start count and election count at the last check, where its log began, and its
    /// newest snapshot. `None` if the member was down or in an election, or had a corrupt disk.
    last: Option<((u64, u64), i64, i64)>,
}

impl SimulationRun {
    /// Checks the purges since the last call (invariant I-30 in docs/internals/invariants.md). A
    /// member may purge its log up to a position only if it has a snapshot at or after that
    /// position. A quorum of members must also have had such a snapshot. And a member adds only
    /// snapshots that lie in its committed log.
    ///
    /// The start of a log also moves when its member joins from a snapshot. That happens only in an
    /// election, so the check ignores moves across an election or a restart.
    pub(super) fn check_purges(&mut self) {
        // The shop is typed, so its new cluster purges unasked if members can join.
        if self.plan.snapshots.keep == 0 && !(self.plan.has_shop && self.plan.joins) {
            return;
        }
        let ports = |member: usize| self.world.ports(self.members[member].observer);
        let disks: Vec<Ports> = (0..self.members.len()).map(ports).collect();
        let newest: Vec<i64> = disks.iter().map(records::newest_snapshot).collect();
        for (member, &position) in self.members.iter_mut().zip(&newest) {
            member.purges.snapshot_max = member.purges.snapshot_max.max(position);
        }
        let mut maxima: Vec<i64> = self.members.iter().map(|it| it.purges.snapshot_max).collect();
        maxima.sort_unstable_by(|left, right| right.cmp(left));
        for (member, view) in self.checker.views().into_iter().enumerate() {
            // A purge may have begun under the voters before the last change.
            let voters = self.checker.settled_voters.as_ref().map(|_| view.voters.count_ones());
            let fewest = voters.map(|count| count.saturating_sub(1) as usize);
            let quorum_snapshot =
                maxima[fewest.unwrap_or_else(|| self.plan.listed_member_count()) / 2];
            let period = (self.members[member].start_count, view.counters.elections);
            let is_checked = view.is_election_closed() && !self.checker.is_corrupt(member);
            let start = is_checked.then(|| records::log_start(&disks[member])).flatten();
            let last = &mut self.members[member].purges.last;
            let own_snapshot = newest[member];
            let earlier = std::mem::replace(last, start.map(|start| (period, start, own_snapshot)));
            let earlier = earlier.filter(|(earlier_period, ..)| *earlier_period == period);
            let (Some(start), Some((_, earlier_start, earlier_snapshot))) = (start, earlier) else {
                continue;
            };
            if own_snapshot > earlier_snapshot.max(view.commit) {
                lock(&self.oracle).fail(format!(
                    "I-30: member {member} has added a snapshot at {own_snapshot}, but has \
                     committed only {}",
                    view.commit
                ));
            }
            if start > earlier_start && start > own_snapshot.min(quorum_snapshot) {
                lock(&self.oracle).fail(format!(
                    "I-30: member {member} has purged its log up to {start}, but its own snapshot \
                     is at {own_snapshot}, and those of a quorum reach {quorum_snapshot}"
                ));
            }
        }
    }
}

impl Fixture {
    /// The value of a counter of a member that is up.
    #[must_use]
    pub fn snapshot_counter(&self, member: usize, counter: SnapshotCounter) -> u64 {
        read_counter(&self.ports(member), counter)
    }

    /// The number of files in a member's directories, and the sum of their lengths.
    #[must_use]
    pub fn disk_use(&self, member: usize) -> (usize, u64) {
        let files = self.ports(member).files;
        let lists = [ARCHIVE_DIRECTORY, CLUSTER_DIRECTORY].map(|it| files.list(Path::new(it)));
        let entries = lists.into_iter().flatten().flatten();
        entries.fold((0, 0), |(count, length), entry| (count + 1, length + entry.length))
    }

    fn ports(&self, member: usize) -> Ports {
        self.simulation.world.ports(self.simulation.members[member].observer)
    }
}

/// Adds the counters in the driver of a member to the totals.
pub(super) fn add_counts(ports: &Ports, totals: &mut Totals) {
    totals.purges += read_counter(ports, SnapshotCounter::Purges);
    totals.removed_snapshots += read_counter(ports, SnapshotCounter::Removed);
    totals.follower_snapshots += read_counter(ports, SnapshotCounter::TakenAlone);
    totals.copied_snapshots += read_counter(ports, SnapshotCounter::Copied);
}

/// Reads a counter of a member's driver. Returns 0 if the driver does not have the counter.
fn read_counter(ports: &Ports, counter: SnapshotCounter) -> u64 {
    counters::read(ports, DRIVER_DIRECTORY, counter.type_id()).map_or(0, i64::cast_unsigned)
}
