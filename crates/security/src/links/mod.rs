//! [`Links`]: the sessions of one socket with its peers.
//!
//! ```text
//! initiator  --hello-->  <--reply--  --finish-->  <--sealed, empty--  responder
//! ```
//! The side that has something to send initiates. A handshake has no timer: the driver repeats its
//! setups and heartbeats, and each of them repeats the message that is due.

mod clear;
mod initiator;
mod responder;
mod revocations;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use runtime::Nanos;
use runtime::identity::{Audience, Identity};
use wire::sealed::{self, Cause, HEADER_LENGTH, Header, Kind};

use crate::event::{Event, Refusal};
use crate::handshake::Handshake;
use crate::keys::ring::{Keyring, Peer};
use crate::sealing::{Opener, Sealer};
use initiator::Attempt;
use responder::Responses;

/// After this time the next datagram starts a new handshake. The session serves meanwhile.
const RENEWAL_AGE: Nanos = Nanos::from_secs(3600);
const SESSION_AGE_MAX: Nanos = Nanos::from_secs(2 * 3600);
/// A peer is forgotten after this time without a datagram in either direction.
const IDLE_TIMEOUT: Nanos = Nanos::from_secs(30);
/// A peer that may use clear text and is silent for this long may have restarted without keys.
const SILENCE: Nanos = Nanos::from_secs(3);
/// Maximum number of peers of one socket.
const LINKS_MAX: usize = 32_768;
/// Maximum number of key exchanges, and of answers to strangers, between two calls of
/// [`Links::drain`]. So a pass of the driver stays short.
const BUDGET: u32 = 16;

/// Who may use clear text.
#[derive(Clone, Debug, Default)]
pub struct Policy {
    /// Whether everybody may.
    pub accepts_clear: bool,
    /// The hosts that may in any case.
    pub exempt: Vec<IpAddr>,
}

impl Policy {
    fn allows_clear(&self, peer: SocketAddr) -> bool {
        self.accepts_clear || self.exempt.contains(&peer.ip().to_canonical())
    }
}

/// How datagrams reach a peer.
#[allow(missing_docs)]
pub enum Path<'a> {
    Sealed(&'a mut Sealer),
    Clear,
    /// They count as lost.
    Closed,
}

/// An accepted datagram.
#[allow(missing_docs)]
pub struct Opened<'a> {
    pub source: SocketAddr,
    pub bytes: &'a [u8],
    pub sender: Option<&'a Identity>,
}

struct Session {
    /// The key of its link.
    address: SocketAddr,
    /// A host with several addresses may answer from another one.
    source: SocketAddr,
    peer: Peer,
    sealer: Sealer,
    opener: Opener,
    created: Nanos,
    last_heard: Nanos,
    /// Whether the peer is known to have completed the handshake.
    is_confirmed: bool,
    needs_renewal: bool,
    told: revocations::Told,
}

impl Session {
    fn new(
        (address, source): (SocketAddr, SocketAddr),
        (handshake, peer): (Handshake, Peer),
        remote_index: u32,
        now: Nanos,
    ) -> Box<Self> {
        let (sending, receiving) = handshake.into_keys();
        Box::new(Self {
            address,
            source,
            peer,
            sealer: Sealer::new(sending, remote_index),
            opener: Opener::new(receiving),
            created: now,
            last_heard: now,
            is_confirmed: false,
            needs_renewal: false,
            told: Default::default(),
        })
    }

    fn identity(&self) -> Option<&Identity> {
        self.peer.key.as_ref().map(|key| &key.identity)
    }
}

#[derive(Default)]
struct Link {
    /// The index of the session that sends.
    current: Option<u32>,
    /// The one before it still receives. If both sides initiate at once, the peer may stay with it.
    previous: Option<u32>,
    attempt: Option<Box<Attempt>>,
    last_used: Nanos,
    /// When a publication has last sent. Other frames get no answers.
    last_published: Nanos,
    /// Whether the peer seems to have lost the session. Anyone on the path can claim that, so the
    /// session stays until a new one replaces it.
    is_doubted: bool,
    /// Whether the peer has accepted a stream in clear text.
    is_clear: bool,
    /// Why and when the last handshake has failed.
    failure: Option<(Cause, Nanos)>,
}

