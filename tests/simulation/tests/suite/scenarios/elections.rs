//! Scenarios of elections and terms. Test names begin with the ids that
//! README.md lists: `s_01` is S-1. The leader heartbeat timeout is 400 ms.

use coracle_simulation::cluster::FaultKind;
use coracle_simulation::cluster::fixture::Fixture;

use super::TestResult;

#[test]
fn s_01_members_without_a_log_elect_a_leader_and_serve() -> TestResult {
    for members in [1, 3, 5] {
        let mut fixture = Fixture::new(1, members)?;
        fixture.leader()?;
        fixture.await_answers(50)?;
        assert_eq!(fixture.terms(), 1);
        fixture.finish()?;
    }
    Ok(())
}

#[test]
fn s_02_cold_start_of_a_quorum_waits_for_the_missing_member() -> TestResult {
    let mut fixture = Fixture::new(2, 3)?;
    fixture.kill(2);
    let has_leader = fixture.wait(5_000, |fixture| fixture.current_leader().is_some())?;
    assert!(!has_leader, "member 2 may have a log that the others lack");
    fixture.start(2);
    fixture.leader()?;
    fixture.await_answers(20)?;
    fixture.finish()?;
    Ok(())
}

#[test]
fn s_03_the_other_members_agree_each_time_the_leader_dies() -> TestResult {
    let mut fixture = Fixture::new(3, 5)?;
    for _ in 0..4 {
        let leader = fixture.leader()?;
        let terms = fixture.terms();
        fixture.kill(leader);
        assert!(fixture.wait(6_000, |fixture| fixture.terms() > terms)?, "no other leader");
        fixture.start(leader);
    }
    let elections: u64 = fixture.members().iter().map(|member| member.elections).max().unwrap_or(0);
    // On average, fewer than ten elections for each of the four killed leaders. An election that
    // fails is followed by another one.
    assert!(elections < 40, "a member has entered {elections} elections");
    fixture.finish()?;
    Ok(())
}

#[test]
fn s_04_the_member_with_the_longer_log_wins() -> TestResult {
    let mut fixture = Fixture::new(4, 3)?;
    let leader = fixture.leader()?;
    let short = fixture.others(&[leader])[0];
    fixture.await_answers(20)?;
    fixture.kill(short);
    fixture.await_answers(50)?;
    fixture.kill(leader);
    fixture.run(1_000)?;
    fixture.start(short);
    assert_ne!(fixture.leader()?, short, "the member with the shorter log leads");
    fixture.finish()?;
    Ok(())
}

#[test]
fn s_06_a_vote_survives_the_kill_of_the_voter() -> TestResult {
    let mut fixture = Fixture::with_settings(6, 3, "sync all")?;
    for round in 0..5 {
        let leader = fixture.leader()?;
        let voter = fixture.others(&[leader])[round % 2];
        let term = fixture.members()[leader].term;
        fixture.partition(&[leader]);
        assert!(fixture.wait(8_000, |fixture| fixture.members()[voter].term > term)?, "no vote");
        fixture.kill(voter);
        fixture.start(voter);
        fixture.heal_links();
        fixture.run(500)?;
    }
    fixture.finish()?;
    Ok(())
}

#[test]
fn s_07_a_vote_survives_a_power_cut_of_the_voter() -> TestResult {
    let mut fixture = Fixture::with_settings(7, 3, "sync all")?;
    for round in 0..4 {
        let leader = fixture.leader()?;
        let other = fixture.others(&[leader])[round % 2];
        let term = fixture.members()[leader].term;
        fixture.partition(&[leader]);
        fixture.wait(5_000, |fixture| fixture.members()[other].term > term)?;
        fixture.cut_power(other);
        fixture.start(other);
        fixture.heal_links();
        fixture.run(1_000)?;
    }
    fixture.finish()?;
    Ok(())
}

#[test]
fn s_09_an_old_leader_that_returns_steps_down() -> TestResult {
    let mut fixture = Fixture::new(9, 3)?;
    let old = fixture.leader()?;
    fixture.await_answers(20)?;
    fixture.partition(&[old]);
    let terms = fixture.terms();
    assert!(fixture.wait(5_000, |fixture| fixture.terms() > terms)?, "no other leader");
    fixture.heal_links();
    assert!(fixture.wait(5_000, |fixture| !fixture.members()[old].is_leading)?, "both lead");
    fixture.finish()?;
    Ok(())
}

