//! [`Cluster`]: the handle through which a service uses the cluster while it handles an event.

mod broadcast;
mod emit;
pub mod library;
mod recording;
mod too_long;

use client::Handle;
use wire::cluster::{Role, TimeUnit};
use wire::position::{Position, StreamId};

use crate::interface::message_claim::MessageClaim;
use crate::interface::requests::{MessageTooLong, Requests};
use crate::interface::service::{ClusterSessionId, TimerId};
use crate::interface::tail::Tail;
use crate::interface::timeline::Timeline;

pub use emit::EventTooLong;
pub use recording::Recording;

/// Context of the log event that the service is handling.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Event {
    /// The cluster's time: the time stamp of the event in the log, in `time_unit` since 1970. Equal
    /// on all members.
    pub time: i64,
    /// Unit of `time`.
    pub time_unit: TimeUnit,
    /// Log position after the event.
    pub position: Position,
    /// The leadership term in which the event was appended to the log. Before the first event, the
    /// term of the snapshot, or -1 without a snapshot.
    pub leadership_term_id: i64,
    /// Role of this member. Differs between members.
    pub role: Role,
    /// Id of this member; -1 until the service reads the log.
    pub member_id: i32,
    /// Id of this service on its node.
    pub service_id: i32,
}

/// Why a message was not sent to a client. The container does not send the message later, but the
/// client may repeat its request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SendError {
    /// No session of this id is open.
    #[error("session {} is not open", .0.0)]
    UnknownSession(ClusterSessionId),
    /// The client's channel is not connected yet, or not any more.
    #[error("the client is not connected")]
    NotConnected,
    /// The client does not read fast enough.
    #[error("back pressured: the client reads too slowly")]
    BackPressured,
    /// The message is longer than the client's channel allows. For [`Cluster::try_claim`], the
    /// limit is one frame. For [`Cluster::send`], it is at least [`Cluster::longest_message`],
    /// with two exceptions. The limit may be lower if the consensus module is Aeron's. It may also
    /// be lower if the channel has a `term-length`, which the client or the cluster's option
    /// `aeron.cluster.egress.channel` can set.
    #[error("a message of {length} bytes exceeds the client's limit of {longest}")]
    TooLong {
        /// Length of the message in bytes.
        length: usize,
        /// Longest message that the channel allows, in bytes.
        longest: usize,
    },
}

/// Sends messages to clients.
pub trait Egress {
    /// Sends a message that consists of several parts.
    ///
    /// # Errors
    /// See [`SendError`].
    fn send(&mut self, session: ClusterSessionId, parts: &[&[u8]]) -> Result<(), SendError>;

    /// Claims space for a message of `length` bytes: see [`Cluster::try_claim`]. The default
    /// implementation always returns [`SendError::NotConnected`]. To implement this method for a
    /// test, use [`MessageClaim::in_list`].
    ///
    /// # Errors
    /// See [`SendError`].
    fn try_claim(
        &mut self,
        session: ClusterSessionId,
        length: usize,
    ) -> Result<MessageClaim<'_>, SendError> {
        let _ = (session, length);
        Err(SendError::NotConnected)
    }

    /// The open sessions, ascending.
    fn sessions(&self) -> &[ClusterSessionId];

    /// The principal that the authenticator assigned to a session's client; empty without
    /// authentication. `None` if no session with this id is open.
    fn principal(&self, session: ClusterSessionId) -> Option<&[u8]>;

    /// See [`Cluster::response_channel`]. The default implementation always returns `None`.
    fn response_channel(&self, session: ClusterSessionId) -> Option<(&str, StreamId)> {
        let _ = session;
        None
    }

    /// A session to which this leader has accepted a message, and has given up sending it.
    fn take_dropped(&mut self) -> Option<ClusterSessionId> {
        None
    }

    /// See [`library::on_failed_handler`].
    fn on_failed_handler(&mut self, position: i64, cause: Option<String>) {
        let _ = (position, cause);
    }
}

/// Values that a service shows to tools, as counters in the driver's directory.
#[derive(Debug, Default)]
pub struct Gauges {
    gauges: Vec<Gauge>,
}

#[derive(Debug)]
struct Gauge {
    label: String,
    type_id: i32,
    value: i64,
}

/// Identifies a gauge of this service: see [`Cluster::add_gauge`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GaugeId(usize);

impl Gauges {
    /// Every gauge in the order in which it was added: type id, label and value.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (i32, &str, i64)> {
        self.gauges.iter().map(|gauge| (gauge.type_id, gauge.label.as_str(), gauge.value))
    }
}

/// The handle through which a service uses the cluster. Every method of the service receives one,
/// which is valid only during that call.
pub struct Cluster<'a> {
    event: &'a Event,
    requests: &'a mut Requests,
    egress: &'a mut dyn Egress,
    gauges: &'a mut Gauges,
    failure: &'a mut Option<String>,
    aeron: Option<&'a Handle>,
    /// Without one, emitted events are dropped.
    tail: Option<&'a mut Tail>,
    /// Without one, keys age by the time of the log.
    timeline: Option<&'a Timeline>,
    /// The format that the last marker has named.
    pub(crate) format: u32,
}

