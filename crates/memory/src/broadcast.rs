//! A broadcast buffer with one transmitter and many receivers. It carries the driver's responses to
//! clients.
//!
//! Layout: [`wire::ring`]. The transmitter never waits. If a receiver falls a whole buffer behind,
//! the transmitter *laps* it: messages that the receiver has not read are overwritten. The receiver
//! notices this, but cannot know which messages are lost.
//!
//! Every receiver gets every message, so clients filter messages by correlation id. The first
//! message that a receiver gets is the last one sent before the receiver was created.

use thiserror::Error;
use wire::ring::to_clients::{LATEST_OFFSET, TAIL_INTENT_OFFSET, TAIL_OFFSET, TRAILER_LENGTH};
use wire::ring::{
    PADDING_TYPE, RECORD_ALIGNMENT, RECORD_HEADER_LENGTH, RECORD_LENGTH_OFFSET, RECORD_TYPE_OFFSET,
    align_record, capacity, message_length_max,
};

use crate::buffer::{AtomicBuffer, acquire_fence, release_fence};
use crate::ring::{RingLengthError, WriteError};

/// Sends messages. There is one per buffer.
#[derive(Debug)]
pub struct Transmitter {
    buffer: AtomicBuffer,
    capacity: usize,
    /// Position after the last record. Only the transmitter changes it.
    tail: i64,
}

impl Transmitter {
    /// Creates the transmitter. `buffer` must include the trailer at its end.
    ///
    /// # Errors
    /// The length is not a power of two plus the trailer.
    pub fn new(buffer: AtomicBuffer) -> Result<Self, RingLengthError> {
        let length = buffer.length();
        let capacity = capacity(length, TRAILER_LENGTH).ok_or(RingLengthError { length })?;
        let tail = buffer.load_i64_acquire(capacity + TAIL_OFFSET);
        Ok(Self { buffer, capacity, tail })
    }

    /// The longest message, in bytes.
    #[must_use]
    pub fn message_length_max(&self) -> usize {
        message_length_max(self.capacity)
    }

    /// Sends one message without waiting.
    ///
    /// # Errors
    /// The message is too long or its type is not positive.
    pub fn transmit(&mut self, message_type: i32, message: &[u8]) -> Result<(), WriteError> {
        let (length, limit) = (message.len(), self.message_length_max());
        if message_type <= 0 {
            return Err(WriteError::Type(message_type));
        }
        if length > limit {
            return Err(WriteError::TooLong { length, limit });
        }
        let record_length = RECORD_HEADER_LENGTH + length;
        let required = align_record(record_length);
        let mut position = self.tail;
        let mut index = index(position, self.capacity);
        let to_end = self.capacity - index;
        if to_end < required {
            self.store_tail_intent(position.wrapping_add((to_end + required) as i64));
            self.write_record_header(index, to_end, PADDING_TYPE);
            position = position.wrapping_add(to_end as i64);
            index = 0;
        } else {
            self.store_tail_intent(position.wrapping_add(required as i64));
        }
        self.write_record_header(index, record_length, message_type);
        self.buffer.copy_in(index + RECORD_HEADER_LENGTH, message);
        // Release: both stores pair with the receivers' acquire loads of these two fields.
        self.buffer.store_i64_release(self.capacity + LATEST_OFFSET, position);
        self.tail = position.wrapping_add(required as i64);
        self.buffer.store_i64_release(self.capacity + TAIL_OFFSET, self.tail);
        Ok(())
    }

    /// Called before any byte of the buffer is overwritten: stores where the next record will end.
    /// Receivers compare this position with their own to detect that they were lapped.
    fn store_tail_intent(&self, tail: i64) {
        self.buffer.store_i64_release(self.capacity + TAIL_INTENT_OFFSET, tail);
        // Release: a receiver that sees a byte written after this fence also sees the new tail
        // intent, once the receiver has passed its own acquire fence.
        release_fence();
    }

    fn write_record_header(&self, index: usize, length: usize, message_type: i32) {
        self.buffer.store_i32(index + RECORD_LENGTH_OFFSET, length as i32);
        self.buffer.store_i32(index + RECORD_TYPE_OFFSET, message_type);
    }
}

/// Why a receiver lost messages. A client that gets this error has to end, because it cannot know
/// which messages are missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum ReceiveError {
    /// The transmitter has overwritten messages that were not read yet.
    #[error("unable to keep up with broadcast")]
    Lapped,
    /// A record with an impossible length.
    #[error("broadcast record at {position} has an invalid length of {length}")]
    Malformed {
        /// Position of the record.
        position: i64,
        /// The length found.
        length: i32,
    },
}

