//! `coracle loss`: prints the loss report of a driver.

use memory::loss_report::LossRecord;
use runtime::utc::utc;
use serde_json::{Value, json};

use crate::Failure;
use crate::inspect::place::PlaceSelector;
use crate::inspect::stat::group_digits;
use crate::terminal::output;
use crate::terminal::table::Align::{Left, Right};
use crate::terminal::table::table;

#[derive(clap::Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    place: PlaceSelector,
    /// Print one JSON object instead of text.
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    print(arguments)?;
    arguments.place.report_member()
}

fn print(arguments: &Arguments) -> Result<(), Failure> {
    let losses = arguments.place.find()?.losses()?;
    if arguments.json {
        let losses: Vec<Value> = losses.iter().map(loss_json).collect();
        return output::print(format_args!("{}\n", json!({"losses": losses})));
    }
    if losses.is_empty() {
        return output::print(format_args!("no loss observed\n"));
    }
    let columns = [
        ("LOSSES", Right),
        ("BYTES", Right),
        ("FIRST", Left),
        ("LAST", Left),
        ("STREAM", Right),
        ("SESSION", Right),
        ("SOURCE", Left),
        ("CHANNEL", Left),
    ];
    output::print(format_args!("{}", table(columns, losses.into_iter().map(loss_row))))
}

fn loss_row(loss: LossRecord) -> [String; 8] {
    [
        group_digits(loss.count),
        group_digits(loss.bytes_lost),
        utc(loss.first_loss_ms),
        utc(loss.last_loss_ms),
        loss.stream_id.0.to_string(),
        loss.session_id.0.to_string(),
        loss.source,
        loss.channel,
    ]
}

fn loss_json(loss: &LossRecord) -> Value {
    json!({
        "count": loss.count,
        "lost_bytes": loss.bytes_lost,
        "first_time": utc(loss.first_loss_ms),
        "last_time": utc(loss.last_loss_ms),
        "stream_id": loss.stream_id.0,
        "session_id": loss.session_id.0,
        "source": loss.source,
        "channel": loss.channel,
    })
}
