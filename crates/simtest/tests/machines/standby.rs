//! Machine 9 is a standby of the cluster on machines 1 to 3: docs/backup.md.

use std::path::Path;
use std::sync::{Arc, Mutex};

use cluster::counters::Gauge;
use cluster::recording_log::RecordingLog;
use node::EchoService;
use runtime::Nanos;
use wire::position::Position;

use crate::fixture::{Fixture, hosts};

const MEMBERS: &[u8] = &[1, 2, 3];
const ENDPOINTS: &str = "10.0.0.1:20003,10.0.0.2:20103,10.0.0.3:20203";
const KEEP: &str = "coracle.cluster.keep.snapshots";

/// The messages of a standby for the operator.
type Reports = Arc<Mutex<String>>;

fn start_standby(fixture: &mut Fixture) -> Reports {
    let (config, reports) = (fixture.config(0, hosts(&[9]), false), Reports::default());
    let shared = Arc::clone(&reports);
    let report = Box::new(move |text: &str| *shared.lock().unwrap() += &format!("{text}\n"));
    fixture.spawn(9, |ports, now| {
        let (services, source) =
            (vec![Box::new(EchoService::default()) as _], (ENDPOINTS, Nanos::from_secs(1)));
        Box::new(node::standby::launch(config, source, services, report, ports, now).unwrap())
    });
    reports
}

/// Sends about 200 KiB, which is more than a segment, and then takes a snapshot.
fn grow_and_snapshot(fixture: &mut Fixture) {
    let mut client = fixture.client(MEMBERS);
    (0..40).for_each(|_| assert!(fixture.send(&mut client, &[7; 5_000])));
    let leader = fixture.leader(MEMBERS);
    let count = |it: &Fixture| it.counter(leader, Gauge::SnapshotCount.type_id());
    let before = count(fixture);
    fixture.request_snapshot(leader);
    fixture.until("a snapshot", |it| count(it) > before);
}

/// The positions of the standby's snapshots.
fn snapshots(fixture: &mut Fixture) -> Vec<Position> {
    let log = RecordingLog::read(&fixture.ports(9).files, Path::new("/node/cluster")).unwrap();
    log.snapshots().iter().filter(|it| it.service_id == -1).map(|it| it.position).collect()
}

/// The names of the segment files of a machine.
fn segments(fixture: &mut Fixture, number: u8) -> Vec<String> {
    let entries = fixture.ports(number).files.list(Path::new("/node/archive")).unwrap();
    let paths = entries.iter().map(|entry| Path::new(&entry.name));
    let segments = paths.filter(|path| path.extension().is_some_and(|it| it == "rec"));
    segments.map(|path| path.display().to_string()).collect()
}

#[test]
fn a_standby_starts_from_the_snapshot_and_follows_through_changes_of_the_leader() {
    let mut fixture = Fixture::new(21).with_cluster(MEMBERS);
    grow_and_snapshot(&mut fixture);
    fixture.echo(MEMBERS);
    start_standby(&mut fixture);
    fixture.until("the start of the service", |it| it.echoes(9).is_some());
    assert!(fixture.echoes(9) >= Some(41), "the service has not loaded the snapshot");
    for _ in 0..3 {
        let leader = fixture.leader(MEMBERS);
        fixture.cut_power(leader);
        fixture.echo(MEMBERS);
        fixture.start(leader, MEMBERS);
        fixture.await_equal_services(&[1, 2, 3, 9]);
    }
    // The standby's service takes no snapshot of its own: each of the two snapshots has only the
    // copied recordings of module and service.
    grow_and_snapshot(&mut fixture);
    fixture.until("the second snapshot", |it| snapshots(it).len() == 2);
    assert_eq!(segments(&mut fixture, 9).iter().filter(|it| !it.starts_with("0-")).count(), 4);
}

#[test]
fn a_standby_executes_nothing_that_is_not_committed() {
    let mut fixture = Fixture::new(22);
    fixture.properties.push(("aeron.cluster.appointed.leader.id", "0"));
    fixture.properties.push(("aeron.cluster.leader.heartbeat.timeout", "10s"));
    fixture.properties.push(("aeron.cluster.startup.canvass.timeout", "20s"));
    fixture = fixture.with_cluster(MEMBERS);
    let reports = start_standby(&mut fixture);
    let mut client = fixture.client(MEMBERS);
    assert!(fixture.send(&mut client, b"committed"));
    fixture.await_equal_services(&[1, 9]);
    assert!(reports.lock().unwrap().contains("copying from member 0"));
    [2, 3].into_iter().for_each(|number| fixture.cut_power(number));
    assert!(!fixture.send(&mut client, b"only in the log of the leader"));
    assert_eq!(fixture.echoes(9), Some(fixture.answered));
}

