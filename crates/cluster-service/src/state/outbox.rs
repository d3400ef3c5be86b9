//! [`Outbox`]: keeps the reports of a service until their recipients have acknowledged them.
//! docs/bytes/reports.md is its manual, and `ReportReceiver` in `cluster-client` is the client's
//! part.
//!
//! A report is a message from the service to a client. Reports must not get lost. The outbox
//! is a part of the service's state, so it ignores the results of [`Cluster::send`], which differ
//! between members. When the client notices that a report is missing, it asks the service to resend
//! that report and all later ones.

mod queue;
mod records;
#[cfg(test)]
mod tests;
pub mod transaction;

use std::collections::BTreeMap;

use wire::counters::table::service::OUTBOX_FILL;
use wire::numbered::reports::{Acknowledgement, DeliveryState, ReportHeader, ReportStatus};

use self::queue::Queue;
use self::transaction::{Transaction, Undo};
use crate::hash::StateHasher;
use crate::interface::cluster::Cluster;
use crate::interface::cluster::library::set_counter;
use crate::interface::service::ClusterSessionId;

/// Limits of an [`Outbox`]. They must be equal on all members. Each report counts with its length
/// plus 96 bytes for its headers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct OutboxLimits {
    /// How many recipients there may be; 1024 by default.
    pub recipients: usize,
    /// How many bytes of reports are kept for one recipient; 16 MiB by default.
    pub kept_bytes: usize,
    /// No further report is sent to a recipient while this many bytes are sent and not
    /// acknowledged; 64 KiB by default.
    pub window_bytes: usize,
}

impl Default for OutboxLimits {
    fn default() -> Self {
        Self { recipients: 1024, kept_bytes: 16 << 20, window_bytes: 64 << 10 }
    }
}

/// Why an outbox did not accept a report. All members get the same error, so the service's state
/// may depend on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
#[allow(missing_docs)] // The message of each variant explains its fields.
pub enum OutboxError {
    /// See [`OutboxLimits::kept_bytes`].
    #[error("the unacknowledged reports of recipient {recipient} would exceed {limit} bytes")]
    Full { recipient: i64, limit: usize },
    /// See [`OutboxLimits::recipients`].
    #[error("no room for recipient {recipient}: the outbox has {limit} recipients")]
    TooManyRecipients { recipient: i64, limit: usize },
    /// The report with its headers is longer than [`Cluster::longest_message`].
    #[error("a report of {length} bytes exceeds the limit of {longest}")]
    TooLong { length: usize, longest: usize },
    /// Only a typed service gets this.
    #[error("the codec cannot encode the report")]
    Unencodable,
}

/// Reports that must arrive. A recipient is a number that the application chooses, such as the id
/// of an account. The recipient's client gets each report once and in order, even if the leader
/// changes, the session is lost, or the client connects only later.
///
/// Change the outbox only while the service handles an event of the log.
#[derive(Clone, Debug, Default)]
pub struct Outbox {
    limits: OutboxLimits,
    queues: BTreeMap<i64, Queue>,
    /// The highest number of a report of any removed recipient. The reports of a new recipient have
    /// higher numbers, so that a client cannot confuse them with the reports of a removed recipient
    /// with the same id.
    last_removed_number: i64,
    /// Whether the gauge has to be calculated again. This is not a part of the state.
    is_fill_outdated: bool,
    transaction: Transaction,
}

impl Outbox {
    /// Creates an empty outbox.
    #[must_use]
    pub fn new(limits: OutboxLimits) -> Self {
        Self { limits, ..Self::default() }
    }

    /// Changes the limits, which must happen at the same event on all members. Deletes nothing.
    pub const fn set_limits(&mut self, limits: OutboxLimits) {
        (self.limits, self.is_fill_outdated) = (limits, true);
    }

