//! [`Subscription`]: owns the images of a stream and polls them in turn.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::mpsc::Receiver;

use wire::control::CorrelationId;
use wire::counters::{CounterId, CounterTypeId, LocalAddressKey, channel_status};
use wire::position::{SessionId, StreamId};
use wire::uri::ChannelUri;

use crate::awake::Awake;
use crate::fragment::{Action, Fragment};
use crate::handle::{ChannelStatus, Handle, Resource};
use crate::image::{Block, Image};
use crate::pending::Pending;
use crate::state::{ChangeFlag, ClosedFlag};

/// A subscription with at most this many images polls even the silent ones.
const ALL_POLLED_MAX: usize = 8;

/// Receives a stream from all its publishers. Only one thread at a time can use a subscription.
///
/// Each poll first adds new images and removes closed ones, without a lock.
/// [`Subscription::poll_image_events`] reports these changes. Dropping the subscription closes it.
pub struct Subscription {
    setup: SubscriptionSetup,
    images: Vec<ImageEntry>,
    /// Closed images whose `Unavailable` event was not reported yet.
    closed_images: Vec<Image>,
    /// Index of the image that the next poll begins with. It changes with each poll, so that a busy
    /// image does not block the others.
    next: usize,
    /// Takes the place of `next` once. It is no index, because images may come and go until then.
    named_first: Option<CorrelationId>,
    awake: Option<Box<Awake>>,
    /// Whether the images or their order may have changed since `awake` was set.
    is_awake_stale: bool,
    /// Whether an `Available` event may be due.
    has_unannounced: bool,
}

struct ImageEntry {
    image: Image,
    /// Whether the `Available` event was reported.
    is_announced: bool,
}

/// The fields of a subscription that the conductor provides.
pub(crate) struct SubscriptionSetup {
    pub(crate) handle: Handle,
    pub(crate) registration_id: CorrelationId,
    pub(crate) channel: String,
    pub(crate) stream_id: StreamId,
    pub(crate) channel_status_id: CounterId,
    pub(crate) closed: ClosedFlag,
    pub(crate) changes: ChangeFlag,
    /// New images from the conductor.
    pub(crate) inbox: Receiver<Image>,
}

