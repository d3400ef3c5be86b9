//! [`Link`]: lets the window of an image follow its rate and its distance (docs/internals/udp.md).
//!
//! A sender can send one window until it hears that the first of it is consumed. On a near link
//! that takes as long as the subscribers do, which may wait for a sync. On a far link it takes a
//! round trip. So the window follows what arrives in that time.

use runtime::Nanos;

/// The largest window, in bytes. It carries 60 MB/s over 30 ms despite loss.
pub(crate) const WINDOW_MAX: i32 = 8 << 20;
/// The window of a near link is what arrives in this time. That covers a commit, and limits how far
/// subscribers can lag.
const LAG: Nanos = Nanos::from_millis(10);
/// A link with a shorter round trip is near.
const FAR: Nanos = Nanos::from_millis(2);
const ROUND_TRIP_MAX: Nanos = Nanos::from_secs(5);
const PROBE_INTERVAL: Nanos = Nanos::from_millis(20);
/// One slow reply must not make a link seem far.
const SAMPLES_MIN: u32 = 3;
/// After this time without a reply as quick, the round trip is measured anew: of a near link, and
/// of a far one, which needs a small window for that.
const LIFETIMES: [Nanos; 2] = [Nanos::from_secs(1), Nanos::from_secs(10)];
/// The window in round trips of data. A lost datagram holds the window up for one or two more.
const GAIN: i64 = 4;
/// The same while datagrams queue on the way, where more of them would only delay others.
const GAIN_WITH_QUEUE: i64 = 2;
/// A loss of more than one byte in this many comes from a full link, and is no accident.
const LOSS_DIVISOR: i64 = 16;

#[derive(Debug)]
pub(crate) struct Link {
    /// The first window, which is also the smallest.
    base: i64,
    max: i64,
    window: i64,
    /// The longest receive buffer that was asked for.
    room: i64,
    /// How much of that the host has granted.
    granted: i64,
    /// Falls when the link overflows, and rises slowly.
    ceiling: i64,
    round_trip: RoundTrip,
    round: Round,
    /// The bytes that have arrived in each of the last rounds.
    delivered: [i64; 4],
    /// How far the sender has been allowed to send, and when that was last raised.
    limit: (i64, Nanos),
    /// That of the last offer; `None` while the image has no subscriber.
    position: Option<i64>,
    /// When the last probe was sent, and the bytes that have arrived since.
    probe: (Nanos, i64),
}

#[derive(Debug)]
struct RoundTrip {
    shortest: Nanos,
    last: Nanos,
    samples: u32,
    confirmed_at: Nanos,
    /// Earlier probes have waited behind a large window.
    valid_from: Nanos,
}

/// About one round trip, or [`LAG`].
#[derive(Debug, Default)]
struct Round {
    began: Nanos,
    arrived: i64,
    lost: i64,
    /// Its losses are still those of the window before the last cut.
    follows_cut: bool,
}

impl RoundTrip {
    const fn unknown(now: Nanos, valid_from: Nanos) -> Self {
        Self { shortest: Nanos::MAX, last: Nanos(0), samples: 0, confirmed_at: now, valid_from }
    }

    fn has_queue(&self) -> bool {
        self.last >= FAR && self.last.0 > self.shortest.0.saturating_add(self.shortest.0 / 4)
    }
}

impl Link {
    pub(crate) fn new(base: i32, max: i32, now: Nanos) -> Self {
        let (base, max) = (i64::from(base), i64::from(max.max(base)));
        Self {
            base,
            max,
            window: base,
            room: base,
            granted: base,
            ceiling: max,
            round_trip: RoundTrip::unknown(now, now),
            round: Round { began: now, ..Round::default() },
            delivered: [0; 4],
            limit: (0, now),
            position: None,
            probe: (now, 0),
        }
    }

    /// The shortest round trip, if the link is far.
    #[inline]
    fn distance(&self) -> Option<Nanos> {
        let RoundTrip { shortest, samples, .. } = self.round_trip;
        (samples >= SAMPLES_MIN && shortest >= FAR).then_some(shortest)
    }

    /// How long the answer to a NAK may take; `None` unless the link is far.
    #[inline]
    pub(crate) fn patience(&self) -> Option<Nanos> {
        let longest = self.distance()?.max(self.round_trip.last);
        Some(longest + Nanos(longest.0 / 4) + FAR)
    }

