//! [`HashTable`]: a table that finds a row by the hash of its key.
//!
//! Each process has a secret seed for these hashes, so that no caller can choose keys that collide.
//! Nothing shows the order that follows from them: the keys are also in a tree.

use std::borrow::Borrow;
use std::collections::btree_map::{self, BTreeMap};
use std::fmt;
use std::hash::{BuildHasher as _, Hash, Hasher as _, RandomState};
use std::ops::{Bound, RangeBounds};

use hashbrown::hash_table::Entry;
use smallvec::SmallVec;

use super::facade::table_type;
use super::journal::Journal;
use super::{Hashes, Rows, TableOf};
use crate::data::Data;
use crate::state::lookahead::{FirstBytes, Lookahead, Touch};
use crate::state::packing::pack_end;

/// A shard that grows moves all its rows at once. With several, no command waits long for that.
const SHARDS: usize = 64;
/// A shard uses the lowest and the highest bits of a hash, so it is chosen by others.
const SHARD_SHIFT: u32 = 48;
/// A shard with room for this many times its rows gives memory back.
const SPARSE_FACTOR: usize = 8;
const ROWS_AHEAD: usize = 16;

/// A [`Table`](super::Table) in which reads and updates by key are several times as fast, such as
/// for accounts. Inserts, removals and ranges are slower, and each key is kept twice. To read it,
/// use the methods of [`HashRows`].
///
/// It has the same order and the same snapshots, so a field can change from one to the other
/// without a migration. `Hash`, `Eq` and `Ord` of the key must agree, as derived ones do.
pub struct HashTable<K, V>(TableOf<K, V, HashRows<K, V>>);

table_type!(HashTable, HashRows, [Ord, Hash, Clone]);

/// The rows of a [`HashTable`]. Its methods are like those of a [`BTreeMap`].
#[derive(Clone)]
pub struct HashRows<K, V> {
    keys: BTreeMap<K, ()>,
    shards: Shards<K, V>,
}

#[derive(Clone)]
struct Shards<K, V> {
    all: Box<[hashbrown::HashTable<(K, V)>; SHARDS]>,
    hasher: RandomState,
}

impl<K: Data + Ord + Hash + Clone, V: Data> HashTable<K, V> {
    /// Changes a row, and returns the result of `change`; `None` if there is no such row.
    pub fn update<Q, R>(&mut self, key: &Q, change: impl FnOnce(&mut V) -> R) -> Option<R>
    where
        K: Borrow<Q>,
        Q: Hash + Eq + ?Sized,
    {
        let (key, value) = self.0.rows.shards.find_mut(key)?;
        Journal::note(&mut self.0.journal, key, Some(value));
        Some(self.0.sum.update(Hashes::of_key(key), value, change))
    }

    /// Names a row that a command will read: see
    /// [`Service::look_ahead`](crate::Service::look_ahead).
    #[inline]
    pub fn prefetch<'a, Q: Hash + ?Sized>(&'a self, ahead: &mut Lookahead<'a>, key: &Q)
    where
        K: Borrow<Q>,
    {
        let (shard, hash) = self.0.rows.shards.place(key);
        ahead.add_hashed(&self.0.rows.shards.all[shard], hash);
    }

    /// Removes a row, and returns its value.
    pub fn remove<Q: Hash + Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        let (key, value) = self.0.rows.remove(key)?;
        self.0.on_removed(&key, &value);
        Some(value)
    }
}

impl<K: Ord + Hash, V> HashRows<K, V> {
    /// How many rows it has.
    #[must_use]
    pub fn len(&self) -> usize {
        self.keys.len()
    }

