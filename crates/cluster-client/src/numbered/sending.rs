//! Decides which messages of the window are sent, and puts them into batches. Unless a message is
//! overdue, that takes time only for the new ones.

use wire::numbered::batch::BATCH_LENGTH_MAX;
use wire::numbered::{EpochOpened, MARKED_HEADER_LENGTH, Marked, OpenEpoch, RequestHeader, batch};
use wire::time::Nanos;

use super::{Numbered, Stage, WindowEntry};

impl Numbered {
    /// Calls `send` with each message that is due, in order, until `send` returns false. Returns
    /// how many messages were sent.
    ///
    /// `send` returns false if it cannot send the message now, for example under back pressure.
    pub fn poll_send(&mut self, now: Nanos, mut send: impl FnMut(&[u8]) -> bool) -> usize {
        if let Some(attachment) = self.due_attachment() {
            self.is_attached = send(&attachment.encode());
            if !self.is_attached {
                return 0;
            }
        }
        let (epoch, number_offset) = match &mut self.stage {
            Stage::Opening { current, requested_at } => {
                if requested_at.is_some_and(|requested_at| now - requested_at < self.resend_after) {
                    return 0;
                }
                let request = OpenEpoch { client: self.client, current: *current };
                let is_sent = send(&request.encode());
                *requested_at = if is_sent { Some(now) } else { None };
                return usize::from(is_sent);
            }
            Stage::Open(EpochOpened { epoch, first, .. }) => (*epoch, *first - 1),
        };
        // The service's numbers continue over all processes of the client. All messages before the
        // window are answered, so the window begins with the number after `acknowledged`.
        let (client, acknowledged) = (self.client, number_offset + self.window_start - 1);
        let header_at = |index: usize| RequestHeader {
            client,
            number: acknowledged + 1 + index as i64,
            acknowledged,
        };
        let mut count = 0;
        let searched = if self.next_deadline() <= now { self.sent_count } else { 0 };
        for (index, entry) in self.entries.range_mut(..searched).enumerate() {
            if !entry.answered && now - entry.sent_at >= self.resend_after {
                if !send(entry.with_header(epoch, header_at(index))) {
                    return count;
                }
                entry.sent_at = now;
                self.last_overdue = self.last_overdue.max(self.window_start + index as i64);
                count += 1;
            }
        }
        while let Some(entry) = self.entries.get(self.sent_count) {
            // Skips a message that is answered already. It counts as new only because
            // `self.sent_count` was lowered in order to send messages again.
            if entry.answered {
                self.sent_count += 1;
                continue;
            }
            let first = self.sent_count;
            let (message, messages) = self.next_new(epoch, header_at(first));
            if !send(message) {
                break;
            }
            self.sent_count += messages;
            self.entries.range_mut(first..first + messages).for_each(|it| it.sent_at = now);
            count += messages;
        }
        count
    }

    /// The first message that is not sent, with `header`, or a batch that begins with it. Also
    /// returns the number of messages in these bytes.
    fn next_new(&mut self, epoch: i64, header: RequestHeader) -> (&[u8], usize) {
        if let Some(bytes) = &mut self.batch
            && self.sent_count + 1 < self.entries.len()
        {
            bytes.clear();
            bytes.extend_from_slice(&batch::encode_header(&Marked { epoch, header }));
            let mut count = 0;
            for entry in self.entries.range(self.sent_count..) {
                let payload = &entry.message[MARKED_HEADER_LENGTH..];
                let Ok(length) = u16::try_from(payload.len()).map(u16::to_le_bytes) else { break };
                if entry.answered || bytes.len() + length.len() + payload.len() > BATCH_LENGTH_MAX {
                    break;
                }
                bytes.extend_from_slice(&length);
                bytes.extend_from_slice(payload);
                count += 1;
            }
            if count > 1 {
                return (bytes, count);
            }
        }
        (self.entries[self.sent_count].with_header(epoch, header), 1)
    }

    /// When the next message is due to be sent again; [`Nanos::MAX`] when none is.
    #[must_use]
    pub fn next_deadline(&self) -> Nanos {
        if let Stage::Opening { requested_at, .. } = self.stage {
            return requested_at
                .map_or(Nanos::MAX, |requested_at| requested_at + self.resend_after);
        }
        let sent = self.entries.iter().take(self.sent_count).filter(|entry| !entry.answered);
        let mut deadlines = sent.map(|entry| entry.sent_at + self.resend_after);
        let is_in_order = self.last_overdue < self.window_start;
        let first = if is_in_order { deadlines.next() } else { deadlines.min() };
        first.map_or(Nanos::MAX, |first| first.max(self.resends_from))
    }
}

impl WindowEntry {
    /// Writes the header; returns header and payload.
    fn with_header(&mut self, epoch: i64, header: RequestHeader) -> &[u8] {
        self.message[..MARKED_HEADER_LENGTH].copy_from_slice(&Marked { epoch, header }.encode());
        &self.message
    }
}

/// Sets whether [`Numbered::poll_send`] may send several messages as one. Pass
/// [`allows_batches`](crate::allows_batches).
pub fn allow_batches(numbered: &mut Numbered, allows_batches: bool) {
    numbered.batch = allows_batches.then(Vec::new);
}

/// What [`allow_batches`] has set.
#[must_use]
pub const fn sends_batches(numbered: &Numbered) -> bool {
    numbered.batch.is_some()
}
