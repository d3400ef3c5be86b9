//! Scenarios of corrupt files and misdirected writes. Test names begin with the ids that
//! README.md lists: `s_55` is S-55.
//!
//! In the totals, `losses` counts logs that were truncated because of damage.

use coracle_simulation::cluster::fixture::Fixture;
use coracle_simulation::cluster::{Failure, FaultKind, InjectedBug};

use super::TestResult;

/// Checksums and syncs as in the safe profile of a node, no snapshots except those that a test
/// requests, and 60 messages per second.
const SAFE: &str = "checksums yes\nsync data\nsnapshots 0\nrate 60";
/// The first segment of the log, which is the first recording of each member.
const LOG: &str = "/archive/0-0.rec";

/// Waits until the members have repaired a recording, and checks that no log was truncated.
fn finish_repaired(mut fixture: Fixture, members: &[usize], recording_id: i64) -> TestResult {
    for &member in members {
        await_error(&mut fixture, member, &format!("recording {recording_id} is repaired"))?;
    }
    fixture.await_answers(20)?;
    assert_eq!(fixture.finish()?.totals.losses, 0);
    Ok(())
}

fn await_error(fixture: &mut Fixture, member: usize, text: &str) -> TestResult {
    let is_there = fixture.wait(20_000, |it| it.errors(member).contains(text))?;
    assert!(is_there, "member {member} lacks \"{text}\": {}", fixture.errors(member));
    Ok(())
}

/// A cluster whose members have been killed after this many snapshots, and 40 answers after each.
fn killed(seed: u64, members: usize, snapshots: usize) -> Result<Fixture, Failure> {
    let mut fixture = Fixture::with_settings(seed, members, &format!("{SAFE}\njoins yes"))?;
    fixture.leader()?;
    fixture.await_answers(200)?;
    for _ in 0..snapshots {
        fixture.request_snapshot();
        fixture.run(1_000)?;
        fixture.await_answers(40)?;
    }
    (0..members).for_each(|member| fixture.kill(member));
    Ok(fixture)
}

#[test]
fn s_55_a_follower_with_a_corrupt_log_recovers_it_from_the_leader() -> TestResult {
    let mut fixture = Fixture::with_settings(55, 3, SAFE)?;
    let follower = fixture.leader().map(|leader| fixture.others(&[leader])[0])?;
    fixture.await_answers(200)?;
    fixture.kill(follower);
    assert!(fixture.corrupt(follower, LOG));
    fixture.start(follower);
    finish_repaired(fixture, &[follower], 0)
}

#[test]
fn s_55_a_leader_with_a_corrupt_log_repairs_it_after_a_restart() -> TestResult {
    let mut fixture = Fixture::with_settings(56, 3, SAFE)?;
    let leader = fixture.leader()?;
    fixture.await_answers(200)?;
    fixture.kill(leader);
    assert!(fixture.corrupt(leader, LOG));
    fixture.start(leader);
    fixture.run(2_000)?;
    fixture.await_answers(50)?;
    finish_repaired(fixture, &[leader], 0)
}

#[test]
fn s_55_a_running_leader_finds_corruption_and_recovers_its_log() -> TestResult {
    let mut fixture = Fixture::with_settings(57, 3, SAFE)?;
    let leader = fixture.leader()?;
    fixture.await_answers(200)?;
    assert!(fixture.corrupt(leader, LOG));
    fixture.await_answers(200)?;
    finish_repaired(fixture, &[leader], 0)
}

#[test]
fn s_55_a_leader_with_a_corrupt_log_that_a_follower_needs_repairs_it() -> TestResult {
    let mut fixture = Fixture::with_settings(58, 3, SAFE)?;
    let leader = fixture.leader()?;
    let follower = fixture.others(&[leader])[0];
    fixture.kill(follower);
    fixture.await_answers(200)?;
    assert!(fixture.corrupt(leader, LOG));
    fixture.start(follower);
    fixture.await_answers(100)?;
    finish_repaired(fixture, &[leader], 0)
}

