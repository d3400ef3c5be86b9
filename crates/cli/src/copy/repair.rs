//! Closes the holes of a stopped member with pieces of a copy, and puts back the files of its feed.
//!
//! Only bytes within holes are overwritten, so an interrupted repair can simply be repeated.

use std::ops::Range;
use std::sync::Arc;

use archive::catalog::Recording;
use archive::tools::{self, PIECE_LENGTH_MAX, PieceOrigin, PieceOutcome, ReadError, Repair};
use archive::writer::Store;
use cluster::identity;
use consensus::{LeadershipTermId, LogIdentity, SnapshotEntry, TermRecord};
use os::files::OsFiles;
use runtime::files::Files;

use super::stopped::lock;
use super::{CopyError, Directories, Holdings, Limit, Scope, examine, feed, io_error};

/// The result of a repair. Each text names one part of the member's data.
#[derive(Clone, Debug, Default)]
pub(crate) struct Repaired {
    /// What was taken from the copy.
    pub(crate) repaired: Vec<String>,
    /// What the member still lacks.
    pub(crate) missing: Vec<String>,
}

/// Repairs the log, the snapshots and the feed of a member from `copy`. The member must not run;
/// the backup may. `files` reads the copy, and need not allow writes. The repairs are durable when
/// this returns.
///
/// # Errors
/// See [`CopyError`]. What the copy cannot give is in the result instead.
pub(crate) fn repair(
    files: &Arc<dyn Files>,
    copy: &Directories,
    member: &Directories,
) -> Result<Repaired, CopyError> {
    let own_files: Arc<dyn Files> = Arc::new(OsFiles);
    let mut theirs = Holdings::read(files, copy)?;
    // Read before the lock too, so that a wrong directory gets no files.
    Holdings::read(&own_files, member)?;
    let _locks = lock(member)?;
    let ours = Holdings::read(&own_files, member)?;
    let read = |directories: &Directories| {
        identity::read(files, &directories.cluster).map_err(io_error(&directories.cluster))
    };
    let common_end = common_end(read(member)?, read(copy)?)?;
    let mut result = Repaired::default();
    let mut repair = Repair::open(&ours.store, &ours.log).map_err(ours.unreadable())?;
    if !repair.holes().is_empty() {
        // A backup that was stopped soon after an election has not recorded the new term.
        let contents = examine(files, copy, Scope::All(Limit::End));
        theirs.terms.extend(contents.map(|it| it.unrecorded_terms).unwrap_or_default());
        let donor = Donor::new(&theirs.store, &theirs.log, 0, PieceOrigin::SameStream);
        let limit = |position| common_end.min(same_term_end(&ours.terms, &theirs.terms, position));
        close_holes(&mut repair, donor, limit, "log", &mut result)
            .map_err(io_error(&member.archive))?;
    }
    for entry in &ours.snapshots {
        repair_snapshot((&ours, &theirs), entry, &mut result)?;
    }
    super::tables::repair(&ours, (copy, member), &mut result)?;
    feed::repair(&ours, (copy, member), &mut result)?;
    Ok(result)
}

fn repair_snapshot(
    (ours, theirs): (&Holdings, &Holdings),
    entry: &SnapshotEntry,
    result: &mut Repaired,
) -> Result<(), CopyError> {
    let name = format!("snapshot at {}, recording {}", entry.position.0, entry.recording_id.0);
    let Some(recording) = ours.recording(entry.recording_id) else {
        result.missing.push(format!("{name}: the catalog does not have it"));
        return Ok(());
    };
    let key = |it: &SnapshotEntry| (it.term, it.position, it.service_id);
    let same = theirs.snapshots.iter().find(|it| key(it) == key(entry));
    // The archive takes only frames that match the checksums of the damaged recording.
    let donor = same.and_then(|it| theirs.recording(it.recording_id)).and_then(|it| {
        let shift = it.start_position - recording.start_position;
        Donor::new(&theirs.store, it, shift, PieceOrigin::OtherStream)
    });
    let mut repair = Repair::open(&ours.store, recording).map_err(ours.unreadable())?;
    close_holes(&mut repair, donor, |_| i64::MAX, &name, result)
        .map_err(io_error(&ours.store.directory))
}

/// A recording of the copy from which pieces are taken.
struct Donor<'a> {
    store: &'a Store,
    recording: &'a Recording,
    end: i64,
    /// How much higher its positions are than those of the damaged recording.
    shift: i64,
    origin: PieceOrigin,
}

impl<'a> Donor<'a> {
    /// `None` if the recording cannot be read.
    fn new(
        store: &'a Store,
        recording: &'a Recording,
        shift: i64,
        origin: PieceOrigin,
    ) -> Option<Self> {
        let end: Result<i64, ReadError> = tools::end_with_holes(store, recording);
        Some(Self { store, recording, end: end.ok()?, shift, origin })
    }

