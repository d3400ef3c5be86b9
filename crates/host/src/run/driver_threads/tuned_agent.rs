//! [`TunedAgent`]: pins the thread of an agent to a CPU, and implements the idle strategy
//! `controllable`. With that strategy, a system counter selects how the thread idles.

use std::path::{Path, PathBuf};

use driver::config::CpuAffinity;
use memory::counters::CounterReader;
use runtime::idle::{ControlledIdle, IdleAction};
use runtime::{Agent, Halt, Now, Work};
use wire::counters::{CounterId, SystemCounter};

use crate::inspect::directory::DriverDirectory;

/// Wraps an agent that has a thread of its own.
pub(super) struct TunedAgent {
    agent: Box<dyn Agent>,
    cpu: Option<usize>,
    /// The directory of the driver, if the thread has the idle strategy `controllable`.
    controlling_driver: Option<PathBuf>,
    /// The system counter of that strategy, once the agent has started.
    control: Option<CounterReader>,
}

impl TunedAgent {
    /// Returns `agent` unwrapped if there is no CPU to pin it to and no controlling driver.
    pub(super) fn wrap(
        agent: Box<dyn Agent>,
        CpuAffinity(cpu): CpuAffinity,
        controlling_driver: Option<&Path>,
    ) -> Box<dyn Agent> {
        if cpu.is_none() && controlling_driver.is_none() {
            return agent;
        }
        let controlling_driver = controlling_driver.map(Path::to_path_buf);
        Box::new(Self { agent, cpu, controlling_driver, control: None })
    }
}

impl Agent for TunedAgent {
    fn name(&self) -> &str {
        self.agent.name()
    }

    fn on_start(&mut self, now: Now) -> Result<(), Halt> {
        if let Some(cpu) = self.cpu {
            os::affinity::pin(cpu).map_err(|error| {
                Halt::Failed(format!("cannot pin {} to CPU {cpu}: {error}", self.agent.name()))
            })?;
        }
        let control = self.controlling_driver.as_deref().map(open_control).transpose();
        self.control = control.map_err(|error| Halt::Failed(error.to_string()))?;
        self.agent.on_start(now)
    }

    fn do_work(&mut self, now: Now) -> Result<Work, Halt> {
        let work = self.agent.do_work(now)?;
        if let Some(control) = self.control.as_ref().filter(|_| work.done == 0) {
            match ControlledIdle::action(control.get()) {
                IdleAction::Park(span) | IdleAction::Wait(span) => os::thread::sleep(span),
                IdleAction::Yield => std::thread::yield_now(),
                IdleAction::Spin => std::hint::spin_loop(),
                IdleAction::Continue => {}
            }
        }
        Ok(work)
    }

    /// The thread may skip passes while the agent reports 0 clients. With the idle strategy
    /// `controllable` no pass may be skipped, because the idling happens in `do_work`. So with that
    /// strategy this returns `None`.
    fn clients(&self) -> Option<usize> {
        self.agent.clients().filter(|_| self.control.is_none())
    }

    fn is_called(&self) -> bool {
        self.agent.is_called()
    }

    fn reads_sockets(&self) -> bool {
        self.agent.reads_sockets()
    }

    fn on_close(&mut self, now: Now) {
        self.agent.on_close(now);
    }
}

fn open_control(directory: &Path) -> Result<CounterReader, Box<dyn std::error::Error>> {
    let id = CounterId(SystemCounter::ControllableIdleStrategy.id());
    Ok(DriverDirectory::open(directory)?.counters().reader(id)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use runtime::Nanos;

    struct IdleAgent;

    impl Agent for IdleAgent {
        fn name(&self) -> &str {
            "idle"
        }

        fn do_work(&mut self, _now: Now) -> Result<Work, Halt> {
            Ok(Work::NONE)
        }
    }

    #[test]
    fn a_controllable_agent_parks_at_first_and_spins_once_the_counter_requests_it() {
        let path = std::env::temp_dir().join(format!("coracle-idle-{}", std::process::id()));
        let mut config = driver::Config::small(&path);
        config.set("aeron.shared.idle.strategy", "controllable").unwrap();
        let _driver = driver::launch(config, &os::ports(None).unwrap(), os::clock::now()).unwrap();
        let mut agent = TunedAgent::wrap(Box::new(IdleAgent), CpuAffinity(None), Some(&path));
        agent.on_start(Now::default()).unwrap();
        // The shortest of many passes, because the scheduler may delay any single one.
        let mut shortest_pass = || {
            let pass = |_| {
                let began = os::clock::now_mono();
                let _ = agent.do_work(Now::default());
                os::clock::now_mono() - began
            };
            (0..200).map(pass).min().unwrap()
        };
        let parked = shortest_pass();
        let id = CounterId(SystemCounter::ControllableIdleStrategy.id());
        let directory = DriverDirectory::open_writable(&path).unwrap();
        let mut counter = directory.counters().writer_unchecked(id).unwrap();
        assert!(counter.replace(ControlledIdle::Park as i64, ControlledIdle::Spin as i64));
        assert!(parked >= Nanos::from_micros(1) && shortest_pass() < Nanos(parked.0 / 2));
        std::fs::remove_dir_all(&path).unwrap();
    }
}
