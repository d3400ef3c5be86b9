//! Runs a cluster without faults, and checks that it keeps its leader.

use std::rc::Rc;

use os::clock;
use runtime::Nanos;

use super::checker::Checker;
use super::seconds;
use super::trial::WatchedCluster;
use crate::member::long_step_message;
use crate::network::Network;
use crate::nodes::Setup;

/// The longest time for which a client may wait, in addition to a long step.
const WAIT_LIMIT: Nanos = Nanos::from_secs(10);
/// Time after a long step in which the services work off the messages that have waited.
const BACKLOG_TIME: Nanos = Nanos::from_secs(5);

#[derive(clap::Args)]
pub(crate) struct SteadyOptions {
    /// Number of members.
    #[arg(long, value_name = "N", default_value_t = 3)]
    #[arg(value_parser = clap::value_parser!(u8).range(3..=5))]
    members: u8,
    /// Number of messages, spread over the run, for which the service of each member takes long.
    #[arg(long, value_name = "N", default_value_t = 0)]
    long_steps: u16,
    /// How long the service takes for such a message.
    #[arg(long, value_name = "SECONDS", default_value_t = 20)]
    step_seconds: u16,
}

/// Runs a cluster under light load for `duration`. Returns a summary.
///
/// # Errors
/// There was an election, another check has failed, or a signal has stopped the run.
pub(crate) fn steady(
    network: Rc<Network>,
    setup: &Setup,
    duration: Nanos,
    options: &SteadyOptions,
) -> Result<String, String> {
    let setup = Setup { member_count: options.members.into(), ..setup.clone() };
    let cluster = WatchedCluster::start(network, &setup)?;
    let (start, first_term) = (clock::now().mono, cluster.world.term());
    let first_failovers = cluster.world.failovers;
    let mut run = SteadyRun { cluster, member_count: setup.member_count, start };
    let step = Nanos::from_secs(options.step_seconds.into());
    let period = duration.0 / (i64::from(options.long_steps) + 1);
    let mut longest_wait = Nanos(0);
    for number in 0..=i64::from(options.long_steps) {
        if number > 0 {
            run.cluster.probes[0].next_message = Some(long_step_message(step));
            let wait =
                run.watch(clock::now().mono + step + BACKLOG_TIME, step + step + WAIT_LIMIT)?;
            println!("  long step {number}: longest wait {}", seconds(wait));
        }
        let wait = run.watch(start + Nanos(period * (number + 1)), WAIT_LIMIT)?;
        longest_wait = longest_wait.max(wait);
    }
    let world = &run.cluster.world;
    let (changes, terms) = (world.failovers - first_failovers, world.term() - first_term);
    let summary = format!(
        "{} with {} long steps: {changes} changes of leader, {terms} new terms, longest wait \
         outside of long steps {}",
        seconds(clock::now().mono - start),
        options.long_steps,
        seconds(longest_wait)
    );
    println!("{}", run.cluster.verify_and_close()?);
    if (changes, terms) == (0, 0) { Ok(summary) } else { Err(summary) }
}

struct SteadyRun {
    cluster: WatchedCluster,
    member_count: usize,
    start: Nanos,
}

impl SteadyRun {
    /// Checks the cluster until `end`, with this limit for waits, and prints each new term. Returns
    /// the longest wait.
    fn watch(&mut self, end: Nanos, limit: Nanos) -> Result<Nanos, String> {
        let mut checker = Checker::new(limit, self.member_count);
        while clock::now().mono < end {
            let term = self.cluster.world.term();
            let cause = match self.cluster.step(None) {
                Ok(observation) => checker.check(&observation).pop().map(|it| it.text),
                Err(cause) => Some(cause),
            };
            let time = || seconds(clock::now().mono - self.start);
            if let Some(cause) = cause {
                return Err(format!("after {}: {cause}{}", time(), self.cluster.describe()));
            }
            if self.cluster.world.term() != term {
                println!("new term after {}:{}", time(), self.cluster.describe());
            }
        }
        Ok(checker.longest_waits[0].max(checker.longest_waits[1]))
    }
}
