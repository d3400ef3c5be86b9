//! [`Flusher`]: runs the flushes of a service in the background, and slows it down if they lag.

use std::io;

use runtime::background::Background;
use runtime::snapshot_files::Task;
use runtime::{Nanos, Ports, Work};

use super::adoption::Adoption;
use super::brake::Brake;
use crate::host::Host;

const POLL_INTERVAL: Nanos = Nanos::from_millis(1);
const RETRY_INTERVAL: Nanos = Nanos::from_secs(1);

pub(super) struct Flusher {
    pub(super) queue: Box<dyn Background>,
    /// Frees memory and deletes files.
    disposal: Box<dyn Background>,
    task: Option<Task<()>>,
    retry_at: Nanos,
    pub(super) brake: Brake,
    pub(super) backlog: usize,
    pub(super) failure: Option<io::Error>,
}

impl Flusher {
    pub(super) fn new(ports: &Ports) -> Self {
        let (queue, disposal, retry_at) = (ports.background(), ports.background(), Nanos(i64::MIN));
        let (task, brake, backlog, failure) = Default::default();
        Self { queue, disposal, task, retry_at, brake, backlog, failure }
    }

    /// It has done work if a flush has ended.
    pub(super) fn poll(
        &mut self,
        (host, adoption): (&mut Host, &Adoption),
        errors: &mut Vec<String>,
        now: Nanos,
    ) -> Work {
        let result = self.task.as_ref().and_then(|it| it.poll().transpose());
        let work = Work::done(usize::from(result.is_some()));
        if let Some(result) = result {
            // Damage makes the service start again.
            let is_damage =
                |it: &io::Error| it.kind() == io::ErrorKind::InvalidData || host.damage().is_some();
            (self.task, self.failure) = (None, result.err().filter(|it| !is_damage(it)));
            if let Some(error) = &self.failure {
                errors.push(format!("cannot write the tables on disk, still trying: {error}"));
                self.retry_at = now + RETRY_INTERVAL;
            }
            adoption.settle(host);
        }
        let Some(store) = host.store.as_ref().filter(|it| !it.is_damaged()) else { return work };
        let retired = store.take_retired();
        if !retired.is_empty() {
            self.disposal.run(Box::new(|| drop(retired)));
        }
        let Some((flush, backlog)) = store.backlog() else {
            (self.backlog, self.brake, self.failure) = Default::default();
            return if self.task.is_some() { work.due(now + POLL_INTERVAL) } else { work };
        };
        let (buffer_bytes, mut unwritten) = (store.buffer_bytes, backlog + store.prepared_bytes());
        host.for_each_disk_map(&mut |map| unwritten += map.buffered());
        self.brake.observe(unwritten, buffer_bytes, now);
        self.backlog = backlog;
        if self.task.is_none() && now >= self.retry_at {
            self.task = Some(Task::with_syncs(&mut *self.queue, move || flush.run().map(drop)));
        }
        work.due(self.retry_at.max(now + POLL_INTERVAL))
    }
}
