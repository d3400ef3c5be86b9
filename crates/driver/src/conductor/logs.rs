//! Creates and removes log files in the background, so that the conductor does not wait for the
//! file system.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use runtime::background::{Background, Job, Outcome, Ticket};
use runtime::elastic::{SHARE, file_ranges};
use runtime::files::{Files, Mapping};
use wire::control::ErrorCode;
use wire::counters::SystemCounter;

use super::shortage::SpaceShortage;
use super::space;
use crate::config::DirectoryConfig;
use crate::refusal::Refusal;
use crate::system::SystemCounters;

/// A refused log counts as a shortage of space only if its terms are no longer than this, the
/// default for UDP. Otherwise any client could make the driver look sick.
const ORDINARY_TERM_LENGTH_MAX: i32 = 16 << 20;

/// Which directory a log is in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LogDirectory {
    Publications,
    Images,
}

/// When a log gets its disk space.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Storage {
    /// When it is created.
    Whole,
    /// As the stream advances.
    Sparse,
    /// As the stream advances, and only until the data is consumed.
    Elastic,
}

impl Storage {
    pub(crate) const fn choose(is_sparse: bool, may_be_elastic: bool) -> Self {
        match (is_sparse, may_be_elastic) {
            (false, _) => Self::Whole,
            (true, false) => Self::Sparse,
            (true, true) => Self::Elastic,
        }
    }
}

/// A log file and its memory.
pub(crate) struct LogFile {
    pub(crate) path: PathBuf,
    pub(crate) mapping: Mapping,
}

impl LogFile {
    /// The path as sent to clients.
    pub(crate) fn name(&self) -> String {
        self.path.to_string_lossy().into_owned()
    }
}

/// Creates and removes log files.
pub(crate) struct Logs {
    files: Arc<dyn Files>,
    pub(crate) background: Box<dyn Background>,
    config: DirectoryConfig,
    system: SystemCounters,
    /// Whether the file system has little free space. If so, publishers and the receiver may write
    /// only to the parts of a log for which disk space is reserved.
    pub(crate) is_space_scarce: bool,
    pub(crate) shortage: SpaceShortage,
    /// Jobs that reserve space, each with the id of its publication or image.
    reservations: BTreeMap<Ticket, i64>,
    /// Jobs that remove log files. Their failures are counted.
    removals: Vec<Ticket>,
}

impl Logs {
    pub(crate) fn new(
        files: Arc<dyn Files>,
        background: Box<dyn Background>,
        config: &DirectoryConfig,
        system: SystemCounters,
    ) -> Self {
        Self {
            files,
            background,
            config: config.clone(),
            system,
            is_space_scarce: false,
            shortage: SpaceShortage::default(),
            reservations: BTreeMap::new(),
            removals: Vec::new(),
        }
    }

    pub(crate) fn path(&self, kind: LogDirectory, id: i64) -> PathBuf {
        let directory = match kind {
            LogDirectory::Publications => "publications",
            LogDirectory::Images => "images",
        };
        self.config.path.join(directory).join(format!("{id}.logbuffer"))
    }

    /// Page size in bytes, of which the lengths of log files are multiples.
    pub(crate) fn page_size(&self) -> i32 {
        self.config.file_page_size
    }

    /// Starts to create a log file. Returns the ticket of the job, and a warning if space is
    /// running low. The stream begins at position `start`. A sparse file gets disk space only for
    /// its metadata and for the first `reserved` bytes of the stream.
    pub(crate) fn create(
        &mut self,
        path: &Path,
        term_length: i32,
        storage: Storage,
        (start, reserved): (i64, i64),
    ) -> Result<(Ticket, Option<String>), Refusal> {
        let length = wire::log::file_length(term_length, self.config.file_page_size);
        let is_elastic = storage == Storage::Elastic;
        let needed = if is_elastic { length.min(SHARE.unsigned_abs()) } else { length };
        let warning =
            self.check_space(needed).inspect_err(|_| self.on_lack_of_space(term_length))?;
        // Elastic logs are made for small file systems, where each of them would warn.
        let (warning, reserved) = if is_elastic { (None, 0) } else { (warning, reserved) };
        let path = path.to_path_buf();
        let job = if storage != Storage::Whole {
            // The metadata follows the three terms.
            let metadata = 3 * u64::from(term_length.unsigned_abs())..length;
            let [first, wrapped] = file_ranges(start, reserved, term_length);
            Job::CreateSparse { path, length, reserve: vec![metadata, first, wrapped] }
        } else {
            Job::CreateMapped { path, length, allocate: true, touch: length }
        };
        Ok((self.background.submit(job), warning))
    }

