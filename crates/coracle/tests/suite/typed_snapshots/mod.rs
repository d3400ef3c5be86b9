//! Default snapshots of typed services, and their joins from a snapshot, on real nodes.

#![allow(clippy::unwrap_used)]

mod members;

use cluster::retention::counters::SnapshotCounter::{LogStart, LoggedKeep, Purges, Removed};
use coracle::cluster_control::ClusterControl;
use members::{Members, Sum, until};

type First = Sum<1, false>;
type Both = Sum<2, true>;
type SecondAlone = Sum<2, false>;

#[test]
fn a_new_cluster_purges_its_log_and_so_does_a_member_that_joins_it() {
    let options = "[properties]\n'coracle.cluster.default.snapshot.log.length' = '32k'";
    let mut members = Members::new(13_800, options);
    (0..3).for_each(|id| members.start::<First>(id));
    let client = members.connect();
    let burst = || (0..100).map(|_| client.start(&0).unwrap()).collect::<Vec<_>>();
    let purges = |members: &Members, id, counter| {
        burst().into_iter().for_each(|mut it| _ = it.wait().unwrap());
        members.control(id).snapshot_counter(counter) > Some(0)
    };
    until(|| (0..3).all(|id| purges(&members, id, LogStart)));
    members.wipe(2);
    members.start::<First>(2);
    members.await_service(2);
    until(|| purges(&members, 2, Purges));
    assert_eq!(members.control(2).snapshot_counter(LoggedKeep), Some(3));
}

#[test]
fn old_default_snapshots_are_removed_but_neither_the_log_nor_a_requested_snapshot() {
    // The log records no purges, like that of an earlier Coracle.
    let mut members = Members::new(12_000, "keep_snapshots = 0");
    (0..3).for_each(|id| members.start::<First>(id));
    members.add(1);
    let requested = members.snapshot();
    members.options = "[properties]\n'coracle.cluster.default.snapshot.log.length' = '2k'";
    (0..3).for_each(|id| members.start::<First>(id));
    let has_removed = |it: ClusterControl| it.snapshot_counter(Removed) >= Some(2);
    let client = members.connect();
    until(|| client.execute(&0).is_ok() && (0..3).all(|id| has_removed(members.control(id))));
    drop(client);
    for id in 0..3 {
        until(|| members.snapshots(id).len() == 4);
        assert_eq!(members.snapshots(id)[0], requested);
        assert_eq!(members.control(id).snapshot_counter(LogStart), Some(0));
    }
}

#[test]
fn a_member_with_an_empty_disk_gets_the_whole_log_unless_that_has_a_pause() {
    let mut members = Members::new(12_300, "");
    (0..3).for_each(|id| members.start::<First>(id));
    members.add(5);
    members.snapshot();
    members.wipe(2);
    members.start::<First>(2);
    members.await_service(2);
    assert_eq!(members.control(2).snapshot_counter(LogStart), Some(0));
    members.shut_down();
    (0..3).for_each(|id| members.start::<SecondAlone>(id));
    members.add(1);
    members.snapshot();
    members.wipe(2);
    // This program can execute the log, but not the release.
    members.start::<Both>(2);
    members.await_service(2);
    members.stop(0);
    assert_eq!(members.add(1), 7);
}

#[test]
fn a_member_that_has_missed_a_switch_joins_once_a_snapshot_fits() {
    let mut members = Members::new(12_600, "");
    (0..3).for_each(|id| members.start::<First>(id));
    members.add(5);
    let own = members.snapshot();
    (0..3).for_each(|id| members.start::<Both>(id));
    members.add(1);
    let unfit = members.snapshot();
    members.switch(2);
    members.stop(2);
    members.invalidate(2, unfit);
    members.start::<SecondAlone>(2);
    let text = members.await_failure(2);
    assert!(text.contains("needs rules 1") && text.contains("does not load either"), "{text}");
    assert_eq!(members.snapshots(2), [own]);
    members.add(1);
    let position = members.snapshot();
    members.start::<SecondAlone>(2);
    members.await_service(2);
    assert_eq!(members.snapshots(2).last(), Some(&position));
    members.stop(0);
    assert_eq!(members.add(1), 8);
}

#[test]
fn a_member_whose_log_reaches_beyond_the_snapshot_keeps_that_log() {
    let mut members = Members::new(12_900, "");
    (0..3).for_each(|id| members.start::<First>(id));
    members.add(5);
    (0..3).for_each(|id| members.start::<Both>(id));
    members.switch(2);
    let position = members.snapshot();
    members.add(1);
    members.stop(2);
    members.invalidate(2, position);
    members.start::<SecondAlone>(2);
    members.await_service(2);
    assert_eq!(members.snapshots(2), [position]);
    assert_eq!(members.control(2).snapshot_counter(LogStart), Some(0));
    members.stop(0);
    assert_eq!(members.add(1), 7);
}

#[test]
fn a_member_that_has_missed_a_pause_votes_for_the_one_from_which_it_joins() {
    let mut members = Members::new(13_200, "");
    (0..3).for_each(|id| members.start::<First>(id));
    members.add(5);
    members.snapshot();
    members.stop(2);
    members.add(1);
    members.shut_down();
    [0, 2].into_iter().for_each(|id| members.start::<SecondAlone>(id));
    assert_eq!(members.add(1), 7);
}

#[test]
fn without_a_fitting_snapshot_all_members_end_and_the_earlier_program_starts() {
    let mut members = Members::new(13_500, "");
    (0..3).for_each(|id| members.start::<First>(id));
    members.add(5);
    members.snapshot();
    members.add(1);
    (0..3).for_each(|id| members.stop(id));
    (0..3).for_each(|id| members.start::<SecondAlone>(id));
    for text in (0..3).map(|id| members.await_failure(id)) {
        assert!(text.contains("needs rules 1") && text.contains("deleted nothing"), "{text}");
    }
    (0..3).for_each(|id| members.start::<First>(id));
    assert_eq!(members.add(1), 7);
}
