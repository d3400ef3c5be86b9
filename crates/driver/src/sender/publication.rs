//! One network publication in the sender: scans the log, and sends data, setups, heartbeats and
//! retransmissions within the limits of flow control.
//!
//! Input: the log, status messages and NAKs. Output: datagrams, the sender position and the sender
//! limit. The endpoint owns the sockets.

mod resend;
mod sleep;

use std::net::SocketAddr;
use std::sync::Arc;

use memory::counters::Counter;
use memory::log::watch::FrameWatch;
use runtime::Nanos;
use runtime::elastic::ElasticPages;
use runtime::identity::Audience;
use wire::counters::SystemCounter;
use wire::frame::{DataHeader, FrameType, Nak, Setup, StatusMessage, flags};
use wire::position::Position;

use super::batch::{Batch, SendRange};
use super::flow::{FlowControl, ReceiverStatus};
use super::quiet::Heartbeats;
use super::retransmit::{NakAction, Retransmits, TermRange};
use super::setups::Setups;
use crate::shared::PublicationShared;
use crate::system::SystemCounters;

/// Interval at which limits and receivers are checked while nothing is sent.
const IDLE_CHECK_INTERVAL: Nanos = Nanos::from_millis(1);

/// Sends the datagrams of a publication.
pub(crate) trait DatagramSender {
    /// Sends datagrams in order to every destination. Returns how many of them the socket accepted
    /// for every destination.
    fn send(&mut self, datagrams: &[&[u8]]) -> usize;
}

/// Counters that the sender writes for one publication. The counter `receivers` exists only if the
/// flow control strategy is `Min`, which waits for the slowest receiver.
pub(crate) struct SenderCounters {
    pub(crate) position: Counter,
    pub(crate) limit: Counter,
    pub(crate) back_pressure: Counter,
    pub(crate) naks: Counter,
    pub(crate) receivers: Option<Counter>,
}

/// Settings of a publication, which never change.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SenderSettings {
    /// Whether heartbeats at the end of the stream carry the end-of-stream flag (`eos=`).
    pub(crate) signals_end: bool,
    /// Multicast or several destinations.
    pub(crate) is_group: bool,
    /// The opposite of `is_group`: a single destination.
    pub(crate) is_unicast: bool,
    /// Whether setups ask the receiver for the session id of its response publication.
    pub(crate) wants_response_setup: bool,
    /// Whether the conductor is notified of the first receiver: for response publications.
    pub(crate) notifies_when_connected: bool,
    /// Multicast TTL that setups announce; 0 for unicast.
    pub(crate) ttl: i32,
    /// After this time without a status message, a receiver counts as disconnected.
    pub(crate) connection_timeout: Nanos,
    /// Maximum number of datagrams in one call (`coracle.sender.batch`), at most `BATCH_MAX`.
    pub(crate) batch: usize,
    /// Whether setups have the flag `QUIET`.
    pub(crate) may_be_quiet: bool,
    /// Whether the publication may sleep while it is silent.
    pub(crate) may_sleep: bool,
    /// See `setup-backoff`.
    pub(crate) has_setup_backoff: bool,
}

/// A connected receiver, and when its last status message arrived.
struct KnownReceiver {
    id: i64,
    last_status: Nanos,
}

/// The state of a connected publication that has sent everything. A driver may have thousands of
/// such publications, so each pass checks only this state and the length of the next frame.
struct Idle {
    next_frame: FrameWatch,
    /// When a pass has work even without a new frame, such as an early heartbeat.
    until: Nanos,
    /// The result of [`SenderPublication::next_deadline`].
    deadline: Nanos,
}

/// What the endpoint has to do after a status message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct StatusOutcome {
    /// Whether to notify the conductor, because a response publication got a receiver after it had
    /// none.
    pub(crate) is_newly_connected: bool,
    /// Whether to notify the conductor, because it can release pages of an elastic log.
    pub(crate) has_acknowledged_step: bool,
}

