//! Connects the consensus module to the driver, and adds the module's streams and counters: the
//! stages `Connecting` and `AddingResources`.

use archive_client::{ArchiveClient, NoCredentials};
use client::{AddError, Client, ClientError, Connecting, Handle, Pending, Subscription};
use consensus::PeerMessage;
use runtime::{Nanos, Now, Work};

use super::error::StartError;
use super::replacing::Replacing;
use super::{ConsensusModule, POLL_INTERVAL, Stage, StartupContext};
use crate::features::Features;
use crate::features::repair::{Parts, Repair};
use crate::files::directory::Directory;
use crate::member::Errors;
use crate::member::counters::{self, Gauge, Gauges, Labels};
use crate::options::config::{ChannelsConfig, Settings};
use crate::transport::peers::{self, Peers};
use crate::transport::services::{self, Services};

/// How long to wait until the driver frees the counters of an earlier module that has crashed. It
/// frees them after `aeron.client.liveness.timeout`, which is 10 s by default.
const PREDECESSOR_TIMEOUT: Nanos = Nanos::from_secs(20);
/// If the driver has no space for the streams to the services, they are requested again after this
/// time. The driver logs an error for each attempt.
const NO_SPACE_RETRY_INTERVAL: Nanos = Nanos::from_millis(500);

/// The stage in which the module is connected to the driver, and waits for its streams and
/// counters.
pub(super) struct AddingResources {
    pub(super) client: Client,
    startup: StartupContext,
    /// The requested streams and counters. `None` while the driver has counters of another module
    /// of this cluster.
    pending: Option<PendingStreams>,
    /// The start fails at this time if the driver still has counters of another module of this
    /// cluster.
    deadline: Nanos,
    /// What the driver has created so far: the streams to the services, the subscription for
    /// messages of other members, and the counters.
    created: (Option<Services>, Option<Subscription>, Option<Gauges>),
}

struct PendingStreams {
    services: services::PendingServices,
    /// When to request the streams to the services again, if the driver has no space for them.
    retry_services_at: Option<Nanos>,
    peers: Pending<Subscription>,
    counters: counters::PendingGauges,
}

/// What the stage `AddingResources` has created. The later stages of the start use it.
pub(super) struct Resources {
    pub(super) client: Client,
    pub(super) startup: StartupContext,
    pub(super) services: Services,
    pub(super) peers: Peers,
    pub(super) gauges: Gauges,
    pub(super) repair: Repair,
}

impl ConsensusModule {
    pub(super) fn connect(
        &mut self,
        mut connecting: Box<(Connecting, StartupContext)>,
        now: Now,
    ) -> Result<Work, StartError> {
        let next_heartbeat = connecting.1.directory.mark_file.beat(now);
        let Some(client) = connecting.0.poll(now)? else {
            let due = connecting.0.next_deadline().min(next_heartbeat);
            self.stage = Stage::Connecting(connecting);
            return Ok(Work::NONE.due(due));
        };
        let startup = connecting.1;
        let deadline = now.mono + PREDECESSOR_TIMEOUT;
        let created = (None, None, None);
        let stage = AddingResources { client, startup, pending: None, deadline, created };
        self.stage = Stage::AddingResources(Box::new(stage));
        Ok(Work::done(1))
    }

    pub(super) fn add_resources(
        &mut self,
        mut stage: Box<AddingResources>,
        now: Now,
    ) -> Result<Work, StartError> {
        let work = stage.client.do_work(now)?.due(stage.startup.directory.mark_file.beat(now));
        let cluster_id = self.config.member.cluster_id;
        if stage.pending.is_none() {
            if has_other_module(&stage.client, cluster_id) {
                if now.mono >= stage.deadline {
                    return Err(StartError::Duplicate(cluster_id));
                }
                self.stage = Stage::AddingResources(stage);
                return Ok(work.due(now.mono + POLL_INTERVAL));
            }
            stage.pending = Some(self.request_streams(&stage.client, &stage.startup.settings));
        }
        if !stage.poll(&self.config.channels, now)? {
            let retry_at = stage.pending.as_ref().and_then(|pending| pending.retry_services_at);
            self.stage = Stage::AddingResources(stage);
            return Ok(work.due(retry_at.unwrap_or(Nanos::MAX)));
        }
        // `poll` returns true only if all three exist.
        let AddingResources {
            client,
            startup,
            created: (Some(services), Some(peers), Some(gauges)),
            ..
        } = *stage
        else {
            return Err(ClientError::Closed.into());
        };
        let (channels, version) = (&self.config.channels, self.config.app_version);
        let handle = client.handle();
        let mut peers = Peers::new(&handle, peers, &startup.settings, channels, version)
            .with_access(&startup.authenticator.member_access());
        peers.add_routes(&Features::MESSAGES.concat());
        peers.set_accepts_batches(self.config.limits.accepts_batches == Some(true));
        peers.update_claim(|claim| {
            let (recovery, _) = startup.directory.recovery(0, None);
            claim.set_directories(recovery.incarnation, &recovery.known.unwrap_or_default());
            (claim.state, claim.term) = (startup.identity.state(), None);
        });
        startup.replacements.update_peers(&mut peers, &startup.settings, channels);
        let repair = Repair::new(&handle, &startup.settings, self.given_up.clone());
        let resources = Resources { client, startup, services, peers, gauges, repair };
        if !resources.startup.replacements.is_requesting() {
            return self.begin_archive(resources, now);
        }
        self.stage = Stage::Replacing(Box::new(Replacing::new(resources)));
        Ok(Work::done(1))
    }

