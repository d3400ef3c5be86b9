//! Runs the simulation test of clusters with a few seeds: it passes, is deterministic, and finds
//! injected bugs. Ids such as I-12 name invariants that docs/internals/invariants.md lists.

#![allow(clippy::unwrap_used)]

use coracle_simulation::cluster::{
    FaultKind, InjectedBug, Scenario, Totals, run, run_restarting_all, run_scenario,
};

/// At least three members restart three times, and each time the cluster needs a new leader.
/// Clients get 100 answers before each of the three restarts, and 100 after the last one.
#[test]
fn all_members_restarted_with_a_log_elect_commit_and_serve() {
    for seed in 1..=2 {
        match run_restarting_all(seed, 3) {
            Ok(outcome) => {
                let Totals { leaders, acknowledged, restarts, .. } = outcome.totals;
                assert_eq!(outcome.fault_count(FaultKind::Outage), 3);
                assert!(
                    leaders >= 4 && restarts >= 9 && acknowledged >= 400,
                    "{leaders} leaders, {restarts} restarts, {acknowledged} answers"
                );
            }
            Err(failure) => panic!("{failure}"),
        }
    }
}

#[test]
fn no_acknowledged_message_is_lost_and_none_is_executed_twice() {
    let mut totals = Totals::default();
    for seed in 1..=2 {
        match run(seed, InjectedBug::None) {
            Ok(outcome) => totals += outcome.totals,
            Err(failure) => panic!("{failure}"),
        }
    }
    // More than 200 answers and 2 leaders per seed on average: with fewer, the test would hardly
    // test anything.
    assert!(totals.acknowledged > 2 * 200 && totals.leaders > 2 * 2);
}

#[test]
fn members_come_and_go_under_faults_without_a_lost_message() {
    let mut totals = Totals::default();
    for seed in 1..=2 {
        let scenario = Scenario::draw(seed).with_resizes().shortened(20, &[]);
        match run_scenario(&scenario, InjectedBug::None) {
            Ok(outcome) => totals += outcome.totals,
            Err(failure) => panic!("{failure}"),
        }
    }
    assert!(totals.member_changes >= 2 * 3, "{}", totals.member_changes);
}

#[test]
#[ignore = "slow: `.ci/slow scenarios` runs it"]
fn each_scenario_that_has_failed_once_passes() {
    let files = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/failures")).unwrap();
    let paths: Vec<_> = files.map(|file| file.unwrap().path()).collect();
    assert!(!paths.is_empty());
    for path in paths {
        let scenario = std::fs::read_to_string(&path).unwrap().parse().unwrap();
        if let Err(failure) = run_scenario(&scenario, InjectedBug::None) {
            panic!("{}: {}", path.display(), failure.description);
        }
    }
}

#[test]
fn two_runs_of_a_seed_are_equal() {
    assert_eq!(run(3, InjectedBug::None), run(3, InjectedBug::None));
}

/// Runs seeds with an injected bug until one fails, but at most 40. Returns the violation, which
/// begins with the id of the invariant; empty if no seed fails.
///
/// Most seeds do not find a given bug, so each test begins shortly before a seed that does.
fn first_violation(bug: InjectedBug, first_seed: u64) -> String {
    let first_failure = (first_seed..first_seed + 40).find_map(|seed| run(seed, bug).err());
    first_failure.map(|failure| failure.description).unwrap_or_default()
}

/// Like [`first_violation`], with a scenario in which a rare bug shows often.
fn first_violation_in(scenario: &str, bug: InjectedBug, first_seed: u64) -> String {
    let failure = (first_seed..first_seed + 40).find_map(|seed| {
        let text = format!("seed {seed}\nlisted all\nhostile no\n{scenario}");
        run_scenario(&text.parse::<Scenario>().unwrap(), bug).err()
    });
    failure.map(|failure| failure.description).unwrap_or_default()
}

/// A member that forgets its vote may vote for two candidates in a term (I-12). Then the term may
/// have two leaders (I-1).
#[test]
#[ignore = "slow: `.ci/slow scenarios` runs it"]
fn a_vote_that_is_not_saved_is_found() {
    let faults = (1..=40).map(|number| {
        let kind = ["mend", "chain", "mend", "outage"][number % 4];
        format!("at {} {kind} {number}\n", 1_500 + 700 * number)
    });
    let settings = "members 5\nvoters yes\nrate 8\nclients 1\nclient-hosts 1\npoints none
                    snapshots 0\nend 30000\n";
    let scenario = settings.to_string() + &faults.collect::<String>();
    let violation = first_violation_in(&scenario, InjectedBug::VoteNotSaved, 2);
    assert!(violation.starts_with("I-12") || violation.starts_with("I-1:"), "{violation}");
}

/// A purge that the snapshots of a quorum do not cover violates I-30.
#[test]
#[ignore = "slow: `.ci/slow scenarios` runs it"]
fn a_purge_without_a_quorum_is_found() {
    let kinds = [FaultKind::DistantFollower, FaultKind::FailSnapshot];
    let draw = |seed| Scenario::draw_with(seed, &kinds).with_purges();
    let fail = |seed| run_scenario(&draw(seed), InjectedBug::PurgeWithoutQuorum).err();
    let violation = (1..40).find_map(fail).unwrap().description;
    assert!(violation.starts_with("I-30"), "{violation}");
}

