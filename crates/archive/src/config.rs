//! Options of an archive, with Aeron's property names.
//!
//! [`launch`](crate::launch) reads them once. They do not change while the archive runs.

use std::path::PathBuf;

use archive_client::secret::{Access, Secret};
use runtime::config::{OptionRow, Setting, SettingError};
use runtime::encryption::Encryption;
use wire::time::Nanos;

use crate::control::authentication::{AllowAll, Authenticator, SharedSecret};
use crate::frames::checksum::Checksum;

/// How durable a write is before it is acknowledged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum SyncLevel {
    /// The bytes are written, but not synced: they survive a crash of the process, not of the host.
    None,
    /// The bytes are synced.
    #[default]
    Data,
    /// The bytes and all metadata of the file are synced.
    All,
}

impl SyncLevel {
    /// The kind of sync for this level; `None` if files are not synced.
    #[must_use]
    pub const fn kind(self) -> Option<runtime::files::SyncKind> {
        match self {
            Self::None => None,
            Self::Data => Some(runtime::files::SyncKind::Data),
            Self::All => Some(runtime::files::SyncKind::All),
        }
    }
}

impl Setting for SyncLevel {
    fn parse(text: &str) -> Result<Self, String> {
        match text {
            "0" => Ok(Self::None),
            "1" => Ok(Self::Data),
            "2" => Ok(Self::All),
            _ => Err("expected 0, 1 or 2".to_string()),
        }
    }

    fn show(&self) -> String {
        (*self as u8).to_string()
    }
}

impl Setting for Checksum {
    fn parse(text: &str) -> Result<Self, String> {
        Self::from_name(text).ok_or_else(|| "expected CRC-32 or CRC-32C".to_string())
    }

    fn show(&self) -> String {
        self.name().to_string()
    }
}

runtime::config! {
    /// Where and how recordings are stored.
    pub struct StorageConfig {
        /// Directory of catalog and segment files.
        directory: PathBuf = PathBuf::from("aeron-archive"), "aeron.archive.dir";
        /// Directory of the mark file; if empty, the archive's directory.
        mark_file_directory: Option<PathBuf> = None, "aeron.archive.mark.file.dir";
        /// Whether the archive deletes all recordings when it starts, for tests.
        delete_on_start: bool = false, "aeron.archive.dir.delete.on.start";
        /// Length in bytes of segment files: a power of two from 64k to 1g. A recording whose terms
        /// are longer uses its term length.
        segment_file_length: i32 = 128 << 20, "aeron.archive.segment.file.length";
        /// Longest read or write in bytes: a power of two from 64k to 1g.
        file_io_max_length: i32 = 1 << 20, "aeron.archive.file.io.max.length";
        /// How recorded bytes are synced before their position is published: 0 no sync, 1 data,
        /// 2 data and file metadata.
        file_sync_level: SyncLevel = SyncLevel::Data, "aeron.archive.file.sync.level";
        /// How the catalog is synced, 0 to 2; at least the sync level of recordings.
        catalog_file_sync_level: SyncLevel = SyncLevel::Data,
            "aeron.archive.catalog.file.sync.level";
        /// Initial length of the catalog file in bytes; it grows as needed.
        catalog_capacity: i64 = 1 << 20, "aeron.archive.catalog.capacity";
        /// How many bytes at the end of each recording stay in the page cache: older pages are
        /// written out and dropped. With 0 only the kernel manages the page cache.
        cached_length: i64 = 2 << 30, "coracle.archive.cached.length";
        /// Whether the archive writes zeros ahead, so that the kernel caches recordings in large
        /// folios, which saves CPU time. By default this is enabled for ext4 since Linux 6.16, and
        /// for XFS since Linux 6.6. The option has no effect if recordings are synced.
        large_folios: Option<bool> = None, "coracle.archive.large.folios";
        /// Requests to record are refused if free space is at or below this number of bytes.
        low_storage_space_threshold: i64 = 128 << 20, "aeron.archive.low.storage.space.threshold";
        /// Checksum written into each recorded frame: CRC-32 or CRC-32C; if empty, no checksum.
        record_checksum: Option<Checksum> = Some(Checksum::Crc32c),
            "aeron.archive.record.checksum";
        /// Checksum verified for each replayed frame that has one: CRC-32 or CRC-32C; if empty,
        /// none is verified.
        replay_checksum: Option<Checksum> = Some(Checksum::Crc32c),
            "aeron.archive.replay.checksum";
        /// Whether the catalog has a write-ahead log and segments have checksums of frame headers,
        /// to detect and repair corruption; needs a catalog sync level of 1 or 2, and is on by
        /// default with such a level.
        wal: Option<bool> = None, "coracle.archive.wal";
        /// Length in bytes of the error log in the mark file.
        error_buffer_length: i32 = 1 << 20, "aeron.archive.error.buffer.length";
    }
}

