//! [`SnapshotWriter`]: collects the messages that a service writes into its snapshot.

pub(crate) mod pieces;
mod records;
mod sections;

use wire::cluster::ingress::payload_length_max;

use self::sections::{SectionCalls, SectionProgress};

pub use records::{InvalidRecord, encode_words, split_words};

/// Whether a service has written its whole snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Not yet: the container calls `take_snapshot` again.
    More,
    /// The snapshot is complete.
    Done,
}

/// Collects the messages of a snapshot. When the snapshot is loaded,
/// [`on_snapshot`](crate::service::ClusteredService::on_snapshot) gets them in the same order, one
/// in each call.
///
/// The writer stores messages until they are sent to the archive, so that a write never fails. A
/// service with much state returns [`Step::More`] whenever
/// [`SnapshotWriter::is_full`] is true, and continues after [`SnapshotWriter::last`] in the next
/// call. [`SnapshotWriter::section`] and [`SnapshotWriter::map`] do both for the service.
pub struct SnapshotWriter<'a> {
    pending: &'a mut PendingSnapshot,
    calls: SectionCalls,
}

/// The messages of a snapshot that wait to be sent to the archive. All calls of
/// [`take_snapshot`](crate::service::ClusteredService::take_snapshot) for one snapshot must use the
/// same `PendingSnapshot`, because [`SnapshotWriter::last`] reads the last message from it.
#[derive(Debug, Default)]
pub struct PendingSnapshot {
    /// The messages, one after the other. Sent messages stay at least until the service writes the
    /// next one, because [`SnapshotWriter::last`] returns the last message.
    bytes: Vec<u8>,
    /// End of each message in `bytes`.
    ends: Vec<usize>,
    /// How many messages of `ends` were sent.
    sent: usize,
    /// See [`SnapshotWriter::longest`]; `None` until the container sets it.
    longest: Option<usize>,
    sections: SectionProgress,
    /// See [`SnapshotWriter::fail`].
    pub(crate) failure: Option<String>,
}

/// [`SnapshotWriter::is_full`] is true if at least this many bytes wait to be sent to the archive.
const FULL_LENGTH: usize = 256 * 1024;

impl<'a> SnapshotWriter<'a> {
    /// Creates a writer that adds messages to `pending`. Containers do this for services, and tests
    /// can do it too.
    pub fn new(pending: &'a mut PendingSnapshot) -> Self {
        Self { pending, calls: SectionCalls::default() }
    }

    /// Adds a message of any length. One that is longer than [`SnapshotWriter::longest`] may be
    /// recorded in pieces, and is copied once more when the snapshot is loaded.
    pub fn write(&mut self, message: &[u8]) {
        self.write_parts(&[message]);
    }

    /// Makes this snapshot fail, so that it does not count and nothing is purged for it. The
    /// service goes on, and the error log gets the first cause. Return
    /// [`Step::Done`] afterwards.
    pub fn fail(&mut self, cause: impl Into<String>) {
        self.pending.failure.get_or_insert_with(|| cause.into());
    }

    fn write_parts(&mut self, parts: &[&[u8]]) {
        let pending = &mut *self.pending;
        if pending.sent == pending.ends.len() {
            pending.bytes.clear();
            pending.ends.clear();
            pending.sent = 0;
        }
        parts.iter().for_each(|part| pending.bytes.extend_from_slice(part));
        pending.ends.push(pending.bytes.len());
    }

    /// Length in bytes up to which a message is recorded as it is: the value of
    /// [`Cluster::longest_message`](crate::Cluster::longest_message).
    #[must_use]
    pub fn longest(&self) -> usize {
        self.pending.longest.unwrap_or(payload_length_max(i32::MAX))
    }

    /// Whether the service should return [`Step::More`] now, and
    /// continue in the next call.
    #[must_use]
    pub fn is_full(&self) -> bool {
        let sent_length = self.pending.begin(self.pending.sent);
        self.pending.bytes.len() - sent_length >= FULL_LENGTH
    }