#[test]
fn s_10_positions_of_an_old_term_do_not_move_the_commit_position() -> TestResult {
    let mut fixture = Fixture::new(10, 3)?;
    let old = fixture.leader()?;
    fixture.await_answers(20)?;
    // The old leader may still append entries, such as timers, in a term that the other members
    // leave.
    fixture.partition(&[old]);
    let terms = fixture.terms();
    fixture.wait(5_000, |fixture| fixture.terms() > terms)?;
    fixture.await_answers(20)?;
    let others = fixture.others(&[old]);
    fixture.kill(others[0]);
    fixture.heal_links();
    fixture.await_answers(20)?;
    fixture.finish()?;
    Ok(())
}

#[test]
fn s_11_entries_of_old_terms_are_not_committed_by_counting() -> TestResult {
    let mut fixture = Fixture::new(11, 5)?;
    for _ in 0..4 {
        let leader = fixture.leader()?;
        fixture.run(300)?;
        let followers = fixture.others(&[leader]);
        // Only one follower receives what the leader appends. Then the leader dies.
        fixture.partition(&[leader, followers[0]]);
        fixture.run(150)?;
        fixture.kill(leader);
        fixture.heal_links();
        fixture.leader()?;
        fixture.start(leader);
        fixture.run(200)?;
    }
    fixture.finish()?;
    Ok(())
}

#[test]
fn s_12_a_leader_with_a_minority_commits_nothing_and_steps_down() -> TestResult {
    let mut fixture = Fixture::new(12, 5)?;
    let leader = fixture.leader()?;
    fixture.await_answers(20)?;
    let follower = fixture.others(&[leader])[0];
    fixture.partition(&[leader, follower]);
    fixture.run(20)?;
    let commit = fixture.members()[leader].commit;
    assert!(fixture.wait(1_500, |fixture| !fixture.members()[leader].is_leading)?, "still leads");
    assert_eq!(fixture.members()[leader].commit, commit);
    fixture.finish()?;
    Ok(())
}

#[test]
fn s_13_a_leader_that_cannot_receive_is_replaced() -> TestResult {
    let mut fixture = Fixture::new(13, 3)?;
    let leader = fixture.leader()?;
    // `false`: the leader can send, but not receive.
    fixture.cut_one_way(leader, false);
    assert!(
        fixture.wait(6_000, |fixture| fixture.current_leader().is_some_and(|it| it != leader))?
    );
    fixture.finish()?;
    Ok(())
}

#[test]
fn s_14_a_leader_that_cannot_send_is_replaced() -> TestResult {
    let mut fixture = Fixture::new(14, 3)?;
    let leader = fixture.leader()?;
    // `true`: the leader can receive, but not send.
    fixture.cut_one_way(leader, true);
    assert!(
        fixture.wait(6_000, |fixture| fixture.current_leader().is_some_and(|it| it != leader))?
    );
    fixture.finish()?;
    Ok(())
}

#[test]
fn s_15_a_member_that_was_isolated_for_long_causes_at_most_one_election() -> TestResult {
    let mut fixture = Fixture::new(15, 3)?;
    let leader = fixture.leader()?;
    let isolated = fixture.others(&[leader])[0];
    fixture.partition(&[isolated]);
    fixture.run(10_000)?;
    let terms = fixture.terms();
    fixture.heal_links();
    fixture.run(10_000)?;
    assert!(fixture.terms() <= terms + 1, "{} terms after {terms}", fixture.terms());
    fixture.finish()?;
    Ok(())
}

#[test]
fn s_16_the_only_member_that_reaches_all_others_becomes_leader() -> TestResult {
    let mut fixture = Fixture::new(16, 5)?;
    fixture.leader()?;
    // All links except those of member 2 are cut until the end.
    for from in fixture.others(&[2]) {
        for to in fixture.others(&[2, from]) {
            fixture.cut(from, to);
        }
    }
    assert!(
        fixture.wait(15_000, |fixture| fixture.current_leader() == Some(2))?,
        "member 2 is no leader"
    );
    let terms = fixture.terms();
    fixture.await_answers(30)?;
    fixture.run(10_000)?;
    assert!(fixture.terms() <= terms + 1, "{} terms after {terms}", fixture.terms());
    fixture.finish()?;
    Ok(())
}

