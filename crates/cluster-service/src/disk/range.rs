//! [`Rows`]: merges the buffer, the batches and the files of a map, from either end of a range.

use std::io;
use std::iter::Peekable;
use std::ops::Range;
use std::sync::{MutexGuard, PoisonError};

use runtime::tables::{Bytes, KEY_LENGTH_MAX};

use super::DiskMap;
use super::gaps::{Gaps, after};

/// So many markers in a row are worth a gap, and worth opening the sources again behind one.
const MARKERS_MIN: u64 = 8;

type Entry = (Bytes, Option<Bytes>);
type Source<'a> = Peekable<Box<dyn Iterator<Item = io::Result<Entry>> + 'a>>;

/// Keys and values, in order.
pub struct Rows<'a> {
    map: &'a DiskMap,
    /// What neither end has passed.
    rest: Range<Bytes>,
    /// For the front and for the back, the newest first. Empty until that end is read.
    sources: [Vec<Source<'a>>; 2],
}

impl DiskMap {
    /// The range of all keys.
    #[must_use]
    pub fn everything() -> Range<Bytes> {
        Bytes::from(&[0])..Bytes::from(&[1])
    }

    /// There are no rows if the range ends before it begins.
    #[must_use]
    pub fn range(&self, mut range: Range<Bytes>) -> Rows<'_> {
        // No key lies between a bound and this much of it.
        [&mut range.start, &mut range.end]
            .into_iter()
            .for_each(|it| it.truncate(KEY_LENGTH_MAX + 1));
        Rows { map: self, rest: range, sources: Default::default() }
    }
}

impl<'a> Rows<'a> {
    fn gaps(&self) -> MutexGuard<'a, Gaps> {
        self.map.gaps.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn open(&self, is_back: bool) -> Vec<Source<'a>> {
        let range = || &self.rest.start[..]..&self.rest.end[..];
        let batches = self.map.batches().filter(|it| !it.is_empty()).map(|batch| {
            let (entries, copy) = (batch.range(range(), is_back), |it: &[u8]| Bytes::from(it));
            Box::new(entries.map(move |(key, value)| Ok((copy(key), value.map(copy))))) as Box<_>
        });
        let files = self.map.base.as_ref().and_then(|it| Some(it.version()?.range(range())));
        let files = files.map(|it| -> Box<dyn Iterator<Item = _>> {
            if is_back { Box::new(it.rev()) } else { Box::new(it) }
        });
        batches.chain(files).map(Iterator::peekable).collect()
    }

    /// Also returns the markers of removals.
    fn next_entry(&mut self, is_back: bool) -> io::Result<Option<Entry>> {
        if self.rest.is_empty() {
            return Ok(None);
        } else if self.sources[usize::from(is_back)].is_empty() {
            self.sources[usize::from(is_back)] = self.open(is_back);
        }
        let sources = &mut self.sources[usize::from(is_back)];
        sources.last_mut().and_then(|it| it.next_if(Result::is_err)).transpose()?;
        let heads = sources.iter_mut().enumerate();
        let keys = heads.filter_map(|(at, it)| Some((at, &it.peek()?.as_ref().ok()?.0)));
        // Of equal keys this takes the first, which is the newest.
        let first = keys.min_by(|a, b| if is_back { b.1.cmp(a.1) } else { a.1.cmp(b.1) });
        let Some(at) = first.map(|it| it.0) else { return Ok(None) };
        let entry = sources[at].next().transpose()?.filter(|(key, _)| self.rest.contains(key));
        let Some((key, _)) = &entry else { return Ok(None) };
        for older in &mut sources[at + 1..] {
            older.next_if(|it| it.as_ref().is_ok_and(|it| it.0 == *key));
        }
        if is_back {
            self.rest.end.clone_from(key);
        } else {
            self.rest.start = after(key);
        }
        Ok(entry)
    }

    fn step(&mut self, is_back: bool) -> Option<(Bytes, Bytes)> {
        let side = usize::from(is_back);
        let edge = |rest: &Range<Bytes>| if is_back { &rest.end } else { &rest.start }.clone();
        // Where this step has begun, and where the last marker ends.
        let (from, mut to) = (edge(&self.rest), None);
        let mut has_gap =
            self.sources[side].is_empty() && self.gaps().skip(&mut self.rest, is_back);
        let (mut markers, mut attempts) = (0, 0);
        let row = loop {
            match self.next_entry(is_back) {
                Ok(None) => break None,
                Ok(Some((key, Some(value)))) => break Some((key, value)),
                Ok(Some((_, None))) => {
                    markers += 1;
                    if markers % MARKERS_MIN == 0 && self.gaps().skip(&mut self.rest, is_back) {
                        self.sources[side].clear();
                        has_gap = true;
                    }
                    to = Some(edge(&self.rest));
                }
                Err(error) => {
                    self.sources[side].clear();
                    self.map.base.as_ref()?.prepare_retry(&error, &mut attempts);
                }
            }
        };
        if let Some(to) = to.filter(|_| has_gap || markers >= MARKERS_MIN) {
            self.gaps().add(if is_back { to..from } else { from..to }, markers);
        }
        row
    }
}

