//! How finely a run divides its virtual time. A run pays for passes of agents, and with fine steps
//! most of these have little or nothing to do.

use runtime::Nanos;
use sim::{World, WorldOptions};

use super::named::named;

named! {
    /// How finely a run divides its virtual time.
    Pace {
        /// Agents wake on time. The run also has a long calm end, and is searched for leaks.
        Fine: "fine",
        /// Agents wake late and work in batches, as on a busy machine. The run ends soon after the
        /// cluster has recovered.
        Coarse: "coarse",
    }
}

impl Pace {
    pub(super) fn new_world(self, seed: u64) -> World {
        if self == Self::Fine {
            return World::new(seed);
        }
        let options = WorldOptions {
            tick_min: Nanos::from_millis(2),
            tick_max: Nanos::from_millis(4),
            idle_max: Nanos::from_millis(50),
            ..WorldOptions::drawn(seed)
        };
        let mut world = World::with_options(seed, options);
        world.set_timer_slack(Nanos::from_millis(10));
        world
    }
}
