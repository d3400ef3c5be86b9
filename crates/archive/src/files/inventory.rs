//! Checks that the segments of stopped recordings exist, and completes or undoes migrations that a
//! crash interrupted.
//!
//! A migration moves the segments of one recording, the source, to another one, the target. The
//! target then begins earlier or ends later. The migration first renames the segments one by one,
//! so that they have the target's id. Then it extends the target in the catalog, and finally makes
//! the source empty. A crash can leave these states:
//!
//! | catalog | segments of the source | what the next start does |
//! |---|---|---|
//! | the target is not extended yet | some or all have the target's id | renames them back |
//! | the source is not empty yet | all have the target's id | makes the source empty |

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use runtime::files::{Files, read_exact_at};

use crate::files::catalog::{Catalog, CatalogError, Recording};
use crate::files::recovery::create_empty;
use crate::files::segment::{self, Name};
use crate::frames::frame::{HEADER_LENGTH, Header};

/// The length of each segment, by recording id and base position.
type Segments = BTreeMap<i64, BTreeMap<i64, u64>>;

/// Checks all recordings, none of which may be active. Returns messages for the error log, about
/// missing or short segments and about repairs. The caller has to sync the catalog afterwards.
///
/// # Errors
/// The files cannot be read or changed.
pub(crate) fn check(
    files: &dyn Files,
    directory: &Path,
    catalog: &mut Catalog,
) -> Result<Vec<String>, CatalogError> {
    let mut segments = Segments::new();
    for entry in files.list(directory)? {
        if let Some(Name::Segment(id, base)) = segment::parse_name(&entry.name) {
            segments.entry(id).or_default().insert(base, entry.length);
        }
    }
    let mut inventory = Inventory { files, directory, segments, findings: Vec::new() };
    let recordings: Vec<Recording> = catalog.iter_from(0).cloned().collect();
    for recording in &recordings {
        let missing = inventory.missing_segments(recording);
        if !missing.is_empty() {
            inventory.repair(recording, &missing, &recordings, catalog)?;
        }
    }
    Ok(inventory.findings)
}

/// For each recording that has one, its id and the first position of its first segment that is
/// missing or shorter than the recording needs.
///
/// # Errors
/// The directory cannot be listed.
pub(crate) fn incomplete(
    files: &dyn Files,
    directory: &Path,
    catalog: &Catalog,
) -> io::Result<Vec<(i64, i64)>> {
    let all = segment::list_all(files, directory)?;
    let first_incomplete = |recording: &Recording| {
        let (layout, stop) = (recording.layout(), recording.stop_position);
        let mut position = recording.start_position;
        for segment in all.get(&recording.id).into_iter().flatten() {
            let end = stop.min(segment.base.saturating_add(layout.segment_length));
            let is_complete = end <= segment.base.saturating_add_unsigned(segment.length);
            if segment.base == layout.base(position) && !segment.is_deleted && is_complete {
                position = end;
            }
        }
        (position < stop).then_some((recording.id, position))
    };
    Ok(catalog.iter_from(0).filter_map(first_incomplete).collect())
}

struct Inventory<'a> {
    files: &'a dyn Files,
    directory: &'a Path,
    segments: Segments,
    findings: Vec<String>,
}

