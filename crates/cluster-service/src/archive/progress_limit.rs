//! [`ProgressLimit`]: ends an operation that makes no progress for too long.

use runtime::{Nanos, Now};

/// Limits how long an operation may run without progress. The time is counted from the start of the
/// first pass without progress. The duration of the last pass with progress does not count, because
/// the service may have worked for a long time in that pass.
pub(crate) struct ProgressLimit {
    timeout: Nanos,
    /// When the operation fails; `None` if the last pass made progress.
    deadline: Option<Nanos>,
}

impl ProgressLimit {
    pub(crate) const fn new(timeout: Nanos) -> Self {
        Self { timeout, deadline: None }
    }

    /// Called once in each pass. `now` is the time at which the pass began. After a pass without
    /// progress, returns the time at which the operation will fail, or `None` if it has failed.
    /// After a pass with progress, returns [`Nanos::MAX`].
    pub(crate) fn on_pass(&mut self, has_progressed: bool, now: Now) -> Option<Nanos> {
        if has_progressed {
            self.deadline = None;
            return Some(Nanos::MAX);
        }
        let deadline = *self.deadline.get_or_insert(now.mono + self.timeout);
        (now.mono < deadline).then_some(deadline)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_of_a_pass_with_progress_does_not_count() {
        let at = |nanos| Now { mono: Nanos(nanos), ..Now::default() };
        let mut limit = ProgressLimit::new(Nanos(10));
        assert_eq!(limit.on_pass(true, at(0)), Some(Nanos::MAX));
        // The pass that began at 0 took 100 ns.
        assert_eq!(limit.on_pass(false, at(100)), Some(Nanos(110)));
        assert_eq!(limit.on_pass(false, at(109)), Some(Nanos(110)));
        assert_eq!(limit.on_pass(false, at(110)), None);
    }
}
