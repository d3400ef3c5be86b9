//! [`ClusterClient`]: a session with a cluster. The caller runs its duty cycle by calling
//! `do_work`.

use client::{Action, ClientError, Handle};
use runtime::{Now, Work};
use wire::log::message_length_max;
use wire::position::TERM_LENGTH_MIN;
use wire::uri::{ChannelUri, key};

use crate::config::Config;
use crate::connect::{Connect, Context, Progress};
use crate::credentials::Credentials;
use crate::egress::EgressEvent;
use crate::endpoints::AnnouncedEndpoints;
use crate::error::{OfferError, SessionError};
use crate::ingress_claim::IngressClaim;
use crate::session::{PARTS_MAX, Session};
use crate::transport::Transport;

/// A session with a cluster, from the first request to its end.
///
/// ```text
/// loop {
///     work = client.do_work(now)?;         // opens the session, and keeps it open
///     client.poll(10, now, |event| ...);   // messages of services, changes of the leader
///     client.offer(b"...")                 // while is_connected() is true
/// }
/// ```
/// Dropping the client sends nothing, so the cluster closes the session only after its session
/// timeout. [`ClusterClient::close`] closes it at once.
pub struct ClusterClient {
    config: Config,
    credentials: Box<dyn Credentials>,
    transport: Transport,
    announced: AnnouncedEndpoints,
    phase: Phase,
}

enum Phase {
    Connecting(Box<Connect>),
    Open(Box<Session>),
    Closed(SessionError),
}

impl ClusterClient {
    /// Maximum number of parts of a message in [`ClusterClient::offer_parts`].
    pub const PARTS_MAX: usize = PARTS_MAX;

    /// Begins to open a session. If `config` is invalid, the first [`ClusterClient::do_work`]
    /// returns the error.
    pub fn connect(
        config: Config,
        credentials: Box<dyn Credentials>,
        transport: impl Into<Transport>,
        now: Now,
    ) -> Self {
        let transport = transport.into();
        let phase = start_connecting(&config, transport.handle(), now);
        Self { config, credentials, transport, announced: AnnouncedEndpoints::default(), phase }
    }

    /// One pass: opens the session or keeps it open. Also runs a pass of the media driver's client,
    /// if that client is [`Transport::Owned`].
    ///
    /// # Errors
    /// The session could not be opened, or has ended; every further pass returns the same error,
    /// until [`ClusterClient::reconnect`]. Such a pass still runs the media driver's client, if the
    /// session owns it.
    pub fn do_work(&mut self, now: Now) -> Result<Work, SessionError> {
        let transport_result = self.transport.do_work(now);
        let session_result = match transport_result {
            Ok(_) => self.step(now),
            Err(ref error) => Err(self.transport_error(error)),
        };
        match session_result {
            Ok(work) => Ok(work.and(transport_result.unwrap_or(Work::NONE))),
            Err(error) => {
                if !matches!(self.phase, Phase::Closed(_)) {
                    self.phase = Phase::Closed(error.clone());
                }
                Err(error)
            }
        }
    }

    fn transport_error(&self, error: &ClientError) -> SessionError {
        match &self.phase {
            Phase::Closed(earlier) => earlier.clone(),
            Phase::Connecting(_) | Phase::Open(_) => SessionError::Client(error.clone()),
        }
    }

    fn step(&mut self, now: Now) -> Result<Work, SessionError> {
        match std::mem::replace(&mut self.phase, Phase::Closed(SessionError::Closed)) {
            Phase::Connecting(connect) => {
                let mut context = Context {
                    config: &self.config,
                    handle: self.transport.handle(),
                    credentials: &mut *self.credentials,
                    announced: &self.announced,
                };
                let progress = connect.poll(&mut context, now);
                match progress {
                    Ok(Progress::Connecting(connect, work)) => {
                        self.phase = Phase::Connecting(connect);
                        Ok(work)
                    }
                    Ok(Progress::Open(session)) => {
                        self.phase = Phase::Open(session);
                        Ok(Work::done(1))
                    }
                    Ok(Progress::Refused(it)) => {
                        self.end(SessionError::Refused { detail: it.detail })
                    }
                    Err(error) => self.end(error),
                }
            }
            Phase::Open(mut session) => match session.do_work(self.transport.handle(), now) {
                Ok(work) => {
                    self.phase = Phase::Open(session);
                    Ok(work)
                }
                Err(error) => self.end(error),
            },
            Phase::Closed(error) => self.end(error),
        }
    }

    fn end(&mut self, error: SessionError) -> Result<Work, SessionError> {
        self.phase = Phase::Closed(error.clone());
        Err(error)
    }

    /// Replaces the session by a new one, whether the old one has ended or is open. Messages that
    /// were sent in the old session may or may not have been executed.
    ///
    /// If the old session is open, the cluster closes it only after its session timeout. To close
    /// it at once, call [`ClusterClient::close`] first.
    pub fn reconnect(&mut self, now: Now) {
        self.phase = start_connecting(&self.config, self.transport.handle(), now);
    }

