//! One replay. Its recording may still be active.

use client::{AddError, ErrorCode, ExclusivePublication, Handle, OfferError, Pending};
use memory::counters::CounterReader;
use runtime::point::{Point, should_inject};
use wire::counters::CounterId;
use wire::frame::{SESSION_ID_OFFSET, STREAM_ID_OFFSET};
use wire::position::{SessionId, StreamId};
use wire::time::{Nanos, Now};

use super::ReplayEvent;
use super::reader::{Part, Reader};
use super::stalls::Obstacle;
use crate::control::refusal::Refusal;
use crate::counters::IoTotals;
use crate::files::catalog::Recording;
use crate::frames::checksum::Checksum;
use crate::frames::frame::{HEADER_LENGTH, Header};
use crate::recorder::writer::Store;

/// If the driver has no space for the publication's log buffer, the replay requests the publication
/// again after this time. The driver logs an error for each attempt.
const NO_SPACE_RETRY_INTERVAL: Nanos = Nanos::from_millis(500);

/// Maximum number of bytes that are read directly into the log buffer of the publication at a time.
/// With this limit, the frames are still in the processor's cache when they are checked.
const DIRECT_READ_MAX: usize = 448 << 10;

/// The position up to which a recording can be read.
pub(crate) enum RecordedEnd {
    /// The recording is active, and this counter contains the position.
    Live(CounterReader),
    /// The recording has stopped at this position.
    Ended(i64),
}

/// The counter whose value limits a bounded replay.
pub(crate) struct Bound {
    pub(crate) id: CounterId,
    /// Distinguishes the counter from a later one with the same id.
    pub(crate) registration_id: i64,
    /// Highest value of the counter so far.
    pub(crate) value: i64,
    /// Whether the counter is closed, so that `value` does not change any more.
    pub(crate) is_closed: bool,
}

/// A replay request that has been checked.
pub(crate) struct ReplayRequest {
    pub(crate) control_session_id: i64,
    pub(crate) correlation_id: i64,
    pub(crate) recording: Recording,
    pub(crate) position: i64,
    /// The replay ends at this position. It ends earlier if the recording stops at a lower
    /// position, or if the counter in `bound` is closed with a lower value.
    pub(crate) limit: i64,
    pub(crate) recorded: RecordedEnd,
    pub(crate) bound: Option<Bound>,
    pub(crate) channel: String,
    pub(crate) stream_id: i32,
    /// Maximum number of bytes that one pass reads.
    pub(crate) buffer_length: usize,
    /// Algorithm of the replay checksum; `None` if payloads are not checked.
    pub(crate) checksum: Option<Checksum>,
}

enum State {
    /// The driver is adding the publication.
    Adding(Pending<ExclusivePublication>),
    /// The driver has no space for the log of the publication. The publication is requested again
    /// at this time.
    NoSpace(Nanos),
    /// Waits for a subscriber.
    Connecting(ExclusivePublication),
    Replaying(ExclusivePublication),
    Ended,
}

pub(crate) struct Replay {
    request: ReplayRequest,
    /// Number of this replay: the upper half of `replay_session_id`.
    sequence: i64,
    /// `None` until the driver has added the publication.
    replay_session_id: Option<i64>,
    state: State,
    /// Time by which the publication must have a subscriber.
    deadline: Nanos,
    position: i64,
    reader: Reader,
    /// Length in bytes of the block that the publication has refused; 0 if there is none. The block
    /// stays in the reader's buffer, and is offered again.
    refused_length: usize,
    /// Up to this position, frames are read only into the reader's buffer, and not directly into
    /// the log. When a direct read fails, this field is set to the end position of that read.
    /// Without this field, each pass would repeat the failing read until the replay has reached the
    /// damaged frame.
    buffered_until: i64,
}

impl Replay {
    pub(crate) fn new(
        request: ReplayRequest,
        sequence: i64,
        client: &Handle,
        deadline: Nanos,
    ) -> Self {
        let stream_id = StreamId(request.stream_id);
        let pending = client.add_exclusive_publication(&request.channel, stream_id);
        let reader = Reader::new(request.recording.clone(), request.checksum);
        Self {
            position: request.position,
            request,
            sequence,
            replay_session_id: None,
            state: State::Adding(pending),
            deadline,
            reader,
            refused_length: 0,
            buffered_until: 0,
        }
    }

    pub(crate) const fn recording_id(&self) -> i64 {
        self.request.recording.id
    }

    pub(crate) fn channel(&self) -> &str {
        &self.request.channel
    }

    pub(crate) const fn position(&self) -> i64 {
        self.position
    }

    pub(super) const fn sequence(&self) -> i64 {
        self.sequence
    }

