//! Holes in the recording of the log, and the pieces that fill them: rules R1 to R6 of
//! docs/internals/election.md.
//!
//! A hole is a range whose frames are damaged or missing. The log keeps its length and its term
//! records, so the member still knows which entries it has acknowledged, and may vote. The agent
//! fetches the missing bytes from other members. The core only decides what the member may do
//! meanwhile, and which bytes fit.

use wire::position::Position;

use crate::id::LeadershipTermId;

/// A range of the log's recording that cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hole {
    /// Where the first damaged frame begins.
    pub from: Position,
    /// Where the next intact frame begins, or the recording ends.
    pub to: Position,
}

impl Hole {
    /// The hole from `from` up to, but without, `to`.
    #[must_use]
    pub const fn new(from: Position, to: Position) -> Self {
        Self { from, to }
    }
}

/// What a member's log has at a position: see [`crate::Status::piece_claim`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PieceClaim {
    /// The leadership term of the entry at the position.
    pub term: LeadershipTermId,
    /// Where that term ends in the recorded log.
    pub end: Position,
    /// The number of truncations that the member has begun since its start.
    pub cuts: u64,
    /// Whether no other term follows in the log.
    pub(crate) is_last: bool,
}

/// Decides whether a source may send the bytes that it has read for an asker whose log has `term`
/// there (R5). `before` and `after` are its claims before it began to read and after it has read.
/// Returns the log position at which the source has to cut the piece.
#[must_use]
pub fn may_give(
    term: LeadershipTermId,
    before: Option<PieceClaim>,
    after: Option<PieceClaim>,
) -> Option<Position> {
    let (before, after) = (before?, after?);
    let is_same = before.term == term && after.term == term && before.cuts == after.cuts;
    is_same.then_some(before.end.min(after.end))
}

/// Decides whether an asker may write a piece of `term` (R5). `own` is its claim now. Returns the
/// log position at which the asker has to cut the piece, because the term may end earlier in its
/// log than in that of the source.
///
/// The last term has no such limit: the recording may end within the frame that the piece repairs.
#[must_use]
pub fn may_take(term: LeadershipTermId, own: Option<PieceClaim>) -> Option<Position> {
    let own = own.filter(|own| own.term == term)?;
    Some(if own.is_last { Position(i64::MAX) } else { own.end })
}

/// A rule for holes. A test switches it off to show what fails without it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RepairRule {
    /// R1: nothing is truncated because of a hole.
    KeepLog,
    /// R2: a member votes with the whole end of its log.
    VoteWithWholeEnd,
    /// R3: a member with a needed hole is no candidate.
    StandBack,
    /// R4: it acknowledges nothing from the hole on.
    NoAcknowledgement,
    /// R5: a piece has the term that the asker's log has at its position.
    SameTerm,
    /// R6: a hole is given up only under an elected leader.
    GiveUpUnderLeader,
}