impl StorageConfig {
    /// Whether the catalog has a write-ahead log, and segments have checksums of frame headers.
    #[must_use]
    pub fn has_wal(&self) -> bool {
        self.wal.unwrap_or(self.catalog_file_sync_level != SyncLevel::None)
    }

    /// Switches off syncs, checksums and the write-ahead log, as in an archive of Aeron without
    /// options. A power cut then loses acknowledged data, and damage is replayed.
    pub const fn switch_off_protection(&mut self) {
        (self.file_sync_level, self.catalog_file_sync_level) = (SyncLevel::None, SyncLevel::None);
        (self.record_checksum, self.replay_checksum, self.wal) = (None, None, Some(false));
    }
}

runtime::config! {
    /// On which streams an archive receives requests and sends responses.
    pub struct ControlConfig {
        /// Id of the archive; -1 uses the client id that the archive has at its driver.
        archive_id: i64 = -1, "aeron.archive.id";
        /// Channel of control requests over the network; required unless they are disabled.
        channel: String = String::new(), "aeron.archive.control.channel";
        /// Whether control requests are accepted from the network.
        channel_enabled: bool = true, "aeron.archive.control.channel.enabled";
        /// Stream of control requests over the network.
        stream_id: i32 = 10, "aeron.archive.control.stream.id";
        /// Channel of control requests from the same host.
        local_channel: String = String::from("aeron:ipc?term-length=64k"),
            "aeron.archive.local.control.channel";
        /// Stream of control requests from the same host.
        local_stream_id: i32 = 10, "aeron.archive.local.control.stream.id";
        /// Term length in bytes of response streams, unless the client's channel names one.
        term_buffer_length: i32 = 64 << 10, "aeron.archive.control.term.buffer.length";
        /// Whether the terms of response streams are sparse files, unless the client's channel sets
        /// this.
        term_buffer_sparse: bool = true, "aeron.archive.control.term.buffer.sparse";
        /// MTU in bytes of response streams, unless the client's channel names one.
        mtu_length: i32 = 1408, "aeron.archive.control.mtu.length";
        /// Channel on which a replication receives the recording, unless the request names one.
        replication_channel: String = String::new(), "aeron.archive.replication.channel";
        /// Channel on which the remote source archive of a replication responds, unless the request
        /// names one; if empty, a free port on the control channel's host.
        response_channel: String = String::new(), "aeron.archive.control.response.channel";
    }
}

runtime::config! {
    /// Whether and where recording events are published.
    pub struct EventsConfig {
        /// Whether recording events are published.
        enabled: bool = false, "aeron.archive.recording.events.enabled";
        /// Channel of recording events.
        channel: String = String::from("aeron:udp?control-mode=dynamic|control=localhost:8030"),
            "aeron.archive.recording.events.channel";
        /// Stream of recording events.
        stream_id: i32 = 30, "aeron.archive.recording.events.stream.id";
    }
}

