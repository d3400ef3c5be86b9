use std::collections::BTreeMap;

use consensus::MemberId;
use runtime::Nanos;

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
    Request::Activate,
    Request::Confirm,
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
        let features = [rules::RULES, rules::LIMITS, fingerprints::FORMAT, FOLLOWER_RESULT];
        let others = [REQUEST, RESULT, SUSPENSIONS, ENDING];
        features.into_iter().chain(others).for_each(|row| _ = this.set(row, 0));
        this.show(Gauge::SnapshotResult, 0);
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

    /// What a pass of the member does with the two counters.
    fn pass(&mut self, requests: &mut Requests, millis: i64) -> &mut Self {
        let request = self.values[&REQUEST.type_id.0];
        let request = requests.take(request).unwrap_or(request);
        self.set(RESULT, requests.result(Nanos::from_millis(millis))).set(REQUEST, request)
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
        // It leads again, and has given the request up.
        let requests = &mut Requests::default();
        leader.pass(requests, 0).show(Gauge::ElectionCount, 2);
        let failure = match request {
            Request::Transfer(_) => Failure::NotTransferred(TransferError::NoNewLeader),
            _ => Failure::Declined(Refusal::NotLeader),
        };
        requests.finish(request, &Err(failure));
        leader.pass(requests, 1).enter(ModuleState::Active, Toggle::Neutral);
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
    let (request, requests) = (Request::FollowerSnapshot, &mut Requests::default());
    assert!(requests.begin(request));
    let (mut execution, mut leader) = begun(request);
    for (millis, position) in [(100, COMMITTED - 64), (200, COMMITTED + 64)] {
        assert_eq!(execution.poll(&mut leader), None);
        assert_eq!(leader.get(REQUEST.type_id), Some(request.word()));
        leader.pass(requests, millis).set(FOLLOWER_RESULT, position);
        requests.finish(request, &Ok(0));
        leader.pass(requests, millis);
    }
    assert_eq!(execution.poll(&mut leader).unwrap().unwrap().number, COMMITTED + 64);
}

#[test]
fn a_request_that_waits_holds_up_only_those_of_its_kind() {
    let (mut first, mut leader) = begun(Request::Switch(2));
    let requests = &mut Requests::default();
    let mut second = Execution::begin(Request::Switch(3), leader.pass(requests, 0)).unwrap();
    let mut other = Execution::begin(Request::Confirm, leader.pass(requests, 1)).unwrap();
    assert_eq!(second.poll(leader.pass(requests, 2)), Some(Err(Failure::Busy)));
    assert_eq!(requests.under_way(), [Request::Switch(2), Request::Confirm]);
    requests.finish(Request::Confirm, &Ok(0));
    requests.finish(Request::Switch(2), &Err(Failure::Declined(Refusal::Lacking(1))));
    assert!(other.poll(leader.pass(requests, 100)).unwrap().is_ok());
    assert_eq!(first.poll(leader.pass(requests, 101)), None);
    assert!(text(first.poll(leader.pass(requests, 200))).contains("of member 1 lacks these rules"));
}

#[test]
fn an_operator_who_has_missed_its_result_does_not_take_that_of_another() {
    let (request, requests) = (Request::Activate, &mut Requests::default());
    let (mut late, mut leader) = begun(request);
    leader.pass(requests, 0);
    requests.finish(request, &Err(Failure::Declined(Refusal::FormatLacking(2))));
    let mut next = Execution::begin(request, leader.pass(requests, 0)).unwrap();
    leader.pass(requests, 100);
    requests.finish(request, &Ok(0));
    assert!(next.poll(leader.pass(requests, 100)).unwrap().is_ok());
    assert_eq!(late.poll(&mut leader), unknown(Doubt::Overtaken));
}

#[test]
fn a_member_of_an_earlier_build_gets_the_toggle_or_nothing() {
    for request in CHANGES {
        let mut leader = Leader::ready_for(request);
        leader.values.retain(|id, _| ![REQUEST, RESULT].iter().any(|row| row.type_id.0 == *id));
        assert!(text(Execution::begin(Request::Rules, &mut leader).err()).contains("in force"));
        let before = leader.clone();
        match (Execution::begin(request, &mut leader), request.toggle()) {
            (Ok(_), Some(toggle)) => assert!(toggle_is(&leader, toggle)),
            (begun, _) => {
                assert!(text(begun.err()).contains("use the `coracle` of that build"));
                assert_eq!((leader, request.toggle()), (before, None));
            }
        }
    }
}

#[test]
fn each_request_survives_the_wire() {
    for request in CHANGES.into_iter().chain([Request::Rules, Request::Limits]) {
        let (command, argument) = request.command();
        assert_eq!(Request::of_command(command, argument), Some(request));
    }
}
