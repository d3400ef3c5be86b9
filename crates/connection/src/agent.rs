//! [`ConnectionAgent`]: moves commands, queries and their answers between the mailbox and the
//! cluster. It is given ports, a [`Host`] and the time, so the simulation tests run it too.
//!
//! ```text
//! Pausing --driver chosen--> FindingDriver --connected to the driver--> Linked
//!    ^______________________________|_______any temporary failure_________|
//! ```
//! Commands, queries and the feed share one link. So the same steps recover all of them from a
//! restarted driver, a suspended process and a new address of the host.

mod closing;

use std::path::PathBuf;
use std::sync::Arc;

use cluster_client::reports::ReportReceiver;
use cluster_client::{AnnouncedEndpoints, ClusterClient, EgressEvent, SessionError};
use runtime::{Agent, Halt, Nanos, Now, Ports, Work};

use super::blocking::to_nanos;
use super::exchange::Exchange;
use super::link::{Link, Target};
use super::mailbox::{Mailbox, WorkerEvent};
use super::members::{self, Member};
use super::options::timeout_ms;
use super::query::Listeners;
use super::window::WINDOW_MAX;
use super::{ClusterConnection, ConnectOptions, ConnectionError, ConnectionStatus, Received};
use closing::Closing;

/// Time between a failure and the next attempt.
pub(crate) const RETRY_INTERVAL: Nanos = Nanos::from_millis(100);
/// Maximum number of fragments read in one pass.
const FRAGMENT_LIMIT: usize = 256;

/// The media driver and the routes of the machine on which a connection runs.
pub trait Host: Send {
    /// The directory of the driver for the next link. May start an embedded driver.
    fn find_driver(&mut self, ports: &Ports, now: Now) -> Result<PathBuf, Failure>;

    /// The `host:port` at which the members can reach this machine now, or why there is none.
    fn local_endpoint(&self) -> Result<String, String>;

    /// Why the driver and its peers have lately refused each other.
    fn refusals(&self) -> Option<String> {
        None
    }

    /// Whether the driver runs only in the passes of the connection.
    fn has_embedded_driver(&self) -> bool {
        false
    }

    /// One pass of that driver.
    fn run_embedded_driver(&mut self, _now: Now) -> Result<Work, ConnectionError> {
        Ok(Work::NONE)
    }

    /// Ends that driver, and removes its files.
    fn close(&mut self) {}
}

/// Why a pass could not continue.
#[derive(Debug)]
#[non_exhaustive]
pub enum Failure {
    /// The next link may work.
    Temporary(String),
    /// The connection ends.
    Permanent(ConnectionError),
}

impl From<ConnectionError> for Failure {
    fn from(error: ConnectionError) -> Self {
        Self::Permanent(error)
    }
}

/// The name by which the service knows the connection with these ports, until it forgets it.
#[must_use]
pub fn client_name(ports: &Ports) -> i64 {
    ports.rng("client name").next_i64()
}

/// Does all I/O of a [`ClusterConnection`]. It halts once the connection has ended.
pub struct ConnectionAgent<H> {
    target: Target,
    mailbox: Arc<Mailbox>,
    pub(crate) host: H,
    ports: Ports,
    phase: Phase,
    exchange: Exchange,
    listeners: Listeners,
    /// When the connection fails unless it is open.
    connect_deadline: Nanos,
    /// The ids of session and leader in the status; `None` while no leader is connected.
    connected: Option<(i64, i32)>,
    /// Why the last session was lost or could not be opened.
    last_failure: Option<String>,
    /// Whether a message has moved in the last pass, or a query waits.
    pub(crate) is_busy: bool,
    closing: Option<Closing>,
}

enum Phase {
    Pausing { until: Nanos },
    FindingDriver(Box<client::Connecting>),
    Linked(Box<Link>),
}

impl<H: Host> ConnectionAgent<H> {
    /// A connection without a thread: the caller runs the agent, and may send messages once it
    /// [is open](Self::is_open). `host` replaces the options for driver, keys and local address.
    pub fn connect(
        members: &str,
        options: ConnectOptions,
        host: H,
        ports: &Ports,
        now: Now,
    ) -> Result<(Self, ClusterConnection), ConnectionError> {
        options.check()?;
        let members = members::parse(members, options.base_port)?;
        let connection = ClusterConnection::new(&options, ports);
        Ok((Self::new(&members, options, &connection.mailbox, host, ports, now), connection))
    }

