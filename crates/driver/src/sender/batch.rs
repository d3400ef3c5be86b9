//! Divides the new frames of a log into the datagrams for one call of the socket.

use memory::log::scan::{Scan, ScannedFrames};

use super::publication::DatagramSender;

/// Maximum number of datagrams that a publication sends in one call.
pub(crate) const BATCH_MAX: usize = 64;

/// Datagrams to send in one call: consecutive bytes of one term, split into these lengths.
pub(super) struct Batch {
    pub(super) lengths: [usize; BATCH_MAX],
    pub(super) count: usize,
    /// Bytes that the sender position skips after the last datagram, because they are the body of a
    /// padding frame, which is not sent.
    pub(super) padding: usize,
}

/// The part of the log that may be sent now: from the position `start` to the position `limit`.
pub(super) struct SendRange {
    pub(super) start: i64,
    pub(super) limit: i64,
    pub(super) mtu: usize,
}

impl SendRange {
    /// Finds the frames for the next datagram, which begins at `position`.
    pub(super) fn scan(&self, frames: &mut ScannedFrames<'_>, position: i64) -> Scan {
        let window = usize::try_from(self.limit - position).unwrap_or(0);
        frames.scan_next(window.min(self.mtu))
    }
}

impl Default for Batch {
    fn default() -> Self {
        Self { lengths: [0; BATCH_MAX], count: 0, padding: 0 }
    }
}

impl Batch {
    /// Adds at most `count_max` datagrams, and stops at the first padding or the end of the term.
    /// `first` is the scan of the first datagram, which the caller has made already.
    pub(super) fn fill(
        &mut self,
        first: Scan,
        frames: &mut ScannedFrames<'_>,
        range: &SendRange,
        count_max: usize,
    ) {
        let (mut position, mut scan) = (range.start, first);
        while scan.available > 0 {
            self.lengths[self.count] = scan.available;
            self.count += 1;
            position += scan.advance() as i64;
            self.padding = scan.padding;
            if self.count >= count_max.min(BATCH_MAX) {
                break;
            }
            scan = range.scan(frames, position);
        }
    }

    /// Sends the datagrams, which consist of `frames`. Returns how many were accepted.
    pub(super) fn send(
        &self,
        frames: &ScannedFrames<'_>,
        output: &mut dyn DatagramSender,
    ) -> usize {
        frames.with_bytes(|mut rest| {
            let mut datagrams: [&[u8]; BATCH_MAX] = [&[]; BATCH_MAX];
            for (datagram, length) in datagrams.iter_mut().zip(&self.lengths[..self.count]) {
                (*datagram, rest) = rest.split_at(*length);
            }
            output.send(&datagrams[..self.count]).min(self.count)
        })
    }
}
