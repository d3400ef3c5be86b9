//! The election states FOLLOWER_LOG_REPLICATION to FOLLOWER_READY, and the follower's work after
//! the election (`Step::Following`).
//!
//! A follower stores the record of an older leadership term in recording.log before it copies the
//! data of that term (rule F2 in docs/internals/election.md). It records the leader's term before
//! it reports an append position to the leader (F3). It uses commit positions only if they come
//! from the followed leader, and have reached the base of the leader's term (F4). The base is the
//! log position at which the term begins.

use alloc::boxed::Box;

use wire::position::Position;
use wire::time::Nanos;

use super::join::{Join, advance_services};
use super::replay::{Replay, ReplayProgress};
use super::{Election, ballot, canvass, restart};
use crate::context::Context;
use crate::context::progress::ProgressRule;
use crate::context::waits::{Pace, Wait, is_due, is_heartbeat_due};
use crate::election::loss;
use crate::id::{LeadershipTermId, MemberId};
use crate::interface::action::ArchiveAction;
use crate::interface::election_state::ElectionState;
use crate::interface::input::{ArchiveInput, Input};
use crate::interface::message::{AppendPosition, CatchupPosition, PeerMessage};
use crate::state::control::ModuleState;
use older_terms::OlderTerms;

mod adoption;
mod digest;
mod older_terms;
mod silence;

pub(crate) use adoption::adopt;

#[derive(Clone, Debug)]
enum Step {
    /// FOLLOWER_LOG_REPLICATION: waits until the needed holes of the log are repaired (R4).
    Repair,
    /// FOLLOWER_LOG_REPLICATION: asks the leader for the terms that the next copy will cover.
    Listing(Box<OlderTerms>),
    /// FOLLOWER_LOG_REPLICATION: copies the leader's log up to `stop`. `record_after` is `None`
    /// except in tests that switch off F2. In those tests it contains the copied term and its base.
    /// The term record is then written after the copy instead of before it.
    Replication {
        stop: Position,
        record_after: Option<(LeadershipTermId, Position)>,
    },
    /// FOLLOWER_REPLAY: replays this member's recording. `None` until the leader has committed more
    /// of the log than this member has applied.
    Replay(Option<Replay>),
    /// FOLLOWER_CATCHUP_INIT, FOLLOWER_CATCHUP_AWAIT and FOLLOWER_CATCHUP: the leader replays the
    /// part of its log that is missing here.
    Catchup {
        join: Join,
        /// When the leader was last asked to replay its log.
        requested_at: Option<Nanos>,
        /// Whether this member also subscribes to the live log.
        is_live: bool,
        /// Whether the leader has ended its replay.
        is_stopped: bool,
    },
    /// FOLLOWER_LOG_INIT, FOLLOWER_LOG_AWAIT and FOLLOWER_READY: joins the live log.
    LogJoin(Join),
    /// FOLLOWER_READY: records the live log, while the services are busy with a snapshot.
    Recording,
    Following,
}

/// The phase of a member that follows a leader.
#[derive(Clone, Debug)]
pub(crate) struct Follower {
    leader: MemberId,
    term: LeadershipTermId,
    /// Log position at which the leader's term begins.
    base: Position,
    /// Transport session of the live log.
    log_session_id: i32,
    /// The end of the leader's log, according to the newest announcement of the leader's term.
    leader_position: Position,
    /// When the leader's last commit position or announcement of its term arrived.
    last_message_at: Nanos,
    /// When the leader's host last refused a message because the leader's port was closed.
    unreachable_at: Option<Nanos>,
    /// When this member last made progress. It makes progress when its recording grows, when an
    /// archive action begins or ends, and when a message of the leader arrives while the recording
    /// has all committed entries.
    last_progress: Nanos,
    /// The last report to the leader: the reported append position, and when it was sent.
    last_report: Option<(Position, Nanos)>,
    /// Whether an entry of the term was committed. The leader's set of voting members has then
    /// replaced all earlier ones: see [`crate::membership`].
    is_settled: bool,
    pace: Pace,
    step: Step,
}

