//! [`Settings`]: the few values that define a node, from which all its options follow.
//!
//! The same settings give the same [`Config`] on every machine.

use std::net::Ipv6Addr;
use std::path::PathBuf;
use std::str::FromStr;

use cluster::members::{self, ClusterMember, MembersError};
use consensus::MemberId;
use runtime::config::{InvalidValue, SettingError};
use runtime::idle::IdleStrategy;
use wire::position::is_term_length;

use crate::config::Config;
use crate::driver_directory;
use crate::ports::reserved_ports;

/// Default of `base_port` in [`Members::Hosts`]: the first port of member 0.
pub const BASE_PORT: u16 = wire::cluster::BASE_PORT;
/// Distance between the first ports of two successive members.
const PORTS_PER_MEMBER: i32 = 100;
/// Offsets of a member's ports from its first port, as in Aeron's samples.
const ARCHIVE_PORT: i32 = 1;
const INGRESS_PORT: i32 = 2;
const CONSENSUS_PORT: i32 = 3;
const LOG_PORT: i32 = 4;

/// Term length of the log and of IPC streams in the profile `safe`, in bytes.
const LOG_TERM_LENGTH: i32 = 16 << 20;
/// Term length of all other network streams in the profile `safe`, in bytes. It is shorter than
/// [`LOG_TERM_LENGTH`], because each client has a network stream of its own.
const NETWORK_TERM_LENGTH: i32 = 4 << 20;

/// The limit of sessions in the profile `safe`, if shared memory has room for that many. With their
/// queries, they take most of the driver's counters.
const SESSIONS_MAX: i32 = 2_000;

/// The timeouts and lengths of a node. Syncs and checksums do not depend on the profile.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Profile {
    /// Term buffers are short, and a failed leader is replaced in well under a second.
    #[default]
    Safe,
    /// Called `aeron-defaults` in configurations. A failed leader is replaced after ten seconds.
    Reference,
}

/// Which parts of a node share a thread.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Threads {
    /// One thread for all parts. Under load they get further ones, as far as there are cores.
    #[default]
    Auto,
    /// One thread for all parts, also under load.
    Shared,
    /// Separate threads for the driver, for the archive, and for consensus module and services.
    Dedicated,
}

impl Threads {
    /// The word for this value in configurations.
    #[must_use]
    pub const fn word(self) -> &'static str {
        match self {
            Self::Auto => "auto",
            Self::Shared => "shared",
            Self::Dedicated => "dedicated",
        }
    }
}

/// What a thread does while there is no work.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Idle {
    /// Sleeps until a datagram arrives, but at most one millisecond at a time. So messages that
    /// come only through shared memory may be noticed a millisecond late. An idle node uses almost
    /// no CPU time.
    #[default]
    Wait,
    /// Called `eager-wait` in configurations. Works like `Wait`, but sleeps after fewer passes
    /// without work. That gives more throughput on few cores, but delays messages through shared
    /// memory more often.
    Rest,
    /// Spins, then yields, then sleeps for increasing times.
    Backoff,
    /// Yields to other threads.
    Yield,
    /// Never sleeps or yields: uses a whole core.
    Spin,
}

impl Idle {
    /// The word for this value in configurations.
    #[must_use]
    pub const fn word(self) -> &'static str {
        match self {
            Self::Wait => "wait",
            Self::Rest => "eager-wait",
            Self::Backoff => "backoff",
            Self::Yield => "yield",
            Self::Spin => "spin",
        }
    }

    /// The idle strategy of a thread. Only a thread with sockets can sleep until a datagram
    /// arrives.
    #[must_use]
    pub const fn strategy(self, has_sockets: bool) -> IdleStrategy {
        match self {
            Self::Wait if has_sockets => IdleStrategy::WAIT,
            Self::Rest if has_sockets => IdleStrategy::EAGER_WAIT,
            Self::Wait | Self::Rest | Self::Backoff => IdleStrategy::BACKOFF,
            Self::Yield => IdleStrategy::Yield,
            Self::Spin => IdleStrategy::Spin,
        }
    }
}

