//! [`Queue`]: the reports for one recipient that are kept until the recipient acknowledges them. A
//! report is a numbered message from the service to a client.

use std::collections::VecDeque;

use wire::numbered::reports::{ReportCheck, checksum};

use crate::hash::StateHasher;
use crate::interface::cluster::Cluster;
use crate::interface::service::ClusterSessionId;

/// Total length of a sent report's three headers (frame, session and report), rounded up.
pub(super) const OVERHEAD_BYTES: usize = 96;

/// The reports share one buffer, so that a new report needs no allocation. An *offset* counts the
/// bytes of all reports since the queue was created or restored.
#[derive(Clone, Debug, Default)]
pub(super) struct Queue {
    /// The session that acknowledged last. It may be closed.
    pub(super) session: Option<ClusterSessionId>,
    /// Number of the last acknowledged report. It is less than `first - 1` only if reports were
    /// discarded and the client has not acknowledged the loss yet.
    pub(super) acknowledged: i64,
    /// Number of the oldest kept report, or of the next report if none is kept.
    pub(super) first: i64,
    /// How many of the kept reports were sent to `session`.
    pub(super) sent: usize,
    /// A hash over all reports so far.
    pub(super) digest: u64,
    pub(super) has_had_reports: bool,
    bytes: Vec<u8>,
    /// Offset of `bytes[0]`.
    buffer_offset: usize,
    /// Offset of each kept report.
    offsets: VecDeque<usize>,
}

/// What a new report changes in a queue.
#[derive(Clone, Copy, Debug)]
pub(super) struct QueueEnd {
    count: usize,
    sent: usize,
    digest: u64,
    has_had_reports: bool,
}

impl Queue {
    /// An empty queue whose first report will be numbered `number + 1`.
    pub(super) fn starting_after(number: i64) -> Self {
        Self { acknowledged: number, first: number + 1, ..Self::default() }
    }

    pub(super) fn len(&self) -> usize {
        self.offsets.len()
    }

    /// Number of the newest report.
    pub(super) fn last(&self) -> i64 {
        self.first - 1 + self.len() as i64
    }

    pub(super) fn kept_bytes(&self) -> usize {
        self.bytes_of_oldest(self.len())
    }

    pub(super) fn fill_percent(&self, limit: usize) -> usize {
        self.kept_bytes().saturating_mul(100) / limit.max(1)
    }

    pub(super) fn open_session(&self, cluster: &Cluster<'_>) -> Option<ClusterSessionId> {
        self.session.filter(|session| cluster.sessions().binary_search(session).is_ok())
    }

    pub(super) fn push(&mut self, report: &[u8]) {
        self.digest = StateHasher::new().hash(self.digest).bytes(report).finish();
        self.has_had_reports = true;
        self.push_restored(report);
    }

    pub(super) fn end(&self) -> QueueEnd {
        let Self { sent, digest, has_had_reports, .. } = *self;
        QueueEnd { count: self.len(), sent, digest, has_had_reports }
    }

    /// Takes back the reports that were pushed after `end`.
    pub(super) fn truncate(&mut self, end: QueueEnd) {
        self.bytes.truncate(self.report_start(end.count));
        self.offsets.truncate(end.count);
        (self.sent, self.digest, self.has_had_reports) =
            (end.sent, end.digest, end.has_had_reports);
    }

    /// Adds a report that `digest` already includes.
    pub(super) fn push_restored(&mut self, report: &[u8]) {
        self.offsets.push_back(self.buffer_offset + self.bytes.len());
        self.bytes.extend_from_slice(report);
    }

    pub(super) fn acknowledge(&mut self, number: i64) {
        self.acknowledged = self.acknowledged.max(number);
        self.delete_up_to(number);
    }

    pub(super) fn delete_up_to(&mut self, number: i64) {
        let count = self.count_up_to(number);
        self.offsets.drain(..count);
        self.first += count as i64;
        self.sent = self.sent.saturating_sub(count);
        // Moves the kept reports to the front only once half of the buffer is unused, which bounds
        // the cost per byte.
        let unused = self.report_start(0);
        if unused >= self.bytes.len() - unused {
            self.bytes.drain(..unused);
            self.buffer_offset += unused;
        }
    }

    /// Marks the reports after `number` as unsent, so that they are sent again.
    pub(super) fn resend_after(&mut self, number: i64) {
        self.sent = self.count_up_to(number);
    }

    /// Returns the next report with its number, and counts it as sent. Returns `None` if all are
    /// sent, or if the sent and unacknowledged reports have reached `window_bytes`.
    pub(super) fn next_to_send(&mut self, window_bytes: usize) -> Option<(i64, &[u8])> {
        let index = self.sent;
        if index >= self.len() || (index > 0 && self.bytes_of_oldest(index) >= window_bytes) {
            return None;
        }
        self.sent += 1;
        Some(self.report(index))
    }

    /// The kept reports after this number, with their numbers.
    pub(super) fn reports_after(&self, number: i64) -> impl Iterator<Item = (i64, &[u8])> {
        (self.count_up_to(number)..self.len()).map(|index| self.report(index))
    }

    /// `sent` is lowered only for a resend, which at once sends the whole window again. So it also
    /// covers what earlier sessions were sent.
    pub(super) fn check(&self, recipient: i64, number: i64) -> ReportCheck {
        let report = self.reports_after(number - 1).next().filter(|it| it.0 == number);
        let sent = self.first - 1 + self.sent as i64;
        ReportCheck { recipient, number, sent, checksum: report.map(|it| checksum(it.1)) }
    }

    /// The state without the reports, for snapshots and hashes.
    pub(super) fn to_words(&self, recipient: i64) -> [i64; 7] {
        let session = self.session.map_or(0, |session| session.0);
        let (sent, has_had_reports) = (self.sent as i64, i64::from(self.has_had_reports));
        let digest = self.digest.cast_signed();
        [recipient, session, self.acknowledged, self.first, sent, digest, has_had_reports]
    }

    /// Restores a queue from the result of [`Queue::to_words`]; `None` if the values are invalid.
    pub(super) fn from_words(words: [i64; 7]) -> Option<Self> {
        let [_, session, acknowledged, first, sent, digest, has_had_reports] = words;
        (0..first).contains(&acknowledged).then_some(Self {
            session: (session > 0).then_some(ClusterSessionId(session)),
            acknowledged,
            first,
            sent: usize::try_from(sent).ok()?,
            digest: digest.cast_unsigned(),
            has_had_reports: has_had_reports != 0,
            ..Self::default()
        })
    }

    fn report(&self, index: usize) -> (i64, &[u8]) {
        (
            self.first + index as i64,
            &self.bytes[self.report_start(index)..self.report_start(index + 1)],
        )
    }

    /// How many kept reports have this number or a lower one.
    fn count_up_to(&self, number: i64) -> usize {
        usize::try_from(number.saturating_sub(self.first - 1)).unwrap_or(0).min(self.len())
    }

    fn bytes_of_oldest(&self, count: usize) -> usize {
        self.report_start(count) - self.report_start(0) + count * OVERHEAD_BYTES
    }

    /// Where a kept report begins in `bytes`; after the last report, the end of `bytes`.
    fn report_start(&self, report: usize) -> usize {
        self.offsets.get(report).map_or(self.bytes.len(), |offset| offset - self.buffer_offset)
    }
}
