//! Finds and deletes the recordings that remain after a member has joined the cluster from a
//! snapshot, or has tried to. A failed attempt leaves incomplete copies. A successful join leaves
//! the member's old log and old snapshots, which the copied snapshot has replaced.

use archive_client::{ArchiveClient, Deletion, Recording, Request, RequestError};
use runtime::Now;

use crate::files::join_journal::{Journal, Signature};
use crate::log::archive::environment::EVENT_TIMEOUT;
use crate::log::seed;
use crate::options::config::Settings;

/// Number of descriptions that one request asks for.
const PAGE_LENGTH: usize = 100;

/// The ids of the recordings in `all` that are to be deleted. `ids_in_use` are the ids in
/// recording.log, which are never deleted. Recordings that do not belong to a join stay, because
/// other programs may use the archive.
pub(crate) fn leftovers(
    journal: &Journal,
    all: &[Recording],
    ids_in_use: &[i64],
    settings: &Settings,
) -> Vec<i64> {
    let belongs_to_join = |recording: &&Recording| {
        journal.replaced.contains(&recording.id)
            || journal.copies.contains(&Signature::of(recording))
            || seed::is_seeded(recording, settings.cluster_id)
    };
    let ids = all.iter().filter(belongs_to_join).map(|recording| recording.id);
    ids.filter(|id| !ids_in_use.contains(id)).collect()
}

/// Lists all recordings of an archive.
pub(crate) struct Listing {
    request: Request<Vec<Recording>>,
    recordings: Vec<Recording>,
}

impl Listing {
    pub(crate) fn begin(archive: &mut ArchiveClient) -> Self {
        Self { request: archive.list_recordings(0, PAGE_LENGTH), recordings: Vec::new() }
    }

    /// Returns the recordings once the archive has described all of them.
    pub(crate) fn poll(
        &mut self,
        archive: &mut ArchiveClient,
    ) -> Result<Option<Vec<Recording>>, RequestError> {
        let Some(page) = archive.take(self.request).transpose()? else { return Ok(None) };
        let next_id = page.last().filter(|_| page.len() == PAGE_LENGTH).map(|last| last.id + 1);
        self.recordings.extend(page);
        let Some(next_id) = next_id else { return Ok(Some(std::mem::take(&mut self.recordings))) };
        self.request = archive.list_recordings(next_id, PAGE_LENGTH);
        Ok(None)
    }
}

/// Deletes several recordings, one after the other.
pub(crate) struct Deletions {
    waiting: Vec<i64>,
    current: Option<Deletion>,
}

impl Deletions {
    pub(crate) const fn new(ids: Vec<i64>) -> Self {
        Self { waiting: ids, current: None }
    }

    /// Returns true once the archive has accepted all deletions.
    pub(crate) fn poll(
        &mut self,
        archive: &mut ArchiveClient,
        now: Now,
    ) -> Result<bool, RequestError> {
        if let Some(deletion) = &mut self.current
            && !deletion.poll(archive, now)?
        {
            return Ok(false);
        }
        let next = self.waiting.pop();
        self.current = next.map(|id| Deletion::begin(archive, id, EVENT_TIMEOUT, now));
        Ok(self.current.is_none())
    }
}
