//! The built-in authenticator of clusters, and its options.

use archive_client::secret::{Access, Admission, SECRET_CHALLENGE, Secret, TRUSTED_PRINCIPAL};
use consensus::{ClusterSessionId, MemberId};
use runtime::Now;
use runtime::config::Setting;
use runtime::identity::Identity;

use super::{AcceptAll, Authenticator, MemberAccess, Verdict};

runtime::config! {
    /// Which clients and members may use a cluster. Has no effect if a program brings its own
    /// authenticator.
    pub struct AccessConfig {
        /// File with the secret that clients send as credentials, and that members must know.
        secret: Secret = Secret::default(), "coracle.cluster.secret.file";
        /// What clients without the secret may do. `all`: everything. `read-only`: send messages,
        /// but request no snapshots (the name `read-only` comes from `coracle.archive.access`).
        /// `secret`: nothing, and members without the secret are refused too. The default is
        /// `secret` if a secret file is configured, and `read-only` otherwise.
        access: Option<Access> = None, "coracle.cluster.access";
        /// Ids of the members that are accepted without the secret, joined by commas. List the
        /// members that run Aeron, because they cannot prove that they know the secret.
        exempt_members: MemberIds = MemberIds::default(), "coracle.cluster.secret.exempt.members";
    }
}

/// The value of an option that lists members.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberIds(pub Vec<MemberId>);

impl Setting for MemberIds {
    fn parse(text: &str) -> Result<Self, String> {
        let words = text.split(',').map(str::trim).filter(|word| !word.is_empty());
        let ids: Result<_, _> = words.map(|word| word.parse().map(MemberId)).collect();
        ids.map(Self).map_err(|_| "expected member ids joined by commas, such as 0,2".to_string())
    }

    fn show(&self) -> String {
        self.0.iter().map(|id| id.0.to_string()).collect::<Vec<_>>().join(",")
    }
}

impl AccessConfig {
    /// What clients without the secret may do.
    #[must_use]
    pub fn access(&self) -> Access {
        let default = if self.secret.is_set() { Access::Secret } else { Access::ReadOnly };
        self.access.unwrap_or(default)
    }

    /// The built-in authenticator that these options describe. The secret must have been read.
    #[must_use]
    pub fn authenticator(&self) -> Box<dyn Authenticator> {
        match self.access() {
            // If no secret is set, `SharedSecret` would refuse every backup. `AcceptAll` accepts
            // them. Neither lets a client request a snapshot.
            Access::ReadOnly if !self.secret.is_set() => Box::new(AcceptAll),
            access => Box::new(SharedSecret {
                exempt_members: self.exempt_members.0.clone(),
                ..SharedSecret::new(self.secret.clone(), access)
            }),
        }
    }
}

/// Permits everything to clients that send the secret as their credentials. What other clients may
/// do depends on [`Access`].
///
/// With [`Access::Secret`], a client that connects without credentials gets a challenge, to which
/// the secret is the response. With that setting, the other members must also prove that they know
/// the secret.
#[derive(Debug)]
pub struct SharedSecret {
    secret: Secret,
    access: Access,
    exempt_members: Vec<MemberId>,
}

impl SharedSecret {
    /// `access` is what clients without the secret may do.
    #[must_use]
    pub const fn new(secret: Secret, access: Access) -> Self {
        Self { secret, access, exempt_members: Vec::new() }
    }

    fn decide(&self, credentials: &[u8], was_challenged: bool) -> Verdict {
        match self.access.admit(&self.secret, credentials, was_challenged) {
            Admission::Accept(principal) => Verdict::Accepted { principal: principal.to_vec() },
            Admission::Challenge => Verdict::Challenged { challenge: SECRET_CHALLENGE.to_vec() },
            Admission::Reject => Verdict::Rejected,
        }
    }
}

impl Authenticator for SharedSecret {
    // The name is stored, so it does not follow the place of this file.
    fn name(&self) -> &str {
        "coracle_cluster::authentication::shared_secret::SharedSecret"
    }

    fn on_connect(&mut self, _: ClusterSessionId, credentials: &[u8], _: Now) -> Verdict {
        self.decide(credentials, false)
    }

