//! `coracle stat`: prints the counters of a driver.

use std::fmt::Write as _;

use connection::directory::DriverDirectory;
use memory::counters::CounterRecord;
use runtime::utc::utc;
use runtime::{Nanos, Now};
use serde_json::{Value, json};

use crate::Failure;
use crate::inspect::place::PlaceSelector;
use crate::terminal::output;

#[derive(clap::Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    place: PlaceSelector,
    /// Repeat every SECONDS until interrupted; every second if no number is given.
    #[arg(long, value_name = "SECONDS", num_args = 0..=1, default_missing_value = "1")]
    watch: Option<u32>,
    /// Print one line with a JSON object instead of a table.
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let open = || -> Result<_, Failure> {
        Ok(DriverDirectory::open(&arguments.place.find()?.aeron_directory)?)
    };
    let mut directory = open()?;
    loop {
        let now = os::clock::now();
        if arguments.json {
            output::print(format_args!("{}\n", counters_json(&directory, now)))?;
        } else {
            output::print(format_args!("{}", table(&directory, now)))?;
        }
        let Some(seconds) = arguments.watch else { return arguments.place.report_member() };
        os::thread::sleep(Nanos::from_secs(i64::from(seconds.max(1))));
        // A driver that starts again has new files. Until then, the old one is shown as it ended.
        directory = open().unwrap_or(directory);
        if !arguments.json {
            output::print(format_args!("\n"))?;
        }
    }
}

fn counters_json(directory: &DriverDirectory, now: Now) -> Value {
    let counters = directory.counters().records().map(|record| {
        json!({
            "id": record.id.0,
            "type_id": record.type_id.0,
            "label": record.label,
            "value": record.value,
            "registration_id": record.registration_id,
            "owner_id": record.owner_id,
        })
    });
    json!({
        "time": utc(now.epoch_millis()),
        "process_id": directory.header().pid,
        "heartbeat_age_ms": directory.heartbeat_age_ms(now),
        "counters": counters.collect::<Vec<_>>(),
    })
}

/// The counters as a table, below a line about the driver.
fn table(directory: &DriverDirectory, now: Now) -> String {
    let version = directory.version();
    let mut text = format!(
        "{} - CnC v{}.{}.{}, pid {}, ",
        utc(now.epoch_millis()),
        version.major(),
        version.minor(),
        version.patch(),
        directory.header().pid,
    );
    text += &match directory.heartbeat_age_ms(now) {
        Some(age) => format!("heartbeat age {age} ms\n"),
        None => "shut down\n".to_string(),
    };
    for record in directory.counters().records() {
        append_counter(&mut text, &record);
    }
    text
}

fn append_counter(text: &mut String, record: &CounterRecord) {
    let CounterRecord { id, value, label, .. } = record;
    let label = output::printable(label);
    // Writing to a string cannot fail.
    let _ = writeln!(text, "{:>3}: {:>20} - {label}", id.0, group_digits(*value));
}

/// Formats a number with commas between groups of three digits.
pub(crate) fn group_digits(value: i64) -> String {
    let digits = value.unsigned_abs().to_string();
    let mut text = if value < 0 { "-".to_string() } else { String::new() };
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digits_are_grouped_by_three_from_the_right() {
        let shown = [0, 999, 1000, 1_234_567, -1000, -999, i64::MIN].map(group_digits);
        let expected =
            ["0", "999", "1,000", "1,234,567", "-1,000", "-999", "-9,223,372,036,854,775,808"];
        assert_eq!(shown, expected);
    }
}
