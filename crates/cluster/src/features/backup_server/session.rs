//! Decides what to reply to a backup or a standby. Does no I/O.

use consensus::{ClusterSessionId, Verdict};
use runtime::Now;
use wire::cluster::CLIENT_PROTOCOL_VERSION;
use wire::cluster::egress::EventCode;
use wire::position::Position;

use super::request::{CopyProgram, Request, RequestKind};
use crate::options::channels;
use crate::transport::authentication::{self, Authenticator};

/// For the sender, and for the error log.
pub(super) const OMITS_TABLES: &str = "refused a backup or standby that would not copy the tables \
    and keys on disk: upgrade it to the version of the members (docs/operating/upgrade.md)";

/// A message to the sender of a request. Every reply except a challenge ends the session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Reply {
    /// The sender has to answer this challenge first.
    Challenge(Vec<u8>),
    /// The recordings of the log and of a snapshot: see [`RequestKind::Query`].
    Recordings { position_max: Position },
    /// Shows the sender that this member is alive, and that its election is complete.
    Heartbeat,
    /// The request is refused.
    Refusal { code: EventCode, detail: String },
}

/// The state of one request. The session ends when the final reply is sent.
pub(super) struct Session {
    id: ClusterSessionId,
    /// Id of the last message of the sender, which the reply repeats.
    correlation_id: i64,
    request: Request,
    phase: Phase,
}

enum Phase {
    /// The authenticator has not been asked about the sender yet.
    New,
    /// The last verdict of the authenticator was [`authentication::Verdict::Pending`].
    Undecided,
    /// The sender has received a challenge, and has not answered it yet.
    Challenged,
    /// The reply can be sent.
    Decided(Reply),
}

impl Session {
    pub(super) fn new(id: ClusterSessionId, request: Request) -> Self {
        let (version, own_version) = (request.version, CLIENT_PROTOCOL_VERSION);
        let phase = if version.major() == own_version.major() {
            Phase::New
        } else {
            let detail = format!("invalid client version {version}, cluster={own_version}");
            Phase::Decided(Reply::Refusal { code: EventCode::Error, detail })
        };
        Self { id, correlation_id: request.correlation_id, request, phase }
    }

    pub(super) const fn id(&self) -> ClusterSessionId {
        self.id
    }

    /// Whether this session answers a request with the same id and channel.
    pub(super) fn is_for(&self, request: &Request) -> bool {
        self.request.correlation_id == request.correlation_id
            && self.request.response_channel == request.response_channel
    }

    pub(super) fn copy_program(&self) -> Option<CopyProgram> {
        self.request.copy_program()
    }

    pub(super) const fn correlation_id(&self) -> i64 {
        self.correlation_id
    }

    /// Returns the reply if it can be sent now. Call this only while the sender can receive the
    /// reply: the authenticator may create a challenge in this call, and a challenge may expire
    /// after a short time.
    pub(super) fn poll(
        &mut self,
        authenticator: &mut dyn Authenticator,
        now: Now,
    ) -> Option<&Reply> {
        let verdict = match self.phase {
            Phase::New => {
                let key = channels::owner(&self.request.response_channel);
                let credentials = &self.request.credentials;
                Some(authentication::begin(
                    authenticator,
                    (self.id, key.as_ref()),
                    credentials,
                    now,
                ))
            }
            Phase::Undecided => Some(authenticator.poll(self.id, now)),
            Phase::Challenged | Phase::Decided(_) => None,
        };
        if let Some(verdict) = verdict {
            self.decide(&verdict, authenticator);
        }
        match &self.phase {
            Phase::Decided(reply) => Some(reply),
            _ => None,
        }
    }

    /// Call this before each `poll` if the snapshots name files of tables. A backup without them
    /// would look complete, and remove the log from which they could be made again.
    pub(super) fn require_tables(&mut self) {
        if self.request.would_omit_tables() {
            let (code, detail) = (EventCode::Error, OMITS_TABLES.to_string());
            self.phase = Phase::Decided(Reply::Refusal { code, detail });
        }
    }

