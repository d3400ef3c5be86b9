//! Clients that send queries, and the check that the answers are linearizable (I-31 in
//! docs/internals/invariants.md).
//!
//! A query reads the number of applied events, and the state hash after them. That number only
//! grows. So a history is linearizable exactly if each query sees a committed state, which is at
//! least as new as every state that any client had seen before the query was sent.

use std::collections::{BTreeMap, BTreeSet};

use client::Handle;
use cluster_client::{Config, FixedCredentials, QueryClient, QueryFailure, QueryOptions};
use connection::{ClusterConnection, PendingQuery};
use runtime::random::Rng;
use runtime::{Nanos, Now, Work};
use wire::cluster::query::load::FATAL;

use super::connections::poll_once;
use super::oracle::{Oracle, Phase};
use super::plan::FaultKind;
use super::simulation::SimulationRun;
use crate::lock;

/// Maximum number of open queries of a reader.
const WINDOW: usize = 4;
/// Longest time between two queries of a reader, in milliseconds.
const PAUSE_MAX_MS: u64 = 200;

/// What the oracle knows about queries.
#[derive(Debug, Default)]
pub(super) struct Queries {
    /// The highest event number in any answer to a message or a query.
    pub(super) highest_seen: u64,
    /// When the oldest open query of the reader that asks all members was sent.
    pub(super) oldest_open: Option<Nanos>,
    /// The longest time for which such a query was open.
    pub(super) longest_wait: Nanos,
    /// Members that have not answered a query since faults ended.
    pub(super) silent_members: BTreeSet<usize>,
    /// Members that have to know that their state differs, and so may answer no query.
    pub(super) barred_members: BTreeSet<usize>,
    /// Members whose service does not implement queries.
    pub(super) unsupported_by: BTreeSet<usize>,
    /// The tenths of a second that the next query to all members takes.
    next_slow: Option<u8>,
    slow_until: Nanos,
    /// A query has run in the pass in which its service hung. The simulation lets time pass only
    /// between passes, so for clients the service hangs in that query.
    has_hung: bool,
}

/// The first byte of a slow query. The second has its tenths of a second.
pub(super) const SLOW: u8 = 0xFE;

impl SimulationRun {
    /// It ends before the faults do, because a member takes no part in an election meanwhile.
    pub(super) fn order_slow_query(&mut self, rng: &mut Rng) {
        if self.plan.has_queries {
            let mut oracle = lock(&self.oracle);
            oracle.queries.next_slow = Some(1 + rng.below(20) as u8);
            oracle.queries.slow_until = Nanos::from_millis(self.scenario.end.cast_signed());
            drop(oracle);
            self.count_fault(FaultKind::SlowQuery);
        }
    }
}

/// Sends the queries of a reader or a consumer.
pub(super) enum Asker {
    Client(Box<QueryClient>),
    Connection { connection: ClusterConnection, open: Vec<(i64, PendingQuery)>, last_id: i64 },
}

impl Asker {
    pub(super) fn through(connection: &ClusterConnection) -> Self {
        Self::Connection { connection: connection.clone(), open: Vec::new(), last_id: 0 }
    }

    pub(super) fn submit(&mut self, query: &[u8], now: Now) -> Option<i64> {
        match self {
            Self::Client(client) => client.submit(query, now).ok(),
            Self::Connection { connection, open, last_id } => {
                *last_id += 1;
                open.push((*last_id, connection.start_query(query).ok()?));
                Some(*last_id)
            }
        }
    }

    /// Passes on each answer with the id of its member, or -1 for a connection. Returns `None`
    /// if the client has lost its driver.
    pub(super) fn poll(
        &mut self,
        now: Now,
        mut on_result: impl FnMut(i64, Result<(i32, &[u8]), QueryFailure>),
    ) -> Option<Work> {
        match self {
            Self::Client(client) => client
                .poll(now, |id, it| on_result(id, it.map(|it| (it.member_id, it.payload))))
                .ok(),
            Self::Connection { open, .. } => {
                let count = open.len();
                open.retain_mut(|(id, query)| {
                    match poll_once(query) {
                        None => return true,
                        Some(Ok(answer)) => on_result(*id, Ok((-1, &answer))),
                        Some(Err(it)) => {
                            on_result(*id, Err(QueryFailure::Refused { reason: it.to_string() }))
                        }
                    }
                    false
                });
                Some(Work::done(count - open.len()))
            }
        }
    }
}

/// A client that sends queries to one member, or to all.
pub(super) struct Reader {
    client: Asker,
    /// The only member that it asks.
    member: Option<usize>,
    /// By query id: the lowest event number that the answer may have, and when the query was sent.
    open: BTreeMap<i64, (u64, Nanos)>,
    /// The ids of its slow queries.
    slow: Vec<i64>,
    next_submit: Nanos,
}

impl Reader {
    pub(super) const fn new(client: Asker, member: Option<usize>, now: Now) -> Self {
        Self { client, member, open: BTreeMap::new(), slow: Vec::new(), next_submit: now.mono }
    }

