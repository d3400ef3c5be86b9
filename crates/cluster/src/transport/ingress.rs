//! Receives the messages of clients. Also links each session to the image on which its messages
//! arrive, so that the session ends with that image.
//!
//! The subscriptions are closed when an election begins, and opened when it is over. Closing them
//! disconnects the publications of the clients. So each client notices that its last messages may
//! be lost, and connects again once there is a leader.

pub(crate) mod codec;
mod turn;

use std::collections::BTreeMap;

use client::{
    Action, AddError, CorrelationId, Fragment, FragmentAssembler, Handle, ImageEvent, Pending,
    Subscription,
};
use consensus::{ClientInput, ClusterSessionId};
use runtime::identity::Identity;
use runtime::{Nanos, Now};
use wire::cluster::ingress::SessionMessageHeader;
use wire::cluster::query::FromQueryClient;
use wire::cluster::transfer::TransferAck;
use wire::message::Message as _;
use wire::position::{SessionId, StreamId};
use wire::uri::key;

use codec::{FromClient, IngressError};
use turn::Turn;

use crate::options::channels;
use crate::options::config::{ChannelsConfig, Settings};
use crate::transport::reject;

/// The roles that may send messages and queries.
pub(crate) const AUDIENCE: &str = "client,gateway,operator,member";
/// A subscription that could not be added is requested again after this time. The cause may be
/// temporary, such as a host name that does not resolve.
const RETRY_INTERVAL: Nanos = Nanos::from_secs(1);
/// Channel for clients on the leader's host.
const IPC: &str = "aeron:ipc";

/// An error that goes to the error log and does not stop the member.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum StreamError {
    /// A subscription could not be added.
    #[error("cannot receive from clients on {channel}: {cause}")]
    Refused {
        /// The requested channel.
        channel: String,
        /// The reason.
        cause: AddError,
    },
    /// See [`IngressError`].
    #[error(transparent)]
    Message(#[from] IngressError),
}

/// The result of handling a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum IngressOutcome {
    /// The message was handled or dropped.
    Done,
    /// The message was handled, and belongs to this session.
    Of(ClusterSessionId),
    /// The message cannot be handled now: it stays in its image, and so do all messages after it.
    Wait,
}

enum State {
    Requested(Pending<Subscription>),
    Open(Subscription),
    Refused { retry_at: Nanos },
}

/// One subscription with its images.
struct Stream {
    channel: String,
    state: State,
    /// Belongs to this stream alone, because another stream may have an image with the same session
    /// id.
    assembler: FragmentAssembler,
    images: Vec<ClientImage>,
    turn: Turn,
}

/// An image, and the address of its client.
struct ClientImage {
    /// The session id of the client's publication, which is not the id of a cluster session.
    session_id: SessionId,
    /// The id by which the driver identifies the image.
    image: CorrelationId,
    address: String,
}

/// Receives the messages of clients. Never blocks.
pub(crate) struct Ingress {
    handle: Handle,
    stream_id: StreamId,
    channel: String,
    /// Whether all members have the same ingress endpoint.
    is_shared: bool,
    is_ipc_allowed: bool,
    /// Whether the driver has a key, so that sessions belong to keys.
    pub(crate) has_key: bool,
    streams: Vec<Stream>,
    /// The image to which each session is linked: see the top of this file.
    links: BTreeMap<ClusterSessionId, CorrelationId>,
    /// For each session whose client was asked to replace its publication: a correlation id that
    /// was allocated just before the client was asked. Images with lower ids are old, and their end
    /// does not end the session.
    replacement_ids: BTreeMap<ClusterSessionId, CorrelationId>,
}

impl Ingress {
    /// Creates an ingress without subscriptions: see [`Ingress::open`].
    #[must_use]
    pub(crate) fn new(handle: &Handle, settings: &Settings, config: &ChannelsConfig) -> Self {
        let channel = channels::ingress_subscription(&settings.ingress, &settings.own);
        let channel =
            if config.has_elastic_clients { channel.with(key::ELASTIC, true) } else { channel };
        Self {
            handle: handle.clone(),
            stream_id: StreamId(config.ingress_stream_id),
            channel: client::open_to(handle, AUDIENCE, &channel.to_string()),
            has_key: client::has_key(handle),
            is_shared: channels::is_ingress_shared(&settings.ingress),
            is_ipc_allowed: config.ingress_ipc_allowed && !settings.ingress.is_ipc(),
            streams: Vec::new(),
            links: BTreeMap::new(),
            replacement_ids: BTreeMap::new(),
        }
    }

    /// Whether the subscriptions are open, or requested from the driver.
    #[must_use]
    pub(crate) const fn is_open(&self) -> bool {
        !self.streams.is_empty()
    }

    /// The images on which sessions send. Others carry queries, or questions for the leader.
    pub(crate) fn session_images(&self) -> impl Iterator<Item = CorrelationId> {
        self.links.values().copied()
    }

