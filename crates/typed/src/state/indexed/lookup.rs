//! [`Lookup`]: reads a table through an index.

use std::collections::BTreeMap;
use std::ops::{Bound, RangeBounds};

use super::entries::{Entry, Place, Rank};
use super::{Entries, Index};

/// The rows of a table in the order of the index `X`. A row appears once for each of its keys.
pub struct Lookup<'a, K, V, X: Index> {
    rows: &'a BTreeMap<K, V>,
    entries: &'a Entries<K, X>,
}

/// A part of a range: see [`Lookup::page`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Page<Row, Cursor> {
    /// Keys and values.
    pub rows: Vec<Row>,
    /// The cursor for the next page; `None` if no row follows.
    pub next: Option<Cursor>,
}

/// A cursor is the key in the index and the key in the table of the last row of a page.
type PageOf<'a, K, V, X> = Page<(&'a K, &'a V), (<X as Index>::Key, K)>;

impl<'a, K: Ord + Clone, V, X: Index> Lookup<'a, K, V, X> {
    pub(super) const fn new(rows: &'a BTreeMap<K, V>, entries: &'a Entries<K, X>) -> Self {
        Self { rows, entries }
    }

    /// The first row with this key, which in a unique index is the only one.
    pub fn get(&self, key: &X::Key) -> Option<(&'a K, &'a V)> {
        self.rows.get_key_value(self.entries.first(key)?)
    }

    /// The rows with keys in a range. There are none if it ends before it begins.
    pub fn range<R: RangeBounds<X::Key>>(
        &self,
        range: R,
    ) -> impl DoubleEndedIterator<Item = (&'a K, &'a V)> + use<'a, K, V, X, R> {
        let rows = self.rows;
        self.entries.between(ends(&range)).filter_map(|(entry, ())| rows.get_key_value(&entry.1))
    }

    /// Up to `limit` rows of a range, after the cursor of the previous page. A limit of 0 counts as
    /// 1. The cursor stays valid whatever changes meanwhile, and none leads out of the range.
    pub fn page(
        &self,
        range: impl RangeBounds<X::Key>,
        after: Option<&(X::Key, K)>,
        limit: usize,
    ) -> PageOf<'a, K, V, X> {
        let [start, end] = ends(&range);
        let start = start.into_iter().chain(after.map(place_of)).max();
        self.collect(self.entries.between([start, end]), limit)
    }

    /// Like [`Self::page`], from the end of the range to its start.
    pub fn page_back(
        &self,
        range: impl RangeBounds<X::Key>,
        before: Option<&(X::Key, K)>,
        limit: usize,
    ) -> PageOf<'a, K, V, X> {
        let [start, end] = ends(&range);
        let end = end.into_iter().chain(before.map(place_of)).min();
        self.collect(self.entries.between([start, end]).rev(), limit)
    }

    fn collect(
        &self,
        mut entries: impl Iterator<Item = (&'a Entry<X::Key, K>, &'a ())>,
        limit: usize,
    ) -> PageOf<'a, K, V, X> {
        let (mut rows, mut last) = (Vec::new(), None);
        for (Entry(key, row), ()) in entries.by_ref().take(limit.max(1)) {
            rows.extend(self.rows.get_key_value(row));
            last = Some(key);
        }
        let last = entries.next().and(last).zip(rows.last());
        Page { next: last.map(|(key, row)| (key.clone(), row.0.clone())), rows }
    }
}

const fn place_of<A, K>((key, row): &(A, K)) -> Place<'_, A, K> {
    Place(key, Rank::Row(row))
}

fn ends<A, K>(range: &impl RangeBounds<A>) -> [Option<Place<'_, A, K>>; 2] {
    let place = |bound, included, excluded| match bound {
        Bound::Included(key) => Some(Place(key, included)),
        Bound::Excluded(key) => Some(Place(key, excluded)),
        Bound::Unbounded => None,
    };
    [
        place(range.start_bound(), Rank::BeforeAll, Rank::AfterAll),
        place(range.end_bound(), Rank::AfterAll, Rank::BeforeAll),
    ]
}
