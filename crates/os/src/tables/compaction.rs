//! Chooses the files that are written again after a flush: to free space, and to keep runs few.
//!
//! The amount of that work follows from the flush. So the result does not depend on timing, and
//! neither snapshots nor sealed buffers wait long for it.

use std::io;
use std::ops::Range;

use super::file::File;
use super::flush::Flushed;
use super::rewrite::hull;
use super::tree::{At, Run, Tree, bytes_of, overlap};

/// So many young runs are merged together. More of them cost reads, and fewer cost writes.
pub(super) const YOUNG_RUNS_MAX: usize = 12;
/// The library's manifest has room for these.
pub(super) const LEVELS_MAX: usize = 6;
const LEVEL_RATIO: u64 = 6;
/// The young runs begin another level rather than rewrite more than this multiple of their bytes.
const FIRST_LEVEL_RATIO: u64 = 3;
/// A step syncs and opens files, so it counts as at least this share of a whole file.
const STEPS_PER_FILE: u64 = 8;
/// A dead byte is only read, which costs this share of writing one.
const DEAD_SHARE: u64 = 8;
/// Without a flush, the work is that of this many whole files.
const IDLE_FILES: u64 = 4;
/// So many short files in a row are put together.
const SHORT_FILES_MAX: usize = 8;

/// Work that frees space.
pub(super) enum Chore {
    Rewrite(usize, Range<usize>),
    Survey(At),
}

impl Tree {
    pub(super) fn compact(&mut self, flushed: &Flushed) -> io::Result<()> {
        // At least half of what this rewrites is dead, so it keeps up.
        let budget = 2 * flushed.bytes + flushed.dead_bytes / DEAD_SHARE + self.file_bytes();
        self.repeat(budget, Self::free_space)?;
        let levels = (self.runs.len() - self.young) as u64;
        if self.young >= YOUNG_RUNS_MAX {
            return self.merge_young_runs();
        }
        let level_bytes_min = YOUNG_RUNS_MAX as u64 * flushed.young_bytes;
        let budget = flushed.young_bytes * LEVEL_RATIO * levels.saturating_sub(1);
        self.repeat(budget, |tree| tree.merge_down(level_bytes_min))
    }

    pub(super) fn compact_idly(&mut self) -> io::Result<()> {
        self.repeat(IDLE_FILES * self.file_bytes(), Self::free_space)
    }

    /// The merge of the young runs, and a share of the rest for all other work.
    pub(super) fn compaction_bytes(&self) -> u64 {
        let length = |runs: &[Run]| runs.iter().flatten().map(|it| it.name.length).sum::<u64>();
        let (young, levels) = self.runs.split_at(self.young);
        let (young, first) = (length(young), length(levels.get(..1).unwrap_or_default()));
        young + first.min(FIRST_LEVEL_RATIO * young) + length(levels) / 16
    }

    /// `step` returns what it has cost, or `None` if nothing is due.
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

    fn free_space(&mut self) -> io::Result<Option<u64>> {
        match self.next_chore() {
            None => Ok(None),
            Some(Chore::Survey(at)) => self.survey(at).map(Some),
            Some(Chore::Rewrite(run, span)) => {
                let dead = self.runs[run][span.clone()].iter().filter_map(|it| it.census);
                let dead: u64 = dead.map(|it| it.dead_bytes).sum();
                Ok(Some(self.rewrite(Vec::new(), run, span)? - dead + dead / DEAD_SHARE))
            }
        }
    }

    /// The file with the largest dead share comes first, if that is at least half.
    pub(super) fn next_chore(&self) -> Option<Chore> {
        let short_bytes = self.file_bytes() / 4;
        let is_short = |file: &File| file.bytes() < short_bytes;
        let counted = self.files().filter_map(|(at, file)| Some((at, file.census?)));
        let wasteful = counted.filter(|(_, it)| 2 * it.dead_bytes >= it.bytes);
        if let Some((At { run, index }, _)) =
            wasteful.max_by_key(|(_, it)| 1000 * it.dead_bytes / it.bytes.max(1))
        {
            // Otherwise the remains of each file would stay a file of their own.
            let neighbours = [self.runs[run][..index].last(), self.runs[run].get(index + 1)];
            let [before, after] = neighbours.map(|it| usize::from(it.is_some_and(is_short)));
            return Some(Chore::Rewrite(run, index - before..index + 1 + after));
        }
        let uncounted = self.files().filter(|(_, it)| it.census.is_none()).last();
        uncounted.map(|(at, _)| Chore::Survey(at)).or_else(|| {
            self.runs.iter().enumerate().find_map(|(run, files)| {
                let start =
                    files.windows(SHORT_FILES_MAX).position(|it| it.iter().all(is_short))?;
                Some(Chore::Rewrite(run, start..start + SHORT_FILES_MAX))
            })
        })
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
