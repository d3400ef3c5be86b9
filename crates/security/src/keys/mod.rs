//! Long-lived keys: how they are issued, stored and checked.

pub(crate) mod authority;
pub(crate) mod certificate;
pub(crate) mod file;
pub(crate) mod revocations;
pub(crate) mod ring;

/// A public or a private key, of X25519 or Ed25519.
pub(crate) type Key = [u8; 32];
/// The present authority, and during a change the earlier one.
const AUTHORITIES_MAX: usize = 2;
