//! Does the I/O for transfers of leadership, including the transfer that precedes an orderly
//! shutdown of the leader.

use consensus::{ClientNotice, ElectionState, Extension};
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
        member.core.handle_extension(now, Extension::DivertsClients(diverts));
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
        member.core.handle_extension(now, Extension::Transfer(message));
    }

    /// Passes an operator's request to the core, and its result back.
    fn on_full_pass(&mut self, member: &mut Member, now: Now) -> Result<Work, Halt> {
        let Member { core, counters, events, .. } = member;
        counters.set(COUNT, core.status().transfer_count().cast_signed());
        if let Some(result) = core.take_transfer_result() {
            counters.set(CONTROL, encode_result(result));
            events.log(codes::STATE_CHANGE, || match result {
                Ok(leader) => format!("leadership is transferred to member {}", leader.0),
                Err(error) => format!("leadership is not transferred: {error}"),
            });
        } else if let request @ 1.. = counters.get(CONTROL) {
            core.handle_extension(now, Extension::TransferRequest(decode_request(request)));
        }
        Ok(Work::NONE)
    }

    #[inline]
    fn before_tick(&mut self, member: &mut Member, _: bool, now: Now) -> Work {
        report_service_position(member, now);
        report_padding(member, now);
        Work::NONE
    }

    /// Sends the core's messages to other members and its notices to clients.
    fn after_actions(&mut self, member: &mut Member, _: Now) -> Work {
        let Member { core, peers, clients, settings, .. } = member;
        let messages =
            core.drain_transfer_messages(|to, message| peers.send_to(to, |it| message.encode(it)));
        let notices = core.drain_transfer_notices(|session, notice| {
            if matches!(notice, ClientNotice::Divert(_)) {
                clients.ingress.expect_new_image(session);
            }
            clients.egress.send_notice(session, notice, settings)
        });
        Work::done(messages + notices).due(core.status().transfer_due())
    }
}

/// The core learns of padding with the next entry. A leader that drains its log appends none, and
/// would hand over with a longer log than it has committed.
#[inline]
fn report_padding(member: &mut Member, now: Now) {
    if member.core.status().is_transferring()
        && let Some(publisher) = member.log.publisher()
    {
        member.core.handle_extension(now, Extension::Padded(publisher.publication().position()));
    }
}

#[inline]
fn report_service_position(member: &mut Member, now: Now) {
    let status = member.core.status();
    if status.needs_service_position() && status.election_state() == ElectionState::Closed {
        // If the services have no position counters, only the module's own position counts.
        let own = status.log_position();
        let position = member.service_position(now).unwrap_or(own);
        member.core.handle_extension(now, Extension::ServicePosition(position));
    }
}