    /// Keeps a report until the recipient acknowledges it, and sends it as soon as a client of the
    /// recipient is connected and keeps up. Returns the number of the report.
    ///
    /// # Errors
    /// See [`OutboxError`]. The report is neither kept nor sent.
    pub fn send(
        &mut self,
        cluster: &mut Cluster<'_>,
        recipient: i64,
        report: &[u8],
    ) -> Result<i64, OutboxError> {
        let OutboxLimits { kept_bytes, window_bytes, .. } = self.limits;
        let longest = cluster.longest_message().saturating_sub(RESERVED_LENGTH);
        if report.len() > longest {
            return Err(OutboxError::TooLong { length: report.len(), longest });
        }
        self.show_fill(cluster, false);
        let (queue, transaction) = self.find_or_add(cluster, recipient)?;
        if queue.kept_bytes() + report.len() + queue::OVERHEAD_BYTES > kept_bytes {
            return Err(OutboxError::Full { recipient, limit: kept_bytes });
        }
        let fill = queue.fill_percent(kept_bytes);
        transaction.note(|| Undo::Truncate(recipient, queue.end()));
        queue.push(report);
        send_unsent_reports((cluster, transaction), recipient, queue, window_bytes);
        let (number, has_changed) = (queue.last(), queue.fill_percent(kept_bytes) != fill);
        self.show_fill(cluster, has_changed);
        Ok(number)
    }

    /// Handles the message if it is a client's acknowledgement of reports, and returns whether it
    /// was one. Pass every message to this method first. It lets any session receive the reports of
    /// any recipient. To restrict that, use [`Outbox::on_message_if`].
    pub fn on_message(
        &mut self,
        cluster: &mut Cluster<'_>,
        session: ClusterSessionId,
        message: &[u8],
    ) -> bool {
        self.on_message_if(cluster, session, message, |_, _| true)
    }

