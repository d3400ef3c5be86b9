//! Delays of single kinds of background jobs: syncs and name lookups.

use std::collections::BTreeMap;

use runtime::Nanos;
use runtime::background::Job;

use crate::world::HostId;

/// How much longer these jobs take on each host.
#[derive(Default)]
pub(crate) struct JobDelays {
    pub(crate) syncs: BTreeMap<HostId, Nanos>,
    pub(crate) lookups: BTreeMap<HostId, Nanos>,
}

impl JobDelays {
    /// The time that is added to a job of this host.
    pub(crate) fn of(&self, host: HostId, job: &Job) -> Nanos {
        let delays = match job {
            Job::Sync { .. } | Job::CreateZeroed { sync: true, .. } => &self.syncs,
            Job::Resolve(_) => &self.lookups,
            _ => return Nanos(0),
        };
        delays.get(&host).copied().unwrap_or_default()
    }

    pub(crate) fn clear(&mut self, host: HostId) {
        self.syncs.remove(&host);
        self.lookups.remove(&host);
    }
}
