//! Commands that read recorded frames.

use std::fmt::Write as _;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use archive::catalog::CatalogEntry;
use archive::checksum::Checksum;
use archive::tools::{self, FrameReader, ReadError, VerifyOptions};
use archive::writer::Store;
use serde_json::{Value, json};
use wire::archive::catalog::RecordingState;
use wire::frame::{DATA_HEADER_LENGTH, DataHeader, FrameType};

use super::listing::state_name;
use super::{ReadOnlyFiles, entries, store};
use crate::Failure;
use crate::terminal::output::{NegativeResult, Report, printable, report_error};

/// Maximum number of times that a recording is checked again because it has changed.
const RETRIES_MAX: usize = 10;

/// Checks one recording or all of them.
///
/// # Errors
/// [`NegativeResult`] if a recording is corrupt.
pub(super) fn verify(
    directory: &Path,
    recording: Option<i64>,
    all_segments: bool,
    checksum: Option<Checksum>,
    report: &mut Report<'_>,
) -> Result<(), Failure> {
    let store = store(Arc::new(ReadOnlyFiles), directory);
    let options = VerifyOptions { all_segments, checksum };
    report.begin_list(&json!({}), "recordings")?;
    let (mut count, mut corrupt_count) = (0, 0);
    for entry in entries(directory, recording)? {
        let entry = entry?;
        let id = entry.recording.id;
        if !exists(&entry) {
            if recording.is_some() {
                return Err(format!("recording {id} is {}", state_name(entry.state)).into());
            }
            continue;
        }
        let (entry, result) = check_with_retries(directory, entry, |entry| {
            check_entry(entry, checksum)?;
            tools::verify(&store, &entry.recording, options)
        })?;
        // A running archive has deleted the recording meanwhile.
        if !exists(&entry) {
            continue;
        }
        count += 1;
        corrupt_count += u32::from(result.is_err());
        let is_corrupt = result.as_ref().is_err_and(|error| error.corrupt_at.is_some());
        let holes = is_corrupt.then(|| tools::holes(&store, &entry.recording).ok());
        let holes = holes.flatten().unwrap_or_default();
        let state = state_name(entry.state);
        let json = || {
            let holes: Vec<Value> =
                holes.iter().map(|hole| json!({"from": hole.start, "to": hole.end})).collect();
            let range = result.as_ref().ok();
            let error = result.as_ref().err();
            json!({
                "recording_id": id,
                "state": state,
                "is_ok": error.is_none(),
                "checked_from": range.map(|range| range.start),
                "checked_to": range.map(|range| range.end),
                "corrupt_at": error.and_then(|error| error.corrupt_at),
                "holes": holes,
                "error": error.map(ToString::to_string),
            })
        };
        let text = || match &result {
            Ok(range) => {
                format!("recording {id} ({state}): ok from {} to {}", range.start, range.end)
            }
            Err(error) => {
                let text = format!("recording {id} ({state}): {}", printable(&error.to_string()));
                holes.iter().fold(text, |text, Range { start, end }| {
                    format!("{text}\n  hole from {start} to {end}")
                })
            }
        };
        report.item(json, text)?;
    }
    report.end_list(&format!("{corrupt_count} of {count} recordings have errors"))?;
    if corrupt_count == 0 { Ok(()) } else { Err(NegativeResult.into()) }
}

/// Whether the recording was not purged. The catalog keeps the entries of purged recordings.
fn exists(entry: &CatalogEntry) -> bool {
    matches!(entry.state, RecordingState::Valid | RecordingState::Invalid)
}

/// Calls `check` for a recording. After an error, reads the catalog entry again, and repeats the
/// check if the entry has changed: a running archive may have deleted segments meanwhile. Returns
/// the entry that was checked last.
pub(super) fn check_with_retries(
    directory: &Path,
    mut entry: CatalogEntry,
    mut check: impl FnMut(&CatalogEntry) -> Result<Range<i64>, ReadError>,
) -> Result<(CatalogEntry, Result<Range<i64>, ReadError>), Failure> {
    let mut result = check(&entry);
    for _ in 0..RETRIES_MAX {
        if result.is_ok() {
            break;
        }
        let current = entries(directory, Some(entry.recording.id))?.next().transpose()?;
        let is_same =
            |it: &CatalogEntry| it.state == entry.state && it.recording == entry.recording;
        let Some(changed) = current.filter(|it| !is_same(it)) else { break };
        entry = changed;
        result = check(&entry);
    }
    Ok((entry, result))
}

