//! The protocol "snapshot": a whole node runs and takes snapshots. It writes the log, the
//! recordings of the snapshots, the catalog and `recording.log`. For the word "protocol" see
//! [`crash_images`](super).
//!
//! The tests in `damaged_files` also use this module: they damage the files of nodes that
//! [`run_node`] has run.

use std::net::IpAddr;
use std::path::Path;

use archive::catalog::{Catalog, Recording};
use client::Client;
use cluster::authentication::AcceptAll;
use cluster::counters::Gauge;
use cluster::directory::{Directory, DirectoryError};
use cluster::mark_file::MarkFileError;
use cluster::recording_log::RecordingLog;
use cluster_client::{ClusterClient, EgressEvent, NoCredentials};
use consensus::{SnapshotSet, newest_snapshot};
use node::{EchoService, Members, Settings};
use runtime::{Nanos, Now, Ports};
use sim::{HostId, Image, Journal, ProcessId, World};

use super::model::{self, content};
use super::{CheckFailure, Outcome, RecordedRun, later};

/// Directory of the node on its host.
const ROOT: &str = "/node";
/// Number of services of the node.
const SERVICE_COUNT: usize = 1;
/// Value of the control toggle that requests a snapshot.
const TOGGLE_SNAPSHOT: i64 = 4;
/// Longest virtual time in milliseconds that the run waits for one condition.
const WAIT_TIME_MAX_MS: u32 = 60_000;

/// Options of a cluster with one member.
pub(crate) fn config() -> Result<node::Config, String> {
    let hosts = vec!["10.0.0.1".to_string()];
    let members = Members::Hosts { hosts, base_port: 20_000 };
    let aeron_directory = Some("/dev/shm/aeron".into());
    let term_length = Some(64 << 10);
    let settings = Settings { aeron_directory, term_length, ..Settings::new(ROOT, 0, members) };
    let mut config = settings.config().map_err(|error| error.to_string())?;
    config.driver.encryption.mode = Some(driver::config::Encryption::Off);
    config.archive.storage.segment_file_length = 64 << 10;
    config.archive.storage.catalog_capacity = 4 << 10;
    Ok(config)
}

/// What is known at a mark of the journal. Mark 1 belongs to the first fact of a run.
#[derive(Clone)]
struct Fact {
    /// The commit position at that time. Everything before it must survive.
    committed: i64,
    /// The newest snapshot at that time.
    snapshot: Option<Snapshot>,
}

/// A snapshot: its entries in `recording.log`, and its recordings with their content.
#[derive(Clone)]
struct Snapshot {
    set: SnapshotSet,
    recordings: Vec<(Recording, Vec<u8>)>,
}

/// A running node, and a client that observes the node's counters.
struct Run {
    world: World,
    host: HostId,
    node: ProcessId,
    ports: Ports,
    observer: Client,
    journal: Journal,
    facts: Vec<Fact>,
}

impl Run {
    fn new(seed: u64) -> Result<Self, CheckFailure> {
        let config = config().map_err(CheckFailure::in_run)?;
        let mut world = World::new(seed);
        let host = world.add_host("host", &[IpAddr::from([10, 0, 0, 1])]);
        let journal = world.watch(host, Path::new(ROOT));
        let (now, client_config) = (world.now(host), config.client.clone());
        let mut launch_error = None;
        let node = world.spawn(host, |ports| {
            let services = vec![Box::new(EchoService::default()) as _];
            match node::launch(config, services, Box::new(AcceptAll), ports, now) {
                Ok(agents) => vec![Box::new(agents.together())],
                Err(error) => {
                    launch_error = Some(error.to_string());
                    Vec::new()
                }
            }
        });
        if let Some(error) = launch_error {
            return Err(CheckFailure::in_run(error));
        }
        let process = world.spawn(host, |_| Vec::new());
        let ports = world.ports(process);
        let observer = connect(&mut world, host, client_config, &ports)?;
        Ok(Self { world, host, node, ports, observer, journal, facts: Vec::new() })
    }

