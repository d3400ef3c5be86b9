//! The ring buffer with many producers and one consumer. It carries the clients' commands to the
//! driver.
//!
//! Layout: [`wire::ring`]. Producers are other processes, so the consumer checks every length that
//! it reads. [`RingConsumer::unblock`] skips the record of a producer that died while writing it.
//!
//! A producer first claims space, and then stores the length of its record there. In between, the
//! consumer must find zeros, because old bytes would look like a complete record. So before the
//! consumer moves the head, it zeroes what it has read.

use thiserror::Error;
use wire::ring::to_driver::{
    CONSUMER_HEARTBEAT_OFFSET, CORRELATION_OFFSET, HEAD_CACHE_OFFSET, HEAD_OFFSET, TAIL_OFFSET,
    TRAILER_LENGTH,
};
use wire::ring::{
    PADDING_TYPE, RECORD_ALIGNMENT, RECORD_HEADER_LENGTH, RECORD_LENGTH_OFFSET, RECORD_TYPE_OFFSET,
    align_record, capacity, message_length_max,
};

use crate::buffer::{AtomicBuffer, release_fence};

/// The length of a buffer is not a power of two plus the trailer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("ring buffer of {length} bytes: expected a power of two plus the trailer")]
pub struct RingLengthError {
    /// Length of the buffer in bytes.
    pub length: usize,
}

/// Why a message was not written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum WriteError {
    /// The consumer has not freed enough space yet: try again.
    #[error("ring is full")]
    Full,
    /// The message is longer than an eighth of the capacity.
    #[error("message of {length} bytes exceeds the limit of {limit}")]
    TooLong {
        /// Length in bytes.
        length: usize,
        /// The longest possible message, in bytes.
        limit: usize,
    },
    /// The message type is not positive.
    #[error("message type {0} is not positive")]
    Type(i32),
    /// Head and tail contradict each other: another process has corrupted the ring.
    #[error("ring is corrupt: tail {tail}, head {head}")]
    Damaged {
        /// Tail position found.
        tail: i64,
        /// Head position found.
        head: i64,
    },
}

/// The buffer of the ring, for producers and for the consumer.
#[derive(Clone, Debug)]
struct Ring {
    buffer: AtomicBuffer,
    capacity: usize,
}

impl Ring {
    fn new(buffer: AtomicBuffer) -> Result<Self, RingLengthError> {
        let length = buffer.length();
        let capacity = capacity(length, TRAILER_LENGTH).ok_or(RingLengthError { length })?;
        Ok(Self { buffer, capacity })
    }

    /// Index in the buffer of the record at this position.
    fn index(&self, position: i64) -> usize {
        // Masked, so that even a corrupt position gives an index inside the buffer.
        (position as usize) & (self.capacity - 1) & !(RECORD_ALIGNMENT - 1)
    }

    fn tail(&self) -> i64 {
        self.buffer.load_i64_acquire(self.capacity + TAIL_OFFSET)
    }

    fn head(&self) -> i64 {
        self.buffer.load_i64_acquire(self.capacity + HEAD_OFFSET)
    }

    /// Length of a record with its header: 0 if nothing was written yet, negative while the
    /// producer writes the record.
    fn record_length(&self, index: usize) -> i32 {
        // Acquire: pairs with the release store of a positive length by the record's producer.
        self.buffer.load_i32_acquire(index + RECORD_LENGTH_OFFSET)
    }

    /// Fills `length` bytes, which the caller has claimed or found abandoned, with a padding
    /// record.
    fn pad(&self, index: usize, length: usize) {
        self.buffer.store_i32_release(index + RECORD_LENGTH_OFFSET, -(length as i32));
        release_fence();
        self.buffer.store_i32(index + RECORD_TYPE_OFFSET, PADDING_TYPE);
        self.buffer.store_i32_release(index + RECORD_LENGTH_OFFSET, length as i32);
    }
}

/// Writes messages. Any number of threads and processes may have a producer.
#[derive(Clone, Debug)]
pub struct RingProducer {
    ring: Ring,
}

impl RingProducer {
    /// Creates a producer for a buffer, which ends with the trailer.
    ///
    /// # Errors
    /// The length is not a power of two plus the trailer.
    pub fn new(buffer: AtomicBuffer) -> Result<Self, RingLengthError> {
        Ok(Self { ring: Ring::new(buffer)? })
    }

    /// The longest message, in bytes.
    #[must_use]
    pub fn message_length_max(&self) -> usize {
        message_length_max(self.ring.capacity)
    }

    /// Returns a new correlation id, which is unique for this driver.
    #[must_use]
    pub fn next_correlation_id(&self) -> i64 {
        self.ring.buffer.fetch_add_i64(self.ring.capacity + CORRELATION_OFFSET, 1)
    }