    pub(crate) fn new(
        members: &[Member],
        options: ConnectOptions,
        mailbox: &Arc<Mailbox>,
        host: H,
        ports: &Ports,
        now: Now,
    ) -> Self {
        let mut exchange = if options.is_numbered {
            Exchange::with_numbers(client_name(ports), options.window.unwrap_or(WINDOW_MAX))
                .paced(options.window.is_none())
                .with_heartbeats(options.disconnect_after.and_then(|it| timeout_ms(it).ok()))
        } else {
            Exchange::without_numbers()
        };
        let after = options.reports_after;
        exchange.report_receiver = options.recipient.map(|it| ReportReceiver::at(it, after));
        if options.is_read_only {
            let status = WorkerEvent::Status(ConnectionStatus::ReadOnly);
            exchange.events.extend([status, WorkerEvent::Open { longest_message: 0 }]);
            exchange.is_open = true;
        }
        let ingress_endpoints = members.iter().map(Member::to_string).collect::<Vec<_>>().join(",");
        Self {
            connect_deadline: now.mono + to_nanos(options.connect_timeout),
            target: Target { options, ingress_endpoints, announced: AnnouncedEndpoints::default() },
            mailbox: Arc::clone(mailbox),
            host,
            ports: ports.clone(),
            phase: Phase::Pausing { until: now.mono },
            exchange,
            listeners: Listeners::default(),
            connected: None,
            last_failure: None,
            is_busy: false,
            closing: None,
        }
    }

    /// Whether the connection accepts messages.
    pub const fn is_open(&self) -> bool {
        self.exchange.is_open
    }

    /// A recipient asks for reports each second, with an entry in the log. A test that compares the
    /// ends of logs can stop that.
    pub const fn mute_reports(&mut self, is_muted: bool) {
        self.exchange.are_reports_muted = is_muted;
    }

    pub(crate) const fn is_closing(&self) -> bool {
        self.closing.is_some()
    }

    fn serve(&mut self, now: Now) -> Result<Work, ConnectionError> {
        self.is_busy = false;
        let work = self.keep_link(now);
        let Exchange { events, unsent, .. } = &mut self.exchange;
        let delivered = events.len();
        let taken = self.mailbox.synchronize(events, unsent, now.mono);
        self.is_busy |= delivered > 0 || taken.done > 0;
        let heard = self.listeners.poll(&self.mailbox.queries, &*self.ports.network, now.mono);
        let work = work?.and(taken).and(heard);
        // The driver comes first in the next pass, and then finds these messages.
        Ok(if taken.done > 0 { work.and(self.send(now)?) } else { work })
    }

    fn keep_link(&mut self, now: Now) -> Result<Work, ConnectionError> {
        let driver_work = self.host.run_embedded_driver(now)?;
        let work = match self.step(now) {
            Ok(work) => work.and(driver_work).and(self.send(now)?),
            Err(Failure::Permanent(error)) => return Err(error),
            Err(Failure::Temporary(cause)) => {
                self.close_link(now.mono + RETRY_INTERVAL);
                self.mailbox.queries.set_member_states(cause.clone());
                self.on_session_lost(cause);
                Work::done(1)
            }
        };
        match self.connect_deadline {
            _ if self.is_open() => Ok(work),
            deadline if now.mono < deadline => Ok(work.due(deadline)),
            _ => Err(self.connect_timeout_error()),
        }
    }

    fn step(&mut self, now: Now) -> Result<Work, Failure> {
        let (options, has_queries) = (&self.target.options, self.mailbox.queries.is_used());
        match &mut self.phase {
            Phase::Pausing { .. } if options.is_read_only && !has_queries => return Ok(Work::NONE),
            Phase::Pausing { until } if now.mono < *until => return Ok(Work::NONE.due(*until)),
            Phase::Pausing { .. } => {
                let directory = self.host.find_driver(&self.ports, now)?;
                let name = options.name.clone();
                let config = client::Config { directory, name, ..client::Config::default() };
                let connecting = client::Client::connect(config, &self.ports, now);
                self.phase = Phase::FindingDriver(Box::new(connecting));
            }
            Phase::FindingDriver(connecting) => {
                let endpoint = self.host.local_endpoint().map_err(Failure::Temporary)?;
                let Some(client) = connecting.poll(now).map_err(temporary)? else {
                    return Ok(Work::NONE.due(connecting.next_deadline()));
                };
                let link = Link::new(&self.target, client, endpoint, now);
                self.phase = Phase::Linked(Box::new(link));
            }
            Phase::Linked(link) => {
                let work = link.client.do_work(now).map_err(SessionError::Client);
                let (mut work, mut loss) = (work.map_err(temporary)?, None);
                let is_first = !self.exchange.is_open;
                if let Some(sessions) = &mut link.sessions {
                    let kept = sessions.keep_open(now, |error| loss = Some(error));
                    work = work.and(kept.map_err(|error| classify(error, is_first))?);
                    work = work.and(receive(&mut sessions.cluster, &mut self.exchange, now)?);
                }
                if has_queries {
                    let table = &self.mailbox.queries;
                    work = work.and(link.serve_queries(table, &self.target, &self.host, now));
                    self.is_busy = link.queries.is_busy();
                }
                work = work.and(link.check_address(&self.host, loss.is_some(), now.mono)?);
                match loss.map(|error| classify(error, is_first)) {
                    Some(Failure::Temporary(cause)) => self.on_session_lost(cause),
                    Some(permanent) => return Err(permanent),
                    None => {}
                }
                return Ok(work);
            }
        }
        Ok(Work::done(1))
    }

