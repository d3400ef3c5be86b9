//! What the libraries for C, Java and Python share.

use std::mem;

use super::{
    ClusterConnection, ConnectOptions, ConnectionError, FeedError, ReportError, SubscribeOptions,
};

/// A value that holds on to a connection. A forked child neither uses nor drops it, because the
/// connection's thread may have held a lock at the fork.
pub struct OfProcess<T> {
    /// `None` only while it is dropped.
    value: Option<T>,
    process_id: u32,
}

impl<T> OfProcess<T> {
    /// Binds `value` to this process.
    pub fn new(value: T) -> Self {
        Self { value: Some(value), process_id: os::process::id() }
    }

    /// The value.
    ///
    /// # Errors
    /// This is a forked child.
    pub fn get(&mut self) -> Result<&mut T, ConnectionError> {
        self.value.as_mut().filter(|_| os::process::id() == self.process_id).ok_or_else(forked)
    }
}

impl<T> Drop for OfProcess<T> {
    fn drop(&mut self) {
        if os::process::id() != self.process_id {
            mem::forget(self.value.take());
        }
    }
}

/// Returns `connection`.
///
/// # Errors
/// This is a forked child, which lacks the connection's thread.
pub fn check_process(
    connection: &ClusterConnection,
) -> Result<&ClusterConnection, ConnectionError> {
    let is_own = connection.worker.as_ref().is_none_or(|worker| worker.is_in_this_process());
    is_own.then_some(connection).ok_or_else(forked)
}

fn forked() -> ConnectionError {
    let text = "the connection belongs to the parent process: connect again after a fork";
    ConnectionError::Failed(text.to_string())
}

/// Reads entries such as `timeout=5s`.
///
/// # Errors
/// As [`ConnectOptions::set`].
pub fn connect_options(entries: &[impl AsRef<str>]) -> Result<ConnectOptions, ConnectionError> {
    entries.iter().map(AsRef::as_ref).try_fold(ConnectOptions::new(), |options, entry| {
        let invalid = || ConnectionError::InvalidArgument(format!("{entry}: expected name=value"));
        let (name, value) = entry.split_once('=').ok_or_else(invalid)?;
        options.set(name, value)
    })
}

/// For a library that acknowledges reports itself: whether the user has asked for that.
#[must_use]
pub const fn acknowledges_automatically(options: &ConnectOptions) -> bool {
    options.auto_acknowledge
}

/// Without `topics`, the subscription has all events.
///
/// # Errors
/// `after` is no place.
pub fn subscribe_options(
    topics: Option<&[impl AsRef<str>]>,
    after: &str,
    multicast: Option<&str>,
) -> Result<SubscribeOptions, ConnectionError> {
    let options = topics.map_or_else(SubscribeOptions::all, SubscribeOptions::topics);
    Ok(multicast.into_iter().fold(options.after(after.parse()?), SubscribeOptions::multicast))
}

/// The name of the exception in Java and Python, and of the result code in C. `None` for an error
/// that a program cannot tell from others.
#[must_use]
pub const fn error_name(error: &ConnectionError) -> Option<&'static str> {
    Some(match error {
        ConnectionError::InvalidArgument(_)
        | ConnectionError::RequestWithoutNumbers
        | ConnectionError::Feed(FeedError::InvalidPlace(_)) => "InvalidArgument",
        ConnectionError::ConnectTimeout { .. } => "ConnectTimeout",
        ConnectionError::Rejected { .. } => "Rejected",
        ConnectionError::ServiceNotNumbered { .. } => "ServiceNotNumbered",
        ConnectionError::MessageTooLong { .. } => "MessageTooLong",
        ConnectionError::AnswerTooLong { .. } => "AnswerTooLong",
        ConnectionError::SendTimeout { .. } => "SendTimeout",
        ConnectionError::AnswerTimeout { .. } => "AnswerTimeout",
        ConnectionError::Forgotten => "Forgotten",
        ConnectionError::Disconnected => "Disconnected",
        ConnectionError::Closed => "Closed",
        ConnectionError::QueriesUnsupported => "QueriesUnsupported",
        ConnectionError::QueryRefused { .. } | ConnectionError::Feed(FeedError::NoTables) => {
            "QueryRefused"
        }
        ConnectionError::QueryTimeout { .. } => "QueryTimeout",
        ConnectionError::Feed(FeedError::CopyLost) => "CopyLost",
        ConnectionError::Feed(FeedError::TooLate { .. }) => "TooLate",
        ConnectionError::Feed(FeedError::OtherHistory { .. })
        | ConnectionError::Reports(ReportError::UnknownNumber { .. }) => "OtherHistory",
        _ => return None,
    })
}
