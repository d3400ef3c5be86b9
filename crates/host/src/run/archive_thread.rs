//! [`Archive`]: an archive on its own thread.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use archive::{Authenticator, Config, LaunchError};
use os::thread::AgentThread;
use runtime::idle::IdleStrategy;
use runtime::{Halt, Ports};

/// Why an archive could not be started.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveStartError {
    /// The system provides no thread, or no way to wait on sockets, or the secret file cannot be
    /// read.
    #[error("archive cannot start: {0}")]
    System(#[from] io::Error),
    /// The options contradict each other, or the archive's files cannot be opened.
    #[error(transparent)]
    Launch(#[from] LaunchError),
}

runtime::config! {
    /// Options of the thread that runs an archive.
    pub struct ArchiveThreadOptions {
        /// Idle strategy of the archive's thread.
        idle: IdleStrategy = IdleStrategy::BACKOFF, "aeron.archive.idle.strategy";
    }
}

/// An archive on its own thread, without a driver. Closing or dropping the archive ends the thread.
pub struct Archive {
    directory: PathBuf,
    thread: Option<AgentThread>,
}

impl Archive {
    /// Starts an archive. The options in `config.access` say which clients may use it: by default
    /// every client may make every request.
    ///
    /// The argument `aeron` has the driver's `directory` and the `driver_timeout`. This function
    /// returns before the archive has connected to the driver. If the archive finds no driver
    /// within the timeout, the archive ends, and [`Archive::close`] returns the cause.
    ///
    /// An archive beyond loopback first waits for its driver, which must require encryption, unless
    /// `config.access.encryption` allows clear text.
    ///
    /// # Errors
    /// See [`ArchiveStartError`].
    pub fn launch(config: Config, aeron: client::Config) -> Result<Self, ArchiveStartError> {
        Self::launch_with(config, aeron, &ArchiveThreadOptions::default())
    }

    /// Like [`Archive::launch`], with options for the archive's thread.
    ///
    /// # Errors
    /// As [`Archive::launch`].
    pub fn launch_with(
        mut config: Config,
        aeron: client::Config,
        thread: &ArchiveThreadOptions,
    ) -> Result<Self, ArchiveStartError> {
        // The authenticator compares the credentials of clients with the secret.
        config.access.secret.read(&os::read_only::read)?;
        let authenticator = config.access.authenticator();
        Self::spawn(config, aeron, authenticator, &os::ports(None)?, thread.idle)
    }

    /// Like [`Archive::launch`], with the caller's [`Ports`] and authenticator. The authenticator
    /// decides which clients may open a session. The secret in `config.access` is still read,
    /// because a replication may need it as credentials for the source archive.
    ///
    /// # Errors
    /// As [`Archive::launch`].
    pub fn launch_on(
        mut config: Config,
        aeron: client::Config,
        authenticator: Box<dyn Authenticator>,
        ports: &Ports,
    ) -> Result<Self, ArchiveStartError> {
        config.access.secret.read(&os::read_only::read)?;
        Self::spawn(config, aeron, authenticator, ports, IdleStrategy::BACKOFF)
    }

    fn spawn(
        config: Config,
        aeron: client::Config,
        authenticator: Box<dyn Authenticator>,
        ports: &Ports,
        idle: IdleStrategy,
    ) -> Result<Self, ArchiveStartError> {
        let directory = config.storage.directory.clone();
        let archive = archive::launch(config, aeron, authenticator, ports, os::clock::now())?;
        let network = Arc::clone(&ports.network);
        let thread = AgentThread::spawn(Box::new(archive), idle, network)?;
        Ok(Self { directory, thread: Some(thread) })
    }

    /// Directory of the recordings.
    #[must_use]
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// Whether the archive's thread runs. If not, [`Archive::close`] returns the cause.
    #[must_use]
    pub fn is_running(&self) -> bool {
        self.thread.as_ref().is_some_and(|thread| !thread.is_finished())
    }

    /// Stops the archive and waits for its thread.
    ///
    /// # Errors
    /// The cause, if the archive had failed before.
    pub fn close(mut self) -> Result<(), Halt> {
        self.end()
    }

    fn end(&mut self) -> Result<(), Halt> {
        let Some(thread) = self.thread.take() else { return Ok(()) };
        thread.stop();
        match thread.join() {
            Halt::Terminated => Ok(()),
            failed => Err(failed),
        }
    }
}

impl Drop for Archive {
    fn drop(&mut self) {
        let _ = self.end();
    }
}
