//! Closes the holes of this member's log and snapshots with pieces from the other members, and
//! gives them the pieces that they lack (docs/internals/repair.md). It needs no leader.
//!
//! ```text
//! own archive --holes--> survey --> asker --PieceRequest--> giver --> archive of another member
//! own archive <------piece--------- asker <-----Piece------ giver
//! ```
//!
//! Snapshots are repaired from the start of the module on, because a member may have none that it
//! can load. The log is repaired once the core runs, which decides whose pieces fit:
//! see [`consensus::repair`].

mod asker;
mod failures;
mod feature;
mod giver;
mod survey;

use archive_client::{ArchiveClient, Recording};
use client::Handle;
use consensus::{Consensus, RecordingId, newest_snapshot};
use runtime::{Nanos, Now, Work};
use wire::cluster::repair::{PieceRequest, RepairMessage};
use wire::position::Position;

use crate::files::recording_log::RecordingLog;
use crate::member::counter_set::CounterSet;
use crate::options::config::Settings;
use crate::transport::peers::Peers;
use asker::Asker;
pub(super) use feature::RepairFeature;
use giver::Giver;
use survey::Survey;
pub(crate) use survey::reports;

wire::counters! {
    pub const COUNTERS;
    /// Ranges of the log and of snapshots that are damaged and not repaired yet.
    HOLES = 975, "Cluster holes" => "member_holes";
    /// Those of the holes for which all other members have answered that they lack the piece too.
    LOST = 976, "Cluster holes that no member can fill" => "member_lost_holes";
    /// Holes that this member has closed since its start.
    REPAIRED = 977, "Cluster holes repaired" => "member_repaired_holes_total";
}

/// The value of `snapshot_position` in messages about the log.
const OF_LOG: i64 = -1;
/// How long a start waits for the next piece of a snapshot, before it uses another one.
const PIECE_TIMEOUT: Nanos = Nanos::from_secs(2);
/// How often the repair is stepped while it waits for the archive or for another member.
const BUSY_INTERVAL: Nanos = Nanos::from_millis(1);

/// The parts of the consensus module that a repair uses.
pub(crate) struct Parts<'a> {
    pub(crate) handle: &'a Handle,
    pub(crate) settings: &'a Settings,
    pub(crate) peers: &'a mut Peers,
    pub(crate) archive: &'a mut ArchiveClient,
    pub(crate) recording_log: &'a RecordingLog,
    /// `None` while the member starts.
    pub(crate) core: Option<&'a Consensus>,
    /// The log's recording, as it was when it last stopped.
    pub(crate) log: Option<&'a Recording>,
    pub(crate) errors: &'a mut Vec<String>,
}

impl Parts<'_> {
    /// The position of this member's newest intact snapshot; 0 if it has none.
    fn newest_snapshot(&self) -> Position {
        let count = self.settings.consensus.service_count;
        let set = newest_snapshot(&self.recording_log.snapshots(), count);
        set.map_or(Position(0), |set| set.position)
    }
}

/// The part of a piece before `end`, where its leadership term ends. The next term may differ
/// between the members.
fn cut<'a>(bytes: &'a [u8], request: &PieceRequest, end: Position) -> &'a [u8] {
    let length = end.0.saturating_sub(request.position).saturating_sub(request.offset.into());
    &bytes[..usize::try_from(length).unwrap_or(0).min(bytes.len())]
}

/// The state of all repairs. It belongs to one session with the archive.
pub(crate) struct Repair {
    survey: Survey,
    asker: Asker,
    giver: Giver,
    counters: CounterSet,
    /// The snapshots that this process could not start from, because no member gave their files.
    pub(crate) given_up: Vec<RecordingId>,
}

impl Repair {
    pub(crate) fn new(handle: &Handle, settings: &Settings, given_up: Vec<RecordingId>) -> Self {
        Self {
            given_up,
            survey: Survey::default(),
            asker: Asker::new(),
            giver: Giver::default(),
            counters: CounterSet::new(handle, settings.cluster_id),
        }
    }

    /// Handles a message of another member, and ignores those of other features.
    pub(crate) fn on_message(&mut self, parts: &mut Parts<'_>, bytes: &[u8], now: Now) {
        match RepairMessage::decode(bytes) {
            Ok(Some(RepairMessage::PieceRequest(it))) => self.giver.on_request(parts, &it, now),
            Ok(Some(RepairMessage::Piece(it))) => self.asker.on_piece(parts, &it, now),
            _ => {}
        }
    }

    /// The caller polls the archive, and afterwards passes [`Self::damaged`] to `recording.log`.
    /// `is_urgent` means that the member cannot serve at present.
    pub(crate) fn step(&mut self, parts: &mut Parts<'_>, is_urgent: bool, now: Now) -> Work {
        let mut done = self.survey.step(parts, is_urgent, now.mono);
        done += self.asker.step(parts, &mut self.survey, is_urgent, now);
        done += self.giver.step(parts, now);
        self.counters.set(HOLES, self.survey.hole_count() as i64);
        self.counters.set(LOST, self.asker.failures.lost_count() as i64);
        self.counters.set(REPAIRED, self.asker.closed_count);
        self.counters.publish();
        let is_busy = self.survey.is_busy() || self.asker.is_busy() || self.giver.is_busy();
        Work::done(done).due(if is_busy { now.mono + BUSY_INTERVAL } else { self.survey.due() })
    }

    /// The recordings that have holes.
    pub(crate) fn damaged(&self) -> impl Iterator<Item = RecordingId> {
        self.survey.iter().map(|(id, _)| id).chain(self.given_up.iter().copied())
    }

    /// Whether the archive has yet to say where the holes are.
    pub(crate) const fn is_surveying(&self) -> bool {
        self.survey.is_busy()
    }

    /// When a start gives up a snapshot whose damage it has found at `since`.
    pub(crate) fn piece_deadline(&self, since: Nanos) -> Nanos {
        since.max(self.asker.last_progress) + PIECE_TIMEOUT
    }
}
