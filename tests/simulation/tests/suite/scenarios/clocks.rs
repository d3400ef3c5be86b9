//! Wrong wall clocks (docs/internals/time.md).

use cluster::clocks::ClockFault;
use coracle_simulation::cluster::Failure;
use coracle_simulation::cluster::fixture::Fixture;

use super::TestResult;

const HOUR: i64 = 3_600_000;
const MONTH: i64 = 720 * HOUR;
const WRONG: Option<i64> = Some(ClockFault::Wrong as i64);

/// With an odd seed, the service has no state hash.
fn cluster(seed: u64, members: usize) -> Result<(Fixture, usize), Failure> {
    let hashes = if seed.is_multiple_of(2) { "yes" } else { "no" };
    let settings = format!("rate 100\nidempotency-keys yes\nhashes {hashes}");
    let mut fixture = Fixture::with_settings(seed, members, &settings)?;
    let leader = fixture.leader()?;
    fixture.await_answers(100)?;
    Ok((fixture, leader))
}

/// Checks after further answers that the log has the time of this member's clock.
fn assert_time_of(fixture: &mut Fixture, member: usize) -> TestResult {
    fixture.await_answers(20)?;
    let lead = fixture.log_time_lead(member);
    assert!(lead.abs() < 500, "the log is {lead} ms ahead");
    Ok(())
}

#[test]
fn a_step_of_the_leaders_clock_does_not_reach_the_log_and_another_member_leads() -> TestResult {
    for (members, step) in [(3, MONTH), (3, -HOUR), (2, MONTH), (2, -HOUR)] {
        let (mut fixture, leader) = cluster(1, members)?;
        let other = fixture.others(&[leader])[0];
        fixture.shift_clock(leader, step);
        assert_time_of(&mut fixture, other)?;
        fixture.run(3_000)?;
        assert_time_of(&mut fixture, other)?;
        assert_ne!(fixture.leader()?, leader);
        assert_eq!((fixture.clock_fault(leader), fixture.clock_fault(other)), (WRONG, Some(0)));
        fixture.shift_clock(leader, -step);
        fixture.run(500)?;
        assert_eq!((fixture.clock_fault(leader), fixture.terms()), (Some(0), 2));
        fixture.finish()?;
    }
    Ok(())
}

#[test]
fn a_member_that_starts_with_a_wrong_clock_leads_with_the_right_time_if_only_it_can() -> TestResult
{
    let (mut fixture, leader) = cluster(2, 3)?;
    let [wrong, behind] = fixture.others(&[leader])[..] else { unreachable!() };
    fixture.kill(wrong);
    fixture.kill(behind);
    fixture.shift_clock(wrong, 2 * HOUR);
    fixture.start(wrong);
    fixture.await_answers(100)?;
    fixture.kill(leader);
    fixture.kill(wrong);
    fixture.start(wrong);
    fixture.start(behind);
    assert_eq!(fixture.leader()?, wrong);
    assert_time_of(&mut fixture, behind)?;
    fixture.run(2_500)?;
    assert_eq!(fixture.clock_fault(wrong), Some(ClockFault::Disputed as i64));
    fixture.start(leader);
    fixture.finish().map(drop)
}

#[test]
fn a_follower_with_a_wrong_clock_lets_the_other_one_stand_first() -> TestResult {
    for (index, step) in [(0, 2 * HOUR), (1, 2 * HOUR), (0, -2 * HOUR)] {
        let (mut fixture, leader) = cluster(3, 3)?;
        let wrong = fixture.others(&[leader])[index];
        let right = fixture.others(&[leader, wrong])[0];
        fixture.shift_clock(wrong, step);
        fixture.run(500)?;
        fixture.kill(leader);
        assert!(fixture.wait(8_000, |it| it.current_leader() == Some(right))?);
        assert_time_of(&mut fixture, right)?;
        fixture.start(leader);
        fixture.finish()?;
    }
    Ok(())
}

#[test]
fn the_log_follows_a_step_of_all_clocks_without_an_election_and_no_key_expires() -> TestResult {
    let (mut fixture, leader) = cluster(4, 3)?;
    (0..3).for_each(|member| fixture.shift_clock(member, MONTH));
    fixture.run(2_500)?;
    assert_time_of(&mut fixture, leader)?;
    let (keys, expired) = fixture.key_counts();
    assert!(keys > 5 && expired == 0, "{expired} of {keys}");
    assert_eq!((fixture.terms(), fixture.clock_fault(leader)), (1, Some(0)));
    fixture.finish().map(drop)
}

#[test]
fn no_key_expires_in_an_outage() -> TestResult {
    for members in [1, 3] {
        let (mut fixture, _) = cluster(5, members)?;
        (0..members).for_each(|member| fixture.kill(member));
        (0..members).for_each(|member| fixture.shift_clock(member, 2 * HOUR));
        (0..members).for_each(|member| fixture.start(member));
        fixture.await_answers(200)?;
        let (keys, expired) = fixture.key_counts();
        assert!(keys > 5 && expired == 0, "{expired} of {keys}");
        fixture.finish()?;
    }
    Ok(())
}

#[test]
fn on_a_single_member_keys_outlast_a_jump_and_expire_after_its_correction() -> TestResult {
    let (mut fixture, _) = cluster(6, 1)?;
    fixture.shift_clock(0, MONTH);
    assert_time_of(&mut fixture, 0)?;
    fixture.shift_clock(0, -MONTH);
    fixture.run(2_000)?;
    assert_eq!(fixture.key_counts().1, 0);
    assert!(fixture.wait(10_000, |it| it.key_counts().1 > 0)?);
    assert!(fixture.log_time_lead(0) > MONTH - HOUR);
    fixture.finish().map(drop)
}
