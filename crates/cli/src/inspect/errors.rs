//! `coracle errors`: prints the distinct errors that a driver, an archive and a member have
//! recorded, and how often each occurred.

use connection::directory::DriverDirectory;
use memory::error_log::ErrorRecord;
use runtime::utc::utc;
use serde_json::json;

use crate::Failure;
use crate::inspect::place::PlaceSelector;
use crate::terminal::output::{Report, printable, report_error};

#[derive(clap::Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    place: PlaceSelector,
    /// Print one JSON object instead of text.
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let place = arguments.place.find()?;
    if let Err(error) = DriverDirectory::open(&place.aeron_directory) {
        if place.cluster_directory.is_none() && place.archive_directory.is_none() {
            return Err(error.into());
        }
        report_error(format_args!("the driver's errors are not listed: {error}"));
    }
    let errors = place.errors()?;
    Report::print(arguments.json, |report| {
        report.begin_list(&json!({}), "errors")?;
        for (part, error) in &errors {
            let json = || {
                json!({
                    "source": part,
                    "count": error.count,
                    "first_time": utc(error.first_seen_ms),
                    "last_time": utc(error.last_seen_ms),
                    "text": error.text,
                })
            };
            report.item(json, || error_text(part, error))?;
        }
        report.end_list(&format!("{} distinct errors observed", errors.len()))
    })?;
    arguments.place.report_member()
}

/// An error as Aeron's `ErrorStat` prints it. `part` is the component that recorded the error. The
/// text names this component, unless it is the driver.
fn error_text(part: &str, error: &ErrorRecord) -> String {
    let (first, last) = (utc(error.first_seen_ms), utc(error.last_seen_ms));
    let prefix = if part == "driver" { String::new() } else { format!("{part}: ") };
    let text = error.text.lines().map(printable).collect::<Vec<_>>().join("\n");
    format!("{} observations from {first} to {last} for:\n {prefix}{text}\n", error.count)
}
