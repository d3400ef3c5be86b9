//! Exchanges messages with the other members: one subscription receives from all of them, and there
//! is one publication to each.
//!
//! Backups and standbys send their requests on the same stream
//! (the feature `backup_server`).
//!
//! Some messages carry an introduction: the incarnation of the sender's directory, the memberships
//! that the sender knows (docs/internals/safety.md), its cluster id, and its list of members.
//! The incarnation is a random number that a member chooses when it starts with an empty cluster
//! directory, as after the loss of a disk.
//!
//! If the members are configured with a shared secret, each message also carries a proof: an HMAC
//! of the message, with the secret as its key.

mod backups;
pub(crate) mod codec;
mod contact;
mod identities;
mod introduction;
mod machines;
pub(crate) mod notice;
mod proofs;
pub(crate) mod request;
pub(crate) mod routes;
mod senders;

use std::collections::BTreeMap;

use client::{
    AddError, ExclusivePublication, FragmentAssembler, Handle, OfferError, Pending, Subscription,
};
use consensus::{Introduction, MemberId, PeerMessage};
use runtime::identity::Identity;
use runtime::{Nanos, Now};
use wire::bytes::{DecodeError, EncodeError, SemanticVersion};
use wire::cluster::identity::IdentityReport;
use wire::cluster::peer::Peer;
use wire::cluster::peer::replacement::MachineNotice;
use wire::cluster::proof::PROOF_LENGTH;
use wire::control::CorrelationId;
use wire::message::{Message, MessageHeader};
use wire::position::StreamId;

use crate::log::follower::is_compatible;
use crate::options::channels;
use crate::options::config::{ChannelsConfig, Settings};
use crate::transport::authentication::MemberAccess;
use crate::transport::peers::request::{ForFile, FromBackup};
use backups::{BackupQueue, poll_members, queue_from_backup};
use identities::Identities;
pub(crate) use machines::MachineEvent;
use machines::MachineState;
use proofs::Proofs;
use routes::{Inbox, Route};

/// Maximum number of fragments that one duty cycle reads. Members repeat requests and reports by
/// their own clocks, so this covers what four of them send during a slow cycle of 100 ms.
const FRAGMENT_LIMIT: usize = 64;
/// Maximum number of attempts to offer a message. If all of them fail, the message is dropped.
const SEND_ATTEMPTS: usize = 3;
/// A publication that could not be added is requested again after this time. The cause may be
/// temporary, such as a host name that does not resolve.
const RETRY_INTERVAL: Nanos = Nanos::from_secs(1);

/// An error that is written to the error log and does not stop the member.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PeerError {
    /// The publication to a member could not be added.
    #[error("cannot send to member {}: {cause}", member.0)]
    Unreachable {
        /// The member.
        member: MemberId,
        /// The reason.
        cause: AddError,
    },
    /// A message that cannot be decoded.
    #[error("invalid message from a member: {0}")]
    Undecodable(#[from] DecodeError),
    /// A field is too long for the wire.
    #[error("a message to a member cannot be encoded: {0}")]
    Encode(#[from] EncodeError),
    /// The options or the secret of a member differ from those of this one.
    #[error("{0}")]
    Options(String),
    /// A leader runs an incompatible version of the application.
    #[error(
        "the leader has application version {theirs}, this member {ours}: the major versions must \
         be equal"
    )]
    AppVersion {
        /// Version of the leader.
        theirs: SemanticVersion,
        /// Version configured here.
        ours: SemanticVersion,
    },
}

/// The publication to one member.
enum Link {
    Requested(Pending<ExclusivePublication>),
    Open(Box<ExclusivePublication>),
    Refused { retry_at: Nanos },
}

