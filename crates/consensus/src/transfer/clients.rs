//! Pauses the clients before a transfer of leadership, so that no message is on its way to the
//! leader when the leader steps down.
//!
//! A client acknowledges a notice on its ingress stream, after its last message. So the leader has
//! appended all messages of the client when the acknowledgement of the pause arrives.
//!
//! Clients of Aeron ignore notices. The leader can *divert* them
//! instead: it announces itself as a new leader, with an endpoint that accepts no ingress. Such a
//! client closes its publication, and its offers fail until the next leader announces itself.

use alloc::collections::BTreeMap;

use wire::cluster::transfer::{NoticeKind, TransferAck, TransferNotice};
use wire::position::Position;
use wire::time::Nanos;

use super::Transfers;
use crate::context::Context;
use crate::election::Election;
use crate::id::{ClusterSessionId, LeadershipTermId};
use crate::interface::action::{ClientAction, ClientNotice, Outcome};
use crate::state::session::{Sessions, Stage};

/// How long the leader waits for the last messages of clients from which it expects no
/// acknowledgement of the pause. For clients that connected after the leader announced the
/// transfer, the wait begins with the pause. For diverted clients, the wait restarts with each
/// message.
const UNACKNOWLEDGED_WAIT: Nanos = Nanos::from_millis(10);

/// The leader's notices to its clients, and their acknowledgements.
#[derive(Clone, Debug, Default)]
pub(crate) struct Clients {
    /// Id of the newest notice. Acknowledgements of older ones do not count.
    notice_id: i64,
    /// Whether clients that did not acknowledge the announcement are diverted.
    pub(crate) is_diverting: bool,
    /// Whether the newest notice is a pause.
    is_pausing: bool,
    /// Whether the pause lasts for at least [`UNACKNOWLEDGED_WAIT`].
    has_minimum_wait: bool,
    /// The end of the log during the pause, and how long after the start of the pause it last grew.
    last_growth: (Position, Nanos),
    clients: BTreeMap<ClusterSessionId, Client>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Client {
    /// Whether the leader waits for the acknowledgement of the newest notice.
    is_awaited: bool,
    /// The notice that is not sent yet.
    unsent: Option<NoticeKind>,
    diversion: Diversion,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Diversion {
    #[default]
    None,
    DivertDue,
    Diverted,
    RecallDue,
}

fn open_sessions(sessions: &Sessions) -> impl Iterator<Item = ClusterSessionId> {
    sessions.iter().filter(|(_, session)| session.stage == Stage::Open).map(|(id, _)| id)
}

impl Clients {
    /// Announces the transfer to all clients, and asks them for an acknowledgement. If the `Resume`
    /// notice of an earlier pause is still unsent, the client gets that notice instead of the
    /// announcement.
    pub(super) fn announce(&mut self, sessions: &Sessions) {
        self.notice_id += 1;
        self.clients.retain(|&id, _| sessions.is_open(id));
        for id in open_sessions(sessions) {
            let client = self.clients.entry(id).or_default();
            client.is_awaited = true;
            client.unsent.get_or_insert(NoticeKind::Announce);
        }
    }

    /// Asks all clients to pause. Waits only for those that have acknowledged the announcement.
    pub(super) fn pause(&mut self, sessions: &Sessions) {
        self.notice_id += 1;
        (self.is_pausing, self.has_minimum_wait) = (true, false);
        self.last_growth = (Position(0), Nanos(0));
        self.clients.retain(|&id, _| sessions.is_open(id));
        for id in open_sessions(sessions) {
            let announced = self.clients.get(&id);
            let has_acknowledged = announced.is_some_and(|client| !client.is_awaited);
            let is_diverted = self.is_diverting && !has_acknowledged;
            self.has_minimum_wait |= is_diverted || announced.is_none();
            let client = self.clients.entry(id).or_default();
            (client.is_awaited, client.unsent) = (has_acknowledged, Some(NoticeKind::Pause));
            if is_diverted {
                client.diversion = Diversion::DivertDue;
            }
        }
    }

    /// Lets the clients continue with this leader, if they were paused.
    pub(super) fn resume(&mut self) {
        if !core::mem::take(&mut self.is_pausing) {
            return;
        }
        for client in self.clients.values_mut() {
            (client.is_awaited, client.unsent) = (false, Some(NoticeKind::Resume));
            if client.diversion != Diversion::None {
                client.diversion = Diversion::RecallDue;
            }
        }
    }

    /// Sends no more notices, because this member no longer leads.
    pub(super) fn forget(&mut self) {
        self.is_pausing = false;
        self.clients.clear();
    }

    pub(crate) fn on_ack(&mut self, ack: &TransferAck, term: LeadershipTermId) {
        if ack.leadership_term_id == term.0
            && ack.notice_id == self.notice_id
            && let Some(client) = self.clients.get_mut(&ClusterSessionId(ack.cluster_session_id))
        {
            client.is_awaited = false;
        }
    }

    /// Whether all awaited clients have acknowledged the newest notice.
    pub(super) fn have_acknowledged(&self) -> bool {
        !self.clients.values().any(|client| client.is_awaited)
    }

    /// Whether the leader may stop reading the ingress. `waited` is the time since the pause began.
    pub(super) fn have_paused(&mut self, log_end: Position, waited: Nanos) -> bool {
        if self.is_diverting && log_end > self.last_growth.0 {
            self.last_growth = (log_end, waited);
        }
        let is_wait_over = waited >= self.last_growth.1 + UNACKNOWLEDGED_WAIT;
        self.have_acknowledged() && (!self.has_minimum_wait || is_wait_over)
    }
}

impl Transfers {
    /// Calls `perform` for the notices to clients that are due. Returns the number of those that
    /// were sent. The next call repeats a notice that was back pressured.
    pub(crate) fn drain_notices(
        &mut self,
        ctx: &Context,
        election: &Election,
        mut perform: impl FnMut(ClusterSessionId, &ClientAction) -> Outcome,
    ) -> usize {
        if self.clients.clients.is_empty() {
            return 0;
        }
        if !election.leads() {
            self.clients.forget();
        }
        let (term, is_transferring) = (ctx.leadership.term, self.is_under_way());
        let Clients { notice_id, clients, .. } = &mut self.clients;
        let (sessions, mut count) = (&ctx.state.sessions, 0);
        clients.retain(|&id, client| {
            if !sessions.is_open(id) {
                return false;
            }
            let mut send = |notice| {
                let is_sent = perform(id, &ClientAction::Notice(notice)) == Outcome::Done;
                count += usize::from(is_sent);
                is_sent
            };
            let notice = |kind| TransferNotice {
                leadership_term_id: term.0,
                cluster_session_id: id.0,
                notice_id: *notice_id,
                kind,
            };
            client.unsent.take_if(|kind| send(ClientNotice::Transfer(notice(*kind))));
            client.diversion = match client.diversion {
                unchanged if client.unsent.is_some() => unchanged,
                Diversion::DivertDue if send(ClientNotice::Divert(term)) => Diversion::Diverted,
                Diversion::RecallDue if send(ClientNotice::Recall(term)) => Diversion::None,
                unchanged => unchanged,
            };
            is_transferring || client.unsent.is_some() || client.diversion != Diversion::None
        });
        count
    }
}
