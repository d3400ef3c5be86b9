//! CANVASS: a member without a leader reports its log and waits for a leader.
//!
//! Before it follows a leader, it compares its term table (the leadership terms of its log, and
//! where each begins) with the leader's, and truncates its log where the tables diverge (rule F1 in
//! docs/internals/election.md). It refuses a leader with a lower term than its last vote (V1).

use wire::position::Position;
use wire::time::Nanos;

use super::nomination::Nominate;
use super::truncation::Truncation;
use super::{Election, ballot, follower};
use crate::context::digest::DigestWriter;
use crate::context::leadership::{Role, VerifiedLeader};
use crate::context::own_log::Log;
use crate::context::waits::{Wait, is_due};
use crate::context::{Context, Halt};
use crate::id::{LeadershipTermId, MemberId};
use crate::interface::input::Input;
use crate::interface::message::{NewLeadershipTerm, PeerMessage};
use crate::log::term::TermTable;

/// Reports the log of this member and waits for a leader.
#[derive(Clone, Debug)]
pub(crate) struct Canvass {
    /// Before this time, a nomination needs reports of all members. The time is in the future only
    /// in the first canvass after the start of the node.
    startup_deadline: Nanos,
    last_sent: Option<Nanos>,
    comparison: Option<TermComparison>,
}

/// Comparison of our term table with a leader's, from our last term downwards (F1).
///
/// The base of a term is the position where it begins. A run is all of our terms that have the same
/// base. If the leader has this base for the lowest and for the highest term of the run, the tables
/// agree on the whole run, because bases never decrease. If they agree only on the lowest term, a
/// binary search finds the first term that differs. The comparison then continues with the run
/// below, until the older parts of the logs are known to be equal.
#[derive(Clone, Debug)]
struct TermComparison {
    /// The leader's last answer about the term that follows our last one.
    answer: NewLeadershipTerm,
    /// Our last term when the comparison began.
    log_term: LeadershipTermId,
    run: Run,
    probe: Probe,
    /// Where the last term of the run ends in the leader's log.
    end_at_leader: Position,
    /// The lowest term found so far for which our base and the leader's differ, and the smaller of
    /// the two bases.
    divergence: Option<(LeadershipTermId, Position)>,
    last_sent: Nanos,
}

/// Our terms from `low` to `high`, which all begin at `base`.
#[derive(Clone, Copy, Debug)]
struct Run {
    low: LeadershipTermId,
    high: LeadershipTermId,
    base: Position,
    /// Whether we have no older terms.
    is_first: bool,
}

/// A term whose base we request from the leader. The request is a canvass position that names the
/// term before it: the leader answers with the next term in its log, and with the base of that
/// term.
#[derive(Clone, Copy, Debug)]
enum Probe {
    /// The highest term of the run.
    High,
    /// The lowest term of the run.
    Low {
        /// The leader's base of the highest term of the run.
        at_high: Position,
    },
    /// Searches for the lowest term that differs. The leader's base equals ours for the term
    /// `agreeing`, but not for the term `differing`.
    Search { agreeing: LeadershipTermId, differing: LeadershipTermId },
}

/// Enters CANVASS, and forgets the earlier reports of the members.
pub(crate) fn enter(ctx: &mut Context) -> Election {
    ctx.members.forget_reports();
    ctx.leadership.end();
    ctx.electorate.membership = None;
    Election::Canvass(Canvass::new(ctx))
}

/// Ends a nomination or ballot, and handles the message of a leader in a new canvass.
pub(crate) fn resume(ctx: &mut Context, input: &Input<'_>) -> Election {
    ctx.leadership.role = Role::Follower;
    ctx.electorate.membership = None;
    Canvass::new(ctx).handle(ctx, input)
}

/// Handles reported positions, and messages from leaders of older terms (V3). Used in all phases
/// without a leader.
pub(crate) fn on_peer_report(ctx: &mut Context, input: &Input<'_>) {
    let Input::Peer(message) = input else { return };
    match message {
        PeerMessage::CanvassPosition(m) => {
            let plausible = ctx.is_plausible(m.log_leadership_term_id);
            if plausible && m.log_position.0 >= 0 {
                let now = ctx.mono();
                let log = (m.log_leadership_term_id, m.log_position);
                ctx.members.on_log_report(m.follower_member_id, log, now);
                // If the last leader is running again, elections wait for its vote again.
                if ctx.leadership.closed_leader == Some(m.follower_member_id) {
                    ctx.leadership.closed_leader = None;
                }
                ctx.answer_successor(m.follower_member_id);
            }
        }
        PeerMessage::NewLeadershipTerm(m) => {
            answer_if_older_leader(ctx, m.leader_member_id, m.leadership_term_id);
        }
        PeerMessage::CommitPosition(m) => {
            answer_if_older_leader(ctx, m.leader_member_id, m.leadership_term_id);
        }
        _ => {}
    }
}

