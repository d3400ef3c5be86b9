//! [`Subscriber`]: joins pushed pages, datagrams and answers to one sequence of events, and decides
//! what to ask for (docs/internals/subscriptions.md). It does no I/O.
//!
//! A page counts only if it begins exactly at the subscriber's place. So pages may come twice, late
//! or never, from any member.

use std::collections::BTreeMap;

use wire::cluster::feed::{FeedPage, PageStatus};
use wire::cluster::topics::{Broadcast, TopicFilter, TopicsRead};
use wire::message::Message as _;

use crate::connect::encode;
use crate::feed::{FeedError, FeedEvent, FeedPlace};

/// At most this many pages of a group wait for the gap before them.
const AHEAD_MAX: usize = 4_096;

/// The consumer's side of a subscription. It has at most one query at a time.
#[derive(Debug)]
pub struct Subscriber {
    /// Positive, and different from those of the other subscribers of its `QueryClient`.
    id: i64,
    topics: TopicFilter,
    place: FeedPlace,
    /// Whether a page has shown that the one at `place` is not on its way.
    is_lost: bool,
    /// `None` if a member pushes the pages.
    group: Option<Group>,
}

/// What a subscriber knows of its multicast group.
#[derive(Debug, Default)]
struct Group {
    /// By the number before each page.
    ahead: BTreeMap<i64, Vec<u8>>,
    /// The rules in the last datagram; `None` while the group is silent.
    heard: Option<i32>,
    /// The rules that were heard before the last query, and before the last answered one. Other
    /// rules may have other public topics.
    asked: Option<i32>,
    checked: Option<i32>,
    filled_count: u64,
}

impl Subscriber {
    /// With `is_multicast`, it asks only for what the datagrams lack.
    #[must_use]
    pub fn new(id: i64, topics: TopicFilter, place: FeedPlace, is_multicast: bool) -> Self {
        Self { id, topics, place, is_lost: true, group: is_multicast.then(Group::default) }
    }

    /// After the last event that it has returned or passed over.
    #[must_use]
    pub const fn place(&self) -> FeedPlace {
        self.place
    }

    /// How many events a subscriber of a group has read from the feed instead.
    #[must_use]
    pub const fn filled_count(&self) -> u64 {
        if let Some(group) = &self.group { group.filled_count } else { 0 }
    }

    /// The next query, if one is needed. Call it only after [`Subscriber::next_ahead`] has returned
    /// `None`.
    pub fn query(&mut self) -> Option<Vec<u8>> {
        let (mut subscription_id, mut until) = (if self.has_number() { self.id } else { 0 }, None);
        if let Some(group) = &mut self.group {
            until =
                group.ahead.range(self.place.number().cast_signed() + 1..).next().map(|it| *it.0);
            let is_sound = group.heard.is_some() && group.heard == group.checked;
            if is_sound && until.is_none() && !self.is_lost {
                return None;
            }
            (subscription_id, group.asked) = (0, group.heard);
        }
        let read = TopicsRead {
            subscription_id,
            until: until.unwrap_or(i64::MAX),
            is_restart: std::mem::take(&mut self.is_lost),
            needs_public: self.group.is_some(),
            topics: &self.topics.names().join(",").into_bytes(),
        };
        Some([self.place.query(), encode(&read)].concat())
    }

    /// The query has failed, so the next one has to begin anew.
    pub const fn on_failure(&mut self) {
        self.is_lost = true;
    }

    /// # Errors
    /// See [`FeedError`]. The place has not changed.
    pub fn on_answer(&mut self, answer: &[u8]) -> Result<Vec<FeedEvent>, FeedError> {
        let events = self.take(answer).inspect_err(|_| self.is_lost = true)?;
        if let Some(group) = &mut self.group {
            (group.checked, group.filled_count) =
                (group.asked, group.filled_count + events.len() as u64);
            // A page beyond the end of the feed may be one of another cluster.
            let is_at_end = |it: &FeedPage<'_>| it.bytes.is_empty() && it.number == it.newest;
            if FeedPage::decode(answer).is_ok_and(|it| is_at_end(&it)) {
                group.ahead.clear();
            }
        }
        Ok(events)
    }

    /// Takes a page that a member has pushed, or a datagram of the group. No bytes mean that the
    /// group is silent.
    pub fn on_pushed(&mut self, bytes: &[u8]) -> Vec<FeedEvent> {
        let Some(group) = &mut self.group else { return self.take_unasked(bytes) };
        if bytes.is_empty() {
            group.heard = None;
        } else if let Ok(Broadcast { rules, earlier, page }) = Broadcast::decode(bytes) {
            group.heard = Some(rules);
            for bytes in [earlier, page] {
                let page = FeedPage::decode(bytes).ok();
                let number = self.place.number().cast_signed();
                // An empty page at this place is only news if it is of another history.
                let is_news = |it: &FeedPage<'_>| !(it.bytes.is_empty() && self.place.begins(it));
                if let Some(page) = page.filter(|it| it.number >= number && is_news(it)) {
                    let known = group.ahead.entry(page.number).or_default();
                    if known.len() < bytes.len() {
                        bytes.clone_into(known);
                    }
                }
            }
            while group.ahead.len() > AHEAD_MAX {
                group.ahead.pop_first();
            }
        }
        Vec::new()
    }

    /// The events of the group's next page, which may be none; `None` if that page is not there.
    pub fn next_ahead(&mut self) -> Option<Vec<FeedEvent>> {
        let group =
            self.group.as_mut().filter(|it| it.heard.is_some() && it.heard == it.checked)?;
        let number = self.place.number().cast_signed();
        let page = group.ahead.first_entry().filter(|it| *it.key() <= number)?.remove();
        Some(self.take_unasked(&page))
    }

    /// Only an answer may end a subscription.
    fn take_unasked(&mut self, page: &[u8]) -> Vec<FeedEvent> {
        let events = self.has_number().then(|| self.take(page).ok()).flatten();
        self.is_lost |= events.is_none();
        events.unwrap_or_default()
    }

    fn take(&mut self, bytes: &[u8]) -> Result<Vec<FeedEvent>, FeedError> {
        let page = FeedPage::decode(bytes).map_err(|_| FeedError::InvalidAnswer)?;
        let has_events = matches!(page.status, PageStatus::Events | PageStatus::Selected);
        if has_events && self.has_number() && !self.place.begins(&page) {
            self.is_lost |= page.number >= self.place.number().cast_signed();
            return Ok(Vec::new());
        }
        self.place.advance_on(bytes, &self.topics)
    }

    fn has_number(&self) -> bool {
        ![FeedPlace::OLDEST, FeedPlace::NEWEST].contains(&self.place)
    }
}