runtime::config! {
    /// Limits and timeouts.
    pub struct LimitsConfig {
        /// Requests to record are refused while this many recordings are active or awaited.
        max_concurrent_recordings: i32 = 20, "aeron.archive.max.concurrent.recordings";
        /// Maximum number of active replays.
        max_concurrent_replays: i32 = 20, "aeron.archive.max.concurrent.replays";
        /// Timeout for a session or replay to connect, for a response to be sent, and for the use
        /// of a replay token.
        connect_timeout: Nanos = Nanos::from_secs(5), "aeron.archive.connect.timeout";
        /// Interval between the pings that the archive sends to each client.
        session_liveness_check_interval: Nanos = Nanos::from_secs(1),
            "aeron.archive.session.liveness.check.interval";
        /// Linger timeout of replay publications, unless the client's channel names one.
        replay_linger_timeout: Nanos = Nanos::from_secs(5), "aeron.archive.replay.linger.timeout";
        /// Duty cycles that take longer than this are counted.
        cycle_threshold: Nanos = Nanos::from_millis(100), "aeron.archive.conductor.cycle.threshold";
        /// Timeout of each request to the source archive of a replication.
        replication_timeout: Nanos = Nanos::from_secs(10), "aeron.archive.message.timeout";
    }
}

runtime::config! {
    /// Which clients may use an archive. If a program gives the archive an authenticator of its
    /// own, that one decides instead. The archive then uses the secret only as a client of other
    /// archives.
    pub struct AccessConfig {
        /// File with the secret that clients send as credentials. Members, services and archives
        /// also send it to the archives that they use.
        secret: Secret = Secret::default(), "coracle.archive.secret.file";
        /// What clients without the secret may do: all, read-only (replay and list), or secret
        /// (nothing). The default is `secret` if a secret file is set, and `all` otherwise.
        access: Option<Access> = None, "coracle.archive.access";
        /// `off` or `accept` allow clear text beyond loopback. With `require`, and by default
        /// beyond loopback, the archive starts only on a driver that requires encryption.
        encryption: Option<Encryption> = None, "coracle.encryption.mode";
    }
}

impl AccessConfig {
    /// What clients without the secret may do.
    #[must_use]
    pub fn access(&self) -> Access {
        let default = if self.secret.is_set() { Access::Secret } else { Access::All };
        self.access.unwrap_or(default)
    }

    /// The built-in authenticator that these options describe. The secret must have been read.
    #[must_use]
    pub fn authenticator(&self) -> Box<dyn Authenticator> {
        match self.access() {
            Access::All => Box::new(AllowAll),
            access => Box::new(SharedSecret::new(self.secret.clone(), access)),
        }
    }
}

/// All options of an archive.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Config {
    /// Where and how recordings are stored.
    pub storage: StorageConfig,
    /// On which streams the archive receives requests and sends responses.
    pub control: ControlConfig,
    /// Whether and where recording events are published.
    pub events: EventsConfig,
    /// Limits and timeouts.
    pub limits: LimitsConfig,
    /// Which clients may use the archive.
    pub access: AccessConfig,
}

/// Options that are out of range or contradict each other.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// A required option is not set. This can be the control channel or the file with the secret.
    #[error("{property} must be set")]
    Missing {
        /// The option.
        property: &'static str,
    },
    /// A length is not a power of two within its bounds.
    #[error("{property}={value}: expected a power of two from {low} to {high}")]
    Length {
        /// The option.
        property: &'static str,
        /// Its value.
        value: i32,
        /// The smallest allowed.
        low: i32,
        /// The largest allowed.
        high: i32,
    },
    /// The catalog's sync level is below that of the recordings.
    #[error(
        "aeron.archive.catalog.file.sync.level must not be below aeron.archive.file.sync.level, \
         and both are 1 by default: set both"
    )]
    CatalogSyncLevel,
    /// The write-ahead log needs syncs: a change is written to the catalog only once the log is
    /// durable.
    #[error(
        "coracle.archive.wal needs aeron.archive.catalog.file.sync.level of 1 or 2: without syncs, \
         changes would reach the catalog only at an orderly shutdown"
    )]
    GuardsUnsynced,
    /// The error log is too short or too long.
    #[error("aeron.archive.error.buffer.length={0}: expected 1m to 64m")]
    ErrorBuffer(i32),
    /// The catalog capacity is less than the length of the catalog's header, or more than an `i32`
    /// can hold.
    #[error("aeron.archive.catalog.capacity={0}: expected 32 to 2147483647")]
    CatalogCapacity(i64),
    /// The cached length is negative.
    #[error("coracle.archive.cached.length={0}: expected 0 or more")]
    CachedLength(i64),
    /// A control channel has the wrong transport: requests over the network need UDP, and requests
    /// from the same host need IPC.
    #[error("{property}={channel}: expected a channel that begins with {prefix}")]
    Medium {
        /// The option.
        property: &'static str,
        /// Its value.
        channel: String,
        /// The required beginning of the channel.
        prefix: &'static str,
    },
}

