//! The invariants that the core asserts, also in release builds (docs/internals/invariants.md).
//!
//! Each follows from this crate's code alone. What a wrong message or a damaged disk can bring
//! about is refused, or is a [`Halt`](super::Halt). They are checked when an input changes the
//! election state, when the log is closed and at each observation of progress, and so cost nothing
//! for each message.

use wire::position::Position;

use super::Context;
use crate::id::LeadershipTermId;

/// The values that never fall, at the last check.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Checked {
    committed: Position,
    candidate: LeadershipTermId,
    promised: LeadershipTermId,
}

impl Context {
    pub(crate) fn assert_log_and_votes(&mut self) {
        let (committed, term) = (self.log.committed(), self.leadership.term);
        let (candidate, promised) = (self.votes.candidate(), self.votes.promised());
        let now = Checked { committed, candidate, promised };
        let last = self.checked.replace(now).unwrap_or(now);
        assert!(
            last.committed <= committed && last.candidate <= candidate && last.promised <= promised,
            "the commit position or a term has fallen from {last:?} to {now:?}"
        );
        assert!(term.max(promised) <= candidate, "the candidate term lags in {term:?}: {now:?}");
        // A disk may lose what was committed earlier, but that shows only once the log is closed.
        if last.committed < committed && self.config.rules.commit_within_recorded {
            let end = self.log.recorded.max(self.log.written).min(self.log.position);
            assert!(committed <= end, "{committed:?} is committed, {end:?} written and applied");
        }
        if let [.., older, newer] = self.log.terms.records() {
            let is_in_order = older.term < newer.term && older.base <= newer.base;
            assert!(is_in_order, "{newer:?} cannot follow {older:?}");
        }
    }
}
