//! [`Stream`]: a subscription, and the image of one publisher.

use client::{AddError, Handle, Image, Pending, Subscription};
use wire::position::{SessionId, StreamId};

pub(super) struct Stream {
    subscription: SubscriptionState,
    /// The image is taken out of the subscription, because a subscription drops closed images. The
    /// final position must stay readable after the image has closed.
    image: Option<Image>,
}

enum SubscriptionState {
    Adding(Pending<Subscription>),
    Open(Subscription),
}

impl Stream {
    pub(super) fn add(handle: &Handle, channel: &str, stream_id: StreamId) -> Self {
        let pending = handle.add_subscription(channel, stream_id);
        Self { subscription: SubscriptionState::Adding(pending), image: None }
    }

    /// The subscription, once the driver has added it.
    pub(super) fn subscription(&mut self) -> Result<Option<&mut Subscription>, AddError> {
        if let SubscriptionState::Adding(pending) = &mut self.subscription
            && let Some(subscription) = pending.poll()?
        {
            self.subscription = SubscriptionState::Open(subscription);
        }
        match &mut self.subscription {
            SubscriptionState::Adding(_) => Ok(None),
            SubscriptionState::Open(subscription) => Ok(Some(subscription)),
        }
    }

    /// The image of the publisher with this session id. If no session id is given, the first
    /// publisher is chosen. Returns `None` until the publisher is connected.
    pub(super) fn poll_image(
        &mut self,
        session_id: Option<SessionId>,
    ) -> Result<Option<&mut Image>, AddError> {
        if self.image.is_none()
            && let Some(subscription) = self.subscription()?
        {
            subscription.update();
            let has_id = |image: &&Image| session_id.is_none_or(|id| image.session_id() == id);
            let id = subscription.images().find(has_id).map(Image::correlation_id);
            self.image = id.and_then(|id| subscription.take_image(id));
        }
        Ok(self.image.as_mut())
    }
}
