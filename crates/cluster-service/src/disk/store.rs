//! [`Store`]: what the maps of one service share. It turns their buffers into work for the disk.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::{Arc, Mutex, OnceLock, Weak};

use runtime::files::Files;
use runtime::tables::{Batch, Folders, Manifest, Version};

use super::flush::{Damage, Flush, Input, Trees, lock};
use super::{DiskMap, Visit, meter};

/// Rising keys are never merged, so they gain nothing from large flushes. Their buffer is sealed at
/// this share of the room, which leaves the rest to the others.
const RISING_SHARE: usize = 8;
const RISING_BYTES_MIN: usize = 1 << 20;
/// Below this share of the room, a buffer is not worth a file of its own.
const SMALL_SHARE: usize = 16;
/// A step of compaction seals a buffer that hides this share of its map's rows.
const HIDDEN_SHARE: u64 = 8;

thread_local! {
    /// See [`Store::while_spilling`].
    static SPILLING: RefCell<Option<Spilling>> = const { RefCell::new(None) };
}

struct Spilling {
    store: Store,
    /// In a rehearsal: the value of the [`meter`] at which the disk of a member would be full.
    limit: Option<u64>,
}

/// A handle that the service and its container both have.
#[derive(Clone)]
pub struct Store {
    trees: Arc<Trees>,
    /// `None` in a tool, which flushes on its own thread.
    queue: Option<Arc<Mutex<Queue>>>,
    /// The room for all buffers together.
    pub buffer_bytes: usize,
}

#[derive(Default)]
struct Queue {
    /// The oldest first, each with the memory of its batch.
    flushes: VecDeque<(Weak<Flush>, usize)>,
    /// What would take the service too long to free.
    retired: Vec<Box<dyn Send>>,
    /// See [`Store::note_prepared`].
    prepared_bytes: usize,
}

impl Store {
    /// A store for a tool. `None` if there is no engine for these files.
    pub fn new(
        files: &Arc<dyn Files>,
        folders: Folders,
        [buffer, cache]: [usize; 2],
    ) -> Option<Self> {
        let engine = files.table_engine(folders, cache as u64)?;
        let trees = Arc::new(Trees { engine, files: Arc::clone(files), damage: OnceLock::new() });
        Some(Self { trees, queue: None, buffer_bytes: buffer })
    }

    /// The store of a member, whose container has to run the flushes.
    #[must_use]
    pub fn in_background(self) -> Self {
        Self { queue: Some(Arc::default()), ..self }
    }

    /// Whether snapshots name files. Those of a tool have all rows instead, to show them.
    #[must_use]
    pub const fn names_files(&self) -> bool {
        self.queue.is_some()
    }

