//! The thread of a connection. It keeps a session open, moves messages between mailbox and
//! session, and runs the embedded media driver.
//!
//! ```text
//! Pausing --driver chosen--> FindingDriver --connected to the driver--> Session
//!    ^______________________________|_________any temporary error__________|
//! ```
//! Each session gets a new client of the driver. So the same steps recover from a lost session, a
//! restarted driver, a suspended process and a new address of the host.

use std::hash::{BuildHasher as _, RandomState};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, JoinHandle};

use cluster_client::reports::ReportReceiver;
use cluster_client::{ClusterClient, EgressEvent, FixedCredentials, SessionError};
use runtime::idle::IdleAction;
use runtime::{Nanos, Now, Ports, Work};

use super::blocking::to_nanos;
use super::exchange::Exchange;
use super::idling::Idling;
use super::mailbox::{Mailbox, WorkerEvent};
use super::media_driver::MediaDriver;
use super::members::{LocalEndpoint, Member};
use super::query::QueryWorker;
use super::window::{WINDOW_MAX, Window};
use super::{ConnectOptions, ConnectionError, ConnectionStatus, Received};

/// Time between a failure and the next attempt to open a session.
const RETRY_INTERVAL: Nanos = Nanos::from_millis(100);
/// Maximum number of fragments read in one pass.
const FRAGMENT_LIMIT: usize = 256;
/// Term buffer length in bytes. It is enough for the longest message that a cluster accepts by
/// default.
const INGRESS_TERM_LENGTH: i32 = 16 << 20;
/// After the session is closed, an embedded driver sends what is left. It ends once it has had no
/// work for `LINGER_IDLE`, and after `LINGER_MAX` at the latest.
const LINGER_IDLE: Nanos = Nanos::from_millis(20);
const LINGER_MAX: Nanos = Nanos::from_secs(1);

/// Owns the thread. Dropping it closes the connection.
pub(super) struct WorkerThread {
    mailbox: Arc<Mailbox>,
    thread: Mutex<Option<JoinHandle<()>>>,
    /// Set once the thread has resolved the members' names, and before it creates any file.
    has_resolved: Arc<AtomicBool>,
    /// The process in which the thread runs. A forked child inherits this struct, but no thread.
    process_id: u32,
}

impl WorkerThread {
    pub(super) fn spawn(
        members: Vec<Member>,
        options: ConnectOptions,
    ) -> Result<(Self, Arc<Mailbox>), ConnectionError> {
        let cannot_start = |error| ConnectionError::Failed(format!("client cannot start: {error}"));
        let ports = os::ports(None).map_err(cannot_start)?;
        let network = Arc::clone(&ports.network);
        let window = Window::new(options.window);
        let mailbox = Arc::new(Mailbox::new(window, Box::new(move || network.wake())));
        let has_resolved = Arc::new(AtomicBool::new(false));
        let shared = (Arc::clone(&mailbox), Arc::clone(&has_resolved));
        let body = move || {
            let (mailbox, has_resolved) = shared;
            let result = catch_unwind(AssertUnwindSafe(|| {
                let worker = Worker::new(&members, options, ports)?;
                // Relaxed: the mailbox's lock orders this store. If `stop` does not see it, then
                // `run` sees that the mailbox has ended, and creates nothing.
                has_resolved.store(true, Ordering::Relaxed);
                worker.run(&mailbox)
            }));
            let panicked = || ConnectionError::Failed("the client's thread panicked".to_string());
            if let Err(error) = result.unwrap_or_else(|_| Err(panicked())) {
                mailbox.end(error);
            }
        };
        // A program that waits for signals on one of its threads must get them there.
        let builder = thread::Builder::new().name("coracle-client".to_string());
        let thread = os::signal::with_signals_blocked(|| builder.spawn(body));
        let thread = Mutex::new(Some(thread.map_err(cannot_start)?));
        let process_id = std::process::id();
        Ok((Self { mailbox: Arc::clone(&mailbox), thread, has_resolved, process_id }, mailbox))
    }

    pub(super) fn is_in_this_process(&self) -> bool {
        std::process::id() == self.process_id
    }

    /// Ends the connection, and waits until the thread has removed its files.
    pub(super) fn stop(&self) {
        if !self.is_in_this_process() {
            return;
        }
        self.mailbox.end(ConnectionError::Closed);
        self.mailbox.wake_worker();
        let mut thread = self.thread.lock().unwrap_or_else(PoisonError::into_inner);
        // Does not join the thread while it resolves names, because a lookup cannot be interrupted
        // and may take seconds. The thread must not join itself either: it runs this code if a
        // waker drops the last clone of the connection.
        if let Some(thread) = thread.take()
            && self.has_resolved.load(Ordering::Relaxed)
            && thread.thread().id() != thread::current().id()
        {
            let _ = thread.join();
        }
    }
}

