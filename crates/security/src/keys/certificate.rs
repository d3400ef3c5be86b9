//! The statement of an authority that a public key has an identity until some time.
//!
//! ```text
//! 0 expiry, seconds since 1970 i64 | 8 role u8 | 9 length of the name u8 | 10 name | 74 signature
//! ```
//! The length is fixed, so that a handshake does not show the length of the name. The signature
//! also covers the public key, which the handshake carries.

use ring::signature::{ED25519, Ed25519KeyPair, UnparsedPublicKey};
use runtime::identity::{Identity, NAME_LENGTH_MAX, Role};

use super::Key;
use super::authority::IssuedKey;

const SIGNED_LENGTH: usize = 10 + NAME_LENGTH_MAX;
const CONTEXT: &[u8] = b"coracle certificate 1";

pub(crate) type Certificate = [u8; SIGNED_LENGTH + 64];

pub(crate) fn sign(key: &IssuedKey, authority: &Ed25519KeyPair) -> Certificate {
    let (mut bytes, name) = ([0; size_of::<Certificate>()], key.identity.name().as_bytes());
    bytes[..8].copy_from_slice(&key.expiry_s.to_le_bytes());
    (bytes[8], bytes[9]) = (key.identity.role() as u8, name.len() as u8);
    bytes[10..][..name.len()].copy_from_slice(name);
    let signature = authority.sign(&[CONTEXT, &bytes[..SIGNED_LENGTH], &key.public].concat());
    bytes[SIGNED_LENGTH..].copy_from_slice(signature.as_ref());
    bytes
}

/// `None` unless `authority` has signed the certificate for this public key.
pub(crate) fn verify(certificate: &[u8], public: Key, authority: &Key) -> Option<IssuedKey> {
    let (signed, signature) = certificate.split_first_chunk::<SIGNED_LENGTH>()?;
    let message = [CONTEXT, signed, &public].concat();
    UnparsedPublicKey::new(&ED25519, authority).verify(&message, signature).ok()?;
    let name = str::from_utf8(signed[10..].get(..usize::from(signed[9]))?).ok()?;
    let identity = Identity::new(*Role::ALL.get(usize::from(signed[8]))?, name).ok()?;
    let expiry_s = i64::from_le_bytes(*signed.first_chunk()?);
    Some(IssuedKey { identity, expiry_s, is_revoked: false, public })
}
