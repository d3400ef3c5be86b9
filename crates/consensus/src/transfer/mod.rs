//! Transfer of leadership: the leader hands over to a follower without losing a message.
//!
//! ```text
//! Search --> Announce --> Pause --> Drain --> Election
//! ```
//!
//! The leader serves clients until [`Step::Pause`]. If it abandons the transfer later, it resumes
//! the clients. The successor is elected by the ordinary rules: see [`crate::context::succession`].
//! docs/internals/election.md describes the steps under "Transfer of leadership".

mod clients;
mod closing;
mod members;
mod survey;

use alloc::vec::Vec;

use wire::cluster::progress::Rank;
use wire::cluster::transfer::{HandOver, MemberTransfer, Readiness};
use wire::position::Position;
use wire::time::Nanos;

use crate::context::Context;
use crate::election::{self, Election};
use crate::fingerprints::Intent;
use crate::id::{LeadershipTermId, MemberId};
use crate::interface::action::{Outcome, PeerAction};
use crate::interface::election_state::ElectionState;
use crate::interface::transfer_error::TransferError;
use crate::state::control::ModuleState;
use clients::Clients;
use closing::Closing;
use survey::Survey;

pub(crate) use closing::CLOSING_TIMEOUT;

/// How long a leader waits for a follower that can take over. A member that is shutting down waits
/// equally long for the other members to form a quorum.
const SEARCH_TIMEOUT: Nanos = Nanos::from_secs(5);
/// How long the leader waits for clients to acknowledge the announcement. It serves them meanwhile.
const ANNOUNCE_TIMEOUT: Nanos = Nanos::from_millis(100);
/// How long the leader waits for clients to acknowledge the pause.
const PAUSE_TIMEOUT: Nanos = Nanos::from_millis(250);
/// How long the leader waits for the whole log to be applied here and by the successor.
const DRAIN_TIMEOUT: Nanos = Nanos::from_millis(500);
/// How long the leader waits for the other followers to apply the whole log. A follower that lacks
/// a part has to copy it from the new leader, and so joins later.
const OTHER_FOLLOWERS_TIMEOUT: Nanos = Nanos::from_millis(5);
/// How long the old leader waits for a new one before it reports a failure.
const ELECTION_TIMEOUT: Nanos = Nanos::from_secs(5);
/// Interval of ticks and readiness queries while clients wait.
const SHORT_INTERVAL: Nanos = Nanos::from_millis(1);
/// Interval of ticks and readiness queries while clients are served.
const INTERVAL: Nanos = Nanos::from_millis(5);
/// Maximum number of messages that wait for the agent. Further ones are dropped.
const OUTBOX_MAX: usize = 256;

/// This member's part in transfers of leadership, and its preparation for an orderly shutdown
/// ("closing").
#[derive(Clone, Debug, Default)]
pub(crate) struct Transfers {
    attempt: Option<Attempt>,
    closing: Option<Closing>,
    survey: Survey,
    pub(crate) clients: Clients,
    /// The result of the last attempt, until the agent takes it.
    pub(crate) result: Option<Result<MemberId, TransferError>>,
    /// How often this member has handed over its leadership.
    pub(crate) count: u64,
    /// The term in which this member handed over last, and when.
    last_hand_over: Option<(LeadershipTermId, Nanos)>,
    /// The successors that this member has named while closing. If it leads again, they have lost.
    tried: Vec<MemberId>,
    /// Up to where all services of this member have applied the log, as last reported.
    pub(crate) service_position: Position,
    /// When another member last sent a readiness query.
    queried_at: Option<Nanos>,
    /// When the last attempt to change the members has failed.
    change_ended_at: Option<Nanos>,
    outbox: Vec<(MemberId, MemberTransfer)>,
}

/// A transfer that this member has begun as the leader of `term`.
#[derive(Clone, Copy, Debug)]
struct Attempt {
    term: LeadershipTermId,
    /// The member that an operator has named; `None` if any follower may take over.
    requested: Option<MemberId>,
    /// When the search for a successor ends.
    deadline: Nanos,
    step: Step,
    step_began: Nanos,
    /// Whether the purpose is a change of [`members`]. No operator waits for such an attempt.
    changes_members: bool,
}

