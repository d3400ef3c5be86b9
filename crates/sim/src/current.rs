//! Tracks which agent the simulator is stepping, that is, whose `do_work` is running. An agent owns
//! the sockets and job queues that it opens. When a datagram or the outcome of a job arrives at one
//! of them, only the owner is woken.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::world::{HostId, ProcessId};

/// Index of the agent that is being stepped, among the agents of its process. Clones share the
/// value.
#[derive(Clone, Debug)]
pub(crate) struct CurrentAgent(Arc<AtomicUsize>);

/// The value while no agent is being stepped: a test opens sockets or job queues itself, or a
/// process is being started.
const NO_AGENT: usize = usize::MAX;

/// The owner of a socket or job queue: the agent to wake when a datagram or the outcome of a job
/// arrives. If `agent` is `None`, all agents of the host are woken.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OwningAgent {
    pub(crate) host: HostId,
    pub(crate) process: ProcessId,
    pub(crate) agent: Option<usize>,
}

impl Default for CurrentAgent {
    fn default() -> Self {
        Self(Arc::new(AtomicUsize::new(NO_AGENT)))
    }
}

impl CurrentAgent {
    pub(crate) fn set(&self, agent: Option<usize>) {
        self.0.store(agent.unwrap_or(NO_AGENT), Ordering::Relaxed);
    }

    pub(crate) fn get(&self) -> Option<usize> {
        Some(self.0.load(Ordering::Relaxed)).filter(|agent| *agent != NO_AGENT)
    }
}
