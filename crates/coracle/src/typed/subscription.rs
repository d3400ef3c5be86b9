//! [`Subscription`]: pushed events with the type of their service.

use std::collections::VecDeque;
use std::fmt;
use std::marker::PhantomData;
use std::pin::pin;
use std::time::Duration;

use connection::block_on;
use typed::Events;

use super::client::{ClientError, Result};
use crate::{FeedEvent, FeedPlace, FeedSubscription};

/// The events of some topics of the service `S`: see [`FeedSubscription`].
pub struct Subscription<S> {
    bytes: FeedSubscription,
    /// What has arrived from an event of another type on, and the place before that.
    undecoded: VecDeque<FeedEvent>,
    place: FeedPlace,
    service: PhantomData<fn() -> S>,
}

impl<S: Events> Subscription<S> {
    /// See [`FeedSubscription::next`]. An event of another type is the error of all further calls.
    pub fn next(&mut self, timeout: Duration) -> Result<Vec<FeedEvent<S::Event>>> {
        block_on(pin!(self.next_async()), timeout).unwrap_or_else(|| Ok(Vec::new()))
    }

    /// Like [`Subscription::next`]. If the future is dropped, nothing is lost.
    pub async fn next_async(&mut self) -> Result<Vec<FeedEvent<S::Event>>> {
        if self.undecoded.is_empty() {
            self.place = self.bytes.place();
            self.undecoded = self.bytes.next_async().await?.into();
        }
        let mut events = Vec::with_capacity(self.undecoded.len());
        while let Some(event) = self.undecoded.pop_front() {
            match typed::decode_event::<S>(&event.payload).map_err(ClientError::Decode) {
                Ok(payload) => {
                    self.place = event.place;
                    events.push(cluster_client::event_with(event, payload));
                }
                Err(error) => {
                    self.undecoded.push_front(event);
                    return if events.is_empty() { Err(error) } else { Ok(events) };
                }
            }
        }
        Ok(events)
    }

    /// See [`FeedSubscription::place`].
    #[must_use]
    pub fn place(&self) -> FeedPlace {
        if self.undecoded.is_empty() { self.bytes.place() } else { self.place }
    }

    /// See [`FeedSubscription::filled_count`].
    #[must_use]
    pub const fn filled_count(&self) -> u64 {
        self.bytes.filled_count()
    }
}

impl<S> From<FeedSubscription> for Subscription<S> {
    fn from(bytes: FeedSubscription) -> Self {
        Self { place: bytes.place(), bytes, undecoded: VecDeque::new(), service: PhantomData }
    }
}

impl<S> fmt::Debug for Subscription<S> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.bytes.fmt(formatter)
    }
}
