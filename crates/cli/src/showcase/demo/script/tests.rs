use consensus::Role;

use super::*;

/// A script, and the state that the script observes. Each test changes this state.
struct Fixture {
    script: Script,
    now: Nanos,
    members: [Option<Status>; MEMBERS],
    sent: u64,
    acknowledged: u64,
    in_flight: usize,
    connected_to: Option<usize>,
    answered_by: Option<usize>,
    is_snapshot_requested: bool,
}

fn member(role: Role) -> Option<Status> {
    Some(Status {
        is_leader: role == Role::Leader,
        is_module_active: true,
        is_election_over: true,
        term: 1,
        book: Some(Book { executed: 600, ..Book::default() }),
        ..Status::default()
    })
}

impl Fixture {
    fn new() -> Self {
        Self {
            script: Script::new(Nanos::from_secs(12), Nanos(0)),
            now: Nanos(0),
            members: [None; MEMBERS],
            sent: 0,
            acknowledged: 0,
            in_flight: 0,
            connected_to: None,
            answered_by: None,
            is_snapshot_requested: false,
        }
    }

    /// A script in this stage. The election is complete on all members, and member 1 is the leader.
    /// The stages after the kill need a killed member, so the script's milestones also record a
    /// kill of member 1.
    fn at(stage: Stage) -> Self {
        let mut fixture = Self::new();
        fixture.members = [Role::Follower, Role::Leader, Role::Follower].map(member);
        fixture.connected_to = Some(1);
        fixture.script.stage = stage;
        fixture.script.milestones.streamed = Some((Nanos(0), None));
        fixture.script.milestones.kill = Some(Kill { member: 1, at: Nanos(0), in_flight: 200 });
        fixture
    }

    /// Runs one step, `millis` after the last one.
    fn try_step(&mut self, millis: i64) -> Result<Option<Action>, StageTimeout> {
        self.now = self.now + Nanos::from_millis(millis);
        self.script.step(&Observation {
            now: self.now,
            members: &self.members,
            total: 1_000,
            sent: self.sent,
            acknowledged: self.acknowledged,
            in_flight: self.in_flight,
            connected_to: self.connected_to,
            answered_by: self.answered_by,
            is_snapshot_requested: self.is_snapshot_requested,
        })
    }

    fn step(&mut self, millis: i64) -> (Option<Action>, Stage) {
        let action = self.try_step(millis).unwrap();
        (action, self.script.stage())
    }
}

#[test]
fn sending_begins_once_all_members_are_active_and_the_client_is_connected_to_the_leader() {
    let mut fixture = Fixture::new();
    assert_eq!(fixture.step(1), (None, Stage::Elect));
    fixture.members = [member(Role::Follower), member(Role::Leader), None];
    fixture.connected_to = Some(1);
    assert_eq!(fixture.step(1), (None, Stage::Elect));
    fixture.members[2] = member(Role::Follower);
    fixture.connected_to = Some(0);
    assert_eq!(fixture.step(1), (None, Stage::Elect));
    fixture.connected_to = Some(1);
    assert_eq!(fixture.step(1), (Some(Action::Stream), Stage::Stream));
}

#[test]
fn a_snapshot_is_requested_until_the_leader_accepts_and_awaited_on_all_members() {
    let mut fixture = Fixture::at(Stage::Stream);
    // `SNAPSHOT_AT_PERCENT` of the 1,000 orders are 250.
    fixture.sent = 249;
    assert_eq!(fixture.step(1), (None, Stage::Stream));
    fixture.sent = 250;
    assert_eq!(fixture.step(1), (None, Stage::RequestSnapshot));
    assert_eq!(fixture.step(1), (Some(Action::RequestSnapshot(1)), Stage::RequestSnapshot));
    assert_eq!(fixture.step(1), (Some(Action::RequestSnapshot(1)), Stage::RequestSnapshot));
    fixture.is_snapshot_requested = true;
    assert_eq!(fixture.step(1), (None, Stage::Snapshot));
    for id in 0..MEMBERS {
        assert_eq!(fixture.step(1), (None, Stage::Snapshot));
        fixture.members[id].as_mut().unwrap().snapshots = 1;
    }
    assert_eq!(fixture.step(1), (None, Stage::AfterSnapshot));
}

#[test]
fn a_leader_that_never_accepts_the_snapshot_request_ends_the_demo() {
    let mut fixture = Fixture::at(Stage::RequestSnapshot);
    assert_eq!(fixture.step(10_000), (Some(Action::RequestSnapshot(1)), Stage::RequestSnapshot));
    let error = fixture.try_step(1).unwrap_err().to_string();
    let expected = "timed out after 10 s while waiting for the leader to accept the snapshot \
                    request";
    assert_eq!(error, expected);
}

