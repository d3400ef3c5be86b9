//! CUBIC: the window is a cubic function of the time `t` since the last loss, or since the image
//! was created.
//!
//! ```text
//!   window = C (t - k)^3 + w_max        k = cube root of (w_max B / C)
//! ```
//! Windows are in packets of one MTU, times in seconds. Formulas and constants are those of Aeron.

use runtime::Nanos;

use super::RebuildOutcome;
use crate::config::LossConfig;

/// The scaling constant of CUBIC.
const C: f64 = 0.4;
/// The fraction by which a loss reduces the window.
const B: f64 = 0.2;
/// The window of a new image, in packets.
const INITIAL_WINDOW: i32 = 10;

/// CUBIC state of one image.
#[derive(Debug)]
pub(crate) struct Cubic {
    mtu: i32,
    /// The largest window, in bytes.
    window_max: i32,
    /// The largest window, in packets.
    packets_max: i32,
    /// The current window, in packets.
    packets: i32,
    /// The window before the last loss, in packets. Before the first loss, the largest window.
    w_max: i32,
    /// Seconds after a loss until the window reaches `w_max` again.
    k: f64,
    last_loss: Nanos,
    last_update: Nanos,
    /// Shortest time between two increases of the window.
    update_timeout: Nanos,
    initial_rtt: Nanos,
    rtt: Nanos,
    /// Time from one measurement of the round-trip time to the next: four round trips, each counted
    /// as at least `initial_rtt`.
    rtt_timeout: Nanos,
    /// When the round-trip time was last requested or measured.
    last_rtt: Nanos,
    measures_rtt: bool,
    /// Whether the window grows at least as fast as that of TCP.
    is_tcp_mode: bool,
}

impl Cubic {
    pub(crate) fn new(window_max: i32, mtu: i32, config: &LossConfig, now: Nanos) -> Self {
        // An MTU of at least 1 prevents a division by zero. The window has at least one packet,
        // because the stream would otherwise stall.
        let packets_max = (window_max / mtu.max(1)).max(1);
        let initial = config.cubic_initial_rtt;
        Self {
            mtu,
            window_max,
            packets_max,
            packets: INITIAL_WINDOW.min(packets_max),
            w_max: packets_max,
            k: inflection(packets_max),
            last_loss: now,
            last_update: now,
            update_timeout: initial,
            initial_rtt: initial,
            rtt: initial,
            rtt_timeout: Nanos(initial.0.saturating_mul(4)),
            last_rtt: now,
            measures_rtt: config.cubic_measure_rtt,
            is_tcp_mode: config.cubic_tcp_mode,
        }
    }

    /// The receiver window in bytes.
    pub(crate) fn window(&self) -> i32 {
        self.packets.saturating_mul(self.mtu)
    }

    /// The largest receiver window in bytes.
    pub(crate) fn window_max(&self) -> i32 {
        self.window_max
    }

    /// The last measured round-trip time, or the initial one.
    #[cfg(test)]
    pub(crate) fn rtt(&self) -> Nanos {
        self.rtt
    }

    /// Updates the window after a pass over the image. Returns whether a status message has to be
    /// sent now.
    #[allow(clippy::cast_possible_truncation, clippy::cast_precision_loss)] // Counts of packets.
    pub(crate) fn on_rebuild(&mut self, outcome: RebuildOutcome, now: Nanos) -> bool {
        if outcome.has_loss {
            self.w_max = self.packets;
            self.k = inflection(self.w_max);
            self.packets = ((f64::from(self.packets) * (1.0 - B)) as i32).max(1);
            self.last_loss = now;
            return true;
        }
        if self.packets < self.packets_max && self.last_update + self.update_timeout < now {
            let t = (now - self.last_loss).0 as f64 / 1e9;
            let grown = f64::from(self.w_max) + (C * (t - self.k).powi(3)).trunc();
            self.packets = (grown as i32).clamp(1, self.packets_max);
            if self.is_tcp_mode && self.packets < self.w_max {
                // The window that TCP would have at this time, as in RFC 8312.
                let rtt = self.rtt.0.max(1) as f64 / 1e9;
                let tcp = f64::from(self.w_max) * (1.0 - B) + (3.0 * B / (2.0 - B)) * (t / rtt);
                self.packets = self.packets.max(tcp as i32).min(self.packets_max);
            }
            self.last_update = now;
            return false;
        }
        // The sender can send only one packet at a time, so it needs a status message for each.
        self.packets == 1 && outcome.has_consumed
    }

