//! The side of a handshake that answers, and the limits of what others can make it do.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use ring::hmac;
use runtime::Nanos;
use runtime::identity::Identity;
use wire::sealed::{Cause, HELLO_COOKIE, HELLO_LENGTH, Header, Kind};

use super::{BUDGET, Links, Session};
use crate::handshake::{Handshake, is_of_realm, realm_of_hello};
use crate::keys::Key;
use crate::keys::ring::Realm;

/// An unfinished or failed handshake counts towards the limits for this long.
pub(super) const TIMEOUT: Nanos = Nanos::from_secs(4);
/// With this many of them, a peer must first show by a cookie that it receives at its address.
const UNPROVEN_MAX: usize = 32;
pub(super) const PER_HOST_MAX: usize = 256;
const TOTAL_MAX: usize = 4096;
const COOKIE_LIFETIME: Nanos = Nanos::from_secs(120);

struct Response {
    /// The source and the index of the hello.
    hello: (SocketAddr, u32),
    realm: Realm,
    /// After a failure, its cause and the refused key.
    state: Result<Handshake, (Cause, Option<Identity>)>,
    reply: Vec<u8>,
    began: Nanos,
}

/// The handshakes that this side has answered, and that are not complete.
#[derive(Default)]
pub(super) struct Responses {
    by_index: BTreeMap<u32, Box<Response>>,
    by_hello: BTreeMap<(SocketAddr, u32), u32>,
    cookie_key: Option<Key>,
}

impl Responses {
    pub(super) fn len(&self) -> usize {
        self.by_index.len()
    }

    pub(super) fn has(&self, index: u32) -> bool {
        self.by_index.contains_key(&index)
    }

    pub(super) fn has_answered(&self, source: SocketAddr, remote_index: u32) -> bool {
        self.by_hello.contains_key(&(source, remote_index))
    }

    pub(super) fn retain(&mut self, keeps_age: impl Fn(Nanos) -> bool, now: Nanos) {
        self.by_index.retain(|_, response| keeps_age(now - response.began));
        self.by_hello.retain(|_, index| self.by_index.contains_key(index));
    }

    fn has_room_for(&self, host: IpAddr) -> bool {
        let later = self.by_hello.range((SocketAddr::new(host, 0), 0)..);
        let count = later.take_while(|((source, _), _)| source.ip() == host).count();
        count < PER_HOST_MAX && self.len() < TOTAL_MAX
    }

    fn cookie(&mut self, source: SocketAddr, now: Nanos) -> u64 {
        let key =
            hmac::Key::new(hmac::HMAC_SHA256, self.cookie_key.get_or_insert_with(crate::random));
        let code = hmac::sign(&key, format!("{source} {}", now.0 / COOKIE_LIFETIME.0).as_bytes());
        u64::from_le_bytes(*code.as_ref().first_chunk().expect("it has 32 bytes"))
    }
}

impl Links {
    pub(super) fn on_hello(
        &mut self,
        source: SocketAddr,
        header: Header,
        bytes: &[u8],
        now: Nanos,
    ) {
        let Self { output, responses, keys, links, sessions, .. } = self;
        if bytes.len() != HELLO_LENGTH {
            return output.report(source, Cause::Damaged, None);
        }
        let Some(realm) = realm_of_hello(keys, bytes).cloned() else {
            return output.refuse(source, header.index, Cause::ForeignKey, None);
        };
        let hello = (source, header.index);
        if let Some(known) =
            responses.by_hello.get(&hello).and_then(|it| responses.by_index.get(it))
        {
            return output.datagrams.push((source, known.reply.clone()));
        }
        let session = links.get(&source).and_then(|link| sessions.get(&link.current?));
        if session.is_some_and(|it| it.sealer.index == header.index) {
            return output.report(source, Cause::Repeated, None);
        }
        if responses.len() >= UNPROVEN_MAX {
            let value = responses.cookie(source, now);
            if bytes[HELLO_COOKIE] != value.to_le_bytes() {
                let cookie = Header { kind: Kind::Cookie, value, ..header };
                return output.datagrams.push((source, cookie.to_bytes().to_vec()));
            }
        }
        if output.exchanges >= BUDGET || !responses.has_room_for(source.ip()) {
            return output.report(source, Cause::Overload, None);
        }
        output.exchanges += 1;
        let index = self.new_index();
        let header = Header { kind: Kind::Reply, value: index.into(), ..header };
        let mut handshake = Handshake::respond(&self.keys, bytes);
        let reply = handshake.as_mut().and_then(|it| it.introduce(header, &realm));
        let handshake = handshake.filter(|_| reply.is_some());
        let reply = reply.unwrap_or_else(|| {
            self.output.report(source, Cause::Damaged, None);
            Header::refusal(header.index, Cause::Damaged, 0).to_bytes().to_vec()
        });
        self.output.datagrams.push((source, reply.clone()));
        let state = handshake.ok_or((Cause::Damaged, None));
        let response = Response { hello, realm, state, reply, began: now };
        self.responses.by_hello.insert(hello, index);
        self.responses.by_index.insert(index, Box::new(response));
    }

    pub(super) fn on_finish(
        &mut self,
        source: SocketAddr,
        header: Header,
        bytes: &[u8],
        now: Nanos,
    ) {
        let (Self { output, responses, keys, sessions, now_s, .. }, index) =
            (&mut *self, header.index);
        let response = responses.by_index.get_mut(&index).filter(|it| it.hello.0 == source);
        let Some(response) = response else {
            return match sessions.get_mut(&index).filter(|it| it.source == source) {
                // The confirmation was lost.
                Some(session) if keys.realms.iter().any(|realm| is_of_realm(bytes, realm)) => {
                    output.datagrams.push((source, session.sealer.sealed(&[])));
                }
                Some(_) => output.report(source, Cause::Damaged, None),
                None => output.refuse(source, index, Cause::UnknownSession, None),
            };
        };
        if !is_of_realm(bytes, &response.realm) {
            return output.report(source, Cause::Damaged, None);
        }
        let state = std::mem::replace(&mut response.state, Err((Cause::Damaged, None)));
        let verdict = state.and_then(|mut handshake| {
            let peer =
                handshake.identify(bytes, &response.realm).ok_or((Cause::ForeignKey, None))?;
            match keys.check(&peer, *now_s) {
                Ok(()) => Ok((handshake, peer)),
                Err(cause) => Err((cause, peer.key.map(|key| key.identity))),
            }
        });
        let mut session = match verdict {
            Ok(proof) => Session::new((source, source), proof, response.hello.1, now),
            Err((cause, key)) => {
                output.refuse(source, index, cause, key.as_ref());
                response.state = Err((cause, key));
                return;
            }
        };
        responses.by_hello.remove(&response.hello);
        responses.by_index.remove(&index);
        output.datagrams.push((source, session.sealer.sealed(&[])));
        self.make_room(source);
        self.sessions.insert(index, session);
        self.establish(index, now);
    }
}
