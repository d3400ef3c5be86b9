//! Keeps the events that a service emits, and serves their consumers (docs/internals/feed.md).
//!
//! ```text
//! service --emit--> tail --complete chunks--> keeper <--lacking files-- fetcher <-- other members
//!                 /   \_ reads, subscriptions _/
//!           multicast
//! ```

mod fetcher;
pub(crate) mod files;
mod look_up;
mod multicast;
pub(crate) mod pager;
pub(crate) mod reads;
mod subscriptions;

use runtime::network::Network;
use runtime::point::is_bug_injected;
use runtime::snapshot_files::{Retention, Summary};
use runtime::{Nanos, Now, Work};
use wire::cluster::Role;
use wire::cluster::feed::{FeedSources, encoded};
use wire::cluster::files::FileReport;
use wire::cluster::query::ServiceAnswer;
use wire::counters::table::service::{FEED_BYTES, FEED_NEWEST, FEED_OLDEST};
use wire::message::Message as _;

use crate::interface::tail::Tail;
use crate::link::cycle::Cycle;
use crate::link::sources::Sources;
use fetcher::Fetcher;
use files::FeedFiles;
use multicast::Multicast;
use reads::Reads;

const REVIEW_INTERVAL: Nanos = Nanos::from_millis(500);
/// A change of the files is shown after this time.
const REVIEW_DELAY: Nanos = Nanos::from_millis(10);
/// How often the module is asked whether the members have changed, while files are lacking.
const SOURCES_INTERVAL: Nanos = Nanos::from_secs(5);
/// The service waits while this many bytes of events wait for the disk.
const UNWRITTEN_BYTES_MAX: usize = 64 << 20;

#[derive(Default)]
pub(crate) struct Feed {
    pub(crate) reads: Reads,
    fetcher: Option<Box<Fetcher>>,
    /// `None` unless this member sends to a group now.
    multicast: Option<Box<Multicast>>,
    /// Whether the module has last been told that files are lacking.
    is_reported_incomplete: bool,
    /// `None` before the first pass.
    next_review: Option<Nanos>,
    next_question: Option<Nanos>,
}

impl Feed {
    /// Whether the service has to wait for the disk.
    #[inline]
    pub(crate) fn is_full(tail: &Tail, files: &FeedFiles) -> bool {
        files.keeper.as_deref().is_some_and(|keeper| {
            let count = keeper.unwritten_count() + tail.released_chunk_count();
            count * tail.chunk_length >= UNWRITTEN_BYTES_MAX
        })
    }

    /// Whether all complete chunks are on the disk, and the host has the list for a snapshot. A
    /// snapshot waits for that, because no replay emits the events before it again.
    pub(crate) fn prepare_snapshot(
        cycle: &mut Cycle<'_>,
        files: &mut FeedFiles,
        now: Nanos,
    ) -> Result<bool, String> {
        if cycle.host.tail.open.before.number == 0 {
            return Ok(true);
        }
        let (retention, keeper) = (retention(cycle), files.keeper(now));
        if !keeper.is_listed() || keeper.unwritten_count() > 0 || !cycle.host.tail.sealed.is_empty()
        {
            return keeper.failure().map_or(Ok(false), |it| Err(it.to_string()));
        }
        // All members then list the same files.
        keeper.expire(retention);
        cycle.host.files = keeper.list();
        Ok(true)
    }

    /// Takes the module's answer.
    pub(crate) fn on_sources(&mut self, message: &[u8], files: &mut FeedFiles) {
        let (Ok(message), Some(keeper)) = (FeedSources::decode(message), &mut files.keeper) else {
            return;
        };
        let sources = Sources::new(&message);
        keeper.set_sources(&sources.endpoints.iter().map(|it| it.0).collect::<Vec<_>>());
        if self.fetcher.as_ref().is_none_or(|it| it.sources != sources) {
            self.fetcher = Some(Box::new(Fetcher::new(sources)));
        }
    }

    #[inline]
    pub(crate) fn is_used(&self, tail: &Tail) -> bool {
        tail.newest() > 0 || !self.reads.is_empty() || self.next_review.is_none()
    }

    /// Precedes [`Feed::do_work`], which gives complete chunks to the keeper.
    #[inline]
    pub(crate) fn broadcast(
        &mut self,
        cycle: &mut Cycle<'_>,
        network: &dyn Network,
        now: Nanos,
    ) -> Work {
        let (host, group) = (&mut *cycle.host, cycle.config.feed_multicast.as_ref());
        let group = group.filter(|_| host.event.role == Role::Leader && host.has_joined_live);
        let Some((group, rules)) = group.and_then(|it| Some((it, host.managed()?.rules()))) else {
            self.multicast = None;
            return Work::NONE;
        };
        let multicast = self.multicast.get_or_insert_with(|| Multicast::new(&host.tail).into());
        multicast.open(now, || {
            let socket = group.open_sender(network, cycle.config.feed_multicast_ttl);
            let log = |it: &_| cycle.pending_errors.push(format!("multicast to {group}: {it}"));
            socket.inspect_err(log).ok()
        });
        multicast.send(&host.tail, rules.cast_signed(), now)
    }

