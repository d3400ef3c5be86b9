//! Scenarios of faults that last: docs/internals/faults.md, "Lasting faults".

use coracle_simulation::cluster::FaultKind;
use coracle_simulation::cluster::fixture::Fixture;
use runtime::Nanos;

use super::TestResult;

/// Begins each lasting fault on the leader or on a follower of a new cluster. A client restarts
/// meanwhile, so that a new session is needed too.
fn survive_each_fault(hits_leader: bool) -> TestResult {
    let settings = "sync data\nchecksums yes\nnames yes\nhashes yes\nqueries yes\nrate 30";
    for (seed, &kind) in (1..).zip(FaultKind::LASTING) {
        let concerns_all = matches!(kind, FaultKind::LongStep | FaultKind::AllSyncsSlow);
        if concerns_all && !hits_leader {
            continue;
        }
        let members = if kind == FaultKind::OneNeighbour { 5 } else { 3 };
        let mut fixture = Fixture::with_settings(seed, members, settings)?;
        let leader = fixture.leader()?;
        fixture.await_queries()?;
        fixture.await_answers(20)?;
        let member = if hits_leader { leader } else { fixture.others(&[leader])[0] };
        fixture.begin_lasting_fault(member, kind)?;
        if !concerns_all {
            fixture.kill_client();
        }
        fixture.await_verdict()?;
        fixture.finish()?;
    }
    Ok(())
}

#[test]
fn clients_get_answers_under_each_lasting_fault_of_the_leader() -> TestResult {
    survive_each_fault(true)
}

#[test]
fn clients_get_answers_under_each_lasting_fault_of_a_follower() -> TestResult {
    survive_each_fault(false)
}

#[test]
fn catch_ups_do_not_keep_a_leader_whose_log_does_not_arrive() -> TestResult {
    let mut fixture = Fixture::with_settings(1, 3, "rate 10\nclients 1\nsnapshots 0")?;
    let leader = fixture.leader()?;
    // The pauses lengthen only the leader's timeouts, beyond the wait of a stuck follower.
    for _ in 0..3 {
        fixture.await_answers(10)?;
        fixture.others(&[leader]).iter().for_each(|&follower| fixture.cut(follower, leader));
        fixture.run(250)?;
        fixture.heal_links();
    }
    fixture.await_answers(10)?;
    assert_eq!(fixture.current_leader(), Some(leader));
    fixture.drop_log_of(&[leader]);
    assert!(fixture.wait(5_000, |it| it.current_leader().is_some_and(|new| new != leader))?);
    fixture.finish().map(drop)
}

#[test]
fn a_log_that_catch_ups_have_filled_goes_on_once_the_link_or_another_member_is_back() -> TestResult
{
    for is_link_back in [false, true] {
        let mut fixture = Fixture::with_settings(2, 3, "rate 400\nclients 3\nsnapshots 0")?;
        let leader = fixture.leader()?;
        let down = fixture.others(&[leader])[0];
        fixture.kill(down);
        fixture.await_answers(50)?;
        fixture.set_message_length(7_000);
        fixture.drop_log_of(&[leader]);
        fixture.run(6_000)?;
        let end = fixture.members()[leader].append;
        assert_eq!(fixture.committed(), end);
        assert!(!fixture.wait(500, |it| it.committed() > end)?);
        if is_link_back {
            fixture.drop_log_of(&[]);
        } else {
            fixture.start(down);
        }
        assert!(fixture.wait(3_000, |it| it.committed() > end)?, "{is_link_back}");
        fixture.await_answers(50)?;
        fixture.start(down);
        fixture.finish()?;
    }
    Ok(())
}

#[test]
fn a_session_does_not_time_out_while_its_messages_wait_for_a_full_log() -> TestResult {
    let mut fixture =
        Fixture::with_settings(3, 3, "sync data\nsnapshots 0\nrate 100\npace coarse")?;
    fixture.await_answers(50)?;
    fixture.set_message_length(7_000);
    for member in 0..3 {
        let host = fixture.host(member);
        fixture.world().slow_syncs(host, Nanos::from_secs(8));
    }
    fixture.run(7_500)?;
    assert_eq!(fixture.finish()?.totals.sessions_lost, 0);
    Ok(())
}

#[test]
fn members_whose_disks_are_all_slow_elect_a_leader() -> TestResult {
    let mut fixture =
        Fixture::with_settings(1, 3, "sync data\nchecksums yes\nsnapshots 0\nrate 2")?;
    let leader = fixture.leader()?;
    fixture.await_answers(5)?;
    for member in fixture.others(&[leader]) {
        let host = fixture.host(member);
        fixture.world().slow_syncs(host, Nanos::from_millis(1_500));
    }
    fixture.kill(leader);
    fixture.leader_within(120_000)?;
    let answered = fixture.answered();
    assert!(fixture.wait(60_000, |it| it.answered() > answered)?, "{}", fixture.history());
    Ok(())
}
