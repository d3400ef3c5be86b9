//! What the agent, which does the I/O, reads from the core: plain values, and a few views that
//! have to be computed.

use wire::position::Position;
use wire::time::{Nanos, Now};

use crate::clock::agreement::ClockVerdict;
use crate::context::candidacy::Obstacle;
use crate::context::leadership::Role;
use crate::context::waits::{Wait, is_due};
use crate::context::{Counters, Halt};
use crate::fingerprints::{Awaited, Recorder};
use crate::id::{ClusterSessionId, LeadershipTermId, MemberId};
use crate::interface::election_state::ElectionState;
use crate::interface::event::SnapshotResult;
use crate::log::Loss;
use crate::log::term::TermTable;
use crate::machine::Consensus;
use crate::membership::{Incarnation, Introduction, KnownMemberships};
use crate::read_index::ReadTicket;
use crate::repair::{Hole, PieceClaim};
use crate::state::control::{ModuleState, Toggle};
use crate::transfer::TransferStatus;

/// The state of the core at one moment: see [`Consensus::status`].
#[derive(Clone, Copy, Debug)]
pub struct Status<'a> {
    /// Counter type 201.
    pub role: Role,
    /// The leader, as far as this member knows.
    pub leader: Option<MemberId>,
    /// Whether this member is the leader and its election has ended. Only then does it accept
    /// ingress.
    pub is_leading: bool,
    /// The latest term in which this member has followed or led (counter type 239).
    pub leadership_term_id: LeadershipTermId,
    /// The highest term in which this member voted, was candidate or followed a leader. It may not
    /// be durable yet.
    pub candidate_term: LeadershipTermId,
    /// Counter type 207.
    pub election_state: ElectionState,
    /// Counter type 200.
    pub module_state: ModuleState,
    /// The control toggle (counter type 202), as the agent has to publish it.
    pub toggle: Toggle,
    /// Why this member must stop; `None` while it may run. A member that must stop takes part in no
    /// election and commits nothing. Drain its queues until [`Self::is_persisted`], then end it.
    pub halted: Option<&'a Halt>,
    /// Services may read up to here (counter type 203). Never falls while this member runs.
    pub commit_position: Position,
    /// The end of this member's recording, as last reported by the archive.
    pub append_position: Position,
    /// The position up to which the module has applied the log.
    pub log_position: Position,
    /// Where the current replay of this member's recording ends; `None` if there is no replay.
    pub log_end: Option<Position>,
    /// Whether this follower has begun a snapshot alone since the last election, or only records
    /// the log. If so, the agent must skip everything in the image of the live log. It must answer
    /// `StartReplay` without closing that image, and read the log from the replay.
    pub skips_live_log: bool,
    /// The recorded leadership terms.
    pub terms: &'a TermTable,
    /// The part of the log that was lost and is not recovered yet. This member does not vote until
    /// that part is recovered (rule H1 in docs/internals/election.md).
    pub loss: Option<Loss>,
    /// The member that has shown that this one has started without entries which it had synced.
    pub witness_of_loss: Option<MemberId>,
    /// The members that count for the quorums of this member.
    pub voters: &'a [MemberId],
    /// Identifies this member's directory.
    pub incarnation: Incarnation,
    /// The memberships that may be in force.
    pub memberships: &'a KnownMemberships,
    /// Whether every requested [`Persist`](crate::Persist) action is done.
    pub is_persisted: bool,
    /// How many of the next records to persist may count as done once they are written. They are
    /// records of terms, and the sync of the record after them makes them durable.
    pub batched_records: u64,
    /// Whether [`Consensus::drain_read_messages`] has work.
    pub has_reads: bool,
    /// The number of sessions, including those that are not open yet.
    pub session_count: usize,
    /// The votes about the states of services, and what this member makes of them while it leads.
    pub fingerprints: &'a Recorder,
    /// Event counts since the start.
    pub counters: Counters,
    pub(crate) core: &'a Consensus,
}

impl Consensus {
    /// Roles, positions and counts.
    // Once this is inlined, only the fields that the caller reads are computed. So each function
    // that it calls must be `#[inline]` too, and must neither loop nor panic.
    #[inline(always)]
    #[must_use]
    pub fn status(&self) -> Status<'_> {
        let (ctx, is_leading) = (&self.ctx, self.leads());
        Status {
            role: ctx.leadership.role,
            leader: ctx.leadership.leader,
            is_leading,
            leadership_term_id: ctx.leadership.term,
            candidate_term: ctx.votes.candidate(),
            election_state: self.election.state(),
            module_state: ctx.control.state,
            toggle: if is_leading { ctx.control.toggle } else { Toggle::Inactive },
            halted: ctx.halt.as_ref(),
            commit_position: ctx.log.committed(),
            append_position: ctx.log.recorded,
            log_position: ctx.log.position,
            log_end: self.election.replay_end(),
            skips_live_log: ctx.control.follower_snapshot.skips_live_log(),
            terms: &ctx.log.terms,
            loss: ctx.loss,
            witness_of_loss: ctx.reminders.witness,
            voters: &ctx.config.members,
            incarnation: ctx.electorate.incarnation,
            memberships: &ctx.electorate.known,
            is_persisted: ctx.out.is_persisted(),
            batched_records: ctx.out.batched_records(),
            has_reads: !self.reads.is_idle() || self.reply.is_some(),
            session_count: ctx.state.sessions.count(),
            fingerprints: &ctx.fingerprints,
            counters: Counters {
                timed_out_sessions: ctx.state.sessions.timed_out,
                sessions_over_limit: ctx.state.sessions.over_limit,
                transfers: self.transfers.count,
                snapshots_alone: ctx.control.follower_snapshot.count,
                ..ctx.counters
            },
            core: self,
        }
    }
}

