//! The counters that this crate keeps for a service. Each is stored as a gauge, so that tools can
//! read it. The gauge is created when the counter is first incremented.

use super::{Cluster, GaugeId};

#[derive(Clone, Copy, Debug)]
pub(crate) enum LibraryCounter {
    DroppedBroadcasts,
    UnnumberedMessages,
}

impl Cluster<'_> {
    pub(crate) fn add_to_counter(&mut self, counter: LibraryCounter, occurrences: usize) {
        if occurrences == 0 {
            return;
        }
        let (type_id, label) = match counter {
            LibraryCounter::DroppedBroadcasts => (942, "Service dropped broadcast count"),
            LibraryCounter::UnnumberedMessages => (943, "Service unnumbered message count"),
        };
        let existing = self.gauges.gauges.iter().position(|gauge| gauge.type_id == type_id);
        let GaugeId(index) = existing.map_or_else(|| self.add_gauge(type_id, label), GaugeId);
        self.gauges.gauges[index].value += occurrences as i64;
    }
}
