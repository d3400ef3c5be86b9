//! Layer 8 of ARCHITECTURE.md: the program of the model check, which `cargo xtask check model`
//! runs.

#![forbid(unsafe_code)]
#![allow(clippy::print_stdout)] // A program for a terminal.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::Parser;
use coracle_model::lists::Lists;
use coracle_model::liveness::Liveness;
use coracle_model::mutation;
use coracle_model::search::{Limits, Report, Search, Verdict};
use coracle_model::setup::Setup;
use coracle_model::walk::{WalkRange, walk};

/// Checks the consensus core in every state that a small cluster can reach.
#[derive(Parser)]
#[command(name = "model", bin_name = "cargo xtask check model")]
struct Arguments {
    /// Number of members, at most 5.
    #[arg(long, default_value_t = 3)]
    members: usize,
    /// Number of leadership terms.
    #[arg(long, default_value_t = 2)]
    terms: i64,
    /// Number of log entries.
    #[arg(long, default_value_t = 2)]
    entries: usize,
    /// Explore every order of single events, instead of steps that combine several events.
    #[arg(long)]
    fine: bool,
    /// Maximum number of delayed messages, which arrive after their sender has changed its state.
    #[arg(long, default_value_t = 0)]
    late: usize,
    /// Switch off this rule: p1 to p3, l1 to l4, f1 to f6, v1 to v3, r1 to r6 or h1 to h4
    /// (docs/internals/election.md), or commit, vote, known, store, settle, stall,
    /// state, aside, veto, gap, loss, term, copy, own, quorum, identity, reread or end
    /// (docs/internals/model-check.md). May be repeated. With --mutations: test only these rules.
    #[arg(long)]
    without: Vec<String>,
    /// Members do not crash.
    #[arg(long)]
    no_crashes: bool,
    /// The connection to the leader's log may also close, not only fall silent.
    #[arg(long)]
    closes: bool,
    /// Members take snapshots.
    #[arg(long)]
    snapshots: bool,
    /// Members restart, and install a snapshot of any committed position.
    #[arg(long)]
    installs: bool,
    /// Members also take and copy snapshots, and purge their logs.
    #[arg(long)]
    purges: bool,
    /// An operator runs keep-log on one member, and may then empty the disk of another one.
    #[arg(long, conflicts_with_all = ["live", "stalls", "purges", "installs"])]
    #[arg(conflicts_with_all = ["growth", "replaced_disks"])]
    fork: bool,
    /// Maximum number of lost disks. The member gets an empty disk and does not notice the change,
    /// as with Aeron.
    #[arg(long, default_value_t = 0)]
    lost_disks: u32,
    /// Maximum number of replaced disks. The member gets an empty disk, which the cluster
    /// recognises as new. The next disk is replaced only after the cluster has recovered.
    #[arg(long, default_value_t = 0)]
    replaced_disks: u32,
    /// Member 0 is alone at first, and later restarts with the list of all members.
    #[arg(long)]
    growth: bool,
    /// The members change while the cluster runs, through these lists. With 012,01 member 2 leaves.
    #[arg(long, conflicts_with_all = ["growth", "fork", "live", "stalls", "purges", "installs"])]
    #[arg(conflicts_with_all = ["corruptions", "damages", "lost_disks"])]
    lists: Option<Lists>,
    /// Maximum number of times that a part of a recording becomes corrupt, and is truncated.
    #[arg(long, default_value_t = 0)]
    corruptions: u32,
    /// Maximum number of starts from an older copy of a directory, which the others notice.
    #[arg(long, default_value_t = 0, conflicts_with_all = ["fork", "purges", "installs"])]
    #[arg(conflicts_with_all = ["lists", "damages", "lost_disks"])]
    older_copies: u32,
    /// Maximum number of times that an entry is damaged. Members repair it from each other.
    #[arg(long, default_value_t = 0, conflicts_with_all = ["fork", "purges", "installs"])]
    #[arg(conflicts_with_all = ["corruptions", "lost_disks", "replaced_disks"])]
    damages: u32,
    /// The read of a piece for a repair, and its way to the asker, may take any time.
    #[arg(long)]
    slow_pieces: bool,
    /// Members may give up a hole, as under a leader that answers no requests for pieces.
    #[arg(long)]
    give_ups: bool,
    /// Do not check that the term records match the recording (I-17 in
    /// docs/internals/model-check.md).
    #[arg(long)]
    loose: bool,
    /// Leaders that wait for a quorum may announce a commit position below the real one, as Aeron's
    /// do.
    #[arg(long)]
    lower_commits: bool,
    /// Check that members with equal digests react alike to each event. Keeps up to this many
    /// members for each digest.
    #[arg(long, value_name = "COUNT", default_value_t = 0)]
    check_digests: usize,
    /// Take this many random walks instead of a search.
    #[arg(long, default_value_t = 0)]
    walks: u64,
    /// Seed of the first random walk.
    #[arg(long, default_value_t = 0)]
    seed: u64,
    /// Maximum number of steps of a random walk.
    #[arg(long, default_value_t = 60)]
    depth: usize,
    /// After the search, pick this many states, and check for each that the cluster can serve
    /// again.
    #[arg(long, default_value_t = 0)]
    live: usize,
    /// Like --live, but one member has a fault that lasts: of its disk, link, service or state.
    #[arg(long, default_value_t = 0)]
    stalls: usize,
    /// Stop after this many minutes.
    #[arg(long, default_value_t = 30)]
    minutes: u64,
    /// Stop when the states take this many GiB.
    #[arg(long, default_value_t = 8)]
    gigabytes: usize,
    /// Mutation test: switch off one rule at a time, and fail if the check does not notice. Leaves
    /// out some rules: see docs/internals/model-check.md.
    #[arg(long)]
    mutations: bool,
    /// Stop at this many states.
    #[arg(long, default_value_t = 150_000_000)]
    states: usize,
}

