//! Faults that last until the cluster has dealt with them, and the three ways to run a cluster that
//! is checked for liveness and truthful health: under random faults, with each fault in turn, and
//! without faults.

mod checker;
mod fault;
mod health;
mod measure;
mod probe;
mod steady;
mod trial;

use std::rc::Rc;

use os::clock;
use runtime::Nanos;
use runtime::random::Rng;

use crate::network::Network;
use crate::nodes::Setup;
use fault::Kind;
pub(crate) use measure::{MeasureOptions, measure};
pub(crate) use steady::{SteadyOptions, steady};
use trial::WatchedCluster;

/// A cluster gets at least this many faults, however short the run is.
const FAULTS_MIN: usize = 2;
/// Longest time for which a fault is kept although the cluster has dealt with it, in milliseconds.
const HOLD_MAX_MS: u64 = 12_000;

/// Injects lasting faults, one at a time, until `duration` has passed. Returns the report.
///
/// # Errors
/// A check has failed, a fault cannot be injected or healed, or a signal has stopped the run.
pub(crate) fn inject(
    network: Rc<Network>,
    setup: &Setup,
    seed: u64,
    duration: Nanos,
) -> Result<String, String> {
    let mut cluster = WatchedCluster::start(network, setup)?;
    let mut rng = Rng::new(seed.wrapping_add(setup.member_count as u64), "lasting faults");
    let end = clock::now().mono + duration;
    let (mut kinds, mut count) = (Vec::new(), 0);
    while count < FAULTS_MIN || clock::now().mono < end {
        // Each kind has its turn before any kind is repeated.
        let Some(kind) = kinds.pop() else {
            kinds = Kind::all().to_vec();
            rng.shuffle(&mut kinds);
            continue;
        };
        let mut fault = cluster.draw_fault(kind, rng.chance(0.6), &mut rng)?;
        fault.has_new_clients = rng.chance(0.75);
        // Most faults end early, so that a short run has many.
        let hold_max_ms = if rng.chance(0.25) { HOLD_MAX_MS } else { HOLD_MAX_MS / 4 };
        let hold = Nanos::from_millis(rng.below(hold_max_ms).cast_signed());
        let outcome = cluster.try_fault(&fault, hold)?;
        if let Some(failure) = outcome.failure {
            return Err(failure);
        }
        count += 1;
    }
    cluster.verify_and_close()
}

/// A time for a report, such as `1.25 s`.
pub(crate) fn seconds(time: Nanos) -> String {
    format!("{}.{:02} s", time.as_millis() / 1000, time.as_millis() % 1000 / 10)
}
