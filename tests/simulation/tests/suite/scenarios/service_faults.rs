//! Scenarios of services that fail, are not deterministic or lag behind, and of members with two
//! services. Test names begin with the ids that README.md lists: `s_36` is S-36.
//!
//! `Fixture::poison` makes the services of some members fail at the next client message, and at the
//! same message again after each restart. With an empty list it ends this fault.

use coracle_simulation::cluster::fixture::Fixture;
use coracle_simulation::cluster::{Failure, MemberAgent};

use super::TestResult;

#[test]
fn s_36_a_follower_with_a_slow_service_becomes_leader() -> TestResult {
    let mut fixture = Fixture::with_settings(36, 3, "rate 100\nsnapshots 0")?;
    let old = fixture.leader()?;
    fixture.await_answers(20)?;
    for follower in fixture.others(&[old]) {
        assert!(fixture.pause_agent(follower, MemberAgent::Service, 700));
    }
    fixture.run(400)?;
    fixture.kill(old);
    let new = fixture.leader()?;
    assert_ne!(new, old);
    fixture.await_answers(50)?;
    fixture.start(old);
    fixture.finish()?;
    Ok(())
}

#[test]
fn s_38_the_longest_message_is_accepted_and_one_more_byte_is_refused() -> TestResult {
    // A message with its headers has at most an eighth of the length of a term: 8 KiB here.
    let longest = longest_message()?;
    let mut fixture = Fixture::with_settings(38, 3, "rate 60")?;
    fixture.set_message_length(longest);
    fixture.leader()?;
    fixture.await_answers(300)?;
    fixture.finish()?;
    Ok(())
}

/// The longest message that a client accepts, in bytes.
fn longest_message() -> Result<usize, Failure> {
    let mut fixture = Fixture::new(38, 3)?;
    fixture.set_message_length(9_000);
    fixture.leader()?;
    let Err(refused) = fixture.await_answers(100) else { panic!("9000 bytes were sent") };
    // The text of the failure ends with the length of the message and the limit.
    let words: Vec<&str> = refused.description.split_whitespace().collect();
    let numbers: Vec<usize> = words.iter().filter_map(|word| word.parse().ok()).collect();
    let [.., length, limit] = numbers[..] else { panic!("{refused}") };
    assert!(length >= 9_000 && limit <= 8_192, "{refused}");
    // `length` may include headers. If so, `limit` includes them too, and they are subtracted.
    let longest = limit - (length - 9_000);
    let mut fixture = Fixture::new(38, 3)?;
    fixture.set_message_length(longest + 1);
    fixture.leader()?;
    assert!(fixture.await_answers(100).is_err(), "one more byte was sent");
    Ok(longest)
}

#[test]
fn s_71_a_service_that_fails_on_one_member_stops_only_that_one() -> TestResult {
    let mut fixture = Fixture::new(71, 3)?;
    let leader = fixture.leader()?;
    let victim = fixture.others(&[leader])[0];
    fixture.await_answers(20)?;
    fixture.poison(&[victim]);
    let starts = fixture.start_count(victim);
    assert!(
        fixture.wait(5_000, |fixture| fixture.start_count(victim) > starts
            || !fixture.is_up(victim))?,
        "the member still runs"
    );
    let terms = fixture.terms();
    fixture.await_answers(50)?;
    assert_eq!(fixture.terms(), terms, "the other members held an election");
    fixture.finish()?;
    Ok(())
}

#[test]
fn s_71_a_service_that_fails_on_the_leader_causes_an_election_and_loses_no_message() -> TestResult {
    let mut fixture = Fixture::new(171, 3)?;
    let leader = fixture.leader()?;
    fixture.await_answers(20)?;
    fixture.poison(&[leader]);
    assert!(
        fixture.wait(6_000, |fixture| fixture.current_leader().is_some_and(|it| it != leader))?
    );
    fixture.await_answers(50)?;
    fixture.finish()?;
    Ok(())
}

#[test]
fn s_72_a_message_that_fails_on_all_members_stops_them_at_the_same_position() -> TestResult {
    let mut fixture = Fixture::with_settings(72, 3, "snapshots 0")?;
    fixture.leader()?;
    fixture.await_answers(30)?;
    fixture.poison(&[0, 1, 2]);
    fixture.run(3_000)?;
    let (answered, committed) = (fixture.answered(), fixture.committed());
    fixture.run(12_000)?;
    assert_eq!(fixture.answered(), answered, "a message was answered");
    assert!(fixture.committed() <= committed + 4_096, "restarts fill the log");
    // Services that can apply the message continue at this position, so nothing was lost.
    fixture.poison(&[]);
    fixture.await_answers(30)?;
    fixture.finish()?;
    Ok(())
}

