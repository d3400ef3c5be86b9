//! Damages log, snapshots and feeds on all members at once, but never the same piece everywhere.
//! The members must repair all of it without an operator (I-55 in docs/internals/invariants.md).
//!
//! A member *keeps* a piece if it has it intact and durable, is in the list of members, and has a
//! disk that syncs. Each damaged piece is kept by another member, also after a loss of disks.
//!
//! Nobody can tell whether a frame that is not known as committed was acknowledged. So only one
//! member at a time has damage in such frames, or in the end of its log.

use std::ops::Range;
use std::path::{Path, PathBuf};

use runtime::Nanos;
use runtime::random::Rng;
use sim::World;
use sim::crash::SECTOR;
use wire::cluster::feed::{self, Mark};
use wire::counters::CounterTypeId;
use wire::frame::{
    DATA_HEADER_LENGTH, FLAGS_OFFSET, FrameType, RESERVED_VALUE_OFFSET, SESSION_ID_OFFSET,
    STREAM_ID_OFFSET, TYPE_OFFSET,
};

use super::Failure;
use super::disk_faults::MEMBER_DIRECTORIES;
use super::frames::ALIGNMENT;
use super::node::DRIVER_DIRECTORY;
use super::pieces::{FOREIGN_EVENT, Piece, PieceId, Pieces, Scar, Whole, feed_files, feed_span};
use super::plan::{FaultKind, draw_index};
use super::records::read_file;
use super::simulation::SimulationRun;
use crate::counters;

/// Longest time in milliseconds until a member starts again.
const DOWN_TIME_MAX_MS: u64 = 1_500;
/// Longest time from the recovery of the cluster until the scrubs have found all damage, and the
/// members have repaired it.
const REPAIR_TIME_MAX: Nanos = Nanos::from_secs(90);
const REPAIR_CHECK_INTERVAL: Nanos = Nanos::from_millis(500);
/// The holes in log and snapshots. The archive also counts those in the rest of a failed snapshot.
const HOLE_COUNTER: CounterTypeId = CounterTypeId(975);

/// New bytes at an offset of a file.
struct Change {
    offset: usize,
    bytes: Vec<u8>,
}

impl Change {
    const fn range(&self) -> Range<usize> {
        self.offset..self.offset + self.bytes.len()
    }

    /// A flipped bit in the header or anywhere in a piece, or a sector of garbage or of zeros.
    fn draw((whole, _): &PieceId, piece: &Piece, rng: &mut Rng) -> Self {
        let is_event = matches!(whole, Whole::FeedFile(_));
        let header = if is_event { feed::HEADER_LENGTH } else { DATA_HEADER_LENGTH };
        let length = if rng.chance(0.3) { header } else { piece.bytes.len() };
        let at = draw_index(rng, length);
        if rng.chance(0.75) {
            let bytes = vec![piece.bytes[at] ^ 1 << rng.below(8)];
            return Self { offset: piece.offset + at, bytes };
        }
        let mask = if rng.chance(0.3) { 0 } else { u8::MAX };
        let bytes = (0..SECTOR).map(|_| rng.next_u64() as u8 & mask).collect();
        Self { offset: (piece.offset + at) / SECTOR * SECTOR, bytes }
    }

    /// What this change does to a piece of the same file; `None` if that stays as it is.
    fn scar(&self, (id, piece): (&PieceId, &Piece)) -> Option<Scar> {
        let (range, changed) = (piece.range(), self.range());
        (range.start < changed.end && changed.start < range.end).then_some(())?;
        let new = |at: usize| self.bytes.get(at.checked_sub(self.offset)?);
        let bytes = range.zip(&piece.bytes).map(|(at, old)| *new(at).unwrap_or(old));
        let damaged: Vec<u8> = bytes.collect();
        (damaged != piece.bytes).then(|| Scar { id: id.clone(), piece: piece.clone(), damaged })
    }
}

