//! Options of a consensus module, with Aeron's names for them. The names of options that Aeron does
//! not have begin with `coracle.`.
//!
//! [`Config`] holds the options as they are configured. [`Config::check`] checks them, and parses
//! members and channels into [`Settings`].

use std::path::PathBuf;

use consensus::{MemberId, TimeUnit, Timeouts};
use runtime::Nanos;
use runtime::config::{Interval, OptionRow, Setting, SettingError};
use wire::bytes::SemanticVersion;
use wire::position::StreamId;
use wire::uri::ChannelUri;

pub(crate) use crate::features::disk_space::StorageLimit;
use crate::features::retention::config::SnapshotConfig;
use crate::options::channels;
pub use crate::options::config_error::ConfigError;
use crate::options::members::{self, ClusterMember};

/// Maximum number of services of a member: the key of the recovery counter has no space for more.
pub(crate) const SERVICE_COUNT_MAX: i32 = 10;

/// The default application version, as in Aeron.
pub const APP_VERSION: SemanticVersion = SemanticVersion::new(0, 0, 1);

runtime::config! {
    /// Identity of a member, and directories of its files.
    pub struct MemberConfig {
        /// Id of the cluster: unique among the clusters that use the same media driver.
        cluster_id: i32 = 0, "aeron.cluster.id";
        /// Id of this member.
        member_id: i32 = 0, "aeron.cluster.member.id";
        /// All members: `id,ingress,consensus,log,catchup,archive` joined by `|`; required.
        members: String = String::new(), "aeron.cluster.members";
        /// The only member that may become leader: while it is down, there is no leader. -1 allows
        /// every member.
        appointed_leader_id: i32 = -1, "aeron.cluster.appointed.leader.id";
        /// Whether the cluster is new, so that a majority may elect the first leader without the
        /// other members. Must be false once any member has a log.
        is_new: bool = false, "coracle.cluster.is.new";
        /// Whether this machine replaces the member's old machine. The old machine must have
        /// stopped. Its endpoints may differ from the new ones. The option has no effect once the
        /// replacement is complete.
        replace: bool = false, "coracle.cluster.replace";
        /// Whether this member fetches a snapshot from another member if its log ends before the
        /// leader's log begins. The snapshot replaces this member's log and snapshots.
        joins_from_snapshot: bool = true, "coracle.cluster.join.from.snapshot";
        /// Whether this member keeps every leader from activating a newer format by itself.
        holds_format: bool = false, "coracle.cluster.hold.format";
        /// For how long all members must have known a newer format before the leader activates it.
        activation_delay: Interval = Interval(Nanos::from_secs(24 * 3_600)),
            "coracle.cluster.activation.delay";
        /// Directory of the member's files, such as recording.log and node-state.dat.
        directory: PathBuf = PathBuf::from("aeron-cluster"), "aeron.cluster.dir";
        /// Directory of the services' mark files; if empty, `aeron.cluster.dir`.
        services_directory: Option<PathBuf> = None, "aeron.cluster.services.dir";
        /// Directory of the module's mark file; if empty, `aeron.cluster.dir`.
        mark_file_directory: Option<PathBuf> = None, "aeron.cluster.mark.file.dir";
        /// Number of services of this member: 0 to 10.
        service_count: i32 = 1, "aeron.cluster.service.count";
        /// Whether recording.log and node-state.dat have write-ahead logs, with which torn writes
        /// and corruption are detected and repaired.
        wal: bool = true, "coracle.cluster.wal";
        /// Length in bytes of the error log in the mark file.
        error_buffer_length: i32 = 1 << 20, "aeron.cluster.error.buffer.length";
    }
}

/// Property name of [`Config::time_unit`].
pub const CLOCK: &str = "aeron.cluster.clock";

/// The value of the option [`CLOCK`]: a unit, or the class of Aeron's clock with this unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Clock(pub TimeUnit);

