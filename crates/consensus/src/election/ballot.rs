//! The election states CANDIDATE_BALLOT and FOLLOWER_BALLOT: requests for votes, and votes.

use wire::position::Position;
use wire::time::Nanos;

use super::{Election, canvass, leader};
use crate::context::Context;
use crate::context::digest::DigestWriter;
use crate::context::leadership::Role;
use crate::context::members::Member;
use crate::context::waits::{Wait, is_due};
use crate::election::loss;
use crate::id::{LeadershipTermId, MemberId};
use crate::interface::input::Input;
use crate::interface::message::{PeerMessage, RequestVote, Vote};
use crate::membership::Membership;

/// This member has requested votes.
#[derive(Clone, Debug)]
pub(crate) struct CandidateBallot {
    timer: BallotTimer,
    /// Another candidate requested votes in a lower term, so it had not received this member's
    /// request.
    is_request_missed: bool,
    /// When the request was last repeated.
    repeated_at: Option<Nanos>,
}

/// This member has voted for another member, and waits until that member leads.
#[derive(Clone, Debug)]
pub(crate) struct FollowerBallot {
    timer: BallotTimer,
    candidate: MemberId,
}

/// The timer of a ballot. It starts once the candidate term is synced, because the request or the
/// vote is sent only then. Otherwise a slow sync could use up the time of every ballot.
#[derive(Clone, Copy, Debug)]
struct BallotTimer {
    /// When the sync of the candidate term was requested.
    began_at: Nanos,
    synced_at: Option<Nanos>,
}

impl BallotTimer {
    fn new(ctx: &Context) -> Self {
        Self { began_at: ctx.mono(), synced_at: None }
    }

    /// Whether `span` has passed since the sync. The first call after the sync starts the timer.
    fn has_elapsed(&mut self, ctx: &mut Context, span: Nanos) -> bool {
        if self.synced_at.is_none() && ctx.out.is_persisted() {
            self.synced_at = Some(ctx.mono());
            ctx.waits.on_vote_synced(ctx.mono() - self.began_at);
        }
        self.synced_at.is_some_and(|at| at + span <= ctx.mono())
    }
}

/// Becomes candidate for the next term, which is durable before votes are requested (rule P1 in
/// docs/internals/election.md). Returns to the canvass if the term id would overflow, or if
/// [`propose`] fails.
pub(crate) fn become_candidate(ctx: &mut Context) -> Election {
    // A new list may have arrived during the nomination.
    if !ctx.is_voter() {
        return canvass::enter(ctx);
    }
    let Some(term) = ctx.next_candidate_term() else { return canvass::enter(ctx) };
    // Gives up the membership (set of voting members) that this member proposed last. Otherwise
    // that membership would count as one that may be in force, and this member would need a
    // majority of its members too.
    ctx.electorate.membership = None;
    let membership = ctx.membership_in(term);
    if !propose(ctx, membership) {
        return canvass::enter(ctx);
    }
    ctx.members.forget_votes();
    ctx.raise_candidate(term);
    let own = ctx.id();
    if let Some(member) = ctx.members.get_mut(own) {
        member.vote = Some((term, true));
    }
    ctx.leadership.role = Role::Candidate;
    ctx.send_all(&own_request(ctx));
    Election::CandidateBallot(CandidateBallot {
        timer: BallotTimer::new(ctx),
        is_request_missed: false,
        repeated_at: None,
    })
}

fn own_request(ctx: &Context) -> PeerMessage {
    let (log_leadership_term_id, log_position) = ctx.own_log();
    PeerMessage::RequestVote(RequestVote {
        log_leadership_term_id,
        log_position,
        candidate_term_id: ctx.votes.candidate(),
        candidate_member_id: ctx.id(),
    })
}

