//! Scenarios of damage and elections while a service loads or writes a snapshot.

use std::path::Path;

use runtime::Nanos;
use sim::HostId;

use super::backup::damage_copy;
use super::script::Script;

const SAFE: &str = "checksums yes\nsync data\njoins yes";
/// A snapshot has a few records more than this.
const RECORDS: u64 = 250;
/// The index of the standby's service.
const STANDBY: usize = 3;

fn cluster(seed: u64, members: usize, settings: &str) -> Script {
    let mut script = Script::new(seed, members, &format!("{SAFE}\n{settings}"));
    script.pad_snapshots(RECORDS as u8);
    script.echo(b"hello");
    script
}

/// Takes a snapshot, and returns a follower, if there is one.
fn snapshot(script: &mut Script) -> usize {
    script.snapshot();
    script.run(1_000);
    script.echo(b"hello");
    (script.leader() + 1) % script.members().len()
}

/// Runs until a service has begun to load. Returns its count of records before that.
fn await_load(script: &mut Script, member: usize) -> u64 {
    let (before, end) = (script.snapshot_records(member), script.elapsed() + Nanos::from_secs(20));
    while script.snapshot_records(member) == before {
        assert!(script.elapsed() < end, "{}", script.history());
        script.run_for(Nanos::from_micros(200)).unwrap();
    }
    before
}

/// A file near the end of the service's snapshot. No other recording is that long.
fn late_segment(script: &mut Script, host: HostId) -> String {
    let entries = script.files(host).list(Path::new("/archive")).unwrap();
    format!("/archive/{}", entries.iter().find(|it| it.name.ends_with("-786432.rec")).unwrap().name)
}

fn damage(script: &mut Script, member: usize) {
    let path = late_segment(script, script.host(member));
    assert!(script.flip_bit(member, &path, 100));
}

/// Waits until the member serves, and checks that its process has not ended meanwhile.
fn finish_in_service(mut script: Script, member: usize) {
    let starts = script.start_count(member);
    script.until("the member", |it| it.is_in_service(member));
    script.slow_down_snapshots(0);
    script.echo(b"hello");
    script.await_equal_services(&[member]);
    assert_eq!(script.start_count(member), starts, "{}", script.history());
    script.finish();
}

/// Seed 6901216 has found this.
#[test]
fn a_service_goes_on_loading_once_its_snapshot_is_repaired() {
    for (seed, has_new_disk) in [(1, false), (2, true)] {
        let mut script = cluster(seed, 3, "snapshot-option coracle.cluster.keep.snapshots 1");
        let mut client = script.connect();
        (0..60).for_each(|_| _ = script.ask(&mut client, &[7; 5_000]));
        let member = snapshot(&mut script);
        script.run(5_000);
        script.kill(member);
        has_new_disk.then(|| script.wipe(member));
        script.start(member);
        await_load(&mut script, member);
        script.set_new_instance(false);
        damage(&mut script, member);
        script.until("the repair", |it| it.errors(member).contains("is repaired"));
        finish_in_service(script, member);
    }
}

#[test]
fn services_start_again_if_nobody_repairs_the_snapshot_that_they_load() {
    for (seed, members, services) in [(3, 1, 1), (4, 3, 2)] {
        let mut script = cluster(seed, members, &format!("services {services}"));
        let member = snapshot(&mut script);
        script.restart(member);
        await_load(&mut script, member);
        (0..members).for_each(|member| damage(&mut script, member));
        script.run(1_000);
        assert!(script.is_up(member) && !script.is_in_service(member), "the service has to wait");
        finish_in_service(script, member);
    }
}

#[test]
fn a_standby_starts_its_service_again_if_the_snapshot_is_damaged_during_the_load() {
    let mut script = cluster(5, 3, "copy standby");
    snapshot(&mut script);
    script.start_backup();
    await_load(&mut script, STANDBY);
    let host = script.backup_host().unwrap();
    let path = late_segment(&mut script, host);
    damage_copy(&mut script, &path, 100);
    script.run(50);
    assert_eq!(script.echoes(STANDBY), None, "the damage came too late");
    script.await_equal_services(&[0, STANDBY]);
    assert_eq!(script.backup_exit(), None);
    script.finish();
}

/// Kills the leader, and has more than a term buffer of messages answered.
fn fail_over(script: &mut Script) {
    let (mut client, leader) = (script.connect(), script.leader());
    script.ask(&mut client, b"before");
    script.run(300);
    script.kill(leader);
    let began = script.elapsed();
    script.ask(&mut client, b"after");
    let waited = script.elapsed() - began;
    assert!(waited < Nanos::from_secs(3), "{waited:?}\n{}", script.history());
    (0..20).for_each(|_| _ = script.ask(&mut client, &[7; 5_000]));
}

#[test]
fn a_member_that_loads_a_snapshot_helps_to_elect_and_to_commit() {
    for seed in 6..9 {
        let mut script = cluster(seed, 3, "");
        let member = snapshot(&mut script);
        script.slow_down_snapshots(60);
        script.restart(member);
        let before = await_load(&mut script, member);
        fail_over(&mut script);
        assert!(script.snapshot_records(member) < before + RECORDS, "seed {seed}");
        finish_in_service(script, member);
    }
}

#[test]
fn a_failover_does_not_wait_for_the_rest_of_a_cancelled_snapshot() {
    let by_follower = "snapshot-option coracle.cluster.snapshot.interval 20s
        snapshot-option coracle.cluster.snapshot.by follower";
    for (seed, abandons) in [(9, true), (10, false), (11, false)] {
        let mut script = cluster(seed, 3, by_follower);
        script.slow_down_snapshots(60);
        script.set_abandon_snapshot(abandons);
        let writer = |it: &Script| (0..3).find(|&member| it.snapshot_records(member) > 0);
        script.until("a snapshot", |it| writer(it).is_some());
        let member = writer(&script).unwrap();
        fail_over(&mut script);
        assert!(script.snapshot_records(member) < RECORDS, "seed {seed}");
        assert_eq!(script.is_in_service(member), abandons, "seed {seed}");
        finish_in_service(script, member);
    }
}