impl Setting for Clock {
    fn parse(text: &str) -> Result<Self, String> {
        Ok(Self(match text {
            "ms" | "io.aeron.cluster.MillisecondClusterClock" => TimeUnit::Millis,
            "us" => TimeUnit::Micros,
            "ns" | "io.aeron.cluster.NanosecondClusterClock" => TimeUnit::Nanos,
            _ => {
                return Err("expected ms, us, ns, io.aeron.cluster.MillisecondClusterClock or \
                            io.aeron.cluster.NanosecondClusterClock"
                    .to_string());
            }
        }))
    }

    fn show(&self) -> String {
        let unit = match self.0 {
            TimeUnit::Millis => "ms",
            TimeUnit::Micros => "us",
            TimeUnit::Nanos => "ns",
        };
        unit.to_string()
    }
}

runtime::config! {
    /// Channels and streams of a member.
    pub struct ChannelsConfig {
        /// Channel to which clients send; required. Without an endpoint each member uses its own.
        ingress_channel: String = String::new(), "aeron.cluster.ingress.channel";
        /// Stream to which clients send.
        ingress_stream_id: i32 = 101, "aeron.cluster.ingress.stream.id";
        /// Whether clients on the leader's host may also use IPC.
        ingress_ipc_allowed: bool = false, "aeron.cluster.ingress.ipc.allowed";
        /// Channel whose parameters override those of the clients' response channels. It replaces
        /// IPC response channels, unless `aeron.cluster.ingress.ipc.allowed` is set.
        egress_channel: Option<String> = None, "aeron.cluster.egress.channel";
        /// Minimum term length in bytes for response channels without a `term-length`. If the log's
        /// term length is longer, these channels use the log's term length.
        egress_term_length: i32 = 0, "coracle.cluster.egress.term.length";
        /// Whether the streams of clients have memory only for the data in flight. The room in the
        /// driver's directory then limits the sessions too: see docs/clients/client-streams.md.
        has_elastic_clients: bool = false, "coracle.cluster.elastic.clients";
        /// Whether consumers may read the feed from this standby, at its ingress endpoint.
        has_standby_feed: bool = false, "coracle.standby.feed";
        /// Whether the leader sends an additional `NewLeaderEvent` when it transfers leadership.
        /// The event makes Aeron's clients stop sending during the transfer: see
        /// docs/reference/aeron.md.
        diverts_clients: bool = false, "coracle.cluster.transfer.divert.clients";
        /// Channel of the log; without an endpoint the leader sends the log to each member.
        log_channel: String = String::from("aeron:udp?term-length=64m"),
            "aeron.cluster.log.channel";
        /// Stream of the log.
        log_stream_id: i32 = 100, "aeron.cluster.log.stream.id";
        /// Whether the leader sends the log from the address of its log endpoint. Has no effect if
        /// the log channel has an endpoint.
        log_control_enabled: bool = true, "aeron.cluster.log.control.enable";
        /// Channel of messages between members.
        consensus_channel: String = String::from("aeron:udp"), "aeron.cluster.consensus.channel";
        /// Stream of messages between members.
        consensus_stream_id: i32 = 108, "aeron.cluster.consensus.stream.id";
        /// Whether this member sends messages to others from the address of its consensus endpoint.
        consensus_control_enabled: bool = true, "aeron.cluster.consensus.control.enable";
        /// Channel on which this member's archive receives replicated recordings; required.
        replication_channel: String = String::new(), "aeron.cluster.replication.channel";
        /// Channel, without an endpoint, on which the leader replays the log to a follower.
        catchup_channel: String = String::from("aeron:udp"),
            "aeron.cluster.follower.catchup.channel";
        /// Control channel, without an endpoint, of the leader's archive.
        leader_archive_control_channel: String = String::from("aeron:udp?term-length=64k"),
            "aeron.cluster.leader.archive.control.channel";
        /// Channel on which the archive replays the log and snapshots to this member.
        replay_channel: String = String::from("aeron:ipc"), "aeron.cluster.replay.channel";
        /// Stream on which the archive replays the log and snapshots to this member.
        replay_stream_id: i32 = 103, "aeron.cluster.replay.stream.id";
        /// Channel between module and services, in both directions.
        control_channel: String = String::from("aeron:ipc?term-length=128k"),
            "aeron.cluster.control.channel";
        /// Stream from the module to services.
        service_stream_id: i32 = 104, "aeron.cluster.service.stream.id";
        /// Stream from services to the module.
        consensus_module_stream_id: i32 = 105, "aeron.cluster.consensus.module.stream.id";
        /// Channel on which the module writes its snapshot.
        snapshot_channel: String = String::from("aeron:ipc?alias=snapshot"),
            "aeron.cluster.snapshot.channel";
        /// Stream of the module's snapshot.
        snapshot_stream_id: i32 = 107, "aeron.cluster.snapshot.stream.id";
    }
}

