//! Launches a backup of a cluster: the agent that copies log and snapshots
//! ([`cluster::cluster_backup`]), with a driver and an archive of its own.
//!
//! A backup uses the same directory layout as a node, so that a node can start from the backup's
//! directories.

use std::path::Path;

use cluster::cluster_backup::{self, ClusterBackup, Keep, Report};
use cluster::config::ConfigError;
use cluster::directory::LOCK_FILE_NAME;
use runtime::agent::Together;
use runtime::files::lock_with_retries;
use runtime::{Agent, Nanos, Now, Ports};

use crate::config::Config;

/// Why a backup could not be launched. The parts that were already launched are closed again.
#[derive(Debug, thiserror::Error)]
pub enum BackupLaunchError {
    /// Options of the node are invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// Other hosts could use the backup in clear text.
    #[error(transparent)]
    Exposed(#[from] runtime::encryption::Exposed),
    /// The media driver could not be launched.
    #[error("driver: {0}")]
    Driver(#[from] driver::LaunchError),
    /// The archive could not be launched.
    #[error("archive: {0}")]
    Archive(#[from] archive::LaunchError),
    /// The agent that makes the copies could not be launched.
    #[error("backup: {0}")]
    Backup(#[from] cluster_backup::LaunchError),
}

/// For how long a backup runs.
#[derive(Clone, Copy, Debug)]
pub enum Run<'a> {
    /// It follows the cluster until it is closed.
    Continuous,
    /// It ends after one complete copy.
    Once {
        /// See [`ClusterBackup::once`].
        timeout: Nanos,
        /// The known damage of the copy: see [`ClusterBackup::with_damage`].
        damage: &'a [(i64, i64)],
    },
}

/// Launches a backup of a cluster.
///
/// `config` has the directories and endpoints of the backup, as if the backup were the only member
/// of a cluster. [`agent_options`] derives `backup` from it. `report` receives messages for the
/// operator.
///
/// This function blocks while it reads and creates files.
///
/// # Errors
/// See [`BackupLaunchError`].
pub fn launch(
    config: Config,
    backup: cluster_backup::Config,
    run: Run<'_>,
    report: Report,
    ports: &Ports,
    now: Now,
) -> Result<Together, BackupLaunchError> {
    let (driver, archive, backup) = launch_parts(config, backup, report, ports, now)?;
    let backup = match run {
        Run::Continuous => backup,
        Run::Once { timeout, damage } => backup.once(timeout).with_damage(damage),
    };
    Ok(Together::new("backup", vec![driver, Box::new(archive), Box::new(backup)]))
}

/// Derives the options of the backup agent from `config`. The caller still has to set
/// `consensus_endpoints`, the endpoints of the members.
///
/// # Errors
/// See [`ConfigError`].
pub fn agent_options(config: &Config) -> Result<cluster_backup::Config, ConfigError> {
    let (own, snapshots) = (config.cluster.check()?.own, &config.cluster.snapshots);
    // Setting `keep_snapshots` to 0 also sets the second count.
    let keeps_all = snapshots.keep == 0 && snapshots.default_keep == 0;
    Ok(cluster_backup::Config {
        cluster_id: config.cluster.member.cluster_id,
        consensus_channel: format!("aeron:udp?endpoint={}", own.consensus),
        // Not `own.catchup`, which may have port 0. A backup needs a fixed port to receive the log.
        catchup_endpoint: own.log,
        archive_stream_id: config.archive.control.stream_id,
        directory: config.cluster.member.directory.clone(),
        keep_snapshots: snapshots.keep,
        keep: keeps_all.then_some(Keep::All),
        ..cluster_backup::Config::default()
    })
}

/// Refuses a second run before its driver starts, whose error would not name the directory.
fn check_is_unused(directory: &Path, ports: &Ports) -> Result<(), cluster_backup::LaunchError> {
    let (files, path) = (&*ports.files, directory.join(LOCK_FILE_NAME));
    let exists = files.entry(&path).is_ok_and(|entry| entry.is_some());
    if exists && matches!(lock_with_retries(files, &path), Ok(None)) {
        return Err(cluster_backup::LaunchError::Locked(directory.to_path_buf()));
    }
    Ok(())
}

/// Launches the driver, the archive and the agent that makes the copies.
pub(crate) fn launch_parts(
    mut config: Config,
    mut backup: cluster_backup::Config,
    report: Report,
    ports: &Ports,
    now: Now,
) -> Result<(Box<dyn Agent>, archive::Archive, ClusterBackup), BackupLaunchError> {
    let storage = &config.archive.storage;
    let levels = [storage.file_sync_level, storage.catalog_file_sync_level];
    if levels.iter().any(|level| level.kind().is_none()) {
        match backup.keep {
            Some(Keep::For(_)) => return Err(cluster_backup::LaunchError::Unsynced.into()),
            None if backup.keep_snapshots == 0 => backup.keep = Some(Keep::All),
            _ => {}
        }
    }
    check_is_unused(&backup.directory, ports)?;
    config.choose_encryption(Some(&backup), ports)?;
    crate::config::check_key(&config, false, ports, now)?;
    config.remember_encryption_in(&backup.directory, &*ports.files)?;
    let client = |name: &str| client::Config { name: name.to_string(), ..config.client.clone() };
    let (archive_client, backup_client) = (client("archive"), client("backup"));
    let mut driver = driver::launch(config.driver, ports, now)?.together();
    let authenticator = config.archive.access.authenticator();
    let archive = archive::launch(config.archive, archive_client, authenticator, ports, now);
    let mut archive = archive.inspect_err(|_| driver.on_close(now))?;
    let own_archive = config.archive_client;
    let backup = cluster_backup::launch(backup, backup_client, own_archive, report, ports, now);
    let backup = backup.inspect_err(|_| {
        archive.on_close(now);
        driver.on_close(now);
    })?;
    Ok((Box::new(driver), archive, backup))
}
