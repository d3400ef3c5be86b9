//! Decides whether a node, a backup or a standby allows clear text, if its options do not say so
//! (docs/operating/security.md, "Defaults").

use std::io;
use std::path::Path;

use archive_client::secret::Access;
use cluster::cluster_backup;
use runtime::Ports;
use runtime::encryption::{Encryption, Exposed, check_loopback};
use runtime::files::{Files, SyncKind, create_durable_directory};
use wire::cluster::mark::MARK_FILE_NAME;

use crate::config::Config;

/// An empty file in the cluster directory: its node has required encryption with a secret.
const REQUIRED_FILE_NAME: &str = "encryption-required";

impl Config {
    /// Chooses the mode of encryption if none is given. `backup` has the further options of a
    /// backup or a standby. Each launch calls this; an earlier call only refuses earlier. Blocks
    /// while it resolves names, and writes nothing.
    ///
    /// # Errors
    /// Clear text would be allowed, and an address is not on loopback.
    pub fn choose_encryption(
        &mut self,
        backup: Option<&cluster_backup::Config>,
        ports: &Ports,
    ) -> Result<(), Exposed> {
        let encryption = &mut self.driver.encryption;
        if encryption.mode.is_some() || encryption.key_file.is_some() {
            return Ok(());
        }
        if backup.is_some() && !encryption.secret.is_set() {
            encryption.secret.clone_from(&self.archive.access.secret);
        }
        let has_secret = encryption.secret.is_set();
        let directory = backup.map_or(&self.cluster.member.directory, |it| &it.directory);
        if has_secret && !self.admits_strangers() && !has_accepted_clear(&*ports.files, directory) {
            self.driver.encryption.mode = Some(Encryption::Require);
            return Ok(());
        }
        check_loopback(self.addresses(backup), &*ports.network)
            .map_err(|error| Exposed { has_secret, ..error })?;
        self.cluster.is_loopback_only = true;
        Ok(())
    }

    /// Whether options admit peers without the secret, which cannot encrypt.
    fn admits_strangers(&self) -> bool {
        let given = [self.archive.access.access, self.cluster_access.access];
        let has_exempt_hosts = self.driver.encryption.exempt_hosts != Default::default();
        given.into_iter().flatten().any(|access| access != Access::Secret)
            || !self.cluster_access.exempt_members.0.is_empty() && !has_exempt_hosts
    }

    /// The options that say where the parts listen, and to which hosts they send.
    fn addresses(&self, backup: Option<&cluster_backup::Config>) -> Vec<(&'static str, String)> {
        // The consensus module refuses an invalid list.
        let members = cluster::members::parse(&self.cluster.member.members).unwrap_or_default();
        let endpoints = members.iter().flat_map(|member| member.endpoints());
        let mut all: Vec<_> = endpoints.map(|it| ("aeron.cluster.members", it.into())).collect();
        let mut options = [self.cluster.channels.values(), self.driver.resolver.values()].concat();
        options.extend(backup.into_iter().flat_map(cluster_backup::Config::values));
        let endings = [".channel", ".endpoint", ".endpoints", ".interface"];
        options.retain(|(property, _)| endings.iter().any(|it| property.ends_with(it)));
        all.extend(options.into_iter().chain(self.archive.network_channels()));
        all
    }

    /// Prepares the launch of driver and archive beside this cluster directory. Call
    /// [`Config::choose_encryption`] and [`check_key`](crate::config::check_key) first.
    pub(crate) fn remember_encryption_in(
        &mut self,
        directory: &Path,
        files: &dyn Files,
    ) -> Result<(), driver::LaunchError> {
        // The archive need not check the node's own driver.
        self.archive.access.encryption = Some(Encryption::Off);
        let encryption = &mut self.driver.encryption;
        driver::config::remember_revocations_in(encryption, directory);
        if encryption.mode != Some(Encryption::Require) || encryption.key_file.is_some() {
            return Ok(());
        }
        let path = directory.join(REQUIRED_FILE_NAME);
        let create = || -> io::Result<()> {
            if files.entry(&path)?.is_none() {
                create_durable_directory(files, directory)?;
                files.create(&path)?.sync(SyncKind::All)?;
                files.sync_directory(directory)?;
            }
            Ok(())
        };
        create().map_err(|error| driver::LaunchError::Io { path, error })
    }
}

