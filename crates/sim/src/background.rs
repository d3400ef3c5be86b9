//! Background jobs in virtual time: each job ends a random time after it was submitted.
//!
//! Jobs of one queue end in the order in which they were submitted. When a process ends, its
//! unfinished jobs are dropped.
//!
//! A fault delays only the jobs that depend on the faulty part, and the later jobs of their queues:
//! a slow disk delays neither lookups nor jobs in shared memory.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use runtime::Nanos;
use runtime::background::{Background, Job, Outcome, Ticket, Workers};
use runtime::files::{File, Files, write_all_at};
use runtime::random::Rng;

use crate::current::{CurrentAgent, OwningAgent};
use crate::inode::pages::reserve_if_elastic;
use crate::job_delays::JobDelays;
use crate::lock;
use crate::network::NetworkCore;
use crate::trace::Trace;
use crate::world::{HostId, ProcessId, World};

impl World {
    /// From now on, each lookup of this name takes longer by `span`, on all hosts.
    pub fn slow_name(&mut self, name: &str, span: Nanos) {
        lock(&self.background).slow_names.insert(name.to_string(), span);
    }

    /// How many syncs the agents of a host have made on their own threads, rather than as
    /// background jobs.
    #[must_use]
    pub fn blocking_syncs(&self, host: HostId) -> u64 {
        lock(&self.background).blocking_syncs.get(&host).copied().unwrap_or(0)
    }
}

/// Whether a job waits for the disk, and not only for memory or a name server.
fn uses_disk(job: &Job) -> bool {
    let is_on_disk = |path: &PathBuf| !path.starts_with(crate::disk::SHARED_MEMORY_DIRECTORY);
    match job {
        Job::Sync { .. } | Job::Uncache { .. } => true,
        Job::CreateMapped { path, .. }
        | Job::CreateSparse { path, .. }
        | Job::CreateZeroed { path, .. }
        | Job::Reserve { path, .. } => is_on_disk(path),
        Job::Remove(paths) => paths.iter().any(is_on_disk),
        Job::Touch { .. } | Job::Release(_) | Job::Resolve(_) => false,
    }
}

/// The queue behind one [`Background`] handle.
struct JobQueue {
    /// The agent that submits the jobs.
    owner: OwningAgent,
    /// When the last submitted job ends. Later jobs do not end before this time.
    last_due: Nanos,
    /// Outcomes of finished jobs that the agent has not polled yet.
    outcomes: Vec<(Ticket, Outcome)>,
    /// Number of `outcomes`. It is shared with [`SimBackground`], whose `poll` locks the
    /// `BackgroundCore` only if there are outcomes.
    outcome_count: Arc<AtomicUsize>,
}

/// A submitted job, and the id of the queue that gets its outcome.
pub(crate) struct DueJob {
    queue: usize,
    ticket: Ticket,
    job: Job,
    context: JobContext,
    /// Runs after the job.
    task: Option<Box<dyn FnOnce() + Send>>,
}

/// The process that submitted a job, and the files and network that the job uses.
#[derive(Clone)]
struct JobContext {
    host: HostId,
    process: ProcessId,
    files: Arc<dyn Files>,
    network: Arc<Mutex<NetworkCore>>,
}

/// The outcome of a job, and the id of the queue that submitted the job.
pub(crate) struct FinishedJob {
    queue: usize,
    ticket: Ticket,
    outcome: Outcome,
}

