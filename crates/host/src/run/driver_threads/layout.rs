//! [`ThreadLayout`]: which thread runs which agents of a driver, on which CPU, and how it idles.

use std::io;
use std::path::PathBuf;

use driver::config::{AgentConfig, CpuAffinity, IdleParameters, ThreadConfig};
use driver::{Config, DriverAgents};
use runtime::Agent;
use runtime::idle::IdleStrategy;

use super::DriverStartError;
use super::tuned_agent::TunedAgent;

/// What a thread runs, and how it idles.
type ThreadPlan = (Box<dyn Agent>, IdleStrategy);

#[derive(Clone, Copy)]
enum ThreadingMode {
    Shared,
    SharedNetwork,
    Dedicated,
}

/// The checked options for the threads of a driver.
pub(crate) struct ThreadLayout {
    mode: ThreadingMode,
    directory: PathBuf,
    agents: AgentConfig,
    /// Holds the host's CPU numbers: [`ThreadLayout::new`] has already translated options that were
    /// indices into the CPU set of the process.
    threads: ThreadConfig,
}

impl ThreadLayout {
    /// Checks the threading mode, and that threads can be pinned to the configured CPUs.
    pub(crate) fn new(config: &Config) -> Result<Self, DriverStartError> {
        let name = &config.agents.threading_mode;
        let mode = match name.to_ascii_uppercase().as_str() {
            "SHARED" => ThreadingMode::Shared,
            "SHARED_NETWORK" => ThreadingMode::SharedNetwork,
            "DEDICATED" => ThreadingMode::Dedicated,
            _ => return Err(DriverStartError::ThreadingMode(name.clone())),
        };
        let mut threads = config.threads.clone();
        for (agent, CpuAffinity(cpu)) in [
            ("conductor", &mut threads.conductor_cpu),
            ("sender", &mut threads.sender_cpu),
            ("receiver", &mut threads.receiver_cpu),
        ] {
            let Some(number) = cpu else { continue };
            let is_index = config.threads.cpus_are_indices || config.threads.cpus_are_offsets;
            *number = host_cpu(*number, is_index).map_err(|cause| {
                let text = format!("aeron.{agent}.cpu.affinity={number}: {cause}");
                io::Error::new(io::ErrorKind::InvalidInput, text)
            })?;
        }
        let (directory, agents) = (config.directory.path.clone(), config.agents.clone());
        Ok(Self { mode, directory, agents, threads })
    }

    /// Distributes the agents over threads. Returns the threads in the order in which they will be
    /// stopped.
    pub(crate) fn distribute(&self, driver: DriverAgents) -> Vec<ThreadPlan> {
        let Self { agents, threads, .. } = self;
        let conductor = |agent| {
            self.plan(agent, threads.conductor_cpu, agents.conductor_idle, threads.conductor_idle)
        };
        match self.mode {
            ThreadingMode::Shared => {
                let all = Box::new(driver.together());
                vec![self.plan(all, threads.conductor_cpu, agents.shared_idle, threads.shared_idle)]
            }
            ThreadingMode::SharedNetwork => {
                let (conductor_agent, network) = driver.network_together();
                let (idle, parameters) = (agents.shared_network_idle, threads.shared_network_idle);
                let network = self.plan(Box::new(network), threads.sender_cpu, idle, parameters);
                vec![network, conductor(conductor_agent)]
            }
            ThreadingMode::Dedicated => {
                let (idle, parameters) = (agents.receiver_idle, threads.receiver_idle);
                let receiver = self.plan(driver.receiver, threads.receiver_cpu, idle, parameters);
                let (idle, parameters) = (agents.sender_idle, threads.sender_idle);
                let sender = self.plan(driver.sender, threads.sender_cpu, idle, parameters);
                vec![receiver, sender, conductor(driver.conductor)]
            }
        }
    }

    /// Wraps the agent that runs a whole node, so that its thread is pinned to the conductor's CPU.
    pub(crate) fn on_conductor_cpu(&self, agent: Box<dyn Agent>) -> Box<dyn Agent> {
        TunedAgent::wrap(agent, self.threads.conductor_cpu, None)
    }

    fn plan(
        &self,
        agent: Box<dyn Agent>,
        cpu: CpuAffinity,
        idle: IdleStrategy,
        parameters: Option<IdleParameters>,
    ) -> ThreadPlan {
        if idle == IdleStrategy::CONTROLLABLE {
            // With this strategy `TunedAgent` idles inside each pass, so the thread must not idle
            // between passes.
            return (TunedAgent::wrap(agent, cpu, Some(&self.directory)), IdleStrategy::Spin);
        }
        let idle = parameters.map_or(idle, |parameters| parameters.apply_to(idle));
        (TunedAgent::wrap(agent, cpu, None), idle)
    }
}