    /// Replaces the open session by one whose ingress has longer term buffers. The new session can
    /// send a message of `length` bytes, session header included. Returns false, and changes
    /// nothing, if no session is open, if the configured term buffers are long enough already, or
    /// if the cluster accepts only shorter messages.
    pub(crate) fn reconnect_with_longer_terms(&mut self, length: usize, now: Now) -> bool {
        if !self.open_session().is_some_and(|session| session.is_accepted_by_cluster(length)) {
            return false;
        }
        let Some(channel) = with_term_length_for(&self.config.ingress_channel, length) else {
            return false;
        };
        self.config.ingress_channel = channel;
        self.close();
        self.reconnect(now);
        true
    }

    /// Sends a message to the cluster. It is not acknowledged: see [`crate::ExactlyOnce`].
    ///
    /// # Errors
    /// See [`OfferError`].
    #[inline]
    pub fn offer(&mut self, payload: &[u8]) -> Result<(), OfferError> {
        self.session()?.offer_one(payload)
    }

    /// Sends many short messages in less time than single offers take. Sends them in order, and
    /// returns how many were sent: at least one, unless `payloads` is empty. The caller must offer
    /// the rest again. The service receives the messages one by one, as usual.
    ///
    /// The call stops before a message that is too long, and fails if that is the first message.
    ///
    /// # Errors
    /// No message was sent: see [`OfferError`].
    ///
    /// # Panics
    /// If `as_ref` returns slices of different lengths for the same payload.
    #[inline]
    pub fn offer_batch<M: AsRef<[u8]>>(&mut self, payloads: &[M]) -> Result<usize, OfferError> {
        self.session()?.offer_batch(payloads)
    }

    /// Like [`ClusterClient::offer`], for a message in at most [`ClusterClient::PARTS_MAX`] parts.
    ///
    /// # Errors
    /// See [`OfferError`].
    #[inline]
    pub fn offer_parts(&mut self, parts: &[&[u8]]) -> Result<(), OfferError> {
        self.session()?.offer(parts)
    }

