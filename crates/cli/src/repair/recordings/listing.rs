//! Commands that list recordings and errors, or print a single value.

use std::path::Path;

use archive::catalog::{CatalogEntry, CatalogReader};
use connection::directory::DriverDirectory;
use memory::error_log::ErrorRecord;
use runtime::utc::utc;
use serde_json::{Value, json};
use wire::archive::STORAGE_VERSION;
use wire::archive::catalog::RecordingState;

use super::{ReadOnlyFiles, entries, read_mark};
use crate::Failure;
use crate::inspect::describe::errors_in;
use crate::terminal::output::{Report, printable, report_error};

/// Length in bytes that Aeron assumes for a catalog entry when it computes the maximum number of
/// entries.
const ENTRY_LENGTH: u64 = 1024;

/// Lists the recording with the id `recording`, whatever its state. Without an id, lists the valid
/// recordings, or all recordings if `in_any_state` is set.
pub(super) fn describe(
    directory: &Path,
    recording: Option<i64>,
    in_any_state: bool,
    report: &mut Report<'_>,
) -> Result<(), Failure> {
    let catalog = CatalogReader::open(&ReadOnlyFiles, directory)?;
    let (capacity, next_id) = (catalog.capacity(), catalog.header().next_recording_id);
    let mark = read_mark(directory)?;
    let mark = mark.as_ref();
    let head = json!({
        "directory": directory.to_string_lossy(),
        "archive_id": mark.map(|it| it.archive_id),
        "process_id": mark.map(|it| it.process_id),
        "start_time": mark.map(|it| utc(it.start_ms)),
        "last_heartbeat_time": mark.and_then(|it| time(it.activity_ms)),
        "catalog_capacity": capacity,
        "next_recording_id": next_id,
    });
    report.begin_list(&head, "recordings")?;
    let mut count = 0;
    for entry in entries(directory, recording)? {
        let entry = entry?;
        if in_any_state || recording.is_some() || entry.state == RecordingState::Valid {
            report.item(|| recording_json(&entry), || recording_text(&entry))?;
            count += 1;
        }
    }
    report.end_list(&format!("{count} recordings in {}", directory.display()))
}

pub(super) fn state_name(state: RecordingState) -> String {
    match state {
        RecordingState::Valid => "valid".to_string(),
        RecordingState::Invalid => "invalid".to_string(),
        RecordingState::Deleted => "deleted".to_string(),
        RecordingState::Unknown(code) => format!("unknown state {code}"),
    }
}

/// Formats a time in milliseconds since 1970. Returns `None` for -1 and for very large values such
/// as `i64::MAX`, which mean that there is no time.
fn time(epoch_ms: i64) -> Option<String> {
    (0..i64::MAX / 2).contains(&epoch_ms).then(|| utc(epoch_ms))
}

fn recording_json(entry: &CatalogEntry) -> Value {
    let recording = &entry.recording;
    json!({
        "recording_id": recording.id,
        "state": state_name(entry.state),
        "start_position": recording.start_position,
        "stop_position": (!recording.is_active()).then_some(recording.stop_position),
        "start_time": time(recording.start_timestamp),
        "stop_time": time(recording.stop_timestamp),
        "stream_id": recording.stream_id,
        "session_id": recording.session_id,
        "original_channel": recording.original_channel,
        "stripped_channel": recording.stripped_channel,
        "source_identity": recording.source_identity,
        "initial_term_id": recording.initial_term_id,
        "term_buffer_length": recording.term_buffer_length,
        "segment_file_length": recording.segment_file_length,
        "mtu_length": recording.mtu_length,
        "control_session_id": recording.control_session_id,
        "correlation_id": recording.correlation_id,
    })
}

