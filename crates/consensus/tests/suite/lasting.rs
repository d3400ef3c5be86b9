//! Runs clusters of cores under lasting faults. `crate::world::lasting` has the invariants.

#![allow(clippy::print_stdout)] // The figures of a sweep.

use consensus::ProgressRule;

use crate::cluster::{first_seed, seeds};
use crate::world::lasting::{Fault, LATE, Outage, Run};
use crate::world::node::Dropped;

fn print_figures(name: &str, outages: &[&Outage]) {
    let mut waits: Vec<_> = outages.iter().map(|it| it.wait_ms).collect();
    waits.sort_unstable();
    let [median, p99, worst] = [50, 99, 100].map(|it| waits[(waits.len() * it).div_ceil(100) - 1]);
    let elections = || outages.iter().map(|it| it.elections);
    let (count, sum, most) = (waits.len(), elections().sum::<usize>(), elections().max().unwrap());
    println!("{name:20} {count:6} {median:9} {p99:7} {worst:8} {sum:9} {most:7}");
}

#[test]
fn a_sound_majority_serves_under_lasting_faults() {
    let (first, count) = (first_seed(), seeds(500));
    let (mut verdicts, mut outages) = (Vec::new(), Vec::new());
    for seed in first..first + count {
        let mut run = Run::new(seed, None);
        verdicts.extend(run.run().inspect_err(|it| println!("seed {seed}: {it}")).err());
        // A fault that would hit a member without reports is left out.
        outages.extend(run.outages.into_iter().filter(|it| it.wait_ms > 0));
    }
    println!("fault                 count median ms  p99 ms worst ms elections at most");
    for fault in Fault::all() {
        let of_kind: Vec<_> = outages.iter().filter(|it| it.fault == fault).collect();
        if !of_kind.is_empty() {
            print_figures(&format!("{fault:?}"), &of_kind);
        }
    }
    let is_sick = |it: &&Outage| !Fault::WITHOUT_SICK_MEMBER.contains(&it.fault);
    print_figures("with a sick member", &outages.iter().filter(is_sick).collect::<Vec<_>>());
    print_figures("all", &outages.iter().collect::<Vec<_>>());
    let late = verdicts.iter().filter(|it| it.starts_with(LATE)).count();
    println!("{count} seeds from {first}: {} failed, {late} late", verdicts.len() - late);
    assert_eq!(verdicts.len(), late);
    assert!(late as u64 <= count.div_ceil(100), "more than one seed in a hundred is late");
}

#[test]
fn a_candidate_that_no_quorum_hears_does_not_always_stand_first() {
    assert_eq!(Run::new(46_603, None).run(), Ok(()));
}

#[test]
fn members_elect_a_leader_although_each_sync_takes_longer_than_a_ballot() {
    for (seed, sync_ms) in (0..60).zip([700, 1_500, 3_000].into_iter().cycle()) {
        assert_eq!(Run::new(seed, None).elect_on_slow_disks(sync_ms), Ok(()), "seed {seed}");
    }
}

#[test]
fn each_rule_of_progress_is_needed() {
    for (rule, fault, invariant) in [
        (ProgressRule::GiveWay, Fault::HungDisk, "I-36"),
        (ProgressRule::GiveWayForState, Fault::OtherState, "I-39"),
        (ProgressRule::StandAside, Fault::Drop(Dropped::LongDatagrams), "I-36"),
        (ProgressRule::LimitVeto, Fault::OneNeighbour, "I-36"),
        (ProgressRule::StayAmongEquals, Fault::AllDisksSlow, "I-37"),
        (ProgressRule::EndBackoff, Fault::LateFollowers, "I-36"),
    ] {
        let run = |seed, rule| Run::new(seed, rule).run_faults(&[fault]);
        let fails = |&seed: &u64| run(seed, Some(rule)).is_err_and(|it| it.starts_with(invariant));
        let seed = (0..300).find(fails).unwrap_or_else(|| panic!("{rule:?} is not found"));
        assert_eq!(run(seed, None), Ok(()), "seed {seed} fails with {rule:?} too");
    }
}
