//! The calls with which a service writes a snapshot.

use super::Host;
use crate::panics::panic_text;
use crate::snapshot::{PendingSnapshot, SnapshotWriter, Step};

impl Host {
    /// Whether the service has begun a snapshot that it has not finished. If so, the next call of
    /// [`Host::take_snapshot`] continues that snapshot.
    pub(crate) const fn has_unfinished_snapshot(&self) -> bool {
        self.has_unfinished_snapshot
    }

    /// See [`Managed::freeze`](crate::managed::Managed::freeze).
    pub(crate) fn freeze(&mut self) -> bool {
        let mut is_frozen = false;
        // The snapshot meets a panic again, and reports it.
        let _ = self.try_call(|it, _| is_frozen = it.as_managed().is_some_and(|it| it.freeze()));
        self.has_unfinished_snapshot |= is_frozen;
        is_frozen
    }

    pub(crate) fn abandon_snapshot(&mut self) {
        let mut is_abandoned = !self.has_unfinished_snapshot;
        if !is_abandoned {
            self.call("abandon_snapshot", |service, _| is_abandoned = service.abandon_snapshot());
        }
        self.has_unfinished_snapshot = !is_abandoned;
    }

    /// Lets the service write the next part of its state.
    ///
    /// A typed service continues after a panic, because it only lends its state to the encoder. A
    /// service on bytes may have changed its state, and is not called again.
    ///
    /// # Errors
    /// The service panicked or failed.
    pub(crate) fn take_snapshot(&mut self, pending: &mut PendingSnapshot) -> Result<Step, String> {
        self.has_unfinished_snapshot = true;
        pending.set_longest(self.requests.longest_message());
        let (mut step, newest) = (Step::More, self.tail.newest());
        let result = self.try_call(|service, cluster| {
            step = service.take_snapshot(cluster, &mut SnapshotWriter::new(pending));
        });
        self.refuse_events_after(newest, "take_snapshot");
        if let Err(panic) = result {
            if self.managed().is_none() {
                self.failures.has_panicked_in_snapshot = true;
                (self.has_unfinished_snapshot, self.is_running) = (false, false);
            }
            return Err(format!("the service panicked in take_snapshot: {}", panic_text(&*panic)));
        }
        if let Some(cause) = &self.failure {
            return Err(format!("the service failed: {cause}"));
        }
        self.has_unfinished_snapshot = step == Step::More;
        pending.failure.take().map_or(Ok(step), Err)
    }
}
