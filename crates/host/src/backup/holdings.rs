//! [`Holdings`]: the log and the snapshots in the directories of a member or a copy.

use std::io;
use std::sync::Arc;

use archive::catalog::Recording;
use archive::tools::ReadError;
use archive::writer::Store;
use consensus::{RecordingId, SnapshotEntry, TermRecord};
use runtime::files::Files;

use super::{CopyError, Directories, find_log, io_error, read_catalog, read_recording_log, store};

/// The recordings of a member or a copy.
#[derive(Clone)]
#[allow(missing_docs)]
pub struct Holdings {
    pub store: Store,
    pub log: Recording,
    pub terms: Vec<TermRecord>,
    pub snapshots: Vec<SnapshotEntry>,
    pub recordings: Vec<Recording>,
}

impl Holdings {
    /// Reads `recording.log` and the catalog.
    pub fn read(files: &Arc<dyn Files>, place: &Directories) -> Result<Self, CopyError> {
        let recording_log = read_recording_log(files, &place.cluster)?;
        let recordings = read_catalog(&**files, &place.archive)?;
        let log = find_log(&recording_log, &recordings, place)?;
        let (terms, snapshots) = (recording_log.terms(), recording_log.snapshots());
        Ok(Self { store: store(files, &place.archive), log, terms, snapshots, recordings })
    }

    /// The same, with only the snapshots in these recordings.
    pub fn with_snapshots(&self, ids: &[RecordingId]) -> Self {
        let mut own = self.clone();
        own.snapshots.retain(|entry| ids.contains(&entry.recording_id));
        own
    }

    /// `None` if the catalog has no valid recording with this id.
    pub fn recording(&self, id: RecordingId) -> Option<&Recording> {
        self.recordings.iter().find(|recording| recording.id == id.0)
    }

    /// Adds the directory of the archive to an error.
    pub fn unreadable(&self) -> impl FnOnce(ReadError) -> CopyError {
        |error| io_error(&self.store.directory)(io::Error::other(error))
    }
}
