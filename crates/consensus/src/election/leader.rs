//! The election states LEADER_LOG_REPLICATION to LEADER_READY, and the leader's work after the
//! election (`Step::Leading`).
//!
//! A new leader records its term before it announces the term or creates the log's publication
//! (rule L1 in docs/internals/election.md). It counts only followers that have recorded this term.
//! It commits nothing before a quorum has recorded the log up to the base of the term, the log
//! position at which the term begins (L2). It accepts messages once it forms a quorum with
//! followers that are ready (L3). A higher term, or the loss of the quorum, ends its leadership
//! (L4).

use alloc::collections::BTreeMap;

use wire::position::Position;
use wire::time::Nanos;

use super::replay::{Replay, ReplayProgress};
use super::{Election, canvass, restart};
use crate::context::Context;
use crate::context::digest::DigestWriter;
use crate::context::waits::{Pace, Wait, is_due, is_heartbeat_due};
use crate::id::{LeadershipTermId, MemberId};
use crate::interface::action::{ArchiveAction, ServiceAction};
use crate::interface::election_state::ElectionState;
use crate::interface::input::{ArchiveInput, Input};
use crate::interface::message::{
    AppendPosition, CanvassPosition, CatchupPosition, CommitPosition, NewLeadershipTerm,
    PeerMessage, StopCatchup,
};
use crate::state::control::{ModuleState, Toggle};

#[derive(Clone, Debug)]
enum Step {
    /// LEADER_LOG_REPLICATION: waits for the log's publication and for a quorum. Each member of the
    /// quorum must have recorded both the term and the log up to the base of the term.
    Replication,
    /// LEADER_REPLAY: replays this member's recording up to the base.
    Replay(Replay),
    /// LEADER_INIT: waits until the archive records the log's publication.
    Recording,
    /// LEADER_INIT: waits until all services have joined the log.
    Joining {
        /// Whether the services were asked to join.
        is_sent: bool,
    },
    /// LEADER_READY: waits until a quorum is ready and the `NewLeadershipTerm` event is in the log.
    Ready,
    Leading,
}

/// The phase of a member that won a term.
#[derive(Clone, Debug)]
pub(crate) struct Leader {
    /// Log position at which the term begins.
    pub(crate) base: Position,
    /// Whether all sessions close: in a node's first election, unless its import refers to them.
    pub(crate) is_startup: bool,
    /// The last term that this member had recorded before it won.
    previous: LeadershipTermId,
    /// Whether announcements to all members name this leader's term as the last one in its log.
    /// Before LEADER_READY they name `previous` instead, and this leader's term as the next one.
    announces_own_term: bool,
    /// The record of the term is on disk, so this member counts towards the quorum.
    is_durable: bool,
    /// Up to where a quorum has recorded the log, according to the last reports.
    quorum_position: Position,
    last_term_sent: Option<Nanos>,
    last_commit_sent: Option<Nanos>,
    /// The commit position when the quorum position last fell below it. The counter `quorum_fell`
    /// counts only one fall for each commit position.
    quorum_fell_at: Option<Position>,
    /// When an entry of the term was first committed. This leader's membership (set of voting
    /// members) has then replaced all earlier ones: see [`crate::membership`].
    pub(crate) settled_at: Option<Nanos>,
    /// When this leader completed its election. Until then, this is the time at which it won the
    /// ballot.
    completed_at: Nanos,
    /// The progress of each follower in its last catch-up.
    paces: BTreeMap<MemberId, Pace>,
    step: Step,
}

/// Begins the term that this member has won: records the term, then creates the log's publication
/// (L1).
pub(crate) fn win(ctx: &mut Context) -> Election {
    let (term, base, previous) = (ctx.votes.candidate(), ctx.log.recorded, ctx.log.terms.last());
    let (id, now) = (ctx.id(), ctx.mono());
    ctx.leadership.lead(id, term);
    ctx.history.is_extended_canvass = false;
    ctx.members.begin_leadership(now);
    if ctx.config.rules.l1_record_term_on_entry && !ctx.record_term(term, base) {
        return Election::Halted;
    }
    ctx.log.published = base;
    ctx.log.session_id = None;
    ctx.out.archive(ArchiveAction::CreatePublication { position: base });
    Election::Leader(Leader {
        base,
        is_startup: ctx.history.is_node_start && !ctx.fingerprints.has_imported(),
        previous,
        announces_own_term: false,
        is_durable: false,
        quorum_position: Position(0),
        last_term_sent: None,
        last_commit_sent: None,
        quorum_fell_at: None,
        settled_at: None,
        completed_at: now,
        paces: BTreeMap::new(),
        step: Step::Replication,
    })
}

