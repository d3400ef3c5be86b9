//! What a shelf does in its folder. All of it blocks.
//!
//! A new file gets its name only after its sync, so a crash leaves at most a `.new` file. A damaged
//! file is overwritten in place, which also repairs the trees that have it open. A crash in there
//! changes no byte that was right.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use crate::Nanos;
use crate::files::{Files, SyncKind, create_durable_directory, read_exact_at, write_all_at};
use crate::point::is_bug_injected;
use crate::snapshot_files::Stored;
use crate::snapshot_files::disk::{create, unless_missing};
use crate::tables::{self, TableFile, Version, identify};

const NEW_NAME: &str = "table.new";
/// Lets the threads that serve clients have the core.
const PIECE_PAUSE: Nanos = Nanos::from_micros(100);
/// A file that cannot be read at once is read in blocks of this length.
const BLOCK_LENGTH: usize = 4096;
/// Two damaged copies are put together if they differ in at most this many places.
const PLACES_MAX: usize = 6;
/// Differences with fewer equal bytes between them are one place.
const PLACE_DISTANCE: usize = 16;

/// Deletes what is not `kept`, and returns the other files. They are durable then.
pub(super) fn sweep(
    files: &dyn Files,
    folder: &Path,
    kept: Option<&BTreeSet<TableFile>>,
    known: Option<&BTreeSet<TableFile>>,
) -> io::Result<BTreeSet<TableFile>> {
    let mut present = BTreeSet::new();
    for entry in unless_missing(files.list(folder))?.unwrap_or_default() {
        match TableFile::parse(entry.name.as_bytes()) {
            Some(file) if kept.is_none_or(|it| it.contains(&file)) => drop(present.insert(file)),
            None if entry.name != NEW_NAME => {}
            _ => drop(unless_missing(files.remove(&folder.join(&entry.name)))?),
        }
    }
    // The process that has renamed a file may have ended before this sync.
    if present.iter().any(|file| known.is_none_or(|it| !it.contains(file))) {
        files.sync_directory(folder)?;
    }
    Ok(present)
}

/// A scrub drops the cached pages first, so that it reads the disk.
pub(super) fn check(
    files: &dyn Files,
    folder: &Path,
    name: TableFile,
    is_scrub: bool,
) -> io::Result<()> {
    let file = files.open_for_reading(&folder.join(name.name()))?;
    if is_scrub {
        file.uncache(0..name.length);
    }
    tables::check(&*file, name, || _ = is_scrub && files.pause(PIECE_PAUSE))
}

/// Reads a whole file of a table.
///
/// # Errors
/// It is missing or damaged.
pub fn check_table_file(files: &dyn Files, folder: &Path, name: TableFile) -> io::Result<()> {
    check(files, folder, name, false)
}

/// Copies a file of a table durably. Returns false if neither folder has its bytes.
///
/// # Errors
/// Any other I/O error.
pub fn copy_table_file(
    files: &dyn Files,
    (from, to): (&Path, &Path),
    name: TableFile,
) -> io::Result<bool> {
    let Some(stored) = unless_missing(read(files, from, name))? else { return Ok(false) };
    Ok(put_together(files, to, name, vec![stored.bytes])?.is_none())
}

/// The result has the length of the name, with zeros for what cannot be read.
pub(super) fn read(files: &dyn Files, folder: &Path, name: TableFile) -> io::Result<Stored> {
    let file = files.open_for_reading(&folder.join(name.name()))?;
    let mut bytes = vec![0; name.length as usize];
    let error = read_exact_at(&*file, &mut bytes, 0).err();
    if error.is_some() {
        for (index, block) in bytes.chunks_mut(BLOCK_LENGTH).enumerate() {
            let _ = read_exact_at(&*file, block, (index * BLOCK_LENGTH) as u64);
        }
    }
    Ok(Stored { bytes, error })
}

/// For each file: a version that has it, and its index there.
pub(super) type NewFiles = BTreeMap<TableFile, (Arc<dyn Version>, usize)>;

/// Takes the files of all tables at once, so that the folder is synced only once for a snapshot.
pub(super) fn add(files: &dyn Files, folder: &Path, new_files: &NewFiles) -> io::Result<()> {
    create_durable_directory(files, folder)?;
    let new = folder.join(NEW_NAME);
    for (&name, (version, index)) in new_files {
        unless_missing(files.remove(&new))?;
        unless_missing(version.link(*index, &new))?
            .ok_or_else(|| tables::damaged("a file of an open table is gone"))?;
        let file = files.open(&new)?;
        tables::check(&*file, name, || _ = files.pause(PIECE_PAUSE))?;
        if !is_bug_injected("table-file-not-synced") {
            crate::files::sync_or_write_again(&*file)?;
        }
        files.rename(&new, &folder.join(name.name()))?;
    }
    files.sync_directory(folder)
}

/// Stores the file, if the last copy has its bytes, alone or with another one. Otherwise returns
/// the copies.
pub(super) fn put_together(
    files: &dyn Files,
    folder: &Path,
    name: TableFile,
    mut copies: Vec<Vec<u8>>,
) -> io::Result<Option<Vec<Vec<u8>>>> {
    let mut bytes = copies.pop().unwrap_or_default();
    if identify(&bytes) != name {
        let own = read(files, folder, name).map(|it| it.bytes);
        let Some(whole) = own.iter().chain(&copies).find_map(|it| splice([it, &bytes], name))
        else {
            copies.push(bytes);
            return Ok(Some(copies));
        };
        bytes = whole;
    }
    create_durable_directory(files, folder)?;
    let (new, path) = (folder.join(NEW_NAME), folder.join(name.name()));
    if let Some(file) = unless_missing(files.open(&path))? {
        write_all_at(&*file, &bytes, 0)?;
        file.set_length(name.length)?;
        file.sync(SyncKind::All)?;
    } else {
        create(files, &new, &bytes)?.sync(SyncKind::All)?;
        files.rename(&new, &path)?;
    }
    files.sync_directory(folder).map(|()| None)
}

/// Tries each choice between two copies in the places where they differ.
fn splice(copies: [&[u8]; 2], name: TableFile) -> Option<Vec<u8>> {
    let mut places: Vec<Range<usize>> = Vec::new();
    for (at, _) in copies[0].iter().zip(copies[1]).enumerate().filter(|(_, it)| it.0 != it.1) {
        match places.last_mut() {
            Some(place) if at < place.end + PLACE_DISTANCE => place.end = at + 1,
            _ => places.push(at..at + 1),
        }
        if places.len() > PLACES_MAX {
            return None;
        }
    }
    let mut bytes = copies[0].to_vec();
    let is_whole = (0..1 << places.len()).any(|choice: usize| {
        for (index, place) in places.iter().enumerate() {
            bytes[place.clone()].copy_from_slice(&copies[choice >> index & 1][place.clone()]);
        }
        identify(&bytes) == name
    });
    is_whole.then_some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_damaged_copies_make_the_file_unless_both_lack_a_byte() {
        let whole: Vec<u8> = (0..20_000_u32).map(|it| (it % 251) as u8).collect();
        let (mut one, mut other, name) = (whole.clone(), whole.clone(), identify(&whole));
        one[4096..8192].fill(0);
        (one[19_999], other[7], other[9_000]) = (0, 0, 0);
        assert_eq!(splice([&one, &other], name), Some(whole));
        other[5_000] = 1;
        assert_eq!(splice([&one, &other], name), None);
    }
}
