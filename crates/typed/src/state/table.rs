//! [`TableOf`]: a map that keeps its hash up to date, and is written in steps.

mod facade;
mod frozen;
mod hashed;
mod journal;
mod rows;
mod sorted;

use std::any::Any;
use std::ops::Bound;

use cluster_service::managed::TableSize;

use super::json_rows::{JsonRows, parse_key};
use super::{Records, Saved, Stored, swap};
use crate::codec::text;
use crate::data::Data;
use crate::data::hash::{Survey, Variants, hash_of};
use crate::data::loss::Unfit;
use crate::data::pack::{self, Head};
use crate::data::record::{Cursor, append, encoded, is_same};
pub use frozen::AnyTable;
pub use hashed::{HashRows, HashTable};
use journal::Journal;
use rows::Rows;
pub use sorted::Table;

/// A record ends with the row that makes it this long. With a record for each row, most of a
/// snapshot would be headers.
pub(super) const RECORD_LENGTH: usize = 4096;
/// In MessagePack, the count of an array follows this byte as a big-endian u16.
pub(super) const ARRAY: u8 = 0xdc;
/// The first byte of a row: an array of its key and its value.
pub(super) const PAIR: u8 = 0x92;
/// A message shows this many characters of a key.
pub(super) const KEY_TEXT_LENGTH_MAX: usize = 200;

/// What a [`Table`] and a [`HashTable`] share. They differ in their rows `R`.
pub(super) struct TableOf<K, V, R: Default> {
    rows: R,
    /// Of the hashes of all rows.
    sum: Hashes,
    /// Only a table in the state of a running service has one.
    journal: Option<Box<Journal<K, V, R>>>,
}

impl<K: Data + Ord, V: Data, R: Rows<K, V>> TableOf<K, V, R> {
    fn insert(&mut self, key: K, value: V) -> Option<V> {
        let of_key = Hashes::of_key(&key);
        self.sum.add(of_key, &value);
        self.rows.set_row(key, value, |key, old| {
            Journal::note(&mut self.journal, key, old);
            old.into_iter().for_each(|old| self.sum.subtract(of_key, old));
        })
    }

    fn update_or_default<T>(&mut self, key: K, change: impl FnOnce(&mut V) -> T) -> T
    where
        V: Default,
    {
        let (of_key, mut is_new) = (Hashes::of_key(&key), false);
        let value = self.rows.row_or_default(key, |key, old| {
            Journal::note(&mut self.journal, key, old);
            is_new = old.is_none();
        });
        if is_new {
            self.sum.add(of_key, value);
        }
        self.sum.update(of_key, value, change)
    }

    fn pop_first(&mut self) -> Option<(K, V)> {
        self.rows.take_first().inspect(|(key, value)| self.on_removed(key, value))
    }

    fn pop_last(&mut self) -> Option<(K, V)> {
        self.rows.take_last().inspect(|(key, value)| self.on_removed(key, value))
    }

    fn retain(&mut self, mut keeps: impl FnMut(&K, &mut V) -> bool) {
        self.rows.retain_rows(|key, value| {
            let (of_key, before) = (Hashes::of_key(key), self.sum);
            Journal::note(&mut self.journal, key, Some(value));
            self.sum.subtract(of_key, value);
            if !keeps(key, value) {
                return false;
            }
            self.sum.add(of_key, value);
            if let Some(journal) = self.journal.as_mut().filter(|_| self.sum == before) {
                journal.forget_if_same(value);
            }
            true
        });
    }

    fn clear(&mut self) {
        *self = Self::default();
    }

    fn on_removed(&mut self, key: &K, value: &V) {
        Journal::note(&mut self.journal, key, Some(value));
        self.sum.subtract(Hashes::of_key(key), value);
    }

    /// Adds a row of a record, whose key must be new.
    pub(super) fn add_stored(&mut self, key: K, value: V) -> Result<(), Unfit> {
        let (of_key, mut result) = (Hashes::of_key(&key), Ok(()));
        self.sum.add(of_key, &value);
        self.rows.set_row(key, value, |key, old| {
            if let Some(old) = old {
                self.sum.subtract(of_key, old);
                result = Err(Unfit::new(in_row(key, "two rows get this key")));
            }
        });
        result.map(|()| self.rows.pack_end())
    }

