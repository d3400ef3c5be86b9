//! Scenarios in which a member joins from a snapshot, because the others have purged their logs.

use std::collections::BTreeSet;

use coracle_simulation::cluster::Failure;
use coracle_simulation::cluster::fixture::Fixture;
use runtime::random::Rng;
use sim::crash::{Disk, Image};
use sim::journal::Event;
use wire::cluster::snapshot_join::JoinPhase;
use wire::position::Position;

use super::TestResult;

/// Length of a segment of the log, in bytes.
const SEGMENT: i64 = 128 << 10;
/// Stream of the log.
const LOG_STREAM: i32 = 100;

/// A cluster with two services, whose members take snapshots only on request.
fn cluster(seed: u64, members: usize, settings: &str) -> Result<Fixture, Failure> {
    let common = "joins yes\nservices 2\nsnapshots 0\nrate 100\nclients 2\n";
    let mut fixture = Fixture::with_settings(seed, members, &format!("{common}{settings}"))?;
    fixture.set_message_length(4_000);
    fixture.lengthen_snapshots();
    Ok(fixture)
}

/// A cluster of three members in service, its leader, and the two followers.
fn three_members(seed: u64) -> Result<(Fixture, usize, [usize; 2]), Failure> {
    let mut fixture = cluster(seed, 3, "")?;
    let leader = fixture.leader()?;
    fixture.await_answers(20)?;
    let followers = fixture.others(&[leader]);
    Ok((fixture, leader, [followers[0], followers[1]]))
}

/// Lets the log grow into another segment, takes a snapshot, and purges the log of `members` before
/// that segment.
fn snapshot_and_purge(fixture: &mut Fixture, members: &[usize]) -> TestResult {
    let base = (fixture.committed() / SEGMENT + 1) * SEGMENT + SEGMENT;
    assert!(fixture.wait(30_000, |it| it.committed() > base)?, "the log does not grow");
    fixture.request_snapshot();
    fixture.run(500)?;
    for &member in members {
        let all = fixture.ask_archive(member, |archive| archive.list_recordings(0, 100))?.unwrap();
        let log = all.iter().find(|recording| recording.stream_id.0 == LOG_STREAM).unwrap().id;
        let purged =
            fixture.ask_archive(member, move |it| it.purge_segments(log, Position(base)))?;
        assert!(purged.clone().is_ok_and(|count| count > 0), "nothing was purged: {purged:?}");
    }
    Ok(())
}

fn await_phase(fixture: &mut Fixture, member: usize, phase: JoinPhase) -> TestResult {
    let is_reached = fixture.wait(20_000, |it| it.join_phase(member) == Some(phase))?;
    assert!(is_reached, "no phase {phase:?}: {}", fixture.errors(member));
    Ok(())
}

/// Waits until the service of a member has applied all that is committed now.
fn await_service(fixture: &mut Fixture, member: usize) -> TestResult {
    let committed = fixture.committed();
    let has_applied = fixture.wait(30_000, |it| it.applied(member) >= committed)?;
    assert!(has_applied, "{:?}: {}", fixture.members(), fixture.errors(member));
    Ok(())
}

/// Checks that a member has only a log and the three recordings of one snapshot, and no journal.
fn assert_no_leftovers(fixture: &mut Fixture, member: usize) -> TestResult {
    let all = fixture.ask_archive(member, |archive| archive.list_recordings(0, 100))?.unwrap();
    assert_eq!(all.len(), 4, "{all:#?}");
    let files = fixture.copy(member).files;
    let is_journal = |path: &&std::path::PathBuf| path.to_string_lossy().contains("snapshot-join");
    assert_eq!(files.keys().find(is_journal), None);
    Ok(())
}

#[test]
fn a_member_with_an_empty_directory_joins_before_its_services_start() -> TestResult {
    let (mut fixture, leader, [joiner, other]) = three_members(1)?;
    snapshot_and_purge(&mut fixture, &[leader, other])?;
    fixture.kill(joiner);
    fixture.wipe(joiner);
    fixture.start(joiner);
    await_phase(&mut fixture, joiner, JoinPhase::Installed)?;
    await_service(&mut fixture, joiner)?;
    assert_no_leftovers(&mut fixture, joiner)?;
    assert_eq!(fixture.errors(joiner), "");
    let totals = fixture.finish()?.totals;
    assert_eq!((totals.joins, totals.running_joins), (1, 0));
    Ok(())
}