    /// Runs the world until `condition` is true. `awaited` names the condition in the error text.
    fn wait_for(
        &mut self,
        awaited: &str,
        mut condition: impl FnMut(&mut Self) -> Result<bool, CheckFailure>,
    ) -> Result<(), CheckFailure> {
        for _ in 0..WAIT_TIME_MAX_MS {
            let now = self.world.now(self.host);
            let _ = self.observer.do_work(now).map_err(CheckFailure::in_run)?;
            self.world.wake(self.host);
            self.world.run_for(Nanos::from_millis(1));
            if condition(self)? {
                return Ok(());
            }
        }
        Err(CheckFailure::in_run(format!("timed out waiting for {awaited}")))
    }

    /// The value of a counter of the consensus module.
    fn gauge(&self, gauge: Gauge) -> Option<i64> {
        let mut records = self.observer.counters().records();
        records.find(|record| record.type_id == gauge.type_id()).map(|record| record.value)
    }

    /// Sends `count` messages in a new session, waits for all answers, then records the commit
    /// position.
    fn echo(&mut self, count: usize) -> Result<(), CheckFailure> {
        let client_config = config().map_err(CheckFailure::in_run)?.client;
        let config = cluster_client::Config {
            ingress_endpoints: "0=10.0.0.1:20002".to_string(),
            egress_channel: "aeron:udp?endpoint=10.0.0.1:0".to_string(),
            ..cluster_client::Config::default()
        };
        let ports = self.ports.clone();
        let transport = connect(&mut self.world, self.host, client_config, &ports)?;
        let now = self.world.now(self.host);
        let mut client = ClusterClient::connect(config, Box::new(NoCredentials), transport, now);
        let message = [7; 900];
        let (mut sent, mut answered) = (0, 0);
        self.wait_for("echoes", |run| {
            let now = run.world.now(run.host);
            let _ = client.do_work(now).map_err(CheckFailure::in_run)?;
            // Keeps at most 20 messages unanswered, because the service drops an answer if the
            // client's stream is full.
            let limit = count.min(answered + 20);
            while client.is_connected() && sent < limit && client.offer(&message).is_ok() {
                sent += 1;
            }
            client.poll(10, now, |event| {
                answered += usize::from(matches!(event, EgressEvent::Message { .. }));
            });
            Ok(answered == count)
        })?;
        self.record_fact(None)
    }

    /// The files of the node, without shared memory.
    fn image(&self) -> Image {
        let Image { mut directories, mut files, mut modified } = self.world.image(self.host);
        directories.retain(|path| path.starts_with(ROOT));
        files.retain(|path, _| path.starts_with(ROOT));
        modified.retain(|path, _| path.starts_with(ROOT));
        Image { directories, files, modified }
    }

    /// Records the commit position and the newest snapshot, and sets a mark in the journal. `None`
    /// means that there is no newer snapshot than in the last fact.
    fn record_fact(&mut self, snapshot: Option<Snapshot>) -> Result<(), CheckFailure> {
        let committed = self.gauge(Gauge::CommitPosition).unwrap_or(0);
        let snapshot = snapshot.or_else(|| self.facts.last().and_then(|it| it.snapshot.clone()));
        self.facts.push(Fact { committed, snapshot });
        self.journal.mark(self.facts.len());
        Ok(())
    }

