//! The methods of a connection for the feed of events, and for the copy with which a late
//! consumer begins.

use cluster_client::{FeedError, FeedEvent, FeedPlace, TableCopy};

use super::{ClusterConnection, ConnectionError};

impl ClusterConnection {
    /// Returns the next events of the service after `place`, and moves `place` past them
    /// (docs/services/feed.md). If there are none, waits for up to 150 ms, and may return none.
    ///
    /// # Errors
    /// [`ConnectionError::Feed`], or as [`ClusterConnection::query`]. `place` has not changed.
    pub fn read_feed(&self, place: &mut FeedPlace) -> Result<Vec<FeedEvent>, ConnectionError> {
        Ok(place.advance(&self.query(&place.query())?)?)
    }

    /// Like [`ClusterConnection::read_feed`]. If the future is dropped, nothing is lost.
    ///
    /// # Errors
    /// The same, but this method never times out.
    pub async fn read_feed_async(
        &self,
        place: &mut FeedPlace,
    ) -> Result<Vec<FeedEvent>, ConnectionError> {
        Ok(place.advance(&self.query_async(&place.query()).await?)?)
    }

    /// Returns the next rows of a copy of tables, or `None` once all are read. Each row is a JSON
    /// object with the fields `table`, `key` and `value`.
    ///
    /// # Errors
    /// After [`FeedError::CopyLost`], begin a new copy. After an error of
    /// [`ClusterConnection::query`], `copy` has not changed.
    pub fn read_copy(&self, copy: &mut TableCopy) -> Result<Option<Vec<String>>, ConnectionError> {
        let Some(query) = copy.query() else { return Ok(None) };
        Ok(Some(copy.advance(&self.query(query).map_err(lost_if_unknown)?)?))
    }

    /// Like [`ClusterConnection::read_copy`]. If the future is dropped, nothing is lost.
    ///
    /// # Errors
    /// The same, but this method never times out.
    pub async fn read_copy_async(
        &self,
        copy: &mut TableCopy,
    ) -> Result<Option<Vec<String>>, ConnectionError> {
        let Some(query) = copy.query() else { return Ok(None) };
        let answer = self.query_async(query).await.map_err(lost_if_unknown)?;
        Ok(Some(copy.advance(&answer)?))
    }
}

/// Only one member has a copy. The others call its queries unsupported, so that those go on to it.
fn lost_if_unknown(error: ConnectionError) -> ConnectionError {
    match error {
        ConnectionError::QueriesUnsupported => FeedError::CopyLost.into(),
        error => error,
    }
}
