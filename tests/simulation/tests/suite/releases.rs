//! Releases of the shop in a cluster without other faults: docs/internals/faults.md, "Releases".
//! `cargo xtask check known-bugs` shows that the checks fail without each rule.

#![allow(clippy::unwrap_used)]

use coracle_simulation::cluster::{Failure, InjectedBug, Outcome, Totals, run_scenario};

/// Runs events, each of which is a time, a kind and a number. The number decides the details.
fn run(events: &[(u64, &str, u64)], bug: InjectedBug) -> Result<Outcome, Failure> {
    let settings = "seed 7\nmembers 3\nlisted all\nhostile no\nvoters no\npoints none\nsync data
                    client-hosts 1\nclients 1\nrate 8\nsnapshots 6000\nshop yes\ncopy standby
                    queries yes";
    let end = events.last().unwrap().0 + 6_000;
    let events = events.iter().map(|(at, kind, number)| format!("at {at} {kind} {number}\n"));
    run_scenario(
        &format!("{settings}\nend {end}\n{}", events.collect::<String>()).parse().unwrap(),
        bug,
    )
}

/// Eight releases of one kind.
fn releases(kind: &str) -> Vec<(u64, &str, u64)> {
    (0..8).map(|number| (2_000 + 7_000 * number, kind, number)).collect()
}

fn totals(events: &[(u64, &str, u64)]) -> Totals {
    run(events, InjectedBug::None).unwrap_or_else(|failure| panic!("{failure}")).totals
}

#[test]
fn a_new_build_ends_no_member() {
    let totals = totals(&releases("new-build"));
    assert!(totals.wrong_exits == 0 && totals.shop_answers > 200, "{totals:?}");
}

#[test]
fn a_careless_member_ends_alone_and_decides_nothing() {
    let totals = totals(&releases("careless-member"));
    assert!(totals.wrong_exits > 0 && totals.careless_futures == 0, "{totals:?}");
}

#[test]
fn a_careless_majority_decides_only_what_no_caller_has_seen() {
    assert!(totals(&releases("careless-majority")).careless_futures > 0);
}

#[test]
fn the_earlier_program_finds_everything_after_a_careless_restart() {
    assert!(totals(&releases("careless-restart")).withdrawn_releases > 0);
}

#[test]
fn only_a_sound_migration_takes_place() {
    let totals = totals(&releases("migration"));
    assert!(totals.migrations == 1 && totals.withdrawn_releases > 0, "{totals:?}");
}

#[test]
fn a_snapshot_with_a_row_that_it_cannot_restore_does_not_count() {
    let events = [(9_000, "fragile-row", 0), (9_500, "fragile-row", 1), (10_500, "fragile-row", 2)];
    assert!(totals(&events).shop_loads > 0);
}

#[test]
fn a_member_that_panics_alone_ends_and_its_caller_gets_the_answer_of_the_others() {
    let totals = totals(&releases("lone-panic"));
    assert!(totals.wrong_exits > 0 && totals.careless_futures == 0, "{totals:?}");
}

#[test]
fn a_repaired_build_replays_to_the_state_in_which_the_commands_have_failed() {
    let events = |number| [(5_000, "repaired-build", number)];
    assert!((0..4).all(|number| totals(&events(number)).failed_commands > 0));
}

#[test]
fn a_slow_query_runs_once() {
    let events: Vec<_> = (0..5).map(|it| (2_500 + 2_500 * it, "slow-query", it)).collect();
    let totals = totals(&events);
    assert_eq!((totals.slow_queries, totals.slow_query_runs), (5, 5));
    assert!(run(&events, InjectedBug::SlowQueryRepeated).unwrap().totals.slow_query_runs > 5);
}