/// Checks the catalog entry of a recording.
fn check_entry(entry: &CatalogEntry, checksum: Option<Checksum>) -> Result<(), ReadError> {
    let error = |cause: &str| Err(ReadError { corrupt_at: None, cause: cause.to_string() });
    if !entry.is_sound() {
        return error("its entry in the catalog is corrupt");
    }
    if checksum.is_some() && entry.checksum() != checksum {
        return error("its entry in the catalog has no checksum of the requested algorithm");
    }
    Ok(())
}

/// Prints up to `limit` frames of one recording, or of each one that is in the state `Valid`.
///
/// # Errors
/// [`NegativeResult`] if a recording is corrupt. Its frames before the corrupt one are printed.
pub(super) fn dump(
    directory: &Path,
    recording: Option<i64>,
    limit: u64,
    report: &mut Report<'_>,
) -> Result<(), Failure> {
    let store = store(Arc::new(ReadOnlyFiles), directory);
    report.begin_list(&json!({}), "frames")?;
    let mut is_complete = true;
    for entry in entries(directory, recording)? {
        let entry = entry?;
        let id = entry.recording.id;
        if entry.state != RecordingState::Valid && recording.is_none() {
            continue;
        }
        let channel = printable(&entry.recording.original_channel);
        report.text(&format!("recording {id}: stream {}, {channel}", entry.recording.stream_id))?;
        if let Some(error) = dump_recording(&store, &entry, limit, report)? {
            report_error(format_args!("recording {id}: {error}"));
            is_complete = false;
        }
    }
    report.end_list("")?;
    if is_complete { Ok(()) } else { Err(NegativeResult.into()) }
}

/// Prints up to `limit` frames of a recording. Returns `Some` with the read error if one occurs.
fn dump_recording(
    store: &Store,
    entry: &CatalogEntry,
    limit: u64,
    report: &mut Report<'_>,
) -> Result<Option<ReadError>, Failure> {
    let recording = &entry.recording;
    if let Err(error) = check_entry(entry, None) {
        return Ok(Some(error));
    }
    let end = match tools::end(store, recording) {
        Ok(end) => end,
        Err(error) => return Ok(Some(error)),
    };
    let mut reader = FrameReader::new(store, recording, recording.start_position..end, false);
    for _ in 0..limit {
        match reader.next_frame() {
            Ok(None) => break,
            Ok(Some((position, frame))) => {
                let Some(header) = DataHeader::read(frame) else { break };
                let json = || frame_json(recording.id, position, &header, payload(&header, frame));
                let text = || frame_text(position, &header, payload(&header, frame));
                report.item(json, text)?;
            }
            Err(error) => return Ok(Some(error)),
        }
    }
    Ok(None)
}

/// The payload of a frame, without the zeros that align the frame. Padding frames have no payload.
fn payload<'a>(header: &DataHeader, frame: &'a [u8]) -> &'a [u8] {
    let length = usize::try_from(header.frame_length).unwrap_or(0).min(frame.len());
    frame.get(DATA_HEADER_LENGTH..length).unwrap_or_default()
}

fn type_name(header: &DataHeader) -> &'static str {
    if header.frame_type == FrameType::PADDING { "padding" } else { "data" }
}

fn frame_json(recording_id: i64, position: i64, header: &DataHeader, payload: &[u8]) -> Value {
    let mut digits = String::with_capacity(2 * payload.len());
    for byte in payload {
        // Writing to a string cannot fail.
        let _ = write!(digits, "{byte:02x}");
    }
    json!({
        "recording_id": recording_id,
        "position": position,
        "type": type_name(header),
        "frame_length": header.frame_length,
        "flags": header.flags,
        // An archive that computes checksums stores them in place of the session id.
        "session_id_or_checksum": header.session_id.0,
        "reserved_value": header.reserved_value,
        "payload": digits,
    })
}

/// A line about the frame, and its payload in lines of 16 bytes.
fn frame_text(position: i64, header: &DataHeader, payload: &[u8]) -> String {
    let mut text = format!(
        "{position}: {} frame of {} bytes, flags {:#04x}, reserved value {}",
        type_name(header),
        header.frame_length,
        header.flags,
        header.reserved_value
    );
    for (index, line) in payload.chunks(16).enumerate() {
        let digits: Vec<String> = line.iter().map(|byte| format!("{byte:02x}")).collect();
        let is_visible = |byte: u8| byte.is_ascii_graphic() || byte == b' ';
        let letter = |&byte: &u8| if is_visible(byte) { char::from(byte) } else { '.' };
        let letters: String = line.iter().map(letter).collect();
        // Writing to a string cannot fail.
        let _ = write!(text, "\n  {:06x}  {:<47}  {letters}", 16 * index, digits.join(" "));
    }
    text
}