/// Sends and receives the messages between members on the consensus stream. Never blocks.
pub struct Peers {
    handle: Handle,
    stream_id: StreamId,
    app_version: SemanticVersion,
    subscription: Subscription,
    assembler: FragmentAssembler,
    /// For each other member, the channel of the publication to it, and the publication.
    links: BTreeMap<MemberId, (String, Link)>,
    /// By member: the publication whose refusal was last reported, and its count of refusals.
    refusals: BTreeMap<MemberId, (CorrelationId, i32)>,
    /// This member's cluster id and list of members, to compare with those in introductions.
    options: introduction::Options,
    /// For each member, how its options differed in its last introduction, as a text for the error
    /// log. Empty if they were accepted.
    differences: BTreeMap<MemberId, String>,
    proofs: Proofs,
    machines: MachineState,
    pub(crate) identities: Identities,
    /// Messages of backups and standbys that the caller has not taken yet.
    from_backups: BackupQueue,
    /// Sorted by template id.
    routes: Vec<Route>,
    pub(crate) inbox: Inbox,
    encode_error: Option<EncodeError>,
    buffer: Vec<u8>,
}

/// Requests the subscription that [`Peers::new`] takes.
pub fn subscribe(
    handle: &Handle,
    settings: &Settings,
    config: &ChannelsConfig,
) -> Pending<Subscription> {
    let channel = channels::consensus_subscription(&settings.peers, &settings.own);
    let channel = client::open_to(handle, "member,backup", &channel.to_string());
    handle.add_subscription(&channel, StreamId(config.consensus_stream_id))
}