/// Forces a new election (rule V2 in docs/internals/election.md). This member does not become
/// candidate.
///
/// It requests votes in a higher term, because a leader that receives such a request begins an
/// election. The request names an empty log, so no member with a log votes for this member. This
/// member ignores all answers.
pub(crate) fn force_election(ctx: &mut Context) {
    let Some(term) = ctx.votes.candidate().next() else { return };
    ctx.raise_candidate(term);
    ctx.send_all(&PeerMessage::RequestVote(RequestVote {
        log_leadership_term_id: LeadershipTermId::NONE,
        log_position: Position(0),
        candidate_term_id: term,
        candidate_member_id: ctx.id(),
    }));
}

/// Proposes and stores the membership with which this member wants to lead. Returns false if it
/// is not stored, as when there are [`PROPOSED_MAX`](crate::PROPOSED_MAX) different proposals
/// already.
pub(crate) fn propose(ctx: &mut Context, membership: Membership) -> bool {
    let is_stored = ctx.record_proposal(&membership);
    ctx.electorate.membership = Some(membership);
    is_stored
}

/// Whether this member may vote for the candidate. It must accept the candidate's members. Unless
/// this member leaves, the candidate's membership must contain the id of its present cluster
/// directory. A member whose directory was replaced, as after the loss of a disk, counts as a
/// different member (docs/internals/safety.md). Candidates that run Aeron send no membership and
/// are accepted.
fn may_vote_for(ctx: &Context, candidate: MemberId) -> bool {
    let membership = ctx.members.get(candidate).and_then(Member::membership);
    membership.is_none_or(|proposal| ctx.accepts_members_of(proposal))
        && (ctx.is_in_membership_of(candidate)
            || membership.is_some_and(|proposal| ctx.votes_as_guest(proposal)))
}

/// Stores the membership that a candidate proposes, before the vote for the candidate. Returns
/// false if it is not stored, as [`propose`] does: then this member may not vote.
fn accept_proposal(ctx: &mut Context, candidate: MemberId) -> bool {
    let membership = ctx.members.get(candidate).and_then(Member::membership);
    let Some(membership) = membership.cloned() else { return true };
    if !ctx.config.rules.store_proposed_membership {
        return true;
    }
    ctx.record_proposal(&membership)
}

/// Answers a request: `vote` is true for the candidate, and false against it. A member with a
/// needed hole cannot win in its place, and so does not vote against it (R3).
fn send_vote(ctx: &mut Context, request: &RequestVote, vote: bool) {
    if !vote && ctx.stands_back() {
        return;
    }
    let (log_leadership_term_id, log_position) = ctx.own_log();
    ctx.send(
        request.candidate_member_id,
        PeerMessage::Vote(Vote {
            candidate_term_id: request.candidate_term_id,
            log_leadership_term_id,
            log_position,
            candidate_member_id: request.candidate_member_id,
            follower_member_id: ctx.id(),
            vote,
        }),
    );
}

/// Handles a vote request while this member follows no leader.
///
/// Returns the next phase if this member votes for the candidate. Only the first request in a term
/// can get a positive vote. Later requests in that term get a negative vote, even if they come from
/// the same candidate.
pub(crate) fn on_request(ctx: &mut Context, request: &RequestVote) -> Option<Election> {
    let term = request.candidate_term_id;
    if !ctx.is_plausible(term) {
        return None;
    }
    // A member that lost a part of its log does not answer (rule H1 in docs/internals/election.md).
    // A vote against the candidate would end a ballot that the votes of the other members could
    // decide.
    if ctx.is_non_voting() && !loss::is_newest_of_all(ctx, request) {
        return None;
    }
    if !may_vote_for(ctx, request.candidate_member_id) {
        // Answers with a canvass position, because that message carries the id of this member's
        // directory. The candidate can then include that id in its next proposal.
        let message = ctx.canvass_position();
        ctx.send(request.candidate_member_id, message);
        return None;
    }
    if term <= ctx.votes.candidate() {
        send_vote(ctx, request, false);
        return None;
    }
    // Whether this member's log is newer than that of the candidate.
    let is_newer = ctx.voting_log() > (request.log_leadership_term_id, request.log_position);
    if !is_newer && !accept_proposal(ctx, request.candidate_member_id) {
        return None;
    }
    let answers = !is_newer || ctx.vetoes(request.candidate_member_id, term);
    // Only tests switch off rule P1. The vote is then sent before the term is durable.
    if answers && !ctx.config.rules.p1_persist_before_vote {
        send_vote(ctx, request, !is_newer);
    }
    ctx.raise_candidate(term);
    if answers && ctx.config.rules.p1_persist_before_vote {
        send_vote(ctx, request, !is_newer);
    }
    if is_newer {
        return None;
    }
    ctx.votes.promise(term);
    ctx.leadership.role = Role::Follower;
    let (timer, candidate) = (BallotTimer::new(ctx), request.candidate_member_id);
    Some(Election::FollowerBallot(FollowerBallot { timer, candidate }))
}

