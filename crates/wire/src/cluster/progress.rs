//! The progress of members (docs/internals/progress.md): the message with which they report it to
//! each other, and the counters in which each member shows what it knows. Only Coracle has them.
//! Aeron and earlier versions of Coracle ignore the message.

use crate::counters::CounterTypeId;
use crate::message::messages;
use crate::open_enum::open_enum;

/// Counter with the code of this member's [`StallCause`]; 0 if the member is not stalled.
///
/// The key of each counter of this module begins with the cluster id, as an `i32`.
pub const STALL_CAUSE_TYPE: CounterTypeId = CounterTypeId(960);
/// Counter with the time for which this member has been stalled, in nanoseconds. It includes the
/// time before the stall was recognised.
pub const STALL_DURATION_TYPE: CounterTypeId = CounterTypeId(961);
/// Counter with the time for which the leader's commit position has stood still while entries wait
/// for it, in nanoseconds. Followers show what their leader reports.
pub const COMMIT_WAIT_TYPE: CounterTypeId = CounterTypeId(962);
/// Counter with the time for which the slowest service of this member has not advanced although it
/// has work, in nanoseconds. A snapshot counts as such a time.
pub const SERVICE_WAIT_TYPE: CounterTypeId = CounterTypeId(963);
/// Counter with the number of [sound](MemberCondition::Sound) members. Followers show what their
/// leader reports; -1 if that leader sends no reports.
pub const SOUND_MEMBERS_TYPE: CounterTypeId = CounterTypeId(964);
/// Counter with the id of the leader that this member follows, or its own id if it leads; else -1.
pub const LEADER_ID_TYPE: CounterTypeId = CounterTypeId(965);
/// One counter for each member, this one included, with the code of its [`MemberCondition`]. In the
/// key, the member id follows the cluster id, as an `i32`.
pub const MEMBER_CONDITION_TYPE: CounterTypeId = CounterTypeId(966);
/// Counter of the times that this member gave up its leadership because it was stalled.
pub const GIVE_WAY_COUNT_TYPE: CounterTypeId = CounterTypeId(967);
/// Counter with the code of the [`StallCause`] for which this member last gave way; 0 before.
pub const GIVE_WAY_CAUSE_TYPE: CounterTypeId = CounterTypeId(968);
/// Counter with the time without progress after which this member counts as stalled, in
/// nanoseconds. Services get longer.
pub const STALL_TIMEOUT_TYPE: CounterTypeId = CounterTypeId(969);
/// Counter with the time for which the services of this member have been behind while those of
/// another member kept up, in nanoseconds. It stays 0 if all members are equally slow, and during a
/// snapshot that this member takes alone.
pub const SERVICE_BEHIND_OTHERS_TYPE: CounterTypeId = CounterTypeId(970);

open_enum! {
    /// Why a member that runs makes no progress.
    #[non_exhaustive]
    pub enum StallCause {
        /// The member is not stalled.
        None = 0,
        /// Its disk or archive does not complete writes.
        Recording = 1,
        /// It leads, but its log does not reach the followers.
        Replication = 2,
        /// It receives the heartbeats of the leader, but not the log.
        Reception = 3,
        /// One of its services does not advance.
        Service = 4,
        /// One of its services advances, but is far behind the log.
        SlowService = 5,
        /// The state of one of its services differs from that of a majority.
        StateDiffers = 6,
        /// Its driver has no shared memory left.
        SharedMemory = 7,
        /// It leads, and clients reach the followers, but not this member.
        Ingress = 8,
    }
}

