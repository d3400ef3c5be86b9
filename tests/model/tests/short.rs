//! A short model check that takes a few seconds. `cargo xtask check model` runs the full one.
//!
//! `Setup::new(2, 1)` has two leadership terms and one log entry. Several tests switch off a rule
//! such as V1, to show that the search then finds a violation. docs/internals/election.md explains
//! the rules.

#![allow(clippy::unwrap_used)] // Helpers of tests.

use std::time::Duration;

use consensus::{LeadershipTermId, TermRecord};
use coracle_model::hash::Renaming;
use coracle_model::member::MemberState;
use coracle_model::mutation;
use coracle_model::node::{Disk, Node};
use coracle_model::search::{Limits, Report, Search, Verdict};
use coracle_model::setup::Setup;
use coracle_model::walk::{WalkRange, walk};
use wire::position::Position;

const LIMITS: Limits = Limits { states: 1_000_000, bytes: 1 << 30, time: Duration::from_secs(600) };

/// Searches without a clock, so the limit of time has no effect.
fn run(setup: Setup) -> (Search, Report) {
    let mut search = Search::new(setup);
    let report = search.run(LIMITS, || Duration::ZERO, |_| {});
    (search, report)
}

/// The description of the violation that a search must find.
fn violation(setup: Setup) -> String {
    match run(setup).1.verdict {
        Verdict::Violated { text, .. } => text,
        verdict => panic!("{verdict:?}"),
    }
}

#[test]
fn a_search_of_two_terms_and_one_entry_finds_no_violation_and_no_stuck_state() {
    let (search, report) = run(Setup::new(2, 1));
    assert_eq!(report.verdict, Verdict::Exhausted);
    assert!(report.states > 5_000, "{}", report.states);
    // From each of 20 states there are four checks: with all members alive, and with each of the
    // three dead.
    let liveness = search.liveness(20);
    assert!(liveness.checks >= 80 && liveness.stuck.is_none(), "{:?}", liveness.stuck);
}

#[test]
fn a_search_without_symmetry_finds_the_same_states() {
    let count = run(Setup::new(1, 2)).1.states;
    let (mut search, report) = run(Setup { is_symmetric: false, ..Setup::new(1, 2) });
    let states: Vec<_> = (0..search.len()).map(|index| search.state(index)).collect();
    let canonical_hashes: std::collections::BTreeSet<u128> =
        states.iter().map(|state| search.world.canonical(state)).collect();
    // Three members can be renamed in six ways. This gives fewer than six times as many states,
    // because some renamings do not change a state.
    assert!(report.states > 3 * count, "{} of {count}", report.states);
    assert_eq!(canonical_hashes.len(), count);
}

#[test]
fn members_with_equal_digests_react_alike() {
    for setup in [Setup::new(2, 1), Setup { is_coarse: false, ..Setup::new(1, 1) }] {
        let (search, report) = run(Setup { kept_per_digest: 3, ..setup });
        assert_eq!(report.verdict, Verdict::Exhausted);
        assert!(search.world.comparisons() > 5_000, "{}", search.world.comparisons());
    }
}

/// Within these bounds, some candidates ask for votes at once, and others only after a wait. Some
/// leaders replay their log to a follower, and others do not. Such members react differently, so
/// the check fails if their digests are equal.
#[test]
fn members_with_equal_digests_react_alike_in_fine_steps_of_two_terms() {
    let setup =
        Setup { is_coarse: false, has_crashes: false, kept_per_digest: 40, ..Setup::new(2, 1) };
    let mut search = Search::new(setup);
    let report = search.run(Limits { states: 50_000, ..LIMITS }, || Duration::ZERO, |_| {});
    assert_eq!(report.verdict, Verdict::Stopped);
    assert!(search.world.comparisons() > 50_000, "{}", search.world.comparisons());
}

