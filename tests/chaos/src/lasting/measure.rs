//! Measures for each lasting fault how long clients wait for an answer.

use std::rc::Rc;

use runtime::Nanos;
use runtime::random::Rng;

use super::fault::Kind;
use super::seconds;
use super::trial::{Outcome, WatchedCluster};
use crate::network::Network;
use crate::nodes::Setup;

#[derive(clap::Args)]
pub(crate) struct MeasureOptions {
    /// Measure only these faults, separated by commas.
    #[arg(long, value_name = "FAULT", value_delimiter = ',')]
    only: Vec<Kind>,
    /// How often each fault is injected.
    #[arg(long, value_name = "N", default_value_t = 5)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..))]
    times: u32,
    /// Number of members. Default: 5 for `bridge`, 3 for other faults.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(3..=5))]
    members: Option<u8>,
    /// Inject the faults into a follower instead of the leader.
    #[arg(long)]
    follower: bool,
    /// Let no new clients connect during a fault.
    #[arg(long)]
    no_new_clients: bool,
    /// Keep each fault for at least this many seconds.
    #[arg(long, value_name = "SECONDS", default_value_t = 0)]
    hold: u32,
}

/// The trials of one kind of fault.
struct Row {
    kind: Kind,
    member_count: usize,
    outcomes: Vec<Outcome>,
}

/// Injects each fault several times, and prints a table. Continues with a new cluster after a
/// failed check. Returns a summary.
///
/// # Errors
/// A check has failed, a wait misses its target, a cluster does not start, or a signal has stopped
/// the run.
pub(crate) fn measure(
    network: &Rc<Network>,
    setup: &Setup,
    seed: u64,
    options: &MeasureOptions,
) -> Result<String, String> {
    let kinds = if options.only.is_empty() { Kind::all() } else { &options.only };
    let row = |&kind| {
        let default = if kind == Kind::Bridge { 5 } else { 3 };
        Row { kind, member_count: options.members.unwrap_or(default).into(), outcomes: Vec::new() }
    };
    let mut rows: Vec<Row> = kinds.iter().map(row).collect();
    rows.sort_by_key(|row| row.member_count);
    let mut rng = Rng::new(seed, "measured faults");
    let measured =
        rows.chunk_by_mut(|a, b| a.member_count == b.member_count).try_for_each(|rows| {
            let setup = Setup { member_count: rows[0].member_count, ..setup.clone() };
            fill_rows(rows, (network, &setup), options, &mut rng)
        });
    rows.retain(|row| !row.outcomes.is_empty());
    println!("\nLongest time without an answer, in seconds:\n\n{}", table(&rows));
    measured?;
    let outcomes = || rows.iter().flat_map(|row| &row.outcomes);
    let (count, missed) = (outcomes().count(), rows.iter().filter(|it| !it.meets_target()).count());
    match outcomes().filter(|it| it.failure.is_some()).count() {
        0 if missed > 0 => Err(format!("{missed} of {} faults miss the target", rows.len())),
        0 => Ok(format!("{count} trials passed")),
        failed => Err(format!("{failed} of {count} trials failed")),
    }
}

fn fill_rows(
    rows: &mut [Row],
    (network, setup): (&Rc<Network>, &Setup),
    options: &MeasureOptions,
    rng: &mut Rng,
) -> Result<(), String> {
    let mut running = None;
    for row in rows {
        for _ in 0..options.times {
            let start = || WatchedCluster::start(Rc::clone(network), setup);
            let mut cluster = running.take().map_or_else(start, Ok)?;
            let mut fault = cluster.draw_fault(row.kind, !options.follower, rng)?;
            fault.has_new_clients = !options.no_new_clients;
            let outcome = cluster.try_fault(&fault, Nanos::from_secs(options.hold.into()))?;
            match &outcome.failure {
                Some(failure) => println!("{failure}"),
                None => running = Some(cluster),
            }
            row.outcomes.push(outcome);
        }
    }
    running.map_or(Ok(()), |cluster| cluster.verify_and_close().map(|report| println!("{report}")))
}

impl Row {
    fn longest_wait(&self, client: usize) -> Nanos {
        self.outcomes.iter().map(|it| it.longest_waits[client]).max().unwrap_or(Nanos(0))
    }

    fn meets_target(&self) -> bool {
        self.longest_wait(0).max(self.longest_wait(1)) <= self.kind.wait_target()
    }
}

/// A table in Markdown.
fn table(rows: &[Row]) -> String {
    let number = |time| seconds(time).replace(" s", "");
    let mut text = "| fault | members | each trial | connected client | new client | target | \
                    result |\n|---|---|---|---|---|---|---|\n"
        .to_string();
    for row in rows {
        let trial = |it: &Outcome| {
            let wait = number(it.longest_waits[0].max(it.longest_waits[1]));
            if it.is_outage { format!(">{wait}") } else { wait }
        };
        let result = match row.outcomes.iter().filter(|it| it.failure.is_some()).count() {
            0 if row.meets_target() => "met".to_string(),
            0 => "missed".to_string(),
            failed => format!("{failed} failed"),
        };
        text += &format!(
            "| {:18} | {} | {} | {} | {} | {} | {result} |\n",
            row.kind,
            row.member_count,
            row.outcomes.iter().map(trial).collect::<Vec<_>>().join(" "),
            number(row.longest_wait(0)),
            number(row.longest_wait(1)),
            row.kind.wait_target().as_millis() / 1000,
        );
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(kind: Kind, waits_ms: [i64; 2], is_outage: bool) -> String {
        let (longest_waits, failure) =
            (waits_ms.map(Nanos::from_millis), is_outage.then(String::new));
        let outcomes = vec![Outcome { longest_waits, is_outage, failure }];
        table(&[Row { kind, member_count: 3, outcomes }]).lines().last().unwrap().to_string()
    }

    #[test]
    fn the_table_compares_the_longer_wait_with_the_target_of_the_fault() {
        let missed = line(Kind::HungSync, [1_500, 3_050], false);
        assert_eq!(missed, "| hung-sync          | 3 | 3.05 | 1.50 | 3.05 | 3 | missed |");
        assert!(line(Kind::HungService, [6_000, 100], false).ends_with("| 10 | met |"));
        let outage = line(Kind::Bridge, [10_500, 0], true);
        assert!(outage.contains("| >10.50 |") && outage.ends_with("| 1 failed |"), "{outage}");
    }
}
