//! Layer 2 of ARCHITECTURE.md: simulated hosts, networks and disks, on which agents run in virtual
//! time.
//!
//! A [`World`] has hosts. A host has addresses, clocks, files and processes, and a process has
//! agents. One thread steps all agents, and everything that happens follows from a seed: the same
//! seed and the same calls result in the same [`World::trace_hash`]. The crate does not use the
//! operating system, and does not know what the agents do.

#![forbid(unsafe_code)]

mod background;
mod clock;
pub mod crash;
mod current;
mod disk;
mod disk_faults;
mod disks;
pub mod faults;
mod inode;
mod job_delays;
pub mod journal;
mod links;
mod network;
mod network_faults;
mod schedule;
mod socket;
mod tables;
mod trace;
pub mod world;

pub use background::advance_stopwatch;
pub use crash::Image;
pub use disk_faults::DiskFaults;
pub use journal::Journal;
pub use links::{Delay, LinkFaults, NetworkTotals, SentDatagram, Verdict};
pub use world::{AgentProfile, HostId, ProcessId, World, WorldOptions};

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Locks a mutex that only one thread uses. Poisoning is ignored: the test that panicked has failed
/// already.
fn lock<T: ?Sized>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