/// The sessions of one socket with its peers. After each other call, call [`Links::drain`].
pub struct Links {
    keys: Arc<Keyring>,
    policy: Policy,
    now_s: i64,
    links: BTreeMap<SocketAddr, Link>,
    /// By this side's index. The indexes are random, so nothing may depend on their order.
    sessions: BTreeMap<u32, Box<Session>>,
    responses: Responses,
    output: Output,
}

#[derive(Default)]
struct Output {
    datagrams: Vec<(SocketAddr, Vec<u8>)>,
    events: Vec<Event>,
    revoked: Vec<crate::keys::Key>,
    unprotected: u64,
    exchanges: u32,
    answers: u32,
}

impl Output {
    fn report(&mut self, peer: SocketAddr, cause: Cause, key: Option<&Identity>) {
        let refusal = Refusal { key: key.cloned(), ..Refusal::of(peer.ip(), cause) };
        self.events.push(Event::Refused(refusal));
    }

    fn refuse(&mut self, peer: SocketAddr, index: u32, cause: Cause, key: Option<&Identity>) {
        self.report(peer, cause, key);
        self.answers += 1;
        if self.answers <= BUDGET {
            self.datagrams.push((peer, Header::refusal(index, cause, 0).to_bytes().to_vec()));
        }
    }

    fn on_refused(&mut self, peer: SocketAddr, (cause, stream_id): (Cause, i32)) {
        let refusal = Refusal { is_by_peer: true, stream_id, ..Refusal::of(peer.ip(), cause) };
        self.events.push(Event::Refused(refusal));
    }
}

impl Links {
    /// `now_s` is in seconds since 1970.
    #[must_use]
    pub fn new(keys: Arc<Keyring>, policy: Policy, now_s: i64) -> Self {
        let (links, sessions, responses, output) = Default::default();
        Self { keys, policy, now_s, links, sessions, responses, output }
    }

