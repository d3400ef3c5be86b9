//! Answers backups and standbys: programs that copy the log and the snapshots of a cluster, such as
//! Aeron's `ClusterBackup`.
//!
//! ```text
//! backup -- query --------------> member
//! backup <- challenge ----------- member     only if the authenticator requires one
//! backup -- challenge response -> member     only after a challenge
//! backup <- recordings, members - member
//! ```
//! The backup sends on the consensus stream. The member replies on the channel and stream that the
//! query names. The backup then copies the recordings from the archive of that member. Followers
//! answer like the leader. The files that a snapshot names come from the containers of any member.

mod feature;
mod files;
mod reply;
mod session;

use client::{Handle, OfferError, Publication, Resource};
use consensus::{ClusterSessionId, IdentityState};
use runtime::{Nanos, Now};
use wire::cluster::egress::EventCode;
use wire::position::Position;

pub(crate) use crate::transport::peers::request;
pub(crate) use reply::MemberStatus;

use crate::files::identity::{QUERY_VERSION, report};
use crate::transport::authentication::Authenticator;
use request::{CopyProgram, FromBackup, Request};
use session::{OMITS_TABLES, Reply, Session};

/// Maximum number of requests that wait for their replies. Further ones are dropped, and their
/// senders repeat them.
const SESSIONS_MAX: usize = 16;
/// Maximum number of times that one pass offers a reply.
const SEND_ATTEMPTS: usize = 3;

/// The requests of backups and standbys that have no reply yet. Never blocks.
#[derive(Default)]
pub(crate) struct Backups {
    requesters: Vec<Requester>,
    files: files::FileSessions,
    /// Number of sessions since the start. Session `n` has the id `-n`, so that the authenticator
    /// can distinguish these sessions from those of clients.
    session_count: i64,
    /// The state of this member, for the queries that ask for it.
    pub(crate) identity: IdentityState,
    /// The positions of this member in the present pass.
    committed: Position,
    recorded: Position,
    buffer: Vec<u8>,
    /// Of the senders whose queries the last pass has answered.
    programs: Vec<CopyProgram>,
}

/// The sender of a request, and the publication for the reply.
struct Requester {
    session: Session,
    reply_publication: Resource<Publication>,
    /// Whether the sender is another member, which wants to copy a snapshot because it is too far
    /// behind to catch up from the log.
    is_member: bool,
    /// Whether the response to its query gets the identity of the log as a trailer.
    wants_identity: bool,
    /// Whether the sender has got the recordings, or would with a newer program.
    is_admitted: bool,
    /// The commit position when the request arrived. A backup takes the end of the recording for
    /// that of the log, so the reply waits for the sync of what only followers had recorded.
    awaited: Position,
    /// The request is dropped at this time.
    deadline: Nanos,
}

/// What to do with a request after a pass.
enum Progress {
    Waiting,
    /// The request is over. Contains a message for the error log if something went wrong.
    Finished(Option<String>),
}

impl Backups {
    /// Whether no request waits for its reply.
    #[must_use]
    pub(crate) const fn is_empty(&self) -> bool {
        self.requesters.is_empty()
    }

    /// Drops the requests that this member cannot answer during an election: their senders then
    /// ask another member. Keeps those of other members that want to copy a snapshot.
    pub(crate) fn retain_member_requests(&mut self) {
        self.requesters.retain(|requester| requester.is_member);
    }

    /// Handles a message of a backup or a standby. Its sender must receive the reply, or answer a
    /// challenge, within `timeout`.
    pub(crate) fn receive(
        &mut self,
        message: FromBackup,
        handle: &Handle,
        authenticator: &mut dyn Authenticator,
        timeout: Nanos,
        now: Now,
    ) {
        let deadline = now.mono + timeout;
        match message {
            // A sender may repeat its request until it has a reply.
            FromBackup::Request(request)
                if self.requesters.iter().any(|it| it.session.is_for(&request)) => {}
            FromBackup::Request(request) if self.requesters.len() < SESSIONS_MAX => {
                self.session_count += 1;
                let id = ClusterSessionId(-self.session_count);
                let requester = Requester::new(id, request, handle, self.committed, deadline);
                self.requesters.push(requester);
            }
            FromBackup::Request(_) => {}
            FromBackup::ChallengeResponse { session, correlation_id, credentials } => {
                let mut all = self.requesters.iter_mut();
                let Some(requester) = all.find(|it| it.session.id() == session) else { return };
                let session = &mut requester.session;
                if session.on_challenge_response(correlation_id, &credentials, authenticator, now) {
                    requester.deadline = deadline;
                }
            }
        }
    }