/// A step of a transfer. In each step after `Search`, the `MemberId` is the chosen successor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    /// Waits until a follower has caught up.
    Search,
    /// Finds out which clients acknowledge notices, so that the pause waits only for these.
    Announce(MemberId),
    /// Appends the last messages of clients, until the clients have acknowledged the pause.
    Pause(MemberId),
    /// Appends nothing. Waits until the log is committed, and applied here and by the successor.
    Drain(MemberId),
    /// Has stepped down, and waits until it follows a new leader.
    Election(MemberId),
}

impl Transfers {
    #[inline]
    fn step(&self) -> Option<Step> {
        self.attempt.map(|attempt| attempt.step)
    }

    /// Whether the leader has stopped reading the ingress.
    #[inline]
    pub(crate) fn blocks_ingress(&self) -> bool {
        matches!(self.step(), Some(Step::Drain(_)))
    }

    /// Whether the leader has stopped appending session events, timer events and service messages.
    #[inline]
    pub(crate) fn blocks_events(&self) -> bool {
        matches!(self.step(), Some(Step::Pause(_) | Step::Drain(_)))
    }

    /// Whether this member has begun a transfer that has no result yet.
    #[inline]
    pub(crate) const fn is_under_way(&self) -> bool {
        self.attempt.is_some()
    }

    #[inline(always)] // Each caller reads one field, in each duty cycle.
    pub(crate) fn status(&self, ctx: &Context) -> TransferStatus {
        let now = ctx.now.mono;
        let is_recent = |at| at + survey::SILENCE_TIMEOUT > now;
        let interval = if self.blocks_events() { SHORT_INTERVAL } else { INTERVAL };
        TransferStatus {
            is_under_way: self.is_under_way(),
            due: if self.is_active() { now + interval } else { Nanos::MAX },
            needs_service_position: self.is_active() || self.queried_at.is_some_and(is_recent),
            may_close: self.closing.is_some_and(|it| it.is_done || ctx.halt.is_some()),
        }
    }

    pub(crate) fn drain_messages(&mut self, mut send: impl FnMut(&PeerAction) -> Outcome) -> usize {
        let count = self.outbox.len();
        for (to, message) in self.outbox.drain(..) {
            send(&PeerAction::Transfer { to, message });
        }
        count
    }

    #[inline]
    fn is_active(&self) -> bool {
        self.attempt.is_some() || self.closing.is_some()
    }

    fn send(&mut self, to: MemberId, message: impl Into<MemberTransfer>) {
        if self.outbox.len() < OUTBOX_MAX {
            self.outbox.push((to, message.into()));
        }
    }

    /// Up to where the module and all services of this member have applied the log.
    fn applied_position(&self, ctx: &Context) -> Position {
        match ctx.config.service_count {
            0 => ctx.log.position,
            _ => ctx.log.position.min(self.service_position),
        }
    }

    /// Returns a follower that can take over; `None` if the leader has to wait for one. If the
    /// leader is shutting down, the other members must also be a quorum without it.
    fn find_successor(
        &self,
        ctx: &Context,
        attempt: &Attempt,
    ) -> Result<Option<MemberId>, TransferError> {
        let is_candidate = |id: &MemberId| {
            attempt.requested.map_or_else(|| !self.tried.contains(id), |it| it == *id)
        };
        let candidates = || ctx.members.others().filter(is_candidate);
        let is_late = attempt.deadline <= ctx.mono();
        if ctx.control.state == ModuleState::Snapshot || ctx.control.request.is_some() {
            return if is_late { Err(TransferError::SnapshotUnderWay) } else { Ok(None) };
        }
        if attempt.changes_members {
            return self.find_changing_successor(ctx, attempt);
        }
        if !candidates().any(|id| self.survey.may_become_ready(ctx, id)) {
            return Err(TransferError::NoAnswer);
        }
        let is_closing = self.closing.is_some();
        if is_closing && !self.survey.may_others_form_quorum(ctx) {
            return Err(TransferError::NoQuorum);
        }
        // A leader that is not shutting down counts towards the quorum, because it votes for its
        // successor and then becomes a follower.
        let needed = ctx.config.quorum() - usize::from(!is_closing);
        let has_quorum = self.survey.caught_up_count(ctx) >= needed;
        let is_ready = |&id: &MemberId| {
            has_quorum && self.survey.is_ready(ctx, id) && ctx.rank_of(id) < Rank::Stalled
        };
        match candidates().filter(is_ready).min_by_key(|&id| ctx.rank_of(id)) {
            None if is_late => Err(TransferError::Behind),
            successor => Ok(successor),
        }
    }

