//! Does the I/O for transfers of leadership, including the transfer that precedes an orderly
//! shutdown of the leader.

use consensus::{ElectionState, Input};
use runtime::event_log::codes::cluster as codes;
use runtime::{Halt, Now, Work};
use wire::cluster::transfer::{HandOver, MemberTransfer, ReadinessQuery, ReadinessReport};

use crate::features::operators::control::{Failure, Request};
use crate::features::{Feature, Member, Route, Rows};

wire::counters! {
    pub(crate) const COUNTERS;
    /// Transfers of leadership to another member.
    COUNT = 921, "Cluster leadership transfer count" => "member_leadership_transfers_total";
}

/// The core has all the state.
pub(crate) struct Transfer;

impl Transfer {
    pub(crate) fn new(member: &mut Member, now: Now) -> Self {
        let diverts = member.config.channels.diverts_clients;
        member.core.handle(now, Input::DivertsClients(diverts));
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
        let Member { core, counters, events, facts, requests, .. } = member;
        counters.set(COUNT, core.status().counters.transfers.cast_signed());
        let request =
            requests.under_way().into_iter().find(|it| matches!(it, Request::Transfer(_)));
        if let Some(result) = facts.transfer_result.take() {
            let reply = result.map(|leader| leader.0).map_err(Failure::NotTransferred);
            request.inspect(|&request| requests.finish(request, &reply));
            events.log(codes::STATE_CHANGE, || match result {
                Ok(leader) => format!("leadership is transferred to member {}", leader.0),
                Err(error) => format!("leadership is not transferred: {error}"),
            });
        } else if let Some(Request::Transfer(to)) = request {
            core.handle(now, Input::TransferRequest(to));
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
