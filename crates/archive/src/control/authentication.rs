//! Authentication of control sessions, and authorisation of their requests.
//!
//! The archive's conductor calls an [`Authenticator`]. By default this is [`AllowAll`], which
//! accepts every client and every request, as Aeron's archive does by default. [`SharedSecret`]
//! accepts clients that know a secret. A program can implement its own authenticator.
//!
//! A full pass is a duty cycle in which the archive handles requests and control sessions. In the
//! cycles between full passes, it only records and replays.

use archive_client::secret::{Access, Admission, SECRET_CHALLENGE, Secret, TRUSTED_PRINCIPAL};
use runtime::identity::{Identity, Role};
use wire::archive::repair::{HolesRequest, ReadPieceRequest};
use wire::archive::request::{
    ArchiveIdRequest, BoundedReplayRequest, FindLastMatchingRecordingRequest, KeepAliveRequest,
    ListRecordingRequest, ListRecordingSubscriptionsRequest, ListRecordingsForUriRequest,
    ListRecordingsRequest, MaxRecordedPositionRequest, RecordingPositionRequest, ReplayRequest,
    ReplayTokenRequest, StartPositionRequest, StopPositionRequest, StopReplayRequest,
};
use wire::message::Message as _;
use wire::time::Now;

/// The requests of clients that may only replay and list recordings.
const READ_REQUESTS: [u16; 17] = [
    ArchiveIdRequest::TEMPLATE_ID,
    BoundedReplayRequest::TEMPLATE_ID,
    FindLastMatchingRecordingRequest::TEMPLATE_ID,
    HolesRequest::TEMPLATE_ID,
    KeepAliveRequest::TEMPLATE_ID,
    ListRecordingRequest::TEMPLATE_ID,
    ListRecordingSubscriptionsRequest::TEMPLATE_ID,
    ListRecordingsForUriRequest::TEMPLATE_ID,
    ListRecordingsRequest::TEMPLATE_ID,
    MaxRecordedPositionRequest::TEMPLATE_ID,
    ReadPieceRequest::TEMPLATE_ID,
    RecordingPositionRequest::TEMPLATE_ID,
    ReplayRequest::TEMPLATE_ID,
    ReplayTokenRequest::TEMPLATE_ID,
    StartPositionRequest::TEMPLATE_ID,
    StopPositionRequest::TEMPLATE_ID,
    StopReplayRequest::TEMPLATE_ID,
];

/// Whether a key of this role may make a request, if the authenticator agrees. A client gets this
/// far only if the control channel names it in `peer`.
pub(crate) fn role_permits(role: Role, template_id: u16) -> bool {
    matches!(role, Role::Member | Role::Operator) || READ_REQUESTS.contains(&template_id)
}

/// The authenticator's decision about a session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The authenticator has not decided yet. The archive calls [`Authenticator::poll`] in its next
    /// full pass.
    Pending,
    /// The client is accepted, as this principal.
    Accepted {
        /// Identity of the client, opaque to the archive.
        principal: Vec<u8>,
    },
    /// The client has to answer a challenge first.
    Challenged {
        /// Bytes for the client, opaque to the archive.
        challenge: Vec<u8>,
    },
    /// The client is refused.
    Rejected,
}

/// Authenticates clients and authorises their requests.
pub trait Authenticator: Send {
    /// Called when a client connects with `credentials`. `session_id` identifies the client's
    /// control session in this and all later calls.
    fn on_connect(&mut self, session_id: i64, credentials: &[u8], now: Now) -> Verdict {
        let _ = (session_id, credentials, now);
        Verdict::Accepted { principal: Vec::new() }
    }

    /// Replaces [`Authenticator::on_connect`] for a client that has proved a key, and by default
    /// calls it. The role of the key limits the requests in any case.
    fn on_connect_with_key(
        &mut self,
        session_id: i64,
        key: &Identity,
        credentials: &[u8],
        now: Now,
    ) -> Verdict {
        let _ = key;
        self.on_connect(session_id, credentials, now)
    }

    /// Called when a client responds to its challenge. Each client gets only one challenge, so
    /// [`Verdict::Challenged`] means the same as [`Verdict::Pending`] here.
    fn on_challenge_response(&mut self, session_id: i64, answer: &[u8], now: Now) -> Verdict {
        let _ = (session_id, answer, now);
        Verdict::Rejected
    }

