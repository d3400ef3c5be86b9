//! An operator who suspends the cluster, and believes the verdict of `coracle suspend` (I-58 in
//! docs/internals/invariants.md).

use cluster::control::{self, Counters, Execution, Request, Verdict};
use memory::counters::{CounterReader, CountersReader};
use runtime::Nanos;
use runtime::random::Rng;
use wire::cluster::log::{ClusterAction, ClusterActionRequest};
use wire::counters::CounterTypeId;
use wire::frame::DATA_HEADER_LENGTH;
use wire::message::Message as _;

use super::Failure;
use super::fixture::Fixture;
use super::frames::ALIGNMENT;
use super::node::DRIVER_DIRECTORY;
use super::plan::FaultKind;
use super::simulation::SimulationRun;
use crate::{counters, lock};

/// The operator reads the counters this often, and gives up after 1 s.
const POLL_INTERVAL: Nanos = Nanos::from_millis(10);
const POLLS_MAX: usize = 100;

/// The counters of one process of a member.
pub(super) struct MemberCounters {
    reader: CountersReader,
    /// These keep their values when the member ends, and its driver frees the counters.
    readers: Vec<(CounterTypeId, CounterReader)>,
    is_running: bool,
}

impl Counters for MemberCounters {
    fn get(&self, type_id: CounterTypeId) -> Option<i64> {
        self.readers.iter().find(|it| it.0 == type_id).map(|it| it.1.get())
    }

    fn values(&self, type_id: CounterTypeId) -> Vec<(i32, i64)> {
        let records = self.reader.records().filter(|it| it.type_id == type_id);
        let number = |key: &[u8]| Some(i32::from_le_bytes(*key.get(4..)?.first_chunk()?));
        records.filter_map(|it| Some((number(&it.key)?, it.value))).collect()
    }

    fn replace(&mut self, type_id: CounterTypeId, old: i64, new: i64) -> bool {
        let record = self.reader.records().find(|it| it.type_id == type_id);
        let writer = record.and_then(|it| self.reader.writer_unchecked(it.id).ok());
        writer.is_some_and(|mut it| it.replace(old, new))
    }

    fn is_running(&self) -> bool {
        self.is_running
    }

    fn endpoint_of(&self, member_id: i32) -> Option<String> {
        let prefix = format!(" memberId={member_id} endpoint=");
        self.reader.records().find_map(|it| Some(it.label.split_once(&prefix)?.1.to_string()))
    }
}

/// Whether these whole frames of the log have a suspension.
fn has_suspension(mut log: &[u8]) -> bool {
    while let Some(length) = log.first_chunk().map(|it| u32::from_le_bytes(*it) as usize) {
        let payload = log.get(DATA_HEADER_LENGTH..length).unwrap_or_default();
        if ClusterActionRequest::decode(payload).is_ok_and(|it| it.action == ClusterAction::Suspend)
        {
            return true;
        }
        log = log.get(length.max(1).next_multiple_of(ALIGNMENT)..).unwrap_or_default();
    }
    false
}

impl Fixture {
    /// Makes a request as a command on the host of a member does, and waits for the verdict.
    ///
    /// # Errors
    /// An invariant is violated, the member is down, or there is no verdict within a minute.
    pub fn operate(&mut self, member: usize, request: Request) -> Result<Verdict, Failure> {
        let run = &mut self.simulation;
        let Some(mut counters) = run.counters_of(member) else {
            return Err(run.failure(format!("member {member} has no counters")));
        };
        let mut execution = match Execution::begin(request, &mut counters) {
            Ok(execution) => execution,
            Err(verdict) => return Ok(verdict),
        };
        let process = run.members[member].id;
        for _ in 0..60 * POLLS_MAX {
            run.run(POLL_INTERVAL)?;
            counters.is_running = process.is_some_and(|it| run.world.halts(it).is_empty())
                && run.members[member].id == process;
            if let Some(verdict) = execution.poll(&mut counters) {
                return Ok(verdict);
            }
        }
        Err(run.failure(format!("no verdict on {request:?}")))
    }
}

impl SimulationRun {
    /// Asks the leader for a suspension, mostly just after it was cut off, and checks the verdict.
    pub(super) fn suspend(&mut self, rng: &mut Rng) -> Result<(), Failure> {
        let leader = self.checker.leader().filter(|_| !self.plan.is_hostile);
        let Some((leader, mut counters)) = leader.and_then(|it| Some((it, self.counters_of(it)?)))
        else {
            return Ok(());
        };
        let Ok(mut execution) = Execution::begin(Request::Suspend, &mut counters) else {
            return Ok(());
        };
        self.count_fault(FaultKind::Suspend);
        let (host, process) = (self.members[leader].host, self.members[leader].id);
        let is_cut_off = rng.chance(0.7);
        if is_cut_off {
            self.world.partition(&[host]);
        }
        self.world.wake(host);
        let (committed, mut verdict) = (lock(&self.oracle).committed, None);
        self.resumes = false;
        for _ in 0..POLLS_MAX {
            if verdict.is_none() {
                self.run(POLL_INTERVAL)?;
                counters.is_running = self.members[leader].id == process;
                verdict = execution.poll(&mut counters);
            }
        }
        self.resumes = true;
        self.log(format_args!("suspend on member {leader}: {verdict:?}"));
        if is_cut_off {
            self.heal_links();
        }
        let is_committed = has_suspension(self.checker.committed_log(committed));
        match verdict {
            None | Some(Err(control::Failure::Unknown(_))) => Ok(()),
            Some(verdict) if verdict.is_ok() == is_committed => Ok(()),
            Some(verdict) => Err(self.failure(format!(
                "I-58: the verdict on a suspension is {verdict:?}, committed: {is_committed}"
            ))),
        }
    }

    /// Asks the leader to resume, if it is suspended.
    pub(super) fn resume_if_due(&mut self) {
        let leader = self.checker.leader().filter(|_| self.resumes);
        if let Some(leader) = leader.filter(|&leader| self.checker.views()[leader].is_suspended)
            && let Some(mut counters) = self.counters_of(leader)
            && Execution::begin(Request::Resume, &mut counters).is_ok()
        {
            self.world.wake(self.members[leader].host);
        }
    }

    pub(super) fn counters_of(&self, member: usize) -> Option<MemberCounters> {
        let reader = counters::open(&self.ports_of(member), DRIVER_DIRECTORY).ok()?;
        let readers =
            reader.records().filter_map(|it| Some((it.type_id, reader.reader(it.id).ok()?)));
        Some(MemberCounters { readers: readers.collect(), reader, is_running: true })
    }
}
