//! The leader that this member follows, or its own leadership.

use wire::position::Position;
use wire::time::Nanos;

use crate::context::succession::Succession;
use crate::context::waits::Wait;
use crate::id::{LeadershipTermId, MemberId};
use crate::interface::config::Config;
use crate::state::session::ClusterInfo;

/// Role of this member in the cluster (counter type 201).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)] // Aeron's names.
pub enum Role {
    Follower = 0,
    Candidate = 1,
    Leader = 2,
}

/// A leader whose term table (the log position at which each term begins) agrees with that of this
/// member up to `log_term` (rule F1 in docs/internals/election.md).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct VerifiedLeader {
    pub(crate) leader: MemberId,
    /// The term in which the leader leads.
    pub(crate) term: LeadershipTermId,
    pub(crate) log_term: LeadershipTermId,
}

/// The present leadership, as far as this member knows.
#[derive(Clone, Debug)]
pub(crate) struct Leadership {
    /// The term in which this member follows or leads, or did so last. Aeron calls it
    /// `leadershipTermId`.
    pub(crate) term: LeadershipTermId,
    pub(crate) leader: Option<MemberId>,
    pub(crate) role: Role,
    /// On a follower, this is the commit position that its leader has sent (F4). On the leader, it
    /// is the commit position that the leader has sent to its followers.
    pub(crate) commit_position: Position,
    /// Whether a follower has asked for a read position since this leader's last commit position.
    pub(crate) is_commit_awaited: bool,
    /// The last leader, if it closed its log in an orderly shutdown, or if its process has probably
    /// ended. Elections do not wait for its vote.
    pub(crate) closed_leader: Option<MemberId>,
    /// The last term in which this member began an election because the leader's host refused
    /// messages (no socket was bound to the leader's port). Usually the leader's process has then
    /// ended. But if this member later follows the same leader in the same term, the process was
    /// still running. So after further refusals in that term, this member waits longer before it
    /// begins another election.
    pub(crate) unreachable_term: Option<LeadershipTermId>,
    /// The member that was named as successor in the most recent transfer of leadership.
    pub(crate) succession: Option<Succession>,
    /// When this member last accepted a leader's message, or completed an election as the leader.
    /// If neither has happened yet, this is the time at which the member started.
    pub(crate) last_update: Nanos,
    pub(crate) verified: Option<VerifiedLeader>,
}

impl Leadership {
    /// Minimum time from this leader's last commit position to the next one; `None` if that is due.
    pub(crate) const fn commit_interval(&self, next: Position) -> Option<Wait> {
        /// A follower receives only one window beyond what its services have read, by default 128
        /// KiB. With a commit position in each interval alone, the log would carry at most 64 MB/s.
        const UNANNOUNCED_MAX: i64 = 16 << 10;
        if next.0.saturating_sub(self.commit_position.0) >= UNANNOUNCED_MAX {
            return None;
        }
        Some(if self.is_commit_awaited {
            Wait::AwaitedCommitInterval
        } else {
            Wait::CommitInterval
        })
    }

    pub(crate) const fn new(term: LeadershipTermId, now: Nanos) -> Self {
        Self {
            term,
            leader: None,
            role: Role::Follower,
            commit_position: Position(0),
            is_commit_awaited: false,
            closed_leader: None,
            unreachable_term: None,
            succession: None,
            last_update: now,
            verified: None,
        }
    }

    /// Follows a leader. Commit positions that an earlier leader sent do not count (F4).
    pub(crate) fn follow(&mut self, leader: MemberId, term: LeadershipTermId) {
        if self.leader != Some(leader) || self.term != term {
            self.commit_position = Position(0);
        }
        self.leader = Some(leader);
        self.term = term;
        self.role = Role::Follower;
    }

    /// This member, `own`, has won `term`.
    pub(crate) fn lead(&mut self, own: MemberId, term: LeadershipTermId) {
        self.term = term;
        self.leader = Some(own);
        self.role = Role::Leader;
        self.closed_leader = None;
    }

    /// The followed leader has committed the log up to `position`.
    pub(crate) fn on_commit_position(&mut self, position: Position) {
        self.commit_position = self.commit_position.max(position);
    }

    /// Forgets the leader, because this member neither leads nor follows now.
    pub(crate) fn end(&mut self) {
        self.role = Role::Follower;
        self.leader = None;
    }

    /// Forgets the leader and all that it reported, because this member closes the log to begin an
    /// election.
    pub(crate) fn leave(&mut self) {
        self.end();
        self.commit_position = Position(0);
        self.verified = None;
    }

    /// The information about the cluster that this member includes in events for clients.
    pub(crate) fn cluster_info<'a>(&self, config: &'a Config) -> ClusterInfo<'a> {
        let (term, leader) = (self.term, self.leader);
        ClusterInfo { term, leader, ingress_endpoints: &config.ingress_endpoints }
    }
}
