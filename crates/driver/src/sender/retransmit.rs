//! Decides which NAKs cause a retransmission, and when.
//!
//! Each requested range has a slot. The range is sent when its delay is over, and keeps the slot
//! for the linger time after that. While a range has a slot, NAKs that begin in it are ignored.
//!
//! A publication with one receiver has a single slot. A NAK for another range takes this slot over,
//! even if the old range was not sent yet.

use runtime::Nanos;
use wire::position::TermId;

/// A part of a term that is to be sent again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TermRange {
    pub(crate) term_id: TermId,
    pub(crate) offset: i32,
    pub(crate) length: i32,
}

impl TermRange {
    fn covers(&self, term_id: TermId, offset: i32) -> bool {
        self.term_id == term_id && self.offset <= offset && offset < self.offset + self.length
    }
}

/// A place for one requested range. A delayed range is sent at the time `until`. A lingering range
/// was sent already, and NAKs for it are ignored before the time `until`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Slot {
    Free,
    Delayed { range: TermRange, until: Nanos },
    Lingering { range: TermRange, until: Nanos },
}

impl Slot {
    const fn range(&self) -> Option<&TermRange> {
        match self {
            Self::Free => None,
            Self::Delayed { range, .. } | Self::Lingering { range, .. } => Some(range),
        }
    }
}

/// What to do about a NAK.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NakAction {
    /// Nothing: the range is empty, begins outside of the term, or begins in another range that
    /// already has a slot.
    Ignore,
    /// Retransmit this range now.
    Resend(TermRange),
    /// [`Retransmits::poll`] will return the range when its delay is over.
    Delay,
    /// Nothing, because all slots are taken. The receiver will send the NAK again.
    Overflow,
}

/// The retransmissions of one publication.
#[derive(Debug)]
pub(crate) struct Retransmits {
    slots: Vec<Slot>,
    delay: Nanos,
    linger: Nanos,
    is_group: bool,
}

impl Retransmits {
    /// `is_group`: whether the publication may have several receivers. If not, there is one slot,
    /// and `slot_count` is ignored.
    pub(crate) fn new(slot_count: usize, is_group: bool, delay: Nanos, linger: Nanos) -> Self {
        let slot_count = if is_group { slot_count.max(1) } else { 1 };
        Self { slots: vec![Slot::Free; slot_count], delay, linger, is_group }
    }

    /// Handles a NAK for this range. `length_max` is the longest retransmission that flow control
    /// allows, in bytes. The rest of a longer range is not sent: the receiver sends another NAK for
    /// it.
    pub(crate) fn on_nak(
        &mut self,
        nak: TermRange,
        term_length: i32,
        length_max: i32,
        now: Nanos,
    ) -> NakAction {
        if nak.length <= 0 || nak.offset < 0 || nak.offset >= term_length {
            return NakAction::Ignore;
        }
        let is_covered =
            |slot: &Slot| slot.range().is_some_and(|range| range.covers(nak.term_id, nak.offset));
        if self.slots.iter().any(is_covered) {
            return NakAction::Ignore;
        }
        let length = nak.length.min(term_length - nak.offset).min(length_max);
        let range = TermRange { length, ..nak };
        let usable_slot = if self.is_group {
            self.slots.iter_mut().find(|slot| **slot == Slot::Free)
        } else {
            self.slots.first_mut()
        };
        let Some(slot) = usable_slot else { return NakAction::Overflow };
        if self.delay <= Nanos(0) {
            *slot = Slot::Lingering { range, until: now + self.linger };
            return NakAction::Resend(range);
        }
        *slot = Slot::Delayed { range, until: now + self.delay };
        NakAction::Delay
    }

    /// Advances slots whose time is over, and returns a range to send now. Call it until it returns
    /// `None`.
    pub(crate) fn poll(&mut self, now: Nanos) -> Option<TermRange> {
        for slot in &mut self.slots {
            match *slot {
                Slot::Delayed { range, until } if until <= now => {
                    *slot = Slot::Lingering { range, until: now + self.linger };
                    return Some(range);
                }
                Slot::Lingering { until, .. } if until <= now => *slot = Slot::Free,
                _ => {}
            }
        }
        None
    }

    /// When the next delayed range is to be sent. Slots that linger need no wake-up.
    pub(crate) fn next_deadline(&self) -> Nanos {
        let delayed = self.slots.iter().filter_map(|slot| match slot {
            Slot::Delayed { until, .. } => Some(*until),
            Slot::Free | Slot::Lingering { .. } => None,
        });
        delayed.min().unwrap_or(Nanos::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TERM: i32 = 65_536;

    fn range(offset: i32, length: i32) -> TermRange {
        TermRange { term_id: TermId(3), offset, length }
    }

    #[test]
    fn without_a_delay_a_range_is_resent_at_once_and_then_lingers() {
        let mut resends = Retransmits::new(16, true, Nanos(0), Nanos(10));
        let answer = resends.on_nak(range(64, 128), TERM, TERM, Nanos(0));
        assert_eq!(answer, NakAction::Resend(range(64, 128)));
        assert_eq!(resends.on_nak(range(96, 64), TERM, TERM, Nanos(5)), NakAction::Ignore);
        // The linger time is over, so this frees the slot.
        assert_eq!(resends.poll(Nanos(10)), None);
        let again = resends.on_nak(range(64, 128), TERM, TERM, Nanos(10));
        assert_eq!(again, NakAction::Resend(range(64, 128)));
    }

    #[test]
    fn a_delayed_range_is_resent_after_its_delay() {
        let mut resends = Retransmits::new(16, true, Nanos(5), Nanos(10));
        assert_eq!(resends.on_nak(range(0, 32), TERM, TERM, Nanos(0)), NakAction::Delay);
        assert_eq!((resends.poll(Nanos(4)), resends.next_deadline()), (None, Nanos(5)));
        assert_eq!(resends.poll(Nanos(5)), Some(range(0, 32)));
        assert_eq!((resends.poll(Nanos(5)), resends.next_deadline()), (None, Nanos::MAX));
    }

    #[test]
    fn a_group_runs_out_of_slots_and_a_single_receiver_reuses_its_slot() {
        let mut group = Retransmits::new(1, true, Nanos(0), Nanos(10));
        assert!(matches!(group.on_nak(range(0, 32), TERM, TERM, Nanos(0)), NakAction::Resend(_)));
        assert_eq!(group.on_nak(range(64, 32), TERM, TERM, Nanos(0)), NakAction::Overflow);
        let mut single = Retransmits::new(16, false, Nanos(0), Nanos(10));
        assert!(matches!(single.on_nak(range(0, 32), TERM, TERM, Nanos(0)), NakAction::Resend(_)));
        assert!(matches!(single.on_nak(range(64, 32), TERM, TERM, Nanos(0)), NakAction::Resend(_)));
    }

    #[test]
    fn a_range_is_truncated_at_the_end_of_the_term_and_at_the_maximum_length() {
        let mut resends = Retransmits::new(1, false, Nanos(0), Nanos(0));
        let at_end = resends.on_nak(range(TERM - 64, 4096), TERM, TERM, Nanos(0));
        assert_eq!(at_end, NakAction::Resend(range(TERM - 64, 64)));
        let long = resends.on_nak(range(0, 4096), TERM, 1024, Nanos(0));
        assert_eq!(long, NakAction::Resend(range(0, 1024)));
        assert_eq!(resends.on_nak(range(0, 0), TERM, TERM, Nanos(9)), NakAction::Ignore);
        assert_eq!(resends.on_nak(range(TERM, 32), TERM, TERM, Nanos(9)), NakAction::Ignore);
    }
}
