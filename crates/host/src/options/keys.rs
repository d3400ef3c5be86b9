//! The table of a node's keys. The configuration file, the flags of `coracle node`, the properties
//! that they stand for, `--print-configuration` and docs/reference/configuration.md follow from it.

mod value;

use std::ffi::OsStr;
use std::path::PathBuf;

use cluster::config::CLOCK;
use cluster::retention::config::{self as retention, Interval, SnapshotBy};
use consensus::TimeUnit;
use driver::config::Encryption;
use node::{Idle, Profile, Threads};
use runtime::multicast::Group;

use value::Value;

use crate::monitor::ListenAddress;

/// A row is `name: type = "default", "VALUE OF THE FLAG"`, then `sets` or `implies`: see [`Key`].
macro_rules! keys {
    ($($(#[doc = $doc:literal])+ $name:ident: $type:ty $(= $default:literal)?, $value:literal
       $(, sets $sets:expr)? $(, implies $implies:expr)?;)+
    ) => {
        /// Options of a node. Each field is a key of the same name in the configuration file, in
        /// TOML.
        #[derive(Clone, Debug, Default, PartialEq, serde::Deserialize)]
        #[serde(deny_unknown_fields, default)]
        #[non_exhaustive]
        pub struct NodeOptions {
            $($(#[doc = $doc])+
            #[serde(deserialize_with = "Value::from_toml")]
            pub $name: Option<$type>,)+
            /// Options of driver, archive, consensus module and service, by property name.
            #[serde(deserialize_with = "value::deserialize_properties")]
            pub properties: Vec<(String, String)>,
        }

        impl NodeOptions {
            pub(super) fn take_given(&mut self, other: Self) {
                $(self.$name = other.$name.or_else(|| self.$name.take());)+
                self.properties.extend(other.properties);
            }
        }

        /// If two keys determine a property, the later one overrides the earlier one.
        pub(crate) static KEYS: &[Key] = &[$(Key {
            name: stringify!($name),
            meaning: concat!($($doc),+).trim_ascii(),
            default: concat!($($default)?),
            value_name: $value,
            is_list: <$type>::IS_LIST,
            set: |keys, text| Value::from_flag(text).map(|value| keys.$name = Some(value)),
            get: |keys| keys.$name.as_ref().map(Value::to_text),
            sets: ($($sets,)? NONE,).0,
            implies: ($($implies,)? NONE,).0,
        }),+];
    };
}

keys! {
    /// Directory of the node's files. Required. A relative path begins at the working directory.
    directory: PathBuf, "DIRECTORY",
        implies &["aeron.dir", "aeron.archive.dir", "aeron.cluster.dir"];
    /// Directory of the node's media driver.
    aeron_directory: PathBuf = "in shared memory, if that has room", "DIRECTORY",
        implies &["aeron.dir"];
    /// Id of the cluster, the same on all members. Needed if a host runs members of several
    /// clusters.
    cluster_id: i32 = "0", "ID", implies &["aeron.cluster.id"];
    /// Id of this member. Required.
    member_id: i32, "ID", implies &["aeron.cluster.member.id"];
    /// Names or addresses of the hosts of members 0, 1, ... This or `members` is required.
    hosts: Vec<String>, "HOSTS", implies MEMBER_LIST_PROPERTIES;
    /// Instead of `hosts`: for each member `id,ingress,consensus,log,catchup,archive`, joined by
    /// `|`. All values except the id are endpoints, `host:port`.
    members: String, "MEMBERS", implies MEMBER_LIST_PROPERTIES;
    /// With `hosts`: first port of member 0. The ports of each further member begin 100 higher
    /// (docs/operating/hosts.md).
    base_port: u16 = "9000", "PORT";
    /// Failover time and lengths: `safe` or `aeron-defaults` (docs/operating/node.md).
    profile: Profile = "safe", "PROFILE";
    /// `auto`: one thread for all parts, and more under load. `shared`: always one. `dedicated`:
    /// driver and archive always have their own (docs/operating/tuning.md).
    threads: Threads = "auto", "THREADS";
    /// How many cores the node may use for its threads and for writing tables on disk.
    cores: u32 = "those of its machine or container", "COUNT", sets &["coracle.cores"];
    /// What a thread does without work: `wait`, `eager-wait`, `backoff`, `yield` or `spin`.
    idle: Idle = "wait", "IDLE", implies &[
        "aeron.cluster.idle.strategy", "aeron.archive.idle.strategy", "aeron.shared.idle.strategy",
    ];
    /// Term length of all streams, a power of two from 64k to 1g. Limits the longest message
    /// (docs/reference/limits.md). Segment files get two terms.
    term_length: i32 = "that of the profile", "SIZE", implies &[
        "aeron.term.buffer.length", "aeron.ipc.term.buffer.length", "aeron.cluster.log.channel",
        "aeron.archive.segment.file.length",
    ];
    /// Unit of the time that services and timers use: `ms`, `us` or `ns`. The same on all members.
    /// A member ends if the log has another unit.
    time_unit: TimeUnit = "ms", "UNIT", sets &[CLOCK];
    /// Instead of `services`: the name of the only service.
    service: String, "";
    /// Names of the services, in the order of their ids. `coracle node` has `echo`, `order-book`
    /// and `exchange`; in other programs, the names are only what tools print. With `none`,
    /// services run in processes of their own (docs/operating/processes.md).
    services: Vec<String> = "echo", "SERVICE";
    /// This member's file of `coracle keys init`, for encryption with roles
    /// (docs/operating/keys.md).
    key_file: PathBuf, "FILE", sets &["coracle.key.file"];
    /// File with a secret that all members and clients need, for encryption without roles
    /// (docs/operating/secret.md).
    secret_file: PathBuf, "FILE", sets &[
        "coracle.archive.secret.file", "coracle.cluster.secret.file",
        "coracle.encryption.secret.file",
    ];
    /// File with a secret that is accepted too, while the cluster changes its secret.
    second_secret_file: PathBuf, "FILE", sets &["coracle.second.secret.file"];
    /// `off`, `accept` (clear text too) or `require`. Without it and without a key, a node stays on
    /// loopback (docs/operating/security.md).
    encryption: Encryption = "require with key_file, and in a new cluster with secret_file", "MODE",
        sets &["coracle.encryption.mode"];
    /// Take a snapshot when the last one is this old, such as 10m (docs/operating/snapshots.md).
    snapshot_interval: Interval = "never; 1h if typed", "DURATION", sets &[retention::INTERVAL];
    /// Take a snapshot when the log has grown by this many bytes, such as 1g.
    snapshot_log_length: u64 = "never; 1g if typed", "SIZE", sets &[retention::LOG_LENGTH];
    /// Which members take these snapshots: `all`, or only one `follower` while the others serve.
    /// A typed service has `follower` by default.
    snapshot_by: SnapshotBy = "all", "all|follower", sets &[retention::BY];
    /// Keep this many snapshots. Remove older ones, and the log before the oldest kept one.
    keep_snapshots: u32 = "3 in a new typed cluster that syncs; otherwise no purges", "COUNT",
        sets &[retention::KEEP];
    /// Keep the way back open after an upgrade: no leader activates a newer format by itself
    /// (docs/operating/upgrade.md).
    hold_format: bool = "false", "true|false", sets &["coracle.cluster.hold.format"];
    /// Keep this many bytes of the events of a service (docs/services/feed.md).
    feed_size: u64 = "4g", "SIZE", sets &["coracle.feed.size"];
    /// Keep events for this long.
    feed_age: Interval = "7d", "DURATION", sets &["coracle.feed.age"];
    /// Send the events of public topics to this group, in clear text (docs/services/multicast.md).
    multicast: Group, "ADDRESS:PORT", sets &["coracle.feed.multicast"];
    /// Serve HTTP at HOST:PORT, or at this port on loopback (docs/operating/gateway.md).
    gateway: ListenAddress, "ADDRESS", implies &["coracle.gateway.listen"];
}

/// The properties that follow from the endpoints of the members.
pub(super) const MEMBER_LIST_PROPERTIES: &[&str] = &[
    "aeron.cluster.members",
    "aeron.archive.control.channel",
    "aeron.archive.replication.channel",
    "aeron.cluster.replication.channel",
    "coracle.reserved.ports",
];
const NONE: &[&str] = &[];

/// A row of the table.
#[derive(Debug)]
#[allow(missing_docs)]
pub(crate) struct Key {
    pub name: &'static str,
    pub meaning: &'static str,
    /// For the reader; empty if there is none.
    pub default: &'static str,
    /// Empty if the key has no flag of its own.
    pub value_name: &'static str,
    /// Whether the flag takes values separated by commas, and may be repeated.
    pub is_list: bool,
    /// Sets the key to the value of its flag.
    pub set: fn(&mut NodeOptions, &OsStr) -> Result<(), String>,
    pub(super) get: fn(&NodeOptions) -> Option<String>,
    /// The properties that get the value of the key.
    pub(super) sets: &'static [&'static str],
    /// The properties that [`node::Settings`] derives from the key.
    pub(super) implies: &'static [&'static str],
}

impl Key {
    /// The name in flags and in `--print-configuration`, where `service` also stands for several.
    #[must_use]
    pub(crate) fn flag_name(&self) -> &'static str {
        if self.name == "services" { "service" } else { self.name }
    }

    pub(crate) fn determines(&self, property: &str) -> bool {
        self.sets.contains(&property) || self.implies.contains(&property)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_property_of_a_key_exists() {
        let rows = crate::NodeConfiguration::options();
        for property in KEYS.iter().flat_map(|key| [key.sets, key.implies].concat()) {
            assert!(rows.iter().any(|row| row.property == property), "{property}");
        }
    }
}
