//! [`Relief`]: steps the other parts of a node while a service is busy.
//!
//! To step a part means to call its `Agent::do_work` once. In each pass, the node's thread steps
//! all parts in turn: driver, archive, consensus module and services. On few cores a node is
//! fastest with only this thread.
//!
//! A service may write a large snapshot, or compute for a long time. Then the node's thread does no
//! other work. The member would lose its leadership, and its clients would lose their connections.
//! Therefore a second thread checks whether the node's thread still begins new passes. If not, the
//! second thread steps all parts except the services. It also steps the clients through which the
//! services use the driver.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use cluster_service::ServiceClient;
use runtime::{Halt, Now, Work};

use crate::node::{Part, close_vital_parts};

/// The parts that must not wait for a service: driver, archive and consensus module. If the driver
/// and the archive have threads of their own, `parts` contains only the consensus module.
pub(crate) struct VitalParts {
    pub(crate) parts: Vec<Part>,
    /// Set if a part halted while [`Relief`] stepped it: index of the part, and its result.
    pub(crate) halted: Option<(usize, Halt)>,
}

/// State that the node's thread shares with the thread of its [`Relief`].
pub(crate) struct SharedState {
    vital: Mutex<VitalParts>,
    /// The clients through which the services use the driver. The driver removes a client that is
    /// not stepped for too long, and the node would then end.
    clients: Vec<ServiceClient>,
    /// How many passes the node's thread has begun.
    passes: AtomicU64,
}

impl SharedState {
    pub(crate) const fn new(parts: Vec<Part>, clients: Vec<ServiceClient>) -> Self {
        let vital = Mutex::new(VitalParts { parts, halted: None });
        Self { vital, clients, passes: AtomicU64::new(0) }
    }

    /// Called by the node's thread at the start of each pass. If [`Relief`] is stepping a part,
    /// waits until that part returns.
    pub(crate) fn begin_pass(&self) -> MutexGuard<'_, VitalParts> {
        // Only this thread writes the counter, so an atomic addition is not needed.
        let passes = self.passes.load(Ordering::Relaxed);
        self.passes.store(passes + 1, Ordering::Relaxed);
        self.lock()
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, VitalParts> {
        self.vital.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Steps the driver, the archive and the consensus module of a node while a service keeps the
/// node's thread busy. Also steps the clients through which the services use the driver. If driver
/// and archive have threads of their own, steps only the module and these clients.
pub struct Relief {
    shared: Weak<SharedState>,
}

impl Relief {
    pub(crate) fn new(shared: &Arc<SharedState>) -> Self {
        Self { shared: Arc::downgrade(shared) }
    }

    /// How many passes the node's thread has begun; `None` once the node is dropped.
    #[must_use]
    pub fn passes(&self) -> Option<u64> {
        Some(self.shared.upgrade()?.passes.load(Ordering::Relaxed))
    }

    /// Steps each part once, except the services. Then steps each service's client of the driver.
    /// `last_passes` is the last result of [`Relief::passes`].
    ///
    /// Ends early and returns `None` once the node's thread has begun a new pass since
    /// `last_passes` was read, or if the node or one of its parts has ended.
    pub fn step(&self, last_passes: u64, now: Now) -> Option<Work> {
        let shared = self.shared.upgrade()?;
        let (mut work, mut index) = (Work::NONE, 0);
        loop {
            // The lock is released after each part: the node's thread waits for one part at most.
            let mut vital = shared.lock();
            if shared.passes.load(Ordering::Relaxed) != last_passes || vital.halted.is_some() {
                return None;
            }
            let Some(part) = vital.parts.get_mut(index) else { break };
            if part.is_closed {
                return None;
            }
            match part.agent.do_work(now) {
                Ok(done) => work = work.and(done),
                Err(halt) => {
                    vital.halted = Some((index, halt));
                    return None;
                }
            }
            index += 1;
        }
        // If a client has ended, the service's container halts in its next pass.
        let results = shared.clients.iter().map(|client| client.do_work(now));
        Some(results.flatten().fold(work, Work::and))
    }

    /// Closes the parts that [`Relief::step`] steps, for a node that must end although a service
    /// does not return. If the service returns later, the node halts.
    pub fn close(&self, now: Now) {
        let Some(shared) = self.shared.upgrade() else { return };
        let mut vital = shared.lock();
        close_vital_parts(&mut vital.parts, now);
        vital.halted.get_or_insert((0, Halt::Terminated));
    }
}
