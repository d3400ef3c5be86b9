//! The counters of the consensus module: their types, keys, labels and values.

use client::{AddError, Counter, CounterTypeId, Handle, Pending};
use consensus::{Consensus, Control, SnapshotSet, Toggle};
use runtime::Nanos;
use wire::counters::table::{CounterRow, member as rows};

/// Type of the counter by which services and tools find the commit position.
pub(crate) const COMMIT_POSITION_TYPE: CounterTypeId = rows::COMMIT_POSITION.type_id;
/// Type of the counter whose key names the snapshots that services load at their start.
pub const RECOVERY_TYPE: CounterTypeId = rows::RECOVERY.type_id;
/// Type of the counter of a client session.
pub const SESSION_TYPE: CounterTypeId = rows::SESSION.type_id;

/// A counter that exists as long as the module runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)] // See `Gauge::label` and docs/reference/counters.md.
pub enum Gauge {
    ModuleState,
    NodeRole,
    ControlToggle,
    CommitPosition,
    SnapshotCount,
    ElectionState,
    Errors,
    TimedOutClients,
    MaxCycleTime,
    CyclesExceeded,
    NodeControlToggle,
    MaxSnapshotDuration,
    SnapshotsExceeded,
    ElectionCount,
    LeadershipTermId,
    StartPosition,
    SnapshotResult,
}

impl Gauge {
    /// All counters, in the order of their creation.
    pub const ALL: [Self; 17] = [
        Self::ModuleState,
        Self::NodeRole,
        Self::ControlToggle,
        Self::CommitPosition,
        Self::SnapshotCount,
        Self::ElectionState,
        Self::Errors,
        Self::TimedOutClients,
        Self::MaxCycleTime,
        Self::CyclesExceeded,
        Self::NodeControlToggle,
        Self::MaxSnapshotDuration,
        Self::SnapshotsExceeded,
        Self::ElectionCount,
        Self::LeadershipTermId,
        Self::StartPosition,
        Self::SnapshotResult,
    ];

    /// Type id of the counter. All but the last two exist in Aeron too.
    #[must_use]
    pub const fn type_id(self) -> CounterTypeId {
        self.row().type_id
    }

    const fn row(self) -> &'static CounterRow {
        match self {
            Self::ModuleState => rows::MODULE_STATE,
            Self::NodeRole => rows::NODE_ROLE,
            Self::ControlToggle => rows::CONTROL_TOGGLE,
            Self::CommitPosition => rows::COMMIT_POSITION,
            Self::SnapshotCount => rows::SNAPSHOT_COUNT,
            Self::ElectionState => rows::ELECTION_STATE,
            Self::Errors => rows::ERRORS,
            Self::TimedOutClients => rows::TIMED_OUT_CLIENTS,
            Self::MaxCycleTime => rows::MAX_CYCLE_TIME,
            Self::CyclesExceeded => rows::CYCLES_EXCEEDED,
            Self::NodeControlToggle => rows::NODE_CONTROL_TOGGLE,
            Self::MaxSnapshotDuration => rows::MAX_SNAPSHOT_DURATION,
            Self::SnapshotsExceeded => rows::SNAPSHOTS_EXCEEDED,
            Self::ElectionCount => rows::ELECTION_COUNT,
            Self::LeadershipTermId => rows::LEADERSHIP_TERM_ID,
            Self::SnapshotResult => rows::SNAPSHOT_RESULT,
            Self::StartPosition => rows::START_POSITION,
        }
    }

    /// Label of the counter, as tools show it.
    #[must_use]
    pub fn label(self, labels: &Labels) -> String {
        let (name, id) = (self.row().label, labels.cluster_id);
        let with_threshold =
            |duration| format!("{name}: threshold={} - clusterId={id}", format_duration(duration));
        match self {
            Self::Errors => format!("{name} - clusterId={id} {}", labels.version),
            Self::CyclesExceeded => with_threshold(labels.cycle_threshold),
            Self::SnapshotsExceeded => with_threshold(labels.snapshot_threshold),
            _ => format!("{name} - clusterId={id}"),
        }
    }

    /// The value of the counter according to the core (crate `consensus`). `None` for counters that
    /// the module's agent sets through `Gauges::get_mut`.
    #[must_use]
    pub fn value(self, core: &Consensus) -> Option<i64> {
        let count = |count: u64| i64::try_from(count).unwrap_or(i64::MAX);
        Some(match self {
            Self::ModuleState => core.status().module_state as i64,
            Self::NodeRole => core.status().role as i64,
            Self::ControlToggle => core.status().toggle as i64,
            Self::CommitPosition => core.status().commit_position.0,
            Self::SnapshotCount => count(core.status().counters.snapshots),
            Self::ElectionState => core.status().election_state as i64,
            Self::TimedOutClients => count(core.status().counters.timed_out_sessions),
            Self::ElectionCount => count(core.status().counters.elections),
            Self::LeadershipTermId => core.status().leadership_term_id.0,
            Self::SnapshotResult => core.status().snapshots().result.map_or(0, |result| {
                if result.is_taken { result.position.0 } else { -result.position.0 }
            }),
            Self::Errors
            | Self::MaxCycleTime
            | Self::CyclesExceeded
            | Self::NodeControlToggle
            | Self::MaxSnapshotDuration
            | Self::SnapshotsExceeded
            | Self::StartPosition => return None,
        })
    }
}

