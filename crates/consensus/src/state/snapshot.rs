//! Writes the consensus module's own state to a snapshot, and restores it.
//!
//! The agent, which does the I/O, writes the markers BEGIN and END, and encodes the items between
//! them.

use wire::cluster::rules::Signal;
use wire::position::Position;
use wire::time::Nanos;

use crate::id::{ClusterSessionId, CorrelationId, ServiceId};
use crate::interface::close_reason::CloseReason;
use crate::state::ReplicatedState;
use crate::state::session::Session;

/// One message between the markers of the module's snapshot. The variants are in the order of the
/// snapshot, except that each `Pending` is followed by its own messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)] // Fields as in Aeron's schema.
pub enum SnapshotItem<'a> {
    /// Template 105. `next_session_id` is for clients. The other fields are about the messages of
    /// service 0, and are 0 without services.
    Module {
        next_session_id: i64,
        next_service_session_id: i64,
        log_service_session_id: i64,
        pending_message_capacity: i32,
    },
    /// Template 103: an open session, or one that is closing for `close_reason`.
    Session {
        session: ClusterSessionId,
        correlation_id: CorrelationId,
        opened_log_position: Position,
        close_reason: Option<CloseReason>,
        response_stream_id: i32,
        response_channel: &'a str,
    },
    /// Template 104.
    Timer { correlation_id: CorrelationId, deadline: i64 },
    /// Template 107.
    Pending {
        next_service_session_id: i64,
        log_service_session_id: i64,
        pending_message_capacity: i32,
        service: ServiceId,
    },
    /// Template 1, then the payload.
    Message { session: ClusterSessionId, payload: &'a [u8] },
}

/// Buffer size in bytes that a reader of the snapshot needs for the messages of one service, each
/// with up to 64 bytes of headers.
fn capacity(pending: &crate::state::service::PendingMessages) -> i32 {
    let headers = pending.iter().count() * 64;
    i32::try_from(pending.bytes() + headers).unwrap_or(i32::MAX)
}

impl ReplicatedState {
    /// Passes all items of the snapshot to `write`, in order.
    pub(crate) fn snapshot(&self, mut write: impl FnMut(SnapshotItem<'_>)) {
        let first = self.services.pending.first();
        write(SnapshotItem::Module {
            next_session_id: self.sessions.next_committed_id,
            next_service_session_id: first.map_or(0, |pending| pending.next_id),
            log_service_session_id: first.map_or(0, |pending| pending.log_id),
            pending_message_capacity: first.map_or(0, capacity),
        });
        for (session, details) in self.sessions.iter() {
            // A close reason that only the leader knows is left out, because the snapshots of all
            // members must be equal.
            let close_reason = details.is_closed_by_service.then_some(CloseReason::ServiceAction);
            write(SnapshotItem::Session {
                session,
                correlation_id: details.correlation_id,
                opened_log_position: details.opened,
                close_reason,
                response_stream_id: details.response_stream_id,
                response_channel: &details.response_channel,
            });
        }
        for (correlation_id, deadline) in self.timers.iter() {
            // Not all members have this timer. After a restore it would fire without a check.
            if deadline == 0 && Signal::of(correlation_id.0).is_some_and(Signal::is_proposal) {
                continue;
            }
            write(SnapshotItem::Timer { correlation_id, deadline });
        }
        for (index, pending) in self.services.pending.iter().enumerate() {
            // If no message waits, the snapshot stores `log_id + 1` as the id of the next message.
            // `next_id` can be lower: the log has the messages that the leader's service offered,
            // and this member's service may have failed to offer one of them. If the snapshot had
            // the lower id, the service's next message would get this id after a restart. The log
            // already has a message with this id, so the new message would be dropped.
            let is_empty = pending.iter().next().is_none();
            write(SnapshotItem::Pending {
                next_service_session_id: if is_empty {
                    pending.log_id + 1
                } else {
                    pending.next_id
                },
                log_service_session_id: pending.log_id,
                pending_message_capacity: capacity(pending),
                service: ServiceId(i32::try_from(index).unwrap_or(i32::MAX)),
            });
            for message in pending.iter() {
                let (session, payload) = (message.id, &*message.payload);
                write(SnapshotItem::Message { session, payload });
            }
        }
    }

    /// Restores one item of a snapshot. Returns false if it contradicts the items before it, or the
    /// configuration of this member.
    pub(crate) fn restore(&mut self, item: SnapshotItem<'_>, now: Nanos) -> bool {
        match item {
            SnapshotItem::Module {
                next_session_id,
                next_service_session_id,
                log_service_session_id,
                ..
            } => {
                self.sessions.restore_next_id(next_session_id);
                // The ids of service messages are negative; 0 means that there was no service. If a
                // `Pending` item of service 0 follows, its ids replace these.
                if let Some(first) = self.services.pending.first_mut()
                    && log_service_session_id < 0
                {
                    first.restore(next_service_session_id, log_service_session_id);
                }
                true
            }
            SnapshotItem::Session {
                session,
                correlation_id,
                opened_log_position,
                close_reason,
                response_stream_id,
                response_channel,
            } => {
                let (stream, opened) = (response_stream_id, opened_log_position);
                let restored =
                    Session::from_log(correlation_id, stream, response_channel, opened, now)
                        .restored(close_reason);
                let next = self.sessions.next_committed_id;
                self.sessions.on_open_event(session, restored);
                session.0 > 0 && session.0 < next
            }
            SnapshotItem::Timer { correlation_id, deadline } => {
                self.timers.insert(correlation_id, deadline);
                true
            }
            SnapshotItem::Pending {
                next_service_session_id,
                log_service_session_id,
                service,
                ..
            } => match self.services.pending_of(service) {
                Some(pending) => {
                    pending.restore(next_service_session_id, log_service_session_id);
                    true
                }
                None => false,
            },
            SnapshotItem::Message { session, payload } => {
                // The id of a service message contains the id of the service: see
                // `PendingMessages`.
                let service = ServiceId(((session.0 >> 56) & 0x7F) as i32);
                self.services
                    .pending_of(service)
                    .is_some_and(|pending| pending.restore_message(session, payload))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use wire::cluster::rules::Limit;

    use super::*;
    use crate::state::service::Services;
    use crate::state::session::Sessions;

    #[test]
    fn a_snapshot_has_no_proposal_that_other_members_may_lack() {
        let (sessions, services) = (Sessions::new(1, Nanos(1)), Services::new(1, 1));
        let mut state = ReplicatedState { sessions, services, timers: Default::default() };
        let limits = [Signal::Constant(Limit::KeyTime, 1), Signal::SetLimit(Limit::KeyBytes, 1)];
        let others = [Signal::Begin(2), Signal::Switch(2), Signal::Rehearse(2), Signal::Skipped(7)];
        for signal in limits.into_iter().chain(others) {
            state.timers.schedule(CorrelationId(signal.id()), 0, None);
        }
        let mut written = alloc::vec::Vec::new();
        state.snapshot(|item| {
            if let SnapshotItem::Timer { correlation_id, .. } = item {
                written.push(correlation_id.0);
            }
        });
        assert_eq!(written, [Signal::Skipped(7).id()]);
    }
}
