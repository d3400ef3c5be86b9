//! [`Agreement`]: the time on which the clocks of a quorum agree (docs/internals/time.md).
//!
//! Each clock is kept as its *offset*: how far it is ahead of this member's monotonic clock, in
//! nanoseconds. So a step of this member's wall clock changes only its own offset. The delay of a
//! report makes a clock seem behind, never ahead.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use wire::time::Nanos;

use crate::id::MemberId;

/// A report counts for this long.
pub(crate) const REPORT_LIFETIME: Nanos = Nanos::from_secs(3);
/// A member uses its own clock, which no delay distorts, while that is this near the agreed time.
const TOLERANCE: i64 = 500_000_000;
/// A clock that is this far from the agreed time is wrong.
const ERROR_MIN: i64 = 1_000_000_000;

/// What the other members' clocks say about that of this member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClockVerdict {
    /// The clocks of no quorum are heard.
    #[default]
    Unknown,
    /// It shows the agreed time.
    Right,
    /// It is ahead of the agreed time by this much, or behind if negative.
    Wrong(Nanos),
    /// It is ahead of another clock by this much, and nothing shows which of them is right.
    Disputed(Nanos),
}

#[derive(Clone, Copy, Debug)]
struct Reading {
    offset: i64,
    at: Nanos,
    is_right: bool,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Agreement {
    readings: BTreeMap<MemberId, Reading>,
    /// The agreed time. It follows the monotonic clock until a quorum contradicts it.
    agreed: Option<i64>,
    /// Whether the clocks of a quorum have once shown the agreed time.
    is_proven: bool,
    /// Buffer for sorting.
    offsets: Vec<i64>,
}

/// What [`Agreement::review`] needs to know of this member.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Situation {
    pub(crate) now: Nanos,
    pub(crate) own_offset: i64,
    /// The time of the last event in the log, as an offset.
    pub(crate) log_offset: i64,
    pub(crate) quorum: usize,
    /// Members that run, but report no clock: those of Aeron.
    pub(crate) silent_count: usize,
}

impl Agreement {
    pub(crate) fn on_report(&mut self, from: MemberId, offset: i64, is_right: bool, now: Nanos) {
        self.readings.insert(from, Reading { offset, at: now, is_right });
    }

    pub(crate) fn reported_at(&self, member: MemberId) -> Option<Nanos> {
        self.readings.get(&member).map(|it| it.at)
    }

    /// Whether a member has recently reported that its clock is right.
    pub(crate) fn is_right(&self, member: MemberId, now: Nanos) -> bool {
        self.readings.get(&member).is_some_and(|it| it.is_right && now < it.at + REPORT_LIFETIME)
    }

    /// Whether a clock shows a time on which a quorum has agreed.
    pub(crate) fn confirms(&self, offset: i64) -> bool {
        self.is_proven && self.agreed.is_some_and(|it| is_near(it, offset, TOLERANCE))
    }

    /// Returns the offset of the time that this member should give the log.
    pub(crate) fn review(&mut self, situation: Situation) -> (i64, ClockVerdict) {
        let Situation { now, own_offset: own, log_offset, quorum, silent_count } = situation;
        let fresh = || self.readings.values().filter(|it| now < it.at + REPORT_LIFETIME);
        self.offsets.clear();
        self.offsets.extend(fresh().map(|it| it.offset).chain([own]));
        self.offsets.sort_unstable();
        let count = self.offsets.len();
        let near_own = |agreed| if is_near(agreed, own, TOLERANCE) { own } else { agreed };
        if count < quorum || quorum < 2 {
            // A quorum with members that report nothing has no other time than the leader's.
            let agreed = self.agreed.filter(|_| count + silent_count < quorum);
            return (agreed.map_or(own, near_own), ClockVerdict::Unknown);
        }
        // A quorum has reached `low`, and a quorum has not passed `high`. If a minority is wrong,
        // the right time lies between them. With all clocks of an odd number, both are the median.
        let (low, high) = (self.offsets[count - quorum], self.offsets[quorum - 1]);
        let witness = fresh().find(|it| it.is_right).map(|it| it.offset);
        let expected = match (self.agreed, witness) {
            (Some(agreed), _) if self.is_proven => agreed,
            (_, Some(witness)) => witness,
            // The earliest possible time, so that no timer fires early.
            (agreed, None) => agreed.unwrap_or(low).max(log_offset),
        };
        let agreed = expected.max(low).min(high);
        self.agreed = Some(agreed);
        let backers = self.offsets.iter().filter(|it| is_near(**it, agreed, ERROR_MIN)).count();
        self.is_proven |= backers >= quorum || witness.is_some();
        let ahead_of = |other: i64| Nanos(own.saturating_sub(other));
        let verdict = match self.is_proven {
            true if is_near(own, agreed, ERROR_MIN) => ClockVerdict::Right,
            true => ClockVerdict::Wrong(ahead_of(agreed)),
            false => {
                let others = self.offsets.iter().copied();
                let farthest = others.max_by_key(|it| it.abs_diff(own)).unwrap_or(own);
                ClockVerdict::Disputed(ahead_of(farthest))
            }
        };
        (near_own(agreed), verdict)
    }
}

