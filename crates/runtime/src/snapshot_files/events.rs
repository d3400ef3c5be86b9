//! The content of a file of events, and how it is put together from damaged copies.

use std::ops::Range;

use wire::cluster::feed::{HEADER_LENGTH, Mark};
use wire::cluster::files::Span;

/// Consecutive events. All members end their chunks, and so their files, at the same events.
#[derive(Default)]
#[allow(missing_docs)]
pub struct Chunk {
    pub before: Mark,
    pub last: Mark,
    pub bytes: Vec<u8>,
    /// Where each event ends in `bytes`.
    ends: Vec<usize>,
}

impl Chunk {
    /// An empty chunk.
    #[must_use]
    pub fn after(before: Mark) -> Self {
        Self { before, last: before, ..Self::default() }
    }

    /// Both marks.
    #[must_use]
    pub const fn span(&self) -> Span {
        Span { before: self.before, last: self.last }
    }

    /// Appends a new event.
    #[inline]
    pub fn push(&mut self, time: i64, event: &[u8]) {
        self.last.append(time, event, &mut self.bytes);
        self.ends.push(self.bytes.len());
    }

    /// Appends stored bytes, and checks the events that they complete.
    pub fn extend(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
        let mut rest = &self.bytes[self.start(self.ends.len())..];
        while self.last.take(&mut rest).is_some() {
            self.ends.push(self.bytes.len() - rest.len());
        }
    }

    /// Whether all bytes belong to checked events.
    #[must_use]
    pub fn is_whole(&self) -> bool {
        self.start(self.ends.len()) == self.bytes.len()
    }

    /// The end of event `after`, and the events up to `last` that fit into `length` from there, at
    /// least one.
    #[must_use]
    pub fn page(&self, (after, last): (i64, i64), length: usize) -> (Mark, &[u8]) {
        let index_of = |number: i64| {
            usize::try_from(number - self.before.number).unwrap_or(0).min(self.ends.len())
        };
        let after = after.min(last);
        let index = index_of(after);
        let stored = |index| Mark::stored(after, &self.bytes[self.start(index)..]);
        let start = self.start(index);
        let count = self.ends.partition_point(|end| *end <= start + length).max(index + 1);
        let events = &self.bytes[start..self.start(count.min(index_of(last)))];
        (index.checked_sub(1).and_then(stored).unwrap_or(self.before), events)
    }

    /// The payloads.
    pub fn events(&self) -> impl Iterator<Item = &[u8]> {
        (0..self.ends.len()).map(|it| &self.bytes[self.start(it) + HEADER_LENGTH..self.ends[it]])
    }

    fn start(&self, index: usize) -> usize {
        index.checked_sub(1).map_or(0, |it| self.ends[it])
    }

    fn of(before: Mark, bytes: &[u8]) -> Self {
        let mut chunk = Self::after(before);
        chunk.extend(bytes);
        chunk
    }
}

/// What is intact of a file.
#[derive(Default)]
pub struct Content {
    /// In order. A whole file is one chunk.
    pub intact: Vec<Chunk>,
    /// All bytes of a file that is not whole.
    damaged: Option<Vec<u8>>,
}

impl Content {
    /// Whether no event is damaged.
    #[must_use]
    pub const fn is_whole(&self) -> bool {
        self.damaged.is_none()
    }

    /// The bytes of the file.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        self.damaged.as_deref().unwrap_or_else(|| self.intact.first().map_or(&[], |it| &it.bytes))
    }

    pub(super) fn whole(chunk: Chunk) -> Self {
        Self { intact: vec![chunk], damaged: None }
    }

    /// `chunk` was extended by all bytes of the file.
    pub(super) fn checked(span: Span, chunk: Chunk) -> Self {
        match chunk.span() == span && chunk.is_whole() {
            true => Self::whole(chunk),
            false => mend(span, &[&chunk.bytes]),
        }
    }

    /// The first and last number of each run of damaged events.
    pub(super) fn holes(&self, span: Span) -> Vec<(i64, i64)> {
        let ends = std::iter::once(span.before).chain(self.intact.iter().map(|it| it.last));
        let starts = self.intact.iter().map(|it| it.before).chain([span.last]);
        let holes = ends.zip(starts).map(|(end, start)| (end.number + 1, start.number));
        holes.filter(|(first, last)| first <= last).collect()
    }
}