impl<'a> Cluster<'a> {
    /// Creates a handle for one event. Tests can do this too, and then check the requests, sent
    /// messages and gauges.
    pub fn new(
        event: &'a Event,
        requests: &'a mut Requests,
        egress: &'a mut dyn Egress,
        gauges: &'a mut Gauges,
        failure: &'a mut Option<String>,
    ) -> Self {
        let (aeron, tail, timeline, format) = (None, None, None, 0);
        Self { event, requests, egress, gauges, failure, aeron, tail, timeline, format }
    }

    /// The time by which idempotency keys age, in milliseconds.
    pub(crate) fn key_time(&self) -> i64 {
        let time = self.event.millis();
        self.timeline.map_or(time, |it| it.key_time(time))
    }

    /// Sets the client of the media driver that [`Cluster::aeron`] returns.
    #[must_use]
    pub fn with_aeron(self, aeron: Option<&'a Handle>) -> Self {
        Self { aeron, ..self }
    }

    /// The container's client of the media driver, to publish and subscribe on streams of the
    /// service. `None` in a [`TestCluster`](crate::testing::TestCluster).
    ///
    /// The container sends requests to the driver only between calls of the service. So keep the
    /// [`Pending`](client::Pending) of a request, and poll it in a later call, best in
    /// [`do_background_work`](crate::ClusteredService::do_background_work):
    ///
    /// ```
    /// use coracle_cluster_service::Cluster;
    /// use client::{Pending, Publication};
    /// use wire::position::StreamId;
    ///
    /// fn add_prices(cluster: &Cluster<'_>) -> Option<Pending<Publication>> {
    ///     let channel = "aeron:udp?endpoint=224.0.1.1:40456";
    ///     cluster.aeron().map(|aeron| aeron.add_publication(channel, StreamId(10)))
    /// }
    /// ```
    ///
    /// What arrives on such streams is not in the log, so the service's state must not depend on
    /// it. To change the state, send the cluster a message from a client.
    #[must_use]
    pub fn aeron(&self) -> Option<&'a Handle> {
        self.aeron
    }

    /// The cluster's time: the time stamp of the event, in [`Cluster::time_unit`] since 1970. It is
    /// equal on all members, and does not change while the event is handled.
    #[must_use]
    pub fn time(&self) -> i64 {
        self.event.time
    }

    /// Unit of the cluster's time.
    #[must_use]
    pub fn time_unit(&self) -> TimeUnit {
        self.event.time_unit
    }

    /// Log position after the event. It is equal on all members, and grows with each event.
    #[must_use]
    pub fn position(&self) -> Position {
        self.event.position
    }

    /// Role of this member. It differs between members, so the service's state must not depend on
    /// it.
    #[must_use]
    pub fn role(&self) -> Role {
        self.event.role
    }

    /// Id of this member; -1 until the service reads the log, for example in `on_start`. It differs
    /// between members, so the service's state must not depend on it.
    #[must_use]
    pub fn member_id(&self) -> i32 {
        self.event.member_id
    }

    /// Id of this service on its node: equal on all members.
    #[must_use]
    pub fn service_id(&self) -> i32 {
        self.event.service_id
    }

    /// The open sessions, ascending: equal on all members.
    #[must_use]
    pub fn sessions(&self) -> &[ClusterSessionId] {
        self.egress.sessions()
    }

    /// The principal that the authenticator assigned to a session's client; empty without
    /// authentication. Equal on all members. `None` if no session with this id is open.
    #[must_use]
    pub fn principal(&self, session: ClusterSessionId) -> Option<&[u8]> {
        self.egress.principal(session)
    }

    /// The channel and the stream on which a session's client receives messages. Equal on all
    /// members. `None` if no session with this id is open, and in a
    /// [`TestCluster`](crate::testing::TestCluster).
    #[must_use]
    pub fn response_channel(&self, session: ClusterSessionId) -> Option<(&str, StreamId)> {
        self.egress.response_channel(session)
    }

    /// Sends a message to a client. On followers this sends nothing, and succeeds if the session is
    /// open. If an answer of [`Deduplication`](crate::Deduplication) is too long, the client gets
    /// an error in its place.
    ///
    /// The result differs between members, so the service's state must not depend on it.
    ///
    /// # Errors
    /// See [`SendError`].
    pub fn send(&mut self, session: ClusterSessionId, message: &[u8]) -> Result<(), SendError> {
        self.send_parts(session, &[message])
    }

    /// Like [`Cluster::send`], for a message that consists of several parts.
    ///
    /// # Errors
    /// See [`SendError`].
    pub fn send_parts(
        &mut self,
        session: ClusterSessionId,
        parts: &[&[u8]],
    ) -> Result<(), SendError> {
        let result = self.egress.send(session, parts);
        if let Err(SendError::TooLong { length, longest }) = result {
            self.replace_long_answer(session, parts, (length, longest));
        }
        result
    }

    /// Claims space for a message to a client, so that the service can write the message straight
    /// into the client's stream. On followers, the claim accepts the message and sends nothing.
    ///
    /// ```
    /// use coracle_cluster_service::{Cluster, ClusterSessionId, SendError};
    ///
    /// fn send_price(
    ///     cluster: &mut Cluster<'_>,
    ///     session: ClusterSessionId,
    ///     price: i64,
    /// ) -> Result<(), SendError> {
    ///     let mut claim = cluster.try_claim(session, 8)?;
    ///     claim.write(0, &price.to_le_bytes());
    ///     claim.commit();
    ///     Ok(())
    /// }
    /// ```
    ///
    /// The message has to fit into one frame: with the default MTU of 1408 bytes it has at most
    /// 1344 bytes. For longer messages use [`Cluster::send`]. The result differs between members,
    /// so the service's state must not depend on it.
    ///
    /// # Errors
    /// See [`SendError`].
    pub fn try_claim(
        &mut self,
        session: ClusterSessionId,
        length: usize,
    ) -> Result<MessageClaim<'_>, SendError> {
        self.egress.try_claim(session, length)
    }

    /// Asks the cluster to close a client's session. Once it is closed, the service receives
    /// [`on_session_close`](crate::ClusteredService::on_session_close).
    pub fn close_session(&mut self, session: ClusterSessionId) {
        self.requests.close_session(session.0, self.event.position);
    }

    /// Sets a timer, which expires at the cluster time `deadline`, in [`Cluster::time_unit`]. If
    /// the timer is already set, it gets the new deadline. A timer with a deadline in the past
    /// expires at once.
    pub fn schedule_timer(&mut self, timer: TimerId, deadline: i64) {
        self.requests.schedule_timer(timer.0, deadline, self.event.position);
    }

    /// Cancels a timer. If its event is already in the log, the service still receives it:
    /// [`Timers`](crate::Timers) recognises such events.
    pub fn cancel_timer(&mut self, timer: TimerId) {
        self.requests.cancel_timer(timer.0, self.event.position);
    }

    /// The longest message in bytes that clients and services can put into the log. Such a message
    /// and its header of 32 bytes take an eighth of a term buffer of the log, but at most 16 MiB.
    /// Equal on all members.
    ///
    /// The value is known from the first event of the log on. Before that, for example in
    /// `on_start`, it is the maximum for any cluster: 16 MiB minus the header.
    #[must_use]
    pub fn longest_message(&self) -> usize {
        self.requests.longest_message()
    }

    /// Sends a message through the log to all services of all members, this one included.
    ///
    /// # Errors
    /// The message is longer than [`Cluster::longest_message`]. The result is equal on all members,
    /// so the service's state may depend on it. The error log gets the error too.
    pub fn offer(&mut self, message: &[u8]) -> Result<(), MessageTooLong> {
        self.try_offer(message).inspect_err(|error| self.requests.record_refusal(*error))
    }

    /// Like [`Cluster::offer`], for a service that expects the error: it is not logged.
    ///
    /// # Errors
    /// As [`Cluster::offer`].
    pub fn try_offer(&mut self, message: &[u8]) -> Result<(), MessageTooLong> {
        self.try_offer_parts(&[message])
    }

    /// Like [`Cluster::try_offer`], for a message that consists of several parts.
    ///
    /// # Errors
    /// As [`Cluster::try_offer`].
    pub fn try_offer_parts(&mut self, parts: &[&[u8]]) -> Result<(), MessageTooLong> {
        let Event { leadership_term_id, service_id, position, .. } = *self.event;
        self.requests.offer((leadership_term_id, service_id), parts, position)
    }

    /// Adds a gauge, which tools can read as a counter of type `type_id`. Returns the id for
    /// [`Cluster::set_gauge`].
    ///
    /// Applications use types from 1000 on, except 1140 and 1141, which Coracle uses. Types below
    /// 1000 are reserved for Aeron and Coracle.
    pub fn add_gauge(&mut self, type_id: i32, label: &str) -> GaugeId {
        self.gauges.gauges.push(Gauge { label: label.to_string(), type_id, value: 0 });
        GaugeId(self.gauges.gauges.len() - 1)
    }

    /// Sets a gauge. The container writes the new values to the counters after the service has
    /// returned. If several gauges have changed, it writes them in the order in which they were
    /// added.
    pub fn set_gauge(&mut self, gauge: GaugeId, value: i64) {
        if let Some(gauge) = self.gauges.gauges.get_mut(gauge.0) {
            gauge.value = value;
        }
    }

    /// Reports that the service cannot continue. Its container records the cause and ends. If this
    /// method is called several times, only the first cause is recorded.
    pub fn fail(&mut self, cause: impl Into<String>) {
        self.failure.get_or_insert_with(|| cause.into());
    }
}
