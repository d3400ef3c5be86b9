//! [`RunOptions`]: options for the code that starts a node's threads. The driver, the archive, the
//! consensus module and the services do not read them.

use cluster::authentication::{Authenticator, MemberAccess, Verdict};
use consensus::ClusterSessionId;
use runtime::config::Setting;
use runtime::identity::Identity;
use runtime::idle::IdleStrategy;
use runtime::{Nanos, Now};

use super::promotion::Promotion;
use crate::monitor::{EventFormat, ListenAddress};

/// Property name of [`RunOptions::authorisation`].
pub(crate) const AUTHORISATION: &str = "aeron.cluster.authorisation.service.supplier";

runtime::config! {
    /// Idle strategies of a node's threads, the authorisation of its cluster, its monitor, and
    /// whether it is a standby.
    pub(crate) struct RunOptions {
        /// Idle strategy of the thread that runs consensus module and services. If unset, the key
        /// `idle` decides.
        cluster_idle: Option<IdleStrategy> = None, "aeron.cluster.idle.strategy";
        /// Idle strategy of the archive, if it has a thread of its own. If unset, the key `idle`
        /// decides.
        archive_idle: Option<IdleStrategy> = None, "aeron.archive.idle.strategy";
        /// ALLOW_ALL or DENY_ALL: whether clients may request snapshots, and backups may copy the
        /// cluster. If unset, `coracle.cluster.access` decides.
        authorisation: Option<Authorisation> = None, "aeron.cluster.authorisation.service.supplier";
        /// Where the node serves metrics, health checks and a status page: HOST:PORT, or a port on
        /// the loopback interface. If unset, it serves none.
        monitor_address: Option<ListenAddress> = None, "coracle.monitor.address";
        /// How the node logs elections, snapshots and errors: text, json or none.
        event_format: EventFormat = EventFormat::Text, "coracle.monitor.event.format";
        /// Consensus endpoints of a cluster's members: host:port,... If set, this node is a standby
        /// of that cluster.
        standby_of: Option<String> = None, "coracle.standby.of";
        /// How often a standby looks for a new snapshot.
        standby_interval: Nanos = Nanos::from_secs(10), "coracle.standby.interval";
        /// With `true`, a standby becomes the only member of a new cluster, unless the old cluster
        /// answers. With `force`, the standby does so even if the old cluster answers.
        promotion: Promotion = Promotion::Off, "coracle.standby.promote";
    }
}

impl RunOptions {
    /// Combines an authenticator with the configured authorisation.
    pub(super) fn authorise(&self, inner: Box<dyn Authenticator>) -> Box<dyn Authenticator> {
        match self.authorisation {
            Some(authorisation) => Box::new(FixedAuthorisation { inner, authorisation }),
            None => inner,
        }
    }
}

/// The authorisation services that Aeron has built in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Authorisation {
    AllowAll,
    DenyAll,
}

impl Setting for Authorisation {
    fn parse(text: &str) -> Result<Self, String> {
        match text {
            "ALLOW_ALL" => Ok(Self::AllowAll),
            "DENY_ALL" => Ok(Self::DenyAll),
            _ => Err("expected ALLOW_ALL or DENY_ALL, because Coracle loads no classes: see also \
                      secret_file and coracle.cluster.access"
                .to_string()),
        }
    }

    fn show(&self) -> String {
        if *self == Self::AllowAll { "ALLOW_ALL" } else { "DENY_ALL" }.to_string()
    }
}

/// Lets `inner` decide which clients get a session, and then either allows or denies all requests
/// that need authorisation.
struct FixedAuthorisation {
    inner: Box<dyn Authenticator>,
    authorisation: Authorisation,
}

impl Authenticator for FixedAuthorisation {
    fn name(&self) -> &str {
        self.inner.name()
    }

    fn on_connect(&mut self, session: ClusterSessionId, credentials: &[u8], now: Now) -> Verdict {
        self.inner.on_connect(session, credentials, now)
    }

    fn on_connect_with_key(
        &mut self,
        session: ClusterSessionId,
        key: &Identity,
        credentials: &[u8],
        now: Now,
    ) -> Verdict {
        self.inner.on_connect_with_key(session, key, credentials, now)
    }

    fn on_challenge_response(
        &mut self,
        session: ClusterSessionId,
        answer: &[u8],
        now: Now,
    ) -> Verdict {
        self.inner.on_challenge_response(session, answer, now)
    }

    fn poll(&mut self, session: ClusterSessionId, now: Now) -> Verdict {
        self.inner.poll(session, now)
    }

    fn is_authorised(&mut self, _request_type: i32, _principal: &[u8]) -> bool {
        self.authorisation == Authorisation::AllowAll
    }

    fn is_backup_authorised(&mut self, _principal: &[u8]) -> bool {
        self.authorisation == Authorisation::AllowAll
    }

    fn member_access(&self) -> MemberAccess {
        self.inner.member_access()
    }
}

#[cfg(test)]
mod tests {
    use archive_client::Secret;
    use cluster::authentication::AccessConfig;

    use super::*;

    fn authenticator(supplier: &str, secret: &str) -> Box<dyn Authenticator> {
        let mut options = RunOptions::default();
        options.set(AUTHORISATION, supplier).unwrap();
        let access = AccessConfig { secret: Secret::new(secret), ..AccessConfig::default() };
        options.authorise(access.authenticator())
    }

    #[test]
    fn the_authorisation_option_allows_or_denies_snapshot_requests_and_backups() {
        for (supplier, expected) in
            [("", (false, true)), ("ALLOW_ALL", (true, true)), ("DENY_ALL", (false, false))]
        {
            let mut authenticator = authenticator(supplier, "");
            let verdict = authenticator.on_connect(ClusterSessionId(1), b"", Now::default());
            assert_eq!(verdict, Verdict::Accepted { principal: Vec::new() });
            let may_request = authenticator.is_authorised(0, b"");
            assert_eq!((may_request, authenticator.is_backup_authorised(b"")), expected);
        }
    }

    #[test]
    fn allow_all_does_not_admit_clients_or_members_without_the_secret() {
        let mut authenticator = authenticator("ALLOW_ALL", "secret");
        let verdict = authenticator.on_connect(ClusterSessionId(1), b"wrong", Now::default());
        assert_eq!(verdict, Verdict::Rejected);
        assert!(authenticator.member_access().is_required);
    }
}
