//! The feed as server-sent events, after a copy of tables if the consumer asks for one.

use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::{Bytes, Frame};
use hyper::header::{CACHE_CONTROL, HeaderName};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use wire::cluster::tables::{NOT_ALLOWED, TOO_MANY_COPIES, TOPIC_NOT_ALLOWED};
use wire::cluster::topics::TopicFilter;

use super::access::Caller;
use super::budget::parts;
use super::problem::Problem;
use super::routes::{Response, set, whole};
use super::server::Peer;
use super::{HEARTBEAT_INTERVAL, Shared, list};
use cluster_client::{FeedError, FeedPlace, TableCopy};
use connection::ConnectionError;

/// The kernel of a consumer takes more data only when the consumer has read a large part of its
/// buffer. One that reads slowly and steadily therefore seems to read nothing for minutes.
const SEND_TIMEOUT: Duration = Duration::from_secs(600);
/// How long a consumer that is behind waits for memory, before it reads again.
const ROOM_INTERVAL: Duration = Duration::from_secs(1);
/// How often the service is asked again whether a caller may read.
const PERMISSION_INTERVAL: Duration = Duration::from_secs(60);

/// Where a stream begins.
pub(super) enum Beginning {
    After(FeedPlace),
    /// The names of tables, joined by commas.
    Copy(String),
}

struct Consumer {
    shared: Arc<Shared>,
    caller: Caller,
    /// Until all its rows are sent.
    copy: Option<TableCopy>,
    place: FeedPlace,
    topics: TopicFilter,
    /// Whether events of others have moved the place since the consumer last got it.
    has_untold_place: bool,
    permitted_at: Instant,
    sees_all: bool,
    has_met_private_event: bool,
}

pub(super) async fn subscribe(
    peer: &Peer,
    caller: Caller,
    beginning: (Beginning, TopicFilter),
) -> Result<Response, Problem> {
    let (shared, tcp) = (&peer.shared, peer.tcp.clone());
    // The first page comes before the headers, so that a wrong place gets its status.
    let begun = timeout(shared.timeout, Consumer::begin(shared, caller, beginning)).await;
    let (consumer, first) = begun.map_err(|_| shared.unavailable())??;
    // This fails only if the peer has left.
    let _ = tcp.set_send_timeout(SEND_TIMEOUT.max(shared.timeout));
    let rest = stream::unfold(Some(consumer), |consumer| async {
        let mut consumer = consumer?;
        let shared = Arc::clone(&consumer.shared);
        let next = tokio::select! {
            biased;
            () = shared.draining() => return None,
            next = consumer.next_or_heartbeat() => next,
        };
        let proof = shared.check_proof(&consumer.caller).map_err(|cause| Problem::new(401, cause));
        Some(match proof.and(next) {
            Ok(texts) => (texts, Some(consumer)),
            Err(problem) => {
                (vec![format!("event: problem\ndata: {}\n", problem.json()).into()], None)
            }
        })
    });
    let rest = rest.take_until(async move { tcp.closed().await });
    let texts = stream::iter([first]).chain(rest);
    let frames = texts.flat_map(|texts| stream::iter(texts.into_iter().flat_map(parts)));
    let frames = frames.map(|part| Ok(Frame::data(part)));
    let mut response = whole(200, "text/event-stream; charset=utf-8", "")
        .map(|_| StreamBody::new(frames).boxed_unsync());
    set(&mut response, CACHE_CONTROL, "no-store");
    set(&mut response, HeaderName::from_static("x-accel-buffering"), "no");
    Ok(response)
}

/// Tells a consumer a place at which it has no event. Some libraries drop a block without data, and
/// others take it for an empty event. So the place is an event of its own kind.
fn place_event(kind: &str, place: FeedPlace) -> Bytes {
    format!("id: {place}\nevent: {kind}\ndata: \"{place}\"\n\n").into()
}

