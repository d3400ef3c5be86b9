//! Checks the invariants of simulated clusters under fault injection. `crate::world::check` has the
//! invariants.

#![allow(clippy::unwrap_used, clippy::print_stdout)] // Helpers of tests.

use crate::world::check::{Check, Totals};
use crate::world::{
    Faults, World, run_with_corruption, run_with_damage, run_with_faults, run_with_replaced_disks,
    run_with_slow_loads,
};
use consensus::Rules;

/// Number of seeds for each test: `default`, or the value of the environment variable
/// `CONSENSUS_SEEDS`. For a longer run: `CONSENSUS_SEEDS=5000 cargo test -p coracle-consensus`.
pub(crate) fn seeds(default: u64) -> u64 {
    std::env::var("CONSENSUS_SEEDS").ok().and_then(|text| text.parse().ok()).unwrap_or(default)
}

/// 0, or the value of the environment variable `CONSENSUS_FIRST`.
pub(crate) fn first_seed() -> u64 {
    std::env::var("CONSENSUS_FIRST").ok().and_then(|text| text.parse().ok()).unwrap_or(0)
}

/// Arguments: seed, number of members, rules, number of steps with faults. Also returns the
/// violation, if there is one.
type Simulation = fn(u64, usize, Rules, u64) -> (Check, Option<String>);

/// Runs a simulation with `count` consecutive seeds. The first seed is 0, or the value of the
/// environment variable `CONSENSUS_FIRST`. Panics at a violation. Returns how often each kind of
/// event occurred.
fn run(members: usize, count: u64, simulate: Simulation) -> Totals {
    let mut totals = Totals::default();
    let first = first_seed();
    for seed in first..first + count {
        let result = std::panic::catch_unwind(|| simulate(seed, members, Rules::default(), 3_000));
        let (check, violation) =
            result.unwrap_or_else(|_| panic!("{members} members, seed {seed}: an assertion fails"));
        assert!(violation.is_none(), "{members} members, seed {seed}: {}", violation.unwrap());
        totals.merge(&check.totals);
    }
    println!("{members} members, {count} seeds: {totals:?}");
    totals
}

#[test]
fn three_members_keep_the_invariants_under_faults() {
    let totals = run(3, seeds(30), run_with_faults);
    assert!(totals.truncations > 0 && totals.replications > 0 && totals.catchups > 0);
    assert!(totals.snapshots > 0 && totals.snapshot_restarts > 0 && totals.committed > 1_000);
}

#[test]
fn five_members_keep_the_invariants_under_faults() {
    let totals = run(5, seeds(15), run_with_faults);
    assert!(totals.truncations > 0 && totals.replications > 0 && totals.catchups > 0);
}

#[test]
fn three_members_with_corrupt_logs_keep_the_invariants() {
    let totals = run(3, seeds(30), run_with_corruption);
    assert!(totals.losses > 30 && totals.regains > 30, "{totals:?}");
}

#[test]
fn five_members_with_corrupt_logs_keep_the_invariants() {
    let totals = run(5, seeds(15), run_with_corruption);
    assert!(totals.losses > 15 && totals.regains > 15, "{totals:?}");
}

#[test]
fn members_with_holes_in_all_logs_keep_the_invariants() {
    for (members, count) in [(3, 30), (5, 15)] {
        let simulate: Simulation =
            |seed, members, _, steps| run_with_damage(seed, members, None, steps);
        let totals = run(members, seeds(count), simulate);
        assert!(totals.repaired > 10 * count && totals.truncations > 0, "{totals:?}");
    }
}

#[test]
fn three_members_with_replaced_disks_keep_the_invariants() {
    let totals = run(3, seeds(30), run_with_replaced_disks);
    assert!(totals.replaced > 30, "{totals:?}");
}

#[test]
fn five_members_with_replaced_disks_keep_the_invariants() {
    let totals = run(5, seeds(15), run_with_replaced_disks);
    assert!(totals.replaced > 15, "{totals:?}");
}