    /// Called when the reply was sent. Returns whether the session is over.
    pub(super) fn on_sent(&mut self) -> bool {
        if matches!(self.phase, Phase::Decided(Reply::Challenge(_))) {
            self.phase = Phase::Challenged;
            return false;
        }
        true
    }

    /// Lets the authenticator check the sender's answer to a challenge. Returns false if no
    /// challenge waits for an answer.
    pub(super) fn on_challenge_response(
        &mut self,
        correlation_id: i64,
        credentials: &[u8],
        authenticator: &mut dyn Authenticator,
        now: Now,
    ) -> bool {
        if !matches!(self.phase, Phase::Challenged) {
            return false;
        }
        self.correlation_id = correlation_id;
        let verdict = authenticator.on_challenge_response(self.id, credentials, now);
        self.decide(&verdict, authenticator);
        true
    }

    fn decide(&mut self, verdict: &authentication::Verdict, authenticator: &mut dyn Authenticator) {
        self.phase = match verdict.for_core() {
            None => Phase::Undecided,
            Some(Verdict::Challenge { challenge }) => {
                Phase::Decided(Reply::Challenge(challenge.to_vec()))
            }
            Some(Verdict::Rejected) => {
                Phase::Decided(rejection("the authenticator refused the credentials"))
            }
            Some(Verdict::Accepted { principal }) => {
                let is_authorised = authenticator.is_backup_authorised(principal);
                Phase::Decided(reply_to_accepted(self.request.kind, is_authorised))
            }
        };
    }
}

/// The reply to a sender that the authenticator has accepted.
fn reply_to_accepted(request: RequestKind, is_authorised: bool) -> Reply {
    match request {
        // Coracle accepts no snapshots from standbys. Aeron sends the same refusal by default.
        RequestKind::StandbySnapshot => Reply::Refusal {
            code: EventCode::Error,
            detail: "Not configured to accept StandbySnapshot".to_string(),
        },
        RequestKind::Query { .. } if !is_authorised => rejection("Not authorised for BackupQuery"),
        RequestKind::Heartbeat if !is_authorised => rejection("Not authorised for Heartbeat"),
        RequestKind::Query { position_max } => Reply::Recordings { position_max },
        RequestKind::Heartbeat => Reply::Heartbeat,
    }
}

fn rejection(detail: &str) -> Reply {
    Reply::Refusal { code: EventCode::AuthenticationRejected, detail: detail.to_string() }
}

#[cfg(test)]
mod tests {
    use wire::bytes::SemanticVersion;
    use wire::position::StreamId;

    use super::*;
    use crate::transport::authentication::{AcceptAll, Verdict as Decision};

    const QUERY: RequestKind = RequestKind::Query { position_max: Position(i64::MAX) };

    fn session(kind: RequestKind, credentials: &[u8]) -> Session {
        let request = Request {
            correlation_id: 7,
            kind,
            version: CLIENT_PROTOCOL_VERSION,
            response_channel: "aeron:udp?endpoint=a:1".to_string(),
            response_stream_id: StreamId(108),
            credentials: credentials.to_vec(),
        };
        Session::new(ClusterSessionId(-1), request)
    }

    /// Accepts a request with the credentials `secret` at once, as the principal `backup`. All
    /// other senders get a challenge. A sender that answers it with `secret` is accepted after a
    /// pending verdict, as the principal `guest`. Only `backup` may make backups.
    struct Challenger;

    impl Authenticator for Challenger {
        fn on_connect(&mut self, _: ClusterSessionId, credentials: &[u8], _: Now) -> Decision {
            match credentials {
                b"secret" => Decision::Accepted { principal: b"backup".to_vec() },
                _ => Decision::Challenged { challenge: b"who?".to_vec() },
            }
        }

