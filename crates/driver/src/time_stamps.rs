//! Writes time stamps into messages, if their channel has the parameter `channel-snd-ts-offset`,
//! `channel-rcv-ts-offset` or `media-rcv-ts-offset`.
//!
//! The time stamps are written into copies of the datagrams, because the originals belong to the
//! log or to the socket. The sender sends the copies, and the receiver processes them.

use wire::frame::{DATA_HEADER_LENGTH, DataHeader, FrameType, RESERVED_VALUE_OFFSET, flags};
use wire::position::align_frame;
use wire::time::EpochNanos;
use wire::uri::TimestampOffset;

use crate::sender::batch::BATCH_MAX;

/// Length of a time stamp in bytes: nanoseconds since 1970-01-01 UTC as `i64`.
const LENGTH: usize = 8;

/// The names of two time stamps that would overwrite each other, if there are any.
pub(crate) fn find_overlap<'a>(
    offsets: &[(&'a str, Option<TimestampOffset>)],
) -> Option<(&'a str, &'a str)> {
    for (index, &(first, offset)) in offsets.iter().enumerate() {
        for &(second, other) in &offsets[index + 1..] {
            if let (Some(offset), Some(other)) = (offset, other)
                && overlap(offset, other)
            {
                return Some((first, second));
            }
        }
    }
    None
}

/// Whether time stamps at these two offsets would overwrite each other.
fn overlap(first: TimestampOffset, second: TimestampOffset) -> bool {
    frame_offset(first).abs_diff(frame_offset(second)) < LENGTH
}

/// Offset of a time stamp from the beginning of its frame, in bytes.
fn frame_offset(offset: TimestampOffset) -> usize {
    match offset {
        TimestampOffset::ReservedValue => RESERVED_VALUE_OFFSET,
        // The conversion does not fail, because channels accept no negative offset.
        TimestampOffset::Payload(offset) => {
            DATA_HEADER_LENGTH + usize::try_from(offset).unwrap_or(usize::MAX / 2)
        }
    }
}

/// The time stamps of one endpoint. Offsets are from the beginning of a frame, in bytes.
pub(crate) struct TimeStamps {
    /// Where the time of the agent's current duty cycle (pass) is written.
    offset: Option<usize>,
    time: EpochNanos,
    /// Where the receiver writes the time at which the host received a datagram.
    arrival_offset: Option<usize>,
    /// When the host received the current datagrams. `None` if the host has not recorded this time.
    /// No arrival time stamp is written then.
    arrival: Option<EpochNanos>,
    /// Copies of the datagrams. Each call of `stamp` clears this buffer and reuses its memory.
    copies: Vec<u8>,
}

impl TimeStamps {
    /// Returns `None` if there is no offset, so that datagrams need not be copied.
    pub(crate) fn new(
        offset: Option<TimestampOffset>,
        arrival_offset: Option<TimestampOffset>,
    ) -> Option<Box<Self>> {
        offset.or(arrival_offset)?;
        Some(Box::new(Self {
            offset: offset.map(frame_offset),
            time: EpochNanos(0),
            arrival_offset: arrival_offset.map(frame_offset),
            arrival: None,
            copies: Vec::new(),
        }))
    }

    /// Sets the time of the current pass.
    pub(crate) fn set_time(&mut self, time: EpochNanos) {
        self.time = time;
    }

    /// Sets the time at which the host received the next datagrams.
    pub(crate) fn set_arrival(&mut self, arrival: Option<EpochNanos>) {
        self.arrival = arrival;
    }

    /// Calls `process` with copies of at most [`BATCH_MAX`] datagrams. In the copies, the time
    /// stamps are written into the first fragment of each message. A time stamp that does not fit
    /// into this fragment is left out.
    pub(crate) fn stamp<R>(
        &mut self,
        datagrams: &[&[u8]],
        process: impl FnOnce(&[&[u8]]) -> R,
    ) -> R {
        let pass = self.offset.map(|offset| (offset, self.time));
        let arrival = self.arrival_offset.zip(self.arrival);
        self.copies.clear();
        for datagram in datagrams {
            let start = self.copies.len();
            self.copies.extend_from_slice(datagram);
            for (offset, time) in [pass, arrival].into_iter().flatten() {
                write(&mut self.copies[start..], offset, time);
            }
        }
        let mut stamped: [&[u8]; BATCH_MAX] = [&[]; BATCH_MAX];
        let mut rest = &self.copies[..];
        for (copy, datagram) in stamped.iter_mut().zip(datagrams) {
            (*copy, rest) = rest.split_at(datagram.len());
        }
        process(&stamped[..datagrams.len().min(BATCH_MAX)])
    }
}

/// Writes the time into those frames of a datagram that begin a message. Does not change other
/// frames, such as setups and heartbeats.
fn write(datagram: &mut [u8], offset: usize, time: EpochNanos) {
    let mut start = 0;
    while let Some(header) = datagram.get(start..).and_then(DataHeader::read) {
        let length = usize::try_from(header.frame_length).unwrap_or(0);
        // A heartbeat has the length 0. Padding is the last frame of its datagram.
        if header.frame_type != FrameType::DATA || length == 0 {
            return;
        }
        if header.has(flags::BEGIN)
            && offset + LENGTH <= length
            && let Some(target) = datagram.get_mut(start + offset..start + offset + LENGTH)
        {
            target.copy_from_slice(&time.0.to_le_bytes());
        }
        start += usize::try_from(align_frame(header.frame_length)).unwrap_or(length);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIME: EpochNanos = EpochNanos(0x0102_0304_0506_0708);

    /// A data frame with a payload of zeros.
    fn frame(payload_length: usize, flags: u8) -> Vec<u8> {
        let frame_length = i32::try_from(DATA_HEADER_LENGTH + payload_length).unwrap();
        let frame_type = FrameType::DATA;
        let header = DataHeader { frame_length, flags, frame_type, ..DataHeader::default() };
        let mut bytes = header.to_bytes().to_vec();
        bytes.resize(usize::try_from(align_frame(frame_length)).unwrap(), 0);
        bytes
    }

    /// Where the time stamps are in the copies of these datagrams.
    fn stamped_at(offset: TimestampOffset, datagrams: &[&[u8]]) -> Vec<Vec<usize>> {
        let mut time_stamps = TimeStamps::new(Some(offset), None).unwrap();
        time_stamps.set_time(TIME);
        let time = TIME.0.to_le_bytes();
        time_stamps.stamp(datagrams, |copies| {
            let find = |copy: &&[u8]| {
                let found = copy.windows(LENGTH).enumerate().filter(|(_, bytes)| *bytes == time);
                found.map(|(at, _)| at).collect()
            };
            copies.iter().map(find).collect()
        })
    }

    #[test]
    fn each_message_of_a_batch_gets_the_time_at_the_offset() {
        // A frame begins with a header of 32 bytes, whose reserved value is at 24. The second frame
        // of `two` begins at 64.
        let two = [frame(16, flags::UNFRAGMENTED), frame(40, flags::BEGIN)].concat();
        let one = frame(16, flags::UNFRAGMENTED);
        let at_8 = stamped_at(TimestampOffset::Payload(8), &[&two, &one]);
        assert_eq!(at_8, [vec![40, 64 + 40], vec![40]]);
        let reserved = stamped_at(TimestampOffset::ReservedValue, &[&two]);
        assert_eq!(reserved, [[24, 64 + 24]]);
    }

    #[test]
    fn later_fragments_short_messages_and_heartbeats_are_not_changed() {
        let heartbeat = DataHeader {
            flags: flags::UNFRAGMENTED,
            frame_type: FrameType::DATA,
            ..DataHeader::default()
        };
        let (heartbeat, end) = (heartbeat.to_bytes(), frame(40, flags::END));
        // A time stamp at offset 8 of the payload needs a payload of at least 16 bytes.
        let short = frame(15, flags::UNFRAGMENTED);
        let stamps = stamped_at(TimestampOffset::Payload(8), &[&heartbeat, &end, &short]);
        assert_eq!(stamps, [[0_usize; 0]; 3]);
        let whole = frame(40, flags::UNFRAGMENTED);
        let beyond = stamped_at(TimestampOffset::Payload(i32::MAX), &[&whole]);
        assert_eq!(beyond, [[0_usize; 0]]);
    }

    #[test]
    fn a_message_gets_the_time_of_its_arrival_if_the_host_has_recorded_it() {
        let offsets = [0, 8].map(|offset| Some(TimestampOffset::Payload(offset)));
        let mut time_stamps = TimeStamps::new(offsets[0], offsets[1]).unwrap();
        time_stamps.set_time(EpochNanos(7));
        let message = frame(16, flags::UNFRAGMENTED);
        for (arrival, expected) in [(Some(EpochNanos(5)), [7, 5]), (None, [7, 0])] {
            time_stamps.set_arrival(arrival);
            let payload = time_stamps.stamp(&[&message], |copies| copies[0][32..48].to_vec());
            assert_eq!(payload, expected.map(i64::to_le_bytes).concat());
        }
        assert!(TimeStamps::new(None, None).is_none());
    }

    #[test]
    fn find_overlap_returns_the_first_overlapping_pair() {
        let payload = |offset| Some(TimestampOffset::Payload(offset));
        assert_eq!(find_overlap(&[("a", payload(0)), ("b", None), ("c", payload(8))]), None);
        let overlapping = [("a", payload(0)), ("b", payload(16)), ("c", payload(9))];
        assert_eq!(find_overlap(&overlapping), Some(("b", "c")));
    }

    #[test]
    fn time_stamps_less_than_eight_bytes_apart_overlap() {
        let payload = TimestampOffset::Payload;
        assert!(overlap(payload(0), payload(7)) && overlap(payload(7), payload(0)));
        assert!(!overlap(payload(0), payload(8)));
        assert!(!overlap(TimestampOffset::ReservedValue, payload(0)));
        assert!(overlap(TimestampOffset::ReservedValue, TimestampOffset::ReservedValue));
    }
}
