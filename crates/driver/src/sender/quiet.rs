//! Decides how often a publication sends heartbeats. They show the receiver that the stream is
//! alive, and whether its last data is missing. A receiver that has acknowledged everything needs
//! only the first, and may say so with the flag `QUIET`.

use runtime::Nanos;

/// Longest time from the last data or heartbeat that was sent to the next heartbeat.
const HEARTBEAT_INTERVAL: Nanos = Nanos::from_millis(100);
/// Replaces [`HEARTBEAT_INTERVAL`] while the stream is quiet. A client that sends a keep-alive each
/// second then needs no heartbeats.
pub(super) const QUIET_HEARTBEAT_INTERVAL: Nanos = Nanos::from_millis(1_500);
/// After this time without a status message, one was lost. Frequent heartbeats then make the
/// receiver send more of them, well before it counts as disconnected.
const STATUS_PATIENCE: Nanos = Nanos::from_millis(2_500);

/// When a publication has last sent, and whether it is quiet.
#[derive(Debug, Default)]
pub(super) struct Heartbeats {
    /// When the last data or heartbeat was sent.
    last_send: Option<Nanos>,
    last_data: Nanos,
    /// The arrival of the last status message, if it has acknowledged everything and allows quiet.
    quiet_status: Option<Nanos>,
}

impl Heartbeats {
    pub(super) const fn on_data(&mut self, now: Nanos) {
        (self.last_send, self.last_data, self.quiet_status) = (Some(now), now, None);
    }

    pub(super) fn on_heartbeat(&mut self, now: Nanos) {
        self.last_send = Some(now);
        self.quiet_status.take_if(|at| now - *at > STATUS_PATIENCE);
    }

    pub(super) fn set_quiet(&mut self, is_quiet: bool, now: Nanos) {
        self.quiet_status = is_quiet.then_some(now);
    }

    /// Whether the stream is quiet, and has carried no data for a whole interval.
    pub(super) fn is_silent(&self, now: Nanos) -> bool {
        self.quiet_status.is_some() && now - self.last_data >= QUIET_HEARTBEAT_INTERVAL
    }

    const fn interval(&self) -> Nanos {
        if self.quiet_status.is_some() { QUIET_HEARTBEAT_INTERVAL } else { HEARTBEAT_INTERVAL }
    }

    /// From this time on, a pass that runs for another reason sends the next heartbeat early. So an
    /// idle thread wakes up once for many streams.
    pub(super) fn earliest(&self) -> Nanos {
        self.last_send.map_or(Nanos(i64::MIN), |last| last + Nanos(self.interval().0 / 4 * 3))
    }

    pub(super) fn deadline(&self) -> Nanos {
        self.last_send.map_or(Nanos(0), |last| last + self.interval())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stream_is_quiet_until_it_has_data_or_misses_a_status_message() {
        let (mut heartbeats, millis) = (Heartbeats::default(), Nanos::from_millis);
        heartbeats.on_data(millis(0));
        assert_eq!((heartbeats.earliest(), heartbeats.deadline()), (millis(75), millis(100)));
        heartbeats.set_quiet(true, millis(10));
        assert_eq!(heartbeats.deadline(), millis(1_500));
        assert!(!heartbeats.is_silent(millis(1_499)) && heartbeats.is_silent(millis(1_500)));
        heartbeats.on_heartbeat(millis(2_000));
        assert_eq!(heartbeats.deadline(), millis(3_500));
        heartbeats.on_heartbeat(millis(3_000));
        assert_eq!(heartbeats.deadline(), millis(3_100));
        heartbeats.set_quiet(true, millis(3_010));
        heartbeats.on_data(millis(3_020));
        assert_eq!(heartbeats.deadline(), millis(3_120));
    }
}
