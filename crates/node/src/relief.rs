//! [`Relief`]: steps a stage of a node in place of the node's own thread
//! (docs/internals/threads.md).
//!
//! It does so while the node is spread, and while a service keeps the node's thread busy. A service
//! may write a large snapshot, or compute for a long time. Without relief, the member would then
//! lose its leadership, and its clients would lose their connections.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, TryLockError, Weak};

use cluster_service::ServiceClient;
use cluster_service::managed::panic_text;
use runtime::{Halt, Nanos, Now, Work};

use crate::pipeline::POLL_INTERVAL;
use crate::stage::{self, Stage};

/// State that the node's thread shares with its reliefs. The locks order all work on the parts, so
/// the atomics only say who should try next.
pub(crate) struct SharedState {
    pub(crate) slots: Vec<Slot>,
    /// The clients through which the services use the driver. The driver removes a client that is
    /// not stepped for too long, and the node would then end.
    clients: Vec<ServiceClient>,
    /// How many passes the node's thread has begun.
    passes: AtomicU64,
    may_spread: bool,
    spread_until: AtomicI64,
}

/// On cache lines of its own, because each has another thread.
#[repr(align(128))]
pub(crate) struct Slot {
    stage: Mutex<Stage>,
    pub(crate) has_services: bool,
    /// Whether its relief has begun to step it.
    is_taken: AtomicBool,
}

impl Slot {
    pub(crate) fn lock(&self) -> MutexGuard<'_, Stage> {
        self.stage.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// For the node's thread; `None` while the relief has the stage.
    #[inline]
    pub(crate) fn claim(&self, is_spread: bool) -> Option<MutexGuard<'_, Stage>> {
        if is_spread && self.is_taken.load(Relaxed) {
            return None;
        }
        match self.stage.try_lock() {
            Ok(stage) => Some(stage),
            Err(TryLockError::Poisoned(it)) => Some(it.into_inner()),
            Err(TryLockError::WouldBlock) => None,
        }
    }
}

impl SharedState {
    pub(crate) fn new(stages: Vec<Stage>, clients: Vec<ServiceClient>, may_spread: bool) -> Self {
        let slot = |stage: Stage| Slot {
            has_services: stage.has_services(),
            stage: stage.into(),
            is_taken: false.into(),
        };
        let slots = stages.into_iter().map(slot).collect();
        Self { slots, clients, passes: 0.into(), may_spread, spread_until: i64::MIN.into() }
    }

    /// Called by the node's thread at the start of each pass.
    pub(crate) fn begin_pass(&self) {
        // Only this thread writes the counter, so an atomic addition is not needed.
        self.passes.store(self.passes.load(Relaxed) + 1, Relaxed);
    }

    #[inline]
    pub(crate) fn is_spread(&self, now: Nanos) -> bool {
        now.0 < self.spread_until.load(Relaxed)
    }

    /// Called after each pass of the thread that `stage` is laid out for.
    #[inline]
    pub(crate) fn on_pass(&self, stage: &mut Stage, work: Work, now: Nanos) {
        if self.may_spread
            && let Some(until) = stage.load.on_pass(now, work.done > 0, self.is_spread(now))
        {
            self.spread_until.fetch_max(until.0, Relaxed);
        }
    }

    /// Steps the clients of busy services. If one has ended, its container halts in its next pass.
    pub(crate) fn step_clients(&self, now: Now) -> Work {
        self.clients.iter().flat_map(|client| client.relieve(now)).fold(Work::NONE, Work::and)
    }

    /// Closes the consensus module, the archive and the driver, in this order.
    pub(crate) fn close_vital_parts(&self, now: Now) {
        let vital = self.slots.iter().filter(|it| !it.has_services);
        let mut stages: Vec<_> = vital.map(Slot::lock).collect();
        stage::close(stages.iter_mut().map(|it| &mut **it), now);
    }
}

/// Steps one stage of a node. Each needs a thread of its own. The first one also steps the clients
/// through which busy services use the driver.
pub struct Relief {
    shared: Weak<SharedState>,
    index: usize,
    name: String,
    has_services: bool,
    has_peers: bool,
}

impl Relief {
    pub(crate) fn all(shared: &Arc<SharedState>) -> Vec<Self> {
        let relief = |(index, slot): (usize, &Slot)| {
            let name = slot.lock().parts.first().map(|it| it.agent.name().to_string());
            let has_peers = shared.slots.len() > 1;
            let name = name.filter(|_| has_peers).unwrap_or_else(|| "relief".into());
            Self {
                shared: Arc::downgrade(shared),
                index,
                name,
                has_services: slot.has_services,
                has_peers,
            }
        };
        shared.slots.iter().enumerate().map(relief).collect()
    }

    /// A name for its thread.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Whether it calls services.
    #[must_use]
    pub const fn has_services(&self) -> bool {
        self.has_services
    }

    /// How many passes the node's thread has begun; `None` once the node is dropped.
    #[must_use]
    pub fn passes(&self) -> Option<u64> {
        Some(self.shared.upgrade()?.passes.load(Relaxed))
    }

    /// Whether there are further reliefs, one of which may read the sockets.
    #[must_use]
    pub const fn has_peers(&self) -> bool {
        self.has_peers
    }

    /// Steps its stage once, if the node is spread, or if the node's thread has begun no pass since
    /// [`Relief::passes`] returned `last_passes`.
    ///
    /// Returns `None` if that thread has the stage again, or if one of its parts has ended.
    pub fn step(&self, last_passes: u64, now: Now) -> Option<Work> {
        let shared = self.shared.upgrade()?;
        let (slot, is_spread) = (&shared.slots[self.index], shared.is_spread(now.mono));
        let is_needed = is_spread || shared.passes.load(Relaxed) == last_passes;
        let work = is_needed.then(|| {
            slot.is_taken.store(true, Relaxed);
            let stage = &mut *slot.lock();
            step_guarded(stage, now).inspect(|work| shared.on_pass(stage, *work, now.mono))
        });
        let Some(mut work) = work.flatten() else {
            slot.is_taken.store(false, Relaxed);
            return None;
        };
        if self.index == 0 {
            work = work.and(shared.step_clients(now));
        }
        Some(if is_spread { work.due(now.mono + POLL_INTERVAL) } else { work })
    }

    /// Closes the vital parts, for a node that must end although a service does not return. If the
    /// service returns later, the node halts.
    pub fn close(&self, now: Now) {
        self.shared.upgrade().into_iter().for_each(|it| it.close_vital_parts(now));
    }
}

/// A panic has to end the node, as it does on the node's own thread.
fn step_guarded(stage: &mut Stage, now: Now) -> Option<Work> {
    let result = catch_unwind(AssertUnwindSafe(|| stage.step(usize::MAX, now).ok()));
    result.unwrap_or_else(|panic| {
        // Their state is unknown, so they must not write their last records.
        stage.parts.iter_mut().for_each(|it| it.is_closed = true);
        stage.halted = Some(Halt::Failed(format!("panicked: {}", panic_text(&*panic))));
        None
    })
}