impl Arguments {
    fn setup(&self) -> Result<Setup, String> {
        let mut setup = Setup::new(self.terms, self.entries);
        setup.members = self.members;
        setup.is_coarse = !self.fine;
        setup.late_messages = self.late;
        setup.has_crashes = !self.no_crashes;
        setup.has_image_closures = self.closes;
        setup.has_snapshots = self.snapshots;
        setup.has_fork = self.fork;
        setup.has_installs = self.installs;
        if self.purges {
            setup = setup.with_purges();
        }
        setup.lost_disks = self.lost_disks;
        setup.replaced_disks = self.replaced_disks;
        setup.has_growth = self.growth;
        setup.lists = self.lists.unwrap_or_default();
        setup.corruptions = self.corruptions;
        setup.older_copies = self.older_copies;
        setup.damages = self.damages;
        setup.has_slow_pieces = self.slow_pieces;
        setup.has_give_ups = self.give_ups;
        setup.checks_term_records = !self.loose;
        setup.kept_per_digest = self.check_digests;
        setup.has_lower_commits = self.lower_commits;
        for name in &self.without {
            setup = setup
                .without(name)
                .ok_or_else(|| format!("--without {name}: no such rule; `--help` lists them"))?;
        }
        setup.check()?;
        Ok(setup)
    }
}