/// Whether a leader's term is below our last log term. If so, reports our log to the leader, which
/// then steps down (V3).
pub(crate) fn answer_if_older_leader(
    ctx: &mut Context,
    leader: MemberId,
    term: LeadershipTermId,
) -> bool {
    let is_older = term < ctx.log.terms.last();
    if is_older && ctx.config.rules.v3_answer_older_leader {
        let message = ctx.canvass_position();
        ctx.send(leader, message);
    }
    is_older
}

/// Whether the term table that a leader reports is consistent (F6).
pub(crate) fn is_consistent(ctx: &mut Context, message: &NewLeadershipTerm) -> bool {
    if !ctx.is_plausible(message.leadership_term_id) || message.leadership_term_id.0 < 0 {
        return false;
    }
    let next = message.next_leadership_term_id;
    let next_base = message.next_term_base_log_position.unwrap_or(Position(0));
    let next_end = message.next_log_position.unwrap_or(message.log_position);
    // The next term must lie between the receiver's last term and the leader's term. Positions must
    // not decrease from term to term, and must not exceed the end of the leader's log.
    let consistent = message.term_base_log_position.0 >= 0
        && message.term_base_log_position <= message.log_position
        && next.is_none_or(|next| {
            message.log_leadership_term_id < next
                && next <= message.leadership_term_id
                && message.next_term_base_log_position.is_some()
                && next_base.0 >= 0
                && next_base <= message.term_base_log_position
                && (next < message.leadership_term_id
                    || next_base == message.term_base_log_position)
        })
        && next_base <= next_end
        && next_end <= message.log_position;
    let accepted = consistent || !ctx.config.rules.f6_refuse_incoherent_terms;
    ctx.counters.refused += u64::from(!accepted);
    accepted
}

impl Canvass {
    fn new(ctx: &Context) -> Self {
        let wait = ctx.wait(Wait::StartupCanvass);
        let startup_deadline =
            if ctx.history.is_extended_canvass { ctx.mono() + wait } else { ctx.mono() };
        Self { startup_deadline, last_sent: None, comparison: None }
    }

    pub(crate) fn handle(mut self, ctx: &mut Context, input: &Input<'_>) -> Election {
        match input {
            Input::Peer(PeerMessage::RequestVote(m)) => {
                // That candidate has waited for the missing members, and this one is in its way.
                if (m.log_leadership_term_id, m.log_position) < ctx.own_log() {
                    self.startup_deadline = self.startup_deadline.min(ctx.mono());
                }
                let Some(next) = ballot::on_request(ctx, m) else { return Election::Canvass(self) };
                ctx.history.is_extended_canvass = false;
                next
            }
            Input::Peer(PeerMessage::NewLeadershipTerm(m)) => self.on_leader(ctx, m),
            _ => {
                on_peer_report(ctx, input);
                Election::Canvass(self)
            }
        }
    }

    pub(crate) fn advance(mut self, ctx: &mut Context) -> Election {
        if ctx.is_retired() {
            return Election::Canvass(self);
        }
        ctx.choose_voters();
        let now = ctx.mono();
        let interval = ctx.wait(Wait::CanvassInterval);
        if is_due(self.last_sent, interval, now) {
            self.last_sent = Some(now);
            ctx.drop_hindering_proposal();
            let message = ctx.canvass_position();
            ctx.send_all(&message);
        }
        if let Some(comparison) = &mut self.comparison
            && comparison.last_sent + interval <= now
        {
            comparison.last_sent = now;
            let (leader, probed) = (comparison.answer.leader_member_id, comparison.probed_term());
            ctx.send_probe(leader, probed.previous());
        }
        if !ctx.may_be_candidate() || ctx.awaits_successor() || ctx.stands_aside() {
            return Election::Canvass(self);
        }
        // A nomination would discard the comparison with a leader, so this member waits while that
        // leader sends messages.
        let timeout = ctx.wait(Wait::LeaderInCanvass);
        if self.comparison.is_some() && now < ctx.leadership.last_update + timeout {
            return Election::Canvass(self);
        }
        update_own_log(ctx);
        let (own, quorum) = (ctx.own_log(), ctx.config.quorum());
        let is_quorum_enough = now >= self.deadline(ctx) || ctx.is_successor();
        let is_candidate = ctx.members.is_unanimous_candidate(own, |id| ctx.is_awaited(id), quorum)
            || is_quorum_enough && ctx.members.is_quorum_candidate(own, quorum);
        let is_candidate = is_candidate
            && !ctx.awaits_joiner()
            && ctx.is_electable(&ctx.membership_in(ctx.votes.candidate()), |member| {
                ctx.members.would_vote(member, own)
            });
        if !is_candidate {
            return Election::Canvass(self);
        }
        let is_first = ctx.config.appointed_leader == Some(ctx.id())
            || ctx.is_successor()
            || ctx.members.is_first_candidate(own, |id| !ctx.outranks(id));
        let at = now + Nominate::delay(ctx, is_first);
        ctx.history.is_extended_canvass = false;
        Election::Nominate(Nominate::new(at, self.last_sent, now))
    }

