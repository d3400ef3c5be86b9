//! One image in the receiver: rebuilds the terms of a stream from received data.
//!
//! Input: datagrams from the endpoint, subscriber positions. Output: data in the log; status
//! messages and NAKs through a [`Feedback`]. The image does not use sockets itself.

mod clean;
mod gaps;
mod status;

use std::sync::Arc;

use memory::counters::{Counter, CounterReader};
use memory::loss_report::LossReport;
use runtime::elastic::ElasticPages;
use runtime::identity::Identity;
use runtime::{Nanos, Now};
use wire::counters::SystemCounter;
use wire::frame::{DataDatagram, RoundTrip, flags};
use wire::position::{Position, SessionId};

use super::congestion::{Congestion, RebuildOutcome};
use super::connections::{Connections, Origin};
use super::link::Link;
use super::loss::LossDetector;
use super::nak_backoff::NakBackoff;
use super::report::LossReporter;
use crate::messages::ImageChange;
use crate::shared::{ImageShared, ImageState, valid_position};
use crate::system::SystemCounters;
pub(crate) use clean::WRITTEN_AHEAD_MAX;
use gaps::SkippedRanges;
use status::StatusPlan;

/// No NAKs go to a sender that has been silent for this long. One that runs sends a heartbeat every
/// 100 ms, and one that has died would get 10,000 NAKs a second until the image times out.
const SENDER_SILENCE: Nanos = Nanos::from_millis(500);

/// Sends frames back to the sender of an image.
pub(crate) trait Feedback {
    /// Sends one frame to one of the image's connections.
    fn send(&mut self, transport: i64, to: std::net::SocketAddr, frame: &[u8]);

    /// Enlarges the receive buffers of the image's sockets, as far as the host allows. Returns the
    /// shortest.
    fn make_room(&mut self, length: usize) -> usize;
}

/// Counters that the receiver writes for one image.
pub(crate) struct ImageCounters {
    /// The highest position received.
    pub(crate) hwm: Counter,
    /// Position up to which no data is missing.
    pub(crate) rebuild: Counter,
    /// Number of NAKs sent.
    pub(crate) naks: Counter,
    /// Round-trip time and window of CUBIC congestion control.
    pub(crate) cubic: Option<(Counter, Counter)>,
}

/// Constants of an image.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ImageSettings {
    pub(crate) is_reliable: bool,
    pub(crate) receiver_id: i64,
    pub(crate) group_tag: Option<i64>,
    /// Longest time between two status messages.
    pub(crate) status_timeout: Nanos,
    /// The image ends if nothing arrives for longer than this.
    pub(crate) liveness_timeout: Nanos,
    /// Whether sender and receiver may send only rare frames while the stream is idle.
    pub(crate) may_be_quiet: bool,
}

struct Subscriber {
    subscription: i64,
    position: CounterReader,
}

/// An image in the receiver.
pub(crate) struct ReceiverImage {
    pub(crate) shared: Arc<ImageShared>,
    /// The key that has set up the image.
    pub(crate) sender: Option<Identity>,
    counters: ImageCounters,
    settings: ImageSettings,
    subscribers: Vec<Subscriber>,
    connections: Connections,
    congestion: Congestion,
    /// `None` if the window does not follow the link.
    link: Option<Link>,
    loss: LossDetector,
    skipped: SkippedRanges,
    nak_backoff: NakBackoff,
    reporter: LossReporter,
    status: StatusPlan,
    state: ImageState,
    /// The largest receiver window, in bytes. A datagram that lies more than this many bytes behind
    /// the position of the last status message does not keep the image from timing out.
    window_max: i32,
    /// Below this position the log holds frames or zeros; above it, data from three terms ago.
    clean_position: i64,
    /// Whether an untethered subscriber was ever attached. New data may overwrite frames that such
    /// a subscriber is reading. So the receiver overwrites old frames with zeros well before new
    /// data arrives there. The changed frame header shows the subscriber that its data is gone.
    has_had_untethered: bool,
    /// No data is missing below this position, so the scan for gaps skips the frames below it.
    /// The position advances when a datagram arrives in order, and each scan moves it to where the
    /// scan stopped.
    contiguous_position: i64,
    /// Whether, in the last pass, no data was missing and all subscribers had consumed all data.
    is_consumed: bool,
    /// Arrival time of the last datagram that shows that the stream is alive.
    last_packet: Nanos,
    /// Whether the sender has shown that it has got a status message.
    has_had_packet: bool,
    is_end_of_stream: bool,
    /// Why a subscriber has rejected the image. The sender gets this reason instead of status
    /// messages.
    rejection: Option<String>,
    /// Session id of the response publication, as long as the sender does not know it.
    response_session: Option<SessionId>,
    /// A reply that the next pass sends, with the transport and the address to use.
    round_trip_reply: Option<((i64, std::net::SocketAddr), RoundTrip)>,
    /// `None` unless the log is elastic.
    pages: Option<ElasticPages>,
    system: SystemCounters,
}

