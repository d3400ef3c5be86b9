//! `coracle bench exchange`: the typed exchange with its defaults, beside the same matching on
//! Aeron Cluster.

pub(crate) mod script;

use script::{Script, Trades};

use crate::pairs::{self, BenchConfig, Runner, Sides};
use crate::report::{self, Better, Column, Run};
use crate::{Failure, cluster, latency};

const COLUMNS: &[Column] = &[
    Column { name: "orders/s", better: Better::More },
    Column { name: "p50 us", better: Better::Less },
    Column { name: "p99 us", better: Better::Less },
    Column { name: "p99.9 us", better: Better::Less },
    Column { name: "fill p50", better: Better::Less },
    Column { name: "fill p99", better: Better::Less },
    Column { name: "market p50", better: Better::Less },
    Column { name: "market p99", better: Better::Less },
    Column { name: "CPU us each", better: Better::Less },
];

/// Measures at these rates. Without any: at saturation, and then at half of the rival's rate, or
/// else of Coracle's.
///
/// # Errors
/// A process fails, or a side has made wrong trades.
pub(crate) fn run(
    config: &BenchConfig,
    (title, script): (&str, &Script),
    rates: &[u32],
) -> Result<(), Failure> {
    let at = |rate: Option<u32>| {
        let pace = rate.map_or_else(|| "saturation".into(), |it| format!("{it} a second"));
        (config.print)(format_args!("{title}, at {pace}\n"))?;
        let measure = |runner: &mut Runner<'_>| measure(runner, script, rate.unwrap_or(0));
        pairs::run_pairs(config, Sides::BOTH, COLUMNS, measure, |_| "")
    };
    if !rates.is_empty() {
        return rates.iter().try_for_each(|it| at(Some(*it)).map(drop));
    }
    let pairs = at(None)?;
    let runs = pairs.iter().filter_map(|it| it.rival.as_ref().or(it.coracle.as_ref()));
    let medians = report::median_values(&runs.collect::<Vec<_>>()).ok_or("nothing was measured")?;
    at(Some((medians[0] as u32 / 2).max(1))).map(drop)
}

fn measure(runner: &mut Runner<'_>, script: &Script, rate: u32) -> Result<Run, Failure> {
    let mut options = match runner.is_coracle() {
        true => {
            runner.start_nodes(&[("--service", "exchange".into()), ("--time-unit", "ns".into())])?.1
        }
        false => cluster::start_exchange(runner)?,
    };
    let [steps, times] = ["script", "times"].map(|it| runner.memory_directory().join(it));
    script.write(&steps)?;
    options.extend(runner.duration_options());
    options.extend([
        ("script", steps.display().to_string()),
        ("rate", rate.to_string()),
        ("out", times.display().to_string()),
    ]);
    let trader = runner.start("trader", &options)?;
    let measured = runner.measure(trader)?;
    let line = runner.wait_for_line(trader, "TRADES")?;
    runner.kill_all();
    check_trades(script, &line)?;
    let mut values = vec![measured.messages_per_second()];
    for (kind, count) in [3, 2, 2].into_iter().enumerate() {
        let times = latency::read_counts(format!("{}{kind}", times.display()).as_ref())?;
        let quantiles = [0.5, 0.99, 0.999].into_iter().take(count);
        values.extend(quantiles.map(|it| times.value_at_quantile(it) as f64 / 1e3));
    }
    values.push(measured.usage.own * 1e6 / values[0]);
    Ok(Run { values, usage: measured.usage })
}

/// The line has the number of all commands, and the hashes of their [`Trades`].
fn check_trades(script: &Script, line: &str) -> Result<(), Failure> {
    let numbers = line.split(' ').map(str::parse).collect::<Result<Vec<i64>, _>>()?;
    match *numbers {
        [count, fills, public]
            if script.trades(count.try_into()?).0 == Trades { fills, public } =>
        {
            Ok(())
        }
        _ => Err(format!("the trades differ from those of the order book: {line}").into()),
    }
}
