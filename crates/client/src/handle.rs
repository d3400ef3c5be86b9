//! [`Handle`]: sends requests to a client from any thread. Most requests return a [`Pending`],
//! which later has the answer.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::Sender;

use memory::counters::CountersReader;
use wire::control::Request as DriverRequest;
use wire::control::{CHANNEL_LENGTH_MAX, ClientId, Command, CorrelationId, REASON_LENGTH_MAX};
use wire::counters::{CounterId, CounterTypeId, KEY_LENGTH_MAX, LABEL_LENGTH_MAX};
use wire::position::{Position, SessionId, StreamId};

use crate::cnc::Cnc;
use crate::counter::Counter;
use crate::elastic::channel_for_driver;
use crate::error::{AddError, ClientError};
use crate::exclusive_publication::ExclusivePublication;
use crate::pending::{Pending, Reply};
use crate::publication::Publication;
use crate::subscription::Subscription;

/// Sends requests to a client from any thread. Cheap to clone.
///
/// [`Client::do_work`](crate::Client::do_work) sends the requests to the driver. A `Client`
/// dereferences to its own handle.
#[derive(Clone)]
pub struct Handle {
    shared: Arc<Shared>,
}

pub(crate) struct Shared {
    pub(crate) cnc: Cnc,
    pub(crate) client_id: ClientId,
    pub(crate) is_closed: AtomicBool,
    seed: u64,
    inbox: Sender<Request>,
}

/// A request to the client's conductor.
pub(crate) enum Request {
    /// Send a command that the driver will answer.
    Send(TrackedCommand),
    /// Close a resource and notify the driver. With `revoke`, the driver also revokes the stream of
    /// a publication.
    Remove { registration_id: CorrelationId, resource: Resource, revoke: bool },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Resource {
    Publication,
    Subscription,
    Counter,
}

/// An encoded command for the driver's ring buffer.
pub(crate) struct EncodedCommand {
    pub(crate) type_id: i32,
    pub(crate) body: Vec<u8>,
}

/// A command, and the state that is needed to handle its answer.
pub(crate) struct TrackedCommand {
    pub(crate) id: CorrelationId,
    pub(crate) message: EncodedCommand,
    pub(crate) expected: ExpectedAnswer,
}

/// A request that waits for its answer: parameters of the request, and `reply`, which passes the
/// answer to the caller's [`Pending`].
pub(crate) enum ExpectedAnswer {
    Publication {
        channel: String,
        stream_id: StreamId,
        reply: Reply<Publication>,
    },
    ExclusivePublication {
        channel: String,
        stream_id: StreamId,
        reply: Reply<ExclusivePublication>,
    },
    Subscription {
        channel: String,
        stream_id: StreamId,
        reply: Reply<Subscription>,
    },
    Counter {
        type_id: CounterTypeId,
        reply: Reply<Counter>,
    },
    StaticCounter {
        type_id: CounterTypeId,
        registration_id: CorrelationId,
        reply: Reply<Counter>,
    },
    SessionId {
        stream_id: StreamId,
        reply: Reply<SessionId>,
    },
    Success {
        request: String,
        reply: Reply<()>,
    },
}

impl EncodedCommand {
    pub(crate) fn new(command: &Command<'_>) -> Self {
        let mut body = vec![0; command.encoded_length()];
        let length = command.encode(&mut body).expect("the body has the encoded length");
        body.truncate(length);
        Self { type_id: command.type_id(), body }
    }
}

impl ExpectedAnswer {
    /// Describes the request for error messages.
    pub(crate) fn describe(&self) -> String {
        match self {
            Self::Publication { channel, stream_id, .. } => {
                format!("add publication {channel} stream {}", stream_id.0)
            }
            Self::ExclusivePublication { channel, stream_id, .. } => {
                format!("add exclusive publication {channel} stream {}", stream_id.0)
            }
            Self::Subscription { channel, stream_id, .. } => {
                format!("add subscription {channel} stream {}", stream_id.0)
            }
            Self::Counter { type_id, .. } => format!("add counter of type {}", type_id.0),
            Self::StaticCounter { type_id, registration_id, .. } => {
                format!("add static counter {} of type {}", registration_id.0, type_id.0)
            }
            Self::SessionId { stream_id, .. } => {
                format!("next session id of stream {}", stream_id.0)
            }
            Self::Success { request, .. } => request.clone(),
        }
    }

