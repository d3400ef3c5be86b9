//! The log of this member: its terms, and how much of it is recorded, applied and committed.

use wire::position::Position;

use crate::clock::LogClock;
use crate::id::{LeadershipTermId, RecordingId};
use crate::log::term::TermTable;
use crate::snapshot::recovery::Recovery;

/// The log of this member.
#[derive(Clone, Debug)]
pub(crate) struct Log {
    /// Where each term begins.
    pub(crate) terms: TermTable,
    /// The append position: the end of this member's recording.
    pub(crate) recorded: Position,
    /// Up to where the consensus module has applied the log.
    pub(crate) position: Position,
    /// As the leader: the end of the log publication. The archive may have recorded less.
    pub(crate) published: Position,
    /// As the leader: how far the archive has written the publication. What it has written outlasts
    /// the process, and is synced before the recording stops. Only a power cut loses it.
    pub(crate) written: Position,
    /// As the leader: the end of the last event of a term or of an operator. This member's other
    /// files refer to such an entry, so it has to be recorded here before it is committed.
    pub(crate) awaited: Position,
    committed: Position,
    /// The last timestamp in the log, in units of the cluster's time.
    pub(crate) time: i64,
    /// Computes the timestamps of the events that this member appends as the leader.
    pub(crate) clock: LogClock,
    /// Transport session of the live log; `None` until there is one.
    pub(crate) session_id: Option<i32>,
    /// This member's recording of the log; -1 before the first one begins.
    pub(crate) recording_id: RecordingId,
}

impl Log {
    /// The log after a start. The part up to the snapshot's position is applied and committed.
    pub(crate) fn new(recovery: &Recovery, terms: TermTable) -> Self {
        let (_, position, time) =
            recovery.snapshot.unwrap_or((LeadershipTermId::NONE, Position(0), 0));
        Self {
            terms,
            recorded: recovery.recorded,
            position,
            published: recovery.recorded,
            written: Position(0),
            awaited: Position(0),
            committed: position,
            time,
            clock: LogClock::default(),
            session_id: None,
            recording_id: recovery.recording_id,
        }
    }

    /// The newest recorded term, and the append position.
    pub(crate) fn end(&self) -> (LeadershipTermId, Position) {
        (self.terms.last(), self.recorded)
    }

    /// The commit position: services may read up to it (counter type 203).
    #[inline]
    pub(crate) fn committed(&self) -> Position {
        self.committed
    }

    /// How far this member may commit what a quorum has recorded (L5).
    pub(crate) fn commit_limit(&self) -> Position {
        if self.recorded < self.awaited { self.recorded } else { self.recorded.max(self.written) }
    }

    /// Raises the commit position, which never falls. Returns whether it rose.
    pub(crate) fn commit(&mut self, position: Position) -> bool {
        if position > self.committed {
            self.committed = position;
            return true;
        }
        false
    }

    /// Up to where the log is committed or applied: this part may not be truncated.
    pub(crate) fn protected_position(&self) -> Position {
        self.committed.max(self.position)
    }

    /// As the leader: an entry that ends at `position` was appended. Appending also applies it.
    pub(crate) fn on_append(&mut self, position: Position, time: i64) {
        self.time = time;
        self.published = position;
        self.position = position;
    }

    /// An entry with this timestamp was read.
    pub(crate) fn on_time(&mut self, time: i64) {
        self.time = self.time.max(time);
    }

    /// Called when this member closes its log. Entries that are not committed count as not applied:
    /// the member applies them again later if the next leader has them.
    pub(crate) fn roll_back(&mut self) {
        self.position = self.committed;
        self.session_id = None;
        (self.written, self.awaited) = (Position(0), Position(0));
    }
}
