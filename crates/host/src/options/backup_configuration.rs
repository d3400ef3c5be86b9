//! [`BackupConfiguration`]: reads the options of a cluster backup from flags, property files and
//! the environment.

use std::path::PathBuf;

use cluster::cluster_backup;
use node::Config;
use runtime::Nanos;
use runtime::config::{OptionRow, Setting as _, SettingError};
use wire::uri::{ChannelUri, key};

use crate::options::node_configuration::merged::MergedOptions;
use crate::options::node_options::{MEMBER_ID, MEMBERS, NodeOptions};
use crate::options::properties::{GivenOptions, OptionsError, Sources, aeron, options_of_all};

const ENDPOINTS: &str = "aeron.cluster.consensus.endpoints";
const CONSENSUS_CHANNEL: &str = "aeron.cluster.consensus.channel";
const CATCHUP_ENDPOINT: &str = "aeron.cluster.backup.catchup.endpoint";
const INTERVAL: &str = "aeron.cluster.backup.interval";

/// How often a backup looks for a new snapshot by default.
const INTERVAL_DEFAULT: Nanos = Nanos::from_secs(60);

/// The options of a backup that have command-line flags. They override the environment and property
/// files. `members` and `interval` also override properties on the command line.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct BackupFlags {
    /// Consensus endpoints of the cluster's members: `host:port,...`.
    pub members: Option<String>,
    /// Directory of the copies.
    pub directory: Option<PathBuf>,
    /// Address at which the members reach the backup.
    pub host: Option<String>,
    /// The backup uses ports in the range from `base_port + 1` to `base_port + 4`. Requires `host`.
    pub base_port: Option<u16>,
    /// How often to look for a new snapshot.
    pub interval: Option<Nanos>,
    /// Directory of the backup's driver.
    pub aeron_directory: Option<PathBuf>,
    /// File with the secret of the cluster.
    pub secret_file: Option<PathBuf>,
    /// File with the key of the backup.
    pub key_file: Option<PathBuf>,
    /// Whether clear text is allowed.
    pub encryption: Option<driver::config::Encryption>,
}

/// All options of a backup, from all sources: the arguments of [`node::backup::launch`].
#[derive(Debug)]
pub struct BackupConfiguration {
    /// The options of the backup's driver, archive and event log.
    pub config: Config,
    /// The options of the agent that makes the copies.
    pub backup: cluster_backup::Config,
    merged: MergedOptions,
}

impl BackupConfiguration {
    /// Reads the options of a backup.
    ///
    /// # Errors
    /// See [`OptionsError`].
    pub fn read(flags: &BackupFlags, sources: &Sources) -> Result<Self, OptionsError> {
        let mut given = GivenOptions::read(sources, &aeron::BACKUP, Self::options())?;
        if let Some(members) = &flags.members {
            given.add(ENDPOINTS, members, "--members");
        }
        if let Some(interval) = flags.interval {
            given.add(INTERVAL, &interval.show(), "--interval");
        }
        if given.last(ENDPOINTS).is_none() {
            return Err(missing("--members", ENDPOINTS));
        }
        let mut merged =
            MergedOptions::new(given, None, node_options_of(flags), |key| match key {
                "hosts" | "member_id" => "--host".to_string(),
                _ => format!("--{}", key.replace('_', "-")),
            })?;
        if flags.host.is_none() && flags.base_port.is_some() {
            return Err(OptionsError::Invalid("--base-port needs --host".to_string()));
        } else if flags.host.is_none() {
            add_own_endpoints(&mut merged.given)?;
        } else if flags.directory.is_none() {
            return Err(OptionsError::Invalid("--host needs --directory".to_string()));
        }
        let mut scratch = cluster_backup::Config::default();
        merged.apply(|name, text| scratch.set(name, text))?;
        // Drops the options that only members have. Some, such as the appointed leader, could be
        // invalid for a member list that contains only the backup.
        merged.options.properties.retain(|(name, _)| merged.given.has(name));
        let config = merged.config()?;
        let backup = agent_options(&config, &merged.given)?;
        Ok(Self { config, backup, merged })
    }