    /// Answers the request with an error, unless the [`Pending`] of the request was dropped.
    pub(crate) fn fail(self, error: AddError) {
        match self {
            Self::Publication { reply, .. } => drop(reply.send(Err(error))),
            Self::ExclusivePublication { reply, .. } => drop(reply.send(Err(error))),
            Self::Subscription { reply, .. } => drop(reply.send(Err(error))),
            Self::Counter { reply, .. } | Self::StaticCounter { reply, .. } => {
                drop(reply.send(Err(error)));
            }
            Self::SessionId { reply, .. } => drop(reply.send(Err(error))),
            Self::Success { reply, .. } => drop(reply.send(Err(error))),
        }
    }

    /// The kind of resource that the driver creates for the request. If the driver creates it after
    /// the request has timed out, the client has to remove it. `None` for static counters, which
    /// are never removed, and for requests that create no resource.
    pub(crate) const fn resource(&self) -> Option<Resource> {
        match self {
            Self::Publication { .. } | Self::ExclusivePublication { .. } => {
                Some(Resource::Publication)
            }
            Self::Subscription { .. } => Some(Resource::Subscription),
            Self::Counter { .. } => Some(Resource::Counter),
            Self::StaticCounter { .. } | Self::SessionId { .. } | Self::Success { .. } => None,
        }
    }
}

impl Handle {
    pub(crate) fn new(cnc: Cnc, client_id: ClientId, seed: u64, inbox: Sender<Request>) -> Self {
        let is_closed = AtomicBool::new(false);
        Self { shared: Arc::new(Shared { cnc, client_id, is_closed, seed, inbox }) }
    }

    pub(crate) fn shared(&self) -> &Shared {
        &self.shared
    }

    /// The client's id. It is also the owner id of the client's counters, and the key of its
    /// heartbeat counter.
    #[must_use]
    pub fn client_id(&self) -> ClientId {
        self.shared.client_id
    }

    /// Whether the client was closed or has failed.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        // Acquire: pairs with the release by the conductor when it closes.
        self.shared.is_closed.load(Ordering::Acquire)
    }

    /// Returns an id that is unique among all clients of the driver.
    #[must_use]
    pub fn next_correlation_id(&self) -> CorrelationId {
        CorrelationId(self.shared.cnc.next_correlation_id())
    }

    /// All counters of the driver and of its clients.
    #[must_use]
    pub fn counters(&self) -> &CountersReader {
        self.shared.cnc.counters()
    }

    /// Adds a publication that several threads may share. If the driver already has one for the
    /// same channel and stream, both share one log.
    pub fn add_publication(&self, channel: &str, stream_id: StreamId) -> Pending<Publication> {
        let sent = channel_for_driver(channel, self.client_id());
        let request = DriverRequest::AddPublication { stream_id, channel: &sent };
        self.send_request(request, check_channel(&sent), |reply| ExpectedAnswer::Publication {
            channel: channel.to_string(),
            stream_id,
            reply,
        })
    }

    /// Adds a publication with a single writer. Its log is not shared.
    pub fn add_exclusive_publication(
        &self,
        channel: &str,
        stream_id: StreamId,
    ) -> Pending<ExclusivePublication> {
        let sent = channel_for_driver(channel, self.client_id());
        let request = DriverRequest::AddExclusivePublication { stream_id, channel: &sent };
        self.send_request(request, check_channel(&sent), |reply| {
            ExpectedAnswer::ExclusivePublication { channel: channel.to_string(), stream_id, reply }
        })
    }

    /// Adds a subscription. Its images are added after the answer has arrived, so it may have none
    /// at first.
    pub fn add_subscription(&self, channel: &str, stream_id: StreamId) -> Pending<Subscription> {
        let request = DriverRequest::AddSubscription { stream_id, channel };
        self.send_request(request, check_channel(channel), |reply| ExpectedAnswer::Subscription {
            channel: channel.to_string(),
            stream_id,
            reply,
        })
    }

    /// Adds a counter. The driver frees the counter when the returned [`Counter`] is dropped or
    /// this client ends.
    ///
    /// The key may have up to 112 bytes, and the label up to 380 ASCII characters. Type ids below
    /// 1000 are reserved for Aeron.
    pub fn add_counter(&self, type_id: CounterTypeId, key: &[u8], label: &str) -> Pending<Counter> {
        let request = DriverRequest::AddCounter { type_id, key, label };
        self.send_request(request, check_counter(key, label), |reply| ExpectedAnswer::Counter {
            type_id,
            reply,
        })
    }