/// Asks the leader to replay its log from this member's log position on. The caller repeats the
/// request until the replay arrives, because messages may be lost. The agent, which does the I/O,
/// fills in the endpoint to which the leader replays.
fn request_catchup(ctx: &mut Context, leader: MemberId, term: LeadershipTermId) {
    let message = CatchupPosition {
        leadership_term_id: term,
        log_position: ctx.followed_position(),
        follower_member_id: ctx.id(),
        catchup_endpoint: alloc::string::String::new(),
    };
    ctx.send(leader, PeerMessage::CatchupPosition(message));
}

impl Follower {
    #[inline]
    pub(crate) fn state(&self) -> ElectionState {
        match &self.step {
            Step::Repair | Step::Listing(_) | Step::Replication { .. } => {
                ElectionState::FollowerLogReplication
            }
            Step::Replay(_) => ElectionState::FollowerReplay,
            Step::Catchup { join: Join::Subscribing, .. } => ElectionState::FollowerCatchupInit,
            Step::Catchup { join: Join::Joined, .. } => ElectionState::FollowerCatchup,
            Step::Catchup { .. } => ElectionState::FollowerCatchupAwait,
            Step::LogJoin(Join::AwaitImage) => ElectionState::FollowerLogInit,
            Step::LogJoin(Join::Joined) | Step::Recording => ElectionState::FollowerReady,
            Step::LogJoin(_) => ElectionState::FollowerLogAwait,
            Step::Following => ElectionState::Closed,
        }
    }

    pub(crate) fn base(&self) -> Position {
        self.base
    }

    /// How far this member may read the log; `None` while it does not read the log.
    pub(crate) fn read_limit(&self, ctx: &Context) -> Option<Position> {
        let is_reading = match &self.step {
            Step::Replay(Some(replay)) => replay.is_reading(),
            Step::Catchup { join, .. } => *join == Join::Joined,
            Step::Following => true,
            _ => false,
        };
        is_reading.then(|| self.readable_position(ctx).min(ctx.log.recorded))
    }

    /// End of the replay that this member reads now; `None` if it reads no replay.
    #[inline]
    pub(crate) fn replay_end(&self) -> Option<Position> {
        match &self.step {
            Step::Replay(Some(replay)) if replay.is_reading() => Some(replay.to),
            _ => None,
        }
    }

    /// Returns the leader's commit position if it has reached the base of the leader's term (F4).
    /// Otherwise returns the position up to which this member has already read the log, so that the
    /// member reads no further.
    fn readable_position(&self, ctx: &Context) -> Position {
        let is_commit_usable = ctx.leadership.commit_position >= self.base
            || !ctx.config.rules.f4_commit_of_adopted_leader;
        if is_commit_usable { ctx.leadership.commit_position } else { ctx.log.position }
    }

    pub(crate) fn handle(mut self, ctx: &mut Context, input: &Input<'_>) -> Election {
        match input {
            Input::Peer(message) => {
                if self.on_peer(ctx, message) {
                    return restart(ctx);
                }
                Election::Follower(self)
            }
            Input::Archive(archive) => self.on_archive(ctx, archive, input),
            Input::PortUnreachable(member) if *member == self.leader => {
                self.unreachable_at = Some(ctx.mono());
                Election::Follower(self)
            }
            Input::Recorded(_) => {
                self.last_progress = ctx.mono();
                Election::Follower(self)
            }
            _ => Election::Follower(self),
        }
    }