    /// Seals the buffers that are due. Returns whether it has, and by how much the [`meter`] may
    /// rise before the next one can be due.
    pub fn make_room(&self, mut for_each: impl FnMut(&mut Visit<'_>)) -> (bool, u64) {
        let rising_bytes = (self.buffer_bytes / RISING_SHARE).max(RISING_BYTES_MIN);
        let mut has_sealed = false;
        loop {
            let (mut total, mut most, mut slack) = (0, 0, rising_bytes);
            for_each(&mut |map| {
                let is_rising = map.buffer.fallen_bytes() < rising_bytes / 8;
                if is_rising && map.buffered() > rising_bytes {
                    self.seal(map);
                    has_sealed = true;
                } else if is_rising {
                    slack = slack.min(rising_bytes - map.buffered());
                }
                (total, most) = (total + map.buffered(), most.max(map.buffered()));
            });
            if let Some(rest) = self.buffer_bytes.checked_sub(total) {
                if has_sealed {
                    self.limit_backlog(for_each);
                }
                return (has_sealed, slack.min(rest) as u64);
            }
            has_sealed = true;
            for_each(&mut |map| {
                if map.buffered() == most {
                    self.seal(map);
                }
            });
        }
    }

    /// The container brakes only between its passes, and one pass may execute any amount of
    /// changes. So beyond the range of its brake, the service flushes by itself.
    fn limit_backlog(&self, mut for_each: impl FnMut(&mut Visit<'_>)) {
        while let Some((flush, backlog)) = self.backlog()
            && backlog > Self::backlog_max(self.buffer_bytes)
            && flush.run().is_ok()
        {
            for_each(&mut |map| map.settle(self, None));
            drop(self.take_retired());
        }
    }

    /// How much memory the changes may take that wait for the disk.
    pub(crate) const fn backlog_max(buffer_bytes: usize) -> usize {
        buffer_bytes / 2 * 7 + (32 << 20)
    }

    /// At a request for a snapshot. Afterwards a buffer is empty or small, and as a restore leaves
    /// it. So all later seals are the same on each member, whatever it has done before.
    pub fn align(&self, map: &mut DiskMap) {
        match map.has_files() || self.is_worth_a_file(map) {
            true => self.seal(map),
            false => map.repack(),
        }
    }

    /// Whether its buffer is not small.
    #[must_use]
    pub const fn is_worth_a_file(&self, map: &DiskMap) -> bool {
        map.buffered() > self.buffer_bytes / SMALL_SHARE
    }

    /// One step of the compactions that no write causes.
    pub fn compact(&self, map: &mut DiskMap) {
        if self.hides_much(map) {
            self.seal(map);
        } else if map.has_files() {
            self.flush(map, Batch::new(false));
        }
    }

    /// Whether such a step would free space.
    pub(crate) fn is_due(&self, map: &DiskMap) -> bool {
        self.hides_much(map) || map.written().is_some_and(|it| it.is_due())
    }

    fn hides_much(&self, map: &DiskMap) -> bool {
        let least = (map.sums.bytes / HIDDEN_SHARE).max((self.buffer_bytes / SMALL_SHARE) as u64);
        map.has_files() && map.sums.hidden_bytes > least
    }

    /// Lets the buffer be written, unless it is empty.
    pub fn seal(&self, map: &mut DiskMap) {
        if !map.buffer.is_empty() {
            let batch = map.take_buffer();
            self.flush(map, batch);
        }
    }

    fn flush(&self, map: &mut DiskMap, batch: Batch) {
        let flush = map.add_batch(self, Arc::new(batch));
        if self.queue.is_none() {
            flush.run().unwrap_or_else(|error| flush.fail(&error));
            map.settle(self, None);
        }
    }

    pub(super) fn plan(
        &self,
        parent: Option<Arc<Flush>>,
        batch: &Arc<Batch>,
        has_filters: bool,
    ) -> Arc<Flush> {
        let input = Input { parent, batch: Arc::clone(batch), has_filters };
        let flush = Flush::planned(&self.trees, input);
        if let Some(queue) = &self.queue {
            lock(queue).flushes.push_back((Arc::downgrade(&flush), batch.size()));
        }
        flush
    }

    /// Runs a migration, whose new maps may outgrow the memory before it returns. So meanwhile a
    /// map on this thread flushes by itself, and waits for that.
    ///
    /// A rehearsal gives the `room` that it may use. It panics beyond that, or on a full disk.
    pub fn while_spilling<T>(this: Option<&Self>, room: Option<u64>, run: impl FnOnce() -> T) -> T {
        let limit = room.map(|it| it.saturating_add(meter::written()));
        let spilling = this.map(|it| Spilling { store: Self { queue: None, ..it.clone() }, limit });
        let outer = SPILLING.replace(spilling);
        let result = catch_unwind(AssertUnwindSafe(run));
        SPILLING.set(outer);
        result.unwrap_or_else(|panic| resume_unwind(panic))
    }

    #[inline]
    pub(super) fn spill(map: &mut DiskMap) {
        SPILLING.with_borrow(|spilling| {
            if let Some(it) =
                spilling.as_ref().filter(|it| map.buffered() > it.store.buffer_bytes / 4)
            {
                it.flush(map);
            }
        });
    }

    /// Blocks.
    pub(crate) fn open(&self, manifest: Manifest, has_filters: bool) -> io::Result<Arc<Flush>> {
        Ok(Flush::written(&self.trees, self.trees.engine.open(manifest, has_filters)?))
    }

    /// Whether a read has failed. No result of the service counts from then on.
    #[inline]
    #[must_use]
    pub fn is_damaged(&self) -> bool {
        self.damage().is_some()
    }

    #[inline]
    pub(crate) fn damage(&self) -> Option<&Damage> {
        self.trees.damage.get()
    }

    pub(crate) fn note_damage(&self, error: &io::Error, suspects: &Manifest) {
        self.trees.note_damage(error, &suspects.files);
    }

    /// Lets another thread drop it.
    pub fn retire(&self, garbage: impl Send + 'static) {
        if let Some(queue) = &self.queue {
            lock(queue).retired.push(Box::new(garbage));
        }
    }

    pub(crate) fn take_retired(&self) -> Vec<Box<dyn Send>> {
        self.queue.as_ref().map(|it| std::mem::take(&mut lock(it).retired)).unwrap_or_default()
    }

    /// The flush to run next, and the memory of all that are not done.
    pub(crate) fn backlog(&self) -> Option<(Arc<Flush>, usize)> {
        let flushes = &mut lock(self.queue.as_ref()?).flushes;
        flushes.retain(|(it, _)| it.upgrade().is_some_and(|it| it.version().is_none()));
        Some((flushes.front()?.0.upgrade()?, flushes.iter().map(|(_, bytes)| bytes).sum()))
    }

    /// The oldest flush that can run beside those that `is_running` names. Those of one map keep
    /// their order, and so their files.
    pub(crate) fn next_beside(
        &self,
        is_running: impl Fn(&Weak<Flush>) -> bool,
    ) -> Option<Arc<Flush>> {
        let flushes = &lock(self.queue.as_ref()?).flushes;
        let others = flushes.iter().filter(|(it, _)| !is_running(it));
        others.filter_map(|(it, _)| it.upgrade()).find(|it| it.is_ready())
    }

    /// Tells the memory of the buffers that belong to no map of the state yet. Otherwise the brake
    /// would take the seal of one for a large change, and stop the service for a second.
    pub fn note_prepared(&self, bytes: usize) {
        self.queue.iter().for_each(|it| lock(it).prepared_bytes = bytes);
    }

    /// What [`Self::note_prepared`] has told last.
    #[must_use]
    pub fn prepared_bytes(&self) -> usize {
        self.queue.as_ref().map_or(0, |it| lock(it).prepared_bytes)
    }

    /// Whether further changes would soon slow down the service.
    #[must_use]
    pub fn is_busy(&self) -> bool {
        self.backlog().is_some_and(|(_, bytes)| bytes >= self.buffer_bytes / 2)
    }

    /// For tests without a container: runs the next flush, and returns what it has made.
    pub fn flush_next(&self) -> Option<Arc<dyn Version>> {
        let (flush, _) = self.backlog()?;
        drop(self.take_retired());
        Some(flush.run().unwrap_or_else(|error| flush.fail(&error)))
    }
}

impl Spilling {
    #[cold]
    fn flush(&self, map: &mut DiskMap) {
        let no_room = || resume_unwind(Box::new(NoRoom));
        if self.limit.is_some_and(|it| meter::written() > it) {
            no_room();
        }
        let batch = Arc::new(map.take_buffer());
        let flush = map.add_batch(&self.store, batch);
        match flush.run() {
            Ok(_) => map.settle(&self.store, None),
            Err(it) if it.kind() == io::ErrorKind::StorageFull && self.limit.is_some() => no_room(),
            Err(error) => flush.fail(&error),
        }
    }
}

/// The panic of a rehearsal whose tables do not fit on the disk.
pub struct NoRoom;
