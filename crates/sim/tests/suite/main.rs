//! The integration tests of this crate, in one program.

mod failed_creation;
mod failed_sync;
mod lock_owners;
mod wal_file;
mod world;
