//! [`Rows`]: merges the buffer, the batches and the files of a map, from either end of a range.

use std::iter::Peekable;
use std::ops::Range;

use runtime::tables::{Bytes, KEY_LENGTH_MAX};

use super::DiskMap;

type Entry = (Bytes, Option<Bytes>);
type Source<'a> = Peekable<Box<dyn Iterator<Item = Entry> + 'a>>;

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
        Bytes::from_slice(&[0])..Bytes::from_slice(&[1])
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
    fn open(&self, is_back: bool) -> Vec<Source<'a>> {
        let (start, end) = (&self.rest.start[..], &self.rest.end[..]);
        let batches = self.map.batches().map(|batch| {
            let (entries, copy) = (batch.range(self.rest.clone()), Bytes::from_slice);
            source(entries.map(move |(key, value)| (copy(key), value.map(copy))), is_back)
        });
        let files = self.map.base.as_ref().and_then(|base| {
            let rows = base.version()?.range(start..end);
            let rows = rows.map(|row| row.unwrap_or_else(|error| base.fail(&error)));
            Some(source(rows.map(|(key, value)| (key, Some(value))), is_back))
        });
        let backlog = self.map.backlog.iter().filter(|(key, _)| self.rest.contains(key));
        let mut backlog: Vec<_> = backlog.map(|it| (it.0.clone(), Some(it.1.clone()))).collect();
        backlog.sort_unstable();
        let backlog = (!backlog.is_empty()).then(|| source(backlog.into_iter(), is_back));
        backlog.into_iter().chain(batches).chain(files).collect()
    }

    fn step(&mut self, is_back: bool) -> Option<(Bytes, Bytes)> {
        if self.sources[usize::from(is_back)].is_empty() && !self.rest.is_empty() {
            self.sources[usize::from(is_back)] = self.open(is_back);
        }
        let sources = &mut self.sources[usize::from(is_back)];
        loop {
            let keys =
                sources.iter_mut().enumerate().filter_map(|(at, it)| Some((at, &it.peek()?.0)));
            // Of equal keys this takes the first, which is the newest.
            let (at, _) = keys.min_by(|a, b| if is_back { b.1.cmp(a.1) } else { a.1.cmp(b.1) })?;
            let (key, value) = sources[at].next().filter(|(key, _)| self.rest.contains(key))?;
            sources[at + 1..].iter_mut().for_each(|it| drop(it.next_if(|older| older.0 == key)));
            let Some(value) = value else { continue };
            if is_back {
                self.rest.end.clone_from(&key);
            } else {
                self.rest.start.clone_from(&key);
                self.rest.start.push(0);
            }
            return Some((key, value));
        }
    }
}

fn source<'a>(entries: impl DoubleEndedIterator<Item = Entry> + 'a, is_back: bool) -> Source<'a> {
    let entries: Box<dyn Iterator<Item = Entry>> =
        if is_back { Box::new(entries.rev()) } else { Box::new(entries) };
    entries.peekable()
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
