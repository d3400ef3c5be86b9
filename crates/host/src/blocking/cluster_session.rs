//! [`ClusterSession`]: a session with a cluster, with methods that block.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use cluster_client::{
    ClusterClient, Config, Credentials, KeptSession, NoCredentials, OfferError, SessionError,
    SnapshotAnswer,
};
use runtime::{Nanos, Now};

use crate::run::client_thread::ExtraWork;
use crate::{Client, ClientStartError};

/// How long to sleep between two passes in which nothing happened.
const POLL_INTERVAL: Nanos = Nanos::from_micros(50);

/// Why a session could not be opened or used.
#[derive(Debug, thiserror::Error)]
pub enum ClusterSessionError {
    /// No driver was found, or the thread of its client could not be started.
    #[error(transparent)]
    Client(#[from] ClientStartError),
    /// See [`SessionError`].
    #[error(transparent)]
    Session(#[from] SessionError),
    /// The cluster did not accept a message in time. The message was not sent.
    #[error("the cluster did not accept the message within {} ms: {cause}", waited.as_millis())]
    SendTimeout {
        /// How long the session tried to send it.
        waited: Nanos,
        /// Why the last attempt failed.
        cause: OfferError,
    },
    /// The message is too long to be sent at all.
    #[error(transparent)]
    Message(OfferError),
}

/// A session with a cluster, with methods that block.
///
/// The client of the media driver has a background thread, which keeps the session alive while the
/// caller does other work. This thread stores received messages until [`ClusterSession::receive`]
/// takes them. While 1 MiB or more is stored, no further messages are read, and the services that
/// send them see back pressure. If the whole process was suspended for so long that the cluster may
/// have closed the session, the next [`ClusterSession::send`] returns an error and sends nothing.
///
/// The session survives a change of the leader. But a message in flight may be lost then, or it may
/// be executed although its answer is lost. For messages that must be executed exactly once, use
/// [`cluster_client::ExactlyOnce`]. It has no thread: the caller must call its `do_work` regularly.
pub struct ClusterSession {
    session: Arc<Mutex<KeptSession>>,
    message_timeout: Nanos,
    /// The client of the media driver. Its thread keeps the session alive.
    client: Client,
}

impl ClusterSession {
    /// Opens a session without credentials, through the driver in `aeron.directory`.
    ///
    /// # Errors
    /// See [`ClusterSessionError`].
    pub fn connect(config: Config, aeron: client::Config) -> Result<Self, ClusterSessionError> {
        Self::connect_as(config, Box::new(NoCredentials), aeron)
    }

    /// Opens a session through the driver in `aeron.directory`.
    ///
    /// # Errors
    /// See [`ClusterSessionError`].
    pub fn connect_as(
        config: Config,
        credentials: Box<dyn Credentials>,
        aeron: client::Config,
    ) -> Result<Self, ClusterSessionError> {
        let message_timeout = config.message_timeout;
        let (client, session) = Client::connect_with(aeron, |handle| {
            let now = os::clock::now();
            let cluster = ClusterClient::connect(config.clone(), credentials, handle.clone(), now);
            let session = Arc::new(Mutex::new(KeptSession::new(cluster, &config, now)));
            let kept = Arc::clone(&session);
            let extra_work: ExtraWork = Box::new(move |now| lock(&kept).keep_alive(now));
            (extra_work, session)
        })?;
        let mut session = Self { session, message_timeout, client };
        session.open()?;
        Ok(session)
    }

    /// Opens a new session after an error has reported the end of the old one. Messages that were
    /// sent in the old session may or may not have been executed.
    ///
    /// # Errors
    /// See [`ClusterSessionError`]. If the driver's client has ended, create a new
    /// [`ClusterSession`] instead.
    pub fn reconnect(&mut self) -> Result<(), ClusterSessionError> {
        lock(&self.session).reconnect(os::clock::now());
        self.open()
    }

    fn open(&mut self) -> Result<(), ClusterSessionError> {
        // This loop ends: after the message timeout, a step returns an error.
        while !lock(&self.session).cluster().is_connected() {
            self.step()?;
        }
        Ok(())
    }

    /// Sends a message; waits while the cluster is slow or has no leader.
    ///
    /// # Errors
    /// The session has ended, the message is too long, or the cluster did not accept the message
    /// within the configured message timeout.
    pub fn send(&mut self, message: &[u8]) -> Result<(), ClusterSessionError> {
        self.offer_until_accepted(|session, now| session.offer(message, now))
    }

    /// Asks the cluster to take a snapshot, and waits up to `timeout` for the leader's answer;
    /// `None` if none arrived. The cluster's authenticator decides whether this client may ask.
    ///
    /// # Errors
    /// The session has ended, or the cluster did not accept the request within the configured
    /// message timeout.
    pub fn request_snapshot(
        &mut self,
        timeout: Nanos,
    ) -> Result<Option<SnapshotAnswer>, ClusterSessionError> {
        self.offer_until_accepted(KeptSession::request_snapshot)?;
        self.wait_for(timeout, KeptSession::take_snapshot_answer)
    }

    fn offer_until_accepted(
        &mut self,
        offer: impl Fn(&mut KeptSession, Now) -> Result<Result<(), OfferError>, SessionError>,
    ) -> Result<(), ClusterSessionError> {
        let started = os::clock::now();
        let mut now = started;
        loop {
            let cause = match offer(&mut lock(&self.session), now)? {
                Ok(()) => return Ok(()),
                Err(error @ OfferError::MessageTooLong { .. }) => {
                    return Err(ClusterSessionError::Message(error));
                }
                Err(cause) => cause,
            };
            self.step()?;
            now = os::clock::now();
            let waited = now.mono - started.mono;
            if waited > self.message_timeout {
                return Err(ClusterSessionError::SendTimeout { waited, cause });
            }
        }
    }

    /// Waits up to `timeout` for the next message of a service; `None` if none arrived.
    ///
    /// # Errors
    /// The session has ended.
    pub fn receive(&mut self, timeout: Nanos) -> Result<Option<Vec<u8>>, ClusterSessionError> {
        self.wait_for(timeout, KeptSession::take)
    }

    fn wait_for<T>(
        &mut self,
        timeout: Nanos,
        take: impl Fn(&mut KeptSession) -> Option<T>,
    ) -> Result<Option<T>, ClusterSessionError> {
        let deadline = os::clock::now().mono + timeout;
        loop {
            if let Some(value) = take(&mut lock(&self.session)) {
                return Ok(Some(value));
            }
            self.step()?;
            if os::clock::now().mono >= deadline {
                return Ok(take(&mut lock(&self.session)));
            }
        }
    }

    /// Runs one pass of the session, and sleeps if there was nothing to do.
    fn step(&mut self) -> Result<(), SessionError> {
        let done = lock(&self.session).do_work(os::clock::now())?;
        if done == 0 {
            os::thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }

    /// The longest message that [`ClusterSession::send`] accepts, in bytes; `None` while the
    /// cluster has no leader that takes messages.
    #[must_use]
    pub fn longest_message(&self) -> Option<usize> {
        lock(&self.session).cluster().longest_message()
    }

    /// See [`cluster_client::ClusterClient::log_identity`].
    #[must_use]
    pub fn log_identity(&self) -> Option<cluster_client::LogIdentity> {
        lock(&self.session).cluster().log_identity()
    }

    /// The session's id in the cluster; `None` while no session is open.
    #[must_use]
    pub fn session_id(&self) -> Option<i64> {
        lock(&self.session).cluster().session_id()
    }

    /// Member id of the leader; `None` if the client does not know the leader.
    #[must_use]
    pub fn leader_member_id(&self) -> Option<i32> {
        lock(&self.session).cluster().leader_member_id()
    }

    /// The current leadership term, as far as the client knows; `None` while no session is open. If
    /// the term has changed since a message was sent, that message or its answer may be lost.
    #[must_use]
    pub fn leadership_term_id(&self) -> Option<i64> {
        lock(&self.session).cluster().leadership_term_id()
    }

    /// Closes the session, and the client of the media driver.
    pub fn close(self) {
        lock(&self.session).close();
        let _ = self.client.close();
    }
}

/// Locks the session, even if a thread has panicked while it held the lock: the session is still
/// consistent then.
fn lock(session: &Mutex<KeptSession>) -> MutexGuard<'_, KeptSession> {
    session.lock().unwrap_or_else(PoisonError::into_inner)
}