/// Checked events, while a file is put together.
struct Run {
    before: Mark,
    bytes: Range<usize>,
    /// How many holes with an unknown number of events precede it.
    uncounted: usize,
}

/// Takes each event from a copy in which it is intact. Where none has it, the bytes of the first
/// copy stay.
pub(super) fn mend(span: Span, copies: &[&[u8]]) -> Content {
    let mut chunks = copies.iter().map(|copy| Chunk::of(span.before, copy));
    if let Some(chunk) = chunks.find(|it| it.span() == span && it.is_whole()) {
        return Content::whole(chunk);
    }
    let voted = vote(copies);
    let copies: Vec<&[u8]> = copies.iter().copied().chain([&voted[..]]).collect();
    let (mut bytes, mut runs, mut mark) = (copies[0].to_vec(), Vec::new(), span.before);
    let mut run = Run { before: mark, bytes: 0..0, uncounted: 0 };
    let is_last = |mark: Mark| (mark.checksum, mark.time) == (span.last.checksum, span.last.time);
    while mark.number < span.last.number && (run.uncounted == 0 || !is_last(mark)) {
        let at = run.bytes.end;
        if let Some((next, event)) = copies.iter().find_map(|it| event_at(span, mark, it, at)) {
            overlay(&mut bytes, at, event);
            (mark, run.bytes.end) = (next, at + event.len());
            continue;
        }
        let Some((header, stored, start)) = resume(span, mark, &copies, at) else { break };
        overlay(&mut bytes, header, stored);
        let checksum = i32::from_le_bytes([stored[4], stored[5], stored[6], stored[7]]);
        mark = Mark { number: mark.number + 1, checksum, time: mark.time };
        let uncounted = run.uncounted + usize::from(header != at);
        runs.push(std::mem::replace(
            &mut run,
            Run { before: mark, bytes: start..start, uncounted },
        ));
    }
    // The runs after the last hole of unknown length are counted back from the end.
    let (last, shift) = (run.uncounted, span.last.number - mark.number);
    let is_of_other_history = last == 0 && shift == 0 && mark != span.last;
    runs.push(run);
    runs.retain(|it| it.uncounted == 0 || it.uncounted == last && is_last(mark));
    runs.retain(|it| !it.bytes.is_empty() && !is_of_other_history);
    let intact = runs.into_iter().map(|run| {
        let number = run.before.number + if run.uncounted > 0 { shift } else { 0 };
        Chunk::of(Mark { number, ..run.before }, &bytes[run.bytes])
    });
    let intact: Vec<Chunk> = intact.collect();
    let is_whole = intact.first().is_some_and(|it| it.span() == span);
    Content { intact, damaged: (!is_whole).then_some(bytes) }
}

/// Each byte as most copies have it. That restores an event which each copy has damaged elsewhere.
fn vote(copies: &[&[u8]]) -> Vec<u8> {
    let length = copies.iter().map(|it| it.len()).max().filter(|_| copies.len() > 2).unwrap_or(0);
    let byte_at = |at: usize| {
        let bytes = || copies.iter().filter_map(move |it| it.get(at).copied());
        bytes().max_by_key(|byte| bytes().filter(|it| it == byte).count()).unwrap_or(0)
    };
    (0..length).map(byte_at).collect()
}

/// The event that follows `mark`, with its header, if it is intact at this offset.
fn event_at(span: Span, mut mark: Mark, copy: &[u8], at: usize) -> Option<(Mark, &[u8])> {
    let mut rest = copy.get(at..)?;
    mark.take(&mut rest)?;
    (mark.number < span.last.number || mark.time == span.last.time)
        .then(|| (mark, &copy[at..copy.len() - rest.len()]))
}

/// Searches for the next intact event after a damaged one at `at`. It needs the checksum of the
/// event before it. Returns the offset of that event, its stored length and checksum, and the
/// offset of the intact one.
fn resume<'a>(
    span: Span,
    mark: Mark,
    copies: &[&'a [u8]],
    at: usize,
) -> Option<(usize, &'a [u8], usize)> {
    let follows = |copy: &'a [u8], header: usize, start: usize| {
        // The time rules out almost all offsets, without the cost of a checksum.
        let time = Mark::stored(0, copy.get(start..)?)?.time;
        (mark.time..=span.last.time).contains(&time).then_some(())?;
        event_at(span, Mark::stored(mark.number + 1, copy.get(header..)?)?, copy, start)?;
        Some((header, &copy[header..header + 8], start))
    };
    let from_header = |copy: &'a [u8], header: usize| {
        let length = u32::from_le_bytes(*copy.get(header..)?.first_chunk()?) as usize;
        follows(copy, header, (header + HEADER_LENGTH).checked_add(length)?)
    };
    (at + HEADER_LENGTH..copies.iter().map(|it| it.len()).max()?).find_map(|offset| {
        let next = copies.iter().find_map(|copy| follows(copy, at, offset));
        next.or_else(|| copies.iter().find_map(|copy| from_header(copy, offset)))
    })
}

