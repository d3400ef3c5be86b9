//! [`Timers`]: deadlines by key.

use std::any::Any;
use std::collections::BTreeSet;

use cluster_service::managed::TableSize;

use super::json_rows::JsonRows;
use super::table::{KEY_TEXT_LENGTH_MAX, read_rows, rows_of};
use super::{Handler, Part, Records, Saved, Stored, swap};
use crate::codec::text;
use crate::context::OnTimer;
use crate::data::Data;
use crate::data::loss::Unfit;
use crate::state::table::Table;

/// The deadline of a timer that has failed. As a row it is hashed, stored and migrated like the
/// others. Programs use `i64::MAX` itself for "never".
const FAILED: i64 = i64::MAX - 0xFA11;

/// A field of the state whose keys are passed to [`OnTimer::on_timer`] when they are due, in the
/// order of their deadlines. A cancelled timer never fires.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Timers<K> {
    deadlines: Table<K, i64>,
    index: Index<K>,
}

/// Follows from the deadlines.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Index<K> {
    by_deadline: BTreeSet<(i64, K)>,
    failed: BTreeSet<K>,
}

impl<K> Index<K> {
    const EMPTY: Self = Self { by_deadline: BTreeSet::new(), failed: BTreeSet::new() };
}

impl<K: Ord + Clone> Index<K> {
    fn insert(&mut self, key: K, deadline: i64) {
        match deadline {
            FAILED => self.failed.insert(key),
            _ => self.by_deadline.insert((deadline, key)),
        };
    }

    fn remove(&mut self, key: &K, deadline: i64) -> bool {
        match deadline {
            FAILED => self.failed.remove(key),
            _ => self.by_deadline.remove(&(deadline, key.clone())),
        }
    }
}

/// What the runner does with timers of any type.
pub trait AnyTimers {
    /// The key of the next timer, for people.
    fn describe_first(&self) -> String;
    /// Keeps the next timer as failed.
    fn fail_first(&mut self);
    /// Moves the next timer.
    fn postpone_first(&mut self, deadline: i64);
    /// Takes no time.
    fn failed_count(&self) -> usize;
    /// The keys of the failed timers, for people.
    fn describe_failed(&self) -> Box<dyn Iterator<Item = String> + '_>;
    /// Sets up to `count_max` failed timers again, and returns their number.
    fn retry(&mut self, deadline: i64, count_max: usize) -> usize;
}

fn key_text(key: &impl Data) -> String {
    runtime::event_log::printable(&format!("{:.KEY_TEXT_LENGTH_MAX$}", text(key)))
}

impl<K: Data + Ord + Clone> AnyTimers for Timers<K> {
    fn describe_first(&self) -> String {
        self.index.by_deadline.first().map(|(_, key)| key_text(key)).unwrap_or_default()
    }

    fn fail_first(&mut self) {
        self.postpone_first(FAILED);
    }

    fn postpone_first(&mut self, deadline: i64) {
        if let Some((_, key)) = self.index.by_deadline.pop_first() {
            self.set(key, deadline);
        }
    }

    fn describe_failed(&self) -> Box<dyn Iterator<Item = String> + '_> {
        Box::new(self.failed().map(key_text))
    }

    fn failed_count(&self) -> usize {
        self.index.failed.len()
    }

    fn retry(&mut self, deadline: i64, count_max: usize) -> usize {
        let keys: Vec<_> = self.failed().take(count_max).cloned().collect();
        let count = keys.len();
        keys.into_iter().for_each(|key| self.set(key, deadline));
        count
    }
}

impl<K> Default for Timers<K> {
    fn default() -> Self {
        Self { deadlines: Table::default(), index: Index::EMPTY }
    }
}

impl<K: Data + Ord + Clone> Timers<K> {
    /// Sets or moves a timer. `deadline` is a [time](crate::Context::time) in milliseconds.
    pub fn set(&mut self, key: K, deadline: i64) {
        self.cancel(&key);
        self.deadlines.insert(key.clone(), deadline);
        self.index.insert(key, deadline);
    }

    /// Returns whether the timer was set.
    pub fn cancel(&mut self, key: &K) -> bool {
        self.deadlines.remove(key).is_some_and(|it| self.index.remove(key, it))
    }

    /// The timers whose handlers have panicked. Each stays until it is set again or cancelled.
    pub fn failed(&self) -> impl ExactSizeIterator<Item = &K> {
        self.index.failed.iter()
    }

    /// The deadline of each timer that is set. That of a [failed](Self::failed) one is never
    /// reached.
    #[must_use]
    pub const fn deadlines(&self) -> &Table<K, i64> {
        &self.deadlines
    }
}

impl<S: OnTimer<K>, K: Data + Ord + Clone> Part<S> for Timers<K> {
    fn next_deadline(&self) -> Option<i64> {
        self.index.by_deadline.first().map(|(deadline, _)| *deadline)
    }

    fn take_timer(&mut self) -> Option<Handler<S>> {
        let (_, key) = self.index.by_deadline.pop_first()?;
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

    fn table_size(&self) -> Option<TableSize> {
        self.deadlines.table_size()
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
        read_rows(record, dropped, &mut |key: K, deadline| {
            self.deadlines.0.add_stored(key.clone(), deadline)?;
            self.index.insert(key, deadline);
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

    fn record_as_json(&self, record: &[u8], rows: &mut JsonRows<'_>) -> Result<(), String> {
        self.deadlines.record_as_json(record, rows)
    }

    fn find_json(&self, key: &str, rows: &mut JsonRows<'_>) -> Result<(), String> {
        self.deadlines.find_json(key, rows)
    }

    fn swap_with(&mut self, other: &mut dyn Any) -> bool {
        swap(self, other)
    }

    #[inline]
    fn checkpoint(&mut self, saved: &mut Saved) -> usize {
        self.deadlines.checkpoint(saved)
    }

    fn release_foreign(&mut self, saved: &Saved) {
        self.deadlines.release_foreign(saved);
    }

    fn roll_back(&mut self, saved: &mut Saved) -> bool {
        let Self { deadlines, index } = self;
        let is_replaced = !deadlines.0.belongs_to(saved);
        let is_undone = deadlines.0.undo(saved, |key, new, old| {
            new.into_iter().for_each(|it| _ = index.remove(key, *it));
            old.into_iter().for_each(|it| index.insert(key.clone(), *it));
        });
        if is_replaced {
            *index = Index::EMPTY;
            deadlines.iter().for_each(|(key, it)| index.insert(key.clone(), *it));
        }
        is_undone
    }

    fn as_table_mut(&mut self) -> Option<&mut dyn crate::state::table::AnyTable> {
        Some(&mut self.deadlines)
    }

    fn as_timers(&self) -> Option<&dyn AnyTimers> {
        Some(self)
    }

    fn as_timers_mut(&mut self) -> Option<&mut dyn AnyTimers> {
        Some(self)
    }
}
