//! Hashes of a service's state, which the members compare (docs/services/state-hash.md).

use wire::cluster::TimeUnit;

/// Combines values into a hash for
/// [`ClusteredService::state_hash`](crate::ClusteredService::state_hash). Unlike the hashers of the
/// standard library, it gives the same result on all machines and in all releases. It detects
/// accidental differences, and is not cryptographic.
#[derive(Clone, Copy, Debug)]
#[must_use]
pub struct StateHasher(u64);

impl Default for StateHasher {
    fn default() -> Self {
        Self::new()
    }
}

impl StateHasher {
    /// 2^64 divided by the golden ratio: an odd number with evenly mixed bits.
    const FACTOR: u64 = 0x9e37_79b9_7f4a_7c15;

    /// A hasher without values.
    pub const fn new() -> Self {
        Self(Self::FACTOR)
    }

    /// Adds the hash of a part of the state.
    #[inline]
    pub const fn hash(self, hash: u64) -> Self {
        let mixed = (self.0 ^ hash).wrapping_add(1).wrapping_mul(Self::FACTOR);
        Self(mixed ^ (mixed >> 32))
    }

    /// Adds a number.
    #[inline]
    pub const fn word(self, word: i64) -> Self {
        self.hash(word.cast_unsigned())
    }

    /// Adds numbers. Their order matters.
    #[inline]
    pub fn words(self, words: impl IntoIterator<Item = i64>) -> Self {
        words.into_iter().fold(self, Self::word)
    }

    /// Adds bytes and their length.
    #[inline]
    pub fn bytes(self, bytes: &[u8]) -> Self {
        let (words, rest) = bytes.as_chunks();
        let rest = rest.iter().fold(0, |word, &byte| word << 8 | u64::from(byte));
        let words = words.iter().map(|&word| i64::from_le_bytes(word));
        self.hash(bytes.len() as u64).words(words).hash(rest)
    }

    /// The hash of the values so far.
    #[must_use]
    pub const fn finish(self) -> u64 {
        self.0
    }
}

/// The first full second after `time`. When an event's time stamp reaches that second, the
/// container asks the service for its hash. Time stamps come from the log, so all members ask after
/// the same events.
pub(crate) fn next_hash_time(time: i64, unit: TimeUnit) -> i64 {
    let second = match unit {
        TimeUnit::Micros => 1_000_000,
        TimeUnit::Nanos => 1_000_000_000,
        _ => 1_000,
    };
    time.div_euclid(second).saturating_add(1).saturating_mul(second)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn order_length_and_zeros_change_the_hash() {
        let words = |words: &[i64]| StateHasher::new().words(words.iter().copied()).finish();
        let bytes = |bytes: &[u8]| StateHasher::new().bytes(bytes).finish();
        let mut hashes =
            vec![words(&[]), words(&[0]), words(&[0; 3]), words(&[1, 2]), words(&[2, 1])];
        hashes.extend([bytes(b""), bytes(b"\0"), bytes(b"12345678a"), bytes(b"12345678b")]);
        assert_eq!(hashes.iter().collect::<std::collections::BTreeSet<_>>().len(), hashes.len());
        // Members of different releases compare their hashes, so this value must never change.
        assert_eq!(words(&[1, 2]), 0x96f5_5cc9_1ff1_746b);
    }

    #[test]
    fn the_next_hash_is_due_at_the_next_full_second() {
        assert_eq!([1_000, 1_999].map(|it| next_hash_time(it, TimeUnit::Millis)), [2_000; 2]);
        assert_eq!(next_hash_time(5, TimeUnit::Nanos), 1_000_000_000);
        assert_eq!(next_hash_time(i64::MAX, TimeUnit::Micros), i64::MAX);
    }
}
