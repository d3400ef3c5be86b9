//! [`Flush`]: a version of a tree, which may have yet to be written.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use runtime::Nanos;
use runtime::files::Files;
use runtime::tables::{Batch, Engine, Manifest, TableFile, Version, damaged, lacks_descriptors};
use wire::position::Position;

use crate::panics::panic_text;

/// A read waits so often for a descriptor. The service then starts again, which closes all files.
const ATTEMPTS_MAX: u32 = 3_000;
const ATTEMPT_PAUSE: Nanos = Nanos::from_millis(10);

/// What the versions of one service share.
pub(super) struct Trees {
    pub(super) engine: Arc<dyn Engine>,
    pub(super) files: Arc<dyn Files>,
    pub(super) damage: OnceLock<Damage>,
}

/// A read has failed, so the state of the service is lost.
#[derive(Clone)]
pub(crate) struct Damage {
    pub(crate) cause: String,
    /// It was one of these files.
    pub(crate) suspects: Vec<TableFile>,
}

pub(crate) struct Flush {
    input: Mutex<Option<Input>>,
    version: OnceLock<Arc<dyn Version>>,
    /// The last request for a snapshot at which it had all rows of its map.
    pin: Mutex<Option<(Position, Content)>>,
    trees: Arc<Trees>,
}

/// The hash of the rows of a version, and whether it has filters. Versions with the same content
/// can replace each other.
pub(crate) type Content = (u64, bool);

/// A version is its parent with a batch.
pub(super) struct Input {
    pub(super) parent: Option<Arc<Flush>>,
    pub(super) batch: Arc<Batch>,
    pub(super) has_filters: bool,
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Trees {
    pub(super) fn note_damage(&self, error: &io::Error, suspects: &[TableFile]) -> &Damage {
        let cause = format!("a table on disk has failed: {error}");
        let suspects = if lacks_descriptors(error) { &[] } else { suspects };
        self.damage.get_or_init(|| Damage { cause, suspects: suspects.to_vec() })
    }
}

impl Flush {
    pub(super) fn planned(trees: &Arc<Trees>, input: Input) -> Arc<Self> {
        let (version, pin, trees) = (OnceLock::new(), Mutex::default(), Arc::clone(trees));
        Arc::new(Self { input: Mutex::new(Some(input)), version, pin, trees })
    }

    pub(super) fn written(trees: &Arc<Trees>, version: Arc<dyn Version>) -> Arc<Self> {
        let (input, pin) = Default::default();
        Arc::new(Self { input, version: version.into(), pin, trees: Arc::clone(trees) })
    }

    pub(crate) fn version(&self) -> Option<&Arc<dyn Version>> {
        self.version.get()
    }

    pub(crate) fn pin(&self) -> Option<(Position, Content)> {
        *lock(&self.pin)
    }

    pub(crate) fn pinned_at(&self) -> Option<Position> {
        self.pin().map(|it| it.0)
    }

    pub(crate) fn set_pin(&self, position: Position, content: Content) {
        *lock(&self.pin) = Some((position, content));
    }

    pub(super) fn inherit_pin(&self, from: &Self) {
        *lock(&self.pin) = from.pin();
    }

    /// Whether it could be written now, without waiting for another.
    pub(super) fn is_ready(&self) -> bool {
        let has_parent = |it: &Input| it.parent.as_ref().is_none_or(|it| it.version().is_some());
        self.input.try_lock().is_ok_and(|it| it.as_ref().is_some_and(has_parent))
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
            } else if lacks_descriptors(error) {
                parent.close_files();
            }
        })?;
        *input = None;
        Ok(Arc::clone(self.version.get_or_init(|| version)))
    }

    /// Returns if a read that has failed may succeed now. Otherwise it [fails](Self::fail).
    #[cold]
    pub(super) fn prepare_retry(&self, error: &io::Error, attempts: &mut u32) {
        *attempts += 1;
        if !lacks_descriptors(error) || *attempts > ATTEMPTS_MAX {
            self.fail(error);
        }
        self.version().into_iter().for_each(|it| it.close_files());
        if *attempts > 1 {
            self.trees.files.pause(ATTEMPT_PAUSE);
        }
    }

    /// Leaves the code of the user. A caller that catches this finds the store damaged.
    #[cold]
    pub(super) fn fail(&self, error: &io::Error) -> ! {
        let suspects = self.version().map_or(&[][..], |it| &it.manifest().files);
        resume_unwind(Box::new(self.trees.note_damage(error, suspects).cause.clone()))
    }
}
