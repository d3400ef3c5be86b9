//! Runs the [`Repair`] of a running member, and tells the core about the holes of the log. If no
//! piece comes, finds another way: a snapshot that covers the hole, or a copy of the leader's log.

use archive_client::Request;
use consensus::repair::Hole;
use consensus::{ElectionState, Input, MemberId, PeerMessage};
use runtime::{Halt, Nanos, Now, Work};
use wire::cluster::repair::{CoveredHole, Piece, PieceRequest};
use wire::message::Message as _;
use wire::position::Position;

use super::{COUNTERS, Parts, Repair};
use crate::features::{Feature, Member, Route, Rows};
use crate::transport::services::containers::Containers;

/// How long a member waits under a leader that answers no request for a piece.
const SILENT_LEADER_TIMEOUT: Nanos = Nanos::from_secs(3);
/// A member that has answered within this time knows pieces, and is waited for.
const ANSWER_VALIDITY: Nanos = Nanos::from_secs(60);
const COVERED_HOLE_INTERVAL: Nanos = Nanos::from_millis(500);
const COVERED_HOLE_VALIDITY: Nanos = Nanos::from_secs(2);

/// What is known about the last frame of the log.
#[derive(Clone, Copy)]
enum LogEnd {
    Exact,
    /// A hole reaches the end, which may therefore lie within the frame.
    Damaged,
    /// The frame is repaired. Has the end that the core knew when the archive was asked.
    Asked(Request<Option<Position>>, Position),
}

pub(crate) struct RepairFeature {
    pub(crate) repair: Repair,
    /// The holes that the core knows.
    holes: Vec<Hole>,
    log_end: LogEnd,
    /// The leader under which this member waits for a piece, and since when.
    awaited: Option<(MemberId, Nanos)>,
    /// The end of a hole that another member cannot repair, and until when that counts.
    covered: (Position, Nanos),
    next_covered_hole: Nanos,
    /// Since when a snapshot that the services load is known to be damaged.
    load_damaged_at: Option<Nanos>,
    /// The core knows no leader before the services have started, but heartbeats arrive.
    last_heartbeat: Option<Nanos>,
}

impl Feature for RepairFeature {
    const MESSAGES: &[Route] = &[
        Route::of::<PieceRequest>("member_id").within_history(),
        Route::of::<Piece<'_>>("member_id").within_history(),
        Route::of::<CoveredHole>("member_id").within_history(),
    ];
    const COUNTERS: Rows = COUNTERS;

    fn on_core_message(&mut self, message: &PeerMessage, now: Now) {
        if matches!(message, PeerMessage::CommitPosition(_)) {
            self.last_heartbeat = Some(now.mono);
        }
    }

    fn on_message(&mut self, member: &mut Member, bytes: &[u8], now: Now) {
        match CoveredHole::decode(bytes).map(|hole| Position(hole.end_position)) {
            Ok(end) if end >= self.covered.0 || now.mono >= self.covered.1 => {
                self.covered = (end, now.mono + COVERED_HOLE_VALIDITY);
            }
            Ok(_) => {}
            Err(_) => self.repair.on_message(&mut parts(member), bytes, now),
        }
    }

    fn on_full_pass(&mut self, member: &mut Member, now: Now) -> Result<Work, Halt> {
        let is_electing = member.core.status().election_state != ElectionState::Closed;
        let work = self.repair.step(&mut parts(member), is_electing, now);
        self.note_lost_files(member, now);
        let lost = member.services.files.tables.lost.iter().copied();
        member.persister.set_damaged(self.repair.damaged().chain(lost));
        if self.settle_log_end(member, now) {
            self.tell_holes(member, now);
        }
        self.watch_leader(member, now);
        self.watch_load(member, now);
        self.announce_covered_hole(member, now);
        member.facts.wanted_snapshot = self.wanted_snapshot(member, now).filter(|_| is_electing);
        Ok(work)
    }
}

impl RepairFeature {
    pub(crate) const fn new(repair: Repair) -> Self {
        Self {
            repair,
            holes: Vec::new(),
            log_end: LogEnd::Exact,
            awaited: None,
            covered: (Position(0), Nanos(i64::MIN)),
            next_covered_hole: Nanos(i64::MIN),
            load_damaged_at: None,
            last_heartbeat: None,
        }
    }

    /// Returns false while the core must not learn that the hole at the end of the log is closed,
    /// because it does not know yet where the log ends.
    fn settle_log_end(&mut self, Member { core, log, .. }: &mut Member, now: Now) -> bool {
        let (Some(id), end) = (log.recording_id(), core.status().append_position) else {
            return true;
        };
        let last_hole = self.repair.survey.get(id).and_then(|damage| damage.holes.last());
        self.log_end = match self.log_end {
            _ if last_hole.is_some_and(|hole| hole.1 >= end) => LogEnd::Damaged,
            LogEnd::Exact => LogEnd::Exact,
            LogEnd::Damaged => LogEnd::Asked(log.archive().stop_position(id.0), end),
            LogEnd::Asked(request, known) => match log.archive().take(request) {
                None => self.log_end,
                // A truncation has come in between, or the archive has not answered.
                Some(result) if known != end || result.is_err() => LogEnd::Damaged,
                Some(result) => {
                    if let Some(stop) = result.ok().flatten().filter(|&stop| stop != end) {
                        log.correct_stop_position(stop);
                        core.handle(now, Input::RepairedEnd(stop));
                    }
                    LogEnd::Exact
                }
            },
        };
        last_hole.is_some_and(|hole| hole.1 >= end) || matches!(self.log_end, LogEnd::Exact)
    }

