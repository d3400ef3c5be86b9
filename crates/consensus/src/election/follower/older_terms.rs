//! Lists the older terms that a follower lacks, so that one copy of the log can fetch them all.
//!
//! A copy takes as long to set up as thousands of messages take to arrive, and each message of the
//! leader names only one term. So the follower first asks for all terms. Then it stores their
//! records and copies their data (rule F2 in docs/internals/election.md).
//!
//! During the copy it has records of terms that begin beyond the end of its log. It neither votes
//! nor acknowledges then, and drops such records if the copy ends early or it crashes (P3). What
//! remains is what it would have after copying the terms one by one.

use alloc::vec;
use alloc::vec::Vec;

use wire::position::Position;

use crate::context::digest::DigestWriter;
use crate::id::{LeadershipTermId, RecordingId};
use crate::interface::message::NewLeadershipTerm;
use crate::log::term::TermRecord;

/// Maximum number of terms in one copy. Their records are written as one change.
const TERMS_MAX: usize = 4_096;
/// How many requests may wait for their answers. The answers arrive in order, so each one continues
/// the list, unless an earlier one has skipped its term as empty.
const REQUESTS_MAX: i64 = 32;

/// Consecutive terms of the leader's log, all older than the leader's own.
#[derive(Clone, Debug)]
pub(super) struct OlderTerms {
    pub(super) records: Vec<TermRecord>,
    /// Where the last of these terms ends.
    pub(super) end: Position,
    pub(super) leader_recording_id: RecordingId,
    pub(super) is_complete: bool,
    /// The successors of the terms below this one have been requested.
    requested_until: i64,
}

impl OlderTerms {
    /// Begins with the term that `message` names; `None` if it names no older term with its end.
    pub(super) fn new(message: &NewLeadershipTerm) -> Option<Self> {
        let (record, end) = named_term(message)?;
        Some(Self {
            records: vec![record],
            end,
            leader_recording_id: message.leader_recording_id,
            is_complete: end >= message.term_base_log_position,
            requested_until: record.term.0,
        })
    }

    /// The term whose successor the leader has to name.
    fn last(&self) -> LeadershipTermId {
        self.records.last().map_or(LeadershipTermId::NONE, |record| record.term)
    }

    /// The terms whose successors are to be requested now, all below `leader_term`. `is_repeated`
    /// includes those whose answers are still missing.
    pub(super) fn requests(
        &mut self,
        leader_term: LeadershipTermId,
        is_repeated: bool,
    ) -> impl Iterator<Item = LeadershipTermId> + use<> {
        let last = self.last().0;
        let first = if is_repeated { last } else { self.requested_until.max(last) };
        self.requested_until = last.saturating_add(REQUESTS_MAX).min(leader_term.0);
        (first..self.requested_until).map(LeadershipTermId)
    }

    /// Handles a consistent message of the leader. Returns false if it answers another request.
    pub(super) fn on_answer(&mut self, message: &NewLeadershipTerm) -> bool {
        if self.is_complete || message.log_leadership_term_id != self.last() {
            return false;
        }
        let next = named_term(message).filter(|(record, _)| record.base == self.end);
        if let Some((record, end)) = next {
            self.records.push(record);
            self.end = end;
        }
        self.is_complete = next.is_none()
            || self.end >= message.term_base_log_position
            || self.records.len() >= TERMS_MAX;
        true
    }

    pub(super) fn digest(&self, writer: &mut DigestWriter<'_>) {
        let Self { records, end, leader_recording_id: _, is_complete, requested_until } = self;
        for record in records {
            writer.term(record.term);
            writer.position(record.base);
        }
        writer.word(-5);
        writer.position(*end);
        writer.flag(*is_complete);
        writer.word(*requested_until);
    }
}

/// The older term that a message of the leader names, and where that term ends.
fn named_term(message: &NewLeadershipTerm) -> Option<(TermRecord, Position)> {
    let term = message.next_leadership_term_id.filter(|&next| next < message.leadership_term_id)?;
    let (base, end) = (message.next_term_base_log_position?, message.next_log_position?);
    (end <= message.term_base_log_position).then_some((TermRecord { term, base }, end))
}
