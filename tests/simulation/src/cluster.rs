//! Simulation test of whole clusters: members and clients run while faults are injected.
//!
//! A run has 3 or 5 members and their clients, and lasts at least 60 s of virtual time. Each member
//! is a process on its own host, with driver, archive, consensus module and a service. Members take
//! snapshots, and clients send numbered messages. [`FaultKind`] lists the faults of links,
//! processes, disks and clocks.
//!
//! The ids I-1, I-2 and so on name invariants: see docs/internals/invariants.md, "Invariants".
//! While faults are injected, the test checks that:
//!
//! - each leadership term has at most one leader (I-1), whose log never gets shorter (I-2) and has
//!   every entry that was committed in earlier terms (I-4);
//! - all members commit the same log (I-3), and each committed entry is on more than half of the
//!   disks (I-5);
//! - the commit position of a member never falls and is not beyond its recorded log unless the
//!   others have committed without the leader (I-6), and no service runs ahead of the commit
//!   position (I-7);
//! - clients get answers only after the commit (I-9), and each message is executed once, in order
//!   (I-10);
//! - each member votes for one candidate per term (I-12);
//! - queries are linearizable (I-31), and reports arrive once and in order (I-32);
//! - snapshots (I-15) and states of services (I-19) at equal positions are equal;
//! - in runs with a typed service and its releases, nothing that a client has seen is contradicted
//!   later (I-50), and only members with a wrong program end (I-51);
//! - the time of the log follows the clocks of a majority (I-56), and a member that is ready has
//!   the feed (I-57).
//!
//! After faults have ended, a leader must appear, all messages of living clients must be answered,
//! all timers must fire, and all members must have the same log and state (I-20). All damage must
//! be repaired (I-55), and there must be no further election (I-21).
//!
//! Some runs then get faults that last. While a sound, connected majority exists, each message must
//! be answered within a bound (I-36). Slow members may cause at most three elections (I-37). A
//! stuck member must not stop the purges of the others (I-38).

mod backup;
mod careless_operator;
mod checker;
mod client_process;
mod clients;
mod clocks;
mod connections;
mod contents;
mod damage;
mod disk_faults;
mod earlier_members;
mod encryption;
mod fault_kind;
mod faults;
mod feed;
pub mod fixture;
mod fixture_faults;
mod fixture_scripts;
mod frames;
mod idempotency;
mod injected_bug;
mod joins;
mod lasting_faults;
mod leaks;
mod liveness;
mod load;
mod log_comparison;
mod machines;
mod memory_faults;
mod minimise;
mod named;
mod node;
mod node_thread;
mod older_copies;
mod operator;
mod oracle;
mod pace;
mod pieces;
mod plan;
mod processes;
mod queries;
mod readiness;
mod records;
mod recovery;
mod reports;
mod resizes;
mod retention;
mod rules;
mod scenario;
mod second_service;
mod service;
mod service_faults;
mod shop;
mod simulation;
mod state_hashes;
mod stray_service;
mod suspension;
mod tables;
mod totals;
mod transfers;
mod user_events;
mod votes;

use runtime::Nanos;

pub use backup::BackupKind;
pub use encryption::Wire;
pub use fault_kind::FaultKind;
pub use fixture_faults::MemberAgent;
pub use injected_bug::InjectedBug;
pub use minimise::{MinimisedScenario, minimise};
pub use pace::Pace;
pub use scenario::{FaultEvent, Scenario, ScenarioError};
pub use totals::Totals;

use runtime::point::Point;
use runtime::random::Rng;
use simulation::SimulationRun;

/// Shortest virtual length of a run with [`Pace::Fine`].
const RUN_LENGTH_MIN: Nanos = Nanos::from_secs(60);
/// Longest allowed virtual time without a leader, in leader heartbeat timeouts. This time counts
/// only after faults have ended and more than half of the members have recovered.
const LEADERLESS_TIMEOUTS_MAX: i64 = 3;
/// Longest allowed virtual time from the end of faults until all messages are answered and all
/// members have the same log and state.
const RECOVERY_TIME_MAX: Nanos = Nanos::from_secs(30);

/// Pairs of an event's name and its minimum count per seed, as an average over many seeds. Lower
/// averages mean that the runs do too little to find bugs. Events with the minimum 0 need not
/// occur: members repair a damaged log, and give up a part of it only in a rare kind of join.
/// Members change only in [`Scenario::with_resizes`].
pub const TOTALS_PER_SEED_MIN: [(&str, u64); 5] = [
    ("changes of members", 0),
    ("leaders", 2),
    ("messages acknowledged", 200),
    ("partial log losses", 0),
    ("logs recovered after a loss", 0),
];

/// A violated invariant.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "seed {seed}: after {} ms: {description}\n  repeat: cargo xtask check simulate cluster \
     --seed {seed} --count 1",
    at.as_millis()
)]
pub struct Failure {
    /// The seed of the run.
    pub seed: u64,
    /// Virtual time at which the test found the violation.
    pub at: Nanos,
    /// Usually the id of the invariant, and the values that violate it.
    pub description: String,
    /// The last events before the failure, one per line.
    pub history: Vec<String>,
}

