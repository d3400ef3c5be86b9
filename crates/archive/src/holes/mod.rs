//! Finds and closes holes: ranges of a recording whose frames are damaged or missing.
//!
//! Input: the files of a recording, and pieces of another copy. Output: the holes, pieces for other
//! copies, and writes into the holes. Nothing here syncs or waits. The conductor syncs in the
//! background, and [`tools`](crate::tools) at once. Holes are not stored: the next run finds them
//! again.

mod patch;
mod piece;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;

use crate::frames::inspector::{Inspector, STEP};
pub(crate) use patch::{Damage, Patch};
pub(crate) use piece::{Extent, Piece, Prepared, read_piece};

/// Beyond this number of ranges, a new range is merged with its neighbour.
const RANGE_COUNT_MAX: usize = 4_096;

/// Ranges of positions that neither overlap nor touch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Ranges {
    /// The end of each range by its start.
    ends: BTreeMap<i64, i64>,
}

impl Ranges {
    /// The ranges in ascending order.
    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = Range<i64>> {
        self.ends.iter().map(|(start, end)| *start..*end)
    }

    pub(crate) fn first(&self) -> Option<Range<i64>> {
        self.iter().next()
    }

    /// Whether a range ends beyond `position`.
    pub(crate) fn has_any_beyond(&self, position: i64) -> bool {
        self.iter().next_back().is_some_and(|last| last.end > position)
    }

    pub(crate) fn containing(&self, position: i64) -> Option<Range<i64>> {
        self.last_from(position).filter(|range| position < range.end)
    }

    /// The last range that begins at or before `position`.
    fn last_from(&self, position: i64) -> Option<Range<i64>> {
        self.ends.range(..=position).next_back().map(|(start, end)| *start..*end)
    }

    pub(crate) fn insert(&mut self, Range { mut start, mut end }: Range<i64>) {
        let mut is_full = self.ends.len() >= RANGE_COUNT_MAX;
        while let Some(other) = self.last_from(end).filter(|it| is_full || it.end >= start) {
            self.ends.remove(&other.start);
            (start, end, is_full) = (start.min(other.start), end.max(other.end), false);
        }
        self.ends.insert(start, end);
    }

    pub(crate) fn remove(&mut self, Range { start, end }: Range<i64>) {
        while let Some(other) = self.last_from(end.saturating_sub(1)).filter(|it| it.end > start) {
            self.ends.remove(&other.start);
            if end < other.end {
                self.ends.insert(end, other.end);
            }
            if other.start < start {
                self.ends.insert(other.start, start);
            }
        }
    }
}

/// Where a walk over intact frames has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Walked {
    /// At this position, which is the end of the range or lies beyond it.
    To(i64),
    /// At a damaged frame that lies in no known hole.
    Damaged(i64),
}

/// Checks the frames that begin in `range`, except those in `holes`. A frame begins at the start of
/// the range, or a hole ends there. The recording ends at `end`.
pub(crate) fn walk(
    inspector: &mut Inspector<'_>,
    holes: &Ranges,
    range: Range<i64>,
    end: i64,
) -> io::Result<Walked> {
    let mut position = range.start;
    while position < range.end {
        position = match holes.containing(position) {
            Some(hole) => hole.end,
            None => match inspector.intact(position, end)? {
                Some(header) if header.aligned_length() <= end - position => {
                    position + header.aligned_length()
                }
                _ => return Ok(Walked::Damaged(position)),
            },
        };
    }
    Ok(Walked::To(position))
}

/// Like [`walk`], but adds the damage to `holes` and goes on. Returns where to continue.
pub(crate) fn search(
    inspector: &mut Inspector<'_>,
    holes: &mut Ranges,
    mut range: Range<i64>,
    end: i64,
) -> io::Result<i64> {
    loop {
        match walk(inspector, holes, range.clone(), end)? {
            Walked::To(position) => return Ok(position),
            Walked::Damaged(position) => {
                let next = inspector.next_intact(position + STEP..range.end, end)?;
                range.start = next.unwrap_or(range.end);
                holes.insert(position..range.start);
            }
        }
    }
}
