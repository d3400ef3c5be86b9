//! Scenarios of a backup of three members: docs/operating/backup.md.

use std::path::Path;

use cluster::cluster_backup::{COMPLETE_TIME_TYPE, ERRORS_TYPE, SOURCE_MEMBER_TYPE};
use runtime::Nanos;
use runtime::files::{read_exact_at, write_all_at};
use sim::HostId;
use wire::counters::CounterTypeId;
use wire::counters::table::backup::{DAMAGED_RECORDINGS, LOG_POSITION, SNAPSHOTS};

use super::script::Script;

fn cluster(seed: u64) -> Script {
    Script::serving(seed, 3, "copy backup")
}

fn counter(script: &mut Script, type_id: CounterTypeId) -> Option<i64> {
    let host = script.backup_host().unwrap();
    script.counter_on(host, type_id).map(|counter| counter.get())
}

/// Checksums and syncs as in the safe profile of a node, and a service that emits events.
pub(super) const SAFE: &str = "checksums yes\nsync data\nfeed yes";

/// Sends enough messages for two files of the feed.
pub(super) fn emit(script: &mut Script) {
    let mut client = script.connect();
    (0..200).for_each(|_| _ = script.ask(&mut client, &[7; 400]));
}

/// The files with events on a host, oldest first, with their content.
pub(super) fn feed_files(script: &mut Script, host: HostId) -> Vec<(String, Vec<u8>)> {
    let (files, folder) = (script.files(host), Path::new("/cluster/feed-0"));
    let mut entries = files.list(folder).unwrap_or_default();
    entries.retain(|entry| entry.name.ends_with(".events"));
    entries.sort_by(|one, other| one.name.cmp(&other.name));
    let read = |entry: runtime::files::Entry| {
        let mut bytes = vec![0; usize::try_from(entry.length).unwrap()];
        read_exact_at(&*files.open(&folder.join(&entry.name)).unwrap(), &mut bytes, 0).unwrap();
        (entry.name, bytes)
    };
    entries.into_iter().map(read).collect()
}

/// Flips a bit in a file of the backup or standby.
pub(super) fn damage_copy(script: &mut Script, path: &str, at: u64) {
    let host = script.backup_host().unwrap();
    let (file, mut byte) = (script.files(host).open(Path::new(path)).unwrap(), [0]);
    read_exact_at(&*file, &mut byte, at).unwrap();
    write_all_at(&*file, &[byte[0] ^ 1], at).unwrap();
}

#[track_caller]
pub(super) fn await_report(script: &mut Script, text: &str) {
    script.until(text, |it| it.history().contains(text));
}

/// Waits until the copy has been complete at some time from now on.
#[track_caller]
pub(super) fn await_new_completion(script: &mut Script) {
    let since = Some(script.now().epoch_millis());
    script.until("a complete copy", |it| counter(it, COMPLETE_TIME_TYPE) > since);
}

fn await_complete_copy(script: &mut Script) {
    script.until("a complete copy", |it| it.history().contains("backup: copied the"));
}

#[test]
fn a_copy_that_is_reported_as_complete_has_the_committed_log_after_a_power_cut() {
    for seed in 40..43 {
        let mut script = cluster(seed);
        let mut client = script.connect();
        (0..100).for_each(|_| _ = script.ask(&mut client, &[7; 5_000]));
        script.start_backup();
        await_complete_copy(&mut script);
        script.stop_backup(true);
        assert!(script.is_backup_complete(), "seed {seed}\n{}", script.history());
    }
}

#[test]
fn a_complete_copy_has_what_only_the_followers_had_synced() {
    let mut script = Script::serving(45, 3, "copy backup\nsync data");
    let (mut client, leader) = (script.connect(), script.leader());
    let host = script.host(leader);
    script.world().slow_syncs(host, Nanos::from_millis(900));
    (0..5).for_each(|_| _ = script.ask(&mut client, &[7; 500]));
    let state = script.members()[leader];
    assert!(state.commit > state.append, "{state:?}");
    script.start_backup();
    await_complete_copy(&mut script);
    script.stop_backup(true);
    assert!(script.is_backup_complete(), "{}", script.history());
}

#[test]
fn a_backup_follows_a_new_leader_within_a_second() {
    let mut script = cluster(44);
    script.start_backup();
    await_complete_copy(&mut script);
    for is_orderly in [true, false, false, true] {
        let old = script.leader();
        if is_orderly {
            script.stop(old)
        } else {
            script.cut_power(old)
        }
        script.until("a new leader", |it| it.current_leader().is_some_and(|new| new != old));
        let (leader, elected_at, elected_ms) =
            (script.leader(), script.elapsed(), script.now().epoch_millis());
        script.until("a copy from the new leader", |it| {
            counter(it, SOURCE_MEMBER_TYPE) == i64::try_from(leader).ok()
                && counter(it, COMPLETE_TIME_TYPE) >= Some(elected_ms)
        });
        let delay = script.elapsed() - elected_at;
        assert!(delay < Nanos::from_secs(1), "{delay:?}\n{}", script.history());
        script.start(old);
        script.until("the old leader", |it| it.is_in_service(old));
    }
    script.finish();
}