/// In the member's own archive, the recording ids of another archive name other snapshots (I-15) or
/// no recording (I-17). A standby that has copied such a snapshot ends (I-33).
#[test]
#[ignore = "slow: `.ci/slow scenarios` runs it"]
fn a_copied_snapshot_with_foreign_recording_ids_is_found() {
    let violation = first_violation(InjectedBug::CopyWithForeignIds, 8);
    assert!(["I-15", "I-17", "I-33"].iter().any(|id| violation.starts_with(id)), "{violation}");
}

/// A leader that commits more than it has recorded violates I-5 or I-6: a committed entry must be
/// on most disks, and no member may commit beyond its recorded log.
#[test]
#[ignore = "slow: `.ci/slow scenarios` runs it"]
fn a_commit_beyond_the_recording_is_found() {
    let violation = first_violation(InjectedBug::CommitBeyondRecorded, 2);
    assert!(violation.starts_with("I-5") || violation.starts_with("I-6"), "{violation}");
}

/// A member that has joined from a snapshot must have the records of all terms (I-17).
#[test]
#[ignore = "slow: `.ci/slow scenarios` runs it"]
fn a_join_without_the_older_terms_is_found() {
    let violation = first_violation(InjectedBug::JoinWithoutOlderTerms, 10);
    assert!(violation.starts_with("I-17") && violation.contains("terms before"), "{violation}");
}

/// A leader that hands over before its whole log is committed violates I-35.
#[test]
#[ignore = "slow: `.ci/slow scenarios` runs it"]
fn a_hand_over_before_the_log_is_committed_is_found() {
    let violation = first_violation(InjectedBug::HandOverUndrained, 2);
    assert!(violation.starts_with("I-35"), "{violation}");
}

/// A leader that was replaced answers queries from its old state, which violates I-31.
#[test]
fn a_read_without_confirmation_is_found() {
    let scenario = "seed 1\nmembers 3\nlisted all\nhostile no\nqueries yes\nrate 100\nend 6000
                    at 3000 depose-leader 0\nat 5000 depose-leader 1";
    let scenario: Scenario = scenario.parse().unwrap();
    run_scenario(&scenario, InjectedBug::None).unwrap();
    let failure = run_scenario(&scenario, InjectedBug::ReadUnconfirmed).unwrap_err();
    assert!(failure.description.starts_with("I-31"), "{failure}");
}

/// Without the rule that a lasting fault needs, answers stop (I-36), or a member with another state
/// leads (I-39).
#[test]
#[ignore = "slow: `.ci/slow scenarios` runs it"]
fn a_missing_rule_of_progress_is_found() {
    let cases = [
        (InjectedBug::NeverGivesWay, FaultKind::HungSync, "I-36"),
        (InjectedBug::NeverGivesWay, FaultKind::HungService, "I-36"),
        (InjectedBug::LeadsWithOtherState, FaultKind::OtherState, "I-39"),
        (InjectedBug::VetoWithoutLimit, FaultKind::OneNeighbour, "I-36"),
        (InjectedBug::WaitsForLostLeader, FaultKind::LateFollowers, "I-36"),
    ];
    for (bug, kind, invariant) in cases {
        let draw = |seed| Scenario::draw_with(seed, &[kind]).with_only_lasting_faults();
        let failure = (2..22).find_map(|seed| run_scenario(&draw(seed), bug).err());
        let violation = failure.map(|failure| failure.description).unwrap_or_default();
        assert!(violation.starts_with(invariant), "{bug:?}: {violation}");
    }
}

#[test]
fn a_member_with_a_slow_clock_gets_more_time_to_miss_its_shared_memory() {
    let text = "seed 6\nlisted all\nhostile no\nmembers 3\nrate 8\npoints none\nend 8000
                at 2000 remove-memory 47000\nat 2001 depose-leader 52000
                at 7000 depose-leader 52001";
    let outcome = run_scenario(&text.parse().unwrap(), InjectedBug::None).unwrap();
    let counts =
        [FaultKind::RemoveMemory, FaultKind::DeposeLeader].map(|it| outcome.fault_count(it));
    assert_eq!(counts, [1, 1]);
}

#[test]
#[ignore = "slow: `.ci/slow scenarios` runs it"]
fn a_cluster_with_a_corrupt_disk_is_not_reduced_to_two_members() {
    let changes_after = |fault: &str| {
        let text = format!(
            "seed 4031723\nmembers 3\nlisted 3\nhostile no\npoints none\nend 4000
             {fault}at 2500 change-members 45000"
        );
        let outcome = run_scenario(&text.parse().unwrap(), InjectedBug::None).unwrap();
        outcome.fault_count(FaultKind::ChangeMembers)
    };
    assert_eq!(changes_after(""), 1);
    // The number picks the member. Only the follower that stays prevents the change.
    assert!((0..60).any(|number| changes_after(&format!("at 2000 misdirect {number}\n")) == 0));
}
