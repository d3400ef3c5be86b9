//! Layer 7 of ARCHITECTURE.md: [`ClusterConnection`], with what Coracle's own programs need of it.
//! The crate `coracle-connection` lists the part for users.
//!
//! ```text
//! callers <--> mailbox <--> agent: exchange <--> session <--> driver <--> cluster
//! ```
//! Callers only use the mailbox. An agent does all I/O, and wakes the callers. It has a thread, so
//! the futures of this crate work with every async runtime.

#![forbid(unsafe_code)]

pub mod agent;
mod blocking;
mod calls;
pub mod directory;
mod error;
mod exchange;
mod feed;
pub mod foreign;
mod idling;
mod inbox;
mod keys;
mod link;
mod mailbox;
mod media_driver;
mod members;
mod message_queue;
mod options;
mod pace;
mod query;
pub mod remote;
mod reports;
mod stepping;
mod subscription;
mod thread;
mod turn;
mod window;

use std::fmt;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

pub use blocking::block_on;
pub use cluster_client::reports::{InvalidCursor, ReportCursor, ReportError};
pub use cluster_client::{FeedError, FeedEvent, FeedPlace, LogIdentity, TableCopy};
pub use driver::config::Encryption;
pub use error::{ConnectionError, ConnectionStatus, LateAnswer};
pub use inbox::Received;
pub use keys::{with_key, with_key_async};
pub use options::{ConnectOptions, DriverChoice, check_options, has_fixed_port, timeout_ms};
pub use query::{PendingQuery, query_timeout_error};
pub use stepping::{Stepper, block_on_call};
pub use subscription::{FeedSubscription, SubscribeOptions};

use calls::{Payload, into_vec};
use mailbox::{Call, Mailbox};
use stepping::Stepping;
use thread::WorkerThread;

/// A connection to a cluster. It follows the leader, replaces lost sessions, and by default makes
/// sure that the service executes each message exactly once.
///
/// ```no_run
/// # use coracle_connection_agent::{ClusterConnection, ConnectionError};
/// # fn main() -> Result<(), ConnectionError> {
/// let cluster = ClusterConnection::connect("host1,host2,host3")?;
/// let answer = cluster.request(b"hello")?;
/// cluster.close()
/// # }
/// ```
///
/// Clones share the connection, and any number of threads and tasks may use it at the same time.
/// Dropping the last clone closes it without waiting for answers.
///
/// The blocking methods time out after [`ConnectOptions::timeout`]. Their `_async` counterparts
/// have no time limit: use the timeout function of your runtime.
#[derive(Clone)]
pub struct ClusterConnection {
    mailbox: Arc<Mailbox>,
    /// `None` if the caller runs the agent.
    worker: Option<Arc<WorkerThread>>,
    timeout: Duration,
    is_numbered: bool,
    is_read_only: bool,
}

impl ClusterConnection {
    /// Connects with the default options. `members` has one of these forms:
    ///
    /// - `host1,host2,host3`: the `hosts` of the nodes, in the same order
    /// - `host1:9002,host2:9102,host3:9202`: their ingress endpoints
    /// - `0=host1:9002,1=host2:9102,2=host3:9202`: the same with member ids, as in Aeron
    ///
    /// # Errors
    /// The list is invalid, the cluster opens no session within 10 s, or its service does not use
    /// numbered messages: see [`ConnectOptions::numbered`].
    pub fn connect(members: &str) -> Result<Self, ConnectionError> {
        Self::connect_with(members, ConnectOptions::new())
    }

    /// Like [`ClusterConnection::connect`], with options.
    ///
    /// # Errors
    /// As [`ClusterConnection::connect`], or an option is invalid.
    pub fn connect_with(members: &str, options: ConnectOptions) -> Result<Self, ConnectionError> {
        // The worker thread enforces the connect timeout.
        let result = block_on(pin!(Self::connect_async(members, options)), Duration::MAX);
        result.unwrap_or(Err(ConnectionError::Closed))
    }

