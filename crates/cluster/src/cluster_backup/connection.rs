//! The connection to the member from which a backup copies (the source), and the copies of its
//! recordings.

use archive_client::ArchiveClient;
use client::Handle;
use runtime::Now;
use wire::position::Position;

use super::Config;
use super::damage::LogRepair;
use super::log_copy::{CopiedLog, LogCopy};
use super::source_end::SourceEnd;
use crate::snapshots::remote::{BackupError, SnapshotCopies, Source, SourceArchive};

pub(super) struct SourceConnection {
    /// The consensus endpoint at which the source has replied.
    pub(super) endpoint: String,
    pub(super) source: Source,
    pub(super) addresses: SourceArchive,
    pub(super) archive: ArchiveClient,
    pub(super) log: LogCopy,
    pub(super) snapshots: SnapshotCopies,
    pub(super) end: SourceEnd,
    pub(super) repair: LogRepair,
    /// Where the copy of the log has ended when it became active, and in the last pass.
    pub(super) copied: Option<(Position, Position)>,
    /// Whether a round has ended since the connection began.
    pub(super) has_caught_up: bool,
    /// Whether the copy has been complete since the connection began.
    pub(super) was_complete: bool,
}

impl SourceConnection {
    /// Whether the copies have all that the source had at the last query. `end` is the end of the
    /// copied log.
    pub(super) fn is_complete(&self, end: Position) -> bool {
        self.snapshots.is_complete()
            && self.source.is_covered_by(end)
            && self.end.is_target_reached(end)
    }

    /// Receives the messages of both archives, and advances the copy of the log. `local` is the
    /// client of the backup's archive. Returns the copy if it is active.
    pub(super) fn poll(
        &mut self,
        local: &mut ArchiveClient,
        config: &Config,
        handle: &Handle,
        now: Now,
    ) -> Result<Option<CopiedLog>, BackupError> {
        let Self { source, archive: remote, log, snapshots, end, .. } = self;
        let _ = remote.poll(now)?;
        if let Some((_, error)) = remote.next_failure() {
            return Err(error.into());
        }
        end.poll(remote, source.log, now)?;
        snapshots.poll_replication_id(local)?;
        while let Some(signal) = local.next_signal() {
            log.on_signal(&signal);
            snapshots.on_signal(&signal);
        }
        if let Some((_, error)) = local.next_failure() {
            return Err(error.into());
        }
        log.poll((local, remote), source, config, handle, now)?;
        let copied = log.copied(handle)?;
        if let Some(CopiedLog { end, .. }) = copied {
            self.copied.get_or_insert((end, end)).1 = end;
        }
        Ok(copied)
    }
}
