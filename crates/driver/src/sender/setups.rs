//! Decides when a publication sends its setup frames. A receiver can join the stream only after it
//! has received a setup.

use runtime::Nanos;

/// Interval between the first setups. Receivers are often created at the same time as the
/// publication, and would miss a single setup.
const FIRST_INTERVAL: Nanos = Nanos::from_millis(2);
/// Number of setups that are sent `FIRST_INTERVAL` apart.
const FIRST_SETUPS: u32 = 10;
/// Interval between the setups after the first ones. After [`SETUPS_BEFORE_SLOWDOWN`] setups, this
/// interval applies only while a receiver asks for a setup.
const INTERVAL: Nanos = Nanos::from_millis(20);
/// Number of setups after which the interval becomes [`SLOW_INTERVAL`]. A publication without a
/// receiver reaches this number after about five seconds. A driver may have thousands of such
/// publications, and would need much CPU time to send all their setups every 20 ms.
const SETUPS_BEFORE_SLOWDOWN: u32 = 250;
/// Interval between the later setups, while no receiver asks for a setup. It equals the interval
/// between heartbeats.
const SLOW_INTERVAL: Nanos = Nanos::from_millis(100);

/// With `setup-backoff`, the longest interval between setups that no receiver has asked for.
const BACKOFF_INTERVAL_MAX: Nanos = Nanos::from_secs(1);

/// The setups that a publication has sent.
#[derive(Debug, Default)]
pub(super) struct Setups {
    /// Whether each interval is half the time since the first setup. That limits what is sent to an
    /// address which a stranger has named.
    has_backoff: bool,
    first: Nanos,
    last: Option<Nanos>,
    count: u32,
}

impl Setups {
    pub(super) fn new(has_backoff: bool) -> Self {
        Self { has_backoff, ..Self::default() }
    }

    /// When the next setup is due. `is_elicited` is whether a receiver asks for it.
    pub(super) fn due(&self, is_elicited: bool) -> Nanos {
        let interval = match self.count {
            _ if self.has_backoff && !is_elicited => {
                let elapsed = self.last.map_or(0, |last| (last - self.first).0);
                Nanos(elapsed / 2).clamp(FIRST_INTERVAL, BACKOFF_INTERVAL_MAX)
            }
            0..FIRST_SETUPS => FIRST_INTERVAL,
            FIRST_SETUPS..SETUPS_BEFORE_SLOWDOWN => INTERVAL,
            _ if is_elicited => INTERVAL,
            _ => SLOW_INTERVAL,
        };
        self.last.map_or(Nanos(0), |last| last + interval)
    }

    pub(super) fn on_sent(&mut self, now: Nanos) {
        if self.last.replace(now).is_none() {
            self.first = now;
        }
        self.count = self.count.saturating_add(1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn with_backoff_an_address_that_never_answers_gets_few_setups() {
        let (mut setups, mut count) = (Setups::new(true), 0);
        while setups.due(false) < Nanos::from_secs(10) {
            setups.on_sent(setups.due(false));
            count += 1;
        }
        assert_eq!(count, 26);
    }

    #[test]
    fn setups_become_rarer_unless_a_receiver_asks_for_them() {
        let (mut setups, mut now) = (Setups::default(), Nanos::from_millis(5));
        assert_eq!(setups.due(false), Nanos(0));
        let mut intervals = Vec::new();
        for _ in 0..300 {
            setups.on_sent(now);
            intervals.push((setups.due(false) - now, setups.due(true) - now));
            now = setups.due(false);
        }
        // Index 0 has the intervals after the first setup: without and with a request.
        let millis = |usual, elicited| (Nanos::from_millis(usual), Nanos::from_millis(elicited));
        assert_eq!(intervals[..9], [millis(2, 2); 9]);
        assert_eq!(intervals[9..249], [millis(20, 20); 240]);
        assert_eq!(intervals[249..], [millis(100, 20); 51]);
    }
}
