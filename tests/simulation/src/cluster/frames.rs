//! Reads the logs on the disks of members and makes them comparable.
//!
//! Some bytes of a recorded log may differ between members, so they are set to zero first:
//!
//! - the session id of each frame, or the checksum that an archive writes in its place;
//! - the stream id and the reserved value of each frame;
//! - the content of padding frames;
//! - the bytes that fill a frame up to its alignment.
//!
//! Ids such as I-17 refer to the list of invariants in docs/internals/invariants.md.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use archive::segment::{Layout, file_name};
use runtime::Ports;
use runtime::files::read_exact_at;
use wire::bytes::Reader;
use wire::cluster::recording_log::{Entry, EntryKind};
use wire::frame::{
    DATA_HEADER_LENGTH, FrameType, RESERVED_VALUE_OFFSET, SESSION_ID_OFFSET, TERM_ID_OFFSET,
    TYPE_OFFSET,
};

use super::node::{ARCHIVE_DIRECTORY, CLUSTER_DIRECTORY, SEGMENT_LENGTH, TERM_LENGTH};
use super::pieces::{Scar, undo_damage};
use super::records;

/// An entry that consists of zeros. A power cut while an entry is appended can leave this.
const ZEROED_ENTRY: Entry<'_> = Entry {
    recording_id: 0,
    leadership_term_id: 0,
    term_base_log_position: 0,
    log_position: 0,
    timestamp: 0,
    service_id: 0,
    kind: EntryKind::Term,
    is_valid: true,
};

/// Frames begin at multiples of this many bytes.
pub(super) const ALIGNMENT: usize = 32;

/// The files of a member, read from outside its process.
pub(super) struct Disk {
    ports: Ports,
    /// Recording id of the log, once it was found.
    recording: Option<i64>,
    /// Start position of that recording when it was last looked up.
    start: i64,
    layout: Layout,
    /// All damage that the test has ever done to this member. Log and snapshots are read as they
    /// were written, so that all checks apply to a damaged member too.
    pub(super) scars: Vec<Scar>,
}

impl Disk {
    pub(super) fn new(ports: Ports) -> Self {
        Self { ports, recording: None, start: 0, layout: usual_layout(), scars: Vec::new() }
    }

    /// Reads again which recording has the log, and where it begins.
    fn find_log(&mut self) {
        self.recording = records::log_recording(&self.ports);
        (self.start, self.layout) =
            records::log_layout(&self.ports).unwrap_or_else(|| (0, usual_layout()));
    }

    /// The ports through which the test reads the files.
    pub(super) const fn ports(&self) -> &Ports {
        &self.ports
    }

    /// Checks that leadership terms follow each other without a gap in one recording, and that no
    /// snapshot of a service has two entries for the same position (I-17).
    pub(super) fn check_records(&mut self, first_term_base: i64) -> Result<(), String> {
        let path = Path::new(CLUSTER_DIRECTORY).join("recording.log");
        let Ok(file) = self.ports.files.open(&path) else { return Ok(()) };
        let mut bytes = vec![0; file.length().map_or(0, |it| usize::try_from(it).unwrap_or(0))];
        read_exact_at(&*file, &mut bytes, 0).map_err(|error| error.to_string())?;
        let mut reader = Reader::new(&bytes);
        let mut terms: Vec<Entry<'_>> = Vec::new();
        let mut snapshots = BTreeSet::new();
        while let Ok(entry) = Entry::read(&mut reader) {
            let Some(entry) = entry.filter(|entry| entry.is_valid) else { continue };
            if entry == ZEROED_ENTRY {
                break;
            }
            match entry.kind {
                EntryKind::Term => terms.push(entry),
                EntryKind::Snapshot
                    if !snapshots.insert((entry.log_position, entry.service_id)) =>
                {
                    return Err(format!("a snapshot has two entries: {entry:?}"));
                }
                _ => {}
            }
        }
        // A member that skipped a term may record it after newer terms.
        terms.sort_by_key(|term| term.leadership_term_id);
        // A member with a snapshot must have entries for all terms, even if it has purged the log
        // of these terms. Followers compare their own terms with these entries. A member without a
        // snapshot may have only the later entries, if it crashed while it was removing its terms.
        let first = terms.first().filter(|_| !snapshots.is_empty());
        if let Some(first) = first.filter(|term| term.term_base_log_position > first_term_base) {
            return Err(format!("the terms before {first:?} are missing"));
        }
        for pair in terms.windows(2) {
            let [earlier, later] = pair else { continue };
            // `log_position` is the end of a term, or -1 if the end was not recorded. Entries
            // written before the recording began have the recording id -1. Once the recording
            // begins, the member writes the recording id into one entry after the other, so a crash
            // can leave -1 in the later entries.
            let can_follow = earlier.leadership_term_id < later.leadership_term_id
                && earlier.term_base_log_position <= later.term_base_log_position
                && (earlier.log_position == -1
                    || earlier.log_position == later.term_base_log_position)
                && (later.recording_id < 0 || earlier.recording_id == later.recording_id);
            if !can_follow {
                return Err(format!("{later:?} cannot follow {earlier:?}"));
            }
        }
        Ok(())
    }

    /// Checks that the catalog of the archive has the recordings that `recording.log` names (I-17).
    pub(super) fn check_catalog(&self) -> Result<(), String> {
        records::check_catalog(&self.ports)
    }

    /// Log position and content of each valid snapshot of the consensus module.
    pub(super) fn module_snapshots(&self) -> Vec<(i64, Vec<u8>)> {
        records::module_snapshots(&self.ports, &self.scars)
    }

    /// Whether the member has a log.
    pub(super) fn has_log(&mut self) -> bool {
        self.find_log();
        self.recording.is_some()
    }

