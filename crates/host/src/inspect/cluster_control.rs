//! [`ClusterControl`]: reads the counters of a member, and sends an operator's requests to it.

mod error;
mod execution;

use std::path::{Path, PathBuf};

use cluster::counters::Gauge;
use cluster::retention::counters::SnapshotCounter;
use consensus::Toggle;
use memory::counters::{CounterReader, CounterRecord};
use runtime::Now;
use wire::cluster::Role;
use wire::counters::CounterTypeId;

pub use error::{RequestError, error_of};
pub use execution::judge;

use crate::inspect::directory::{DirectoryError, DriverDirectory};

/// Time in milliseconds without a heartbeat after which a driver counts as dead: the default of
/// Aeron's driver timeout.
const LIVENESS_TIMEOUT_MS: i64 = 10_000;

/// Accesses a cluster member through its driver's directory. The member may run Coracle or Aeron.
pub struct ClusterControl {
    path: PathBuf,
    directory: DriverDirectory,
    cluster_id: i32,
}

impl ClusterControl {
    /// Opens the directory of the member's driver.
    ///
    /// # Errors
    /// See [`DirectoryError`].
    pub fn open(path: &Path, cluster_id: i32) -> Result<Self, RequestError> {
        let directory = DriverDirectory::open(path)?;
        Ok(Self { path: path.to_path_buf(), directory, cluster_id })
    }

    /// Whether the driver is alive. A driver of Aeron that was killed counts as alive until its
    /// last heartbeat is 10 s old.
    #[must_use]
    pub fn is_alive(&self, now: Now) -> bool {
        let has_heartbeat =
            self.directory.heartbeat_age_ms(now).is_some_and(|age| age < LIVENESS_TIMEOUT_MS);
        // A driver of Coracle locks this file as long as its process lives.
        has_heartbeat && !os::read_only::is_unlocked(&self.path.join(driver::LOCK_FILE_NAME))
    }

    /// Value of a counter of the consensus module; `None` while no module runs. If the module was
    /// killed, returns the last value until the driver has timed out the module's Aeron client.
    #[must_use]
    pub fn value(&self, gauge: Gauge) -> Option<i64> {
        self.record(gauge).map(|record| record.value)
    }

    /// Like `value`, for any counter whose key is the cluster id, such as the counters of
    /// [`wire::cluster::snapshot_join`]. Returns `None` if the member has no such counter.
    #[must_use]
    pub fn value_of_type(&self, type_id: CounterTypeId) -> Option<i64> {
        self.record_of_type(type_id).map(|record| record.value)
    }

    /// Value of a counter of snapshots and purges; `None` if the member does not have it.
    #[must_use]
    pub fn snapshot_counter(&self, counter: SnapshotCounter) -> Option<i64> {
        self.value_of_type(counter.type_id())
    }

    /// A reader of a counter of the consensus module; `None` while no module runs. After the module
    /// has ended, the reader returns the last value until the driver reuses the counter.
    #[must_use]
    pub fn reader(&self, gauge: Gauge) -> Option<CounterReader> {
        self.directory.counters().reader(self.record(gauge)?.id).ok()
    }

    /// The member's role; `None` while no consensus module runs.
    #[must_use]
    pub fn role(&self) -> Option<Role> {
        self.value(Gauge::NodeRole).and_then(|value| i32::try_from(value).ok()).map(Role::from_code)
    }

    fn record(&self, gauge: Gauge) -> Option<CounterRecord> {
        self.record_of_type(gauge.type_id())
    }

    fn record_of_type(&self, type_id: CounterTypeId) -> Option<CounterRecord> {
        self.records_of_type(type_id).pop()
    }

    /// The newest comes last. The counter of a killed module stays until the module's Aeron client
    /// has timed out.
    fn records_of_type(&self, type_id: CounterTypeId) -> Vec<CounterRecord> {
        let key = self.cluster_id.to_le_bytes();
        let mut records = Vec::from_iter(self.directory.counters().records().filter(|record| {
            record.type_id == type_id
                && record.key.starts_with(&key)
                && record.state == wire::counters::state::ALLOCATED
        }));
        records.sort_by_key(|record| record.registration_id);
        records
    }

