//! Checks the files of the tables on disk that snapshots name.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use archive::catalog::Recording;
use archive::writer::Store;
use consensus::SnapshotEntry;
use runtime::snapshot_files::check_table_file;
use wire::cluster::files::{TableFile, tables_folder};

use super::feed::read_list;

/// Files, each with the id of its service.
pub type TableFiles = BTreeSet<(i32, TableFile)>;

/// Reads each file once, however many snapshots name it.
pub struct TableCheck {
    cluster: PathBuf,
    results: BTreeMap<(i32, TableFile), Result<(), String>>,
}

impl TableCheck {
    /// A check of the files in this cluster directory.
    #[must_use]
    pub fn new(cluster: &Path) -> Self {
        Self { cluster: cluster.to_path_buf(), results: BTreeMap::new() }
    }

    /// The other files are read again when a snapshot names them.
    pub fn forget_all_but(&mut self, intact: &TableFiles) {
        self.results.retain(|file, _| intact.contains(file));
    }

    /// The error names a file that is missing or damaged.
    pub(crate) fn run(&mut self, store: &Store, files: &TableFiles) -> Result<(), String> {
        files.iter().try_for_each(|&(service_id, file)| {
            let folder = self.cluster.join(tables_folder(service_id));
            let named = |error| format!("{}: {error}", folder.join(file.name()).display());
            let check = || check_table_file(&*store.files, &folder, file).map_err(named);
            self.results.entry((service_id, file)).or_insert_with(check).clone()
        })
    }
}

/// The files that these parts of snapshots name.
pub fn named<'a>(
    store: &Store,
    parts: impl Iterator<Item = (&'a SnapshotEntry, &'a Recording)>,
) -> TableFiles {
    let files_of = |(part, recording): (&'a SnapshotEntry, _)| {
        let list = read_list(store, recording).unwrap_or_default();
        list.tables.into_iter().map(|file| (part.service_id, file))
    };
    parts.filter(|(part, _)| part.service_id >= 0).flat_map(files_of).collect()
}
