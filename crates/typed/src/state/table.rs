//! [`Table`]: a map that keeps its hash up to date, and is written in steps.

use std::any::Any;
use std::borrow::Borrow;
use std::collections::btree_map::{self, BTreeMap, Entry};
use std::ops::{Bound, Deref};

use serde::Serialize;
use serde::de::IgnoredAny;

use super::hash::hash_of;
use super::{Part, Records, Stored, append, swap};
use crate::Data;
use crate::codec::text;

/// A record ends with the row that makes it this long. With a record for each row, most of a
/// snapshot would be headers.
const RECORD_LENGTH: usize = 4096;
/// In MessagePack, the count of an array follows this byte as a big-endian u16.
const ARRAY: u8 = 0xdc;

/// A sorted map for state of any size. To read it, use the methods of [`BTreeMap`]. A change hashes
/// its row, so many short rows are faster than a few long ones.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Table<K, V> {
    rows: BTreeMap<K, V>,
    /// The sum of the hashes of all rows.
    hash: u64,
}

impl<K: Data + Ord, V: Data> Table<K, V> {
    /// Sets a row, and returns its earlier value.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        let key_hash = hash_of(&key);
        self.hash = self.hash.wrapping_add(hash_of(&(key_hash, &value)));
        self.rows.insert(key, value).inspect(|old| self.subtract(key_hash, old))
    }

    /// Changes a row, and returns the result of `change`; `None` if there is no such row.
    pub fn update<Q, R>(&mut self, key: &Q, change: impl FnOnce(&mut V) -> R) -> Option<R>
    where
        K: Borrow<Q>,
        Q: Ord + ?Sized,
    {
        let bound = Bound::Included(key);
        let (key, value) = self.rows.range_mut::<Q, _>((bound, bound)).next()?;
        Some(rehash(&mut self.hash, hash_of(key), value, change))
    }

    /// Like [`Table::update`], but first adds a missing row.
    pub fn update_or_default<R>(&mut self, key: K, change: impl FnOnce(&mut V) -> R) -> R
    where
        V: Default,
    {
        let key_hash = hash_of(&key);
        let value = match self.rows.entry(key) {
            Entry::Occupied(row) => row.into_mut(),
            Entry::Vacant(row) => {
                let value = row.insert(V::default());
                self.hash = self.hash.wrapping_add(hash_of(&(key_hash, &*value)));
                value
            }
        };
        rehash(&mut self.hash, key_hash, value, change)
    }

    /// Removes a row, and returns its value.
    pub fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        let (key, value) = self.rows.remove_entry(key)?;
        self.subtract(hash_of(&key), &value);
        Some(value)
    }

    /// Removes the row with the lowest key.
    pub fn pop_first(&mut self) -> Option<(K, V)> {
        self.rows.pop_first().inspect(|(key, value)| self.subtract(hash_of(key), value))
    }

    /// Removes the row with the highest key.
    pub fn pop_last(&mut self) -> Option<(K, V)> {
        self.rows.pop_last().inspect(|(key, value)| self.subtract(hash_of(key), value))
    }

    /// Keeps the rows for which `keeps` returns true. It may change them.
    pub fn retain(&mut self, mut keeps: impl FnMut(&K, &mut V) -> bool) {
        let rows = std::mem::take(self).into_iter();
        self.extend(rows.filter_map(|(key, mut it)| keeps(&key, &mut it).then_some((key, it))));
    }

    /// Removes all rows.
    pub fn clear(&mut self) {
        *self = Self::default();
    }

    fn subtract(&mut self, key_hash: u64, value: &V) {
        self.hash = self.hash.wrapping_sub(hash_of(&(key_hash, value)));
    }
}

fn rehash<V: Serialize, R>(
    sum: &mut u64,
    key_hash: u64,
    value: &mut V,
    change: impl FnOnce(&mut V) -> R,
) -> R {
    let before = hash_of(&(key_hash, &*value));
    let result = change(value);
    *sum = sum.wrapping_sub(before).wrapping_add(hash_of(&(key_hash, &*value)));
    result
}

impl<K, V> Default for Table<K, V> {
    fn default() -> Self {
        Self { rows: BTreeMap::new(), hash: 0 }
    }
}

impl<K, V> Deref for Table<K, V> {
    type Target = BTreeMap<K, V>;

