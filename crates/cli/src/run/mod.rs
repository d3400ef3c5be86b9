//! Commands that run until they are stopped.

pub(crate) mod archive;
pub(crate) mod archiving_driver;
pub(crate) mod backup;
pub(crate) mod driver;
pub(crate) mod gateway;
pub(crate) mod monitor;
pub(crate) mod node;
pub(crate) mod properties;