    /// Whether it has no rows.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// The value of a row.
    #[inline]
    pub fn get<Q: Hash + Eq + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        self.shards.find(key).map(|(_, value)| value)
    }

    /// Whether there is such a row.
    #[inline]
    pub fn contains_key<Q: Hash + Eq + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.shards.find(key).is_some()
    }

    /// All rows, in the order of their keys.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (&K, &V)> + Clone {
        self.rows_of(self.keys.range::<K, _>(..))
    }

    /// All keys, in their order.
    pub fn keys(&self) -> impl DoubleEndedIterator<Item = &K> + Clone {
        self.keys.keys()
    }

    /// All values, in the order of their keys.
    pub fn values(&self) -> impl DoubleEndedIterator<Item = &V> + Clone {
        self.iter().map(|(_, value)| value)
    }

    /// The rows with keys in a range.
    ///
    /// # Panics
    /// Like [`BTreeMap::range`], if the range ends before it begins.
    pub fn range<Q: Ord + ?Sized>(
        &self,
        range: impl RangeBounds<Q>,
    ) -> impl DoubleEndedIterator<Item = (&K, &V)> + Clone
    where
        K: Borrow<Q>,
    {
        self.rows_of(self.keys.range(range))
    }

    fn rows_of<'a>(
        &'a self,
        keys: btree_map::Range<'a, K, ()>,
    ) -> impl DoubleEndedIterator<Item = (&'a K, &'a V)> + Clone {
        keys.map(|(key, ())| self.shards.find(key).expect("Hash, Eq and Ord of a key agree"))
    }

    fn remove<Q: Hash + Ord + ?Sized>(&mut self, key: &Q) -> Option<(K, V)>
    where
        K: Borrow<Q>,
    {
        self.shards.remove(key).inspect(|_| self.keys.remove(key).unwrap_or_default())
    }
}

impl<K: Hash, V> Touch for hashbrown::HashTable<(K, V)> {
    fn touch(&self, hash: u64) {
        let mut bytes = FirstBytes::default();
        self.iter_hash(hash).take(1).for_each(|row| row.0.hash(&mut bytes));
        std::hint::black_box(bytes.finish());
    }
}

impl<K: Hash, V> Shards<K, V> {
    /// The index of the key's shard, and its hash.
    #[inline]
    fn place<Q: Hash + ?Sized>(&self, key: &Q) -> (usize, u64) {
        let hash = self.hasher.hash_one(key);
        ((hash >> SHARD_SHIFT) as usize % SHARDS, hash)
    }

    #[inline]
    fn find<Q: Hash + Eq + ?Sized>(&self, key: &Q) -> Option<(&K, &V)>
    where
        K: Borrow<Q>,
    {
        let (shard, hash) = self.place(key);
        self.all[shard].find(hash, |it| it.0.borrow() == key).map(|it| (&it.0, &it.1))
    }

    #[inline]
    fn find_mut<Q: Hash + Eq + ?Sized>(&mut self, key: &Q) -> Option<(&K, &mut V)>
    where
        K: Borrow<Q>,
    {
        let (shard, hash) = self.place(key);
        self.all[shard].find_mut(hash, |it| it.0.borrow() == key).map(|it| (&it.0, &mut it.1))
    }

    #[inline]
    fn entry(&mut self, key: &K) -> Entry<'_, (K, V)>
    where
        K: Eq,
    {
        let (shard, hash) = self.place(key);
        self.all[shard].entry(hash, |it| it.0 == *key, |it| self.hasher.hash_one(&it.0))
    }

    fn remove<Q: Hash + Eq + ?Sized>(&mut self, key: &Q) -> Option<(K, V)>
    where
        K: Borrow<Q>,
    {
        let (shard, hash) = self.place(key);
        let shard = &mut self.all[shard];
        let (row, _) = shard.find_entry(hash, |it| it.0.borrow() == key).ok()?.remove();
        if shard.capacity() > SPARSE_FACTOR * (shard.len() + 1) {
            shard.shrink_to(2 * shard.len(), |it| self.hasher.hash_one(&it.0));
        }
        Some(row)
    }
}

impl<K: Data + Ord + Hash + Clone, V: Data> Rows<K, V> for HashRows<K, V> {
    fn row_count(&self) -> usize {
        self.len()
    }

    fn row(&self, key: &K) -> Option<(&K, &V)> {
        self.shards.find(key)
    }