fn overlay(bytes: &mut Vec<u8>, at: usize, part: &[u8]) {
    bytes.resize(bytes.len().max(at + part.len()), 0);
    bytes[at..at + part.len()].copy_from_slice(part);
}

#[cfg(test)]
mod tests {
    use super::*;

    const EVENT: usize = HEADER_LENGTH + 24;

    /// Events 6 to 25.
    fn chunk() -> Chunk {
        let mut chunk = Chunk::after(Mark { number: 5, checksum: 77, time: 1_000 });
        (0..20).for_each(|it| chunk.push(1_000 + i64::from(it / 3), &[it; 24]));
        chunk
    }

    fn flipped(offsets: &[usize]) -> Vec<u8> {
        let mut bytes = chunk().bytes;
        offsets.iter().for_each(|at| bytes[*at] ^= 1);
        bytes
    }

    fn holes(copies: &[&[u8]]) -> Vec<(i64, i64)> {
        let (whole, span) = (chunk(), chunk().span());
        let content = mend(span, copies);
        for it in &content.intact {
            let numbers = (it.before.number, it.last.number);
            assert_eq!(it.bytes, whole.page(numbers, 9_999).1, "only right events are kept");
        }
        assert_eq!(mend(span, &[content.bytes()]).holes(span), content.holes(span), "as stored");
        assert_eq!(content.is_whole(), content.bytes() == whole.bytes);
        content.holes(span)
    }

    #[test]
    fn two_copies_with_damage_in_different_events_give_the_whole_file() {
        for at in 0..20 * EVENT {
            assert_eq!(holes(&[&flipped(&[at]), &flipped(&[(at + EVENT) % (20 * EVENT)])]), []);
            assert_eq!(holes(&[&chunk().bytes[..at], &flipped(&[0])]).is_empty(), at >= EVENT);
        }
    }

    #[test]
    fn three_copies_restore_an_event_that_each_has_damaged_at_another_byte() {
        assert_eq!(holes(&[&flipped(&[85]), &flipped(&[100]), &flipped(&[110])]), []);
    }

    #[test]
    fn a_changed_bit_costs_its_event_and_in_a_checksum_the_next_one_too() {
        for at in 0..20 * EVENT {
            let first = 6 + (at / EVENT) as i64;
            let last = (first + i64::from((4..8).contains(&(at % EVENT)))).min(25);
            assert_eq!(holes(&[&flipped(&[at])]), [(first, last)], "{at}");
        }
    }

    #[test]
    fn events_after_a_blank_stretch_are_counted_back_from_the_end() {
        let mut bytes = flipped(&[EVENT + 20, 17 * EVENT + 20]);
        bytes[4 * EVENT..7 * EVENT].fill(0);
        assert_eq!(holes(&[&bytes]), [(7, 7), (10, 13), (23, 23)]);
        assert_eq!(holes(&[&bytes, &flipped(&[5 * EVENT + 20])]), [(11, 11)]);
        bytes[12 * EVENT..14 * EVENT].fill(0);
        assert_eq!(holes(&[&bytes]), [(7, 7), (10, 20), (23, 23)]);
    }

    #[test]
    fn bytes_after_the_last_event_are_dropped_and_another_history_gives_no_event() {
        assert_eq!(holes(&[&[&chunk().bytes[..], &[0; 50]].concat()]), []);
        let mut other = Chunk::after(chunk().before);
        (0..20).for_each(|it| other.push(1_000 + it / 3, &[9; 24]));
        assert_eq!(holes(&[&other.bytes]), [(6, 25)]);
        assert_eq!(holes(&[&other.bytes, &chunk().bytes]), []);
        assert_eq!(holes(&[&[]]), [(6, 25)]);
    }
}
