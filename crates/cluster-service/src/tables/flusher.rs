//! [`Flusher`]: runs the flushes of a service in the background, and slows it down if they lag.

use std::io;
use std::sync::{Arc, Weak};

use runtime::background::Background;
use runtime::snapshot_files::Task;
use runtime::{Nanos, Ports, Work};

use super::adoption::Adoption;
use super::brake::Brake;
use crate::disk::flush::Flush;
use crate::host::Host;

const POLL_INTERVAL: Nanos = Nanos::from_millis(1);
const RETRY_INTERVAL: Nanos = Nanos::from_secs(1);
const CORES_PER_LANE: usize = 3;
/// Each merge has buffers of its own, which the bound on memory has to cover.
const LANES_MAX: usize = 4;

/// A thread of the pool, and its flush.
struct Lane {
    queue: Box<dyn Background>,
    task: Option<(Task<()>, Weak<Flush>)>,
}

pub(super) struct Flusher {
    lanes: Vec<Lane>,
    /// Frees memory and deletes files.
    disposal: Box<dyn Background>,
    retry_at: Nanos,
    pub(super) brake: Brake,
    pub(super) backlog: usize,
    pub(super) failure: Option<io::Error>,
}

impl Flusher {
    pub(super) fn new(ports: &Ports, cores: usize) -> Self {
        let lane = |_| Lane { queue: ports.background(), task: None };
        let lanes = (0..(cores / CORES_PER_LANE).clamp(1, LANES_MAX)).map(lane).collect();
        let (brake, backlog, failure) = Default::default();
        Self {
            lanes,
            disposal: ports.background(),
            retry_at: Nanos(i64::MIN),
            brake,
            backlog,
            failure,
        }
    }

    /// For other work on the trees.
    pub(super) fn queue(&mut self) -> &mut dyn Background {
        &mut *self.lanes[0].queue
    }

    /// It has done work if a flush has ended.
    pub(super) fn poll(
        &mut self,
        (host, adoption): (&mut Host, &Adoption),
        errors: &mut Vec<String>,
        now: Nanos,
    ) -> Work {
        let mut work = Work::NONE;
        for lane in &mut self.lanes {
            let Some(result) = lane.task.as_ref().and_then(|it| it.0.poll().transpose()) else {
                continue;
            };
            // Damage makes the service start again.
            let is_damage =
                |it: &io::Error| it.kind() == io::ErrorKind::InvalidData || host.damage().is_some();
            if let Some(error) = result.err().filter(|it| !is_damage(it)) {
                errors.push(format!("cannot write the tables on disk, still trying: {error}"));
                (self.failure, self.retry_at) = (Some(error), now + RETRY_INTERVAL);
            } else if now >= self.retry_at {
                self.failure = None;
            }
            (lane.task, work) = (None, Work::done(1));
            adoption.settle(host);
        }
        let is_running = self.lanes.iter().any(|it| it.task.is_some());
        let Some(store) = host.store.as_ref().filter(|it| !it.is_damaged()) else { return work };
        let retired = store.take_retired();
        if !retired.is_empty() {
            self.disposal.run(Box::new(|| drop(retired)));
        }
        let Some((flush, backlog)) = store.backlog() else {
            (self.backlog, self.brake, self.failure) = Default::default();
            return if is_running { work.due(now + POLL_INTERVAL) } else { work };
        };
        let (buffer_bytes, mut unwritten) = (store.buffer_bytes, backlog + store.prepared_bytes());
        let has_room = self.failure.is_none() && self.lanes.iter().any(|it| it.task.is_none());
        let is_in_lane = |flush: &Weak<Flush>| {
            self.lanes.iter().flat_map(|it| &it.task).any(|it| it.1.ptr_eq(flush))
        };
        let next = match is_running {
            true => has_room.then(|| store.next_beside(is_in_lane)).flatten(),
            false => (now >= self.retry_at).then_some(flush),
        };
        if let Some((flush, lane)) = next.zip(self.lanes.iter_mut().find(|it| it.task.is_none())) {
            let weak = Arc::downgrade(&flush);
            lane.task =
                Some((Task::with_syncs(&mut *lane.queue, move || flush.run().map(drop)), weak));
        }
        host.for_each_disk_map(&mut |map| unwritten += map.buffered());
        self.brake.observe(unwritten, buffer_bytes, now);
        self.backlog = backlog;
        work.due(self.retry_at.max(now + POLL_INTERVAL))
    }
}