impl StallCause {
    /// The name in metrics, and of the section in docs/operating/repair.md.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Recording => "recording",
            Self::Replication => "replication",
            Self::Reception => "reception",
            Self::Service => "service",
            Self::SlowService => "slow-service",
            Self::StateDiffers => "state-differs",
            Self::SharedMemory => "shared-memory",
            Self::Ingress => "ingress",
            Self::Unknown(_) => "unknown",
        }
    }

    /// What is wrong, as a clause that may follow "member 1 is stalled: ".
    #[must_use]
    pub const fn description(self) -> &'static str {
        match self {
            Self::None => "it makes progress",
            Self::Recording => "its disk does not complete the writes of the log",
            Self::Replication => "its heartbeats reach the followers, but its log does not",
            Self::Reception => "it receives the heartbeats of the leader, but not the log",
            Self::Service => "its service does not advance",
            Self::SlowService => "its service is far behind the log",
            Self::StateDiffers => "the state of its service differs from that of a majority",
            Self::SharedMemory => "its driver has no shared memory left",
            Self::Ingress => "clients reach the followers, but not this leader",
            Self::Unknown(_) => "it reports a cause that this version does not know",
        }
    }

    /// What an operator can do, as a clause.
    #[must_use]
    pub const fn advice(self) -> &'static str {
        match self {
            Self::None => "nothing needs to be done",
            Self::Recording => {
                "check the disk or volume of its archive and cluster directory, and that the \
                 member gets CPU time"
            }
            Self::Replication | Self::Reception => {
                "check that the log, catch-up and archive ports are open between the members, and \
                 the MTU of the path with `coracle doctor`"
            }
            Self::Service => {
                "unless it migrates its state, find the call in which the service blocks, and \
                 restart the member"
            }
            Self::SlowService => "check the CPU time of its host, and what the service waits for",
            Self::StateDiffers => {
                "give it the program of the others, and rebuild its state \
                 (docs/services/state-hash.md)"
            }
            Self::SharedMemory => "enlarge or free the file system of the driver's directory",
            Self::Ingress => "check that clients reach its ingress port, and that it reaches them",
            Self::Unknown(_) => "read the error log of that member",
        }
    }
}

/// What one member knows of another one, or of itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum MemberCondition {
    /// The member leads or follows, its election is complete, it is not stalled, and it has all
    /// its files.
    Sound,
    /// The member runs, but makes no progress.
    Stalled(StallCause),
    /// No message of the member has arrived for the heartbeat timeout.
    Unheard,
    /// The member starts, takes part in an election, or catches up.
    Electing,
    /// The member has never sent a report, and would send this follower no other message either: it
    /// is down, or runs Aeron or an earlier version of Coracle.
    Unknown,
    /// The member is in service, but lacks events of the feed that others may have, or cannot
    /// write them.
    Incomplete,
}

impl MemberCondition {
    /// The value of a counter of the type [`MEMBER_CONDITION_TYPE`].
    #[must_use]
    pub const fn code(self) -> i64 {
        match self {
            Self::Sound => 0,
            Self::Stalled(cause) => cause.code() as i64,
            Self::Unheard => -1,
            Self::Electing => -2,
            Self::Unknown => -3,
            Self::Incomplete => -4,
        }
    }

    /// The condition with this [code](Self::code).
    #[must_use]
    pub fn from_code(code: i64) -> Self {
        match i32::try_from(code) {
            Ok(0) => Self::Sound,
            Ok(-1) => Self::Unheard,
            Ok(-2) => Self::Electing,
            Ok(-4) => Self::Incomplete,
            Ok(code) if code > 0 => Self::Stalled(StallCause::from_code(code)),
            _ => Self::Unknown,
        }
    }
}

open_enum! {
    /// How well a member would lead, from best to worst. In an election, a member lets those with
    /// a better rank become candidates first.
    #[non_exhaustive]
    pub enum Rank {
        /// Nothing is known against the member.
        Fit = 0,
        /// The member gave up its leadership within the last minute, and follows again. Or its wall
        /// clock is wrong.
        Recovered = 1,
        /// Its service or its recording is behind.
        Behind = 2,
        /// The member is stalled, or gave up its leadership and does not follow yet.
        Stalled = 3,
        /// Its state differs from that of a majority.
        StateDiffers = 4,
    }
}