    /// Handles a message. Returns true if this member must leave its leader and begin an election.
    fn on_peer(&mut self, ctx: &mut Context, message: &PeerMessage) -> bool {
        match message {
            PeerMessage::NewLeadershipTerm(m) => {
                if self.is_from_leader(m.leader_member_id, m.leadership_term_id) {
                    self.on_leader_message(ctx, m.commit_position.unwrap_or(Position(0)));
                    self.leader_position = self.leader_position.max(m.log_position);
                    self.on_named_term(ctx, m);
                    return false;
                }
                self.on_other_leader(ctx, m.leader_member_id, m.leadership_term_id)
            }
            PeerMessage::CommitPosition(m) => {
                if self.is_from_leader(m.leader_member_id, m.leadership_term_id) {
                    self.on_leader_message(ctx, m.log_position);
                    return false;
                }
                if !ctx.config.rules.f4_commit_of_adopted_leader {
                    ctx.leadership.on_commit_position(m.log_position);
                }
                self.on_other_leader(ctx, m.leader_member_id, m.leadership_term_id)
            }
            PeerMessage::CanvassPosition(m) => {
                m.follower_member_id == self.leader
                    && self.has_leader_left(ctx, m.log_leadership_term_id)
                    && !self.is_terminating(ctx)
                    && ctx.is_plausible(m.log_leadership_term_id)
            }
            PeerMessage::RequestVote(m) => {
                m.candidate_term_id > self.term
                    && !self.is_terminating(ctx)
                    && ctx.is_plausible(m.candidate_term_id)
            }
            PeerMessage::StopCatchup(m) if m.leadership_term_id == self.term => {
                if let Step::Catchup { is_stopped, .. } = &mut self.step {
                    *is_stopped = true;
                }
                false
            }
            PeerMessage::TerminationPosition(m) if m.leadership_term_id == self.term => {
                // A negative position is invalid.
                if m.log_position.0 >= 0 {
                    ctx.control.on_termination(m.log_position, m.leadership_term_id);
                }
                false
            }
            _ => false,
        }
    }

    /// A terminating member elects no other leader. Returns true if this member's services were
    /// asked to terminate. Also returns true if this member has completed its election and its
    /// present leader has requested a termination. A request of an earlier leader does not count,
    /// because it may never be committed.
    fn is_terminating(&self, ctx: &Context) -> bool {
        let is_requested = |term| term == self.term && matches!(self.step, Step::Following);
        ctx.control.termination.is_some_and(|it| it.deadline.is_some() || is_requested(it.term))
    }

    fn is_from_leader(&self, leader: MemberId, term: LeadershipTermId) -> bool {
        leader == self.leader && term == self.term
    }

    fn on_leader_message(&mut self, ctx: &mut Context, commit: Position) {
        let now = ctx.mono();
        let is_following = matches!(self.step, Step::Following);
        if is_following {
            ctx.waits.pauses.on_heartbeat(now - self.last_message_at, now);
        }
        if commit > self.base && ctx.progress.follows(ProgressRule::EndBackoff) {
            ctx.waits.on_serving_leader();
        }
        self.last_message_at = now;
        ctx.leadership.last_update = now;
        if matches!(self.step, Step::Following | Step::Recording) && !ctx.expects_log() {
            // The recording has everything that earlier messages reported, or that can arrive.
            self.last_progress = now;
        }
        ctx.leadership.on_commit_position(commit);
    }

    /// Handles a message of another leader. Returns true if that leader has a higher term, so that
    /// this member must leave its own leader.
    fn on_other_leader(&self, ctx: &mut Context, leader: MemberId, term: LeadershipTermId) -> bool {
        canvass::answer_if_older_leader(ctx, leader, term);
        term > self.term && ctx.is_plausible(term)
    }

