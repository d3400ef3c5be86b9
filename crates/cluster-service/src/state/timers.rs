//! [`Timers`]: tracks the timers of a service, so that a cancelled timer never fires, and a moved
//! timer fires only at its new deadline.

use std::collections::BTreeMap;
use std::ops::Bound;

use crate::hash::StateHasher;
use crate::interface::cluster::Cluster;
use crate::interface::service::TimerId;
use crate::snapshot::{InvalidRecord, encode_words, split_words};

/// The timers that a service has set, as a part of its state.
///
/// The event of a timer may be in the log already when the service cancels or moves the timer. A
/// service that sets its timers through this type recognises such events with [`Timers::fire`].
/// The container cannot drop these events itself: members that run Aeron or an earlier version of
/// Coracle deliver them, so the members' states would differ.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Timers {
    deadlines: BTreeMap<TimerId, i64>,
    /// The sum of the hashes of all entries.
    hash: u64,
}

impl Timers {
    /// Sets or moves a timer, as [`Cluster::schedule_timer`] does.
    pub fn schedule(&mut self, cluster: &mut Cluster<'_>, timer: TimerId, deadline: i64) {
        self.insert(timer, deadline);
        cluster.schedule_timer(timer, deadline);
    }

    /// Cancels a timer, and returns whether it was set.
    pub fn cancel(&mut self, cluster: &mut Cluster<'_>, timer: TimerId) -> bool {
        let was_set = self.remove(timer);
        if was_set {
            cluster.cancel_timer(timer);
        }
        was_set
    }

    /// Call this first in `on_timer`, and ignore the event if it returns false. Returns true once
    /// for each timer that is set and has reached its deadline.
    #[must_use]
    pub fn fire(&mut self, cluster: &mut Cluster<'_>, timer: TimerId) -> bool {
        match self.deadline(timer) {
            Some(deadline) if deadline > cluster.time() => {
                // The event belongs to an earlier deadline. On a follower, Aeron's consensus module
                // deletes the timer when it reads such an event, so this code sets the timer again.
                cluster.schedule_timer(timer, deadline);
                false
            }
            _ => self.remove(timer),
        }
    }

    /// The deadline of a timer; `None` if it is not set.
    #[must_use]
    pub fn deadline(&self, timer: TimerId) -> Option<i64> {
        self.deadlines.get(&timer).copied()
    }

    /// The timers that are set, with their deadlines, in the order of their ids.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (TimerId, i64)> {
        self.deadlines.iter().map(|(&timer, &deadline)| (timer, deadline))
    }

    /// A hash of the state, in constant time.
    #[must_use]
    pub const fn state_hash(&self) -> u64 {
        self.hash
    }

    /// The snapshot records that come after `record`; all records if `record` is empty. Call this
    /// method in the closure for [`SnapshotWriter::section`](crate::SnapshotWriter::section).
    pub fn records_after<'a>(&'a self, record: &[u8]) -> impl Iterator<Item = Vec<u8>> + use<'a> {
        let last = split_words(record).map(|([id], _)| TimerId(id));
        let later = (last.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
        self.deadlines.range(later).map(|(timer, &deadline)| encode_words(&[timer.0, deadline]))
    }

    /// Restores a record of a snapshot.
    ///
    /// # Errors
    /// The record has the wrong length.
    pub fn restore(&mut self, record: &[u8]) -> Result<(), InvalidRecord> {
        let Some(([id, deadline], [])) = split_words(record) else {
            return Err(InvalidRecord { part: "timer", length: record.len() });
        };
        self.insert(TimerId(id), deadline);
        Ok(())
    }

    fn insert(&mut self, timer: TimerId, deadline: i64) {
        let replaced = self.deadlines.insert(timer, deadline).map_or(0, |old| hash_of(timer, old));
        self.hash = self.hash.wrapping_sub(replaced).wrapping_add(hash_of(timer, deadline));
    }

    fn remove(&mut self, timer: TimerId) -> bool {
        let Some(deadline) = self.deadlines.remove(&timer) else { return false };
        self.hash = self.hash.wrapping_sub(hash_of(timer, deadline));
        true
    }
}

const fn hash_of(timer: TimerId, deadline: i64) -> u64 {
    StateHasher::new().word(timer.0).word(deadline).finish()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tools::test_handle::TestHandle;

    const TIMER: TimerId = TimerId(7);

    #[test]
    fn the_event_of_a_cancelled_timer_is_ignored() {
        let (mut timers, mut handle) = (Timers::default(), TestHandle::default());
        timers.schedule(&mut handle.cluster_at(0), TIMER, 10);
        assert!(timers.cancel(&mut handle.cluster_at(10), TIMER));
        assert!(!timers.fire(&mut handle.cluster_at(10), TIMER));
        assert_eq!(timers, Timers::default());
    }

    #[test]
    fn a_moved_timer_fires_once_at_its_new_deadline() {
        let (mut timers, mut handle) = (Timers::default(), TestHandle::default());
        timers.schedule(&mut handle.cluster_at(0), TIMER, 10);
        timers.schedule(&mut handle.cluster_at(10), TIMER, 20);
        let fired = [10, 20, 20].map(|time| timers.fire(&mut handle.cluster_at(time), TIMER));
        assert_eq!(fired, [false, true, false]);
        assert_eq!(timers, Timers::default());
    }

    #[test]
    fn timers_are_restored_from_a_snapshot_written_one_record_at_a_time() {
        let (mut timers, mut handle) = (Timers::default(), TestHandle::default());
        (-1..2).for_each(|id| timers.schedule(&mut handle.cluster_at(0), TimerId(id), 10 - id));
        let (mut restored, mut last) = (Timers::default(), Vec::new());
        while let Some(record) = timers.records_after(&last).next() {
            restored.restore(&record).unwrap();
            last = record;
        }
        assert_eq!(restored, timers);
        assert!(restored.restore(&last[1..]).is_err());
    }
}
