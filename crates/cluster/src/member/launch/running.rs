//! The last step of the start: builds the [`Module`], which then runs.

use archive_client::{ArchiveClient, Recording};
use client::Resource;
use consensus::{Consensus, SnapshotSet};
use runtime::Now;
use runtime::duty_cycle::{FullPassTimer, StallTracker};
use wire::position::StreamId;

use super::joining::Resources;
use super::{ConsensusModule, Stage, StartupContext};
use crate::features::{Features, Start};
use crate::log::archive::LogArchive;
use crate::member::counters;
use crate::member::durations::Durations;
use crate::member::module::Module;
use crate::member::{Clients, CounterSet, Errors, Facts, Member};
use crate::options::members;
use crate::transport::egress::Egress;
use crate::transport::egress::codec::Announcement;
use crate::transport::ingress::Ingress;
use crate::transport::room::Room;
use crate::transport::session_counters::SessionCounters;

impl ConsensusModule {
    /// Creates the running module from the results of the earlier stages. `recording` is the
    /// recording of the log, and `snapshots` are the snapshots from which this member starts. Each
    /// is `None` if the member has none.
    pub(super) fn run(
        &mut self,
        resources: Resources,
        archive: ArchiveClient,
        recording: Option<Recording>,
        core: Consensus,
        snapshots: Option<&SnapshotSet>,
        now: Now,
    ) {
        let Resources { client, startup, services, peers, mut gauges, repair } = resources;
        if let Some(start) = gauges.get_mut(counters::Gauge::StartPosition) {
            start.set(snapshots.map_or(0, |it| it.position.0));
        }
        let StartupContext { mut directory, settings, identity, lists, replacements, .. } = startup;
        let findings = std::mem::take(&mut directory.findings);
        let handle = client.handle();
        let (key, label) = counters::recovery(snapshots, self.config.member.cluster_id);
        let recovery =
            Some(Resource::Requested(handle.add_counter(counters::RECOVERY_TYPE, &key, &label)));
        let announcement = Announcement {
            member_id: settings.own.id.0,
            ingress_endpoints: members::ingress_endpoints(&settings.members),
            leader_heartbeat_timeout: settings.consensus.timeouts.announced_to_clients(),
        };
        let (persister, mark_file, lock) = directory.into_parts(&self.ports);
        // By default, the archives of all members receive requests on the same stream.
        let own_archive_stream = StreamId(startup.archive.control_stream_id);
        let archive_stream = self.config.other_archives_stream.unwrap_or(own_archive_stream);
        let is_elastic = self.config.channels.has_elastic_clients;
        let room = is_elastic.then(|| Room::new(&self.ports.files, &self.connections.0.directory));
        let clients = Clients {
            egress: Egress::new(handle.clone(), announcement),
            sessions: SessionCounters::new(handle.clone(), settings.cluster_id),
            ingress: Ingress::new(&handle, &settings, &self.config.channels),
            authenticator: startup.authenticator,
            room,
            keys: Default::default(),
            undecided: Default::default(),
            verdicts: Vec::new(),
        };
        let mut member = Member {
            log: LogArchive::new(archive, &handle, &settings, &self.config, recording)
                .with_archive_stream(archive_stream),
            counters: CounterSet::new(&handle, settings.cluster_id),
            config: self.config.clone(),
            errors: Errors(findings),
            events: self.ports.event_log(),
            facts: Facts::default(),
            requests: Default::default(),
            settings,
            core,
            handle,
            persister,
            peers,
            services,
            clients,
            gauges,
        };
        member.facts.loading.extend(snapshots.iter().flat_map(|set| &set.services));
        let (ports, archive, join) = (&self.ports, startup.archive, startup.progress);
        let start = Start { ports, archive, identity, join, repair, lists, replacements, now };
        let stalls = StallTracker::new(self.config.limits.cycle_threshold);
        let module = Module {
            features: Features::new(&mut member, start),
            member,
            client,
            mark_file,
            _lock: lock,
            recovery,
            durations: Durations { stalls, snapshot_began: None },
            held_inputs: Default::default(),
            ends_at: None,
            snapshot_since: None,
            logged: None,
            full_pass_timer: FullPassTimer::relaxed(),
        };
        self.stage = Stage::Running(Box::new(module));
    }
}
