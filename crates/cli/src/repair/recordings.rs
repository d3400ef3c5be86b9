//! `coracle recordings`: the commands of Aeron's `ArchiveTool`. docs/reference/tools.md lists them,
//! with their JSON objects and exit codes.
//!
//! Read-only commands use [`ReadOnlyFiles`], and also work while the archive runs. The other
//! commands hold the lock of the archive's directory.

mod changes;
mod frames;
mod listing;
mod read_only_files;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use archive::catalog::{CatalogEntry, CatalogReader, FILE_NAME};
use archive::checksum::Checksum;
use archive::directory::LOCK_FILE_NAME;
use archive::writer::Store;
use coracle::NodeOptions;
use host::monitor::MarkFile;
use os::files::OsFiles;
use runtime::Now;
use runtime::files::{FileLock, Files};

use crate::Failure;
use crate::inspect::member::LIVENESS_TIMEOUT_MS;
use crate::terminal::output::Report;

pub(crate) use listing::{add_driver_errors, add_error};
pub(crate) use read_only_files::ReadOnlyFiles;

#[derive(clap::Args)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    command: Command,
    /// Print one JSON object instead of text.
    #[arg(long, global = true)]
    json: bool,
}

/// Selects an archive by its files.
#[derive(clap::Args)]
struct ArchiveSelector {
    /// Directory of the archive or of its node, or the node's configuration file (.toml).
    #[arg(value_name = "ARCHIVE")]
    path: PathBuf,
}