    fn deref(&self) -> &Self::Target {
        &self.rows
    }
}

impl<K: Data + Ord, V: Data> Extend<(K, V)> for Table<K, V> {
    fn extend<I: IntoIterator<Item = (K, V)>>(&mut self, rows: I) {
        rows.into_iter().for_each(|(key, value)| drop(self.insert(key, value)));
    }
}

impl<K: Data + Ord, V: Data> FromIterator<(K, V)> for Table<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(rows: I) -> Self {
        let mut table = Self::default();
        table.extend(rows);
        table
    }
}

impl<K, V> IntoIterator for Table<K, V> {
    type Item = (K, V);
    type IntoIter = btree_map::IntoIter<K, V>;

    fn into_iter(self) -> Self::IntoIter {
        self.rows.into_iter()
    }
}

impl<'a, K, V> IntoIterator for &'a Table<K, V> {
    type Item = (&'a K, &'a V);
    type IntoIter = btree_map::Iter<'a, K, V>;

    fn into_iter(self) -> Self::IntoIter {
        self.rows.iter()
    }
}

pub(crate) fn rows_of<K: Data, V: Data>(record: &[u8]) -> Result<Vec<(K, V)>, String> {
    rmp_serde::from_slice(record).map_err(|error| error.to_string())
}

impl<S, K: Data + Ord, V: Data> Part<S> for Table<K, V> {}

impl<K: Data + Ord, V: Data> Stored for Table<K, V> {
    fn state_hash(&self) -> u64 {
        self.hash
    }

    fn records_after(&self, last: &[u8]) -> Records<'_> {
        let mut is_first = last.is_empty();
        let mut written: Vec<(K, IgnoredAny)> = match is_first {
            true => Vec::new(),
            false => rmp_serde::from_slice(last).expect("the keys of a table can be decoded"),
        };
        let start = written.pop().map_or(Bound::Unbounded, |(key, _)| Bound::Excluded(key));
        let mut rows = self.rows.range((start, Bound::Unbounded));
        Box::new(std::iter::from_fn(move || {
            let (mut record, mut count) = (Vec::with_capacity(2 * RECORD_LENGTH), 0_u16);
            record.extend([ARRAY, 0, 0]);
            while record.len() < RECORD_LENGTH
                && let Some(row) = rows.next()
            {
                append(&mut record, &row);
                count += 1;
            }
            record[1..3].copy_from_slice(&count.to_be_bytes());
            (std::mem::take(&mut is_first) || count > 0).then_some(record)
        }))
    }

    fn restore(&mut self, record: &[u8], is_first: bool) -> Result<(), String> {
        if is_first {
            self.clear();
        }
        rows_of(record).map(|rows| self.extend(rows))
    }

    fn describe(&self, record: &[u8]) -> Option<Vec<String>> {
        let line = |(key, value): (K, V)| format!("[{}] = {}", text(&key), text(&value));
        Some(rows_of(record).ok()?.into_iter().map(line).collect())
    }

    fn swap_with(&mut self, other: &mut dyn Any) -> bool {
        swap(self, other)
    }
}

#[cfg(test)]
mod tests {
    use runtime::random::Rng;

    use super::*;

    #[test]
    fn rows_and_hash_survive_a_snapshot_that_pauses_after_each_record() {
        for steps in [0, 10, 20_000] {
            let (mut table, mut rng) = (Table::<String, u64>::default(), Rng::new(steps, "table"));
            for step in 0..steps {
                let key = rng.below(3_000).to_string();
                match rng.below(10) {
                    _ if step == 9_000 => table.retain(|_, it| std::mem::take(it) % 2 == 0),
                    0 => drop(table.remove(key.as_str())),
                    1 => drop((table.pop_first(), table.pop_last())),
                    2 => drop(table.update(key.as_str(), |it| *it += 1)),
                    3..6 => table.update_or_default(key, |it| *it += step),
                    _ => drop(table.insert(key, step)),
                }
            }
            let (mut restored, mut last) = (Table::from_iter([("default".into(), 1)]), Vec::new());
            while let Some(record) = table.records_after(&last).next() {
                restored.restore(&record, last.is_empty()).unwrap();
                last = record;
            }
            assert_eq!(restored, table);
        }
    }
}