runtime::config! {
    /// Limits and thresholds of a member.
    pub struct LimitsConfig {
        /// Maximum number of client sessions, open and pending.
        max_sessions: i32 = 10, "aeron.cluster.max.sessions";
        /// Whether all services of this member accept batches of numbered messages. If unset, a
        /// node asks its services, and assumes that those in other processes do not.
        accepts_batches: Option<bool> = None, "coracle.cluster.batches";
        /// Maximum number of ingress fragments that one pass reads, for each subscription.
        ingress_fragment_limit: i32 = 512, "aeron.cluster.ingress.fragment.limit";
        /// Maximum number of log fragments that one pass reads.
        log_fragment_limit: i32 = 512, "aeron.cluster.log.fragment.limit";
        /// Duty cycles that take longer than this are counted.
        cycle_threshold: Nanos = Nanos::from_millis(100), "aeron.cluster.cycle.threshold";
        /// Snapshots that take longer than this are counted.
        total_snapshot_threshold: Nanos = Nanos::from_secs(1),
            "aeron.cluster.total.snapshot.threshold";
    }
}

runtime::config! {
    /// Timeouts and intervals of a member.
    pub struct TimeoutsConfig {
        /// How long the leader, or a quorum, may be silent before an election begins.
        leader_heartbeat_timeout: Nanos = Nanos::from_secs(10),
            "aeron.cluster.leader.heartbeat.timeout";
        /// Longest time between two messages of the leader, or of a follower.
        leader_heartbeat_interval: Nanos = Nanos::from_millis(200),
            "aeron.cluster.leader.heartbeat.interval";
        /// How long the first election after a start waits for all members.
        startup_canvass_timeout: Nanos = Nanos::from_secs(60),
            "aeron.cluster.startup.canvass.timeout";
        /// How long a candidate waits for votes.
        election_timeout: Nanos = Nanos::from_secs(1), "aeron.cluster.election.timeout";
        /// How often members report the positions of their logs in an election.
        election_status_interval: Nanos = Nanos::from_millis(100),
            "aeron.cluster.election.status.interval";
        /// How long a client may be silent before its session is closed.
        session_timeout: Nanos = Nanos::from_secs(10), "aeron.cluster.session.timeout";
        /// How long a terminating member waits for its services. A leader also waits this long for
        /// its followers.
        termination_timeout: Nanos = Nanos::from_secs(10), "aeron.cluster.termination.timeout";
    }
}

