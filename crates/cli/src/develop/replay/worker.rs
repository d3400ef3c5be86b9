//! [`Worker`]: a child process that runs a service for a replay.

use std::io::{self, BufRead as _, BufReader, BufWriter, Read as _, Write as _};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::{Child, Command};
use std::time::Duration;

use cluster_service::replay::ReplayStart;
use host::replay::protocol::{self, Batch, EventText, GREETING, RulesState, StateText, request};
use serde::de::DeserializeOwned;

/// How long a program may take to create its services and write the greeting.
const GREETING_TIMEOUT: Duration = Duration::from_secs(30);

/// Why a program cannot continue a replay.
#[derive(Debug, thiserror::Error)]
pub(crate) enum WorkerError {
    /// The program cannot be started.
    #[error("cannot start the program: {0}")]
    Start(#[source] io::Error),
    /// The program has not written the greeting that [`serve`](super::serve) writes.
    #[error(
        "the program has no replay mode: its main function must be coracle::run_service, of a \
         version of Coracle that has `coracle replay` (see docs/services/replay.md)"
    )]
    NoReplayMode,
    /// The program has ended, or its reply is invalid.
    #[error("the program has ended during the replay: {0}")]
    Connection(#[from] io::Error),
    /// The snapshot or the log is invalid, or the service cannot start or write its state.
    #[error("{0}")]
    Service(String),
}

/// A program that runs its service over the messages that it is given. Dropping the `Worker` kills
/// the program.
///
/// Call [`Worker::on_snapshot`] for each message of the snapshot if there is one, then
/// [`Worker::start`]. Then pass the log in batches: [`Worker::on_log`] for each message,
/// [`Worker::end_batch`], and [`Worker::receive_batch`].
///
/// Every method returns a [`WorkerError`] if the replay cannot continue.
pub(crate) struct Worker {
    child: Child,
    requests: BufWriter<UnixStream>,
    replies: BufReader<UnixStream>,
}

impl Worker {
    /// Starts a program that calls [`serve`](super::serve). What the program prints goes to the
    /// standard error of this process.
    pub(crate) fn spawn(mut command: Command, start: &ReplayStart) -> Result<Self, WorkerError> {
        let (socket, other_end) = UnixStream::pair().map_err(WorkerError::Start)?;
        let requests = BufWriter::with_capacity(1 << 16, socket.try_clone()?);
        command.stdin(OwnedFd::from(other_end)).stdout(io::stderr());
        os::process::bind_to_parent(&mut command);
        let child = command.spawn().map_err(WorkerError::Start)?;
        // `command` still holds the child's end of the socket. While that end is open in this
        // process, a read would block forever after the child has exited.
        drop(command);
        let mut worker = Self { child, requests, replies: BufReader::new(socket) };
        let mut greeting = [0; GREETING.len()];
        worker.replies.get_ref().set_read_timeout(Some(GREETING_TIMEOUT))?;
        if worker.replies.read_exact(&mut greeting).is_err() || greeting != *GREETING {
            return Err(WorkerError::NoReplayMode);
        }
        worker.replies.get_ref().set_read_timeout(None)?;
        let ReplayStart { position, time, leadership_term_id: term, .. } = *start;
        let fields =
            (position.0, time, term, start.term_length, start.app_version, start.service_id);
        worker
            .call::<()>(request::BEGIN, &serde_json::to_vec(&fields).map_err(io::Error::from)?)?;
        Ok(worker)
    }

    /// Passes one message of a recorded snapshot to the program.
    pub(crate) fn on_snapshot(&mut self, message: &[u8]) -> Result<(), WorkerError> {
        Ok(protocol::write_request(&mut self.requests, request::SNAPSHOT, &[message])?)
    }

    /// Lets a typed service skip the event at this position.
    pub(crate) fn skip(&mut self, position: i64) -> Result<(), WorkerError> {
        self.send(request::SKIP, &position.to_le_bytes())
    }

    /// Lets the handler of a typed service at this position fail, without a call.
    pub(crate) fn fail(&mut self, position: i64) -> Result<(), WorkerError> {
        Ok(protocol::write_request(&mut self.requests, request::FAIL, &[&position.to_le_bytes()])?)
    }

    /// Starts the service.
    pub(crate) fn start(&mut self) -> Result<(), WorkerError> {
        self.call(request::START, &[])
    }

    /// Passes a message of the log. `position` is the log position after it.
    pub(crate) fn on_log(&mut self, message: &[u8], position: i64) -> Result<(), WorkerError> {
        let parts = [&position.to_le_bytes(), message];
        Ok(protocol::write_request(&mut self.requests, request::EVENT, &parts)?)
    }

    /// Ends a batch without waiting for its result, so that several programs can work at once.
    pub(crate) fn end_batch(&mut self) -> Result<(), WorkerError> {
        self.send(request::END_BATCH, &[])
    }

    /// Waits for the result of the batch that has ended.
    pub(crate) fn receive_batch(&mut self) -> Result<Batch, WorkerError> {
        self.receive()
    }

    /// The events of the last batch, as text.
    pub(crate) fn explain_batch(&mut self) -> Result<Vec<EventText>, WorkerError> {
        self.call(request::EXPLAIN, &[])
    }

    /// A hash of the records of the service's snapshot, whatever their order is.
    pub(crate) fn state_hash(&mut self) -> Result<u64, WorkerError> {
        self.call(request::STATE_HASH, &[])
    }

    /// The gauges and the snapshot of the service, as text. It may end after `count` records.
    pub(crate) fn state(&mut self, count: usize) -> Result<StateText, WorkerError> {
        self.call(request::STATE, count.to_string().as_bytes())
    }

    /// Lets the program note the changes of a row. Returns its present value.
    pub(crate) fn watch(&mut self, row: &[String]) -> Result<String, WorkerError> {
        self.call(request::WATCH, &serde_json::to_vec(row).map_err(io::Error::from)?)
    }

    /// The rules of a typed service.
    pub(crate) fn rules(&mut self) -> Result<RulesState, WorkerError> {
        self.call(request::RULES, &[])
    }

    /// Rehearses the switch to the newest rules of the program. Returns why it is refused.
    pub(crate) fn rehearse(&mut self) -> Result<Option<String>, WorkerError> {
        self.call(request::REHEARSE, &[])
    }

    fn call<T: DeserializeOwned>(&mut self, kind: u8, body: &[u8]) -> Result<T, WorkerError> {
        self.send(kind, body)?;
        self.receive()
    }

    fn send(&mut self, kind: u8, body: &[u8]) -> Result<(), WorkerError> {
        protocol::write_request(&mut self.requests, kind, &[body])?;
        Ok(self.requests.flush()?)
    }

    fn receive<T: DeserializeOwned>(&mut self) -> Result<T, WorkerError> {
        let mut line = Vec::new();
        if self.replies.read_until(b'\n', &mut line)? == 0 {
            return Err(io::Error::other(self.child.wait()?.to_string()).into());
        }
        let reply: Result<T, String> = serde_json::from_slice(&line).map_err(io::Error::from)?;
        reply.map_err(WorkerError::Service)
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        // An error means that the program has ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
