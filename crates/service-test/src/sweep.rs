//! Runs the seeds of a test on all cores. Each seed generates a *plan*, whose steps are client
//! messages and faults. The first plan that fails is *minimised*: steps that the failure does not
//! need are removed.

use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use runtime::Nanos;

use crate::minimise::minimise;
use crate::plan::{self, PlanStep};
use crate::problem::{FailureKind, Problem};
use crate::report::{Failure, Summary};
use crate::setup::Setup;
use crate::{lock, panics, run};

/// Environment variables: the one seed to run, the steps of its plan, and the number of seeds.
pub(crate) const SEED_VARIABLE: &str = "CORACLE_SEED";
pub(crate) const STEPS_VARIABLE: &str = "CORACLE_STEPS";
const SEEDS_VARIABLE: &str = "CORACLE_SEEDS";

/// Real time after which no further attempt to shorten a failing plan begins.
const MINIMISE_TIMEOUT: Nanos = Nanos::from_secs(15);
/// Reports name each client by a letter.
const CLIENTS_MAX: usize = 26;

/// Which runs to make.
pub(crate) struct Selection {
    seeds: RangeInclusive<u64>,
    /// Numbers of the steps to run; `None` for all. A failure is minimised only with `None`.
    steps: Option<Vec<RangeInclusive<usize>>>,
}

impl Selection {
    /// Without environment variables, selects the seeds from 1 to `seed_count`.
    pub(crate) fn from_environment(seed_count: u64) -> Result<Self, Problem> {
        let variable = |name| std::env::var(name).ok().filter(|text| !text.is_empty());
        let number = |name| {
            let invalid = |text| Problem::setup(format!("{name}={text}: expected a whole number"));
            variable(name).map(|text| text.parse().map_err(|_| invalid(text))).transpose()
        };
        match (number(SEED_VARIABLE)?, variable(STEPS_VARIABLE)) {
            (Some(seed), steps) => Self::one(seed, steps.as_deref().unwrap_or("all")),
            (None, Some(_)) => {
                Err(Problem::setup(format!("{STEPS_VARIABLE} needs {SEED_VARIABLE}")))
            }
            (None, None) => {
                Ok(Self { seeds: 1..=number(SEEDS_VARIABLE)?.unwrap_or(seed_count), steps: None })
            }
        }
    }

    /// `steps` is `all`, `none`, or a list such as `3,7-9`.
    pub(crate) fn one(seed: u64, steps: &str) -> Result<Self, Problem> {
        let range = |text: &str| {
            let (first, last) = text.split_once('-').unwrap_or((text, text));
            Some(first.parse().ok()?..=last.parse().ok()?).filter(|range| !range.is_empty())
        };
        let steps = match steps {
            "all" => None,
            "none" => Some(Vec::new()),
            list => Some(list.split(',').map(range).collect::<Option<_>>().ok_or_else(|| {
                Problem::setup(format!("steps {list}: expected all, none or a list such as 3,7-9"))
            })?),
        };
        Ok(Self { seeds: seed..=seed, steps })
    }

    fn plan(&self, setup: &Setup, seed: u64) -> Result<Vec<PlanStep>, Problem> {
        let generator = setup.generator.as_ref().ok_or_else(|| {
            Problem::setup("the clients have nothing to send: call Simulation::messages")
        })?;
        let mut plan = panics::catch(|| plan::generate(setup, seed, generator()))
            .map_err(|panic| Problem::setup(format!("the generator of messages {panic}")))?;
        if let Some(steps) = &self.steps {
            plan.retain(|step| steps.iter().any(|range| range.contains(&step.number)));
        }
        Ok(plan)
    }
}

pub(crate) fn run(setup: &Arc<Setup>, selection: &Selection) -> Result<Summary, Failure> {
    if !(1..=CLIENTS_MAX).contains(&setup.clients) {
        let clients = setup.clients;
        return Err(
            Problem::setup(format!("{clients} clients: expected 1 to {CLIENTS_MAX}")).into()
        );
    }
    if selection.seeds.is_empty() {
        return Err(Problem::setup("0 seeds: expected at least 1").into());
    }
    let (seed, mut problem) = match run_seeds(setup, selection) {
        Ok(summary) => return Ok(summary),
        Err(failed) => failed,
    };
    let mut plan = selection.plan(setup, seed)?;
    if problem.kind == FailureKind::Setup && problem.event.is_none() {
        return Err(problem.into());
    }
    if selection.steps.is_none() {
        if problem.kind == FailureKind::Nondeterministic && !problem.needs_later_wall_clock {
            // A service that reads the wall clock may have failed only because a new second began
            // during the run. A shorter plan would then fail only if its run waits for the next
            // second. So the plan is run again with such a wait. If the wait causes a failure, that
            // run returns a problem in which `needs_later_wall_clock` is set.
            problem = run::run(setup, seed, &plan, true).err().unwrap_or(problem);
        }
        let deadline = os::clock::now().mono + MINIMISE_TIMEOUT;
        plan = minimise(plan, |plan| {
            let attempt = || run::run(setup, seed, plan, problem.needs_later_wall_clock).err();
            let found = (os::clock::now().mono < deadline).then(attempt)?;
            let same = found.filter(|found| found.kind == problem.kind);
            Some(same.map(|found| problem = found).is_some())
        });
    }
    Err(Failure::new(problem, seed, &plan, &*(setup.service)()))
}

/// Returns the sum of all runs, or the lowest seed that fails and its problem.
fn run_seeds(setup: &Arc<Setup>, selection: &Selection) -> Result<Summary, (u64, Problem)> {
    let (first, last) = (*selection.seeds.start(), *selection.seeds.end());
    let started = AtomicU64::new(0);
    let result = Mutex::new(Ok(Summary::default()));
    // Seeds start in ascending order, and each one that has started is completed. So the result
    // does not depend on the number of threads.
    let work = || {
        while lock(&result).is_ok() {
            // Relaxed: the counter publishes no other data.
            let index = started.fetch_add(1, Ordering::Relaxed);
            let Some(seed) = first.checked_add(index).filter(|seed| *seed <= last) else { return };
            let plan = selection.plan(setup, seed);
            let outcome = plan.and_then(|plan| run::run(setup, seed, &plan, seed == first));
            match (&mut *lock(&result), outcome) {
                (Ok(sum), Ok(summary)) => sum.add(&summary),
                (Err((lower, _)), _) if *lower < seed => {}
                (result, Err(problem)) => *result = Err((seed, problem)),
                (Err(_), Ok(_)) => {}
            }
        }
    };
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        // Uses one more thread than there are cores, because one thread sleeps: the run of the
        // first seed waits for the next second, to check that the service does not read the wall
        // clock.
        for _ in (first..last).take(cores) {
            scope.spawn(work);
        }
        work();
    });
    lock(&result).clone()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_are_numbers_and_ranges() {
        let steps = |text| Selection::one(1, text).map(|it| it.steps).map_err(|it| it.headline);
        assert_eq!(steps("3,7-9"), Ok(Some(vec![3..=3, 7..=9])));
        assert_eq!((steps("all"), steps("none")), (Ok(None), Ok(Some(Vec::new()))));
        for invalid in ["", "9-7", "1,,2", "x", "-1"] {
            assert!(steps(invalid).unwrap_err().contains("expected all, none or a list"));
        }
    }
}
