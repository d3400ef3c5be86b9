//! The integration tests of this crate, in one program.

mod auctions;
mod ledger;
mod manual;
mod market;
mod payments;
mod queue;
mod run;
mod tickets;
mod versions;
