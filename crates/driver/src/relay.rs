//! Reaches receivers behind NAT or a firewall through the socket to which they have sent
//! (docs/clients/client-streams.md).
//!
//! ```text
//! subscription with greet=N  --greeting N-------------->  any receive socket
//!                            <-cookie------------------
//!                            --greeting N, cookie------>
//!                            <-setups, data------------   publication with reply-to=N
//!                            --status messages, NAKs--->
//! ```
//! That socket belongs to the receiver agent, and the publication to the sender agent. [`Relay`]
//! passes the datagrams between them. It has a lock and copies, which only such streams pay for.

pub(crate) mod greeter;
pub(crate) mod socket;

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use runtime::Nanos;
use runtime::identity::{Audience, Identity};
use runtime::random::Rng;

/// A greeting counts for this long. Greeters repeat theirs several times meanwhile.
const GREETING_LIFETIME: Nanos = Nanos::from_secs(30);
/// Time between two searches for greetings that count no longer.
const EXPIRY_INTERVAL: Nanos = Nanos::from_secs(5);
/// Maximum number of greetings that are remembered. Beyond it, the older half is forgotten.
const GREETINGS_MAX: usize = 32_768;
/// Maximum number of bytes that wait for the receiver agent.
const OUTGOING_MAX: usize = 1 << 20;
/// Maximum number of frames that wait for one send endpoint.
const FEEDBACK_MAX: usize = 64;

/// The way to a receiver: the local socket that it has greeted, and the source of the greeting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Route {
    pub(crate) local: SocketAddr,
    pub(crate) remote: SocketAddr,
}

/// Datagrams for the receiver agent to send.
#[derive(Default)]
pub(crate) struct Parcels {
    /// The route, the length and the audience of each datagram in `bytes`.
    pub(crate) list: Vec<(Route, usize, Option<Audience>)>,
    pub(crate) bytes: Vec<u8>,
}

/// What sender and receiver share for these streams.
pub(crate) struct Relay {
    secret: [u64; 2],
    has_outgoing: AtomicBool,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// By the number of the greeting, with the time of its last arrival.
    routes: BTreeMap<i64, (Route, Nanos)>,
    next_expiry: Nanos,
    outgoing: Parcels,
    /// Frames of receivers, by their source and by the id of the send endpoint that waits for them.
    feedback: BTreeMap<(SocketAddr, u64), Vec<Feedback>>,
}

/// A frame, and the key of its sender.
type Feedback = (Vec<u8>, Option<Identity>);

impl Relay {
    pub(crate) fn new(mut rng: Rng) -> Self {
        let secret = [rng.next_u64(), rng.next_u64()];
        Self { secret, has_outgoing: AtomicBool::new(false), state: Mutex::default() }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Remembers a greeting whose cookie proves that its source receives. Otherwise remembers
    /// nothing, and returns the cookie to send to the source.
    pub(crate) fn on_greeting(
        &self,
        (number, cookie): (i64, i64),
        route: Route,
        now: Nanos,
    ) -> Option<i64> {
        let mut hasher = DefaultHasher::new();
        (self.secret, number, route.remote).hash(&mut hasher);
        let expected = hasher.finish().cast_signed();
        if cookie != expected {
            return Some(expected);
        }
        let mut state = self.state();
        if state.routes.len() >= GREETINGS_MAX {
            state.expire(now);
        }
        state.routes.insert(number, (route, now));
        None
    }

    /// Forgets the greeters that have gone.
    pub(crate) fn on_timer(&self, now: Nanos) {
        let mut state = self.state();
        if now >= state.next_expiry {
            state.expire(now);
        }
    }

    /// A status message, NAK or error frame has arrived at a receive socket.
    pub(crate) fn on_feedback(&self, source: SocketAddr, frame: &[u8], sender: Option<&Identity>) {
        let mut state = self.state();
        let waiting = state.feedback.range_mut((source, 0)..=(source, u64::MAX));
        let with_room = waiting.filter(|(_, frames)| frames.len() < FEEDBACK_MAX);
        with_room.for_each(|(_, frames)| frames.push((frame.to_vec(), sender.cloned())));
    }

    /// Exchanges the empty `parcels` for those that wait. Returns whether there are any.
    #[inline]
    pub(crate) fn take_outgoing(&self, parcels: &mut Parcels) -> bool {
        // Relaxed: the lock orders the parcels.
        if !self.has_outgoing.load(Ordering::Relaxed) {
            return false;
        }
        let mut state = self.state();
        self.has_outgoing.store(false, Ordering::Relaxed);
        std::mem::swap(parcels, &mut state.outgoing);
        true
    }

    /// Returns how many of the datagrams have found room.
    fn send(
        &self,
        state: &mut State,
        (route, audience): (Route, Option<&Audience>),
        datagrams: &[&[u8]],
    ) -> usize {
        let Parcels { list, bytes } = &mut state.outgoing;
        let before = list.len();
        for datagram in datagrams {
            if bytes.len() + datagram.len() > OUTGOING_MAX {
                break;
            }
            list.push((route, datagram.len(), audience.cloned()));
            bytes.extend_from_slice(datagram);
        }
        self.has_outgoing.store(true, Ordering::Relaxed);
        list.len() - before
    }
}

impl State {
    fn expire(&mut self, now: Nanos) {
        self.next_expiry = now + EXPIRY_INTERVAL;
        self.routes.retain(|_, (_, heard_at)| now - *heard_at < GREETING_LIFETIME);
        if self.routes.len() >= GREETINGS_MAX / 2 {
            let mut times: Vec<Nanos> = self.routes.values().map(|(_, at)| *at).collect();
            let median = *times.select_nth_unstable(self.routes.len() - GREETINGS_MAX / 2).1;
            self.routes.retain(|_, (_, heard_at)| *heard_at > median);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn route(port: u16) -> Route {
        Route { local: ([10, 0, 0, 1], 9_002).into(), remote: ([10, 0, 0, 2], port).into() }
    }

    fn greet(relay: &Relay, number: i64, now: Nanos) {
        let cookie = relay.on_greeting((number, 0), route(1), now).unwrap();
        assert_eq!(relay.on_greeting((number, cookie), route(1), now), None);
    }

    #[test]
    fn a_greeting_counts_only_with_the_cookie_of_its_source_and_number() {
        let relay = Relay::new(Rng::new(1, "test"));
        let cookie = relay.on_greeting((7, 0), route(1), Nanos(0)).unwrap();
        assert!(relay.on_greeting((7, cookie), route(2), Nanos(0)).is_some());
        assert!(relay.on_greeting((8, cookie), route(1), Nanos(0)).is_some());
        assert!(relay.state().routes.is_empty());
        assert_eq!(relay.on_greeting((7, cookie), route(1), Nanos(0)), None);
        assert_eq!(relay.state().routes[&7].0, route(1));
    }

    #[test]
    fn old_greetings_are_forgotten_and_their_number_is_limited() {
        let relay = Relay::new(Rng::new(1, "test"));
        (0..40_000).for_each(|number| greet(&relay, number, Nanos(number)));
        let is_known = |number| relay.state().routes.contains_key(&number);
        assert!(relay.state().routes.len() <= GREETINGS_MAX && !is_known(0) && is_known(39_999));
        greet(&relay, 5, Nanos::from_secs(20));
        relay.on_timer(Nanos::from_secs(31));
        assert_eq!(relay.state().routes.len(), 1);
    }
}