    fn on_connect_with_key(
        &mut self,
        session: ClusterSessionId,
        key: &Identity,
        _: &[u8],
        _: Now,
    ) -> Verdict {
        // The sessions of backups have negative ids, and their role was checked.
        let principal = if session.0 < 0 { TRUSTED_PRINCIPAL } else { key.principal().as_bytes() };
        Verdict::Accepted { principal: principal.to_vec() }
    }

    fn on_challenge_response(&mut self, _: ClusterSessionId, answer: &[u8], _: Now) -> Verdict {
        self.decide(answer, true)
    }

    fn is_authorised(&mut self, _request_type: i32, principal: &[u8]) -> bool {
        self.access.permits_everything(principal)
    }

    fn is_backup_authorised(&mut self, principal: &[u8]) -> bool {
        self.access.permits_everything(principal)
    }

    fn member_access(&self) -> MemberAccess {
        MemberAccess {
            secret: self.secret.clone(),
            is_required: self.access == Access::Secret,
            exempt: self.exempt_members.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use archive_client::secret::TRUSTED_PRINCIPAL;

    use super::*;

    const SESSION: ClusterSessionId = ClusterSessionId(1);

    fn authenticator(secret: &str, access: Option<Access>) -> Box<dyn Authenticator> {
        AccessConfig { secret: Secret::new(secret), access, ..Default::default() }.authenticator()
    }

    fn accepted(principal: &[u8]) -> Verdict {
        Verdict::Accepted { principal: principal.to_vec() }
    }

    #[test]
    fn without_options_every_client_may_send_and_none_may_request_a_snapshot() {
        let mut authenticator = authenticator("", None);
        assert_eq!(authenticator.name(), AcceptAll.name());
        assert_eq!(authenticator.on_connect(SESSION, b"any", Now::default()), accepted(b""));
        assert!(!authenticator.is_authorised(0, b""));
    }

    #[test]
    fn with_a_secret_only_clients_that_send_it_are_accepted() {
        let mut authenticator = authenticator("open sesame", None);
        let now = Now::default();
        let trusted = accepted(TRUSTED_PRINCIPAL);
        assert_eq!(authenticator.on_connect(SESSION, b"open sesame", now), trusted);
        assert_eq!(authenticator.on_connect(SESSION, b"open", now), Verdict::Rejected);
        let challenge = Verdict::Challenged { challenge: SECRET_CHALLENGE.to_vec() };
        assert_eq!(authenticator.on_connect(SESSION, b"", now), challenge);
        assert_eq!(authenticator.on_challenge_response(SESSION, b"open sesame", now), trusted);
        assert_eq!(authenticator.on_challenge_response(SESSION, b"", now), Verdict::Rejected);
        assert!(authenticator.is_authorised(0, TRUSTED_PRINCIPAL));
    }

    #[test]
    fn clients_without_the_secret_may_send_but_make_no_administrative_requests() {
        let mut authenticator = authenticator("open sesame", Some(Access::ReadOnly));
        assert_eq!(authenticator.on_connect(SESSION, b"", Now::default()), accepted(b""));
        assert!(!authenticator.is_authorised(0, b"") && !authenticator.is_backup_authorised(b""));
        assert!(authenticator.is_authorised(0, TRUSTED_PRINCIPAL));
    }

    #[test]
    fn all_clients_may_request_snapshots_if_the_options_say_so() {
        assert!(authenticator("", Some(Access::All)).is_authorised(0, b""));
    }

    #[test]
    fn members_need_the_secret_only_if_clients_need_it() {
        assert!(authenticator("open sesame", None).member_access().is_required);
        let optional = authenticator("open sesame", Some(Access::ReadOnly)).member_access();
        assert!(optional.secret.is_set() && !optional.is_required);
        assert!(!authenticator("", None).member_access().is_required);
    }

    #[test]
    fn exempt_members_are_a_list_of_ids() {
        let property = "coracle.cluster.secret.exempt.members";
        let mut config = AccessConfig { secret: Secret::new("open sesame"), ..Default::default() };
        config.set(property, "0, 2").unwrap();
        assert_eq!(config.authenticator().member_access().exempt, [MemberId(0), MemberId(2)]);
        assert_eq!(config.exempt_members.show(), "0,2");
        let error = config.set(property, "0|2").unwrap_err().to_string();
        assert!(error.contains("0|2") && error.contains("joined by commas"), "{error}");
    }
}