    /// Reports a new or lost connection to a leader, and sends the messages that are due.
    fn send(&mut self, now: Now) -> Result<Work, ConnectionError> {
        if self.exchange.is_disconnected() {
            return Err(ConnectionError::Disconnected);
        }
        let Phase::Linked(link) = &mut self.phase else { return Ok(Work::NONE) };
        let Some(sessions) = &mut link.sessions else { return Ok(Work::NONE) };
        let (cluster, exchange) = (&sessions.cluster, &mut self.exchange);
        let longest = cluster.longest_message();
        let connected = longest.and_then(|_| cluster.session_id().zip(cluster.leader_member_id()));
        if std::mem::replace(&mut self.connected, connected) != connected {
            exchange.events.push(WorkerEvent::Status(match connected {
                Some((session_id, leader_member_id)) => {
                    ConnectionStatus::Connected { session_id, leader_member_id }
                }
                None => ConnectionStatus::Reconnecting { cause: "waiting for a new leader".into() },
            }));
        }
        let work = sessions.send(exchange, now).map_err(|error| {
            ConnectionError::Failed(format!("the cluster has lowered its limit: {error}"))
        })?;
        if let Some(longest) = longest.filter(|_| !exchange.is_open && exchange.is_ready()) {
            exchange.is_open = true;
            let longest_message = longest.saturating_sub(exchange.header_length());
            exchange.events.push(WorkerEvent::Open { longest_message });
        }
        Ok(work)
    }

    fn on_session_lost(&mut self, cause: String) {
        if !self.target.options.is_read_only {
            (self.connected, self.last_failure) = (None, Some(cause.clone()));
            let status = ConnectionStatus::Reconnecting { cause: self.with_refusals(cause) };
            self.exchange.events.push(WorkerEvent::Status(status));
        }
    }

    fn connect_timeout_error(&mut self) -> ConnectionError {
        if self.connected.is_some() {
            let evidence = "or the cluster is stalled: the client's opening message got no answer";
            return ConnectionError::ServiceNotNumbered { evidence };
        }
        let no_answer = || format!("no leader among {} answered", self.target.ingress_endpoints);
        let cause = self.last_failure.take().unwrap_or_else(no_answer);
        let cause = self.with_refusals(cause);
        ConnectionError::ConnectTimeout { waited: self.target.options.connect_timeout, cause }
    }

    fn with_refusals(&self, cause: String) -> String {
        self.host.refusals().map(|refusals| format!("{refusals}; {cause}")).unwrap_or(cause)
    }

    fn close_link(&mut self, pause_until: Nanos) {
        if let Phase::Linked(link) = &mut self.phase {
            link.close();
        }
        self.phase = Phase::Pausing { until: pause_until };
    }
}

impl<H: Host> Agent for ConnectionAgent<H> {
    fn name(&self) -> &'static str {
        "connection"
    }

    fn do_work(&mut self, now: Now) -> Result<Work, Halt> {
        if let Some(closing) = self.closing.take() {
            return self.go_on_closing(closing, now);
        }
        // In this order, so that the last acknowledgement has what `close` has confirmed.
        let has_ended = self.mailbox.has_ended();
        if let Some(receiver) = &mut self.exchange.report_receiver {
            receiver.acknowledge(self.mailbox.processed_report());
        }
        let result = if has_ended { Err(ConnectionError::Closed) } else { self.serve(now) };
        Ok(result.unwrap_or_else(|cause| self.begin_closing(cause, now.mono)))
    }

    fn on_close(&mut self, _: Now) {
        self.end(ConnectionError::Closed);
    }
}

/// Passes the session's events to `exchange`.
fn receive(
    session: &mut ClusterClient,
    exchange: &mut Exchange,
    now: Now,
) -> Result<Work, ConnectionError> {
    let mut failure = None;
    let fragments = session.poll(FRAGMENT_LIMIT, now, |event| match event {
        EgressEvent::Message { timestamp, payload } => {
            if let Err(error) = exchange.on_message(timestamp, payload) {
                failure = Some(error);
            }
        }
        EgressEvent::NewLeader { leader_member_id, .. } => {
            exchange.events.push(WorkerEvent::Received(Received::NewLeader { leader_member_id }));
        }
        EgressEvent::AdminResponse { .. } => {}
    });
    failure.map_or(Ok(fragments), Err).map(Work::done)
}

fn temporary(error: impl ToString) -> Failure {
    Failure::Temporary(error.to_string())
}

/// Decides whether to try again. Before the first session, an unusable channel means that an option
/// is wrong. Later it means that the host's addresses have changed, or that the port is still in
/// use by the last session.
fn classify(error: SessionError, is_first_session: bool) -> Failure {
    match error {
        SessionError::AuthenticationRejected { detail } => {
            Failure::Permanent(ConnectionError::Rejected { detail })
        }
        SessionError::Egress(_) | SessionError::Channel { .. } if is_first_session => {
            Failure::Permanent(ConnectionError::Failed(error.to_string()))
        }
        _ => temporary(error),
    }
}
