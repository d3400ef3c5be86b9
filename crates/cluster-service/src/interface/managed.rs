//! What a container knows of a typed service: its rules, and the events that it skips.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;

use runtime::files::Files;
use wire::cluster::rules::{RulesReport, SKIPPED_MAX};
use wire::position::Position;

use crate::requests::Requests;

/// In the cluster directory: a log position in each line. `coracle skip` writes it.
pub const SKIP_FILE_NAME: &str = "skipped.txt";

/// A service whose rules an operator can switch, and whose events an operator can skip.
pub trait Managed {
    /// Those in force; 0 until the log names them.
    fn rules(&self) -> u32;
    /// The highest that the program has.
    fn newest_rules(&self) -> u32;
    /// Lets the service skip the event at this position, if that is still to come.
    fn skip(&mut self, position: i64);
    /// What it has skipped, and whether the log confirms that.
    fn skipped(&self) -> &BTreeMap<i64, bool>;
    /// After a panic: the position to skip, if that helps.
    fn failed_at(&self) -> Option<i64>;
    /// The format in force; 0 until the log names one.
    fn format(&self) -> u32 {
        0
    }
    /// A hash of all answers so far, and of the parts of the state whose hash is kept up to date.
    /// It is asked for after each command.
    fn running_hash(&self) -> Option<u64> {
        None
    }
    /// Tells apart the services that one executable can run.
    fn type_name(&self) -> &'static str {
        ""
    }
    /// Precedes the records of the snapshot with which the cluster was shut down at `position`.
    fn on_shutdown_snapshot(&mut self, position: i64) {
        let _ = position;
    }
    /// Whether that snapshot was converted to other rules, so that its hash no longer holds.
    fn is_converted(&self) -> bool {
        false
    }
}

/// The part of a panic's message that names the way past it.
#[must_use]
pub fn skip_command(directory: &Path, position: i64) -> String {
    let path = std::path::absolute(directory).unwrap_or_else(|_| directory.into());
    let path = path.to_string_lossy();
    match path.chars().all(|it| it.is_ascii_alphanumeric() || "/._-".contains(it)) {
        true => format!("`coracle skip {path} {position}`"),
        false => format!("`coracle skip '{}' {position}`", path.replace('\'', "'\\''")),
    }
}

/// The positions that an operator has named for a member.
///
/// # Errors
/// The file exists, but cannot be read or is invalid.
pub fn read_skips(files: &dyn Files, directory: &Path) -> Result<BTreeSet<i64>, String> {
    let path = directory.join(SKIP_FILE_NAME);
    let bytes = match files.read_start(&path, 1 << 20) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        result => result.map_err(|error| format!("{}: {error}", path.display()))?,
    };
    let invalid = |word| format!("{}: expected a log position, found {word:?}", path.display());
    let text = String::from_utf8_lossy(&bytes);
    text.split_whitespace().map(|word| word.parse().map_err(|_| invalid(word))).collect()
}

pub(crate) fn report(service: &dyn Managed, position: Position, requests: &mut Requests) {
    let newest = service.skipped().iter().rev().take(SKIPPED_MAX);
    let words = newest.map(|(&at, &is_confirmed)| if is_confirmed { at } else { -at });
    let report = RulesReport {
        log_position: position.0,
        rules: service.rules().cast_signed(),
        newest_rules: service.newest_rules().cast_signed(),
        member_id: -1,
        cluster_id: -1,
        skipped: &words.flat_map(i64::to_le_bytes).collect::<Vec<_>>(),
    };
    requests.push(&report, position);
}
