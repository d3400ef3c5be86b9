//! The steps in which a follower joins its leader's log: the live log, or a replay of the part that
//! it lacks (catch-up).

use crate::context::Context;
use crate::interface::action::ServiceAction;

/// What a join waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Join {
    /// Waits for the subscription that receives a catch-up, and for its endpoint, to which the
    /// leader sends the replay. A join of the live log begins with `AwaitImage` instead.
    Subscribing,
    AwaitImage,
    AwaitRecording,
    AwaitServices {
        /// Whether the services were asked to join.
        is_sent: bool,
    },
    Joined,
}

impl Join {
    /// Number of the step in a digest: see [`crate::context::digest`].
    pub(super) fn code(self) -> i64 {
        match self {
            Self::Subscribing => 0,
            Self::AwaitImage => 1,
            Self::AwaitRecording => 2,
            Self::AwaitServices { is_sent } => 3 + i64::from(is_sent),
            Self::Joined => 5,
        }
    }
}

/// Asks the services to join the log once they have acknowledged all earlier requests. Completes
/// the join once all services have joined.
pub(super) fn advance_services(ctx: &mut Context, join: &mut Join, session_id: i32) {
    match join {
        Join::AwaitServices { .. } if ctx.control.follower_snapshot.is_recording_only() => {
            *join = Join::Joined;
            ctx.control.follower_snapshot.record_only(true);
        }
        Join::AwaitServices { is_sent: false } if ctx.state.services.is_idle() => {
            *join = Join::AwaitServices { is_sent: true };
            ctx.join_log(ServiceAction::JoinLog {
                from: ctx.log.position,
                to: None,
                session_id,
                is_startup: false,
                is_leader: false,
            });
        }
        Join::AwaitServices { is_sent: true } if ctx.state.services.is_joined() => {
            *join = Join::Joined
        }
        _ => {}
    }
}