#[test]
fn s_17_flapping_links_of_the_leader_cause_few_elections_and_lose_nothing() -> TestResult {
    // The links fail and recover in turns, and stay in each state for `interval` ms: half the
    // leader heartbeat timeout, the whole timeout, and a little more.
    for interval in [200, 400, 440] {
        let mut fixture = Fixture::new(17, 3)?;
        let leader = fixture.leader()?;
        fixture.await_answers(20)?;
        let terms = fixture.terms();
        fixture.flap(leader, interval, 10_000);
        fixture.run(10_000)?;
        // About one for each time that the links fail for 400 ms in these 10 s.
        assert!(fixture.terms() - terms <= 12, "{} elections", fixture.terms() - terms);
        fixture.finish()?;
    }
    Ok(())
}

#[test]
fn s_18_a_leader_that_stops_in_order_is_replaced() -> TestResult {
    let mut fixture = Fixture::new(18, 3)?;
    let leader = fixture.leader()?;
    fixture.await_answers(20)?;
    fixture.stop(leader);
    assert!(
        fixture.wait(3_000, |fixture| fixture.current_leader().is_some_and(|it| it != leader))?
    );
    fixture.await_answers(20)?;
    fixture.finish()?;
    Ok(())
}

#[test]
fn s_21_a_single_member_that_stalls_does_not_elect_itself_again() -> TestResult {
    let mut fixture = Fixture::new(21, 1)?;
    fixture.leader()?;
    fixture.await_answers(20)?;
    fixture.freeze(0, 30_000);
    fixture.run(31_000)?;
    // The wall clock jumps by more than the leader heartbeat timeout.
    fixture.shift_clock(0, 600);
    fixture.run(1_000)?;
    assert_eq!(fixture.terms(), 1);
    fixture.finish()?;
    Ok(())
}

#[test]
fn s_22_a_cluster_without_a_quorum_serves_once_either_follower_returns() -> TestResult {
    for first in 0..2 {
        let mut fixture = Fixture::new(22, 3)?;
        let leader = fixture.leader()?;
        fixture.await_answers(20)?;
        let followers = fixture.others(&[leader]);
        followers.iter().for_each(|&member| fixture.kill(member));
        fixture.run(3_000)?;
        fixture.start(followers[first]);
        fixture.leader()?;
        fixture.await_answers(20)?;
        fixture.finish()?;
    }
    Ok(())
}

#[test]
fn s_23_all_members_lose_power_at_once_and_return_one_by_one() -> TestResult {
    let mut fixture = Fixture::with_settings(23, 3, "sync all")?;
    fixture.leader()?;
    fixture.await_answers(60)?;
    for order in [[2, 0, 1], [0, 1, 2]] {
        (0..3).for_each(|member| fixture.cut_power(member));
        for member in order {
            fixture.run(4_000)?;
            fixture.start(member);
        }
        fixture.leader()?;
        fixture.await_answers(20)?;
    }
    fixture.finish()?;
    Ok(())
}

#[test]
fn s_24_a_leader_that_dies_during_a_snapshot_is_replaced() -> TestResult {
    let mut fixture = Fixture::new(24, 3)?;
    for _ in 0..3 {
        let leader = fixture.leader()?;
        fixture.await_answers(40)?;
        fixture.request_snapshot();
        fixture.run(5)?;
        fixture.kill(leader);
        fixture.leader()?;
        fixture.start(leader);
        fixture.run(1_000)?;
    }
    fixture.finish()?;
    Ok(())
}

#[test]
fn s_25_clients_can_connect_while_the_leader_changes() -> TestResult {
    let mut fixture = Fixture::new(25, 3)?;
    for _ in 0..5 {
        let leader = fixture.leader()?;
        fixture.kill_client();
        fixture.run(50)?;
        fixture.kill(leader);
        fixture.run(20)?;
        fixture.start(leader);
        fixture.await_answers(10)?;
    }
    fixture.finish()?;
    Ok(())
}

/// The host of a killed leader refuses messages, so the followers need not wait for the heartbeat
/// timeout. The seeds have short passes and fast disks.
#[test]
fn a_killed_leader_is_replaced_within_150_ms() -> TestResult {
    for (seed, phase) in [(3, 300), (6, 317), (55, 334)] {
        let mut fixture = Fixture::with_settings(seed, 3, "sync all\nsnapshots 0")?;
        let leader = fixture.leader()?;
        fixture.await_answers(20)?;
        // Without messages, heartbeats are 50 ms apart. The leader dies at different times between
        // two of them.
        fixture.pause_clients(2_000);
        fixture.run(phase)?;
        let terms = fixture.terms();
        fixture.kill(leader);
        let is_replaced = fixture.wait(150, |fixture| fixture.terms() > terms)?;
        assert!(is_replaced, "seed {seed}: {:?}", fixture.members());
        fixture.finish()?;
    }
    Ok(())
}

