//! Finds where the log of a member ends. After all members have stopped, this shows an operator
//! which of them has the most up-to-date log. Changes no files.

use std::path::Path;

use archive::catalog::Recording;
use archive::recovery;
use cluster::recording_log;
use os::files::OsFiles;
use os::read_only;
use runtime::files::Files as _;
use wire::archive::catalog::{self, Frame, RecordingState};
use wire::bytes::Reader;
use wire::cluster::recording_log::{Entry, EntryKind};
use wire::position::is_term_length;

use crate::Failure;
use crate::inspect::member::Member;
use crate::repair::recordings::ReadOnlyFiles;

/// Length in bytes of each read of a segment file.
const READ_LENGTH: usize = 1 << 20;

/// Describes the end of the member's log in one line. The member must not be running.
pub(crate) fn describe(member: &Member) -> String {
    let (Some(cluster), Some(archive)) = (&member.cluster_directory, &member.archive_directory)
    else {
        return "log        unknown: this is the directory of a driver\n".to_string();
    };
    match find(cluster, archive) {
        Ok(Some((term, end))) => format!("log        newest term {term}, ends at {end}\n"),
        Ok(None) => "log        empty\n".to_string(),
        Err(error) => format!("log        the end is unknown: {error}\n"),
    }
}

/// The newest leadership term of the log, and the position at which the log ends. If the member
/// runs, its log may be longer when this returns. `None` if there is no log.
pub(crate) fn find(cluster: &Path, archive: &Path) -> Result<Option<(i64, i64)>, Failure> {
    let Some((terms, recording)) = read(cluster, archive)? else { return Ok(None) };
    let end = if recording.is_active() {
        // The member runs, or was killed, so its archive has not stored the end.
        let mut buffer = vec![0; READ_LENGTH];
        recovery::recover(&ReadOnlyFiles, archive, &recording, None, &mut buffer)?.stop_position
    } else {
        recording.stop_position
    };
    // If the last part of the log was lost, there may be terms that begin beyond `end`. The member
    // drops them at its next start.
    let newest = terms.into_iter().filter(|&(_, base)| base <= end).map(|(term, _)| term).max();
    Ok(newest.map(|term| (term, end)))
}

/// Leadership term ids, each with the log position at which the term begins.
type Terms = Vec<(i64, i64)>;

/// The terms of the log, and the recording of the log. `None` if there is no log.
pub(crate) fn read(cluster: &Path, archive: &Path) -> Result<Option<(Terms, Recording)>, Failure> {
    let path = cluster.join(recording_log::FILE_NAME);
    if OsFiles.entry(&path)?.is_none() {
        return Ok(None);
    }
    let bytes = read_only::read(&path, u64::MAX)?;
    let (terms, Some(recording_id)) = read_terms(&bytes) else { return Ok(None) };
    let path = archive.join(catalog::FILE_NAME);
    let with_path = |error: &dyn std::fmt::Display| format!("{}: {error}", path.display());
    let bytes = read_only::read(&path, u64::MAX).map_err(|error| with_path(&error))?;
    let recording = recording(&bytes, recording_id)
        .map_err(|cause| with_path(&cause))?
        .ok_or_else(|| with_path(&format!("there is no recording {recording_id}")))?;
    Ok(Some((terms, recording)))
}

/// The terms in a `recording.log`, and the id of the log's recording.
fn read_terms(bytes: &[u8]) -> (Terms, Option<i64>) {
    let mut reader = Reader::new(bytes);
    let (mut terms, mut recording_id) = (Vec::new(), None);
    while !reader.rest().is_empty() {
        // `None` is a removed entry. The file may end with a torn write: zeros, which decode to an
        // entry with timestamp 0, or bytes that cannot be decoded. The loop stops there.
        match Entry::read(&mut reader) {
            Ok(None) => {}
            Ok(Some(entry)) if entry.timestamp != 0 => {
                if entry.is_valid && entry.kind == EntryKind::Term {
                    terms.push((entry.leadership_term_id, entry.term_base_log_position));
                    // -1: the member stored the term before it had a recording of the log.
                    recording_id = Some(entry.recording_id).filter(|&id| id >= 0).or(recording_id);
                }
            }
            Ok(Some(_)) | Err(_) => break,
        }
    }
    (terms, recording_id)
}

/// Finds a recording in the bytes of an archive's catalog.
fn recording(bytes: &[u8], id: i64) -> Result<Option<Recording>, String> {
    // The catalog and each of its frames begin with a header of the same length.
    let mut rest = bytes.get(catalog::HEADER_LENGTH..).unwrap_or_default();
    while rest.len() >= catalog::HEADER_LENGTH
        && let Some(frame) = Frame::decode(rest).map_err(|error| error.to_string())?
    {
        if frame.descriptor.recording_id == id {
            if frame.state != RecordingState::Valid {
                return Err(format!("recording {id} is deleted or marked invalid"));
            }
            let recording = Recording::from(frame.descriptor);
            let (term, segment) = (recording.term_buffer_length, recording.segment_file_length);
            let is_valid = is_term_length(term)
                && segment >= term
                && segment.count_ones() == 1
                && recording.start_position >= 0;
            return if is_valid {
                Ok(Some(recording))
            } else {
                Err(format!("the entry of recording {id} is corrupt"))
            };
        }
        rest = rest.get(frame.length..).unwrap_or_default();
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use archive::catalog::Catalog;
    use runtime::files::Files;
    use wire::cluster::recording_log::ENTRY_ALIGNMENT;

    use super::*;

    fn term_entry(term: i64, recording_id: i64, base: i64) -> Vec<u8> {
        let entry = Entry {
            recording_id,
            leadership_term_id: term,
            term_base_log_position: base,
            log_position: -1,
            timestamp: 9,
            service_id: -1,
            kind: EntryKind::Term,
            is_valid: true,
        };
        let mut bytes = vec![0; ENTRY_ALIGNMENT];
        entry.encode(&mut bytes).unwrap();
        bytes
    }

    #[test]
    fn the_newest_term_and_the_end_of_its_recording_are_found() {
        let name = format!("coracle-log-end-{}", std::process::id());
        let directory = std::env::temp_dir().join(name);
        std::fs::create_dir_all(&directory).unwrap();
        // The last part of the log was lost: term 6 begins at 704, but the recording ends at 640.
        // After the term entries, a torn write has left zeros.
        let terms = [term_entry(4, 0, 0), term_entry(5, -1, 0), term_entry(6, 0, 704)].concat();
        let entries = [terms, vec![0; ENTRY_ALIGNMENT]].concat();
        std::fs::write(directory.join(recording_log::FILE_NAME), entries).unwrap();
        let files: Arc<dyn Files> = Arc::new(OsFiles);
        let mut catalog = Catalog::open(&files, &directory, 4096, None).unwrap();
        let recording = Recording {
            segment_file_length: 1 << 16,
            term_buffer_length: 1 << 16,
            mtu_length: 1408,
            stop_position: 640,
            ..Recording::default()
        };
        let id = catalog.add(recording).unwrap();
        assert_eq!(find(&directory, &directory).unwrap(), Some((5, 640)));
        // After a kill the catalog has no stop position, so the end is read from the segment files.
        // This recording has no such files, so it ends at 0.
        catalog.update(id, |it| it.stop_position = -1).unwrap();
        assert_eq!(find(&directory, &directory).unwrap(), Some((5, 0)));
        catalog.remove(id, RecordingState::Invalid).unwrap();
        assert!(find(&directory, &directory).is_err());
        std::fs::remove_dir_all(&directory).unwrap();
    }
}