    /// Adds a counter that outlives its client. The caller chooses the registration id. Requests
    /// with the same type and registration id return the same counter, also to other clients. The
    /// callers have to ensure that there is only one writer at a time.
    pub fn add_static_counter(
        &self,
        type_id: CounterTypeId,
        registration_id: CorrelationId,
        key: &[u8],
        label: &str,
    ) -> Pending<Counter> {
        let request = DriverRequest::AddStaticCounter { registration_id, type_id, key, label };
        self.send_request(request, check_counter(key, label), |reply| {
            ExpectedAnswer::StaticCounter { type_id, registration_id, reply }
        })
    }

    /// Adds a destination to the publication with this registration id. The publication's channel
    /// must have `control-mode=manual`. [`Pending::registration_id`] identifies the destination.
    pub fn add_destination(&self, publication: CorrelationId, channel: &str) -> Pending<()> {
        let request = DriverRequest::AddDestination { registration_id: publication, channel };
        self.send_request_without_result(request, check_channel(channel), || {
            format!("add destination {channel}")
        })
    }

    /// Removes a destination from a publication, by its channel.
    pub fn remove_destination(&self, publication: CorrelationId, channel: &str) -> Pending<()> {
        let request = DriverRequest::RemoveDestination { registration_id: publication, channel };
        self.send_request_without_result(request, check_channel(channel), || {
            format!("remove destination {channel}")
        })
    }

    /// Removes a destination from a publication, by the id of the request that added it.
    pub fn remove_destination_by_id(
        &self,
        publication: CorrelationId,
        destination: CorrelationId,
    ) -> Pending<()> {
        let request =
            DriverRequest::RemoveDestinationById { registration_id: publication, destination };
        self.send_request_without_result(request, Ok(()), || {
            format!("remove destination {}", destination.0)
        })
    }

    /// Adds a destination to the subscription with this registration id. The subscription's channel
    /// must have `control-mode=manual`.
    pub fn add_receive_destination(
        &self,
        subscription: CorrelationId,
        channel: &str,
    ) -> Pending<()> {
        let request =
            DriverRequest::AddReceiveDestination { registration_id: subscription, channel };
        self.send_request_without_result(request, check_channel(channel), || {
            format!("add receive destination {channel}")
        })
    }

    /// Removes a destination from a subscription, by its channel.
    pub fn remove_receive_destination(
        &self,
        subscription: CorrelationId,
        channel: &str,
    ) -> Pending<()> {
        let request =
            DriverRequest::RemoveReceiveDestination { registration_id: subscription, channel };
        self.send_request_without_result(request, check_channel(channel), || {
            format!("remove receive destination {channel}")
        })
    }

    /// Returns a session id that is not in use on a stream. If the driver does not support this
    /// request (control protocol below 1.0.0), the id is random.
    pub fn next_session_id(&self, stream_id: StreamId) -> Pending<SessionId> {
        let request = DriverRequest::NextAvailableSessionId { stream_id };
        self.send_request(request, Ok(()), |reply| ExpectedAnswer::SessionId { stream_id, reply })
    }

    /// Rejects an image and sends the reason, at most 1023 bytes, to the publisher. `position` is
    /// the subscriber's position in the image.
    ///
    /// If the image is that of an IPC publication, the driver removes all subscribers of that
    /// publication. They join it again after the driver's image liveness timeout. The driver
    /// refuses to reject images of spies.
    pub fn reject_image(
        &self,
        image: CorrelationId,
        position: Position,
        reason: &str,
    ) -> Pending<()> {
        let request = DriverRequest::RejectImage { image, position, reason };
        let check = check_length("reason", reason.len(), REASON_LENGTH_MAX);
        self.send_request_without_result(request, check, || format!("reject image {}", image.0))
    }

    /// Closes a publication by its id, even if another thread owns the [`Publication`].
    pub fn remove_publication(&self, registration_id: CorrelationId) {
        self.remove(registration_id, Resource::Publication, false);
    }

    /// Closes a subscription by its id, even if another thread owns the [`Subscription`].
    pub fn remove_subscription(&self, registration_id: CorrelationId) {
        self.remove(registration_id, Resource::Subscription, false);
    }

