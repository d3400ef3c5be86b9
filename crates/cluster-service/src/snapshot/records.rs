//! Encodes and decodes snapshot records that consist of numbers.

/// A record of a snapshot is corrupt, or a record that must come before it is missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid or misplaced {part} record of {length} bytes")]
#[non_exhaustive]
pub struct InvalidRecord {
    /// The part of the state that refused the record, such as `outbox`.
    pub part: &'static str,
    /// Length of the record in bytes.
    pub length: usize,
}

/// Encodes numbers as little-endian words of 8 bytes.
#[must_use]
pub fn encode_words(words: &[i64]) -> Vec<u8> {
    words.iter().flat_map(|word| word.to_le_bytes()).collect()
}

/// Decodes the first `COUNT` words, and returns them with the remaining bytes; `None` if `bytes` is
/// too short.
#[must_use]
pub fn split_words<const COUNT: usize>(bytes: &[u8]) -> Option<([i64; COUNT], &[u8])> {
    let (words, rest) = bytes.split_at_checked(8 * COUNT)?;
    let words: &[[u8; 8]; COUNT] = words.as_chunks().0.try_into().ok()?;
    Some((words.map(i64::from_le_bytes), rest))
}