#[test]
fn s_55_a_read_with_a_flipped_bit_is_repeated_and_nothing_is_lost() -> TestResult {
    let mut fixture = Fixture::with_settings(59, 3, SAFE)?;
    let leader = fixture.leader()?;
    let follower = fixture.others(&[leader])[0];
    fixture.kill(follower);
    fixture.await_answers(200)?;
    fixture.start(follower);
    fixture.inject_fault(leader, FaultKind::CorruptRead);
    fixture.await_answers(100)?;
    let totals = fixture.finish()?.totals;
    assert_eq!(totals.losses, 0);
    Ok(())
}

#[test]
fn s_55_a_member_with_a_corrupt_log_elects_no_leader_before_it_has_recovered() -> TestResult {
    let mut fixture = Fixture::with_settings(60, 3, SAFE)?;
    let leader = fixture.leader()?;
    let [lagging, corrupt] = fixture.others(&[leader])[..] else { return Ok(()) };
    fixture.kill(lagging);
    fixture.await_answers(200)?;
    let committed = fixture.committed();
    // Only `leader` and `corrupt` have the whole committed log. Now `leader` is down, and the log
    // of `corrupt` gets corrupt.
    fixture.kill(leader);
    fixture.kill(corrupt);
    assert!(fixture.corrupt(corrupt, LOG));
    fixture.start(corrupt);
    fixture.start(lagging);
    fixture.run(10_000)?;
    assert_eq!(fixture.current_leader(), None, "a leader without all committed entries");
    assert_eq!(fixture.committed(), committed);
    fixture.start(leader);
    finish_repaired(fixture, &[corrupt], 0)
}

#[test]
fn s_56_logs_that_are_damaged_in_different_places_repair_each_other() -> TestResult {
    for (seed, members) in [(61, 3), (71, 2), (72, 5)] {
        let mut fixture = killed(seed, members, 0)?;
        for member in 0..members {
            for place in 0..3 {
                // No frame is this long.
                let at = 1_000 + 1_501 * (place * members + member) as u64;
                assert!(fixture.flip_bit(member, LOG, at));
            }
            fixture.start(member);
        }
        finish_repaired(fixture, &Vec::from_iter(0..members), 0)?;
    }
    Ok(())
}

#[test]
fn s_56_a_piece_that_is_gone_everywhere_is_named_and_nothing_is_deleted() -> TestResult {
    for (seed, members) in [(73, 3), (74, 1)] {
        let mut fixture = killed(seed, members, 0)?;
        for member in 0..members {
            assert!(fixture.flip_bit(member, LOG, 5_000));
            fixture.start(member);
        }
        for member in 0..members {
            await_error(&mut fixture, member, "and no member has that piece. Nothing was deleted")?;
        }
        assert_eq!(fixture.current_leader(), None);
        // One copy of the piece is enough.
        fixture.kill(0);
        assert!(fixture.flip_bit(0, LOG, 5_000));
        fixture.start(0);
        finish_repaired(fixture, &Vec::from_iter(1..members), 0)?;
    }
    Ok(())
}

#[test]
fn s_56_a_lost_piece_that_a_snapshot_covers_stops_neither_members_nor_a_new_disk() -> TestResult {
    for (seed, members) in [(75, 3), (76, 1)] {
        let mut fixture = killed(seed, members, 1)?;
        for member in 0..members {
            assert!(fixture.flip_bit(member, LOG, 5_000));
            fixture.start(member);
        }
        await_error(&mut fixture, 0, "no member has that piece. A snapshot covers it")?;
        fixture.await_answers(40)?;
        if members > 1 {
            fixture.kill(0);
            fixture.wipe(0);
            fixture.start(0);
            let committed = fixture.committed();
            assert!(fixture.wait(20_000, |it| it.applied(0) > committed)?, "{}", fixture.errors(0));
        }
        let totals = fixture.finish()?.totals;
        assert_eq!((totals.losses, totals.joins > 0), (0, members > 1));
    }
    Ok(())
}