impl Config {
    /// Sets the option with this property name, in any group.
    ///
    /// # Errors
    /// There is no option with this name, or the text is not a valid value.
    pub fn set(&mut self, property: &str, text: &str) -> Result<(), SettingError> {
        let mut result = self.storage.set(property, text);
        let is_unknown = |result: &Result<(), _>| matches!(result, Err(SettingError::Unknown(_)));
        if is_unknown(&result) {
            result = self.control.set(property, text);
        }
        if is_unknown(&result) {
            result = self.events.set(property, text);
        }
        if is_unknown(&result) {
            result = self.limits.set(property, text);
        }
        if is_unknown(&result) {
            result = self.access.set(property, text);
        }
        result
    }

    /// All options with their defaults.
    #[must_use]
    pub fn options() -> Vec<OptionRow> {
        let mut rows = StorageConfig::options();
        rows.extend(ControlConfig::options());
        rows.extend(EventsConfig::options());
        rows.extend(LimitsConfig::options());
        rows.extend(AccessConfig::options());
        rows
    }

    /// The channels on which other hosts may reach the archive, by property name.
    #[must_use]
    pub fn network_channels(&self) -> Vec<(&'static str, String)> {
        let mut all = [self.control.values(), self.events.values()].concat();
        all.retain(|(property, value)| match *property {
            "aeron.archive.control.channel" => self.control.channel_enabled,
            "aeron.archive.recording.events.channel" => self.events.enabled,
            _ => value.starts_with("aeron:"),
        });
        all
    }

    /// Checks that the options are in range and do not contradict each other.
    ///
    /// # Errors
    /// The first problem found.
    pub fn check(&self) -> Result<(), ConfigError> {
        let storage = &self.storage;
        let check_length = |property, value: i32, low, high| {
            if low <= value && value <= high && value.count_ones() == 1 {
                return Ok(());
            }
            Err(ConfigError::Length { property, value, low, high })
        };
        let segment = storage.segment_file_length;
        check_length("aeron.archive.segment.file.length", segment, 64 << 10, 1 << 30)?;
        let io = storage.file_io_max_length;
        check_length("aeron.archive.file.io.max.length", io, 64 << 10, 1 << 30)?;
        if storage.catalog_file_sync_level < storage.file_sync_level {
            return Err(ConfigError::CatalogSyncLevel);
        }
        if storage.has_wal() && storage.catalog_file_sync_level == SyncLevel::None {
            return Err(ConfigError::GuardsUnsynced);
        }
        if !(1 << 20..=64 << 20).contains(&storage.error_buffer_length) {
            return Err(ConfigError::ErrorBuffer(storage.error_buffer_length));
        }
        if !(32..=i64::from(i32::MAX)).contains(&storage.catalog_capacity) {
            return Err(ConfigError::CatalogCapacity(storage.catalog_capacity));
        }
        if storage.cached_length < 0 {
            return Err(ConfigError::CachedLength(storage.cached_length));
        }
        if self.access.access() == Access::Secret && self.access.secret.bytes().is_empty() {
            return Err(ConfigError::Missing { property: "coracle.archive.secret.file" });
        }
        self.check_channels()
    }

