//! [`ConsensusModule`]: the agent that runs the consensus module of a member. It goes through these
//! stages:
//!
//! ```text
//! Connecting       connects to the driver
//! AddingResources  adds the streams and counters of the module
//! Replacing        asks the members for consent to replace a machine (`coracle.cluster.replace`)
//! ConnectArchive   connects to the archive
//! LookUp           finds the log's recording in the archive, and the holes of the recordings
//! SnapshotJoin     installs another member's snapshot, if the leader has purged the needed log
//! Loading          checks and repairs the snapshots, and loads the module's snapshot
//! Running          runs the module
//! Restarting       waits for the services to end, after the running module has fetched a snapshot
//! Ended            has ended, or could not start
//! ```

mod error;
mod joining;
mod loading;
mod look_up;
mod replacing;
mod restarting;
mod running;
mod snapshot_join;

use client::{Client, Connecting};
use consensus::Consensus;
use runtime::{Agent, Halt, Nanos, Now, Ports, Work};

pub use error::LaunchError;
use joining::{AddingResources, Resources};
use loading::Loading;
use look_up::LookUp;
use replacing::Replacing;
use restarting::Restarting;
use snapshot_join::SnapshotJoin;

use crate::features::members::MemberLists;
use crate::features::replacement::ReplacementExchange;
use crate::features::snapshot_join::Progress;
use crate::features::transfer::CloseHandle;
use crate::files::directory::Directory;
use crate::files::identity::IdentityStore;
use crate::files::join_journal::JournalFile;
use crate::member::module::Module;
use crate::options::config::{Config, Settings};
use crate::transport::authentication::Authenticator;

/// Stream id of the archive's responses to the module of cluster 0. Services use the ids after it.
const ARCHIVE_RESPONSE_STREAM: i32 = 120;
/// Difference between the response stream ids of two clusters with successive ids.
const STREAMS_PER_CLUSTER: i32 = 100;
/// How often the module checks whether the driver has freed the counters of an earlier module,
/// whether a recording has stopped, and whether the archive reports a recording as corrupt.
const POLL_INTERVAL: Nanos = Nanos::from_millis(10);
/// How long to wait until the archive reports a snapshot as corrupt that cannot be read, and until
/// it lists the holes of a recording.
const CORRUPTION_REPORT_TIMEOUT: Nanos = Nanos::from_secs(2);

/// State that all stages of the start need.
struct StartupContext {
    directory: Directory,
    identity: IdentityStore,
    authenticator: Box<dyn Authenticator>,
    settings: Settings,
    lists: MemberLists,
    replacements: ReplacementExchange,
    /// Options of the module's session with its archive.
    archive: archive_client::Config,
    /// Progress in fetching and installing a snapshot of another member.
    progress: Progress,
    /// How many times this start has checked whether the member needs a snapshot of another member.
    fetch_attempts: usize,
}

enum Stage {
    Connecting(Box<(Connecting, StartupContext)>),
    AddingResources(Box<AddingResources>),
    Replacing(Box<Replacing>),
    ConnectArchive(Box<(Resources, archive_client::Connecting)>),
    LookUp(Box<LookUp>),
    SnapshotJoin(Box<SnapshotJoin>),
    Loading(Box<Loading>),
    Running(Box<Module>),
    Restarting(Box<Restarting>),
    Ended,
}

/// The consensus module of one member: an agent with its own client of the driver. The same thread
/// may also run other agents.
pub struct ConsensusModule {
    name: String,
    config: Config,
    /// Options of the driver client and of the archive client. A restart needs them again.
    connections: (client::Config, archive_client::Config),
    ports: Ports,
    stage: Stage,
    close_handle: CloseHandle,
    /// The snapshots that a restart passes over, because they lack files.
    given_up: Vec<consensus::RecordingId>,
}