/// A change of a subscription's images.
pub enum ImageEvent<'a> {
    /// The image is new and can be polled.
    Available(&'a mut Image),
    /// The image is closed. Its final state can be read.
    Unavailable(&'a mut Image),
}

impl Subscription {
    pub(crate) const fn new(setup: SubscriptionSetup) -> Self {
        Self {
            setup,
            images: Vec::new(),
            closed_images: Vec::new(),
            next: 0,
            named_first: None,
            awake: None,
            is_awake_stale: false,
            has_unannounced: false,
        }
    }

    /// Passes at most `limit` fragments in total to the handler, image by image. Returns how many.
    ///
    /// The position of each image is stored after its fragments have been handled.
    pub fn poll(&mut self, limit: usize, mut on_fragment: impl FnMut(Fragment<'_>)) -> usize {
        poll_images(self, limit, |image, limit| image.poll(limit, &mut on_fragment))
    }

    /// Like [`Subscription::poll`], with a handler that returns how to continue; see [`Action`].
    pub fn controlled_poll(
        &mut self,
        limit: usize,
        mut on_fragment: impl FnMut(Fragment<'_>) -> Action,
    ) -> usize {
        poll_images(self, limit, |image, limit| image.controlled_poll(limit, &mut on_fragment))
    }

    /// Passes one block of each image to the handler: see [`Image::block_poll`]. Returns the total
    /// length.
    pub fn block_poll(&mut self, length_max: usize, mut on_block: impl FnMut(Block<'_>)) -> usize {
        self.update();
        self.images_mut().map(|image| image.block_poll(length_max, &mut on_block)).sum()
    }

    /// Adds new images and removes closed ones, without polling.
    #[inline]
    pub fn update(&mut self) {
        if self.setup.changes.take() {
            self.update_images();
        }
    }

    #[cold]
    fn update_images(&mut self) {
        (self.is_awake_stale, self.has_unannounced) = (true, true);
        while let Ok(image) = self.setup.inbox.try_recv() {
            self.images.push(ImageEntry { image, is_announced: false });
        }
        if self.images.iter().any(|entry| entry.image.is_closed()) {
            self.remove_closed();
        }
    }

    fn remove_closed(&mut self) {
        let mut index = 0;
        while let Some(entry) = self.images.get(index) {
            if !entry.image.is_closed() {
                index += 1;
                continue;
            }
            let entry = self.images.remove(index);
            if entry.is_announced {
                self.closed_images.push(entry.image);
            }
        }
    }

    /// Reports images that were added or closed since the last call. Returns how many. Each image
    /// gets one `Available` and one `Unavailable` event, or none if it was added and closed between
    /// two calls.
    pub fn poll_image_events(&mut self, mut on_event: impl FnMut(ImageEvent<'_>)) -> usize {
        self.update();
        let mut count = self.closed_images.len();
        for mut image in self.closed_images.drain(..) {
            on_event(ImageEvent::Unavailable(&mut image));
        }
        if !std::mem::take(&mut self.has_unannounced) {
            return count;
        }
        self.is_awake_stale = true;
        for entry in self.images.iter_mut().filter(|entry| !entry.is_announced) {
            entry.is_announced = true;
            count += 1;
            on_event(ImageEvent::Available(&mut entry.image));
        }
        count
    }

    /// The images, oldest first, as of the last poll or [`Subscription::update`].
    pub fn images(&self) -> impl ExactSizeIterator<Item = &Image> {
        self.images.iter().map(|entry| &entry.image)
    }

    /// Like [`Subscription::images`], to poll the images one by one.
    pub fn images_mut(&mut self) -> impl ExactSizeIterator<Item = &mut Image> {
        self.is_awake_stale = true;
        self.images.iter_mut().map(|entry| &mut entry.image)
    }

    /// Number of images, as of the last poll or [`Subscription::update`].
    #[must_use]
    pub fn image_count(&self) -> usize {
        self.images.len()
    }

    /// The image with this session id; the newest one if there are several.
    pub fn image_by_session(&mut self, session_id: SessionId) -> Option<&mut Image> {
        self.update();
        self.images_mut().filter(|image| image.session_id() == session_id).last()
    }

    /// Removes an image from the subscription, so that the caller can poll it separately, for
    /// example on another thread. The image still closes when its publisher or this subscription
    /// closes, but [`Subscription::poll_image_events`] does not report that.
    pub fn take_image(&mut self, correlation_id: CorrelationId) -> Option<Image> {
        self.update();
        let has_id = |entry: &ImageEntry| entry.image.correlation_id() == correlation_id;
        let index = self.images.iter().position(has_id)?;
        self.is_awake_stale = true;
        Some(self.images.remove(index).image)
    }

    /// Whether one of the images is open. A new image is included only after the next poll or
    /// [`Subscription::update`].
    #[must_use]
    pub fn is_connected(&self) -> bool {
        self.images().any(|image| !image.is_closed())
    }

    /// Whether the subscription was closed or its client has ended.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.setup.closed.is_set()
    }

    /// The channel as given in the request.
    #[must_use]
    pub fn channel(&self) -> &str {
        &self.setup.channel
    }

    /// The stream id.
    #[must_use]
    pub const fn stream_id(&self) -> StreamId {
        self.setup.stream_id
    }

    /// The id of the request that added the subscription.
    #[must_use]
    pub const fn registration_id(&self) -> CorrelationId {
        self.setup.registration_id
    }

    /// The status counter of the channel; [`CounterId::NONE`] for IPC and spies.
    #[must_use]
    pub const fn channel_status_id(&self) -> CounterId {
        self.setup.channel_status_id
    }

    /// Status of the channel's socket.
    #[must_use]
    pub fn channel_status(&self) -> ChannelStatus {
        self.setup.handle.channel_status(self.setup.channel_status_id)
    }

    /// The addresses of the channel's sockets, as `ip:port`; empty until the sockets are open.
    /// Allocates.
    #[must_use]
    pub fn local_addresses(&self) -> Vec<String> {
        local_addresses(&self.setup.handle, self.setup.channel_status_id)
    }

    /// The address of the channel's first socket, as `ip:port`; `None` until the socket is open.
    /// For a channel with `endpoint=host:0`, it contains the port that the system chose.
    #[must_use]
    pub fn resolved_endpoint(&self) -> Option<String> {
        self.local_addresses().into_iter().next()
    }

    /// The channel on which publishers reach this subscription: usually its own channel. If this
    /// channel has `endpoint=host:0`, the address of the socket replaces the endpoint. If the
    /// socket is bound to all addresses, only the port is replaced.
    ///
    /// `None` if the address of the socket is needed and not known yet, or if the channel is
    /// invalid.
    #[must_use]
    pub fn resolved_channel(&self) -> Option<String> {
        let mut uri = ChannelUri::parse(&self.setup.channel).ok()?;
        let host = uri.value("endpoint").and_then(|text| text.strip_suffix(":0"));
        let Some(host) = host.map(str::to_string) else {
            return Some(self.setup.channel.clone());
        };
        let resolved = self.resolved_endpoint()?;
        let address = resolved.parse::<SocketAddr>().ok();
        let endpoint = match address.filter(|address| address.ip().is_unspecified()) {
            Some(address) => format!("{host}:{}", address.port()),
            None => resolved,
        };
        uri.set("endpoint", endpoint);
        Some(uri.to_string())
    }

    /// Adds a destination. The subscription's own channel must have `control-mode=manual`.
    pub fn add_destination(&self, channel: &str) -> Pending<()> {
        self.setup.handle.add_receive_destination(self.setup.registration_id, channel)
    }

    /// Removes a destination by its channel.
    pub fn remove_destination(&self, channel: &str) -> Pending<()> {
        self.setup.handle.remove_receive_destination(self.setup.registration_id, channel)
    }

    /// Closes the subscription and its images, as dropping does.
    pub fn close(self) {
        drop(self);
    }
}

/// Calls `poll` for one image after the other until `limit` fragments were read. The second
/// argument of `poll` is the number of fragments that it may still read.
#[inline]
pub fn poll_images(
    subscription: &mut Subscription,
    limit: usize,
    mut poll: impl FnMut(&mut Image, usize) -> usize,
) -> usize {
    subscription.update();
    let named = subscription.named_first.take();
    let named = named
        .and_then(|id| subscription.images.iter().position(|it| it.image.correlation_id() == id));
    if subscription.images.len() > ALL_POLLED_MAX {
        if std::mem::take(&mut subscription.is_awake_stale) {
            subscription.awake = Awake::new(
                subscription.images.iter().map(|it| &it.image),
                subscription.awake.take(),
            );
        }
        if let Some(awake) = &mut subscription.awake {
            named.into_iter().for_each(|index| awake.begin_next_poll_at(index));
            return awake.poll((&mut subscription.images, |entry| &mut entry.image), limit, poll);
        }
    }
    let first = named.unwrap_or(if subscription.next < subscription.images.len() {
        subscription.next
    } else {
        0
    });
    subscription.next = first + 1;
    let mut done = 0;
    let (before, after) = subscription.images.split_at_mut(first);
    for entry in after.iter_mut().chain(before) {
        if done >= limit {
            break;
        }
        done += poll(&mut entry.image, limit - done);
    }
    done
}

/// Lets the next poll begin with the image that has this correlation id.
pub fn begin_next_poll_at(subscription: &mut Subscription, image: CorrelationId) {
    subscription.named_first = Some(image);
}

impl Drop for Subscription {
    fn drop(&mut self) {
        if self.setup.closed.set() {
            let id = self.setup.registration_id;
            self.setup.handle.remove(id, Resource::Subscription, false);
        }
    }
}

/// Addresses of a channel's open sockets, as `ip:port`, in the order of their counters' ids.
pub(crate) fn local_addresses(handle: &Handle, channel_status_id: CounterId) -> Vec<String> {
    if handle.channel_status(channel_status_id) != ChannelStatus::Active
        || channel_status_id == CounterId::NONE
    {
        return Vec::new();
    }
    let mut addresses = BTreeSet::new();
    let cnc = &handle.shared().cnc;
    cnc.for_each_counter(CounterTypeId::LOCAL_ADDRESS, |id, key| {
        if let Some(key) = LocalAddressKey::decode(key)
            && key.channel_status_id == channel_status_id.0
            && cnc.counter_value(id) == Some(channel_status::ACTIVE)
        {
            addresses.insert((id, key.address.to_string()));
        }
    });
    addresses.into_iter().map(|(_, address)| address).collect()
}
