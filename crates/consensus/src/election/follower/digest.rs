//! The part of a follower's state that the model check compares.

use super::{Follower, Step};
use crate::context::digest::DigestWriter;

impl Follower {
    /// Adds the phase to the digest by which the model check recognises equivalent states.
    /// Writes the phase's number, 8, and then its data.
    ///
    /// A follower's times and timeouts are left out. In the model check all timeouts of a member
    /// expire together, and their expiry ends this phase. `is_settled` is left out too: it follows
    /// from the commit position, which is in the digest.
    pub(crate) fn digest(&self, writer: &mut DigestWriter<'_>) {
        let Self {
            leader,
            term,
            base,
            log_session_id,
            leader_position,
            last_message_at: _,
            unreachable_at: _,
            last_progress: _,
            last_report: _,
            is_settled: _,
            pace: _,
            step,
        } = self;
        writer.word(8);
        writer.member(*leader);
        writer.term(*term);
        writer.position(*base);
        writer.word(i64::from(*log_session_id));
        // Only these steps use the position that the leader announced.
        let is_target = matches!(step, Step::Replay(_) | Step::Catchup { .. });
        writer.maybe_position(is_target.then_some(*leader_position));
        match step {
            Step::Replication { stop, record_after } => {
                writer.word(0);
                writer.position(*stop);
                writer.maybe_term(record_after.map(|(term, _)| term));
                writer.maybe_position(record_after.map(|(_, base)| base));
            }
            Step::Replay(None) => writer.word(2),
            // `Replay::digest` writes the number of this step, 1.
            Step::Replay(Some(replay)) => replay.digest(writer),
            Step::Catchup { join, requested_at: _, is_live, is_stopped } => {
                writer.word(3);
                writer.word(join.code());
                writer.flag(*is_live);
                writer.flag(*is_stopped);
            }
            Step::LogJoin(join) => {
                writer.word(4);
                writer.word(join.code());
            }
            Step::Following => writer.word(5),
            Step::Repair => writer.word(7),
            Step::Recording => writer.word(8),
            Step::Listing(terms) => {
                writer.word(6);
                terms.digest(writer);
            }
        }
    }
}
