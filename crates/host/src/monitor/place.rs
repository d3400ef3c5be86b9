//! [`Place`]: finds the files of a node, a member, an archive or a driver from one path.

use std::io;
use std::path::{Path, PathBuf};

use memory::error_log::ErrorRecord;
use memory::loss_report::LossRecord;
use wire::{archive, cluster, cnc, loss_report};

use super::marks::{MarkFile, cluster_mark_files, errors_in_mark_file, exists, with_path};
use crate::NodeOptions;
use crate::inspect::directory::DriverDirectory;

/// Only this many bytes of a loss report are read. The default length of the file is 1 MiB.
const LOSS_REPORT_LENGTH_MAX: u64 = 64 << 20;

/// The directories of a driver, and of an archive and a member that use this driver.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Place {
    /// Directory of the driver.
    pub aeron_directory: PathBuf,
    /// Directory of the archive, if it is known.
    pub archive_directory: Option<PathBuf>,
    /// Directory of the consensus module, if it is known.
    pub cluster_directory: Option<PathBuf>,
    /// Selects a member if the driver has several. If it is `None`, the cluster id in the cluster
    /// directory's mark file is used. Without that file, the member that started last is selected.
    pub cluster_id: Option<i32>,
}

impl Place {
    /// Finds the directories from one path: the directory of a node, a member, an archive or a
    /// driver, or the configuration file of a node. The name of that file must end in `.toml`.
    ///
    /// # Errors
    /// The path is none of these, or cannot be read.
    pub fn find(path: &Path) -> io::Result<Self> {
        let mut place = if path.extension().is_some_and(|extension| extension == "toml") {
            let settings = NodeOptions::read(path).and_then(|options| options.settings());
            Self::of_node(&settings.map_err(io::Error::other)?.config().map_err(io::Error::other)?)
        } else {
            Self::of_directory(path)?
        };
        match place.update_aeron_directory() {
            // The error matters only if the driver's directory is still unknown. A configuration
            // file names that directory even before the first start has written a mark file.
            Err(error) if place.aeron_directory.as_os_str().is_empty() => Err(error),
            _ => Ok(place),
        }
    }

    /// Reads from the mark files which directory the driver has used at the last start.
    pub(super) fn update_aeron_directory(&mut self) -> io::Result<()> {
        let mark = match (&self.cluster_directory, &self.archive_directory) {
            (Some(cluster), _) => MarkFile::of_cluster(cluster)?,
            (None, Some(archive)) => MarkFile::of_archive(archive)?,
            (None, None) => return Ok(()),
        };
        self.aeron_directory = mark.aeron_directory;
        Ok(())
    }

    /// The directories of a node with this configuration.
    #[must_use]
    pub fn of_node(config: &node::Config) -> Self {
        Self {
            aeron_directory: config.driver.directory.path.clone(),
            archive_directory: Some(config.archive.storage.directory.clone()),
            cluster_directory: Some(config.cluster.member.directory.clone()),
            cluster_id: None,
        }
    }

    /// Finds the directories at `path`. Sets `aeron_directory` only if `path` is a driver's
    /// directory. Otherwise the caller reads it from a mark file.
    fn of_directory(path: &Path) -> io::Result<Self> {
        // A node's directory contains the directories `cluster` and `archive`.
        let candidates = [path.join("cluster"), path.to_path_buf()];
        let cluster_directory = first_with_mark(candidates, cluster::mark::MARK_FILE_NAME)?;
        let candidates = match &cluster_directory {
            Some(cluster) => [cluster.with_file_name("archive"), path.to_path_buf()],
            None => [path.join("archive"), path.to_path_buf()],
        };
        let archive_directory = first_with_mark(candidates, archive::mark::MARK_FILE_NAME)?;
        if cluster_directory.is_some() || archive_directory.is_some() {
            return Ok(Self { archive_directory, cluster_directory, ..Self::default() });
        }
        if exists(&path.join(cnc::FILE_NAME))? {
            return Ok(Self { aeron_directory: path.to_path_buf(), ..Self::default() });
        }
        let text = format!(
            "{}: expected a directory with the {} of a node, the {} of an archive or the {} of a \
             driver; these are written at the start",
            path.display(),
            cluster::mark::MARK_FILE_NAME,
            archive::mark::MARK_FILE_NAME,
            cnc::FILE_NAME
        );
        Err(io::Error::new(io::ErrorKind::NotFound, text))
    }

    /// The errors that the consensus module, the services, the archive and the driver have
    /// recorded, each with the name of the component that recorded it. Leaves out a driver whose
    /// directory cannot be opened, because drivers may remove their directory when they end.
    ///
    /// # Errors
    /// A mark file cannot be read.
    pub fn errors(&self) -> io::Result<Vec<(String, ErrorRecord)>> {
        let (mut paths, mut module_name) = (Vec::new(), "consensus module");
        if let Some(cluster) = self.cluster_directory.as_deref().filter(|path| path.is_dir()) {
            let mark = MarkFile::of_cluster(cluster).unwrap_or_default();
            module_name = if mark.is_backup { "backup" } else { module_name };
            paths = cluster_mark_files(cluster, &mark.services_directory)?;
        }
        let archive = self.archive_directory.as_deref().map(MarkFile::of_archive);
        paths.extend(archive.and_then(Result::ok).map(|mark| mark.path));
        let mut errors = Vec::new();
        for path in paths {
            let part = part_name(&path, module_name);
            errors.extend(errors_in_mark_file(&path)?.into_iter().map(|it| (part.clone(), it)));
        }
        if let Ok(driver) = DriverDirectory::open(&self.aeron_directory) {
            errors.extend(driver.errors().map(|error| ("driver".to_string(), error)));
        }
        Ok(errors)
    }

    /// The driver's loss report: one record for each stream and source that has lost data.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn losses(&self) -> io::Result<Vec<LossRecord>> {
        let path = self.aeron_directory.join(loss_report::FILE_NAME);
        // Does not map the file: on a full tmpfs, reading a hole of a mapped file raises SIGBUS.
        let bytes = os::read_only::read(&path, LOSS_REPORT_LENGTH_MAX).map_err(with_path(&path))?;
        let records = loss_report::entries(&bytes).map(|entry| LossRecord {
            count: entry.observations,
            bytes_lost: entry.total_bytes_lost,
            first_loss_ms: entry.first_observation_ms,
            last_loss_ms: entry.last_observation_ms,
            session_id: entry.session_id,
            stream_id: entry.stream_id,
            channel: entry.channel.to_string(),
            source: entry.source.to_string(),
        });
        Ok(records.collect())
    }
}

/// The first of these directories that has the mark file, or a link to it.
fn first_with_mark(directories: [PathBuf; 2], name: &str) -> io::Result<Option<PathBuf>> {
    for directory in directories {
        let mark = directory.join(name);
        if exists(&mark)? || exists(&mark.with_extension("lnk"))? {
            return Ok(Some(directory));
        }
    }
    Ok(None)
}

/// The name of the component that owns a mark file. `module_name` owns `cluster-mark.dat`.
fn part_name(mark_file: &Path, module_name: &str) -> String {
    let stem = mark_file.file_stem().unwrap_or_default().to_string_lossy();
    match stem.strip_prefix("cluster-mark-service-") {
        Some(service_id) => format!("service {service_id}"),
        None if stem == "archive-mark" => "archive".to_string(),
        None => module_name.to_string(),
    }
}
