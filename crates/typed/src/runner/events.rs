//! Executes the commands of the log.

use cluster_service::deduplication::{admit_opened, expect_batch, forget_key};
use cluster_service::library::{add_to_counter, propose};
use cluster_service::{Admission, Cluster, ClusterSessionId};
use wire::cluster::rules::Signal;
use wire::counters::table::service::REFUSALS;
use wire::numbered::MARKED_HEADER_LENGTH;
use wire::numbered::batch::Batch;
use wire::numbered::connections::{Socket, SocketEvent, epoch_of};
use wire::numbered::envelope::{Envelope, OWN_CODEC};
use wire::numbered::reports::Acknowledgement;

use super::Runner;
use super::plain::is_plain;
use super::transaction::{Handler, Sender};
use crate::codec::Refusal::{self, Disconnected, Forbidden, Invalid, QuotaExceeded, UnknownField};
use crate::context::connection::ConnectionId;
use crate::context::{principal_of, time_of};

impl Runner {
    pub(super) fn on_message(
        &mut self,
        cluster: &mut Cluster<'_>,
        session: ClusterSessionId,
        message: &[u8],
    ) {
        // A client repeats what gets no answer.
        let has_rules = self.head.rules > 0;
        if let Some(Acknowledgement { recipient, .. }) = Acknowledgement::decode(message) {
            if has_rules {
                let admits = self.guard(cluster, (0, None), |this, cluster| {
                    let result = this.service.admits(principal_of(cluster, session), recipient);
                    result.unwrap_or_else(|| this.head.choices.is_none())
                });
                self.outbox.on_message_if(cluster, session, message, |_, _| admits == Ok(true));
            }
            return;
        }
        if self.admits_plain() && is_plain(message) {
            return self.on_plain_message(cluster, session, message);
        }
        if self.watches() && self.hear(cluster, session, message) {
            return;
        }
        let (socket, rest) = self.split(message.get(MARKED_HEADER_LENGTH..).unwrap_or_default());
        let request = (message, Envelope::decode(rest));
        let answer = match admit_opened(&mut self.answers, cluster, session, request) {
            Admission::Execute { header, payload } if has_rules => {
                self.answer.clear();
                let client = (header.client, epoch_of(message));
                let result = self.execute(cluster, (session, client, socket), payload);
                // Later rules may accept the command, and a quota may get room. A skipped one keeps
                // its key, because its repetition would end the members again. So does a failed
                // one, because its caller relies on that it has had no effect.
                if let Err(Invalid | UnknownField | Forbidden | QuotaExceeded | Disconnected) =
                    result
                {
                    forget_key(&mut self.answers);
                }
                add_to_counter(cluster, REFUSALS, usize::from(result.is_err()));
                self.set_alarm(cluster);
                if let Err(refusal) = result {
                    refusal.write(&mut self.answer, 0);
                }
                self.answers.answer(header, &self.answer)
            }
            Admission::Reply(answer) => answer,
            _ => return,
        };
        self.head.add_answer(answer.get(MARKED_HEADER_LENGTH..).unwrap_or_default());
        let _ = cluster.send(session, answer);
        self.make_room();
    }

    /// Decoding and looking ahead run the user's code. So they get only commands that the service
    /// is about to see anyway, and mark the position that would skip each.
    pub(super) fn decode_ahead(&mut self, sender: &[u8], first: i64, batch: &Batch<'_>) {
        if self.head.rules == 0 || !expect_batch(&self.answers, sender, batch, self.head.format) {
            return;
        }
        // The repetition of a skipped command is known by its key alone.
        let has_skips = !self.to_skip.is_empty() || !self.head.skipped.is_empty();
        let mut decoded = std::mem::take(&mut self.decoded);
        let mut commands = (first..).zip(batch.clone()).filter_map(|(position, (_, message))| {
            let (socket, rest) = self.split(message);
            socket.is_none_or(|it| it.event == SocketEvent::Command).then_some(())?;
            let envelope =
                socket.map_or_else(|| Some(Envelope::open(rest)), |_| Envelope::decode(rest))?;
            let principal = envelope.principal(sender)?;
            let is_skipped =
                has_skips && (!envelope.key.is_empty() || self.to_skip.contains(&position));
            (!is_skipped && self.admits(|| principal)).then_some(())?;
            self.handler_mark.set(position);
            Some((position, envelope.payload))
        });
        let decoding = (self.head.is_activated(), self.head.choices.is_some());
        self.service.decode_ahead(&mut decoded, &mut commands, decoding);
        self.handler_mark.set(0);
        self.decoded = decoded;
    }

    /// Takes the prefix of a gateway from the payload of a request.
    #[inline]
    fn split<'a>(&self, payload: &'a [u8]) -> (Option<Socket>, &'a [u8]) {
        if self.head.has_defaults() { Socket::split(payload) } else { (None, payload) }
    }

    fn execute(
        &mut self,
        cluster: &mut Cluster<'_>,
        (session, (client, epoch), socket): (ClusterSessionId, (i64, i64), Option<Socket>),
        command: &[u8],
    ) -> Result<(), Refusal> {
        let principal =
            || self.answers.caller().or_else(|| cluster.principal(session)).unwrap_or_default();
        if !self.admits(principal) || self.is_false_service(principal) {
            return Err(Forbidden);
        } else if self.is_about_timers(command, principal) {
            self.retry_failed_timers(time_of(cluster));
            return Ok(());
        }
        let connection = match socket {
            Some(Socket { number, .. }) => (number > 0).then_some(ConnectionId(epoch, number)),
            None => self.answers.caller().is_none().then_some(ConnectionId(epoch, 0)),
        };
        let event = socket.map_or(SocketEvent::Command, |it| it.event);
        if let Some(id) = connection.filter(|_| self.watches()) {
            self.on_connection(cluster, (session, client), id, event)?;
        }
        if event != SocketEvent::Command {
            return Ok(());
        }
        let own = self.admits_plain().then(|| command.strip_prefix(OWN_CODEC)).flatten();
        let sender = Sender { session: Some(session), connection, has_own_codec: own.is_some() };
        self.transact(cluster, 0, Handler::Command(sender, own.unwrap_or(command)))?;
        // The client would take such an answer for a refusal.
        match own.is_some() && self.answer.starts_with(b"error: ") {
            true => Err(Refusal::Unencodable),
            false => Ok(()),
        }
    }

    /// Notes the position that would skip the user's code which runs now.
    #[inline]
    pub(super) fn set_running(&mut self, position: Option<i64>) {
        self.running = position;
        self.handler_mark.set(position.unwrap_or(0));
    }

    /// Runs code of the user, whose position is `offset` before that of the event.
    #[inline]
    pub(super) fn unless_skipped<T>(
        &mut self,
        cluster: &mut Cluster<'_>,
        offset: i64,
        run: impl FnOnce(&mut Self, &mut Cluster<'_>) -> T,
    ) -> Option<T> {
        let position = cluster.position().0 - offset;
        if self.to_skip.contains(&position) {
            self.head.skipped.insert(position, false);
            propose(cluster, Signal::Skipped(position));
            return None;
        }
        self.set_running(Some(position));
        let result = run(self, cluster);
        self.set_running(None);
        Some(result)
    }
}
