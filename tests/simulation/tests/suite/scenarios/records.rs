//! Scenarios of lost or misplaced files: purged logs, missing votes, directories of other members.
//! Test names begin with the ids that README.md lists: `s_31` is S-31.

use archive_client::SourceLocation;
use coracle_simulation::cluster::fixture::Fixture;
use coracle_simulation::cluster::{Failure, MemberAgent};
use wire::position::Position;

use super::TestResult;

/// Length of a segment of the log, in bytes.
const SEGMENT: i64 = 128 << 10;

/// Purges the segments of a member's log that end at or below the position `to`. The log is
/// recording 0.
fn purge(fixture: &mut Fixture, member: usize, to: i64) -> TestResult {
    let base = to / SEGMENT * SEGMENT;
    let purged =
        fixture.ask_archive(member, move |archive| archive.purge_segments(0, Position(base)))?;
    assert!(purged.is_ok_and(|count| count > 0), "nothing was purged");
    Ok(())
}

/// A cluster whose log is longer than three segments.
fn with_a_long_log(seed: u64) -> Result<Fixture, Failure> {
    let mut fixture = Fixture::with_settings(seed, 3, "snapshots 0\nrate 400\nclients 4")?;
    fixture.leader()?;
    assert!(
        fixture.wait(60_000, |fixture| fixture.committed() > 3 * SEGMENT)?,
        "only {} bytes are committed",
        fixture.committed()
    );
    Ok(fixture)
}

#[test]
fn s_31_a_follower_that_needs_purged_entries_stays_out_and_logs_why() -> TestResult {
    let mut fixture = with_a_long_log(31)?;
    let leader = fixture.leader()?;
    let follower = fixture.others(&[leader])[0];
    let committed_before = fixture.members()[follower].commit;
    assert!(committed_before > 0, "the follower has no entries to lose");
    fixture.kill(follower);
    fixture.wipe(follower);
    fixture.request_snapshot();
    fixture.run(1_000)?;
    let committed = fixture.committed();
    for member in [leader, fixture.others(&[leader, follower])[0]] {
        purge(&mut fixture, member, committed)?;
    }
    fixture.allow_exit(follower);
    fixture.start(follower);
    let answered = fixture.answered();
    fixture.run(8_000)?;
    assert!(fixture.answered() > answered + 100, "the other members do not serve");
    let state = fixture.members()[follower];
    assert!(state.commit == 0, "the follower skipped the purged entries: {state:?}");
    let errors = fixture.errors(follower);
    assert!(errors.contains("position"), "the error log has no reason: {errors:?}");
    Ok(())
}

#[test]
fn s_32_two_of_three_members_that_lost_everything_begin_no_new_log() -> TestResult {
    let mut fixture = with_a_long_log(32)?;
    let leader = fixture.leader()?;
    fixture.await_answers(20)?;
    let wiped = fixture.others(&[leader]);
    for &member in &wiped {
        assert!(
            fixture
                .wait(5_000, |fixture| fixture.members()[member].append >= fixture.committed())?
        );
    }
    wiped.iter().for_each(|&member| fixture.kill(member));
    // Lets the leader commit the entries that these members acknowledged before they were killed.
    fixture.run(1_000)?;
    wiped.iter().for_each(|&member| fixture.wipe(member));
    wiped.iter().for_each(|&member| fixture.start(member));
    let has_leader = fixture.wait(5_000, |fixture| fixture.current_leader().is_some())?;
    assert!(!has_leader, "the wiped members may have had messages that the other member lacks");
    Ok(())
}

