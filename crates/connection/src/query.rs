//! The methods of a connection for queries: reads that do not go through the log.

mod listeners;
mod table;
mod worker;

use std::fmt;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

pub(crate) use listeners::Listeners;
pub(crate) use table::{QueryResult, QueryTable};
pub(crate) use worker::QueryWorker;

use super::mailbox::Mailbox;
use super::{ClusterConnection, ConnectionError, block_on, block_on_call};

impl ClusterConnection {
    /// Reads the state of the service with its method `ClusteredService::query`, without a message
    /// in the log. The read is linearizable: if any client got the answer to a message before this
    /// call, the query sees the effect of that message. A follower answers the query if possible.
    /// If a member fails, the query goes to another member.
    ///
    /// # Errors
    /// The service refused the query or does not support queries, the query exceeds 120 KiB, its
    /// answer is longer than other answers may be, no member answered in time, or the connection
    /// has ended. It is always safe to repeat a query.
    pub fn query(&self, query: &[u8]) -> Result<Vec<u8>, ConnectionError> {
        let answer = block_on_call(self, pin!(self.query_async(query)), self.timeout);
        answer.unwrap_or_else(|| Err(query_timeout_error(self, self.timeout)))
    }

    /// Like [`ClusterConnection::query`]. Dropping the future cancels the query.
    ///
    /// # Errors
    /// The same errors as [`ClusterConnection::query`], but this method never times out.
    pub async fn query_async(&self, query: &[u8]) -> Result<Vec<u8>, ConnectionError> {
        self.start_query(query)?.await
    }

    /// Sends a query, and returns without waiting. Up to 4096 queries are sent at a time; further
    /// ones wait in memory until they are sent or dropped.
    ///
    /// # Errors
    /// The query exceeds 120 KiB, or the connection has ended.
    pub fn start_query(&self, query: &[u8]) -> Result<PendingQuery, ConnectionError> {
        let (id, is_first_unsent) = self.mailbox.queries.insert(query)?;
        // Wakes the worker only for the first unsent query, so that a batch costs one system call.
        if is_first_unsent {
            self.mailbox.wake_worker();
        }
        Ok(PendingQuery { mailbox: Arc::clone(&self.mailbox), id, timeout: self.timeout })
    }
}

/// A query that was started. To get its answer, await this value or call [`PendingQuery::wait`].
#[must_use = "dropping it cancels the query"]
pub struct PendingQuery {
    mailbox: Arc<Mailbox>,
    id: u64,
    timeout: Duration,
}

impl PendingQuery {
    /// Blocks until the answer has arrived. After a timeout, call it again to wait longer.
    ///
    /// # Errors
    /// As [`ClusterConnection::query`].
    pub fn wait(&mut self) -> Result<Vec<u8>, ConnectionError> {
        let timeout = self.timeout;
        let answer = block_on(Pin::new(&mut *self), timeout);
        answer.unwrap_or_else(|| Err(self.mailbox.queries.timeout_error(timeout)))
    }
}

impl Future for PendingQuery {
    type Output = Result<Vec<u8>, ConnectionError>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        self.mailbox.queries.poll(self.id, context.waker())
    }
}

impl Drop for PendingQuery {
    fn drop(&mut self) {
        self.mailbox.queries.remove(self.id);
    }
}

impl fmt::Debug for PendingQuery {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("PendingQuery").finish_non_exhaustive()
    }
}

/// The error of a query that has had no answer for so long.
#[must_use]
pub fn query_timeout_error(connection: &ClusterConnection, waited: Duration) -> ConnectionError {
    connection.mailbox.queries.timeout_error(waited)
}
