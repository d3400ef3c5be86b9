//! Idle strategies: they decide what a thread does between passes of its agent.

use wire::time::Nanos;

use crate::config::Setting;

/// [`IdleStrategy::GiveWay`] yields after a pass with work if the pass took less than this time.
/// After a longer pass, more work is probably waiting already, so the next pass follows at once.
const SHORT_PASS: Nanos = Nanos::from_micros(10);

/// How long a thread may work without a pause. Then it yields once, even if it has more work. On
/// few cores, threads that wait for its results would otherwise get the core only at the end of its
/// time slice, after about 3 ms on Linux.
const WORK_SPAN_MAX: Nanos = Nanos::from_micros(100);

/// How long a thread sleeps in the state [`ControlledIdle::Park`].
const CONTROLLED_PARK: Nanos = Nanos::from_micros(1);

/// How a thread idles when a pass of its agent did no work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IdleStrategy {
    /// Spin without a pause: lowest latency, needs a core of its own.
    Spin,
    /// Yield the core to other threads that are ready.
    Yield,
    /// Like `Yield`, but also yield after a short pass with work: threads that wait for its result
    /// can then run at once. On few cores they would otherwise wait until this thread has made one
    /// more pass. See [`IdleStrategy::yielding_after_work`].
    GiveWay,
    /// Spin, then yield, then park for increasing spans.
    Backoff {
        /// Passes to spin.
        spins: u32,
        /// Passes to yield after that.
        yields: u32,
        /// First span to park.
        park_min: Nanos,
        /// Longest span to park.
        park_max: Nanos,
    },
    /// Sleep until a socket is readable, a deadline is reached or `span_max` has passed.
    Wait {
        /// Maximum number of idle passes that yield before the thread sleeps. Each pass with work
        /// adds up to 8 yields to a budget, and this value caps the budget. So a thread that only
        /// sends heartbeats sleeps soon.
        yields: u32,
        /// Longest span to sleep, and so the longest delay for work that arrives only through
        /// shared memory.
        span_max: Nanos,
    },
}

impl IdleStrategy {
    /// Aeron's default: 10 spins, then 20 yields, then parks that last 1 us at first and twice as
    /// long each time, up to 1 ms.
    pub const BACKOFF: Self = Self::Backoff {
        spins: 10,
        yields: 20,
        park_min: Nanos::from_micros(1),
        park_max: Nanos::from_millis(1),
    };

    /// Uses almost no CPU time when idle, for machines that are shared or run on batteries.
    pub const WAIT: Self = Self::Wait { yields: 50, span_max: Nanos::from_millis(1) };

    /// Like [`IdleStrategy::WAIT`], but sleeps after at most 5 idle passes instead of 50. This
    /// increases the throughput on few cores. While a thread keeps yielding, the kernel does not
    /// count its core as idle, and so moves no busy thread to it.
    pub const EAGER_WAIT: Self = Self::Wait { yields: 5, span_max: Nanos::from_millis(1) };

    /// Aeron's `controllable`. In a driver, the value of a system counter selects how the thread
    /// idles: see [`ControlledIdle`]. Outside a driver, the thread sleeps for 1 us.
    pub const CONTROLLABLE: Self = Self::Wait { yields: 0, span_max: CONTROLLED_PARK };

    /// Turns `Yield` into `GiveWay`, and returns other strategies unchanged. Use this for threads
    /// whose results other threads wait for, such as those of a driver. Do not use it for a thread
    /// that continues its own work in the next pass.
    #[must_use]
    pub fn yielding_after_work(self) -> Self {
        if self == Self::Yield { Self::GiveWay } else { self }
    }

    /// Sleep for `span` after each pass without work.
    #[must_use]
    pub const fn sleep(span: Nanos) -> Self {
        Self::Backoff { spins: 0, yields: 0, park_min: span, park_max: span }
    }
}

