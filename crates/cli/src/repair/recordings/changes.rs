//! Commands that change the files of an archive that does not run.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use archive::catalog::{Catalog, CatalogEntry};
use archive::checksum::Checksum;
use archive::segment::{self, Segment};
use archive::tools;
use os::files::OsFiles;
use runtime::files::Files;
use serde_json::json;
use wire::archive::catalog::RecordingState;

use super::listing::state_name;
use super::{LockedArchive, ReadOnlyFiles, entries, store};
use crate::Failure;
use crate::terminal::output::{NegativeResult, Report, printable, report_error};

/// Opens the catalog for a change. Enlarges a catalog file that is shorter than `capacity` bytes.
/// `checksum` is the algorithm for changed entries.
fn open_catalog(
    archive: &LockedArchive,
    capacity: u32,
    checksum: Option<Checksum>,
) -> Result<Catalog, Failure> {
    let files: Arc<dyn Files> = Arc::new(OsFiles);
    let (catalog, repairs) =
        tools::open_catalog(&files, &archive.directory, capacity.into(), checksum)?;
    repairs.iter().for_each(|text| report_error(format_args!("{text}")));
    Ok(catalog)
}

/// Enlarges the catalog file to `capacity` bytes. Does not shrink it.
pub(super) fn enlarge(
    archive: &LockedArchive,
    capacity: u32,
    report: &mut Report<'_>,
) -> Result<(), Failure> {
    let mut catalog = open_catalog(archive, capacity, None)?;
    // Makes the change durable.
    catalog.settle()?;
    let capacity = catalog.capacity();
    report.write(&json!({"catalog_capacity": capacity}), &format!("{capacity}"))
}

/// Marks a recording as valid or invalid in the catalog.
pub(super) fn mark(
    archive: &LockedArchive,
    id: i64,
    is_valid: bool,
    report: &mut Report<'_>,
) -> Result<(), Failure> {
    let entry = entries(&archive.directory, Some(id))?.next();
    let entry = entry.ok_or_else(|| format!("there is no recording {id}"))??;
    let target = if is_valid { RecordingState::Valid } else { RecordingState::Invalid };
    let (state, target_name) = (state_name(entry.state), state_name(target));
    if !matches!(entry.state, RecordingState::Valid | RecordingState::Invalid) {
        return Err(format!("recording {id} is {state}, so it cannot be marked").into());
    }
    if !entry.is_sound() {
        return Err(format!("recording {id}: its entry in the catalog is corrupt").into());
    }
    if is_valid && !would_ids_ascend(&archive.directory, id)? {
        let text = format!(
            "recording {id} cannot be marked valid: the ids of the valid recordings in the catalog \
             would not ascend"
        );
        return Err(text.into());
    }
    let is_changed = entry.state != target;
    if is_changed {
        let mut catalog = open_catalog(archive, 0, entry.checksum())?;
        if is_valid {
            catalog.revive(id, |_| {})?;
        } else {
            catalog.remove(id, target)?;
        }
        catalog.settle()?;
    }
    let json = json!({"recording_id": id, "state": target_name, "is_changed": is_changed});
    let already = if is_changed { "" } else { "already " };
    report.write(&json, &format!("recording {id} is {already}{target_name}"))
}

/// Whether the ids of the valid recordings would still ascend in the catalog if recording `id` were
/// marked valid. An archive cannot start unless they ascend.
fn would_ids_ascend(directory: &Path, id: i64) -> Result<bool, Failure> {
    let mut last = -1;
    for entry in entries(directory, None)? {
        let entry = entry?;
        if entry.state == RecordingState::Valid || entry.recording.id == id {
            if entry.recording.id <= last {
                return Ok(false);
            }
            last = entry.recording.id;
        }
    }
    Ok(true)
}

