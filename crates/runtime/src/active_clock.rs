//! [`ActiveClock`]: monotonic time that hardly advances while the whole process is paused.

use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use wire::time::{Nanos, Now};

use crate::agent::{Agent, Halt, Work};

/// Monotonic time that advances by at most `step_max` during each pause of the process, for example
/// while its host is suspended, its container is stopped, or other programs use the CPU.
///
/// During a pause, heartbeats collect in sockets and logs. If the pause counted in full, every
/// timeout would expire before the process reads them: followers would leave a live leader, and a
/// driver would drop its clients.
///
/// All agents of a process share one clock, because they compare times with each other. The clock
/// advances normally as long as at least one of their threads runs.
#[derive(Debug)]
pub struct ActiveClock {
    /// The longest span between two updates that counts in full. A longer one counts as a pause.
    step_max: Nanos,
    /// Monotonic time of the host at the last update, in nanoseconds. An update takes a lock, so a
    /// pass updates the clock only if the last update is at least `step_max / 16` old.
    last: AtomicI64,
    /// How far this clock is behind the host's, in nanoseconds: the sum of all pauses, each without
    /// its first `step_max`. Written before `last`.
    paused: AtomicI64,
    /// Held while `last` and `paused` change.
    update_lock: Mutex<()>,
}

impl ActiveClock {
    /// Creates a clock that shows the same time as the host's until the first pause.
    #[must_use]
    pub const fn new(step_max: Nanos, now: Now) -> Self {
        let (last, paused) = (AtomicI64::new(now.mono.0), AtomicI64::new(0));
        Self { step_max, last, paused, update_lock: Mutex::new(()) }
    }

    /// Returns the time of this clock when the host's clock shows `now`, and how far the host's
    /// clock is ahead.
    pub fn read(&self, now: Now) -> (Now, Nanos) {
        // Acquire: pairs with the release in `advance`. A thread that sees a new `last` also sees
        // the pause before it.
        let elapsed = now.mono.0 - self.last.load(Ordering::Acquire);
        if elapsed >= self.step_max.0 / 16 {
            self.advance(now);
        }
        let paused = Nanos(self.paused.load(Ordering::Relaxed));
        (Now { mono: now.mono - paused, ..now }, paused)
    }

    /// Updates `last`. If the span since the last update is longer than `step_max`, adds the excess
    /// to `paused`.
    #[cold]
    fn advance(&self, now: Now) {
        let _guard = self.update_lock.lock().unwrap_or_else(PoisonError::into_inner);
        let elapsed = now.mono.0 - self.last.load(Ordering::Relaxed);
        if elapsed > self.step_max.0 {
            self.paused.fetch_add(elapsed - self.step_max.0, Ordering::Relaxed);
        }
        if elapsed > 0 {
            // Release: pairs with the acquire load in `read`.
            self.last.store(now.mono.0, Ordering::Release);
        }
    }
}

/// An agent whose passes get the time of an [`ActiveClock`].
pub struct ActiveClockAgent<A> {
    agent: A,
    clock: Arc<ActiveClock>,
    /// The latest time that a pass got. No later pass gets an earlier time, although another thread
    /// may add a pause after this thread has read the host's clock.
    latest: Nanos,
}

impl<A: Agent> ActiveClockAgent<A> {
    /// Wraps `agent`. All agents of the process must share `clock`.
    pub const fn new(agent: A, clock: Arc<ActiveClock>) -> Self {
        Self { agent, clock, latest: Nanos(0) }
    }

    /// As [`ActiveClock::read`], but the time never goes back.
    fn read(&mut self, now: Now) -> (Now, Nanos) {
        let (now, paused) = self.clock.read(now);
        self.latest = self.latest.max(now.mono);
        (Now { mono: self.latest, ..now }, paused)
    }
}

impl<A: Agent> Agent for ActiveClockAgent<A> {
    fn name(&self) -> &str {
        self.agent.name()
    }

    fn on_start(&mut self, now: Now) -> Result<(), Halt> {
        let now = self.read(now).0;
        self.agent.on_start(now)
    }

