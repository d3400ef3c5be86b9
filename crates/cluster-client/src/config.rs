//! Options of a client of a cluster.

use runtime::Nanos;

runtime::config! {
    /// Options of a client of a cluster. They cannot change once the client connects.
    pub struct Config {
        /// Channel to the members. Without ingress endpoints it must be a multicast or IPC channel,
        /// which reaches the leader without the address of a member.
        ingress_channel: String = "aeron:udp".to_string(), "aeron.cluster.ingress.channel";
        /// Ingress endpoint of each member: `id=host:port,id=host:port`. Empty for multicast and
        /// IPC.
        ingress_endpoints: String = String::new(), "aeron.cluster.ingress.endpoints";
        /// Stream id of the ingress channel.
        ingress_stream_id: i32 = 101, "aeron.cluster.ingress.stream.id";
        /// Channel from the cluster to this client. With port 0 the system chooses a port.
        egress_channel: String = "aeron:udp?endpoint=localhost:0".to_string(),
            "aeron.cluster.egress.channel";
        /// Stream id of the egress channel.
        egress_stream_id: i32 = 102, "aeron.cluster.egress.stream.id";
        /// Time limit for opening a session, and for connecting to a new leader.
        message_timeout: Nanos = Nanos::from_secs(5), "aeron.cluster.message.timeout";
        /// How long to wait for a new leader after the connection to the old one is lost. If unset:
        /// twice the leader heartbeat timeout that the cluster reports.
        new_leader_timeout: Option<Nanos> = None, "coracle.cluster.client.new.leader.timeout";
        /// Time between two keep-alives. Must be well below the cluster's session timeout, which
        /// is 10 s by default.
        keep_alive_interval: Nanos = Nanos::from_secs(1),
            "coracle.cluster.client.keep.alive.interval";
        /// Whether the client greets the members, so that their answers pass NAT and firewalls.
        greets: bool = true, "coracle.cluster.client.greet";
        /// Name of this client in tools, which show its first 100 ASCII characters.
        name: String = String::new(), "aeron.cluster.client.name";
    }
}