#[test]
fn a_standby_survives_power_cuts_at_any_time() {
    for seed in 30..34 {
        let mut fixture = Fixture::new(seed);
        fixture.properties.push((KEEP, "1"));
        fixture = fixture.with_cluster(MEMBERS);
        let mut rng = fixture.world.rng("power cuts");
        for _ in 0..4 {
            grow_and_snapshot(&mut fixture);
            start_standby(&mut fixture);
            fixture.run(rng.below(1_500).cast_signed());
            assert_eq!(fixture.failure(9), None, "seed {seed}");
            fixture.cut_power(9);
        }
        start_standby(&mut fixture);
        fixture.echo(MEMBERS);
        fixture.await_equal_services(&[1, 9]);
    }
}

#[test]
fn the_disk_of_a_standby_does_not_grow_with_retention() {
    let mut fixture = Fixture::new(23);
    fixture.properties.push((KEEP, "2"));
    fixture = fixture.with_cluster(MEMBERS);
    start_standby(&mut fixture);
    for _ in 0..8 {
        grow_and_snapshot(&mut fixture);
        fixture.run(1_500);
    }
    fixture.await_equal_services(&[1, 9]);
    assert_eq!(snapshots(&mut fixture).len(), 2);
    // Each snapshot has two segment files. The log has at most five: those that the last two passes
    // of the loop wrote, and the next one.
    let files = segments(&mut fixture, 9);
    assert!(files.len() <= 4 + 5, "{files:?}");
    MEMBERS.iter().for_each(|&number| fixture.cut_power(number));
    fixture.start(9, &[9]);
    fixture.echo(&[9]);
    assert_eq!(fixture.echoes(9), Some(fixture.answered));
}

#[test]
fn a_standby_that_the_purges_have_overtaken_begins_again_at_a_snapshot() {
    for is_running in [false, true] {
        let mut fixture = Fixture::new(24);
        fixture.properties.push((KEEP, "1"));
        fixture = fixture.with_cluster(MEMBERS);
        start_standby(&mut fixture);
        fixture.await_equal_services(&[1, 9]);
        fixture.world.partition(&[fixture.machines[&9].host]);
        if !is_running {
            fixture.cut_power(9);
        }
        fixture.run(12_000);
        (0..3).for_each(|_| grow_and_snapshot(&mut fixture));
        let is_purged =
            |it: &mut Fixture, number| !segments(it, number).contains(&"0-0.rec".into());
        fixture.until("purges", |it| MEMBERS.iter().all(|&number| is_purged(it, number)));
        fixture.world.heal();
        if is_running {
            fixture.until("the end of the standby", |it| it.failure(9).is_some());
            assert!(fixture.failure(9).unwrap().contains("Restart the standby"));
        }
        start_standby(&mut fixture);
        fixture.echo(MEMBERS);
        fixture.await_equal_services(&[1, 9]);
        fixture.until("the deletion of the old copy", |it| is_purged(it, 9));
    }
}

#[test]
fn a_standby_without_a_cluster_runs_its_service_on_the_copy() {
    let mut fixture = Fixture::new(25).with_cluster(MEMBERS);
    start_standby(&mut fixture);
    fixture.await_equal_services(&[1, 9]);
    [1, 2, 3, 9].into_iter().for_each(|number| fixture.cut_power(number));
    start_standby(&mut fixture);
    fixture.await_equal_services(&[9]);
}

#[test]
fn a_standby_takes_the_place_of_a_lost_member() {
    let mut fixture = Fixture::new(26).with_cluster(MEMBERS);
    start_standby(&mut fixture);
    grow_and_snapshot(&mut fixture);
    fixture.until("the snapshot", |it| snapshots(it).len() == 1);
    fixture.cut_power(3);
    fixture.echo(MEMBERS);
    fixture.replace(9, &[1, 2, 9]);
    fixture.await_equal_services(&[1, 2, 9]);
    fixture.cut_power(1);
    fixture.echo(MEMBERS);
    fixture.await_equal_services(&[2, 9]);
}

#[test]
fn a_standby_finds_machines_that_have_replaced_members() {
    let mut fixture = Fixture::new(27).with_cluster(MEMBERS);
    start_standby(&mut fixture);
    let mut list = MEMBERS.to_vec();
    for (index, new) in [4, 5, 6].into_iter().enumerate() {
        fixture.await_equal_services(&[list[0], 9]);
        fixture.run(2_000);
        fixture.cut_power(std::mem::replace(&mut list[index], new));
        fixture.replace(new, &list);
        fixture.await_equal_services(&list);
        fixture.echo(&list);
    }
    // None of the configured endpoints is left.
    start_standby(&mut fixture);
    fixture.echo(&list);
    fixture.await_equal_services(&[4, 9]);
}
