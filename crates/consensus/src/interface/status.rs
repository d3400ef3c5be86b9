//! What the agent, which does the I/O, reads from the consensus core: positions, roles, states and
//! event counts for its counters, and data for its messages.

use wire::position::Position;
use wire::time::Nanos;

use crate::context::{Counters, Halt};
use crate::election::ElectionState;
use crate::election::leadership::Role;
use crate::interface::id::{ClusterSessionId, LeadershipTermId, MemberId};
use crate::log::loss::Loss;
use crate::log::term::TermTable;
use crate::state::control::{ModuleState, Toggle};
use crate::{Consensus, Introduction, Obstacle};

/// A view of the core that changes nothing: see [`Consensus::status`].
#[derive(Clone, Copy, Debug)]
pub struct Status<'a>(pub(crate) &'a Consensus);

impl<'a> Status<'a> {
    /// Services may read up to here (counter type 203). Never falls while this member runs.
    #[must_use]
    pub fn commit_position(self) -> Position {
        self.0.ctx.log.committed()
    }

    /// The end of this member's recording, as last reported by the archive.
    #[must_use]
    pub fn append_position(self) -> Position {
        self.0.ctx.log.recorded
    }

    /// The position up to which the module has applied the log.
    #[must_use]
    pub fn log_position(self) -> Position {
        self.0.ctx.log.position
    }

    /// The latest term in which this member has followed or led (counter type 239).
    #[must_use]
    pub fn leadership_term_id(self) -> LeadershipTermId {
        self.0.ctx.leadership.term
    }

    /// The part of the log that was lost and is not recovered yet. This member does not vote until
    /// that part is recovered (rule H1 in docs/internals/election.md).
    #[must_use]
    pub fn loss(self) -> Option<Loss> {
        self.0.ctx.loss
    }

    /// The recorded leadership terms.
    #[must_use]
    pub fn terms(self) -> &'a TermTable {
        &self.0.ctx.log.terms
    }

    /// The leader, as far as this member knows.
    #[must_use]
    pub fn leader(self) -> Option<MemberId> {
        self.0.ctx.leadership.leader
    }

    /// Whether this member is the leader and its election has ended. Only then does it accept
    /// ingress.
    #[must_use]
    pub fn is_leading(self) -> bool {
        self.0.leads()
    }

    /// The role of this member (counter type 201).
    #[must_use]
    pub fn role(self) -> Role {
        self.0.ctx.leadership.role
    }

    /// The state of the election (counter type 207).
    #[must_use]
    pub fn election_state(self) -> ElectionState {
        self.0.election.state()
    }

    /// The state of the module (counter type 200).
    #[must_use]
    pub fn module_state(self) -> ModuleState {
        self.0.ctx.control.state
    }

    /// The state of the module at the commit position. That of a leader changes when it appends an
    /// action, which an election may undo.
    #[doc(hidden)]
    #[must_use]
    pub fn committed_module_state(self) -> ModuleState {
        self.0.ctx.control.committed_state()
    }

    /// While this member terminates: the number of members that are known to end, including itself.
    /// Followers tell only the leader that has requested the termination.
    #[doc(hidden)]
    #[must_use]
    pub fn ending_member_count(self) -> Option<usize> {
        let ctx = &self.0.ctx;
        ctx.control.termination.map(|_| 1 + ctx.members.iter().filter(|it| it.terminated).count())
    }

    /// The control toggle (counter type 202), as the agent has to publish it.
    #[must_use]
    pub fn toggle(self) -> Toggle {
        if self.0.leads() { self.0.ctx.control.toggle } else { Toggle::Inactive }
    }

    /// Why this member must stop; `None` while it may run. A member that must stop takes part in no
    /// election and commits nothing. Drain its queues until [`Self::is_persisted`], then end it.
    #[must_use]
    pub fn halted(self) -> Option<&'a Halt> {
        self.0.ctx.halt.as_ref()
    }

    /// Event counts since the start.
    #[must_use]
    pub fn counters(self) -> Counters {
        self.0.ctx.counters
    }

    /// Sessions closed by a timeout since the start (counter type 213).
    #[must_use]
    pub fn timed_out_sessions(self) -> u64 {
        self.0.ctx.state.sessions.timed_out
    }

    /// Clients that were refused since the start, because too many sessions were open.
    #[must_use]
    pub fn sessions_over_limit(self) -> u64 {
        self.0.ctx.state.sessions.over_limit
    }

    /// Returns three values for each member:
    ///
    /// - Its id.
    /// - The last term of its log and the end position, as reported in its last canvass position or
    ///   vote. `None` if no such report has arrived since this member last began a canvass.
    /// - When its last report of any kind arrived, or when this member last became leader,
    ///   whichever is later. `None` if neither has happened.
    pub fn member_views(
        self,
    ) -> impl Iterator<Item = (MemberId, Option<(LeadershipTermId, Position)>, Option<Nanos>)> {
        self.0
            .ctx
            .members
            .iter()
            .map(|member| (member.id, member.reported_log, member.last_report_at))
    }

    /// The endpoint for `ArchiveAction::StartCatchup`, as the follower sent it.
    #[must_use]
    pub fn catchup_endpoint(self, member: MemberId) -> Option<&'a str> {
        let request = self.0.ctx.members.get(member)?.catchup.as_ref();
        request.map(|request| &*request.catchup_endpoint)
    }

    /// The session with the highest id. If a connect request does not change this value, the client
    /// was refused or redirected, and got no session.
    #[must_use]
    pub fn newest_session(self) -> Option<ClusterSessionId> {
        self.0.ctx.state.sessions.newest()
    }

    /// When the next timer is due, in units of the cluster's time; `None` if no timer is set.
    #[must_use]
    pub fn next_timer(self) -> Option<i64> {
        self.0.ctx.state.timers.next()
    }

    /// Whether every requested [`Persist`](crate::Persist) action is done.
    #[must_use]
    pub fn is_persisted(self) -> bool {
        self.0.ctx.out.is_persisted()
    }

    /// The principal that the authenticator gave to a session. Authorisation depends on it. Empty
    /// if the session was restored from a snapshot, because snapshots do not contain principals.
    #[must_use]
    pub fn principal(self, session: ClusterSessionId) -> Option<&'a [u8]> {
        self.0.ctx.state.sessions.session(session).map(|session| &*session.principal)
    }

    /// The channel of a session's answers, which the log and snapshots contain.
    #[must_use]
    pub fn response_channel(self, session: ClusterSessionId) -> Option<&'a str> {
        self.0.ctx.state.sessions.session(session).map(|session| &*session.response_channel)
    }

    /// The introduction to send with canvass positions, votes, vote requests and new terms.
    #[must_use]
    pub fn introduction(self) -> Introduction {
        self.0.ctx.introduction()
    }

    /// This member's introduction, if a message in the queue needs it; else `None`.
    #[must_use]
    pub fn due_introduction(self) -> Option<Introduction> {
        self.0.ctx.out.needs_introduction().then(|| self.0.ctx.introduction())
    }

    /// Why no leader can be elected, as far as this member knows. `None` if an election may still
    /// succeed, or if this member is not in the canvass, the first step of an election.
    #[must_use]
    pub fn obstacle(self) -> Option<Obstacle> {
        self.0.ctx.obstacle(&self.0.election)
    }

    /// The number of sessions, including those that are not open yet.
    #[must_use]
    pub fn session_count(self) -> usize {
        self.0.ctx.state.sessions.count()
    }
}