/// A network publication in the sender.
pub(crate) struct SenderPublication {
    /// Set while the publication is idle. Each frame from a receiver clears it.
    idle: Option<Idle>,
    pub(crate) shared: Arc<PublicationShared>,
    counters: SenderCounters,
    settings: SenderSettings,
    flow: FlowControl,
    retransmits: Retransmits,
    /// Where a publication on a response channel sends: to the source of its last status message
    /// or, before the first one, to the channel's endpoint. Other publications do not use it.
    pub(crate) requester: Option<SocketAddr>,
    /// Who may receive the stream; `None` unless the driver encrypts.
    pub(crate) audience: Option<Audience>,
    receivers: Vec<KnownReceiver>,
    /// How many setups were sent, and when the last one was sent. Reset when a destination is added
    /// before any receiver has answered.
    setups: Setups,
    heartbeats: Heartbeats,
    /// `None` unless the log is elastic.
    pub(crate) pages: Option<ElasticPages>,
    /// Whether a receiver has requested a setup. Cleared by the first setup that is sent while a
    /// receiver is connected.
    is_setup_elicited: bool,
    /// Whether any receiver has ever reported its position.
    has_initial_connection: bool,
    /// Whether spies alone can make the publication connected (`ssc=`).
    spies_simulate_connection: bool,
    /// Whether data is waiting because of flow control. The back pressure counters are incremented
    /// once per wait, however long the wait lasts.
    is_stalled: bool,
    /// When limits and liveness are checked next if nothing is sent.
    next_idle_check: Nanos,
    system: SystemCounters,
}

impl SenderPublication {
    pub(crate) fn new(
        shared: Arc<PublicationShared>,
        counters: SenderCounters,
        settings: SenderSettings,
        control: (FlowControl, Retransmits),
        system: SystemCounters,
    ) -> Self {
        Self {
            idle: None,
            counters,
            settings,
            flow: control.0,
            retransmits: control.1,
            requester: None,
            audience: None,
            receivers: Vec::new(),
            setups: Setups::new(settings.has_setup_backoff),
            heartbeats: Heartbeats::default(),
            pages: None,
            is_setup_elicited: false,
            has_initial_connection: false,
            spies_simulate_connection: shared.spies_simulate_connection,
            is_stalled: false,
            next_idle_check: Nanos(0),
            system,
            shared,
        }
    }

    /// Whether this publication has the given session and stream id.
    pub(crate) fn matches(&self, session: i32, stream: i32) -> bool {
        let shape = &self.shared.shape;
        shape.session.0 == session && shape.stream.0 == stream
    }

    /// Runs one pass: sends a setup if one is due, then data, then retransmissions whose delay is
    /// over. If there is no data to send, sends a heartbeat if one is due. Returns the number of
    /// data bytes sent, without retransmissions.
    pub(crate) fn send(&mut self, output: &mut dyn DatagramSender, now: Nanos) -> usize {
        self.idle = None;
        if self.has_nothing_due(now) {
            return 0;
        }
        if !self.has_initial_connection || self.is_setup_elicited {
            self.send_setup(output, now);
        }
        let sent = self.send_data(output, now);
        let mut has_checked_receivers = false;
        if sent == 0 {
            self.send_heartbeat(output, now);
            has_checked_receivers = self.on_idle(now);
        }
        while let Some(range) = self.retransmits.poll(now) {
            self.resend(range, output);
        }
        if has_checked_receivers {
            self.idle = self.begin_idle();
        }
        sent
    }

    /// Whether [`SenderPublication::send`] is known to have nothing to do.
    #[inline]
    pub(crate) fn is_idle(&self, now: Nanos) -> bool {
        self.idle.as_ref().is_some_and(|idle| now < idle.until && !idle.next_frame.has_frame())
    }

    /// The idle state, unless a setup is to be sent, or spies may move the sender position.
    fn begin_idle(&self) -> Option<Idle> {
        let follows_spies = self.spies_simulate_connection && self.receivers.is_empty();
        if !self.has_initial_connection || self.is_setup_elicited || follows_spies {
            return None;
        }
        let deadline = self.next_deadline();
        let until = deadline.min(self.heartbeats.earliest());
        let next_frame = self.shared.log.watch(Position(self.counters.position.get()));
        Some(Idle { next_frame, until, deadline })
    }

    /// Whether no receiver has answered yet, and neither a setup nor an idle check is due. A driver
    /// may have thousands of such publications, so this reads neither their logs nor their
    /// counters. Always false with `ssc=`, because spies may move the sender position in each pass.
    fn has_nothing_due(&self, now: Nanos) -> bool {
        let is_unconnected = !self.has_initial_connection && !self.spies_simulate_connection;
        is_unconnected && now < self.next_idle_check && !self.is_setup_due(now)
    }

    /// Whether `send` would send only a setup that no receiver has requested.
    pub(crate) fn has_only_setup_to_send(&self, now: Nanos) -> bool {
        let has_receiver = self.has_initial_connection || self.is_setup_elicited;
        !has_receiver && !self.spies_simulate_connection && self.is_setup_due(now)
    }

