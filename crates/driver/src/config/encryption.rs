//! The options for encryption (docs/operating/security.md).

use std::net::IpAddr;
use std::path::PathBuf;

use runtime::config::Setting;
pub use runtime::encryption::Encryption;
use runtime::identity::Audience;
use runtime::secret::Secret;

use super::Rule;

runtime::config! {
    /// Keys, and who may do without them.
    #[non_exhaustive]
    pub struct EncryptionConfig {
        /// File of `coracle keys` with the driver's key. Changes take effect within two seconds.
        key_file: Option<PathBuf> = None, "coracle.key.file";
        /// File in which the driver remembers revoked keys. That of a node is `revoked-keys.txt` in
        /// its cluster directory.
        revocations_file: Option<PathBuf> = None, "coracle.revocations.file";
        /// File with a secret for encryption without roles. With a key, it counts only in the mode
        /// `accept`.
        secret: Secret = Secret::default(), "coracle.encryption.secret.file";
        /// File with a secret that is accepted too, while a cluster changes its secret.
        second_secret: Secret = Secret::default(), "coracle.second.secret.file";
        /// `off`, `accept` or `require`. The default is `require` with a key, and in a new cluster
        /// with a secret. Otherwise nodes and archives stay on loopback unless this is given.
        mode: Option<Encryption> = None, "coracle.encryption.mode";
        /// IP addresses that may use clear text in the mode `require`, joined by commas.
        exempt_hosts: HostList = HostList::default(), "coracle.encryption.exempt.hosts";
        /// The keys, besides the driver's own, that may be at the other end of a channel without
        /// the parameter `peer`: `any`, or a list such as `member,client:alice`.
        peers: Audience = Audience::default(), "coracle.encryption.peers";
    }
}

impl EncryptionConfig {
    /// The mode in force.
    #[must_use]
    pub fn mode(&self) -> Encryption {
        match self.mode {
            Some(mode) => mode,
            None if self.key_file.is_some() => Encryption::Require,
            None if self.secret.is_set() => Encryption::Accept,
            None => Encryption::Off,
        }
    }

    pub(super) fn rules(&self) -> [Rule; 2] {
        let has_keys = self.key_file.is_some() || self.secret.is_set();
        [
            (
                has_keys || self.mode() == Encryption::Off,
                "coracle.encryption.mode",
                "coracle.key.file",
                "encryption needs a key file or a secret file",
            ),
            (
                self.secret.is_set() || !self.second_secret.is_set(),
                "coracle.second.secret.file",
                "coracle.encryption.secret.file",
                "a second secret needs a first one",
            ),
        ]
    }
}

/// For a driver that runs beside a durable directory.
pub fn remember_revocations_in(config: &mut EncryptionConfig, directory: &std::path::Path) {
    config.revocations_file.get_or_insert_with(|| directory.join("revoked-keys.txt"));
}

/// The value of an option that lists IP addresses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HostList(pub(crate) Vec<IpAddr>);

impl Setting for HostList {
    fn parse(text: &str) -> Result<Self, String> {
        let words = text.split([',', ' ']).filter(|word| !word.is_empty());
        let hosts: Result<_, _> = words.map(|word| word.trim_matches(['[', ']']).parse()).collect();
        hosts.map(Self).map_err(|_| "expected IP addresses without ports, joined by commas".into())
    }

    fn show(&self) -> String {
        self.0.iter().map(IpAddr::to_string).collect::<Vec<_>>().join(",")
    }
}