    /// From this time on, reports of a quorum are enough for a nomination: the startup wait is
    /// over, and no leader has sent a message for the heartbeat timeout.
    fn deadline(&self, ctx: &Context) -> Nanos {
        let timeout = ctx.wait(Wait::LeaderInCanvass);
        self.startup_deadline.max(ctx.leadership.last_update + timeout)
    }

    pub(crate) fn digest(&self, ctx: &Context, writer: &mut DigestWriter<'_>) {
        let Self { startup_deadline: _, last_sent: _, comparison } = self;
        writer.word(2);
        if writer.with_fine_steps {
            writer.flag(ctx.mono() >= self.deadline(ctx));
        }
        if let Some(comparison) = comparison {
            comparison.digest(writer);
        }
    }

    /// Handles the message of a leader (rules V1, V3, F1 and F6).
    fn on_leader(mut self, ctx: &mut Context, message: &NewLeadershipTerm) -> Election {
        if !is_consistent(ctx, message) {
            return Election::Canvass(self);
        }
        let (leader, term) = (message.leader_member_id, message.leadership_term_id);
        if ctx.leadership.closed_leader == Some(leader) {
            ctx.leadership.closed_leader = None;
        }
        if answer_if_older_leader(ctx, leader, term) {
            return Election::Canvass(self);
        }
        // The leader's membership lacks this member, or names another cluster directory for it, for
        // example because this member's disk was replaced. The leader may begin another election to
        // include this member.
        if !ctx.is_in_membership_of(leader) && !ctx.joins_under(leader) {
            return Election::Canvass(self);
        }
        if ctx.config.rules.v1_promise && term < ctx.votes.promised() {
            return self.refuse(ctx, leader);
        }
        ctx.leadership.last_update = ctx.mono();
        // If copying a log has just failed, waits before the next attempt: see `Wait::CopyRetry`.
        let pause = ctx.wait(Wait::CopyRetry);
        let failed = ctx.history.failed_copies;
        if failed.is_some_and(|copies| !copies.is_retry_due(term, pause, ctx.mono())) {
            return Election::Canvass(self);
        }
        ctx.keep_membership_of(leader);
        let log_term = ctx.log.terms.last();
        if log_term == term {
            // Our record of this term came from this leader, so the term tables agree.
            return follower::adopt(ctx, message);
        }
        let is_verified =
            ctx.leadership.verified == Some(VerifiedLeader { leader, term, log_term });
        // The leader answers a report of our last term with the next term in its log.
        if message.log_leadership_term_id == log_term && message.next_leadership_term_id.is_some() {
            let needs_comparison = ctx.config.rules.f1_compare_tables && log_term.0 >= 0;
            if is_verified || !needs_comparison {
                return finish(ctx, message, None);
            }
            match &mut self.comparison {
                Some(comparison) if comparison.is_with(leader, term, log_term) => {
                    comparison.answer = *message
                }
                _ => match TermComparison::new(ctx, message) {
                    Some(comparison) => self.comparison = Some(comparison),
                    None => return finish(ctx, message, None),
                },
            }
            return Election::Canvass(self);
        }
        match self.comparison.take() {
            Some(comparison) if comparison.is_with(leader, term, log_term) => {
                let (comparison, is_done) = comparison.on_answer(ctx, message);
                if is_done {
                    return finish(ctx, &comparison.answer, comparison.divergence);
                }
                self.comparison = Some(comparison);
            }
            _ if self.last_sent.is_none_or(|sent| sent < ctx.mono()) => {
                // Asks for the term after our last one, unless a canvass position was sent in this
                // duty cycle.
                let message = ctx.canvass_position();
                ctx.send(leader, message);
            }
            _ => {}
        }
        Election::Canvass(self)
    }