/// All options of a consensus module.
#[derive(Clone, Debug, PartialEq)]
pub struct Config {
    /// Identity of the member, and directories.
    pub member: MemberConfig,
    /// Channels and streams.
    pub channels: ChannelsConfig,
    /// Limits and thresholds.
    pub limits: LimitsConfig,
    /// Timeouts and intervals.
    pub timeouts: TimeoutsConfig,
    /// Automatic snapshots, and how many are kept.
    pub snapshots: SnapshotConfig,
    /// Unit of time stamps in the log: the same on all members.
    pub time_unit: TimeUnit,
    /// Version of the application. This member refuses leaders, logs and snapshots of another major
    /// version.
    pub app_version: SemanticVersion,
    /// Directory of the member's archive, and the threshold for low disk space. With `None`, free
    /// space is not checked.
    pub archive_storage: Option<StorageLimit>,
    /// Whether the member's archive is known to sync the log and its catalog.
    pub is_log_synced: bool,
    /// Stream on which the archives of other members receive requests. `None`: the same as that of
    /// this member's archive, as in Aeron.
    pub other_archives_stream: Option<StreamId>,
    /// Whether new members must be on loopback, because the node has no key and no `encryption`.
    pub is_loopback_only: bool,
    /// Takes the commands of remote operators. The node sets it when it starts.
    pub operator_desk: Option<crate::OperatorDesk>,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            member: MemberConfig::default(),
            channels: ChannelsConfig::default(),
            limits: LimitsConfig::default(),
            timeouts: TimeoutsConfig::default(),
            snapshots: SnapshotConfig::default(),
            time_unit: TimeUnit::Millis,
            app_version: APP_VERSION,
            archive_storage: None,
            is_loopback_only: false,
            operator_desk: None,
            is_log_synced: false,
            other_archives_stream: None,
        }
    }
}

/// The parsed members and channels, and the configuration of the core (crate `consensus`).
#[derive(Clone, Debug)]
pub struct Settings {
    /// Id of the cluster.
    pub cluster_id: i32,
    /// Configuration of the core.
    pub consensus: consensus::Config,
    /// All members, ordered by id.
    pub members: Vec<ClusterMember>,
    /// This member.
    pub own: ClusterMember,
    /// Channel to which clients send.
    pub ingress: ChannelUri,
    /// Channel whose parameters override those of response channels.
    pub egress: Option<ChannelUri>,
    /// See [`ChannelsConfig::egress_term_length`].
    pub egress_term_length: i32,
    /// Channel of the log.
    pub log: ChannelUri,
    /// Channel of messages between members.
    pub peers: ChannelUri,
    /// Channel on which this member's archive receives replicated recordings.
    pub replication: ChannelUri,
    /// Channel on which the leader replays the log to a follower.
    pub catchup: ChannelUri,
    /// Control channel of the leader's archive.
    pub leader_archive: ChannelUri,
    /// Channel on which the archive replays the log and snapshots to this member.
    pub replay: ChannelUri,
    /// Channel between module and services.
    pub control: ChannelUri,
    /// Channel on which the module writes its snapshot.
    pub snapshot: ChannelUri,
    pub(crate) is_loopback_only: bool,
}

impl Config {
    /// The defaults of Aeron: an election begins when the leader has been silent for 10 s.
    #[must_use]
    pub fn aeron_defaults() -> Self {
        Self::default()
    }

    /// Short timeouts, for members at one site: a new leader is usually elected in less than a
    /// second.
    #[must_use]
    pub fn fast() -> Self {
        let timeouts = TimeoutsConfig::from(Timeouts::fast());
        Self { timeouts, ..Self::default() }
    }

    /// Sets the option with this property name, whichever group it is in.
    ///
    /// # Errors
    /// No option has the name, or the text is not a valid value.
    pub fn set(&mut self, property: &str, text: &str) -> Result<(), SettingError> {
        if property == CLOCK {
            self.time_unit = runtime::config::parse::<Clock>(CLOCK, text)?.0;
            return Ok(());
        }
        let mut result = self.member.set(property, text);
        let is_unknown = |result: &Result<(), _>| matches!(result, Err(SettingError::Unknown(_)));
        if is_unknown(&result) {
            result = self.channels.set(property, text);
        }
        if is_unknown(&result) {
            result = self.limits.set(property, text);
        }
        if is_unknown(&result) {
            result = self.timeouts.set(property, text);
        }
        if is_unknown(&result) {
            result = self.snapshots.set(property, text).map(|()| self.snapshots.on_set(property));
        }
        result
    }