    fn do_work(&mut self, now: Now) -> Result<Work, Halt> {
        let (now, paused) = self.read(now);
        let work = self.agent.do_work(now)?;
        // Without a deadline, the thread that runs the agent sleeps only for milliseconds. Such a
        // short sleep does not count as a pause.
        if work.next_deadline == Nanos::MAX {
            return Ok(work);
        }
        // Limits the deadline, because a sleep longer than `step_max` would count as a pause. Then
        // converts the deadline to the host's clock, because the thread compares it with that
        // clock.
        let deadline_max = now.mono + self.clock.step_max;
        let next_deadline = work.next_deadline.min(deadline_max) + paused;
        Ok(Work { next_deadline, ..work })
    }

    fn clients(&self) -> Option<usize> {
        self.agent.clients()
    }

    fn is_called(&self) -> bool {
        self.agent.is_called()
    }

    fn reads_sockets(&self) -> bool {
        self.agent.reads_sockets()
    }

    fn on_close(&mut self, now: Now) {
        let now = self.read(now).0;
        self.agent.on_close(now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STEP_MAX: Nanos = Nanos::from_millis(100);

    fn at(millis: i64) -> Now {
        Now { mono: Nanos::from_millis(millis), ..Now::default() }
    }

    fn read(clock: &ActiveClock, millis: i64) -> i64 {
        clock.read(at(millis)).0.mono.as_millis()
    }

    #[test]
    fn a_pause_of_any_length_advances_the_clock_by_step_max() {
        let clock = ActiveClock::new(STEP_MAX, at(1_000));
        assert_eq!(read(&clock, 1_010), 1_010);
        assert_eq!(read(&clock, 1_110), 1_110, "a single step must not count as a pause");
        assert_eq!(read(&clock, 13_110), 1_210);
        assert_eq!(read(&clock, 13_150), 1_250);
        assert_eq!(read(&clock, 13_350), 1_350);
        assert_eq!(read(&clock, 13_351), 1_351);
    }

    #[test]
    fn the_clock_advances_normally_while_at_least_one_thread_reads_it() {
        let clock = ActiveClock::new(STEP_MAX, at(0));
        for millis in (0..1_000).step_by(50) {
            assert_eq!(read(&clock, millis), millis);
        }
        assert_eq!(read(&clock, 1_000), 1_000, "another thread must see the same time");
    }

    struct Sleeping {
        passes: Vec<Nanos>,
    }

    impl Agent for Sleeping {
        fn name(&self) -> &'static str {
            "sleeping"
        }

        fn do_work(&mut self, now: Now) -> Result<Work, Halt> {
            self.passes.push(now.mono);
            Ok(Work::NONE.due(now.mono + Nanos::from_millis(10)))
        }
    }

    #[test]
    fn deadlines_use_the_hosts_clock_and_time_never_goes_back() {
        let clock = Arc::new(ActiveClock::new(STEP_MAX, at(0)));
        let mut agent = ActiveClockAgent::new(Sleeping { passes: Vec::new() }, Arc::clone(&clock));
        assert_eq!(agent.do_work(at(5)), Ok(Work::NONE.due(Nanos::from_millis(15))));
        assert_eq!(agent.do_work(at(5_005)), Ok(Work::NONE.due(Nanos::from_millis(5_015))));
        // Another thread reads the clock at 9,000 ms. Only then does this thread run a pass with
        // the host time that it read earlier, 5,006 ms.
        let _ = clock.read(at(9_000));
        let _ = agent.do_work(at(5_006));
        let passes: Vec<i64> = agent.agent.passes.iter().map(|at| at.as_millis()).collect();
        // The pass at 5 ms was too early to update the clock: see `ActiveClock::last`. So the pause
        // that ends with the pass at 5,005 ms begins at 0, and advances the clock to 100 ms. The
        // pass at 5,006 ms gets the same time. Without `latest`, it would get an earlier one.
        assert_eq!(passes, [5, 100, 100]);
        assert_eq!(agent.do_work(at(9_010)).unwrap().next_deadline, Nanos::from_millis(9_020));
    }

    #[test]
    fn an_agent_without_a_deadline_does_not_get_one() {
        let clock = Arc::new(ActiveClock::new(STEP_MAX, at(0)));
        let _ = clock.read(at(60_000));
        struct Idle;
        impl Agent for Idle {
            fn name(&self) -> &'static str {
                "idle"
            }
            fn do_work(&mut self, _now: Now) -> Result<Work, Halt> {
                Ok(Work::NONE)
            }
        }
        assert_eq!(ActiveClockAgent::new(Idle, clock).do_work(at(60_001)), Ok(Work::NONE));
    }
}
