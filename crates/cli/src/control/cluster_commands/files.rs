//! Commands that read or change the files of a member.
//!
//! A command returns the error [`NegativeResult`] if it finds nothing to change, or if its check
//! fails. The program then ends with exit code 1.

use std::io;
use std::path::Path;
use std::sync::Arc;

use cluster::recording_log::{FILE_NAME, RecordingLog};
use consensus::newest_snapshot;
use os::files::OsFiles;
use os::read_only;
use runtime::files::{Files, SyncKind, write_all_at};
use runtime::wal::WalFile;
use serde_json::{Value, json};
use wire::cluster::recording_log::EntryKind;

use super::{LockedMember, cluster_directory};
use crate::Failure;
use crate::inspect::describe::{Slot, slots, visit_errors};
use crate::inspect::log_end;
use crate::inspect::member::Member;
use crate::repair::recordings::{ReadOnlyFiles, add_driver_errors, add_error};
use crate::terminal::output::{NegativeResult, Report, report_error};

/// The copy of `recording.log` that [`seed`] makes, with the same name as Aeron's.
const BACKUP_NAME: &str = "recording.log.bak";

pub(super) fn pid(member: &Member, report: &mut Report<'_>) -> Result<(), Failure> {
    let mark = member.mark.as_ref().ok_or("the member has no mark file")?;
    report.write(&json!({"process_id": mark.process_id}), &mark.process_id.to_string())
}

/// Lists the errors of the module, the services and the driver.
pub(super) fn errors(member: &Member, report: &mut Report<'_>) -> Result<(), Failure> {
    report.begin_list(&json!({}), "errors")?;
    let mut errors = Vec::new();
    visit_errors(member, &mut |name, error| errors.push((name.to_string(), error.clone())))?;
    for (name, error) in &errors {
        add_error(name, error, report)?;
    }
    add_driver_errors(&member.aeron_directory, report)
}

pub(super) fn recording_log(member: &Member, report: &mut Report<'_>) -> Result<(), Failure> {
    let bytes = read_only::read(&cluster_directory(member)?.join(FILE_NAME), u64::MAX)?;
    report.begin_list(&json!({}), "entries")?;
    for slot in slots(&bytes) {
        report.item(|| slot_json(&slot), || slot.to_string())?;
    }
    report.end_list("")
}

fn slot_json(slot: &Slot<'_>) -> Value {
    let entry = match slot {
        Slot::Entry(entry) => entry,
        Slot::Removed => return json!({"type": "removed"}),
        Slot::Torn => return json!({"type": "torn"}),
        Slot::Corrupt(error) => return json!({"type": "corrupt", "error": error}),
    };
    let (name, endpoint) = match entry.kind {
        EntryKind::Term => ("term", None),
        EntryKind::Snapshot => ("snapshot", None),
        EntryKind::StandbySnapshot { archive_endpoint } => {
            ("standby_snapshot", Some(String::from_utf8_lossy(archive_endpoint)))
        }
        EntryKind::Unknown(_) => ("unknown", None),
    };
    json!({
        "type": name,
        "is_valid": entry.is_valid,
        "recording_id": entry.recording_id,
        "leadership_term_id": entry.leadership_term_id,
        "term_base_log_position": entry.term_base_log_position,
        "log_position": (entry.log_position != -1).then_some(entry.log_position),
        "timestamp": entry.timestamp,
        "service_id": entry.service_id,
        "archive_endpoint": endpoint,
    })
}

fn read(directory: &Path) -> Result<RecordingLog, Failure> {
    let files: Arc<dyn Files> = Arc::new(ReadOnlyFiles);
    Ok(RecordingLog::read(&files, directory)?)
}

/// Prints the snapshot and the log from which the member starts.
///
/// # Errors
/// [`NegativeResult`] if the member cannot start, because the log begins after the newest complete
/// snapshot. A snapshot is complete if the consensus module and every service have taken it. If
/// there is no such snapshot, the log must begin at position 0.
pub(super) fn recovery_plan(
    member: &Member,
    service_count: usize,
    report: &mut Report<'_>,
) -> Result<(), Failure> {
    let directory = cluster_directory(member)?;
    let snapshot = newest_snapshot(&read(directory)?.snapshots(), service_count);
    let archive =
        member.archive_directory.as_deref().ok_or("the archive's directory is unknown")?;
    let log = log_end::read(directory, archive)?;
    let end = log_end::find(directory, archive)?;
    let recording = log.map(|(_, recording)| recording);
    let start = recording.as_ref().map_or(0, |recording| recording.start_position);
    let position = snapshot.as_ref().map_or(0, |snapshot| snapshot.position.0);
    // Without a snapshot, the member executes the log from position 0 on.
    let can_start = start <= position;
    let snapshot_json = snapshot.as_ref().map(|snapshot| {
        let services: Vec<i64> = snapshot.services.iter().map(|id| id.0).collect();
        json!({
            "leadership_term_id": snapshot.term.0,
            "log_position": position,
            "module_recording_id": snapshot.module.0,
            "service_recording_ids": services,
        })
    });
    let log_json = recording.as_ref().map(|recording| {
        json!({
            "recording_id": recording.id,
            "start_position": start,
            "last_leadership_term_id": end.map(|(term, _)| term),
            "end_position": end.map(|(_, end)| end),
        })
    });
    let mut text = match &snapshot {
        Some(snapshot) => format!("snapshot at {position} in term {}\n", snapshot.term.0),
        None => format!("no complete snapshot for {service_count} services\n"),
    };
    text += &match (&recording, end) {
        (Some(recording), Some((term, end))) => {
            format!("log from {start} to {end}, last term {term}, recording {}", recording.id)
        }
        _ => "no log".to_string(),
    };
    if !can_start {
        text += "\nthe member cannot start: the log between snapshot and recording is missing";
    }
    let json = json!({"can_start": can_start, "snapshot": snapshot_json, "log": log_json});
    report.write(&json, &text)?;
    if can_start { Ok(()) } else { Err(NegativeResult.into()) }
}

