//! Layer 0 of ARCHITECTURE.md: encodes and decodes messages, files and shared memory layouts.
//!
//! The layouts are those of Aeron. If only Coracle uses a layout or field, its documentation says
//! so. Decoders return an error for invalid bytes and never panic. This crate does no I/O, reads no
//! clock and does not access shared memory. The crate `memory` accesses shared memory, with the
//! offsets declared here.

#![no_std]
#![forbid(unsafe_code)]

extern crate alloc;

pub mod archive;
pub mod bytes;
pub mod cluster;
pub mod cnc;
pub mod control;
pub mod counters;
pub mod error_log;
pub mod frame;
mod le;
pub mod log;
pub mod loss_report;
pub mod mark;
pub mod message;
pub mod numbered;
mod open_enum;
pub mod position;
pub mod resolution;
pub mod ring;
pub mod sealed;
pub mod time;
pub mod uri;