    /// Whether the whole log is committed, and applied by this leader and by `successor`.
    fn is_drained(&self, ctx: &Context, attempt: &Attempt, successor: MemberId) -> bool {
        let (end, waited) = (ctx.log.published, ctx.mono() - attempt.step_began);
        let has_log = |id| id == ctx.id() || self.survey.has_applied(id, end);
        let is_awaited = |id| !has_log(id) && self.survey.is_ready(ctx, id);
        ctx.log.committed() >= end
            && self.applied_position(ctx) >= end
            && has_log(successor)
            && (!attempt.changes_members || ctx.joiners().all(has_log))
            && ctx.fingerprints.allows(Intent::HandOver, end, ctx.mono())
            && (waited >= OTHER_FOLLOWERS_TIMEOUT || !ctx.members.others().any(is_awaited))
    }

    /// Returns the next step of the transfer, or the present step if the leader has to wait.
    fn next_step(&mut self, ctx: &Context, attempt: &Attempt) -> Result<Step, TransferError> {
        check_state(ctx, attempt)?;
        let waited = ctx.mono() - attempt.step_began;
        // An operator's request, such as a snapshot, goes first.
        let is_busy = ctx.control.state != ModuleState::Active || ctx.control.request.is_some();
        Ok(match attempt.step {
            Step::Search => self.find_successor(ctx, attempt)?.map_or(Step::Search, Step::Announce),
            _ if is_busy => Step::Search,
            Step::Announce(_) if self.clients.have_acknowledged() || waited >= ANNOUNCE_TIMEOUT => {
                // The successor may have fallen behind since the search.
                self.find_successor(ctx, attempt)?.map_or(Step::Search, Step::Pause)
            }
            Step::Pause(to) if self.clients.have_paused(ctx.log.published, waited) => {
                Step::Drain(to)
            }
            Step::Pause(to) if waited >= PAUSE_TIMEOUT => Step::Drain(to),
            // Only tests hand over without draining the log.
            Step::Drain(to) if !ctx.config.rules.drain_before_hand_over => Step::Election(to),
            Step::Drain(to) if self.is_drained(ctx, attempt, to) => Step::Election(to),
            Step::Drain(_) if waited >= DRAIN_TIMEOUT => return Err(TransferError::NotDrained),
            step => step,
        })
    }

    /// Sends a readiness query to the other members, if one is due.
    fn query_members(&mut self, ctx: &Context) {
        // After a hand-over, reports from the old term must not count.
        let after_hand_over = self.last_hand_over.and_then(|(term, _)| term.next());
        let term =
            after_hand_over.map_or(ctx.leadership.term, |next| next.max(ctx.leadership.term));
        let query = if self.blocks_ingress() {
            self.survey.query_log_end(ctx, term)
        } else {
            self.survey.query_recent_commit(ctx, term)
        };
        if let Some(query) = query {
            ctx.members.receivers().for_each(|to| self.send(to, query));
        }
    }
}

/// Fails if the state of the cluster allows no transfer, and waiting would not change that.
fn check_state(ctx: &Context, attempt: &Attempt) -> Result<(), TransferError> {
    if ctx.members.len() == 1 && !attempt.changes_members {
        Err(TransferError::OnlyMember)
    } else if ctx.config.appointed_leader.is_some() {
        Err(TransferError::AppointedLeader)
    } else if ctx.control.termination.is_some() {
        Err(TransferError::Terminating)
    } else if ctx.control.state == ModuleState::Suspended {
        Err(TransferError::Suspended)
    } else {
        Ok(())
    }
}

