//! The clocks of members, and the time for which the cluster has run (docs/internals/time.md).
//! Aeron and earlier versions of Coracle skip these messages.

use crate::message::messages;

/// While the clocks are behind the log, its time runs slower than real time by 1 / `SLOWDOWN`. So
/// they catch up by one hour in eight hours.
pub const SLOWDOWN: i64 = 8;

messages! {
    /// Messages about time.
    #[non_exhaustive]
    pub enum ClockMessage: schema 111 version 17 {
        /// From each member to each other one, every 200 ms and after a step of its wall clock.
        ClockReport = 2080 {
            /// The sender's wall clock, since 1970.
            wall_ns: i64,
            member_id: i32,
            cluster_id: i32,
            /// The sender's wall clock shows the time on which a quorum has agreed.
            is_right: bool,
        }
        /// An entry of the log, from format 5 on. It precedes a jump of the log's time, and follows
        /// a change of its pace.
        RunningTime = 2081 {
            /// The time of the log from here on.
            time_ms: i64,
            /// By the leader's monotonic clock: since the last such entry, or since the term began,
            /// the cluster resumed or the format came into force, whichever is latest.
            elapsed_ms: i64,
            /// The time of the log runs slower from here on: see [`SLOWDOWN`].
            is_slow: bool,
        }
        /// In the container's part of a snapshot: a stretch of the log whose time has no jump.
        SnapshotStretch = 2082 {
            /// The time of the log at its beginning.
            time_ms: i64,
            /// The running time there.
            running_ms: i64,
            is_slow: bool,
        }
        /// Follows the stretches.
        SnapshotTimeline = 2083 {
            /// The time of the last event, in the unit of the log.
            timestamp: i64,
            /// What the time of idempotency keys is ahead of the running time.
            key_lead_ms: i64,
            /// Whether the leader announces jumps, as it does from format 5 on.
            is_announced: bool,
        }
    }
}

/// The real time in which the time of the log advances by `span`.
#[must_use]
pub const fn real_span(span: i64, is_slow: bool) -> i64 {
    if is_slow { span.saturating_add(span / (SLOWDOWN - 1)) } else { span }
}

/// How far the time of the log advances in the real time `span`.
#[must_use]
pub const fn log_span(span: i64, is_slow: bool) -> i64 {
    if is_slow { span - span / SLOWDOWN } else { span }
}
