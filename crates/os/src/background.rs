//! Background jobs on helper threads. Each queue has its own thread, started with the first job.

use std::io;
use std::net::{IpAddr, ToSocketAddrs as _};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;

use memory::buffer::AtomicBuffer;
use runtime::background::{Background, Job, Outcome, PathRange, Ticket, Workers};
use runtime::event_log::EventLog;
use runtime::files::{File, Files, Mapping, SyncKind, write_all_at};
use runtime::network::Network;

use crate::clock::now_mono;
use crate::next_sync::NextSync;
use crate::{affinity, event_log, heap};

/// Smallest length of a page in bytes. To load all pages of a mapping, it is enough to access each
/// block of this length once.
const PAGE_LENGTH: usize = 4_096;
/// Disk space is reserved for a new segment of a recording only if the free space is at least this
/// many times the segment's length. If less is free, the space is left for other files, which may
/// need it sooner.
const FREE_SPACE_FACTOR: u64 = 16;
/// Length of the blocks in which zeros are written, in bytes.
const ZERO_BLOCK_LENGTH: usize = 1 << 21;

/// Creates queues whose jobs work on the given files.
pub struct OsWorkers {
    files: Arc<dyn Files>,
    /// Each finished job wakes the thread that waits on this network, so that the thread polls the
    /// job's outcome.
    network: Option<Arc<dyn Network>>,
}

impl OsWorkers {
    /// Creates queues whose jobs use `files`, which may be a wrapper that injects faults.
    #[must_use]
    pub fn new(files: Arc<dyn Files>) -> Self {
        Self { files, network: None }
    }

    /// Makes each finished job wake the thread that waits on `network`, so that the thread can poll
    /// the job's outcome.
    #[must_use]
    pub fn waking(self, network: Arc<dyn Network>) -> Self {
        Self { network: Some(network), ..self }
    }
}

impl Workers for OsWorkers {
    fn stopwatch(&self) -> runtime::Nanos {
        now_mono()
    }

    fn entropy(&self) -> Option<u64> {
        let mut bytes = [0; 8];
        getrandom::fill(&mut bytes).ok().map(|()| u64::from_le_bytes(bytes))
    }

    fn open(&self) -> Box<dyn Background> {
        let (outcome_sender, outcomes) = channel();
        let (files, network) = (Arc::clone(&self.files), self.network.clone());
        let (jobs, next_ticket, unpolled_count) = (None, 1, 0);
        Box::new(OsBackground {
            files,
            network,
            jobs,
            outcome_sender,
            outcomes,
            next_ticket,
            unpolled_count,
        })
    }

    fn event_log(&self) -> EventLog {
        event_log::process_event_log()
    }
}

enum Queued {
    Job(Ticket, Job),
    Task(Box<dyn FnOnce() + Send>),
}

struct OsBackground {
    files: Arc<dyn Files>,
    network: Option<Arc<dyn Network>>,
    /// Sends jobs to the helper thread. `None` before the first job. When the sender is dropped,
    /// the thread does the remaining jobs and ends.
    jobs: Option<Sender<Queued>>,
    outcome_sender: Sender<(Ticket, Outcome)>,
    outcomes: Receiver<(Ticket, Outcome)>,
    next_ticket: u64,
    /// Number of jobs whose outcomes have not been polled.
    unpolled_count: usize,
}

