//! Makes the repeated NAKs for a client's stream rare and short.
//!
//! Hundreds of clients share a socket. If it overflows, all of them have gaps. Asking for each
//! whole gap again and again would keep it overflowing.

use memory::log::gap::Gap;
use runtime::Nanos;
use wire::position::FRAME_ALIGNMENT;

/// Longest time between two NAKs for a gap. A leader tells from them that the gap lasts.
const INTERVAL_MAX: Nanos = Nanos::from_millis(100);

/// The NAKs of one image.
#[derive(Debug, Default)]
pub(super) struct NakBackoff {
    /// The beginning of the last gap, and the time of the first NAK for it.
    first: Option<(Gap, Nanos)>,
}

impl NakBackoff {
    /// The range to ask for, and the earliest time to ask again. A repetition asks only for the
    /// first datagram. Once that arrives, the rest is a new gap.
    pub(super) fn on_due(&mut self, gap: Gap, now: Nanos) -> (Gap, Nanos) {
        let beginning = Gap { length: FRAME_ALIGNMENT, ..gap };
        match self.first {
            Some((known, since)) if known == beginning => {
                (beginning, now + Nanos((now - since).0 / 2).min(INTERVAL_MAX))
            }
            _ => {
                self.first = Some((beginning, now));
                (gap, now)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use wire::position::TermId;

    use super::*;

    #[test]
    fn a_lasting_gap_is_asked_for_once_as_a_whole_and_then_rarely_by_its_first_datagram() {
        let gap = Gap { term_id: TermId(1), term_offset: 64, length: 65_536 };
        let (mut backoff, mut now, mut lengths) = (NakBackoff::default(), Nanos(0), Vec::new());
        while now < Nanos::from_secs(1) {
            let (range, next) = backoff.on_due(gap, now);
            assert!(next - now <= INTERVAL_MAX);
            lengths.push(range.length);
            now = next.max(now + Nanos::from_micros(100));
        }
        assert!(lengths.len() < 30 && lengths[1..].iter().all(|it| *it == 32), "{lengths:?}");
        assert_eq!(lengths[0], gap.length);
        let rest = Gap { term_offset: 1_472, length: 64_128, ..gap };
        assert_eq!(backoff.on_due(rest, now), (rest, now));
    }
}