/// Whether the votes are enough in every membership that may be in force, and this candidate has
/// sent all these memberships to its voters.
fn is_elected(ctx: &Context) -> bool {
    let voted = Some((ctx.votes.candidate(), true));
    ctx.electorate
        .membership
        .as_ref()
        .is_some_and(|own| ctx.is_electable(own, |member| member.vote == voted))
        && ctx.has_shared_all_memberships()
}

/// A member with a newer log may lack only the report of this candidate to stand itself. It would
/// have to wait for the end of a ballot that has grown with each failed election.
fn answer_newer_member(ctx: &mut Context, input: &Input<'_>) {
    if let Input::Peer(PeerMessage::CanvassPosition(m)) = input
        && (m.log_leadership_term_id, m.log_position) > ctx.own_log()
    {
        let message = ctx.canvass_position();
        ctx.send(m.follower_member_id, message);
    }
}

/// Whether a leader of `term` has announced itself.
fn announces_leader_of(input: &Input<'_>, term: LeadershipTermId) -> bool {
    matches!(input, Input::Peer(PeerMessage::NewLeadershipTerm(m)) if m.leadership_term_id == term)
}

impl CandidateBallot {
    pub(crate) fn digest(&self, writer: &mut DigestWriter<'_>) {
        writer.flag(self.is_request_missed);
    }

    pub(crate) fn handle(mut self, ctx: &mut Context, input: &Input<'_>) -> Election {
        match input {
            Input::Peer(PeerMessage::Vote(answer)) => {
                let is_for_this_member = answer.candidate_member_id == ctx.id();
                if is_for_this_member && answer.candidate_term_id == ctx.votes.candidate() {
                    let (log, now) =
                        ((answer.log_leadership_term_id, answer.log_position), ctx.mono());
                    ctx.members.on_log_report(answer.follower_member_id, log, now);
                    // Members of Aeron repeat their veto in every ballot.
                    let counts = answer.vote
                        || log <= ctx.own_log()
                        || ctx.may_veto(log, answer.candidate_term_id);
                    // A voter refuses a repeated request, which does not take back its vote.
                    let voted = Some((answer.candidate_term_id, true));
                    let member = ctx.members.get_mut(answer.follower_member_id);
                    if let Some(member) = member.filter(|it| counts && it.vote != voted) {
                        member.vote = Some((answer.candidate_term_id, answer.vote));
                    }
                }
                Election::CandidateBallot(self)
            }
            Input::Peer(PeerMessage::RequestVote(m)) => {
                self.is_request_missed |= m.candidate_term_id < ctx.votes.candidate();
                on_request(ctx, m).unwrap_or(Election::CandidateBallot(self))
            }
            // A late message has made the sender follow this member in an earlier term.
            Input::Peer(PeerMessage::AppendPosition(m)) => {
                let now = ctx.mono();
                let member = ctx.members.get_mut(m.follower_member_id);
                if let Some(member) = member.filter(|it| it.reported_log.is_some()) {
                    member.last_report_at = Some(now);
                }
                Election::CandidateBallot(self)
            }
            _ if announces_leader_of(input, ctx.votes.candidate()) => canvass::resume(ctx, input),
            _ => {
                canvass::on_peer_report(ctx, input);
                answer_newer_member(ctx, input);
                Election::CandidateBallot(self)
            }
        }
    }

