//! [`Gaps`]: ranges of keys in which a read has found only removed rows.
//!
//! The markers of removals stay until a compaction. Without this, each read from the start of a
//! queue would pass all of them again. No result depends on it.

use std::collections::BTreeMap;
use std::ops::{Bound, Range};

use runtime::tables::Bytes;

/// Then the lighter half is forgotten.
const GAPS_MAX: usize = 1024;

/// By their starts: the end, and how many markers were seen in it. They do not overlap.
#[derive(Default)]
pub(super) struct Gaps(BTreeMap<Bytes, (Bytes, u64)>);

pub(super) fn after(key: &[u8]) -> Bytes {
    let mut next = Bytes::from(key);
    next.push(0);
    next
}

impl Gaps {
    /// Cuts off the gap at one end of a range. Returns whether there was one.
    #[inline]
    pub(super) fn skip(&self, range: &mut Range<Bytes>, is_back: bool) -> bool {
        if is_back {
            let gap = self.last(Bound::Excluded(&range.end)).filter(|it| *it.1 >= range.end);
            gap.map(|(start, _)| range.end.clone_from(start)).is_some()
        } else {
            let gap = self.last(Bound::Included(&range.start)).filter(|it| *it.1 > range.start);
            gap.map(|(_, end)| range.start.clone_from(end)).is_some()
        }
    }

    /// Joins it with those that it touches.
    pub(super) fn add(&mut self, Range { mut start, mut end }: Range<Bytes>, mut markers: u64) {
        while let Some((other, _)) = self.last(Bound::Included(&end)).filter(|it| *it.1 >= start)
            && let Some((other, (other_end, count))) = self.0.remove_entry(&other.clone())
        {
            (start, end, markers) = (start.min(other), end.max(other_end), markers + count);
        }
        self.insert(start, (end, markers));
    }

    /// There may be a row with this key now.
    #[inline]
    pub(super) fn split_at(&mut self, key: &[u8]) {
        if !self.0.is_empty() {
            self.split(key);
        }
    }

    fn split(&mut self, key: &[u8]) {
        let gap = self.last(Bound::Included(key)).filter(|it| **it.1 > *key).map(|it| it.0.clone());
        let Some((start, (end, markers))) = gap.and_then(|it| self.0.remove_entry(&it)) else {
            return;
        };
        for (start, end) in [(start, key.into()), (after(key), end)] {
            if start < end {
                self.insert(start, (end, markers / 2));
            }
        }
    }

    fn insert(&mut self, start: Bytes, gap: (Bytes, u64)) {
        if self.0.len() == GAPS_MAX {
            let mut all = Vec::from_iter(std::mem::take(&mut self.0));
            all.sort_by_key(|(_, (_, markers))| *markers);
            self.0.extend(all.drain(GAPS_MAX / 2..));
        }
        self.0.insert(start, gap);
    }

    /// The start and the end of the last gap that begins within this bound.
    #[inline]
    fn last(&self, bound: Bound<&[u8]>) -> Option<(&Bytes, &Bytes)> {
        let gap = self.0.range::<[u8], _>((Bound::Unbounded, bound)).next_back();
        gap.map(|(start, (end, _))| (start, end))
    }
}
