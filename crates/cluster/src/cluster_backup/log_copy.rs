//! Copies the log: the archive of a member replays it, and the backup's archive records the replay.
//!
//! The replay pauses at the member's commit position, and continues when that position advances. So
//! the copy never has messages that a later leader could replace.

use archive_client::{
    ArchiveClient, Holes, Recording, RecordingSignalEvent, ReplayParameters, ReplaySession,
    Request, RequestError, SourceLocation,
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
/// An archive of Aeron or of an earlier version never names its holes.
const HOLES_TIMEOUT: Nanos = Nanos::from_secs(1);
/// The archive extends a recording only once it has set the truncated bytes aside.
const TRUNCATION_PAUSE: Nanos = Nanos::from_millis(200);

/// Copies the log. First looks for an earlier copy, to continue it.
pub(super) struct LogCopy {
    state: State,
    restart: Restart,
    known: KnownTerms,
    /// The holes of the member's log, if it was asked for them.
    their_holes: Vec<(Position, Position)>,
}

/// When a new recording takes the place of the earlier copy.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Restart {
    /// If the member has deleted the part of the log that follows the copy.
    pub(super) after_purge: bool,
    /// If the member has a hole there, and a snapshot after it.
    pub(super) after_hole: bool,
    /// If the earlier copy is this one, which no member can repair.
    pub(super) damaged: Option<RecordingId>,
}

/// Where a copy goes on.
enum Continuation {
    Extend(Box<Recording>),
    /// Begins a new recording at this position, or else where the member's log begins.
    Begin(Option<Position>),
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
    /// Whether the copy has a hole and an identity. The identity then replaces a comparison for
    /// which the copy would have to be read.
    pub(super) is_unreadable: bool,
}

enum State {
    /// Asks the member for the holes of its log, until this time.
    Holes(Request<Holes>, Nanos),
    /// Looks for a copy that an earlier run has left.
    Find(Request<Vec<Recording>>),
    /// Stops the earlier copy, which is still active.
    Stop(Request<bool>),
    /// Waits until this time, and then looks for a stopped copy.
    FindAgainAt(Nanos),
    /// Asks the member for the descriptor of its log, to check whether the earlier copy can be
    /// continued.
    Describe(Option<Box<Recording>>, Request<Option<Recording>>),
    /// The last frames of the earlier copy are damaged, so that its end is unknown. Pieces could
    /// reach beyond the commit position, so the copy is cut at that hole, if the member has the log
    /// from there on. The archive keeps the bytes until the copy has grown again.
    OpenEnd(Box<(Recording, Recording)>, Request<Holes>),
    Truncate(Request<i64>),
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
    /// `holes` is the request for those of the member's log. Only a copy that keeps failing asks.
    pub(super) fn new(
        holes: Option<Request<Holes>>,
        restart: Restart,
        known: KnownTerms,
        now: Now,
    ) -> Self {
        let ask = |request| State::Holes(request, now.mono + HOLES_TIMEOUT);
        let state = holes.map_or(State::FindAgainAt(now.mono), ask);
        Self { state, restart, known, their_holes: Vec::new() }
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
            State::Holes(request, deadline) => {
                let answer = remote.take(*request);
                if answer.is_none() && now.mono < *deadline {
                    return Ok(());
                }
                self.their_holes = answer.and_then(Result::ok).unwrap_or_default().ranges;
                State::FindAgainAt(now.mono)
            }
            State::Find(request) => {
                match local.take(*request).transpose()?.map(|mut it| it.pop()) {
                    None => return Ok(()),
                    Some(Some(Recording { id, stop_position: None, .. })) => {
                        State::Stop(local.stop_recording_by_identity(id))
                    }
                    Some(it) => {
                        State::Describe(it.map(Box::new), remote.list_recording(source.log.0))
                    }
                }
            }
            State::Describe(earlier, request) => {
                let Some(theirs) = remote.take(*request).transpose()? else { return Ok(()) };
                let logs = (earlier.take().map(|it| *it), theirs.ok_or(LogFault::NoRecording)?);
                self.compare((local, remote), logs, source, (config, handle), now)?
            }
            State::OpenEnd(logs, request) => {
                let Some(holes) = local.take(*request).transpose()? else { return Ok(()) };
                let (ours, theirs) = (**logs).clone();
                match holes.ranges.last().filter(|_| holes.unsearched.is_none()) {
                    None => State::FindAgainAt(now.mono + POLL_INTERVAL),
                    Some(&(from, _)) if from >= theirs.start_position => {
                        State::Truncate(local.truncate_recording(ours.id, from))
                    }
                    Some(&(from, _)) => {
                        let mut intact = ours;
                        intact.stop_position = Some(from);
                        let next = self.accept(Some(intact), &theirs, source)?;
                        start((local, remote), next, source, config, handle, now)?
                    }
                }
            }
            State::Truncate(request) => match local.take(*request).transpose()? {
                None => return Ok(()),
                Some(_) => State::FindAgainAt(now.mono + TRUNCATION_PAUSE),
            },
            State::CompareTerm(comparison) => {
                let (ours, theirs, scan) = &mut **comparison;
                if !compare_term(scan, (local, handle), (theirs, source), now)? {
                    return Ok(());
                }
                let (ours, theirs) = (ours.clone(), theirs.clone());
                let next = self.accept(Some(ours), &theirs, source)?;
                start((local, remote), next, source, config, handle, now)?
            }
            State::Stop(request) => match local.take(*request).transpose()? {
                None => return Ok(()),
                Some(_) => State::FindAgainAt(now.mono + POLL_INTERVAL),
            },
            State::FindAgainAt(at) if now.mono < *at => return Ok(()),
            State::FindAgainAt(_) => State::Find(find_copies(local, config)),
            State::Starting(starting) => match starting.poll((local, remote), handle, now)? {
                None => return Ok(()),
                Some(active) => State::Active(Box::new(active)),
            },
            State::Active(_) => return Ok(()),
        };
        self.state = next;
        Ok(())
    }

    /// Begins to compare the earlier copy with the log of the member.
    fn compare(
        &mut self,
        (local, remote): (&mut ArchiveClient, &mut ArchiveClient),
        (earlier, theirs): (Option<Recording>, Recording),
        source: &Source,
        (config, handle): (&Config, &Handle),
        now: Now,
    ) -> Result<State, BackupError> {
        if let Some(ours) = &earlier {
            let range = self.known.check(ours, &theirs, source)?;
            if ours.stop_timestamp_ms.is_none() {
                return Ok(State::OpenEnd(
                    Box::new((ours.clone(), theirs)),
                    archive_client::list_holes(local, ours.id),
                ));
            } else if let Some(range) = range {
                let scan = TermScan::begin(local, RecordingId(ours.id), range, now);
                return Ok(State::CompareTerm(Box::new((ours.clone(), theirs, scan))));
            }
        }
        let next = self.accept(earlier, &theirs, source)?;
        start((local, remote), next, source, config, handle, now)
    }

    /// Accepts `theirs`, the log of the member, as the continuation of the `earlier` copy.
    fn accept(
        &mut self,
        earlier: Option<Recording>,
        theirs: &Recording,
        source: &Source,
    ) -> Result<Continuation, BackupError> {
        let (start, member) = (theirs.start_position, source.member.id.0);
        let snapshot = source.snapshot_position().filter(|&position| position > start);
        let end = earlier.as_ref().map_or(start, end_of);
        let hole_ahead = self.their_holes.iter().find(|(_, to)| end < *to);
        let continuation = match (earlier, hole_ahead) {
            (Some(copy), _) if self.restart.damaged == Some(RecordingId(copy.id)) => {
                Continuation::Begin(snapshot)
            }
            _ if end < start && self.restart.after_purge => Continuation::Begin(None),
            _ if end < start => {
                return Err(BackupError::Purged { member, start: start.0, end: end.0 });
            }
            (_, Some(&(_, to))) if self.restart.after_hole && Some(to) <= snapshot => {
                Continuation::Begin(snapshot)
            }
            (_, Some(&(from, _))) if from <= end => {
                return Err(BackupError::SourceHole { member, position: from.0 });
            }
            (Some(copy), _) => Continuation::Extend(Box::new(copy)),
            (None, _) => Continuation::Begin(None),
        };
        self.known.session = Some((source.last_term, theirs.session_id));
        Ok(continuation)
    }
}

