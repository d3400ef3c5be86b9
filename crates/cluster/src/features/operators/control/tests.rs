use std::collections::BTreeMap;

use consensus::MemberId;

use super::super::{ALL_END, ENDING, QUORUM_ENDS};
use super::*;

const COMMITTED: i64 = 640;
const CHANGES: [Request; 11] = [
    Request::Suspend,
    Request::Resume,
    Request::Snapshot,
    Request::FollowerSnapshot,
    Request::Shutdown,
    Request::Abort,
    Request::Transfer(Some(MemberId(1))),
    Request::Switch(2),
    Request::SetLimit(1 << 40),
    Request::Fingerprints(fingerprints::Request::Activate),
    Request::Fingerprints(fingerprints::Request::Confirm),
];

#[derive(Clone, Debug, PartialEq)]
struct Leader {
    values: BTreeMap<i32, i64>,
    is_running: bool,
}

impl Counters for Leader {
    fn get(&self, type_id: CounterTypeId) -> Option<i64> {
        self.values.get(&type_id.0).copied()
    }

    fn values(&self, type_id: CounterTypeId) -> Vec<(i32, i64)> {
        self.get(type_id).map(|it| (0, it)).into_iter().collect()
    }

    fn replace(&mut self, type_id: CounterTypeId, old: i64, new: i64) -> bool {
        self.values.get_mut(&type_id.0).filter(|it| **it == old).map(|it| *it = new).is_some()
    }

    fn is_running(&self) -> bool {
        self.is_running
    }
}

impl Leader {
    fn of_aeron() -> Self {
        let mut this = Self { values: BTreeMap::new(), is_running: true };
        this.show(Gauge::CommitPosition, COMMITTED).show(Gauge::ElectionCount, 1);
        this.show(Gauge::SnapshotCount, 0).enter(ModuleState::Active, Toggle::Neutral);
        this
    }

    /// A leader whose state allows the request.
    fn ready_for(request: Request) -> Self {
        let mut this = Self::of_aeron();
        let controls = [transfer::CONTROL, rules::CONTROL, rules::LIMIT_CONTROL, rules::LIMITS];
        let others = [fingerprints::CONTROL, FOLLOWER_RESULT, SUSPENSIONS, ENDING];
        controls.into_iter().chain(others).for_each(|row| _ = this.set(row, 0));
        this.set(FOLLOWER_TOGGLE, TOGGLE_NEUTRAL).show(Gauge::SnapshotResult, 0);
        if request == Request::Resume {
            this.set(SUSPENSIONS, 1).enter(ModuleState::Suspended, Toggle::Suspend);
        }
        this
    }

    fn set(&mut self, row: &CounterRow, value: i64) -> &mut Self {
        self.values.insert(row.type_id.0, value);
        self
    }

    fn show(&mut self, gauge: Gauge, value: i64) -> &mut Self {
        self.values.insert(gauge.type_id().0, value);
        self
    }

    fn enter(&mut self, state: ModuleState, toggle: Toggle) -> &mut Self {
        self.show(Gauge::ModuleState, state as i64).show(Gauge::ControlToggle, toggle as i64)
    }

    fn end(&mut self) -> &mut Self {
        self.is_running = false;
        self.enter(ModuleState::Closed, Toggle::Inactive)
    }
}

fn begun(request: Request) -> (Execution, Leader) {
    let mut leader = Leader::ready_for(request);
    (Execution::begin(request, &mut leader).unwrap(), leader)
}

fn text(verdict: Option<Verdict>) -> String {
    verdict.unwrap().map_or_else(|it| format!("error: {it}"), |it| it.text)
}

#[test]
fn a_suspension_and_its_end_are_done_only_when_they_are_committed() {
    for (request, state, toggle, count) in [
        (Request::Suspend, ModuleState::Suspended, Toggle::Suspend, 1),
        (Request::Resume, ModuleState::Active, Toggle::Neutral, 2),
    ] {
        let (mut execution, mut leader) = begun(request);
        leader.enter(state, toggle).show(Gauge::CommitPosition, COMMITTED + 64);
        assert_eq!(execution.poll(&mut leader), None);
        assert!(execution.poll(leader.set(SUSPENSIONS, count)).unwrap().is_ok());
    }
}

#[test]
fn a_request_is_refused_while_its_opposite_is_not_committed() {
    let mut leader = Leader::ready_for(Request::Suspend);
    leader.enter(ModuleState::Suspended, Toggle::Suspend);
    for request in [Request::Resume, Request::Suspend] {
        assert_eq!(Execution::begin(request, &mut leader).err(), Some(Err(Failure::Busy)));
    }
}

