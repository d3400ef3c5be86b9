//! [`Chain`]: which files belong to this history, which are lacking, and which may be deleted. It
//! does no I/O.
//!
//! A mark is *proven* if it is the end of the feed, if the snapshot lists it, or if it begins a
//! file whose last mark is proven. Only files with a proven last mark become links.

use std::collections::{BTreeMap, BTreeSet};

use wire::cluster::feed::Mark;
use wire::cluster::files::{FileList, LISTED_MAX, Listed, Span};

use super::disk::Name;
use crate::point::is_bug_injected;

/// Which files are kept. A file goes if any of the limits says so.
#[derive(Clone, Copy, Debug)]
pub struct Retention {
    /// A file goes once the later ones have this many bytes.
    pub bytes_max: u64,
    /// A file goes if its last event is older.
    pub time_min: i64,
    /// A file goes if its last event has this number or a lower one.
    pub number_min: i64,
}

impl Retention {
    /// No limits.
    pub const ALL: Self = Self { bytes_max: u64::MAX, time_min: i64::MIN, number_min: 0 };
}

/// Consecutive events that the retention would keep, and that are missing or damaged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct Lack {
    pub first: i64,
    pub last: i64,
    /// Whether every source lacks them too.
    pub is_lost: bool,
}

/// How far the search for the events of a link has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Hope {
    Untried,
    /// Some sources lack them, and the others do not answer.
    Tried,
    /// All sources have lacked them once. One may have copied them from another meanwhile.
    Denied,
    Lost,
}

pub(super) struct Lacking {
    /// The first and last number of each run of events.
    pub(super) holes: Vec<(i64, i64)>,
    /// Whether there is no file at all.
    pub(super) is_absent: bool,
    pub(super) hope: Hope,
}

#[derive(Default)]
pub(super) struct Chain {
    /// The end of the newest file.
    pub(super) end: Mark,
    /// By their last number, without a gap. A link that is absent may stand for several files.
    pub(super) links: BTreeMap<i64, Listed>,
    pub(super) lacking: BTreeMap<i64, Lacking>,
    pub(super) bytes: u64,
    /// Files that are not proven, with their lengths: ahead of the replay, before a gap, or
    /// foreign.
    strays: BTreeMap<Span, u64>,
    /// The notes of losses in the folder.
    notes: BTreeSet<Span>,
    /// Those of expiries.
    pub(super) expiries: BTreeSet<Span>,
    /// What to create (true) or remove in the folder, until the caller takes it.
    pub(super) changes: Vec<(Name, bool)>,
    /// Files to check before all others, until the caller takes them.
    pub(super) suspects: Vec<Span>,
}

impl Chain {
    /// The events up to this mark have expired.
    pub(super) fn start(&self) -> Mark {
        self.links.first_key_value().map_or(self.end, |it| it.1.span.before)
    }

    /// The link with the event after this number, or else the first one.
    pub(super) fn after(&self, number: i64) -> Option<&Listed> {
        self.links.range(number.saturating_add(1)..).next().map(|it| it.1)
    }

    /// The file that ends with this mark, whether it is proven or not.
    pub(super) fn file_ending(&self, last: Mark) -> Option<Span> {
        let link = self.links.get(&last.number).filter(|it| it.span.last == last && it.count == 1);
        link.map(|it| it.span).or_else(|| self.strays_ending(last).next().map(|it| it.0))
    }

    pub(super) fn has_file(&self, span: Span) -> bool {
        self.links.get(&span.last.number).is_some_and(|it| it.span == span && it.count == 1)
    }

    pub(super) fn is_absent(&self, number: i64) -> bool {
        self.lacking.get(&number).is_some_and(|it| it.is_absent)
    }

    /// Whether there is no file up to this link, so that all its events may simply have expired.
    pub(super) fn is_before_all_files(&self, number: i64) -> bool {
        self.links.range(..=number).all(|it| self.is_absent(*it.0))
    }

    /// Begins again with what a snapshot names.
    pub(super) fn adopt(&mut self, list: &FileList) {
        let (links, lacking) = (std::mem::take(&mut self.links), std::mem::take(&mut self.lacking));
        for (number, link) in links {
            let lack = lacking.get(&number);
            if lack.is_none_or(|it| !it.is_absent) {
                self.strays.insert(link.span, link.length);
                self.suspects.extend(lack.map(|_| link.span));
            }
        }
        let mut last = list.end;
        (self.end, self.bytes) = (last, 0);
        for link in list.events.iter().rev() {
            if link.span.last == last {
                self.insert_absent(*link);
                last = link.span.before;
            }
        }
        if list.start().number < last.number {
            let span = Span { before: list.start(), last };
            self.insert_absent(Listed { span, length: 0, count: 0 });
        }
        self.resolve();
    }

