//! [`Link`]: all that a connection holds in one media driver, for one address of its host.

use client::Client;
use cluster_client::session_loop::SessionLoop;
use cluster_client::{
    AnnouncedEndpoints, ClusterClient, Config, FixedCredentials, QueryClient, QueryOptions,
    SessionError,
};
use runtime::point::is_bug_injected;
use runtime::{Nanos, Now, Work};
use wire::numbered::answers::BATCHES_PARAMETER;

use super::ConnectOptions;
use super::agent::{Failure, Host, RETRY_INTERVAL};
use super::blocking::to_nanos;
use super::query::{QueryTable, QueryWorker};

/// Term buffer length in bytes. It is enough for the longest message that a cluster accepts by
/// default.
const INGRESS_TERM_LENGTH: i32 = 16 << 20;
/// While the cluster is silent, the address of the host is checked at this interval.
const ADDRESS_CHECK_INTERVAL: Nanos = Nanos::from_millis(500);

/// What a connection knows of its cluster. It outlives the links.
pub(crate) struct Target {
    pub(crate) options: ConnectOptions,
    pub(crate) ingress_endpoints: String,
    pub(crate) announced: AnnouncedEndpoints,
}

pub(crate) struct Link {
    pub(crate) client: Client,
    /// `None` if the connection is read-only.
    pub(crate) sessions: Option<SessionLoop>,
    pub(crate) queries: QueryWorker,
    local_endpoint: String,
    next_address_check: Nanos,
}

impl Link {
    pub(crate) fn new(target: &Target, client: Client, local_endpoint: String, now: Now) -> Self {
        let sessions = (!target.options.is_read_only).then(|| {
            let (config, handle) = (target.config(&local_endpoint), client.handle());
            let cluster = ClusterClient::connect(config, target.credentials(), handle, now);
            SessionLoop::new(
                cluster_client::sharing_endpoints(cluster, &target.announced),
                RETRY_INTERVAL,
            )
        });
        let next_address_check = now.mono + ADDRESS_CHECK_INTERVAL;
        Self {
            client,
            sessions,
            queries: QueryWorker::new(now.mono),
            local_endpoint,
            next_address_check,
        }
    }

    pub(crate) fn serve_queries(
        &mut self,
        table: &QueryTable,
        target: &Target,
        host: &impl Host,
        now: Now,
    ) -> Work {
        let connect = || target.query_client(&self.client, &self.local_endpoint, now);
        self.queries.do_work(table, connect, host, now)
    }

    /// Fails if the cluster is silent, and the host now reaches it from another address. A new
    /// route alone is no reason to give up a session.
    pub(crate) fn check_address(
        &mut self,
        host: &impl Host,
        has_lost_session: bool,
        now: Nanos,
    ) -> Result<Work, Failure> {
        if self.sessions.as_ref().is_none_or(SessionLoop::is_sound) && self.queries.is_sound(now) {
            return Ok(Work::NONE);
        }
        if has_lost_session || now >= self.next_address_check {
            self.next_address_check = now + ADDRESS_CHECK_INTERVAL;
            if host.local_endpoint().is_ok_and(|current| current != self.local_endpoint)
                && !is_bug_injected("client-keeps-address")
            {
                return Err(Failure::Temporary("this host has a new address".to_string()));
            }
        }
        Ok(Work::NONE.due(self.next_address_check))
    }

    pub(crate) fn close(&mut self) {
        self.sessions.iter_mut().for_each(|sessions| sessions.cluster.close());
        self.client.close();
    }
}

impl Target {
    fn config(&self, local_endpoint: &str) -> Config {
        let ConnectOptions { term_length, connect_timeout, name, .. } = &self.options;
        let egress_term_parameter = term_length.map(|length| format!("|term-length={length}"));
        let ingress_term_length = term_length.unwrap_or(INGRESS_TERM_LENGTH);
        let defaults = Config::default();
        // If the cluster does not answer, an attempt should time out before the connect timeout
        // expires, because the attempt's error shows which members were reached.
        let attempt_timeout = to_nanos(*connect_timeout / 2).max(Nanos::from_secs(1));
        Config {
            ingress_channel: format!("aeron:udp?term-length={ingress_term_length}|elastic=true"),
            ingress_endpoints: self.ingress_endpoints.clone(),
            egress_channel: format!(
                "aeron:udp?endpoint={local_endpoint}|elastic=true|{BATCHES_PARAMETER}=true{}",
                egress_term_parameter.unwrap_or_default()
            ),
            message_timeout: attempt_timeout.min(defaults.message_timeout),
            name: name.clone(),
            ..defaults
        }
    }

    fn credentials(&self) -> Box<FixedCredentials> {
        Box::new(FixedCredentials(self.options.secret.bytes().to_vec()))
    }

    fn query_client(
        &self,
        client: &Client,
        local_endpoint: &str,
        now: Now,
    ) -> Result<QueryClient, SessionError> {
        let mut options = QueryOptions::new(client::random_id(client));
        // The callers enforce their own time limits.
        options.timeout = Nanos::MAX;
        let (config, credentials) = (self.config(local_endpoint), self.credentials());
        let queries = QueryClient::connect(&config, options, credentials, client.handle(), now)?;
        Ok(cluster_client::queries_sharing_endpoints(queries, &self.announced))
    }
}
