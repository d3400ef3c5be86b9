//! Reads the files of a member that does not run, and finds where each frame and event is stored.

use std::fmt;
use std::hash::{DefaultHasher, Hasher as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use archive::catalog::{CatalogReader, Recording};
use archive::writer::Store;
use archive::{segment, tools};
use cluster::recording_log::RecordingLog;
use os::files::OsFiles;
use runtime::files::Files;
use wire::cluster::feed::{self, Mark};
use wire::frame::{DATA_HEADER_LENGTH, DataHeader};

use super::Outcome;

/// Names a frame or an event. Its copies on all members have the same key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Key {
    Log { position: i64, hash: u64 },
    Snapshot { position: i64, service_id: i32, offset: i64, hash: u64 },
    Event(i64),
}

/// One copy of a frame or an event.
#[derive(Clone, Debug)]
pub(super) struct Piece {
    pub(super) key: Key,
    pub(super) file: PathBuf,
    pub(super) offset: u64,
    pub(super) header_length: usize,
    /// With the header, and without the zeros that fill a frame.
    pub(super) length: usize,
}

impl Key {
    pub(super) const fn in_log(self) -> Option<i64> {
        if let Self::Log { position, .. } = self { Some(position) } else { None }
    }

    pub(super) const fn snapshot(self) -> Option<i64> {
        if let Self::Snapshot { position, .. } = self { Some(position) } else { None }
    }
}

impl fmt::Display for Key {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Log { position, .. } => write!(out, "the log at {position}"),
            Self::Snapshot { position, service_id, offset, .. } => {
                write!(out, "part {service_id} of the snapshot at {position}, frame at {offset}")
            }
            Self::Event(number) => write!(out, "event {number}"),
        }
    }
}

pub(super) fn recording_log(node: &Path) -> Outcome<RecordingLog> {
    let files: Arc<dyn Files> = Arc::new(OsFiles);
    Ok(RecordingLog::read(&files, &node.join("cluster"))?)
}

/// The pieces of the log in their order, then those of the snapshots and of the feed.
///
/// # Errors
/// A frame is damaged.
pub(super) fn read(node: &Path) -> Outcome<Vec<Piece>> {
    let (files, directory) = (Arc::new(OsFiles), node.join("archive").into());
    let store = Store { files, directory, checksum: None, is_synced: true, has_sums: true };
    let entries: Result<Vec<_>, _> = CatalogReader::open(&OsFiles, &store.directory)?.collect();
    let (entries, list) = (entries?, recording_log(node)?);
    let find = |id| {
        let entry = entries.iter().find(|it| it.recording.id == id && it.is_sound());
        entry.map(|it| &it.recording).ok_or_else(|| format!("recording {id} is not valid"))
    };
    let log = find(list.recording_id().ok_or("there is no log")?.0)?;
    let mut pieces = frames(&store, log, |position, hash| Key::Log { position, hash })?;
    for part in list.snapshots() {
        let (position, service_id) = (part.position.0, part.service_id);
        let recording = find(part.recording_id.0)?;
        pieces.extend(frames(&store, recording, |at, hash| Key::Snapshot {
            position,
            service_id,
            offset: at - recording.start_position,
            hash,
        })?);
    }
    let mut files: Vec<_> = std::fs::read_dir(node.join("cluster/feed-0"))?.flatten().collect();
    files.sort_by_key(std::fs::DirEntry::file_name);
    for file in files {
        pieces.extend(events(&file.path())?);
    }
    Ok(pieces)
}

/// `key` gets the position of a frame, and the hash of its payload.
fn frames(
    store: &Store,
    recording: &Recording,
    key: impl Fn(i64, u64) -> Key,
) -> Outcome<Vec<Piece>> {
    let Recording { id, start_position: start, .. } = *recording;
    let failure = |error| format!("{}: recording {id}: {error}", store.directory.display());
    let end = tools::end(store, recording).map_err(failure)?;
    let first_base = start - start % i64::from(recording.term_buffer_length);
    let (mut reader, mut pieces) =
        (tools::FrameReader::new(store, recording, start..end, true), vec![]);
    while let Some((position, frame)) = reader.next_frame().map_err(failure)? {
        let header = DataHeader::read(frame).ok_or("a frame has no header")?;
        let length = frame.len().min(usize::try_from(header.frame_length)?);
        let mut hasher = DefaultHasher::new();
        hasher.write(&frame[DATA_HEADER_LENGTH..length]);
        let offset = (position - first_base) % i64::from(recording.segment_file_length);
        pieces.push(Piece {
            key: key(position, hasher.finish()),
            file: store.directory.join(segment::file_name(id, position - offset)),
            offset: offset.cast_unsigned(),
            header_length: DATA_HEADER_LENGTH,
            length,
        });
    }
    Ok(pieces)
}

/// The events of a file, up to the first one that is damaged or incomplete.
fn events(file: &Path) -> Outcome<Vec<Piece>> {
    let name = file.file_name().unwrap_or_default().to_string_lossy();
    let Some(marks) = name.strip_suffix(".events") else { return Ok(Vec::new()) };
    let mut words = marks.split('-');
    let number = words.next().unwrap_or_default().parse()?;
    let checksum = u32::from_str_radix(words.next().unwrap_or_default(), 16)?.cast_signed();
    let (mut mark, bytes) = (Mark { number, checksum, time: 0 }, std::fs::read(file)?);
    let (mut rest, mut pieces) = (&bytes[..], Vec::new());
    while let Some(event) = mark.take(&mut rest) {
        let length = feed::HEADER_LENGTH + event.len();
        pieces.push(Piece {
            key: Key::Event(mark.number),
            file: file.to_path_buf(),
            offset: (bytes.len() - rest.len() - length) as u64,
            header_length: feed::HEADER_LENGTH,
            length,
        });
    }
    Ok(pieces)
}
