//! Asks other members about their recordings.

use std::collections::VecDeque;
use std::ops::RangeInclusive;

use archive_client::{ArchiveClient, Connecting, NoCredentials, Recording, Request};
use client::{FragmentAssembler, Pending, Subscription};
use consensus::{MemberId, RecordingId, SnapshotEntry, SnapshotSet, newest_snapshot};
use runtime::{Nanos, Now};
use wire::position::{Position, StreamId};
use wire::uri::{ChannelUri, key};

use super::{JoinContext, JoinError};
use crate::options::channels;
use crate::snapshots::remote::{Query, SourceArchive};
use crate::transport::peers::request::QUERY_ALIAS;

/// How long another member, or its archive, may take to answer.
const RESPONSE_TIMEOUT: Nanos = Nanos::from_secs(3);

/// How to reach the archive of a member.
pub(super) fn archive_of(
    context: &JoinContext<'_>,
    member: MemberId,
) -> Result<SourceArchive, JoinError> {
    let (member, stream_id) = (context.member(member)?, context.archive_stream());
    Ok(SourceArchive::for_peer(member, context.settings, stream_id, &context.archive.secret))
}

/// Gets the descriptions of some recordings from the archive of another member.
pub(super) struct Descriptions {
    member: MemberId,
    connecting: Connecting,
    archive: Option<ArchiveClient>,
    /// The recordings that are not described yet. `request` is about the first of them.
    missing: VecDeque<RecordingId>,
    request: Option<Request<Option<Recording>>>,
    described: Vec<Recording>,
}

impl Descriptions {
    pub(super) fn request(
        context: &JoinContext<'_>,
        member: MemberId,
        ids: impl IntoIterator<Item = RecordingId>,
        now: Now,
    ) -> Result<Self, JoinError> {
        let mut config = archive_of(context, member)?.client_config(context.archive);
        config.message_timeout = RESPONSE_TIMEOUT;
        let credentials = Box::new(NoCredentials);
        let connecting = ArchiveClient::connect(config, credentials, context.handle, now)?;
        let (missing, described) = (ids.into_iter().collect(), Vec::new());
        Ok(Self { member, connecting, archive: None, missing, request: None, described })
    }

    /// Returns the descriptions, in the order of the ids, once all have arrived.
    pub(super) fn poll(&mut self, now: Now) -> Result<Option<Vec<Recording>>, JoinError> {
        if self.archive.is_none() {
            self.archive = self.connecting.poll(now)?;
        }
        let Some(archive) = &mut self.archive else { return Ok(None) };
        while let Some(&id) = self.missing.front() {
            let request = *self.request.get_or_insert_with(|| archive.list_recording(id.0));
            let _ = archive.poll(now)?;
            let Some(answer) = archive.take(request).transpose()? else { return Ok(None) };
            let unknown = JoinError::NoRecording { member: self.member, recording_id: id.0 };
            self.described.push(answer.ok_or(unknown)?);
            self.missing.pop_front();
            self.request = None;
        }
        archive.close();
        Ok(Some(std::mem::take(&mut self.described)))
    }
}

/// Asks one member after the other for its newest snapshot, until one has a snapshot from which the
/// leader's log continues.
pub(super) struct SnapshotSearch {
    /// The positions at which a snapshot is of use.
    positions: RangeInclusive<Position>,
    channel: ChannelUri,
    subscribing: Pending<Subscription>,
    replies: Option<Subscription>,
    assembler: FragmentAssembler,
    /// The members that have not been asked yet.
    candidates: VecDeque<MemberId>,
    query: Option<(MemberId, Query)>,
    /// For the error log: why each member that was asked could not supply a snapshot.
    reasons: Vec<String>,
}

impl SnapshotSearch {
    /// Begins the search. `failed_attempts` is the number of earlier fetches that have failed. If
    /// it is 0, the leader is asked first. After each failed fetch the search begins one member
    /// later, because the snapshot of the member that was asked first may be unreadable.
    pub(super) fn begin(
        context: &JoinContext<'_>,
        leader: Option<MemberId>,
        positions: RangeInclusive<Position>,
        failed_attempts: usize,
    ) -> Self {
        let settings = context.settings;
        let ids = settings.members.iter().map(|member| member.id);
        let followers = ids.filter(|&id| id != settings.own.id && Some(id) != leader);
        let mut candidates: VecDeque<_> = leader.into_iter().chain(followers).collect();
        candidates.rotate_left(failed_attempts % candidates.len().max(1));
        let channel = channels::consensus_subscription(&settings.peers, &settings.own);
        let channel = channel.with(key::ALIAS, QUERY_ALIAS);
        let subscribing = context.handle.add_subscription(&channel.to_string(), stream(context));
        Self {
            positions,
            channel,
            subscribing,
            replies: None,
            assembler: FragmentAssembler::new(),
            candidates,
            query: None,
            reasons: Vec::new(),
        }
    }

    /// Returns the member and its snapshot, once one is found.
    pub(super) fn poll(
        &mut self,
        context: &JoinContext<'_>,
        now: Now,
    ) -> Result<Option<(MemberId, SnapshotSet)>, JoinError> {
        if self.replies.is_none() {
            self.replies = self.subscribing.poll()?;
        }
        let Some(replies) = &mut self.replies else { return Ok(None) };
        let secret = context.archive.secret.bytes();
        let Some((member, query)) = &mut self.query else {
            return self.ask_next(context, now).map(|()| None);
        };
        let member = *member;
        let reason = match query.poll(replies, &mut self.assembler, secret, now) {
            Ok(None) => return Ok(None),
            Ok(Some(reply)) if !context.peers.identities.may_copy_from(member, reply.identity) => {
                format!("member {} has another history", member.0)
            }
            Ok(Some(reply)) => {
                let entries: Vec<SnapshotEntry> =
                    reply.snapshots.iter().map(|snapshot| snapshot.entry).collect();
                match newest_snapshot(&entries, context.settings.consensus.service_count) {
                    Some(set) if self.positions.contains(&set.position) => {
                        return Ok(Some((member, set)));
                    }
                    Some(set) if set.position > *self.positions.end() => {
                        format!("the snapshot of member {} lies beyond this log", member.0)
                    }
                    Some(_) => format!("the snapshot of member {} is too old", member.0),
                    None => format!("member {} has no snapshot with all services", member.0),
                }
            }
            Err(error) => error.to_string(),
        };
        self.reasons.push(reason);
        self.ask_next(context, now).map(|()| None)
    }

    fn ask_next(&mut self, context: &JoinContext<'_>, now: Now) -> Result<(), JoinError> {
        let Some(member) = self.candidates.pop_front() else {
            let (log_start, reasons) = (*self.positions.start(), self.reasons.join("; "));
            return Err(JoinError::NoSnapshot { log_start, reasons });
        };
        let (endpoint, secret) = (&context.member(member)?.consensus, &context.archive.secret);
        let (replies, deadline) = ((&self.channel, stream(context)), now.mono + RESPONSE_TIMEOUT);
        let wanted = (endpoint.as_str(), *self.positions.end());
        let query = Query::up_to(replies, wanted, secret.bytes(), context.handle, deadline)?;
        self.query = Some((member, query));
        Ok(())
    }
}

const fn stream(context: &JoinContext<'_>) -> StreamId {
    StreamId(context.config.channels.consensus_stream_id)
}
