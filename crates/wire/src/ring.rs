//! Layout of two buffers in `cnc.dat`: the ring with commands of clients to the driver, and the
//! broadcast buffer with events of the driver to clients (docs/internals/ipc.md).
//!
//! The crate `memory` reads and writes the buffers. Each ends with a trailer. The length without
//! the trailer is the capacity. Offsets in a trailer are relative to its beginning.
//!
//! ```text
//! 0                          capacity                    capacity + trailer
//! | records, 8-aligned ...    | trailer                  |
//! ```

/// Offset of the record length (`i32`) in a record. The length includes the header, but no padding.
/// In the ring to the driver, the length is negative while a client writes the record.
pub const RECORD_LENGTH_OFFSET: usize = 0;
/// Offset of the message type (`i32`) in a record.
pub const RECORD_TYPE_OFFSET: usize = 4;
/// Length of a record's header, after which the message begins.
pub const RECORD_HEADER_LENGTH: usize = 8;
/// Records begin at multiples of this many bytes.
pub const RECORD_ALIGNMENT: usize = 8;
/// Message type of a record that only fills space.
pub const PADDING_TYPE: i32 = -1;

/// Rounds a record length up to the record alignment. Callers check lengths first, because the
/// result wraps for the 7 highest values of `usize`.
#[must_use]
pub const fn align_record(length: usize) -> usize {
    length.wrapping_add(RECORD_ALIGNMENT - 1) & !(RECORD_ALIGNMENT - 1)
}

/// The longest message that a buffer accepts: an eighth of its capacity.
#[must_use]
pub const fn message_length_max(capacity: usize) -> usize {
    capacity / 8
}

/// The many-to-one ring from clients to the driver.
pub mod to_driver {
    /// Length of the trailer after the records.
    pub const TRAILER_LENGTH: usize = 768;
    /// Tail position (`i64`). Clients advance it with compare-and-swap.
    pub const TAIL_OFFSET: usize = 128;
    /// The head position that a client read last (`i64`). Clients load [`HEAD_OFFSET`] again only
    /// if this position leaves too little space.
    pub const HEAD_CACHE_OFFSET: usize = 256;
    /// Head position (`i64`). The driver advances it after it has read a command.
    pub const HEAD_OFFSET: usize = 384;
    /// Next correlation id (`i64`). Clients and driver take ids with fetch-and-add.
    pub const CORRELATION_OFFSET: usize = 512;
    /// Time of the driver's last heartbeat (`i64`, epoch milliseconds), or [`HEARTBEAT_CLOSED`].
    pub const CONSUMER_HEARTBEAT_OFFSET: usize = 640;
    /// Value of the heartbeat after the driver has shut down in an orderly way.
    pub const HEARTBEAT_CLOSED: i64 = -1;
}

/// The one-to-many broadcast from the driver to clients.
pub mod to_clients {
    /// Length of the trailer after the records.
    pub const TRAILER_LENGTH: usize = 128;
    /// The tail position after the record that the driver is writing (`i64`). An older record may
    /// already be overwritten if its distance from this position exceeds the capacity.
    pub const TAIL_INTENT_OFFSET: usize = 0;
    /// Tail position: the end of the last complete record (`i64`).
    pub const TAIL_OFFSET: usize = 8;
    /// Position at which the last complete record begins (`i64`). A new client begins to read
    /// there.
    pub const LATEST_OFFSET: usize = 16;
}

/// The capacity of a buffer of `length` bytes with a trailer of `trailer` bytes.
///
/// `None` if the capacity is not a power of two, or too short for a record header.
#[must_use]
pub const fn capacity(length: usize, trailer: usize) -> Option<usize> {
    match length.checked_sub(trailer) {
        Some(capacity) if capacity.is_power_of_two() && capacity >= RECORD_HEADER_LENGTH => {
            Some(capacity)
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_capacity_is_a_power_of_two_without_the_trailer() {
        assert_eq!(capacity((1 << 20) + 768, to_driver::TRAILER_LENGTH), Some(1 << 20));
        assert_eq!(capacity((1 << 20) + 128, to_clients::TRAILER_LENGTH), Some(1 << 20));
        assert_eq!(capacity(1 << 20, to_driver::TRAILER_LENGTH), None);
        assert_eq!(capacity(100, to_clients::TRAILER_LENGTH), None);
        assert_eq!(capacity(132, to_clients::TRAILER_LENGTH), None);
    }

    #[test]
    fn records_are_aligned_to_eight_bytes() {
        assert_eq!((align_record(8), align_record(9), align_record(16)), (8, 16, 16));
    }
}