/// Receives messages. Any number of receivers may read the same buffer, each at its own speed.
#[derive(Debug)]
pub struct Receiver {
    buffer: AtomicBuffer,
    capacity: usize,
    /// Position of the next record.
    next: i64,
    /// Copy of the message that [`Receiver::receive`] returns.
    message: Vec<u8>,
}

impl Receiver {
    /// Creates a receiver that begins with the last message sent so far. `buffer` must include the
    /// trailer at its end.
    ///
    /// # Errors
    /// The length is not a power of two plus the trailer.
    pub fn new(buffer: AtomicBuffer) -> Result<Self, RingLengthError> {
        let length = buffer.length();
        let capacity = capacity(length, TRAILER_LENGTH).ok_or(RingLengthError { length })?;
        let next = buffer.load_i64_acquire(capacity + LATEST_OFFSET);
        Ok(Self { buffer, capacity, next, message: vec![0; capacity] })
    }

    /// Returns the type of the next message and a copy of the message; `None` if there is no new
    /// message.
    ///
    /// # Errors
    /// The receiver was lapped, or a record is corrupt. Messages are lost in both cases. The next
    /// call continues with the latest message.
    pub fn receive(&mut self) -> Result<Option<(i32, &[u8])>, ReceiveError> {
        match self.copy_next_message() {
            Ok(Some((message_type, length))) => Ok(Some((message_type, &self.message[..length]))),
            Ok(None) => Ok(None),
            Err(error) => {
                self.next = self.buffer.load_i64_acquire(self.capacity + LATEST_OFFSET);
                Err(error)
            }
        }
    }

    /// Copies the next message to `self.message`. Returns its type and its length in bytes.
    fn copy_next_message(&mut self) -> Result<Option<(i32, usize)>, ReceiveError> {
        // Acquire: pairs with the release store of the tail by the transmitter.
        let tail = self.buffer.load_i64_acquire(self.capacity + TAIL_OFFSET);
        if tail.wrapping_sub(self.next) <= 0 {
            return Ok(None);
        }
        let mut cursor = self.next;
        let (mut message_type, mut length) = self.read_record_header(cursor, cursor)?;
        let mut next = cursor.wrapping_add(align_record(length) as i64);
        if message_type == PADDING_TYPE {
            // Padding fills the end of the buffer. The message is in the record after it.
            let after = next;
            (message_type, length) = self.read_record_header(after, cursor)?;
            next = after.wrapping_add(align_record(length) as i64);
            cursor = after;
        }
        let payload_length = length - RECORD_HEADER_LENGTH;
        let at = index(cursor, self.capacity) + RECORD_HEADER_LENGTH;
        self.buffer.copy_out(at, &mut self.message[..payload_length]);
        // This check shows that type, length and message belong to the same record.
        self.check_not_lapped(self.next)?;
        self.next = next;
        Ok(Some((message_type, payload_length)))
    }

    /// Type and length of the record at `position`. The length includes the record's header. Fails
    /// if the transmitter has overwritten anything from the position `oldest` on.
    fn read_record_header(&self, position: i64, oldest: i64) -> Result<(i32, usize), ReceiveError> {
        let at = index(position, self.capacity);
        let length = self.buffer.load_i32(at + RECORD_LENGTH_OFFSET);
        let message_type = self.buffer.load_i32(at + RECORD_TYPE_OFFSET);
        self.check_not_lapped(oldest)?;
        let fits = length >= RECORD_HEADER_LENGTH as i32 && length as usize <= self.capacity - at;
        if !fits {
            return Err(ReceiveError::Malformed { position, length });
        }
        Ok((message_type, length as usize))
    }

    /// Checks that the transmitter has not overwritten anything from `position` on.
    fn check_not_lapped(&self, position: i64) -> Result<(), ReceiveError> {
        // Acquire: all earlier loads and copies happen before the load of the tail intent. Pairs
        // with the release fence in `Transmitter::store_tail_intent`.
        acquire_fence();
        let tail_intent = self.buffer.load_i64_acquire(self.capacity + TAIL_INTENT_OFFSET);
        if tail_intent.wrapping_sub(position) > self.capacity as i64 {
            return Err(ReceiveError::Lapped);
        }
        Ok(())
    }
}

/// Index in the buffer of the record at this position.
fn index(position: i64, capacity: usize) -> usize {
    // Masked, so that even a corrupt position gives an index inside the buffer.
    (position as usize) & (capacity - 1) & !(RECORD_ALIGNMENT - 1)
}

#[cfg(all(test, not(loom)))]
mod tests {
    use super::*;
    use crate::region::Region;

    const CAPACITY: usize = 1024;

    fn buffer() -> AtomicBuffer {
        AtomicBuffer::new(Region::heap(CAPACITY + TRAILER_LENGTH))
    }

