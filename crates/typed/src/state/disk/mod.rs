//! [`DiskTable`]: a table that may be larger than memory.
//!
//! The value in its map is the key and the value in MessagePack, as in a record of a `Table`. So no
//! key is decoded from its sorted form, and rows can be converted without their old types.

pub(crate) mod build;
mod indexes;
mod key;
mod lookup;
mod maps;
mod stored;

use std::borrow::Borrow;
use std::fmt;
use std::marker::PhantomData;
use std::ops::{Range, RangeBounds};

use cluster_service::disk::{Bytes, DiskMap};

use super::table::in_row;
use crate::codec::Codec;
use crate::data::Data;
use crate::data::record::{Cursor, append};
use crate::state::indexed::{Conflict, Has, Index, Page};
use crate::state::lookahead::Lookahead;
pub use indexes::{DiskIndex, DiskIndexes};
use indexes::{Entry, set_entries};
pub use key::{DiskKey, KeyWriter};
use key::{KEY_LENGTH_MAX, encode, encode_range};
pub use lookup::DiskLookup;
use maps::Maps;
pub(crate) use maps::{record_of_rows, row_records};
pub use stored::{AnyDiskTable, Scrutiny};

/// The encoding of a row is at most this long.
const ROW_LENGTH_MAX: usize = 16 << 20;

/// A sorted map for state that keeps growing, such as a history (docs/services/disk-tables.md).
/// Only recent changes and a cache are in memory. `I` is one [`Index`], or a tuple of up to eight.
///
/// Reads return copies of the rows, and may wait for the disk.
pub struct DiskTable<K, V, I = ()> {
    maps: Maps,
    /// Kept for their memory: the new row, and the entries before and after a change.
    row: Vec<u8>,
    entries: [Vec<Entry>; 2],
    types: PhantomData<fn(K, I) -> V>,
}

/// Why a row was not stored.
enum Rejection<K> {
    Conflict(Conflict<K>),
    Unfit(String),
}

impl<K: Data> Rejection<K> {
    fn explain(&self, key: &K) -> String {
        match self {
            Self::Conflict(conflict) => in_row(key, &conflict.explain()),
            Self::Unfit(cause) => in_row(key, cause),
        }
    }
}

impl<K: Data + DiskKey, V: Data, I: DiskIndexes<V>> DiskTable<K, V, I> {
    /// How many rows it has.
    #[must_use]
    pub fn len(&self) -> usize {
        self.rows().size().0 as usize
    }

    /// Whether it has no rows.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The value of a row.
    pub fn get<Q: DiskKey + ?Sized>(&self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        self.rows().get(&encode(key)).map(|row| decode::<K, V>(&row).1)
    }

