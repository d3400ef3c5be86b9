//! State of one publication or image that two agents share: the log, positions and a few atomics.
//!
//! The documentation of each atomic names the agent that writes it. State that is not shared
//! belongs to a single agent. The other agents send messages to that agent to change its state.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU8, Ordering};

use memory::counters::CounterReader;
use memory::log::LogBuffer;
use runtime::Nanos;
use wire::position::{FRAME_ALIGNMENT, Position, SessionId, StreamId, TermId};

/// Makes a subscriber position valid. Clients write these positions and may write anything. So the
/// position is limited to the range from 0 to `ceiling`, and rounded down to a multiple of the
/// frame alignment. The log cannot be read at other positions.
pub(crate) fn valid_position(written: i64, ceiling: i64) -> i64 {
    written.clamp(0, ceiling.max(0)) & !(i64::from(FRAME_ALIGNMENT) - 1)
}

/// The pages of an elastic log are released in steps of this many bytes.
pub(crate) fn release_step(term_length: i32) -> i64 {
    i64::from(term_length / 8).min(64 << 10)
}

/// A stream may be quiet only if the timeout for its silent peer is at least this long.
pub(crate) const QUIET_TIMEOUT_MIN: Nanos = Nanos::from_secs(5);

/// The position below which the receiver of an elastic stream needs nothing any more.
pub(crate) struct Acknowledged {
    position: AtomicI64,
    step: i64,
}

impl Acknowledged {
    fn new(term_length: i32) -> Self {
        Self { position: AtomicI64::new(0), step: release_step(term_length) }
    }

    pub(crate) fn get(&self) -> i64 {
        self.position.load(Ordering::Acquire)
    }

    /// Returns whether the position has reached another step. Has one caller for each stream.
    pub(crate) fn raise(&self, position: i64) -> bool {
        let before = self.position.load(Ordering::Relaxed);
        self.position.store(position.max(before), Ordering::Release);
        position / self.step > before / self.step
    }
}

/// The ids and lengths of a stream, which never change. Converts between positions and terms.
/// Lengths are in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct StreamShape {
    pub(crate) session: SessionId,
    pub(crate) stream: StreamId,
    pub(crate) initial_term_id: TermId,
    pub(crate) term_length: i32,
    pub(crate) mtu: i32,
}

impl StreamShape {
    /// A position shifted to the right by this number of bits is a term count.
    pub(crate) const fn bits(&self) -> u32 {
        self.term_length.trailing_zeros()
    }

    /// Number of terms before the one that holds a position.
    #[allow(clippy::cast_possible_truncation)] // Term counts are below 2^31 by construction.
    pub(crate) fn term_count(&self, position: i64) -> i32 {
        (position >> self.bits()) as i32
    }

    pub(crate) fn position(&self, term_id: TermId, offset: i32) -> i64 {
        Position::compute(term_id, offset, self.bits(), self.initial_term_id).0
    }

    pub(crate) fn term_id(&self, position: i64) -> TermId {
        Position(position).term_id(self.bits(), self.initial_term_id)
    }

    pub(crate) fn offset(&self, position: i64) -> i32 {
        Position(position).term_offset(self.term_length)
    }
}

