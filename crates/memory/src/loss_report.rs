//! The loss report: how much data each image has lost, for tools such as Aeron's `LossStat`.
//!
//! Layout: [`wire::loss_report`]. The number of losses in an entry is stored last, with release
//! ordering. The report ends at the first entry whose number of losses is 0.

use wire::loss_report::{
    ALIGNMENT, CHANNEL_OFFSET, FIRST_OBSERVATION_OFFSET, LAST_OBSERVATION_OFFSET,
    OBSERVATION_COUNT_OFFSET, SESSION_ID_OFFSET, STREAM_ID_OFFSET, TOTAL_BYTES_LOST_OFFSET,
};
use wire::position::{SessionId, StreamId};

use crate::buffer::AtomicBuffer;

/// The writer of a report. Each report has only one.
#[derive(Debug)]
pub struct LossReport {
    buffer: AtomicBuffer,
    /// Offset of the next new entry.
    next: usize,
}

/// Writes to the entry of one image.
#[derive(Debug)]
pub struct LossEntry {
    entry: AtomicBuffer,
}

impl LossReport {
    /// Creates the writer of this report. It appends after the existing entries.
    #[must_use]
    pub fn new(buffer: AtomicBuffer) -> Self {
        let next = scan(&buffer).last().map_or(0, |(offset, length, _)| offset + length);
        Self { buffer, next }
    }

    /// Creates the entry of an image at its first loss. `now_ms` is in epoch milliseconds, `source`
    /// is the address of the sender. Returns `None` if the report is full.
    pub fn create_entry(
        &mut self,
        bytes_lost: i64,
        now_ms: i64,
        (session_id, stream_id): (SessionId, StreamId),
        channel: &str,
        source: &str,
    ) -> Option<LossEntry> {
        let source_offset = (CHANNEL_OFFSET + 4 + channel.len()).next_multiple_of(4);
        let length = (source_offset + 4 + source.len()).next_multiple_of(ALIGNMENT);
        if self.buffer.length() < self.next || self.buffer.length() - self.next < length {
            return None;
        }
        let entry = self.buffer.slice(self.next, length);
        entry.store_i64(TOTAL_BYTES_LOST_OFFSET, bytes_lost);
        entry.store_i64(FIRST_OBSERVATION_OFFSET, now_ms);
        entry.store_i64(LAST_OBSERVATION_OFFSET, now_ms);
        entry.store_i32(SESSION_ID_OFFSET, session_id.0);
        entry.store_i32(STREAM_ID_OFFSET, stream_id.0);
        entry.store_i32(CHANNEL_OFFSET, channel.len() as i32);
        entry.copy_in(CHANNEL_OFFSET + 4, channel.as_bytes());
        entry.store_i32(source_offset, source.len() as i32);
        entry.copy_in(source_offset + 4, source.as_bytes());
        // Release: pairs with the acquire load of the count by readers.
        entry.store_i64_release(OBSERVATION_COUNT_OFFSET, 1);
        self.next += length;
        Some(LossEntry { entry })
    }
}

impl LossEntry {
    /// Adds another loss to the entry.
    pub fn record(&mut self, bytes_lost: i64, now_ms: i64) {
        self.entry.store_i64_release(LAST_OBSERVATION_OFFSET, now_ms);
        self.entry.fetch_add_i64(TOTAL_BYTES_LOST_OFFSET, bytes_lost);
        self.entry.fetch_add_i64(OBSERVATION_COUNT_OFFSET, 1);
    }
}

/// A copy of one entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LossRecord {
    /// Number of losses.
    pub count: i64,
    /// Total number of bytes lost.
    pub bytes_lost: i64,
    /// When the first loss occurred (epoch milliseconds).
    pub first_loss_ms: i64,
    /// When the last loss occurred (epoch milliseconds).
    pub last_loss_ms: i64,
    /// The session of the publication.
    pub session_id: SessionId,
    /// The stream.
    pub stream_id: StreamId,
    /// The subscription's channel; bytes that are not UTF-8 are replaced.
    pub channel: String,
    /// Address of the sender, as `ip:port`; bytes that are not UTF-8 are replaced.
    pub source: String,
}

/// The entries of a report, in the order in which they were created.
pub fn read_losses(buffer: &AtomicBuffer) -> impl Iterator<Item = LossRecord> + '_ {
    scan(buffer).map(|(_, _, record)| record)
}