    /// Every option with its default.
    #[must_use]
    pub fn options() -> Vec<OptionRow> {
        let mut rows = MemberConfig::options();
        rows.extend(ChannelsConfig::options());
        rows.extend(LimitsConfig::options());
        rows.extend(TimeoutsConfig::options());
        rows.extend(SnapshotConfig::options());
        rows.push(OptionRow {
            field: "time_unit",
            property: CLOCK,
            default: Clock(Self::default().time_unit).show(),
            documentation: "Unit of the time in the log: ms, us, ns, or the class of one of \
                            Aeron's clocks. The same on all members, and for the life of the log.",
        });
        rows
    }

    /// Parses members and channels, and checks the options that have bounds.
    ///
    /// # Errors
    /// See [`ConfigError`].
    pub fn check(&self) -> Result<Settings, ConfigError> {
        let channels = &self.channels;
        let log = channel("aeron.cluster.log.channel", &channels.log_channel)?;
        if !channels::is_log_channel(&log) {
            return Err(ConfigError::LogPosition);
        }
        let (members, own) = self.members()?;
        let egress = channels.egress_channel.as_deref();
        Ok(Settings {
            cluster_id: self.member.cluster_id,
            consensus: self.consensus(&members, &log)?,
            members,
            own,
            is_loopback_only: self.is_loopback_only,
            ingress: channel("aeron.cluster.ingress.channel", &channels.ingress_channel)?,
            egress: egress.map(|it| channel("aeron.cluster.egress.channel", it)).transpose()?,
            egress_term_length: check_term_length(
                "coracle.cluster.egress.term.length",
                channels.egress_term_length,
            )?,
            log,
            peers: channel("aeron.cluster.consensus.channel", &channels.consensus_channel)?,
            replication: channel(
                "aeron.cluster.replication.channel",
                &channels.replication_channel,
            )?,
            catchup: channel("aeron.cluster.follower.catchup.channel", &channels.catchup_channel)?,
            leader_archive: channel(
                "aeron.cluster.leader.archive.control.channel",
                &channels.leader_archive_control_channel,
            )?,
            replay: channel("aeron.cluster.replay.channel", &channels.replay_channel)?,
            control: channel("aeron.cluster.control.channel", &channels.control_channel)?,
            snapshot: channel("aeron.cluster.snapshot.channel", &channels.snapshot_channel)?,
        })
    }

    fn members(&self) -> Result<(Vec<ClusterMember>, ClusterMember), ConfigError> {
        let property = "aeron.cluster.members";
        if self.member.members.is_empty() {
            return Err(ConfigError::Missing(property));
        }
        let all = members::parse(&self.member.members)?;
        let id = self.member.member_id;
        let own = all.iter().find(|member| member.id.0 == id).cloned();
        let own = own.ok_or(ConfigError::Stranger { property: "aeron.cluster.member.id", id })?;
        Ok((all, own))
    }

    fn consensus(
        &self,
        members: &[ClusterMember],
        log: &ChannelUri,
    ) -> Result<consensus::Config, ConfigError> {
        let ids: Vec<MemberId> = members.iter().map(|member| member.id).collect();
        let appointed = MemberId(self.member.appointed_leader_id);
        let appointed_leader = (appointed.0 != -1).then_some(appointed);
        if appointed_leader.is_some_and(|id| !ids.contains(&id)) {
            let property = "aeron.cluster.appointed.leader.id";
            return Err(ConfigError::Stranger { property, id: appointed.0 });
        }
        let services = self.member.service_count;
        let sessions = self.limits.max_sessions;
        let property = "aeron.cluster.log.channel";
        let configured =
            log.term_length().map_err(|cause| ConfigError::Channel { property, cause })?;
        let mut config = consensus::Config::new(MemberId(self.member.member_id), ids);
        config.appointed_leader = appointed_leader;
        config.is_new_cluster = self.member.is_new;
        config.is_log_synced = self.is_log_synced;
        config.service_count =
            in_range("aeron.cluster.service.count", services, 0, SERVICE_COUNT_MAX)?;
        config.sessions_max = in_range("aeron.cluster.max.sessions", sessions, 1, i32::MAX)?;
        config.timeouts = self.timeouts.check()?;
        config.time_unit = self.time_unit;
        config.app_version = self.app_version.0;
        config.rules = crate::member::injected_bugs::core_rules();
        config.ingress_endpoints = members::ingress_endpoints(members);
        config.log_term_length = configured.unwrap_or(config.log_term_length);
        Ok(config)
    }
}