/// The background jobs of all hosts.
pub(crate) struct BackgroundCore {
    now: Nanos,
    rng: Rng,
    // The range from which the duration of each job is drawn.
    shortest: Nanos,
    longest: Nanos,
    /// All open queues by id. Ids are not reused.
    queues: BTreeMap<usize, JobQueue>,
    next_queue: usize,
    next_ticket: u64,
    /// When each job ends, the earliest first. Dropped jobs stay in this list.
    due: BinaryHeap<Reverse<(Nanos, Ticket)>>,
    jobs: BTreeMap<Ticket, DueJob>,
    /// See [`World::slow_name`].
    slow_names: BTreeMap<String, Nanos>,
    /// See [`World::blocking_syncs`].
    pub(crate) blocking_syncs: BTreeMap<HostId, u64>,
    /// For each host with a slow or stalled disk: how much longer its jobs take, and a time before
    /// which none of them ends.
    slow_hosts: BTreeMap<HostId, (Nanos, Nanos)>,
    pub(crate) delays: JobDelays,
    trace: Trace,
}

impl BackgroundCore {
    pub(crate) fn new(rng: Rng, shortest: Nanos, longest: Nanos) -> Self {
        Self {
            now: Nanos(0),
            rng,
            shortest,
            longest,
            queues: BTreeMap::new(),
            next_queue: 0,
            next_ticket: 1,
            slow_names: BTreeMap::new(),
            blocking_syncs: BTreeMap::new(),
            due: BinaryHeap::new(),
            jobs: BTreeMap::new(),
            slow_hosts: BTreeMap::new(),
            delays: JobDelays::default(),
            trace: Trace::default(),
        }
    }

    pub(crate) fn set_now(&mut self, now: Nanos) {
        self.now = now;
    }

    pub(crate) fn set_delay(&mut self, shortest: Nanos, longest: Nanos) {
        (self.shortest, self.longest) = (shortest, longest);
    }

    /// From now on, each job on the disk of a host takes longer by `span`.
    pub(crate) fn set_slow(&mut self, host: HostId, span: Nanos) {
        self.slow_hosts.insert(host, (span, Nanos(0)));
    }

    /// Delays the further jobs on the disk of a host, so that they end at `until` or later.
    pub(crate) fn stall(&mut self, host: HostId, until: Nanos) {
        self.slow_hosts.insert(host, (Nanos(0), until));
    }

    /// Ends the effect of `set_slow` and `stall` for a host. Jobs that were already submitted end
    /// no later than `longest` from now.
    pub(crate) fn repair(&mut self, host: HostId) {
        self.slow_hosts.remove(&host);
        self.delays.clear(host);
        let latest = self.now + self.longest;
        for queue in self.queues.values_mut().filter(|queue| queue.owner.host == host) {
            queue.last_due = queue.last_due.min(latest);
        }
        let jobs = &self.jobs;
        let is_of_host = |ticket: &Ticket| jobs.get(ticket).is_some_and(|job| job.host() == host);
        let due = std::mem::take(&mut self.due).into_iter();
        self.due = due
            .map(|Reverse((due, ticket))| {
                Reverse((if is_of_host(&ticket) { due.min(latest) } else { due }, ticket))
            })
            .collect();
    }

    pub(crate) fn next_due(&self) -> Nanos {
        self.due.peek().map_or(Nanos::MAX, |Reverse((due, _))| *due)
    }

    pub(crate) fn trace_value(&self) -> u64 {
        self.trace.value()
    }

    /// Takes the next job that is due, for the caller to perform.
    pub(crate) fn take_due(&mut self, now: Nanos) -> Option<DueJob> {
        while self.next_due() <= now {
            let Reverse((due, ticket)) = self.due.pop()?;
            if let Some(job) = self.jobs.remove(&ticket) {
                self.trace.mix_time(due);
                self.trace.mix(ticket.0);
                return Some(job);
            }
        }
        None
    }

    /// Stores the outcome of a job and returns the agent to wake; `None` if the queue was closed.
    pub(crate) fn complete(&mut self, finished: FinishedJob) -> Option<OwningAgent> {
        let queue = self.queues.get_mut(&finished.queue)?;
        queue.outcomes.push((finished.ticket, finished.outcome));
        queue.outcome_count.store(queue.outcomes.len(), Ordering::Relaxed);
        Some(queue.owner)
    }

