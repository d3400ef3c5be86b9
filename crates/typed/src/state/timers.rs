//! [`Timers`]: deadlines by key.

use std::any::Any;
use std::collections::BTreeSet;

use super::table::{read_rows, rows_of};
use super::{Handler, Part, Records, Stored, Unfit, swap};
use crate::{Data, OnTimer, Table};

/// A field of the state whose keys are passed to [`OnTimer::on_timer`] when they are due, in the
/// order of their deadlines. A cancelled timer never fires.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Timers<K> {
    deadlines: Table<K, i64>,
    by_deadline: BTreeSet<(i64, K)>,
}

impl<K> Default for Timers<K> {
    fn default() -> Self {
        Self { deadlines: Table::default(), by_deadline: BTreeSet::new() }
    }
}

impl<K: Data + Ord + Clone> Timers<K> {
    /// Sets or moves a timer. `deadline` is a [time](crate::Context::time) in milliseconds.
    pub fn set(&mut self, key: K, deadline: i64) {
        self.cancel(&key);
        self.deadlines.insert(key.clone(), deadline);
        self.by_deadline.insert((deadline, key));
    }

    /// Returns whether the timer was set.
    pub fn cancel(&mut self, key: &K) -> bool {
        self.deadlines.remove(key).is_some_and(|it| self.by_deadline.remove(&(it, key.clone())))
    }

    /// The deadline of each timer that is set.
    #[must_use]
    pub const fn deadlines(&self) -> &Table<K, i64> {
        &self.deadlines
    }
}

impl<S: OnTimer<K>, K: Data + Ord + Clone> Part<S> for Timers<K> {
    fn next_deadline(&self) -> Option<i64> {
        self.by_deadline.first().map(|(deadline, _)| *deadline)
    }

    fn take_timer(&mut self) -> Option<Handler<S>> {
        let (_, key) = self.by_deadline.pop_first()?;
        self.deadlines.remove(&key);
        Some(Box::new(|service, context| service.on_timer(context, key)))
    }
}

impl<K: Data + Ord + Clone> Stored for Timers<K> {
    fn state_hash(&self) -> u64 {
        self.deadlines.state_hash()
    }

    fn variants_hash(&self) -> u64 {
        self.deadlines.variants_hash()
    }

    fn names_hash(&self) -> u64 {
        self.deadlines.names_hash()
    }

    fn is_empty_value(&self) -> bool {
        self.deadlines.is_empty()
    }

    fn records_after(&self, last: &[u8]) -> Records<'_> {
        self.deadlines.records_after(last)
    }

    fn check(&self, record: &[u8]) -> Result<(), String> {
        self.deadlines.check(record)
    }

    fn convert(&mut self, record: &[u8], is_first: bool, dropped: &[&str]) -> Result<(), Unfit> {
        if is_first {
            *self = Self::default();
        }
        read_rows(record, dropped, |key: K, deadline| {
            self.deadlines.add_stored(key.clone(), deadline)?;
            self.by_deadline.insert((deadline, key));
            Ok(())
        })
    }

    fn restore_unchecked(&mut self, record: &[u8], is_first: bool) -> Result<(), String> {
        if is_first {
            *self = Self::default();
        }
        rows_of(record).map(|rows| rows.into_iter().for_each(|(key, it)| self.set(key, it)))
    }

    fn describe(&self, record: &[u8]) -> Option<Vec<String>> {
        self.deadlines.describe(record)
    }

    fn swap_with(&mut self, other: &mut dyn Any) -> bool {
        swap(self, other)
    }
}
