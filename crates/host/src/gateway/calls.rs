//! One request or query, from its place in the caller's quota to its answer.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, timeout_at};
use typed::{EXPLAIN_COMMAND, EXPLAIN_QUERY, Refusal};
use wire::numbered::envelope::{Envelope, KEY_WAIT, NO_GATEWAY};

use super::access::Caller;
use super::budget::Lease;
use super::link::Link;
use super::presence::Presence;
use super::problem::Problem;
use super::quota::{Quota, UNIT_BYTES};
use super::turn::Turn;
use super::{Shared, lock};
use connection::ConnectionError;
use connection::PendingAnswer;

/// Each call leases at least this, so that a short answer always has room.
const CALL_BYTES_MIN: usize = 1 << 10;
/// A refusal is delayed for at most this long, in order to name its cause or its wait.
const DETAIL_TIMEOUT: Duration = Duration::from_secs(1);
/// A longer body is not explained, because it has to fit into a query.
const EXPLAINED_BYTES_MAX: usize = 100 << 10;
/// Stands in for a wait that the service does not tell, because callers rely on `Retry-After`.
const UNKNOWN_KEY_WAIT_SECONDS: u64 = 60;

/// The place of one call in its caller's quota and memory.
pub(super) struct Room {
    quota: Arc<Quota>,
    permit: OwnedSemaphorePermit,
    memory: Lease,
}

#[derive(Default)]
pub(super) struct Quotas(Mutex<BTreeMap<Arc<str>, Arc<Quota>>>);

#[derive(Clone, Copy)]
pub(super) enum Kind<'a> {
    /// With its idempotency key, if that is not empty, and with its WebSocket.
    Request(&'a [u8], Option<&'a Presence>),
    Query,
}

enum Pending {
    Request(PendingAnswer),
    LongRequest(Turn<Result<Vec<u8>, ConnectionError>>),
    /// Not sent yet, so that a WebSocket reads on while it waits for its turn.
    Query(Arc<Link>, Vec<u8>),
}

/// A call that waits for its answer.
pub(super) struct Call {
    pending: Pending,
    caller: Arc<str>,
    began: Instant,
    pub(super) is_typed: bool,
    /// Whether the service reserves the texts of refusals.
    has_refusals: bool,
    /// The query that asks why the body is invalid.
    question: Option<Vec<u8>>,
    room: Room,
}

impl Room {
    /// Frees its place among the requests in flight.
    pub(super) fn into_memory(self) -> Lease {
        self.memory
    }
}

impl Shared {
    /// `length` is that of the body, as far as it has arrived.
    pub(super) fn find_room(&self, caller: &Caller, length: usize) -> Result<Room, Problem> {
        let quota = self.quota_of(caller);
        let permit = self.reserve((caller, &quota), 1 + length / UNIT_BYTES)?;
        let memory = self.memory.lease(&caller.name, length.max(CALL_BYTES_MIN))?;
        Ok(Room { quota, permit, memory })
    }

    pub(super) fn widen(
        &self,
        room: &mut Room,
        caller: &Caller,
        length: usize,
    ) -> Result<(), Problem> {
        if let units @ 1.. = 1 + length / UNIT_BYTES - room.permit.num_permits() {
            room.permit.merge(self.reserve((caller, &room.quota), units)?);
        }
        room.memory.grow_to(length)
    }

    pub(super) fn quota_of(&self, caller: &Caller) -> Arc<Quota> {
        let mut quotas = lock(&self.quotas.0);
        if quotas.len() > 2 * self.options.max_connections {
            quotas.retain(|_, quota| Arc::strong_count(quota) > 1);
        }
        let entry = quotas.entry(Arc::clone(&caller.name));
        Arc::clone(entry.or_insert_with(|| Quota::new(self.options.max_in_flight).into()))
    }

    fn reserve(
        &self,
        (caller, quota): (&Caller, &Quota),
        units: usize,
    ) -> Result<OwnedSemaphorePermit, Problem> {
        let (name, max) = (&caller.name, self.options.max_in_flight);
        let units = units.try_into().unwrap_or(u32::MAX);
        Arc::clone(&quota.in_flight).try_acquire_many_owned(units).map_err(|_| {
            Problem::new(429, format!("{name} has reached the limit of {max} requests in flight"))
        })
    }