    pub(crate) fn close_all(&mut self, process: ProcessId) {
        self.queues.retain(|_, queue| queue.owner.process != process);
        self.jobs.retain(|_, job| job.context.process != process);
    }

    /// How much longer a job takes because of a slow disk or name, and its earliest end.
    fn slowness(&self, host: HostId, job: &Job) -> (Nanos, Nanos) {
        let slowness = match job {
            Job::Resolve(name) => self.slow_names.get(name).map(|&span| (span, Nanos(0))),
            job => self.slow_hosts.get(&host).copied().filter(|_| uses_disk(job)),
        };
        slowness.unwrap_or_default()
    }

    fn submit(&mut self, queue_id: usize, job: Job, context: JobContext) -> Ticket {
        let ticket = Ticket(self.next_ticket);
        self.next_ticket += 1;
        let (extra, earliest) = self.slowness(context.host, &job);
        // If the queue is missing, its process has ended, and the job is dropped.
        let Some(queue) = self.queues.get_mut(&queue_id) else { return ticket };
        let spread = (self.longest - self.shortest).0.max(0).cast_unsigned();
        let delay = self.shortest + Nanos(self.rng.below(spread + 1).cast_signed());
        let extra = extra + self.delays.of(context.host, &job);
        queue.last_due = queue.last_due.max(self.now + delay + extra).max(earliest);
        self.due.push(Reverse((queue.last_due, ticket)));
        self.jobs.insert(ticket, DueJob { queue: queue_id, ticket, job, context, task: None });
        ticket
    }
}

impl DueJob {
    pub(crate) fn host(&self) -> HostId {
        self.context.host
    }

    pub(crate) fn perform(self) -> FinishedJob {
        let outcome = self.context.perform(self.job).unwrap_or_else(Outcome::Failed);
        self.task.into_iter().for_each(|task| task());
        FinishedJob { queue: self.queue, ticket: self.ticket, outcome }
    }
}

impl JobContext {
    fn perform(&self, job: Job) -> io::Result<Outcome> {
        match job {
            Job::Sync { files, sync, directories } => {
                files.iter().try_for_each(|file| file.sync(sync))?;
                directories.iter().try_for_each(|path| self.files.sync_directory(path))?;
                Ok(Outcome::Done)
            }
            Job::CreateMapped { path, length, allocate, .. } => {
                self.files.create_mapped(&path, length, allocate).map(Outcome::Mapped)
            }
            Job::CreateSparse { path, length, .. } => {
                self.files.create_mapped(&path, length, false).map(Outcome::Mapped)
            }
            Job::CreateZeroed { path, length, sync } => {
                let file = self.files.create(&path)?;
                let filled = if sync {
                    fill(file.as_ref(), length)
                        .and_then(|()| file.sync(runtime::files::SyncKind::All))
                        .and_then(|()| {
                            let directory = path.parent();
                            directory.map_or(Ok(()), |path| self.files.sync_directory(path))
                        })
                } else {
                    file.set_length(length)
                };
                if let Err(error) = filled {
                    // An error of the removal would hide why the file could not be created.
                    let _ = self.files.remove(&path);
                    return Err(error);
                }
                Ok(Outcome::Opened(file))
            }
            Job::Touch { mapping, offset, length } => {
                let range = offset as u64..(offset + length) as u64;
                reserve_if_elastic(&mapping, range).map(|()| Outcome::Done)
            }
            Job::Reserve { mapping, range, .. } => {
                reserve_if_elastic(&mapping, range).map(|()| Outcome::Done)
            }
            // `Release` only drops its mappings, and cached pages need not be dropped.
            Job::Release(_) | Job::Uncache { .. } => Ok(Outcome::Done),
            Job::Remove(paths) => {
                for path in paths {
                    match self.files.remove(&path) {
                        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                        result => result?,
                    }
                }
                Ok(Outcome::Done)
            }
            Job::Resolve(name) => lock(&self.network)
                .resolve(&name)
                .map(Outcome::Resolved)
                .ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, "unknown host name")),
        }
    }
}

