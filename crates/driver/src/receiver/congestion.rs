//! Congestion control: the window that a receiver offers to the sender.

mod cubic;

use runtime::Nanos;

use crate::config::{CongestionName, LossConfig};
pub(crate) use cubic::Cubic;

/// What the receiver found when it last searched an image for gaps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RebuildOutcome {
    /// Whether a gap was found that is new or has changed.
    pub(crate) has_loss: bool,
    /// Whether the slowest subscriber has passed the position of the last status message.
    pub(crate) has_consumed: bool,
}

/// Congestion control of one image.
#[derive(Debug)]
pub(crate) enum Congestion {
    /// A window that never changes.
    Static { window: i32 },
    /// A window that shrinks on loss and grows with time.
    Cubic(Cubic),
}

impl Congestion {
    /// `window_max` and `mtu` are in bytes.
    pub(crate) fn new(
        name: CongestionName,
        window_max: i32,
        mtu: i32,
        config: &LossConfig,
        now: Nanos,
    ) -> Self {
        match name {
            CongestionName::Static => Self::Static { window: window_max },
            CongestionName::Cubic => Self::Cubic(Cubic::new(window_max, mtu, config, now)),
        }
    }

    /// The receiver window in bytes.
    pub(crate) fn window(&self) -> i32 {
        match self {
            Self::Static { window } => *window,
            Self::Cubic(cubic) => cubic.window(),
        }
    }

    /// The largest receiver window in bytes.
    pub(crate) fn window_max(&self) -> i32 {
        match self {
            Self::Static { window } => *window,
            Self::Cubic(cubic) => cubic.window_max(),
        }
    }

    /// Updates the window after the receiver has searched the image for gaps. Returns whether a
    /// status message has to be sent now.
    pub(crate) fn on_rebuild(&mut self, outcome: RebuildOutcome, now: Nanos) -> bool {
        match self {
            Self::Static { .. } => false,
            Self::Cubic(cubic) => cubic.on_rebuild(outcome, now),
        }
    }
}
