//! The terms that limit how this member may vote, and which leaders it may follow.

use crate::id::LeadershipTermId;

/// The candidate term and the promised term: see the methods. Neither of them ever decreases.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Votes {
    candidate: LeadershipTermId,
    promised: LeadershipTermId,
}

impl Votes {
    pub(crate) const fn new(candidate: LeadershipTermId, promised: LeadershipTermId) -> Self {
        Self { candidate, promised }
    }

    /// The highest term in which this member voted, was candidate or followed a leader.
    #[inline]
    pub(crate) const fn candidate(&self) -> LeadershipTermId {
        self.candidate
    }

    /// The promised term: this member refuses leaders of lower terms (rule V1 in
    /// docs/internals/election.md).
    ///
    /// After a restart, the promised term begins at the stored candidate term, because votes are
    /// not stored separately. When this member votes for another candidate, the promised term rises
    /// to the term of that vote. When a part of the log is lost, the promised term rises to the
    /// candidate term: see [`Votes::promise_candidate_term`].
    pub(crate) const fn promised(&self) -> LeadershipTermId {
        self.promised
    }

    /// Raises the candidate term. Returns whether it rose.
    pub(crate) fn raise(&mut self, term: LeadershipTermId) -> bool {
        let rises = term > self.candidate;
        self.candidate = self.candidate.max(term);
        rises
    }

    /// Raises the promised term to `term`. Called when this member votes for another candidate.
    pub(crate) fn promise(&mut self, term: LeadershipTermId) {
        self.promised = self.promised.max(term);
    }

    /// Raises the promised term to the candidate term. Called after a part of the log was lost, so
    /// that this member refuses leaders of all terms below the candidate term (rule H4 in
    /// docs/internals/election.md).
    pub(crate) fn promise_candidate_term(&mut self) {
        self.promise(self.candidate);
    }
}
