//! Scenarios of missing snapshots. Test names begin with the id that README.md
//! lists: `s_77` is S-77.

use coracle_simulation::cluster::fixture::Fixture;
use runtime::Nanos;

use super::TestResult;

/// Recording 0 is the log. Recordings 1 to 4 are two snapshots, each with one recording of the
/// service and one of the consensus module.
#[test]
fn s_77_a_member_whose_newest_snapshot_was_purged_starts_from_an_older_one() -> TestResult {
    for (seed, recording_id) in [(177, 3), (178, 4)] {
        let mut fixture = Fixture::with_settings(seed, 3, "snapshots 0")?;
        let leader = fixture.leader()?;
        let member = fixture.others(&[leader])[0];
        for _ in 0..2 {
            fixture.await_answers(40)?;
            fixture.request_snapshot();
            fixture.run(1_000)?;
        }
        let purged =
            fixture.ask_archive(member, move |archive| archive.purge_recording(recording_id))?;
        assert!(purged.is_ok_and(|files| files > 0), "there is no recording {recording_id}");
        fixture.kill(member);
        fixture.start(member);
        fixture.await_answers(40)?;
        let errors = fixture.errors(member);
        assert!(errors.contains(&format!("snapshot {recording_id}")), "{errors:?}");
        assert!(fixture.finish()?.totals.snapshot_restarts > 0);
    }
    Ok(())
}

#[test]
fn s_77_a_leader_names_the_members_without_the_newest_snapshot() -> TestResult {
    let mut fixture = Fixture::with_settings(179, 3, "snapshots 0")?;
    let leader = fixture.leader()?;
    let (absent, present) = (fixture.others(&[leader])[0], fixture.others(&[leader])[1]);
    fixture.await_answers(20)?;
    fixture.request_snapshot();
    fixture.run(1_000)?;
    assert!(!fixture.errors(leader).contains("missing"), "{:?}", fixture.errors(leader));
    fixture.kill(absent);
    fixture.await_answers(20)?;
    fixture.request_snapshot();
    fixture.run(4_000)?;
    let errors = fixture.errors(leader);
    assert!(errors.contains(&format!("missing on member {absent},")), "{errors:?}");
    assert!(!errors.contains(&format!("member {present}")), "{errors:?}");
    fixture.start(absent);
    fixture.finish()?;
    Ok(())
}

#[test]
fn clients_are_served_between_slow_snapshots_that_are_requested_without_a_pause() -> TestResult {
    let mut fixture = Fixture::with_settings(1, 3, "snapshots 0\nsync all\nrate 100\npace coarse")?;
    fixture.await_answers(10)?;
    for member in 0..3 {
        let host = fixture.host(member);
        fixture.world().slow_syncs(host, Nanos::from_millis(100));
    }
    let (snapshots, mut steps_with_answers) = (fixture.snapshots(), 0);
    for _ in 0..40 {
        let answered = fixture.answered();
        for _ in 0..50 {
            fixture.request_snapshot();
            fixture.run(5)?;
        }
        steps_with_answers += usize::from(fixture.answered() > answered);
    }
    assert!(fixture.snapshots() > snapshots + 2);
    assert!(steps_with_answers >= 15, "{steps_with_answers}");
    fixture.finish().map(drop)
}