    /// Checks that there is space for a log of this length. Returns a warning if space is running
    /// low.
    fn check_space(&mut self, length: u64) -> Result<Option<String>, Refusal> {
        let Some(usable) = self.measure_free_space() else { return Ok(None) };
        if !self.config.perform_storage_checks {
            return Ok(None);
        }
        if usable < length {
            let text = format!(
                "insufficient space for a log of {length} bytes in {}: {usable} usable",
                self.config.path.display()
            );
            return Err(Refusal::new(ErrorCode::STORAGE_SPACE, text));
        }
        let is_low = usable <= self.config.low_storage_warning;
        Ok(is_low.then(|| format!("space is running low: {usable} bytes usable")))
    }

    fn on_lack_of_space(&mut self, term_length: i32) {
        if term_length <= ORDINARY_TERM_LENGTH_MAX {
            self.shortage.on_refused_log();
        }
    }

    /// Updates whether space is scarce. Returns the number of free bytes; `None` if the file system
    /// does not report it.
    pub(crate) fn measure_free_space(&mut self) -> Option<u64> {
        let usable = self.files.usable_space(&self.config.path).ok()?;
        self.is_space_scarce = usable < space::SCARCE_SPACE_THRESHOLD;
        Some(usable)
    }

    /// Starts to reserve disk space for `range` in the log file of the publication or image `id`.
    pub(crate) fn reserve(&mut self, id: i64, file: &LogFile, range: Range<u64>) {
        let job = space::job(&file.path, &file.mapping, range, self.is_space_scarce);
        self.reservations.insert(self.background.submit(job), id);
    }

    /// Called when a job has finished. If the job reserved space, returns the id of the publication
    /// or image.
    pub(crate) fn on_reserved(&mut self, ticket: Ticket) -> Option<i64> {
        self.reservations.remove(&ticket)
    }

    /// Handles the outcome of the job that [`Logs::create`] started.
    pub(crate) fn on_created(
        &mut self,
        path: PathBuf,
        term_length: i32,
        outcome: Outcome,
    ) -> Result<LogFile, Refusal> {
        match outcome {
            Outcome::Mapped(mapping) => {
                let length = i64::try_from(mapping.region().length()).unwrap_or(0);
                self.system.add(SystemCounter::BytesCurrentlyMapped, length);
                Ok(LogFile { path, mapping })
            }
            Outcome::Failed(error) => {
                let text = format!("cannot create {}: {error}", path.display());
                let is_full =
                    matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded);
                if is_full {
                    self.on_lack_of_space(term_length);
                }
                let code = if is_full { ErrorCode::STORAGE_SPACE } else { ErrorCode::GENERIC };
                Err(Refusal::new(code, text))
            }
            Outcome::Done | Outcome::Opened(_) | Outcome::Resolved(_) => {
                Err(Refusal::generic("the log file was not created"))
            }
        }
    }

    /// Unmaps and removes a log file that no agent of the driver uses any more.
    pub(crate) fn remove(&mut self, file: LogFile) {
        let length = i64::try_from(file.mapping.region().length()).unwrap_or(0);
        self.system.add(SystemCounter::BytesCurrentlyMapped, -length);
        let _unmapped = self.background.submit(Job::Release(vec![file.mapping]));
        self.removals.push(self.background.submit(Job::Remove(vec![file.path])));
    }

    /// Handles the outcome of a removal. Returns whether the ticket belonged to one.
    pub(crate) fn on_removed(&mut self, ticket: Ticket, outcome: &Outcome) -> bool {
        let Some(index) = self.removals.iter().position(|removal| *removal == ticket) else {
            return false;
        };
        self.removals.swap_remove(index);
        if matches!(outcome, Outcome::Failed(_)) {
            self.system.increment(SystemCounter::FreeFails);
        }
        true
    }
}
