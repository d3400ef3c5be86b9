//! Advances the [snapshot of a follower](crate::snapshot::follower), and the
//! [reports](crate::snapshot::report) about snapshots.

use wire::cluster::retention::follower_snapshot_flags;
use wire::position::Position;
use wire::time::Nanos;

use crate::context::Context;
use crate::context::leadership::Role;
use crate::context::waits::Wait;
use crate::id::{LeadershipTermId, MemberId};
use crate::interface::action::{ArchiveAction, ServiceAction};
use crate::interface::input::{ArchiveInput, Input};
use crate::interface::message::{PeerMessage, SnapshotPosition, SnapshotState};
use crate::snapshot::follower::Stage;
use crate::snapshot::report::FIRST_REPORT_TIMEOUT;
use crate::state::control::ModuleState;
use crate::state::service::Barrier;

impl Context {
    /// Called for a snapshot request with flags, which ends at `position`.
    pub(crate) fn on_flagged_snapshot(
        &mut self,
        position: Position,
        term: LeadershipTermId,
        flags: i32,
    ) {
        if follower_snapshot_flags(self.id().0) == Some(flags) {
            self.control.follower_snapshot.received = Some((position, term));
        }
    }

    /// Whether the election goes on without the services, which are busy with a snapshot.
    pub(crate) fn is_held_by_snapshot(&self) -> bool {
        let own = &self.control.follower_snapshot;
        own.is_overdue
            && match self.control.state {
                ModuleState::Init => true,
                ModuleState::Snapshot => {
                    own.is_abandoned && self.state.services.awaits(Barrier::Snapshot)
                }
                _ => false,
            }
    }

    /// Where this follower joins the log of its leader, and later how far it has got there.
    pub(crate) const fn followed_position(&self) -> Position {
        match self.control.follower_snapshot.is_recording_only() {
            true => self.log.recorded,
            false => self.log.position,
        }
    }

    #[inline]
    pub(crate) fn can_snapshot_alone(&self, follows: bool) -> bool {
        let own = &self.control.follower_snapshot;
        follows
            && self.control.state == ModuleState::Active
            && self.control.termination.is_none()
            && self.loss.is_none()
            && own.services_accept
            && !own.blocks_reading()
    }

    /// Takes the next step after `input` was handled. `follows` means that this member is a
    /// follower whose election is complete.
    pub(crate) fn advance_follower_snapshot(&mut self, input: &Input<'_>, follows: bool) {
        self.control.follower_snapshot.is_abandoned &= self.control.state == ModuleState::Snapshot;
        if let Some((position, term)) = self.control.follower_snapshot.received.take()
            && self.can_snapshot_alone(follows)
        {
            self.control.state = ModuleState::Snapshot;
            self.control.follower_snapshot.stage = Stage::Writing { is_cancelled: false };
            self.control
                .follower_snapshot
                .commands
                .push_back(ServiceAction::TakeSnapshot(position));
            self.begin_snapshot(position, term);
        }
        let from = self.log.position;
        self.control.follower_snapshot.stage = match (self.control.follower_snapshot.stage, input) {
            (Stage::Writing { .. }, _) if self.control.is_running() => {
                self.out.archive(ArchiveAction::StartReplay { from, to: Position(i64::MAX) });
                Stage::Opening
            }
            // Cancels the snapshot, because the leader waits only a limited time for its followers
            // to terminate.
            (Stage::Writing { .. }, _) if self.control.termination.is_some() => {
                return self.control.follower_snapshot.cancel(from);
            }
            (Stage::Opening, &Input::Archive(ArchiveInput::ImageJoined { session_id, .. })) => {
                let (to, is_startup, is_leader) = (None, false, false);
                self.join_log(ServiceAction::JoinLog {
                    from,
                    to,
                    session_id,
                    is_startup,
                    is_leader,
                });
                Stage::Joining
            }
            (Stage::Joining, _) if self.state.services.is_joined() => Stage::Replaying,
            _ => return,
        };
    }
}

impl Context {
    /// As a follower: reports this member's snapshot to the leader. As the leader: decides whether
    /// the snapshot counts as taken. Does neither during an election, when `is_election_complete`
    /// is false.
    pub(crate) fn advance_snapshot_reports(
        &mut self,
        input: &Input<'_>,
        is_election_complete: bool,
    ) {
        let (now, interval) = (self.mono(), self.wait(Wait::HeartbeatInterval));
        let pending = self.control.snapshot.as_ref();
        let pending = pending
            .map(|pending| (pending.position, pending.services.as_deref().unwrap_or_default()));
        let (count, is_durable) = (self.counters.snapshots, self.out.is_persisted());
        let reports = &mut self.control.reports;
        reports.update_own(pending, count, is_durable);
        if !is_election_complete {
            reports.tally = None;
            return;
        }
        if self.leadership.role == Role::Leader {
            if let Input::Peer(PeerMessage::SnapshotPosition(m)) = input
                && m.leadership_term_id == self.leadership.term
            {
                reports.on_report(m.follower_member_id, m.log_position, m.state);
            }
            let (id, quorum) = (self.config.member_id, self.config.quorum());
            // A member that writes a large snapshot may send nothing for a while. So it counts as
            // active for at least 2 s after its last message, even if the heartbeat timeout is
            // shorter.
            let timeout = self.wait(Wait::Heartbeat).max(FIRST_REPORT_TIMEOUT);
            let is_active =
                |reported_at: Option<Nanos>| reported_at.is_some_and(|at| at + timeout > now);
            let members =
                self.members.iter().map(|member| (member.id, is_active(member.last_report_at)));
            self.control.reports.decide(id, members, quorum, now);
            return;
        }
        reports.tally = None;
        // An outgoing message is held back until all earlier writes to disk are durable. A report
        // could be outdated by then, so this member sends none while such writes are pending.
        let Some(leader) = self.leadership.leader.filter(|_| is_durable) else { return };
        if let Some(report) = reports.take_due_report((leader, self.leadership.term), interval, now)
        {
            self.send_snapshot_report(leader, report);
        }
    }

    /// As a follower that ends at `position`: reports its snapshot there, because it cannot repeat
    /// the report later.
    pub(crate) fn report_last_snapshot(&mut self, leader: MemberId, position: Position) {
        if let Some(own) = self.control.reports.own.as_ref().filter(|it| it.position == position) {
            self.send_snapshot_report(leader, (position, own.state));
        }
    }

    fn send_snapshot_report(
        &mut self,
        leader: MemberId,
        (log_position, state): (Position, SnapshotState),
    ) {
        let (leadership_term_id, follower_member_id) = (self.leadership.term, self.id());
        let message =
            SnapshotPosition { leadership_term_id, log_position, follower_member_id, state };
        self.send(leader, PeerMessage::SnapshotPosition(message));
    }
}
