//! The integration tests of this crate, in one program.

mod aeron_options;
mod archiving_driver;
#[cfg(feature = "bench")]
mod bench;
mod demo;
mod ending;
mod flags;
mod keys;
mod machines;
mod monitoring;
mod networks;
mod new;
mod replay;
mod s3;
mod secret;
