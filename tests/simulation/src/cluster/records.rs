//! Compares the catalog of a member's archive with the member's `recording.log`, and reads the
//! snapshots of its consensus module. I-17 is an invariant in docs/internals/invariants.md.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use archive::segment::{Layout, file_name};
use runtime::Ports;
use runtime::files::read_exact_at;
use wire::archive::catalog::{self, CatalogHeader, Frame, RecordingState};
use wire::bytes::Reader;
use wire::cluster::node_state;
use wire::cluster::recording_log::{Entry, EntryKind};
use wire::frame::{DATA_HEADER_LENGTH, TERM_ID_OFFSET};
use wire::position::is_term_length;

use super::frames::{ALIGNMENT, normalise};
use super::node::{ARCHIVE_DIRECTORY, CLUSTER_DIRECTORY};
use super::pieces::{Scar, Whole, undo_damage};

/// The service id of the consensus module in `recording.log`.
const MODULE_SERVICE_ID: i32 = -1;

pub(super) fn read_file(ports: &Ports, path: &Path) -> Option<Vec<u8>> {
    let file = ports.files.open(path).ok()?;
    let mut bytes = vec![0; usize::try_from(file.length().ok()?).ok()?];
    read_exact_at(&*file, &mut bytes, 0).ok()?;
    Some(bytes)
}

/// The fields of a catalog entry that are checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct CatalogEntry {
    is_valid: bool,
    /// Stop position; `None` while the recording is active.
    stop: Option<i64>,
    /// Stream id and session id.
    stream: (i32, i32),
}

/// Checks the catalog (I-17): recording ids are unique, no stream has two active recordings, and
/// every recording that `recording.log` names exists. The recordings of snapshots must have
/// stopped.
pub(super) fn check_catalog(ports: &Ports) -> Result<(), String> {
    let Some(bytes) = read_file(ports, &Path::new(ARCHIVE_DIRECTORY).join(catalog::FILE_NAME))
    else {
        return Ok(());
    };
    let header = CatalogHeader::decode(&bytes).map_err(|error| error.to_string())?;
    let mut recordings = BTreeMap::new();
    let mut active = BTreeSet::new();
    let mut at = catalog::HEADER_LENGTH;
    while let Some(rest) = bytes.get(at..).filter(|rest| rest.len() >= catalog::HEADER_LENGTH) {
        let frame = Frame::decode(rest).map_err(|error| error.to_string())?;
        let Some(Frame { state, descriptor, length, .. }) = frame else { break };
        at += length;
        let stop = Some(descriptor.stop_position).filter(|&it| it >= 0);
        let stream = (descriptor.stream_id, descriptor.session_id);
        let is_valid = state == RecordingState::Valid;
        let id = descriptor.recording_id;
        let next_id = header.next_recording_id;
        if id < 0 || id >= next_id {
            return Err(format!("recording id {id} is invalid: the next id is {next_id}"));
        }
        if recordings.insert(id, CatalogEntry { is_valid, stop, stream }).is_some() {
            return Err(format!("recording {id} has two entries"));
        }
        if is_valid && stop.is_none() && !active.insert(stream) {
            return Err(format!("stream {stream:?} has a second active recording: {id}"));
        }
    }
    check_entries(&recording_log(ports), &recordings)
}

fn check_entries(bytes: &[u8], recordings: &BTreeMap<i64, CatalogEntry>) -> Result<(), String> {
    let mut reader = Reader::new(bytes);
    while let Ok(entry) = Entry::read(&mut reader) {
        let Some(entry) = entry.filter(|it| it.is_valid && it.recording_id >= 0) else { continue };
        let Some(recording) = recordings.get(&entry.recording_id).filter(|it| it.is_valid) else {
            return Err(format!("the catalog has no recording for {entry:?}"));
        };
        if entry.kind != EntryKind::Term && recording.stop.is_none() {
            return Err(format!("the recording of {entry:?} is active: {recording:?}"));
        }
    }
    Ok(())
}

