//! Checks the free space on the disk of the archive. When space runs low, the member first warns,
//! then opens no new sessions. Finally it stops, with enough space left for an orderly shutdown.

use std::path::PathBuf;
use std::sync::Arc;

use consensus::{ArchiveInput, Input};
use runtime::files::Files;
use runtime::{Halt, Nanos, Now, Work};

use crate::features::{Feature, Member};
use crate::transport::room::format_bytes;

/// How often free space is checked.
pub(crate) const CHECK_INTERVAL: Nanos = Nanos::from_secs(1);

const PROPERTY: &str = "aeron.archive.low.storage.space.threshold";

/// The archive's directory, and the threshold for its free space. At the threshold or below, the
/// member opens no new sessions. At a quarter of the threshold or below, the member stops.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StorageLimit {
    /// Directory of the recordings: free space is checked on its file system.
    pub path: PathBuf,
    /// The threshold in bytes; 0 switches the checks off.
    pub threshold: u64,
}

/// The stages in which free space runs out.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SpaceLevel {
    /// More than twice the threshold is free.
    #[default]
    Enough,
    /// Up to twice the threshold is free.
    NearThreshold,
    /// At most the threshold is free: the member opens no new sessions.
    Low,
    /// At most a quarter of the threshold is free: the member stops.
    Exhausted,
}

/// Watches the free space, and reports each stage once.
#[derive(Debug, Default)]
pub(crate) struct StorageWatch {
    current: SpaceLevel,
    /// The worst stage that was reported so far. Reset when there is enough space.
    reported: SpaceLevel,
}

impl StorageWatch {
    /// Called with the free space in bytes. Returns the stage, and a warning if the stage is worse
    /// than `reported`.
    pub(crate) fn on_free_space(
        &mut self,
        limit: &StorageLimit,
        free: u64,
    ) -> (SpaceLevel, Option<String>) {
        self.current = space_level(limit.threshold, free);
        if self.current == SpaceLevel::Enough {
            self.reported = SpaceLevel::Enough;
        }
        let is_worse = self.current > self.reported;
        self.reported = self.reported.max(self.current);
        (self.current, is_worse.then(|| describe(limit, free, self.current)))
    }
}

fn space_level(threshold: u64, free: u64) -> SpaceLevel {
    match free {
        _ if threshold == 0 => SpaceLevel::Enough,
        _ if free <= threshold / 4 => SpaceLevel::Exhausted,
        _ if free <= threshold => SpaceLevel::Low,
        _ if free / 2 <= threshold => SpaceLevel::NearThreshold,
        _ => SpaceLevel::Enough,
    }
}

/// The answer to clients that request a session while free space is at the threshold or below.
pub(crate) fn session_refusal(limit: &StorageLimit, free: u64) -> String {
    let (free, threshold) = (format_bytes(free), format_bytes(limit.threshold));
    format!(
        "no new sessions: the leader has {free} of disk space left, the threshold is {threshold}"
    )
}

fn describe(limit: &StorageLimit, free: u64, level: SpaceLevel) -> String {
    let (path, threshold) = (limit.path.display(), format_bytes(limit.threshold));
    let stop = format_bytes(limit.threshold / 4);
    let consequence = match level {
        SpaceLevel::Enough | SpaceLevel::NearThreshold => {
            format!("at the threshold no new sessions are opened, at {stop} this member stops")
        }
        SpaceLevel::Low => format!("no new sessions are opened; at {stop} this member stops"),
        SpaceLevel::Exhausted => {
            "this member stops before the disk is full; free some space and restart it".to_string()
        }
    };
    let free = format_bytes(free);
    format!(
        "low disk space: {free} free in {path}, the threshold is {threshold} ({PROPERTY}): \
         {consequence}"
    )
}

#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct LowSpace(String);

/// Checks the free space at intervals.
pub(crate) struct DiskSpace {
    files: Arc<dyn Files>,
    watch: StorageWatch,
    next_check: Nanos,
}

impl DiskSpace {
    pub(super) fn new(ports: &runtime::Ports) -> Self {
        Self { files: ports.files.clone(), watch: StorageWatch::default(), next_check: Nanos(0) }
    }
}

impl Feature for DiskSpace {
    fn on_full_pass(&mut self, member: &mut Member, now: Now) -> Result<Work, Halt> {
        let Member { core, config, facts, errors, .. } = member;
        let is_due = now.mono >= self.next_check && core.status().halted.is_none();
        let Some(limit) = config.archive_storage.as_ref().filter(|_| is_due) else {
            return Ok(Work::NONE);
        };
        self.next_check = now.mono + CHECK_INTERVAL;
        // If the host does not report free space, the member ends when a write fails.
        let Ok(free) = self.files.usable_space(&limit.path) else { return Ok(Work::NONE) };
        facts.archive_free_bytes = Some(free.try_into().unwrap_or(i64::MAX));
        let (level, warning) = self.watch.on_free_space(limit, free);
        let refusal = (level >= SpaceLevel::Low).then(|| session_refusal(limit, free));
        core.handle(now, Input::SessionRefusal(refusal.as_deref()));
        if level == SpaceLevel::Exhausted {
            facts.storage_failure = warning;
            // The core ends the member, as if the archive were lost.
            core.handle(now, Input::Archive(ArchiveInput::Lost));
        } else {
            errors.report_all(warning.map(LowSpace));
        }
        Ok(Work::NONE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn limit() -> StorageLimit {
        StorageLimit { path: "/data/archive".into(), threshold: 128 * MIB }
    }

    #[test]
    fn each_stage_is_reported_once_until_there_is_enough_space_again() {
        let mut watch = StorageWatch::default();
        let mut stage = |free: u64| {
            let (level, warning) = watch.on_free_space(&limit(), free * MIB);
            (level, warning.is_some())
        };
        assert_eq!(stage(300), (SpaceLevel::Enough, false));
        assert_eq!(stage(256), (SpaceLevel::NearThreshold, true));
        assert_eq!(stage(128), (SpaceLevel::Low, true));
        assert_eq!(stage(200), (SpaceLevel::NearThreshold, false));
        assert_eq!(stage(100), (SpaceLevel::Low, false));
        assert_eq!(stage(32), (SpaceLevel::Exhausted, true));
        assert_eq!(stage(300), (SpaceLevel::Enough, false));
        assert_eq!(stage(200), (SpaceLevel::NearThreshold, true));
    }

    #[test]
    fn every_report_names_path_threshold_and_free_space() {
        for free in [200, 100, 30] {
            let (_, text) = StorageWatch::default().on_free_space(&limit(), free * MIB);
            let text = text.unwrap();
            let free = format!("{free} MiB free in /data/archive, the threshold is 128 MiB");
            assert!(text.contains(&free) && text.contains(PROPERTY), "{text}");
        }
    }

    #[test]
    fn a_threshold_of_0_switches_the_checks_off() {
        let limit = StorageLimit { threshold: 0, ..limit() };
        assert_eq!(StorageWatch::default().on_free_space(&limit, 0), (SpaceLevel::Enough, None));
    }
}
