//! Messages between the three agents.
//!
//! The conductor sends commands. Sender and receiver send events to the conductor.

use std::net::SocketAddr;

use runtime::identity::Identity;
use wire::frame::Setup;
use wire::position::{SessionId, StreamId};

use crate::receiver::endpoint::{ReceiveEndpoint, Transport};
use crate::receiver::image::ReceiverImage;
use crate::sender::destinations::{Destination, Target};
use crate::sender::endpoint::SendEndpoint;
use crate::sender::publication::SenderPublication;

/// Identifies an endpoint of the sender or of the receiver. Ids are not reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct EndpointId(pub(crate) u64);

/// From the conductor to the sender.
pub(crate) enum SenderCommand {
    /// Take over this endpoint.
    AddEndpoint(Box<SendEndpoint>),
    /// Close this endpoint, which has no publications any more.
    RemoveEndpoint(EndpointId),
    /// Take over this publication and send it.
    AddPublication(EndpointId, Box<SenderPublication>),
    /// Release this publication and confirm it with `PublicationReleased`.
    RemovePublication { endpoint: EndpointId, registration_id: i64 },
    /// A publication of this endpoint has ended, which a quiet stream would notice late.
    Wake(EndpointId),
    /// Send to this destination too.
    AddDestination(EndpointId, Destination),
    /// Stop sending to this destination.
    RemoveDestination { endpoint: EndpointId, key: DestinationKey },
    /// A host name has a new address.
    Resolved { endpoint: EndpointId, name: String, address: SocketAddr },
}

/// Identifies a destination.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum DestinationKey {
    /// By the correlation id of the command that added it.
    Registration(i64),
    /// By its address or its host name.
    Target(Target),
}

/// From the conductor to the receiver.
pub(crate) enum ReceiverCommand {
    /// Take over this endpoint.
    AddEndpoint(Box<ReceiveEndpoint>),
    /// Close this endpoint and release the images that it still has.
    RemoveEndpoint(EndpointId),
    /// A subscription wants this stream: every session, or only the given one.
    AddInterest { endpoint: EndpointId, stream: StreamId, session: Option<SessionId> },
    /// Undo the `AddInterest` with the same fields, because the last subscription that wanted this
    /// stream or session is gone.
    RemoveInterest { endpoint: EndpointId, stream: StreamId, session: Option<SessionId> },
    /// Receive on this socket too.
    AddTransport(EndpointId, Box<Transport>),
    /// Close this socket.
    RemoveTransport { endpoint: EndpointId, registration_id: i64 },
    /// Take over the image that was created for a setup.
    AddImage(EndpointId, Box<ReceiverImage>),
    /// No image will be created for the most recent setup frame of this session.
    RefuseSetup { endpoint: EndpointId, stream: StreamId, session: SessionId },
    /// Tell this source that its key may not send this stream.
    Deny { endpoint: EndpointId, transport: i64, source: SocketAddr, stream: StreamId },
    /// Change one image.
    Image { endpoint: EndpointId, correlation_id: i64, change: ImageChange },
    /// End the cool-down, in which the receiver ignores a session whose image has timed out. Data
    /// of this session may then elicit a setup again.
    EndCoolDown { endpoint: EndpointId, stream: StreamId, session: SessionId },
    /// Greet this address with this number: see [`crate::relay`].
    Greet { endpoint: EndpointId, number: i64, to: SocketAddr },
    /// Request a setup of this session from the configured control address.
    ElicitSetup { endpoint: EndpointId, stream: StreamId, session: SessionId },
    /// A host name has a new address.
    Resolved { endpoint: EndpointId, name: String, address: SocketAddr },
}

/// A change to an image in the receiver.
pub(crate) enum ImageChange {
    /// Add a subscriber. If the subscriber is untethered, new data may overwrite data that it has
    /// not read yet.
    AddSubscriber {
        subscription: i64,
        position: memory::counters::CounterReader,
        is_tethered: bool,
    },
    /// Remove a subscriber.
    RemoveSubscriber { subscription: i64 },
    /// No subscriber is left: store no more data. From now on, status messages notify the
    /// publisher's driver that this receiver is leaving.
    Drain,
    /// Release the image and confirm it with `ImageReleased`.
    Release,
    /// Ignore further data of the image, and send the reason to the publisher's driver.
    Reject { reason: String },
    /// Send the session id of the response publication to the requester. `None` stops this.
    SetResponseSession { session: Option<SessionId> },
}

/// From sender and receiver to the conductor.
pub(crate) enum ConductorEvent {
    /// A setup arrived for a stream that a subscription wants. `transport` identifies the socket
    /// that received the setup: it is the registration id of a destination, or -1 for the
    /// endpoint's own socket. `control` is the address for status messages; `None` if they go to
    /// `source`.
    Setup {
        endpoint: EndpointId,
        transport: i64,
        control: Option<SocketAddr>,
        source: SocketAddr,
        setup: Setup,
        sender: Option<Identity>,
    },
    /// The sender has released a publication.
    PublicationReleased { registration_id: i64 },
    /// The receiver has released an image.
    ImageReleased { correlation_id: i64 },
    /// A setup or data has arrived for a session whose image has timed out.
    SenderReturned { endpoint: EndpointId, stream: i32, session: i32 },
    /// The sender has closed an endpoint's sockets.
    SendEndpointClosed(EndpointId),
    /// The receiver has closed an endpoint's sockets.
    ReceiveEndpointClosed(EndpointId),
    /// The receiver has closed the socket of a destination.
    TransportClosed { endpoint: EndpointId, registration_id: i64 },
    /// A receiver rejected a publication with an error frame, or the receiver's host refuses
    /// datagrams.
    PublicationError(Box<ReceivedError>),
    /// A publication that requests responses received the session id of the response publication.
    ResponseSetup { registration_id: i64, session: SessionId },
    /// A response publication got a receiver after it had none.
    ResponseConnected { registration_id: i64 },
    /// Nothing has arrived from the address of this host name for a while. Resolve the name again,
    /// because the host may have a new address.
    Reresolve { endpoint: EndpointId, name: String },
    /// The receiver of the elastic publication or image with this id has acknowledged more, so that
    /// pages can be released.
    Acknowledged(i64),
    /// A text for the error log.
    Error(String),
}

/// An error of a publication. Either a receiver has rejected the publication with an error frame,
/// or the receiver's host refuses datagrams (`sender/refusals.rs`).
pub(crate) struct ReceivedError {
    /// Registration id of the publication.
    pub(crate) registration_id: i64,
    /// Registration id of the destination that leads to this receiver; -1 if no client has added
    /// this destination by a command.
    pub(crate) destination: i64,
    pub(crate) session: SessionId,
    pub(crate) stream: StreamId,
    pub(crate) receiver_id: i64,
    /// -1 if the receiver has none.
    pub(crate) group_tag: i64,
    pub(crate) source: SocketAddr,
    pub(crate) code: i32,
    pub(crate) text: String,
}
