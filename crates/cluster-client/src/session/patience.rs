//! Decides how long the leader may be silent before the client asks the members who leads.
//!
//! An inquiry costs new streams to all members. If each client of a slow leader asked before each
//! answer, their inquiries would keep that leader slow.

use runtime::Nanos;

pub(super) const PATIENCE_MIN: Nanos = Nanos::from_millis(700);
const PATIENCE_MAX: Nanos = Nanos::from_secs(30);
/// Late messages raise the patience to at most this time, and for [`LATE_MEMORY`].
const LATE_MESSAGE_PATIENCE_MAX: Nanos = Nanos::from_millis(2_800);
/// The longest time for which the leader may acknowledge nothing of what a client has sent, before
/// the client asks who leads. Only then can the members notice a leader that no client reaches.
pub const INGRESS_PATIENCE_MAX: Nanos = Nanos::from_millis(1_200);
const LATE_MEMORY: Nanos = Nanos::from_secs(3);

/// The wait for one kind of sign from the leader.
pub(super) struct Patience {
    span: Nanos,
    /// Since when the client expects a sign.
    silent_since: Option<Nanos>,
    /// When the client asks unless a sign arrives; [`Nanos::MAX`] if it waits for none.
    pub(super) ends_at: Nanos,
    /// The patience that late signs have earned, and until when it holds.
    late: (Nanos, Nanos),
    late_max: Nanos,
}

impl Patience {
    pub(super) const FOR_MESSAGES: Self = Self {
        span: PATIENCE_MIN,
        silent_since: None,
        ends_at: Nanos::MAX,
        late: (Nanos(0), Nanos(i64::MIN)),
        late_max: LATE_MESSAGE_PATIENCE_MAX,
    };
    pub(super) const FOR_ACKNOWLEDGEMENTS: Self =
        Self { late_max: INGRESS_PATIENCE_MAX, ..Self::FOR_MESSAGES };

    /// Begins to wait, unless the client waits already.
    #[inline]
    pub(super) fn expect_sign(&mut self, now: Nanos) {
        if self.ends_at == Nanos::MAX {
            self.silent_since.get_or_insert(now);
            self.ends_at = now + self.span.max(self.late_patience(now));
        }
    }

    #[inline]
    pub(super) fn on_sign(&mut self, now: Nanos) {
        (self.span, self.ends_at) = (PATIENCE_MIN, Nanos::MAX);
        let silence = now - self.silent_since.take().unwrap_or(now);
        let earned = Nanos(silence.0.saturating_mul(3)).min(self.late_max);
        if earned > PATIENCE_MIN && earned >= self.late_patience(now) {
            self.late = (earned, now + LATE_MEMORY);
        }
    }

    /// The leader is reachable, so its service is slow or has nothing to answer.
    pub(super) fn on_needless_inquiry(&mut self) {
        (self.span, self.ends_at) = ((self.span + self.span).min(PATIENCE_MAX), Nanos::MAX);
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
        let (mut patience, mut now, mut inquiries) = (Patience::FOR_MESSAGES, Nanos(0), 0);
        // Answers come in bursts.
        for millis in [1_500, 1, 1].repeat(20).into_iter().chain([10; 300]) {
            patience.expect_sign(now);
            now = now + Nanos::from_millis(millis);
            inquiries += usize::from(patience.ends_at <= now);
            patience.on_sign(now);
        }
        patience.expect_sign(now);
        assert_eq!((inquiries, patience.ends_at), (1, now + PATIENCE_MIN));
    }
}
