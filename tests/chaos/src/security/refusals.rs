//! Tries what wrong keys and lacking roles must not achieve.

use std::time::Duration;

use cluster_client::AdminResponseCode;
use connection::directory::DriverDirectory;
use coracle::connection::ConnectionStatus;
use coracle::prelude::*;
use coracle::{ArchiveSession, ClusterSession, ConnectOptions};
use runtime::Nanos;
use wire::cluster::ingress::SessionMessageHeader;
use wire::cluster::operator;
use wire::cluster::peer::RequestVote;
use wire::cluster::query::encode_into;

use super::cluster::{Cluster, HOSTS, until};
use super::traffic::Traffic;
use super::{Outcome, ensure, pause};
use crate::network::{CLIENT_ADDRESS, address};

pub(super) fn of_keys(cluster: &Cluster) -> Outcome {
    cluster.tool("keys issue lost --role client")?;
    cluster.tool("keys revoke lost")?;
    cluster.tool("keys issue short --role client --valid-for 3s")?;
    // A driver does not start with a key that has expired.
    let expiring = Guest::new(cluster, "short")?;
    pause(5);
    expiring.is_refused((&channel(0, 2), 101), b"", "key has expired")?;
    for (name, cause) in
        [("", "are clear text"), ("retired", "another authority"), ("lost", "is revoked")]
    {
        let mut options = ConnectOptions::new().connect_timeout(Duration::from_secs(2));
        if !name.is_empty() {
            options = options.key_file(cluster.path(&format!("keys/{name}.key")));
        }
        let error =
            ClusterConnection::connect_with(HOSTS, options).err().ok_or("a wrong key works")?;
        ensure(error.to_string().contains(cause), &error)?;
        await_error(cluster, cause)?;
    }
    Ok(())
}

pub(super) fn of_roles(cluster: &Cluster, traffic: &Traffic) -> Outcome {
    cluster.tool("keys issue thief --role client")?;
    let (leader, guest) = (cluster.leader()?, |name| Guest::new(cluster, name));
    let (client, backup, operator) = (guest("thief")?, guest("a-backup")?, guest("a-operator")?);
    let config = archive_client::Config {
        control_channel: channel(leader, 1),
        response_channel: format!("aeron:udp?endpoint={CLIENT_ADDRESS}:0"),
        ..archive_client::Config::default()
    };
    let archive = ArchiveSession::connect(config, backup.config.clone())?;
    let log = archive
        .list_recordings(0, 9)?
        .into_iter()
        .find(|it| it.stream_id.0 == 100)
        .ok_or("no log")?;
    for error in
        [archive.purge_recording(0).err(), archive.truncate_recording(0, Position(0)).err()]
    {
        ensure(error.is_some_and(|it| it.to_string().contains("only read")), "a backup may write")?;
    }
    let log = format!("{}|session-id={}", channel((leader + 1) % 3, 4), log.session_id.0);
    let [archive, ingress, consensus] = [1, 2, 3].map(|port| channel(leader, port));
    let (archive, ingress, log) = ((&*archive, 10), (&*ingress, 101), (&*log, 100));
    let (operators, consensus) = ((&*consensus, operator::STREAM.0), (&*consensus, 108));
    let closed = [
        (&client, vec![archive, consensus, log, operators]),
        (&backup, vec![ingress, log, operators]),
        (&operator, vec![consensus, log]),
    ];
    for (guest, streams) in closed {
        streams
            .into_iter()
            .try_for_each(|it| guest.is_refused(it, b"", &format!("stream {};", it.1)))?;
    }
    let mut bytes = Vec::new();
    encode_into(
        &RequestVote {
            log_leadership_term_id: 99,
            log_position: 1 << 40,
            candidate_term_id: 100,
            candidate_member_id: 0,
            protocol_version: Default::default(),
        },
        &mut bytes,
    );
    backup.is_refused(consensus, &bytes, "needs the role member")?;
    let ConnectionStatus::Connected { session_id: cluster_session_id, .. } =
        traffic.connection.status()
    else {
        return Err("the client has lost its session".into());
    };
    let leadership_term_id =
        cluster.status(leader).consensus().map_or(0, |it| it.leadership_term_id);
    encode_into(
        &SessionMessageHeader { leadership_term_id, cluster_session_id, timestamp: 0 },
        &mut bytes,
    );
    client.is_refused(ingress, &bytes, "session belongs to another key")?;
    client.gets_no_snapshot(leader)
}

fn endpoint(member: usize, port_offset: usize) -> String {
    format!("{}:{}", address(member), 9000 + 100 * member + port_offset)
}

fn channel(member: usize, port_offset: usize) -> String {
    format!("aeron:udp?endpoint={}", endpoint(member, port_offset))
}

fn await_error(cluster: &Cluster, cause: &str) -> Outcome {
    let has_it = |id| cluster.tool(&format!("errors node{id}")).is_ok_and(|it| it.contains(cause));
    until(&format!("{cause:?} at a member"), || (0..3).any(has_it))
}

/// A driver with a key.
struct Guest<'a> {
    cluster: &'a Cluster,
    config: client::Config,
    driver: Driver,
}

impl<'a> Guest<'a> {
    fn new(cluster: &'a Cluster, name: &str) -> Outcome<Self> {
        let mut config = driver::Config::small(format!("/dev/shm/{name}"));
        config.encryption.key_file = Some(cluster.path(&format!("keys/{name}.key")));
        let driver = Driver::launch(config)?;
        let config = client::Config { directory: driver.directory().into(), ..Default::default() };
        Ok(Self { cluster, config, driver })
    }

    /// Sends a message until both sides name the cause. An empty one must not get a connection.
    fn is_refused(&self, (channel, stream): (&str, i32), message: &[u8], cause: &str) -> Outcome {
        let (client, own) = (
            Client::connect(self.config.clone())?,
            DriverDirectory::open(self.driver.directory())?,
        );
        let (publication, mut is_sent) =
            (client.add_publication(channel, StreamId(stream)).wait()?, false);
        until(cause, || {
            is_sent = is_sent || publication.offer(message).is_ok();
            own.errors().any(|error| error.text.contains(cause))
        })?;
        ensure(is_sent != message.is_empty(), format_args!("{channel} is connected"))?;
        await_error(self.cluster, cause)
    }

    fn gets_no_snapshot(&self, leader: usize) -> Outcome {
        let config = cluster_client::Config {
            ingress_endpoints: format!("{leader}={}", endpoint(leader, 2)),
            egress_channel: format!("aeron:udp?endpoint={CLIENT_ADDRESS}:0"),
            ..cluster_client::Config::default()
        };
        let answer = ClusterSession::connect(config, self.config.clone())?
            .request_snapshot(Nanos::from_secs(10))?;
        ensure(
            answer.is_some_and(|it| it.code != AdminResponseCode::Ok),
            "a client got a snapshot",
        )?;
        await_error(self.cluster, "needs the role operator")
    }
}
