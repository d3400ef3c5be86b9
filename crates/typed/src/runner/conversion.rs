//! [`Conversion`]: reads records into fields of other types, and lists what gets lost.

use std::mem::replace;

use cluster_service::Outbox;
use cluster_service::disk::DiskMap;

use super::migration::is_same_type;
use super::snapshot::EMPTY_TABLE;
use crate::data::loss::Unfit;
use crate::service::rules::Rules;
use crate::service::versions::{CheckReport, REPORTS, path_in};
use crate::state::Stored;
use crate::state::disk::build::{Build, Failure};
use crate::state::disk::{Scrutiny, record_of_rows};

/// A conversion ends when this many paths are lost that the program has not named.
const LOSSES_MAX: usize = 32;
/// An empty table, list or map, and `None`, in MessagePack.
const EMPTY_RECORDS: [&[u8]; 4] = [EMPTY_TABLE, b"\x90", b"\x80", b"\xc0"];

/// The builds of tables on disk, by the names of their fields, each with its failure.
pub(super) type Builds = Vec<(&'static str, Build, Option<Failure>)>;

/// Goes on after a loss, so that one refusal names all of them.
pub(super) struct Conversion {
    /// What may be lost.
    named: Vec<&'static str>,
    /// The paths of other values that are lost, each with the first cause.
    losses: Vec<(String, String)>,
    /// A state on which each record is tried first. Without it, the result is incomplete after a
    /// loss.
    scratch: Option<Box<dyn Rules>>,
}

impl Conversion {
    pub(super) fn new(named: &[&'static str], scratch: Option<Box<dyn Rules>>) -> Self {
        Self { named: named.to_vec(), losses: Vec::new(), scratch }
    }

    /// Reads a record of the field `name`. `target` is `None` if the new state lacks that field.
    pub(super) fn read(
        &mut self,
        name: &str,
        target: Option<&mut dyn Stored>,
        record: &[u8],
        mut is_first: bool,
    ) -> Result<(), String> {
        if let Some(mut scratch) = self.scratch.take() {
            self.read(name, scratch.field_mut(name), record, true)?;
            self.read(name, target, record, is_first)?;
            self.scratch = Some(scratch);
            return Ok(());
        }
        let Some(target) = target else {
            if !EMPTY_RECORDS.contains(&record) && !self.paths_in(name).contains(&"") {
                self.losses.push((name.to_string(), format!("{name}: no such field")));
            }
            return Ok(());
        };
        // After a loss the target has a part of the record.
        self.list_losses(name, |paths| target.convert(record, replace(&mut is_first, true), paths))
    }

    /// Lists what a client of the new version would lose of the kept reports. Their bytes stay.
    pub(super) fn read_reports(
        &mut self,
        outbox: &Outbox,
        check: CheckReport,
    ) -> Result<(), String> {
        outbox.kept_reports().try_for_each(|(recipient, number, report)| {
            self.list_losses(REPORTS, |paths| {
                let result = if paths.contains(&"") { Ok(()) } else { check(report, paths) };
                result.map_err(|Unfit { path, text }| Unfit {
                    path: path.or_else(|| Some(String::new())),
                    text: format!("the kept report {number} of recipient {recipient}: {text}"),
                })
            })
        })
    }

    /// Repeats `convert`, which gets the paths that may be lost, until it finds no further loss.
    fn list_losses(
        &mut self,
        name: &str,
        mut convert: impl FnMut(&[&str]) -> Result<(), Unfit>,
    ) -> Result<(), String> {
        loop {
            let paths = self.paths_in(name);
            let Err(Unfit { path, text, .. }) = convert(&paths) else { return Ok(()) };
            let cause = format!("{name}: {text}");
            match path.filter(|it| !paths.contains(&it.as_str())) {
                Some(_) if self.losses.len() >= LOSSES_MAX => return Err(cause),
                Some(path) if path.is_empty() => self.losses.push((name.to_string(), cause)),
                Some(path) => self.losses.push((format!("{name}.{path}"), cause)),
                None => return Err(cause),
            }
        }
    }

    /// Converts a table on disk as format 9 does: rows that the new types read stay as they are.
    /// `builds` may have done that already.
    pub(super) fn build(
        &mut self,
        name: &str,
        old: &[DiskMap],
        target: &mut dyn Stored,
        builds: &mut Builds,
    ) -> Result<(), String> {
        let Some(table) = target.as_disk_table_mut() else { return Ok(()) };
        let dropped = self.named.iter().filter_map(|it| path_in(name, it)).collect();
        let result = match builds.iter_mut().find(|it| it.0 == name) {
            Some((_, build, None)) => build.finish(old),
            Some((_, build, Some(it))) if build.confirms(&it.keys, &old[0]) => Err(it.clone()),
            _ => Build::new(table.shape(), dropped, old).finish(old),
        };
        let Err(Failure { cause, keys }) = result.map(|maps| table.set_maps(maps)) else {
            return Ok(());
        };
        // That names the rows, and the paths of what they would lose.
        let count = self.losses.len();
        self.read(name, Some(target), &record_of_rows(&old[0], &keys), true)?;
        if self.losses.len() > count { Ok(()) } else { Err(format!("{name}: {cause}")) }
    }

    /// Converts a whole field.
    pub(super) fn copy(
        &mut self,
        name: &str,
        source: &dyn Stored,
        target: &mut dyn Stored,
    ) -> Result<(), String> {
        let scrutiny =
            if is_same_type(source, target) { Scrutiny::Sample } else { Scrutiny::AllRows };
        if let Some((source, target)) = source.as_disk_table().zip(target.as_disk_table_mut())
            && target.adopt(source.maps(), scrutiny).is_ok()
        {
            return Ok(());
        }
        for (index, record) in source.records_after(&[]).enumerate() {
            if !self.paths_in(name).contains(&"")
                && let Err(cause) = source.check(&record)
            {
                let cause = format!("{name} does not survive its encoding: {cause}");
                self.losses.push((name.to_string(), cause));
            }
            self.read(name, Some(target), &record, index == 0)?;
        }
        Ok(())
    }

    /// The first cause and all paths of the losses that are not allowed; `None` if there are none.
    pub(super) fn losses(&self, is_allowed: impl Fn(&str) -> bool) -> Option<(&str, Vec<&str>)> {
        let losses = self.losses.iter().filter(|(path, _)| !is_allowed(path));
        Some((&losses.clone().next()?.1, losses.map(|(path, _)| path.as_str()).collect()))
    }

    fn paths_in(&self, field: &str) -> Vec<&str> {
        let all = self.named.iter().copied().chain(self.losses.iter().map(|it| it.0.as_str()));
        all.filter_map(|path| path_in(field, path)).collect()
    }
}
