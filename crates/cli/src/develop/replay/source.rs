//! [`Source`]: the recordings that a replay reads, and the part of the log that it covers.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::fmt;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use archive::catalog::{CatalogReader, Recording};
use archive::tools::{self, FrameReader};
use archive::writer::Store;
use cluster::identity;
use cluster::recording_log::{FILE_NAME, RecordingLog};
use cluster_service::managed::read_skips;
use consensus::SnapshotEntry;
use coracle::NodeOptions;
use host::replay::ReplayStart;
use runtime::files::Files;
use wire::archive::catalog::RecordingState;
use wire::cluster::files::tables_folder;
use wire::cluster::fingerprint::{Failed, SnapshotFingerprint};
use wire::cluster::log::Log;
use wire::cluster::query::encode_into;
use wire::cluster::rules::{Signal, revision_of};
use wire::cluster::snapshot::{SnapshotMark, SnapshotMarker, SnapshotRecord};
use wire::frame::{DATA_HEADER_LENGTH, DataHeader, FrameType, flags};
use wire::message::Message as _;

use super::Arguments;
use crate::Failure;
use crate::repair::recordings::{ReadOnlyFiles, store};

/// Where the user wants a replay to begin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    Oldest,
    /// At the last snapshot at or before this log position, or else at the start of the log.
    AtOrBefore(i64),
}

impl Origin {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        match (text, text.parse()) {
            ("oldest", _) => Ok(Self::Oldest),
            ("newest", _) => Ok(Self::AtOrBefore(i64::MAX)),
            (_, Ok(position @ 0..)) => Ok(Self::AtOrBefore(position)),
            _ => Err("expected oldest, newest or a log position".to_string()),
        }
    }

    /// Chooses one of `starts`, the ascending positions at which a replay can begin. The replay
    /// ends at `to`, so it cannot begin later.
    fn choose(self, starts: &[i64], to: i64) -> Result<i64, String> {
        let oldest = *starts.first().ok_or(
            "the start of the log is purged, and there is no snapshot of the service from which \
             the rest of the log continues",
        )?;
        let requested = match self {
            Self::Oldest => oldest.min(to),
            Self::AtOrBefore(position) => position.min(to),
        };
        starts.iter().copied().rfind(|start| *start <= requested).ok_or_else(|| {
            format!("position {requested} is purged: a replay can begin at {oldest} or later")
        })
    }
}

pub(super) struct Source {
    store: Store,
    log: Recording,
    /// The part of the log to execute. It is fixed at the start, so that every pass over the log
    /// executes the same events, even if the log grows meanwhile.
    range: Range<i64>,
    snapshot: Option<Recording>,
    pub(super) start: ReplayStart,
    /// The folder of the tables on disk, and one for the files that the programs write.
    pub(super) tables: (PathBuf, Option<tempfile::TempDir>),
    pub(super) skipped: BTreeSet<i64>,
    pub(super) failed: Vec<i64>,
    pub(super) ignores_fingerprints: bool,
    /// Whether the snapshot counts as that of a shutdown.
    assumes_shutdown: bool,
}