#[test]
fn s_73_a_service_that_is_not_deterministic_is_named() -> TestResult {
    for victim in 0..3 {
        let mut fixture = Fixture::new(73, 3)?;
        fixture.leader()?;
        fixture.await_answers(20)?;
        fixture.diverge(victim);
        let Err(failure) = fixture.await_answers(50) else {
            panic!("no violation for member {victim}")
        };
        assert!(failure.description.starts_with("I-19"), "{failure}");
        let named = (0..3).filter(|it| failure.description.contains(&format!("member {it}")));
        // The test compares each event with that of the first member that has applied it. If this
        // first member is the one that deviates, the failure names the next member instead.
        assert_eq!(named.count(), 1, "{failure}");
    }
    Ok(())
}

#[test]
fn s_76_members_write_snapshots_with_many_timers_and_without_sessions() -> TestResult {
    let mut fixture = Fixture::with_settings(76, 3, "snapshots 0")?;
    let leader = fixture.leader()?;
    fixture.await_answers(20)?;
    fixture.schedule_timer_burst(10_000);
    fixture.await_answers(20)?;
    fixture.request_snapshot();
    fixture.run(500)?;
    let written = fixture.snapshots();
    assert!(written >= 3, "{written} snapshots with timers");
    fixture.kill_clients();
    // The cluster closes the sessions after the session timeout of 5 s.
    fixture.run(10_000)?;
    fixture.request_snapshot();
    fixture.run(1_000)?;
    assert!(fixture.snapshots() > written, "no snapshot without sessions");
    let follower = fixture.others(&[leader])[0];
    fixture.kill(follower);
    fixture.start(follower);
    fixture.run(2_000)?;
    let outcome = fixture.finish()?;
    assert!(outcome.totals.snapshot_restarts > 0 && outcome.totals.timers >= 10_000);
    Ok(())
}

#[test]
fn s_78_members_do_not_start_from_a_snapshot_that_an_operator_invalidated() -> TestResult {
    let mut fixture = Fixture::with_settings(78, 3, "snapshots 0")?;
    for _ in 0..2 {
        fixture.leader()?;
        fixture.await_answers(40)?;
        fixture.request_snapshot();
        fixture.run(500)?;
    }
    (0..3).for_each(|member| fixture.stop(member));
    for member in 0..3 {
        let newest = fixture.invalidate_snapshot(member);
        assert!(newest.is_some_and(|position| position > 0));
        fixture.start(member);
    }
    fixture.leader()?;
    fixture.await_answers(40)?;
    let outcome = fixture.finish()?;
    assert!(outcome.totals.snapshot_restarts >= 3, "not all started from the older snapshot");
    Ok(())
}

#[test]
fn s_79_timers_that_are_all_due_at_once_fire_once_in_one_order() -> TestResult {
    let mut fixture = Fixture::with_settings(79, 3, "snapshots 0")?;
    let leader = fixture.leader()?;
    fixture.await_answers(20)?;
    fixture.schedule_timer_burst(10_000);
    assert!(
        fixture.wait(8_000, |fixture| fixture.timers() > 2_000)?,
        "{} timers",
        fixture.timers()
    );
    // The leader must die while there are timers that have not fired yet.
    assert!(fixture.timers() < 10_000, "all timers have fired before the leader dies");
    fixture.kill(leader);
    fixture.leader()?;
    fixture.start(leader);
    let outcome = fixture.finish()?;
    assert!(outcome.totals.timers >= 10_000);
    Ok(())
}

#[test]
fn s_82_a_member_with_one_slow_service_of_two_takes_snapshots() -> TestResult {
    let mut fixture = Fixture::with_settings(82, 3, "services 2\nrate 60")?;
    for _ in 0..3 {
        let leader = fixture.leader()?;
        fixture.await_answers(30)?;
        assert!(fixture.pause_agent(leader, MemberAgent::SecondService, 500));
        fixture.request_snapshot();
        fixture.run(700)?;
    }
    assert!(fixture.snapshots() > 0);
    fixture.finish()?;
    Ok(())
}

#[test]
fn s_82_a_service_that_hangs_stops_its_member() -> TestResult {
    let mut fixture = Fixture::with_settings(182, 3, "services 2\nrate 60")?;
    let leader = fixture.leader()?;
    fixture.await_answers(30)?;
    fixture.allow_exit(leader);
    assert!(fixture.pause_agent(leader, MemberAgent::SecondService, 25_000));
    assert!(
        fixture.wait(25_000, |fixture| fixture.current_leader().is_some_and(|it| it != leader))?
    );
    fixture.await_answers(30)?;
    fixture.kill(leader);
    fixture.start(leader);
    fixture.finish()?;
    Ok(())
}
