//! Writes, restores and hashes the whole state (docs/internals/typed.md).

use cluster_service::{SnapshotWriter, Step};

use super::Runner;
use crate::Stored;
use crate::state::hash::hash_of;

pub(super) const HEAD: u8 = b'T';
pub(super) const FIELD: u8 = b'f';
pub(super) const ANSWERS: u8 = b'd';
pub(super) const REPORTS: u8 = b'r';

/// The name in the record of a field, and the rest.
pub(super) fn split_name(record: &[u8]) -> Option<(&str, &[u8])> {
    let (name, rest) = record.split_at(record.iter().position(|byte| *byte == 0)?);
    Some((str::from_utf8(name).ok()?, &rest[1..]))
}

impl Runner {
    fn fields(&self) -> Vec<(&'static str, &dyn Stored)> {
        if self.head.rules > 0 { self.service.fields() } else { Vec::new() }
    }

    pub(super) fn hash(&self) -> u64 {
        let fields = self.fields().into_iter().map(|(name, it)| hash_of(&(name, it.state_hash())));
        let own = [self.answers.state_hash(), self.outbox.state_hash()];
        hash_of(&(&self.head, own, fields.fold(0, u64::wrapping_add)))
    }

    pub(super) fn write(&self, writer: &mut SnapshotWriter<'_>) -> Step {
        writer.section(HEAD, |last| self.head.records_after(last));
        writer.section(FIELD, |last| {
            let (name, last) = split_name(last).unzip();
            let mut fields = self.fields();
            fields.drain(..fields.iter().position(|it| Some(it.0) == name).unwrap_or(0));
            let mut last = last.unwrap_or_default().to_vec();
            fields.into_iter().flat_map(move |(name, field)| {
                let records = field.records_after(&std::mem::take(&mut last));
                records.map(|record| [name.as_bytes(), &[0], &record].concat())
            })
        });
        writer.section(ANSWERS, |last| self.answers.records_after(last));
        writer.section(REPORTS, |last| self.outbox.records_after(last));
        writer.step()
    }

    pub(super) fn restore(&mut self, record: &[u8]) -> Result<(), String> {
        let foreign = "the snapshot is not of a typed service, or is of a later Coracle";
        match (record, &mut self.restored) {
            ([HEAD, rest @ ..], None) => {
                self.head.restore(rest, true).map_err(|_| foreign)?;
                self.restored = Some(String::new());
                if self.head.rules > 0 { self.begin(self.head.rules) } else { Ok(()) }
            }
            ([FIELD, rest @ ..], Some(last)) => {
                let (name, rest) = split_name(rest).ok_or(foreign)?;
                let is_first = std::mem::replace(last, name.to_string()) != name;
                let field = self.service.field_mut(name).ok_or_else(|| "no such field".to_string());
                field.and_then(|it| it.restore(rest, is_first)).map_err(|cause| {
                    format!(
                        "cannot restore {name}: {cause}; a changed state needs higher RULES \
                         (docs/services/service-versions.md)"
                    )
                })
            }
            ([ANSWERS, rest @ ..], Some(_)) => {
                self.answers.restore(rest).map_err(|it| it.to_string())
            }
            ([REPORTS, rest @ ..], Some(_)) => {
                self.outbox.restore(rest).map_err(|it| it.to_string())
            }
            _ => Err(foreign.to_string()),
        }
    }
}
