//! [`Pace`]: limits the work that a connection queues in the cluster, in front of other callers.
//!
//! The [window](crate::window) lets callers hand over at least 64 messages, which may be seconds of
//! work. So the connection times one message after the other, and sends only as many as the cluster
//! answers in a moment. The others wait here.

use std::collections::VecDeque;

use runtime::Nanos;

/// A message weighs 1, and 1 more for this many bytes.
const UNIT_BYTES: usize = 8 << 10;
const FIRST_BUDGET: usize = 16;
/// A cluster that has become slow for a single message too may get this much. More could let
/// several loads raise each other's budgets, since each takes the others for the cluster's delay.
const SLOW_BUDGET_MAX: usize = 64;
/// An answer may take this much longer than twice the time of a single message.
const QUEUE_TIME_MAX: Nanos = Nanos::from_millis(50);

pub(crate) struct Pace {
    /// Of the unanswered messages, and their sum.
    weights: VecDeque<usize>,
    weight: usize,
    budget: usize,
    /// Whether the budget has held a message back since the last measurement.
    was_limiting: bool,
    timed: Option<Timed>,
    quickest: Nanos,
    /// The time of the last message that had none in front of it.
    alone: Nanos,
}

struct Timed {
    sent_at: Nanos,
    /// The messages up to this one, and their weight when it was sent.
    count: usize,
    weight: usize,
    /// Whether nothing was unanswered before, until the first of them is answered.
    is_first: bool,
}

impl Pace {
    pub(crate) fn new() -> Self {
        let (weights, weight, was_limiting, timed, alone) = Default::default();
        let (budget, quickest) = (FIRST_BUDGET, Nanos::from_secs(1));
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
        let (is_first, weight) = (self.weights.is_empty(), 1 + length / UNIT_BYTES);
        self.weights.push_back(weight);
        self.weight += weight;
        let timed = self.timed.get_or_insert(Timed { sent_at: now, count: 0, weight, is_first });
        if timed.sent_at == now {
            (timed.count, timed.weight) = (self.weights.len(), self.weight);
        }
    }

    /// The time of an election says nothing about the work.
    pub(crate) const fn on_new_leader(&mut self) {
        self.timed = None;
    }

    /// This many messages are still unanswered.
    #[inline]
    pub(crate) fn on_unanswered(&mut self, count: usize, now: Nanos) {
        let answered @ 1.. = self.weights.len().saturating_sub(count) else { return };
        self.weight -= self.weights.drain(..answered).sum::<usize>();
        let Some(timed) = &mut self.timed else { return };
        let latency = now - timed.sent_at;
        if std::mem::take(&mut timed.is_first) {
            (self.alone, self.quickest) = (latency, self.quickest.min(latency));
        }
        timed.count = timed.count.saturating_sub(answered);
        if let Some(Timed { weight, .. }) = self.timed.take_if(|it| it.count == 0) {
            self.adapt(weight, latency);
        }
    }

    fn adapt(&mut self, weight: usize, latency: Nanos) {
        self.quickest = self.quickest.min(latency);
        let fitting = |single: Nanos| {
            let time = (single + single + QUEUE_TIME_MAX).0;
            (time.saturating_mul(weight as i64) / latency.0.max(1)) as usize
        };
        let fitting = fitting(self.quickest).max(fitting(self.alone).min(SLOW_BUDGET_MAX));
        if fitting < weight {
            self.budget = self.budget.min(fitting.max(1));
        } else if self.was_limiting {
            self.budget = fitting.clamp(self.budget, 4 * self.budget);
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
}
