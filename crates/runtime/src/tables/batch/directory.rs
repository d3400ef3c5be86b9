//! [`Directory`]: finds the leaf to which a key belongs.
//!
//! A search in a `BTreeMap` compares dozens of whole keys, and each may miss the cache. Here it
//! mostly compares numbers, in two short arrays.

use super::{Bytes, common_length};

/// A group is split when it has this many items.
const ITEMS_MAX: usize = if cfg!(test) { 8 } else { 128 };

/// Items in the order of their starts. Each has the keys from its start up to the next one.
#[derive(Clone)]
pub(super) struct Directory<T> {
    /// The first start of each group.
    starts: Starts,
    groups: Vec<Group<T>>,
}

#[derive(Clone)]
struct Group<T> {
    starts: Starts,
    items: Vec<T>,
}

/// Names an item until the next insert or removal.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Place {
    group: usize,
    index: usize,
}

/// Rising keys, at least one. No key below the first is sought, so that one is never compared.
#[derive(Clone)]
struct Starts {
    keys: Vec<Bytes>,
    /// What all keys but the first begin with.
    prefix: Bytes,
    /// The eight bytes after the prefix, of all keys but the first.
    heads: Vec<u64>,
}

impl<T> Directory<T> {
    /// The first item has the empty start, and is never removed.
    pub(super) fn new(first: T) -> Self {
        let starts = Starts::new(vec![Bytes::new()]);
        Self { starts: starts.clone(), groups: vec![Group { starts, items: vec![first] }] }
    }

    #[inline]
    pub(super) fn find(&self, key: &[u8]) -> Place {
        // Rising keys need no search.
        if self.start(self.last()) <= key {
            return self.last();
        }
        let group = self.starts.find(key);
        Place { group, index: self.groups[group].starts.find(key) }
    }

    #[inline]
    pub(super) fn last(&self) -> Place {
        let group = self.groups.len() - 1;
        Place { group, index: self.groups[group].items.len() - 1 }
    }

    #[inline]
    pub(super) fn get(&self, place: Place) -> &T {
        &self.groups[place.group].items[place.index]
    }

    #[inline]
    pub(super) fn get_mut(&mut self, place: Place) -> &mut T {
        &mut self.groups[place.group].items[place.index]
    }

    #[inline]
    pub(super) fn start(&self, place: Place) -> &[u8] {
        &self.groups[place.group].starts.keys[place.index]
    }

    /// The start of the next item.
    pub(super) fn end(&self, Place { group, index }: Place) -> Option<&[u8]> {
        let next = self.groups[group].starts.keys.get(index + 1);
        next.or_else(|| self.starts.keys.get(group + 1)).map(|it| &it[..])
    }

    /// The items from `first` up to and with `last`.
    pub(super) fn between(&self, first: Place, last: Place) -> impl DoubleEndedIterator<Item = &T> {
        (first.group..=last.group).flat_map(move |group| {
            let items = &self.groups[group].items;
            let end = if group == last.group { last.index + 1 } else { items.len() };
            &items[if group == first.group { first.index } else { 0 }..end]
        })
    }

    pub(super) fn insert_after(&mut self, place: Place, start: &[u8], item: T) {
        let Group { starts, items } = &mut self.groups[place.group];
        starts.insert(place.index + 1, start);
        items.insert(place.index + 1, item);
        if items.len() == ITEMS_MAX {
            let upper = Starts::new(starts.keys.split_off(ITEMS_MAX / 2));
            starts.refresh();
            self.starts.insert(place.group + 1, &upper.keys[0]);
            let upper = Group { starts: upper, items: items.split_off(ITEMS_MAX / 2) };
            self.groups.insert(place.group + 1, upper);
        }
    }

    /// Its keys then belong to the item before it.
    pub(super) fn remove(&mut self, Place { group, index }: Place) -> T {
        let Group { starts, items } = &mut self.groups[group];
        let item = items.remove(index);
        items.shrink_to(2 * items.len());
        starts.keys.remove(index);
        starts.refresh();
        if index == 0 {
            match starts.keys.first() {
                Some(start) => self.starts.keys[group].clone_from(start),
                None => drop((self.starts.keys.remove(group), self.groups.remove(group))),
            }
            self.starts.refresh();
        }
        item
    }
}

impl Starts {
    fn new(keys: Vec<Bytes>) -> Self {
        let mut this = Self { keys, prefix: Bytes::new(), heads: Vec::new() };
        this.refresh();
        this
    }

    /// The index of the last start that is not above `key`.
    #[inline]
    fn find(&self, key: &[u8]) -> usize {
        if !key.starts_with(&self.prefix) {
            return if *key < *self.prefix { 0 } else { self.heads.len() };
        }
        let head = self.head(key);
        let end = self.heads.partition_point(|it| *it <= head);
        if self.heads[..end].last() != Some(&head) {
            return end;
        }
        let start = self.heads.partition_point(|it| *it < head);
        start + self.keys[start + 1..=end].partition_point(|it| it[..] <= *key)
    }

    #[inline]
    fn head(&self, key: &[u8]) -> u64 {
        super::first_word(&key[self.prefix.len()..])
    }

    fn insert(&mut self, index: usize, key: &[u8]) {
        self.keys.insert(index, Bytes::from_slice(key));
        if !self.heads.is_empty() && key.starts_with(&self.prefix) {
            self.heads.insert(index - 1, self.head(key));
        } else {
            self.refresh();
        }
    }

    /// Follows other changes of the keys.
    fn refresh(&mut self) {
        self.keys.shrink_to(2 * self.keys.len());
        let compared = self.keys.get(1..).unwrap_or_default();
        let ends = compared.first().zip(compared.last());
        self.prefix = ends.map(|(a, b)| a[..common_length(a, b)].into()).unwrap_or_default();
        self.heads = compared.iter().map(|it| self.head(it)).collect();
    }
}
