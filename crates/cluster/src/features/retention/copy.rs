//! If this member lacks a snapshot, copies the snapshot from the archive of another member.

use archive_client::{ArchiveClient, Deletion, Secret};
use client::Handle;
use consensus::{MemberId, RecordingId, SnapshotEntry, SnapshotSet};
use runtime::sources::{Pace, Sources};
use runtime::{Nanos, Now};
use wire::cluster::retention::RECORD_RATE_KEY;
use wire::position::{Position, StreamId};
use wire::uri::ChannelUri;

use super::config::Rate;
use super::status::Status;
use crate::options::config::Settings;
use crate::options::members::ClusterMember;
use crate::snapshots::remote::{BackupError, Snapshot, SnapshotCopies, SourceArchive};

/// A copy fails if it has not grown for a while, so that a sick source cannot keep this member from
/// the snapshots of the others. A copy is long and not urgent, so no second source is asked.
const PACE: Pace = Pace {
    silence_max: Nanos::from_secs(10),
    first_pause: Nanos::from_millis(200),
    pause_max: Nanos::from_secs(50),
    ..Pace::DEFAULT
};
/// Failures are reported once there were this many in a row. A single one is normal: the source may
/// not have stopped its recording yet.
const FAILURES_UNTIL_REPORT: u32 = 3;
/// Time between two checks whether a copy has grown.
const CHECK_INTERVAL: Nanos = Nanos::from_secs(1);
/// How long the deletion of an incomplete copy is retried while the archive refuses it.
const DELETION_TIMEOUT: Nanos = Nanos::from_secs(10);

/// Copies one snapshot at a time. A `Copier` must be replaced when the session with this member's
/// archive ends.
pub(super) struct Copier {
    current: Option<Current>,
    deletions: Vec<Deletion>,
    sources: Sources<MemberId>,
    retry_at: Nanos,
}

impl Default for Copier {
    fn default() -> Self {
        let sources = Sources::new(PACE);
        Self { current: None, deletions: Vec::new(), sources, retry_at: Nanos(0) }
    }
}

struct Current {
    member: MemberId,
    /// The snapshot to copy. Its recording ids refer to the archive of `member`.
    original: SnapshotSet,
    term_base: Position,
    source: SourceArchive,
    copies: SnapshotCopies,
    last_error: Option<String>,
    /// The number of complete recordings and the position of the next one at the last check, and
    /// when the next check is due.
    progress: Option<((usize, Option<Position>), Nanos)>,
}

impl Current {
    fn poll(
        &mut self,
        archive: &mut ArchiveClient,
        handle: &Handle,
        sources: &mut Sources<MemberId>,
        now: Nanos,
    ) -> Result<(), BackupError> {
        let is_check_due = self.progress.is_none_or(|(_, due)| now >= due);
        if self.copies.poll(archive, &self.source, handle)? || !is_check_due {
            return Ok(());
        }
        let reached = (self.copies.copied().len(), self.copies.current_position(handle, archive));
        if self.progress.replace((reached, now + CHECK_INTERVAL)).is_none_or(|it| it.0 != reached) {
            sources.on_data(self.member, now);
        }
        sources.take_silent(now).map_or(Ok(()), |_| Err(BackupError::Stalled))
    }
}

/// A complete copy that recording.log does not name yet.
pub(super) struct CompleteCopy<'a> {
    pub(super) member: MemberId,
    pub(super) original: &'a SnapshotSet,
    pub(super) term_base: Position,
    pub(super) entries: Vec<SnapshotEntry>,
}

impl Copier {
    pub(super) const fn is_copying(&self) -> bool {
        self.current.is_some()
    }

