//! [`ArchiveLink`]: holds a session with an archive, and opens a new session if the old one ends.

use client::Handle;
use runtime::{Nanos, Now};

use crate::archive_client::ArchiveClient;
use crate::config::Config;
use crate::connect::Connecting;
use crate::credentials::Credentials;
use crate::error::ConnectError;

/// How long to wait after a failed attempt to connect.
const RETRY_INTERVAL: Nanos = Nanos::from_millis(500);

/// Makes the credentials for a new session.
pub(super) type MakeCredentials = Box<dyn Fn() -> Box<dyn Credentials> + Send>;

pub(super) struct ArchiveLink {
    config: Config,
    make_credentials: MakeCredentials,
    handle: Handle,
    state: LinkState,
}

enum LinkState {
    Connecting(Box<Connecting>),
    Open(Box<ArchiveClient>),
    RetryAt(Nanos),
}

impl ArchiveLink {
    pub(super) fn new(
        config: Config,
        make_credentials: MakeCredentials,
        handle: &Handle,
        now: Now,
    ) -> Result<Self, ConnectError> {
        let handle = handle.clone();
        let connecting = ArchiveClient::connect(config.clone(), make_credentials(), &handle, now)?;
        let state = LinkState::Connecting(Box::new(connecting));
        Ok(Self { config, make_credentials, handle, state })
    }

    /// The session, while it is open.
    pub(super) fn archive(&mut self) -> Option<&mut ArchiveClient> {
        match &mut self.state {
            LinkState::Open(archive) => Some(archive),
            LinkState::Connecting(_) | LinkState::RetryAt(_) => None,
        }
    }

    /// One pass. Returns the amount of work done.
    ///
    /// # Errors
    /// The session has ended or could not be opened. Later passes open another one.
    pub(super) fn poll(&mut self, now: Now) -> Result<usize, String> {
        match &mut self.state {
            LinkState::Connecting(connecting) => match connecting.poll(now) {
                Ok(None) => return Ok(0),
                Ok(Some(archive)) => self.state = LinkState::Open(Box::new(archive)),
                Err(error) => return Err(self.retry_at(now.mono + RETRY_INTERVAL, &error)),
            },
            LinkState::Open(archive) => match archive.poll(now) {
                Ok(work) => return Ok(work.done),
                Err(error) => return Err(self.retry_at(now.mono, &error)),
            },
            LinkState::RetryAt(at) if now.mono < *at => return Ok(0),
            LinkState::RetryAt(_) => {
                let (config, credentials) = (self.config.clone(), (self.make_credentials)());
                match ArchiveClient::connect(config, credentials, &self.handle, now) {
                    Ok(connecting) => self.state = LinkState::Connecting(Box::new(connecting)),
                    Err(error) => return Err(self.retry_at(now.mono + RETRY_INTERVAL, &error)),
                }
            }
        }
        Ok(1)
    }

    /// Ends the session or the attempt to connect, and plans the next attempt. Returns the text of
    /// the error, which [`ArchiveLink::poll`] reports.
    fn retry_at(&mut self, at: Nanos, error: &impl ToString) -> String {
        self.state = LinkState::RetryAt(at);
        error.to_string()
    }
}
