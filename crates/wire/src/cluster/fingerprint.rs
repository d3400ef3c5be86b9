//! Entries and messages by which the log records what it has led to
//! (docs/internals/fingerprints.md). Aeron and earlier versions of Coracle skip them.

use crate::cluster::rules::revision_of;
use crate::message::messages;

messages! {
    /// Messages about the state that the log has led to.
    #[non_exhaustive]
    pub enum FingerprintMessage: schema 111 version 17 {
        /// An entry of the log, at which each service hashes its state.
        #[derive(Hash)]
        Marker = 1900 {
            /// The [format](super::rules::FORMAT) in force.
            format: i32,
            /// From here on, output waits for fingerprints.
            holds: bool,
            /// The snapshot of a shutdown follows.
            precedes_shutdown: bool,
            /// The [revision](revision_of) of the format.
            revision: i32 = 0,
            /// How many snapshots members keep unless their options say it; 0 for no purges.
            keep_snapshots: i32 = 0,
            /// For how many seconds all members have known the next format.
            waited_s: i32 = 0,
            /// How many services the leader has; 0 before format 9.
            service_count: i32 = 0,
        }
        /// An entry of the log: the hash that a quorum had at the last marker.
        #[derive(Hash)]
        Fingerprint = 1901 {
            marker_position: i64,
            hash: i64,
            /// If output waits, that of this build may leave at once from here on. 0 for none.
            build: i64,
            service_id: i32,
            /// The rules in force at the marker; 0 for a service on bytes.
            rules: i32,
        }
        /// From a service to its consensus module, and from there to the other members.
        #[derive(Hash)]
        StateVote = 1902 {
            /// Where the last marker that the service has read ends; 0 before the first.
            marker_position: i64,
            /// The hash there; 0 if the service has none.
            hash: i64,
            build: i64,
            /// Up to where its output may leave; `i64::MAX` if no output waits for fingerprints.
            released_position: i64,
            service_id: i32,
            member_id: i32,
            cluster_id: i32,
            rules: i32,
            /// The format in force; 0 until the log names one.
            format: i32,
            /// The highest format that the program reads.
            newest_format: i32,
            has_hash: bool,
            is_typed: bool,
            /// The log has had no command or timer yet.
            is_new: bool,
            /// No other build has answered commands that lack a fingerprint.
            is_witness: bool,
            /// The service has come to the state in which that other build stopped on this member.
            has_receipt: bool,
            /// The revision of `newest_format`.
            newest_revision: i32 = 0,
            /// As in the last marker.
            keep_snapshots: i32 = 0,
            /// As in the last marker.
            waited_s: i32 = 0,
            /// The options of this member forbid that a leader activates a format by itself.
            holds_format: bool = false,
            /// Seconds since an older backup or standby has asked this member; -1 if none has.
            older_copy_age_s: i32 = -1,
            /// A typed service has imported the snapshot of another, and waits for its format.
            has_imported: bool = false,
        }
        /// In the container's part of a snapshot.
        SnapshotFingerprint = 1903 {
            hash: i64,
            /// The build that wrote the snapshot.
            build: i64,
            /// The build whose output may leave at once; 0 for none.
            released_build: i64,
            format: i32,
            is_of_shutdown: bool,
            /// This field and the next three are those of the last marker.
            revision: i32 = 0,
            keep_snapshots: i32 = 0,
            waited_s: i32 = 0,
            service_count: i32 = 0,
        }
        /// Handlers that have panicked before a marker. A service sends it to its consensus module
        /// before its vote. In the log it precedes the fingerprint, and binds every program.
        #[derive(Hash)]
        Failed = 1904 {
            /// 0 if a service only asks for a marker.
            marker_position: i64,
            position: i64,
            /// Bit `n` stands for `position + n`.
            mask: i64,
            service_id: i32,
        }
        /// A service has executed what the log calls failed or skipped. It asks its consensus
        /// module to start again from the snapshot.
        ReloadWanted = 1905 { service_id: i32 }
    }
}

impl Marker {
    /// A marker that only names a format, in the revision of this build.
    #[must_use]
    pub const fn of_format(format: i32) -> Self {
        let (holds, precedes_shutdown, revision) = (false, false, revision_of(format));
        let (keep_snapshots, waited_s, service_count) = (0, 0, 0);
        Self { format, holds, precedes_shutdown, revision, keep_snapshots, waited_s, service_count }
    }
}

impl StateVote {
    /// A flag in `rules`: handlers have failed before the marker, and no fingerprint covers that.
    pub const HAS_FAILURES: i32 = i32::MIN;

    /// The newest format that the sender reads as this build writes it.
    #[must_use]
    pub fn known_format(&self) -> u32 {
        let is_other_revision = self.newest_revision != revision_of(self.newest_format);
        u32::try_from(self.newest_format).unwrap_or(0).saturating_sub(is_other_revision.into())
    }
}

impl Failed {
    /// The positions of the handlers, ascending.
    pub fn positions(self) -> impl Iterator<Item = i64> {
        let bits = (0..64).filter(move |bit| self.mask >> bit & 1 == 1);
        bits.map(move |bit| self.position.saturating_add(bit))
    }
}

/// Length of the file `receipt-N.dat`. It begins with three receipts.
pub const RECEIPT_FILE_LENGTH: usize = 4096;
/// Position, hash, build and a checksum, each as an i64.
pub const RECEIPT_LENGTH: usize = 32;

/// In that file: the position of the handler that runs, as an i64, or 0.
pub const RUNNING_HANDLER_OFFSET: usize = 128;
/// The position of a handler from which an earlier process has not returned, or 0.
pub const INTERRUPTED_HANDLER_OFFSET: usize = 136;
/// An i64 in that file: 1 while the service rehearses or executes a switch, otherwise 0.
pub const MIGRATING_OFFSET: usize = 144;

/// Says that a build has answered nothing beyond a position on one member, and from which state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Receipt {
    /// Of the last event that the build has executed.
    pub log_position: i64,
    /// The hash after that event.
    pub hash: i64,
    /// The build.
    pub build: i64,
    /// Whether the hash is the running one of a typed service, and not the whole state hash.
    pub is_running: bool,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::log::Log;
    use crate::message::Message as _;

    #[test]
    fn a_fingerprint_is_skipped_by_other_readers_of_the_log_and_refused_if_truncated() {
        let entry =
            Fingerprint { marker_position: 96, hash: -7, build: 5, service_id: 1, rules: 2 };
        let mut bytes = [0; 40];
        assert_eq!(entry.encode(&mut bytes), Ok(40));
        assert_eq!(bytes[..8], [32, 0, 0x6d, 0x07, 111, 0, 17, 0]);
        assert_eq!(FingerprintMessage::decode(&bytes), Ok(Some(entry.into())));
        assert_eq!(Log::decode(&bytes), Ok(None));
        assert!(FingerprintMessage::decode(&bytes[..39]).is_err());
    }
}