    /// The last message that the service wrote into this snapshot, in this call of `take_snapshot`
    /// or an earlier one; `None` at the start of a snapshot.
    ///
    /// A service that continues after this message needs no cursor of its own, which it would have
    /// to reset after each snapshot.
    #[must_use]
    pub fn last(&self) -> Option<&[u8]> {
        self.pending.ends.len().checked_sub(1).map(|index| self.pending.message(index))
    }
}

impl PendingSnapshot {
    /// Sets the length in bytes that [`SnapshotWriter::longest`] returns.
    pub const fn set_longest(&mut self, longest: usize) {
        self.longest = Some(longest);
    }

    /// The messages that were not sent yet, in order.
    pub fn messages(&self) -> impl Iterator<Item = &[u8]> {
        (self.sent..self.ends.len()).map(|index| self.message(index))
    }

    /// Passes the messages that were not sent yet to `send`, in order. If `send` returns false,
    /// that message and all later ones stay for the next call. Returns whether all were sent.
    pub fn drain(&mut self, mut send: impl FnMut(&[u8]) -> bool) -> bool {
        while self.sent < self.ends.len() {
            if !send(self.message(self.sent)) {
                return false;
            }
            self.sent += 1;
        }
        true
    }

    fn message(&self, index: usize) -> &[u8] {
        &self.bytes[self.begin(index)..self.ends[index]]
    }

    /// Offset in `bytes` at which the message begins; for the index after the last message, the end
    /// of `bytes`.
    fn begin(&self, index: usize) -> usize {
        index.checked_sub(1).map_or(0, |before| self.ends[before])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_message_stays_available_after_it_was_sent() {
        let mut pending = PendingSnapshot::default();
        assert_eq!(SnapshotWriter::new(&mut pending).last(), None);
        SnapshotWriter::new(&mut pending).write(b"one");
        SnapshotWriter::new(&mut pending).write(b"two");
        assert!(pending.drain(|_| true));
        let mut writer = SnapshotWriter::new(&mut pending);
        assert_eq!(writer.last(), Some(&b"two"[..]));
        writer.write(b"three");
        assert_eq!(writer.last(), Some(&b"three"[..]));
        assert_eq!(pending.messages().collect::<Vec<_>>(), [b"three"]);
    }

    #[test]
    fn sent_messages_do_not_fill_the_writer() {
        let mut pending = PendingSnapshot::default();
        SnapshotWriter::new(&mut pending).write(&vec![0; FULL_LENGTH]);
        assert!(SnapshotWriter::new(&mut pending).is_full());
        assert!(pending.drain(|_| true));
        assert!(!SnapshotWriter::new(&mut pending).is_full());
    }

    #[test]
    fn messages_are_sent_in_order_and_refused_ones_stay() {
        let mut pending = PendingSnapshot::default();
        let mut writer = SnapshotWriter::new(&mut pending);
        writer.write(b"one");
        writer.write(b"");
        writer.write(b"three");
        assert!(!writer.is_full());
        // `send` accepts as many messages as `room` allows, and refuses the others.
        let mut room = 2;
        let mut sent = Vec::new();
        let mut send = |message: &[u8], room: &mut i32| {
            *room -= 1;
            if *room >= 0 {
                sent.push(message.to_vec());
            }
            *room >= 0
        };
        assert!(!pending.drain(|message| send(message, &mut room)));
        assert_eq!(pending.messages().collect::<Vec<_>>(), [b"three"]);
        room = 9;
        assert!(pending.drain(|message| send(message, &mut room)));
        assert_eq!(sent, [&b"one"[..], b"", b"three"]);
        assert_eq!(pending.messages().count(), 0);
    }

    #[test]
    fn a_writer_is_full_at_the_limit() {
        let mut pending = PendingSnapshot::default();
        let mut writer = SnapshotWriter::new(&mut pending);
        writer.write(&vec![0; FULL_LENGTH - 1]);
        assert!(!writer.is_full());
        writer.write(&[0]);
        assert!(writer.is_full());
    }
}