/// An operator publishes other streams with the session and stream id of the log, and records them
/// in the archive of a follower. After a restart the follower must still find its log.
#[test]
fn s_44_recordings_of_the_same_session_and_stream_are_told_apart_by_their_ids() -> TestResult {
    let mut fixture = Fixture::new(44, 3)?;
    let leader = fixture.leader()?;
    let victim = fixture.others(&[leader])[0];
    fixture.await_answers(20)?;
    let log = fixture.ask_archive(victim, |archive| archive.list_recording(0))?;
    let log = log.ok().flatten().expect("the log is recorded");
    let channel = format!("aeron:ipc?session-id={}|term-length=64k", log.session_id.0);
    let stream = log.stream_id;
    for round in 0..2 {
        let (channel, mut recording, mut publication, mut passes) =
            (channel.clone(), None, None, 0);
        let started = fixture.run_operator(victim, move |handle, archive| {
            publication.get_or_insert_with(|| handle.add_exclusive_publication(&channel, stream));
            recording.get_or_insert_with(|| {
                archive.start_recording(&channel, stream, SourceLocation::Local, true)
            });
            // After 200 passes of 1 ms the recording has begun.
            passes += 1;
            (passes > 200).then_some(Ok(()))
        })?;
        assert_eq!(started, Ok(()));
        let recording_id = 1 + round;
        let listed =
            fixture.ask_archive(victim, move |archive| archive.list_recording(recording_id))?;
        let listed = listed.ok().flatten().expect("another recording");
        assert_eq!((listed.session_id, listed.stream_id), (log.session_id, stream));
        fixture.kill(victim);
        fixture.start(victim);
        fixture.await_answers(20)?;
    }
    fixture.kill(leader);
    fixture.leader()?;
    fixture.start(leader);
    fixture.finish()?;
    Ok(())
}

#[test]
fn s_50_a_member_with_the_whole_log_restores_it_after_most_disks_ignored_syncs() -> TestResult {
    let mut fixture = Fixture::with_settings(50, 3, "sync all\nsnapshots 0")?;
    let leader = fixture.leader()?;
    fixture.await_answers(20)?;
    // The test simulates disks that ignore all syncs from here on: after the power cut it restores
    // these copies, which lack everything that was written later.
    let victims = fixture.others(&[leader]);
    let copies: Vec<_> = victims.iter().map(|&member| fixture.copy(member)).collect();
    fixture.await_answers(60)?;
    for (&member, copy) in victims.iter().zip(&copies) {
        fixture.cut_power(member);
        fixture.restore(member, copy);
        fixture.start(member);
    }
    assert_eq!(fixture.leader()?, leader);
    fixture.await_answers(20)?;
    fixture.finish()?;
    Ok(())
}

#[test]
fn s_64_the_directory_of_another_member_is_refused() -> TestResult {
    let mut fixture = Fixture::new(64, 3)?;
    let leader = fixture.leader()?;
    let (other, victim) = (fixture.others(&[leader])[0], fixture.others(&[leader])[1]);
    fixture.await_answers(20)?;
    let own = fixture.copy(victim);
    fixture.kill(victim);
    let foreign = fixture.copy(other);
    fixture.restore(victim, &foreign);
    let refused = fixture.try_start(victim)?.unwrap_or_default();
    assert!(refused.contains(&format!("member {other}")), "{refused:?}");
    fixture.restore(victim, &own);
    fixture.start(victim);
    fixture.finish()?;
    Ok(())
}

#[test]
fn s_66_shared_memory_that_was_removed_is_created_again_by_the_next_process() -> TestResult {
    let mut fixture = Fixture::new(66, 3)?;
    let leader = fixture.leader()?;
    fixture.await_answers(20)?;
    for member in [leader, fixture.others(&[leader])[0]] {
        fixture.allow_exit(member);
        fixture.remove_shared_memory(member);
        fixture.run(1_000)?;
        fixture.kill(member);
        fixture.start(member);
        fixture.await_answers(20)?;
    }
    fixture.finish()?;
    Ok(())
}

#[test]
fn s_90_a_leader_whose_archive_hangs_is_replaced() -> TestResult {
    let mut has_run = false;
    for seed in (90..).step_by(1_000).take(8) {
        let mut fixture = Fixture::new(seed, 3)?;
        let leader = fixture.leader()?;
        fixture.await_answers(20)?;
        fixture.allow_exit(leader);
        // `pause_agent` returns false if all agents of the leader run on one thread. Then the test
        // tries another seed.
        if !fixture.pause_agent(leader, MemberAgent::Archive, 20_000) {
            continue;
        }
        has_run = true;
        let answered = fixture.answered();
        fixture.run(15_000)?;
        assert!(fixture.current_leader().is_some_and(|it| it != leader), "no other member leads");
        assert!(fixture.answered() > answered, "no message was answered");
        fixture.kill(leader);
        fixture.start(leader);
        fixture.finish()?;
        break;
    }
    assert!(has_run);
    Ok(())
}