impl Peers {
    /// Receives on `subscription`, and requests a publication to every other member.
    #[must_use]
    pub fn new(
        handle: &Handle,
        subscription: Subscription,
        settings: &Settings,
        config: &ChannelsConfig,
        app_version: SemanticVersion,
    ) -> Self {
        let stream_id = StreamId(config.consensus_stream_id);
        let others = settings.members.iter().filter(|member| member.id != settings.own.id);
        let binds_source = config.consensus_control_enabled;
        let link = |member: &crate::options::members::ClusterMember| {
            let (channel, own) = (&settings.peers, &settings.own);
            let uri = channels::consensus_publication(channel, own, member, binds_source);
            let channel = uri.to_string();
            let requested = Link::Requested(handle.add_exclusive_publication(&channel, stream_id));
            (member.id, (channel, requested))
        };
        let other_ids = others.clone().map(|member| member.id).collect();
        Self {
            handle: handle.clone(),
            stream_id,
            app_version,
            subscription,
            assembler: FragmentAssembler::new(),
            links: others.map(link).collect(),
            refusals: BTreeMap::new(),
            options: introduction::Options::new(settings.cluster_id, &settings.members),
            differences: BTreeMap::new(),
            proofs: Proofs::new(settings.cluster_id, settings.own.id, other_ids),
            machines: MachineState::default(),
            identities: Identities::default(),
            from_backups: BackupQueue::default(),
            routes: vec![Route::of::<IdentityReport<'_>>("member_id")],
            inbox: Inbox::default(),
            encode_error: None,
            // Every message without an introduction fits. The buffer grows for a long introduction.
            buffer: vec![0; 8192],
        }
    }

    /// Authenticates the messages between members according to `access`.
    #[must_use]
    pub(crate) fn with_access(mut self, access: &MemberAccess) -> Self {
        self.proofs.set_access(access);
        self
    }

    /// Takes the publications that the driver has created. If the driver has refused a publication,
    /// repeats the request after a delay.
    pub fn advance(&mut self, now: Now, mut on_error: impl FnMut(PeerError)) {
        self.machines.advance(now.mono);
        if let Some(error) = self.encode_error.take() {
            on_error(error.into());
        }
        while let Some(text) = self.identities.next_warning() {
            on_error(PeerError::Options(text));
        }
        for (&member, (channel, link)) in &mut self.links {
            match link {
                Link::Requested(pending) => match pending.poll() {
                    Ok(None) => {}
                    Ok(Some(publication)) => *link = Link::Open(Box::new(publication)),
                    Err(cause) => {
                        on_error(PeerError::Unreachable { member, cause });
                        *link = Link::Refused { retry_at: now.mono + RETRY_INTERVAL };
                    }
                },
                Link::Refused { retry_at } if now.mono >= *retry_at => {
                    let pending = self.handle.add_exclusive_publication(channel, self.stream_id);
                    *link = Link::Requested(pending);
                }
                Link::Refused { .. } | Link::Open(_) => {}
            }
        }
    }

    /// Passes the messages of other members to `on_message`. Returns the number of fragments read.
    pub fn receive(
        &mut self,
        mut on_message: impl FnMut(PeerMessage),
        on_error: impl FnMut(PeerError),
    ) -> usize {
        self.receive_introduced(|_, message| on_message(message), on_error)
    }

    /// Like [`Peers::receive`], but also passes the sender's id and introduction to `on_message`,
    /// if the type of the message can carry an introduction. Members that run Aeron send no
    /// introductions: for their messages, `on_message` gets [`Introduction::SILENT`].
    ///
    /// Both methods drop a message if its introduction shows that the sender belongs to another
    /// cluster, or lists the same hosts with different member ids. They also drop messages that
    /// lack a valid proof (HMAC) although one is required, those of a second machine with the same
    /// member id, and those of a member with another history (docs/operating/log-identity.md).
    pub(crate) fn receive_introduced(
        &mut self,
        mut on_message: impl FnMut(Option<(MemberId, Introduction)>, PeerMessage),
        mut on_error: impl FnMut(PeerError),
    ) -> usize {
        let Self { assembler, subscription, app_version, options, differences, links, .. } = self;
        let Self { from_backups, proofs, machines, identities, routes, inbox, .. } = self;
        identities.withdrawn.clear();
        inbox.clear();
        let (count, refused) = poll_members(subscription, assembler, from_backups, |it, queue| {
            let (bytes, session_id, key) = it;
            proofs.key_holder = key.and_then(Identity::member_id).map(MemberId);
            let template_id = MessageHeader::decode(bytes).map_or(0, |it| it.template_id);
            // With a new claim, a member with another history can be accepted again.
            let is_claim = template_id == IdentityReport::TEMPLATE_ID;
            if !identities.accepts(session_id) && !is_claim && !introduction::may_be_present(bytes)
            {
                return;
            }
            let report = |text| on_error(PeerError::Options(text));
            if let Ok(index) = routes.binary_search_by_key(&template_id, |it| it.template_id) {
                let from = routes[index].sender(bytes, proofs.cluster_id());
                let is_open = routes[index].is_open_to_strangers;
                let is_accepted = from.is_some_and(|id| is_open || links.contains_key(&id))
                    && proofs.accept_from(from, bytes, session_id, report)
                    && machines.accepts(session_id)
                    && (!routes[index].needs_claim || identities.shares_history(session_id));
                // A claim decides about the very next message, so it does not wait.
                return match IdentityReport::decode(bytes) {
                    _ if !is_accepted => {}
                    Ok(claim) => identities.on_report(session_id, &claim),
                    Err(_) => inbox.push(template_id, bytes),
                };
            }
            // These come from machines that are not members yet.
            if template_id == MachineNotice::TEMPLATE_ID {
                return machines.receive_notice((bytes, session_id), proofs, report);
            }
            let message = match decode(bytes, *app_version) {
                Ok(Some(message)) => message,
                Ok(None) => {
                    queue_from_backup(bytes, key, queue);
                    return;
                }
                Err(error) => return on_error(error),
            };
            let report = |text| on_error(PeerError::Options(text));
            if !proofs.accept(&message, bytes, session_id, report) {
                return;
            }
            let Some(from) = introduction::introduced_sender(&message) else {
                if machines.accepts(session_id) {
                    on_message(None, message);
                }
                return;
            };
            let (introduction, difference) = match introduction::decode(bytes, from, options) {
                Ok(decoded) => decoded,
                Err(error) => return on_error(error.into()),
            };
            let is_other_cluster = difference.as_ref().is_some_and(|it| it.is_other_cluster);
            // A new node that lists further members waits to be added, which is no error.
            if is_other_cluster || links.contains_key(&from) || introduction.known.settled.is_some()
            {
                report_if_new(differences, from, difference, &mut on_error);
            }
            let report = |text| on_error(PeerError::Options(text));
            if !is_other_cluster
                && machines.admit((from, session_id), bytes, report)
                && (!links.contains_key(&from)
                    || identities.admit((from, session_id), bytes, &introduction))
            {
                on_message(Some((from, introduction)), message);
            }
        });
        proofs.unauthorised += refused.len() as i64;
        refused.into_iter().for_each(on_error);
        count
    }

    /// The number of messages since the last call whose key had no right to send them.
    pub(crate) fn take_unauthorised(&mut self) -> i64 {
        std::mem::take(&mut self.proofs.unauthorised)
    }

    /// Removes and returns the oldest message of a backup or a standby that [`Peers::receive`] has
    /// read.
    pub(crate) fn next_from_backup(&mut self) -> Option<FromBackup> {
        self.from_backups.messages.pop_front()
    }

    /// The same for requests for the files of a snapshot.
    pub(crate) fn next_for_file(&mut self) -> Option<ForFile> {
        self.from_backups.files.pop_front()
    }

    /// Calls `on_refusal` for each member whose host has begun to refuse messages since the last
    /// call, because no socket is bound to the member's port. Only Coracle's driver shows this.
    pub(crate) fn poll_refusals(&mut self, mut on_refusal: impl FnMut(MemberId)) {
        for (&member, (_, link)) in &self.links {
            let Link::Open(publication) = link else { continue };
            let count = publication.refusal_count();
            let seen = (publication.original_registration_id(), count);
            if count != 0 && self.refusals.insert(member, seen) != Some(seen) {
                on_refusal(member);
            }
        }
    }

    /// Sends a message to a member. Drops the message if it cannot be sent now: the core (crate
    /// `consensus`) sends it again, or has a timeout for the response.
    ///
    /// # Errors
    /// The message cannot be encoded.
    pub fn send(&mut self, to: MemberId, message: &PeerMessage) -> Result<(), PeerError> {
        self.send_introduced(to, message, None)
    }

    /// Like [`Peers::send`], but adds this member's introduction to messages that may have one.
    ///
    /// # Errors
    /// The message cannot be encoded.
    pub(crate) fn send_introduced(
        &mut self,
        to: MemberId,
        message: &PeerMessage,
        introduction: Option<&Introduction>,
    ) -> Result<(), PeerError> {
        if !self.proofs.may_send(to, message) {
            return Ok(());
        }
        let mut length = codec::encode(message, self.app_version, &mut self.buffer)?;
        if let Some(introduction) =
            introduction.filter(|_| introduction::introduced_sender(message).is_some())
        {
            length += introduction::encode(introduction, &self.options, &mut self.buffer, length)?;
            let trailer = self.identities.trailer();
            let end = length + trailer.len();
            self.buffer.resize(end.max(self.buffer.len()), 0);
            self.buffer[length..end].copy_from_slice(trailer);
            length = end;
        }
        self.send_encoded(to, length);
        Ok(())
    }

    /// Sends the first `length` bytes of the buffer, with a proof if the cluster has a secret.
    fn send_encoded(&mut self, to: MemberId, mut length: usize) {
        let Some((_, Link::Open(publication))) = self.links.get_mut(&to) else { return };
        if let Some(proof) = self.proofs.create(to, &self.buffer[..length]) {
            let end = length + PROOF_LENGTH;
            self.buffer.resize(end.max(self.buffer.len()), 0);
            self.buffer[length..end].copy_from_slice(&proof.to_bytes());
            length = end;
        }
        for _ in 0..SEND_ATTEMPTS {
            match publication.offer(&self.buffer[..length]) {
                Err(OfferError::BackPressured | OfferError::AdminAction) => {}
                _ => break,
            }
        }
    }
}

/// Stores how the options of member `from` differ from this member's options. Reports the
/// difference as an error, unless it is the same as last time.
fn report_if_new(
    differences: &mut BTreeMap<MemberId, String>,
    from: MemberId,
    difference: Option<introduction::Difference>,
    on_error: impl FnOnce(PeerError),
) {
    let text = difference.map(|it| it.text).unwrap_or_default();
    let before = differences.insert(from, text.clone()).unwrap_or_default();
    if !text.is_empty() && text != before {
        on_error(PeerError::Options(text));
    }
}

/// Decodes a message; `None` if it is not for the core. `ours` is the configured version of the
/// application.
fn decode(message: &[u8], ours: SemanticVersion) -> Result<Option<PeerMessage>, PeerError> {
    let Some(decoded) = Peer::decode(message)? else { return Ok(None) };
    if let Peer::NewLeadershipTerm(term) = &decoded
        && !is_compatible(term.app_version, ours)
    {
        return Err(PeerError::AppVersion { theirs: term.app_version, ours });
    }
    Ok(codec::from_wire(&decoded))
}

#[cfg(test)]
mod tests {
    use consensus::{CommitPosition, LeadershipTermId, NewLeadershipTerm, RecordingId};
    use wire::cluster::backup::HeartbeatRequest;
    use wire::position::Position;

