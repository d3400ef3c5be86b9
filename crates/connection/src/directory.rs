//! Reads the directory of a Coracle or Aeron driver, whether the driver runs or not.

use std::io;
use std::path::{Path, PathBuf};

use memory::buffer::AtomicBuffer;
use memory::counters::CountersReader;
use memory::error_log::{ErrorRecord, read_errors};
use memory::ring::RingProducer;
use runtime::Now;
use runtime::files::Mapping;
use wire::cnc::{self, Header, HeaderError, PackedVersion};

/// Why the directory of a driver cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum DirectoryError {
    /// `cnc.dat` cannot be mapped: there is no driver, or the file belongs to another user.
    #[error("{}: {error}", path.display())]
    Io {
        /// Path of `cnc.dat`.
        path: PathBuf,
        /// Error of the system.
        error: io::Error,
    },
    /// The driver is still creating the file.
    #[error("{}: the driver has not finished creating this file", .0.display())]
    NotReady(PathBuf),
    /// The file is damaged, or of another version.
    #[error("{}: {error}", path.display())]
    Invalid {
        /// Path of `cnc.dat`.
        path: PathBuf,
        /// The invalid version or length.
        error: HeaderError,
    },
}

/// The open `cnc.dat` of a driver.
pub struct DriverDirectory {
    /// Keeps the file mapped.
    _mapping: Mapping,
    version: PackedVersion,
    header: Header,
    /// The ring for commands to the driver, which also has the time of the driver's heartbeat.
    command_ring: RingProducer,
    counters: CountersReader,
    errors: AtomicBuffer,
}

impl DriverDirectory {
    /// Opens the `cnc.dat` in this directory for reading. This also works on a read-only mount.
    ///
    /// # Errors
    /// See [`DirectoryError`].
    pub fn open(directory: &Path) -> Result<Self, DirectoryError> {
        Self::open_with(os::read_only::map, directory)
    }

    /// Like [`DriverDirectory::open`], but the counters can be written.
    pub fn open_writable(directory: &Path) -> Result<Self, DirectoryError> {
        use runtime::files::Files as _;

        Self::open_with(|path| os::files::OsFiles.map(path), directory)
    }

    fn open_with(
        map: impl FnOnce(&Path) -> io::Result<Mapping>,
        directory: &Path,
    ) -> Result<Self, DirectoryError> {
        let path = directory.join(cnc::FILE_NAME);
        let mapping =
            map(&path).map_err(|error| DirectoryError::Io { path: path.clone(), error })?;
        let buffer = AtomicBuffer::new(mapping.region().clone());
        if buffer.length() < cnc::HEADER_LENGTH {
            return Err(DirectoryError::NotReady(path));
        }
        // Acquire: pairs with the release store of the version, which the driver does last.
        let version = PackedVersion(buffer.load_i32_acquire(cnc::VERSION_OFFSET));
        if version.0 == 0 {
            return Err(DirectoryError::NotReady(path));
        }
        let invalid = |error| DirectoryError::Invalid { path: path.clone(), error };
        cnc::check_version(version).map_err(invalid)?;
        let mut bytes = [0; cnc::HEADER_LENGTH];
        buffer.copy_out(0, &mut bytes);
        let header = Header::decode(&bytes).map_err(invalid)?;
        let sections = header.sections(buffer.length()).map_err(invalid)?;
        let part = |section: cnc::Section| buffer.slice(section.offset, section.length);
        let length = header.lengths.to_driver;
        let ring = RingProducer::new(part(sections.to_driver))
            .map_err(|_| invalid(HeaderError::Length { buffer: "to-driver", length }))?;
        Ok(Self {
            version,
            command_ring: ring,
            counters: CountersReader::new(
                part(sections.counters_metadata),
                part(sections.counters_values),
            ),
            errors: part(sections.error_log),
            header,
            _mapping: mapping,
        })
    }

    /// The version of the file.
    #[must_use]
    pub const fn version(&self) -> PackedVersion {
        self.version
    }

    /// The header that the driver wrote when it started.
    #[must_use]
    pub const fn header(&self) -> &Header {
        &self.header
    }

    /// Time since the driver's last heartbeat in milliseconds. `None` if the driver was shut down,
    /// or has not written a heartbeat yet.
    #[must_use]
    pub fn heartbeat_age_ms(&self, now: Now) -> Option<i64> {
        let heartbeat_ms = self.command_ring.consumer_heartbeat_ms();
        (heartbeat_ms > 0).then(|| now.epoch_millis().saturating_sub(heartbeat_ms))
    }

    /// The counters.
    #[must_use]
    pub const fn counters(&self) -> &CountersReader {
        &self.counters
    }

    /// The errors in the driver's error log, in the order in which they first occurred. Repeated
    /// errors have one record.
    pub fn errors(&self) -> impl Iterator<Item = ErrorRecord> + '_ {
        read_errors(&self.errors)
    }
}

/// The refusals that the driver in this directory has logged lately, if there are any. It logs one
/// that goes on every 10 s.
#[must_use]
pub fn encryption_errors(directory: &Path) -> Option<String> {
    let (driver, since_ms) =
        (DriverDirectory::open(directory).ok()?, os::clock::now().epoch_millis() - 12_000);
    let errors = driver
        .errors()
        .filter(|it| it.last_seen_ms >= since_ms && it.text.starts_with("encryption: "));
    errors.map(|it| it.text).take(3).reduce(|all, text| format!("{all}; {text}"))
}
