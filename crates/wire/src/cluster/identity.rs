//! The identity of a log (docs/operating/log-identity.md), and the message in which members report
//! it. Only Coracle has them. Aeron and earlier versions of Coracle ignore the message.
//!
//! A report is sent by itself, is the content of `log-identity.dat`, or follows another message as
//! a trailer:
//!
//! ```text
//! +---------+--------+--------------------------+------------+
//! | message | report | length of the report u32 | "CorLogId" |
//! +---------+--------+--------------------------+------------+
//! ```

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use crate::bytes::{EncodeError, SemanticVersion};
use crate::message::{Message as _, message, messages};
use crate::open_enum::open_enum;
use crate::position::Position;

const MAGIC: [u8; 8] = *b"CorLogId";

/// The version in a backup query that asks for a report as the trailer of the response. Members
/// compare only the major version with their own.
pub const QUERY_VERSION: SemanticVersion = SemanticVersion::new(0, 3, 128);
/// Flag of an [`IdentityReport`]: the sender knows a settled membership.
pub const KNOWS_SETTLED: i32 = 1;
/// A flag of [`IdentityReport`]: the sender has a version that knows the attachments of clients.
pub const KNOWS_ATTACHMENTS: i32 = 2;
/// A flag of [`IdentityReport`]: all services of the sender accept batches of numbered messages.
pub const ACCEPTS_BATCHES: i32 = 4;
/// A flag of [`IdentityReport`]: the sender has a version that follows the log's list of members.
pub const KNOWS_MEMBER_LISTS: i32 = 8;

/// The random number that identifies a log. It is never 0, and is shown as 16 hexadecimal digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LogId(pub u64);

open_enum! {
    /// How an operator has let the history of a cluster branch.
    #[non_exhaustive]
    pub enum ForkCause {
        /// The log has not branched from another one.
        None = 0,
        /// The cluster began from copies of a backup or a standby: a restore or a promotion.
        Restore = 1,
        /// `coracle keep-log`.
        KeepLog = 2,
    }
}

/// Where a log has branched from another one. Messages that the other log had after `position` are
/// not in this one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Fork {
    /// The other log; `None` if it had no identity yet.
    pub parent: Option<LogId>,
    /// The first position that belongs only to this log.
    pub position: Position,
    /// What the operator did.
    pub cause: ForkCause,
}

/// Identifies one history of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LogIdentity {
    /// Equal on all members and copies of the log.
    pub id: LogId,
    /// `None` if the log has not branched since it got its first identity.
    pub fork: Option<Fork>,
}

impl LogIdentity {
    /// The identity of a log without a parent, from a random number.
    #[must_use]
    pub fn new(random: u64) -> Self {
        Self { id: LogId(random.max(1)), fork: None }
    }

    /// This identity, for a log that has branched from `parent` at `position`.
    #[must_use]
    pub const fn forked(self, parent: Option<LogId>, position: Position, cause: ForkCause) -> Self {
        Self { id: self.id, fork: Some(Fork { parent, position, cause }) }
    }

    /// Whether this log has branched directly from `other`.
    #[must_use]
    pub fn is_child_of(&self, other: LogId) -> bool {
        self.fork.is_some_and(|fork| fork.parent == Some(other))
    }

    /// The part of the detail of the event that opens a session: `log=ID`, or
    /// `log=ID:PARENT:POSITION:CAUSE` with 0 for an unknown parent.
    #[must_use]
    pub fn to_detail(&self) -> String {
        let Some(Fork { parent, position, cause }) = self.fork else {
            return format!("log={}", self.id);
        };
        format!("log={}:{}:{}:{}", self.id, parent.unwrap_or(LogId(0)), position.0, cause.code())
    }

    /// Finds the identity among the parts of a detail, which commas separate.
    #[must_use]
    pub fn from_detail(detail: &str) -> Option<Self> {
        let mut fields = detail.split(',').find_map(|part| part.strip_prefix("log="))?.split(':');
        let id = |text| u64::from_str_radix(text, 16).ok();
        let identity = Self::new(id(fields.next()?)?);
        let Some(parent) = fields.next() else { return Some(identity) };
        let (parent, position) = (nonzero(id(parent)?), Position(fields.next()?.parse().ok()?));
        Some(identity.forked(parent, position, ForkCause::from_code(fields.next()?.parse().ok()?)))
    }
}

impl fmt::Display for LogId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{:016x}", self.0)
    }
}

impl fmt::Display for LogIdentity {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "log {}", self.id)?;
        let Some(Fork { parent, position, cause }) = self.fork else { return Ok(()) };
        match parent {
            Some(parent) => write!(out, " (branched from log {parent}")?,
            None => write!(out, " (branched from a log without an identity")?,
        }
        let cause = match cause {
            ForkCause::Restore => " by a restore or a promotion",
            ForkCause::KeepLog => " by keep-log",
            ForkCause::None | ForkCause::Unknown(_) => "",
        };
        write!(out, " at position {}{cause})", position.0)
    }
}

open_enum! {
    /// What the identity in a report means for the sender's directory.
    #[non_exhaustive]
    pub enum IdentityStage {
        /// The directory has no identity.
        None = 0,
        /// A backup or a standby has written the directory, as a copy of this log.
        Copy = 1,
        /// A leader has proposed the identity. A later leader may replace it.
        Proposed = 2,
        /// The identity is final.
        Established = 3,
        /// Only in the file: `coracle keep-log` has made the identity, and may not have changed the
        /// other files yet.
        Keeping = 4,
    }
}

