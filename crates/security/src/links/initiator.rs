//! The side of a handshake that has something to send.

use std::net::SocketAddr;

use runtime::Nanos;
use runtime::identity::Audience;
use wire::sealed::{Cause, HELLO_COOKIE, Header, Kind};

use super::{BUDGET, Link, Links, Session};
use crate::handshake::{Handshake, is_of_realm};

/// The least time between two messages grows with the age of the attempt, within these bounds.
const INTERVAL: (Nanos, Nanos) = (Nanos::from_millis(1), Nanos::from_millis(15));
const INTERVAL_AFTER_FAILURE: Nanos = Nanos::from_millis(250);
const INTERVAL_BESIDE_CLEAR: Nanos = Nanos::from_secs(1);
/// After this time an attempt begins anew.
const TIMEOUT: Nanos = Nanos::from_secs(10);
/// Maximum number of frames that wait for a handshake.
const HELD_MAX: usize = 4;
/// An older setup would begin an image so far behind its stream that it could not catch up.
const HELD_AGE_MAX: Nanos = Nanos::from_millis(100);
/// Maximum number of links that are searched for an answer from an unexpected address.
const SEARCHED_MAX: usize = 64;

pub(super) struct Attempt {
    pub(super) index: u32,
    phase: Phase,
    /// The hello or the finish. Repeating it costs no key exchange.
    message: Vec<u8>,
    began: Nanos,
    sent_at: Option<Nanos>,
    /// Frames without payload that follow the finish, so that a stream need not wait for its next
    /// setup.
    held: Vec<(Vec<u8>, Option<Audience>, Nanos)>,
}

enum Phase {
    Greeting(Handshake),
    Finishing { remote_index: u32 },
    Failed,
}

impl Attempt {
    pub(super) fn is_over(&self, now: Nanos) -> bool {
        matches!(self.phase, Phase::Failed) || now - self.began >= TIMEOUT
    }

    pub(super) const fn has_session(&self) -> bool {
        matches!(self.phase, Phase::Finishing { .. })
    }

    /// The index in the message that is under way.
    const fn sent_index(&self) -> Option<u32> {
        match self.phase {
            Phase::Greeting(_) => Some(self.index),
            Phase::Finishing { remote_index } => Some(remote_index),
            Phase::Failed => None,
        }
    }
}

impl Links {
    /// Begins a handshake, or repeats its last message if that is due.
    #[cold]
    pub(super) fn initiate(
        &mut self,
        to: SocketAddr,
        frame: Option<(&[u8], Option<&Audience>)>,
        now: Nanos,
    ) {
        let is_due = self.links.get(&to).is_some_and(|link| link.attempt.is_none());
        let new = is_due.then(|| self.new_attempt(to, now)).flatten();
        let Some(link) = self.links.get_mut(&to) else { return };
        link.attempt = link.attempt.take().or(new);
        let Some(attempt) = link.attempt.as_mut().filter(|it| it.sent_index().is_some()) else {
            return;
        };
        if let Some((frame, audience)) = frame {
            attempt.held.retain(|(held, ..)| held != frame);
            attempt.held.truncate(HELD_MAX - 1);
            attempt.held.insert(0, (frame.to_vec(), audience.cloned(), now));
        } else if link.is_clear {
            attempt.held.clear();
        }
        let interval = match link.failure {
            _ if link.is_clear && frame.is_none() => INTERVAL_BESIDE_CLEAR,
            Some(_) => INTERVAL_AFTER_FAILURE,
            None => Nanos((now - attempt.began).0 / 8).clamp(INTERVAL.0, INTERVAL.1),
        };
        if attempt.sent_at.is_none_or(|at| now - at >= interval) {
            attempt.sent_at = Some(now);
            self.output.datagrams.push((to, attempt.message.clone()));
        }
    }

    fn new_attempt(&mut self, to: SocketAddr, now: Nanos) -> Option<Box<Attempt>> {
        self.output.exchanges += 1;
        let index = (self.output.exchanges <= BUDGET).then(|| self.new_index())?;
        let is_required = !self.policy.allows_clear(to);
        let (handshake, message) = Handshake::initiate(&self.keys, index, is_required)?;
        let (phase, held) = (Phase::Greeting(handshake), Vec::new());
        Some(Box::new(Attempt { index, phase, message, began: now, sent_at: None, held }))
    }

    /// The link that an answer is for. A host with several addresses may answer from any of them.
    pub(super) fn find(
        &self,
        source: SocketAddr,
        is_meant: impl Fn(&SocketAddr, &Link) -> bool,
    ) -> Option<SocketAddr> {
        let others = self.links.iter().take(SEARCHED_MAX);
        let mut links = self.links.get_key_value(&source).into_iter().chain(others);
        links.find(|(address, link)| is_meant(address, link)).map(|(address, _)| *address)
    }

