//! Decides which agents are stepped next, and how far time advances.
//!
//! An agent is stepped when it may have work:
//!
//! - a datagram or the outcome of a background job has arrived for it,
//! - its deadline is reached, or its last step was [`idle_max`](crate::WorldOptions::idle_max) ago,
//! - its last step did work,
//! - a process of its host has started or ended, or a test may have changed something,
//! - another agent of its host did work. Agents communicate through shared memory, where a store
//!   wakes no agent.
//!
//! If no agent may have work, time advances to the next event.

use std::mem;

use runtime::{EpochNanos, Nanos};

use crate::current::OwningAgent;
use crate::lock;
use crate::world::{EPOCH_START, HostId, ScheduledAgent, World};

impl World {
    /// Makes all agents of a host run in the next pass. Tests call this after they have changed
    /// something that these agents read, such as a file or a command in shared memory.
    pub fn wake(&mut self, host: HostId) {
        self.hosts[host.0].change_count += 1;
    }

    /// Steps the world for `span`.
    pub fn run_for(&mut self, span: Nanos) {
        let end = self.now + span;
        let is_over =
            |it: &mut Self| it.next_pass() == Nanos::MAX && it.next_delivery() == Nanos::MAX;
        let _ = self.run_until(is_over, span);
        self.set_now(end.max(self.now));
    }

    /// Steps the world until `condition` returns true, for at most `span`. Returns whether the
    /// condition became true.
    ///
    /// The condition is evaluated before the first step and after each step. A condition that
    /// changes something that agents read must call [`World::wake`].
    pub fn run_until(&mut self, mut condition: impl FnMut(&mut Self) -> bool, span: Nanos) -> bool {
        let end = self.now + span;
        // The test may have changed something since the last run, so all agents run once.
        if self.timer_slack == Nanos(0) {
            self.hosts.iter_mut().for_each(|host| host.change_count += 1);
        }
        loop {
            if condition(self) {
                return true;
            }
            if self.now >= end {
                return false;
            }
            self.step_until(end);
        }
    }

    /// Delivers datagrams and outcomes of jobs that are due. Then steps the agents that may have
    /// work, once each and in random order, and advances the time.
    pub fn step(&mut self) {
        self.step_until(Nanos::MAX);
    }

    fn step_until(&mut self, end: Nanos) {
        self.deliver();
        self.pass();
        self.advance(end);
    }

    fn deliver(&mut self) {
        let now = self.now;
        let Self { network, background, hosts, processes, .. } = self;
        let mut notify = |owner: OwningAgent| {
            let OwningAgent { host, process, agent } = owner;
            let process = processes[process.0].as_mut();
            match process.zip(agent).and_then(|(process, agent)| process.agents.get_mut(agent)) {
                Some(agent) => agent.has_pending_work = true,
                // Wakes all agents of the host.
                None => hosts[host.0].change_count += 1,
            }
        };
        lock(network).deliver(now, &mut notify);
        let mut job_hosts = Vec::new();
        // The braces release the lock before the job runs, because `complete` needs it again.
        while let Some(job) = { lock(background).take_due(now) } {
            job_hosts.push(job.host().0);
            let finished = job.perform();
            let owner = { lock(background).complete(finished) };
            owner.into_iter().for_each(&mut notify);
        }
        for host in job_hosts {
            // Discards the time that a slow disk took for the job. The disk has already delayed the
            // job, and must not block an agent too.
            let _ = hosts[host].store.faults().take_blocked_time();
        }
    }

    fn pass(&mut self) {
        let mut order = mem::take(&mut self.order);
        order.clear();
        for (index, process) in self.processes.iter().enumerate() {
            let Some(process) = process else { continue };
            if process.paused_until > self.now {
                continue;
            }
            let change_count = self.hosts[process.host.0].change_count;
            let agents = process.agents.iter().enumerate();
            let ready = agents.filter(|(_, it)| it.is_ready(change_count, self.now));
            order.extend(ready.map(|(agent, _)| (index, agent)));
        }
        self.rng.shuffle(&mut order);
        for &(process, agent) in &order {
            self.step_agent(process, agent);
        }
        self.order = order;
    }