    /// Like [`ClusterConnection::connect_with`]. Dropping the future ends the attempt.
    ///
    /// # Errors
    /// As [`ClusterConnection::connect_with`].
    pub async fn connect_async(
        members: &str,
        options: ConnectOptions,
    ) -> Result<Self, ConnectionError> {
        options.check()?;
        let members = members::parse(members, options.base_port)?;
        let network = Arc::new(os::udp::OsNetwork::new().map_err(thread::cannot_start)?);
        let ports = os::ports_with(Arc::clone(&network), None);
        let connection = Self::new(&options, &ports);
        let stepping = Stepping::new(&connection.mailbox, network);
        let worker = WorkerThread::spawn(members, options, stepping, ports)?;
        Call::new(&connection.mailbox).wait_until_open().await?;
        Ok(Self { worker: Some(Arc::new(worker)), ..connection })
    }

    fn new(options: &ConnectOptions, ports: &runtime::Ports) -> Self {
        let network = Arc::clone(&ports.network);
        Self {
            mailbox: Arc::new(Mailbox::new(options, Box::new(move || network.wake()))),
            worker: None,
            timeout: options.timeout,
            is_numbered: options.is_numbered,
            is_read_only: options.is_read_only,
        }
    }

    /// Sends a message, and returns the service's answer to it.
    ///
    /// # Errors
    /// As [`ClusterConnection::start_request`] and [`PendingAnswer::wait`]. After a timeout,
    /// [`ConnectionError::take_pending`] lets the caller wait on.
    pub fn request(&self, message: &[u8]) -> Result<Vec<u8>, ConnectionError> {
        let mut pending = None;
        let call = async { pending.insert(self.start_request_async(message).await?).await };
        let answer = block_on_call(self, pin!(call), self.timeout);
        answer.unwrap_or_else(|| {
            let (waited, status) = (self.timeout, self.status());
            Err(match pending {
                Some(it) => ConnectionError::AnswerTimeout { waited, status, pending: it.into() },
                None => ConnectionError::SendTimeout { waited, status },
            })
        })
    }

    /// Like [`ClusterConnection::request`]. If the future is dropped, the message is executed once
    /// or not at all, its answer is discarded, and other requests are not affected.
    ///
    /// # Errors
    /// As [`ClusterConnection::request`], except for the timeouts.
    pub async fn request_async(&self, message: &[u8]) -> Result<Vec<u8>, ConnectionError> {
        self.start_request_async(message).await?.await
    }

    /// Sends a message, and returns without waiting for the answer. Waits only while the
    /// [window](ConnectOptions::window) is full.
    ///
    /// # Errors
    /// The message is too long, the window stayed full, the connection has ended, or the option
    /// `ConnectOptions::numbered` is false. In each case, the message was not sent.
    pub fn start_request(&self, message: &[u8]) -> Result<PendingAnswer, ConnectionError> {
        self.block_until_accepted(self.start_request_async(message))
    }

    /// Like [`ClusterConnection::start_request`]. If the future is dropped, nothing was sent.
    ///
    /// # Errors
    /// As [`ClusterConnection::start_request`], except for the timeout.
    pub async fn start_request_async(
        &self,
        message: &[u8],
    ) -> Result<PendingAnswer, ConnectionError> {
        self.check_is_writable()?;
        if !self.is_numbered {
            return Err(ConnectionError::RequestWithoutNumbers);
        }
        let call = Call::request(&self.mailbox, message).await?;
        Ok(PendingAnswer { call, timeout: self.timeout })
    }

    /// Sends a message, and returns its number. Blocks while the [window](ConnectOptions::window)
    /// is full, or while 16 MiB of answers wait for `receive`. [`ClusterConnection::receive`] later
    /// returns the answer with the same number.
    ///
    /// # Errors
    /// The message is too long, the wait took too long, or the connection has ended. The message
    /// was not sent.
    pub fn send(&self, message: &[u8]) -> Result<u64, ConnectionError> {
        self.block_until_accepted(self.send_async(message))
    }

    /// Like [`ClusterConnection::send`]. If the future is dropped, nothing was sent.
    ///
    /// # Errors
    /// As [`ClusterConnection::send`], except for the timeout.
    pub async fn send_async(&self, message: &[u8]) -> Result<u64, ConnectionError> {
        match self.try_send(message)? {
            Some(number) => Ok(number),
            None => Call::new(&self.mailbox).send(message).await,
        }
    }

