//! Layer 8 of ARCHITECTURE.md: simulation tests of drivers, archives and clusters.
//!
//! [`transport`] and [`cluster`] build a simulated world from a seed, and run unchanged production
//! code in it. They check invariants after each step. A run first injects faults. Then it ends the
//! faults, and checks that the system recovers. Finally it closes everything, and checks that no
//! resources are left.
//!
//! [`crash_images`] tests the recovery from the files that a kill or a power cut can leave,
//! and [`damaged_files`] tests the recovery from damaged files. docs/internals/simulation.md
//! describes all four tests.

#![forbid(unsafe_code)]

pub mod cluster;
pub mod counters;
pub mod crash_images;
pub mod damaged_files;
mod totals;
pub mod transport;

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Locks a mutex. Only one thread uses it, so this never blocks. A panic while the mutex was locked
/// is ignored.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