#[test]
fn a_member_that_was_cut_off_starts_its_services_again_within_its_process() -> TestResult {
    let (mut fixture, leader, [joiner, other]) = three_members(2)?;
    fixture.request_snapshot();
    fixture.run(500)?;
    fixture.partition(&[joiner]);
    snapshot_and_purge(&mut fixture, &[leader, other])?;
    fixture.heal_links();
    await_service(&mut fixture, joiner)?;
    assert_no_leftovers(&mut fixture, joiner)?;
    assert_eq!(fixture.start_count(joiner), 1);
    let totals = fixture.finish()?.totals;
    assert_eq!((totals.joins, totals.running_joins), (1, 1));
    Ok(())
}

/// The member that joins second has only the first leadership term. It compares that term with the
/// `recording.log` of the member that joined first, whose log begins after that term.
#[test]
fn a_member_that_has_joined_leads_and_lets_another_one_join() -> TestResult {
    let (mut fixture, leader, [first, second]) = three_members(3)?;
    fixture.request_snapshot();
    fixture.run(500)?;
    let old_files = fixture.copy(second);
    fixture.stop(leader);
    fixture.await_answers(20)?;
    fixture.start(leader);
    await_service(&mut fixture, leader)?;
    fixture.kill(first);
    fixture.await_answers(20)?;
    snapshot_and_purge(&mut fixture, &[leader, second])?;
    fixture.start(first);
    await_service(&mut fixture, first)?;
    // Only `first` gets the next messages, so no other member can be elected afterwards.
    let present = fixture.leader()?;
    let behind = fixture.others(&[first, present]).first().copied().unwrap_or(leader);
    fixture.kill(behind);
    fixture.await_answers(20)?;
    fixture.kill(present);
    fixture.start(behind);
    assert_eq!(fixture.leader()?, first);
    fixture.start(present);
    await_service(&mut fixture, present)?;
    fixture.kill(second);
    fixture.restore(second, &old_files);
    fixture.start(second);
    await_phase(&mut fixture, second, JoinPhase::Installed)?;
    assert_eq!(fixture.join_source(second), Some(first));
    assert_eq!(fixture.finish()?.totals.joins, 2);
    Ok(())
}

/// The new leader cannot come into service before the joiner has copied the leader's log.
#[test]
fn a_member_joins_a_leader_that_needs_it_for_the_quorum() -> TestResult {
    let (mut fixture, leader, [joiner, other]) = three_members(4)?;
    fixture.kill(joiner);
    snapshot_and_purge(&mut fixture, &[leader, other])?;
    fixture.kill(leader);
    fixture.run(2_000)?;
    fixture.start(joiner);
    assert_eq!(fixture.leader()?, other);
    fixture.await_answers(20)?;
    assert_eq!(fixture.finish()?.totals.running_joins, 1);
    Ok(())
}

#[test]
fn a_cluster_of_one_member_with_a_purged_log_grows_to_three() -> TestResult {
    let mut fixture = cluster(5, 3, "listed 1")?;
    fixture.leader()?;
    snapshot_and_purge(&mut fixture, &[0])?;
    assert_eq!(fixture.finish()?.totals.joins, 2);
    Ok(())
}

#[test]
fn a_member_joins_from_the_next_leader_if_the_source_dies_during_the_copy() -> TestResult {
    let mut fixture = cluster(6, 5, "")?;
    let leader = fixture.leader()?;
    let joiner = fixture.others(&[leader])[0];
    fixture.await_answers(20)?;
    fixture.kill(joiner);
    let others = fixture.others(&[joiner]);
    snapshot_and_purge(&mut fixture, &others)?;
    fixture.start(joiner);
    await_phase(&mut fixture, joiner, JoinPhase::Copying)?;
    fixture.kill(leader);
    let has_given_up = |it: &Fixture| {
        it.errors(joiner).contains("cannot join from a snapshot")
            || it.join_phase(joiner) == Some(JoinPhase::Searching)
    };
    assert!(fixture.wait(2_000, |it| has_given_up(it))?, "{:?}", fixture.join_phase(joiner));
    await_phase(&mut fixture, joiner, JoinPhase::Installed)?;
    assert_ne!(fixture.join_source(joiner), Some(leader));
    await_service(&mut fixture, joiner)?;
    assert_no_leftovers(&mut fixture, joiner)?;
    fixture.finish().map(drop)
}

