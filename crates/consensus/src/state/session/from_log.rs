//! Sessions as a member reads them from the log or from a snapshot.

use alloc::string::ToString;
use alloc::vec::Vec;

use wire::position::Position;
use wire::time::Nanos;

use super::{Session, Stage};
use crate::id::CorrelationId;
use crate::interface::close_reason::CloseReason;

impl Session {
    /// A session as read from the log or from a snapshot.
    pub(crate) fn from_log(
        correlation_id: CorrelationId,
        response_stream_id: i32,
        response_channel: &str,
        opened: Position,
        now: Nanos,
    ) -> Self {
        Self {
            correlation_id,
            response_stream_id,
            response_channel: response_channel.to_string(),
            principal: Vec::new(),
            opened,
            stage: Stage::Open,
            is_closed_by_service: false,
            last_activity: now,
            is_missing: false,
            is_ok_sent: false,
        }
    }

    pub(crate) fn with_principal(mut self, principal: &[u8]) -> Self {
        self.principal = principal.to_vec();
        self
    }

    /// Marks a session as read from a snapshot: its client has already got the OK event. `reason`
    /// is set if the session was closing.
    pub(crate) fn restored(mut self, reason: Option<CloseReason>) -> Self {
        self.is_ok_sent = true;
        if let Some(reason) = reason {
            self.stage = Stage::Closing(reason);
            self.is_closed_by_service = reason == CloseReason::ServiceAction;
        }
        self
    }
}
