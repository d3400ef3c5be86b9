//! [`KeptSession`]: a session that stays open while its owner does other work.

use std::collections::VecDeque;

use runtime::{Nanos, Now, Work};
use wire::cluster::egress::AdminResponseCode;

use crate::client::ClusterClient;
use crate::config::Config;
use crate::egress::EgressEvent;
use crate::error::{OfferError, SessionError};

/// Maximum number of fragments read in one pass.
const FRAGMENT_LIMIT: usize = 10;
/// Once this many received bytes wait for the owner, the session is not polled any more, so that
/// the services of the cluster see back pressure.
const INBOX_LENGTH_MAX: usize = 1 << 20;
/// After this many keep-alive intervals without a pass (a call of `do_work`), the session counts as
/// lost.
///
/// The last keep-alive may have been sent one interval before the last pass, so the cluster may
/// have received nothing for nine intervals. By default, the cluster closes a session after ten.
const MISSED_INTERVALS_MAX: i64 = 8;
/// If the last pass was longer ago than this, [`KeptSession::offer`] first does a pass.
const PASS_INTERVAL: Nanos = Nanos::from_millis(1);

/// The leader's answer to a request for a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotAnswer {
    /// Whether the request was accepted. The snapshot itself may not be finished yet.
    pub code: AdminResponseCode,
    /// The reason, if it was refused.
    pub message: String,
}

/// A session, and the messages of services that its owner has not taken yet.
///
/// The owner offers and takes messages. Another thread calls [`KeptSession::keep_alive`] regularly.
/// That method does a pass (a call of `do_work`) only if the owner has not done one recently.
pub struct KeptSession {
    cluster: ClusterClient,
    /// Messages that the owner has not taken yet.
    inbox: VecDeque<Vec<u8>>,
    /// Total length in bytes of the messages in `inbox`.
    inbox_length: usize,
    /// Correlation id of the last request for a snapshot.
    snapshot_request: Option<i64>,
    /// The answer to that request, until the owner takes it.
    snapshot_answer: Option<SnapshotAnswer>,
    keep_alive_interval: Nanos,
    last_pass: Nanos,
    /// Set if the session counts as lost because no pass was done for too long.
    lost_error: Option<SessionError>,
}

impl KeptSession {
    /// Keeps the session of `cluster` open. `config` must be the one with which `cluster` was
    /// created.
    #[must_use]
    pub fn new(cluster: ClusterClient, config: &Config, now: Now) -> Self {
        Self {
            cluster,
            inbox: VecDeque::new(),
            inbox_length: 0,
            snapshot_request: None,
            snapshot_answer: None,
            keep_alive_interval: config.keep_alive_interval,
            last_pass: now.mono,
            lost_error: None,
        }
    }

    /// Sends a message. It is not acknowledged: see [`crate::ExactlyOnce`].
    ///
    /// # Errors
    /// The session has ended (outer error), or the message was not sent (inner error).
    pub fn offer(
        &mut self,
        message: &[u8],
        now: Now,
    ) -> Result<Result<(), OfferError>, SessionError> {
        if now.mono - self.last_pass > PASS_INTERVAL {
            self.do_work(now)?;
        }
        Ok(self.cluster.offer(message))
    }

    /// Asks the cluster to take a snapshot: see [`KeptSession::take_snapshot_answer`].
    ///
    /// # Errors
    /// As [`KeptSession::offer`].
    pub fn request_snapshot(&mut self, now: Now) -> Result<Result<(), OfferError>, SessionError> {
        self.do_work(now)?;
        self.snapshot_answer = None;
        Ok(self.cluster.request_snapshot().map(|id| self.snapshot_request = Some(id)))
    }

    /// Removes and returns the answer to the last request for a snapshot, if it has arrived.
    pub const fn take_snapshot_answer(&mut self) -> Option<SnapshotAnswer> {
        self.snapshot_answer.take()
    }

    /// One pass: keeps the session open, and receives messages for [`KeptSession::take`]. Returns
    /// the number of completed steps and received fragments; 0 if there was nothing to do.
    ///
    /// # Errors
    /// The session has ended. Further passes return an error too, until [`KeptSession::reconnect`].
    pub fn do_work(&mut self, now: Now) -> Result<usize, SessionError> {
        if let Some(error) = &self.lost_error {
            return Err(error.clone());
        }
        // If no pass was done for a long time, for example because the process was suspended, the
        // cluster may have closed the session. The cluster would then silently drop messages, so
        // the session is treated as lost.
        let since_last_pass = now.mono - self.last_pass;
        if since_last_pass.0 > MISSED_INTERVALS_MAX.saturating_mul(self.keep_alive_interval.0) {
            self.cluster.close();
            let detail = format!("no keep-alive was sent for {} ms", since_last_pass.as_millis());
            let error = SessionError::ClosedByCluster { detail };
            self.lost_error = Some(error.clone());
            return Err(error);
        }
        self.last_pass = now.mono;
        let work = self.cluster.do_work(now)?;
        // Without a leader the session is polled even if the inbox is full, to receive the message
        // in which the new leader announces itself.
        if self.inbox_length >= INBOX_LENGTH_MAX && self.cluster.is_connected() {
            return Ok(work.done);
        }
        let count = self.cluster.poll(FRAGMENT_LIMIT, now, |event| match event {
            EgressEvent::Message { payload, .. } => {
                self.inbox_length += payload.len();
                self.inbox.push_back(payload.to_vec());
            }
            EgressEvent::AdminResponse { correlation_id, code, message }
                if self.snapshot_request == Some(correlation_id) =>
            {
                let message = String::from_utf8_lossy(message).into_owned();
                self.snapshot_answer = Some(SnapshotAnswer { code, message });
            }
            EgressEvent::AdminResponse { .. } | EgressEvent::NewLeader { .. } => {}
        });
        Ok(work.done + count)
    }

    /// Does a pass if the last one was at least a quarter of the keep-alive interval ago. So the
    /// delay of a keep-alive is at most a quarter of the interval.
    pub fn keep_alive(&mut self, now: Now) -> Work {
        let due = self.last_pass + Nanos(self.keep_alive_interval.0 / 4);
        if now.mono < due || self.lost_error.is_some() {
            return Work::NONE.due(if self.lost_error.is_some() { Nanos::MAX } else { due });
        }
        // The owner gets the error from its next call.
        let done = self.do_work(now).unwrap_or(0);
        Work::done(done).due(now.mono + Nanos(self.keep_alive_interval.0 / 4))
    }

    /// Removes and returns the oldest message of a service; `None` if none waits.
    pub fn take(&mut self) -> Option<Vec<u8>> {
        let message = self.inbox.pop_front()?;
        self.inbox_length -= message.len();
        Some(message)
    }

    /// Replaces a session that has ended by a new one. Messages that were received before can still
    /// be taken.
    pub fn reconnect(&mut self, now: Now) {
        self.lost_error = None;
        self.last_pass = now.mono;
        self.cluster.reconnect(now);
    }

    /// The client of the cluster, for the state of the session.
    #[must_use]
    pub const fn cluster(&self) -> &ClusterClient {
        &self.cluster
    }

    /// Asks the cluster to close the session.
    pub fn close(&mut self) {
        self.cluster.close();
    }
}