    /// Time of the driver's last heartbeat in epoch milliseconds; 0 before the first, -1 after a
    /// shutdown.
    #[must_use]
    pub fn consumer_heartbeat_ms(&self) -> i64 {
        self.ring.buffer.load_i64_acquire(self.ring.capacity + CONSUMER_HEARTBEAT_OFFSET)
    }

    /// Number of bytes that the consumer has not read yet.
    #[must_use]
    pub fn backlog(&self) -> i64 {
        let head = self.ring.head();
        self.ring.tail().wrapping_sub(head).clamp(0, self.ring.capacity as i64)
    }

    /// Writes one message.
    ///
    /// # Errors
    /// See [`WriteError`]. After [`WriteError::Full`], try again.
    pub fn write(&self, message_type: i32, message: &[u8]) -> Result<(), WriteError> {
        let claim = self.try_claim(message_type, message.len())?;
        claim.write(0, message);
        claim.commit();
        Ok(())
    }

    /// Claims space for a message of `length` bytes, which the caller fills and commits.
    ///
    /// A claim that is neither committed nor aborted stops the ring until the driver unblocks it.
    ///
    /// # Errors
    /// See [`WriteError`]. After [`WriteError::Full`], try again.
    pub fn try_claim(&self, message_type: i32, length: usize) -> Result<RingClaim<'_>, WriteError> {
        if message_type <= 0 {
            return Err(WriteError::Type(message_type));
        }
        let limit = self.message_length_max();
        if length > limit {
            return Err(WriteError::TooLong { length, limit });
        }
        let record_length = RECORD_HEADER_LENGTH + length;
        let index = self.claim(align_record(record_length))?;
        // Release: the negative length is visible before all other bytes. It shows
        // `RingConsumer::unblock` how long an unfinished record is.
        let buffer = &self.ring.buffer;
        buffer.store_i32_release(index + RECORD_LENGTH_OFFSET, -(record_length as i32));
        release_fence();
        buffer.store_i32(index + RECORD_TYPE_OFFSET, message_type);
        Ok(RingClaim { buffer, index, length })
    }

    /// Claims `required` contiguous bytes by moving the tail. Returns their index in the buffer. If
    /// they do not fit before the end of the buffer, fills the rest with padding and claims bytes
    /// at the beginning.
    fn claim(&self, required: usize) -> Result<usize, WriteError> {
        let Ring { buffer, capacity } = &self.ring;
        let mut head = buffer.load_i64_acquire(capacity + HEAD_CACHE_OFFSET);
        // Repeats only if another producer has moved the tail in between.
        loop {
            let tail = self.ring.tail();
            if !self.has_room(tail, head, required) {
                head = self.refresh_head();
                if !self.has_room(tail, head, required) {
                    return Err(self.no_room_error(tail, head));
                }
            }
            let index = self.ring.index(tail);
            let to_end = capacity - index;
            if required <= to_end {
                if self.move_tail(tail, required) {
                    return Ok(index);
                }
                continue;
            }
            // The record goes to the beginning of the buffer. There, the bytes up to the index of
            // the head are free.
            if self.ring.index(head) < required {
                head = self.refresh_head();
                if self.ring.index(head) < required {
                    return Err(self.no_room_error(tail, head));
                }
            }
            // Now `required` bytes at the beginning and `to_end` bytes at the end are free, unless
            // another process has corrupted the head or the tail.
            if !self.has_room(tail, head, required + to_end) {
                return Err(self.no_room_error(tail, head));
            }
            if self.move_tail(tail, required + to_end) {
                self.ring.pad(index, to_end);
                return Ok(0);
            }
        }
    }

    /// Whether `required` bytes are free between tail and head.
    fn has_room(&self, tail: i64, head: i64, required: usize) -> bool {
        let available = self.ring.capacity as i64 - tail.wrapping_sub(head);
        required as i64 <= available
    }

    /// The error for a claim without room.
    fn no_room_error(&self, tail: i64, head: i64) -> WriteError {
        let used = tail.wrapping_sub(head);
        if 0 <= used && used <= self.ring.capacity as i64 {
            return WriteError::Full;
        }
        // The head was read after `tail`. So the head may be higher than `tail` if both have moved
        // in between.
        if used < 0 && self.ring.tail() != tail {
            return WriteError::Full;
        }
        WriteError::Damaged { tail, head }
    }

    /// Reads the head, and stores it in the copy that producers read first.
    fn refresh_head(&self) -> i64 {
        let head = self.ring.head();
        // Producers read this copy instead of the head, because the consumer constantly writes to
        // the cache line that holds the head.
        self.ring.buffer.store_i64_release(self.ring.capacity + HEAD_CACHE_OFFSET, head);
        head
    }

    /// Moves the tail from `tail` by `length` bytes. Returns false if another producer has moved it
    /// first.
    fn move_tail(&self, tail: i64, length: usize) -> bool {
        let target = tail.wrapping_add(length as i64);
        self.ring.buffer.compare_exchange_i64(self.ring.capacity + TAIL_OFFSET, tail, target)
    }
}

