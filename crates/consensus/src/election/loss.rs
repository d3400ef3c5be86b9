//! The recovery of a member that lost a part of its log: rules H1 to H4 of
//! docs/internals/election.md.
//!
//! A member no longer has all entries that it acknowledged if it gives up a hole (see
//! [`crate::repair`]), gives up its log for a snapshot, or starts from an
//! [older copy](crate::context::older_copy). Some of them may have been committed because of its
//! acknowledgement. No committed entry is lost if the member follows these rules:
//!
//! - **H1** Until it has recovered, it neither votes nor becomes candidate. So the voters of every
//!   later leader have everything that they acknowledged. Each quorum that committed an entry
//!   includes one of these voters, so the leader has all entries that were committed before its
//!   term. [`is_newest_of_all`] is the one exception.
//! - **H2** It has recovered once two conditions hold. First, it has completed an election as a
//!   follower, so it has the log up to the position that the leader announced. Second, if the
//!   leader's term is the last term of the lost log, the member again has all entries that it had
//!   acknowledged. The second condition is needed because the announcement may be a delayed message
//!   from before the loss. The member may have acknowledged entries beyond the announced position,
//!   and the leader may have counted these acknowledgements. Leaders of later terms have not
//!   counted them.
//! - **H3** The loss is stored on disk before the recording is truncated, and stays there until the
//!   member has recovered. So a crash in between changes nothing.
//! - **H4** It follows no leader whose term is below the highest one in which it voted, was
//!   candidate or followed. A member without a loss needs no such rule. Rule V1 of
//!   docs/internals/election.md covers the terms in which it voted, and the newest term record in
//!   its log covers the terms in which it led or followed. After a loss, that record may be
//!   missing.
//!
//! During the recovery the member reports its append position, and the leader may count that: the
//! entries up to there are durable again.
//!
//! Tests can switch off each rule, to show what fails without it: see [`Rules`](crate::Rules).

use wire::position::Position;

use crate::context::{Context, Halt};
use crate::election::truncation::Truncation;
use crate::election::{Election, restart};
use crate::id::LeadershipTermId;
use crate::interface::action::Persist;
use crate::interface::message::RequestVote;
use crate::log::Loss;

/// Whether a member with a loss may vote for this candidate after all (H1): the candidate has the
/// lost entries, and all other members have reported logs that are not newer. No better leader can
/// come, and without this vote there would be none if the members without a loss are no quorum.
pub(crate) fn is_newest_of_all(ctx: &Context, request: &RequestVote) -> bool {
    let log = (request.log_leadership_term_id, request.log_position);
    let voters = [ctx.id(), request.candidate_member_id];
    let mut others = ctx.members.with_guests().filter(|it| !voters.contains(&it.id));
    ctx.loss.is_some_and(|loss| loss.cut.is_none() && (loss.term, loss.acknowledged) <= log)
        && others.all(|it| it.reported_log.is_some_and(|reported| reported <= log))
}

/// Handles a recording that is corrupt at `position`: the log from there on is lost. Begins an
/// election, in which the recording is truncated. Halts this member if the others are too few to
/// elect a leader. Does nothing if the loss is already known, or lies beyond the recorded log.
pub(crate) fn on_corruption(election: Election, ctx: &mut Context, position: Position) -> Election {
    let is_known = ctx.loss.and_then(|loss| loss.cut).is_some_and(|cut| cut <= position);
    // In `Init` the log is being closed. The archive may then have recorded more of the log than
    // `recorded` shows, so the position is not compared with `recorded`.
    let is_beyond = position >= ctx.log.recorded && !matches!(election, Election::Init);
    if matches!(election, Election::Halted) || is_beyond || is_known {
        return election;
    }
    // The other members alone must be able to elect a leader.
    if ctx.members.others().count() < ctx.config.quorum() {
        ctx.halt(Halt::LogRotten { position, recorded: ctx.log.recorded });
        return Election::Halted;
    }
    let (term, acknowledged) = (ctx.log.terms.last(), ctx.log.recorded);
    let loss = Loss { cut: Some(position), term, acknowledged };
    let loss = ctx.loss.map_or(loss, |known| known.and(loss));
    ctx.counters.losses += 1;
    if ctx.config.rules.h4_own_terms_bind {
        ctx.votes.promise_candidate_term();
    }
    ctx.loss = Some(loss);
    if ctx.config.rules.h3_loss_before_cut {
        ctx.out.persist(Persist::Loss(loss));
    }
    match election {
        Election::Starting | Election::Init => election,
        _ => restart(ctx),
    }
}

/// Begins to truncate the corrupt part of the recording, and returns the phase that waits for that.
/// Returns `None` if there is nothing to truncate. The log must be closed.
pub(crate) fn truncate_corrupt_part(ctx: &mut Context) -> Option<Election> {
    let position = ctx.loss?.cut?;
    if position >= ctx.log.recorded {
        on_truncated(ctx, position);
        return None;
    }
    ctx.truncate(position);
    Some(Election::Truncation(Truncation::new(position)))
}

/// Called when the recording ends at `position`. If the corrupt part began there or later, stores
/// that this part is gone.
pub(crate) fn on_truncated(ctx: &mut Context, position: Position) {
    if let Some(loss) = &mut ctx.loss
        && loss.cut.is_some_and(|cut| cut >= position)
    {
        loss.cut = None;
        let loss = *loss;
        ctx.out.persist(Persist::Loss(loss));
    }
}

/// Forgets the loss once this member has recovered (H2). `term` is that of the followed leader.
/// `is_election_complete` means that this member has caught up with the leader's log.
pub(crate) fn end_if_recovered(
    ctx: &mut Context,
    term: LeadershipTermId,
    is_election_complete: bool,
) {
    let Some(loss) = ctx.loss else { return };
    let has_all = term > loss.term || ctx.log.recorded >= loss.acknowledged;
    if is_election_complete && has_all || !ctx.config.rules.h2_whole_before_regained {
        ctx.loss = None;
        ctx.counters.regains += 1;
        ctx.out.persist(Persist::Regained);
    }
}