    /// The member to copy from, if one has a snapshot that this member could use.
    /// Followers are preferred, and after a failure the next member is tried.
    pub(super) fn choose<'a>(
        &mut self,
        own: &Status,
        others: &[&'a Status],
        (is_usable, leader): (impl Fn(&SnapshotSet) -> bool, Option<MemberId>),
        now: Nanos,
    ) -> Option<&'a Status> {
        if self.is_copying() || own.is_taking_snapshot || now < self.retry_at {
            return None;
        }
        let sets = others.iter().filter_map(|status| status.newest.as_ref()).map(|(set, _)| set);
        let newest = sets.filter(|set| is_usable(set)).map(|set| set.position).max()?;
        let holders = others.iter().filter(|status| status.snapshot_position() == newest);
        let mut ids: Vec<_> = holders.map(|status| status.member).collect();
        ids.sort_by_key(|&id| Some(id) == leader);
        if self.sources.choose(&ids).is_none() {
            self.sources.begin_round();
        }
        let chosen = self.sources.choose(&ids)?;
        others.iter().copied().find(|status| status.member == chosen)
    }

    /// Begins to copy the newest snapshot of the member that has sent `status`. The archive of that
    /// member receives requests on `stream_id`.
    pub(super) fn begin(
        &mut self,
        status: &Status,
        settings: &Settings,
        stream_id: StreamId,
        rate: Rate,
    ) {
        let member = settings.members.iter().find(|member| member.id == status.member);
        let (Some(member), Some((original, term_base))) = (member, status.newest.clone()) else {
            return;
        };
        let part = |entry| Snapshot { entry, term_base };
        self.current = Some(Current {
            member: member.id,
            copies: SnapshotCopies::new(entries_of(&original).into_iter().map(part).collect()),
            source: source_archive(member, settings, stream_id, rate),
            original,
            term_base,
            last_error: None,
            progress: None,
        });
    }

    /// Takes all signals and failures of `archive`, and continues the copy. Returns a message for
    /// the error log if copies fail again and again.
    pub(super) fn poll(
        &mut self,
        archive: &mut ArchiveClient,
        handle: &Handle,
        now: Now,
    ) -> Option<String> {
        self.deletions.retain_mut(|deletion| matches!(deletion.poll(archive, now), Ok(false)));
        let current = self.current.as_mut();
        let answered =
            current.map_or(Ok(()), |current| current.copies.poll_replication_id(archive));
        while let Some(signal) = archive.next_signal() {
            self.current.iter_mut().for_each(|current| current.copies.on_signal(&signal));
        }
        while let Some((_, error)) = archive.next_failure() {
            self.current.iter_mut().for_each(|it| it.last_error = Some(error.to_string()));
        }
        let current = self.current.as_mut()?;
        let error = answered
            .and_then(|()| current.poll(archive, handle, &mut self.sources, now.mono))
            .err()?;
        let cause = current.last_error.take().unwrap_or_else(|| error.to_string());
        self.fail(&cause, archive, now)
    }

    /// Discards the present copy, and lets the next one wait and try another member. Returns a
    /// message as [`Copier::poll`] does.
    pub(super) fn fail(
        &mut self,
        cause: &str,
        archive: &mut ArchiveClient,
        now: Now,
    ) -> Option<String> {
        let member = self.current.as_ref()?.member;
        let text = format!("cannot copy the snapshot of member {}: {cause}", member.0);
        self.discard(archive, now);
        self.sources.end_turn(member);
        self.retry_at = now.mono + self.sources.back_off();
        (self.sources.failure_count() >= FAILURES_UNTIL_REPORT).then_some(text)
    }

    pub(super) fn complete(&self) -> Option<CompleteCopy<'_>> {
        let current = self.current.as_ref().filter(|current| current.copies.is_complete())?;
        let entries = current.copies.copied().iter().map(|part| part.entry).collect();
        let Current { member, ref original, term_base, .. } = *current;
        Some(CompleteCopy { member, original, term_base, entries })
    }

    /// Called when recording.log names the complete copy.
    pub(super) fn on_added_to_recording_log(&mut self) {
        (self.current, self.sources) = (None, Sources::new(PACE));
    }

    /// Deletes the recordings of the present copy.
    pub(super) fn discard(&mut self, archive: &mut ArchiveClient, now: Now) {
        let Some(current) = self.current.take() else { return };
        current.copies.stop(archive);
        let delete = |id: RecordingId| Deletion::begin(archive, id.0, DELETION_TIMEOUT, now);
        self.deletions.extend(current.copies.recordings().map(delete));
    }
}

/// The entries of a snapshot in recording.log.
pub(super) fn entries_of(set: &SnapshotSet) -> Vec<SnapshotEntry> {
    let SnapshotSet { term, position, timestamp, .. } = *set;
    let ids = (-1..).zip([&set.module].into_iter().chain(&set.services));
    let entry = |(service_id, &recording_id)| SnapshotEntry {
        recording_id,
        term,
        position,
        timestamp,
        service_id,
    };
    ids.map(entry).collect()
}

/// The channels for a copy from `member`, with a limited rate.
fn source_archive(
    member: &ClusterMember,
    settings: &Settings,
    stream_id: StreamId,
    rate: Rate,
) -> SourceArchive {
    // Passes no credentials. This member's archive then authenticates itself to the source archive
    // with its own configured secret.
    let mut source = SourceArchive::for_peer(member, settings, stream_id, &Secret::default());
    if let (Ok(channel), 1..) = (ChannelUri::parse(&source.replication_channel), rate.0) {
        source.replication_channel = channel.with(RECORD_RATE_KEY, rate.0).to_string();
    }
    source
}
