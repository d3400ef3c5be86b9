//! Builds the tables on disk of the next version between the events of the version in force
//! (docs/internals/disk-tables.md).
//!
//! ```text
//! rehearsal --> slices, until all rows are covered --> rehearsal with a result --> switch
//! ```
//!
//! None of this is state. A member that has prepared nothing does the same work in the switch.

use std::panic::{AssertUnwindSafe, catch_unwind};

use cluster_service::disk::{DiskMap, Store};
use runtime::tables::Batch;
use runtime::{Nanos, Work};
use wire::cluster::rules::{DEFAULTS_FORMAT, PREPARED};

use super::Runner;
use super::conversion::Builds;
use super::migration::is_same_type;
use crate::service::versions::path_in;
use crate::state::disk::build::{Build, no_room};

/// A slice reads this share of the room for buffers, and commands wait for that.
const SLICE_SHARE: usize = 2048;
/// A rehearsal converts a table at once that has at most this share of that room.
const SMALL_SHARE: usize = 64;
/// However busy the disk is, the builds cover at least the first multiple of the rows that commands
/// change, and so overtake any rate of new rows. They cover up to the second one, as far as that
/// adds at most so many slices to the wait of the next command.
const CHANGE_MULTIPLES: [usize; 2] = [2, 8];
const EXTRA_SLICES: usize = 64;
const BUSY_PAUSE: Nanos = Nanos::from_millis(1);

pub(super) struct Preparation {
    /// The position of the rehearsal that has begun it.
    position: i64,
    pub(super) builds: Builds,
    /// Set if the disk of a member has no room for it.
    pub(super) refusal: Option<String>,
    /// What the next slice has to cover for the changes since the last one.
    owed_bytes: usize,
}

impl Runner {
    /// Begins to prepare the next version, unless that is under way or not worth it. Returns
    /// whether a rehearsal can have its result now.
    pub(super) fn prepare(&mut self, position: i64, next: usize) -> bool {
        let store = self.disk.store.as_ref().filter(|it| it.names_files());
        let Some(store) = store.filter(|_| self.head.format >= DEFAULTS_FORMAT) else {
            return true;
        };
        let version = &self.versions[next];
        if self.preparation.is_none() && version.migration.function.is_none() {
            let (mut new, mut builds) = ((version.new)(), Builds::default());
            for (name, source) in self.service.fields() {
                let target = new.field_mut(name).filter(|it| !is_same_type(source, *it));
                let both = source.as_disk_table().zip(target.and_then(|it| it.as_disk_table()));
                let Some((old, new)) = both else { continue };
                if old.maps()[0].size().1 > (store.buffer_bytes / SMALL_SHARE) as u64 {
                    let dropped =
                        version.migration.dropped.iter().filter_map(|it| path_in(name, it));
                    builds.push((
                        name,
                        Build::new(new.shape(), dropped.collect(), old.maps()),
                        None,
                    ));
                }
            }
            let preparation = Preparation { position, builds, refusal: None, owed_bytes: 0 };
            self.preparation = Some(preparation).filter(|it| !it.builds.is_empty());
        }
        self.advance_builds(0);
        self.progress() % PREPARED == 0
    }

    /// See `ReleaseReport::preparation`.
    pub(super) fn progress(&self) -> i32 {
        let Some(Preparation { builds, refusal, .. }) = &self.preparation else { return 0 };
        let has_failed = refusal.is_some() || builds.iter().any(|it| it.2.is_some());
        if has_failed || builds.iter().all(|it| it.1.is_complete()) {
            return PREPARED;
        }
        let fields = self.service.fields().into_iter();
        let own = fields.filter(|(name, _)| builds.iter().any(|it| it.0 == *name));
        let rows: u64 = own.filter_map(|it| Some(it.1.as_disk_table()?.maps()[0].size().0)).sum();
        let covered: u64 = builds.iter().map(|it| it.1.covered_rows()).sum();
        (1000 * covered / rows.max(1)).clamp(1, 1000) as i32
    }