/// At these seeds, an older message of the leader arrives between its new term and the commit.
#[test]
fn a_follower_settles_the_membership_of_its_term_despite_a_delayed_message() {
    for (seed, members) in [(600_585, 3), (600_115, 5)] {
        assert_eq!(run_with_replaced_disks(seed, members, Rules::default(), 3_000).1, None);
    }
}

/// A member that was cut off has proposed an old directory. Then two more disks were replaced.
#[test]
fn a_failed_candidate_drops_a_proposal_for_which_the_others_would_wait() {
    assert_eq!(run_with_replaced_disks(602_506, 5, Rules::default(), 3_000).1, None);
}

/// The proposer of a later term loses its disk, so only a settlement can end its proposal.
#[test]
fn a_settlement_ends_each_known_proposal_with_a_replaced_directory() {
    assert_eq!(run_with_replaced_disks(804_229, 5, Rules::default(), 3_000).1, None);
}

#[test]
fn members_that_elect_while_their_services_load_keep_the_invariants() {
    for (members, count) in [(3, 80), (5, 40)] {
        let totals = run(members, seeds(count), run_with_slow_loads);
        assert!(totals.steps_recording_only > 10 * count, "{totals:?}");
    }
}

#[test]
fn two_members_that_vote_for_each_other_do_not_refuse_each_leader_of_the_others() {
    assert_eq!(run_with_corruption(179_921_736_201_692, 5, Rules::default(), 3_000).1, None);
    assert_eq!(run_with_slow_loads(179_921_736_200_159, 5, Rules::default(), 3_000).1, None);
}

#[test]
fn a_cluster_without_faults_elects_once_and_serves() {
    let mut world = World::new(7, 3, Rules::default());
    world.workload = true;
    world.run_steps(4_000);
    assert_eq!(world.check.violation, None);
    let elections: u64 = world
        .nodes
        .iter()
        .map(|node| node.core.as_ref().unwrap().status().counters.elections)
        .sum();
    assert_eq!(elections, 3, "one per member");
    assert!(world.check.committed.len() > 500);
}

#[test]
fn a_single_member_leads_alone() {
    let mut world = World::new(7, 1, Rules::default());
    world.run_steps(2_000);
    assert_eq!(world.check.violation, None);
    assert!(world.check.committed.len() > 100);
    world.crash(0);
    world.heal();
    world.must_converge(2_000);
    assert_eq!(world.check.violation, None);
}

#[test]
fn all_members_restarted_with_a_log_elect_commit_and_serve() {
    let mut world = World::new(11, 3, Rules::default());
    world.run_steps(2_000);
    for index in 0..3 {
        world.crash(index);
    }
    world.heal();
    world.must_converge(2_000);
    assert_eq!(world.check.violation, None);
}

/// Compares the changes of the election state in many runs with faults to the list in
/// `data/transitions.txt`. If a new change is correct, add it there. Remove a listed change only if
/// the code can no longer make it. The environment variable `CONSENSUS_TRANSITIONS` names a file to
/// which the test writes the changes that occurred.
#[test]
fn elections_change_states_only_as_reviewed() {
    let mut occurred = std::collections::BTreeSet::new();
    let reviewed = include_str!("data/transitions.txt");
    // Runs until all listed changes have occurred, and at least 200 times to find new ones.
    for seed in 0..800 {
        if seed >= 200 && occurred.len() >= reviewed.lines().count() {
            break;
        }
        let mut world = World::new(seed, 3, Rules::default());
        world.faults = Faults::harsh(&mut world.dice);
        world.run_steps(3_000);
        occurred.append(&mut world.transitions);
    }
    let table: String = occurred.iter().map(|(from, to)| format!("{from:?} -> {to:?}\n")).collect();
    if let Ok(path) = std::env::var("CONSENSUS_TRANSITIONS") {
        std::fs::write(path, &table).unwrap();
    }
    assert_eq!(table, reviewed);
}
