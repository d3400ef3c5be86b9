//! Runs clusters of cores under lasting faults. `crate::world::lasting` has the invariants.

#![allow(clippy::print_stdout)] // The figures of a sweep.

use consensus::ProgressRule;

use crate::cluster::{first_seed, seeds};
use crate::world::lasting::{Fault, Run};
use crate::world::node::Dropped;

#[test]
fn a_sound_majority_serves_under_lasting_faults() {
    let (first, count) = (first_seed(), seeds(500));
    let (mut failures, mut faults_on_leader) = (0, 0);
    for seed in first..first + count {
        let mut run = Run::new(seed, None);
        if let Err(violation) = run.run() {
            println!("seed {seed}: {violation}");
            failures += 1;
        }
        faults_on_leader += run.faults_on_leader;
    }
    println!(
        "{count} seeds from {first}: {failures} failed, {faults_on_leader} faults on a leader"
    );
    assert_eq!(failures, 0);
}

#[test]
fn a_candidate_that_no_quorum_hears_does_not_always_stand_first() {
    assert_eq!(Run::new(46_603, None).run(), Ok(()));
}

#[test]
fn a_member_does_not_stand_aside_for_one_that_needs_the_vote_of_a_deaf_member() {
    assert_eq!(Run::new(105_406, None).run(), Ok(()));
}

#[test]
fn a_follower_that_has_recorded_no_more_than_the_leader_does_not_count_as_faster() {
    assert_eq!(Run::new(107_723, None).run(), Ok(()));
}

#[test]
fn a_leader_transfers_for_kept_out_members_although_another_follower_is_slow() {
    assert_eq!(Run::new(100_883, None).run(), Ok(()));
}

#[test]
fn members_elect_a_leader_although_each_sync_takes_longer_than_a_ballot() {
    for (seed, sync_ms) in (0..60).zip([700, 1_500, 3_000].into_iter().cycle()) {
        assert_eq!(Run::new(seed, None).elect_on_slow_disks(sync_ms), Ok(()), "seed {seed}");
    }
}

#[test]
fn a_leader_that_keeps_a_member_out_tries_another_successor() {
    assert_eq!([431_479, 438_211].map(|seed| Run::new(seed, None).run()), [Ok(()), Ok(())]);
}

#[test]
fn a_term_that_a_candidate_has_ended_does_not_double_the_wait_for_followers() {
    assert_eq!(Run::new(441_495, None).run(), Ok(()));
}

#[test]
fn failed_ingress_on_a_busy_machine_leaves_time_for_a_second_sick_leader() {
    assert_eq!(Run::new(447_015, None).run(), Ok(()));
}

#[test]
fn a_member_that_the_log_does_not_reach_does_not_stand_first() {
    assert_eq!(Run::new(517_399, None).run(), Ok(()));
}

#[test]
fn each_rule_of_progress_is_needed() {
    for (rule, fault, invariant) in [
        (ProgressRule::GiveWayForRecording, Fault::HungDisk, "I-36"),
        (ProgressRule::GiveWayForReplication, Fault::Drop(Dropped::LongDatagrams), "I-36"),
        (ProgressRule::GiveWayForService, Fault::SlowService, "I-36"),
        (ProgressRule::GiveWayForSharedMemory, Fault::NoMemory, "I-36"),
        (ProgressRule::GiveWayForIngress, Fault::NoIngress, "I-36"),
        (ProgressRule::GiveWayForState, Fault::OtherState, "I-39"),
        (ProgressRule::StandAside, Fault::Drop(Dropped::LongDatagrams), "I-36"),
        (ProgressRule::LimitVeto, Fault::OneNeighbour, "I-36"),
        (ProgressRule::CompareWithOthers, Fault::LongStep, "I-37"),
        (ProgressRule::EndBackoff, Fault::LateFollowers, "I-36"),
        (ProgressRule::TransferForKeptOut, Fault::CutLinks, "a sound member is kept out"),
    ] {
        let run = |seed, rule| Run::new(seed, rule).run_faults(&[fault]);
        let fails = |&seed: &u64| run(seed, Some(rule)).is_err_and(|it| it.starts_with(invariant));
        let seed = (0..300).find(fails).unwrap_or_else(|| panic!("{rule:?} is not found"));
        assert_eq!(run(seed, None), Ok(()), "seed {seed} fails with {rule:?} too");
    }
}