    fn step_agent(&mut self, process_index: usize, agent: usize) {
        let Some(process) = &self.processes[process_index] else { return };
        let now = self.now(process.host);
        let Some(process) = &mut self.processes[process_index] else { return };
        let host = &mut self.hosts[process.host.0];
        let stepped = &mut process.agents[agent];
        let synced = host.store.faults().synced();
        self.current.set(Some(agent));
        let work = stepped.invoker.step(now);
        self.current.set(None);
        let blocked_time = host.store.faults().take_blocked_time();
        if blocked_time.0 > 0 {
            // The agent used a slow or stalled disk, and is blocked until its operations are
            // complete.
            stepped.disk_blocked_until = (self.now + blocked_time).max(host.stalled_until);
        }
        if let syncs @ 1.. = host.store.faults().synced() - synced {
            *lock(&self.background).blocking_syncs.entry(process.host).or_default() += syncs;
        }
        self.passes += 1;
        stepped.passes += 1;
        stepped.busy += u64::from(work.done > 0);
        stepped.overdue += u64::from(work.done == 0 && work.next_deadline <= now.mono);
        // Other agents of the host may see the results, and this agent may have more work.
        host.change_count += u64::from(work.done > 0);
        stepped.has_pending_work = work.done > 0;
        stepped.seen_changes = host.change_count;
        stepped.wake_at = self.now + self.options.idle_max;
        if work.next_deadline != Nanos::MAX {
            stepped.wake_at = stepped.wake_at.min(host.clock.world_time_at(work.next_deadline));
        }
        if self.timer_slack > Nanos(0) && stepped.wake_at > self.now {
            stepped.wake_at =
                stepped.wake_at + Nanos((-stepped.wake_at.0).rem_euclid(self.timer_slack.0));
        }
        if work.done > 0 {
            self.trace.mix_time(self.now);
            self.trace.mix(((process_index << 8) ^ agent) as u64);
            self.trace.mix(work.done as u64);
        }
    }

    /// When the next agent is stepped; [`Nanos::MAX`] if there is none.
    fn next_pass(&self) -> Nanos {
        let mut next = Nanos::MAX;
        for process in self.processes.iter().flatten() {
            let change_count = self.hosts[process.host.0].change_count;
            for agent in &process.agents {
                let has_pending_work = agent.has_pending_work || agent.seen_changes != change_count;
                let at = if has_pending_work { self.now } else { agent.wake_at };
                next = next.min(at.max(agent.blocked_until()).max(process.paused_until));
            }
        }
        next
    }

    /// Advances the time by at least `tick_min`, but not beyond `end`. If an agent may have work
    /// now, the time advances by a random span, up to `tick_max`. Otherwise the time advances to
    /// the next event, or by `tick_min` if there is none.
    fn advance(&mut self, end: Nanos) {
        let options = &self.options;
        let soonest = self.now + options.tick_min;
        let next_pass = self.next_pass();
        let next = if next_pass <= self.now {
            let spread = (options.tick_max - options.tick_min).0.max(0).cast_unsigned();
            soonest + Nanos(self.rng.below(spread + 1).cast_signed())
        } else {
            self.next_delivery().min(next_pass).max(soonest)
        };
        self.set_now(if next == Nanos::MAX { soonest } else { next }.min(end));
    }

    fn next_delivery(&self) -> Nanos {
        lock(&self.network).next_due().min(lock(&self.background).next_due())
    }

    fn set_now(&mut self, now: Nanos) {
        self.now = now;
        let time = self.now.0.saturating_add(EPOCH_START);
        for host in &self.hosts {
            host.store.faults().set_time(EpochNanos(time));
            host.store.memory_faults().set_time(EpochNanos(time));
        }
        lock(&self.network).set_now(self.now);
        lock(&self.background).set_now(self.now);
    }
}

impl ScheduledAgent {
    /// Until when the agent is blocked, because it is paused or waits for its disk.
    fn blocked_until(&self) -> Nanos {
        self.paused_until.max(self.disk_blocked_until)
    }

    fn is_ready(&self, change_count: u64, now: Nanos) -> bool {
        self.blocked_until() <= now
            && (self.has_pending_work || self.seen_changes != change_count || self.wake_at <= now)
    }
}
