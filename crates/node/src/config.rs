//! [`Config`]: all options of all parts of a node.

use std::collections::BTreeMap;
use std::io;

use archive_client::secret::{Access, ReadFile, Secret};
use cluster::authentication::AccessConfig;
use cluster::config::{CLOCK, Clock};
use cluster::disk_space::StorageLimit;
use cluster::members::ClusterMember;
use runtime::config::{OptionRow, Setting as _, SettingError};
use runtime::event_log::EventOptions;
use runtime::identity::Role;
use runtime::{Now, Ports};
use security::IssuedKey;
use wire::bytes::SemanticVersion;
use wire::position::StreamId;

use crate::settings::{Idle, Threads};

/// All options of all parts of a node. [`Settings::config`](crate::Settings::config) computes them.
#[derive(Clone, Debug, Default)]
pub struct Config {
    /// The media driver.
    pub driver: driver::Config,
    /// The client with which all other parts connect to the driver.
    pub client: client::Config,
    /// The archive.
    pub archive: archive::Config,
    /// The client with which the consensus module connects to the archive.
    pub archive_client: archive_client::Config,
    /// The consensus module.
    pub cluster: cluster::config::Config,
    /// Which clients may use the cluster, unless the program brings its own authenticator.
    pub cluster_access: AccessConfig,
    /// The containers of the services that the node runs, in the order of the service ids. Further
    /// services up to `cluster.member.service_count` run in processes of their own.
    pub services: Vec<cluster_service::Config>,
    /// Which parts share a thread.
    pub threads: Threads,
    /// How many cores the node may use: see [`Config::choose_cores`]. 0 counts as one.
    pub cores: usize,
    /// What a thread does while there is no work.
    pub idle: Idle,
    /// The event log of the process. The program starts it before it launches the node.
    pub events: EventOptions,
}

/// Properties that cannot be set here: they follow from the settings of the node, or differ between
/// its services.
const DERIVED_PROPERTIES: [&str; 3] =
    ["aeron.cluster.service.id", "aeron.cluster.member.id", "aeron.cluster.id"];
/// Properties of the archive that are not set in the consensus module's archive client, because
/// that client uses the local channel of the archive.
const ARCHIVE_ONLY_PROPERTIES: [&str; 3] = [
    "aeron.archive.control.channel",
    "aeron.archive.control.stream.id",
    "aeron.archive.control.response.channel",
];

/// The value of this property is an offset: each part that is a client of the archive adds it to a
/// base to get its response stream id.
const RESPONSE_STREAM_PROPERTY: &str = "aeron.archive.control.response.stream.id";

impl Config {
    /// Sets the option with this property name in every part that has it.
    ///
    /// The ids of member, cluster and services cannot be set here: they follow from
    /// [`Settings`](crate::Settings).
    ///
    /// # Errors
    /// No part has an option with this name, or the value is invalid. If only some parts refuse the
    /// value, the other parts still use it.
    pub fn set(&mut self, property: &str, text: &str) -> Result<(), SettingError> {
        if DERIVED_PROPERTIES.contains(&property) {
            return Err(SettingError::Unknown(property.to_string()));
        }
        let mut results = vec![
            self.driver.set(property, text),
            self.client.set(property, text),
            self.archive.set(property, text),
            self.cluster.set(property, text),
            self.cluster_access.set(property, text),
            self.events.set(property, text),
        ];
        if !ARCHIVE_ONLY_PROPERTIES.contains(&property) && property != RESPONSE_STREAM_PROPERTY {
            results.push(self.archive_client.set(property, text));
        }
        results.extend(self.services.iter_mut().map(|service| service.set(property, text)));
        if self.services.is_empty() {
            results.push(self.set_external_service_option(property, text));
        }
        let is_unknown = |result: &Result<(), _>| matches!(result, Err(SettingError::Unknown(_)));
        if results.iter().all(is_unknown) {
            return Err(SettingError::Unknown(property.to_string()));
        }
        let invalid = results.into_iter().find(|result| result.is_err() && !is_unknown(result));
        self.copy_shared_options();
        invalid.unwrap_or(Ok(()))
    }

    /// Checks an option of services that run in processes of their own, so that the node and these
    /// services can share one configuration file. The node itself needs only the version of the
    /// application, and the stream of the archive's responses.
    fn set_external_service_option(
        &mut self,
        property: &str,
        text: &str,
    ) -> Result<(), SettingError> {
        let mut service = cluster_service::Config {
            app_version: self.cluster.app_version.0,
            cores: self.cores,
            ..cluster_service::Config::default()
        };
        service.set(property, text)?;
        (self.cluster.app_version, self.cores) =
            (SemanticVersion(service.app_version), service.cores);
        if property == RESPONSE_STREAM_PROPERTY {
            self.set_response_stream(service.archive_response_stream_id);
        }
        Ok(())
    }

