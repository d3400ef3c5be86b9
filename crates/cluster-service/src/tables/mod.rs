//! Keeps the files of a typed service's tables on disk (docs/internals/disk-tables.md). It
//! outlives a restart of the service.
//!
//! ```text
//! service --sealed buffers--> flusher --versions at a snapshot--> shelf <--> other members
//!                                     module --kept snapshots--> lists --^
//! ```

mod adoption;
mod brake;
mod flusher;
mod lists;
mod snapshots;
mod upkeep;

use std::io;

use runtime::background::Background;
use runtime::snapshot_files::Shelf;
use runtime::tables::{Folders, Manifest, damaged};
use runtime::{Nanos, Now, Ports, Work};
use wire::cluster::feed::{FeedSources, encoded};
use wire::cluster::files::{
    FileKind, KeptSnapshots, RECORDING_IDS_MAX, TableReport, tables_folder,
};
use wire::counters::table::service as rows;
use wire::message::Message as _;

use crate::config::Config;
use crate::disk::records::encode_manifest;
use crate::host::Host;
use crate::link::cycle::Cycle;
use crate::link::piece_stream::PieceStream;
use crate::link::sources::Sources;
use adoption::Adoption;
use flusher::Flusher;
use snapshots::Snapshots;
use upkeep::Upkeep;

const REVIEW_INTERVAL: Nanos = Nanos::from_secs(1);
/// A change is reviewed after this time, together with those that follow it.
const REVIEW_DELAY: Nanos = Nanos::from_millis(5);
/// How often the module is asked for the members, while files are lacking.
const SOURCES_INTERVAL: Nanos = Nanos::from_secs(1);
/// So many files are copied at the same time, from all other members.
const LANES: usize = 4;

pub(crate) struct Tables {
    pub(crate) folders: Folders,
    pub(crate) shelf: Shelf,
    flusher: Flusher,
    upkeep: Upkeep,
    /// For its measures, which must not wait for a flush.
    measurer: Box<dyn Background>,
    /// Most services never have a file, and need no thread that lists their folder.
    uses_shelf: bool,
    run: Run,
}

/// What belongs to one start of the service.
struct Run {
    snapshots: Snapshots,
    adoption: Adoption,
    /// While files are lacking: a channel with any port of this machine.
    copying: Option<(String, [PieceStream; LANES])>,
    next_question: Nanos,
    next_review: Nanos,
    /// The last [`TableReport`] that was sent.
    reported: Vec<u8>,
}

impl Run {
    fn new(config: &Config) -> Self {
        let (snapshots, due) = (Snapshots::new(config), Nanos(i64::MIN));
        Self {
            snapshots,
            adoption: Adoption::default(),
            copying: None,
            next_question: due,
            next_review: due,
            reported: Vec::new(),
        }
    }
}

impl Tables {
    /// Blocks, to delete what the trees of an earlier process have left.
    pub(crate) fn new(config: &Config, ports: &Ports, now: Now) -> Self {
        let shelf = config.directory.join(tables_folder(config.service_id));
        let folders = Folders { scratch: shelf.join("open"), shelf };
        let uses_shelf = !matches!(ports.files.entry(&folders.shelf), Ok(None));
        if uses_shelf {
            let _only_takes_room = ports.files.remove_tree(&folders.scratch);
        }
        let shelf = Shelf::new(ports, folders.shelf.clone(), LANES, now);
        let upkeep = Upkeep::new(&ports.files, config.directory.clone(), now.mono);
        let (flusher, measurer, run) =
            (Flusher::new(ports, config.cores), ports.background(), Run::new(config));
        Self { folders, shelf, flusher, upkeep, measurer, uses_shelf, run }
    }

    /// Called when the service starts again. Its module may then have other snapshots.
    pub(crate) fn reset(&mut self, config: &Config) {
        self.run = Run::new(config);
        self.shelf.want(Vec::new(), Vec::new(), None);
    }

    /// Until when the service has to wait for the disk.
    #[inline]
    pub(crate) fn pause_end(&self, now: Nanos) -> Option<Nanos> {
        self.flusher.brake.pause_end(now)
    }

    pub(crate) const fn allows_background_snapshot(&self) -> bool {
        self.run.snapshots.kept.allows_background
    }

