//! Layer 8 of ARCHITECTURE.md: checks the consensus core with every order of events, within bounds.
//!
//! Each member runs the real core. [`node`] simulates the member's disk, its archive, and the agent
//! that performs the core's requests. [`world`] computes the states that follow from a state of the
//! cluster, and [`search`] explores them breadth-first. docs/internals/model-check.md explains
//! options, checks and results.
//!
//! Ids such as P1 or H4 in comments are rules of docs/internals/election.md. Ids such as I-17 are
//! invariants of docs/internals/model-check.md.

#![forbid(unsafe_code)]

mod coarse;
mod digest_check;
pub mod fault;
mod fine;
pub mod fork;
pub mod hash;
pub mod lists;
pub mod liveness;
pub mod member;
pub mod message;
pub mod mutation;
pub mod node;
mod older_copy;
pub mod repair;
mod run;
pub mod search;
pub mod setup;
pub mod storage;
pub mod walk;
pub mod world;