    /// Called in each full pass while the last verdict was [`Verdict::Pending`], or while the
    /// response to a challenge is awaited.
    fn poll(&mut self, session_id: i64, now: Now) -> Verdict {
        let _ = (session_id, now);
        Verdict::Pending
    }

    /// Whether `principal` may make the request with this template id. For the ids, see
    /// docs/internals/archive-protocol.md, "Messages from client to archive".
    fn is_authorised(&mut self, template_id: u16, principal: &[u8]) -> bool {
        let _ = (template_id, principal);
        true
    }
}

/// Accepts every client and every request.
#[derive(Clone, Copy, Debug, Default)]
pub struct AllowAll;

impl Authenticator for AllowAll {}

/// Gives full access to clients that send a secret as their credentials. [`Access`] determines what
/// other clients may do: everything, only replay and list recordings, or nothing.
///
/// With [`Access::Secret`], a client that connects without credentials gets a challenge, to which
/// the secret is the response.
#[derive(Debug)]
pub struct SharedSecret {
    secret: Secret,
    access: Access,
}

impl SharedSecret {
    /// `access` is what clients without the secret may do.
    #[must_use]
    pub const fn new(secret: Secret, access: Access) -> Self {
        Self { secret, access }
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
    fn on_connect_with_key(&mut self, _: i64, _: &Identity, _: &[u8], _: Now) -> Verdict {
        Verdict::Accepted { principal: TRUSTED_PRINCIPAL.to_vec() }
    }

    fn on_connect(&mut self, _session_id: i64, credentials: &[u8], _now: Now) -> Verdict {
        self.decide(credentials, false)
    }

    fn on_challenge_response(&mut self, _session_id: i64, answer: &[u8], _now: Now) -> Verdict {
        self.decide(answer, true)
    }

    fn is_authorised(&mut self, template_id: u16, principal: &[u8]) -> bool {
        self.access.permits_everything(principal) || READ_REQUESTS.contains(&template_id)
    }
}

#[cfg(test)]
mod tests {
    use archive_client::secret::TRUSTED_PRINCIPAL;
    use wire::archive::request::{PurgeRecordingRequest, ReplicateRequest2, StartRecordingRequest};

    use super::*;

    fn accepted(principal: &[u8]) -> Verdict {
        Verdict::Accepted { principal: principal.to_vec() }
    }

    #[test]
    fn only_clients_with_the_secret_are_accepted() {
        let mut authenticator = SharedSecret::new(Secret::new(*b"open sesame"), Access::Secret);
        let now = Now::default();
        let trusted = accepted(TRUSTED_PRINCIPAL);
        assert_eq!(authenticator.on_connect(1, b"open sesame", now), trusted);
        assert_eq!(authenticator.on_connect(2, b"open", now), Verdict::Rejected);
        let challenge = Verdict::Challenged { challenge: SECRET_CHALLENGE.to_vec() };
        assert_eq!(authenticator.on_connect(3, b"", now), challenge);
        assert_eq!(authenticator.on_challenge_response(3, b"open sesame", now), trusted);
        assert_eq!(authenticator.on_challenge_response(3, b"", now), Verdict::Rejected);
    }

    #[test]
    fn no_client_is_accepted_while_no_secret_is_configured() {
        let mut authenticator = SharedSecret::new(Secret::default(), Access::Secret);
        assert_eq!(authenticator.on_challenge_response(1, b"", Now::default()), Verdict::Rejected);
    }

    #[test]
    fn readers_may_replay_and_list_but_not_record_purge_or_replicate() {
        let mut authenticator = SharedSecret::new(Secret::new(*b"open sesame"), Access::ReadOnly);
        assert_eq!(authenticator.on_connect(1, b"guess", Now::default()), accepted(b""));
        for permitted in [ReplayRequest::TEMPLATE_ID, ListRecordingsRequest::TEMPLATE_ID] {
            assert!(authenticator.is_authorised(permitted, b""));
        }
        for refused in [
            StartRecordingRequest::TEMPLATE_ID,
            PurgeRecordingRequest::TEMPLATE_ID,
            ReplicateRequest2::TEMPLATE_ID,
        ] {
            assert!(!authenticator.is_authorised(refused, b""));
            assert!(authenticator.is_authorised(refused, TRUSTED_PRINCIPAL));
        }
    }
}