impl Transfers {
    /// Begins to hand over the leadership: to the member `to`, or to any follower that has caught
    /// up. If a transfer is under way already, it continues, and its result answers this request
    /// too.
    pub(crate) fn request(&mut self, ctx: &Context, election: &Election, to: Option<MemberId>) {
        if let Some(attempt) = &self.attempt {
            self.result = attempt.changes_members.then_some(Err(TransferError::Behind));
            return;
        }
        self.result = match to {
            _ if !election.leads() => Some(Err(TransferError::NotLeader)),
            Some(id) if id == ctx.id() => Some(Ok(id)),
            Some(id) if !ctx.members.contains(id) => Some(Err(TransferError::UnknownMember)),
            _ => return self.begin_attempt(ctx, to, ctx.mono() + SEARCH_TIMEOUT),
        };
    }

    /// Handles a message of another member. Counts it as refused if its sender id is not that of
    /// another member.
    pub(crate) fn on_message(
        &mut self,
        ctx: &mut Context,
        election: &mut Election,
        message: &MemberTransfer,
    ) {
        let is_other = |id| ctx.members.is_peer(MemberId(id));
        match *message {
            _ if ctx.halt.is_some() => {}
            MemberTransfer::ReadinessQuery(query) if is_other(query.member_id) => {
                let term = LeadershipTermId(query.leadership_term_id);
                let readiness = self.readiness(ctx, election, term, Position(query.log_position));
                let report = survey::answer(&query, ctx.id(), readiness);
                self.queried_at = Some(ctx.mono());
                self.send(MemberId(query.member_id), report);
            }
            MemberTransfer::ReadinessReport(report) if is_other(report.member_id) => {
                self.survey.on_report(&report, ctx.mono());
            }
            MemberTransfer::HandOver(message) if is_other(message.leader_member_id) => {
                Self::on_hand_over(ctx, election, &message);
            }
            _ => ctx.counters.refused += 1,
        }
    }

    /// Whether this member has completed the election of `term` or a later term, and has applied
    /// the log up to `position`.
    fn readiness(
        &self,
        ctx: &Context,
        election: &Election,
        term: LeadershipTermId,
        position: Position,
    ) -> Readiness {
        let is_ready = election.state() == ElectionState::Closed
            && ctx.leadership.term >= term
            && ctx.control.is_running()
            && !ctx.is_non_voting()
            && self.applied_position(ctx) >= position;
        if self.closing.is_some() {
            Readiness::Closing
        } else if is_ready {
            Readiness::Ready
        } else {
            Readiness::Behind
        }
    }

    fn begin_attempt(&mut self, ctx: &Context, requested: Option<MemberId>, deadline: Nanos) {
        let (term, step_began) = (ctx.leadership.term, ctx.mono());
        self.survey = Survey::new(step_began);
        let (step, changes_members) = (Step::Search, false);
        self.attempt =
            Some(Attempt { term, requested, deadline, step, step_began, changes_members });
    }

    /// Advances the transfer and the preparation for a shutdown, if they are under way.
    pub(crate) fn advance(&mut self, ctx: &mut Context, election: &mut Election) {
        if ctx.wanted.is_some() {
            self.begin_change_if_due(ctx, election);
        }
        if !self.is_active() {
            return;
        }
        if let Some(attempt) = self.attempt
            && let Some(result) = self.advance_attempt(ctx, election, attempt)
        {
            self.clients.resume();
            self.attempt = None;
            if attempt.changes_members {
                self.end_change(ctx);
            } else {
                self.result = Some(result);
            }
        }
        self.advance_closing(ctx, election);
        if self.is_active() && ctx.halt.is_none() {
            self.query_members(ctx);
        }
    }

    /// Returns the result once the attempt has ended.
    fn advance_attempt(
        &mut self,
        ctx: &mut Context,
        election: &mut Election,
        attempt: Attempt,
    ) -> Option<Result<MemberId, TransferError>> {
        if matches!(attempt.step, Step::Election(_)) {
            return Self::election_result(ctx, election, &attempt);
        }
        if !election.leads() || ctx.leadership.term != attempt.term {
            // The next leader announces itself to the clients, which ends their pause.
            self.clients.forget();
            return Some(Err(TransferError::LeadershipLost));
        }
        match self.next_step(ctx, &attempt) {
            Ok(step) if step == attempt.step => {}
            Ok(step) => self.enter_step(ctx, election, attempt, step),
            Err(error) => return Some(Err(error)),
        }
        None
    }

