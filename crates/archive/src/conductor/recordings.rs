//! Starts and stops recordings.
//!
//! When the image of a recorded stream arrives, the conductor writes the catalog entry and requests
//! the position counter. The conductor waits until the counter exists. If syncs are enabled, it
//! also waits until the entry is synced. Then the conductor signals the start to the client, and
//! the recorder begins to write. At the end, the recorder publishes the last position. The
//! conductor writes this position into the entry, signals the end, and closes the counter.

mod images;
mod subscriptions;

use client::{Counter, CounterReader, Image, Pending, Subscription};
use wire::time::Now;

use super::Conductor;
use crate::recorder::pace::RateLimiter;
pub(crate) use images::HistorySync;

/// A subscription whose images are recorded.
pub(super) struct RecordingSubscription {
    pub(super) id: i64,
    /// See [`subscription_key`](super::channel::subscription_key). `None` once a client has stopped
    /// one of this subscription's recordings by its recording id. The subscription then lasts only
    /// until its other recordings end.
    pub(super) key: Option<String>,
    pub(super) stream_id: i32,
    /// The channel of the subscription: `stripped_channel`, with the prefix `aeron-spy:` if it is a
    /// spy.
    pub(super) channel: String,
    /// The channel that the client requested.
    original_channel: String,
    /// The requested channel with only those parameters that the catalog keeps.
    stripped_channel: String,
    control_session_id: i64,
    correlation_id: i64,
    is_auto_stop: bool,
    /// The recording to extend; `None` starts a new one.
    recording_to_extend: Option<i64>,
    /// The rate limit that the channel requests for each recording.
    rate_limiter: Option<RateLimiter>,
    state: SubscriptionState,
}

enum SubscriptionState {
    Adding(Pending<Subscription>),
    Active(Subscription),
}

/// A recording in progress.
pub(super) struct ActiveRecording {
    subscription_id: i64,
    control_session_id: i64,
    correlation_id: i64,
    /// Position at which the image was joined, and so the first position to record.
    join_position: i64,
    is_extension: bool,
    /// Whether the recording has to end before its image does, for example by a client's request.
    is_aborted: bool,
    state: RecordingState,
}

enum RecordingState {
    /// Waits for the counter, and for the sync of the catalog entry if syncs are enabled. `barrier`
    /// is the number of this sync, or 0 if no sync is needed.
    Starting { counter: Pending<Counter>, image: Image, barrier: u64 },
    /// The recorder writes the image into segment files.
    Recording { position: CounterReader },
}

impl Conductor {
    /// Handles new subscriptions and images, and starts recordings that are ready.
    pub(super) fn step_recordings(&mut self, now: Now) -> usize {
        let mut done = 0;
        // Each step can change the maps, so the next id is looked up after each step.
        let mut next = i64::MIN;
        while let Some((&id, _)) = self.subscriptions.range(next..).next() {
            next = id + 1;
            done += self.step_subscription(id, now);
        }
        let mut next = i64::MIN;
        while let Some((&id, active)) = self.active_recordings.range(next..).next() {
            next = id + 1;
            if active.is_starting() {
                done += self.step_start(id, now);
            }
        }
        done
    }
}

impl ActiveRecording {
    const fn is_starting(&self) -> bool {
        matches!(self.state, RecordingState::Starting { .. })
    }
}
