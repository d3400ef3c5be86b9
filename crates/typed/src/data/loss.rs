//! Finds the stored values that a type does not keep: it compares the stored bytes with those of
//! the value that was read from them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::pack::{self, Entry, Head};

/// Why a record does not fit a type.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Unfit {
    /// What the caller could name as dropped, to get past this. Empty for whole rows.
    pub path: Option<String>,
    /// The row and the cause.
    pub text: String,
}

impl Unfit {
    pub(crate) fn new(text: impl Into<String>) -> Self {
        Self { path: None, text: text.into() }
    }

    pub(crate) fn damaged() -> Self {
        Self::new("the record is damaged")
    }
}

/// The decoder reads no deeper either.
const DEPTH_MAX: usize = 1024;
/// Among this many new keys of a map, a value is looked for whose own key is gone.
const NEW_KEYS_MAX: usize = 256;

/// What the reader knows of the stored value at an address, and the bytes do not tell.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Note {
    /// It was read, but may be written otherwise: an alias of a variant, or a skipped default.
    Kept(usize),
    /// It is the key of a map rather than the name of a field, and so no part of a path.
    DataKey(usize),
    /// A field of a flattened struct has read it.
    Taken(usize),
    /// The key of some map is JSON within a text.
    QuotedKey,
}

impl Note {
    pub(crate) fn kept(value: &[u8]) -> Self {
        Self::Kept(value.as_ptr().addr())
    }

    pub(crate) fn taken(value: &[u8]) -> Self {
        Self::Taken(value.as_ptr().addr())
    }

    pub(crate) fn data_key(key: &[u8]) -> Self {
        Self::DataKey(key.as_ptr().addr())
    }
}

pub(crate) struct Comparison<'a> {
    notes: BTreeSet<Note>,
    dropped: &'a [&'a str],
    path: Vec<&'a str>,
    /// Of the values that are lost or changed, except for those below `dropped`.
    pub(crate) count: usize,
    pub(crate) first: Option<Unfit>,
}

impl<'a> Comparison<'a> {
    pub(crate) fn of(stored: &'a [u8], new: &[u8], notes: &[Note], dropped: &'a [&str]) -> Self {
        let notes = notes.iter().copied().collect();
        let mut this = Self { notes, dropped, path: Vec::new(), count: 0, first: None };
        this.compare(stored, Some(new), 0);
        this
    }

    fn compare(&mut self, stored: &'a [u8], new: Option<&[u8]>, depth: usize) {
        if new == Some(stored) || pack::is_blank(stored) || self.is_allowed(stored) {
            return;
        }
        let Some(new) = new.filter(|it| *it != pack::NULL) else { return self.add("lost") };
        if depth == DEPTH_MAX {
            self.add("changed");
        } else if let Some((stored, new)) = pack::entries(stored).zip(pack::entries(new)) {
            self.compare_maps(stored, &new, depth + 1);
        } else if let Some((stored, new)) = pack::items(stored).zip(pack::items(new)) {
            // A set of another crate may have another order after it was read.
            if sorted(&stored) != sorted(&new) {
                let pairs = stored.into_iter().enumerate().map(|(at, it)| (it, new.get(at)));
                pairs.for_each(|(stored, new)| self.compare(stored, new.copied(), depth + 1));
            }
        } else if !is_equal(stored, new) {
            self.add("changed");
        }
    }

    fn compare_maps(&mut self, stored: Vec<Entry<'a>>, new: &[Entry<'_>], depth: usize) {
        let mut unused = BTreeMap::<_, VecDeque<_>>::new();
        new.iter().enumerate().for_each(|(at, it)| unused.entry(it.0).or_default().push_back(at));
        let mut partner = |key| unused.get_mut(key).and_then(VecDeque::pop_front);
        let pairs: Vec<_> = stored.into_iter().map(|it| (it, partner(it.0))).collect();
        let mut added: BTreeSet<_> = unused.into_values().flatten().collect();
        for ((key, value), partner) in pairs {
            let name = pack::text(key).filter(|_| !self.notes.contains(&Note::data_key(key)));
            self.path.extend(name);
            let is_sought = partner.is_none() && !pack::is_blank(value) && !self.is_allowed(value);
            let mut candidates = added.iter().copied().take(NEW_KEYS_MAX * usize::from(is_sought));
            match candidates.find(|at| self.keeps(value, new[*at].1, depth)) {
                Some(moved) => drop(added.remove(&moved)),
                None => self.compare(value, partner.map(|at| new[at].1), depth),
            }
            self.path.truncate(self.path.len() - usize::from(name.is_some()));
        }
    }

    /// Compares without a trace.
    fn keeps(&mut self, stored: &'a [u8], new: &[u8], depth: usize) -> bool {
        let (count, first) = (self.count, self.first.take());
        self.compare(stored, Some(new), depth);
        self.first = first;
        std::mem::replace(&mut self.count, count) == count
    }

    fn is_allowed(&self, stored: &[u8]) -> bool {
        self.notes.contains(&Note::kept(stored))
            || (!self.dropped.is_empty() && self.dropped.contains(&self.path.join(".").as_str()))
    }

    fn add(&mut self, fate: &str) {
        self.count += 1;
        self.first.get_or_insert_with(|| {
            let path = self.path.join(".");
            let of = if path.is_empty() { String::new() } else { format!(" of `{path}`") };
            Unfit { text: format!("the stored value{of} would be {fate}"), path: Some(path) }
        });
    }
}

fn sorted<'a>(items: &[&'a [u8]]) -> Vec<&'a [u8]> {
    let mut items = items.to_vec();
    items.sort_unstable();
    items
}

/// Whether two values without parts are equal, in whatever form. An integer of 128 bits is stored
/// as 16 bytes.
fn is_equal(stored: &[u8], new: &[u8]) -> bool {
    use Head::{Bytes, Float, Integer, Text};
    match pack::head(stored).zip(pack::head(new)).map(|(stored, new)| (stored.0, new.0)) {
        Some((Integer(one), Integer(other))) => one == other,
        Some((Float(one), Float(other))) => one == other || (one.is_nan() && other.is_nan()),
        Some((Integer(whole), Float(it)) | (Float(it), Integer(whole))) => {
            it.fract() == 0.0 && it as i128 == whole
        }
        Some((Integer(whole), Bytes(it)) | (Bytes(it), Integer(whole))) => {
            it == whole.to_be_bytes()
        }
        Some((Text(one) | Bytes(one), Text(other) | Bytes(other))) => one == other,
        _ => false,
    }
}