/// Whether the description of a failure names this invariant, such as `I-9`. An overflow, which
/// the build turns into a panic, counts as I-13.
#[must_use]
pub fn names_invariant(description: &str, id: &str) -> bool {
    description.contains(&format!("{id}:")) || id == "I-13" && description.contains("with overflow")
}

/// How bad a failure is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FailureClass {
    /// Something happened that must never happen. Each failure of no other class has this one.
    Unsafe,
    /// The cluster did not serve again, or did not come to rest.
    NeverRecovers,
    /// The run missed a bound of time, and kept all other invariants to its end.
    Late,
}

impl FailureClass {
    /// The class of the failure with this description.
    #[must_use]
    pub fn of(description: &str) -> Self {
        const OF_RECOVERY: [&str; 9] =
            ["I-20", "I-21", "I-36", "I-37", "I-38", "I-48", "I-54", "I-55", "I-61"];
        let named = description.find("I-").map_or("", |at| &description[at..]);
        let (id, rest) = named.split_once([':', ' ']).unwrap_or_default();
        match OF_RECOVERY.contains(&id) {
            true if rest.starts_with(" late:") => Self::Late,
            true => Self::NeverRecovers,
            false => Self::Unsafe,
        }
    }
}

/// Result of a run without a failure.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outcome {
    /// Counts of everything that happened.
    pub totals: Totals,
    /// How often each fault was injected, in the order of [`FaultKind::ALL`].
    pub fault_counts: Vec<u64>,
    /// How often each failpoint in the code fired.
    pub failpoint_counts: Vec<(Point, u64)>,
    /// Time from the end of faults until more than half of the members had recovered. `None` for a
    /// hostile run, which does not measure times: see docs/internals/simulation.md, "Hostile runs".
    pub recovery_time: Option<Nanos>,
    /// The longest time without a leader after more than half of the members had recovered; `None`
    /// for a hostile run.
    pub longest_leaderless: Option<Nanos>,
    /// The longest time that a message waited for its answer under lasting faults of a minority,
    /// while a sound majority existed; `None` for a run without such faults.
    pub longest_wait: Option<Nanos>,
    /// A hash of all events. It is equal in every run of the seed.
    pub trace_hash: u64,
}

impl Outcome {
    /// How often a fault was injected.
    #[must_use]
    pub fn fault_count(&self, kind: FaultKind) -> u64 {
        self.fault_counts.get(kind as usize).copied().unwrap_or_default()
    }

    /// Names and values, in milliseconds, of the times that were measured after faults had ended.
    /// Empty for a hostile run.
    #[must_use]
    pub fn measured_times(&self) -> Vec<(&'static str, i64)> {
        let named = |name, span: Option<Nanos>| span.map(|span| (name, span.as_millis()));
        let spans = [
            named("until a majority had recovered", self.recovery_time),
            named("without a leader after healing", self.longest_leaderless),
            named("without an answer under lasting faults", self.longest_wait),
        ];
        spans.into_iter().flatten().collect()
    }

    /// Name and count of everything that must happen at least once in a sweep over many seeds.
    #[must_use]
    pub fn rows(&self) -> Vec<(&'static str, u64)> {
        let mut rows = self.totals.rows();
        rows.extend(FaultKind::ALL.iter().map(|&kind| (kind.name(), self.fault_count(kind))));
        rows.extend(
            self.failpoint_counts.iter().map(|(point, count)| (point.description(), *count)),
        );
        rows
    }
}

/// Runs the scenario of a seed.
///
/// # Errors
/// The first violated invariant.
pub fn run(seed: u64, bug: InjectedBug) -> Result<Outcome, Failure> {
    run_scenario(&Scenario::draw(seed), bug)
}

/// Runs a scenario.
///
/// # Errors
/// The first violated invariant.
pub fn run_scenario(scenario: &Scenario, bug: InjectedBug) -> Result<Outcome, Failure> {
    // What an earlier run has left in thread-local variables would change this one.
    let result = std::thread::scope(|it| it.spawn(|| run_on_this_thread(scenario, bug)).join());
    result.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

fn run_on_this_thread(scenario: &Scenario, bug: InjectedBug) -> Result<Outcome, Failure> {
    let mut simulation = SimulationRun::new(scenario, bug)?;
    simulation.inject_faults()?;
    let has_lasting_faults = !scenario.lasting_events.is_empty() && !scenario.plan.is_hostile;
    if has_lasting_faults {
        simulation.upgrade_all();
    }
    simulation.heal(RECOVERY_TIME_MAX)?;
    if has_lasting_faults {
        simulation.inject_lasting_faults()?;
    }
    simulation.finish(RUN_LENGTH_MIN)
}

/// Runs the cluster of a seed without random faults. Instead all members are killed at once,
/// `times` times. Before each kill, clients receive 100 more answers.
///
/// # Errors
/// The first violated invariant.
pub fn run_restarting_all(seed: u64, times: usize) -> Result<Outcome, Failure> {
    let mut simulation = SimulationRun::new(&Scenario::without_faults(seed), InjectedBug::None)?;
    let mut rng = Rng::new(seed, "outages");
    for _ in 0..times {
        simulation.await_answers(100, RECOVERY_TIME_MAX)?;
        simulation.kill_all(&mut rng);
    }
    simulation.heal(RECOVERY_TIME_MAX)?;
    simulation.finish(RUN_LENGTH_MIN)
}
