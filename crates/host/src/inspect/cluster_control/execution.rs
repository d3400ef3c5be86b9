//! Runs the judgement of [`cluster::control`] on the counters in a driver's directory.

use std::collections::BTreeMap;

use cluster::control::{Counters, Doubt, Execution, Failure, Request, Verdict};
use memory::counters::{CounterReader, CounterRecord};
use runtime::Nanos;
use wire::counters::{CounterTypeId, state};

use super::{ClusterControl, ControlError, DriverDirectory, Gauge, Toggle, role_name, toggle_name};

/// How often to check for the result.
const POLL_INTERVAL: Nanos = Nanos::from_millis(2);

/// Why [`ClusterControl::execute`] failed. Except after [`Self::Unknown`], the request is not done,
/// and will not be.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RequestError {
    /// The member cannot be reached, does not lead, or is busy.
    #[error(transparent)]
    Control(#[from] ControlError),
    /// The request has failed for this reason.
    #[error("{0}")]
    Failed(String),
    /// The request may have taken effect, or may still do so, as after an election or a timeout.
    #[error("{0}")]
    Unknown(String),
}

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
        self.judge(request, timeout)?.map(|done| done.text).map_err(|failure| {
            match (self.refusal(&failure), &failure) {
                (Some(error), _) => error.into(),
                (None, Failure::Unknown(_)) => RequestError::Unknown(failure.to_string()),
                (None, _) => RequestError::Failed(failure.to_string()),
            }
        })
    }

    /// Makes any request, and waits for the verdict.
    ///
    /// # Errors
    /// The request was not made.
    #[doc(hidden)]
    pub fn judge(&self, request: Request, timeout: Nanos) -> Result<Verdict, ControlError> {
        let deadline = os::clock::now_mono() + timeout;
        let mut counters = DriverCounters::open(self, request)?;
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

    /// The error of [`ClusterControl::ask`] for the same cause, if there is one.
    #[doc(hidden)]
    #[must_use]
    pub fn refusal(&self, failure: &Failure) -> Option<ControlError> {
        let busy = |toggle: Toggle| Some(ControlError::Busy(toggle_name(toggle as i64)));
        match failure {
            Failure::NotLeader => {
                Some(ControlError::NotLeader(self.role().map_or_else(String::new, role_name)))
            }
            Failure::Suspended => busy(Toggle::Suspend),
            Failure::NotSuspended => busy(Toggle::Neutral),
            Failure::Busy => Some(ControlError::Busy(String::new())),
            _ => None,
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
    fn open(control: &'a ClusterControl, request: Request) -> Result<Self, ControlError> {
        if !control.is_alive(os::clock::now()) {
            return Err(ControlError::Dead(control.path.clone()));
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
        this.is_running().then_some(this).ok_or(ControlError::NoMember(control.cluster_id))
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
