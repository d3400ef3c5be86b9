//! Copies the log: the archive of a member replays it, and the backup's archive records the replay.
//!
//! The replay pauses at the member's commit position, and continues when that position advances. So
//! the copy never has messages that a later leader could replace.

use archive_client::{
    ArchiveClient, Recording, RecordingSignalEvent, ReplayParameters, ReplaySession, Request,
    RequestError, SourceLocation,
};
use client::Handle;
use consensus::{RecordingId, TermRecord};
use runtime::{Nanos, Now};
use wire::position::{Position, SessionId, StreamId};
use wire::uri::key;

use super::Config;
use super::term_scan::{FirstEntry, TermScan};
use crate::log::archive::LogFault;
use crate::log::archive::environment::POLL_INTERVAL;
use crate::log::archive::recording::{PendingRecording, RecordedPosition, StartedRecording};
use crate::snapshots::remote::{BackupError, Source};

/// Maximum number of copies of the log that are listed.
const COPIES_MAX: usize = 256;
/// Number of bytes at the base of a term that are read to find its first entry, which may follow
/// padding.
const TERM_START_LENGTH: i64 = 1_024;

/// Copies the log. First looks for an earlier copy, to continue it.
pub(super) struct LogCopy {
    state: State,
    /// Whether to begin a new recording if the earlier copy cannot be continued. A copy cannot be
    /// continued once the member has deleted the part of the log that follows the copy.
    may_start_new_copy: bool,
    known: KnownTerms,
}

/// What a backup knows about the terms of its copy. If the log has no identity, only this
/// shows that a member has another log.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct KnownTerms {
    /// The recording that `recording.log` names, and its newest term.
    pub(super) newest: Option<(RecordingId, TermRecord)>,
    /// Whether `recording.log` names a snapshot.
    pub(super) has_snapshot: bool,
    /// The term of the last source, and the session id of the leader's publication of the log in
    /// that term. A driver draws this id at random.
    pub(super) session: Option<(TermRecord, SessionId)>,
}

enum State {
    /// Looks for a copy that an earlier run has left.
    Find(Request<Vec<Recording>>),
    /// Stops the earlier copy, which is still active.
    Stop(Request<bool>),
    /// Waits until this time, and then looks for the stopped copy.
    FindAgainAt(Nanos),
    /// Asks the member for the descriptor of its log, to check whether the earlier copy can be
    /// continued.
    Describe(Option<Box<Recording>>, Request<Option<Recording>>),
    /// Reads the earlier copy where the last term of the member begins. The second recording is the
    /// member's.
    CompareTerm(Box<(Recording, Recording, TermScan)>),
    Starting(Box<Starting>),
    Active(Box<Active>),
}

struct Starting {
    recording: PendingRecording,
    /// The request for the replay, sent to the member's archive; `None` once it was answered.
    replay: Option<Request<ReplaySession>>,
    channel: String,
    /// Where the earlier copy begins; `None` if there is none.
    start: Option<Position>,
}

struct Active {
    recording_id: RecordingId,
    counter: RecordedPosition,
    channel: String,
    start: Position,
}

/// The recording of an active copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct CopiedLog {
    pub(super) recording_id: RecordingId,
    /// Where the copy begins.
    pub(super) start: Position,
    /// Where it ends now.
    pub(super) end: Position,
}

impl LogCopy {
    pub(super) fn new(
        archive: &mut ArchiveClient,
        config: &Config,
        may_start_new_copy: bool,
        known: KnownTerms,
    ) -> Self {
        Self { state: State::Find(find_copies(archive, config)), may_start_new_copy, known }
    }

    /// See [`KnownTerms::session`].
    pub(super) const fn known_session(&self) -> Option<(TermRecord, SessionId)> {
        self.known.session
    }

    pub(super) fn on_signal(&mut self, signal: &RecordingSignalEvent) {
        if let State::Starting(starting) = &mut self.state {
            starting.recording.on_signal(signal);
        }
    }

    /// The copy while it is active; `None` before.
    ///
    /// # Errors
    /// The copy has ended, because the member stopped the replay or is gone.
    pub(super) fn copied(&self, handle: &Handle) -> Result<Option<CopiedLog>, BackupError> {
        let State::Active(active) = &self.state else { return Ok(None) };
        let end = active.counter.get(handle).ok_or(BackupError::LogEnded)?;
        let Active { recording_id, start, .. } = **active;
        Ok(Some(CopiedLog { recording_id, start, end }))
    }

