//! Tests of three processes of `coracle node` whose cluster has a secret.

#![allow(clippy::unwrap_used, clippy::disallowed_methods, clippy::disallowed_types)]

use std::net::UdpSocket;
use std::path::PathBuf;
use std::process::{Child, Command, Output, Stdio};

use cluster::counters::Gauge;
use cluster_client::{AdminResponseCode, FixedCredentials, SessionError};
use connection::directory::DriverDirectory;
use coracle::{ArchiveSession, ClusterSession, ClusterSessionError};
use runtime::Nanos;
use wire::counters::CounterTypeId;

const PROGRAM: &str = env!("CARGO_BIN_EXE_coracle");
const SECRET: &str = "open sesame";
/// Type of the counter with the errors of an archive.
const ARCHIVE_ERRORS: CounterTypeId = CounterTypeId(101);
const TIMEOUT: Nanos = Nanos::from_secs(30);

/// Three members on this host. Dropping this kills their processes, and removes their files.
struct Cluster {
    directory: PathBuf,
    base_port: u16,
    nodes: [Option<Child>; 3],
}

impl Cluster {
    /// Starts all members with the secret, on free ports from `port_min` on.
    fn start(port_min: u16) -> Self {
        let name = format!("coracle-secret-{port_min}-{}", std::process::id());
        let directory = std::env::temp_dir().join(name);
        std::fs::create_dir_all(&directory).unwrap();
        let is_free = |port| UdpSocket::bind(("127.0.0.1", port)).is_ok();
        // Member n uses the four ports after the base port + 100 n.
        let are_free = |base: &u16| (0..3).all(|id| (1..5).all(|it| is_free(base + 100 * id + it)));
        let base_port = (port_min..32_000).step_by(10).find(are_free).unwrap();
        let mut cluster = Self { directory, base_port, nodes: [None, None, None] };
        (0..3).for_each(|id| cluster.restart(id, Some(SECRET)));
        cluster
    }

    fn path(&self, name: &str, id: usize) -> PathBuf {
        self.directory.join(format!("{name}{id}"))
    }

    fn kill(&mut self, id: usize) {
        if let Some(mut node) = self.nodes[id].take() {
            let _ = node.kill();
            let _ = node.wait();
        }
    }

    fn restart(&mut self, id: usize, secret: Option<&str>) {
        self.kill(id);
        let mut command = Command::new(PROGRAM);
        command.args(["node", "--hosts", "127.0.0.1,127.0.0.1,127.0.0.1", "--term-length", "64k"]);
        command.args(["--base-port", &self.base_port.to_string(), "--member-id", &id.to_string()]);
        command.arg("--directory").arg(self.path("node", id));
        command.arg("--aeron-directory").arg(self.path("driver", id));
        // On a busy machine, the default timeout could change the leader during a test.
        command.args(["-D", "aeron.cluster.leader.heartbeat.timeout=2s"]);
        command.args(["-D", "aeron.cluster.startup.canvass.timeout=4s"]);
        if let Some(secret) = secret {
            std::fs::write(self.path("secret", id), secret).unwrap();
            command.arg("--secret-file").arg(self.path("secret", id));
            // Otherwise the drivers would refuse strangers before the members can.
            command.args(["--encryption", "accept"]);
        }
        os::process::bind_to_parent(&mut command);
        self.nodes[id] = Some(command.stdout(Stdio::null()).spawn().unwrap());
    }

    /// Runs a command of `coracle cluster` for a member.
    fn tool(&self, command: &str, id: usize) -> Output {
        let node = self.path("node", id);
        Command::new(PROGRAM).args(["cluster", command]).arg(node).output().unwrap()
    }

    fn leads(&self, id: usize) -> bool {
        self.tool("is-leader", id).status.success()
    }

    fn has_error(&self, id: usize, text: &str) -> bool {
        String::from_utf8_lossy(&self.tool("errors", id).stdout).contains(text)
    }

    /// The value of a member's counter; 0 while the counter does not exist.
    fn counter(&self, id: usize, type_id: CounterTypeId) -> i64 {
        let Ok(driver) = DriverDirectory::open(&self.path("driver", id)) else { return 0 };
        let record = driver.counters().records().find(|record| record.type_id == type_id);
        record.map_or(0, |record| record.value)
    }

    fn commit_position(&self, id: usize) -> i64 {
        self.counter(id, Gauge::CommitPosition.type_id())
    }

