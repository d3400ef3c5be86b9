//! Decides whether a socket sends segmented messages.

use std::time::{Duration, Instant};

/// How long a socket sends single datagrams after the kernel refused a segmented message.
const SEGMENTATION_PAUSE: Duration = Duration::from_secs(60);

/// Whether a socket sends segmented messages.
pub(super) struct Segmentation {
    /// Whether the kernel supports segmented messages and the caller of `BatchSocket::new`
    /// requested them.
    pub(super) is_available: bool,
    /// When the socket sends segmented messages again, after the kernel refused one.
    pub(super) paused_until: Option<Instant>,
    /// How often the kernel refused a segmented message.
    pub(super) refused: u64,
}

impl Segmentation {
    /// Whether to send segmented messages now. Reads the clock only during a pause.
    pub(super) fn is_on(&mut self) -> bool {
        if self.paused_until.is_some_and(|end| end <= Instant::now()) {
            self.paused_until = None;
        }
        self.is_available && self.paused_until.is_none()
    }

    pub(super) fn on_refused(&mut self) {
        self.refused += 1;
        self.paused_until = Some(Instant::now() + SEGMENTATION_PAUSE);
    }
}
