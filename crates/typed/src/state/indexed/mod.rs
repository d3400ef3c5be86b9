//! [`IndexedTable`]: a table that keeps its indexes in step.

mod entries;
mod list;
mod lookup;

use std::any::Any;
use std::borrow::Borrow;
use std::fmt;
use std::ops::Deref;

use cluster_service::managed::TableSize;

use super::json_rows::JsonRows;
use super::table::{in_row, read_rows, rows_of};
use super::{Part, Records, Saved, Stored, swap};
use crate::data::Data;
use crate::data::loss::Unfit;
use crate::state::table::Table;
pub use entries::{Entries, Upkeep};
pub use list::{Has, Indexes};
pub use lookup::{Lookup, Page};

/// Declares a further order of the rows of an [`IndexedTable`] or of a
/// [`DiskTable`](crate::DiskTable) (docs/services/indexes.md).
/// Implement it for a struct without fields.
pub trait Index: 'static {
    /// The values of the table.
    type Row;
    /// What the index is sorted by. Rows with equal keys are in the order of the table.
    type Key: Data + Ord + Clone;
    /// Whether the table refuses a second row with the same key.
    const IS_UNIQUE: bool = false;

    /// The keys under which a row is found: one, several or none. They depend only on the row.
    fn keys(row: &Self::Row) -> impl IntoIterator<Item = Self::Key>;
}

/// A [unique](Index::IS_UNIQUE) index has a key already.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Conflict<K> {
    /// The name of the index's type. Another compiler may write it differently, so it belongs into
    /// no answer.
    index: &'static str,
    /// The row that has the key.
    pub row: K,
}

impl<K: Data> fmt::Display for Conflict<K> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&in_row(&self.row, "it has this key of a unique index already"))
    }
}

impl<K: Data + fmt::Debug> std::error::Error for Conflict<K> {}

impl<K: Data> Conflict<K> {
    pub(super) const fn new(index: &'static str, row: K) -> Self {
        Self { index, row }
    }

    /// For operators.
    pub(super) fn explain(&self) -> String {
        format!("{} refuses the row, because of {self}", self.index)
    }
}

/// A [`Table`] with one [`Index`], or a tuple of up to eight. To read it, use [`Self::by`] and the
/// methods of `BTreeMap`. Snapshots and hashes are those of a `Table` with the same rows.
pub struct IndexedTable<K: Data + Ord + Clone, V, I: Indexes<K, V>> {
    table: Table<K, V>,
    entries: I::Entries,
}

impl<K: Data + Ord + Clone, V: Data, I: Indexes<K, V>> IndexedTable<K, V, I> {
    /// The rows in the order of one of the table's indexes.
    pub fn by<X: Index, const PLACE: usize>(&self, _index: X) -> Lookup<'_, K, V, X>
    where
        I: Has<K, V, X, PLACE>,
    {
        Lookup::new(&self.table, I::select(&self.entries))
    }

    /// Sets a row, and returns its earlier value.
    ///
    /// # Errors
    /// Another row has one of its keys in a unique index. Nothing has changed.
    pub fn try_insert(&mut self, key: K, value: V) -> Result<Option<V>, Conflict<K>> {
        // The table keeps its key, which may be equal to this one and yet differ.
        self.table.insert_checked(key, value, |stored_key, old, value| {
            self.entries.begin(old);
            self.entries.prepare(stored_key, value).map(|()| self.entries.apply(stored_key))
        })
    }