    fn on_archive(
        mut self,
        ctx: &mut Context,
        archive: &ArchiveInput,
        input: &Input<'_>,
    ) -> Election {
        match *archive {
            ArchiveInput::Failed | ArchiveInput::RecordingStopped { .. } => {
                if matches!(self.step, Step::Replication { .. }) {
                    ctx.on_failed_copy(self.term);
                }
                return restart(ctx);
            }
            ArchiveInput::ImageClosed { is_end_of_stream } if self.has_subscribed() => {
                if is_end_of_stream {
                    ctx.leadership.closed_leader = Some(self.leader);
                }
                return restart(ctx);
            }
            ArchiveInput::Replicated { position } => {
                return self.on_replicated(ctx, position);
            }
            _ => {}
        }
        let now = ctx.mono();
        let failed = match &mut self.step {
            Step::Replay(Some(replay)) => replay.handle(ctx, input) == ReplayProgress::Failed,
            Step::Catchup { join, .. } | Step::LogJoin(join) => match (*join, *archive) {
                (Join::Subscribing, ArchiveInput::CatchupReady) => {
                    *join = Join::AwaitImage;
                    false
                }
                (Join::AwaitImage, ArchiveInput::ImageJoined { position, .. }) => {
                    *join = Join::AwaitRecording;
                    ctx.out.archive(ArchiveAction::RecordImage);
                    // Fails if the image does not begin where this member continues to read.
                    position != ctx.followed_position()
                }
                (
                    Join::AwaitRecording,
                    ArchiveInput::RecordingStarted { recording_id, position },
                ) => {
                    *join = Join::AwaitServices { is_sent: false };
                    ctx.log.recording_id = recording_id;
                    ctx.log.recorded = ctx.log.recorded.max(position);
                    false
                }
                _ => false,
            },
            _ => false,
        };
        self.last_progress = now;
        if failed { restart(ctx) } else { Election::Follower(self) }
    }

    /// Whether this member has subscribed to the leader's log.
    fn has_subscribed(&self) -> bool {
        matches!(
            self.step,
            Step::Catchup { .. } | Step::LogJoin(_) | Step::Recording | Step::Following
        )
    }

    /// Continues after a copy of a part of the log has ended: a new canvass determines the next
    /// step. If the copy is incomplete, this member first closes the log.
    fn on_replicated(self, ctx: &mut Context, position: Position) -> Election {
        let Step::Replication { stop, record_after } = self.step else {
            return Election::Follower(self);
        };
        ctx.log.recorded = ctx.log.recorded.max(position.min(stop));
        if position < stop {
            ctx.on_failed_copy(self.term);
            return restart(ctx);
        }
        ctx.history.failed_copies = None;
        if let Some((term, base)) = record_after
            && !self.record(ctx, term, base)
        {
            return Election::Halted;
        }
        canvass::enter(ctx)
    }

    pub(crate) fn advance(mut self, ctx: &mut Context) -> Election {
        let now = ctx.mono();
        let timeout = ctx.wait(Wait::Join);
        if self.leader_deadline(ctx) <= now {
            if self.is_leader_unreachable(ctx) {
                ctx.leadership.closed_leader = Some(self.leader);
                ctx.leadership.unreachable_term = Some(self.term);
            }
            return restart(ctx);
        }
        if matches!(&self.step, Step::Listing(terms) if terms.is_complete) {
            return self.copy_listed_terms(ctx);
        }
        self.report(ctx);
        let is_committed = ctx.log.committed() > self.base || !ctx.config.rules.settle_by_commit;
        if !self.is_settled && is_committed {
            self.is_settled = true;
            ctx.settle_membership(self.leader);
        }
        loss::end_if_recovered(ctx, self.term, matches!(self.step, Step::Following));
        let is_held = ctx.is_held_by_snapshot();
        match self.step {
            // A held member has begun no replay, because its services are not idle.
            Step::Replay(_) if is_held => {
                ctx.control.follower_snapshot.record_only(false);
                self.open_log(ctx)
            }
            _ if self.has_subscribed()
                && is_held != ctx.control.follower_snapshot.is_recording_only() =>
            {
                restart(ctx)
            }
            Step::Listing(_) | Step::Replication { .. } => {
                if self.last_progress + timeout <= now {
                    ctx.on_failed_copy(self.term);
                    restart(ctx)
                } else {
                    Election::Follower(self)
                }
            }
            Step::Replay(_) => self.advance_replay(ctx),
            Step::Catchup { .. } => self.advance_catchup(ctx, timeout),
            Step::LogJoin(_) => self.advance_join(ctx, timeout),
            Step::Following | Step::Recording if self.is_stuck(ctx) => restart(ctx),
            Step::Repair if self.has_surplus(ctx) => {
                ballot::force_election(ctx);
                canvass::enter(ctx)
            }
            Step::Repair | Step::Recording | Step::Following => Election::Follower(self),
        }
    }