/// Recording 0 is the log. Recordings 1 and 2 are the first snapshot, 3 and 4 the second one: each
/// has one recording of the service and one of the consensus module.
#[test]
fn s_57_a_member_with_a_corrupt_snapshot_starts_from_it_or_from_an_older_one() -> TestResult {
    for (seed, segment) in [(62, "/archive/3-0.rec"), (63, "/archive/4-0.rec")] {
        let mut fixture = Fixture::with_settings(seed, 3, SAFE)?;
        let leader = fixture.leader()?;
        let member = fixture.others(&[leader])[0];
        for _ in 0..2 {
            fixture.await_answers(40)?;
            fixture.request_snapshot();
            fixture.run(1_000)?;
        }
        fixture.kill(member);
        assert!(fixture.corrupt(member, segment), "no second snapshot");
        fixture.start(member);
        fixture.await_answers(40)?;
        let totals = fixture.finish()?.totals;
        assert_eq!(totals.losses, 0);
        assert!(totals.snapshot_restarts > 0);
    }
    Ok(())
}

/// Recordings 1 and 2 are the only snapshot.
#[test]
fn s_57_a_member_with_only_corrupt_snapshots_starts() -> TestResult {
    let mut fixture = Fixture::with_settings(64, 3, SAFE)?;
    let leader = fixture.leader()?;
    let member = fixture.others(&[leader])[0];
    fixture.await_answers(40)?;
    fixture.request_snapshot();
    fixture.run(1_000)?;
    fixture.kill(member);
    assert!(
        fixture.corrupt(member, "/archive/1-0.rec") && fixture.corrupt(member, "/archive/2-0.rec")
    );
    fixture.start(member);
    let totals = fixture.finish()?.totals;
    assert_eq!(totals.losses, 0);
    Ok(())
}

#[test]
fn s_59_a_misdirected_write_is_found_and_the_log_is_recovered() -> TestResult {
    for seed in 65..68 {
        let mut fixture = Fixture::with_settings(seed, 3, SAFE)?;
        let leader = fixture.leader()?;
        fixture.await_answers(50)?;
        let member = if seed == 65 { leader } else { fixture.others(&[leader])[0] };
        fixture.inject_fault(member, FaultKind::MisdirectedWrite);
        fixture.await_answers(200)?;
        fixture.finish()?;
    }
    Ok(())
}

/// Only these checksums prove a piece for a damaged header. Recordings 1 and 2 are the snapshot.
#[test]
fn the_header_checksums_of_a_snapshot_are_synced_when_its_recording_ends() -> TestResult {
    let mut fixture = Fixture::with_settings(70, 3, SAFE)?;
    fixture.await_answers(40)?;
    fixture.request_snapshot();
    fixture.run(3_000)?;
    let host = fixture.host(0);
    for path in ["/archive/1-0.rec.sum", "/archive/2-0.rec.sum"].map(std::path::Path::new) {
        let written = fixture.world().image(host).files[path].to_vec();
        assert_eq!(fixture.world().durable_bytes(host, path), Some(written));
    }
    Ok(())
}

/// Of two running members, one has a hole just where the log of the other ends. Returns the leader.
fn leader_beside_a_hole(bug: InjectedBug) -> Result<Option<usize>, Failure> {
    let mut fixture = Fixture::with_settings(71, 3, SAFE)?;
    runtime::point::inject_bug(bug.name());
    let leader = fixture.leader()?;
    let others = fixture.others(&[leader]);
    let (lagging, damaged) = (others[0], others[1]);
    fixture.await_answers(10)?;
    fixture.kill(lagging);
    fixture.await_answers(30)?;
    fixture.kill(leader);
    fixture.kill(damaged);
    fixture.start(lagging);
    fixture.run(1_000)?;
    let end = fixture.members()[lagging].append;
    assert!(fixture.flip_bit(damaged, LOG, end.cast_unsigned() + 40));
    fixture.start(damaged);
    fixture.run(5_000)?;
    Ok(fixture.current_leader())
}

#[test]
fn a_member_that_votes_as_if_its_log_ended_at_a_hole_is_found() {
    assert_eq!(leader_beside_a_hole(InjectedBug::None), Ok(None));
    let failure = leader_beside_a_hole(InjectedBug::HoleVotesShort).unwrap_err();
    assert!(failure.description.starts_with("I-4"), "{failure}");
}