    /// Whether there is such a row.
    pub fn contains_key<Q: DiskKey + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.rows().get(&encode(key)).is_some()
    }

    /// Names a row that a command will read or set: see
    /// [`Service::look_ahead`](crate::Service::look_ahead).
    pub fn prefetch<'a, Q: DiskKey + ?Sized>(&'a self, ahead: &mut Lookahead<'a>, key: &Q)
    where
        K: Borrow<Q>,
    {
        ahead.disk.add(self.rows(), encode(key));
    }

    /// All rows, in the order of their keys.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (K, V)> {
        self.between(DiskMap::everything())
    }

    /// The rows with keys in a range. There are none if it ends before it begins.
    pub fn range(&self, range: impl RangeBounds<K>) -> impl DoubleEndedIterator<Item = (K, V)> {
        self.between(encode_range(&range))
    }

    /// Up to `limit` rows of a range, after the cursor of the previous page. A limit of 0 counts as
    /// 1. The cursor stays valid whatever changes meanwhile, and none leads out of the range.
    pub fn page(
        &self,
        range: impl RangeBounds<K>,
        after: Option<&K>,
        limit: usize,
    ) -> Page<(K, V), K>
    where
        K: Clone,
    {
        let Range { start, end } = encode_range(&range);
        let start = after.map(encode).map(key::after).into_iter().fold(start, Ord::max);
        let mut rest = self.between(start..end);
        let rows: Vec<_> = rest.by_ref().take(limit.max(1)).collect();
        Page { next: rest.next().and_then(|_| rows.last()).map(|(key, _)| key.clone()), rows }
    }

    /// The rows in the order of one of the table's indexes.
    pub fn by<X: Index<Row = V>, const PLACE: usize>(&self, _index: X) -> DiskLookup<'_, K, X>
    where
        I: Has<(), V, X, PLACE>,
    {
        DiskLookup { rows: self.rows(), entries: &self.maps.all[1 + PLACE], types: PhantomData }
    }

    /// Sets a row, and returns its earlier value.
    ///
    /// # Errors
    /// Another row has one of its keys in a unique index. Nothing has changed.
    ///
    /// # Panics
    /// A key has more than 4 KiB, the row has more than 16 MiB, or it would be read back as another
    /// value. The command is then undone.
    pub fn try_insert(&mut self, key: K, value: V) -> Result<Option<V>, Conflict<K>> {
        self.set(&key, &value).map_err(|rejection| match rejection {
            Rejection::Conflict(conflict) => conflict,
            Rejection::Unfit(_) => panic!("{}", rejection.explain(&key)),
        })
    }

    /// Sets a row, and returns its earlier value.
    ///
    /// # Panics
    /// [`Self::try_insert`] would fail or panic. The command is then undone.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        self.set(&key, &value).unwrap_or_else(|it| panic!("{}", it.explain(&key)))
    }

    /// Changes a row, and returns the result of `change`; `None` if there is no such row.
    ///
    /// # Panics
    /// Like [`Self::insert`].
    pub fn update<Q, R>(&mut self, key: &Q, change: impl FnOnce(&mut V) -> R) -> Option<R>
    where
        K: Borrow<Q>,
        Q: DiskKey + ?Sized,
    {
        let bytes = encode(key);
        let (old, (key, mut value)) = self.begin(&bytes)?;
        let result = change(&mut value);
        self.prepare(&bytes, &key, &value).unwrap_or_else(|it| panic!("{}", it.explain(&key)));
        self.apply(&bytes, Some(&old));
        Some(result)
    }

    /// Like [`Self::update`], but a missing row begins as the default.
    pub fn update_or_default<R>(&mut self, key: K, change: impl FnOnce(&mut V) -> R) -> R
    where
        V: Default,
    {
        let bytes = encode(&key);
        let (old, row) = self.begin(&bytes).unzip();
        let (key, mut value) = row.unwrap_or_else(|| (key, V::default()));
        let result = change(&mut value);
        self.prepare(&bytes, &key, &value).unwrap_or_else(|it| panic!("{}", it.explain(&key)));
        self.apply(&bytes, old.as_deref());
        result
    }

    /// Removes a row, and returns its value.
    pub fn remove<Q: DiskKey + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        let bytes = encode(key);
        let (old, (_, value)) = self.begin(&bytes)?;
        self.apply(&bytes, Some(&old));
        Some(value)
    }

    /// Removes all rows, without reading them.
    pub fn clear(&mut self) {
        *self = Self::default();
    }

    fn rows(&self) -> &DiskMap {
        &self.maps.all[0]
    }

    fn between(&self, range: Range<Bytes>) -> impl DoubleEndedIterator<Item = (K, V)> {
        self.rows().range(range).map(|(_, row)| decode(&row))
    }

    fn set(&mut self, key: &K, value: &V) -> Result<Option<V>, Rejection<K>> {
        let bytes = encode(key);
        let (old, row) = self.begin(&bytes).unzip();
        self.prepare(&bytes, key, value)?;
        self.apply(&bytes, old.as_deref());
        Ok(row.map(|(_, value)| value))
    }

    /// Reads a row, and notes its entries. Unless `prepare` follows, `apply` removes the row.
    fn begin(&mut self, bytes: &Bytes) -> Option<(Bytes, (K, V))> {
        let old = self.rows().get(bytes);
        let row = old.as_deref().map(decode);
        set_entries(&mut self.entries[0], I::ALL, (bytes, row.as_ref().map(|(_, value)| value)));
        self.entries[1].clear();
        self.row.clear();
        old.zip(row)
    }

    /// Encodes and checks the new row, and notes its entries.
    fn prepare(&mut self, bytes: &Bytes, key: &K, value: &V) -> Result<(), Rejection<K>> {
        encode_row(&mut self.row, bytes, key, value)?;
        let [old, new] = &mut self.entries;
        set_entries(new, I::ALL, (bytes, Some(value)));
        for (number, key, _) in new.iter().filter(|it| old.binary_search(it).is_err()) {
            let DiskIndex { name, is_unique, .. } = I::ALL[number - 1];
            check_entry(key, is_unique, bytes)?;
            let other = is_unique.then(|| self.maps.all[0].get(&self.maps.all[*number].get(key)?));
            if let Some(Some(row)) = other {
                return Err(Rejection::Conflict(Conflict::new(name(), decode::<K, V>(&row).0)));
            }
        }
        Ok(())
    }

    fn apply(&mut self, bytes: &Bytes, old_row: Option<&[u8]>) {
        let ([old, new], maps) = (&self.entries, &mut self.maps.all);
        maps[0].replace(bytes, old_row, Some(&self.row[..]).filter(|it| !it.is_empty()));
        for (number, key, value) in old.iter().filter(|it| new.binary_search(it).is_err()) {
            maps[*number].replace(key, Some(value), None);
        }
        for (number, key, value) in new.iter().filter(|it| old.binary_search(it).is_err()) {
            maps[*number].replace(key, None, Some(value));
        }
        self.maps.on_change();
    }
}

