//! Compares a file with its write-ahead log at a start, by the rules in [`super`].

use wire::time::EpochNanos;

use super::log::ReplayedLog;
use super::{CorruptChange, ForeignChange, SECTOR, WalError, WalFile, name, sector_bytes};

/// Longest time in nanoseconds that normally passes between writing a change to the log and writing
/// it to the file. Only the sync of the log lies between the two writes.
///
/// If the last change was not completed, a file that is newer than the log by more than this time
/// counts as changed by other software. This does not apply if a torn write explains the
/// differences, because a disk may also stall for longer than this time.
const APPLY_DELAY_MAX_NS: i64 = 10_000_000_000;

impl WalFile {
    /// Repairs the file. If other software has changed it, `review` decides whether it is kept.
    /// `content` is the content of the file, which this function updates. `modified` is the file's
    /// modification time. Returns a message for each problem found.
    pub(super) fn repair(
        &mut self,
        replayed: &ReplayedLog,
        content: &mut Vec<u8>,
        modified: EpochNanos,
        review: impl FnOnce(&[u8], &[u8]) -> ForeignChange,
    ) -> Result<Vec<String>, WalError> {
        let name = name(&self.path);
        if replayed.content == *content {
            return Ok(Vec::new());
        }
        let count = replayed.content.len().max(content.len()).div_ceil(SECTOR);
        let mut differing: Vec<usize> = (0..count).collect();
        differing.retain(|&index| {
            sector_bytes(&replayed.content, index) != sector_bytes(content, index)
        });
        // If the last change was completed, a torn write cannot be the cause.
        let is_torn = replayed.applied.is_none()
            && differing
                .iter()
                .all(|&index| replayed.may_be_torn(index, sector_bytes(content, index)));
        let is_foreign_change = match replayed.applied {
            Some(applied) => modified > applied,
            // If a record is corrupt, the old bytes may be unknown. `is_torn` may then also be true
            // after a change by other software, so only the modification time decides.
            None if is_torn && !replayed.has_corrupt_record => false,
            None => modified.0 > replayed.modified.0.saturating_add(APPLY_DELAY_MAX_NS),
        };
        if is_foreign_change {
            let is_log_intact = !replayed.has_corrupt_end && !replayed.has_corrupt_record;
            return match review(content, &replayed.content) {
                ForeignChange::Keep => {
                    Ok(vec![format!("{name} was changed by other software: used as it is")])
                }
                ForeignChange::Restore(corruption) if is_log_intact => {
                    content.clone_from(&replayed.content);
                    self.replace(content)?;
                    Ok(vec![format!("{corruption}: restored from {name}.sum")])
                }
                ForeignChange::Restore(corruption) | ForeignChange::Refuse(corruption) => {
                    Err(CorruptChange { name, corruption }.into())
                }
            };
        }
        // If a sector has neither its old nor its new bytes, the log may be an old copy.
        if replayed.has_corrupt_end || replayed.applied.is_none() && !is_torn {
            return Err(WalError::Doubtful(name));
        }
        let finding = if is_torn {
            format!("{name}: completed a torn write of the last change")
        } else {
            let corrupt: Vec<usize> = differing.iter().map(|sector| sector * SECTOR).collect();
            format!("{name} was corrupt at {corrupt:?}: restored from {name}.sum")
        };
        content.clone_from(&replayed.content);
        // Replaces the file as a whole. A write in place could be torn, or fail to reach the disk.
        // The file would then be corrupt, but have a new modification time. So the next start would
        // take the corrupt bytes for a change by other software.
        self.replace(content)?;
        Ok(vec![finding])
    }
}
