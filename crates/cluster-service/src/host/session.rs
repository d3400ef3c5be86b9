//! The open client sessions, and the publications on which the leader's service sends messages to
//! the clients.

use std::collections::BTreeSet;

use client::{Handle, OfferError, Pending, Publication};
use runtime::Nanos;
use wire::cluster::ingress::{SESSION_HEADER_LENGTH, SessionMessageHeader};
use wire::numbered::answers::BATCHES_PARAMETER;
use wire::position::StreamId;
use wire::uri::ChannelUri;

use super::answers::Answers;
use super::held::{Delivery, Held};
use crate::interface::cluster::{Egress, SendError};
use crate::interface::message_claim::MessageClaim;
use crate::interface::service::ClusterSessionId;

/// How long the container waits for the driver to create the publication to a client, before it
/// reads the next event. The wait is limited because the client chooses the channel, and may name a
/// host that does not resolve. If the driver takes longer, the service's messages to the client
/// fail with [`SendError::NotConnected`] until the publication exists.
pub(crate) const CHANNEL_WAIT_MAX: Nanos = Nanos::from_secs(1);

/// A message with more parts than this is copied into one part before it is sent. Up to this number
/// the parts fit into an array on the stack, so that nothing is allocated.
const UNCOPIED_PARTS_MAX: usize = 7;

/// The open sessions in order of their ids.
#[derive(Default)]
pub(crate) struct Sessions {
    ids: Vec<ClusterSessionId>,
    /// The session of each id in `ids`, in the same order.
    sessions: Vec<Session>,
    /// Header of the messages that the service sends during its current callback; `None` before the
    /// first callback. [`Sessions::publication_and_header`] sets the session id.
    header: Option<SessionMessageHeader>,
    /// Whether this member leads: only the leader sends messages to clients.
    is_leading: bool,
    /// See [`Sessions::is_waiting`].
    is_waiting: bool,
    /// Whether a publication may be pending. While this is false, `poll` skips its search.
    has_pending: bool,
    pub(crate) held: Held,
    /// See [`Egress::take_dropped`].
    dropped: BTreeSet<ClusterSessionId>,
    answers: Answers,
    /// The handlers that have failed in the present call of the service.
    pub(super) failed_handlers: Vec<(i64, Option<String>)>,
}

/// A session as the log or a snapshot describes it, and the publication to its client.
pub(crate) struct Session {
    pub(crate) response_stream_id: i32,
    pub(crate) response_channel: Vec<u8>,
    pub(crate) principal: Vec<u8>,
    publication: PublicationState,
    /// Whether the client reads joined answers. Known once the publication is requested.
    reads_batches: bool,
}

/// State of the publication to the client.
enum PublicationState {
    None,
    /// The driver is creating the publication. `since` is the time of the first poll, or `None`
    /// before that poll. [`CHANNEL_WAIT_MAX`] is measured from this time.
    Pending {
        publication: Pending<Publication>,
        since: Option<Nanos>,
    },
    Open(Publication),
}

impl Session {
    pub(crate) const fn new(
        response_stream_id: i32,
        response_channel: Vec<u8>,
        principal: Vec<u8>,
    ) -> Self {
        Self {
            response_stream_id,
            response_channel,
            principal,
            publication: PublicationState::None,
            reads_batches: false,
        }
    }

    /// Requests the publication. The consensus module uses the same channel and stream, so the
    /// driver returns the same log buffer to both.
    fn request(&mut self, handle: &Handle, since: Option<Nanos>) {
        let channel = String::from_utf8_lossy(&self.response_channel);
        self.reads_batches = ChannelUri::parse(&channel).is_ok_and(|it| it.has(BATCHES_PARAMETER));
        let stream_id = StreamId(self.response_stream_id);
        let publication = handle.add_publication(&channel, stream_id);
        self.publication = PublicationState::Pending { publication, since };
    }
}

impl Sessions {
    /// Adds a session. Returns false, and changes nothing, if a session with this id is open.
    pub(crate) fn open(&mut self, id: ClusterSessionId, session: Session) -> bool {
        let Err(at) = self.ids.binary_search(&id) else { return false };
        self.ids.insert(at, id);
        self.sessions.insert(at, session);
        true
    }

    /// Removes a session. Returns false if no session with this id is open.
    pub(crate) fn close(&mut self, id: ClusterSessionId) -> bool {
        let Ok(at) = self.ids.binary_search(&id) else { return false };
        self.ids.remove(at);
        self.sessions.remove(at);
        self.dropped.remove(&id);
        true
    }

