//! Keeps the segments that a truncation takes from a recording with a hole.
//!
//! The frames after a hole may be the last copy. They stay in `damaged/<id>-<from>-<end>` until the
//! recording has grown to its former end again. The folder is created before the catalog changes,
//! and filled before any segment is cut. If a crash interrupts that, the next start completes it.

use std::io;
use std::path::{Path, PathBuf};

use runtime::files::{Files, SyncKind, read_exact_at, write_all_at};

use crate::files::catalog::Recording;
use crate::files::segment::{self, Name};
use crate::frames::payload::PAGE;

/// Name of the folder in the archive's directory.
pub(crate) const FOLDER_NAME: &str = "damaged";
/// Number of bytes that are copied at once.
const COPY_LENGTH: usize = 64 << 10;

/// A truncation whose bytes are kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Cut {
    pub(crate) recording_id: i64,
    /// The stop position after the truncation.
    pub(crate) from: i64,
    /// The stop position before the truncation.
    pub(crate) end: i64,
}

impl Cut {
    /// The truncations that have a folder.
    pub(crate) fn list(files: &dyn Files, directory: &Path) -> io::Result<Vec<Self>> {
        let folder = directory.join(FOLDER_NAME);
        if files.entry(&folder)?.is_none_or(|entry| !entry.is_directory) {
            return Ok(Vec::new());
        }
        let parse = |name: &str| {
            let mut numbers = name.splitn(3, '-').map(|number| number.parse().ok());
            let mut next = || numbers.next().flatten();
            Some(Self { recording_id: next()?, from: next()?, end: next()? })
        };
        let entries = files.list(&folder)?;
        Ok(entries.iter().filter(|it| it.is_directory).filter_map(|it| parse(&it.name)).collect())
    }

    pub(crate) fn path(self, directory: &Path) -> PathBuf {
        let Self { recording_id, from, end } = self;
        directory.join(FOLDER_NAME).join(format!("{recording_id}-{from}-{end}"))
    }

    /// Creates the folder durably.
    pub(crate) fn create_folder(self, files: &dyn Files, directory: &Path) -> io::Result<()> {
        files.create_directory(&self.path(directory))?;
        files.sync_directory(directory)?;
        files.sync_directory(&directory.join(FOLDER_NAME))
    }

    /// Moves the segments beyond the cut into the folder, and copies the one that the cut shortens,
    /// each with its header checksums. Blocks until they are durable. May be repeated.
    pub(crate) fn keep(
        self,
        files: &dyn Files,
        directory: &Path,
        recording: &Recording,
    ) -> io::Result<()> {
        let (folder, bases) = (self.path(directory), recording.layout().base(self.from)..self.end);
        for entry in files.list(directory)? {
            let name = segment::parse_name(entry.name.strip_suffix(".sum").unwrap_or(&entry.name));
            let Some(Name::Segment(id, base)) = name else { continue };
            let (source, target) = (directory.join(&entry.name), folder.join(&entry.name));
            if id != self.recording_id || !bases.contains(&base) || files.entry(&target)?.is_some()
            {
                continue;
            }
            if base >= self.from {
                files.rename(&source, &target)?;
            } else {
                let unfinished = folder.join(format!("{}.new", entry.name));
                copy(files, &source, &unfinished)?;
                files.rename(&unfinished, &target)?;
            }
        }
        files.sync_directory(&folder)?;
        files.sync_directory(directory)
    }
}

/// Makes a synced copy of a file. Zeros take no space, and unreadable pages become zeros.
fn copy(files: &dyn Files, source: &Path, target: &Path) -> io::Result<()> {
    if files.entry(target)?.is_some() {
        files.remove(target)?;
    }
    let (source, target) = (files.open(source)?, files.create(target)?);
    let (length, mut buffer) = (source.length()?, vec![0; COPY_LENGTH]);
    target.set_length(length)?;
    for offset in (0..length).step_by(COPY_LENGTH) {
        let part = &mut buffer[..(length - offset).min(COPY_LENGTH as u64) as usize];
        if read_exact_at(&*source, part, offset).is_err() {
            for (at, page) in (offset..).step_by(PAGE as usize).zip(part.chunks_mut(PAGE as usize))
            {
                if read_exact_at(&*source, page, at).is_err() {
                    page.fill(0);
                }
            }
        }
        if part.iter().any(|byte| *byte != 0) {
            write_all_at(&*target, part, offset)?;
        }
    }
    target.sync(SyncKind::All)
}
