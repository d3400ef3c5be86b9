//! Layer 7 of ARCHITECTURE.md: tests a service on a simulated cluster under faults.
//!
//! Programs use this crate as `coracle::testkit`, with the feature `testkit` of the crate
//! `coracle`. docs/services/testing.md is the manual, and [`Simulation`] is the entry point.
//!
//! ```text
//! seed -> plan: messages and faults -> three nodes in a simulated world -> log
//!                                      (members are compared after each event)
//! log -> new instances of the service execute the log, each under one changed
//!        condition, such as the role; their outputs and states are compared
//! log -> the service's answers are compared with the expected ones from the user's model
//! problem -> the plan is minimised -> report
//! ```
//!
//! The nodes run the production code, with a simulated network, disk and clock. Only this crate's
//! own threads, waits and time limits use the operating system.

#![forbid(unsafe_code)]

mod answers;
mod clients;
mod experiments;
mod history;
mod instance;
mod member_service;
mod minimise;
mod nodes;
mod offline;
mod panics;
mod plan;
mod problem;
mod readers;
mod report;
mod reviser;
mod run;
mod setup;
mod simulation;
mod state;
mod sweep;
mod typed_simulation;

pub use answers::Request;
pub use plan::Fault;
pub use problem::FailureKind;
pub use report::{Failure, Summary};
pub use runtime::Nanos;
pub use runtime::random::Rng;
pub use simulation::Simulation;

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Ignores poisoning: a panic of the service is reported as a problem.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