/// Draws a piece of the log, a snapshot or a feed: any, one of the newest, or one at or beside the
/// last damage.
fn draw_piece(pieces: &Pieces, last: Option<&PieceId>, rng: &mut Rng) -> Option<PieceId> {
    if let Some(last) = last.filter(|_| rng.chance(0.25)) {
        let before = pieces.range(..last).rev().take(2);
        let near: Vec<_> = before.chain(pieces.range(last..).take(3)).collect();
        return near.get(draw_index(rng, 5)).map(|(id, _)| (*id).clone());
    }
    let class = rng.below(4);
    let is_in_class = |(whole, _): &&PieceId| match whole {
        Whole::Log => class < 2,
        Whole::Snapshot { .. } => class == 2,
        Whole::FeedFile(_) => class == 3,
    };
    let count = if rng.chance(0.4) { 16 } else { usize::MAX };
    let ids: Vec<_> = pieces.keys().rev().filter(is_in_class).take(count).collect();
    ids.get(draw_index(rng, ids.len().max(1))).map(|id| (*id).clone())
}

fn draw_piece_of(pieces: &Pieces, whole: &Whole, rng: &mut Rng) -> Option<PieceId> {
    let ids: Vec<_> = pieces.keys().filter(|id| id.0 == *whole).collect();
    ids.get(draw_index(rng, ids.len().max(1))).map(|id| (*id).clone())
}

/// Whether this is damage that docs/internals/archive-files.md lists under "What is not detected":
/// zeros, or a change of only the flags, the reserved value, the lowest bits of the length, or the
/// session id of padding.
fn needs_header_checksum(Scar { id, piece, damaged }: &Scar) -> bool {
    let changes = || (0..damaged.len()).filter(|&at| damaged[at] != piece.bytes[at]);
    let is_unchecked = |at| match at {
        0 => usize::from(damaged[0] ^ piece.bytes[0]) < ALIGNMENT,
        FLAGS_OFFSET | RESERVED_VALUE_OFFSET..DATA_HEADER_LENGTH => true,
        SESSION_ID_OFFSET..STREAM_ID_OFFSET => {
            piece.bytes[TYPE_OFFSET..].starts_with(&FrameType::PADDING.0.to_le_bytes())
        }
        _ => false,
    };
    let bits: u32 = changes().map(|at| (damaged[at] ^ piece.bytes[at]).count_ones()).sum();
    let is_zeroed = bits > 1 && changes().all(|at| damaged[at] == 0);
    id.0 == Whole::Log && (is_zeroed || changes().all(is_unchecked))
}

fn log_end(pieces: &Pieces) -> Option<(&PieceId, &Piece)> {
    pieces.range(..(Whole::Log, i64::MAX)).next_back()
}

impl SimulationRun {
    /// Damages up to ten places on each member whose options have checksums.
    pub(super) fn damage_all(&mut self, kind: FaultKind, rng: &mut Rng) {
        if !self.plan.has_wal() || !self.may_damage() {
            return;
        }
        let mut members: Vec<_> = (0..self.plan.listed_member_count()).collect();
        rng.shuffle(&mut members);
        if kind == FaultKind::DamageAllPowerCut {
            self.cut_all_power(DOWN_TIME_MAX_MS, rng);
        } else if kind == FaultKind::DamageAllStopped {
            let end = if rng.chance(0.5) { World::kill } else { World::stop };
            members.iter().for_each(|&it| self.end_member(it, DOWN_TIME_MAX_MS, rng, end));
        }
        members.retain(|&member| self.members[member].options.is_none());
        let (mut all, mut last) = (self.all_pieces(), None);
        let places_max = [1, 3, 10][draw_index(rng, 3)];
        let is_one_whole = rng.chance(0.3);
        for member in members {
            self.damage_tables(member, rng);
            let mut places = 1 + rng.below(places_max);
            for _ in 0..40 {
                let id = match &last {
                    Some((whole, _)) if is_one_whole => draw_piece_of(&all[member], whole, rng),
                    _ => draw_piece(&all[member], last.as_ref(), rng),
                };
                let Some(id) = id else { continue };
                if places > 0 && self.damage_piece(member, &id, &mut all, rng) {
                    (places, last) = (places - 1, Some(id));
                }
            }
        }
        if last.is_some() {
            self.count_fault(kind);
        }
    }

