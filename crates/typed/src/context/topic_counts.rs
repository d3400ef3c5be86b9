//! [`TopicCounts`]: numbers the events of public topics.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use wire::cluster::topics::TopicEvent;

/// The members hash and store the count of each.
const PUBLIC_TOPICS_MAX: usize = 65_536;

/// How many events each public topic has had.
#[derive(Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct TopicCounts(BTreeMap<String, u64>);

impl TopicCounts {
    #[inline]
    pub(crate) fn has_room_for(&self, topic: &str) -> bool {
        self.0.len() < PUBLIC_TOPICS_MAX || self.0.contains_key(topic)
    }

    /// Gives an event its number, if its topic is public.
    #[inline]
    pub(crate) fn count(&mut self, event: &mut [u8]) {
        let Some(it) = TopicEvent::decode(event).filter(|it| it.number > 0) else { return };
        let name = str::from_utf8(it.topic).unwrap_or_default();
        let count = match self.0.get_mut(name) {
            Some(count) => count,
            None => self.0.entry(name.to_string()).or_default(),
        };
        *count += 1;
        TopicEvent::set_number(event, *count);
    }
}
