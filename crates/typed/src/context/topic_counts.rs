//! [`TopicCounts`]: numbers the events of public topics.

use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, RandomState};

use hashbrown::HashTable;
use serde::{Deserialize, Serialize};
use wire::cluster::topics::TopicEvent;

/// The members hash and store the count of each.
const PUBLIC_TOPICS_MAX: usize = 65_536;

type Sorted = BTreeMap<String, u64>;

/// How many events each public topic has had. Only its sorted form is stored or compared.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(from = "Sorted", into = "Sorted")]
pub(crate) struct TopicCounts {
    counts: HashTable<(Box<[u8]>, u64)>,
    /// Secret, because a name may come from a caller.
    hasher: RandomState,
}

impl TopicCounts {
    pub(crate) fn is_empty(&self) -> bool {
        self.counts.is_empty()
    }

    #[inline]
    pub(crate) fn has_room_for(&self, topic: &str) -> bool {
        let name = topic.as_bytes();
        self.counts.len() < PUBLIC_TOPICS_MAX
            || self.counts.find(self.hasher.hash_one(name), |it| *it.0 == *name).is_some()
    }

    /// Gives an event its number, if its topic is public.
    #[inline]
    pub(crate) fn count(&mut self, event: &mut [u8]) {
        let Some(it) = TopicEvent::decode(event).filter(|it| it.number > 0) else { return };
        let count = self.count_of(it.topic);
        *count += 1;
        TopicEvent::set_number(event, *count);
    }

    #[inline]
    fn count_of(&mut self, name: &[u8]) -> &mut u64 {
        let hash = |name: &[u8]| self.hasher.hash_one(name);
        let entry = self.counts.entry(hash(name), |it| *it.0 == *name, |it| hash(&it.0));
        &mut entry.or_insert_with(|| (name.into(), 0)).into_mut().1
    }
}

impl From<Sorted> for TopicCounts {
    fn from(sorted: Sorted) -> Self {
        let mut this = Self::default();
        sorted.iter().for_each(|(name, count)| *this.count_of(name.as_bytes()) = *count);
        this
    }
}

impl From<TopicCounts> for Sorted {
    fn from(this: TopicCounts) -> Self {
        this.counts.iter().map(|it| (String::from_utf8_lossy(&it.0).into(), it.1)).collect()
    }
}