/// Opens `recording.log` for changes, through its write-ahead log if there is one.
fn open(locked: &LockedMember<'_>) -> Result<RecordingLog, Failure> {
    let files: Arc<dyn Files> = Arc::new(OsFiles);
    let path = locked.directory.join(FILE_NAME);
    // Without this check, a missing file would be created.
    if files.entry(&path)?.is_none() {
        return Err(format!("{} does not exist", path.display()).into());
    }
    let has_wal = WalFile::has_log(&*files, &path)?;
    let (log, repairs) = RecordingLog::open(&files, locked.directory, has_wal)?;
    repairs.iter().for_each(|text| report_error(format_args!("{text}")));
    Ok(log)
}

/// Sorts `recording.log`.
///
/// # Errors
/// [`NegativeResult`] if the file was sorted already. Aeron's tool also reports that as a failure.
pub(super) fn sort(locked: &LockedMember<'_>, report: &mut Report<'_>) -> Result<(), Failure> {
    let is_changed = open(locked)?.sort()?;
    let text = if is_changed { "sorted" } else { "already sorted: nothing was changed" };
    report.write(&json!({"is_changed": is_changed}), text)?;
    if is_changed { Ok(()) } else { Err(NegativeResult.into()) }
}

/// Replaces the entries of `recording.log` by those of the newest snapshot, and sets the position
/// of this snapshot to 0. The member then begins a new log from the snapshot.
///
/// # Errors
/// [`NegativeResult`] if there is no valid snapshot, or if the file has no other entries.
pub(super) fn seed(locked: &LockedMember<'_>, report: &mut Report<'_>) -> Result<(), Failure> {
    let back_up = |content: &[u8]| back_up(locked.directory, content);
    let is_changed = open(locked)?.seed_from_snapshot(back_up)?;
    let text = if is_changed {
        "recording.log begins with the newest snapshot"
    } else {
        "nothing was changed: there is no valid snapshot, or no other entry"
    };
    report.write(&json!({"is_changed": is_changed}), text)?;
    if is_changed { Ok(()) } else { Err(NegativeResult.into()) }
}

/// Writes the copy of the old `recording.log`. An earlier copy stays until the new one is complete.
fn back_up(directory: &Path, content: &[u8]) -> io::Result<()> {
    let new = directory.join(format!("{BACKUP_NAME}.new"));
    if OsFiles.entry(&new)?.is_some() {
        OsFiles.remove(&new)?;
    }
    let file = OsFiles.create(&new)?;
    write_all_at(&*file, content, 0)?;
    file.sync(SyncKind::All)?;
    OsFiles.rename(&new, &directory.join(BACKUP_NAME))?;
    OsFiles.sync_directory(directory)
}

/// Marks all parts of the newest snapshot as invalid.
///
/// # Errors
/// [`NegativeResult`] if there is no valid snapshot. If the log before the snapshot was deleted,
/// the member needs the snapshot to start. The command then changes nothing, and returns a
/// different error.
pub(super) fn invalidate_latest_snapshot(
    locked: &LockedMember<'_>,
    report: &mut Report<'_>,
) -> Result<(), Failure> {
    let mut log = open(locked)?;
    let snapshots = log.snapshots();
    let module_snapshots = snapshots.iter().filter(|entry| entry.service_id == -1);
    let mut positions: Vec<i64> = module_snapshots.map(|entry| entry.position.0).collect();
    positions.sort_unstable();
    positions.dedup();
    let Some(newest) = positions.pop() else {
        let text = "there is no valid snapshot";
        report.write(&json!({"log_position": null, "recording_ids": []}), text)?;
        return Err(NegativeResult.into());
    };
    // Only `seed` sets the position of a snapshot to 0. The log that begins with this snapshot does
    // not have the earlier events, so the member could not restore its state without the snapshot.
    if newest == 0 {
        return Err("nothing was changed: the log begins with this snapshot".into());
    }
    let previous = positions.last().copied().unwrap_or(0);
    // A member that runs Aeron may keep its archive outside `archive_directory`. The start position
    // of the log is then unknown, and the following check is skipped.
    let archive = locked.member.archive_directory.as_deref();
    let recorded = archive.and_then(|archive| log_end::read(locked.directory, archive).ok());
    if let Some((_, recording)) = recorded.flatten()
        && recording.start_position > previous
    {
        let start = recording.start_position;
        let text = format!(
            "nothing was changed: the log begins at {start}, so the member could not start from \
             {previous}, where it would begin without the snapshot at {newest}"
        );
        return Err(text.into());
    }
    let mut invalid = Vec::new();
    for entry in snapshots.iter().filter(|entry| entry.position.0 == newest) {
        if log.invalidate(entry.recording_id)? {
            invalid.push(entry.recording_id.0);
        }
    }
    log.settle()?;
    let text =
        format!("the snapshot at {newest} is now invalid: the member starts from {previous}");
    report.write(&json!({"log_position": newest, "recording_ids": invalid}), &text)
}