/// Per strategy: its name in options, and the name of Aeron's class. `wait` and `eager-wait` have
/// no class, because Aeron does not have these strategies.
const NAMED_STRATEGIES: [(&str, &str, IdleStrategy); 8] = [
    ("wait", "", IdleStrategy::WAIT),
    ("eager-wait", "", IdleStrategy::EAGER_WAIT),
    ("backoff", "org.agrona.concurrent.BackoffIdleStrategy", IdleStrategy::BACKOFF),
    ("yield", "org.agrona.concurrent.YieldingIdleStrategy", IdleStrategy::Yield),
    ("spin", "org.agrona.concurrent.BusySpinIdleStrategy", IdleStrategy::Spin),
    (
        "sleep-ns",
        "org.agrona.concurrent.SleepingIdleStrategy",
        IdleStrategy::sleep(Nanos::from_micros(1)),
    ),
    (
        "sleep-ms",
        "org.agrona.concurrent.SleepingMillisIdleStrategy",
        IdleStrategy::sleep(Nanos::from_millis(1)),
    ),
    ("controllable", "org.agrona.concurrent.ControllableIdleStrategy", IdleStrategy::CONTROLLABLE),
];

/// The text of a strategy is its name. A strategy with other parameters than those above has no
/// name: [`Setting::show`] then returns `wait` for [`IdleStrategy::Wait`], and `backoff` for
/// [`IdleStrategy::Backoff`], even if the strategy only sleeps.
impl Setting for IdleStrategy {
    fn parse(text: &str) -> Result<Self, String> {
        // Aeron's `noop` starts the next pass at once, almost as `spin` does.
        if matches!(text, "noop" | "org.agrona.concurrent.NoOpIdleStrategy") {
            return Ok(Self::Spin);
        }
        let text = match text {
            // Names from Aeron's C driver and its scripts.
            "sleeping" | "aeron_idle_strategy_sleeping" => "sleep-ns",
            "spinning" | "aeron_idle_strategy_busy_spinning" | "aeron_idle_strategy_noop" => "spin",
            "yielding" | "aeron_idle_strategy_yielding" => "yield",
            "aeron_idle_strategy_backoff" => "backoff",
            other => other,
        };
        // An empty text is invalid: it must not match a strategy without a class.
        let mut strategies = NAMED_STRATEGIES.iter().filter(|_| !text.is_empty());
        let entry = strategies.find(|(name, class, _)| *name == text || *class == text);
        entry.map(|(.., strategy)| *strategy).ok_or_else(|| {
            "expected wait, eager-wait, backoff, yield, spin, noop, sleep-ns, sleep-ms or \
             controllable"
                .to_string()
        })
    }

    fn show(&self) -> String {
        if *self == Self::GiveWay {
            return Self::Yield.show();
        }
        let entry = NAMED_STRATEGIES.iter().find(|(.., strategy)| strategy == self);
        let name = entry.map_or_else(
            || if matches!(self, Self::Wait { .. }) { "wait" } else { "backoff" },
            |(name, ..)| name,
        );
        name.to_string()
    }
}

/// What a thread does after a pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IdleAction {
    /// Start the next pass at once.
    Continue,
    /// Execute the processor's spin-loop hint.
    Spin,
    /// Yield to other threads.
    Yield,
    /// Sleep for this span.
    Park(Nanos),
    /// Wait on the sockets for at most this span.
    Wait(Nanos),
}

/// Values of the system counter that controls [`IdleStrategy::CONTROLLABLE`], as in Aeron.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ControlledIdle {
    /// Start the next pass at once.
    Noop = 1,
    /// Execute the processor's spin-loop hint.
    Spin = 2,
    /// Yield to other threads.
    Yield = 3,
    /// Sleep for 1 us. A driver starts with this value.
    Park = 4,
}