impl Consumer {
    /// Also returns the first texts. `retry` belongs to whichever block comes first.
    async fn begin(
        shared: &Arc<Shared>,
        caller: Caller,
        (beginning, topics): (Beginning, TopicFilter),
    ) -> Result<(Self, Vec<Bytes>), Problem> {
        let (newest, sees_all) = shared.ask_permission(&caller).await?;
        let mut this = Self {
            shared: Arc::clone(shared),
            caller,
            copy: None,
            place: newest,
            topics,
            has_untold_place: false,
            permitted_at: Instant::now(),
            sees_all,
            has_met_private_event: false,
        };
        let mut texts = vec![Bytes::from("retry: 500\n")];
        match beginning {
            // Otherwise the consumer would miss what happens while it reconnects.
            Beginning::After(FeedPlace::NEWEST) => texts.push(place_event("start", newest)),
            Beginning::After(place)
                if [newest, FeedPlace::after(newest.number())].contains(&place) => {}
            Beginning::After(place) => {
                this.place = place;
                texts.extend(this.next().await?);
            }
            Beginning::Copy(tables) => {
                let names = serde_json::Value::from_iter(list(&tables));
                texts.push(format!("event: copy\ndata: {names}\n\n").into());
                this.copy = Some(TableCopy::new(list(&tables)));
                texts.extend(this.next().await?);
            }
        }
        Ok((this, texts))
    }

    /// Returns at the latest when a heartbeat is due, or when the caller's proof ends.
    async fn next_or_heartbeat(&mut self) -> Result<Vec<Bytes>, Problem> {
        let deadline = Instant::now() + self.caller.proof.lasts(HEARTBEAT_INTERVAL);
        while Instant::now() < deadline
            && let Ok(texts) = timeout_at(deadline, self.next()).await
        {
            if !texts.as_ref().is_ok_and(Vec::is_empty) {
                return texts;
            }
            tokio::task::consume_budget().await;
        }
        // With an old place, a consumer that reconnects might be too late for events of others.
        Ok(vec![match std::mem::take(&mut self.has_untold_place) {
            true => place_event("cursor", self.place),
            false => ":\n".into(),
        }])
    }

    /// Loses nothing if it is dropped.
    async fn next(&mut self) -> Result<Vec<Bytes>, Problem> {
        if self.copy.is_some() {
            return Box::pin(self.next_rows()).await;
        }
        if self.permitted_at.elapsed() > PERMISSION_INTERVAL {
            self.renew_permission().await?;
        }
        // Without room, the consumer stays at its place.
        let Some((page, first)) = self.shared.page_after(&self.caller, self.place).await? else {
            sleep(ROOM_INTERVAL).await;
            return Ok(Vec::new());
        };
        // The version that has brought private events may also let this caller read all of them.
        if page.has_private_events() && !self.has_met_private_event {
            self.renew_permission().await?;
            self.has_met_private_event = true;
        }
        let (texts, has_last) =
            page.text_for((!self.sees_all).then_some(&self.caller.name), &self.topics, first);
        if std::mem::replace(&mut self.place, page.end).number() != page.end.number() {
            self.has_untold_place = !has_last;
        }
        Ok(texts)
    }

    async fn renew_permission(&mut self) -> Result<(), Problem> {
        self.sees_all = self.shared.ask_permission(&self.caller).await?.1;
        self.permitted_at = Instant::now();
        Ok(())
    }

    /// No row has an id, so a consumer that reconnects before the last one gets a new copy.
    async fn next_rows(&mut self) -> Result<Vec<Bytes>, Problem> {
        let Self { shared, caller, copy: Some(copy), .. } = self else { return Ok(Vec::new()) };
        let link = shared.link(Instant::now() + shared.timeout).await?;
        if !link.traits.is_typed {
            return Err(Problem::new(501, "only a typed service has tables to copy"));
        }
        let query = link.wrap(&caller.name, &[], copy.query().unwrap_or_default())?;
        let query = async move { link.connection.query_async(&query).await };
        let answer = shared.quota_of(caller).query(query).await.map_err(copy_problem)?;
        let mut text = String::new();
        copy.advance(&answer)?
            .iter()
            .for_each(|row| text.extend(["event: row\ndata: ", row, "\n\n"]));
        let mut texts = vec![shared.memory.lease(&caller.name, text.len())?.attach(text.into())];
        if let Some(place) = copy.place() {
            (self.place, self.copy) = (place, None);
            texts.push(place_event("start", place));
        }
        Ok(texts)
    }
}

fn copy_problem(error: ConnectionError) -> Problem {
    match error {
        ConnectionError::QueryRefused { reason }
            if [NOT_ALLOWED, TOPIC_NOT_ALLOWED].contains(&&*reason) =>
        {
            Problem::new(403, reason)
        }
        ConnectionError::QueryRefused { reason } if reason == TOO_MANY_COPIES => {
            Problem::new(503, reason)
        }
        ConnectionError::QueriesUnsupported => Problem::new(503, FeedError::CopyLost.to_string()),
        error => error.into(),
    }
}
