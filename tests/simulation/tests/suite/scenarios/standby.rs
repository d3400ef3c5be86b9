//! Scenarios of a standby of three members: docs/operating/standby.md.

use std::path::Path;

use cluster::recording_log::RecordingLog;
use sim::HostId;

use super::backup::{SAFE, await_new_completion, await_report, damage_copy, emit, feed_files};
use super::replacement::replace;
use super::script::Script;

/// The index of the standby's service.
const STANDBY: usize = 3;

fn cluster(seed: u64, keep_snapshots: u32, settings: &str) -> Script {
    let keep = format!("snapshot-option coracle.cluster.keep.snapshots {keep_snapshots}");
    Script::serving(seed, 3, &format!("copy standby\n{keep}\n{settings}"))
}

/// Sends about 200 KiB, which is more than a segment, and then takes a snapshot.
fn grow_and_snapshot(script: &mut Script) {
    let mut client = script.connect();
    (0..40).for_each(|_| _ = script.ask(&mut client, &[7; 5_000]));
    script.snapshot();
}

/// How many snapshots the standby has.
fn snapshots(script: &mut Script) -> usize {
    let host = script.backup_host().unwrap();
    let log = RecordingLog::read(&script.files(host), Path::new("/cluster"));
    log.map_or(0, |log| log.snapshots().iter().filter(|it| it.service_id == -1).count())
}

/// The names of the segment files of a host.
fn segments(script: &mut Script, host: HostId) -> Vec<String> {
    let entries = script.files(host).list(Path::new("/archive")).unwrap();
    let paths = entries.iter().map(|entry| Path::new(&entry.name));
    let segments = paths.filter(|path| path.extension().is_some_and(|it| it == "rec"));
    segments.map(|path| path.display().to_string()).collect()
}

#[test]
fn a_standby_starts_from_the_snapshot_and_follows_through_changes_of_the_leader() {
    let mut script = cluster(21, 0, "");
    grow_and_snapshot(&mut script);
    script.echo(b"hello");
    script.start_backup();
    script.until("the start of the service", |it| it.echoes(STANDBY).is_some());
    assert!(script.echoes(STANDBY) >= Some(41), "the service has not loaded the snapshot");
    for _ in 0..3 {
        let leader = script.leader();
        script.cut_power(leader);
        script.echo(b"hello");
        script.start(leader);
        script.await_equal_services(&[0, 1, 2, STANDBY]);
    }
    // The standby's service takes no snapshot of its own: each of the two snapshots has only the
    // copied recordings of module and service.
    grow_and_snapshot(&mut script);
    script.until("the second snapshot", |it| snapshots(it) == 2);
    let host = script.backup_host().unwrap();
    assert_eq!(segments(&mut script, host).iter().filter(|it| !it.starts_with("0-")).count(), 4);
    script.finish();
}

#[test]
fn a_standby_executes_nothing_that_is_not_committed() {
    let patient_leader = "option aeron.cluster.appointed.leader.id 0
        option aeron.cluster.leader.heartbeat.timeout 10s
        option aeron.cluster.startup.canvass.timeout 20s";
    let mut script = cluster(22, 0, patient_leader);
    script.start_backup();
    let mut client = script.connect();
    script.ask(&mut client, b"committed");
    script.await_equal_services(&[0, STANDBY]);
    assert!(script.history().contains("copying from member 0"));
    (1..3).for_each(|member| script.cut_power(member));
    assert_eq!(script.try_ask(&mut client, b"only in the log of the leader", 5_000), None);
    assert_eq!(script.echoes(STANDBY), Some(script.answered));
}

#[test]
fn a_standby_survives_power_cuts_at_any_time() {
    for seed in 30..32 {
        let mut script = cluster(seed, 1, "");
        let mut rng = script.world().rng("power cuts");
        for _ in 0..4 {
            grow_and_snapshot(&mut script);
            script.start_backup();
            script.run(rng.below(1_500).cast_signed());
            assert_eq!(script.backup_exit(), None, "seed {seed}");
            script.stop_backup(true);
        }
        script.start_backup();
        script.echo(b"hello");
        script.await_equal_services(&[0, STANDBY]);
        script.finish();
    }
}

