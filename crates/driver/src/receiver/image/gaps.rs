//! The NAKs of an image. If its sender is far away, it asks for all gaps at once: one after the
//! other would take a round trip each.

use std::collections::VecDeque;
use std::ops::Range;

use memory::log::gap::Gap;
use runtime::Nanos;
use wire::counters::SystemCounter;
use wire::frame::Nak;
use wire::position::Position;

use super::{Feedback, ReceiverImage};

/// A further gap is asked for once it is the first.
const RANGES_MAX: usize = 512;
/// Of one range at a time, whose retransmission may have lost many datagrams again.
const NAKS_MAX: usize = 16;
/// A datagram that is only overtaken arrives within this time.
const REORDER_TIME: Nanos = Nanos::from_micros(500);

/// The ranges that later data has passed over.
pub(super) struct SkippedRanges {
    /// In their order, each with the time of its next NAK.
    ranges: VecDeque<(Range<i64>, Nanos)>,
    /// None is due earlier.
    pub(super) next_due: Nanos,
}

impl Default for SkippedRanges {
    fn default() -> Self {
        Self { ranges: VecDeque::new(), next_due: Nanos::MAX }
    }
}

impl SkippedRanges {
    #[cold]
    pub(super) fn add(&mut self, range: Range<i64>, now: Nanos) {
        if self.ranges.len() < RANGES_MAX {
            self.ranges.push_back((range, now + REORDER_TIME));
            self.next_due = self.next_due.min(now + REORDER_TIME);
        }
    }

    pub(super) fn contains(&self, position: i64) -> bool {
        self.ranges.iter().any(|(range, _)| range.contains(&position))
    }
}

impl ReceiverImage {
    pub(super) fn patience(&self) -> Option<Nanos> {
        self.link.as_ref()?.patience()
    }

    pub(super) fn on_loss(&mut self, gap: Gap, feedback: &mut dyn Feedback, now: Nanos) {
        if !self.settings.is_reliable {
            if self.shared.log.fill_gap(gap) {
                self.system.increment(SystemCounter::LossGapFills);
            }
            return;
        }
        let (gap, earliest) =
            if self.is_client_stream() { self.nak_backoff.on_due(gap, now) } else { (gap, now) };
        self.loss.postpone(earliest.max(now + self.patience().unwrap_or_default()));
        if !self.skipped.contains(self.contiguous_position) {
            self.send_nak(gap, feedback, now);
        }
    }

    fn send_nak(&mut self, gap: Gap, feedback: &mut dyn Feedback, now: Nanos) {
        let shape = self.shared.shape;
        let nak = Nak {
            session_id: shape.session,
            stream_id: shape.stream,
            term_id: gap.term_id,
            term_offset: gap.term_offset,
            length: gap.length,
        };
        let frame = nak.to_bytes();
        self.connections.for_each_live(now, |transport, to| feedback.send(transport, to, &frame));
        self.system.increment(SystemCounter::NaksSent);
        self.counters.naks.increment();
    }

    /// `patience` is the time until a NAK is repeated. With `None`, the ranges are forgotten.
    /// Returns the number of NAKs.
    #[cold]
    pub(super) fn ask_for_skipped(
        &mut self,
        patience: Option<Nanos>,
        feedback: &mut dyn Feedback,
        now: Nanos,
    ) -> usize {
        let (mut skipped, mut count) = (std::mem::take(&mut self.skipped), 0);
        let Some(patience) = patience else { return 0 };
        skipped.ranges.retain_mut(|(range, due)| {
            range.start = range.start.max(self.contiguous_position);
            if now < *due {
                return !range.is_empty();
            }
            let naks = self.ask_for(range, feedback, now);
            (*due, count) = (now + patience, count + naks);
            naks > 0
        });
        skipped.next_due = skipped.ranges.iter().map(|it| it.1).min().unwrap_or(Nanos::MAX);
        self.skipped = skipped;
        count
    }

    /// Sends a NAK for each gap that the range still has.
    fn ask_for(&mut self, range: &Range<i64>, feedback: &mut dyn Feedback, now: Nanos) -> usize {
        let (mut position, mut count) = (range.start, 0);
        while position < range.end && count < NAKS_MAX {
            match self.shared.log.scan_gap(Position(position), Position(range.end)) {
                (start, Some(gap)) => {
                    self.send_nak(gap, feedback, now);
                    (position, count) = (start.0 + i64::from(gap.length), count + 1);
                }
                // The scan has ended with its term.
                (end, None) if end.0 > position => position = end.0,
                _ => break,
            }
        }
        count
    }
}
