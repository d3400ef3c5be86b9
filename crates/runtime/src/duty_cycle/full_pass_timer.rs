//! [`FullPassTimer`]: limits how often an agent polls for rare events.

use wire::time::{Nanos, Now};

use crate::agent::Work;

/// Divides the passes of an agent into full and short ones. A short pass handles only frequent
/// events, such as messages. A full pass also checks for rare events, such as requests of other
/// agents. Usually there is one full pass every 131 us.
///
/// Where threads share a core, each pass begins with cold caches, and most of its time goes to
/// checks that find nothing. Rarer full passes help there. With three members and a client on two
/// cores, a round trip took 157 us when there was a full pass every 16 us. It took 129 us when
/// there was one every 131 us. With syncs, whose waits leave the caches even colder, it took 743 us
/// with that interval, and 663 us with one of 2 ms. A [relaxed](FullPassTimer::relaxed) timer has
/// the long interval while its full passes find nothing.
///
/// A short pass leaves requests of other agents unread. So it returns the time of the next full
/// pass as its deadline, and the thread does not sleep past that time. After a full pass the thread
/// may sleep longer.
#[derive(Clone, Debug)]
pub struct FullPassTimer {
    /// The first pass in each span of 2^`span_bits` nanoseconds is full. Spans are counted from the
    /// start of the clock, so that all agents of a thread have their full passes together.
    span_bits: u32,
    /// Whether another agent waits for the next full pass.
    is_awaited: bool,
    /// Until this time all passes are full, because a request is often followed by another one.
    all_full_until: Nanos,
    /// From this time on, spans are long.
    relaxed_from: Option<Nanos>,
    /// Time of the last full pass.
    last_full: Option<Nanos>,
    /// Time of the last pass, full or short.
    last: Option<Nanos>,
    /// The deadline that the last full pass returned in its `Work`.
    due: Nanos,
}

/// A full pass every 2^17 ns, which are 131 us.
const SPAN_BITS: u32 = 17;
/// A full pass every 2^14 ns, which are 16 us, while another agent waits for the next one.
const AWAITED_SPAN_BITS: u32 = 14;
/// A full pass every 2^21 ns, which are 2 ms, while a relaxed timer sees no rare events.
const RELAXED_SPAN_BITS: u32 = 21;
/// A relaxed timer has short spans for this long after a rare event.
const ALERT_SPAN: Nanos = Nanos::from_millis(20);
/// After a request, another one is likely for this long: creating one stream takes several requests
/// between agents.
const ALL_FULL_SPAN: Nanos = Nanos::from_micros(500);

impl Default for FullPassTimer {
    fn default() -> Self {
        Self::new()
    }
}

impl FullPassTimer {
    /// The first pass is a full one.
    #[must_use]
    pub const fn new() -> Self {
        Self {
            span_bits: SPAN_BITS,
            is_awaited: false,
            all_full_until: Nanos(0),
            relaxed_from: None,
            last_full: None,
            last: None,
            due: Nanos(0),
        }
    }

    /// A timer for an agent that calls [`FullPassTimer::on_rare_event`]. The first such event after
    /// a quiet time may wait for 2 ms.
    #[must_use]
    pub const fn relaxed() -> Self {
        Self { relaxed_from: Some(Nanos(i64::MIN)), ..Self::new() }
    }

    /// Called when there was work that only full passes do, or when such work is expected.
    pub fn on_rare_event(&mut self, now: Now) {
        self.relaxed_from = self.relaxed_from.map(|_| now.mono + ALERT_SPAN);
        self.span_bits = self.span_bits.min(SPAN_BITS);
    }

    /// Sets whether another agent waits for the next full pass. If so, full passes come every 16 us
    /// instead of every 131 us.
    pub const fn set_awaited(&mut self, is_awaited: bool) {
        self.is_awaited = is_awaited;
    }

    /// Called in a full pass with the number of requests and responses that it handled. If there
    /// were any, all passes of the next 500 us are full.
    pub fn on_requests(&mut self, count: usize, now: Now) {
        if count > 0 {
            self.all_full_until = now.mono + ALL_FULL_SPAN;
            self.on_rare_event(now);
        }
    }