/// A clock that starts at zero.
#[allow(clippy::disallowed_methods)] // The time limits of this program use the real clock.
fn clock() -> impl Fn() -> Duration {
    let begin = Instant::now();
    move || begin.elapsed()
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    if arguments.mutations {
        return run_mutation_test(&arguments.without);
    }
    let setup = match arguments.setup() {
        Ok(setup) => setup,
        Err(text) => {
            println!("result: {text}");
            return ExitCode::FAILURE;
        }
    };
    let limits = Limits {
        states: arguments.states,
        bytes: arguments.gigabytes.saturating_mul(1 << 30),
        time: Duration::from_secs(arguments.minutes.saturating_mul(60)),
    };
    if arguments.walks > 0 {
        return run_random_walks(&arguments, setup);
    }
    let mut search = Search::new(setup);
    let report = search.run(limits, clock(), |report| println!("{}", progress_line(report)));
    println!("{}", progress_line(&report));
    if arguments.check_digests > 0 {
        println!("{} comparisons of members with equal digests", search.world.comparisons());
    }
    let end = match &report.verdict {
        Verdict::Exhausted => "all states searched",
        Verdict::Stopped => "stopped at a limit",
        Verdict::Violated { text, scenario } => {
            scenario.iter().for_each(|line| println!("{line}"));
            println!("result: {}", text.lines().next().unwrap_or_default());
            return ExitCode::FAILURE;
        }
    };
    if arguments.live > 0 && !report_liveness(search.liveness(arguments.live), &mut search) {
        return ExitCode::FAILURE;
    }
    let stalls = arguments.stalls;
    if stalls > 0 && !report_liveness(search.liveness_with_stalls(stalls), &mut search) {
        return ExitCode::FAILURE;
    }
    println!("result: {end}, {} states, depth {}, no violation", report.states, report.depth);
    ExitCode::SUCCESS
}

/// Runs the mutation test for the rules in `only`, or for all of [`mutation::rules`] if `only` is
/// empty. Prints a row for each rule; the column `control` is the check with all rules on. Fails if
/// a rule was missed: see [`mutation::MutantResult::is_found`].
fn run_mutation_test(only: &[String]) -> ExitCode {
    println!("rule    found by  bound    steps    states   control seconds  violation");
    let (mut found, mut missed) = (0, Vec::new());
    for rule in mutation::rules() {
        if !only.is_empty() && !only.iter().any(|name| name.eq_ignore_ascii_case(rule)) {
            continue;
        }
        let Some(result) = mutation::test_rule(rule, clock()) else { continue };
        println!("{}", result.row);
        if result.is_found {
            found += 1;
        } else {
            missed.push(result.rule);
        }
        if !only.is_empty() {
            result.scenario.iter().for_each(|line| println!("{line}"));
        }
    }
    if found == 0 && missed.is_empty() {
        println!("result: --without {}: the mutation test has no such rule", only.join(" "));
        return ExitCode::FAILURE;
    }
    let missed_count = missed.len();
    println!(
        "result: {found} mutations found, {missed_count} missed{}",
        missed.iter().map(|rule| format!(" {rule}")).collect::<String>()
    );
    if missed.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn run_random_walks(arguments: &Arguments, setup: Setup) -> ExitCode {
    let elapsed = clock();
    let limit = Duration::from_secs(arguments.minutes.saturating_mul(60));
    let range = WalkRange { first: arguments.seed, count: arguments.walks, steps: arguments.depth };
    let walks = walk(setup, range, || elapsed() > limit);
    let counts =
        format!("{} walks, {} steps, longest {}", walks.walks, walks.steps, walks.steps_max);
    let Some((seed, lines, text)) = walks.violation else {
        println!("result: {counts}, no violation");
        return ExitCode::SUCCESS;
    };
    lines.iter().for_each(|line| println!("{line}"));
    println!("result: {counts}, seed {seed}: {}", text.lines().next().unwrap_or_default());
    ExitCode::FAILURE
}

/// Prints the result of liveness checks. Returns whether the cluster always served again.
fn report_liveness(liveness: Liveness, search: &mut Search) -> bool {
    println!(
        "liveness: {} checks, at most {} steps until the cluster served",
        liveness.checks, liveness.steps_max
    );
    let Some((index, text)) = liveness.stuck else { return true };
    search.steps_to(index).iter().for_each(|line| println!("{line}"));
    println!("result: {text}");
    false
}

fn progress_line(report: &Report) -> String {
    format!(
        "depth {:>3}  states {:>11}  transitions {:>12}  member states {:>9}  {:>6.1} s",
        report.depth,
        report.states,
        report.transitions,
        report.member_states,
        report.elapsed.as_secs_f64()
    )
}
