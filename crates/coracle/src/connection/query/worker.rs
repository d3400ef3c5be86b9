//! [`QueryWorker`]: the part of a connection's thread that runs a [`QueryClient`].
//!
//! The worker connects when the first query is made. It has its own client of the media driver, so
//! queries continue while the connection replaces its cluster session.

use std::collections::BTreeMap;

use cluster_client::{
    FixedCredentials, QueryAnswer, QueryClient, QueryFailure, QueryOptions, SessionError,
};
use runtime::random::Rng;
use runtime::{Nanos, Now, Ports, Work};

use super::table::{QueryResult, QueryTable};
use crate::connection::media_driver::MediaDriver;
use crate::connection::members::LocalEndpoint;
use crate::connection::{ConnectOptions, ConnectionError};

/// Time between a failure and the next attempt to connect.
const RETRY_INTERVAL: Nanos = Nanos::from_millis(100);
/// Interval at which the state of the members is stored for error messages.
const STATUS_UPDATE_INTERVAL: Nanos = Nanos::from_millis(100);

pub(in crate::connection) struct QueryWorker {
    options: ConnectOptions,
    ingress_endpoints: String,
    client_ids: Rng,
    phase: Phase,
    /// Maps the id of a query in the `QueryClient` to its id in the `QueryTable`.
    table_ids: BTreeMap<i64, u64>,
    results: Vec<(u64, QueryResult)>,
    next_status_update: Nanos,
    /// Reading the refusals of the driver opens a file, so it waits until queries stay unanswered.
    refusals_from: Nanos,
}

enum Phase {
    Pausing { until: Nanos },
    FindingDriver(Box<client::Connecting>),
    Running(Box<QueryClient>),
}

impl QueryWorker {
    pub(in crate::connection) fn new(
        options: ConnectOptions,
        ingress_endpoints: String,
        ports: &Ports,
    ) -> Self {
        Self {
            options,
            ingress_endpoints,
            client_ids: ports.rng("query client"),
            phase: Phase::Pausing { until: Nanos(i64::MIN) },
            table_ids: BTreeMap::new(),
            results: Vec::new(),
            next_status_update: Nanos(i64::MIN),
            refusals_from: Nanos(i64::MIN),
        }
    }

    /// Runs one pass. After a failure, connects again and repeats the queries that have no result.
    pub(in crate::connection) fn do_work(
        &mut self,
        table: &QueryTable,
        driver: &mut MediaDriver,
        local_endpoint: &LocalEndpoint,
        ports: &Ports,
        now: Now,
    ) -> Work {
        let result = match &mut self.phase {
            Phase::Pausing { until } if now.mono < *until => return Work::NONE.due(*until),
            Phase::Pausing { .. } => self.find_driver(driver, ports, now),
            Phase::FindingDriver(_) => self.connect(local_endpoint, now),
            Phase::Running(_) => self.run(table, now).map_err(|error| error.to_string()),
        };
        if self.is_busy()
            && now.mono >= self.next_status_update
            && let Phase::Running(client) = &self.phase
        {
            self.next_status_update = now.mono + STATUS_UPDATE_INTERVAL;
            let refusals = (now.mono >= self.refusals_from).then(|| driver.refusals()).flatten();
            let refusals = refusals.map(|it| format!("{it}; ")).unwrap_or_default();
            table.set_member_states(refusals + &client.describe_members());
        }
        result.unwrap_or_else(|cause| {
            self.close(now.mono + RETRY_INTERVAL);
            table.set_member_states(cause);
            table.resend_all();
            Work::done(1)
        })
    }

    /// Whether a query waits for its answer.
    pub(in crate::connection) fn is_busy(&self) -> bool {
        !self.table_ids.is_empty()
    }

    pub(in crate::connection) fn close(&mut self, pause_until: Nanos) {
        if let Phase::Running(client) = &mut self.phase {
            client.close();
        }
        self.phase = Phase::Pausing { until: pause_until };
        self.table_ids.clear();
    }

    fn find_driver(
        &mut self,
        driver: &mut MediaDriver,
        ports: &Ports,
        now: Now,
    ) -> Result<Work, String> {
        let directory = driver.find(ports, now).map_err(|error| error.to_string())??;
        let name = self.options.name.clone();
        let config = client::Config { directory, name, ..client::Config::default() };
        self.phase = Phase::FindingDriver(Box::new(client::Client::connect(config, ports, now)));
        Ok(Work::done(1))
    }

    fn connect(&mut self, local_endpoint: &LocalEndpoint, now: Now) -> Result<Work, String> {
        let Phase::FindingDriver(connecting) = &mut self.phase else { return Ok(Work::NONE) };
        let term_parameter =
            self.options.term_length.map(|it| format!("|term-length={it}")).unwrap_or_default();
        let config = cluster_client::Config {
            ingress_endpoints: self.ingress_endpoints.clone(),
            ingress_channel: "aeron:udp?elastic=true".to_string(),
            egress_channel: format!(
                "aeron:udp?endpoint={}|elastic=true{term_parameter}",
                local_endpoint.current()?
            ),
            ..cluster_client::Config::default()
        };
        let Some(transport) = connecting.poll(now).map_err(|error| error.to_string())? else {
            return Ok(Work::NONE.due(connecting.next_deadline()));
        };
        let mut options = QueryOptions::new(self.client_ids.next_i64());
        // The callers enforce their own time limits.
        options.timeout = Nanos::MAX;
        let credentials = Box::new(FixedCredentials(self.options.secret.bytes().to_vec()));
        let client = QueryClient::connect(&config, options, credentials, transport, now);
        self.phase = Phase::Running(Box::new(client.map_err(|error| error.to_string())?));
        Ok(Work::done(1))
    }

    fn run(&mut self, table: &QueryTable, now: Now) -> Result<Work, SessionError> {
        let Self { phase: Phase::Running(client), table_ids, results, .. } = self else {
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
        let work = client.poll(now, |id, result| {
            results.extend(table_ids.remove(&id).map(|table_id| (table_id, convert(result))));
        });
        if !results.is_empty() || table_ids.is_empty() {
            self.refusals_from = now.mono + Nanos::from_secs(1);
        }
        if !results.is_empty() {
            table.finish(results.drain(..));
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
