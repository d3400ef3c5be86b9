//! The integration tests of this crate, in one program.

extern crate coracle_wire as wire;

mod archive_repair_golden;
mod member_reports_golden;
mod messages_golden;
mod query_golden;
mod retention_golden;
mod transfer_messages;
mod transport_fuzz;
mod transport_golden;
