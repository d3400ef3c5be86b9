//! [`Frozen`]: lets a table write the rows that it had at one moment, while it goes on changing.

use std::any::Any;
use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::ops::Bound;

use super::{ARRAY, PAIR, RECORD_LENGTH, Rows, TableOf, check_key, in_row};
use crate::data::Data;
use crate::data::record::{Cursor, append};
use crate::state::Saved;

/// A table in memory without its types. `saved` is the checkpoint of its field. `reader` tells
/// apart the snapshot and the copies that are written at the same time.
pub trait AnyTable {
    /// From now on it keeps the rows that change before they are written, or stops that.
    fn set_frozen(&mut self, reader: u64, is_frozen: bool);
    /// The next record of the frozen rows, read back, and whether it is the last. `None` if the
    /// table was replaced as a whole meanwhile.
    fn next_frozen(&mut self, reader: u64, saved: &Saved) -> Option<NextRecord>;
}

type NextRecord = Result<(Vec<u8>, bool), String>;

pub(super) struct Frozen<K, V> {
    reader: u64,
    /// The last key that is written.
    written: Option<K>,
    /// The `V` that later keys had before their first change. Without that type, all tables with
    /// the same keys share the code of this map.
    earlier: BTreeMap<K, Option<Box<dyn Any + Send>>>,
    values: PhantomData<V>,
}

impl<K: Data + Ord, V: Data> Frozen<K, V> {
    /// Precedes each change of a row. `None` if it cannot be copied.
    #[cold]
    pub(super) fn note(&mut self, key: &K, value: Option<&V>) -> Option<()> {
        if Some(key) > self.written.as_ref() && !self.earlier.contains_key(key) {
            let value = match value {
                Some(it) => Some(Box::new(V::copy_of_value(it)?) as Box<dyn Any + Send>),
                None => None,
            };
            self.earlier.insert(K::copy_of_value(key)?, value);
        }
        Some(())
    }

    fn next_record(&mut self, rows: &impl Rows<K, V>) -> Result<Vec<u8>, String> {
        let start = self.written.as_ref().map_or(Bound::Unbounded, Bound::Excluded);
        let mut rows = rows.rows_from(start).peekable();
        let (mut record, mut count) = (vec![ARRAY, 0, 0], 0_u16);
        while record.len() < RECORD_LENGTH {
            let first = self.earlier.first_entry();
            let changed = first.filter(|it| rows.peek().is_none_or(|(key, _)| it.key() <= key));
            let changed = changed.map(|it| it.remove_entry());
            let present = rows.next_if(|(key, _)| changed.as_ref().is_none_or(|it| it.0 >= **key));
            let (key, value) = match (&changed, present) {
                (Some((_, None)), _) => continue,
                (Some((key, Some(it))), _) => (key, it.downcast_ref().expect("note has put a V")),
                (None, Some(row)) => row,
                (None, None) => break,
            };
            record.push(PAIR);
            let start = record.len();
            append(&mut record, key);
            append(&mut record, value);
            let mut cursor = Cursor::new(&record[start..]);
            self.written = Some(check_key(&mut cursor, key)?);
            cursor.read_back(value).map_err(|cause| in_row(key, &cause))?;
            count += 1;
        }
        record[1..3].copy_from_slice(&count.to_be_bytes());
        Ok(record)
    }
}

impl<K: Data + Ord, V: Data, R: Rows<K, V>> AnyTable for TableOf<K, V, R> {
    fn set_frozen(&mut self, reader: u64, is_frozen: bool) {
        if let Some(journal) = &mut self.journal {
            journal.frozen.retain(|it| it.reader != reader);
            let new =
                || Frozen { reader, written: None, earlier: BTreeMap::new(), values: PhantomData };
            journal.frozen.extend(is_frozen.then(new));
        }
    }

    fn next_frozen(&mut self, reader: u64, saved: &Saved) -> Option<NextRecord> {
        let is_own = self.belongs_to(saved);
        let journal = self.journal.as_mut().filter(|_| is_own)?;
        let frozen = journal.frozen.iter_mut().find(|it| it.reader == reader)?;
        Some(frozen.next_record(&self.rows).map(|record| {
            let is_last = record.len() < RECORD_LENGTH;
            (record, is_last)
        }))
    }
}
