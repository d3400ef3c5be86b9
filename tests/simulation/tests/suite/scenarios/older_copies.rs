//! Scenarios in which a member starts from an older copy of its directories.

use coracle_simulation::cluster::fixture::Fixture;

use super::TestResult;

/// Two members commit entries, and one of them starts again without these. The other one is killed
/// as soon as it has told that member, before it can pass the entries on.
fn lose_entries_of(is_leader_restored: bool) -> TestResult {
    let mut fixture = Fixture::with_settings(63, 3, "sync data\nsnapshots 0")?;
    let leader = fixture.leader()?;
    let [follower, behind] = fixture.others(&[leader])[..] else { unreachable!() };
    let (restored, witness) =
        if is_leader_restored { (leader, follower) } else { (follower, leader) };
    fixture.await_answers(20)?;
    let copy = fixture.copy(restored);
    fixture.kill(behind);
    fixture.await_answers(60)?;
    fixture.kill(restored);
    fixture.restore(restored, &copy);
    fixture.run(2_000)?;
    fixture.start(restored);
    assert!(fixture.wait(3_000, |it| it.errors(restored).contains("an older copy"))?);
    fixture.kill(witness);
    fixture.start(behind);
    assert!(!fixture.wait(10_000, |it| it.current_leader().is_some())?, "entries would be lost");
    fixture.start(witness);
    assert_eq!(fixture.leader()?, witness);
    assert_eq!(fixture.finish()?.totals.recovered_losses, 1);
    Ok(())
}

#[test]
fn a_follower_on_an_older_copy_helps_to_elect_no_leader_without_its_entries() -> TestResult {
    lose_entries_of(false)
}

#[test]
fn a_leader_on_an_older_copy_helps_to_elect_no_leader_without_its_entries() -> TestResult {
    lose_entries_of(true)
}
