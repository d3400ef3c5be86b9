//! The counters that this crate keeps for a service. Each is stored as a gauge, so that tools can
//! read it. The gauge is created when the counter first differs from 0.

use wire::counters::table::CounterRow;
use wire::counters::table::service::{TABLE_BYTES, TABLE_ROWS};

use super::{Cluster, Gauge, Gauges};
use crate::interface::managed::TableSize;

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

    /// Gauges cannot be removed, so those of all other tables become -1.
    #[doc(hidden)]
    pub fn set_table_sizes<'n>(&mut self, tables: impl Iterator<Item = (&'n str, TableSize)>) {
        let gauges = &mut self.gauges.gauges;
        let types = [TABLE_ROWS, TABLE_BYTES].map(|it| it.type_id.0);
        gauges.iter_mut().filter(|it| types.contains(&it.type_id)).for_each(|it| it.value = -1);
        for (name, size) in tables {
            for (row, value) in [(TABLE_ROWS, size.rows as i64), (TABLE_BYTES, size.bytes as i64)] {
                let (type_id, label) = (row.type_id.0, format!("{}: {name}", row.label));
                match gauges.iter_mut().find(|it| it.type_id == type_id && it.label == label) {
                    Some(gauge) => gauge.value = value,
                    None => gauges.push(Gauge { label, type_id, value }),
                }
            }
        }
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