impl Inventory<'_> {
    /// Base positions of the segments that a recording lacks; an empty recording needs none. Adds a
    /// message for each segment that is too short.
    fn missing_segments(&mut self, recording: &Recording) -> Vec<i64> {
        let layout = recording.layout();
        let (mut base, stop) = (layout.base(recording.start_position), recording.stop_position);
        let mut missing = Vec::new();
        let lengths = self.segments.get(&recording.id);
        while base < stop && recording.start_position < stop {
            let needed = (stop - base).min(layout.segment_length);
            match lengths.and_then(|lengths| lengths.get(&base)) {
                None => missing.push(base),
                Some(length) if *length < needed.cast_unsigned() => self.findings.push(format!(
                    "recording {}: segment at {base} has {length} bytes, but needs {needed}",
                    recording.id
                )),
                Some(_) => {}
            }
            base += layout.segment_length;
        }
        missing
    }

    /// Searches the other recordings for the missing segments of `recording`, which an interrupted
    /// migration may have renamed. `recording` is then the source of that migration, and this
    /// function completes or undoes it. If no other recording has the segments, adds a message that
    /// they are missing.
    fn repair(
        &mut self,
        recording: &Recording,
        missing: &[i64],
        recordings: &[Recording],
        catalog: &mut Catalog,
    ) -> Result<(), CatalogError> {
        let (start, stop, id) = (recording.start_position, recording.stop_position, recording.id);
        for target in recordings.iter().filter(|it| it.id != id && it.is_compatible(recording)) {
            let has_frames_of = |base: &i64| self.has_frames_of(target, recording, *base);
            let is_in_target =
                missing.iter().map(has_frames_of).collect::<io::Result<Vec<bool>>>()?;
            if is_in_target.contains(&false) {
                continue;
            }
            // Here `recording` would be the source of a migration to `target`. A
            // target is extended only after all segments are moved. So if `target` covers all of
            // `recording`, the only step left is to make `recording` empty. But if `recording`
            // still has a segment with frames, it was not migrated: `target` is a copy, and the
            // missing segments are lost.
            //
            // A migrated source may still have one empty segment, which was created after its last
            // full one. That segment is removed here.
            let target_covers_source =
                target.start_position <= start && stop <= target.stop_position;
            if target_covers_source && !self.has_frames(recording) {
                catalog.update(id, |it| it.stop_position = start)?;
                self.remove_segments(id, recording.layout().base(start))?;
                self.findings.push(format!(
                    "recording {id} is empty: its segments were migrated to recording {}",
                    target.id
                ));
                return Ok(());
            }
            // The target was not extended yet: it still ends where the source begins, or begins
            // where the source ends.
            if target.stop_position == start || target.start_position == stop {
                self.undo_migration(recording, missing, target)?;
                self.findings.push(format!(
                    "recording {id}: an interrupted migration to recording {} was undone",
                    target.id
                ));
                return Ok(());
            }
        }
        let bases = missing.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        self.findings.push(format!("recording {id}: segments at {bases} are missing"));
        Ok(())
    }

    /// Whether any segment exists that contains frames of the recording.
    fn has_frames(&self, recording: &Recording) -> bool {
        let bases = recording.layout().base(recording.start_position)..recording.stop_position;
        self.segments
            .get(&recording.id)
            .is_some_and(|lengths| lengths.range(bases).next().is_some())
    }

    /// Whether the recording `target` has a segment at `base` that contains frames of `recording`.
    fn has_frames_of(
        &self,
        target: &Recording,
        recording: &Recording,
        base: i64,
    ) -> io::Result<bool> {
        if !self.segments.get(&target.id).is_some_and(|lengths| lengths.contains_key(&base)) {
            return Ok(false);
        }
        let file = self.files.open(&self.path(target.id, base))?;
        let position = base.max(recording.start_position);
        let offset = (position - base).cast_unsigned();
        let mut bytes = [0; HEADER_LENGTH];
        if file.length()? < offset + HEADER_LENGTH as u64 {
            return Ok(false);
        }
        read_exact_at(&*file, &mut bytes, offset)?;
        let location = recording.frame_location(position);
        Ok(Header::read(&bytes).is_some_and(|it| it.is_at(location) && it.frame_length > 0))
    }

    fn undo_migration(
        &mut self,
        recording: &Recording,
        missing: &[i64],
        target: &Recording,
    ) -> io::Result<()> {
        for base in missing {
            self.files.rename(&self.path(target.id, *base), &self.path(recording.id, *base))?;
        }
        self.files.sync_directory(self.directory)?;
        // Aeron's tools expect an empty segment after the last full one. The migration may have
        // replaced the target's empty segment.
        let (layout, stop) = (target.layout(), target.stop_position);
        let next = self.path(target.id, stop);
        if layout.is_base(stop)
            && stop > target.start_position
            && self.files.entry(&next)?.is_none()
        {
            let length = layout.segment_length.cast_unsigned();
            create_empty(self.files, self.directory, &next, length)?;
        }
        Ok(())
    }

    /// Removes the segments of a recording whose base positions are `from` or higher.
    fn remove_segments(&mut self, id: i64, from: i64) -> io::Result<()> {
        let bases = self.segments.get(&id).into_iter().flat_map(|lengths| lengths.range(from..));
        for (base, _) in bases {
            self.files.remove(&self.path(id, *base))?;
        }
        self.files.sync_directory(self.directory)
    }

    fn path(&self, id: i64, base: i64) -> std::path::PathBuf {
        self.directory.join(segment::file_name(id, base))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frames::frame::test_frame;
    use crate::testing::{DIRECTORY, Disk};

    const SEGMENT: i64 = 65_536;

    /// Two recordings of the same stream, both of three segments that contain a frame each.
    fn two_recordings() -> (Disk, Catalog) {
        let disk = Disk::new();
        let mut catalog =
            Catalog::open(&disk.files(), Path::new(DIRECTORY), 1 << 20, None).unwrap();
        let recording = Recording {
            stop_position: 3 * SEGMENT,
            segment_file_length: SEGMENT as i32,
            term_buffer_length: SEGMENT as i32,
            ..Recording::default()
        };
        for _ in 0..2 {
            let id = catalog.add(recording.clone()).unwrap();
            for base in [0, SEGMENT, 2 * SEGMENT] {
                let name = segment::file_name(id, base);
                disk.write(&name, 0, &test_frame(recording.frame_location(base), 9, b"hello"));
                disk.set_length(&name, SEGMENT as u64);
            }
        }
        (disk, catalog)
    }

    fn remove(disk: &Disk, id: i64, bases: &[i64]) {
        for base in bases {
            let path = Path::new(DIRECTORY).join(segment::file_name(id, *base));
            disk.files().remove(&path).unwrap();
        }
    }

    #[test]
    fn a_lost_segment_is_reported_as_missing_even_if_another_recording_has_a_copy() {
        let (disk, mut catalog) = two_recordings();
        remove(&disk, 1, &[SEGMENT]);
        let findings = check(&*disk.files(), Path::new(DIRECTORY), &mut catalog).unwrap();
        assert_eq!(findings, ["recording 1: segments at 65536 are missing"]);
        assert_eq!(catalog.get(1).unwrap().stop_position, 3 * SEGMENT);
        let segment_count = disk.names().iter().filter(|name| name.starts_with("1-")).count();
        assert_eq!(segment_count, 2);
    }

    #[test]
    fn a_migration_is_completed_if_the_source_has_no_segment_left() {
        let (disk, mut catalog) = two_recordings();
        remove(&disk, 1, &[0, SEGMENT, 2 * SEGMENT]);
        let findings = check(&*disk.files(), Path::new(DIRECTORY), &mut catalog).unwrap();
        let expected = "recording 1 is empty: its segments were migrated to recording 0";
        assert_eq!(findings, [expected]);
        assert_eq!(catalog.get(1).unwrap().stop_position, 0);
    }
}
