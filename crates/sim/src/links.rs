//! The links between hosts, their faults, and the effect of the faults on datagrams.

use std::net::SocketAddr;

use runtime::Nanos;
use runtime::random::Rng;

use crate::world::HostId;

/// The transit time of a datagram.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Delay {
    /// Uniformly distributed between `min` and `max`.
    Uniform {
        /// The shortest time.
        min: Nanos,
        /// The longest time.
        max: Nanos,
    },
    /// `min` plus an exponentially distributed time, which is at most ten times its mean.
    Exponential {
        /// The shortest time.
        min: Nanos,
        /// The mean of the added time.
        mean: Nanos,
    },
}

impl Delay {
    /// The delay of a quiet local network: 20 to 60 us.
    pub const LOCAL: Self =
        Self::Uniform { min: Nanos::from_micros(20), max: Nanos::from_micros(60) };

    fn draw(self, rng: &mut Rng) -> Nanos {
        match self {
            Self::Uniform { min, max } => {
                let spread = (max - min).0.max(0).cast_unsigned();
                min + Nanos(rng.below(spread.saturating_add(1)).cast_signed())
            }
            Self::Exponential { min, mean } => {
                let factor = (-(1.0 - rng.next_f64()).ln()).min(10.0);
                #[allow(clippy::cast_possible_truncation)] // A span of time far below i64::MAX.
                let added = (mean.0 as f64 * factor) as i64;
                min + Nanos(added)
            }
        }
    }
}

/// The faults of the link from one host to another. Probabilities are from 0 to 1.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct LinkFaults {
    /// Probability that a datagram is lost, independent of other datagrams.
    pub loss: f64,
    /// Probability that a datagram begins a burst, in which all datagrams are lost.
    pub burst: f64,
    /// Maximum length of a burst in datagrams. The length of each burst is drawn from 1 to this.
    pub burst_length: u32,
    /// Probability that a datagram arrives twice.
    pub duplicate: f64,
    /// Probability that a datagram is held back, so that it may arrive after later ones.
    pub reorder: f64,
    /// Longest time for which a datagram is held back.
    pub reorder_span: Nanos,
    /// Probability that a datagram arrives with one to three bits flipped.
    pub corrupt: f64,
    /// Probability that a datagram arrives without its end.
    pub truncate: f64,
    /// Probability that a datagram arrives a second time, up to `late_span` after it was sent.
    pub late: f64,
    /// Longest time until the second arrival.
    pub late_span: Nanos,
    /// Maximum length of a datagram in bytes. Longer ones are lost.
    pub mtu: usize,
    /// The transit time. Datagrams that are not held back stay in order.
    pub delay: Delay,
}

impl Default for LinkFaults {
    /// No faults, the delay of a quiet local network.
    fn default() -> Self {
        Self {
            loss: 0.0,
            burst: 0.0,
            burst_length: 8,
            duplicate: 0.0,
            reorder: 0.0,
            reorder_span: Nanos::from_millis(2),
            corrupt: 0.0,
            truncate: 0.0,
            late: 0.0,
            late_span: Nanos::from_secs(60),
            mtu: usize::MAX,
            delay: Delay::LOCAL,
        }
    }
}

/// Counts of datagrams, by what happened to them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NetworkTotals {
    /// Datagrams handed to the network. A multicast counts once for each host in its group.
    pub sent: u64,
    /// Datagrams put into the buffer of a socket, including duplicates.
    pub delivered: u64,
    /// Datagrams lost outside of a burst.
    pub lost: u64,
    /// Datagrams lost in a burst.
    pub burst_lost: u64,
    /// Datagrams that arrived twice.
    pub duplicated: u64,
    /// Datagrams held back, so that they may arrive after later ones.
    pub reordered: u64,
    /// Datagrams that arrived with flipped bits.
    pub corrupted: u64,
    /// Datagrams that arrived without their end.
    pub truncated: u64,
    /// Datagrams with a copy that arrives much later.
    pub late: u64,
    /// Datagrams lost because they were longer than the MTU.
    pub oversized: u64,
    /// Datagrams sent on a clogged link, which delays them until the clog ends. Includes those that
    /// another fault then drops.
    pub clogged: u64,
    /// Datagrams lost on a link that was cut, or on which a firewall refuses them.
    pub cut: u64,
    /// Datagrams lost on a flapping link while it was down.
    pub flapped: u64,
    /// Datagrams dropped by the test's filter (`World::set_filter`).
    pub filtered: u64,
    /// Datagrams dropped because the buffer of a socket was full.
    pub overflowed: u64,
    /// Datagrams sent to an unknown address, or to a port without a socket.
    pub unreachable: u64,
}