    fn next(receiver: &mut Receiver) -> Result<Option<(i32, Vec<u8>)>, ReceiveError> {
        receiver.receive().map(|received| received.map(|(kind, message)| (kind, message.to_vec())))
    }

    #[test]
    fn every_receiver_gets_every_message() {
        let buffer = buffer();
        let mut transmitter = Transmitter::new(buffer.clone()).unwrap();
        let mut receivers = [0, 1].map(|_| Receiver::new(buffer.clone()).unwrap());
        transmitter.transmit(1, b"one").unwrap();
        transmitter.transmit(2, b"").unwrap();
        for receiver in &mut receivers {
            assert_eq!(next(receiver), Ok(Some((1, b"one".to_vec()))));
            assert_eq!(next(receiver), Ok(Some((2, vec![]))));
            assert_eq!(next(receiver), Ok(None));
        }
    }

    #[test]
    fn a_new_receiver_begins_with_the_last_message_sent() {
        let buffer = buffer();
        let mut transmitter = Transmitter::new(buffer.clone()).unwrap();
        transmitter.transmit(1, b"one").unwrap();
        transmitter.transmit(2, b"two").unwrap();
        let mut receiver = Receiver::new(buffer).unwrap();
        assert_eq!(next(&mut receiver), Ok(Some((2, b"two".to_vec()))));
        assert_eq!(next(&mut receiver), Ok(None));
    }

    #[test]
    fn messages_continue_after_padding_at_the_end() {
        let buffer = buffer();
        let mut transmitter = Transmitter::new(buffer.clone()).unwrap();
        let mut receiver = Receiver::new(buffer).unwrap();
        for number in 0..100_u8 {
            let message = vec![number; number as usize];
            transmitter.transmit(7, &message).unwrap();
            assert_eq!(next(&mut receiver), Ok(Some((7, message))), "message {number}");
        }
    }

    #[test]
    fn a_lapped_receiver_gets_an_error_and_continues_with_the_latest_message() {
        let buffer = buffer();
        let mut transmitter = Transmitter::new(buffer.clone()).unwrap();
        let mut receiver = Receiver::new(buffer).unwrap();
        // With its header each record has 128 bytes, so 8 records fill the buffer.
        for number in 0..8 {
            transmitter.transmit(1, &[number; 120]).unwrap();
        }
        assert_eq!(next(&mut receiver), Ok(Some((1, vec![0; 120]))));
        for number in 8..10 {
            transmitter.transmit(1, &[number; 120]).unwrap();
        }
        assert_eq!(next(&mut receiver), Err(ReceiveError::Lapped));
        assert_eq!(next(&mut receiver), Ok(Some((1, vec![9; 120]))));
        assert_eq!(next(&mut receiver), Ok(None));
    }

    #[test]
    fn impossible_lengths_are_an_error() {
        for length in [0, 7, -8, 1025, i32::MAX] {
            let buffer = buffer();
            let mut receiver = Receiver::new(buffer.clone()).unwrap();
            Transmitter::new(buffer.clone()).unwrap().transmit(1, b"x").unwrap();
            buffer.store_i32(0, length);
            assert_eq!(next(&mut receiver), Err(ReceiveError::Malformed { position: 0, length }));
        }
    }

    #[test]
    fn invalid_arguments_are_refused() {
        let mut transmitter = Transmitter::new(buffer()).unwrap();
        let too_long = WriteError::TooLong { length: 129, limit: 128 };
        assert_eq!(transmitter.transmit(1, &[0; 129]), Err(too_long));
        assert_eq!(transmitter.transmit(0, b""), Err(WriteError::Type(0)));
    }

    /// Method: a fast transmitter laps the receiver on purpose. No received message may contain
    /// bytes of another one.
    #[test]
    #[cfg(not(miri))] // A lapped copy races by design: see condition 5 of `AtomicBuffer`.
    #[allow(clippy::disallowed_methods)] // A stress test starts threads itself.
    fn a_lapped_receiver_never_gets_a_torn_message() {
        let buffer = buffer();
        let mut transmitter = Transmitter::new(buffer.clone()).unwrap();
        let mut receiver = Receiver::new(buffer).unwrap();
        let sender = std::thread::spawn(move || {
            for number in 1..200_000_u32 {
                let message = number.to_le_bytes().repeat(1 + number as usize % 20);
                transmitter.transmit(number as i32, &message).unwrap();
                if number % 64 == 0 {
                    std::thread::yield_now();
                }
            }
            transmitter.transmit(i32::MAX, b"").unwrap();
        });
        loop {
            let Ok(Some((kind, message))) = receiver.receive() else { continue };
            if kind == i32::MAX {
                break;
            }
            let number = kind as u32;
            assert_eq!(message, number.to_le_bytes().repeat(1 + number as usize % 20));
        }
        sender.join().unwrap();
    }
}