impl OsBackground {
    fn start_thread(&self) -> io::Result<Sender<Queued>> {
        let (job_sender, jobs) = channel();
        let (files, outcomes) = (Arc::clone(&self.files), self.outcome_sender.clone());
        let network = self.network.clone();
        let unpin = affinity::unpinner();
        let body = move || {
            unpin();
            let (mut trimmer, mut next_sync) = (heap::Trimmer::default(), NextSync::default());
            while let Some(queued) = next_sync.poll(&jobs).or_else(|| trimmer.next_job(&jobs)) {
                next_sync.on_job(now_mono());
                let (ticket, job) = match queued {
                    Queued::Job(ticket, job) => (ticket, job),
                    Queued::Task(task) => {
                        task();
                        continue;
                    }
                };
                let is_release = matches!(job, Job::Release(_));
                let is_sync = matches!(job, Job::Sync { .. });
                let outcome = perform(files.as_ref(), job).unwrap_or_else(Outcome::Failed);
                // Sending fails if the queue was dropped. The thread still does its remaining jobs.
                let _ = outcomes.send((ticket, outcome));
                network.iter().for_each(|network| network.wake());
                if is_release {
                    trimmer.on_released();
                } else if is_sync {
                    next_sync.on_synced(now_mono());
                }
            }
        };
        // A caller that steps a connection may start this thread, and must keep its signals.
        let builder = thread::Builder::new().name("background".to_owned());
        crate::signal::with_signals_blocked(|| builder.spawn(body))?;
        Ok(job_sender)
    }

    fn send_job(&mut self, job: Queued) -> io::Result<()> {
        if self.jobs.is_none() {
            self.jobs = Some(self.start_thread()?);
        }
        let sent = self.jobs.as_ref().map(|jobs| jobs.send(job));
        match sent {
            Some(Ok(())) => Ok(()),
            _ => Err(io::Error::other("the background thread has panicked")),
        }
    }
}

impl Background for OsBackground {
    fn run(&mut self, task: Box<dyn FnOnce() + Send>) {
        let _ = self.send_job(Queued::Task(task));
    }

    fn submit(&mut self, job: Job) -> Ticket {
        let ticket = Ticket(self.next_ticket);
        self.next_ticket += 1;
        self.unpolled_count += 1;
        if let Err(error) = self.send_job(Queued::Job(ticket, job)) {
            // `self` holds the receiver of the outcomes, so sending an outcome cannot fail.
            let _ = self.outcome_sender.send((ticket, Outcome::Failed(error)));
        }
        ticket
    }

    fn poll(&mut self, on: &mut dyn FnMut(Ticket, Outcome)) -> usize {
        let mut count = 0;
        while self.unpolled_count > 0
            && let Ok((ticket, outcome)) = self.outcomes.try_recv()
        {
            self.unpolled_count -= 1;
            on(ticket, outcome);
            count += 1;
        }
        count
    }
}

/// Whether the file system has [`FREE_SPACE_FACTOR`] times `length` bytes free.
fn has_ample_space(files: &dyn Files, path: &Path, length: u64) -> bool {
    let space = path.parent().map(|parent| files.usable_space(parent));
    matches!(space, Some(Ok(space)) if space / FREE_SPACE_FACTOR >= length)
}

fn perform(files: &dyn Files, job: Job) -> io::Result<Outcome> {
    match job {
        Job::Sync { files: dirty, sync, directories } => {
            dirty.iter().try_for_each(|file| file.sync(sync))?;
            directories.iter().try_for_each(|path| files.sync_directory(path))?;
            Ok(Outcome::Done)
        }
        Job::CreateMapped { path, length, allocate, touch } => {
            let mapping = files.create_mapped(&path, length, allocate)?;
            touch_pages(&mapping, 0, usize::try_from(touch).unwrap_or(usize::MAX));
            Ok(Outcome::Mapped(mapping))
        }
        Job::CreateSparse { path, length, reserve } => {
            let mapping = files.create_mapped(&path, length, false)?;
            reserve_or_remove(files, &path, reserve)?;
            Ok(Outcome::Mapped(mapping))
        }
        Job::Touch { mapping, offset, length } => {
            touch_pages(&mapping, offset, length);
            Ok(Outcome::Done)
        }
        Job::Reserve { path, mapping, range } => {
            files.reserve_range(&path, range.clone())?;
            let to_usize = |offset: u64| usize::try_from(offset).unwrap_or(usize::MAX);
            touch_pages(&mapping, to_usize(range.start), to_usize(range.end - range.start));
            Ok(Outcome::Done)
        }
        Job::CreateZeroed { path, length, sync } => create_zeroed(files, &path, length, sync),
        Job::Uncache { begin, give_back } => {
            // Files that cannot be opened are skipped: the job only gives advice to the host.
            let advise = |parts: Vec<PathRange>, apply: fn(&dyn File, Range<u64>)| {
                for PathRange { path, range } in parts {
                    if let Ok(file) = files.open(&path) {
                        apply(file.as_ref(), range);
                    }
                }
            };
            advise(begin, |file, range| file.begin_writing(range));
            advise(give_back, |file, range| file.uncache(range));
            Ok(Outcome::Done)
        }
        Job::Release(mappings) => {
            drop(mappings);
            Ok(Outcome::Done)
        }
        Job::Remove(paths) => {
            for path in paths {
                match files.remove(&path) {
                    Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                    result => result?,
                }
            }
            Ok(Outcome::Done)
        }
        Job::Resolve(name) => {
            let mut addresses: Vec<_> =
                (name.as_str(), 0).to_socket_addrs()?.map(|address| address.ip()).collect();
            // Puts link-local addresses last, because they cannot be used without their interface.
            // The resolver may list them first.
            addresses.sort_by_key(is_link_local);
            if addresses.is_empty() {
                return Err(io::Error::new(io::ErrorKind::NotFound, "the name has no addresses"));
            }
            Ok(Outcome::Resolved(addresses))
        }
    }
}

