//! [`Options`]: what a service may configure.

use std::time::Duration;

use cluster_service::OutboxLimits;

use crate::codec::Codec;

/// The options of a service: see [`Service::configure`](crate::Service::configure).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Options {
    /// For how long the answer to a command with a key is kept. By default that is 24 hours. It is
    /// one hour if `key_bytes` is set, or if the cluster began before format 7.
    pub key_time: Duration,
    /// Set this to keep these answers in so much memory, and not on disk. One principal gets up to
    /// three quarters of what the others leave. Then its new keys are refused, and none is
    /// forgotten early. Before format 7 they are always in memory, in 256 MiB by default.
    pub key_bytes: usize,
    /// Limits of the reports that are not acknowledged.
    pub reports: OutboxLimits,
    /// The encoding of reports.
    pub report_codec: Codec,
    /// The encoding of events; JSON by default.
    pub event_codec: Codec,
    /// A command is refused if it lets the tables in memory grow beyond this many bytes, as
    /// `coracle describe` counts them. By default there is no limit.
    pub memory_quota: usize,
    /// The same for the [tables on disk](crate::DiskTable).
    pub disk_quota: u64,
    /// Memory for the recent changes of all tables and keys on disk; 64 MiB by default. Up to three
    /// times as much more waits for a slow disk. It decides no result.
    pub disk_buffer_bytes: usize,
    /// Memory for the cache of their files; 192 MiB by default. It decides no result.
    pub disk_cache_bytes: usize,
}

impl Default for Options {
    fn default() -> Self {
        let (reports, report_codec) = Default::default();
        Self {
            key_time: Duration::from_secs(3600),
            key_bytes: 256 << 20,
            reports,
            report_codec,
            event_codec: Codec::Json,
            memory_quota: usize::MAX,
            disk_quota: u64::MAX,
            disk_buffer_bytes: 64 << 20,
            disk_cache_bytes: 192 << 20,
        }
    }
}
