//! Messages with which members repair their recordings from each other
//! (docs/internals/repair.md). Aeron and earlier versions of Coracle ignore them.

use crate::message::messages;

messages! {
    /// Messages about the holes of logs and snapshots.
    #[non_exhaustive]
    pub enum RepairMessage<'a>: schema 111 version 17 {
        /// Asks for the stored bytes of the log, or of a snapshot.
        PieceRequest = 2020 {
            /// Where the first frame begins in the recording.
            position: i64,
            /// The term of the log at that position, or the term of the snapshot.
            leadership_term_id: i64,
            /// The log position of the snapshot; -1 for a piece of the log.
            snapshot_position: i64,
            /// Whose part of the snapshot; -1 for that of the consensus module.
            service_id: i32,
            /// Number of bytes of the first frame to leave out.
            offset: i32,
            member_id: i32,
            cluster_id: i32,
        }
        /// The answer, which repeats the request. Without bytes, the sender lacks the piece.
        Piece = 2021 {
            position: i64,
            leadership_term_id: i64,
            snapshot_position: i64,
            /// The log position of the sender's newest intact snapshot; 0 if it has none.
            newest_snapshot_position: i64,
            service_id: i32,
            offset: i32,
            member_id: i32,
            cluster_id: i32,
            /// The sender cannot tell yet whether it has the piece.
            is_starting: bool,
        } [bytes]
        /// The sender's log has a hole up to this position which it could not repair, and which its
        /// snapshot covers. A member whose log ends earlier needs that snapshot.
        CoveredHole = 2022 { end_position: i64, member_id: i32, cluster_id: i32 }
    }
}
