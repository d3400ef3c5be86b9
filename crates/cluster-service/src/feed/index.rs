//! [`Index`]: which files a member has, which it should delete, and which it lacks.

use std::collections::BTreeMap;

use runtime::Nanos;
use wire::cluster::feed::Mark;

use super::disk::Span;

/// Events that the retention would keep, and that this member lacks.
#[derive(Clone, Copy, Default)]
pub(super) struct Gap {
    pub(super) end: Mark,
    /// When to ask the other members again; `None` until each was asked once.
    pub(super) retry_at: Option<Nanos>,
    /// Whether each of them has said that it lacks them too.
    pub(super) is_lost: bool,
}

#[derive(Default)]
pub(super) struct Index {
    /// By their last event. After a restart, some may be ahead of the replay.
    pub(super) files: BTreeMap<i64, Span>,
    /// The newest first.
    pub(super) gaps: Vec<Gap>,
    /// Files to delete.
    pub(super) obsolete: Vec<Span>,
    pub(super) bytes: u64,
}

impl Index {
    /// Replaces the files of another history that have any of these numbers.
    pub(super) fn insert(&mut self, span: Span) {
        while let Some(old) = self.after(span.before.number)
            && old.before.number < span.last.number
        {
            self.files.remove(&old.last.number);
            self.obsolete
                .extend(((old.before, old.last) != (span.before, span.last)).then_some(old));
        }
        self.files.insert(span.last.number, span);
    }

    /// The first file with events after this number.
    pub(super) fn after(&self, number: i64) -> Option<Span> {
        self.files.range(number + 1..).next().map(|(_, span)| *span)
    }

    /// Follows the files back from the beginning of the open chunk. One rule decides what is
    /// deleted and what is a gap, so a member does not copy what it would delete.
    pub(super) fn review(&mut self, mut end: Mark, bytes_max: u64, time_min: i64) {
        let earlier = std::mem::take(&mut self.gaps);
        let mut files = self.files.range(..=end.number).rev().map(|it| it.1).peekable();
        self.bytes = 0;
        while end.number > 0 && end.time >= time_min && self.bytes < bytes_max {
            if let Some(span) = files.next_if(|span| span.last == end) {
                (end, self.bytes) = (span.before, self.bytes + span.length);
                continue;
            }
            let known = earlier.iter().find(|gap| gap.end == end).copied();
            self.gaps.push(known.unwrap_or_else(|| Gap { end, ..Gap::default() }));
            end = files.peek().map(|span| span.last).unwrap_or_default();
        }
        while let Some(first) = self.files.first_entry().filter(|it| *it.key() <= end.number) {
            self.obsolete.push(first.remove());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_size_and_age_would_keep_is_a_gap() {
        let mark = |number| Mark { number, checksum: 0, time: number };
        let review = |bytes_max, time_min| {
            let mut index = Index::default();
            for last in [20, 40, 50, 70] {
                index.insert(Span { before: mark(last - 10), last: mark(last), length: 1 });
            }
            index.review(mark(50), bytes_max, time_min);
            let gaps = index.gaps.iter().map(|it| it.end.number).collect::<Vec<_>>();
            (gaps, index.files.into_keys().collect::<Vec<_>>())
        };
        assert_eq!(review(9, 0), (vec![30, 10], vec![20, 40, 50, 70]));
        assert_eq!(review(2, 0), (vec![], vec![40, 50, 70]));
        assert_eq!(review(9, 25), (vec![30], vec![40, 50, 70]));
        assert_eq!(review(9, 51), (vec![], vec![70]));
    }
}