    pub(crate) fn do_work(
        &mut self,
        cycle: &mut Cycle<'_>,
        files: &mut FeedFiles,
        now: Now,
        send: &mut dyn FnMut(&ServiceAnswer<'_>) -> bool,
    ) -> Work {
        let work = match cycle.host.tail.open.before.number {
            0 => Work::NONE,
            _ => self.keep_files(cycle, files, now),
        };
        let mut next_review = self.next_review.unwrap_or(now.mono);
        if work.done > 0 {
            next_review = next_review.min(now.mono + REVIEW_DELAY);
        }
        if now.mono >= next_review {
            let is_reported = self.review(cycle, files, now.mono);
            next_review = now.mono + if is_reported { REVIEW_INTERVAL } else { REVIEW_DELAY };
        }
        self.next_review = Some(next_review);
        cycle.host.tail.is_in_doubt = !cycle.host.gate.releases(cycle.host.gate.last_event());
        let events = (&cycle.host.tail, files.keeper.as_deref_mut());
        work.and(self.reads.serve(events, (cycle.config.feed_rate, now.mono), send))
            .due(next_review)
    }

    fn keep_files(&mut self, cycle: &mut Cycle<'_>, files: &mut FeedFiles, now: Now) -> Work {
        let (host, keeper) = (&mut *cycle.host, files.keeper(now.mono));
        if self.next_review.is_none() {
            keeper.adopt(&std::mem::take(&mut host.files));
        }
        let count = host.tail.released_chunk_count();
        host.tail.sealed.drain(..count).for_each(|chunk| keeper.add(chunk));
        keeper.set_behind(!host.has_joined_live);
        let work = keeper.poll(now.mono, cycle.pending_errors).and(Work::done(count));
        if let Some(failure) = keeper.failure().filter(|it| it.is_fatal) {
            host.failure = Some(failure.to_string());
            return Work::done(1);
        }
        work.and(self.fetcher.as_mut().map_or(Work::NONE, |it| it.poll(cycle, keeper, now)))
    }

    /// Deletes what has expired, and shows the state. Returns whether the module knows it.
    fn review(&mut self, cycle: &mut Cycle<'_>, files: &mut FeedFiles, now: Nanos) -> bool {
        let (retention, newest) = (retention(cycle), cycle.host.tail.newest());
        let has_files = cycle.host.tail.open.before.number > 0;
        let (summary, failure) = match files.keeper.as_deref_mut().filter(|_| has_files) {
            Some(keeper) => {
                keeper.expire(retention);
                (keeper.summary(), keeper.failure().map_or(0, |it| if it.is_full { 1 } else { 2 }))
            }
            None => (Summary { is_listed: true, oldest: 1, ..Summary::default() }, 0),
        };
        let Summary { oldest, bytes, missing_events, lost_events, foreign_files, .. } = summary;
        let gaps = summary.gaps.max(usize::from(!summary.is_listed));
        let gaps = if is_bug_injected("ready-without-feed") { 0 } else { gaps as i64 };
        cycle.counters.on_feed([gaps, missing_events, lost_events, foreign_files as i64, failure]);
        let values = [newest, newest.min(oldest), bytes.cast_signed()];
        for (row, value) in [FEED_NEWEST, FEED_OLDEST, FEED_BYTES].iter().zip(values) {
            cycle.host.gauges.change_counter(row, |_| value);
        }
        let position = cycle.host.event.position;
        if missing_events + lost_events == 0 {
            (self.fetcher, self.next_question) = (None, None);
        } else if self.fetcher.is_none() || self.next_question <= Some(now) {
            let question = FeedSources { stream_id: 0, own_endpoint: &[], endpoints: &[] };
            cycle.link.try_send(&encoded(&question), position);
            self.next_question = Some(now + SOURCES_INTERVAL);
        }
        let is_incomplete = gaps > 0 || failure > 0;
        let report = FileReport { service_id: cycle.config.service_id, is_incomplete };
        if is_incomplete != self.is_reported_incomplete
            && cycle.link.try_send(&encoded(&report), position)
        {
            self.is_reported_incomplete = is_incomplete;
        }
        is_incomplete == self.is_reported_incomplete
    }
}

fn retention(Cycle { config, host, .. }: &Cycle<'_>) -> Retention {
    let age = Some(config.feed_age.0.as_millis()).filter(|age| *age > 0);
    let time_min = age.map_or(i64::MIN, |age| host.timeline.time_before(host.event.millis(), age));
    let bytes_max = if config.feed_size > 0 { config.feed_size } else { u64::MAX };
    Retention { bytes_max, time_min, ..Retention::ALL }
}
