//! Reads and checks recorded frames. Recorder, replayer, recovery and tools all use these checks.

pub mod checksum;
pub(crate) mod frame;
pub(crate) mod header_checksums;
pub(crate) mod inspector;
pub(crate) mod payload;