    /// Claims space for a message of `length` bytes, so that the caller can write the message
    /// straight into the ingress stream. The message has to fit into one frame: with the default
    /// MTU of 1408 bytes it has at most 1344 bytes.
    ///
    /// ```
    /// use coracle_cluster_client::{ClusterClient, OfferError};
    ///
    /// fn send_price(cluster: &mut ClusterClient, price: i64) -> Result<(), OfferError> {
    ///     let mut claim = cluster.try_claim(8)?;
    ///     claim.write(0, &price.to_le_bytes());
    ///     claim.commit();
    ///     Ok(())
    /// }
    /// ```
    ///
    /// # Errors
    /// See [`OfferError`].
    #[inline]
    pub fn try_claim(&mut self, length: usize) -> Result<IngressClaim<'_>, OfferError> {
        self.session()?.try_claim(length)
    }

    /// Asks the cluster to take a snapshot. Returns the correlation id of the answer, which is an
    /// [`EgressEvent::AdminResponse`].
    ///
    /// # Errors
    /// See [`OfferError`].
    pub fn request_snapshot(&mut self) -> Result<i64, OfferError> {
        let correlation_id = self.transport.handle().next_correlation_id().0;
        self.session()?.request_snapshot(correlation_id)?;
        Ok(correlation_id)
    }

    fn session(&mut self) -> Result<&mut Session, OfferError> {
        match &mut self.phase {
            Phase::Open(session) => Ok(session),
            Phase::Connecting(_) => Err(OfferError::NotConnected),
            Phase::Closed(_) => Err(OfferError::Closed),
        }
    }

    /// Reads at most `limit` fragments from the cluster; returns their number.
    ///
    /// Changes of the leader arrive here too: poll in every pass, even if no message is expected.
    pub fn poll(
        &mut self,
        limit: usize,
        now: Now,
        mut on_event: impl FnMut(EgressEvent<'_>),
    ) -> usize {
        self.controlled_poll(limit, now, |event| {
            on_event(event);
            Action::Continue
        })
    }

    /// Like [`ClusterClient::poll`], with a handler that returns how to continue: after
    /// [`Action::Abort`], the next poll delivers the same message again. A change of the leader is
    /// delivered once, whatever the handler returns.
    pub fn controlled_poll(
        &mut self,
        limit: usize,
        now: Now,
        on_event: impl FnMut(EgressEvent<'_>) -> Action,
    ) -> usize {
        match &mut self.phase {
            Phase::Open(session) => session.poll(self.transport.handle(), limit, now, on_event),
            Phase::Connecting(_) | Phase::Closed(_) => 0,
        }
    }

    /// Asks the cluster to close the session.
    ///
    /// The client of the driver closes the session's streams in its next pass. If that client is
    /// [`Transport::Owned`], call [`ClusterClient::do_work`] once more to run the pass, or
    /// [`ClusterClient::close_transport`] to end the client of the driver too.
    pub fn close(&mut self) {
        let previous = std::mem::replace(&mut self.phase, Phase::Closed(SessionError::Closed));
        if let Phase::Open(session) = previous {
            session.close();
        }
    }

    /// Closes the session. Also closes the driver's client, if that client is `Transport::Owned`.
    pub fn close_transport(&mut self) {
        self.close();
        if let Transport::Owned(client) = &mut self.transport {
            client.close();
        }
    }

    /// Whether the session is open and connected to the leader, as far as the client knows.
    #[must_use]
    pub fn is_connected(&self) -> bool {
        matches!(&self.phase, Phase::Open(session) if session.is_connected())
    }

    /// The longest message that [`ClusterClient::offer`] accepts, in bytes; `None` while no leader
    /// is connected.
    #[must_use]
    pub fn longest_message(&self) -> Option<usize> {
        self.open_session().and_then(Session::longest_message)
    }

    /// The identity of the cluster's log when the session was opened. If its id differs from that
    /// of an earlier session, the history has branched or begun anew, and messages that were
    /// answered may be lost (docs/operating/log-identity.md). `None` if no session is open, or if
    /// the leader has reported none.
    #[must_use]
    pub fn log_identity(&self) -> Option<crate::LogIdentity> {
        self.open_session()?.log_identity
    }

    /// The id of the session, if the leader has said that clients may name it to the service: see
    /// [`Numbered::attach_to`](crate::numbered::Numbered::attach_to).
    #[must_use]
    pub(crate) fn attachable_session_id(&self) -> Option<i64> {
        self.open_session().filter(|session| session.is_attachable).map(Session::id)
    }

    /// The id of the session; `None` if none is open.
    #[must_use]
    pub fn session_id(&self) -> Option<i64> {
        self.open_session().map(Session::id)
    }

    /// The current leadership term, as far as the client knows; `None` if no session is open.
    #[must_use]
    pub fn leadership_term_id(&self) -> Option<i64> {
        self.open_session().map(Session::leadership_term_id)
    }

    /// The member that leads, as far as the client knows; `None` if no session is open.
    #[must_use]
    pub fn leader_member_id(&self) -> Option<i32> {
        self.open_session().map(Session::leader_member_id)
    }

    pub(crate) fn open_session(&self) -> Option<&Session> {
        match &self.phase {
            Phase::Open(session) => Some(session),
            Phase::Connecting(_) | Phase::Closed(_) => None,
        }
    }
}

fn start_connecting(config: &Config, handle: &Handle, now: Now) -> Phase {
    match Connect::new(config, handle, now) {
        Ok(connect) => Phase::Connecting(Box::new(connect)),
        Err(error) => Phase::Closed(error),
    }
}

/// Sets the `term-length` of a channel to the shortest one that allows a message of `length` bytes.
/// Returns `None` if the channel already has a sufficient `term-length`, or if none is sufficient.
fn with_term_length_for(channel: &str, length: usize) -> Option<String> {
    let uri = ChannelUri::parse(channel).ok()?;
    let fits = |term_length: i32| {
        usize::try_from(message_length_max(term_length)).is_ok_and(|max| length <= max)
    };
    // Term lengths range from 64 KiB (shift 0) to 1 GiB (shift 14).
    let term_length = (0..=14).map(|shift| TERM_LENGTH_MIN << shift).find(|it| fits(*it))?;
    let configured = uri.size(key::TERM_LENGTH).ok().flatten();
    if configured.is_some_and(fits) {
        return None;
    }
    Some(uri.with(key::TERM_LENGTH, term_length).to_string())
}

/// Shares what this client learns of the members' endpoints. Call it before the first pass.
#[must_use]
pub fn sharing_endpoints(
    mut client: ClusterClient,
    announced: &AnnouncedEndpoints,
) -> ClusterClient {
    client.announced = announced.clone();
    client
}

/// Whether the leader has said that all services accept batches of numbered messages.
#[must_use]
pub fn allows_batches(client: &ClusterClient) -> bool {
    client.open_session().is_some_and(|session| session.allows_batches)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_channel_gets_the_shortest_term_length_that_fits_the_message() {
        let term_length = |channel: &str, length| {
            let channel = with_term_length_for(channel, length)?;
            ChannelUri::parse(&channel).unwrap().size(key::TERM_LENGTH).unwrap()
        };
        // A message may have at most an eighth of the term length, and at most 16 MiB.
        assert_eq!(term_length("aeron:udp", 8_192), Some(64 << 10));
        assert_eq!(term_length("aeron:udp?term-length=64k", 8_193), Some(128 << 10));
        assert_eq!(term_length("aeron:udp?term-length=128k", 8_193), None);
        assert_eq!(term_length("aeron:ipc", 16 << 20), Some(128 << 20));
        assert_eq!(term_length("aeron:ipc", (16 << 20) + 1), None);
    }
}
