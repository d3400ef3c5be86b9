//! What a member stores about its log: where each term begins, and which part it has lost.

pub(crate) mod term;

use wire::position::Position;

use crate::id::LeadershipTermId;

/// The part of the log that this member lost and has to recover.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Loss {
    /// Where the recording has to be truncated; `None` once it is truncated.
    pub cut: Option<Position>,
    /// The last term of the log before the loss.
    pub term: LeadershipTermId,
    /// The end of the log before the loss: nothing beyond it was acknowledged.
    pub acknowledged: Position,
}

impl Loss {
    /// Combines two losses into one that requires the recovery of both.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        let cut = match (self.cut, other.cut) {
            (Some(one), Some(other)) => Some(one.min(other)),
            (one, other) => one.or(other),
        };
        // Takes term and end from the loss with the newer term. If the terms are equal, takes the
        // higher end. A log that reached a newer term had all committed entries of the older one.
        let end = |loss: Self| (loss.term, loss.acknowledged);
        let (term, acknowledged) = end(self).max(end(other));
        Self { cut, term, acknowledged }
    }
}