#[test]
fn a_leader_of_aeron_has_to_raise_its_commit_position() {
    let mut leader = Leader::of_aeron();
    let mut execution = Execution::begin(Request::Suspend, &mut leader).unwrap();
    assert_eq!(execution.poll(leader.enter(ModuleState::Suspended, Toggle::Suspend)), None);
    assert!(execution.poll(leader.show(Gauge::CommitPosition, COMMITTED + 64)).unwrap().is_ok());
}

#[test]
fn a_follower_refuses_each_change_and_is_left_as_it_was() {
    for request in CHANGES {
        let mut follower = Leader::ready_for(request);
        let before = follower.show(Gauge::ControlToggle, Toggle::Inactive as i64).clone();
        assert_eq!(Execution::begin(request, &mut follower).err(), Some(Err(Failure::NotLeader)));
        assert_eq!(follower, before);
    }
}

#[test]
fn an_election_or_the_end_of_the_member_leaves_each_outcome_unknown() {
    for request in CHANGES {
        let (mut execution, mut leader) = begun(request);
        assert_eq!(execution.poll(&mut leader), None, "{request:?}");
        let ended = text(execution.poll(leader.clone().end()));
        assert!(ended.starts_with("error: the outcome is unknown"), "{request:?}: {ended}");
        // It leads again, and has forgotten the request.
        leader = Leader::ready_for(request);
        leader.show(Gauge::ElectionCount, 2).set(rules::CONTROL, -1).set(rules::LIMIT_CONTROL, -1);
        leader.set(fingerprints::CONTROL, -1);
        leader.set(transfer::CONTROL, -(TransferError::NoNewLeader as i64));
        let deposed = text(execution.poll(&mut leader));
        assert!(deposed.starts_with("error: the outcome is unknown"), "{request:?}: {deposed}");
    }
}

#[test]
fn the_cluster_has_ended_only_if_a_quorum_has_confirmed_it() {
    let (mut execution, mut leader) = begun(Request::Abort);
    assert_eq!(execution.poll(leader.end()), unknown(Doubt::EndedAlone));
    assert_eq!(text(execution.poll(leader.set(ENDING, QUORUM_ENDS))), "the cluster has ended");
}

#[test]
fn a_shutdown_outlasts_the_followers_and_needs_its_snapshot() {
    let (mut execution, mut leader) = begun(Request::Shutdown);
    leader.set(ENDING, ALL_END).show(Gauge::ElectionCount, 2);
    assert_eq!(execution.poll(leader.enter(ModuleState::Snapshot, Toggle::Inactive)), None);
    assert!(text(execution.poll(leader.end())).contains("its snapshot has failed"));
    assert!(execution.poll(leader.show(Gauge::SnapshotCount, 1)).unwrap().is_ok());
    let unconfirmed = execution.poll(leader.set(ENDING, QUORUM_ENDS));
    assert_eq!(unconfirmed, unknown(Doubt::SnapshotUnconfirmed));
    leader.show(Gauge::SnapshotResult, -COMMITTED - 64);
    assert!(text(execution.poll(&mut leader)).contains("its snapshot has failed"));
}

#[test]
fn a_snapshot_from_before_the_request_does_not_count() {
    let mut leader = Leader::ready_for(Request::FollowerSnapshot);
    leader.set(FOLLOWER_TOGGLE, TOGGLE_REQUESTED);
    let mut execution = Execution::begin(Request::FollowerSnapshot, &mut leader).unwrap();
    leader.set(FOLLOWER_TOGGLE, TOGGLE_NEUTRAL).set(FOLLOWER_RESULT, COMMITTED - 64);
    assert_eq!(execution.poll(&mut leader), None);
    assert_eq!(leader.get(FOLLOWER_TOGGLE.type_id), Some(TOGGLE_REQUESTED));
    leader.set(FOLLOWER_TOGGLE, TOGGLE_NEUTRAL).set(FOLLOWER_RESULT, COMMITTED + 64);
    assert_eq!(execution.poll(&mut leader).unwrap().unwrap().number, COMMITTED + 64);
}

#[test]
fn each_request_survives_the_wire() {
    for request in CHANGES.into_iter().chain([Request::Rules, Request::Limits]) {
        let (command, argument) = request.command();
        assert_eq!(Request::of_command(command, argument), Some(request));
    }
}