    /// Called at the start of each pass. Returns whether the pass is a full one.
    ///
    /// Full passes come at regular intervals. A pass is also full in each of these cases:
    ///
    /// - There was a request in the last 500 us.
    /// - The deadline that the last full pass returned has been reached.
    /// - `now` is the same as in the previous pass. This rule is for tests and simulations, which
    ///   stop the clock and repeat passes until no work is left.
    pub fn is_full_pass(&mut self, now: Now) -> bool {
        let now = now.mono;
        let is_repeated = self.last.replace(now) == Some(now);
        self.span_bits = match self.relaxed_from {
            _ if self.is_awaited => AWAITED_SPAN_BITS,
            Some(from) if now >= from => RELAXED_SPAN_BITS,
            _ => SPAN_BITS,
        };
        let is_same_span =
            self.last_full.is_some_and(|last| last.0 >> self.span_bits == now.0 >> self.span_bits);
        if is_same_span && !is_repeated && now < self.due && now >= self.all_full_until {
            return false;
        }
        self.last_full = Some(now);
        true
    }

    /// Called with the work of a full pass. Returns the work with the deadline for the thread. For
    /// 500 us after a request, this deadline is at most 131 us away, because more requests are
    /// likely. Otherwise the deadline of `work` is not changed, so that an idle thread may sleep
    /// longer.
    pub fn after_full_pass(&mut self, work: Work) -> Work {
        self.due = work.next_deadline;
        if self.last_full.is_some_and(|last| last < self.all_full_until) {
            self.after_short_pass(work)
        } else {
            work
        }
    }

    /// Called with the work of a short pass. Returns the work with the time of the next full pass
    /// as its deadline.
    pub fn after_short_pass(&self, work: Work) -> Work {
        let span = self.last_full.map_or(0, |last| (last.0 >> self.span_bits) + 1);
        work.due(self.due.min(Nanos(span << self.span_bits)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs passes at these times. The work of each full pass has the deadline 300,000 ns. Returns
    /// the deadline of each short pass, and `None` for full ones.
    fn passes(is_awaited: bool, times: [i64; 6]) -> [Option<i64>; 6] {
        let mut timer = FullPassTimer::new();
        times.map(|time| {
            if timer.is_full_pass(Now { mono: Nanos(time), ..Now::default() }) {
                timer.set_awaited(is_awaited);
                let _ = timer.after_full_pass(Work::NONE.due(Nanos(300_000)));
                return None;
            }
            Some(timer.after_short_pass(Work::NONE).next_deadline.0)
        })
    }

    #[test]
    fn a_pass_is_full_if_it_begins_a_span_repeats_the_time_or_reaches_the_deadline() {
        let next = Some(131_072);
        let times = [5, 6, 6, 16_384, 131_071, 131_072];
        assert_eq!(passes(false, times), [None, next, None, next, next, None]);
        let deadline = Some(300_000);
        let times = [262_144, 262_145, 299_999, 300_000, 300_001, 393_216];
        assert_eq!(passes(false, times), [None, deadline, deadline, None, None, None]);
    }

    #[test]
    fn full_passes_are_eight_times_as_frequent_while_another_agent_waits() {
        let (first, second) = (Some(16_384), Some(32_768));
        let times = [5, 6, 16_383, 16_384, 16_385, 32_768];
        assert_eq!(passes(true, times), [None, first, first, None, second, None]);
    }

    #[test]
    fn all_passes_are_full_for_a_while_after_a_request() {
        let mut timer = FullPassTimer::new();
        // Runs a pass each microsecond for one millisecond. The first pass handles `requests`
        // requests. Returns the number of full passes.
        let mut full_passes = |from: i64, requests: usize| {
            let mut count = 0;
            for mono in (from..from + 1_000_000).step_by(1_000).map(Nanos) {
                let now = Now { mono, ..Now::default() };
                if timer.is_full_pass(now) {
                    timer.on_requests(if mono.0 == from { requests } else { 0 }, now);
                    let _ = timer.after_full_pass(Work::NONE);
                    count += 1;
                }
            }
            count
        };
        // One millisecond has 8 spans of 131 us. After a request, the passes of the first 500 us
        // are full, and then 4 more.
        assert_eq!([full_passes(0, 0), full_passes(1 << 30, 1)], [8, 504]);
    }

    #[test]
    fn a_relaxed_timer_has_short_spans_only_for_a_while_after_a_rare_event() {
        let now = |mono| Now { mono: Nanos(mono), epoch: wire::time::EpochNanos(0) };
        let next_full_pass = |timer: &mut FullPassTimer, mono| {
            assert!(timer.is_full_pass(now(mono)));
            let _ = timer.after_full_pass(Work::NONE);
            timer.after_short_pass(Work::NONE).next_deadline.0 - mono
        };
        let mut timer = FullPassTimer::relaxed();
        assert_eq!(next_full_pass(&mut timer, 0), 1 << 21);
        timer.on_rare_event(now(0));
        assert_eq!(next_full_pass(&mut timer, 1 << 24), 1 << 17);
        assert_eq!(next_full_pass(&mut timer, 1 << 25), 1 << 21);
    }
}
