//! Three complete nodes that share a secret and purge their logs. One node is cut off for a while,
//! and then joins from a snapshot. The tests differ in how its service starts, and in its link.

#![allow(clippy::unwrap_used)]

use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use archive::config::SyncLevel;
use cluster_service::{
    Cluster, ClusterSessionId, ClusteredService, Container, LeadershipTerm, RESTART_NEEDED,
    SnapshotWriter, Step, TimerId,
};
use node::{Config, Members, Settings};
use runtime::{Halt, Nanos};
use sim::{HostId, ProcessId, Verdict, World};

/// The member that is cut off.
const JOINER: usize = 2;

/// Fills the log with messages to itself, and counts them.
#[derive(Clone, Default)]
struct Filler {
    count: i64,
    /// A copy of `count` that the test reads.
    shown: Arc<AtomicI64>,
    has_new_instance: bool,
    /// How many messages of 4000 bytes precede the count in a snapshot.
    padding: usize,
}

impl ClusteredService for Filler {
    fn on_snapshot(&mut self, _: &mut Cluster<'_>, message: &[u8]) {
        let Ok(count) = message.try_into() else { return };
        assert_eq!(self.count, 0, "a service that has run gets a snapshot");
        self.count = i64::from_le_bytes(count);
    }

    fn on_new_leadership_term(&mut self, cluster: &mut Cluster<'_>, _: &LeadershipTerm) {
        cluster.schedule_timer(TimerId(1), cluster.time() + 20);
    }

    fn on_timer(&mut self, cluster: &mut Cluster<'_>, timer: TimerId) {
        cluster.offer(&[7; 4_000]);
        cluster.schedule_timer(timer, cluster.time() + 20);
    }

    fn on_session_message(&mut self, _: &mut Cluster<'_>, _: Option<ClusterSessionId>, _: &[u8]) {
        self.count += 1;
        self.shown.store(self.count, Ordering::Relaxed);
    }

    fn take_snapshot(&mut self, _: &mut Cluster<'_>, writer: &mut SnapshotWriter<'_>) -> Step {
        (0..self.padding).for_each(|_| writer.write(&[7; 4_000]));
        writer.write(&self.count.to_le_bytes());
        Step::Done
    }

    fn new_instance(&self) -> Option<Box<dyn ClusteredService>> {
        self.has_new_instance.then(|| Box::new(Self { count: 0, ..self.clone() }) as _)
    }
}

fn config(member: usize) -> Config {
    let hosts = (1..=3).map(|host| format!("10.0.0.{host}")).collect();
    let properties = [
        ("coracle.archive.secret.file", "/secret"),
        ("coracle.cluster.secret.file", "/secret"),
        ("aeron.archive.segment.file.length", "64k"),
        ("coracle.cluster.snapshot.log.length", "64k"),
        ("coracle.cluster.keep.snapshots", "1"),
    ];
    let members = Members::Hosts { hosts, base_port: 20_000 };
    let settings = Settings {
        term_length: Some(64 << 10),
        properties: properties.map(|(name, value)| (name.into(), value.into())).to_vec(),
        ..Settings::new("/node", member.try_into().unwrap(), members)
    };
    let mut config = settings.config().unwrap();
    config.read_secrets(&|_, _| Ok(b"open sesame".to_vec())).unwrap();
    config
}

struct Fixture {
    world: World,
    members: Vec<(HostId, Filler)>,
    /// The sync level of the archives of nodes that start from now on.
    sync: SyncLevel,
}

impl Fixture {
    /// Starts all members but [`JOINER`].
    fn new(seed: u64, has_new_instance: bool) -> Self {
        Self::with_service(seed, &Filler { has_new_instance, ..Filler::default() })
    }

    fn with_service(seed: u64, service: &Filler) -> Self {
        let mut world = World::new(seed);
        let member = |host| {
            let host = world.add_host(&format!("host{host}"), &[IpAddr::from([10, 0, 0, host])]);
            (host, Filler { shown: Arc::default(), ..service.clone() })
        };
        let members = (1..=3).map(member).collect();
        let mut fixture = Self { world, members, sync: SyncLevel::Data };
        for member in 0..JOINER {
            fixture.start_node(member, true);
        }
        fixture
    }

