//! Reads from the copied snapshots which files they name.

use std::collections::BTreeMap;

use archive_client::{ArchiveClient, ReplayParameters};
use client::{FragmentAssembler, Handle};
use consensus::RecordingId;
use runtime::{Nanos, Now};
use wire::cluster::files::FileList;

use super::replay::LocalReplay;
use crate::log::archive::environment::Cleanup;

/// Pause after a recording could not be read.
const RETRY_INTERVAL: Nanos = Nanos::from_secs(1);

/// The lists of the recordings that the caller wants.
#[derive(Default)]
pub(super) struct FileLists {
    lists: BTreeMap<RecordingId, FileList>,
    reading: Option<Box<Reading>>,
    retry_at: Option<Nanos>,
}

struct Reading {
    id: RecordingId,
    replay: LocalReplay,
    assembler: FragmentAssembler,
    list: FileList,
}

impl FileLists {
    /// `None` until the recording was read.
    pub(super) fn get(&self, id: RecordingId) -> Option<&FileList> {
        self.lists.get(&id)
    }

    /// Reads on, and forgets the lists that are not `wanted`. Returns the number of fragments.
    pub(super) fn poll(
        &mut self,
        mut wanted: impl Iterator<Item = RecordingId> + Clone,
        (archive, handle): (&mut ArchiveClient, &Handle),
        cleanup: &mut Cleanup,
        now: Now,
    ) -> usize {
        self.lists.retain(|id, _| wanted.clone().any(|it| it == *id));
        let Some(reading) = &mut self.reading else {
            let next = wanted.find(|id| !self.lists.contains_key(id));
            self.reading = next.filter(|_| self.retry_at <= Some(now.mono)).map(|id| {
                let replay = LocalReplay::begin(archive, id, &ReplayParameters::default(), now);
                let (assembler, list) = (FragmentAssembler::new(), FileList::default());
                Box::new(Reading { id, replay, assembler, list })
            });
            return 0;
        };
        let (Reading { replay, assembler, list, .. }, mut is_whole) = (&mut **reading, false);
        let read = replay.poll((archive, handle), now, |fragment| {
            assembler.on_fragment(fragment, |it| is_whole = is_whole || !list.read(it.payload()));
        });
        let is_over = is_whole || read.is_err() || replay.has_ended();
        if let Some(reading) = self.reading.take_if(|_| is_over) {
            reading.replay.stop(archive, cleanup);
            match is_whole {
                true => drop(self.lists.insert(reading.id, reading.list)),
                // If the recording is damaged, the archive reports that.
                false => self.retry_at = Some(now.mono + RETRY_INTERVAL),
            }
        }
        read.unwrap_or(0)
    }
}
