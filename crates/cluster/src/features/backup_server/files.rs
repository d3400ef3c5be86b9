//! Authenticates the requests of backups and standbys for the files of a snapshot. The container
//! of the service answers them, so this member needs no leader for that.

use consensus::ClusterSessionId;
use runtime::{Nanos, Now};

use super::SESSIONS_MAX;
use super::request::ForFile;
use super::session::{Reply, Session};
use crate::transport::authentication::Authenticator;

/// The requests on which the authenticator has not decided yet, each with its deadline.
#[derive(Default)]
pub(super) struct FileSessions(Vec<(Session, ForFile, Nanos)>);

impl FileSessions {
    pub(super) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Drops the request if too many wait. Its sender repeats it.
    pub(super) fn add(&mut self, id: ClusterSessionId, request: ForFile, deadline: Nanos) {
        if self.0.len() < SESSIONS_MAX {
            self.0.push((Session::new(id, request.sender.clone()), request, deadline));
        }
    }

    /// Passes on each request that is decided, with whether it is authorised.
    pub(super) fn advance(
        &mut self,
        authenticator: &mut dyn Authenticator,
        now: Now,
        mut on_decision: impl FnMut(&ForFile, bool),
    ) {
        self.0.retain_mut(|(session, request, deadline)| {
            // A backup would answer each challenge with its credentials, so it is not asked.
            if matches!(session.poll(authenticator, now), Some(Reply::Challenge(_))) {
                let (id, credentials) = (session.correlation_id(), &request.sender.credentials);
                session.on_sent();
                session.on_challenge_response(id, credentials, authenticator, now);
            }
            match session.poll(authenticator, now) {
                None | Some(Reply::Challenge(_)) => return now.mono < *deadline,
                Some(reply) => on_decision(request, *reply == Reply::Heartbeat),
            }
            false
        });
    }
}

#[cfg(test)]
mod tests {
    use archive_client::secret::{Access, Secret};
    use wire::cluster::CLIENT_PROTOCOL_VERSION;
    use wire::position::StreamId;

    use super::super::request::{Request, RequestKind};
    use super::*;
    use crate::transport::authentication::SharedSecret;

    #[test]
    fn only_a_backup_with_the_secret_gets_files() {
        let mut authenticator = SharedSecret::new(Secret::new(b"sesame".to_vec()), Access::Secret);
        let (mut sessions, mut decisions) = (FileSessions::default(), Vec::new());
        for (id, credentials) in (1..).zip([&b"sesame"[..], b"wrong", b""]) {
            let sender = Request {
                correlation_id: id,
                kind: RequestKind::Heartbeat,
                version: CLIENT_PROTOCOL_VERSION,
                response_channel: "aeron:udp?endpoint=a:1".to_string(),
                response_stream_id: StreamId(1),
                credentials: credentials.to_vec(),
            };
            let request = ForFile { sender, request: Vec::new(), channel: String::new() };
            sessions.add(ClusterSessionId(-id), request, Nanos::MAX);
        }
        sessions.advance(&mut authenticator, Now::default(), |_, it| decisions.push(it));
        assert_eq!((decisions, sessions.is_empty()), (vec![true, false, false], true));
    }
}
