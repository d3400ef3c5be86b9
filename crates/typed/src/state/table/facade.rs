//! Gives a public type the methods of the [`TableOf`](super::TableOf) in it.

/// `$rows` is the type of its rows, and `$bound` what these need of a key besides.
macro_rules! table_type {
    ($name:ident, $rows:ident, [$($bound:ident),*]) => {
        const _: () = {
            use std::any::Any;
            use std::fmt;

            use cluster_service::managed::TableSize;

            use crate::state::{Records, Saved, swap, Part, Stored};
            use crate::state::table::AnyTable;
            use crate::state::json_rows::JsonRows;
            use crate::data::loss::Unfit;

            impl<K: Data + Ord $(+ $bound)*, V: Data> $name<K, V> {
                /// Sets a row, and returns its earlier value.
                #[inline]
                pub fn insert(&mut self, key: K, value: V) -> Option<V> {
                    self.0.insert(key, value)
                }

                /// Like [`Self::update`], but first adds a missing row.
                #[inline]
                pub fn update_or_default<R>(
                    &mut self,
                    key: K,
                    change: impl FnOnce(&mut V) -> R,
                ) -> R
                where
                    V: Default,
                {
                    self.0.update_or_default(key, change)
                }

                /// Removes the row with the lowest key.
                pub fn pop_first(&mut self) -> Option<(K, V)> {
                    self.0.pop_first()
                }

                /// Removes the row with the highest key.
                pub fn pop_last(&mut self) -> Option<(K, V)> {
                    self.0.pop_last()
                }

                /// Keeps the rows for which `keeps` returns true. It may change them, so each row
                /// is hashed.
                pub fn retain(&mut self, keeps: impl FnMut(&K, &mut V) -> bool) {
                    self.0.retain(keeps);
                }

                /// Removes all rows.
                pub fn clear(&mut self) {
                    self.0.clear();
                }
            }

            impl<K, V> Default for $name<K, V> {
                fn default() -> Self {
                    Self(TableOf::default())
                }
            }

            impl<K: Clone, V: Clone> Clone for $name<K, V> {
                fn clone(&self) -> Self {
                    Self(TableOf { rows: self.0.rows.clone(), sum: self.0.sum, journal: None })
                }
            }

            impl<K: fmt::Debug $(+ $bound)*, V: fmt::Debug> fmt::Debug for $name<K, V> {
                fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                    let mut fields = formatter.debug_struct(stringify!($name));
                    fields.field("rows", &self.0.rows).field("sum", &self.0.sum).finish()
                }
            }

            impl<K: PartialEq $(+ $bound)*, V: PartialEq> PartialEq for $name<K, V> {
                fn eq(&self, other: &Self) -> bool {
                    self.0.rows == other.0.rows && self.0.sum == other.0.sum
                }
            }

            impl<K: Eq $(+ $bound)*, V: Eq> Eq for $name<K, V> {}

            impl<K, V> std::ops::Deref for $name<K, V> {
                type Target = $rows<K, V>;

                fn deref(&self) -> &Self::Target {
                    &self.0.rows
                }
            }

            impl<K: Data + Ord $(+ $bound)*, V: Data> Extend<(K, V)> for $name<K, V> {
                fn extend<I: IntoIterator<Item = (K, V)>>(&mut self, rows: I) {
                    self.0.extend(rows);
                }
            }

            impl<K: Data + Ord $(+ $bound)*, V: Data> FromIterator<(K, V)> for $name<K, V> {
                fn from_iter<I: IntoIterator<Item = (K, V)>>(rows: I) -> Self {
                    let mut table = Self::default();
                    table.extend(rows);
                    table
                }
            }

            impl<S, K: Data + Ord $(+ $bound)*, V: Data> Part<S> for $name<K, V> {}

            impl<K: Data + Ord $(+ $bound)*, V: Data> Stored for $name<K, V> {
                crate::state::table::facade::forward! {
                    fn state_hash() -> u64;
                    fn variants_hash() -> u64;
                    fn names_hash() -> u64;
                    fn is_empty_value() -> bool;
                    fn table_size() -> Option<TableSize>;
                    fn records_after(last: &[u8]) -> Records<'_>;
                    fn check(record: &[u8]) -> Result<(), String>;
                    fn describe(record: &[u8]) -> Option<Vec<String>>;
                    fn record_as_json(record: &[u8], rows: &mut JsonRows<'_>)
                        -> Result<(), String>;
                    fn find_json(key: &str, rows: &mut JsonRows<'_>) -> Result<(), String>;
                }

                fn convert(
                    &mut self,
                    record: &[u8],
                    is_first: bool,
                    dropped: &[&str],
                ) -> Result<(), Unfit> {
                    self.0.convert(record, is_first, dropped)
                }

                fn restore_unchecked(
                    &mut self,
                    record: &[u8],
                    is_first: bool,
                ) -> Result<(), String> {
                    self.0.restore_unchecked(record, is_first)
                }

                fn swap_with(&mut self, other: &mut dyn Any) -> bool {
                    swap(self, other)
                }

                #[inline]
                fn checkpoint(&mut self, saved: &mut Saved) -> usize {
                    self.0.checkpoint(saved)
                }

                fn as_table_mut(&mut self) -> Option<&mut dyn AnyTable> {
                    Some(self)
                }

                fn release_foreign(&mut self, saved: &Saved) {
                    self.0.release_foreign(saved);
                }

                fn roll_back(&mut self, saved: &mut Saved) -> bool {
                    self.0.roll_back(saved)
                }
            }

            impl<K: Data + Ord $(+ $bound)*, V: Data> AnyTable for $name<K, V> {
                fn set_frozen(&mut self, reader: u64, is_frozen: bool) {
                    self.0.set_frozen(reader, is_frozen);
                }

                fn next_frozen(
                    &mut self,
                    reader: u64,
                    saved: &Saved,
                ) -> Option<Result<(Vec<u8>, bool), String>> {
                    self.0.next_frozen(reader, saved)
                }
            }
        };
    };
}

/// Methods that take `&self`, and call those of the first field.
macro_rules! forward {
    ($(fn $name:ident($($argument:ident: $type:ty),*) -> $result:ty;)*) => {$(
        #[inline]
        fn $name(&self, $($argument: $type),*) -> $result {
            self.0.$name($($argument),*)
        }
    )*};
}

pub(super) use {forward, table_type};
