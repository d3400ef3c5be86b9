//! The limits of keys, reports and tables. From format 4 on the log sets them, so that a program
//! with other constants replays to the same state.

use std::time::Duration;

use cluster_service::deduplication::disk_keys;
use serde::{Deserialize, Serialize};
use wire::cluster::rules::{DEFAULTS_FORMAT, Limit, LimitState};

use super::Runner;
use crate::context::options::Options;
use crate::service::rules::Sizes;

const KEY_TIME_WITH_DISK: Duration = Duration::from_secs(24 * 3600);

/// What the log has said about a limit.
#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct LoggedLimit {
    value: u64,
    /// The last constant of a leader's program.
    constant: Option<u64>,
    /// Whether an operator has set the value, so that no constant replaces it. Before format 9 it
    /// is false, and neither record nor hash has it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_set: bool,
}

impl Runner {
    pub(super) fn on_constant(&mut self, limit: Limit, value: u64) {
        let (logged, constant) = (self.logged(limit), Some(value));
        if logged.and_then(|it| it.constant) == constant {
            return;
        }
        // A value that an operator has set before format 9 shows only by its difference.
        let is_set = |it: &LoggedLimit| it.is_set || it.constant != Some(it.value);
        let set = logged.filter(|it| self.head.format >= DEFAULTS_FORMAT && is_set(it));
        let value = set.map_or(value, |it| it.value);
        self.log_limit(limit, LoggedLimit { value, constant, is_set: set.is_some() });
    }

    pub(super) fn on_set_limit(&mut self, limit: Limit, value: u64) {
        let constant = self.logged(limit).and_then(|it| it.constant);
        let is_set = self.head.format >= DEFAULTS_FORMAT;
        if !is_set || value != Limit::DEFAULT {
            self.log_limit(limit, LoggedLimit { value, constant, is_set });
        } else if let Some(value) = constant {
            self.log_limit(limit, LoggedLimit { value, constant, is_set: false });
        }
    }

    /// A limit that the log has not named yet has the constant of this program.
    pub(super) fn apply_limits(&mut self) {
        self.constants = self.read_constants();
        self.options = self.constants;
        for &limit in Limit::KNOWN {
            if let Some(LoggedLimit { value, .. }) = self.logged(limit) {
                set(&mut self.options, limit, value);
            }
        }
        self.outbox.set_limits(self.options.reports);
        self.answers.set_key_limits(self.options.key_time, self.options.key_bytes);
        let has_disk = self.head.has_disk();
        disk_keys(&mut self.answers).takes_new_keys =
            has_disk && value_of(&self.options, Limit::KeyBytes) == Limit::VALUE_MAX;
        // Only the log sets a quota, so that programs with other constants refuse alike.
        let quota = |limit| self.logged(limit).map_or(Limit::VALUE_MAX, |it| it.value);
        let quotas = [Limit::MemoryQuota, Limit::DiskQuota].map(quota);
        self.quotas = Some(quotas).filter(|it| *it != [Limit::VALUE_MAX; 2]);
    }

    /// The leader of a new cluster proposes the constants before it knows the format.
    const fn expects_disk(&self) -> bool {
        self.head.has_disk() || self.head.rules == 0
    }

    fn read_constants(&self) -> Options {
        let mut options = Options::default();
        if self.expects_disk() {
            set(&mut options, Limit::KeyBytes, Limit::VALUE_MAX);
        }
        // A program that keeps its keys in memory has chosen that room for an hour.
        let is_on_disk = self.service.options(options).key_bytes >= options.key_bytes;
        if is_on_disk && (self.head.began_with_disk || self.head.rules == 0) {
            options.key_time = KEY_TIME_WITH_DISK;
        }
        self.service.options(options)
    }

    pub(super) fn on_format(&mut self, format: u32) -> Result<(), String> {
        self.run.end();
        self.head.set_format(format)?;
        self.head.began_with_disk |= self.head.has_disk() && self.answers.state_hash() == 0;
        self.apply_limits();
        Ok(())
    }

    /// What the quotas count in memory and on disk.
    fn counted(&self, sizes: Sizes) -> [u64; 2] {
        let counts_timers = self.head.format < DEFAULTS_FORMAT;
        [if counts_timers { sizes.in_memory() } else { sizes.memory }, sizes.disk]
    }

    /// Whether a kind of tables has grown, and is above its quota.
    pub(super) fn exceeds_quota(&self, old: Sizes, new: Sizes) -> bool {
        let [old, new] = [old, new].map(|it| self.counted(it));
        self.quotas.is_some_and(|quotas| (0..2).any(|it| new[it] > old[it].max(quotas[it])))
    }

    pub(super) fn quota_fill_percent(&self) -> usize {
        let counted = self.counted(self.service.sizes());
        let both = counted.into_iter().zip(self.quotas.into_iter().flatten());
        both.map(|(bytes, quota)| (bytes * 100 / quota.max(1)) as usize).max().unwrap_or(0)
    }

    pub(super) fn limit_states(&self) -> Vec<LimitState> {
        let state = |limit| {
            let logged = self.logged(limit).and_then(|it| it.constant);
            LimitState::new(
                value_of(&self.options, limit),
                value_of(&self.constants, limit),
                logged,
            )
        };
        let all = if self.expects_disk() { Limit::KNOWN } else { &Limit::ALL };
        all.iter().copied().map(state).collect()
    }

    fn logged(&self, limit: Limit) -> Option<LoggedLimit> {
        self.head.limits.get(limit.name()).copied()
    }

    fn log_limit(&mut self, limit: Limit, logged: LoggedLimit) {
        if self.head.has_disk() || self.head.is_activated() && Limit::ALL.contains(&limit) {
            self.head.limits.insert(limit.name().to_string(), logged);
            self.apply_limits();
        }
    }
}

fn value_of(options: &Options, limit: Limit) -> u64 {
    let value = match limit {
        Limit::KeyBytes => options.key_bytes as u64,
        Limit::KeyTime => options.key_time.as_millis().try_into().unwrap_or(u64::MAX),
        Limit::ReportRecipients => options.reports.recipients as u64,
        Limit::ReportKeptBytes => options.reports.kept_bytes as u64,
        Limit::ReportWindowBytes => options.reports.window_bytes as u64,
        Limit::MemoryQuota => options.memory_quota as u64,
        Limit::DiskQuota => options.disk_quota,
        _ => 0,
    };
    value.min(Limit::VALUE_MAX)
}

fn set(options: &mut Options, limit: Limit, value: u64) {
    let size = value.try_into().unwrap_or(usize::MAX);
    match limit {
        Limit::KeyBytes => options.key_bytes = size,
        Limit::KeyTime => options.key_time = Duration::from_millis(value),
        Limit::ReportRecipients => options.reports.recipients = size,
        Limit::ReportKeptBytes => options.reports.kept_bytes = size,
        Limit::ReportWindowBytes => options.reports.window_bytes = size,
        Limit::MemoryQuota => options.memory_quota = size,
        Limit::DiskQuota => options.disk_quota = value,
        _ => {}
    }
}