#[test]
fn a_running_leader_keeps_its_term_although_its_host_refuses_messages() -> TestResult {
    let mut fixture = Fixture::new(6, 3)?;
    let leader = fixture.leader()?;
    fixture.await_answers(20)?;
    let (terms, mut expected) = (fixture.terms(), elections(&fixture));
    let follower = fixture.others(&[leader])[0];
    fixture.refuse(follower, leader);
    fixture.run(200)?;
    fixture.heal_links();
    fixture.run(1_000)?;
    // The follower leaves the leader once, and joins it again.
    expected[follower] += 1;
    assert_eq!((fixture.terms(), elections(&fixture)), (terms, expected));
    fixture.finish()?;
    Ok(())
}

/// How many elections each member has entered.
fn elections(fixture: &Fixture) -> Vec<u64> {
    fixture.members().iter().map(|member| member.elections).collect()
}

#[test]
fn s_62_a_member_that_lost_all_files_returns_as_a_follower() -> TestResult {
    let mut fixture = Fixture::new(62, 3)?;
    let leader = fixture.leader()?;
    fixture.await_answers(60)?;
    let wiped = fixture.others(&[leader])[0];
    assert!(fixture.wait(5_000, |fixture| fixture.members()[wiped].append >= fixture.committed())?);
    fixture.kill(wiped);
    fixture.wipe(wiped);
    fixture.start(wiped);
    fixture.await_answers(20)?;
    fixture.finish()?;
    Ok(())
}

#[test]
fn s_63_a_member_restored_from_an_old_backup_catches_up() -> TestResult {
    let mut fixture = Fixture::new(63, 3)?;
    let leader = fixture.leader()?;
    let restored = fixture.others(&[leader])[0];
    fixture.await_answers(20)?;
    let copy = fixture.copy(restored);
    fixture.await_answers(60)?;
    fixture.kill(leader);
    fixture.leader()?;
    fixture.start(leader);
    fixture.await_answers(20)?;
    fixture.run(2_000)?;
    fixture.kill(restored);
    fixture.restore(restored, &copy);
    fixture.start(restored);
    fixture.finish()?;
    Ok(())
}

#[test]
fn s_49_a_member_whose_disk_ignored_syncs_catches_up_after_a_power_cut() -> TestResult {
    let mut fixture = Fixture::with_settings(49, 3, "sync all")?;
    let leader = fixture.leader()?;
    let victim = fixture.others(&[leader])[0];
    fixture.await_answers(20)?;
    fixture.inject_fault(victim, FaultKind::IgnoredSyncs);
    fixture.await_answers(60)?;
    fixture.cut_power(victim);
    fixture.start(victim);
    fixture.await_answers(20)?;
    fixture.finish()?;
    Ok(())
}

#[test]
fn a_session_survives_elections_that_the_same_leader_wins() -> TestResult {
    let mut fixture = Fixture::new(31, 3)?;
    let pairs = [(0, 1), (0, 2), (1, 0), (1, 2), (2, 0), (2, 1)];
    let (mut leader, mut repeated_wins) = (fixture.leader()?, 0);
    fixture.await_answers(20)?;
    for round in 0..20 {
        let terms = fixture.terms();
        pairs.iter().for_each(|&(from, to)| fixture.cut(from, to));
        fixture.wait(2_000, |fixture| fixture.current_leader().is_none())?;
        // The new term begins while the clients are paused. When they continue, they still send a
        // message in the old term.
        fixture.pause_clients(1_500);
        fixture.heal_links();
        let winner = fixture.leader()?;
        repeated_wins += usize::from(std::mem::replace(&mut leader, winner) == winner);
        assert!(fixture.terms() > terms, "no leader was elected again");
        fixture.run(1_600 + 37 * round)?;
    }
    // Among equal logs, another member wins if the report of the old leader comes late.
    assert!(repeated_wins >= 15, "{repeated_wins}");
    let outcome = fixture.finish()?;
    assert_eq!(outcome.totals.sessions_lost, 0);
    Ok(())
}
