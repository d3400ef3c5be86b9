//! [`RestartingModule`]: the consensus module of a node whose services run in other processes.
//!
//! As in Aeron, the consensus module ends when one of its services ends. `RestartingModule` then
//! starts a new module, so that a service can be restarted while driver and archive keep running.
//! The old module cannot simply continue, because it has no way to give the restarted service a
//! snapshot and a log position to start from.

use std::borrow::Borrow;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use cluster::ConsensusModule;
use cluster::authentication::{Authenticator, MemberAccess, Verdict};
use consensus::ClusterSessionId;
use runtime::identity::Identity;
use runtime::{Agent, Halt, Now, Ports, Work};

/// Launches the consensus module of a node, with the same options each time.
pub(crate) struct ModuleLauncher {
    pub(crate) config: cluster::config::Config,
    pub(crate) client: client::Config,
    pub(crate) archive: archive_client::Config,
    pub(crate) authenticator: SharedAuthenticator,
    pub(crate) ports: Ports,
}

impl ModuleLauncher {
    pub(crate) fn launch(&self, now: Now) -> Result<ConsensusModule, cluster::LaunchError> {
        let authenticator = Box::new(self.authenticator.clone());
        let (config, client) = (self.config.clone(), self.client.clone());
        cluster::launch(config, client, self.archive.clone(), authenticator, &self.ports, now)
    }
}

/// An authenticator for several consensus modules, which use it one after the other.
#[derive(Clone)]
pub(crate) struct SharedAuthenticator {
    name: String,
    inner: Arc<Mutex<Box<dyn Authenticator>>>,
}

impl SharedAuthenticator {
    pub(crate) fn new(authenticator: Box<dyn Authenticator>) -> Self {
        let name = authenticator.name().to_string();
        Self { name, inner: Arc::new(Mutex::new(authenticator)) }
    }

    fn lock(&self) -> MutexGuard<'_, Box<dyn Authenticator>> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Authenticator for SharedAuthenticator {
    fn name(&self) -> &str {
        &self.name
    }

    fn on_connect(&mut self, session: ClusterSessionId, credentials: &[u8], now: Now) -> Verdict {
        self.lock().on_connect(session, credentials, now)
    }

    fn on_connect_with_key(
        &mut self,
        session: ClusterSessionId,
        key: &Identity,
        credentials: &[u8],
        now: Now,
    ) -> Verdict {
        self.lock().on_connect_with_key(session, key, credentials, now)
    }

    fn on_challenge_response(
        &mut self,
        session: ClusterSessionId,
        answer: &[u8],
        now: Now,
    ) -> Verdict {
        self.lock().on_challenge_response(session, answer, now)
    }

    fn poll(&mut self, session: ClusterSessionId, now: Now) -> Verdict {
        self.lock().poll(session, now)
    }

    fn is_authorised(&mut self, request_type: i32, principal: &[u8]) -> bool {
        self.lock().is_authorised(request_type, principal)
    }

    fn is_backup_authorised(&mut self, principal: &[u8]) -> bool {
        self.lock().is_backup_authorised(principal)
    }

    fn member_access(&self) -> MemberAccess {
        self.lock().member_access()
    }
}

/// A consensus module that starts again after a service has ended or could not start.
pub(crate) struct RestartingModule {
    pub(crate) module: ConsensusModule,
    pub(crate) launcher: ModuleLauncher,
}

impl Borrow<ConsensusModule> for RestartingModule {
    fn borrow(&self) -> &ConsensusModule {
        &self.module
    }
}

impl Agent for RestartingModule {
    fn name(&self) -> &str {
        self.module.name()
    }

    fn on_start(&mut self, now: Now) -> Result<(), Halt> {
        self.module.on_start(now)
    }

    /// Blocks on file access when the module starts again. This delays no consensus work, because
    /// the member has no role in the cluster at that time. It does pause the driver, if the driver
    /// runs on the same thread.
    fn do_work(&mut self, now: Now) -> Result<Work, Halt> {
        let result = self.module.do_work(now);
        let halted = self.module.core().and_then(|core| core.status().halted);
        if result.is_ok() || halted != Some(&consensus::Halt::ServiceFailed) {
            return result;
        }
        // Releases the cluster directory for the next module.
        self.module.on_close(now);
        let launched = self.launcher.launch(now);
        let close_handle = self.module.close_handle();
        self.module = launched.map_err(|error| Halt::Failed(error.to_string()))?;
        self.module.set_close_handle(close_handle);
        self.module.on_start(now)?;
        Ok(Work::done(1))
    }

    fn on_close(&mut self, now: Now) {
        self.module.on_close(now);
    }
}