    fn is_setup_due(&self, now: Nanos) -> bool {
        self.next_setup() <= now
    }

    /// When the next setup is due.
    fn next_setup(&self) -> Nanos {
        self.setups.due(self.is_setup_elicited)
    }

    /// Sends a setup if one is due.
    fn send_setup(&mut self, output: &mut dyn DatagramSender, now: Nanos) {
        if !self.is_setup_due(now) {
            return;
        }
        let (shape, position) = (self.shared.shape, self.counters.position.get());
        let mut setup_flags = 0;
        if self.settings.wants_response_setup {
            setup_flags |= flags::SEND_RESPONSE_SETUP;
        }
        if self.settings.is_group {
            setup_flags |= flags::GROUP;
        }
        if self.settings.may_be_quiet {
            setup_flags |= flags::QUIET;
        }
        let setup = Setup {
            flags: setup_flags,
            term_offset: shape.offset(position),
            session_id: shape.session,
            stream_id: shape.stream,
            initial_term_id: shape.initial_term_id,
            active_term_id: shape.term_id(position),
            term_length: shape.term_length,
            mtu: shape.mtu,
            ttl: self.settings.ttl,
        };
        self.setups.on_sent(now);
        if output.send(&[&setup.to_bytes()]) == 0 {
            self.system.increment(SystemCounter::ShortSends);
        }
        if self.is_setup_elicited {
            self.flow.on_setup(self.counters.limit.get(), now);
        }
        if !self.receivers.is_empty() {
            self.is_setup_elicited = false;
        }
    }

    /// Sends the next batch of new data. Returns its length in bytes, without skipped padding.
    fn send_data(&mut self, output: &mut dyn DatagramSender, now: Nanos) -> usize {
        if self.shared.is_revoked() {
            return 0;
        }
        let start = self.counters.position.get();
        let range = SendRange { start, limit: self.counters.limit.get(), mtu: self.mtu() };
        let mut frames = self.shared.log.begin_scan(Position(start));
        let first = range.scan(&mut frames, start);
        if first.available == 0 {
            // The next frame may be in the log already, but beyond the limit of flow control.
            if first.blocked > 0 && !std::mem::replace(&mut self.is_stalled, true) {
                self.counters.back_pressure.increment();
                self.system.increment(SystemCounter::SenderFlowControlLimits);
            }
            return 0;
        }
        let mut batch = Batch::default();
        batch.fill(first, &mut frames, &range, self.settings.batch);
        let accepted = batch.send(&frames, output);
        if accepted < batch.count {
            self.system.increment(SystemCounter::ShortSends);
        }
        if accepted == 0 {
            return 0;
        }
        let bytes: usize = batch.lengths[..accepted].iter().sum();
        let padding = if accepted == batch.count { batch.padding } else { 0 };
        self.counters.position.set_release(start + (bytes + padding) as i64);
        self.heartbeats.on_data(now);
        self.is_stalled = false;
        bytes
    }

    fn mtu(&self) -> usize {
        usize::try_from(self.shared.shape.mtu).unwrap_or(0)
    }

    /// Sends a heartbeat if one is due: a data header without data, at the sender position.
    fn send_heartbeat(&mut self, output: &mut dyn DatagramSender, now: Nanos) {
        if !self.has_initial_connection || now < self.heartbeats.earliest() {
            return;
        }
        let (shape, position) = (self.shared.shape, self.counters.position.get());
        let mut header_flags = flags::UNFRAGMENTED;
        if self.shared.is_revoked() {
            header_flags |= flags::EOS | flags::REVOKED;
        } else if self.settings.signals_end && self.shared.end_position() <= position {
            header_flags |= flags::EOS;
        }
        let header = DataHeader {
            frame_length: 0,
            version: 0,
            flags: header_flags,
            frame_type: FrameType::DATA,
            term_offset: shape.offset(position),
            session_id: shape.session,
            stream_id: shape.stream,
            term_id: shape.term_id(position),
            reserved_value: 0,
        };
        self.heartbeats.on_heartbeat(now);
        if output.send(&[&header.to_bytes()]) == 0 {
            self.system.increment(SystemCounter::ShortSends);
        } else {
            self.system.increment(SystemCounter::HeartbeatsSent);
        }
    }

