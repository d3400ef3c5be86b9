//! The stage of a container whose service has executed what the log later calls failed or skipped,
//! has met a damaged table, or has panicked in a snapshot. The module and all its services start
//! again, and the container remembers the verdict, checks the files, or skips that snapshot.

use runtime::{Nanos, Now, Work};
use wire::cluster::fingerprint::ReloadWanted;

use super::active::StopReason;
use super::{Container, Running, Stage};
use crate::link::counters::{CommitPosition, next_search_time};

/// A module of Aeron or of an earlier version does not react.
const TIMEOUT: Nanos = Nanos::from_secs(30);
/// A replay finds older verdicts by itself.
const MISSED_MAX: usize = 1024;

/// The container ends after so many reloads for damage, each within a minute of the one before.
const DAMAGE_RELOADS_MAX: u32 = 8;
const DAMAGE_INTERVAL: Nanos = Nanos::from_secs(60);

pub(super) struct Reload {
    commit: CommitPosition,
    cause: String,
    deadline: Nanos,
}

impl Container {
    /// The stage that follows a failure of the service, if a reload helps.
    pub(super) fn ask_for_reload(&mut self, cause: &str, now: Now) -> Option<Stage> {
        let reason = self.note_damage(now.mono).or_else(|| self.note_missed_verdict());
        let reason = reason.or_else(|| self.note_snapshot_panic())?;
        let commit = self.commit.take()?;
        self.host.sessions.disconnect_all();
        let request = ReloadWanted { service_id: self.config.service_id };
        self.host.requests.push(&request, self.host.event.position);
        self.pending_errors.push(format!("the service starts again from its snapshot: {reason}"));
        let (cause, deadline) = (cause.to_string(), now.mono + TIMEOUT);
        Some(Stage::Reload(Box::new(Reload { commit, cause, deadline })))
    }

    fn note_missed_verdict(&mut self) -> Option<String> {
        let verdict = self.host.failures.missed.take().filter(|it| !self.missed.contains(it))?;
        self.missed.truncate(MISSED_MAX - 1);
        self.missed.insert(0, verdict);
        Some("it has executed an event that has failed or was skipped on the other members".into())
    }

    fn note_snapshot_panic(&mut self) -> Option<String> {
        std::mem::take(&mut self.host.failures.has_panicked_in_snapshot).then(|| {
            self.mark.skip_snapshots_until(self.host.event.position);
            "its state is doubtful after a panic in take_snapshot".to_string()
        })
    }

    fn note_damage(&mut self, now: Nanos) -> Option<String> {
        let (cause, (count, last)) = (self.host.damage()?.cause.clone(), self.damage_reloads);
        self.damage_reloads = (if now < last + DAMAGE_INTERVAL { count + 1 } else { 1 }, now);
        // A query or a flush may have found it, and the service must not be called again.
        self.host.failure = Some(cause);
        self.host.take_failure().filter(|_| self.damage_reloads.0 <= DAMAGE_RELOADS_MAX)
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
