//! The catalog entry with which the copy of a recording begins.

use archive_client::Recording as SourceRecording;

use crate::control::refusal::Refusal;
use crate::files::catalog::Recording;

/// An empty recording with the properties of the source recording. They come from the network, and
/// a catalog with invalid ones would keep the archive from starting again.
pub(super) fn empty_copy_of(descriptor: &SourceRecording) -> Result<Recording, Refusal> {
    let copy = Recording {
        start_timestamp: descriptor.start_timestamp_ms,
        stop_timestamp: descriptor.start_timestamp_ms,
        start_position: descriptor.start_position.0,
        stop_position: descriptor.start_position.0,
        initial_term_id: descriptor.initial_term_id.0,
        segment_file_length: descriptor.segment_length,
        term_buffer_length: descriptor.term_length,
        mtu_length: descriptor.mtu_length,
        session_id: descriptor.session_id.0,
        stream_id: descriptor.stream_id.0,
        stripped_channel: descriptor.stripped_channel.clone(),
        original_channel: descriptor.original_channel.clone(),
        source_identity: descriptor.source_identity.clone(),
        ..Recording::default()
    };
    if copy.has_valid_numbers() {
        return Ok(copy);
    }
    let SourceRecording { id, segment_length, term_length, mtu_length, .. } = descriptor;
    Err(Refusal::generic(format!(
        "source recording {id} has segment length {segment_length}, term length {term_length}, \
         mtu {mtu_length} and start position {}: segments and terms must be powers of two from \
         64 KiB, each length at most the one before, and the position a multiple of 32 from 0",
        copy.start_position
    )))
}

#[cfg(test)]
mod tests {
    use super::*;
    use wire::position::{Position, SessionId, StreamId, TermId};

    #[test]
    fn a_source_recording_that_the_catalog_could_not_load_again_is_refused() {
        let copy = |segment_length, term_length, mtu_length, start| {
            empty_copy_of(&SourceRecording {
                id: 7,
                start_timestamp_ms: 0,
                stop_timestamp_ms: None,
                start_position: Position(start),
                stop_position: None,
                initial_term_id: TermId(0),
                segment_length,
                term_length,
                mtu_length,
                session_id: SessionId(1),
                stream_id: StreamId(1),
                stripped_channel: String::new(),
                original_channel: String::new(),
                source_identity: String::new(),
            })
        };
        assert_eq!(copy(131_072, 65_536, 1_408, 96).unwrap().stop_position, 96);
        for (result, value) in [
            (copy(537_001_984, 65_536, 1_408, 0), "segment length 537001984"),
            (copy(0, 65_536, 1_408, 0), "segment length 0"),
            (copy(131_072, 65_537, 1_408, 0), "term length 65537"),
            (copy(131_072, 65_536, 66_944, 0), "mtu 66944"),
            (copy(131_072, 65_536, 1_408, 1), "position 1"),
            (copy(131_072, 65_536, 1_408, -32), "position -32"),
        ] {
            assert!(result.unwrap_err().message.contains(value), "{value}");
        }
    }
}
