//! [`Entries`]: the content of one index, and how it follows the rows.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::collections::btree_map::{self, BTreeMap};
use std::ops::Bound;

use super::{Conflict, Index};
use crate::data::Data;
use crate::data::record::is_same;
use crate::state::packing::pack_end;

/// The room that a journal keeps after a large command, in entries.
const KEPT_CAPACITY: usize = 1 << 16;

/// The steps of a change, for one index or for several. The user's function runs, and may panic,
/// only before `apply`.
pub trait Upkeep<K, V>: Default + Send + 'static {
    /// Notes the keys that a row has before the change.
    fn begin(&mut self, old: Option<&V>);
    /// Notes and checks the keys after the change. It is left out if the row is removed.
    fn prepare(&mut self, row: &K, new: &V) -> Result<(), Conflict<K>>;
    /// Replaces the first keys by the second.
    fn apply(&mut self, row: &K);
    /// Adds a row of a snapshot.
    fn load(&mut self, row: &K, value: &V) -> Result<(), Conflict<K>>;
    /// Makes the present content the checkpoint.
    fn begin_journal(&mut self);
    /// Returns to the checkpoint.
    fn undo(&mut self);
}

/// The keys of the index `X`, each with the key of its row.
pub struct Entries<K, X: Index> {
    sorted: BTreeMap<Entry<X::Key, K>, ()>,
    /// Of the row that is being changed, both sorted.
    old: Vec<X::Key>,
    new: Vec<X::Key>,
    /// Only the state of a running service has one.
    journal: Option<Vec<Change<X::Key, K>>>,
}

/// A key of the index, and the key of a row that has it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Entry<A, K>(pub(super) A, pub(super) K);

enum Change<A, K> {
    Added(Entry<A, K>),
    Removed(Entry<A, K>),
}

/// A place among the rows that have the same key in an index.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rank<'a, K> {
    BeforeAll,
    Row(&'a K),
    AfterAll,
}

impl<K> Copy for Rank<'_, K> {}

impl<K> Clone for Rank<'_, K> {
    fn clone(&self) -> Self {
        *self
    }
}

/// A place in an index. `K` has no lowest and no highest value, so an entry cannot be a bound.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Place<'a, A, K>(pub(super) &'a A, pub(super) Rank<'a, K>);

/// Lets the tree compare entries with places.
trait Placed<A, K> {
    fn place(&self) -> Place<'_, A, K>;
}

impl<A, K> Placed<A, K> for Entry<A, K> {
    fn place(&self) -> Place<'_, A, K> {
        Place(&self.0, Rank::Row(&self.1))
    }
}

impl<A, K> Placed<A, K> for Place<'_, A, K> {
    fn place(&self) -> Place<'_, A, K> {
        Place(self.0, self.1)
    }
}

impl<'a, A: 'a, K: 'a> Borrow<dyn Placed<A, K> + 'a> for Entry<A, K> {
    fn borrow(&self) -> &(dyn Placed<A, K> + 'a) {
        self
    }
}

impl<A: Ord, K: Ord> Ord for dyn Placed<A, K> + '_ {
    fn cmp(&self, other: &Self) -> Ordering {
        self.place().cmp(&other.place())
    }
}

impl<A: Ord, K: Ord> PartialOrd for dyn Placed<A, K> + '_ {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<A: Ord, K: Ord> PartialEq for dyn Placed<A, K> + '_ {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl<A: Ord, K: Ord> Eq for dyn Placed<A, K> + '_ {}

impl<K, X: Index> Default for Entries<K, X> {
    fn default() -> Self {
        Self { sorted: BTreeMap::new(), old: Vec::new(), new: Vec::new(), journal: None }
    }
}

impl<K: Ord, X: Index> Entries<K, X> {
    /// The entries between two places, without those. Callers choose the places, so they may be in
    /// the wrong order.
    pub(super) fn between(
        &self,
        ends: [Option<Place<'_, X::Key, K>>; 2],
    ) -> btree_map::Range<'_, Entry<X::Key, K>, ()> {
        if matches!(&ends, [Some(start), Some(end)] if start >= end) {
            return btree_map::Range::default();
        }
        let [start, end] = ends.each_ref().map(|end| match end {
            Some(place) => Bound::Excluded(place as &dyn Placed<_, _>),
            None => Bound::Unbounded,
        });
        self.sorted.range::<dyn Placed<_, _>, _>((start, end))
    }

    /// The first row with this key.
    pub(super) fn first(&self, key: &X::Key) -> Option<&K> {
        let (entry, ()) = self.between([Some(Place(key, Rank::BeforeAll)), None]).next()?;
        entry.0.cmp(key).is_eq().then_some(&entry.1)
    }
}

fn set_keys<X: Index>(keys: &mut Vec<X::Key>, row: Option<&X::Row>) {
    keys.clear();
    keys.extend(row.into_iter().flat_map(X::keys));
    keys.sort();
    keys.dedup_by(|one, other| (*one).cmp(other).is_eq());
}

impl<K: Data + Ord + Clone, X: Index> Upkeep<K, X::Row> for Entries<K, X> {
    fn begin(&mut self, old: Option<&X::Row>) {
        self.new.clear();
        set_keys::<X>(&mut self.old, old);
    }

    fn prepare(&mut self, row: &K, new: &X::Row) -> Result<(), Conflict<K>> {
        set_keys::<X>(&mut self.new, Some(new));
        let added =
            self.new.iter().filter(|it| X::IS_UNIQUE && self.old.binary_search(it).is_err());
        match added.filter_map(|key| self.first(key)).find(|other| (*other).cmp(row).is_ne()) {
            Some(other) => Err(Conflict { index: std::any::type_name::<X>(), row: other.clone() }),
            None => Ok(()),
        }
    }

    fn apply(&mut self, row: &K) {
        // Keys may be equal and yet differ, as 1.0 and 1.00 do. A cursor shows the key, so it has
        // to be the one that a restore would compute.
        let mut pairs = self.old.iter().zip(&self.new);
        if self.old.len() == self.new.len() && pairs.all(|it| is_same(it.0, it.1)) {
            return;
        }
        for key in self.old.drain(..) {
            let removed = self.sorted.remove_entry(&Entry(key, row.clone()));
            if let Some((journal, (entry, ()))) = self.journal.as_mut().zip(removed) {
                journal.push(Change::Removed(entry));
            }
        }
        for key in self.new.drain(..) {
            let entry = Entry(key, row.clone());
            self.journal.iter_mut().for_each(|it| it.push(Change::Added(entry.clone())));
            self.sorted.insert(entry, ());
        }
    }

    fn load(&mut self, row: &K, value: &X::Row) -> Result<(), Conflict<K>> {
        self.begin(None);
        self.prepare(row, value)?;
        for key in self.new.drain(..) {
            self.sorted.insert(Entry(key, row.clone()), ());
            pack_end(&mut self.sorted);
        }
        Ok(())
    }

    #[inline]
    fn begin_journal(&mut self) {
        let journal = self.journal.get_or_insert_default();
        journal.clear();
        journal.shrink_to(KEPT_CAPACITY);
    }

    fn undo(&mut self) {
        for change in self.journal.iter_mut().flat_map(|it| it.drain(..).rev()) {
            match change {
                Change::Added(entry) => self.sorted.remove(&entry),
                Change::Removed(entry) => self.sorted.insert(entry, ()),
            };
        }
    }
}