    /// Like [`Outbox::on_message`], but refuses the session unless `is_allowed` returns true for
    /// the recipient that the message names. `is_allowed` can check [`Cluster::principal`].
    pub fn on_message_if(
        &mut self,
        cluster: &mut Cluster<'_>,
        session: ClusterSessionId,
        message: &[u8],
        is_allowed: impl FnOnce(&Cluster<'_>, i64) -> bool,
    ) -> bool {
        self.show_fill(cluster, false);
        let Some(acknowledgement) = Acknowledgement::decode(message) else { return false };
        let OutboxLimits { kept_bytes, window_bytes, .. } = self.limits;
        let recipient = acknowledgement.recipient;
        let queue = is_allowed(cluster, recipient).then(|| self.find_or_add(cluster, recipient));
        let Some(Ok((queue, transaction))) = queue else {
            send_refusal(cluster, session, recipient, DeliveryState::Refused);
            return true;
        };
        if acknowledgement.is_question() {
            let _ =
                cluster.send(session, &queue.check(recipient, acknowledgement.processed).encode());
            return true;
        }
        if acknowledgement.received > queue.last() {
            send_refusal(cluster, session, recipient, DeliveryState::UnknownNumber);
            return true;
        }
        // Session ids grow, so of two clients the one that connected last gets the reports.
        let other_session = queue.open_session(cluster).filter(|&open| open != session);
        if let Some(other_session) = other_session {
            send_refusal(cluster, other_session.min(session), recipient, DeliveryState::Superseded);
            if other_session > session {
                return true;
            }
        }
        let fill = queue.fill_percent(kept_bytes);
        queue.acknowledge(acknowledgement.processed);
        if queue.session.replace(session) != Some(session) || acknowledgement.wants_resend {
            queue.resend_after(acknowledgement.received);
            send_status((cluster, transaction), recipient, queue);
        }
        send_unsent_reports((cluster, transaction), recipient, queue, window_bytes);
        let has_changed = queue.fill_percent(kept_bytes) != fill;
        self.show_fill(cluster, has_changed);
        true
    }

    /// Deletes the kept reports of a recipient, for example after [`OutboxError::Full`]. The client
    /// learns how many reports it has missed.
    pub fn discard(&mut self, cluster: &mut Cluster<'_>, recipient: i64) {
        if let Some(queue) = self.queues.get_mut(&recipient) {
            let transaction = &mut self.transaction;
            transaction.note(|| Undo::Replace(recipient, Some(queue.clone().into())));
            queue.delete_up_to(queue.last());
            send_status((cluster, transaction), recipient, queue);
            self.show_fill(cluster, true);
        }
    }

    /// Removes a recipient with its reports, to make room for another recipient.
    pub fn remove(&mut self, recipient: i64) {
        if let Some(queue) = self.queues.remove(&recipient) {
            self.transaction.note(|| Undo::LastRemoved(self.last_removed_number));
            self.last_removed_number = self.last_removed_number.max(queue.last());
            self.transaction.note(|| Undo::Replace(recipient, Some(queue.into())));
            self.is_fill_outdated = true;
        }
    }

    /// How many reports are kept for a recipient.
    #[must_use]
    pub fn kept(&self, recipient: i64) -> usize {
        self.queues.get(&recipient).map_or(0, Queue::len)
    }

    /// All kept reports, each with its recipient and its number.
    pub fn kept_reports(&self) -> impl Iterator<Item = (i64, i64, &[u8])> {
        self.queues.iter().flat_map(|(&recipient, queue)| {
            queue.reports_after(0).map(move |(number, report)| (recipient, number, report))
        })
    }

    /// A hash of the state. Its cost grows with the number of recipients, not of reports.
    #[must_use]
    pub fn state_hash(&self) -> u64 {
        let words = self.queues.iter().flat_map(|(&recipient, queue)| queue.to_words(recipient));
        StateHasher::new().word(self.last_removed_number).words(words).finish()
    }

    /// Sets the gauge to the fill of the fullest recipient. That takes a look at all recipients, so
    /// it is done only after the fill of one has changed by a whole percent.
    #[inline]
    fn show_fill(&mut self, cluster: &mut Cluster<'_>, has_changed: bool) {
        if std::mem::take(&mut self.is_fill_outdated) || has_changed {
            let fills = self.queues.values().map(|it| it.fill_percent(self.limits.kept_bytes));
            set_counter(cluster, OUTBOX_FILL, fills.max().unwrap_or(0));
        }
    }

    fn find_or_add(
        &mut self,
        cluster: &Cluster<'_>,
        recipient: i64,
    ) -> Result<(&mut Queue, &mut Transaction), OutboxError> {
        let limit = self.limits.recipients;
        if self.queues.len() >= limit && !self.queues.contains_key(&recipient) {
            // Removes the recipients that never had a report and have no open session. Otherwise
            // clients could fill the outbox, because a request for reports also adds a recipient.
            self.queues.retain(|id, it| {
                let stays = it.has_had_reports || it.open_session(cluster).is_some();
                if !stays {
                    self.transaction.note(|| Undo::Replace(*id, Some(it.clone().into())));
                }
                stays
            });
            if self.queues.len() >= limit {
                return Err(OutboxError::TooManyRecipients { recipient, limit });
            }
        }
        let queue = self.queues.entry(recipient).or_insert_with(|| {
            self.transaction.note(|| Undo::Replace(recipient, None));
            Queue::starting_after(self.last_removed_number)
        });
        Ok((queue, &mut self.transaction))
    }
}

/// The longest report is this many bytes shorter than the longest message. In a message to a
/// client, these bytes hold the report's header. In a snapshot record, they hold the record's
/// fields and any prefix that the service adds.
const RESERVED_LENGTH: usize = 32;

fn send_unsent_reports(
    (cluster, transaction): (&mut Cluster<'_>, &mut Transaction),
    recipient: i64,
    queue: &mut Queue,
    window_bytes: usize,
) {
    let Some(session) = queue.open_session(cluster) else { return };
    while let Some((number, report)) = queue.next_to_send(window_bytes) {
        transaction.send(cluster, session, &[&ReportHeader { recipient, number }.encode(), report]);
    }
}

fn send_status(
    (cluster, transaction): (&mut Cluster<'_>, &mut Transaction),
    recipient: i64,
    queue: &Queue,
) {
    let Some(session) = queue.open_session(cluster) else { return };
    let (acknowledged, first, state) = (queue.acknowledged, queue.first, DeliveryState::Delivering);
    let status = ReportStatus { recipient, acknowledged, first, state };
    transaction.send(cluster, session, &[&status.encode()]);
}

fn send_refusal(
    cluster: &mut Cluster<'_>,
    session: ClusterSessionId,
    recipient: i64,
    state: DeliveryState,
) {
    let refusal = ReportStatus { recipient, acknowledged: 0, first: 1, state };
    let _ = cluster.send(session, &refusal.encode());
}