/// Stores checksums in the frames and catalog entries of one recording or all of them. Without
/// `all_segments`, only the frames of the last segment of each recording get checksums.
///
/// # Errors
/// [`NegativeResult`], which means exit code 1, if a recording could not be changed completely.
pub(super) fn add_checksums(
    archive: &LockedArchive,
    checksum: Checksum,
    recording: Option<i64>,
    all_segments: bool,
    report: &mut Report<'_>,
) -> Result<(), Failure> {
    let store = store(Arc::new(OsFiles), &archive.directory);
    let mut changed = Vec::new();
    let mut has_errors = false;
    report.begin_list(&json!({"checksum": checksum.name()}), "recordings")?;
    for entry in entries(&archive.directory, recording)? {
        let entry = entry?;
        let (id, start) = (entry.recording.id, entry.recording.start_position);
        if entry.state != RecordingState::Valid {
            if recording.is_some() {
                return Err(format!("recording {id} is {}", state_name(entry.state)).into());
            }
            continue;
        }
        let stop = entry.recording.stop_position;
        let result = if !entry.is_sound() {
            Err("its entry in the catalog is corrupt".to_string())
        } else if entry.recording.is_active() {
            Err("it has no stop position: start and stop the archive first".to_string())
        } else {
            // If the last segment is full, the stop position is already the base of the next one.
            // The byte before the stop position lies in the last segment.
            let last = entry.recording.layout().base((stop - 1).max(start)).max(start);
            let range = if all_segments { start..stop } else { last..stop };
            tools::add_checksums(&store, &entry.recording, range, checksum)
                .map_err(|error| error.to_string())
        };
        match &result {
            Ok(_) => changed.push(id),
            Err(_) => has_errors = true,
        }
        let json = || {
            let (frames, error) = (result.as_ref().ok(), result.as_ref().err());
            json!({"recording_id": id, "changed_frames": frames, "error": error})
        };
        let text = || match &result {
            Ok(frames) => format!("recording {id}: {frames} frames changed"),
            Err(error) => format!("recording {id}: {}", printable(error)),
        };
        report.item(json, text)?;
    }
    report.end_list("")?;
    let mut catalog = open_catalog(archive, 0, Some(checksum))?;
    for id in changed {
        // Writes the entry again, with its checksum.
        catalog.update(id, |_| {})?;
    }
    catalog.settle()?;
    if has_errors { Err(NegativeResult.into()) } else { Ok(()) }
}

/// The recordings that [`compact`] deletes, with their segments.
fn unused(directory: &Path) -> Result<Vec<(CatalogEntry, Vec<Segment>)>, Failure> {
    let mut segments = segment::list_all(&ReadOnlyFiles, directory)?;
    let (mut unused, mut used) = (Vec::new(), BTreeSet::new());
    for entry in entries(directory, None)? {
        let entry = entry?;
        match entry.state {
            RecordingState::Valid => {
                used.insert(entry.recording.id);
            }
            RecordingState::Invalid | RecordingState::Deleted => unused.push(entry),
            // A later version of Aeron may use such a recording.
            RecordingState::Unknown(_) => {
                let (id, state) = (entry.recording.id, state_name(entry.state));
                return Err(format!("nothing was deleted: recording {id} has {state}").into());
            }
        }
    }
    // An invalid or deleted entry may have the same id as a valid recording, whose files must stay.
    segments.retain(|id, _| !used.contains(id));
    let with_segments = |entry: CatalogEntry| {
        let segment_files = segments.remove(&entry.recording.id).unwrap_or_default();
        (entry, segment_files)
    };
    Ok(unused.into_iter().map(with_segments).collect())
}

/// Lists what [`compact`] would delete.
///
/// # Errors
/// [`NegativeResult`] if there is anything to delete.
pub(super) fn list_unused(directory: &Path, report: &mut Report<'_>) -> Result<(), Failure> {
    let unused = unused(directory)?;
    list_entries(&unused, false, report)?;
    if unused.is_empty() {
        return report.end_list("nothing to delete");
    }
    report.end_list("nothing was deleted: repeat the command with --yes")?;
    Err(NegativeResult.into())
}

