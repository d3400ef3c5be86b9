//! The stage of a container whose service has executed what the log later calls failed or skipped.
//! The module and all its services start again, and the container remembers the verdict.

use runtime::{Nanos, Now, Work};
use wire::cluster::fingerprint::ReloadWanted;

use super::active::StopReason;
use super::counters::{CommitPosition, next_search_time};
use super::{Container, Running, Stage};

/// A module of Aeron or of an earlier version does not react.
const TIMEOUT: Nanos = Nanos::from_secs(30);
/// A replay finds older verdicts by itself.
const MISSED_MAX: usize = 1024;

pub(super) struct Reload {
    commit: CommitPosition,
    cause: String,
    deadline: Nanos,
}

impl Container {
    /// The stage that follows a failure of the service, if a reload helps.
    pub(super) fn ask_for_reload(&mut self, cause: &str, now: Now) -> Option<Stage> {
        let verdict = self.host.failures.missed.take().filter(|it| !self.missed.contains(it))?;
        let commit = self.commit.take()?;
        self.missed.truncate(MISSED_MAX - 1);
        self.missed.insert(0, verdict);
        self.host.sessions.disconnect_all();
        let request = ReloadWanted { service_id: self.config.service_id };
        self.host.requests.push(&request, self.host.event.position);
        self.pending_errors.push(
            "the service starts again from its snapshot: it has executed an event that has failed \
             or was skipped on the other members"
                .to_string(),
        );
        let (cause, deadline) = (cause.to_string(), now.mono + TIMEOUT);
        Some(Stage::Reload(Box::new(Reload { commit, cause, deadline })))
    }

    pub(super) fn step_reload(
        &mut self,
        stage: Box<Reload>,
        running: &mut Running,
        now: Now,
    ) -> Result<(Stage, Work), StopReason> {
        if !stage.commit.is_alive(&running.handle) {
            return Err(StopReason::ModuleEnded);
        } else if now.mono >= stage.deadline {
            return Err(StopReason::Failed(stage.cause));
        }
        let (sent, _) = running.link.flush(&mut self.host.requests)?;
        Ok((Stage::Reload(stage), Work::done(sent).due(next_search_time(now))))
    }
}
