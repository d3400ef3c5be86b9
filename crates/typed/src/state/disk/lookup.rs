//! [`DiskLookup`]: reads a table on disk through an index.

use std::marker::PhantomData;
use std::ops::{Range, RangeBounds};

use cluster_service::disk::{Bytes, DiskMap};

use super::decode;
use super::indexes::split_entry;
use super::key::{DiskKey, after, encode, encode_range};
use crate::data::Data;
use crate::state::indexed::{Index, Page};

/// Like [`Lookup`](crate::Lookup), for a [`DiskTable`](super::DiskTable). It returns copies.
pub struct DiskLookup<'a, K, X> {
    pub(super) rows: &'a DiskMap,
    pub(super) entries: &'a DiskMap,
    pub(super) types: PhantomData<fn() -> (K, X)>,
}

/// A cursor is the key in the index and the key in the table of the last row of a page.
type PageOf<K, X> = Page<(K, <X as Index>::Row), (<X as Index>::Key, K)>;

impl<'a, K: Data + DiskKey + Clone, X: Index<Row: Data, Key: DiskKey>> DiskLookup<'a, K, X> {
    /// The first row with this key, which in a unique index is the only one.
    pub fn get(&self, key: &X::Key) -> Option<(K, X::Row)> {
        match X::IS_UNIQUE {
            true => Some(row(self.rows, &self.entries.get(&encode(key))?)),
            false => self.range(key..=key).next(),
        }
    }

    /// The rows with keys in a range. There are none if it ends before it begins.
    pub fn range<R: RangeBounds<X::Key>>(
        &self,
        range: R,
    ) -> impl DoubleEndedIterator<Item = (K, X::Row)> + use<'a, K, X, R> {
        let rows = self.rows;
        self.places(encode_range(&range)).map(|(_, key)| row(rows, &key))
    }

    /// Like [`Lookup::page`](crate::Lookup::page).
    pub fn page(
        &self,
        range: impl RangeBounds<X::Key>,
        after: Option<&(X::Key, K)>,
        limit: usize,
    ) -> PageOf<K, X> {
        let (Range { start, end }, cursor) = (encode_range(&range), after.map(place_of));
        let start = cursor.iter().map(Self::entry_key).fold(start, Ord::max);
        self.collect(self.places(start..end).filter(|it| Some(it) > cursor.as_ref()), limit)
    }

    /// Like [`Self::page`], from the end of the range to its start.
    pub fn page_back(
        &self,
        range: impl RangeBounds<X::Key>,
        before: Option<&(X::Key, K)>,
        limit: usize,
    ) -> PageOf<K, X> {
        let (Range { start, end }, cursor) = (encode_range(&range), before.map(place_of));
        let end = cursor.iter().map(Self::entry_key).map(after).fold(end, Ord::min);
        let places = self.places(start..end).rev();
        self.collect(places.filter(|it| cursor.as_ref().is_none_or(|cursor| it < cursor)), limit)
    }

    fn entry_key((key, row_key): &(Bytes, Bytes)) -> Bytes {
        key.iter().chain(row_key.iter().filter(|_| !X::IS_UNIQUE)).copied().collect()
    }

    fn places(
        &self,
        range: Range<Bytes>,
    ) -> impl DoubleEndedIterator<Item = (Bytes, Bytes)> + use<'a, K, X> {
        self.entries.range(range).map(|entry| split_entry(entry, X::IS_UNIQUE))
    }

    fn collect(
        &self,
        mut places: impl Iterator<Item = (Bytes, Bytes)>,
        limit: usize,
    ) -> PageOf<K, X> {
        let (mut rows, mut last) = (Vec::<(K, _)>::new(), Bytes::new());
        for (key, row_key) in places.by_ref().take(limit.max(1)) {
            rows.push(row(self.rows, &row_key));
            last = key;
        }
        let next = places.next().and_then(|_| rows.last()).and_then(|(row_key, value)| {
            Some((X::keys(value).into_iter().find(|it| encode(it) == last)?, row_key.clone()))
        });
        Page { rows, next }
    }
}

fn place_of((key, row_key): &(impl DiskKey, impl DiskKey)) -> (Bytes, Bytes) {
    (encode(key), encode(row_key))
}

fn row<K: Data, V: Data>(rows: &DiskMap, key: &[u8]) -> (K, V) {
    decode(&rows.get(key).expect("the keys of an index depend only on the row"))
}