    /// Requests a snapshot as an operator does, and keeps its content. It is snapshot `number` of
    /// the run, counted from 1.
    fn take_snapshot(&mut self, number: i64) -> Result<(), CheckFailure> {
        let toggle = Gauge::ControlToggle;
        // The toggle is neutral (1) once the member has completed its election as the leader.
        self.wait_for("a leader", |run| Ok(run.gauge(toggle) == Some(1)))?;
        let counters = self.observer.counters();
        let record = counters.records().find(|record| record.type_id == toggle.type_id());
        let id = record.ok_or_else(|| CheckFailure::in_run("no toggle"))?.id;
        let mut writer = counters.writer_unchecked(id).map_err(CheckFailure::in_run)?;
        if !writer.replace(1, TOGGLE_SNAPSHOT) {
            return Err(CheckFailure::in_run("the toggle is in use"));
        }
        self.wait_for("a snapshot", |run| Ok(run.gauge(Gauge::SnapshotCount) == Some(number)))?;
        // The counter changes when the snapshot is taken, before its entry is written.
        let before = self.facts.last().and_then(|fact| fact.snapshot.as_ref());
        let before = before.map(|it| it.set.clone());
        let mut newest = None;
        self.wait_for("the entry of the snapshot", |run| {
            newest = run.read_newest_snapshot()?.filter(|it| Some(&it.set) != before.as_ref());
            Ok(newest.is_some())
        })?;
        self.record_fact(newest)
    }

    /// Reads the newest snapshot from the files. Returns `None` if there is no snapshot, or if one
    /// of its recordings is still active.
    fn read_newest_snapshot(&self) -> Result<Option<Snapshot>, CheckFailure> {
        let config = config().map_err(CheckFailure::in_run)?;
        let files = &*self.ports.files;
        // The node still uses these files, so they must not change here. `RecordingLog::read` never
        // changes its file. `Catalog::open` extends only a catalog that is shorter than the given
        // capacity, here 32 bytes.
        let path = &config.cluster.member.directory;
        let log = RecordingLog::read(&self.ports.files, path).map_err(CheckFailure::in_run)?;
        let Some(set) = newest_snapshot(&log.snapshots(), SERVICE_COUNT) else { return Ok(None) };
        let path = &config.archive.storage.directory;
        let catalog =
            Catalog::open(&self.ports.files, path, 32, None).map_err(CheckFailure::in_run)?;
        let mut recordings = Vec::new();
        for id in [set.module].iter().chain(&set.services) {
            let recording =
                catalog.get(id.0).ok_or_else(|| CheckFailure::in_run("a recording is missing"))?;
            if recording.is_active() {
                return Ok(None);
            }
            let bytes = content(recording, files, path).map_err(CheckFailure::in_run)?;
            recordings.push((recording.clone(), bytes));
        }
        Ok(Some(Snapshot { set, recordings }))
    }
}

/// Connects a client to the driver of the node.
fn connect(
    world: &mut World,
    host: HostId,
    config: client::Config,
    ports: &Ports,
) -> Result<Client, CheckFailure> {
    let mut connecting = Client::connect(config, ports, world.now(host));
    for _ in 0..WAIT_TIME_MAX_MS {
        if let Some(client) = connecting.poll(world.now(host)).map_err(CheckFailure::in_run)? {
            return Ok(client);
        }
        world.wake(host);
        world.run_for(Nanos::from_millis(1));
    }
    Err(CheckFailure::in_run("no driver"))
}

/// The files of a node whose process has ended.
pub(crate) struct EndedNode {
    pub(crate) image: Image,
    /// The files as they were after the first snapshot.
    pub(crate) old_image: Image,
    /// When the process ended.
    pub(crate) now: Now,
}

/// Runs a node that takes two snapshots, and kills it or stops it in an orderly way.
pub(crate) fn run_node(seed: u64, is_killed: bool) -> Result<EndedNode, CheckFailure> {
    let mut run = Run::new(seed)?;
    run.echo(20)?;
    run.take_snapshot(1)?;
    let old_image = run.image();
    run.echo(90)?;
    run.take_snapshot(2)?;
    run.echo(3)?;
    if is_killed {
        run.world.kill(run.node);
    } else {
        run.world.stop(run.node);
    }
    Ok(EndedNode { image: run.image(), old_image, now: run.world.now(run.host) })
}

/// Opens the directories of archive and consensus module as the node does at its start.
pub(crate) fn open(
    ports: &Ports,
    now: Now,
) -> Result<(archive::directory::Directory, Directory), String> {
    open_both(&config()?, ports, now).map(|(archive, directory, _)| (archive, directory))
}