    /// Waits until all members have the same commit position, and returns the id of the leader.
    fn wait_until_all_serve(&self) -> usize {
        let is_equal = |id| self.commit_position(id) == self.commit_position(0);
        until("equal logs", || self.commit_position(0) > 0 && (1..3).all(is_equal));
        until("a leader", || (0..3).any(|id| self.leads(id)));
        (0..3).find(|&id| self.leads(id)).unwrap()
    }

    fn driver_client(&self, id: usize) -> client::Config {
        client::Config { directory: self.path("driver", id), ..client::Config::default() }
    }

    /// Opens a session with member `id`, through the driver of that member.
    fn connect(&self, id: usize, credentials: &str) -> Result<ClusterSession, ClusterSessionError> {
        let port = usize::from(self.base_port) + 100 * id + 2;
        let config = cluster_client::Config {
            ingress_endpoints: format!("{id}=127.0.0.1:{port}"),
            egress_channel: "aeron:udp?endpoint=127.0.0.1:0".to_string(),
            ..cluster_client::Config::default()
        };
        let credentials = Box::new(FixedCredentials(credentials.into()));
        ClusterSession::connect_as(config, credentials, self.driver_client(id))
    }

    /// Sends a message to the leader, and waits for its echo.
    fn echo(&self, leader: usize) {
        let mut session = self.connect(leader, SECRET).unwrap();
        session.send(b"hello").unwrap();
        assert_eq!(session.receive(TIMEOUT).unwrap().unwrap(), b"hello");
        session.close();
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        (0..3).for_each(|id| self.kill(id));
        let _ = std::fs::remove_dir_all(&self.directory);
    }
}

fn until(event: &str, condition: impl Fn() -> bool) {
    let deadline = os::clock::now().mono + TIMEOUT;
    while !condition() {
        assert!(os::clock::now().mono < deadline, "timed out: {event}");
        os::thread::sleep(Nanos::from_millis(20));
    }
}

#[test]
fn clients_of_cluster_and_archive_without_the_secret_are_refused_and_counted() {
    let cluster = Cluster::start(22_000);
    let leader = cluster.wait_until_all_serve();
    let errors = || cluster.counter(leader, Gauge::Errors.type_id());
    let before = errors();
    let refused = cluster.connect(leader, "").err().unwrap();
    assert!(
        matches!(
            refused,
            ClusterSessionError::Session(SessionError::AuthenticationRejected { .. })
        ),
        "{refused}"
    );
    until("the count of the client", || errors() > before);
    assert!(cluster.has_error(leader, "refused a client"));

    let connect = |secret| {
        let secret = archive_client::Secret::new(secret);
        let config = archive_client::Config { secret, ..archive_client::Config::default() };
        ArchiveSession::connect(config, cluster.driver_client(leader))
    };
    let before = cluster.counter(leader, ARCHIVE_ERRORS);
    assert!(connect("").is_err());
    until("the count of the archive", || cluster.counter(leader, ARCHIVE_ERRORS) > before);

    assert_eq!(connect(SECRET).unwrap().list_recordings(0, 10).unwrap().len(), 1);
    let mut session = cluster.connect(leader, SECRET).unwrap();
    assert_eq!(session.request_snapshot(TIMEOUT).unwrap().unwrap().code, AdminResponseCode::Ok);
    until("the snapshot", || cluster.counter(leader, Gauge::SnapshotCount.type_id()) == 1);
}

#[test]
fn a_member_without_the_secret_is_refused_and_counted_and_neither_follows_nor_votes() {
    let mut cluster = Cluster::start(22_500);
    let leader = cluster.wait_until_all_serve();
    let (stranger, follower) = ((leader + 1) % 3, (leader + 2) % 3);
    let errors = |cluster: &Cluster| cluster.counter(leader, Gauge::Errors.type_id());
    for (secret, cause) in [(Some("other"), "it has another secret"), (None, "it has no secret")] {
        let before = errors(&cluster);
        cluster.restart(stranger, secret);
        let error = format!("refused member {stranger}: {cause}");
        until(&error, || cluster.has_error(leader, &error) && errors(&cluster) > before);
    }
    let position = cluster.commit_position(leader);
    cluster.echo(leader);
    assert!(cluster.commit_position(stranger) <= position);

    cluster.kill(leader);
    assert_eq!(cluster.tool("is-leader", leader).status.code(), Some(1), "a dead member leads");
    until("an election", || cluster.has_error(stranger, "refuses this member"));
    // With the stranger's vote, an election would end within a fraction of this time.
    os::thread::sleep(Nanos::from_secs(2));
    assert!(!cluster.leads(follower) && !cluster.leads(stranger));

    cluster.restart(stranger, Some(SECRET));
    until("a leader", || cluster.leads(follower));
    cluster.echo(follower);
}
