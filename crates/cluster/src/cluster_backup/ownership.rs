//! Takes the directory of a backup for this process: the lock, and the mark file with the heartbeat
//! and the error log. Aeron's `ClusterBackup` has the same mark file, and a member replaces it.

use std::io;
use std::path::Path;

use runtime::directory_owner::{DirectoryOwner, EarlierMark, OwnerFiles};
use runtime::files::FileLock;
use runtime::{Now, Ports};
use wire::cluster::mark::{ComponentType, MARK_FILE_NAME, MarkFileHeader};
use wire::cluster::node_state::FILE_NAME as NODE_STATE_FILE;
use wire::message::Message as _;

use super::{Config, LaunchError, check_restore_is_complete};
use crate::files::directory::LOCK_FILE_NAME;
use crate::files::mark_file::{self, HeaderContext, LINK_FILE_NAME, MarkFile, MarkFileError};

/// Dropping this records the end in the mark file, and then releases the directory.
pub(super) struct Ownership {
    pub(super) mark_file: MarkFile,
    _lock: Box<dyn FileLock>,
}

impl Ownership {
    /// Creates the directory if needed. Blocks.
    pub(super) fn take(
        config: &Config,
        aeron_directory: &Path,
        ports: &Ports,
        now: Now,
    ) -> Result<Self, LaunchError> {
        let (files, directory) = (&*ports.files, config.directory.as_path());
        let failed = |source| LaunchError::Io { path: directory.to_path_buf(), source };
        let locked = || LaunchError::Locked(directory.to_path_buf());
        let mark_failed = |error| match error {
            MarkFileError::Active { .. } => locked(),
            MarkFileError::Io(source) => failed(source),
            other => failed(io::Error::other(other)),
        };
        let paths = OwnerFiles {
            directory,
            mark_directory: directory,
            lock: LOCK_FILE_NAME,
            mark: MARK_FILE_NAME,
            link: LINK_FILE_NAME,
        };
        let owner = DirectoryOwner::lock(ports, paths, now).map_err(failed)?.ok_or_else(locked)?;
        check_restore_is_complete(files, directory).map_err(failed)?;
        if is_member_directory(ports, directory).map_err(failed)? {
            return Err(LaunchError::Member(directory.to_path_buf()));
        }
        let is_dead = |process, start_ms| owner.is_dead(&mark_file::KIND, process, start_ms, now);
        mark_file::take_over(files, directory, is_dead, now).map_err(mark_failed)?;
        let context = HeaderContext {
            aeron_directory: &aeron_directory.to_string_lossy(),
            archive_stream_id: config.archive_stream_id,
            authenticator: "",
            services_directory: "",
            process_id: ports.process_id,
        };
        let member = crate::options::config::Config::default();
        let header = MarkFileHeader {
            component_type: ComponentType::Backup,
            member_id: -1,
            cluster_id: config.cluster_id,
            control_channel: b"",
            ingress_channel: b"",
            ..mark_file::header(&member, context, now)
        };
        let mark_file =
            MarkFile::create(files, directory, &header, -1, now).map_err(mark_failed)?;
        Ok(Self { mark_file, _lock: owner.finish().map_err(failed)? })
    }
}

/// Whether a member has used the directory. A member creates `node-state.dat` at its first start.
/// Its mark file counts too: without it, the member could not notice that its votes are lost.
fn is_member_directory(ports: &Ports, directory: &Path) -> io::Result<bool> {
    let files = &*ports.files;
    let mark = EarlierMark::read(files, &directory.join(MARK_FILE_NAME), &mark_file::KIND)?;
    let header = mark.as_ref().and_then(|mark| MarkFileHeader::decode(mark.header()).ok());
    Ok(header.is_some_and(|header| mark_file::counts_as_module(header.component_type))
        || files.entry(&directory.join(NODE_STATE_FILE))?.is_some())
}
