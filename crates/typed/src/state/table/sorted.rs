//! [`Table`]: a table whose rows are in a tree.

use std::borrow::Borrow;
use std::collections::btree_map::{self, BTreeMap};
use std::ops::Bound;

use super::facade::table_type;
use super::journal::Journal;
use super::{Hashes, TableOf};
use crate::data::Data;

/// A sorted map for state of any size. To read it, use the methods of [`BTreeMap`]. A change hashes
/// and copies its row, so many short rows are faster than a few long ones.
pub struct Table<K, V>(pub(in crate::state) TableOf<K, V, BTreeMap<K, V>>);

table_type!(Table, BTreeMap, []);

impl<K: Data + Ord, V: Data> Table<K, V> {
    /// Changes a row, and returns the result of `change`; `None` if there is no such row.
    pub fn update<Q, R>(&mut self, key: &Q, change: impl FnOnce(&mut V) -> R) -> Option<R>
    where
        K: Borrow<Q>,
        Q: Ord + ?Sized,
    {
        self.update_row(key, |_, value| change(value))
    }

    #[inline]
    pub(in crate::state) fn update_row<Q, R>(
        &mut self,
        key: &Q,
        change: impl FnOnce(&K, &mut V) -> R,
    ) -> Option<R>
    where
        K: Borrow<Q>,
        Q: Ord + ?Sized,
    {
        let bound = Bound::Included(key);
        let (key, value) = self.0.rows.range_mut::<Q, _>((bound, bound)).next()?;
        Journal::note(&mut self.0.journal, key, Some(value));
        Some(self.0.sum.update(Hashes::of_key(key), value, |value| change(key, value)))
    }

    /// Sets a row, unless `check` refuses. That gets the key which the table keeps, and the old and
    /// the new value.
    #[inline]
    pub(in crate::state) fn insert_checked<E>(
        &mut self,
        key: K,
        value: V,
        check: impl FnOnce(&K, Option<&V>, &V) -> Result<(), E>,
    ) -> Result<Option<V>, E> {
        let TableOf { rows, sum, journal } = &mut self.0;
        let (of_key, row) = (Hashes::of_key(&key), rows.entry(key));
        let old = if let btree_map::Entry::Occupied(it) = &row { Some(it.get()) } else { None };
        check(row.key(), old, &value)?;
        Journal::note(journal, row.key(), old);
        old.into_iter().for_each(|old| sum.subtract(of_key, old));
        sum.add(of_key, &value);
        Ok(match row {
            btree_map::Entry::Occupied(mut row) => Some(row.insert(value)),
            btree_map::Entry::Vacant(row) => {
                row.insert(value);
                None
            }
        })
    }

    /// Removes a row, and returns its value.
    pub fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        self.remove_row(key).map(|(_, value)| value)
    }

    #[inline]
    pub(in crate::state) fn remove_row<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<(K, V)>
    where
        K: Borrow<Q>,
    {
        self.0.rows.remove_entry(key).inspect(|(key, value)| self.0.on_removed(key, value))
    }
}

impl<K, V> IntoIterator for Table<K, V> {
    type Item = (K, V);
    type IntoIter = btree_map::IntoIter<K, V>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.into_rows().into_iter()
    }
}

impl<'a, K, V> IntoIterator for &'a Table<K, V> {
    type Item = (&'a K, &'a V);
    type IntoIter = btree_map::Iter<'a, K, V>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.rows.iter()
    }
}
