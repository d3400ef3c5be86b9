//! The log buffer of a stream: three terms that are used in turn, and their metadata.
//!
//! Publishers [append] single messages or [batches](LogBuffer::append_batch). A log has either any
//! number of publishers, or one [exclusive](append_exclusive) publisher.
//!
//! Readers read single [fragments](read) or whole [blocks](block). A driver [scans](scan) for
//! frames to send, [inserts](rebuild) received frames, and finds [gaps](gap). It also
//! [cleans](clean) terms for reuse, and [unblocks](unblock) a log after a publisher died. The
//! layout is that of [`wire::log`].

pub mod append;
mod append_batch;
pub mod append_exclusive;
pub mod block;
pub mod clean;
pub mod elastic;
mod frame;
pub mod gap;
pub mod read;
pub mod rebuild;
pub mod scan;
pub mod unblock;
pub mod watch;

use std::sync::Arc;

use wire::log::{self as layout, LogDescription, LogError, RawTail};
use wire::position::{Position, TermId};

use crate::buffer::AtomicBuffer;
use crate::region::Region;

/// A stream's log. Clones share the same memory.
#[derive(Clone, Debug)]
pub struct LogBuffer {
    terms: [AtomicBuffer; layout::TERM_COUNT],
    metadata: AtomicBuffer,
    description: LogDescription,
    bits_to_shift: u32,
}

impl LogBuffer {
    /// Creates the log of a publication in a region of zeros. The first frame will be at
    /// `term_offset` in the term `term_id`.
    ///
    /// # Errors
    /// The description does not fit the region, or contains lengths that are not valid for a log.
    pub fn create(
        region: Arc<Region>,
        description: &LogDescription,
        term_id: TermId,
        term_offset: i32,
    ) -> Result<Self, LogError> {
        let file = AtomicBuffer::new(region);
        let metadata = metadata_of(&file)?;
        metadata.copy_in(0, &description.to_bytes());
        let log = Self::from_buffers(&file, metadata)?;
        let (count, tails) =
            layout::initial_tails(description.initial_term_id, term_id, term_offset);
        for (index, tail) in tails.iter().enumerate() {
            log.metadata.store_i64_release(layout::tail_counter_offset(index), tail.0);
        }
        log.metadata.store_i32_release(layout::ACTIVE_TERM_COUNT_OFFSET, count);
        Ok(log)
    }

    /// Creates the log of an image in a region of zeros. Its tail counters stay zero, because no
    /// publisher appends to it.
    ///
    /// # Errors
    /// See [`LogBuffer::create`].
    pub fn create_image(
        region: Arc<Region>,
        description: &LogDescription,
    ) -> Result<Self, LogError> {
        let file = AtomicBuffer::new(region);
        let metadata = metadata_of(&file)?;
        metadata.copy_in(0, &description.to_bytes());
        Self::from_buffers(&file, metadata)
    }

    /// Opens a log that the driver created.
    ///
    /// # Errors
    /// The region is not a log, or does not have the length that follows from the log's metadata.
    pub fn open(region: Arc<Region>) -> Result<Self, LogError> {
        let file = AtomicBuffer::new(region);
        let metadata = metadata_of(&file)?;
        Self::from_buffers(&file, metadata)
    }

    fn from_buffers(file: &AtomicBuffer, metadata: AtomicBuffer) -> Result<Self, LogError> {
        let mut bytes = [0; layout::METADATA_LENGTH];
        metadata.copy_out(0, &mut bytes);
        let description = LogDescription::decode(&bytes)?;
        description.check_file_length(file.length() as u64)?;
        let length = description.term_length.unsigned_abs() as usize;
        Ok(Self {
            terms: [0, 1, 2].map(|index| file.slice(index * length, length)),
            metadata,
            bits_to_shift: description.term_length.trailing_zeros(),
            description,
        })
    }

    /// What the driver wrote when it created the log.
    #[must_use]
    pub fn description(&self) -> &LogDescription {
        &self.description
    }

    /// Length of a term in bytes.
    #[inline]
    #[must_use]
    pub fn term_length(&self) -> i32 {
        self.description.term_length
    }

    /// Base-two logarithm of the term length.
    #[inline]
    #[must_use]
    pub fn bits_to_shift(&self) -> u32 {
        self.bits_to_shift
    }

    /// First term of the stream.
    #[inline]
    #[must_use]
    pub fn initial_term_id(&self) -> TermId {
        self.description.initial_term_id
    }

    /// Longest payload of one frame, in bytes.
    #[inline]
    #[must_use]
    pub fn payload_length_max(&self) -> i32 {
        self.description.payload_length_max()
    }

    /// Longest message, in bytes.
    #[must_use]
    pub fn message_length_max(&self) -> i32 {
        layout::message_length_max(self.term_length())
    }

    /// Length of the whole log in bytes, with its metadata.
    #[must_use]
    pub fn file_length(&self) -> u64 {
        layout::file_length(self.description.term_length, self.description.page_size)
    }

    /// The term buffer that holds a position, and the position's offset in it.
    #[inline]
    #[must_use]
    #[allow(clippy::cast_sign_loss)] // Masked by the term length.
    pub fn term_at(&self, position: Position) -> (&AtomicBuffer, usize) {
        let index = position.term_index(self.bits_to_shift);
        (&self.terms[index], position.term_offset(self.term_length()) as usize)
    }

    /// The position of an offset in a term.
    #[inline]
    #[must_use]
    pub fn position_of(&self, term_id: TermId, offset: i32) -> Position {
        Position::compute(term_id, offset, self.bits_to_shift, self.initial_term_id())
    }