/// A datagram that is being sent, as the filter sees it.
#[derive(Clone, Copy, Debug)]
pub struct SentDatagram<'a> {
    /// The host that sends it.
    pub from: HostId,
    /// The host that receives it.
    pub to: HostId,
    /// The sender's address.
    pub source: SocketAddr,
    /// The destination address, which may be a multicast group.
    pub destination: SocketAddr,
    /// Its payload.
    pub bytes: &'a [u8],
}

/// What the filter decides about a datagram: see [`World::set_filter`](crate::World::set_filter).
/// Cuts, clogs, flaps and the MTU of the link apply in any case.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The datagram is sent, with the random faults of its link.
    Pass,
    /// The datagram is dropped.
    Drop,
    /// The datagram arrives twice, without random faults.
    Duplicate,
    /// The datagram takes this much longer, so that it may arrive after later ones. It has no
    /// random faults.
    Hold(Nanos),
}

/// One direction between two hosts.
pub(crate) struct Link {
    pub(crate) faults: LinkFaults,
    pub(crate) cut: bool,
    /// Whether a firewall refuses all datagrams, and notifies their senders.
    pub(crate) is_refusing: bool,
    /// Begin and end of a clog. Datagrams that are sent in this time do not arrive before its end.
    clog: Option<(Nanos, Nanos)>,
    /// How long a flapping link stays down or up each time, and when the flap ends.
    flap: Option<(Nanos, Nanos)>,
    /// How many more datagrams are lost in the current burst.
    burst_left: u32,
    /// Latest arrival time of the datagrams so far, except those that were held back. The next
    /// datagram arrives no earlier, so the order is kept.
    last_due: Nanos,
}

/// What happens to a datagram: when each copy arrives, and whether the copies are changed. A lost
/// datagram has no copies.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Delivery {
    /// Arrival times of the datagram, of its duplicate, and of the copy that arrives much later.
    pub(crate) copies: [Option<Nanos>; 3],
    pub(crate) corrupt: bool,
    pub(crate) truncate: bool,
}

impl Delivery {
    fn once(due: Nanos) -> Self {
        Self { copies: [Some(due), None, None], ..Self::default() }
    }
}

impl Link {
    pub(crate) fn new(faults: LinkFaults) -> Self {
        Self {
            faults,
            cut: false,
            is_refusing: false,
            clog: None,
            flap: None,
            burst_left: 0,
            last_due: Nanos(0),
        }
    }

    /// Holds back everything that is sent from `begin` until `end`: it does not arrive before
    /// `end`.
    pub(crate) fn clog(&mut self, begin: Nanos, end: Nanos) {
        self.clog = Some((begin, end));
    }

    /// Makes the link alternate between down and up until `end`. It stays in each state for
    /// `half_period`.
    pub(crate) fn flap(&mut self, half_period: Nanos, end: Nanos) {
        self.flap = Some((half_period, end));
    }

    /// Ends a cut, a refusal, a clog and a flap.
    pub(crate) fn restore(&mut self) {
        (self.cut, self.is_refusing) = (false, false);
        (self.clog, self.flap) = (None, None);
    }

    /// Whether the link is neither cut nor clogged nor down, so that ICMP notifications pass.
    /// `is_refusing` is ignored, because a firewall that refuses datagrams lets these notifications
    /// pass.
    pub(crate) fn is_open(&self, now: Nanos) -> bool {
        let is_clogged = self.clog.is_some_and(|(begin, end)| (begin..end).contains(&now));
        !self.cut && !is_clogged && !self.is_down(now)
    }

    /// Whether a flapping link is down. The link changes its state at multiples of `half_period`
    /// since the world began, so links with equal `half_period` are down at the same times.
    fn is_down(&self, now: Nanos) -> bool {
        self.flap
            .is_some_and(|(half_period, end)| now < end && now.0 / half_period.0.max(1) % 2 == 0)
    }