message! {
    /// A cluster directory that the sender knows as one of its cluster.
    KnownDirectory { incarnation: i64 }
}

messages! {
    /// Messages about the identity of the log, between members on the consensus stream.
    #[non_exhaustive]
    pub enum MemberIdentity<'a>: schema 111 version 17 {
        /// Each member sends this to each other one when it changes, and every second.
        IdentityReport = 1500 {
            /// 0 if there is none.
            log_id: i64,
            /// 0 if there is none.
            parent_log_id: i64,
            fork_position: i64,
            /// The term of the leader that has proposed the identity, or -1.
            proposal_term_id: i64,
            /// The term in which the sender is in service, or -1.
            leadership_term_id: i64,
            member_id: i32,
            cluster_id: i32,
            stage: IdentityStage,
            fork_cause: ForkCause,
            flags: i32,
        } (directories: KnownDirectory)
    }
}

impl<'a> IdentityReport<'a> {
    /// A report with only a stage and an identity.
    #[must_use]
    pub fn new(stage: IdentityStage, identity: Option<LogIdentity>) -> Self {
        let fork = identity.and_then(|identity| identity.fork);
        Self {
            log_id: identity.map_or(0, |identity| identity.id.0.cast_signed()),
            parent_log_id: fork.and_then(|fork| fork.parent).map_or(0, |id| id.0.cast_signed()),
            fork_position: fork.map_or(0, |fork| fork.position.0),
            proposal_term_id: -1,
            leadership_term_id: -1,
            member_id: -1,
            cluster_id: 0,
            stage,
            fork_cause: fork.map_or(ForkCause::None, |fork| fork.cause),
            flags: 0,
            directories: crate::message::Group::default(),
        }
    }

    /// The identity in the report, if there is one.
    #[must_use]
    pub fn identity(&self) -> Option<LogIdentity> {
        let identity = LogIdentity { id: nonzero(self.log_id.cast_unsigned())?, fork: None };
        let parent = nonzero(self.parent_log_id.cast_unsigned());
        Some(match self.fork_cause {
            ForkCause::None => identity,
            cause => identity.forked(parent, Position(self.fork_position), cause),
        })
    }

    /// The encoded report.
    ///
    /// # Errors
    /// There are too many directories.
    pub fn to_bytes(&self) -> Result<Vec<u8>, EncodeError> {
        let mut bytes = alloc::vec![0; self.encoded_length()];
        self.encode(&mut bytes)?;
        Ok(bytes)
    }

    /// The bytes to append to another message.
    ///
    /// # Errors
    /// There are too many directories.
    pub fn to_trailer(&self) -> Result<Vec<u8>, EncodeError> {
        let mut bytes = self.to_bytes()?;
        bytes.extend(u32::try_from(bytes.len()).unwrap_or(u32::MAX).to_le_bytes());
        bytes.extend(MAGIC);
        Ok(bytes)
    }

    /// Decodes the trailer at the end of `bytes`; `None` if there is no valid one.
    #[must_use]
    pub fn from_trailer(bytes: &'a [u8]) -> Option<Self> {
        let (rest, length) = bytes.strip_suffix(&MAGIC)?.split_last_chunk()?;
        let start = rest.len().checked_sub(usize::try_from(u32::from_le_bytes(*length)).ok()?)?;
        Self::decode(&rest[start..]).ok()
    }
}

fn nonzero(id: u64) -> Option<LogId> {
    (id != 0).then_some(LogId(id))
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString as _;

    use super::*;
    use crate::cluster::peer::Peer;

    fn identities() -> [LogIdentity; 3] {
        let root = LogIdentity::new(u64::MAX);
        let fork = |parent| root.forked(parent, Position(640), ForkCause::KeepLog);
        [root, fork(Some(LogId(0xab))), fork(None)]
    }

    #[test]
    fn only_a_complete_trailer_is_decoded() {
        for identity in identities() {
            let report = IdentityReport::new(IdentityStage::Copy, Some(identity));
            let bytes = [&b"message"[..], &report.to_trailer().unwrap()].concat();
            assert_eq!(IdentityReport::from_trailer(&bytes).unwrap().identity(), Some(identity));
            assert!(
                (0..bytes.len()).all(|end| IdentityReport::from_trailer(&bytes[..end]).is_none())
            );
            assert!(
                (8..bytes.len()).all(|at| IdentityReport::from_trailer(&bytes[at..]).is_none())
            );
            assert_eq!(Peer::decode(&report.to_bytes().unwrap()), Ok(None));
        }
    }

    #[test]
    fn an_identity_is_found_in_the_detail_of_an_event() {
        for identity in identities() {
            let detail = format!("longest-message=8160,{}", identity.to_detail());
            assert_eq!(LogIdentity::from_detail(&detail), Some(identity));
        }
        for detail in ["", "longest-message=1", "log=", "log=xy", "log=1:2", "log=1:2:x:1"] {
            assert_eq!(LogIdentity::from_detail(detail), None, "{detail}");
        }
    }

    #[test]
    fn the_text_of_a_fork_names_parent_position_and_cause() {
        let text = "log ffffffffffffffff (branched from log 00000000000000ab at position 640 by \
                    keep-log)";
        assert_eq!(identities()[1].to_string(), text);
    }
}
