//! Decides which clients may open a session, which of them may request a snapshot, which
//! backups may copy the log, and whether members need a secret.
//!
//! An application can implement [`Authenticator`]. Only the leader asks it about clients.
//! By default every client is accepted and none may request a snapshot, as in Aeron.
//! [`SharedSecret`] accepts clients that know a secret.

mod shared_secret;

use archive_client::Secret;
use consensus::{ClusterSessionId, MemberId};
use runtime::Now;
use runtime::identity::Identity;

pub use shared_secret::{AccessConfig, MemberIds, SharedSecret};

/// An authenticator's decision on a session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Not decided yet: the module calls [`Authenticator::poll`] until there is a decision.
    Pending,
    /// Accepted, with a principal of at most [`consensus::PRINCIPAL_BYTES_MAX`] bytes.
    Accepted {
        /// Identity of the client: opaque to the cluster, and visible to all services.
        principal: Vec<u8>,
    },
    /// The client has to answer a challenge first.
    Challenged {
        /// The challenge, opaque to the cluster.
        challenge: Vec<u8>,
    },
    /// The session is refused.
    Rejected,
}

impl Verdict {
    /// The decision for the core (crate `consensus`); `None` while it is pending. A client whose
    /// principal is too long is rejected.
    #[must_use]
    pub(crate) fn for_core(&self) -> Option<consensus::Verdict<'_>> {
        Some(match self {
            Self::Pending => return None,
            Self::Accepted { principal } if principal.len() > consensus::PRINCIPAL_BYTES_MAX => {
                consensus::Verdict::Rejected
            }
            Self::Accepted { principal } => consensus::Verdict::Accepted { principal },
            Self::Challenged { challenge } => consensus::Verdict::Challenge { challenge },
            Self::Rejected => consensus::Verdict::Rejected,
        })
    }
}

/// How a member authenticates the messages of the other members. By default it accepts all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberAccess {
    /// If set, this member proves with each message that it knows this secret.
    pub secret: Secret,
    /// Whether this member refuses messages whose sender does not prove that it knows the secret.
    pub is_required: bool,
    /// Members whose messages are accepted without that proof, even if `is_required` is true.
    pub exempt: Vec<MemberId>,
}

/// Decides which clients may open a session. Its methods must not block, because the module waits
/// for them.
pub trait Authenticator: Send {
    /// Name that the mark file shows: by default that of the type.
    fn name(&self) -> &str {
        std::any::type_name::<Self>()
    }

    /// Called when a client requests a session with `credentials`. By default accepts every client,
    /// and assigns an empty principal to it.
    fn on_connect(&mut self, session: ClusterSessionId, credentials: &[u8], now: Now) -> Verdict {
        let _ = (session, credentials, now);
        Verdict::Accepted { principal: Vec::new() }
    }

    /// Replaces [`Authenticator::on_connect`] for a client that has proved a key. By default calls
    /// it, and replaces an empty principal by the name of the key.
    fn on_connect_with_key(
        &mut self,
        session: ClusterSessionId,
        key: &Identity,
        credentials: &[u8],
        now: Now,
    ) -> Verdict {
        match self.on_connect(session, credentials, now) {
            Verdict::Accepted { principal } if principal.is_empty() => {
                Verdict::Accepted { principal: key.principal().into() }
            }
            verdict => verdict,
        }
    }

    /// Called when a client responds to its challenge. By default rejects the client.
    fn on_challenge_response(
        &mut self,
        session: ClusterSessionId,
        answer: &[u8],
        now: Now,
    ) -> Verdict {
        let _ = (session, answer, now);
        Verdict::Rejected
    }

    /// Called repeatedly after a verdict [`Verdict::Pending`], until another verdict is returned or
    /// the session times out.
    fn poll(&mut self, session: ClusterSessionId, now: Now) -> Verdict {
        let _ = (session, now);
        Verdict::Pending
    }

    /// Whether the client with this principal may make an administrative request of this type. The
    /// only type so far is 0, a request for a snapshot. By default no client may make one. For a
    /// client with a key, its role decides instead.
    fn is_authorised(&mut self, request_type: i32, principal: &[u8]) -> bool {
        let _ = (request_type, principal);
        false
    }

    /// Whether a backup or standby with this principal may make requests. One kind of request asks
    /// for the recording ids of the log and of a snapshot. The other kind asks for a heartbeat,
    /// which this member sends only if its election is complete. By default, as in Aeron, every
    /// backup or standby that the authenticator accepts may make these requests.
    ///
    /// The module calls `on_connect`, `on_challenge_response` and `poll` for backups and standbys
    /// too. Their sessions have negative ids. Any member can authenticate a backup or standby,
    /// whereas only the leader authenticates clients.
    fn is_backup_authorised(&mut self, principal: &[u8]) -> bool {
        let _ = principal;
        true
    }

    /// How to authenticate the other members. The module calls this once, when it starts.
    fn member_access(&self) -> MemberAccess {
        MemberAccess::default()
    }
}

/// Asks an authenticator about a new session.
pub(crate) fn begin(
    authenticator: &mut dyn Authenticator,
    (session, key): (ClusterSessionId, Option<&Identity>),
    credentials: &[u8],
    now: Now,
) -> Verdict {
    match key {
        Some(key) => authenticator.on_connect_with_key(session, key, credentials, now),
        None => authenticator.on_connect(session, credentials, now),
    }
}

/// Accepts every client, with an empty principal, and authorises no administrative request.
#[derive(Clone, Copy, Debug, Default)]
pub struct AcceptAll;

impl Authenticator for AcceptAll {
    // The name is stored, so it does not follow the place of this file.
    fn name(&self) -> &str {
        "coracle_cluster::authentication::AcceptAll"
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn by_default_every_client_is_accepted_and_none_may_request_a_snapshot() {
        let session = ClusterSessionId(1);
        let verdict = AcceptAll.on_connect(session, b"anything", Now::default());
        let principal = &[][..];
        assert_eq!(verdict.for_core(), Some(consensus::Verdict::Accepted { principal }));
        assert!(!AcceptAll.is_authorised(0, b""));
    }

    #[test]
    fn the_core_gets_a_verdict_once_it_is_not_pending() {
        assert_eq!(Verdict::Pending.for_core(), None);
        assert_eq!(Verdict::Rejected.for_core(), Some(consensus::Verdict::Rejected));
        let challenge = Verdict::Challenged { challenge: vec![1] };
        let expected = consensus::Verdict::Challenge { challenge: &[1] };
        assert_eq!(challenge.for_core(), Some(expected));
    }

    #[test]
    fn a_client_whose_principal_is_too_long_is_rejected() {
        let verdict = |length| Verdict::Accepted { principal: vec![0; length] };
        let rejected = Some(consensus::Verdict::Rejected);
        assert_ne!(verdict(consensus::PRINCIPAL_BYTES_MAX).for_core(), rejected);
        assert_eq!(verdict(consensus::PRINCIPAL_BYTES_MAX + 1).for_core(), rejected);
    }
}
