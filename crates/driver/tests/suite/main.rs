//! The integration tests of this crate, in one program.

mod artificial_loss;
mod commands;
mod common;
mod destinations;
mod driver_names;
mod elastic;
mod encryption;
mod failures;
mod host_names;
mod hostile;
mod ipc;
mod no_allocation;
mod reopen;
mod shared_channels;
mod space;
mod tether;
mod time_stamps;
mod udp;