/// Values that the labels contain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Labels {
    /// Id of the cluster.
    pub cluster_id: i32,
    /// Duty cycles that take longer than this are counted.
    pub cycle_threshold: Nanos,
    /// Snapshots that take longer than this are counted.
    pub snapshot_threshold: Nanos,
    /// `version=... commit=...` of this software.
    pub version: String,
}

/// The module's counters while the driver creates them.
pub(crate) struct PendingGauges {
    pending: Vec<Pending<Counter>>,
    created: Vec<Counter>,
}

/// The module's counters.
pub(crate) struct Gauges {
    counters: Vec<Counter>,
    /// The core's value that [`Gauges::show`] last stored in each counter; `None` if there is none,
    /// or if it has to be stored again. `show` stores only values that have changed. Otherwise it
    /// could overwrite an operator's command in the control toggle before [`Gauges::take_request`]
    /// has read the command.
    last_stored: [Option<i64>; Gauge::ALL.len()],
}

impl PendingGauges {
    /// Requests all counters from the driver.
    #[must_use]
    pub(crate) fn ask(handle: &Handle, labels: &Labels) -> Self {
        let key = labels.cluster_id.to_le_bytes();
        let ask = |gauge: &Gauge| handle.add_counter(gauge.type_id(), &key, &gauge.label(labels));
        // The list is reversed, because `poll` takes its last entry.
        Self { pending: Gauge::ALL.iter().rev().map(ask).collect(), created: Vec::new() }
    }

    /// Returns the counters once the driver has created all of them.
    ///
    /// # Errors
    /// See [`AddError`].
    pub(crate) fn poll(&mut self) -> Result<Option<Gauges>, AddError> {
        while let Some(next) = self.pending.last_mut() {
            let Some(counter) = next.poll()? else { return Ok(None) };
            self.created.push(counter);
            self.pending.pop();
        }
        let last_stored = [None; Gauge::ALL.len()];
        Ok(Some(Gauges { counters: std::mem::take(&mut self.created), last_stored }))
    }
}

impl Gauges {
    /// Stores the core's values in the counters. Call it once per pass, after the core's actions
    /// were performed.
    pub(crate) fn show(&mut self, core: &Consensus) {
        let all = Gauge::ALL.into_iter().zip(&mut self.counters).zip(&mut self.last_stored);
        for ((gauge, counter), last_stored) in all {
            let value = gauge.value(core);
            if let Some(value) = value.filter(|_| value != *last_stored) {
                counter.set(value);
            }
            *last_stored = value;
        }
    }

