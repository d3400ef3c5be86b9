//! Scenarios of the log, of disks and of catch-up. Test names begin with the ids that
//! README.md lists: `s_26` is S-26.

use coracle_simulation::cluster::fixture::Fixture;
use coracle_simulation::cluster::{Failure, FaultKind};

use super::TestResult;

#[test]
fn s_26_uncommitted_entries_of_an_old_leader_are_truncated() -> TestResult {
    let mut fixture = Fixture::new(26, 3)?;
    let mut rounds = 0;
    for _ in 0..4 {
        let leader = fixture.leader()?;
        fixture.await_answers(10)?;
        fixture.partition(&[leader]);
        let terms = fixture.terms();
        fixture.wait(5_000, |fixture| fixture.terms() > terms)?;
        fixture.await_answers(5)?;
        fixture.heal_links();
        fixture.run(1_500)?;
        rounds += 1;
    }
    let outcome = fixture.finish()?;
    assert!(outcome.totals.truncations > 0, "no log was truncated in {rounds} rounds");
    Ok(())
}

#[test]
fn s_28_a_member_that_is_killed_while_its_log_is_truncated_recovers() -> TestResult {
    let mut fixture = Fixture::new(28, 3)?;
    for step in 0..8 {
        let leader = fixture.leader()?;
        fixture.await_answers(5)?;
        fixture.partition(&[leader]);
        let terms = fixture.terms();
        fixture.wait(5_000, |fixture| fixture.terms() > terms)?;
        fixture.heal_links();
        fixture.run(20 + 15 * step)?;
        fixture.kill(leader);
        fixture.start(leader);
        fixture.run(500)?;
    }
    fixture.finish()?;
    Ok(())
}

#[test]
fn s_30_a_follower_that_missed_several_terms_gets_them_in_order() -> TestResult {
    let mut fixture = Fixture::new(30, 5)?;
    let away = fixture.leader()?;
    fixture.kill(away);
    for _ in 0..3 {
        let leader = fixture.leader()?;
        fixture.await_answers(10)?;
        fixture.kill(leader);
        fixture.leader()?;
        fixture.start(leader);
        fixture.run(1_500)?;
    }
    fixture.start(away);
    let outcome = fixture.finish()?;
    assert!(outcome.totals.replications > 0);
    Ok(())
}

/// A cluster of five that went through several terms with entries while one member was down, and
/// that member.
fn after_missed_terms(seed: u64) -> Result<(Fixture, usize), Failure> {
    let mut fixture = Fixture::with_settings(seed, 5, "sync all")?;
    let away = fixture.leader()?;
    fixture.kill(away);
    for _ in 0..6 {
        let leader = fixture.leader()?;
        fixture.await_answers(10)?;
        fixture.stop(leader);
        fixture.run(1_000)?;
        fixture.start(leader);
        fixture.run(1_000)?;
    }
    Ok((fixture, away))
}

#[test]
fn s_30_missed_terms_arrive_in_one_copy() -> TestResult {
    let (mut fixture, away) = after_missed_terms(30)?;
    assert!(fixture.terms() >= 7, "{} terms", fixture.terms());
    fixture.start(away);
    let committed = fixture.committed();
    assert!(fixture.wait(10_000, |it| it.applied(away) > committed)?);
    assert_eq!(fixture.members()[away].replications, 1);
    fixture.finish().map(drop)
}

#[test]
fn s_30_a_member_that_loses_power_while_it_copies_terms_recovers() -> TestResult {
    let (mut fixture, away) = after_missed_terms(31)?;
    for step in 0..25 {
        fixture.start(away);
        fixture.run(10 + 12 * step)?;
        fixture.cut_power(away);
        fixture.run(20)?;
    }
    fixture.finish()?;
    Ok(())
}

#[test]
fn s_33_a_follower_catches_up_while_the_log_grows() -> TestResult {
    let mut fixture = Fixture::with_settings(33, 3, "rate 200")?;
    let leader = fixture.leader()?;
    let slow = fixture.others(&[leader])[0];
    fixture.kill(slow);
    fixture.await_answers(300)?;
    fixture.start(slow);
    // Closer than a term of the log, which has 64 KiB.
    let is_close =
        |fixture: &Fixture| fixture.members()[slow].commit + 65_536 > fixture.committed();
    fixture.run(500)?;
    assert!(fixture.wait(10_000, is_close)?, "{:?}", fixture.members());
    fixture.finish()?;
    Ok(())
}