    /// Like [`Disk::log`], but if the member's log begins after `from`, as after a purge, returns
    /// only the part that the member has. Also returns the position at which this part begins.
    pub(super) fn retained_log(&mut self, from: i64, to: i64) -> (i64, Option<Vec<u8>>) {
        let mut kept = self.read_retained(from, to);
        if kept.1.is_none() {
            self.find_log();
            kept = self.read_retained(from, to);
        }
        kept
    }

    fn read_retained(&self, from: i64, to: i64) -> (i64, Option<Vec<u8>>) {
        let mut first = from.max(self.start);
        // If the member has joined from a snapshot, its log begins with an empty padding frame.
        // Other members do not have that frame, so it is skipped.
        if first == self.start && first > 0 {
            let after = first + DATA_HEADER_LENGTH as i64;
            let is_padding =
                |it: Vec<u8>| it[TYPE_OFFSET..][..2] == FrameType::PADDING.0.to_le_bytes();
            if self.read(first, after).is_some_and(is_padding) {
                first = after;
            }
        }
        (first.min(to), self.read(first.min(to), to))
    }

    /// The log between two positions, made comparable. Returns `None` if a part of it is missing,
    /// or if the positions are not the boundaries of frames.
    pub(super) fn log(&mut self, from: i64, to: i64) -> Option<Vec<u8>> {
        let (first, log) = self.retained_log(from, to);
        log.filter(|_| first == from)
    }

    fn read(&self, from: i64, to: i64) -> Option<Vec<u8>> {
        let recording = self.recording?;
        let layout = &self.layout;
        let mut bytes = Vec::new();
        let mut position = from;
        while position < to {
            let base = layout.base(position);
            let end = to.min(base + layout.segment_length);
            let path = PathBuf::from(ARCHIVE_DIRECTORY).join(file_name(recording, base));
            let file = self.ports.files.open(&path).ok()?;
            let begin = bytes.len();
            bytes.resize(begin + usize::try_from(end - position).ok()?, 0);
            read_exact_at(&*file, &mut bytes[begin..], layout.offset(position)).ok()?;
            undo_damage(
                &self.scars,
                (&path, layout.offset(position) as usize),
                &mut bytes[begin..],
            );
            position = end;
        }
        normalise(&mut bytes).then_some(bytes)
    }
}

fn usual_layout() -> Layout {
    Layout::new(0, TERM_LENGTH, SEGMENT_LENGTH)
}

/// Sets the bytes that may differ between members to zero. Returns whether `bytes` consists of
/// whole frames; if not, the frames before the first invalid one are changed nevertheless.
pub(super) fn normalise(bytes: &mut [u8]) -> bool {
    let mut offset = 0;
    while offset < bytes.len() {
        let Some(header) = bytes[offset..].first_chunk::<DATA_HEADER_LENGTH>() else {
            return false;
        };
        let length = i32::from_le_bytes([header[0], header[1], header[2], header[3]]);
        let Ok(length) = usize::try_from(length) else { return false };
        let kind = u16::from_le_bytes([header[TYPE_OFFSET], header[TYPE_OFFSET + 1]]);
        let end = offset + length.next_multiple_of(ALIGNMENT);
        if length < DATA_HEADER_LENGTH || end > bytes.len() {
            return false;
        }
        bytes[offset + SESSION_ID_OFFSET..offset + TERM_ID_OFFSET].fill(0);
        bytes[offset + RESERVED_VALUE_OFFSET..offset + DATA_HEADER_LENGTH].fill(0);
        let content = if kind == FrameType::PADDING.0 { DATA_HEADER_LENGTH } else { length };
        bytes[offset + content..end].fill(0);
        offset = end;
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A frame of `length` bytes with its header. `stream` is the value of each byte of the session
    /// id, the stream id and the reserved value. `fill` is that of each byte after the header.
    fn frame(length: usize, kind: FrameType, stream: u8, fill: u8) -> Vec<u8> {
        let mut frame = vec![fill; length.next_multiple_of(ALIGNMENT)];
        frame[..DATA_HEADER_LENGTH].fill(stream);
        frame[..4].copy_from_slice(&i32::try_from(length).unwrap().to_le_bytes());
        frame[4..8].fill(0);
        frame[TYPE_OFFSET..TYPE_OFFSET + 2].copy_from_slice(&kind.0.to_le_bytes());
        frame[8..12].fill(0);
        frame[TERM_ID_OFFSET..RESERVED_VALUE_OFFSET].fill(9);
        frame
    }

    /// A data frame of 70 bytes, which is aligned to 96, and a padding frame. `padding` is the
    /// value of the bytes that align the first frame, and of the content of the second.
    fn log(stream: u8, padding: u8) -> Vec<u8> {
        let mut log = frame(70, FrameType::DATA, stream, 5);
        log[70..].fill(padding);
        log.extend(frame(64, FrameType::PADDING, stream, padding));
        log
    }

    #[test]
    fn logs_are_equal_apart_from_stream_fields_and_padding() {
        let (mut one, mut other) = (log(1, 2), log(3, 4));
        assert_ne!(one, other);
        assert!(normalise(&mut one) && normalise(&mut other));
        assert_eq!(one, other);
        let mut damaged = log(1, 2);
        damaged[69] ^= 1;
        assert!(normalise(&mut damaged));
        assert_ne!(one, damaged);
    }

    #[test]
    fn a_hole_or_a_torn_frame_is_rejected() {
        assert!(!normalise(&mut [0; 64]));
        let mut torn = log(1, 2);
        torn.truncate(64);
        assert!(!normalise(&mut torn));
    }
}
