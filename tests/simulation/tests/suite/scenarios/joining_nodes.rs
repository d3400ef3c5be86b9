//! Three members that share a secret and purge their logs. One is cut off for a while, and then
//! joins from a snapshot. The scenarios differ in how its service starts, and in its link.

use std::path::Path;

use coracle_simulation::cluster::Failure;
use coracle_simulation::cluster::fixture::Fixture;
use runtime::{Halt, Nanos};
use sim::{HostId, ProcessId, Verdict};

use super::TestResult;

/// The member that is cut off.
const JOINER: usize = 2;
const SETTINGS: &str = "secret yes\nsync data\nchecksums yes\ntears no\njoins yes\nsnapshots 0
    rate 100\nreceiver-window 131072\noption aeron.archive.segment.file.length 64k
    snapshot-option coracle.cluster.snapshot.log.length 64k
    snapshot-option coracle.cluster.keep.snapshots 1";

/// A cluster whose log grows by about 200 KB a second. [`JOINER`] runs, with these further
/// settings.
fn cluster(seed: u64, settings: &str) -> Result<Fixture, Failure> {
    let mut fixture = Fixture::with_settings(seed, 3, SETTINGS)?;
    fixture.set_message_length(4_000);
    fixture.change_settings(JOINER, settings);
    assert_eq!(fixture.try_start(JOINER)?, None);
    Ok(fixture)
}

/// Cuts [`JOINER`] off until the other members have purged the log that it needs.
fn cut_off(fixture: &mut Fixture, millis: i64) -> TestResult {
    assert!(fixture.wait(10_000, |it| it.applied(JOINER) > 100_000)?, "the cluster does not serve");
    fixture.partition(&[JOINER]);
    fixture.run(millis)?;
    fixture.heal_links();
    Ok(())
}

fn assert_catches_up(fixture: &mut Fixture, millis: i64) -> TestResult {
    let committed = fixture.committed();
    assert!(fixture.wait(millis, |it| it.applied(JOINER) >= committed)?, "{}", fixture.history());
    Ok(())
}

fn assert_restart_is_needed(halt: &Halt) {
    assert_eq!(*halt, Halt::RestartNeeded);
}

fn halt_of(fixture: &mut Fixture, process: ProcessId) -> Option<Halt> {
    fixture.world().halts(process).pop().map(|(_, halt)| halt)
}

/// Decides about each datagram of more than 1200 bytes on its way to [`JOINER`].
fn filter_long_datagrams(fixture: &mut Fixture, verdict: Verdict) {
    let host = fixture.host(JOINER);
    fixture.world().set_filter(move |datagram| {
        if datagram.to == host && datagram.bytes.len() > 1_200 { verdict } else { Verdict::Pass }
    });
}

#[test]
fn a_service_in_the_node_is_replaced_by_its_new_instance() -> TestResult {
    let mut fixture = cluster(1, "")?;
    cut_off(&mut fixture, 6_000)?;
    assert_catches_up(&mut fixture, 6_000)?;
    assert_eq!(fixture.start_count(JOINER), 1);
    assert!(fixture.finish()?.totals.running_joins > 0);
    Ok(())
}

#[test]
fn a_node_whose_service_has_no_new_instance_ends_and_joins_at_its_next_start() -> TestResult {
    let mut fixture = cluster(2, "")?;
    fixture.set_new_instance(false);
    fixture.expect_exit(JOINER);
    cut_off(&mut fixture, 6_000)?;
    assert_restart_is_needed(&fixture.await_exit(JOINER)?);
    fixture.start(JOINER);
    assert_catches_up(&mut fixture, 3_000)?;
    fixture.finish().map(drop)
}

#[test]
fn a_service_in_another_process_is_replaced_by_its_new_instance() -> TestResult {
    let mut fixture = cluster(3, "service-process yes")?;
    let service = fixture.start_service(JOINER)?;
    cut_off(&mut fixture, 6_000)?;
    assert_catches_up(&mut fixture, 6_000)?;
    assert_eq!(halt_of(&mut fixture, service), None);
    assert!(fixture.finish()?.totals.running_joins > 0);
    Ok(())
}

