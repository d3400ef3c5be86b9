//! Keeps a thread awake between syncs that follow each other closely.
//!
//! To hand a job to a sleeping thread takes a system call, and often the start of an idle core. On
//! a fast disk, that makes a synced round trip a third longer.

use std::sync::mpsc::Receiver;
use std::thread;

use runtime::Nanos;
use runtime::crowding::Crowding;

use crate::clock::now_mono;

/// The thread stays awake for at most this long, and only if that was enough the last time.
const PAUSE_MAX: Nanos = Nanos::from_micros(250);

#[derive(Default)]
pub(crate) struct NextSync {
    /// When the last job has ended, if that was a sync.
    synced_at: Option<Nanos>,
    was_pause_short: bool,
    crowding: Crowding,
}

impl NextSync {
    pub(crate) const fn on_synced(&mut self, now: Nanos) {
        self.synced_at = Some(now);
    }

    pub(crate) fn on_job(&mut self, now: Nanos) {
        self.was_pause_short = self.synced_at.take().is_some_and(|at| now < at + PAUSE_MAX);
    }

    /// Yields while a job is expected. `None` if the thread should sleep until the next one.
    pub(crate) fn poll<T>(&mut self, jobs: &Receiver<T>) -> Option<T> {
        let mut now = self.synced_at?;
        while self.is_expected(now) {
            if let Ok(job) = jobs.try_recv() {
                return Some(job);
            }
            thread::yield_now();
            let began = std::mem::replace(&mut now, now_mono());
            self.crowding.on_yield(began, now);
        }
        None
    }

    fn is_expected(&self, now: Nanos) -> bool {
        self.was_pause_short
            && self.synced_at.is_some_and(|at| now < at + PAUSE_MAX)
            && !self.crowding.is_crowded(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sync_is_expected_only_after_a_short_pause_and_only_for_a_short_time() {
        let (mut next, at) = (NextSync::default(), Nanos::from_micros);
        next.on_synced(at(0));
        assert!(!next.is_expected(at(0)), "the first sync");
        next.on_job(at(100));
        assert!(!next.is_expected(at(100)), "that job may be no sync");
        next.on_synced(at(200));
        assert!(next.is_expected(at(449)) && !next.is_expected(at(450)));
        next.on_job(at(1_000));
        next.on_synced(at(1_100));
        assert!(!next.is_expected(at(1_100)), "the last pause was long");
    }

    #[test]
    fn on_crowded_cores_the_thread_sleeps_at_once() {
        let mut next = NextSync { was_pause_short: true, ..NextSync::default() };
        next.crowding.on_yield(Nanos(0), Nanos::from_millis(5));
        next.on_synced(Nanos::from_millis(6));
        assert!(!next.is_expected(Nanos::from_millis(6)));
    }
}