    fn enter_step(
        &mut self,
        ctx: &mut Context,
        election: &mut Election,
        attempt: Attempt,
        step: Step,
    ) {
        self.attempt = Some(Attempt { step, step_began: ctx.mono(), ..attempt });
        match step {
            Step::Search => self.clients.resume(),
            Step::Announce(_) => self.clients.announce(&ctx.state.sessions),
            Step::Pause(_) => self.clients.pause(&ctx.state.sessions),
            Step::Drain(_) => {}
            Step::Election(successor) => self.hand_over(ctx, election, successor),
        }
    }

    /// Sends the id of the successor to all other members, and steps down.
    fn hand_over(&mut self, ctx: &mut Context, election: &mut Election, successor: MemberId) {
        let term = ctx.leadership.term;
        let message = HandOver {
            leadership_term_id: term.0,
            leader_member_id: ctx.id().0,
            successor_member_id: successor.0,
        };
        ctx.members.receivers().for_each(|to| self.send(to, message));
        self.count += u64::from(successor != ctx.id());
        self.tried.extend(self.closing.map(|_| successor));
        self.last_hand_over = Some((term, ctx.mono()));
        self.survey = Survey::new(ctx.mono());
        self.clients.forget();
        ctx.expect_successor(successor, term, successor == ctx.id());
        *election = election::restart(ctx);
    }

    /// Stops following the leader that has stepped down, and lets its successor become candidate
    /// first.
    fn on_hand_over(ctx: &mut Context, election: &mut Election, message: &HandOver) {
        let term = LeadershipTermId(message.leadership_term_id);
        let successor = MemberId(message.successor_member_id);
        let is_current = term >= ctx.leadership.term && ctx.control.termination.is_none();
        if !is_current || !ctx.members.contains(successor) || !ctx.is_plausible(term) {
            return;
        }
        // Only the leader knows whether a new member has caught up. A member can always leave.
        let changes_members = ctx.joiners().next().is_none();
        ctx.expect_successor(successor, term, changes_members);
        let is_own_leader = ctx.leadership.leader == Some(MemberId(message.leader_member_id));
        if is_own_leader && matches!(election, Election::Follower(_)) {
            *election = election::restart(ctx);
        }
    }

    /// The result of the election after the hand-over; `None` until this member and the new leader
    /// have completed that election. A follower completes it first. The leader completes it by
    /// appending the first entry of its term, and accepts requests only from then on.
    fn election_result(
        ctx: &Context,
        election: &Election,
        attempt: &Attempt,
    ) -> Option<Result<MemberId, TransferError>> {
        let base = ctx.log.terms.base_of(ctx.leadership.term);
        if attempt.changes_members && ctx.is_retired() {
            return Some(Ok(ctx.id()));
        }
        let is_election_complete = election.state() == ElectionState::Closed
            && base.is_some_and(|base| ctx.log.committed() > base);
        let Some(leader) = ctx.leadership.leader.filter(|_| is_election_complete) else {
            let is_late = attempt.step_began + ELECTION_TIMEOUT <= ctx.mono();
            return is_late.then_some(Err(TransferError::NoNewLeader));
        };
        let is_wanted = leader != ctx.id() && attempt.requested.is_none_or(|id| id == leader);
        Some(if is_wanted { Ok(leader) } else { Err(TransferError::OtherLeader) })
    }
}

/// A result of [`crate::Status::transfer`].
#[derive(Clone, Copy, Debug)]
pub struct TransferStatus {
    /// Whether this member has begun a transfer that has no result yet.
    pub is_under_way: bool,
    /// When a transfer, or the preparation for a shutdown, needs the next tick; `Nanos::MAX` if
    /// neither is under way.
    pub due: Nanos,
    /// Whether the agent has to pass in [`crate::Input::ServicePosition`] in this duty cycle.
    pub needs_service_position: bool,
    /// Whether the preparation for a shutdown is over: the cluster no longer needs this member, or
    /// further waiting would not help.
    pub may_close: bool,
}
