//! The mark file of a container, `cluster-mark-service-<id>.dat`: shows that the container is
//! alive, and contains its error log.
//!
//! A container counts as alive while its time stamp in the file is less than 10 seconds old.
//!
//! Containers of Coracle also lock a file in the cluster's directory, and record their process in
//! it. The operating system releases this lock when the process ends. So if the lock is free, and
//! the lock file names the process of the mark file, that process has ended. A new container then
//! starts at once. If the lock file does not name that process, the process may be a container of
//! Aeron, which does not use the lock. Then only the time stamp shows whether it is alive.
//!
//! Several containers and the consensus module may share the directory, so the name of the lock
//! file contains the service id.

use std::io;
use std::path::{Path, PathBuf};

use memory::mark_file::TakeOverError;
use runtime::directory_owner::{DirectoryOwner, EarlierMark, MarkKind, OwnMark, OwnerFiles};
use runtime::files::{FileLock, Files};
use runtime::{Nanos, Now, Ports};
use wire::bytes::Padding;
use wire::cluster::mark::{
    ComponentType, ERROR_LOG_OFFSET, MARK_FILE_VERSION, MEMBER_ID_OFFSET, MarkFileHeader,
    SNAPSHOT_POSITION_OFFSET,
};
use wire::message::Message;
use wire::position::Position;

use crate::config::Config;

/// Length of a memory page in bytes. The error log has at least this length.
const PAGE_LENGTH: i32 = 4096;
const MARK_KIND: MarkKind = MarkKind::CLUSTER;

/// Why a container cannot use the cluster's directory.
#[derive(Debug, thiserror::Error)]
pub enum MarkFileError {
    /// Another Coracle process runs this service in the directory, and holds the lock of the
    /// service.
    #[error("service {service_id} in {} is in use by another process", directory.display())]
    Locked {
        /// The cluster's directory.
        directory: PathBuf,
        /// Id of the service.
        service_id: i32,
    },
    /// Another container of this service is alive.
    #[error("{}: {cause}", path.display())]
    Active {
        /// The mark file.
        path: PathBuf,
        /// Why the container counts as alive.
        cause: TakeOverError,
    },
    /// The driver's directory, the control channel and the service's name do not fit into the
    /// header.
    #[error("driver's directory, control channel and name are too long for the mark file")]
    TooLong,
    /// A file or directory cannot be read or changed.
    #[error("{}: {source}", path.display())]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
}

/// The mark file of a running container, and the lock of its service.
pub(crate) struct ServiceMark {
    mark: OwnMark,
    /// Log position of the last snapshot during which an earlier container crashed or failed; 0 if
    /// there was none.
    fatal_snapshot_position: i64,
    _lock: Box<dyn FileLock>,
}

impl ServiceMark {
    pub(crate) fn create(
        config: &Config,
        aeron_directory: &Path,
        ports: &Ports,
        now: Now,
    ) -> Result<Self, MarkFileError> {
        let (directory, service_id) = (config.directory.as_path(), config.service_id);
        let io_error = |source| MarkFileError::Io { path: directory.to_path_buf(), source };
        let mark_directory = config.mark_file_directory.as_deref().unwrap_or(directory);
        let paths = OwnerFiles {
            directory,
            mark_directory,
            lock: &format!("coracle-service-{service_id}.lock"),
            mark: &format!("cluster-mark-service-{service_id}.dat"),
            link: &format!("cluster-mark-service-{service_id}.lnk"),
        };
        let owner =
            DirectoryOwner::lock(ports, paths, now).map_err(io_error)?.ok_or_else(|| {
                MarkFileError::Locked { directory: directory.to_path_buf(), service_id }
            })?;
        let fatal_snapshot_position = take_over(&*ports.files, &owner, now)?;
        let mark = create_mark_file(config, aeron_directory, ports, &owner.mark_path(), now)?;
        mark.writer()
            .set_i64(SNAPSHOT_POSITION_OFFSET, fatal_snapshot_position)
            .map_err(io_error)?;
        Ok(Self { mark, fatal_snapshot_position, _lock: owner.finish().map_err(io_error)? })
    }

    /// Renews the time stamp once a second. Returns when to call this again.
    pub(crate) fn heartbeat(&mut self, now: Now) -> Nanos {
        self.mark.beat(now)
    }

    pub(crate) fn set_member_id(&self, member_id: i32) {
        // Only tools read this field, so a failed write does not end the container.
        let _ = self.mark.writer().set_i32(MEMBER_ID_OFFSET, member_id);
    }

