//! Measures how long work has waited.
//!
//! Each measure adds up the spans between observations. The caller limits these spans, so that a
//! pause of the observer itself does not count against what it observes.

use wire::time::Nanos;

/// A member that was as slow as all others is excused for at most this long.
const EXCUSE_MAX: Nanos = Nanos::from_secs(60);
/// At most this much of an excuse is left for the next lag. It shrinks by half of the time between.
const CARRIED_EXCUSE_MAX: Nanos = Nanos::from_secs(10);
/// At most this much of a deficit is left for the next lag.
const CARRIED_DEFICIT_MAX: Nanos = Nanos::from_secs(4);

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

/// How the other members fare while this one lags.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Others {
    /// At least one of them keeps up.
    KeepUp,
    /// All that are heard lag too.
    Lag,
    Unknown,
}

/// The time for which this member has lagged while another one kept up, whatever it waited for.
/// It shrinks at most as fast as time passes, so lags in a row add up, as they do for a client.
///
/// If all members lag, it becomes negative: an excuse. After a step that took the others 20 s, this
/// member has twice as long again.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Deficit(pub(super) Nanos);

impl Deficit {
    /// A `lag` below `usual` is not compared, because the others do not report such lags.
    pub(super) fn observe(&mut self, lag: Nanos, usual: Nanos, others: Others, span: Nanos) {
        self.0 = match others {
            // Members that are all slow do not lag at the same moments: one may be a sync ahead.
            _ if lag < usual && self.0 < Nanos(0) => {
                Nanos(self.0.0.max(-CARRIED_EXCUSE_MAX.0) + span.0 / 2)
            }
            _ if lag.0 < usual.0 / 8 => lag.max(self.0 - span),
            // Otherwise the beginning of each slow sync would make up for the end of the last one.
            _ if lag < usual => lag.max(self.0 - Nanos(span.0 / 4)),
            Others::KeepUp => self.0 + span,
            Others::Lag => {
                // Unless it was behind before, a member may need two more rounds of what took all
                // that long: its first sync may have covered less than theirs.
                let rounds = if self.0 < usual + usual { -2 * lag.0 } else { i64::MAX };
                Nanos((self.0.0 - span.0).min(rounds).max(-EXCUSE_MAX.0))
            }
            Others::Unknown => self.0,
        }
        .min(lag + CARRIED_DEFICIT_MAX);
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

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

    #[test]
    fn an_excuse_outlasts_a_short_time_without_a_lag() {
        let (mut deficit, usual) = (Deficit::default(), Nanos(5));
        (0..4).for_each(|_| deficit.observe(Nanos(50), usual, Others::Lag, SPAN));
        deficit.observe(Nanos(0), usual, Others::KeepUp, SPAN);
        assert_eq!(deficit.0, Nanos(-125));
        (0..26).for_each(|_| deficit.observe(Nanos(0), usual, Others::KeepUp, SPAN));
        assert_eq!(deficit.0, Nanos(0));
    }

    #[test]
    fn a_member_is_excused_for_twice_as_long_as_all_have_lagged() {
        let mut deficit = Deficit::default();
        let others = [[Others::Lag; 5], [Others::KeepUp; 5], [Others::KeepUp; 5]].concat();
        let deficits: Vec<_> = (1..)
            .zip(others)
            .map(|(step, others)| {
                deficit.observe(Nanos(step * SPAN.0), Nanos(1), others, SPAN);
                deficit.0.0
            })
            .collect();
        assert_eq!([deficits[4], deficits[9], deficits[14]], [-100, -50, 0]);
    }

    #[test]
    fn lags_just_below_the_limit_add_up_unless_they_are_far_apart() {
        let reaches_limit = |pause| {
            let (mut deficit, round) = (Deficit::default(), (0..100).chain((0..pause).map(|_| 0)));
            round.cycle().take(10_000).map(|step| Nanos(step * SPAN.0)).any(|lag| {
                deficit.observe(lag, Nanos(600), Others::KeepUp, SPAN);
                deficit.0 >= Nanos(1_200)
            })
        };
        assert_eq!([0, 10, 50].map(reaches_limit), [true, true, false]);
    }
}
