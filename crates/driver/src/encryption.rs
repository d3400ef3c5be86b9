//! Seals every datagram of a driver that has keys. The crate `security` decides; [`socket`] does
//! its I/O, and [`keeper`] is the conductor's part.

pub(crate) mod keeper;
mod revocations;
pub(crate) mod socket;

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use runtime::Nanos;
use security::{Event, Keyring, Policy, Refusal, Revocations};
use wire::counters::table::CounterRow;
use wire::counters::table::encryption as rows;
use wire::sealed::{Cause, Header, Kind};

/// The sockets' clock advances in such steps, so that threads rarely write it.
const CLOCK_STEP: Nanos = Nanos::from_micros(200);
/// Maximum number of different refusals that wait for the conductor. Further ones are only counted.
const REFUSALS_MAX: usize = 64;

/// What the sockets of a driver share with its conductor. The atomics publish no other data, so all
/// accesses are relaxed. No sealed datagram needs the lock.
pub(crate) struct Shared {
    policy: Policy,
    clock: AtomicI64,
    /// Grows when the sockets are to check their sessions against `state`.
    tick: AtomicU64,
    /// Whether the conductor has something to log or to load.
    has_news: AtomicBool,
    /// In the order of [`rows::COUNTERS`].
    values: [AtomicI64; rows::COUNTERS.len()],
    state: Mutex<State>,
}

struct State {
    keys: Arc<Keyring>,
    /// Seconds since 1970.
    now_s: i64,
    /// When the first key of a peer expires, for each of the last ticks. A sleeping socket misses
    /// some of them.
    expiries_s: [i64; 4],
    refusals: BTreeSet<Refusal>,
    /// What members have told since the conductor's last look.
    learned: Revocations,
    reading: Option<keeper::Reading>,
}

impl Shared {
    /// Each agent with sockets calls this at the start of a pass.
    #[inline]
    pub(crate) fn advance(&self, now: Nanos) {
        if now >= self.now() + CLOCK_STEP {
            self.clock.fetch_max(now.0, Relaxed);
        }
    }

    #[inline]
    fn now(&self) -> Nanos {
        Nanos(self.clock.load(Relaxed))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn value(&self, row: &CounterRow) -> &AtomicI64 {
        let index = rows::COUNTERS.iter().position(|it| it.type_id == row.type_id);
        &self.values[index.expect("the row is of this section")]
    }

    fn on_revocations(&self, keys: &Revocations) {
        if keys.count() > 0 {
            self.state().learned.merge(keys);
            self.has_news.store(true, Relaxed);
        }
    }

    fn on_event(&self, event: Event) {
        let row = match &event {
            Event::Established => rows::HANDSHAKES,
            Event::Refused(refusal) if refusal.is_by_peer => rows::REFUSED_BY_PEERS,
            Event::Refused(refusal) => match refusal.cause {
                Cause::ClearText => rows::CLEAR_TEXT,
                Cause::ForeignKey => rows::FOREIGN_KEY,
                Cause::Expired => rows::EXPIRED,
                Cause::Revoked => rows::REVOKED,
                Cause::Role => rows::ROLE,
                Cause::UnknownSession => rows::UNKNOWN_SESSION,
                Cause::Repeated => rows::REPEATED,
                Cause::Overload => rows::OVERLOAD,
                _ => rows::DAMAGED,
            },
        };
        self.value(row).fetch_add(1, Relaxed);
        if let Event::Refused(refusal) = event
            && !refusal.is_routine()
            && let refusals = &mut self.state().refusals
            && refusals.len() < REFUSALS_MAX
        {
            refusals.insert(refusal);
            self.has_news.store(true, Relaxed);
        }
    }
}

/// The error of a driver without keys for a datagram which shows that its peer requires them.
pub(crate) fn missing_key(datagram: &[u8], host: Option<IpAddr>) -> Option<String> {
    let header = Header::decode(datagram)?;
    let (cause, is_by_peer) = match header.cause() {
        Some((Cause::ClearText, _)) => (Cause::ClearText, true),
        None if header.kind == Kind::Hello && header.value != 0 => (Cause::NoKey, false),
        _ => return None,
    };
    Some(Refusal { cause, is_by_peer, host, key: None, stream_id: 0 }.text())
}
