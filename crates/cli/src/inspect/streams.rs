//! `coracle streams`: prints the publications and images of a driver, with their backlogs.

use connection::directory::DriverDirectory;
use host::monitor::{Stream, streams};
use serde_json::json;

use crate::Failure;
use crate::inspect::place::PlaceSelector;
use crate::inspect::stat::group_digits;
use crate::terminal::output;
use crate::terminal::table::Align::{Left, Right};
use crate::terminal::table::{UNKNOWN, table};

#[derive(clap::Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    place: PlaceSelector,
    /// Print one JSON object instead of text. It also has the position of each subscriber.
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    print(arguments)?;
    arguments.place.report_member()
}

fn print(arguments: &Arguments) -> Result<(), Failure> {
    let streams = streams(&DriverDirectory::open(&arguments.place.find()?.aeron_directory)?);
    if arguments.json {
        return output::print(format_args!("{}\n", json!({"streams": streams})));
    }
    let columns = [
        ("STREAM", Right),
        ("SESSION", Right),
        ("KIND", Left),
        ("POSITION", Right),
        ("BACKLOG", Right),
        ("WINDOW", Right),
        ("SUBSCRIBERS", Right),
        ("CHANNEL", Left),
    ];
    output::print(format_args!("{}", table(columns, streams.into_iter().map(stream_row))))
}

fn stream_row(stream: Stream) -> [String; 8] {
    let window = stream.publisher_limit.map(|limit| limit.saturating_sub(stream.position).max(0));
    [
        stream.stream_id.to_string(),
        stream.session_id.to_string(),
        stream.kind.name().to_string(),
        group_digits(stream.position),
        group_digits(stream.backlog_bytes),
        window.map_or_else(|| UNKNOWN.to_string(), group_digits),
        stream.subscribers.len().to_string(),
        stream.channel,
    ]
}
