//! The world: hosts, their processes and clocks, and faults of processes and clocks.

use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use runtime::agent::Agent;
use runtime::invoker::Invoker;
use runtime::random::Rng;
use runtime::{EpochNanos, Halt, Nanos, Now, Ports};

use crate::background::{BackgroundCore, SimWorkers};
use crate::clock::Clock;
use crate::current::CurrentAgent;
use crate::disk::{SimFiles, Store};
use crate::links::LinkFaults;
use crate::lock;
use crate::network::NetworkCore;
use crate::socket::SimNetwork;
use crate::trace::Trace;

/// Identifies a host of one world, counted from 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HostId(pub usize);

/// Identifies a process of one world, counted from 0. Ids are not reused: a restarted process has a
/// new one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ProcessId(pub usize);

/// The timing of a world, and the faults of its links.
#[derive(Clone, Copy, Debug)]
pub struct WorldOptions {
    /// Shortest time between two passes of an agent.
    pub tick_min: Nanos,
    /// Longest time between two passes of an agent that may have work.
    pub tick_max: Nanos,
    /// Longest time between two passes of an agent without work, like the longest sleep of a
    /// thread.
    pub idle_max: Nanos,
    /// Shortest time that a background job takes.
    pub background_min: Nanos,
    /// Longest time that a background job takes.
    pub background_max: Nanos,
    /// The faults of links between hosts, until a test changes them.
    pub link: LinkFaults,
}

impl WorldOptions {
    /// Options drawn from a seed, so that tests with many seeds cover different times between
    /// passes and different durations of background jobs. Links have no faults.
    #[must_use]
    pub fn drawn(seed: u64) -> Self {
        let mut rng = Rng::new(seed, "world options");
        let tick_max = [250, 500, 1_000, 1_000][usize::try_from(rng.below(4)).unwrap_or_default()];
        let background_max = Nanos::from_micros(200 << rng.below(6));
        Self {
            tick_min: Nanos::from_micros(50),
            tick_max: Nanos::from_micros(tick_max),
            idle_max: Nanos::from_millis(10),
            background_min: Nanos::from_micros(20),
            background_max,
            link: LinkFaults::default(),
        }
    }
}

pub(crate) struct Host {
    name: String,
    addresses: Vec<IpAddr>,
    pub(crate) store: Arc<Store>,
    pub(crate) clock: Clock,
    /// World time until which the disk is stalled.
    pub(crate) stalled_until: Nanos,
    /// Number of events so far that may have created work for the agents of this host.
    pub(crate) change_count: u64,
}

/// An agent, with the time of its next step and the counts of its passes.
pub(crate) struct ScheduledAgent {
    pub(crate) invoker: Invoker,
    /// [`AgentProfile`] explains `passes`, `busy` and `overdue`.
    pub(crate) passes: u64,
    pub(crate) busy: u64,
    pub(crate) overdue: u64,
    /// The agent is paused until this time.
    pub(crate) paused_until: Nanos,
    /// The agent waits for its disk until this time. [`World::repair_disk`] ends the wait earlier.
    pub(crate) disk_blocked_until: Nanos,
    /// The `change_count` of the host after the last step of this agent.
    pub(crate) seen_changes: u64,
    /// Whether the last step did work, or a datagram or the outcome of a job has arrived for the
    /// agent since then.
    pub(crate) has_pending_work: bool,
    /// When the agent is stepped next, unless it gets work earlier.
    pub(crate) wake_at: Nanos,
}

/// How often an agent was stepped. Many busy or overdue passes make a test slow, because time then
/// advances in small steps.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AgentProfile {
    /// The process of the agent.
    pub process: ProcessId,
    /// The name of the agent.
    pub name: String,
    /// All passes of the agent.
    pub passes: u64,
    /// Passes in which the agent did work.
    pub busy: u64,
    /// Passes in which the agent did no work and returned a deadline that had already passed.
    pub overdue: u64,
}

pub(crate) struct Process {
    pub(crate) host: HostId,
    pub(crate) agents: Vec<ScheduledAgent>,
    pub(crate) paused_until: Nanos,
    alive: Arc<AtomicBool>,
    ports: Ports,
}

/// A simulated world. See the crate's documentation.
pub struct World {
    seed: u64,
    mounts: crate::disk::Mounts,
    pub(crate) options: WorldOptions,
    /// See [`World::set_timer_slack`].
    pub(crate) timer_slack: Nanos,
    pub(crate) now: Nanos,
    pub(crate) rng: Rng,
    /// Decides whether a power cut loses bytes that were appended to the last durable block of a
    /// file. It is used for nothing else.
    pub(crate) append_rng: Rng,
    pub(crate) hosts: Vec<Host>,
    pub(crate) processes: Vec<Option<Process>>,
    pub(crate) network: Arc<Mutex<NetworkCore>>,
    pub(crate) background: Arc<Mutex<BackgroundCore>>,
    pub(crate) trace: Trace,
    pub(crate) passes: u64,
    /// The agents that are stepped at the present time, in the order of their steps. Each entry
    /// holds the index of a process, and the index of an agent of that process. The vector is a
    /// field only so that its memory is reused.
    pub(crate) order: Vec<(usize, usize)>,
    /// The agent that is being stepped.
    pub(crate) current: CurrentAgent,
}

