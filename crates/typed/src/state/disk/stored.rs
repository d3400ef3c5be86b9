//! A [`DiskTable`] as a field of the state. Its records are those of a `Table`, and serve
//! conversions and tools. A member's snapshot stores its maps instead.

use std::any::Any;

use cluster_service::disk::{Bytes, DiskMap, Visit};
use cluster_service::managed::TableSize;

use super::build::{Row, Shape};
use super::indexes::{Entry, set_entries};
use super::key::encode;
use super::{
    DiskIndexes, DiskKey, DiskTable, Maps, check_entry, encode_row, row_records, try_decode,
};
use crate::data::Data;
use crate::data::loss::Unfit;
use crate::data::record::Cursor;
use crate::state::json_rows::{JsonRows, parse_key};
use crate::state::table::{ARRAY, PAIR, describe_rows, in_row, last_key, read_rows, rows_of};
use crate::state::{Part, Records, Saved, Stored, TABLE_CHECKPOINT_BYTES, swap};

/// A sample has this many rows from each end of a table.
const SAMPLE_ROWS: usize = 32;

/// How many rows are read before a table takes over stored maps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scrutiny {
    /// The same types have written them.
    Sample,
    /// Other rules have written them, or another build.
    AllRows,
}

/// A table on disk without its types.
pub trait AnyDiskTable {
    /// The rows, and then each index.
    fn maps(&self) -> &[DiskMap];
    /// The caller must not change their rows.
    fn for_each_map(&mut self, visit: &mut Visit<'_>);
    /// The first of them, under the same condition.
    fn rows_mut(&mut self) -> &mut DiskMap;
    /// Its types, for a build.
    fn shape(&self) -> Shape;
    /// Takes the result of that build.
    fn set_maps(&mut self, maps: Vec<DiskMap>);
    /// Takes over the maps, unless it would lose values of their rows, or give them other keys.
    fn adopt(&mut self, maps: &[DiskMap], scrutiny: Scrutiny) -> Result<(), String>;
}

impl<K: Data + DiskKey, V: Data, I: DiskIndexes<V>> AnyDiskTable for DiskTable<K, V, I> {
    fn maps(&self) -> &[DiskMap] {
        &self.maps.all
    }

    fn for_each_map(&mut self, visit: &mut Visit<'_>) {
        self.maps.all.iter_mut().for_each(visit);
    }

    fn rows_mut(&mut self) -> &mut DiskMap {
        &mut self.maps.all[0]
    }

    fn shape(&self) -> Shape {
        let uniques = self.maps.all.iter().map(DiskMap::has_filters).collect();
        Shape { uniques, derive: derive::<K, V, I> }
    }

    fn set_maps(&mut self, maps: Vec<DiskMap>) {
        self.maps = Maps::new(maps);
    }

    fn adopt(&mut self, maps: &[DiskMap], scrutiny: Scrutiny) -> Result<(), String> {
        let other_indexes = "the stored table has other indexes";
        if maps.len() != self.maps.all.len() {
            return Err(other_indexes.into());
        }
        let (rows, mut hashes) = (|| maps[0].range(DiskMap::everything()), vec![0; maps.len()]);
        let is_sample = scrutiny == Scrutiny::Sample;
        let [first, last] = if is_sample { [SAMPLE_ROWS; 2] } else { [usize::MAX, 0] };
        for (bytes, row) in rows().take(first).chain(rows().rev().take(last)) {
            let (key, value) = try_decode::<K, V>(&row)?;
            if encode(&key) != bytes {
                return Err(in_row(&key, "it is stored at another place in the order"));
            }
            set_entries(&mut self.entries[0], I::ALL, (&bytes, Some(&value)));
            for (number, key, value) in &self.entries[0] {
                hashes[*number] = DiskMap::hash_of_row(key, value).wrapping_add(hashes[*number]);
                if is_sample && maps[*number].get(key).as_ref() != Some(value) {
                    return Err(other_indexes.into());
                }
            }
        }
        if !is_sample && maps.iter().zip(hashes).skip(1).any(|(map, hash)| map.hash() != hash) {
            return Err(other_indexes.into());
        }
        self.maps = Maps::new(maps.to_vec());
        Ok(())
    }
}

/// See [`Derive`](super::build::Derive).
fn derive<K: Data + DiskKey, V: Data, I: DiskIndexes<V>>(
    (stored_key, row): Row<'_>,
    dropped: &[&str],
    rewrites: bool,
    entries: &mut Vec<Entry>,
) -> Result<bool, Unfit> {
    let mut read = try_decode::<K, V>(row).ok();
    let is_whole = read.is_some();
    if !is_whole {
        read_rows(&[&[ARRAY, 0, 1, PAIR], row].concat(), dropped, &mut |key, value| {
            read = Some((key, value));
            Ok(())
        })?;
    }
    let (key, value) = read.ok_or_else(|| Unfit::new("a stored row is empty"))?;
    let (bytes, unfit) = (encode(&key), |it: super::Rejection<K>| Unfit::new(it.explain(&key)));
    set_entries(entries, I::ALL, (&bytes, Some(&value)));
    for (number, entry, _) in &*entries {
        check_entry(entry, I::ALL[number - 1].is_unique, &bytes).map_err(unfit)?;
    }
    if rewrites {
        let mut row = Vec::new();
        encode_row(&mut row, &bytes, &key, &value).map_err(unfit)?;
        entries.insert(0, (0, bytes.clone(), Bytes::from_vec(row)));
    }
    Ok(is_whole && *bytes == *stored_key)
}

impl<S, K: Data + DiskKey, V: Data, I: DiskIndexes<V>> Part<S> for DiskTable<K, V, I> {}

impl<K: Data + DiskKey, V: Data, I: DiskIndexes<V>> Stored for DiskTable<K, V, I> {
    /// It covers the stored bytes, and so the names of fields too.
    #[inline]
    fn state_hash(&self) -> u64 {
        self.maps.hash
    }