    /// Decides how datagrams of one stream, beginning with `first`, are sent. Starts or continues a
    /// handshake if one is due. Only the frames of publications have an `audience`.
    #[inline]
    pub fn path(
        &mut self,
        to: SocketAddr,
        first: &[u8],
        audience: Option<&Audience>,
        now: Nanos,
    ) -> Path<'_> {
        self.make_room(to);
        let link = self.links.entry(to).or_default();
        link.last_used = now;
        if audience.is_some() {
            link.last_published = now;
        }
        let (index, is_doubted) = (link.current, link.is_doubted);
        let Some((index, session)) = index.and_then(|it| Some((it, self.sessions.get(&it)?)))
        else {
            return self.path_without_session(to, first, audience, now);
        };
        let is_included = audience.is_none_or(|it| it.includes(session.identity()));
        if is_doubted {
            self.path_without_session(to, first, audience, now);
        } else if session.needs_renewal {
            self.initiate(to, None, now);
        }
        if !is_included {
            // The refusal is sealed. So if another peer has the address by now, it starts anew.
            self.deny(to, clear::stream_of(first));
            return Path::Closed;
        }
        self.sessions.get_mut(&index).map_or(Path::Closed, |it| Path::Sealed(&mut it.sealer))
    }

    /// Reports on both sides that the peer may not use a stream.
    #[cold]
    pub fn deny(&mut self, peer: SocketAddr, stream_id: i32) {
        let session = self.links.get(&peer).and_then(|link| self.sessions.get_mut(&link.current?));
        let key = session.as_ref().and_then(|it| it.identity().cloned());
        let refusal = Refusal { key, stream_id, ..Refusal::of(peer.ip(), Cause::Role) };
        self.output.events.push(Event::Refused(refusal));
        let frame = Header::refusal(0, Cause::Role, stream_id).to_bytes();
        self.output.datagrams.extend(session.map(|it| (peer, it.sealer.sealed(&frame))));
    }

    /// Asks for a handshake, because clear text has arrived for the stream of a key. The peer may
    /// have that key, and not know yet that this side has one too.
    #[cold]
    pub fn challenge(&mut self, peer: SocketAddr) {
        self.output.refuse(peer, 0, Cause::UnknownSession, None);
    }

    /// Handles any datagram. Calls `deliver` if it is accepted, and is not part of a handshake.
    #[inline]
    pub fn on_datagram(
        &mut self,
        (source, bytes): (&SocketAddr, &[u8]),
        scratch: &mut Vec<u8>,
        now: Nanos,
        deliver: impl FnOnce(Opened<'_>),
    ) {
        let header = Header::decode(bytes);
        let Some(Header { kind: Kind::Sealed, index, value: counter }) = header else {
            if self.on_unsealed(*source, header, bytes, now) {
                deliver(Opened { source: *source, bytes, sender: None });
            }
            return;
        };
        let Some(session) = self.sessions.get_mut(&index).filter(|it| it.source == *source) else {
            // The datagram may have overtaken the finish.
            if !self.responses.has(index) {
                self.output.refuse(*source, index, Cause::UnknownSession, None);
            }
            return;
        };
        if let Err(cause) = session.opener.open(counter, &bytes[HEADER_LENGTH..], scratch) {
            return self.output.report(*source, cause, None);
        }
        session.last_heard = now;
        let (source, sender) = (session.address, session.identity());
        if sealed::has_type(scratch) {
            session.on_own_frame(scratch, &self.keys, &mut self.output);
        } else if !scratch.is_empty() {
            self.output.unprotected += u64::from(sender.is_none() && self.keys.has_key());
            deliver(Opened { source, bytes: scratch, sender });
        }
        if !session.is_confirmed {
            self.establish(index, now);
        }
    }

    /// Returns whether to deliver the datagram as it is.
    #[cold]
    fn on_unsealed(
        &mut self,
        source: SocketAddr,
        header: Option<Header>,
        bytes: &[u8],
        now: Nanos,
    ) -> bool {
        match header.map(|header| (header.kind, header)) {
            Some((Kind::Hello, header)) => self.on_hello(source, header, bytes, now),
            Some((Kind::Reply, header)) => self.on_reply(source, header, bytes, now),
            Some((Kind::Finish, header)) => self.on_finish(source, header, bytes, now),
            Some((Kind::Cookie, header)) => self.on_cookie(source, header),
            Some((Kind::Refusal, header)) => self.on_refusal(source, header, now),
            _ if sealed::has_type(bytes) || bytes.len() < HEADER_LENGTH => {
                self.output.report(source, Cause::Damaged, None);
            }
            _ => return self.on_clear(source, bytes),
        }
        false
    }

    /// Whether [`Links::drain`] has anything to do.
    #[inline]
    #[must_use]
    pub const fn has_output(&self) -> bool {
        let Output { datagrams, events, unprotected, revoked, .. } = &self.output;
        !datagrams.is_empty() || !events.is_empty() || *unprotected > 0 || !revoked.is_empty()
    }

    /// Passes on the datagrams to send, and the events. Returns the number of accepted datagrams
    /// that the mode `require` would have refused.
    pub fn drain(
        &mut self,
        mut send: impl FnMut(SocketAddr, &[u8]),
        on_event: impl FnMut(Event),
    ) -> u64 {
        let Output { datagrams, events, unprotected, .. } = std::mem::take(&mut self.output);
        datagrams.iter().for_each(|(to, bytes)| send(*to, bytes));
        events.into_iter().for_each(on_event);
        unprotected
    }

    /// Call this about once a second. Ends the sessions whose keys are no longer valid, and forgets
    /// idle peers. Returns when the first key of a peer expires.
    pub fn on_timer(&mut self, keys: Arc<Keyring>, now_s: i64, now: Nanos) -> i64 {
        let has_new_key = keys.private != self.keys.private;
        (self.keys, self.now_s) = (keys, now_s);
        let Self { links, sessions, keys, output, policy, responses, .. } = self;
        responses.retain(|age| !has_new_key && age < responder::TIMEOUT, now);
        let mut first_expiry_s = i64::MAX;
        links.retain(|&address, link| {
            if link.attempt.as_ref().is_some_and(|it| has_new_key || it.is_over(now)) {
                link.end_attempt(sessions);
            }
            let mut last_heard = Nanos(i64::MIN);
            for (slot, is_current) in [(&mut link.current, true), (&mut link.previous, false)] {
                let Some(session) = slot.and_then(|it| sessions.get_mut(&it)) else { continue };
                let (age, verdict) = (now - session.created, keys.check(&session.peer, now_s));
                last_heard = last_heard.max(session.last_heard);
                session.needs_renewal |= has_new_key || age >= RENEWAL_AGE;
                match (verdict, &session.peer.key) {
                    (Err(cause), _) if is_current => {
                        output.report(address, cause, session.identity())
                    }
                    (_, Some(key)) if is_current => {
                        first_expiry_s = first_expiry_s.min(key.expiry_s)
                    }
                    _ => {}
                }
                // Otherwise these datagrams would keep an idle link alive.
                if is_current && verdict.is_ok() && now - link.last_used < SILENCE {
                    session.tell_revocations(keys, output);
                }
                let is_unused = !is_current && now - session.last_heard >= IDLE_TIMEOUT;
                if verdict.is_err() || age >= SESSION_AGE_MAX || is_unused {
                    slot.take().map(|it| sessions.remove(&it));
                }
            }
            let is_silent = link.current.is_some() && last_heard + SILENCE < link.last_published;
            link.is_doubted |= is_silent && policy.allows_clear(address);
            let is_idle = now - link.last_used.max(last_heard) >= IDLE_TIMEOUT;
            if is_idle {
                link.close(sessions);
            }
            !is_idle
        });
        first_expiry_s
    }

    /// Lets a session send, once both sides have it.
    #[cold]
    fn establish(&mut self, index: u32, now: Nanos) {
        let Some(session) = self.sessions.get_mut(&index) else { return };
        session.is_confirmed = true;
        session.tell_revocations(&self.keys, &mut self.output);
        let link = self.links.entry(session.address).or_default();
        // The peer may go on with a handshake that this side has begun at the same time.
        let attempt = link.attempt.take().filter(|it| it.index != index);
        link.previous.map(|it| self.sessions.remove(&it));
        let (current, previous) = (Some(index), link.current);
        *link = Link { current, previous, attempt, last_used: now, ..Link::default() };
        self.output.events.push(Event::Established);
    }

    #[inline]
    fn make_room(&mut self, address: SocketAddr) {
        if self.links.len() >= LINKS_MAX && !self.links.contains_key(&address) {
            self.evict();
        }
    }

    /// Forgets the older half of the links of the identity that has most, so that no peer displaces
    /// the others. Those that are in use cost a new handshake.
    #[cold]
    fn evict(&mut self) {
        let mut by_identity = BTreeMap::<_, Vec<_>>::new();
        for (address, link) in &self.links {
            let session = link.current.and_then(|it| self.sessions.get(&it));
            let links = by_identity.entry(session.map(|it| it.identity())).or_default();
            links.push((link.last_used, *address));
        }
        let mut most = by_identity.into_values().max_by_key(Vec::len).unwrap_or_default();
        most.sort_unstable();
        for (_, address) in &most[..most.len().div_ceil(2)] {
            self.links.remove(address).unwrap_or_default().close(&mut self.sessions);
        }
    }

    /// Drivers without keys take an index for the length of a frame, so it is positive.
    fn new_index(&self) -> u32 {
        let index = u32::from_le_bytes(crate::random()) >> 1;
        let is_free = |it: &u32| !self.sessions.contains_key(it) && !self.responses.has(*it);
        (index..).find(is_free).expect("the tables have far fewer than 2^31 entries")
    }
}

impl Link {
    fn end_attempt(&mut self, sessions: &mut BTreeMap<u32, Box<Session>>) {
        self.attempt.take().filter(|it| it.has_session()).map(|it| sessions.remove(&it.index));
    }

    fn close(&mut self, sessions: &mut BTreeMap<u32, Box<Session>>) {
        self.end_attempt(sessions);
        for index in [self.current.take(), self.previous.take()].into_iter().flatten() {
            sessions.remove(&index);
        }
    }
}