    pub(crate) fn is_open(&self, id: ClusterSessionId) -> bool {
        self.ids.binary_search(&id).is_ok()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (ClusterSessionId, &Session)> {
        self.ids.iter().copied().zip(&self.sessions)
    }

    /// Sets the leadership term and the time stamp of the messages that the service sends during
    /// its next callback.
    pub(crate) fn set_event(&mut self, leadership_term_id: i64, timestamp: i64) {
        let header = SessionMessageHeader { leadership_term_id, cluster_session_id: 0, timestamp };
        self.header = Some(header);
    }

    /// Sets whether this member leads. On a follower, [`Egress::send`] sends nothing and succeeds.
    pub(crate) fn set_leading(&mut self, is_leading: bool) {
        self.is_leading = is_leading;
    }

    /// Requests the publication to a client from the driver.
    pub(crate) fn connect(&mut self, id: ClusterSessionId, handle: &Handle) {
        if let Ok(at) = self.ids.binary_search(&id) {
            self.sessions[at].request(handle, None);
            self.is_waiting = true;
            self.has_pending = true;
        }
    }

    /// Requests the publications to all clients from the driver.
    pub(crate) fn connect_all(&mut self, handle: &Handle) {
        self.sessions.iter_mut().for_each(|session| session.request(handle, None));
        self.is_waiting = !self.sessions.is_empty();
        self.has_pending = true;
    }

    pub(crate) fn disconnect_all(&mut self) {
        self.sessions.iter_mut().for_each(|session| session.publication = PublicationState::None);
        self.is_waiting = false;
        self.held.clear();
        self.dropped.clear();
    }

    /// Precedes the messages of a batch of this session.
    pub(super) fn begin_batch(&mut self, session: Option<ClusterSessionId>) {
        self.answers.session = session.filter(|&id| {
            matches!(self.publication_and_header(id), Ok(Some(_)))
                && self.ids.binary_search(&id).is_ok_and(|at| self.sessions[at].reads_batches)
        });
    }

    pub(super) fn end_batch(&mut self) {
        self.send_answers();
        self.answers.session = None;
    }

    /// Precedes any other message, so that a client gets all in their order. These were answered
    /// while nothing was held. If the client has no room for them, it repeats its messages.
    #[inline]
    fn send_answers(&mut self) {
        let Some((session, message)) = self.answers.session.zip(self.answers.take()) else {
            return;
        };
        if let Ok(Some((publication, header))) = self.publication_and_header(session) {
            let _ = offer(publication, &header, &[&message]);
        }
        self.answers.reuse(message);
    }

    /// False if the message has to be sent by itself.
    fn join_answer(&mut self, parts: &[&[u8]]) -> bool {
        let is_free = !self.held.takes();
        is_free && self.answers.add(parts) || {
            self.send_answers();
            is_free && self.answers.add(parts)
        }
    }

    /// Sends the messages that have waited for a fingerprint, and may leave now.
    #[inline]
    pub(crate) fn send_released(&mut self) {
        if self.held.releasable() == 0 {
            return;
        }
        let Self { ids, sessions, held, dropped, .. } = self;
        held.send_released(|(id, message)| {
            let result = match ids.binary_search(id).map(|at| &sessions[at].publication) {
                Ok(PublicationState::Open(publication)) => offer(publication, message, &[]),
                Ok(_) => Err(OfferError::NotConnected),
                Err(_) => Ok(()),
            };
            match result {
                Ok(()) => Delivery::Sent,
                Err(OfferError::BackPressured) => Delivery::Blocked,
                Err(_) => {
                    dropped.insert(*id);
                    Delivery::Lost
                }
            }
        });
    }

    /// A claim among the messages that wait, with the errors of one in the client's stream.
    /// `longest` gives the limit of that stream.
    #[cold]
    fn claim_held(
        &mut self,
        session: ClusterSessionId,
        length: usize,
        longest: fn(&Publication) -> usize,
    ) -> Result<MessageClaim<'_>, SendError> {
        let Some((publication, header)) = self.publication_and_header(session)? else {
            return Ok(MessageClaim::unsent(length));
        };
        let longest = longest(publication).saturating_sub(SESSION_HEADER_LENGTH);
        if length > longest {
            return Err(SendError::TooLong { length, longest });
        }
        let messages = self.held.reserve(header.len() + length).ok_or(SendError::BackPressured)?;
        Ok(MessageClaim::in_list_after(messages, session, &header, length))
    }

