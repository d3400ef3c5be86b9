//! Mutation test of the model check: it switches off one rule of consensus at a time, and the check
//! must then find a failure.
//!
//! Ids such as P1 or H4 are rules of docs/internals/election.md. The rule `vote` requires a member
//! to store the candidate term on disk, so that the member cannot vote again in that term after a
//! restart. docs/internals/model-check.md lists the results in the section "Mutation test".

use std::time::Duration;

use consensus::storage::StorageRules;
use consensus::{ProgressRule, Role, Rules};

use crate::fault::{Conditions, Fault};
use crate::node::Node;
use crate::search::{Limits, Search, Verdict, Waypoint};
use crate::setup::Setup;

/// The failure that the model check must find if a rule is switched off.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ExpectedFailure {
    /// The search finds a state that violates an invariant.
    Violation,
    /// The liveness check finds a state from which the cluster does not serve again. If the search
    /// finds a violation before this check, that also counts as the expected failure.
    StuckState,
}

/// A rule that is switched off, and the failure that the model check must then find.
struct Mutant {
    rule: &'static str,
    expected: ExpectedFailure,
    /// The bounds and faults of the search, with the rule switched off.
    setup: Setup,
}

/// The result for one rule.
pub struct MutantResult {
    /// The rule that was switched off.
    pub rule: &'static str,
    /// Whether the check found a failure without the rule, and none with all rules on.
    pub is_found: bool,
    /// One row of the table of results.
    pub row: String,
    /// The steps that lead to the failure, two lines each. Empty if there is none.
    pub scenario: Vec<String>,
}

/// The result of a model check with one setup.
struct CheckResult {
    /// The check that ran last: `search` or `liveness`.
    found_by: &'static str,
    /// Description of the violation or stuck state, if there is one.
    text: Option<String>,
    /// Number of steps from the first state to the failure.
    steps: usize,
    /// Number of states that the search has seen.
    states: usize,
    scenario: Vec<String>,
}

/// These limits end the test of a rule even if it finds no violation. The test has two searches.
/// `states` and `bytes` apply to each search, and `time` applies to both searches together.
const LIMITS: Limits =
    Limits { states: 20_000_000, bytes: 6 << 30, time: Duration::from_secs(3_600) };
/// The control search, which has all rules on, may always explore at least this many states. With a
/// rule switched off, the search may find the violation after a few states. A control search of
/// equally few states would prove little.
const CONTROL_MIN: usize = 100_000;
/// Numbers of states from which liveness is checked: the first with the rule switched off, the
/// second with all rules on. The second number is lower, because the check with all rules on finds
/// no stuck state, and so does not end early.
const SAMPLES: (usize, usize) = (2_000, 150);

