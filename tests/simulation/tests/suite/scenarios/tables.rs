//! Scenarios for the files of tables on disk. The shop has such a table, and keys.

use coracle_simulation::cluster::Failure;
use coracle_simulation::cluster::fixture::Fixture;
use runtime::Nanos;
use wire::counters::table::service::{COPIED_FILES, FULL, LACKING_FILES};

use super::TestResult;

const PURGES: &str = "term-lengths 65536 65536\nsnapshot-option coracle.cluster.keep.snapshots 1\n";
const BY_FOLLOWER: &str = "snapshot-option coracle.cluster.snapshot.log.length 32768\n\
                           snapshot-option coracle.cluster.snapshot.by follower\n";

/// A cluster whose members have a snapshot with files.
fn cluster(seed: u64, members: usize, settings: &str) -> Result<Fixture, Failure> {
    let common =
        "shop yes\njoins yes\nservices 1\nsnapshots 0\nrate 100\nsync data\nchecksums yes\n";
    let mut fixture = Fixture::with_settings(seed, members, &format!("{common}{settings}"))?;
    fixture.run(6_000)?;
    fixture.request_snapshot();
    assert!(fixture.wait(5_000, |it| (0..members).all(|id| it.table_files(id).len() > 1))?);
    fixture.run(500)?;
    Ok(fixture)
}

fn paths(fixture: &Fixture, member: usize) -> Vec<String> {
    fixture.table_files(member).iter().map(|it| it.display().to_string()).collect()
}

fn has_copied(fixture: &mut Fixture, member: usize) -> bool {
    fixture.counter_on(fixture.host(member), COPIED_FILES.type_id).is_some()
}

#[test]
fn members_write_the_files_of_a_followers_snapshot_themselves_and_delete_old_ones() -> TestResult {
    let mut fixture = cluster(1, 3, &[PURGES, BY_FOLLOWER].concat())?;
    let first = fixture.table_files(0);
    fixture.run(8_000)?;
    fixture.kill_clients();
    fixture.run(4_000)?;
    for member in 0..3 {
        let (files, named) = (fixture.files(fixture.host(member)), fixture.table_files(member));
        let stored = files.list("/cluster/tables-1".as_ref()).unwrap();
        assert!(named != first && !has_copied(&mut fixture, member));
        assert_eq!(stored.len(), named.len());
    }
    Ok(())
}

#[test]
fn a_cluster_refuses_growth_while_one_disk_is_short_and_no_member_ends() -> TestResult {
    let mut fixture = cluster(5, 3, PURGES)?;
    let (leader, terms) = (fixture.leader()?, fixture.terms());
    let (host, short) = (fixture.host(leader), fixture.host((leader + 1) % 3));
    let is_full =
        |it: &mut Fixture| it.counter_on(host, FULL.type_id).is_some_and(|it| it.get() == 1);
    for (free, expected) in [(2 << 20, true), (1 << 40, false)] {
        let faults = fixture.world().disk_faults(short);
        faults.set_space(faults.used() + free);
        fixture.run(3_000)?;
        assert_eq!(is_full(&mut fixture), expected);
    }
    assert!((0..3).all(|it| fixture.start_count(it) == 1) && fixture.terms() == terms);
    fixture.finish().map(drop)
}

/// The archive reports a copy as complete before the last sync, with which its recording stops.
#[test]
fn a_member_with_slow_syncs_keeps_its_copy_of_a_snapshot() -> TestResult {
    // The source has to keep a snapshot for longer than the slow member needs for its files.
    let mut fixture = cluster(7, 3, &BY_FOLLOWER.replace("32768", "131072"))?;
    let leader = fixture.leader()?;
    let host = fixture.host(leader);
    fixture.world().slow_syncs(host, Nanos::from_millis(150));
    for _ in 0..3 {
        let earlier = fixture.table_files(leader);
        assert!(fixture.wait(15_000, |it| it.table_files(leader) != earlier)?);
    }
    assert_eq!(fixture.current_leader(), Some(leader));
    assert!(!fixture.errors(leader).contains("cannot copy"), "{}", fixture.errors(leader));
    fixture.finish().map(drop)
}