    /// Sends a request to this member, and does not wait. The member must be the leader, and must
    /// not be executing another request. Only [`ClusterControl::execute`] tells whether it is
    /// committed.
    ///
    /// A suspended cluster accepts only [`Toggle::Resume`], and a running cluster accepts all the
    /// other requests. To follow the leader, read [`Gauge::ControlToggle`] with
    /// [`ClusterControl::value`]: the leader sets the toggle to [`Toggle::Neutral`] once it
    /// has acted. There are two exceptions. After [`Toggle::Suspend`] the toggle keeps that
    /// value until the cluster is resumed. [`Toggle::Shutdown`] and [`Toggle::Abort`] end all
    /// members, and the leader ends without resetting the toggle.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub fn ask(&self, request: Toggle, now: Now) -> Result<(), RequestError> {
        if !self.is_alive(now) {
            return Err(RequestError::Dead(self.path.clone()));
        }
        let no_member = || RequestError::NoMember(self.cluster_id);
        let record = self.record(Gauge::ControlToggle).ok_or_else(no_member)?;
        let directory = DriverDirectory::open_writable(&self.path)?;
        let counters = directory.counters();
        let mut toggle =
            counters.writer(record.id, record.registration_id).map_err(|_| no_member())?;
        let is_resume = matches!(request, Toggle::Resume);
        let expected = if is_resume { Toggle::Suspend } else { Toggle::Neutral } as i64;
        if toggle.replace(expected, request as i64) {
            return Ok(());
        }
        Err(match self.value(Gauge::ControlToggle).ok_or_else(no_member)? {
            it if it == Toggle::Inactive as i64 => RequestError::NotLeader(self.role()),
            it if it == Toggle::Neutral as i64 && is_resume => RequestError::NotSuspended,
            it if it == Toggle::Suspend as i64 && !is_resume => RequestError::Suspended,
            _ => RequestError::Busy,
        })
    }
}

/// Name of a role.
#[must_use]
pub fn role_name(role: Role) -> String {
    format!("{role:?}").to_lowercase()
}

/// Name of a value of the control toggle, or the number if it is unknown.
#[must_use]
pub fn toggle_name(value: i64) -> String {
    let names = [
        (Toggle::Inactive, "inactive"),
        (Toggle::Neutral, "neutral"),
        (Toggle::Suspend, "suspend"),
        (Toggle::Resume, "resume"),
        (Toggle::Snapshot, "snapshot"),
        (Toggle::Shutdown, "shutdown"),
        (Toggle::Abort, "abort"),
        (Toggle::StandbySnapshot, "standby snapshot"),
    ];
    let entry = names.into_iter().find(|(toggle, _)| *toggle as i64 == value);
    entry.map_or_else(|| value.to_string(), |(_, name)| name.to_string())
}

/// Name of a state of the consensus module, or the number if it is unknown.
#[must_use]
pub fn state_name(value: i64) -> String {
    let names = ["init", "active", "suspended", "snapshot", "quitting", "terminating", "closed"];
    name_at(&names, value)
}

/// Name of a state of an election, or the number if it is unknown. It is `none` once the election
/// is complete.
#[must_use]
pub fn election_name(value: i64) -> String {
    let names = [
        "init",
        "canvass",
        "nominate",
        "candidate ballot",
        "follower ballot",
        "leader log replication",
        "leader replay",
        "leader init",
        "leader ready",
        "follower log replication",
        "follower replay",
        "follower catch-up init",
        "follower catch-up await",
        "follower catch-up",
        "follower log init",
        "follower log await",
        "follower ready",
        "none",
    ];
    name_at(&names, value)
}

fn name_at(names: &[&str], value: i64) -> String {
    let name = usize::try_from(value).ok().and_then(|index| names.get(index));
    name.map_or_else(|| value.to_string(), ToString::to_string)
}

#[cfg(test)]
mod tests {
    use consensus::{ElectionState, ModuleState};

    use super::*;

    #[test]
    fn codes_have_the_names_of_their_states() {
        assert_eq!(state_name(ModuleState::Closed as i64), "closed");
        assert_eq!(election_name(ElectionState::Closed as i64), "none");
        assert_eq!(election_name(ElectionState::FollowerCatchup as i64), "follower catch-up");
        assert_eq!(toggle_name(Toggle::Abort as i64), "abort");
        assert_eq!(
            (state_name(7), election_name(-1), toggle_name(8)),
            ("7".into(), "-1".into(), "8".into())
        );
        assert_eq!(role_name(Role::Leader), "leader");
    }
}