fn mutants() -> Vec<Mutant> {
    let mutant = |rule, expected, terms, entries| {
        let setup = Setup::new(terms, entries);
        // `Setup::without` returns `None` only for an unknown rule name. All rules would then stay
        // on, and the mutation test would report `NOT FOUND` for that name.
        let setup = setup.without(rule).unwrap_or(setup);
        Mutant { rule, expected, setup }
    };
    // The numbers are the bounds of the search: leadership terms, then log entries.
    let mut mutants = vec![
        mutant("p1", ExpectedFailure::Violation, 2, 1),
        mutant("p2", ExpectedFailure::Violation, 3, 1),
        mutant("p3", ExpectedFailure::Violation, 3, 1),
        mutant("l1", ExpectedFailure::Violation, 4, 1),
        mutant("l2", ExpectedFailure::Violation, 2, 1),
        mutant("l3", ExpectedFailure::Violation, 2, 1),
        mutant("l4", ExpectedFailure::StuckState, 2, 1),
        mutant("f1", ExpectedFailure::Violation, 3, 2),
        mutant("f3", ExpectedFailure::Violation, 3, 2),
        mutant("f4", ExpectedFailure::Violation, 2, 2),
        mutant("f5", ExpectedFailure::Violation, 2, 1),
        mutant("v1", ExpectedFailure::Violation, 2, 1),
        mutant("v2", ExpectedFailure::StuckState, 3, 1),
        mutant("h1", ExpectedFailure::Violation, 2, 1),
        mutant("h2", ExpectedFailure::Violation, 2, 1),
        mutant("h3", ExpectedFailure::Violation, 2, 1),
        mutant("h4", ExpectedFailure::Violation, 3, 1),
        mutant("vote", ExpectedFailure::Violation, 2, 1),
        mutant("stall", ExpectedFailure::StuckState, 1, 2),
        mutant("state", ExpectedFailure::StuckState, 1, 2),
        mutant("aside", ExpectedFailure::StuckState, 1, 2),
        mutant("veto", ExpectedFailure::StuckState, 1, 2),
        mutant("loss", ExpectedFailure::Violation, 1, 2),
        mutant("term", ExpectedFailure::Violation, 1, 1),
        mutant("gap", ExpectedFailure::Violation, 2, 1),
        mutant("copy", ExpectedFailure::Violation, 1, 2),
        mutant("own", ExpectedFailure::Violation, 1, 1),
        mutant("quorum", ExpectedFailure::Violation, 1, 1),
        mutant("identity", ExpectedFailure::Violation, 2, 1),
    ];
    for mutant in &mut mutants {
        // F5 matters only after a disk was lost, and H1 to H4 only after a recording was corrupt.
        mutant.setup.lost_disks = u32::from(mutant.rule == "f5");
        mutant.setup.corruptions = u32::from(mutant.rule.starts_with('h'));
        if mutant.setup.storage_rules != StorageRules::default() {
            mutant.setup = mutant.setup.with_purges();
            // Only a member without a usable snapshot gives up entries that it has acknowledged.
            mutant.setup.corruptions = u32::from(mutant.rule == "loss");
        }
        mutant.setup.has_fork = mutant.rule == "identity";
        if mutant.rule == "veto" {
            // Of three members, the one that reaches both others is a quorum with each.
            mutant.setup.members = 5;
            mutant.setup.has_crashes = false;
        }
        if mutant.rule == "f4" {
            // Without F4, a follower accepts a commit position below the base of the leader's term,
            // and can commit entries that no quorum has. The cluster needs five members for this:
            // with three, the leader and this follower would already be a quorum. Crashes are
            // switched off to reduce the number of states.
            mutant.setup.members = 5;
            mutant.setup.has_lower_commits = true;
            mutant.setup.has_crashes = false;
        }
    }
    mutants.extend(repair_mutants());
    mutants
}

/// The rules for holes, each with the faults under which it matters.
fn repair_mutants() -> Vec<Mutant> {
    let damaged = |damages, terms, entries| Setup { damages, ..Setup::new(terms, entries) };
    let slow = |setup| Setup { has_slow_pieces: true, has_crashes: false, ..setup };
    let mutants = [
        ("r1", ExpectedFailure::Violation, damaged(1, 1, 2)),
        ("r2", ExpectedFailure::Violation, damaged(1, 2, 1)),
        ("r3", ExpectedFailure::Violation, damaged(1, 2, 1)),
        ("r4", ExpectedFailure::Violation, damaged(1, 1, 1)),
        ("r5", ExpectedFailure::Violation, damaged(1, 2, 1)),
        ("r6", ExpectedFailure::Violation, Setup { has_give_ups: true, ..damaged(2, 1, 2) }),
        ("reread", ExpectedFailure::Violation, slow(damaged(0, 2, 1))),
        ("end", ExpectedFailure::Violation, slow(damaged(2, 2, 2))),
    ];
    let mutant = |(rule, expected, setup): (_, _, Setup)| Mutant {
        rule,
        expected,
        setup: setup.without(rule).unwrap_or(setup),
    };
    mutants.into_iter().map(mutant).collect()
}

/// The way towards a violation that is too deep for a search of all states.
fn waypoints(rule: &str) -> &'static [Waypoint] {
    fn has_leader(nodes: &[&Node], term: i64, entries: usize) -> bool {
        let mut leaders = nodes.iter().filter(|it| it.core.status().role == Role::Leader);
        leaders
            .any(|it| it.core.status().leadership_term_id.0 == term && it.disk.log.len() == entries)
    }
    match rule {
        // Figure 8 of the Raft paper: the owner of an old entry leads again after another member.
        "l1" => &[
            |nodes| has_leader(nodes, 0, 1) && nodes.iter().all(|it| !it.disk.terms.is_empty()),
            |nodes| has_leader(nodes, 1, 0),
            |nodes| has_leader(nodes, 2, 1),
        ],
        // A new leader has entries that the others lack.
        "f4" => &[|nodes| has_leader(nodes, 0, 2), |nodes| has_leader(nodes, 1, 2)],
        _ => &[],
    }
}