/// Fills a new file with `length` zeros. Writes only the first byte, which is enough to trigger
/// injected write faults. Setting the length then adds the other zeros.
fn fill(file: &dyn File, length: u64) -> io::Result<()> {
    write_all_at(file, &[0], 0)?;
    file.set_length(length)
}

/// Opens the job queues of one process.
pub(crate) struct SimWorkers {
    core: Arc<Mutex<BackgroundCore>>,
    context: JobContext,
    current: CurrentAgent,
    entropy: Mutex<Rng>,
}

impl SimWorkers {
    pub(crate) fn new(
        core: Arc<Mutex<BackgroundCore>>,
        network: Arc<Mutex<NetworkCore>>,
        files: Arc<dyn Files>,
        (host, process): (HostId, ProcessId),
        current: CurrentAgent,
        entropy: Rng,
    ) -> Self {
        let context = JobContext { host, process, files, network };
        Self { core, context, current, entropy: entropy.into() }
    }
}

thread_local! {
    static STOPWATCH: std::cell::Cell<Nanos> = const { std::cell::Cell::new(Nanos(0)) };
}

/// Lets the present call of a user's code seem to take this long, although no virtual time passes.
pub fn advance_stopwatch(span: Nanos) {
    STOPWATCH.set(STOPWATCH.get() + span);
}

impl Workers for SimWorkers {
    fn stopwatch(&self) -> Nanos {
        STOPWATCH.get()
    }

    fn entropy(&self) -> Option<u64> {
        Some(lock(&self.entropy).next_u64())
    }

    fn open(&self) -> Box<dyn Background> {
        let mut core = lock(&self.core);
        let id = core.next_queue;
        core.next_queue += 1;
        let last_due = core.now;
        let JobContext { host, process, .. } = self.context;
        let owner = OwningAgent { host, process, agent: self.current.get() };
        let outcome_count = Arc::new(AtomicUsize::new(0));
        let (outcomes, shared) = (Vec::new(), Arc::clone(&outcome_count));
        core.queues.insert(id, JobQueue { owner, last_due, outcomes, outcome_count: shared });
        let (core, context) = (Arc::clone(&self.core), self.context.clone());
        Box::new(SimBackground { core, context, id, outcome_count })
    }
}

struct SimBackground {
    core: Arc<Mutex<BackgroundCore>>,
    context: JobContext,
    id: usize,
    outcome_count: Arc<AtomicUsize>,
}

impl Background for SimBackground {
    /// A queue that gets such tasks gets no jobs, so nobody misses the outcomes.
    fn run_with_syncs(&mut self, task: Box<dyn FnOnce() + Send>) {
        self.poll(&mut |_, _| {});
        let sync = runtime::files::SyncKind::All;
        let ticket = self.submit(Job::Sync { files: Vec::new(), sync, directories: Vec::new() });
        if let Some(job) = lock(&self.core).jobs.get_mut(&ticket) {
            job.task = Some(task);
        }
    }

    fn submit(&mut self, job: Job) -> Ticket {
        lock(&self.core).submit(self.id, job, self.context.clone())
    }

    fn poll(&mut self, on: &mut dyn FnMut(Ticket, Outcome)) -> usize {
        if self.outcome_count.load(Ordering::Relaxed) == 0 {
            return 0;
        }
        let outcomes = match lock(&self.core).queues.get_mut(&self.id) {
            Some(queue) if !queue.outcomes.is_empty() => {
                queue.outcome_count.store(0, Ordering::Relaxed);
                std::mem::take(&mut queue.outcomes)
            }
            _ => return 0,
        };
        let count = outcomes.len();
        for (ticket, outcome) in outcomes {
            on(ticket, outcome);
        }
        count
    }
}

impl Drop for SimBackground {
    /// Jobs that were already submitted still run, unless the process ends.
    fn drop(&mut self) {
        lock(&self.core).queues.remove(&self.id);
    }
}