    /// `None` for a replay by IPC. It feeds a service of this host, which must not lose its log
    /// however long it is busy.
    pub(super) fn obstacle(&self) -> Option<Obstacle> {
        (!self.request.channel.starts_with("aeron:ipc")).then(|| Obstacle {
            sequence: self.sequence,
            origin: (self.recording_id(), self.request.position),
            position: self.position,
            lag: self.recorded_end() - self.position,
        })
    }

    /// Number of bytes read since the last call, and the time that this took.
    pub(crate) fn take_read(&mut self) -> IoTotals {
        std::mem::take(&mut self.reader.read)
    }

    pub(crate) const fn replay_session_id(&self) -> Option<i64> {
        self.replay_session_id
    }

    pub(crate) fn end_event(&self) -> ReplayEvent {
        let (recording_id, position) = (self.recording_id(), self.position);
        ReplayEvent::Ended { recording_id, replay_session_id: self.replay_session_id, position }
    }

    pub(crate) const fn next_deadline(&self) -> Nanos {
        match self.state {
            State::Adding(_) | State::Connecting(_) => self.deadline,
            State::NoSpace(retry_at) => retry_at,
            State::Replaying(_) | State::Ended => Nanos::MAX,
        }
    }

    /// Called when the recording has stopped at `position`.
    pub(crate) fn on_stopped(&mut self, position: i64) {
        self.request.recorded = RecordedEnd::Ended(position);
    }

    /// Ends the replay at once. Subscribers lose the data that they have not read.
    pub(crate) fn revoke(self) {
        if let State::Connecting(publication) | State::Replaying(publication) = self.state {
            publication.revoke();
        }
    }

    /// Runs one cycle. Returns the amount of work done, and whether the replay has ended.
    pub(crate) fn do_work(
        &mut self,
        store: &Store,
        client: &Handle,
        now: Now,
        events: &mut Vec<ReplayEvent>,
    ) -> (usize, bool) {
        // The replay has ended if the code below does not set another state.
        match std::mem::replace(&mut self.state, State::Ended) {
            State::Adding(pending) => {
                (self.await_publication(pending, store, client, now, events), self.has_ended())
            }
            State::NoSpace(retry_at) if now.mono < retry_at => {
                self.state = State::NoSpace(retry_at);
                (0, false)
            }
            State::NoSpace(_) => {
                self.state = State::Adding(self.add_publication(client));
                (1, false)
            }
            State::Connecting(publication) => {
                (self.connect(publication, now, events), self.has_ended())
            }
            State::Replaying(publication) => {
                let done = self.replay(publication, store, client, events);
                (done, self.has_ended())
            }
            State::Ended => (0, true),
        }
    }

    const fn has_ended(&self) -> bool {
        matches!(self.state, State::Ended)
    }

    pub(super) fn fail(&self, refusal: Refusal, events: &mut Vec<ReplayEvent>) {
        let (control_session_id, correlation_id) =
            (self.request.control_session_id, self.request.correlation_id);
        let recording_id = self.request.recording.id;
        let failed =
            ReplayEvent::Failed { recording_id, control_session_id, correlation_id, refusal };
        events.push(failed);
    }

    fn add_publication(&self, client: &Handle) -> Pending<ExclusivePublication> {
        client.add_exclusive_publication(&self.request.channel, StreamId(self.request.stream_id))
    }

    fn await_publication(
        &mut self,
        mut pending: Pending<ExclusivePublication>,
        store: &Store,
        client: &Handle,
        now: Now,
        events: &mut Vec<ReplayEvent>,
    ) -> usize {
        let publication = match pending.poll() {
            Ok(Some(publication)) => publication,
            Ok(None) if now.mono < self.deadline => {
                self.state = State::Adding(pending);
                return 0;
            }
            Ok(None) => {
                let text = "the driver did not add the replay publication in time";
                self.fail(Refusal::generic(text), events);
                return 1;
            }
            Err(AddError::Refused { code, .. })
                if code == ErrorCode::RESOURCE_TEMPORARILY_UNAVAILABLE =>
            {
                // Aeron's driver refuses a channel for a moment while it closes an earlier
                // endpoint on the same port.
                self.state = State::Adding(self.add_publication(client));
                return 1;
            }
            Err(error)
                if error.is_no_space() && now.mono + NO_SPACE_RETRY_INTERVAL < self.deadline =>
            {
                self.state = State::NoSpace(now.mono + NO_SPACE_RETRY_INTERVAL);
                return 1;
            }
            Err(error) => {
                self.fail(error.into(), events);
                return 1;
            }
        };
        if let Err(refusal) = self.check_start(store) {
            self.fail(refusal, events);
            publication.revoke();
            return 1;
        }
        let session = i64::from(publication.session_id().0.cast_unsigned());
        let replay_session_id = (self.sequence << 32) | session;
        self.replay_session_id = Some(replay_session_id);
        events.push(ReplayEvent::Started {
            control_session_id: self.request.control_session_id,
            correlation_id: self.request.correlation_id,
            replay_session_id,
        });
        self.state = State::Connecting(publication);
        1
    }