    fn all_keys(&self) -> impl Iterator<Item = &K> {
        self.rows.rows_from(Bound::Unbounded).map(|(key, _)| key)
    }

    /// The key with this encoding.
    fn find(&self, bytes: &[u8]) -> Option<&K> {
        let is_it = |key: &&K| encoded(key).is_ok_and(|it| it == bytes);
        let read = Cursor::new(bytes).read::<K>(&[]).ok();
        let key = read.and_then(|it| Some(self.rows.row(&it)?.0));
        key.filter(is_it).or_else(|| self.all_keys().find(is_it))
    }
}

/// See [`Stored::state_hash`], [`Stored::variants_hash`] and [`Stored::names_hash`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Hashes {
    state: u64,
    variants: u64,
    names: u64,
    /// The walk for the hashes also finds the size.
    bytes: usize,
}

impl Hashes {
    #[inline]
    fn of_key(key: &impl Data) -> Self {
        let Survey { state, names, bytes } = Survey::of(key);
        Self { state, variants: Variants::of(key), names, bytes }
    }

    #[inline]
    fn of_row(key: Self, value: &impl Data) -> Self {
        let variants = match (key.variants, Variants::of(value)) {
            (0, 0) => 0,
            both => hash_of(&(key.state, both)),
        };
        let Survey { state, names, bytes } = Survey::of(&(key.state, value));
        let bytes = bytes - size_of_val(&key.state) + key.bytes;
        Self { state, variants, names: names.wrapping_add(key.names.rotate_left(1)), bytes }
    }

    #[inline]
    fn add(&mut self, key: Self, value: &impl Data) {
        let row = Self::of_row(key, value);
        self.state = self.state.wrapping_add(row.state);
        self.variants = self.variants.wrapping_add(row.variants);
        self.names = self.names.wrapping_add(row.names);
        self.bytes = self.bytes.wrapping_add(row.bytes);
    }

    #[inline]
    fn subtract(&mut self, key: Self, value: &impl Data) {
        let row = Self::of_row(key, value);
        self.state = self.state.wrapping_sub(row.state);
        self.variants = self.variants.wrapping_sub(row.variants);
        self.names = self.names.wrapping_sub(row.names);
        self.bytes = self.bytes.wrapping_sub(row.bytes);
    }

    #[inline]
    fn update<V: Data, R>(&mut self, key: Self, value: &mut V, by: impl FnOnce(&mut V) -> R) -> R {
        self.subtract(key, value);
        let result = by(value);
        self.add(key, value);
        result
    }
}

impl<K, V, R: Default> Default for TableOf<K, V, R> {
    fn default() -> Self {
        Self { rows: R::default(), sum: Hashes::default(), journal: None }
    }
}

impl<K: Data + Ord, V: Data, R: Rows<K, V>> Extend<(K, V)> for TableOf<K, V, R> {
    fn extend<I: IntoIterator<Item = (K, V)>>(&mut self, rows: I) {
        rows.into_iter().for_each(|(key, value)| drop(self.insert(key, value)));
    }
}

/// Reads by serde alone. Decoders for a list and for a pair would be compiled for each table.
pub(crate) fn rows_of<K: Data, V: Data>(record: &[u8]) -> Result<Vec<(K, V)>, String> {
    let pairs = split_rows(record).ok_or("expected the rows of a table")?;
    let mut rows = Vec::with_capacity(pairs.len());
    for (key, value) in pairs {
        match (rmp_serde::from_slice(key), rmp_serde::from_slice(value)) {
            (Ok(key), Ok(value)) => rows.push((key, value)),
            (Err(error), _) | (_, Err(error)) => return Err(error.to_string()),
        }
    }
    Ok(rows)
}

/// The bytes of the key and of the value of each row.
fn split_rows(record: &[u8]) -> Option<Vec<pack::Entry<'_>>> {
    let (Head::Array(count), mut rest) = pack::head(record)? else { return None };
    let row = |_| {
        rest = rest.strip_prefix(&[PAIR])?;
        pack::take(&mut rest).zip(pack::take(&mut rest))
    };
    (0..count).map(row).collect()
}

