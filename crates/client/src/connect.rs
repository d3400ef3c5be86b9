//! Connects a client to the driver that runs in the configured directory.
//!
//! Each attempt maps `cnc.dat`, and checks the version of the file and the driver's heartbeat.
//! Attempts are repeated until a running driver is found or the driver timeout has passed. If the
//! version is incompatible or the file is corrupt, there is no further attempt.

use std::sync::mpsc::channel;

use runtime::files::Mapping;
use runtime::{Nanos, Now, Ports};
use wire::cnc as layout;
use wire::control::ClientId;
use wire::counters::CounterTypeId;

use crate::client::Client;
use crate::cnc::{Cnc, CncState};
use crate::conductor::Conductor;
use crate::config::Config;
use crate::error::{ConnectError, DriverState};
use crate::handle::Handle;

/// Interval between two attempts.
const RETRY_INTERVAL: Nanos = Nanos::from_millis(16);

/// A client that is looking for its driver.
#[must_use]
pub struct Connecting {
    config: Config,
    ports: Ports,
    started: Nanos,
    next_attempt: Nanos,
    /// What the last attempt found instead of a running driver.
    state: DriverState,
}

impl Connecting {
    pub(crate) fn new(config: Config, ports: &Ports, now: Now) -> Self {
        let ports = ports.clone();
        let state = DriverState::Absent;
        Self { config, ports, started: now.mono, next_attempt: now.mono, state }
    }

    /// When [`Connecting::poll`] makes the next attempt.
    #[must_use]
    pub const fn next_deadline(&self) -> Nanos {
        self.next_attempt
    }

    /// Makes an attempt if one is due. Returns the client once a running driver was found.
    ///
    /// # Errors
    /// See [`ConnectError`].
    pub fn poll(&mut self, now: Now) -> Result<Option<Client>, ConnectError> {
        if now.mono < self.next_attempt {
            return Ok(None);
        }
        match self.find_driver(now)? {
            Ok(cnc) => self.create_client(cnc, now).map(Some),
            Err(state) => {
                self.state = state;
                self.next_attempt = now.mono + RETRY_INTERVAL;
                self.check_timeout(now)
            }
        }
    }

    fn check_timeout(&self, now: Now) -> Result<Option<Client>, ConnectError> {
        let waited = now.mono - self.started;
        if waited < self.config.driver_timeout {
            return Ok(None);
        }
        let (directory, state) = (self.config.directory.clone(), self.state.clone());
        Err(ConnectError::Timeout { directory, waited, state })
    }

    /// Returns the `cnc.dat` of a running driver. The inner error is the state that was found
    /// instead. After an inner error the next attempt may succeed. After an outer error there is no
    /// further attempt.
    fn find_driver(&self, now: Now) -> Result<Result<Cnc, DriverState>, ConnectError> {
        let mapping = match self.map_cnc() {
            Ok(mapping) => mapping,
            Err(state) => return Ok(Err(state)),
        };
        let cnc = match Cnc::open(mapping) {
            Ok(CncState::Ready(cnc)) => *cnc,
            Ok(CncState::NotReady) => return Ok(Err(DriverState::NotReady)),
            Err(error) => return Err(self.incompatible(&error)),
        };
        let heartbeat_ms = cnc.driver_heartbeat_ms();
        let age_ms = now.epoch_millis().saturating_sub(heartbeat_ms);
        Ok(match heartbeat_ms {
            // The driver has not written a heartbeat yet.
            0 => Err(DriverState::NotReady),
            wire::ring::to_driver::HEARTBEAT_CLOSED => Err(DriverState::ShutDown),
            _ if age_ms > self.config.driver_timeout.as_millis() => {
                Err(DriverState::Stale { age_ms })
            }
            _ => Ok(cnc),
        })
    }

    fn incompatible(&self, error: &layout::HeaderError) -> ConnectError {
        let (directory, cause) = (self.config.directory.clone(), error.to_string());
        ConnectError::Incompatible { directory, cause }
    }

    fn map_cnc(&self) -> Result<Mapping, DriverState> {
        let path = self.config.directory.join(layout::FILE_NAME);
        let unreadable = |error: std::io::Error| DriverState::Unreadable(error.to_string());
        let entry = self.ports.files.entry(&path).map_err(unreadable)?;
        match entry {
            None => Err(DriverState::Absent),
            Some(entry) if entry.length < layout::HEADER_LENGTH as u64 => {
                Err(DriverState::NotReady)
            }
            Some(_) => self.ports.files.map(&path).map_err(unreadable),
        }
    }

    fn create_client(&self, cnc: Cnc, now: Now) -> Result<Client, ConnectError> {
        let (interval, liveness) = (self.config.keep_alive_interval, cnc.client_liveness_timeout());
        if interval >= liveness {
            return Err(ConnectError::KeepAliveInterval { interval, liveness });
        }
        let receiver = cnc.receiver().map_err(|error| self.incompatible(&error))?;
        let client_id = ClientId(cnc.next_correlation_id());
        let (sender, inbox) = channel();
        let handle = Handle::new(cnc, client_id, self.ports.seed, sender);
        let conductor =
            Conductor::new(self.config.clone(), &self.ports, handle, receiver, inbox, now);
        Ok(Client::new(conductor))
    }
}

/// The value of the driver's first counter of this type, if it has one. Blocks until a driver
/// runs, for at most the driver timeout.
#[must_use]
pub fn driver_counter(connecting: &Connecting, type_id: CounterTypeId, now: Now) -> Option<i64> {
    for _ in 0..=connecting.config.driver_timeout.0 / RETRY_INTERVAL.0 {
        if let Ok(cnc) = connecting.find_driver(now).ok()? {
            let all = cnc.counters();
            return cnc.counter_value(all.ids().find(|id| all.type_id(*id) == Some(type_id))?);
        }
        connecting.ports.files.pause(RETRY_INTERVAL).then_some(())?;
    }
    None
}
