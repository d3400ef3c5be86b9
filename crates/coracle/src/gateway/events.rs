//! The feed as server-sent events. All consumers near its end share one read, and its text.

use std::collections::VecDeque;
use std::fmt::Write as _;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use futures_util::{StreamExt as _, stream};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::{Bytes, Frame};
use hyper::header::{CACHE_CONTROL, HeaderName};
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, sleep, timeout};

use super::access::Caller;
use super::budget::parts;
use super::problem::Problem;
use super::routes::{Response, set, whole};
use super::server::Peer;
use super::{HEARTBEAT_INTERVAL, Shared, lock};
use crate::{ConnectionError, FeedEvent, FeedPlace};

/// Reads at a time, for consumers that are new or behind.
const READS_MAX: usize = 16;
const RECENT_BYTES_MAX: usize = 4 << 20;
/// Pages that nobody extends are dropped, because no read would show a restore of the cluster.
const UNWATCHED_MAX: Duration = Duration::from_secs(1);
/// The kernel of a consumer takes more data only when the consumer has read a large part of its
/// buffer. One that reads slowly and steadily therefore seems to read nothing for minutes.
const SEND_TIMEOUT: Duration = Duration::from_secs(600);
/// How long a consumer that is behind waits for memory, before it reads again.
const ROOM_INTERVAL: Duration = Duration::from_secs(1);
/// How often the service is asked again whether a caller may read.
const PERMISSION_INTERVAL: Duration = Duration::from_secs(60);

/// The answer to one read.
struct Page {
    text: Bytes,
    /// The place before each event, and where its text begins.
    starts: Vec<(FeedPlace, usize)>,
    end: FeedPlace,
}

pub(super) struct Recent {
    pages: Mutex<Pages>,
    changes: watch::Sender<()>,
    reads: Semaphore,
}

#[derive(Default)]
struct Pages {
    /// Consecutive, up to `end`.
    list: VecDeque<Page>,
    bytes: usize,
    end: Option<FeedPlace>,
    is_extending: bool,
    extended_at: Option<Instant>,
}

struct Consumer {
    shared: Arc<Shared>,
    caller: Caller,
    place: FeedPlace,
    permitted_at: Instant,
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

pub(super) async fn subscribe(
    peer: &Peer,
    caller: Caller,
    place: FeedPlace,
) -> Result<Response, Problem> {
    let (shared, tcp) = (&peer.shared, peer.tcp.clone());
    let mut consumer =
        Consumer { shared: Arc::clone(shared), caller, place, permitted_at: Instant::now() };
    // The first page comes before the headers, so that a wrong place gets its status.
    let first =
        timeout(shared.timeout, consumer.begin()).await.map_err(|_| shared.unavailable())??;
    // This fails only if the peer has left.
    let _ = tcp.set_send_timeout(SEND_TIMEOUT.max(shared.timeout));
    let opening = Bytes::from(opening((place == FeedPlace::NEWEST).then_some(consumer.place)));
    let rest = stream::unfold(Some(consumer), |consumer| async {
        let mut consumer = consumer?;
        let shared = Arc::clone(&consumer.shared);
        let next = tokio::select! {
            biased;
            () = shared.draining() => return None,
            next = timeout(HEARTBEAT_INTERVAL, consumer.next()) => next,
        };
        Some(
            match shared
                .check_proof(&consumer.caller)
                .map_err(|cause| Problem::new(401, cause))
                .and_then(|()| next.unwrap_or_else(|_| Ok(":\n".into())))
            {
                Ok(text) => (text, Some(consumer)),
                Err(problem) => {
                    (format!("event: problem\ndata: {}\n", problem.json()).into(), None)
                }
            },
        )
    });
    let rest = rest.take_until(async move { tcp.closed().await });
    let frames =
        stream::iter([opening, first]).chain(rest).flat_map(|text| stream::iter(parts(text)));
    let frames = frames.map(|part| Ok(Frame::data(part)));
    let mut response = whole(200, "text/event-stream; charset=utf-8", "")
        .map(|_| StreamBody::new(frames).boxed_unsync());
    set(&mut response, CACHE_CONTROL, "no-store");
    set(&mut response, HeaderName::from_static("x-accel-buffering"), "no");
    Ok(response)
}

/// A consumer that begins at the end needs that place, or it would miss what happens while it
/// reconnects. Some libraries drop a block without data, and others take it for an empty event. So
/// the place is an event of its own kind, and `retry` belongs to whichever block comes first.
fn opening(end: Option<FeedPlace>) -> String {
    let start = end.map(|end| format!("id: {end}\nevent: start\ndata: \"{end}\"\n\n"));
    format!("retry: 500\n{}", start.unwrap_or_default())
}

impl Consumer {
    async fn begin(&mut self) -> Result<Bytes, Problem> {
        let newest = self.ask_permission().await?;
        if [newest, FeedPlace::NEWEST, FeedPlace::after(newest.number())].contains(&self.place) {
            self.place = newest;
            return Ok(Bytes::new());
        }
        self.next().await
    }

