//! Options of Aeron's C driver for individual threads: their CPUs, and the parameters of their idle
//! strategies.

use runtime::config::Setting;
use runtime::idle::IdleStrategy;
use runtime::{Nanos, config};

use super::AgentConfig;

config! {
    /// The CPU of each thread, and the parameters of its idle strategy.
    pub struct ThreadConfig {
        /// CPU of the conductor's thread, or of the only thread in mode `SHARED`; -1 for any.
        conductor_cpu: CpuAffinity = CpuAffinity(None), "aeron.conductor.cpu.affinity";
        /// CPU of the sender's thread, or of the network thread in mode `SHARED_NETWORK`; -1 for
        /// any.
        sender_cpu: CpuAffinity = CpuAffinity(None), "aeron.sender.cpu.affinity";
        /// CPU of the receiver's thread in mode `DEDICATED`; -1 for any.
        receiver_cpu: CpuAffinity = CpuAffinity(None), "aeron.receiver.cpu.affinity";
        /// Whether the values of `aeron.*.cpu.affinity` are indices into the CPUs that the process
        /// may use. For containers, whose CPUs are not known in advance.
        cpus_are_indices: bool = false, "aeron.driver.cpuset.affinity";
        /// The name of `aeron.driver.cpuset.affinity` from Aeron 1.54 on.
        cpus_are_offsets: bool = false, "aeron.thread.affinity.use.cpuset.offsets";
        /// Parameters of `aeron.shared.idle.strategy`: how long to sleep, as in `50us`, or spins,
        /// yields, first and longest sleep of a backoff, as in `10-20-1us-1ms`.
        shared_idle: Option<IdleParameters> = None, "aeron.shared.idle.strategy.init.args";
        /// Parameters of `aeron.sharednetwork.idle.strategy`, as in `50us` or `10-20-1us-1ms`.
        shared_network_idle: Option<IdleParameters> = None,
            "aeron.sharednetwork.idle.strategy.init.args";
        /// Parameters of `aeron.conductor.idle.strategy`, as in `50us` or `10-20-1us-1ms`.
        conductor_idle: Option<IdleParameters> = None, "aeron.conductor.idle.strategy.init.args";
        /// Parameters of `aeron.sender.idle.strategy`, as in `50us` or `10-20-1us-1ms`.
        sender_idle: Option<IdleParameters> = None, "aeron.sender.idle.strategy.init.args";
        /// Parameters of `aeron.receiver.idle.strategy`, as in `50us` or `10-20-1us-1ms`.
        receiver_idle: Option<IdleParameters> = None, "aeron.receiver.idle.strategy.init.args";
    }
}

impl AgentConfig {
    /// Whether one of the idle strategies is `controllable`.
    pub(crate) fn is_controllable(&self) -> bool {
        let shared = [self.shared_idle, self.shared_network_idle];
        let dedicated = [self.conductor_idle, self.sender_idle, self.receiver_idle];
        shared.iter().chain(&dedicated).any(|idle| *idle == IdleStrategy::CONTROLLABLE)
    }
}

/// The number of the CPU to which a thread is pinned; `None` if the thread may run on any CPU.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CpuAffinity(pub Option<usize>);

impl Setting for CpuAffinity {
    fn parse(text: &str) -> Result<Self, String> {
        if matches!(text, "" | "-1") {
            return Ok(Self(None));
        }
        let cpu = text.parse().map_err(|_| "expected the number of one CPU, or -1 for any")?;
        Ok(Self(Some(cpu)))
    }

    fn show(&self) -> String {
        self.0.map_or_else(|| "-1".to_string(), |cpu| cpu.to_string())
    }
}

/// The parameters of [`IdleStrategy::Backoff`]. A strategy that only sleeps has no spins and no
/// yields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IdleParameters {
    spins: u32,
    yields: u32,
    park_min: Nanos,
    park_max: Nanos,
}

impl IdleParameters {
    /// Returns a strategy with these parameters in place of `strategy`. As in Aeron, strategies
    /// without parameters stay as they are: those that never sleep, and `controllable`.
    #[must_use]
    pub fn apply_to(self, strategy: IdleStrategy) -> IdleStrategy {
        let sleeps = matches!(strategy, IdleStrategy::Backoff { .. } | IdleStrategy::Wait { .. });
        if !sleeps || strategy == IdleStrategy::CONTROLLABLE {
            return strategy;
        }
        let Self { spins, yields, park_min, park_max } = self;
        IdleStrategy::Backoff { spins, yields, park_min, park_max }
    }

    fn from_parts(parts: &[&str]) -> Option<Self> {
        let [spins, yields, first, longest] = match *parts {
            [span] => ["0", "0", span, span],
            _ => parts.try_into().ok()?,
        };
        let (park_min, park_max) = (Nanos::parse(first).ok()?, Nanos::parse(longest).ok()?);
        Some(Self { spins: spins.parse().ok()?, yields: yields.parse().ok()?, park_min, park_max })
    }
}

impl Setting for IdleParameters {
    fn parse(text: &str) -> Result<Self, String> {
        Self::from_parts(&text.split('-').collect::<Vec<_>>()).ok_or_else(|| {
            "expected a duration such as 50us, or spins, yields, first and longest sleep, as in \
             10-20-1us-1ms"
                .to_string()
        })
    }

    fn show(&self) -> String {
        format!("{}-{}-{}-{}", self.spins, self.yields, self.park_min.show(), self.park_max.show())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_parameters_apply_only_to_strategies_that_sleep() {
        let apply = |text, strategy| IdleParameters::parse(text).unwrap().apply_to(strategy);
        assert_eq!(apply("10-20-1us-1ms", IdleStrategy::WAIT), IdleStrategy::BACKOFF);
        let sleep = |span| IdleStrategy::sleep(Nanos::from_micros(span));
        assert_eq!(apply("50us", sleep(1)), sleep(50));
        for strategy in [IdleStrategy::Spin, IdleStrategy::Yield, IdleStrategy::CONTROLLABLE] {
            assert_eq!(apply("50us", strategy), strategy);
        }
        assert_eq!(IdleParameters::parse("1-2-3000-4ms").unwrap().show(), "1-2-3us-4ms");
    }

    #[test]
    fn invalid_parameters_and_cpus_are_refused() {
        for text in ["soon", "-1", "1-2-3", "1-2-3-4-5", "a-2-1us-1ms"] {
            assert!(IdleParameters::parse(text).is_err(), "{text}");
        }
        assert_eq!(CpuAffinity::parse("3"), Ok(CpuAffinity(Some(3))));
        for text in ["-2", "0,1", "0-3"] {
            assert!(CpuAffinity::parse(text).is_err(), "{text}");
        }
    }
}
