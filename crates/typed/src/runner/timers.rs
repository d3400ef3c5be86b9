//! Fires the timers of a service, and lets an operator list and repeat those that have failed.

use std::io::Write as _;

use cluster_service::library::set_counter;
use cluster_service::{Cluster, TimerId};
use serde::{Deserialize, Serialize};
use wire::cluster::rules::{Alarm, FAILED_TIMERS as REQUEST, Signal};
use wire::counters::table::service::FAILED_TIMERS;

use super::transaction::Handler;
use super::{Runner, is_privileged};
use crate::codec::Refusal;
use crate::context::{ticks_per_milli, time_of};

/// A timer event has this many bytes in the log, so each of its timers has a position of its own.
pub(super) const TIMERS_PER_EVENT: i64 = 64;
const EVENTS_PER_ROUND_MAX: u32 = 1_024;
/// A round may take this many milliseconds longer than the quickest one. Commands wait that long.
const ROUND_MS: i64 = 60;
/// A timer for whose growth the members have no room is tried again after this time.
const POSTPONEMENT_MS: i64 = 1_000;
/// How many failed timers one answer lists, and one command sets again.
const LISTED_MAX: usize = 100;
const RETRIED_MAX: usize = 50_000;

/// While more timers are due than one event fires, each alarm asks for a *round* of events. The
/// time stamps of the alarms show how long the leader took, and are the same on all members.
#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Rounds {
    events: u32,
    began: i64,
    quickest: i64,
}

impl Rounds {
    fn next(last: Option<Self>, time: i64) -> Self {
        let Some(last) = last else { return Self { events: 1, began: time, quickest: i64::MAX } };
        let duration = time - last.began;
        let quickest = last.quickest.min(duration);
        let events = match duration - quickest {
            excess if excess > ROUND_MS => last.events / 2,
            excess if excess < ROUND_MS / 2 => last.events * 2,
            _ => last.events,
        };
        Self { events: events.clamp(1, EVENTS_PER_ROUND_MAX), began: time, quickest }
    }
}

impl Runner {
    pub(super) fn on_timer(&mut self, cluster: &mut Cluster<'_>, timer: TimerId) {
        match Alarm::of(timer.0).filter(|_| self.head.rules > 0) {
            Some(Alarm::First) => self.on_alarm(cluster),
            Some(Alarm::More(_)) => self.fire_due(cluster, TIMERS_PER_EVENT),
            Some(Alarm::Connections) => self.check_connections(cluster),
            None if Signal::of(timer.0).is_some() => {
                return cluster.fail("another service wraps `Typed`: give it to the node itself");
            }
            None => return,
        }
        self.set_alarm(cluster);
        self.make_room();
    }

    fn on_alarm(&mut self, cluster: &mut Cluster<'_>) {
        self.fire_due(cluster, TIMERS_PER_EVENT);
        let time = time_of(cluster);
        let has_more = self.service.next_timer().is_some_and(|it| it.0 <= time);
        self.head.rounds =
            (has_more && self.head.has_failures()).then(|| Rounds::next(self.head.rounds, time));
        for number in 1..self.head.rounds.map_or(1, |it| it.events) {
            cluster.schedule_timer(TimerId(Alarm::More(number).id()), 0);
        }
        self.head.alarm = None;
    }

    pub(super) fn fire_due(&mut self, cluster: &mut Cluster<'_>, count_max: i64) {
        let time = time_of(cluster);
        for offset in (0..count_max).rev() {
            let Some((_, field)) = self.service.next_timer().filter(|it| it.0 <= time) else {
                break;
            };
            let Err(refusal) = self.transact(cluster, offset, Handler::Timer(field)) else {
                continue;
            };
            self.run.end();
            let name = self.service.fields()[field].0;
            match self.service.field_mut(name).and_then(|it| it.as_timers_mut()) {
                Some(timers) if refusal == Refusal::Failed => timers.fail_first(),
                Some(timers) if refusal == Refusal::QuotaExceeded => {
                    timers.postpone_first(time + POSTPONEMENT_MS);
                }
                _ => self.service.fire(field, None),
            }
            self.has_failed_timers = true;
        }
    }

    /// Follows whatever may have changed timers. An alarm that is too early does no harm, so most
    /// changes need no request.
    pub(super) fn set_alarm(&mut self, cluster: &mut Cluster<'_>) {
        if let Some((deadline, _)) = self.service.next_timer()
            && self.head.alarm.is_none_or(|alarm| deadline < alarm)
        {
            self.head.alarm = Some(deadline);
            let deadline = deadline.max(0).saturating_mul(ticks_per_milli(cluster));
            cluster.schedule_timer(TimerId(Alarm::First.id()), deadline);
        }
        if self.has_failed_timers {
            self.show_failed_timers(cluster);
        }
    }

    pub(super) fn show_failed_timers(&mut self, cluster: &mut Cluster<'_>) {
        let count = self.service.failed_timer_count();
        set_counter(cluster, FAILED_TIMERS, count);
        self.has_failed_timers = count > 0;
    }

    /// Whether this is the request of `coracle timers`, from a caller that has every right.
    #[inline]
    pub(super) fn is_about_timers<'a>(
        &self,
        request: &[u8],
        principal: impl Fn() -> &'a [u8],
    ) -> bool {
        request == REQUEST && self.head.has_failures() && is_privileged(principal())
    }

    pub(super) fn list_failed_timers(&self, answer: &mut Vec<u8>) {
        let _ = write!(answer, "failed timers: {}", self.service.failed_timer_count());
        let fields = self.service.fields().into_iter();
        let keys = fields.filter_map(|(name, it)| {
            Some(it.as_timers()?.describe_failed().map(move |key| format!("\n{name}[{key}]")))
        });
        keys.flatten().take(LISTED_MAX).for_each(|line| answer.extend(line.bytes()));
    }

    /// The answer is state, so its text never changes.
    pub(super) fn retry_failed_timers(&mut self, time: i64) {
        self.run.end();
        let (names, mut count): (Vec<_>, _) =
            (self.service.fields().iter().map(|it| it.0).collect(), 0);
        for name in names {
            let timers = self.service.field_mut(name).and_then(|it| it.as_timers_mut());
            count += timers.map_or(0, |it| it.retry(time, RETRIED_MAX - count));
        }
        let left = self.service.failed_timer_count();
        let _ = write!(self.answer, "timers set again: {count}, left for the next call: {left}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The duration of a round after many, in milliseconds.
    fn settled(round_trip: i64, per_event: i64) -> i64 {
        let duration = |it: Rounds| round_trip + per_event * i64::from(it.events);
        let next = |it: Rounds, _| Rounds::next(Some(it), it.began + duration(it));
        duration((0..20).fold(Rounds::next(None, 0), next))
    }

    #[test]
    fn a_round_keeps_the_service_busy_but_not_for_long() {
        assert_eq!([settled(30, 1), settled(1, 1), settled(1, 20)], [62, 33, 81]);
    }
}