    /// Sends the next heartbeat of a client's closed stream at once, because the driver ends. The
    /// member would otherwise keep its image until the stream has timed out.
    pub(crate) fn announce_end(&mut self, output: &mut dyn DatagramSender, now: Nanos) {
        let has_ended = self.shared.end_position() <= self.counters.position.get();
        if has_ended && self.settings.may_be_quiet && self.pages.is_some() {
            self.heartbeats = Heartbeats::default();
            self.send_heartbeat(output, now);
        }
    }

    /// Called when nothing was sent. Removes receivers that are silent, and updates the limit.
    /// While only spies are connected (`ssc=`), each pass moves the sender position to that of the
    /// furthest spy.
    ///
    /// Returns false if this check was not due.
    fn on_idle(&mut self, now: Nanos) -> bool {
        let shared = &self.shared;
        let is_connected_by_spies = shared.spies_simulate_connection && shared.has_spies();
        if !(is_connected_by_spies && self.receivers.is_empty()) && now < self.next_idle_check {
            return false;
        }
        let timeout = self.settings.connection_timeout;
        self.receivers.retain(|receiver| now - receiver.last_status <= timeout);
        if self.receivers.is_empty() && is_connected_by_spies && !shared.is_revoked() {
            let position = self.counters.position.get().max(shared.spy_position());
            if position != self.counters.position.get() {
                self.counters.position.set_release(position);
            }
            // Without receivers nothing is sent, so the limit is the position.
            let limit = self.flow.on_idle(position, now);
            self.set_limit(limit);
        } else {
            let limit = self.flow.on_idle(self.counters.limit.get(), now);
            self.set_limit(limit);
        }
        self.update_receiver_state();
        // The next check comes earlier if something is due earlier, such as the timeout of a
        // receiver.
        self.next_idle_check = (now + IDLE_CHECK_INTERVAL).min(self.next_deadline());
        true
    }

    fn set_limit(&mut self, limit: i64) {
        if limit != self.counters.limit.get() {
            self.counters.limit.set_release(limit);
        }
    }

    /// Stores for the conductor whether there are receivers, and whether flow control has enough of
    /// them. Sets the counter `receivers` to the number of receivers that flow control tracks.
    fn update_receiver_state(&mut self) {
        let has_required = self.flow.has_required_receivers();
        self.shared.set_receivers(!self.receivers.is_empty(), has_required);
        if let Some(counter) = &mut self.counters.receivers {
            let count = i64::try_from(self.flow.receiver_count()).unwrap_or(i64::MAX);
            if counter.get() != count {
                counter.set_release(count);
            }
        }
    }

    /// Whether the position in a status message is close enough to the sender position to be
    /// possible.
    pub(crate) fn is_plausible(&self, message: &StatusMessage) -> bool {
        let shape = &self.shared.shape;
        let position = shape.position(message.consumption_term_id, message.consumption_term_offset);
        is_near(self.counters.position.get(), position, shape.term_length)
    }

    /// A destination was added. If no receiver has answered yet, a setup is due at once, because
    /// earlier setups went only to other destinations.
    pub(crate) fn on_destination_added(&mut self) {
        if !self.has_initial_connection {
            self.setups = Setups::new(self.settings.has_setup_backoff);
        }
    }

    /// A receiver requests a setup. Does nothing if the stream has ended and was sent completely.
    pub(crate) fn on_setup_elicited(&mut self, message: &StatusMessage, now: Nanos) {
        if self.shared.end_position() <= self.counters.position.get() {
            return;
        }
        self.idle = None;
        self.is_setup_elicited = true;
        self.flow.on_trigger_send_setup(message.group_tag, now);
    }