    /// These bytes have arrived for the first time, after a new gap of `lost` bytes.
    #[inline]
    pub(crate) const fn on_data(&mut self, arrived: i64, lost: i64) {
        self.round.arrived += arrived;
        self.round.lost += lost;
        self.probe.1 += arrived;
    }

    /// Whether to measure the round trip now. A stream with little data needs no larger window.
    #[inline]
    pub(crate) fn begin_probe(&mut self, now: Nanos) -> bool {
        let is_due = self.probe.1 >= self.base / 4 && now - self.probe.0 >= PROBE_INTERVAL;
        if is_due {
            self.probe = (now, 0);
        }
        is_due
    }

    /// The reply to the probe that was sent at `sent`.
    pub(crate) fn on_reply(&mut self, sent: Nanos, now: Nanos) {
        if !(self.round_trip.valid_from..=now).contains(&sent) || now - sent > ROUND_TRIP_MAX {
            return;
        }
        let (lifetime, it) =
            (LIFETIMES[usize::from(self.distance().is_some())], &mut self.round_trip);
        (it.last, it.shortest, it.samples) =
            (now - sent, it.shortest.min(now - sent), it.samples.saturating_add(1));
        if !it.has_queue() {
            it.confirmed_at = now;
        } else if now - it.confirmed_at > lifetime {
            // Either the way has become longer, or this stream fills a queue on it.
            let drain_time = if self.window > self.base { it.last + it.last } else { Nanos(0) };
            *it = RoundTrip::unknown(now, now + drain_time);
        }
    }

    /// The window to offer at `position`, up to which all data is consumed.
    ///
    /// A sender sends at once all that it may. So its limit rises no faster than one window in a
    /// round trip, also when a gap is filled and the position leaps.
    #[inline]
    pub(crate) fn offer(&mut self, position: i64, now: Nanos) -> i32 {
        let (limit, raised_at) = self.limit;
        self.position = Some(position);
        let Some(distance) = self.distance() else {
            match self.round_trip.samples >= SAMPLES_MIN {
                true => self.end_round(LAG, 1, now),
                false => self.window = self.base,
            }
            // A near sender is not paced, so the socket has to hold all that it may send.
            self.limit = (limit.max(position + self.window.min(self.granted)), now);
            return (self.limit.0 - position).min(self.max) as i32;
        };
        self.end_round(
            distance,
            if self.round_trip.has_queue() { GAIN_WITH_QUEUE } else { GAIN },
            now,
        );
        let elapsed = (now - raised_at).min(distance);
        let step = (self.window * elapsed.0 / distance.0).min(self.base.max(self.window / 16));
        let wanted = (position + self.window).min(limit + step).max(position + self.base);
        if wanted >= limit + self.step_min() {
            self.limit = (wanted, now);
        }
        (self.limit.0 - position).clamp(self.base, self.max) as i32
    }

    /// Lets the receive buffer grow with the window, so that a pause of the receiver's thread loses
    /// nothing. `grow` returns the length that the buffer has got.
    #[inline]
    pub(crate) fn ask_for_room(&mut self, grow: impl FnOnce(usize) -> usize) {
        if self.window > self.room {
            self.room = (2 * self.window).min(self.max);
            self.granted = (grow(self.room as usize).min(self.room as usize) as i64).max(self.base);
        }
    }

    /// Without a subscriber there are no offers, so none is due.
    pub(crate) const fn pause(&mut self) {
        self.position = None;
    }

    /// A smaller rise of the limit is not worth a status message.
    pub(crate) const fn step_min(&self) -> i64 {
        self.base / 4
    }

    /// When the limit can rise although the position stays.
    pub(crate) fn next_deadline(&self) -> Nanos {
        let Some(position) = self.position else { return Nanos::MAX };
        let is_behind = position + self.window >= self.limit.0 + self.step_min();
        let due =
            |distance: Nanos| self.limit.1 + Nanos(distance.0 * self.step_min() / self.window + 1);
        self.distance().filter(|_| is_behind).map_or(Nanos::MAX, due)
    }