    #[cold]
    fn send_held(&mut self, session: ClusterSessionId, parts: &[&[u8]]) -> Result<(), SendError> {
        let length = parts.iter().map(|part| part.len()).sum();
        let mut claim = self.claim_held(session, length, Publication::message_length_max)?;
        let mut offset = 0;
        for part in parts {
            claim.write(offset, part);
            offset += part.len();
        }
        claim.commit();
        Ok(())
    }

    /// Whether the container has to wait before it reads the next event, because the driver is
    /// still creating a publication. Without this wait, the service's first messages to the client
    /// would fail. The wait ends after [`CHANNEL_WAIT_MAX`] at the latest.
    pub(crate) const fn is_waiting(&self) -> bool {
        self.is_waiting
    }

    /// The publication to a client, and the encoded header for a message to this client. `None` if
    /// this member does not lead, and so sends nothing.
    #[inline(always)]
    fn publication_and_header(
        &self,
        session: ClusterSessionId,
    ) -> Result<Option<(&Publication, [u8; SESSION_HEADER_LENGTH])>, SendError> {
        let at = self.ids.binary_search(&session);
        let at = at.map_err(|_| SendError::UnknownSession(session))?;
        if !self.is_leading {
            return Ok(None);
        }
        let (Some(header), PublicationState::Open(publication)) =
            (self.header, &self.sessions[at].publication)
        else {
            return Err(SendError::NotConnected);
        };
        let header = SessionMessageHeader { cluster_session_id: session.0, ..header };
        Ok(Some((publication, header.to_bytes())))
    }

    /// Checks which publications the driver has created or refused since the last call. Returns
    /// their number. If any was refused, also returns a text for the error log, which describes
    /// only the last refusal.
    pub(crate) fn poll(&mut self, handle: &Handle, now: Nanos) -> (usize, Option<String>) {
        let (mut done, mut refused) = (0, None);
        self.is_waiting = false;
        self.send_released();
        self.held.expire(now, |id| self.dropped.extend(self.ids.binary_search(&id).map(|_| id)));
        if !std::mem::take(&mut self.has_pending) {
            return (done, refused);
        }
        for (id, session) in self.ids.iter().zip(&mut self.sessions) {
            let PublicationState::Pending { publication, since } = &mut session.publication else {
                continue;
            };
            match publication.poll() {
                Ok(None) => {
                    self.has_pending = true;
                    let since = *since.get_or_insert(now);
                    self.is_waiting |= now - since < CHANNEL_WAIT_MAX;
                    continue;
                }
                Ok(Some(publication)) => session.publication = PublicationState::Open(publication),
                // Aeron's driver is still closing an endpoint that the channel needs.
                Err(error) if error.is_temporary() => {
                    let since = *since.get_or_insert(now);
                    session.request(handle, Some(since));
                    self.has_pending = true;
                    self.is_waiting |= now - since < CHANNEL_WAIT_MAX;
                    continue;
                }
                Err(error) => {
                    session.publication = PublicationState::None;
                    refused = Some(format!("response channel of session {}: {error}", id.0));
                }
            }
            done += 1;
        }
        (done, refused)
    }
}

impl Egress for Sessions {
    fn send(&mut self, session: ClusterSessionId, parts: &[&[u8]]) -> Result<(), SendError> {
        if self.answers.session == Some(session) && self.join_answer(parts) {
            return Ok(());
        }
        if self.held.takes() {
            return self.send_held(session, parts);
        }
        let Some((publication, header)) = self.publication_and_header(session)? else {
            return Ok(());
        };
        // Most messages have one part and are accepted at once. If this attempt fails, `offer`
        // makes another one and returns the error.
        if let [payload] = parts
            && publication.offer_vectored(&[&header, payload]).is_ok()
        {
            return Ok(());
        }
        offer(publication, &header, parts).map_err(send_error)
    }

