//! The phases of a member: its start, an election, and then leading or following.
//!
//! A phase owns its data, and a transition consumes the phase. Aeron's election counter has other
//! states: [`Election::state`] returns the state that the counter shows during a phase.

pub(crate) mod ballot;
pub(crate) mod canvass;
pub(crate) mod follower;
mod invariants;
mod join;
pub(crate) mod leader;
pub(crate) mod loss;
mod nomination;
pub(crate) mod older_copy;
pub(crate) mod publish;
pub(crate) mod replay;
pub(crate) mod truncation;

use alloc::collections::BTreeSet;

use wire::cluster::progress::MemberCondition;
use wire::position::Position;
use wire::time::Nanos;

use crate::context::digest::DigestWriter;
use crate::context::leadership::Role;
use crate::context::progress::{Phase, Step};
use crate::context::{Context, Halt};
use crate::id::MemberId;
use crate::interface::election_state::ElectionState;
use crate::interface::input::{ArchiveInput, Input};
use crate::interface::message::PeerMessage;
use ballot::{CandidateBallot, FollowerBallot};
use canvass::Canvass;
use follower::Follower;
use leader::Leader;
use nomination::Nominate;
use truncation::Truncation;

/// The current phase. `Leader` and `Follower` begin during the election, and continue after it for
/// as long as the member leads or follows.
#[derive(Clone, Debug)]
pub(crate) enum Election {
    /// Waits until all services have started, or the others need the vote of this member. Also
    /// waits for the reports of the others (H6).
    Starting,
    /// The log is being closed; `LogLeft` ends this phase.
    Init,
    Canvass(Canvass),
    Truncation(Truncation),
    Nominate(Nominate),
    CandidateBallot(CandidateBallot),
    FollowerBallot(FollowerBallot),
    Leader(Leader),
    Follower(Follower),
    /// This member has stopped, or must stop.
    Halted,
}

impl Election {
    /// The state that the election counter shows.
    #[inline]
    pub(crate) fn state(&self) -> ElectionState {
        match self {
            Self::Starting | Self::Init => ElectionState::Init,
            Self::Canvass(_) | Self::Truncation(_) => ElectionState::Canvass,
            Self::Nominate(_) => ElectionState::Nominate,
            Self::CandidateBallot(_) => ElectionState::CandidateBallot,
            Self::FollowerBallot(_) => ElectionState::FollowerBallot,
            Self::Leader(leader) => leader.state(),
            Self::Follower(follower) => follower.state(),
            Self::Halted => ElectionState::Closed,
        }
    }

    /// Whether this member is the leader, and its election is complete.
    #[inline]
    pub(crate) fn leads(&self) -> bool {
        matches!(self, Self::Leader(leader) if leader.is_election_complete())
    }

    /// Whether this member is a follower, and its election is complete.
    #[inline]
    pub(crate) fn follows(&self) -> bool {
        matches!(self, Self::Follower(follower) if follower.state() == ElectionState::Closed)
    }

    pub(crate) fn phase(&self, ctx: &Context) -> Phase {
        let (step, awaits_archive, read_limit) = match self {
            Self::Starting => (Step::Starting, false, None),
            Self::Init => (Step::Init, true, None),
            Self::Follower(it) => (Step::Follower, false, it.read_limit(ctx)),
            Self::Leader(it) => {
                let (awaits_followers, has_replicated_base) =
                    (it.awaits_followers(), it.has_replicated_base());
                let step = Step::Leader { awaits_followers, has_replicated_base };
                (step, it.awaits_recording(), it.read_limit())
            }
            _ => (Step::Leaderless, matches!(self, Self::Truncation(_)), None),
        };
        let is_in_service = self.state() == ElectionState::Closed;
        Phase { step, is_in_service, awaits_archive, read_limit }
    }

    /// See [`crate::Status::tick_due`].
    pub(crate) fn tick_due(&self, ctx: &Context) -> Option<Nanos> {
        match self {
            Self::Leader(phase) => phase.tick_due(ctx),
            Self::Follower(phase) => phase.tick_due(ctx),
            _ => None,
        }
    }

    /// End of the replay that this member reads now; `None` if it reads no replay.
    #[inline]
    pub(crate) fn replay_end(&self) -> Option<Position> {
        match self {
            Self::Leader(leader) => leader.read_limit(),
            Self::Follower(follower) => follower.replay_end(),
            _ => None,
        }
    }