    fn check_channels(&self) -> Result<(), ConfigError> {
        let check_prefix = |property, channel: &String, prefix: &'static str| {
            if channel.starts_with(prefix) {
                return Ok(());
            }
            Err(ConfigError::Medium { property, channel: channel.clone(), prefix })
        };
        let control = &self.control;
        if control.channel_enabled {
            if control.channel.is_empty() {
                return Err(ConfigError::Missing { property: "aeron.archive.control.channel" });
            }
            check_prefix("aeron.archive.control.channel", &control.channel, "aeron:udp")?;
        }
        check_prefix("aeron.archive.local.control.channel", &control.local_channel, "aeron:ipc")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_channel() -> Config {
        let mut config = Config::default();
        config.set("aeron.archive.control.channel", "aeron:udp?endpoint=localhost:8010").unwrap();
        config
    }

    #[test]
    fn options_of_all_groups_are_set_by_their_aeron_names() {
        let mut config = with_channel();
        config.set("aeron.archive.segment.file.length", "64k").unwrap();
        config.set("aeron.archive.recording.events.enabled", "true").unwrap();
        config.set("aeron.archive.connect.timeout", "2s").unwrap();
        config.set("aeron.archive.record.checksum", "CRC-32C").unwrap();
        assert_eq!(config.storage.segment_file_length, 65_536);
        assert!(config.events.enabled);
        assert_eq!(config.limits.connect_timeout, Nanos::from_secs(2));
        assert_eq!(config.storage.record_checksum, Some(Checksum::Crc32c));
        assert_eq!(config.check(), Ok(()));
        assert!(config.set("aeron.archive.nothing", "1").is_err());
    }

    #[test]
    fn an_archive_syncs_and_has_checksums_unless_the_user_says_otherwise() {
        let mut config = with_channel();
        let StorageConfig { file_sync_level, record_checksum, replay_checksum, .. } =
            config.storage;
        assert!(file_sync_level == SyncLevel::Data && config.storage.has_wal());
        assert_eq!([record_checksum, replay_checksum], [Some(Checksum::Crc32c); 2]);
        config.set("aeron.archive.file.sync.level", "0").unwrap();
        config.set("aeron.archive.catalog.file.sync.level", "0").unwrap();
        assert_eq!((config.check(), config.storage.has_wal()), (Ok(()), false));
    }

    #[test]
    fn clients_need_the_secret_by_default_if_a_secret_file_is_set() {
        let mut config = with_channel();
        assert_eq!(config.access.access(), Access::All);
        config.set("coracle.archive.secret.file", "/etc/secret").unwrap();
        assert_eq!(config.access.access(), Access::Secret);
        let missing = ConfigError::Missing { property: "coracle.archive.secret.file" };
        assert_eq!(config.check(), Err(missing), "the file was not read");
        config.access.secret.read(&|_, _| Ok(b"open sesame".to_vec())).unwrap();
        assert_eq!(config.check(), Ok(()));
        config.set("coracle.archive.access", "read-only").unwrap();
        assert_eq!(config.access.access(), Access::ReadOnly);
    }

    #[test]
    fn invalid_options_are_reported_by_name() {
        let missing = ConfigError::Missing { property: "aeron.archive.control.channel" };
        assert_eq!(Config::default().check(), Err(missing));
        let mut config = with_channel();
        config.storage.file_sync_level = SyncLevel::All;
        assert_eq!(config.check(), Err(ConfigError::CatalogSyncLevel));
        let mut config = with_channel();
        config.storage.switch_off_protection();
        config.set("coracle.archive.wal", "true").unwrap();
        assert_eq!(config.check(), Err(ConfigError::GuardsUnsynced));
        config.set("aeron.archive.catalog.file.sync.level", "1").unwrap();
        assert_eq!(config.check(), Ok(()));
        let mut config = with_channel();
        config.storage.segment_file_length = 100_000;
        assert!(matches!(config.check(), Err(ConfigError::Length { value: 100_000, .. })));
    }
}