    fn rows_from<'a>(
        &'a self,
        start: Bound<&K>,
    ) -> impl Iterator<Item = (&'a K, &'a V)> + Clone + use<'a, K, V> {
        let keys = self.keys.range::<K, _>((start, Bound::Unbounded));
        let mut ahead = keys.clone();
        // A snapshot reads all rows, and each would wait for the memory by itself.
        self.rows_of(keys).enumerate().map(move |(index, row)| {
            if index % ROWS_AHEAD == 0 {
                let places = ahead.by_ref().take(ROWS_AHEAD).map(|it| self.shards.place(it.0));
                for (shard, hash) in places.collect::<SmallVec<_, ROWS_AHEAD>>() {
                    self.shards.all[shard].touch(hash);
                }
            }
            row
        })
    }

    fn set_row(&mut self, key: K, value: V, before: impl FnOnce(&K, Option<&V>)) -> Option<V> {
        match self.shards.entry(&key) {
            Entry::Occupied(row) => {
                let (key, old) = row.into_mut();
                before(key, Some(old));
                Some(std::mem::replace(old, value))
            }
            Entry::Vacant(row) => {
                before(&key, None);
                self.keys.insert(key.clone(), ());
                row.insert((key, value));
                None
            }
        }
    }

    fn row_or_default(&mut self, key: K, before: impl FnOnce(&K, Option<&V>)) -> &mut V
    where
        V: Default,
    {
        match self.shards.entry(&key) {
            Entry::Occupied(row) => {
                let (key, value) = row.into_mut();
                before(key, Some(value));
                value
            }
            Entry::Vacant(row) => {
                before(&key, None);
                let value = V::default();
                self.keys.insert(key.clone(), ());
                &mut row.insert((key, value)).into_mut().1
            }
        }
    }

    fn take_row(&mut self, key: &K) -> Option<V> {
        self.remove(key).map(|(_, value)| value)
    }

    fn take_first(&mut self) -> Option<(K, V)> {
        self.shards.remove(&self.keys.pop_first()?.0)
    }

    fn take_last(&mut self) -> Option<(K, V)> {
        self.shards.remove(&self.keys.pop_last()?.0)
    }

    fn retain_rows(&mut self, mut keeps: impl FnMut(&K, &mut V) -> bool) {
        self.keys.retain(|key, ()| {
            self.shards.find_mut(key).is_some_and(|(key, value)| keeps(key, value))
                || self.shards.remove(key).is_none()
        });
    }

    fn pack_end(&mut self) {
        pack_end(&mut self.keys);
    }

    fn copy_rows(&self) -> Option<Self> {
        let mut copy = Self::default();
        for (key, value) in self.iter() {
            copy.set_row(key.clone(), V::copy_of_value(value)?, |_, _| {});
        }
        Some(copy)
    }
}

impl<K, V> Default for HashRows<K, V> {
    fn default() -> Self {
        let all = Box::new(std::array::from_fn(|_| hashbrown::HashTable::new()));
        Self { keys: BTreeMap::new(), shards: Shards { all, hasher: RandomState::new() } }
    }
}

impl<K: Ord + Hash + fmt::Debug, V: fmt::Debug> fmt::Debug for HashRows<K, V> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_map().entries(self.iter()).finish()
    }
}

impl<K: Ord + Hash, V: PartialEq> PartialEq for HashRows<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl<K: Ord + Hash, V: Eq> Eq for HashRows<K, V> {}

impl<K: Ord + Hash + Borrow<Q>, Q: Hash + Eq + ?Sized, V> std::ops::Index<&Q> for HashRows<K, V> {
    type Output = V;

    fn index(&self, key: &Q) -> &V {
        self.get(key).expect("no row has this key")
    }
}

impl<K: Ord, V> IntoIterator for HashTable<K, V> {
    type Item = (K, V);
    type IntoIter = btree_map::IntoIter<K, V>;

    fn into_iter(self) -> Self::IntoIter {
        let shards: [_; SHARDS] = *self.0.into_rows().shards.all;
        shards.into_iter().flatten().collect::<BTreeMap<_, _>>().into_iter()
    }
}

impl<'a, K: Ord + Hash, V> IntoIterator for &'a HashTable<K, V> {
    type Item = (&'a K, &'a V);
    type IntoIter = Box<dyn DoubleEndedIterator<Item = Self::Item> + 'a>;

    fn into_iter(self) -> Self::IntoIter {
        Box::new(self.0.rows.iter())
    }
}