/// Passes each row of a record to `add`.
pub(super) fn read_rows<K: Data, V: Data>(
    record: &[u8],
    dropped: &[&str],
    add: &mut dyn FnMut(K, V) -> Result<(), Unfit>,
) -> Result<(), Unfit> {
    let (count, mut cursor) = open(record)?;
    // The paths are those of the values.
    let dropped_of_keys: &[&str] = if dropped.contains(&"") { &[""] } else { &[] };
    for _ in 0..count {
        let bytes = enter_row(&mut cursor)?;
        let key = cursor.read(dropped_of_keys).map_err(|it| unfit_key(bytes, it))?;
        let value = cursor.read(dropped);
        let value = value.map_err(|it| Unfit { text: in_row(&key, &it.text), ..it })?;
        add(key, value)?;
    }
    Ok(())
}

/// `bytes` begin with the key.
fn unfit_key(bytes: &[u8], Unfit { path, text }: Unfit) -> Unfit {
    let key = rmp_serde::from_slice::<serde_json::Value>(bytes);
    let text = format!("the key does not fit: {text}");
    let text = key.map_or_else(|_| text.clone(), |key| in_row(&key, &text));
    Unfit { path: path.map(|_| String::new()), text }
}

pub(super) fn describe_rows<K: Data, V: Data>(record: &[u8]) -> Option<Vec<String>> {
    let mut lines = Vec::new();
    let mut add = |key: K, value: V| {
        lines.push(format!("[{}] = {}", text(&key), text(&value)));
        Ok(())
    };
    read_rows(record, &[""], &mut add).ok().map(|()| lines)
}

/// The number of rows of a record, and a cursor at the first.
fn open(record: &[u8]) -> Result<(usize, Cursor<'_>), Unfit> {
    match pack::head(record) {
        Some((Head::Array(count), rest)) => Ok((count, Cursor::new(rest))),
        _ => Err(Unfit::new("expected the rows of a table")),
    }
}

/// Moves the cursor to the key of the next row, and returns the bytes from there on.
fn enter_row<'a>(cursor: &mut Cursor<'a>) -> Result<&'a [u8], Unfit> {
    let [PAIR, rest @ ..] = cursor.rest else {
        return Err(Unfit::new("expected a row of a key and a value"));
    };
    cursor.rest = rest;
    Ok(rest)
}

/// The encoding of the last key of a record.
pub(super) fn last_key(record: &[u8]) -> Option<&[u8]> {
    pack::items(pack::items(record)?.last()?)?.first().copied()
}

pub(super) fn in_row(key: &impl serde::Serialize, cause: &str) -> String {
    format!("row {:.KEY_TEXT_LENGTH_MAX$}: {cause}", text(key))
}

/// Reads the next key back, which must also keep its place in the order.
fn check_key<K: Data + Ord>(cursor: &mut Cursor<'_>, key: &K) -> Result<K, String> {
    let cause = match cursor.read_back(key) {
        Ok(read) if read.cmp(key).is_eq() => return Ok(read),
        Ok(_) => "it would be read back to another place in the order".into(),
        Err(cause) => cause,
    };
    Err(in_row(key, &format!("the key does not survive: {cause}")))
}

fn check_key_alone<K: Data + Ord>(key: &K) -> Result<(), String> {
    check_key(&mut Cursor::new(&encoded(key)?), key).map(drop)
}

impl<K: Data + Ord, V: Data, R: Rows<K, V>> Stored for TableOf<K, V, R> {
    fn state_hash(&self) -> u64 {
        self.sum.state
    }

    fn variants_hash(&self) -> u64 {
        self.sum.variants
    }

    fn names_hash(&self) -> u64 {
        self.sum.names
    }

    fn is_empty_value(&self) -> bool {
        self.rows.row_count() == 0
    }

    fn table_size(&self) -> Option<TableSize> {
        Some(TableSize::new(self.rows.row_count(), self.sum.bytes))
    }

