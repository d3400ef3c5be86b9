//! Compares the log on a disk with the committed one.

use super::frames::Disk;

pub(super) fn as_position(length: usize) -> i64 {
    i64::try_from(length).unwrap_or(i64::MAX)
}

pub(super) fn as_index(position: i64) -> usize {
    usize::try_from(position).unwrap_or_default()
}

/// Compares the log on a disk, from its start up to `end`, with the committed log. Describes the
/// difference if there is one.
pub(super) fn find_difference(disk: &mut Disk, committed: &[u8], end: i64) -> Option<String> {
    let (from, log) = disk.retained_log(0, end);
    let committed = committed.get(as_index(from)..as_index(end)).unwrap_or_default();
    (log.as_deref() != Some(committed)).then(|| describe_difference(log, committed, from))
}

/// Describes how a log that begins at position `from` differs from the committed log.
pub(super) fn describe_difference(log: Option<Vec<u8>>, committed: &[u8], from: i64) -> String {
    let Some(log) = log else { return format!("the committed log from {from} on is missing") };
    let equal_length = log.iter().zip(committed).take_while(|(left, right)| left == right).count();
    format!(
        "the log differs from the committed one at position {}",
        from + as_position(equal_length)
    )
}