/// The state of a network publication that conductor and sender share.
pub(crate) struct PublicationShared {
    pub(crate) registration_id: i64,
    pub(crate) shape: StreamShape,
    pub(crate) log: LogBuffer,
    /// Written by the sender.
    pub(crate) sender_position: CounterReader,
    /// Written by the sender, for an elastic log.
    pub(crate) acknowledged: Acknowledged,
    /// Whether spies alone can make the publication connected (`ssc=`).
    pub(crate) spies_simulate_connection: bool,
    /// Written by the sender: whether any receiver is connected, that is, sends status messages.
    has_receivers: AtomicBool,
    /// Written by the sender: whether flow control has enough receivers.
    has_required_receivers: AtomicBool,
    /// Written by the sender: whether the only receiver has signalled the end of the stream.
    has_received_unicast_eos: AtomicBool,
    /// One flag for all publications of the driver. If it is set, the next pass of the conductor
    /// updates the limits of all publications, including idle and unconnected ones. The sender sets
    /// the flag when `has_receivers` or `has_required_receivers` changes. The conductor sets the
    /// flag in each timer pass, and clears it when it updates the limits.
    must_update_all: Arc<AtomicBool>,
    /// Written by the conductor: whether there are spies.
    has_spies: AtomicBool,
    /// Written by the conductor: position of the furthest spy. Has no meaning without spies.
    spy_position: AtomicI64,
    /// Written by the conductor: whether the publication was revoked.
    is_revoked: AtomicBool,
    /// Written by the conductor: where the stream ends; `i64::MAX` until the publication is closed
    /// or revoked.
    end_position: AtomicI64,
}

impl PublicationShared {
    pub(crate) fn new(
        registration_id: i64,
        shape: StreamShape,
        log: LogBuffer,
        sender_position: CounterReader,
        spies_simulate_connection: bool,
        must_update_all: Arc<AtomicBool>,
    ) -> Self {
        Self {
            registration_id,
            shape,
            log,
            sender_position,
            acknowledged: Acknowledged::new(shape.term_length),
            spies_simulate_connection,
            has_receivers: AtomicBool::new(false),
            has_required_receivers: AtomicBool::new(false),
            has_received_unicast_eos: AtomicBool::new(false),
            must_update_all,
            has_spies: AtomicBool::new(false),
            spy_position: AtomicI64::new(0),
            is_revoked: AtomicBool::new(false),
            end_position: AtomicI64::new(i64::MAX),
        }
    }

    pub(crate) fn has_receivers(&self) -> bool {
        self.has_receivers.load(Ordering::Acquire)
    }

    /// Called by the sender.
    pub(crate) fn set_receivers(&self, has_receivers: bool, has_required_receivers: bool) {
        // Relaxed: only the sender, which calls this function, writes the two flags.
        let has_changed = self.has_receivers.load(Ordering::Relaxed) != has_receivers
            || has_receivers
                && self.has_required_receivers.load(Ordering::Relaxed) != has_required_receivers;
        self.has_receivers.store(has_receivers, Ordering::Release);
        self.has_required_receivers.store(has_required_receivers, Ordering::Release);
        if has_changed {
            // Release: pairs with the swap in `Conductor::update_streams`, which then sees the
            // receivers.
            self.must_update_all.store(true, Ordering::Release);
        }
    }

    /// Whether publishers see the publication as connected.
    pub(crate) fn is_connected(&self) -> bool {
        let by_receivers =
            self.has_receivers() && self.has_required_receivers.load(Ordering::Acquire);
        by_receivers || (self.spies_simulate_connection && self.has_spies())
    }

    pub(crate) fn has_received_unicast_eos(&self) -> bool {
        self.has_received_unicast_eos.load(Ordering::Acquire)
    }

    /// Called by the sender.
    pub(crate) fn set_received_unicast_eos(&self, is_received: bool) {
        self.has_received_unicast_eos.store(is_received, Ordering::Release);
    }

    pub(crate) fn has_spies(&self) -> bool {
        self.has_spies.load(Ordering::Acquire)
    }

    pub(crate) fn spy_position(&self) -> i64 {
        self.spy_position.load(Ordering::Acquire)
    }

    /// Called by the conductor with the position of the furthest spy; `None` without spies.
    pub(crate) fn set_spies(&self, position_max: Option<i64>) {
        if let Some(position) = position_max {
            self.spy_position.store(position, Ordering::Release);
        }
        self.has_spies.store(position_max.is_some(), Ordering::Release);
    }

    pub(crate) fn is_revoked(&self) -> bool {
        self.is_revoked.load(Ordering::Acquire)
    }

