//! Writes the container's own counters, and reads counters of the consensus module.
//!
//! Type ids, keys and labels are those of Aeron, except for gauges. Gauges are counters that a
//! service adds. The service chooses their type ids and labels. The key of a container's counter is
//! its cluster id and service id, both `i32`.

use client::{AddError, Counter, CounterReader, CounterTypeId, Handle, OptionalCounter, Pending};
use runtime::config::Setting;
use runtime::{Nanos, Now};
use wire::bytes::{Field, Reader};
use wire::cluster::snapshot_join::{JoinPhase, PHASE_TYPE};
use wire::counters::table::{CounterRow, member, service};

use crate::config::Config;

/// The consensus module's counter of the commit position, up to which the container reads the log.
#[derive(Clone)]
pub(crate) struct CommitPosition {
    reader: CounterReader,
    registration_id: i64,
}

impl CommitPosition {
    /// Finds the counter that belongs to the client `owner_id`, which also owns the recovery
    /// counter. A module that has crashed may have left an older counter of another client.
    pub(crate) fn find(handle: &Handle, cluster_id: i32, owner_id: i64) -> Option<Self> {
        let counters = handle.counters();
        let counter = counters.records().find(|record| {
            record.type_id == member::COMMIT_POSITION.type_id
                && record.owner_id == owner_id
                && key_field::<i32>(&record.key, 0) == Some(cluster_id)
        })?;
        let reader = counters.reader(counter.id).ok()?;
        Some(Self { reader, registration_id: counter.registration_id })
    }

    pub(crate) fn get(&self) -> i64 {
        self.reader.get()
    }

    /// Whether the module still has this counter.
    pub(crate) fn is_alive(&self, handle: &Handle) -> bool {
        let counters = handle.counters();
        counters.type_id(self.reader.id()) == Some(member::COMMIT_POSITION.type_id)
            && counters.is_registered(self.reader.id(), self.registration_id)
    }
}

/// Whether the consensus module is waiting for its services to end, so that they can start again
/// from a snapshot of another member.
pub(crate) fn is_restart_requested(handle: &Handle, cluster_id: i32) -> bool {
    let counters = handle.counters();
    counters.records().any(|record| {
        record.type_id == PHASE_TYPE
            && key_field::<i32>(&record.key, 0) == Some(cluster_id)
            && counters.reader(record.id).is_ok_and(|it| it.get() == JoinPhase::Restarting as i64)
    })
}

/// The state from which a service starts. The module publishes it in the key of its recovery
/// counter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RecoveryState {
    pub(crate) leadership_term_id: i64,
    pub(crate) log_position: i64,
    /// Time stamp of the snapshot, in the cluster's time unit.
    pub(crate) timestamp: i64,
    /// Recording id of the service's snapshot; `None` if the service starts with an empty state.
    pub(crate) snapshot: Option<i64>,
    /// Whether the snapshot has no part of this service. The recording is then that of service 0.
    pub(crate) is_added: bool,
}

impl RecoveryState {
    /// The state in the newest recovery counter, and the id of the client that owns the counter.
    pub(crate) fn find(handle: &Handle, cluster_id: i32, service_id: i32) -> Option<(Self, i64)> {
        let records = handle.counters().records();
        let states = records.filter(|record| record.type_id == member::RECOVERY.type_id);
        let candidates = states.filter_map(|record| {
            let state = Self::decode(&record.key, cluster_id, service_id)?;
            Some((record.registration_id, state, record.owner_id))
        });
        candidates.max_by_key(|(id, ..)| *id).map(|(_, state, owner_id)| (state, owner_id))
    }

