//! Reads the mark files of consensus modules, services and archives. A mark file has the heartbeat
//! of its owner, the directory of the owner's driver, and an error log.

use std::io;
use std::path::{Path, PathBuf};

use memory::buffer::AtomicBuffer;
use memory::error_log::{ErrorRecord, read_errors};
use os::files::OsFiles;
use os::read_only;
use runtime::Now;
use runtime::files::Files as _;
use runtime::lock_owners::LockOwners;
use wire::cluster::mark::{ComponentType, ERROR_LOG_OFFSET};
use wire::message::Message as _;

/// Length limit in bytes for a link file.
const LINK_LENGTH_MAX: u64 = 4096;
/// A process whose last heartbeat is older than this, in milliseconds, counts as dead. This is the
/// default of Aeron.
pub(super) const LIVENESS_TIMEOUT_MS: i64 = 10_000;
/// Replaces [`LIVENESS_TIMEOUT_MS`] if the lock of the directory is free. A free lock does not
/// prove that the owner is dead, because Aeron takes no lock. But while Aeron runs, it writes a
/// heartbeat every second, so its heartbeat never gets this old.
const UNLOCKED_LIVENESS_TIMEOUT_MS: i64 = 2_500;

/// The header of the mark file of a consensus module, a backup or an archive.
/// The fields that the other kind of file lacks have their defaults.
#[derive(Default)]
#[allow(missing_docs)]
pub struct MarkFile {
    pub path: PathBuf,
    /// -1 if the last start failed or is not complete.
    pub process_id: i64,
    /// Time of the start in milliseconds since 1970.
    pub start_ms: i64,
    /// Time of the last heartbeat in milliseconds since 1970; -1 once the owner has ended, unless
    /// it was killed.
    pub activity_ms: i64,
    pub aeron_directory: PathBuf,
    pub archive_id: i64,
    pub cluster_id: i32,
    pub member_id: i32,
    /// Directory with the mark files of the services, or with links to them. May be empty.
    pub services_directory: PathBuf,
    /// Channel between the consensus module, its services and tools.
    pub control_channel: String,
    /// Id of the stream on `control_channel` that the services and tools read.
    pub service_stream_id: i32,
    /// Id of the stream on `control_channel` that the consensus module reads.
    pub module_stream_id: i32,
    pub(super) is_backup: bool,
    has_failed: bool,
    lock_path: PathBuf,
}

impl MarkFile {
    /// Whether the last heartbeat is recent. A time in the future counts as recent: an
    /// archive writes such a time while it takes over the directory from an earlier archive.
    pub const fn is_active(&self, now: Now) -> bool {
        self.activity_ms != -1
            && now.epoch_millis().saturating_sub(self.activity_ms) < LIVENESS_TIMEOUT_MS
    }

    /// Reads the mark file of a cluster directory.
    pub fn of_cluster(directory: &Path) -> io::Result<Self> {
        use wire::cluster::mark::{MARK_FILE_NAME, MarkFileHeader};

        let (path, bytes) = read_header(directory, MARK_FILE_NAME)?;
        let bytes = wire::mark::with_header_of::<MarkFileHeader<'_>>(bytes);
        let header = MarkFileHeader::decode(&bytes).ok().filter(|header| header.version > 0);
        let header = header.ok_or_else(|| incomplete_error(&path))?;
        Ok(Self {
            path,
            is_backup: header.component_type == ComponentType::Backup,
            cluster_id: header.cluster_id,
            member_id: header.member_id,
            services_directory: path_of(header.services_cluster_dir),
            control_channel: String::from_utf8_lossy(header.control_channel).into(),
            service_stream_id: header.service_stream_id,
            module_stream_id: header.consensus_module_stream_id,
            process_id: header.pid,
            start_ms: header.start_timestamp,
            aeron_directory: path_of(header.aeron_directory),
            activity_ms: header.activity_timestamp,
            lock_path: directory.join(cluster::directory::LOCK_FILE_NAME),
            ..Default::default()
        })
    }

    /// Reads the mark file of an archive's directory.
    pub(super) fn of_archive(directory: &Path) -> io::Result<Self> {
        let mark = Self::of_archive_even_if_failed(directory)?;
        if mark.has_failed { Err(incomplete_error(&mark.path)) } else { Ok(mark) }
    }

