//! Switches off one rule of the consensus core at a time, and expects that a simulated cluster then
//! violates an invariant. docs/internals/election.md explains rules such as P1 or H4, and
//! docs/internals/invariants.md the invariants I-1 to I-28.

#![allow(clippy::unwrap_used)] // Helpers of tests.

use crate::world::{run_with_corruption, run_with_faults};
use consensus::Rules;

type Switch = (&'static str, fn(&mut Rules));

/// A short name for each rule, and how to switch it off. The last two rules have no id.
/// Rules that these seeds rarely need are left to docs/internals/model-check.md and to the tests of
/// single cores.
const SWITCHES: [Switch; 11] = [
    ("p1", |rules| rules.p1_persist_before_vote = false),
    ("l1", |rules| rules.l1_record_term_on_entry = false),
    ("l2", |rules| rules.l2_count_own_term_only = false),
    ("l3", |rules| rules.l3_readiness_of_recorded_term = false),
    ("l4", |rules| rules.l4_step_down = false),
    ("f3", |rules| rules.f3_term_before_append_position = false),
    ("h1", |rules| rules.h1_silent_after_loss = false),
    ("h2", |rules| rules.h2_whole_before_regained = false),
    ("h3", |rules| rules.h3_loss_before_cut = false),
    ("commit", |rules| rules.commit_within_recorded = false),
    ("vote", |rules| rules.vote_saved = false),
];

/// Runs up to `count` seeds without this rule. Returns the first one with a violation, and the text
/// of the violation. The rules H1 to H4 matter only if logs become corrupt, so logs become corrupt
/// in the runs for these rules, and in no others.
fn find((name, switch): Switch, members: usize, count: u64) -> Option<(u64, String)> {
    let mut rules = Rules::default();
    switch(&mut rules);
    let simulate = if name.starts_with('h') { run_with_corruption } else { run_with_faults };
    (0..count).find_map(|seed| {
        let (_, violation) = simulate(seed, members, rules, 4_000);
        violation.map(|text| (seed, text))
    })
}

/// Returns the text of the first violation without this rule. Panics if `count` seeds show none.
fn must_find(name: &str, count: u64) -> String {
    let switch = SWITCHES.iter().find(|(known, _)| *known == name).unwrap();
    find(*switch, 3, count).unwrap_or_else(|| panic!("{name} was not found")).1
}

#[test]
fn a_vote_that_is_not_saved_is_found() {
    assert!(must_find("vote", 10).contains("on disk"));
    assert!(must_find("p1", 10).contains("on disk"));
}

#[test]
fn a_commit_beyond_the_recording_is_found() {
    assert!(must_find("commit", 10).contains("entries recorded"));
}

#[test]
fn counting_reports_of_other_terms_is_found() {
    assert!(must_find("l2", 40).contains("I-5"));
}

#[test]
fn a_leader_that_never_steps_down_is_found() {
    assert!(must_find("l4", 40).contains("I-20"));
}

#[test]
fn a_leader_that_serves_before_its_term_is_on_a_quorum_is_found() {
    assert!(must_find("l3", 40).contains("serves in term"));
}

#[test]
fn a_leader_that_records_its_term_late_is_found() {
    must_find("l1", 40);
}

#[test]
fn an_acknowledgement_before_the_record_of_the_term_is_found() {
    assert!(must_find("f3", 40).contains("serves in term"));
}

#[test]
fn a_vote_after_a_loss_is_found() {
    must_find("h1", 40);
}

#[test]
fn a_loss_that_ends_before_the_recovery_is_found() {
    must_find("h2", 40);
}

#[test]
fn a_loss_that_is_not_on_disk_before_the_truncation_is_found() {
    must_find("h3", 40);
}
