//! Requests with a caller and an idempotency key, as gateways send them (I-49 in
//! docs/internals/invariants.md). All client processes draw from the same few keys, so each repeats
//! what others have sent, before and after the keys expire.

use std::collections::BTreeMap;
use std::time::Duration;

use runtime::random::Rng;
use wire::numbered::envelope::{Envelope, KEY_REUSED, KEYS_FULL, NO_GATEWAY};

use super::oracle::{AppliedEvent, Oracle};

/// How long the main service keeps the answer to a key.
pub(super) const KEY_TIME: Duration = Duration::from_secs(5);
/// The members measure the running time to within 500 ms, with clocks that may drift.
const AGE_ERROR_MAX: Duration = Duration::from_millis(520);
const CALLERS: [&[u8]; 3] = [b"", b"ann", b"bob"];

/// A request with a key. Its payload has all fields, so that the service can report them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct KeyedRequest {
    /// An index into `CALLERS`.
    caller: u8,
    key: u8,
    body: u8,
}

impl KeyedRequest {
    /// Each key is in use for 8 s.
    pub(super) fn draw(oracle: &mut Oracle, rng: &mut Rng) -> Self {
        let is_for_itself = !oracle.are_clients_gateways() && rng.chance(0.9);
        let key = oracle.now.as_millis().cast_unsigned() / 500 + rng.below(16);
        let request = Self {
            caller: if is_for_itself { 0 } else { 1 + u8::from(rng.chance(0.5)) },
            key: key.to_le_bytes()[0],
            body: rng.chance(0.1).into(),
        };
        oracle.times.on_key_used((request.caller, request.key), oracle.now);
        request
    }

    pub(super) fn encode(self) -> Vec<u8> {
        let Self { caller, key, body } = self;
        let payload = &[caller, key, body];
        let envelope = Envelope { caller: CALLERS[usize::from(caller)], key: &[key], payload };
        envelope.encode().expect("the names are short")
    }

    /// `None` unless the service was told the caller that has sent this payload.
    pub(super) fn decode(payload: &[u8], told: Option<&[u8]>) -> Option<Self> {
        let &[caller, key, body] = payload else { return None };
        (*CALLERS.get(usize::from(caller))? == told.unwrap_or_default()).then_some(Self {
            caller,
            key,
            body,
        })
    }
}

/// By caller and key, in the order of the log.
pub(super) type Executions = BTreeMap<(u8, u8), Vec<Execution>>;

pub(super) struct Execution {
    body: u8,
    event_count: u64,
    applied: AppliedEvent,
    is_answered: bool,
}

impl Oracle {
    /// The room of the main service: for about eight keys, or for all.
    pub(super) const fn key_bytes(&self) -> usize {
        if self.keeps_few_keys { 2 << 10 } else { 1 << 20 }
    }

    /// Their key, if they have one, is only that of a client.
    const fn are_clients_gateways(&self) -> bool {
        self.principal.is_none()
    }

    const fn is_permitted(&self, request: KeyedRequest) -> bool {
        request.caller == 0 || self.are_clients_gateways()
    }

    /// Returns the violation, if this execution is one.
    pub(super) fn on_keyed_executed(
        &mut self,
        request: KeyedRequest,
        applied: AppliedEvent,
    ) -> Option<String> {
        if !self.is_permitted(request) {
            return Some(format!("I-49: {request:?} is executed, but no gateway has sent it"));
        }
        let event_count = self.event_count() + 1;
        let executions = self.keyed.as_mut()?.entry((request.caller, request.key)).or_default();
        let last = executions.last().map(|it| it.applied.time);
        executions.push(Execution { body: request.body, event_count, applied, is_answered: false });
        let age = Duration::from_millis(applied.time.abs_diff(last?));
        let repetitions = executions.len() as u32 - 1;
        let running = self.times.age_max((request.caller, request.key), self.now) / repetitions;
        // Until the newest format is activated, keys age by the time of the log.
        let has_aged = age > KEY_TIME && self.has_old_format;
        (running + AGE_ERROR_MAX <= KEY_TIME && !has_aged).then(|| {
            format!("I-49: {request:?} is executed again after {age:?}, {running:?} of running")
        })
    }

    pub(super) fn on_keyed_answered(&mut self, request: KeyedRequest, answer: &[u8]) {
        let is_permitted = self.is_permitted(request);
        let all = self.keyed.as_mut().and_then(|it| it.get_mut(&(request.caller, request.key)));
        let mut committed =
            all.into_iter().flatten().filter(|it| it.applied.position <= self.committed);
        let is_right = match answer {
            NO_GATEWAY => !is_permitted,
            KEYS_FULL => {
                self.totals.refused_keys += 1;
                is_permitted && self.keeps_few_keys
            }
            KEY_REUSED => committed.any(|it| it.body != request.body),
            _ => committed.any(|it| {
                let state = [it.event_count, it.applied.hash].map(u64::to_le_bytes);
                let is_its_answer = it.body == request.body && state.as_flattened() == answer;
                self.totals.repeated_keys += u64::from(is_its_answer && it.is_answered);
                it.is_answered |= is_its_answer;
                is_its_answer
            }),
        };
        if !is_right {
            self.fail(format!("I-49: {request:?} gets the answer {}", answer.escape_ascii()));
        }
    }
}
