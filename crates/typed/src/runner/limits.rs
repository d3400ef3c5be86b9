//! The limits of keys and reports. From format 4 on the log sets them, so that a program with other
//! constants replays to the same state.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use wire::cluster::rules::{Limit, LimitState};

use super::Runner;
use crate::Options;

/// What the log has said about a limit.
#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct LoggedLimit {
    value: u64,
    /// The last constant of a leader's program. An operator's value stays until that changes.
    constant: Option<u64>,
}

impl Runner {
    pub(super) fn on_constant(&mut self, limit: Limit, value: u64) {
        if self.logged(limit).and_then(|it| it.constant) != Some(value) {
            self.log_limit(limit, LoggedLimit { value, constant: Some(value) });
        }
    }

    pub(super) fn on_set_limit(&mut self, limit: Limit, value: u64) {
        let constant = self.logged(limit).and_then(|it| it.constant);
        self.log_limit(limit, LoggedLimit { value, constant });
    }

    /// A limit that the log has not named yet has the constant of this program.
    pub(super) fn apply_limits(&mut self) {
        self.options = self.constants;
        for limit in Limit::ALL {
            if let Some(LoggedLimit { value, .. }) = self.logged(limit) {
                set(&mut self.options, limit, value);
            }
        }
        self.outbox.set_limits(self.options.reports);
        self.answers.set_key_limits(self.options.key_time, self.options.key_bytes);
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
        Limit::ALL.map(state).into()
    }

    fn logged(&self, limit: Limit) -> Option<LoggedLimit> {
        self.head.limits.get(limit.name()).copied()
    }

    fn log_limit(&mut self, limit: Limit, logged: LoggedLimit) {
        if self.head.is_activated() {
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
        _ => {}
    }
}
