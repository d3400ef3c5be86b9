//! Sessions and requests for callers that wait for the answer.

pub(crate) mod archive_session;
pub(crate) mod cluster_session;
pub(crate) mod wait;
