//! [`QueryWorker`]: the part of a connection's agent that runs a [`QueryClient`].
//!
//! The worker connects when the first query is made. Queries continue while the connection replaces
//! its cluster session.

use std::collections::BTreeMap;

use cluster_client::{QueryAnswer, QueryClient, QueryFailure, SessionError};
use runtime::{Nanos, Now, Work};

use super::table::{QueryResult, QueryTable};
use crate::ConnectionError;
use crate::agent::{Host, RETRY_INTERVAL};

/// Interval at which the state of the members is stored for error messages.
const STATUS_UPDATE_INTERVAL: Nanos = Nanos::from_millis(100);
/// Once queries have had no result for this long, the connection looks for the cause.
const PATIENCE: Nanos = Nanos::from_secs(1);
/// If queries wait and all members are silent for this long, the worker begins anew with another
/// socket, as a session does. An address may have changed that this host does not see, as with NAT.
const SILENCE_MAX: Nanos = Nanos::from_secs(7);

pub(crate) struct QueryWorker {
    phase: Phase,
    /// Maps the id of a query in the `QueryClient` to its id in the `QueryTable`.
    table_ids: BTreeMap<i64, u64>,
    results: Vec<(u64, QueryResult)>,
    /// By the id of their subscription.
    pages: Vec<(u64, QueryResult)>,
    next_status_update: Nanos,
    /// Since when queries get no result. Cancelled ones count, since callers may give up early.
    waiting_since: Option<Nanos>,
}

enum Phase {
    Pausing { until: Nanos },
    Running(Box<QueryClient>),
}

impl QueryWorker {
    pub(crate) const fn new(now: Nanos) -> Self {
        Self {
            phase: Phase::Pausing { until: now },
            table_ids: BTreeMap::new(),
            results: Vec::new(),
            pages: Vec::new(),
            next_status_update: now,
            waiting_since: None,
        }
    }

    /// Runs one pass. After a failure, connects again and repeats the queries that have no result.
    pub(crate) fn do_work(
        &mut self,
        table: &QueryTable,
        connect: impl FnOnce() -> Result<QueryClient, SessionError>,
        host: &impl Host,
        now: Now,
    ) -> Work {
        let is_silent = |client: &QueryClient| {
            let since = self.waiting_since.filter(|_| self.is_busy());
            since.is_some_and(|it| {
                now.mono >= it.max(cluster_client::heard_at(client)) + SILENCE_MAX
            })
        };
        let result = match &self.phase {
            Phase::Pausing { until } if now.mono < *until => return Work::NONE.due(*until),
            Phase::Running(client) if !is_silent(client) => self.run(table, now),
            Phase::Pausing { .. } | Phase::Running(_) => connect().map(|client| {
                self.phase = Phase::Running(Box::new(client));
                self.table_ids.clear();
                table.resend_all();
                Work::done(1)
            }),
        };
        if self.is_busy()
            && now.mono >= self.next_status_update
            && let Phase::Running(client) = &self.phase
        {
            self.next_status_update = now.mono + STATUS_UPDATE_INTERVAL;
            // Reading the refusals opens a file.
            let refusals = (!self.is_sound(now.mono)).then(|| host.refusals()).flatten();
            let refusals = refusals.map(|it| format!("{it}; ")).unwrap_or_default();
            table.set_member_states(refusals + &client.describe_members());
        }
        result.unwrap_or_else(|error| {
            self.phase = Phase::Pausing { until: now.mono + RETRY_INTERVAL };
            self.table_ids.clear();
            table.set_member_states(error.to_string());
            Work::done(1)
        })
    }

    /// Whether a query waits for its answer.
    pub(crate) fn is_busy(&self) -> bool {
        !self.table_ids.is_empty()
    }

    /// False if queries have waited for long without any result.
    pub(crate) fn is_sound(&self, now: Nanos) -> bool {
        let is_idle = matches!(self.phase, Phase::Running(_)) && !self.is_busy();
        is_idle || self.waiting_since.is_none_or(|since| now < since + PATIENCE)
    }

    fn run(&mut self, table: &QueryTable, now: Now) -> Result<Work, SessionError> {
        let Self { phase: Phase::Running(client), table_ids, results, pages, .. } = self else {
            return Ok(Work::NONE);
        };
        let mut cancelled = table.take_unsent(|table_id, query| {
            client.submit(query, now).map(|id| table_ids.insert(id, table_id)).is_ok()
        });
        if !cancelled.is_empty() {
            cancelled.sort_unstable();
            table_ids.retain(|&id, table_id| {
                let is_cancelled = cancelled.binary_search(table_id).is_ok();
                if is_cancelled {
                    client.cancel(id);
                }
                !is_cancelled
            });
        }
        let work = client.poll(now, |id, result| match table_ids.remove(&id) {
            Some(table_id) => results.push((table_id, convert(result))),
            None => pages.extend((id < 0).then(|| (id.unsigned_abs(), convert(result)))),
        });
        // A subscriber has to find the pages that precede an answer.
        if !pages.is_empty() {
            table.push(pages.drain(..));
        }
        if !results.is_empty() {
            self.waiting_since = None;
            table.finish(results.drain(..));
        }
        if !table_ids.is_empty() {
            self.waiting_since.get_or_insert(now.mono);
        }
        work
    }
}

fn convert(result: Result<QueryAnswer<'_>, QueryFailure>) -> QueryResult {
    result.map(|answer| answer.payload.to_vec()).map_err(|failure| match failure {
        QueryFailure::Unsupported => ConnectionError::QueriesUnsupported,
        QueryFailure::Refused { reason } => ConnectionError::QueryRefused { reason },
        QueryFailure::AuthenticationRejected => {
            ConnectionError::Rejected { detail: "for queries".to_string() }
        }
        other => ConnectionError::Failed(other.to_string()),
    })
}
