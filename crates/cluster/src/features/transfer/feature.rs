//! Does the I/O for transfers of leadership, including the transfer that precedes an orderly
//! shutdown of the leader.

use consensus::{ElectionState, Input};
use runtime::event_log::codes::cluster as codes;
use runtime::{Halt, Now, Work};
use wire::cluster::transfer::{HandOver, MemberTransfer, ReadinessQuery, ReadinessReport};

use super::{decode_request, encode_result};
use crate::features::{Feature, Member, Route, Rows};

wire::counters! {
    pub(crate) const COUNTERS;
    /// An operator's request, while it is under way: 1 to any follower, 2 + `n` to member `n`. Then
    /// the result: -100 - `n` if member `n` leads, or the negated number of a `TransferError`. 0
    /// before the first transfer.
    CONTROL = 920, "Cluster leadership transfer control";
    /// Transfers of leadership to another member.
    COUNT = 921, "Cluster leadership transfer count" => "member_leadership_transfers_total";
}

/// The core has all the state.
pub(crate) struct Transfer;

impl Transfer {
    pub(crate) fn new(member: &mut Member, now: Now) -> Self {
        let diverts = member.config.channels.diverts_clients;
        member.core.handle(now, Input::DivertsClients(diverts));
        member.counters.set(CONTROL, 0);
        Self
    }
}

impl Feature for Transfer {
    const MESSAGES: &[Route] = &[
        Route::of::<ReadinessQuery>("member_id"),
        Route::of::<ReadinessReport>("member_id"),
        Route::of::<HandOver>("leader_member_id"),
    ];
    const COUNTERS: Rows = COUNTERS;

    fn on_message(&mut self, member: &mut Member, bytes: &[u8], now: Now) {
        let Ok(Some(message)) = MemberTransfer::decode(bytes) else { return };
        report_service_position(member, now);
        member.core.handle(now, Input::Transfer(message));
    }

    /// Passes an operator's request to the core, and its result back.
    fn on_full_pass(&mut self, member: &mut Member, now: Now) -> Result<Work, Halt> {
        let Member { core, counters, events, facts, .. } = member;
        counters.set(COUNT, core.status().counters.transfers.cast_signed());
        if let Some(result) = facts.transfer_result.take() {
            counters.set(CONTROL, encode_result(result));
            events.log(codes::STATE_CHANGE, || match result {
                Ok(leader) => format!("leadership is transferred to member {}", leader.0),
                Err(error) => format!("leadership is not transferred: {error}"),
            });
        } else if let request @ 1.. = counters.get(CONTROL) {
            core.handle(now, Input::TransferRequest(decode_request(request)));
        }
        Ok(Work::NONE)
    }

    #[inline]
    fn before_tick(&mut self, member: &mut Member, _: bool, now: Now) -> Work {
        report_service_position(member, now);
        report_padding(member, now);
        Work::NONE
    }

    #[inline]
    fn after_actions(&mut self, member: &mut Member, _: Now) -> Work {
        Work::NONE.due(member.core.status().transfer().due)
    }
}

/// The core learns of padding with the next entry. A leader that drains its log appends none, and
/// would hand over with a longer log than it has committed.
#[inline]
fn report_padding(member: &mut Member, now: Now) {
    if member.core.status().transfer().is_under_way
        && let Some(publisher) = member.log.publisher()
    {
        member.core.handle(now, Input::Padded(publisher.publication().position()));
    }
}

#[inline]
fn report_service_position(member: &mut Member, now: Now) {
    let status = member.core.status();
    if status.transfer().needs_service_position && status.election_state == ElectionState::Closed {
        // If the services have no position counters, only the module's own position counts.
        let own = status.log_position;
        let position = member.service_position(now).unwrap_or(own);
        member.core.handle(now, Input::ServicePosition(position));
    }
}
