//! The thread of a connection, which runs its agent on the operating system.

use std::hash::{BuildHasher as _, RandomState};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, JoinHandle};

use runtime::encryption::is_loopback;
use runtime::{Now, Ports, Work};

use super::agent::{ConnectionAgent, Failure, Host};
use super::media_driver::MediaDriver;
use super::members::{LocalEndpoint, Member};
use super::stepping::{Stepping, is_in_pass};
use super::{ConnectOptions, ConnectionError};

/// Owns the thread. Dropping it closes the connection.
pub(crate) struct WorkerThread {
    pub(crate) stepping: Arc<Stepping>,
    thread: Mutex<Option<JoinHandle<()>>>,
    /// Set once the thread has resolved the members' names, and before it creates any file.
    has_resolved: Arc<AtomicBool>,
    /// The process in which the thread runs. A forked child inherits this struct, but no thread.
    process_id: u32,
}

impl WorkerThread {
    pub(crate) fn spawn(
        members: Vec<Member>,
        mut options: ConnectOptions,
        stepping: Arc<Stepping>,
        mut ports: Ports,
    ) -> Result<Self, ConnectionError> {
        let has_resolved = Arc::new(AtomicBool::new(false));
        let shared = (Arc::clone(&stepping), Arc::clone(&has_resolved));
        let body = move || {
            let (stepping, has_resolved) = shared;
            let mailbox = &stepping.mailbox;
            let result = catch_unwind(AssertUnwindSafe(|| {
                // Chooses the seed on this new thread, for which `RandomState` gets new keys from
                // the system. The caller's thread has the same keys in all forks of a process, so
                // with its keys all forks would choose the same client name.
                ports.seed = RandomState::new().hash_one(0);
                let began = os::clock::now();
                let host = OsHost::new(&members, &mut options, &ports)?;
                // Relaxed: the mailbox's lock orders this store. If `stop` does not see it, then
                // `run` sees that the mailbox has ended, and creates nothing.
                has_resolved.store(true, Ordering::Relaxed);
                let agent = ConnectionAgent::new(&members, options, mailbox, host, &ports, began);
                stepping.run(agent);
                Ok(())
            }));
            if let Err(error) = result.unwrap_or_else(|_| Err(panicked())) {
                mailbox.end(error);
            }
        };
        // A program that waits for signals on one of its threads must get them there.
        let builder = thread::Builder::new().name("coracle-client".to_string());
        let thread = os::signal::with_signals_blocked(|| builder.spawn(body));
        let thread = Mutex::new(Some(thread.map_err(cannot_start)?));
        let process_id = os::process::id();
        Ok(Self { stepping, thread, has_resolved, process_id })
    }

    pub(crate) fn is_in_this_process(&self) -> bool {
        os::process::id() == self.process_id
    }

    /// Ends the connection, and waits until the thread has removed its files.
    pub(crate) fn stop(&self) {
        if !self.is_in_this_process() {
            return;
        }
        self.stepping.mailbox.end(ConnectionError::Closed);
        self.stepping.mailbox.turn.give_back();
        let mut thread = self.thread.lock().unwrap_or_else(PoisonError::into_inner);
        // Does not join the thread while it resolves names, because a lookup cannot be interrupted
        // and may take seconds. Nor if a waker has dropped the last clone of the connection: that
        // runs on the thread, or in a pass for which the thread would wait.
        if let Some(thread) = thread.take()
            && self.has_resolved.load(Ordering::Relaxed)
            && thread.thread().id() != thread::current().id()
            && !is_in_pass()
        {
            let _ = thread.join();
        }
    }
}

impl Drop for WorkerThread {
    fn drop(&mut self) {
        self.stop();
    }
}

pub(crate) fn cannot_start(error: std::io::Error) -> ConnectionError {
    ConnectionError::Failed(format!("client cannot start: {error}"))
}

pub(crate) fn panicked() -> ConnectionError {
    ConnectionError::Failed("the client's thread panicked".to_string())
}

pub(crate) struct OsHost {
    driver: MediaDriver,
    local_endpoint: LocalEndpoint,
}

impl OsHost {
    /// Blocks to read the files of secret and key, and to resolve names.
    fn new(
        members: &[Member],
        options: &mut ConnectOptions,
        ports: &Ports,
    ) -> Result<Self, ConnectionError> {
        let secret = options.secret.read(&os::read_only::read);
        secret.map_err(|error| ConnectionError::InvalidArgument(error.to_string()))?;
        let is_local = members.iter().all(|member| is_loopback(&member.endpoint()));
        let driver = MediaDriver::new(options, is_local)?;
        driver.key(ports, os::clock::now())?;
        let local_endpoint = LocalEndpoint::new(members, options.local_address.as_deref())?;
        Ok(Self { driver, local_endpoint })
    }
}

impl Host for OsHost {
    fn find_driver(&mut self, ports: &Ports, now: Now) -> Result<PathBuf, Failure> {
        self.driver.find(ports, now)?.map_err(Failure::Temporary)
    }

    fn local_endpoint(&self) -> Result<String, String> {
        self.local_endpoint.current()
    }

    fn refusals(&self) -> Option<String> {
        self.driver.refusals()
    }

    fn has_embedded_driver(&self) -> bool {
        self.driver.is_embedded()
    }

    fn run_embedded_driver(&mut self, now: Now) -> Result<Work, ConnectionError> {
        self.driver.do_work(now)
    }

    fn close(&mut self) {
        self.driver.close();
    }
}
