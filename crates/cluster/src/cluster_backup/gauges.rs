//! The counters of a backup, with the type ids and labels of Aeron's `ClusterBackup`.

use client::{Counter, CounterTypeId, Handle, Pending};

/// What a counter shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Gauge {
    /// The state: see [`State`].
    State,
    /// End of the copied log.
    LogPosition,
    /// Number of snapshots copied since the start.
    Snapshots,
}

/// Value of [`Gauge::State`], as in Aeron. Coracle does not use the values 2, 3 and 7. In Aeron, 2
/// and 3 mean that the backup begins to copy the live log, and 7 that the backup is closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    /// Asks a member where its recordings are.
    Query = 0,
    /// Copies snapshots, and the log up to them.
    Copy = 1,
    /// Updates recording.log.
    UpdateRecordingLog = 4,
    /// Copies the log as it grows, until the next query.
    BackingUp = 5,
    /// Waits after an error.
    Reset = 6,
}

const ALL: [(Gauge, CounterTypeId, &str); 3] = [
    (Gauge::State, CounterTypeId(208), "ClusterBackup State"),
    (Gauge::LogPosition, CounterTypeId(209), "ClusterBackup live log position"),
    (Gauge::Snapshots, CounterTypeId(240), "ClusterBackup snapshots retrieved"),
];

/// The counters of a backup. If the driver refuses to create one, the backup runs without it.
pub(super) struct Gauges(Vec<Entry>);

struct Entry {
    value: i64,
    /// `None` once the driver has answered.
    pending: Option<Pending<Counter>>,
    counter: Option<Counter>,
}

impl Gauges {
    pub(super) fn new(handle: &Handle, cluster_id: i32) -> Self {
        let entry = |(_, type_id, label): &(Gauge, CounterTypeId, &str)| {
            let label = format!("{label} - clusterId={cluster_id}");
            let pending = handle.add_counter(*type_id, &cluster_id.to_le_bytes(), &label);
            Entry { value: 0, pending: Some(pending), counter: None }
        };
        Self(ALL.iter().map(entry).collect())
    }

    /// Receives the counters that the driver has created.
    pub(super) fn poll(&mut self) {
        for Entry { value, pending, counter } in &mut self.0 {
            let Some(answer) = pending.as_mut().map(Pending::poll) else { continue };
            match answer {
                Ok(None) => continue,
                Ok(Some(mut created)) => {
                    created.set(*value);
                    *counter = Some(created);
                }
                Err(_) => {}
            }
            *pending = None;
        }
    }

    pub(super) fn set(&mut self, gauge: Gauge, value: i64) {
        let index = ALL.iter().position(|(it, ..)| *it == gauge);
        let Some(entry) = index.and_then(|index| self.0.get_mut(index)) else { return };
        entry.value = value;
        if let Some(counter) = &mut entry.counter {
            counter.set(value);
        }
    }

    pub(super) fn get(&self, gauge: Gauge) -> i64 {
        let index = ALL.iter().position(|(it, ..)| *it == gauge);
        index.and_then(|index| self.0.get(index)).map_or(0, |entry| entry.value)
    }
}