    fn records_after(&self, last: &[u8]) -> Records<'_> {
        let mut is_first = last.is_empty();
        let start = match last_key(last).and_then(|it| self.find(it)) {
            Some(key) => Bound::Excluded(key),
            None if is_first => Bound::Unbounded,
            // The table is empty.
            None => return Box::new(std::iter::empty()),
        };
        let mut rows = self.rows.rows_from(start).peekable();
        Box::new(std::iter::from_fn(move || {
            let (mut record, mut count) = (Vec::with_capacity(2 * RECORD_LENGTH), 0_u16);
            record.extend([ARRAY, 0, 0]);
            while record.len() < RECORD_LENGTH
                && let Some(row) = rows.next()
            {
                append(&mut record, &row);
                count += 1;
            }
            // `check` finds the rows of a record by its first key. So a key that does not survive
            // must come after one that does, or `check` might take it for another.
            if let Some(row) = rows.next_if(|(key, _)| check_key_alone(*key).is_err()) {
                append(&mut record, &row);
                count += 1;
            }
            record[1..3].copy_from_slice(&count.to_be_bytes());
            (std::mem::take(&mut is_first) || count > 0).then_some(record)
        }))
    }

    fn check(&self, record: &[u8]) -> Result<(), String> {
        let Some(lowest) = self.all_keys().next() else { return Ok(()) };
        check_key_alone(lowest)?;
        let foreign = "the record is not of this table";
        let (count, mut cursor) = open(record).map_err(|_| foreign)?;
        let first = cursor.rest.get(1..).and_then(|mut it| self.find(pack::take(&mut it)?));
        let mut rows = self.rows.rows_from(Bound::Included(first.ok_or(foreign)?));
        // Rows that serde reads as the same encode to the record again, so a restore takes them.
        if let Ok(read) = rows_of::<K, V>(record) {
            let is_same_row = |((key, value), read): &((&K, &V), &(K, V))| {
                read.0.cmp(key).is_eq() && is_same(*key, &read.0) && is_same(*value, &read.1)
            };
            if rows.clone().zip(&read).take_while(is_same_row).count() == count {
                return Ok(());
            }
        }
        for _ in 0..count {
            let ((key, value), _) = rows.next().zip(enter_row(&mut cursor).ok()).ok_or(foreign)?;
            check_key(&mut cursor, key)?;
            cursor.read_back(value).map_err(|cause| in_row(key, &cause))?;
        }
        Ok(())
    }

    fn convert(&mut self, record: &[u8], is_first: bool, dropped: &[&str]) -> Result<(), Unfit> {
        if is_first {
            self.clear();
        }
        read_rows(record, dropped, &mut |key, value| self.add_stored(key, value))
    }

    fn restore_unchecked(&mut self, record: &[u8], is_first: bool) -> Result<(), String> {
        if is_first {
            self.clear();
        }
        rows_of(record).map(|rows| self.extend(rows))
    }

    fn describe(&self, record: &[u8]) -> Option<Vec<String>> {
        describe_rows::<K, V>(record)
    }

    fn record_as_json(&self, record: &[u8], rows: &mut JsonRows<'_>) -> Result<(), String> {
        rows.add_record::<K, V>(record)
    }

    fn find_json(&self, key: &str, rows: &mut JsonRows<'_>) -> Result<(), String> {
        let key: K = parse_key(key)?;
        self.rows.row(&key).map_or(Ok(()), |(_, value)| rows.add(&key, value))
    }

    fn swap_with(&mut self, other: &mut dyn Any) -> bool {
        swap(self, other)
    }

    #[inline]
    fn checkpoint(&mut self, saved: &mut Saved) -> usize {
        self.begin_journal(saved);
        crate::state::TABLE_CHECKPOINT_BYTES
    }

    fn release_foreign(&mut self, saved: &Saved) {
        if !self.belongs_to(saved) {
            self.clear();
        }
    }

    fn roll_back(&mut self, saved: &mut Saved) -> bool {
        runtime::point::is_bug_injected("change-not-undone") || self.undo(saved, |_, _, _| {})
    }
}

#[cfg(test)]
mod tests {
    use runtime::random::Rng;

    use super::*;

    #[test]
    fn the_size_is_that_of_numbers_and_texts() {
        let mut table = Table::from_iter([(1_u32, (7_u64, "abc".to_string())), Default::default()]);
        table.update(&1, |it| it.1.push('d'));
        table.remove(&0);
        assert_eq!(table.table_size(), Some(TableSize::new(1, 4 + 8 + 4)));
    }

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
                table.check(&record).unwrap();
                restored.restore(&record, last.is_empty()).unwrap();
                last = record;
            }
            assert_eq!(restored, table);
        }
    }
}