    /// Sets the stream on which the archive responds to the consensus module. `option` is the value
    /// of [`RESPONSE_STREAM_PROPERTY`]. As in Aeron, each cluster on a driver has 100 such streams.
    pub(crate) fn set_response_stream(&mut self, option: i32) {
        let first = self.cluster.member.cluster_id.saturating_mul(100).saturating_add(100);
        self.archive_client.response_stream_id = first.saturating_add(option);
    }

    /// Returns the current values of all options of driver, archive and consensus module, by
    /// property name.
    #[must_use]
    pub fn derived_values(&self) -> BTreeMap<&'static str, String> {
        let (driver, archive, cluster) = (&self.driver, &self.archive, &self.cluster);
        let mut feed = self.services.first().cloned().unwrap_or_default().values();
        feed.retain(|(name, _)| name.starts_with("coracle.feed.") || *name == "coracle.cores");
        let groups = [
            driver.values(),
            archive.events.values(),
            archive.limits.values(),
            archive.storage.values(),
            archive.control.values(),
            archive.access.values(),
            cluster.member.values(),
            cluster.channels.values(),
            cluster.limits.values(),
            cluster.timeouts.values(),
            cluster.snapshots.values(),
            self.cluster_access.values(),
            feed,
            vec![(CLOCK, Clock(cluster.time_unit).show())],
        ];
        groups.into_iter().flatten().collect()
    }

    /// All options that can be set, with their defaults, ordered by property name.
    #[must_use]
    pub fn options() -> Vec<OptionRow> {
        let parts = [
            driver::Config::options(),
            client::Config::options(),
            archive::Config::options(),
            archive_client::Config::options(),
            cluster::config::Config::options(),
            AccessConfig::options(),
            cluster_service::Config::options(),
            EventOptions::options(),
        ];
        let rows =
            parts.into_iter().flatten().filter(|row| !DERIVED_PROPERTIES.contains(&row.property));
        let mut by_name = BTreeMap::new();
        for row in rows {
            by_name.entry(row.property).or_insert(row);
        }
        by_name.into_values().collect()
    }

    /// Unless the option `coracle.cores` is set, shares the `available` cores among the members
    /// that have the same host as this one.
    pub fn choose_cores(&mut self, available: usize) {
        let member = &self.cluster.member;
        let members = cluster::members::parse(&member.members).unwrap_or_default();
        let host = |it: &ClusterMember| it.consensus.rsplit_once(':').map(|it| it.0.to_string());
        let own = members.iter().find(|it| it.id.0 == member.member_id).and_then(host);
        if self.cores == 0 {
            self.cores = available / members.iter().filter(|it| host(it) == own).count().max(1);
        }
        self.services.iter_mut().for_each(|it| it.cores = self.cores);
    }

    /// The cores over which the node may spread.
    pub(crate) fn cores_for_threads(&self) -> usize {
        if self.threads == Threads::Shared { 1 } else { self.cores }
    }

    /// Estimates how many bytes of shared memory a node with these options may need.
    ///
    /// The estimate includes the cluster's log, replays of this log, and other streams. It assumes
    /// that all term buffers of these streams are in use.
    #[must_use]
    pub fn shared_memory(&self) -> u64 {
        let buffers = &self.driver.buffers;
        // The metadata of counters takes four times as much memory as their values. Together they
        // take five times as much.
        let buffers = [
            buffers.to_driver_length,
            buffers.to_clients_length,
            buffers.counters_values_length.saturating_mul(5),
            buffers.error_log_length,
            buffers.loss_report_length,
        ];
        let terms = &self.driver.terms;
        let log = wire::uri::ChannelUri::parse(&self.cluster.channels.log_channel);
        let log = log.ok().and_then(|uri| uri.term_length().ok().flatten());
        let term = log.unwrap_or(terms.term_length).max(terms.term_length);
        let bytes = |length: i32| u64::try_from(length).unwrap_or(0);
        // Allows for three streams of this term length, each with three term buffers.
        buffers.into_iter().map(bytes).sum::<u64>() + 9 * bytes(term)
    }

    /// Reads the secret files that the options name. Call this before [`launch`](crate::launch()).
    ///
    /// # Errors
    /// See [`Secret::read`].
    pub fn read_secrets(&mut self, read: ReadFile<'_>) -> io::Result<()> {
        let is_shared = self.archive.access.secret == self.cluster_access.secret;
        let encryption = &mut self.driver.encryption;
        let encrypts_with_it = self.archive.access.secret == encryption.secret;
        self.archive.access.secret.read(read)?;
        if encrypts_with_it {
            encryption.secret.clone_from(&self.archive.access.secret);
        }
        if is_shared {
            // The file may be a pipe, which can be read only once.
            self.cluster_access.secret.clone_from(&self.archive.access.secret);
        }
        let encrypts_with_it = self.cluster_access.secret == encryption.secret;
        self.cluster_access.secret.read(read)?;
        if encrypts_with_it {
            encryption.secret.clone_from(&self.cluster_access.secret);
        }
        encryption.second_secret.read(read)?;
        self.archive.access.secret.accept_too(&encryption.second_secret);
        self.cluster_access.secret.accept_too(&encryption.second_secret);
        // Copies only the secret. `copy_shared_options` would overwrite other options that the
        // program may have changed.
        self.copy_secret();
        Ok(())
    }

    /// Copies the secret of the archive to the parts that are its clients.
    fn copy_secret(&mut self) {
        let secret = &self.archive.access.secret;
        self.archive_client.secret.clone_from(secret);
        for service in &mut self.services {
            service.archive_secret.clone_from(secret);
        }
    }

    /// Checks that there is a secret if the access options require one.
    ///
    /// - The archive needs a secret if its access is restricted in any way. The parts of the node
    ///   are clients of the archive too, and have to record and truncate the log.
    /// - The cluster needs a secret only if it requires the secret from every client.
    pub(crate) fn check_access(&self) -> Result<(), SettingError> {
        let check = |property, access: Option<Access>, secret: &Secret, file: &str| match access {
            Some(access) if !secret.is_set() => {
                let cause = format!("{file} must be set too");
                Err(SettingError::Invalid { property, text: access.show(), cause })
            }
            _ => Ok(()),
        };
        let (archive, cluster) = (&self.archive.access, &self.cluster_access);
        let restricted = archive.access.filter(|access| *access != Access::All);
        let file = "coracle.archive.secret.file";
        check("coracle.archive.access", restricted, &archive.secret, file)?;
        let restricted = cluster.access.filter(|access| *access == Access::Secret);
        let file = "coracle.cluster.secret.file";
        check("coracle.cluster.access", restricted, &cluster.secret, file)
    }

    /// Whether the archive syncs its recordings and its catalog.
    pub(crate) fn is_synced(&self) -> bool {
        let storage = &self.archive.storage;
        storage.file_sync_level.kind().is_some() && storage.catalog_file_sync_level.kind().is_some()
    }

    /// If old snapshots are to be removed, checks that the archive syncs its files to disk. Without
    /// syncs, a power cut could lose the newest snapshots. The older snapshots and the log may
    /// already be deleted by then.
    pub(crate) fn check_retention(&self) -> Result<(), SettingError> {
        let keep = self.cluster.snapshots.keep;
        if keep == 0 || self.is_synced() {
            return Ok(());
        }
        let cause = "without syncs, a power cut after a purge could lose the whole state: set \
                     aeron.archive.file.sync.level and aeron.archive.catalog.file.sync.level to 1";
        let property = cluster::retention::config::KEEP;
        Err(SettingError::Invalid { property, text: keep.to_string(), cause: cause.to_string() })
    }

    /// Copies options that several parts need from one part to the others.
    pub(crate) fn copy_shared_options(&mut self) {
        self.client.directory.clone_from(&self.driver.directory.path);
        // The term length limits the length of messages. Messages to clients may have the length
        // that the driver's default term length allows, even if the term buffers of the log are
        // shorter.
        let egress = &mut self.cluster.channels.egress_term_length;
        *egress = (*egress).max(self.driver.terms.term_length);
        let control = &self.archive.control;
        self.archive_client.control_channel.clone_from(&control.local_channel);
        self.archive_client.control_stream_id = control.local_stream_id;
        self.cluster.other_archives_stream = Some(StreamId(control.stream_id));
        self.cluster.is_log_synced = self.is_synced();
        let storage = &self.archive.storage;
        self.cluster.archive_storage = Some(StorageLimit {
            path: storage.directory.clone(),
            threshold: u64::try_from(storage.low_storage_space_threshold).unwrap_or(0),
        });
        let member = &self.cluster.member;
        let services = member.services_directory.as_ref().unwrap_or(&member.directory);
        for service in &mut self.services {
            service.directory.clone_from(services);
        }
        if let Some(service) = self.services.first() {
            self.cluster.app_version = SemanticVersion(service.app_version);
            self.cores = service.cores;
            self.set_response_stream(service.archive_response_stream_id);
        }
        self.copy_secret();
    }
}

/// Reads the node's key, and checks that it is that of this member. A backup or a standby, for
/// which `is_member` is false, may have the key of a backup or of any member.
pub fn check_key(
    config: &Config,
    is_member: bool,
    ports: &Ports,
    now: Now,
) -> Result<Option<IssuedKey>, driver::LaunchError> {
    let Some(key) = driver::launch::check_keys(&config.driver.encryption, ports, now)? else {
        return Ok(None);
    };
    let (identity, id) = (&key.identity, config.cluster.member.member_id);
    let expected = match identity.role() {
        _ if is_member && identity.member_id() != Some(id) => format!("that of member-{id}"),
        Role::Member | Role::Backup => return Ok(Some(key)),
        _ => "the role backup".to_string(),
    };
    let error = io::Error::other(format!("it has the key of {identity}, expected {expected}"));
    Err(driver::LaunchError::Io {
        path: config.driver.encryption.key_file.clone().unwrap_or_default(),
        error,
    })
}
