//! [`Pin`]: keeps the files that a snapshot names.

use std::sync::Arc;

use runtime::snapshot_files::Shelf;
use runtime::tables::Version;
use wire::cluster::files::TableFile;
use wire::position::Position;

use super::DiskMap;
use super::flush::Flush;

/// The versions of all maps at the position of a snapshot.
pub(crate) struct Pin {
    pub(crate) position: Position,
    pub(crate) flushes: Vec<Arc<Flush>>,
}

impl Pin {
    pub(crate) fn add(&mut self, map: &DiskMap) {
        let Some(flush) = map.newest() else { return };
        if map.buffer.is_empty() {
            flush.set_pin(self.position, (map.hash(), map.has_filters));
        }
        self.flushes.push(Arc::clone(flush));
    }

    pub(crate) fn versions(&self) -> impl Iterator<Item = &Arc<dyn Version>> {
        self.flushes.iter().filter_map(|it| it.version())
    }

    pub(crate) fn is_written(&self) -> bool {
        self.versions().count() == self.flushes.len()
    }

    pub(crate) fn files(&self) -> Vec<TableFile> {
        self.versions().flat_map(|it| it.manifest().files.iter().copied()).collect()
    }

    pub(crate) fn is_on(&self, shelf: &Shelf) -> bool {
        self.is_written() && self.files().iter().all(|it| shelf.has(it))
    }
}