    /// Begins to connect to the archive. If a backup has written the cluster directory, first
    /// removes the backup's list of members, because the directory now belongs to a member.
    pub(super) fn begin_archive(
        &mut self,
        resources: Resources,
        now: Now,
    ) -> Result<Work, StartError> {
        crate::cluster_backup::remove_member_list(
            &*self.ports.files,
            &self.config.member.directory,
        )?;
        let (config, handle) = (resources.startup.archive.clone(), resources.client.handle());
        let archive = ArchiveClient::connect(config, Box::new(NoCredentials), &handle, now)?;
        self.stage = Stage::ConnectArchive(Box::new((resources, archive)));
        Ok(Work::done(1))
    }

    fn request_streams(&self, client: &Client, settings: &Settings) -> PendingStreams {
        let handle = client.handle();
        let labels = Labels {
            cluster_id: self.config.member.cluster_id,
            cycle_threshold: self.config.limits.cycle_threshold,
            snapshot_threshold: self.config.limits.total_snapshot_threshold,
            version: format!("version={} commit=coracle", env!("CARGO_PKG_VERSION")),
        };
        PendingStreams {
            services: services::PendingServices::ask(&handle, &self.config.channels),
            retry_services_at: None,
            peers: peers::subscribe(&handle, settings, &self.config.channels),
            counters: counters::PendingGauges::ask(&handle, &labels),
        }
    }
}

impl AddingResources {
    /// Receives the streams and counters that the driver has created. True once all exist.
    fn poll(&mut self, channels: &ChannelsConfig, now: Now) -> Result<bool, AddError> {
        let Some(pending) = &mut self.pending else { return Ok(false) };
        let (services, peers, gauges) = &mut self.created;
        if services.is_none() {
            *services = pending.poll_services(&self.client.handle(), channels, now)?;
        }
        if peers.is_none() {
            *peers = pending.peers.poll()?;
        }
        if gauges.is_none() {
            *gauges = pending.counters.poll()?;
        }
        Ok(services.is_some() && peers.is_some() && gauges.is_some())
    }
}

impl PendingStreams {
    /// Receives the streams to the services. Requests them again while the driver has no space for
    /// them.
    fn poll_services(
        &mut self,
        handle: &Handle,
        channels: &ChannelsConfig,
        now: Now,
    ) -> Result<Option<Services>, AddError> {
        match self.retry_services_at {
            Some(at) if now.mono < at => return Ok(None),
            Some(_) => {
                self.services = services::PendingServices::ask(handle, channels);
                self.retry_services_at = None;
            }
            None => {}
        }
        match self.services.poll(handle) {
            Err(error) if error.is_no_space() => {
                self.retry_services_at = Some(now.mono + NO_SPACE_RETRY_INTERVAL);
                Ok(None)
            }
            result => result,
        }
    }
}

impl Resources {
    /// Runs one pass of the driver client, and renews the heartbeat in the mark file. The later
    /// stages of the start call this in each pass.
    pub(super) fn step(&mut self, now: Now) -> Result<Work, StartError> {
        let work = self.client.do_work(now)?;
        let StartupContext { progress, settings, .. } = &mut self.startup;
        progress.send_status(settings.own.id, &mut self.peers, now.mono);
        let Directory { findings, mark_file, .. } = &mut self.startup.directory;
        // A start that waits for other members has to say why.
        Errors(std::mem::take(findings)).record(mark_file, &mut self.gauges, now);
        Ok(work.due(mark_file.beat(now)))
    }

    /// Passes the messages of other members that are for the core to `on_message`. Those about
    /// repairs wait for [`Self::step_repair`]. Returns the number of fragments read.
    pub(super) fn receive(&mut self, on_message: impl FnMut(PeerMessage), now: Now) -> usize {
        let findings = &mut self.startup.directory.findings;
        self.peers.advance(now, |error| findings.push(error.to_string()));
        self.client.poll_events(drop);
        self.peers.receive(on_message, |error| findings.push(error.to_string()))
    }

    /// Repairs this member's snapshots and those of the others, and hides the damaged ones.
    pub(super) fn step_repair(&mut self, archive: &mut ArchiveClient, now: Now) -> Work {
        let Self { client, startup, peers, repair, .. } = self;
        let Directory { recording_log, findings: errors, .. } = &mut startup.directory;
        let (handle, settings) = (&client.handle(), &startup.settings);
        let (inbox, core, log) = (std::mem::take(&mut peers.inbox), None, None);
        let parts =
            &mut Parts { handle, settings, peers, archive, recording_log, core, log, errors };
        inbox.iter().for_each(|(_, bytes)| repair.on_message(parts, bytes, now));
        let work = repair.step(parts, true, now);
        recording_log.set_damaged(repair.damaged());
        work
    }
}

/// Whether the driver has the state counter of another module of this cluster. That module is
/// either running or has crashed recently.
fn has_other_module(client: &Client, cluster_id: i32) -> bool {
    client.counters().records().any(|record| {
        record.type_id == Gauge::ModuleState.type_id()
            && record.key[..4] == cluster_id.to_le_bytes()
    })
}
