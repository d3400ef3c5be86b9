//! [`Keyring`]: what a driver proves itself with, and whom it believes.

use ring::{hkdf, hmac};
use runtime::identity::Role;
use subtle::ConstantTimeEq as _;
use wire::sealed::{Cause, HELLO_CODES, TAG_LENGTH};

use super::Key;
use super::authority::IssuedKey;
use super::certificate::{self, Certificate};
use super::file::KeyFile;
use super::revocations::Revocations;

/// The key and the secrets of a driver.
#[derive(Clone)]
pub struct Keyring {
    pub(crate) private: Key,
    /// In the order of preference.
    pub(crate) realms: Vec<Realm>,
    pub(crate) is_member: bool,
    /// At first those of the key file.
    pub revoked: Revocations,
}

/// All parties that trust one authority, or know one secret.
#[derive(Clone)]
pub(crate) struct Realm {
    /// The pre-shared key of the handshake.
    pub(crate) shared_key: Key,
    code_key: hmac::Key,
    /// The authority, and its certificate for this driver.
    authority: Option<(Key, Certificate)>,
}

/// What a handshake has shown about the peer.
#[derive(Clone)]
pub(crate) struct Peer {
    realm: Key,
    /// `None` if it has proved only a secret.
    pub(crate) key: Option<IssuedKey>,
}

impl Keyring {
    /// Takes the first two of `secrets`.
    #[must_use]
    pub fn new(file: Option<&KeyFile>, secrets: &[Vec<u8>]) -> Self {
        let certificates = file.iter().flat_map(|file| &file.certificates);
        let authorities = certificates.map(|it| Realm::new(&it.0, Some(*it)));
        let secrets = secrets.iter().take(2).map(|secret| Realm::new(secret, None));
        let realms: Vec<_> = authorities.chain(secrets).collect();
        assert!(realms.len() * TAG_LENGTH <= HELLO_CODES.len());
        Self {
            private: file.map_or_else(crate::random, |file| file.private),
            realms,
            is_member: file.is_some_and(|it| it.key.identity.role() == Role::Member),
            revoked: file.map(|file| Revocations(file.revoked.clone())).unwrap_or_default(),
        }
    }

    pub(crate) fn has_key(&self) -> bool {
        self.realms.first().is_some_and(|realm| realm.authority.is_some())
    }

    /// Checks a peer at the handshake, and again whenever time passes or the keys change.
    pub(crate) fn check(&self, peer: &Peer, now_s: i64) -> Result<(), Cause> {
        match &peer.key {
            _ if self.realms.iter().all(|it| it.shared_key != peer.realm) => Err(Cause::ForeignKey),
            Some(key) if self.revoked.0.contains(&key.public) => Err(Cause::Revoked),
            Some(key) if key.expiry_s <= now_s => Err(Cause::Expired),
            _ => Ok(()),
        }
    }
}

impl Realm {
    fn new(material: &[u8], authority: Option<(Key, Certificate)>) -> Self {
        let salt = if authority.is_some() { "coracle authority 1" } else { "coracle secret 1" };
        let root = hkdf::Salt::new(hkdf::HKDF_SHA256, salt.as_bytes()).extract(material);
        let code_key = hmac::Key::new(hmac::HMAC_SHA256, &derive(&root, b"code"));
        Self { shared_key: derive(&root, b"handshake"), code_key, authority }
    }

    /// Shows that a message of a handshake comes from this realm. So a stranger costs a hash and no
    /// key exchange, and learns no name.
    pub(crate) fn code(&self, message: &[u8]) -> [u8; TAG_LENGTH] {
        *hmac::sign(&self.code_key, message).as_ref().first_chunk().expect("it has 32 bytes")
    }

    pub(crate) fn has_coded(&self, message: &[u8], code: &[u8]) -> bool {
        self.code(message).ct_eq(code).into()
    }

    pub(crate) fn certificate(&self) -> &[u8] {
        self.authority.as_ref().map_or(&[], |(_, certificate)| certificate)
    }

    /// `None` if the realm has an authority, and that has not signed the certificate.
    pub(crate) fn identify(&self, public: Key, certificate: &[u8]) -> Option<Peer> {
        let key = match &self.authority {
            Some((authority, _)) => Some(certificate::verify(certificate, public, authority)?),
            None => None,
        };
        Some(Peer { realm: self.shared_key, key })
    }
}

/// HKDF-Expand.
pub(crate) fn derive(root: &hkdf::Prk, purpose: &[u8]) -> Key {
    let mut key = Key::default();
    let filled = root.expand(&[purpose], hkdf::HKDF_SHA256).and_then(|it| it.fill(&mut key));
    filled.expect("a key is as long as the hash");
    key
}