impl TimeoutsConfig {
    fn check(&self) -> Result<Timeouts, ConfigError> {
        let check_ratio = |longer, long_value: Nanos, factor: i64, shorter, short_value: Nanos| {
            let fits = short_value.0 > 0 && long_value.0 / factor >= short_value.0;
            if fits { Ok(()) } else { Err(ConfigError::Timeouts { longer, factor, shorter }) }
        };
        let heartbeat_timeout = "aeron.cluster.leader.heartbeat.timeout";
        let interval = "aeron.cluster.leader.heartbeat.interval";
        let canvass = "aeron.cluster.startup.canvass.timeout";
        let (election_timeout, status_interval) =
            ("aeron.cluster.election.timeout", "aeron.cluster.election.status.interval");
        let interval_value = self.leader_heartbeat_interval;
        check_ratio(heartbeat_timeout, self.leader_heartbeat_timeout, 2, interval, interval_value)?;
        check_ratio(
            canvass,
            self.startup_canvass_timeout,
            2,
            heartbeat_timeout,
            self.leader_heartbeat_timeout,
        )?;
        check_ratio(
            election_timeout,
            self.election_timeout,
            2,
            status_interval,
            self.election_status_interval,
        )?;
        Ok(Timeouts {
            leader_heartbeat_timeout: self.leader_heartbeat_timeout,
            leader_heartbeat_interval: self.leader_heartbeat_interval,
            startup_canvass_timeout: self.startup_canvass_timeout,
            election_timeout: self.election_timeout,
            election_status_interval: self.election_status_interval,
            session_timeout: self.session_timeout,
            termination_timeout: self.termination_timeout,
        })
    }
}

impl From<Timeouts> for TimeoutsConfig {
    fn from(timeouts: Timeouts) -> Self {
        Self {
            leader_heartbeat_timeout: timeouts.leader_heartbeat_timeout,
            leader_heartbeat_interval: timeouts.leader_heartbeat_interval,
            startup_canvass_timeout: timeouts.startup_canvass_timeout,
            election_timeout: timeouts.election_timeout,
            election_status_interval: timeouts.election_status_interval,
            session_timeout: timeouts.session_timeout,
            termination_timeout: timeouts.termination_timeout,
        }
    }
}

/// Checks the length of a term buffer in bytes, and returns it. 0 means that none is configured.
fn check_term_length(property: &'static str, value: i32) -> Result<i32, ConfigError> {
    if value == 0 {
        return Ok(0);
    }
    let uri = channel(property, &format!("aeron:udp?term-length={value}"))?;
    uri.term_length().map_err(|cause| ConfigError::Channel { property, cause })?;
    Ok(value)
}

fn channel(property: &'static str, text: &str) -> Result<ChannelUri, ConfigError> {
    if text.is_empty() {
        return Err(ConfigError::Missing(property));
    }
    ChannelUri::parse(text).map_err(|cause| ConfigError::Channel { property, cause })
}

fn in_range(property: &'static str, value: i32, low: i32, high: i32) -> Result<usize, ConfigError> {
    let error = ConfigError::Range { property, value, low, high };
    if (low..=high).contains(&value) {
        usize::try_from(value).map_err(|_| error)
    } else {
        Err(error)
    }
}

#[cfg(test)]
mod tests;
