//! Runs the judgement of [`cluster::control`] on the counters in a driver's directory.

use std::collections::BTreeMap;

use cluster::control::{Counters, Done, Doubt, Execution, Failure, Request, Verdict};
use consensus::MemberId;
use memory::counters::{CounterReader, CounterRecord};
use runtime::Nanos;
use wire::counters::{CounterTypeId, state};
use wire::position::Position;

use super::{ClusterControl, DriverDirectory, Gauge, RequestError, Toggle, toggle_name};

/// How often to check for the result.
const POLL_INTERVAL: Nanos = Nanos::from_millis(2);
/// A running member reports the result of a transfer within 11 s.
const TRANSFER_TIMEOUT: Nanos = Nanos::from_secs(15);

impl ClusterControl {
    /// Asks this member, which must be the leader, to suspend, resume, take a snapshot, shut down
    /// or abort. Blocks until that is committed, and returns what the command of the same name
    /// prints: see docs/operating/control.md.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub fn execute(&self, request: Toggle, timeout: Nanos) -> Result<String, RequestError> {
        let name = toggle_name(request as i64);
        let request = Request::of_toggle(request)
            .ok_or_else(|| RequestError::Failed(format!("{name} is no request")))?;
        self.complete(request, timeout).map(|done| done.text)
    }

    /// Asks this member, which must be the leader, for a snapshot that one follower takes while the
    /// other members keep serving clients. If no follower is able to take it, all members take it:
    /// see docs/operating/snapshots.md. Blocks until a quorum has the snapshot, and returns its
    /// position in the log.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub fn snapshot_by_follower(&self, timeout: Nanos) -> Result<Position, RequestError> {
        self.complete(Request::FollowerSnapshot, timeout).map(|done| Position(done.number))
    }

    /// Asks this member, which must be the leader, to hand over to the member `to`, or to any
    /// follower that has caught up. Blocks until this member follows the new leader and that leader
    /// accepts requests, and returns its id. If `to` names this member and it leads, nothing
    /// changes.
    ///
    /// docs/operating/upgrade.md describes what clients see of a transfer.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub fn transfer_leadership(&self, to: Option<i32>) -> Result<i32, RequestError> {
        let request = Request::Transfer(to.map(MemberId));
        self.complete(request, TRANSFER_TIMEOUT).map(|done| done.number as i32)
    }

    fn complete(&self, request: Request, timeout: Nanos) -> Result<Done, RequestError> {
        judge(self, request, timeout)?.map_err(|failure| super::error_of(self, failure))
    }
}

/// Makes any request, and waits for the verdict.
///
/// # Errors
/// The request was not made.
pub fn judge(
    control: &ClusterControl,
    request: Request,
    timeout: Nanos,
) -> Result<Verdict, RequestError> {
    let deadline = os::clock::now_mono() + timeout;
    let mut counters = DriverCounters::open(control, request)?;
    let mut execution = match Execution::begin(request, &mut counters) {
        Ok(execution) => execution,
        Err(verdict) => return Ok(verdict),
    };
    loop {
        os::thread::sleep(POLL_INTERVAL);
        match execution.poll(&mut counters) {
            Some(verdict) => return Ok(verdict),
            None if os::clock::now_mono() < deadline => {}
            None => return Ok(Err(Failure::Unknown(Doubt::Timeout(timeout)))),
        }
    }
}

/// The counters that a member had when a request began, the newest of a type last.
struct DriverCounters<'a> {
    control: &'a ClusterControl,
    /// `None` for a request that only reads, which so works on a read-only mount.
    writable: Option<DriverDirectory>,
    counters: Vec<(CounterRecord, CounterReader)>,
}

impl<'a> DriverCounters<'a> {
    fn open(control: &'a ClusterControl, request: Request) -> Result<Self, RequestError> {
        if !control.is_alive(os::clock::now()) {
            return Err(RequestError::Dead(control.path.clone()));
        }
        let (all, key) = (control.directory.counters(), control.cluster_id.to_le_bytes());
        let own =
            all.records().filter(|it| it.state == state::ALLOCATED && it.key.starts_with(&key));
        let mut counters: Vec<_> =
            own.filter_map(|it| all.reader(it.id).ok().map(|reader| (it, reader))).collect();
        counters.sort_by_key(|it| it.0.registration_id);
        let writable =
            (!request.is_read_only()).then(|| DriverDirectory::open_writable(&control.path));
        let this = Self { control, writable: writable.transpose()?, counters };
        this.is_running().then_some(this).ok_or(RequestError::NoMember(control.cluster_id))
    }

    fn newest(&self, type_id: CounterTypeId) -> Option<&(CounterRecord, CounterReader)> {
        self.counters.iter().rfind(|it| it.0.type_id == type_id)
    }
}

impl Counters for DriverCounters<'_> {
    fn get(&self, type_id: CounterTypeId) -> Option<i64> {
        self.newest(type_id).map(|it| it.1.get())
    }

    fn values(&self, type_id: CounterTypeId) -> Vec<(i32, i64)> {
        // A module that was killed leaves counters for members that may have been removed since.
        let owner = self.newest(Gauge::ControlToggle.type_id()).map(|it| it.0.owner_id);
        let all = self.counters.iter();
        let all = all.filter(|it| it.0.type_id == type_id && Some(it.0.owner_id) == owner);
        let entries = all.filter_map(|(record, reader)| {
            Some((i32::from_le_bytes(*record.key.get(4..)?.first_chunk()?), reader.get()))
        });
        entries.collect::<BTreeMap<_, _>>().into_iter().collect()
    }

    fn replace(&mut self, type_id: CounterTypeId, old: i64, new: i64) -> bool {
        self.newest(type_id).zip(self.writable.as_ref()).is_some_and(|((record, _), directory)| {
            let writer = directory.counters().writer(record.id, record.registration_id);
            writer.is_ok_and(|mut it| it.replace(old, new))
        })
    }

    fn endpoint_of(&self, member_id: i32) -> Option<String> {
        let (record, _) = self.counters.iter().rfind(|(it, _)| {
            it.type_id == wire::cluster::progress::MEMBER_CONDITION_TYPE
                && it.key.get(4..8) == Some(&member_id.to_le_bytes())
        })?;
        record.label.split(' ').find_map(|word| word.strip_prefix("endpoint=")).map(String::from)
    }

    fn is_running(&self) -> bool {
        let all = self.control.directory.counters();
        let toggle = self.newest(Gauge::ControlToggle.type_id());
        toggle.is_some_and(|(it, _)| all.is_registered(it.id, it.registration_id))
            && self.control.is_alive(os::clock::now())
    }
}
