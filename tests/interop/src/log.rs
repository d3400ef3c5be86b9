//! Reads the recorded logs of cluster members and compares them.

use std::path::Path;
use std::sync::Arc;

use cluster::recording_log::RecordingLog;
use os::files::OsFiles;

/// Length in bytes of a frame header. Frames begin at multiples of this length.
const HEADER_LENGTH: usize = 32;
/// The bytes of a frame header with session id and stream id. These ids can differ between members,
/// because an archive records some parts of the log from the live stream, and others from a replay.
const SESSION_AND_STREAM: std::ops::Range<usize> = 12..20;
/// Offset of the frame type in a frame header.
const FRAME_TYPE: usize = 6;
/// Type of a frame that only fills the end of a term.
const PADDING: u8 = 0;

/// Reads the recorded log of a node or of a backup from its first byte to `position`. `home` is the
/// directory with the archive and the cluster directory.
///
/// # Errors
/// The recorded log is shorter, or cannot be read.
pub(crate) fn read(home: &Path, position: i64) -> Result<Vec<u8>, String> {
    let failed = |error: std::io::Error| format!("{}: {error}", home.display());
    let files = Arc::new(OsFiles) as _;
    let entries = RecordingLog::read(&files, &home.join("cluster"));
    let entries = entries.map_err(|error| error.to_string())?;
    let id = entries.recording_id().ok_or("recording.log does not name the log")?.0;
    let mut segments = Vec::new();
    for entry in std::fs::read_dir(home.join("archive")).map_err(failed)? {
        let path = entry.map_err(failed)?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let parts = name.strip_suffix(".rec").and_then(|name| name.split_once('-'));
        let Some((recording, base)) = parts else { continue };
        if recording.parse() == Ok(id) {
            segments.push((base.parse::<i64>().map_err(|error| error.to_string())?, path));
        }
    }
    segments.sort();
    let mut log = Vec::new();
    for (base, path) in segments {
        if usize::try_from(base) != Ok(log.len()) {
            return Err(format!(
                "{}: expected the segment that begins at {}",
                path.display(),
                log.len()
            ));
        }
        log.extend(std::fs::read(path).map_err(failed)?);
    }
    let length = usize::try_from(position).map_err(|error| error.to_string())?;
    if log.len() < length {
        return Err(format!("{}: the log ends at {}", home.display(), log.len()));
    }
    log.truncate(length);
    Ok(log)
}

/// Checks that two logs are equal, frame by frame and byte by byte, except for session id, stream
/// id and the content of padding.
///
/// # Errors
/// The logs differ. The error names the first difference.
pub(crate) fn compare(log: &[u8], other: &[u8]) -> Result<(), String> {
    let mut at = 0;
    while at < log.len().max(other.len()) {
        let (frame, other_frame) = (frame(log, at)?, frame(other, at)?);
        let is_padding = frame.get(FRAME_TYPE) == Some(&PADDING);
        let length = if is_padding { HEADER_LENGTH } else { frame.len() };
        let differs = (0..length)
            .filter(|byte| !SESSION_AND_STREAM.contains(byte))
            .find(|&byte| frame.get(byte) != other_frame.get(byte));
        if let Some(byte) = differs {
            return Err(format!("the frame at {at} differs in byte {byte}"));
        }
        at += frame.len().next_multiple_of(HEADER_LENGTH);
    }
    Ok(())
}

/// The frame that begins at `at`, without the bytes that align the next frame.
fn frame(log: &[u8], at: usize) -> Result<&[u8], String> {
    let rest = log.get(at..).unwrap_or_default();
    let length = rest.first_chunk().copied().map_or(0, i32::from_le_bytes);
    let length = usize::try_from(length).unwrap_or(0);
    let frame = rest.get(..length).filter(|frame| frame.len() >= HEADER_LENGTH);
    frame.ok_or_else(|| format!("no frame at {at}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two frames of 40 bytes. With alignment, each occupies 64 bytes.
    fn log() -> Vec<u8> {
        let mut frame = vec![7; 64];
        frame[..4].copy_from_slice(&40_i32.to_le_bytes());
        [frame.clone(), frame].concat()
    }

    #[test]
    fn session_and_stream_ids_are_not_compared() {
        let mut other = log();
        (other[12], other[64 + 19]) = (9, 9);
        assert_eq!(compare(&log(), &other), Ok(()));
        other[64 + 33] = 9;
        assert_eq!(compare(&log(), &other), Err("the frame at 64 differs in byte 33".into()));
        assert!(compare(&log(), &log()[..64]).is_err());
    }
}
