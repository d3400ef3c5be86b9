//! [`Presence`]: makes a WebSocket a connection of the service (docs/internals/connections.md).

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until, timeout};
use typed::Refusal;
use wire::numbered::connections::{HEARTBEATS_PER_TIMEOUT, Socket, SocketEvent};

use super::Shared;
use super::link::Link;
use super::problem::Problem;

static LAST_NUMBER: AtomicU64 = AtomicU64::new(0);

pub(super) struct Presence {
    pub(super) number: u64,
    /// After how many milliseconds of silence the peer wants to count as gone.
    timeout_ms: Option<u32>,
    /// The link of its first request. The service would take the socket for a new one on another.
    link: OnceLock<Arc<Link>>,
    heard: Notify,
}

impl Presence {
    pub(super) fn new(disconnect_after: Option<&str>) -> Result<Self, Problem> {
        let parse = |text| {
            let span = runtime::config::parse_duration(text).and_then(|it| it.0.try_into().ok());
            connection::timeout_ms(Duration::from_nanos(span.unwrap_or(0)))
                .map_err(|rule| Problem::new(400, format!("disconnect_after={text:.64}: {rule}")))
        };
        Ok(Self {
            // Relaxed: the numbers only have to differ.
            number: LAST_NUMBER.fetch_add(1, Ordering::Relaxed) + 1,
            timeout_ms: disconnect_after.map(parse).transpose()?,
            link: OnceLock::new(),
            heard: Notify::new(),
        })
    }

    /// How often the peer has to be heard.
    pub(super) fn interval(&self) -> Option<Duration> {
        self.timeout_ms.map(|it| Duration::from_millis((it / HEARTBEATS_PER_TIMEOUT).into()))
    }

    /// The peer has sent something, if only the answer to a ping.
    pub(super) fn on_heard(&self) {
        if self.timeout_ms.is_some() {
            self.heard.notify_one();
        }
    }

    pub(super) fn link(&self, current: Arc<Link>) -> Arc<Link> {
        Arc::clone(self.link.get_or_init(|| current))
    }

    /// Returns once the service has ended this connection.
    pub(super) async fn ended(&self, shared: &Shared, caller: &str) {
        let mut state = shared.cluster.subscribe();
        let replaced = state.wait_for(|it| self.link.get().is_some_and(|own| !it.has(own)));
        tokio::select! {
            _ = replaced => {}
            Some(()) = self.send_heartbeats(shared, caller) => {}
        }
    }

    /// `None` without a timeout.
    async fn send_heartbeats(&self, shared: &Shared, caller: &str) -> Option<()> {
        let (event, interval) = (SocketEvent::Heartbeat(self.timeout_ms?), self.interval()?);
        loop {
            let next = Instant::now() + interval / 2;
            if let Ok(link) = shared.link(next).await {
                let answer = self.send(&self.link(link), caller, event).await.unwrap_or_default();
                if Refusal::of_answer(&answer) == Some(Refusal::Disconnected) {
                    return Some(());
                }
            }
            sleep_until(next).await;
            self.heard.notified().await;
        }
    }

    /// Follows the last request. The link repeats this message even if the wait ends first.
    pub(super) async fn close(&self, shared: &Shared, caller: &str) {
        if let Some(link) = self.link.get() {
            let mut sent = Box::pin(self.send(link, caller, SocketEvent::Closed));
            // A gateway that ends takes its sockets along. Otherwise only this message frees one.
            while timeout(shared.timeout, &mut sent).await.is_err() && !*shared.is_draining.borrow()
            {
            }
        }
    }

    async fn send(&self, link: &Link, caller: &str, event: SocketEvent) -> Option<Vec<u8>> {
        let socket = link.knows_sockets().then_some(Socket { number: self.number, event })?;
        let request = [&socket.encode()[..], &link.wrap(caller, &[], &[]).ok()?].concat();
        link.connection.request_async(&request).await.ok()
    }
}
