//! The stage `Restarting`: a running module has fetched a snapshot of another member, or has given
//! up the one that its services load. It waits until they have ended, and then starts again.
//!
//! This stage frees the commit position counter. Each service ends when it notices that the counter
//! is gone. The next module must not start before all services have ended: it would mistake late
//! messages of the old services for messages of the new ones.

use client::Client;
use runtime::files::FileLock;
use runtime::{Halt, Nanos, Now, Work};

use super::error::StartError;
use super::{ConsensusModule, POLL_INTERVAL, Stage};
use crate::features::snapshot_join::Progress;
use crate::files::mark_file::MarkFile;
use crate::member::module::Module;
use crate::member::{Clients, Member};
use crate::transport::authentication::Authenticator;
use crate::transport::services::Services;
use crate::transport::services::containers::Containers;

/// How long the services may take to end. A service may be busy, for example with a snapshot.
const SERVICES_TIMEOUT: Nanos = Nanos::from_secs(60);

pub(super) struct Restarting {
    client: Client,
    services: Services,
    /// `services` knows only those containers that have acknowledged their start.
    starting: Option<Containers>,
    /// Kept for its phase counter. A service that ends reads that counter to distinguish a restart
    /// from a shutdown.
    progress: Progress,
    authenticator: Box<dyn Authenticator>,
    mark_file: MarkFile,
    _lock: Box<dyn FileLock>,
    deadline: Nanos,
}

impl Restarting {
    /// Closes all parts of the module that the stage does not need, including the commit position
    /// counter.
    pub(super) fn new(module: Module, now: Now) -> Self {
        let Module { member, features, client, mark_file, _lock, recovery, .. } = module;
        let starting =
            recovery.map(|_| Containers::find(&member.handle, member.settings.cluster_id));
        let Member { services, mut log, clients: Clients { authenticator, .. }, .. } = member;
        log.archive().close();
        let (progress, deadline) = (features.snapshot_join.progress, now.mono + SERVICES_TIMEOUT);
        Self { client, services, starting, progress, authenticator, mark_file, _lock, deadline }
    }

    /// Ends the module, and releases the cluster directory.
    pub(super) fn close(mut self) -> Box<dyn Authenticator> {
        self.mark_file.terminate();
        self.client.close();
        self.authenticator
    }
}

impl ConsensusModule {
    /// Waits for the services to end, and then starts the module again. That start blocks on file
    /// access.
    pub(super) fn restart(&mut self, mut stage: Box<Restarting>, now: Now) -> Result<Work, Halt> {
        let work =
            stage.client.do_work(now).map_err(StartError::from)?.due(stage.mark_file.beat(now));
        stage.progress.publish(&stage.client.handle());
        // Discards the messages of the services, so that no service waits for space in the stream.
        let fragments = stage.services.receive(|_| {}, |_| {});
        let has_services = stage.services.watch(now, |_| {}) != Nanos::MAX
            || stage.starting.as_ref().is_some_and(|it| !it.have_ended(&stage.client.handle()));
        if has_services && now.mono < stage.deadline {
            self.stage = Stage::Restarting(stage);
            return Ok(work.and(Work::done(fragments)).due(now.mono + POLL_INTERVAL));
        }
        let authenticator = stage.close();
        if has_services {
            return Err(
                StartError::ServicesStillRunning(SERVICES_TIMEOUT.as_millis() / 1_000).into()
            );
        }
        let (config, (aeron, archive)) = (self.config.clone(), self.connections.clone());
        let launched = super::launch(config, aeron, archive, authenticator, &self.ports, now);
        self.stage = launched.map_err(|error| Halt::Failed(error.to_string()))?.stage;
        Ok(Work::done(1))
    }
}