/// Whether a node, a backup or a standby has ever started in this cluster directory. A restore
/// leaves out the mark file, so its target counts as new.
#[must_use]
pub fn has_run_in(files: &dyn Files, directory: &Path) -> bool {
    let names = [MARK_FILE_NAME, cluster::mark_file::LINK_FILE_NAME];
    names.iter().any(|name| matches!(files.entry(&directory.join(name)), Ok(Some(_))))
}

/// Such a node may have clients that cannot encrypt.
fn has_accepted_clear(files: &dyn Files, directory: &Path) -> bool {
    has_run_in(files, directory)
        && matches!(files.entry(&directory.join(REQUIRED_FILE_NAME)), Ok(None))
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use super::*;
    use crate::{Members, Settings};

    const SECRET: &str = "coracle.cluster.secret.file=/secret";

    /// The mode of member 0, whose cluster directory has these files, or the refused address.
    fn choose(hosts: &str, properties: &[&str], files: &[&str]) -> Result<Encryption, String> {
        let mut world = sim::World::new(1);
        let host = world.add_host("host", &[IpAddr::from([10, 0, 0, 1])]);
        let process = world.spawn_observer(host);
        let ports = world.ports(process);
        let directory = Path::new("/node/cluster");
        ports.files.create_directory(directory).unwrap();
        files.iter().for_each(|name| drop(ports.files.create(&directory.join(name)).unwrap()));
        let hosts = hosts.split(',').map(String::from).collect();
        let mut settings = Settings::new("/node", 0, Members::Hosts { hosts, base_port: 9_000 });
        let pairs = properties.iter().filter_map(|it| it.split_once('='));
        settings.properties = pairs.map(|(name, text)| (name.into(), text.into())).collect();
        let mut config = settings.config().unwrap();
        config.choose_encryption(None, &ports).map_err(|error| error.address)?;
        Ok(config.driver.encryption.mode())
    }

    #[test]
    fn without_a_key_each_address_must_be_on_loopback() {
        assert_eq!(choose("127.0.0.9,localhost,::1", &[], &[]), Ok(Encryption::Off));
        for hosts in ["10.0.0.1", "0.0.0.0", "::", "fe80::1%eth0", "unknown", "127.0.0.1,10.0.0.2"]
        {
            assert!(choose(hosts, &[], &[]).is_err(), "{hosts}");
            assert_eq!(choose(hosts, &["coracle.encryption.mode=off"], &[]), Ok(Encryption::Off));
            assert_eq!(choose(hosts, &["coracle.key.file=key"], &[]), Ok(Encryption::Require));
        }
        for (option, address) in [
            ("aeron.cluster.ingress.channel=aeron:udp?endpoint=", "224.0.1.1:9002"),
            ("aeron.cluster.log.channel=aeron:udp?control=", "10.0.0.1:7"),
            ("aeron.archive.control.channel=aeron:udp?endpoint=", "[::]:9001"),
            ("aeron.driver.resolver.interface=", "0.0.0.0:8050"),
        ] {
            assert_eq!(
                choose("127.0.0.1", &[&format!("{option}{address}")], &[]),
                Err(address.into())
            );
        }
    }

    #[test]
    fn a_secret_requires_encryption_unless_the_node_may_have_peers_in_clear_text() {
        for files in [&[][..], &["recording.log"], &[MARK_FILE_NAME, REQUIRED_FILE_NAME]] {
            assert_eq!(choose("10.0.0.1", &[SECRET], files), Ok(Encryption::Require));
        }
        for (properties, files) in [
            (&[SECRET][..], &[MARK_FILE_NAME][..]),
            (&[SECRET, "coracle.cluster.access=read-only"], &[]),
            (&[SECRET, "coracle.cluster.secret.exempt.members=1"], &[]),
        ] {
            assert_eq!(choose("127.0.0.1", properties, files), Ok(Encryption::Accept));
            assert!(choose("10.0.0.1", properties, files).is_err());
        }
    }
}