    /// Refuses a leader older than our last vote (V1). Forces an election if one is due (V2).
    fn refuse(self, ctx: &mut Context, leader: MemberId) -> Election {
        ctx.counters.promises_kept += 1;
        let (now, timeout) = (ctx.mono(), ctx.wait(Wait::ForcedElection));
        let is_needed = ctx.config.rules.v2_way_out && !ctx.hears_acceptable_leader();
        if !is_needed || !is_due(ctx.history.last_forced_election, timeout, now) {
            return Election::Canvass(self);
        }
        ctx.history.last_forced_election = Some(now);
        // Reports a log term above the leader's, so that the leader steps down.
        let raised = ctx.votes.promised().max(ctx.log.terms.last());
        ctx.send_probe(leader, raised);
        ctx.history.is_extended_canvass = false;
        // If the leader has another member list, this member only forces an election. As a
        // candidate it would propose its own list, and later candidates would need a majority of
        // that list too. But members with different lists do not vote for each other, so perhaps
        // no later candidate could win.
        ctx.choose_voters();
        let may_stand = ctx.may_be_candidate() && !ctx.stands_aside();
        if ctx.members.has_other_member_list(leader) || !may_stand {
            ballot::force_election(ctx);
            return Election::Canvass(self);
        }
        ballot::become_candidate(ctx)
    }
}

/// Stores this member's own log term and append position among the reports of the members.
fn update_own_log(ctx: &mut Context) {
    let (id, own, now) = (ctx.id(), ctx.own_log(), ctx.mono());
    ctx.members.on_log_report(id, own, now);
}

impl Run {
    /// The terms up to `high` that have the same base as `high`. `None` if `high` is above all
    /// records.
    fn ending_at(terms: &TermTable, high: LeadershipTermId) -> Option<Self> {
        let base = terms.base_of(high)?;
        let records = terms.records();
        let count_below = records.partition_point(|record| record.base < base);
        let below = count_below.checked_sub(1).and_then(|index| records.get(index));
        // A term without a record has the base of the next record, so it belongs to the run too.
        let low = match below {
            Some(below) => LeadershipTermId(below.term.0 + 1),
            None => records.first()?.term,
        };
        Some(Self { low, high, base, is_first: below.is_none() })
    }
}

impl TermComparison {
    fn new(ctx: &mut Context, answer: &NewLeadershipTerm) -> Option<Self> {
        let log_term = ctx.log.terms.last();
        let run = Run::ending_at(&ctx.log.terms, log_term)?;
        ctx.send_probe(answer.leader_member_id, log_term.previous());
        Some(Self {
            answer: *answer,
            log_term,
            run,
            probe: Probe::High,
            end_at_leader: answer.next_term_base_log_position.unwrap_or(Position(0)),
            divergence: None,
            last_sent: ctx.mono(),
        })
    }

    fn is_with(
        &self,
        leader: MemberId,
        term: LeadershipTermId,
        log_term: LeadershipTermId,
    ) -> bool {
        self.answer.leader_member_id == leader
            && self.answer.leadership_term_id == term
            && self.log_term == log_term
    }

    fn digest(&self, writer: &mut DigestWriter<'_>) {
        let Self { answer, log_term, run, probe, end_at_leader, divergence, last_sent: _ } = self;
        PeerMessage::NewLeadershipTerm(*answer).write_digest(writer);
        writer.term(*log_term);
        let Run { low, high, base, is_first } = run;
        writer.term(*low);
        writer.term(*high);
        writer.position(*base);
        writer.flag(*is_first);
        let (at, agreeing, differing) = match probe {
            Probe::High => (None, None, None),
            Probe::Low { at_high } => (Some(*at_high), None, None),
            Probe::Search { agreeing, differing } => (None, Some(*agreeing), Some(*differing)),
        };
        writer.maybe_position(at);
        writer.maybe_term(agreeing);
        writer.maybe_term(differing);
        writer.position(*end_at_leader);
        writer.maybe_term(divergence.map(|(term, _)| term));
        writer.maybe_position(divergence.map(|(_, base)| base));
    }

    fn probed_term(&self) -> LeadershipTermId {
        match self.probe {
            Probe::High => self.run.high,
            Probe::Low { .. } => self.run.low,
            Probe::Search { agreeing, differing } => {
                LeadershipTermId(agreeing.0 + (differing.0 - agreeing.0) / 2)
            }
        }
    }

