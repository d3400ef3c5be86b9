//! How long a receiver waits before it sends a NAK for a gap.
//!
//! For unicast the delay is short. In a group each receiver waits for a random time, so that
//! usually only one of them sends the NAK. One is enough, because the sender repeats the data for
//! the whole group. The formula is `RandomBackoff` of RFC 5401.

use runtime::Nanos;
use runtime::random::Rng;

/// NAK delays of one image.
#[derive(Clone, Debug)]
pub(crate) enum FeedbackDelay {
    /// The same delays each time.
    Constant { delay: Nanos, retry: Nanos },
    /// Drawn from a truncated exponential distribution, in which long delays are more likely than
    /// short ones. So only few receivers of a group send a NAK early.
    Optimal(OptimalDelay),
}

impl FeedbackDelay {
    /// Delay before the first NAK for a gap.
    pub(crate) fn first(&mut self) -> Nanos {
        match self {
            Self::Constant { delay, .. } => *delay,
            Self::Optimal(optimal) => optimal.draw(),
        }
    }

    /// Delay before a NAK is repeated.
    pub(crate) fn retry(&mut self) -> Nanos {
        match self {
            Self::Constant { retry, .. } => *retry,
            Self::Optimal(optimal) => optimal.draw(),
        }
    }
}

/// Random delays for a group of a given size.
#[derive(Clone, Debug)]
pub(crate) struct OptimalDelay {
    rng: Rng,
    // The constant parts of the formula in `draw`.
    rand_max: f64,
    base: f64,
    constant: f64,
    factor: f64,
}

impl OptimalDelay {
    /// Delays of at most `backoff_max` for about `group_size` receivers.
    #[allow(clippy::cast_precision_loss)] // Nanoseconds of a short span.
    pub(crate) fn new(backoff_max: Nanos, group_size: u32, rng: Rng) -> Self {
        // Raises `group_size` and `backoff_max` to at least 1, because the logarithm and the
        // divisions are not defined for 0.
        let lambda = f64::from(group_size.max(1)).ln() + 1.0;
        let span = backoff_max.0.max(1) as f64;
        let growth = lambda.exp() - 1.0;
        Self {
            rng,
            rand_max: lambda / span,
            base: lambda / (span * growth),
            constant: span / lambda,
            factor: growth * (span / lambda),
        }
    }

    #[allow(clippy::cast_possible_truncation)] // At most `backoff_max`.
    fn draw(&mut self) -> Nanos {
        let x = self.rng.next_f64() * self.rand_max + self.base;
        Nanos((self.constant * (x * self.factor).ln()).max(0.0) as i64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn optimal_delays_are_at_most_the_backoff_and_most_exceed_half_of_it() {
        let backoff = Nanos::from_millis(10);
        let mut optimal = OptimalDelay::new(backoff, 10, Rng::new(7, "delay"));
        let draws: Vec<Nanos> = (0..10_000).map(|_| optimal.draw()).collect();
        assert!(draws.iter().all(|&delay| Nanos(0) <= delay && delay <= backoff));
        let late = draws.iter().filter(|&&delay| delay.0 > backoff.0 / 2).count();
        // The formula gives 84 % for a group of 10.
        assert!(7_000 < late && late < 9_500, "{late}");
    }

    #[test]
    fn constant_delays_differ_for_first_and_repeated_naks() {
        let mut constant = FeedbackDelay::Constant { delay: Nanos(1), retry: Nanos(100) };
        assert_eq!((constant.first(), constant.retry()), (Nanos(1), Nanos(100)));
    }
}