impl ScheduledAgent {
    fn new(agent: Box<dyn Agent>) -> Self {
        Self {
            invoker: Invoker::new(agent),
            passes: 0,
            busy: 0,
            overdue: 0,
            paused_until: Nanos(0),
            disk_blocked_until: Nanos(0),
            seen_changes: 0,
            has_pending_work: true,
            wake_at: Nanos(0),
        }
    }
}

/// What all wall clocks show at the start of a world: 2026-01-01 UTC, in nanoseconds since 1970.
pub(crate) const EPOCH_START: i64 = 1_767_225_600_000_000_000;

impl World {
    /// An empty world with options drawn from the seed.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self::with_options(seed, WorldOptions::drawn(seed))
    }

    /// An empty world with these options.
    #[must_use]
    pub fn with_options(seed: u64, options: WorldOptions) -> Self {
        Self {
            seed,
            options,
            timer_slack: Nanos(0),
            mounts: Arc::default(),
            now: Nanos(0),
            rng: Rng::new(seed, "schedule"),
            append_rng: Rng::new(seed, "lost appends"),
            hosts: Vec::new(),
            processes: Vec::new(),
            network: Arc::new(Mutex::new(NetworkCore::new(Rng::new(seed, "network")))),
            background: Arc::new(Mutex::new(BackgroundCore::new(
                Rng::new(seed, "background"),
                options.background_min,
                options.background_max,
            ))),
            trace: Trace::default(),
            passes: 0,
            order: Vec::new(),
            current: CurrentAgent::default(),
        }
    }

    /// Provides a key file on all hosts, as a mounted secret is: no fault of a disk affects it.
    pub fn mount(&mut self, path: impl Into<std::path::PathBuf>, content: impl Into<Vec<u8>>) {
        lock(&self.mounts).insert(path.into(), content.into());
    }

    /// Adds a host. Its name resolves to its addresses. Each host also has loopback addresses.
    ///
    /// # Panics
    /// When an address belongs to another host, or is loopback, multicast or unspecified.
    pub fn add_host(&mut self, name: &str, addresses: &[IpAddr]) -> HostId {
        let id = HostId(self.hosts.len());
        lock(&self.network).add_host(name, addresses, self.options.link);
        let mut rng = Rng::new(self.seed, name);
        let store = Arc::new(Store::default());
        let time = EpochNanos(self.now.0.saturating_add(EPOCH_START));
        store.faults().set_time(time);
        store.memory_faults().set_time(time);
        self.hosts.push(Host {
            name: name.to_owned(),
            addresses: addresses.to_vec(),
            store,
            // The monotonic clock starts at a random value of up to about 18 minutes.
            clock: Clock::new(Nanos(1 + rng.below(1 << 40).cast_signed()), EPOCH_START),
            stalled_until: Nanos(0),
            change_count: 1,
        });
        id
    }

    /// Starts a process. `build` gets the `Ports` of the process (its network, files and background
    /// jobs), and returns its agents. The agents are stepped from the world's next step on, each as
    /// if it had its own thread. On a frozen host they are stepped only when the freeze has ended.
    ///
    /// If `build` returns no agents, a test can use the ports itself while the world is not
    /// running. The test then steps its own agents with the time from [`World::now`], and calls
    /// [`World::wake`] afterwards.
    pub fn spawn(
        &mut self,
        host: HostId,
        build: impl FnOnce(&Ports) -> Vec<Box<dyn Agent>>,
    ) -> ProcessId {
        self.spawn_with(host, false, build)
    }

    /// Starts a process without agents, through which a test observes a host. Read faults of the
    /// disk do not affect it.
    pub fn spawn_observer(&mut self, host: HostId) -> ProcessId {
        self.spawn_with(host, true, |_| Vec::new())
    }

    fn spawn_with(
        &mut self,
        host: HostId,
        is_observer: bool,
        build: impl FnOnce(&Ports) -> Vec<Box<dyn Agent>>,
    ) -> ProcessId {
        let id = ProcessId(self.processes.len());
        let alive = Arc::new(AtomicBool::new(true));
        let store = Arc::clone(&self.hosts[host.0].store);
        let files = Arc::new(SimFiles::new(
            store,
            id,
            Arc::clone(&alive),
            is_observer,
            self.mounts.clone(),
        ));
        let ports = Ports {
            network: Arc::new(SimNetwork::new(
                Arc::clone(&self.network),
                (host, id),
                self.current.clone(),
            )),
            files: files.clone(),
            workers: Arc::new(SimWorkers::new(
                Arc::clone(&self.background),
                Arc::clone(&self.network),
                files,
                (host, id),
                self.current.clone(),
                Rng::new(self.seed.wrapping_add(id.0 as u64), "entropy"),
            )),
            seed: Rng::new(self.seed.wrapping_add(id.0 as u64), "process").next_u64(),
            process_id: 1_000 + i64::try_from(id.0).unwrap_or_default(),
        };
        if !is_observer {
            // The first process after a power cut counts as the boot of the host. From then on the
            // host refuses datagrams to unused ports, instead of ignoring them.
            lock(&self.network).set_power(host, true);
        }
        let mut agents: Vec<_> = build(&ports).into_iter().map(ScheduledAgent::new).collect();
        // No thread starts before the launch has finished its work on the disk.
        let Host { store, stalled_until, .. } = &self.hosts[host.0];
        if let time @ Nanos(1..) = store.faults().take_blocked_time() {
            let until = (self.now + time).max(*stalled_until);
            agents.iter_mut().for_each(|agent| agent.disk_blocked_until = until);
        }
        let paused_until = self.hosts[host.0].clock.frozen_until();
        let process = Process { host, agents, paused_until, alive, ports };
        self.processes.push(Some(process));
        // The constant distinguishes a start from other events of a process: see `Trace::mix`.
        self.trace.mix(0x5057 ^ id.0 as u64);
        self.wake(host);
        id
    }

    /// Ends a process as SIGKILL does: its agents are not closed and send nothing, its locks are
    /// released, and its unfinished background jobs are dropped. Files and shared memory stay as
    /// they are. Does nothing if the process has already ended.
    pub fn kill(&mut self, process: ProcessId) {
        let Some(ended) = self.processes[process.0].take() else { return };
        self.trace.mix(0x4b49 ^ process.0 as u64);
        self.release_process(process, ended);
    }

    /// Ends a process in an orderly way: closes every agent, the last one first. Does nothing if
    /// the process has already ended.
    pub fn stop(&mut self, process: ProcessId) {
        let Some(mut ended) = self.processes[process.0].take() else { return };
        self.trace.mix(0x5354 ^ process.0 as u64);
        let now = self.now(ended.host);
        for agent in ended.agents.iter_mut().rev() {
            agent.invoker.close(now);
        }
        self.release_process(process, ended);
    }

    /// Releases everything that a process holds outside of its own memory.
    fn release_process(&mut self, id: ProcessId, process: Process) {
        let host = process.host;
        // The destructors of the agents must not change files, send datagrams or start jobs.
        process.alive.store(false, Ordering::Relaxed);
        lock(&self.network).close_all(id);
        lock(&self.background).close_all(id);
        self.hosts[host.0].store.unlock_all(id);
        drop(process);
        self.wake(host);
    }

    /// Pauses a process for `span`, as if its machine were overloaded. Its sockets still receive.
    /// This replaces an earlier pause of the process, even if that would have lasted longer. But
    /// the process does not continue before the end of a [`World::freeze`], because its clocks
    /// stand still until then.
    pub fn pause(&mut self, process: ProcessId, span: Nanos) {
        let until = self.now + span;
        if let Some(process) = &mut self.processes[process.0] {
            process.paused_until = until.max(self.hosts[process.host.0].clock.frozen_until());
        }
    }

    /// Pauses one agent of a process for `span`, as if its thread got no CPU time. `agent` is its
    /// index in the list that `build` returned in [`World::spawn`]. Does nothing if there is no
    /// such agent.
    pub fn pause_agent(&mut self, process: ProcessId, agent: usize, span: Nanos) {
        let until = self.now + span;
        let agents = self.processes[process.0].iter_mut().flat_map(|it| &mut it.agents);
        agents
            .skip(agent)
            .take(1)
            .for_each(|agent| agent.paused_until = agent.paused_until.max(until));
    }

    /// How many agents a running process has.
    #[must_use]
    pub fn agent_count(&self, process: ProcessId) -> usize {
        self.processes[process.0].as_ref().map_or(0, |process| process.agents.len())
    }

    /// Whether a process was neither killed nor stopped.
    #[must_use]
    pub fn is_running(&self, process: ProcessId) -> bool {
        self.processes[process.0].is_some()
    }

    /// The agents of a running process that have halted: the name of each, and why it halted.
    #[must_use]
    pub fn halts(&self, process: ProcessId) -> Vec<(String, Halt)> {
        let agents = self.processes[process.0].iter().flat_map(|process| &process.agents);
        agents
            .map(|agent| &agent.invoker)
            .filter_map(|agent| Some((agent.name().to_owned(), agent.halted()?.clone())))
            .collect()
    }

    /// The `Ports` of a running process: its access to network, files and background jobs.
    ///
    /// # Panics
    /// When the process has ended.
    #[must_use]
    pub fn ports(&self, process: ProcessId) -> Ports {
        let Some(process) = &self.processes[process.0] else {
            panic!("process {} has ended", process.0)
        };
        process.ports.clone()
    }

    /// The host on which a process runs; `None` if the process has ended.
    #[must_use]
    pub fn host_of(&self, process: ProcessId) -> Option<HostId> {
        self.processes[process.0].as_ref().map(|process| process.host)
    }

    /// All hosts.
    pub fn hosts(&self) -> impl Iterator<Item = HostId> + use<> {
        (0..self.hosts.len()).map(HostId)
    }

    /// The name of a host.
    #[must_use]
    pub fn host_name(&self, host: HostId) -> &str {
        &self.hosts[host.0].name
    }

    /// The first address of a host.
    ///
    /// # Panics
    /// When the host has no address.
    #[must_use]
    pub fn address(&self, host: HostId) -> IpAddr {
        self.hosts[host.0].addresses[0]
    }

    /// The times that the clocks of a host show.
    #[must_use]
    pub fn now(&self, host: HostId) -> Now {
        self.hosts[host.0].clock.now(self.now)
    }

    /// World time: how long the world has existed.
    #[must_use]
    pub fn elapsed(&self) -> Nanos {
        self.now
    }

    /// Sets the wall clock of a host forward by `span`, or back if `span` is negative. The
    /// monotonic clock is not affected.
    pub fn shift_wall_clock(&mut self, host: HostId, span: Nanos) {
        self.hosts[host.0].clock.shift_wall(span);
    }

    /// Makes both clocks of a host run faster by `drift_ppm` parts per million, or slower if
    /// `drift_ppm` is negative.
    pub fn set_clock_drift(&mut self, host: HostId, drift_ppm: i32) {
        self.hosts[host.0].clock.set_drift(self.now, drift_ppm);
    }

    /// Stops the processes and clocks of a host for `span`, as the migration of a virtual machine
    /// does.
    pub fn freeze(&mut self, host: HostId, span: Nanos) {
        self.hosts[host.0].clock.freeze(self.now, span);
        let until = self.now + span;
        for process in self.processes.iter_mut().flatten().filter(|it| it.host == host) {
            process.paused_until = process.paused_until.max(until);
        }
    }

    /// The seed of the world.
    #[must_use]
    pub fn seed(&self) -> u64 {
        self.seed
    }

    /// Random numbers for a test, for example to choose faults. They depend only on the seed and on
    /// `purpose`, a text that names what they are for.
    #[must_use]
    pub fn rng(&self, purpose: &str) -> Rng {
        Rng::new(self.seed, purpose)
    }

    /// A hash of everything that has happened so far: delivered datagrams, background jobs, passes
    /// that did work, starts and ends of processes, and power cuts.
    #[must_use]
    pub fn trace_hash(&self) -> u64 {
        let mut trace = self.trace;
        trace.mix(lock(&self.network).trace_value());
        trace.mix(lock(&self.background).trace_value());
        trace.value()
    }

    /// How often each agent of each running process was stepped.
    #[must_use]
    pub fn profile(&self) -> Vec<AgentProfile> {
        let running = self.processes.iter().enumerate();
        let profile_of = |id, agent: &ScheduledAgent| AgentProfile {
            process: ProcessId(id),
            name: agent.invoker.name().to_owned(),
            passes: agent.passes,
            busy: agent.busy,
            overdue: agent.overdue,
        };
        running
            .flat_map(|(id, process)| process.iter().map(move |process| (id, process)))
            .flat_map(|(id, process)| process.agents.iter().map(move |agent| profile_of(id, agent)))
            .collect()
    }

    /// How many passes all agents have had so far.
    #[must_use]
    pub fn passes(&self) -> u64 {
        self.passes
    }

    /// Changes [`WorldOptions::tick_max`].
    pub const fn set_tick_max(&mut self, span: Nanos) {
        self.options.tick_max = span;
    }

    /// Lets agents without work wake up to `slack` after their deadlines, so that one pass serves
    /// several deadlines, as the timer slack of an operating system does. [`World::run_until`] then
    /// no longer wakes all agents: they see a test's changes in their next pass.
    pub const fn set_timer_slack(&mut self, slack: Nanos) {
        self.timer_slack = slack;
    }

    /// From now on each background job takes a random time between `shortest` and `longest`.
    pub fn set_background_delay(&mut self, shortest: Nanos, longest: Nanos) {
        lock(&self.background).set_delay(shortest, longest);
    }
}
