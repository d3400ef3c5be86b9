//! Runs a service without a cluster: in tests, and over a recorded log.

pub mod replay;
#[cfg(test)]
pub(crate) mod test_handle;
pub mod testing;
pub mod trace;
