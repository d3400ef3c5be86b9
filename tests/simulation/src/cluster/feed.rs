//! Consumers of the feed (I-47 and I-48 in docs/internals/invariants.md). The main service emits
//! its count and hash at each event of the log, so event N must be the committed state N.

use client::Handle;
use cluster_client::{
    Config, FeedEvent, FeedPlace, FixedCredentials, QueryClient, QueryOptions, Subscriber,
};
use runtime::random::Rng;
use runtime::{Nanos, Now, Work};
use wire::cluster::topics::TopicFilter;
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
    /// Whether the first one subscribes, and its subscriber once it knows its place.
    subscribes: bool,
    subscriber: Option<Subscriber>,
}

impl Consumers {
    pub(super) fn connect((config, secret): (&Config, &[u8]), handle: Handle, now: Now) -> Self {
        let config = Config { egress_stream_id: config.egress_stream_id + 20, ..config.clone() };
        let mut options = QueryOptions::new(client::random_id(&handle));
        options.timeout = Nanos::MAX;
        let credentials = Box::new(FixedCredentials(secret.to_vec()));
        let client = QueryClient::connect(&config, options, credentials, handle, now);
        let client = Asker::Client(Box::new(client.expect("the plan has valid endpoints")));
        Self { subscribes: options.client_id % 2 == 0, ..Self::new(client, now) }
    }

    pub(super) const fn new(client: Asker, now: Now) -> Self {
        Self { client, reads: [(None, now.mono); 2], subscribes: false, subscriber: None }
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
            let new = || Subscriber::new(1, TopicFilter::default(), stored, false);
            let is_pushed = index == 0 && self.subscribes;
            let query = match is_pushed {
                true => self.subscriber.get_or_insert_with(new).query()?,
                false => place.query(),
            };
            *open = Some((self.client.submit(&query, now)?, place));
            // A subscriber that pauses for longer than its lease has to begin anew.
            let pause_ms = if is_pushed && rng.chance(0.02) { 3_000 } else { PAUSES_MS[index] };
            *at = now.mono + Nanos::from_millis(rng.below(pause_ms).cast_signed());
        }
        let work = self.client.poll(now, |id, answer| {
            if let Some(subscriber) = &mut self.subscriber
                && (id < 0 || self.reads[0].0.take_if(|open| open.0 == id).is_some())
            {
                return oracle.on_pushed(subscriber, id < 0, answer.map(|it| it.1));
            }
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
    fn on_pushed(
        &mut self,
        subscriber: &mut Subscriber,
        is_unasked: bool,
        page: Result<&[u8], impl std::fmt::Debug>,
    ) {
        let place = subscriber.place();
        let take =
            |it| if is_unasked { Ok(subscriber.on_pushed(it)) } else { subscriber.on_answer(it) };
        match page.map(take) {
            Ok(Ok(events)) => {
                (place.number() + 1..).zip(&events).for_each(|it| self.on_consumed(it))
            }
            error => self.fail(format!("I-47: a subscriber at {place} gets {error:?}")),
        }
        self.feed.iter_mut().for_each(|feed| feed.place = subscriber.place());
    }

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