    /// Like [`ClusterConnection::send`], but returns `None` where that would block.
    ///
    /// # Errors
    /// As [`ClusterConnection::send`], except for the timeout.
    pub fn try_send(&self, message: &[u8]) -> Result<Option<u64>, ConnectionError> {
        self.check_is_writable()?;
        self.mailbox.try_send(message)
    }

    /// Returns what arrived next: an answer to [`ClusterConnection::send`], another message of the
    /// service, or an event of the connection. Returns `None` if nothing arrives within `timeout`.
    ///
    /// Each call acknowledges the [`Received::Report`] that the same thread or task has got before,
    /// unless [`ConnectOptions::auto_acknowledge`] is false.
    ///
    /// # Errors
    /// The connection has ended, and earlier calls have returned everything that had arrived; or
    /// [`ReportError::Unhandled`].
    pub fn receive(&self, timeout: Duration) -> Result<Option<Received>, ConnectionError> {
        block_on(pin!(self.receive_async()), timeout).transpose()
    }

    /// Like [`ClusterConnection::receive`]. If the future is dropped, nothing is lost.
    ///
    /// # Errors
    /// As [`ClusterConnection::receive`].
    pub async fn receive_async(&self) -> Result<Received, ConnectionError> {
        Ok(self.next_received().await?.map(|it| into_vec(std::mem::take(it))))
    }

    /// Like [`ClusterConnection::receive`], but lends the bytes to `read`, and returns its result.
    /// So an answer of up to 128 bytes needs no allocation.
    ///
    /// # Errors
    /// As [`ClusterConnection::receive`].
    pub fn receive_with<T>(
        &self,
        timeout: Duration,
        read: impl FnOnce(Received<&[u8]>) -> T,
    ) -> Result<Option<T>, ConnectionError> {
        let received = match timeout.is_zero() {
            true => blocking::with_waker(|caller| self.mailbox.try_receive(caller)),
            false => block_on(pin!(self.next_received()), timeout),
        };
        Ok(received.transpose()?.map(|mut it| read(it.map(|bytes| &bytes[..]))))
    }

    async fn next_received(&self) -> Result<Received<Payload>, ConnectionError> {
        match poll_fn(|context| Poll::Ready(self.mailbox.try_receive(context.waker()))).await {
            Some(received) => received,
            None => Call::new(&self.mailbox).receive().await,
        }
    }

    /// Acknowledges all reports up to the one with this number, so that the service may delete
    /// them. Does not wait. If the process ends before the acknowledgement has arrived, the
    /// recipient's next client gets these reports again.
    ///
    /// # Errors
    /// `receive` has not returned that report yet, or the connection has ended.
    pub fn acknowledge(&self, number: u64) -> Result<(), ConnectionError> {
        self.mailbox.confirm_reports_up_to(number)
    }

    /// The cursor after the last report that `receive` has returned, for
    /// [`ConnectOptions::reports_after`].
    #[must_use]
    pub fn report_cursor(&self) -> ReportCursor {
        self.mailbox.report_cursor()
    }

    /// Waits until all messages are answered. Without numbered messages, waits until the media
    /// driver has taken all messages.
    ///
    /// # Errors
    /// The connection ended before that.
    pub async fn flush_async(&self) -> Result<(), ConnectionError> {
        Call::new(&self.mailbox).flush().await
    }

    /// Waits as [`ClusterConnection::flush_async`] does, and then closes the connection for all
    /// clones. Calls that still wait return [`ConnectionError::Closed`].
    ///
    /// # Errors
    /// Some messages have no answer, so they may not have been executed. The connection is closed
    /// nevertheless.
    pub fn close(&self) -> Result<(), ConnectionError> {
        let flushed = block_on(pin!(self.flush_async()), self.timeout);
        let flushed = flushed.unwrap_or_else(|| Err(answer_timeout(&self.mailbox, self.timeout)));
        blocking::with_waker(|caller| self.mailbox.confirm_reports(Some(caller)));
        self.abort();
        flushed
    }

    /// Closes the connection for all clones, as dropping the last one does. It neither waits for
    /// answers nor acknowledges the `Received::Report` that `receive` returned last.
    pub fn abort(&self) {
        match &self.worker {
            Some(worker) => worker.stop(),
            None => self.mailbox.end(ConnectionError::Closed),
        }
    }