    /// Whether the files are there that `host` has found named in this recording.
    pub(crate) fn prepare_start(&mut self, recording_id: i64, host: &Host) -> bool {
        let Run { snapshots, next_review, .. } = &mut self.run;
        if snapshots.loading.replace(recording_id) != Some(recording_id) {
            snapshots.lists.known.insert(recording_id, host.files.tables.clone());
            *next_review = Nanos(i64::MIN);
        }
        snapshots.is_whole(recording_id, &self.shelf)
    }

    /// Whether no member gives one of those files.
    pub(crate) fn is_start_hopeless(&self) -> bool {
        self.run.snapshots.is_start_hopeless(&self.shelf)
    }

    /// Whether all files are durable, and the host has their list for a snapshot.
    pub(crate) fn prepare_snapshot(&mut self, host: &mut Host) -> Result<bool, String> {
        let pin = self.run.snapshots.own.get_or_insert_with(|| {
            self.run.next_review = Nanos(i64::MIN);
            host.pin()
        });
        if pin.is_on(&self.shelf) {
            host.files.tables = pin.files();
            let versions = pin.flushes.iter().filter_map(|flush| {
                let (_, content) = flush.pin().filter(|it| it.0 == pin.position)?;
                Some((content, encode_manifest(flush.version()?.manifest())))
            });
            host.versions = versions.collect();
            // The shelf may not know yet that it has to keep them.
            self.run.next_review = Nanos(i64::MIN);
            return Ok(true);
        }
        self.failure().map_or(Ok(false), |it| Err(format!("cannot write the tables on disk: {it}")))
    }

    /// `recording_id` is `None` if the snapshot has failed.
    pub(crate) fn end_snapshot(&mut self, recording_id: Option<i64>) {
        self.run.adoption.release();
        if let Some((pin, id)) = self.run.snapshots.own.take().zip(recording_id) {
            self.run.snapshots.on_recorded(id, pin.files());
        }
    }

    fn failure(&self) -> Option<&io::Error> {
        self.flusher.failure.as_ref().or_else(|| self.shelf.failure())
    }

    /// One pass. The review comes first, so that the shelf deletes by the newest facts.
    pub(crate) fn poll(&mut self, cycle: &mut Cycle<'_>, now: Now) -> Work {
        let has_new_pin = std::mem::take(&mut cycle.host.has_new_pin);
        if let Some(pin) = cycle.host.pins.first().filter(|_| has_new_pin) {
            self.run.adoption.on_request(pin.position, &self.shelf);
            self.upkeep.requests_since_change += 1;
            self.upkeep.hurry();
        }
        if self.receive_kept(cycle) || now.mono >= self.run.next_review {
            self.review(cycle, now.mono);
        }
        let flushed =
            self.flusher.poll((cycle.host, &self.run.adoption), cycle.pending_errors, now.mono);
        if flushed.done > 0 {
            self.upkeep.requests_since_change = 0;
            self.upkeep.hurry();
        }
        let mut work = flushed.and(self.run.snapshots.lists.poll(cycle.handle, now));
        if self.uses_shelf {
            work = work.and(self.shelf.poll(now.mono, cycle.pending_errors));
        }
        if self.shelf.take_damaged_version() {
            let error = damaged("a file is damaged");
            cycle.host.store.iter().for_each(|it| it.note_damage(&error, &Manifest::default()));
        }
        if has_new_pin || work.done > 0 || self.run.adoption.is_busy() {
            self.run.next_review = self.run.next_review.min(now.mono + REVIEW_DELAY);
        }
        let kept = (&self.shelf, self.run.snapshots.kept.count());
        let work = work.and(self.upkeep.poll(cycle, kept, &mut *self.measurer, now.mono));
        work.and(self.copy(cycle, now.mono)).due(self.run.next_review)
    }

    fn receive_kept(&mut self, cycle: &mut Cycle<'_>) -> bool {
        let mut is_changed = false;
        for bytes in std::mem::take(&mut cycle.link.kept_snapshots) {
            let message = KeptSnapshots::decode(&bytes).ok();
            if let Some(it) = message.filter(|it| it.client_id == cycle.handle.client_id().0) {
                self.run.snapshots.on_kept(&it);
                is_changed = true;
            }
        }
        is_changed
    }

