//! Lists the older terms that a follower lacks, so that one copy of the log can fetch them all.
//!
//! A copy takes as long to set up as thousands of messages take to arrive, and each message of the
//! leader names only one term. So the follower first asks for one term after the other. Then it
//! stores their records and copies their data (rule F2 in docs/election.md).
//!
//! During the copy it has records of terms that begin beyond the end of its log. It neither votes
//! nor acknowledges then, and drops such records if the copy ends early or it crashes (P3). What
//! remains is what it would have after copying the terms one by one.

use alloc::vec;
use alloc::vec::Vec;

use wire::position::Position;

use crate::fingerprint::FingerprintWriter;
use crate::id::{LeadershipTermId, RecordingId};
use crate::message::NewLeadershipTerm;
use crate::term::TermRecord;

/// Maximum number of terms in one copy. Their records are written as one change.
const TERMS_MAX: usize = 4_096;

/// Consecutive terms of the leader's log, all older than the leader's own.
#[derive(Clone, Debug)]
pub(super) struct OlderTerms {
    pub(super) records: Vec<TermRecord>,
    /// Where the last of these terms ends.
    pub(super) end: Position,
    pub(super) leader_recording_id: RecordingId,
    pub(super) is_complete: bool,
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
        })
    }

    /// The term whose successor the leader has to name.
    pub(super) fn last(&self) -> LeadershipTermId {
        self.records.last().map_or(LeadershipTermId::NONE, |record| record.term)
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

    pub(super) fn fingerprint(&self, writer: &mut FingerprintWriter<'_>) {
        let Self { records, end, leader_recording_id: _, is_complete } = self;
        for record in records {
            writer.term(record.term);
            writer.position(record.base);
        }
        writer.word(-5);
        writer.position(*end);
        writer.flag(*is_complete);
    }
}

/// The older term that a message of the leader names, and where that term ends.
fn named_term(message: &NewLeadershipTerm) -> Option<(TermRecord, Position)> {
    let term = message.next_leadership_term_id.filter(|&next| next < message.leadership_term_id)?;
    let (base, end) = (message.next_term_base_log_position?, message.next_log_position?);
    (end <= message.term_base_log_position).then_some((TermRecord { term, base }, end))
}