        fn on_challenge_response(
            &mut self,
            _: ClusterSessionId,
            answer: &[u8],
            _: Now,
        ) -> Decision {
            if answer == b"secret" { Decision::Pending } else { Decision::Rejected }
        }

        fn poll(&mut self, _: ClusterSessionId, _: Now) -> Decision {
            Decision::Accepted { principal: b"guest".to_vec() }
        }

        fn is_backup_authorised(&mut self, principal: &[u8]) -> bool {
            principal == b"backup"
        }
    }

    fn code(reply: Option<&Reply>) -> Option<EventCode> {
        match reply {
            Some(Reply::Refusal { code, .. }) => Some(*code),
            _ => None,
        }
    }

    #[test]
    fn by_default_queries_and_heartbeats_get_a_reply_and_standby_snapshots_are_refused() {
        let now = Now::default();
        let mut query = session(QUERY, b"");
        let expected = Reply::Recordings { position_max: Position(i64::MAX) };
        assert_eq!(query.poll(&mut AcceptAll, now), Some(&expected));
        assert!(query.on_sent());
        let mut heartbeat = session(RequestKind::Heartbeat, b"");
        assert_eq!(heartbeat.poll(&mut AcceptAll, now), Some(&Reply::Heartbeat));
        let mut snapshot = session(RequestKind::StandbySnapshot, b"");
        assert_eq!(code(snapshot.poll(&mut AcceptAll, now)), Some(EventCode::Error));
    }

    #[test]
    fn only_a_query_of_a_backup_that_would_omit_tables_is_refused_for_them() {
        for (kind, parameter, expected) in [
            (QUERY, "", Some(EventCode::Error)),
            (QUERY, "|copies-tables=true", None),
            (QUERY, "|alias=snapshot-join", None),
            (RequestKind::Heartbeat, "", None),
        ] {
            let mut session = session(kind, b"");
            session.request.response_channel.push_str(parameter);
            session.require_tables();
            assert_eq!(code(session.poll(&mut AcceptAll, Now::default())), expected, "{parameter}");
        }
    }

    #[test]
    fn a_challenge_is_sent_once_and_its_answer_decides() {
        let now = Now::default();
        let mut query = session(QUERY, b"");
        let is_handled = query.on_challenge_response(8, b"secret", &mut Challenger, now);
        assert!(!is_handled, "an answer was handled before any challenge was sent");
        let challenge = Reply::Challenge(b"who?".to_vec());
        assert_eq!(query.poll(&mut Challenger, now), Some(&challenge));
        assert!(!query.on_sent());
        assert_eq!(query.poll(&mut Challenger, now), None);
        assert!(query.on_challenge_response(8, b"wrong", &mut Challenger, now));
        assert_eq!(code(query.poll(&mut Challenger, now)), Some(EventCode::AuthenticationRejected));
        assert_eq!(query.correlation_id(), 8);
        assert!(query.on_sent());
    }

    #[test]
    fn a_sender_that_may_not_make_backups_is_refused() {
        let now = Now::default();
        let mut query = session(QUERY, b"secret");
        assert!(matches!(query.poll(&mut Challenger, now), Some(Reply::Recordings { .. })));
        let mut query = session(QUERY, b"");
        assert!(query.poll(&mut Challenger, now).is_some() && !query.on_sent());
        assert!(query.on_challenge_response(8, b"secret", &mut Challenger, now));
        assert_eq!(code(query.poll(&mut Challenger, now)), Some(EventCode::AuthenticationRejected));
    }

    #[test]
    fn another_major_version_is_refused_without_asking_the_authenticator() {
        let Session { request, .. } = session(QUERY, b"");
        let version = SemanticVersion::new(1, 0, 0);
        let mut query = Session::new(ClusterSessionId(-1), Request { version, ..request });
        let detail = "invalid client version 1.0.0, cluster=0.3.0".to_string();
        let expected = Reply::Refusal { code: EventCode::Error, detail };
        assert_eq!(query.poll(&mut Challenger, Now::default()), Some(&expected));
    }
}