impl Source {
    pub(super) fn open(arguments: &Arguments) -> Result<Self, Failure> {
        let (cluster, archive) = directories(&arguments.place)?;
        let archive = arguments.archive.clone().unwrap_or(archive);
        let files: Arc<dyn Files> = Arc::new(ReadOnlyFiles);
        let recording_log = RecordingLog::read(&files, &cluster)
            .map_err(|error| format!("{}: {error}", cluster.display()))?;
        let recordings = valid_recordings(&archive)
            .map_err(|error| format!("archive {}: {error}", archive.display()))?;
        identity::check_archive(&files, &cluster, &archive)?;
        let find = |id: i64| recordings.iter().find(|recording| recording.id == id).cloned();
        let id = recording_log.recording_id().ok_or("the member has no log yet")?.0;
        let log = find(id).ok_or_else(|| {
            format!("archive {}: recording {id} of the log is missing", archive.display())
        })?;
        let store = store(files, &archive);
        let end = tools::end(&store, &log).map_err(|error| format!("log: {error}"))?;
        if let Some(to) = arguments.to.filter(|to| *to > end) {
            return Err(format!("--to {to}: the log ends at {end}").into());
        }
        let service_id = i32::from(arguments.service_id);
        let mut snapshots: Vec<(SnapshotEntry, Recording)> =
            (recording_log.snapshots().into_iter())
                .filter(|it| it.service_id == service_id)
                .filter(|it| (log.start_position..=end).contains(&it.position.0))
                .filter_map(|it| Some((it, find(it.recording_id.0)?)))
                .collect();
        snapshots.sort_by_key(|(entry, _)| entry.position);
        let starts = (log.start_position == 0).then_some(0).into_iter();
        let starts: Vec<_> = starts.chain(snapshots.iter().map(|it| it.0.position.0)).collect();
        let to = arguments.to.unwrap_or(end);
        let from = arguments.from.choose(&starts, to)?;
        // There may be a snapshot even if `from` is 0: `seed-recording-log-from-snapshot` begins a
        // new log with a snapshot at position 0.
        let snapshot = snapshots.into_iter().rfind(|(entry, _)| entry.position.0 == from);
        let mut start = ReplayStart::default();
        (start.position.0, start.service_id) = (from, service_id);
        (start.time, start.leadership_term_id) =
            snapshot.as_ref().map_or((0, -1), |(entry, _)| (entry.timestamp, entry.term.0));
        start.term_length = log.term_buffer_length;
        let snapshot = snapshot.map(|(_, recording)| recording);
        let skipped = read_skips(&ReadOnlyFiles, &cluster)?;
        let mut source = Self {
            store,
            log,
            range: from..to,
            snapshot,
            start,
            skipped,
            tables: (cluster.join(tables_folder(service_id)), tempfile::tempdir().ok()),
            failed: Vec::new(),
            ignores_fingerprints: arguments.ignore_fingerprints || arguments.outputs_only,
            assumes_shutdown: arguments.switch,
        };
        let (skipped, failed) = source.verdicts(from..end);
        source.skipped.extend(skipped);
        source.failed = if arguments.ignore_fingerprints { Vec::new() } else { failed };
        source.start.app_version = source.app_version()?;
        Ok(source)
    }

    /// The skipped and the failed positions, which the log names only later. The replay itself
    /// reports damage, if it gets that far.
    fn verdicts(&self, range: Range<i64>) -> (Vec<i64>, Vec<i64>) {
        let mut log = self.messages("log", &self.log, range);
        let (mut skipped, mut failed) = (Vec::new(), Vec::new());
        while let Ok(Ok(Some((_, message)))) = log.as_mut().map(Messages::next) {
            if let Ok(Some(Log::TimerEvent(event))) = Log::decode(message)
                && let Some(Signal::Skipped(position)) = Signal::of(event.correlation_id)
            {
                skipped.push(position);
            }
            failed.extend(Failed::decode(message).into_iter().flat_map(Failed::positions));
        }
        (skipped, failed)
    }

    /// The version of the application, from the first message of the snapshot or of the log.
    fn app_version(&self) -> Result<i32, Failure> {
        if let Some(mut snapshot) = self.snapshot()? {
            let first = snapshot.next()?.map(|(_, message)| SnapshotRecord::decode(message));
            let Some(Ok(Some(SnapshotRecord::SnapshotMarker(marker)))) = first else {
                return Err("snapshot: the begin marker is missing".into());
            };
            return Ok(marker.app_version.0);
        }
        Ok(match self.log()?.next()?.map(|(_, message)| Log::decode(message)) {
            Some(Ok(Some(Log::NewLeadershipTermEvent(event)))) => event.app_version.0,
            _ => cluster::config::APP_VERSION.0,
        })
    }

    pub(super) fn snapshot(&self) -> Result<Option<Messages<'_>>, Failure> {
        let read = |it: &Recording| self.messages("snapshot", it, it.start_position..i64::MAX);
        self.snapshot.as_ref().map(read).transpose()
    }

    /// What the builds get in place of a message of the snapshot. `is_of_container` is true up to
    /// the end marker, after which the bytes are the service's own.
    pub(super) fn adapt_snapshot<'m>(
        &self,
        message: &'m [u8],
        is_of_container: &mut bool,
    ) -> Option<Cow<'m, [u8]>> {
        if let Ok(marker) = SnapshotMarker::decode(message) {
            *is_of_container &= marker.mark != SnapshotMark::End;
        }
        match SnapshotFingerprint::decode(message).ok().filter(|_| *is_of_container) {
            // The record of another revision stays, so that the program refuses the snapshot.
            Some(it) if self.ignores_fingerprints && it.revision == revision_of(it.format) => None,
            Some(record) if self.assumes_shutdown => {
                let mut bytes = Vec::new();
                encode_into(&SnapshotFingerprint { is_of_shutdown: true, ..record }, &mut bytes);
                Some(bytes.into())
            }
            _ => Some(message.into()),
        }
    }

    pub(super) fn log(&self) -> Result<Messages<'_>, Failure> {
        self.messages("log", &self.log, self.range.clone())
    }

    fn messages(
        &self,
        name: &'static str,
        recording: &Recording,
        range: Range<i64>,
    ) -> Result<Messages<'_>, Failure> {
        // The end of `range` may lie within a frame, so the reader is allowed to read up to the end
        // of the recording. `Messages` itself stops at the end of `range`.
        let end = tools::end(&self.store, recording).map_err(|error| format!("{name}: {error}"))?;
        let frames = FrameReader::new(&self.store, recording, range.start..end, true);
        let Range { start: position, end } = range;
        Ok(Messages { name, frames, position, end, message: Vec::new() })
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Range { start, end } = self.range;
        match self.snapshot {
            Some(_) => {
                write!(f, "replaying the log from the snapshot at {start} to position {end}")
            }
            None => write!(f, "replaying the log from its start to position {end}"),
        }
    }
}

