//! A typed service takes the place of another, or refuses to start.

use cluster_service::testing::TestCluster;
use cluster_service::{CloseReason, ClusterSessionId, ClusteredService as _};
use derive::State;
use wire::cluster::rules::{FORMAT, Signal};
use wire::position::Position;

use crate::{
    ConnectionId, Context, Disconnect, Disconnects, DiskTable, Import, OnDisconnect, OnTimer,
    Previous, QueryContext, Service, Timers, Typed,
};

/// A lock ends with its session, or else at its time.
#[derive(Default, State)]
struct Locks<const RULES: u32 = 1> {
    owners: DiskTable<ConnectionId, u8>,
    expiries: Timers<ConnectionId>,
    disconnects: Disconnects,
}

impl<const RULES: u32> Service for Locks<RULES> {
    type Command = ();
    type Query = ();
    type Answer = ();
    const RULES: u32 = RULES;
    const IMPORT: Option<Import<Self>> = Some(|locks, record| {
        let connection = ConnectionId::of_plain(ClusterSessionId(record[0].into()));
        locks.owners.insert(connection, *record.get(1).ok_or("no lock")?);
        locks.expiries.set(connection, 500);
        Ok(())
    });

    fn execute(&mut self, _: &mut Context<'_, Self>, (): ()) {}

    fn query(&self, _: &QueryContext<'_>, (): ()) {}

    fn previous() -> Option<Previous<Self>> {
        (RULES == 2).then(Previous::new::<Locks<1>>)
    }
}

impl<const RULES: u32> OnTimer<ConnectionId> for Locks<RULES> {
    fn on_timer(&mut self, _: &mut Context<'_, Self>, connection: ConnectionId) {
        self.owners.remove(&connection);
    }
}

impl<const RULES: u32> OnDisconnect for Locks<RULES> {
    fn on_disconnect(&mut self, _: &mut Context<'_, Self>, disconnect: Disconnect) {
        self.owners.remove(&disconnect.connection);
    }
}

fn imported<S: Service>(records: &[&[u8]]) -> TestCluster<Typed<S>> {
    let records: Vec<_> = records.iter().map(|it| it.to_vec()).collect();
    let mut cluster = TestCluster::restore(Typed::default(), &records, Position(4_096));
    cluster.open(1);
    cluster
}

fn signal<S: Service>(cluster: &mut TestCluster<Typed<S>>, signal: Signal) {
    cluster.timers.insert(signal.id(), 0);
    cluster.fire_timers();
}

#[test]
fn imported_rows_timers_and_sessions_are_in_force_from_the_format_on() {
    // The first byte of a typed snapshot is that of session 84 too.
    let mut cluster = imported::<Locks>(&[b"T\x07", b"\x01\x08"]);
    signal(&mut cluster, Signal::Begin(1));
    assert!(cluster.service.as_managed().unwrap().has_imported());
    signal(&mut cluster, Signal::Format(FORMAT));
    let restarted =
        TestCluster::restore(Typed::<Locks>::default(), &cluster.snapshot(), cluster.position());
    assert_eq!(restarted.service.state_hash(), cluster.service.state_hash());
    let count = |it: &TestCluster<Typed<Locks>>| it.service.state().unwrap().owners.len();
    assert_eq!(count(&cluster), 2);
    cluster.close(1, CloseReason::Timeout);
    assert_eq!(count(&cluster), 1);
    cluster.time = 500;
    cluster.fire_timers();
    assert_eq!((count(&cluster), cluster.failure), (0, None));
}

#[test]
fn a_later_program_imports_with_the_version_that_the_log_goes_on_with() {
    let mut cluster = imported::<Locks<2>>(&[b"\x01\x08"]);
    signal(&mut cluster, Signal::Format(FORMAT));
    assert_eq!(cluster.service.as_managed().unwrap().rules(), 1);
}

#[test]
fn a_snapshot_without_records_is_imported_and_a_new_cluster_is_not() {
    let mut cluster = imported::<Locks>(&[]);
    assert!(cluster.service.as_managed().unwrap().has_imported());
    signal(&mut cluster, Signal::Format(FORMAT));
    assert_eq!((cluster.service.as_managed().unwrap().rules(), cluster.failure), (1, None));

    let mut new = TestCluster::new(Typed::<Locks>::default());
    assert!(!new.service.as_managed().unwrap().has_imported());
}

#[test]
fn no_state_is_left_behind_in_silence() {
    let cause = |cluster: TestCluster<Typed<Locks>>| cluster.failure.unwrap();
    let refused = cause(imported(&[b"\x01\x08", b"\x01"]));
    assert!(refused.starts_with("cannot import record 2 of the snapshot, which has 1 bytes: no"));
    assert!(cause(imported(&[b""])).contains("index out of bounds"));

    let events: [fn(&mut TestCluster<Typed<Locks>>); 3] = [
        |it| it.message(1, b"an order"),
        |it| it.close(1, CloseReason::Timeout),
        |it| (it.timers.insert(7, 0), it.fire_timers()).1,
    ];
    for event in events {
        for mut cluster in [imported(&[b"\x01\x08"]), imported(&[])] {
            event(&mut cluster);
            assert!(cluster.service.as_managed().unwrap().lacks_earlier_rules());
            assert!(cause(cluster).starts_with("the log has events of the earlier service"));
        }
    }

    let mut cluster = imported(&[b"\x01\x08"]);
    signal(&mut cluster, Signal::Format(8));
    assert!(cause(cluster).starts_with("an import needs this Coracle"));
}
