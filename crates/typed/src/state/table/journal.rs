//! [`Journal`]: the rows that a table had at its checkpoint, as far as they have changed since.
//!
//! A handler can also drop, move or consume a whole table. So each field of the state has a *home*
//! outside the state, to which its table goes in place of being freed.

use std::cmp::Ordering;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use super::frozen::Frozen;
use super::{Hashes, Rows, TableOf};
use crate::data::Data;
use crate::data::hash::heap_length;
use crate::state::Saved;

/// Rows with this many bytes on the heap are worth a search for repeated keys.
const COMPACTION_LENGTH_MIN: usize = 16 << 20;
/// The room that a journal keeps after a large command, in rows.
const KEPT_CAPACITY: usize = 1 << 16;

type Home<K, V, R> = Mutex<Option<TableOf<K, V, R>>>;

pub(super) struct Journal<K, V, R: Default> {
    /// The value of a key before each change.
    rows: Vec<(K, Option<V>)>,
    /// How many more bytes may be noted until the next compaction.
    room: usize,
    sum: Hashes,
    is_complete: bool,
    home: Weak<Home<K, V, R>>,
    /// For code that has no bounds on `K` and `V`.
    copy_rows: fn(&R) -> Option<R>,
    pub(super) frozen: Vec<Frozen<K, V>>,
}

impl<K: Data + Ord, V: Data, R: Default> Journal<K, V, R> {
    /// Precedes each change of a row.
    #[inline]
    pub(super) fn note(this: &mut Option<Box<Self>>, key: &K, value: Option<&V>) {
        let Some(this) = this else { return };
        if !this.frozen.is_empty() {
            this.frozen.retain_mut(|it| it.note(key, value).is_some());
        }
        if this.room == 0 {
            this.compact();
        }
        this.room = this.room.saturating_sub(value.map_or(0, heap_length));
        let copy = value.map_or(Some(None), |it| V::copy_of_value(it).map(Some));
        match K::copy_of_value(key).zip(copy) {
            Some(row) => this.rows.push(row),
            None => this.is_complete = false,
        }
    }

    /// Forgets the last note, if its row still has that value.
    pub(super) fn forget_if_same(&mut self, value: &V) {
        self.rows.pop_if(|(_, old)| old.as_ref().is_some_and(|it| V::is_same_value(it, value)));
    }

    /// Keeps the oldest value of each key, so that many changes of a long row need little memory.
    #[cold]
    fn compact(&mut self) {
        let compare = |one: usize, other: usize| self.rows[one].0.cmp(&self.rows[other].0);
        let mut are_first = find_first(self.rows.len(), &compare).into_iter();
        self.rows.retain(|_| are_first.next() == Some(true));
        let length: usize = self.rows.iter().map(|(_, value)| heap_length(value)).sum();
        self.room = length.max(COMPACTION_LENGTH_MIN);
    }
}

/// For each of `count` items, whether no equal one precedes it. It takes indexes, so that the sort
/// is compiled once and not for each table.
fn find_first(count: usize, compare: &dyn Fn(usize, usize) -> Ordering) -> Vec<bool> {
    let (mut indexes, mut are_first) = (Vec::from_iter(0..count), vec![false; count]);
    indexes.sort_by(|one, other| compare(*one, *other));
    indexes.dedup_by(|later, earlier| compare(*later, *earlier).is_eq());
    indexes.into_iter().for_each(|index| are_first[index] = true);
    are_first
}

impl<K: Data + Ord, V: Data, R: Rows<K, V>> TableOf<K, V, R> {
    #[inline]
    pub(super) fn begin_journal(&mut self, saved: &mut Saved) {
        let is_own = self.belongs_to(saved);
        let Some(journal) = self.journal.as_mut().filter(|_| is_own) else {
            return self.add_journal(saved);
        };
        journal.rows.clear();
        journal.rows.shrink_to(KEPT_CAPACITY);
        (journal.room, journal.sum, journal.is_complete) = (COMPACTION_LENGTH_MIN, self.sum, true);
    }

    #[cold]
    fn add_journal(&mut self, saved: &mut Saved) {
        let home = Arc::<Home<K, V, R>>::default();
        self.journal = Some(Box::new(Journal {
            rows: Vec::new(),
            room: COMPACTION_LENGTH_MIN,
            sum: self.sum,
            is_complete: true,
            home: Arc::downgrade(&home),
            copy_rows: R::copy_rows,
            frozen: Vec::new(),
        }));
        *saved = Some(Box::new(home));
    }

    /// Whether this is the table that the field had at its checkpoint.
    #[inline]
    pub(in crate::state) fn belongs_to(&self, saved: &Saved) -> bool {
        let both = self.journal.as_ref().zip(Self::home(saved));
        both.is_some_and(|(journal, home)| journal.home.as_ptr() == Arc::as_ptr(home))
    }

    #[inline]
    fn home(saved: &Saved) -> Option<&Arc<Home<K, V, R>>> {
        saved.as_ref()?.downcast_ref()
    }

    /// Returns to the checkpoint. `on_row` gets each changed key, with its new and its old value.
    pub(in crate::state) fn undo(
        &mut self,
        saved: &Saved,
        mut on_row: impl FnMut(&K, Option<&V>, Option<&V>),
    ) -> bool {
        let take =
            |it: &Arc<Home<K, V, R>>| it.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(table) = Self::home(saved).and_then(take) {
            *self = table;
        }
        let Some(journal) = &mut self.journal else { return false };
        for (key, old) in journal.rows.drain(..).rev() {
            on_row(&key, self.rows.row(&key).map(|(_, value)| value), old.as_ref());
            match old {
                Some(value) => self.rows.set_row(key, value, |_, _| {}),
                None => self.rows.take_row(&key),
            };
        }
        self.sum = journal.sum;
        journal.is_complete
    }
}

impl<K, V, R: Default> TableOf<K, V, R> {
    /// A table of the state keeps its rows for its home, and returns copies.
    pub(super) fn into_rows(mut self) -> R {
        let journal = self.journal.as_ref().filter(|it| it.home.strong_count() > 0);
        journal.and_then(|it| (it.copy_rows)(&self.rows)).unwrap_or_else(|| {
            self.journal = None;
            std::mem::take(&mut self.rows)
        })
    }
}

impl<K, V, R: Default> Drop for TableOf<K, V, R> {
    fn drop(&mut self) {
        if let Some(home) = self.journal.as_ref().and_then(|it| it.home.upgrade()) {
            *home.lock().unwrap_or_else(PoisonError::into_inner) = Some(std::mem::take(self));
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_oldest_note_of_each_key_is_kept() {
        let keys = [3, 1, 3, 2, 1];
        let are_first = super::find_first(5, &|one, other| keys[one].cmp(&keys[other]));
        assert_eq!(are_first, [true, true, false, true, false]);
    }
}