    fn start_node(&mut self, member: usize, has_service: bool) -> ProcessId {
        let ((host, service), mut config) = (self.members[member].clone(), config(member));
        let storage = &mut config.archive.storage;
        (storage.file_sync_level, storage.catalog_file_sync_level) = (self.sync, self.sync);
        // The archive's write-ahead logs require syncs.
        storage.guards &= self.sync != SyncLevel::None;
        config.services.truncate(usize::from(has_service));
        let services = has_service.then(|| Box::new(service) as _).into_iter().collect();
        let (now, authenticator) = (self.world.now(host), config.cluster_access.authenticator());
        self.world.spawn(host, |ports| {
            let agents = node::launch(config, services, authenticator, ports, now);
            vec![Box::new(agents.unwrap().together())]
        })
    }

    fn start_service(&mut self) -> ProcessId {
        let ((host, service), mut config) = (self.members[JOINER].clone(), config(JOINER));
        let (now, options) = (self.world.now(host), config.services.remove(0));
        self.world.spawn(host, |ports| {
            let container =
                Container::launch(options, config.client, Box::new(service), ports, now);
            vec![Box::new(container.unwrap())]
        })
    }

    fn count(&self, member: usize) -> i64 {
        self.members[member].1.shown.load(Ordering::Relaxed)
    }

    /// Cuts [`JOINER`] off until the other members have purged the log that it needs.
    fn fall_behind(&mut self) {
        self.world.run_for(Nanos::from_secs(3));
        assert!(self.count(JOINER) > 0, "the cluster does not serve");
        self.world.partition(&[self.members[JOINER].0]);
        self.world.run_for(Nanos::from_secs(5));
        self.world.restore_links();
        self.world.run_for(Nanos::from_secs(3));
    }

    fn assert_caught_up(&mut self) {
        self.world.run_for(Nanos::from_secs(3));
        let counts = [self.count(0), self.count(JOINER)];
        assert!(counts[0] > 300 && counts[0].abs_diff(counts[1]) <= 1, "{counts:?}");
    }

    /// The bytes that the disks of the other members hold.
    fn disk_use(&self) -> u64 {
        (0..JOINER).map(|member| self.world.disk_faults(self.members[member].0).used()).sum()
    }

    /// Decides about each datagram of more than 1200 bytes on its way to [`JOINER`].
    fn filter_long_datagrams(&mut self, mut verdict: impl FnMut() -> Verdict + Send + 'static) {
        let host = self.members[JOINER].0;
        self.world.set_filter(move |datagram| {
            if datagram.to == host && datagram.bytes.len() > 1_200 {
                verdict()
            } else {
                Verdict::Pass
            }
        });
    }

    fn assert_restart_is_needed(&self, process: ProcessId) {
        let halts = self.world.halts(process);
        let is_needed =
            matches!(&halts[..], [(_, Halt::Failed(it))] if it.ends_with(RESTART_NEEDED));
        assert!(is_needed, "{halts:?}");
    }
}

#[test]
fn a_service_in_the_node_is_replaced_by_its_new_instance() {
    let mut fixture = Fixture::new(1, true);
    let node = fixture.start_node(JOINER, true);
    fixture.fall_behind();
    fixture.assert_caught_up();
    assert_eq!(fixture.world.halts(node), []);
}

#[test]
fn a_node_whose_service_has_no_new_instance_ends_and_joins_at_its_next_start() {
    let mut fixture = Fixture::new(2, false);
    let node = fixture.start_node(JOINER, true);
    fixture.fall_behind();
    fixture.assert_restart_is_needed(node);
    fixture.world.kill(node);
    let node = fixture.start_node(JOINER, true);
    fixture.assert_caught_up();
    assert_eq!(fixture.world.halts(node), []);
}

#[test]
fn a_service_in_another_process_is_replaced_by_its_new_instance() {
    let mut fixture = Fixture::new(3, true);
    let processes = [fixture.start_node(JOINER, false), fixture.start_service()];
    fixture.fall_behind();
    fixture.assert_caught_up();
    assert!(processes.iter().all(|&process| fixture.world.halts(process).is_empty()));
}

