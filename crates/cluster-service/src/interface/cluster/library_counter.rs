//! The counters that this crate keeps for a service. Each is stored as a gauge, so that tools can
//! read it. The gauge is created when the counter first differs from 0.

use wire::counters::table::CounterRow;

use super::{Cluster, Gauge, Gauges};

impl Cluster<'_> {
    #[doc(hidden)]
    #[inline]
    pub fn add_to_counter(&mut self, counter: &CounterRow, occurrences: usize) {
        if occurrences > 0 {
            self.gauges.change_counter(counter, |value| value + occurrences as i64);
        }
    }

    #[doc(hidden)]
    #[inline]
    pub fn set_counter(&mut self, counter: &CounterRow, value: usize) {
        self.gauges.change_counter(counter, |_| value as i64);
    }
}

impl Gauges {
    pub(crate) fn change_counter(&mut self, counter: &CounterRow, change: impl FnOnce(i64) -> i64) {
        let (type_id, label) = (counter.type_id.0, counter.label);
        match self.gauges.iter_mut().find(|gauge| gauge.type_id == type_id) {
            Some(gauge) => gauge.value = change(gauge.value),
            None => {
                let value = change(0);
                self.gauges.extend((value != 0).then(|| Gauge {
                    label: label.into(),
                    type_id,
                    value,
                }));
            }
        }
    }
}
