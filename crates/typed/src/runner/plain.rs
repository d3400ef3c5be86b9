//! Executes the plain messages of Aeron's clients.

use std::panic::{AssertUnwindSafe, catch_unwind};

use cluster_service::library::add_to_counter;
use cluster_service::managed::panic_text;
use cluster_service::{Cluster, ClusterSessionId};
use wire::counters::table::service::REFUSALS;
use wire::numbered::{Marked, OpenEpoch, RequestHeader};

use super::Runner;
use super::transaction::{Handler, Sender};
use crate::codec::Refusal;
use crate::context::connection::ConnectionId;
use crate::context::principal_of;

/// Whether a message lacks the checksum with which numbered clients mark their headers.
pub(super) fn is_plain(message: &[u8]) -> bool {
    Marked::<RequestHeader>::decode(message).is_none() && OpenEpoch::decode(message).is_none()
}

impl Runner {
    pub(super) fn on_plain_message(
        &mut self,
        cluster: &mut Cluster<'_>,
        session: ClusterSessionId,
        message: &[u8],
    ) {
        self.answer.clear();
        let result = self.execute_plain(cluster, session, message);
        self.head.add_answer(result.err().map_or(&self.answer, |it| it.bytes()));
        self.set_alarm(cluster);
        if let Err(refusal) = result {
            add_to_counter(cluster, REFUSALS, 1);
            self.write_refusal(cluster.position().0, refusal, message);
        }
        self.backlog.send(cluster, session, &self.answer);
        self.make_room();
    }

    fn execute_plain(
        &mut self,
        cluster: &mut Cluster<'_>,
        session: ClusterSessionId,
        message: &[u8],
    ) -> Result<(), Refusal> {
        let principal = || cluster.principal(session).unwrap_or_default();
        if !self.admits(principal) || self.is_false_service(principal) {
            return Err(Refusal::Forbidden);
        }
        if self.watches() {
            self.head.connections.enter_plain(session, || principal_of(cluster, session));
        }
        let connection = Some(ConnectionId::of_plain(session));
        let sender = Sender { session: Some(session), connection, has_own_codec: true };
        self.transact(cluster, 0, Handler::Command(sender, message))
    }

    /// The user's code gets no message that an operator has skipped, because that has ended it.
    #[cold]
    fn write_refusal(&mut self, position: i64, refusal: Refusal, message: &[u8]) {
        let message = if self.to_skip.contains(&position) { &[] } else { message };
        self.answer.clear();
        self.set_running(Some(position));
        let encode = || self.service.encode_plain_refusal(refusal, message, &mut self.answer);
        if let Err(panic) = catch_unwind(AssertUnwindSafe(encode)) {
            self.answer.clear();
            let text = panic_text(&*panic);
            self.warning =
                Some(format!("encode_refusal panicked at log position {position}: {text}"));
        }
        self.set_running(None);
    }
}
