//! [`Maps`]: the content of a table on disk without its types, and how it returns to a checkpoint.

use std::sync::{Arc, Mutex, PoisonError, Weak};

use cluster_service::disk::{Bytes, DiskMap};

use super::key::after;
use crate::state::Saved;
use crate::state::table::{ARRAY, PAIR, RECORD_LENGTH};

/// Gets the maps of a table that a handler drops, as in `table/journal.rs`.
type Home = Mutex<Vec<DiskMap>>;

pub(super) struct Maps {
    /// The rows, and then each index.
    pub(super) all: Vec<DiskMap>,
    home: Weak<Home>,
}

impl Maps {
    pub(super) const fn new(all: Vec<DiskMap>) -> Self {
        Self { all, home: Weak::new() }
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
            *self = Self { all, home: Arc::downgrade(home) };
        }
        !self.all.is_empty() && self.all.iter_mut().all(DiskMap::roll_back)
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
    rows: DiskMap,
    mut last: Option<Bytes>,
) -> impl Iterator<Item = Vec<u8>> + Send {
    let mut is_first = last.is_none();
    std::iter::from_fn(move || {
        let all = DiskMap::everything();
        let mut rest = rows.range(last.clone().map_or(all.start, after)..all.end);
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
