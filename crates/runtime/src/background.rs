//! Background jobs: everything that may block, and so must not run in the duty cycle of an agent.
//!
//! Two crates run the jobs: `os` with a helper thread for each queue, and `sim` in simulated time.
//!
//! To touch a page of a mapping means to access it, so that the kernel loads it into memory. A
//! later store to the page then causes no page fault, which would delay the agent.

use std::io;
use std::net::IpAddr;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use crate::event_log::EventLog;
use crate::files::{File, Mapping, SyncKind};

/// Identifies a job until its outcome has been polled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub u64);

/// A part of a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PathRange {
    /// The file.
    pub path: PathBuf,
    /// The bytes of the part, as offsets in the file.
    pub range: Range<u64>,
}

/// A job that may block.
pub enum Job {
    /// Syncs files, then directories. Stops at the first failure. Outcome: [`Outcome::Done`], once
    /// all are synced.
    Sync {
        /// Files whose bytes must be durable.
        files: Vec<Arc<dyn File>>,
        /// Whether to sync only the data of each file, or its metadata too.
        sync: SyncKind,
        /// Directories whose entries must be durable.
        directories: Vec<PathBuf>,
    },
    /// Creates a file of zeros and maps it. Outcome: [`Outcome::Mapped`].
    CreateMapped {
        /// Path of the file, which must not exist.
        path: PathBuf,
        /// Its length in bytes.
        length: u64,
        /// Whether to reserve disk blocks for the whole file. Otherwise a later store to the
        /// mapping ends the process with SIGBUS if the disk is full.
        allocate: bool,
        /// Number of bytes at the start of the file whose pages are touched.
        touch: u64,
    },
    /// Creates a sparse file of zeros and maps it. Outcome: [`Outcome::Mapped`].
    CreateSparse {
        /// Path of the file, which must not exist.
        path: PathBuf,
        /// Its length in bytes.
        length: u64,
        /// Parts of the file for which disk blocks are reserved.
        reserve: Vec<Range<u64>>,
    },
    /// Touches pages of a mapping. Outcome: [`Outcome::Done`].
    ///
    /// If the file is sparse and the file system is full, this ends the process with SIGBUS.
    /// [`Job::Reserve`] fails instead.
    Touch {
        /// The mapping.
        mapping: Mapping,
        /// Offset of the first byte.
        offset: usize,
        /// Number of bytes.
        length: usize,
    },
    /// Reserves disk blocks for a part of a mapped file, and touches the pages of that part.
    /// Outcome: [`Outcome::Done`].
    Reserve {
        /// The file.
        path: PathBuf,
        /// The mapping of the whole file.
        mapping: Mapping,
        /// The bytes of the part, as offsets in the file.
        range: Range<u64>,
    },
    /// Creates a file of `length` zeros. Outcome: [`Outcome::Opened`].
    CreateZeroed {
        /// Path of the file, which must not exist.
        path: PathBuf,
        /// Its length in bytes.
        length: u64,
        /// If true, the job writes the zeros, and syncs the file and its directory. When the zeros
        /// are overwritten later, a sync has to write only data, and no metadata of the file. If
        /// false, the job only sets the length, and reserves disk blocks if there is ample space
        /// and the file system supports it ([`File::reserve`]).
        sync: bool,
    },
    /// Asks the host to write parts of files to the disk, and to drop cached pages that will not be
    /// read soon. Outcome: [`Outcome::Done`], even if the host refuses. Missing files are ignored.
    Uncache {
        /// Parts that the host starts to write to the disk.
        begin: Vec<PathRange>,
        /// Parts whose pages are dropped, except pages that are not on the disk yet.
        give_back: Vec<PathRange>,
    },
    /// Drops the last references to mappings, because unmapping may block. Outcome:
    /// [`Outcome::Done`].
    Release(Vec<Mapping>),
    /// Removes files. Missing files are ignored. Outcome: [`Outcome::Done`].
    Remove(Vec<PathBuf>),
    /// Resolves a host name. Outcome: [`Outcome::Resolved`].
    Resolve(String),
}

/// The result of a job.
pub enum Outcome {
    /// The job succeeded.
    Done,
    /// The new file, mapped.
    Mapped(Mapping),
    /// The new file.
    Opened(Arc<dyn File>),
    /// The addresses of a host name, best first, at least one.
    Resolved(Vec<IpAddr>),
    /// The job failed. If it has created a file, it has removed the file again.
    Failed(io::Error),
}

/// A queue of background jobs. Jobs of one queue run in order, and independently of other queues.
///
/// A job that hangs therefore holds up the rest of its queue. Jobs that depend on different things,
/// such as a disk, shared memory or the lookup of one name, belong in different queues.
pub trait Background: Send {
    /// Adds a job to the queue. [`Background::poll`] passes on the outcome with the same ticket.
    fn submit(&mut self, job: Job) -> Ticket;

    /// Passes the outcomes of finished jobs to `on`, oldest first, each once. Returns how many.
    fn poll(&mut self, on: &mut dyn FnMut(Ticket, Outcome)) -> usize;

    /// Runs a task that may block, and that delivers its result itself. By default, as in a
    /// simulation, it runs at once. If no thread can be started, it is dropped.
    fn run(&mut self, task: Box<dyn FnOnce() + Send>) {
        task();
    }

    /// Like [`Background::run`], for a task that syncs. A simulation delays it as it does a sync.
    fn run_with_syncs(&mut self, task: Box<dyn FnOnce() + Send>) {
        self.run(task);
    }
}

/// Creates queues for background jobs, and the event log, whose lines a background thread writes.
pub trait Workers: Send + Sync {
    /// Creates the queue of one agent.
    fn open(&self) -> Box<dyn Background>;

    /// The event log of the process, for one agent. By default it is always off.
    fn event_log(&self) -> EventLog {
        EventLog::default()
    }

    /// A clock that also advances within a pass, to time calls of a user's code. By default it
    /// stands still.
    fn stopwatch(&self) -> crate::Nanos {
        crate::Nanos(0)
    }

    /// A number that nobody can predict, unlike those of a seed. By default there is none.
    fn entropy(&self) -> Option<u64> {
        None
    }
}