impl ControlledIdle {
    /// What a thread does after a pass without work while the counter has this value. For an
    /// unknown value, the thread parks.
    #[must_use]
    pub const fn action(value: i64) -> IdleAction {
        match value {
            _ if value == Self::Noop as i64 => IdleAction::Continue,
            _ if value == Self::Spin as i64 => IdleAction::Spin,
            _ if value == Self::Yield as i64 => IdleAction::Yield,
            _ => IdleAction::Park(CONTROLLED_PARK),
        }
    }
}

/// Each pass with work adds at most this number to `Idle::yields_left`, the budget of yields before
/// the thread sleeps. After long sleeps a pass adds less: see [`Idle::woke`].
const YIELDS_PER_PASS: u32 = 8;
/// If work arrives sooner than this after a thread began to sleep, yielding would have been better.
const SHORT_SLEEP: Nanos = Nanos::from_micros(50);

/// Counts the idle passes of one thread and decides what it does between passes.
#[derive(Clone, Debug)]
pub struct Idle {
    strategy: IdleStrategy,
    idle_passes: u32,
    /// Number of idle passes that may still yield before the thread sleeps.
    yields_left: u32,
    /// How much the next pass with work adds to `yields_left`.
    yields_per_pass: u32,
    /// Start of the first pass since the last pause. `None` directly after a pause.
    working_since: Option<Nanos>,
    /// How long the thread works before it needs a pause.
    work_span: Nanos,
}

impl Idle {
    /// The state of a thread before its first pass.
    #[must_use]
    pub const fn new(strategy: IdleStrategy) -> Self {
        Self {
            strategy,
            idle_passes: 0,
            yields_left: 0,
            yields_per_pass: YIELDS_PER_PASS,
            working_since: None,
            work_span: WORK_SPAN_MAX,
        }
    }

    /// Called when the thread has slept in [`IdleAction::Wait`]. `after` is the length of the
    /// sleep. After a short sleep, the thread yields more often before it sleeps again. After a
    /// long sleep it yields less often. If this function is never called, the thread yields as
    /// after short sleeps.
    pub fn woke(&mut self, after: Nanos) {
        let is_short = after < SHORT_SLEEP;
        self.yields_per_pass = if is_short { YIELDS_PER_PASS } else { self.yields_per_pass / 2 };
    }

    /// Makes [`IdleStrategy::Wait`] sleep after the next pass without work.
    pub const fn skip_yields(&mut self) {
        self.yields_left = 0;
    }

    /// Whether to yield after a pass with work. `took` returns how long the pass took. It is called
    /// only if the strategy needs this time.
    pub fn yields_after_work(&self, took: impl FnOnce() -> Nanos) -> bool {
        self.strategy == IdleStrategy::GiveWay && took() < SHORT_PASS
    }

    /// Whether to yield after a pass with work because the thread has worked for 100 us or more
    /// without a pause. `now` is the start of this pass. Always `false` for [`IdleStrategy::Spin`].
    /// Report the length of the pause with [`Idle::paused`].
    pub fn needs_pause(&mut self, now: Nanos) -> bool {
        let since = *self.working_since.get_or_insert(now);
        let is_due = self.strategy != IdleStrategy::Spin && now - since >= self.work_span;
        if is_due {
            self.working_since = None;
        }
        is_due
    }

    /// Called when the thread has yielded because of [`Idle::needs_pause`]. `after` is how long the
    /// thread waited to get the core back. The next pause is due only when the thread has worked
    /// for at least that time. Otherwise the thread would get almost no CPU time on a core that it
    /// shares with a thread that never yields.
    pub fn paused(&mut self, after: Nanos) {
        self.work_span = after.max(WORK_SPAN_MAX);
    }