    /// Draws what happens to a datagram of `length` bytes sent at `now`, and counts it.
    pub(crate) fn plan_delivery(
        &mut self,
        (now, length): (Nanos, usize),
        verdict: Verdict,
        rng: &mut Rng,
        totals: &mut NetworkTotals,
    ) -> Delivery {
        if self.cut {
            totals.cut += 1;
            return Delivery::default();
        }
        if self.is_down(now) {
            totals.flapped += 1;
            return Delivery::default();
        }
        if length > self.faults.mtu {
            totals.oversized += 1;
            return Delivery::default();
        }
        let mut delivery = match verdict {
            Verdict::Drop => {
                totals.filtered += 1;
                Delivery::default()
            }
            Verdict::Pass => self.draw_faults(now, rng, totals),
            Verdict::Duplicate => {
                totals.duplicated += 1;
                let due = self.due_in_order(now, rng);
                Delivery { copies: [Some(due), Some(due), None], ..Delivery::default() }
            }
            Verdict::Hold(span) => {
                totals.reordered += 1;
                Delivery::once(now + self.faults.delay.draw(rng) + span)
            }
        };
        if let Some((begin, end)) = self.clog
            && (begin..end).contains(&now)
        {
            totals.clogged += 1;
            delivery.copies.iter_mut().flatten().for_each(|due| *due = end.max(*due));
        }
        delivery
    }

    /// Draws the random faults of a datagram.
    fn draw_faults(&mut self, now: Nanos, rng: &mut Rng, totals: &mut NetworkTotals) -> Delivery {
        let faults = self.faults;
        if self.burst_left == 0 && faults.burst > 0.0 && rng.chance(faults.burst) {
            let length = rng.below(u64::from(faults.burst_length)) + 1;
            self.burst_left = u32::try_from(length).unwrap_or(u32::MAX);
        }
        if self.burst_left > 0 {
            self.burst_left -= 1;
            totals.burst_lost += 1;
            return Delivery::default();
        }
        if faults.loss > 0.0 && rng.chance(faults.loss) {
            totals.lost += 1;
            return Delivery::default();
        }
        let first = if faults.reorder > 0.0 && rng.chance(faults.reorder) {
            totals.reordered += 1;
            let span = faults.reorder_span.0.max(0).cast_unsigned();
            now + faults.delay.draw(rng) + Nanos(rng.below(span.saturating_add(1)).cast_signed())
        } else {
            self.due_in_order(now, rng)
        };
        let mut delivery = Delivery::once(first);
        if faults.duplicate > 0.0 && rng.chance(faults.duplicate) {
            totals.duplicated += 1;
            delivery.copies[1] = Some(now + faults.delay.draw(rng));
        }
        if faults.late > 0.0 && rng.chance(faults.late) {
            totals.late += 1;
            let span = faults.late_span.0.max(0).cast_unsigned();
            delivery.copies[2] = Some(now + Nanos(rng.below(span.saturating_add(1)).cast_signed()));
        }
        if faults.corrupt > 0.0 && rng.chance(faults.corrupt) {
            totals.corrupted += 1;
            delivery.corrupt = true;
        }
        if faults.truncate > 0.0 && rng.chance(faults.truncate) {
            totals.truncated += 1;
            delivery.truncate = true;
        }
        delivery
    }

    /// Draws the arrival time of a datagram that does not overtake earlier ones.
    fn due_in_order(&mut self, now: Nanos, rng: &mut Rng) -> Nanos {
        self.last_due = self.last_due.max(now + self.faults.delay.draw(rng));
        self.last_due
    }
}

/// Flips one to three bits.
pub(crate) fn corrupt(bytes: &mut [u8], rng: &mut Rng) {
    for _ in 0..=rng.below(3) {
        let at = usize::try_from(rng.below(bytes.len() as u64)).unwrap_or_default();
        if let Some(byte) = bytes.get_mut(at) {
            *byte ^= 1 << rng.below(8);
        }
    }
}

/// Removes at least one byte at the end.
pub(crate) fn truncate(bytes: &mut Vec<u8>, rng: &mut Rng) {
    let left = rng.below(bytes.len() as u64);
    bytes.truncate(usize::try_from(left).unwrap_or_default());
}
