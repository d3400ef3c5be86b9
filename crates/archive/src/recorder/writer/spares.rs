//! Keeps the prepared segments of recordings that have just ended. A recording prepares
//! its next segment while it still fills the current one: see [`writer`](super).
//!
//! A member of a cluster stops recording its log when an election begins, and extends the recording
//! a moment later. If the prepared segment were removed and created again, freeing and reserving
//! its blocks would delay the syncs of the log during the election.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use runtime::background::{Background, Job, Ticket};
use runtime::files::File;
use wire::time::Nanos;

/// How long the prepared segment is kept after the end of its recording.
const KEEP_TIME: Nanos = Nanos::from_secs(10);

/// The segment after the current one.
pub(super) enum NextSegment {
    /// Not requested yet.
    NotRequested,
    /// Being created in the background.
    Preparing(Ticket),
    /// Created. The file has the name from [`spare_name`](crate::segment::spare_name) until the
    /// recording needs it.
    Ready(Arc<dyn File>),
}

/// The prepared segment of a recording that has ended.
pub(crate) struct PreparedSegment {
    pub(super) recording_id: i64,
    /// Base position of the segment.
    pub(super) base: i64,
    /// Path of the file, with the name from [`spare_name`](crate::segment::spare_name).
    pub(super) path: PathBuf,
    pub(super) segment: NextSegment,
}

impl PreparedSegment {
    fn awaits(&self, ticket: Ticket) -> bool {
        matches!(self.segment, NextSegment::Preparing(awaited) if awaited == ticket)
    }

    /// Removes the file in the background. This also works while the file is being created, because
    /// the jobs of a queue run in order.
    pub(super) fn remove(self, background: &mut dyn Background) {
        background.submit(Job::Remove(vec![self.path]));
    }
}

/// The prepared segments that are kept, each with the time when it is removed.
#[derive(Default)]
pub(crate) struct KeptSegments {
    segments: Vec<(Nanos, PreparedSegment)>,
}

impl KeptSegments {
    pub(crate) fn keep(&mut self, prepared: PreparedSegment, now: Nanos) {
        self.segments.push((now + KEEP_TIME, prepared));
    }

    /// Returns the prepared segment of a recording that is extended.
    pub(crate) fn take(&mut self, recording_id: i64) -> Option<PreparedSegment> {
        let index = self.segments.iter().position(|(_, it)| it.recording_id == recording_id)?;
        Some(self.segments.swap_remove(index).1)
    }

    /// Handles the result of preparing a segment, if its recording has ended in the meantime.
    pub(crate) fn on_prepared(&mut self, ticket: Ticket, outcome: io::Result<Arc<dyn File>>) {
        let index = self.segments.iter().position(|(_, prepared)| prepared.awaits(ticket));
        let Some(index) = index else { return };
        match outcome {
            Ok(file) => self.segments[index].1.segment = NextSegment::Ready(file),
            // There is no file to keep. An extended recording requests the segment again.
            Err(_) => drop(self.segments.swap_remove(index)),
        }
    }

    /// Removes the segments that have been kept long enough. Returns when to call again.
    pub(crate) fn remove_old(&mut self, background: &mut dyn Background, now: Nanos) -> Nanos {
        for (_, prepared) in self.segments.extract_if(.., |(removed_at, _)| *removed_at <= now) {
            prepared.remove(background);
        }
        self.segments.iter().map(|(removed_at, _)| *removed_at).min().unwrap_or(Nanos::MAX)
    }
}
