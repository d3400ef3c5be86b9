//! [`Authority`]: issues and revokes the keys of one cluster.

use ring::signature::{Ed25519KeyPair, KeyPair as _};
use runtime::identity::Identity;

use super::file::{AUTHORITY_FORMAT, KeyError, KeyFile, from_hex, read_lines};
use super::{AUTHORITIES_MAX, Key, certificate};
use crate::handshake::public_key;
use crate::random;

/// So many keys fit into a file.
const ISSUED_MAX: usize = 100_000;

/// What is public of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[allow(missing_docs)]
pub struct IssuedKey {
    pub identity: Identity,
    /// From this time on the key is refused, in seconds since 1970.
    pub expiry_s: i64,
    pub is_revoked: bool,
    pub(crate) public: Key,
}

impl IssuedKey {
    /// The expiry in UTC.
    #[must_use]
    pub fn expiry_text(&self) -> String {
        runtime::utc::utc(self.expiry_s.saturating_mul(1000)).replace(".000", "")
    }
}

/// The signing keys of a cluster, and the list of the keys that it has issued.
#[derive(Clone)]
pub struct Authority {
    /// The newest first, each with the number of keys in `issued` that are older than it.
    signers: Vec<(Key, usize)>,
    issued: Vec<IssuedKey>,
}

impl Authority {
    /// A new authority.
    #[must_use]
    pub fn generate() -> Self {
        Self { signers: vec![(random(), 0)], issued: Vec::new() }
    }

    /// Reads the text of [`Authority::to_text`].
    ///
    /// # Errors
    /// The file is of another kind, incomplete or damaged.
    pub fn parse(bytes: &[u8]) -> Result<Self, KeyError> {
        let (mut signers, mut issued) = (Vec::new(), Vec::new());
        read_lines(bytes, AUTHORITY_FORMAT, |words| {
            match *words {
                ["private", key, older] if signers.len() < AUTHORITIES_MAX => {
                    signers.push((from_hex(key)?, older.parse().ok()?));
                }
                [state @ ("issued" | "revoked"), identity, expiry, key] => issued.push(IssuedKey {
                    identity: identity.parse().ok()?,
                    expiry_s: expiry.parse().ok()?,
                    is_revoked: state == "revoked",
                    public: from_hex(key)?,
                }),
                _ => return None,
            }
            Some(())
        })?;
        match signers.first() {
            Some((_, older)) if *older <= issued.len() => Ok(Self { signers, issued }),
            _ => Err("lines are missing: copy the file again".into()),
        }
    }

    /// The content of the file, with the private keys.
    #[must_use]
    pub fn to_text(&self) -> String {
        let mut text = format!(
            "# Whoever has this file can issue any key. No member needs it.\n{AUTHORITY_FORMAT} 1\n"
        );
        for (key, older) in &self.signers {
            text += &format!("private {} {older}\n", hex::encode(key));
        }
        for IssuedKey { identity, expiry_s, is_revoked, public } in &self.issued {
            let state = if *is_revoked { "revoked" } else { "issued" };
            text += &format!("{state} {identity} {expiry_s} {}\n", hex::encode(public));
        }
        text + "end\n"
    }

    /// All keys, the oldest first.
    #[must_use]
    pub fn issued(&self) -> &[IssuedKey] {
        &self.issued
    }

    /// Makes a key that is valid until `expiry_s`, in seconds since 1970. Earlier keys of this name
    /// stay valid.
    ///
    /// # Errors
    /// A key of this name has another role, or there are too many keys.
    pub fn issue(&mut self, identity: Identity, expiry_s: i64) -> Result<KeyFile, KeyError> {
        // Some file systems do not distinguish upper from lower case.
        let is_namesake =
            |it: &&IssuedKey| it.identity.name().eq_ignore_ascii_case(identity.name());
        let mut namesakes = self.issued.iter().filter(is_namesake);
        if let Some(other) = namesakes.find(|it| !it.is_revoked && it.identity != identity) {
            let other = &other.identity;
            return Err(KeyError(format!("{other} exists: revoke it, or choose another name")));
        }
        // A rotation is the way out, so it may exceed the limit.
        if self.issued.len() - self.signers[0].1 >= ISSUED_MAX / 2 {
            let count = ISSUED_MAX / 2;
            return Err(KeyError(format!("the authority has issued {count} keys: rotate it")));
        }
        let private = random();
        let key = IssuedKey { identity, expiry_s, is_revoked: false, public: public_key(&private) };
        self.issued.push(key.clone());
        Ok(self.file_of(key, private))
    }

    /// Revokes all keys that this name has so far. Each party learns of it from its
    /// [refreshed](Self::refresh) file.
    ///
    /// # Errors
    /// No key has this name.
    pub fn revoke(&mut self, name: &str) -> Result<(), KeyError> {
        let mut keys = self.issued.iter_mut().filter(|it| it.identity.name() == name).peekable();
        keys.peek().ok_or_else(|| KeyError(format!("no key is called {name:?}")))?;
        keys.for_each(|key| key.is_revoked = true);
        Ok(())
    }

    /// The same key with the present authorities and revocations. `None` if it is revoked, or if
    /// the newest signing key has not issued it.
    #[must_use]
    pub fn refresh(&self, file: &KeyFile) -> Option<KeyFile> {
        let is_valid = !file.key.is_revoked && self.issued[self.signers[0].1..].contains(&file.key);
        is_valid.then(|| self.file_of(file.key.clone(), file.private))
    }

    /// Adds a signing key, unless a change is under way. Keys that are issued from now on work with
    /// both, so the parties can get them in any order.
    pub fn rotate(&mut self) {
        if !self.is_rotating() {
            self.signers.insert(0, (random(), self.issued.len()));
        }
    }

    /// Whether [`Authority::retire`] is due.
    #[must_use]
    pub const fn is_rotating(&self) -> bool {
        self.signers.len() > 1
    }

    /// Forgets the earlier signing key, and the keys that only it has signed.
    pub fn retire(&mut self) {
        self.signers.truncate(1);
        self.issued.drain(..std::mem::take(&mut self.signers[0].1));
    }

    fn file_of(&self, key: IssuedKey, private: Key) -> KeyFile {
        let certificates = self.signers.iter().map(|(seed, _)| {
            let pair = Ed25519KeyPair::from_seed_unchecked(seed).expect("any 32 bytes are a seed");
            let public = pair.public_key().as_ref().try_into().expect("a key has 32 bytes");
            (public, certificate::sign(&key, &pair))
        });
        let revoked = self.issued.iter().filter(|it| it.is_revoked).map(|it| it.public).collect();
        KeyFile { certificates: certificates.collect(), key, private, revoked }
    }
}