    /// Whether this member's recording does not grow although the leader has more.
    ///
    /// One cause is an image of the log that has ended within a message. The driver keeps the image
    /// until all subscribers have read it, but they cannot read an incomplete message. The member
    /// then closes its subscription to the log, begins an election, and catches up during that
    /// election. Another cause is that faster followers have drawn the sender over half a term
    /// ahead. This member's driver then ignores its heartbeats, and never asks for what was lost.
    fn is_stuck(&self, ctx: &Context) -> bool {
        let timeout = ctx.wait(Wait::StuckRecording);
        ctx.expects_log() && self.last_progress + timeout <= ctx.mono() && !ctx.awaits_sync()
    }

    /// Whether damage has made this member's log longer than that of an idle leader, and the others
    /// could elect a leader by themselves. No piece fills such a hole. The leader's message may be
    /// an old one, so only a new term proves that the rest may be truncated (F1).
    fn has_surplus(&self, ctx: &Context) -> bool {
        self.leader_position < ctx.log.recorded
            && self.last_progress + ctx.wait(Wait::StuckRecording) <= ctx.mono()
            && ctx.has_leader_sound_quorum()
    }

    fn advance_replay(mut self, ctx: &mut Context) -> Election {
        let readable = self.readable_position(ctx);
        let Step::Replay(replay) = &mut self.step else { return Election::Follower(self) };
        match replay {
            Some(replay) => match replay.advance(ctx) {
                ReplayProgress::Running => Election::Follower(self),
                ReplayProgress::Failed => restart(ctx),
                ReplayProgress::Done => self.open_log(ctx),
            },
            None if ctx.log.position >= ctx.log.recorded => self.open_log(ctx),
            None => {
                if readable > ctx.log.position {
                    *replay = Some(Replay::new(ctx.log.recorded));
                }
                Election::Follower(self)
            }
        }
    }

    /// Joins the leader's log after the replay of this member's recording. If the leader's log is
    /// longer than that recording, a catch-up comes first.
    fn open_log(mut self, ctx: &mut Context) -> Election {
        let is_catchup =
            self.leader_position.max(ctx.leadership.commit_position) > ctx.log.recorded;
        self.step = if is_catchup {
            ctx.counters.catchups += 1;
            Step::Catchup {
                join: Join::Subscribing,
                requested_at: None,
                is_live: false,
                is_stopped: false,
            }
        } else {
            Step::LogJoin(Join::AwaitImage)
        };
        self.last_progress = ctx.mono();
        ctx.log.session_id = Some(self.log_session_id);
        ctx.out.archive(ArchiveAction::OpenLog {
            leader: self.leader,
            session_id: self.log_session_id,
            is_catchup,
        });
        Election::Follower(self)
    }

    fn advance_catchup(mut self, ctx: &mut Context, timeout: Nanos) -> Election {
        let target = self.leader_position.max(ctx.leadership.commit_position);
        let Step::Catchup { join, requested_at, is_live, is_stopped } = &mut self.step else {
            return Election::Follower(self);
        };
        if *join != Join::Joined {
            // Services have no time limit: they may still be busy with earlier messages.
            let is_late = self.last_progress + timeout <= ctx.mono()
                && !matches!(join, Join::AwaitServices { .. });
            if is_late {
                return restart(ctx);
            }
            let interval = ctx.wait(Wait::CatchupRequest);
            if *join == Join::AwaitImage && is_due(*requested_at, interval, ctx.mono()) {
                *requested_at = Some(ctx.mono());
                request_catchup(ctx, self.leader, self.term);
            }
            advance_services(ctx, join, self.log_session_id);
            return Election::Follower(self);
        }
        let is_recording_only = ctx.control.follower_snapshot.is_recording_only();
        let is_near = ctx.followed_position().0 >= target.0 - ctx.config.live_add_window();
        if !*is_live && (is_near || *is_stopped) {
            *is_live = true;
            ctx.out.archive(ArchiveAction::AddLiveDestination);
        }
        let is_read = ctx.log.position >= target
            || self.pace.has_kept_up(ctx.log.position, target, ctx.mono());
        // As in Aeron, a snapshot at the end of the catch-up is completed first.
        let is_read = is_read && ctx.control.state != ModuleState::Snapshot;
        if *is_stopped && (is_read || is_recording_only) {
            ctx.out.archive(ArchiveAction::RemoveCatchupDestination);
            return self.complete(ctx);
        }
        let is_stalled = ctx.log.recorded < target
            && (ctx.control.is_running() || is_recording_only)
            && self.last_progress + timeout <= ctx.mono();
        if is_stalled { restart(ctx) } else { Election::Follower(self) }
    }

