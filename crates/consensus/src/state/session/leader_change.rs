//! What happens to client sessions when this member loses or wins the leadership.

use alloc::vec::Vec;

use wire::position::Position;
use wire::time::Nanos;

use super::{ClusterInfo, Session, Sessions, Stage, is_pending};
use crate::id::{ClusterSessionId, CorrelationId};
use crate::interface::action::{ClientAction, EventCode};
use crate::interface::close_reason::CloseReason;

impl Sessions {
    /// Called when an election begins. Undoes the session events beyond the commit position
    /// `position`, and disconnects all clients.
    pub(crate) fn roll_back(&mut self, position: Position, info: ClusterInfo<'_>, now: Nanos) {
        self.uncommitted_ids.clear();
        self.look_at_all();
        // A session whose close event was not committed has not ended, so it is put back.
        for (at, id, session) in core::mem::take(&mut self.uncommitted_closed) {
            if at > position {
                self.sessions.insert(id, session);
            }
        }
        // A long open event has several fragments in the log, and the commit position may lie
        // between them. Only the first uncommitted event can be divided in this way. From now on
        // this member reads the log from the commit position, so it never reads the beginning of
        // that event. It keeps the session here instead: if the next leader's log has the remaining
        // fragments, `on_remaining_fragments` opens the session again.
        let uncommitted = self.sessions.iter().filter(|(_, session)| session.opened > position);
        if let Some((&id, session)) = uncommitted.min_by_key(|(_, session)| session.opened) {
            self.first_uncommitted = Some((id, session.clone()));
        }
        let ids: Vec<ClusterSessionId> = self.sessions.keys().copied().collect();
        for id in ids {
            let Some(session) = self.sessions.get_mut(&id) else { continue };
            // Only sessions with a committed open event continue under the next leader.
            if !is_pending(session.stage) && session.opened <= position {
                // `disconnect` clears the client's queue, which may contain an unsent OK event.
                // This member then sends the OK event when it next becomes leader.
                let is_ok_waiting =
                    self.queues.get(&id).is_some_and(|queue| queue.iter().any(is_ok_event));
                session.is_ok_sent &= !is_ok_waiting;
                self.disconnect(id);
                continue;
            }
            // The client of an open session gets the event `Closed`. So does a client for which
            // actions are still queued: it gets the event after them. Any other client is only
            // disconnected.
            let was_open = session.stage == Stage::Open;
            self.sessions.remove(&id);
            if was_open || self.queues.contains_key(&id) {
                let none = CorrelationId(-1);
                self.push(id, info.event(none, EventCode::Closed, "election"));
                self.push(id, ClientAction::Disconnect);
                self.leaving.insert(id, now + self.timeout);
            } else {
                self.disconnect(id);
            }
        }
        self.next_id = self.next_committed_id;
    }

    /// Called when this member has become leader. Notifies the clients of open sessions. If this
    /// was the first election since the start of the node (`is_first`), closes these sessions
    /// instead, as Aeron does.
    pub(crate) fn begin_leadership(&mut self, is_first: bool, info: ClusterInfo<'_>, now: Nanos) {
        self.next_id = self.next_committed_id;
        // `first_uncommitted` waits for the remaining fragments of an open event. A new leader has
        // read its whole log, so these fragments can no longer follow.
        self.first_uncommitted = None;
        self.disconnect_leaving();
        self.look_at_all();
        let ids: Vec<ClusterSessionId> = self.sessions.keys().copied().collect();
        for id in ids {
            let Some(session) = self.sessions.get_mut(&id) else { continue };
            (session.last_activity, session.is_missing) = (now, true);
            // A session may have timed out in an earlier term of this leader, and its close event
            // may never have been committed. Such a session is treated as open, because its client
            // may have been active under another leader since.
            if matches!(session.stage, Stage::Open | Stage::Closing(CloseReason::Timeout)) {
                session.stage = if session.is_closed_by_service {
                    Stage::Closing(CloseReason::ServiceAction)
                } else if is_first {
                    Stage::Closing(CloseReason::Timeout)
                } else {
                    Stage::Open
                };
            }
            let (correlation_id, was_ok_sent) = (session.correlation_id, session.is_ok_sent);
            let is_open = session.stage == Stage::Open;
            session.is_ok_sent |= is_open;
            let connect =
                ClientAction::connect(session.response_stream_id, &session.response_channel);
            self.push(id, connect);
            if is_open {
                if !was_ok_sent {
                    self.push(id, info.event(correlation_id, EventCode::Ok, ""));
                }
                self.push(id, ClientAction::NewLeader { leadership_term_id: info.term });
            }
        }
    }

    /// Sets the time until which a new leader expects to reach the clients that still run.
    pub(crate) const fn expect_clients_by(&mut self, deadline: Nanos) {
        self.missing_deadline = deadline;
    }

    /// Makes room for a new session: closes the oldest one whose client is missing. Returns false
    /// if there is none.
    ///
    /// A session stays behind if its client opens or closes it just when a leader fails. Each
    /// election restarts its timeout, so a series of elections can fill the limit with such
    /// sessions. The close event comes before the open event of the new session, because events are
    /// appended in the order of the ids.
    pub(super) fn close_missing(&mut self, now: Nanos) -> bool {
        let is_missing =
            |session: &&mut Session| session.is_missing && session.stage == Stage::Open;
        let session = self.sessions.values_mut().find(is_missing);
        let Some(session) = session.filter(|_| self.missing_deadline <= now) else { return false };
        (session.stage, self.may_have_waiting) = (Stage::Closing(CloseReason::Timeout), true);
        self.timed_out += 1;
        true
    }

    /// Disconnects each client whose session has ended, but whose last event is still queued.
    ///
    /// If the open event of a session was not committed, a new session may get the same id. Without
    /// this function, the deadline for the earlier client's last event would disconnect the client
    /// of the new session.
    fn disconnect_leaving(&mut self) {
        // Negative ids belong to clients without a session, and are not used again.
        let ids: Vec<ClusterSessionId> =
            self.leaving.keys().copied().filter(|id| id.0 > 0).collect();
        for id in ids {
            self.disconnect(id);
        }
    }
}

fn is_ok_event(action: &ClientAction) -> bool {
    matches!(action, ClientAction::Event { code: EventCode::Ok, .. })
}
