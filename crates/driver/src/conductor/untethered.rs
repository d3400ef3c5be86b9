//! Untethered subscribers: a stream does not wait for them when they fall too far behind.
//!
//! ```text
//!             behind for `window_limit`             linger over, rejoin
//!   Active ------------------------------> Linger ---------------------> Resting --+
//!     ^                                       | linger over, no rejoin             |
//!     |                                       v                                    |
//!     |                                     (gone)                                 |
//!     +----------------------------- resting over ---------------------------------+
//! ```
//! In `Linger` the subscriber's position still limits the stream; in `Resting` it does not.

use runtime::Nanos;

/// How long a subscriber stays in each phase. `window_limit` is how long an active subscriber may
/// be too far behind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct UntetheredTimeouts {
    pub(crate) window_limit: Nanos,
    pub(crate) linger: Nanos,
    pub(crate) resting: Nanos,
}

/// The phase of an untethered subscriber, see the top of this file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum UntetheredPhase {
    Active { last_within_window: Nanos },
    Linger { since: Nanos },
    Resting { since: Nanos },
}

/// What the conductor has to do for a subscriber.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum UntetheredAction {
    None,
    /// Notify the client that the image is unavailable. The subscriber still limits the stream.
    Unavailable,
    /// Stop waiting for the subscriber, but keep its position counter.
    Rest,
    /// Remove the subscriber and free its position counter.
    Drop,
    /// Let the subscriber start again at the join position, and notify the client.
    Rejoin,
}

impl UntetheredPhase {
    /// Whether the subscriber's position limits the stream.
    pub(crate) const fn is_attached(&self) -> bool {
        !matches!(self, Self::Resting { .. })
    }

    /// Advances the phase in a timer pass. `is_within_window` is false if the subscriber is too far
    /// behind. `rejoins` is whether it may join again after the linger phase.
    pub(crate) fn on_timer(
        &mut self,
        is_within_window: bool,
        rejoins: bool,
        timeouts: &UntetheredTimeouts,
        now: Nanos,
    ) -> UntetheredAction {
        match *self {
            Self::Active { .. } if is_within_window => {
                *self = Self::Active { last_within_window: now };
                UntetheredAction::None
            }
            Self::Active { last_within_window }
                if last_within_window + timeouts.window_limit <= now =>
            {
                *self = Self::Linger { since: now };
                UntetheredAction::Unavailable
            }
            Self::Linger { since } if since + timeouts.linger <= now => {
                *self = Self::Resting { since: now };
                if rejoins { UntetheredAction::Rest } else { UntetheredAction::Drop }
            }
            Self::Resting { since } if since + timeouts.resting <= now => {
                *self = Self::Active { last_within_window: now };
                UntetheredAction::Rejoin
            }
            _ => UntetheredAction::None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUTS: UntetheredTimeouts =
        UntetheredTimeouts { window_limit: Nanos(5), linger: Nanos(3), resting: Nanos(10) };

    #[test]
    fn a_subscriber_that_falls_behind_lingers_rests_and_rejoins() {
        let mut phase = UntetheredPhase::Active { last_within_window: Nanos(0) };
        // The subscriber keeps up until time 2. Then the phases last 5, 3 and 10.
        let changes: Vec<_> = (1..=20)
            .map(|time| phase.on_timer(time <= 2, true, &TIMEOUTS, Nanos(time)))
            .enumerate()
            .filter(|(_, change)| *change != UntetheredAction::None)
            .map(|(index, change)| (index + 1, change))
            .collect();
        assert_eq!(
            changes,
            [
                (7, UntetheredAction::Unavailable),
                (10, UntetheredAction::Rest),
                (20, UntetheredAction::Rejoin)
            ]
        );
    }

    #[test]
    fn a_subscriber_that_does_not_rejoin_is_dropped() {
        let mut phase = UntetheredPhase::Linger { since: Nanos(0) };
        assert!(phase.is_attached());
        assert_eq!(phase.on_timer(false, false, &TIMEOUTS, Nanos(2)), UntetheredAction::None);
        assert_eq!(phase.on_timer(false, false, &TIMEOUTS, Nanos(3)), UntetheredAction::Drop);
        assert!(!phase.is_attached());
    }

    #[test]
    fn a_subscriber_that_keeps_up_stays_active() {
        let mut phase = UntetheredPhase::Active { last_within_window: Nanos(0) };
        for time in 1..100 {
            assert_eq!(phase.on_timer(true, true, &TIMEOUTS, Nanos(time)), UntetheredAction::None);
        }
    }
}