    /// Called by the conductor.
    pub(crate) fn revoke(&self) {
        self.is_revoked.store(true, Ordering::Release);
    }

    /// Where the stream ends; `i64::MAX` until the publication is closed or revoked.
    pub(crate) fn end_position(&self) -> i64 {
        self.end_position.load(Ordering::Acquire)
    }

    /// Called by the conductor.
    pub(crate) fn set_end_position(&self, position: i64) {
        self.end_position.store(position, Ordering::Release);
    }
}

/// State of an image, as set by the receiver.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ImageState {
    /// The receiver stores the data of the image.
    Active,
    /// The stream has ended or was revoked, or the image has no subscribers. The receiver stores no
    /// more data, and sets the end-of-stream flag in its status messages.
    Draining,
    /// Nothing arrived for the image liveness timeout, so the receiver has dropped the image.
    Gone,
}

/// The state of an image that conductor and receiver share.
pub(crate) struct ImageShared {
    pub(crate) correlation_id: i64,
    pub(crate) shape: StreamShape,
    pub(crate) log: LogBuffer,
    /// Written by the receiver: no data is missing below this position.
    pub(crate) rebuild_position: CounterReader,
    /// Written by the receiver, for an elastic log.
    pub(crate) acknowledged: Acknowledged,
    /// Written by the receiver: the [`ImageState`], as its index in the enum.
    state: AtomicU8,
    /// Written by the receiver: when `state` was set, in nanoseconds.
    state_since: AtomicI64,
    /// Written by the receiver: whether the publication was revoked.
    is_revoked: AtomicBool,
    /// Written by the receiver: the receiver window in its status messages, in bytes.
    window: AtomicI64,
    /// Written by the conductor: the receiver drops frames that end beyond this position, because
    /// the log has no disk space for them yet.
    space_limit: AtomicI64,
}

impl ImageShared {
    pub(crate) fn new(
        correlation_id: i64,
        shape: StreamShape,
        log: LogBuffer,
        rebuild_position: CounterReader,
        window: i32,
    ) -> Self {
        Self {
            correlation_id,
            shape,
            log,
            rebuild_position,
            acknowledged: Acknowledged::new(shape.term_length),
            state: AtomicU8::new(0),
            state_since: AtomicI64::new(0),
            is_revoked: AtomicBool::new(false),
            window: AtomicI64::new(i64::from(window)),
            space_limit: AtomicI64::new(i64::MAX),
        }
    }

    /// The state, and when it was set (0 for the initial state).
    pub(crate) fn state(&self) -> (ImageState, Nanos) {
        let state = match self.state.load(Ordering::Acquire) {
            0 => ImageState::Active,
            1 => ImageState::Draining,
            _ => ImageState::Gone,
        };
        (state, Nanos(self.state_since.load(Ordering::Acquire)))
    }

    /// Called by the receiver.
    pub(crate) fn set_state(&self, state: ImageState, now: Nanos) {
        self.state_since.store(now.0, Ordering::Release);
        let code = match state {
            ImageState::Active => 0,
            ImageState::Draining => 1,
            ImageState::Gone => 2,
        };
        self.state.store(code, Ordering::Release);
    }

    pub(crate) fn is_revoked(&self) -> bool {
        self.is_revoked.load(Ordering::Acquire)
    }

    /// Called by the receiver.
    pub(crate) fn set_revoked(&self) {
        self.is_revoked.store(true, Ordering::Release);
    }

    pub(crate) fn space_limit(&self) -> i64 {
        self.space_limit.load(Ordering::Acquire)
    }

    /// Called by the conductor.
    pub(crate) fn set_space_limit(&self, position: i64) {
        self.space_limit.store(position, Ordering::Release);
    }

    pub(crate) fn window(&self) -> i64 {
        self.window.load(Ordering::Acquire)
    }

    /// Called by the receiver.
    pub(crate) fn set_window(&self, window: i32) {
        self.window.store(i64::from(window), Ordering::Release);
    }
}