    /// Asks the backup's archive to stop the recording, and does not wait for the answer. That is
    /// safe because the next [`LogCopy`] waits until the recording has stopped.
    pub(super) fn stop(&self, archive: &mut ArchiveClient, config: &Config) {
        let channel = match &self.state {
            State::Starting(starting) => &starting.channel,
            State::Active(active) => &active.channel,
            _ => return,
        };
        archive.stop_recording(channel, StreamId(config.log_stream_id));
    }

    /// Takes the next step in starting the copy. Does nothing once the copy is active. `local` is
    /// the client of the backup's archive, and `remote` is the client of the member's archive.
    pub(super) fn poll(
        &mut self,
        (local, remote): (&mut ArchiveClient, &mut ArchiveClient),
        source: &Source,
        config: &Config,
        handle: &Handle,
        now: Now,
    ) -> Result<(), BackupError> {
        let next = match &mut self.state {
            State::Find(request) => match local.take(*request).transpose()? {
                None => return Ok(()),
                Some(mut recordings) => match recordings.pop() {
                    Some(Recording { id, stop_position: None, .. }) => {
                        State::Stop(local.stop_recording_by_identity(id))
                    }
                    earlier => {
                        State::Describe(earlier.map(Box::new), remote.list_recording(source.log.0))
                    }
                },
            },
            State::Describe(earlier, request) => {
                let Some(theirs) = remote.take(*request).transpose()? else { return Ok(()) };
                let (earlier, theirs) = (earlier.take(), theirs.ok_or(LogFault::NoRecording)?);
                let compared = earlier.as_deref().map(|it| self.known.check(it, &theirs, source));
                if let (Some(range), Some(ours)) = (compared.transpose()?.flatten(), &earlier) {
                    let scan = TermScan::begin(local, RecordingId(ours.id), range, now);
                    State::CompareTerm(Box::new((Recording::clone(ours), theirs, scan)))
                } else {
                    let earlier = self.accept(earlier.map(|it| *it), &theirs, source)?;
                    start((local, remote), earlier, source, config, handle, now)?
                }
            }
            State::CompareTerm(comparison) => {
                let (ours, theirs, scan) = &mut **comparison;
                match scan.poll(local, handle, now) {
                    Ok(None) => return Ok(()),
                    Ok(Some(_)) => {}
                    // The archive refuses the replay: no frame of the copy begins there.
                    Err(BackupError::Request(RequestError::Refused { .. })) => {
                        return Err(source.different_term().into());
                    }
                    Err(error) => return Err(error),
                }
                check_first_entry(scan.first_entry(), theirs, source)?;
                let (ours, theirs) = (ours.clone(), theirs.clone());
                let earlier = self.accept(Some(ours), &theirs, source)?;
                start((local, remote), earlier, source, config, handle, now)?
            }
            State::Stop(request) => match local.take(*request).transpose()? {
                None => return Ok(()),
                Some(_) => State::FindAgainAt(now.mono + POLL_INTERVAL),
            },
            State::FindAgainAt(at) if now.mono < *at => return Ok(()),
            State::FindAgainAt(_) => State::Find(find_copies(local, config)),
            State::Starting(starting) => {
                if let Some(request) = starting.replay
                    && remote.take(request).transpose()?.is_some()
                {
                    starting.replay = None;
                }
                let Some(started) = starting.recording.poll(local, handle, now)? else {
                    return Ok(());
                };
                let StartedRecording { recording_id, position, counter } = started;
                let start = starting.start.unwrap_or(position);
                let channel = std::mem::take(&mut starting.channel);
                State::Active(Box::new(Active { recording_id, counter, channel, start }))
            }
            State::Active(_) => return Ok(()),
        };
        self.state = next;
        Ok(())
    }