fn list_entries(
    unused: &[(CatalogEntry, Vec<Segment>)],
    is_deleted: bool,
    report: &mut Report<'_>,
) -> Result<(), Failure> {
    report.begin_list(&json!({"is_deleted": is_deleted}), "recordings")?;
    for (entry, segments) in unused {
        let (id, count) = (entry.recording.id, segments.len());
        let state = state_name(entry.state);
        report.item(
            || json!({"recording_id": id, "state": state, "segment_files": count}),
            || format!("recording {id} ({state}): {count} segment files"),
        )?;
    }
    Ok(())
}

/// Removes the recordings whose state is `Invalid` or `Deleted`: first their files, then their
/// catalog entries. If this is interrupted, it can be repeated.
pub(super) fn compact(archive: &LockedArchive, report: &mut Report<'_>) -> Result<(), Failure> {
    let unused = unused(&archive.directory)?;
    let catalog = open_catalog(archive, 0, None)?;
    for (entry, segments) in &unused {
        tools::delete_segments(&OsFiles, &archive.directory, entry.recording.id, segments)?;
    }
    let reclaimed = catalog.compact()?;
    list_entries(&unused, true, report)?;
    report.end_list(&format!(
        "{} recordings deleted, {reclaimed} bytes of the catalog freed",
        unused.len()
    ))
}

/// Lists the segment files that lie before the start or after the end of their recording. Deletes
/// them if the caller has locked the archive and passes it as `archive`.
///
/// # Errors
/// [`NegativeResult`] if there are such segments and they were not deleted.
pub(super) fn orphans(
    directory: &Path,
    recording: Option<i64>,
    archive: Option<&LockedArchive>,
    report: &mut Report<'_>,
) -> Result<(), Failure> {
    // Fails if there is no such recording.
    drop(entries(directory, recording)?);
    let segments = segment::list_all(&ReadOnlyFiles, directory)?;
    // The recordings that lack a segment, by the base position of that segment.
    let mut missing = BTreeMap::new();
    let mut orphans = Vec::new();
    for entry in entries(directory, None)? {
        let entry = entry?;
        let is_deleted = !matches!(entry.state, RecordingState::Valid | RecordingState::Invalid);
        if is_deleted || !entry.is_sound() {
            continue;
        }
        let id = entry.recording.id;
        let segment_files = segments.get(&id).map_or(&[][..], Vec::as_slice);
        let missing_bases = tools::missing_segments(&entry.recording, segment_files);
        missing.extend(missing_bases.into_iter().map(|base| (base, id)));
        if recording.is_none_or(|selected| selected == id) {
            let found = tools::orphans(&entry.recording, segment_files);
            orphans.extend(found.into_iter().map(|segment| (id, segment)));
        }
    }
    // If an archive was killed while it moved segments to another recording, some of them may have
    // the id of the wrong recording: see `tools::missing_segments`.
    orphans.retain(|(id, segment)| {
        let Some(owner) = missing.get(&segment.base) else { return true };
        report_error(format_args!(
            "{} is kept: it may belong to recording {owner}, which lacks this segment",
            segment::file_name(*id, segment.base)
        ));
        false
    });
    if archive.is_some() {
        for (id, segment) in &orphans {
            tools::delete_segments(&OsFiles, directory, *id, std::slice::from_ref(segment))?;
        }
    }
    report.begin_list(&json!({"is_deleted": archive.is_some()}), "segments")?;
    for (id, segment) in &orphans {
        let name = match segment.is_deleted {
            true => segment::deleted_name(*id, segment.base),
            false => segment::file_name(*id, segment.base),
        };
        let length = segment.length;
        report.item(
            || json!({"recording_id": id, "file": name, "length": length}),
            || format!("{name}: {length} bytes"),
        )?;
    }
    match archive {
        Some(_) => report.end_list(&format!("{} segment files deleted", orphans.len())),
        None if orphans.is_empty() => report.end_list("nothing to delete"),
        None => {
            report.end_list("nothing was deleted: repeat the command with --yes")?;
            Err(NegativeResult.into())
        }
    }
}