/// Implements `FromStr` for enums whose values are words in a configuration. Each entry consists of
/// the type, the list of valid words to show in error messages, and the word for each variant.
macro_rules! impl_from_str {
    ($($Type:ident: $expected:literal { $($word:literal => $variant:ident),* $(,)? })*) => {$(
        impl FromStr for $Type {
            type Err = InvalidValue;

            fn from_str(text: &str) -> Result<Self, InvalidValue> {
                match text {
                    $($word => Ok(Self::$variant),)*
                    _ => Err(InvalidValue(format!("{text} is not one of {}", $expected))),
                }
            }
        }
    )*};
}

impl_from_str! {
    Profile: "safe, aeron-defaults" {
        "safe" => Safe, "aeron-defaults" => Reference
    }
    Threads: "auto, shared, dedicated" {
        "auto" => Auto, "shared" => Shared, "dedicated" => Dedicated
    }
    Idle: "wait, eager-wait, backoff, yield, spin" {
        "wait" => Wait, "eager-wait" => Rest, "backoff" => Backoff, "yield" => Yield,
        "spin" => Spin
    }
}

/// The members of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Members {
    /// The endpoints of each member, as `id,ingress,consensus,log,catchup,archive`, joined by `|`.
    Listed(String),
    /// One member on each of these hosts, with ids from 0. The first port of member `n` is
    /// `base_port + 100 * n`. The member's endpoints have these offsets from that port: 1 for the
    /// archive, 2 for ingress, 3 for consensus, 4 for the log. The port for catch-up is chosen at
    /// run time.
    Hosts {
        /// Names or addresses, in the order of the members.
        hosts: Vec<String>,
        /// First port of member 0.
        base_port: u16,
    },
}

/// The few values that define a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// Directory of the node's files, with a subdirectory for each part.
    pub directory: PathBuf,
    /// Directory of the driver, if it is not `aeron` in the node's directory. A directory in shared
    /// memory is faster.
    pub aeron_directory: Option<PathBuf>,
    /// Id of the cluster. Clusters that share a driver need different ids.
    pub cluster_id: i32,
    /// Id of this member.
    pub member_id: i32,
    /// All members.
    pub members: Members,
    /// Failover time and lengths.
    pub profile: Profile,
    /// Which parts share a thread.
    pub threads: Threads,
    /// What a thread does while there is no work.
    pub idle: Idle,
    /// Term length of all streams, in bytes; `None` for the term lengths of the profile. The term
    /// length limits the longest message: see docs/reference/limits.md, "Longest message".
    pub term_length: Option<i32>,
    /// Names of the services that the node runs, in the order of their ids. An empty name stands
    /// for the default name. If the property `aeron.cluster.service.count` exceeds the length of
    /// this list, or the list is empty, the node waits for the missing services to connect from
    /// other processes.
    pub services: Vec<String>,
    /// Options of any part, as property name and value. They override the options that follow from
    /// the other fields.
    pub properties: Vec<(String, String)>,
}

