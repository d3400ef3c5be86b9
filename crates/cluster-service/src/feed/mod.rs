//! Keeps the events that a service emits, and serves their consumers (docs/internals/feed.md).
//!
//! ```text
//! service --emit--> tail --complete chunks--> store <--missing files-- copier <-- other members
//!                     \_______ reads ________/
//! ```

mod copier;
mod disk;
mod index;
pub(crate) mod reads;
mod store;
pub(crate) mod tail;

use runtime::{Nanos, Now, Ports, Work};
use wire::cluster::feed::FeedSources;
use wire::cluster::query::ServiceAnswer;
use wire::counters::table::service::{FEED_BYTES, FEED_GAPS, FEED_NEWEST, FEED_OLDEST};
use wire::message::Message as _;

use crate::container::active::CycleContext;
use copier::{Copier, Progress};
use reads::Reads;
use store::Store;
use tail::Tail;

const REVIEW_INTERVAL: Nanos = Nanos::from_millis(500);
/// How often the other members are asked for events that all of them have lacked.
const LOST_RETRY_INTERVAL: Nanos = Nanos::from_secs(60);
/// The service waits while this many bytes of events wait for the disk.
const UNWRITTEN_BYTES_MAX: usize = 64 << 20;
/// The copier waits while this many chunks do.
const UNWRITTEN_COPIES_MAX: usize = 8;

pub(crate) struct Feed {
    ports: Ports,
    pub(crate) reads: Reads,
    /// From the first complete chunk on.
    store: Option<Box<Store>>,
    copier: Option<Box<Copier>>,
    /// The module's answer, until a copier has begun with it.
    pub(crate) sources: Option<Vec<u8>>,
    next_review: Nanos,
}

impl Feed {
    pub(crate) fn new(ports: &Ports) -> Self {
        let (reads, store, copier, sources) = Default::default();
        Self { ports: ports.clone(), reads, store, copier, sources, next_review: Nanos(i64::MIN) }
    }

    #[inline]
    pub(crate) fn is_used(&self, tail: &Tail) -> bool {
        tail.newest() > 0 || !self.reads.is_empty()
    }

    #[inline]
    pub(crate) fn is_full(&self, tail: &Tail) -> bool {
        let count = |store: &Store| store.unwritten.len() + tail.released_chunk_count();
        self.store.as_deref().is_some_and(|it| count(it) * tail.chunk_length >= UNWRITTEN_BYTES_MAX)
    }

    /// Whether all complete chunks are on the disk. A snapshot waits for that, because no replay
    /// emits the events before it again.
    pub(crate) fn is_durable(&self, tail: &Tail) -> Result<bool, String> {
        let store = self.store.as_deref();
        match tail.sealed.is_empty() && store.is_none_or(|it| it.unwritten.is_empty()) {
            true => Ok(true),
            false => store.and_then(|it| it.failure.clone()).map_or(Ok(false), Err),
        }
    }

