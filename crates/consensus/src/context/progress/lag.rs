//! Measures how long work has waited.
//!
//! Each measure adds up the spans between observations. The caller limits these spans, so that a
//! pause of the observer itself does not count against what it observes.

use wire::time::Nanos;

/// Redirects that are further apart than this are not attempts of one client. Aeron's clients try
/// again after 5 s.
const REDIRECT_GAP_MAX: Nanos = Nanos::from_secs(15);

/// How long something has not changed although it has work.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Standstill {
    /// The value at the last observation; `None` if there was no work.
    value: Option<i64>,
    pub(super) duration: Nanos,
}

impl Standstill {
    /// `value` changes with each progress. It is `None` while there is no work.
    pub(super) fn observe(&mut self, value: Option<i64>, span: Nanos) {
        let is_unchanged = value.is_some() && value == self.value;
        self.duration = if is_unchanged { self.duration + span } else { Nanos(0) };
        self.value = value;
    }

    pub(super) const fn is_waiting(&self) -> bool {
        self.value.is_some()
    }
}

/// How long work waits until it is done. Unlike a [`Standstill`], it also shows what advances, but
/// too slowly. One position is measured at a time.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Lag {
    /// The position that is being measured, and for how long it has been due.
    mark: Option<(i64, Nanos)>,
    /// How long the position before it waited.
    last: Nanos,
}

impl Lag {
    /// The work up to `done` is done, and that up to `due` could be.
    pub(super) fn observe(&mut self, done: i64, due: i64, span: Nanos) {
        (self.mark, self.last) = match self.mark {
            _ if done >= due => (None, Nanos(0)),
            Some((mark, age)) if done < mark => (Some((mark, age + span)), self.last),
            reached => (Some((due, Nanos(0))), reached.map_or(Nanos(0), |(_, age)| age)),
        };
    }

    pub(super) fn duration(&self) -> Nanos {
        self.mark.map_or(Nanos(0), |(_, age)| age.max(self.last))
    }
}

/// As the leader: finds out whether clients reach the followers, but not this member.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Ingress {
    /// How long no client has been heard.
    silence: Nanos,
    /// What `silence` was at the first, the second and the last redirect by a follower.
    redirects: [Option<Nanos>; 3],
}

impl Ingress {
    /// Called when a follower reports another redirect. Soon after a client was heard, that may be
    /// a late report of the same client, which has found the leader.
    pub(super) fn on_redirect(&mut self, timeout: Nanos) {
        let [first, second, last] = &mut self.redirects;
        if self.silence < Nanos(timeout.0 / 4) {
            return;
        }
        // A client that asks all members at once causes several reports at the same time.
        if self.silence >= *first.get_or_insert(self.silence) + Nanos(timeout.0 / 4) {
            second.get_or_insert(self.silence);
        }
        *last = Some(self.silence);
    }

    pub(super) fn observe(&mut self, is_silent: bool, span: Nanos) {
        self.silence = if is_silent { self.silence + span } else { Nanos(0) };
        if !is_silent
            || self.redirects[2].is_some_and(|last| last + REDIRECT_GAP_MAX < self.silence)
        {
            self.redirects = [None; 3];
        }
    }

    /// How long clients have failed to arrive. One attempt does not count, because that client may
    /// have ended, and the second one gets time to arrive.
    pub(super) fn failure_duration(&self, timeout: Nanos) -> Nanos {
        match self.redirects {
            [Some(first), Some(second), _] if second + Nanos(timeout.0 / 2) <= self.silence => {
                self.silence - first
            }
            _ => Nanos(0),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SPAN: Nanos = Nanos(10);

    #[test]
    fn a_standstill_begins_with_the_work_and_ends_with_any_progress() {
        let mut standstill = Standstill::default();
        let durations = [None, None, Some(1), Some(1), Some(1), Some(2), None].map(|value| {
            standstill.observe(value, SPAN);
            standstill.duration.0
        });
        assert_eq!(durations, [0, 0, 0, 10, 20, 0, 0]);
    }

    #[test]
    fn a_lag_shows_work_that_advances_too_slowly() {
        let mut lag = Lag::default();
        let steps = [(0, 3), (1, 6), (2, 9), (3, 12), (4, 15), (12, 15), (14, 15), (15, 15)];
        let durations = steps.map(|(done, due)| {
            lag.observe(done, due, SPAN);
            lag.duration().0
        });
        assert_eq!(durations, [0, 10, 20, 20, 20, 10, 10, 0]);
    }

    const TIMEOUT: Nanos = Nanos(100);

    /// The duration of the failure after this many steps of 10, with redirects in the given ones.
    fn failure_after(steps: i64, redirects: &[i64], heard: &[i64]) -> i64 {
        let mut ingress = Ingress::default();
        for step in 1..=steps {
            ingress.observe(!heard.contains(&step), Nanos(10));
            if redirects.contains(&step) {
                ingress.on_redirect(TIMEOUT);
            }
        }
        ingress.failure_duration(TIMEOUT).0
    }

    #[test]
    fn ingress_fails_if_redirected_clients_never_arrive() {
        assert_eq!(failure_after(40, &[20, 30], &[]), 200);
        assert_eq!(failure_after(34, &[20, 30], &[]), 0, "the client may still arrive");
    }

    #[test]
    fn one_redirect_and_late_reports_of_served_clients_are_no_failure() {
        assert_eq!(failure_after(90, &[20, 21], &[]), 0);
        assert_eq!(failure_after(90, &[20, 40, 60], &[19, 39, 59]), 0);
        assert_eq!(failure_after(90, &[20, 30], &[31]), 0);
    }
}