/// A leader steps down while a follower catches up whose service is behind its module.
fn stop_a_catch_up(bug: &'static str) -> TestResult {
    let mut fixture = Fixture::with_settings(35, 5, "rate 200\nsnapshots 0")?;
    runtime::point::inject_bug(bug);
    let leader = fixture.leader()?;
    let slow = fixture.others(&[leader])[0];
    fixture.await_answers(10)?;
    fixture.kill(slow);
    let left_at = fixture.committed();
    fixture.await_answers(3_000)?;
    fixture.start(slow);
    assert!(fixture.wait(10_000, |it| it.applied(slow) > left_at)?);
    fixture.slow_down_service(slow, 200);
    fixture.partition(&[leader, slow]);
    assert!(fixture.wait(5_000, |it| !it.members()[leader].is_leading)?);
    assert!(fixture.applied(slow) < fixture.members()[slow].commit);
    fixture.run(2_000)?;
    fixture.slow_down_service(slow, 0);
    fixture.finish().map(drop)
}

#[test]
fn a_slow_service_reads_the_rest_of_a_catch_up_that_the_leader_has_stopped() -> TestResult {
    let failure = stop_a_catch_up("revoked-log-unread").unwrap_err();
    assert!(failure.description.contains("cannot join the log"), "{}", failure.description);
    stop_a_catch_up("")
}

#[test]
fn s_34_a_leader_whose_disk_is_slow_goes_on() -> TestResult {
    let mut fixture = Fixture::with_settings(34, 3, "sync all")?;
    let leader = fixture.leader()?;
    fixture.await_answers(20)?;
    fixture.inject_fault(leader, FaultKind::SlowDisk);
    fixture.run(4_000)?;
    fixture.finish()?;
    Ok(())
}

#[test]
fn s_34_what_only_the_followers_have_synced_outlasts_the_leader() -> TestResult {
    let ends: [fn(&mut Fixture, usize); 4] =
        [Fixture::cut_power, Fixture::kill, Fixture::stop, |it, leader| it.partition(&[leader])];
    for (seed, end) in (340..).zip(ends) {
        let mut fixture = Fixture::with_settings(seed, 3, "sync data\nchecksums yes\nrate 200")?;
        let leader = fixture.leader()?;
        fixture.await_answers(20)?;
        let host = fixture.host(leader);
        fixture.world().slow_syncs(host, runtime::Nanos::from_millis(150));
        fixture.await_answers(20)?;
        let is_ahead = |it: &Fixture| it.members()[leader].commit > it.members()[leader].append;
        assert!(fixture.wait(1_000, is_ahead)?, "seed {seed}");
        end(&mut fixture, leader);
        fixture.await_answers(20)?;
        fixture.finish()?;
    }
    Ok(())
}

#[test]
fn s_35_the_commit_position_never_falls_when_members_drop_out() -> TestResult {
    let mut fixture = Fixture::new(35, 5)?;
    let leader = fixture.leader()?;
    for &follower in &fixture.others(&[leader])[..2] {
        fixture.await_answers(10)?;
        fixture.pause(follower, 1_000);
    }
    fixture.await_answers(20)?;
    fixture.finish()?;
    Ok(())
}

#[test]
fn s_37_a_stuck_follower_does_not_hold_up_the_others() -> TestResult {
    let mut fixture = Fixture::with_settings(37, 3, "rate 200")?;
    let leader = fixture.leader()?;
    fixture.await_answers(20)?;
    fixture.pause(fixture.others(&[leader])[0], 2_500);
    let before = fixture.answered();
    fixture.run(2_400)?;
    assert!(fixture.answered() > before + 100, "{} answers", fixture.answered() - before);
    fixture.finish()?;
    Ok(())
}

