//! [`Build`]: makes the maps of a table with other types, while the old table goes on changing
//! (docs/internals/disk-tables.md).
//!
//! The result follows from the last rows alone. So members may build at any pace, or all at once.

use std::panic::{AssertUnwindSafe, catch_unwind};

use cluster_service::disk::{Bytes, DiskMap, NoRoom};
use cluster_service::managed::panic_text;
use runtime::tables::Batch;

use super::indexes::{Entry, split_entry};
use super::key::after;
use crate::data::loss::Unfit;

/// The first so many entries of each old map suggest which of the old indexes a new one is. A wrong
/// guess costs a second pass over all rows.
const SAMPLE_ROWS: usize = 32;

/// The new types of a table.
#[derive(Clone)]
pub struct Shape {
    /// For the rows, and then for each index: whether a key has at most one row.
    pub(super) uniques: Vec<bool>,
    pub(super) derive: Derive,
}

/// Replaces the entries by those of a stored row, which may lose the given paths. If the flag is
/// set, the first one is the row anew. Returns whether the row could stay as it is.
pub(super) type Derive = fn(Row<'_>, &[&str], bool, &mut Vec<Entry>) -> Result<bool, Unfit>;
/// A key and a value of the old map.
pub(super) type Row<'a> = (&'a [u8], &'a [u8]);

pub(crate) struct Build {
    shape: Shape,
    dropped: Vec<&'static str>,
    /// Whether all rows are written again, because one would lose values or get another key.
    rewrites: bool,
    /// For each new map, the old one that seems to have its entries. It is then only checked.
    reused: Vec<Option<usize>>,
    maps: Vec<DiskMap>,
    /// What the hashes of the new maps have to be.
    hashes: Vec<u64>,
    /// It covers the rows below this key; `None` for all.
    cursor: Option<Bytes>,
    covered: Covered,
    entries: Vec<Entry>,
}

#[derive(Default)]
struct Covered {
    hash: u64,
    rows: u64,
    /// How many of them cannot stay as they are.
    misfits: u64,
}

#[derive(Clone)]
pub(crate) struct Failure {
    pub(crate) cause: String,
    /// The keys of the rows that have caused it.
    pub(crate) keys: Vec<Bytes>,
}

/// Why a step ends early.
enum Stop {
    Misfit,
    Failed(Failure),
}

impl Build {
    /// `old` has the rows, and then each index.
    pub(crate) fn new(shape: Shape, dropped: Vec<&'static str>, old: &[DiskMap]) -> Self {
        let (reused, maps, hashes, cursor, covered, entries) = Default::default();
        let mut this = Self {
            shape,
            dropped,
            rewrites: false,
            reused,
            maps,
            hashes,
            cursor,
            covered,
            entries,
        };
        this.begin(false, old);
        this
    }

    /// Forgets what it has covered, and returns the maps of that.
    pub(crate) fn restart(&mut self) -> Vec<DiskMap> {
        self.hashes = vec![0; self.shape.uniques.len()];
        (self.cursor, self.covered) = (Some(DiskMap::everything().start), Covered::default());
        let empty = self.shape.uniques.iter().map(|it| DiskMap::new(*it)).collect();
        std::mem::replace(&mut self.maps, empty)
    }

    fn begin(&mut self, rewrites: bool, old: &[DiskMap]) {
        self.restart();
        (self.rewrites, self.reused) = (rewrites, vec![None; self.maps.len()]);
        if rewrites {
            return;
        }
        let first = |map: &DiskMap| map.range(DiskMap::everything()).take(SAMPLE_ROWS).collect();
        let firsts: Vec<Vec<_>> = old.iter().map(first).collect();
        let mut keys: Vec<_> = firsts[0].iter().map(|it| it.0.clone()).collect();
        for (index, entries) in old.iter().zip(&firsts).skip(1) {
            keys.extend(entries.iter().map(|it| split_entry(it.clone(), index.has_filters()).1));
        }
        let mut sample = Vec::new();
        for key in keys {
            if old[0].get(&key).is_some_and(|row| self.derive((&key, &row)).is_ok()) {
                sample.append(&mut self.entries);
            }
        }
        self.reused[0] = Some(0);
        for (number, is_unique) in self.shape.uniques.iter().enumerate().skip(1) {
            let entries: Vec<_> = sample.iter().filter(|it| it.0 == number).collect();
            self.reused[number] = (1..old.len()).find(|&it| {
                let has = |(_, key, value): &&Entry| old[it].get(key).as_ref() == Some(value);
                old[it].has_filters() == *is_unique
                    && !entries.is_empty()
                    && entries.iter().all(has)
                    && firsts[it].iter().all(|(key, _)| entries.iter().any(|it| it.1 == *key))
            });
        }
    }

    pub(crate) const fn is_complete(&self) -> bool {
        self.cursor.is_none()
    }

    pub(crate) const fn covered_rows(&self) -> u64 {
        self.covered.rows
    }

    /// About how many more bytes it will write for a table of so many rows.
    pub(crate) fn missing_bytes(&self, rows: u64) -> u64 {
        let bytes: u64 = self.maps.iter().map(|it| it.size().1).sum();
        bytes.div_ceil(self.covered.rows.max(1)) * rows.saturating_sub(self.covered.rows)
    }

    /// The memory of its buffers.
    pub(crate) fn buffered(&self) -> usize {
        self.maps.iter().map(DiskMap::buffered).sum()
    }

    pub(crate) fn maps_mut(&mut self) -> &mut [DiskMap] {
        &mut self.maps
    }

    /// Covers all rows, and returns the new maps. The old ones must not have changed since the last
    /// call of [`Self::advance`].
    pub(crate) fn finish(&mut self, old: &[DiskMap]) -> Result<Vec<DiskMap>, Failure> {
        while !self.is_complete() {
            self.advance(old, &Batch::new(false), usize::MAX)?;
        }
        let maps = self.reused.iter().zip(&self.maps);
        Ok(maps.map(|(reused, own)| reused.map_or(own, |it| &old[it]).clone()).collect())
    }

    /// Whether these rows still make a build fail. If so, one over all rows would fail too.
    pub(crate) fn confirms(&self, keys: &[Bytes], old: &DiskMap) -> bool {
        let mut rows = [DiskMap::new(true)];
        keys.iter()
            .for_each(|it| rows[0].replace(it, rows[0].get(it).as_deref(), old.get(it).as_deref()));
        Self::new(self.shape.clone(), self.dropped.clone(), &rows).finish(&rows).is_err()
    }

    /// Follows the rows that have changed, of which `earlier` has the values at the last call. Then
    /// it covers about `bytes` of further rows. It must not be called again after an error.
    pub(crate) fn advance(
        &mut self,
        old: &[DiskMap],
        earlier: &Batch,
        bytes: usize,
    ) -> Result<(), Failure> {
        match self.follow(&old[0], earlier).and_then(|()| self.scan(&old[0], bytes)) {
            Err(Stop::Failed(failure)) => return Err(failure),
            Err(Stop::Misfit) => self.begin(true, old),
            Ok(()) if !self.is_complete() => {}
            Ok(()) if self.rewrites && self.covered.misfits == 0 => self.begin(false, old),
            Ok(()) => {
                let mut is_right = self.covered.hash == old[0].hash();
                for (reused, hash) in self.reused.iter_mut().zip(&self.hashes).skip(1) {
                    is_right &= reused.take_if(|it| old[*it].hash() != *hash).is_none();
                }
                if !is_right {
                    self.restart();
                }
            }
        }
        Ok(())
    }

    /// All removals come first, because a key in a unique index may have passed to another row.
    fn follow(&mut self, rows: &DiskMap, earlier: &Batch) -> Result<(), Stop> {
        let cursor = self.cursor.clone();
        let changed =
            || earlier.arrivals().filter(|it| cursor.as_ref().is_none_or(|end| *it.0 < **end));
        for (key, row) in changed() {
            row.map_or(Ok(()), |row| self.cover((key, row), false))?;
        }
        changed().try_for_each(|(key, _)| {
            rows.get(key).map_or(Ok(()), |it| self.cover((key, &it), true))
        })
    }

    fn scan(&mut self, rows: &DiskMap, mut bytes: usize) -> Result<(), Stop> {
        let Some(start) = self.cursor.take_if(|_| bytes > 0) else { return Ok(()) };
        for (key, row) in rows.range(start..DiskMap::everything().end) {
            self.cover((&key, &row), true)?;
            bytes = bytes.saturating_sub(key.len() + row.len());
            if bytes == 0 {
                self.cursor = Some(after(key));
                break;
            }
        }
        Ok(())
    }

    /// Adds the entries of a row, or takes them back.
    fn cover(&mut self, (key, row): Row<'_>, is_added: bool) -> Result<(), Stop> {
        let fail = |cause, other: Option<Bytes>| {
            Stop::Failed(Failure { cause, keys: [key.into()].into_iter().chain(other).collect() })
        };
        let fits = self.derive((key, row)).map_err(|cause| fail(cause, None))?;
        if !fits && !self.rewrites {
            return Err(Stop::Misfit);
        }
        let add = |sum: &mut u64, it: u64| {
            *sum = sum.wrapping_add(if is_added { it } else { it.wrapping_neg() })
        };
        add(&mut self.covered.hash, DiskMap::hash_of_row(key, row));
        add(&mut self.covered.rows, 1);
        add(&mut self.covered.misfits, (!fits).into());
        for (number, key, value) in &self.entries {
            let (map, is_unique) = (&mut self.maps[*number], self.shape.uniques[*number]);
            if self.reused[*number].is_some() {
                add(&mut self.hashes[*number], DiskMap::hash_of_row(key, value));
            } else if !is_added {
                map.replace(key, Some(value), None);
            } else if let Some(other) = is_unique.then(|| map.get(key)).flatten() {
                let cause = "two rows get the same key in the table or in a unique index".into();
                return Err(fail(cause, (*number > 0).then_some(other)));
            } else {
                map.replace(key, None, Some(value));
            }
        }
        Ok(())
    }

    fn derive(&mut self, row: Row<'_>) -> Result<bool, String> {
        let derive = || (self.shape.derive)(row, &self.dropped, self.rewrites, &mut self.entries);
        match catch_unwind(AssertUnwindSafe(derive)) {
            Ok(result) => result.map_err(|it| it.text),
            Err(panic) => Err(text_of_panic(&*panic)),
        }
    }
}

/// Why a migration has unwound.
pub(crate) fn text_of_panic(panic: &(dyn std::any::Any + Send)) -> String {
    match panic.is::<NoRoom>() {
        true => no_room("disk"),
        false => format!("the migration has panicked: {}", panic_text(panic)),
    }
}

pub(crate) fn no_room(resource: &str) -> String {
    format!(
        "the migration needs more {resource} than a member has free: add some, or remove rows \
         (docs/operating/size.md)"
    )
}