fn recording_text(entry: &CatalogEntry) -> String {
    let recording = &entry.recording;
    let end = if recording.is_active() {
        "no stop position".to_string()
    } else {
        format!("to {}", recording.stop_position)
    };
    let stop = time(recording.stop_timestamp).map_or_else(String::new, |it| format!(" to {it}"));
    format!(
        "recording {}: {}, from {}, {end}\n  \
         stream {}, session {}, channel {}, source {}\n  \
         time {}{stop}\n  \
         terms of {} bytes from term {}, segments of {} bytes, MTU {}",
        recording.id,
        state_name(entry.state),
        recording.start_position,
        recording.stream_id,
        recording.session_id,
        printable(&recording.original_channel),
        printable(&recording.source_identity),
        time(recording.start_timestamp).unwrap_or_default(),
        recording.term_buffer_length,
        recording.initial_term_id,
        recording.segment_file_length,
        recording.mtu_length,
    )
}

/// Lists the errors of the archive, and those of its driver if the driver's directory exists.
pub(super) fn errors(directory: &Path, report: &mut Report<'_>) -> Result<(), Failure> {
    let mark = read_mark(directory)?.ok_or("the archive has no complete mark file")?;
    report.begin_list(&json!({}), "errors")?;
    for error in errors_in(&mark.path)? {
        add_error("archive", &error, report)?;
    }
    add_driver_errors(&mark.aeron_directory, report)
}

/// Adds the errors of a driver to a list, and ends the list. If the driver's directory cannot be
/// opened, the command only says so and does not fail, because drivers may remove their directory
/// when they end.
pub(crate) fn add_driver_errors(directory: &Path, report: &mut Report<'_>) -> Result<(), Failure> {
    match DriverDirectory::open(directory) {
        Ok(driver) => {
            for error in driver.errors() {
                add_error("driver", &error, report)?;
            }
        }
        Err(error) => report_error(format_args!("the driver's errors are not listed: {error}")),
    }
    report.end_list("")
}

/// Adds an error to a list. `source` is "archive", "driver", or the name of the mark file that
/// holds the error.
pub(crate) fn add_error(
    source: &str,
    error: &ErrorRecord,
    report: &mut Report<'_>,
) -> Result<(), Failure> {
    let (first, last) = (utc(error.first_seen_ms), utc(error.last_seen_ms));
    let json = || {
        json!({
            "source": source,
            "count": error.count,
            "first_time": first,
            "last_time": last,
            "text": error.text,
        })
    };
    let text = || {
        let lines: Vec<String> = error.text.lines().map(printable).collect();
        format!("{source}: {} times from {first} to {last}: {}", error.count, lines.join("\n  "))
    };
    report.item(json, text)
}

pub(super) fn pid(directory: &Path, report: &mut Report<'_>) -> Result<(), Failure> {
    let mark = read_mark(directory)?.ok_or("the archive has no complete mark file")?;
    report.write(&json!({"process_id": mark.process_id}), &format!("{}", mark.process_id))
}

/// Prints the number of valid recordings.
pub(super) fn count_entries(directory: &Path, report: &mut Report<'_>) -> Result<(), Failure> {
    let mut count = 0;
    for entry in entries(directory, None)? {
        count += u64::from(entry?.state == RecordingState::Valid);
    }
    report.write(&json!({"count": count}), &format!("{count}"))
}

pub(super) fn max_entries(directory: &Path, report: &mut Report<'_>) -> Result<(), Failure> {
    let count = CatalogReader::open(&ReadOnlyFiles, directory)?.capacity() / ENTRY_LENGTH;
    report.write(&json!({"max_entries": count}), &format!("{count}"))
}

pub(super) fn capacity(directory: &Path, report: &mut Report<'_>) -> Result<(), Failure> {
    let capacity = CatalogReader::open(&ReadOnlyFiles, directory)?.capacity();
    report.write(&json!({"catalog_capacity": capacity}), &format!("{capacity}"))
}

/// Prints that the archive needs no migration. Coracle has no migrations, because it supports only
/// one major version of the catalog. Opening a catalog of another major version fails.
pub(super) fn migrate(directory: &Path, report: &mut Report<'_>) -> Result<(), Failure> {
    let version = CatalogReader::open(&ReadOnlyFiles, directory)
        .map_err(|error| format!("{error}: use Aeron's ArchiveTool to migrate the archive"))?
        .header()
        .version;
    let text = format!(
        "catalog version {version} is compatible with {STORAGE_VERSION}: no migration is needed"
    );
    report.write(&json!({"version": version.to_string()}), &text)
}
