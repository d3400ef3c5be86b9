//! The counters of a backup. The first four have the type ids of Aeron's `ClusterBackup`.

use client::{Counter, CounterTypeId, Handle, Pending};

/// Type of the counter for the errors of a backup. Their texts are in its mark file.
pub const ERRORS_TYPE: CounterTypeId = CounterTypeId(211);
/// Type of the counter for the newest time at which the source had no more of the log than the copy
/// has now, in milliseconds since 1970. It is 0 until the first complete copy since the start.
pub const COMPLETE_TIME_TYPE: CounterTypeId = CounterTypeId(990);
/// Type of the counter for the end of the source's log, as the source has last reported it.
pub const SOURCE_POSITION_TYPE: CounterTypeId = CounterTypeId(991);
/// Type of the counter for the id of the member from which a backup copies; -1 for none.
pub const SOURCE_MEMBER_TYPE: CounterTypeId = CounterTypeId(992);

/// What a counter shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Gauge {
    /// The state: see [`State`].
    State,
    /// End of the copied log.
    LogPosition,
    /// Number of snapshots copied since the start.
    Snapshots,
    Errors,
    CompleteTime,
    SourcePosition,
    SourceMember,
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

const ALL: [(Gauge, CounterTypeId, &str); 7] = [
    (Gauge::State, CounterTypeId(208), "ClusterBackup State"),
    (Gauge::LogPosition, CounterTypeId(209), "ClusterBackup live log position"),
    (Gauge::Snapshots, CounterTypeId(240), "ClusterBackup snapshots retrieved"),
    (Gauge::Errors, ERRORS_TYPE, "ClusterBackup Errors"),
    (Gauge::CompleteTime, COMPLETE_TIME_TYPE, "ClusterBackup complete as of ms"),
    (Gauge::SourcePosition, SOURCE_POSITION_TYPE, "ClusterBackup source log position"),
    (Gauge::SourceMember, SOURCE_MEMBER_TYPE, "ClusterBackup source member id"),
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
        let mut gauges = Self(ALL.iter().map(entry).collect());
        gauges.set(Gauge::SourceMember, -1);
        gauges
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

    pub(super) fn increment(&mut self, gauge: Gauge) {
        self.set(gauge, self.get(gauge) + 1);
    }

    fn get(&self, gauge: Gauge) -> i64 {
        let index = ALL.iter().position(|(it, ..)| *it == gauge);
        index.and_then(|index| self.0.get(index)).map_or(0, |entry| entry.value)
    }
}