    /// A reader for each member in `config`, and with `asks_all` one that asks all of them. Only a
    /// reader of one member goes on asking a leader that was replaced.
    pub(super) fn connect_all(
        (config, secret): (&Config, &[u8]),
        (handle, asks_all): (&Handle, bool),
        rng: &mut Rng,
        now: Now,
    ) -> Vec<Self> {
        let all = config.ingress_endpoints.as_str();
        let single = all.split(',').enumerate().map(|(member, endpoint)| (Some(member), endpoint));
        let connect = |(offset, (member, endpoints)): (i32, (Option<usize>, &str))| {
            let config = Config {
                ingress_endpoints: endpoints.to_string(),
                egress_stream_id: config.egress_stream_id + offset,
                ..config.clone()
            };
            let mut options = QueryOptions::new(rng.next_i64());
            options.timeout = Nanos::from_secs(if member.is_some() { 2 } else { 60 });
            let credentials = Box::new(FixedCredentials(secret.to_vec()));
            let client = QueryClient::connect(&config, options, credentials, handle.clone(), now);
            let client = client.expect("the plan has valid endpoints");
            Self::new(Asker::Client(Box::new(client)), member, now)
        };
        (0..).zip(single.chain(asks_all.then_some((None, all)))).map(connect).collect()
    }

    /// Checks the results, and sends the next query if it is due. Returns `None` if the client has
    /// lost its driver.
    pub(super) fn poll(&mut self, oracle: &mut Oracle, rng: &mut Rng, now: Now) -> Option<Work> {
        let is_awaited = self.member.is_some_and(|it| oracle.queries.silent_members.contains(&it));
        let is_active = oracle.phase != Phase::Draining || is_awaited;
        if is_active && now.mono >= self.next_submit {
            self.next_submit = now.mono + Nanos::from_millis(rng.below(PAUSE_MAX_MS).cast_signed());
            if self.open.len() < WINDOW {
                let tenths = oracle.queries.next_slow.take_if(|_| self.member.is_none());
                let query = tenths.map(|it| vec![SLOW, it]).unwrap_or_default();
                let id = self.client.submit(&query, now)?;
                self.slow.extend(tenths.map(|_| id));
                oracle.totals.slow_queries += u64::from(tenths.is_some());
                self.open.insert(id, (oracle.queries.highest_seen, oracle.now));
            }
        }
        let (open, member) = (&mut self.open, self.member);
        let polled = self.client.poll(now, |id, result| match (open.remove(&id), result) {
            (Some((lowest, _)), Ok((member_id, answer))) => {
                oracle.on_query_answered(member_id, lowest, answer);
                oracle.queries.silent_members.retain(|&it| Some(it) != member);
            }
            (Some(_), Err(QueryFailure::Timeout { .. })) => {}
            (Some(_), Err(QueryFailure::Refused { reason }))
                if reason.ends_with(FATAL)
                    && (self.slow.contains(&id) || oracle.queries.has_hung) => {}
            (_, result) => oracle.fail(format!("I-31: query {id} has the result {result:?}")),
        });
        if member.is_none() {
            oracle.queries.oldest_open = open.values().next().map(|&(_, sent_at)| sent_at);
            let wait = oracle.now - oracle.queries.oldest_open.unwrap_or(oracle.now);
            oracle.queries.longest_wait = oracle.queries.longest_wait.max(wait);
        }
        Some(polled?.due(if is_active { self.next_submit } else { Nanos::MAX }))
    }
}

/// What the service of a member answers whose state is known to differ.
pub(super) const BARRED_ANSWER: &[u8] = b"barred";

impl Oracle {
    pub(super) fn on_query(&mut self, member: usize) {
        self.queries.has_hung |= self.service_times.is_hung(member, self.now);
    }

    pub(super) fn run_slow_query(&mut self, member: usize, tenths: u8) {
        let left = (self.queries.slow_until - self.now).max(Nanos(0));
        let span = Nanos::from_millis(100 * i64::from(tenths)).min(left);
        sim::advance_stopwatch(span);
        self.service_times.occupy(member, self.now, span);
        self.totals.slow_query_runs += 1;
    }

    fn on_query_answered(&mut self, member: i32, lowest: u64, answer: &[u8]) {
        self.totals.queries += 1;
        if answer == BARRED_ANSWER {
            return self
                .fail(format!("I-39: member {member} answers a query although its state differs"));
        }
        let (&[count, hash], []) = answer.as_chunks::<8>() else {
            return self.fail(format!("I-14: member {member} answers a query with {answer:?}"));
        };
        let (count, hash) = (u64::from_le_bytes(count), u64::from_le_bytes(hash));
        if count < lowest {
            self.fail(format!(
                "I-31: member {member} answers a query from the state after event {count}, but a \
                 client had seen event {lowest} before"
            ));
        } else if count > 0 && !self.is_committed_state(count, hash) {
            self.fail(format!(
                "I-31: member {member} answers a query with the hash {hash:x} after event {count}, \
                 which is no committed state"
            ));
        }
        self.queries.highest_seen = self.queries.highest_seen.max(count);
    }
}
