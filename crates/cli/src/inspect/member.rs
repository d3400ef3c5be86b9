//! Finds a member of a cluster and its files.

use std::path::{Path, PathBuf};

use cluster::directory::LOCK_FILE_NAME;
use cluster::mark_file::LINK_FILE_NAME;
use coracle::NodeOptions;
use host::monitor::{MarkFile, Observer, Place, Status, cluster_mark_files};
use node::Settings;
use os::files::OsFiles;
use os::read_only;
use runtime::Now;
use runtime::files::Files as _;
use runtime::lock_owners::LockOwners;
use wire::cluster::mark::MARK_FILE_NAME;
use wire::cnc;

use crate::Failure;

/// A member or archive whose last heartbeat is older than this, in milliseconds, counts as dead.
pub(crate) const LIVENESS_TIMEOUT_MS: i64 = 10_000;

/// Selects a member by the path of its files.
#[derive(clap::Args)]
pub(crate) struct MemberSelector {
    /// The node's directory, its cluster directory, its driver's directory or its configuration
    /// file (.toml).
    #[arg(value_name = "PLACE")]
    pub(crate) path: PathBuf,
    /// Id of the cluster; only needed if PLACE is a driver's directory [default: 0].
    #[arg(long, value_name = "ID")]
    pub(crate) cluster_id: Option<i32>,
}

/// A member of a cluster, as its files describe it.
pub(crate) struct Member {
    pub(crate) cluster_id: i32,
    /// Directory of the member's driver.
    pub(crate) aeron_directory: PathBuf,
    /// `None` if only the driver's directory is known. Then there is no `mark` either.
    pub(crate) cluster_directory: Option<PathBuf>,
    /// `None` if only the driver's directory is known.
    pub(crate) archive_directory: Option<PathBuf>,
    pub(crate) mark: Option<MarkFile>,
    /// `None` if no configuration file was given.
    pub(crate) settings: Option<Settings>,
}

impl Member {
    /// Whether the member has a mark file, and does not run.
    pub(crate) fn is_stopped(&self, now: Now) -> bool {
        let (Some(directory), Some(mark)) = (&self.cluster_directory, &self.mark) else {
            return false;
        };
        let lock = directory.join(LOCK_FILE_NAME);
        !mark.is_active(now) || has_released_lock(&lock, mark.process_id, mark.start_ms)
    }

    /// The mark files of the consensus module and of the services.
    pub(crate) fn mark_files(&self) -> Result<Vec<PathBuf>, Failure> {
        let (Some(cluster), Some(mark)) = (&self.cluster_directory, &self.mark) else {
            return Ok(Vec::new());
        };
        Ok(cluster_mark_files(cluster, &mark.services_directory)?)
    }

    pub(crate) fn status(&self, now: Now) -> Status {
        let mut place = Place::default();
        place.aeron_directory.clone_from(&self.aeron_directory);
        place.cluster_directory.clone_from(&self.cluster_directory);
        place.cluster_id = Some(self.cluster_id);
        Observer::new(place).status(now)
    }
}

impl MemberSelector {
    /// Finds the member's files.
    pub(crate) fn find(&self) -> Result<Member, Failure> {
        let path = &self.path;
        if path.extension().is_some_and(|extension| extension == "toml") {
            let settings = NodeOptions::read(path)?.settings()?;
            let config = settings.config()?;
            let mut member = self.read_cluster_directory(&config.cluster.member.directory)?;
            member.archive_directory = Some(config.archive.storage.directory);
            member.settings = Some(settings);
            return Ok(member);
        }
        // In a node's directory, the cluster directory is called `cluster`.
        let candidates = [path.join("cluster"), path.clone()];
        let has_file = |directory: &Path, name| {
            OsFiles.entry(&directory.join(name)).is_ok_and(|entry| entry.is_some())
        };
        let is_cluster = |directory: &&PathBuf| {
            has_file(directory, MARK_FILE_NAME) || has_file(directory, LINK_FILE_NAME)
        };
        if let Some(directory) = candidates.iter().find(is_cluster) {
            return self.read_cluster_directory(directory);
        }
        if has_file(path, cnc::FILE_NAME) {
            return Ok(Member {
                cluster_id: self.cluster_id.unwrap_or(0),
                aeron_directory: path.clone(),
                cluster_directory: None,
                archive_directory: None,
                mark: None,
                settings: None,
            });
        }
        // If the user may not read the directory, reports that error instead of missing files.
        if let Err(error) = Place::find(path)
            && error.kind() == std::io::ErrorKind::PermissionDenied
        {
            return Err(error.into());
        }
        let files = format!("the {MARK_FILE_NAME} of a node or the {} of a driver", cnc::FILE_NAME);
        let path = path.display();
        Err(format!("{path}: expected a directory with {files}; these are written at the start")
            .into())
    }

    fn read_cluster_directory(&self, directory: &Path) -> Result<Member, Failure> {
        let mark = MarkFile::of_cluster(directory)?;
        Ok(Member {
            cluster_id: self.cluster_id.unwrap_or(mark.cluster_id),
            aeron_directory: mark.aeron_directory.clone(),
            cluster_directory: Some(directory.to_path_buf()),
            // A node's directory contains the cluster directory and the archive's directory.
            archive_directory: Some(directory.with_file_name("archive")),
            mark: Some(mark),
            settings: None,
        })
    }
}

/// Whether the process with this id and start time held the lock, and has released it. A member of
/// Coracle holds the lock as long as its process lives. A member of Aeron takes no lock, but may
/// run in a directory that has the lock file of an earlier member of Coracle.
fn has_released_lock(lock: &Path, process_id: i64, start_ms: i64) -> bool {
    let is_owner = |owners: LockOwners| process_id < 0 || owners.includes(process_id, start_ms);
    read_only::is_unlocked(lock) && LockOwners::read(&OsFiles, lock).map_or(true, is_owner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_free_lock_counts_as_released_only_by_its_last_owner() {
        let path = std::env::temp_dir().join(format!("coracle-lock-{}", std::process::id()));
        let now = os::clock::now();
        let lock = OsFiles.lock(&path).unwrap().unwrap();
        LockOwners::replace(&OsFiles, &*lock, &path, 700, now).unwrap();
        assert!(!has_released_lock(&path, 700, now.epoch_millis()));
        drop(lock);
        assert!(has_released_lock(&path, 700, now.epoch_millis()));
        assert!(!has_released_lock(&path, 800, now.epoch_millis() + 5_000));
        std::fs::remove_file(&path).unwrap();
    }
}
