//! Options of a service container.

use std::path::PathBuf;

use archive_client::Secret;
use runtime::Nanos;
use runtime::config::Interval;
use runtime::multicast::Group;

runtime::config! {
    /// Options of a service container. They cannot change once the container is launched.
    pub struct Config {
        /// Id of the cluster. Clusters that share a driver need different ids.
        cluster_id: i32 = 0, "aeron.cluster.id";
        /// Id of the service on its node. Ids count from 0 without gaps.
        service_id: i32 = 0, "aeron.cluster.service.id";
        /// Name that tools show. If empty: `clustered-service-<cluster id>-<service id>`.
        name: String = String::new(), "aeron.cluster.service.name";
        /// The cluster's directory on this node.
        directory: PathBuf = PathBuf::from("aeron-cluster"), "aeron.cluster.dir";
        /// Directory of the mark file. If unset: the cluster's directory.
        mark_file_directory: Option<PathBuf> = None, "aeron.cluster.mark.file.dir";
        /// Channel to and from the consensus module.
        control_channel: String = "aeron:ipc?term-length=128k".to_string(),
            "aeron.cluster.control.channel";
        /// Stream from the consensus module.
        service_stream_id: i32 = 104, "aeron.cluster.service.stream.id";
        /// Stream to the consensus module.
        consensus_module_stream_id: i32 = 105, "aeron.cluster.consensus.module.stream.id";
        /// Channel on which snapshots are sent to the archive.
        snapshot_channel: String = "aeron:ipc?alias=snapshot".to_string(),
            "aeron.cluster.snapshot.channel";
        /// Stream on which snapshots are sent to the archive.
        snapshot_stream_id: i32 = 106, "aeron.cluster.snapshot.stream.id";
        /// Channel on which the archive replays a snapshot.
        replay_channel: String = "aeron:ipc".to_string(), "aeron.cluster.replay.channel";
        /// Stream on which the archive replays a snapshot.
        replay_stream_id: i32 = 103, "aeron.cluster.replay.stream.id";
        /// Channel of requests to the archive of this node.
        archive_control_channel: String = "aeron:ipc?term-length=64k".to_string(),
            "aeron.archive.local.control.channel";
        /// Stream of requests to the archive of this node.
        archive_control_stream_id: i32 = 10, "aeron.archive.local.control.stream.id";
        /// Part of the stream id on which the archive responds. As in Aeron, the stream id is
        /// cluster id * 100 + 101 + service id + this number.
        archive_response_stream_id: i32 = 20, "aeron.archive.control.response.stream.id";
        /// How long the archive may take to answer a request, or to make progress with a snapshot.
        archive_timeout: Nanos = Nanos::from_secs(10), "aeron.archive.message.timeout";
        /// File with the secret that the service sends to the archive. The program must read it
        /// with `Secret::read` before the launch.
        archive_secret: Secret = Secret::default(), "coracle.archive.secret.file";
        /// Time limit for joining the log, from when the consensus module tells the container to
        /// join.
        join_timeout: Nanos = Nanos::from_secs(10), "coracle.cluster.service.join.timeout";
        /// Whether the service sends messages to clients. If false, the container opens no channels
        /// to clients.
        is_responder: bool = true, "aeron.cluster.service.responder";
        /// Version of the application, as major * 65536 + minor * 256 + patch. Logs and snapshots
        /// of another major version are refused.
        app_version: i32 = 1, "aeron.cluster.app.version";
        /// Length in bytes of the error log in the mark file, at least 4096.
        error_buffer_length: i32 = 1024 * 1024, "aeron.cluster.service.error.buffer.length";
        /// Duty cycles that take longer than this are counted.
        cycle_threshold: Nanos = Nanos::from_millis(100), "aeron.cluster.service.cycle.threshold";
        /// Snapshots that take longer than this are counted.
        snapshot_threshold: Nanos = Nanos::from_secs(1),
            "aeron.cluster.service.snapshot.threshold";
        /// How many cores the node may use. 0: those of the machine or its container, shared among
        /// the members on it.
        cores: usize = 0, "coracle.cores";
        /// Bytes of events that are kept. Older ones are deleted, a MiB at a time. 0 is no limit.
        feed_size: u64 = 4 << 30, "coracle.feed.size";
        /// For how long events are kept, unless they exceed that size. 0 is no limit.
        feed_age: Interval = Interval(Nanos::from_secs(7 * 86_400)), "coracle.feed.age";
        /// Bytes of events that this member sends to all consumers in a second, at least 1 MiB.
        feed_rate: i64 = 32 << 20, "coracle.feed.rate";
        /// The group to which the leader sends the events of public topics, in clear text.
        feed_multicast: Option<Group> = None, "coracle.feed.multicast";
        /// The time to live of these datagrams. With 1 they pass no router.
        feed_multicast_ttl: u8 = 1, "coracle.feed.multicast.ttl";
        /// An existing directory of this member for `feed-N`. If unset: the cluster's directory.
        feed_directory: Option<PathBuf> = None, "coracle.feed.dir";
    }
}

impl Config {
    /// The name that tools show.
    #[must_use]
    pub fn display_name(&self) -> String {
        match self.name.as_str() {
            "" => format!("clustered-service-{}-{}", self.cluster_id, self.service_id),
            name => name.to_string(),
        }
    }
}