    use super::*;

    const OURS: SemanticVersion = SemanticVersion::new(1, 2, 3);

    fn received(
        message: &PeerMessage,
        theirs: SemanticVersion,
    ) -> Result<Option<PeerMessage>, PeerError> {
        let mut buffer = [0; 256];
        let length = codec::encode(message, theirs, &mut buffer).unwrap();
        decode(&buffer[..length], OURS)
    }

    #[test]
    fn a_message_of_a_leader_with_another_major_version_is_refused() {
        let term = LeadershipTermId(1);
        let message = PeerMessage::NewLeadershipTerm(NewLeadershipTerm {
            log_leadership_term_id: term,
            next_leadership_term_id: None,
            next_term_base_log_position: None,
            next_log_position: None,
            leadership_term_id: term,
            term_base_log_position: Position(0),
            log_position: Position(0),
            leader_recording_id: RecordingId(0),
            timestamp: 0,
            leader_member_id: MemberId(1),
            log_session_id: 0,
            is_startup: false,
            commit_position: None,
        });
        let theirs = SemanticVersion::new(2, 0, 0);
        let error = PeerError::AppVersion { theirs, ours: OURS };
        assert_eq!(received(&message, theirs), Err(error));
        let compatible = SemanticVersion::new(1, 9, 9);
        assert_eq!(received(&message, compatible), Ok(Some(message)));
    }

