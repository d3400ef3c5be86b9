//! Writes the entries of some files again, without those that no read needs.
//!
//! That changes no result of a read, whichever files are chosen. `compaction` chooses them.

use std::collections::BTreeMap;
use std::io;
use std::iter::Peekable;
use std::ops::Range;

use lsm_tree::merge::Merger;
use lsm_tree::table::filter::standard_bloom::Builder as Filter;
use lsm_tree::{InternalValue, SeqNo, Slice};

use super::file::{Census, File, size, to_io};
use super::tree::{At, Run, Tree, bytes_of, overlap};

type Entries<'a> = Box<dyn Iterator<Item = lsm_tree::Result<InternalValue>> + 'a>;

enum Verdict {
    Needed,
    Dead,
    /// By a marker of this length in that file. The marker is dead when the row is gone.
    Removed(At, u64),
}

impl Tree {
    /// Puts `newer` and the files `span` of a run together, in the place of the latter. `newer` has
    /// left the runs right before that run, and overlaps no other file of it. Returns the bytes
    /// that it has read.
    pub(super) fn rewrite(
        &mut self,
        mut newer: Vec<Run>,
        run: usize,
        span: Range<usize>,
    ) -> io::Result<u64> {
        newer.push(self.runs[run].drain(span.clone()).collect());
        let (inputs, mut markers) = (newer, BTreeMap::<_, u64>::new());
        let longest_key = inputs.iter().flatten().map(|file| match file.census {
            Some(census) => census.longest_key,
            None => file.first_key().len().max(file.last_key().len()) as u64,
        });
        let files = self.write(longest_key.max().unwrap_or(0), |tree, writer| {
            tree.judge(&inputs, run, |entry, verdict| match verdict {
                Verdict::Needed => writer.add(entry),
                Verdict::Dead => Ok(()),
                Verdict::Removed(at, bytes) => {
                    *markers.entry(at).or_default() += bytes;
                    Ok(())
                }
            })
        })?;
        markers.into_iter().for_each(|(at, bytes)| self.file_mut(at).add_dead_bytes(bytes));
        self.runs[run].splice(span.start..span.start, files);
        self.remove_empty_runs();
        Ok(bytes_of(inputs.iter().flatten()))
    }

    /// Takes the census of a file that has none. Returns the bytes that it has read.
    pub(super) fn survey(&mut self, at: At) -> io::Result<u64> {
        let mut census = Census::default();
        self.judge(&[vec![self.runs[at.run][at.index].clone()]], at.run, |entry, verdict| {
            census.count(&entry);
            census.dead_bytes += if matches!(verdict, Verdict::Needed) { 0 } else { size(&entry) };
            Ok(())
        })?;
        self.file_mut(at).census = Some(census);
        Ok(census.bytes)
    }

    /// Visits the entries of files that count as part of this run, in the order of their keys.
    fn judge(
        &self,
        inputs: &[Run],
        run: usize,
        mut visit: impl FnMut(InternalValue, Verdict) -> io::Result<()>,
    ) -> io::Result<()> {
        let has_dead = |file: &File| file.census.is_none_or(|it| it.dead_bytes > 0);
        let (first, last) = hull(inputs);
        let newer = if inputs.iter().flatten().any(has_dead) { &self.runs[..run] } else { &[] };
        let mut newer: Vec<_> = newer.iter().map(|it| read(it, first, last).peekable()).collect();
        let mut previous = Slice::default();
        for entry in Merger::new(inputs.iter().map(|it| scan(it)).collect()) {
            let entry = entry.map_err(to_io)?;
            let key = &entry.key.user_key;
            // The merger gives the newest entry of a key first.
            let verdict = if *key == previous {
                Verdict::Dead
            } else if let Some((run, newest)) = advance_to(&mut newer, key)? {
                let at = self.files_around(key, run).next().filter(|_| newest.is_tombstone());
                at.map_or(Verdict::Dead, |at| Verdict::Removed(at, size(&newest)))
            } else if entry.is_tombstone() && !self.has_row(key, run + 1)? {
                Verdict::Dead
            } else {
                Verdict::Needed
            };
            previous = key.clone();
            visit(entry, verdict)?;
        }
        Ok(())
    }

    fn has_row(&self, key: &[u8], first_run: usize) -> io::Result<bool> {
        let entry = self.find((key, Filter::get_hash(key)), first_run, |_| SeqNo::MAX)?;
        Ok(entry.is_some_and(|(_, it)| !it.is_tombstone()))
    }
}

/// The lowest and the highest key.
pub(super) fn hull(runs: &[Run]) -> (&[u8], &[u8]) {
    let first = runs.iter().filter_map(|it| it.first()).map(File::first_key).min();
    let last = runs.iter().filter_map(|it| it.last()).map(File::last_key).max();
    (first.unwrap_or_default(), last.unwrap_or_default())
}

/// Reads whole files, past the cache.
fn scan(files: &[File]) -> Entries<'_> {
    Box::new(files.iter().flat_map(|file| -> Entries<'_> {
        match file.table.scan() {
            Ok(entries) => Box::new(entries),
            Err(error) => Box::new([Err(error)].into_iter()),
        }
    }))
}

fn read<'a>(run: &'a [File], first: &[u8], last: &[u8]) -> Entries<'a> {
    let bounds = Slice::from(first)..=Slice::from(last);
    let files = run[overlap(run, first, last)].iter();
    Box::new(files.flat_map(move |file| file.table.range(bounds.clone())))
}

/// The first of these runs that has an entry for the key, and that entry. Keys must rise.
fn advance_to(
    runs: &mut [Peekable<Entries<'_>>],
    key: &Slice,
) -> io::Result<Option<(usize, InternalValue)>> {
    for (run, entries) in runs.iter_mut().enumerate() {
        let is_beyond = |it: &InternalValue| it.key.user_key > *key;
        while let Some(entry) = entries.next_if(|it| !it.as_ref().is_ok_and(is_beyond)) {
            let entry = entry.map_err(to_io)?;
            if entry.key.user_key == *key {
                return Ok(Some((run, entry)));
            }
        }
    }
    Ok(None)
}
