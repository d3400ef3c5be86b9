//! [`Gateway`]: HTTP, server-sent events and WebSocket in front of a cluster
//! (docs/clients/http.md). It keeps no state of its callers, and runs on threads of its own.
//!
//! ```text
//! server --> routes --access--> calls, bulk, socket, events --link--> ClusterConnection
//! ```
//! Each thread has a connection to the cluster, and steps it between its other tasks.

mod access;
mod budget;
mod bulk;
mod calls;
mod events;
pub mod http_client;
mod link;
mod metered;
pub(crate) mod metrics;
mod openapi;
mod pages;
mod presence;
mod problem;
mod quota;
mod recent;
mod routes;
mod server;
mod socket;
mod tcp;
mod threads;
mod tls;
mod turn;
mod users;

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use runtime::Nanos;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;

pub use crate::options::gateway_options::GatewayOptions;
use access::Access;
use budget::Budget;
use connection::ConnectOptions;
use connection::DriverChoice;
use users::Users;

/// Proxies close connections that are silent for 30 s.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(15);
/// Anyone who reaches the port can be refused, so not each one gets a line.
const REFUSAL_REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// A running gateway. Dropping it refuses new connections, and waits until the requests in flight
/// are answered, for at most [`GatewayOptions::timeout`].
#[derive(Debug)]
pub struct Gateway {
    address: SocketAddr,
    is_draining: watch::Sender<bool>,
    threads: Vec<JoinHandle<()>>,
}

/// What the connections of one thread use.
struct Shared {
    common: Arc<Common>,
    cluster: watch::Sender<link::State>,
    /// Runs the tasks of this thread.
    runtime: Handle,
    /// Has a reference for each of its connections.
    load: Arc<()>,
}

/// What all threads use: the limits, who may call, and the newest events.
struct Common {
    options: GatewayOptions,
    timeout: Duration,
    idle_timeout: Duration,
    access: Mutex<Arc<Access>>,
    users: Option<Users>,
    is_draining: watch::Sender<bool>,
    connections: Arc<Semaphore>,
    /// Those of the connections whose caller is known.
    seats: Arc<Budget>,
    memory: Arc<Budget>,
    quotas: calls::Quotas,
    recent: recent::Recent,
    metrics: metrics::Metrics,
    /// When a refused handshake or token was last reported.
    refusal_reported_at: Mutex<Option<Instant>>,
    /// What was last reported about the cluster.
    last_report: Mutex<String>,
}

impl Gateway {
    /// Listens at once, and connects to the cluster in the background. `members` and `connect` are
    /// those of [`ClusterConnection`](connection::ClusterConnection).
    ///
    /// # Errors
    /// An option or a file is invalid, or the address is in use. Or other hosts could reach it
    /// without authentication, and [`GatewayOptions::anonymous`] is not set.
    pub fn start(
        members: &str,
        connect: ConnectOptions,
        mut options: GatewayOptions,
    ) -> io::Result<Self> {
        let fail = |cause| io::Error::other(format!("gateway: {cause}"));
        connection::check_options(&connect, members).map_err(|error| fail(error.to_string()))?;
        check(&options).map_err(fail)?;
        if connection::has_fixed_port(&connect) {
            options.threads = 1;
        }
        let files = access::read_files(&options, &access::Files::default()).map_err(fail)?;
        let access = Access::new(&files, &options).map_err(fail)?;
        let users = Users::new(&options).map_err(fail)?;
        let listener = server::bind(&options).map_err(fail)?;
        options.max_connections =
            options.max_connections.min(os::process::OpenFiles::shares().gateway);
        let common = Arc::new(Common {
            timeout: duration(options.timeout),
            idle_timeout: duration(options.idle_timeout),
            access: Mutex::new(Arc::new(access)),
            users,
            is_draining: watch::Sender::new(false),
            connections: Arc::new(Semaphore::new(options.max_connections)),
            seats: Budget::new(
                "connections",
                options.max_connections,
                options.has_authentication(),
            ),
            memory: Budget::new("bytes", options.max_memory, options.has_authentication()),
            quotas: calls::Quotas::default(),
            recent: recent::Recent::default(),
            metrics: metrics::Metrics::new(),
            refusal_reported_at: Mutex::default(),
            last_report: Mutex::default(),
            options,
        });
        let (address, is_draining) = (listener.local_addr()?, common.is_draining.clone());
        let mut gateway = Self { address, is_draining, threads: Vec::new() };
        os::signal::with_signals_blocked(|| {
            threads::start(&common, (members, &connect), (listener, files), &mut gateway.threads)
        })?;
        Ok(gateway)
    }

