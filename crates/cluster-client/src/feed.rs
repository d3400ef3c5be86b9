//! The consumer's side of a feed (docs/services/feed.md): a place, which makes queries and checks
//! their answers.

use std::fmt;
use std::str::FromStr;

use wire::cluster::feed::{FeedPage, FeedRead, MAGIC, Mark, PageStatus, Start};
use wire::cluster::private_events::take_selected;
use wire::cluster::topics::{TopicEvent, TopicFilter, TopicsRead};
use wire::message::Message as _;

use crate::connect::encode;

/// Where a consumer is in a feed. Store its text, such as `42-9f03c1aa`, with what the events up to
/// there have caused. It has a checksum of all of them, so no other history accepts it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FeedPlace {
    start: Start,
    number: i64,
    checksum: i32,
}

/// An event that a service has emitted.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct FeedEvent<T = Vec<u8>> {
    /// Counts from 1. Only the events that are not for this consumer leave gaps.
    pub number: u64,
    /// Continue from here once the event is processed.
    pub place: FeedPlace,
    /// The cluster's time, in milliseconds since 1970.
    pub time: i64,
    /// Empty if the event has none. Only a subscription shows it.
    pub topic: String,
    /// Counts the events of a public topic from 1, without gaps; 0 for other events.
    pub topic_number: u64,
    /// What the service has emitted.
    pub payload: T,
}

/// Why a consumer cannot continue from its place.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
#[allow(missing_docs)] // The messages explain the fields.
pub enum FeedError {
    #[error("the events after {after} are no longer kept: the oldest is number {oldest}")]
    TooLate { after: u64, oldest: u64 },
    #[error(
        "this feed never had the event {place}, and its newest is number {newest}: the cluster \
         was restored, or is another one"
    )]
    OtherHistory { place: FeedPlace, newest: u64 },
    #[error("the member has not sent the next events: it may run a Coracle without feeds")]
    InvalidAnswer,
    #[error("place {0:?}: expected a number, a place such as 42-9f03c1aa, oldest or newest")]
    InvalidPlace(String),
    #[error(
        "no member has the copy of the tables any more: its member has restarted, the version of \
         the service has changed, or a minute has passed without a read; begin a new copy"
    )]
    CopyLost,
    #[error(
        "the member has not sent rows: its service is not typed, or it runs an earlier Coracle"
    )]
    NoTables,
}

impl FeedPlace {
    /// Before the oldest event that is kept.
    pub const OLDEST: Self = Self { start: Start::Oldest, number: 0, checksum: 0 };
    /// After the newest event.
    pub const NEWEST: Self = Self { start: Start::Newest, ..Self::OLDEST };

    /// After the event with this number, of whichever history. 0 is the beginning.
    #[must_use]
    pub fn after(number: u64) -> Self {
        Self { start: Start::Number, number: number.try_into().unwrap_or(i64::MAX), checksum: 0 }
    }

    /// The number of the event before this place; 0 for the two constants.
    #[must_use]
    pub const fn number(&self) -> u64 {
        self.number.unsigned_abs()
    }

    /// The query for the next events, to be sent by a [`QueryClient`](crate::QueryClient).
    #[must_use]
    pub fn query(&self) -> Vec<u8> {
        let Self { start, number, checksum } = *self;
        encode(&FeedRead { magic: MAGIC, number, checksum, start, offset: 0 })
    }

    /// Returns the events in the answer to [`FeedPlace::query`], and moves past them.
    ///
    /// # Errors
    /// See [`FeedError`]. The place has not changed.
    pub fn advance(&mut self, answer: &[u8]) -> Result<Vec<FeedEvent>, FeedError> {
        self.advance_on(answer, &TopicFilter::default())
    }

    /// Whether this is the place before a page, as far as it can tell.
    pub(crate) fn begins(&self, page: &FeedPage<'_>) -> bool {
        self.number == page.number && (self.start != Start::Place || self.checksum == page.checksum)
    }