    /// Returns the command that an operator has written to the control toggle, if there is one. The
    /// next [`Gauges::show`] replaces the command by the core's value. That value equals the
    /// command until the core has carried the command out, so the operator still sees the command
    /// meanwhile.
    pub(crate) fn take_request(&mut self) -> Option<Control> {
        let index = Gauge::ALL.iter().position(|&gauge| gauge == Gauge::ControlToggle)?;
        let counter = self.counters.get(index)?;
        let value = counter.get();
        if !is_request(self.last_stored[index], value) {
            return None;
        }
        // Makes the next `show` store the core's value again, even if it has not changed.
        self.last_stored[index] = None;
        control(value)
    }

    pub(crate) fn update(&mut self, gauge: Gauge, change: impl FnOnce(i64) -> i64) {
        if let Some(counter) = self.get_mut(gauge) {
            counter.set(change(counter.get()));
        }
    }

    /// The counter of a gauge, so that the agent can set it.
    pub(crate) fn get_mut(&mut self, gauge: Gauge) -> Option<&mut Counter> {
        self.counters.get_mut(Gauge::ALL.iter().position(|&it| it == gauge)?)
    }
}

/// Whether `value`, which the control toggle has now, is a command of an operator. `last_stored` is
/// the value that the module wrote last. A neutral toggle accepts every command. The toggle of a
/// suspended cluster accepts only `Resume`. In other states, the toggle accepts no command.
fn is_request(last_stored: Option<i64>, value: i64) -> bool {
    let is_suspended = last_stored == Some(Toggle::Suspend as i64);
    let is_neutral = last_stored == Some(Toggle::Neutral as i64);
    last_stored != Some(value) && (is_neutral || (is_suspended && value == Toggle::Resume as i64))
}

/// The command for a value of the control toggle (type 202); `None` if the value is no command.
#[must_use]
pub(crate) fn control(toggle: i64) -> Option<Control> {
    let meanings = [
        (Toggle::Suspend, Control::Suspend),
        (Toggle::Resume, Control::Resume),
        (Toggle::Snapshot, Control::Snapshot),
        (Toggle::Shutdown, Control::Shutdown),
        (Toggle::Abort, Control::Abort),
        (Toggle::StandbySnapshot, Control::StandbySnapshot),
    ];
    meanings.into_iter().find(|(value, _)| *value as i64 == toggle).map(|(_, control)| control)
}

/// Key and label of the recovery counter. The key names the snapshots that services load at their
/// start. If there are none, the term in the key is -1. The counter exists until every service has
/// acknowledged its start.
///
/// ```text
/// 0 term i64 | 8 log position i64 | 16 timestamp i64 | 24 cluster id i32 | 28 service count i32 |
/// 32 recording id i64 of each service
/// ```
#[must_use]
pub(crate) fn recovery(set: Option<&SnapshotSet>, cluster_id: i32) -> (Vec<u8>, String) {
    let (term, position, timestamp) =
        set.map_or((-1, 0, 0), |set| (set.term.0, set.position.0, set.timestamp));
    let services = set.map_or(&[][..], |set| &set.services[..]);
    let count = i32::try_from(services.len()).unwrap_or(0);
    let mut key = Vec::with_capacity(32 + 8 * services.len());
    for value in [term, position, timestamp] {
        key.extend(value.to_le_bytes());
    }
    key.extend(cluster_id.to_le_bytes());
    key.extend(count.to_le_bytes());
    for recording in services {
        key.extend(recording.0.to_le_bytes());
    }
    let label = format!(
        "Cluster recovery: leadershipTermId={term} logPosition={position} clusterId={cluster_id}"
    );
    (key, label)
}

/// Formats a duration in the largest unit that leaves no remainder, as the driver does in labels.
fn format_duration(span: Nanos) -> String {
    let units = [(1_000_000_000, "s"), (1_000_000, "ms"), (1_000, "us")];
    let unit = units.into_iter().find(|(nanos, _)| span.0 % nanos == 0 && span.0 != 0);
    unit.map_or_else(
        || format!("{}ns", span.0),
        |(nanos, name)| format!("{}{name}", span.0 / nanos),
    )
}

#[cfg(test)]
mod tests {
    use consensus::{LeadershipTermId, MemberId, RecordingId, Recovery};
    use runtime::Now;
    use wire::position::Position;

