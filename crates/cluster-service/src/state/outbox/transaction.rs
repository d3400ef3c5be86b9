//! Lets a typed service take back what a handler has done to its [`Outbox`].

use super::Outbox;
use super::queue::{Queue, QueueEnd};
use crate::interface::cluster::Cluster;
use crate::interface::service::ClusterSessionId;

/// How to take back one change.
#[derive(Clone, Debug)]
pub(super) enum Undo {
    Truncate(i64, QueueEnd),
    Replace(i64, Option<Box<Queue>>),
    LastRemoved(i64),
}

#[derive(Clone, Debug, Default)]
pub(super) struct Transaction {
    is_open: bool,
    undo: Vec<Undo>,
    /// The messages that wait for the commit, each with its length in `bytes`.
    messages: Vec<(ClusterSessionId, usize)>,
    bytes: Vec<u8>,
}

impl Transaction {
    pub(super) fn note(&mut self, undo: impl FnOnce() -> Undo) {
        self.undo.extend(self.is_open.then(undo));
    }

    pub(super) fn send(
        &mut self,
        cluster: &mut Cluster<'_>,
        to: ClusterSessionId,
        parts: &[&[u8]],
    ) {
        if !self.is_open {
            let _ = cluster.send_parts(to, parts);
            return;
        }
        parts.iter().for_each(|part| self.bytes.extend_from_slice(part));
        self.messages.push((to, parts.iter().map(|part| part.len()).sum()));
    }
}

/// Until [`commit`] or [`undo`], nothing is sent.
#[inline]
pub const fn begin(outbox: &mut Outbox) {
    outbox.transaction.is_open = true;
}

/// Sends what the handler has reported.
#[inline]
pub fn commit(outbox: &mut Outbox, cluster: &mut Cluster<'_>) {
    outbox.show_fill(cluster, false);
    let Transaction { is_open, undo, messages, bytes } = &mut outbox.transaction;
    *is_open = false;
    if undo.is_empty() {
        return;
    }
    let mut rest = &bytes[..];
    for (session, length) in messages.drain(..) {
        let _ = cluster.send(session, rest.split_off(..length).unwrap_or_default());
    }
    bytes.clear();
    undo.clear();
}

/// Returns to the state at [`begin`].
pub fn undo(outbox: &mut Outbox) {
    for undo in std::mem::take(&mut outbox.transaction).undo.into_iter().rev() {
        outbox.is_fill_outdated = true;
        match undo {
            Undo::Truncate(id, end) => _ = outbox.queues.get_mut(&id).map(|it| it.truncate(end)),
            Undo::Replace(id, Some(queue)) => _ = outbox.queues.insert(id, *queue),
            Undo::Replace(id, None) => _ = outbox.queues.remove(&id),
            Undo::LastRemoved(number) => outbox.last_removed_number = number,
        }
    }
}