/// The conditions under which a cluster needs the rule that is switched off in `setup`.
#[must_use]
pub fn conditions_for(setup: &Setup) -> Vec<Conditions> {
    let Some(rule) = setup.switched_off else {
        return Conditions::with_dead_members(setup.members);
    };
    let needs_rule = |conditions: &Conditions| match conditions.fault {
        _ if conditions.like_aeron.is_some() => false,
        Some((_, Fault::Disk | Fault::Service)) => rule == ProgressRule::GiveWay,
        Some((_, Fault::Link)) => matches!(rule, ProgressRule::GiveWay | ProgressRule::StandAside),
        Some((_, Fault::State)) => rule == ProgressRule::GiveWayForState,
        Some((_, Fault::Bridge(_))) => rule == ProgressRule::LimitVeto,
        Some((_, Fault::Dead)) | None => false,
    };
    Conditions::with_stalls(setup.members).into_iter().filter(needs_rule).collect()
}

/// The names of all rules in the mutation test.
#[must_use]
pub fn rules() -> Vec<&'static str> {
    mutants().iter().map(|mutant| mutant.rule).collect()
}

/// Searches the states within `limits`. If there is no violation and `samples` is set, also checks
/// liveness from that many states, under these conditions.
fn run_check(
    (setup, rule): (Setup, &str),
    samples: Option<(usize, &[Conditions])>,
    limits: Limits,
    clock: &impl Fn() -> Duration,
) -> CheckResult {
    let mut search = Search::new(setup);
    search.waypoints = waypoints(rule);
    let report = search.run(limits, clock, |_| {});
    let mut result = CheckResult {
        found_by: "search",
        text: None,
        // `depth` counts complete steps, and the search ends within the next one.
        steps: report.depth + 1,
        states: report.states,
        scenario: Vec::new(),
    };
    if let Verdict::Violated { text, scenario } = report.verdict {
        result.text = Some(text);
        result.scenario = scenario;
    } else if let Some((samples, conditions)) = samples {
        result.found_by = "liveness";
        if let Some((index, text)) = search.liveness_under(conditions, samples).stuck {
            result.text = Some(text);
            result.scenario = search.steps_to(index);
            // The scenario has two lines for each step.
            result.steps = result.scenario.len() / 2;
        }
    }
    result
}

/// Runs the model check with `rule` switched off, then with all rules on. The second search is
/// limited to as many states as the first one has seen, or to `CONTROL_MIN` if that is more.
///
/// Returns `None` if the mutation test does not have this rule. `clock` returns the time since the
/// start of the test.
#[must_use]
pub fn test_rule(rule: &str, clock: impl Fn() -> Duration) -> Option<MutantResult> {
    let mutant = mutants().into_iter().find(|mutant| mutant.rule == rule)?;
    let expects_stuck_state = mutant.expected == ExpectedFailure::StuckState;
    let conditions = conditions_for(&mutant.setup);
    let samples = |count| expects_stuck_state.then_some((count, conditions.as_slice()));
    let mutated = run_check((mutant.setup, rule), samples(SAMPLES.0), LIMITS, &clock);
    let limits = Limits { states: mutated.states.max(CONTROL_MIN), ..LIMITS };
    let (rules, storage_rules) = (Rules::default(), StorageRules::default());
    let all = Setup {
        rules,
        storage_rules,
        switched_off: None,
        skipped_repair_rule: None,
        skipped_check: None,
        compares_identities: true,
        ..mutant.setup
    };
    let control = run_check((all, rule), samples(SAMPLES.1), limits, &clock);
    let Setup { members, terms, entries, .. } = mutant.setup;
    let seconds = clock().as_secs_f64();
    let row = format!(
        "{rule:<7} {:<9} {members}: {terms} x {entries} {:>6} {:>9} {:>9} {seconds:>7.1}  {}",
        mutated.found_by,
        mutated.steps,
        mutated.states,
        control.text.clone().unwrap_or_else(|| format!("{} ok", control.states)),
        mutated.text.as_deref().unwrap_or("NOT FOUND"),
    );
    Some(MutantResult {
        rule: mutant.rule,
        is_found: mutated.text.is_some() && control.text.is_none(),
        row,
        scenario: mutated.scenario,
    })
}