impl ReceiverImage {
    pub(crate) fn new(
        shared: Arc<ImageShared>,
        mut counters: ImageCounters,
        settings: ImageSettings,
        (connections, congestion): (Connections, Congestion),
        (loss, reporter): (LossDetector, LossReporter),
        (join_position, now): (i64, Nanos),
        system: SystemCounters,
    ) -> Self {
        let (window, window_max) = (congestion.window(), congestion.window_max());
        if let Some((_, counter)) = &mut counters.cubic {
            counter.set_release(i64::from(window));
        }
        Self {
            shared,
            counters,
            settings,
            sender: None,
            subscribers: Vec::new(),
            connections,
            congestion,
            link: None,
            loss,
            skipped: SkippedRanges::default(),
            nak_backoff: NakBackoff::default(),
            reporter,
            status: StatusPlan {
                sent_position: join_position,
                sent_at: None,
                position: join_position,
                window,
                is_due: true,
                is_quiet: false,
            },
            state: ImageState::Active,
            window_max,
            clean_position: join_position,
            has_had_untethered: false,
            contiguous_position: join_position,
            is_consumed: false,
            last_packet: now,
            has_had_packet: false,
            is_end_of_stream: false,
            rejection: None,
            response_session: None,
            round_trip_reply: None,
            pages: None,
            system,
        }
    }

    pub(crate) fn with_pages(self, pages: Option<ElasticPages>) -> Self {
        Self { pages, ..self }
    }

    pub(crate) fn with_link(self, link: Option<Link>) -> Self {
        Self { link, ..self }
    }

    /// Whether the conductor can release more pages than at the last call.
    pub(crate) fn has_acknowledged_step(&self) -> bool {
        self.pages.is_some() && self.shared.acknowledged.raise(self.status.sent_position)
    }

    /// The address of the first sender.
    pub(crate) fn source(&self) -> Option<std::net::SocketAddr> {
        self.connections.first_address()
    }

    pub(crate) fn state(&self) -> ImageState {
        self.state
    }

    pub(crate) fn is_end_of_stream(&self) -> bool {
        self.is_end_of_stream
    }

    pub(crate) fn connections(&mut self) -> &mut Connections {
        &mut self.connections
    }

    /// Applies a change requested by the conductor. `Release` is handled by the endpoint.
    pub(crate) fn on_change(&mut self, change: ImageChange, now: Nanos) {
        match change {
            ImageChange::AddSubscriber { subscription, position, is_tethered } => {
                self.subscribers.push(Subscriber { subscription, position });
                self.has_had_untethered |= !is_tethered;
            }
            ImageChange::RemoveSubscriber { subscription } => {
                self.subscribers.retain(|subscriber| subscriber.subscription != subscription);
            }
            ImageChange::Drain => self.drain(now),
            ImageChange::Reject { reason } => {
                self.rejection = Some(reason);
                self.status.is_due = true;
            }
            ImageChange::SetResponseSession { session } => {
                self.response_session = session;
                if session.is_some() {
                    // The session id is sent together with periodic status messages. Clearing
                    // `sent_at` makes the next periodic status message due at once.
                    self.status.sent_at = None;
                }
            }
            ImageChange::Release => {}
        }
    }

    fn drain(&mut self, now: Nanos) {
        if self.state == ImageState::Active {
            self.state = ImageState::Draining;
            self.shared.set_state(ImageState::Draining, now);
            self.status.is_due = true;
        }
    }