    /// Accepts `theirs`, the log of the member, as the continuation of the `earlier` copy. Returns
    /// the copy to extend; `None` to begin a new one.
    fn accept(
        &mut self,
        earlier: Option<Recording>,
        theirs: &Recording,
        source: &Source,
    ) -> Result<Option<Recording>, BackupError> {
        let start = theirs.start_position;
        let gap_from = earlier.as_ref().map(end_of).filter(|&end| end < start);
        if let (Some(end), false) = (gap_from, self.may_start_new_copy) {
            let member = source.member.id.0;
            return Err(BackupError::Purged { member, start: start.0, end: end.0 });
        }
        self.known.session = Some((source.last_term, theirs.session_id));
        Ok(earlier.filter(|_| gap_from.is_none()))
    }
}

impl KnownTerms {
    /// Checks that the last term of the member fits the copy `ours`. If that needs the entry at the
    /// base of the term, returns the part of the copy to read.
    fn check(
        &self,
        ours: &Recording,
        theirs: &Recording,
        source: &Source,
    ) -> Result<Option<(Position, Position)>, BackupError> {
        let (term, end) = (source.last_term, end_of(ours));
        if let Some((_, session_id)) = self.session.filter(|(known, _)| *known == term) {
            check_first_entry(FirstEntry::Term(term, session_id), theirs, source)?;
            return Ok(None);
        }
        if term.base < ours.start_position {
            // The recorded copy begins at or before a snapshot, whose term is recorded too. So no
            // later term can begin before the copy.
            let is_later = |(id, newest): (RecordingId, TermRecord)| {
                id.0 == ours.id && newest.term < term.term
            };
            let is_different = self.newest.is_some_and(is_later) && self.has_snapshot;
            return if is_different { Err(source.different_term().into()) } else { Ok(None) };
        }
        Ok((term.base < end)
            .then(|| (term.base, end.min(Position(term.base.0 + TERM_START_LENGTH)))))
    }
}

/// Compares the copy's entry at the base of the member's last term with the member's log.
fn check_first_entry(
    entry: FirstEntry,
    theirs: &Recording,
    source: &Source,
) -> Result<(), BackupError> {
    let is_same = match entry {
        FirstEntry::None => true,
        // A member in service records the leader's publication.
        FirstEntry::Term(term, session_id) => {
            term == source.last_term && session_id == theirs.session_id
        }
        FirstEntry::Other => false,
    };
    if is_same { Ok(()) } else { Err(source.different_term().into()) }
}

fn end_of(stopped: &Recording) -> Position {
    stopped.stop_position.unwrap_or(stopped.start_position)
}

/// Requests the recordings of the log's stream. The last one is the newest copy. An older copy
/// exists only if the backup had to begin a new one, and only until the new one is complete.
pub(super) fn find_copies(archive: &mut ArchiveClient, config: &Config) -> Request<Vec<Recording>> {
    archive.list_recordings_for_uri(0, COPIES_MAX, "", StreamId(config.log_stream_id))
}

/// Asks the backup's archive to record the replay, and then asks the member's archive to send the
/// replay. Continues an earlier copy at its end.
fn start(
    (local, remote): (&mut ArchiveClient, &mut ArchiveClient),
    earlier: Option<Recording>,
    source: &Source,
    config: &Config,
    handle: &Handle,
    now: Now,
) -> Result<State, BackupError> {
    #[allow(clippy::cast_possible_truncation)] // Any number that no other stream uses will do.
    let session_id = handle.next_correlation_id().0 as i32;
    let replayed = config.catchup_uri()?.with(key::SESSION_ID, session_id);
    // With `rejoin=false`, the driver does not add the stream again after its image has ended.
    let channel = replayed.clone().with(key::REJOIN, false).to_string();
    let (stream_id, remote_location) = (StreamId(config.log_stream_id), SourceLocation::Remote);
    // The last argument is `auto_stop`: the archive's subscription ends with the replay.
    let request = match &earlier {
        Some(copy) => local.extend_recording(copy.id, &channel, stream_id, remote_location, true),
        None => local.start_recording(&channel, stream_id, remote_location, true),
    };
    let parameters = ReplayParameters {
        position: earlier.as_ref().and_then(|copy| copy.stop_position),
        bounding_counter: Some(source.commit_position),
        ..ReplayParameters::default()
    };
    let replay = remote.replay(source.log.0, &replayed.to_string(), stream_id, &parameters);
    Ok(State::Starting(Box::new(Starting {
        recording: PendingRecording::new(request, now),
        replay: Some(replay),
        channel,
        start: earlier.map(|copy| copy.start_position),
    })))
}