    fn end_round(&mut self, span: Nanos, gain: i64, now: Nanos) {
        let Round { began, arrived, lost, follows_cut } = self.round;
        if now - began < span {
            return;
        }
        let overflows = !follows_cut && lost >= self.step_min() && lost * LOSS_DIVISOR > arrived;
        self.ceiling = match overflows {
            true => self.window * 3 / 4,
            false => self.ceiling + self.ceiling / 16,
        }
        .clamp(self.base, self.max);
        self.delivered.rotate_right(1);
        self.delivered[0] =
            (i128::from(arrived) * i128::from(span.0) / i128::from((now - began).0)) as i64;
        let wanted = gain * self.delivered.into_iter().max().unwrap_or(0);
        self.window = wanted.min(2 * self.window).clamp(self.base, self.ceiling);
        self.round = Round { began: now, follows_cut: overflows, ..Round::default() };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BASE: i32 = 128 << 10;

    /// The windows after each of 600 rounds on a way that carries `capacity` bytes in a round trip,
    /// queues `buffer` more, and drops the rest.
    fn windows(round_trip_ms: i64, capacity: i64, buffer: i64) -> Vec<i64> {
        let (mut link, mut now) = (Link::new(BASE, WINDOW_MAX, Nanos(0)), Nanos(0));
        let round = |_| {
            let (sent, arrived) = (now, link.window.min(capacity + buffer));
            now = now + Nanos(round_trip_ms * 1_000_000 * arrived.max(capacity) / capacity);
            link.on_data(arrived, link.window - arrived);
            link.on_reply(sent, now);
            link.offer(0, now);
            link.window
        };
        (0..600).map(round).collect()
    }

    #[test]
    fn a_near_link_gets_what_its_subscriber_consumes_in_a_moment_and_its_socket_holds() {
        let offered = |bytes_per_milli: i64, buffer: usize| {
            let (mut link, mut sent, mut consumed) = (Link::new(BASE, WINDOW_MAX, Nanos(0)), 0, 0);
            let pass = |millis| {
                let now = Nanos::from_millis(millis);
                link.on_reply(now, now);
                let window = i64::from(link.offer(consumed, now));
                link.ask_for_room(|length| length.min(buffer));
                link.on_data(consumed + window - sent, 0);
                (sent, consumed) = (consumed + window, consumed + window.min(bytes_per_milli));
                window
            };
            (0..1_000).map(pass).skip(500).max().unwrap()
        };
        assert_eq!(offered(1_000, usize::MAX), BASE.into());
        assert!((1_000_000..=2_000_000).contains(&offered(100_000, usize::MAX)));
        assert_eq!(offered(100_000, 200_000), 200_000);
    }

    #[test]
    fn a_far_link_gets_the_largest_window() {
        assert_eq!(windows(30, 1 << 30, 0)[10], WINDOW_MAX.into());
    }

    #[test]
    fn a_deep_queue_is_not_filled() {
        let all = windows(30, 300_000, 1 << 30);
        assert!(all.iter().all(|it| *it <= 4 * 300_000), "{all:?}");
        assert!(all.iter().filter(|it| (300_000..=600_000).contains(*it)).count() > 500, "{all:?}");
    }

    #[test]
    fn the_window_stays_near_what_a_link_without_a_queue_carries() {
        let all = windows(30, 1_000_000, 0);
        assert!(all[20..].iter().all(|it| (700_000..1_200_000).contains(it)), "{all:?}");
    }

    #[test]
    fn room_is_asked_for_once_when_the_window_outgrows_it() {
        let mut link = Link::new(BASE, WINDOW_MAX, Nanos(0));
        let asked = [BASE, 1 << 20, 2 << 20, 5 << 20, WINDOW_MAX].map(|window| {
            link.window = window.into();
            let mut asked = None;
            link.ask_for_room(|length| *asked.insert(length));
            asked
        });
        assert_eq!(asked, [None, Some(2 << 20), None, Some(8 << 20), None]);
    }

    #[test]
    fn a_reply_to_no_probe_changes_nothing() {
        let mut link = Link::new(BASE, WINDOW_MAX, Nanos(0));
        for sent in [i64::MIN, -1, 6, i64::MAX] {
            link.on_reply(Nanos(sent), Nanos(5));
        }
        assert_eq!(link.round_trip.samples, 0);
    }
}
