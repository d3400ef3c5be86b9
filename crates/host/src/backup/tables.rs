//! Checks the files of the tables on disk that snapshots name, and puts them into a member.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use archive::catalog::Recording;
use archive::writer::Store;
use consensus::SnapshotEntry;
use os::files::OsFiles;
use runtime::snapshot_files::{check_table_file, copy_table_file};
use wire::cluster::files::{TableFile, tables_folder};

use super::feed::read_list;
use super::stopped::Holdings;
use super::{CopyError, Directories, Repaired, io_error};

/// Files, each with the id of its service.
pub(super) type TableFiles = BTreeSet<(i32, TableFile)>;

/// Reads each file once, however many snapshots name it.
pub(super) struct TableCheck {
    cluster: PathBuf,
    results: BTreeMap<(i32, TableFile), Result<(), String>>,
}

impl TableCheck {
    pub(super) fn new(cluster: &Path) -> Self {
        Self { cluster: cluster.to_path_buf(), results: BTreeMap::new() }
    }

    /// The other files are read again when a snapshot names them.
    #[cfg(feature = "upload")]
    pub(super) fn forget_all_but(&mut self, intact: &TableFiles) {
        self.results.retain(|file, _| intact.contains(file));
    }

    /// The error names a file that is missing or damaged.
    pub(super) fn run(&mut self, store: &Store, files: &TableFiles) -> Result<(), String> {
        files.iter().try_for_each(|&(service_id, file)| {
            let folder = self.cluster.join(tables_folder(service_id));
            let named = |error| format!("{}: {error}", folder.join(file.name()).display());
            let check = || check_table_file(&*store.files, &folder, file).map_err(named);
            self.results.entry((service_id, file)).or_insert_with(check).clone()
        })
    }
}

/// The files that these parts of snapshots name.
pub(super) fn named<'a>(
    store: &Store,
    parts: impl Iterator<Item = (&'a SnapshotEntry, &'a Recording)>,
) -> TableFiles {
    let files_of = |(part, recording): (&'a SnapshotEntry, _)| {
        let list = read_list(store, recording).unwrap_or_default();
        list.tables.into_iter().map(|file| (part.service_id, file))
    };
    parts.filter(|(part, _)| part.service_id >= 0).flat_map(files_of).collect()
}

/// Returns false if the copy does not have the file intact.
pub(super) fn put_back(
    (copy, member): (&Directories, &Directories),
    (service_id, file): (i32, TableFile),
) -> Result<bool, CopyError> {
    let [from, to] = [copy, member].map(|it| it.cluster.join(tables_folder(service_id)));
    copy_table_file(&OsFiles, (&from, &to), file).map_err(io_error(&to))
}

/// Puts back the files that the snapshots of a member name, and that it lacks.
pub(super) fn repair(
    own: &Holdings,
    (copy, member): (&Directories, &Directories),
    result: &mut Repaired,
) -> Result<(), CopyError> {
    let parts = own.snapshots.iter().filter_map(|it| Some((it, own.recording(it.recording_id)?)));
    for (service_id, file) in named(&own.store, parts) {
        let folder = tables_folder(service_id);
        if check_table_file(&OsFiles, &member.cluster.join(&folder), file).is_err() {
            let is_back = put_back((copy, member), (service_id, file))?;
            let texts = if is_back { &mut result.repaired } else { &mut result.missing };
            texts.push(format!("{folder}/{}", file.name()));
        }
    }
    Ok(())
}
