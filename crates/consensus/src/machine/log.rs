//! What the agent has appended to the log, and what it has read there.

use wire::position::Position;
use wire::time::Now;

use crate::election::Election;
use crate::id::ClusterSessionId;
use crate::interface::input::Input;
use crate::machine::Consensus;

/// Methods for the agent, which reads and writes the log. The core itself does no I/O.
impl Consensus {
    /// Reports that a session message was appended, and that the log now ends at `position`. Also
    /// counts the message as activity of its session, which [`Input::Appended`] alone does not.
    pub fn appended(&mut self, session: ClusterSessionId, position: Position, now: Now) {
        self.handle(now, Input::Appended(position));
        self.ctx.progress.has_heard_client = true;
        self.ctx.state.sessions.touch(session, now.mono);
    }

    /// Reports that the rest of a message was read, but not its beginning. The message ends at
    /// `position`. This happens if this member appended the message as the leader, and lost its
    /// leadership when only a part of the message was committed. A leader does not read what it
    /// appends, so this member reads the log only from the end of the committed part on.
    pub(crate) fn read_rest(&mut self, position: Position, now: Now) {
        if self.may_read(position) {
            self.ctx.state.services.on_remaining_fragments(position);
            self.ctx.state.sessions.on_remaining_fragments(position, now.mono);
        }
        self.handle(now, Input::Consumed(position));
    }

    /// Handles an input that reports that the log was read or appended to.
    #[inline]
    pub(crate) fn on_log(&mut self, input: &Input<'_>) {
        match *input {
            Input::Log { position, ref event } if self.may_read(position) => {
                self.ctx.on_log_event(position, event);
            }
            Input::Consumed(position) if self.may_read(position) => self.ctx.consumed(position),
            Input::Appended(position) if self.leads() && position > self.ctx.log.published => {
                let time = self.ctx.log_time();
                self.ctx.log.on_append(position, time);
            }
            _ => {}
        }
    }

    /// Padding has no time stamp, so it leaves the log's time as it is.
    pub(crate) fn on_padded(&mut self, end: Position) {
        if self.leads() && end > self.ctx.log.published {
            self.ctx.log.on_append(end, self.ctx.log.time);
        }
    }

    #[inline]
    pub(crate) fn on_written(&mut self, position: Position) {
        if self.leads() {
            self.ctx.log.written = position;
        }
    }

    pub(crate) fn log_limit(&self) -> Position {
        let ctx = &self.ctx;
        if !ctx.control.is_running() || ctx.control.follower_snapshot.blocks_reading() {
            return ctx.log.position;
        }
        let limit = match &self.election {
            Election::Leader(leader) => leader.read_limit(),
            Election::Follower(follower) => follower.read_limit(ctx),
            _ => None,
        };
        limit.unwrap_or(ctx.log.position).max(ctx.log.position)
    }

    fn may_read(&self, position: Position) -> bool {
        self.ctx.log.position < position && position <= self.log_limit()
    }
}