/// The service starts again so late that the log after the installed snapshot may be purged too.
#[test]
fn a_node_waits_for_a_service_in_another_process_that_has_to_be_started_again() -> TestResult {
    let mut fixture = cluster(4, "service-process yes")?;
    fixture.set_new_instance(false);
    let service = fixture.start_service(JOINER)?;
    cut_off(&mut fixture, 6_000)?;
    fixture.run(3_000)?;
    assert_restart_is_needed(&halt_of(&mut fixture, service).unwrap());
    fixture.world().kill(service);
    fixture.set_new_instance(true);
    fixture.start_service(JOINER)?;
    assert_catches_up(&mut fixture, 3_000)?;
    assert_eq!(fixture.start_count(JOINER), 1);
    fixture.finish().map(drop)
}

#[test]
fn a_power_cut_after_the_installation_is_survived_by_an_archive_that_syncs_nothing() -> TestResult {
    let mut fixture = cluster(5, "sync none\noption coracle.cluster.wal true")?;
    fixture.set_new_instance(false);
    fixture.expect_exit(JOINER);
    cut_off(&mut fixture, 6_000)?;
    fixture.await_exit(JOINER)?;
    let files = fixture.files(fixture.host(JOINER));
    let has_journal = || files.entry(Path::new("/cluster/snapshot-join.dat")).unwrap().is_some();
    assert!(has_journal());
    fixture.start(JOINER);
    let end = fixture.elapsed() + Nanos::from_secs(5);
    while has_journal() {
        assert!(fixture.elapsed() < end, "the journal stays");
        fixture.run_for(Nanos::from_micros(100))?;
    }
    fixture.cut_power(JOINER);
    // Tells the fixture that the member may have lost what it had acknowledged.
    fixture.restore(JOINER, &fixture.copy(JOINER));
    fixture.start(JOINER);
    assert_catches_up(&mut fixture, 3_000)?;
    fixture.finish().map(drop)
}

#[test]
fn a_follower_that_gets_no_long_datagrams_does_not_stop_the_purge() -> TestResult {
    let mut fixture = cluster(7, "")?;
    fixture.pad_snapshots(1);
    fixture.run(3_000)?;
    let disk_use = |it: &Fixture| it.disk_use(0).1 + it.disk_use(1).1;
    let before = disk_use(&fixture);
    filter_long_datagrams(&mut fixture, Verdict::Drop);
    fixture.run(30_000)?;
    assert!(disk_use(&fixture) < before + (2 << 20), "{before} {}", disk_use(&fixture));
    fixture.finish().map(drop)
}

/// The others take three snapshots a second and keep one, while the copy takes seconds.
#[test]
fn a_member_joins_although_its_copy_outlasts_several_snapshots() -> TestResult {
    let mut fixture = cluster(8, "")?;
    fixture.pad_snapshots(150);
    cut_off(&mut fixture, 6_000)?;
    filter_long_datagrams(&mut fixture, Verdict::Hold(Nanos::from_millis(60)));
    assert_catches_up(&mut fixture, 12_000)?;
    assert!(fixture.finish()?.totals.joins > 0);
    Ok(())
}

#[test]
fn members_sync_only_in_the_background_while_they_purge_and_one_fetches_a_snapshot() -> TestResult {
    let mut fixture = cluster(9, "")?;
    fixture.pad_snapshots(1);
    fixture.run(3_000)?;
    let syncs = |it: &mut Fixture| [0, 1, 2].map(|host| it.world().blocking_syncs(HostId(host)));
    let before = syncs(&mut fixture);
    cut_off(&mut fixture, 12_000)?;
    // The member begins to fetch a snapshot, but cannot complete it and start again.
    filter_long_datagrams(&mut fixture, Verdict::Drop);
    fixture.run(15_000)?;
    assert_eq!(syncs(&mut fixture), before);
    fixture.finish().map(drop)
}
