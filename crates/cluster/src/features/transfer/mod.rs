//! Transfers of leadership, and the handle with which a program requests one before its end. The
//! core (crate `consensus`) decides the steps: see docs/internals/election.md.

mod feature;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use client::CounterTypeId;

pub(super) use feature::Transfer;

/// Type of the counter that shows how often this member has handed over its leadership.
pub const COUNT_TYPE: CounterTypeId = feature::COUNT.type_id;

/// Lets another thread prepare the orderly end of a consensus module. If the member is the leader,
/// it then hands over its leadership. Whatever its role, it also waits until the other members are
/// a quorum without it.
///
/// Call [`CloseHandle::prepare`], continue to step the module until [`CloseHandle::is_prepared`],
/// then close it. The preparation takes at most [`consensus::Consensus::CLOSING_TIMEOUT`].
#[derive(Clone, Debug, Default)]
pub struct CloseHandle(Arc<CloseFlags>);

/// The flags publish no other data, so all accesses are relaxed.
#[derive(Debug, Default)]
struct CloseFlags {
    is_requested: AtomicBool,
    is_prepared: AtomicBool,
}

impl CloseHandle {
    /// Asks the module to prepare its end. The module notices the request within 50 ms.
    pub fn prepare(&self) {
        self.0.is_requested.store(true, Ordering::Relaxed);
    }

    /// Whether the module has finished the preparation.
    #[must_use]
    pub fn is_prepared(&self) -> bool {
        self.0.is_prepared.load(Ordering::Relaxed)
    }

    pub(crate) fn is_requested(&self) -> bool {
        self.0.is_requested.load(Ordering::Relaxed)
    }

    pub(crate) fn set_prepared(&self) {
        self.0.is_prepared.store(true, Ordering::Relaxed);
    }
}