/// The last member cannot commit anything until the joiner is in service.
fn lose_leader_during_the_copy(seed: u64, is_starting: bool) -> TestResult {
    let mut fixture = cluster(seed, 3, "sync data\nchecksums yes\ntears no")?;
    let leader = fixture.leader()?;
    fixture.run(1_000)?;
    let joiner = fixture.others(&[leader])[0];
    if is_starting {
        fixture.kill(joiner);
    } else {
        fixture.partition(&[joiner]);
    }
    let others = fixture.others(&[joiner]);
    snapshot_and_purge(&mut fixture, &others)?;
    if is_starting {
        fixture.start(joiner);
    } else {
        fixture.heal_links();
    }
    await_phase(&mut fixture, joiner, JoinPhase::Copying)?;
    fixture.cut_power(leader);
    fixture.run(100)?;
    let committed = fixture.committed();
    let serves = fixture.wait(2_900, |it| it.applied(joiner) > committed)?;
    assert!(serves, "{}", fixture.history());
    fixture.finish().map(drop)
}

#[test]
fn a_starting_joiner_that_loses_the_leader_restores_the_quorum_within_three_seconds() -> TestResult
{
    lose_leader_during_the_copy(21, true)
}

#[test]
fn a_running_joiner_that_loses_the_leader_restores_the_quorum_within_three_seconds() -> TestResult {
    lose_leader_during_the_copy(22, false)
}

#[test]
fn a_member_joins_again_if_the_leader_purges_the_log_behind_the_snapshot() -> TestResult {
    let (mut fixture, leader, [joiner, other]) = three_members(7)?;
    fixture.kill(joiner);
    snapshot_and_purge(&mut fixture, &[leader, other])?;
    fixture.start(joiner);
    assert!(fixture.wait(5_000, |it| it.members()[joiner].commit > 2 * SEGMENT)?);
    fixture.partition(&[joiner]);
    snapshot_and_purge(&mut fixture, &[leader, other])?;
    fixture.heal_links();
    await_service(&mut fixture, joiner)?;
    assert_no_leftovers(&mut fixture, joiner)?;
    assert_eq!(fixture.finish()?.totals.joins, 2);
    Ok(())
}

#[test]
fn a_member_without_a_snapshot_keeps_its_log_if_that_continues_from_the_copy() -> TestResult {
    let (mut fixture, leader, [joiner, other]) = three_members(12)?;
    snapshot_and_purge(&mut fixture, &[leader, joiner, other])?;
    fixture.await_answers(20)?;
    let append = fixture.members()[joiner].append;
    fixture.kill(joiner);
    assert!(fixture.invalidate_snapshot(joiner).is_some());
    fixture.start(joiner);
    assert!(fixture.wait(5_000, |it| it.members()[joiner].append > 0)?);
    let state = fixture.members()[joiner];
    assert!(state.append >= append && !state.has_lost_entries, "{state:?}");
    await_service(&mut fixture, joiner)?;
    let totals = fixture.finish()?.totals;
    assert_eq!((totals.joins, totals.recovered_losses), (1, 0));
    Ok(())
}

#[test]
fn a_member_whose_log_begins_after_all_snapshots_joins_as_after_a_loss() -> TestResult {
    let (mut fixture, leader, [joiner, other]) = three_members(8)?;
    snapshot_and_purge(&mut fixture, &[leader, other])?;
    let start = Position((fixture.committed() / SEGMENT + 1) * SEGMENT);
    assert!(fixture.wait(30_000, |it| it.applied(joiner) > start.0)?);
    fixture.ask_archive(joiner, move |archive| archive.purge_segments(0, start))?.unwrap();
    fixture.kill(joiner);
    fixture.start(joiner);
    assert!(fixture.wait(5_000, |it| it.members()[joiner].has_lost_entries)?);
    await_service(&mut fixture, joiner)?;
    assert_no_leftovers(&mut fixture, joiner)?;
    let totals = fixture.finish()?.totals;
    assert_eq!((totals.joins, totals.recovered_losses), (1, 1));
    Ok(())
}