    /// Sets a row, and returns its earlier value.
    ///
    /// # Panics
    /// [`Self::try_insert`] would fail. The command is then undone.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        self.try_insert(key, value).unwrap_or_else(|it| panic!("{}", it.explain()))
    }

    /// Changes a row, and returns the result of `change`; `None` if there is no such row.
    ///
    /// # Panics
    /// Like [`Self::insert`].
    pub fn update<Q, R>(&mut self, key: &Q, change: impl FnOnce(&mut V) -> R) -> Option<R>
    where
        K: Borrow<Q>,
        Q: Ord + ?Sized,
    {
        self.table.update_row(key, |key, value| {
            self.entries.begin(Some(value));
            let result = change(value);
            finish(&mut self.entries, key, Some(value));
            result
        })
    }

    /// Like [`Self::update`], but a missing row begins as the default.
    pub fn update_or_default<R>(&mut self, key: K, change: impl FnOnce(&mut V) -> R) -> R
    where
        V: Default,
    {
        let (stored_key, old) = self.table.get_key_value(&key).unzip();
        let stored_key = stored_key.unwrap_or(&key).clone();
        self.entries.begin(old);
        self.table.update_or_default(key, |value| {
            let result = change(value);
            finish(&mut self.entries, &stored_key, Some(value));
            result
        })
    }

    /// Removes a row, and returns its value.
    pub fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        self.table.remove_row(key).map(|row| self.on_removed(row).1)
    }

    /// Removes the row with the lowest key.
    pub fn pop_first(&mut self) -> Option<(K, V)> {
        self.table.pop_first().map(|row| self.on_removed(row))
    }

    /// Removes the row with the highest key.
    pub fn pop_last(&mut self) -> Option<(K, V)> {
        self.table.pop_last().map(|row| self.on_removed(row))
    }

    /// Keeps the rows for which `keeps` returns true. It may change them, as in [`Self::update`].
    pub fn retain(&mut self, mut keeps: impl FnMut(&K, &mut V) -> bool) {
        self.table.retain(|key, value| {
            self.entries.begin(Some(value));
            let is_kept = keeps(key, value);
            finish(&mut self.entries, key, is_kept.then_some(value));
            is_kept
        });
    }

    /// Removes all rows.
    pub fn clear(&mut self) {
        *self = Self::default();
    }

    fn on_removed(&mut self, row: (K, V)) -> (K, V) {
        self.entries.begin(Some(&row.1));
        self.entries.apply(&row.0);
        row
    }

    fn add_stored(&mut self, key: K, value: V) -> Result<(), Unfit> {
        self.entries.load(&key, &value).map_err(|it| Unfit::new(in_row(&key, &it.explain())))?;
        self.table.0.add_stored(key, value)
    }
}

/// Ends a change of a row that can no longer be refused.
fn finish<K: Data, V>(entries: &mut impl Upkeep<K, V>, key: &K, value: Option<&V>) {
    if let Some(Err(conflict)) = value.map(|it| entries.prepare(key, it)) {
        panic!("{}", conflict.explain());
    }
    entries.apply(key);
}

impl<K: Data + Ord + Clone, V, I: Indexes<K, V>> Default for IndexedTable<K, V, I> {
    fn default() -> Self {
        Self { table: Table::default(), entries: I::Entries::default() }
    }
}

impl<K: Data + Ord + Clone, V, I: Indexes<K, V>> Deref for IndexedTable<K, V, I> {
    type Target = Table<K, V>;

    fn deref(&self) -> &Self::Target {
        &self.table
    }
}

impl<K: Data + Ord + Clone, V: Data + Clone, I: Indexes<K, V>> Clone for IndexedTable<K, V, I> {
    fn clone(&self) -> Self {
        self.iter().map(|(key, value)| (key.clone(), value.clone())).collect()
    }
}

impl<K, V: fmt::Debug, I: Indexes<K, V>> fmt::Debug for IndexedTable<K, V, I>
where
    K: Data + Ord + Clone + fmt::Debug,
{
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.table.fmt(formatter)
    }
}

impl<K: Data + Ord + Clone, V: PartialEq, I: Indexes<K, V>> PartialEq for IndexedTable<K, V, I> {
    fn eq(&self, other: &Self) -> bool {
        self.table == other.table
    }
}

