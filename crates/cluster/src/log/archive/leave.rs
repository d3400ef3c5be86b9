//! Ends this member's use of the log when an election begins. The code calls this "leaving the
//! log". If the log is being recorded or replicated, stops that operation. If the log is being
//! truncated, waits until the truncation is complete. Then looks up where the recording ended.

use archive_client::{Recording, RecordingMatch, RecordingSignalEvent, Request, RequestError};
use consensus::RecordingId;
use runtime::{Nanos, Now};
use wire::position::{Position, SessionId};

use super::environment::{Environment, POLL_INTERVAL};
use super::join::ClosingSubscription;
use super::recording::{DescriptionQuery, LogRecording};
use super::replication::{Replication, Truncation};
use super::{LogFault, Task};

/// Part of the channel of every log recording. The archive searches for the recording by this text.
const LOG_ALIAS: &str = "alias=log";

/// The task of leaving the log, until the recording has stopped and the log's sockets are closed.
pub(super) struct Leave {
    state: State,
    /// The log's subscription, until its sockets are closed.
    closing: Option<ClosingSubscription>,
}

enum State {
    Replication(Replication),
    Truncation(Truncation),
    /// Waits for the answer to the request to stop the recording of this session. The recording's
    /// id is `None` if the archive has not reported it yet.
    Stop(Request<bool>, SessionId, Option<RecordingId>),
    /// Searches for the log's recording, whose id the archive had not reported: see [`find`].
    Find(Request<Option<i64>>),
    /// Waits until the description of the recording has a stop position.
    Describe(RecordingId, DescriptionQuery),
    Done(StoppedRecording),
}

/// Id and description of this member's recording of the log, and the position where it ended;
/// `None` if there is no recording.
pub(super) type StoppedRecording = Option<(RecordingId, Box<Recording>, Position)>;

impl Leave {
    /// Takes over the running task. `recording_id` is the recording of the log, if its id is known.
    /// `closing` is the log's subscription, if its sockets are still open.
    pub(super) fn begin(
        environment: &mut Environment,
        task: Task,
        recording_id: Option<RecordingId>,
        closing: Option<ClosingSubscription>,
        now: Now,
    ) -> Self {
        let state = match task {
            Task::None => describe(environment, recording_id, now),
            Task::Recording(recording) => stop(environment, &recording, recording_id),
            Task::Replication(replication) => State::Replication(replication),
            Task::Truncation(truncation) => State::Truncation(truncation),
            Task::Leave(leave) => return *leave,
        };
        Self { state, closing }
    }

    /// If a replication was requested shortly before the election, receives the archive's answer
    /// with the id of the replication. Call this before signals and failures are handled, because
    /// they name the replication by its id.
    pub(super) fn poll_replication_id(
        &mut self,
        environment: &mut Environment,
    ) -> Result<(), LogFault> {
        let State::Replication(replication) = &mut self.state else { return Ok(()) };
        match replication.poll_replication_id(environment) {
            // The archive refused the request, so there is no replication to stop. After any other
            // error a replication may be running, which cannot be stopped without its id.
            Err(LogFault::Request(RequestError::Refused { .. })) => Ok(()),
            result => result,
        }
    }

    pub(super) fn on_signal(&mut self, signal: &RecordingSignalEvent, now: Now) {
        match &mut self.state {
            State::Replication(replication) => replication.on_signal(signal, now),
            State::Truncation(truncation) => truncation.on_signal(signal),
            State::Stop(..) | State::Find(_) | State::Describe(..) | State::Done(_) => {}
        }
    }

    /// When to poll again, even if the archive sends nothing.
    pub(super) fn due(&self, now: Now) -> Nanos {
        let state_due = match &self.state {
            State::Truncation(truncation) => truncation.due(),
            State::Describe(_, description) => description.due(),
            State::Replication(_) | State::Stop(..) | State::Find(_) | State::Done(_) => Nanos::MAX,
        };
        if self.closing.is_some() { state_due.min(now.mono + POLL_INTERVAL) } else { state_due }
    }

    /// Returns `None` until everything has stopped, then the recording of the log, if there is one.
    pub(super) fn poll(
        &mut self,
        environment: &mut Environment,
        recording_id: Option<RecordingId>,
        now: Now,
    ) -> Result<Option<StoppedRecording>, LogFault> {
        if let Some(next) = self.next_state(environment, recording_id, now)? {
            self.state = next;
        }
        if self.closing.as_mut().is_some_and(|closing| closing.is_done(now)) {
            self.closing = None;
        }
        match &mut self.state {
            State::Done(stopped) if self.closing.is_none() => Ok(Some(stopped.take())),
            _ => Ok(None),
        }
    }

    /// Returns the next state, once the operation of the present one has ended.
    fn next_state(
        &mut self,
        environment: &mut Environment,
        recording_id: Option<RecordingId>,
        now: Now,
    ) -> Result<Option<State>, LogFault> {
        Ok(match &mut self.state {
            State::Replication(replication) => {
                let has_stopped = replication.poll_stop(environment)?;
                let id = replication.recording_id().or(recording_id);
                // If the replication has already requested the description of the recording, waits
                // for that answer. The archive would refuse a second such request of this client
                // while the first one runs.
                has_stopped.then(|| match (id, replication.take_description()) {
                    (Some(id), Some(description)) => State::Describe(id, description),
                    _ => describe(environment, id, now),
                })
            }
            // The member can continue even if the truncation has failed, because the description of
            // the recording shows where the recording ends now. If the archive is gone, the request
            // for the description fails.
            State::Truncation(truncation) => match truncation.poll(environment, now) {
                Ok(None) => None,
                Ok(Some(_)) | Err(_) => Some(describe(environment, recording_id, now)),
            },
            State::Stop(request, session_id, id) => {
                let (id, session_id) = (*id, *session_id);
                let answer = match environment.take_response(*request) {
                    // The description will show whether the recording has stopped.
                    Err(fault) if fault.is_unanswered() && id.is_some() => Some(true),
                    answer => answer?,
                };
                answer.map(|_| match id {
                    Some(_) => describe(environment, id, now),
                    None => find(environment, session_id),
                })
            }
            State::Find(request) => environment
                .take_response(*request)?
                .map(|id| describe(environment, id.map(RecordingId), now)),
            State::Describe(id, description) => description
                .poll(environment, now)?
                .map(|(recording, end)| State::Done(Some((*id, Box::new(recording), end)))),
            State::Done(_) => None,
        })
    }
}

/// Begins to look up where the recording ended. Without a recording there is nothing left to do.
fn describe(environment: &mut Environment, recording_id: Option<RecordingId>, now: Now) -> State {
    match recording_id {
        None => State::Done(None),
        Some(id) => State::Describe(id, DescriptionQuery::new(environment, id, now)),
    }
}

fn stop(
    environment: &mut Environment,
    recording: &LogRecording,
    recording_id: Option<RecordingId>,
) -> State {
    let stream_id = environment.log_stream();
    let request = environment.archive.stop_recording(recording.channel(), stream_id);
    State::Stop(request, recording.session_id(), recording_id)
}

/// Searches for the log's recording by its channel, stream and session. This is needed only if the
/// member recorded the log for the first time, and the archive has not reported the recording's id.
/// There is no recording if the archive was asked to stop before the recording began.
fn find(environment: &mut Environment, session_id: SessionId) -> State {
    let stream_id = environment.log_stream();
    let request = environment.archive.find_last_matching_recording(&RecordingMatch {
        recording_id_min: 0,
        channel_fragment: LOG_ALIAS,
        stream_id,
        session_id,
    });
    State::Find(request)
}
