//! Releases of a service: edits with and without higher rules, migrations, and limits.

#![allow(clippy::unwrap_used)] // Helpers of tests.

// The derive macros name their traits by way of the crate `coracle`.
extern crate self as coracle;

mod choices;
mod copies;
mod disk;
mod edits;
mod limits;
mod lookahead;
mod member;
mod messages;
mod migrations;
mod random;
mod room;
mod shop;

mod typed {
    pub(crate) use coracle_typed::*;
    pub(crate) use derive::{Data, State};
}
