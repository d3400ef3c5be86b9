//! Decides how long the leader may be silent before the client asks the members who leads.
//!
//! An inquiry costs new streams to all members. If each client of a slow leader asked before each
//! answer, their inquiries would keep that leader slow.

use runtime::Nanos;

pub(super) const PATIENCE_MIN: Nanos = Nanos::from_millis(700);
const PATIENCE_MAX: Nanos = Nanos::from_secs(30);
/// Late messages raise the patience to at most this time, and for [`LATE_MEMORY`].
const LATE_PATIENCE_MAX: Nanos = Nanos::from_millis(2_800);
const LATE_MEMORY: Nanos = Nanos::from_secs(3);

pub(super) struct Patience {
    span: Nanos,
    /// Since when the client expects a message.
    silent_since: Option<Nanos>,
    /// The patience that late messages have earned, and until when it holds.
    late: (Nanos, Nanos),
}

impl Patience {
    pub(super) const NEW: Self =
        Self { span: PATIENCE_MIN, silent_since: None, late: (Nanos(0), Nanos(i64::MIN)) };

    /// The client expects a message. Returns when it asks if none arrives.
    #[inline]
    pub(super) fn expect_message(&mut self, now: Nanos) -> Nanos {
        self.silent_since.get_or_insert(now);
        now + self.span.max(self.late_patience(now))
    }

    /// The client has heard from a leader.
    #[inline]
    pub(super) fn on_message(&mut self, now: Nanos) {
        self.span = PATIENCE_MIN;
        let silence = now - self.silent_since.take().unwrap_or(now);
        let earned = Nanos(silence.0.saturating_mul(3)).min(LATE_PATIENCE_MAX);
        if earned > PATIENCE_MIN && earned >= self.late_patience(now) {
            self.late = (earned, now + LATE_MEMORY);
        }
    }

    /// The leader is reachable, so its service is slow or has nothing to answer.
    pub(super) fn on_needless_inquiry(&mut self) {
        self.span = (self.span + self.span).min(PATIENCE_MAX);
    }

    fn late_patience(&self, now: Nanos) -> Nanos {
        if now < self.late.1 { self.late.0 } else { Nanos(0) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_that_answers_late_is_asked_once_and_gets_no_credit_when_it_is_quick_again() {
        let (mut patience, mut now, mut inquiries) = (Patience::NEW, Nanos(0), 0);
        // Answers come in bursts.
        for millis in [1_500, 1, 1].repeat(20).into_iter().chain([10; 300]) {
            let asks_at = patience.expect_message(now);
            now = now + Nanos::from_millis(millis);
            inquiries += usize::from(asks_at <= now);
            patience.on_message(now);
        }
        assert_eq!((inquiries, patience.expect_message(now)), (1, now + PATIENCE_MIN));
    }
}