    pub(crate) fn advance_on(
        &mut self,
        answer: &[u8],
        topics: &TopicFilter,
    ) -> Result<Vec<FeedEvent>, FeedError> {
        let FeedPage { number, time, newest, checksum, status, mut bytes } =
            FeedPage::decode(answer).map_err(|_| FeedError::InvalidAnswer)?;
        let (mut mark, mut events) = (Mark { number, checksum, time }, Vec::new());
        let [after, before, newest] = [self.number, number, newest].map(i64::unsigned_abs);
        let is_selected = status == PageStatus::Selected;
        let has_events = is_selected || status == PageStatus::SeesAll;
        match (if has_events { PageStatus::Events } else { status }, self.start) {
            (PageStatus::Missing, _) => {
                return Err(FeedError::TooLate { after, oldest: before + 1 });
            }
            (PageStatus::OtherHistory, _) => {
                return Err(FeedError::OtherHistory { place: *self, newest });
            }
            (PageStatus::Events, Start::Oldest | Start::Newest) => {}
            // A standby that is behind does not know the checksum yet.
            (PageStatus::Events, _) if newest < after => return Ok(events),
            (PageStatus::Events, Start::Number) if before == after => {}
            (PageStatus::Events, _) if place_at(mark) == *self => {}
            _ => return Err(FeedError::InvalidAnswer),
        }
        while !bytes.is_empty() {
            let payload = match is_selected {
                true => take_selected(&mut mark, &mut bytes),
                false => mark.take(&mut bytes).map(Some),
            };
            let Some(bytes) = payload.ok_or(FeedError::InvalidAnswer)? else { continue };
            let on_topic = TopicEvent::decode(bytes);
            let topic = on_topic.map_or(&[][..], |it| it.topic);
            if topics.admits(topic) {
                events.push(FeedEvent {
                    number: mark.number.unsigned_abs(),
                    place: place_at(mark),
                    time: mark.time,
                    topic: String::from_utf8_lossy(topic).into_owned(),
                    topic_number: on_topic.map_or(0, |it| it.number),
                    payload: on_topic.map_or(bytes, |it| it.payload).to_vec(),
                });
            }
        }
        *self = place_at(mark);
        Ok(events)
    }
}

impl fmt::Display for FeedPlace {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.start {
            Start::Oldest => formatter.write_str("oldest"),
            Start::Newest => formatter.write_str("newest"),
            Start::Place => write!(formatter, "{}-{:08x}", self.number, self.checksum),
            _ => write!(formatter, "{}", self.number),
        }
    }
}

impl FromStr for FeedPlace {
    type Err = FeedError;

    fn from_str(text: &str) -> Result<Self, FeedError> {
        let word = text.trim_start_matches('\u{feff}').trim().to_ascii_lowercase();
        let checked = || {
            let (number, checksum) = word.split_once('-').filter(|it| it.1.len() == 8)?;
            let checksum = u32::from_str_radix(checksum, 16).ok()?.cast_signed();
            Some(Self { start: Start::Place, number: number.parse().ok()?, checksum })
        };
        let place = match word.as_str() {
            "oldest" => Some(Self::OLDEST),
            "newest" => Some(Self::NEWEST),
            _ => word.parse().ok().map(Self::after).or_else(checked),
        };
        place.ok_or_else(|| FeedError::InvalidPlace(text.chars().take(64).collect()))
    }
}

/// The place after the event that ends at this mark.
#[must_use]
pub const fn place_at(Mark { number, checksum, .. }: Mark) -> FeedPlace {
    FeedPlace { start: Start::Place, number, checksum }
}

/// The same event with its decoded payload.
pub fn event_with<T>(event: FeedEvent, payload: T) -> FeedEvent<T> {
    let FeedEvent { number, place, time, topic, topic_number, .. } = event;
    FeedEvent { number, place, time, topic, topic_number, payload }
}

/// Like [`FeedPlace::query`], but the events of its answer show their topics.
#[must_use]
pub fn query_with_topics(place: FeedPlace) -> Vec<u8> {
    let (subscription_id, until, topics) = (0, i64::MAX, &[][..]);
    let read =
        TopicsRead { subscription_id, until, is_restart: false, needs_public: false, topics };
    [place.query(), encode(&read)].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_place_is_read_as_it_is_written() {
        for text in ["0", "42", "42-9f03c1aa", "7-00000001", "oldest", "newest"] {
            let typed = format!(" {}\r\n", text.to_uppercase());
            assert_eq!(typed.parse::<FeedPlace>().unwrap().to_string(), text);
        }
        for text in ["", "-1", "42-9f03", "4.2"] {
            assert!(text.parse::<FeedPlace>().is_err(), "{text}");
        }
    }
}