#[test]
fn a_member_reports_that_no_other_member_has_a_snapshot() -> TestResult {
    let (mut fixture, leader, [joiner, other]) = three_members(9)?;
    fixture.kill(joiner);
    assert!(fixture.wait(30_000, |it| it.committed() > 2 * SEGMENT)?);
    for member in [leader, other] {
        fixture.ask_archive(member, |it| it.purge_segments(0, Position(2 * SEGMENT)))?.unwrap();
    }
    fixture.start(joiner);
    fixture.run(2_000)?;
    let expected = "no member has offered a complete snapshot at or after position 262144";
    assert!(fixture.errors(joiner).contains(expected), "{}", fixture.errors(joiner));
    fixture.request_snapshot();
    await_service(&mut fixture, joiner)?;
    fixture.finish().map(drop)
}

/// The states in which a kill or a power cut can leave a member's files, after each change that a
/// join makes to them.
fn crash_images(events: &[Event]) -> Vec<Image> {
    let (mut disk, mut rng) = (Disk::default(), Rng::new(1, "cuts"));
    let (mut images, mut seen, mut is_joining) = (Vec::new(), BTreeSet::new(), false);
    for event in events {
        match event {
            Event::Created { path, .. } if path.starts_with("/dev") => continue,
            Event::Created { path, .. } => is_joining |= path.ends_with("snapshot-join.dat"),
            _ => {}
        }
        disk.apply(event);
        if is_joining {
            let mut cuts = disk.cuts(3, &mut rng);
            let random = cuts.swap_remove(usize::try_from(rng.below(cuts.len() as u64)).unwrap());
            let new = [disk.killed(), random].into_iter().filter(|cut| seen.insert(disk.key(cut)));
            images.extend(new.map(|cut| disk.image(&cut)));
        }
        is_joining &=
            !matches!(event, Event::Removed { path } if path.ends_with("snapshot-join.dat"));
    }
    images
}

/// Records the join of a member with an old log and an old snapshot. Then starts the member from
/// each state in which a crash could have left its files.
fn join_and_crash_at_each_write(seed: u64, settings: &str) -> TestResult {
    let (joiner, mut fixture) = (2, cluster(seed, 3, settings)?);
    let journal = fixture.watch_files(joiner);
    fixture.leader()?;
    fixture.await_answers(20)?;
    fixture.request_snapshot();
    fixture.run(500)?;
    fixture.stop(joiner);
    snapshot_and_purge(&mut fixture, &[0, 1])?;
    fixture.kill_clients();
    fixture.start(joiner);
    await_phase(&mut fixture, joiner, JoinPhase::Installed)?;
    let images = crash_images(&journal.events());
    assert!(images.len() > 40, "only {} images", images.len());
    for image in &images {
        fixture.kill(joiner);
        fixture.restore(joiner, image);
        fixture.start(joiner);
        let has_caught_up = |it: &Fixture| it.applied(joiner) == it.applied(0);
        assert!(fixture.wait(10_000, has_caught_up)?, "{}", fixture.errors(joiner));
        assert_no_leftovers(&mut fixture, joiner)?;
    }
    fixture.finish().map(drop)
}

#[test]
fn a_crash_at_any_write_of_a_join_leaves_the_old_or_the_new_state() -> TestResult {
    join_and_crash_at_each_write(10, "sync data\nchecksums no\ntears no")
}

#[test]
fn a_crash_at_any_write_of_a_join_with_write_ahead_logs_leaves_one_of_both_states() -> TestResult {
    join_and_crash_at_each_write(11, "sync all\nchecksums yes\ntears yes")
}

