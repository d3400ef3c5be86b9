//! Writes a batch into files, and estimates what it leaves dead in the older ones.

use std::io;

use lsm_tree::table::filter::standard_bloom::Builder as Filter;
use lsm_tree::{InternalValue, SeqNo, ValueType};
use runtime::tables::Sorted;

use super::file::{File, size};
use super::tree::{Tree, bytes_of, overlap};

/// Of a kind of entries that is sampled, about so many are looked up in the older files.
const SAMPLES: u64 = 2048;

/// Bytes before compression.
#[derive(Default)]
pub(super) struct Flushed {
    pub(super) bytes: u64,
    /// Those of the new files that overlap older ones, and so have to be merged some time.
    pub(super) young_bytes: u64,
    pub(super) dead_bytes: u64,
}

/// Picks one of `step` entries, which stands for all of them.
struct Sample {
    step: u64,
    count: u64,
}

impl Sample {
    /// Each batch begins at another place, so that a pattern in the keys does not mislead for long.
    const fn new(entries: u64, batch: SeqNo) -> Self {
        Self { step: entries / SAMPLES + 1, count: batch }
    }

    /// For how many entries the next one stands.
    const fn next_weight(&mut self) -> u64 {
        self.count += 1;
        if self.count.is_multiple_of(self.step) { self.step } else { 0 }
    }
}

impl Tree {
    pub(super) fn flush(&mut self, batch: &Sorted<'_>) -> io::Result<Flushed> {
        let (removals, longest_key) = (batch.removals, batch.longest_key as u64);
        let rows = batch.count() - removals;
        let (number, has_filters) = (self.batches, self.home.has_filters);
        // Rows differ much in length, so each removal is looked up. The entries of an index do not,
        // are hardly ever replaced, and have no filters that would make a look-up cheap.
        let mut removals = Sample::new(if has_filters { 0 } else { removals }, number);
        let mut rows = has_filters.then_some(Sample::new(rows, number));
        let last_keys = self.runs.iter().filter_map(|it| it.last()).map(File::last_key);
        let mut end = last_keys.max().map(<[u8]>::to_vec);
        let (mut flushed, mut needless) = (Flushed::default(), Vec::new());
        let mut files = self.write(longest_key, |tree, writer| {
            for (key, value) in batch.iter() {
                // Rising keys get files of their own, which no merge has to touch.
                if end.take_if(|end| **end < *key).is_some() {
                    writer.end_file()?;
                }
                let sample = if value.is_some() { rows.as_mut() } else { Some(&mut removals) };
                let weight = sample.map_or(0, Sample::next_weight);
                let hides_row = match weight {
                    _ if end.is_none() => false,
                    0 => value.is_some() || tree.files_around(key, 0).next().is_some(),
                    _ => tree.replace(key, value.is_some(), weight, &mut flushed)?,
                };
                let kind = if value.is_some() { ValueType::Value } else { ValueType::Tombstone };
                let entry =
                    InternalValue::from_components(key, value.unwrap_or_default(), number, kind);
                if value.is_some() || hides_row {
                    writer.add(entry)?;
                } else if weight > 1 && tree.files_around(key, 0).next().is_some() {
                    needless.push((key, (weight - 1) * size(&entry)));
                }
            }
            Ok(())
        })?;
        for (key, bytes) in needless {
            let index = overlap(&files, key, key).start.min(files.len().saturating_sub(1));
            files.get_mut(index).into_iter().for_each(|it| it.add_dead_bytes(bytes));
        }
        flushed.bytes = bytes_of(&files);
        flushed.young_bytes = self.add_run(files);
        self.batches += 1;
        Ok(flushed)
    }

    /// Counts the older entry of a key as dead. Returns whether that is a row.
    fn replace(
        &mut self,
        key: &[u8],
        is_by_row: bool,
        weight: u64,
        flushed: &mut Flushed,
    ) -> io::Result<bool> {
        let older = self.find((key, Filter::get_hash(key)), 0, |_| SeqNo::MAX)?;
        let Some((at, older)) = older.filter(|(_, it)| is_by_row || !it.is_tombstone()) else {
            return Ok(false);
        };
        self.file_mut(at).add_dead_bytes(weight * size(&older));
        flushed.dead_bytes += weight * size(&older);
        Ok(!older.is_tombstone())
    }

    /// Each file sinks until the next run overlaps it. Returns the bytes that stay young.
    fn add_run(&mut self, files: Vec<File>) -> u64 {
        if self.young == self.runs.len() {
            self.runs.push(Vec::new());
        }
        self.runs.insert(0, Vec::new());
        self.young += 1;
        let before = bytes_of(self.runs[..self.young].iter().flatten());
        for file in files {
            let spans = self.runs.iter().map(|it| overlap(it, file.first_key(), file.last_key()));
            let (run, span) =
                spans.take_while(|it| it.is_empty()).enumerate().last().unwrap_or_default();
            self.runs[run].insert(span.start, file);
        }
        self.remove_empty_runs();
        bytes_of(self.runs[..self.young].iter().flatten()) - before
    }
}