    /// The test does not know which pieces a corrupt disk keeps.
    fn may_damage(&mut self) -> bool {
        !self.plan.is_hostile
            && self.checker.update_corrupt_members(self.world.elapsed()).is_empty()
    }

    /// Returns `false`, and changes nothing, if the cluster might not survive the damage.
    fn damage_piece(
        &mut self,
        member: usize,
        id: &PieceId,
        all: &mut [Pieces],
        rng: &mut Rng,
    ) -> bool {
        let (pieces, path) = (&all[member], all[member][id].path.clone());
        let end = log_end(pieces);
        let change = Change::draw(id, &pieces[id], rng);
        let hides_end = change.bytes.len() == SECTOR
            && end.is_some_and(|(_, it)| it.path == path && it.range().end <= change.range().end);
        let whole = pieces.range((id.0.clone(), 0)..(id.0.clone(), i64::MAX));
        let scars: Vec<_> =
            whole.filter(|it| it.1.path == path).filter_map(|it| change.scar(it)).collect();
        let is_survived = |scar: &Scar| self.is_survived(member, scar, all);
        let may_hide_end = || self.members[member].id.is_none() && self.may_be_in_doubt(member);
        if scars.is_empty() || !scars.iter().all(is_survived) || hides_end && !may_hide_end() {
            return false;
        }
        self.world.damage_file(self.members[member].host, &path, change.offset, &change.bytes);
        // A member that does not know the end of its log counts as one that has lost a part of it.
        self.members[member].has_lost_disk |= hides_end;
        let (range, at_end) = (change.range(), if hides_end { ", with the end" } else { "" });
        self.log(format_args!("member {member}: damage of {id:?}: {path:?} {range:?}{at_end}"));
        scars.into_iter().for_each(|scar| self.add_scar(member, scar, all));
        true
    }

    fn is_survived(&self, member: usize, scar: &Scar, all: &[Pieces]) -> bool {
        let is_spare = match self.is_in_doubt(scar) {
            true => self.may_be_in_doubt(member),
            false => self.is_kept(scar, all, &[member]),
        };
        let is_noticed = !needs_header_checksum(scar) || self.has_header_checksum(member, scar);
        scar.piece.is_intact && scar.piece.is_durable && is_spare && is_noticed
    }

    /// Whether a power cut would keep the checksum of a frame's header, and a synced position
    /// after the frame (docs/internals/archive-files.md, "Header checksums").
    fn has_header_checksum(&self, member: usize, Scar { id, piece, .. }: &Scar) -> bool {
        let path = piece.path.with_extension("rec.sum");
        let sums = self.world.durable_bytes(self.members[member].host, &path).unwrap_or_default();
        let (synced, at) = (sums.first_chunk().map(|it| i64::from_le_bytes(*it)), piece.offset / 8);
        synced > Some(id.1) && sums.get(16 + at..20 + at).is_some_and(|sum| sum != [0; 4])
    }

    /// Flips a bit in any file of a member. If that is no piece, or one that the member cannot get
    /// back, its disk counts as corrupt.
    pub(super) fn flip_any_bit(&mut self, member: usize) -> Option<PathBuf> {
        let (host, mut all) = (self.members[member].host, self.all_pieces());
        let is_on_disk = |path: &Path| MEMBER_DIRECTORIES.iter().any(|root| path.starts_with(root));
        let (path, at) = self.world.corrupt_file(host, is_on_disk)?;
        self.log(format_args!("bit flipped in {} at {at}", path.display()));
        let offset = at as usize;
        let change =
            Change { offset, bytes: vec![read_file(&self.ports_of(member), &path)?[offset]] };
        let scar = all[member].iter().filter(|it| it.1.path == path).find_map(|it| change.scar(it));
        match scar.filter(|scar| self.is_survived(member, scar, &all)) {
            Some(scar) => self.add_scar(member, scar, &mut all),
            None => self.checker.mark_corrupt(member, self.world.elapsed()),
        }
        Some(path)
    }