    /// Decodes the key of a recovery counter. Returns `None` if the counter belongs to another
    /// cluster.
    ///
    /// Key: leadership term id `i64` at 0, log position `i64` at 8, time stamp `i64` at 16, cluster
    /// id `i32` at 24, number of services `i32` at 28, then for each service the recording id `i64`
    /// of its snapshot. If there is no snapshot, the leadership term id is -1.
    fn decode(key: &[u8], cluster_id: i32, service_id: i32) -> Option<Self> {
        if key_field::<i32>(key, 24)? != cluster_id {
            return None;
        }
        let leadership_term_id = key_field::<i64>(key, 0)?;
        let is_added = leadership_term_id != -1 && service_id >= key_field::<i32>(key, 28)?;
        let offset = 32 + 8 * usize::try_from(if is_added { 0 } else { service_id }).ok()?;
        let snapshot = if leadership_term_id == -1 { None } else { Some(key_field(key, offset)?) };
        let (log_position, timestamp) = (key_field::<i64>(key, 8)?, key_field::<i64>(key, 16)?);
        Some(Self { leadership_term_id, log_position, timestamp, snapshot, is_added })
    }
}

/// These exist from the start, so that a missing counter never passes for a complete feed.
const FEED_STATE: [&CounterRow; 5] = [
    service::FEED_GAPS,
    service::FEED_MISSING,
    service::FEED_LOST,
    service::FEED_FOREIGN,
    service::FEED_WRITE_FAILURE,
];

/// The container's own counters.
pub(crate) struct ContainerCounters {
    pub(crate) errors: Counter,
    cycle_max: Counter,
    cycles_exceeded: Counter,
    snapshot_max: Counter,
    snapshots_exceeded: Counter,
    /// In the order of [`FEED_STATE`].
    feed: [Counter; 5],
}

impl ContainerCounters {
    /// Records a duty cycle: its length, if it is the longest so far, and whether it exceeded the
    /// threshold.
    pub(crate) fn on_cycle(&mut self, new_longest: Option<Nanos>, exceeded: bool) {
        if let Some(longest) = new_longest {
            self.cycle_max.set(longest.0);
        }
        if exceeded {
            self.cycles_exceeded.add(1);
        }
    }

    /// In the order of [`FEED_STATE`].
    pub(crate) fn on_feed(&mut self, values: [i64; 5]) {
        self.feed.iter_mut().zip(values).for_each(|(counter, value)| counter.set(value));
    }

    pub(crate) fn on_snapshot(&mut self, duration: Nanos, threshold: Nanos) {
        if duration.0 > self.snapshot_max.get() {
            self.snapshot_max.set(duration.0);
        }
        if duration > threshold {
            self.snapshots_exceeded.add(1);
        }
    }
}

/// The container's own counters, while the driver creates them.
pub(crate) struct PendingCounters {
    pending: Vec<Pending<Counter>>,
    ready: Vec<Counter>,
}

impl PendingCounters {
    pub(crate) fn new(handle: &Handle, config: &Config) -> Self {
        let key = container_key(config);
        let add = |&CounterRow { type_id, label, .. }, details: &str, suffix: &str| {
            let (cluster, service) = (config.cluster_id, config.service_id);
            let label =
                format!("{label}{details} - clusterId={cluster} serviceId={service}{suffix}");
            handle.add_counter(type_id, &key, &label)
        };
        // Aeron's format, with `coracle` in place of a commit hash.
        let version = format!(" version={} commit=coracle", env!("CARGO_PKG_VERSION"));
        let threshold = |duration: Nanos| format!(": threshold={}", duration.show());
        let mut pending = vec![
            add(service::ERRORS, "", &version),
            add(service::CYCLE_MAX, "", ""),
            add(service::CYCLES_EXCEEDED, &threshold(config.cycle_threshold), ""),
            add(service::SNAPSHOT_MAX, "", ""),
            add(service::SNAPSHOTS_EXCEEDED, &threshold(config.snapshot_threshold), ""),
        ];
        pending.extend(FEED_STATE.map(|row| add(row, "", "")));
        Self { pending, ready: Vec::new() }
    }

