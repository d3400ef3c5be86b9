//! Scenarios of snapshots, timers, clients and clocks. Test names begin with the ids that
//! README.md lists: `s_69` is S-69.

use coracle_simulation::cluster::fixture::Fixture;

use super::TestResult;

#[test]
fn s_69_a_member_that_is_killed_at_any_step_of_a_snapshot_recovers() -> TestResult {
    let mut fixture = Fixture::with_settings(69, 3, "snapshots 0")?;
    for step in 0..10 {
        let leader = fixture.leader()?;
        fixture.await_answers(10)?;
        fixture.request_snapshot();
        fixture.run(2 * step)?;
        let victim = if step % 2 == 0 { leader } else { fixture.others(&[leader])[0] };
        fixture.kill(victim);
        fixture.start(victim);
        fixture.run(600)?;
    }
    assert!(fixture.snapshots() > 0);
    fixture.finish()?;
    Ok(())
}

#[test]
fn s_75_snapshots_while_sessions_come_and_go_are_equal() -> TestResult {
    let mut fixture = Fixture::with_settings(75, 3, "snapshots 0\nclients 3")?;
    fixture.leader()?;
    for _ in 0..6 {
        fixture.kill_client();
        fixture.run(200)?;
        fixture.request_snapshot();
        fixture.run(300)?;
    }
    assert!(fixture.snapshots() >= 6);
    fixture.finish()?;
    Ok(())
}

#[test]
fn s_77_a_member_without_the_last_snapshot_starts_from_an_older_one() -> TestResult {
    let mut fixture = Fixture::with_settings(77, 3, "snapshots 0")?;
    let leader = fixture.leader()?;
    let follower = fixture.others(&[leader])[0];
    fixture.await_answers(20)?;
    fixture.request_snapshot();
    fixture.run(500)?;
    fixture.kill(follower);
    fixture.await_answers(20)?;
    fixture.request_snapshot();
    fixture.run(500)?;
    fixture.start(follower);
    let outcome = fixture.finish()?;
    assert!(outcome.totals.snapshot_restarts > 0);
    Ok(())
}

#[test]
fn s_80_timers_due_during_elections_fire_once() -> TestResult {
    let mut fixture = Fixture::with_settings(80, 3, "rate 100\nsnapshots 1000")?;
    for _ in 0..5 {
        let leader = fixture.leader()?;
        fixture.await_answers(100)?;
        fixture.kill(leader);
        fixture.run(700)?;
        fixture.start(leader);
    }
    let outcome = fixture.finish()?;
    assert!(outcome.totals.timers > 10, "{} timers", outcome.totals.timers);
    Ok(())
}

#[test]
fn s_84_service_messages_are_executed_once_when_the_leader_changes() -> TestResult {
    let mut fixture = Fixture::with_settings(84, 3, "rate 200")?;
    for _ in 0..5 {
        let leader = fixture.leader()?;
        fixture.await_answers(100)?;
        fixture.partition(&[leader]);
        fixture.run(800)?;
        fixture.heal_links();
    }
    let outcome = fixture.finish()?;
    assert!(outcome.totals.service_messages > 20);
    Ok(())
}

/// If the wall clock of a host is set, the driver and the clients on this host must not take each
/// other for dead.
#[test]
fn s_86_clocks_that_drift_or_are_set_by_an_hour_cause_no_election() -> TestResult {
    const HOUR: i64 = 3_600_000;
    for span in [HOUR, -HOUR] {
        let mut fixture = Fixture::new(86, 3)?;
        let leader = fixture.leader()?;
        // In parts per million: one clock is fast, another one is slow.
        fixture.drift(0, 500);
        fixture.drift(1, -500);
        fixture.await_answers(20)?;
        fixture.shift_clock(fixture.others(&[leader])[0], span);
        fixture.run(1_000)?;
        fixture.shift_clock(leader, span);
        fixture.run(2_000)?;
        assert_eq!(fixture.terms(), 1, "an election depends on the wall clock");
        fixture.await_answers(20)?;
        fixture.finish()?;
    }
    Ok(())
}

#[test]
fn s_87_the_cluster_time_does_not_fall_if_the_clock_of_a_new_leader_is_behind() -> TestResult {
    let mut fixture = Fixture::new(87, 3)?;
    let leader = fixture.leader()?;
    fixture.others(&[leader]).iter().for_each(|&member| fixture.shift_clock(member, -5_000));
    fixture.await_answers(30)?;
    fixture.kill(leader);
    fixture.leader()?;
    fixture.await_answers(30)?;
    fixture.start(leader);
    fixture.finish()?;
    Ok(())
}

#[test]
fn s_88_a_replaced_leader_acknowledges_nothing_after_a_pause() -> TestResult {
    for millis in [200, 400, 800, 4_000] {
        let mut fixture = Fixture::new(88, 3)?;
        let leader = fixture.leader()?;
        fixture.await_answers(20)?;
        fixture.pause(leader, millis);
        fixture.run(millis + 1_000)?;
        fixture.await_answers(10)?;
        fixture.finish()?;
    }
    Ok(())
}

#[test]
fn s_94_a_leader_whose_host_freezes_for_a_minute_is_replaced() -> TestResult {
    let mut fixture = Fixture::new(94, 3)?;
    let leader = fixture.leader()?;
    fixture.await_answers(20)?;
    fixture.freeze(leader, 60_000);
    fixture.run(61_000)?;
    assert!(fixture.terms() >= 2);
    fixture.finish()?;
    Ok(())
}
