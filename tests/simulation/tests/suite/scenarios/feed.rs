//! The feed under faults. Each run ends only when all members have all events again (I-48).

use std::path::Path;

use coracle_simulation::cluster::Failure;
use coracle_simulation::cluster::fixture::Fixture;
use runtime::files::Files;

use super::TestResult;

const SETTINGS: &str = "feed yes\nsync data\nchecksums yes\ntears yes\njoins yes\nrate 100
    wire keys\nsnapshots 0\nsnapshot-option coracle.cluster.snapshot.log.length 64k
    snapshot-option coracle.cluster.snapshot.by follower
    snapshot-option coracle.cluster.keep.snapshots 1";

fn cluster(seed: u64) -> Result<Fixture, Failure> {
    let mut fixture = Fixture::with_settings(seed, 3, SETTINGS)?;
    fixture.await_answers(1_000)?;
    Ok(fixture)
}

fn file_count(files: &dyn Files) -> usize {
    files.list(Path::new("/cluster/feed-0")).map_or(0, |it| it.len())
}

#[test]
fn the_events_outlast_the_disks_of_all_members() -> TestResult {
    let mut fixture = cluster(1)?;
    for member in 0..3 {
        let count = file_count(&*fixture.files(fixture.host(member)));
        fixture.kill(member);
        fixture.wipe(member);
        fixture.start(member);
        fixture.run(6_000)?;
        assert!(count > 5 && file_count(&*fixture.files(fixture.host(member))) > count);
    }
    fixture.finish().map(drop)
}

#[test]
fn power_cuts_while_files_are_written_lose_no_event() -> TestResult {
    let mut fixture = cluster(2)?;
    for delay in 0..12 {
        let files = fixture.files(fixture.host(0));
        let count = file_count(&*files);
        for _ in 0..5_000 {
            if file_count(&*files) == count {
                fixture.run(1)?;
            }
        }
        assert!(file_count(&*files) > count);
        fixture.run(delay)?;
        (0..3).for_each(|member| fixture.cut_power(member));
        (0..3).for_each(|member| fixture.start(member));
    }
    fixture.finish().map(drop)
}

#[test]
fn the_only_copy_is_not_given_up_while_reads_fail() -> TestResult {
    let mut fixture = Fixture::with_settings(3, 1, "feed yes\nrate 100\nsnapshots 0")?;
    fixture.await_answers(4_000)?;
    let host = fixture.host(0);
    fixture.world().disk_faults(host).fail_reads(6);
    fixture.run(12_000)?;
    assert_eq!(fixture.world().disk_faults(host).failed(), 6);
    fixture.finish().map(drop)
}

#[test]
fn a_repeated_key_emits_no_second_event_after_its_sender_and_the_leader_have_died() -> TestResult {
    for wire in ["wire keys", "wire secret"] {
        let settings = SETTINGS.replace("wire keys", wire) + "\nidempotency-keys yes";
        let mut fixture = Fixture::with_settings(4, 3, &settings)?;
        for _ in 0..3 {
            fixture.await_answers(500)?;
            let leader = fixture.leader()?;
            fixture.kill_client();
            fixture.cut_power(leader);
            fixture.start(leader);
        }
        let totals = fixture.finish()?.totals;
        assert!(totals.repeated_keys > 50 && totals.snapshot_restarts > 0, "{totals:?}");
    }
    Ok(())
}

#[test]
fn a_service_without_room_refuses_new_keys_and_forgets_no_old_one() -> TestResult {
    let settings = format!("{SETTINGS}\nidempotency-keys yes\nfew-keys yes");
    let mut fixture = Fixture::with_settings(5, 3, &settings)?;
    for _ in 0..3 {
        fixture.run(6_000)?;
        let leader = fixture.leader()?;
        fixture.cut_power(leader);
        fixture.start(leader);
    }
    let totals = fixture.finish()?.totals;
    assert!(totals.refused_keys > 50 && totals.repeated_keys > 20, "{totals:?}");
    assert!(totals.snapshot_restarts > 0, "{totals:?}");
    Ok(())
}
