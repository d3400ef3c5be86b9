//! [`Recent`]: the newest pages of the feed. All consumers near its end share one read.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;
use wire::cluster::feed::{FeedPage, PageStatus};
use wire::cluster::private_events::FOR_GATEWAY;
use wire::message::Message as _;

use super::access::Caller;
use super::pages::Page;
use super::problem::Problem;
use super::{Shared, lock};
use cluster_client::{FeedPlace, query_with_topics};
use connection::ConnectionError;

/// Reads at a time, for consumers that are new or behind.
const READS_MAX: usize = 16;
const RECENT_BYTES_MAX: usize = 4 << 20;
/// Pages that nobody extends are dropped, because no read would show a restore of the cluster.
const UNWATCHED_MAX: Duration = Duration::from_secs(1);

pub(super) struct Recent {
    pages: Mutex<Pages>,
    changes: watch::Sender<()>,
    reads: Semaphore,
}

#[derive(Default)]
struct Pages {
    /// Consecutive, up to `end`.
    list: VecDeque<Arc<Page>>,
    bytes: usize,
    end: Option<FeedPlace>,
    is_extending: bool,
    extended_at: Option<Instant>,
}

impl Default for Recent {
    fn default() -> Self {
        Self {
            pages: Mutex::default(),
            changes: watch::Sender::new(()),
            reads: Semaphore::new(READS_MAX),
        }
    }
}

impl Shared {
    /// Asks the service whether a caller may read. Returns the end of the feed, and whether the
    /// caller may also read the private events of others.
    pub(super) async fn ask_permission(
        &self,
        caller: &Caller,
    ) -> Result<(FeedPlace, bool), Problem> {
        let (_turn, mut end) = (self.recent.reads.acquire().await, FeedPlace::NEWEST);
        let answer = Box::pin(ask(self, caller, end)).await?;
        end.advance(&answer)?;
        Ok((end, FeedPage::decode(&answer).is_ok_and(|it| it.status == PageStatus::SeesAll)))
    }

    /// The page with the events after `place`, and the index of the first of them. `None` if there
    /// is no memory for it.
    pub(super) async fn page_after(
        self: &Arc<Self>,
        caller: &Caller,
        place: FeedPlace,
    ) -> Result<Option<(Arc<Page>, usize)>, Problem> {
        let (mut changes, mut turn) = (self.recent.changes.subscribe(), None);
        loop {
            let is_at_end = {
                let mut pages = lock(&self.recent.pages);
                if !pages.is_extending
                    && pages.extended_at.is_some_and(|it| it.elapsed() > UNWATCHED_MAX)
                {
                    *pages = Pages::default();
                }
                if let Some(found) = pages.find(place) {
                    return Ok(Some(found));
                }
                if pages.end == Some(place) && !std::mem::replace(&mut pages.is_extending, true) {
                    tokio::spawn(extend(Arc::clone(self), caller.clone(), place));
                }
                pages.end == Some(place)
            };
            if is_at_end {
                turn = None;
                let _ = changes.changed().await;
            } else if turn.is_none() {
                turn = self.recent.reads.acquire().await.ok();
            } else {
                break;
            }
        }
        let page = Box::pin(read(self, caller, place)).await?;
        let Some(page) = self.keep(&caller.name, page) else { return Ok(None) };
        let mut pages = lock(&self.recent.pages);
        if !pages.is_extending && pages.end.is_none_or(|end| end.number() < page.end.number()) {
            *pages = Pages { end: Some(page.end), ..Pages::default() };
        }
        Ok(Some((page, 0)))
    }

    /// Counts the text of a page as memory, until its last part is written.
    fn keep(&self, caller: &Arc<str>, mut page: Page) -> Option<Arc<Page>> {
        page.text = self.memory.lease(caller, page.text.len()).ok()?.attach(page.text.into());
        Some(Arc::new(page))
    }
}

impl Pages {
    fn find(&self, place: FeedPlace) -> Option<(Arc<Page>, usize)> {
        let page =
            self.list.get(self.list.partition_point(|it| it.end.number() <= place.number()))?;
        Some((Arc::clone(page), page.index_after(place)?))
    }
}

/// Reads the next page for all who wait. After an error, each of them reads for itself.
async fn extend(shared: Arc<Shared>, caller: Caller, place: FeedPlace) {
    let is_idle = |page: &Page| page.end.number() == place.number();
    let page = loop {
        match read(&shared, &caller, place).await {
            Ok(page) if is_idle(&page) && shared.recent.changes.receiver_count() > 0 => {}
            result => break result.ok().filter(|page| !page.text.is_empty()),
        }
    };
    // Slow consumers keep a page after it has left the list. It counts for no caller.
    let page = page.and_then(|page| shared.keep(&Arc::default(), page));
    let mut pages = lock(&shared.recent.pages);
    if let Some(page) = page {
        (pages.end, pages.is_extending) = (Some(page.end), false);
        pages.bytes += page.text.len();
        pages.extended_at = Some(Instant::now());
        pages.list.push_back(page);
        while pages.bytes > RECENT_BYTES_MAX
            && let Some(oldest) = pages.list.pop_front()
        {
            pages.bytes -= oldest.text.len();
        }
    } else {
        *pages = Pages::default();
    }
    shared.recent.changes.send_replace(());
}

async fn read(shared: &Shared, caller: &Caller, before: FeedPlace) -> Result<Page, Problem> {
    let mut end = before;
    let events = end.advance(&ask(shared, caller, before).await?)?;
    shared.metrics.events.inc_by(events.len() as u64);
    Ok(Page::new(before, &events, end))
}

async fn ask(shared: &Shared, caller: &Caller, place: FeedPlace) -> Result<Vec<u8>, Problem> {
    let link = shared.link(Instant::now() + shared.timeout).await?;
    let query = link.wrap(&caller.name, FOR_GATEWAY, &query_with_topics(place))?;
    match link.connection.query_async(&query).await {
        Err(ConnectionError::QueryRefused { reason }) => Err(Problem::new(403, reason)),
        answer => Ok(answer?),
    }
}