    /// What a snapshot names. It follows from the links alone, so that the snapshots of all members
    /// have the same bytes, and can repair each other.
    pub(super) fn list(&self) -> FileList {
        let (group, mut events) = (self.links.len().div_ceil(LISTED_MAX), Vec::<Listed>::new());
        for (index, link) in self.links.values().enumerate() {
            match events.last_mut().filter(|_| index % group > 0) {
                Some(run) => {
                    let is_counted = run.count > 0 && link.count > 0;
                    run.count = if is_counted { run.count.saturating_add(link.count) } else { 0 };
                    run.span.last = link.span.last;
                    run.length = run.length.saturating_add(link.length);
                }
                None => events.push(*link),
            }
        }
        FileList { end: self.end, is_listed: self.end.number > 0, events, ..FileList::default() }
    }

    /// Adds the next file of this history.
    pub(super) fn append(&mut self, span: Span, length: u64) {
        assert_eq!(span.before, self.end, "a new file must follow the newest one");
        self.strays.remove(&span);
        self.end = span.last;
        self.insert(Listed { span, length, count: 1 });
    }

    /// Call [`Chain::resolve`] after the last entry.
    pub(super) fn on_added(&mut self, name: Name, length: u64) {
        match name {
            Name::Events(span) if self.has_file(span) && !self.is_absent(span.last.number) => {}
            Name::Events(span) => drop(self.strays.insert(span, length)),
            Name::Expired(span) => drop(self.expiries.insert(span)),
            Name::Lost(span) => {
                self.notes.insert(span);
                let link = self.links.get(&span.last.number).filter(|it| it.span.last == span.last);
                let lacking = link.and_then(|_| self.lacking.get_mut(&span.last.number));
                lacking.into_iter().for_each(|it| it.hope = Hope::Lost);
            }
        }
    }

    pub(super) fn on_removed(&mut self, name: Name) {
        match name {
            Name::Events(span) if self.has_file(span) => self.set_lacking(span, None),
            Name::Events(span) => drop(self.strays.remove(&span)),
            Name::Lost(span) => drop(self.notes.remove(&span)),
            Name::Expired(span) => drop(self.expiries.remove(&span)),
        }
    }

    /// Makes links of the files that are proven by now.
    pub(super) fn resolve(&mut self) {
        let absent = self.lacking.iter().filter(|it| it.1.is_absent).map(|it| *it.0);
        for number in absent.collect::<Vec<_>>() {
            self.resolve_from(number);
        }
        for Span { last, .. } in self.expiries.clone() {
            if self.links.get(&last.number).is_some_and(|it| it.span.last == last) {
                self.give_up_expired(last.number);
            }
        }
        while let Some((span, length)) = self.first_stray(self.start(), |_| true) {
            self.strays.remove(&span);
            self.insert(Listed { span, length, count: 1 });
        }
    }

    /// Whether this file may be the last or only one of its link.
    pub(super) fn accepts(&self, span: Span) -> bool {
        self.links.get(&span.last.number).is_some_and(|link| {
            let is_part = span.before.number > link.span.before.number;
            link.span == span
                || link.span.last == span.last && is_part && self.is_absent(span.last.number)
        })
    }

    /// Takes a file that [`Chain::accepts`], and the files that it proves.
    pub(super) fn on_copied(&mut self, span: Span, length: u64) {
        if self.place(span, length) {
            self.resolve_from(span.before.number);
        }
    }

    /// Notes what a check of a file has found. `None` means that there is no file.
    pub(super) fn set_lacking(&mut self, span: Span, holes: Option<Vec<(i64, i64)>>) {
        let (number, is_absent) = (span.last.number, holes.is_none());
        let holes = holes.unwrap_or_else(|| vec![(span.before.number + 1, number)]);
        if holes.is_empty() {
            self.lacking.remove(&number);
            return self.remove_note(span.last);
        }
        let earlier = self.lacking.get(&number).map(|it| (it.hope, count(&it.holes)));
        let hope = match earlier {
            Some((hope, before)) if count(&holes) <= before => hope,
            None if self.note(span.last).is_some() => Hope::Lost,
            // Others may have the events that are damaged since.
            _ => {
                self.remove_note(span.last);
                Hope::Untried
            }
        };
        self.lacking.insert(number, Lacking { holes, is_absent, hope });
    }