    /// Fails with `NotFound` or `InvalidData` if there is no complete file.
    pub fn of_archive_even_if_failed(directory: &Path) -> io::Result<Self> {
        use wire::archive::mark::{MARK_FILE_NAME, MarkFileHeader};

        let (path, bytes) = read_header(directory, MARK_FILE_NAME)?;
        let bytes = wire::mark::with_header_of::<MarkFileHeader<'_>>(bytes);
        let header = MarkFileHeader::decode(&bytes).ok().filter(|header| header.version != 0);
        let header = header.ok_or_else(|| incomplete_error(&path))?;
        Ok(Self {
            path,
            archive_id: header.archive_id,
            has_failed: header.version < 0,
            process_id: header.pid,
            start_ms: header.start_timestamp,
            aeron_directory: path_of(header.aeron_directory),
            activity_ms: header.activity_timestamp,
            lock_path: directory.join(archive::directory::LOCK_FILE_NAME),
            ..Default::default()
        })
    }

    /// Whether the owner runs, judging by its heartbeat and by the lock of its directory.
    pub(super) fn is_alive(&self, now: Now) -> bool {
        match now.epoch_millis().saturating_sub(self.activity_ms) {
            LIVENESS_TIMEOUT_MS.. => false,
            _ if !read_only::is_unlocked(&self.lock_path) => true,
            UNLOCKED_LIVENESS_TIMEOUT_MS.. => false,
            // An owner that has held the lock was killed. Its counters look alive while the driver
            // of the next process starts.
            _ => !LockOwners::read(&OsFiles, &self.lock_path)
                .is_ok_and(|owners| owners.includes(self.process_id, self.start_ms)),
        }
    }
}

/// The path of a mark file, and the bytes before its error log. Follows a link file.
fn read_header(directory: &Path, name: &str) -> io::Result<(PathBuf, Vec<u8>)> {
    let link = directory.join(name).with_extension("lnk");
    let path = if exists(&link)? { linked_directory(&link)? } else { directory.into() }.join(name);
    let bytes = read_only::read(&path, ERROR_LOG_OFFSET as u64).map_err(with_path(&path))?;
    Ok((path, bytes))
}

fn incomplete_error(path: &Path) -> io::Error {
    let text = format!("{}: the last start failed or is not complete", path.display());
    io::Error::new(io::ErrorKind::InvalidData, text)
}

fn path_of(bytes: &[u8]) -> PathBuf {
    String::from_utf8_lossy(bytes).into_owned().into()
}

