//! Monitors drivers, archives and cluster members, whether they run Coracle or Aeron. See
//! docs/operating/monitoring.md.
//!
//! A [`Place`] is the directories of a driver, and of the archive and the member that use it. The
//! driver, the archive and the member are called the parts of the place. An [`Observer`] reads the
//! counters and files of a place, and returns a [`Status`]. A [`Monitor`] does this on threads of
//! its own: it logs events such as elections, and serves metrics, health checks and a status page
//! over HTTP.
//!
//! Nothing here writes to shared memory or sends a request to an agent. So a monitor works from any
//! process that may read the files, and cannot delay messages.

mod backup;
pub mod console;
mod counters;
mod event_writer;
mod events;
mod failures;
mod feed;
mod health;
mod http;
mod marks;
mod member;
mod metrics;
mod notification;
mod observer;
mod options;
mod peers;
mod place;
mod routes;
mod sizes;
mod status;
mod streams;
mod upload;

use std::io;
use std::net::{SocketAddr, TcpListener};

use cluster::OperatorDesk;

use event_writer::{EventWriter, RecentEvents};
use http::Server;
use routes::Routes;

pub use marks::{MarkFile, cluster_mark_files, errors_in_mark_file, linked_directory};
pub use member::consensus_status;
pub use observer::Observer;
pub use observer::is_member_ready;
pub use options::{EventFormat, ListenAddress, MonitorOptions};
pub use place::Place;
pub use status::{
    ArchiveStatus, BackupStatus, ClusterState, CommitLatency, Condition, ConsensusStatus,
    DriverStatus, EncryptionStatus, FeedStatus, Follower, Join, MemberStatus, MemoryStatus, Peer,
    Phase, Progress, ServiceState, ServiceStatus, Stall, Status, Summary, TableStatus,
};
pub use streams::{Stream, StreamKind, Subscriber, streams};
pub use upload::UploadStatus;

/// Logs the events of a place, and answers HTTP requests about it, until it is dropped.
#[must_use = "the monitor ends when this value is dropped"]
pub struct Monitor {
    server: Option<Server>,
    _events: Option<EventWriter>,
}

impl Monitor {
    /// Starts to monitor the place of `observer`. That place need not exist yet.
    ///
    /// # Errors
    /// The address cannot be bound, the file for events cannot be opened, or the system provides no
    /// thread.
    pub fn start(observer: &Observer, options: &MonitorOptions) -> io::Result<Self> {
        Self::start_with(observer, options, None)
    }

    pub(crate) fn start_with(
        observer: &Observer,
        options: &MonitorOptions,
        desk: Option<OperatorDesk>,
    ) -> io::Result<Self> {
        let listener = options.listen.as_ref().map(listen).transpose()?;
        let recent = RecentEvents::default();
        let needs_events = listener.is_some()
            || options.event_format != EventFormat::None
            || options.notifies_systemd
            || desk.is_some()
            || subscriber().is_some();
        let start_events = || EventWriter::start(observer.clone(), options, recent.clone(), desk);
        let events = needs_events.then(start_events).transpose()?;
        let start_server =
            |listener| Server::start(listener, Routes::new(observer.clone(), recent));
        Ok(Self { server: listener.map(start_server).transpose()?, _events: events })
    }

    /// The address of the HTTP server, if there is one. Has the real port if port 0 was requested.
    #[must_use]
    pub fn address(&self) -> Option<SocketAddr> {
        self.server.as_ref().map(Server::address)
    }
}

/// The subscriber of `tracing` for the calling thread, if the program has one.
fn subscriber() -> Option<tracing::Dispatch> {
    Some(tracing::Dispatch::default()).filter(|it| !it.is::<tracing::subscriber::NoSubscriber>())
}

fn listen(address: &ListenAddress) -> io::Result<TcpListener> {
    TcpListener::bind(address.to_string()).map_err(|error| {
        io::Error::new(error.kind(), format!("the monitor cannot listen on {address}: {error}"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_monitor_can_be_shared_by_threads_and_frees_its_port_when_dropped() {
        let (listen, event_format) = ("0".parse().ok(), EventFormat::None);
        let options = MonitorOptions { listen, event_format, ..MonitorOptions::default() };
        let monitor = Monitor::start(&Observer::new(Place::default()), &options).unwrap();
        let address = std::thread::scope(|scope| scope.spawn(|| monitor.address()).join());
        let address = address.unwrap().unwrap();
        assert!(TcpListener::bind(address).is_err());
        drop(monitor);
        TcpListener::bind(address).unwrap();
    }
}
