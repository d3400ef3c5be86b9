//! [`Store`]: what the maps of one service share. It turns their buffers into work for the disk.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};

use runtime::files::Files;
use runtime::tables::{Batch, Engine, Folders, Manifest, TableFile, Version, damaged};

use super::{DiskMap, Visit};
use crate::panics::panic_text;

thread_local! {
    /// See [`Store::while_spilling`].
    static SPILLING: RefCell<Option<Store>> = const { RefCell::new(None) };
}

/// A handle that the service and its container both have.
#[derive(Clone)]
pub struct Store {
    trees: Arc<Trees>,
    /// `None` in a tool, which flushes on its own thread.
    queue: Option<Arc<Mutex<Queue>>>,
    pub(crate) buffer_bytes: usize,
}

struct Trees {
    engine: Arc<dyn Engine>,
    damage: OnceLock<Damage>,
}

/// A read has failed, so the state of the service is lost.
#[derive(Clone)]
pub(crate) struct Damage {
    pub(crate) cause: String,
    /// It was one of these files.
    pub(crate) suspects: Vec<TableFile>,
}

#[derive(Default)]
struct Queue {
    /// The oldest first, each with the memory of its batch.
    flushes: VecDeque<(Weak<Flush>, usize)>,
    /// What would take the service too long to free.
    retired: Vec<Box<dyn Send>>,
}

/// A version of a tree, which may have yet to be written.
pub(crate) struct Flush {
    input: Mutex<Option<Input>>,
    version: OnceLock<Arc<dyn Version>>,
    trees: Arc<Trees>,
}

/// A version is its parent with a batch.
pub(super) struct Input {
    pub(super) parent: Option<Arc<Flush>>,
    pub(super) batch: Arc<Batch>,
    pub(super) has_filters: bool,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Store {
    /// A store for a tool. `None` if there is no engine for these files.
    pub fn new(files: &dyn Files, folders: Folders, [buffer, cache]: [usize; 2]) -> Option<Self> {
        let engine = files.table_engine(folders, cache as u64)?;
        let trees = Arc::new(Trees { engine, damage: OnceLock::new() });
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

    /// Seals the fullest buffer if all together are full. Returns whether it has.
    #[inline]
    pub fn make_room(&self, mut for_each: impl FnMut(&mut Visit<'_>)) -> bool {
        let (mut total, mut most) = (0, 0);
        for_each(&mut |map| (total, most) = (total + map.buffered(), most.max(map.buffered())));
        if total > self.buffer_bytes {
            for_each(&mut |map| {
                if map.buffered() == most {
                    self.seal(map);
                }
            });
        }
        total > self.buffer_bytes
    }

    pub(crate) fn seal(&self, map: &mut DiskMap) {
        let (bytes, trees) = (map.buffered(), Arc::clone(&self.trees));
        let new =
            |it| Arc::new(Flush { input: Mutex::new(Some(it)), version: OnceLock::new(), trees });
        let flush = map.seal(new);
        match &self.queue {
            Some(queue) => lock(queue).flushes.push_back((Arc::downgrade(&flush), bytes)),
            None => {
                flush.run().unwrap_or_else(|error| flush.fail(&error));
                map.settle(self);
            }
        }
    }

    /// Runs a migration, whose new maps may outgrow the memory before it returns. So meanwhile a
    /// map on this thread flushes by itself, and waits for that.
    pub fn while_spilling<T>(this: Option<&Self>, run: impl FnOnce() -> T) -> T {
        let outer = SPILLING.replace(this.map(|it| Self { queue: None, ..it.clone() }));
        let result = catch_unwind(AssertUnwindSafe(run));
        SPILLING.set(outer);
        result.unwrap_or_else(|panic| resume_unwind(panic))
    }

    pub(super) fn spill(map: &mut DiskMap) {
        SPILLING.with_borrow(|store| {
            if let Some(store) = store.as_ref().filter(|it| map.buffered() > it.buffer_bytes / 2) {
                store.seal(map);
            }
        });
    }

    pub(super) fn open(&self, manifest: Manifest, has_filters: bool) -> io::Result<Arc<Flush>> {
        let (trees, suspects) = (Arc::clone(&self.trees), manifest.files.clone());
        let version = trees.engine.open(manifest, has_filters).inspect_err(|error| {
            if error.kind() != io::ErrorKind::StorageFull {
                trees.note_damage(error, &suspects);
            }
        })?;
        Ok(Arc::new(Flush { input: Mutex::default(), version: version.into(), trees }))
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

    pub(crate) fn note_damage(&self, error: &io::Error) {
        self.trees.note_damage(error, &[]);
    }

    pub(crate) fn retire(&self, garbage: impl Send + 'static) {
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

    /// For tests without a container: runs the next flush, and returns what it has made.
    pub fn flush_next(&self) -> Option<Arc<dyn Version>> {
        let (flush, _) = self.backlog()?;
        drop(self.take_retired());
        Some(flush.run().unwrap_or_else(|error| flush.fail(&error)))
    }
}

impl Trees {
    fn note_damage(&self, error: &io::Error, suspects: &[TableFile]) -> &Damage {
        let cause = format!("a table on disk has failed: {error}");
        self.damage.get_or_init(|| Damage { cause, suspects: suspects.to_vec() })
    }
}

impl Flush {
    pub(crate) fn version(&self) -> Option<&Arc<dyn Version>> {
        self.version.get()
    }

    /// Writes the version unless it is there. Blocks. After an error it may be called again.
    pub(crate) fn run(&self) -> io::Result<Arc<dyn Version>> {
        let mut input = lock(&self.input);
        let Some(Input { parent, batch, has_filters }) = &*input else {
            return Ok(Arc::clone(self.version.wait()));
        };
        let parent = match parent {
            Some(parent) => parent.run()?,
            None => self.trees.engine.open(Manifest::default(), *has_filters)?,
        };
        let result = catch_unwind(AssertUnwindSafe(|| parent.apply(batch)));
        let result = result.unwrap_or_else(|panic| Err(damaged(panic_text(&*panic))));
        let version = result.inspect_err(|error| {
            if error.kind() == io::ErrorKind::InvalidData {
                self.trees.note_damage(error, &parent.manifest().files);
            }
        })?;
        *input = None;
        Ok(Arc::clone(self.version.get_or_init(|| version)))
    }

    /// Leaves the code of the user. A caller that catches this finds the store damaged.
    #[cold]
    pub(super) fn fail(&self, error: &io::Error) -> ! {
        let suspects = self.version().map_or(&[][..], |it| &it.manifest().files);
        resume_unwind(Box::new(self.trees.note_damage(error, suspects).cause.clone()))
    }
}
