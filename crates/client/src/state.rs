//! Flags that a resource shares with the conductor: whether it is closed, and whether the images of
//! a subscription have changed.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Whether a resource is closed. The conductor or the owner of the resource sets the flag. Nothing
/// resets it.
#[derive(Clone, Debug, Default)]
pub(crate) struct ClosedFlag(Arc<State>);

#[derive(Debug, Default)]
struct State {
    is_closed: AtomicBool,
    /// For an image: the change flag of its subscription.
    changes: Option<ChangeFlag>,
}

impl ClosedFlag {
    /// Creates the flag of an image. Setting it also sets the change flag of the subscription.
    pub(crate) fn of_image(changes: ChangeFlag) -> Self {
        Self(Arc::new(State { is_closed: AtomicBool::new(false), changes: Some(changes) }))
    }

    #[inline]
    pub(crate) fn is_set(&self) -> bool {
        // Acquire: pairs with the release in `set`.
        self.0.is_closed.load(Ordering::Acquire)
    }

    /// Closes the resource. Returns whether it was open.
    pub(crate) fn set(&self) -> bool {
        // Release: a thread that finds the resource closed sees everything done before closing.
        let was_set = self.0.is_closed.swap(true, Ordering::AcqRel);
        if let Some(changes) = &self.0.changes {
            changes.set();
        }
        !was_set
    }
}

/// Whether images of a subscription were added or closed since the subscription last checked this
/// flag. As long as nothing changes, a check only loads the flag.
#[derive(Clone, Debug, Default)]
pub(crate) struct ChangeFlag(Arc<AtomicBool>);

impl ChangeFlag {
    /// Sets the flag. Called after the change.
    pub(crate) fn set(&self) {
        // Release: pairs with the acquire in `take`.
        self.0.store(true, Ordering::Release);
    }

    /// Returns and clears the flag. The caller must call this first, and then handle the changes. A
    /// change that happens meanwhile sets the flag again, and so is not missed.
    #[inline]
    pub(crate) fn take(&self) -> bool {
        // Acquire: the caller sees the changes made before the flag was set.
        self.0.load(Ordering::Relaxed) && self.0.swap(false, Ordering::Acquire)
    }
}
