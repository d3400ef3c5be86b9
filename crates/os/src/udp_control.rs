//! Control messages (`cmsg(3)`): extra values that are passed to the kernel when a message is sent,
//! or that the kernel returns when a message is received.

use std::mem;

use runtime::EpochNanos;

/// A control message with one number, in the kernel's layout: the value follows the header, and the
/// whole is padded to the alignment of the header.
#[repr(C)]
#[derive(Clone, Copy)]
pub(crate) struct ControlMessage<T> {
    pub(crate) header: libc::cmsghdr,
    pub(crate) value: T,
    _padding: [u32; 1],
}

impl<T> ControlMessage<T> {
    pub(crate) const LENGTH: usize = mem::offset_of!(Self, value) + size_of::<T>();
}

impl ControlMessage<libc::c_int> {
    /// If the kernel joined several datagrams into one received message (UDP_GRO), returns the
    /// length of one datagram. The kernel sets `cmsg_len` only when it joins datagrams, so the
    /// caller must set this field to 0 before each receive call.
    pub(crate) fn segment_length(&self) -> Option<usize> {
        let has_segment_length = self.header.cmsg_len >= Self::LENGTH as _
            && self.header.cmsg_level == libc::IPPROTO_UDP
            && self.header.cmsg_type == libc::UDP_GRO;
        if !has_segment_length {
            return None;
        }
        usize::try_from(self.value).ok().filter(|length| *length > 0)
    }
}

/// Length in bytes of the header of a control message.
const HEADER_LENGTH: usize = size_of::<libc::cmsghdr>();
/// Control messages begin at multiples of this length, which is that of a machine word.
const ALIGNMENT: usize = size_of::<usize>();

/// Memory for the control messages that a socket with receive timestamps returns. There is room for
/// two control messages: the timestamp (32 bytes) and the UDP_GRO segment length (24 bytes).
#[repr(C, align(8))]
#[derive(Clone, Copy)]
pub(crate) struct TimestampControls([u8; 56]);

impl TimestampControls {
    /// Contains no control message. Reset the memory to this value before each receive call:
    /// [`TimestampControls::values`] reads control messages until it finds zeros.
    pub(crate) const EMPTY: Self = Self([0; 56]);

    /// Returns two values. The first is the length of one datagram, if the kernel joined several
    /// into one received message. The second is the time at which the kernel received the message.
    pub(crate) fn values(&self) -> (Option<usize>, Option<EpochNanos>) {
        let (mut segment_length, mut received) = (None, None);
        let mut rest = &self.0[..];
        while let Some((kind, value, next)) = split_first(rest) {
            match kind {
                (libc::IPPROTO_UDP, libc::UDP_GRO) => segment_length = read_length(value),
                (libc::SOL_SOCKET, libc::SCM_TIMESTAMPNS) => received = read_time(value),
                _ => {}
            }
            rest = next;
        }
        (segment_length, received)
    }
}

/// Level and type of a control message.
type Kind = (libc::c_int, libc::c_int);

/// The first control message, as its kind and its value, and the bytes after it. `None` if there is
/// no complete one.
fn split_first(bytes: &[u8]) -> Option<(Kind, &[u8], &[u8])> {
    let (length, rest) = bytes.split_first_chunk()?;
    let (level, rest) = rest.split_first_chunk()?;
    let (kind, _) = rest.split_first_chunk()?;
    let length = usize::from_ne_bytes(*length);
    let value = bytes.get(HEADER_LENGTH..length)?;
    let next = bytes.get(length.next_multiple_of(ALIGNMENT)..).unwrap_or_default();
    let kind = (libc::c_int::from_ne_bytes(*level), libc::c_int::from_ne_bytes(*kind));
    Some((kind, value, next))
}

fn read_length(value: &[u8]) -> Option<usize> {
    let length = libc::c_int::from_ne_bytes(*value.first_chunk()?);
    usize::try_from(length).ok().filter(|length| *length > 0)
}

/// Reads a `timespec`: seconds and nanoseconds since 1970.
fn read_time(value: &[u8]) -> Option<EpochNanos> {
    let (seconds, rest) = value.split_first_chunk()?;
    let (seconds, nanos) = (i64::from_ne_bytes(*seconds), i64::from_ne_bytes(*rest.first_chunk()?));
    Some(EpochNanos(seconds.saturating_mul(1_000_000_000).saturating_add(nanos)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIME: Kind = (libc::SOL_SOCKET, libc::SCM_TIMESTAMPNS);
    const JOINED: Kind = (libc::IPPROTO_UDP, libc::UDP_GRO);

    /// What the kernel writes for these control messages.
    fn controls(messages: &[(Kind, &[u8])]) -> TimestampControls {
        let mut controls = TimestampControls::EMPTY;
        let mut begin = 0;
        for ((level, kind), value) in messages {
            let length = HEADER_LENGTH + value.len();
            let mut message = length.to_ne_bytes().to_vec();
            message.extend(level.to_ne_bytes());
            message.extend(kind.to_ne_bytes());
            message.extend(*value);
            controls.0[begin..begin + length].copy_from_slice(&message);
            begin += length.next_multiple_of(ALIGNMENT);
        }
        controls
    }

    #[test]
    fn time_and_segment_length_are_found_in_any_order() {
        let time = [7_i64.to_ne_bytes(), 5_i64.to_ne_bytes()].concat();
        let length = 1_408_i32.to_ne_bytes();
        let time: (Kind, &[u8]) = (TIME, &time);
        let length: (Kind, &[u8]) = (JOINED, &length);
        let received = Some(EpochNanos(7_000_000_005));
        assert_eq!(controls(&[time, length]).values(), (Some(1_408), received));
        assert_eq!(controls(&[length, time]).values(), (Some(1_408), received));
        assert_eq!(controls(&[time]).values(), (None, received));
        assert_eq!(controls(&[length]).values(), (Some(1_408), None));
        assert_eq!(TimestampControls::EMPTY.values(), (None, None));
    }

    #[test]
    fn truncated_and_unknown_control_messages_are_ignored() {
        let unknown: (Kind, &[u8]) = ((libc::SOL_SOCKET, libc::SCM_RIGHTS), &[1; 16]);
        assert_eq!(controls(&[unknown, (JOINED, &[1; 2])]).values(), (None, None));
        assert_eq!(controls(&[(TIME, &[1; 12])]).values(), (None, None));
        // The length in the header is beyond the end of the memory.
        assert_eq!(TimestampControls([1; 56]).values(), (None, None));
    }
}