impl<K: Data + Ord + Clone, V: Eq, I: Indexes<K, V>> Eq for IndexedTable<K, V, I> {}

impl<K: Data + Ord + Clone, V: Data, I: Indexes<K, V>> Extend<(K, V)> for IndexedTable<K, V, I> {
    fn extend<R: IntoIterator<Item = (K, V)>>(&mut self, rows: R) {
        rows.into_iter().for_each(|(key, value)| drop(self.insert(key, value)));
    }
}

impl<K: Data + Ord + Clone, V: Data, I: Indexes<K, V>> FromIterator<(K, V)>
    for IndexedTable<K, V, I>
{
    fn from_iter<R: IntoIterator<Item = (K, V)>>(rows: R) -> Self {
        let mut table = Self::default();
        table.extend(rows);
        table
    }
}

impl<K: Data + Ord + Clone, V, I: Indexes<K, V>> IntoIterator for IndexedTable<K, V, I> {
    type Item = (K, V);
    type IntoIter = <Table<K, V> as IntoIterator>::IntoIter;

    fn into_iter(self) -> Self::IntoIter {
        self.table.into_iter()
    }
}

impl<'a, K: Data + Ord + Clone, V, I: Indexes<K, V>> IntoIterator for &'a IndexedTable<K, V, I> {
    type Item = (&'a K, &'a V);
    type IntoIter = <&'a Table<K, V> as IntoIterator>::IntoIter;

    fn into_iter(self) -> Self::IntoIter {
        self.table.iter()
    }
}

impl<S, K: Data + Ord + Clone, V: Data, I: Indexes<K, V>> Part<S> for IndexedTable<K, V, I> {}

impl<K: Data + Ord + Clone, V: Data, I: Indexes<K, V>> Stored for IndexedTable<K, V, I> {
    fn state_hash(&self) -> u64 {
        self.table.state_hash()
    }

    fn variants_hash(&self) -> u64 {
        self.table.variants_hash()
    }

    fn names_hash(&self) -> u64 {
        self.table.names_hash()
    }

    fn is_empty_value(&self) -> bool {
        self.table.is_empty()
    }

    fn table_size(&self) -> Option<TableSize> {
        self.table.table_size()
    }

    fn records_after(&self, last: &[u8]) -> Records<'_> {
        self.table.records_after(last)
    }

    fn check(&self, record: &[u8]) -> Result<(), String> {
        self.table.check(record)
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
        let add = |(key, value)| self.try_insert(key, value).map(drop).map_err(|it| it.explain());
        rows_of(record)?.into_iter().try_for_each(add)
    }

    fn describe(&self, record: &[u8]) -> Option<Vec<String>> {
        self.table.describe(record)
    }

    fn record_as_json(&self, record: &[u8], rows: &mut JsonRows<'_>) -> Result<(), String> {
        self.table.record_as_json(record, rows)
    }

    fn find_json(&self, key: &str, rows: &mut JsonRows<'_>) -> Result<(), String> {
        self.table.find_json(key, rows)
    }

    fn swap_with(&mut self, other: &mut dyn Any) -> bool {
        swap(self, other)
    }

    #[inline]
    fn checkpoint(&mut self, saved: &mut Saved) -> usize {
        self.entries.begin_journal();
        self.table.checkpoint(saved)
    }

    fn as_table_mut(&mut self) -> Option<&mut dyn crate::state::table::AnyTable> {
        Some(&mut self.table)
    }

    fn release_foreign(&mut self, saved: &Saved) {
        self.table.release_foreign(saved);
    }

    fn roll_back(&mut self, saved: &mut Saved) -> bool {
        if self.table.0.belongs_to(saved) {
            self.entries.undo();
            return self.table.roll_back(saved);
        }
        // Only the rows outlive a table that a handler has dropped.
        self.entries = I::Entries::default();
        self.table.roll_back(saved)
            && self.table.iter().all(|(key, value)| self.entries.load(key, value).is_ok())
    }
}
