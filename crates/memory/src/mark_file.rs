//! A mark file shows which process owns a directory, and whether this owner is alive.
//!
//! This module reads and writes two fields of the header. The version shows that the file is ready.
//! The timestamp is the time of the owner's last heartbeat. Their offsets differ by kind of mark
//! file, so the caller passes them in. [`wire::archive::mark`] and [`wire::cluster::mark`] describe
//! the whole headers.

use thiserror::Error;

use crate::buffer::AtomicBuffer;

/// Timestamp that Aeron's processes and [`MarkFile::take_over`] write to take the file over. If the
/// process then crashes, the timestamp stays, and the file counts as active until an operator
/// deletes it.
pub const ACTIVATING_MS: i64 = i64::MAX;
/// How long a process may need to take a file over with [`MarkFile::take_over_briefly`]. The method
/// writes a timestamp this far in the future, so that the file counts as active meanwhile. If the
/// process crashes, the timestamp expires.
const TAKE_OVER_MS: i64 = 60_000;
/// Timestamp after an orderly shutdown or a failed start.
pub const TERMINATED_MS: i64 = -1;

/// Why a mark file cannot be taken over.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum TakeOverError {
    /// The last heartbeat is recent: the owner is alive, or another process has called
    /// [`MarkFile::take_over_briefly`].
    #[error("active mark file: last heartbeat {} ms ago", age_ms(*timestamp_ms, *now_ms))]
    Active {
        /// Time of the owner's last heartbeat (epoch milliseconds).
        timestamp_ms: i64,
        /// The current time (epoch milliseconds).
        now_ms: i64,
    },
    /// This process has lost the race for the file: another process has changed the timestamp
    /// first, or has called [`MarkFile::take_over`].
    #[error(
        "another process is taking over the mark file; delete the file if no other process is \
         starting"
    )]
    Lost,
}

/// Milliseconds since the timestamp; 0 if it is in the future.
fn age_ms(timestamp_ms: i64, now_ms: i64) -> i64 {
    now_ms.saturating_sub(timestamp_ms).max(0)
}

/// A mark file, with the offsets of its version and its timestamp.
#[derive(Clone, Debug)]
pub struct MarkFile {
    buffer: AtomicBuffer,
    version_offset: usize,
    timestamp_offset: usize,
}

impl MarkFile {
    /// Accesses a mark file whose version (`i32`) and timestamp (`i64`) are at these offsets.
    ///
    /// # Panics
    /// When an offset is outside of the buffer or not aligned.
    #[must_use]
    pub fn new(buffer: AtomicBuffer, version_offset: usize, timestamp_offset: usize) -> Self {
        let file = Self { buffer, version_offset, timestamp_offset };
        // Panics here if an offset is invalid, instead of at a later access.
        let _ = (file.version(), file.timestamp_ms());
        file
    }

    /// The version: 0 until the file is ready, negative after a failed start.
    #[must_use]
    pub fn version(&self) -> i32 {
        // Acquire: pairs with the release store of the owner.
        self.buffer.load_i32_acquire(self.version_offset)
    }

    /// Time of the owner's last heartbeat in epoch milliseconds. It can also be [`TERMINATED_MS`],
    /// [`ACTIVATING_MS`], or after [`MarkFile::take_over_briefly`] a time in the future.
    #[must_use]
    pub fn timestamp_ms(&self) -> i64 {
        self.buffer.load_i64_acquire(self.timestamp_offset)
    }

    /// Whether the owner is alive, or another process is taking the file over. `timeout_ms`: the
    /// owner counts as dead if its last heartbeat is at least this old.
    #[must_use]
    pub fn is_active(&self, now_ms: i64, timeout_ms: i64) -> bool {
        is_recent(self.timestamp_ms(), now_ms, timeout_ms)
    }

    /// Takes over an existing file as Aeron does. The file then counts as active until a new
    /// timestamp is written, even if this process crashes.
    ///
    /// # Errors
    /// The owner is alive, or another process is taking the file over.
    pub fn take_over(&self, now_ms: i64, timeout_ms: i64) -> Result<(), TakeOverError> {
        self.replace_timestamp(now_ms, timeout_ms, ACTIVATING_MS)
    }

    /// Takes over an existing file. The file then counts as active for one minute plus
    /// `timeout_ms`, or until a new file replaces it.
    ///
    /// # Errors
    /// The owner is alive, or another process is taking the file over.
    pub fn take_over_briefly(&self, now_ms: i64, timeout_ms: i64) -> Result<(), TakeOverError> {
        self.replace_timestamp(now_ms, timeout_ms, now_ms + TAKE_OVER_MS)
    }

    fn replace_timestamp(
        &self,
        now_ms: i64,
        timeout_ms: i64,
        new_timestamp_ms: i64,
    ) -> Result<(), TakeOverError> {
        let timestamp_ms = self.timestamp_ms();
        if is_recent(timestamp_ms, now_ms, timeout_ms) {
            return Err(match timestamp_ms {
                ACTIVATING_MS => TakeOverError::Lost,
                _ => TakeOverError::Active { timestamp_ms, now_ms },
            });
        }
        let at = self.timestamp_offset;
        if !self.buffer.compare_exchange_i64(at, timestamp_ms, new_timestamp_ms) {
            return Err(TakeOverError::Lost);
        }
        Ok(())
    }

    /// The contents of the whole file.
    #[must_use]
    pub fn buffer(&self) -> &AtomicBuffer {
        &self.buffer
    }
}

/// Whether the last heartbeat is less than `timeout_ms` old. A timestamp in the future counts as
/// recent, and so does [`ACTIVATING_MS`], but not [`TERMINATED_MS`].
fn is_recent(timestamp_ms: i64, now_ms: i64, timeout_ms: i64) -> bool {
    timestamp_ms != TERMINATED_MS && now_ms.saturating_sub(timestamp_ms) < timeout_ms
}

#[cfg(all(test, not(loom)))]
mod tests {
    use super::*;
    use crate::region::Region;

    fn file() -> MarkFile {
        MarkFile::new(AtomicBuffer::new(Region::heap(4096)), 8, 16)
    }

    #[test]
    fn a_new_file_is_not_ready_and_not_active() {
        let file = file();
        assert_eq!(file.version(), 0);
        assert!(!file.is_active(1_700_000_000_000, 10_000));
    }

    #[test]
    fn a_mark_file_is_taken_over_only_after_the_heartbeat_timeout() {
        let file = file();
        file.buffer.store_i64_release(16, 100_000);
        let active = TakeOverError::Active { timestamp_ms: 100_000, now_ms: 109_999 };
        assert_eq!(file.take_over(109_999, 10_000), Err(active));
        assert_eq!(file.take_over(110_000, 10_000), Ok(()));
    }

    #[test]
    fn the_timestamp_of_take_over_briefly_expires_if_the_process_crashes() {
        let file = file();
        file.buffer.store_i64_release(16, 100_000);
        assert_eq!(file.take_over_briefly(110_000, 10_000), Ok(()));
        // The first process wrote a timestamp 60 s in the future.
        let active = TakeOverError::Active { timestamp_ms: 170_000, now_ms: 179_999 };
        assert_eq!(file.take_over_briefly(179_999, 10_000), Err(active));
        assert_eq!(file.take_over_briefly(180_000, 10_000), Ok(()));
    }

    #[test]
    fn an_orderly_shutdown_frees_the_mark_file() {
        let file = file();
        file.buffer.store_i64_release(16, 100_000);
        file.buffer.store_i64_release(16, TERMINATED_MS);
        assert_eq!(file.take_over(100_001, 10_000), Ok(()));
    }
}