    fn variants_hash(&self) -> u64 {
        0
    }

    fn names_hash(&self) -> u64 {
        0
    }

    fn is_empty_value(&self) -> bool {
        self.is_empty()
    }

    #[inline]
    fn table_size(&self) -> Option<TableSize> {
        let rows = self.maps.all.first().map_or(0, |it| it.size().0);
        Some(TableSize::new(rows as usize, self.maps.bytes as usize))
    }

    fn records_after(&self, last: &[u8]) -> Records<'_> {
        match last_key(last).and_then(|it| Cursor::new(it).read::<K>(&[]).ok()) {
            None if !last.is_empty() => Box::new(std::iter::empty()),
            key => Box::new(row_records(self.rows(), key.as_ref().map(encode))),
        }
    }

    /// Each row was read back when it was stored.
    fn check(&self, _: &[u8]) -> Result<(), String> {
        Ok(())
    }

    fn convert(&mut self, record: &[u8], is_first: bool, dropped: &[&str]) -> Result<(), Unfit> {
        if is_first {
            self.clear();
        }
        read_rows(record, dropped, &mut |key, value| match self.set(&key, &value) {
            Ok(None) => Ok(()),
            Ok(Some(_)) => Err(Unfit::new(in_row(&key, "two rows get this key"))),
            Err(rejection) => Err(Unfit::new(rejection.explain(&key))),
        })
    }

    fn restore_unchecked(&mut self, record: &[u8], is_first: bool) -> Result<(), String> {
        if is_first {
            self.clear();
        }
        let add = |(key, value)| self.set(&key, &value).map(drop).map_err(|it| it.explain(&key));
        rows_of(record)?.into_iter().try_for_each(add)
    }

    fn describe(&self, record: &[u8]) -> Option<Vec<String>> {
        describe_rows::<K, V>(record)
    }

    fn record_as_json(&self, record: &[u8], rows: &mut JsonRows<'_>) -> Result<(), String> {
        rows.add_record::<K, V>(record)
    }

    fn find_json(&self, key: &str, rows: &mut JsonRows<'_>) -> Result<(), String> {
        let key: K = parse_key(key)?;
        self.get(&key).map_or(Ok(()), |value| rows.add(&key, &value))
    }

    fn swap_with(&mut self, other: &mut dyn Any) -> bool {
        swap(self, other)
    }

    #[inline]
    fn checkpoint(&mut self, saved: &mut Saved) -> usize {
        self.maps.checkpoint(saved);
        TABLE_CHECKPOINT_BYTES
    }

    fn release_foreign(&mut self, saved: &Saved) {
        if !self.maps.belongs_to(saved) {
            self.clear();
        }
    }

    fn roll_back(&mut self, saved: &mut Saved) -> bool {
        self.maps.roll_back(saved)
    }

    #[inline]
    fn as_disk_table(&self) -> Option<&dyn AnyDiskTable> {
        Some(self)
    }

    #[inline]
    fn as_disk_table_mut(&mut self) -> Option<&mut dyn AnyDiskTable> {
        Some(self)
    }
}