    /// Returns what the thread does after a pass, from the amount of work done and the time until
    /// the next deadline.
    pub fn after(&mut self, done: usize, until_deadline: Nanos) -> IdleAction {
        if done > 0 {
            self.idle_passes = 0;
            if let IdleStrategy::Wait { yields, .. } = self.strategy {
                self.yields_left = (self.yields_left + self.yields_per_pass).min(yields);
            }
            return IdleAction::Continue;
        }
        self.working_since = None;
        let passes = self.idle_passes;
        self.idle_passes = passes.saturating_add(1);
        match self.strategy {
            IdleStrategy::Spin => IdleAction::Spin,
            IdleStrategy::Yield | IdleStrategy::GiveWay => IdleAction::Yield,
            IdleStrategy::Backoff { spins, yields, park_min, park_max } => {
                let first_park = spins.saturating_add(yields);
                if passes < spins {
                    IdleAction::Spin
                } else if passes < first_park {
                    IdleAction::Yield
                } else {
                    let parks = passes - first_park;
                    let span = Nanos(park_min.0.saturating_mul(1 << parks.min(30)));
                    IdleAction::Park(span.min(park_max).min(until_deadline))
                }
            }
            IdleStrategy::Wait { span_max, .. } => {
                if let Some(left) = self.yields_left.checked_sub(1) {
                    self.yields_left = left;
                    IdleAction::Yield
                } else {
                    IdleAction::Wait(span_max.min(until_deadline))
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backoff_spins_yields_then_parks_twice_as_long_each_time_until_work_arrives() {
        let mut idle = Idle::new(IdleStrategy::Backoff {
            spins: 1,
            yields: 1,
            park_min: Nanos(10),
            park_max: Nanos(30),
        });
        let mut next = |done| idle.after(done, Nanos::MAX);
        let actions = [next(0), next(0), next(0), next(0), next(0), next(1), next(0)];
        assert_eq!(
            actions,
            [
                IdleAction::Spin,
                IdleAction::Yield,
                IdleAction::Park(Nanos(10)),
                IdleAction::Park(Nanos(20)),
                IdleAction::Park(Nanos(30)),
                IdleAction::Continue,
                IdleAction::Spin,
            ]
        );
    }

    #[test]
    fn strategies_are_parsed_from_their_names_and_from_aeron_class_names() {
        for (name, class, strategy) in NAMED_STRATEGIES {
            assert_eq!(IdleStrategy::parse(name), Ok(strategy));
            assert_eq!(strategy.show(), name);
            assert!(class.is_empty() || IdleStrategy::parse(class) == Ok(strategy));
        }
        for name in ["noop", "spinning", "aeron_idle_strategy_busy_spinning"] {
            assert_eq!(IdleStrategy::parse(name), Ok(IdleStrategy::Spin));
        }
        assert_eq!(IdleStrategy::parse("yielding"), Ok(IdleStrategy::Yield));
        assert_eq!(IdleStrategy::parse("sleeping"), IdleStrategy::parse("sleep-ns"));
        assert!(IdleStrategy::parse("").is_err() && IdleStrategy::parse("fast").is_err());
        let unnamed = IdleStrategy::Wait { yields: 1, span_max: Nanos(1) };
        assert_eq!(
            (unnamed.show(), IdleStrategy::sleep(Nanos(7)).show()),
            ("wait".into(), "backoff".into())
        );
    }

    #[test]
    fn only_yielding_threads_yield_after_work_and_only_after_short_passes() {
        let yields = |strategy: IdleStrategy, took| {
            Idle::new(strategy.yielding_after_work()).yields_after_work(|| Nanos::from_micros(took))
        };
        assert!(yields(IdleStrategy::Yield, 9) && !yields(IdleStrategy::Yield, 10));
        assert!(!yields(IdleStrategy::Spin, 0) && !yields(IdleStrategy::WAIT, 0));
        let mut idle = Idle::new(IdleStrategy::GiveWay);
        assert_eq!(idle.after(0, Nanos::MAX), IdleAction::Yield);
        assert_eq!(IdleStrategy::GiveWay.show(), "yield");
    }

    #[test]
    fn a_thread_with_continuous_work_yields_once_in_100_us_unless_it_spins() {
        // Each pass takes 10 us. All have work, except the one that begins at `idle_pass`.
        let yields = |strategy, idle_pass: Option<i64>| {
            let mut idle = Idle::new(strategy);
            let mut needs_pause = |micros| {
                let has_work = idle_pass != Some(micros);
                let _ = idle.after(usize::from(has_work), Nanos::MAX);
                has_work && idle.needs_pause(Nanos::from_micros(micros))
            };
            (0..=350).step_by(10).filter(|micros| needs_pause(*micros)).collect::<Vec<_>>()
        };
        assert_eq!(yields(IdleStrategy::Yield, None), [100, 210, 320]);
        assert_eq!(yields(IdleStrategy::WAIT, Some(90)), [200, 310], "an idle pass is a pause");
        assert!(yields(IdleStrategy::Spin, None).is_empty());
    }

    #[test]
    fn a_thread_that_waited_long_for_its_core_works_longer_before_the_next_pause() {
        let mut idle = Idle::new(IdleStrategy::Yield);
        let mut time_until_pause = |after| {
            idle.paused(after);
            let mut needs_pause = |micros| idle.needs_pause(Nanos::from_micros(micros));
            (0..1_000_000).step_by(10).map(i64::from).find(|micros| needs_pause(*micros))
        };
        assert_eq!(time_until_pause(Nanos::from_micros(20)), Some(100));
        assert_eq!(time_until_pause(Nanos::from_millis(3)), Some(3000));
        assert_eq!(time_until_pause(Nanos::from_micros(20)), Some(100));
    }

    #[test]
    fn more_passes_with_work_allow_more_yields_before_the_thread_sleeps() {
        let yields_after = |busy_passes: usize| {
            let mut idle = Idle::new(IdleStrategy::Wait { yields: 50, span_max: Nanos(100) });
            (0..busy_passes)
                .for_each(|_| assert_eq!(idle.after(1, Nanos(9)), IdleAction::Continue));
            (0..100).take_while(|_| idle.after(0, Nanos(9)) == IdleAction::Yield).count()
        };
        assert_eq!([0, 1, 2, 7, 50].map(yields_after), [0, 8, 16, 50, 50]);
    }

    #[test]
    fn long_sleeps_reduce_the_yields_before_the_next_sleep_and_a_short_one_restores_them() {
        let mut idle = Idle::new(IdleStrategy::Wait { yields: 50, span_max: Nanos(100) });
        let mut yields_after = |sleeps: &[i64]| {
            sleeps.iter().for_each(|wait| idle.woke(Nanos::from_micros(*wait)));
            let _ = idle.after(1, Nanos(9));
            (0..100).take_while(|_| idle.after(0, Nanos(9)) == IdleAction::Yield).count()
        };
        assert_eq!([yields_after(&[]), yields_after(&[])], [8, 8], "no sleep was reported");
        // Each long sleep halves the number of yields, and a short sleep restores it.
        assert_eq!([yields_after(&[900]), yields_after(&[900, 70])], [4, 1]);
        assert_eq!([yields_after(&[900]), yields_after(&[900, 20])], [0, 8]);
    }

    #[test]
    fn waiting_ends_at_the_next_deadline() {
        let mut idle = Idle::new(IdleStrategy::Wait { yields: 0, span_max: Nanos(100) });
        assert_eq!(idle.after(0, Nanos(40)), IdleAction::Wait(Nanos(40)));
        assert_eq!(idle.after(0, Nanos::MAX), IdleAction::Wait(Nanos(100)));
    }

    #[test]
    fn the_values_of_the_controlling_counter_are_those_of_aeron() {
        let actions = [1, 2, 3].map(ControlledIdle::action);
        assert_eq!(actions, [IdleAction::Continue, IdleAction::Spin, IdleAction::Yield]);
        for value in [0, 4, 5, -1] {
            assert_eq!(ControlledIdle::action(value), IdleAction::Park(Nanos(1_000)));
        }
    }
}