/// Translates the value of a CPU option into the host's CPU number. Fails if no thread can be
/// pinned to that CPU.
fn host_cpu(number: usize, is_index: bool) -> Result<usize, String> {
    let allowed = os::affinity::allowed_cpus()
        .map_err(|error| format!("this system cannot pin threads: {error}"))?;
    if is_index {
        let rule = || format!("expected an index into the CPUs of this process, {allowed:?}");
        return allowed.get(number).copied().ok_or_else(rule);
    }
    let rule = |_| format!("expected a CPU that this process may use, such as one of {allowed:?}");
    os::affinity::check(number).map(|()| number).map_err(rule)
}

#[cfg(test)]
mod tests {
    use super::*;
    use runtime::{Halt, Nanos, Now, Work};

    /// An agent that fails in its first pass. The error text lists the CPUs that its thread may
    /// use.
    struct NamedAgent(&'static str);

    impl Agent for NamedAgent {
        fn name(&self) -> &str {
            self.0
        }

        fn do_work(&mut self, _now: Now) -> Result<Work, Halt> {
            Err(Halt::Failed(format!("{:?}", os::affinity::allowed_cpus().ok())))
        }
    }

    fn plans(mode: &str, options: &[(&str, &str)]) -> Result<Vec<ThreadPlan>, DriverStartError> {
        let mut config = Config::default();
        config.agents.threading_mode = mode.to_string();
        options.iter().for_each(|(name, value)| config.set(name, value).unwrap());
        let agents = DriverAgents {
            conductor: Box::new(NamedAgent("conductor")),
            sender: Box::new(NamedAgent("sender")),
            receiver: Box::new(NamedAgent("receiver")),
        };
        Ok(ThreadLayout::new(&config)?.distribute(agents))
    }

    #[test]
    fn each_thread_has_the_idle_strategy_of_its_option() {
        let options = [
            ("aeron.shared.idle.strategy", "spin"),
            ("aeron.sharednetwork.idle.strategy", "yield"),
            ("aeron.conductor.idle.strategy", "sleeping"),
            ("aeron.conductor.idle.strategy.init.args", "70us"),
            ("aeron.sender.idle.strategy", "noop"),
        ];
        let threads = |mode| -> Vec<_> {
            let plans = plans(mode, &options).unwrap().into_iter();
            plans.map(|(agent, idle)| (agent.name().to_string(), idle)).collect()
        };
        let thread = |name: &str, idle| (name.to_string(), idle);
        let conductor = thread("conductor", IdleStrategy::sleep(Nanos::from_micros(70)));
        assert_eq!(threads("SHARED"), [thread("driver", IdleStrategy::Spin)]);
        let network = thread("sender-receiver", IdleStrategy::Yield);
        assert_eq!(threads("SHARED_NETWORK"), [network, conductor.clone()]);
        let receiver = thread("receiver", IdleStrategy::WAIT);
        // Coracle treats Aeron's `noop` like `spin`.
        let sender = thread("sender", IdleStrategy::Spin);
        assert_eq!(threads("DEDICATED"), [receiver, sender, conductor]);
        assert_eq!(threads("shared"), threads("SHARED"));
        assert!(plans("INVOKER", &[]).is_err());
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn each_thread_runs_on_the_cpu_of_its_option() {
        let all = os::affinity::allowed_cpus().unwrap();
        let last_index = (all.len() - 1).to_string();
        let options = [
            ("aeron.driver.cpuset.affinity", "true"),
            ("aeron.conductor.cpu.affinity", "0"),
            ("aeron.sender.cpu.affinity", last_index.as_str()),
        ];
        let network = os::ports(None).unwrap().network;
        let cpus = |mode| -> Vec<Halt> {
            let spawn =
                |(agent, idle)| os::thread::AgentThread::spawn(agent, idle, network.clone());
            let plans = plans(mode, &options).unwrap().into_iter();
            plans.map(|plan| spawn(plan).unwrap().join()).collect()
        };
        let on = |cpus: &[usize]| Halt::Failed(format!("{:?}", Some(cpus)));
        let (first, last) = (&all[..1], &all[all.len() - 1..]);
        assert_eq!(cpus("SHARED"), [on(first)]);
        assert_eq!(cpus("SHARED_NETWORK"), [on(last), on(first)]);
        assert_eq!(cpus("DEDICATED"), [on(&all), on(last), on(first)]);
    }

    #[test]
    fn the_error_for_an_unusable_cpu_names_the_option() {
        for is_index in ["false", "true"] {
            let options = [
                ("aeron.receiver.cpu.affinity", "1023"),
                ("aeron.driver.cpuset.affinity", is_index),
            ];
            let error = plans("DEDICATED", &options).err().unwrap().to_string();
            assert!(error.contains("aeron.receiver.cpu.affinity=1023: "), "{error}");
        }
    }
}