/// Checks that no term in `recording.log` begins beyond `end`, the end of the log (I-17). During a
/// copy of the log such terms exist, and until the member has dropped them after a failed one.
pub(super) fn check_terms_within(ports: &Ports, end: i64) -> Result<(), String> {
    let bytes = recording_log(ports);
    let is_beyond = |it: &Entry<'_>| it.kind == EntryKind::Term && it.term_base_log_position > end;
    let beyond = valid_entries(&bytes).find(is_beyond);
    beyond.map_or(Ok(()), |term| Err(format!("{term:?} begins beyond the end of the log, {end}")))
}

/// The valid entries of `recording.log` in `bytes`.
fn valid_entries(bytes: &[u8]) -> impl Iterator<Item = Entry<'_>> {
    let mut reader = Reader::new(bytes);
    std::iter::from_fn(move || Entry::read(&mut reader).ok()).flatten().filter(|it| it.is_valid)
}

fn recording_log(ports: &Ports) -> Vec<u8> {
    read_file(ports, &Path::new(CLUSTER_DIRECTORY).join("recording.log")).unwrap_or_default()
}

/// Positions of the valid snapshots of the consensus module, the newest first.
pub(super) fn snapshot_positions(ports: &Ports) -> Vec<i64> {
    let bytes = recording_log(ports);
    let is_module =
        |it: &Entry<'_>| it.kind == EntryKind::Snapshot && it.service_id == MODULE_SERVICE_ID;
    let mut positions: Vec<_> =
        valid_entries(&bytes).filter(is_module).map(|entry| entry.log_position).collect();
    positions.sort_unstable_by(|left, right| right.cmp(left));
    positions
}

/// The terms, the snapshots and the segments of the log, as bytes that only a change of the log
/// changes.
pub(super) fn log_content(ports: &Ports) -> Vec<u8> {
    let records = recording_log(ports);
    let numbers = |it: Entry<'_>| [it.leadership_term_id, it.term_base_log_position];
    let mut bytes: Vec<u8> =
        valid_entries(&records).flat_map(numbers).flat_map(i64::to_le_bytes).collect();
    let (archive, prefix) =
        (Path::new(ARCHIVE_DIRECTORY), format!("{}-", log_recording(ports).unwrap_or(-1)));
    for entry in ports.files.list(archive).unwrap_or_default() {
        if entry.name.starts_with(&prefix) && entry.name.ends_with(".rec") {
            let segment = read_file(ports, &archive.join(&entry.name)).unwrap_or_default();
            bytes.extend(segment.into_iter().filter(|&byte| byte != 0));
        }
    }
    bytes
}

/// The candidate term in `node-state.dat`; `None` if the file cannot be read.
pub(super) fn stored_term(ports: &Ports) -> Option<i64> {
    let bytes = read_file(ports, &Path::new(CLUSTER_DIRECTORY).join(node_state::FILE_NAME))?;
    Some(node_state::find(&bytes).ok()?.candidate.candidate_term_id)
}

/// Where the oldest leadership term of `recording.log` begins; 0 without one.
pub(super) fn first_term_base(ports: &Ports) -> i64 {
    let bytes = recording_log(ports);
    let terms = valid_entries(&bytes).filter(|entry| entry.kind == EntryKind::Term);
    terms.map(|entry| entry.term_base_log_position).min().unwrap_or(0)
}

/// Position of the newest valid snapshot of the consensus module; 0 if there is none.
pub(super) fn newest_snapshot(ports: &Ports) -> i64 {
    snapshot_positions(ports).first().copied().unwrap_or(0)
}

/// Recording id of the log, from the first term entry of `recording.log` that has one. An entry
/// without a recording id was written before the recording began.
pub(super) fn log_recording(ports: &Ports) -> Option<i64> {
    let bytes = recording_log(ports);
    let mut terms = valid_entries(&bytes).filter(|entry| entry.kind == EntryKind::Term);
    terms.find(|entry| entry.recording_id >= 0).map(|entry| entry.recording_id)
}

