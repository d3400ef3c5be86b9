//! [`Ports`]: access to the network, files and background jobs of one process.

use std::sync::Arc;

use crate::background::{Background, Workers};
use crate::event_log::EventLog;
use crate::files::Files;
use crate::network::Network;
use crate::random::Rng;

/// The interfaces through which the agents of a process reach the outside world. Also holds the
/// seed for random numbers.
///
/// Time is not included: each pass receives it as `now`.
#[derive(Clone)]
pub struct Ports {
    /// Sockets.
    pub network: Arc<dyn Network>,
    /// Files, mapped or plain.
    pub files: Arc<dyn Files>,
    /// Background jobs, which may block.
    pub workers: Arc<dyn Workers>,
    /// Every [`Rng`] of the process is derived from this seed, unless an option sets another seed.
    /// For example, the driver's injection of packet loss has a seed option.
    pub seed: u64,
    /// The id of the process on its host.
    pub process_id: i64,
}

impl Ports {
    /// Creates the random number generator for one place in the code. `place` names this place.
    #[must_use]
    pub fn rng(&self, place: &str) -> Rng {
        Rng::new(self.seed, place)
    }

    /// The event log of the process, for one agent.
    #[must_use]
    pub fn event_log(&self) -> EventLog {
        self.workers.event_log()
    }

    /// A queue of background jobs for one agent.
    #[must_use]
    pub fn background(&self) -> Box<dyn Background> {
        self.workers.open()
    }
}
