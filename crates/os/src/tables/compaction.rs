//! Chooses the files that are written again after a flush: to free space, and to keep runs few.
//!
//! The amount of that work follows from the flush. So the result does not depend on timing, and
//! neither snapshots nor sealed buffers wait long for it.

use std::io;

use super::file::File;
use super::flush::Flushed;
use super::rewrite::hull;
use super::tree::{At, Tree, bytes_of, overlap};

/// So many young runs are merged together. More of them cost reads, and fewer cost writes.
pub(super) const YOUNG_RUNS_MAX: usize = 12;
/// The library's manifest has room for these.
pub(super) const LEVELS_MAX: usize = 6;
const LEVEL_RATIO: u64 = 6;
/// The young runs begin another level rather than rewrite more than this multiple of their bytes.
const FIRST_LEVEL_RATIO: u64 = 3;
/// A step syncs and opens files, so it counts as at least this share of a whole file.
const STEPS_PER_FILE: u64 = 8;

impl Tree {
    pub(super) fn compact(&mut self, flushed: &Flushed) -> io::Result<()> {
        // At least half of what this rewrites is dead, so it keeps up.
        self.repeat(2 * flushed.dead_bytes + 2 * self.file_bytes(), Self::free_space)?;
        let levels = (self.runs.len() - self.young) as u64;
        if self.young >= YOUNG_RUNS_MAX {
            return self.merge_young_runs();
        }
        let level_bytes_min = YOUNG_RUNS_MAX as u64 * flushed.young_bytes;
        let budget = flushed.young_bytes * LEVEL_RATIO * levels.saturating_sub(1);
        self.repeat(budget, |tree| tree.merge_down(level_bytes_min))
    }

    /// `step` returns the bytes that it has read, or `None` if nothing is due.
    fn repeat(
        &mut self,
        mut budget: u64,
        step: impl Fn(&mut Self) -> io::Result<Option<u64>>,
    ) -> io::Result<()> {
        let least = self.file_bytes() / STEPS_PER_FILE;
        while budget > 0
            && let Some(bytes) = step(self)?
        {
            budget = budget.saturating_sub(bytes.max(least));
        }
        Ok(())
    }

    /// Rewrites the file with the largest dead share, if that is at least half.
    fn free_space(&mut self) -> io::Result<Option<u64>> {
        let counted = self.files().filter_map(|(at, file)| Some((at, file.census?)));
        let wasteful = counted.filter(|(_, it)| 2 * it.dead_bytes >= it.bytes);
        let Some((At { run, index }, _)) =
            wasteful.max_by_key(|(_, it)| 1000 * it.dead_bytes / it.bytes.max(1))
        else {
            let uncounted = self.files().filter(|(_, it)| it.census.is_none()).last();
            return uncounted.map(|(at, _)| at).map(|at| self.survey(at)).transpose();
        };
        // Otherwise the remains of each file would stay a file of their own.
        let short_bytes = self.file_bytes() / 4;
        let is_short =
            |it: Option<&File>| usize::from(it.is_some_and(|it| it.bytes() < short_bytes));
        let (before, after) = (self.runs[run][..index].last(), self.runs[run].get(index + 1));
        let span = index - is_short(before)..index + 1 + is_short(after);
        self.rewrite(Vec::new(), run, span).map(Some)
    }

    fn merge_young_runs(&mut self) -> io::Result<()> {
        let young: Vec<_> = self.runs.drain(..std::mem::take(&mut self.young)).collect();
        let (first, last) = hull(&young);
        let limit = FIRST_LEVEL_RATIO * bytes_of(young.iter().flatten());
        let is_cheap = |level: &[File]| bytes_of(&level[overlap(level, first, last)]) <= limit;
        if self.runs.len() < LEVELS_MAX && !self.runs.first().is_some_and(|it| is_cheap(it)) {
            self.runs.insert(0, Vec::new());
        }
        let span = overlap(&self.runs[0], first, last);
        self.rewrite(young, 0, span).map(drop)
    }

    /// Merges one file of the level that is most too large into the next level.
    fn merge_down(&mut self, level_bytes_min: u64) -> io::Result<Option<u64>> {
        let sizes: Vec<_> = self.runs.iter().map(bytes_of).collect();
        let excess = |run: usize| {
            1000 * sizes[run] / (sizes[run + 1] / LEVEL_RATIO).max(level_bytes_min).max(1)
        };
        let levels = self.young..self.runs.len().saturating_sub(1);
        let Some(run) = levels.filter(|it| excess(*it) > 1000).max_by_key(|it| excess(*it)) else {
            return Ok(None);
        };
        let next = &self.runs[run + 1];
        let spans = self.runs[run].iter().enumerate().map(|(index, file)| {
            let span = overlap(next, file.first_key(), file.last_key());
            (1000 * bytes_of(&next[span.clone()]) / file.bytes().max(1), index, span)
        });
        let Some((_, index, span)) = spans.min_by_key(|(cost, ..)| *cost) else { return Ok(None) };
        let file = self.runs[run].remove(index);
        if span.is_empty() {
            self.runs[run + 1].insert(span.start, file);
            self.remove_empty_runs();
            return Ok(Some(0));
        }
        self.rewrite(vec![vec![file]], run + 1, span).map(Some)
    }
}