// The views that the agent needs in each duty cycle are inlined. A call would need a whole status.
impl<'a> Status<'a> {
    /// How far the agent may read the log now. Never below the position up to which the log is
    /// already read.
    #[inline(always)]
    #[must_use]
    pub fn log_limit(self) -> Position {
        self.core.log_limit()
    }

    /// The timestamp of an event that is appended to the log at `now`.
    #[inline(always)]
    #[must_use]
    pub fn log_time(self, now: Now) -> i64 {
        self.core.ctx.log_time_at(now)
    }

    /// When to pass in the next tick. At that time a leader sends a heartbeat or a new commit
    /// position, or appends a marker. A follower reports its position or, if the leader is silent,
    /// begins an election.
    ///
    /// Returns `None` while this member has not completed its election. During that time, the
    /// caller must pass in ticks at short intervals.
    #[inline(always)]
    #[must_use]
    pub fn tick_due(self) -> Option<Nanos> {
        let due = self.core.election.tick_due(&self.core.ctx)?;
        Some(if self.is_leading { due.min(self.core.marker_due) } else { due })
    }

    /// When the next timer is due, in units of the cluster's time; `None` if no timer is set.
    #[inline(always)]
    #[must_use]
    pub fn next_timer(self) -> Option<i64> {
        self.core.ctx.state.timers.next()
    }

    /// `None` if there is no such session.
    #[inline(always)]
    #[must_use]
    pub fn session(self, id: ClusterSessionId) -> Option<SessionStatus<'a>> {
        let it = self.core.ctx.state.sessions.session(id)?;
        Some(SessionStatus { principal: &it.principal, response_channel: &it.response_channel })
    }

    /// The session with the highest id. If a connect request does not change this value, the client
    /// was refused or redirected, and got no session.
    #[must_use]
    pub fn newest_session(self) -> Option<ClusterSessionId> {
        self.core.ctx.state.sessions.newest()
    }

    /// Up to where a service must execute the log before it answers the query with this ticket;
    /// `None` until the leader has responded.
    #[inline(always)]
    #[must_use]
    pub fn read_position(self, ticket: ReadTicket) -> Option<Position> {
        self.core.reads.position(ticket)
    }

    /// What this member knows of another one; `None` if that is neither a voter nor a guest.
    #[must_use]
    pub fn member(self, id: MemberId) -> Option<MemberStatus<'a>> {
        let member = self.core.ctx.members.get(id)?;
        Some(MemberStatus {
            is_voter: self.core.ctx.members.contains(id),
            reported_log: member.reported_log,
            reported_at: member.last_report_at,
            catchup_endpoint: member.catchup.as_ref().map(|request| &*request.catchup_endpoint),
        })
    }

    /// The introduction to send with canvass positions, votes, vote requests and new terms.
    #[must_use]
    pub fn introduction(self) -> Introduction {
        self.core.ctx.introduction()
    }

    /// This member's introduction, if a message in the queue needs it; else `None`.
    #[inline(always)]
    #[must_use]
    pub fn due_introduction(self) -> Option<Introduction> {
        let ctx = &self.core.ctx;
        ctx.out.needs_introduction().then(|| ctx.introduction())
    }

    /// Why no leader can be elected, as far as this member knows. `None` if an election may still
    /// succeed, or if this member is not in the canvass, the first step of an election.
    #[must_use]
    pub fn obstacle(self) -> Option<Obstacle> {
        self.core.ctx.obstacle(self.election_state)
    }

    /// For the model check: whether enough time has passed to force another election (V2).
    #[must_use]
    pub fn is_forced_election_due(self) -> bool {
        let ctx = &self.core.ctx;
        is_due(ctx.history.last_forced_election, ctx.wait(Wait::ForcedElection), ctx.mono())
    }

    /// How far the requests of operators have come.
    #[must_use]
    pub fn control(self) -> ControlStatus {
        let ctx = &self.core.ctx;
        let ending_count = |_| 1 + ctx.members.iter().filter(|it| it.terminated).count();
        ControlStatus {
            committed_state: ctx.control.committed_state(),
            ending_member_count: ctx.control.termination.map(ending_count),
        }
    }

    /// The snapshots of this member, and those that it has requested as the leader.
    #[inline(always)]
    #[must_use]
    pub fn snapshots(self) -> SnapshotStatus<'a> {
        let (core, control) = (self.core, &self.core.ctx.control);
        SnapshotStatus {
            is_under_way: control.state == ModuleState::Snapshot || control.snapshot.is_some(),
            result: control.reports.result.as_ref(),
            is_request_queued: control.follower_snapshot.flags_to_append.is_some(),
            follower_position: control.follower_snapshot.appended,
            can_take_alone: core.ctx.can_snapshot_alone(core.election.follows()),
        }
    }

    /// The transfer of leadership, and the preparation for a shutdown.
    #[inline(always)]
    #[must_use]
    pub fn transfer(self) -> TransferStatus {
        self.core.transfers.status(&self.core.ctx)
    }

    /// What this member waits for because of holes in its log.
    #[must_use]
    pub fn repair(self) -> RepairStatus {
        let (needed_hole, awaited_leader) =
            (self.core.ctx.needed_hole(), self.core.awaited_leader());
        RepairStatus { needed_hole, awaited_leader }
    }

    /// What this member's log has at `position`, for [`may_give`](crate::repair::may_give) and
    /// [`may_take`](crate::repair::may_take). `None` if the log does not reach that far, or is
    /// being truncated.
    #[must_use]
    pub fn piece_claim(self, position: Position) -> Option<PieceClaim> {
        self.core.piece_claim(position)
    }

    /// What the newest format waits for, and the rest of the delay; `None` if it is in force.
    #[must_use]
    pub fn awaited_for_format(self, now: Nanos) -> Option<(Awaited, Nanos)> {
        let members = self.core.ctx.members.iter().map(|it| it.id);
        self.fingerprints.awaited(members, self.is_leading, now)
    }

    /// What the clocks of the other members say about that of this one. A fault counts once it has
    /// lasted for two seconds.
    #[must_use]
    pub fn clock_verdict(self) -> ClockVerdict {
        self.core.ctx.clocks.lasting_verdict(self.core.ctx.mono())
    }
}

