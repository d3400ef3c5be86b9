//! Extensions of Coracle for the retention of snapshots, and for snapshots that one follower takes
//! (docs/internals/cluster-protocol.md). Aeron and earlier versions of Coracle ignore all of them.

use crate::cluster::log::CLUSTER_ACTION_FLAGS_STANDBY_SNAPSHOT;
use crate::message::messages;

/// Parameter of a recorded channel: the archive records at most this many bytes per second, and
/// syncs the recording separately from recordings without this parameter.
pub const RECORD_RATE_KEY: &str = "record-rate";
/// Parameter of a recorded channel: the recording is a snapshot of the cluster with this id.
pub const SNAPSHOT_OF_KEY: &str = "snapshot-of";

/// Shows that a service supports [`SnapshotCommand`]. The service sends this value as the
/// [`relevant_id`](super::service::ServiceAck::relevant_id) when it acknowledges that it has joined
/// the log.
pub const ACCEPTS_SNAPSHOT_COMMANDS: i64 = -2;

/// The lowest byte of [`follower_snapshot_flags`]. It includes the flag for standbys, because
/// earlier versions of Coracle ignore a snapshot request only if that flag is set.
const FOLLOWER_SNAPSHOT_FLAGS: i32 = CLUSTER_ACTION_FLAGS_STANDBY_SNAPSHOT | 2;

/// The flags of a [`ClusterActionRequest`](super::log::ClusterActionRequest) that asks one follower
/// for a snapshot. `None` if the member id does not fit into the upper three bytes.
#[must_use]
pub const fn follower_snapshot_flags(member_id: i32) -> Option<i32> {
    if member_id < 0 || member_id > i32::MAX >> 8 {
        return None;
    }
    Some(member_id << 8 | FOLLOWER_SNAPSHOT_FLAGS)
}

messages! {
    /// Messages about snapshots from member to member (stream 108).
    pub enum SnapshotPeer<'a>: schema 111 version 17 {
        /// The sender's newest valid snapshot, and the positions of its log. `recording_ids` has an
        /// `i64` for each recording of the snapshot: the module's first, then those of the services
        /// from 0 on. It is empty if the sender has no snapshot.
        ///
        /// A member that joins from a snapshot sends `is_copying` without a leadership term. Then
        /// `append_position` is the position of that snapshot, and `log_position` the number of
        /// bytes copied.
        SnapshotStatus = 1020 {
            /// The leadership term in which the sender leads or follows; -1 during an election.
            leadership_term_id: i64,
            /// The position up to which the sender's consensus module has applied the log.
            log_position: i64,
            /// End of the sender's recording of the log.
            append_position: i64,
            snapshot_term_id: i64,
            snapshot_term_base_position: i64,
            snapshot_position: i64,
            snapshot_timestamp: i64,
            cluster_id: i32,
            member_id: i32,
            /// Whether the sender asks for the receiver's status. The receiver then sends its own
            /// `SnapshotStatus` regularly for a limited time.
            wants_status: bool,
            /// Whether the sender is a follower that could take a snapshot alone.
            can_take: bool,
            /// Whether the sender is taking a snapshot.
            is_taking: bool,
            /// Whether the sender is copying the snapshot of another member.
            is_copying: bool,
        } [recording_ids]
    }
}

messages! {
    /// From member to member (stream 108), if the service is typed.
    #[non_exhaustive]
    pub enum DefaultSnapshotsMessage<'a>: schema 111 version 17 {
        /// The newest snapshots that no operator and no option has asked for. `snapshots` has two
        /// `i64` for each: its log position, and its leadership term.
        DefaultSnapshots = 1023 { cluster_id: i32, member_id: i32 } [snapshots]
    }
}

messages! {
    /// Messages of a follower's consensus module to its services (stream 104), about a snapshot
    /// that only this member takes.
    pub enum SnapshotCommand: schema 111 version 17 {
        /// Execute the log up to this position, stop reading the log, take a snapshot and
        /// acknowledge it. A [`JoinLog`](super::service::JoinLog) follows.
        TakeSnapshot = 1021 {
            log_position: i64,
            /// Value of [`RECORD_RATE_KEY`] for the recording; 0 means no limit.
            rate: i64,
        }
        /// Acknowledge the snapshot at this position as failed, unless it is complete.
        CancelSnapshot = 1022 { log_position: i64 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::service::ToService;
    use crate::message::Message as _;

    #[test]
    fn follower_snapshot_flags_contain_the_member_id_and_differ_from_standby_flags() {
        assert_eq!(follower_snapshot_flags(0), Some(3));
        assert_eq!(follower_snapshot_flags(2), Some(0x203));
        assert_eq!(follower_snapshot_flags(-1), None);
        assert_eq!(follower_snapshot_flags(1 << 23), None);
    }

    #[test]
    fn a_command_is_skipped_by_other_decoders_and_refused_if_truncated() {
        let (command, mut bytes) = (TakeSnapshot { log_position: 96, rate: 7 }, [0; 24]);
        assert_eq!(command.encode(&mut bytes), Ok(24));
        assert_eq!(SnapshotCommand::decode(&bytes), Ok(Some(command.into())));
        assert_eq!(ToService::decode(&bytes), Ok(None));
        assert!(SnapshotCommand::decode(&bytes[..23]).is_err());
    }
}
