//! Layer 2 of ARCHITECTURE.md: implements the ports of the runtime with the operating system.
//!
//! The ports are the traits through which agents use the network, files and helper threads:
//! [`runtime::Ports`]. [`ports`] creates those of a process. The crate also provides clocks,
//! signals and the threads that run agents.
//!
//! The crate is made for Linux. On other Unix systems each datagram costs one system call, and
//! waiting for sockets is a plain sleep.

// Calls of the C library are unsafe. Each block explains why it is sound.
#![allow(unsafe_code)]
// clippy.toml disallows the system's clocks, sockets and threads, so that agents use the ports. The
// ports themselves need them.
#![allow(clippy::disallowed_methods, clippy::disallowed_types)]

pub mod abort;
pub mod affinity;
pub mod background;
pub mod clock;
pub mod ephemeral;
pub mod event_log;
#[cfg(target_os = "linux")]
mod file_system;
pub mod files;
#[cfg(target_os = "linux")]
mod folios;
mod heap;
pub mod interfaces;
pub mod memory_use;
mod mmap;
mod next_sync;
pub mod permissions;
pub mod process;
pub mod read_only;
#[cfg(target_os = "linux")]
mod readiness;
pub mod signal;
pub mod systemd;
#[cfg(feature = "tables")]
mod tables;
pub mod thread;
pub mod udp;
#[cfg(target_os = "linux")]
mod udp_control;
#[cfg(target_os = "linux")]
mod udp_linux;
mod udp_plain;

use std::hash::{BuildHasher as _, RandomState};
use std::io;
use std::sync::Arc;

use runtime::Ports;

/// Creates the ports of this process. `seed` is the seed of the agents' random numbers; `None`
/// draws one at random.
///
/// # Errors
/// The system provides no way to wait on sockets.
pub fn ports(seed: Option<u64>) -> io::Result<Ports> {
    Ok(ports_with(Arc::new(udp::OsNetwork::new()?), seed))
}

/// Like [`ports`], with this network.
#[must_use]
pub fn ports_with(network: Arc<udp::OsNetwork>, seed: Option<u64>) -> Ports {
    let files = Arc::new(files::OsFiles);
    Ports {
        network: network.clone(),
        files: files.clone(),
        // A finished job wakes the threads that wait for datagrams.
        workers: Arc::new(background::OsWorkers::new(files).waking(network)),
        seed: seed.unwrap_or_else(random_seed),
        process_id: i64::from(std::process::id()),
    }
}

/// A random number from the keys of the standard library's hash maps. It needs no file such as
/// `/dev/urandom`, so that a process can start in a root directory that contains only the program.
fn random_seed() -> u64 {
    RandomState::new().hash_one(0)
}

/// Turns the result of a call that returns -1 on failure into a `Result`.
fn check(result: libc::c_int) -> io::Result<libc::c_int> {
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(result) }
}