    /// Frees a counter by its id, even if another thread owns the [`Counter`]. Has no effect on
    /// static counters.
    pub fn remove_counter(&self, registration_id: CorrelationId) {
        self.remove(registration_id, Resource::Counter, false);
    }

    /// Requests the removal of a resource. Does nothing if the client was dropped.
    pub(crate) fn remove(&self, registration_id: CorrelationId, resource: Resource, revoke: bool) {
        let request = Request::Remove { registration_id, resource, revoke };
        let _ = self.shared.inbox.send(request);
    }

    fn send_request_without_result(
        &self,
        request: DriverRequest<'_>,
        check: Result<(), AddError>,
        describe: impl FnOnce() -> String,
    ) -> Pending<()> {
        self.send_request(request, check, |reply| ExpectedAnswer::Success {
            request: describe(),
            reply,
        })
    }

    fn send_request<T>(
        &self,
        request: DriverRequest<'_>,
        check: Result<(), AddError>,
        expected: impl FnOnce(Reply<T>) -> ExpectedAnswer,
    ) -> Pending<T> {
        let id = self.next_correlation_id();
        if let Err(error) = check {
            return Pending::failed(id, error);
        }
        if self.is_closed() {
            return Pending::failed(id, AddError::Client(ClientError::Closed));
        }
        let (reply, pending) = Pending::new(id);
        let command = Command { client_id: self.client_id(), correlation_id: id, request };
        let message = EncodedCommand::new(&command);
        let tracked = TrackedCommand { id, message, expected: expected(reply) };
        // If the client has ended since the check above, its inbox is closed and drops the reply.
        // Then `pending` returns an error.
        let _ = self.shared.inbox.send(Request::Send(tracked));
        pending
    }

    /// The status of a channel, read from its status counter.
    pub(crate) fn channel_status(&self, id: CounterId) -> ChannelStatus {
        use wire::counters::channel_status as status;
        match (id, self.shared.cnc.counter_value(id)) {
            // IPC channels and spies have no status counter.
            (CounterId::NONE, _) => ChannelStatus::Active,
            (_, Some(status::INITIALIZING)) => ChannelStatus::Initializing,
            (_, Some(status::ACTIVE)) => ChannelStatus::Active,
            (_, Some(status::CLOSING)) | (_, None) => ChannelStatus::Closing,
            (_, Some(_)) => ChannelStatus::Errored,
        }
    }
}

/// Returns a random id, which clients of other drivers are unlikely to choose too.
#[must_use]
pub fn random_id(handle: &Handle) -> i64 {
    let seed = handle.shared.seed.wrapping_add_signed(handle.next_correlation_id().0);
    runtime::random::Rng::new(seed, "client random ids").next_i64()
}

/// Whether the driver encrypts with a key, so that its peers have roles. Searches the counters.
#[must_use]
pub fn has_key(handle: &Handle) -> bool {
    let (all, row) = (handle.counters(), wire::counters::table::encryption::KEY_VALIDITY);
    all.ids().any(|id| all.type_id(id) == Some(row.type_id))
}

/// Opens a channel to these roles, unless it names its peers, or the driver has no key.
#[must_use]
pub fn open_to(handle: &Handle, roles: &str, channel: &str) -> String {
    use wire::uri::{ChannelUri, key::PEER};
    let uri = ChannelUri::parse(channel).ok().filter(|it| !it.has(PEER) && has_key(handle));
    uri.map_or_else(|| channel.to_string(), |uri| uri.with(PEER, roles).to_string())
}

/// Status of a channel's socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChannelStatus {
    /// The socket is not open yet.
    Initializing,
    /// The socket is in use. IPC channels and spies are always active.
    Active,
    /// The socket is being closed, or is gone.
    Closing,
    /// The socket failed.
    Errored,
}

fn check_length(what: &'static str, length: usize, max: usize) -> Result<(), AddError> {
    if length <= max { Ok(()) } else { Err(AddError::TooLong { what, length, max }) }
}

fn check_channel(channel: &str) -> Result<(), AddError> {
    check_length("channel", channel.len(), CHANNEL_LENGTH_MAX)
}

fn check_counter(key: &[u8], label: &str) -> Result<(), AddError> {
    check_length("counter key", key.len(), KEY_LENGTH_MAX)?;
    check_length("counter label", label.len(), LABEL_LENGTH_MAX)
}