    /// Begins a measurement of the round-trip time if one is due. Returns true if the caller has to
    /// send the request.
    pub(crate) fn begin_measurement(&mut self, now: Nanos) -> bool {
        let is_due = self.measures_rtt && now - self.last_rtt > self.rtt_timeout;
        if is_due {
            self.last_rtt = now;
        }
        is_due
    }

    /// When the next measurement of the round-trip time is due: 1 ns after the timeout, because the
    /// timeout has to be exceeded.
    pub(crate) fn next_deadline(&self) -> Nanos {
        if !self.measures_rtt {
            return Nanos::MAX;
        }
        self.last_rtt + self.rtt_timeout + Nanos(1)
    }

    /// Stores a measured round-trip time.
    pub(crate) fn on_rtt(&mut self, rtt: Nanos, now: Nanos) {
        self.last_rtt = now;
        self.rtt = rtt;
        self.rtt_timeout = Nanos(rtt.max(self.initial_rtt).0.saturating_mul(4));
    }
}

/// The value `k` for this `w_max`.
fn inflection(w_max: i32) -> f64 {
    (f64::from(w_max) * B / C).cbrt()
}

#[cfg(test)]
mod tests {
    use super::*;

    const NO_LOSS: RebuildOutcome = RebuildOutcome { has_loss: false, has_consumed: false };
    const LOSS: RebuildOutcome = RebuildOutcome { has_loss: true, has_consumed: false };

    fn cubic(window: i32) -> Cubic {
        Cubic::new(window, 1408, &LossConfig::default(), Nanos(0))
    }

    #[test]
    fn the_window_begins_with_ten_packets_or_fewer() {
        assert_eq!(cubic(128 * 1024).window(), 10 * 1408);
        assert_eq!(cubic(4 * 1408).window(), 4 * 1408);
    }

    #[test]
    fn a_loss_reduces_the_window_by_a_fifth_and_forces_a_status_message() {
        let mut cubic = cubic(128 * 1024);
        assert!(cubic.on_rebuild(LOSS, Nanos(1)));
        assert_eq!(cubic.window(), 8 * 1408);
        for _ in 0..10 {
            assert!(cubic.on_rebuild(LOSS, Nanos(2)));
        }
        assert_eq!(cubic.window(), 1408);
        let consumed = RebuildOutcome { has_loss: false, has_consumed: true };
        assert!(
            cubic.on_rebuild(consumed, Nanos(3)),
            "a window of one packet needs a status message at once"
        );
    }

    #[test]
    fn the_window_grows_back_to_its_maximum_after_a_loss() {
        let mut cubic = cubic(128 * 1024);
        assert!(cubic.on_rebuild(LOSS, Nanos(0)));
        let mut last = cubic.window();
        for second in 1..60 {
            assert!(!cubic.on_rebuild(NO_LOSS, Nanos::from_secs(second)));
            assert!(cubic.window() >= last);
            last = cubic.window();
        }
        assert_eq!(last, (128 * 1024 / 1408) * 1408);
    }

    #[test]
    fn the_round_trip_time_is_measured_only_if_configured() {
        let mut unmeasured = cubic(128 * 1024);
        assert!(!unmeasured.begin_measurement(Nanos::from_secs(9)));
        // A measurement is due after more than four round trips. The initial round-trip time is
        // 100 us.
        let config = LossConfig { cubic_measure_rtt: true, ..LossConfig::default() };
        let mut cubic = Cubic::new(128 * 1024, 1408, &config, Nanos(0));
        assert!(!cubic.begin_measurement(Nanos(400_000)));
        assert!(cubic.begin_measurement(Nanos(400_001)));
        cubic.on_rtt(Nanos(1_000_000), Nanos(500_000));
        assert_eq!((cubic.rtt(), cubic.next_deadline()), (Nanos(1_000_000), Nanos(4_500_001)));
    }
}
