//! Asks other members about their recordings.

use std::collections::VecDeque;
use std::ops::RangeInclusive;

use archive_client::{ArchiveClient, Connecting, NoCredentials, Recording, Request};
use client::{FragmentAssembler, Pending, Subscription};
use consensus::{MemberId, RecordingId, SnapshotEntry, SnapshotSet, newest_snapshot};
use runtime::sources::{Next, Pace, Sources};
use runtime::{Nanos, Now};
use wire::position::{Position, StreamId};
use wire::uri::{ChannelUri, key};

use super::{JoinContext, JoinError};
use crate::options::channels;
use crate::snapshots::remote::{BackupError, Query, Source, SourceArchive};
use crate::transport::peers::request::QUERY_ALIAS;

/// How long another member, or its archive, may take to answer.
const RESPONSE_TIMEOUT: Nanos = Nanos::from_secs(3);
/// A query needs a stream in each direction, so the first answer takes a while.
const PACE: Pace =
    Pace { repeat: Nanos::from_millis(500), silence_max: RESPONSE_TIMEOUT, ..Pace::DEFAULT };
/// Maximum number of fragments that one pass reads.
const FRAGMENT_LIMIT: usize = 10;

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
    candidates: Vec<MemberId>,
    sources: Sources<MemberId>,
    queries: Vec<(MemberId, Query)>,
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
        let mut candidates: Vec<_> = leader.into_iter().chain(followers).collect();
        let mut sources = Sources::new(PACE);
        if let (1.., count @ 1..) = (failed_attempts, candidates.len()) {
            candidates.rotate_left(failed_attempts % count);
            // Otherwise the member with the unreadable snapshot could overtake it each time.
            sources.prefer(candidates[0]);
        }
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
            sources,
            queries: Vec::new(),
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
        let (secret, mut answers) = (context.archive.secret.bytes(), Vec::new());
        replies.poll(FRAGMENT_LIMIT, |fragment| {
            self.assembler.on_fragment(fragment, |message| {
                for (member, query) in &mut self.queries {
                    let answer = query.on_message(message.payload(), secret).transpose();
                    answers.extend(answer.map(|it| (*member, it)));
                }
            });
        });
        match self.sources.poll(&self.candidates, now.mono) {
            Next::Wait => {}
            Next::Ask(member) => self.ask(member, context)?,
            Next::Silent(member) => {
                let endpoint = context.member(member)?.consensus.clone();
                answers.push((member, Err(BackupError::NoReply(endpoint))));
            }
            Next::Exhausted => {
                let (log_start, reasons) = (*self.positions.start(), self.reasons.join("; "));
                return Err(JoinError::NoSnapshot { log_start, reasons });
            }
        }
        for (member, query) in &mut self.queries {
            answers.extend(query.send().err().map(|error| (*member, Err(error))));
        }
        for (member, answer) in answers {
            match answer.map_err(Unfit::Failed).and_then(|it| self.judge(member, &it, context)) {
                Ok(set) => return Ok(Some((member, set))),
                Err(reason) => self.reasons.push(reason.to_string()),
            }
            self.sources.end_turn(member);
            self.queries.retain(|it| it.0 != member);
        }
        Ok(None)
    }

    fn judge(
        &self,
        member: MemberId,
        reply: &Source,
        context: &JoinContext<'_>,
    ) -> Result<SnapshotSet, Unfit> {
        if !context.peers.identities.may_copy_from(member, reply.identity) {
            return Err(Unfit::OtherHistory(member.0));
        }
        let entries: Vec<SnapshotEntry> = reply.snapshots.iter().map(|it| it.entry).collect();
        match newest_snapshot(&entries, context.settings.consensus.service_count) {
            Some(set) if self.positions.contains(&set.position) => Ok(set),
            Some(set) if set.position > *self.positions.end() => Err(Unfit::Beyond(member.0)),
            Some(_) => Err(Unfit::TooOld(member.0)),
            None => Err(Unfit::Incomplete(member.0)),
        }
    }

    fn ask(&mut self, member: MemberId, context: &JoinContext<'_>) -> Result<(), JoinError> {
        if let Some((_, query)) = self.queries.iter_mut().find(|it| it.0 == member) {
            query.repeat();
            return Ok(());
        }
        let (replies, secret) = ((&self.channel, stream(context)), context.archive.secret.bytes());
        let wanted = (context.member(member)?.consensus.as_str(), *self.positions.end());
        self.queries.push((member, Query::up_to(replies, wanted, secret, context.handle)?));
        Ok(())
    }
}

/// Why a member cannot supply the snapshot.
#[derive(Debug, thiserror::Error)]
enum Unfit {
    #[error(transparent)]
    Failed(BackupError),
    #[error("member {0} has another history")]
    OtherHistory(i32),
    #[error("the snapshot of member {0} lies beyond this log")]
    Beyond(i32),
    #[error("the snapshot of member {0} is too old")]
    TooOld(i32),
    #[error("member {0} has no snapshot with all services")]
    Incomplete(i32),
}

const fn stream(context: &JoinContext<'_>) -> StreamId {
    StreamId(context.config.channels.consensus_stream_id)
}
