//! The results of a test, and their texts: [`Summary`] and [`Failure`].

use std::fmt;

use cluster_service::ClusteredService;
use cluster_service::trace::Payload;
use runtime::Nanos;

use crate::plan::{Action, PlanStep};
use crate::problem::{FailureKind, Problem};
use crate::sweep::{SEED_VARIABLE, STEPS_VARIABLE};

/// A failure lists at most this many steps of its plan.
const STEPS_SHOWN_MAX: usize = 20;
/// Width in bytes at which advice is wrapped.
const WIDTH: usize = 96;

/// Statistics of a test that has passed, summed over all seeds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Summary {
    /// Seeds that were run.
    pub seeds: u64,
    /// Events of all kinds in the logs. The members were compared with each other after each event.
    pub events: u64,
    /// Messages of clients in the logs, including repeated ones.
    pub messages: u64,
    /// Answers that were compared with the expected ones from `Simulation::model`.
    pub answers_compared: u64,
    /// Queries whose answers were checked.
    pub queries: u64,
    /// Reports that arrived.
    pub reports: u64,
    /// Switches to new rules.
    pub switches: u64,
    /// Timers that expired.
    pub timers: u64,
    /// Faults that were injected. A request for a snapshot also counts as a fault.
    pub faults: u64,
    /// Leadership terms that began, including the first of each run.
    pub elections: u64,
    /// How often a member started from a snapshot.
    pub starts_from_snapshots: u64,
    /// Time that passed in the simulated worlds.
    pub simulated_time: Nanos,
    /// Whether the service writes different snapshots for the same state. If so, members were
    /// compared only by their outputs: use [`Simulation::state`](crate::Simulation::state).
    pub has_unstable_snapshots: bool,
}

impl Summary {
    pub(crate) fn add(&mut self, other: &Self) {
        self.seeds += other.seeds;
        self.events += other.events;
        self.messages += other.messages;
        self.answers_compared += other.answers_compared;
        self.queries += other.queries;
        self.reports += other.reports;
        self.switches += other.switches;
        self.timers += other.timers;
        self.faults += other.faults;
        self.elections += other.elections;
        self.starts_from_snapshots += other.starts_from_snapshots;
        self.simulated_time = Nanos(self.simulated_time.0 + other.simulated_time.0);
        self.has_unstable_snapshots |= other.has_unstable_snapshots;
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { seeds, messages, answers_compared, timers, faults, elections, .. } = self;
        write!(
            f,
            "{seeds} seeds passed in {} s of simulated time: {messages} messages, \
             {answers_compared} answers matched the model,\n{timers} timers, {faults} faults, \
             {elections} elections, {} starts from a snapshot",
            self.simulated_time.as_millis() / 1_000,
            self.starts_from_snapshots
        )?;
        let more =
            [(self.queries, "queries"), (self.reports, "reports"), (self.switches, "switches")];
        more.iter()
            .filter(|it| it.0 > 0)
            .try_for_each(|(count, name)| write!(f, ", {count} {name}"))?;
        if self.has_unstable_snapshots {
            f.write_str(
                "\nStates were not compared, because the service writes different snapshots for \
                 one state.\nUse Simulation::state to compare them.",
            )?;
        }
        Ok(())
    }
}

/// Why a test has failed. The `Display` text explains the problem, and contains the command that
/// reproduces the failure.
#[derive(Clone)]
pub struct Failure {
    problem: Box<Problem>,
    /// `None` if the test is invalid.
    reproduction: Option<Reproduction>,
}

/// How to repeat a failure.
#[derive(Clone)]
struct Reproduction {
    seed: u64,
    /// The value for [`STEPS_VARIABLE`].
    steps: String,
    /// One line for each step.
    plan: Vec<String>,
}