impl Drop for WorkerThread {
    fn drop(&mut self) {
        self.stop();
    }
}

enum Phase {
    Pausing { until: Nanos },
    FindingDriver(Box<client::Connecting>),
    Session(Box<ClusterClient>),
}

/// Why a pass could not continue.
enum Failure {
    /// The next session may work.
    Temporary(String),
    Permanent(ConnectionError),
}

impl From<ConnectionError> for Failure {
    fn from(error: ConnectionError) -> Self {
        Self::Permanent(error)
    }
}

struct Worker {
    options: ConnectOptions,
    ingress_endpoints: String,
    local_endpoint: LocalEndpoint,
    ports: Ports,
    phase: Phase,
    driver: MediaDriver,
    exchange: Exchange,
    queries: QueryWorker,
    /// When the worker stops trying to open the connection; `None` once the connection is open.
    connect_deadline: Option<Nanos>,
    /// The leadership term of the connected leader; `None` while none is connected.
    leadership_term_id: Option<i64>,
    /// Whether a leader was connected in the current session.
    has_session: bool,
    /// Why the last session was lost or could not be opened.
    last_failure: Option<String>,
}

impl Worker {
    /// Blocks to read the secret file and to resolve names.
    fn new(
        members: &[Member],
        mut options: ConnectOptions,
        mut ports: Ports,
    ) -> Result<Self, ConnectionError> {
        // Chooses the seed on this new thread, for which `RandomState` gets new keys from the
        // system. The caller's thread has the same keys in all forks of a process, so with its keys
        // all forks would choose the same client name.
        ports.seed = RandomState::new().hash_one(0);
        let connect_deadline = Some(os::clock::now_mono() + to_nanos(options.connect_timeout));
        let secret = options.secret.read(&os::read_only::read);
        secret.map_err(|error| ConnectionError::InvalidArgument(error.to_string()))?;
        let driver = MediaDriver::new(&options)?;
        driver.key(&ports, os::clock::now())?;
        let mut exchange = if options.is_numbered {
            let client = ports.rng("client name").next_i64();
            Exchange::with_numbers(client, options.window.unwrap_or(WINDOW_MAX))
        } else {
            Exchange::without_numbers()
        };
        let after = options.reports_after.cast_signed();
        exchange.report_receiver = options.recipient.map(|it| ReportReceiver::new(it, after));
        let ingress_endpoints = members.iter().map(Member::to_string).collect::<Vec<_>>().join(",");
        Ok(Self {
            queries: QueryWorker::new(options.clone(), ingress_endpoints.clone(), &ports),
            ingress_endpoints,
            local_endpoint: LocalEndpoint::new(members, options.local_address.as_deref())?,
            driver,
            options,
            ports,
            phase: Phase::Pausing { until: Nanos(i64::MIN) },
            exchange,
            connect_deadline,
            leadership_term_id: None,
            has_session: false,
            last_failure: None,
        })
    }

    /// Runs until the mailbox has ended, or the connection fails.
    fn run(mut self, mailbox: &Mailbox) -> Result<(), ConnectionError> {
        let mut idling = Idling::new();
        let mut result = Ok(());
        while result.is_ok() && !mailbox.has_ended() {
            let now = os::clock::now();
            self.acknowledge_reports(mailbox);
            let work = self.do_work(now).map(|work| work.and(self.serve_queries(mailbox, now)));
            let has_events = !self.exchange.events.is_empty();
            let Exchange { events, unsent, .. } = &mut self.exchange;
            let taken = mailbox.synchronize(events, unsent, now.mono);
            // The driver comes first in the next pass, and then finds these messages.
            let work = if taken > 0 { work.and_then(|_| self.send(now)) } else { work };
            if has_events || taken > 0 || self.queries.is_busy() {
                idling.on_busy(now.mono);
            }
            result = work.map(|work| {
                let work = work.and(Work::done(taken));
                let action = idling.after(work, self.driver.is_embedded(), now.mono);
                if !matches!(action, IdleAction::Wait(_)) || mailbox.may_sleep() {
                    os::thread::perform(action, self.ports.network.as_ref());
                }
            });
        }
        self.acknowledge_reports(mailbox);
        self.close();
        result
    }

    fn acknowledge_reports(&mut self, mailbox: &Mailbox) {
        if let Some(receiver) = &mut self.exchange.report_receiver {
            receiver.acknowledge(mailbox.processed_report());
        }
    }