    /// Handles the leader's answer to a probe. True when the comparison is done.
    fn on_answer(mut self, ctx: &mut Context, answer: &NewLeadershipTerm) -> (Self, bool) {
        let probed = self.probed_term();
        // The answer names the leader's next term after `probed.previous()`. If that is above
        // `probed`, the leader has no record of `probed`, which then has the base of the next term.
        let base = match (answer.next_leadership_term_id, answer.next_term_base_log_position) {
            (Some(next), Some(base))
                if answer.log_leadership_term_id == probed.previous() && next >= probed =>
            {
                base
            }
            _ => return (self, false),
        };
        if self.compare_base(&ctx.log, probed, base) {
            return (self, true);
        }
        self.last_sent = ctx.mono();
        let below = self.probed_term().previous();
        ctx.send_probe(answer.leader_member_id, below);
        (self, false)
    }

    /// Compares the leader's base of the term `probed` with ours. True when the comparison is done.
    fn compare_base(&mut self, log: &Log, probed: LeadershipTermId, base: Position) -> bool {
        let Run { low, high, base: own, .. } = self.run;
        match self.probe {
            Probe::High => {
                let own_end = log.terms.end_of(high).unwrap_or(log.recorded);
                if base == own && own < own_end && base < self.end_at_leader {
                    // Both logs have entries of this term from the same base on, so the logs are
                    // equal below that base. If one log has no entries of this term, equal bases
                    // do not prove that, and older terms are compared too.
                    return true;
                }
                if low < high {
                    self.probe = Probe::Low { at_high: base };
                    return false;
                }
                if base != own {
                    self.divergence = Some((high, base.min(own)));
                }
                self.next_run(log, base)
            }
            Probe::Low { at_high } => {
                if base != own {
                    self.divergence = Some((low, base.min(own)));
                } else if at_high != own {
                    return self.search(log, low, high);
                }
                self.next_run(log, base)
            }
            Probe::Search { agreeing, .. } if base != own => self.search(log, agreeing, probed),
            Probe::Search { differing, .. } => self.search(log, probed, differing),
        }
    }

    /// Continues the binary search between two terms: our base of `agreeing` equals the leader's,
    /// and that of `differing` does not. Returns true if the comparison is done.
    fn search(
        &mut self,
        log: &Log,
        agreeing: LeadershipTermId,
        differing: LeadershipTermId,
    ) -> bool {
        if differing.0 - agreeing.0 > 1 {
            self.probe = Probe::Search { agreeing, differing };
            return false;
        }
        // The leader's base of `agreeing` equals ours, and its base of `differing` is higher. So
        // our base is the smaller one.
        self.divergence = Some((differing, self.run.base));
        self.next_run(log, self.run.base)
    }

    /// Continues with the run below, or returns true if the comparison is done. It is done if there
    /// is no run below. It is also done if the present run begins in the committed part of our log,
    /// because the leader's log has that part too.
    fn next_run(&mut self, log: &Log, end_at_leader: Position) -> bool {
        let is_committed = log.committed().0 > 0 && self.run.base <= log.committed();
        if self.run.is_first || is_committed {
            return true;
        }
        let Some(run) = Run::ending_at(&log.terms, self.run.low.previous()) else { return true };
        self.run = run;
        self.probe = Probe::High;
        self.end_at_leader = end_at_leader;
        false
    }
}

/// Ends the comparison: truncates our log where the tables diverge, or follows the leader. Halts
/// this member if a committed part would be truncated (F5).
fn finish(
    ctx: &mut Context,
    answer: &NewLeadershipTerm,
    divergence: Option<(LeadershipTermId, Position)>,
) -> Election {
    // Where our last term ends in the leader's log.
    let end = answer.next_term_base_log_position.unwrap_or(answer.log_position);
    let position = divergence.map_or(end, |(_, base)| base).min(ctx.log.recorded);
    let drop_from = divergence.map(|(term, _)| term);
    if position < ctx.log.recorded {
        let committed = ctx.log.protected_position();
        if position < committed && ctx.config.rules.f5_never_cut_committed {
            ctx.halt(Halt::CommittedCut {
                leader: answer.leader_member_id,
                term: answer.leadership_term_id,
                position,
                committed,
            });
            return Election::Halted;
        }
        ctx.counters.truncations += 1;
        ctx.truncate(position);
        return Election::Truncation(Truncation { position, drop_from });
    }
    if let Some(term) = drop_from {
        ctx.drop_terms(term);
        return enter(ctx);
    }
    ctx.leadership.verified = Some(VerifiedLeader {
        leader: answer.leader_member_id,
        term: answer.leadership_term_id,
        log_term: ctx.log.terms.last(),
    });
    ctx.history.is_extended_canvass = false;
    follower::adopt(ctx, answer)
}