/// Reads the messages of a recording, and joins their fragments.
pub(super) struct Messages<'a> {
    /// "log" or "snapshot", for error messages.
    name: &'static str,
    frames: FrameReader<'a>,
    /// Position up to which frames were read.
    position: i64,
    /// Messages that end after this position are not returned.
    end: i64,
    message: Vec<u8>,
}

impl Messages<'_> {
    /// The next message, and the position after it.
    pub(super) fn next(&mut self) -> Result<Option<(i64, &[u8])>, Failure> {
        // A leader may have failed in the middle of a message. The fragments of such an incomplete
        // message are dropped.
        let mut has_begun = false;
        while self.position < self.end {
            let frame = self.frames.next_frame().map_err(|it| format!("{}: {it}", self.name))?;
            let Some((position, frame)) = frame else { break };
            let header = DataHeader::read(frame).ok_or("a frame is too short")?;
            let length = usize::try_from(header.frame_length)?;
            self.position = position + i64::try_from(length.next_multiple_of(DATA_HEADER_LENGTH))?;
            if header.frame_type == FrameType::PADDING {
                has_begun = false;
                continue;
            }
            if header.flags & flags::BEGIN != 0 {
                self.message.clear();
                has_begun = true;
            }
            self.message.extend_from_slice(frame.get(DATA_HEADER_LENGTH..length).unwrap_or(&[]));
            if has_begun && header.flags & flags::END != 0 && self.position <= self.end {
                return Ok(Some((self.position, &self.message)));
            }
        }
        Ok(None)
    }
}

/// The cluster directory and the archive's directory.
fn directories(place: &Path) -> Result<(PathBuf, PathBuf), Failure> {
    if place.extension().is_some_and(|extension| extension == "toml") {
        let config = NodeOptions::read(place)?.settings()?.config()?;
        return Ok((config.cluster.member.directory, config.archive.storage.directory));
    }
    let with_place = |error: std::io::Error| format!("{}: {error}", place.display());
    let absolute = place.canonicalize().map_err(with_place)?;
    for cluster in [absolute.join("cluster"), absolute] {
        if cluster.join(FILE_NAME).try_exists().map_err(with_place)? {
            let archive = cluster.with_file_name("archive");
            return Ok((cluster, archive));
        }
    }
    let place = place.display();
    Err(format!("{place}: expected a directory with {FILE_NAME} or cluster/{FILE_NAME}").into())
}

fn valid_recordings(archive: &Path) -> Result<Vec<Recording>, Failure> {
    let mut recordings = Vec::new();
    for entry in CatalogReader::open(&ReadOnlyFiles, archive)? {
        let entry = entry?;
        if entry.state == RecordingState::Valid && entry.is_sound() {
            recordings.push(entry.recording);
        }
    }
    Ok(recordings)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replay_begins_at_the_last_possible_position_up_to_the_requested_one() {
        let choose = |from, starts: &[i64], to| Origin::parse(from)?.choose(starts, to);
        assert_eq!(choose("oldest", &[0, 640, 960], 2_000), Ok(0));
        assert_eq!(choose("oldest", &[640, 960], 2_000), Ok(640));
        assert_eq!(choose("newest", &[0, 640, 960], 2_000), Ok(960));
        assert_eq!(choose("newest", &[0, 640, 960], 700), Ok(640));
        assert_eq!(choose("959", &[0, 640, 960], 2_000), Ok(640));
        let purged = "position 64 is purged: a replay can begin at 640 or later";
        assert_eq!(choose("oldest", &[640], 64), Err(purged.to_string()));
        assert!(choose("oldest", &[], 64).is_err() && choose("-1", &[0], 64).is_err());
    }
}