    fn try_claim(
        &mut self,
        session: ClusterSessionId,
        length: usize,
    ) -> Result<MessageClaim<'_>, SendError> {
        self.send_answers();
        if self.held.takes() {
            return self.claim_held(session, length, Publication::payload_length_max);
        }
        let Some((publication, header)) = self.publication_and_header(session)? else {
            return Ok(MessageClaim::unsent(length));
        };
        let framed_length = SESSION_HEADER_LENGTH.saturating_add(length);
        // Repeats the claim once after an `AdminAction`, for the same reason as `offer`.
        let claimed = match publication.try_claim(framed_length) {
            Err(OfferError::AdminAction) => publication.try_claim(framed_length),
            claimed => claimed,
        };
        let claim = claimed.map_err(send_error)?;
        Ok(MessageClaim::in_stream(claim, &header))
    }

    fn take_dropped(&mut self) -> Option<ClusterSessionId> {
        self.dropped.pop_first()
    }

    fn on_failed_handler(&mut self, position: i64, cause: Option<String>) {
        self.send_answers();
        if !runtime::point::is_bug_injected("failure-answered-at-once") {
            self.held.hold();
        }
        self.failed_handlers.push((position, cause));
    }

    fn sessions(&self) -> &[ClusterSessionId] {
        &self.ids
    }

    fn principal(&self, session: ClusterSessionId) -> Option<&[u8]> {
        let at = self.ids.binary_search(&session).ok()?;
        Some(&self.sessions[at].principal)
    }

    fn response_channel(&self, session: ClusterSessionId) -> Option<(&str, StreamId)> {
        let session = &self.sessions[self.ids.binary_search(&session).ok()?];
        let channel = str::from_utf8(&session.response_channel).ok()?;
        Some((channel, StreamId(session.response_stream_id)))
    }
}

/// Converts an `OfferError` into a `SendError`. The lengths in an `OfferError` include the session
/// header; those in a `SendError` do not.
fn send_error(error: OfferError) -> SendError {
    match error {
        OfferError::MessageTooLong { length, max } => SendError::TooLong {
            length: length - SESSION_HEADER_LENGTH,
            longest: max.saturating_sub(SESSION_HEADER_LENGTH),
        },
        OfferError::AdminAction | OfferError::BackPressured => SendError::BackPressured,
        OfferError::Closed
        | OfferError::NotConnected
        | OfferError::MaxPositionExceeded { .. }
        | OfferError::WrongBlock { .. } => SendError::NotConnected,
    }
}

/// Offers header and parts as one message. Repeats the offer once after an
/// [`OfferError::AdminAction`]: the publication has only moved to its next term buffer.
#[inline(never)]
fn offer(publication: &Publication, header: &[u8], parts: &[&[u8]]) -> Result<(), OfferError> {
    let mut vectors: [&[u8]; UNCOPIED_PARTS_MAX + 1] = [&[]; UNCOPIED_PARTS_MAX + 1];
    vectors[0] = header;
    let joined;
    let vectors = if let Some(slots) = vectors.get_mut(1..=parts.len()) {
        slots.copy_from_slice(parts);
        &vectors[..=parts.len()]
    } else {
        joined = parts.concat();
        vectors[1] = &joined;
        &vectors[..2]
    };
    match publication.offer_vectored(vectors) {
        Err(OfferError::AdminAction) => publication.offer_vectored(vectors).map(drop),
        offered => offered.map(drop),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn session(principal: &[u8]) -> Session {
        Session::new(102, b"aeron:ipc".to_vec(), principal.to_vec())
    }

    fn open_two() -> Sessions {
        let mut sessions = Sessions::default();
        assert!(sessions.open(ClusterSessionId(7), session(b"seven")));
        assert!(sessions.open(ClusterSessionId(3), session(b"three")));
        sessions.set_event(1, 10);
        sessions
    }

    #[test]
    fn sessions_are_sorted_and_cannot_be_opened_twice() {
        let mut sessions = open_two();
        assert_eq!(sessions.sessions(), [ClusterSessionId(3), ClusterSessionId(7)]);
        assert_eq!(sessions.principal(ClusterSessionId(7)), Some(&b"seven"[..]));
        let response_channel = sessions.response_channel(ClusterSessionId(7));
        assert_eq!(response_channel, Some(("aeron:ipc", StreamId(102))));
        assert!(!sessions.open(ClusterSessionId(7), session(b"again")));
        assert!(sessions.close(ClusterSessionId(3)) && !sessions.close(ClusterSessionId(3)));
        assert_eq!(sessions.principal(ClusterSessionId(3)), None);
    }

    #[test]
    fn a_follower_reports_success_without_sending() {
        let mut sessions = open_two();
        assert_eq!(sessions.send(ClusterSessionId(3), &[b"x"]), Ok(()));
        let unknown = ClusterSessionId(4);
        assert_eq!(sessions.send(unknown, &[b"x"]), Err(SendError::UnknownSession(unknown)));
        sessions.try_claim(ClusterSessionId(3), 1).unwrap().commit();
        sessions.set_leading(true);
        assert_eq!(sessions.send(ClusterSessionId(3), &[b"x"]), Err(SendError::NotConnected));
        let claimed = sessions.try_claim(ClusterSessionId(3), 1);
        assert_eq!(claimed.err(), Some(SendError::NotConnected));
    }
}