    /// Log position at which the followed leader's term begins; 0 if this member follows no leader.
    pub(crate) fn base(&self) -> Position {
        match self {
            Self::Follower(phase) => phase.base(),
            _ => Position(0),
        }
    }

    /// Adds the phase to the digest of the model check ([`crate::context::digest`]): the
    /// separator -5, the number of the phase, then its data.
    pub(crate) fn digest(&self, ctx: &Context, writer: &mut DigestWriter<'_>) {
        writer.word(-5);
        match self {
            Self::Starting => writer.word(0),
            Self::Init => writer.word(1),
            Self::Canvass(phase) => phase.digest(ctx, writer),
            Self::Truncation(phase) => phase.digest(writer),
            // For a deadline, a digest stores only whether it has passed. Nominations and
            // ballots need no such flag, because these phases end when their deadlines pass.
            Self::Nominate(_) => writer.word(4),
            Self::CandidateBallot(phase) => {
                writer.word(5);
                phase.digest(writer);
            }
            Self::FollowerBallot(_) => writer.word(6),
            Self::Leader(phase) => phase.digest(ctx, writer),
            Self::Follower(phase) => phase.digest(writer),
            Self::Halted => writer.word(9),
        }
    }

    /// Handles one input. Call [`Self::advance`] afterwards, for transitions that need no input.
    #[inline(always)] // It has one caller, and a call would copy the phase in and out.
    pub(crate) fn handle(self, ctx: &mut Context, input: &Input<'_>) -> Self {
        if let Input::Peer(message) = input
            && !is_from_member(ctx, message)
        {
            ctx.counters.refused += 1;
            return self;
        }
        if let Input::Archive(ArchiveInput::Rotten { position }) = input {
            return loss::on_corruption(self, ctx, *position);
        }
        match self {
            Self::Init => match input {
                Input::Archive(ArchiveInput::LogLeft { recorded }) => on_log_left(ctx, *recorded),
                _ => Self::Init,
            },
            // If all members have just started, they wait for each other: the longest log wins.
            Self::Starting
                if ctx.is_held_by_snapshot()
                    && ctx.has_peer_served()
                    && !ctx.awaits_reminders()
                    && matches!(input, Input::Peer(PeerMessage::CanvassPosition(_))) =>
            {
                ctx.counters.elections += 1;
                begin(ctx)
            }
            Self::Starting | Self::Halted => self,
            Self::Canvass(phase) => phase.handle(ctx, input),
            Self::Truncation(phase) => phase.handle(ctx, input),
            Self::Nominate(phase) => phase.handle(ctx, input),
            Self::CandidateBallot(phase) => phase.handle(ctx, input),
            Self::FollowerBallot(phase) => phase.handle(ctx, input),
            Self::Leader(phase) => phase.handle(ctx, input),
            Self::Follower(phase) => phase.handle(ctx, input),
        }
    }

    /// Makes a transition that needs no further input: a timeout has expired, or a condition is
    /// met.
    #[inline(always)] // It has one caller, and a call would copy the phase in and out.
    pub(crate) fn advance(self, ctx: &mut Context) -> Self {
        if ctx.halt.is_some() {
            return Self::Halted;
        }
        match self {
            Self::Starting
                if ctx.control.state == crate::state::control::ModuleState::Active
                    && !ctx.awaits_reminders() =>
            {
                ctx.counters.elections += 1;
                begin(ctx)
            }
            Self::Canvass(phase) => phase.advance(ctx),
            Self::Nominate(phase) => phase.advance(ctx),
            Self::CandidateBallot(phase) => phase.advance(ctx),
            Self::FollowerBallot(phase) => phase.advance(ctx),
            Self::Leader(phase) => phase.advance(ctx),
            Self::Follower(phase) => phase.advance(ctx),
            other => other,
        }
    }
}

/// Begins a new election by closing the log.
pub(crate) fn restart(ctx: &mut Context) -> Election {
    ctx.counters.elections += 1;
    ctx.leave_log();
    Election::Init
}

/// Returns to the canvass, as after the timeout of a ballot.
pub(crate) fn leave_ballot(ctx: &mut Context) -> Election {
    canvass::enter(ctx)
}

