//! The stage `Replacing`: this machine is to take over the member id of another machine, and asks
//! the other members for their consent ([`crate::replacement`]). It takes no part in elections
//! before they have consented, so a request with a wrong member id does not disturb the cluster.

use runtime::{Nanos, Now, Work};

use super::error::StartError;
use super::joining::Joined;
use super::{ConsensusModule, POLL_INTERVAL, Stage, StartupContext};
use crate::counters::Gauge;

/// How long this stage continues after the consent, so that the members can connect to the new
/// machine. The pause is needed because the next stages wait only briefly for a leader's answer.
const ANNOUNCEMENT_TIME: Nanos = Nanos::from_secs(1);

pub(super) struct Replacing {
    pub(super) joined: Joined,
    /// `None` until the members have consented.
    ends_at: Option<Nanos>,
}

impl Replacing {
    pub(super) const fn new(joined: Joined) -> Self {
        Self { joined, ends_at: None }
    }
}

impl ConsensusModule {
    pub(super) fn replace(
        &mut self,
        mut stage: Box<Replacing>,
        now: Now,
    ) -> Result<Work, StartError> {
        let work = stage.joined.step(now)?;
        let Joined { peers, gauges, startup, .. } = &mut stage.joined;
        let StartupContext { machines, settings, directory, .. } = startup;
        let mut findings = Vec::new();
        peers.advance(now, |error| findings.push(error.to_string()));
        let fragments = peers.receive(drop, |error| findings.push(error.to_string()));
        let result = machines.advance(peers, (settings, &self.config.channels), &mut findings, now);
        // This stage may last long, so findings go to the error log now, not when the module runs.
        for text in findings.iter().chain(result.as_ref().err()) {
            directory.mark_file.record_error(now, text);
            if let Some(errors) = gauges.get_mut(Gauge::Errors) {
                errors.add(1);
            }
        }
        result.map_err(StartError::NotReplaced)?;
        if !machines.is_requesting()
            && now.mono >= *stage.ends_at.get_or_insert(now.mono + ANNOUNCEMENT_TIME)
        {
            return self.begin_archive(stage.joined, now);
        }
        self.stage = Stage::Replacing(stage);
        Ok(work.and(Work::done(fragments)).due(now.mono + POLL_INTERVAL))
    }
}