/// Why settings are invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SettingsError {
    /// See [`MembersError`].
    #[error("members: {0}")]
    Members(#[from] MembersError),
    /// The list of members is empty.
    #[error("no members are given")]
    NoMembers,
    /// The node's member id is not in the list of members.
    #[error("member id {0} is not among the members")]
    Stranger(i32),
    /// The ports of a member would exceed the highest port number.
    #[error("base port {base_port} is too high: a port of member {member_id} would exceed 65535")]
    Port {
        /// The base port of the settings.
        base_port: u16,
        /// Id of the member.
        member_id: i32,
    },
    /// An endpoint is not `host:port`.
    #[error("endpoint {0} is not host:port")]
    Endpoint(String),
    /// Terms cannot have this length.
    #[error("term length {0}: expected a power of two from 64k to 1g")]
    TermLength(i32),
    /// An option is unknown, or its value is invalid.
    #[error(transparent)]
    Property(#[from] SettingError),
}

impl Settings {
    /// Settings of a node with one service. All other values are the defaults.
    #[must_use]
    pub fn new(directory: impl Into<PathBuf>, member_id: i32, members: Members) -> Self {
        Self {
            directory: directory.into(),
            aeron_directory: None,
            cluster_id: 0,
            member_id,
            members,
            profile: Profile::Safe,
            threads: Threads::Auto,
            idle: Idle::Wait,
            term_length: None,
            services: vec![String::new()],
            properties: Vec::new(),
        }
    }

    /// All members, by id.
    ///
    /// # Errors
    /// There are no members, or an entry is invalid.
    pub fn members(&self) -> Result<Vec<ClusterMember>, SettingsError> {
        match &self.members {
            Members::Listed(text) if text.trim().is_empty() => Err(SettingsError::NoMembers),
            Members::Listed(text) => Ok(members::parse(text)?),
            Members::Hosts { hosts, base_port } => {
                let hosts = checked_hosts(hosts)?;
                (0..).zip(hosts).map(|(id, host)| member(id, host, *base_port)).collect()
            }
        }
    }

    /// The options of all parts that follow from these settings.
    ///
    /// # Errors
    /// See [`SettingsError`].
    pub fn config(&self) -> Result<Config, SettingsError> {
        let members = self.members()?;
        let this_member = members.iter().find(|member| member.id.0 == self.member_id);
        let this_member = this_member.ok_or(SettingsError::Stranger(self.member_id))?;
        let mut config = Config { threads: self.threads, idle: self.idle, ..Config::default() };
        self.set_profile(&mut config);
        self.set_terms(&mut config)?;
        self.set_directories(&mut config);
        self.set_services(&mut config);
        set_channels(&mut config, this_member)?;
        config.driver.sockets.reserved_ports = reserved_ports(this_member);
        config.cluster.member.member_id = self.member_id;
        config.cluster.member.members = members::to_text(&members);
        config.set_response_stream(config.archive_client.response_stream_id);
        config.copy_shared_options();
        for (property, text) in &self.properties {
            config.set(property, text)?;
        }
        let encryption = &mut config.driver.encryption;
        if !encryption.secret.is_set() && encryption.key_file.is_none() {
            encryption.secret.clone_from(&config.cluster_access.secret);
        }
        config.check_access()?;
        config.check_retention()?;
        Ok(config)
    }

    fn set_profile(&self, config: &mut Config) {
        if self.profile == Profile::Reference {
            return; // The timeouts and limits of `Config` are those of Aeron.
        }
        config.cluster = cluster::config::Config::fast();
        config.cluster.channels.has_elastic_clients = true;
        config.cluster.limits.max_sessions = SESSIONS_MAX;
    }

    fn set_terms(&self, config: &mut Config) -> Result<(), SettingsError> {
        let (log, network) = match (self.term_length, self.profile) {
            (Some(length), _) if !is_term_length(length) => {
                return Err(SettingsError::TermLength(length));
            }
            (Some(length), _) => (length, length),
            (None, Profile::Safe) => (LOG_TERM_LENGTH, NETWORK_TERM_LENGTH),
            (None, Profile::Reference) => return Ok(()),
        };
        config.driver.terms.term_length = network;
        config.driver.terms.ipc_term_length = log;
        config.cluster.channels.log_channel = format!("aeron:udp?term-length={log}");
        // A segment holds two terms, but is at most 1 GiB long, the limit for segments. The log
        // is purged in whole segments, so short ones keep the disk use close to what is needed.
        config.archive.storage.segment_file_length = log.saturating_mul(2).min(1 << 30);
        Ok(())
    }

    fn set_directories(&self, config: &mut Config) {
        let aeron = self.aeron_directory.clone();
        config.driver.directory.path =
            aeron.unwrap_or_else(|| driver_directory::on_disk(&self.directory));
        config.driver.directory.delete_on_shutdown =
            self.aeron_directory.as_deref().is_some_and(driver_directory::is_in_memory);
        config.archive.storage.directory = self.directory.join("archive");
        config.cluster.member.directory = self.directory.join("cluster");
    }

    fn set_services(&self, config: &mut Config) {
        let member = &mut config.cluster.member;
        member.cluster_id = self.cluster_id;
        member.service_count = i32::try_from(self.services.len().max(1)).unwrap_or(i32::MAX);
        let service = |(service_id, name): (i32, &String)| cluster_service::Config {
            cluster_id: self.cluster_id,
            service_id,
            name: name.clone(),
            directory: member.directory.clone(),
            ..cluster_service::Config::default()
        };
        config.services = (0..).zip(&self.services).map(service).collect();
    }
}

fn set_channels(config: &mut Config, this_member: &ClusterMember) -> Result<(), SettingsError> {
    let any_port = format!("aeron:udp?endpoint={}:0", host_of(&this_member.archive)?);
    config.archive.control.channel = format!("aeron:udp?endpoint={}", this_member.archive);
    config.archive.control.replication_channel.clone_from(&any_port);
    config.cluster.channels.ingress_channel = "aeron:udp".to_string();
    config.cluster.channels.replication_channel = any_port;
    Ok(())
}

fn host_of(endpoint: &str) -> Result<&str, SettingsError> {
    let parts = endpoint.rsplit_once(':').filter(|(host, _)| !host.is_empty());
    parts.map(|(host, _)| host).ok_or_else(|| SettingsError::Endpoint(endpoint.to_string()))
}

/// Reads hosts as clients do: without the spaces around them, and without a comma at the end.
fn checked_hosts(hosts: &[String]) -> Result<Vec<&str>, SettingsError> {
    let mut trimmed: Vec<&str> = hosts.iter().map(|host| host.trim()).collect();
    while trimmed.pop_if(|host| host.is_empty()).is_some() {}
    let is_valid = |host: &str| {
        let is_allowed = |it: char| it.is_ascii_alphanumeric() || "-._".contains(it);
        let address = host.strip_prefix('[').and_then(|it| it.strip_suffix(']')).unwrap_or(host);
        // An IPv6 address may end with the name of an interface, as in fe80::1%eth0.
        let is_ipv6 = address.split('%').next().is_some_and(|it| it.parse::<Ipv6Addr>().is_ok());
        is_ipv6 || !host.is_empty() && host.chars().all(is_allowed)
    };
    match trimmed.iter().enumerate().find(|(_, host)| !is_valid(host)) {
        None if trimmed.is_empty() => Err(SettingsError::NoMembers),
        None => Ok(trimmed),
        Some((id, host)) => Err(SettingsError::Property(SettingError::Invalid {
            property: "hosts",
            text: hosts.join(","),
            cause: format!(
                "member {id} has the host {host:?}: expected one name or address without a port. \
                 The ports follow from base_port, or from members"
            ),
        })),
    }
}

fn member(id: i32, host: &str, base_port: u16) -> Result<ClusterMember, SettingsError> {
    let host = if host.contains(':') && !host.starts_with('[') {
        format!("[{host}]")
    } else {
        host.to_string()
    };
    let endpoint = |offset: i32| {
        let port = id.checked_mul(PORTS_PER_MEMBER).map(|first| first + offset);
        let port = port.and_then(|port| port.checked_add(i32::from(base_port)));
        let port = port.and_then(|port| u16::try_from(port).ok());
        let port = port.ok_or(SettingsError::Port { base_port, member_id: id })?;
        Ok::<_, SettingsError>(format!("{host}:{port}"))
    };
    Ok(ClusterMember {
        id: MemberId(id),
        ingress: endpoint(INGRESS_PORT)?,
        consensus: endpoint(CONSENSUS_PORT)?,
        log: endpoint(LOG_PORT)?,
        catchup: format!("{host}:0"),
        archive: endpoint(ARCHIVE_PORT)?,
        archive_response: None,
        egress_response: None,
    })
}

#[cfg(test)]
mod tests;