/// Continues the election once the log is closed and its recording ends at `recorded`. Halts this
/// member if the recording lacks committed entries, unless their loss is known.
fn on_log_left(ctx: &mut Context, recorded: Position) -> Election {
    // The archive may have answered before it corrected the end.
    let repaired_end = ctx.holes.repaired_end.take().filter(|_| recorded == ctx.log.recorded);
    let recorded = repaired_end.unwrap_or(recorded);
    if recorded < ctx.log.committed() && ctx.loss.is_none() {
        // The sync of what only the followers had recorded has failed (L5), which loses nothing.
        let lost = Halt::RecordingLost { recorded, committed: ctx.log.committed() };
        ctx.halt(if recorded >= ctx.log.recorded { Halt::Storage } else { lost });
        return Election::Halted;
    }
    ctx.log.recorded = recorded;
    ctx.drop_terms_past_end();
    begin(ctx)
}

/// Begins an election. The log must be closed.
///
/// If a part of the recording is corrupt, the member truncates it and then enters the canvass.
/// Otherwise a member of a cluster with several members enters the canvass at once. The only member
/// of a cluster becomes leader, or halts if it may not lead alone. It waits in the canvass with a
/// needed hole (R3), and for the vote of a member that leaves.
pub(crate) fn begin(ctx: &mut Context) -> Election {
    ctx.leadership.role = Role::Follower;
    if let Some(truncation) = loss::truncate_corrupt_part(ctx) {
        return truncation;
    }
    // The next candidate term must be above all terms that this member knows.
    let floor = ctx.leadership.term.max(ctx.log.terms.last());
    ctx.votes.raise(floor);
    ctx.choose_voters();
    if ctx.members.len() == 1 && ctx.is_voter() && !ctx.stands_back() {
        // `next` returns `None` if the term id would overflow.
        let Some(term) = ctx.votes.candidate().next() else { return Election::Halted };
        let membership = ctx.membership_in(term);
        if ctx.wanted.is_some() && !ctx.is_electable(&membership, |_| false) {
            return canvass::enter(ctx);
        }
        // No other member can vote, so this member's own vote must be enough in every membership
        // (set of voting members) that may be in force. `propose` fails if too many proposals are
        // stored already.
        if !ctx.is_electable(&membership, |_| false) || !ballot::propose(ctx, membership) {
            let seats = ctx.constraints().into_iter().flat_map(|constraint| &constraint.seats);
            let members: BTreeSet<_> = seats.map(|seat| seat.member).collect();
            ctx.halt(Halt::Alone { members: members.into_iter().collect() });
            return Election::Halted;
        }
        ctx.raise_candidate(term);
        return leader::win(ctx);
    }
    canvass::enter(ctx)
}

/// Whether the sender that a message names is another member. `StopCatchup` names only its
/// receiver, which must be this member. `TerminationPosition` names neither, so it always passes.
fn is_from_member(ctx: &Context, message: &PeerMessage) -> bool {
    let sender = match message {
        PeerMessage::CanvassPosition(m) => m.follower_member_id,
        PeerMessage::RequestVote(m) => m.candidate_member_id,
        PeerMessage::Vote(m) => m.follower_member_id,
        PeerMessage::NewLeadershipTerm(m) => m.leader_member_id,
        PeerMessage::AppendPosition(m) => m.follower_member_id,
        PeerMessage::CommitPosition(m) => m.leader_member_id,
        PeerMessage::CatchupPosition(m) => m.follower_member_id,
        PeerMessage::TerminationAck(m) => m.member_id,
        PeerMessage::SnapshotPosition(m) => m.follower_member_id,
        PeerMessage::StopCatchup(m) => return m.follower_member_id == ctx.id(),
        PeerMessage::TerminationPosition(_) => return true,
    };
    ctx.members.is_peer(sender)
}

impl Context {
    /// As the leader: whether a member has the log and keeps up with it.
    pub(crate) fn is_sound(&self, id: MemberId, election: &Election) -> bool {
        let condition = match self.members.get(id) {
            Some(_) if id == self.id() => self.own_condition(&election.phase(self)),
            Some(member) => self.condition_of(member),
            None => MemberCondition::Unknown,
        };
        condition == MemberCondition::Sound
    }
}
