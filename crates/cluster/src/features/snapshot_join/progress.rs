//! Shows in counters how far this member is in joining the cluster from a snapshot: see
//! [`wire::cluster::snapshot_join`].

use client::Handle;
use consensus::MemberId;
use runtime::Nanos;
use wire::cluster::snapshot_join::{
    BYTES_COPIED_TYPE, BYTES_TOTAL_TYPE, JoinPhase, PHASE_TYPE, POSITION_TYPE, SOURCE_TYPE,
};
use wire::position::Position;

use crate::features::retention::STATUS_INTERVAL;
use crate::features::retention::status::Status;
use crate::member::counter_set::CounterSet;
use crate::transport::peers::Peers;

// In the order of `Progress::values`. The phase is stored last, so that the other counters are
// already up to date when a reader sees a new phase.
wire::counters! {
    pub(super) const COUNTERS;
    /// Bytes that this member has copied of the snapshot from which it joins.
    COPIED = BYTES_COPIED_TYPE.0, "Cluster snapshot join bytes copied"
        => "member_join_copied_bytes";
    /// Length of the snapshot from which this member joins.
    TOTAL = BYTES_TOTAL_TYPE.0, "Cluster snapshot join bytes total" => "member_join_snapshot_bytes";
    /// Log position of that snapshot.
    POSITION = POSITION_TYPE.0, "Cluster snapshot join position";
    /// The member that provides that snapshot.
    SOURCE = SOURCE_TYPE.0, "Cluster snapshot join source member";
    /// 0 idle, 1 searching, 2 copying, 3 restarting, 4 installing, 5 installed. The counters of
    /// joins exist from the first join on.
    PHASE = PHASE_TYPE.0, "Cluster snapshot join phase";
}

/// A member whose join has not advanced for this time no longer asks the others to keep anything.
/// It cannot give the join up if its disk hangs.
const STANDSTILL_TIME_MAX: Nanos = Nanos::from_secs(10);

/// The values of the counters. The counters are created only when this member first begins to join
/// from a snapshot.
pub(crate) struct Progress {
    cluster_id: i32,
    pub(crate) phase: JoinPhase,
    pub(crate) bytes_copied: i64,
    pub(crate) bytes_total: i64,
    pub(crate) position: Position,
    pub(crate) source: MemberId,
    /// The files of tables, which the services copy after the installation. That can take hours.
    pub(crate) files_copied: i64,
    counters: Option<CounterSet>,
    next_status: Nanos,
    /// The values at the last status, and since when they have not changed.
    unchanged: Option<([i64; COUNTERS.len()], Nanos)>,
}

impl Progress {
    pub(crate) const fn new(cluster_id: i32) -> Self {
        Self {
            cluster_id,
            phase: JoinPhase::Idle,
            bytes_copied: 0,
            bytes_total: 0,
            position: Position(0),
            source: MemberId(-1),
            files_copied: 0,
            counters: None,
            next_status: Nanos(0),
            unchanged: None,
        }
    }

    /// Resets the values for a new attempt.
    pub(crate) fn begin(&mut self) {
        let counters = self.counters.take();
        *self = Self { phase: JoinPhase::Searching, counters, ..Self::new(self.cluster_id) };
    }

    /// Stores the values in the counters. Adds the counters when the first join begins.
    pub(crate) fn publish(&mut self, handle: &Handle) {
        if self.counters.is_none() && self.phase == JoinPhase::Idle {
            return;
        }
        let values = self.values();
        let counters =
            self.counters.get_or_insert_with(|| CounterSet::new(handle, self.cluster_id));
        COUNTERS.iter().zip(values).for_each(|(row, value)| counters.set(row, value));
        counters.publish();
    }

    /// The status with which this member asks the others to keep the snapshot that it joins from,
    /// and the log after it. `None` before the snapshot is chosen, while the join stands still, and
    /// once the services have loaded the snapshot: `is_starting` is false from then on.
    pub(crate) fn status(
        &mut self,
        member: MemberId,
        is_starting: bool,
        now: Nanos,
    ) -> Option<Status> {
        let values = self.values();
        let since = self.unchanged.filter(|it| it.0 == values).map_or(now, |it| it.1);
        self.unchanged = Some((values, since));
        let is_joining = match self.phase {
            JoinPhase::Idle => false,
            JoinPhase::Installed => is_starting,
            _ => self.position > Position(0) && now < since + STANDSTILL_TIME_MAX,
        };
        let copied = self.bytes_copied + self.files_copied;
        is_joining.then(|| Status::of_joiner(member, self.position, copied))
    }

    /// Sends that status at intervals. For a module that is starting: a running one sends it in
    /// place of its usual status.
    pub(crate) fn send_status(&mut self, member: MemberId, peers: &mut Peers, now: Nanos) {
        let Some(status) = self.status(member, true, now).filter(|_| now >= self.next_status)
        else {
            return;
        };
        self.next_status = now + STATUS_INTERVAL;
        peers.send_to_all(|buffer| status.encode(self.cluster_id, buffer));
    }

    /// Whether the driver has answered the requests for all counters.
    pub(crate) fn are_counters_ready(&self) -> bool {
        self.counters.as_ref().is_none_or(CounterSet::is_published)
    }

    fn values(&self) -> [i64; COUNTERS.len()] {
        let (source, phase) = (i64::from(self.source.0), self.phase as i64);
        [self.bytes_copied, self.bytes_total, self.position.0, source, phase]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::features::retention::status::Statuses;

    fn asks_to_keep(progress: &mut Progress, seconds: i64) -> bool {
        progress.status(MemberId(1), true, Nanos::from_secs(seconds)).is_some()
    }

    #[test]
    fn a_join_that_stands_still_holds_up_no_purge_unless_the_services_load() {
        let mut progress = Progress::new(0);
        progress.position = Position(64);
        for (start, phase) in
            [(0, JoinPhase::Copying), (20, JoinPhase::Restarting), (40, JoinPhase::Installing)]
        {
            progress.phase = phase;
            let asks = [0, 9, 10].map(|after| asks_to_keep(&mut progress, start + after));
            assert_eq!(asks, [true, true, false], "{phase:?}");
            progress.bytes_copied += 1;
            assert!(asks_to_keep(&mut progress, start + 11), "{phase:?} advances again");
        }
        progress.phase = JoinPhase::Installed;
        assert!(asks_to_keep(&mut progress, 60) && asks_to_keep(&mut progress, 200));
    }

    #[test]
    fn the_others_keep_the_snapshot_for_as_long_as_files_of_tables_arrive() {
        let (mut progress, mut statuses) = (Progress::new(0), Statuses::default());
        (progress.phase, progress.position) = (JoinPhase::Installed, Position(64));
        for minute in 0..70 {
            let now = Nanos::from_secs(60 * minute);
            progress.files_copied = minute.min(60);
            statuses.insert(progress.status(MemberId(1), true, now).unwrap(), now);
            assert_eq!(statuses.needed(Position(0), now).is_empty(), minute >= 65, "{minute}");
        }
    }
}
