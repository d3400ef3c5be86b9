//! Layer 1 of ARCHITECTURE.md: log buffers, counters, ring and broadcast buffers, error logs, loss
//! reports and mark files in shared memory.
//!
//! Other threads and other processes read and write this memory at the same time. The crate `wire`
//! defines the layout of the memory. This crate does not depend on files, sockets or agents: the
//! code that maps a file passes in a [`region::Region`], and the time is a parameter.

#![allow(unsafe_code)]

pub mod aligned;
pub mod broadcast;
#[cfg(not(loom))]
pub mod buffer;
#[cfg(loom)]
#[path = "buffer_loom.rs"]
pub mod buffer;
pub mod counters;
pub mod error_log;
pub mod log;
pub mod loss_report;
pub mod mark_file;
#[cfg(not(loom))]
pub mod region;
pub mod ring;

#[cfg(loom)]
pub mod region {
    //! The region that the model checker loom uses instead of raw memory.
    pub use crate::buffer::Region;
}