/// Start position of the log in the catalog; `None` if the member has no log.
pub(super) fn log_start(ports: &Ports) -> Option<i64> {
    log_layout(ports).map(|(start, _)| start)
}

/// Start position and layout of the log in the catalog; `None` if the member has no log.
pub(super) fn log_layout(ports: &Ports) -> Option<(i64, Layout)> {
    layout_of(ports, log_recording(ports)?)
}

/// Recording id, log position and service id of each valid entry of a snapshot.
pub(super) fn snapshot_recordings(ports: &Ports) -> Vec<(i64, i64, i32)> {
    let bytes = recording_log(ports);
    let snapshots = valid_entries(&bytes).filter(|entry| entry.kind == EntryKind::Snapshot);
    snapshots.map(|entry| (entry.recording_id, entry.log_position, entry.service_id)).collect()
}

/// Start position and layout of a recording in the catalog.
pub(super) fn layout_of(ports: &Ports, id: i64) -> Option<(i64, Layout)> {
    let bytes = read_file(ports, &Path::new(ARCHIVE_DIRECTORY).join(catalog::FILE_NAME))?;
    let mut at = catalog::HEADER_LENGTH;
    loop {
        let Frame { descriptor, length, .. } = Frame::decode(bytes.get(at..)?).ok()??;
        if descriptor.recording_id == id {
            let (start, term_length) = (descriptor.start_position, descriptor.term_buffer_length);
            // A corrupt catalog may have any lengths.
            let lengths = [term_length, descriptor.segment_file_length];
            let is_valid = start >= 0 && lengths.into_iter().all(is_term_length);
            return is_valid.then(|| (start, Layout::new(start, term_length, lengths[1])));
        }
        at += length;
    }
}

/// Log position and first segment of each valid snapshot of the consensus module. The fields of
/// frame headers that depend on the recorded stream are zero, so that members can be compared.
pub(super) fn module_snapshots(ports: &Ports, scars: &[Scar]) -> Vec<(i64, Vec<u8>)> {
    let entries = recording_log(ports);
    let is_module =
        |it: &Entry<'_>| it.kind == EntryKind::Snapshot && it.service_id == MODULE_SERVICE_ID;
    let mut snapshots = Vec::new();
    for entry in valid_entries(&entries).filter(is_module) {
        let path = Path::new(ARCHIVE_DIRECTORY).join(file_name(entry.recording_id, 0));
        if let Some(mut bytes) = read_file(ports, &path) {
            // On an earlier disk of the member, the path may have been that of another snapshot.
            let whole =
                Whole::Snapshot { position: entry.log_position, service_id: MODULE_SERVICE_ID };
            let own: Vec<_> = scars.iter().filter(|it| it.id.0 == whole).cloned().collect();
            undo_damage(&own, (&path, 0), &mut bytes);
            snapshots.push((entry.log_position, make_comparable(bytes)));
        }
    }
    snapshots
}

/// Makes the first segment of a snapshot comparable: cuts off the part after the last frame, and
/// zeroes the fields that depend on the stream. The term id in the frame headers is one of them,
/// because a stream begins with a random term id.
fn make_comparable(mut bytes: Vec<u8>) -> Vec<u8> {
    let mut end = 0;
    while let Some(header) = bytes.get(end..end + DATA_HEADER_LENGTH) {
        let length = i32::from_le_bytes([header[0], header[1], header[2], header[3]]);
        let Some(length) = usize::try_from(length).ok().filter(|&length| length > 0) else { break };
        // A sector of garbage may reach beyond the last frame.
        let term_offset = u16::from_le_bytes([header[8], header[9]]);
        if usize::from(term_offset) != end % (1 << 16) || length > bytes.len() {
            break;
        }
        bytes[end + TERM_ID_OFFSET..end + TERM_ID_OFFSET + 4].fill(0);
        end += length.next_multiple_of(ALIGNMENT);
    }
    bytes.truncate(end);
    // Zeroes the other fields, up to the first invalid frame if there is one.
    let _ = normalise(&mut bytes);
    bytes
}
