//! Layer 3 of ARCHITECTURE.md: the media driver, with three agents: conductor, sender and receiver.
//!
//! Each agent owns its data and sends messages to the others. The agents use no locks, and share no
//! mutable state except log buffers, counters and a few atomics. They may run on one, two or three
//! threads. The driver communicates with clients only through shared memory (`cnc.dat` and log
//! buffers), and with other drivers only through sockets.
//!
//! Input: [`Config`], and [`Ports`](runtime::Ports) for access to the operating system. Output: the
//! agents, see [`launch()`].

#![forbid(unsafe_code)]

mod channel;
mod conductor;
pub mod config;
mod driver_names;
mod encryption;
pub mod launch;
mod messages;
mod poll_limit;
mod ports;
mod queue;
mod receiver;
mod refusal;
mod relay;
mod sender;
mod shared;
mod system;
mod time_stamps;

pub use config::Config;
pub use launch::directory::LOCK_FILE_NAME;
pub use launch::{DriverAgents, LaunchError, launch};
