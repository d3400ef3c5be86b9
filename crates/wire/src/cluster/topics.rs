//! The topics of events, and the messages of their subscribers (docs/internals/subscriptions.md).
//!
//! ```text
//! event on a topic: mark: 8 bytes | number in the topic u64 | length u8 | topic | payload
//! ```
//! A private event has these bytes in the place of its payload.

use alloc::string::String;
use alloc::vec::Vec;
use core::fmt::{self, Display, Write as _};

use crate::message::messages;

const MARK: &[u8] = b"\x03\xc7topic:";
const NAME_OFFSET: usize = MARK.len() + 9;

/// What [`is_topic`] demands.
pub const TOPIC_RULE: &str =
    "a topic has 1 to 255 bytes, without commas, spaces and control characters";

/// Whether this can be the name of a topic.
#[must_use]
pub fn is_topic(name: &[u8]) -> bool {
    (1..=255).contains(&name.len()) && name.iter().all(|it| *it > b' ' && !b",\x7f".contains(it))
}

/// A stored event that names its topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[allow(missing_docs)]
pub struct TopicEvent<'a> {
    pub topic: &'a [u8],
    /// Counts from 1 in a public topic, and is 0 in any other.
    pub number: u64,
    pub payload: &'a [u8],
}

struct Bytes<'a>(&'a mut Vec<u8>);

impl fmt::Write for Bytes<'_> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        self.0.extend_from_slice(text.as_bytes());
        Ok(())
    }
}

impl<'a> TopicEvent<'a> {
    /// Appends what precedes the payload, with the number 0. Returns the name; `None` if that is
    /// not one of a topic.
    pub fn begin(topic: impl Display, target: &mut Vec<u8>) -> Option<&str> {
        let start = target.len() + NAME_OFFSET;
        target.extend_from_slice(MARK);
        target.resize(start, 0);
        write!(Bytes(target), "{topic}").ok()?;
        target[start - 1] = (target.len() - start).try_into().ok()?;
        str::from_utf8(&target[start..]).ok().filter(|it| is_topic(it.as_bytes()))
    }

    /// `event` begins with what [`TopicEvent::begin`] has written.
    pub fn set_number(event: &mut [u8], number: u64) {
        event[MARK.len()..][..8].copy_from_slice(&number.to_le_bytes());
    }

    /// `None` for an event without a topic.
    #[inline]
    #[must_use]
    pub fn decode(event: &'a [u8]) -> Option<Self> {
        let (number, rest) = event.strip_prefix(MARK)?.split_first_chunk()?;
        let (length, rest) = rest.split_first()?;
        let (topic, payload) = rest.split_at_checked(usize::from(*length))?;
        Some(Self { topic, number: u64::from_le_bytes(*number), payload })
    }
}

/// The topics of a consumer. Without any, it gets all events.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicFilter(Vec<String>);

impl TopicFilter {
    /// `None` if a name is not one of a topic.
    pub fn new(topics: impl IntoIterator<Item = impl AsRef<str>>) -> Option<Self> {
        let mut names: Vec<String> = topics.into_iter().map(|it| it.as_ref().into()).collect();
        names.sort_unstable();
        names.dedup();
        names.iter().all(|it| is_topic(it.as_bytes())).then_some(Self(names))
    }

    /// The reverse of joining the [names](Self::names) by commas.
    #[must_use]
    pub fn decode(list: &[u8]) -> Option<Self> {
        Self::new(str::from_utf8(list).ok()?.split_terminator(','))
    }

    /// In ascending order.
    #[must_use]
    pub fn names(&self) -> &[String] {
        &self.0
    }

    /// `topic` is empty for an event without one.
    #[inline]
    #[must_use]
    pub fn admits(&self, topic: &[u8]) -> bool {
        // Names are short, so a call of `memcmp` would take longer than the comparison.
        let compare = |name: &String| name.as_bytes().iter().cmp(topic);
        self.0.is_empty() || self.0.binary_search_by(compare).is_ok()
    }
}

messages! {
    /// Only Coracle knows these messages.
    pub enum TopicMessage<'a>: schema 111 version 17 {
        /// Follows the bytes of a `FeedRead`, where an earlier container ignores it. The pages then
        /// show the topic of each event, and have only those of `topics`, which commas separate.
        TopicsRead = 1805 {
            /// Unless this is 0, the read renews a subscription. Its pages are answers to the query
            /// with the negative of this id.
            subscription_id: i64,
            /// The last event that the answer may have.
            until: i64,
            /// Whether the subscription goes back to the place of this read.
            is_restart: bool,
            /// Whether the read is refused unless all topics are public.
            needs_public: bool,
        } [topics]
        /// A datagram to a multicast group. `page` is a `FeedPage` of public events. `earlier` is
        /// the page before it, if that has found room. `rules` are those in force.
        Broadcast = 1806 { rules: i32 } [earlier, page]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_shows_its_topic_and_no_part_of_its_header_is_taken_for_one() {
        let mut bytes = Vec::new();
        assert_eq!(TopicEvent::begin(format_args!("book/{}", 7), &mut bytes), Some("book/7"));
        assert!((0..bytes.len()).all(|end| TopicEvent::decode(&bytes[..end]).is_none()));
        TopicEvent::set_number(&mut bytes, 3);
        bytes.push(b'x');
        let event = TopicEvent { topic: b"book/7", number: 3, payload: b"x" };
        assert_eq!(TopicEvent::decode(&bytes), Some(event));
    }

    #[test]
    fn a_name_that_a_list_could_not_carry_is_no_topic() {
        for name in ["", "a,b", "a b", "a\nb", &"a".repeat(256)] {
            assert_eq!(TopicEvent::begin(name, &mut Vec::new()), None, "{name}");
            assert_eq!(TopicFilter::new([name]), None);
        }
        let filter = TopicFilter::decode("b,\u{e4},a".as_bytes()).unwrap();
        assert!(filter.admits(b"a") && !filter.admits(b"") && !filter.admits(b"c"));
        assert!(TopicFilter::decode(b"").unwrap().admits(b""));
    }
}