    /// Where it listens.
    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// The gateway of a member, with its key or secret.
    pub(crate) fn of_node(config: &node::Config, options: GatewayOptions) -> io::Result<Self> {
        let settings = config.cluster.check().map_err(io::Error::other)?;
        let mut connect = ConnectOptions::new().name("gateway").driver(DriverChoice::Embedded);
        if let Some(path) = &config.driver.encryption.key_file {
            connect = connect.key_file(path);
        }
        let secrets = [&config.cluster_access.secret, &config.driver.encryption.secret];
        if let Some(path) = secrets.into_iter().find_map(|secret| secret.file()) {
            connect = connect.secret_file(path);
        }
        if let Some(mode) = config.driver.encryption.mode {
            connect = connect.encryption(mode);
        }
        Self::start(&settings.consensus.ingress_endpoints, connect, options)
    }
}

impl Drop for Gateway {
    fn drop(&mut self) {
        self.is_draining.send_replace(true);
        self.threads.drain(..).for_each(|it| drop(it.join()));
    }
}

impl std::ops::Deref for Shared {
    type Target = Common;

    fn deref(&self) -> &Common {
        &self.common
    }
}

impl Shared {
    fn access(&self) -> Arc<Access> {
        Arc::clone(&lock(&self.access))
    }

    fn report_refusal(&self, text: &str) {
        let mut reported_at = lock(&self.refusal_reported_at);
        if reported_at.is_none_or(|it| it.elapsed() >= REFUSAL_REPORT_INTERVAL) {
            *reported_at = Some(Instant::now());
            drop(reported_at);
            report(text);
        }
    }

    /// Why the gateway cannot serve its callers.
    fn trouble(&self) -> Option<String> {
        let without_keys = self.users.as_ref().filter(|it| it.key_count() == 0);
        self.cluster.borrow().trouble.clone().or_else(|| without_keys?.trouble())
    }

    async fn draining(&self) {
        let _ = self.is_draining.subscribe().wait_for(|it| *it).await;
    }
}

impl GatewayOptions {
    const fn has_authentication(&self) -> bool {
        self.has_tokens() || self.tls_client_ca.is_some()
    }

    const fn has_tokens(&self) -> bool {
        self.token_file.is_some() || self.has_users()
    }

    const fn has_users(&self) -> bool {
        !self.jwt_issuer.is_empty()
    }

    fn listed_origins(&self) -> impl Iterator<Item = &str> {
        list(&self.origins).map(|it| it.trim_end_matches('/'))
    }
}

fn check(it: &GatewayOptions) -> Result<(), String> {
    for (name, value, range) in [
        ("max.connections", it.max_connections, 1..=1 << 24),
        ("max.body", it.max_body, 1..=16 << 20),
        ("max.in.flight", it.max_in_flight, 1 + it.max_body / quota::UNIT_BYTES..=1 << 24),
        ("max.memory", it.max_memory, it.max_body.saturating_mul(8).max(16 << 20)..=usize::MAX / 4),
        ("threads", it.threads, 1..=256),
    ] {
        if !range.contains(&value) {
            return Err(format!("{name}={value}: expected {} to {}", range.start(), range.end()));
        }
    }
    for (name, value) in [
        ("timeout", it.timeout),
        ("idle.timeout", it.idle_timeout),
        ("jwt.refresh", it.jwt_refresh),
    ] {
        if !(100..=86_400_000).contains(&value.as_millis()) {
            return Err(format!(
                "{name}={:?}: expected 100ms to 86400s, with a unit",
                duration(value)
            ));
        }
    }
    let is_origin =
        |it: &str| it.split_once("://").is_some_and(|(_, host)| !host.contains(['/', '*']));
    match it.listed_origins().find(|it| *it != "*" && !is_origin(it)) {
        Some(origin) => {
            Err(format!("origin {origin}: expected one like https://shop.example, or *"))
        }
        None => Ok(()),
    }
}

/// The items of an option or a parameter that joins them by commas.
fn list(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(str::trim).filter(|it| !it.is_empty())
}

fn duration(span: Nanos) -> Duration {
    Duration::from_nanos(span.0.max(0).cast_unsigned())
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn report(text: &str) {
    let text = runtime::event_log::printable(text);
    crate::run::node_threads::standby::report(&format!("gateway: {text}"));
}