    fn review(&mut self, cycle: &mut Cycle<'_>, now: Nanos) {
        let snapshots = &mut self.run.snapshots;
        snapshots.loading.take_if(|_| cycle.host.is_running() && snapshots.kept.is_known());
        self.uses_shelf |= snapshots.instruct(&mut self.shelf, cycle.host, now);
        snapshots.lists.offer.take().into_iter().for_each(|it| self.run.adoption.on_offer(it));
        // A snapshot under way lists the present files, so its maps have to go on naming these.
        if snapshots.own.is_none() {
            self.run.adoption.poll(cycle.host, &self.shelf, self.flusher.queue());
        }
        let mut file_bytes = 0;
        cycle.host.for_each_disk_map(&mut |map| {
            let files = map.written().into_iter().flat_map(|it| &it.manifest().files);
            file_bytes += files.map(|it| it.length).sum::<u64>();
        });
        let is_full = |it: &io::Error| it.kind() == io::ErrorKind::StorageFull;
        for (row, value) in [
            (rows::DISK_BYTES, file_bytes),
            (rows::SHELF_BYTES, self.shelf.files().map(|it| it.length).sum()),
            (rows::DISK_BACKLOG, self.flusher.backlog as u64),
            (rows::LACKING_FILES, self.shelf.lacking_count() as u64),
            (rows::LACKING_BYTES, self.shelf.lacking_bytes()),
            (rows::COPIED_FILES, self.shelf.copied_count()),
            (rows::TABLE_WRITE_FAILURE, self.failure().map_or(0, |it| 2 - u64::from(is_full(it)))),
        ] {
            cycle.host.gauges.change_counter(row, |_| value.cast_signed());
        }
        self.run.next_review =
            now + if self.report(cycle) { REVIEW_INTERVAL } else { REVIEW_DELAY };
    }

    /// Returns whether the module knows the present state.
    fn report(&mut self, cycle: &mut Cycle<'_>) -> bool {
        let snapshots = &self.run.snapshots;
        let lost: Vec<_> = snapshots.lost(&self.shelf).take(RECORDING_IDS_MAX).collect();
        let report = encoded(&TableReport {
            client_id: cycle.handle.client_id().0,
            whole_recording_id: snapshots.whole_candidate(&self.shelf).unwrap_or(-1),
            service_id: cycle.config.service_id,
            has_failure: self.failure().is_some(),
            has_files: self.uses_shelf,
            lost: &lost.iter().flat_map(|(id, _)| id.to_le_bytes()).collect::<Vec<_>>(),
        });
        if report == self.run.reported {
            return true;
        } else if !cycle.link.try_send(&report, cycle.host.event.position) {
            return false;
        }
        cycle.pending_errors.extend(lost.iter().find_map(|(_, file)| *file).map(|file| {
            format!(
                "a snapshot needs {}, which is missing or damaged, and no member gives it \
                 (docs/operating/repair.md)",
                self.folders.shelf.join(file.name()).display()
            )
        }));
        self.run.reported = report;
        true
    }

    fn copy(&mut self, cycle: &mut Cycle<'_>, now: Nanos) -> Work {
        let Run { copying, next_question, .. } = &mut self.run;
        if self.shelf.lacking_count() == 0 {
            (*copying, *next_question) = (None, now);
            return Work::NONE;
        }
        if now >= *next_question {
            let question = FeedSources { stream_id: 0, own_endpoint: &[], endpoints: &[] };
            cycle.link.try_send(&encoded(&question), cycle.host.event.position);
            *next_question = now + SOURCES_INTERVAL;
        }
        if let Some(Ok(answer)) = cycle.link.sources.take().as_deref().map(FeedSources::decode) {
            let Sources { own_channel, endpoints, .. } = Sources::new(&answer);
            self.shelf.set_sources(&endpoints.iter().map(|(id, _)| *id).collect::<Vec<_>>());
            let stream = |lane| PieceStream::new(FileKind::Table, lane as i32);
            copying.get_or_insert_with(|| (own_channel, std::array::from_fn(stream)));
        }
        let Some((channel, streams)) = copying else { return Work::NONE.due(now + REVIEW_DELAY) };
        let mut done = 0;
        for (lane, stream) in streams.iter_mut().enumerate() {
            let request = self.shelf.take_request(lane);
            request.into_iter().for_each(|it| stream.ask(it, channel, cycle.handle));
            done += usize::from(stream.send(cycle));
            done += stream.receive(|piece| self.shelf.on_piece(piece, now));
        }
        Work::done(done)
    }
}
