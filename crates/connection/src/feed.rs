//! The methods of a connection for the feed of events.

use cluster_client::{FeedEvent, FeedPlace};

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
}
