//! The messages and files of a cluster (docs/internals/cluster-protocol.md). A conversation
//! consists of the messages that one side sends to another. Each conversation has its own source
//! file:
//!
//! | conversation | direction | stream |
//! |---|---|---|
//! | [`ingress`] | client to member | 101 |
//! | [`egress`] | consensus module and services to client | 102, or as the client requests |
//! | [`log`] | leader to all members, which record it | 100 |
//! | [`service`] | consensus module to its services, and services to the module | 104 and 105 |
//! | [`peer`] | member to member | 108 |
//! | [`introduction`] | member to member, appended to messages of [`peer`]; only Coracle | 108 |
//! | [`transfer`] | member to member, and between leader and client; only Coracle | 108, 101, 102 |
//! | [`query`] | client, members and services, for reads without the log; only Coracle | 101, 108 and others |
//! | [`backup`] | backup or standby to member | 108; the request names the stream of the answer |
//! | [`retention`] | member to member, and consensus module to its services; only Coracle | 108 and 104 |
//! | [`state_hash`] | service to consensus module, and member to member; only Coracle | 105 and 108 |
//! | [`progress`] | member to member; only Coracle | 108 |
//! | [`identity`] | member to member, and member to backup or standby; only Coracle | 108 |
//! | [`snapshot`] | service to archive, and consensus module to archive | 106 and 107 |
//!
//! A message that belongs to several conversations is declared in one of them, and the others refer
//! to it. Unknown ids, positions and terms are encoded as -1. The messages have schema 111 version
//! 17. Aeron 1.51.0 has version 16, which lacks only
//! [`ack_required`](service::ServiceTerminationPosition::ack_required).
//!
//! [`mark`], [`node_state`] and [`recording_log`] describe the files in the cluster directory of a
//! member.

pub mod backup;
pub mod clock;
pub mod egress;
pub mod feed;
pub mod files;
pub mod fingerprint;
pub mod identity;
pub mod ingress;
pub mod introduction;
pub mod log;
pub mod mark;
pub mod member_list;
pub mod node_state;
pub mod operator;
pub mod peer;
pub mod private_events;
pub mod progress;
pub mod proof;
pub mod query;
pub mod recording_log;
pub mod repair;
pub mod retention;
pub mod rules;
pub mod service;
pub mod snapshot;
pub mod snapshot_join;
pub mod state_hash;
pub mod tables;
pub mod topics;
pub mod transfer;

use crate::bytes::SemanticVersion;
use crate::open_enum::open_enum;

/// Version of the protocol between clients and cluster. A member refuses a client that has another
/// major version.
pub const CLIENT_PROTOCOL_VERSION: SemanticVersion = SemanticVersion::new(0, 3, 0);
/// Version of the protocol between members. Members send it, but do not compare it.
pub const CONSENSUS_PROTOCOL_VERSION: SemanticVersion = SemanticVersion::new(1, 0, 0);

open_enum! {
    /// The unit of the cluster time, in which members write the time stamps in the log.
    pub enum TimeUnit {
        /// Milliseconds. Also the unit if a message does not have the field.
        Millis = 0,
        /// Microseconds.
        Micros = 1,
        /// Nanoseconds.
        Nanos = 2,
    }
}

open_enum! {
    /// Why a client session ended.
    pub enum CloseReason {
        /// The client closed it.
        ClientAction = 0,
        /// A service closed it.
        ServiceAction = 1,
        /// The client sent nothing for the session timeout, or its ingress disconnected. This
        /// reason is also used when a member becomes leader in its first election since it started,
        /// because it then closes all open sessions.
        Timeout = 2,
    }
}

impl CloseReason {
    /// The null value of SBE: the session is open. It occurs only in snapshots.
    pub const NONE: Self = Self::Unknown(i32::MIN);
}

open_enum! {
    /// The current role of a member.
    pub enum Role {
        /// The member follows a leader, or does not know a leader yet.
        Follower = 0,
        /// The member requests votes.
        Candidate = 1,
        /// The member leads the cluster.
        Leader = 2,
    }
}

/// The first port of member 0, unless members and clients are given another one.
pub const BASE_PORT: u16 = 9_000;