    /// Checks that an intact frame begins at the first position of the replay. A subscriber might
    /// never see an image that ends before its first frame.
    fn check_start(&mut self, store: &Store) -> Result<(), Refusal> {
        let (recording, position) = (&self.request.recording, self.position);
        if position >= self.recorded_end() {
            return Ok(());
        }
        if position != recording.start_position
            && !self.reader.header(store, position)?.is_at(recording.frame_location(position))
        {
            let text = format!("no frame begins at position {position}");
            return Err(Refusal { corrupt_at: Some(position), ..Refusal::invalid_position(text) });
        }
        let bound = self.request.bound.as_ref().map_or(i64::MAX, |bound| bound.value);
        if position < self.request.limit.min(bound) {
            let (length, totals) = (self.readable_length(), self.reader.read);
            let end = self.recorded_end();
            self.reader.next(store, position, length.min(self.frame_length_max()), end)?;
            // The replay reads this frame again.
            self.reader.read = totals;
        }
        Ok(())
    }

    fn connect(
        &mut self,
        publication: ExclusivePublication,
        now: Now,
        events: &mut Vec<ReplayEvent>,
    ) -> usize {
        if publication.is_connected() {
            self.state = State::Replaying(publication);
            return 1;
        }
        if now.mono < self.deadline {
            self.state = State::Connecting(publication);
            return 0;
        }
        self.fail(Refusal::generic("no subscriber connected to the replay in time"), events);
        publication.revoke();
        1
    }

    fn replay(
        &mut self,
        mut publication: ExclusivePublication,
        store: &Store,
        client: &Handle,
        events: &mut Vec<ReplayEvent>,
    ) -> usize {
        if !publication.is_connected() {
            publication.revoke();
            return 1;
        }
        let (end, is_final) = self.current_end(client);
        if self.position >= end {
            if !is_final {
                self.state = State::Replaying(publication);
                return 0;
            }
            // Dropping the publication closes it. Unlike after `revoke`, subscribers still receive
            // everything that was published.
            return 1;
        }
        match self.publish(&mut publication, store, end) {
            Ok(done) => {
                self.state = State::Replaying(publication);
                done
            }
            Err(refusal) => {
                // Subscribers still receive the frames before a hole.
                if refusal.corrupt_at.is_none() {
                    publication.revoke();
                }
                self.fail(refusal, events);
                1
            }
        }
    }

    fn recorded_end(&self) -> i64 {
        match &self.request.recorded {
            RecordedEnd::Live(counter) => counter.get(),
            RecordedEnd::Ended(position) => *position,
        }
    }

    /// The position up to which the replay may publish now, and whether the replay ends there.
    fn current_end(&mut self, client: &Handle) -> (i64, bool) {
        let recorded = self.recorded_end();
        let mut end = self.request.limit.min(recorded);
        let mut is_final = end == self.request.limit
            || (matches!(self.request.recorded, RecordedEnd::Ended(_)) && end == recorded);
        if let Some(bound) = &mut self.request.bound {
            bound.update(client);
            if bound.value < end {
                end = bound.value;
                is_final = bound.is_closed;
            }
        }
        (end, is_final)
    }

    fn publish(
        &mut self,
        publication: &mut ExclusivePublication,
        store: &Store,
        end: i64,
    ) -> Result<usize, Refusal> {
        // `should_inject` injects a fault in simulation tests, and otherwise returns false.
        if publication.available_window() <= 0 || should_inject(Point::ReplayLeft) {
            return Ok(0);
        }
        let next = match self.refused_length {
            0 => self.read_next(publication, store, end)?,
            refused_length => Part::Block(refused_length),
        };
        let offered = match next {
            Part::Block(length) => self.offer_block(publication, store, length, end),
            Part::Padding(length) => {
                let payload_length = usize::try_from(length).unwrap_or(0) - HEADER_LENGTH;
                publication.append_padding(payload_length).map(|_| length)
            }
        };
        match offered {
            Ok(length) => {
                self.position += length;
                self.refused_length = 0;
                Ok(1)
            }
            Err(OfferError::BackPressured | OfferError::AdminAction) => {
                self.refused_length = if let Part::Block(length) = next { length } else { 0 };
                Ok(0)
            }
            Err(OfferError::NotConnected) => Ok(0),
            Err(error) => Err(error.into()),
        }
    }