    use super::*;

    fn labels() -> Labels {
        Labels {
            cluster_id: 3,
            cycle_threshold: Nanos::from_millis(100),
            snapshot_threshold: Nanos::from_secs(1),
            version: "version=1.0.0 commit=abc".into(),
        }
    }

    #[test]
    fn the_labels_are_the_same_as_in_aeron() {
        let label = |gauge: Gauge| gauge.label(&labels());
        assert_eq!(label(Gauge::CommitPosition), "Cluster commit-pos: - clusterId=3");
        let errors = "Cluster Errors - clusterId=3 version=1.0.0 commit=abc";
        assert_eq!(label(Gauge::Errors), errors);
        let exceeded = "Cluster work cycle time exceeded count: threshold=100ms - clusterId=3";
        assert_eq!(label(Gauge::CyclesExceeded), exceeded);
        let slow = "Total max snapshot duration exceeded count: threshold=1s - clusterId=3";
        assert_eq!(label(Gauge::SnapshotsExceeded), slow);
    }

    #[test]
    fn each_counter_has_its_own_type() {
        let mut types: Vec<i32> = Gauge::ALL.iter().map(|gauge| gauge.type_id().0).collect();
        types.dedup();
        assert_eq!(types.len(), Gauge::ALL.len());
        assert!(types.is_sorted());
    }

    #[test]
    fn toggle_values_are_converted_to_commands_unless_they_are_states() {
        assert_eq!(control(4), Some(Control::Snapshot));
        assert_eq!(control(6), Some(Control::Abort));
        // 0 is inactive, and 1 is neutral.
        assert_eq!((control(0), control(1), control(99)), (None, None, None));
    }

    #[test]
    fn a_neutral_toggle_accepts_commands_and_a_suspended_one_only_resume() {
        let (neutral, suspended) = (Toggle::Neutral as i64, Toggle::Suspend as i64);
        let (resume, snapshot) = (Toggle::Resume as i64, Toggle::Snapshot as i64);
        assert!(is_request(Some(neutral), snapshot));
        assert!(!is_request(Some(neutral), neutral));
        assert!(is_request(Some(suspended), resume));
        assert!(!is_request(Some(suspended), snapshot));
        let inactive = Toggle::Inactive as i64;
        assert!(!is_request(Some(inactive), snapshot), "a follower accepts no requests");
        assert!(!is_request(None, snapshot), "the toggle has no value yet");
    }

    #[test]
    fn the_counters_of_a_new_core_have_their_initial_values() {
        let config = consensus::Config::new(MemberId(0), vec![MemberId(0)]);
        let core = Consensus::new(config, &Recovery::empty(), 1, Now::default());
        assert_eq!(Gauge::ModuleState.value(&core), Some(0));
        assert_eq!(Gauge::LeadershipTermId.value(&core), Some(-1));
        assert_eq!(Gauge::CommitPosition.value(&core), Some(0));
        assert_eq!(Gauge::ControlToggle.value(&core), Some(0));
        assert_eq!(Gauge::Errors.value(&core), None);
    }

    #[test]
    fn the_key_of_the_recovery_counter_names_the_snapshots() {
        let (key, label) = recovery(None, 3);
        assert_eq!(key[..8], (-1_i64).to_le_bytes());
        assert_eq!(key[24..32], [3, 0, 0, 0, 0, 0, 0, 0]);
        assert_eq!(key.len(), 32);
        assert_eq!(label, "Cluster recovery: leadershipTermId=-1 logPosition=0 clusterId=3");
        let set = SnapshotSet {
            term: LeadershipTermId(2),
            position: Position(640),
            timestamp: 9,
            module: RecordingId(6),
            services: (10..20).map(RecordingId).collect(),
        };
        let (key, _) = recovery(Some(&set), 3);
        assert_eq!(key.len(), 112, "the longest key that a counter may have");
        // The position 640 is 2 * 256 + 128.
        assert_eq!((key[0], key[8..10].to_vec(), key[28]), (2, vec![128, 2], 10));
        assert_eq!((key[32], key[104]), (10, 19));
    }
}
