//! Finds out whether messages of clients fail to arrive although shorter ones do, as on a link that
//! drops long datagrams. The image of such a client has a gap that no retransmission fills.

use std::collections::BTreeMap;

use client::{CorrelationId, CounterId, CounterTypeId, Handle};
use runtime::Nanos;
use wire::counters::SystemCounter;

/// Interval of searches. A search reads the counters of all images, so it is made only while the
/// driver asks for retransmissions.
const SEARCH_INTERVAL: Nanos = Nanos::from_millis(200);
/// The driver repeats its request for a gap more often than this.
const NAK_SILENCE: Nanos = Nanos::from_secs(1);
/// A client that runs sends a keep-alive more often than this.
const CLIENT_SILENCE: Nanos = Nanos::from_secs(2);

/// Up to where an image is received without a gap, and with gaps.
type Positions = (i64, i64);

/// The counters of an image: its positions, and the number of its NAKs.
type Reading = (Positions, i64);

struct Image {
    positions: Positions,
    naks: i64,
    /// When something last arrived. `None` if nothing has since the first search.
    active_at: Option<Nanos>,
    /// Since when the same gap is there, and the driver asks for it. It stops asking a client that
    /// has died with a datagram under way.
    gap_since: Option<Nanos>,
}

#[derive(Default)]
pub(crate) struct IngressGaps {
    /// The driver's count of NAKs, and when it last rose.
    naks: (i64, Nanos),
    next_search: Nanos,
    /// The images of sessions, by registration id.
    images: BTreeMap<i64, Image>,
}

impl IngressGaps {
    /// For how long at least half of the active sessions have had a gap. Only their
    /// `images` count: the short queries and inquiries of a stuck client would outvote it.
    pub(crate) fn duration(
        &mut self,
        handle: &Handle,
        images: impl Iterator<Item = CorrelationId>,
        now: Nanos,
    ) -> Nanos {
        if self.next_search <= now {
            self.next_search = now + SEARCH_INTERVAL;
            let counter = handle.counters().reader(CounterId(SystemCounter::NaksSent.id()));
            let naks = counter.map_or(0, |counter| counter.get());
            if naks != self.naks.0 {
                self.naks = (naks, now);
            }
            let has_gaps = naks > 0 && now < self.naks.1 + NAK_SILENCE;
            self.update(if has_gaps { search(handle, images) } else { BTreeMap::new() }, now);
        }
        self.median_gap(now)
    }

    fn update(&mut self, found: BTreeMap<i64, Reading>, now: Nanos) {
        let mut before = std::mem::take(&mut self.images);
        for (id, (positions @ (received, highest), naks)) in found {
            let last = before.remove(&id);
            let last =
                last.unwrap_or(Image { positions, naks: 0, active_at: None, gap_since: None });
            let active_at = if last.positions == positions { last.active_at } else { Some(now) };
            let same_gap = last.gap_since.filter(|_| last.positions.0 == received);
            let gap_since =
                (received < highest && naks > last.naks).then(|| same_gap.unwrap_or(now));
            self.images.insert(id, Image { positions, naks, active_at, gap_since });
        }
    }

    fn median_gap(&self, now: Nanos) -> Nanos {
        let gap = |image: &Image| match image.gap_since {
            Some(since) => Some(now - since),
            None => image.active_at.filter(|&at| now < at + CLIENT_SILENCE).map(|_| Nanos(0)),
        };
        let mut gaps: Vec<_> = self.images.values().filter_map(gap).collect();
        gaps.sort_unstable();
        gaps.get(gaps.len() / 2).copied().unwrap_or_default()
    }
}

/// The counters of these images, by registration id.
fn search(handle: &Handle, images: impl Iterator<Item = CorrelationId>) -> BTreeMap<i64, Reading> {
    use CounterTypeId as Type;
    let all = handle.counters();
    let mut found: BTreeMap<_, _> = images.map(|it| (it.0, Reading::default())).collect();
    let types = [Type::RECEIVER_POSITION, Type::RECEIVER_HWM, Type::NAKS_SENT].map(Some);
    let records =
        all.ids().filter(|&id| types.contains(&all.type_id(id))).filter_map(|id| all.record(id));
    for record in records {
        let Some(((received, highest), naks)) = found.get_mut(&record.registration_id) else {
            continue;
        };
        *match record.type_id {
            Type::RECEIVER_POSITION => received,
            Type::RECEIVER_HWM => highest,
            _ => naks,
        } = record.value;
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The result after searches at 0 and at 1 s. Each client has its positions in both.
    fn gap_ms(clients: &[[Positions; 2]]) -> i64 {
        let mut gaps = IngressGaps::default();
        for (search, now) in [Nanos(0), Nanos::from_secs(1)].into_iter().enumerate() {
            let readings = clients.iter().map(|it| (it[search], 1 + search as i64));
            gaps.update((0..).zip(readings).collect(), now);
        }
        gaps.median_gap(Nanos::from_secs(1)).as_millis()
    }

    #[test]
    fn the_gap_of_a_client_that_has_died_does_not_count() {
        let mut gaps = IngressGaps::default();
        let durations = [(0, 1), (1, 9), (2, 9)].map(|(seconds, naks)| {
            let now = Nanos::from_secs(seconds);
            gaps.update([(0, ((32, 96), naks))].into(), now);
            gaps.median_gap(now).as_millis()
        });
        assert_eq!(durations, [0, 1_000, 0]);
    }

    #[test]
    fn a_gap_counts_if_it_stays_and_half_of_the_active_clients_have_one() {
        let (stuck, lossy) = ([(32, 96), (32, 128)], [(32, 96), (96, 160)]);
        let (served, gone) = ([(32, 32), (64, 64)], [(32, 32); 2]);
        assert_eq!(gap_ms(&[stuck, served, gone, gone]), 1_000);
        assert_eq!(gap_ms(&[stuck, served, served]), 0);
        assert_eq!((gap_ms(&[lossy]), gap_ms(&[])), (0, 0));
    }
}
