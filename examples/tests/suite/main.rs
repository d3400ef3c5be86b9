//! The integration tests of this crate, in one program.

mod ledger;
mod market;
mod payments;
mod queue;
mod run;
mod versions;