    /// Opens the subscriptions, once this member's election is complete. A follower receives on its
    /// own endpoint, to redirect clients to the leader. If all members share one endpoint, only the
    /// leader receives there. The leader also receives by IPC if that is allowed.
    pub(crate) fn open(&mut self, is_leader: bool) {
        if self.is_open() {
            return;
        }
        if is_leader || !self.is_shared {
            self.subscribe(self.channel.clone());
        }
        if is_leader && self.is_ipc_allowed {
            self.subscribe(IPC.to_string());
        }
    }

    fn subscribe(&mut self, channel: String) {
        let state = State::Requested(self.handle.add_subscription(&channel, self.stream_id));
        let (assembler, images) = (FragmentAssembler::new(), Vec::new());
        self.streams.push(Stream { channel, state, assembler, images, turn: Turn::default() });
    }

    /// Closes all subscriptions. The sessions stay open, and the clients connect to the new leader.
    pub(crate) fn close(&mut self) {
        self.streams.clear();
        self.links.clear();
        self.replacement_ids.clear();
    }

    /// Receives new subscriptions and images from the driver. Reports each session whose image is
    /// gone as [`ClientInput::IngressLost`].
    ///
    /// Returns the time of the next request for a refused subscription, or [`Nanos::MAX`] if there
    /// is none. The result does not include subscriptions that were refused during this call.
    pub(crate) fn advance(
        &mut self,
        now: Now,
        mut on_input: impl FnMut(ClientInput),
        mut on_error: impl FnMut(StreamError),
    ) -> Nanos {
        let mut due = Nanos::MAX;
        for stream in &mut self.streams {
            match &mut stream.state {
                State::Requested(pending) => match pending.poll() {
                    Ok(None) => {}
                    Ok(Some(subscription)) => stream.state = State::Open(subscription),
                    Err(cause) => {
                        let channel = stream.channel.clone();
                        on_error(StreamError::Refused { channel, cause });
                        stream.state = State::Refused { retry_at: now.mono + RETRY_INTERVAL };
                    }
                },
                State::Refused { retry_at } if now.mono >= *retry_at => {
                    let pending = self.handle.add_subscription(&stream.channel, self.stream_id);
                    stream.state = State::Requested(pending);
                }
                State::Refused { retry_at } => due = due.min(*retry_at),
                State::Open(_) => {}
            }
            stream.update_images(|image| {
                self.links.retain(|&session, link| {
                    let is_replaced =
                        self.replacement_ids.get(&session).is_some_and(|id| image.0 < id.0);
                    if *link == image && !is_replaced {
                        on_input(ClientInput::IngressLost(session));
                    }
                    *link != image
                });
            });
        }
        due
    }

    /// Passes the messages of clients to `handler`. Returns the number of fragments read, at most
    /// `limit` per stream.
    pub(crate) fn receive(
        &mut self,
        limit: usize,
        handler: &mut impl IngressHandler,
        mut on_error: impl FnMut(StreamError),
    ) -> usize {
        let mut count = 0;
        let (links, has_key) = (&mut self.links, self.has_key);
        for stream in &mut self.streams {
            let State::Open(subscription) = &mut stream.state else { continue };
            let (assembler, images, turn) =
                (&mut stream.assembler, &stream.images, &mut stream.turn);
            // Successive messages often belong to the same session. Remembering the last session
            // saves a call of `link` for each of them.
            let (mut linked, share) = (None, turn.share(images.len(), limit));
            count += client::poll_images(subscription, limit, |image, left| {
                let own_id = has_key.then(|| image.session_id());
                if has_key {
                    handler.begin_image(image.sender());
                }
                let mut awaits_log = false;
                let count = image.controlled_poll(left.min(share), |fragment| {
                    // With another id, the fragment would become part of another's message.
                    if own_id.is_some_and(|id| id != fragment.session_id()) {
                        return Action::Continue;
                    }
                    assembler.on_fragment_controlled(fragment, |message| {
                        let outcome = match SessionMessageHeader::split(message.payload()) {
                            Some((header, payload)) => {
                                let outcome = handler.message(&header, payload);
                                awaits_log = outcome == IngressOutcome::Wait;
                                outcome
                            }
                            None => handle_other_message(message, handler, &mut on_error),
                        };
                        match outcome {
                            IngressOutcome::Done => {}
                            IngressOutcome::Of(session) if linked == Some(session) => {}
                            IngressOutcome::Of(session) => {
                                link(links, session, images, message.session_id());
                                linked = Some(session);
                            }
                            IngressOutcome::Wait => return Action::Abort,
                        }
                        Action::Continue
                    })
                });
                // A poll may find nothing although a message waits, as at the end of a term.
                if awaits_log || count == 0 && turn.is_of(image.correlation_id()) {
                    turn.on_waiting(image.correlation_id(), count, share);
                }
                if has_key && let Some(reason) = handler.end_image() {
                    reject(image, reason);
                }
                count
            });
            if let Some(image) = turn.end_poll() {
                client::begin_next_poll_at(subscription, image);
            }
        }
        count
    }

