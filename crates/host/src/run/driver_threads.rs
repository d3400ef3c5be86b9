//! [`Driver`]: a media driver on its own threads.

mod layout;
mod tuned_agent;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use driver::{Config, LaunchError};
use os::thread::AgentThread;
use runtime::{Halt, Ports};

pub(crate) use layout::ThreadLayout;

/// Why a driver could not be started.
#[derive(Debug, thiserror::Error)]
pub enum DriverStartError {
    /// The operating system could not set up socket polling or start a thread, or a CPU affinity
    /// option names a CPU that this process cannot use.
    #[error("driver cannot start: {0}")]
    System(#[from] io::Error),
    /// See [`LaunchError`].
    #[error(transparent)]
    Launch(#[from] LaunchError),
    /// There is no threading mode with this name.
    #[error("aeron.threading.mode={0}: expected SHARED, SHARED_NETWORK or DEDICATED")]
    ThreadingMode(String),
}

/// A running media driver. It has one, two or three threads, depending on `aeron.threading.mode`.
///
/// Closing or dropping it ends the threads.
pub struct Driver {
    directory: PathBuf,
    /// In the order in which they are stopped. The conductor's is last: it holds the lock of the
    /// directory, so no other driver starts there before all agents have ended.
    threads: Vec<AgentThread>,
}

impl Driver {
    /// Starts a driver. Clients may connect as soon as this function returns. As in Aeron, the
    /// umask decides which users can access the driver's files, unless `coracle.dir.follows.umask`
    /// is false.
    ///
    /// # Errors
    /// Another driver runs in the directory, an option is invalid, or the system does not provide
    /// the files, sockets or threads.
    pub fn launch(config: Config) -> Result<Self, DriverStartError> {
        Self::launch_on(config, &os::ports(None)?)
    }

    /// Like [`Driver::launch`], with the caller's network, files and background jobs.
    ///
    /// # Errors
    /// As [`Driver::launch`].
    pub fn launch_on(config: Config, ports: &Ports) -> Result<Self, DriverStartError> {
        let layout = ThreadLayout::new(&config)?;
        let directory = config.directory.path.clone();
        os::permissions::follow_umask(&directory, config.directory.follows_umask.unwrap_or(true));
        let agents = driver::launch(config, ports, os::clock::now())?;
        let mut driver = Self { directory, threads: Vec::new() };
        for (agent, idle) in layout.distribute(agents) {
            let network = Arc::clone(&ports.network);
            // Clients and the driver's other threads wait for the results of this thread. On few
            // cores they may be unable to run until this thread yields. So with the idle strategy
            // `yield`, it yields not only when it is idle, but also after a short pass with work.
            driver.threads.push(AgentThread::spawn(agent, idle.yielding_after_work(), network)?);
        }
        Ok(driver)
    }

    /// Directory of the driver, by which clients find it.
    #[must_use]
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// Whether all threads of the driver run. If one has failed, [`Driver::close`] returns the
    /// cause.
    #[must_use]
    pub fn is_running(&self) -> bool {
        self.threads.iter().all(|thread| !thread.is_finished())
    }

    /// Stops the driver and waits for its threads.
    ///
    /// # Errors
    /// The cause, if one of the threads had failed before.
    pub fn close(mut self) -> Result<(), Halt> {
        self.end()
    }

    fn end(&mut self) -> Result<(), Halt> {
        let mut result = Ok(());
        for thread in self.threads.drain(..) {
            thread.stop();
            match thread.join() {
                Halt::Terminated => {}
                failed => result = Err(failed),
            }
        }
        result
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        let _ = self.end();
    }
}