impl Leader {
    #[inline]
    pub(crate) fn state(&self) -> ElectionState {
        match self.step {
            Step::Replication => ElectionState::LeaderLogReplication,
            Step::Replay(_) => ElectionState::LeaderReplay,
            Step::Recording | Step::Joining { .. } => ElectionState::LeaderInit,
            Step::Ready => ElectionState::LeaderReady,
            Step::Leading => ElectionState::Closed,
        }
    }

    /// Adds this phase to the digest of the core's state ([`crate::context::digest`]):
    /// first the number 7, which identifies the phase, then the data of the phase.
    ///
    /// Quorum positions that have the same effect give the same digest:
    ///
    /// - After the election, all positions from the base to the commit position have the same
    ///   effect.
    /// - With the default rules and without the model check's option `--fine`, all positions below
    ///   the base have the same effect.
    pub(crate) fn digest(&self, ctx: &Context, writer: &mut DigestWriter<'_>) {
        let Self {
            base,
            is_startup: _,
            previous,
            announces_own_term: announces_own,
            is_durable,
            quorum_position,
            last_term_sent: _,
            last_commit_sent: _,
            quorum_fell_at: _,
            settled_at: _,
            completed_at: _,
            paces: _,
            step,
        } = self;
        writer.word(7);
        writer.position(*base);
        writer.maybe_term((!announces_own).then_some(*previous));
        writer.flag(*is_durable);
        // Positions below the base differ in their effect in two cases: when the model check runs
        // one event per step (docs/internals/model-check.md), and in tests that switch off rules.
        let with_low_positions = writer.with_fine_steps
            || ctx.config.rules != crate::interface::config::Rules::default();
        let floor = if self.is_election_complete() { ctx.log.committed() } else { Position(0) };
        let is_written = with_low_positions || *quorum_position >= *base;
        writer.maybe_position(is_written.then_some(floor.max(*quorum_position)));
        match step {
            Step::Replication => writer.word(0),
            Step::Replay(replay) => replay.digest(writer),
            Step::Recording => writer.word(2),
            Step::Joining { is_sent } => writer.word(3 + i64::from(*is_sent)),
            Step::Ready => writer.word(5),
            Step::Leading => writer.word(6),
        }
    }

    #[inline]
    pub(crate) fn is_election_complete(&self) -> bool {
        matches!(self.step, Step::Leading)
    }

    /// Whether a quorum has recorded this leader's term, and the log before it.
    pub(crate) fn has_replicated_base(&self) -> bool {
        !matches!(self.step, Step::Replication) || self.quorum_position >= self.base
    }

    /// Whether the next step of the election needs the followers.
    pub(crate) fn awaits_followers(&self) -> bool {
        matches!(self.step, Step::Replication | Step::Ready)
    }

    /// Whether the next step of the election needs this member's archive.
    pub(crate) fn awaits_recording(&self) -> bool {
        matches!(self.step, Step::Recording)
    }

    /// How far this member may read the log: up to the base of its term while it replays its
    /// recording. Otherwise `None`, because a leader does not read what it appends.
    #[inline]
    pub(crate) fn read_limit(&self) -> Option<Position> {
        match &self.step {
            Step::Replay(replay) if replay.is_reading() => Some(self.base),
            _ => None,
        }
    }

    /// Whether the `NewLeadershipTerm` event is to be appended now, because a quorum is ready.
    pub(crate) fn is_term_event_due(&self, ctx: &Context) -> bool {
        let timeout = ctx.wait(Wait::Heartbeat);
        matches!(self.step, Step::Ready)
            && ctx.members.has_ready_quorum(self.base, ctx.mono(), timeout, ctx.config.quorum())
    }

