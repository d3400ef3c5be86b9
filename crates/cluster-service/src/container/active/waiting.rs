//! Decides when a service reads ahead for the verdicts on its handlers, and executes what is due.

use runtime::{Now, Work};
use wire::cluster::Role;

use super::{Active, CycleContext, LogState, StopReason};
use crate::container::log_reader::execute_due;
use crate::host::Host;

impl Active {
    /// A service that waits does not vote in time. That costs nothing in a replay or on a standby.
    #[inline]
    pub(super) fn waits_for_verdicts(&self, host: &Host) -> bool {
        let is_replaying = !host.has_joined_live
            && matches!(&self.log, LogState::Reading(reader) if !reader.join.is_live());
        let is_standby = self.is_standby == Some(true) && host.gate.is_active();
        let is_following = || {
            host.event.role != Role::Leader
                && self.next_join.as_ref().is_none_or(|it| it.role != Role::Leader)
        };
        (is_replaying || is_standby || host.expects_verdicts() && is_following())
            && self.termination.is_none()
            && self.requested_ack.is_none()
            && self.commanded_snapshot.is_none()
    }

    /// A pass while entries are read and not executed.
    #[inline(never)]
    pub(super) fn step_ahead(
        &mut self,
        cycle: &mut CycleContext<'_>,
        now: Now,
    ) -> Result<Work, StopReason> {
        if !cycle.host.ahead.has_due() {
            let (work, host) = (self.step_stream(cycle, now)?, &mut *cycle.host);
            let has_log = matches!(self.log, LogState::Reading(_)) || self.is_standby == Some(true);
            let deadline = host.ahead.wait(has_log, now.mono);
            host.failures.is_vote_needed |= deadline.is_none();
            return Ok(work.due(deadline.unwrap_or(now.mono)));
        } else if let Some(due) = cycle.wait(now) {
            return Ok(Work::NONE.due(due));
        }
        let progress = execute_due(cycle.host, cycle.link, (cycle.handle, &*cycle.ports.files))?;
        self.note_live(cycle.host);
        if progress.is_snapshot_due && self.is_standby == Some(false) {
            // A recovery and a snapshot need the same stream of the archive.
            if matches!(self.log, LogState::Recovering(_)) {
                self.log = LogState::None;
            }
            self.begin_snapshot(0, cycle, now)?;
        }
        Ok(Work::done(progress.fragments))
    }

    pub(super) fn note_live(&mut self, host: &mut Host) {
        host.has_joined_live |= self.live_from.take_if(|it| *it <= host.event.position).is_some();
    }
}
