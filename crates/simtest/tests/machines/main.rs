//! Tests of whole nodes on simulated machines that come and go.

#![allow(clippy::unwrap_used)]

mod fixture;
mod replacement;
mod standby;
