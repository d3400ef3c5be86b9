//! [`Pace`]: limits the work that a connection queues in the cluster, in front of other callers.
//!
//! The [window](crate::window) lets callers hand over at least 64 messages, which may be seconds of
//! work. So the connection times one message after the other, and sends only as many as the cluster
//! answers in a moment. The others wait here.

use std::collections::VecDeque;

use runtime::Nanos;

/// A message weighs 1, and 1 more for this many bytes.
const UNIT_BYTES: usize = 8 << 10;
/// The budget rises to this at once, if the time of a single message allows it.
const IDLE_BUDGET: usize = 16;
/// A cluster that has become slow for a single message too may get this much. More could let
/// several loads raise each other's budgets, since each takes the others for the cluster's delay.
const SLOW_BUDGET_MAX: usize = 64;
/// An answer may take this much longer than twice the time of a single message.
const QUEUE_TIME_MAX: Nanos = Nanos::from_millis(50);
/// A leader that takes this long for each short message may be sick. It gives way only once it lags
/// by seconds (docs/internals/progress.md), so holding messages back would keep it in office.
const SICK_TIME: Nanos = Nanos::from_millis(80);

pub(crate) struct Pace {
    /// Of the unanswered messages, and their sum.
    weights: VecDeque<usize>,
    weight: usize,
    budget: usize,
    /// Whether the budget has held a message back since the last measurement.
    was_limiting: bool,
    timed: Option<Timed>,
    quickest: Nanos,
    /// The time of the last message that was sent alone, or of a quicker one after it. The first of
    /// several would not do, because their answers often leave together.
    alone: Nanos,
}

struct Timed {
    sent_at: Nanos,
    /// The messages up to this one, and their weight when it was sent.
    count: usize,
    weight: usize,
    is_alone: bool,
}

impl Pace {
    pub(crate) fn new() -> Self {
        let (weights, weight, was_limiting, timed, alone) = Default::default();
        let (budget, quickest) = (1, Nanos::from_secs(1));
        Self { weights, weight, budget, was_limiting, timed, quickest, alone }
    }

    /// Whether a message that waits may be sent.
    #[inline]
    pub(crate) const fn admits(&mut self) -> bool {
        self.was_limiting |= self.weight >= self.budget;
        self.weight < self.budget
    }

    #[inline]
    pub(crate) fn on_sent(&mut self, length: usize, now: Nanos) {
        let (is_alone, weight) = (self.weights.is_empty(), 1 + length / UNIT_BYTES);
        self.weights.push_back(weight);
        self.weight += weight;
        let timed = self.timed.get_or_insert(Timed { sent_at: now, count: 0, weight, is_alone });
        if timed.sent_at == now {
            *timed =
                Timed { sent_at: now, count: self.weights.len(), weight: self.weight, is_alone };
        }
    }

    /// The time of an election says nothing about the work.
    pub(crate) const fn on_new_leader(&mut self) {
        self.timed = None;
    }

    /// When a single short message has shown that the cluster is slow. Its answer could only
    /// confirm that, and may take seconds, for which all other messages would be held back.
    pub(crate) fn slow_at(&self) -> Nanos {
        let single = self.timed.as_ref().filter(|it| it.weight == 1 && self.budget < IDLE_BUDGET);
        single.map_or(Nanos::MAX, |it| it.sent_at + SICK_TIME)
    }

    /// This many messages are still unanswered.
    #[inline]
    pub(crate) fn on_unanswered(&mut self, count: usize, now: Nanos) {
        if self.slow_at() <= now {
            self.budget = IDLE_BUDGET;
        }
        let answered @ 1.. = self.weights.len().saturating_sub(count) else { return };
        self.weight -= self.weights.drain(..answered).sum::<usize>();
        let Some(timed) = &mut self.timed else { return };
        let latency = now - timed.sent_at;
        timed.count = timed.count.saturating_sub(answered);
        if let Some(Timed { weight, is_alone, .. }) = self.timed.take_if(|it| it.count == 0) {
            self.alone = if is_alone { latency } else { self.alone.min(latency) };
            self.adapt(weight, latency);
        }
    }

