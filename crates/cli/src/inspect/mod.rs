//! Commands that show the state of a member, an archive, a driver or a host.

pub(crate) mod describe;
pub(crate) mod doctor;
pub(crate) mod errors;
pub(crate) mod feed;
pub(crate) mod log_end;
pub(crate) mod loss;
pub(crate) mod member;
pub(crate) mod place;
pub(crate) mod rows;
pub(crate) mod stat;
pub(crate) mod streams;
pub(crate) mod top;
