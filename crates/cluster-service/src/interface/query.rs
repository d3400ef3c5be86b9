//! What a service gets and returns in [`ClusteredService::query`](crate::ClusteredService::query).

use cluster_client::FeedPlace;
use wire::position::Position;

/// A client's request to read the state of the service.
#[derive(Clone, Copy, Debug)]
pub struct Query<'a> {
    pub(crate) message: &'a [u8],
    pub(crate) principal: &'a [u8],
    pub(crate) position: Position,
    pub(crate) time: i64,
    pub(crate) arrival_ms: i64,
    pub(crate) feed_place: FeedPlace,
    pub(crate) is_operator: bool,
}

impl<'a> Query<'a> {
    /// Creates a query for a test. Its principal is empty, and its position and time are 0.
    #[must_use]
    pub const fn new(message: &'a [u8]) -> Self {
        Self {
            message,
            principal: &[],
            position: Position(0),
            time: 0,
            arrival_ms: 0,
            feed_place: FeedPlace::OLDEST,
            is_operator: false,
        }
    }

    /// The same query from a client with this principal.
    #[must_use]
    pub const fn with_principal(self, principal: &'a [u8]) -> Self {
        Self { principal, ..self }
    }

    /// The bytes that the client sent.
    #[must_use]
    pub const fn message(&self) -> &'a [u8] {
        self.message
    }

    /// The identity that the cluster's authenticator gave to the client.
    #[must_use]
    pub const fn principal(&self) -> &'a [u8] {
        self.principal
    }

    /// The log position after the last event that the service has executed.
    #[must_use]
    pub const fn position(&self) -> Position {
        self.position
    }

    /// The cluster time of the last event that the service has executed.
    #[must_use]
    pub const fn time(&self) -> i64 {
        self.time
    }

    /// When the query has arrived by the cluster's clock, in milliseconds since 1970. Unlike
    /// [`Query::time`], it also advances while the log is idle.
    #[must_use]
    pub const fn arrival_ms(&self) -> i64 {
        self.arrival_ms
    }

    /// The place after the last event that the service has emitted.
    #[must_use]
    pub const fn feed_place(&self) -> FeedPlace {
        self.feed_place
    }
}

/// Why a service does not answer a query.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum QueryError {
    /// The service does not implement queries. The client then tries the other members, which may
    /// run a newer version of the service.
    #[error("the service answers no queries")]
    Unsupported,
    /// The query is invalid or not allowed. The client gets this reason, and does not try again.
    #[error("{0}")]
    Refused(String),
}

impl QueryError {
    pub(crate) const PANICKED: &str = "the service panicked: see its error log";

    pub(crate) fn describe_too_long(length: usize, max: usize) -> String {
        format!("answer of {length} bytes exceeds the limit of {max}")
    }
}

/// The same query at this time and place, for a test.
#[must_use]
pub const fn at(query: Query<'_>, arrival_ms: i64, feed_place: FeedPlace) -> Query<'_> {
    Query { arrival_ms, feed_place, ..query }
}

/// Whether the client's key has the role `operator`.
#[must_use]
pub const fn is_of_operator(query: &Query<'_>) -> bool {
    query.is_operator
}

/// Whether the reason of a refusal is a failure of the service, and no fault of the query.
/// Only the text tells that, because earlier clients know no further status.
#[must_use]
pub fn is_failure(reason: &str) -> bool {
    let mut numbers = reason.split(' ').filter_map(|word| word.parse().ok());
    let lengths = numbers.next().zip(numbers.next());
    [QueryError::PANICKED, wire::cluster::query::load::FATAL].contains(&reason)
        || lengths.is_some_and(|(length, max)| reason == QueryError::describe_too_long(length, max))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_panic_and_too_long_an_answer_are_failures_of_the_service() {
        assert!(is_failure(QueryError::PANICKED));
        assert!(is_failure(&QueryError::describe_too_long(9, 8)));
        assert!(!is_failure("order 9 exceeds the limit of 8"));
    }
}