    /// A data datagram arrived.
    pub(crate) fn on_data(&mut self, datagram: &DataDatagram<'_>, origin: Origin<'_>, now: Nanos) {
        if self.rejection.is_some() || self.state != ImageState::Active {
            return;
        }
        let shape = self.shared.shape;
        let Ok(length) = datagram.check(shape.term_length) else {
            self.system.increment(SystemCounter::InvalidPackets);
            return;
        };
        self.has_had_packet = true;
        let header = &datagram.header;
        if header.term_id.terms_since(shape.initial_term_id) < 0 {
            self.system.increment(SystemCounter::FlowControlUnderRuns);
            return;
        }
        let position = shape.position(header.term_id, header.term_offset);
        let end = position + i64::from(length);
        let status_position = self.status.sent_position;
        // Data further ahead could overwrite data that subscribers have not consumed yet.
        if end > status_position.saturating_add(i64::from(shape.term_length / 2)) {
            self.system.increment(SystemCounter::FlowControlOverRuns);
            if datagram.is_heartbeat() {
                self.on_heartbeat_beyond_window(position, origin, now);
            }
            return;
        }
        if datagram.is_heartbeat() {
            self.on_heartbeat(datagram, position, origin, now);
            return;
        }
        if !self.has_room(end) {
            // The log has no disk space for this data yet. The data is dropped and will be sent
            // again, but it still shows that the stream is alive.
            self.system.increment(SystemCounter::FlowControlOverRuns);
            self.connections.on_activity(origin, now);
            self.last_packet = now;
            return;
        }
        if position < status_position {
            self.system.increment(SystemCounter::FlowControlUnderRuns);
            // Data that arrives again shows that the stream is alive, unless it is very old.
            if position >= status_position - i64::from(self.window_max) {
                self.connections.on_activity(origin, now);
                self.last_packet = now;
            }
            return;
        }
        self.last_packet = now;
        self.connections.on_activity(origin, now);
        self.prepare_log(position, end);
        let is_new = self.shared.log.insert(Position(position), datagram.bytes);
        if is_new && position == self.contiguous_position {
            self.contiguous_position = end;
        }
        self.note_arrival(position, if is_new { end - position } else { 0 }, now);
        self.raise_hwm(end);
    }

    /// Precedes the rise of the highest position, by data or by a heartbeat at `position`.
    #[inline]
    fn note_arrival(&mut self, position: i64, length: i64, now: Nanos) {
        let Some(link) = &mut self.link else { return };
        let hwm = self.counters.hwm.get();
        link.on_data(length, (position - hwm).max(0));
        if position > hwm && link.patience().is_some() {
            self.skipped.add(hwm..position, now);
        }
    }

    fn raise_hwm(&mut self, position: i64) {
        if position > self.counters.hwm.get() {
            self.counters.hwm.set_release(position);
        }
    }

    fn on_heartbeat(
        &mut self,
        datagram: &DataDatagram<'_>,
        position: i64,
        origin: Origin<'_>,
        now: Nanos,
    ) {
        // A heartbeat that is more than a term behind is too old to show that the stream is alive.
        let oldest = self.status.sent_position - i64::from(self.shared.shape.term_length);
        if position < oldest.max(0) {
            self.system.increment(SystemCounter::FlowControlUnderRuns);
            return;
        }
        self.system.increment(SystemCounter::HeartbeatsReceived);
        // A sender that is not quiet misses a status message.
        self.status.is_quiet &= now - self.last_packet > SENDER_SILENCE;
        self.last_packet = now;
        self.connections.on_activity(origin, now);
        if !self.has_room(position) {
            // There is no disk space yet for the data before this position. The heartbeat is
            // ignored, so that the image sends no NAKs for this data.
            return;
        }
        if datagram.header.has(flags::EOS) && !self.is_end_of_stream {
            self.connections.on_end(origin.transport, position);
            if let Some(end) = self.connections.end_position() {
                let is_revoked = datagram.header.has(flags::REVOKED);
                self.on_end_of_stream(end, is_revoked, now);
            }
        }
        self.prepare_log(position, position);
        self.note_arrival(position, 0, now);
        self.raise_hwm(position);
    }