#[test]
fn the_leader_is_killed_once_a_hundred_orders_are_in_flight() {
    let mut fixture = Fixture::at(Stage::AfterSnapshot);
    fixture.script.milestones.kill = None;
    // `KILL_AT_PERCENT` of the 1,000 orders.
    fixture.sent = 450;
    assert_eq!(fixture.step(1), (Some(Action::SendAhead), Stage::FillWindow));
    fixture.in_flight = 99;
    assert_eq!(fixture.step(1), (Some(Action::SendAhead), Stage::FillWindow));
    fixture.in_flight = 100;
    assert_eq!(fixture.step(1), (Some(Action::Kill(1)), Stage::FailOver));
    let kill = Kill { member: 1, at: fixture.now, in_flight: 100 };
    assert_eq!(fixture.script.milestones().kill, Some(kill));
}

#[test]
fn failover_ends_with_the_first_answer_of_another_member() {
    let mut fixture = Fixture::at(Stage::FailOver);
    fixture.members[1] = None;
    assert_eq!(fixture.step(200), (None, Stage::FailOver));
    fixture.answered_by = Some(1);
    assert_eq!(fixture.step(200), (None, Stage::FailOver));
    fixture.members[2] = member(Role::Leader);
    fixture.answered_by = Some(2);
    assert_eq!(fixture.step(200), (None, Stage::Down));
    assert_eq!(fixture.script.milestones().elected_at, Some(Nanos::from_millis(600)));
    assert_eq!(fixture.script.milestones().failover, Some((2, Nanos::from_millis(600))));
    assert_eq!(fixture.step(999), (None, Stage::Down));
    assert_eq!(fixture.step(1), (Some(Action::Restart(1)), Stage::CatchUp));
}

#[test]
fn catch_up_ends_once_the_restarted_member_reaches_the_order_count_from_before_the_restart() {
    let mut fixture = Fixture::at(Stage::Down);
    fixture.members[1] = None;
    fixture.step(1_000);
    fixture.members[1] = Some(Status { recovery_position: Some(6_400), ..Status::default() });
    assert_eq!(fixture.step(10), (None, Stage::CatchUp));
    fixture.members[1] = member(Role::Follower);
    fixture.members[1].as_mut().unwrap().book = Some(Book { executed: 599, ..Book::default() });
    assert_eq!(fixture.step(10), (None, Stage::CatchUp));
    fixture.members[1] = member(Role::Follower);
    assert_eq!(fixture.step(10), (None, Stage::Drain));
    assert_eq!(fixture.script.milestones().recovery_position, Some(6_400));
    assert_eq!(fixture.script.milestones().catch_up_time, Some(Nanos::from_millis(30)));
}

#[test]
fn members_are_compared_once_each_has_executed_all_orders() {
    let mut fixture = Fixture::at(Stage::Drain);
    (fixture.sent, fixture.acknowledged) = (1_000, 999);
    assert_eq!(fixture.step(1), (None, Stage::Drain));
    fixture.acknowledged = 1_000;
    assert_eq!(fixture.step(1), (None, Stage::Compare));
    for member in 0..MEMBERS {
        assert_eq!(fixture.step(1), (None, Stage::Compare));
        fixture.members[member].as_mut().unwrap().book.as_mut().unwrap().executed = 1_000;
    }
    assert_eq!(fixture.step(1), (None, Stage::Done));
}

#[test]
fn a_stage_that_times_out_names_what_it_waited_for() {
    for stage in [
        Stage::Elect,
        Stage::Stream,
        Stage::RequestSnapshot,
        Stage::Snapshot,
        Stage::AfterSnapshot,
        Stage::FillWindow,
        Stage::FailOver,
        Stage::CatchUp,
        Stage::Drain,
        Stage::Compare,
    ] {
        let mut fixture = Fixture::at(stage);
        // With a leader, `FillWindow` repeats its action in each step. It must still time out.
        if stage != Stage::FillWindow {
            fixture.members = [None; MEMBERS];
        }
        assert!(fixture.try_step(9_000).is_ok(), "{stage:?}");
        let timeout = fixture.try_step(40_000).unwrap_err();
        assert_eq!(timeout.waited, Nanos::from_secs(49));
        assert!(timeout.to_string().starts_with("timed out after 49 s while waiting for "));
    }
}
