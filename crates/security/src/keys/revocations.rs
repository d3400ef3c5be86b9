//! [`Revocations`]: the revoked keys that a driver has ever heard of.

use std::collections::BTreeSet;

use super::Key;
use super::file::from_hex;

/// Twice as many as a key file can name.
const COUNT_MAX: usize = 200_000;

/// A set of public keys that only grows, so that an older key file takes no revocation back.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Revocations(pub(crate) BTreeSet<Key>);

impl Revocations {
    /// Reads [`Self::to_text`]. A damaged line is left out, since the members name its key again.
    #[must_use]
    pub fn parse(bytes: &[u8]) -> Self {
        Self(String::from_utf8_lossy(bytes).split_whitespace().filter_map(from_hex).collect())
    }

    /// One key in each line.
    #[must_use]
    pub fn to_text(&self) -> String {
        self.0.iter().map(|key| hex::encode(key) + "\n").collect()
    }

    /// The number of keys.
    #[must_use]
    pub fn count(&self) -> usize {
        self.0.len()
    }

    /// Adds the keys of `other`, as far as there is room.
    pub fn merge(&mut self, other: &Self) {
        for key in &other.0 {
            self.0.extend((self.0.len() < COUNT_MAX).then_some(*key));
        }
    }
}