/// A result of [`Status::session`].
#[derive(Clone, Copy, Debug)]
pub struct SessionStatus<'a> {
    /// What the authenticator gave to the session. Authorisation depends on it. Empty if the
    /// session was restored from a snapshot, because snapshots do not contain principals.
    pub principal: &'a [u8],
    /// The channel of the session's answers, which the log and snapshots contain.
    pub response_channel: &'a str,
}

/// A result of [`Status::member`].
#[derive(Clone, Copy, Debug)]
pub struct MemberStatus<'a> {
    /// Whether the member counts for the quorums of this one.
    pub is_voter: bool,
    /// The last term of its log and the end position, as reported in its last canvass position or
    /// vote. `None` if no such report has arrived since this member last began a canvass.
    pub reported_log: Option<(LeadershipTermId, Position)>,
    /// When its last report of any kind arrived, or when this member last became leader, whichever
    /// is later. `None` if neither has happened.
    pub reported_at: Option<Nanos>,
    /// The endpoint for `ArchiveAction::StartCatchup`, as the follower sent it.
    pub catchup_endpoint: Option<&'a str>,
}

/// A result of [`Status::control`].
#[derive(Clone, Copy, Debug)]
pub struct ControlStatus {
    /// The state of the module at the commit position. That of a leader changes when it appends an
    /// action, which an election may undo.
    pub committed_state: ModuleState,
    /// While this member terminates: the number of members that are known to end, including itself.
    /// Followers tell only the leader that has requested the termination.
    pub ending_member_count: Option<usize>,
}

/// A result of [`Status::snapshots`].
#[derive(Clone, Copy, Debug)]
pub struct SnapshotStatus<'a> {
    /// Whether a snapshot is under way, also while the module is active.
    pub is_under_way: bool,
    /// The newest result that this member has determined as the leader.
    pub result: Option<&'a SnapshotResult>,
    /// Whether a request for the snapshot of a follower waits for the log. The core drops a request
    /// unless this member leads, and the follower's id fits into the flags of the request.
    pub is_request_queued: bool,
    /// The position of the last such request; `None` until it is in the log.
    pub follower_position: Option<Position>,
    /// Whether this member would take a snapshot alone if it read the leader's request now.
    pub can_take_alone: bool,
}

/// A result of [`Status::repair`].
#[derive(Clone, Copy, Debug)]
pub struct RepairStatus {
    /// The first hole that keeps this member from leading and following: it ends beyond what the
    /// member has both applied and seen committed.
    pub needed_hole: Option<Hole>,
    /// The elected leader under which this member waits for the repair of that hole. The member has
    /// compared terms with it, so the leader's log has all that this member's log has.
    pub awaited_leader: Option<MemberId>,
}