    fn advance_join(mut self, ctx: &mut Context, timeout: Nanos) -> Election {
        let Step::LogJoin(join) = &mut self.step else { return Election::Follower(self) };
        if *join == Join::Joined {
            // With rule F3 switched off, the term is recorded only here, as Aeron's followers do.
            let (term, base) = (self.term, self.base);
            if ctx.log.terms.last() < term && !ctx.record_term(term, base) {
                return Election::Halted;
            }
            return self.complete(ctx);
        }
        let is_late = self.last_progress + timeout <= ctx.mono()
            && !matches!(join, Join::AwaitServices { .. });
        advance_services(ctx, join, self.log_session_id);
        if is_late { restart(ctx) } else { Election::Follower(self) }
    }

    /// Completes the election, and reports the append position to the leader at once.
    fn complete(mut self, ctx: &mut Context) -> Election {
        self.last_report = None;
        if ctx.control.follower_snapshot.is_recording_only() {
            return Election::Follower(Self { step: Step::Recording, ..self });
        }
        self.step = Step::Following;
        self.report(ctx);
        ctx.history.is_node_start = false;
        Election::Follower(self)
    }

    /// Reports the append position to the leader: when it grows, and as a heartbeat.
    ///
    /// While this member copies a part of the log, the leader's term may still be missing from
    /// recording.log, so the member must not report an append position (F3). It sends its canvass
    /// position instead, or its requests for terms, and only as a heartbeat.
    fn report(&mut self, ctx: &mut Context) {
        let (now, interval) = (ctx.mono(), ctx.wait(Wait::HeartbeatInterval));
        // The leader ends a catch-up when the report reaches the end of its log. A service of Aeron
        // that has not joined by then would wait for that stream for ever.
        let recorded = match self.step {
            Step::Catchup { join, .. } if join != Join::Joined => {
                ctx.log.recorded.min(ctx.followed_position())
            }
            _ => ctx.log.recorded,
        };
        let is_due_now = self.last_report.is_none_or(|(position, at)| {
            is_heartbeat_due(Some(at), interval, now) || position < recorded && !self.is_copying()
        });
        if !is_due_now {
            return;
        }
        self.last_report = Some((recorded, now));
        if let Step::Listing(terms) = &mut self.step {
            terms.requests(self.term, true).for_each(|term| ctx.send_probe(self.leader, term));
            return;
        }
        let message = if self.is_copying() && ctx.config.rules.f3_term_before_append_position {
            ctx.canvass_position()
        } else {
            PeerMessage::AppendPosition(AppendPosition {
                leadership_term_id: self.term,
                log_position: recorded,
                follower_member_id: ctx.id(),
                is_catchup: matches!(self.step, Step::Catchup { .. }),
            })
        };
        ctx.send(self.leader, message);
    }

    fn is_copying(&self) -> bool {
        matches!(self.step, Step::Repair | Step::Listing(_) | Step::Replication { .. })
    }

    pub(crate) fn awaits_repair(&self) -> bool {
        matches!(self.step, Step::Repair)
    }
}