/// Each entry with its offset and its length, rounded up to the alignment. Stops at the end of the
/// report, or at the first text with an invalid length.
fn scan(buffer: &AtomicBuffer) -> impl Iterator<Item = (usize, usize, LossRecord)> + '_ {
    let mut offset = 0;
    std::iter::from_fn(move || {
        if offset + ALIGNMENT > buffer.length() {
            return None;
        }
        // Acquire: pairs with the release store of the count by the writer.
        let count = buffer.load_i64_acquire(offset + OBSERVATION_COUNT_OFFSET);
        if count <= 0 {
            return None;
        }
        let (channel, channel_end) = read_text(buffer, offset + CHANNEL_OFFSET)?;
        let (source, end) = read_text(buffer, channel_end.next_multiple_of(4))?;
        let record = LossRecord {
            count,
            bytes_lost: buffer.load_i64_acquire(offset + TOTAL_BYTES_LOST_OFFSET),
            first_loss_ms: buffer.load_i64(offset + FIRST_OBSERVATION_OFFSET),
            last_loss_ms: buffer.load_i64_acquire(offset + LAST_OBSERVATION_OFFSET),
            session_id: SessionId(buffer.load_i32(offset + SESSION_ID_OFFSET)),
            stream_id: StreamId(buffer.load_i32(offset + STREAM_ID_OFFSET)),
            channel,
            source,
        };
        let length = (end - offset).next_multiple_of(ALIGNMENT);
        let item = (offset, length, record);
        offset += length;
        Some(item)
    })
}

/// Reads the length of a text (`i32`) and the text after it. Returns the text and the offset of its
/// end; `None` if the length is negative or exceeds the buffer.
fn read_text(buffer: &AtomicBuffer, at: usize) -> Option<(String, usize)> {
    if at + 4 > buffer.length() {
        return None;
    }
    let length = usize::try_from(buffer.load_i32(at)).ok()?;
    let end = (at + 4).checked_add(length).filter(|&end| end <= buffer.length())?;
    let mut bytes = vec![0; length];
    buffer.copy_out(at + 4, &mut bytes);
    Some((String::from_utf8_lossy(&bytes).into_owned(), end))
}

#[cfg(all(test, not(loom)))]
mod tests {
    use super::*;
    use crate::region::Region;

    const SESSION_AND_STREAM: (SessionId, StreamId) = (SessionId(7), StreamId(1001));

    #[test]
    fn losses_add_up_per_entry() {
        let buffer = AtomicBuffer::new(Region::heap(4096));
        let mut report = LossReport::new(buffer.clone());
        let mut entry =
            report.create_entry(64, 10, SESSION_AND_STREAM, "aeron:udp", "127.0.0.1:5").unwrap();
        entry.record(32, 20);
        report.create_entry(1, 30, SESSION_AND_STREAM, "", "").unwrap();
        let records: Vec<_> = read_losses(&buffer).collect();
        let first = LossRecord {
            count: 2,
            bytes_lost: 96,
            first_loss_ms: 10,
            last_loss_ms: 20,
            session_id: SessionId(7),
            stream_id: StreamId(1001),
            channel: "aeron:udp".to_owned(),
            source: "127.0.0.1:5".to_owned(),
        };
        assert_eq!((records.len(), &records[0]), (2, &first));
        // The channel ends at 44 + 9 = 53. The length of the source follows at the next multiple of
        // 4.
        assert_eq!((buffer.load_i32(40), buffer.load_i32(56)), (9, 11));
    }

    #[test]
    fn a_new_writer_appends_after_existing_entries_until_the_report_is_full() {
        // The report has room for two short entries of 64 bytes. An entry with a source of 30
        // letters would take 128 bytes.
        let buffer = AtomicBuffer::new(Region::heap(128));
        let mut report = LossReport::new(buffer.clone());
        assert!(report.create_entry(1, 1, SESSION_AND_STREAM, "a", "b").is_some());
        let mut report = LossReport::new(buffer.clone());
        assert!(report.create_entry(1, 1, SESSION_AND_STREAM, "c", &"d".repeat(30)).is_none());
        assert!(report.create_entry(1, 1, SESSION_AND_STREAM, "c", "d").is_some());
        assert!(report.create_entry(1, 1, SESSION_AND_STREAM, "", "").is_none());
        let channels: Vec<_> = read_losses(&buffer).map(|record| record.channel).collect();
        assert_eq!(channels, ["a", "c"]);
    }

    #[test]
    fn an_invalid_length_ends_the_report() {
        // The buffer has 84 bytes after the length at 40.
        for length in [-1, 85, i32::MAX] {
            let buffer = AtomicBuffer::new(Region::heap(128));
            buffer.store_i64(0, 1);
            buffer.store_i32(40, length);
            assert_eq!(read_losses(&buffer).count(), 0);
        }
    }
}