    /// Called when the `NewLeadershipTerm` event was appended. This completes the election.
    pub(crate) fn complete(&mut self, ctx: &mut Context) {
        self.step = Step::Leading;
        let now = ctx.mono();
        self.completed_at = now;
        if ctx.control.state == ModuleState::Active {
            ctx.control.toggle = Toggle::Neutral;
        } else if ctx.control.state == ModuleState::Suspended {
            // The toggle keeps this value until an operator resumes the cluster.
            ctx.control.toggle = Toggle::Suspend;
        }
        let info = ctx.leadership.cluster_info(&ctx.config);
        ctx.state.sessions.begin_leadership(self.is_startup, info, now);
        ctx.state.sessions.expect_clients_by(now + ctx.wait(Wait::ClientsReached));
        ctx.history.is_node_start = false;
        ctx.leadership.last_update = now;
    }

    #[inline(always)] // It has one caller, and a call would copy the phase in and out.
    pub(crate) fn handle(mut self, ctx: &mut Context, input: &Input<'_>) -> Election {
        match input {
            Input::Peer(message) => {
                if self.is_deposed_by(ctx, message) {
                    return restart(ctx);
                }
                self.on_peer(ctx, message);
            }
            Input::Archive(ArchiveInput::PublicationReady { session_id }) => {
                ctx.log.session_id = Some(*session_id);
            }
            Input::Archive(ArchiveInput::RecordingStarted { recording_id, position })
                if matches!(self.step, Step::Recording) =>
            {
                if *position != self.base {
                    return restart(ctx);
                }
                ctx.log.recording_id = *recording_id;
                self.step = Step::Joining { is_sent: false };
            }
            Input::Archive(ArchiveInput::RecordingStopped { .. } | ArchiveInput::Failed)
                if ctx.control.state != ModuleState::Terminating =>
            {
                if !self.is_election_complete() {
                    ctx.on_log_failure();
                }
                return restart(ctx);
            }
            _ => {
                if let Step::Replay(replay) = &mut self.step
                    && replay.handle(ctx, input) == ReplayProgress::Failed
                {
                    return restart(ctx);
                }
            }
        }
        Election::Leader(self)
    }

    /// Whether a message names a higher term, which ends this leadership (L4). A leader that is
    /// terminating ignores higher terms.
    fn is_deposed_by(&self, ctx: &mut Context, message: &PeerMessage) -> bool {
        let term = match message {
            PeerMessage::RequestVote(m) => m.candidate_term_id,
            PeerMessage::NewLeadershipTerm(m) => m.leadership_term_id,
            PeerMessage::CommitPosition(m) => m.leadership_term_id,
            PeerMessage::CanvassPosition(m) => m.log_leadership_term_id,
            _ => return false,
        };
        ctx.config.rules.l4_step_down
            && term > ctx.leadership.term
            && ctx.control.state != ModuleState::Terminating
            && ctx.is_plausible(term)
    }

    fn on_peer(&mut self, ctx: &mut Context, message: &PeerMessage) {
        match message {
            PeerMessage::CanvassPosition(m) => self.on_canvass(ctx, m),
            PeerMessage::AppendPosition(m) => self.on_append_position(ctx, m),
            PeerMessage::CatchupPosition(m) => on_catchup(ctx, m),
            PeerMessage::NewLeadershipTerm(m) => {
                canvass::answer_if_older_leader(ctx, m.leader_member_id, m.leadership_term_id);
            }
            PeerMessage::CommitPosition(m) => {
                canvass::answer_if_older_leader(ctx, m.leader_member_id, m.leadership_term_id);
            }
            PeerMessage::TerminationAck(m) if m.leadership_term_id == ctx.leadership.term => {
                if let Some(member) = ctx.members.get_mut(m.member_id) {
                    member.terminated = true;
                }
            }
            _ => {}
        }
    }

