//! Tracks a recording in the archive, from the request to start it until the recording has stopped.

use archive_client::{
    ArchiveClient, ArchiveError, Recording, RecordingSignal, RecordingSignalEvent, Request,
};
use client::{CorrelationId, CounterReader, Handle};
use consensus::RecordingId;
use runtime::{Nanos, Now};
use wire::bytes::{Field, Reader};
use wire::counters::CounterTypeId;
use wire::counters::table::archive::RECORDING_POSITION;
use wire::position::{Position, SessionId};

use super::LogFault;
use super::environment::{Deadline, Environment, POLL_INTERVAL, take_response};

/// The first pause between two requests for the description of a recording that is stopping. It is
/// short, because each election waits for the answer.
const FIRST_PAUSE: Nanos = Nanos::from_micros(250);

/// A counter with a position of a recording.
pub(crate) struct RecordedPosition {
    reader: CounterReader,
    registration_id: i64,
}

impl RecordedPosition {
    /// Finds the counter of a recording. `after` is the id of the request that started or extended
    /// the recording. Ignores counters older than that request, because one from an earlier run of
    /// the same recording may still exist. The driver numbers counters and requests in one
    /// sequence, so their ids can be compared.
    pub(crate) fn find(
        handle: &Handle,
        archive_id: Option<i64>,
        recording_id: RecordingId,
        after: CorrelationId,
    ) -> Option<Self> {
        let counters = handle.counters();
        let mut ids = counters.ids();
        let record = ids.find_map(|id| {
            if counters.type_id(id) != Some(RECORDING_POSITION.type_id) {
                return None;
            }
            let record = counters.record(id)?;
            let is_match = record.registration_id > after.0
                && is_key_for_recording(&record.key, archive_id, recording_id);
            is_match.then_some(record)
        })?;
        let reader = counters.reader(record.id).ok()?;
        Some(Self { reader, registration_id: record.registration_id })
    }

    /// Finds the position of the subscription from which the archive records a session. The archive
    /// advances it after each successful write.
    fn find_written(handle: &Handle, subscription_id: i64, session_id: SessionId) -> Option<Self> {
        let counters = handle.counters();
        let is_position =
            |id: &_| counters.type_id(*id) == Some(CounterTypeId::SUBSCRIBER_POSITION);
        let record = counters.ids().filter(is_position).find_map(|id| {
            let record = counters.record(id)?;
            let is_match = record.registration_id == subscription_id
                && session_of_key(&record.key) == Some(session_id.0);
            is_match.then_some(record)
        })?;
        let reader = counters.reader(record.id).ok()?;
        Some(Self { reader, registration_id: subscription_id })
    }

    /// The position; `None` once the counter is freed.
    pub(crate) fn get(&self, handle: &Handle) -> Option<Position> {
        // The counter may be freed and reused at any time. So the value is valid only if the
        // counter is still registered after the value was read.
        let value = self.reader.get();
        let is_registered = handle.counters().is_registered(self.reader.id(), self.registration_id);
        is_registered.then_some(Position(value))
    }
}

/// Whether the key of a counter names this recording. The key has the recording id at offset 0, the
/// length of the source identity (the sender's address) at 12, its text at 16, and then the archive
/// id. Archives of old releases of Aeron have no id: then only the recording id is compared.
fn is_key_for_recording(key: &[u8], archive_id: Option<i64>, recording_id: RecordingId) -> bool {
    if field_at::<i64>(key, 0) != Some(recording_id.0) {
        return false;
    }
    let length = field_at::<i32>(key, 12).and_then(|length| usize::try_from(length).ok());
    let key_archive_id = length.and_then(|length| field_at::<i64>(key, length.checked_add(16)?));
    archive_id.is_none() || key_archive_id.is_none() || key_archive_id == archive_id
}

/// The session that is recorded, from the key of a recording's counter.
pub(super) fn session_of_key(key: &[u8]) -> Option<i32> {
    field_at(key, 8)
}

fn field_at<F: Field>(key: &[u8], offset: usize) -> Option<F> {
    Reader::new(key.get(offset..)?).read().ok()
}

/// A requested recording whose counter does not exist yet.
pub(crate) struct PendingRecording {
    request: Request<i64>,
    /// The answer: the id of the archive's subscription.
    subscription_id: Option<i64>,
    /// Id of the recording, and where it begins or continues, once the archive has signalled that.
    began: Option<(RecordingId, Position)>,
    /// When to look for the counter again.
    next_poll: Nanos,
    deadline: Deadline,
}

/// A recording whose counter exists.
pub(crate) struct StartedRecording {
    pub(crate) recording_id: RecordingId,
    /// Where the recording began, or where an existing one continues.
    pub(crate) position: Position,
    pub(crate) counter: RecordedPosition,
}