    /// Sends the replies that are due. Passes messages for the error log to `on_warning`. Returns
    /// the number of requests that are over.
    pub(crate) fn advance(
        &mut self,
        member: &MemberStatus<'_>,
        authenticator: &mut dyn Authenticator,
        now: Now,
        mut on_warning: impl FnMut(String),
    ) -> usize {
        let Self { requesters, buffer, identity, recorded, programs, .. } = self;
        let before = requesters.len();
        requesters.retain_mut(|requester| {
            if *recorded < requester.awaited && !requester.is_member {
                return now.mono < requester.deadline;
            }
            match requester.advance((member, *identity), authenticator, buffer, now) {
                Progress::Waiting => now.mono < requester.deadline,
                Progress::Finished(warning) => {
                    if requester.is_admitted {
                        programs.extend(requester.session.copy_program());
                    }
                    if let Some(text) = warning {
                        on_warning(text);
                    }
                    false
                }
            }
        });
        before - requesters.len()
    }
}

impl Requester {
    fn new(
        id: ClusterSessionId,
        request: Request,
        handle: &Handle,
        awaited: Position,
        deadline: Nanos,
    ) -> Self {
        let pending = handle.add_publication(&request.response_channel, request.response_stream_id);
        let (reply_publication, is_member) =
            (Resource::Requested(pending), request.is_from_member());
        let wants_identity = request.version == QUERY_VERSION;
        let session = Session::new(id, request);
        let is_admitted = false;
        Self {
            session,
            reply_publication,
            is_member,
            wants_identity,
            is_admitted,
            awaited,
            deadline,
        }
    }

    fn advance(
        &mut self,
        (member, identity): (&MemberStatus<'_>, IdentityState),
        authenticator: &mut dyn Authenticator,
        buffer: &mut Vec<u8>,
        now: Now,
    ) -> Progress {
        let publication = match self.reply_publication.poll() {
            Ok(Some(publication)) if publication.is_connected() => publication,
            Ok(_) => return Progress::Waiting,
            // The sender repeats its request.
            Err(error) if error.is_temporary() => return Progress::Finished(None),
            Err(error) => {
                return Progress::Finished(Some(format!("cannot reply to a backup: {error}")));
            }
        };
        let (id, correlation_id) = (self.session.id(), self.session.correlation_id());
        let Some(reply) = self.session.poll(authenticator, now) else { return Progress::Waiting };
        match reply::encode(reply, id, correlation_id, member, buffer) {
            Ok(true) => {}
            // This member has no log yet that the reply could describe.
            Ok(false) => return Progress::Waiting,
            Err(error) => {
                return Progress::Finished(Some(format!(
                    "cannot encode a reply to a backup: {error}"
                )));
            }
        }
        if self.wants_identity && matches!(reply, Reply::Recordings { .. }) {
            // A report without directories can always be encoded.
            buffer.extend(report::with_state(identity).to_trailer().unwrap_or_default());
        }
        let omits_tables = matches!(reply, Reply::Refusal { detail, .. } if detail == OMITS_TABLES);
        self.is_admitted = omits_tables || matches!(reply, Reply::Recordings { .. });
        let warning = match reply {
            _ if omits_tables => Some(OMITS_TABLES.to_string()),
            Reply::Refusal { code, .. } => Some(refusal_warning(*code).to_string()),
            _ => None,
        };
        match offer(publication, buffer) {
            Ok(false) => Progress::Waiting,
            Ok(true) => {
                // A challenge does not end the session.
                let is_over = self.session.on_sent();
                if is_over { Progress::Finished(warning) } else { Progress::Waiting }
            }
            Err(error) => Progress::Finished(Some(format!("cannot reply to a backup: {error}"))),
        }
    }
}

/// Message for the error log, without any text from the sender. The error log stores equal messages
/// only once, so repeated requests cannot fill the log.
fn refusal_warning(code: EventCode) -> &'static str {
    if code == EventCode::AuthenticationRejected {
        "refused a backup or standby: its credentials were rejected, or it is not authorised"
    } else {
        "refused a backup or standby: it has another protocol version, or it offered a snapshot"
    }
}

/// Returns whether the message was sent. If not, it can be offered again later.
fn offer(publication: &Publication, message: &[u8]) -> Result<bool, OfferError> {
    for _ in 0..SEND_ATTEMPTS {
        match publication.offer(message) {
            Ok(_) => return Ok(true),
            Err(OfferError::BackPressured | OfferError::AdminAction | OfferError::NotConnected) => {
            }
            Err(error) => return Err(error),
        }
    }
    Ok(false)
}
