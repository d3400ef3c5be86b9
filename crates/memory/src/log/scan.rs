//! Finding frames to send.

use wire::frame::DATA_HEADER_LENGTH;
use wire::position::Position;

use super::LogBuffer;
use super::frame;
use crate::buffer::AtomicBuffer;

/// Consecutive frames for one datagram.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Scan {
    /// Number of bytes to send: whole frames, and only the header of a padding frame at the end.
    pub available: usize,
    /// Length in bytes of the body of a padding frame at the end, or 0 if there is no such frame.
    /// This body is not sent.
    pub padding: usize,
    /// Length in bytes of the first frame if that frame does not fit into the limit; `available` is
    /// then 0. In all other cases this field is 0.
    pub blocked: usize,
}

impl Scan {
    /// Number of bytes by which the sender's position advances once the frames are sent.
    #[must_use]
    pub fn advance(&self) -> usize {
        self.available + self.padding
    }
}

/// The frames that consecutive scans of one term have found, for several datagrams.
///
/// [`ScannedFrames::with_bytes`] passes on exactly these frames, so it does not check them again.
/// [`LogBuffer::with_scanned`] has to check them, because its caller may pass in any range.
#[derive(Debug)]
pub struct ScannedFrames<'a> {
    term: &'a AtomicBuffer,
    begin: usize,
    end: usize,
    /// Whether the last frame is padding whose body is not sent. If so, the scan ends here, because
    /// the next frame would not directly follow the bytes to send.
    has_padding: bool,
}

impl ScannedFrames<'_> {
    /// Continues the scan after the frames found so far, and takes as many frames as fit into
    /// `limit` bytes. Finds nothing after padding, or at the end of the term.
    pub fn scan_next(&mut self, limit: usize) -> Scan {
        if self.has_padding {
            return Scan::default();
        }
        let scan = scan_term(self.term, self.end, limit);
        self.end += scan.available;
        self.has_padding = scan.padding > 0;
        scan
    }

    /// Passes the bytes of all frames found so far to `send`, without copying them. Publishers do
    /// not overwrite them meanwhile, as described at [`LogBuffer::with_scanned`].
    pub fn with_bytes<R>(&self, send: impl FnOnce(&[u8]) -> R) -> R {
        #[allow(clippy::needless_borrow)] // With Loom, `borrow_published` returns a `Cow`.
        // SAFETY: `scan_next` has checked that the frames are published. The driver cleans and
        // reuses only bytes that are more than a term behind the sender's position (condition 4 of
        // `AtomicBuffer`).
        send(&unsafe { self.term.borrow_published(self.begin, self.end - self.begin) })
    }
}

impl LogBuffer {
    /// Scans from `position` for frames that fit into `limit` bytes, within the term.
    #[must_use]
    pub fn scan(&self, position: Position, limit: usize) -> Scan {
        let (term, begin) = self.term_at(position);
        scan_term(term, begin, limit)
    }

    /// Begins consecutive scans at `position`.
    #[must_use]
    pub fn begin_scan(&self, position: Position) -> ScannedFrames<'_> {
        let (term, begin) = self.term_at(position);
        ScannedFrames { term, begin, end: begin, has_padding: false }
    }

    /// Passes the bytes of a [`Scan`] at `position` to `send`, without copying them.
    ///
    /// Publishers do not overwrite these bytes meanwhile, because the publisher limit is less than
    /// a term ahead of the sender's position. Bytes outside of published frames may change at any
    /// time. So if the range does not consist of published frames, `send` gets a copy.
    ///
    /// # Panics
    /// When the range does not lie in one term.
    pub fn with_scanned<R>(
        &self,
        position: Position,
        length: usize,
        send: impl FnOnce(&[u8]) -> R,
    ) -> R {
        let (term, offset) = self.term_at(position);
        assert!(length <= term.length() - offset, "{length} bytes at {offset} exceed the term");
        if !is_published(term, offset, offset + length) {
            let mut copy = vec![0; length];
            term.copy_out(offset, &mut copy);
            return send(&copy);
        }
        #[allow(clippy::needless_borrow)] // With Loom, `borrow_published` returns a `Cow`.
        // SAFETY: `is_published` has checked that the frames are published. The driver cleans and
        // reuses only bytes that are more than a term behind the sender's position (condition 4 of
        // `AtomicBuffer`).
        send(&unsafe { term.borrow_published(offset, length) })
    }
}

/// Scans a term from the offset `begin` for frames that fit into `limit` bytes.
fn scan_term(term: &AtomicBuffer, begin: usize, limit: usize) -> Scan {
    let mut scan = Scan::default();
    while begin + scan.available < term.length() {
        let Some(frame) = frame::published_with_prefetch(term, begin + scan.available) else {
            break;
        };
        let on_wire = if frame.is_padding { DATA_HEADER_LENGTH } else { frame.aligned_length };
        if scan.available + on_wire > limit {
            if scan.available == 0 {
                scan.blocked = frame.aligned_length;
            }
            break;
        }
        scan.available += on_wire;
        if frame.is_padding && frame.aligned_length > DATA_HEADER_LENGTH {
            scan.padding = frame.aligned_length - DATA_HEADER_LENGTH;
            break;
        }
    }
    scan
}

/// Whether the bytes from `begin` to `end` are whole published frames. The range may end after the
/// header of a padding frame.
fn is_published(term: &AtomicBuffer, begin: usize, end: usize) -> bool {
    let mut offset = begin;
    while offset < end {
        let Some(frame) = frame::published_at(term, offset) else { return false };
        let rest = end - offset;
        if frame.aligned_length > rest {
            return frame.is_padding && rest == DATA_HEADER_LENGTH;
        }
        offset += frame.aligned_length;
    }
    true
}
