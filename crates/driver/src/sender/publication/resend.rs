//! Sends data again that a receiver has missed.

use wire::counters::SystemCounter;
use wire::frame::DataHeader;
use wire::position::Position;

use super::{DatagramSender, SenderPublication};
use crate::sender::retransmit::TermRange;

impl SenderPublication {
    /// Retransmits a range of the log, but nothing beyond the sender position. Does nothing if
    /// the range is too old.
    pub(super) fn resend(&self, range: TermRange, output: &mut dyn DatagramSender) {
        let shape = &self.shared.shape;
        let start = shape.position(range.term_id, range.offset);
        let sender_position = self.counters.position.get();
        let message_max = wire::log::message_length_max(shape.term_length);
        // As in Aeron, a retransmission begins at most half a term plus the maximum message length
        // before the sender position.
        let oldest = sender_position - i64::from(shape.term_length / 2) - i64::from(message_max);
        // The pages of an elastic log below the acknowledged position may be gone.
        if start < oldest.max(self.shared.acknowledged.get()) || start >= sender_position {
            return;
        }
        let end = (start + i64::from(range.length)).min(sender_position);
        let (mut position, mut count, mut resent_bytes) = (start, 0, 0);
        while position < end {
            let scan = self.shared.log.scan(Position(position), self.mtu());
            if scan.available == 0 {
                break;
            }
            let accepted =
                self.shared.log.with_scanned(Position(position), scan.available, |bytes| {
                    // A NAK may name any offset, so this checks that a frame begins here.
                    let header = DataHeader::read(bytes);
                    let is_frame = header.is_some_and(|header| {
                        header.term_offset == shape.offset(position)
                            && header.term_id == shape.term_id(position)
                    });
                    if is_frame { Some(output.send(&[bytes])) } else { None }
                });
            let Some(accepted) = accepted else { break };
            if accepted == 0 {
                self.system.increment(SystemCounter::ShortSends);
                break;
            }
            position += scan.advance() as i64;
            count += 1;
            resent_bytes += scan.available as i64;
        }
        if count > 0 {
            self.system.increment(SystemCounter::RetransmitsSent);
            self.system.add(SystemCounter::RetransmittedBytes, resent_bytes);
        }
    }
}
