//! The integration tests of this crate, in one program.

#![allow(clippy::unwrap_used)]

extern crate coracle_consensus as consensus;

mod bench;
mod bugs;
mod catch_up;
mod cluster;
mod holes;
mod lasting;
mod loss;
mod membership;
mod older_copy;
mod open_points;
mod patience;
mod phases;
mod progress;
mod same_actions;
mod termination;
mod unsynced_leader;
mod world;
