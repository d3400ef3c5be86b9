//! The counters that this crate keeps for a service. Each is stored as a gauge, so that tools can
//! read it. The gauge is created when the counter first differs from 0.

use wire::counters::table::CounterRow;

use super::{Cluster, GaugeId};

impl Cluster<'_> {
    #[doc(hidden)]
    #[inline]
    pub fn add_to_counter(&mut self, counter: &CounterRow, occurrences: usize) {
        if occurrences > 0 {
            self.change_counter(counter, |value| value + occurrences as i64);
        }
    }

    #[doc(hidden)]
    #[inline]
    pub fn set_counter(&mut self, counter: &CounterRow, value: usize) {
        self.change_counter(counter, |_| value as i64);
    }

    fn change_counter(&mut self, counter: &CounterRow, change: impl FnOnce(i64) -> i64) {
        let (type_id, label) = (counter.type_id.0, counter.label);
        let existing = self.gauges.gauges.iter().position(|gauge| gauge.type_id == type_id);
        let value = change(existing.map_or(0, |index| self.gauges.gauges[index].value));
        if existing.is_some() || value != 0 {
            let gauge = existing.map_or_else(|| self.add_gauge(type_id, label), GaugeId);
            self.set_gauge(gauge, value);
        }
    }
}