/// No snapshot reads a row back, so that is done here.
#[inline]
fn encode_row<K: Data, V: Data>(
    row: &mut Vec<u8>,
    bytes: &Bytes,
    key: &K,
    value: &V,
) -> Result<(), Rejection<K>> {
    append(row, key);
    append(row, value);
    within("the row", row.len(), ROW_LENGTH_MAX)?;
    within("the key", bytes.len(), KEY_LENGTH_MAX)?;
    let place = Codec::Binary.place();
    if !(K::is_plain_in_event(key, place) && V::is_plain_in_event(value, place)) {
        let mut cursor = Cursor::new(row);
        cursor.read_back(key).and_then(|_| cursor.read_back(value)).map_err(Rejection::Unfit)?;
    }
    Ok(())
}

#[inline]
fn check_entry<K>(key: &Bytes, is_unique: bool, row_key: &Bytes) -> Result<(), Rejection<K>> {
    let length = key.len() - if is_unique { 0 } else { row_key.len() };
    within("a key of an index", length, KEY_LENGTH_MAX)
}

fn within<K>(what: &str, length: usize, max: usize) -> Result<(), Rejection<K>> {
    match length <= max {
        true => Ok(()),
        false => Err(Rejection::Unfit(format!("{what} has {length} bytes, and may have {max}"))),
    }
}

fn try_decode<K: Data, V: Data>(row: &[u8]) -> Result<(K, V), String> {
    let mut cursor = Cursor::new(row);
    let key = cursor.read(&[]).map_err(|it| format!("a key does not fit: {}", it.text))?;
    let value = cursor.read(&[]).map_err(|it| in_row(&key, &it.text))?;
    Ok((key, value))
}

/// Each row was read back when it was stored. So this fails only in a program whose types have
/// changed without its rules.
fn decode<K: Data, V: Data>(row: &[u8]) -> (K, V) {
    try_decode(row).unwrap_or_else(|cause| panic!("a stored row has another type: {cause}"))
}

impl<K, V: 'static, I: DiskIndexes<V>> Default for DiskTable<K, V, I> {
    fn default() -> Self {
        let filters = [true].into_iter().chain(I::ALL.iter().map(|it| it.is_unique));
        let (row, entries, types) = Default::default();
        Self { maps: Maps::new(filters.map(DiskMap::new).collect()), row, entries, types }
    }
}

/// A clone shares the files, so it takes no time for the rows in them.
impl<K, V: 'static, I: DiskIndexes<V>> Clone for DiskTable<K, V, I> {
    fn clone(&self) -> Self {
        Self { maps: Maps::new(self.maps.all.clone()), ..Self::default() }
    }
}

impl<K, V, I> fmt::Debug for DiskTable<K, V, I> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (len, _) = self.maps.all[0].size();
        formatter.debug_struct("DiskTable").field("len", &len).finish_non_exhaustive()
    }
}

impl<K: Data + DiskKey, V: Data, I: DiskIndexes<V>> Extend<(K, V)> for DiskTable<K, V, I> {
    fn extend<R: IntoIterator<Item = (K, V)>>(&mut self, rows: R) {
        rows.into_iter().for_each(|(key, value)| drop(self.insert(key, value)));
    }
}

impl<K: Data + DiskKey, V: Data, I: DiskIndexes<V>> FromIterator<(K, V)> for DiskTable<K, V, I> {
    fn from_iter<R: IntoIterator<Item = (K, V)>>(rows: R) -> Self {
        let mut table = Self::default();
        table.extend(rows);
        table
    }
}
