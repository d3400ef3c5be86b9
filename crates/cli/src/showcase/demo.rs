//! `coracle demo`: runs a cluster of three nodes on this machine, and kills the leader under load.
//! The nodes are child processes. docs/reference/demo.md describes the demo.
//!
//! ```text
//! this process: orders -> pacer -> trader ==UDP==> leader
//!               oracle <- answers, and market data from a follower
//!               script, view <- counters and queries <- node 0, 1, 2
//! ```

mod clients;
mod directories;
mod nodes;
mod oracle;
mod pacer;
mod ports;
mod report;
mod runner;
mod script;
mod status;
mod view;

use std::ops::RangeInclusive;
use std::path::PathBuf;

use clap::value_parser;

use crate::Failure;
use crate::showcase::orders::source::{self, Generator, Request};
use pacer::Pacer;
use report::SEND_DURATION_MIN;
use runner::{Demo, Input};

/// Generated orders and cancels per second, by default.
const DEFAULT_RATE: u64 = 4_000;
/// For how many seconds orders are sent, by default.
const DEFAULT_DURATION: u64 = 12;
/// Allowed durations in seconds. Less than 8 s is too short for all stages of the demo.
const DURATIONS: RangeInclusive<u64> = 8..=86_400;
/// Minimum number of orders and cancels, so that every stage of the demo has enough of them.
const ORDERS_MIN: u64 = 1_000;

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// File of exchange events, plain or compressed with xz, to use instead of generated orders.
    #[arg(long, value_name = "FILE")]
    orders: Option<PathBuf>,
    /// How long to send orders, 12 s by default. With --orders, give this or --rate, not both.
    #[arg(long, value_name = "SECONDS", value_parser = value_parser!(u64).range(DURATIONS))]
    duration: Option<u64>,
    /// Orders and cancels per second, 4000 by default. With --orders, the default rate spreads the
    /// orders of the file over the duration.
    #[arg(long, value_name = "COUNT", value_parser = value_parser!(u64).range(1..=1_000_000))]
    rate: Option<u64>,
    /// Seed of the generated orders.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Keep the nodes' directories and output.
    #[arg(long)]
    keep: bool,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let input = input(arguments)?;
    let stop = os::signal::termination()?;
    let demo = Demo::prepare(input, arguments.keep)?;
    demo.run(&stop)
}

fn input(arguments: &Arguments) -> Result<Input, Failure> {
    let Some(file) = &arguments.orders else {
        let rate = arguments.rate.unwrap_or(DEFAULT_RATE);
        let total = rate * arguments.duration.unwrap_or(DEFAULT_DURATION);
        let count = usize::try_from(total)?;
        let requests: Box<dyn Iterator<Item = Request>> =
            Box::new(Generator::new(arguments.seed).take(count));
        return Ok(Input { requests, pacer: pacer(total, rate)?, trades_in_file: None });
    };
    let orders = source::read(file)?;
    let total = orders.requests.len() as u64;
    let rate = match (arguments.rate, arguments.duration) {
        (Some(rate), None) => rate,
        (Some(_), Some(_)) => {
            return Err("with --orders, give --rate or --duration, not both".into());
        }
        // Rounded down, so that sending takes at least this duration.
        (None, duration) => (total / duration.unwrap_or(DEFAULT_DURATION)).max(1),
    };
    let trades_in_file = Some((orders.trades_reported, orders.volume_reported));
    let requests = Box::new(orders.requests.into_iter());
    Ok(Input { requests, pacer: pacer(total, rate)?, trades_in_file })
}

/// Schedules `total` requests. Refuses schedules that are too short for the demo.
fn pacer(total: u64, rate: u64) -> Result<Pacer, Failure> {
    let pacer = Pacer::new(total, rate);
    if total < ORDERS_MIN {
        return Err(format!(
            "{total} orders and cancels are too few: at least {ORDERS_MIN} are needed"
        )
        .into());
    }
    if pacer.span() < SEND_DURATION_MIN {
        let millis = pacer.span().as_millis();
        return Err(format!(
            "{total} orders and cancels at {rate} per second take {millis} ms: lower --rate, so \
             that they take at least 8 s"
        )
        .into());
    }
    Ok(pacer)
}

#[cfg(test)]
mod tests {
    use super::*;
    use runtime::Nanos;

    fn arguments(orders: Option<PathBuf>, rate: Option<u64>, duration: Option<u64>) -> Arguments {
        Arguments { orders, duration, rate, seed: 1, keep: false }
    }

    #[test]
    fn generated_orders_last_for_the_given_duration() {
        let input = input(&arguments(None, Some(500), Some(9))).unwrap();
        assert_eq!((input.pacer.total(), input.pacer.span()), (4_500, Nanos::from_secs(9)));
        assert_eq!(input.requests.count(), 4_500);
        assert_eq!(input.trades_in_file, None);
    }

    #[test]
    fn a_file_is_sent_at_the_given_rate_or_for_the_given_duration() {
        let line =
            r#"1 order_created {"price": "236.47", "amount": "2.5", "id": 7, "order_type": 1}"#;
        let path = std::env::temp_dir().join(format!("coracle-demo-{}.log", std::process::id()));
        std::fs::write(&path, format!("{line}\n").repeat(2_000)).unwrap();
        let span = |rate, duration| {
            let result = input(&arguments(Some(path.clone()), rate, duration));
            result.map(|input| input.pacer.span()).map_err(|error| error.to_string())
        };
        assert_eq!(span(Some(200), None), Ok(Nanos::from_secs(10)));
        assert!(span(None, Some(11)).unwrap() >= Nanos::from_secs(11));
        assert!(span(None, None).unwrap() >= Nanos::from_secs(DEFAULT_DURATION.cast_signed()));
        let short = span(Some(2_000), None).unwrap_err();
        assert!(short.starts_with("2000 orders and cancels at 2000 per second take 1000 ms: "));
        assert!(span(Some(200), Some(10)).is_err());
        std::fs::write(&path, line).unwrap();
        assert!(span(None, None).unwrap_err().contains("too few"));
        std::fs::remove_file(&path).unwrap();
    }
}
