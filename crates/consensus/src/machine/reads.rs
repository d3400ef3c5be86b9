//! Obtains [read positions](crate::read_index) for the queries of this member.

use wire::cluster::query::MemberRead;
use wire::time::{Nanos, Now};

use crate::id::MemberId;
use crate::machine::Consensus;
use crate::read_index::{ReadContext, ReadTicket};

impl Consensus {
    /// Called when a query has arrived. [`crate::Status::read_position`] takes the ticket.
    pub const fn admit_query(&mut self) -> ReadTicket {
        self.reads.take_ticket()
    }

    pub(crate) fn on_read_message(&mut self, message: &MemberRead, now: Nanos) {
        // A follower can answer its queries only once it knows the commit position, so a leader
        // sends the next one early.
        self.ctx.leadership.is_commit_awaited = true;
        let Self { ctx, election, reads, reply, .. } = self;
        // Only the leader's probes have a reply, and the newest round confirms the earlier ones.
        let keep = |to, message: &MemberRead| *reply = Some((to, *message));
        reads.on_message(&ReadContext::new(ctx, election), message, now, keep);
    }

    /// Calls `send` for each message about read positions that is due. `send` may drop a message.
    /// Returns the time at which the next call is due.
    pub fn drain_read_messages(
        &mut self,
        now: Now,
        mut send: impl FnMut(MemberId, &MemberRead),
    ) -> Nanos {
        if let Some((to, message)) = self.reply.take() {
            send(to, &message);
        }
        self.reads.advance(&ReadContext::new(&self.ctx, &self.election), now.mono, send)
    }
}