/// The stream id of the archive's responses. Replaces the default id by one that only this cluster
/// uses. Otherwise members of several clusters that share a driver could receive the responses to
/// each other's requests.
fn response_stream(config: &Config, archive: &archive_client::Config) -> i32 {
    if archive.response_stream_id == archive_client::Config::default().response_stream_id {
        config.member.cluster_id * STREAMS_PER_CLUSTER + ARCHIVE_RESPONSE_STREAM
    } else {
        archive.response_stream_id
    }
}

/// Opens the cluster directory, and returns the agent. The agent connects to the driver in
/// `aeron.directory`, and then to the archive.
///
/// If `archive` has the default stream id for responses, the archive responds on stream
/// `cluster id * 100 + 120`. This function blocks on file access. The agent may do so too, but only
/// while the module starts or restarts.
///
/// # Errors
/// See [`LaunchError`].
pub fn launch(
    config: Config,
    aeron: client::Config,
    archive: archive_client::Config,
    authenticator: Box<dyn Authenticator>,
    ports: &Ports,
    now: Now,
) -> Result<ConsensusModule, LaunchError> {
    let mut settings = config.check()?;
    let name = format!("consensus-module-{}", config.member.cluster_id);
    let stream = archive.control_stream_id;
    let authenticator_name = authenticator.name().to_string();
    let mut directory =
        Directory::open(ports, &config, &aeron.directory, stream, &authenticator_name, now)?;
    // A snapshot that was fetched and is not installed yet belongs to the log too.
    let has_log = !directory.recording_log.terms().is_empty()
        || JournalFile::new(ports, &config.member.directory).read()?.is_some();
    let (identity, finding) = IdentityStore::open(ports, &config, has_log)?;
    directory.findings.extend(finding);
    let lists = MemberLists::open(&config, &mut settings, (&directory, &identity), ports)?;
    let replacements = ReplacementExchange::open(&config, &mut settings, ports, now)?;
    let archive = archive_client::Config {
        response_stream_id: response_stream(&config, &archive),
        client_name: if archive.client_name.is_empty() {
            name.clone()
        } else {
            archive.client_name
        },
        ..archive
    };
    let aeron = client::Config {
        name: if aeron.name.is_empty() { name.clone() } else { aeron.name },
        ..aeron
    };
    let connections = (aeron.clone(), archive.clone());
    let connecting = Client::connect(aeron, ports, now);
    let (progress, fetch_attempts) = (Progress::new(settings.cluster_id), 0);
    let startup = StartupContext {
        directory,
        identity,
        authenticator,
        settings,
        lists,
        replacements,
        archive,
        progress,
        fetch_attempts,
    };
    let stage = Stage::Connecting(Box::new((connecting, startup)));
    Ok(ConsensusModule {
        name,
        config,
        connections,
        ports: ports.clone(),
        close_handle: CloseHandle::default(),
        given_up: Vec::new(),
        stage,
    })
}

impl ConsensusModule {
    /// The state of the consensus algorithm, once the module runs. For tests, and for tools in the
    /// same process.
    #[must_use]
    pub fn core(&self) -> Option<&Consensus> {
        match &self.stage {
            Stage::Running(module) => Some(&module.member.core),
            _ => None,
        }
    }

    /// Returns the handle with which another thread prepares an orderly end of this module.
    #[must_use]
    pub fn close_handle(&self) -> CloseHandle {
        self.close_handle.clone()
    }

    /// Uses the close handle of an earlier module, which this module replaces.
    pub fn set_close_handle(&mut self, handle: CloseHandle) {
        self.close_handle = handle;
    }

    /// Prepares an orderly end, and reports through the close handle when that is done. A module
    /// that does not run has nothing to prepare.
    #[cold]
    fn prepare_to_close(&mut self, now: Now) {
        if let Stage::Running(module) = &mut self.stage {
            module.member.core.handle(now, consensus::Input::CloseRequest);
        }
        if self.core().is_none_or(|core| core.status().transfer().may_close) {
            self.close_handle.set_prepared();
        }
    }

