//! Lets a container wait for the files of its snapshot, and keep those of its tables.

use runtime::{Now, Work};

use super::active::{CycleContext, StopReason};
use super::{Container, Running, Stage};
use crate::link::counters::{CommitPosition, next_search_time};

impl Container {
    /// Starts the service once the files of the loaded snapshot are there. If they do not come, the
    /// module may start again from another snapshot.
    pub(super) fn await_files(
        &mut self,
        (commit, recording_id): (CommitPosition, i64),
        running: &mut Running,
        now: Now,
    ) -> Result<(Stage, Work), StopReason> {
        let tables = running.files.tables.as_mut();
        if tables.is_none_or(|it| it.prepare_start(recording_id, &self.host)) {
            return self.start(commit, running, &running.handle.clone(), now);
        }
        running.link.read_ahead()?;
        Ok((Stage::AwaitingFiles { commit, recording_id }, Work::NONE.due(next_search_time(now))))
    }

    pub(super) fn keep_tables(&mut self, running: &mut Running, now: Now) -> Work {
        // Before and after these stages, a report could go to another module than the service's.
        let has_module = matches!(
            running.stage,
            Stage::AwaitingFiles { .. } | Stage::Active(_) | Stage::LaterSnapshot(_)
        );
        let Some(mut tables) = running.files.tables.take_if(|_| has_module) else {
            return Work::NONE;
        };
        let work = tables.poll(&mut self.cycle(running).split().0, now);
        running.files.tables = Some(tables);
        work
    }

    pub(super) fn cycle<'a>(&'a mut self, running: &'a mut Running) -> CycleContext<'a> {
        let Self { config, ports, host, mark, pending_errors, .. } = self;
        let Running { handle, link, files, counters, .. } = running;
        CycleContext { config, ports, handle, host, link, files, counters, mark, pending_errors }
    }
}