#[test]
fn a_copy_from_a_follower_is_not_reported_as_complete() {
    let mut script = cluster(45);
    let (leader, backup) = (script.leader(), script.backup_host().unwrap());
    let leader = script.host(leader);
    script.world().cut(backup, leader);
    script.start_backup();
    script.until("a copy from a follower", |it| it.history().contains("may lag behind"));
    script.run(2_000);
    assert!(script.is_backup_complete() && !script.history().contains("backup: copied the"));
    script.heal_links();
    await_complete_copy(&mut script);
}

#[test]
fn the_copy_stays_new_in_an_idle_cluster_and_ages_without_one() {
    let mut script = cluster(46);
    script.start_backup();
    await_complete_copy(&mut script);
    let age_ms =
        |it: &mut Script| it.now().epoch_millis() - counter(it, COMPLETE_TIME_TYPE).unwrap();
    script.run(5_000);
    assert!(age_ms(&mut script) < 1_000 && counter(&mut script, ERRORS_TYPE) == Some(0));
    let host = script.backup_host().unwrap();
    script.world().partition(&[host]);
    script.run(12_000);
    assert!(age_ms(&mut script) >= 11_000 && counter(&mut script, ERRORS_TYPE) > Some(0));
    assert!(script.errors_on(host).contains("no reply from the member"));
    script.heal_links();
    script.run(1_500);
    assert!(age_ms(&mut script) < 1_000, "{}", script.history());
}

#[test]
fn a_complete_copy_has_the_files_of_its_snapshot_after_a_power_cut() {
    for (seed, wire) in (47..).zip(["", "wire keys", "secret yes"]) {
        let settings = format!("copy backup\n{SAFE}\n{wire}");
        let mut script = Script::serving(seed, 3, settings.trim_end());
        emit(&mut script);
        script.snapshot();
        let (leader, host) = (script.leader(), script.backup_host().unwrap());
        script.kill((leader + 1) % 3);
        let leader = script.host(leader);
        let files = feed_files(&mut script, leader);
        script.start_backup();
        await_report(&mut script, "backup: copied the snapshot");
        script.stop_backup(true);
        assert!(files.len() > 1 && feed_files(&mut script, host) == files, "{wire}");
    }
}

#[test]
fn a_damaged_log_snapshot_or_feed_of_the_copy_is_reported_and_repaired() {
    let mut script = Script::serving(50, 3, &format!("copy backup\n{SAFE}"));
    emit(&mut script);
    script.snapshot();
    script.start_backup();
    await_complete_copy(&mut script);
    let host = script.backup_host().unwrap();
    let files = feed_files(&mut script, host);
    for path in ["/archive/0-0.rec", "/archive/1-0.rec", &format!("/cluster/feed-0/{}", files[0].0)]
    {
        damage_copy(&mut script, path, 40);
    }
    for text in ["a snapshot is damaged", "repaired the copy of the log", "damaged after event"] {
        await_report(&mut script, text);
    }
    await_new_completion(&mut script);
    script.until("the repairs", |it| {
        let is_deleted = it.files(host).entry(Path::new("/archive/1-0.rec")).unwrap().is_none();
        is_deleted && feed_files(it, host) == files
    });
    assert!(script.is_backup_complete());
}

#[test]
fn a_hole_that_no_member_can_close_ends_in_a_new_copy_or_an_error() {
    for keep in [0, 9] {
        let settings =
            format!("copy backup\n{SAFE}\nsnapshot-option coracle.cluster.keep.snapshots {keep}");
        let mut script = Script::serving(51, 1, &settings);
        script.start_backup();
        emit(&mut script);
        script.snapshot();
        await_report(&mut script, "backup: copied the snapshot");
        script.flip_bit(0, "/archive/0-0.rec", 40);
        damage_copy(&mut script, "/archive/0-0.rec", 40);
        if keep > 0 {
            await_report(&mut script, "a new copy of the log begins");
            await_new_completion(&mut script);
            continue;
        }
        await_report(&mut script, "no member can give that part");
        let complete_at = counter(&mut script, COMPLETE_TIME_TYPE);
        script.snapshot();
        script.run(3_000);
        let counts = [COMPLETE_TIME_TYPE, DAMAGED_RECORDINGS.type_id, SNAPSHOTS.type_id];
        assert_eq!(counts.map(|it| counter(&mut script, it)), [complete_at, Some(1), Some(2)]);
    }
}

#[test]
fn a_new_backup_begins_at_the_snapshot_if_all_members_have_a_hole_before_it() {
    let mut script = Script::serving(52, 1, &format!("copy backup\n{SAFE}"));
    emit(&mut script);
    script.snapshot();
    script.flip_bit(0, "/archive/0-0.rec", 40);
    script.start_backup();
    await_report(&mut script, "backup: copied the snapshot");
    await_new_completion(&mut script);
}

#[test]
fn a_copy_whose_last_frame_is_damaged_goes_on_after_a_power_cut() {
    let mut script = Script::serving(53, 3, &format!("copy backup\n{SAFE}"));
    script.start_backup();
    script.run(15_000);
    let end = counter(&mut script, LOG_POSITION.type_id).unwrap().cast_unsigned();
    script.stop_backup(true);
    let host = script.backup_host().unwrap();
    let file = script.files(host).open(Path::new("/archive/0-0.rec")).unwrap();
    write_all_at(&*file, &[0xa5; 512], end - 256).unwrap();
    script.start_backup();
    script.echo(b"hello");
    await_new_completion(&mut script);
    script.until("the end of the log", |it| it.is_backup_complete());
}
