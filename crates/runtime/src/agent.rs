//! Agents: state that is owned by one thread and advanced in passes.
//!
//! The *runner* of an agent calls its methods in the right order. In the crate `os` the runner is a
//! thread. In the crate `sim` it is the simulator. [`Together`] combines several agents into one,
//! so that a node can run on one thread or many without a change to its agents.

use wire::time::{Nanos, Now};

/// What a pass of an agent did, and when the next pass is due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub struct Work {
    /// Amount of work, such as the number of handled messages. If it is 0, the runner may idle.
    pub done: usize,
    /// When the next pass is due even if nothing happens until then. [`Nanos::MAX`] if there is no
    /// such time.
    ///
    /// The runner may sleep until this time only after a pass in which no agent did any work.
    pub next_deadline: Nanos,
}

impl Work {
    /// No work done, and no deadline.
    pub const NONE: Self = Self { done: 0, next_deadline: Nanos::MAX };

    /// An amount of work, and no deadline.
    pub const fn done(count: usize) -> Self {
        Self { done: count, next_deadline: Nanos::MAX }
    }

    /// The same work, with the next pass due at `deadline` or earlier.
    pub fn due(self, deadline: Nanos) -> Self {
        Self { next_deadline: self.next_deadline.min(deadline), ..self }
    }

    /// The sum of the work of two agents, with the earlier deadline.
    pub fn and(self, other: Self) -> Self {
        Self {
            done: self.done.saturating_add(other.done),
            next_deadline: self.next_deadline.min(other.next_deadline),
        }
    }
}

/// Why an agent stopped.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Halt {
    /// The agent was asked to stop, or its work is complete.
    #[error("terminated as asked")]
    Terminated,
    /// The agent cannot continue. Holds the cause, for the log and the exit code.
    #[error("failed: {0}")]
    Failed(String),
    /// A service has to start again from another snapshot, and has no `new_instance`. Launch its
    /// node or container again.
    #[error(
        "this member has fetched a snapshot from another member, or has given up a damaged \
         snapshot or a doubtful state: start the service again, or implement \
         ClusteredService::new_instance"
    )]
    RestartNeeded,
    /// A backup or standby that keeps a period cannot continue its log. A new copy in the same
    /// directory would delete the points of that period.
    #[error(
        "all members have deleted the log that follows this copy: keep it, and begin another one \
         in an empty directory"
    )]
    Overtaken,
}

/// A component that one thread, or the simulator, runs in passes. It never blocks.
pub trait Agent: Send {
    /// Name of the agent in logs and thread names.
    fn name(&self) -> &str;

    /// Called once before the first pass.
    ///
    /// # Errors
    /// A [`Halt`] stops the agent before its first pass; `on_close` is still called.
    fn on_start(&mut self, now: Now) -> Result<(), Halt> {
        let _ = now;
        Ok(())
    }

    /// One pass of the duty cycle. Must not block.
    ///
    /// # Errors
    /// A [`Halt`] stops the agent. An agent counts and logs the errors from which it can recover,
    /// and returns `Ok`.
    fn do_work(&mut self, now: Now) -> Result<Work, Halt>;

    /// Number of connected clients; `None` if unknown. Clients write to shared memory, which does
    /// not wake the runner. So the runner may skip passes only if the number is 0.
    ///
    /// With 0 clients, the runner may skip passes until a socket is readable, a background job has
    /// finished, a deadline is reached, or a request may be waiting ([`Agent::is_called`]).
    fn clients(&self) -> Option<usize> {
        None
    }

    /// Whether a client may have sent a request through shared memory since the last pass, such as
    /// the first request of a new client. The runner calls this while it skips passes.
    fn is_called(&self) -> bool {
        true
    }

    /// False while another thread reads the sockets. The runner then does not wait on them, because
    /// each wait would end at once until that thread has had a core.
    fn reads_sockets(&self) -> bool {
        true
    }

    /// Called once after the last pass, also if the agent stopped because of an error. Not called
    /// when the process is killed, so other processes must not depend on what this function does.
    fn on_close(&mut self, now: Now) {
        let _ = now;
    }
}

impl<A: Agent + ?Sized> Agent for Box<A> {
    fn name(&self) -> &str {
        (**self).name()
    }

    fn on_start(&mut self, now: Now) -> Result<(), Halt> {
        (**self).on_start(now)
    }

    fn do_work(&mut self, now: Now) -> Result<Work, Halt> {
        (**self).do_work(now)
    }

    fn clients(&self) -> Option<usize> {
        (**self).clients()
    }

    fn is_called(&self) -> bool {
        (**self).is_called()
    }

    fn reads_sockets(&self) -> bool {
        (**self).reads_sockets()
    }

    fn on_close(&mut self, now: Now) {
        (**self).on_close(now);
    }
}

/// Several agents that run as one. Each pass calls them in order. If one of them stops, all stop.
///
/// [`Agent::clients`] returns `None`, so the runner skips no passes.
pub struct Together {
    name: String,
    agents: Vec<Box<dyn Agent>>,
}

impl Together {
    /// Combines `agents` under one name.
    #[must_use]
    pub fn new(name: impl Into<String>, agents: Vec<Box<dyn Agent>>) -> Self {
        Self { name: name.into(), agents }
    }
}

impl Agent for Together {
    fn name(&self) -> &str {
        &self.name
    }

    fn on_start(&mut self, now: Now) -> Result<(), Halt> {
        self.agents.iter_mut().try_for_each(|agent| agent.on_start(now))
    }

    fn do_work(&mut self, now: Now) -> Result<Work, Halt> {
        let mut work = Work::NONE;
        for agent in &mut self.agents {
            work = work.and(agent.do_work(now)?);
        }
        Ok(work)
    }

    /// Closes in reverse order, because later agents may depend on earlier ones.
    fn on_close(&mut self, now: Now) {
        for agent in self.agents.iter_mut().rev() {
            agent.on_close(now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::{Arc, Mutex};

    /// An agent that returns the given results, one in each pass, and logs its calls.
    struct Scripted {
        name: &'static str,
        results: Vec<Result<Work, Halt>>,
        log: Arc<Mutex<Vec<String>>>,
    }

    impl Agent for Scripted {
        fn name(&self) -> &str {
            self.name
        }

        fn do_work(&mut self, _now: Now) -> Result<Work, Halt> {
            self.log.lock().unwrap().push(format!("{} works", self.name));
            self.results.remove(0)
        }

        fn on_close(&mut self, _now: Now) {
            self.log.lock().unwrap().push(format!("{} closes", self.name));
        }
    }

    #[test]
    fn combined_agents_sum_their_work_use_the_earliest_deadline_and_close_in_reverse_order() {
        let log = Arc::new(Mutex::new(Vec::new()));
        let agent = |name, results| Box::new(Scripted { name, results, log: log.clone() });
        let mut both = Together::new(
            "both",
            vec![
                agent("a", vec![Ok(Work::done(2).due(Nanos(9))), Ok(Work::NONE)]),
                agent("b", vec![Ok(Work::done(1).due(Nanos(5))), Err(Halt::Terminated)]),
            ],
        );
        assert_eq!(both.do_work(Now::default()), Ok(Work { done: 3, next_deadline: Nanos(5) }));
        assert_eq!(both.do_work(Now::default()), Err(Halt::Terminated));
        both.on_close(Now::default());
        let newest_first: Vec<_> = log.lock().unwrap().iter().rev().take(2).cloned().collect();
        assert_eq!(newest_first, ["a closes", "b closes"]);
    }
}
