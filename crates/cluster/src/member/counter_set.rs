//! [`CounterSet`]: counters that come into being when they get their first value.

use client::{CounterTypeId, Handle, OptionalCounter};
use wire::counters::table::CounterRow;

/// Counters whose keys begin with the cluster id. Their owner runs on if the driver refuses one.
pub(crate) struct CounterSet {
    handle: Handle,
    cluster_id: i32,
    /// By the type, and the rest of the key if there are several counters of that type.
    counters: Vec<((CounterTypeId, Option<i32>), OptionalCounter)>,
    /// The driver has answered for the counters before this index.
    answered: usize,
}

impl CounterSet {
    pub(crate) fn new(handle: &Handle, cluster_id: i32) -> Self {
        Self { handle: handle.clone(), cluster_id, counters: Vec::new(), answered: 0 }
    }

    /// The value, which an operator may have written; 0 if it was never set.
    pub(crate) fn get(&self, row: &CounterRow) -> i64 {
        self.counters.iter().find(|(id, _)| id.0 == row.type_id).map_or(0, |it| it.1.get())
    }

    /// The rest of the key, or 0, and the value of each counter of a type.
    pub(crate) fn values_of_type(
        &self,
        type_id: CounterTypeId,
    ) -> impl Iterator<Item = (i32, i64)> {
        let all = self.counters.iter().filter(move |(id, _)| id.0 == type_id);
        all.map(|(id, counter)| (id.1.unwrap_or(0), counter.get()))
    }

    /// Sets a counter if it exists and has the value `old`. Returns whether it has.
    pub(crate) fn replace(&mut self, type_id: CounterTypeId, old: i64, new: i64) -> bool {
        let counter = self.counters.iter_mut().find(|it| it.0.0 == type_id && it.1.get() == old);
        counter.map(|it| it.1.set(new)).is_some()
    }

    pub(crate) fn set(&mut self, row: &CounterRow, value: i64) {
        self.set_detailed(row, None, String::new, value);
    }

    pub(crate) fn add(&mut self, row: &CounterRow, delta: i64) {
        self.set(row, self.get(row) + delta);
    }

    /// Like [`Self::set`], with more of the key after the cluster id, and more of the label.
    pub(crate) fn set_detailed(
        &mut self,
        row: &CounterRow,
        key: Option<i32>,
        label: impl FnOnce() -> String,
        value: i64,
    ) {
        let id = (row.type_id, key);
        if let Some((_, counter)) = self.counters.iter_mut().find(|it| it.0 == id) {
            return counter.set(value);
        }
        let label = format!("{} - clusterId={}{}", row.label, self.cluster_id, label());
        let key = [self.cluster_id].into_iter().chain(key).flat_map(i32::to_le_bytes);
        let pending = self.handle.add_counter(row.type_id, &key.collect::<Vec<u8>>(), &label);
        self.counters.push((id, OptionalCounter::new(pending, value)));
    }

    /// Removes the counters of a type whose rest of the key is not kept.
    pub(crate) fn retain(&mut self, row: &CounterRow, is_kept: impl Fn(i32) -> bool) {
        let count = self.counters.len();
        self.counters
            .retain(|((type_id, key), _)| *type_id != row.type_id || key.is_none_or(&is_kept));
        self.answered = if self.counters.len() == count { self.answered } else { 0 };
    }

    /// Takes the counters that the driver has created.
    pub(crate) fn publish(&mut self) {
        while let Some((_, counter)) = self.counters.get_mut(self.answered)
            && (!counter.is_pending() || counter.poll().is_some())
        {
            self.answered += 1;
        }
    }

    /// Whether [`Self::publish`] has nothing left to do.
    pub(crate) const fn is_published(&self) -> bool {
        self.answered == self.counters.len()
    }
}

#[cfg(test)]
mod tests {
    use fixtures::simulated::{client_config, connect_in_new_process, start_driver};
    use runtime::Nanos;
    use wire::counters::table::backup::{SOURCE_MEMBER, STATE};

    use super::*;

    #[test]
    fn values_from_before_their_counters_are_published_with_key_and_label() {
        let mut world = sim::World::new(1);
        let host = world.add_host("node", &[[10, 0, 0, 1].into()]);
        start_driver(&mut world, host, driver::Config::small("/dev/shm/driver"));
        let (_, mut client) =
            connect_in_new_process(&mut world, host, client_config("/dev/shm/driver"));
        let (handle, mut counters) = (client.handle(), CounterSet::new(&client.handle(), 7));
        counters.set_detailed(SOURCE_MEMBER, Some(1), String::new, -1);
        assert!(!counters.is_published());
        for pass in 0..40 {
            counters.add(STATE, 1);
            // A counter that follows a removal gets its value too.
            if pass == 20 {
                counters.retain(SOURCE_MEMBER, |_| false);
                counters.set_detailed(SOURCE_MEMBER, Some(2), || " of=2".into(), -1);
            }
            counters.publish();
            let _ = client.do_work(world.now(host)).unwrap();
            world.wake(host);
            world.run_for(Nanos::from_millis(10));
        }
        let find = |row: &CounterRow| {
            handle.counters().records().find(|it| it.type_id == row.type_id).unwrap()
        };
        let source = find(SOURCE_MEMBER);
        assert!(counters.is_published());
        assert_eq!((find(STATE).value, source.value), (40, -1));
        assert_eq!(source.key[..8], [7, 0, 0, 0, 2, 0, 0, 0]);
        assert_eq!(source.label, "ClusterBackup source member id - clusterId=7 of=2");
    }
}