const fn is_near(first: i64, second: i64, distance: i64) -> bool {
    first.abs_diff(second) < distance.unsigned_abs()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::context::random::Random;

    const SECOND: i64 = 1_000_000_000;
    const HOUR: i64 = 3_600 * SECOND;

    fn situation(now: Nanos, own_offset: i64, quorum: usize) -> Situation {
        Situation { now, own_offset, log_offset: i64::MIN, quorum, silent_count: 0 }
    }

    /// Hears these offsets of other members, with a quorum of two.
    fn review(agreement: &mut Agreement, own: i64, others: &[i64]) -> (i64, ClockVerdict) {
        let now = agreement.reported_at(MemberId(1)).unwrap_or_default() + REPORT_LIFETIME;
        for (id, offset) in (1..).zip(others) {
            agreement.on_report(MemberId(id), *offset, false, now);
        }
        agreement.review(situation(now, own, 2))
    }

    #[test]
    fn a_member_that_starts_with_a_wrong_clock_takes_the_time_of_the_others() {
        for error in [2 * HOUR, -2 * HOUR] {
            let result = review(&mut Agreement::default(), error, &[0, 0]);
            assert_eq!(result, (0, ClockVerdict::Wrong(Nanos(error))));
        }
    }

    #[test]
    fn of_two_clocks_the_one_that_has_left_the_agreed_time_is_wrong() {
        for error in [HOUR, -HOUR] {
            let mut agreement = Agreement::default();
            assert_eq!(review(&mut agreement, 0, &[0]), (0, ClockVerdict::Right));
            assert_eq!(review(&mut agreement, 0, &[error]), (0, ClockVerdict::Right));
            assert_eq!(review(&mut agreement, error, &[0]), (0, ClockVerdict::Wrong(Nanos(error))));
        }
    }

    #[test]
    fn two_clocks_that_never_agreed_give_the_earlier_time_unless_one_has_a_proof() {
        let mut agreement = Agreement::default();
        assert_eq!(review(&mut agreement, HOUR, &[0]), (0, ClockVerdict::Disputed(Nanos(HOUR))));
        let mut agreement = Agreement::default();
        agreement.on_report(MemberId(1), 0, true, Nanos(0));
        let result = agreement.review(situation(Nanos(0), -HOUR, 2));
        assert_eq!(result, (0, ClockVerdict::Wrong(Nanos(-HOUR))));
    }

    #[test]
    fn a_step_of_all_clocks_is_followed() {
        for step in [HOUR, -HOUR] {
            let mut agreement = Agreement::default();
            review(&mut agreement, 0, &[0, 0]);
            assert_eq!(review(&mut agreement, step, &[step, 0]), (step, ClockVerdict::Right));
        }
    }

    #[test]
    fn without_a_quorum_of_reports_the_own_clock_counts_only_beside_silent_members() {
        let mut agreement = Agreement::default();
        review(&mut agreement, 0, &[0, 0]);
        assert_eq!(review(&mut agreement, HOUR, &[]), (0, ClockVerdict::Unknown));
        let mixed = Situation { silent_count: 1, ..situation(Nanos::from_secs(60), HOUR, 2) };
        assert_eq!(agreement.review(mixed), (HOUR, ClockVerdict::Unknown));
        assert_eq!(review(&mut agreement, HOUR, &[0]).0, 0, "the agreed time is not forgotten");
    }

    #[test]
    fn with_a_minority_of_wrong_clocks_the_time_is_never_ahead_and_stays_right_once_proven() {
        for seed in 0..500 {
            let (mut random, mut agreement) = (Random::new(seed), Agreement::default());
            let count = 2 + random.below(6) as usize;
            let (quorum, first) = (count / 2 + 1, random.below(count as i64) as usize);
            let is_wrong = |id: usize| (id + count - first) % count < ((count - 1) / 2).max(1);
            for step in 0..100 {
                let now = Nanos(step * SECOND);
                let clock = |id, random: &mut Random| match random.below(4) {
                    0 if is_wrong(id) => [i64::MIN, i64::MAX][random.below(2) as usize],
                    1 if is_wrong(id) => (random.below(1_000) - 500) * HOUR,
                    _ => 0,
                };
                for id in 1..count {
                    let offset = clock(id, &mut random);
                    if random.below(3) == 0 {
                        agreement.on_report(MemberId(id as i32), offset, false, now);
                    }
                }
                let own = clock(0, &mut random);
                let (offset, _) = agreement.review(situation(now, own, quorum));
                assert!(agreement.agreed.is_none() || offset <= 0, "seed {seed}: ahead");
                assert!(!agreement.is_proven || offset == 0, "seed {seed}: {offset}");
            }
        }
    }
}