impl Starting {
    fn poll(
        &mut self,
        (local, remote): (&mut ArchiveClient, &mut ArchiveClient),
        handle: &Handle,
        now: Now,
    ) -> Result<Option<Active>, BackupError> {
        if let Some(request) = self.replay
            && remote.take(request).transpose()?.is_some()
        {
            self.replay = None;
        }
        let Some(started) = self.recording.poll(local, handle, now)? else { return Ok(None) };
        let StartedRecording { recording_id, position, counter } = started;
        let (start, channel) = (self.start.unwrap_or(position), std::mem::take(&mut self.channel));
        Ok(Some(Active { recording_id, counter, channel, start }))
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
        if self.is_unreadable {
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

/// Returns true once `scan` has shown that the copy has the member's last term.
fn compare_term(
    scan: &mut TermScan,
    (local, handle): (&mut ArchiveClient, &Handle),
    (theirs, source): (&Recording, &Source),
    now: Now,
) -> Result<bool, BackupError> {
    match scan.poll(local, handle, now) {
        Ok(None) => Ok(false),
        Ok(Some(_)) => check_first_entry(scan.first_entry(), theirs, source).map(|()| true),
        // The archive refuses the replay: no frame of the copy begins there.
        Err(BackupError::Request(RequestError::Refused { .. })) => {
            Err(source.different_term().into())
        }
        Err(error) => Err(error),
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
    continuation: Continuation,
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
    let (earlier, position) = match continuation {
        Continuation::Extend(copy) => (Some((copy.id, copy.start_position)), copy.stop_position),
        Continuation::Begin(position) => (None, position),
    };
    // The last argument is `auto_stop`: the archive's subscription ends with the replay.
    let request = match earlier {
        Some((id, _)) => local.extend_recording(id, &channel, stream_id, remote_location, true),
        None => local.start_recording(&channel, stream_id, remote_location, true),
    };
    let parameters = ReplayParameters {
        position,
        bounding_counter: Some(source.commit_position),
        ..ReplayParameters::default()
    };
    let replay = remote.replay(source.log.0, &replayed.to_string(), stream_id, &parameters);
    Ok(State::Starting(Box::new(Starting {
        recording: PendingRecording::new(request, now),
        replay: Some(replay),
        channel,
        start: earlier.map(|(_, start)| start),
    })))
}