/// The first segment of each recording of a member's snapshots.
fn segments(fixture: &mut Fixture, member: usize) -> Result<Vec<String>, Failure> {
    let all = fixture.ask_archive(member, |archive| archive.list_recordings(0, 100))?.unwrap();
    let snapshots = all.iter().filter(|recording| recording.stream_id.0 != LOG_STREAM);
    Ok(snapshots.map(|recording| format!("/archive/{}-0.rec", recording.id)).collect())
}

const CHECKED: &str = "checksums yes\nsync data";

#[test]
fn the_only_snapshot_is_put_together_if_it_is_damaged_on_all_members() -> TestResult {
    let mut fixture = cluster(40, 3, CHECKED)?;
    fixture.pad_snapshots(6);
    fixture.leader()?;
    snapshot_and_purge(&mut fixture, &[0, 1, 2])?;
    for member in 0..3 {
        let snapshots = segments(&mut fixture, member)?;
        let longest = |path: &&String| {
            let bytes = &fixture.copy(member).files[std::path::Path::new(path)];
            bytes.iter().rposition(|&byte| byte != 0)
        };
        let path = snapshots.iter().max_by_key(longest).unwrap().clone();
        fixture.kill(member);
        assert!(fixture.flip_bit(member, &path, 1_000 + 9_000 * member as u64));
    }
    (0..3).for_each(|member| fixture.start(member));
    fixture.await_answers(20)?;
    for member in 0..3 {
        let is_repaired = fixture.wait(20_000, |it| it.errors(member).contains("is repaired"))?;
        assert!(is_repaired, "member {member}: {}", fixture.errors(member));
    }
    assert_eq!(fixture.finish()?.totals.joins, 0);
    Ok(())
}

#[test]
fn two_members_whose_snapshot_is_gone_copy_it_without_a_leader() -> TestResult {
    let mut fixture = cluster(41, 3, CHECKED)?;
    fixture.leader()?;
    snapshot_and_purge(&mut fixture, &[0, 1, 2])?;
    let paths = [segments(&mut fixture, 0)?, segments(&mut fixture, 1)?];
    (0..3).for_each(|member| fixture.kill(member));
    for (member, paths) in paths.iter().enumerate() {
        // Without any checksum of its own, the member can trust no piece.
        assert!(fixture.remove_file(member, &paths[0]));
        assert!(fixture.remove_file(member, &format!("{}.sum", paths[0])));
    }
    (0..3).for_each(|member| fixture.start(member));
    await_phase(&mut fixture, 0, JoinPhase::Installed)?;
    await_phase(&mut fixture, 1, JoinPhase::Installed)?;
    fixture.await_answers(20)?;
    assert_eq!(fixture.finish()?.totals.losses, 0);
    Ok(())
}

#[test]
fn a_member_gets_past_a_hole_that_the_others_have_purged_without_a_truncation() -> TestResult {
    let mut fixture = cluster(42, 3, CHECKED)?;
    let leader = fixture.leader()?;
    let [damaged, other] = fixture.others(&[leader])[..] else { unreachable!() };
    fixture.await_answers(20)?;
    fixture.kill(damaged);
    snapshot_and_purge(&mut fixture, &[leader, other])?;
    assert!(fixture.flip_bit(damaged, "/archive/0-0.rec", 5_000));
    fixture.start(damaged);
    await_service(&mut fixture, damaged)?;
    assert_no_leftovers(&mut fixture, damaged)?;
    // No other member has the frame with which the new log begins.
    let all = fixture.ask_archive(damaged, |archive| archive.list_recordings(0, 100))?.unwrap();
    let log = all.iter().find(|recording| recording.stream_id.0 == LOG_STREAM).unwrap();
    let base = log.start_position.0 - log.start_position.0 % i64::from(log.term_length);
    fixture.kill(damaged);
    let (path, at) = (format!("/archive/{}-{base}.rec", log.id), log.start_position.0 - base + 8);
    assert!(fixture.flip_bit(damaged, &path, at.cast_unsigned()));
    fixture.start(damaged);
    assert!(fixture.wait(10_000, |it| it.errors(damaged).contains("is repaired"))?);
    assert_eq!(fixture.finish()?.totals.losses, 0);
    Ok(())
}