    /// The term that holds a position.
    #[must_use]
    pub fn term_id_at(&self, position: Position) -> TermId {
        position.term_id(self.bits_to_shift, self.initial_term_id())
    }

    /// Number of terms before the active one. Each [rotation](Self::rotate) adds one.
    #[inline]
    #[must_use]
    pub fn active_term_count(&self) -> i32 {
        // Acquire: pairs with the stores of publishers and of the driver when they rotate.
        self.metadata.load_i32_acquire(layout::ACTIVE_TERM_COUNT_OFFSET)
    }

    /// The tail counter of the term that is active when the active term count is `count`.
    #[inline]
    #[must_use]
    pub fn tail(&self, count: i32) -> RawTail {
        // Acquire: pairs with the fetch-add or store of publishers.
        RawTail(self.metadata.load_i64_acquire(layout::tail_counter_offset(term_index_of(count))))
    }

    /// The position up to which publishers have claimed space in the log.
    #[must_use]
    pub fn producer_position(&self) -> Position {
        let tail = self.tail(self.active_term_count());
        self.position_of(tail.term_id(), tail.offset(self.term_length()))
    }

    /// Whether there is a subscriber, according to the driver.
    #[must_use]
    pub fn is_connected(&self) -> bool {
        self.metadata.load_i32_acquire(layout::IS_CONNECTED_OFFSET) == 1
    }

    /// Sets whether there is a subscriber. Called by the driver only.
    pub fn set_connected(&self, connected: bool) {
        self.metadata.store_i32_release(layout::IS_CONNECTED_OFFSET, i32::from(connected));
    }

    /// How often the receiver's host has begun to refuse datagrams, according to the driver.
    #[must_use]
    pub fn refusal_count(&self) -> i32 {
        self.metadata.load_i32_acquire(layout::REFUSAL_COUNT_OFFSET)
    }

    /// Adds 1 to [`Self::refusal_count`]. Called by the driver's sender only.
    pub fn count_refusal(&self) {
        let count = self.refusal_count().wrapping_add(1);
        self.metadata.store_i32_release(layout::REFUSAL_COUNT_OFFSET, count);
    }

    /// Position of the end of the stream; `i64::MAX` until it is known.
    #[must_use]
    pub fn end_of_stream_position(&self) -> Position {
        Position(self.metadata.load_i64_acquire(layout::END_OF_STREAM_POSITION_OFFSET))
    }

    /// Sets the end of the stream. Called by the driver only.
    pub fn set_end_of_stream_position(&self, position: Position) {
        self.metadata.store_i64_release(layout::END_OF_STREAM_POSITION_OFFSET, position.0);
    }

    /// Number of transports from which this image receives data.
    #[must_use]
    pub fn active_transport_count(&self) -> i32 {
        self.metadata.load_i32_acquire(layout::ACTIVE_TRANSPORT_COUNT_OFFSET)
    }

    /// Sets the number of transports of this image. Called by the receiver only.
    pub fn set_active_transport_count(&self, count: i32) {
        self.metadata.store_i32_release(layout::ACTIVE_TRANSPORT_COUNT_OFFSET, count);
    }

    /// Whether the publication was revoked.
    #[must_use]
    pub fn is_revoked(&self) -> bool {
        self.metadata.load_u8_acquire(layout::IS_PUBLICATION_REVOKED_OFFSET) == 1
    }

    /// Marks the publication as revoked. Called by the driver only.
    pub fn set_revoked(&self) {
        self.metadata.store_u8_release(layout::IS_PUBLICATION_REVOKED_OFFSET, 1);
    }

    /// Rotates from a full term to the next one. `count` is the active term count of the full term,
    /// and `term_id` its id. Publishers and the driver may call this at the same time. Returns
    /// whether this call completed the rotation.
    pub fn rotate(&self, count: i32, term_id: TermId) -> bool {
        let (next, next_id) = (count.wrapping_add(1), term_id.wrapping_add(1));
        let offset = layout::tail_counter_offset(term_index_of(next));
        loop {
            let tail = RawTail(self.metadata.load_i64_acquire(offset));
            // The next term reuses the buffer of the oldest of the three terms. If the tail counter
            // no longer has the id of that term, another caller has already replaced the counter.
            let has_oldest_term_id = tail.term_id() == next_id.wrapping_add(-3);
            let new_tail = RawTail::new(next_id, 0).0;
            if !has_oldest_term_id || self.metadata.compare_exchange_i64(offset, tail.0, new_tail) {
                break;
            }
        }
        self.metadata.compare_exchange_i32(layout::ACTIVE_TERM_COUNT_OFFSET, count, next)
    }
}

/// Index of the term buffer for an active term count. A count from shared memory may be negative.
#[inline]
#[allow(clippy::cast_sign_loss)] // A remainder of three is 0, 1 or 2.
fn term_index_of(count: i32) -> usize {
    count.rem_euclid(3) as usize
}

/// The metadata, which is the last part of the file.
fn metadata_of(file: &AtomicBuffer) -> Result<AtomicBuffer, LogError> {
    let length = file.length();
    // The metadata contains 64-bit atomics, so it must begin at a multiple of 8.
    let begin = length.checked_sub(layout::METADATA_LENGTH).filter(|begin| begin % 8 == 0);
    let begin = begin.ok_or(LogError::Short { length })?;
    Ok(file.slice(begin, layout::METADATA_LENGTH))
}

#[cfg(test)]
mod tests;