    #[test]
    fn messages_without_a_version_are_accepted_and_invalid_ones_are_errors() {
        let message = PeerMessage::CommitPosition(CommitPosition {
            leadership_term_id: LeadershipTermId(1),
            log_position: Position(64),
            leader_member_id: MemberId(1),
        });
        assert_eq!(received(&message, SemanticVersion::NONE), Ok(Some(message)));
        assert!(matches!(decode(&[1, 2], OURS), Err(PeerError::Undecodable(_))));
    }

    #[test]
    fn requests_of_backups_are_queued_up_to_a_limit() {
        let request = HeartbeatRequest {
            correlation_id: 1,
            response_stream_id: 108,
            response_channel: b"aeron:udp?endpoint=a:1",
            encoded_credentials: b"",
        };
        let mut buffer = [0; 256];
        let length = request.encode(&mut buffer).unwrap();
        assert_eq!(decode(&buffer[..length], OURS), Ok(None), "not for the core");
        let mut queue = BackupQueue::default();
        for _ in 0..=backups::FROM_BACKUPS_MAX {
            queue_from_backup(&buffer[..length], None, &mut queue);
        }
        let queue = queue.messages;
        assert_eq!(queue.len(), backups::FROM_BACKUPS_MAX);
        assert!(matches!(queue.front(), Some(FromBackup::Request(it)) if it.correlation_id == 1));
    }
}