    /// Handles the canvass position of a member. The reported position counts only if the member's
    /// last term record is of this leader's term (L2). The answer names the term that follows the
    /// member's last term in this leader's log.
    fn on_canvass(&mut self, ctx: &mut Context, report: &CanvassPosition) {
        let (now, id) = (ctx.mono(), report.follower_member_id);
        let (term, rules) = (ctx.leadership.term, ctx.config.rules);
        let log = (report.log_leadership_term_id, report.log_position);
        if report.log_position.0 < 0 {
            // A negative position is not a report of a log. A member that joins from a snapshot
            // sends such a position to ask where a term begins.
            return self.send_term(ctx, Some(id), report.log_leadership_term_id.min(term));
        }
        if ctx.is_newcomer(id) {
            // The member has started with an empty cluster directory, as after the loss of a disk.
            // It does not count towards any quorum until the next election.
            if let Some(member) = ctx.members.get_mut(id) {
                member.newcomer_at = Some(now);
            }
            return self.send_term(ctx, Some(id), report.log_leadership_term_id.min(term));
        }
        ctx.members.on_log_report(id, log, now);
        let is_of_term = report.log_leadership_term_id == term;
        let Some(member) = ctx.members.get_mut(id) else { return };
        if is_of_term || !rules.l2_count_own_term_only {
            member.acknowledged = Some(report.log_position);
        }
        if is_of_term || !rules.l3_readiness_of_recorded_term {
            member.ready_position = Some(report.log_position);
        }
        // A member in a canvass has closed its subscription to the log, so its catch-up is stopped.
        if member.catchup.take().is_some() {
            ctx.out.archive(ArchiveAction::StopCatchup { member: id });
        }
        if report.log_leadership_term_id <= term {
            self.send_term(ctx, Some(id), report.log_leadership_term_id);
        }
    }

    fn on_append_position(&mut self, ctx: &mut Context, report: &AppendPosition) {
        if report.leadership_term_id != ctx.leadership.term || report.log_position.0 < 0 {
            return;
        }
        let (now, published) = (ctx.mono(), ctx.log.published);
        let Some(member) = ctx.members.get_mut(report.follower_member_id) else { return };
        // The heartbeat timeout grows with the pauses between the reports of a follower.
        if let Some(last) = member.acknowledged_at.filter(|_| self.is_election_complete()) {
            ctx.waits.pauses.on_heartbeat(now - last, now);
        }
        member.acknowledged = Some(report.log_position);
        member.ready_position = Some(report.log_position);
        member.last_report_at = Some(now);
        member.acknowledged_at = Some(now);
        if member.catchup.is_none() && !report.is_catchup {
            return;
        }
        // The live log can retransmit only a small gap, so the catch-up must not stop too early. A
        // follower joins the live log when it is at most `live_add_window` bytes behind. A follower
        // that is only half as far behind has had time to join.
        let is_near = published.0 - report.log_position.0 <= ctx.config.live_add_window() / 2;
        let pace = self.paces.entry(report.follower_member_id).or_default();
        let has_kept_up = pace.has_kept_up(report.log_position, published, now) && is_near;
        // Stops the catch-up if the follower has caught up. If `StopCatchup` is lost, the
        // follower's next reports still have the catch-up flag, and the leader sends `StopCatchup`
        // again.
        if report.log_position >= published || has_kept_up {
            if member.catchup.take().is_some() {
                ctx.out.archive(ArchiveAction::StopCatchup { member: report.follower_member_id });
            }
            let message = StopCatchup {
                leadership_term_id: report.leadership_term_id,
                follower_member_id: report.follower_member_id,
            };
            ctx.send(report.follower_member_id, PeerMessage::StopCatchup(message));
        }
    }

    #[inline(always)] // It has one caller, and a call would copy the phase in and out.
    pub(crate) fn advance(mut self, ctx: &mut Context) -> Election {
        let (now, timeout) = (ctx.mono(), ctx.wait(Wait::Heartbeat));
        self.is_durable |= ctx.out.is_persisted();
        self.update_quorum(ctx);
        self.send_heartbeats(ctx);
        let has_quorum = ctx.members.has_active_quorum(now, timeout, ctx.config.quorum());
        let is_terminating = ctx.control.state == ModuleState::Terminating;
        if !has_quorum && !is_terminating && ctx.config.rules.l4_step_down {
            return restart(ctx);
        }
        if self.should_admit_newcomer(ctx) {
            return restart(ctx);
        }
        match &mut self.step {
            // A member whose state differs only hands its log to the others, and then gives way.
            Step::Replication if ctx.progress.state_differs() => {}
            Step::Replication => {
                if self.quorum_position >= self.base && ctx.log.session_id.is_some() {
                    self.step = self.after_replication(ctx);
                }
            }
            Step::Replay(replay) => match replay.advance(ctx) {
                ReplayProgress::Running => {}
                ReplayProgress::Failed => return restart(ctx),
                ReplayProgress::Done => self.step = start_recording(ctx),
            },
            Step::Joining { is_sent: false } => {
                if ctx.state.services.is_idle() {
                    self.step = Step::Joining { is_sent: true };
                    ctx.join_log(ServiceAction::JoinLog {
                        from: self.base,
                        to: None,
                        session_id: ctx.log.session_id.unwrap_or(0),
                        is_startup: self.is_startup,
                        is_leader: true,
                    });
                }
            }
            Step::Joining { is_sent: true } if ctx.state.services.is_joined() => {
                // The term is already recorded, unless a test has switched off L1.
                let (term, base) = (ctx.leadership.term, self.base);
                if !ctx.record_term(term, base) {
                    return Election::Halted;
                }
                self.announces_own_term = true;
                self.step = Step::Ready;
            }
            // Sessions expire only while the module is ACTIVE. In other states it does not read
            // session messages, nor the keep-alives that follow them in the same stream.
            Step::Leading if ctx.control.state == ModuleState::Active => {
                ctx.state.sessions.expire(now)
            }
            Step::Leading | Step::Recording | Step::Joining { .. } | Step::Ready => {}
        }
        Election::Leader(self)
    }