    pub(super) fn raise_hope_to(&mut self, number: i64, hope: Hope) {
        let (Some(link), Some(lacking)) = (self.links.get(&number), self.lacking.get_mut(&number))
        else {
            return;
        };
        lacking.hope = lacking.hope.max(hope);
        let span = link.span;
        if hope == Hope::Lost && self.note(span.last).is_none() {
            self.notes.insert(span);
            self.changes.push((Name::Lost(span), true));
        }
    }

    /// One rule decides what is deleted and what is lacking, so nothing is copied to be deleted.
    pub(super) fn expire(&mut self, Retention { bytes_max, time_min, number_min }: Retention) {
        let is_old = |last: Mark| last.time < time_min || last.number <= number_min;
        self.remove_oldest(|last, later_bytes| is_old(last) || later_bytes >= bytes_max);
        // A member that joins from a snapshot cannot prove its own old files. So an unproven file
        // goes too, but only if it could be an expired one, and the limits would delete it.
        let start = self.start();
        let earlier = self.strays.iter().take_while(|it| it.0.last.number <= start.number);
        let expired = earlier.map(|it| *it.0).filter(|it| {
            it.last.time <= start.time && (is_old(it.last) || self.bytes >= bytes_max)
        });
        for span in expired.collect::<Vec<_>>() {
            self.strays.remove(&span);
            self.changes.push((Name::Events(span), false));
        }
    }

    /// Stops wanting the events up to this number, which have expired elsewhere or earlier. That
    /// deletes no file: if there is one among them, nothing changes, and the result is false.
    pub(super) fn give_up_expired(&mut self, number: i64) -> bool {
        let is_possible = self.is_before_all_files(number);
        self.remove_oldest(|last, _| is_possible && last.number <= number);
        is_possible
    }

    /// Oldest first.
    pub(super) fn lacks(&self) -> Vec<Lack> {
        let mut lacks: Vec<Lack> = Vec::new();
        for lacking in self.lacking.values() {
            let is_lost = lacking.hope == Hope::Lost;
            for &(first, last) in &lacking.holes {
                match lacks.last_mut().filter(|it| it.last + 1 == first && it.is_lost == is_lost) {
                    Some(lack) => lack.last = last,
                    None => lacks.push(Lack { first, last, is_lost }),
                }
            }
        }
        lacks
    }

    /// The files that neither the replay nor a copy can still prove.
    pub(super) fn foreign(&self) -> impl Iterator<Item = Span> {
        let passed = self.strays.keys().take_while(|it| it.last.number <= self.end.number);
        passed.copied().filter(|span| {
            let Some(link) = self.after(span.last.number - 1) else { return true };
            let lacking = self.lacking.get(&link.span.last.number);
            let is_open = lacking.is_some_and(|it| it.is_absent && it.hope != Hope::Lost);
            !is_open || link.count == 1 || span.last.number <= link.span.before.number
        })
    }

    /// `has_expired` gets the last mark of a link, and the length of all later ones.
    fn remove_oldest(&mut self, has_expired: impl Fn(Mark, u64) -> bool) {
        let mut newest = None;
        while let Some((&number, &link)) = self.links.first_key_value()
            && has_expired(link.span.last, self.bytes.saturating_sub(link.length))
        {
            if !self.is_absent(number) {
                self.changes.push((Name::Events(link.span), false));
            }
            self.links.remove(&number);
            self.lacking.remove(&number);
            (self.bytes, newest) = (self.bytes.saturating_sub(link.length), Some(link.span));
        }
        let Some(span) = newest else { return };
        while let Some(note) = self.notes.first().filter(|it| it.last.number <= span.last.number) {
            self.remove_note(note.last);
        }
        // The note before stays, because the new one is not durable yet.
        let older: Vec<Span> = self.expiries.range(..span).rev().skip(1).copied().collect();
        self.expiries.retain(|it| !older.contains(it));
        self.changes.extend(older.into_iter().map(|it| (Name::Expired(it), false)));
        self.changes.extend(self.expiries.insert(span).then_some((Name::Expired(span), true)));
    }