/// Space for one message, to be filled and then committed or aborted.
///
/// If a claim is only dropped, it blocks the ring until the driver unblocks it, as if the process
/// had died.
#[derive(Debug)]
#[must_use = "an open claim blocks the ring: commit or abort it"]
pub struct RingClaim<'a> {
    buffer: &'a AtomicBuffer,
    /// Index of the record in the buffer.
    index: usize,
    /// Length of the message, without the record's header.
    length: usize,
}

impl RingClaim<'_> {
    /// Length of the message in bytes.
    #[must_use]
    pub fn length(&self) -> usize {
        self.length
    }

    /// Copies a part of the message to `offset`.
    ///
    /// # Panics
    /// When the part is not inside the claim.
    pub fn write(&self, offset: usize, part: &[u8]) {
        let fits = offset <= self.length && part.len() <= self.length - offset;
        assert!(fits, "{} bytes at {offset} exceed a claim of {}", part.len(), self.length);
        self.buffer.copy_in(self.index + RECORD_HEADER_LENGTH + offset, part);
    }

    /// Makes the message visible to the consumer.
    pub fn commit(self) {
        self.publish();
    }

    /// Turns the space into padding.
    pub fn abort(self) {
        self.buffer.store_i32(self.index + RECORD_TYPE_OFFSET, PADDING_TYPE);
        self.publish();
    }

    fn publish(&self) {
        let record_length = (RECORD_HEADER_LENGTH + self.length) as i32;
        // Release: pairs with the acquire load in `Ring::record_length`.
        self.buffer.store_i32_release(self.index + RECORD_LENGTH_OFFSET, record_length);
    }
}

/// What a handler returns for a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadAction {
    /// The message is handled: continue.
    Continue,
    /// The message stays in the ring. This read ends, and the next one delivers the message again.
    LeaveInPlace,
}

/// A record has a length that no producer can have written. The consumer has discarded everything
/// up to the tail.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("ring record at {position} has an invalid length of {length}; dropped {dropped} bytes")]
pub struct MalformedRecord {
    /// Position of the record.
    pub position: i64,
    /// The length found.
    pub length: i32,
    /// Number of discarded bytes, this record included.
    pub dropped: i64,
}

/// Reads messages. Each ring has only one consumer.
#[derive(Debug)]
pub struct RingConsumer {
    ring: Ring,
    /// Copy of the message that the handler reads.
    message: Vec<u8>,
}

impl RingConsumer {
    /// Creates the consumer of a buffer, which ends with the trailer.
    ///
    /// # Errors
    /// The length is not a power of two plus the trailer.
    pub fn new(buffer: AtomicBuffer) -> Result<Self, RingLengthError> {
        let ring = Ring::new(buffer)?;
        let message = vec![0; ring.capacity];
        Ok(Self { ring, message })
    }

    /// A producer for the same ring.
    #[must_use]
    pub fn producer(&self) -> RingProducer {
        RingProducer { ring: self.ring.clone() }
    }

    /// Position of the next record to be read.
    #[must_use]
    pub fn consumer_position(&self) -> i64 {
        self.ring.head()
    }

    /// Position up to which producers have claimed space.
    #[must_use]
    pub fn producer_position(&self) -> i64 {
        self.ring.tail()
    }

    /// Stores the heartbeat that clients check, in epoch milliseconds; -1 on shutdown.
    pub fn set_heartbeat_ms(&mut self, now_ms: i64) {
        let at = self.ring.capacity + CONSUMER_HEARTBEAT_OFFSET;
        self.ring.buffer.store_i64_release(at, now_ms);
    }

