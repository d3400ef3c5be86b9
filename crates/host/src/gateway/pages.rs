//! [`Page`]: the events of one read of the feed, as the text of server-sent events.

use std::fmt::Write as _;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use hyper::body::Bytes;
use wire::cluster::private_events::PrivateEvent;
use wire::cluster::topics::TopicFilter;

use cluster_client::{FeedEvent, FeedPlace};

/// It has the events of all callers, and serves each caller's without a copy.
pub(super) struct Page {
    pub(super) text: Bytes,
    /// The place before each event, and where its text begins.
    starts: Vec<(FeedPlace, usize)>,
    topics: Vec<Box<[u8]>>,
    /// The indexes of the events for everyone.
    public: Vec<usize>,
    /// Each reader of each other event, and the index of that event. Sorted.
    private: Vec<(Box<[u8]>, usize)>,
    pub(super) end: FeedPlace,
}

impl Page {
    pub(super) fn new(mut before: FeedPlace, events: &[FeedEvent], end: FeedPlace) -> Self {
        let (mut text, mut starts, mut public, mut private) =
            (String::new(), Vec::new(), Vec::new(), Vec::new());
        for (index, FeedEvent { place, payload, .. }) in events.iter().enumerate() {
            starts.push((std::mem::replace(&mut before, *place), text.len()));
            write_event(&mut text, *place, PrivateEvent::payload_of(payload));
            match PrivateEvent::decode(payload) {
                Some(event) => private.extend(event.readers().map(|it| (it.into(), index))),
                None => public.push(index),
            }
        }
        private.sort_unstable();
        private.dedup();
        let topic = |it: &FeedEvent| match PrivateEvent::topic_of(&it.payload) {
            [] => it.topic.as_bytes().into(),
            topic => topic.into(),
        };
        let topics = events.iter().map(topic).collect();
        Self { text: text.into(), starts, topics, public, private, end }
    }

    pub(super) const fn len(&self) -> usize {
        self.starts.len()
    }

    pub(super) const fn has_private_events(&self) -> bool {
        self.public.len() < self.len()
    }

    /// The index of the event after `place`.
    pub(super) fn index_after(&self, place: FeedPlace) -> Option<usize> {
        self.starts.iter().position(|it| it.0 == place)
    }

    /// The text of the events of `topics` from `first` on that `reader` may see; of all with
    /// `None`. Also returns whether the page ends with one of them.
    pub(super) fn text_for(
        &self,
        reader: Option<&str>,
        topics: &TopicFilter,
        first: usize,
    ) -> (Vec<Bytes>, bool) {
        let start = |index: usize| self.starts.get(index).map_or(self.text.len(), |it| it.1);
        let mut indexes: Vec<_> = match reader.filter(|_| self.has_private_events()) {
            Some(reader) => {
                let reader = reader.as_bytes();
                let own = &self.private[self.private.partition_point(|it| *it.0 < *reader)..];
                let own = own.iter().take_while(|it| *it.0 == *reader).map(|it| it.1);
                own.chain(self.public.iter().copied()).collect()
            }
            None if topics.names().is_empty() => {
                let parts = (first < self.len()).then(|| self.text.slice(start(first)..));
                return (Vec::from_iter(parts), first < self.len());
            }
            None => (first..self.len()).collect(),
        };
        indexes.retain(|index| *index >= first && topics.admits(&self.topics[*index]));
        indexes.sort_unstable();
        let runs = indexes.chunk_by(|one, next| one + 1 == *next);
        let parts = runs.map(|run| self.text.slice(start(run[0])..start(run[0] + run.len())));
        (parts.collect(), indexes.last().is_some_and(|index| index + 1 == self.len()))
    }
}

/// No payload can end its event or set a field: each of its lines is data.
fn write_event(text: &mut String, place: FeedPlace, payload: &[u8]) {
    let _ = writeln!(text, "id: {place}");
    let is_plain = |it: &&str| it.bytes().all(|byte| byte >= b' ' || b"\n\t".contains(&byte));
    match str::from_utf8(payload).ok().filter(is_plain) {
        Some(plain) => plain.split('\n').for_each(|line| text.extend(["data: ", line, "\n"])),
        None => text.extend(["event: base64\ndata: ", &BASE64_STANDARD.encode(payload), "\n"]),
    }
    text.push('\n');
}

#[cfg(test)]
mod tests {
    use wire::cluster::feed::{FeedPage, Mark, PageStatus, encoded};

    use super::*;

    #[test]
    fn a_payload_stays_data() {
        let mut text = String::new();
        for payload in ["a\n\nid: 9", "\r"] {
            write_event(&mut text, FeedPlace::after(1), payload.as_bytes());
        }
        assert_eq!(
            text,
            "id: 1\ndata: a\ndata: \ndata: id: 9\n\nid: 1\nevent: base64\ndata: DQ==\n\n"
        );
    }

    /// Each event is its index, and is public if it has no readers.
    fn page_of(readers: &[&[&str]]) -> Page {
        let (mut mark, mut bytes) = (Mark::default(), Vec::new());
        for (index, readers) in readers.iter().enumerate() {
            let mut event = Vec::new();
            (!readers.is_empty()).then(|| PrivateEvent::begin([0; 4], *readers, &mut event));
            mark.append(0, &[&event, index.to_string().as_bytes()].concat(), &mut bytes);
        }
        let (status, bytes, mut place) = (PageStatus::Events, &bytes[..], FeedPlace::after(0));
        let answer =
            FeedPage { number: 0, time: 0, newest: mark.number, checksum: 0, status, bytes };
        let events = place.advance(&encoded(&answer)).unwrap();
        Page::new(FeedPlace::after(0), &events, place)
    }

    #[test]
    fn each_reader_gets_its_own_and_the_public_events_once_and_in_order() {
        let page = page_of(&[&["bo"], &["ann", "bo", "ann"], &[], &["anna"], &["ann"], &["bo"]]);
        let read = |reader, first| {
            let (parts, has_last) = page.text_for(reader, &TopicFilter::default(), first);
            let text = String::from_utf8(parts.concat()).unwrap();
            (text.lines().filter_map(|it| it.strip_prefix("data: ")).collect::<String>(), has_last)
        };
        assert_eq!(read(Some("ann"), 0), ("124".into(), false));
        assert_eq!(read(Some("bo"), 1), ("125".into(), true));
        assert_eq!(read(Some("an"), 3), (String::new(), false));
        assert_eq!(read(None, 2), ("2345".into(), true));
    }
}