    /// Nothing is copied during a snapshot, which would otherwise wait for the copies too.
    pub(crate) fn do_work(
        &mut self,
        cycle: &mut CycleContext<'_>,
        (is_in_snapshot, now): (bool, Now),
        send: &mut dyn FnMut(&ServiceAnswer<'_>) -> bool,
    ) -> Work {
        let mut work = if is_in_snapshot { Work::NONE } else { self.copy(cycle, now) };
        let (config, tail) = (cycle.config, &mut cycle.host.tail);
        if tail.open.before.number > 0 {
            let store = self.store.get_or_insert_with(|| {
                let parent = config.feed_directory.as_ref().unwrap_or(&config.directory);
                let directory = parent.join(format!("feed-{}", config.service_id));
                Box::new(Store::new(&self.ports, directory, config.feed_rate, now.mono))
            });
            work = work.and(store.poll(now.mono, cycle.pending_errors));
            if store.has_failed_sync {
                cycle.host.failure.clone_from(&store.failure);
                work = Work::done(1);
            } else if store.is_listed {
                let count = tail.released_chunk_count();
                work = work.and(Work::done(count));
                tail.sealed.drain(..count).for_each(|chunk| store.add(chunk));
            }
        }
        if now.mono >= self.next_review
            || self.store.as_ref().is_some_and(|it| it.is_listed && it.needs_review)
        {
            self.next_review = now.mono + REVIEW_INTERVAL;
            self.review(cycle, now.mono);
        }
        let events = (&cycle.host.tail, self.store.as_deref_mut());
        work.and(self.reads.serve(events, (config.feed_rate, now.mono), send)).due(self.next_review)
    }

    fn review(&mut self, CycleContext { config, host, .. }: &mut CycleContext<'_>, now: Nanos) {
        let (base, newest) = (host.tail.current().before, host.tail.newest());
        let (mut before, mut bytes, mut gaps) = (base, 0, 0);
        if let Some(store) = self.store.as_mut().filter(|it| it.is_listed) {
            store.needs_review = false;
            let age = Some(config.feed_age.0.as_millis()).filter(|age| *age > 0);
            let time_min =
                age.map_or(i64::MIN, |age| host.timeline.time_before(host.event.millis(), age));
            let index = &mut store.index;
            index.review(
                base,
                if config.feed_size > 0 { config.feed_size } else { u64::MAX },
                time_min,
            );
            (before, bytes) = (index.after(0).map_or(base, |it| it.before), index.bytes);
            gaps = index.gaps.iter().filter(|gap| !gap.is_lost).count();
            self.copier.take_if(|copier| index.gaps.iter().all(|gap| gap.end != copier.end));
            let is_due = index.gaps.iter().any(|gap| gap.retry_at <= Some(now));
            if is_due && self.copier.is_none() && host.requests.is_empty() {
                let question = FeedSources { stream_id: 0, own_endpoint: &[], endpoints: &[] };
                host.requests.push(&question, host.event.position);
            }
        }
        let values = [newest, newest.min(before.number + 1), bytes.cast_signed(), gaps as i64];
        for (row, value) in [FEED_NEWEST, FEED_OLDEST, FEED_BYTES, FEED_GAPS].iter().zip(values) {
            host.gauges.change_counter(row, |_| value);
        }
    }

    fn copy(&mut self, cycle: &mut CycleContext<'_>, now: Now) -> Work {
        let has_room = |it: &&mut Box<Store>| it.unwritten.len() < UNWRITTEN_COPIES_MAX;
        let Some(store) = self.store.as_mut().filter(has_room) else { return Work::NONE };
        if let Some(bytes) = self.sources.take().filter(|_| self.copier.is_none())
            && let Ok(sources) = FeedSources::decode(&bytes)
            && let Some(gap) = store.index.gaps.iter().min_by_key(|gap| gap.retry_at)
        {
            self.copier = Some(Box::new(Copier::new(gap.end, cycle.config.service_id, &sources)));
        }
        let Some(copier) = &mut self.copier else { return Work::NONE };
        let access = (cycle.handle, cycle.config.archive_secret.bytes());
        match copier.poll(access, now, cycle.pending_errors) {
            Progress::Copying(work) => return work,
            Progress::Copied(chunk) => {
                store.add(chunk);
                store.needs_review = true;
            }
            Progress::Failed { is_lost } => {
                if let Some(gap) = store.index.gaps.iter_mut().find(|gap| gap.end == copier.end) {
                    if is_lost
                        && store.unreadable.is_empty()
                        && !std::mem::replace(&mut gap.is_lost, true)
                    {
                        let number = gap.end.number;
                        cycle
                            .pending_errors
                            .push(format!("no member has event {number} of the feed"));
                    }
                    let pause = if gap.is_lost { LOST_RETRY_INTERVAL } else { REVIEW_INTERVAL };
                    gap.retry_at = Some(now.mono + pause);
                }
                self.copier = None;
            }
        }
        Work::done(1)
    }
}