    /// Whether to begin an election, so that a member that has started with an empty cluster
    /// directory can take part. A leader that has just completed its election first gives the
    /// followers time to report. One that still waits for them has no service to interrupt.
    fn should_admit_newcomer(&self, ctx: &Context) -> bool {
        let has_waited = || self.completed_at + ctx.wait(Wait::Heartbeat) <= ctx.mono();
        (self.is_election_complete() && has_waited() || matches!(self.step, Step::Ready))
            && ctx.control.is_settled()
            && ctx.can_admit_newcomer()
    }

    fn after_replication(&self, ctx: &mut Context) -> Step {
        if ctx.log.position < self.base {
            Step::Replay(Replay::new(self.base))
        } else {
            start_recording(ctx)
        }
    }

    /// Updates the position that a quorum has recorded in this leader's term (L2). Commits the log
    /// up to there, as far as this member has applied it.
    fn update_quorum(&mut self, ctx: &mut Context) {
        let rules = ctx.config.rules;
        let recorded =
            if rules.commit_within_recorded { ctx.log.recorded } else { ctx.log.published };
        let own = self.is_durable.then_some(recorded);
        let timeout = ctx.wait(Wait::Heartbeat);
        let reported = ctx.members.quorum_position(own, ctx.now.mono, timeout, ctx.config.quorum());
        // A quorum of followers may have recorded more than this leader (L5).
        let limit = own.map_or(Position(0), |own| own.max(ctx.log.commit_limit()));
        self.quorum_position = reported.min(limit);
        if self.quorum_position >= self.base || !rules.l2_count_own_term_only {
            let committed = self.quorum_position.min(ctx.log.position);
            if committed < ctx.log.committed() && self.quorum_fell_at != Some(ctx.log.committed()) {
                self.quorum_fell_at = Some(ctx.log.committed());
                ctx.counters.quorum_fell += u64::from(self.is_election_complete());
            }
            ctx.commit(committed);
            let is_committed = ctx.log.committed() > self.base || !rules.settle_by_commit;
            if self.settled_at.is_none() && is_committed {
                self.settled_at = Some(ctx.mono());
                ctx.settle_membership(ctx.id());
            }
        }
    }

    /// Sends heartbeats: always the commit position, and during the election the term as well.
    fn send_heartbeats(&mut self, ctx: &mut Context) {
        let (now, interval) = (ctx.mono(), ctx.wait(Wait::HeartbeatInterval));
        let is_complete = self.is_election_complete();
        if !is_complete
            && is_due(self.last_term_sent, interval, now)
            && ctx.log.session_id.is_some()
        {
            self.last_term_sent = Some(now);
            let log_term =
                if self.announces_own_term { ctx.leadership.term } else { self.previous };
            self.send_term(ctx, None, log_term);
        }
        let position = self.announced_commit(ctx);
        let has_risen = position > ctx.leadership.commit_position && self.commit_due(ctx) <= now;
        if has_risen || is_heartbeat_due(self.last_commit_sent, interval, now) {
            self.last_commit_sent = Some(now);
            (ctx.leadership.commit_position, ctx.leadership.is_commit_awaited) = (position, false);
            let message = CommitPosition {
                leadership_term_id: ctx.leadership.term,
                log_position: position,
                leader_member_id: ctx.id(),
            };
            ctx.send_all(&PeerMessage::CommitPosition(message));
        }
    }