#[derive(clap::Subcommand)]
enum Command {
    /// List the valid recordings, or describe one recording in any state.
    Describe {
        #[command(flatten)]
        archive: ArchiveSelector,
        /// Id of the recording.
        recording: Option<i64>,
    },
    /// List all recordings, also those that are invalid or deleted.
    DescribeAll {
        #[command(flatten)]
        archive: ArchiveSelector,
    },
    /// Print the recorded frames.
    Dump {
        #[command(flatten)]
        archive: ArchiveSelector,
        /// Maximum number of frames to print of each recording [default: all].
        limit: Option<u64>,
        /// Print only this recording.
        #[arg(long, value_name = "ID")]
        recording: Option<i64>,
    },
    /// Print the errors of the archive and of its driver.
    Errors {
        #[command(flatten)]
        archive: ArchiveSelector,
    },
    /// Print the process id of the archive.
    Pid {
        #[command(flatten)]
        archive: ArchiveSelector,
    },
    /// Check recordings for missing and corrupt data. Changes no files.
    Verify {
        #[command(flatten)]
        archive: ArchiveSelector,
        /// Id of the recording [default: all recordings].
        recording: Option<i64>,
        /// Read all segment files, not only the last one of each recording.
        #[arg(short, long)]
        all: bool,
        /// Expect this checksum in each frame and catalog entry: CRC-32, CRC-32C, or the name of
        /// Aeron's checksum class. Without this option, frames without a checksum are valid.
        #[arg(long, value_name = "NAME", value_parser = parse_checksum)]
        checksum: Option<Checksum>,
    },
    /// Print the number of valid recordings.
    CountEntries {
        #[command(flatten)]
        archive: ArchiveSelector,
    },
    /// Print how many recordings fit into the catalog file, at 1024 bytes each. The file grows when
    /// it is full.
    MaxEntries {
        #[command(flatten)]
        archive: ArchiveSelector,
    },
    /// Print the length of the catalog file in bytes, or enlarge the file.
    Capacity {
        #[command(flatten)]
        archive: ArchiveSelector,
        /// New length in bytes.
        bytes: Option<u32>,
    },
    /// Store checksums in recorded frames that have none.
    Checksum {
        #[command(flatten)]
        archive: ArchiveSelector,
        /// CRC-32, CRC-32C, or the name of Aeron's checksum class.
        #[arg(value_parser = parse_checksum)]
        name: Checksum,
        /// Id of the recording [default: all recordings].
        recording: Option<i64>,
        /// Change all segment files, not only the last one of each recording.
        #[arg(short, long)]
        all: bool,
    },
    /// Delete all recordings that are marked invalid, and remove them from the catalog.
    Compact {
        #[command(flatten)]
        archive: ArchiveSelector,
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// Delete the segment files that lie before the start or after the end of their recording.
    DeleteOrphanedSegments {
        #[command(flatten)]
        archive: ArchiveSelector,
        /// Id of the recording [default: all recordings].
        recording: Option<i64>,
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// Mark an invalid recording as valid, so that the archive uses it again.
    MarkValid {
        #[command(flatten)]
        archive: ArchiveSelector,
        /// Id of the recording.
        recording: i64,
    },
    /// Mark a recording as invalid, so that the archive does not use it. Its files stay.
    MarkInvalid {
        #[command(flatten)]
        archive: ArchiveSelector,
        /// Id of the recording.
        recording: i64,
    },
    /// Check whether the catalog has the current storage version.
    Migrate {
        #[command(flatten)]
        archive: ArchiveSelector,
    },
}

/// Deletions need a confirmation.
#[derive(clap::Args, Clone, Copy)]
struct Confirmation {
    /// Delete the files. Without this option, only list them.
    #[arg(long)]
    yes: bool,
}

fn parse_checksum(name: &str) -> Result<Checksum, String> {
    Checksum::from_name(name).ok_or_else(|| "expected CRC-32 or CRC-32C".to_string())
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let now = os::clock::now();
    Report::print(arguments.json, |report| arguments.command.run(report, now))
}

impl Command {
    fn run(&self, report: &mut Report<'_>, now: Now) -> Result<(), Failure> {
        match self {
            Self::Describe { archive, recording } => {
                listing::describe(&archive.find()?, *recording, false, report)
            }
            Self::DescribeAll { archive } => {
                listing::describe(&archive.find()?, None, true, report)
            }
            Self::Dump { archive, limit, recording } => {
                frames::dump(&archive.find()?, *recording, limit.unwrap_or(u64::MAX), report)
            }
            Self::Errors { archive } => listing::errors(&archive.find()?, report),
            Self::Pid { archive } => listing::pid(&archive.find()?, report),
            Self::Verify { archive, recording, all, checksum } => {
                frames::verify(&archive.find()?, *recording, *all, *checksum, report)
            }
            Self::CountEntries { archive } => listing::count_entries(&archive.find()?, report),
            Self::MaxEntries { archive } => listing::max_entries(&archive.find()?, report),
            Self::Capacity { archive, bytes: None } => listing::capacity(&archive.find()?, report),
            Self::Capacity { archive, bytes: Some(bytes) } => {
                changes::enlarge(&archive.lock(now)?, *bytes, report)
            }
            Self::Checksum { archive, name, recording, all } => {
                changes::add_checksums(&archive.lock(now)?, *name, *recording, *all, report)
            }
            Self::Compact { archive, confirmation } if confirmation.yes => {
                changes::compact(&archive.lock(now)?, report)
            }
            Self::Compact { archive, .. } => changes::list_unused(&archive.find()?, report),
            Self::DeleteOrphanedSegments { archive, recording, confirmation } => {
                if confirmation.yes {
                    let locked = archive.lock(now)?;
                    return changes::orphans(&locked.directory, *recording, Some(&locked), report);
                }
                changes::orphans(&archive.find()?, *recording, None, report)
            }
            Self::MarkValid { archive, recording } => {
                changes::mark(&archive.lock(now)?, *recording, true, report)
            }
            Self::MarkInvalid { archive, recording } => {
                changes::mark(&archive.lock(now)?, *recording, false, report)
            }
            Self::Migrate { archive } => listing::migrate(&archive.find()?, report),
        }
    }
}

/// The directory of an archive that does not run. No archive of Coracle can start there while this
/// value exists.
struct LockedArchive {
    directory: PathBuf,
    _lock: Box<dyn FileLock>,
}

impl ArchiveSelector {
    /// Finds the archive's directory.
    fn find(&self) -> Result<PathBuf, Failure> {
        if self.path.extension().is_some_and(|extension| extension == "toml") {
            let config = NodeOptions::read(&self.path)?.settings()?.config()?;
            return Self { path: config.archive.storage.directory }.find_directory();
        }
        self.find_directory()
    }

    fn find_directory(&self) -> Result<PathBuf, Failure> {
        // In a node's directory, the archive's directory is called `archive`.
        for directory in [self.path.join("archive"), self.path.clone()] {
            if OsFiles.entry(&directory.join(FILE_NAME))?.is_some() {
                return Ok(directory);
            }
        }
        let path = self.path.display();
        Err(format!("{path}: expected the directory of an archive, with {FILE_NAME}, or of a node")
            .into())
    }

    /// Finds the archive's directory and locks it.
    fn lock(&self, now: Now) -> Result<LockedArchive, Failure> {
        let directory = self.find()?;
        let path = directory.display();
        let lock = OsFiles.lock(&directory.join(LOCK_FILE_NAME))?;
        let lock =
            lock.ok_or_else(|| format!("the archive in {path} is running: stop it first"))?;
        // Archives of Aeron do not use the lock, but write heartbeats.
        if read_mark(&directory)?.is_some_and(|mark| mark.is_active(now)) {
            let text = format!(
                "the archive in {path} may be running: stop it first, or wait for {} s if it was \
                 killed",
                LIVENESS_TIMEOUT_MS / 1000
            );
            return Err(text.into());
        }
        Ok(LockedArchive { directory, _lock: lock })
    }
}

/// Reads the mark file of an archive; `None` if there is no complete one.
fn read_mark(archive: &Path) -> Result<Option<MarkFile>, Failure> {
    use std::io::ErrorKind::{InvalidData, NotFound};
    match MarkFile::of_archive_even_if_failed(archive) {
        Err(error) if matches!(error.kind(), NotFound | InvalidData) => Ok(None),
        mark => Ok(Some(mark?)),
    }
}

/// The entries of an archive's catalog, or only that of `recording`.
///
/// # Errors
/// The catalog cannot be read, or has no such recording.
fn entries(
    directory: &Path,
    recording: Option<i64>,
) -> Result<impl Iterator<Item = Result<CatalogEntry, Failure>>, Failure> {
    let read = || CatalogReader::open(&ReadOnlyFiles, directory);
    // An entry that cannot be read passes the filters below, so that its error is returned.
    let is_selected =
        move |entry: &CatalogEntry| recording.is_none_or(|id| entry.recording.id == id);
    // This first pass only checks that the recording exists.
    let mut selected = read()?.filter(move |entry| entry.as_ref().map_or(true, is_selected));
    if let Some(id) = recording {
        selected.next().ok_or_else(|| format!("there is no recording {id}"))??;
    }
    let selected = read()?.filter(move |entry| entry.as_ref().map_or(true, is_selected));
    Ok(selected.map(|entry| entry.map_err(Failure::from)))
}

/// Access to the segment files of an archive.
pub(crate) fn store(files: Arc<dyn Files>, directory: &Path) -> Store {
    let directory = Arc::from(directory);
    Store { files, directory, checksum: None, is_synced: true, has_sums: false }
}
