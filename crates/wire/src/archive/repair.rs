//! Extensions of Coracle with which a client finds and closes the holes of a recording
//! (docs/internals/archive-protocol.md). Aeron and earlier versions of Coracle ignore the requests.
//!
//! A hole is a range of a recording whose frames are damaged or missing. A piece is a part of an
//! intact copy: the stored bytes from `position + offset` on, where a frame begins at `position`.

use crate::message::messages;

/// Maximum length of a piece in bytes. A message with it fits into a term of 64 KiB.
pub const PIECE_LENGTH_MAX: usize = 7_000;
/// Maximum number of ranges in a [`HolesResponse`].
pub const HOLE_COUNT_MAX: usize = 256;

messages! {
    /// From client to archive.
    #[non_exhaustive]
    pub enum RepairRequest<'a>: schema 101 version 14 {
        /// List the known holes of a recording. The answer is a [`HolesResponse`].
        HolesRequest = 2000 { control_session_id: i64, correlation_id: i64, recording_id: i64 }
        /// Read a piece. The answer is a [`ReadPieceResponse`].
        ReadPieceRequest = 2001 {
            control_session_id: i64,
            correlation_id: i64,
            recording_id: i64,
            position: i64,
            offset: i32,
            length_max: i32,
        }
        /// Write a piece into a hole. The answer is a [`WritePieceResponse`].
        WritePieceRequest = 2002 {
            control_session_id: i64,
            correlation_id: i64,
            recording_id: i64,
            position: i64,
            offset: i32,
            /// Whether the piece has other term ids, term offsets or another stream id.
            is_from_other_stream: bool,
        } [bytes]
    }
}

messages! {
    /// From archive to client.
    #[non_exhaustive]
    pub enum RepairResponse<'a>: schema 101 version 14 {
        /// `ranges` has two `i64` for each hole, in ascending order: its start and its end.
        HolesResponse = 2003 {
            control_session_id: i64,
            correlation_id: i64,
            /// The range after the first hole that the archive has yet to search; -1 for none.
            unsearched_from: i64,
            unsearched_to: i64,
        } [ranges]
        /// `bytes` is empty if the archive has no intact frame at the position.
        ReadPieceResponse = 2004 { control_session_id: i64, correlation_id: i64 } [bytes]
        /// What has become of a piece.
        WritePieceResponse = 2005 {
            control_session_id: i64,
            correlation_id: i64,
            /// Where the next piece has to begin; -1 if the hole is closed or the piece refused.
            position: i64,
            offset: i32,
            /// Whether the hole is gone, and its new frames are synced.
            is_closed: bool,
        }
    }
}
