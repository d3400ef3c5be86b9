//! Plans and sends the status messages of an image, which tell the sender how far it may send.

use runtime::Nanos;
use wire::control::ErrorCode;
use wire::counters::SystemCounter;
use wire::frame::{ErrorFrame, ResponseSetup, StatusMessage, flags};

use super::{Feedback, ReceiverImage};
use crate::shared::ImageState;

/// The last status message, and the content of the next one.
#[derive(Clone, Copy, Debug)]
pub(super) struct StatusPlan {
    pub(super) sent_position: i64,
    /// `None` if the next periodic status message is due at once.
    pub(super) sent_at: Option<Nanos>,
    /// Position and window of the next status message.
    pub(super) position: i64,
    pub(super) window: i32,
    /// Whether to send the next status message without waiting for the timeout.
    pub(super) is_due: bool,
    /// Whether the sender needs status messages only as signs of life.
    pub(super) is_quiet: bool,
}

/// Longest time between two status messages of a quiet stream. A client sends a keep-alive each
/// second, whose acknowledgement then makes periodic messages unnecessary.
const QUIET_STATUS_INTERVAL: Nanos = Nanos::from_millis(1_500);

impl ReceiverImage {
    /// Longest time from the last status message to the next one.
    pub(super) fn status_interval(&self) -> Nanos {
        let usual = self.settings.status_timeout;
        if self.status.is_quiet { usual.max(QUIET_STATUS_INTERVAL) } else { usual }
    }

    /// Plans a status message if the window has changed, or if congestion control forces a message.
    /// Also plans one if the slowest subscriber has consumed more than a quarter of the window
    /// since the last planned message.
    pub(super) fn plan_status(&mut self, slowest: i64, is_forced: bool, now: Nanos) {
        let window = self.congestion.window();
        if let Some(link) = &mut self.link {
            let (offered, step) = (link.offer(slowest, now), link.step_min());
            if offered > window || self.status.window > window {
                return self.plan_wide_status(slowest, offered, step);
            }
        }
        let mut planned = self.status.position;
        if self.settings.may_be_quiet && slowest > planned {
            // The next periodic message acknowledges everything, so that the sender can be quiet.
            planned = self.status.sent_position;
            (self.status.position, self.status.is_quiet) = (slowest, false);
        }
        let has_moved = slowest > planned + i64::from(window / 4);
        if !is_forced && !has_moved && window == self.status.window {
            return;
        }
        if window != self.status.window {
            self.shared.set_window(window);
            if let Some((_, counter)) = &mut self.counters.cubic {
                counter.set_release(i64::from(window));
            }
        }
        self.status.position = slowest.max(self.status.position);
        self.status.window = window;
        self.status.is_due = true;
    }

    /// The same for a window that is wider than the first one: plans a message if the sender's
    /// limit has risen by `step`, or the position by a quarter of the window.
    fn plan_wide_status(&mut self, slowest: i64, window: i32, step: i64) {
        let status = &mut self.status;
        status.is_quiet &= slowest <= status.position;
        let limit = status.position + i64::from(status.window);
        status.is_due |= slowest + i64::from(window) >= limit + step
            || slowest > status.sent_position + i64::from(window / 4);
        if status.is_due || slowest + i64::from(window) == limit {
            (status.position, status.window) = (slowest.max(status.position), window);
        }
    }

    /// Sends the status message of a draining image if it is still due. The message tells the
    /// sender that this receiver leaves. Called before the image is released.
    pub(crate) fn send_last_status(&mut self, feedback: &mut dyn Feedback, now: Nanos) {
        if self.state == ImageState::Draining && self.status.is_due {
            self.send_status(feedback, false, now);
        }
    }

    /// Sends a status message. If a subscriber has rejected the image, sends an error frame with
    /// the reason instead.
    ///
    /// `is_periodic` is true if the message is due because of the time since the last one. The
    /// session id of the response stream is sent only with such a message.
    pub(super) fn send_status(
        &mut self,
        feedback: &mut dyn Feedback,
        is_periodic: bool,
        now: Nanos,
    ) {
        let shape = self.shared.shape;
        let liveness = self.settings.liveness_timeout;
        self.status.sent_at = Some(now);
        self.status.is_due = false;
        if let Some(reason) = &self.rejection {
            let error = ErrorFrame {
                session_id: shape.session,
                stream_id: shape.stream,
                receiver_id: self.settings.receiver_id,
                group_tag: self.settings.group_tag,
                code: ErrorCode::IMAGE_REJECTED.0,
                text: reason.as_bytes(),
            };
            // Has room for the frame's header and the longest reason (1023 bytes).
            let mut frame = [0; 2048];
            let length = error.encode(&mut frame).unwrap_or(0);
            let frame = &frame[..length];
            self.connections
                .for_each_live(now, |transport, to| feedback.send(transport, to, frame));
            self.system.increment(SystemCounter::ErrorFramesSent);
            return;
        }
        if let (Some(session), true) = (self.response_session, is_periodic) {
            let setup = ResponseSetup {
                session_id: shape.session,
                stream_id: shape.stream,
                response_session_id: session,
            };
            let frame = setup.to_bytes();
            self.connections
                .for_each_live(now, |transport, to| feedback.send(transport, to, &frame));
        }
        let is_ending = self.state == ImageState::Draining;
        let message = StatusMessage {
            flags: match (is_ending, self.settings.may_be_quiet) {
                (true, _) => flags::END_OF_STREAM,
                (false, true) => flags::QUIET,
                (false, false) => 0,
            },
            session_id: shape.session,
            stream_id: shape.stream,
            consumption_term_id: shape.term_id(self.status.position),
            consumption_term_offset: shape.offset(self.status.position),
            receiver_window: self.status.window,
            receiver_id: self.settings.receiver_id,
            group_tag: self.settings.group_tag,
        };
        let (frame, length) = message.to_bytes();
        let frame = &frame[..length];
        self.connections.for_each_live(now, |transport, to| feedback.send(transport, to, frame));
        self.system.increment(SystemCounter::StatusMessagesSent);
        self.status.sent_position = self.status.position;
        self.status.is_quiet = self.settings.may_be_quiet && !is_ending && self.has_had_packet;
        self.shared.log.set_active_transport_count(self.connections.live_count(now, liveness));
    }
}
