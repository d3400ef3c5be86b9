//! Decides when to act on the first gap of an image. A gap is *due* once its delay is over. A
//! reliable image then sends a NAK for the gap, and an unreliable one fills the gap with padding.
//!
//! The caller scans the image, and passes in the first gap and the current time. If the position or
//! the length of the gap changes, the delay starts again.

use memory::log::gap::Gap;
use runtime::Nanos;

use super::feedback_delay::FeedbackDelay;

/// Result of a scan for gaps.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct GapStatus {
    /// The gap, if its delay is over.
    pub(crate) due: Option<Gap>,
    /// Whether the gap is new or has changed.
    pub(crate) is_new: bool,
}

/// Tracks the first gap of one image.
#[derive(Debug)]
pub(crate) struct LossDetector {
    delay: FeedbackDelay,
    /// The first gap, and when it is due.
    active: Option<(Gap, Nanos)>,
}

impl LossDetector {
    pub(crate) fn new(delay: FeedbackDelay) -> Self {
        Self { delay, active: None }
    }

    /// Handles the result of a scan: the first gap after the rebuild position, or `None` if there
    /// is none. A gap that was due becomes due again after the retry delay.
    pub(crate) fn on_scan(&mut self, gap: Option<Gap>, now: Nanos) -> GapStatus {
        let Some(gap) = gap else {
            self.active = None;
            return GapStatus::default();
        };
        let mut is_new = false;
        let deadline = match self.active {
            Some((active, deadline)) if active == gap => deadline,
            _ => {
                is_new = true;
                now + self.delay.first()
            }
        };
        if now < deadline {
            self.active = Some((gap, deadline));
            return GapStatus { due: None, is_new };
        }
        self.active = Some((gap, now + self.delay.retry()));
        GapStatus { due: Some(gap), is_new }
    }

    /// The gap does not become due again before `earliest`.
    pub(super) fn postpone(&mut self, earliest: Nanos) {
        self.active.iter_mut().for_each(|(_, deadline)| *deadline = earliest.max(*deadline));
    }

    /// When the delay of the gap is over; `Nanos::MAX` if there is no gap.
    pub(crate) fn next_deadline(&self) -> Nanos {
        self.active.map_or(Nanos::MAX, |(_, deadline)| deadline)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use wire::position::TermId;

    fn detector() -> LossDetector {
        LossDetector::new(FeedbackDelay::Constant { delay: Nanos(10), retry: Nanos(100) })
    }

    fn gap(length: i32) -> Option<Gap> {
        Some(Gap { term_id: TermId(1), term_offset: 64, length })
    }

    #[test]
    fn a_gap_is_reported_after_its_delay_and_again_after_the_retry_delay() {
        let mut loss = detector();
        assert_eq!(loss.on_scan(gap(32), Nanos(0)), GapStatus { due: None, is_new: true });
        assert_eq!(loss.next_deadline(), Nanos(10));
        assert_eq!(loss.on_scan(gap(32), Nanos(10)), GapStatus { due: gap(32), is_new: false });
        assert_eq!(loss.on_scan(gap(32), Nanos(109)), GapStatus::default());
        assert_eq!(loss.on_scan(gap(32), Nanos(110)).due, gap(32));
    }

    #[test]
    fn a_changed_gap_restarts_its_delay_and_a_filled_one_is_dropped() {
        let mut loss = detector();
        let _ = loss.on_scan(gap(32), Nanos(0));
        assert_eq!(loss.on_scan(gap(64), Nanos(9)), GapStatus { due: None, is_new: true });
        assert_eq!(loss.on_scan(gap(64), Nanos(18)).due, None);
        assert_eq!(loss.on_scan(None, Nanos(19)), GapStatus::default());
        assert_eq!(loss.next_deadline(), Nanos::MAX);
    }

    #[test]
    fn without_a_delay_a_gap_is_reported_when_it_is_found() {
        let mut loss =
            LossDetector::new(FeedbackDelay::Constant { delay: Nanos(0), retry: Nanos(0) });
        assert_eq!(loss.on_scan(gap(32), Nanos(5)), GapStatus { due: gap(32), is_new: true });
    }
}