    /// A faster receiver has drawn the sender ahead, and this one has dropped the last data. No
    /// further data may follow to show that gap, so the heartbeat has to.
    #[cold]
    fn on_heartbeat_beyond_window(&mut self, position: i64, origin: Origin<'_>, now: Nanos) {
        let term_length = self.shared.shape.term_length;
        let half_term = i64::from(term_length / 2);
        let message_max = i64::from(wire::log::message_length_max(term_length));
        let can_be_resent = position - self.contiguous_position <= half_term + message_max;
        // A frame that begins before this position fits into the window.
        let wanted = self.status.sent_position + half_term - message_max;
        if self.settings.is_reliable && can_be_resent && self.has_room(wanted) {
            self.last_packet = now;
            self.connections.on_activity(origin, now);
            self.prepare_log(wanted, wanted);
            self.raise_hwm(wanted);
        }
    }

    fn on_end_of_stream(&mut self, end: i64, is_revoked: bool, now: Nanos) {
        if is_revoked {
            self.shared.log.set_revoked();
            self.system.increment(SystemCounter::PublicationImagesRevoked);
        }
        self.shared.log.set_end_of_stream_position(Position(end));
        self.is_end_of_stream = true;
        if is_revoked {
            self.shared.set_revoked();
            self.drain(now);
        }
    }

    /// Handles a reply to a round-trip request.
    pub(crate) fn on_round_trip_reply(&mut self, reply: &RoundTrip, now: Nanos) {
        // As in Aeron, a reply with receiver id 0 is for every receiver.
        if reply.receiver_id != self.settings.receiver_id && reply.receiver_id != 0 {
            return;
        }
        if let Some(link) = &mut self.link {
            link.on_reply(Nanos(reply.echo_timestamp_ns), now);
        } else if let Congestion::Cubic(cubic) = &mut self.congestion {
            let round_trip_time =
                now - Nanos(reply.echo_timestamp_ns) - Nanos(reply.reception_delta_ns);
            cubic.on_rtt(round_trip_time, now);
            if let Some((rtt, _)) = &mut self.counters.cubic {
                rtt.set_release(round_trip_time.0);
            }
        }
    }

    /// Handles a round-trip request of the sender. The reply is sent in the next pass.
    pub(crate) fn on_round_trip_request(
        &mut self,
        request: &RoundTrip,
        to: (i64, std::net::SocketAddr),
    ) {
        let reply = RoundTrip {
            flags: 0,
            reception_delta_ns: 0,
            receiver_id: self.settings.receiver_id,
            ..*request
        };
        self.round_trip_reply = Some((to, reply));
    }

    /// Runs one pass: updates the rebuild position, sends NAKs and status messages, and checks
    /// whether the sender is alive.
    pub(crate) fn work(
        &mut self,
        feedback: &mut dyn Feedback,
        report: &mut LossReport,
        time: Now,
    ) -> usize {
        let now = time.mono;
        let mut done = 0;
        if self.state == ImageState::Active {
            done += self.track_rebuild(feedback, report, time);
            if self.is_end_of_stream && self.counters.rebuild.get() >= self.counters.hwm.get() {
                self.drain(now);
                done += 1;
            } else if now - self.last_packet > self.settings.liveness_timeout {
                self.state = ImageState::Gone;
                self.shared.set_state(ImageState::Gone, now);
                return done + 1;
            }
        }
        let is_periodic = self.next_early_status() <= now;
        if is_periodic || self.status.is_due {
            self.send_status(feedback, is_periodic, now);
            done += 1;
        }
        self.request_round_trip(feedback, now);
        if let Some(((transport, to), reply)) = self.round_trip_reply.take() {
            feedback.send(transport, to, &reply.to_bytes());
        }
        done
    }

    /// The earliest time for the next periodic status message: three quarters of `status_timeout`
    /// after the previous one. Sending early lets an idle thread wake up once for many images.
    fn next_early_status(&self) -> Nanos {
        let interval_min = Nanos(self.status_interval().0 / 4 * 3);
        self.status.sent_at.map_or(Nanos(i64::MIN), |sent| sent + interval_min)
    }

    /// Called after a pass. Returns the time before which further passes do nothing, unless the
    /// image gets a datagram or a change. `None` if the next pass may have work, for example
    /// because a subscriber has data left to consume.
    pub(crate) fn idle_until(&self) -> Option<Nanos> {
        let is_idle = self.is_consumed
            && self.state == ImageState::Active
            && matches!(self.congestion, Congestion::Static { .. });
        is_idle.then(|| self.next_early_status().min(self.next_deadline()))
    }