impl PendingRecording {
    pub(crate) fn new(request: Request<i64>, now: Now) -> Self {
        let deadline = Deadline::new(now, "recording did not begin");
        Self { request, subscription_id: None, began: None, next_poll: now.mono, deadline }
    }

    /// The id by which the archive's signals and errors name the recording.
    pub(crate) const fn id(&self) -> CorrelationId {
        self.request.id()
    }

    pub(crate) fn on_signal(&mut self, signal: &RecordingSignalEvent) {
        let is_begin = matches!(signal.signal, RecordingSignal::Start | RecordingSignal::Extend);
        if is_begin && signal.correlation_id == self.id().0 {
            self.began = Some((RecordingId(signal.recording_id), Position(signal.position)));
        }
    }

    /// Returns the recording once its counter exists. Looks for the counter only after the archive
    /// has signalled the start: before that the counter may exist without its first value.
    pub(crate) fn poll(
        &mut self,
        archive: &mut ArchiveClient,
        handle: &Handle,
        now: Now,
    ) -> Result<Option<StartedRecording>, LogFault> {
        if self.subscription_id.is_none() {
            self.subscription_id = take_response(archive, self.request)?;
        }
        self.deadline.check(now)?;
        let Some((recording_id, position)) = self.began else { return Ok(None) };
        if now.mono < self.next_poll {
            return Ok(None);
        }
        self.next_poll = now.mono + POLL_INTERVAL;
        let counter = RecordedPosition::find(handle, archive.archive_id(), recording_id, self.id());
        Ok(counter.map(|counter| StartedRecording { recording_id, position, counter }))
    }

    pub(crate) fn due(&self) -> Nanos {
        let next_poll = if self.began.is_some() { self.next_poll } else { Nanos::MAX };
        next_poll.min(self.deadline.at())
    }
}

/// The recording of the log, requested or active.
pub(super) struct LogRecording {
    channel: String,
    session_id: SessionId,
    /// Id of the request, by which the archive's signals and errors name the recording.
    id: CorrelationId,
    state: State,
    /// The end of the recording, once the archive has signalled it.
    stopped: Option<Position>,
}

