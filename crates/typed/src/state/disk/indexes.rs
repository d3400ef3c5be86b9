//! [`DiskIndexes`]: the entries that a row has in the indexes of a table on disk.
//!
//! ```text
//! unique:  key in the index                    -->  key in the table
//! other:   key in the index | key in the table -->  length of the first, u16
//! ```

use cluster_service::disk::Bytes;

use super::key::{DiskKey, encode};
use crate::state::indexed::Index;

/// `()`, an [`Index`] of rows `V` whose key is a [`DiskKey`], or a tuple of up to eight.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is no index of `{V}` on disk",
    note = "expected a type with `impl Index`, `type Row = {V}` and a `Key` that is a `DiskKey`"
)]
pub trait DiskIndexes<V: 'static>: 'static {
    #[doc(hidden)]
    const ALL: &'static [DiskIndex<V>];
}

/// An index without its type.
pub struct DiskIndex<V> {
    pub(super) name: fn() -> &'static str,
    pub(super) is_unique: bool,
    keys: fn(&V, &mut dyn FnMut(Bytes)),
}

/// The number of an index's map, a key in it, and its value.
pub(super) type Entry = (usize, Bytes, Bytes);

impl<V> DiskIndex<V> {
    const fn of<X: Index<Row = V, Key: DiskKey>>() -> Self {
        let keys = |row: &V, add: &mut dyn FnMut(Bytes)| {
            X::keys(row).into_iter().for_each(|key| add(encode(&key)));
        };
        Self { name: std::any::type_name::<X>, is_unique: X::IS_UNIQUE, keys }
    }
}

/// Replaces `entries` by those of a row, in order.
pub(super) fn set_entries<V>(
    entries: &mut Vec<Entry>,
    indexes: &[DiskIndex<V>],
    (row_key, value): (&Bytes, Option<&V>),
) {
    entries.clear();
    let Some(value) = value else { return };
    for (number, index) in (1..).zip(indexes) {
        (index.keys)(value, &mut |mut key| {
            if index.is_unique {
                return entries.push((number, key, row_key.clone()));
            }
            let length = Bytes::from(&(key.len() as u16).to_le_bytes());
            key.extend_from_slice_copy(row_key);
            entries.push((number, key, length));
        });
    }
    entries.sort_unstable();
    entries.dedup();
}

/// The key in the index and the key in the table.
pub(super) fn split_entry((mut key, value): (Bytes, Bytes), is_unique: bool) -> (Bytes, Bytes) {
    if is_unique {
        return (key, value);
    }
    let row_key = key.drain(usize::from(u16::from_le_bytes([value[0], value[1]]))..).collect();
    (key, row_key)
}

impl<V: 'static> DiskIndexes<V> for () {
    const ALL: &'static [DiskIndex<V>] = &[];
}

impl<X: Index<Key: DiskKey>> DiskIndexes<X::Row> for X {
    const ALL: &'static [DiskIndex<X::Row>] = &[DiskIndex::of::<X>()];
}

macro_rules! tuples {
    () => {};
    ($first:ident $($name:ident)*) => {
        impl<V: 'static, $first, $($name),*> DiskIndexes<V> for ($first, $($name,)*)
        where
            $first: Index<Row = V, Key: DiskKey>,
            $($name: Index<Row = V, Key: DiskKey>,)*
        {
            const ALL: &'static [DiskIndex<V>] =
                &[DiskIndex::of::<$first>(), $(DiskIndex::of::<$name>()),*];
        }

        tuples!($($name)*);
    };
}

tuples!(A B C D E F G H);