    /// Offers the block of `length` bytes in the reader's buffer, and reads the frames after it
    /// directly into the log, which saves a copy. Returns the length of all these frames.
    fn offer_block(
        &mut self,
        publication: &mut ExclusivePublication,
        store: &Store,
        length: usize,
        end: i64,
    ) -> Result<i64, OfferError> {
        let after = self.position + length as i64;
        let space_length = self.direct_length_max(publication, length, end);
        let (session_id, stream_id) = (publication.session_id(), publication.stream_id());
        let block = std::mem::take(&mut self.reader.buffer);
        let mut direct_length = 0;
        let offered = publication.offer_extended_block(&block[..length], space_length, |space| {
            if space.is_empty() {
                return 0;
            }
            // A padding frame or an error is ignored here. A later read into the reader's buffer
            // finds it again and handles it.
            match self.reader.read_into(store, after, space, end) {
                Ok(Part::Block(length)) => {
                    set_ids(&mut space[..length], session_id, stream_id);
                    direct_length = length;
                }
                Ok(Part::Padding(_)) => {}
                Err(_) => self.buffered_until = after + space.len() as i64,
            }
            direct_length
        });
        self.reader.buffer = block;
        offered.map(|_| (length + direct_length) as i64)
    }

    /// How many bytes to read directly into the log, after a block of `length` bytes.
    fn direct_length_max(
        &self,
        publication: &ExclusivePublication,
        length: usize,
        end: i64,
    ) -> usize {
        let (after, frame_max) = (self.position + length as i64, self.frame_length_max());
        // If the block is shorter than `frame_max`, a direct read is useless: either a padding
        // frame follows the block, or the block already has all that this pass may read.
        if length < frame_max || after >= end || after < self.buffered_until {
            return 0;
        }
        // Beyond the publisher limit, the driver may not have reserved disk space for the log.
        let limit = publication.position_limit().0.min(end.saturating_add(frame_max as i64));
        let room = usize::try_from(limit - after).unwrap_or(0);
        let length_max = room.min(self.readable_length().saturating_sub(length));
        if length_max < frame_max { 0 } else { length_max.min(DIRECT_READ_MAX) }
    }

    /// No data frame of the recording is longer than this.
    fn frame_length_max(&self) -> usize {
        usize::try_from(self.reader.recording.mtu_length).unwrap_or(0).max(HEADER_LENGTH)
    }

    /// Number of bytes that this pass may read, starting at `self.position`.
    fn readable_length(&self) -> usize {
        let term_length = i64::from(self.reader.recording.term_buffer_length);
        let term_remaining = term_length - (self.position & (term_length - 1));
        let recorded_remaining = self.recorded_end() - self.position;
        usize::try_from(term_remaining.min(recorded_remaining))
            .unwrap_or(0)
            .min(self.request.buffer_length)
    }

    /// Reads the next few data frames, or a padding frame, into the reader's buffer. The last frame
    /// may extend beyond `end`, because the client may have requested an end within a frame.
    fn read_next(
        &mut self,
        publication: &ExclusivePublication,
        store: &Store,
        end: i64,
    ) -> Result<Part, Refusal> {
        let length = self.readable_length().min(2 * self.frame_length_max());
        let next = self.reader.next(store, self.position, length, end)?;
        if let Part::Block(length) = next {
            let frames = &mut self.reader.buffer[..length];
            set_ids(frames, publication.session_id(), publication.stream_id());
        }
        Ok(next)
    }
}

/// Gives recorded frames the session id and the stream id of the replay's publication.
fn set_ids(mut frames: &mut [u8], session_id: SessionId, stream_id: StreamId) {
    while let Some(header) = Header::read(frames) {
        frames[SESSION_ID_OFFSET..][..4].copy_from_slice(&session_id.0.to_le_bytes());
        frames[STREAM_ID_OFFSET..][..4].copy_from_slice(&stream_id.0.to_le_bytes());
        let frame_length = header.stored_length().clamp(HEADER_LENGTH, frames.len());
        frames = &mut frames[frame_length..];
    }
}

impl Bound {
    /// Updates the value from the counter. The value stays as it is once the counter is closed, or
    /// another counter has got its id.
    fn update(&mut self, client: &Handle) {
        if self.is_closed {
            return;
        }
        match client.counters().record(self.id) {
            Some(record) if record.registration_id == self.registration_id => {
                self.value = record.value.max(self.value);
                self.is_closed = record.state != wire::counters::state::ALLOCATED;
            }
            _ => self.is_closed = true,
        }
    }
}
