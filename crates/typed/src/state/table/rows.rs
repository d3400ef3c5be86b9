//! [`Rows`]: what a table needs of the map that has its rows.

use std::collections::btree_map::{BTreeMap, Entry};
use std::ops::Bound;

use crate::data::Data;
use crate::state::packing::pack_end;

/// A sorted map. `before` gets the key of a row and its value, if any, before they change.
pub(in crate::state) trait Rows<K: 'static, V: 'static>:
    Default + Send + 'static
{
    fn row_count(&self) -> usize;
    fn row(&self, key: &K) -> Option<(&K, &V)>;
    fn rows_from<'a>(
        &'a self,
        start: Bound<&K>,
    ) -> impl Iterator<Item = (&'a K, &'a V)> + Clone + use<'a, Self, K, V>;
    fn set_row(&mut self, key: K, value: V, before: impl FnOnce(&K, Option<&V>)) -> Option<V>;
    fn row_or_default(&mut self, key: K, before: impl FnOnce(&K, Option<&V>)) -> &mut V
    where
        V: Default;
    fn take_row(&mut self, key: &K) -> Option<V>;
    fn take_first(&mut self) -> Option<(K, V)>;
    fn take_last(&mut self) -> Option<(K, V)>;
    /// Visits the rows in their order.
    fn retain_rows(&mut self, keeps: impl FnMut(&K, &mut V) -> bool);
    /// Follows each insert of a restore.
    fn pack_end(&mut self);
    /// `None` if a row cannot be copied exactly.
    fn copy_rows(&self) -> Option<Self>;
}

impl<K: Data + Ord, V: Data> Rows<K, V> for BTreeMap<K, V> {
    fn row_count(&self) -> usize {
        self.len()
    }

    fn row(&self, key: &K) -> Option<(&K, &V)> {
        self.get_key_value(key)
    }

    fn rows_from<'a>(
        &'a self,
        start: Bound<&K>,
    ) -> impl Iterator<Item = (&'a K, &'a V)> + Clone + use<'a, K, V> {
        self.range::<K, _>((start, Bound::Unbounded))
    }

    #[inline]
    fn set_row(&mut self, key: K, value: V, before: impl FnOnce(&K, Option<&V>)) -> Option<V> {
        match self.entry(key) {
            Entry::Occupied(mut row) => {
                before(row.key(), Some(row.get()));
                Some(row.insert(value))
            }
            Entry::Vacant(row) => {
                before(row.key(), None);
                row.insert(value);
                None
            }
        }
    }

    #[inline]
    fn row_or_default(&mut self, key: K, before: impl FnOnce(&K, Option<&V>)) -> &mut V
    where
        V: Default,
    {
        let row = self.entry(key);
        before(row.key(), if let Entry::Occupied(it) = &row { Some(it.get()) } else { None });
        row.or_default()
    }

    fn take_row(&mut self, key: &K) -> Option<V> {
        self.remove(key)
    }

    fn take_first(&mut self) -> Option<(K, V)> {
        self.pop_first()
    }

    fn take_last(&mut self) -> Option<(K, V)> {
        self.pop_last()
    }

    fn retain_rows(&mut self, keeps: impl FnMut(&K, &mut V) -> bool) {
        self.retain(keeps);
    }

    fn pack_end(&mut self) {
        pack_end(self);
    }

    fn copy_rows(&self) -> Option<Self> {
        // `collect` would compile a sort and a second builder of trees for each table.
        let mut copy = Self::new();
        for (key, value) in self {
            copy.insert(K::copy_of_value(key)?, V::copy_of_value(value)?);
        }
        Some(copy)
    }
}
