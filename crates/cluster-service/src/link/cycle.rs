//! [`Cycle`]: what the keepers of files use of their container.

use client::Handle;

use super::ModuleLink;
use super::counters::ContainerCounters;
use crate::config::Config;
use crate::host::Host;

/// Lent for one pass of the container's duty cycle.
pub(crate) struct Cycle<'a> {
    pub(crate) config: &'a Config,
    pub(crate) handle: &'a Handle,
    pub(crate) host: &'a mut Host,
    pub(crate) link: &'a mut ModuleLink,
    pub(crate) counters: &'a mut ContainerCounters,
    /// Errors that are not in the error log yet.
    pub(crate) pending_errors: &'a mut Vec<String>,
}
