//! Timers of services: kept by every member, fired only by the leader.
//!
//! A timer is identified by its correlation id. Timers fire in the order of deadline, then id. To
//! fire a timer, the leader appends a timer event to the log.
//!
//! The consensus module reads the log independently of the services. So it may read the event of a
//! timer long before this member's service reaches the log position at which the service requests
//! that timer. And a leader may fire a timer that its service has just cancelled or moved.
//!
//! One rule gives the same result on all members. **An event settles the timer that has the same
//! id, if the timer was requested at an earlier log position and was due at the event's time.** A
//! settled timer does not fire again.
//!
//! Coracle's services send their log position with each request, so the module knows whether the
//! request or the event came first. Aeron's services send no position. If a request without a
//! position arrives after the event, the event settles the requested timer only if no timer with
//! this id existed when the event was read.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};

use wire::position::Position;

use crate::id::CorrelationId;

/// Maximum number of timer events that the module keeps for requests that arrive later. If a
/// service falls behind by more events than this while its member catches up, timers that have
/// fired may remain. They fire again when this member leads.
const EVENTS_MAX: usize = 1 << 17;

/// The timers of all services of this member. Deadlines are in units of the cluster's time.
#[derive(Clone, Debug, Default)]
pub(crate) struct Timers {
    deadlines: BTreeMap<CorrelationId, i64>,
    by_deadline: BTreeSet<(i64, CorrelationId)>,
    /// Timer events of the log that the services may not have reached yet.
    events: BTreeMap<(CorrelationId, Position), Event>,
    /// Keys of `events`, by position.
    positions: VecDeque<(Position, CorrelationId)>,
    /// Timer events that this leader appended and that are not committed yet: position, timer, and
    /// the deadline that the timer gets again if the event is rolled back.
    uncommitted: VecDeque<(Position, CorrelationId, i64)>,
}

/// A timer event of the log.
#[derive(Clone, Copy, Debug)]
struct Event {
    /// Cluster time at which the leader fired the timer.
    time: i64,
    /// Whether no timer with this id existed when the event was read, so that a later request
    /// without a log position may belong to the event.
    is_unmatched: bool,
}

impl Timers {
    /// A service schedules or moves a timer. If an event in the log settles this request, the timer
    /// is not set. `asked_at` is the log position of the service, if it sends one.
    pub(crate) fn schedule(
        &mut self,
        id: CorrelationId,
        deadline: i64,
        asked_at: Option<Position>,
    ) {
        if !self.is_settled(id, deadline, asked_at) {
            return self.insert(id, deadline);
        }
        self.remove(id);
        // If this leader's event is rolled back, the timer must return with this deadline.
        if let Some(fired) =
            self.uncommitted.iter_mut().rev().find(|(_, fired_id, _)| *fired_id == id)
        {
            fired.2 = deadline;
        }
    }

    /// Whether an event in the log settles this request: see the rule at the top of this file.
    fn is_settled(&mut self, id: CorrelationId, deadline: i64, asked_at: Option<Position>) -> bool {
        // Only events that end beyond `asked_at` come after the request.
        let from = asked_at.map_or(i64::MIN, |position| position.0.saturating_add(1));
        let mut events = self.events.range_mut((id, Position(from))..=(id, Position(i64::MAX)));
        let may_settle = |event: &Event| asked_at.is_some() || event.is_unmatched;
        if events.any(|(_, event)| may_settle(event) && deadline <= event.time) {
            return true;
        }
        if asked_at.is_none() {
            // The check above has found no unmatched event at or after this deadline. A timer never
            // fires early, so all unmatched events belong to earlier requests. The module assumes
            // that the service had read these events before it sent this request. Then all later
            // requests come after these events too, so the events must not settle them.
            let events = self.events.range_mut((id, Position(i64::MIN))..=(id, Position(i64::MAX)));
            events.for_each(|(_, event)| event.is_unmatched = false);
        }
        false
    }

    pub(crate) fn insert(&mut self, id: CorrelationId, deadline: i64) {
        self.remove(id);
        self.deadlines.insert(id, deadline);
        self.by_deadline.insert((deadline, id));
    }

    /// A service cancels a timer. This leader may have appended the timer's event already. If that
    /// event is rolled back, the timer must not return: all other members cancel it too.
    pub(crate) fn cancel(&mut self, id: CorrelationId) {
        self.uncommitted.retain(|&(_, appended, _)| appended != id);
        self.remove(id);
    }

