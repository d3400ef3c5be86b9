//! Writes, restores and hashes the whole state (docs/internals/typed.md).

use std::cell::Cell;

use cluster_service::disk::Store;
use cluster_service::{SnapshotWriter, Step};
use runtime::point::is_bug_injected;

use super::Runner;
use super::head::Head;
use crate::data::hash::hash_of;
use crate::service::rules::Rules;
use crate::state::Stored;

pub(super) const HEAD: u8 = b'T';
pub(super) const FIELD: u8 = b'f';
pub(super) const ANSWERS: u8 = b'd';
pub(super) const REPORTS: u8 = b'r';
pub(super) const MAPS: u8 = b'm';
/// The record of a table without rows. Other empty values have a shorter encoding.
pub(super) const EMPTY_TABLE: &[u8] = b"\xdc\0\0";

pub(super) fn named(name: &str, record: &[u8]) -> Vec<u8> {
    [name.as_bytes(), &[0], record].concat()
}

/// The name in the record of a field, and the rest.
pub(super) fn split_name(record: &[u8]) -> Option<(&str, &[u8])> {
    let (name, rest) = record.split_at(record.iter().position(|byte| *byte == 0)?);
    Some((str::from_utf8(name).ok()?, &rest[1..]))
}

/// With `has_variants`, it also tells apart the variants of untagged enums, and names of fields.
pub(super) fn hash_fields(fields: &[(&str, &dyn Stored)], has_variants: bool) -> u64 {
    let hashes = fields.iter().map(|(name, field)| match has_variants {
        true => hash_of(&(name, field.state_hash(), field.variants_hash(), field.names_hash())),
        false => hash_of(&(name, field.state_hash())),
    });
    hashes.fold(0, u64::wrapping_add)
}

/// For each field the hash of its name, if it is a table or a set of timers, whose hashes take no
/// time. Only these fields write [`EMPTY_TABLE`].
pub(super) fn find_tables(mut scratch: Box<dyn Rules>) -> Vec<Option<u64>> {
    let names: Vec<_> = scratch.fields().iter().map(|(name, _)| *name).collect();
    let mut is_table = |name| {
        scratch.field_mut(name).is_some_and(|field| {
            field.restore_unchecked(EMPTY_TABLE, true).is_ok()
                && field.records_after(&[]).eq([EMPTY_TABLE])
        })
    };
    names.into_iter().map(|name| is_table(name).then(|| hash_of(&name))).collect()
}

/// Returns the record with the name of its field, if a restore would give the same values.
pub(super) fn read_back(name: &str, field: &dyn Stored, record: &[u8]) -> Result<Vec<u8>, String> {
    if !is_bug_injected("snapshot-not-read-back") {
        let text = |cause| format!("the field {name} does not survive its encoding: {cause}");
        field.check(record).map_err(text)?;
    }
    Ok(named(name, record))
}

impl Runner {
    pub(super) fn fields(&self) -> Vec<(&'static str, &dyn Stored)> {
        if self.head.rules > 0 { self.service.fields() } else { Vec::new() }
    }

    pub(super) fn hash(&self) -> u64 {
        let fields = hash_fields(&self.fields(), self.head.is_activated());
        hash_of(&(&self.head, [self.answers.state_hash(), self.outbox.state_hash()], fields))
    }

    pub(super) fn write(&mut self, writer: &mut SnapshotWriter<'_>) -> Step {
        if !self.unwritten.is_empty() {
            return self.write_planned(writer);
        } else if self.imported.is_some() {
            writer.fail("the imported state is not in force yet");
            return Step::Done;
        }
        let failure = Cell::new(None);
        writer.section(HEAD, |last| self.head.records_after(last));
        writer.section(FIELD, |last| {
            let (name, last) = split_name(last).unzip();
            let mut fields = self.fields();
            fields.retain(|(_, it)| !self.writes_maps_of(*it));
            fields.drain(..fields.iter().position(|it| Some(it.0) == name).unwrap_or(0));
            let mut last = last.unwrap_or_default().to_vec();
            let records = fields.into_iter().flat_map(move |(name, field)| {
                let records = field.records_after(&std::mem::take(&mut last));
                records.map(move |record| read_back(name, field, &record))
            });
            records.map_while(|it| it.map_err(|cause| failure.set(Some(cause))).ok())
        });
        if let Some(cause) = failure.take() {
            writer.fail(cause);
            return Step::Done;
        }
        writer.section(ANSWERS, |last| self.answers.records_after(last));
        writer.section(REPORTS, |last| self.outbox.records_after(last));
        writer.section(MAPS, |last| {
            let rest = self.disk.unwritten.take().filter(|_| !last.is_empty());
            let rest = rest.unwrap_or_else(|| self.map_records());
            self.disk.unwritten.insert(rest)
        });
        writer.step()
    }

    pub(super) fn restore(&mut self, record: &[u8]) -> Result<(), String> {
        let foreign = "the snapshot is of a later Coracle";
        match (record, &mut self.restored) {
            ([HEAD, rest @ ..], None)
                if self.imported.is_none()
                    && let Some(head) = Head::read(rest) =>
            {
                self.head = head;
                self.head.set_format(self.head.format)?;
                self.restored = Some(String::new());
                if self.head.rules > 0 { self.begin_restore() } else { Ok(()) }
            }
            ([FIELD, rest @ ..], Some(last)) => {
                let (name, rest) = split_name(rest).ok_or(foreign)?;
                let is_first = std::mem::replace(last, name.to_string()) != name;
                self.restore_field(name, rest, is_first)
            }
            ([ANSWERS, rest @ ..], Some(_)) => {
                self.answers.restore(rest).map_err(|it| it.to_string())
            }
            ([REPORTS, rest @ ..], Some(_)) => {
                self.outbox.restore(rest).map_err(|it| it.to_string())
            }
            ([MAPS, rest @ ..], Some(_)) => Ok(self.restore_map(rest).ok_or(foreign)?),
            (_, None) => self.import(record),
            _ => Err(foreign.to_string()),
        }
    }

    pub(super) fn restore_field(
        &mut self,
        name: &str,
        record: &[u8],
        is_first: bool,
    ) -> Result<(), String> {
        let (field, store) = (self.service.field_mut(name), self.disk.store.as_ref());
        if let Some(pause) = &mut self.pause {
            let result = Store::while_spilling(store, None, || {
                pause.conversion.read(name, field, record, is_first)
            });
            return result.map_err(|cause| self.unconvertible(&cause));
        }
        let field = field.ok_or_else(|| "no such field".to_string());
        field.and_then(|it| it.restore(record, is_first)).map_err(|it| unrestorable(name, &it))
    }
}

pub(super) fn unrestorable(name: &str, cause: &str) -> String {
    format!(
        "cannot restore {name}: {cause}; if the types of the state have changed, start the earlier \
         program again, and release the change with higher RULES \
         (docs/services/service-versions.md); if not, this program cannot read what it has \
         written, and higher RULES do not help"
    )
}
