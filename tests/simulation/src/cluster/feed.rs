//! Consumers of the feed (I-47 and I-48 in docs/internals/invariants.md). The main service emits
//! its count and hash at each event of the log, so event N must be the committed state N.

use client::Handle;
use cluster_client::{Config, FeedEvent, FeedPlace, FixedCredentials, QueryClient, QueryOptions};
use runtime::random::Rng;
use runtime::{Nanos, Now, Work};
use wire::counters::table::service::{FEED_GAPS, FEED_LOST, FEED_OLDEST};

use super::node::DRIVER_DIRECTORY;
use super::oracle::{Oracle, Phase};
use super::queries::Asker;
use super::simulation::SimulationRun;
use crate::{counters, lock};

pub(super) const FILE_LENGTH: usize = 6 << 10;
/// The longest pauses of the consumer that follows, and of the one that begins anywhere.
const PAUSES_MS: [u64; 2] = [150, 1_000];

/// What the first consumer has stored, across the restarts of its process.
pub(super) struct Feed {
    pub(super) place: FeedPlace,
    /// The event that it has to reach after the faults.
    target: Option<u64>,
}

impl Default for Feed {
    fn default() -> Self {
        Self { place: FeedPlace::after(0), target: None }
    }
}

pub(super) struct Consumers {
    client: Asker,
    /// For each: its open query with the place, and when it may send the next.
    reads: [(Option<(i64, FeedPlace)>, Nanos); 2],
}

impl Consumers {
    pub(super) fn connect((config, secret): (&Config, &[u8]), handle: Handle, now: Now) -> Self {
        let config = Config { egress_stream_id: config.egress_stream_id + 20, ..config.clone() };
        let mut options = QueryOptions::new(client::random_id(&handle));
        options.timeout = Nanos::MAX;
        let credentials = Box::new(FixedCredentials(secret.to_vec()));
        let client = QueryClient::connect(&config, options, credentials, handle, now);
        Self::new(Asker::Client(Box::new(client.expect("the plan has valid endpoints"))), now)
    }

    pub(super) const fn new(client: Asker, now: Now) -> Self {
        Self { client, reads: [(None, now.mono); 2] }
    }

    /// Returns `None` if the client has lost its driver.
    pub(super) fn poll(&mut self, oracle: &mut Oracle, rng: &mut Rng, now: Now) -> Option<Work> {
        let (stored, mut due) = (oracle.feed.as_ref()?.place, Nanos::MAX);
        for (index, (open, at)) in self.reads.iter_mut().enumerate() {
            if open.is_some() || !oracle.is_consumer_behind() {
                continue;
            }
            if now.mono < *at {
                due = due.min(*at);
                continue;
            }
            let place = [stored, FeedPlace::after(rng.below(stored.number() + 1))][index];
            *open = Some((self.client.submit(&place.query(), now)?, place));
            *at = now.mono + Nanos::from_millis(rng.below(PAUSES_MS[index]).cast_signed());
        }
        let work = self.client.poll(now, |id, answer| {
            let index = usize::from(self.reads[0].0.is_none_or(|open| open.0 != id));
            let Some((_, mut place)) = self.reads[index].0.take() else { return };
            let after = place.number();
            match answer.map(|(_, answer)| place.advance(answer)) {
                Ok(Ok(events)) => (after + 1..).zip(&events).for_each(|it| oracle.on_consumed(it)),
                error => oracle.fail(format!("I-47: a consumer at {place} gets {error:?}")),
            }
            oracle.feed.iter_mut().filter(|_| index == 0).for_each(|feed| feed.place = place);
        });
        Some(work?.due(due))
    }
}

impl Oracle {
    fn on_consumed(&mut self, (expected, event): (u64, &FeedEvent)) {
        self.totals.consumed += 1;
        let words = event.payload.as_chunks().0.first_chunk().copied().unwrap_or_default();
        let [count, hash] = words.map(u64::from_le_bytes);
        if [event.number, count] != [expected; 2] {
            self.fail(format!("I-47: a consumer gets event {count} in place of {expected}"));
        } else if !self.is_committed_state(count, hash) {
            self.fail(format!("I-47: a consumer gets an event {count} that is not committed"));
        }
    }

    fn is_consumer_behind(&mut self) -> bool {
        let end = (self.phase == Phase::Draining).then(|| self.event_count());
        self.feed.as_mut().is_some_and(|feed| {
            feed.target = feed.target.or(end);
            feed.target.is_none_or(|target| feed.place.number() < target)
        })
    }
}

impl SimulationRun {
    /// `None` if the consumer has caught up, and each member has all events.
    pub(super) fn describe_feed_lag(&self) -> Option<String> {
        let place = lock(&self.oracle).feed.as_ref()?.place;
        if !self.clients.is_empty() && lock(&self.oracle).is_consumer_behind() {
            return Some(format!("I-48: the consumer is at {place}"));
        }
        self.members.iter().enumerate().find_map(|(index, member)| {
            let counters =
                counters::open(&self.world.ports(member.observer), DRIVER_DIRECTORY).ok()?;
            let [oldest, gaps, lost] = [FEED_OLDEST, FEED_GAPS, FEED_LOST].map(|row| {
                counters.records().find(|it| it.type_id == row.type_id).map_or(0, |it| it.value)
            });
            (gaps > 0 || lost > 0 || oldest != 1).then(|| {
                format!("I-48: member {index} has events from {oldest}, {gaps} gaps, {lost} lost")
            })
        })
    }
}