/// Adds the path to the text of an error.
pub(super) fn with_path(path: &Path) -> impl FnOnce(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

/// Whether a file exists. Fails if the user may not look into its directory.
pub(super) fn exists(path: &Path) -> io::Result<bool> {
    match path.try_exists() {
        Err(error) if error.kind() == io::ErrorKind::NotADirectory => Ok(false),
        result => result.map_err(with_path(path)),
    }
}

/// Reads a link file, such as `cluster-mark.lnk`. If a mark file is not in the directory of its
/// owner, a link file there contains the path of the mark file's directory.
///
/// # Errors
/// The file cannot be read, or contains no path.
pub fn linked_directory(link: &Path) -> io::Result<PathBuf> {
    let bytes = read_only::read(link, LINK_LENGTH_MAX + 1).map_err(with_path(link))?;
    let text = String::from_utf8(bytes).ok().filter(|text| text.len() as u64 <= LINK_LENGTH_MAX);
    text.map(PathBuf::from).ok_or_else(|| {
        let link = link.display();
        io::Error::other(format!("{link}: expected a path of at most {LINK_LENGTH_MAX} bytes"))
    })
}

/// The mark files of a consensus module and of its services. `services` is the directory of the
/// services, as the module's mark file names it; it is ignored if it does not exist.
///
/// # Errors
/// A directory or a link file cannot be read.
pub fn cluster_mark_files(cluster: &Path, services: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    for directory in [cluster].into_iter().chain(services.is_dir().then_some(services)) {
        for file in OsFiles.list(directory)? {
            let path = directory.join(&file.name);
            if !file.name.starts_with("cluster-mark") {
                continue;
            }
            if file.name.ends_with(".dat") {
                // If there is a link file, the current mark file is in another directory. The one
                // here is left from a start with other options.
                let has_link = exists(&path.with_extension("lnk"))?;
                paths.extend((!has_link).then_some(path));
            } else if file.name.ends_with(".lnk") {
                let linked = linked_directory(&path)?.join(&file.name).with_extension("dat");
                paths.extend(exists(&linked)?.then_some(linked));
            }
        }
    }
    // The directory of the services may be the cluster directory, also under another path.
    paths.sort_by_cached_key(|path| std::fs::canonicalize(path).ok());
    paths.dedup_by_key(|path| std::fs::canonicalize(path).ok());
    Ok(paths)
}

/// The process id and the start time in the mark file of a consensus module or a service.
pub(super) fn process_of(path: &Path) -> Option<(i64, i64)> {
    use wire::cluster::mark::MarkFileHeader;

    let bytes = read_only::read(path, ERROR_LOG_OFFSET as u64).ok()?;
    let bytes = wire::mark::with_header_of::<MarkFileHeader<'_>>(bytes);
    MarkFileHeader::decode(&bytes).ok().map(|header| (header.pid, header.start_timestamp))
}

/// The first line of the error that the owner of a mark file has recorded last.
pub(super) fn last_error(mark: &MarkFile) -> Option<String> {
    let errors = errors_in_mark_file(&mark.path).ok()?;
    let last = errors.iter().max_by_key(|error| error.last_seen_ms)?;
    Some(last.text.lines().next()?.to_string())
}

/// The errors in the mark file of a consensus module, a service or an archive. There are none if
/// the file does not exist.
///
/// # Errors
/// The file cannot be read.
pub fn errors_in_mark_file(path: &Path) -> io::Result<Vec<ErrorRecord>> {
    let file = OsFiles.entry(path)?;
    if file.is_none_or(|file| file.length <= ERROR_LOG_OFFSET as u64) {
        return Ok(Vec::new());
    }
    let mapping = read_only::map(path).map_err(with_path(path))?;
    let mark_file = AtomicBuffer::new(mapping.region().clone());
    let length = mark_file.length().saturating_sub(ERROR_LOG_OFFSET);
    Ok(read_errors(&mark_file.slice(mark_file.length() - length, length)).collect())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn directory(name: &str) -> PathBuf {
        let path = std::env::temp_dir().join(format!("coracle-{name}-{}", std::process::id()));
        fs::create_dir_all(&path).unwrap();
        path
    }

    #[test]
    fn a_free_lock_shows_at_once_that_its_owner_is_dead() {
        let lock_path = std::env::temp_dir().join(format!("coracle-owner-{}", std::process::id()));
        let now = os::clock::now();
        let (start_ms, activity_ms) = (now.epoch_millis(), now.epoch_millis());
        let mark =
            MarkFile { process_id: 7, start_ms, activity_ms, lock_path, ..Default::default() };
        fs::write(&mark.lock_path, "").unwrap();
        assert!(mark.is_alive(now), "Aeron takes no lock");
        LockOwners::default().add_owner(&OsFiles, &mark.lock_path, 7, now).unwrap();
        assert!(!mark.is_alive(now));
        fs::remove_file(&mark.lock_path).unwrap();
    }

    #[test]
    fn mark_files_in_other_directories_are_found_by_their_links() {
        let (cluster, marks) = (directory("marks-a"), directory("marks-b"));
        let (link, linked) = ("cluster-mark-service-0.lnk", "cluster-mark-service-0.dat");
        fs::write(cluster.join(link), marks.to_str().unwrap()).unwrap();
        fs::write(marks.join(linked), "").unwrap();
        fs::write(cluster.join("cluster-mark.dat"), "").unwrap();
        let found = cluster_mark_files(&cluster, &cluster).unwrap();
        assert_eq!(found, [cluster.join("cluster-mark.dat"), marks.join(linked)]);
        [cluster, marks].iter().for_each(|path| fs::remove_dir_all(path).unwrap());
    }

    #[test]
    fn a_free_lock_shortens_the_liveness_timeout_but_a_recent_heartbeat_still_counts() {
        let (directory, now) = (directory("marks-lock"), os::clock::now());
        let is_alive_at_age = |age_ms: i64| {
            let mark = MarkFile {
                path: PathBuf::new(),

                process_id: 1,
                start_ms: 0,
                aeron_directory: PathBuf::new(),
                activity_ms: now.epoch_millis() - age_ms,
                lock_path: directory.join("lock"),
                ..Default::default()
            };
            mark.is_alive(now)
        };
        assert_eq!([1_000, 5_000, 10_000].map(is_alive_at_age), [true, true, false]);
        fs::write(directory.join("lock"), "").unwrap();
        assert_eq!([1_000, 5_000, 10_000].map(is_alive_at_age), [true, false, false]);
        fs::remove_dir_all(&directory).unwrap();
    }
}