#[test]
fn the_disk_of_a_standby_does_not_grow_with_retention() {
    let mut script = cluster(23, 2, "");
    script.start_backup();
    for _ in 0..8 {
        grow_and_snapshot(&mut script);
        script.run(1_500);
    }
    script.await_equal_services(&[0, STANDBY]);
    assert_eq!(snapshots(&mut script), 2);
    // Each snapshot has two segment files. The log has at most five: those that the last two passes
    // of the loop wrote, and the next one.
    let host = script.backup_host().unwrap();
    let files = segments(&mut script, host);
    assert!(files.len() <= 4 + 5, "{files:?}");
    script.until("the end of the log", |it| it.is_backup_complete());
    (0..3).for_each(|member| script.cut_power(member));
    script.promote_backup(0);
    script.change_settings(0, "listed 1\noption coracle.cluster.replace false");
    script.start(0);
    script.config = script.client_config();
    script.echo(b"hello");
    assert_eq!(script.echoes(0), Some(script.answered));
}

#[test]
fn a_standby_that_the_purges_have_overtaken_begins_again_at_a_snapshot() {
    for is_running in [false, true] {
        let mut script = cluster(24, 1, "");
        script.start_backup();
        script.await_equal_services(&[0, STANDBY]);
        let host = script.backup_host().unwrap();
        script.world().partition(&[host]);
        if !is_running {
            script.stop_backup(true);
        }
        script.run(12_000);
        (0..3).for_each(|_| grow_and_snapshot(&mut script));
        let is_purged = |it: &mut Script, host| !segments(it, host).contains(&"0-0.rec".into());
        script.until("purges", |it| (0..3).all(|member| is_purged(it, HostId(member))));
        script.heal_links();
        if is_running {
            script.until("the end of the standby", |it| it.backup_exit().is_some());
            assert!(script.backup_exit().unwrap().contains("Restart the standby"));
        }
        script.start_backup();
        script.echo(b"hello");
        script.await_equal_services(&[0, STANDBY]);
        script.until("the deletion of the old copy", |it| is_purged(it, host));
        script.finish();
    }
}

#[test]
fn a_standby_without_a_cluster_runs_its_service_on_the_copy() {
    let mut script = cluster(25, 0, "");
    script.start_backup();
    script.await_equal_services(&[0, STANDBY]);
    (0..3).for_each(|member| script.cut_power(member));
    script.stop_backup(true);
    script.start_backup();
    script.await_equal_services(&[STANDBY]);
    script.finish();
}

#[test]
fn a_standby_takes_the_place_of_a_lost_member() {
    let mut script = cluster(26, 0, "");
    script.start_backup();
    grow_and_snapshot(&mut script);
    script.until("the snapshot", |it| snapshots(it) == 1);
    script.cut_power(2);
    script.echo(b"hello");
    script.promote_backup(2);
    script.start(2);
    script.await_equal_services(&[0, 1, 2]);
    script.cut_power(0);
    script.echo(b"hello");
    script.await_equal_services(&[1, 2]);
    script.finish();
}

#[test]
fn a_standby_finds_machines_that_have_replaced_members() {
    let mut script = cluster(27, 0, "");
    script.start_backup();
    for member in 0..3 {
        script.await_equal_services(&[0, STANDBY]);
        script.run(2_000);
        script.cut_power(member);
        replace(&mut script, member);
        script.await_equal_services(&[0, 1, 2]);
        script.config = script.client_config();
        script.echo(b"hello");
    }
    // None of the configured endpoints is left.
    script.start_backup();
    script.echo(b"hello");
    script.await_equal_services(&[0, STANDBY]);
    script.finish();
}

#[test]
fn a_standby_that_starts_where_the_log_ends_at_a_snapshot_is_complete_only_with_the_feed() {
    for (seed, wire) in (60..).zip(["", "\nwire keys", "\nsecret yes"]) {
        let mut script = cluster(seed, 1, &format!("{SAFE}{wire}"));
        emit(&mut script);
        // The session of the client ends meanwhile.
        script.run(15_000);
        script.snapshot();
        let (leader, host) = (script.leader(), script.backup_host().unwrap());
        let leader = script.host(leader);
        let files = feed_files(&mut script, leader);
        script.start_backup();
        await_new_completion(&mut script);
        script.stop_backup(true);
        assert!(files.len() > 1 && feed_files(&mut script, host) == files, "{wire}");
    }
}

#[test]
fn a_standby_copies_a_damaged_snapshot_again_before_its_service_loads_it() {
    let mut script = cluster(63, 1, SAFE);
    emit(&mut script);
    script.snapshot();
    script.start_backup();
    await_new_completion(&mut script);
    script.stop_backup(true);
    ["/archive/1-0.rec", "/archive/2-0.rec"].iter().for_each(|it| damage_copy(&mut script, it, 40));
    script.start_backup();
    await_report(&mut script, "a snapshot is damaged");
    await_new_completion(&mut script);
    script.await_equal_services(&[0, STANDBY]);
    assert_eq!(script.backup_exit(), None);
}