/// Flag of a [`ProgressReport`]: the sender leads or follows, and its election is complete.
pub const IN_SERVICE: i32 = 1;
/// Flag of a [`ProgressReport`]: the sender votes, and its disk and services keep up with the part
/// of the log that it has received.
pub const ABLE: i32 = 2;
/// Flag of a [`ProgressReport`]: the sender led the term of the report, and has given way.
pub const GAVE_WAY: i32 = 4;
/// Flag of a [`ProgressReport`]: the sender has been in service since its start.
pub const HAS_SERVED: i32 = 8;
/// Flag of a [`ProgressReport`]: see [`MemberCondition::Incomplete`].
pub const INCOMPLETE: i32 = 256;
/// Flag of a [`ProgressReport`]: the sender has just started, and waits for the receiver's report.
pub const AWAITS_REPORTS: i32 = 512;

messages! {
    /// Messages about progress, between members on the consensus stream.
    #[non_exhaustive]
    pub enum MemberProgress: schema 111 version 17 {
        /// Each member sends this to each other one, in every other heartbeat interval, and when
        /// its rank, stall, flags or leader change.
        ProgressReport = 1400 {
            /// The term in which the sender leads or follows, or did so last.
            leadership_term_id: i64,
            /// The end of its recording.
            log_position: i64,
            /// Up to where all its services have executed the log.
            service_position: i64,
            /// From a leader: see [`COMMIT_WAIT_TYPE`].
            commit_wait_ns: i64,
            /// How many clients it has reached and redirected since its start.
            redirect_count: i64,
            member_id: i32,
            cluster_id: i32,
            /// The leader that it follows, its own id if it leads, or -1.
            leader_member_id: i32,
            stall: StallCause,
            rank: Rank,
            flags: i32,
            /// How many [`ABLE`] members it hears, itself included, the receiver excluded.
            able_count: i32,
            /// How many members are sound, as far as it knows.
            sound_count: i32,
            /// The directory of the receiver of which the following fields speak; 0 for none.
            receiver_incarnation: i64 = 0,
            /// The highest candidate term that the sender has seen with that directory.
            receiver_candidate_term_id: i64 = -1,
            /// Term and end of the committed entries that the receiver had synced there.
            receiver_log_term_id: i64 = -1,
            receiver_log_position: i64 = 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::peer::Peer;
    use crate::message::Message as _;

    #[test]
    fn a_report_is_skipped_by_other_decoders_and_refused_if_truncated() {
        let report = ProgressReport {
            leadership_term_id: 3,
            log_position: 960,
            service_position: 864,
            commit_wait_ns: 0,
            redirect_count: 2,
            member_id: 1,
            cluster_id: 7,
            leader_member_id: 0,
            stall: StallCause::Unknown(99),
            rank: Rank::Behind,
            flags: IN_SERVICE,
            able_count: 1,
            sound_count: 2,
            receiver_incarnation: 0,
            receiver_candidate_term_id: -1,
            receiver_log_term_id: -1,
            receiver_log_position: 0,
        };
        let mut bytes = [0; 112];
        assert_eq!(report.encode(&mut bytes), Ok(112));
        assert_eq!(MemberProgress::decode(&bytes), Ok(Some(report.into())));
        assert_eq!(Peer::decode(&bytes), Ok(None));
        assert!(MemberProgress::decode(&bytes[..111]).is_err());
    }

    #[test]
    fn each_condition_is_found_by_its_code() {
        use MemberCondition as C;
        let stalled = [StallCause::Recording, StallCause::Unknown(99)].map(C::Stalled);
        let others = [C::Sound, C::Unheard, C::Electing, C::Unknown, C::Incomplete];
        for condition in others.into_iter().chain(stalled) {
            assert_eq!(C::from_code(condition.code()), condition);
        }
        assert_eq!(C::from_code(i64::MAX), C::Unknown);
    }
}