    /// Address of the client whose publication has this session id. Searches one subscription after
    /// the other, and the newest images first.
    #[must_use]
    pub(crate) fn address(&self, session_id: SessionId) -> Option<&str> {
        let mut sources = self.streams.iter().flat_map(|stream| stream.images.iter().rev());
        sources.find(|source| source.session_id == session_id).map(|source| &*source.address)
    }

    /// Removes the link of a session whose client is disconnected.
    pub(crate) fn forget(&mut self, session: ClusterSessionId) {
        self.links.remove(&session);
        self.replacement_ids.remove(&session);
    }

    /// Called before a client is asked to replace its publication. From then on, the session
    /// survives the end of any image that exists at the time of this call.
    pub(crate) fn expect_new_image(&mut self, session: ClusterSessionId) {
        // The driver numbers images and requests in one sequence.
        self.replacement_ids.insert(session, self.handle.next_correlation_id());
    }
}

/// Handles the messages of clients.
pub(crate) trait IngressHandler {
    /// If the driver has a key, precedes the messages of each image.
    fn begin_image(&mut self, _sender: Option<&Identity>) {}

    /// Follows them. Returns why the image is to be rejected.
    fn end_image(&mut self) -> Option<&'static str> {
        None
    }

    /// Handles a session message, which is to be appended to the log.
    fn message(&mut self, header: &SessionMessageHeader, payload: &[u8]) -> IngressOutcome;

    /// Handles a message that [`SessionMessageHeader::split`] does not accept, such as a request to
    /// connect. `transport_id` is the session id of the client's publication.
    fn take(&mut self, message: FromClient<'_>, transport_id: SessionId) -> IngressOutcome;

    /// Handles a client's acknowledgement of a notice about a transfer of leadership.
    fn on_transfer_ack(&mut self, _ack: &TransferAck) {}

    /// Handles a query, or a request for a query session.
    fn on_query_message(&mut self, _message: &FromQueryClient<'_>) {}
}

/// Decodes a message that [`SessionMessageHeader::split`] does not accept, and passes it to
/// `handler`.
#[cold]
fn handle_other_message(
    message: Fragment<'_>,
    handler: &mut impl IngressHandler,
    on_error: &mut impl FnMut(StreamError),
) -> IngressOutcome {
    match codec::decode(message.payload()) {
        Ok(Some(decoded)) => handler.take(decoded, message.session_id()),
        Ok(None) => {
            if let Ok(ack) = TransferAck::decode(message.payload()) {
                handler.on_transfer_ack(&ack);
            }
            match FromQueryClient::decode(message.payload()) {
                Ok(Some(query)) => handler.on_query_message(&query),
                Ok(None) => {}
                Err(error) => on_error(IngressError::from(error).into()),
            }
            IngressOutcome::Done
        }
        Err(error) => {
            on_error(error.into());
            IngressOutcome::Done
        }
    }
}

/// Links a session to the image on which its first message arrived: the newest image whose
/// publication has the session id `transport_id`. Does nothing if the session is linked already.
fn link(
    links: &mut BTreeMap<ClusterSessionId, CorrelationId>,
    session: ClusterSessionId,
    images: &[ClientImage],
    transport_id: SessionId,
) {
    if links.contains_key(&session) {
        return;
    }
    if let Some(source) = images.iter().rev().find(|source| source.session_id == transport_id) {
        links.insert(session, source.image);
    }
}

impl Stream {
    fn update_images(&mut self, mut on_gone: impl FnMut(CorrelationId)) {
        let State::Open(subscription) = &mut self.state else { return };
        let (images, assembler) = (&mut self.images, &mut self.assembler);
        subscription.poll_image_events(|event| match event {
            ImageEvent::Available(image) => {
                images.push(ClientImage {
                    session_id: image.session_id(),
                    image: image.correlation_id(),
                    address: image.source_identity().to_string(),
                });
            }
            ImageEvent::Unavailable(image) => {
                let gone = image.correlation_id();
                images.retain(|source| source.image != gone);
                assembler.remove(image.session_id());
                on_gone(gone);
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_stays_linked_to_its_first_image() {
        let session = ClusterSessionId(4);
        let source = |(session_id, image)| ClientImage {
            session_id: SessionId(session_id),
            image: CorrelationId(image),
            address: String::new(),
        };
        let images = [(7, 70), (8, 80), (7, 71)].map(source);
        let mut links = BTreeMap::new();
        link(&mut links, session, &images, SessionId(9));
        assert!(links.is_empty(), "linked to an unknown image");
        link(&mut links, session, &images, SessionId(7));
        assert_eq!(links.get(&session), Some(&CorrelationId(71)), "the newest image");
        link(&mut links, session, &images, SessionId(8));
        assert_eq!(links.get(&session), Some(&CorrelationId(71)));
    }
}