#[test]
fn a_new_disk_copies_the_files_and_gives_them_to_the_next() -> TestResult {
    let mut fixture = cluster(2, 3, PURGES)?;
    for member in 0..3 {
        fixture.kill(member);
        fixture.wipe(member);
        fixture.start(member);
        fixture.run(4_000)?;
        assert!(has_copied(&mut fixture, member), "{}", fixture.errors(member));
    }
    fixture.finish().map(drop)
}

#[test]
fn files_that_are_damaged_on_all_members_are_put_together() -> TestResult {
    for is_stopped in [false, true] {
        let mut fixture = cluster(3, 3, PURGES)?;
        for member in 0..3 {
            for path in paths(&fixture, member) {
                assert!(fixture.flip_bit(member, &path, 40 * member as u64));
            }
            if is_stopped {
                fixture.kill(member);
                fixture.start(member);
            }
        }
        assert!(fixture.wait(20_000, |it| it.has_all_table_files())?, "{}", fixture.errors(0));
        fixture.finish()?;
    }
    Ok(())
}

/// None of them gets as far as a canvass, so that cannot be how they prove the secret.
#[test]
fn members_with_a_secret_that_all_lack_a_file_start_with_those_of_the_others() -> TestResult {
    let mut fixture = cluster(3, 3, &format!("{PURGES}secret yes\n"))?;
    let paths = paths(&fixture, 0);
    (0..3).for_each(|member| fixture.kill(member));
    assert!((0..3).all(|member| fixture.remove_file(member, &paths[member % 2])));
    (0..3).for_each(|member| fixture.start(member));
    assert!(fixture.wait(4_000, |it| it.has_all_table_files())?, "{}", fixture.errors(0));
    fixture.finish().map(drop)
}

#[test]
fn a_member_waits_for_the_only_one_that_has_a_file() -> TestResult {
    let mut fixture = cluster(4, 3, PURGES)?;
    let path = paths(&fixture, 0).remove(0);
    (0..3).for_each(|member| fixture.kill(member));
    assert!(fixture.remove_file(0, &path) && fixture.remove_file(1, &path));
    fixture.start(0);
    fixture.run(15_000)?;
    assert!(fixture.counter_on(fixture.host(0), LACKING_FILES.type_id).is_some());
    fixture.start(1);
    fixture.run(15_000)?;
    fixture.start(2);
    fixture.finish().map(drop)
}

/// So it is with a member that joins more slowly than the others replace their snapshots.
#[test]
fn a_member_takes_a_newer_snapshot_if_the_others_have_deleted_a_file_that_it_lacks() -> TestResult {
    for until_snapshot in [0, 30_000] {
        let mut fixture = cluster(8, 3, PURGES)?;
        let member = (fixture.leader()? + 1) % 3;
        let path = paths(&fixture, member).remove(0);
        fixture.kill(member);
        assert!((0..3).all(|it| fixture.remove_file(it, &path)));
        fixture.start(member);
        fixture.run(2_000)?;
        assert!(fixture.counter_on(fixture.host(member), LACKING_FILES.type_id).is_some());
        fixture.run(until_snapshot)?;
        fixture.request_snapshot();
        fixture.finish()?;
    }
    Ok(())
}

#[test]
fn a_file_that_no_member_has_is_written_again_from_the_log() -> TestResult {
    for members in [1, 3] {
        let mut fixture = cluster(5, members, "")?;
        let path = paths(&fixture, 0).remove(0);
        for member in 0..members {
            fixture.kill(member);
            assert!(fixture.remove_file(member, &path));
            fixture.start(member);
        }
        assert!(fixture.wait(30_000, |it| it.has_all_table_files())?, "{}", fixture.errors(0));
        fixture.finish()?;
    }
    Ok(())
}

#[test]
fn a_single_member_survives_a_power_cut_at_any_time_of_a_snapshot() -> TestResult {
    let mut fixture = cluster(6, 1, PURGES)?;
    for millis in (0..120).step_by(6) {
        fixture.request_snapshot();
        fixture.run(millis)?;
        fixture.cut_power(0);
        fixture.start(0);
        fixture.await_answers(50)?;
    }
    fixture.finish().map(drop)
}