    /// Returns the end of the feed.
    async fn ask_permission(&mut self) -> Result<FeedPlace, Problem> {
        let _turn = self.shared.recent.reads.acquire().await;
        let page = Box::pin(read(&self.shared, &self.caller, FeedPlace::NEWEST)).await?;
        self.permitted_at = Instant::now();
        Ok(page.end)
    }

    /// Loses nothing if it is dropped.
    async fn next(&mut self) -> Result<Bytes, Problem> {
        if self.permitted_at.elapsed() > PERMISSION_INTERVAL {
            self.ask_permission().await?;
        }
        let Self { shared, caller, place, .. } = self;
        let (mut changes, mut turn) = (shared.recent.changes.subscribe(), None);
        loop {
            let is_at_end = {
                let mut pages = lock(&shared.recent.pages);
                if !pages.is_extending
                    && pages.extended_at.is_some_and(|it| it.elapsed() > UNWATCHED_MAX)
                {
                    *pages = Pages::default();
                }
                if let Some(text) = pages.advance(place) {
                    return Ok(text);
                }
                if pages.end == Some(*place) && !std::mem::replace(&mut pages.is_extending, true) {
                    tokio::spawn(extend(Arc::clone(shared), caller.clone(), *place));
                }
                pages.end == Some(*place)
            };
            if is_at_end {
                turn = None;
                let _ = changes.changed().await;
            } else if turn.is_none() {
                turn = shared.recent.reads.acquire().await.ok();
            } else {
                break;
            }
        }
        let mut page = Box::pin(read(shared, caller, *place)).await?;
        // Without room, the consumer stays at its place and gets a heartbeat.
        let Ok(memory) = shared.memory.lease(&caller.name, page.text.len()) else {
            drop((turn, page));
            sleep(ROOM_INTERVAL).await;
            return Ok(":\n".into());
        };
        page.text = memory.attach(page.text.into());
        let mut pages = lock(&shared.recent.pages);
        if !pages.is_extending && pages.end.is_none_or(|end| end.number() < page.end.number()) {
            *pages = Pages { end: Some(page.end), ..Pages::default() };
        }
        *place = page.end;
        Ok(page.text)
    }
}

impl Pages {
    fn advance(&self, place: &mut FeedPlace) -> Option<Bytes> {
        let page =
            self.list.get(self.list.partition_point(|it| it.end.number() <= place.number()))?;
        let (_, start) = page.starts.iter().find(|it| it.0 == *place)?;
        *place = page.end;
        Some(page.text.slice(start..))
    }
}

/// Reads the next page for all who wait. After an error, each of them reads for itself.
async fn extend(shared: Arc<Shared>, caller: Caller, place: FeedPlace) {
    let page = loop {
        match read(&shared, &caller, place).await {
            Ok(page) if page.text.is_empty() && shared.recent.changes.receiver_count() > 0 => {}
            result => break result.ok().filter(|page| !page.text.is_empty()),
        }
    };
    // Slow consumers keep a page after it has left the list. It counts for no caller.
    let page = page.and_then(|page| {
        let memory = shared.memory.lease(&Arc::default(), page.text.len()).ok()?;
        Some(Page { text: memory.attach(page.text.into()), ..page })
    });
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

async fn read(shared: &Shared, caller: &Caller, mut place: FeedPlace) -> Result<Page, Problem> {
    let link = shared.link(Instant::now() + shared.timeout).await?;
    let answer =
        match link.connection.query_async(&link.wrap(&caller.name, &[], &place.query())?).await {
            Err(ConnectionError::QueryRefused { reason }) => return Err(Problem::new(403, reason)),
            answer => answer?,
        };
    let (mut before, mut text, mut starts) = (place, String::new(), Vec::new());
    for FeedEvent { place, payload, .. } in place.advance(&answer)? {
        starts.push((std::mem::replace(&mut before, place), text.len()));
        write_event(&mut text, place, &payload);
    }
    shared.metrics.events.add(starts.len() as u64);
    Ok(Page { text: text.into(), starts, end: place })
}

/// No payload can end its event or set a field: each of its lines is data.
fn write_event(text: &mut String, place: FeedPlace, payload: &[u8]) {
    let _ = writeln!(text, "id: {place}");
    let is_plain = |it: &&str| it.bytes().all(|byte| byte >= b' ' || b"\n\t".contains(&byte));
    match str::from_utf8(payload).ok().filter(is_plain) {
        Some(plain) => plain.split('\n').for_each(|line| text.extend(["data: ", line, "\n"])),
        None => text.extend(["event: base64\ndata: ", &BASE64_STANDARD.encode(payload), "\n"]),
    }
    text.push('\n');
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_payload_stays_data() {
        let mut text = String::new();
        for payload in ["a\n\nid: 9", "\r"] {
            write_event(&mut text, FeedPlace::after(1), payload.as_bytes());
        }
        assert_eq!(
            text,
            "id: 1\ndata: a\ndata: \ndata: id: 9\n\nid: 1\nevent: base64\ndata: DQ==\n\n"
        );
    }
}
