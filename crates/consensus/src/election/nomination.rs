//! NOMINATE: a member waits before it requests votes, so that members do not become candidates at
//! the same time.

use wire::time::Nanos;

use super::{Election, ballot, canvass};
use crate::context::Context;
use crate::context::waits::{Wait, is_due};
use crate::interface::input::Input;
use crate::interface::message::PeerMessage;

/// This member becomes candidate at the time `at`, unless by then it has found a leader or has
/// voted for another candidate.
#[derive(Clone, Debug)]
pub(crate) struct Nominate {
    at: Nanos,
    last_sent: Option<Nanos>,
}

impl Nominate {
    /// `last_sent` is when this member last reported its log. Unless that was in this duty cycle,
    /// this member reports its log again at once. A peer may have entered the canvass since the
    /// last report, and such a peer needs the reports of other members to become a candidate. That
    /// peer may even be the one that should become candidate first: see `Waits::nomination_delay`.
    pub(crate) fn new(at: Nanos, last_sent: Option<Nanos>, now: Nanos) -> Self {
        Self { at, last_sent: last_sent.filter(|&sent| sent == now) }
    }

    /// How long this member waits before it becomes candidate.
    pub(crate) fn delay(ctx: &mut Context, is_first: bool) -> Nanos {
        let place = ctx.members.others().filter(|&id| id < ctx.id()).count();
        let (waits, is_node_start) = (&mut ctx.waits, ctx.history.is_extended_canvass);
        let in_turn = waits.delay_in_turn(place);
        in_turn.unwrap_or_else(|| waits.nomination_delay(is_first, is_node_start))
    }

    pub(crate) fn handle(self, ctx: &mut Context, input: &Input<'_>) -> Election {
        match input {
            Input::Peer(PeerMessage::RequestVote(m)) => {
                ballot::on_request(ctx, m).unwrap_or(Election::Nominate(self))
            }
            // This member may follow the leader only if the leader's term is at least as high as
            // this member's last log term and the term of its last vote for another candidate.
            Input::Peer(PeerMessage::NewLeadershipTerm(m))
                if m.leadership_term_id >= ctx.log.terms.last()
                    && m.leadership_term_id >= ctx.votes.promised() =>
            {
                canvass::resume(ctx, input)
            }
            _ => {
                canvass::on_peer_report(ctx, input);
                Election::Nominate(self)
            }
        }
    }

    pub(crate) fn advance(mut self, ctx: &mut Context) -> Election {
        let now = ctx.mono();
        if now >= self.at {
            return ballot::become_candidate(ctx);
        }
        if is_due(self.last_sent, ctx.wait(Wait::CanvassInterval), now) {
            self.last_sent = Some(now);
            let message = ctx.canvass_position();
            ctx.send_all(&message);
        }
        Election::Nominate(self)
    }
}