    fn strays_ending(&self, last: Mark) -> impl Iterator<Item = (Span, u64)> {
        let before = Mark { number: i64::MIN, ..Mark::default() };
        let later = self.strays.range(Span { last, before }..);
        later.take_while(move |it| it.0.last == last).map(|(span, length)| (*span, *length))
    }

    fn first_stray(&self, last: Mark, fits: impl Fn(Span) -> bool) -> Option<(Span, u64)> {
        self.strays_ending(last).find(|it| fits(it.0))
    }

    fn resolve_from(&mut self, mut number: i64) {
        while self.is_absent(number)
            && let Some(&link) = self.links.get(&number)
        {
            let Some((span, length)) = self.first_stray(link.span.last, |it| self.accepts(it))
            else {
                return self.trust_any_file(link);
            };
            self.strays.remove(&span);
            let is_suspect = link.count == 1 && link.length != length;
            self.suspects.extend((is_suspect || self.note(span.last).is_some()).then_some(span));
            if !self.place(span, length) {
                return;
            }
            number = span.before.number;
        }
    }

    /// A known bug: takes a file for its numbers alone.
    fn trust_any_file(&mut self, link: Listed) {
        if !is_bug_injected("foreign-feed-served") {
            return;
        }
        let numbers = link.span.before.number + 1..=link.span.last.number;
        if let Some(&span) = self.strays.keys().rfind(|it| numbers.contains(&it.last.number))
            && let Some(length) = self.strays.remove(&span)
        {
            self.lacking.remove(&span.last.number);
            self.insert(Listed { span, length, count: 1 });
        }
    }

    /// Returns whether an earlier part of the link is still absent.
    fn place(&mut self, span: Span, length: u64) -> bool {
        let Some(link) = self.links.get(&span.last.number).copied() else { return false };
        let is_listed = link.span == span && link.count == 1;
        self.lacking.remove(&span.last.number);
        self.insert(Listed {
            span,
            length: if is_listed { link.length } else { length },
            count: 1,
        });
        if link.span != span {
            self.insert_absent(Listed {
                span: Span { last: span.before, before: link.span.before },
                length: link.length.saturating_sub(length),
                count: (link.count - 1).max(0),
            });
        }
        link.span != span
    }

    fn insert(&mut self, link: Listed) {
        let earlier = self.links.insert(link.span.last.number, link).map_or(0, |it| it.length);
        self.bytes = self.bytes.saturating_sub(earlier).saturating_add(link.length);
    }

    fn insert_absent(&mut self, link: Listed) {
        self.insert(link);
        let (Span { before, last }, is_absent) = (link.span, true);
        let hope = if self.note(last).is_some() { Hope::Lost } else { Hope::Untried };
        let holes = vec![(before.number + 1, last.number)];
        self.lacking.insert(last.number, Lacking { holes, is_absent, hope });
    }

    fn note(&self, last: Mark) -> Option<Span> {
        let before = Mark { number: i64::MIN, ..Mark::default() };
        self.notes.range(Span { last, before }..).next().copied().filter(|it| it.last == last)
    }

    fn remove_note(&mut self, last: Mark) {
        while let Some(span) = self.note(last) {
            self.notes.remove(&span);
            self.changes.push((Name::Lost(span), false));
        }
    }
}

