//! Writes the state of an [`Outbox`] as records of a snapshot, and restores it from them.
//!
//! ```text
//! REMOVED   | last number of a removed recipient |
//! RECIPIENT | recipient | session | acknowledged | first | sent | digest | has had reports |
//! REPORT    | recipient | number | report ... |
//! ```
//! The first byte is the kind, and the other fields except `report` are little-endian words of
//! 8 bytes. The REMOVED record has the highest report number of any removed recipient. It comes
//! first, and is left out if that number is 0. The record of each recipient is followed by those of
//! its reports.

use super::Outbox;
use super::queue::Queue;
use crate::snapshot::{InvalidRecord, encode_words, split_words};

const REMOVED: u8 = 0;
const RECIPIENT: u8 = 1;
const REPORT: u8 = 2;

impl Outbox {
    /// Returns the snapshot records that follow `record`, or all records if `record` is empty. Call
    /// this method in the closure for [`SnapshotWriter::section`](crate::SnapshotWriter::section).
    pub fn records_after<'a>(&'a self, record: &[u8]) -> impl Iterator<Item = Vec<u8>> + use<'a> {
        let has_removed = record.is_empty() && self.last_removed_number > 0;
        let removed = has_removed.then(|| encode(REMOVED, &[self.last_removed_number], &[]));
        let last = key_of(record);
        let start = last.map_or(i64::MIN, |(recipient, _)| recipient);
        let queues = self.queues.range(start..).flat_map(move |(&recipient, queue)| {
            let last_written_number = last.filter(|it| it.0 == recipient).map(|(_, number)| number);
            let recipient_record = last_written_number
                .is_none()
                .then(|| encode(RECIPIENT, &queue.to_words(recipient), &[]));
            let reports = queue.reports_after(last_written_number.unwrap_or(0));
            let record = move |(number, report)| encode(REPORT, &[recipient, number], report);
            recipient_record.into_iter().chain(reports.map(record))
        });
        removed.into_iter().chain(queues)
    }

    /// Restores a record of a snapshot. The order must be that of [`Outbox::records_after`].
    ///
    /// # Errors
    /// The record is corrupt or out of order; the state has not changed.
    pub fn restore(&mut self, record: &[u8]) -> Result<(), InvalidRecord> {
        self.is_fill_outdated = true;
        self.restore_record(record).ok_or(InvalidRecord { part: "outbox", length: record.len() })
    }

    fn restore_record(&mut self, record: &[u8]) -> Option<()> {
        match record.split_first()? {
            (&REMOVED, rest) => {
                let ([number], []) = split_words(rest)? else { return None };
                self.last_removed_number = (0..i64::MAX).contains(&number).then_some(number)?;
            }
            (&RECIPIENT, rest) => {
                let (words, []) = split_words(rest)? else { return None };
                self.queues.insert(words[0], Queue::from_words(words)?);
            }
            (&REPORT, rest) => {
                let ([recipient, number], report) = split_words(rest)?;
                let queue = self.queues.get_mut(&recipient)?;
                (number < i64::MAX && number == queue.last() + 1).then_some(())?;
                queue.push_restored(report);
            }
            _ => return None,
        }
        Some(())
    }
}

/// Returns the recipient and the report number of a record. A RECIPIENT record has the number 0.
fn key_of(record: &[u8]) -> Option<(i64, i64)> {
    let (&kind, rest) = record.split_first()?;
    let ([recipient, number], _) = split_words(rest)?;
    Some((recipient, if kind == REPORT { number } else { 0 }))
}

fn encode(kind: u8, words: &[i64], rest: &[u8]) -> Vec<u8> {
    [&[kind], &encode_words(words)[..], rest].concat()
}
