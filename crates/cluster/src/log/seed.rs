//! The frame with which the log's recording begins after a join from a snapshot.

use archive_client::Recording;
use wire::frame::{DATA_HEADER_LENGTH, DataHeader, FrameType, VERSION, flags};
use wire::position::Position;
use wire::uri::{ChannelUri, key};

/// The alias in the channel of such a recording. It identifies the recording after a crash.
pub(crate) fn alias(cluster_id: i32) -> String {
    format!("log-from-snapshot-{cluster_id}")
}

/// Whether a join has created the recording.
pub(crate) fn is_seeded(recording: &Recording, cluster_id: i32) -> bool {
    let channel = ChannelUri::parse(&recording.original_channel);
    channel.is_ok_and(|channel| channel.value(key::ALIAS) == Some(&alias(cluster_id)))
}

/// The frame at `position`, if it is the padding that a join has written. No other member has it.
pub(crate) fn frame_at(
    log: &Recording,
    position: Position,
    cluster_id: i32,
) -> Option<[u8; DATA_HEADER_LENGTH]> {
    // After a purge, the recording begins with a term.
    let term_offset = position.term_offset(log.term_length);
    let is_seed = position == log.start_position && term_offset != 0 && is_seeded(log, cluster_id);
    let header = DataHeader {
        frame_length: DATA_HEADER_LENGTH as i32,
        version: VERSION,
        flags: flags::UNFRAGMENTED,
        frame_type: FrameType::PADDING,
        term_offset,
        session_id: log.session_id,
        stream_id: log.stream_id,
        term_id: position.term_id(log.term_length.trailing_zeros(), log.initial_term_id),
        reserved_value: 0,
    };
    is_seed.then(|| header.to_bytes())
}
