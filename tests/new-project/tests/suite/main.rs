//! The integration tests of this crate, in one program.

mod development;
mod replay_mode;