    /// Moves the rebuild position, looks for gaps and plans the next status message.
    fn track_rebuild(
        &mut self,
        feedback: &mut dyn Feedback,
        report: &mut LossReport,
        now: Now,
    ) -> usize {
        let hwm = self.counters.hwm.get();
        // `hwm` caps the positions, because no data was received above it.
        let positions = || {
            self.subscribers.iter().map(|subscriber| valid_position(subscriber.position.get(), hwm))
        };
        let furthest = positions().max().unwrap_or(0);
        let slowest = positions().min();
        let before = self.counters.rebuild.get();
        let start = before.max(furthest).max(self.contiguous_position);
        let (rebuilt, gap) = self.shared.log.scan_gap(Position(start), Position(hwm));
        let rebuilt = rebuilt.0;
        self.contiguous_position = rebuilt;
        self.is_consumed = rebuilt >= hwm && slowest.is_none_or(|slowest| slowest >= hwm);
        let mut done = 0;
        if rebuilt > before {
            self.counters.rebuild.set_release(rebuilt);
            if let Some(pages) = &self.pages {
                // An empty append, which wakes the subscribers that sleep.
                let _ = pages.begin_append(0);
            }
            done += 1;
        }
        let is_pointless =
            self.settings.is_reliable && now.mono - self.last_packet > SENDER_SILENCE;
        let gap_status = self.loss.on_scan(gap.filter(|_| !is_pointless), now.mono);
        if let Some(gap) = gap_status.due {
            self.reporter.on_gap(&gap, report, now.epoch);
            self.on_loss(gap, feedback, now.mono);
            done += 1;
        }
        if now.mono >= self.skipped.next_due {
            let patience = self.patience().filter(|_| !is_pointless);
            done += self.ask_for_skipped(patience, feedback, now.mono);
        }
        let outcome = RebuildOutcome {
            has_loss: gap_status.is_new,
            has_consumed: slowest.is_some_and(|position| position > self.status.position),
        };
        let is_forced = self.congestion.on_rebuild(outcome, now.mono);
        match slowest {
            Some(slowest) => self.plan_status(slowest, is_forced, now.mono),
            None => self.link.iter_mut().for_each(Link::pause),
        }
        if let Some(link) = &mut self.link {
            link.ask_for_room(|length| feedback.make_room(length));
        }
        done
    }

    /// Whether the stream is one between Coracle's client of a cluster and a member.
    pub(super) const fn is_client_stream(&self) -> bool {
        self.settings.may_be_quiet
    }

    fn request_round_trip(&mut self, feedback: &mut dyn Feedback, now: Nanos) {
        let is_due = match (&mut self.link, &mut self.congestion) {
            _ if self.state != ImageState::Active => false,
            (Some(link), _) => link.begin_probe(now),
            (None, Congestion::Cubic(cubic)) => cubic.begin_measurement(now),
            (None, Congestion::Static { .. }) => false,
        };
        if !is_due {
            return;
        }
        let request = RoundTrip {
            flags: flags::REPLY,
            session_id: self.shared.shape.session,
            stream_id: self.shared.shape.stream,
            echo_timestamp_ns: now.0,
            reception_delta_ns: 0,
            receiver_id: self.settings.receiver_id,
        };
        let frame = request.to_bytes();
        self.connections.for_each_live(now, |transport, to| feedback.send(transport, to, &frame));
    }

    /// The time at which the image has to act without new input. 1 ns is added to the liveness
    /// timeout, because the image ends only once that timeout is exceeded.
    pub(crate) fn next_deadline(&self) -> Nanos {
        let timeout = self.status_interval();
        let mut deadline = self.status.sent_at.map_or(Nanos(0), |sent| sent + timeout);
        if self.state == ImageState::Active {
            deadline = deadline
                .min(self.loss.next_deadline())
                .min(self.skipped.next_due)
                .min(self.link.as_ref().map_or(Nanos::MAX, |it| it.next_deadline()))
                .min(self.last_packet + self.settings.liveness_timeout + Nanos(1));
            if let Congestion::Cubic(cubic) = &self.congestion {
                deadline = deadline.min(cubic.next_deadline());
            }
        }
        deadline
    }
}

#[cfg(test)]
mod tests;