    /// Passes copies of up to `limit` messages to `handler`, each with its type. Returns the number
    /// of messages handled.
    ///
    /// Reads at most to the end of the buffer; the next call continues at the beginning. The bytes
    /// of the messages are zeroed and freed at the end of the call. So if the handler panics, the
    /// next call delivers all messages of this call again.
    ///
    /// # Errors
    /// A record has an impossible length: see [`MalformedRecord`]. The messages before it were
    /// handled.
    pub fn read(
        &mut self,
        limit: usize,
        mut handler: impl FnMut(i32, &[u8]) -> ReadAction,
    ) -> Result<usize, MalformedRecord> {
        let head = self.ring.head();
        let start = self.ring.index(head);
        let to_end = self.ring.capacity - start;
        let (mut bytes_read, mut messages) = (0, 0);
        while bytes_read < to_end && messages < limit {
            let index = start + bytes_read;
            let length = self.ring.record_length(index);
            if length <= 0 {
                break;
            }
            let aligned = align_record(length as usize);
            if (length as usize) < RECORD_HEADER_LENGTH || aligned > to_end - bytes_read {
                self.release(head, start, bytes_read);
                return Err(self.discard_to_tail(length));
            }
            let message_type = self.ring.buffer.load_i32(index + RECORD_TYPE_OFFSET);
            if message_type != PADDING_TYPE {
                let message = &mut self.message[..length as usize - RECORD_HEADER_LENGTH];
                self.ring.buffer.copy_out(index + RECORD_HEADER_LENGTH, message);
                if handler(message_type, message) == ReadAction::LeaveInPlace {
                    break;
                }
                messages += 1;
            }
            bytes_read += aligned;
        }
        self.release(head, start, bytes_read);
        Ok(messages)
    }

    /// Zeroes `length` bytes from the index `start`, and frees them for producers. `head` is the
    /// position of the first of them.
    fn release(&self, head: i64, start: usize, length: usize) {
        if length == 0 {
            return;
        }
        self.ring.buffer.zero(start, length);
        // Release: pairs with the acquire loads of the head by producers. A producer that sees the
        // new head also sees the zeros.
        let target = head.wrapping_add(length as i64);
        self.ring.buffer.store_i64_release(self.ring.capacity + HEAD_OFFSET, target);
    }

    /// Discards everything up to the tail, because the records after a corrupt one cannot be found.
    /// `length` is the invalid length, for the error.
    fn discard_to_tail(&self, length: i32) -> MalformedRecord {
        let position = self.ring.head();
        let tail = self.ring.tail();
        let dropped = tail.wrapping_sub(position).clamp(0, self.ring.capacity as i64);
        let start = self.ring.index(position);
        let to_end = (self.ring.capacity - start).min(dropped as usize);
        self.ring.buffer.zero(start, to_end);
        self.ring.buffer.zero(0, align_record(dropped as usize - to_end));
        self.ring.buffer.store_i64_release(self.ring.capacity + HEAD_OFFSET, tail);
        MalformedRecord { position, length, dropped }
    }

    /// Skips a record whose producer died. Returns whether there was such a record.
    ///
    /// Call this when the head has not moved for the client liveness timeout although the tail is
    /// after the head.
    pub fn unblock(&mut self) -> bool {
        let head = self.ring.head();
        let tail = self.ring.tail();
        if tail.wrapping_sub(head) <= 0 {
            return false;
        }
        let (start, end) = (self.ring.index(head), self.ring.index(tail));
        // The index at which the claimed part of the buffer ends. If that part wraps around, this
        // is the end of the buffer.
        let limit = if end > start { end } else { self.ring.capacity };
        match self.ring.record_length(start) {
            0 => self.unblock_hole(start, limit),
            length if length < 0 => self.unblock_claimed(start, limit, length),
            _ => false,
        }
    }

    /// Pads the record at `start`, whose producer died after it had stored the negative length
    /// `length`. `limit` is the index at which the claimed part of the buffer ends.
    fn unblock_claimed(&self, start: usize, limit: usize, length: i32) -> bool {
        let claimed = length.unsigned_abs() as usize;
        let is_valid = (RECORD_HEADER_LENGTH..=limit - start).contains(&claimed);
        // With an invalid length the next record cannot be found, so the padding ends at `limit`.
        let padding = if is_valid { claimed } else { limit - start };
        if self.ring.record_length(start) != length {
            return false; // A slow producer has just committed.
        }
        self.ring.buffer.store_i32(start + RECORD_TYPE_OFFSET, PADDING_TYPE);
        self.ring.buffer.store_i32_release(start + RECORD_LENGTH_OFFSET, padding as i32);
        true
    }

    /// Pads the space at `start`, whose producer moved the tail but died before it stored a length.
    /// The padding ends at the next record, or at `limit`.
    fn unblock_hole(&self, start: usize, limit: usize) -> bool {
        let mut end = start + RECORD_ALIGNMENT;
        while end < limit && self.ring.record_length(end) == 0 {
            end += RECORD_ALIGNMENT;
        }
        if end > limit {
            return false;
        }
        // Searches again, because a slow producer may have written a length meanwhile.
        let mut at = end;
        while at > start {
            at -= RECORD_ALIGNMENT;
            if self.ring.record_length(at) != 0 {
                return false;
            }
        }
        self.ring.pad(start, end - start);
        true
    }
}

#[cfg(all(test, not(loom)))]
mod tests;
