//! Keeps the gateway connected to its cluster, and knows whether that answers.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout, timeout_at};
use wire::cluster::feed::ServiceTraits;
use wire::numbered::connections::{Socket, SocketEvent};
use wire::numbered::envelope::Envelope;

use super::access::ANONYMOUS;
use super::problem::Problem;
use super::{Shared, lock, report};
use connection::ConnectionStatus;
use connection::{ClusterConnection, ConnectOptions, ConnectionError, Stepper};

const PROBE_INTERVAL: Duration = Duration::from_millis(500);
/// Longer than an election, so that load balancers do not drop all gateways during one.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) struct Link {
    pub(super) connection: ClusterConnection,
    pub(super) traits: ServiceTraits,
    /// Unlike the other traits, this follows the log, which may activate format 9.
    knows_sockets: AtomicBool,
}

pub(super) struct State {
    link: Option<Arc<Link>>,
    /// Why the cluster does not answer.
    pub(super) trouble: Option<String>,
}

impl State {
    pub(super) fn new(members: &str) -> Self {
        Self { link: None, trouble: Some(format!("connecting to {members}")) }
    }

    pub(super) fn has(&self, link: &Arc<Link>) -> bool {
        self.link.as_ref().is_some_and(|it| Arc::ptr_eq(it, link))
    }
}

impl Link {
    /// Each payload gets an envelope, so that no caller can bring one of its own.
    pub(super) fn wrap(
        &self,
        caller: &str,
        key: &[u8],
        payload: &[u8],
    ) -> Result<Vec<u8>, Problem> {
        let is_unnamed = caller == ANONYMOUS && !self.traits.is_gateway;
        let caller = if is_unnamed { &[] } else { caller.as_bytes() };
        let too_long = || Problem::new(400, format!("a key of {} bytes exceeds 255", key.len()));
        Envelope { caller, key, payload }.encode().ok_or_else(too_long)
    }

    /// Like [`Link::wrap`], for a command. `socket` is the number of its WebSocket, or 0.
    pub(super) fn wrap_command(
        &self,
        (caller, socket): (&str, u64),
        key: &[u8],
        payload: &[u8],
    ) -> Result<Vec<u8>, Problem> {
        let mut request = self.wrap(caller, key, payload)?;
        // A request that names a caller and no socket has no connection anyway.
        if (socket > 0 || !self.traits.is_gateway) && self.knows_sockets() {
            request.splice(..0, Socket { number: socket, event: SocketEvent::Command }.encode());
        }
        Ok(request)
    }

    pub(super) fn knows_sockets(&self) -> bool {
        // Relaxed: one thread reads and writes it.
        self.knows_sockets.load(Ordering::Relaxed)
    }
}

impl Shared {
    /// Waits for the first connection.
    pub(super) async fn link(&self, deadline: Instant) -> Result<Arc<Link>, Problem> {
        let current = || self.cluster.borrow().link.clone();
        if let Some(link) = current() {
            return Ok(link);
        }
        let mut state = self.cluster.subscribe();
        drop(timeout_at(deadline, Box::pin(state.wait_for(|it| it.link.is_some()))).await);
        current().ok_or_else(|| self.unavailable())
    }

    pub(super) fn unavailable(&self) -> Problem {
        Problem::new(503, self.cluster.borrow().trouble.as_deref().unwrap_or("the cluster is busy"))
    }

    fn set_trouble(&self, trouble: Option<String>) {
        if self.cluster.borrow().trouble != trouble {
            // All threads see about the same, and one line will do.
            let text = trouble.as_deref().unwrap_or("the cluster answers");
            if std::mem::replace(&mut *lock(&self.last_report), text.into()) != text {
                report(text);
            }
            self.cluster.send_modify(|state| state.trouble = trouble);
        }
    }
}

pub(super) async fn keep(shared: Arc<Shared>, members: String, options: ConnectOptions) {
    loop {
        let error = match ClusterConnection::connect_async(&members, options.clone()).await {
            Ok(connection) => {
                tokio::spawn(step(Stepper::new(&connection)));
                tokio::select! {
                    error = discard_messages(&connection) => error,
                    () = watch(&shared, &connection) => ConnectionError::Closed,
                }
            }
            Err(error) => error,
        };
        shared.cluster.send_modify(|state| state.link = None);
        shared.set_trouble(Some(error.to_string()));
        sleep(PROBE_INTERVAL).await;
    }
}

/// Steps the connection until it ends. If that is not possible, its own thread does.
async fn step(stepper: Option<Stepper>) -> Option<()> {
    let stepper = stepper?;
    let (network, mut timer) =
        (stepper.network().watch_in_task().ok()?, pin!(sleep(Duration::ZERO)));
    poll_fn(|context| {
        while let Poll::Ready(ready) = network.poll_read_ready(context) {
            let Ok(mut ready) = ready else { return Poll::Ready(None) };
            ready.clear_ready();
        }
        let Some(span) = stepper.step(context.waker()) else { return Poll::Ready(None) };
        // An earlier timer only costs a pass, and to move it would cost more.
        let due = Instant::now() + span;
        if !span.is_zero() && (timer.is_elapsed() || due < timer.deadline()) {
            timer.as_mut().reset(due);
        }
        if span.is_zero() || timer.as_mut().poll(context).is_ready() {
            context.waker().wake_by_ref();
        }
        Poll::Pending
    })
    .await
}

/// What a service sends to the session unasked belongs to no caller.
async fn discard_messages(connection: &ClusterConnection) -> ConnectionError {
    loop {
        if let Err(error) = connection.receive_async().await {
            return error;
        }
        tokio::task::consume_budget().await;
    }
}

async fn watch(shared: &Shared, connection: &ClusterConnection) {
    let mut connected_at = Instant::now();
    loop {
        let mut result = probe(connection).await;
        match (connection.status(), &result) {
            (_, Ok(traits)) if !traits.is_gateway && shared.options.has_authentication() => {
                result = Err("its key may not name callers: issue one with --role gateway".into());
            }
            (ConnectionStatus::Connected { .. }, _) => connected_at = Instant::now(),
            (status, Ok(_)) if connected_at.elapsed() > PROBE_TIMEOUT => {
                result = Err(status.to_string())
            }
            _ => {}
        }
        shared.set_trouble(result.as_ref().err().cloned());
        // The traits stay, because the members differ in them while a service is upgraded.
        let link = shared.cluster.borrow().link.clone();
        match (result, link) {
            (Ok(it), Some(link)) => link.knows_sockets.store(it.knows_sockets, Ordering::Relaxed),
            (Ok(traits), None) => {
                let (connection, knows_sockets) = (connection.clone(), traits.knows_sockets.into());
                let link = Arc::new(Link { connection, traits, knows_sockets });
                shared.cluster.send_modify(|state| state.link = Some(link));
            }
            (Err(_), _) => {}
        }
        sleep(PROBE_INTERVAL).await;
    }
}

/// A query needs a leader, a majority, and a service that keeps up.
async fn probe(connection: &ClusterConnection) -> Result<ServiceTraits, String> {
    let traits = timeout(PROBE_TIMEOUT, connection.service_traits()).await;
    let timed_out = |_| Err(connection::query_timeout_error(connection, PROBE_TIMEOUT));
    traits.unwrap_or_else(timed_out).map_err(|error| error.to_string())
}