    fn do_work(&mut self, now: Now) -> Result<Work, ConnectionError> {
        let driver_work = self.driver.do_work(now)?;
        let work = match self.step(now) {
            Ok(work) => work,
            Err(Failure::Permanent(error)) => return Err(error),
            Err(Failure::Temporary(cause)) => {
                self.close_session(now.mono + RETRY_INTERVAL);
                self.report_disconnection(self.with_refusals(cause.clone()));
                self.last_failure = Some(cause);
                Work::done(1)
            }
        };
        match self.connect_deadline {
            Some(deadline) if now.mono >= deadline => Err(self.connect_timeout_error()),
            deadline => Ok(work.and(driver_work).due(deadline.unwrap_or(Nanos::MAX))),
        }
    }

    fn serve_queries(&mut self, mailbox: &Mailbox, now: Now) -> Work {
        if !mailbox.queries.is_used() {
            return Work::NONE;
        }
        let Self { queries, driver, local_endpoint, ports, .. } = self;
        queries.do_work(&mailbox.queries, driver, local_endpoint, ports, now)
    }

    fn step(&mut self, now: Now) -> Result<Work, Failure> {
        match &mut self.phase {
            Phase::Pausing { .. } if self.options.is_read_only => {
                if self.connect_deadline.take().is_some() {
                    let status = WorkerEvent::Status(ConnectionStatus::ReadOnly);
                    self.exchange.events.extend([status, WorkerEvent::Open { longest_message: 0 }]);
                }
                return Ok(Work::NONE);
            }
            Phase::Pausing { until } if now.mono < *until => return Ok(Work::NONE.due(*until)),
            Phase::Pausing { .. } => {
                let directory = self.driver.find(&self.ports, now)?.map_err(Failure::Temporary)?;
                let name = self.options.name.clone();
                let config = client::Config { directory, name, ..client::Config::default() };
                let connecting = client::Client::connect(config, &self.ports, now);
                self.phase = Phase::FindingDriver(Box::new(connecting));
            }
            Phase::FindingDriver(connecting) => {
                let client = connecting.poll(now).map_err(|it| Failure::Temporary(it.to_string()));
                let Some(mut client) = client? else {
                    return Ok(Work::NONE.due(connecting.next_deadline()));
                };
                let config = self.session_config().inspect_err(|_| client.close())?;
                let credentials = Box::new(FixedCredentials(self.options.secret.bytes().to_vec()));
                let session = ClusterClient::connect(config, credentials, client, now);
                self.phase = Phase::Session(Box::new(session));
            }
            Phase::Session(session) => {
                let is_first = self.connect_deadline.is_some();
                let work = session.do_work(now).map_err(|error| classify(error, is_first))?;
                let received = receive(session, &mut self.exchange, now)?;
                return Ok(work.and(Work::done(received)).and(self.send(now)?));
            }
        }
        Ok(Work::done(1))
    }

    /// Reports a new or lost connection to a leader, and sends the messages that are due.
    fn send(&mut self, now: Now) -> Result<Work, ConnectionError> {
        let Phase::Session(session) = &mut self.phase else { return Ok(Work::NONE) };
        let (Some(session_id), Some(leader_member_id), Some(longest)) =
            (session.session_id(), session.leader_member_id(), session.longest_message())
        else {
            if self.leadership_term_id.is_some() {
                self.report_disconnection("waiting for a new leader".to_string());
            }
            return Ok(Work::NONE);
        };
        let exchange = &mut self.exchange;
        if self.leadership_term_id != session.leadership_term_id() {
            self.leadership_term_id = session.leadership_term_id();
            exchange.on_new_leader(session.attachable_session_id(), session.allows_batches());
            exchange.events.extend(session.log_identity().map(WorkerEvent::LogIdentity));
            let status = ConnectionStatus::Connected { session_id, leader_member_id };
            exchange.events.push(WorkerEvent::Status(status));
            if !self.has_session && self.connect_deadline.is_none() {
                exchange.events.push(WorkerEvent::Received(Received::NewSession { session_id }));
            }
            self.has_session = true;
        }
        if exchange.is_ready() && self.connect_deadline.take().is_some() {
            let longest_message = longest.saturating_sub(exchange.header_length());
            exchange.events.push(WorkerEvent::Open { longest_message });
        }
        exchange.send(now.mono, |message| session.offer(message))
    }

    fn report_disconnection(&mut self, cause: String) {
        self.leadership_term_id = None;
        self.exchange.events.push(WorkerEvent::Status(ConnectionStatus::Reconnecting { cause }));
    }