#[test]
fn s_91_a_member_whose_driver_hangs_ends_and_starts_again() -> TestResult {
    let mut has_run = false;
    for seed in (91..).step_by(1_000).take(8) {
        let mut fixture = Fixture::new(seed, 3)?;
        let leader = fixture.leader()?;
        fixture.await_answers(20)?;
        fixture.allow_exit(leader);
        let starts = fixture.start_count(leader);
        // `pause_agent` returns false if all agents of the leader run on one thread. Then the test
        // tries another seed.
        if !fixture.pause_agent(leader, MemberAgent::Driver, 40_000) {
            continue;
        }
        has_run = true;
        let is_over =
            |fixture: &Fixture| fixture.start_count(leader) > starts || !fixture.is_up(leader);
        assert!(fixture.wait(30_000, is_over)?, "the member still runs without a driver");
        fixture.await_answers(20)?;
        fixture.finish()?;
        break;
    }
    assert!(has_run);
    Ok(())
}

#[test]
fn s_93_a_member_without_space_for_its_files_logs_why_and_leaves_no_incomplete_files() -> TestResult
{
    let mut fixture = Fixture::new(93, 3)?;
    let leader = fixture.leader()?;
    let victim = fixture.others(&[leader])[0];
    fixture.await_answers(20)?;
    for fill in [Fixture::fill_disk, Fixture::fill_memory, Fixture::fill_disk] {
        fixture.kill(victim);
        fill(&mut fixture, victim);
        let refused = fixture.try_start(victim)?.expect("the member must refuse to start");
        assert!(refused.contains("/archive") || refused.contains("driver:"), "{refused}");
        fixture.repair(victim);
        // The failed start must have left nothing that prevents this one.
        fixture.start(victim);
        fixture.await_answers(20)?;
    }
    fixture.finish()?;
    Ok(())
}

#[test]
fn s_93_a_member_whose_shared_memory_fills_while_it_starts_waits_for_space() -> TestResult {
    // The start takes about 27 ms. In this time, several parts of the member add streams.
    for start_ms in (1..28).step_by(3) {
        let mut fixture = Fixture::new(193, 3)?;
        let leader = fixture.leader()?;
        let victim = fixture.others(&[leader])[0];
        fixture.request_snapshot();
        fixture.run(1_000)?;
        fixture.kill(victim);
        fixture.start(victim);
        fixture.run(start_ms)?;
        fixture.fill_memory(victim);
        // The fixture reports a violation if the member ends.
        fixture.run(2_500)?;
        fixture.finish()?;
    }
    Ok(())
}

#[test]
fn s_40_the_log_keeps_its_term_length_and_mtu_whichever_member_leads() -> TestResult {
    let settings = "snapshots 0\nlog-channel-of 1 aeron:udp?term-length=128k\n\
                    log-channel-of 2 aeron:udp?term-length=64k|mtu=4096";
    let mut fixture = Fixture::with_settings(40, 3, settings)?;
    let mut leaders = Vec::new();
    for _ in 0..6 {
        let leader = fixture.leader()?;
        leaders.push(leader);
        fixture.await_answers(30)?;
        fixture.kill(leader);
        fixture.leader()?;
        fixture.start(leader);
        fixture.run(1_500)?;
    }
    leaders.sort_unstable();
    leaders.dedup();
    assert!(leaders.len() > 1, "the same member always led");
    fixture.finish()?;
    Ok(())
}

/// The votes are in `node-state.dat`.
#[test]
fn s_08_a_member_without_the_file_with_its_votes_does_not_start() -> TestResult {
    let mut fixture = Fixture::new(8, 3)?;
    let leader = fixture.leader()?;
    let victim = fixture.others(&[leader])[0];
    fixture.await_answers(20)?;
    fixture.kill(victim);
    let whole = fixture.copy(victim);
    assert!(fixture.remove_file(victim, "/cluster/node-state.dat"));
    for _ in 0..2 {
        let refused = fixture.try_start(victim)?.unwrap_or_default();
        assert!(refused.contains("node-state.dat"), "{refused:?}");
    }
    fixture.restore(victim, &whole);
    fixture.start(victim);
    fixture.await_answers(20)?;
    fixture.finish()?;
    Ok(())
}