    /// Returns true if the service may write the snapshot at this log position, and then records in
    /// the mark file that the service is writing it.
    ///
    /// Returns false, and records nothing, if an earlier container crashed or failed while the
    /// service wrote this snapshot or a later one. The request for the snapshot stays in the log,
    /// so a service that crashes in its snapshot would otherwise crash again after each start.
    pub(crate) fn begin_snapshot(&self, position: Position) -> bool {
        let is_allowed = position.0 > self.fatal_snapshot_position;
        if is_allowed {
            self.store_snapshot_position(position.0);
        }
        is_allowed
    }

    /// Lets this container and later ones skip the snapshots up to this log position.
    pub(crate) fn skip_snapshots_until(&mut self, position: Position) {
        self.fatal_snapshot_position = self.fatal_snapshot_position.max(position.0);
        self.end_snapshot();
    }

    /// Records that no snapshot is being written, so that a later crash is not attributed to one.
    pub(crate) fn end_snapshot(&self) {
        self.store_snapshot_position(self.fatal_snapshot_position);
    }

    fn store_snapshot_position(&self, position: i64) {
        // If the write fails and the container crashes in this snapshot, the next container takes
        // the snapshot again.
        let _ = self.mark.writer().set_i64(SNAPSHOT_POSITION_OFFSET, position);
    }

    /// Adds an error to the error log in the file, or increases the count of an equal one.
    pub(crate) fn record_error(&mut self, now: Now, text: &str) {
        self.mark.record_error(now, &runtime::event_log::printable(text));
    }

    /// Records an orderly end, so that the next container can start at once.
    pub(crate) fn terminate(&mut self) {
        self.mark.terminate();
    }
}

/// Takes over the mark file of an earlier container. Returns the log position of the last snapshot
/// during which a container crashed or failed; 0 if there was none.
fn take_over(
    files: &dyn Files,
    owner: &DirectoryOwner<'_>,
    now: Now,
) -> Result<i64, MarkFileError> {
    let path = owner.mark_path();
    let io_error = |source| MarkFileError::Io { path: path.clone(), source };
    let Some(old) = EarlierMark::read(files, &path, &MARK_KIND).map_err(io_error)? else {
        return Ok(0);
    };
    let is_dead = MarkFileHeader::decode(old.header())
        .is_ok_and(|header| owner.is_dead(&MARK_KIND, header.pid, header.start_timestamp, now));
    // `EarlierMark::take_over` writes to the file, which fails on a full disk. It is not needed if
    // the process is dead: `create_mark_file` then removes the old file, which frees space.
    if !is_dead {
        // The earlier container may be alive, so this call fails unless the container's time stamp
        // has expired.
        let result = old.take_over(files, false, now).map_err(io_error)?;
        result.map_err(|cause| MarkFileError::Active { path: path.clone(), cause })?;
    }
    let snapshot = old.header()[SNAPSHOT_POSITION_OFFSET..].first_chunk();
    Ok(snapshot.map_or(0, |bytes| i64::from_le_bytes(*bytes)))
}

fn create_mark_file(
    config: &Config,
    aeron_directory: &Path,
    ports: &Ports,
    path: &Path,
    now: Now,
) -> Result<OwnMark, MarkFileError> {
    let io_error = |source| MarkFileError::Io { path: path.to_path_buf(), source };
    let (aeron_directory, name) = (aeron_directory.to_string_lossy(), config.display_name());
    let error_length = config.error_buffer_length.max(PAGE_LENGTH);
    // The container sets `member_id` later. The other fields that are -1 or empty here have a value
    // only in the mark file of the consensus module.
    let header = MarkFileHeader {
        version: MARK_FILE_VERSION.0,
        component_type: ComponentType::Container,
        activity_timestamp: now.epoch_millis(),
        start_timestamp: now.epoch_millis(),
        pid: ports.process_id,
        candidate_term_id: -1,
        archive_stream_id: config.archive_control_stream_id,
        service_stream_id: config.service_stream_id,
        consensus_module_stream_id: config.consensus_module_stream_id,
        ingress_stream_id: -1,
        member_id: -1,
        service_id: config.service_id,
        header_length: ERROR_LOG_OFFSET as i32,
        error_buffer_length: error_length,
        cluster_id: config.cluster_id,
        reserved: Padding,
        aeron_directory: aeron_directory.as_bytes(),
        control_channel: config.control_channel.as_bytes(),
        ingress_channel: &[],
        service_name: name.as_bytes(),
        authenticator: &[],
        services_cluster_dir: &[],
    };
    let mark = OwnMark::create(&*ports.files, path, (&MARK_KIND, &header), error_length, now);
    mark.map_err(io_error)?.ok_or(MarkFileError::TooLong)
}