    /// A clone whose blocking methods have another time limit.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self { timeout, ..self.clone() }
    }

    /// The time limit of the blocking methods.
    #[must_use]
    pub const fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Whether a leader is connected at the moment, and if not, why.
    #[must_use]
    pub fn status(&self) -> ConnectionStatus {
        self.mailbox.status()
    }

    /// The longest message that can be sent, in bytes.
    #[must_use]
    pub fn longest_message(&self) -> usize {
        self.mailbox.longest_message()
    }

    /// The identity of the cluster's log, as the last leader that opened a session has reported it.
    /// Compare it after [`Received::NewSession`]: if the id has changed, the history has branched
    /// or begun anew, and messages that were answered may be lost (docs/operating/log-identity.md).
    #[must_use]
    pub fn log_identity(&self) -> Option<LogIdentity> {
        self.mailbox.log_identity()
    }

    fn check_is_writable(&self) -> Result<(), ConnectionError> {
        match self.is_read_only {
            true => Err(options::invalid("read_only", true, "this connection sends no messages")),
            false => Ok(()),
        }
    }

    fn block_until_accepted<T>(
        &self,
        accepted: impl Future<Output = Result<T, ConnectionError>>,
    ) -> Result<T, ConnectionError> {
        block_on(pin!(accepted), self.timeout).unwrap_or_else(|| {
            Err(ConnectionError::SendTimeout { waited: self.timeout, status: self.status() })
        })
    }
}

impl fmt::Debug for ClusterConnection {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "ClusterConnection({})", self.status())
    }
}

/// The future answer to a request. Await it, or call [`PendingAnswer::wait`].
///
/// Dropping it discards the answer. The message is still executed.
#[must_use = "dropping it discards the answer"]
pub struct PendingAnswer {
    call: Call,
    timeout: Duration,
}

impl PendingAnswer {
    /// Blocks until the answer has arrived. After a timeout, call `wait` again to wait longer. Do
    /// not repeat the request, because the service would execute it a second time.
    ///
    /// # Errors
    /// No answer arrived in time, the service has forgotten the client, or the connection has
    /// ended. The message may or may not have been executed.
    pub fn wait(&mut self) -> Result<Vec<u8>, ConnectionError> {
        self.wait_for(self.timeout)
    }

    /// Like [`PendingAnswer::wait`], with another time limit than that of the connection.
    ///
    /// # Errors
    /// The same.
    pub fn wait_for(&mut self, timeout: Duration) -> Result<Vec<u8>, ConnectionError> {
        let answer = block_on(Pin::new(&mut *self), timeout);
        answer.unwrap_or_else(|| Err(answer_timeout(self.call.mailbox(), timeout)))
    }

    /// Returns the answer if it has arrived. Never blocks.
    ///
    /// # Errors
    /// As [`PendingAnswer::wait`], except for the timeout.
    pub fn try_wait(&mut self) -> Result<Option<Vec<u8>>, ConnectionError> {
        match self.call.poll_answer(&Context::from_waker(Waker::noop())) {
            Poll::Ready(answer) => answer.map(Some),
            Poll::Pending => Ok(None),
        }
    }
}

impl Future for PendingAnswer {
    type Output = Result<Vec<u8>, ConnectionError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        self.call.poll_answer(context)
    }
}

impl fmt::Debug for PendingAnswer {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("PendingAnswer").finish_non_exhaustive()
    }
}

fn answer_timeout(mailbox: &Mailbox, waited: Duration) -> ConnectionError {
    ConnectionError::AnswerTimeout {
        waited,
        status: mailbox.status(),
        pending: LateAnswer::default(),
    }
}

/// For a client that cannot hand this report over: `receive` fails until it is acknowledged.
pub fn hold_report(connection: &ClusterConnection, number: u64) {
    connection.mailbox.hold_report(number);
}

/// For an event loop whose calls have wakers of their own: acknowledges as if each caller had
/// called `receive` again.
pub fn acknowledge_returned(connection: &ClusterConnection) {
    connection.mailbox.confirm_reports(None);
}