impl Failure {
    pub(crate) fn new(
        problem: Problem,
        seed: u64,
        plan: &[PlanStep],
        service: &dyn ClusteredService,
    ) -> Self {
        let line = |step: &PlanStep| match &step.action {
            Action::Send { client, payload } => {
                let request = Payload::Request(payload).text(service);
                // Clients are named by letters, because numbers would look like the ids of
                // sessions.
                let name = ('A'..='Z').nth(*client).unwrap_or('?');
                format!("{:>4}  client {name} sends {request}", step.number)
            }
            Action::Query(query) => {
                format!("{:>4}  a client asks {}", step.number, Payload::Query(query).text(service))
            }
            Action::Install { member, is_new } => {
                let age = if *is_new { "new" } else { "old" };
                format!("{:>4}  member {member} gets the {age} program", step.number)
            }
            Action::Inject(fault) => format!("{:>4}  {fault}", step.number),
        };
        let (steps, plan) = (number_list(plan), plan.iter().map(line).collect());
        Self { problem: Box::new(problem), reproduction: Some(Reproduction { seed, steps, plan }) }
    }

    /// Which check has failed.
    #[must_use]
    pub fn kind(&self) -> FailureKind {
        self.problem.kind
    }

    /// The arguments for [`Simulation::repeat`](crate::Simulation::repeat): the seed, and the steps
    /// of the minimised run. `None` if the test is invalid.
    #[must_use]
    pub fn seed_and_steps(&self) -> Option<(u64, &str)> {
        self.reproduction.as_ref().map(|it| (it.seed, it.steps.as_str()))
    }
}

impl From<Problem> for Failure {
    fn from(problem: Problem) -> Self {
        Self { problem: Box::new(problem), reproduction: None }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Problem { headline, event, evidence, advice, .. } = &*self.problem;
        writeln!(f, "{headline}")?;
        if let Some((position, event)) = event {
            write!(f, "\nAt log position {position}, {event}\n")?;
        }
        let width = evidence.iter().map(|(subject, _)| subject.len()).max().unwrap_or(0);
        for (subject, lines) in evidence {
            for (index, line) in lines.iter().enumerate() {
                let shown = if index == 0 { subject } else { "" };
                writeln!(f, "  {shown:width$} {line}")?;
            }
        }
        if !advice.is_empty() {
            write!(f, "\n{}\n", wrap(advice))?;
        }
        self.reproduction.as_ref().map_or(Ok(()), |reproduction| reproduction.fmt(f))
    }
}

impl Reproduction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { seed, steps, plan } = self;
        if plan.is_empty() {
            write!(f, "\nSeed {seed} fails even without messages and faults.\n")?;
        } else {
            write!(f, "\nThese steps of seed {seed} are enough:\n")?;
        }
        plan.iter().take(STEPS_SHOWN_MAX).try_for_each(|line| writeln!(f, "{line}"))?;
        if plan.len() > STEPS_SHOWN_MAX {
            writeln!(f, "      and {} more", plan.len() - STEPS_SHOWN_MAX)?;
        }
        write!(f, "\nRepeat: {SEED_VARIABLE}={seed} {STEPS_VARIABLE}={steps} cargo test")?;
        // Cargo sets this variable for tests. The thread of each test is named after the test.
        if let Ok(package) = std::env::var("CARGO_PKG_NAME") {
            write!(f, " -p {package}")?;
        }
        match std::thread::current().name().filter(|name| *name != "main") {
            Some(test) => write!(f, " {test}"),
            None => Ok(()),
        }
    }
}

/// The same text as `Display`, so that `unwrap` and a test that returns a `Result` show it.
impl fmt::Debug for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl std::error::Error for Failure {}

/// The numbers of the steps, as in `3,7-9`.
fn number_list(plan: &[PlanStep]) -> String {
    let range = |steps: &[PlanStep]| match steps {
        [first, .., last] => format!("{}-{}", first.number, last.number),
        _ => steps[0].number.to_string(),
    };
    let ranges: Vec<_> =
        plan.chunk_by(|one, next| one.number + 1 == next.number).map(range).collect();
    if ranges.is_empty() { "none".to_string() } else { ranges.join(",") }
}

fn wrap(text: &str) -> String {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split(' ') {
        match lines.last_mut().filter(|line| line.len() + word.len() < WIDTH) {
            Some(line) => line.extend([" ", word]),
            None => lines.push(word.to_string()),
        }
    }
    lines.join("\n")
}