#[test]
fn followers_commit_what_their_leader_has_only_written() {
    let setup = Setup { is_coarse: false, has_crashes: false, ..Setup::new(1, 2) };
    let (search, report) = run(setup);
    assert_eq!(report.verdict, Verdict::Exhausted);
    let is_ahead = |it: &MemberState| it.commit_position > it.node.disk.log.len();
    let mut states = (0..search.len()).map(|index| search.state(index));
    assert!(states.any(|state| (0..3).any(|it| is_ahead(search.world.member(&state, it)))));
    assert!(violation(setup.without("commit").unwrap()).contains("commits"));
}

#[test]
fn the_check_fails_without_the_promise_to_a_candidate() {
    let setup = Setup::new(2, 1).without("v1").unwrap();
    assert!(violation(setup).contains("which the leader of term 1 lacks"));
}

#[test]
fn the_check_fails_if_a_leader_counts_reports_of_other_terms() {
    let setup = Setup::new(2, 1).without("l2").unwrap();
    assert!(violation(setup).contains("which is on 1 disks"));
}

#[test]
fn the_check_fails_if_a_leader_serves_before_a_quorum_has_recorded_its_term() {
    let setup = Setup::new(2, 1).without("l3").unwrap();
    assert!(violation(setup).contains("member 0 leads in term 0, whose record is on 1 disks"));
}

#[test]
fn the_check_fails_if_a_vote_is_sent_before_it_is_on_disk() {
    let setup = Setup::new(2, 1).without("p1").unwrap();
    assert!(violation(setup).contains("P1"));
}

#[test]
fn a_corrupt_recording_is_recovered_without_loss_of_committed_entries() {
    let (search, report) = run(Setup { corruptions: 1, ..Setup::new(2, 1) });
    assert_eq!(report.verdict, Verdict::Exhausted);
    assert!(report.states > 20_000, "{}", report.states);
    // There are fewer checks here, because a member that lost entries does not vote.
    let liveness = search.liveness(40);
    assert!(liveness.checks >= 60 && liveness.stuck.is_none(), "{:?}", liveness.stuck);
}

#[test]
fn a_start_from_an_older_copy_loses_nothing_because_the_member_does_not_vote() {
    let with_copy = |setup| Setup { older_copies: 1, ..setup };
    assert_eq!(run(with_copy(Setup::new(2, 1))).1.verdict, Verdict::Exhausted);
    assert!(violation(with_copy(Setup::new(2, 1).without("h1").unwrap())).contains("lacks some"));
}

#[test]
fn the_check_fails_without_each_of_the_rules_for_losses() {
    let without = |rule| Setup { corruptions: 1, ..Setup::new(2, 1).without(rule).unwrap() };
    assert!(violation(without("h1")).contains("lacks some of"));
    assert!(violation(without("h2")).contains("commits 1 entries"));
    assert!(violation(without("h3")).contains("committed entry 0 is on 1 disks"));
}

#[test]
fn damaged_entries_are_repaired_and_no_intact_committed_entry_is_deleted() {
    let everywhere = Setup { damages: 3, has_crashes: false, ..Setup::new(1, 2) };
    let slow = Setup { damages: 1, has_slow_pieces: true, has_give_ups: true, ..Setup::new(1, 2) };
    for setup in [everywhere, slow, Setup { damages: 1, has_crashes: false, ..Setup::new(2, 1) }] {
        let (search, report) = run(setup);
        assert_eq!(report.verdict, Verdict::Exhausted);
        assert!(report.states > 10_000, "{}", report.states);
        // No check is made if an entry that may be committed is damaged on all living members.
        let liveness = search.liveness(30);
        assert!(liveness.checks >= 40 && liveness.stuck.is_none(), "{liveness:?}");
    }
}

#[test]
fn a_single_member_with_damage_neither_stops_nor_deletes() {
    let (_, report) =
        run(Setup { members: 1, damages: 2, has_snapshots: true, ..Setup::new(3, 3) });
    assert_eq!(report.verdict, Verdict::Exhausted);
    assert!(report.states > 100, "{}", report.states);
}

