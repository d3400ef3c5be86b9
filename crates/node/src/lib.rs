//! Layer 6 of ARCHITECTURE.md: a node, which is driver, archive, consensus module and services in
//! one process.
//!
//! [`Settings`] are the few values that define a node. [`Settings::config`] computes all options of
//! its parts from them, [`launch()`] launches the parts, and [`NodeAgents`] combines them into one
//! agent or several. This crate uses no threads, clocks or system calls: the caller passes the time
//! and the access to network and files.

#![forbid(unsafe_code)]

pub mod backup;
pub mod config;
pub mod driver_directory;
pub mod echo;
pub mod encryption;
pub mod node;
mod observed_module;
mod pipeline;
mod ports;
pub mod relief;
mod restarting_module;
pub mod settings;
mod stage;
pub mod standby;

pub use config::Config;
pub use echo::EchoService;
pub use node::{Apart, LaunchError, Node, NodeAgents, launch};
pub use relief::Relief;
pub use settings::{Idle, Members, Profile, Settings, SettingsError, Threads};
