//! Writes a snapshot between later events, so that the only member of a cluster keeps answering.
//!
//! Large tables keep the rows that change before they are written. All else is encoded at once.

use std::collections::VecDeque;

use cluster_service::{SnapshotWriter, Step};

use super::Runner;
use super::snapshot::{ANSWERS, FIELD, HEAD, MAPS, REPORTS, named, read_back};
use crate::state::Stored as _;

/// A table with fewer bytes is encoded at once.
const LARGE_BYTES_MIN: usize = 64 << 10;
/// One call writes about this much, and events wait for that.
const STEP_BYTES: usize = 8 << 10;
/// What a frozen table calls the snapshot.
const READER: u64 = 0;

/// A part of the snapshot that is not written yet.
pub(super) enum Unwritten {
    Records(u8, Box<dyn Iterator<Item = Vec<u8>> + Send>),
    /// The index and the name of a field.
    Table(usize, &'static str),
}

fn at_once(tag: u8, records: impl IntoIterator<Item = Vec<u8>>) -> Unwritten {
    Unwritten::Records(tag, Box::new(Vec::from_iter(records).into_iter()))
}

impl Runner {
    /// `None` if a field does not survive its encoding. An ordinary snapshot then reports that.
    pub(super) fn plan_snapshot(&mut self) -> Option<VecDeque<Unwritten>> {
        // No undo may lead to before this moment.
        self.run.end();
        self.service.checkpoint(&mut self.run.saved);
        let mut plan = VecDeque::from([at_once(HEAD, self.head.records_after(&[]))]);
        for (index, (name, field)) in self.fields().into_iter().enumerate() {
            let is_large = field.table_size().is_some_and(|it| it.bytes() >= LARGE_BYTES_MIN);
            if is_large && field.as_disk_table().is_none() {
                plan.push_back(Unwritten::Table(index, name));
            } else if !self.writes_maps_of(field) {
                let records = field.records_after(&[]).map(|it| read_back(name, field, &it).ok());
                plan.push_back(at_once(FIELD, records.collect::<Option<Vec<_>>>()?));
            }
        }
        plan.push_back(at_once(ANSWERS, self.answers.records()));
        plan.push_back(at_once(REPORTS, self.outbox.records_after(&[])));
        plan.push_back(Unwritten::Records(MAPS, self.map_records()));
        plan.iter().for_each(|part| self.set_frozen(part, true));
        Some(plan)
    }

    fn set_frozen(&mut self, part: &Unwritten, is_frozen: bool) {
        if let Unwritten::Table(_, name) = part
            && let Some(table) = self.service.field_mut(name).and_then(|it| it.as_table_mut())
        {
            table.set_frozen(READER, is_frozen);
        }
    }

    pub(super) fn write_planned(&mut self, writer: &mut SnapshotWriter<'_>) -> Step {
        let mut length = 0;
        while length < STEP_BYTES {
            let (tag, record, is_last) = match self.unwritten.front_mut() {
                None => break,
                Some(Unwritten::Records(tag, records)) => (*tag, records.next(), false),
                Some(&mut Unwritten::Table(index, name)) => match self.next_frozen(index, name) {
                    Ok((record, is_last)) => (FIELD, Some(named(name, &record)), is_last),
                    Err(cause) => {
                        writer
                            .fail(format!("{name}: {cause}; commands wait for the next snapshot"));
                        self.has_failed_in_background = true;
                        self.forget_snapshot();
                        break;
                    }
                },
            };
            if is_last || record.is_none() {
                self.unwritten.pop_front().iter().for_each(|part| self.set_frozen(part, false));
            }
            if let Some(record) = record {
                length += record.len();
                writer.write(&[&[tag], &record[..]].concat());
            }
        }
        if self.unwritten.is_empty() { Step::Done } else { Step::More }
    }

    fn next_frozen(&mut self, index: usize, name: &str) -> Result<(Vec<u8>, bool), String> {
        let table = self.service.field_mut(name).and_then(|it| it.as_table_mut());
        let (table, saved) =
            table.zip(self.run.saved.get(index)).ok_or("the rules have changed")?;
        table.next_frozen(READER, saved).ok_or("it was replaced as a whole meanwhile")?
    }

    pub(super) fn forget_snapshot(&mut self) {
        std::mem::take(&mut self.unwritten).iter().for_each(|part| self.set_frozen(part, false));
        self.disk.unwritten = None;
    }
}