/// Opens both directories. A directory is refused while the last heartbeat of the old process is
/// younger than 10 s; then this function opens it again with a time 11 s later. The returned
/// outcome is that of the archive's directory.
fn open_both(
    config: &node::Config,
    ports: &Ports,
    now: Now,
) -> Result<(archive::directory::Directory, Directory, Outcome), String> {
    let mut config = config.clone();
    config.cluster.member.error_buffer_length = 4 << 10;
    let (archive, outcome) = model::open(ports, &config.archive, now)?;
    // The stream id 10 and the name of the authenticator are only written into the mark file.
    let open = |now| {
        let (cluster, aeron) = (&config.cluster, Path::new("/dev/shm/aeron"));
        Directory::open(ports, cluster, aeron, 10, "accept all", now)
    };
    let directory = match open(now) {
        Err(DirectoryError::Mark(MarkFileError::Active { .. })) => {
            open(later(now, Nanos::from_secs(11)))
        }
        other => other,
    };
    Ok((archive, directory.map_err(|error| error.to_string())?, outcome))
}

/// The protocol "snapshot": two snapshots, with messages before, between and after them.
pub(super) fn snapshot(seed: u64) -> Result<RecordedRun, CheckFailure> {
    let mut run = Run::new(seed)?;
    run.echo(20)?;
    run.take_snapshot(1)?;
    run.echo(60)?;
    run.take_snapshot(2)?;
    run.echo(3)?;
    let facts = run.facts;
    let check =
        move |ports: &Ports, now, fact_count: usize| check_image(&facts, ports, now, fact_count);
    let end = run.world.now(run.host);
    Ok(RecordedRun { events: run.journal.events(), check: Box::new(check), end })
}

/// Checks that the newest snapshot and the committed log have survived. `fact_count` is the last
/// mark before the process ended.
fn check_image(
    facts: &[Fact],
    ports: &Ports,
    now: Now,
    fact_count: usize,
) -> Result<Outcome, String> {
    let config = config()?;
    let (archive, directory, outcome) = open_both(&config, ports, now)?;
    let newest = newest_snapshot(&directory.recording_log.snapshots(), SERVICE_COUNT);
    let fact = fact_count.checked_sub(1).and_then(|at| facts.get(at));
    // The image may have the snapshot of the last fact, or already that of the next one, which was
    // in progress when the process ended.
    let in_progress = facts.get(fact_count).and_then(|fact| fact.snapshot.as_ref());
    let last = fact.and_then(|fact| fact.snapshot.as_ref());
    let is_newest = |it: &&Snapshot| Some(&it.set) == newest.as_ref();
    let snapshot = [last, in_progress].into_iter().flatten().find(is_newest);
    if snapshot.is_none() && (newest.is_some() || last.is_some()) {
        return Err(format!(
            "found snapshot {newest:?}, the last reported one was {:?}",
            last.map(|it| &it.set)
        ));
    }
    for (recording, bytes) in snapshot.iter().flat_map(|it| &it.recordings) {
        let Some(recovered) = archive.catalog.get(recording.id) else {
            return Err(format!("recording {} of the snapshot is lost", recording.id));
        };
        if recovered.stop_position != recording.stop_position {
            return Err(format!("recording of the snapshot: {recovered:?}, before: {recording:?}"));
        }
        let content_now = content(recovered, &*ports.files, &config.archive.storage.directory);
        if content_now.map_err(|error| error.to_string())? != *bytes {
            return Err(format!("recording {} of the snapshot has changed", recording.id));
        }
    }
    let Some(fact) = fact else { return Ok(outcome) };
    let log = directory.recording_id().and_then(|id| archive.catalog.get(id.0));
    let Some(log) = log else { return Err("the log is lost".to_string()) };
    let position = snapshot.map_or(0, |it| it.set.position.0);
    if log.stop_position < fact.committed.max(position) {
        return Err(format!(
            "the log ends at {}, before the commit position {} or the snapshot at {position}",
            log.stop_position, fact.committed
        ));
    }
    Ok(outcome)
}