    fn session_config(&self) -> Result<cluster_client::Config, Failure> {
        let ConnectOptions { term_length, connect_timeout, name, .. } = &self.options;
        let endpoint = self.local_endpoint.current().map_err(Failure::Temporary)?;
        let egress_term_parameter = term_length.map(|length| format!("|term-length={length}"));
        let ingress_term_length = term_length.unwrap_or(INGRESS_TERM_LENGTH);
        let defaults = cluster_client::Config::default();
        // If the cluster does not answer, an attempt should time out before the connect timeout
        // expires, because the attempt's error shows which members were reached.
        let attempt_timeout = to_nanos(*connect_timeout / 2).max(Nanos::from_secs(1));
        Ok(cluster_client::Config {
            ingress_channel: format!("aeron:udp?term-length={ingress_term_length}|elastic=true"),
            ingress_endpoints: self.ingress_endpoints.clone(),
            egress_channel: format!(
                "aeron:udp?endpoint={endpoint}|elastic=true{}",
                egress_term_parameter.unwrap_or_default()
            ),
            message_timeout: attempt_timeout.min(defaults.message_timeout),
            name: name.clone(),
            ..defaults
        })
    }

    fn connect_timeout_error(&mut self) -> ConnectionError {
        if self.leadership_term_id.is_some() {
            let evidence = "or the cluster is stalled: the client's opening message got no answer";
            return ConnectionError::ServiceNotNumbered { evidence };
        }
        let no_answer = || format!("no leader among {} answered", self.ingress_endpoints);
        let cause = self.last_failure.take().unwrap_or_else(no_answer);
        let cause = self.with_refusals(cause);
        ConnectionError::ConnectTimeout { waited: self.options.connect_timeout, cause }
    }

    fn with_refusals(&self, cause: String) -> String {
        self.driver.refusals().map(|refusals| format!("{refusals}; {cause}")).unwrap_or(cause)
    }

    fn close_session(&mut self, pause_until: Nanos) {
        if let Phase::Session(session) = &mut self.phase {
            session.close_transport();
        }
        self.phase = Phase::Pausing { until: pause_until };
        self.has_session = false;
    }

    /// Makes the service forget this client. Waits for its reply, because nobody sends a lost
    /// datagram again once the driver has ended. Without it, the service forgets the client when
    /// others need its place.
    fn say_farewell(&mut self, deadline: Nanos) {
        let (Phase::Session(session), Some(message)) = (&mut self.phase, self.exchange.farewell())
        else {
            return;
        };
        let (mut now, mut is_sent) = (os::clock::now(), false);
        while now.mono < deadline && session.is_connected() && !self.exchange.has_left() {
            is_sent = is_sent || session.offer(message.as_ref()).is_ok();
            let (Ok(of_driver), Ok(of_session), Ok(received)) = (
                self.driver.do_work(now),
                session.do_work(now),
                receive(session, &mut self.exchange, now),
            ) else {
                return;
            };
            if of_driver.done + of_session.done + received == 0 {
                self.ports.network.wait(Nanos::from_millis(1));
            }
            now = os::clock::now();
        }
    }

    /// Closes the session, and gives an embedded driver time to send the close request. Without
    /// that request, the session would count towards the cluster's session limit until its timeout.
    fn close(&mut self) {
        if let (Phase::Session(session), Some(receiver)) =
            (&mut self.phase, &self.exchange.report_receiver)
            && let Some(message) = receiver.last_acknowledgement()
        {
            // If this acknowledgement is lost, the service sends its last reports again to the next
            // client that connects as the same recipient.
            let _ = session.offer(&message);
        }
        let deadline = os::clock::now_mono() + LINGER_MAX;
        self.say_farewell(deadline);
        let had_session = self.has_session;
        self.close_session(Nanos::MAX);
        self.queries.close(Nanos::MAX);
        let mut now = os::clock::now();
        let (deadline, mut last_work) = (deadline.max(now.mono + LINGER_IDLE), now.mono);
        let must_linger = had_session && self.driver.is_embedded();
        while must_linger && now.mono < deadline.min(last_work + LINGER_IDLE) {
            match self.driver.do_work(now) {
                Ok(Work { done: 0, .. }) => self.ports.network.wait(Nanos::from_millis(1)),
                Ok(_) => last_work = now.mono,
                Err(_) => return,
            }
            now = os::clock::now();
        }
    }
}

/// Passes the session's events to `exchange`. Returns the number of fragments read.
fn receive(
    session: &mut ClusterClient,
    exchange: &mut Exchange,
    now: Now,
) -> Result<usize, ConnectionError> {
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
    failure.map_or(Ok(fragments), Err)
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
        _ => Failure::Temporary(error.to_string()),
    }
}
