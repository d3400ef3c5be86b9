//! [`Resends`]: decides when a connection may send unanswered messages again.
//!
//! The stream to a leader loses nothing, so a repetition helps only if the service could not send
//! its answer. If the cluster is merely slow, repetitions make it slower.

use runtime::Nanos;

/// Time until a message without an answer is sent again.
pub(super) const RESEND_AFTER: Nanos = Nanos::from_secs(1);
/// The time doubles up to this limit while repetitions bring no answer.
const RESEND_AFTER_MAX: Nanos = Nanos::from_secs(4);

pub(super) struct Resends {
    /// The number of messages up to which all were answered at the last look.
    answered: u64,
    interval: Nanos,
    not_before: Nanos,
}

impl Resends {
    pub(super) const NEW: Self =
        Self { answered: 0, interval: RESEND_AFTER, not_before: Nanos(i64::MIN) };

    /// The earliest time for a repetition, if the first `answered` messages have their answers.
    pub(super) fn earliest(&mut self, answered: u64, now: Nanos) -> Nanos {
        if answered != self.answered {
            *self = Self { answered, not_before: now + RESEND_AFTER, ..Self::NEW };
        }
        self.not_before
    }

    /// All overdue messages were sent again.
    pub(super) fn on_resent(&mut self, now: Nanos) {
        self.interval = (self.interval + self.interval).min(RESEND_AFTER_MAX);
        self.not_before = now + self.interval;
    }
}
