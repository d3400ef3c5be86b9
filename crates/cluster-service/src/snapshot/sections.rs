//! Sections of a snapshot. A service may need several calls of `take_snapshot` to write its state.
//! The writer remembers how far each section is written, so that the service needs no cursor.

use std::any::Any;
use std::collections::BTreeMap;
use std::ops::Bound;
use std::panic::AssertUnwindSafe;

use super::SnapshotWriter;
use crate::snapshot::Step;

/// How far the sections of one snapshot are written.
#[derive(Debug, Default)]
pub(super) struct SectionProgress {
    /// The tags of the complete sections.
    complete: Vec<u8>,
    /// The tag of the section that is partly written, if there is one.
    interrupted: Option<u8>,
    /// If that section is a map: the key of its last record.
    last_key: Option<AssertUnwindSafe<Box<dyn Any + Send + Sync>>>,
}

/// The sections of one call of `take_snapshot`.
#[derive(Default)]
pub(super) struct SectionCalls {
    /// One bit for each tag that was used.
    tags: [u64; 4],
    has_more: bool,
}

impl SnapshotWriter<'_> {
    /// Writes a part of the state, in as many calls of `take_snapshot` as it needs. Each message is
    /// `tag` followed by one record. The service must pass the same sections in each call, and
    /// return [`SnapshotWriter::step`]:
    ///
    /// ```
    /// # use std::collections::BTreeMap;
    /// # use coracle_cluster_service::snapshot::encode_words;
    /// # use coracle_cluster_service::{Cluster, Deduplication, SnapshotWriter, Step};
    /// # struct Bank { total: i64, accounts: BTreeMap<i64, i64>, answers: Deduplication }
    /// # impl Bank {
    /// fn take_snapshot(&mut self, _: &mut Cluster<'_>, writer: &mut SnapshotWriter<'_>) -> Step {
    ///     writer.record(b't', &self.total.to_le_bytes());
    ///     writer.map(b'a', &self.accounts, |&id, &balance| encode_words(&[id, balance]));
    ///     writer.section(b'd', |last| self.answers.records_after(last));
    ///     writer.step()
    /// }
    /// # }
    /// ```
    ///
    /// `records_after` gets the section's last written record, or an empty slice at first, and
    /// returns the records that follow. A record must not be empty, because an empty slice means
    /// the start of the section.
    ///
    /// # Panics
    /// If two sections have the same tag, or a record is empty. The panic makes the
    /// snapshot fail, but the service continues.
    pub fn section<Records>(&mut self, tag: u8, records_after: impl FnOnce(&[u8]) -> Records)
    where
        Records: IntoIterator<Item: AsRef<[u8]>>,
    {
        if !self.is_section_due(tag) {
            return;
        }
        let is_interrupted = self.pending.sections.interrupted == Some(tag);
        let last = self.last().filter(|_| is_interrupted).and_then(|message| message.get(1..));
        for record in records_after(last.unwrap_or_default()) {
            assert!(
                !record.as_ref().is_empty(),
                "section {tag} of the snapshot has an empty record"
            );
            if !self.write_in_section(tag, record.as_ref()) {
                return;
            }
        }
        self.complete_section(tag);
    }

    /// Like [`SnapshotWriter::section`], with one record for each entry of a map.
    ///
    /// # Panics
    /// If two sections have the same tag.
    pub fn map<Key, Value, Record>(
        &mut self,
        tag: u8,
        map: &BTreeMap<Key, Value>,
        mut record: impl FnMut(&Key, &Value) -> Record,
    ) where
        Key: Ord + Clone + Send + Sync + 'static,
        Record: AsRef<[u8]>,
    {
        if !self.is_section_due(tag) {
            return;
        }
        let last = self.pending.sections.last_key.take();
        let last = last.as_ref().and_then(|key| key.0.downcast_ref::<Key>());
        let start = last.map_or(Bound::Unbounded, Bound::Excluded);
        for (key, value) in map.range((start, Bound::Unbounded)) {
            if !self.write_in_section(tag, record(key, value).as_ref()) {
                self.pending.sections.last_key = Some(AssertUnwindSafe(Box::new(key.clone())));
                return;
            }
        }
        self.complete_section(tag);
    }

    /// Like [`SnapshotWriter::section`], with exactly one record.
    ///
    /// # Panics
    /// If two sections have the same tag.
    pub fn record(&mut self, tag: u8, record: &[u8]) {
        if self.is_section_due(tag) {
            self.write_parts(&[&[tag], record]);
            self.complete_section(tag);
        }
    }

    /// [`Step::Done`] if all sections of this call are complete.
    #[must_use]
    pub const fn step(&self) -> Step {
        if self.calls.has_more { Step::More } else { Step::Done }
    }

    fn is_section_due(&mut self, tag: u8) -> bool {
        let (tags, bit) = (&mut self.calls.tags[usize::from(tag / 64)], 1 << (tag % 64));
        assert!(*tags & bit == 0, "two sections of the snapshot have the tag {tag}");
        *tags |= bit;
        !self.calls.has_more && !self.pending.sections.complete.contains(&tag)
    }

    /// Returns whether there is room for another record in this call.
    fn write_in_section(&mut self, tag: u8, record: &[u8]) -> bool {
        self.write_parts(&[&[tag], record]);
        self.pending.sections.interrupted = Some(tag);
        self.calls.has_more = self.is_full();
        !self.calls.has_more
    }

    fn complete_section(&mut self, tag: u8) {
        self.pending.sections.complete.push(tag);
        self.pending.sections.interrupted = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::snapshot::{PendingSnapshot, encode_words, split_words};

    /// Returns the messages of a whole snapshot, and the number of calls.
    fn snapshot(write: impl Fn(&mut SnapshotWriter<'_>)) -> (Vec<Vec<u8>>, usize) {
        let (mut pending, mut messages) = (PendingSnapshot::default(), Vec::new());
        for calls in 1..100 {
            let mut writer = SnapshotWriter::new(&mut pending);
            write(&mut writer);
            let step = writer.step();
            messages.extend(pending.messages().map(<[u8]>::to_vec));
            pending.drain(|_| true);
            if step == Step::Done {
                return (messages, calls);
            }
        }
        panic!("the snapshot does not end");
    }

    #[test]
    fn interrupted_sections_resume_regardless_of_the_order_of_their_tags() {
        let record = |id: i64| [encode_words(&[id]), vec![0; 100_000]].concat();
        // Three records fill the writer, so some sections end exactly when it is full.
        for count in 0..8 {
            let map: BTreeMap<i64, ()> = (0..count).map(|id| (id, ())).collect();
            let (messages, calls) = snapshot(|writer| {
                writer.record(9, b"head");
                writer.map(5, &map, |&id, ()| record(id));
                writer.section(7, |last| {
                    (split_words(last).map_or(0, |([id], _)| id + 1)..count).map(record)
                });
                writer.map(1, &map, |&id, ()| record(id));
            });
            let section = |tag| (0..count).map(move |id| [vec![tag], record(id)].concat());
            let mut expected = vec![b"\x09head".to_vec()];
            expected.extend([5, 7, 1].into_iter().flat_map(section));
            assert!(messages == expected && calls as i64 == count + 1, "{count}: {calls} calls");
        }
    }

    #[test]
    #[should_panic(expected = "two sections of the snapshot have the tag 1")]
    fn a_repeated_tag_fails_the_snapshot_instead_of_losing_a_section() {
        snapshot(|writer| (0..2).for_each(|_| writer.record(1, b"")));
    }
}