    /// The counters, once the driver has created all of them.
    pub(crate) fn poll(&mut self) -> Result<Option<ContainerCounters>, AddError> {
        while let Some(next) = self.pending.first_mut() {
            let Some(counter) = next.poll()? else { return Ok(None) };
            self.ready.push(counter);
            drop(self.pending.remove(0));
        }
        // The conversion fails only if an earlier call has already returned the counters.
        let Ok(ready) = <[Counter; 10]>::try_from(std::mem::take(&mut self.ready)) else {
            return Ok(None);
        };
        let [errors, cycle_max, cycles_exceeded, snapshot_max, snapshots_exceeded, feed @ ..] =
            ready;
        let mut counters = ContainerCounters {
            errors,
            cycle_max,
            cycles_exceeded,
            snapshot_max,
            snapshots_exceeded,
            feed,
        };
        // Nothing is known of the files yet.
        counters.on_feed([1, 0, 0, 0, 0]);
        Ok(Some(counters))
    }
}

/// The counters of a service's gauges, in the order in which they were added.
#[derive(Default)]
pub(crate) struct GaugeCounters {
    counters: Vec<OptionalCounter>,
}

impl GaugeCounters {
    /// Writes the values of all gauges into their counters. `gauges` has the type id, label and
    /// value of each gauge, in the order in which the service added them. Returns an error if the
    /// driver refused a counter.
    pub(crate) fn publish<'g>(
        &mut self,
        handle: &Handle,
        config: &Config,
        gauges: impl ExactSizeIterator<Item = (i32, &'g str, i64)>,
    ) -> Option<AddError> {
        let mut refused = None;
        for (index, (type_id, label, value)) in gauges.enumerate() {
            if index == self.counters.len() {
                let pending =
                    handle.add_counter(CounterTypeId(type_id), &container_key(config), label);
                self.counters.push(OptionalCounter::new(pending, value));
            }
            let gauge = &mut self.counters[index];
            gauge.set(value);
            refused = gauge.poll().and_then(Result::err).or(refused);
        }
        refused
    }
}

/// Decodes the field at an offset of a key.
fn key_field<F: Field>(key: &[u8], offset: usize) -> Option<F> {
    Reader::new(key.get(offset..)?).read().ok()
}

fn container_key(config: &Config) -> [u8; 8] {
    let mut key = [0; 8];
    key[..4].copy_from_slice(&config.cluster_id.to_le_bytes());
    key[4..].copy_from_slice(&config.service_id.to_le_bytes());
    key
}

/// When to search again for a counter that does not exist yet: after 10 ms.
pub(crate) fn next_search_time(now: Now) -> Nanos {
    now.mono + Nanos::from_millis(10)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The key of a recovery counter of cluster 3, with zeros up to the maximum length of a key.
    /// `services` has the recording id of each service's snapshot.
    fn recovery_key(term: i64, services: &[i64]) -> Vec<u8> {
        let mut key = Vec::new();
        for value in [term, 4_096, 77] {
            key.extend(value.to_le_bytes());
        }
        key.extend(3_i32.to_le_bytes());
        key.extend(i32::try_from(services.len()).unwrap().to_le_bytes());
        services.iter().for_each(|id| key.extend(id.to_le_bytes()));
        key.resize(112, 0);
        key
    }

    #[test]
    fn a_recovery_counter_names_the_snapshot_of_each_service() {
        let key = recovery_key(2, &[10, 11]);
        let state = RecoveryState::decode(&key, 3, 1).unwrap();
        let expected = RecoveryState {
            leadership_term_id: 2,
            log_position: 4_096,
            timestamp: 77,
            snapshot: Some(11),
            is_added: false,
        };
        assert_eq!(state, expected);
        assert_eq!(RecoveryState::decode(&key, 4, 1), None, "another cluster");
        let added = RecoveryState { snapshot: Some(10), is_added: true, ..expected };
        assert_eq!(RecoveryState::decode(&key, 3, 2), Some(added));
        assert_eq!(RecoveryState::decode(&key[..40], 3, 1), None, "a key that is too short");
    }

    #[test]
    fn a_recovery_counter_without_a_term_has_no_snapshot() {
        let state = RecoveryState::decode(&recovery_key(-1, &[]), 3, 0).unwrap();
        assert_eq!(state.snapshot, None);
    }
}