    /// Remembers a change of one byte that a scenario is about to make, if it hits a piece.
    pub(super) fn note_change(&mut self, member: usize, path: &Path, offset: usize, byte: u8) {
        let (pieces, change) = (self.pieces_of(member), Change { offset, bytes: vec![byte] });
        let scar = pieces.iter().filter(|it| it.1.path == path).find_map(|it| change.scar(it));
        scar.into_iter().for_each(|scar| self.checker.add_scar(member, scar));
    }

    fn add_scar(&mut self, member: usize, scar: Scar, all: &mut [Pieces]) {
        all[member].entry(scar.id.clone()).and_modify(|piece| piece.is_intact = false);
        self.checker.add_scar(member, scar);
    }

    /// Stops all members but `keeper`, and replaces the files of their feeds by some of another
    /// cluster, which end before their own did. Only files that `keeper` keeps are replaced.
    pub(super) fn mix_up_feeds(&mut self, keeper: usize, rng: &mut Rng) {
        if !self.may_damage() || feed_files(&self.ports_of(keeper)).is_empty() {
            return;
        }
        for member in (0..self.plan.listed_member_count()).filter(|&it| it != keeper) {
            self.end_member(member, DOWN_TIME_MAX_MS, rng, World::stop);
            let (mut all, mut files) = (self.all_pieces(), self.files_of(member));
            let mut scars: Vec<_> = (all[member].iter())
                .filter(|(id, _)| matches!(id.0, Whole::FeedFile(_)))
                .map(|(id, it)| Scar {
                    id: id.clone(),
                    piece: it.clone(),
                    damaged: it.bytes.clone(),
                })
                .collect();
            let others: Vec<_> = (0..all.len()).filter(|&it| it != keeper).collect();
            let unkept = scars.iter().filter(|it| !self.is_kept(it, &all, &others));
            let unkept: Vec<_> = unkept.map(|scar| scar.piece.path.clone()).collect();
            scars.retain(|scar| !unkept.contains(&scar.piece.path));
            let Some(first) = scars.first().map(|scar| scar.piece.path.clone()) else { continue };
            let directory = first.parent().unwrap_or(&first);
            scars.retain(|scar| scar.piece.path.starts_with(directory));
            scars.iter().for_each(|scar| drop(files.files.remove(&scar.piece.path)));
            let last = scars.iter().filter_map(|it| feed_span(&it.piece.path)).max();
            let time = self.world.now(self.members[member].host).epoch_millis();
            for (name, bytes) in foreign_feed(rng.below(last.map_or(1, |it| it.1)), time) {
                files.files.insert(directory.join(name), bytes.into());
            }
            self.world.restore(self.members[member].host, Path::new(directory), &files);
            scars.into_iter().for_each(|scar| self.add_scar(member, scar, &mut all));
            self.count_fault(FaultKind::ForeignFeed);
        }
    }

    fn all_pieces(&self) -> Vec<Pieces> {
        (0..self.members.len()).map(|member| self.pieces_of(member)).collect()
    }

    /// Whether a member that is not among `excluded` keeps the piece.
    fn is_kept(&self, scar: &Scar, all: &[Pieces], excluded: &[usize]) -> bool {
        let keeps = |member: usize| {
            let copy = all[member].get(&scar.id).filter(|it| it.is_intact && it.is_durable);
            self.members[member].last_synced.is_none()
                && copy.is_some_and(|copy| copy.content == scar.piece.content)
        };
        (0..self.plan.listed_member_count()).filter(|it| !excluded.contains(it)).any(keeps)
    }