    /// One slice.
    #[cold]
    pub(super) fn continue_preparation(&mut self, now: Nanos) -> Work {
        let (Some(store), Some(preparation)) = (&self.disk.store, &mut self.preparation) else {
            return Work::NONE;
        };
        let (slice, position) = (slice_bytes(store), preparation.position);
        let is_busy = store.is_busy() && preparation.owed_bytes < slice;
        let bytes =
            if is_busy { 0 } else { std::mem::take(&mut preparation.owed_bytes).max(slice) };
        self.set_running(Some(position));
        let has_advanced = self.advance_builds(bytes);
        self.set_running(None);
        let work = Work::done(has_advanced.into());
        if is_busy { work.due(now + BUSY_PAUSE) } else { work }
    }

    /// Lets each build follow the changed rows, and one cover about `bytes` of further rows.
    /// Returns whether one has.
    pub(super) fn advance_builds(&mut self, mut bytes: usize) -> bool {
        let Self { preparation, service, disk, run, head, .. } = self;
        let (Some(preparation), Some(store)) = (preparation, &disk.store) else { return false };
        let (mut has_advanced, mut missing_bytes) = (false, 0);
        for (id, (name, build, failure)) in preparation.builds.iter_mut().enumerate() {
            let Some(table) = service.field_mut(name).and_then(|it| it.as_disk_table_mut()) else {
                continue;
            };
            let is_alive = failure.is_none() && preparation.refusal.is_none();
            let watch = table.rows_mut().watch(is_alive.then_some(id)).filter(|it| it.id == id);
            let earlier = watch.map(|it| it.earlier);
            if !is_alive {
                continue;
            } else if earlier.as_ref().is_none_or(|it| !it.is_empty()) {
                run.end();
            }
            // A command has replaced the whole table.
            let earlier = earlier.unwrap_or_else(|| {
                store.retire(build.restart());
                Batch::new(false)
            });
            preparation.owed_bytes += owed_bytes(store, &table.maps()[0], &earlier);
            let own = if build.is_complete() { 0 } else { std::mem::take(&mut bytes) };
            has_advanced |= own > 0;
            let advance = || build.advance(table.maps(), &earlier, own).err();
            // Only a failed read unwinds, and the container sees that damage.
            *failure = catch_unwind(AssertUnwindSafe(advance)).unwrap_or_default();
            missing_bytes += build.missing_bytes(table.maps()[0].size().0);
        }
        flush(store, &mut preparation.builds);
        // Compactions need as much again.
        if head.room.disk_left().is_some_and(|it| 2 * missing_bytes > it) {
            preparation.refusal = Some(no_room("disk"));
        }
        has_advanced
    }

    /// Frees what it has built, unless a switch has taken that over.
    pub(super) fn end_preparation(&mut self) {
        if let Some(preparation) = self.preparation.take() {
            self.service.for_each_disk_map(&mut |map| drop(map.watch(None)));
            self.disk.store.iter().for_each(|it| it.note_prepared(0));
            self.disk.retire(preparation);
        }
    }
}

const fn slice_bytes(store: &Store) -> usize {
    store.buffer_bytes / SLICE_SHARE + 1
}

/// A new row has no earlier value, so all count with the mean length.
fn owed_bytes(store: &Store, table: &DiskMap, earlier: &Batch) -> usize {
    let (rows, bytes) = table.size();
    let changed = earlier.arrivals().len() * bytes.div_ceil(rows.max(1)) as usize;
    let [least, most] = CHANGE_MULTIPLES.map(|it| it * changed);
    most.min(least + EXTRA_SLICES * slice_bytes(store))
}

/// The new maps of all tables together may take half of the room for buffers once more.
fn flush(store: &Store, builds: &mut Builds) {
    let buffered = |builds: &Builds| builds.iter().map(|it| it.1.buffered()).sum::<usize>();
    builds.iter_mut().flat_map(|it| it.1.maps_mut()).for_each(|it| it.settle(store, None));
    if buffered(builds) > store.buffer_bytes / 2 {
        let maps = builds.iter_mut().flat_map(|it| it.1.maps_mut());
        maps.max_by_key(|it| it.buffered()).into_iter().for_each(|it| store.seal(it));
    }
    store.note_prepared(buffered(builds));
}