/// Creates a file of zeros. Removes it again after an error, such as a full disk.
fn create_zeroed(files: &dyn Files, path: &Path, length: u64, sync: bool) -> io::Result<Outcome> {
    let file = files.create(path)?;
    let result = if sync {
        // After this, a sync of recorded data does not have to write metadata of the file.
        write_zeros(file.as_ref(), length)
            .and_then(|()| file.sync(SyncKind::All))
            .and_then(|()| path.parent().map_or(Ok(()), |parent| files.sync_directory(parent)))
    } else if has_ample_space(files, path, length) && files.memory_capacity(path).is_none() {
        // Recording into reserved blocks takes 10% less time than recording into a sparse file. But
        // on tmpfs, the pages of a whole segment would keep a core busy for milliseconds.
        file.reserve(length)
    } else {
        file.set_length(length)
    };
    if let Err(error) = result {
        // An error of the removal would hide why the file could not be created.
        let _ = files.remove(path);
        return Err(error);
    }
    Ok(Outcome::Opened(file))
}

fn is_link_local(address: &IpAddr) -> bool {
    matches!(address, IpAddr::V6(address) if address.is_unicast_link_local())
}

/// Reserves parts of a new file. Removes the file after an error, such as a full disk.
fn reserve_or_remove(files: &dyn Files, path: &Path, parts: Vec<Range<u64>>) -> io::Result<()> {
    for range in parts {
        if let Err(error) = files.reserve_range(path, range) {
            // An error of the removal would hide why the blocks could not be reserved.
            let _ = files.remove(path);
            return Err(error);
        }
    }
    Ok(())
}

/// Loads the pages of a range, by adding zero to a word of 4 bytes in each. Unlike a store, this
/// cannot undo a concurrent write by another thread.
fn touch_pages(mapping: &Mapping, offset: usize, length: usize) {
    let buffer = AtomicBuffer::new(Arc::clone(mapping.region()));
    let end = offset.saturating_add(length).min(buffer.length());
    let begin = offset - offset % PAGE_LENGTH;
    for page in (begin..end).step_by(PAGE_LENGTH).filter(|page| page + 4 <= buffer.length()) {
        let _ = buffer.fetch_add_i32(page, 0);
    }
}

/// Writes zeros in parts, and syncs each part. Otherwise a sync of another file could wait until
/// the disk has written all zeros.
fn write_zeros(file: &dyn File, length: u64) -> io::Result<()> {
    let zeros = vec![0; ZERO_BLOCK_LENGTH];
    let mut offset = 0;
    while offset < length {
        let count = (length - offset).min(ZERO_BLOCK_LENGTH as u64);
        let block = &zeros[..usize::try_from(count).unwrap_or(ZERO_BLOCK_LENGTH)];
        write_all_at(file, block, offset)?;
        file.sync(SyncKind::Data)?;
        offset += count;
    }
    Ok(())
}