    fn find_greeting(&self, source: SocketAddr, index: u32) -> Option<SocketAddr> {
        let is_meant = |it: &Attempt| it.index == index && matches!(it.phase, Phase::Greeting(_));
        self.find(source, |_, link| link.attempt.as_deref().is_some_and(is_meant))
    }

    pub(super) fn on_cookie(&mut self, source: SocketAddr, header: Header) {
        let cookie = header.value.to_le_bytes();
        if let Some(address) = self.find_greeting(source, header.index)
            && let Some(attempt) = self.links.get_mut(&address).and_then(|it| it.attempt.as_mut())
            && attempt.message[HELLO_COOKIE] != cookie
        {
            attempt.message[HELLO_COOKIE].copy_from_slice(&cookie);
            self.output.datagrams.push((address, attempt.message.clone()));
        }
    }

    pub(super) fn on_reply(
        &mut self,
        source: SocketAddr,
        header: Header,
        bytes: &[u8],
        now: Nanos,
    ) {
        let Some(address) = self.find_greeting(source, header.index) else {
            return self.output.report(source, Cause::Repeated, None);
        };
        let Self { links, keys, output, sessions, responses, .. } = self;
        let Some(realm) = keys.realms.iter().find(|realm| is_of_realm(bytes, realm)) else {
            return output.report(source, Cause::Damaged, None);
        };
        let Some(Link { attempt: Some(attempt), failure, .. }) = links.get_mut(&address) else {
            return;
        };
        let Phase::Greeting(mut handshake) = std::mem::replace(&mut attempt.phase, Phase::Failed)
        else {
            return;
        };
        let (remote_index, peer) = (header.value as u32, handshake.identify(bytes, realm));
        let verdict = peer.as_ref().map_or(Err(Cause::ForeignKey), |it| keys.check(it, self.now_s));
        if let Err(cause) = verdict {
            *failure = Some((cause, now));
            let key = peer.and_then(|it| it.key).map(|it| it.identity);
            return output.refuse(address, header.index, cause, key.as_ref());
        }
        let finish = Header { kind: Kind::Finish, index: remote_index, value: 0 };
        let is_taken = sessions.contains_key(&attempt.index) || responses.has(attempt.index);
        let (Some(peer), Some(finish), false) =
            (peer, handshake.introduce(finish, realm), is_taken)
        else {
            return;
        };
        let mut session = Session::new((address, source), (handshake, peer), remote_index, now);
        output.datagrams.push((address, finish.clone()));
        for (frame, audience, at) in attempt.held.drain(..).rev() {
            if now - at <= HELD_AGE_MAX && audience.is_none_or(|it| it.includes(session.identity()))
            {
                output.datagrams.push((address, session.sealer.sealed(&frame)));
            }
        }
        attempt.phase = Phase::Finishing { remote_index };
        (attempt.message, attempt.sent_at, attempt.began) = (finish, Some(now), now);
        sessions.insert(attempt.index, session);
    }

    /// Handles a refusal that is not sealed. Anyone on the path can forge one, so it ends no
    /// session, and allows no clear text that the policy forbids.
    pub(super) fn on_refusal(&mut self, source: SocketAddr, header: Header, now: Nanos) {
        let Some((cause, _)) = header.cause() else {
            return self.output.report(source, Cause::Damaged, None);
        };
        let index = Some(header.index);
        let is_of_attempt =
            |link: &Link| link.attempt.as_ref().and_then(|it| it.sent_index()) == index;
        let address = self.find(source, |address, link| {
            let session = link.current.and_then(|it| self.sessions.get(&it));
            let is_of_clear_text = header.index == 0 && *address == source && session.is_none();
            is_of_attempt(link) || session.map(|it| it.sealer.index) == index || is_of_clear_text
        });
        let Some((address, link)) = address.and_then(|it| Some((it, self.links.get_mut(&it)?)))
        else {
            if self.responses.has_answered(source, header.index) {
                self.output.on_refused(source, (cause, 0));
            }
            return;
        };
        match (cause, is_of_attempt(link)) {
            (Cause::UnknownSession, true) => link.end_attempt(&mut self.sessions),
            (_, true) => link.failure = Some((cause, now)),
            (_, false) => (link.is_doubted, link.is_clear) = (true, false),
        }
        match cause {
            Cause::UnknownSession => self.initiate(address, None, now),
            Cause::NoKey if self.policy.allows_clear(address) => {}
            _ => self.output.on_refused(source, (cause, 0)),
        }
    }
}
