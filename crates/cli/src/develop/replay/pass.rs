//! [`Pass`]: one execution of the log by one or more builds, each in a new process.

use std::fmt;
use std::path::PathBuf;
use std::process::Command;

use host::replay::{Batch, EventText, RulesState, StateText, WORKER_FLAG};
use wire::cluster::fingerprint::{Failed, Fingerprint};
use wire::message::Message as _;

use super::source::{Messages, Source};
use super::worker::{Worker, WorkerError};
use crate::Failure;

/// A batch has at most this many events, and ends once it has [`BATCH_LENGTH`] bytes. The process
/// of each build keeps a whole batch in memory.
const BATCH_EVENTS: u64 = 4_096;
const BATCH_LENGTH: usize = 4 << 20;

/// A build of a service: the program that runs it.
pub(super) enum Build {
    /// A service that is built into `coracle`, by its name.
    BuiltIn(String),
    Program(PathBuf),
}

impl Build {
    fn command(&self) -> Result<Command, Failure> {
        let (program, arguments) = match self {
            Self::BuiltIn(name) => (std::env::current_exe()?, vec!["replay-worker", name]),
            // A file in the current directory takes precedence over a program of that name in PATH.
            Self::Program(path) if path.is_file() => {
                (std::path::absolute(path)?, vec![WORKER_FLAG])
            }
            Self::Program(path) => (path.clone(), vec![WORKER_FLAG]),
        };
        let mut command = Command::new(program);
        command.args(arguments);
        Ok(command)
    }
}

impl fmt::Display for Build {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::BuiltIn(name) => f.write_str(name),
            Self::Program(path) => path.display().fmt(f),
        }
    }
}

pub(super) struct Pass<'a> {
    builds: &'a [Build],
    /// The process of each build.
    workers: Vec<Worker>,
    log: Messages<'a>,
    count: u64,
    position: i64,
    ignores_fingerprints: bool,
}

impl<'a> Pass<'a> {
    /// Starts the builds, from the snapshot if the source has one.
    pub(super) fn begin(source: &'a Source, builds: &'a [Build]) -> Result<Self, Failure> {
        let mut workers = Vec::new();
        for build in builds {
            let (mut command, (shelf, scratch)) = (build.command()?, &source.tables);
            let folders = [&**shelf].into_iter().chain(scratch.as_ref().map(|it| it.path()));
            command.envs(host::replay::TABLE_FOLDERS.into_iter().zip(folders));
            let worker = Worker::spawn(command, &source.start).and_then(|mut worker| {
                source.failed.iter().try_for_each(|at| worker.fail(*at))?;
                source.skipped.iter().try_for_each(|at| worker.skip(*at)).map(|()| worker)
            });
            workers.push(worker.map_err(|error| format!("{build}: {error}"))?);
        }
        let (position, ignores_fingerprints) =
            (source.start.position.0, source.ignores_fingerprints);
        let log = source.log()?;
        let mut pass = Self { builds, workers, log, count: 0, position, ignores_fingerprints };
        if let Some(mut snapshot) = source.snapshot()? {
            let mut is_of_container = true;
            while let Some((_, message)) = snapshot.next()? {
                let message = source.adapt_snapshot(message, &mut is_of_container);
                pass.call_all(|it| message.iter().try_for_each(|bytes| it.on_snapshot(bytes)))?;
            }
        }
        pass.call_all(Worker::start)?;
        Ok(pass)
    }

    /// How many events the builds have been given.
    pub(super) const fn count(&self) -> u64 {
        self.count
    }

    /// Log position after the last event that the builds have been given.
    pub(super) const fn position(&self) -> i64 {
        self.position
    }

    /// Lets the builds execute the next batch. `count_max` limits the total number of events in all
    /// batches. Returns the result of each build; `None` if this limit or the end of the log was
    /// already reached.
    pub(super) fn next_batch(&mut self, count_max: u64) -> Result<Option<Vec<Batch>>, Failure> {
        let (before, mut length) = (self.count, 0);
        while self.count < count_max.min(before + BATCH_EVENTS) && length < BATCH_LENGTH {
            let Some((position, message)) = self.log.next()? else { break };
            let is_verdict =
                Fingerprint::decode(message).is_ok() || Failed::decode(message).is_ok();
            if self.ignores_fingerprints && is_verdict {
                continue;
            }
            for (worker, build) in self.workers.iter_mut().zip(self.builds) {
                worker.on_log(message, position).map_err(|error| format!("{build}: {error}"))?;
            }
            (self.count, self.position) = (self.count + 1, position);
            length += message.len();
        }
        if self.count == before {
            return Ok(None);
        }
        self.call_all(Worker::end_batch)?;
        self.call_all(Worker::receive_batch).map(Some)
    }

    pub(super) fn has_equal_states(&mut self) -> Result<bool, Failure> {
        let hashes = self.call_all(Worker::state_hash)?;
        Ok(hashes.iter().all(|hash| *hash == hashes[0]))
    }

    /// The events of the last batch, as the build with this index describes them.
    pub(super) fn explain(&mut self, index: usize) -> Result<Vec<EventText>, Failure> {
        self.call(index, Worker::explain_batch)
    }

    pub(super) fn state(&mut self, index: usize, count: usize) -> Result<StateText, Failure> {
        self.call(index, |it| it.state(count))
    }

    /// See [`Worker::watch`]. `row` is a table and a key.
    pub(super) fn watch(&mut self, row: &[String]) -> Result<String, Failure> {
        self.call(0, |it| it.watch(row))
    }

    /// Those of the first build.
    pub(super) fn rules(&mut self) -> Result<RulesState, Failure> {
        self.call(0, Worker::rules)
    }

    /// Why the first build refuses the switch to its newest rules.
    pub(super) fn rehearse(&mut self) -> Result<Option<String>, Failure> {
        self.call(0, Worker::rehearse)
    }

    fn call<T>(
        &mut self,
        index: usize,
        call: impl FnOnce(&mut Worker) -> Result<T, WorkerError>,
    ) -> Result<T, Failure> {
        let build = &self.builds[index];
        call(&mut self.workers[index]).map_err(|error| format!("{build}: {error}").into())
    }

    fn call_all<T>(
        &mut self,
        call: impl Fn(&mut Worker) -> Result<T, WorkerError>,
    ) -> Result<Vec<T>, Failure> {
        (0..self.workers.len()).map(|index| self.call(index, &call)).collect()
    }
}