    /// All properties of a backup with their defaults, ordered by name.
    #[must_use]
    pub fn options() -> Vec<OptionRow> {
        let mut own = cluster_backup::Config::options();
        for row in own.iter_mut().filter(|row| row.property == INTERVAL) {
            row.default = INTERVAL_DEFAULT.show();
        }
        // A backup may take its endpoints from an entry in the member list.
        let mut entry = cluster::config::MemberConfig::options();
        entry.retain(|row| [MEMBERS, MEMBER_ID].contains(&row.property));
        let mut parts = Config::options();
        parts.retain(|row| !row.property.contains(".cluster."));
        let mut rows = options_of_all([own, entry, parts]);
        rows.sort_by_key(|row| row.property);
        rows
    }

    /// The given properties, with the warnings for the user.
    pub const fn given(&mut self) -> &mut GivenOptions {
        &mut self.merged.given
    }

    /// Returns one line for each option, with its value and its origin.
    #[must_use]
    pub fn text(&self) -> String {
        let mut derived = self.merged.derived_values(&self.config);
        let origin =
            derived.get(MEMBERS).map_or_else(|| format!("from {MEMBERS}"), |it| it.1.clone());
        derived.insert(CONSENSUS_CHANNEL, (self.backup.consensus_channel.clone(), origin.clone()));
        derived.insert(CATCHUP_ENDPOINT, (self.backup.catchup_endpoint.clone(), origin));
        self.merged.given.configuration_with(&derived)
    }
}

fn missing(flag: &str, property: &str) -> OptionsError {
    OptionsError::Invalid(format!("{flag} must be given, or the property {property}"))
}

/// A backup has the same directories and endpoints as a node that is the only member of a cluster.
fn node_options_of(flags: &BackupFlags) -> NodeOptions {
    NodeOptions {
        directory: flags.directory.clone(),
        aeron_directory: flags.aeron_directory.clone(),
        member_id: flags.host.as_ref().map(|_| 0),
        hosts: flags.host.clone().map(|host| vec![host]),
        base_port: flags.base_port,
        secret_file: flags.secret_file.clone(),
        key_file: flags.key_file.clone(),
        encryption: flags.encryption,
        ..NodeOptions::default()
    }
}

/// Adds a member list that contains only the backup, built from its catch-up endpoint and consensus
/// channel. If no catch-up endpoint is given, adds nothing: as in Aeron, the backup then takes its
/// endpoints from an entry in `aeron.cluster.members`.
fn add_own_endpoints(given: &mut GivenOptions) -> Result<(), OptionsError> {
    let Some(catchup) = given.last(CATCHUP_ENDPOINT) else {
        return given.last(MEMBERS).map(drop).ok_or_else(|| missing("--host", CATCHUP_ENDPOINT));
    };
    let invalid = |cause| catchup.error(&format!("{CATCHUP_ENDPOINT}={}: {cause}", catchup.value));
    let (host, _) = catchup.value.rsplit_once(':').ok_or_else(|| invalid("expected host:port"))?;
    let channel = given.last(CONSENSUS_CHANNEL).and_then(|it| ChannelUri::parse(&it.value).ok());
    let consensus = channel.as_ref().and_then(|channel| channel.value(key::ENDPOINT));
    let consensus = consensus
        .ok_or_else(|| invalid("aeron.cluster.consensus.channel must have an endpoint too"))?;
    let entry = format!("0,{host}:0,{consensus},{},{host}:0,{host}:0", catchup.value);
    let origin = format!("from {CATCHUP_ENDPOINT}");
    given.add(MEMBERS, &entry, &origin);
    given.add(MEMBER_ID, &0, &origin);
    Ok(())
}