enum State {
    Starting(PendingRecording),
    Active {
        counter: RecordedPosition,
        written: Option<RecordedPosition>,
        /// Position in the last event that was returned.
        reported: Position,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RecordingEvent {
    Began { recording_id: RecordingId, position: Position },
    Grew { position: Position },
    Stopped { position: Position },
}

impl LogRecording {
    /// `request` asks the archive to record this session of this channel.
    pub(super) fn new(
        request: Request<i64>,
        channel: String,
        session_id: SessionId,
        now: Now,
    ) -> Self {
        let (id, state) = (request.id(), State::Starting(PendingRecording::new(request, now)));
        Self { channel, session_id, id, state, stopped: None }
    }

    pub(super) fn channel(&self) -> &str {
        &self.channel
    }

    pub(super) const fn session_id(&self) -> SessionId {
        self.session_id
    }

    /// How far the archive has written the log, with or without a sync; `None` if that is unknown.
    pub(super) fn written(&self, handle: &Handle) -> Option<Position> {
        let State::Active { written, .. } = &self.state else { return None };
        written.as_ref()?.get(handle)
    }

    pub(super) fn due(&self) -> Nanos {
        match &self.state {
            State::Starting(start) => start.due(),
            State::Active { .. } => Nanos::MAX,
        }
    }

    pub(super) fn on_signal(&mut self, signal: &RecordingSignalEvent) {
        if let State::Starting(start) = &mut self.state {
            start.on_signal(signal);
        }
        if signal.signal == RecordingSignal::Stop && signal.correlation_id == self.id.0 {
            self.stopped = Some(Position(signal.position));
        }
    }

    /// Converts an error of the archive to a fault; `None` if `id` is not the request of this
    /// recording. An error of an active recording is a [`LogFault::Recording`], because the log is
    /// then not recorded to its end.
    pub(super) fn on_failure(&self, id: CorrelationId, error: &ArchiveError) -> Option<LogFault> {
        let is_active = matches!(self.state, State::Active { .. });
        (id == self.id).then(|| match is_active {
            true => LogFault::Recording(error.clone()),
            false => LogFault::Archive(error.clone()),
        })
    }

    /// Returns the next event, if there is one. After `Stopped`, do not call this again.
    pub(super) fn poll(
        &mut self,
        environment: &mut Environment,
        now: Now,
    ) -> Result<Option<RecordingEvent>, LogFault> {
        let Environment { archive, handle, .. } = environment;
        match &mut self.state {
            State::Starting(start) => {
                if self.stopped.is_some() {
                    return Err(LogFault::Ended);
                }
                let Some(began) = start.poll(archive, handle, now)? else { return Ok(None) };
                let StartedRecording { recording_id, position, counter } = began;
                let find = |id| RecordedPosition::find_written(handle, id, self.session_id);
                let written = start.subscription_id.and_then(find);
                self.state = State::Active { counter, written, reported: position };
                Ok(Some(RecordingEvent::Began { recording_id, position }))
            }
            State::Active { counter, reported, .. } => {
                let recorded = counter.get(handle);
                let position = self.stopped.or(recorded).unwrap_or(*reported);
                if position > *reported {
                    *reported = position;
                    return Ok(Some(RecordingEvent::Grew { position }));
                }
                let is_stopped = self.stopped.is_some() || recorded.is_none();
                Ok(is_stopped.then_some(RecordingEvent::Stopped { position: *reported }))
            }
        }
    }
}

/// Requests the description of a recording again and again, until the recording has stopped.
pub(super) struct DescriptionQuery {
    recording_id: RecordingId,
    state: DescriptionState,
    /// The pause before the next request. It doubles each time, up to [`POLL_INTERVAL`].
    pause: Nanos,
    deadline: Deadline,
}

enum DescriptionState {
    Requested(Request<Option<Recording>>),
    /// The recording was still active: requests the description again at this time.
    RetryAt(Nanos),
}

impl DescriptionQuery {
    /// The end of a recording takes several syncs, and a member that never learns of it has to end.
    /// Until then it is only stalled.
    const TIMEOUT: Nanos = Nanos::from_secs(60);

    pub(super) fn new(environment: &mut Environment, recording_id: RecordingId, now: Now) -> Self {
        let state = DescriptionState::Requested(environment.archive.list_recording(recording_id.0));
        let deadline = Deadline::within(Self::TIMEOUT, now, "recording did not stop");
        Self { recording_id, state, pause: FIRST_PAUSE, deadline }
    }

    /// Returns the recording and its stop position, once it has stopped.
    pub(super) fn poll(
        &mut self,
        environment: &mut Environment,
        now: Now,
    ) -> Result<Option<(Recording, Position)>, LogFault> {
        match &self.state {
            DescriptionState::RetryAt(at) if now.mono < *at => {}
            DescriptionState::RetryAt(_) => {
                let request = environment.archive.list_recording(self.recording_id.0);
                self.state = DescriptionState::Requested(request);
            }
            DescriptionState::Requested(request) => match environment.take_response(*request) {
                Ok(None) => {}
                Ok(Some(None)) => return Err(LogFault::NoRecording),
                Ok(Some(Some(recording @ Recording { stop_position: Some(position), .. }))) => {
                    return Ok(Some((recording, position)));
                }
                Err(fault) if fault.is_fatal() || self.deadline.at() <= now.mono => {
                    return Err(fault);
                }
                // The request may time out, and the next one is refused while that one still runs.
                Ok(Some(Some(_))) | Err(_) => {
                    self.deadline.check(now)?;
                    self.state = DescriptionState::RetryAt(now.mono + self.pause);
                    self.pause = (self.pause + self.pause).min(POLL_INTERVAL);
                }
            },
        }
        Ok(None)
    }

    pub(super) const fn due(&self) -> Nanos {
        match &self.state {
            DescriptionState::Requested(_) => Nanos::MAX,
            DescriptionState::RetryAt(at) => *at,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(recording_id: i64, source: &str, archive_id: i64) -> Vec<u8> {
        let mut key = recording_id.to_le_bytes().to_vec();
        let session_id = 7_i32;
        key.extend(session_id.to_le_bytes());
        key.extend(i32::try_from(source.len()).unwrap().to_le_bytes());
        key.extend(source.as_bytes());
        key.extend(archive_id.to_le_bytes());
        key.resize(wire::counters::KEY_LENGTH_MAX, 0);
        key
    }

    #[test]
    fn a_counter_belongs_to_one_recording_of_one_archive() {
        let key = key(5, "10.0.0.1:4000", 9);
        assert!(is_key_for_recording(&key, Some(9), RecordingId(5)));
        assert_eq!(session_of_key(&key), Some(7));
        assert!(is_key_for_recording(&key, None, RecordingId(5)));
        assert!(!is_key_for_recording(&key, Some(8), RecordingId(5)));
        assert!(!is_key_for_recording(&key, Some(9), RecordingId(6)));
        assert!(!is_key_for_recording(&key[..4], Some(9), RecordingId(5)));
    }
}
