//! Queries of a `ClusterConnection` to a real node. The crate simulation tests faults.

#![allow(clippy::unwrap_used, clippy::disallowed_types)]

use std::path::PathBuf;
use std::time::Duration;

use coracle::connection::DriverChoice;
use coracle::service::{
    Cluster, ClusterSessionId, ClusteredService, Query, QueryError, SnapshotWriter, Step,
};
use coracle::{ClusterConnection, ConnectOptions, ConnectionError, Node};
use node::{Members, Settings};

/// Stores the last message. A query returns it, followed by the query.
#[derive(Default)]
struct Register(Vec<u8>);

impl ClusteredService for Register {
    fn on_snapshot(&mut self, _: &mut Cluster<'_>, _: &[u8]) {}

    fn on_session_message(
        &mut self,
        cluster: &mut Cluster<'_>,
        session: Option<ClusterSessionId>,
        message: &[u8],
    ) {
        self.0 = message.to_vec();
        let _ = cluster.send(session.unwrap(), b"stored");
    }

    fn query(&self, query: &Query<'_>, answer: &mut Vec<u8>) -> Result<(), QueryError> {
        if query.message() == b"refuse" {
            return Err(QueryError::Refused("not allowed".to_string()));
        }
        if let Some(length) = query.message().strip_prefix(b"zeros ") {
            answer.resize(str::from_utf8(length).unwrap().parse().unwrap(), 0);
            return Ok(());
        }
        answer.extend([&self.0, query.message()].concat());
        Ok(())
    }

    fn take_snapshot(&mut self, _: &mut Cluster<'_>, _: &mut SnapshotWriter<'_>) -> Step {
        Step::Done
    }
}

struct WithoutQueries;

impl ClusteredService for WithoutQueries {
    fn on_snapshot(&mut self, _: &mut Cluster<'_>, _: &[u8]) {}

    fn on_session_message(&mut self, _: &mut Cluster<'_>, _: Option<ClusterSessionId>, _: &[u8]) {}

    fn take_snapshot(&mut self, _: &mut Cluster<'_>, _: &mut SnapshotWriter<'_>) -> Step {
        Step::Done
    }
}

/// A cluster of one member, and a connection to it.
struct Fixture {
    cluster: ClusterConnection,
    node: Option<Node>,
    directory: PathBuf,
}

impl Fixture {
    /// Uses the first free ports from `start` on.
    fn new(start: u16, service: impl ClusteredService + 'static) -> Self {
        Self::with_terms(start, Some(64 << 10), service)
    }

    fn with_terms(
        start: u16,
        term_length: Option<i32>,
        service: impl ClusteredService + 'static,
    ) -> Self {
        let is_free = |port| std::net::UdpSocket::bind(("127.0.0.1", port)).is_ok();
        let mut candidates = (start..32_000).step_by(10);
        let base_port = candidates.find(|base| (0..10).all(|next| is_free(base + next))).unwrap();
        let name = format!("coracle-queries-{}-{start}", std::process::id());
        let directory = std::env::temp_dir().join(name);
        let members = Members::Hosts { hosts: vec!["127.0.0.1".into()], base_port };
        let mut settings = Settings::new(&directory, 0, members);
        settings.term_length = term_length;
        let node = Some(Node::launch(settings.config().unwrap(), vec![Box::new(service)]).unwrap());
        // With a fixed port, the session and the queries have to share one endpoint.
        let options = ConnectOptions::new()
            .base_port(base_port)
            .local_address(format!("127.0.0.1:{}", base_port + 9))
            .driver(DriverChoice::Embedded)
            .numbered(false);
        let cluster = ClusterConnection::connect_with("127.0.0.1", options).unwrap();
        Self { cluster, node, directory }
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        let _ = self.node.take().map(Node::close);
        let _ = std::fs::remove_dir_all(&self.directory);
    }
}

#[test]
fn a_query_sees_the_last_answered_message_or_gets_the_reason_of_its_refusal() {
    let fixture = Fixture::new(23_500, Register::default());
    let cluster = &fixture.cluster;
    for value in [b"one", b"two"] {
        cluster.send(value).unwrap();
        cluster.receive(Duration::from_secs(30)).unwrap().unwrap();
        assert_eq!(cluster.query(b"").unwrap(), value);
    }
    let reason = "not allowed".to_string();
    assert_eq!(cluster.query(b"refuse"), Err(ConnectionError::QueryRefused { reason }));
    assert!(matches!(
        cluster.query(&vec![0; 1 << 20]),
        Err(ConnectionError::MessageTooLong { .. })
    ));
}

#[test]
fn an_answer_to_a_query_may_be_as_long_as_any_other() {
    let fixture = Fixture::with_terms(23_800, None, Register::default());
    let query = |length: usize| fixture.cluster.query(format!("zeros {length}").as_bytes());
    let max = (2 << 20) - 72;
    assert_eq!(query(max).map(|answer| answer.len()), Ok(max));
    let reason = format!("answer of {} bytes exceeds the limit of {max}", max + 1);
    assert_eq!(query(max + 1), Err(ConnectionError::QueryRefused { reason }));
    assert_eq!(query(1), Ok(vec![0]));
}

#[test]
fn each_of_many_queries_gets_its_own_answer_while_others_are_cancelled() {
    let fixture = Fixture::new(23_600, Register::default());
    let start = |number: u32| (number, fixture.cluster.start_query(&number.to_le_bytes()).unwrap());
    // More than the 4096 queries that a connection sends at a time.
    let mut pending: Vec<_> = (0..10_000).map(start).collect();
    pending.retain(|(number, _)| number % 3 != 0);
    for (number, mut query) in pending {
        assert_eq!(query.wait().unwrap(), number.to_le_bytes());
    }
}

#[test]
fn errors_name_a_service_without_queries_a_lost_member_and_a_closed_connection() {
    let mut fixture = Fixture::new(23_700, WithoutQueries);
    assert_eq!(fixture.cluster.query(b""), Err(ConnectionError::QueriesUnsupported));
    fixture.node.take().unwrap().close().unwrap();
    let impatient = fixture.cluster.with_timeout(Duration::from_millis(500));
    let error = impatient.query(b"").unwrap_err().to_string();
    assert!(
        error.starts_with("no member answered the query within 500ms: 0=127.0.0.1:"),
        "{error}"
    );
    let mut pending = fixture.cluster.start_query(b"").unwrap();
    fixture.cluster.close().unwrap();
    assert_eq!(pending.wait(), Err(ConnectionError::Closed));
}