    fn remove(&mut self, id: CorrelationId) {
        if let Some(deadline) = self.deadlines.remove(&id) {
            self.by_deadline.remove(&(deadline, id));
        }
    }

    /// The first timer that is due at `time`, if there is one.
    pub(crate) fn due(&self, time: i64) -> Option<CorrelationId> {
        self.by_deadline.first().filter(|(deadline, _)| *deadline <= time).map(|&(_, id)| id)
    }

    /// The earliest deadline; `None` if no timer is set.
    pub(crate) fn next(&self) -> Option<i64> {
        self.by_deadline.first().map(|&(deadline, _)| deadline)
    }

    /// As the leader: the event of timer `id` was appended. It ends at `position`, and `time` is
    /// its timestamp.
    pub(crate) fn appended(&mut self, id: CorrelationId, position: Position, time: i64) {
        let deadline = self.deadlines.get(&id).copied().unwrap_or_default();
        self.remove(id);
        self.uncommitted.push_back((position, id, deadline));
        self.remember(id, position, Event { time, is_unmatched: false });
    }

    /// The event of timer `id` was read in the log. It ends at `position`, and `time` is its
    /// timestamp.
    pub(crate) fn on_event(&mut self, id: CorrelationId, position: Position, time: i64) {
        let deadline = self.deadlines.get(&id).copied();
        if deadline.is_some_and(|deadline| deadline <= time) {
            self.remove(id);
        }
        self.remember(id, position, Event { time, is_unmatched: deadline.is_none() });
    }

    fn remember(&mut self, id: CorrelationId, position: Position, event: Event) {
        if self.positions.len() == EVENTS_MAX
            && let Some((position, id)) = self.positions.pop_front()
        {
            self.events.remove(&(id, position));
        }
        self.positions.push_back((position, id));
        self.events.insert((id, position), event);
    }

    /// Called when all services have taken a snapshot. They have reached the module's log position,
    /// so all their future requests come after the stored events.
    pub(crate) fn on_snapshot(&mut self) {
        self.events.clear();
        self.positions.clear();
    }

    pub(crate) fn on_commit(&mut self, position: Position) {
        while self.uncommitted.front().is_some_and(|&(appended, ..)| appended <= position) {
            self.uncommitted.pop_front();
        }
    }

    /// Called when an election begins and this member closes its log. `position` is the commit
    /// position of this member. Forgets the timer events beyond `position`, and sets their timers
    /// again, because the next leader may lack these events. Each timer gets the deadline that it
    /// has on all other members, so that snapshots are equal.
    pub(crate) fn roll_back(&mut self, position: Position) {
        while let Some(&(beyond, id)) = self.positions.back().filter(|(at, _)| *at > position) {
            self.positions.pop_back();
            self.events.remove(&(id, beyond));
        }
        for (appended, id, deadline) in core::mem::take(&mut self.uncommitted).into_iter().rev() {
            if appended > position && !self.deadlines.contains_key(&id) {
                self.insert(id, deadline);
            }
        }
    }

    /// All timers by id, as a snapshot contains them.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (CorrelationId, i64)> + '_ {
        self.deadlines.iter().map(|(&id, &deadline)| (id, deadline))
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;

    const A: CorrelationId = CorrelationId(1);
    const B: CorrelationId = CorrelationId(2);

    #[test]
    fn timers_fire_by_deadline_then_id_and_never_early() {
        let mut timers = Timers::default();
        timers.schedule(B, 10, None);
        timers.schedule(A, 10, None);
        timers.schedule(CorrelationId(3), 5, None);
        let mut fired = Vec::new();
        assert_eq!(timers.due(4), None);
        while let Some(id) = timers.due(10) {
            timers.appended(id, Position(fired.len() as i64), 10);
            fired.push(id.0);
        }
        assert_eq!(fired, [3, 1, 2]);
    }

    #[test]
    fn a_timer_fired_by_the_log_before_it_was_scheduled_is_not_scheduled_again() {
        let mut timers = Timers::default();
        timers.on_event(A, Position(64), 12);
        timers.on_event(A, Position(96), 20);
        for deadline in [10, 15, 20] {
            timers.schedule(A, deadline, None);
            assert_eq!(timers.due(i64::MAX), None);
        }
        timers.schedule(A, 21, None);
        assert_eq!(timers.due(21), Some(A));
        timers.schedule(A, 19, None);
        assert_eq!(timers.due(19), Some(A), "moved after all events were read");
    }