    /// `began` is when the call arrived. After an error, nothing was sent.
    pub(super) async fn start(
        &self,
        (caller, mut room): (&Caller, Room),
        kind: Kind<'_>,
        body: &[u8],
        began: Instant,
    ) -> Result<Call, Problem> {
        let link = self.link(began + self.timeout).await?;
        let pending = match kind {
            Kind::Query => Pending::Query(Arc::clone(&link), link.wrap(&caller.name, &[], body)?),
            Kind::Request([_, ..], _) if !link.traits.accepts_callers => {
                let text =
                    "this service keeps no idempotency keys: it needs Deduplication::admit_from";
                return Err(Problem::new(501, text));
            }
            // Its keys would belong to this gateway, so another one would execute them again.
            Kind::Request([_, ..], _) if !link.traits.is_gateway => {
                let text = "idempotency keys need a gateway whose key has the role gateway";
                return Err(Problem::new(501, text));
            }
            Kind::Request(key, socket) => {
                let (link, socket) = match socket {
                    Some(socket) => (socket.link(Arc::clone(&link)), socket.number),
                    None => (Arc::clone(&link), 0),
                };
                let turn = timeout_at(began + self.timeout, room.quota.request_turn(body.len()));
                let turn = turn.await.map_err(|_| self.unavailable())?;
                let wrapped = link
                    .traits
                    .accepts_callers
                    .then(|| link.wrap_command((&caller.name, socket), key, body))
                    .transpose()?;
                // Such a service may get `admit_from` while this gateway runs.
                if wrapped.is_none() && Envelope::decode(body).is_some() {
                    return Err(Problem::new(
                        400,
                        "the body begins with a mark that Coracle reserves",
                    ));
                }
                let started =
                    link.connection.start_request_async(wrapped.as_deref().unwrap_or(body));
                let started = timeout_at(began + self.timeout, started).await;
                let answer = started.map_err(|_| self.unavailable())??;
                match turn {
                    None => Pending::Request(answer),
                    Some(turn) => Pending::LongRequest(Turn::new(async move {
                        let _turn = turn;
                        answer.await
                    })),
                }
            }
        };
        let (is_typed, has_refusals) = (link.traits.is_typed, link.traits.accepts_callers);
        // The copy counts as memory, and a call without room for it is only not explained.
        let is_explained = is_typed
            && body.len() <= EXPLAINED_BYTES_MAX
            && room.memory.grow_to(2 * body.len()).is_ok();
        let question = is_explained.then(|| match kind {
            Kind::Request(..) => [EXPLAIN_COMMAND, body].concat(),
            Kind::Query => [EXPLAIN_QUERY, body].concat(),
        });
        let caller = Arc::clone(&caller.name);
        Ok(Call { pending, caller, began, is_typed, has_refusals, question, room })
    }

    /// The answer, and the memory for it. Nothing tells its length earlier, so it may find no room.
    pub(super) async fn finish(&self, mut call: Call) -> Result<(Vec<u8>, Lease), Problem> {
        let answer = self.await_answer(&mut call).await?;
        match (call.room.memory.grow_to(answer.len()), call.pending) {
            (Ok(()), _) => Ok((answer, call.room.memory)),
            (Err(problem), Pending::Query(..)) => Err(problem),
            (Err(problem), _) => Err(Problem::of_dropped_answer(problem)),
        }
    }

    async fn await_answer(&self, call: &mut Call) -> Result<Vec<u8>, Problem> {
        let deadline = call.began + self.timeout;
        let in_doubt = |_| {
            let text = "the request may still be executed: repeat it only with its key";
            Problem::new(504, format!("no answer within {:?}, and {text}", self.timeout))
        };
        let answer = match &mut call.pending {
            Pending::Query(link, bytes) => {
                let (link, bytes) = (Arc::clone(link), std::mem::take(bytes));
                let query = async move {
                    let pending = link.connection.start_query(&bytes)?;
                    drop(bytes);
                    pending.await
                };
                let answer = timeout_at(deadline, call.room.quota.query(query)).await;
                answer.map_err(|_| self.unavailable())
            }
            Pending::Request(it) => timeout_at(deadline, it).await.map_err(in_doubt),
            Pending::LongRequest(it) => timeout_at(deadline, it).await.map_err(in_doubt),
        };
        self.metrics.on_call(call.began.elapsed());
        let answer = answer??;
        let Some(refusal) = Refusal::of_answer(&answer).filter(|_| call.has_refusals) else {
            return match call.has_refusals && answer == NO_GATEWAY {
                true => Err(Problem::new(503, "the gateway's key may not name callers")),
                false => Ok(answer),
            };
        };
        let status = match refusal {
            Refusal::KeyReused => 422,
            Refusal::KeysFull => return Err(Box::pin(self.keys_full(call)).await),
            _ if !call.is_typed => return Ok(answer),
            Refusal::Invalid => return Err(Box::pin(self.invalid(call)).await),
            Refusal::UnknownField => {
                let text = String::from_utf8_lossy(&answer);
                return Err(Problem::new(400, text.trim_start_matches("error: ").to_string()));
            }
            Refusal::Forbidden => 403,
            Refusal::Disconnected => 503,
            Refusal::QuotaExceeded => 507,
            _ => 500,
        };
        Err(Problem::new(status, refusal.to_string()))
    }

    /// A refusal is state, so its text has no details. This query asks a typed service for them.
    async fn ask_detail(&self, call: &mut Call, payload: &[u8]) -> Option<String> {
        let deadline = (call.began + self.timeout).min(Instant::now() + DETAIL_TIMEOUT);
        let ask = async {
            let link = self.link(deadline).await.ok().filter(|it| it.traits.is_typed)?;
            let query = link.wrap(&call.caller, &[], payload).ok()?;
            let query = async move { link.connection.query_async(&query).await };
            let answer = call.room.quota.query(query).await.ok()?;
            // An earlier member refuses the query.
            let is_detail = !answer.is_empty() && !answer.starts_with(b"error: ");
            String::from_utf8(answer).ok().filter(|_| is_detail)
        };
        timeout_at(deadline, ask).await.ok().flatten()
    }

    async fn invalid(&self, call: &mut Call) -> Problem {
        let cause = match call.question.take() {
            Some(question) => self.ask_detail(call, &question).await,
            None => None,
        };
        Problem::new(400, cause.unwrap_or_else(|| Refusal::Invalid.to_string()))
    }

    async fn keys_full(&self, call: &mut Call) -> Problem {
        let wait_ms = self.ask_detail(call, KEY_WAIT).await.and_then(|it| it.parse::<u64>().ok());
        let retry_after = wait_ms.map(|it| it.div_ceil(1000).max(1));
        let wait = retry_after.map(|it| format!("; there is room in {it} s")).unwrap_or_default();
        let retry_after = retry_after.or(Some(UNKNOWN_KEY_WAIT_SECONDS));
        Problem { retry_after, ..Problem::new(429, format!("{}{wait}", Refusal::KeysFull)) }
    }
}