    /// A receiver reports its position and window.
    pub(crate) fn on_status_message(
        &mut self,
        message: &StatusMessage,
        now: Nanos,
    ) -> StatusOutcome {
        self.idle = None;
        let shape = self.shared.shape;
        let had_receivers = !self.receivers.is_empty();
        let is_end_of_stream = message.flags & flags::END_OF_STREAM != 0;
        if self.settings.is_unicast {
            // Also clears a flag that was set before, because a closed subscription may have been
            // opened again.
            self.shared.set_received_unicast_eos(is_end_of_stream);
        }
        if is_end_of_stream {
            self.receivers.retain(|receiver| receiver.id != message.receiver_id);
        } else {
            match self.receivers.iter_mut().find(|receiver| receiver.id == message.receiver_id) {
                Some(receiver) => receiver.last_status = now,
                None => {
                    self.receivers.push(KnownReceiver { id: message.receiver_id, last_status: now })
                }
            }
        }
        let status = ReceiverStatus {
            receiver_id: message.receiver_id,
            group_tag: message.group_tag,
            position: shape.position(message.consumption_term_id, message.consumption_term_offset),
            window: message.receiver_window,
            is_end_of_stream,
        };
        let limit = self.flow.on_status_message(&status, self.counters.limit.get(), now);
        self.set_limit(limit);
        self.has_initial_connection = true;
        self.update_receiver_state();
        // The end position is `i64::MAX` until the publication is closed or revoked.
        if self.shared.end_position() == i64::MAX && self.shared.is_connected() {
            self.shared.log.set_connected(true);
        }
        let is_newly_connected = !had_receivers && !self.receivers.is_empty();
        let sent = self.counters.position.get();
        let allows_quiet = self.settings.may_be_quiet && message.flags == flags::QUIET;
        let is_open = self.shared.end_position() == i64::MAX;
        self.heartbeats.set_quiet(allows_quiet && is_open && status.position >= sent, now);
        StatusOutcome {
            has_acknowledged_step: self.pages.is_some()
                && self.shared.acknowledged.raise(status.position.min(sent)),
            is_newly_connected: is_newly_connected && self.settings.notifies_when_connected,
        }
    }

    /// A receiver requests missing data.
    pub(crate) fn on_nak(&mut self, nak: &Nak, output: &mut dyn DatagramSender, now: Nanos) {
        self.idle = None;
        self.counters.naks.increment();
        if self.shared.is_revoked() {
            return;
        }
        let term_length = self.shared.shape.term_length;
        let range = TermRange { term_id: nak.term_id, offset: nak.term_offset, length: nak.length };
        let length_max = self.flow.retransmission_length_max(term_length);
        match self.retransmits.on_nak(range, term_length, length_max, now) {
            NakAction::Ignore | NakAction::Delay => {}
            NakAction::Resend(range) => self.resend(range, output),
            NakAction::Overflow => self.system.increment(SystemCounter::RetransmitOverflow),
        }
    }

    /// A receiver sent an error frame, so it is no longer connected. Returns whether it was
    /// connected before.
    pub(crate) fn on_error(&mut self, receiver_id: i64) -> bool {
        self.idle = None;
        self.flow.on_error(receiver_id);
        let before = self.receivers.len();
        self.receivers.retain(|receiver| receiver.id != receiver_id);
        self.receivers.len() != before
    }

    /// The time at which the publication has to act even without new input. The deadline for a
    /// silent receiver is 1 ns after its connection timeout, because the receiver is removed only
    /// once that timeout is exceeded.
    pub(crate) fn next_deadline(&self) -> Nanos {
        if let Some(idle) = &self.idle {
            return idle.deadline;
        }
        let mut deadline = self.flow.next_deadline().min(self.retransmits.next_deadline());
        if !self.has_initial_connection || self.is_setup_elicited {
            deadline = deadline.min(self.next_setup());
        }
        if self.has_initial_connection {
            deadline = deadline.min(self.heartbeats.deadline());
        }
        let oldest = self.receivers.iter().map(|receiver| receiver.last_status).min();
        let timeout = self.settings.connection_timeout;
        deadline.min(oldest.map_or(Nanos::MAX, |last| last + timeout + Nanos(1)))
    }

    /// Identifies the publication in events for the conductor.
    pub(crate) fn registration_id(&self) -> i64 {
        self.shared.registration_id
    }
}

/// Whether a receiver can be at `position`: at most three quarters of a term before or after the
/// sender position. A receiver may be behind by its window, which is at most half a term.
///
/// A receiver that replayed the stream from an archive may be ahead by everything that is published
/// but not yet sent. That is at most half a term for the publication window, and an eighth of a
/// term for the message that exceeded the window.
const fn is_near(sender_position: i64, position: i64, term_length: i32) -> bool {
    sender_position.saturating_sub(position).unsigned_abs()
        <= (term_length / 4 * 3).unsigned_abs() as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_receiver_may_be_ahead_by_a_window_and_a_message() {
        let (term_length, sender_position) = (65_536, 373_056);
        let message = i64::from(wire::log::message_length_max(term_length));
        let published = sender_position + i64::from(term_length / 2) + message;
        assert!(is_near(sender_position, published, term_length));
        assert!(is_near(published, sender_position, term_length));
        assert!(!is_near(sender_position, sender_position + i64::from(term_length), term_length));
        assert!(!is_near(0, i64::MIN, term_length));
    }
}
