//! A [`DiskTable`] as a field of the state. Its records are those of a `Table`, and serve
//! conversions and tools. A member's snapshot stores its maps instead.

use std::any::Any;

use cluster_service::StateHasher;
use cluster_service::disk::DiskMap;
use cluster_service::managed::TableSize;

use super::indexes::set_entries;
use super::key::encode;
use super::{DiskIndexes, DiskKey, DiskTable, Maps, row_records, try_decode};
use crate::data::Data;
use crate::data::loss::Unfit;
use crate::data::record::Cursor;
use crate::state::json_rows::{JsonRows, parse_key};
use crate::state::table::{describe_rows, in_row, last_key, read_rows, rows_of};
use crate::state::{Part, Records, Saved, Stored, swap};

/// A sample has this many rows from each end of a table.
const SAMPLE_ROWS: usize = 32;

/// How many rows are read before a table takes over stored maps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scrutiny {
    /// The same rules have written them, unless a release was careless.
    Sample,
    /// Other rules have written them.
    AllRows,
}

/// A table on disk without its types.
pub trait AnyDiskTable {
    /// The rows, and then each index.
    fn maps(&self) -> &[DiskMap];
    /// See `maps`.
    fn maps_mut(&mut self) -> &mut [DiskMap];
    /// Takes over the maps, unless it would lose values of their rows, or give them other keys.
    fn adopt(&mut self, maps: &[DiskMap], scrutiny: Scrutiny) -> Result<(), String>;
}

impl<K: Data + DiskKey, V: Data, I: DiskIndexes<V>> AnyDiskTable for DiskTable<K, V, I> {
    fn maps(&self) -> &[DiskMap] {
        &self.maps.all
    }

    #[inline]
    fn maps_mut(&mut self) -> &mut [DiskMap] {
        &mut self.maps.all
    }

    fn adopt(&mut self, maps: &[DiskMap], scrutiny: Scrutiny) -> Result<(), String> {
        let other_indexes = "the stored table has other indexes";
        if maps.len() != self.maps.all.len() {
            return Err(other_indexes.into());
        }
        let (mut rows, mut hashes) = (maps[0].range(DiskMap::everything()), vec![0; maps.len()]);
        let is_sample = scrutiny == Scrutiny::Sample;
        let last: Vec<_> = rows.by_ref().rev().take(SAMPLE_ROWS).collect();
        for (bytes, row) in rows.take(if is_sample { SAMPLE_ROWS } else { usize::MAX }).chain(last)
        {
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

impl<S, K: Data + DiskKey, V: Data, I: DiskIndexes<V>> Part<S> for DiskTable<K, V, I> {}

impl<K: Data + DiskKey, V: Data, I: DiskIndexes<V>> Stored for DiskTable<K, V, I> {
    /// It covers the stored bytes, and so the names of fields too.
    fn state_hash(&self) -> u64 {
        self.maps
            .all
            .iter()
            .fold(0, |sum, map| StateHasher::new().hash(sum).hash(map.hash()).finish())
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

    fn table_size(&self) -> Option<TableSize> {
        Some(TableSize::new(self.len(), self.maps.all.iter().map(|it| it.size().1 as usize).sum()))
    }

    fn records_after(&self, last: &[u8]) -> Records<'_> {
        match last_key(last).and_then(|it| Cursor::new(it).read::<K>(&[]).ok()) {
            None if !last.is_empty() => Box::new(std::iter::empty()),
            key => Box::new(row_records(self.rows().clone(), key.as_ref().map(encode))),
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
        0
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