fn count(holes: &[(i64, i64)]) -> i64 {
    holes.iter().map(|(first, last)| last - first + 1).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mark(number: i64) -> Mark {
        Mark { number, checksum: 0, time: number }
    }

    /// Ten events.
    fn file(last: i64) -> Span {
        Span { before: mark(last - 10), last: mark(last) }
    }

    fn chain(list: &FileList, files: &[Span]) -> Chain {
        let mut chain = Chain::default();
        chain.adopt(list);
        files.iter().for_each(|it| chain.on_added(Name::Events(*it), 1));
        chain.resolve();
        chain
    }

    fn list(count: i64) -> FileList {
        let mut chain = Chain::default();
        (1..=count).for_each(|it| chain.append(file(10 * it), 1));
        chain.list()
    }

    fn lacks(chain: &Chain) -> Vec<(i64, i64)> {
        chain.lacks().iter().map(|it| (it.first, it.last)).collect()
    }

    fn removed(chain: &Chain) -> Vec<Name> {
        chain.changes.iter().filter(|it| !it.1).map(|it| it.0).collect()
    }

    #[test]
    fn only_what_size_and_age_would_keep_is_lacking() {
        let expire = |bytes_max, time_min| {
            let mut chain = chain(&list(5), &[20, 40, 50, 70].map(file));
            chain.expire(Retention { bytes_max, time_min, number_min: 0 });
            (lacks(&chain), removed(&chain).len())
        };
        assert_eq!(expire(9, 0), (vec![(1, 10), (21, 30)], 0));
        assert_eq!(expire(2, 0), (vec![], 1));
        assert_eq!(expire(9, 25), (vec![(21, 30)], 1));
        assert_eq!(expire(9, 51), (vec![], 3));
    }

    #[test]
    fn without_a_list_the_files_before_a_gap_count_once_it_is_filled() {
        let list = FileList { end: mark(50), ..FileList::default() };
        let mut chain = chain(&list, &[10, 20, 40, 50].map(file));
        assert_eq!((lacks(&chain), chain.foreign().count()), (vec![(1, 30)], 0));
        assert!(chain.accepts(file(30)) && !chain.accepts(file(20)));
        chain.on_copied(file(30), 1);
        assert_eq!((lacks(&chain), chain.list()), (vec![], self::list(5)));
    }

    #[test]
    fn files_of_another_history_are_neither_taken_nor_deleted() {
        let other =
            |last| Span { last: Mark { checksum: 1, time: 99, ..mark(last) }, ..file(last) };
        let mut chain = chain(&list(4), &[other(10), file(20), other(20), other(25), other(40)]);
        assert_eq!((lacks(&chain), chain.foreign().count()), (vec![(1, 10), (21, 40)], 4));
        chain.expire(Retention { bytes_max: 1, ..Retention::ALL });
        assert_eq!(removed(&chain), [Name::Events(file(20))]);
    }

    #[test]
    fn unproven_files_from_before_a_join_go_when_the_limits_say_so() {
        let list = FileList { events: list(9).events.split_off(5), ..list(9) };
        let mut chain = chain(&list, &[10, 20, 50].map(file));
        chain.expire(Retention::ALL);
        assert_eq!((chain.start(), chain.foreign().count()), (mark(40), 2));
        chain.expire(Retention { time_min: 15, ..Retention::ALL });
        assert_eq!(removed(&chain), [Name::Events(file(10))]);
        chain.expire(Retention { bytes_max: 5, ..Retention::ALL });
        assert_eq!(removed(&chain), [10, 20].map(|it| Name::Events(file(it))));
    }

    #[test]
    fn a_long_list_names_runs_and_a_lost_file_hides_only_the_rest_of_its_run() {
        let (count, list) = (300_000, list(300_000));
        assert!(list.events.len() <= LISTED_MAX);
        let files: Vec<_> = (1..=count).filter(|it| *it != 40).map(|it| file(10 * it)).collect();
        let mut chain = chain(&list, &files);
        assert_eq!(lacks(&chain), [(371, 400)]);
        chain.on_copied(file(400), 1);
        assert_eq!(chain.list(), list);
    }

    #[test]
    fn events_that_have_expired_since_the_snapshot_are_not_lacking() {
        let mut first = chain(&list(4), &[10, 20, 30, 40].map(file));
        first.expire(Retention { bytes_max: 2, ..Retention::ALL });
        assert_eq!(first.changes.last(), Some(&(Name::Expired(file(20)), true)));
        let foreign = Span { last: Mark { checksum: 1, ..mark(30) }, ..file(30) };
        let mut chain = chain(&list(4), &[file(40)]);
        [file(20), foreign].into_iter().for_each(|it| chain.on_added(Name::Expired(it), 0));
        chain.resolve();
        assert_eq!(lacks(&chain), [(21, 30)]);
    }

    #[test]
    fn a_loss_is_known_after_a_restart_and_ends_with_the_file() {
        let mut first = chain(&list(2), &[file(20)]);
        first.raise_hope_to(10, Hope::Lost);
        assert_eq!(first.changes, [(Name::Lost(file(10)), true)]);
        let mut chain = chain(&list(2), &[file(20)]);
        chain.on_added(Name::Lost(file(10)), 0);
        assert_eq!(chain.lacks(), [Lack { first: 1, last: 10, is_lost: true }]);
        chain.on_added(Name::Events(file(10)), 1);
        chain.resolve();
        assert_eq!((lacks(&chain), &chain.suspects[..]), (vec![], &[file(10)][..]));
        chain.set_lacking(file(10), Some(vec![]));
        assert_eq!(removed(&chain), [Name::Lost(file(10))]);
    }
}
