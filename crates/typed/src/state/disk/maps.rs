//! [`Maps`]: the content of a table on disk without its types, and how it returns to a checkpoint.

use std::borrow::Borrow;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use cluster_service::StateHasher;
use cluster_service::disk::{Bytes, DiskMap};

use super::key::after;
use crate::state::Saved;
use crate::state::table::{ARRAY, PAIR, RECORD_LENGTH};

/// Gets the maps of a table that a handler drops, as in `table/journal.rs`.
type Home = Mutex<Vec<DiskMap>>;

pub(super) struct Maps {
    /// The rows, and then each index.
    pub(super) all: Vec<DiskMap>,
    /// Of all maps. Each command asks each table for these, so they are kept here.
    pub(super) hash: u64,
    pub(super) bytes: u64,
    home: Weak<Home>,
}

impl Maps {
    pub(super) fn new(all: Vec<DiskMap>) -> Self {
        let mut this = Self { all, hash: 0, bytes: 0, home: Weak::new() };
        this.on_change();
        this
    }

    #[inline]
    pub(super) fn on_change(&mut self) {
        (self.hash, self.bytes) = self.all.iter().fold((0, 0), |(hash, bytes), map| {
            (StateHasher::new().hash(hash).hash(map.hash()).finish(), bytes + map.size().1)
        });
    }

    #[inline]
    pub(super) fn belongs_to(&self, saved: &Saved) -> bool {
        home(saved).is_some_and(|it| Arc::as_ptr(it) == self.home.as_ptr())
    }

    #[inline]
    pub(super) fn checkpoint(&mut self, saved: &mut Saved) {
        if !self.belongs_to(saved) {
            let home = Arc::<Home>::default();
            self.home = Arc::downgrade(&home);
            *saved = Some(Box::new(home));
        }
        self.all.iter_mut().for_each(DiskMap::checkpoint);
    }

    pub(super) fn roll_back(&mut self, saved: &Saved) -> bool {
        if let Some(home) = home(saved).filter(|_| !self.belongs_to(saved)) {
            let all = std::mem::take(&mut *home.lock().unwrap_or_else(PoisonError::into_inner));
            *self = Self { all, hash: 0, bytes: 0, home: Arc::downgrade(home) };
        }
        let is_undone = !self.all.is_empty() && self.all.iter_mut().all(DiskMap::roll_back);
        self.on_change();
        is_undone
    }
}

impl Drop for Maps {
    fn drop(&mut self) {
        if let Some(home) = self.home.upgrade() {
            *home.lock().unwrap_or_else(PoisonError::into_inner) = std::mem::take(&mut self.all);
        }
    }
}

#[inline]
fn home(saved: &Saved) -> Option<&Arc<Home>> {
    saved.as_ref()?.downcast_ref()
}

/// The rows after a key, in the records of a `Table`. From the start there is at least one record.
pub(crate) fn row_records(
    rows: impl Borrow<DiskMap> + Send,
    mut last: Option<Bytes>,
) -> impl Iterator<Item = Vec<u8>> + Send {
    let mut is_first = last.is_none();
    std::iter::from_fn(move || {
        let all = DiskMap::everything();
        let mut rest = rows.borrow().range(last.clone().map_or(all.start, after)..all.end);
        let (mut record, mut count) = (vec![ARRAY, 0, 0], 0_u16);
        while record.len() < 4 * RECORD_LENGTH
            && let Some((key, row)) = rest.next()
        {
            record.push(PAIR);
            record.extend_from_slice(&row);
            (count, last) = (count + 1, Some(key));
        }
        record[1..3].copy_from_slice(&count.to_be_bytes());
        (std::mem::take(&mut is_first) || count > 0).then_some(record)
    })
}

/// One such record with the rows of some keys.
pub(crate) fn record_of_rows(rows: &DiskMap, keys: &[Bytes]) -> Vec<u8> {
    let rows: Vec<_> = keys.iter().filter_map(|it| rows.get(it)).collect();
    let pairs = rows.iter().flat_map(|row| [PAIR].into_iter().chain(row.iter().copied()));
    [ARRAY, 0, rows.len() as u8].into_iter().chain(pairs).collect()
}