/// The service starts again so late that the log after the installed snapshot is purged too.
#[test]
fn a_node_waits_for_a_service_in_another_process_that_has_to_be_started_again() {
    let mut fixture = Fixture::new(4, false);
    let (node, service) = (fixture.start_node(JOINER, false), fixture.start_service());
    fixture.fall_behind();
    fixture.assert_restart_is_needed(service);
    fixture.world.kill(service);
    fixture.members[JOINER].1.has_new_instance = true;
    fixture.start_service();
    fixture.assert_caught_up();
    assert_eq!(fixture.world.halts(node), []);
}

#[test]
fn a_power_cut_after_the_installation_is_survived_by_an_archive_that_syncs_nothing() {
    let mut fixture = Fixture::new(5, false);
    let host = fixture.members[JOINER].0;
    fixture.sync = SyncLevel::None;
    let node = fixture.start_node(JOINER, true);
    fixture.fall_behind();
    fixture.world.kill(node);
    let files = |world: &mut World| {
        let observer = world.spawn_observer(host);
        world.ports(observer).files
    };
    let before = files(&mut fixture.world);
    let has_journal =
        || before.entry(Path::new("/node/cluster/snapshot-join.dat")).unwrap().is_some();
    assert!(has_journal());
    fixture.start_node(JOINER, true);
    assert!(fixture.world.run_until(|_| !has_journal(), Nanos::from_secs(5)));
    fixture.world.power_cut(host);
    files(&mut fixture.world).remove_tree(Path::new("/node/aeron")).unwrap();
    let node = fixture.start_node(JOINER, true);
    fixture.assert_caught_up();
    assert_eq!(fixture.world.halts(node), []);
}

#[test]
fn a_follower_that_gets_no_long_datagrams_does_not_stop_the_purge() {
    let mut fixture = Fixture::with_service(
        7,
        &Filler { has_new_instance: true, padding: 1, ..Filler::default() },
    );
    fixture.world.run_for(Nanos::from_secs(2));
    fixture.start_node(JOINER, true);
    fixture.world.run_for(Nanos::from_secs(3));
    let before = fixture.disk_use();
    fixture.filter_long_datagrams(|| Verdict::Drop);
    fixture.world.run_for(Nanos::from_secs(30));
    assert!(fixture.disk_use() < before + (2 << 20), "{before} {}", fixture.disk_use());
    fixture.world.clear_filter();
    fixture.world.run_for(Nanos::from_secs(8));
    fixture.assert_caught_up();
}

/// The others take three snapshots a second and keep one, while the copy takes seconds.
#[test]
fn a_member_joins_although_its_copy_outlasts_several_snapshots() {
    let mut fixture = Fixture::with_service(
        8,
        &Filler { has_new_instance: true, padding: 150, ..Filler::default() },
    );
    fixture.world.run_for(Nanos::from_secs(5));
    fixture.filter_long_datagrams(|| Verdict::Hold(Nanos::from_millis(60)));
    fixture.start_node(JOINER, true);
    fixture.world.run_for(Nanos::from_secs(12));
    assert!(fixture.count(JOINER) > 0, "the member has not joined");
    fixture.world.clear_filter();
    fixture.assert_caught_up();
}

#[test]
fn members_sync_only_in_the_background_while_they_purge_and_one_fetches_a_snapshot() {
    let mut fixture = Fixture::with_service(9, &Filler { padding: 1, ..Filler::default() });
    fixture.world.run_for(Nanos::from_secs(2));
    fixture.start_node(JOINER, true);
    fixture.world.run_for(Nanos::from_secs(3));
    let hosts = [0, 1, JOINER].map(|member| fixture.members[member].0);
    let syncs = |fixture: &Fixture| hosts.map(|host| fixture.world.blocking_syncs(host));
    let before = syncs(&fixture);
    fixture.world.partition(&hosts[JOINER..]);
    fixture.world.run_for(Nanos::from_secs(12));
    // The member begins to fetch a snapshot, but cannot complete it and start again.
    fixture.filter_long_datagrams(|| Verdict::Drop);
    fixture.world.restore_links();
    fixture.world.run_for(Nanos::from_secs(15));
    assert_eq!(syncs(&fixture), before);
}