    /// Whether the piece is a frame of the log that is not known as committed.
    fn is_in_doubt(&self, scar: &Scar) -> bool {
        scar.id.0 == Whole::Log
            && !self.checker.committed_log(scar.id.1).starts_with(&scar.piece.content)
    }

    /// Whether the others are a quorum that has all that it has acknowledged.
    fn may_be_in_doubt(&self, member: usize) -> bool {
        let is_reliable = |other: usize| {
            let state = &self.members[other];
            !state.has_lost_disk
                && state.last_synced.is_none()
                && !self.open_scars(other).any(|scar| self.is_in_doubt(scar))
        };
        self.members.len() >= 3
            && self.plan.listed_member_count() == self.members.len()
            && (0..self.members.len()).filter(|&it| it != member).all(is_reliable)
    }

    pub(super) fn open_scars(&self, member: usize) -> impl Iterator<Item = &Scar> {
        let ports = self.ports_of(member);
        self.checker.scars(member).iter().filter(move |scar| scar.is_open(&ports))
    }

    /// Whether any damage of a piece is not repaired.
    pub(super) fn has_damage(&self) -> bool {
        (0..self.members.len()).any(|member| self.open_scars(member).next().is_some())
    }

    /// Whether each piece that is damaged on another member is kept without this one.
    pub(super) fn can_lose_pieces(&self, member: usize) -> bool {
        if self.has_last_table_file(member) {
            return false;
        } else if !self.has_damage() {
            return true;
        }
        let all = self.all_pieces();
        let others = (0..self.members.len()).filter(|&it| it != member);
        let mut scars = others.flat_map(|other| self.open_scars(other));
        scars.all(|scar| !self.is_in_doubt(scar) && self.is_kept(scar, &all, &[member]))
    }

    /// Runs until the members have repaired each piece that any of them keeps (I-55).
    pub(super) fn await_repairs(&mut self) -> Result<(), Failure> {
        let end = self.world.elapsed() + REPAIR_TIME_MAX;
        while let Some(violation) = self.describe_missing_repair() {
            if self.world.elapsed() >= end {
                return Err(self.failure(format!("I-55: {violation}")));
            }
            self.run(REPAIR_CHECK_INTERVAL)?;
        }
        Ok(())
    }

    fn describe_missing_repair(&self) -> Option<String> {
        let mut all = None;
        (0..self.members.len()).find_map(|member| {
            let mut scars = self.open_scars(member).peekable();
            if scars.peek().is_none() {
                let hole = counters::read(&self.ports_of(member), DRIVER_DIRECTORY, HOLE_COUNTER);
                let is_false = hole > Some(0) && !self.checker.scars(member).is_empty();
                return is_false.then(|| format!("member {member} reports a hole, but has none"));
            }
            let all = all.get_or_insert_with(|| self.all_pieces());
            // A file may outlast the purge of its frames, or the snapshot that it belongs to.
            let is_used = |scar: &Scar| {
                let piece = all[member].get(&scar.id);
                matches!(scar.id.0, Whole::FeedFile(_)) || piece.is_some_and(|it| !it.is_intact)
            };
            let scar = scars.find(|scar| is_used(scar) && self.is_kept(scar, all, &[member]))?;
            Some(format!("member {member} has not repaired {:?} in {:?}", scar.id, scar.piece.path))
        })
    }
}

/// Names and contents of the files of a feed with `count` events that no service here emits.
fn foreign_feed(count: u64, time: i64) -> Vec<(String, Vec<u8>)> {
    let text = |it: Mark| format!("{:012}-{:08x}-{}", it.number, it.checksum, it.time);
    let (mut mark, mut files) = (Mark::default(), Vec::new());
    for _ in 0..count.div_ceil(50) {
        let (before, mut bytes) = (mark, Vec::new());
        let events = (count - mark.number.cast_unsigned()).min(50);
        (0..events).for_each(|_| mark.append(time, FOREIGN_EVENT, &mut bytes));
        files.push((format!("{}_{}.events", text(before), text(mark)), bytes));
    }
    files
}