impl Iterator for Rows<'_> {
    type Item = (Bytes, Bytes);

    fn next(&mut self) -> Option<Self::Item> {
        self.step(false)
    }
}

impl DoubleEndedIterator for Rows<'_> {
    fn next_back(&mut self) -> Option<Self::Item> {
        self.step(true)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use runtime::random::Rng;

    use super::*;

    fn key(number: u16) -> Bytes {
        [0].into_iter().chain(number.to_be_bytes()).collect()
    }

    fn set(map: &mut DiskMap, number: u16, is_there: bool) {
        map.replace(&key(number), map.get(&key(number)).as_deref(), is_there.then_some(&[]));
    }

    #[test]
    fn a_gap_hides_no_row_that_is_added_or_comes_back() {
        let (mut rng, mut map, mut model) =
            (Rng::new(1, "gaps"), DiskMap::new(true), BTreeSet::new());
        for _ in 0..1_500 {
            let (mut next, is_undone) = (model.clone(), rng.chance(0.3));
            map.checkpoint();
            let (first, is_there) = (rng.below(400) as u16, rng.chance(0.5));
            for number in first..first + 1 + rng.below(if is_there { 4 } else { 80 }) as u16 {
                set(&mut map, number, true);
                set(&mut map, number, is_there);
                _ = if is_there { next.insert(key(number)) } else { next.remove(&key(number)) };
            }
            let start = rng.below(400) as u16;
            let range = key(start)..key(start + rng.below(200) as u16);
            let (mut found, mut expected) = (map.range(range.clone()), next.range(range));
            for is_back in (0..6).map(|_| rng.chance(0.5)) {
                let expected = if is_back { expected.next_back() } else { expected.next() };
                assert_eq!(found.step(is_back).map(|it| it.0).as_ref(), expected);
            }
            drop(found);
            if !(is_undone && map.roll_back()) {
                model = next;
            }
        }
    }

    #[test]
    fn a_read_at_either_end_of_a_queue_begins_behind_the_removed_rows() {
        let mut map = DiskMap::new(true);
        (0..1_000).for_each(|it| set(&mut map, it, true));
        for number in 0..400 {
            let mut rows = map.range(DiskMap::everything());
            let ends = [rows.next(), rows.next_back()].map(|it| it.unwrap().0);
            assert_eq!(ends, [number, 999 - number].map(key));
            drop(rows);
            [number, 999 - number].into_iter().for_each(|it| set(&mut map, it, false));
        }
        let (mut rest, gaps) = (DiskMap::everything(), map.gaps.lock().unwrap());
        assert!(gaps.skip(&mut rest, false) && gaps.skip(&mut rest, true));
        assert_eq!(rest, after(&key(398))..key(601));
    }
}