    pub(crate) fn advance(mut self, ctx: &mut Context) -> Election {
        let (term, quorum) = (ctx.votes.candidate(), ctx.config.quorum());
        let is_elected = is_elected(ctx);
        let is_awaited = |id| ctx.is_awaited(id) && !ctx.is_absent_since_start(id);
        if is_elected && ctx.members.is_unanimous_leader(term, is_awaited, quorum) {
            return leader::win(ctx);
        }
        // After the configured election timeout the votes of a quorum are enough. The ballot itself
        // may last longer than that timeout, because its length doubles with each failed election.
        let (configured, longest) = (ctx.wait(Wait::UnanimousVotes), ctx.wait(Wait::Ballot));
        let is_due = self.timer.has_elapsed(ctx, configured);
        let is_quorum_enough = is_due || ctx.is_successor();
        if is_quorum_enough
            && is_elected
            && ctx.members.is_quorum_leader(term, ctx.own_log(), quorum)
        {
            return leader::win(ctx);
        }
        // A ballot also ends after the configured timeout if it cannot be won, or if another
        // candidate missed the request for votes.
        let is_lost = is_due && (self.is_request_missed || ctx.members.is_ballot_lost(term));
        // A vote against this member needs no sync, so on slow disks it comes long before others.
        let is_open = ctx.waits.are_votes_slow() && ctx.members.may_get_quorum(term, quorum);
        if (!is_lost || is_open) && !self.timer.has_elapsed(ctx, longest) {
            if is_due && !is_lost {
                self.repeat_request(ctx);
            }
            return Election::CandidateBallot(self);
        }
        canvass::enter(ctx)
    }

    /// Asks the members again that go on reporting instead of voting. Messages to an unreachable
    /// member are dropped, so once it is back, all would wait for the end of a ballot that has
    /// grown. A member whose vote was dropped refuses the second request, which ends the ballot.
    fn repeat_request(&mut self, ctx: &mut Context) {
        let (now, interval) = (ctx.mono(), ctx.wait(Wait::UnanimousVotes));
        if !is_due(self.repeated_at, interval, now) {
            return;
        }
        self.repeated_at = Some(now);
        let (request, own) = (own_request(ctx), ctx.own_log());
        for member in ctx.members.with_guests() {
            let reports = !is_due(member.last_report_at, interval, now);
            if reports && member.vote.is_none() && ctx.members.would_vote(member, own) {
                ctx.out.send(member.id, request.clone());
            }
        }
    }
}

impl FollowerBallot {
    pub(crate) fn handle(self, ctx: &mut Context, input: &Input<'_>) -> Election {
        match input {
            Input::Peer(PeerMessage::RequestVote(m)) => {
                on_request(ctx, m).unwrap_or(Election::FollowerBallot(self))
            }
            _ if announces_leader_of(input, ctx.votes.candidate()) => canvass::resume(ctx, input),
            _ => {
                canvass::on_peer_report(ctx, input);
                Election::FollowerBallot(self)
            }
        }
    }

    pub(crate) fn advance(mut self, ctx: &mut Context) -> Election {
        let (configured, longest) = (ctx.wait(Wait::UnanimousVotes), ctx.wait(Wait::Ballot));
        if self.timer.has_elapsed(ctx, longest) {
            return canvass::enter(ctx);
        }
        // A voter reports no log, so no other member can stand until its ballot ends. That ballot
        // may have grown far beyond the candidate's.
        if self.timer.has_elapsed(ctx, configured) && self.is_abandoned(ctx) {
            ctx.waits.on_ballot_abandoned();
            return canvass::enter(ctx);
        }
        Election::FollowerBallot(self)
    }

    /// Whether the candidate has reported since its request that it neither stands nor leads.
    fn is_abandoned(&self, ctx: &Context) -> bool {
        let latest = ctx.members.get(self.candidate).and_then(|it| it.introduction.as_ref());
        latest.is_some_and(|it| it.candidate >= ctx.votes.promised() && it.membership.is_none())
    }
}