    fn step(&mut self, now: Now) -> Result<Work, Halt> {
        match std::mem::replace(&mut self.stage, Stage::Ended) {
            Stage::Connecting(it) => Ok(self.connect(it, now)?),
            Stage::AddingResources(it) => Ok(self.add_resources(it, now)?),
            Stage::Replacing(it) => Ok(self.replace(it, now)?),
            Stage::ConnectArchive(it) => Ok(self.connect_archive(it, now)?),
            Stage::LookUp(it) => Ok(self.look_up(it, now)?),
            Stage::SnapshotJoin(it) => Ok(self.join_from_snapshot(it, now)?),
            Stage::Loading(it) => Ok(self.load(it, now)?),
            Stage::Running(it) if it.features.snapshot_join.is_restart_due(&it.member) => {
                self.given_up.clone_from(&it.features.repair.repair.given_up);
                self.stage = Stage::Restarting(Box::new(Restarting::new(*it, now)));
                Ok(Work::done(1))
            }
            Stage::Restarting(it) => self.restart(it, now),
            Stage::Running(mut module) => {
                let work = module.do_work(now);
                // Keeps the module even after an error, because `on_close` closes it.
                self.stage = Stage::Running(module);
                work
            }
            Stage::Ended => Err(Halt::Terminated),
        }
    }
}

impl Agent for ConsensusModule {
    fn name(&self) -> &str {
        &self.name
    }

    fn do_work(&mut self, now: Now) -> Result<Work, Halt> {
        if self.close_handle.is_requested() {
            self.prepare_to_close(now);
        }
        self.step(now)
    }

    fn on_close(&mut self, _now: Now) {
        // Dropping the stage also records in the mark file that the module has ended, and releases
        // the lock of the directory.
        match std::mem::replace(&mut self.stage, Stage::Ended) {
            Stage::Connecting(_) | Stage::Ended => {}
            Stage::AddingResources(mut stage) => stage.client.close(),
            Stage::Replacing(mut replacing) => replacing.resources.client.close(),
            Stage::ConnectArchive(mut connecting) => connecting.0.client.close(),
            Stage::LookUp(mut look_up) => look_up.resources.client.close(),
            Stage::Loading(mut loading) => loading.resources.client.close(),
            Stage::SnapshotJoin(mut stage) => stage.resources.client.close(),
            Stage::Running(mut module) => module.close(),
            Stage::Restarting(restarting) => drop(restarting.close()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::{Path, PathBuf};

    use runtime::EpochNanos;

    use super::*;
    use crate::files::mark_file;
    use crate::testing;
    use crate::transport::authentication::AcceptAll;

    #[test]
    fn the_response_stream_id_is_replaced_only_if_it_is_the_default() {
        let mut config = Config::default();
        config.member.cluster_id = 3;
        let stream = |response_stream_id| {
            let archive = archive_client::Config { response_stream_id, ..Default::default() };
            response_stream(&config, &archive)
        };
        // 20 is the default.
        assert_eq!((stream(20), stream(450)), (420, 450));
    }

    #[test]
    fn a_module_that_is_closed_during_its_start_releases_its_mark_file() {
        let (_world, ports) = testing::ports();
        let now = Now { mono: Nanos::from_secs(100), epoch: EpochNanos(100_000_000_000) };
        let mut config = testing::config();
        config.member.directory = PathBuf::from("/cluster");
        let (aeron, archive) = (client::Config::default(), archive_client::Config::default());
        let mut module = launch(config, aeron, archive, Box::new(AcceptAll), &ports, now).unwrap();
        // `false`: the owner of the mark file is not known to be dead.
        let take_over = || {
            mark_file::take_over(&*ports.files, Path::new("/cluster"), |_, _| false, now).is_ok()
        };
        assert!(!take_over(), "took over from a starting module");
        module.on_close(now);
        assert!(take_over());
    }
}