#[test]
fn a_follower_that_the_quorum_needs_catches_up_from_half_a_term_behind() -> TestResult {
    let mut fixture = Fixture::with_settings(38, 5, "rate 400\nclients 3\nsnapshots 0")?;
    let leader = fixture.leader()?;
    let [slow, _, down @ ..] = &fixture.others(&[leader])[..] else { unreachable!() };
    down.iter().for_each(|&member| fixture.kill(member));
    fixture.await_answers(50)?;
    fixture.set_message_length(7_000);
    // Only the last message that fits the leader's window can reach beyond half a term.
    let mut lag_max = 0;
    for _ in 0..6 {
        fixture.cut(leader, *slow);
        fixture.run(250)?;
        fixture.heal_links();
        let members = fixture.members();
        lag_max = lag_max.max(members[leader].append - members[*slow].append);
        // Five heartbeat timeouts, which the pause has doubled.
        assert!(fixture.wait(5_000, |it| it.committed() > members[leader].append)?);
        fixture.await_answers(100)?;
    }
    assert!(lag_max > 32 << 10, "{lag_max}");
    down.iter().for_each(|&member| fixture.start(member));
    fixture.finish().map(drop)
}

#[test]
fn s_43_a_follower_recovers_if_the_leader_dies_while_its_log_is_copied() -> TestResult {
    let mut fixture = Fixture::with_settings(43, 5, "rate 100")?;
    let leader = fixture.leader()?;
    let follower = fixture.others(&[leader])[0];
    fixture.kill(follower);
    fixture.await_answers(200)?;
    for wait in [30, 60, 90] {
        let leader = fixture.leader()?;
        fixture.start(follower);
        fixture.run(wait)?;
        fixture.kill(leader);
        fixture.leader()?;
        fixture.start(leader);
        fixture.kill(follower);
        fixture.run(1_000)?;
    }
    fixture.start(follower);
    fixture.finish()?;
    Ok(())
}

#[test]
fn s_51_a_failed_sync_ends_its_member() -> TestResult {
    let mut fixture = Fixture::with_settings(51, 3, "sync all")?;
    let leader = fixture.leader()?;
    fixture.await_answers(20)?;
    fixture.inject_fault(leader, FaultKind::FailedSync);
    fixture.run(4_000)?;
    let outcome = fixture.finish()?;
    assert_eq!(outcome.totals.failed_sync_exits, 1);
    Ok(())
}

#[test]
fn s_52_a_cluster_serves_if_reads_and_writes_of_its_leader_fail() -> TestResult {
    for fault in [FaultKind::FailedWrite, FaultKind::ShortWrite, FaultKind::FailedRead] {
        let mut fixture = Fixture::new(52, 3)?;
        let leader = fixture.leader()?;
        fixture.await_answers(20)?;
        fixture.inject_fault(leader, fault);
        fixture.run(1_000)?;
        // Now the member with the failing disk is needed for the quorum.
        fixture.kill(fixture.others(&[leader])[0]);
        fixture.await_answers(20)?;
        fixture.finish()?;
    }
    Ok(())
}

#[test]
fn s_53_a_cluster_serves_after_the_disk_of_its_leader_was_full() -> TestResult {
    let mut fixture = Fixture::with_settings(53, 3, "rate 300")?;
    let leader = fixture.leader()?;
    fixture.await_answers(20)?;
    fixture.inject_fault(leader, FaultKind::FullDisk);
    fixture.run(4_000)?;
    fixture.await_answers(20)?;
    fixture.finish()?;
    Ok(())
}

#[test]
fn s_54_a_cluster_serves_while_the_disk_of_its_leader_stalls() -> TestResult {
    let mut fixture = Fixture::with_settings(54, 3, "sync all")?;
    let leader = fixture.leader()?;
    fixture.await_answers(20)?;
    fixture.inject_fault(leader, FaultKind::StalledDisk);
    let before = fixture.answered();
    fixture.run(8_000)?;
    assert!(fixture.answered() > before, "no message was answered");
    fixture.finish()?;
    Ok(())
}

#[test]
fn s_61_power_cuts_that_remove_files_lose_no_committed_message() -> TestResult {
    let mut fixture = Fixture::with_settings(61, 3, "sync data\nrate 200")?;
    fixture.leader()?;
    for member in [0, 1, 2, 0, 1, 2] {
        fixture.await_answers(60)?;
        fixture.cut_power(member);
        fixture.start(member);
        fixture.run(1_000)?;
    }
    fixture.finish()?;
    Ok(())
}