    /// The leader fired the timer before it received the cancellation.
    #[test]
    fn the_event_of_a_cancelled_timer_does_not_settle_a_later_one() {
        let mut timers = Timers::default();
        timers.schedule(A, 10, None);
        timers.cancel(A);
        timers.on_event(A, Position(64), 12);
        timers.schedule(A, 20, None);
        assert_eq!(timers.due(20), Some(A));
    }

    #[test]
    fn an_event_does_not_settle_a_timer_that_was_moved_beyond_it() {
        let mut timers = Timers::default();
        timers.schedule(A, 10, None);
        timers.schedule(A, 30, None);
        timers.on_event(A, Position(64), 12);
        assert_eq!(timers.due(30), Some(A));
    }

    #[test]
    fn an_event_settles_only_requests_made_before_it() {
        let mut timers = Timers::default();
        timers.schedule(A, 10, Some(Position(32)));
        timers.on_event(A, Position(128), 20);
        assert_eq!(timers.due(i64::MAX), None);
        timers.schedule(A, 15, Some(Position(64)));
        assert_eq!(timers.due(i64::MAX), None, "moved before it fired, received after");
        timers.schedule(A, 25, Some(Position(96)));
        assert_eq!(timers.due(25), Some(A), "moved to a time after the event");
        timers.schedule(A, 18, Some(Position(96)));
        assert_eq!(timers.due(i64::MAX), None);
        timers.schedule(A, 20, Some(Position(128)));
        assert_eq!(timers.due(20), Some(A), "scheduled because of the event");
    }

    #[test]
    fn a_rolled_back_timer_has_the_deadline_to_which_it_was_moved() {
        let mut timers = Timers::default();
        timers.schedule(A, 10, Some(Position(32)));
        timers.appended(A, Position(128), 20);
        timers.schedule(A, 15, Some(Position(64)));
        assert_eq!(timers.due(i64::MAX), None);
        timers.roll_back(Position(96));
        assert_eq!(timers.iter().collect::<Vec<_>>(), [(A, 15)]);
        timers.schedule(A, 16, Some(Position(64)));
        assert_eq!(timers.due(16), Some(A), "the event was rolled back");
    }

    #[test]
    fn the_later_of_two_rolled_back_events_determines_the_deadline() {
        let mut timers = Timers::default();
        timers.schedule(A, 10, Some(Position(32)));
        timers.appended(A, Position(128), 12);
        timers.schedule(A, 20, Some(Position(64)));
        timers.appended(A, Position(192), 20);
        timers.roll_back(Position(96));
        assert_eq!(timers.iter().collect::<Vec<_>>(), [(A, 20)]);
    }

    #[test]
    fn events_are_dropped_at_a_snapshot_and_above_the_limit() {
        let mut timers = Timers::default();
        timers.on_event(A, Position(32), 12);
        timers.on_snapshot();
        timers.schedule(A, 10, Some(Position(0)));
        assert_eq!(timers.due(10), Some(A));
        // One event more than the limit, so the event of timer 0 is dropped.
        for id in 0..=EVENTS_MAX as i64 {
            timers.on_event(CorrelationId(id), Position(64 + id * 32), 12);
        }
        assert_eq!(timers.events.len(), EVENTS_MAX);
        timers.schedule(CorrelationId(0), 10, Some(Position(0)));
        timers.schedule(CorrelationId(1), 10, Some(Position(0)));
        assert_eq!(timers.iter().map(|(id, _)| id).collect::<Vec<_>>(), [CorrelationId(0)]);
    }

    #[test]
    fn an_uncommitted_timer_event_fires_again_after_leadership_is_lost() {
        let mut timers = Timers::default();
        timers.schedule(A, 10, None);
        timers.schedule(B, 10, None);
        timers.appended(A, Position(64), 10);
        timers.appended(B, Position(96), 10);
        timers.on_commit(Position(64));
        timers.roll_back(Position(64));
        assert_eq!(timers.due(10), Some(B));
        assert_eq!(timers.iter().collect::<Vec<_>>(), [(B, 10)], "as on all other members");
    }

    #[test]
    fn a_timer_cancelled_while_its_event_was_uncommitted_does_not_come_back() {
        let mut timers = Timers::default();
        timers.schedule(A, 10, None);
        timers.schedule(B, 10, None);
        timers.appended(A, Position(64), 10);
        timers.appended(B, Position(96), 10);
        timers.cancel(A);
        timers.roll_back(Position(0));
        assert_eq!(timers.iter().collect::<Vec<_>>(), [(B, 10)], "as on all other members");
    }
}
