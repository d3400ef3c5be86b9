//! The first step of a new follower: it copies a part of the log that it lacks, or replays its own
//! recording.

use alloc::boxed::Box;
use core::mem;

use wire::position::Position;

use super::{Follower, Step};
use crate::context::Context;
use crate::context::leadership::VerifiedLeader;
use crate::context::waits::Pace;
use crate::election::follower::older_terms::OlderTerms;
use crate::election::{Election, canvass};
use crate::id::{LeadershipTermId, RecordingId};
use crate::interface::action::ArchiveAction;
use crate::interface::message::NewLeadershipTerm;

/// Follows a leader whose term table agrees with that of this member. A term table lists the
/// leadership terms of a log, each with its base: the log position at which the term begins.
///
/// If this member lacks older terms, it copies them: see [`OlderTerms`]. It stores the record of a
/// term before it copies the data of that term (rule F2 in docs/internals/election.md). After each
/// copy the member enters the canvass again, where the leader names the next term.
pub(crate) fn adopt(ctx: &mut Context, message: &NewLeadershipTerm) -> Election {
    let (leader, term, now) = (message.leader_member_id, message.leadership_term_id, ctx.mono());
    ctx.leadership.follow(leader, term);
    ctx.follow_voters();
    ctx.history.is_extended_canvass = false;
    ctx.raise_candidate(term);
    ctx.leadership.on_commit_position(message.commit_position.unwrap_or(Position(0)));
    let follower = Follower {
        leader,
        term,
        base: message.term_base_log_position,
        log_session_id: message.log_session_id,
        leader_position: message.log_position,
        last_message_at: now,
        unreachable_at: None,
        last_progress: now,
        last_report: None,
        is_settled: false,
        pace: Pace::default(),
        step: Step::Replay(None),
    };
    if ctx.unacknowledged_hole().is_some() {
        return Election::Follower(Follower { step: Step::Repair, ..follower });
    }
    let (log_term, recorded) = ctx.own_log();
    let source = message.leader_recording_id;
    if log_term < term {
        // The next term in the leader's log after `log_term`. The canvass has checked that the
        // message names it.
        let (Some(next), Some(base)) =
            (message.next_leadership_term_id, message.next_term_base_log_position)
        else {
            return canvass::enter(ctx);
        };
        // After a failed copy, one term is tried. Otherwise each further failure would write and
        // drop the records of all terms.
        let may_list = ctx.history.failed_copies.is_none() && ctx.config.rules.f2_term_before_data;
        let terms = OlderTerms::new(message).filter(|terms| recorded < base || !terms.is_complete);
        if let Some(terms) = terms.filter(|_| may_list) {
            return Election::Follower(Follower {
                step: Step::Listing(Box::new(terms)),
                ..follower
            });
        }
        if recorded < base {
            // The end of this member's newest term is missing.
            return follower.replicate(ctx, source, base, None);
        }
        if next < term {
            // The next term is older than the leader's own, and is copied first. `record_after` is
            // set only in tests that switch off rule F2: the member then records the term after the
            // copy.
            let Some(end) = message.next_log_position else { return canvass::enter(ctx) };
            let record_after = (!ctx.config.rules.f2_term_before_data).then_some((next, base));
            if record_after.is_none() && !follower.record(ctx, next, base) {
                return Election::Halted;
            }
            if recorded < end {
                return follower.replicate(ctx, source, end, record_after);
            }
            if record_after.is_some() && !follower.record(ctx, next, base) {
                return Election::Halted;
            }
            return canvass::enter(ctx);
        }
        // This member has the leader's log up to the base of the leader's term. It records the term
        // before it reports an append position in that term (rule F3).
        if ctx.config.rules.f3_term_before_append_position && !ctx.record_term(term, base) {
            return Election::Halted;
        }
    }
    if recorded < message.term_base_log_position {
        // This member has a record of the leader's term, but its log ends below the base that the
        // leader names. A member drops the record of a term if its log ends below the base in that
        // record. This record was not dropped, so it has a lower base than the one that the leader
        // names, and must come from another leader of the same term. Two leaders in one term are
        // possible only if a voter lost its files.
        ctx.counters.refused += 1;
        return canvass::enter(ctx);
    }
    // After a loss of log data, this member first copies the part that it had committed or applied.
    let protected_position = ctx.log.protected_position();
    if recorded < protected_position {
        return follower.replicate(ctx, source, protected_position, None);
    }
    Election::Follower(follower)
}

impl Follower {
    /// Records an older term that the leader named (F2). If this member's term table agreed with
    /// the leader's, it still does afterwards. Returns false if the record contradicts the table:
    /// this member has then halted.
    pub(super) fn record(&self, ctx: &mut Context, term: LeadershipTermId, base: Position) -> bool {
        let verified = VerifiedLeader { leader: self.leader, term: self.term, log_term: term };
        let was_verified = ctx.leadership.verified.is_some();
        let recorded = ctx.record_term(term, base);
        ctx.leadership.verified = (recorded && was_verified).then_some(verified);
        recorded
    }

    fn replicate(
        mut self,
        ctx: &mut Context,
        leader_recording_id: RecordingId,
        stop: Position,
        record_after: Option<(LeadershipTermId, Position)>,
    ) -> Election {
        ctx.counters.replications += 1;
        let from_member = self.leader;
        ctx.out.archive(ArchiveAction::Replicate { from_member, leader_recording_id, stop });
        self.step = Step::Replication { stop, record_after };
        Election::Follower(self)
    }

    /// Handles a message of the leader that may name the next of the listed terms.
    pub(super) fn on_named_term(&mut self, ctx: &mut Context, message: &NewLeadershipTerm) {
        if let Step::Listing(terms) = &mut self.step
            && canvass::is_consistent(ctx, message)
            && terms.on_answer(message)
        {
            self.last_progress = ctx.mono();
            terms.requests(self.term, false).for_each(|term| ctx.send_probe(self.leader, term));
        }
    }

    /// Records the listed terms, then copies their data.
    pub(super) fn copy_listed_terms(mut self, ctx: &mut Context) -> Election {
        let Step::Listing(terms) = mem::replace(&mut self.step, Step::Replay(None)) else {
            return canvass::enter(ctx);
        };
        let first = ctx.out.next_record();
        if !terms.records.iter().all(|record| self.record(ctx, record.term, record.base)) {
            return Election::Halted;
        }
        ctx.out.batch_records_from(first);
        if ctx.log.recorded >= terms.end {
            return canvass::enter(ctx);
        }
        self.last_progress = ctx.mono();
        self.replicate(ctx, terms.leader_recording_id, terms.end, None)
    }
}