    fn adapt(&mut self, weight: usize, latency: Nanos) {
        self.quickest = self.quickest.min(latency);
        let fitting = |single: Nanos| {
            let time = (single + single + QUEUE_TIME_MAX).0;
            (time.saturating_mul(weight as i64) / latency.0.max(1)) as usize
        };
        // A few slow messages may just share a slow sync, which a single one will show.
        let may_be_sick =
            !(2..IDLE_BUDGET).contains(&weight) && latency.0 / weight as i64 >= SICK_TIME.0;
        let if_slow = if may_be_sick { SLOW_BUDGET_MAX } else { fitting(self.alone) };
        let fitting = fitting(self.quickest).max(if_slow.min(SLOW_BUDGET_MAX));
        if fitting < weight {
            self.budget = self.budget.min(fitting.max(1));
        } else {
            // A late single message has raised the budget before its answer.
            let may_grow = self.was_limiting && (weight > 1 || latency < SICK_TIME);
            let most = if may_grow { 4 * self.budget } else { self.budget };
            self.budget = fitting.clamp(self.budget, most.max(IDLE_BUDGET));
        }
        self.was_limiting = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The number of messages in flight after a while. Both times are in microseconds.
    fn settle(pace: &mut Pace, length: usize, (round_trip, each): (i64, i64)) -> usize {
        let (mut now, mut free_at, mut answers) = (0, 0, VecDeque::new());
        pace.on_new_leader();
        for _ in 0..50_000 {
            pace.on_unanswered(answers.len(), Nanos::from_micros(now));
            while answers.len() < 4_096 && pace.admits() {
                pace.on_sent(length, Nanos::from_micros(now));
                free_at = free_at.max(now) + each;
                answers.push_back(free_at + round_trip);
            }
            now = answers.pop_front().unwrap();
        }
        answers.len() + 1
    }

    #[test]
    fn quick_messages_are_not_held_back_also_on_a_far_link() {
        assert_eq!(settle(&mut Pace::new(), 100, (200, 1)), 4_096);
        assert_eq!(settle(&mut Pace::new(), 100, (30_000, 1)), 4_096);
        assert!(settle(&mut Pace::new(), 300_000, (30_000, 500)) > 60);
    }

    #[test]
    fn long_or_slow_messages_shrink_to_a_few() {
        for length in [100, 300_000] {
            let mut pace = Pace::new();
            settle(&mut pace, 100, (200, 1));
            assert!((1..=3).contains(&settle(&mut pace, length, (200, 40_000))));
        }
    }

    #[test]
    fn a_cluster_whose_disks_have_become_slow_still_gets_many_messages_for_each_sync() {
        let mut pace = Pace::new();
        settle(&mut pace, 100, (200, 1));
        assert_eq!(settle(&mut pace, 100, (300_000, 1)), SLOW_BUDGET_MAX);
    }

    #[test]
    fn slow_messages_whose_answers_arrive_together_are_not_taken_for_a_slow_cluster() {
        let (mut pace, mut now) = (Pace::new(), Nanos(0));
        for _ in 0..10 {
            let count = std::iter::from_fn(|| pace.admits().then(|| pace.on_sent(10, now))).count();
            assert!(count <= 7, "{count}");
            now = now + Nanos::from_millis(10 * count as i64);
            pace.on_unanswered(0, now);
        }
    }

    #[test]
    fn other_messages_do_not_wait_for_the_late_answer_to_a_single_short_one() {
        for (length, is_admitted) in [(100, true), (300_000, false)] {
            let mut pace = Pace::new();
            pace.on_sent(length, Nanos(0));
            pace.on_unanswered(1, SICK_TIME - Nanos(1));
            assert!(!pace.admits());
            pace.on_unanswered(1, SICK_TIME);
            assert_eq!((pace.admits(), pace.slow_at()), (is_admitted, Nanos::MAX));
            pace.was_limiting = true;
            pace.on_unanswered(0, Nanos::from_secs(1));
            assert!(pace.budget <= IDLE_BUDGET);
        }
    }

    #[test]
    fn a_sick_leader_gets_enough_messages_to_notice_its_lag() {
        assert_eq!(settle(&mut Pace::new(), 100, (200, 100_000)), SLOW_BUDGET_MAX);
    }
}