/// The options of the agent that makes the copies. Given properties override the values that are
/// derived from `config`.
fn agent_options(
    config: &Config,
    given: &GivenOptions,
) -> Result<cluster_backup::Config, OptionsError> {
    let derived = node::backup::agent_options(config);
    let mut backup = derived.map_err(|error| OptionsError::Invalid(error.to_string()))?;
    backup.interval = INTERVAL_DEFAULT;
    let own_channel = ChannelUri::parse(&backup.consensus_channel).ok();
    for option in &given.options {
        match backup.set(&option.name, &option.value) {
            Ok(()) | Err(SettingError::Unknown(_)) => {}
            Err(error) => return Err(option.error(&error)),
        }
    }
    // In a property file that is shared with the members, the consensus channel has no endpoint.
    // Adds the backup's endpoint in that case.
    if let Ok(channel) = ChannelUri::parse(&backup.consensus_channel)
        && !channel.has(key::ENDPOINT)
        && let Some(endpoint) = own_channel.as_ref().and_then(|own| own.value(key::ENDPOINT))
    {
        backup.consensus_channel = channel.with(key::ENDPOINT, endpoint).to_string();
    }
    Ok(backup)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    fn flags() -> BackupFlags {
        BackupFlags {
            members: Some("a:9003".to_string()),
            directory: Some("/backup".into()),
            host: Some("c".to_string()),
            ..BackupFlags::default()
        }
    }

    fn read(flags: &BackupFlags, properties: &[&str]) -> Result<BackupConfiguration, String> {
        let properties = properties.iter().map(ToString::to_string).collect();
        let sources = Sources { properties, is_strict: true, ..Sources::default() };
        BackupConfiguration::read(flags, &sources).map_err(|error| error.to_string())
    }

    #[test]
    fn a_backup_has_the_files_and_endpoints_of_a_node() {
        let channel = "aeron.cluster.consensus.channel=aeron:udp?term-length=64k";
        let BackupConfiguration { config, backup, .. } = read(&flags(), &[channel]).unwrap();
        assert_eq!(config.archive.control.channel, "aeron:udp?endpoint=c:9001");
        assert_eq!(backup.directory, Path::new("/backup/cluster"));
        assert_eq!(
            (backup.interval, backup.catchup_endpoint.as_str()),
            (INTERVAL_DEFAULT, "c:9004")
        );
        let channel = ChannelUri::parse(&backup.consensus_channel).unwrap();
        assert_eq!(channel.value(key::ENDPOINT), Some("c:9003"));
        assert_eq!(channel.value("term-length"), Some("64k"));
    }

    #[test]
    fn the_properties_of_aerons_backup_replace_all_flags() {
        let properties = [
            "aeron.cluster.members=0,a:1,a:2,a:3,a:4,a:5",
            "aeron.cluster.appointed.leader.id=1",
            "aeron.cluster.consensus.endpoints=a:2",
            "aeron.cluster.consensus.channel=aeron:udp?endpoint=c:7001",
            "aeron.cluster.backup.catchup.endpoint=c:7002",
            "aeron.cluster.backup.response.timeout=2s",
            "aeron.cluster.dir=/copy",
        ];
        let BackupConfiguration { config, backup, .. } =
            read(&BackupFlags::default(), &properties).unwrap();
        assert_eq!(
            (backup.consensus_endpoints.as_str(), &*backup.catchup_endpoint),
            ("a:2", "c:7002")
        );
        assert_eq!(
            (backup.response_timeout, backup.directory),
            (Nanos::from_secs(2), "/copy".into())
        );
        assert_eq!(config.driver.sockets.reserved_ports.show(), "0.0.0.0:7001 0.0.0.0:7002");
        let storage = &config.archive.storage;
        assert!(storage.file_sync_level.kind().is_some() && storage.has_wal());
        assert!(storage.record_checksum.is_some() && storage.replay_checksum.is_some());
    }

    #[test]
    fn a_missing_option_is_named_as_flag_and_as_property() {
        let error = |flags| read(&flags, &[]).unwrap_err();
        let no_members = error(BackupFlags { members: None, ..flags() });
        assert_eq!(no_members, format!("--members must be given, or the property {ENDPOINTS}"));
        let no_host = error(BackupFlags { host: None, ..flags() });
        assert_eq!(no_host, format!("--host must be given, or the property {CATCHUP_ENDPOINT}"));
        assert_eq!(error(BackupFlags { directory: None, ..flags() }), "--host needs --directory");
    }
}