#[test]
fn the_check_fails_without_each_of_the_rules_for_holes() {
    let without = |rule, damages, terms, entries| {
        let setup = Setup { damages, has_give_ups: rule == "r6", ..Setup::new(terms, entries) };
        violation(Setup { has_slow_pieces: rule == "reread", ..setup.without(rule).unwrap() })
    };
    assert!(without("r1", 1, 1, 2).contains("deletes committed entry 1"));
    assert!(without("r2", 1, 2, 1).contains("lacks some of"));
    assert!(without("r3", 1, 2, 1).contains("leads although it cannot read"));
    assert!(without("r4", 1, 1, 1).contains("acknowledges entry 0"));
    assert!(without("r5", 1, 2, 1).contains("repairs entry 0 of term 0 with one of term 1"));
    assert!(without("r6", 2, 1, 2).contains("deletes committed entry 1"));
    assert!(without("reread", 0, 2, 1).contains("gives entry 0 as one of term 0"));
}

fn with_lists(lists: &str, members: usize, setup: Setup) -> Setup {
    Setup { members, lists: lists.parse().unwrap(), ..setup }
}

#[test]
fn members_join_and_leave_without_loss_of_committed_entries() {
    for lists in ["0,01,1", "01,0"] {
        let (search, report) = run(with_lists(lists, 2, Setup::new(2, 2)));
        assert_eq!(report.verdict, Verdict::Exhausted);
        let states: Vec<_> = (0..search.len()).map(|index| search.state(index)).collect();
        let world = &search.world;
        let voter_counts: std::collections::BTreeSet<usize> = (states.iter())
            .flat_map(|state| [0, 1].map(|member| world.member(state, member)))
            .filter(|member| member.leads && member.commit_position > 0)
            .map(|member| member.node.core.status().voters.len())
            .collect();
        assert_eq!(voter_counts, [1, 2].into());
    }
}

#[test]
fn the_check_fails_if_a_change_of_members_needs_no_old_majority() {
    let setup = with_lists("0,01,1", 2, Setup::new(2, 1).without("known").unwrap());
    let text = violation(setup);
    assert!(text.contains("lead") || text.contains("led"), "{text}");
}

#[test]
fn a_sound_quorum_serves_under_each_lasting_fault_also_beside_a_member_like_aerons() {
    let (search, _) = run(Setup::new(1, 2));
    let liveness = search.liveness_with_stalls(4);
    assert!(liveness.checks >= 160 && liveness.stuck.is_none(), "{:?}", liveness.stuck);
}

#[test]
fn the_liveness_check_fails_without_each_rule_for_stalled_leaders() {
    for rule in ["stall", "state", "aside"] {
        let setup = Setup::new(1, 2).without(rule).unwrap();
        let liveness = run(setup).0.liveness_under(&mutation::conditions_for(&setup), 200);
        assert!(liveness.stuck.is_some(), "{rule}");
    }
}

#[test]
fn random_walks_with_five_members_find_no_violation() {
    let setup = Setup { members: 5, ..Setup::new(5, 3) };
    let walks = walk(setup, WalkRange { first: 0, count: 6, steps: 30 }, || false);
    assert!(walks.violation.is_none(), "{:?}", walks.violation);
    assert!(walks.steps > 40, "{}", walks.steps);
}

/// A core that has a record of term 1 keeps that term when it drops term 2. Without the record it
/// drops both.
#[test]
fn cores_with_and_without_the_record_of_a_term_have_different_digests() {
    let setup = Setup::new(3, 0);
    let terms = |ids: &[i64]| -> Vec<TermRecord> {
        let record = |id: &i64| TermRecord { term: LeadershipTermId(*id), base: Position(0) };
        ids.iter().map(record).collect()
    };
    let hash = |known: &[i64]| {
        let disk = Disk { terms: terms(known), candidate_term: 2, ..Disk::default() };
        let mut node = Node::start(&setup, 0, false, disk);
        // The disks become equal, so that only the cores differ.
        node.disk.terms = terms(&[0, 1, 2]);
        MemberState::hash(&node, false, &Renaming::all(3)[0])
    };
    assert_eq!(hash(&[0, 2]), hash(&[0, 2]));
    assert_ne!(hash(&[0, 2]), hash(&[0, 1, 2]));
}
