//! Runs a simulation test for many seeds, on all cores.

use std::any::Any;
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use coracle_simulation::cluster::{FailureClass, names_invariant};

/// A range of seeds.
pub(crate) struct Sweep {
    pub(crate) first: u64,
    pub(crate) count: u64,
    /// Whether to skip the remaining seeds after a failure.
    pub(crate) stops_at_failure: bool,
    /// Whether a late seed fails, as it must in the search for a bug. Otherwise it is only counted.
    pub(crate) fails_if_late: bool,
    /// A seed that ends with another failure than of this invariant neither passes nor fails.
    pub(crate) only_invariant: Option<String>,
    /// Name and options of the test, as in the command line that repeats it.
    pub(crate) options: String,
}

impl Sweep {
    fn counts(&self, failure: &str) -> bool {
        self.only_invariant.as_ref().is_none_or(|id| names_invariant(failure, id))
    }

    /// The command that runs only this seed.
    pub(crate) fn repeat_command(&self, seed: u64) -> String {
        format!("cargo xtask check simulate {} --seed {seed} --count 1", self.options)
    }
}

/// Result of a seed that did not fail.
pub(crate) struct PassedSeed {
    /// A hash of all events of the run.
    pub(crate) trace: u64,
    pub(crate) totals: Totals,
    /// Times that were measured in the run: the name of each, and its length in milliseconds.
    pub(crate) measured_times: Vec<(&'static str, i64)>,
}

/// Counts of events by name.
pub(crate) type Totals = Vec<(&'static str, u64)>;

/// Results of all seeds.
#[derive(Default)]
pub(crate) struct Results {
    /// Index of the next seed in the range. It grows beyond the range when no seed is left.
    next_index: u64,
    pub(crate) totals: Totals,
    /// Trace hash of each seed that passed.
    pub(crate) traces: BTreeMap<u64, u64>,
    /// By name: the length of each measured time in milliseconds, and its seed.
    pub(crate) measured_times: BTreeMap<&'static str, Vec<(i64, u64)>>,
    pub(crate) failed_seeds: Vec<u64>,
    /// The class of each seed that did not pass, whether it has failed or not.
    pub(crate) classes: Vec<FailureClass>,
    pub(crate) elapsed: Duration,
}

impl Results {
    /// Number of seeds that were run.
    pub(crate) fn count(&self) -> u64 {
        (self.traces.len() + self.classes.len()) as u64
    }

    /// How many seeds each class has.
    pub(crate) fn describe_classes(&self) -> String {
        use FailureClass::{Late, NeverRecovers, Unsafe};
        let [unsafe_count, stuck, late] = [Unsafe, NeverRecovers, Late]
            .map(|class| self.classes.iter().filter(|&&it| it == class).count());
        let share = 100.0 * late as f64 / self.count().max(1) as f64;
        format!("{unsafe_count} unsafe, {stuck} never recover, {late} late ({share:.1} %)")
    }

    fn add(&mut self, seed: u64, passed: PassedSeed) {
        self.traces.insert(seed, passed.trace);
        for (name, millis) in passed.measured_times {
            self.measured_times.entry(name).or_default().push((millis, seed));
        }
        for (name, count) in passed.totals {
            match self.totals.iter_mut().find(|(known, _)| *known == name) {
                Some((_, sum)) => *sum += count,
                None => self.totals.push((name, count)),
            }
        }
    }
}

/// Runs the test for each seed. Prints each failure with the command that repeats it. `run_seed`
/// runs one seed and returns the description of a failure as its error.
pub(crate) fn run(
    sweep: &Sweep,
    run_seed: impl Fn(u64) -> Result<PassedSeed, String> + Sync,
) -> Results {
    #[allow(clippy::disallowed_methods)] // Wall time of all runs, for the report.
    let began = Instant::now();
    let results = Mutex::new(Results::default());
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| run_seeds(sweep, &results, &run_seed));
        }
    });
    let results = results.into_inner().unwrap_or_else(PoisonError::into_inner);
    Results { elapsed: began.elapsed(), ..results }
}

/// Runs one seed after the other until none is left. Each thread executes this function.
fn run_seeds(
    sweep: &Sweep,
    results: &Mutex<Results>,
    run_seed: &impl Fn(u64) -> Result<PassedSeed, String>,
) {
    loop {
        // Not `while let`, which would keep the lock while the seed runs.
        let Some(seed) = next_seed(sweep, &mut lock(results)) else { return };
        let outcome = catch_unwind(AssertUnwindSafe(|| run_seed(seed)));
        let outcome = outcome.unwrap_or_else(|panic| {
            Err(format!("seed {seed}: panicked: {}", panic_message(&*panic)))
        });
        let mut results = lock(results);
        match outcome {
            Ok(passed) => results.add(seed, passed),
            Err(failure) if !sweep.counts(&failure) => {}
            Err(failure) => {
                println!("{failure}\n  repeat: {}", sweep.repeat_command(seed));
                let class = FailureClass::of(&failure);
                results.classes.push(class);
                if class != FailureClass::Late || sweep.fails_if_late {
                    results.failed_seeds.push(seed);
                }
            }
        }
    }
}

fn next_seed(sweep: &Sweep, results: &mut Results) -> Option<u64> {
    let index = results.next_index;
    results.next_index += 1;
    let is_finished =
        index >= sweep.count || sweep.stops_at_failure && !results.failed_seeds.is_empty();
    if is_finished { None } else { sweep.first.checked_add(index) }
}

fn lock(results: &Mutex<Results>) -> MutexGuard<'_, Results> {
    results.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The message of a panic.
fn panic_message(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("no message")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_seed_runs_once_and_all_failures_but_late_ones_count() {
        let options = "transport".to_string();
        let (stops_at_failure, fails_if_late, only_invariant) = (false, false, None);
        let sweep =
            Sweep { first: 5, count: 10, stops_at_failure, fails_if_late, only_invariant, options };
        let results = run(&sweep, |seed| match seed {
            6 => Err("seed 6: I-36: no answer; last error: I-36: late:".to_string()),
            8 => Err("seed 8: I-36: late: no answer".to_string()),
            7 => panic!("failed"),
            _ => Ok(PassedSeed {
                trace: seed,
                totals: vec![("runs", 1)],
                measured_times: vec![("time", 3)],
            }),
        });
        assert_eq!((results.count(), results.failed_seeds.len()), (10, 2));
        assert_eq!(results.describe_classes(), "1 unsafe, 1 never recover, 1 late (10.0 %)");
        assert_eq!(results.totals, [("runs", 7)]);
        assert!(results.traces.keys().eq(&[5, 9, 10, 11, 12, 13, 14]));
    }
}
