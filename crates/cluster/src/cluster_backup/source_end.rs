//! Asks the archive of the source again and again where its log ends.
//!
//! A leader answers a query only when it has recorded all that was committed before. So a copy that
//! then reaches the end of the leader's recording has everything that was committed when the backup
//! asked. The answers also show that the source is alive, which an idle replay does not.

use archive_client::{ArchiveClient, Request};
use consensus::RecordingId;
use runtime::{EpochNanos, Nanos, Now};
use wire::position::Position;

use crate::snapshots::remote::BackupError;

/// Time between two requests.
const INTERVAL: Nanos = Nanos::from_millis(250);

/// What the backup knows about the end of the source's log.
#[derive(Default)]
pub(super) struct SourceEnd {
    /// The open request, and when it was sent.
    request: Option<(Request<Position>, Now)>,
    next_request: Nanos,
    newest: Option<Sample>,
    /// The oldest answer that the copy has not reached. A copy under load may never reach the
    /// newest one.
    awaited: Option<Sample>,
    /// When the reply to the last query arrived.
    queried_at: Nanos,
    /// The first answer to a request after `queried_at`.
    target: Option<Position>,
}

#[derive(Clone, Copy)]
struct Sample {
    end: Position,
    asked_at: EpochNanos,
}

impl SourceEnd {
    /// Called with each reply to a query. Forgets the target, and asks for a new one.
    pub(super) const fn on_query(&mut self, now: Now) {
        (self.queried_at, self.next_request, self.target) = (now.mono, now.mono, None);
    }

    pub(super) fn poll(
        &mut self,
        archive: &mut ArchiveClient,
        log: RecordingId,
        now: Now,
    ) -> Result<(), BackupError> {
        if let Some((request, asked)) = self.request
            && let Some(end) = archive.take(request).transpose()?
        {
            self.request = None;
            self.on_answer(end, asked);
        }
        if self.request.is_none() && now.mono >= self.next_request {
            self.request = Some((archive.max_recorded_position(log.0), now));
            self.next_request = now.mono + INTERVAL;
        }
        Ok(())
    }

    fn on_answer(&mut self, end: Position, asked: Now) {
        // The archive knows no position while the recording starts.
        if end < Position(0) {
            return;
        }
        self.newest = Some(Sample { end, asked_at: asked.epoch });
        self.awaited = self.awaited.or(self.newest);
        if asked.mono >= self.queried_at {
            self.target.get_or_insert(end);
        }
    }

    /// Whether a copy that ends at `end` has all that the source had at the last query.
    pub(super) fn is_target_reached(&self, end: Position) -> bool {
        self.target.is_some_and(|target| target <= end)
    }

    pub(super) fn newest(&self) -> Option<Position> {
        self.newest.map(|sample| sample.end)
    }

    /// If a copy that ends at `end` has reached another answer, returns the time at which the
    /// source had no more than the copy has now.
    pub(super) fn take_reached(&mut self, end: Position) -> Option<EpochNanos> {
        let (awaited, newest) = (self.awaited.filter(|it| it.end <= end)?, self.newest?);
        self.awaited = Some(newest).filter(|it| it.end > end);
        Some(if newest.end <= end { newest.asked_at } else { awaited.asked_at })
    }

    /// Since when the source owes an answer.
    pub(super) fn unanswered_since(&self) -> Option<Nanos> {
        self.request.map(|(_, asked)| asked.mono)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(time: i64) -> Now {
        Now { mono: Nanos(time), epoch: EpochNanos(time) }
    }

    #[test]
    fn the_target_is_the_first_answer_to_a_request_after_the_query() {
        let mut source = SourceEnd::default();
        source.on_query(at(10));
        source.on_answer(Position(64), at(9));
        source.on_answer(Position(-1), at(10));
        assert!(!source.is_target_reached(Position(640)));
        source.on_answer(Position(128), at(11));
        source.on_answer(Position(256), at(12));
        assert!(!source.is_target_reached(Position(96)) && source.is_target_reached(Position(128)));
    }

    #[test]
    fn a_copy_that_stays_behind_still_gets_newer() {
        let mut source = SourceEnd::default();
        (1..=3).for_each(|time| source.on_answer(Position(100 * time), at(time)));
        let mut reached = |end| source.take_reached(Position(end)).map(|time| time.0);
        assert_eq!(
            [96, 128, 256, 300, 300].map(&mut reached),
            [None, Some(1), None, Some(3), None]
        );
    }
}
