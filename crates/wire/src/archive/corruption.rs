//! The counter with which an archive of Coracle reports a corrupt recording. Its value is the
//! position of the first lost frame. The key identifies the recording:
//!
//! | offset in the key | field |
//! |---|---|
//! | 0 | archive id i64 |
//! | 8 | recording id i64 |
//! | 16 | position i64 of the first lost frame |
//! | 24 | end i64: the recording reached at least this position before data was lost |
//!
//! The counter exists while the recording has a hole: a range of lost frames. When the first hole
//! changes, a new counter replaces this one.

use crate::bytes::{DecodeError, Reader};

/// Type id of the counter, above all those that Aeron uses.
pub const TYPE_ID: i32 = 1_140;
/// Length of the counter's key, in bytes.
pub(crate) const KEY_LENGTH: usize = 32;

/// The key of the counter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CorruptionKey {
    /// Id of the archive.
    pub archive_id: i64,
    /// Id of the recording.
    pub recording_id: i64,
    /// Position of the first lost frame.
    pub position: i64,
    /// The recording reached at least this position before data was lost.
    pub end: i64,
}

impl CorruptionKey {
    /// The bytes of the key.
    #[must_use]
    pub fn encode(&self) -> [u8; KEY_LENGTH] {
        let mut bytes = [0; KEY_LENGTH];
        let fields = [self.archive_id, self.recording_id, self.position, self.end];
        for (target, field) in bytes.as_chunks_mut::<8>().0.iter_mut().zip(fields) {
            target.copy_from_slice(&field.to_le_bytes());
        }
        bytes
    }

    /// Decodes a key.
    ///
    /// # Errors
    /// The key is too short.
    pub fn decode(key: &[u8]) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(key);
        Ok(Self {
            archive_id: reader.read()?,
            recording_id: reader.read()?,
            position: reader.read()?,
            end: reader.read()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_survives_a_round_trip_and_a_short_key_is_refused() {
        let key = CorruptionKey { archive_id: 7, recording_id: 3, position: 64, end: 4_096 };
        let bytes = key.encode();
        assert_eq!(CorruptionKey::decode(&bytes), Ok(key));
        assert_eq!(bytes[16..24], 64_i64.to_le_bytes());
        assert!(CorruptionKey::decode(&bytes[..24]).is_err());
    }
}