    /// Fills a hole from its start, as far as this recording has intact frames.
    fn fill(
        &self,
        repair: &mut Repair,
        hole: &Range<i64>,
        limit: impl Fn(i64) -> i64,
    ) -> std::io::Result<()> {
        let mut place = (hole.start, 0);
        while place.0 < hole.end {
            let (position, offset) = place;
            let end = self.end.min(limit(position).saturating_add(self.shift));
            let from = position + self.shift;
            let piece =
                tools::read_piece(self.store, self.recording, end, from, offset, PIECE_LENGTH_MAX);
            if piece.is_empty() {
                break;
            }
            match repair.write_piece(position, offset, &piece, self.origin)? {
                PieceOutcome::Next { position, offset } if (position.0, offset) > place => {
                    place = (position.0, offset);
                }
                _ => break,
            }
        }
        Ok(())
    }
}

/// `limit` returns up to where the donor has the same frames as at a position.
fn close_holes(
    repair: &mut Repair,
    donor: Option<Donor<'_>>,
    limit: impl Fn(i64) -> i64,
    name: &str,
    result: &mut Repaired,
) -> std::io::Result<()> {
    for hole in repair.holes() {
        donor.iter().try_for_each(|donor| donor.fill(repair, &hole, &limit))?;
        let left = repair.holes().into_iter().find(|it| it.start < hole.end && hole.start < it.end);
        let end = left.map_or(hole.end, |left| left.start);
        if hole.start < end {
            result.repaired.push(format!("{name}: positions {} to {end}", hole.start));
        }
    }
    let left = repair.holes().into_iter();
    result.missing.extend(left.map(|it| format!("{name}: positions {} to {}", it.start, it.end)));
    Ok(())
}

/// Up to where the two logs have the same history.
fn common_end(member: Option<LogIdentity>, copy: Option<LogIdentity>) -> Result<i64, CopyError> {
    let fork = |child: LogIdentity, parent: LogIdentity| {
        child.fork.filter(|_| child.is_child_of(parent.id)).map(|fork| fork.position.0)
    };
    let end = member.zip(copy).and_then(|(member, copy)| match member.id == copy.id {
        true => Some(i64::MAX),
        false => fork(member, copy).or_else(|| fork(copy, member)),
    });
    end.ok_or_else(|| {
        let [member, copy] = [member, copy]
            .map(|it| it.map_or_else(|| "a log without an identity".into(), |it| it.to_string()));
        CopyError::Refused(format!(
            "the member has {member}, and the copy has {copy}: nothing was changed, because a \
             repair needs a copy of the same history (docs/operating/log-identity.md)"
        ))
    })
}

/// Up to where both logs have the leadership term that both have at `position`; `position` itself
/// if their terms differ there.
fn same_term_end(ours: &[TermRecord], theirs: &[TermRecord], position: i64) -> i64 {
    let term_at = |terms: &[TermRecord]| -> (Option<LeadershipTermId>, i64) {
        let term = terms.iter().filter(|it| it.base.0 <= position).map(|it| it.term).max();
        let later = terms.iter().map(|it| it.base.0).filter(|&base| base > position);
        (term, later.min().unwrap_or(i64::MAX))
    };
    match (term_at(ours), term_at(theirs)) {
        ((Some(own), own_end), (Some(other), end)) if own == other => own_end.min(end),
        _ => position,
    }
}

#[cfg(test)]
mod tests {
    use consensus::ForkCause;
    use wire::position::Position;

    use super::*;

    #[test]
    fn a_piece_counts_only_within_a_term_that_both_logs_have_there() {
        let terms = |all: &[(i64, i64)]| -> Vec<TermRecord> {
            let record =
                |&(term, base)| TermRecord { term: LeadershipTermId(term), base: Position(base) };
            all.iter().map(record).collect()
        };
        // The member has entries of term 1 from 640 on, which were never committed.
        let (ours, theirs) = (terms(&[(0, 0), (1, 320)]), terms(&[(1, 320), (2, 640), (3, 640)]));
        let ends = [0, 320, 608, 640].map(|position| same_term_end(&ours, &theirs, position));
        assert_eq!(ends, [0, 640, 640, 640]);
    }

    #[test]
    fn a_copy_of_another_history_is_refused_and_that_of_a_parent_ends_at_the_fork() {
        let parent = LogIdentity::new(1);
        let child = LogIdentity::new(2).forked(Some(parent.id), Position(64), ForkCause::KeepLog);
        let end = |member, copy| common_end(member, copy).ok();
        assert_eq!(end(Some(parent), Some(parent)), Some(i64::MAX));
        assert_eq!([end(Some(child), Some(parent)), end(Some(parent), Some(child))], [Some(64); 2]);
        assert_eq!([end(Some(child), Some(LogIdentity::new(3))), end(None, None)], [None; 2]);
    }
}