    fn tell_holes(&mut self, Member { core, log, .. }: &mut Member, now: Now) {
        let damage = log.recording_id().and_then(|id| self.repair.survey.get(id));
        // A member that waits anyway also waits for the search. Otherwise each further hole would
        // end another replay.
        let unsearched = damage
            .and_then(|it| it.unsearched)
            .filter(|_| core.status().repair().needed_hole.is_some());
        let ranges = damage.iter().flat_map(|it| it.holes.iter().copied()).chain(unsearched);
        let holes = ranges.map(|(from, to)| Hole::new(from, to));
        if !holes.clone().eq(self.holes.iter().copied()) {
            self.holes = holes.collect();
            core.handle(now, Input::Holes(&self.holes));
        }
    }

    /// A member gives up the snapshot that it loads only if it can get by without. While it waits
    /// it serves its own files, and a member that is down may come back with the missing ones.
    fn note_lost_files(&mut self, member: &Member, now: Now) {
        let Member { services, facts, persister, log, settings, .. } = member;
        let lost = &services.files.tables.lost;
        let is_new = |id: &&_| facts.loading.contains(id) && !self.repair.given_up.contains(id);
        let recording_log = persister.recording_log();
        let Some(entry) = lost.iter().find(is_new).and_then(|id| recording_log.valid_snapshot(*id))
        else {
            return;
        };
        let mut others = recording_log.snapshots();
        others.retain(|it| it.service_id == entry.service_id && it.position != entry.position);
        // An operator can begin a log with a snapshot at position 0.
        let whole_log = Some(Position(0)).filter(|it| *it < entry.position);
        let mut starts = others.iter().map(|it| it.position).chain(whole_log);
        let timeout = settings.consensus.timeouts.leader_heartbeat_timeout;
        let hears_leader = self.last_heartbeat.is_some_and(|at| now.mono < at + timeout);
        let can_join = hears_leader && member.config.member.joins_from_snapshot;
        if starts.any(|it| it >= log.start_position()) || can_join {
            self.repair.given_up.push(entry.recording_id);
        }
    }

    /// A service waits at a hole of its snapshot. If no piece comes, the member has to start again,
    /// because only a start chooses another snapshot.
    fn watch_load(&mut self, Member { handle, settings, facts, .. }: &mut Member, now: Now) {
        let is_damaged = self.repair.damaged().any(|id| facts.loading.contains(&id));
        self.load_damaged_at = is_damaged.then(|| self.load_damaged_at.unwrap_or(now.mono));
        facts.is_load_hopeless =
            self.load_damaged_at.is_some_and(|at| now.mono >= self.repair.piece_deadline(at))
                && Containers::find(handle, settings.cluster_id).has_errors;
    }

    /// Members of Aeron and of earlier versions give no pieces, but their log can be copied.
    fn watch_leader(&mut self, Member { core, errors, .. }: &mut Member, now: Now) {
        let known = self.awaited;
        self.awaited = core
            .status()
            .repair()
            .awaited_leader
            .map(|leader| known.filter(|&(id, _)| id == leader).unwrap_or((leader, now.mono)));
        let Some((leader, since)) = self.awaited else { return };
        let answered = self.repair.asker.last_answer_of(leader);
        if now.mono >= since + SILENT_LEADER_TIMEOUT
            && answered.is_none_or(|at| now.mono >= at + ANSWER_VALIDITY)
        {
            errors.report(LeaderGivesNoPieces(leader.0));
            core.handle(now, Input::GiveUpHole);
            self.awaited = None;
        }
    }

    fn announce_covered_hole(&mut self, member: &mut Member, now: Now) {
        let mut ends = self.repair.asker.failures.in_log(now.mono).map(|(end, _)| end).peekable();
        if now.mono < self.next_covered_hole || ends.peek().is_none() {
            return;
        }
        self.next_covered_hole = now.mono + COVERED_HOLE_INTERVAL;
        let snapshot = parts(member).newest_snapshot();
        let Some(Position(end_position)) = ends.filter(|&end| end <= snapshot).max() else {
            return;
        };
        let (member_id, cluster_id) = (member.settings.own.id.0, member.settings.cluster_id);
        let message = CoveredHole { end_position, member_id, cluster_id };
        member.peers.send_to_all(|buffer| message.encode(buffer));
    }

    /// The position that a snapshot must reach to get this member past a hole: one in its own log,
    /// or one in the part that it has yet to copy.
    fn wanted_snapshot(&self, Member { core, .. }: &Member, now: Now) -> Option<Position> {
        let holes = self.repair.asker.failures.in_log(now.mono);
        let needed = core.status().repair().needed_hole.map(|hole| hole.to);
        let own = holes.filter(|&(end, snapshot)| needed == Some(end) && end <= snapshot);
        let (end, until) = self.covered;
        let of_others = (now.mono < until && core.status().append_position < end).then_some(end);
        own.map(|(end, _)| end).max().max(of_others)
    }
}

#[derive(Debug, thiserror::Error)]
#[error(
    "member {0}, the leader, gives no pieces: this member copies the log from its first hole on, \
     and its archive keeps the old files until then"
)]
struct LeaderGivesNoPieces(i32);

fn parts(member: &mut Member) -> Parts<'_> {
    let Member { handle, settings, peers, log, persister, core, errors, .. } = member;
    let (archive, log) = log.archive_and_recording();
    let (recording_log, core) = (persister.recording_log(), Some(&*core));
    Parts { handle, settings, peers, archive, recording_log, core, log, errors: &mut errors.0 }
}