    /// When the next heartbeat or commit position is due; `None` until the election is complete.
    pub(crate) fn tick_due(&self, ctx: &Context) -> Option<Nanos> {
        let interval = ctx.wait(Wait::HeartbeatInterval);
        let heartbeat = self.last_commit_sent.map_or_else(|| ctx.mono(), |last| last + interval);
        self.is_election_complete().then(|| heartbeat.min(self.commit_due(ctx)))
    }

    /// When the next commit position is sent to the followers; `Nanos::MAX` if the newest one was
    /// sent.
    pub(crate) fn commit_due(&self, ctx: &Context) -> Nanos {
        let position = self.announced_commit(ctx);
        match self.last_commit_sent.zip(ctx.leadership.commit_interval(position)) {
            _ if position <= ctx.leadership.commit_position => Nanos::MAX,
            Some((last, interval)) if self.is_election_complete() => last + ctx.wait(interval),
            _ => ctx.mono(),
        }
    }

    /// The commit position for the followers. Once the election is complete, the position never
    /// falls. During the election it is the quorum position, which may fall.
    fn announced_commit(&self, ctx: &Context) -> Position {
        if self.is_election_complete() {
            self.quorum_position.max(ctx.log.committed())
        } else {
            self.quorum_position
        }
    }

    /// Announces this leader's term to one member, or to all if `to` is `None`. The message also
    /// names the next term after `log_term` in this leader's log. So a receiver whose last term is
    /// `log_term` learns what it lacks.
    fn send_term(&self, ctx: &mut Context, to: Option<MemberId>, log_term: LeadershipTermId) {
        let Some(log_session_id) = ctx.log.session_id else { return };
        let mut above = ctx.log.terms.records().iter().filter(|record| record.term > log_term);
        // If several terms begin at the same position, all but the last of them are empty. The
        // message then names the last one.
        let next_record = above.next().map(|&first| {
            above.take_while(|record| record.base == first.base).last().copied().unwrap_or(first)
        });
        let next = match next_record {
            Some(record) => Some((record.term, record.base, ctx.log.terms.end_of(record.term))),
            None if log_term < ctx.leadership.term => Some((ctx.leadership.term, self.base, None)),
            None => None,
        };
        let message = PeerMessage::NewLeadershipTerm(NewLeadershipTerm {
            log_leadership_term_id: log_term,
            next_leadership_term_id: next.map(|(term, ..)| term),
            next_term_base_log_position: next.map(|(_, base, _)| base),
            next_log_position: next.and_then(|(.., end)| end),
            leadership_term_id: ctx.leadership.term,
            term_base_log_position: self.base,
            log_position: ctx.log.published,
            leader_recording_id: ctx.log.recording_id,
            timestamp: ctx.log_time(),
            leader_member_id: ctx.id(),
            log_session_id,
            is_startup: self.is_startup,
            commit_position: Some(self.announced_commit(ctx)),
        });
        match to {
            Some(to) => ctx.send(to, message),
            None => ctx.send_all(&message),
        }
    }
}

fn start_recording(ctx: &mut Context) -> Step {
    ctx.out.archive(ArchiveAction::RecordPublication);
    Step::Recording
}

/// Handles the request of a follower to replay the log to its endpoint. Refuses a request that
/// cannot be right: a later term, a position outside this log, or an endpoint of more than 1 KiB.
fn on_catchup(ctx: &mut Context, request: &CatchupPosition) {
    if request.leadership_term_id > ctx.leadership.term
        || request.log_position.0 < 0
        || request.log_position > ctx.log.published
        || request.catchup_endpoint.len() > 1024
    {
        ctx.counters.refused += 1;
        return;
    }
    let id = request.follower_member_id;
    let Some(member) = ctx.members.get_mut(id) else { return };
    if member.catchup.as_ref() == Some(request) {
        // The follower repeats its request until the replay arrives. The replay has begun already.
        return;
    }
    if member.catchup.replace(request.clone()).is_some() {
        ctx.out.archive(ArchiveAction::StopCatchup { member: id });
    }
    ctx.out.archive(ArchiveAction::StartCatchup { member: id, from: request.log_position });
}
